//! Commands: all changes of a shard's state.
//!
//! Each command is a struct with its own type of reply, and a row of the table below. Commands are
//! encoded where they are created and travel as bytes. One Raft log entry holds a batch of them.
//!
//! These forms are in logs on disk. When a command changes, it becomes a new command with a new
//! tag, and the old one stays readable. The table says from which cluster version on a command may
//! be written.
//!
//! A *shard* is a Raft group that owns a range of *slots*, the hash values of ids. The *cluster
//! version* rises only when all nodes can apply its commands. A *router* sends commands to the
//! leaders, and resends them if a reply is lost.

mod batch;
mod borrowed;
mod callers;
mod numbered;

use bytes::{Bytes, BytesMut};
use carillon_codec::{Decode, DecodeError, Encode, Reader};

pub use self::batch::{
    BATCH_HEADER_BYTES_MAX, BatchReader, cluster_version_of, encode_batch, encode_batch_header,
    is_exclusive_batch, offloaded, push_command, pushed_bytes,
};
pub use self::borrowed::{DeliverRef, SendMessageRef};
pub use self::numbered::Numbered;
pub use crate::contacts::commands::{ChangeRelation, UpdateBlocker, UpdateContact};
pub use crate::erasure::commands::{
    ChangeErasure, ErasureChange, SlotFootprints, UpdateFootprints,
};
pub use crate::erasure::commands::{EraseConsentRecords, RecordErasure};
pub use crate::erasure::commands::{EraseMessage, EraseTexts};
use crate::feeds::FollowersChange;
pub use crate::feeds::commands::{ChangeFollowers, UpdateFollow};
use crate::files::FileChange;
pub use crate::files::commands::ChangeFile;
pub use crate::groups::commands::ReserveMembership;
pub use crate::groups::commands::{
    AddMembers, ChangeGroup, CreateGroup, DeclineInvitation, EndGrants, JoinGroup,
    RejectJoinRequests, RemoveMembers, SetInviteCode,
};
use crate::groups::settings::GroupChange;
use crate::ids::{ConversationId, Slot, SlotRange, UserId};
pub use crate::inbox::commands::{
    AckCursor, MarkRead, NotifyHidden, RewindInbox, UpdateConversationState,
};
pub use crate::inbox::commands::{Deliver, DeliverRun};
use crate::inbox::conversation_state::ConversationState;
pub use crate::jobs::commands::RunTimer;
use crate::jobs::timers::Timer;
pub use crate::moderation::commands::ModerateGroup;
pub use crate::moderation::commands::SaveFilters;
pub use crate::moderation::commands::StoreAuditRecord;
pub use crate::moderation::commands::{
    CreateReport, EraseFromReport, ModerateMessage, ResolveReport,
};
use crate::moderation::reports::Resolution;
pub use crate::notifications::commands::{
    AdvanceJob, BeginNotifications, ChangePushTarget, ClaimPushToken, CompleteNotifications,
    NotifyMembers, ReleasePushToken, SendNotification, SetPushTarget,
};
use crate::records::{ContactRecord, ScheduledRecord, SupportRecord, UserRecord};
use crate::reply::{
    GroupChanged, GroupCreated, ItemsAccepted, MessageChanged, MessageSent, MessagesHidden,
    PushTargetSet, ReadMarked, RelationChanged, Reply, RoleProgress, TokenClaimed,
};
pub use crate::retries::commands::CloseIdempotencyKey;
use crate::retries::numbering::CommandId;
pub use crate::schedule::commands::ChangeSchedule;
pub use crate::shards::commands::{
    Checksum, CommitMerge, NextVersion, PrepareMerge, RollbackMerge, Split,
};
pub use crate::shards::commands::{RoleStep, RunRoleStep};
pub use crate::support::commands::ChangeSupport;
pub use crate::tenancy::commands::{ChangeTenant, LimitRetention, TenantChange, TenantReport};
pub use crate::threads::commands::BeginThread;
pub use crate::tiers::commands::{MoveOffloadTimer, Offload, Rehydrate};
pub use crate::timeline::commands::AdvanceOutbox;
pub use crate::timeline::commands::{
    AnnotateMessage, ChangeMessage, HideMessages, ImportAnnotation, ImportMessage, ImportedEdits,
    SendMessage, UpdateReceipt,
};
use crate::users::AccountChange;
use crate::users::budget::Expense;
pub use crate::users::commands::{ApplyLedgerEntry, FinishLedgerEntry};
pub use crate::users::commands::{
    ChangeAccount, ChangeProfile, ChangeUserSettings, CountInvitations, CountMentions,
    DeleteDevice, SpendBudget, UpdateDevice,
};
use crate::users::devices::{ConcurrentDevices, DeviceEvent};
use crate::users::settings::UserSettings;
use crate::version::ClusterVersion;
pub use crate::webhooks::commands::{AdvanceWebhooks, ChangeDeadLetter};

