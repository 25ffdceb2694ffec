//! A simulated cluster in memory: hosts with disks, and models of Raft groups. Steps of the
//! controller arrive late, twice or never, and may come from a former leader. The decisions are
//! made by the real code: `apply_meta`, `plan` and `solve`.

mod observations;
mod steps;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use carillon_control::controller::{
    ClusterObservation, DISK_RESERVE_BYTES, Loads, Plan, Step, plan,
};
use carillon_control::map::{
    ClusterSettings, ClusterVersion, CreateCluster, FinishMerge, JoinNode, JoinToken, META_SHARD,
    MetaCommand, MetaReply, MetaState, NodeInfo, NodeJoined, UpdateClusterSettings, initial_map,
};
use carillon_control::placement::Zone;
use carillon_types::merge::MergeId;
use carillon_types::{NodeId, ReplicaId, ShardId, TimestampMs};

use crate::baseline::apply_meta;
use crate::controller::group::{Group, ReplicaKey};
use crate::controller::invariants;
use crate::controller::merging::CommittedMerge;
use crate::controller::rng::Rng;

pub const DOWN_AFTER_TICKS: u64 = 5;
pub const REPLACEMENT_AFTER_TICKS: u64 = 20;
/// The maximum age of an observation that a stale leader plans with, in ticks.
const HISTORY_TICKS: usize = 12;
pub const TOKEN: &str = "secret";
/// The approximate size of all shards together. Some hosts have little more capacity than this.
const ALL_BYTES: u64 = 21 * (100 << 20);

/// A machine with a disk. A machine that loses its disk continues as a new host at the same
/// address.
pub struct Host {
    pub node_id: Option<NodeId>,
    pub identity: String,
    pub address: String,
    pub zone: Zone,
    pub weight: u32,
    pub capacity_bytes: u64,
    /// The size of the disk.
    pub disk_bytes: u64,
    pub up: bool,
    pub cut: bool,
    /// Whether the disk is lost.
    pub gone: bool,
    pub restart_at: u64,
    /// Whether the host reports that it is shutting down.
    pub stopping: bool,
    pub last_heard: u64,
    /// The meta group's state as applied on this host. It may be old.
    pub view: Rc<MetaState>,
    pub replicas: BTreeSet<(ShardId, ReplicaId)>,
    /// The prepared merges that are persisted on the disk, by replica.
    pub prepared_replicas: BTreeMap<ReplicaId, MergeId>,
}

impl Host {
    pub fn reachable(&self) -> bool {
        self.up && !self.cut && !self.gone
    }
}

pub struct World {
    pub rng: Rng,
    pub now: u64,
    pub hosts: Vec<Host>,
    pub by_node: BTreeMap<NodeId, usize>,
    pub state: Rc<MetaState>,
    pub meta: Group,
    pub groups: BTreeMap<ShardId, Group>,
    pub in_flight: Vec<(u64, Step)>,
    /// Pairs of a state of the meta group and a later observation, newest first.
    history: VecDeque<(Rc<MetaState>, Rc<ClusterObservation>)>,
    leader_since: (Option<NodeId>, u64),
    /// The smoothed loads of the current controller.
    loads: Loads,
    counted_loads: BTreeMap<ShardId, u64>,
    pub last_plan: Plan,
    /// Learners that were added after their moves were cancelled.
    pub late_learners: BTreeSet<ReplicaId>,
    /// Shards that were absorbed by merges.
    pub merged: BTreeMap<ShardId, CommittedMerge>,
    pub ids: invariants::ids::Ids,
    /// Whether steps are delayed, duplicated and dropped.
    pub faulty: bool,
    /// If set, each slot has this size and no load.
    pub slot_bytes: Option<u64>,
    pub finished_moves: u64,
    pub finished_merges: u64,
    pub trace: Vec<String>,
    pub tracing: bool,
}

fn host(number: u64, zone: u64, weight: u32) -> Host {
    Host {
        node_id: None,
        identity: format!("identity-{number}"),
        address: format!("host-{number}:8000"),
        zone: Zone(format!("zone-{zone}")),
        weight,
        capacity_bytes: u64::MAX,
        disk_bytes: u64::MAX,
        up: true,
        cut: false,
        gone: false,
        restart_at: 0,
        stopping: false,
        last_heard: 0,
        view: Rc::default(),
        replicas: BTreeSet::new(),
        prepared_replicas: BTreeMap::new(),
    }
}

