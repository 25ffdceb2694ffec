//! The replicas of shards on a node. While a [`Replica`] leads, it accepts commands, proposes them
//! in batches, answers the callers, notifies the nodes of online users, and serves reads.
//!
//! A shard is a range of *slots*, the hash values of ids, with one Raft group. A leader is *ready*
//! once it has applied all earlier commits, and *active* while it also does the background work. A
//! *leader epoch* is a period in which it has rejected no log entry. Commands are valid in only one
//! epoch, so none overtakes a rejected one.
//!
//! - [`replicas`]: all replicas of the node
//! - [`machine`], [`meta`]: the state machines of shards and of the meta group
//! - `failures`: log entries that they cannot apply
//! - `proposals`, `queue`, [`proposal_batcher`]: commands until they are in the Raft log
//! - [`outcomes`]: the first replies to commands that routers may resend
//! - `reads`, `query`: answers to queries
//! - [`fanout`]: delivery of stored messages to inboxes
//! - `deliveries`, `delivery_buffer`: its batches at the shard of the inboxes
//! - [`timers`]: expiry, retention and scheduled messages
//! - `subscribers`, `publish`: the nodes with streams that need news of the shard
//! - `resume`, `recent_changes`: what these nodes have missed during a change of the leader
//! - `stops`: the users who have asked to stop a partial message
//! - [`merge`]: the steps of a merge
//! - [`load`]: the commands of a shard, by slot, conversation and sender
//! - [`flush`], [`snapshot`]: durable state, and its transfer to other nodes
//!
//! The node itself, its jobs, the links to other nodes and the admin API use this crate. The
//! gateway does not: it reaches shards through the router.
//!
//! Owner of the state: the queue and the subscribers, behind their mutexes; the Raft group and the
//! store have everything else. No other module is called while the queue's mutex is held.

pub mod checksums;
mod cold;
pub mod conversation_list_cache;
mod deferral;
mod deliveries;
mod delivery_buffer;
mod ephemeral;
mod failures;
pub mod fanout;
pub mod flush;
mod invitees;
pub mod load;
pub mod machine;
pub mod merge;
pub mod meta;
pub mod outcomes;
mod prefetch;
pub mod proposal_batcher;
mod proposal_pause;
mod proposals;
mod publish;
mod query;
mod queue;
mod reads;
mod recent_changes;
pub mod replicas;
mod resume;
mod search;
pub mod snapshot;
pub mod snapshot_sends;
mod stops;
mod subscribers;
pub mod timers;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use carillon_cold::ColdTier;
use carillon_config::RaftConfig;
use carillon_control::map::{META_SHARD, Split};
use carillon_core::batch_context::BatchContext;
use carillon_core::command::{self, TypedCommand as _};
use carillon_core::ids::{ConversationId, NodeId, Seq, ShardId, UserId};
use carillon_core::merge::{MergeId, MergeState};
use carillon_core::read::outbox_markers;
use carillon_core::records::MessageRecord;
use carillon_core::tenants::Tenancy;
use carillon_process::disk::DiskMonitor;
use carillon_raft::{Group, Leadership};
use carillon_routing::cluster::Cluster;
use carillon_routing::leader_epoch::LeaderEpoch;
use carillon_routing::operation::Route;
use carillon_routing::router::Router;
use carillon_routing::sessions::Sessions;
use carillon_search::{Changes, Search};
use carillon_store::ShardReader;
use carillon_telemetry::metrics::NodeMetrics;
use carillon_telemetry::trace::Tracer;
use carillon_worker::{ShardJobs, ShardObserver};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use crate::checksums::Checksums;
use crate::conversation_list_cache::ConversationListCache;
use crate::fanout::Fanout;
use crate::load::{Load, LoadCounter};
use crate::machine::MachineEnded;
use crate::outcomes::Outcomes;
use crate::proposal_batcher::ProposalBatcher;
pub use crate::proposal_pause::{ProposalPause, ReplicaCheckpoint};
use crate::queue::{Queue, Urgency};
use crate::recent_changes::RecentChanges;
use crate::replicas::Replicas;
use crate::subscribers::Subscribers;
use crate::timers::Timers;

/// Number of conversations that are read from the outbox at once.
const OUTBOX_PAGE: usize = 1_000;

/// Timeout of the read index for a query. Callers have deadlines of their own.
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval of warnings while a component of a stopping replica has not ended.
const SLOW_END: Duration = Duration::from_secs(5);

