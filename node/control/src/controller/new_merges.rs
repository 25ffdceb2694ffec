//! Starts merges of small neighbours while the cluster has more shards than it needs. Owns no
//! state.
//!
//! A shard has a range of **slots**, the hash values of ids, and its width is their number. The
//! left shard of a merge survives, and absorbs the right one. An **obstacle** means that two shards
//! should stay apart. A **blocker** only delays their merge, and is shown to operators.
//!
//! Invariants: automatic merges start only while the cluster is healthy; no merge creates a shard
//! that a setting or a rule would split again.

use super::Planner;
use super::moves::NewMoves;
use crate::map::{MergeReason, MetaCommand, NodeState, ShardDescriptor, StartMerge};

/// The pause between a split for size or load and the next automatic merge, in milliseconds: ten
/// times the period over which loads are averaged.
pub const MERGE_PAUSE_MS: i64 = 600_000;
/// The pause between a cancelled merge and the next automatic one, in milliseconds. Clients wait
/// during each attempt.
pub const MERGE_RETRY_MS: i64 = 10_000;
/// Two shards are small when both together have less than this fraction (1/4) of the limits for a
/// split. So a merged shard is not split again soon.
pub const SMALL_PART: u64 = 4;
/// Pairs of shards whose numbers of slots differ by at most this count as equally wide. Halves of
/// equal ranges differ by their rounding.
const ROUNDING_SLOTS: u16 = 2;

/// A shard and its right neighbour.
type Neighbours<'a> = (&'a ShardDescriptor, &'a ShardDescriptor);

impl<'a> Planner<'a> {
    pub(super) fn plan_new_merge(&mut self) {
        let state = self.state;
        // Here `reshaping` means that a split is due, which comes first.
        if !state.merges.is_empty() || !state.splits.is_empty() || self.reshaping.is_some() {
            return;
        }
        // An obstacle is no blocker. The forecast reports it as a note.
        let Ok(Some((surviving, absorbed))) = self.next_merge() else {
            return;
        };
        let (shard_id, absorbed_shard_id) = (surviving.shard_id, absorbed.shard_id);
        let mut blocker = self.merge_blocker(surviving, absorbed);
        if blocker.is_none() {
            // Optional moves now wait, so that they neither delay the merge nor are undone by it.
            // They do not wait for a merge that may be blocked for long.
            self.reshaping = Some("shards are being merged");
            let mut groups = [surviving, absorbed].into_iter();
            let why = groups.find_map(|shard| self.group_blocker(shard));
            blocker = why.map(str::to_owned).or_else(|| {
                let seconds = self.pause_left_s(state.merge_cancelled_at, MERGE_RETRY_MS)?;
                Some(format!("the last merge was cancelled, {seconds} s remain"))
            });
        }

        if let Some(why) = blocker {
            let text = format!(
                "the merge of shard {absorbed_shard_id} into shard {shard_id} waits: {why}"
            );
            self.add_shard_blocker(shard_id, text);
        } else if state.moves.is_empty() && !self.epoch_changes {
            // The command names the epoch of the map for which it was planned. If another step of
            // this plan changed the epoch (`epoch_changes`), the meta group would reject it.
            self.propose_change(MetaCommand::StartMerge(StartMerge {
                shard_id,
                absorbed_shard_id,
                reason: MergeReason::Small,
                epoch: Some(state.map.epoch),
                at: self.observed.now,
            }));
        }
    }

