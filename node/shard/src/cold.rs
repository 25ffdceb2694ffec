//! Access to offloaded messages of a shard. Queries read them from the cold tier transparently.
//! Before one is changed, its range is loaded back into the shard's state.
//!
//! The cold tier is an object store. To *offload* a *range* of consecutive old messages is to move
//! it into a *segment* there, and to *rehydrate* it is to bring it back. A range is *lost* if its
//! segment is missing or damaged. A *bad block* is damage in this node's own state.
//!
//! Queries do no I/O, so a query first runs only to find the ranges that it misses. It runs again
//! once they are fetched. All queries of the shard's state take this path, also those without
//! offloaded data.
//!
//! Has no state.

use std::sync::Arc;
use std::time::Duration;

use carillon_clock as clock;
use carillon_cold::ColdError;
use carillon_core::command::Rehydrate;
use carillon_core::read::{self, RehydratedRanges, TieredView, offloaded_range_at};
use carillon_core::{CommandError, ConversationId, Seq};
use carillon_routing::operation::{AttemptError, OperationError};
use carillon_routing::query::{self, Answer, AnswerKind, Compaction, Query, Topic};
use carillon_store::{Interruption, contain};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::{READ_INDEX_TIMEOUT, Replica};

/// Maximum number of rounds in which a query fetches ranges from the cold tier. A page needs one,
/// unless its messages name others, or their ranges move meanwhile.
const ROUNDS_MAX: usize = 64;
/// Maximum number of small queries that read at once, and of the others. Each can hold one of tokio's
/// 512 blocking threads, and the runtime needs a free one whenever a task waits for the disk.
const READING_QUERIES_MAX: usize = 128;
/// Maximum time for which a query waits for its turn to read. Most callers have gone by then.
const READER_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long a query that has met a bad block waits for another leader.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(3);
static SMALL_QUERIES: Semaphore = Semaphore::const_new(READING_QUERIES_MAX);
static OTHER_QUERIES: Semaphore = Semaphore::const_new(READING_QUERIES_MAX);

fn failed(error: impl std::fmt::Display) -> AttemptError {
    AttemptError::Failed(format!("cannot execute the query: {error}"))
}

/// Whether a query reads no more records than a command does. The way to a blocking thread and back
/// would cost more than these reads.
fn is_small(query: &Query) -> bool {
    match query {
        Query::ReadCheck(_) | Query::Cursor(_) | Query::Resume(_) => true,
        Query::Conversation(query) => !query.with_invitations && !query.conversation.is_thread(),
        Query::Users(query) => query.users.len() == 1,
        Query::Subscribe(query) => match query.topics.needed.as_slice() {
            [] => true,
            [one] => one.users.len() <= 1 && !matches!(one.topic, Topic::LargeGroups(_)),
            _ => false,
        },
        _ => false,
    }
}

