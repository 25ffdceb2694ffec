//! The model of merges: shards are prepared, rolled back and absorbed, and hosts persist prepared
//! merges on their disks.

use carillon_control::controller::Step;
use carillon_control::map::MergeStep;
use carillon_types::merge::MergeId;
use carillon_types::{NodeId, ReplicaId, ShardId};

use crate::controller::group::Group;
use crate::controller::invariants;
use crate::controller::world::World;

/// The shard that absorbed another one, and the entry of its log that committed the merge.
#[derive(Clone, Copy, Debug)]
pub struct CommittedMerge {
    pub by: ShardId,
    pub entry: u64,
}

impl World {
    /// Executes one step of a merge.
    pub fn merge_step(&mut self, step: Step) {
        match step {
            Step::PrepareMerge {
                shard_id,
                leader,
                merge_id,
            } => {
                if self.knows(leader, merge_id, MergeStep::Preparing) {
                    self.commit(shard_id, leader, |group| group.prepare_merge(merge_id));
                }
            }
            Step::PersistPreparedMerge {
                shard_id,
                nodes,
                merge_id,
            } => {
                for node in nodes {
                    if !self.faulty || self.rng.chance(85) {
                        self.persist_prepared_merge(shard_id, node, merge_id);
                    }
                }
            }
            Step::RollbackMerge {
                shard_id,
                leader,
                merge_id,
            } => {
                if self.knows(leader, merge_id, MergeStep::RollingBack) {
                    self.commit(shard_id, leader, |group| group.rollback_merge(merge_id));
                }
            }
            Step::CommitMerge {
                shard_id,
                leader,
                merge_id,
            } => {
                if self.knows(leader, merge_id, MergeStep::Committing) {
                    self.commit_merge(shard_id, leader, merge_id);
                }
            }
            other => unreachable!("{other:?} is not a step of a merge"),
        }
    }

    /// Returns whether the merge is at `step` in the node's own copy of the meta group's state.
    /// Nodes check this before they act.
    fn knows(&self, node: NodeId, merge_id: MergeId, step: MergeStep) -> bool {
        let view = self.host(node).map(|host| &host.view);
        let merge = view.and_then(|view| view.merge(merge_id));
        merge.is_some_and(|merge| merge.step == step)
    }

    /// Commits an entry of the shard's group if `leader` is its leader, and applies `what` to the
    /// group.
    fn commit(&mut self, shard_id: ShardId, leader: NodeId, what: impl FnOnce(&mut Group)) -> bool {
        let mut groups = std::mem::take(&mut self.groups);
        let group = groups.get_mut(&shard_id);
        let done = group.is_some_and(|group| {
            let leads = group
                .leader
                .is_some_and(|replica| replica.node_id == leader);
            let done = leads && group.commit_now(|replica| self.serves(shard_id, replica));
            if done {
                what(group);
            }
            done
        });
        self.groups = groups;
        done
    }

    fn persist_prepared_merge(&mut self, shard_id: ShardId, node: NodeId, merge_id: MergeId) {
        let Some(replica) = self.replica_here(shard_id, node) else {
            return;
        };
        let prepared = self.groups.get(&shard_id).is_some_and(|group| {
            group.merge_state.prepared_by == Some(merge_id)
                && group.has(replica) >= group.prepared_entry
        });
        if prepared && self.reaches(node) {
            let at = self.by_node[&node];
            self.hosts[at].prepared_replicas.insert(replica, merge_id);
        }
    }

    fn replica_here(&self, shard_id: ShardId, node: NodeId) -> Option<ReplicaId> {
        let host = self.host(node)?;
        let mut replicas = host.replicas.iter();
        let found = replicas.rfind(|(shard, _)| *shard == shard_id)?;
        Some(found.1)
    }

    fn commit_merge(&mut self, shard_id: ShardId, leader: NodeId, merge_id: MergeId) {
        let Some(merge) = self.state.merge(merge_id).cloned() else {
            return;
        };
        if self.groups[&shard_id].merge_state.absorbed >= merge_id {
            return;
        }
        let goes = merge.absorbed_shard_id;
        if self.commit(shard_id, leader, |group| {
            group.merge_state.absorbed = merge_id
        }) {
            let group = &self.groups[&shard_id];
            let entry = group.entries;
            for member in group.effective().members() {
                invariants::merges::may_commit(self, &member, goes, merge_id);
            }
            let committed = CommittedMerge {
                by: shard_id,
                entry,
            };
            self.merged.insert(goes, committed);
        }
    }

    /// Returns the prepared merges that reachable nodes report to the controller as persisted.
    pub fn prepared_replicas(&self) -> impl Iterator<Item = (ReplicaId, MergeId)> + '_ {
        let hosts = self.hosts.iter().filter(|host| host.reachable());
        hosts.flat_map(|host| {
            let persisted = host
                .prepared_replicas
                .iter()
                .map(|(id, merge)| (*id, *merge));
            persisted.filter(|(replica, merge)| {
                // A replica reports the merge until it applies the rollback.
                self.groups
                    .values()
                    .filter(|group| group.has.contains_key(replica))
                    .all(|group| {
                        group.merge_state.prepared_by == Some(*merge)
                            || group.has(*replica) < group.rolled_back_entry
                    })
            })
        })
    }

    /// Returns whether the node must retain its replica of an absorbed shard. It must until its
    /// replica of the surviving shard has applied the merge.
    pub fn is_needed_for_merge(&self, shard_id: ShardId, node: NodeId) -> bool {
        let Some(committed) = self.merged.get(&shard_id) else {
            return false;
        };
        let Some(replica) = self.replica_here(committed.by, node) else {
            return false;
        };
        let group = self.groups.get(&committed.by);
        group.is_some_and(|group| group.has(replica) < committed.entry)
    }
}