/// The modules that a replica uses.
#[derive(Clone)]
pub struct Services {
    /// The cluster as this node knows it.
    pub cluster: Arc<Cluster>,
    /// The router for operations of this node.
    pub router: Arc<Router>,
    /// All replicas on this node.
    pub replicas: Arc<Replicas>,
    /// The sessions of this node.
    pub sessions: Arc<dyn Sessions>,
    /// The fan-out of shards led here.
    pub fanout: Arc<Fanout>,
    /// Decides when waiting commands are proposed.
    pub batcher: Arc<ProposalBatcher>,
    /// The memory for the conversation lists of all replicas.
    pub lists: Arc<ConversationListCache>,
    /// The replies to the recent commands of all replicas.
    pub outcomes: Arc<Outcomes>,
    /// Counters of proposed entries.
    pub metrics: Arc<NodeMetrics>,
    /// Decides whether the disk has space for commands.
    pub disk_monitor: Arc<DiskMonitor>,
    /// The tracer, if tracing is configured.
    pub tracer: Option<Arc<Tracer>>,
    /// The worker for webhooks, if they are configured.
    pub observer: Option<Arc<dyn ShardObserver>>,
    /// The delay of notifications in milliseconds, if they are configured.
    pub push_delay_ms: Option<u32>,
    /// The worker for due timers.
    pub timers: Timers,
    /// The cold tier, if configured.
    pub cold: Option<Arc<ColdTier>>,
    /// The search index, if search is enabled.
    pub search: Option<Arc<Search>>,
    /// Minimum time that inboxes keep entries, in seconds; 0: no limit.
    pub inbox_ttl_s: u32,
    /// How ids are divided into tenants.
    pub tenancy: Tenancy,
}

impl Services {
    /// The settings that apply to all commands that this node proposes to shards.
    pub fn batch_context(&self) -> BatchContext {
        let webhooks = self
            .observer
            .as_ref()
            .map(|observer| observer.webhook_policy());
        BatchContext {
            cluster_version: self.cluster.meta().cluster_version,
            webhooks: webhooks.unwrap_or_default(),
            inbox_ttl_s: self.inbox_ttl_s,
            push_delay_ms: self.push_delay_ms,
            tenancy: self.tenancy,
        }
    }
}

/// The state that a replica shares with its state machine.
#[derive(Clone, Default)]
pub struct Shared {
    /// See [`Replica::is_active`].
    pub is_active: Arc<AtomicBool>,
    /// The checksums that were computed here.
    pub checksums: Arc<Checksums>,
    /// The load of the replica.
    pub load: Arc<Load>,
    /// Recently read conversation lists.
    pub lists: Arc<ConversationListCache>,
    /// The replies to recent commands.
    pub outcomes: Arc<Outcomes>,
    /// Notified when a split or a merge has changed the replica's slots.
    pub slots_changed: Arc<Notify>,
    /// The merge state of the shard, as applied by this replica.
    pub merges: Arc<watch::Sender<MergeState>>,
    /// The merge whose prepared state is durable; 0 for none.
    pub persisted_merge: Arc<AtomicU64>,
    /// When the jobs of the shard are due.
    pub jobs: Arc<ShardJobs>,
    /// Records stored messages for the search index, if search is enabled.
    pub searched: Option<Arc<Changes>>,
    /// The nodes that subscribe to topics of the shard.
    pub subscribers: Arc<Subscribers>,
    /// The users and conversations that have changed recently.
    pub recent_changes: Arc<Mutex<RecentChanges>>,
    /// Notified when the replica has applied entries of its own.
    pub applied_while_leading: Arc<Notify>,
    /// The hashes of commands that have stopped a shard. The leader rejects them.
    pub failed_commands: Arc<[u64]>,
}

impl Shared {
    /// Records that the state prepared for this merge is durable.
    pub fn set_persisted_merge(&self, merge_id: MergeId) {
        self.persisted_merge.store(merge_id.0, Ordering::Release);
    }
}

