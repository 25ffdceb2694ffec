//! Advances running merges. Owns no state.
//!
//! The left shard of a merge survives, and absorbs the right one, which has the higher slots.
//!
//! A merge moves the right shard's replicas to the left shard's nodes, prepares the right shard,
//! persists its state on all its nodes, and merges it into the left shard. Clients of the right
//! shard wait from the preparation until the map names the new owner of its slots. So a shard is
//! prepared only when nothing blocks the merge, and it is released if the merge takes too long.
//!
//! Invariants: a merge is committed only after every replica of the right shard has persisted
//! its state; a merge ends in the map only after the left shard's group has committed it.
//!
//! A *prepared* shard accepts no changes. Each plan derives its steps from the map and the observed
//! shards, so it repeats a step until the effect is observed. A *blocker* is a text that tells
//! operators why something waits. `observed.shards` has only the shards with a leader.

use carillon_types::ids::{NodeId, Replica};

use super::moves::NewMoves;
use super::{Planner, Step};
use crate::map::{
    CancelMerge, CommitMerge, FinishMerge, FinishMergeCancel, Merge, MergeReason, MergeStep,
    MetaCommand, MoveReason, NodeState, PrepareMerge, ShardDescriptor, StartMove,
};

/// How long a shard may stay prepared until the merge is committed, in milliseconds. Then it is
/// released. A larger value lets slower disks finish, but makes clients wait longer.
pub const MERGE_PREPARE_MS_MAX: i64 = 3_000;

