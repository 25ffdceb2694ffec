//! Stops a replica whose leader lacks committed entries. Raft excludes such a leader, unless one of
//! its voters has lost data. openraft would take the leader's entries for those that it has, and the
//! replicas would differ permanently.
//!
//! The terms of a log never decrease. So a leader contradicts the committed entries if it has an
//! entry of a later term at or before their last index.
//!
//! The receiving side calls [`Group::diverges`] before openraft sees an append request or a
//! snapshot. For example, this replica has committed index 3 in term 1. A leader that sends index 2
//! with term 2 has lost that entry.

use openraft::async_runtime::WatchReceiver;

use super::Group;
use crate::types::{LogId, Vote};

impl Group {
    /// Whether the leader with this vote and these entries, or an earlier one, has contradicted the
    /// committed entries. The group then counts as stopped.
    pub(crate) fn diverges(&self, vote: &Vote, mut entries: impl Iterator<Item = LogId>) -> bool {
        let divergence = &self.inner.divergence;
        if divergence.borrow().is_some() {
            return true;
        }

        // `known` is the newest leader or candidate that this replica knows, as (term, replica id).
        // openraft orders leaders by this pair.
        let (committed, known) = {
            let metrics = self.inner.raft.metrics();
            let metrics = metrics.borrow_watched();
            // A replica that has just voted knows no leader yet. The vote in the metrics is the one
            // on disk, which may be older.
            let leader = (metrics.current_term, metrics.current_leader.unwrap_or(0));
            let voted = metrics.vote.leader_id;
            let known = leader.max((voted.term, voted.node_id));
            (metrics.local_committed, known)
        };

        // A replaced leader may well have entries that were never committed. openraft rejects its
        // requests anyway, so they prove no damage.
        let is_current = (vote.leader_id.term, vote.leader_id.node_id) >= known;
        let Some(committed) = committed.filter(|_| is_current) else {
            return false;
        };

        let contradicts =
            |entry: &LogId| entry.index <= committed.index && entry.leader_id > committed.leader_id;
        let Some(entry) = entries.find(contradicts) else {
            return false;
        };
        divergence.send_replace(Some(format!(
            "the leader of term {} has replaced committed entries from {} to {}, so another node \
             has lost data; this node may have the only copy of them: keep its data directory, and \
             see \"Damaged data\" in docs/operate/damaged-data.md",
            vote.leader_id.term, entry.index, committed.index
        )));
        true
    }
}

#[cfg(test)]
mod tests {
    use std::iter::once;
    use std::sync::Arc;
    use std::time::Duration;

    use bytes::Bytes;
    use carillon_log::{GroupId, LogEngine, LogOptions};
    use carillon_types::ids::{LogPosition, NodeId, ReplicaId, ShardId};
    use futures_util::future::BoxFuture;
    use openraft::EntryPayload;

    use super::{Group, LogId, Vote};
    use crate::suite_tests::InMemoryMachine;
    use crate::types::{AppendRequest, Entry, log_id_of};
    use crate::{
        GroupOptions, LINK_BUFFER_BYTES_DEFAULT, Links, LogRecord, OutgoingSnapshot, RaftReplica,
        SnapshotSender,
    };

    const PATIENCE: Option<Duration> = Some(Duration::from_secs(30));

    struct NoPeers;

    impl SnapshotSender for NoPeers {
        fn send(&self, _: OutgoingSnapshot) -> BoxFuture<'static, Result<Bytes, String>> {
            Box::pin(std::future::pending())
        }
    }

    fn log_id(term: u64, leader: u64, index: u64) -> LogId {
        let leader = ReplicaId(leader);
        log_id_of(LogPosition {
            term,
            leader,
            index,
        })
    }

    /// The test plays the other replicas. This one is in no configuration, so it never campaigns.
    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn replica_that_has_just_voted_stops_if_its_leader_lacks_committed_entries() {
        let directory = tempfile::tempdir().unwrap();
        let mut options = LogOptions::new(directory.path());
        options.segment_bytes = 256 * 1024;
        let engine: LogEngine<LogRecord> = LogEngine::open(options).unwrap();
        let me = RaftReplica {
            replica: ReplicaId(1),
            node: NodeId(1),
        };
        let started = Group::start(
            ShardId(1),
            me,
            GroupOptions::default(),
            engine.group(GroupId(1)),
            Box::new(InMemoryMachine::default()),
            Links::new(LINK_BUFFER_BYTES_DEFAULT),
            Arc::new(NoPeers),
        );
        let group = started.await.unwrap();
        let (raft, committed) = (group.raft(), Some(log_id(1, 2, 3)));
        let blank = |index| Entry {
            log_id: log_id(1, 2, index),
            payload: EntryPayload::Blank,
        };
        let append = AppendRequest {
            vote: Vote::new_committed(1, 2),
            prev_log_id: None,
            entries: (0..=3).map(blank).collect(),
            leader_commit: committed,
        };
        assert!(raft.append_entries(append).await.unwrap().is_ok());

        // Replica 3 has lost the last two entries, and has got another in term 2.
        let (vote, other) = (Vote::new(3, 3), log_id(2, 2, 2));
        let request = openraft::raft::VoteRequest {
            vote,
            last_log_id: Some(other),
            // Otherwise the lease of replica 2 would have to end first.
            leadership_transfer_from: Some(Vote::new_committed(1, 2)),
        };
        assert!(raft.vote(request).await.unwrap().vote_granted);
        let wait = raft.wait(PATIENCE);
        let voted = wait.metrics(
            |seen| seen.vote == vote && seen.local_committed == committed,
            "the vote and the commit",
        );
        assert_eq!(voted.await.unwrap().current_leader, None);

        let (replaced, leader) = (Vote::new_committed(3, 2), Vote::new_committed(3, 3));
        assert!(!group.diverges(&replaced, once(other)));
        assert!(!group.diverges(&leader, once(log_id(3, 3, 4))));
        assert!(
            group.diverges(&leader, once(other)),
            "it would truncate its log"
        );
        let reason = group.stopped().await;
        assert!(reason.contains("entries from 2 to 3"), "{reason}");
        group.shutdown().await;
        engine.shutdown().unwrap();
    }
}
