//! `EditMessage`, `DeleteMessage` and `ListEdits`: changes of sent messages.
//!
//! A user may change a message only within the *change window* after sending it. The command
//! carries that window, and the conversation's shard enforces it. The response has the *revision*,
//! the number of the change within the conversation.
//!
//! With the failpoint `gateway.list_edits`, tests make single client calls fail without affecting
//! other work.

use carillon_api::error::Failure;
use carillon_config::consent::ConsentRules;
use carillon_core::command::ChangeMessage;
use carillon_core::{ConversationId, Seq};
use carillon_proto::v1;

use crate::intake::Draft;
use crate::unary::Call;

/// A change window that never ends. It is the largest integer that JavaScript reads exactly.
const ENDLESS_WINDOW_MS: u64 = (1 << 53) - 1;

impl Call {
    pub(super) async fn edit_message(
        self,
        request: v1::EditMessageRequest,
    ) -> Result<v1::EditMessageResponse, Failure> {
        // A `Draft` is a content that is not checked yet, and `accept` runs the checks on it.
        let accepted = self.accept(Draft::edit(self.actor(), request)?).await?;
        // A filter may want the new text reported to the moderators. That happens only after the
        // edit is stored.
        let flagged = accepted.flagged();
        let command = accepted.command(self.change_window_ms());
        // An edit replaces the whole content. A user's edit must not remove a *reserved* attribute,
        // one that only the application backend may set.
        let intake = &self.gateway.intake;
        intake
            .check_replaced_attributes(&self.caller, &command, self.deadline)
            .await?;
        let changed = self.execute(&command).await?;
        if let Some(flagged) = flagged {
            flagged.report(Some(command.seq));
        }
        Ok(v1::EditMessageResponse {
            revision: changed.revision.0,
        })
    }

    pub(super) async fn delete_message(
        self,
        request: v1::DeleteMessageRequest,
    ) -> Result<v1::DeleteMessageResponse, Failure> {
        let command = ChangeMessage {
            conversation: ConversationId::parse(request.conversation_id)?,
            actor: self.user.clone(),
            seq: Seq(request.seq),
            // A change without a content deletes the message.
            content: None,
            window_ms: self.change_window_ms(),
        };
        let changed = self.execute(&command).await?;
        Ok(v1::DeleteMessageResponse {
            revision: changed.revision.0,
        })
    }

    /// How long after sending a message the caller may edit or delete it.
    pub(super) fn change_window_ms(&self) -> u64 {
        // Application backends and operators have no time limit. Consent plays no part here, but
        // its rules exempt exactly these callers.
        if !ConsentRules::apply_to(&self.caller) {
            return ENDLESS_WINDOW_MS;
        }
        let window = self.gateway.limits.message_change_window;
        u64::try_from(window.as_millis()).unwrap_or(u64::MAX)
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
