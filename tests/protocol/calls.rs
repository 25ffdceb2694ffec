//! Unary calls in short form. They go to different nodes, so that a test uses the whole cluster.

use anyhow::{Context as _, Result};
use carillon_proto::v1::{self, list_conversations_request::Which};
use carillon_tests::rpc::{self, Chat};
use tonic::Status;

use crate::fixtures::Cast;

/// Groups with more members than this are large in these tests.
const LARGE_GROUP_THRESHOLD: u32 = 2;

/// Messages. A call that changes one returns its revision.
impl Cast {
    pub fn client(&self, node: u64) -> Chat {
        self.chat(node).expect("the address of a node is valid")
    }

    /// Sends a content, and returns its `seq`.
    pub async fn post(
        &self,
        user: &str,
        to: &str,
        id: &str,
        content: v1::Content,
    ) -> Result<u64, Status> {
        let request = rpc::as_user(user, rpc::send_request(to, id, content));
        Ok(self.client(1).send_message(request).await?.into_inner().seq)
    }

    pub async fn page(
        &self,
        user: &str,
        request: v1::ListMessagesRequest,
    ) -> Result<v1::ListMessagesResponse, Status> {
        let request = rpc::as_user(user, request);
        Ok(self.client(2).list_messages(request).await?.into_inner())
    }

    /// Returns all pages, and follows their tokens.
    pub async fn pages(
        &self,
        user: &str,
        mut request: v1::ListMessagesRequest,
    ) -> Result<Vec<v1::ListMessagesResponse>, Status> {
        let (mut chat, mut pages) = (self.client(3), Vec::new());
        loop {
            let page = chat.list_messages(rpc::as_user(user, request.clone()));
            let page = page.await?.into_inner();
            request.page_token.clone_from(&page.next_page_token);
            pages.push(page);
            if request.page_token.is_empty() {
                return Ok(pages);
            }
        }
    }

    pub async fn edit(&self, user: &str, of: &str, seq: u64, text: &str) -> Result<u64, Status> {
        let request = v1::EditMessageRequest {
            conversation_id: of.to_owned(),
            seq,
            content: Some(rpc::text(text)),
        };
        let answer = self
            .client(1)
            .edit_message(rpc::as_user(user, request))
            .await;
        Ok(answer?.into_inner().revision)
    }

    pub async fn delete(&self, user: &str, of: &str, seq: u64) -> Result<u64, Status> {
        let request = v1::DeleteMessageRequest {
            conversation_id: of.to_owned(),
            seq,
        };
        let answer = self
            .client(2)
            .delete_message(rpc::as_user(user, request))
            .await;
        Ok(answer?.into_inner().revision)
    }

    pub async fn react(&self, user: &str, of: &str, seq: u64, emoji: &str) -> Result<u64, Status> {
        let request = v1::AddReactionRequest {
            conversation_id: of.to_owned(),
            seq,
            reaction: emoji.to_owned(),
        };
        let answer = self
            .client(1)
            .add_reaction(rpc::as_user(user, request))
            .await;
        Ok(answer?.into_inner().revision)
    }

    pub async fn unreact(
        &self,
        user: &str,
        of: &str,
        seq: u64,
        emoji: &str,
    ) -> Result<u64, Status> {
        let request = v1::DeleteReactionRequest {
            conversation_id: of.to_owned(),
            seq,
            reaction: emoji.to_owned(),
            user_id: String::new(),
        };
        let answer = self
            .client(3)
            .delete_reaction(rpc::as_user(user, request))
            .await;
        Ok(answer?.into_inner().revision)
    }

    pub async fn pin(&self, user: &str, of: &str, seq: u64) -> Result<u64, Status> {
        let request = v1::PinMessageRequest {
            conversation_id: of.to_owned(),
            seq,
        };
        let answer = self
            .client(2)
            .pin_message(rpc::as_user(user, request))
            .await;
        Ok(answer?.into_inner().revision)
    }

    /// Hides messages from a user.
    pub async fn hide(&self, user: &str, of: &str, seqs: &[u64]) -> Result<(), Status> {
        let request = v1::HideMessagesRequest {
            conversation_id: of.to_owned(),
            seqs: seqs.to_vec(),
            through_seq: 0,
        };
        self.client(1)
            .hide_messages(rpc::as_user(user, request))
            .await?;
        Ok(())
    }

    /// Hides a conversation with all of its present messages from a user.
    pub async fn hide_conversation(&self, user: &str, of: &str) -> Result<(), Status> {
        let request = v1::HideConversationRequest {
            conversation_id: of.to_owned(),
        };
        self.client(3)
            .hide_conversation(rpc::as_user(user, request))
            .await?;
        Ok(())
    }

    /// Marks messages as read, with a receipt unless `private`.
    pub async fn read(&self, user: &str, of: &str, seq: u64, private: bool) -> Result<(), Status> {
        let request = v1::MarkReadRequest {
            private,
            ..rpc::mark_read_request(of, seq)
        };
        self.client(3)
            .mark_read(rpc::as_user(user, request))
            .await?;
        Ok(())
    }
}

