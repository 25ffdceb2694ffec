//! Runs due timers of the shards led by this node: expires messages, applies the retention of
//! conversations and inboxes, sends scheduled messages, and runs the timers of uploaded files.
//!
//! A timer is a job in the shard's state. [`ShardJobs`] finds the due ones, and returns a [`Claim`] for
//! each. While its claim exists, no other scan returns the timer. A node with a skewed clock runs no timers.
//!
//! Owner of the state: one task for each active replica and priority of timers.
//!
//! A timer runs as the command `RunTimer`, so all replicas change alike. A scheduled message needs
//! further commands, because its conversation may be in another shard. A timer that fails stays in
//! the state, and a later scan returns it again.
//!
//! A *bad block* is a part of the state that the local disk cannot read. The *cold tier* is the
//! object store with old messages. Timers of files have their own *priority*, because they may wait
//! for an object store and must not delay the others.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_clock::{self as clock, grid, now};
use carillon_core::command::{ChangeFile, ChangeSchedule, RoutedCommand, RunTimer, SendMessageRef};
use carillon_core::contacts::consent::Who;
use carillon_core::files::{CONTENT_FILES_MAX, FileChange, Holder, named_files};
use carillon_core::jobs::timers::Timer;
use carillon_core::jobs::{DueJob, Job, Priority};
use carillon_core::keys::UserKeys;
use carillon_core::records::{ScheduledRecord, TENANTS_SLOT, UserRecord};
use carillon_core::schedule::ScheduleChange;
use carillon_core::tenants::Tenancy;
use carillon_core::users::credential::TrustedKeys;
use carillon_core::{ClientMessageId, CommandError, ConversationId, TimestampMs, UserId, read};
use carillon_media::Files;
use carillon_process::task;
use carillon_routing::first_message::FirstMessageRules;
use carillon_routing::operation::{CommandResult, OperationError};
use carillon_routing::query;
use carillon_routing::router::Router;
use carillon_store::{ShardReader, unless_bad_block};
use carillon_worker::{Claim, ShardJobs};
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::Instant;

/// Maximum number of timers that are read at once.
const DUE_MAX: usize = 1_024;
/// Maximum number of these that run at the same time.
const CONCURRENT_MAX: usize = 64;
/// Interval at which a worker compares its schedule with the time. The timers of one interval share
/// log entries. A sleep until the next timer would miss the time in which the machine sleeps.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Time for which a timer stays claimed after it has failed.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// The same for a timer that needs a bad block, or messages which the cold tier does not return. An
/// attempt can cost a log entry and a request to the object store, and a segment has many conversations.
const UNREADABLE_RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// Timeout for a command of a timer. After that it is retried.
const SHARD_LIMIT: Duration = Duration::from_secs(10);

/// The due messages that wait for a running one, by sender and conversation. They do not count
/// against [`CONCURRENT_MAX`]; the limit of a user's scheduled messages bounds them.
/// A key exists while a message of its sender and conversation runs, even if its queue is empty.
type SendQueues = Mutex<HashMap<(UserId, ConversationId), VecDeque<Claim>>>;

/// `None` unless the job sends a scheduled message that still exists.
fn sender_and_conversation(reader: &ShardReader, job: &DueJob) -> Option<(UserId, ConversationId)> {
    let Job::Timer(Timer::Send(user, id)) = &job.job else {
        return None;
    };
    let record = UserKeys::new(user).scheduled().key(id).get(reader)?;
    Some((user.clone(), record.scheduled.conversation))
}

/// Keeps a timer claimed whose data cannot be read. Its own task takes no place from other timers.
fn postpone(claim: Claim) {
    task::spawn(async move {
        tokio::time::sleep(UNREADABLE_RETRY_INTERVAL).await;
        drop(claim);
    });
}

/// The time through which timers are due; `None` while this node must not run timers.
/// The node does not trust its time after a start or a jump, until it has compared clocks again.
fn timer_time() -> Option<TimestampMs> {
    clock::trusted_now().filter(|_| !clock::is_skewed())
}