/// A command with its own type of reply.
pub trait TypedCommand: Encode {
    /// The reply if the command is accepted.
    type Reply: Into<Reply> + TryFrom<Reply, Error = Reply>;
    /// The first byte of the encoded command.
    const TAG: u8;
    /// Whether the command must be alone in its batch. The node reads the state right after it, so
    /// no other command may follow in the same write.
    const IS_EXCLUSIVE: bool = false;
    /// Whether a shard that is prepared for a merge accepts the command. All such commands are
    /// exclusive.
    const ALLOWED_DURING_MERGE: bool = false;
    /// Whether a shard that is not primary accepts the command.
    const ALLOWED_WHILE_READ_ONLY: bool = false;
    /// Whether no person waits for the command, so that a busy leader may delay it to save log
    /// entries. A worker that awaits each of its commands would get only one in each interval.
    const IS_DEFERRABLE: bool = false;
    /// Whether the command is a step of long work that no person waits for, and may take as long to
    /// apply as dozens of others. A leader spreads such commands over time, and lets later commands
    /// overtake them.
    const IS_BULK: bool = false;
    /// Whether the command itself makes a late second attempt harmless, by an id, an epoch or a
    /// position that only grows. A router sends all other commands as [`Numbered`], which costs a
    /// read and a write.
    const IS_REPEATABLE: bool = false;
    /// Whether the command frees space or stops an attacker, so that a leader accepts it while its
    /// disk has only the reserve left. [`may_use_reserve`] leaves out the changes that do neither.
    const MAY_USE_RESERVE: bool = false;

    /// Appends the encoded command to `out`.
    #[inline]
    fn encode(&self, out: &mut BytesMut) {
        out.extend_from_slice(&[Self::TAG]);
        self.write(out);
    }

    /// Encodes the command into a new buffer.
    fn encoded(&self) -> Bytes {
        let mut out = BytesMut::new();
        self.encode(&mut out);
        out.freeze()
    }
}

/// A command whose fields determine its shard.
pub trait RoutedCommand: TypedCommand {
    /// The slot of the data that the command changes. The shard that owns it executes the command.
    fn slot(&self) -> Slot;
}

/// The field of a command, if its name is the wanted one.
macro_rules! if_named {
    (conversation, conversation, $field:expr) => {
        Some($field)
    };
    (user, user, $field:expr) => {
        Some($field)
    };
    ($wanted:ident, $other:ident, $field:expr) => {
        None
    };
}

