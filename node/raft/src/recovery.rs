//! Recovery after a loss of quorum: one surviving replica recreates the group. Recovery appends an
//! entry to the replica's log that makes this replica, under a new id, the only member of the
//! group.
//!
//! An operator starts it when most replicas of a shard are lost. [`log_end`] shows how far each
//! survivor has come. The *applied record* is the position that a replica's state has stored.
//!
//! Recovery works on the log of a stopped replica. After it, every entry in this log counts as
//! committed, whether it was committed before or not. The replicas that could have committed it
//! without this one, or another entry in its place, are lost. An entry that a majority had is in
//! the most advanced remaining log, if it still exists.
//!
//! Invariants: the new term is above every term that a lost replica can have reached. The old
//! replica id never votes again, so its frames and votes affect no group. The exception is the meta
//! group, which has the cluster's own state: its survivor keeps its id.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use carillon_log::GroupLog;
use carillon_types::ids::{LogPosition, ShardId};
use openraft::impls::leader_id_adv::LeaderId;
use openraft::storage::{RaftLogReader, RaftLogStorage};
use openraft::{Entry as RaftEntry, EntryPayload, Vote as RaftVote};

use crate::applied::AppliedRecord;
use crate::codec::CodecError;
use crate::log::{LogRecord, ShardLog};
use crate::types::{LogId, Membership, RaftReplica, ReplicaNode, Vote, position_of};

/// The difference between the survivor's term and the new term. The lost replicas may have reached
/// terms that the survivor does not know. Each term needs an election, so they cannot have reached
/// this many.
const RECOVERY_TERM_GAP: u64 = 1 << 20;
/// Number of entries at the end of a log that are searched for the last entry with a payload.
/// Entries without one (blank entries and memberships) are rare.
const PAYLOAD_SEARCH_ENTRIES_MAX: u64 = 64;

/// Why a log cannot be recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The log or the applied record cannot be read.
    #[error(
        "cannot read the data of replica {replica} of shard {shard}: {source}; recover from \
         another replica",
        shard = shard.0
    )]
    Unreadable {
        /// The shard.
        shard: ShardId,
        /// The replica.
        replica: u64,
        /// The read error.
        source: io::Error,
    },
    /// The replica has no data.
    #[error(
        "replica {replica} of shard {shard} is empty; recover from another replica",
        shard = shard.0
    )]
    Empty {
        /// The shard.
        shard: ShardId,
        /// The replica.
        replica: u64,
    },
}

/// The end of a replica's data, whether the replica runs or not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEnd {
    /// The last entry of the log or of the state, whichever is later.
    pub last: Option<LogPosition>,
    /// The last entry that is known to be committed. Later entries may be committed, too.
    pub committed: Option<LogPosition>,
    /// The payload of the last entry that has one, if this entry is near the end.
    /// The node reports its time as that of the replica's last command.
    pub payload: Option<Bytes>,
}

