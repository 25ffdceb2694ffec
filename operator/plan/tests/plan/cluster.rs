//! The simulated Carillon cluster: nodes, shards with replicas, slow drains and moves, and rejected
//! requests.

use std::collections::{BTreeMap, BTreeSet};

use carillon_operator_plan::{
    Canary, ClusterObservation, ClusterSettings, Disk, Drain, MemberName, NodeId, NodeObservation,
    NodeState, PlacementState, Start,
};

use crate::kubernetes::Pod;
use crate::world::{World, WrongPlan};

const SHARDS: usize = 8;
/// The client streams that a node can hold.
pub const SESSIONS_MAX: u32 = 100;
/// The error of a bootstrap member whose volume is empty, and that reaches no other one.
pub const NO_DATA: &str = "the volume is empty";
/// Maximum number of replicas that move in one tick.
const MOVES_PER_TICK: usize = 2;

#[derive(Default)]
pub struct Cluster {
    pub made: bool,
    pub nodes: BTreeMap<NodeId, Node>,
    pub shards: Vec<BTreeSet<NodeId>>,
    pub last_id: u64,
    pub settings: ClusterSettings,
    pub is_managed: bool,
    /// The number of members that have created the cluster.
    bootstrap_members: u32,
    /// The last canary, and when it expires.
    pub canary: Option<(Canary, u64)>,
    /// Processes that started before this time have nearly reached their memory limit.
    pub memory_full_before_s: u64,
    pub sessions_per_node: u32,
    /// Replicas move only away from nodes that are removed.
    pub keeps_placement: bool,
}

pub struct Node {
    pub member: MemberName,
    pub state: NodeState,
    /// Start of the process; `None` while it is down.
    pub up_since_s: Option<u64>,
    pub silent_since_s: u64,
    /// Time from which the node has caught up.
    pub caught_up_at_s: u64,
    pub drain_since_s: u64,
    pub drained_at_s: u64,
    pub replicas_at_first: usize,
}

impl Cluster {
    pub fn factor(&self) -> usize {
        self.settings.replication_factor as usize
    }

    fn shards_target(&self) -> usize {
        let min = self.settings.shards.shards_min;
        min.map_or(self.shards.len(), |min| min as usize)
    }

    fn placement(&self) -> PlacementState {
        let replicas = || self.shards.iter().map(BTreeSet::len);
        let is_done = replicas().all(|count| count == self.factor())
            && self.shards.len() == self.shards_target();
        PlacementState {
            is_managed: self.is_managed,
            shards_min: self.shards_target() as u32,
            shards_max: 4_095,
            shards_possible: 4_095,
            replicas_min: replicas().min().unwrap_or_default() as u32,
            required_work: (!is_done).then(|| "shards change".to_owned()),
            unmet: None,
        }
    }

    pub fn replicas(&self, id: NodeId) -> usize {
        self.shards
            .iter()
            .filter(|shard| shard.contains(&id))
            .count()
    }
}

impl World {
    /// Starts the process of a Pod. Its behaviour depends on its disk.
    pub fn start_process(&mut self, name: &MemberName, pod: &Pod) -> Result<(), String> {
        if pod.revision.0.starts_with("bad") {
            return Err("the process exits at once".to_owned());
        }
        let answers = self.answers();
        let warm = self.warm.get(name).filter(|_| pod.warm);
        let warm = warm.map(|warm| warm.uid.clone());
        let claim = self.claims.get(name);
        let needed = claim.and_then(|claim| claim.warm_data.clone());
        if needed.is_some() && needed != warm {
            return Err("part of the node's data is missing".to_owned());
        }
        let data = claim.and_then(|claim| claim.data);
        let id = match (data, &pod.start) {
            (Some(id), _) if self.cluster.made && !self.cluster.nodes.contains_key(&id) => {
                return Err("the node was removed from the cluster".to_owned());
            }
            (Some(id), _) => id,
            (None, Start::Bootstrap { node }) if !self.cluster.made => *node,
            (None, Start::Bootstrap { .. }) => return Err(self.rebuild(name)),
            (None, Start::Join) if answers => self.join(name),
            (None, Start::Join) => return Err("no node answers".to_owned()),
        };
        if let Some(claim) = self.claims.get_mut(name) {
            claim.data = Some(id);
            claim.warm_data = warm;
        }
        if let Some(node) = self.cluster.nodes.get_mut(&id) {
            node.up_since_s = Some(self.now_s);
            node.caught_up_at_s = self.now_s + 1 + self.rng.below(10);
        }
        Ok(())
    }

