//! The history generation: a text that changes with each event that can rewind history, such as a
//! restore. The cursors, positions and revisions of one generation mean nothing in another.
//!
//! After a rewind the cluster gives the same numbers to other messages. So a client names the
//! generation of its data, and the node rejects a call that could hit the wrong message.
//!
//! Has no state. Invariant: a stream or a call reads the generation before its data. So data from
//! before a rewind never has the generation from after it.

use carillon_api::error::Failure;
use carillon_proto::HISTORY_GENERATION_METADATA_KEY;
use carillon_proto::errors::Reason;
use carillon_routing::cluster::Cluster;
use http::HeaderMap;

/// Whether a client's generation is another one than the cluster's. An empty one is unknown, and
/// matches all: the client has named none, or this node does not know its cluster yet.
pub(super) fn is_other(of_client: &[u8], of_cluster: &str) -> bool {
    !of_client.is_empty() && !of_cluster.is_empty() && of_client != of_cluster.as_bytes()
}

/// Rejects a call whose header names another generation than the cluster's.
pub(super) fn check_header(cluster: &Cluster, headers: &HeaderMap) -> Result<(), Failure> {
    if let Some(of_client) = headers.get(HISTORY_GENERATION_METADATA_KEY)
        && is_other(of_client.as_bytes(), &cluster.meta().history_generation())
    {
        let message = "the call belongs to another history generation, so it may name other \
                       messages now; read the messages again";
        return Err(Failure::new(Reason::HistoryChanged, message));
    }
    Ok(())
}

/// Waits until the generation is no longer `known`. Cancel-safe.
pub(super) async fn wait_for_change(cluster: &Cluster, known: &str) {
    let mut meta = cluster.watch_meta();
    let changed = meta.wait_for(|meta| meta.history_generation() != known);
    // This fails only without a sender, and `cluster` has it.
    let _ = changed.await;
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
