//! Readiness, metrics and status of a node.
//!
//! Probes, load balancers and rolling restarts use the readiness. A starting node is judged
//! strictly, so that a rollout waits until its replicas have caught up. Once it has served, it
//! stays ready through most faults of other nodes. Otherwise one fault would take all nodes out of
//! service.
//!
//! Has no state except the readiness that probes and health checks report.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use carillon_clock::{self as clock, ClockState, grid};
use carillon_control::map::{META_SHARD, MergeStep, MetaState, NodeState};
use carillon_core::ids::{LogPosition, ShardId};
use carillon_proto::admin::replica_status::Role as RoleStatus;
use carillon_proto::admin::{NodeStatus, ReplicaStatus};
use carillon_proto::internal::{
    FollowerStatus, GroupStatus, RoundTrip, ShardReplica, StatusResponse, UnreachableNode,
};
use carillon_proto::{admin, twin};
use carillon_raft::{LinkStats, RaftReplica, Role};
use carillon_routing::convert::{log_position_to_proto, replica_to_proto};
use carillon_routing::identity::NO_CLUSTER;
use carillon_shard::snapshot::merge_state_to_proto;
use carillon_shard::{Replica, flush};
use carillon_telemetry::metrics::MetricValues;
use tokio::time::Instant;

use crate::node::skips::failed_entry;
use crate::node::{Node, RETRY_INTERVAL};

/// A starting node waits at most this long for the leaders of all its shards. Then half of them are
/// enough.
const STARTING_TIME_MAX: Duration = Duration::from_secs(60);

/// Maximum lag in log entries of the replicas of a starting node when it becomes ready: about as
/// many as are normally in flight.
const LAG_ENTRIES_MAX: u64 = 256;

/// Whether a node is ready, given the number of its shards and of those without a leader. A
/// starting node waits for all leaders. Later it stays ready with half of them: a partitioned node
/// finds none, and a few shards without a quorum must not stop the service for the others.
fn has_enough_leaders(shards: usize, leaderless: usize, past_start: bool) -> bool {
    if past_start {
        leaderless * 2 <= shards
    } else {
        leaderless == 0
    }
}

/// A leader counts only if a quorum has answered it within this time.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a node is cut off before it ends streams. A link counts as silent 5 s earlier. Elections
/// and the restart of a process take less.
const CUT_OFF_DELAY: Duration = Duration::from_secs(3);

impl Node {
    /// Why this node is not ready yet; `None` if it is.
    pub fn unready_reason(&self) -> Option<String> {
        if self.stopping.load(Ordering::Acquire) {
            return Some("stopping".to_owned());
        }
        let Some(cluster) = self.identity.cluster_id() else {
            return Some(NO_CLUSTER.to_owned());
        };
        let meta = self.cluster().meta();
        if meta.map.shards.is_empty() {
            return Some(format!("waiting for the shard map of cluster {cluster}"));
        }

        // Without the content filters, the gateway could accept no text.
        if meta.lacks_filters() && !meta.is_read_only() {
            return Some("waiting for the restored filters in the shard of slot 0".to_owned());
        }
        // The ledger has the erasures and bans since the backup. Clients must not see the data
        // without them.
        if meta.awaits_ledger() {
            return Some("waiting for the restore to apply the ledger".to_owned());
        }

        // The replicas here wait until the node can read the answer.
        if let Some(error) = self.archive.claim_error() {
            return Some(format!(
                "waiting to read whether a standby has taken over: {error}"
            ));
        }

        // No replica may run before that confirmation.
        if !self.confirmed.load(Ordering::Acquire) {
            return Some("waiting for the meta group to confirm the shard map".to_owned());
        }

        // A leader proposes nothing until its clock is compared with those of other nodes.
        if !self.has_served.load(Ordering::Acquire) && clock::trusted_now().is_none() {
            return Some("waiting for the clocks of other nodes".to_owned());
        }

        self.waiting_for_shards(&meta)
    }

