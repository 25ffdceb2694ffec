//! The calls that change something and return nothing. A row of the table gives all SDKs a method.
//!
//! `define` below turns each row into a method of [`Chat`]. `clients/ffi` passes its own macro,
//! which exports the same methods to Kotlin, Swift and Python. Its types differ, so a row names
//! only the kind of each argument, such as `text`.
//!
//! In the table, `id` is always that of a conversation, and `seq` is a message's position in it. A
//! new kind of argument must be added to `argument` here, and to `clients/ffi`.

use carillon_proto::v1;

use crate::chat::Chat;
use crate::error::Result;

/// Passes the table to a macro. A row has the name, the kind of each argument, and the request.
#[doc(hidden)]
#[macro_export]
macro_rules! messenger_changes {
    ($define:ident) => {
        $define! {
            /// Deletes a group for all members.
            delete_conversation(id: text) => v1::DeleteConversationRequest { conversation_id: id.into() };
            /// Hides the present messages from this user, and the conversation until its next one.
            hide_conversation(id: text) => v1::HideConversationRequest { conversation_id: id.into() };
            /// Removes members, or withdraws their invitations. They cannot join for `ban_seconds`, at
            /// least for a day.
            remove_members(id: text, user_ids: texts, ban_seconds: seconds) => v1::RemoveMembersRequest {
                conversation_id: id.into(), member_ids: user_ids, ban_seconds,
            };
            /// Changes a member's role. The owner's role transfers the ownership.
            set_role(id: text, user_id: text, role: role) => v1::UpdateMemberRequest {
                conversation_id: id.into(),
                member_id: user_id.into(),
                change: Some(v1::update_member_request::Change::Role(role.into())),
            };
            /// Mutes a member for some time. 0 seconds unmute.
            mute_member(id: text, user_id: text, seconds: seconds) => v1::UpdateMemberRequest {
                conversation_id: id.into(),
                member_id: user_id.into(),
                change: Some(v1::update_member_request::Change::MuteSeconds(seconds)),
            };
            /// Joins a group to which this user is invited.
            accept_invitation(id: text) => v1::JoinConversationRequest {
                conversation_id: id.into(), ..Default::default()
            };
            /// Deletes a group's invite code, so that its links stop working.
            delete_invite_code(id: text) => v1::DeleteInviteCodeRequest { conversation_id: id.into() };
            /// Adds the users who have asked to join.
            approve_join_requests(id: text, user_ids: texts) => v1::AddMembersRequest {
                conversation_id: id.into(), member_ids: user_ids,
            };
            /// Rejects join requests. The users are not told, and can ask again after a day.
            reject_join_requests(id: text, user_ids: texts) => v1::RejectJoinRequestsRequest {
                conversation_id: id.into(), user_ids,
            };
            /// Sends a contact request, or accepts that user's request. The message may be empty.
            add_contact(user_id: text, message: text) => v1::AddContactRequest {
                user_id: user_id.into(), message: message.into(),
            };
            /// Deletes a contact, rejects a contact request, or withdraws one.
            delete_contact(user_id: text) => v1::DeleteContactRequest { user_id: user_id.into() };
            /// Replaces this user's own name and tags for a contact.
            update_contact(user_id: text, nickname: text, tags: texts) => v1::UpdateContactRequest {
                user_id: user_id.into(), nickname: Some(nickname.into()), tags: Some(v1::Tags { tags }),
            };
            /// Blocks a user. With `shadow`, that user is not told that their messages are not delivered.
            block_user(user_id: text, shadow: flag) => v1::BlockUserRequest {
                user_id: user_id.into(),
                block_mode: i32::from(if shadow { v1::BlockMode::Shadow } else { v1::BlockMode::Reject }),
            };
            /// Lets a blocked user write again.
            unblock_user(user_id: text) => v1::UnblockUserRequest { user_id: user_id.into() };
            /// Pins a message for all members.
            pin_message(id: text, seq: seq) => v1::PinMessageRequest { conversation_id: id.into(), seq };
            /// Unpins a message for all members.
            unpin_message(id: text, seq: seq) => v1::UnpinMessageRequest { conversation_id: id.into(), seq };
            /// Cancels a scheduled message, or deletes one that could not be sent.
            cancel_scheduled_message(message_id: text) => v1::CancelScheduledMessageRequest {
                client_message_id: message_id.into(),
            };
            /// Disconnects another device of this user, and deletes its push target.
            delete_device(device_id: text) => v1::DeleteDeviceRequest { device_id: device_id.into() };
        }
    };
}

macro_rules! argument {
    (text) => { &str };
    (texts) => { Vec<String> };
    (seq) => { u64 };
    (seconds) => { u32 };
    (flag) => { bool };
    (role) => { v1::MemberRole };
}

macro_rules! define {
    ($($(#[$($doc:tt)*])* $name:ident($($arg:ident: $kind:ident),*) => $request:expr;)*) => {
        impl Chat {$(
            $(#[$($doc)*])*
            pub async fn $name(&self, $($arg: argument!($kind)),*) -> Result<()> {
                let request = $request;
                self.call(request).await.map(drop)
            }
        )*}
    };
}

messenger_changes!(define);
