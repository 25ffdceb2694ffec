//! Receives the delivery batches of the fan-out, at the shard that has the recipients' inboxes.
//!
//! A *delivery* adds one message to the inboxes of some users. The *fan-out* on the node of the
//! conversation sends them, and repeats each batch until it is applied. A batch names the *leader
//! epoch* for which it is meant: a period in which the leader has rejected no log entry.
//!
//! A delivery enters the shard's queue. If no device waits for it, it may enter the delivery buffer
//! instead. There the messages of a conversation form a *run*, which later becomes one command. A
//! command, query or subscription of a user *releases* the user's runs into the queue, because it
//! may depend on the user's inbox.
//!
//! Has no state: the queue has the buffer. Code that locks both the inbox subscribers and the queue
//! locks the subscribers first.
//!
//! The `Urgency` of a released run says how long it may wait in the queue for a log entry. A
//! replica is *active* if it leads, and the cluster is neither a standby nor demoted.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use carillon_core::command::{AckCursor, AdvanceOutbox, Command, SendMessage, TypedCommand as _};
use carillon_core::ids::UserId;
use carillon_core::reply::Reply;
use carillon_routing::leader_epoch::LeaderEpoch;
use carillon_routing::local::RequestSource;
use carillon_routing::operation::{AttemptError, BatchAnswer, Response, RunNumber};
use carillon_routing::query::{Query, Topic, TypedQuery as _};
use carillon_routing::with_query;
use tokio::time::Instant;

use crate::Replica;
use crate::delivery_buffer::Offered;
use crate::fanout::DeliverBatch;
use crate::fanout::batch::{DeliveryOutcome, ReceivedBatch};
use crate::queue::{EnqueueError, Origin, Proposal, Queue, Urgency};

/// Maximum time for which a query waits for its user's runs. A paused shard still answers queries.
const QUERY_WAIT_MAX: Duration = Duration::from_millis(500);

impl Replica {
    /// Accepts all deliveries of a batch or none, and answers when the unbuffered ones are applied.
    /// `waiting_max` is the most commands that the queue may hold, with those of this batch.
    pub(crate) fn accept_batch(
        &self,
        epoch: LeaderEpoch,
        ReceivedBatch { header, items }: ReceivedBatch,
        source: RequestSource,
        waiting_max: usize,
    ) -> Result<(), EnqueueError> {
        let decoded = Vec::from_iter(items.iter().map(|item| Command::decode(&item.command)));

        // A node that subscribes after this lock finds the runs, and releases them.
        let inboxes = self.subscribers.inboxes.lock();
        let mut queue = self.queue.lock();
        queue.admits(epoch, items.len(), waiting_max)?;
        let batch = self.answer_batch(source);

        // `header.follows` names the buffer that may still hold earlier deliveries of the sender.
        // The end of an epoch clears the buffer, and the deliveries in it are then lost.
        // A batch must not overtake its sender's deliveries in a lost buffer, so the sender repeats
        // those first. A later epoch begins with another buffer.
        let buffer = (epoch == queue.leadership().epoch).then(|| queue.buffer.id());
        if header.follows.is_some() && header.follows != buffer {
            close(batch, BatchAnswer::BufferLost);
            return Ok(());
        }

        // The sender must be able to repeat the batch, and the epoch must be the current one. An
        // inactive replica does no background work, and an interval of 0 turns delays off.
        let may_buffer = header.may_buffer
            && buffer.is_some()
            && self.is_active()
            && !self.config.deferral_interval.is_zero()
            // In a run, a command that has stopped the shard would not be recognized.
            && self.shared.failed_commands.is_empty();

        let (now, before, had_runs) = (Instant::now(), queue.len(), queue.buffer.has_open_runs());
        let (mut last_run, mut buffered) = (None, 0);
        for (mut item, command) in items.into_iter().zip(decoded) {
            if let Ok(Command::Deliver(mut deliver)) = command {
                // `item.live` names the streams that have shown the message already.
                let waits = |user: &UserId| {
                    !may_buffer || inboxes.waits_for_delivery(user, &item.live, now)
                };
                let users = deliver.users.len();
                match queue.buffer.offer(&mut deliver, &item.message, waits, now) {
                    // The conversation's open run, if any, must precede this delivery.
                    Offered::Passed(run) => queue.push_runs(run, Urgency::Delivery),
                    // `offer` has removed the buffered users from `deliver`.
                    Offered::Buffered(run) => {
                        last_run = last_run.max(Some(run));
                        buffered += users - deliver.users.len();
                        if deliver.users.is_empty() {
                            continue;
                        }
                        // The command now has only the users who wait.
                        item.command = deliver.encoded();
                    }
                }
            }

            // A rejected batch would hold up all later deliveries, so a command that has stopped a
            // shard is replaced with one that does nothing.
            if self.has_failed_before(&item.command) {
                item.command = AdvanceOutbox { items: Vec::new() }.encoded();
            }
            let origin = Origin::Deliver {
                batch: batch.add_item(),
                message: item.message,
            };
            let command = item.command;
            queue.push_admitted(
                Proposal {
                    command,
                    origin,
                    epoch,
                },
                waiting_max,
            );
        }

        let (answer, queued) = (queue.buffer.answer(last_run), queue.len() - before);
        drop((queue, inboxes));

        self.on_queued(queued);
        // `release_due_runs` sleeps without a timer while no run is open.
        if buffered > 0 && !had_runs {
            self.runs_changed.notify_waiters();
        }
        self.services.metrics.deliveries_buffered(buffered);
        close(batch, answer);
        Ok(())
    }

