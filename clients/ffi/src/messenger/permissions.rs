//! What a user may do. `carillon_sdk::Permissions` documents the fields.

use carillon_sdk as sdk;

use super::lists::{Member, MemberRole};
use crate::model::TimelineItem;

/// What a user may do. The cluster still decides: a change may be in flight.
#[derive(uniffi::Object)]
pub struct Permissions(pub(super) sdk::Permissions);

/// Why a user may not send.
#[derive(uniffi::Enum)]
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
}

/// Defines a record of flags, and its conversion from the core's type of the same name.
macro_rules! flags {
    ($name:ident: $($flag:ident),*) => {
        /// The actions that a user may take.
        #[derive(uniffi::Record)]
        pub struct $name {
            $(pub $flag: bool,)*
        }

        impl From<sdk::$name> for $name {
            fn from(flags: sdk::$name) -> Self {
                Self { $($flag: flags.$flag),* }
            }
        }
    };
}

flags!(MessagePermissions: reply, react, edit, delete, pin, forward, report, list_reactions, list_readers);
flags!(MemberPermissions: remove, mute, change_role);

#[uniffi::export]
impl Permissions {
    /// Returns what the user may do in the conversation.
    pub fn conversation(&self) -> ConversationPermissions {
        let all = &self.0;
        ConversationPermissions {
            role: all.role.map(MemberRole::from),
            send: all.send,
            send_denied: all.send_denied.map(|why| match why {
                sdk::SendDenied::NotMember => SendDenied::NotMember,
                sdk::SendDenied::Invited => SendDenied::Invited,
                sdk::SendDenied::ReadOnly => SendDenied::ReadOnly,
                sdk::SendDenied::Muted => SendDenied::Muted,
                sdk::SendDenied::Blocked => SendDenied::Blocked,
            }),
            muted_until_ms: all.muted_until_ms,
            mention_all: all.mention_all,
            skip_slow_mode: all.skip_slow_mode,
            list_members: all.list_members,
            add_members: all.add_members,
            change_settings: all.change_settings,
            change_roles: all.change_roles,
            delete_conversation: all.delete_conversation,
            leave: all.leave,
        }
    }

    /// Returns what the user may do with a message.
    pub fn message(&self, item: TimelineItem) -> MessagePermissions {
        self.0.message(&item.to_message()).into()
    }

    /// Returns what the user may do with a member.
    pub fn member(&self, member: Member) -> MemberPermissions {
        self.0.member(&member.user.id, member.role.into()).into()
    }
}