    /// Why the shards with a replica here keep this node from being ready; `None` if they do not.
    fn waiting_for_shards(&self, meta: &MetaState) -> Option<String> {
        let shards = meta.map.shards.iter();
        let here: Vec<ShardId> = shards
            .filter(|shard| shard.replica_on(self.config.node()).is_some())
            .map(|shard| shard.shard_id)
            // A merging shard stops having a leader, and nothing waits for one.
            .filter(|shard| !is_being_merged(meta, *shard))
            // A replica that stopped at a failed entry must not keep clients from the other shards. It
            // must not block the rollout of a fixed version either.
            .filter(|shard| !self.has_stopped(*shard))
            .collect();

        let leaderless = here
            .iter()
            .filter(|shard| !self.has_reachable_leader(**shard));
        let leaderless: Vec<u32> = leaderless.map(|shard| shard.0).collect();
        let past_start =
            self.has_served.load(Ordering::Acquire) || self.started.elapsed() > STARTING_TIME_MAX;
        if !has_enough_leaders(here.len(), leaderless.len(), past_start) {
            return Some(format!(
                "shards without a leader that has a quorum: {leaderless:?}"
            ));
        }

        if self.has_served.load(Ordering::Acquire) {
            return None;
        }
        // The node could serve clients, since all leaders answer. But a rolling restart must not
        // stop the next node before the replicas here have caught up.
        let with_leader = here.iter().filter(|shard| !leaderless.contains(&shard.0));
        let lagging: Vec<u32> = with_leader
            .filter(|shard| self.is_lagging(**shard))
            .map(|shard| shard.0)
            .collect();
        (!lagging.is_empty()).then(|| format!("lagging replicas of shards: {lagging:?}"))
    }

    /// Whether the local replica has stopped at an entry that it cannot apply.
    fn has_stopped(&self, shard: ShardId) -> bool {
        let replica = self.replicas().get(shard);
        replica.is_some_and(|replica| replica.group().failed_entry().is_some())
    }

    /// Whether the local replica lags behind the committed entries.
    fn is_lagging(&self, shard: ShardId) -> bool {
        let replica = self.replicas().get(shard);
        replica.is_none_or(|replica| {
            let lagging = replica.group().status().apply_lag();
            lagging.is_none_or(|entries| entries > LAG_ENTRIES_MAX)
        })
    }

    /// Whether a shard has a working leader. A leader on this node counts only while a quorum
    /// answers it: without one it still leads, but commits nothing. A leader elsewhere counts only
    /// while its node is reachable, because a shard without a quorum cannot elect another one.
    fn has_reachable_leader(&self, shard: ShardId) -> bool {
        let Some(replica) = self.replicas().get(shard) else {
            return false;
        };
        match replica.leader() {
            None => return false,
            Some(route) if route.node != self.config.node() => {
                return self.cluster().is_up(route.node);
            }
            Some(_) => {}
        }

        let status = replica.group().status();
        let answering = status
            .followers
            .iter()
            .filter(|follower| status.voters.contains(&follower.member))
            .filter(|follower| {
                follower
                    .answered_ago
                    .is_some_and(|ago| ago < MAJORITY_TIMEOUT)
            })
            .count();
        // The leader counts itself.
        (answering + 1) * 2 > status.voters.len()
    }

    /// Readiness for probes. It must not precede the readiness that the gRPC health service
    /// reports.
    pub fn unready_reason_for_probes(&self) -> Option<String> {
        self.unready_reason()
            .or_else(|| (!*self.ready.borrow()).then(|| "starting: ready in a moment".to_owned()))
    }

    /// Publishes the readiness, and tells the gateway from which shards this node is cut off.
    pub(super) async fn watch_ready(self: Arc<Self>) {
        let mut interval = grid::interval(RETRY_INTERVAL);
        let mut cut_off_at = None;
        loop {
            interval.tick().await;

            // The gateway ends the streams that need these shards, so that their clients try
            // another node. It learns of them only after an uninterrupted `CUT_OFF_DELAY`.
            let mut shards = self.cut_off_shards();
            cut_off_at = (!shards.is_empty()).then(|| cut_off_at.unwrap_or_else(Instant::now));
            if cut_off_at.is_some_and(|at: Instant| at.elapsed() < CUT_OFF_DELAY) {
                shards.clear();
            }
            self.gateway.set_cut_off(shards);

            let ready = self.unready_reason().is_none();
            if ready {
                self.has_served.store(true, Ordering::Release);
            }
            self.ready
                .send_if_modified(|known| std::mem::replace(known, ready) != ready);
        }
    }

