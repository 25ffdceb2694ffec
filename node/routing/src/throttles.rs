//! The throttled conversations: their messages come faster than the inboxes take them, so all nodes
//! reject further sends to them.
//!
//! The node that leads such conversations announces them to all nodes, and repeats that while they
//! lag. So a lost leader throttles nothing for long.
//!
//! No frame ends a throttle: an announcement expires, or the next one replaces it. Its body is a
//! list of conversation ids, each after its length. The router checks the list before it admits a
//! send.
//!
//! Owner of the state: [`Throttles`], behind a lock that sends share.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use carillon_control::map::META_SHARD;
use carillon_core::{ConversationId, NodeId};
use parking_lot::RwLock;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::frames::THROTTLES;
use crate::pushes::{put_id, take_id};

/// The name of the limit in errors.
pub const DELIVERY_LAG_LIMIT: &str = "delivery_lag_ms_max";
/// Interval between two announcements of a node.
pub const THROTTLE_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of conversations in an announcement.
pub const THROTTLED_TOGETHER_MAX: usize = 4_096;
/// Time for which an announcement is in force. The next one may be late: its node is overloaded.
const THROTTLE_TIME: Duration = Duration::from_millis(300);
/// Time for which the status reports an announcement. Throttles come and go during an overload.
const REPORTED_TIME: Duration = Duration::from_secs(2);

struct Announcement {
    at: Instant,
    conversations: HashSet<Bytes>,
}

/// The last announcement of each node.
#[derive(Default)]
pub struct Throttles(RwLock<BTreeMap<NodeId, Announcement>>);

impl Throttles {
    /// Throttles conversations that this node leads, on all nodes. The caller passes at most
    /// [`THROTTLED_TOGETHER_MAX`], and repeats the call every [`THROTTLE_INTERVAL`].
    pub fn announce(&self, cluster: &Cluster, conversations: &[ConversationId]) {
        // Nodes without an overload send nothing. Their last announcement expires.
        if conversations.is_empty() {
            return;
        }
        let mut body = BytesMut::new();
        for id in conversations {
            put_id(&mut body, id.as_bytes());
        }
        let peers = cluster.linked_peers().into_iter();
        for link in peers.filter_map(|peer| cluster.relay(peer)) {
            // The frame is about no shard and has no answer, so the shard and the correlation
            // number 0 are placeholders. The next announcement replaces one that the link rejects.
            let _ = link.send(THROTTLES, META_SHARD, 0, |buffer| buffer.put_slice(&body));
        }
        self.record(cluster.me(), body.freeze());
    }

    /// Handles the body of a [`THROTTLES`] frame. Ignores a malformed rest and ids beyond the
    /// limit: those conversations are then not throttled on this node.
    pub fn record(&self, node: NodeId, mut body: Bytes) {
        let ids = std::iter::from_fn(|| take_id(&mut body));
        let announcement = Announcement {
            at: Instant::now(),
            conversations: ids.take(THROTTLED_TOGETHER_MAX).collect(),
        };
        self.0.write().insert(node, announcement);
    }

    /// Whether an announcement that is still in force names the conversation.
    pub(crate) fn contains(&self, id: &ConversationId) -> bool {
        self.0.read().values().any(|last| {
            last.conversations.contains(id.as_bytes()) && last.at.elapsed() < THROTTLE_TIME
        })
    }

    /// The number of conversations that a node has just throttled. Also drops old announcements.
    /// Nothing else does, but each node has at most one.
    pub fn recent_count(&self, node: NodeId) -> usize {
        let mut all = self.0.write();
        all.retain(|_, last| last.at.elapsed() < REPORTED_TIME);
        all.get(&node).map_or(0, |last| last.conversations.len())
    }
}