    /// Lets a bootstrap member with an empty volume join under a new ID, if the cluster does without
    /// its old node. The new node is down until the next start. Returns why the process does not run.
    fn rebuild(&mut self, name: &MemberName) -> String {
        let nodes = || self.cluster.nodes.iter();
        let is_peer = |member: &MemberName| member.index() < self.cluster.bootstrap_members;
        if !nodes().any(|(id, node)| self.up(*id) && is_peer(&node.member)) {
            return NO_DATA.to_owned();
        }
        let mut old = nodes().filter(|(_, node)| &node.member == name).peekable();
        if self.answers() && old.peek().is_some() && old.all(|(id, _)| self.may_lose(*id)) {
            let id = self.join(name);
            self.claims.get_mut(name).expect("a claim").data = Some(id);
        }
        "the node rebuilds its data".to_owned()
    }

    /// `recover-cluster --unsafe`: all nodes that are down are lost, with their replicas.
    pub fn recover(&mut self) {
        for (id, node) in &mut self.cluster.nodes {
            if node.up_since_s.is_none() {
                node.state = NodeState::Lost;
                for shard in &mut self.cluster.shards {
                    shard.remove(id);
                }
            }
        }
    }

    fn join(&mut self, name: &MemberName) -> NodeId {
        self.cluster.last_id += 1;
        let id = NodeId(self.cluster.last_id);
        for node in self.cluster.nodes.values_mut() {
            if &node.member == name {
                node.state = NodeState::Lost;
            }
        }
        self.note(format!("{name} joins as node {}", id.0));
        let node = self.new_node(name);
        self.cluster.nodes.insert(id, node);
        id
    }

    fn new_node(&self, name: &MemberName) -> Node {
        Node {
            member: name.clone(),
            state: NodeState::Active,
            up_since_s: Some(self.now_s),
            silent_since_s: self.now_s,
            caught_up_at_s: self.now_s,
            drain_since_s: 0,
            drained_at_s: 0,
            replicas_at_first: 0,
        }
    }

    pub fn tick_cluster(&mut self) {
        self.make_cluster();
        self.look_who_runs();
        if !self.answers() {
            return;
        }
        self.mark_lost_nodes();
        for _ in 0..MOVES_PER_TICK {
            self.move_one();
        }
        // One split or merge.
        let (target, shards) = (self.cluster.shards_target(), &mut self.cluster.shards);
        if shards.len() < target {
            shards.push(shards[0].clone());
        } else if shards.len() > target {
            shards.pop();
        }
    }

    /// Creates the cluster if all bootstrap members have started once.
    fn make_cluster(&mut self) {
        let factor = u64::from(self.desired.replication_factor);
        let bootstrap_members: BTreeMap<NodeId, MemberName> = self
            .claims
            .iter()
            .filter(|(name, _)| self.pods.get(*name).is_some_and(|pod| pod.running))
            .filter_map(|(name, claim)| Some((claim.data?, name.clone())))
            .collect();
        if self.cluster.made || (bootstrap_members.len() as u64) < factor {
            return;
        }
        self.note("the cluster is created".to_owned());
        self.cluster.made = true;
        self.cluster.last_id = factor;
        self.cluster.bootstrap_members = self.desired.replication_factor;
        self.cluster.settings = ClusterSettings {
            lost_after_s: 600,
            lost_nodes_max: 1,
            replication_factor: self.desired.replication_factor,
            ..ClusterSettings::default()
        };
        self.cluster.shards = vec![bootstrap_members.keys().copied().collect(); SHARDS];
        for (id, name) in bootstrap_members {
            let node = self.new_node(&name);
            self.cluster.nodes.insert(id, node);
        }
    }

    fn look_who_runs(&mut self) {
        let running: BTreeSet<NodeId> = self
            .claims
            .iter()
            .filter(|(name, _)| self.pods.get(*name).is_some_and(|pod| pod.running))
            .filter_map(|(_, claim)| claim.data)
            .filter(|id| !self.is_isolated(*id))
            .collect();
        for (id, node) in &mut self.cluster.nodes {
            match (running.contains(id), node.up_since_s) {
                (true, None) => node.up_since_s = Some(self.now_s),
                (false, Some(_)) => {
                    node.up_since_s = None;
                    node.silent_since_s = self.now_s;
                }
                _ => {}
            }
        }
    }

    pub fn up(&self, id: NodeId) -> bool {
        let node = self.cluster.nodes.get(&id);
        node.is_some_and(|node| node.up_since_s.is_some())
    }

    /// Whether the node's replicas count for a quorum.
    pub fn serves(&self, id: NodeId) -> bool {
        self.up(id) && self.cluster.nodes[&id].caught_up_at_s <= self.now_s
    }