    /// The shards that other nodes may serve, although this one cannot. A node that reaches most nodes
    /// has none: its clients would find nothing better elsewhere.
    fn cut_off_shards(&self) -> BTreeSet<ShardId> {
        let meta = self.cluster().meta();
        let nodes = meta
            .node_states
            .values()
            .filter(|state| **state != NodeState::Lost);

        // Lost nodes do not count towards the majority, which they would make harder to reach.
        if 2 * self.cluster().nodes_up() > nodes.count() {
            return BTreeSet::new();
        }
        self.shards_without_leader()
    }

    /// The shards without a leader, as far as this node knows.
    fn shards_without_leader(&self) -> BTreeSet<ShardId> {
        let cluster = self.cluster();
        let meta = cluster.meta();
        let shards = meta.map.shards.iter().map(|shard| shard.shard_id);
        let has_leader = |shard: &ShardId| match self.replicas().get(*shard) {
            Some(_) => self.has_reachable_leader(*shard),
            // The leader's announcement is known as long as its node is linked.
            None => cluster.leader(*shard).is_some(),
        };
        shards.filter(|shard| !has_leader(shard)).collect()
    }

    /// The text of `/metrics`.
    pub fn metrics_text(&self) -> Result<String, std::fmt::Error> {
        self.metric_values().render(&self.metrics)
    }

    /// The metrics that the components of the node do not register themselves.
    pub(super) fn metric_values(&self) -> MetricValues {
        let (log, store) = (self.log.stats(), self.store.stats());
        let replicas = self.replicas().all();
        let lag = |replica: &Arc<Replica>| {
            replica
                .group()
                .status()
                .followers
                .iter()
                .map(|follower| follower.lag_entries)
                .max()
                .unwrap_or(0)
        };

        let (disk, warm) = (
            self.disk_monitor.disk(),
            self.disk_monitor.warm_disk().unwrap_or_default(),
        );
        let raft_links = self.links.all().into_iter().map(|link| link.stats());
        let links: LinkStats = raft_links.chain([self.cluster().relay_stats()]).sum();

        MetricValues {
            replicas: replicas.len() as u64,
            leaders: replicas
                .iter()
                .filter(|replica| replica.is_leader())
                .count() as u64,
            nodes_reachable: self.cluster().nodes_up() as u64,
            operations_in_flight: self.services.router.outstanding() as u64,
            deliveries_pending: self.services.fanout.undelivered(),
            deliveries_in_buffers: self.services.fanout.buffered(),
            webhook_lag_seconds: self.webhooks.as_ref().map_or(0, |all| all.lag().as_secs()),
            notifications_lag_seconds: self
                .notifications
                .as_ref()
                .map_or(0, |all| all.lag().as_secs()),
            replication_lag_entries_max: replicas.iter().map(lag).max().unwrap_or(0),
            append_streams: links.append_streams,
            link_frames: links.frames,
            link_packets: links.packets,
            // Segment files are created with their full size.
            raft_log_bytes: log.segments * self.config.log.segment_bytes,
            log_fsyncs: log.syncs,
            state_bytes: store.table_bytes,
            memtable_bytes: store.memtable_bytes,
            level0_files: store.level0_files,
            compaction_pending_bytes: store.pending_compaction_bytes,
            apply_stalls: self.flusher.apply_stalls(),
            delayed_write_bytes_per_second: store.delayed_write_bytes_per_second,
            writes_stopped: u64::from(store.write_stopped),
            certificate_expiry_s: self.security.certificate_expiry_s().unwrap_or(0),
            credential_reload_failures: self.security.reload_failures(),
            shards_without_leader: self.shards_without_leader().len() as u64,
            disk_bytes: disk.bytes,
            disk_free_bytes: disk.free_bytes,
            warm_disk_bytes: warm.bytes,
            warm_disk_free_bytes: warm.free_bytes,
            disk_pressure: u64::from(!self.disk_monitor.accepts_commands()),
        }
    }