/// Groups and their members.
impl Cast {
    /// Creates a conversation that has only its owner.
    pub async fn create(
        &self,
        name: &str,
        owner: &str,
        kind: v1::ConversationKind,
    ) -> Result<v1::Conversation> {
        let request = v1::CreateConversationRequest {
            conversation_id: self.id(name),
            name: name.to_owned(),
            request_id: "create".to_owned(),
            kind: kind.into(),
            ..Default::default()
        };
        let answer = self
            .client(1)
            .create_conversation(rpc::as_user(owner, request))
            .await;
        answer?.into_inner().conversation.context("no conversation")
    }

    /// Creates a channel, and returns its id.
    pub async fn channel(&self, name: &str, owner: &str) -> Result<String> {
        let channel = self.create(name, owner, v1::ConversationKind::Channel);
        Ok(channel.await?.conversation_id)
    }

    /// Creates a group that is large with three members. Its timeline has two entries.
    pub async fn large_group(&self, owner: &str, members: &[&str]) -> Result<String> {
        let group = self.group("crowd", owner, members).await?;
        let update = v1::ConversationUpdate {
            large_group_threshold: Some(LARGE_GROUP_THRESHOLD),
            ..Default::default()
        };
        let updated = self.update(owner, &group, update).await?;
        assert!(updated.large && updated.large_group_threshold == LARGE_GROUP_THRESHOLD);
        Ok(group)
    }

    pub async fn update(
        &self,
        user: &str,
        group: &str,
        update: v1::ConversationUpdate,
    ) -> Result<v1::Conversation, Status> {
        let request = v1::UpdateConversationRequest {
            conversation_id: group.to_owned(),
            update: Some(update),
        };
        let answer = self
            .client(1)
            .update_conversation(rpc::as_user(user, request))
            .await;
        Ok(answer?.into_inner().conversation.unwrap_or_default())
    }

    /// Joins a group. Returns `None` if the request waits for approval.
    pub async fn join(&self, user: &str, group: &str) -> Result<Option<v1::Conversation>, Status> {
        let request = v1::JoinConversationRequest {
            conversation_id: group.to_owned(),
            message: "it is me".to_owned(),
            invite_code: String::new(),
        };
        let answer = self
            .client(2)
            .join_conversation(rpc::as_user(user, request))
            .await;
        Ok(answer?.into_inner().conversation)
    }

    pub async fn add(&self, actor: &str, group: &str, user: &str) -> Result<(), Status> {
        let request = v1::AddMembersRequest {
            conversation_id: group.to_owned(),
            member_ids: vec![user.to_owned()],
        };
        self.client(3)
            .add_members(rpc::as_user(actor, request))
            .await?;
        Ok(())
    }

    pub async fn remove(&self, actor: &str, group: &str, user: &str) -> Result<(), Status> {
        let request = v1::RemoveMembersRequest {
            conversation_id: group.to_owned(),
            member_ids: vec![user.to_owned()],
            ban_seconds: 0,
        };
        self.client(3)
            .remove_members(rpc::as_user(actor, request))
            .await?;
        Ok(())
    }
}

/// A user's list and profile.
impl Cast {
    async fn list(
        &self,
        user: &str,
        which: Option<Which>,
    ) -> Result<v1::ListConversationsResponse> {
        let request = v1::ListConversationsRequest {
            which,
            ..Default::default()
        };
        let answer = self
            .client(2)
            .list_conversations(rpc::as_user(user, request))
            .await;
        Ok(answer?.into_inner())
    }

    /// Returns the first page of a user's conversation list.
    pub async fn rows(&self, user: &str) -> Result<v1::ListConversationsResponse> {
        self.list(user, None).await
    }

    /// Returns the rows that have changed since an earlier response.
    pub async fn rows_after(
        &self,
        user: &str,
        earlier: &v1::ListConversationsResponse,
    ) -> Result<v1::ListConversationsResponse> {
        let token = earlier.change_token.clone();
        self.list(user, Some(Which::ChangedAfter(token))).await
    }

    pub async fn row(&self, user: &str, of: &str) -> Result<v1::ConversationSummary> {
        let mut rows = self.rows(user).await?.conversations.into_iter();
        rows.find(|row| row.conversation_id == of)
            .context("the conversation is not in the list")
    }

    /// Gives a user a name, a picture and an attribute.
    pub async fn name(&self, user: &str, name: &str) -> Result<()> {
        let update = v1::ProfileUpdate {
            name: Some(name.to_owned()),
            avatar_url: Some(format!("https://example.com/{name}.png")),
            attributes: [("team".to_owned(), "red".to_owned())].into(),
            status: None,
        };
        let request = v1::UpdateProfileRequest {
            update: Some(update),
        };
        self.client(1)
            .update_profile(rpc::as_user(user, request))
            .await?;
        Ok(())
    }

    /// Makes a user block another one, who is not told.
    pub async fn shadow_block(&self, user: &str, other: &str) -> Result<()> {
        let request = v1::BlockUserRequest {
            user_id: other.to_owned(),
            block_mode: v1::BlockMode::Shadow.into(),
        };
        self.client(2)
            .block_user(rpc::as_user(user, request))
            .await?;
        Ok(())
    }
}
