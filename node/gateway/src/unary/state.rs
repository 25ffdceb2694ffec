//! `MarkRead`, `UpdateConversationState`, `HideMessages` and `HideConversation`: the caller's own
//! state of a conversation.
//!
//! The caller's row of the conversation and the conversation itself are in different shards. A call
//! that changes both returns after both changes. If one of them fails, the caller can repeat the
//! call.
//!
//! A *row* is the conversation's entry in the caller's list, with the read position, the draft and
//! similar state. To *hide* a message deletes it for the caller only.

use carillon_api::convert::conversation_state;
use carillon_api::error::{Failure, Reason};
use carillon_api::limits::{NUMBER_MAX, text};
use carillon_core::apply::HIDDEN_MAX;
use carillon_core::command::{HideMessages, NotifyHidden, RoutedCommand, UpdateConversationState};
use carillon_core::inbox::conversation_state::{
    ConversationState, ConversationStateChange, HideHistory,
};
use carillon_core::records::Draft;
use carillon_core::{CommandError, ConversationId, Seq, TimestampMs};
use carillon_proto::v1;
use carillon_routing::operation::CommandResult;

use super::settings::notifications;
use crate::read_marks::ReadMark;
use crate::unary::Call;

impl Call {
    pub(super) async fn mark_read(
        self,
        request: v1::MarkReadRequest,
    ) -> Result<v1::MarkReadResponse, Failure> {
        let mark = ReadMark::parse(&self.user, request)?;
        let read_marks = &self.gateway.read_marks;
        let (response, receipt) = read_marks.mark(&mark, self.deadline).await?;
        // The receipt is the read position that other members see, in the conversation's shard.
        if let Some(receipt) = receipt {
            read_marks.store_receipt(receipt, self.deadline).await?;
        }
        Ok(response)
    }

    pub(super) async fn update_conversation_state(
        self,
        request: v1::UpdateConversationStateRequest,
    ) -> Result<v1::UpdateConversationStateResponse, Failure> {
        let conversation = ConversationId::parse(request.conversation_id)?;
        let change = ConversationStateChange {
            pinned: request.pinned,
            archived: request.archived,
            marked_unread: request.marked_unread,
            notifications: request.notifications.map(notifications).transpose()?,
            draft: request.draft.map(draft).transpose()?,
            replaces_draft_at: request.replaces_draft_at_ms.map(TimestampMs),
            ..ConversationStateChange::default()
        };
        Ok(v1::UpdateConversationStateResponse {
            state: Some(self.change_row(conversation, change).await?),
        })
    }

    /// Changes the caller's row, and returns it with complete unread counts.
    async fn change_row(
        &self,
        conversation: ConversationId,
        change: ConversationStateChange,
    ) -> Result<v1::ConversationState, Failure> {
        let command = UpdateConversationState {
            user: self.user.clone(),
            conversation: conversation.clone(),
            change,
        };
        let row = self.execute_on_row(&conversation, &command).await??;
        self.complete_row(&conversation, &row).await
    }

    /// Executes a command in the caller's shard. If the delivery that creates or updates the row is
    /// still in flight, waits for it and retries. The inner error is the shard's rejection.
    async fn execute_on_row<C: RoutedCommand>(
        &self,
        conversation: &ConversationId,
        command: &C,
    ) -> Result<CommandResult<C>, Failure> {
        let live = &self.gateway.live;
        live.execute_on_row(&self.user, conversation, command, self.deadline)
            .await
    }

    /// Returns a row as the caller sees it, with unread counts from outside the caller's inbox.
    async fn complete_row(
        &self,
        conversation: &ConversationId,
        row: &ConversationState,
    ) -> Result<v1::ConversationState, Failure> {
        let mut state = conversation_state(conversation, row);
        // The group is or was large, so some of its messages went to no inbox and the row lacks
        // them.
        if row.row.timeline_only_through != Seq(0) {
            self.add_large_group_counts(std::iter::once(&mut state))
                .await?;
        }
        Ok(state)
    }

