//! Reports log entries that replicas cannot apply, and lets an operator skip them (`SkipEntry`).
//!
//! Has no state. A replica stops at an entry that it cannot apply, for example because of a bug.
//!
//! Invariants: an entry is skipped only if all replicas on nodes that are not lost have stopped at it,
//! so they stay equal. Unless it was provably never acknowledged, an operator must accept its loss.
//!
//! Why a loss is possible: a leader acknowledges a write after it has applied the entry. If a
//! leader with another release once did so, a client relies on a write that the skip drops.
//!
//! In `Statuses`, `None` is a node that has not answered. An entry is the same on two nodes if its
//! shard, index and term are equal.

use std::collections::BTreeMap;

use carillon_api::error::{Failure, Reason};
use carillon_control::map::{META_SHARD, MetaState, NodeState};
use carillon_core::ids::{NodeId, ShardId};
use carillon_peer::is_same_entry;
use carillon_proto::admin::{Problem, ProblemKind, Severity, SkipEntryRequest, SkipEntryResponse};
use carillon_proto::internal::{FailedEntry, RecordSkipRequest, StatusResponse};
use futures_util::future::join_all;
use tonic::Status;

use crate::AdminService;
use crate::errors::map_peer_error;
use crate::observation::Round;
use crate::quorum::Statuses;

/// Maximum number of entries that follow an entry which no leader has applied: those that were in
/// flight, and the first ones of later leaders. A stopped leader takes no new commands, so a longer
/// log suggests that a leader has applied the entry. `raft.entries_in_flight_max`, 4 by default,
/// limits those in flight. With a setting above this constant, a safe skip may count as a loss.
const ENTRIES_BEHIND_MAX: u64 = 64;

/// The entries at which the replicas of a node have stopped.
fn failed(status: &StatusResponse) -> impl Iterator<Item = &FailedEntry> {
    let replicas = status.replicas.iter();
    replicas.filter_map(|replica| replica.failed_entry.as_ref())
}

/// The entries that any node skips.
fn skipped(statuses: &Statuses) -> impl Iterator<Item = &FailedEntry> {
    let answers = statuses.values().flatten();
    let records = answers.filter_map(|status| status.skipped.as_ref());
    records.flat_map(|skipped| &skipped.entries)
}

/// The failed or skipped entry at this place.
fn find(statuses: &Statuses, shard_id: u32, index: u64) -> Option<&FailedEntry> {
    let failed = statuses.values().flatten().flat_map(failed);
    let mut all = failed.chain(skipped(statuses));
    all.find(|entry| (entry.shard_id, entry.index) == (shard_id, index))
}