    /// The status of this node and its replicas, for the admin service of any node.
    pub(super) fn status(&self) -> StatusResponse {
        let replicas = self.replicas().all();
        let node = self.node_status(&replicas);
        let replicas = replicas
            .iter()
            .map(|replica| self.replica_status(replica))
            .collect();

        let meta_group = self.replicas().get(META_SHARD).into_iter();
        let meta_voters = meta_group.flat_map(|meta| meta.group().status().voters);
        let reachable = self.cluster().reachable_nodes();
        StatusResponse {
            node: Some(node),
            replicas,
            problems: self.own_problems(),
            damaged: self.damage().is_some(),
            files_rewritten_through: self.files_rewritten_through(),
            skipped: Some(self.skipped.borrow().clone()),
            round_trips: self.round_trips(),
            last_backup: self.last_backup.lock().clone(),
            meta_voter_node_ids: meta_voters.map(|voter| voter.node.0).collect(),
            blockers: self.controller_blockers(),
            placement: self.remaining_work.lock().clone(),
            finalize_upgrade_at_ms: self.finalize_upgrade_at_ms.lock().unwrap_or_default(),
            sending: self.snapshot_sends.progress(),
            unreachable_nodes: self.unreachable_nodes(),
            reachable_node_ids: reachable.into_iter().map(|node| node.0).collect(),
        }
    }

    fn node_status(&self, replicas: &[Arc<Replica>]) -> NodeStatus {
        let (log, store) = (self.log.stats(), self.store.stats());
        let (disk, warm) = (
            self.disk_monitor.disk(),
            self.disk_monitor.warm_disk().unwrap_or_default(),
        );
        let limit = |max: usize| u32::try_from(max).unwrap_or(u32::MAX);

        NodeStatus {
            node_id: self.config.node_id,
            client_address: self.config.client_address(),
            peer_address: self.config.peer_address(),
            up: true,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_seconds: self.started.elapsed().as_secs(),
            replicas: replicas
                .iter()
                .filter(|replica| replica.shard() != META_SHARD)
                .count() as u32,
            leaders: replicas
                .iter()
                .filter(|replica| replica.shard() != META_SHARD && replica.is_leader())
                .count() as u32,
            sessions: self.gateway.sessions().count() as u32,
            sessions_max: limit(self.config.clients.sessions_max()),
            connections: self.client_connections.count() as u32,
            passes: self.listed_passes(),
            connections_max: limit(self.config.clients.connections_max()),
            state_bytes: store.table_bytes + store.memtable_bytes,
            log_bytes: log.segments * self.config.log.segment_bytes,
            stopping: self.stopping.load(Ordering::Acquire),
            // The admin service fills in these four fields, and `unreachable_ms`, `capacity_bytes`
            // and `round_trips_us` below.
            state: 0,
            left_out: false,
            replicas_placed: 0,
            zone: String::new(),
            sends_stored: self.gateway.metrics().sends_stored(),
            deliveries: self.gateway.metrics().deliveries(),
            entries_proposed: self.services.metrics.entries_proposed(),
            boot_id: self.watermarks.own().boot_id,
            disk_bytes: disk.bytes,
            disk_free_bytes: disk.free_bytes,
            warm_disk_bytes: warm.bytes,
            warm_disk_free_bytes: warm.free_bytes,
            unreachable_ms: 0,
            capacity_bytes: 0,
            round_trips_us: Vec::new(),
            cluster_version_min: self.config.supported().min.0,
            cluster_version_max: self.config.supported().max.0,
            disk_reserve_bytes: self.disk_monitor.reserve_bytes(),
            disk_pressure: !self.disk_monitor.accepts_commands(),
            apply_failed: replicas.iter().any(|of| self.has_stopped(of.shard())),
            clock_state: clock_state().into(),
            clock_offset_ms: clock::offset_ms(),
            requests: self.gateway.metrics().requests(),
            requests_failed: self.gateway.metrics().server_errors(),
            memory_bytes: crate::memory::used_bytes().unwrap_or(0),
            memory_limit_bytes: crate::cgroup::memory_limit_bytes().unwrap_or(0),
        }
    }

