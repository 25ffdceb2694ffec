//! Splits and merges the shards of a standby as its source has. Owns no state.
//!
//! A merge comes first: the standby cannot replay the source's merge before it. A split only spreads
//! the data, and follows the source's split.

use carillon_core::ids::ShardId;

use super::Planner;
use crate::map::{MergeReason, MetaCommand, SplitReason, Standby, StartMerge, StartSplit};

impl Planner<'_> {
    pub(super) fn plan_source_shards(&mut self) {
        let state = self.state;
        let Some(wanted) = state.standby.as_ref().and_then(Standby::first_slots) else {
            return;
        };
        if !state.merges.is_empty() || !state.splits.is_empty() || self.epoch_changes {
            return;
        }
        let (epoch, at) = (Some(state.map.epoch), self.observed.now);
        let is_at_rest =
            |id: ShardId| !state.moves.contains_key(&id) && !state.recoveries.contains_key(&id);
        let mut pairs = state.map.shards.iter().zip(state.map.shards.iter().skip(1));
        if let Some((left, right)) = pairs.find(|(_, right)| !wanted.contains(&right.slots.first)) {
            let (shard_id, absorbed_shard_id) = (left.shard_id, right.shard_id);
            let is_moving = !is_at_rest(shard_id) || !is_at_rest(absorbed_shard_id);
            let moving = is_moving.then(|| "one of them is moving".to_owned());
            // A merge that is cancelled at once would start again at once.
            let blocker = moving
                .or_else(|| self.abort_reason(MergeReason::Source, left, right))
                .or_else(|| self.target_blocker(left, right));
            match blocker {
                Some(why) => self.add_shard_blocker(
                    shard_id,
                    format!(
                        "the standby waits to merge shard {absorbed_shard_id} into shard \
                         {shard_id}, as its source has: {why}"
                    ),
                ),
                None => self.propose_change(MetaCommand::StartMerge(StartMerge {
                    shard_id,
                    absorbed_shard_id,
                    reason: MergeReason::Source,
                    epoch,
                    at,
                })),
            }
            return;
        }
        let split = wanted.into_iter().find_map(|slot| {
            let shard = state.map.shard_of(slot)?;
            let is_due = shard.slots.first != slot && is_at_rest(shard.shard_id);
            (is_due && self.group_blocker(shard).is_none()).then_some((shard.shard_id, slot))
        });
        if let Some((shard_id, slot)) = split {
            self.propose_change(MetaCommand::StartSplit(StartSplit {
                shard_id,
                slot,
                reason: SplitReason::Source,
                epoch,
                at,
            }));
        }
    }
}
