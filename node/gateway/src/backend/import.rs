//! `ImportMessages`: imports message history from another system.

use carillon_auth::caller::Access;
use carillon_core::command::ImportMessage;
use carillon_core::{ConversationId, Seq, UserId};
use carillon_proto::v1;
use futures_util::future::maybe_done;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::backend::Call;
use crate::intake::{Actor, Draft};
use carillon_base::error::Failure;
use carillon_base::limits::{IMPORTED_MAX, QUERIES_CONCURRENT_MAX};
use carillon_base::security::denied;

/// Maximum number of imported messages in flight.
const IMPORTS_IN_FLIGHT_MAX: usize = 64;

impl Call {
    pub(super) async fn import(&self, request: v1::ImportMessagesRequest) -> Result<u64, Failure> {
        let commands = self.import_commands(request).await?;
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

    /// Checks all messages, and then stores their files. Returns the commands in their order.
    async fn import_commands(
        &self,
        mut request: v1::ImportMessagesRequest,
    ) -> Result<Vec<ImportMessage>, Failure> {
        let count = request.messages.len();
        Failure::check_list("messages", count, "imported_max", IMPORTED_MAX)?;
        let conversation = ConversationId::parse(request.conversation_id)?;
        let mut senders = Vec::with_capacity(count);
        for message in &mut request.messages {
            let sender = UserId::parse(std::mem::take(&mut message.sender_id))?;
            let allowed = self.by.may_chat_as(sender.as_str(), None, Access::Write);
            allowed.map_err(|why| denied(&why))?;
            senders.push(sender);
        }
        let (intake, caller) = (&self.gateway.intake, &self.by);
        let mut reviews = Vec::with_capacity(count);
        let mut seq = Seq(request.first_seq.max(1));
        for (message, user) in request.messages.into_iter().zip(&senders) {
            let draft = Draft::import(Actor { caller, user }, conversation.clone(), seq, message)?;
            let checked = intake.check(draft)?;
            reviews.push(async move { Ok::<_, Failure>(intake.review(checked).await?.command()) });
            seq = Seq(seq.0.saturating_add(1));
        }
        // Unordered, so that the texts between two files do not take the places of other files.
        let reviews = stream::iter(reviews).buffer_unordered(QUERIES_CONCURRENT_MAX);
        let mut commands: Vec<ImportMessage> = reviews.try_collect().await?;
        commands.sort_by_key(|command| command.seq);
        Ok(commands)
    }
}