    /// The nodes that did not answer the controller's last check. Empty unless this node leads the meta
    /// group.
    fn unreachable_nodes(&self) -> Vec<UnreachableNode> {
        let unreachable = self.unreachable.lock();
        let nodes = unreachable.iter().map(|(node, ms)| UnreachableNode {
            node_id: node.0,
            unreachable_ms: *ms,
        });
        nodes.collect()
    }

    /// The measured round trips to the linked nodes.
    fn round_trips(&self) -> Vec<RoundTrip> {
        let cluster = self.cluster();
        let measured = cluster.linked_peers().into_iter().filter_map(|node| {
            let duration_us = cluster.relay(node)?.round_trip_us()?;
            Some(RoundTrip {
                node_id: node.0,
                duration_us: u32::try_from(duration_us).unwrap_or(u32::MAX),
            })
        });
        measured.collect()
    }

    fn replica_status(&self, replica: &Replica) -> ShardReplica {
        let status = replica.group().status();
        let role = twin!(status.role, Role => RoleStatus {
            Leader, Follower, Candidate, Learner;
            Stopped => RoleStatus::Unknown,
        });
        let index = |position: Option<LogPosition>| position.map_or(0, |position| position.index);
        let failed_entry = failed_entry(replica);
        ShardReplica {
            shard_id: replica.shard().0,
            // A leader that applies nothing does not count as one.
            group: (status.role == Role::Leader && failed_entry.is_none())
                .then(|| group_status(&status, self.problems.stalled_for(replica.shard()))),
            failed_entry,
            merge_state: merge_state_to_proto(replica.merges()),
            persisted_merge_id: self.persisted_merge_of(replica).unwrap_or_default().0,
            status: Some(ReplicaStatus {
                node_id: self.config.node_id,
                replica_id: replica.group().me().replica.0,
                role: role.into(),
                term: status.term,
                last_log_index: status.last_log.unwrap_or(0),
                applied_index: index(status.applied),
                flushed_index: index(status.flushed),
                purged_index: index(status.purged),
                commands_per_s: replica.load_per_second(),
                state_bytes: flush::state_bytes(&self.store, replica),
            }),
        }
    }
}

fn clock_state() -> admin::ClockState {
    twin!(clock::state(), ClockState => admin::ClockState {
        Synchronized, Drifting, Disputed, Skewed;
        Unknown => admin::ClockState::Unspecified,
    })
}

/// Whether the shard's merge into its neighbour is final.
fn is_being_merged(meta: &MetaState, shard: ShardId) -> bool {
    let mut merges = meta.merges.values();
    merges.any(|merge| merge.absorbed_shard_id == shard && merge.step == MergeStep::Committing)
}

/// What only a leader knows of its group. `stalled` is the time for which it has applied nothing,
/// although entries wait.
fn group_status(status: &carillon_raft::GroupStatus, stalled: Duration) -> GroupStatus {
    let replicas = |list: &[RaftReplica]| list.iter().copied().map(replica_to_proto).collect();
    let followers = status.followers.iter().map(|follower| FollowerStatus {
        replica_id: follower.member.replica.0,
        lag_entries: follower.lag_entries,
        may_need_snapshot: follower.may_need_snapshot,
        answered_ms_ago: follower
            .answered_ago
            .map(|ago| u64::try_from(ago.as_millis()).unwrap_or(u64::MAX)),
    });
    GroupStatus {
        config: status.config.map(log_position_to_proto),
        changing: status.changing,
        voters: replicas(&status.voters),
        learners: replicas(&status.learners),
        followers: followers.collect(),
        stalled_ms: stalled.as_millis() as u64,
    }
}

#[cfg(test)]
mod tests {
    use super::has_enough_leaders;

    #[test]
    fn readiness_needs_all_leaders_at_start_and_half_later() {
        // (shards, leaderless, has_started, serves)
        for (shards, leaderless, began, expected) in [
            (4, 0, false, true),
            (4, 1, false, false),
            (4, 1, true, true),
            (4, 2, true, true),
            (4, 3, true, false),
            (1, 1, true, false),
            (0, 0, false, true),
        ] {
            assert_eq!(
                has_enough_leaders(shards, leaderless, began),
                expected,
                "{leaderless} of {shards}, {began}"
            );
        }
    }
}
