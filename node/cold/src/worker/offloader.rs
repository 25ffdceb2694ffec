//! Offloads old messages to the cold tier.
//!
//! The *cold tier* is an object store with *segments*, immutable files of messages. A replica is
//! *active* if it leads its shard, and the cluster accepts writes.
//!
//! A conversation's *offload timer* is a record in its shard. It is due once the conversation may have
//! messages that are old enough. The leader of a shard periodically takes the due timers, and collects the
//! old messages of their conversations in a segment. [`ColdTier::upload_and_offload`] moves them there.
//! A timer moves on only when its conversation has nothing left, so the next cycle repeats what has failed.
//!
//! Owner of the state: a [`ShardProgress`] for each shard that this node leads.

use std::collections::BTreeMap;
use std::sync::Arc;

use carillon_clock as clock;
use carillon_config::OffloadAfter;
use carillon_control::map::META_SHARD;
use carillon_core::read::{self, OffloadCriteria, OffloadTimer};
use carillon_core::tiers::MESSAGE_RANGE_ENTRIES_MIN;
use carillon_core::{Seq, ShardId};
use carillon_routing::router::Router;
use carillon_store::{ShardReader, Store};
use carillon_worker::{LocalReplica, LocalReplicas, read_state};
use futures_util::future::join_all;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::ColdTier;
use crate::upload::{GatheredRanges, OFFLOAD_LIMIT, SEGMENT_BYTES};

/// After a cycle with less data, a shard waits for `cold.batch_linger`, so that it has few segments.
const SEGMENT_BYTES_MIN: usize = 8 << 20;
/// Maximum number of timers in one cycle through a shard. The next cycle takes the others.
const TIMERS_MAX: usize = 100_000;
/// Maximum number of timers that are moved at the same time.
const MOVES_CONCURRENT_MAX: usize = 64;

/// The modules that the offloader uses.
#[derive(Clone)]
pub struct OffloaderContext {
    /// The replicas of this node.
    pub replicas: Arc<dyn LocalReplicas>,
    /// The router for commands.
    pub router: Arc<Router>,
    /// Knows the size of the state.
    pub store: Store,
    /// Whether the application backend gets webhooks for entries.
    pub webhooks_enabled: bool,
}

/// A due timer, and the criteria for its conversation.
type DueTimer = (OffloadTimer, OffloadCriteria);

/// What a leader remembers of its shard, only to save work.
#[derive(Default)]
struct ShardProgress {
    /// When the last cycle uploaded less than [`SEGMENT_BYTES_MIN`].
    lingers_since: Option<Instant>,
}

/// Offloads old messages of the shards that this node leads, and compacts their segments.
pub struct Offloader {
    pub(super) cold: Arc<ColdTier>,
    pub(super) context: OffloaderContext,
}

impl Offloader {
    /// Creates the offloader of a node. [`Offloader::run`] must run.
    pub fn new(cold: Arc<ColdTier>, context: OffloaderContext) -> Self {
        Self { cold, context }
    }

    /// Offloads and compacts until the node stops.
    pub async fn run(self) {
        let (config, compaction_requests) = (self.cold.config(), self.cold.compaction_requests());
        let mut scan = interval(config.scan_interval);
        scan.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut shards: BTreeMap<ShardId, ShardProgress> = BTreeMap::new();
        loop {
            // Both branches are cancel-safe.
            tokio::select! {
                _ = scan.tick() => {}
                () = compaction_requests.wait_for_new() => {}
            }

            let replicas = &self.context.replicas;
            shards.retain(|shard, _| replicas.get(*shard).is_some_and(|one| one.is_active()));
            let mut scanned = Ok(());
            for replica in replicas.all() {
                // A foreign store is not the one that the cluster has recorded, so nothing is
                // written.
                let is_idle = replica.shard() == META_SHARD || !replica.is_active();
                if is_idle || self.cold.is_foreign() {
                    continue;
                }
                let progress = shards.entry(replica.shard()).or_default();
                if let Err(error) = self.scan_shard(&replica, progress).await {
                    self.cold.count_upload_failure();
                    let shard = replica.shard().0;
                    tracing::warn!(shard, error = %format!("{error:#}"), "cannot offload messages to the cold tier; will retry");
                    // The store may be unavailable, so the other shards also wait for the next scan.
                    scanned = Err(error);
                    break;
                }
            }
            self.cold.uploads().record(&scanned);
        }
    }

    /// Compacts the segments of a shard if that is requested, and then offloads its old messages.
    async fn scan_shard(
        &self,
        replica: &Arc<dyn LocalReplica>,
        progress: &mut ShardProgress,
    ) -> anyhow::Result<()> {
        let compaction_requests = self.cold.compaction_requests();
        for (request, compaction) in compaction_requests.waiting(replica.shard()) {
            // The number of segments that are too damaged to compact; `None` if one needs a retry.
            let damaged = self.compact(replica, compaction).await?;
            // The compaction ends early if this node loses the leadership. Then the request is not done.
            if let Some(damaged) = damaged
                && replica.is_active()
            {
                compaction_requests.done(replica.shard(), request, damaged);
            }
        }

        // After a small segment, wait until more messages are due, so that the shard has few files.
        let since = progress.lingers_since;
        if since.is_none_or(|since| since.elapsed() >= self.cold.config().batch_linger) {
            let is_small = self.offload_shard(replica).await?;
            progress.lingers_since = is_small.then(Instant::now);
        }
        Ok(())
    }

