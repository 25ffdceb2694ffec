//! Runs the controller on the meta group's leader: observes all nodes and Raft groups, asks
//! `carillon_control::controller` for the next steps, and executes them, in a loop.
//!
//! The *meta group* is the Raft group with the list of nodes and the map of shards. The
//! *controller* moves replicas, and splits and merges shards, until they meet the cluster's
//! settings. A *step* is one action of its plan, and a *blocker* is a reason why it cannot proceed.
//! A merge first *prepares* the absorbed shard, which stops its writes, and then commits. The *log
//! archive* copies the Raft logs to an object store, up to a *checkpoint*.
//!
//! Owner of the state: [`NodeLiveness`], which covers only the current leadership, and the blockers
//! shown to operators. Everything else is in the meta group's state, so the next leader continues
//! where this one stopped.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use carillon_admin::{plan_placement, remaining_work};
use carillon_backup::activate_recovered;
use carillon_clock as clock;
use carillon_clock::grid;
use carillon_control::controller::{
    ClusterObservation, DrainStep, FollowerObservation, Loads, MetaGroupObservation,
    NodeObservation, ShardObservation, Step, drain_status, drain_violations, plan,
    reachability_step,
};
use carillon_control::map::{
    ClusterVersion, DrainPurpose, META_SHARD, MetaCommand, MetaState, SupportedVersions,
    upgrade_blockers,
};
use carillon_core::ids::{LogPosition, NodeId, ReplicaId, ShardId};
use carillon_core::merge::MergeId;
use carillon_log::failpoint;
use carillon_peer::{is_clock_skewed, supported_by};
use carillon_process::task;
use carillon_proto::admin::replica_status::Role as RoleStatus;
use carillon_proto::admin::{
    DrainPhase, DrainProgress, GetDrainRequest, GetDrainResponse, NodeState, PlanPlacementRequest,
    PlanPlacementResponse,
};
use carillon_proto::backoff::Backoff;
use carillon_proto::internal::change_replicas_request::Change;
use carillon_proto::internal::{
    self, ChangeReplicasRequest, GroupStatus, MergeRequest, RaftVoters, ShardReplica,
    SplitShardRequest, StatusResponse, TransferLeaderRequest,
};
use carillon_proto::twin;
use carillon_raft::{MembershipChange, RaftReplica};
use carillon_routing::calls::Client;
use carillon_routing::convert::{
    log_position_from_proto, log_position_to_proto, raft_replica, replica_from_proto, replica_of,
    replica_to_proto,
};
use carillon_shard::Replica;
use carillon_shard::snapshot::merge_state_from_proto;
use futures_util::future::join_all;
use tonic::Status;

use crate::node::Node;
use crate::node::replicas::meta_member;

/// Interval between checks. The controller also checks immediately after a change of the meta
/// group's state.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval while replicas move or shards split. Their Raft groups make progress that does not
/// change the meta group's state.
const CHECK_INTERVAL_MOVING: Duration = Duration::from_millis(200);
/// Timeout for confirming that this node leads the meta group.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of a step. The step may still complete; the next check observes that.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of a merge step. It is shorter because clients wait while a shard is prepared for a
/// merge. Only calls to the shards are merge steps; a `Step::Propose` always has [`STEP_TIMEOUT`].
const MERGE_STEP_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of the checkpoint before a merge command is proposed. It must be below [`STEP_TIMEOUT`],
/// which covers both. Otherwise the step would end before it records the failed checkpoint.
const MERGE_CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause of merges after such a checkpoint has failed.
const MERGE_BACKOFF: Backoff = Backoff::from_millis(1_000, 60_000);
/// A follower counts as reachable if it answered within this time.
const ANSWERS_WITHIN: Duration = Duration::from_secs(2);

/// The last contact with each node, and the load of each shard, as observed by this leader.
/// A new leader starts empty, so all waits, such as that for an unreachable node, begin again.
#[derive(Debug, Default)]
pub struct NodeLiveness {
    heard: HashMap<NodeId, Instant>,
    /// The versions that nodes supported when they last answered.
    supported: HashMap<NodeId, SupportedVersions>,
    /// The next cluster version, and since when all nodes support it.
    next_version: Option<(ClusterVersion, Instant)>,
    loads: Loads,
    /// The last failed checkpoint of a merge, until the archive lets a merge commit.
    failed_checkpoint: Option<FailedCheckpoint>,
}

