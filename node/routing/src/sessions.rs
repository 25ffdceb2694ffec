//! The sessions of clients on this node, as the shards and other nodes reach them.
//!
//! Has no state: the gateway implements [`Sessions`].

use bytes::Bytes;
use carillon_core::ids::{NodeId, ShardId, TimestampMs};
use carillon_raft::FrameKind;

use crate::pushes::Push;

/// The sessions of this node, as shards and other nodes reach them.
pub trait Sessions: Send + Sync {
    /// Passes a push to the streams that need it. Calls must follow the order of each inbox and of
    /// each timeline.
    fn on_push(&self, push: Push<'_>);

    /// Handles a new leader of a shard: this node must subscribe to its topics there again.
    fn on_leader_changed(&self, shard: ShardId);

    /// Handles an ephemeral event from another node. `kind` is its step on the way to the streams.
    fn on_ephemeral_frame(&self, kind: FrameKind, shard: ShardId, body: Bytes);

    /// Handles another node's report of its streams.
    fn on_streams_frame(&self, node: NodeId, body: Bytes);

    /// The cluster time of a device's last frame, if it has a stream on this node and is active. It
    /// is 0 after the hello: a device in the background has had no chance to say so.
    fn last_active_frame(&self, user: &str, device: &str) -> Option<TimestampMs>;
}