/// Answers a query from a state, and reads missing ranges from the cold tier.
///
/// # Errors
/// When the query cannot be answered at all: it meets a bad block, or a bug.
async fn tiered_answer(replica: &Replica, query: &Arc<Query>) -> Result<Answer, AttemptError> {
    let (reader, lists) = (&replica.reader, &replica.shared.lists);
    let cold = replica.services.cold.as_ref();
    // Most queries get placeholders for lost messages. These fail instead, because they are about one
    // message. The retry of a dead letter would post the placeholder, and then delete the letter.
    let needs_message = matches!(
        **query,
        Query::ListEditsRequest(_)
            | Query::ExplainInConversation(_)
            | Query::DeadLetters(query::DeadLetters { only: Some(_), .. })
    );
    // These get placeholders also while the cold tier is only unavailable. A conversation list or a
    // thread must not fail because of one offloaded message.
    let accepts_placeholders = matches!(
        **query,
        Query::Conversation(_) | Query::MessagesByRef(query::MessagesByRef { previews: true, .. })
    );

    let (mut rehydrated, mut ranges_lost) = (RehydratedRanges::default(), 0);
    let is_small = is_small(query);
    // The two kinds have separate limits, so that long queries cannot block the small ones.
    let readers = if is_small {
        &SMALL_QUERIES
    } else {
        &OTHER_QUERIES
    };

    // Each round runs the query, and then fetches the ranges that it has missed.
    let mut rounds = 0;
    loop {
        let (reader, lists, query) = (reader.clone(), lists.clone(), query.clone());
        let permit = tokio::time::timeout(READER_WAIT_MAX, readers.acquire()).await;
        let permit = permit.map_err(|_| replica.too_many_queries())?;
        let read = move || {
            // The read owns the permit, because a blocking thread continues after its caller has
            // gone.
            let _permit = permit;
            let read = contain(|| {
                let view = TieredView::new(&reader, &rehydrated);
                (crate::query::execute(&view, &lists, &query), view.missing())
            });
            (read, rehydrated)
        };
        let (read, fetched) = if is_small {
            read()
        } else {
            tokio::task::spawn_blocking(read).await.map_err(failed)?
        };
        let (mut answer, missing) = match read {
            Ok(read) => read,
            Err(interruption) => return Err(replica.after_interruption(&interruption).await),
        };

        // The answer is valid only if the query has missed no range.
        let Some(first) = missing.first() else {
            // These answers serve the deletion of a user's messages, which must know of gaps.
            match &mut answer.result {
                Ok(AnswerKind::MessagesBySender(page) | AnswerKind::LeftAtFootprint(page)) => {
                    page.ranges_lost = ranges_lost;
                }
                Ok(AnswerKind::StaleFootprints(page)) => page.ranges_lost = ranges_lost,
                Ok(AnswerKind::SentSince(page)) => page.ranges_lost = ranges_lost,
                _ => {}
            }
            return Ok(answer);
        };

        rehydrated = fetched;
        let rejection = CommandError::Offloaded {
            conversation: first.conversation.clone(),
            last: first.last,
        };
        rounds += 1;
        let Some(cold) = cold.filter(|_| rounds <= ROUNDS_MAX) else {
            return Ok(Answer::rejected(rejection));
        };

        for (range, values) in cold.read(missing).await {
            match values {
                Ok(values) => rehydrated.add(range, values),
                Err(error) if accepts_placeholders || (error.is_loss() && !needs_message) => {
                    // A range without values makes the next round show placeholders.
                    ranges_lost += 1;
                    rehydrated.add(range, Vec::new());
                }
                Err(ColdError::Damaged { segment, .. }) => {
                    return Ok(Answer::rejected(CommandError::SegmentLost { segment }));
                }
                // The cold tier has logged the reason.
                Err(_) => return Ok(Answer::rejected(rejection)),
            }
        }
    }
}

impl Replica {
    /// Answers a query from the state of this replica and the cold tier.
    pub(super) async fn tiered_answer(&self, query: &Arc<Query>) -> Result<Answer, AttemptError> {
        tiered_answer(self, query).await
    }

    /// Runs a read of a query on a blocking thread.
    pub(super) async fn read_blocking<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, AttemptError> {
        let read = tokio::task::spawn_blocking(move || contain(read));
        match read.await.map_err(failed)? {
            Ok(value) => Ok(value),
            Err(interruption) => Err(self.after_interruption(&interruption).await),
        }
    }

    /// The error of an interrupted query. A node with a bad block transfers its leaderships, so the
    /// query waits for that, and then goes to the next leader.
    async fn after_interruption(&self, interruption: &Interruption) -> AttemptError {
        if let Interruption::Panic(_) = interruption {
            return failed(
                "a bug or a damaged record; the log of the shard's leader has the cause",
            );
        }
        let mut leadership = self.group.leadership();
        let moved = leadership.wait_for(|now| !now.me_leading);
        let has_others = self.group.status().voters.len() > 1;
        if has_others && tokio::time::timeout(TAKEOVER_TIMEOUT, moved).await.is_ok() {
            return AttemptError::Retry(None);
        }
        failed("its data is damaged, and no intact node can take over; see `carillon admin status`")
    }

