//! What a user may do. `carillon_sdk::Permissions` documents the fields.
//!
//! An app uses this to hide the controls that the cluster would reject. The object holds one read
//! of the conversation, and its methods make no call.
//!
//! `uniffi::remote` exports a type of the SDK, and must repeat its definition exactly.
//! `ConversationPermissions` is a copy instead, because its role needs the interface's enum.

use carillon_sdk::{self as sdk, MemberPermissions, MessagePermissions, SendDenied};

use super::lists::{Member, MemberRole};
use crate::model::TimelineItem;

/// What a user may do. The cluster still decides: a change may be in flight.
#[derive(uniffi::Object)]
pub struct Permissions(pub(super) sdk::Permissions);

/// Why a user may not send.
#[uniffi::remote(Enum)]
pub enum SendDenied {
    NotMember,
    Invited,
    ReadOnly,
    Muted,
    Blocked,
}

/// What a user may do in a conversation.
#[derive(uniffi::Record)]
pub struct ConversationPermissions {
    pub role: Option<MemberRole>,
    pub send: bool,
    pub send_denied: Option<SendDenied>,
    pub muted_until_ms: Option<i64>,
    pub mention_all: bool,
    pub skip_slow_mode: bool,
    pub list_members: bool,
    /// Also to list invitations, and to decide about join requests.
    pub add_members: bool,
    /// Also to create and delete the invite code.
    pub change_settings: bool,
    pub change_roles: bool,
    pub delete_conversation: bool,
    pub leave: bool,
    /// Follow and unfollow this thread.
    pub follow: bool,
}

/// What a user may do with a message.
#[uniffi::remote(Record)]
pub struct MessagePermissions {
    pub reply: bool,
    pub reply_in_thread: bool,
    pub repost: bool,
    pub react: bool,
    pub edit: bool,
    pub delete: bool,
    pub pin: bool,
    pub forward: bool,
    pub report: bool,
    pub list_reactions: bool,
    pub list_readers: bool,
}

/// What a user may do with a member.
#[uniffi::remote(Record)]
pub struct MemberPermissions {
    pub remove: bool,
    pub mute: bool,
    pub change_role: bool,
}

#[uniffi::export]
impl Permissions {
    /// Returns what the user may do in the conversation.
    pub fn conversation(&self) -> ConversationPermissions {
        let all = &self.0;
        ConversationPermissions {
            role: all.role.map(MemberRole::from),
            send: all.send,
            send_denied: all.send_denied,
            muted_until_ms: all.muted_until_ms,
            mention_all: all.mention_all,
            skip_slow_mode: all.skip_slow_mode,
            list_members: all.list_members,
            add_members: all.add_members,
            change_settings: all.change_settings,
            change_roles: all.change_roles,
            delete_conversation: all.delete_conversation,
            leave: all.leave,
            follow: all.follow,
        }
    }

    /// Returns what the user may do with a message.
    pub fn message(&self, item: TimelineItem) -> MessagePermissions {
        self.0.message(&item.to_message())
    }

    /// Returns what the user may do with a member.
    pub fn member(&self, member: Member) -> MemberPermissions {
        self.0.member(&member.user.id, member.role.into())
    }
}