/// Defines [`Command`] and the properties of all commands. Each row has the tag, the command, the
/// field whose slot determines its shard, the type of its reply, and the constants of
/// [`TypedCommand`] that are true for it. A command with `()` has no such field, so its sender
/// chooses the shard. Tags must be unique, and their order means nothing.
///
/// The first token must be `$`. The nested macro `with_command` needs it as `$d`, because a macro
/// cannot write a literal `$`.
macro_rules! commands {
    ($d:tt $(since $version:expr => {$(
        $tag:tt $command:ident($($subject:ident)?) -> $reply:ty $(, $property:ident)*;
    )+})+) => {
        /// One change of a shard's state.
        #[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
        pub enum Command {
            $($(
                #[doc = concat!("See [`", stringify!($command), "`].")]
                #[codec(tag = $tag)]
                $command($command),
            )+)+
            /// See [`Numbered`].
            #[codec(tag = Numbered::TAG)]
            Numbered(Numbered),
        }

        $($(
            impl TypedCommand for $command {
                type Reply = $reply;
                const TAG: u8 = $tag;
                $(const $property: bool = true;)*
            }

            // The methods below treat a `Numbered` command as having none of these properties.
            const _: () = assert!(
                $command::IS_REPEATABLE
                    || !($command::IS_EXCLUSIVE
                        || $command::ALLOWED_DURING_MERGE
                        || $command::ALLOWED_WHILE_READ_ONLY),
                "a shard cannot store the number of this command, so it must be repeatable"
            );

            $(impl RoutedCommand for $command {
                #[inline]
                fn slot(&self) -> Slot {
                    self.$subject.slot()
                }
            })?

            impl From<$command> for Command {
                #[inline]
                fn from(command: $command) -> Command {
                    Command::$command(command)
                }
            }
        )+)+

        impl Command {
            /// The slot that determines the command's shard; none when any shard accepts it.
            pub fn slot(&self) -> Option<Slot> {
                match self {
                    $($($(Command::$command(command) => Some(command.$subject.slot()),)?)+)+
                    Command::Numbered(numbered) => numbered.command.slot(),
                    _ => None,
                }
            }

            /// The conversation that determines the command's shard, if one does.
            pub fn conversation(&self) -> Option<&ConversationId> {
                match self {
                    $($($(Command::$command(_command) => {
                        if_named!(conversation, $subject, &_command.$subject)
                    })?)+)+
                    Command::Numbered(numbered) => numbered.command.conversation(),
                    _ => None,
                }
            }

            /// The user who determines the command's shard, if one does.
            pub fn user(&self) -> Option<&UserId> {
                match self {
                    $($($(Command::$command(_command) => {
                        if_named!(user, $subject, &_command.$subject)
                    })?)+)+
                    Command::Numbered(numbered) => numbered.command.user(),
                    _ => None,
                }
            }

            /// Whether a shard that is prepared for a merge accepts the command.
            pub(crate) fn allowed_during_merge(&self) -> bool {
                match self {
                    $($(Command::$command(_) => $command::ALLOWED_DURING_MERGE,)+)+
                    Command::Numbered(_) => false,
                }
            }

            /// Whether a shard that is not primary accepts the command.
            pub(crate) fn allowed_while_read_only(&self) -> bool {
                match self {
                    $($(Command::$command(_) => $command::ALLOWED_WHILE_READ_ONLY,)+)+
                    Command::Numbered(_) => false,
                }
            }
        }

        /// Evaluates an expression with the struct of a command, whatever its kind.
        macro_rules! with_command {
            ($d command:expr, $d inner:ident => $d result:expr) => {
                match $d command {
                    $($($crate::command::Command::$command($d inner) => $d result,)+)+
                    $crate::command::Command::Numbered($d inner) => $d result,
                }
            };
        }
        pub(crate) use with_command;

        /// Whether an encoded command is exclusive: see [`TypedCommand::IS_EXCLUSIVE`].
        pub fn is_exclusive(command: &[u8]) -> bool {
            match command.first() {
                $($(Some(&$tag) => $command::IS_EXCLUSIVE,)+)+
                _ => false,
            }
        }

        /// Whether a shard that is prepared for a merge accepts an encoded command.
        pub fn allowed_during_merge(command: &[u8]) -> bool {
            match command.first() {
                $($(Some(&$tag) => $command::ALLOWED_DURING_MERGE,)+)+
                _ => false,
            }
        }

        /// Whether an encoded command is deferrable: see [`TypedCommand::IS_DEFERRABLE`].
        pub fn is_deferrable(command: &[u8]) -> bool {
            let (_, command) = Numbered::split(command);
            match command.first() {
                $($(Some(&$tag) => $command::IS_DEFERRABLE && !may_end_streams(command),)+)+
                _ => false,
            }
        }

        /// Whether an encoded command is a bulk command: see [`TypedCommand::IS_BULK`].
        pub fn is_bulk(command: &[u8]) -> bool {
            let (_, command) = Numbered::split(command);
            match command.first() {
                $($(Some(&$tag) => $command::IS_BULK,)+)+
                _ => false,
            }
        }

        /// Whether an encoded command may use the disk's reserve: see
        /// [`TypedCommand::MAY_USE_RESERVE`].
        pub fn may_use_reserve(command: &[u8]) -> bool {
            let (_, command) = Numbered::split(command);
            match command.first() {
                $($(Some(&$tag) => $command::MAY_USE_RESERVE && !is_ordinary_change(command),)+)+
                _ => false,
            }
        }

        /// Whether an encoded command is repeatable: see [`TypedCommand::IS_REPEATABLE`].
        pub fn is_repeatable(command: &[u8]) -> bool {
            match command.first() {
                $($(Some(&$tag) => $command::IS_REPEATABLE,)+)+
                _ => false,
            }
        }

        /// The cluster version of the row of an encoded command that is not numbered.
        fn version_of_row(command: &[u8]) -> ClusterVersion {
            match command.first() {
                $($(Some(&$tag) => $version,)+)+
                _ => ClusterVersion::MIN,
            }
        }
    };
}

