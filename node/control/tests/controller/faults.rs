//! Faults and operators of the simulation. Hosts crash, lose their network connection or their
//! disk. Operators drain, cordon, reactivate, remove and add nodes, start moves, splits and merges,
//! and change settings and rules. Every group keeps a quorum of disks: without it, no controller
//! could prevent data loss.

use carillon_control::map::{
    CancelMerge, CancelMove, ClusterSettings, ClusterSettingsChange, META_SHARD, MergeReason,
    MetaCommand, MoveReason, MoveStep, NodeState, PlacementRule, RemoveNode, SetNodeState,
    SetPreferredLeaders, SplitReason, StartMerge, StartMove, StartSplit, UpdateClusterSettings,
};
use carillon_control::placement::Zone;
use carillon_types::{NodeId, ShardId, Slot};

use crate::controller::group::{Config, ReplicaKey};
use crate::controller::placement_cases::rule;
use crate::controller::world::{Host, World};

const HOSTS_MAX: usize = 14;
/// Operators start no splits from this number of shards on. Running splits may exceed it.
const SHARDS_MAX: usize = 10;

impl World {
    pub fn disturb(&mut self) {
        if self.rng.chance(5) {
            self.fault();
        }
        if self.rng.chance(6) {
            self.operate();
        }
        if self.rng.chance(3) && self.meta.leader.is_some() {
            self.change_placement();
        }
    }

    /// Changes the replication factor, the number of shards, the leader zones or a rule.
    fn change_placement(&mut self) {
        let mut change = ClusterSettingsChange::default();
        let name = self
            .rng
            .pick(&["ann", "bob"])
            .expect("the list is not empty");
        match self.rng.below(8) {
            0..=2 => change.replication_factor = Some(1 + self.rng.below(5) as u32),
            3 => {
                let min = 1 + self.rng.below(6) as u32;
                change.shards_min = Some(min);
                change.shards_max = Some(min + self.rng.below(3) as u32);
            }
            4 => {
                let first = self.rng.below(3);
                let numbers = first..first + self.rng.below(3);
                let zones = numbers.map(|number| Zone(format!("zone-{}", number % 3)));
                change.preferred_leader_zones = Some(zones.collect());
            }
            5 | 6 => {
                let mut nodes: Vec<NodeId> = self.state.node_states.keys().copied().collect();
                nodes.retain(|_| self.rng.chance(35));
                change.rules = vec![PlacementRule {
                    isolate: self.rng.chance(40),
                    exclusive: self.rng.chance(30),
                    ..rule(name, nodes)
                }];
            }
            _ => change.removed_rules = vec![name.to_owned()],
        }
        self.note(|| format!("operator change: {change:?}"));
        let at = self.timestamp();
        self.apply(UpdateClusterSettings { change, at }.into());
    }

    fn fault(&mut self) {
        let at = self.rng.below(self.hosts.len() as u64) as usize;
        if self.hosts[at].gone {
            return;
        }
        match self.rng.below(11) {
            10 => {
                self.hosts[at].stopping = true;
                self.hosts[at].restart_at = self.now + 5;
            }
            0..=3 => {
                let ticks = [3, 8, 30, 60];
                let ticks = self.rng.pick(&ticks).expect("the list is not empty");
                self.note(|| format!("host {at} crashes for {ticks} ticks"));
                self.hosts[at].up = false;
                self.hosts[at].restart_at = self.now + ticks;
            }
            4..=6 => {
                let cut = !self.hosts[at].cut;
                self.note(|| format!("host {at} disconnected: {cut}"));
                self.hosts[at].cut = cut;
            }
            7 => {
                for host in &mut self.hosts {
                    host.cut = false;
                }
            }
            _ => self.lose_disk(at),
        }
    }

    fn lose_disk(&mut self, at: usize) {
        let Some(node) = self.hosts[at].node_id else {
            return;
        };
        if self.hosts.len() >= HOSTS_MAX || !self.survives_without(node) {
            return;
        }
        self.note(|| format!("node {node} loses its disk"));
        self.hosts[at].gone = true;
        self.hosts[at].up = false;
        if self.rng.chance(70) {
            // The host restarts with an empty disk, and joins as a new node at the same address.
            let address = self.hosts[at].address.clone();
            let zone = self.hosts[at].zone.clone();
            self.new_host();
            let host = self.hosts.last_mut().expect("the host was just added");
            host.address = address;
            host.zone = zone;
            host.up = false;
            host.restart_at = self.now + 2 + self.rng.below(40);
        }
    }

    /// Returns whether every group has a quorum of disks without the disk of `node`.
    fn survives_without(&self, node: NodeId) -> bool {
        let remains = |shard: ShardId, replica: &ReplicaKey| {
            replica.node_id != node && self.survives(shard, replica)
        };
        let both = |shard: ShardId, committed: &Config, effective: &Config| {
            committed.quorum(|replica| remains(shard, replica))
                && effective.quorum(|replica| remains(shard, replica))
        };
        let meta = both(META_SHARD, &self.meta.committed, self.meta.effective());
        // A running voter change may become the configuration at any time.
        let mut moves = self.state.moves.values();
        let switched = moves.all(|running| {
            let shard = self
                .state
                .map
                .shard(running.shard_id)
                .expect("the moved shard exists");
            let after = running
                .replicas_after(shard)
                .into_iter()
                .map(ReplicaKey::from);
            let after = Config {
                voters: after.collect(),
                ..self.groups[&running.shard_id].committed.clone()
            };
            !matches!(running.step, MoveStep::ChangingVoters { .. })
                || after.quorum(|replica| remains(running.shard_id, replica))
        });
        let mut groups = self.groups.iter();
        let steps = self.in_flight.iter().any(|(_, step)| {
            matches!(
                step,
                carillon_control::controller::Step::MetaChangeVoters { .. }
            )
        });
        meta && !steps
            && switched
            && groups.all(|(shard, group)| both(*shard, &group.committed, group.effective()))
    }

