//! The diagnosis of a cluster, for `ListProblems`. Each problem says what is wrong, what the cluster
//! does about it, and what operators can do. Nodes add the problems that only they know.
//!
//! Has no state, and [`diagnose`] is pure. Invariant: a node or a shard counts as healthy only if an
//! answer shows that it is. Silence proves no loss, because this node may be cut off. So an action
//! names a step that loses data only for a shard whose nodes are marked as lost.
//!
//! The inputs are the meta group's state, which says what should exist, and each node's status,
//! which is `None` without an answer. A lost node is one that is marked as never returning. A
//! standby is a read-only cluster that replays the log archive of its source.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use carillon_clock::now;
use carillon_control::map::{META_SHARD, MergeStep, MetaState, NodeState, StandbyStep};
use carillon_core::ids::{NodeId, ShardId, TimestampMs};
use carillon_proto::admin::Severity::{Critical, Info, Warning};
use carillon_proto::admin::{
    ClockState, Health, ListProblemsResponse, NodeStatus, Problem, ProblemKind as Kind, UnmetGoal,
};
use carillon_proto::internal::StatusResponse;

use crate::AdminService;
use crate::failed_entries;
use crate::placement::reported_work;
use crate::quorum::{Quorum, Statuses, quorums};

/// Percentage of a node's capacity from which it has a problem.
const CAPACITY_WARNING_PERCENT: u64 = 80;
/// Percentage of a disk from which it has a problem. Other programs may use the disk, too.
const DISK_WARNING_PERCENT: u64 = 90;
/// Percentage of a disk from which the problem is critical.
const DISK_CRITICAL_PERCENT: u64 = 97;
/// Maximum lag of a standby, in milliseconds. An idle cluster writes a checkpoint every minute.
const STANDBY_LAG_MS_MAX: i64 = 90_000;
/// Maximum number of shards or nodes that a message names.
const NAMED_MAX: usize = 8;

impl AdminService {
    /// The problems of the cluster, and the number of nodes that have answered.
    pub async fn diagnose(&self) -> (ListProblemsResponse, usize) {
        let (meta, mut statuses) = self.observed().await;
        // Before the cluster exists, the map has no nodes.
        let own = statuses.entry(self.context.cluster.me());
        let own = own.or_insert_with(|| Some(self.node.status()));
        if let Some(own) = own
            && !meta.exists()
            && self.context.identity.has_joined()
        {
            own.problems.push(no_map(self.context.cluster.me()));
        }

        // The meta group's first leader creates the cluster, so it knows what prevents that.
        if !meta.exists()
            && let Some(leader) = self
                .context
                .cluster
                .leader(META_SHARD)
                .map(|route| route.node)
            && leader != self.context.cluster.me()
        {
            let status = self.context.calls.status_of(leader).await;
            statuses.insert(leader, status);
        }
        let answered = statuses.values().flatten().count();
        let me = self.context.cluster.me();
        (diagnose(me, &meta, &statuses, now()), answered)
    }
}

fn diagnose(
    me: NodeId,
    meta: &MetaState,
    statuses: &Statuses,
    now: TimestampMs,
) -> ListProblemsResponse {
    let mut diagnosis = Diagnosis {
        me,
        is_minority: is_minority(meta, statuses),
        meta,
        statuses,
        problems: Vec::new(),
    };
    // This comes first, because the checks look for causes among the reported problems.
    diagnosis.add_reported();
    if meta.exists() {
        diagnosis.check_cluster();
        diagnosis.check_standby(now);
    } else {
        diagnosis.add_not_started();
    }

    let mut problems = diagnosis.problems;
    problems.sort_by_key(|problem| (Reverse(problem.severity), problem.kind));
    let is_outage = |problem: &Problem| {
        use Kind::{ClusterNotStarted, MetaGroupUnavailable, ShardUnavailable};
        matches!(
            problem.kind(),
            ClusterNotStarted | ShardUnavailable | MetaGroupUnavailable
        )
    };
    let health = match problems.first().map(Problem::severity) {
        _ if problems.iter().any(is_outage) => Health::Unavailable,
        None | Some(Info) => Health::Healthy,
        Some(_) => Health::Degraded,
    };
    ListProblemsResponse {
        health: health.into(),
        problems,
    }
}

