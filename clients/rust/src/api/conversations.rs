//! Calls about conversations and their members.
//!
//! These are shortcuts for [`Api::call`], which retries them. `seq` is the position of a message in
//! its conversation.

use carillon_proto::limits::MEMBERS_CHANGED_MAX;
use carillon_proto::v1;

use crate::api::{Api, owned, present};
use crate::error::ClientError;
use crate::ids::{ConversationId, random_hex};

impl Api {
    /// Returns a page of the user's conversations that are not archived: the pinned ones first,
    /// then the most recently active ones. `page_token` is empty for the first page. `page_size` 0
    /// means the server's default of 50.
    pub async fn list_conversations(
        &self,
        page_size: u32,
        page_token: &str,
    ) -> Result<v1::ListConversationsResponse, ClientError> {
        let request = v1::ListConversationsRequest {
            page_size,
            page_token: page_token.to_owned(),
            which: None,
        };
        self.call(request).await
    }

    /// Marks all messages through `seq` as read, on all of the user's devices. The read position
    /// never moves backward.
    pub async fn mark_read(
        &self,
        conversation: impl Into<ConversationId>,
        seq: u64,
    ) -> Result<v1::MarkReadResponse, ClientError> {
        let request = v1::MarkReadRequest {
            conversation_id: conversation.into().into(),
            read_seq: seq,
            // The other members get a read receipt.
            private: false,
        };
        self.call(request).await
    }

    /// Creates a group with the caller as its owner. If `id` is `None`, the server generates one.
    /// [`v1::ListInvitationsRequest`] returns the users who were invited instead of added.
    pub async fn create_group(
        &self,
        id: Option<ConversationId>,
        name: &str,
        members: &[&str],
    ) -> Result<v1::Conversation, ClientError> {
        self.create_conversation(v1::ConversationKind::Group, id, name, members)
            .await
    }

    /// Like [`Api::create_group`], for any kind of conversation, such as a channel or a room.
    pub async fn create_conversation(
        &self,
        kind: v1::ConversationKind,
        id: Option<ConversationId>,
        name: &str,
        members: &[&str],
    ) -> Result<v1::Conversation, ClientError> {
        let request = v1::CreateConversationRequest {
            conversation_id: id.map(String::from).unwrap_or_default(),
            name: name.to_owned(),
            member_ids: owned(members),
            // All attempts have this id, so a retry creates no second conversation.
            request_id: random_hex(),
            kind: kind.into(),
            update: None,
        };
        present(
            self.call(request).await?.conversation,
            "create_conversation",
        )
    }

    /// Returns a conversation of which the caller is a member.
    pub async fn get_conversation(
        &self,
        conversation: impl Into<ConversationId>,
    ) -> Result<v1::Conversation, ClientError> {
        let request = v1::GetConversationRequest {
            conversation_id: conversation.into().into(),
            preview: false,
        };
        let answer = self.call(request).await?;
        present(answer.conversation, "get_conversation")
    }

    /// Adds members to a group. Existing members stay unchanged. Users who do not allow it are
    /// invited instead (`invited_ids`).
    pub async fn add_members(
        &self,
        conversation: impl Into<ConversationId>,
        members: &[&str],
    ) -> Result<v1::AddMembersResponse, ClientError> {
        let request = v1::AddMembersRequest {
            conversation_id: conversation.into().into(),
            member_ids: owned(members),
        };
        self.call(request).await
    }

    /// Adds any number of members with several calls. Calls `added` after each of them with the
    /// number of new members. After an error, the members of the earlier calls remain, and the
    /// whole call can be repeated.
    pub async fn add_many_members(
        &self,
        conversation: impl Into<ConversationId>,
        members: impl IntoIterator<Item = String>,
        mut added: impl FnMut(usize),
    ) -> Result<(), ClientError> {
        let conversation = conversation.into();
        let mut members = members.into_iter();
        loop {
            let part: Vec<String> = members.by_ref().take(MEMBERS_CHANGED_MAX).collect();
            if part.is_empty() {
                return Ok(());
            }
            let part: Vec<&str> = part.iter().map(String::as_str).collect();
            let answer = self.add_members(&conversation, &part).await?;
            added(answer.added_ids.len());
        }
    }

    /// Removes members from a group. The owner can remove all others, admins can remove ordinary
    /// members, and members can remove themselves. It also declines and withdraws invitations.
    pub async fn remove_members(
        &self,
        conversation: impl Into<ConversationId>,
        members: &[&str],
    ) -> Result<v1::RemoveMembersResponse, ClientError> {
        let request = v1::RemoveMembersRequest {
            conversation_id: conversation.into().into(),
            member_ids: owned(members),
            // The shortest ban: a removed user cannot join again for a day.
            ban_seconds: 0,
        };
        self.call(request).await
    }
}