/// What a skip of an entry would mean. A skip also drops the later proposals of the entry's term.
enum Skip {
    /// Nothing that was acknowledged is lost.
    Safe,
    /// A replica may have applied and acknowledged the entry, for this reason.
    MayLoseData(&'static str),
    /// It is not possible now, for this reason.
    Blocked(String),
}

/// Decides whether an entry may be skipped, from what each node reports about it.
fn assess(entry: &FailedEntry, meta: &MetaState, statuses: &Statuses) -> Skip {
    // An earlier call has decided, and has missed some nodes.
    if skipped(statuses).any(|skipped| is_same_entry(skipped, entry)) {
        return Skip::Safe;
    }

    let shard = ShardId(entry.shard_id);
    let descriptor = meta.map.shard(shard);
    // `doubt` is a reason why the entry may be acknowledged. `has_proposer` is true if the replica
    // that proposed the entry has failed at it, instead of acknowledging it.
    let (mut doubt, mut has_proposer) = (None, false);
    for (node, status) in statuses {
        let has_replica =
            // Each node has a replica of the meta group, which the map does not list.
            shard == META_SHARD || descriptor.is_some_and(|of| of.replica_on(*node).is_some());
        let Some(status) = status else {
            if has_replica && meta.node_state(*node) != Some(NodeState::Lost) {
                return Skip::Blocked(format!(
                    "node {node} does not answer, and may have applied it; start the node, or mark it as lost"
                ));
            }
            doubt = doubt.or(has_replica.then_some("a lost node has a replica"));
            continue;
        };

        // A node without a replica gets a log of zeros, which passes both checks.
        let replica = status.replicas.iter().find(|of| of.shard_id == shard.0);
        let log = replica.and_then(|of| of.status).unwrap_or_default();
        if log.applied_index >= entry.index {
            return Skip::Blocked(format!("node {node} has applied it"));
        }
        if log.last_log_index > entry.index + ENTRIES_BEHIND_MAX {
            doubt = Some("the log continues far behind it");
        }
        match failed(status).find(|own| is_same_entry(own, entry)) {
            Some(own) => has_proposer |= own.proposed_here,
            None if has_replica => {
                return Skip::Blocked(format!("node {node} has not reached it yet"));
            }
            None => {}
        }
    }

    // Only the leader that proposed the entry knows that it has not acknowledged it.
    let restart = (!has_proposer).then_some("its leader has changed or restarted since");
    doubt.or(restart).map_or(Skip::Safe, Skip::MayLoseData)
}

/// One problem for each entry at which replicas have stopped.
pub(super) fn problems(meta: &MetaState, statuses: &Statuses) -> Vec<Problem> {
    let mut problems = BTreeMap::new();
    for (node, status) in statuses {
        for entry in status.iter().flat_map(failed) {
            let key = (entry.shard_id, entry.index);
            let new = || problem(entry, assess(entry, meta, statuses));
            let problem = problems.entry(key).or_insert_with(new);
            problem.node_ids.push(node.0);
        }
    }
    problems.into_values().collect()
}

fn problem(entry: &FailedEntry, skip: Skip) -> Problem {
    let (shard, index) = (entry.shard_id, entry.index);
    let message = format!(
        "replicas of shard {shard} have stopped at log entry {index}: {}",
        entry.reason
    );
    let command = format!("carillon admin skip-entry {shard} {index}");
    let action = match skip {
        Skip::Safe => format!("report this; install a release without the bug, or run: {command}"),
        Skip::MayLoseData(why) => format!(
            "report this, and install a release without the bug. The entry may be acknowledged, because {why}; to lose it and those behind it, run: {command} --accept-data-loss"
        ),
        Skip::Blocked(why) => format!(
            "the entry cannot be skipped: {why}. If other nodes apply it, give this node their release, or let it rebuild its data"
        ),
    };
    Problem {
        shard_ids: vec![shard],
        ..Problem::new(
            ProblemKind::ApplyFailed,
            Severity::Critical,
            message,
            &action,
        )
    }
}

impl AdminService {
    pub(super) async fn skip_entry(
        &self,
        request: SkipEntryRequest,
    ) -> Result<SkipEntryResponse, Status> {
        let (shard_id, index) = (request.shard_id, request.index);
        // A round of its own gives each node the full time to answer, so a slow one blocks nothing.
        let (meta, statuses) = self.observed_in(Round::Own).await;
        let rejection = |why: String| {
            let text = format!("cannot skip entry {index} of shard {shard_id}: {why}");
            Failure::new(Reason::PreconditionFailed, text).into_status()
        };

        let entry = find(&statuses, shard_id, index);
        let entry = entry.ok_or_else(|| rejection("no replica has stopped there".to_owned()))?;
        match assess(entry, &meta, &statuses) {
            Skip::Blocked(why) => return Err(rejection(why)),
            Skip::MayLoseData(why) if !request.accept_data_loss => {
                let why = format!(
                    "it may be acknowledged, because {why}; accept that loss, or install a release that applies it"
                );
                return Err(rejection(why));
            }
            Skip::Safe | Skip::MayLoseData(_) => {}
        }

        // Nodes without a replica need the record, too: they may lead the shard later. An
        // unreachable node copies it from its peers (`learn_skips`): before it starts its data
        // replicas, and while one of its replicas has stopped at an entry.
        let nodes = statuses.iter().filter(|(_, status)| status.is_some());
        let nodes = Vec::from_iter(nodes.map(|(node, _)| *node));
        let calls = nodes
            .into_iter()
            .map(|node| self.record_skip_on(node, entry));
        let results = join_all(Vec::from_iter(calls)).await;
        // After a partial failure the operator repeats the call, which `assess` then allows.
        results.into_iter().collect::<Result<(), Status>>()?;
        Ok(SkipEntryResponse {})
    }

    async fn record_skip_on(&self, node: NodeId, entry: &FailedEntry) -> Result<(), Status> {
        let entry = Some(entry.clone());
        let client = self.client(node)?;
        let recorded = client.record_skip(RecordSkipRequest { entry }).await;
        recorded.map(drop).map_err(map_peer_error(node))
    }
}
