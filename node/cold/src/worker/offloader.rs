//! Offloads old messages to the cold tier.
//!
//! The leader of a shard periodically scans its conversations, and collects the messages to offload
//! in a segment. [`ColdTier::upload_and_offload`] moves them there. If messages changed meanwhile,
//! the next scan handles them.
//!
//! Owner of the state: how long small amounts of data have been waiting. It ends with the task.

use std::collections::BTreeMap;
use std::sync::Arc;

use carillon_clock as clock;
use carillon_config::OffloadAfter;
use carillon_control::map::META_SHARD;
use carillon_core::read::{self, OffloadCriteria};
use carillon_core::{ConversationId, Seq, ShardId};
use carillon_routing::router::Router;
use carillon_store::{ShardReader, Store};
use carillon_worker::{LocalReplica, LocalReplicas};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::ColdTier;
use crate::upload::{GatheredRanges, SEGMENT_BYTES, bytes_of};

/// With less data, the offloader waits for more, up to `cold.batch_linger`.
const SEGMENT_BYTES_MIN: usize = 8 << 20;
/// Number of checks for segments to compact within [`ColdConfig::compact_after`].
///
/// [`ColdConfig::compact_after`]: carillon_config::ColdConfig::compact_after
const COMPACTIONS_PER_PERIOD: u32 = 8;
/// Number of conversations that are read at once.
const CONVERSATIONS_PAGE: usize = 256;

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

/// The position of a scan through a shard.
#[derive(Default)]
struct ScanPosition {
    /// The scan has completed all conversations through this one.
    after: Option<ConversationId>,
    /// The next conversation, and the last entry in it that was scanned.
    within: Option<(ConversationId, Seq)>,
}

/// Since when small amounts of data have been waiting, by shard.
pub(super) type LingerStarts = BTreeMap<ShardId, Instant>;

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
        let (mut linger_starts, mut compacted_at) = (LingerStarts::new(), Instant::now());
        loop {
            // Both branches are cancel-safe.
            tokio::select! {
                _ = scan.tick() => {}
                () = compaction_requests.wait_for_new() => {}
            }
            let compacts = compacted_at.elapsed() >= config.compact_after / COMPACTIONS_PER_PERIOD;
            if compacts {
                compacted_at = Instant::now();
            }
            let mut scanned = Ok(());
            for replica in self.context.replicas.all() {
                let moving = async {
                    if replica.shard() == META_SHARD || !replica.is_active() {
                        return Ok(());
                    }
                    let requests = compaction_requests.waiting(replica.shard());
                    if compacts || !requests.is_empty() {
                        let is_requested = !requests.is_empty();
                        let compacting = self.compact(&replica, &mut linger_starts, is_requested);
                        let damaged = compacting.await?;
                        if replica.is_active() {
                            compaction_requests.done(replica.shard(), &requests, damaged);
                        }
                    }
                    self.offload_shard(&replica, &mut linger_starts).await
                };
                if let Err(error) = moving.await {
                    self.cold.count_upload_failure();
                    let shard = replica.shard().0;
                    tracing::warn!(shard, error = %format!("{error:#}"), "cannot offload messages to the cold tier; will retry");
                    // The store may be unavailable: try the other shards at the next scan, too.
                    scanned = Err(error);
                    break;
                }
            }
            self.cold.uploads().record(&scanned);
        }
    }

    /// Offloads the old messages of one shard.
    pub(super) async fn offload_shard(
        &self,
        replica: &Arc<dyn LocalReplica>,
        linger_starts: &mut LingerStarts,
    ) -> anyhow::Result<()> {
        let (cold, context) = (&self.cold, &self.context);
        let state_bytes = context.store.approximate_bytes(replica.reader().slots());
        let max = cold.config().hot_shard_bytes_max;
        let is_too_large = max > 0 && state_bytes > max;
        let mut position = Some(ScanPosition::default());
        while let Some(from) = position.take()
            && replica.is_active()
        {
            let (config, offload_after_min) = (cold.config().clone(), cold.offload_after_min());
            let (reader, webhooks_enabled) = (replica.reader().clone(), context.webhooks_enabled);
            let alone = cold.lock_uploads().await;
            let gather = move || {
                let which = |conversation: &ConversationId| {
                    if config
                        .excluded_conversations
                        .contains(conversation.as_str())
                    {
                        return None;
                    }
                    let kind = read::kind(&reader, conversation)?;
                    let OffloadAfter::Age(after) = config.offload_after(kind) else {
                        return None;
                    };
                    let after = if is_too_large {
                        offload_after_min
                    } else {
                        after
                    };
                    Some(OffloadCriteria {
                        before: clock::ago(after),
                        hot_entries_min: config.hot_entries_min,
                        webhooks_enabled,
                    })
                };
                gather(&reader, from, &which)
            };
            let (gathered, next) = tokio::task::spawn_blocking(gather).await?;
            let bytes: usize = gathered.values().flatten().map(bytes_of).sum();
            if next.is_none() && (1..SEGMENT_BYTES_MIN).contains(&bytes) {
                let since = linger_starts
                    .entry(replica.shard())
                    .or_insert_with(Instant::now);
                if since.elapsed() < cold.config().batch_linger {
                    return Ok(());
                }
            }
            linger_starts.remove(&replica.shard());
            if !gathered.is_empty() {
                cold.upload_and_offload(replica.reader(), gathered, &context.router)
                    .await?;
            }
            drop(alone);
            position = next;
        }
        Ok(())
    }
}

/// Collects messages for one segment, or fewer if the shard has no more. Returns them with the
/// position for the next call.
fn gather(
    reader: &ShardReader,
    mut position: ScanPosition,
    which: &dyn Fn(&ConversationId) -> Option<OffloadCriteria>,
) -> (GatheredRanges, Option<ScanPosition>) {
    let (mut gathered, mut bytes) = (GatheredRanges::new(), 0);
    loop {
        let after = position.after.as_ref();
        let page = read::conversations(reader, reader.slots(), after, CONVERSATIONS_PAGE);
        let is_last = page.len() < CONVERSATIONS_PAGE;
        for conversation in page {
            let within = position.within.take();
            let within = within.filter(|(of, _)| *of == conversation);
            let mut through = within.map_or(Seq(0), |(_, through)| through);
            if let Some(which) = which(&conversation) {
                while let Some(range) =
                    read::next_offloadable(reader, &conversation, through, &which)
                {
                    through = range.last;
                    bytes += bytes_of(&range);
                    gathered
                        .entry(conversation.clone())
                        .or_default()
                        .push(range);
                    if bytes >= SEGMENT_BYTES {
                        position.within = Some((conversation, through));
                        return (gathered, Some(position));
                    }
                }
            }
            position.after = Some(conversation);
        }
        if is_last {
            return (gathered, None);
        }
    }
}