/// A checkpoint that a merge did not get. Merges pause, because each attempt holds up the
/// controller, and perhaps the clients of a prepared shard.
#[derive(Debug)]
struct FailedCheckpoint {
    error: String,
    at: Instant,
    pause: Duration,
}

impl NodeLiveness {
    /// Records the answer of a node, or its absence. A node that never answered this leader counts as
    /// unreachable since its first check.
    fn observe_node(
        &mut self,
        node: NodeId,
        now: Instant,
        status: Option<&StatusResponse>,
    ) -> NodeObservation {
        let heard = self.heard.entry(node).or_insert(now);
        let Some(status) = status else {
            let unreachable_ms = now.duration_since(*heard).as_millis();
            return NodeObservation {
                up: false,
                unreachable_ms: u64::try_from(unreachable_ms).unwrap_or(u64::MAX),
                is_stopping: false,
                is_clock_skewed: false,
                disk_free_bytes: None,
                sessions: 0,
                supported: self.supported.get(&node).copied(),
            };
        };

        *heard = now;
        let supported = supported_by(status);
        self.supported.insert(node, supported);
        // A disk size of 0 means that the node does not know its disk yet.
        let disk = status.node.as_ref().filter(|node| node.disk_bytes > 0);
        NodeObservation {
            up: true,
            unreachable_ms: 0,
            is_stopping: status.node.as_ref().is_some_and(|node| node.stopping),
            is_clock_skewed: is_clock_skewed(status),
            disk_free_bytes: disk.map(|node| node.disk_free_bytes),
            sessions: status.node.as_ref().map_or(0, |node| node.sessions),
            supported: Some(supported),
        }
    }

    /// How long all nodes have supported the next cluster version, in milliseconds. For a node that
    /// does not answer, its last answer counts.
    fn next_version_ms(&mut self, meta: &MetaState, now: Instant) -> u64 {
        let next = meta.cluster_version.next();
        let blockers = upgrade_blockers(meta, |node| self.supported.get(&node).copied());
        if !blockers.is_empty() {
            self.next_version = None;
            return 0;
        }
        let since = match self.next_version {
            Some((version, since)) if version == next => since,
            _ => now,
        };
        self.next_version = Some((next, since));
        u64::try_from(now.duration_since(since).as_millis()).unwrap_or(u64::MAX)
    }
}

impl Node {
    /// Runs the controller whenever this node leads the meta group, until the node stops.
    pub(super) async fn run_controller(self: Arc<Self>) {
        let mut next_check = tokio::time::Instant::now();
        let mut changes = self.cluster().watch_meta();
        // Clients wait while a merge runs, so the controller checks again immediately after a merge
        // step.
        let mut merge_in_progress = false;
        loop {
            tokio::select! {
                () = std::future::ready(()), if merge_in_progress => {}
                () = tokio::time::sleep_until(next_check) => {}
                changed = changes.changed() => if changed.is_err() { return },
            }
            if self.stopping.load(Ordering::Acquire) {
                return;
            }

            next_check = grid::after(CHECK_INTERVAL);
            merge_in_progress = false;
            let Some(meta_group) = self.meta_group_if_leader().await else {
                self.clear_controller_state().await;
                continue;
            };

            // This check reads the state below, so only a later change needs another one.
            changes.borrow_and_update();
            // The plan requires that this state is read before anything is observed. If a cancelled
            // move then has no learner in the observation, the learner was really removed.
            let meta = self.cluster().meta();
            let observed = self.observe(&meta, &meta_group).await;
            let unreachable = observed.nodes.iter().filter(|(_, node)| !node.up);
            *self.unreachable.lock() = unreachable
                .map(|(id, node)| (*id, node.unreachable_ms))
                .collect();

            let planned = plan(&meta, &observed);
            *self.remaining_work.lock() = Some(remaining_work(&meta, &planned));
            *self.finalize_upgrade_at_ms.lock() = planned.finalize_upgrade_at.map(|at| at.0);
            *self.blockers.lock() = planned.blockers;
            if !meta.moves.is_empty() || !meta.splits.is_empty() {
                next_check = tokio::time::Instant::now() + CHECK_INTERVAL_MOVING;
            }

            // This step only records that a node has gone or returned, so it is no part of the
            // plan.
            let event = reachability_step(&meta, &observed);
            for step in planned.steps.into_iter().chain(event) {
                let is_merge_step = step.is_merge_step();
                let succeeded = self.try_step(step, &meta_group).await;
                merge_in_progress |= is_merge_step && succeeded;
            }
        }
    }