    /// Whether a majority of the nodes runs. Lost nodes, and stopped ones without replicas, do not
    /// count.
    pub fn answers(&self) -> bool {
        let counted = self.cluster.nodes.iter();
        let counted: Vec<NodeId> = counted
            .filter(|(id, node)| {
                let has_say = node.up_since_s.is_some() || self.cluster.replicas(**id) > 0;
                node.state != NodeState::Lost && has_say
            })
            .map(|(id, _)| *id)
            .collect();
        let up = counted.iter().filter(|id| self.up(**id)).count();
        self.cluster.made && up * 2 > counted.len()
    }

    fn mark_lost_nodes(&mut self) {
        let lost = self.cluster.nodes.iter();
        let mut lost = lost
            .filter(|(id, node)| node.state == NodeState::Lost && self.cluster.replicas(**id) > 0)
            .count();
        let now_s = self.now_s;
        let silent: Vec<NodeId> = self
            .cluster
            .nodes
            .iter()
            .filter(|(_, node)| node.up_since_s.is_none() && node.state != NodeState::Lost)
            .map(|(id, _)| *id)
            .collect();
        for id in &silent {
            let node = &self.cluster.nodes[id];
            let due = now_s - node.silent_since_s > u64::from(self.cluster.settings.lost_after_s);
            let half = silent.len() * 2 >= self.cluster.nodes.len();
            let lost_max = self.cluster.settings.lost_nodes_max as usize;
            if due && !half && lost < lost_max && self.may_lose(*id) {
                lost += 1;
                self.note(format!("node {} is marked as lost", id.0));
                self.cluster.nodes.get_mut(id).expect("node exists").state = NodeState::Lost;
            }
        }
        for node in self.cluster.nodes.values_mut() {
            if node.state == NodeState::Lost && node.up_since_s.is_some() {
                node.state = NodeState::Active;
            }
        }
    }

    /// Whether each shard keeps a majority without the node.
    fn may_lose(&self, id: NodeId) -> bool {
        self.cluster.shards.iter().all(|shard| {
            let left = shard.iter().filter(|node| **node != id && self.up(**node));
            !shard.contains(&id) || left.count() * 2 > shard.len()
        })
    }

    /// Moves one replica: away from a node that is being removed, or to a node with few replicas.
    fn move_one(&mut self) {
        let targets: Vec<NodeId> = self
            .cluster
            .nodes
            .iter()
            .filter(|(id, node)| node.state == NodeState::Active && self.up(**id))
            .map(|(id, _)| *id)
            .collect();
        let start = self.rng.below(SHARDS as u64) as usize;
        for offset in 0..self.cluster.shards.len() {
            let index = (start + offset) % self.cluster.shards.len();
            let shard = &self.cluster.shards[index];
            let serving = shard.iter().filter(|id| self.serves(**id)).count();
            if serving * 2 <= shard.len() {
                continue;
            }
            let from = shard.iter().copied().find(|id| {
                let state = self.cluster.nodes.get(id).map(|node| node.state);
                matches!(
                    state,
                    None | Some(NodeState::Lost | NodeState::Decommissioning)
                )
            });
            if shard.len() > self.cluster.factor() {
                let silent = shard.iter().copied().find(|id| !self.serves(*id));
                let extra = silent.or(from).or(shard.first().copied());
                self.cluster.shards[index].retain(|id| Some(*id) != extra);
                return;
            }
            let to = targets
                .iter()
                .copied()
                .filter(|id| !shard.contains(id))
                .min_by_key(|id| self.cluster.replicas(*id));
            let is_short = shard.len() < self.cluster.factor();
            if let Some(to) = to.filter(|_| is_short) {
                self.cluster.shards[index].insert(to);
                return;
            }
            let balance = || {
                let fullest = shard
                    .iter()
                    .copied()
                    .max_by_key(|id| self.cluster.replicas(*id))?;
                let gap = self.cluster.replicas(fullest)
                    - self
                        .cluster
                        .replicas(to?)
                        .min(self.cluster.replicas(fullest));
                let all_up = self.cluster.nodes.keys().all(|id| self.up(*id));
                (gap >= 2 && all_up && !self.cluster.keeps_placement).then_some(fullest)
            };
            if let (Some(from), Some(to)) = (from.or_else(balance), to) {
                let shard = &mut self.cluster.shards[index];
                shard.remove(&from);
                shard.insert(to);
                return;
            }
        }
    }