    /// Offloads the old messages of one shard. Returns whether they made only one small segment.
    pub(super) async fn offload_shard(
        &self,
        replica: &Arc<dyn LocalReplica>,
    ) -> anyhow::Result<bool> {
        let (cold, context) = (self.cold.clone(), self.context.clone());
        let reader = replica.reader().clone();
        let due = read_state(move || due_timers(&cold, &context, &reader)).await?;

        let router = &self.context.router;

        // Each turn of this loop builds one segment. The lock keeps only one in memory on this
        // node.
        // The position is the index of a timer, and the last collected entry of its conversation.
        let (mut position, mut total) = ((0, Seq(0)), 0);
        while position.0 < due.len() && replica.is_active() {
            let _upload_lock = self.cold.lock_uploads().await;
            let (reader, due) = (replica.reader().clone(), due.clone());
            let (gathered, bytes, next) =
                read_state(move || gather(&reader, &due, position)).await?;
            if !gathered.is_empty() {
                self.cold
                    .upload_and_offload(replica.reader(), gathered, router)
                    .await?;
            }
            (position, total) = (next, total + bytes);
        }

        // Move the timer of each conversation that has no old messages left.
        for timers in due.chunks(MOVES_CONCURRENT_MAX) {
            if !replica.is_active() {
                break;
            }
            let (reader, timers) = (replica.reader().clone(), timers.to_vec());
            let next = move |(timer, which): DueTimer| {
                // After a split, this node may have no current state of the conversation.
                let command = read::next_offload_timer(&reader, timer, &which);
                command.filter(|command| reader.slots().contains(command.conversation.slot()))
            };
            let moves = read_state(move || Vec::from_iter(timers.into_iter().filter_map(next)));
            let (moves, deadline) = (moves.await?, Instant::now() + OFFLOAD_LIMIT);
            let moving = moves.iter().map(|one| router.command(one, deadline));
            if let Some(error) = join_all(moving).await.into_iter().find_map(Result::err) {
                let shard = replica.shard().0;
                tracing::warn!(shard, %error, "cannot move offload timers; the next scan will retry");
            }
        }

        // A cycle that found nothing starts no wait, and neither does one that has left timers over.
        Ok((1..SEGMENT_BYTES_MIN).contains(&total) && due.len() < TIMERS_MAX)
    }
}

/// The timers of a shard that are due with the configured ages.
fn due_timers(
    cold: &ColdTier,
    context: &OffloaderContext,
    reader: &ShardReader,
) -> Arc<[DueTimer]> {
    let config = cold.config();

    // A shard above this size offloads at the minimum age. 0 means no limit.
    let max = config.hot_shard_bytes_max;
    let is_too_large = max > 0 && context.store.approximate_bytes(reader.slots()) > max;
    let before = |kind| match config.offload_after(kind) {
        OffloadAfter::Never => None,
        OffloadAfter::Age(_) if is_too_large => Some(clock::ago(cold.offload_after_min())),
        OffloadAfter::Age(age) => Some(clock::ago(age)),
    };
    // The timers of excluded conversations stay due, so that their messages are offloaded when the
    // exclusion ends. The limit is raised by their number, so that they cannot crowd out the
    // others.
    let excluded = &config.excluded_conversations;
    let due = read::due_offload_timers(reader, reader.slots(), before, TIMERS_MAX + excluded.len());
    let with_criteria = |timer: OffloadTimer| {
        let which = OffloadCriteria {
            before: before(timer.kind)?,
            hot_entries_min: config.hot_entries_min,
            range_entries_min: MESSAGE_RANGE_ENTRIES_MIN,
            webhooks_enabled: context.webhooks_enabled,
        };
        (!excluded.contains(timer.conversation.as_str())).then_some((timer, which))
    };
    due.into_iter().filter_map(with_criteria).collect()
}

/// Collects messages for one segment, from a position: the index of a timer, and the last collected
/// entry of its conversation. Returns them with their size in bytes, and the next position.
fn gather(
    reader: &ShardReader,
    due: &[DueTimer],
    (mut index, mut through): (usize, Seq),
) -> (GatheredRanges, usize, (usize, Seq)) {
    let (mut gathered, mut bytes) = (GatheredRanges::new(), 0);
    while bytes < SEGMENT_BYTES
        && let Some((timer, which)) = due.get(index)
    {
        let Some(range) = read::next_offloadable(reader, &timer.conversation, through, which)
        else {
            (index, through) = (index + 1, Seq(0));
            continue;
        };
        through = range.last;
        bytes += range.bytes();
        let ranges = gathered.entry(timer.conversation.clone()).or_default();
        ranges.push(range);
    }
    (gathered, bytes, (index, through))
}