/// Waits until timers may be due, and claims them.
async fn claim_due(jobs: &Arc<ShardJobs>, reader: &ShardReader, priority: Priority) -> Vec<Claim> {
    let is_due = |now: &TimestampMs| jobs.next_at(priority).is_some_and(|at| at <= *now);
    loop {
        if let Some(now) = timer_time().filter(is_due) {
            let jobs = jobs.clone();
            let view = reader.clone();
            let scan = move || jobs.claim(&view, || view.slots(), priority, now, DUE_MAX);
            // This fails only when the node stops.
            if let Ok(claims) = spawn_blocking(scan).await {
                return claims;
            }
        }
        grid::sleep(CHECK_INTERVAL).await;
    }
}

/// Runs the timers of the shards that this node leads: expiry, retention and scheduled messages.
#[derive(Clone)]
pub struct Timers {
    router: Arc<Router>,
    files: Arc<Files>,
    keys: Arc<dyn TrustedKeys>,
    /// The rules for the scheduled messages of users.
    rules: FirstMessageRules,
    tenancy: Tenancy,
}

impl Timers {
    /// Creates the worker of a node.
    pub fn new(
        router: Arc<Router>,
        files: Arc<Files>,
        keys: Arc<dyn TrustedKeys>,
        rules: FirstMessageRules,
        tenancy: Tenancy,
    ) -> Self {
        Self {
            router,
            files,
            keys,
            rules,
            tenancy,
        }
    }

    /// Runs the due timers of a shard until the result is dropped.
    pub(crate) fn start(&self, jobs: &Arc<ShardJobs>, reader: &ShardReader) -> JoinSet<()> {
        let run = |priority| self.clone().run(jobs.clone(), reader.clone(), priority);
        JoinSet::from_iter(Priority::TIMERS.map(run))
    }

    async fn run(self, jobs: Arc<ShardJobs>, reader: ShardReader, priority: Priority) {
        let batches = stream::repeat(()).then(|()| claim_due(&jobs, &reader, priority));
        let queues = SendQueues::default();
        // One task polls all timers, so that scheduled messages start in the order of their times.
        batches
            .flat_map(stream::iter)
            .for_each_concurrent(CONCURRENT_MAX, |claim| {
                self.run_in_order(&reader, &queues, claim)
            })
            .await;
    }

    /// Runs a timer. Scheduled messages of one sender to one conversation run one after another,
    /// because one with files, or a first message, takes more steps than the next.
    async fn run_in_order(&self, reader: &ShardReader, queues: &SendQueues, claim: Claim) {
        // If this read meets a bad block, the timer's command would meet it too, and stop the
        // replica. So the command is not proposed.
        let Some(key) = unless_bad_block(|| sender_and_conversation(reader, &claim.job)) else {
            return postpone(claim);
        };
        // Only scheduled messages have an order. Any other timer runs at once.
        let Some(key) = key else {
            if let Err(Reason::SegmentLost | Reason::ColdTierUnavailable) =
                self.run_claim(reader, &claim).await
            {
                postpone(claim);
            }
            return;
        };

        // The call that creates the queue also runs all messages that join it later.
        match queues.lock().entry(key.clone()) {
            Entry::Occupied(queue) => return queue.into_mut().push_back(claim),
            Entry::Vacant(queue) => queue.insert(VecDeque::new()),
        };

        let mut running = claim;
        while self.run_claim(reader, &running).await.is_ok() {
            match queues.lock().get_mut(&key).and_then(VecDeque::pop_front) {
                Some(next) => running = next,
                None => break,
            }
        }

        // After a failure, removing the queue drops the waiting claims, and a later scan finds
        // their timers again. The failed claim ends first, so that no scan finds the others without
        // it.
        drop(running);
        queues.lock().remove(&key);
    }

    /// Runs a timer. After a failure it keeps the claim for a pause, which delays the next attempt.
    async fn run_claim(&self, reader: &ShardReader, claim: &Claim) -> Result<(), Reason> {
        let Err(error) = self.run_timer(reader, &claim.job).await else {
            return Ok(());
        };
        tracing::debug!(slot = claim.job.slot.0, %error, "cannot run due timer; will retry");
        tokio::time::sleep(RETRY_INTERVAL).await;
        Err(error.reason)
    }