impl Planner<'_> {
    pub(super) fn plan_running_merges(&mut self) {
        let state = self.state;
        for merge in state.merges.values() {
            let Some((surviving, absorbed)) = state.merging(merge) else {
                continue;
            };
            match merge.step {
                MergeStep::Colocating => self.plan_colocating(merge, surviving, absorbed),
                MergeStep::Preparing => self.plan_preparing(merge, surviving, absorbed),
                MergeStep::Committing => self.plan_committing(merge),
                MergeStep::RollingBack => self.plan_rolling_back(merge),
            }
        }
    }

    /// Moves the absorbed shard to the nodes of the surviving one, a replica at a time, and then prepares it.
    fn plan_colocating(
        &mut self,
        merge: &Merge,
        surviving: &ShardDescriptor,
        absorbed: &ShardDescriptor,
    ) {
        if let Some(why) = self.abort_reason(merge.reason, surviving, absorbed) {
            self.cancel_merge(merge, &why);
            return;
        }
        if let Some(running) = self.state.moves.get(&absorbed.shard_id) {
            let text = format!(
                "the merge of shard {} into shard {} waits for move {}",
                merge.absorbed_shard_id, merge.shard_id, running.move_id
            );
            self.add_shard_blocker(absorbed.shard_id, text);
            return;
        }
        let blocker = [surviving, absorbed].into_iter().find_map(|shard| {
            let why = self.group_blocker(shard)?;
            Some((shard.shard_id, why))
        });
        if let Some((shard_id, why)) = blocker {
            let text = format!(
                "the merge of shard {} into shard {} waits for shard {shard_id}: {why}",
                merge.absorbed_shard_id, merge.shard_id
            );
            self.add_shard_blocker(shard_id, text);
            return;
        }

        let (surviving_nodes, absorbed_nodes) = (surviving.nodes(), absorbed.nodes());
        if surviving_nodes == absorbed_nodes {
            // The log archive must record the merge, so the proposal would fail now. Each proposal
            // sets `epoch_changes`, so one that fails in each plan would keep all moves and splits
            // from starting.
            if let Some(why) = &self.observed.archive_blocker {
                let text = format!(
                    "the merge of shard {} into shard {} waits: {why}",
                    merge.absorbed_shard_id, merge.shard_id
                );
                self.add_shard_blocker(merge.shard_id, text);
                return;
            }
            self.propose_change(MetaCommand::PrepareMerge(PrepareMerge {
                merge_id: merge.merge_id,
                at: self.observed.now,
            }));
            return;
        }

        // `abort_reason` has checked that the shards have equally many replicas. Their nodes
        // differ, so both searches find one.
        let to = surviving_nodes
            .iter()
            .find(|node| !absorbed_nodes.contains(node))
            .copied();
        let from = absorbed_nodes
            .iter()
            .find(|node| !surviving_nodes.contains(node))
            .copied();
        self.colocate(merge, absorbed, to, from);
    }

    /// Moves one replica of the right shard to a node of the left one. The move names the map's
    /// epoch, so it waits for the next plan if this one changes the epoch.
    fn colocate(
        &mut self,
        merge: &Merge,
        absorbed: &ShardDescriptor,
        to: Option<NodeId>,
        from: Option<NodeId>,
    ) {
        if self.epoch_changes {
            return;
        }
        let shard_id = absorbed.shard_id;
        if let Some(to) = to
            && self.node_state(to) != Some(NodeState::Active)
        {
            self.cancel_merge(merge, &format!("node {to} accepts no replicas"));
            return;
        }
        // The empty `NewMoves` counts no other move of this plan. There is none, because a move
        // would have set `epoch_changes`.
        let space_blocker =
            to.and_then(|to| self.space_blocker(to, shard_id, &NewMoves::default()));
        if let Some(why) = space_blocker {
            let text = format!(
                "the merge of shard {shard_id} into shard {} waits: {why}; or cancel the merge",
                merge.shard_id
            );
            self.add_shard_blocker(shard_id, text);
            return;
        }

        // If the preferred leader's replica moves, the preference moves with it.
        let leader = absorbed.preferred_leader;
        let preferred_leader = to.filter(|_| from == Some(leader)).unwrap_or(leader);
        self.propose_change(MetaCommand::StartMove(StartMove {
            shard_id,
            to,
            from,
            preferred_leader,
            reason: MoveReason::Merge,
            epoch: self.state.map.epoch,
            at: self.observed.now,
        }));
    }

    /// Stops the changes of the right shard, and commits the merge once all its replicas have their
    /// state on disk. A majority is not enough: each replica of the left shard takes the data from
    /// its own node.
    fn plan_preparing(
        &mut self,
        merge: &Merge,
        surviving: &ShardDescriptor,
        absorbed: &ShardDescriptor,
    ) {
        let merge_id = merge.merge_id;
        let prepared_ms = self.observed.now.0.saturating_sub(merge.step_since.0);
        if prepared_ms > MERGE_PREPARE_MS_MAX {
            self.cancel_merge(merge, "the preparation takes too long");
            return;
        }
        if let Some(why) = self.abort_reason(merge.reason, surviving, absorbed) {
            self.cancel_merge(merge, &why);
            return;
        }
        let Some(observed) = self.observed.shards.get(&absorbed.shard_id) else {
            self.add_no_leader_blocker(merge, absorbed);
            return;
        };

        let is_persisted = |replica: &Replica| {
            self.observed.prepared_replicas.get(&replica.replica_id) == Some(&merge_id)
        };
        if absorbed.replicas.iter().all(is_persisted) {
            let at = self.observed.now;
            self.propose_change(MetaCommand::CommitMerge(CommitMerge { merge_id, at }));
            return;
        }

        // Steps run in order, so one plan does both, which shortens the wait of the clients.
        if observed.merge_state.prepared_by != Some(merge_id) {
            self.plan.steps.push(Step::PrepareMerge {
                shard_id: absorbed.shard_id,
                leader: observed.leader,
                merge_id,
            });
        }
        self.plan.steps.push(Step::PersistPreparedMerge {
            shard_id: absorbed.shard_id,
            nodes: absorbed.nodes(),
            merge_id,
        });
    }

    /// Makes the left shard take over the slots, and then updates the map. This is never cancelled.
    fn plan_committing(&mut self, merge: &Merge) {
        let merge_id = merge.merge_id;
        let Some(observed) = self.observed.shards.get(&merge.shard_id) else {
            let shard_id = merge.shard_id;
            let text = format!(
                "the merge of shard {} into shard {shard_id} waits: shard {shard_id} has no \
                 leader; restart its unreachable nodes",
                merge.absorbed_shard_id
            );
            self.add_shard_blocker(shard_id, text);
            return;
        };
        // `absorbed` is the last merge that the shard has applied, and merge ids only grow.
        if observed.merge_state.absorbed >= merge_id {
            let at = self.observed.now;
            self.propose_change(MetaCommand::FinishMerge(FinishMerge { merge_id, at }));
            return;
        }
        self.plan.steps.push(Step::CommitMerge {
            shard_id: merge.shard_id,
            leader: observed.leader,
            merge_id,
        });
    }

    fn plan_rolling_back(&mut self, merge: &Merge) {
        let merge_id = merge.merge_id;
        let shard_id = merge.absorbed_shard_id;
        let Some(observed) = self.observed.shards.get(&shard_id) else {
            let text = format!(
                "the merge of shard {shard_id} is being rolled back, but the shard has no \
                 leader; restart its unreachable nodes"
            );
            self.add_shard_blocker(shard_id, text);
            return;
        };
        // That the shard is not prepared proves too little: a late `PrepareMerge` may still arrive.
        // The shard ignores it only after it has seen this merge's id.
        if observed.merge_state.seen >= merge_id && observed.merge_state.prepared_by.is_none() {
            let at = self.observed.now;
            self.propose_change(MetaCommand::FinishMergeCancel(FinishMergeCancel {
                merge_id,
                at,
            }));
            return;
        }
        self.plan.steps.push(Step::RollbackMerge {
            shard_id,
            leader: observed.leader,
            merge_id,
        });
    }

    fn add_no_leader_blocker(&mut self, merge: &Merge, shard: &ShardDescriptor) {
        let text = format!(
            "the merge of shard {} into shard {} waits: shard {} has no leader; restart its \
             unreachable nodes",
            merge.absorbed_shard_id, merge.shard_id, shard.shard_id
        );
        self.add_shard_blocker(shard.shard_id, text);
    }

    fn cancel_merge(&mut self, merge: &Merge, why: &str) {
        let text = format!(
            "the merge of shard {} into shard {} is cancelled: {why}",
            merge.absorbed_shard_id, merge.shard_id
        );
        self.add_shard_blocker(merge.shard_id, text);
        self.propose_change(MetaCommand::CancelMerge(CancelMerge {
            merge_id: merge.merge_id,
            at: self.observed.now,
        }));
    }

    /// Why a merge should be cancelled, if that is still possible; none if it should continue.
    pub(super) fn abort_reason(
        &self,
        reason: MergeReason,
        surviving: &ShardDescriptor,
        absorbed: &ShardDescriptor,
    ) -> Option<String> {
        let state = self.state;
        // `Small` is an automatic merge. `Source` repeats a merge of a standby's source cluster,
        // which the standby needs to replay further, so no rule can prevent it.
        if reason == MergeReason::Small && state.map.shards.len() <= state.shards_target() {
            return Some("the cluster needs all its shards again".to_owned());
        }
        if reason != MergeReason::Source && state.rules.separate(surviving.slots, absorbed.slots) {
            return Some("a placement rule keeps the shards apart".to_owned());
        }
        if surviving.replicas.len() != absorbed.replicas.len() {
            return Some("the shards have different numbers of replicas".to_owned());
        }

        // A merge needs every replica of both shards, so each of their nodes must stay up.
        let nodes = surviving.nodes().into_iter().chain(absorbed.nodes());
        for node in nodes {
            match self.node_state(node) {
                Some(NodeState::Active | NodeState::Cordoned) => {}
                Some(node_state) => return Some(format!("node {node} is {node_state}")),
                None => return Some(format!("node {node} was removed")),
            }
            if !self.observed.stays_up(node) {
                return Some(format!("node {node} is unreachable or stopping"));
            }
        }
        None
    }
}