/// The problem that this cluster and a copy of it use the same object stores. `lost_to` is set once
/// an admin has chosen the other cluster as their owner.
fn contest(meta: &MetaState) -> Option<Problem> {
    let contest = meta.ownership.contest.as_ref()?;
    let (state, action) = match contest.lost_to {
        None => (
            "so neither deletes in the object stores",
            "stop the copy, or give it stores of its own; then run on the original: carillon admin take-stores --confirm",
        ),
        Some(_) => (
            "and an admin has chosen that one; it may delete old messages and files of this cluster",
            "if this is the original, run here: carillon admin take-stores --confirm; otherwise stop it, or give it stores of its own first",
        ),
    };
    let mut message = format!(
        "another cluster with a copy of the same disks uses {}, {state}",
        contest.store
    );
    if meta.ownership.fork.is_some() {
        let directory = meta.backup_directory();
        message += &format!("; backups and the log archive of this one go to {directory}");
    }
    Some(Problem::new(
        Kind::StoreContested,
        Critical,
        message,
        action,
    ))
}

/// Whether the nodes that do not answer may be the working side of a partition.
fn is_minority(meta: &MetaState, statuses: &Statuses) -> bool {
    let nodes = meta.node_states.iter();
    let nodes = nodes.filter(|(_, state)| **state != NodeState::Lost);
    let (up, silent): (Vec<_>, Vec<_>) =
        nodes.partition(|(node, _)| statuses.get(node).is_some_and(Option::is_some));
    // Of two halves, the one with the meta group is the cluster.
    up.len() < silent.len()
        || (up.len() == silent.len() && !quorums(statuses).contains_key(&META_SHARD))
}

struct Diagnosis<'a> {
    /// The node whose view this is.
    me: NodeId,
    /// This node may be the one that is cut off, so it must not blame the others.
    is_minority: bool,
    meta: &'a MetaState,
    statuses: &'a Statuses,
    problems: Vec<Problem>,
}

