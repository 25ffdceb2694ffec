//! `EditMessage`, `DeleteMessage` and `ListEdits`: changes of sent messages.
//!
//! With the failpoint `gateway.list_edits`, tests make single client calls fail without affecting
//! other work.

use bytes::Bytes;
use carillon_core::command::ChangeMessage;
use carillon_core::reply::MessageChanged;
use carillon_core::{ConversationId, Seq};
use carillon_proto::v1;

use crate::content;
use crate::reviews::MessageUnderReview;
use crate::unary::{Call, encoded_content};
use carillon_base::error::Failure;

impl Call {
    pub(super) async fn edit_message(
        self,
        request: v1::EditMessageRequest,
    ) -> Result<v1::EditMessageResponse, Failure> {
        let id = ConversationId::parse(request.conversation_id)?;
        let content = encoded_content(request.content);
        content::check(&content)?;
        let submitted = MessageUnderReview {
            conversation_id: id.as_bytes(),
            client_message_id: b"",
            edited_seq: request.seq,
            content,
        };
        let content = self.reviewed(submitted).await?;
        let changed = self.change_message(id, Seq(request.seq), Some(content));
        let changed = changed.await?;
        Ok(v1::EditMessageResponse {
            revision: changed.revision.0,
        })
    }

    pub(super) async fn delete_message(
        self,
        request: v1::DeleteMessageRequest,
    ) -> Result<v1::DeleteMessageResponse, Failure> {
        let id = ConversationId::parse(request.conversation_id)?;
        let changed = self.change_message(id, Seq(request.seq), None).await?;
        Ok(v1::DeleteMessageResponse {
            revision: changed.revision.0,
        })
    }

    /// Edits a message, or deletes it if `content` is `None`.
    async fn change_message(
        &self,
        conversation: ConversationId,
        seq: Seq,
        content: Option<Bytes>,
    ) -> Result<MessageChanged, Failure> {
        let window = self.gateway.limits.message_change_window;
        let command = ChangeMessage {
            conversation,
            actor: self.user.clone(),
            seq,
            content,
            window_ms: u64::try_from(window.as_millis()).unwrap_or(u64::MAX),
        };
        self.execute(&command).await
    }

    pub(super) async fn list_edits(
        self,
        request: v1::ListEditsRequest,
    ) -> Result<v1::ListEditsResponse, Failure> {
        let failpoint = carillon_log::failpoint::hit_io("gateway.list_edits");
        failpoint.map_err(|error| Failure::internal(error.to_string()))?;
        self.read(request).await
    }
}
