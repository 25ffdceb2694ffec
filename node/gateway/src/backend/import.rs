//! `ImportMessages` and `ImportAnnotations`: import message history from another system.
//!
//! The caller chooses each message's `seq`, its position in the conversation, and the shard accepts
//! only the next one. So commands must reach the shard in order. A failed call may have stored its
//! first messages; the shard recognizes them in a retry. An annotation is a reaction or a pin.

use carillon_api::error::{Failure, Reason};
use carillon_api::limits::{IMPORTED_MAX, QUERIES_CONCURRENT_MAX};
use carillon_auth::caller::Access;
use carillon_clock::now;
use carillon_core::command::{ImportAnnotation, ImportMessage, RoutedCommand};
use carillon_core::records::{EDITS_MAX, EditRecord};
use carillon_core::timeline::annotations::Annotation;
use carillon_core::{CommandError, ConversationId, Seq, TimestampMs, UserId};
use carillon_ports::security::denied;
use carillon_proto::v1;
use carillon_routing::operation::CommandResult;
use futures_util::future::maybe_done;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::backend::Call;
use crate::intake::emoji::reaction;
use crate::intake::{Actor, Draft};

/// Maximum number of imported messages or annotations in flight.
const IMPORTS_IN_FLIGHT_MAX: usize = 64;

impl Call {
    pub(super) async fn import_messages(
        &self,
        request: v1::ImportMessagesRequest,
    ) -> Result<v1::ImportMessagesResponse, Failure> {
        let commands = self.import_commands(request).await?;
        let mut last_seq = 0;
        for commands in commands.chunks(IMPORTS_IN_FLIGHT_MAX) {
            for reply in self.execute_in_order(commands).await? {
                last_seq = reply?.seq.0;
            }
        }
        Ok(v1::ImportMessagesResponse { last_seq })
    }

