//! `ImportMessages`: imports message history from another system.

use carillon_auth::caller::Access;
use carillon_core::command::ImportMessage;
use carillon_core::{ClientMessageId, ConversationId, Seq, TimestampMs, UserId};
use carillon_proto::v1;
use futures_util::future::maybe_done;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::backend::Call;
use crate::content;
use crate::unary::encoded_content;
use carillon_base::clock::now;
use carillon_base::error::Failure;
use carillon_base::limits::{IMPORTED_MAX, QUERIES_CONCURRENT_MAX};
use carillon_base::security::denied;

/// Maximum number of imported messages in flight.
const IMPORTS_IN_FLIGHT_MAX: usize = 64;

impl Call {
    pub(super) async fn import(&self, request: v1::ImportMessagesRequest) -> Result<u64, Failure> {
        let count = request.messages.len();
        Failure::check_list("messages", count, "imported_max", IMPORTED_MAX)?;
        let conversation = ConversationId::parse(request.conversation_id)?;
        let mut commands = Vec::with_capacity(count);
        let mut media_contents = Vec::new();
        let first_seq = request.first_seq.max(1);
        for (offset, message) in (0..).zip(request.messages) {
            let seq = first_seq.saturating_add(offset);
            let sender = UserId::parse(message.sender_id)?;
            let allowed = self.by.may_chat_as(sender.as_str(), None, Access::Write);
            allowed.map_err(|why| denied(&why))?;
            let content = encoded_content(message.content);
            content::check(&content)?;
            if self.gateway.names_media(&content) {
                media_contents.push(content.clone());
            }
            commands.push(ImportMessage {
                conversation: conversation.clone(),
                seq: Seq(seq),
                sender,
                client_message_id: ClientMessageId::parse(message.client_message_id)?,
                sent_at: TimestampMs(message.sent_at_ms.clamp(0, now().0)),
                content,
            });
        }
        let media_contents = media_contents
            .into_iter()
            .map(|content| async move { self.gateway.store_media(&content).await });
        let media_contents = stream::iter(media_contents).buffer_unordered(QUERIES_CONCURRENT_MAX);
        media_contents.try_collect::<()>().await?;
        let router = &self.gateway.router;
        let mut last_seq = 0;
        for commands in commands.chunks(IMPORTS_IN_FLIGHT_MAX) {
            let mut under_way = Vec::with_capacity(commands.len());
            for command in commands {
                let submitted = router.command(command, self.deadline);
                let mut submitted = Box::pin(maybe_done(submitted));
                // Submit each command before the next one: the shard rejects messages that are out
                // of order.
                let _ = futures_util::poll!(&mut submitted);
                under_way.push(submitted);
            }
            for mut submitted in under_way {
                submitted.as_mut().await;
                let reply = submitted.as_mut().take_output();
                let reply = reply.ok_or_else(|| Failure::internal("an import got no reply"))?;
                last_seq = reply??.seq.0;
            }
        }
        Ok(last_seq)
    }
}
