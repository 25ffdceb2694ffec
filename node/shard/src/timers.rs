//! Runs due timers of the shards led by this node: expires messages, applies the retention of
//! conversations and inboxes, sends scheduled messages, and starts the timers of uploaded files.
//!
//! The timers in a shard's state are the truth (`carillon_core::timers`). This worker sleeps until
//! the next timer is due. When a shard applies an earlier timer, it wakes the worker. A node with a
//! skewed clock runs no timers.
//!
//! Owner of the state: one task for each shard led here. It shares [`TimerWakeup`] with the shard.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use carillon_base::grid;
use carillon_core::command::{ChangeFile, ChangeSchedule, RoutedCommand, RunTimer, SendMessageRef};
use carillon_core::consent::Who;
use carillon_core::files::{CONTENT_FILES_MAX, FileChange, Holder, named_files};
use carillon_core::records::ScheduledRecord;
use carillon_core::timers::{ScheduleChange, Timer};
use carillon_core::users::Account;
use carillon_core::{ClientMessageId, TimestampMs, UserId, read};
use carillon_media::Files;
use carillon_routing::first_message::FirstMessageRules;
use carillon_store::ShardReader;
use futures_util::StreamExt as _;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::Replica;
use carillon_base::clock::{self, now};
use carillon_routing::operation::{CommandResult, OperationError};
use carillon_routing::router::Router;

/// Maximum number of timers that are read at once.
const DUE_MAX: usize = 1_024;
/// Maximum number of these that run at the same time.
const CONCURRENT_MAX: usize = 64;
/// Minimum interval between two scans, which is also the maximum delay of a timer.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Interval at which a waiting worker reads the time. A longer sleep would miss the time that
/// passes while the machine sleeps.
const CLOCK_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout for a command of a timer. After that it is retried.
const SHARD_LIMIT: Duration = Duration::from_secs(10);

/// Time of a shard's next timer, as set when the shard applies commands.
pub struct TimerWakeup {
    /// Milliseconds since 1970.
    next_ms: AtomicI64,
    /// Number of runs so far. Grows when this node starts or stops leading the shard.
    run: AtomicU64,
    changed: Notify,
}

impl Default for TimerWakeup {
    fn default() -> Self {
        Self {
            next_ms: AtomicI64::new(i64::MAX),
            run: AtomicU64::new(0),
            changed: Notify::new(),
        }
    }
}

impl TimerWakeup {
    /// Records a new timer, and wakes the worker if it is the next one.
    pub fn set(&self, at: TimestampMs) {
        if self.next_ms.fetch_min(at.0, Ordering::AcqRel) > at.0 {
            self.changed.notify_one();
        }
    }

    /// Records the next timer that the worker has read itself, without waking it.
    fn expect(&self, at: TimestampMs) {
        self.next_ms.fetch_min(at.0, Ordering::AcqRel);
    }

    /// Begins a run of the worker and returns its number for [`Timers::run`]. Ends the previous
    /// run.
    pub fn begin(&self) -> u64 {
        let run = self.run.fetch_add(1, Ordering::AcqRel) + 1;
        self.changed.notify_one();
        run
    }

    /// Ends the current run, because the shard is no longer led here.
    pub fn end(&self) {
        self.begin();
    }

    /// Begins a scan. Every timer that is set after this wakes the worker.
    fn begin_scan(&self) {
        self.next_ms.store(i64::MAX, Ordering::Release);
    }

    /// Waits until the next timer is due or the worker is woken.
    async fn wait(&self) {
        loop {
            let next_ms = self.next_ms.load(Ordering::Acquire);
            let wait = match timer_time() {
                Some(now) if now.0 >= next_ms => return,
                Some(now) => CLOCK_INTERVAL.min(Duration::from_millis(next_ms.abs_diff(now.0))),
                None => CLOCK_INTERVAL,
            };
            let woken = tokio::time::timeout_at(grid::after(wait), self.changed.notified());
            if woken.await.is_ok() {
                return;
            }
        }
    }
}

/// The time through which timers are due; `None` while this node must not run timers.
fn timer_time() -> Option<TimestampMs> {
    clock::trusted_now().filter(|_| !clock::is_skewed())
}

/// Runs the timers of the shards that this node leads: expiry, retention and scheduled messages.
#[derive(Clone)]
pub struct Timers {
    router: Arc<Router>,
    files: Arc<Files>,
    /// The `can_message` of users who have not chosen one.
    default_can_message: Who,
}

impl Timers {
    /// Creates the worker of a node.
    pub fn new(router: Arc<Router>, files: Arc<Files>, default_can_message: Who) -> Self {
        Self {
            router,
            files,
            default_can_message,
        }
    }

