//! Sends the pending notifications of the shards that this node leads. `docs/chat/push.md` has the
//! rules, and `carillon_core::notifications` the steps.
//!
//! The jobs in a shard's state are the source of truth. One task takes the due jobs of all shards
//! in rounds, by priority, as far as `push.sends_per_s` allows. Without due jobs it sleeps.
//! Reads and encryption run on blocking threads, and the node proposes the commands for one shard
//! at a time.
//!
//! A *job* is a stored key with a due time and a priority. Most are *pending notifications*: what
//! one user's devices must still get about one subject. Other jobs create these, for example by
//! going through the members of a large group, or release a push token. The worker *claims* a job
//! in memory while it runs. A job that ends undone stays in the shard, so most errors here simply
//! return.
//!
//! Code map:
//! - `due`: claims due jobs within the limits.
//! - `batch`: decides on pending notifications, and sends them. `lookups`: its questions to other
//!   shards and nodes. `payload`: what it sends. `reports`: stores the results.
//! - `pace`: the rates and delays. `metrics`: the counters.
//!
//! Owner of the state: [`Notifications`]. Invariant: a job that must wait longer than a second for
//! a provider waits in the shard's state, and not in memory.

mod batch;
mod decisions;
mod due;
mod lookups;
mod metrics;
mod pace;
mod payload;
mod reports;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use carillon_api::error::Failure;
use carillon_clock as clock;
use carillon_config::push::PushConfig;
use carillon_core::jobs::{DueJob, Priority};
use carillon_core::notifications::JobStep;
use carillon_core::notifications::decision::Delays;
use carillon_core::read::{self, JobPlan};
use carillon_core::{TimestampMs, UserId};
use carillon_routing::calls::PeerCalls;
use carillon_routing::cluster::Cluster;
use carillon_routing::router::Router;
use carillon_routing::sessions::Sessions;
use carillon_store::unless_bad_block;
use carillon_worker::{LocalReplica, LocalReplicas};
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::due::{Room, Running};
pub use self::metrics::NotificationMetrics;
use self::pace::{Budget, EarlyRetries, PagePace};
use self::reports::Reports;
use crate::Providers;

/// Minimum time between two rounds. What becomes due meanwhile shares queries and log entries.
const ROUND_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum number of jobs in a batch. Its shard applies nothing else during its command.
const BATCH_JOBS_MAX: usize = 64;
/// Maximum number of members that one command gives a pending notification, for the same reason.
const MEMBERS_PER_COMMAND_MAX: usize = 64;
/// Number of members of a large group that get their pending notifications before the job stores its
/// progress, and lets other groups go on. Such a part of a page of members is a *subpage*.
const SUBPAGE_MEMBERS: usize = 1_024;
/// Maximum number of large groups that keep the later subpages of a page in memory. The others read
/// their members again for each subpage.
const PAGES_MAX: usize = 64;
/// Maximum number of running jobs of one priority on this node.
const RUNNING_JOBS_MAX: usize = 1_024;
/// Time limit for commands.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which a job stays claimed after its command has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// What [`Notifications`] works with.
pub struct NotificationContext {
    /// The clients of the providers.
    pub providers: Arc<Providers>,
    /// The replicas of this node.
    pub replicas: Arc<dyn LocalReplicas>,
    /// The router for operations of this node.
    pub router: Arc<Router>,
    /// The cluster as this node knows it.
    pub cluster: Arc<Cluster>,
    /// The clients for calls to other nodes.
    pub calls: Arc<PeerCalls>,
    /// The sessions of this node.
    pub sessions: Arc<dyn Sessions>,
    /// The metrics.
    pub metrics: NotificationMetrics,
}

/// The worker that sends the notifications of this node's shards.
pub struct Notifications {
    context: NotificationContext,
    delays: Delays,
    budget: Mutex<Budget>,
    /// The number of claims, for each of [`Priority::NOTIFICATIONS`].
    running: [AtomicUsize; 3],
    /// Limits the rate at which the members of large groups get pending notifications.
    pages: Mutex<PagePace>,
    /// One for each job that keeps later subpages in memory; see [`PAGES_MAX`].
    page_permits: Semaphore,
    /// One large group at a time scans its members.
    scan_permit: Semaphore,
    early_retries: Mutex<EarlyRetries>,
    reports: Reports,
}