impl<'a> Diagnosis<'a> {
    fn answers(&self) -> impl Iterator<Item = (NodeId, &'a StatusResponse)> + use<'a> {
        let statuses = self.statuses.iter();
        statuses.filter_map(|(node, status)| Some((*node, status.as_ref()?)))
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.statuses.get(&node).is_some_and(Option::is_some)
    }

    /// Whether a problem of this kind that was added earlier names the node.
    fn has(&self, kind: Kind, node: NodeId) -> bool {
        let mut problems = self.problems.iter();
        problems.any(|problem| problem.kind() == kind && problem.node_ids.contains(&node.0))
    }

    /// Whether a node answers, and can write.
    fn works(&self, node: NodeId) -> bool {
        self.is_up(node) && !self.has(Kind::DiskStalled, node)
    }

    fn add(&mut self, node: u64, problem: Problem) {
        self.problems.push(Problem {
            node_ids: vec![node],
            ..problem
        });
    }

    /// Adds the problems that nodes report, each once.
    fn add_reported(&mut self) {
        for problem in self.answers().flat_map(|(_, status)| &status.problems) {
            let (mut known, words) = (
                self.problems.iter_mut(),
                words_without_durations(&problem.message),
            );
            match known.find(|known| {
                known.kind == problem.kind && words_without_durations(&known.message) == words
            }) {
                Some(known) => known.node_ids.extend(&problem.node_ids),
                None => self.problems.push(problem.clone()),
            }
        }
    }

    /// Adds the general problem, unless a node has reported the cause.
    fn add_not_started(&mut self) {
        let causes = [Kind::ClusterNotStarted, Kind::MetaGroupUnavailable];
        let is_cause = |problem: &Problem| causes.contains(&problem.kind());
        if self.problems.iter().any(is_cause) {
            return;
        }
        self.problems.push(Problem::new(
            Kind::ClusterNotStarted,
            Critical,
            "the nodes have not created the cluster yet".to_owned(),
            "start all initial peers; a restore takes time, and the log of the first node shows it",
        ));
    }

    /// Adds a problem if this cluster is a standby that could not take over with recent data.
    fn check_standby(&mut self, now: TimestampMs) {
        let Some(standby) = &self.meta.standby else {
            return;
        };
        if let Some(problem) = self.blocked_merge() {
            self.problems.push(problem);
            return;
        }
        let (message, action) = match standby.replayed_through.map(|at| now.0 - at.0) {
            _ if standby.step == StandbyStep::Restored => (
                "the restored cluster accepts no writes until it is promoted".to_owned(),
                "check its data, and run: carillon admin promote; on Kubernetes the operator does that",
            ),
            // A promotion replays nothing, and reports its own errors.
            _ if matches!(standby.step, StandbyStep::Promoting { .. }) => return,
            Some(lag_ms) if lag_ms <= STANDBY_LAG_MS_MAX => return,
            Some(lag_ms) => (
                format!("the standby is {} behind", duration_text(lag_ms as u64)),
                "check that the source is still the primary and writes its log archive, and: carillon admin moves",
            ),
            None if matches!(standby.step, StandbyStep::AwaitingBackup { .. }) => (
                "the standby needs a base backup; until then it cannot be read or promoted"
                    .to_owned(),
                "if no other problem names the cause within 10 s, create a backup of the source in the archive's store; if the source is lost, restore a new cluster from the archive",
            ),
            None => (
                "the standby loads a base backup; until then it cannot be read or promoted"
                    .to_owned(),
                "wait; `carillon admin status` shows the progress",
            ),
        };
        self.problems
            .push(Problem::new(Kind::StandbyLagging, Warning, message, action));
    }

    /// The problem of a standby whose next merge needs a node that is down.
    fn blocked_merge(&self) -> Option<Problem> {
        let (left, right) = self.meta.source_merge()?;
        let replicas = left.replicas.iter().chain(&right.replicas);
        let mut nodes = replicas.map(|replica| replica.node_id);
        let node = nodes.find(|node| !self.is_up(*node))?;
        let message = format!(
            "the standby does not replicate: it must first merge shard {} into shard {}, as its source has, and their replica on node {node} is unreachable",
            right.shard_id, left.shard_id
        );
        let action = format!(
            "restart node {node}, or wait: after unavailable_after_s the standby merges without it; if it does not, see why: carillon admin moves"
        );
        Some(Problem {
            shard_ids: vec![left.shard_id.0, right.shard_id.0],
            node_ids: vec![node.0],
            ..Problem::new(Kind::StandbyLagging, Warning, message, &action)
        })
    }

    fn check_cluster(&mut self) {
        // The order matters: `check_shards` looks for failed entries, and `down` for its problem of
        // the meta group. `unmet` has the goals that the controller cannot reach.
        let work = reported_work(self.meta, self.statuses).unwrap_or_default();
        self.problems
            .extend(failed_entries::problems(self.meta, self.statuses));
        self.check_shards(&work.unmet);
        let rules = work.unmet.iter().filter(|goal| !goal.rule.is_empty());
        self.problems.extend(rules.map(unmet_rule));

        for node in &self.meta.map.nodes {
            self.check_reachability(node.node_id);
            let status = self.statuses.get(&node.node_id).and_then(Option::as_ref);
            if let Some(status) = status.and_then(|status| status.node.as_ref()) {
                let problems = [
                    capacity_problem(status, node.capacity_bytes),
                    disk_problem(status),
                    clock_problem(status),
                ];
                for problem in problems.into_iter().flatten() {
                    self.add(node.node_id.0, problem);
                }
            }
        }

        let nodes = self
            .answers()
            .filter_map(|(_, status)| status.node.as_ref());
        let nodes: Vec<&NodeStatus> = nodes.collect();
        self.problems.extend(clock_jump(&nodes));
        self.problems.extend(mixed_releases(&nodes));
        self.problems.extend(self.client_capacity());
        self.problems.extend(contest(self.meta));
        if !self.meta.settings.rebalance {
            let message = "rebalancing is off".to_owned();
            let action = "carillon admin settings --rebalance true";
            self.problems
                .push(Problem::new(Kind::RebalancingOff, Info, message, action));
        }
    }

    /// The problem of a cluster whose clients would not fit on the other nodes if one node failed.
    fn client_capacity(&self) -> Option<Problem> {
        // `staying` has the nodes that could take clients: all that are not being removed.
        let (mut streams, mut connections, mut staying) = (0, 0, Vec::new());
        for (id, state) in &self.meta.node_states {
            if *state == NodeState::Lost {
                continue;
            }
            // A node that is down has its own problem, and each restart would raise this one.
            let node = self.statuses.get(id)?.as_ref()?.node.as_ref()?;
            streams += u64::from(node.sessions);
            // Connections without a stream do not count, because a full node evicts them.
            connections += u64::from(node.connections.min(node.sessions));
            if *state != NodeState::Decommissioning {
                staying.push(node);
            }
        }

        let of_streams = shortage(&staying, streams, "streams", |node| node.sessions_max);
        let of_connections = shortage(&staying, connections, "connections", |node| {
            node.connections_max
        });
        let (message, action) = match (of_streams, of_connections) {
            (Some(message), _) => (
                message,
                "add a node, or give the nodes more memory; if clients.sessions_max is set, raise it",
            ),
            (None, message) => (
                message?,
                "add a node, or raise the nodes' memory and their limit of open files; if clients.connections_max is set, raise it",
            ),
        };
        let kind = Kind::ClientCapacityLow;
        Some(Problem::new(kind, Warning, message, action))
    }

    /// Sorts the shards that lack working replicas by how serious that is.
    fn unhealthy_shards(
        &self,
        quorums: &BTreeMap<ShardId, Quorum>,
        unmet: &[UnmetGoal],
    ) -> UnhealthyShards {
        let (meta, factor) = (self.meta, self.meta.settings.replication_factor);
        // Missing replicas are normal while the factor rises: `replicas_reached` is what all shards
        // have had. But if no node can take them, the controller reports a goal with a shard and no
        // rule. One such goal makes all shards need the full factor.
        let is_stuck = |goal: &UnmetGoal| goal.rule.is_empty() && goal.shard_id != 0;
        let needed = if unmet.iter().any(is_stuck) {
            factor
        } else {
            meta.replicas_reached
        };

        // A merge absorbs one shard into its neighbour. That shard stops having a leader, and
        // nothing waits for one.
        let merges = meta
            .merges
            .values()
            .filter(|merge| merge.step == MergeStep::Committing);
        let absorbed: BTreeSet<ShardId> = merges.map(|merge| merge.absorbed_shard_id).collect();

        let mut found = UnhealthyShards::default();
        for shard in meta
            .map
            .shards
            .iter()
            .filter(|shard| !absorbed.contains(&shard.shard_id))
        {
            let nodes = shard.replicas.iter().map(|replica| replica.node_id);
            // `quorums` has no entry for a shard without a quorum.
            let Some(quorum) = quorums.get(&shard.shard_id) else {
                found
                    .unavailable
                    .add(shard.shard_id, nodes.filter(|node| !self.works(*node)));
                continue;
            };
            // `current` has the voters that answer their leader and have caught up.
            let counts = |node: &NodeId| quorum.current.contains(node) && self.works(*node);
            let count = quorum.current.iter().filter(|node| counts(node)).count();
            if count >= factor as usize {
                continue;
            }
            // Fewer working replicas than voters is a fault, even while the factor rises.
            if count < quorum.voters.max(needed as usize) {
                found
                    .reduced
                    .add(shard.shard_id, nodes.filter(|node| !counts(node)));
            } else {
                found.growing.add(shard.shard_id, std::iter::empty());
            }
        }
        found
    }

    /// What to do about a shard without a quorum, which may be the meta group.
    fn outage_action(&self, shard: ShardId, has_meta_quorum: bool) -> String {
        // A recovery of a shard that stopped at a failed entry would stop there again.
        let has_stopped = |shard: ShardId| {
            let mut problems = self.problems.iter();
            problems.any(|of| of.kind() == Kind::ApplyFailed && of.shard_ids == [shard.0])
        };
        let is_waiting = |(node, _)| self.has(Kind::ClusterNotStarted, node);
        let descriptor = self.meta.map.shard(shard);
        let is_lost = descriptor.is_some_and(|shard| !self.meta.may_have_majority(shard));
        if shard != META_SHARD && self.answers().any(is_waiting) {
            "see the problem ClusterNotStarted".to_owned()
        } else if has_stopped(shard) || (!has_meta_quorum && has_stopped(META_SHARD)) {
            "see the problem ApplyFailed".to_owned()
        } else if has_meta_quorum && is_lost {
            format!(
                "start the nodes that are marked as lost; if their disks are lost for good, run for each shard: carillon admin recover-shard {shard}"
            )
        } else if self.is_minority {
            self.cut_off_action()
        } else {
            "start the nodes that are down, or repair their network; if that is impossible, see the runbook".to_owned()
        }
    }

    fn cut_off_action(&self) -> String {
        format!(
            "ask another node: if it shows a quorum, repair the network of node {}; if none does, start the nodes that are down, and see the runbook",
            self.me
        )
    }

    /// The problem of a meta group in which this node sees no quorum.
    fn meta_outage(&self) -> Problem {
        let (me, nodes) = (self.me, &self.meta.map.nodes);
        let effect = "the cluster cannot replace nodes or move replicas, and a node that restarts serves no shard";
        let message = if self.is_minority {
            format!(
                "node {me} reaches no quorum of the meta group, and only {} of {} nodes: it may be cut off while the others work; if they are down, {effect}",
                self.answers().count(),
                nodes.len()
            )
        } else {
            format!("the meta group has no quorum that node {me} can see: {effect}")
        };
        let down = nodes.iter().filter(|node| !self.works(node.node_id));
        let action = self.outage_action(META_SHARD, false);
        Problem {
            shard_ids: vec![META_SHARD.0],
            node_ids: down.map(|node| node.node_id.0).collect(),
            ..Problem::new(Kind::MetaGroupUnavailable, Critical, message, &action)
        }
    }

    /// Adds one problem for each kind of unhealthy shard, and one if the meta group has no quorum.
    fn check_shards(&mut self, unmet: &[UnmetGoal]) {
        let (meta, quorums) = (self.meta, quorums(self.statuses));
        let factor = meta.settings.replication_factor;
        let UnhealthyShards {
            unavailable,
            reduced,
            growing,
        } = self.unhealthy_shards(&quorums, unmet);

        let has_meta_quorum = quorums.contains_key(&META_SHARD);
        // A node that may be cut off knows only that the other replicas do not answer it.
        let (outage, cause) = if self.is_minority {
            let me = self.me;
            let outage = format!("node {me} reaches no quorum, so sends and reads fail there");
            (outage, format!("do not answer node {me}"))
        } else {
            (
                "no quorum, so sends and reads fail".to_owned(),
                "do not work".to_owned(),
            )
        };

        let mut problems = Vec::new();
        if let Some(shard) = unavailable.shards.first() {
            let action = self.outage_action(ShardId(*shard), has_meta_quorum);
            let action = format!("an election takes a few seconds; after that, {action}");
            let problem = Problem::new(Kind::ShardUnavailable, Critical, outage, &action);
            problems.extend(unavailable.problem(&cause, problem));
        }
        problems.extend(reduced.problem(
            &cause,
            Problem::new(
                Kind::ShardUnderReplicated,
                Warning,
                format!("fewer than {factor} working replicas"),
                "start or add nodes, and follow the repair with: carillon admin moves",
            ),
        ));
        problems.extend(growing.problem(
            &cause,
            Problem::new(
                Kind::ReplicationFactorRising,
                Info,
                format!("not yet {factor} replicas, because the replication factor was raised"),
                "follow the progress with: carillon admin moves",
            ),
        ));

        if !has_meta_quorum {
            problems.push(self.meta_outage());
        }
        self.problems.extend(problems);
    }

    /// Adds at most one problem for a node. If it does not answer here, but has a link to any other
    /// node, it runs. So it counts as partitioned if some node lacks a link to it, and else as
    /// down.
    fn check_reachability(&mut self, node: NodeId) {
        let others = self.answers().filter(|(other, _)| *other != node);
        let (linked, unlinked): (Vec<_>, Vec<_>) =
            others.partition(|(_, status)| status.reachable_node_ids.contains(&node.0));
        // `left_out` has the lost nodes without which a recovery has continued. They may have the
        // only copy of acknowledged data, so their return needs an operator's decision.
        let problem = if self.meta.left_out.contains(&node) && self.is_up(node) {
            left_out_node_returned(node)
        } else if self.meta.node_state(node) == Some(NodeState::Lost) {
            lost(node, self.meta)
        } else if !self.is_up(node) && linked.is_empty() {
            self.down(node)
        } else if !unlinked.is_empty() {
            let others = id_list("node", unlinked.iter().map(|(other, _)| other.0));
            let message = format!("node {node} runs, but has no link to {others}");
            let action = "check the network and the firewall between the peer ports of these nodes";
            Problem::new(Kind::NodePartitioned, Warning, message, action)
        } else if !self.is_up(node) {
            self.down(node)
        } else {
            return;
        };
        self.add(node.0, problem);
    }

    /// The problem of an unreachable node, with what the cluster will do about it, and when.
    fn down(&self, node: NodeId) -> Problem {
        if self.is_minority {
            let me = self.me;
            let message =
                format!("node {node} is unreachable from node {me}, which may itself be cut off");
            return Problem::new(Kind::NodeDown, Warning, message, &self.cut_off_action());
        }
        if self.has(Kind::MetaGroupUnavailable, node) {
            let message = format!(
                "node {node} is unreachable, and the cluster cannot replace it without a quorum"
            );
            return Problem::new(
                Kind::NodeDown,
                Warning,
                message,
                "start it, or repair its network",
            );
        }
        let mut silences = self
            .answers()
            .flat_map(|(_, status)| &status.unreachable_nodes);
        let silence = silences.find(|silence| silence.node_id == node.0);
        let silent_ms = silence.map_or(0, |silence| silence.unreachable_ms);
        let since = match silent_ms {
            ..1_000 => String::new(),
            ms => format!(" for {}", duration_text(ms)),
        };

        let (meta, settings) = (self.meta, &self.meta.settings);
        let is_active = |other| meta.node_state(other) == Some(NodeState::Active);
        let others = self.answers().filter(|(other, _)| is_active(*other));
        let target = if others.count() >= settings.replication_factor as usize {
            "on other nodes"
        } else {
            "when you add a node"
        };
        let next = match settings.lost_after_ms().saturating_sub(silent_ms) {
            // A limit of 0 turns off the automatic marking.
            _ if settings.lost_nodes_max == 0 => "only you can mark it as lost".to_owned(),
            0 => {
                "it is marked as lost as soon as that is safe; see carillon admin moves".to_owned()
            }
            left_ms => format!(
                "in {} it is marked as lost, and its replicas are rebuilt {target}",
                duration_text(left_ms)
            ),
        };

        let message = format!("node {node} is unreachable{since}; {next}");
        let action = format!(
            "restart it, or read its log if it runs; if it is lost for good: carillon admin mark-lost {node}"
        );
        Problem::new(Kind::NodeDown, Warning, message, &action)
    }
}

/// The words of a message without durations such as `7s`, `7 s` and `2h`. Nodes notice the same
/// cause at different times.
fn words_without_durations(message: &str) -> Vec<&str> {
    let mut words = Vec::new();
    for word in message.split([' ', ':', ',']) {
        match word.strip_suffix(['s', 'h']) {
            // A unit alone, as in `7 s`: drop the number before it.
            Some("") => _ = words.pop(),
            Some(number) if number.parse::<u64>().is_ok() => {}
            _ => words.push(word),
        }
    }
    words
}

#[derive(Default)]
struct UnhealthyShards {
    /// Shards without a quorum.
    unavailable: AffectedShards,
    /// Shards with fewer working replicas than they have had, or whose missing replicas fit on no node.
    reduced: AffectedShards,
    /// Shards that have not yet reached a raised replication factor.
    growing: AffectedShards,
}

/// Shards with the same problem, and the nodes whose replicas cause it.
#[derive(Default)]
struct AffectedShards {
    shards: BTreeSet<u32>,
    nodes: BTreeSet<u64>,
}

impl AffectedShards {
    fn add(&mut self, shard: ShardId, nodes: impl Iterator<Item = NodeId>) {
        self.shards.insert(shard.0);
        self.nodes.extend(nodes.map(|node| node.0));
    }