    /// The next merge that the settings ask for, even if it cannot start yet. None if the cluster
    /// needs all its shards. The error says why it keeps more than it needs.
    ///
    /// The narrowest neighbours come first, and of equal ones the leftmost. That undoes the splits
    /// for `shards_min` and for rules.
    pub(super) fn next_merge(&self) -> Result<Option<Neighbours<'a>>, &'static str> {
        let state = self.state;
        let shards = &state.map.shards;
        if shards.len() <= state.shards_target() || state.is_read_only() {
            return Ok(None);
        }
        if self
            .pause_left_s(state.overfull_split_at, MERGE_PAUSE_MS)
            .is_some()
        {
            return Err("a shard was split for its size or load less than ten minutes ago");
        }

        // A pair of neighbours is named by the index of its right shard.
        let neighbours = |right: usize| (&shards[right - 1], &shards[right]);
        let width = |right: usize| shards[right].slots.last.0 - shards[right - 1].slots.first.0;
        let obstacle = |right: usize| self.merge_obstacle(neighbours(right));
        let mut rights: Vec<usize> = (1..shards.len()).collect();
        rights.sort_by_key(|right| width(*right));
        let Some(narrowest) = rights.iter().find(|right| obstacle(**right).is_none()) else {
            // Each pair has an obstacle. Report that of the narrowest one.
            return rights
                .first()
                .and_then(|right| obstacle(*right))
                .map_or(Ok(None), Err);
        };

        // Take the leftmost pair that is as narrow, apart from rounding.
        let width_max = width(*narrowest) + ROUNDING_SLOTS;
        let leftmost = (1..shards.len())
            .find(|right| width(*right) <= width_max && obstacle(*right).is_none());
        Ok(leftmost.map(neighbours))
    }

    /// Why two neighbours should stay apart; none if they may become one shard.
    fn merge_obstacle(&self, (left, right): Neighbours<'_>) -> Option<&'static str> {
        let (settings, rules) = (&self.state.settings, &self.state.rules);
        let (mut size_bytes, mut load) = (0_u64, 0_u64);
        for shard in [left, right] {
            if let Some(observed) = self.observed.shards.get(&shard.shard_id) {
                size_bytes = size_bytes.saturating_add(observed.size_bytes);
                load = load.saturating_add(observed.load_per_second);
            }
        }

        // A limit of 0 means that shards are never split for it.
        let is_large = |is: u64, max: u64| max > 0 && is.saturating_mul(SMALL_PART) >= max;
        if is_large(size_bytes, u64::from(settings.split_size_gib) << 30) {
            return Some("merged shards would have a quarter of split_size_gib or more");
        }
        if is_large(load, u64::from(settings.split_load_commands_per_s)) {
            return Some("merged shards would have a quarter of split_load_commands_per_s or more");
        }
        let differ = rules.nodes_of(left.slots) != rules.nodes_of(right.slots);
        (differ || rules.separate(left.slots, right.slots))
            .then_some("placement rules keep the neighbours apart")
    }

    /// Why a merge cannot start soon; none if it only has to wait for a short time.
    fn merge_blocker(
        &self,
        surviving: &ShardDescriptor,
        absorbed: &ShardDescriptor,
    ) -> Option<String> {
        let state = self.state;
        let archive_blocker = || self.observed.archive_blocker.clone();
        if let Some(why) = self.health_blocker().or_else(archive_blocker) {
            return Some(why);
        }
        let factor = state.settings.replication_factor as usize;
        if surviving.replicas.len() != factor || absorbed.replicas.len() != factor {
            return Some(format!("the shards do not have {factor} replicas yet"));
        }
        if !state.settings.rebalance && surviving.nodes() != absorbed.nodes() {
            return Some("replicas would have to move, and rebalancing is off".to_owned());
        }
        self.target_blocker(surviving, absorbed)
    }

    /// Why the replicas of the right shard cannot move to the nodes of the left one; none if they
    /// can.
    pub(super) fn target_blocker(
        &self,
        surviving: &ShardDescriptor,
        absorbed: &ShardDescriptor,
    ) -> Option<String> {
        let mut targets = surviving.nodes();
        targets.retain(|node| absorbed.replica_on(*node).is_none());
        targets.into_iter().find_map(|node| {
            if self.node_state(node) != Some(NodeState::Active) {
                return Some(format!("node {node} accepts no replicas; uncordon it"));
            }
            self.space_blocker(node, absorbed.shard_id, &NewMoves::default())
        })
    }
}