impl Notifications {
    /// Creates the worker. It sends nothing before [`Self::run`].
    pub fn new(config: &PushConfig, context: NotificationContext) -> Arc<Self> {
        let millis = |delay: Duration| u32::try_from(delay.as_millis()).unwrap_or(u32::MAX);
        let now = Instant::now();
        Arc::new(Self {
            context,
            delays: Delays {
                delay_ms: millis(config.delay),
                while_active_ms: millis(config.delay_while_active),
            },
            budget: Mutex::new(Budget::new(config.sends_per_s, now)),
            running: Default::default(),
            pages: Mutex::new(PagePace::new(config.sends_per_s, now)),
            page_permits: Semaphore::new(PAGES_MAX),
            scan_permit: Semaphore::new(1),
            early_retries: Mutex::new(EarlyRetries::new(config.sends_per_s, now)),
            reports: Reports::default(),
        })
    }

    /// Runs the due jobs until the node stops.
    pub async fn run(self: Arc<Self>) {
        tokio::spawn(self.clone().store_reports());
        let wake = self.context.replicas.jobs_changed();
        loop {
            let now = clock::now();
            let next_at = self.next_times().into_iter().min();
            match next_at {
                None => wake.notified().await,
                Some(at) if at > now => {
                    let _ = timeout(between(now, at), wake.notified()).await;
                }
                Some(_) => {
                    let end = Instant::now() + ROUND_INTERVAL;
                    self.round(now).await;
                    sleep_until(end).await;
                }
            }
        }
    }

    /// How long the oldest due job has waited for this node.
    pub fn lag(&self) -> Duration {
        // A new leader reports the time 0 until it has read the times of its jobs. That is no lag.
        let known = self.next_times().into_iter().filter(|at| at.0 > 0);
        let oldest = known.min();
        oldest.map_or(Duration::ZERO, |at| between(at, clock::now()))
    }

    /// The delay of notifications, in milliseconds.
    pub fn delay_ms(&self) -> u32 {
        self.delays.delay_ms
    }

    /// The shards that this node leads; none while the cluster is a standby or demoted.
    fn led_shards(&self) -> Vec<Arc<dyn LocalReplica>> {
        let mut replicas = self.context.replicas.all();
        replicas.retain(|replica| replica.is_active() && !replica.reader().is_merged());
        replicas
    }

    /// When each shard must be read next, for each priority.
    fn next_times(&self) -> Vec<TimestampMs> {
        let mut times = Vec::new();
        for replica in self.led_shards() {
            for priority in Priority::NOTIFICATIONS {
                times.extend(replica.jobs().next_at(priority));
            }
        }
        times
    }

    /// Starts the jobs that were due at `now`, as far as the limits allow.
    async fn round(self: &Arc<Self>, now: TimestampMs) {
        self.budget.lock().refill(Instant::now());
        let shards = self.led_shards();
        for priority in Priority::NOTIFICATIONS {
            // Claimed jobs use up the room, and are no longer due. `now` stays fixed, so jobs that
            // become due later cannot prolong the round.
            while let Some(room) = self.room(priority)
                && let Some(replica) = longest_due(&shards, priority, now)
            {
                let worker = self.clone();
                let shard = replica.clone();
                let claim = move || worker.claim(&*shard, priority, now, room);
                let Ok(claimed) = spawn_blocking(claim).await else {
                    return;
                };
                for claim in claimed.others {
                    tokio::spawn(self.clone().run_job(replica.clone(), claim));
                }
                if !claimed.pending.is_empty() {
                    tokio::spawn(self.clone().run_batch(replica, claimed.pending));
                }
            }
        }
    }