/// A replica of a shard on this node.
pub struct Replica {
    shard: ShardId,
    group: Group,
    reader: ShardReader,
    services: Services,
    config: RaftConfig,
    queue: Mutex<Queue>,
    /// The highest urgency with which the replica is registered with the batcher.
    armed: Mutex<Option<Urgency>>,
    /// A task holds this lock while it proposes entries, so that they keep their order.
    proposing: tokio::sync::Mutex<()>,
    shared: Shared,
    subscribers: Arc<Subscribers>,
    /// Notified when the queue is paused and no proposed entry is in flight.
    idle: Notify,
    /// Notified when the delivery buffer gets its first open run, and when a run ends.
    runs_changed: Notify,
    /// Whether the replica is being deleted.
    retired: AtomicBool,
    machine_ended: Mutex<Option<MachineEnded>>,
    /// The tasks that start due timers while the replica is active. Dropping them ends them.
    timers: Mutex<Option<JoinSet<()>>>,
    me: Weak<Replica>,
}

// SAFETY: the macro below compiles only if each field is `Send` and `Sync`.
#[expect(unsafe_code, reason = "the compiler's own proof is slow")]
unsafe impl Send for Replica {}
// SAFETY: as above.
#[expect(unsafe_code, reason = "the compiler's own proof is slow")]
unsafe impl Sync for Replica {}

carillon_process::assert_shareable_fields! {
    Replica {
        shard,
        group,
        reader,
        services,
        config,
        queue,
        armed,
        proposing,
        shared,
        subscribers,
        idle,
        runs_changed,
        retired,
        machine_ended,
        timers,
        me,
    }
}

