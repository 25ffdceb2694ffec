//! The log entries that operators have skipped, because no replica could apply them.
//!
//! A replica *stops* at a committed entry that it cannot apply, for example because of a bug. An
//! operator then skips that entry. All replicas must skip it, or their states would differ, so the
//! nodes copy the skips from each other's status. A Raft group gets its skips when it starts, so a
//! new skip needs a restart of the replica.
//!
//! Owner of the state: a record of the node in its state store, with a copy in memory. The meta group
//! cannot hold it, because its own entries may fail, too.

use std::sync::Arc;
use std::time::Duration;

use carillon_clock::grid;
use carillon_control::map::META_SHARD;
use carillon_core::ids::ShardId;
use carillon_peer::is_same_entry;
use carillon_process::exit::die;
use carillon_process::task;
use carillon_proto::internal::{FailedEntry, SkippedEntries, StatusResponse};
use carillon_shard::Replica;
use carillon_store::Store;
use futures_util::future::join_all;
use parking_lot::Mutex;
use prost::Message as _;

use crate::node::Node;
use crate::node::data::die_of;

const RECORD_KEY: &[u8] = b"skipped-entries";
/// Maximum number of entries in the record. A replica needs one only until its next flush.
/// Beyond the maximum, the oldest entries are dropped.
const SKIPPED_MAX: usize = 256;
/// Interval at which a node checks whether a replica has stopped.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RELEASE: &str = env!("CARGO_PKG_VERSION");
/// Serializes the changes of the record.
static RECORDING: Mutex<()> = Mutex::new(());

/// Reads the record when the node starts. A node without one has skipped nothing.
pub(super) fn read(store: &Store) -> anyhow::Result<SkippedEntries> {
    let record = store.meta_get(RECORD_KEY)?.unwrap_or_default();
    Ok(SkippedEntries::decode(record)?)
}

/// The entry at which a replica has stopped, if it has.
pub(super) fn failed_entry(replica: &Replica) -> Option<FailedEntry> {
    let failed = replica.group().failed_entry()?;
    Some(FailedEntry {
        shard_id: replica.shard().0,
        index: failed.index,
        term: failed.term,
        command_hash: failed.command_hash,
        release: RELEASE.to_owned(),
        reason: failed.reason,
        proposed_here: failed.proposed_here,
    })
}

impl Node {
    /// Stores durably that an entry is skipped, and wakes the task that restarts its replica.
    pub(super) async fn record_skip(&self, entry: FailedEntry) -> anyhow::Result<()> {
        let (store, skipped) = (self.store.clone(), self.skipped.clone());
        task::run_blocking(move || {
            // Concurrent calls must not drop each other's entry. The status reads without this lock.
            let _alone = RECORDING.lock();
            let mut next = skipped.borrow().clone();
            if next
                .entries
                .iter()
                .any(|known| is_same_entry(known, &entry))
            {
                return Ok(());
            }

            tracing::warn!(
                shard = entry.shard_id,
                index = entry.index,
                "skipping a log entry"
            );
            next.entries.push(entry);
            let surplus = next.entries.len().saturating_sub(SKIPPED_MAX);
            next.entries.drain(..surplus);
            let stored = store.meta_put(RECORD_KEY, &next.encode_to_vec());
            // Publish only a durable skip. A replica that has skipped an entry must skip it again
            // when it replays its log after a crash.
            stored.map(|()| drop(skipped.send_replace(next)))
        })
        .await??;
        // The task that starts the replicas of data shards also restarts them. It waits for this
        // notification, although no slot has changed.
        self.slots_changed.notify_one();
        Ok(())
    }

    /// The entries that the replica of a shard skips.
    pub(super) fn skipped_in(&self, shard: ShardId) -> carillon_raft::SkippedEntries {
        let skipped = self.skipped.borrow();
        let own = skipped.entries.iter().filter(|one| one.shard_id == shard.0);
        carillon_raft::SkippedEntries(own.map(|one| (one.term, one.index)).collect())
    }

    /// The hashes of the commands that have failed in this release. Their senders repeat them. So
    /// leaders reject them, before they stop a shard again. Another release may have fixed the bug,
    /// and so accepts them.
    pub(super) fn failed_commands(&self) -> Arc<[u64]> {
        let skipped = self.skipped.borrow();
        let own = skipped.entries.iter().filter(|one| one.release == RELEASE);
        own.map(|one| one.command_hash).collect()
    }

    /// Whether a replica has started before this node has learned of a skip in its shard.
    fn awaits_restart(&self, replica: &Replica) -> bool {
        *replica.group().skipped() != self.skipped_in(replica.shard())
    }

    /// Records the skips of the connected nodes, which this one may have missed. It must not apply
    /// such an entry, even if its release can. Returns their statuses.
    pub(super) async fn learn_skips(&self) -> Vec<StatusResponse> {
        let mut others = self.cluster().reachable_nodes();
        others.remove(&self.config.node());
        let statuses = join_all(others.into_iter().map(|node| self.calls.status_of(node))).await;
        let statuses = Vec::from_iter(statuses.into_iter().flatten());
        let records = statuses.iter().filter_map(|status| status.skipped.as_ref());
        let entries = Vec::from_iter(records.flat_map(|record| &record.entries).cloned());
        for entry in entries {
            if let Err(error) = self.record_skip(entry).await {
                die_of(&error);
            }
        }
        statuses
    }

    /// Stops the replicas of data shards that wait for a skip. The map then starts them again.
    pub(super) async fn stop_replicas_for_skips(&self) {
        for replica in self.replicas().all() {
            if replica.shard() != META_SHARD && self.awaits_restart(&replica) {
                self.stop_replica(replica.shard(), "it skips an entry")
                    .await;
            }
        }
    }

    /// Looks for a skip while a replica has stopped, and restarts the meta group's replica for one.
    /// Runs until the node stops.
    pub(super) async fn watch_failed_entries(self: Arc<Self>) {
        loop {
            grid::sleep(CHECK_INTERVAL).await;
            let has_stopped = |replica: &Arc<Replica>| replica.group().failed_entry().is_some();
            let statuses = if self.replicas().all().iter().any(has_stopped) {
                self.learn_skips().await
            } else {
                Vec::new()
            };

            let Some(meta) = self.replicas().get(META_SHARD) else {
                continue;
            };
            if self.awaits_restart(&meta) {
                if let Err(error) = self.restart_meta().await {
                    die_of(&error);
                }
            } else if let Some(failed) = meta.group().failed_entry()
                && statuses
                    .iter()
                    .any(|other| meta_applied_index(other) >= failed.index)
            {
                // Another node has applied the entry, so no skip will come. This node would serve
                // with an old map, and never learn that its cluster must stop writing.
                die(&format!(
                    "only this node cannot apply entry {} of the meta group: {}; give it the release of the others",
                    failed.index, failed.reason
                ));
            }
        }
    }
}

/// The last entry of the meta group that a node has applied; 0 if it reports none.
fn meta_applied_index(status: &StatusResponse) -> u64 {
    let meta = status
        .replicas
        .iter()
        .find(|of| of.shard_id == META_SHARD.0);
    meta.and_then(|of| of.status)
        .map_or(0, |of| of.applied_index)
}
