//! Moves operations to another lane when a split or merge moves their slots to another shard.
//!
//! The order of the steps makes this safe: first the new lane stops, then the routing changes, then
//! the old lane is told. Operations that enter the old lane check the routing under the lane's
//! lock. So operations after the change go to the new lane and wait there, and earlier ones are
//! handed over in front of them.
//!
//! A *slot* is the hash of an id, and the *routing* maps each slot to its shard. A *lane* is the
//! ordered queue of operations for one shard. It stops when its `route`, the known leader, is
//! `None`. It chooses no new one while `awaited_handovers` is above 0. Invariant: the operations of
//! a slot reach the leaders in the order of their submission.
//!
//! An operation is *in flight* once it is sent, and *settled* once the leader has answered. A
//! settled one is completed, or has *failed* and must be sent again. `flow` lets a lane do its next
//! work, and `finish` passes results to the callers after the lane's lock is released.

use std::collections::BTreeMap;
use std::collections::VecDeque;

use carillon_core::ids::ShardId;

use crate::operation::OperationError;
use crate::router::Router;
use crate::router::lane::{
    CompletedOperations, Lane, LaneState, Operation, OperationScope, finish, retract,
};

impl Router {
    /// Applies the routing of the current map, unless the previous change is still in progress.
    /// Returns the shards that gained slots. They do not know the subscribers on this node yet.
    pub fn reroute(&self) -> Vec<ShardId> {
        let _one = self.rerouting.lock();
        let lanes = self.lanes.read().clone();
        // A handover is still pending. `hand_over` requests this call again when it is done.
        if lanes
            .iter()
            .any(|lane| !lane.state.lock().handover_targets.is_empty())
        {
            return Vec::new();
        }

        let (now, next) = (self.cluster.routing(), self.cluster.next_routing());
        // Both lists have the shard of each slot. A move is a pair of an old and a new shard.
        let mut moves: Vec<(ShardId, ShardId)> = now
            .iter()
            .zip(next.iter())
            .filter(|(from, to)| from != to)
            .map(|(from, to)| (*from, *to))
            .collect();
        moves.sort_unstable();
        moves.dedup();
        if moves.is_empty() {
            return Vec::new();
        }

        // Stop the new lanes first, so that new operations cannot overtake those in the old lanes.
        for (_, to) in &moves {
            let lane = self.lane(*to);
            let mut state = lane.state.lock();
            state.awaited_handovers += 1;
            state.route = None;
        }

        self.cluster.set_routing(next);

        // Each old lane hands over now, or when its operations in flight have settled.
        let mut gained = Vec::new();
        for of_shard in moves.chunk_by(|one, other| one.0 == other.0) {
            let from = of_shard[0].0;
            // A shard without slots was absorbed by its neighbour.
            let merged = !self.cluster.is_routed(from);
            let targets = of_shard.iter().map(|(_, to)| *to);
            for to in targets.clone() {
                tracing::info!(
                    shard = from.0,
                    new_shard = to.0,
                    "slots moved to another shard"
                );
                gained.push(to);
            }

            let lane = self.lane(from);
            let mut completed = CompletedOperations::new();
            {
                let mut state = lane.state.lock();
                // The lane needs all targets at once: a handover sorts all waiting operations.
                state.handover_targets.extend(targets);
                state.route = None;
                if merged {
                    // The merged shard never applies commands again. It either executed the
                    // operations in flight before the merge, then the absorbing shard has their
                    // numbers and skips them, or it will never execute them.
                    // So the lane need not wait for their answers, and marks them as failed.
                    retract(&mut state);
                }
                self.flow(&lane, &mut state, &mut completed);
            }
            finish(completed);
        }

        gained.dedup();
        gained
    }

    /// Whether the shard can no longer answer operations about several slots, because its neighbour
    /// has absorbed it.
    pub(super) fn is_absorbed_for(&self, shard: ShardId, scope: OperationScope) -> bool {
        matches!(scope, OperationScope::Slots { .. }) && !self.cluster.is_routed(shard)
    }

    /// Hands over operations whose slots belong to other lanes, once nothing is in flight.
    pub(super) fn hand_over(
        &self,
        lane: &Lane,
        state: &mut LaneState,
        completed: &mut CompletedOperations,
    ) {
        // A lane that awaits operations hands over only after it has them, because some may have to
        // move on.
        if state.handover_targets.is_empty() || state.unsettled > 0 || state.awaited_handovers > 0 {
            return;
        }
        // Failed operations must follow their slots, too, so they join the waiting ones first.
        state.requeue_failed();

        // Sort the operations: each stays, follows its slot, or returns to its caller.
        let now = self.routing_version();
        let mut remaining = VecDeque::new();
        let mut moved: BTreeMap<ShardId, Vec<Operation>> = BTreeMap::new();
        for operation in state.waiting.drain(..) {
            match operation.scope {
                OperationScope::Slot(slot) => match self.shard_of(slot) {
                    owner if owner == lane.shard => remaining.push_back(operation),
                    owner => moved.entry(owner).or_default().push(operation),
                },
                // Its slots may be in several shards now, so only the caller can divide it.
                OperationScope::Slots { version } if version < now => {
                    completed.push((operation.sink, Err(OperationError::Moved)));
                }
                scope if self.is_absorbed_for(lane.shard, scope) => {
                    completed.push((operation.sink, Err(OperationError::Moved)));
                }
                // Built with the current routing: the leader decides whether it has all slots.
                OperationScope::Slots { .. } | OperationScope::Meta => {
                    remaining.push_back(operation)
                }
            }
        }
        state.waiting = remaining;
        // The lane may choose a route again at once.
        state.retry_at = None;

        // The moved operations are older than those that wait in the new lane, so they go in front.
        for to in std::mem::take(&mut state.handover_targets) {
            let target = self.lane(to);
            // The lock of the old lane is still held. Code that locks two lanes always locks the
            // one that hands over first.
            let mut target_state = target.state.lock();
            for operation in moved.remove(&to).unwrap_or_default().into_iter().rev() {
                target_state.waiting.push_front(operation);
            }
            self.entered.notify_one();
            debug_assert!(
                target_state.awaited_handovers > 0 && target_state.route.is_none(),
                "the new lane is stopped until the handover"
            );
            target_state.awaited_handovers -= 1;
            target_state.retry_at = None;
            self.flow(&target, &mut target_state, completed);
        }
        debug_assert!(
            moved.is_empty(),
            "slots moved to a lane that is no handover target"
        );

        // Another change of the routing may have waited for this one.
        self.cluster.request_reroute();
    }
}