    pub fn set_node_state(&mut self, id: NodeId, state: NodeState, force: bool) {
        let others = self
            .cluster
            .nodes
            .iter()
            .filter(|(other, node)| **other != id && node.state == NodeState::Active);
        let is_rejected = match state {
            NodeState::Draining => !self.may_lose(id),
            NodeState::Decommissioning => others.count() < self.cluster.factor(),
            NodeState::Lost => self.up(id) || !self.may_lose(id),
            NodeState::Active | NodeState::Cordoned => false,
        };
        if !self.answers() || (is_rejected && !force) {
            self.note(format!("rejected: node {} {state:?}", id.0));
            return;
        }
        let replicas = self.cluster.replicas(id);
        let leaves_s = 1 + self.rng.below(5);
        let now_s = self.now_s;
        if let Some(node) = self.cluster.nodes.get_mut(&id) {
            node.state = state;
            node.drain_since_s = now_s;
            node.drained_at_s = now_s + leaves_s;
            node.replicas_at_first = replicas;
        }
    }

    pub fn remove_node(&mut self, id: NodeId) {
        let out_of_use =
            self.cluster.nodes.get(&id).is_some_and(|node| {
                matches!(node.state, NodeState::Lost | NodeState::Decommissioning)
            });
        if self.answers() && out_of_use && self.cluster.replicas(id) == 0 {
            self.cluster.nodes.remove(&id);
            // Stop the node's process, if there is one.
            let of_it = self.claims.iter().find(|(_, claim)| claim.data == Some(id));
            if let Some(pod) = of_it.and_then(|(name, _)| self.pods.get_mut(name)) {
                pod.running = false;
                pod.ready_since_s = None;
            }
        }
    }

    /// The canary, unless it has expired.
    pub fn canary(&self) -> Option<&Canary> {
        let (canary, expires_at_s) = self.cluster.canary.as_ref()?;
        (self.now_s < *expires_at_s).then_some(canary)
    }

    pub fn cluster_seen(&self) -> Result<ClusterObservation, String> {
        if !self.answers() {
            return Err("no node answers".to_owned());
        }
        let leaderless = self.cluster.shards.iter().filter(|shard| {
            let serving = shard.iter().filter(|id| self.serves(**id)).count();
            serving * 2 <= shard.len()
        });
        Ok(ClusterObservation {
            id: "one".to_owned(),
            nodes: self
                .cluster
                .nodes
                .iter()
                .map(|(id, node)| self.node_seen(*id, node))
                .collect(),
            settings: self.cluster.settings.clone(),
            placement: self.cluster.placement(),
            canary: self.canary().cloned(),
            leaderless: leaderless.count() as u32,
            meta_leader: self.cluster.nodes.keys().copied().find(|id| self.up(*id)),
            role: Default::default(),
            mismatches: BTreeMap::new(),
        })
    }

    fn node_seen(&self, id: NodeId, node: &Node) -> NodeObservation {
        let replicas = match self.wrong_plan {
            WrongPlan::SkipsDrains => 0,
            _ => self.cluster.replicas(id),
        };
        let done = match node.state {
            NodeState::Draining => self.now_s >= node.drained_at_s,
            NodeState::Decommissioning => replicas == 0 && self.now_s >= node.drained_at_s,
            _ => false,
        };
        let drained = matches!(node.state, NodeState::Draining | NodeState::Decommissioning);
        let shards = (1..).zip(&self.cluster.shards);
        let shards = shards.filter(|(_, shard)| {
            shard.contains(&id) && self.wrong_plan != WrongPlan::IgnoresSharedShards
        });
        let pod = self.pods.get(&node.member);
        let fails = pod.is_some_and(|pod| pod.revision.0.starts_with("faulty"));
        NodeObservation {
            id,
            member: Some(node.member.clone()),
            up: node.up_since_s.is_some(),
            state: node.state,
            replicas: replicas as u32,
            caught_up: self.wrong_plan == WrongPlan::IgnoresLag || self.serves(id),
            disk: Disk::default(),
            warm_disk: Disk::default(),
            memory_bytes: node.up_since_s.map_or(0, |since| {
                u64::from(since < self.cluster.memory_full_before_s)
            }),
            memory_limit_bytes: Some(1),
            sessions: self.cluster.sessions_per_node,
            sessions_max: SESSIONS_MAX,
            requests: 100,
            requests_failed: if fails { 100 } else { 0 },
            drain: drained.then(|| Drain {
                // With one replica per shard, a node cannot transfer its leaderships.
                done: done && (self.cluster.factor() > 1 || replicas == 0),
                percent: 50,
                phase: "moving replicas".to_owned(),
                blockers: Vec::new(),
                sessions_remaining: u32::from(self.now_s < node.drained_at_s),
                since_s: node.drain_since_s,
            }),
            shards: shards.map(|(number, _)| number).collect(),
            is_left_out: false,
            has_failed_entry: false,
            is_receiving: false,
        }
    }
}
