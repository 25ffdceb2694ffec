//! The calls of a messenger besides its list and timelines: groups, members, contacts and settings.
//!
//! Apps use `Messenger` directly, so that the layer of each language need not wrap these calls.
//!
//! UniFFI generates the bindings for Kotlin, Swift and Python from this file. The argument `id`
//! is a conversation, and `seq` is the position of a message in it. The interface has only signed
//! integers, because Java has no unsigned ones. So `unsigned` converts them.

mod lists;
mod permissions;

use carillon_sdk::{self as sdk, proto};

use self::lists::{
    Contact, ContactFilter, ContactPage, Invitation, InvitationPage, ItemPage, JoinRequest,
    JoinRequestPage, Member, MemberPage, MemberRole, RowPage, ScheduledMessage, ScheduledPage,
    UserDevice, UserPage,
};
use self::permissions::Permissions;
use crate::error::Result;
use crate::input::{NewMessage, unsigned};
use crate::model::{ConversationRow, TimelineItem};

/// What a messenger has besides its list and its timelines. All calls need a network.
#[derive(uniffi::Object)]
pub struct Messenger(pub(crate) sdk::Chat);

/// Maps the kind of an argument in `sdk::messenger_changes!` to its type in the interface.
macro_rules! argument {
    (text) => { String };
    (texts) => { Vec<String> };
    (seq) => { i64 };
    (seconds) => { i32 };
    (flag) => { bool };
    (role) => { MemberRole };
}

/// Converts an argument of the interface to the type that the SDK takes.
macro_rules! convert {
    (text, $arg:ident) => {
        $arg.as_str()
    };
    (texts, $arg:ident) => {
        $arg
    };
    (seq, $arg:ident) => {
        unsigned::<u64>(stringify!($arg), $arg)?
    };
    (seconds, $arg:ident) => {
        unsigned::<u32>(stringify!($arg), $arg)?
    };
    (flag, $arg:ident) => {
        $arg
    };
    (role, $arg:ident) => {
        proto::MemberRole::from($arg)
    };
}