commands! {
    $ since ClusterVersion::V1 => {
        1 SendMessage(conversation) -> MessageSent, IS_REPEATABLE;
        2 CreateGroup(conversation) -> GroupCreated;
        3 AddMembers(conversation) -> GroupChanged;
        4 RemoveMembers(conversation) -> GroupChanged, MAY_USE_RESERVE;
        5 ChangeGroup(conversation) -> GroupChanged, MAY_USE_RESERVE;
        6 ChangeMessage(conversation) -> MessageChanged, MAY_USE_RESERVE;
        7 EraseMessage(conversation) -> (), MAY_USE_RESERVE;
        99 EraseTexts(conversation) -> (), MAY_USE_RESERVE;
        8 ChangeRelation(conversation) -> RelationChanged;
        9 UpdateContact(user) -> Box<ContactRecord>;
        10 UpdateDevice(user) -> (), IS_DEFERRABLE;
        11 DeleteDevice(user) -> (), MAY_USE_RESERVE;
        12 ChangeProfile(user) -> Box<UserRecord>;
        13 ChangeAccount(user) -> Box<UserRecord>, MAY_USE_RESERVE;
        14 JoinGroup(conversation) -> Option<GroupChanged>;
        15 RejectJoinRequests(conversation) -> GroupChanged;
        100 ChangeFollowers(author) -> GroupChanged, MAY_USE_RESERVE;
        101 UpdateFollow(user) -> ();
        16 ChangeSupport(conversation) -> Box<SupportRecord>;
        17 ChangeSchedule(user) -> Option<Box<ScheduledRecord>>;
        18 ImportMessage(conversation) -> MessageSent;
        116 ImportAnnotation(conversation) -> MessageChanged;
        19 RunTimer(timer) -> Option<Box<ScheduledRecord>>, MAY_USE_RESERVE;
        20 AdvanceOutbox() -> (), IS_DEFERRABLE, MAY_USE_RESERVE;
        21 AdvanceWebhooks() -> (), MAY_USE_RESERVE;
        22 ChangeDeadLetter(event) -> ();
        86 SaveFilters(filters) -> ItemsAccepted;
        96 StoreAuditRecord(record) -> (), MAY_USE_RESERVE;
        23 Offload(conversation) -> (), MAY_USE_RESERVE;
        24 Rehydrate(conversation) -> ();
        126 MoveOffloadTimer(conversation) -> (), MAY_USE_RESERVE;
        25 Deliver() -> (), IS_REPEATABLE;
        33 DeliverRun() -> (), IS_REPEATABLE;
        26 UpdateConversationState(user) -> Box<ConversationState>;
        27 NotifyHidden(user) -> Box<ConversationState>;
        28 AnnotateMessage(conversation) -> MessageChanged;
        29 UpdateReceipt(conversation) -> (), IS_DEFERRABLE;
        30 HideMessages(conversation) -> MessagesHidden;
        31 AckCursor(user) -> (), IS_DEFERRABLE, IS_REPEATABLE;
        32 Checksum() -> (), IS_REPEATABLE,
            IS_EXCLUSIVE, ALLOWED_DURING_MERGE, ALLOWED_WHILE_READ_ONLY;
        34 Split() -> (), IS_REPEATABLE, IS_EXCLUSIVE, ALLOWED_WHILE_READ_ONLY;
        35 PrepareMerge() -> (), IS_REPEATABLE,
            IS_EXCLUSIVE, ALLOWED_DURING_MERGE, ALLOWED_WHILE_READ_ONLY;
        36 RollbackMerge() -> (), IS_REPEATABLE,
            IS_EXCLUSIVE, ALLOWED_DURING_MERGE, ALLOWED_WHILE_READ_ONLY;
        37 CommitMerge() -> (), IS_REPEATABLE, IS_EXCLUSIVE, ALLOWED_WHILE_READ_ONLY;
        38 MarkRead(user) -> ReadMarked, IS_DEFERRABLE;
        39 ChangeUserSettings(user) -> UserSettings;
        50 SetInviteCode(conversation) -> ();
        51 SpendBudget(user) -> ();
        52 UpdateBlocker(user) -> ();
        53 CountInvitations(user) -> ();
        56 ReserveMembership(user) -> ItemsAccepted;
        54 DeclineInvitation(conversation) -> ();
        88 EndGrants(conversation) -> (), MAY_USE_RESERVE;
        89 ModerateGroup(conversation) -> GroupChanged, MAY_USE_RESERVE;
        55 EraseConsentRecords(owner) -> (), MAY_USE_RESERVE;
        120 RecordErasure(erasure) -> (), MAY_USE_RESERVE;
        70 ChangeFile(file) -> (), MAY_USE_RESERVE;
        57 RewindInbox(user) -> ();
        79 CreateReport(subject) -> ();
        80 ResolveReport(report) -> Box<Resolution>, MAY_USE_RESERVE;
        81 EraseFromReport(report) -> (), MAY_USE_RESERVE;
        82 ModerateMessage(conversation) -> (), MAY_USE_RESERVE;
        60 RunRoleStep() -> RoleProgress, IS_REPEATABLE, ALLOWED_WHILE_READ_ONLY;
        61 SetPushTarget(user) -> PushTargetSet;
        62 ChangePushTarget(user) -> ();
        63 ClaimPushToken(token) -> TokenClaimed;
        64 ReleasePushToken(token) -> (), MAY_USE_RESERVE;
        65 SendNotification(user) -> ();
        66 NotifyMembers() -> ItemsAccepted, IS_BULK;
        67 BeginNotifications() -> ItemsAccepted, IS_BULK;
        68 CompleteNotifications() -> (), IS_BULK;
        69 AdvanceJob(job) -> (), IS_BULK;
    }
    since ClusterVersion::V2 => {
        102 BeginThread(conversation) -> (), IS_REPEATABLE;
        144 ApplyLedgerEntry(entry) -> (), IS_REPEATABLE, MAY_USE_RESERVE;
        145 FinishLedgerEntry(entry) -> (), IS_REPEATABLE, MAY_USE_RESERVE;
        146 ChangeErasure(change) -> (), MAY_USE_RESERVE;
        147 UpdateFootprints(footprints) -> (), IS_REPEATABLE, IS_BULK;
        160 ChangeTenant(change) -> (), MAY_USE_RESERVE;
        161 LimitRetention(conversation) -> (), IS_BULK, MAY_USE_RESERVE;
        103 CloseIdempotencyKey() -> ();
        157 CountMentions(user) -> ItemsAccepted;
    }
    // No release has this version yet. Only the tests of upgrades propose this command.
    since ClusterVersion::MAX.next() => {
        40 NextVersion() -> ();
    }
}