    /// Discards what this node has observed and planned, because it does not lead the meta group.
    async fn clear_controller_state(&self) {
        *self.liveness.lock().await = NodeLiveness::default();
        self.blockers.lock().clear();
        *self.remaining_work.lock() = None;
        *self.finalize_upgrade_at_ms.lock() = None;
        self.unreachable.lock().clear();
    }

    /// Runs a step within its time limit, and returns whether it succeeded. A failure is only logged,
    /// because the next check plans again from what it observes.
    async fn try_step(&self, step: Step, meta_group: &Replica) -> bool {
        let what = format!("{step:?}");
        let (before, after) = failpoints(&step);
        let limit = if step.is_merge_step() {
            MERGE_STEP_TIMEOUT
        } else {
            STEP_TIMEOUT
        };

        failpoint::hit(before);
        let outcome = tokio::time::timeout(limit, self.run_step(step, meta_group)).await;
        failpoint::hit(after);

        match outcome {
            Ok(Ok(())) => {
                tracing::info!(step = what, "controller step done");
                return true;
            }
            Ok(Err(reason)) => {
                tracing::info!(step = what, error = reason, "controller step failed")
            }
            Err(_) => tracing::warn!(step = what, "controller step timed out; will retry"),
        }
        false
    }

    /// The blockers of the controller at its last check. Empty unless this node leads the meta
    /// group.
    pub(super) fn controller_blockers(&self) -> Vec<String> {
        let blockers = self.blockers.lock();
        blockers
            .iter()
            .map(|blocker| blocker.text.clone())
            .collect()
    }

    /// The progress of a node's drain, and what the drain would break. `None` unless this node
    /// leads the meta group.
    pub(super) async fn drain(&self, request: GetDrainRequest) -> Option<GetDrainResponse> {
        let meta_group = self.meta_group_if_leader().await?;
        let (meta, node) = (self.cluster().meta(), NodeId(request.node_id));
        let observed = self.observe(&meta, &meta_group).await;

        let purpose = match request.target_state() {
            NodeState::Draining => Some(DrainPurpose::Restart),
            NodeState::Decommissioning => Some(DrainPurpose::Decommission),
            _ => None,
        };
        let violations = purpose.map(|purpose| drain_violations(&meta, &observed, node, purpose));
        let violations = violations.unwrap_or_default();

        let nodes = meta.map.nodes.iter().map(|node| node.node_id);
        let draining = nodes.filter(|node| meta.node_state(*node).is_some_and(|s| s.is_draining()));
        let drains = draining.map(|node| {
            let status = drain_status(&meta, &observed, node);
            DrainProgress {
                node_id: node.0,
                done: status.done,
                blockers: status.blockers,
                sessions_remaining: status.sessions_remaining,
                percent: status.percent,
                phase: drain_phase(status.step).into(),
                started_at_ms: status.started_at.map_or(0, |at| at.0),
            }
        });

        let status = drain_status(&meta, &observed, node);
        Some(GetDrainResponse {
            drains: drains.collect(),
            replicas_remaining: status.replicas_remaining,
            leaders_remaining: status.leaders_remaining,
            bytes_remaining: status.bytes_remaining,
            done: status.done,
            blockers: status.blockers,
            violations: violations.iter().map(ToString::to_string).collect(),
            sessions_remaining: status.sessions_remaining,
            percent: status.percent,
            phase: drain_phase(status.step).into(),
            started_at_ms: status.started_at.map_or(0, |at| at.0),
        })
    }

    /// The work after a change of the cluster. `None` unless this node leads the meta group.
    pub(super) async fn plan_placement(
        &self,
        request: PlanPlacementRequest,
    ) -> Option<PlanPlacementResponse> {
        let meta_group = self.meta_group_if_leader().await?;
        let meta = self.cluster().meta();
        let observed = self.observe(&meta, &meta_group).await;
        // A dry run calls the solver several times.
        let planned = task::run_blocking(move || plan_placement(&meta, &observed, request));
        planned.await.ok()
    }

