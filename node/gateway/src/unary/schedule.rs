//! `ScheduleMessage` and `CancelScheduledMessage`.
//!
//! Scheduled messages are stored in the user's shard; `carillon_shard::timers` sends them.

use carillon_api::error::Failure;
use carillon_core::ClientMessageId;
use carillon_core::command::ChangeSchedule;
use carillon_core::records::Side;
use carillon_core::schedule::ScheduleChange;
use carillon_proto::v1;

use crate::intake::Draft;
use crate::unary::Call;

impl Call {
    pub(super) async fn schedule_message(
        self,
        request: v1::ScheduleMessageRequest,
    ) -> Result<v1::ScheduleMessageResponse, Failure> {
        let accepted = self.accept(Draft::schedule(self.actor(), request)?).await?;
        let conversation = accepted.conversation();
        // Only in a direct conversation of which the caller is one side.
        if let Some((first, second)) = conversation.direct_pair()
            && Side::of(conversation, &self.user).is_some()
        {
            // The recipient counts against the daily budget of new contacts already now. Both users
            // are passed, because the shard skips the sender.
            let both = [first, second];
            self.gateway
                .intake
                .spend_budget(self.actor(), &both, self.deadline)
                .await?;
        }
        // A filter may want the text reported to the moderators. That happens only after it is
        // stored, and without a `seq`, because the message is not sent yet.
        let flagged = accepted.flagged();
        self.execute(&accepted.command()).await?;
        if let Some(flagged) = flagged {
            flagged.report(None);
        }
        Ok(v1::ScheduleMessageResponse {})
    }

    pub(super) async fn cancel_scheduled_message(
        self,
        request: v1::CancelScheduledMessageRequest,
    ) -> Result<v1::CancelScheduledMessageResponse, Failure> {
        let command = ChangeSchedule {
            user: self.user.clone(),
            id: ClientMessageId::parse(request.client_message_id)?,
            change: ScheduleChange::Cancel,
        };
        self.execute(&command).await?;
        Ok(v1::CancelScheduledMessageResponse {})
    }
}
