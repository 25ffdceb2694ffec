//! Splits shards for placement rules, for the minimum number of shards, and for their size or load.
//! Advances running splits. Owns no state.
//!
//! A split gives the last **slots** of a shard, the hash values of ids, to a new shard on the same
//! nodes. A shard is **overfull** if it exceeds the limit of size or load. A **survivor** is the
//! one replica from which an operator recovers a shard that has lost its quorum.
//!
//! Invariants: a split finishes only when the new shard has a leader, or its survivor has data,
//! which proves that the group has applied the split; automatic splits happen one at a time; a split
//! for size or load starts only when the observed loads are newer than the last split or merge.
//!
//! A rule may *isolate* a slot in a shard of its own. The shards that this adds count against
//! neither `shards_min` nor `shards_max`: `shards_target` adds them, and `shards_counted` subtracts
//! them. `observed.shards` has only the shards with a leader.

use std::cmp::Reverse;

use carillon_types::ids::ShardId;

use super::{PlannedSplit, Planner, SPLIT_PAUSE_MS, Step};
use crate::map::{FinishSplit, MetaCommand, ShardDescriptor, SplitReason, StartSplit};

impl Planner<'_> {
    pub(super) fn plan_running_splits(&mut self) {
        let state = self.state;
        for (shard_id, split) in &state.splits {
            let new_shard_id = split.new_shard_id;
            // If the old shard was recovered during the split, the new one has a single survivor. That
            // replica elects no leader before its own recovery, so it only has to run as a voter.
            let is_applied = match state.survivor_of(split) {
                // The split waits until the recovery of the old shard has ended.
                Some(_) if state.recoveries.contains_key(shard_id) => continue,
                Some(survivor) => self.observed.voters.contains(&survivor.replica_id),
                None => self.observed.shards.contains_key(&new_shard_id),
            };
            if is_applied {
                let at = self.observed.now;
                self.propose_change(MetaCommand::FinishSplit(FinishSplit { new_shard_id, at }));
            } else if let Some(observed) = self.observed.shards.get(shard_id) {
                let leader = observed.leader;
                self.plan.steps.push(Step::Split {
                    shard_id: *shard_id,
                    leader,
                    new_shard_id,
                });
            } else {
                let text = format!(
                    "the split of shard {shard_id} waits: the shard has no leader; restart \
                     its unreachable nodes, or recover it"
                );
                self.add_shard_blocker(*shard_id, text);
            }
        }
    }

    pub(super) fn plan_new_split(&mut self) {
        let state = self.state;
        let Some(PlannedSplit {
            shard_id,
            slot,
            reason,
        }) = self.next_split()
        else {
            return;
        };
        // Optional moves and merges wait for these splits, which follow each other without a pause.
        // A split of an overfull shard may wait for minutes, and does not hold them up.
        if !reason.is_overfull() {
            self.reshaping = Some("shards are being split");
        }
        // A split names the map's epoch. It would be rejected after a step of this plan that
        // changes the epoch.
        if !state.splits.is_empty() || self.epoch_changes {
            return;
        }

        if let Some(why) = self.split_blocker(shard_id, reason) {
            let text = format!("the split of shard {shard_id} ({reason}) waits: {why}");
            self.add_shard_blocker(shard_id, text);
            return;
        }
        self.propose_change(MetaCommand::StartSplit(StartSplit {
            shard_id,
            slot,
            reason,
            epoch: Some(state.map.epoch),
            at: self.observed.now,
        }));
    }

    /// The next split that the rules or the settings ask for, even if it cannot start yet.
    pub(super) fn next_split(&self) -> Option<PlannedSplit> {
        let state = self.state;
        // Shard ids are never reused. A read-only cluster does not choose its own splits.
        if state.shard_ids_left() == 0 || state.is_read_only() {
            return None;
        }
        let for_rule = state.rules.iter().find_map(|rule| {
            let shard = state.map.shard_of(rule.slot())?;
            Some(PlannedSplit {
                shard_id: shard.shard_id,
                slot: state.rules.required_split(shard.slots)?,
                reason: SplitReason::Rule,
            })
        });
        if for_rule.is_some() {
            return for_rule;
        }

        let (shard, reason) = if state.map.shards.len() < state.shards_target() {
            // Halving the widest shard first gives even ranges when the number doubles.
            let shards = state.map.shards.iter();
            let widest =
                shards.min_by_key(|shard| Reverse(shard.slots.last.0 - shard.slots.first.0));
            (widest?, SplitReason::ShardsMin)
        } else if state.shards_counted() < state.settings.shards_max {
            self.most_overfull()?
        } else {
            return None;
        };
        Some(PlannedSplit {
            shard_id: shard.shard_id,
            slot: shard.slots.middle()?,
            reason,
        })
    }

    /// The shard that exceeds a limit of size or load the most.
    pub(super) fn most_overfull(&self) -> Option<(&ShardDescriptor, SplitReason)> {
        let overfull = self.state.map.shards.iter().filter_map(|shard| {
            let (reason, excess) = self.overfull(shard)?;
            Some((shard, reason, excess))
        });
        let most = overfull.max_by_key(|(shard, _, excess)| (*excess, shard.shard_id));
        most.map(|(shard, reason, _)| (shard, reason))
    }

    /// The limit that the shard exceeds, and its usage in thousandths of that limit.
    fn overfull(&self, shard: &ShardDescriptor) -> Option<(SplitReason, u64)> {
        // A shard with one slot cannot be split.
        shard.slots.middle()?;
        let observed = self.observed.shards.get(&shard.shard_id)?;
        let settings = &self.state.settings;
        // A limit of 0 turns these splits off.
        let excess =
            |is: u64, max: u64| (max > 0 && is > max).then(|| is.saturating_mul(1_000) / max);
        let size_max = u64::from(settings.split_size_gib) << 30;
        let load_max = u64::from(settings.split_load_commands_per_s);
        let size = excess(observed.size_bytes, size_max).map(|excess| (SplitReason::Size, excess));
        let load =
            excess(observed.load_per_second, load_max).map(|excess| (SplitReason::Load, excess));
        size.into_iter()
            .chain(load)
            .max_by_key(|(_, excess)| *excess)
    }

    /// Why the split cannot start now; none if it can.
    fn split_blocker(&self, shard_id: ShardId, reason: SplitReason) -> Option<String> {
        let shard = self.state.map.shard(shard_id)?;
        if self.state.moves.contains_key(&shard_id) {
            return Some("it is moving".to_owned());
        }
        if self.state.merge_of(shard_id).is_some() {
            return Some("it is being merged".to_owned());
        }
        if let Some(why) = self.group_blocker(shard) {
            return Some(why.to_owned());
        }
        if reason.is_overfull() {
            // Loads are averages, so they are too high just after a split. After the pause the
            // split starts even if a replica lags.
            let seconds = self.pause_left_s(self.state.last_split_at, SPLIT_PAUSE_MS)?;
            return Some(format!("the last split was recent, {seconds} s remain"));
        }
        // The other splits are not urgent. A shard cannot move while it splits, so a split would
        // delay the repair of a weak replica.
        let observed = self.observed.shards.get(&shard_id)?;
        let weak = shard.replicas.iter().find(|replica| {
            !observed.is_caught_up(**replica) || !self.observed.stays_up(replica.node_id)
        });
        weak.map(|replica| format!("node {} lags or is unreachable", replica.node_id))
    }
}