    /// Runs one timer.
    async fn run_timer(&self, reader: &ShardReader, job: &DueJob) -> Result<(), Failure> {
        let at = job.due.at;
        let timer = match job.job.clone() {
            Job::Timer(Timer::File(timer)) => return self.files.run_timer(at, timer).await,
            Job::Timer(timer) => timer,
            _ => return Err(Failure::internal("the job is no timer")),
        };
        let command = RunTimer { at, timer };
        // The first `?` is a failure to reach the shard, and the second a rejection of the command.
        // The reply has a record only for a scheduled message that must still be sent.
        if let Some(record) = self.command(&command).await??
            && let Timer::Send(user, id) = &command.timer
        {
            let sender = unless_bad_block(|| read::user(reader, user))
                .ok_or_else(|| Failure::internal("the sender's account is in a bad block"))?;
            self.send(user, id, &sender, *record).await?;
        }
        Ok(())
    }

    async fn command<C: RoutedCommand>(
        &self,
        command: &C,
    ) -> Result<CommandResult<C>, OperationError> {
        let deadline = Instant::now() + SHARD_LIMIT;
        self.router.command(command, deadline).await
    }

    /// Whether the tenant of a user is known to be suspended. A shard that does not answer must not stop
    /// the messages of all tenants.
    async fn is_suspended(&self, user: &UserId) -> bool {
        let Some(tenant) = self.tenancy.id_of(user.as_str()) else {
            return false;
        };
        let (slot, tenants) = (TENANTS_SLOT, vec![tenant]);
        let deadline = Instant::now() + SHARD_LIMIT;
        let answer = self
            .router
            .query(query::Tenants { slot, tenants }, deadline);
        matches!(answer.await, Ok(Ok(records)) if records.iter().any(|record| record.is_suspended))
    }

    /// Sends a scheduled message for its sender, and stores the result.
    ///
    /// An error means that the result is unknown, so the timer runs again. That is safe: the
    /// conversation recognises the repeated `id`, and stores the message once.
    async fn send(
        &self,
        user: &UserId,
        id: &ClientMessageId,
        sender: &UserRecord,
        record: ScheduledRecord,
    ) -> Result<(), OperationError> {
        let scheduled = record.scheduled;
        let conversation = &scheduled.conversation;
        let credential = scheduled.credential;

        // The sender may have lost the right to send since the message was scheduled.
        // `credential` describes the token or API key with which it was scheduled.
        let is_revoked = credential.is_revoked(sender.tokens_revoked_before)
            || !self.keys.trusts(credential, user, Some(conversation));
        let sent = match sender.account.check(now()) {
            Err(error) => Err(error),
            Ok(()) if self.is_suspended(user).await => Err(CommandError::Banned {
                until: None,
                reason: Default::default(),
            }),
            Ok(()) if is_revoked => Err(CommandError::CredentialRevoked),
            Ok(()) => {
                // Files get their references before the message that uses them is stored.
                // Gateways reject a content with more files than the limit, so `take` normally
                // omits none.
                let files = named_files(&scheduled.content).into_iter();
                for (file, named) in files.take(CONTENT_FILES_MAX) {
                    let change = FileChange::Refer {
                        holder: Holder::Conversation(conversation.clone()),
                        by: user.clone(),
                        name: named.name,
                    };
                    // A deleted file does not stop the message, just as it removes no sent one.
                    let _ = self.command(&ChangeFile { file, change }).await?;
                }

                let message = SendMessageRef {
                    conversation,
                    sender: user,
                    client_message_id: id,
                    content: &scheduled.content,
                    // A message of the application backend needs no consent, so it overrides the
                    // recipient's setting. With `None`, the router checks that setting.
                    can_message: (!scheduled.needs_consent).then_some(Who::Everyone),
                    expiry: scheduled.expiry,
                    // With a time, the conversation would reject a retry that it may no longer
                    // recognise.
                    first_attempt: None,
                    consenting: None,
                };
                let deadline = Instant::now() + SHARD_LIMIT;
                self.router
                    .send_message(message, self.rules, deadline)
                    .await?
            }
        };

        // A rejection is a final result too: it is stored, and the message is not retried.
        let command = ChangeSchedule {
            user: user.clone(),
            id: id.clone(),
            change: match sent {
                Err(error) => ScheduleChange::Rejected(error),
                Ok(_) => ScheduleChange::Sent,
            },
        };
        self.command(&command).await.map(|_| ())
    }
}
