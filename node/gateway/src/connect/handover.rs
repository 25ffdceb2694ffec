//! Keeps a device online between a stream that this node has sent away, and its next one.
//!
//! The old stream stays among the listeners of its user's inbox. So this node keeps its subscription,
//! by which the user's shard knows that the device is online.
//!
//! A node sends a stream away to drain or to balance. Without this wait, contacts and the
//! application backend would see the device go offline and return. The old stream's task calls
//! [`wait`] before it reports a disconnect, and the new stream's task calls [`is_known_online`].

use std::time::Duration;

use carillon_core::NodeId;
use carillon_proto::backoff::Backoff;
use tokio::time::{Instant, sleep_until};

use super::{Identity, Streams};
use crate::live::registry::Listener;

/// Maximum time in which a device counts as online without a stream. A client may first wait 3 s for
/// a node that it cannot reach.
const HANDOVER_TIME_MAX: Duration = Duration::from_secs(6);
/// The first and the longest pause between two queries for the device. A subscription to the user's
/// presence would cost three queries, and wait for all other work.
const BACKOFF: Backoff = Backoff::from_millis(100, 1_000);
/// Time limit of a query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Waits until the device has a new stream, or cannot be expected to get one. Returns true if the
/// stream is on another node.
pub(super) async fn wait(streams: &Streams, identity: &Identity, listener: &Listener) -> bool {
    let end = Instant::now() + HANDOVER_TIME_MAX;
    let mut backoff = BACKOFF;
    loop {
        // The clients of a demoted cluster go to another cluster, so no new stream appears in this
        // one. The offline event must not wait, or it could follow that cluster's online event.
        // Without a serving peer, no node can take the device either.
        let is_demoted = streams.cluster.meta().is_read_only();
        if Instant::now() >= end || is_demoted || streams.redirects.serving_peers() == 0 {
            return false;
        }
        sleep_until(end.min(Instant::now() + backoff.next_wait())).await;

        // A new stream of the device on this node has replaced the listener.
        if !streams.live.registry.has_listener(&identity.user, listener) {
            return false;
        }
        let node = node_of(streams, identity).await;
        if node.is_some_and(|node| node != streams.node) {
            return true;
        }
    }
}

/// Whether the application backend still believes that the device is online, and so needs no event
/// about this stream. That is so if the device was sent here, and its previous node has not
/// reported it offline.
pub(super) async fn is_known_online(streams: &Streams, identity: &Identity) -> bool {
    let events = streams.transient_events.as_deref();
    identity.is_handover
        && events.is_some_and(|events| events.sends_presence())
        && node_of(streams, identity).await.is_some()
}

/// The node on which the device is online; `None` if it is not, or its shard does not answer.
async fn node_of(streams: &Streams, identity: &Identity) -> Option<NodeId> {
    let (user, deadline) = (&identity.user, Instant::now() + QUERY_TIMEOUT);
    let users = std::slice::from_ref(user);
    let users = streams.live.devices(user, users, deadline).await.ok()?;
    let mut devices = users.into_iter().flat_map(|user| user.devices);
    devices.find_map(|(device, node)| {
        let is_online = device.online && device.device_id == identity.device.as_str();
        is_online.then_some(node)
    })
}
