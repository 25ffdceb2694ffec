//! Stores the results of sends, many in one command.
//!
//! A shard stores each attempt to send a notification before the send, and repeats it unless a
//! result follows. So a lost result causes at most a duplicate notification.
//!
//! Owner of the state: [`Reports`], for one [`ROUND_INTERVAL`], the pause in which the worker
//! gathers work. A result that cannot be stored is dropped, and the shard repeats its attempt.

use std::collections::BTreeMap;
use std::sync::Arc;

use carillon_core::command::CompleteNotifications;
use carillon_core::notifications::PushReport;
use carillon_core::{ShardId, Slot};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::{BATCH_JOBS_MAX, COMMAND_TIMEOUT, Notifications, ROUND_INTERVAL};

/// The results that no command has yet.
#[derive(Default)]
pub struct Reports {
    queue: Mutex<Vec<PushReport>>,
    added: Notify,
}

impl Reports {
    /// Adds a result.
    pub fn add(&self, report: PushReport) {
        self.queue.lock().push(report);
        self.added.notify_one();
    }
}

impl Notifications {
    /// Stores the results until the node stops, also for shards that it no longer leads.
    pub(super) async fn store_reports(self: Arc<Self>) {
        loop {
            self.reports.added.notified().await;

            // Lets further results arrive, so that they share a log entry.
            sleep(ROUND_INTERVAL).await;
            let queue = std::mem::take(&mut *self.reports.queue.lock());
            let mut by_shard: BTreeMap<ShardId, Vec<PushReport>> = BTreeMap::new();
            for report in queue {
                // The map may be older than a split. The shard then skips the users that it no
                // longer has, and their new shard repeats the attempts.
                let shard = self.context.router.shard_of(report.user.slot());
                by_shard.entry(shard).or_default().push(report);
            }
            for reports in by_shard.into_values() {
                let mut reports = reports.into_iter().peekable();
                while let Some(slot) = reports.peek().map(|first| first.user.slot()) {
                    // A shard applies nothing else during a command, so each must be small.
                    let part = reports.by_ref().take(BATCH_JOBS_MAX).collect();
                    tokio::spawn(self.clone().complete(slot, part));
                }
            }
        }
    }

    /// Stores results of one shard. `slot` is that of any of their users, and routes the command.
    async fn complete(self: Arc<Self>, slot: Slot, reports: Vec<PushReport>) {
        let command = CompleteNotifications { reports };
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        let reply = self
            .context
            .router
            .command_at(slot, &command, deadline)
            .await;
        if let Err(error) = reply {
            tracing::debug!(%error, "cannot store the results of notifications; will send again");
        }
    }
}