    /// The meta group's replica if this node is its confirmed leader and has applied everything
    /// committed before. It also waits until the node trusts the cluster time, so the caller may
    /// act on that time.
    pub(super) async fn meta_group_if_leader(&self) -> Option<Arc<Replica>> {
        let replica = self.replicas().get(META_SHARD)?;
        if !replica.is_leader() || !self.cluster().meta().exists() {
            return None;
        }
        let confirmed = tokio::time::timeout(CONFIRM_TIMEOUT, async {
            clock::until_trusted().await;
            replica.group().read_index().await
        });
        matches!(confirmed.await, Ok(Ok(()))).then_some(replica)
    }

    /// Asks all nodes for their status, and combines the answers into the input of the plan.
    async fn observe(&self, meta: &MetaState, meta_group: &Replica) -> ClusterObservation {
        let mut statuses = self.calls.statuses().await;
        statuses.insert(self.config.node(), Some(self.status()));
        let now = Instant::now();

        let mut liveness = self.liveness.lock().await;
        let nodes = statuses
            .iter()
            .map(|(node, status)| (*node, liveness.observe_node(*node, now, status.as_ref())))
            .collect();
        let next_version_ms = liveness.next_version_ms(meta, now);

        let mut shards = observe_leaders(meta, &statuses);
        // A recently started leader has measured little load, so use the highest value of all
        // replicas.
        for replica in all_replicas(&statuses) {
            if let Some(status) = replica.status
                && let Some(observed) = shards.get_mut(&ShardId(replica.shard_id))
            {
                observed.load_per_second = observed.load_per_second.max(status.commands_per_s);
            }
        }
        for (shard, observed) in &mut shards {
            observed.load_per_second = liveness.loads.smoothed(*shard, observed.load_per_second);
        }

        // Merges wait while the archive fails, and during the pause after a failed checkpoint of a
        // merge.
        let failed = liveness.failed_checkpoint.as_ref();
        let failed = failed.filter(|failed| now < failed.at + failed.pause);
        let archive_blocker = if self.archive.is_failing() {
            Some("the checkpoints of the log archive fail".to_owned())
        } else {
            failed.map(|failed| failed.error.clone())
        };
        drop(liveness);

        ClusterObservation {
            now: clock::now(),
            nodes,
            shards,
            prepared_replicas: prepared_replicas(&statuses).collect(),
            voters: running_voters(&statuses).collect(),
            next_version_ms,
            archive_blocker,
            meta: observe_meta(self.config.node(), meta_group),
        }
    }