impl Replica {
    /// Creates the replica of a started group. [`Replica::run`] must run.
    pub fn new(
        group: Group,
        reader: ShardReader,
        services: Services,
        config: RaftConfig,
        shared: Shared,
        machine_ended: Option<MachineEnded>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|me| Self {
            shard: group.shard(),
            group,
            reader,
            services,
            config,
            queue: Mutex::new(Queue::default()),
            armed: Mutex::new(None),
            proposing: tokio::sync::Mutex::new(()),
            subscribers: shared.subscribers.clone(),
            shared,
            idle: Notify::new(),
            runs_changed: Notify::new(),
            retired: AtomicBool::new(false),
            machine_ended: Mutex::new(machine_ended),
            timers: Mutex::new(None),
            me: me.clone(),
        })
    }

    /// The shard.
    pub fn shard(&self) -> ShardId {
        self.shard
    }

    /// The Raft group.
    pub fn group(&self) -> &Group {
        &self.group
    }

    /// The cached conversation lists of the shard's users.
    pub fn lists(&self) -> &ConversationListCache {
        &self.shared.lists
    }

    /// Reads the shard's state.
    pub fn reader(&self) -> &ShardReader {
        &self.reader
    }

    /// The checksums that were computed here.
    pub fn checksums(&self) -> &Checksums {
        &self.shared.checksums
    }

    /// Applied commands per second, averaged over about a minute.
    pub fn load_per_second(&self) -> u64 {
        self.shared.load.per_second()
    }

    /// The commands that this replica has proposed recently. Hold the lock only briefly.
    pub fn load_counter(&self) -> &Mutex<LoadCounter> {
        &self.shared.load.counter
    }

    /// Adds the load of an absorbed shard, which the average would show only after minutes.
    pub fn absorb_load(&self, per_second: u64) {
        self.shared.load.absorb(per_second);
    }

    /// The leader as far as this replica knows.
    pub fn leader(&self) -> Option<Route> {
        let route = route(&self.group.leadership().borrow())?;
        if route.node != self.services.cluster.me() {
            return Some(route);
        }
        // Only this replica knows the current epoch within its term, and whether it has stopped
        // leading.
        let own = self.queue.lock().leadership();
        own.is_leader.then_some(Route {
            epoch: own.epoch,
            ..route
        })
    }

    /// Whether this replica leads, and has applied everything committed before.
    pub fn is_leader(&self) -> bool {
        self.queue.lock().is_ready()
    }

    /// Whether this replica does the shard's background work: fan-out, webhooks, timers and
    /// offloading. It leads, and the cluster is neither a standby nor demoted.
    pub fn is_active(&self) -> bool {
        self.shared.is_active.load(Ordering::Acquire)
    }

    /// The epoch in which this replica leads.
    pub fn leader_epoch(&self) -> Option<LeaderEpoch> {
        let queue = self.queue.lock();
        queue.is_ready().then(|| queue.leadership().epoch)
    }

    /// Handles leadership changes, due runs and push positions until the group ends.
    ///
    /// A *run* is the buffered deliveries of one conversation, which become one command. A *push
    /// position* is the log index through which the leader has told its subscribers all changes.
    pub async fn run(self: Arc<Self>) {
        // Cancel-safe: a run is released without an await.
        tokio::select! {
            () = self.follow_leadership() => {}
            () = self.release_due_runs() => {}
            () = self.push_positions() => {}
        }
    }

    /// Reacts to each change of the leader, the merge state or the cluster's role, until the group ends.
    async fn follow_leadership(self: &Arc<Self>) {
        let mut leadership = self.group.leadership();
        let mut merges = self.shared.merges.subscribe();
        // The last leader that the router was told about, and the last term that was counted as
        // led.
        let mut routed = None;
        let mut led_term = None;
        let mut is_prepared = false;
        loop {
            let now: Leadership = *leadership.borrow_and_update();
            let was_prepared =
                std::mem::replace(&mut is_prepared, self.update_merge_state(&mut merges));
            if was_prepared && !is_prepared {
                self.on_merge_rolled_back();
            }

            let cluster = &self.services.cluster;
            let runs_work = cluster.meta().runs_background_work();
            self.on_leadership(&now, runs_work);
            if now.me_leading && led_term.replace(now.term) != Some(now.term) {
                self.services.metrics.became_leader();
            }

            let route = route(&now);
            if route != routed && route.is_some() {
                routed = route;
                self.services.router.on_leader_changed(self.shard);
                self.services.sessions.on_leader_changed(self.shard);
            }

            // All branches are cancel-safe: the loop reads the current values.
            let alive = tokio::select! {
                changed = leadership.changed() => changed.is_ok(),
                changed = merges.changed() => changed.is_ok(),
                () = cluster.until(|meta| meta.runs_background_work() != runs_work) => true,
            };
            if !alive {
                return;
            }
        }
    }

    /// Brings the queue, the subscribers and the background work in line with Raft's leadership.
    /// `runs_work` is false in a standby or a demoted cluster.
    fn on_leadership(self: &Arc<Self>, now: &Leadership, runs_work: bool) {
        let here = now
            .leader
            .is_some_and(|member| member.node == self.services.cluster.me());
        let (before, stale, leadership) = {
            let mut queue = self.queue.lock();
            let before = queue.leadership();
            let stale = queue.set_leadership(first_epoch(now), here, here && now.me_leading);
            (before, stale, queue.leadership())
        };

        // `false`: these commands have left the queue as rejected, and not as a log entry.
        self.services.batcher.dequeued(stale.len(), false);
        let stale = stale.into_iter().map(|proposal| proposal.origin);
        self.reject(stale, self.leader());

        // Raft may report only the last of several changes. So a new epoch counts as the end of one
        // leadership and the start of another, and gateways subscribe again.
        if before.ready && (!leadership.ready || before.epoch != leadership.epoch) {
            self.set_active(false);
            self.subscribers.clear();
        }
        // Until these nodes have subscribed here, their users count as online.
        if leadership.is_leader && (!before.is_leader || before.epoch != leadership.epoch) {
            let nodes = self.services.cluster.reachable_nodes();
            self.subscribers.expect_nodes(nodes);
        }

        self.set_active(leadership.ready && runs_work && !self.is_retired());
        if leadership.ready && (!before.ready || before.epoch != leadership.epoch) {
            tracing::info!(shard = self.shard.0, term = now.term, "became leader");
            self.services.cluster.announce(self.shard, leadership.epoch);
        }
        // Commands that have waited for this leadership can be proposed now.
        self.arm();
    }

    /// Starts or stops the background work, unless that is done. It starts from the state, so it
    /// continues where the last leader or the source of a promoted standby has stopped.
    fn set_active(&self, is_active: bool) {
        // Set the flag first: the fan-out gets everything applied from now on, and reads earlier
        // entries from the outbox.
        if self.shared.is_active.swap(is_active, Ordering::AcqRel) == is_active {
            return;
        }
        self.services
            .fanout
            .on_leadership_change(self.shard, is_active);
        // Dropping the old tasks ends them. The meta group has no timers.
        *self.timers.lock() = (is_active && self.shard != META_SHARD).then(|| {
            self.shared.jobs.restart();
            self.services.timers.start(&self.shared.jobs, &self.reader)
        });
    }

    /// Handles the loss of a node's link: its sessions are gone, or it will subscribe again.
    pub fn on_peer_lost(&self, node: NodeId) {
        let users = self.subscribers.remove_node(node);
        if self.is_leader() {
            users.iter().for_each(|user| self.notify_presence(user));
        }
    }

    /// Removes the subscriptions for slots that a split has moved away. The gateways subscribe
    /// again at the new shard.
    pub fn on_split(&self) {
        self.subscribers.retain_slots(self.reader.slots());
    }

    /// The outbox: conversations that are not fully delivered, with the last delivered and the last
    /// entry.
    pub fn undelivered(&self) -> Vec<(ConversationId, Seq, Seq)> {
        let mut undelivered = Vec::new();
        let mut after = None;
        loop {
            let slots = self.reader.slots();
            let page = outbox_markers(&self.reader, slots, after.as_ref(), OUTBOX_PAGE);
            let last = page.len() < OUTBOX_PAGE;
            after = page.last().map(|(conversation, _)| conversation.clone());
            undelivered.extend(page.into_iter().filter_map(|(conversation, delivered)| {
                let head = carillon_core::read::conversation(&self.reader, &conversation)?.last_seq;
                Some((conversation, delivered, head))
            }));
            if last {
                return undelivered;
            }
        }
    }

    /// An entry of a conversation.
    pub fn message(&self, conversation: &ConversationId, seq: Seq) -> Option<MessageRecord> {
        carillon_core::read::unrestricted::message(&self.reader, conversation, seq)
    }

    /// The recipients of an entry, and whether it removes them from the conversation.
    pub fn recipients(&self, conversation: &ConversationId, seq: Seq) -> Vec<(UserId, bool)> {
        carillon_core::read::recipients(&self.reader, conversation, seq)
    }

    /// Proposes a split if this replica leads, and returns whether it does. Repeated calls are
    /// harmless.
    pub fn propose_split(&self, split: &Split) -> bool {
        let is_leader = self.is_leader();
        if is_leader {
            let command = command::Split {
                new_shard: split.new_shard_id,
                at: split.slot,
                replicas: split.replicas.clone(),
            };
            self.propose_own(command.encoded());
        }
        is_leader
    }

    /// Stops the replica permanently. Returns when it no longer uses the store and the log, except
    /// for running reads.
    pub async fn retire(&self) {
        self.retired.store(true, Ordering::Release);
        self.stop();
        self.shared.is_active.store(false, Ordering::Release);
        *self.timers.lock() = None;
        self.services.fanout.on_leadership_change(self.shard, false);
        watched(self.shard, "its group", self.group.shutdown()).await;
        let ended = self.machine_ended.lock().take();
        if let Some(ended) = ended {
            // The sender is only dropped, and never sends a value.
            let _ = watched(self.shard, "its state machine", ended).await;
        }
        // No further entry is applied, so a call that waits for a checksum would never end.
        self.shared.checksums.skip_waiting();
    }

    /// Whether the replica is being deleted.
    pub fn is_retired(&self) -> bool {
        self.retired.load(Ordering::Acquire)
    }

    /// Stops accepting operations permanently, and rejects the waiting ones. Draining gives the
    /// queue an epoch that no later leadership can follow.
    pub fn stop(&self) {
        let waiting = self.queue.lock().drain();
        self.services.batcher.dequeued(waiting.len(), false);
        let waiting = waiting.into_iter().map(|proposal| proposal.origin);
        self.reject(waiting, self.leader());
    }
}

/// The leader according to Raft.
fn route(leadership: &Leadership) -> Option<Route> {
    let leader = leadership.leader?;
    Some(Route {
        node: leader.node,
        epoch: first_epoch(leadership),
    })
}

/// The epoch with which the leader of this term begins. Only that leader knows of later ones.
fn first_epoch(leadership: &Leadership) -> LeaderEpoch {
    let leader = leadership.leader.map(|member| member.replica);
    LeaderEpoch::first(leadership.term, leader)
}

/// Waits until a component of a replica has ended. Logs a warning every 5 seconds, since other
/// replicas of the node may wait for it.
pub async fn watched<T>(shard: ShardId, part: &'static str, ends: impl Future<Output = T>) -> T {
    let mut ends = std::pin::pin!(ends);
    loop {
        match tokio::time::timeout(SLOW_END, &mut ends).await {
            Ok(ended) => return ended,
            Err(_) => tracing::warn!(shard = shard.0, part, "replica is slow to stop"),
        }
    }
}
