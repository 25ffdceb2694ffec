//! The commands about groups. The group's shard executes them, except [`ReserveMembership`].
//!
//! Each user decides who may add them to a group, but that setting is in the user's own shard. So
//! the gateway collects the answers first, and a command carries them as its [`Consent`]. A
//! *credential* identifies the token or key of a call; invitations and invite codes end with it.

use carillon_codec::{Decode, Encode};

use crate::contacts::RequestMessage;
use crate::contacts::consent::{Consent, InviteCode};
use crate::groups::settings::{GroupChange, SettingsChange};
use crate::ids::{ConversationId, ConversationName, RequestId, TimestampMs, UserId};
use crate::records::ConversationKind;
use crate::users::credential::Credential;

/// Creates a group. Its first entry is the system message about it.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct CreateGroup {
    /// The id of the new group, without ':'.
    pub conversation: ConversationId,
    /// The display name.
    pub name: ConversationName,
    /// The user who creates the group and becomes its owner.
    pub creator: UserId,
    /// The other initial members. The creator and duplicates are ignored.
    pub members: Vec<UserId>,
    /// The id of the request, the same on every retry.
    pub request_id: RequestId,
    /// A group, a channel, a room or a team.
    pub kind: ConversationKind,
    /// The initial profile and rules.
    pub settings: Box<SettingsChange>,
    /// As in [`AddMembers`].
    pub consent: Option<Consent>,
}

/// Adds users to a group, or invites them.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct AddMembers {
    /// The group.
    pub conversation: ConversationId,
    /// The member who adds them.
    pub actor: UserId,
    /// The users to add.
    pub members: Vec<UserId>,
    /// Their answers; none for the application backend, which adds all, also users who left.
    pub consent: Option<Consent>,
}

/// Removes members from a group, and declines or withdraws invitations.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RemoveMembers {
    /// The group.
    pub conversation: ConversationId,
    /// A member whose role allows it, or the user who leaves.
    pub actor: UserId,
    /// The users to remove.
    pub members: Vec<UserId>,
    /// The removed users cannot join on their own before this time. A group that users may join
    /// has a wait after each removal, and the later of the two times applies.
    pub banned_until: Option<TimestampMs>,
}

/// Declines a user's invitation if it is from this inviter. Unlike [`RemoveMembers`], it never
/// removes a user who has just accepted.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct DeclineInvitation {
    /// The group.
    pub conversation: ConversationId,
    /// The invited user.
    pub user: UserId,
    /// The inviter whom the user sees.
    pub inviter: UserId,
}

/// Changes a group's profile, rules, roles or mutes, or deletes it.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ChangeGroup {
    /// The group.
    pub conversation: ConversationId,
    /// The member who makes the change.
    pub actor: UserId,
    /// The change.
    pub change: GroupChange,
}

/// Ends the invitations and the invite code of a user who is banned or deleted. Only the user's own
/// shard knows that.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct EndGrants {
    /// The group.
    pub conversation: ConversationId,
    /// The user.
    /// A *grant* is an invitation or an invite code, and the grantor has made it.
    pub grantor: UserId,
    /// Ends only the invitation of this user, because its credential has ended.
    pub invitee: Option<UserId>,
}

/// Joins a group that is public, has invited the user or has this invite code, or requests to join
/// it. The reply to a request is `None`.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct JoinGroup {
    /// The group.
    pub conversation: ConversationId,
    /// The user who joins.
    pub user: UserId,
    /// The text of the request.
    pub message: RequestMessage,
    /// The invite code that the user has.
    pub invite_code: InviteCode,
}

/// Replaces the invite code of a group.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct SetInviteCode {
    /// The group.
    pub conversation: ConversationId,
    /// The owner or an admin.
    pub actor: UserId,
    /// The new code; an empty one deletes the code.
    pub invite_code: InviteCode,
    /// The caller's credential.
    pub credential: Credential,
}

/// Rejects requests to join a group. To accept a request, a member adds the user with
/// [`AddMembers`].
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RejectJoinRequests {
    /// The group.
    pub conversation: ConversationId,
    /// The member who rejects them.
    pub actor: UserId,
    /// The users whose requests are rejected.
    pub users: Vec<UserId>,
}

/// Counts a group to which `actor` is about to add the user, so that concurrent calls cannot all
/// pass the user's limit. The user's shard executes it. The reply has one item, which is false if
/// the actor may only invite. No command releases a reservation: all expire ten minutes after the
/// last one, when their groups are delivered or their calls have failed.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ReserveMembership {
    /// The user.
    pub user: UserId,
    /// The member who adds the user.
    pub actor: UserId,
    /// The maximum number of groups of a user.
    /// Contacts and strangers may fill only a part of it, and can only invite beyond that.
    pub groups_max: u32,
}