    // A step's `config` is the log position of the Raft membership that the plan has seen. The
    // change applies only to that membership.
    #[expect(clippy::too_many_lines, reason = "one arm for each kind of step")]
    async fn run_step(&self, step: Step, meta_group: &Replica) -> Result<(), String> {
        match step {
            Step::Propose(mut command) => {
                self.archive_before_merge(&mut command).await?;
                // The recovered shard is activated first. After the command, no plan would retry a
                // failed activation.
                if let MetaCommand::FinishRecovery(finish) = &command {
                    let activated = activate_recovered(&self.node_context(), finish.shard_id).await;
                    activated.map_err(|error| format!("{error:#}"))?;
                }
                let deadline = tokio::time::Instant::now() + STEP_TIMEOUT;
                match self.services.router.meta(command, deadline).await {
                    // The inner error is the meta group's rejection, the outer one a failed call.
                    Ok(Ok(())) => Ok(()),
                    Ok(Err(error)) => Err(error.to_string()),
                    Err(error) => Err(error.to_string()),
                }
            }
            Step::AddLearner {
                shard_id,
                leader,
                replica,
                config,
            } => {
                let change = Change::AddLearner(replica_to_proto(raft_replica(&replica)));
                self.change_at_leader(shard_id, leader, change, config)
                    .await
            }
            Step::RemoveLearner {
                shard_id,
                leader,
                replica,
                config,
            } => {
                let change = Change::RemoveLearner(replica_to_proto(raft_replica(&replica)));
                self.change_at_leader(shard_id, leader, change, config)
                    .await
            }
            Step::ChangeVoters {
                shard_id,
                leader,
                voters,
                config,
            } => {
                let voters = voters
                    .iter()
                    .map(raft_replica)
                    .map(replica_to_proto)
                    .collect();
                let change = Change::Voters(RaftVoters { voters });
                self.change_at_leader(shard_id, leader, change, config)
                    .await
            }
            Step::Split {
                shard_id,
                leader,
                new_shard_id,
            } => {
                let request = SplitShardRequest {
                    shard_id: shard_id.0,
                    new_shard_id: new_shard_id.0,
                };
                let client = self.calls.client(leader);
                let client = client.map_err(|error| error.to_string())?;
                step_outcome(client.split_shard(request).await)
            }
            Step::PrepareMerge {
                shard_id,
                leader,
                merge_id,
            } => {
                let (client, request) = self.merge_call(leader, shard_id, merge_id)?;
                step_outcome(client.prepare_merge(request).await)
            }
            Step::PersistPreparedMerge {
                shard_id,
                nodes,
                merge_id,
            } => {
                let calls = nodes.into_iter().map(async |node| {
                    let (client, request) = self.merge_call(node, shard_id, merge_id)?;
                    step_outcome(client.persist_prepared_merge(request).await)
                        .map_err(|why| format!("node {node}: {why}"))
                });
                join_all(calls).await.into_iter().collect()
            }
            Step::RollbackMerge {
                shard_id,
                leader,
                merge_id,
            } => {
                let (client, request) = self.merge_call(leader, shard_id, merge_id)?;
                step_outcome(client.rollback_merge(request).await)
            }
            Step::CommitMerge {
                shard_id,
                leader,
                merge_id,
            } => {
                let (client, request) = self.merge_call(leader, shard_id, merge_id)?;
                step_outcome(client.commit_merge(request).await)
            }
            Step::TransferLeader { shard_id, from, to } => {
                let (shard_id, target_node_id) = (shard_id.0, to.0);
                let request = TransferLeaderRequest {
                    shard_id,
                    target_node_id,
                };
                let client = self.calls.client(from).map_err(|error| error.to_string())?;
                step_outcome(client.transfer_leader(request).await)
            }
            Step::MetaAddLearner { node_id, config } => {
                let change = MembershipChange::AddLearner(meta_member(node_id));
                change_meta(meta_group, change, config).await
            }
            Step::MetaRemoveLearner { node_id, config } => {
                let change = MembershipChange::RemoveLearner(meta_member(node_id));
                change_meta(meta_group, change, config).await
            }
            Step::MetaChangeVoters { voters, config } => {
                let change = MembershipChange::Voters {
                    voters: voters.into_iter().map(meta_member).collect(),
                    // Former voters stay as learners, because each node needs the meta group's
                    // state.
                    retain: true,
                };
                change_meta(meta_group, change, config).await
            }
        }
    }

    /// Writes a checkpoint of the log archive before `PrepareMerge` and before `CommitMerge`.
    ///
    /// The archive needs the log of the absorbed shard before the merge is committed, and clients wait
    /// meanwhile. The checkpoint before the preparation shows that the second one will be fast.
    async fn archive_before_merge(&self, command: &mut MetaCommand) -> Result<(), String> {
        let prepared_at = match command {
            MetaCommand::PrepareMerge(prepare) => Some(&mut prepare.at),
            MetaCommand::CommitMerge(_) => None,
            _ => return Ok(()),
        };
        let checkpoint = self.archive.checkpoint_now();
        let error = match tokio::time::timeout(MERGE_CHECKPOINT_TIMEOUT, checkpoint).await {
            Ok(Ok(())) => {
                match prepared_at {
                    // The time limit of the preparation begins now.
                    Some(at) => *at = clock::now(),
                    // Only the second checkpoint resets the backoff. Otherwise a merge that always
                    // fails there would never pause longer.
                    None => self.liveness.lock().await.failed_checkpoint = None,
                }
                return Ok(());
            }
            Ok(Err(error)) => format!("has failed: {error:#}"),
            Err(_) => format!("took over {MERGE_CHECKPOINT_TIMEOUT:?}"),
        };

        let error = format!("a checkpoint of the log archive {error}");
        let mut liveness = self.liveness.lock().await;
        let last = liveness.failed_checkpoint.as_ref();
        let pause = MERGE_BACKOFF.after(last.map(|last| last.pause));
        liveness.failed_checkpoint = Some(FailedCheckpoint {
            error: error.clone(),
            at: Instant::now(),
            pause,
        });
        Err(error)
    }

    fn merge_call(
        &self,
        node: NodeId,
        shard_id: ShardId,
        merge_id: MergeId,
    ) -> Result<(Client, MergeRequest), String> {
        let client = self.calls.client(node).map_err(|error| error.to_string())?;
        let request = MergeRequest {
            shard_id: shard_id.0,
            merge_id: merge_id.0,
        };
        Ok((client, request))
    }