pub fn node_info(host: &Host, node_id: NodeId) -> NodeInfo {
    NodeInfo {
        node_id,
        identity: host.identity.clone(),
        client_address: host.address.clone(),
        peer_address: host.address.clone(),
        zone: host.zone.clone(),
        weight: host.weight,
        capacity_bytes: host.capacity_bytes,
    }
}

impl World {
    pub fn new(seed: u64, tracing: bool) -> World {
        let mut rng = Rng::new(seed);
        let count = 1 + rng.below(6);
        let zones = 1 + rng.below(3);
        let shards = 1 + rng.below(6) as u32;
        let replication_factor = 1 + rng.below(count.min(5)) as u32;
        let mut hosts: Vec<Host> = (1..=count)
            .map(|number| host(number, number % zones, 1 + rng.below(2) as u32))
            .collect();
        // In some clusters, each host has capacity for little more than all shards.
        if rng.chance(30) {
            for host in &mut hosts {
                host.capacity_bytes = 25 * (100 << 20);
            }
        }
        // Disks have any size. The initial placement does not check the free disk space.
        for host in &mut hosts {
            if rng.chance(30) {
                host.disk_bytes = DISK_RESERVE_BYTES + rng.below(2 * ALL_BYTES);
            }
        }
        World::of(hosts, (shards, replication_factor), rng, tracing)
    }

    /// Returns a cluster without faults: three equal hosts in three zones, and six shards.
    pub fn in_three_zones(seed: u64) -> World {
        let hosts = (1..=3).map(|number| host(number, number % 3, 1)).collect();
        let mut world = World::of(hosts, (6, 3), Rng::new(seed), false);
        world.faulty = false;
        world
    }

    fn of(
        mut hosts: Vec<Host>,
        (shards, replication_factor): (u32, u32),
        mut rng: Rng,
        tracing: bool,
    ) -> World {
        let count = hosts.len();
        let mut nodes = Vec::new();
        let mut by_node = BTreeMap::new();
        for (at, host) in hosts.iter_mut().enumerate() {
            let node_id = NodeId(at as u64 + 1);
            host.node_id = Some(node_id);
            nodes.push(node_info(host, node_id));
            by_node.insert(node_id, at);
        }
        let map = initial_map(&nodes, shards, replication_factor).expect("a valid map");
        let mut state = MetaState::default();
        let created = apply_meta(
            &mut state,
            MetaCommand::CreateCluster(CreateCluster {
                cluster_id: "c1".to_owned(),
                cluster_name: "demo".to_owned(),
                tenancy: Default::default(),
                join_token: JoinToken(TOKEN.to_owned()),
                replication_factor,
                nodes,
                shards: map.shards.clone(),
                version: ClusterVersion::MAX,
                restored_from: None,
                at: TimestampMs(0),
            }),
        );
        assert!(matches!(created, MetaReply::Created(_)), "{created:?}");
        let settings = ClusterSettings {
            unavailable_after_s: DOWN_AFTER_TICKS as u32,
            lost_after_s: REPLACEMENT_AFTER_TICKS as u32,
            concurrent_moves_max: 1 + rng.below(4) as u32,
            concurrent_moves_per_node_max: 1,
            lost_nodes_max: rng.below(3) as u32,
            rebalance: true,
            replication_factor,
            shards_min: 1 + rng.below(6) as u32,
            ..ClusterSettings::default()
        };
        let at = TimestampMs(0);
        apply_meta(
            &mut state,
            MetaCommand::UpdateClusterSettings(UpdateClusterSettings {
                change: settings.into(),
                at,
            }),
        );
        let state = Rc::new(state);
        for host in &mut hosts {
            host.view = state.clone();
            let node = host.node_id.expect("the host has a node id");
            for shard in &map.shards {
                let here = shard.replica_on(node);
                host.replicas
                    .extend(here.map(|replica| (shard.shard_id, replica.replica_id)));
            }
        }
        let groups = map.shards.iter().map(|shard| {
            let group = Group::new(shard.replicas.iter().copied(), false);
            (shard.shard_id, group)
        });
        let meta_voters = match count {
            0..=2 => 1,
            3..=4 => 3,
            _ => 5,
        };
        let meta = Group::new(
            (1..=meta_voters).map(|id| meta_member(NodeId(id)).into()),
            true,
        );
        World {
            now: 0,
            by_node,
            groups: groups.collect(),
            meta,
            state,
            hosts,
            in_flight: Vec::new(),
            history: VecDeque::new(),
            leader_since: (None, 0),
            loads: Loads::default(),
            counted_loads: BTreeMap::new(),
            last_plan: Plan::default(),
            late_learners: BTreeSet::new(),
            merged: BTreeMap::new(),
            ids: invariants::ids::Ids::default(),
            faulty: true,
            slot_bytes: None,
            finished_moves: 0,
            finished_merges: 0,
            trace: Vec::new(),
            tracing,
            rng,
        }
    }

