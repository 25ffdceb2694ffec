//! `AssignSupportConversation`, `CloseSupportConversation`, `RateSupportConversation` and
//! `ListSupportConversations`: the support conversations of a team.
//!
//! A *support conversation* is between one customer and a team, whose members are the *agents*.
//! This file validates the requests. The conversation's shard checks who may make each change.

use carillon_api::convert::support;
use carillon_api::error::{Failure, Reason};
use carillon_api::limits::text;
use carillon_core::command::ChangeSupport;
use carillon_core::support::{Rating, STARS_MAX, SupportChange};
use carillon_core::{ConversationId, UserId};
use carillon_proto::v1;

use crate::unary::Call;

impl Call {
    async fn change_support(
        &self,
        conversation_id: String,
        change: SupportChange,
    ) -> Result<Option<v1::SupportStatus>, Failure> {
        let command = ChangeSupport {
            conversation: ConversationId::parse(conversation_id)?,
            actor: self.user.clone(),
            change,
        };
        let record = self.execute(&command).await?;
        Ok(Some(support(&record)))
    }

    pub(super) async fn assign_support_conversation(
        self,
        request: v1::AssignSupportConversationRequest,
    ) -> Result<v1::AssignSupportConversationResponse, Failure> {
        // An empty id removes the assignment.
        let agent = match request.agent_id.as_str() {
            "" => None,
            id => Some(UserId::copied(id)?),
        };
        let change = SupportChange::Assign(agent);
        let support = self.change_support(request.conversation_id, change).await?;
        Ok(v1::AssignSupportConversationResponse { support })
    }

    pub(super) async fn close_support_conversation(
        self,
        request: v1::CloseSupportConversationRequest,
    ) -> Result<v1::CloseSupportConversationResponse, Failure> {
        let change = SupportChange::Close;
        let support = self.change_support(request.conversation_id, change).await?;
        Ok(v1::CloseSupportConversationResponse { support })
    }

    pub(super) async fn rate_support_conversation(
        self,
        request: v1::RateSupportConversationRequest,
    ) -> Result<v1::RateSupportConversationResponse, Failure> {
        let stars = u8::try_from(request.rating).ok();
        let stars = stars.filter(|stars| (1..=STARS_MAX).contains(stars));
        let stars = stars.ok_or_else(|| {
            let message = format!("invalid rating {}; use 1 to {STARS_MAX}", request.rating);
            Failure::new(Reason::InvalidRequest, message)
        })?;
        // The type of `Rating::comment` sets the maximum length. The string names it in the error.
        let comment = text("comment_bytes_max", request.comment)?;
        let change = SupportChange::Rate(Rating { stars, comment });
        let support = self.change_support(request.conversation_id, change).await?;
        Ok(v1::RateSupportConversationResponse { support })
    }

    pub(super) async fn list_support_conversations(
        self,
        request: v1::ListSupportConversationsRequest,
    ) -> Result<v1::ListSupportConversationsResponse, Failure> {
        if v1::SupportState::try_from(request.state).is_err() {
            let message = format!("unknown support state {}", request.state);
            return Err(Failure::new(Reason::InvalidRequest, message));
        }
        // A shard answers the request as it is.
        self.read(request).await
    }
}