    /// Changes the replicas of a shard's Raft group through its leader.
    async fn change_at_leader(
        &self,
        shard: ShardId,
        leader: NodeId,
        change: Change,
        config: LogPosition,
    ) -> Result<(), String> {
        let request = ChangeReplicasRequest {
            shard_id: shard.0,
            config: Some(log_position_to_proto(config)),
            change: Some(change),
        };
        let client = self
            .calls
            .client(leader)
            .map_err(|error| error.to_string())?;
        step_outcome(client.change_replicas(request).await)
    }
}

fn drain_phase(step: DrainStep) -> DrainPhase {
    twin!(step, DrainStep => DrainPhase {
        NotDraining, TransferringLeaders, DisconnectingClients, MovingReplicas, Done,
    })
}

/// Reduces the answer of another node to success or the text of its error.
fn step_outcome<T>(answer: Result<T, Status>) -> Result<(), String> {
    answer
        .map(drop)
        .map_err(|status| status.message().to_owned())
}

async fn change_meta(
    meta_group: &Replica,
    change: MembershipChange,
    config: LogPosition,
) -> Result<(), String> {
    let changed = meta_group.group().change_replicas(change, config).await;
    changed.map_err(|error| error.to_string())
}

/// The failpoints before and after each kind of step, for tests.
fn failpoints(step: &Step) -> (&'static str, &'static str) {
    match step {
        Step::Propose(MetaCommand::StartMove(_)) => ("controller.start", "controller.started"),
        Step::AddLearner { .. } => ("controller.learner", "controller.learner_added"),
        Step::Propose(MetaCommand::BeginVoterChange(_)) => {
            ("controller.switch", "controller.switched")
        }
        Step::ChangeVoters { .. } => ("controller.voters", "controller.voters_changed"),
        Step::Propose(MetaCommand::FinishMove(_)) => ("controller.finish", "controller.finished"),
        Step::Propose(MetaCommand::CancelMove(_)) => ("controller.cancel", "controller.cancelled"),
        Step::RemoveLearner { .. } => ("controller.unlearn", "controller.learner_removed"),
        Step::TransferLeader { .. } => ("controller.transfer", "controller.transferred"),
        Step::Propose(MetaCommand::StartSplit(_)) => {
            ("controller.start_split", "controller.split_started")
        }
        Step::Split { .. } => ("controller.split", "controller.split_told"),
        Step::Propose(MetaCommand::FinishSplit(_)) => {
            ("controller.finish_split", "controller.split_finished")
        }
        Step::Propose(MetaCommand::StartMerge(_)) => {
            ("controller.start_merge", "controller.merge_started")
        }
        Step::Propose(MetaCommand::PrepareMerge(_)) => {
            ("controller.prepare_merge", "controller.merge_preparing")
        }
        Step::PrepareMerge { .. } => ("controller.prepare", "controller.prepared"),
        Step::PersistPreparedMerge { .. } => ("controller.persist", "controller.persisted"),
        Step::Propose(MetaCommand::CommitMerge(_)) => {
            ("controller.commit_merge", "controller.merge_committing")
        }
        Step::CommitMerge { .. } => ("controller.commit", "controller.committed"),
        Step::Propose(MetaCommand::FinishMerge(_)) => {
            ("controller.finish_merge", "controller.merge_finished")
        }
        Step::Propose(MetaCommand::CancelMerge(_)) => {
            ("controller.cancel_merge", "controller.merge_cancelled")
        }
        Step::RollbackMerge { .. } => ("controller.rollback", "controller.rolled_back"),
        Step::Propose(_) => ("controller.propose", "controller.proposed"),
        Step::MetaAddLearner { .. }
        | Step::MetaRemoveLearner { .. }
        | Step::MetaChangeVoters { .. } => ("controller.meta", "controller.meta_changed"),
    }
}

/// The status of each node. `None`: the node has not answered.
type Statuses = BTreeMap<NodeId, Option<StatusResponse>>;

fn all_replicas(statuses: &Statuses) -> impl Iterator<Item = &ShardReplica> {
    let answers = statuses.values().flatten();
    answers.flat_map(|status| &status.replicas)
}

