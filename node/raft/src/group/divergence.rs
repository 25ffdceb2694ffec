//! Stops a replica whose leader lacks committed entries. Raft excludes such a leader, unless one of
//! its voters has lost data. openraft would take the leader's entries for those that it has, and the
//! replicas would differ for good.
//!
//! The terms of a log never decrease. So a leader contradicts the committed entries if it has an
//! entry of a later term at or before their last index.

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
        // A replaced leader may well have entries that were never committed.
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