fn corrupt(error: CodecError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

fn applied_last(applied: Option<Bytes>) -> io::Result<Option<LogId>> {
    let record = applied.map(AppliedRecord::decode).transpose();
    Ok(record.map_err(corrupt)?.and_then(|record| record.last))
}

async fn log_last(log: &mut ShardLog) -> io::Result<Option<LogId>> {
    Ok(log.get_log_state().await?.last_log_id)
}

/// Returns the end of a replica's log and state. `applied` is the applied record of its machine.
///
/// # Errors
/// If the log or the record cannot be read.
pub async fn log_end(log: GroupLog<LogRecord>, applied: Option<Bytes>) -> io::Result<LogEnd> {
    let mut log = ShardLog::new(log);
    let applied = applied_last(applied)?;
    let stored = log_last(&mut log).await?;
    let committed = log.read_committed().await?;
    let next = stored.map_or(0, |last| last.index + 1);
    let mut payload = None;
    // Reads single entries, because entries may be large.
    for index in (next.saturating_sub(PAYLOAD_SEARCH_ENTRIES_MAX)..next).rev() {
        let entry = log.try_get_log_entries(index..index + 1).await?.pop();

        // This entry and all earlier ones are purged.
        let Some(entry) = entry else { break };
        if let EntryPayload::Normal(found) = entry.payload {
            payload = Some(found.0);
            break;
        }
    }
    Ok(LogEnd {
        last: stored.max(applied).as_ref().map(position_of),
        committed: committed.max(applied).as_ref().map(position_of),
        payload,
    })
}

/// Visits the payloads of the entries after the applied record, which a recovery would all apply.
///
/// # Errors
/// If the log or the record cannot be read.
pub async fn visit_unapplied(
    log: GroupLog<LogRecord>,
    applied: Bytes,
    mut visit: impl FnMut(Bytes),
) -> io::Result<()> {
    let mut log = ShardLog::new(log);
    let next = |last: Option<LogId>| last.map_or(0, |last| last.index + 1);
    for index in next(applied_last(Some(applied))?)..next(log_last(&mut log).await?) {
        for entry in log.try_get_log_entries(index..index + 1).await? {
            if let EntryPayload::Normal(payload) = entry.payload {
                visit(payload.0);
            }
        }
    }
    Ok(())
}

/// Recreates the group from the log of the surviving replica. The replica gets the new id `me` and
/// is the only member of the group. The change is durable when this returns; a second call changes
/// nothing. The replica must not be running. When it is started as `me`, its own vote makes it the
/// leader.
///
/// # Errors
/// If the data cannot be read or written, or the replica is empty.
pub async fn recover_from_survivor(
    shard: ShardId,
    me: RaftReplica,
    log: GroupLog<LogRecord>,
    applied: Option<Bytes>,
) -> Result<LogPosition, RecoveryError> {
    let replica = me.replica.0;
    let last = recover_log(me, ShardLog::new(log), applied).await;
    let last = last.map_err(|source| RecoveryError::Unreadable {
        shard,
        replica,
        source,
    })?;
    last.ok_or(RecoveryError::Empty { shard, replica })
}

async fn recover_log(
    me: RaftReplica,
    mut log: ShardLog,
    applied: Option<Bytes>,
) -> io::Result<Option<LogPosition>> {
    let replica = me.replica.0;
    let applied = applied_last(applied)?;
    let stored = log_last(&mut log).await?;
    let Some(last) = stored.max(applied) else {
        return Ok(None);
    };

    // A second call finds its own entry at the end. The entry's leader alone does not prove that,
    // because the replica of the meta group, which has the cluster's own state, keeps its id.
    let end = log.try_get_log_entries(last.index..last.index + 1).await?;
    if let Some(EntryPayload::Membership(membership)) = end.first().map(|entry| &entry.payload)
        && membership.voter_ids().eq([replica])
        && last.leader_id.node_id == replica
    {
        return Ok(Some(position_of(&last)));
    }

    let voted = log.read_vote().await?;
    let voted = voted.map_or(0, |vote: Vote| vote.leader_id.term);
    let leader_id = LeaderId {
        term: voted.max(last.leader_id.term) + RECOVERY_TERM_GAP,
        node_id: replica,
    };
    // Saves the vote first: a log must never have entries of a leader that is newer than its vote.
    let vote = RaftVote {
        leader_id,
        // A committed vote is one that a majority has granted. The replica wins that when it
        // starts.
        committed: false,
    };
    log.save_vote(&vote).await?;
    carillon_log::failpoint::hit("raft.recovery.voted");
    if stored < Some(last) {
        // The state is ahead of the log because of a snapshot. The purge moves the log's end there,
        // so that the new entry leaves no gap.
        log.purge(last).await?;
    }

    let alone = BTreeSet::from([replica]);
    let node = ReplicaNode { node: me.node.0 };
    let membership = Membership::new(vec![alone], BTreeMap::from([(replica, node)]))
        .map_err(io::Error::other)?;
    let log_id = LogId::new(leader_id, last.index + 1);
    let entry = RaftEntry {
        log_id,
        payload: EntryPayload::Membership(membership),
    };
    log.append_durably(entry).await?;
    Ok(Some(position_of(&log_id)))
}