/// Exports one method for each call that `sdk::messenger_changes!` lists. These calls return no value.
macro_rules! export {
    ($($(#[$($doc:tt)*])* $name:ident($($arg:ident: $kind:ident),*) => $request:expr;)*) => {
        #[uniffi::export]
        impl Messenger {$(
            $(#[$($doc)*])*
            pub async fn $name(&self, $($arg: argument!($kind)),*) -> Result<()> {
                let call = self.0.$name($(convert!($kind, $arg)),*);
                Ok(call.await?)
            }
        )*}
    };
}

// Passes the SDK's list of simple changes to `export!`. The SDK makes its own methods from the same
// list, so a new one needs no code here.
sdk::messenger_changes!(export);

#[uniffi::export]
impl Messenger {
    /// Creates a group that this user owns, and returns its id.
    pub async fn create_conversation(
        &self,
        name: String,
        member_ids: Vec<String>,
    ) -> Result<String> {
        Ok(self.0.create_conversation(&name, member_ids).await?)
    }

    /// Adds up to 500 users to a group. Returns those who are invited instead.
    pub async fn add_members(&self, id: String, user_ids: Vec<String>) -> Result<Vec<String>> {
        Ok(self.0.add_members(&id, user_ids).await?)
    }

    /// Joins a group, or follows a thread. Returns false if a member must approve the request,
    /// which has the message.
    #[uniffi::method(default(invite_code = "", message = ""))]
    pub async fn join_conversation(
        &self,
        id: String,
        invite_code: String,
        message: String,
    ) -> Result<bool> {
        Ok(self
            .0
            .join_conversation(&id, &invite_code, &message)
            .await?)
    }

    /// Leaves a group, or stops following a thread.
    pub async fn leave_conversation(&self, id: String) -> Result<()> {
        Ok(self.0.leave_conversation(&id).await?)
    }

    /// Ends this user's invitation to a group.
    pub async fn decline_invitation(&self, id: String) -> Result<()> {
        Ok(self.0.decline_invitation(&id).await?)
    }

    /// Gives a group a new invite code. The former one stops working.
    pub async fn create_invite_code(&self, id: String) -> Result<String> {
        Ok(self.0.create_invite_code(&id).await?)
    }

    /// Lets the cluster send a message at a time since the Unix epoch. Returns the message's id.
    pub async fn schedule_message(
        &self,
        id: String,
        message: NewMessage,
        send_at_ms: i64,
    ) -> Result<String> {
        let message = sdk::NewMessage::try_from(message)?;
        Ok(self.0.schedule_message(&id, message, send_at_ms).await?)
    }

    /// Lists the groups to which this user is invited.
    #[uniffi::method(default(page_token = ""))]
    pub async fn invitations(&self, page_token: String) -> Result<RowPage> {
        let page = self.0.invitations(&page_token).await?;
        Ok(RowPage::of(page, ConversationRow::from))
    }

    /// Lists the members of a conversation. A query finds them by name.
    #[uniffi::method(default(query = "", page_token = ""))]
    pub async fn members(
        &self,
        id: String,
        query: String,
        page_token: String,
    ) -> Result<MemberPage> {
        let page = self.0.members(&id, &query, &page_token).await?;
        Ok(MemberPage::of(page, |(user, member)| Member {
            user,
            role: member.role().into(),
            muted_until_ms: member.muted_until_ms,
        }))
    }

    /// Lists the users who are invited to a group.
    #[uniffi::method(default(page_token = ""))]
    pub async fn sent_invitations(&self, id: String, page_token: String) -> Result<InvitationPage> {
        let page = self.0.sent_invitations(&id, &page_token).await?;
        Ok(InvitationPage::of(page, |(user, invitation)| Invitation {
            user,
            inviter_id: invitation.inviter_id,
            invited_at_ms: invitation.invited_at_ms,
        }))
    }

    /// Lists the users who ask to join a group.
    #[uniffi::method(default(page_token = ""))]
    pub async fn join_requests(&self, id: String, page_token: String) -> Result<JoinRequestPage> {
        let page = self.0.join_requests(&id, &page_token).await?;
        Ok(JoinRequestPage::of(page, |(user, request)| JoinRequest {
            user,
            message: request.message,
            requested_at_ms: request.requested_at_ms,
        }))
    }

    /// Lists contacts, contact requests or blocked users.
    #[uniffi::method(default(page_token = ""))]
    pub async fn contacts(&self, part: ContactFilter, page_token: String) -> Result<ContactPage> {
        let filter = match part {
            // The contract has no value for this: a request without a filter lists the contacts.
            ContactFilter::Contacts => proto::ContactFilter::Unspecified,
            ContactFilter::Received => proto::ContactFilter::RequestsReceived,
            ContactFilter::Sent => proto::ContactFilter::RequestsSent,
            ContactFilter::Blocked => proto::ContactFilter::Blocked,
        };
        let page = self.0.contacts(filter, &page_token).await?;
        Ok(ContactPage::of(page, |(user, contact)| Contact {
            user,
            is_blocked: contact.block_mode() != proto::BlockMode::Unspecified,
            nickname: contact.nickname,
            tags: contact.tags,
        }))
    }

    /// Lists the pinned messages of a conversation.
    #[uniffi::method(default(page_token = ""))]
    pub async fn pins(&self, id: String, page_token: String) -> Result<ItemPage> {
        let page = self.0.pins(&id, &page_token).await?;
        Ok(ItemPage::of(page, TimelineItem::from))
    }

    /// Lists the users who have added a reaction to a message.
    #[uniffi::method(default(page_token = ""))]
    pub async fn reaction_users(
        &self,
        id: String,
        seq: i64,
        reaction: String,
        page_token: String,
    ) -> Result<UserPage> {
        let seq = unsigned("seq", seq)?;
        let page = self.0.reaction_users(&id, seq, &reaction, &page_token);
        Ok(UserPage::of(page.await?, |user| user))
    }

    /// Lists the other members who have read a message.
    #[uniffi::method(default(page_token = ""))]
    pub async fn readers(&self, id: String, seq: i64, page_token: String) -> Result<UserPage> {
        let page = self.0.readers(&id, unsigned("seq", seq)?, &page_token);
        Ok(UserPage::of(page.await?, |user| user))
    }

    /// Lists this user's scheduled messages in all conversations.
    #[uniffi::method(default(page_token = ""))]
    pub async fn scheduled_messages(&self, page_token: String) -> Result<ScheduledPage> {
        let page = self.0.scheduled_messages(&page_token).await?;
        Ok(ScheduledPage::of(page, |message| ScheduledMessage {
            id: message.client_message_id,
            conversation_id: message.conversation_id,
            text: message.content.unwrap_or_default().text,
            send_at_ms: message.send_at_ms,
            failure_reason: message.failure_reason,
        }))
    }

    /// Lists this user's devices.
    pub async fn devices(&self) -> Result<Vec<UserDevice>> {
        let devices = self.0.devices().await?.into_iter();
        let devices = devices.map(|device| UserDevice {
            id: device.device_id,
            platform: device.platform,
            client: device.client,
            online: device.online,
            last_seen_ms: device.last_seen_ms,
        });
        Ok(devices.collect())
    }

    /// Reads what this user may do in a conversation.
    pub async fn permissions(&self, id: String) -> Result<Permissions> {
        Ok(Permissions(self.0.permissions(&id).await?))
    }
}

/// The group and the code of an invite link.
#[derive(uniffi::Record)]
pub struct InviteLink {
    pub id: String,
    pub invite_code: String,
}

/// Returns a link to a page that joins a group. The code is in the fragment, which no server sees.
#[uniffi::export]
pub fn invite_link(page_url: String, id: String, code: String) -> String {
    sdk::invite_link(&page_url, &id, &code)
}

/// Returns the group and the code of an invite link, and nothing for other links.
#[uniffi::export]
pub fn parse_invite_link(url: String) -> Option<InviteLink> {
    sdk::parse_invite_link(&url).map(|(id, invite_code)| InviteLink { id, invite_code })
}
