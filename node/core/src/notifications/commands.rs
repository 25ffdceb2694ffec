//! The commands about push targets and notifications.
//!
//! A *target* is the push address of one device, in its user's shard. The *claim* of a token lists
//! the targets that have it, in the shard of the token's hash. A registration sets the target,
//! claims the token, revokes the earlier owners, and confirms the target. So a token serves one
//! user.
//!
//! To send, the leader stores its *attempts* with [`BeginNotifications`], asks the provider, and
//! stores the results with [`CompleteNotifications`]. A *job* is stored work of the leader, such as
//! telling the members of a large group.

use carillon_codec::{Decode, Encode};

use crate::ids::{ConversationId, DeviceId, MessageId, NotificationId, UserId};
use crate::jobs::{DueJob, Priority};
use crate::notifications::push::{Destination, PushTargetChange, TokenHash, TokenOwner};
use crate::notifications::{Announcement, CustomContent, JobStep, NotificationStep, PushReport};
use crate::users::credential::Credential;

/// Stores the push target of a device: the first step of a registration ([`crate::notifications::push`]).
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct SetPushTarget {
    /// The user.
    pub user: UserId,
    /// The device, which need not have connected.
    pub device: DeviceId,
    /// Where its notifications go.
    pub destination: Destination,
    /// The caller's credential. Once it has ended, the node sends nothing to this target.
    pub credential: Credential,
}

/// Confirms or deletes the push target of a device.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ChangePushTarget {
    /// The user.
    pub user: UserId,
    /// The device.
    pub device: DeviceId,
    /// The change.
    pub change: PushTargetChange,
}

/// Adds an owner to the claim of a token, unless it is there.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ClaimPushToken {
    /// The token.
    pub token: TokenHash,
    /// A target that is stored.
    pub owner: TokenOwner,
}

/// Removes an owner from the claim of a token.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ReleasePushToken {
    /// The token.
    pub token: TokenHash,
    /// A registration whose target is deleted. This id names no message. It is unique in the
    /// cluster, and stays the same while the device sets the same token again.
    pub registration: MessageId,
}

/// Stores a custom notification for a user. Does nothing if the user has no push target.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct SendNotification {
    /// The user.
    pub user: UserId,
    /// Its id. It replaces a pending notification with this id.
    pub id: NotificationId,
    /// Its content.
    pub content: CustomContent,
}

/// Tells users of one shard of news that reach no inbox. The reply says for each user whether the
/// shard has them.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct NotifyMembers {
    /// The large group or support conversation.
    pub conversation: ConversationId,
    /// The news.
    pub announcement: Announcement,
    /// The priority of the notifications.
    pub priority: Priority,
    /// The users.
    pub users: Vec<UserId>,
}

/// Stores decisions about pending notifications of one shard. The reply says for each attempt, in
/// their order, whether the leader may send.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct BeginNotifications {
    /// The decisions.
    pub steps: Vec<NotificationStep>,
}

/// Stores the results of sends to targets of one shard.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct CompleteNotifications {
    /// The results.
    pub reports: Vec<PushReport>,
}

/// Records the progress of a job. Does nothing if the job has changed since it was read.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct AdvanceJob {
    /// The job.
    pub job: DueJob,
    /// Its progress.
    pub step: JobStep,
}