    pub fn note(&mut self, text: impl FnOnce() -> String) {
        if self.tracing {
            let text = format!("{}: {}", self.now, text());
            eprintln!("{text}");
            self.trace.push(text);
        }
    }

    pub fn host(&self, node: NodeId) -> Option<&Host> {
        self.by_node.get(&node).map(|at| &self.hosts[*at])
    }

    /// Returns whether the replica's host is reachable and has the replica.
    pub fn serves(&self, shard: ShardId, replica: &ReplicaKey) -> bool {
        let host = self.host(replica.node_id);
        host.is_some_and(|host| {
            host.reachable() && host.replicas.contains(&(shard, replica.replica_id))
        })
    }

    /// Returns whether the replica's data is on a disk that is not lost.
    pub fn survives(&self, shard: ShardId, replica: &ReplicaKey) -> bool {
        let host = self.host(replica.node_id);
        host.is_some_and(|host| {
            !host.gone
                && (shard == META_SHARD || host.replicas.contains(&(shard, replica.replica_id)))
        })
    }

    pub fn tick(&mut self) {
        self.now += 1;
        self.tick_hosts();
        self.tick_groups();
        self.tick_controller();
        self.deliver();
        invariants::check(self);
    }

    fn tick_hosts(&mut self) {
        for at in 0..self.hosts.len() {
            if !self.hosts[at].up && !self.hosts[at].gone && self.hosts[at].restart_at <= self.now {
                self.hosts[at].up = true;
                self.hosts[at].stopping = false;
            }
            if !self.hosts[at].reachable() {
                continue;
            }
            self.hosts[at].last_heard = self.now;
            let Some(node) = self.hosts[at].node_id else {
                self.join(at);
                continue;
            };
            let is_member = self.meta.committed.members().contains(&meta_member(node));
            if is_member && self.meta.leader.is_some() && self.rng.chance(70) {
                self.hosts[at].view = self.state.clone();
            }
            self.sync_replicas(at, node);
        }
    }

    fn join(&mut self, at: usize) {
        if self.meta.leader.is_none() || self.rng.chance(50) {
            return;
        }
        let command = MetaCommand::JoinNode(JoinNode {
            damage: String::new(),
            node: node_info(&self.hosts[at], NodeId(0)),
            token: JoinToken(TOKEN.to_owned()),
            at: self.timestamp(),
        });
        if let MetaReply::Joined(NodeJoined { node_id, .. }) = self.apply(command) {
            self.hosts[at].node_id = Some(node_id);
            self.by_node.insert(node_id, at);
            self.note(|| format!("host {at} joined as node {node_id}"));
        }
    }

    /// Creates and deletes the replicas of a host as its own copy of the meta group's state says.
    fn sync_replicas(&mut self, at: usize, node: NodeId) {
        let view = self.hosts[at].view.clone();
        for shard in &view.map.shards {
            let shard_id = shard.shard_id;
            if let Some(replica) = view.replica_for(shard_id, node) {
                let key = (shard_id, replica.replica_id);
                if !self.hosts[at].replicas.contains(&key) {
                    invariants::disks::may_arrive(self, &self.hosts[at], shard_id);
                    self.hosts[at].replicas.insert(key);
                    self.ids.created(replica.replica_id);
                }
            }
        }
        let held: Vec<_> = self.hosts[at].replicas.iter().copied().collect();
        for (shard_id, replica_id) in held {
            // A replica that a split created may be newer than the host's copy of the state.
            if !view.names_replica(shard_id, replica_id) && replica_id < view.next_replica_id {
                if self.is_needed_for_merge(shard_id, node) {
                    continue;
                }
                let replica = ReplicaKey {
                    replica_id,
                    node_id: node,
                };
                invariants::data::may_delete(self, shard_id, &replica);
                self.note(|| format!("node {node} deletes replica {replica_id} of {shard_id}"));
                self.hosts[at].replicas.remove(&(shard_id, replica_id));
                self.ids.deleted(replica_id);
                if let Some(group) = self.groups.get_mut(&shard_id) {
                    group.has.remove(&replica_id);
                }
            }
        }
    }

    fn tick_groups(&mut self) {
        let mut groups = std::mem::take(&mut self.groups);
        let mut rng = Rng::new(self.rng.below(u64::MAX));
        for (shard_id, group) in &mut groups {
            group.tick(&mut rng, |replica| self.serves(*shard_id, replica));
            self.return_to_preferred(*shard_id, group, &mut rng);
        }
        self.groups = groups;
        let mut meta = self.meta.clone();
        meta.tick(&mut rng, |replica| self.reaches(replica.node_id));
        self.meta = meta;
    }