    /// Loads an offloaded range back into the shard's state. A lost range is abandoned on request,
    /// or once the retention keeps none of its messages: it would stop the trimming of later ones.
    pub(super) async fn rehydrate(&self, query: &query::Rehydrate) -> Result<Answer, AttemptError> {
        let conversation = query.conversation.clone();
        let answer_of = |messages_lost| Answer::of(AnswerKind::Rehydrate(messages_lost));
        let (reader, of, seq) = (self.reader.clone(), conversation.clone(), query.last);

        // A wrong clock must not make a range look expired.
        let now = clock::trusted_now().filter(|_| !clock::is_skewed());
        let range = self.read_blocking(move || {
            let range = offloaded_range_at(&reader, &of, seq)?;
            let is_expired = now.is_some_and(|now| read::is_past_retention(&reader, &range, now));
            Some((range, is_expired))
        });
        // Without a range, another call has rehydrated it already. No message is lost then.
        let Some((range, is_expired)) = range.await? else {
            return Ok(answer_of(0));
        };

        // Read the values of the range, or tombstones in place of a lost one.
        let (last, location) = (range.last, range.location.clone());
        let read = match &self.services.cold {
            Some(cold) => match cold.read_range(&range).await {
                Err(error) if error.is_loss() && (query.abandon_if_lost || is_expired) => {
                    let reader = self.reader.clone();
                    let read = move || read::tombstones(&reader, &range, clock::now());
                    let values = self.read_blocking(read).await?;
                    Some((values.len() as u64, values))
                }
                Err(ColdError::Damaged { segment, .. }) => {
                    return Ok(Answer::rejected(CommandError::SegmentLost { segment }));
                }
                values => values.ok().map(|values| (0, values)),
            },
            None => None,
        };
        let Some((messages_lost, values)) = read else {
            return Ok(Answer::rejected(CommandError::Offloaded {
                conversation,
                last,
            }));
        };
        if query.dry_run {
            return Ok(answer_of(messages_lost));
        }

        let command = Rehydrate {
            conversation,
            last,
            values,
            location,
        };
        let deadline = Instant::now() + READ_INDEX_TIMEOUT;
        match self.services.router.command(&command, deadline).await {
            Ok(_) => Ok(answer_of(messages_lost)),
            Err(OperationError::Internal(problem)) => Err(failed(problem)),
            Err(OperationError::Overloaded { limit, max }) => {
                Err(AttemptError::Overloaded { limit, max })
            }
            // The shard is slow or has changed, so the client should retry.
            Err(_) => Ok(Answer::rejected(CommandError::Offloaded {
                conversation: command.conversation,
                last,
            })),
        }
    }

    /// Requests a compaction of segments. Returns the number of damaged ones, if it was done within a
    /// short wait. If not, the caller asks again with the same number `request`.
    pub(super) async fn request_compaction(
        &self,
        query: &Query,
        request: u64,
        compaction: Compaction,
    ) -> Result<Option<u32>, AttemptError> {
        if !query.is_within(self.reader.slots()) {
            return Err(AttemptError::Moved);
        }
        Ok(match &self.services.cold {
            Some(cold) => {
                cold.request_compaction(self.shard, request, compaction)
                    .await
            }
            // Without a cold tier the work is done at once, with no damaged segments.
            None => Some(0),
        })
    }

    /// Offloads the old messages of a conversation.
    pub(super) async fn offload(
        &self,
        conversation: ConversationId,
    ) -> Result<Answer, AttemptError> {
        let Some(cold) = &self.services.cold else {
            return Err(AttemptError::Failed(
                "no cold tier is configured".to_owned(),
            ));
        };
        // The shard would reject each range after its upload.
        if !self.services.disk_monitor.takes_entries() {
            return Err(self.disk_full());
        }
        // With webhooks, an entry is offloaded only after its event is sent.
        let webhooks_enabled = self.batch_context().webhooks.entries;
        let router = &self.services.router;
        let offloaded = cold.offload(&self.reader, &conversation, webhooks_enabled, router);
        match offloaded.await {
            Ok(messages) => Ok(Answer::of(AnswerKind::Offload(messages))),
            Err(error) => {
                tracing::warn!(%conversation, error = %format!("{error:#}"), "cannot offload conversation to the cold tier");
                // The failure is about no particular range.
                let last = Seq(0);
                Ok(Answer::rejected(CommandError::Offloaded {
                    conversation,
                    last,
                }))
            }
        }
    }
}
