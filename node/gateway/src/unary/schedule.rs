//! `ScheduleMessage` and `CancelScheduledMessage`.
//!
//! Scheduled messages are stored in the user's shard; `carillon_shard::timers` sends them.

use carillon_config::consent::ConsentRules;
use carillon_core::command::ChangeSchedule;
use carillon_core::records::Side;
use carillon_core::timers::{SCHEDULE_AHEAD_MS_MAX, ScheduleChange, ScheduledMessage};
use carillon_core::{ClientMessageId, ConversationId, TimestampMs};
use carillon_proto::v1;

use crate::reviews::MessageUnderReview;
use crate::unary::{Call, encoded_content};
use crate::{content, now_ms};
use carillon_base::error::Failure;
use carillon_base::limits;

impl Call {
    async fn change_schedule(
        &self,
        id: ClientMessageId,
        change: ScheduleChange,
    ) -> Result<(), Failure> {
        let command = ChangeSchedule {
            user: self.user.clone(),
            id,
            change,
        };
        self.execute(&command).await.map(drop)
    }

    pub(super) async fn schedule_message(
        self,
        request: v1::ScheduleMessageRequest,
    ) -> Result<v1::ScheduleMessageResponse, Failure> {
        let conversation = ConversationId::parse(request.conversation_id)?;
        let id = ClientMessageId::parse(request.client_message_id)?;
        let content = encoded_content(request.content);
        content::check(&content)?;
        let expiry = limits::expiry(request.expiry)?;
        self.gateway.admit_message(&self.caller, &conversation)?;
        let submitted = MessageUnderReview {
            conversation_id: conversation.as_bytes(),
            client_message_id: id.as_bytes(),
            edited_seq: 0,
            content,
        };
        let content = self.reviewed(submitted).await?;
        let now = now_ms();
        let ahead = request.send_at_ms.saturating_sub(now);
        if ahead > SCHEDULE_AHEAD_MS_MAX {
            let (max, actual) = (SCHEDULE_AHEAD_MS_MAX, ahead);
            let limit = "schedule_ahead_ms_max";
            return Err(Failure::argument_limit(limit, max as u64, actual as u64));
        }
        if let Some((first, second)) = conversation.direct_pair()
            && Side::of(&conversation, &self.user).is_some()
        {
            // Only the user who is not the sender can count.
            let both = [first, second];
            self.gateway
                .spend_budget(self.acting(), &both, self.deadline)
                .await?;
        }
        let scheduled = Box::new(ScheduledMessage {
            needs_consent: ConsentRules::apply_to(&self.caller),
            conversation,
            at: TimestampMs(request.send_at_ms.max(now)),
            content,
            expiry,
        });
        self.change_schedule(id, ScheduleChange::Set(scheduled))
            .await?;
        Ok(v1::ScheduleMessageResponse {})
    }

    pub(super) async fn cancel_scheduled_message(
        self,
        request: v1::CancelScheduledMessageRequest,
    ) -> Result<v1::CancelScheduledMessageResponse, Failure> {
        let id = ClientMessageId::parse(request.client_message_id)?;
        self.change_schedule(id, ScheduleChange::Cancel).await?;
        Ok(v1::CancelScheduledMessageResponse {})
    }
}