    pub fn reaches(&self, node: NodeId) -> bool {
        self.host(node).is_some_and(Host::reachable)
    }

    /// Lets the leader of a shard transfer leadership to the preferred leader.
    fn return_to_preferred(&self, shard_id: ShardId, group: &mut Group, rng: &mut Rng) {
        let Some(leader) = group.leader else {
            return;
        };
        let view = self.host(leader.node_id).map(|host| host.view.clone());
        let shard = view.as_ref().and_then(|view| view.map.shard(shard_id));
        if let Some(shard) = shard
            && shard.preferred_leader != leader.node_id
            && rng.chance(50)
        {
            let to = shard.preferred_leader;
            group.transfer(to, |replica| self.serves(shard_id, replica));
        }
    }

    fn tick_controller(&mut self) {
        let leader = self.meta.leader.map(|leader| leader.node_id);
        if self.leader_since.0 != leader {
            self.leader_since = (leader, self.now);
            self.loads = Loads::default();
        }
        for shard_id in self.groups.keys() {
            let load = self.load_per_second(*shard_id);
            let counts = self.loads.smoothed(*shard_id, load);
            self.counted_loads.insert(*shard_id, counts);
        }
        let observed = Rc::new(self.observed(leader));
        self.history
            .push_front((self.state.clone(), observed.clone()));
        self.history.truncate(HISTORY_TICKS);
        if let Some(leader) = leader {
            let view = self
                .host(leader)
                .expect("the leader has a host")
                .view
                .clone();
            self.last_plan = plan(&view, &observed);
            for step in self.last_plan.steps.clone() {
                self.send(step);
            }
        }
        if self.faulty && self.rng.chance(8) {
            self.plan_by_a_stale_leader();
        }
    }

    /// Sends the plan of a node that still acts as the controller. The node uses an old observation
    /// or, if it is disconnected, an observation of itself alone.
    fn plan_by_a_stale_leader(&mut self) {
        let at = self.rng.below(self.hosts.len() as u64) as usize;
        let host = &self.hosts[at];
        let (Some(node), true) = (host.node_id, host.up && !host.gone) else {
            return;
        };
        let (view, observed) = if host.cut {
            (host.view.clone(), Rc::new(self.observe_isolated(node)))
        } else {
            // The controller reads the state before it observes the groups.
            let then = self.rng.below(self.history.len() as u64) as usize;
            let before = then + self.rng.below((self.history.len() - then) as u64) as usize;
            (self.history[before].0.clone(), self.history[then].1.clone())
        };
        for step in plan(&view, &observed).steps {
            self.send(step);
        }
    }

    pub fn timestamp(&self) -> TimestampMs {
        TimestampMs(self.now as i64 * 1_000)
    }

    pub fn apply(&mut self, command: MetaCommand) -> MetaReply {
        let finishes = matches!(command, MetaCommand::FinishMove(_));
        let merged = match command {
            MetaCommand::FinishMerge(FinishMerge { merge_id, .. }) => Some(merge_id),
            _ => None,
        };
        let before = self.state.clone();
        let mut state = MetaState::clone(&before);
        let reply = apply_meta(&mut state, command);
        if matches!(reply, MetaReply::Rejected(_)) {
            assert_eq!(state, *before, "a rejected command changed the state");
            self.note(|| format!("rejected: {reply:?}"));
            return reply;
        }
        if state == *before {
            return reply;
        }
        if finishes {
            self.finished_moves += 1;
        }
        if let Some(merge_id) = merged {
            self.finished_merges += 1;
            let merge = before.merge(merge_id).expect("the merge was running");
            self.groups.remove(&merge.absorbed_shard_id);
        }
        invariants::state::check_change(&before, &state);
        self.state = Rc::new(state);
        reply
    }

    pub fn new_host(&mut self) {
        let number = self.hosts.len() as u64 + 1;
        let zone = self.rng.below(3);
        let mut host = host(number, zone, 1);
        if self.faulty && self.rng.chance(30) {
            host.disk_bytes = DISK_RESERVE_BYTES + self.rng.below(ALL_BYTES);
        }
        self.hosts.push(host);
    }
}

/// Returns the node's member of the meta group, whose replica id equals the node id.
pub fn meta_member(node_id: NodeId) -> ReplicaKey {
    ReplicaKey {
        replica_id: ReplicaId(node_id.0),
        node_id,
    }
}