    /// Names the shards and nodes in a problem. `cause` says what their replicas do. `None` if there
    /// is no shard.
    fn problem(self, cause: &str, problem: Problem) -> Option<Problem> {
        self.shards.first()?;
        let cause = if self.nodes.is_empty() {
            String::new()
        } else {
            format!(
                "; the replicas on {} {cause}",
                id_list("node", self.nodes.iter().copied())
            )
        };
        let shards = id_list("shard", self.shards.iter().map(|shard| u64::from(*shard)));
        Some(Problem {
            message: format!("{shards}: {}{cause}", problem.message),
            shard_ids: self.shards.into_iter().collect(),
            node_ids: self.nodes.into_iter().collect(),
            ..problem
        })
    }
}

fn unmet_rule(goal: &UnmetGoal) -> Problem {
    let message = format!("placement rule {} is not met: {}", goal.rule, goal.reason);
    let action = "change the nodes or the rule; see carillon admin rules";
    Problem {
        shard_ids: vec![goal.shard_id],
        ..Problem::new(Kind::PlacementRuleUnmet, Info, message, action)
    }
}

/// The problem of a node that knows only that its cluster exists.
fn no_map(node: NodeId) -> Problem {
    let message = format!(
        "node {node} has joined the cluster, but has not received its shard map, so it knows nothing of the other nodes"
    );
    let action = "ask another node, and start the nodes that are down";
    Problem::new(Kind::MetaGroupUnavailable, Critical, message, action)
}

/// The problem of a node that runs again after a shard or the meta group was recovered without it.
fn left_out_node_returned(node: NodeId) -> Problem {
    let message = format!(
        "node {node} is back, and keeps the replicas that a recovery has left out: they may have acknowledged messages that the cluster lacks"
    );
    let action = format!(
        "if you need them, stop the node and copy its data directory; to delete them and use the node again: carillon admin uncordon {node}"
    );
    Problem::new(Kind::NodeLost, Warning, message, &action)
}

fn lost(node: NodeId, meta: &MetaState) -> Problem {
    let remove = format!("carillon admin remove-node {node}");
    let replicas = meta.replicas_on(node);
    if replicas == 0 {
        let message = if meta.left_out.contains(&node) {
            format!(
                "node {node} is lost; a recovery has left it out, so its old disk may have messages that the cluster lacks; copy them before you remove it"
            )
        } else {
            format!("node {node} is lost and has no replicas left")
        };
        return Problem::new(Kind::NodeLost, Info, message, &remove);
    }
    let message = format!("node {node} is lost; replicas to rebuild on other nodes: {replicas}");
    let action = format!("add a node if there are too few, wait, and then run: {remove}");
    Problem::new(Kind::NodeLost, Warning, message, &action)
}

fn percent(part: u64, whole: u64) -> u64 {
    part.saturating_mul(100).checked_div(whole).unwrap_or(0)
}

fn capacity_problem(node: &NodeStatus, capacity_bytes: u64) -> Option<Problem> {
    let (id, percent) = (node.node_id, percent(node.state_bytes, capacity_bytes));
    let message = format!(
        "node {id} uses {percent} % of its capacity, {} MiB",
        capacity_bytes >> 20
    );
    let action = "add a node, or increase its placement.capacity_bytes; beyond it the node gets no new replicas";
    (percent >= CAPACITY_WARNING_PERCENT)
        .then(|| Problem::new(Kind::DiskFillingUp, Warning, message, action))
}

/// Describes the shortage if `used` exceeds the limits of all nodes but the largest one.
fn shortage(
    nodes: &[&NodeStatus],
    used: u64,
    what: &str,
    limit: fn(&NodeStatus) -> u32,
) -> Option<String> {
    // A cluster of one node cannot survive the loss of a node anyway. Release 0.4 reports no limits.
    if nodes.len() < 2 || nodes.iter().any(|node| limit(node) == 0) {
        return None;
    }
    let largest = nodes.iter().max_by_key(|node| limit(node))?;
    let all: u64 = nodes.iter().map(|node| u64::from(limit(node))).sum();
    let (id, rest) = (largest.node_id, all - u64::from(limit(largest)));
    (used > rest).then(|| {
        format!(
            "clients have {used} {what}, but if node {id} fails, the other nodes hold only {rest}"
        )
    })
}

fn disk_problem(node: &NodeStatus) -> Option<Problem> {
    let disks = [
        ("disk", node.disk_bytes, node.disk_free_bytes),
        (
            "second disk",
            node.warm_disk_bytes,
            node.warm_disk_free_bytes,
        ),
    ];
    let used =
        disks.map(|(name, bytes, free)| (percent(bytes.saturating_sub(free), bytes), name, free));
    let (percent, name, free) = used.into_iter().max()?;
    let (id, free_mib) = (node.node_id, free >> 20);
    let message = format!("the {name} of node {id} is {percent} % full, {free_mib} MiB free");
    let action = "free disk space or add a node; a node with a full disk rejects messages";
    Some(match percent {
        _ if node.disk_pressure => Problem::new(
            Kind::DiskPressure,
            Critical,
            message,
            "free disk space; until then the node rejects messages, and leads only shards that no other node can lead",
        ),
        DISK_CRITICAL_PERCENT.. => Problem::new(Kind::DiskFillingUp, Critical, message, action),
        DISK_WARNING_PERCENT.. => Problem::new(Kind::DiskFillingUp, Warning, message, action),
        _ => return None,
    })
}

/// The problem of a node whose clock differs from the cluster time, on which most clocks agree.
fn clock_problem(node: &NodeStatus) -> Option<Problem> {
    let (id, offset_ms) = (node.node_id, node.clock_offset_ms);
    let side = if offset_ms < 0 { "behind" } else { "ahead of" };
    let offset = duration_text(offset_ms.unsigned_abs());
    let differs = format!("the clock of node {id} is {offset} {side} the cluster time");
    let (kind, severity, message) = match node.clock_state() {
        ClockState::Unspecified | ClockState::Synchronized => return None,
        ClockState::Drifting => (Kind::ClockDrift, Warning, differs),
        ClockState::Disputed => (
            Kind::ClockDrift,
            Warning,
            format!("node {id} finds no majority of clocks that agree; a clock is wrong"),
        ),
        ClockState::Skewed => (
            Kind::ClockSkew,
            Critical,
            format!(
                "{differs}: the node is skewed, runs no timers, and leads only shards that no other node can lead"
            ),
        ),
    };
    let action = "check the time synchronization of the machines, for example with: timedatectl";
    Some(Problem::new(kind, severity, message, action))
}

/// The problem that most nodes are skewed: their clocks have left the cluster time together.
fn clock_jump(nodes: &[&NodeStatus]) -> Option<Problem> {
    let skewed = nodes
        .iter()
        .filter(|node| node.clock_state() == ClockState::Skewed);
    let message = "most clocks have jumped: the cluster follows them after clock.jump_delay (by default 5m), and then deletes the messages that expire before the new time";
    let action = "if the new time is wrong, correct the clocks at once, or stop all nodes until the clocks are right";
    (2 * skewed.count() > nodes.len())
        .then(|| Problem::new(Kind::ClockJump, Critical, message.to_owned(), action))
}

fn mixed_releases(nodes: &[&NodeStatus]) -> Option<Problem> {
    let mut releases: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for node in nodes {
        releases
            .entry(&node.version)
            .or_default()
            .push(node.node_id);
    }
    let each = releases.into_iter();
    let each =
        each.map(|(release, nodes)| format!("{release} on {}", id_list("node", nodes.into_iter())));
    let each: Vec<String> = each.collect();
    let message = format!("the nodes run different releases: {}", each.join(", "));
    let action = "install the same release on all nodes, then run: carillon admin rolling-restart";
    (each.len() > 1).then(|| Problem::new(Kind::MixedReleases, Info, message, action))
}

/// `shard 7`, `shards 1 2 3 4 5 6 7 8 and 2 more`.
fn id_list(what: &str, ids: impl Iterator<Item = u64>) -> String {
    let ids: Vec<String> = ids.map(|id| id.to_string()).collect();
    match ids.len() {
        1 => format!("{what} {}", ids[0]),
        ..=NAMED_MAX => format!("{what}s {}", ids.join(" ")),
        all => format!(
            "{what}s {} and {} more",
            ids[..NAMED_MAX].join(" "),
            all - NAMED_MAX
        ),
    }
}

/// A duration for people: `700 ms`, `5 s`, `3 min 12 s`, `2 h 5 min`, `40 d`.
fn duration_text(ms: u64) -> String {
    const MINUTE_S: u64 = 60;
    const HOUR_S: u64 = 60 * MINUTE_S;
    const DAY_S: u64 = 24 * HOUR_S;
    let pair = |large: u64, large_unit: &str, small: u64, small_unit: &str| match small {
        0 => format!("{large} {large_unit}"),
        _ => format!("{large} {large_unit} {small} {small_unit}"),
    };
    let seconds = ms.saturating_add(500) / 1_000;
    match seconds {
        _ if ms < 1_000 => format!("{ms} ms"),
        ..MINUTE_S => format!("{seconds} s"),
        MINUTE_S..HOUR_S => pair(seconds / MINUTE_S, "min", seconds % MINUTE_S, "s"),
        HOUR_S..DAY_S => pair(seconds / HOUR_S, "h", seconds % HOUR_S / MINUTE_S, "min"),
        _ => format!("{} d", seconds / DAY_S),
    }
}

#[cfg(test)]
mod tests;
