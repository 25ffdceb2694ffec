//! Steps of the controller. They arrive late, twice or never.

use carillon_control::controller::Step;
use carillon_control::map::META_SHARD;
use carillon_types::{NodeId, ReplicaId, ShardId};

use super::{World, meta_member};
use crate::controller::group::{Group, ReplicaKey};

/// The maximum delay of a step, in ticks.
const DELAY_TICKS_MAX: u64 = 30;

impl World {
    pub(super) fn send(&mut self, step: Step) {
        let mut due = self.now + self.rng.below(2);
        if !self.faulty && step.is_merge_step() {
            // A tick is a third of the time for which a shard may be prepared.
            due = self.now;
        }
        if self.faulty {
            if self.rng.chance(8) {
                return;
            }
            if self.rng.chance(15) {
                due += self.rng.below(DELAY_TICKS_MAX);
            }
            if self.rng.chance(10) {
                let again = due + self.rng.below(DELAY_TICKS_MAX);
                self.in_flight.push((again, step.clone()));
            }
        }
        self.in_flight.push((due, step));
    }

    pub(super) fn deliver(&mut self) {
        let now = self.now;
        let (mut due, later): (Vec<_>, Vec<_>) = std::mem::take(&mut self.in_flight)
            .into_iter()
            .partition(|(at, _)| *at <= now);
        self.in_flight = later;
        if self.faulty && self.rng.chance(20) {
            due.reverse();
        }
        for (_, step) in due {
            self.execute(step);
        }
    }

    fn execute(&mut self, step: Step) {
        self.note(|| format!("{step:?}"));
        if let Some(shard_id) = shard_of(&step)
            && !self.groups.contains_key(&shard_id)
        {
            // The shard was absorbed by a merge.
            return;
        }
        match step {
            Step::Propose(command) => {
                if self.meta.leader.is_some() {
                    self.apply(command);
                }
            }
            Step::AddLearner {
                shard_id,
                replica,
                config,
                ..
            } => {
                let running = self.state.moves.get(&shard_id);
                let running = running.filter(|running| running.is_active());
                if running.and_then(|running| running.add) != Some(replica) {
                    self.late_learners.insert(replica.replica_id);
                }
                self.group(shard_id).add_learner(replica.into(), config);
            }
            Step::ChangeVoters {
                shard_id,
                voters,
                config,
                ..
            } => {
                let voters = voters.into_iter().map(ReplicaKey::from).collect();
                self.group(shard_id).change_voters(voters, config);
            }
            Step::RemoveLearner {
                shard_id,
                replica,
                config,
                ..
            } => {
                self.group(shard_id).remove_learner(replica.into(), config);
            }
            Step::Split {
                shard_id,
                new_shard_id,
                ..
            } => self.split(shard_id, new_shard_id),
            Step::PrepareMerge { .. }
            | Step::PersistPreparedMerge { .. }
            | Step::RollbackMerge { .. }
            | Step::CommitMerge { .. } => self.merge_step(step),
            Step::TransferLeader { shard_id, from, to } => self.transfer(shard_id, from, to),
            Step::MetaAddLearner { node_id, config } => {
                self.meta.add_learner(meta_member(node_id), config);
            }
            Step::MetaChangeVoters { voters, config } => {
                let voters = voters.into_iter().map(meta_member).collect();
                self.meta.change_voters(voters, config);
            }
            Step::MetaRemoveLearner { node_id, config } => {
                self.meta.remove_learner(meta_member(node_id), config);
            }
        }
    }

    /// Splits a shard if its group has a leader. The new group exists from then on.
    fn split(&mut self, shard_id: ShardId, new_shard_id: ShardId) {
        if self.group(shard_id).leader.is_none() {
            return;
        }
        let running = self.state.splits.get(&shard_id);
        let Some(split) = running.filter(|split| split.new_shard_id == new_shard_id) else {
            return;
        };
        if self.groups.contains_key(&new_shard_id) {
            return;
        }
        let replicas = split.replicas.clone();
        let group = Group::new(replicas.iter().copied(), false);
        self.groups.insert(new_shard_id, group);
        // Each host with a replica of the old shard gets a replica of the new one.
        for replica in replicas {
            let at = self.by_node[&replica.node_id];
            let host = &mut self.hosts[at];
            let (first, last) = ((shard_id, ReplicaId(0)), (shard_id, ReplicaId(u64::MAX)));
            if !host.gone && host.replicas.range(first..=last).next().is_some() {
                host.replicas.insert((new_shard_id, replica.replica_id));
                self.ids.created(replica.replica_id);
            }
        }
    }

    fn group(&mut self, shard_id: ShardId) -> &mut Group {
        self.groups.get_mut(&shard_id).expect("the group exists")
    }

    fn transfer(&mut self, shard_id: ShardId, from: NodeId, to: NodeId) {
        let reaches = self.reaches(to);
        if shard_id == META_SHARD {
            if self
                .meta
                .leader
                .is_some_and(|leader| leader.node_id == from)
            {
                self.meta.transfer(to, |_| reaches);
            }
            return;
        }
        let mut groups = std::mem::take(&mut self.groups);
        let group = groups.get_mut(&shard_id).expect("the group exists");
        if group.leader.is_some_and(|leader| leader.node_id == from) {
            group.transfer(to, |replica| self.serves(shard_id, replica));
        }
        self.groups = groups;
    }
}

/// Returns the shard that a step changes.
fn shard_of(step: &Step) -> Option<ShardId> {
    match step {
        Step::AddLearner { shard_id, .. }
        | Step::ChangeVoters { shard_id, .. }
        | Step::RemoveLearner { shard_id, .. }
        | Step::Split { shard_id, .. }
        | Step::PrepareMerge { shard_id, .. }
        | Step::PersistPreparedMerge { shard_id, .. }
        | Step::RollbackMerge { shard_id, .. }
        | Step::CommitMerge { shard_id, .. } => Some(*shard_id),
        Step::TransferLeader { shard_id, .. } => Some(*shard_id).filter(|id| *id != META_SHARD),
        Step::Propose(_)
        | Step::MetaAddLearner { .. }
        | Step::MetaChangeVoters { .. }
        | Step::MetaRemoveLearner { .. } => None,
    }
}