/// The oldest cluster version in which an encoded command may be written.
pub fn required_version(command: &[u8]) -> ClusterVersion {
    version_with(ClusterVersion::MIN, command)
}

/// The later of a known version and the [`required_version`] of a command. It decodes the command
/// only during an upgrade: an older command may then have an id or a field of the newer version.
pub fn version_with(known: ClusterVersion, command: &[u8]) -> ClusterVersion {
    let (attempt, command) = Numbered::split(command);
    let mut version = known.max(version_of_row(command));
    // A step belongs to an idempotency key, and those need version 2.
    if attempt.is_some_and(|attempt| attempt.step.is_some()) {
        version = version.max(ClusterVersion::V2);
    }
    if version >= ClusterVersion::MAX {
        return version;
    }
    // While it decodes, the reader notes the version that the ids need.
    let mut reader = Reader::without_contents("command", command);
    if reader
        .read()
        .is_ok_and(|command| has_field_of_version_2(&command))
    {
        reader.need_version(ClusterVersion::V2.0);
    }
    version.max(ClusterVersion(reader.needed_version()))
}

/// Whether a command of cluster version 1 has a field or a value that version 2 has added.
fn has_field_of_version_2(command: &Command) -> bool {
    match command {
        Command::CreateGroup(create) => create.settings.needs_version_2(),
        Command::ChangeGroup(ChangeGroup {
            change: GroupChange::Settings(change),
            ..
        }) => change.needs_version_2(),
        Command::ChangeFollowers(ChangeFollowers {
            change: FollowersChange::Rules {
                reply_permission, ..
            },
            ..
        }) => reply_permission.is_some(),
        Command::SendMessage(send) => send.consenting.is_some(),
        Command::SpendBudget(spend) => matches!(spend.expense, Expense::NotesReport(_)),
        Command::CreateReport(report) => !report.originals.is_empty(),
        Command::UpdateConversationState(update) => update.change.replaces_draft_at.is_some(),
        _ => false,
    }
}

