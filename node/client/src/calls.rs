//! The unary calls of a [`Client`]. Each delegates to its [`crate::Api`].

use std::time::Duration;

use carillon_proto::v1;

use crate::client::Client;
use crate::error::ClientError;
use crate::ids::ConversationId;
use crate::range::Range;

impl Client {
    /// See [`crate::Api::list_messages`].
    pub async fn list_messages(
        &self,
        conversation: impl Into<ConversationId>,
        range: Range,
    ) -> Result<v1::ListMessagesResponse, ClientError> {
        self.api().list_messages(conversation, range).await
    }

    /// See [`crate::Api::edit_message`].
    pub async fn edit_message(
        &self,
        conversation: impl Into<ConversationId>,
        seq: u64,
        content: v1::Content,
    ) -> Result<v1::EditMessageResponse, ClientError> {
        self.api().edit_message(conversation, seq, content).await
    }

    /// See [`crate::Api::delete_message`].
    pub async fn delete_message(
        &self,
        conversation: impl Into<ConversationId>,
        seq: u64,
    ) -> Result<v1::DeleteMessageResponse, ClientError> {
        self.api().delete_message(conversation, seq).await
    }

    /// See [`crate::Api::list_edits`].
    pub async fn list_edits(
        &self,
        conversation: impl Into<ConversationId>,
        seq: u64,
    ) -> Result<v1::ListEditsResponse, ClientError> {
        self.api().list_edits(conversation, seq).await
    }

    /// See [`crate::Api::sync`]. The session reads the inbox automatically; use this only in
    /// programs that read an inbox themselves.
    pub async fn sync(
        &self,
        cursor: u64,
        page_size: u32,
        wait: Duration,
    ) -> Result<v1::SyncResponse, ClientError> {
        self.api().sync(cursor, page_size, wait).await
    }

    /// See [`crate::Api::list_conversations`].
    pub async fn list_conversations(
        &self,
        page_size: u32,
        page_token: &str,
    ) -> Result<v1::ListConversationsResponse, ClientError> {
        self.api().list_conversations(page_size, page_token).await
    }

    /// See [`crate::Api::mark_read`].
    pub async fn mark_read(
        &self,
        conversation: impl Into<ConversationId>,
        seq: u64,
    ) -> Result<v1::MarkReadResponse, ClientError> {
        self.api().mark_read(conversation, seq).await
    }

    /// See [`crate::Api::create_group`].
    pub async fn create_group(
        &self,
        id: Option<ConversationId>,
        name: &str,
        members: &[&str],
    ) -> Result<v1::Conversation, ClientError> {
        self.api().create_group(id, name, members).await
    }

    /// See [`crate::Api::get_conversation`].
    pub async fn get_conversation(
        &self,
        conversation: impl Into<ConversationId>,
    ) -> Result<v1::Conversation, ClientError> {
        self.api().get_conversation(conversation).await
    }

    /// See [`crate::Api::update_group`].
    pub async fn update_group(
        &self,
        group: impl Into<ConversationId>,
        update: v1::ConversationUpdate,
    ) -> Result<v1::Conversation, ClientError> {
        self.api().update_group(group, update).await
    }

    /// See [`crate::Api::delete_group`].
    pub async fn delete_group(
        &self,
        group: impl Into<ConversationId>,
    ) -> Result<v1::DeleteConversationResponse, ClientError> {
        self.api().delete_group(group).await
    }

    /// See [`crate::Api::set_member_role`].
    pub async fn set_member_role(
        &self,
        group: impl Into<ConversationId>,
        member: &str,
        role: v1::MemberRole,
    ) -> Result<v1::Conversation, ClientError> {
        self.api().set_member_role(group, member, role).await
    }

    /// See [`crate::Api::mute_member`].
    pub async fn mute_member(
        &self,
        group: impl Into<ConversationId>,
        member: &str,
        duration: Duration,
    ) -> Result<v1::Conversation, ClientError> {
        self.api().mute_member(group, member, duration).await
    }

    /// See [`crate::Api::add_members`].
    pub async fn add_members(
        &self,
        conversation: impl Into<ConversationId>,
        members: &[&str],
    ) -> Result<v1::AddMembersResponse, ClientError> {
        self.api().add_members(conversation, members).await
    }

    /// See [`crate::Api::remove_members`].
    pub async fn remove_members(
        &self,
        conversation: impl Into<ConversationId>,
        members: &[&str],
    ) -> Result<v1::RemoveMembersResponse, ClientError> {
        self.api().remove_members(conversation, members).await
    }

    /// See [`crate::Api::list_members`].
    pub async fn list_members(
        &self,
        conversation: impl Into<ConversationId>,
        page_size: u32,
        page_token: &str,
    ) -> Result<v1::ListMembersResponse, ClientError> {
        self.api()
            .list_members(conversation, page_size, page_token)
            .await
    }
}