    pub(super) async fn hide_messages(
        self,
        request: v1::HideMessagesRequest,
    ) -> Result<v1::HideMessagesResponse, Failure> {
        let conversation = ConversationId::parse(request.conversation_id)?;
        let state = match (request.seqs.is_empty(), request.through_seq) {
            (true, 0) => {
                let message = "the request names no message; set seqs or through_seq";
                return Err(Failure::new(Reason::SeqsRequired, message));
            }
            (false, 0) => self.hide_listed(conversation, request.seqs).await?,
            // `false` keeps the conversation in the list.
            (true, through) => self.hide_history(conversation, Seq(through), false).await?,
            (false, _) => {
                let message = "the request has both seqs and through_seq; set one of them";
                return Err(Failure::new(Reason::InvalidRequest, message));
            }
        };
        Ok(v1::HideMessagesResponse { state: Some(state) })
    }

    /// Hides single messages from the caller.
    async fn hide_listed(
        &self,
        conversation: ConversationId,
        seqs: Vec<u64>,
    ) -> Result<v1::ConversationState, Failure> {
        check_not_posts(&conversation)?;
        let mut seqs: Vec<Seq> = seqs.into_iter().map(Seq).collect();
        seqs.sort_unstable();
        seqs.dedup();
        if seqs.len() > HIDDEN_MAX {
            let (max, actual) = (HIDDEN_MAX as u64, seqs.len() as u64);
            return Err(Failure::argument_limit("hidden_max", max, actual));
        }

        // The conversation's shard hides the messages. Then the caller's shard tells the caller's
        // devices.
        let command = HideMessages {
            conversation: conversation.clone(),
            user: self.user.clone(),
            seqs: seqs.clone(),
            // Hides no range, only `seqs`.
            through: Seq(0),
        };
        self.execute(&command).await?;
        let command = NotifyHidden {
            user: self.user.clone(),
            conversation: conversation.clone(),
            seqs,
        };
        match self.execute_on_row(&conversation, &command).await? {
            // A user can read a thread without having it in their list. The messages are hidden by
            // now, so the call succeeds with the state of a conversation that is not listed.
            Err(CommandError::ConversationNotFound) if conversation.is_thread() => {
                Ok(v1::ConversationState {
                    conversation_id: conversation.to_string(),
                    hidden: true,
                    ..Default::default()
                })
            }
            row => self.complete_row(&conversation, &*row?).await,
        }
    }

    /// Hides all messages through one from the caller, and optionally the conversation from the
    /// caller's list.
    async fn hide_history(
        &self,
        conversation: ConversationId,
        through: Seq,
        hides_conversation: bool,
    ) -> Result<v1::ConversationState, Failure> {
        check_not_posts(&conversation)?;
        let command = HideMessages {
            conversation: conversation.clone(),
            user: self.user.clone(),
            seqs: Vec::new(),
            through,
        };
        // The conversation's shard returns the position that it has applied. `through` may be
        // beyond the last message, and the row must not hide future ones.
        let through = self.execute(&command).await?.through;
        let change = ConversationStateChange {
            hidden: Some(HideHistory {
                through,
                hides_conversation,
            }),
            ..ConversationStateChange::default()
        };
        self.change_row(conversation, change).await
    }

    pub(super) async fn hide_conversation(
        self,
        request: v1::HideConversationRequest,
    ) -> Result<v1::HideConversationResponse, Failure> {
        let conversation = ConversationId::parse(request.conversation_id)?;
        let all = Seq(u64::MAX);
        Ok(v1::HideConversationResponse {
            state: Some(self.hide_history(conversation, all, true).await?),
        })
    }
}

/// Posts have no row that could report what is hidden.
fn check_not_posts(conversation: &ConversationId) -> Result<(), Failure> {
    if conversation.is_posts() {
        let message = "posts cannot be hidden; unfollow or block their author";
        return Err(Failure::new(Reason::InvalidRequest, message));
    }
    Ok(())
}

fn draft(draft: v1::Draft) -> Result<Draft, Failure> {
    let text = text("draft_bytes_max", draft.text)?;
    // Responses return this number, and JSON clients read it exactly only up to this limit.
    if draft.reply_to_seq > NUMBER_MAX {
        let message = "reply_to_seq of the draft is no position of a message";
        return Err(Failure::new(Reason::InvalidRequest, message));
    }
    Ok(Draft {
        text,
        reply_to: Seq(draft.reply_to_seq),
    })
}