    fn running(&self, priority: Priority) -> &AtomicUsize {
        // The priorities of notifications have the values 1 to 3.
        &self.running[priority as usize - 1]
    }

    /// The limits of the next batch; none if no job may start.
    fn room(&self, priority: Priority) -> Option<Room> {
        let running = self.running(priority).load(Ordering::Relaxed);
        let budget = self.budget.lock();
        let room = Room {
            jobs: RUNNING_JOBS_MAX.saturating_sub(running).min(BATCH_JOBS_MAX),
            sends: budget.available(),
        };
        // Each batch costs its own queries and log entries. So the jobs of a large group wait until
        // the budget allows a large batch, instead of starting many small ones.
        let should_wait = priority == Priority::Bulk && !budget.has_saved(BATCH_JOBS_MAX);
        (!room.is_empty() && !should_wait).then_some(room)
    }

    /// Runs a job that is no pending notification. It goes through all pages of members, so that
    /// the other nodes need not wait for this node's sends.
    /// `_share` is the job's part of the node's limits, which it holds until it returns.
    async fn run_job(self: Arc<Self>, replica: Arc<dyn LocalReplica>, (claim, _share): Running) {
        let (mut previous, mut subpages, mut _page_permit) = (None, VecDeque::new(), None);
        while replica.is_active() && replica.reader().slots().contains(claim.job.slot) {
            if subpages.is_empty() {
                _page_permit = None;
                subpages = self
                    .read_subpages(&*replica, &claim.job)
                    .await
                    .unwrap_or_default();
                // Stop if there is no plan at the first read, or the same page again. In the latter
                // case this job's step had no effect: another leader has moved the job.
                let first = subpages.front().map(|plan| plan.advance.clone());
                if first == previous {
                    return;
                }
                previous = first;

                // Without a permit, only the first subpage stays, and the next round reads again.
                match (subpages.len() > 1).then(|| self.page_permits.try_acquire()) {
                    Some(Ok(permit)) => _page_permit = Some(permit),
                    _ => subpages.truncate(1),
                }
            }

            let Some(plan) = subpages.pop_front() else {
                return;
            };
            if let Err(error) = self.execute(&plan).await {
                let shard = replica.shard().0;
                tracing::debug!(shard, %error, "cannot run a job for notifications; will retry");
                sleep(RETRY_INTERVAL).await;
                return;
            }

            // Only a page with further members continues. Any other step has finished or postponed
            // the job.
            if !matches!(plan.advance.step, JobStep::Page { next: Some(_), .. }) {
                return;
            }
        }
    }

    /// Reads the next steps of a job. It may scan all members.
    async fn read_subpages(
        &self,
        replica: &dyn LocalReplica,
        job: &DueJob,
    ) -> Option<VecDeque<JobPlan>> {
        let _permit = match job.due.priority {
            Priority::Bulk => self.scan_permit.acquire().await.ok(),
            _ => None,
        };
        let (reader, job) = (replica.reader().clone(), job.clone());
        let read = move || unless_bad_block(|| read::job_plan(&reader, &job))?.map(subpages);
        spawn_blocking(read).await.ok()?
    }

    /// Executes the commands of a plan. The members are told in small parts, each at its time, so
    /// that no shard applies many at once.
    async fn execute(&self, plan: &JobPlan) -> Result<(), Failure> {
        let router = &self.context.router;
        if let Some(notify) = &plan.notify {
            // The members' shards are on all nodes, and each node has its own rate of sends. So the
            // pace grows with the number of nodes.
            let nodes = self.context.cluster.meta().map.nodes.len();
            let parts = notify.users.chunks(MEMBERS_PER_COMMAND_MAX).map(|users| {
                let mut at = Instant::now();
                if notify.priority == Priority::Bulk {
                    at = self.pages.lock().reserve(users.len(), nodes, at);
                }
                async move {
                    sleep_until(at).await;
                    let deadline = Instant::now() + COMMAND_TIMEOUT;
                    router.notify_members(notify, users, deadline).await
                }
            });
            try_join_all(Vec::from_iter(parts)).await?;
        }

        // The progress is stored last. After a failure the members are told again, and none is
        // skipped.
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        router.advance_job(plan, deadline).await
    }
}