    /// Returns the annotations that were not stored.
    pub(super) async fn import_annotations(
        &self,
        request: v1::ImportAnnotationsRequest,
    ) -> Result<v1::ImportAnnotationsResponse, Failure> {
        let count = request.annotations.len();
        Failure::check_list("annotations", count, "imported_max", IMPORTED_MAX)?;
        let conversation = ConversationId::parse(request.conversation_id)?;
        let mut commands = Vec::with_capacity(count);
        for imported in request.annotations {
            commands.push(ImportAnnotation {
                conversation: conversation.clone(),
                seq: Seq(imported.seq),
                user: self.imported_user(imported.user_id)?,
                annotation: match &imported.reaction {
                    Some(text) => Annotation::Reaction(reaction(text)?),
                    None => Annotation::Pin,
                },
                at: past_time(imported.added_at_ms),
            });
        }

        let mut replies = Vec::with_capacity(count);
        for commands in commands.chunks(IMPORTS_IN_FLIGHT_MAX) {
            replies.extend(self.execute_in_order(commands).await?);
        }

        // An error that concerns one annotation goes into the response. Any other fails the call.
        let mut rejected = Vec::new();
        for (index, reply) in (0..).zip(replies) {
            match reply {
                Ok(_) => {}
                Err(
                    error @ (CommandError::MessageNotFound
                    | CommandError::MessageDeleted
                    | CommandError::ReactionsLimit { .. }
                    | CommandError::OwnReactionsLimit { .. }
                    | CommandError::PinsLimit { .. }),
                ) => {
                    let message = Failure::from(error).message;
                    rejected.push(v1::RejectedAnnotation { index, message });
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(v1::ImportAnnotationsResponse { rejected })
    }

    /// Executes commands of one shard concurrently. The shard gets them in their order.
    /// The outer error is a failure to reach the shard, and an inner one the rejection of a
    /// command.
    async fn execute_in_order<C: RoutedCommand>(
        &self,
        commands: &[C],
    ) -> Result<Vec<CommandResult<C>>, Failure> {
        let mut in_flight = Vec::with_capacity(commands.len());
        for command in commands {
            let submitted = self.gateway.router.command(command, self.deadline);
            let mut submitted = Box::pin(maybe_done(submitted));
            // The first poll submits the command.
            let _ = futures_util::poll!(&mut submitted);
            in_flight.push(submitted);
        }
        let mut replies = Vec::with_capacity(commands.len());
        for mut submitted in in_flight {
            submitted.as_mut().await;
            let reply = submitted.as_mut().take_output();
            replies.push(reply.ok_or_else(|| Failure::internal("an import got no reply"))??);
        }
        Ok(replies)
    }

    /// Parses the id of a user in whose name the caller imports something.
    fn imported_user(&self, id: String) -> Result<UserId, Failure> {
        let user = UserId::parse(id)?;
        let allowed = self.caller.may_chat_as(user.as_str(), None, Access::Write);
        allowed.map_err(|why| denied(&why))?;
        Ok(user)
    }

    /// Checks all messages, and then stores their files. Returns the commands in their order.
    async fn import_commands(
        &self,
        mut request: v1::ImportMessagesRequest,
    ) -> Result<Vec<ImportMessage>, Failure> {
        let count = request.messages.len();
        Failure::check_list("messages", count, "imported_max", IMPORTED_MAX)?;
        let conversation = ConversationId::parse(request.conversation_id)?;
        // A thread follows the rules of the conversation in which it was started.
        let parent = conversation.parent_or_self();

        let mut senders = Vec::with_capacity(count);
        for message in &mut request.messages {
            senders.push(self.imported_user(std::mem::take(&mut message.sender_id))?);

            // A withheld message is one that only its sender sees. Notes are a user's conversation
            // with themselves, so they have no recipient from whom to hide it.
            if message.withheld && (!parent.is_direct() || parent.is_notes()) {
                let why = "only a direct message to another user can be withheld; leave it out";
                return Err(Failure::new(Reason::InvalidContent, why));
            }
            if message.edits.len() > EDITS_MAX as usize {
                let (max, actual) = (EDITS_MAX.into(), message.edits.len() as u64);
                return Err(Failure::argument_limit("edits_max", max, actual));
            }
        }

        // The checks run now. The reviews, which store the files, start after the last check.
        let (intake, caller) = (&self.gateway.intake, &self.caller);
        let mut reviews = Vec::with_capacity(count);
        // Positions begin at 1, so an unset `first_seq` means the start of the conversation.
        let mut seq = Seq(request.first_seq.max(1));
        for (mut message, user) in request.messages.into_iter().zip(&senders) {
            let check = |message| {
                let actor = Actor { caller, user };
                intake.check(Draft::import(actor, conversation.clone(), seq, message)?)
            };

            // Each earlier content of an edited message takes the same steps as a message.
            let mut former = Vec::new();
            for edit in std::mem::take(&mut message.edits) {
                // The time 0 means "never edited", and the command would then have no list of
                // edits.
                message.edited_at_ms = message.edited_at_ms.max(edit.replaced_at_ms).max(1);
                let checked = check(v1::ImportedMessage {
                    client_message_id: message.client_message_id.clone(),
                    content: edit.content,
                    ..Default::default()
                })?;
                former.push((past_time(edit.replaced_at_ms), checked));
            }

            // Each message after the first must directly follow an imported one. Otherwise a system
            // message could take the position of one in flight, and the import would go on after
            // the gap.
            let (checked, is_continuation) = (check(message)?, !reviews.is_empty());
            reviews.push(async move {
                let mut command = intake.review(checked).await?.command();
                command.is_continuation = is_continuation;
                for (until, checked) in former {
                    let content = intake.review(checked).await?.command().content;
                    if let Some(edits) = &mut command.edits {
                        edits.former.push(EditRecord { until, content });
                    }
                }
                Ok::<_, Failure>(command)
            });
            seq = Seq(seq.0.saturating_add(1));
        }

        // The reviews run unordered, and are sorted afterwards. In an ordered buffer, finished
        // texts would wait behind a slow file, and keep later files from starting.
        let reviews = stream::iter(reviews).buffer_unordered(QUERIES_CONCURRENT_MAX);
        let mut commands: Vec<ImportMessage> = reviews.try_collect().await?;
        commands.sort_by_key(|command| command.seq);
        Ok(commands)
    }
}

/// Converts a time from another system, whose clock may be ahead.
fn past_time(at_ms: i64) -> TimestampMs {
    TimestampMs(at_ms.clamp(0, now().0))
}
