//! Splits and merges the shards of a standby, so that they match those of its source cluster. Owns no state.
//!
//! A **standby** is a read-only cluster that replays the logs of another one, its **source**. Each
//! shard of the source must lie within one shard of the standby. `first_slots` are the slots at
//! which the standby's shards should begin.
//!
//! Merges come first, because the standby cannot replay the log of a merged shard before it has merged its
//! own shards. A split is not urgent: it only spreads the data.
//!
//! A merge needs all replicas of both shards. So replicas first move off a node that stays unreachable.

use carillon_types::ids::{NodeId, ShardId};

use super::Planner;
use super::desired::{DesiredMove, DesiredPlacement};
use super::moves::NewMoves;
use crate::map::{
    MergeReason, MetaCommand, MoveReason, NodeState, ShardDescriptor, SplitReason, Standby,
    StartMerge, StartSplit,
};

impl Planner<'_> {
    pub(super) fn plan_source_shards(&mut self) {
        let state = self.state;
        // There are no first slots in a demoted cluster, and during the steps in which shards must
        // not change.
        let Some(source_first_slots) = state.standby.as_ref().and_then(Standby::first_slots) else {
            return;
        };
        // One split or merge runs at a time. After a step that changes the epoch, the commands
        // below would name an old one, and be rejected.
        if !state.merges.is_empty() || !state.splits.is_empty() || self.epoch_changes {
            return;
        }

        let (epoch, at) = (Some(state.map.epoch), self.observed.now);
        let is_at_rest =
            |id: ShardId| !state.moves.contains_key(&id) && !state.recoveries.contains_key(&id);

        if let Some((left, right)) = state.source_merge() {
            let (shard_id, absorbed_shard_id) = (left.shard_id, right.shard_id);
            let is_moving = !is_at_rest(shard_id) || !is_at_rest(absorbed_shard_id);
            let away = self.move_off_absent_node(left, right);
            let away = away.or_else(|| self.move_off_absent_node(right, left));
            if !is_moving && let Some(away) = away {
                self.start_before_merge(&away);
                return;
            }

            let moving = is_moving.then(|| "one of them is moving".to_owned());
            // Check now what would cancel the merge. Otherwise it would start and end in a loop.
            let blocker = moving
                .or_else(|| self.abort_reason(MergeReason::Source, left, right))
                // The right shard's replicas must be able to move to the left one's nodes.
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

        // Split where a shard of the source begins, but none of the standby.
        let split = source_first_slots.into_iter().find_map(|slot| {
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

    /// Whether a standby cannot merge a shard because its replica on this node is unreachable.
    pub(super) fn holds_up_merge(&self, shard_id: ShardId, node: NodeId) -> bool {
        !self.observed.is_up(node) && self.state.awaits_source_merge(shard_id)
    }

    /// The move that takes a shard off a node that is not expected back soon, preferably to a node
    /// of the `other` shard. The replica gets no replacement only if no node can take one.
    fn move_off_absent_node(
        &self,
        shard: &ShardDescriptor,
        other: &ShardDescriptor,
    ) -> Option<DesiredMove> {
        let shard_id = shard.shard_id;
        let from = shard.nodes().into_iter().find(|node| {
            let is_lost = self.node_state(*node) == Some(NodeState::Lost);
            self.holds_up_merge(shard_id, *node) && (is_lost || self.is_unavailable(*node))
        })?;
        let is_new = |node: NodeId| shard.replica_on(node).is_none() && self.observed.is_up(node);
        let all = self.state.node_states.keys().copied();
        let to = other.nodes().into_iter().chain(all).find(|node| {
            let space_blocker = || self.space_blocker(*node, shard_id, &NewMoves::default());
            is_new(*node) && self.accepts_more(*node) && space_blocker().is_none()
        });
        // Fewer replicas help only if the other shard can end up on the same nodes. So it must have
        // no reachable node that this one lacks. A shard always keeps a majority of the factor.
        let may_shrink =
            self.state.may_shrink_for_merge(shard) && !other.nodes().into_iter().any(is_new);
        (to.is_some() || may_shrink).then_some(DesiredMove {
            shard_id,
            to,
            from: Some(from),
            reason: MoveReason::Merge,
        })
    }

    /// Starts a move of `move_off_absent_node`, or reports why it waits.
    fn start_before_merge(&mut self, away: &DesiredMove) {
        // This runs before the solver and before `plan_new_moves`. So the plan has no other new
        // moves and no desired placement yet, and the defaults stand for both.
        let mut new_moves = NewMoves::default();
        match self.move_blocker(away, &new_moves) {
            Some(blocker) => self.add_blocker(blocker.node_id, blocker.shard_id, blocker.text),
            None => {
                self.propose_move(away, &DesiredPlacement::default(), &mut new_moves);
                // The move raises the map's epoch, so further moves of this plan would be rejected.
                self.epoch_changes = true;
            }
        }
    }
}