/// Divides a page of members into plans of one subpage each. Sorts the members of a subpage, so
/// that most of its parts have those of only one shard.
fn subpages(mut plan: JobPlan) -> VecDeque<JobPlan> {
    let mut subpages = VecDeque::new();
    let users = plan
        .notify
        .as_mut()
        .map(|notify| std::mem::take(&mut notify.users));
    let mut rest = users.as_deref().unwrap_or_default();
    loop {
        let (mut subpage, mut users) = (plan.clone(), std::mem::take(&mut rest));

        // A step covers the members after `after` through `next`. So this subpage ends at its last
        // member, and the remaining plan begins there. The sort must follow this cut.
        if users.len() > SUBPAGE_MEMBERS
            && let JobStep::Page { next, .. } = &mut subpage.advance.step
            && let JobStep::Page { after, .. } = &mut plan.advance.step
        {
            (users, rest) = users.split_at(SUBPAGE_MEMBERS);
            *next = users.last().cloned();
            after.clone_from(next);
        }
        if let Some(notify) = &mut subpage.notify {
            notify.users = users.to_vec();
            notify.users.sort_by_cached_key(UserId::slot);
        }
        subpages.push_back(subpage);
        if rest.is_empty() {
            return subpages;
        }
    }
}

/// The shard whose jobs of a priority have been due for the longest time.
fn longest_due(
    shards: &[Arc<dyn LocalReplica>],
    priority: Priority,
    now: TimestampMs,
) -> Option<Arc<dyn LocalReplica>> {
    let due = shards.iter().filter_map(|shard| {
        let at = shard.jobs().next_at(priority)?;
        (at <= now).then_some((at, shard))
    });
    due.min_by_key(|(at, _)| *at)
        .map(|(_, shard)| shard.clone())
}

/// The time from one point to a later one; zero if it is not later.
fn between(from: TimestampMs, to: TimestampMs) -> Duration {
    Duration::from_millis(u64::try_from(to.0.saturating_sub(from.0)).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use carillon_core::ConversationId;
    use carillon_core::command::{AdvanceJob, NotifyMembers};
    use carillon_core::jobs::{Due, Job};
    use carillon_core::notifications::Announcement;

    use super::*;

    fn page(after: Option<&UserId>, users: &[UserId], next: Option<&UserId>) -> JobPlan {
        let (conversation, priority) = (
            ConversationId::copied("news").expect("valid"),
            Priority::Bulk,
        );
        let job = DueJob {
            slot: conversation.slot(),
            due: Due {
                priority,
                at: TimestampMs(1),
            },
            job: Job::Members(conversation.clone()),
        };
        let step = JobStep::Page {
            announcement: Box::default(),
            after: after.cloned(),
            next: next.cloned(),
        };
        JobPlan {
            notify: Some(NotifyMembers {
                conversation,
                announcement: Announcement::default(),
                priority,
                users: users.to_vec(),
            }),
            release: None,
            advance: AdvanceJob { job, step },
        }
    }

    #[test]
    fn each_subpage_stores_the_position_after_exactly_its_members() {
        let user = |number| UserId::copied(&format!("u{number}")).expect("valid");
        let (mut users, before) = (Vec::from_iter((1..=2 * SUBPAGE_MEMBERS).map(user)), user(0));
        let found = subpages(page(Some(&before), &users, None));
        let (middle, (first, second)) =
            (user(SUBPAGE_MEMBERS), users.split_at_mut(SUBPAGE_MEMBERS));
        first.sort_by_key(UserId::slot);
        second.sort_by_key(UserId::slot);
        assert!(
            found
                == [
                    page(Some(&before), first, Some(&middle)),
                    page(Some(&middle), second, None)
                ]
        );
        assert_eq!(subpages(page(None, &[], None)), [page(None, &[], None)]);
    }
}