    fn operate(&mut self) {
        if self.meta.leader.is_none() {
            return;
        }
        let nodes: Vec<NodeId> = self.state.node_states.keys().copied().collect();
        let Some(node_id) = self.rng.pick(&nodes) else {
            return;
        };
        let at = self.timestamp();
        let forced = self.rng.chance(10);
        let set = |node_state| {
            MetaCommand::SetNodeState(SetNodeState {
                node_id,
                node_state,
                forced,
                at,
            })
        };
        let shards = self.state.map.shards.iter();
        let shards: Vec<ShardId> = shards.map(|shard| shard.shard_id).collect();
        let shard_id = self.rng.pick(&shards).expect("the cluster has shards");
        let command = match self.rng.below(19) {
            0 | 1 => set(NodeState::Decommissioning),
            2 => set(NodeState::Draining),
            3 => set(NodeState::Cordoned),
            4..=6 => set(NodeState::Active),
            7 => MetaCommand::RemoveNode(RemoveNode { node_id, at }),
            8 => {
                if self.hosts.len() < HOSTS_MAX {
                    self.new_host();
                }
                return;
            }
            9 | 10 => {
                let from = self.rng.pick(
                    &self
                        .state
                        .map
                        .shard(shard_id)
                        .expect("the shard exists")
                        .replicas,
                );
                MetaCommand::StartMove(StartMove {
                    shard_id,
                    to: Some(node_id),
                    from: from.map(|replica| replica.node_id),
                    preferred_leader: node_id,
                    reason: MoveReason::Requested,
                    epoch: self.state.map.epoch,
                    at,
                })
            }
            11 => {
                let moves: Vec<_> = self
                    .state
                    .moves
                    .values()
                    .map(|running| running.move_id)
                    .collect();
                let Some(move_id) = self.rng.pick(&moves) else {
                    return;
                };
                MetaCommand::CancelMove(CancelMove { move_id })
            }
            13 if forced || self.host(node_id).is_some_and(|host| host.gone) => {
                MetaCommand::SetNodeState(SetNodeState {
                    node_id,
                    node_state: NodeState::Lost,
                    forced: true,
                    at,
                })
            }
            12 | 13 => MetaCommand::SetPreferredLeaders(SetPreferredLeaders {
                leaders: vec![(shard_id, node_id)],
            }),
            14 if shards.len() < SHARDS_MAX => {
                let shard = self.state.map.shard(shard_id).expect("the shard exists");
                let width = u64::from(shard.slots.last.0 - shard.slots.first.0);
                MetaCommand::StartSplit(StartSplit {
                    shard_id,
                    slot: Slot(shard.slots.first.0 + self.rng.below(width + 1) as u16),
                    reason: SplitReason::Requested,
                    epoch: None,
                    at,
                })
            }
            15 | 16 => MetaCommand::StartMerge(StartMerge {
                shard_id,
                absorbed_shard_id: match self.state.map.right_of(shard_id) {
                    Some(right) => right.shard_id,
                    None => return,
                },
                reason: MergeReason::Requested,
                epoch: None,
                at,
            }),
            17 => {
                let merges: Vec<_> = self
                    .state
                    .merges
                    .values()
                    .map(|merge| merge.merge_id)
                    .collect();
                let Some(merge_id) = self.rng.pick(&merges) else {
                    return;
                };
                MetaCommand::CancelMerge(CancelMerge { merge_id, at })
            }
            _ => MetaCommand::UpdateClusterSettings(UpdateClusterSettings {
                change: ClusterSettingsChange {
                    rebalance: Some(self.rng.chance(70)),
                    ..ClusterSettingsChange::default()
                },
                at,
            }),
        };
        self.note(|| format!("operator command: {command:?}"));
        self.apply(command);
    }

    /// Ends all faults. Hosts restart, and operators do what the controller cannot do: they add
    /// disk space and nodes, and set node states.
    pub fn calm_down(&mut self) {
        self.faulty = false;
        // Operators install larger disks.
        for host in &mut self.hosts {
            host.disk_bytes = u64::MAX;
        }
        for host in &mut self.hosts {
            host.cut = false;
            host.stopping = false;
            host.restart_at = 0;
        }
        for _ in 0..10 {
            self.tick();
        }
        let at = self.timestamp();
        let settings = ClusterSettings {
            rebalance: true,
            lost_nodes_max: 1,
            concurrent_moves_max: 3,
            ..self.state.settings.clone()
        };
        self.apply(MetaCommand::UpdateClusterSettings(UpdateClusterSettings {
            change: settings.into(),
            at,
        }));
        for (node_id, node_state) in self.state.node_states.clone() {
            let gone = self.host(node_id).is_none_or(|host| host.gone);
            let to = match node_state {
                _ if gone => NodeState::Lost,
                NodeState::Cordoned | NodeState::Draining => NodeState::Active,
                other => other,
            };
            let command = MetaCommand::SetNodeState(SetNodeState {
                node_id,
                node_state: to,
                forced: true,
                at,
            });
            self.apply(command);
        }
        let active = self.state.node_states.iter();
        let active = active
            .filter(|(_, node_state)| **node_state == NodeState::Active)
            .count();
        for _ in active..self.state.settings.replication_factor as usize {
            self.new_host();
        }
        let waiting = |host: &Host| !host.gone && host.node_id.is_none();
        for _ in 0..20 {
            if self.hosts.iter().any(waiting) {
                self.tick();
            }
        }
    }
}
