//! The history generation, which changes with each event that can rewind history. The cursors,
//! positions and revisions of one generation mean nothing in another.
//!
//! Has no state. Invariant: a stream or a call reads the generation before its data. So data from
//! before a rewind never has the generation from after it.

use std::sync::Weak;

use carillon_base::error::Failure;
use carillon_proto::HISTORY_GENERATION_METADATA_KEY;
use carillon_proto::errors::Reason;
use http::HeaderMap;
use rand::Rng as _;

use crate::Gateway;

/// Maximum time over which the clients of a node reconnect, in milliseconds. Below it, one client
/// reconnects in each millisecond.
const RECONNECT_SPREAD_MS_MAX: usize = 30_000;

/// Whether a client's generation is another one than the cluster's. An empty one is not known.
pub(super) fn is_other(of_client: &[u8], of_cluster: &str) -> bool {
    !of_client.is_empty() && !of_cluster.is_empty() && of_client != of_cluster.as_bytes()
}

impl Gateway {
    /// The history generation of the cluster; empty while this node knows no cluster.
    pub fn history_generation(&self) -> String {
        self.cluster.meta().history_generation()
    }

    /// Rejects a call whose header names another generation than the cluster's.
    pub(super) fn check_history_generation(&self, headers: &HeaderMap) -> Result<(), Failure> {
        let of_client = headers.get(HISTORY_GENERATION_METADATA_KEY);
        if of_client.is_some_and(|one| is_other(one.as_bytes(), &self.history_generation())) {
            let message = "the call belongs to another history generation, so it may name other \
                           messages now; read the messages again";
            return Err(Failure::new(Reason::HistoryChanged, message));
        }
        Ok(())
    }

    /// Waits until the generation is no longer `known`. Cancel-safe.
    pub(super) async fn wait_for_history_change(&self, known: &str) {
        let mut meta = self.cluster.watch_meta();
        let changed = meta.wait_for(|meta| meta.history_generation() != known);
        // This fails only without a sender, and `self.cluster` has it.
        let _ = changed.await;
    }

    /// Ends all streams after each change of the generation, until the node stops. This includes
    /// the first generation, because an earlier `Welcome` had none.
    ///
    /// The streams end at once, since their positions are wrong. Only the reconnects are spread,
    /// because each device then reads its data again.
    pub(super) async fn disconnect_on_history_change(&self) {
        let mut known = String::new();
        loop {
            self.wait_for_history_change(&known).await;
            known = self.history_generation();
            self.subscriptions.history_changed();
            let sessions: Vec<_> = self.sessions.lock().values().cloned().collect();
            let spread_ms = sessions.len().min(RECONNECT_SPREAD_MS_MAX) as u32;
            for session in sessions.iter().filter_map(Weak::upgrade) {
                session.history_changed(rand::rng().random_range(0..=spread_ms));
                // There may be many sessions, and other tasks need this thread.
                tokio::task::coop::consume_budget().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_generation_is_no_other_one() {
        assert!(is_other(b"a-1", "a-2"));
        assert!(!is_other(b"a-1", "a-1"));
        assert!(!is_other(b"", "a-1") && !is_other(b"a-1", ""));
    }
}