    /// Creates the batch that answers `source` once all of its deliveries have an outcome.
    fn answer_batch(&self, source: RequestSource) -> Arc<DeliverBatch> {
        let (shard, router) = (self.shard, self.services.router.clone());
        DeliverBatch::new(Box::new(move |outcome, answer| {
            let settled = match outcome {
                DeliveryOutcome::Applied => Ok(Response::Delivered(answer)),
                // `None`: this replica names no other leader for the retry.
                DeliveryOutcome::NotApplied => Err(AttemptError::Retry(None)),
                DeliveryOutcome::Moved => Err(AttemptError::Moved),
                DeliveryOutcome::ReadOnly => Ok(Response::Reply(Reply::ReadOnly)),
            };
            router.answer(shard, &source, settled);
        }))
    }

    /// Puts the runs of a command's user into the queue, so that the command follows them.
    pub(crate) fn release_for_command(&self, command: &Bytes) {
        // The first byte is the command's tag. Sends and cursors are the most frequent commands,
        // and need no buffered entry: a cursor acknowledges only what a device has got.
        if !matches!(command.first(), Some(&(SendMessage::TAG | AckCursor::TAG)))
            && self.queue.lock().buffer.has_open_runs()
            && let Ok(command) = Command::decode(command)
            && let Some(user) = command.user()
        {
            self.release_with(|queue| queue.release_runs_of([user], Urgency::Deferrable));
        }
    }

    /// Applies the runs of the user whose inbox a query may read. A subscription only releases its
    /// users' runs: their entries are pushed, and other devices wait for its answer.
    pub(crate) async fn release_for_query(&self, query: &Query) {
        match query {
            Query::Subscribe(subscribe) => {
                let requests = subscribe.topics.needed.iter();
                let users = requests.filter_map(|request| match &request.topic {
                    Topic::Inbox(user) => Some(user),
                    _ => None,
                });
                self.release_with(|queue| queue.release_runs_of(users, Urgency::Urgent));
            }
            // Calls about conversations ask these, and no run changes their answers.
            Query::Settings(_) | Query::Blockers(_) => {}
            query => {
                if let Some(user) = with_query!(query, query => query.subject().user()) {
                    let runs =
                        self.release_with(|queue| queue.release_runs_of([user], Urgency::Urgent));
                    // After a timeout the query reads without the runs, like an earlier one.
                    let _ = tokio::time::timeout(QUERY_WAIT_MAX, self.until_ended(runs)).await;
                }
            }
        }
    }

    /// Waits until these released runs are applied or lost.
    async fn until_ended(&self, mut runs: Vec<RunNumber>) {
        while let Some(run) = runs.last() {
            // Register before the check, so that no notification is missed.
            let changed = self.runs_changed.notified();
            if self.queue.lock().buffer.is_released(*run) {
                changed.await;
            } else {
                runs.pop();
            }
        }
    }

    /// Starts log entries for the runs that no other entry has taken along in time. Never returns.
    pub(crate) async fn release_due_runs(&self) {
        loop {
            let changed = self.runs_changed.notified();
            let due_at = self.queue.lock().buffer.due_at();
            match due_at {
                None => changed.await,
                Some(at) if at > Instant::now() => tokio::time::sleep_until(at).await,
                Some(_) => self.release_with(Queue::release_ready_runs),
            }
        }
    }

    /// Handles the outcome of a released run, and wakes the queries that wait for it.
    pub(crate) fn on_run_ended(&self, run: RunNumber, is_applied: bool) {
        self.queue.lock().buffer.on_run_outcome(run, is_applied);
        self.runs_changed.notify_waiters();
    }

    /// Runs `release` on the locked queue, and tells the batcher about the commands that it adds.
    fn release_with<T>(&self, release: impl FnOnce(&mut Queue) -> T) -> T {
        let mut queue = self.queue.lock();
        let before = queue.len();
        let result = release(&mut queue);
        let queued = queue.len() - before;
        drop(queue);
        self.on_queued(queued);
        result
    }

    /// Registers the replica with the batcher, which decides when commands become a log entry.
    fn on_queued(&self, commands: usize) {
        self.arm();
        self.services.batcher.queued(commands);
    }
}

/// Closes a batch in another task: that may answer it, and a router on this node has its lane locked.
fn close(batch: Arc<DeliverBatch>, answer: BatchAnswer) {
    tokio::spawn(async move { batch.close(answer) });
}
