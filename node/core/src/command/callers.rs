//! Which users' calls may have caused a command.
//!
//! When an account gets a restriction, each node ends the user's calls, and waits for their commands
//! in flight. Otherwise such a command could take effect after the restriction is confirmed. So a
//! user too many is harmless here, but a missing one is a bug.

use super::Command;
use crate::contacts::consent::RecordOwner;
use crate::feeds::FollowersChange;
use crate::files::{FileChange, Holder};
use crate::ids::UserId;
use crate::jobs::timers::Timer;

impl Command {
    /// Whether a call of this user, or work in their name, may have caused the command.
    #[expect(clippy::too_many_lines, reason = "one arm for each command")]
    pub fn may_come_from(&self, user: &UserId) -> bool {
        // No arm matches all other commands, so that each new command must name its users.
        match self {
            Command::AddMembers(command) => command.actor == *user,
            Command::RemoveMembers(command) => command.actor == *user,
            Command::ChangeGroup(command) => command.actor == *user,
            Command::ChangeMessage(command) => command.actor == *user,
            Command::ChangeRelation(command) => command.actor == *user,
            Command::RejectJoinRequests(command) => command.actor == *user,
            Command::ChangeSupport(command) => command.actor == *user,
            Command::AnnotateMessage(command) => command.actor == *user,
            Command::SetInviteCode(command) => command.actor == *user,
            Command::SendMessage(command) => command.sender == *user,
            Command::ImportMessage(command) => command.sender == *user,
            Command::EraseMessage(command) => command.sender == *user,
            Command::CreateGroup(command) => command.creator == *user,
            Command::BeginThread(command) => command.root_sender == *user,
            Command::EraseTexts(command) => command.user == *user,
            Command::UpdateDevice(command) => command.user == *user,
            Command::DeleteDevice(command) => command.user == *user,
            Command::ChangeProfile(command) => command.user == *user,
            Command::ChangeAccount(command) => command.user == *user,
            Command::JoinGroup(command) => command.user == *user,
            Command::ChangeSchedule(command) => command.user == *user,
            Command::ImportAnnotation(command) => command.user == *user,
            Command::UpdateConversationState(command) => command.user == *user,
            Command::NotifyHidden(command) => command.user == *user,
            Command::UpdateReceipt(command) => command.user == *user,
            Command::HideMessages(command) => command.user == *user,
            Command::AckCursor(command) => command.user == *user,
            Command::MarkRead(command) => command.user == *user,
            Command::ChangeUserSettings(command) => command.user == *user,
            Command::SpendBudget(command) => command.user == *user,
            Command::CountInvitations(command) => command.user == *user,
            Command::CountMentions(command) => command.user == *user,
            Command::RewindInbox(command) => command.user == *user,
            Command::EraseFromReport(command) => command.user == *user,
            Command::SetPushTarget(command) => command.user == *user,
            Command::ChangePushTarget(command) => command.user == *user,
            Command::SendNotification(command) => command.user == *user,
            Command::ClaimPushToken(command) => command.owner.user == *user,
            Command::ApplyLedgerEntry(command) => command.entry.user == *user,
            Command::FinishLedgerEntry(command) => command.entry.user == *user,
            Command::CreateReport(command) => {
                matches!(&command.reporter, Some(reporter) if reporter.user == *user)
            }
            Command::ChangeFile(command) => may_change_file(&command.change, user),
            Command::RunTimer(command) => {
                matches!(&command.timer, Timer::Send(sender, _) if sender == user)
            }

            // These concern two users, and either may be the caller.
            Command::UpdateContact(command) => command.user == *user || command.contact == *user,
            Command::UpdateBlocker(command) => command.user == *user || command.blocker == *user,
            Command::UpdateFollow(command) => command.user == *user || command.author == *user,
            Command::ReserveMembership(command) => command.user == *user || command.actor == *user,
            Command::DeclineInvitation(command) => {
                command.user == *user || command.inviter == *user
            }
            Command::EndGrants(command) => {
                command.grantor == *user || command.invitee.as_ref() == Some(user)
            }
            Command::EraseConsentRecords(command) => {
                let (RecordOwner::User(other)
                | RecordOwner::Group {
                    outsider: other, ..
                }) = &command.owner;
                command.user == *user || other == user
            }
            Command::ChangeFollowers(command) => {
                command.author == *user || changes_follower(&command.change, user)
            }

            // These come from workers, moderators or the cluster, or do not record their caller.
            Command::AdvanceOutbox(_)
            | Command::AdvanceWebhooks(_)
            | Command::AdvanceJob(_)
            | Command::ChangeDeadLetter(_)
            | Command::SaveFilters(_)
            | Command::StoreAuditRecord(_)
            | Command::Offload(_)
            | Command::Rehydrate(_)
            | Command::MoveOffloadTimer(_)
            | Command::Deliver(_)
            | Command::DeliverRun(_)
            | Command::NotifyMembers(_)
            | Command::BeginNotifications(_)
            | Command::CompleteNotifications(_)
            | Command::ReleasePushToken(_)
            | Command::CloseIdempotencyKey(_)
            | Command::ModerateGroup(_)
            | Command::ModerateMessage(_)
            | Command::ResolveReport(_)
            | Command::RecordErasure(_)
            | Command::ChangeErasure(_)
            | Command::ChangeTenant(_)
            | Command::LimitRetention(_)
            | Command::UpdateFootprints(_)
            | Command::Checksum(_)
            | Command::Split(_)
            | Command::PrepareMerge(_)
            | Command::RollbackMerge(_)
            | Command::CommitMerge(_)
            | Command::RunRoleStep(_)
            | Command::NextVersion(_) => false,

            Command::Numbered(numbered) => numbered.command.may_come_from(user),
        }
    }
}

/// Whether the user uploads the file, attaches it, or has it as an avatar.
fn may_change_file(change: &FileChange, user: &UserId) -> bool {
    match change {
        FileChange::Create { info, .. } => info.uploader == *user,
        FileChange::Refer { by, .. } => by == user,
        FileChange::Recheck(holder) | FileChange::Checked { holder, .. } => {
            matches!(holder, Holder::User(owner) if owner == user)
        }
        FileChange::Delete
        | FileChange::Purged
        | FileChange::Remove
        | FileChange::Postpone { .. } => false,
    }
}

/// Whether the user becomes a follower, or stops being one.
fn changes_follower(change: &FollowersChange, user: &UserId) -> bool {
    match change {
        FollowersChange::Follow(follower) | FollowersChange::Unfollow(follower) => follower == user,
        FollowersChange::Approve(followers)
        | FollowersChange::Add(followers)
        | FollowersChange::Remove(followers) => followers.contains(user),
        FollowersChange::Rules { .. } | FollowersChange::Account => false,
    }
}