/// The replicas that consider themselves voters, except those of the meta group.
fn running_voters(statuses: &Statuses) -> impl Iterator<Item = ReplicaId> {
    all_replicas(statuses)
        .filter(|replica| replica.shard_id != META_SHARD.0)
        .filter_map(|replica| replica.status)
        .filter(|status| {
            matches!(
                status.role(),
                RoleStatus::Leader | RoleStatus::Follower | RoleStatus::Candidate
            )
        })
        .map(|status| ReplicaId(status.replica_id))
}

/// The replicas whose preparation for a merge is on disk, each with that merge.
fn prepared_replicas(statuses: &Statuses) -> impl Iterator<Item = (ReplicaId, MergeId)> {
    all_replicas(statuses)
        // 0 means no merge.
        .filter(|replica| replica.persisted_merge_id > 0)
        .filter_map(|replica| {
            let id = ReplicaId(replica.status?.replica_id);
            Some((id, MergeId(replica.persisted_merge_id)))
        })
}

/// Each shard as its current leader reports it. Shards without a leader, and the meta group, are missing.
fn observe_leaders(meta: &MetaState, statuses: &Statuses) -> BTreeMap<ShardId, ShardObservation> {
    let mut reports: BTreeMap<ShardId, (u64, ShardObservation)> = BTreeMap::new();
    for (node, status) in statuses {
        for replica in status.iter().flat_map(|status| &status.replicas) {
            let shard = ShardId(replica.shard_id);
            let Some((term, observed)) = observe_shard(*node, replica) else {
                continue;
            };

            // After a recovery, remaining replicas of the old Raft group may still consider
            // themselves leader.
            let recovery = meta.recoveries.get(&shard);
            let new = recovery.map(|recovery| recovery.to.replica_id.0);
            if new.is_some() && new != replica.status.map(|status| status.replica_id) {
                continue;
            }

            // A node that was partitioned may still consider itself leader: the highest term wins.
            let is_newest = reports.get(&shard).is_none_or(|known| known.0 < term);
            if shard != META_SHARD && is_newest {
                reports.insert(shard, (term, observed));
            }
        }
    }
    let reports = reports.into_iter();
    reports
        .map(|(shard, (_, observed))| (shard, observed))
        .collect()
}

/// The status that a leader reports about its Raft group, with its term.
fn observe_shard(leader: NodeId, replica: &ShardReplica) -> Option<(u64, ShardObservation)> {
    let GroupStatus {
        config,
        changing,
        voters,
        learners,
        followers,
        stalled_ms: _,
    } = replica.group.as_ref()?;
    let (config, status) = (config.as_ref()?, replica.status.as_ref()?);
    let placed = |replicas: &[internal::RaftReplica]| {
        let placed = replicas.iter().copied().map(replica_from_proto);
        placed.map(replica_of).collect()
    };

    let within = ANSWERS_WITHIN.as_millis() as u64;
    let followers = followers.iter().map(|follower| {
        let observed = FollowerObservation {
            // The log of a restored or split shard is short, however large its state is. A second
            // voter without that state would stop all commits until it has its snapshot.
            lag_entries: if follower.may_need_snapshot {
                u64::MAX
            } else {
                follower.lag_entries
            },
            reachable: follower.answered_ms_ago.is_some_and(|ago| ago <= within),
        };
        (ReplicaId(follower.replica_id), observed)
    });

    let observed = ShardObservation {
        leader,
        config: log_position_from_proto(*config),
        voters: placed(voters),
        learners: placed(learners),
        changing: *changing,
        followers: followers.collect(),
        size_bytes: status.state_bytes,
        load_per_second: status.commands_per_s,
        merge_state: merge_state_from_proto(replica.merge_state),
    };
    Some((status.term, observed))
}

fn observe_meta(me: NodeId, meta_group: &Replica) -> MetaGroupObservation {
    let status = meta_group.group().status();
    let config = status.config.unwrap_or_default();
    let nodes = |members: &[RaftReplica]| members.iter().map(|member| member.node).collect();
    let followers = status.followers.iter().map(|follower| {
        let observed = FollowerObservation {
            // A short log makes the lag small even if the member still waits for its snapshot.
            lag_entries: if follower.may_need_snapshot {
                u64::MAX
            } else {
                follower.lag_entries
            },
            reachable: follower
                .answered_ago
                .is_some_and(|ago| ago <= ANSWERS_WITHIN),
        };
        (follower.member.node, observed)
    });
    MetaGroupObservation {
        leader: me,
        config,
        voters: nodes(&status.voters),
        learners: nodes(&status.learners),
        changing: status.changing,
        followers: followers.collect(),
    }
}