/// Whether an encoded command reports a new stream that may end the streams of the user's other
/// devices. Unlike the other reports of a device, it is urgent.
fn may_end_streams(command: &[u8]) -> bool {
    command.first() == Some(&UpdateDevice::TAG)
        && matches!(
            Command::decode(&Bytes::copy_from_slice(command)),
            Ok(Command::UpdateDevice(UpdateDevice {
                device_event: DeviceEvent::Connected { concurrent_devices, .. },
                ..
            })) if concurrent_devices != ConcurrentDevices::Unlimited
        )
}

/// Whether an encoded command of a kind that may use the reserve neither frees space nor stops anyone.
/// The *reserve* is the free disk space that a node keeps by rejecting new data.
/// A change with which a user could grow the state without end is ordinary, too.
fn is_ordinary_change(command: &[u8]) -> bool {
    match Command::decode(&Bytes::copy_from_slice(command)) {
        Ok(Command::ChangeGroup(group)) => group.change != GroupChange::Delete,
        // With a content it is an edit, and without one a deletion.
        Ok(Command::ChangeMessage(message)) => message.content.is_some(),
        Ok(Command::ChangeAccount(account)) => account.change == AccountChange::Reactivate,
        // `Account` follows a change of the author's account, and hides or shows all posts.
        Ok(Command::ChangeFollowers(feed)) => feed.change != FollowersChange::Account,
        // These timers add data: a scheduled message, or mentioned users in a post's thread.
        Ok(Command::RunTimer(run)) => matches!(run.timer, Timer::Send(..) | Timer::AddMentioned(_)),
        Ok(Command::ChangeFile(file)) => {
            matches!(
                file.change,
                FileChange::Create { .. } | FileChange::Refer { .. }
            )
        }
        Ok(_) => false,
        Err(_) => true,
    }
}

impl Command {
    /// Encodes the command into a new buffer.
    pub fn encoded(&self) -> Bytes {
        let mut out = BytesMut::new();
        self.write(&mut out);
        out.freeze()
    }

    /// Decodes one command. Its strings are slices of `bytes`.
    ///
    /// # Errors
    /// [`DecodeError`] when the bytes are not a command.
    #[inline]
    pub fn decode(bytes: &Bytes) -> Result<Command, DecodeError> {
        Reader::shared("command", bytes).read_all()
    }

    /// The id of a numbered command.
    #[inline]
    pub fn id(&self) -> Option<CommandId> {
        match self {
            Command::Numbered(numbered) => Some(numbered.attempt.id),
            _ => None,
        }
    }

    /// Removes the recipients of a delivery who are not in these slots, as after a split of the
    /// shard. Returns whether there were any.
    pub(crate) fn remove_moved_recipients(&mut self, slots: SlotRange) -> bool {
        let (Command::Deliver(Deliver { users, .. })
        | Command::DeliverRun(DeliverRun { users, .. })) = self
        else {
            return false;
        };
        let before = users.len();
        users.retain(|user| slots.contains(user.slot()));
        users.len() < before
    }

    /// Whether a shard with these slots owns the data that the command affects, except recipients.
    pub(crate) fn is_within(&self, slots: SlotRange) -> bool {
        match self {
            // It is about a whole shard, which it names by its first slot.
            Command::RunRoleStep(run) => slots.contains(run.slots.first),
            Command::Numbered(Numbered { attempt, command }) => {
                // The shard must also own the slot that stores the command's number.
                slots.contains(attempt.slot) && command.is_within(slots)
            }
            other => other.slot().is_none_or(|slot| slots.contains(slot)),
        }
    }
}