    /// Runs due timers of a shard until the next run begins. Everything that was committed before
    /// is applied.
    pub async fn run(self, replica: Weak<Replica>, wakeup: Arc<TimerWakeup>, run: u64) {
        // Timers that keep failing are retried after all others.
        let mut last = None;
        let mut scan_until = Instant::now();
        loop {
            let has_stopped = wakeup.run.load(Ordering::Acquire) != run;
            let Some(replica) = replica.upgrade().filter(|_| !has_stopped) else {
                // The wakeup may have been meant for the next run.
                wakeup.changed.notify_one();
                return;
            };
            if last.is_none() {
                scan_until = Instant::now() + CHECK_INTERVAL;
                wakeup.begin_scan();
            }
            let (shard, reader) = (replica.shard(), replica.reader().clone());
            // The replica may be deleted while this task sleeps.
            drop(replica);
            let Some(through) = timer_time() else {
                // Scan as soon as timers may run again.
                wakeup.expect(TimestampMs(0));
                wakeup.wait().await;
                continue;
            };
            let scan = reader.clone();
            let after = last.take();
            let scan =
                move || read::due_timers(&scan, scan.slots(), through, after.as_ref(), DUE_MAX);
            let due = match tokio::task::spawn_blocking(scan).await {
                Ok(due) => due,
                Err(error) => {
                    tracing::error!(shard = shard.0, %error, "cannot read due timers; will retry");
                    wakeup.set(now());
                    tokio::time::sleep(CHECK_INTERVAL).await;
                    continue;
                }
            };
            let (count, reader) = (due.timers.len(), &reader);
            last = due.timers.last().filter(|_| count >= DUE_MAX).cloned();
            futures_util::stream::iter(due.timers)
                .for_each_concurrent(CONCURRENT_MAX, async |(at, timer)| {
                    if let Err(error) = self.run_timer(reader, at, timer).await {
                        tracing::debug!(shard = shard.0, %error, "cannot run due timer; will retry");
                    }
                })
                .await;
            // If timers were due, some may have failed: scan again at once.
            if let Some(next) = (count > 0).then_some(through).or(due.next) {
                wakeup.expect(next);
            }
            if last.is_none() {
                tokio::time::sleep_until(scan_until).await;
                wakeup.wait().await;
            }
        }
    }

    /// Runs one timer.
    async fn run_timer(
        &self,
        reader: &ShardReader,
        at: TimestampMs,
        timer: Timer,
    ) -> Result<(), OperationError> {
        let message = match &timer {
            Timer::Send(user, id) => Some((user.clone(), id.clone())),
            Timer::File(timer) => {
                self.files.start_timer(at, timer.clone());
                return Ok(());
            }
            Timer::Expire(..)
            | Timer::ExpireAuditRecord(..)
            | Timer::Trim(_)
            | Timer::DeleteReport(_)
            | Timer::ExpireInbox(..)
            | Timer::PurgeReactions(..) => None,
        };
        let due = self.command(&RunTimer { at, timer }).await?;
        if let (Ok(Some(record)), Some((user, id))) = (due, message) {
            let account = read::user(reader, &user).account;
            self.send(&user, &id, &account, *record).await?;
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

    /// Sends a scheduled message for its sender, and stores the result.
    async fn send(
        &self,
        user: &UserId,
        id: &ClientMessageId,
        account: &Account,
        record: ScheduledRecord,
    ) -> Result<(), OperationError> {
        let scheduled = record.scheduled;
        let conversation = &scheduled.conversation;
        let sent = match account.check(now()) {
            Err(error) => Err(error),
            Ok(()) => {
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
                    can_message: (!scheduled.needs_consent).then_some(Who::Everyone),
                    expiry: scheduled.expiry,
                    first_attempt: None,
                };
                let rules = FirstMessageRules {
                    default_can_message: self.default_can_message,
                    // The budget was spent when the message was scheduled.
                    new_contacts_per_day: None,
                };
                let deadline = Instant::now() + SHARD_LIMIT;
                self.router.send_message(message, rules, deadline).await?
            }
        };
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

#[cfg(test)]
mod tests {
    use super::*;

    const SOON: Duration = Duration::from_millis(50);

    #[tokio::test]
    async fn timer_worker_wakes_for_due_and_earlier_timers() {
        let wakeup = TimerWakeup::default();
        let in_an_hour = TimestampMs(now().0 + 3_600_000);
        wakeup.begin_scan();
        wakeup.expect(in_an_hour);
        let waited = tokio::time::timeout(SOON, wakeup.wait()).await;
        waited.expect_err("woken without a reason");
        // A timer after the next one does not wake the worker.
        wakeup.set(TimestampMs(in_an_hour.0 + 1));
        let waited = tokio::time::timeout(SOON, wakeup.wait()).await;
        waited.expect_err("woken without a reason");
        wakeup.set(TimestampMs(in_an_hour.0 - 1));
        wakeup.wait().await;
        wakeup.expect(now());
        wakeup.wait().await;
    }
}
