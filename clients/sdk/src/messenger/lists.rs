//! The lists that the cluster has. They are not stored, and do not update themselves.
//!
//! Each method reads one page. Where the cluster returns only the ids of users, a second call adds
//! their names and pictures. An `id` may be short, such as `@bob` for the direct conversation with
//! Bob; `full_id` expands it.

use std::collections::{BTreeSet, HashMap};

use carillon_proto::v1;
use carillon_proto::v1::list_conversations_request::Which;

use crate::chat::Chat;
use crate::engine::render;
use crate::error::Result;
use crate::model::{ConversationRow, Delivery, TimelineItem, User};

/// A part of a list: at most 50 items. A page may be empty although there is a next one.
#[derive(Debug, Clone, PartialEq)]
pub struct Page<T> {
    /// The items.
    pub items: Vec<T>,
    /// The `page_token` of the next page; empty on the last page. That of the first one is empty.
    pub next_page_token: String,
}

impl<T> Page<T> {
    fn new(items: Vec<T>, next_page_token: String) -> Self {
        Self {
            items,
            next_page_token,
        }
    }

    fn map<U>(self, convert: impl FnMut(T) -> U) -> Page<U> {
        Page::new(
            self.items.into_iter().map(convert).collect(),
            self.next_page_token,
        )
    }
}

/// Makes a call for a page. The size 0 selects the cluster's default, which [`Page`] promises.
macro_rules! list {
    ($chat:ident, $request:ident, $token:ident $(, $field:ident $(: $value:expr)?)*) => {
        $chat.call(v1::$request { page_size: 0, page_token: $token.to_owned(), $($field $(: $value)?),* }).await?
    };
}

impl Chat {
    /// Lists the groups to which this user is invited. A row's summary has the `inviter`.
    pub async fn invitations(&self, page_token: &str) -> Result<Page<ConversationRow>> {
        let filter = Which::Filter(v1::ConversationFilter::Invitations.into());
        let page = list!(self, ListConversationsRequest, page_token, which: Some(filter));
        Ok(Page::new(page.conversations, page.next_page_token).map(render::row))
    }

    /// Lists the members of a conversation. A `query` that is not empty finds them by name.
    pub async fn members(
        &self,
        id: &str,
        query: &str,
        page_token: &str,
    ) -> Result<Page<(User, v1::Member)>> {
        let page = list!(self, ListMembersRequest, page_token, conversation_id: self.full_id(id), query: query.to_owned());
        let page = Page::new(page.members, page.next_page_token);
        self.with_users(page, |one| &one.user_id).await
    }

    /// Lists the users who are invited to a group.
    pub async fn sent_invitations(
        &self,
        id: &str,
        page_token: &str,
    ) -> Result<Page<(User, v1::Invitation)>> {
        let page =
            list!(self, ListInvitationsRequest, page_token, conversation_id: self.full_id(id));
        let page = Page::new(page.invitations, page.next_page_token);
        self.with_users(page, |one| &one.user_id).await
    }

    /// Lists the users who ask to join a group.
    pub async fn join_requests(
        &self,
        id: &str,
        page_token: &str,
    ) -> Result<Page<(User, v1::JoinRequest)>> {
        let page =
            list!(self, ListJoinRequestsRequest, page_token, conversation_id: self.full_id(id));
        let page = Page::new(page.requests, page.next_page_token);
        self.with_users(page, |one| &one.user_id).await
    }

    /// Lists contacts, contact requests or blocked users.
    pub async fn contacts(
        &self,
        filter: v1::ContactFilter,
        page_token: &str,
    ) -> Result<Page<(User, v1::Contact)>> {
        let page = list!(self, ListContactsRequest, page_token, filter: filter.into());
        let page = Page::new(page.contacts, page.next_page_token);
        self.with_users(page, |one| &one.user_id).await
    }

    /// Lists the pinned messages of a conversation.
    pub async fn pins(&self, id: &str, page_token: &str) -> Result<Page<TimelineItem>> {
        let page = list!(self, ListPinsRequest, page_token, conversation_id: self.full_id(id));
        let messages = page.pins.into_iter().filter_map(|pin| pin.message);
        let page: Page<v1::Message> = Page::new(messages.collect(), page.next_page_token);
        let page = self.with_users(page, |one| &one.sender_id).await?;
        Ok(page.map(|(sender, message)| {
            // A timeline gives the same id to a message that has no other one.
            let item_id = format!("#{}", message.seq);
            render::item(item_id, message, sender, self.user(), Delivery::Sent)
        }))
    }

    /// Lists the users who have added a reaction to a message.
    pub async fn reaction_users(
        &self,
        id: &str,
        seq: u64,
        reaction: &str,
        page_token: &str,
    ) -> Result<Page<User>> {
        let page = list!(self, ListReactionsRequest, page_token, conversation_id: self.full_id(id), seq, reaction: reaction.to_owned());
        let page = Page::new(page.users, page.next_page_token);
        let page = self.with_users(page, |one| &one.user_id).await?;
        Ok(page.map(|(user, _)| user))
    }

    /// Lists the other members who have read a message.
    pub async fn readers(&self, id: &str, seq: u64, page_token: &str) -> Result<Page<User>> {
        let mut page =
            list!(self, ListReceiptsRequest, page_token, conversation_id: self.full_id(id), seq);
        // A receipt may say only that the message was delivered.
        page.receipts.retain(|receipt| receipt.read_seq >= seq);
        let page = Page::new(page.receipts, page.next_page_token);
        let page = self.with_users(page, |one| &one.user_id).await?;
        Ok(page.map(|(user, _)| user))
    }

    /// Lists this user's scheduled messages in all conversations.
    pub async fn scheduled_messages(&self, page_token: &str) -> Result<Page<v1::ScheduledMessage>> {
        let page = list!(self, ListScheduledMessagesRequest, page_token);
        Ok(Page::new(page.messages, page.next_page_token))
    }

    /// Lists this user's devices. [`Chat::device`] is the id of this one.
    pub async fn devices(&self) -> Result<Vec<v1::Device>> {
        Ok(self.call(v1::ListDevicesRequest {}).await?.devices)
    }

    /// Adds to each item the user whom `id_of` names.
    /// `GetProfiles` takes 1 to 100 users, so one call covers a page, and none is made without ids.
    async fn with_users<T>(
        &self,
        page: Page<T>,
        id_of: fn(&T) -> &String,
    ) -> Result<Page<(User, T)>> {
        let mut ids: BTreeSet<String> = page.items.iter().map(id_of).cloned().collect();
        // An entry that no user has made has an empty id. It gets an empty `User`.
        ids.remove("");
        let mut users = HashMap::new();
        if !ids.is_empty() {
            let user_ids = ids.into_iter().collect();
            let response = self.call(v1::GetProfilesRequest { user_ids }).await?;
            for profile in &response.profiles {
                users.insert(profile.user_id.clone(), render::user(profile));
            }
        }
        Ok(page.map(|item| {
            let user = users.get(id_of(&item)).cloned().unwrap_or_default();
            (user, item)
        }))
    }
}
