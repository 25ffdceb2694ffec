//! Exchanges handshakes when a link connects, and watermarks while it runs. They detect a node that runs from
//! an old copy of its disk, and two processes that run as the same node.
//!
//! A node's *watermark* is the number of the last durable batch of its log, with the id of the process that
//! wrote it. Its peers remember the last one that they have seen, and show it in the handshake.
//! `carillon_routing::watermarks` has that state.
//!
//! A node whose log ends before that watermark has lost votes or entries that it had promised. Raft
//! is unsafe with it, so it exits. A *boot id* identifies one process of a node. Each pair of nodes
//! has a Raft link, and a relay link for all other traffic.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use carillon_clock::grid;
use carillon_control::map::META_SHARD;
use carillon_core::ids::NodeId;
use carillon_process::damage::Damage;
use carillon_process::exit::die_damaged;
use carillon_proto::internal::Packet;
use carillon_raft::{OutStream, next_frame, put_frame};
use carillon_routing::frames::WATERMARK;
use carillon_routing::watermarks::{Conflict, Handshake, Watermark};
use futures_util::future::ready;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use tonic::metadata::MetadataMap;
use tonic::{Status, Streaming};

use crate::{InboundStream, LinkKind, Peers};

/// Interval at which an idle link sends a new watermark. Two followers exchange nothing else.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

impl Peers {
    /// Adds the handshake for a peer to this metadata.
    pub(crate) fn add_handshake(&self, peer: NodeId, metadata: &mut MetadataMap) {
        let handshake = self.watermarks.handshake(peer, self.is_connected(peer));
        handshake.add_to(metadata);
    }

    /// Checks both nodes against the peer's handshake, and returns the peer's boot id. Ends the
    /// process if its own data is an old copy.
    pub(crate) fn admit(&self, peer: NodeId, metadata: &MetadataMap) -> Result<u64, Status> {
        let handshake = Handshake::of(metadata)
            .ok_or_else(|| Status::invalid_argument("the link has no valid handshake"))?;
        let rejection = |node: NodeId, conflict| {
            Status::failed_precondition(format!("node {node} is rejected: {conflict}"))
        };
        self.check_own(peer, &handshake)
            .map_err(|conflict| rejection(self.cluster.me(), conflict))?;
        self.watermarks
            .admit(peer, self.is_connected(peer), &handshake)
            .map_err(|conflict| rejection(peer, conflict))
    }

    /// Checks this node against a peer's handshake. Ends the process if its data is an old copy.
    pub(crate) fn check_own(&self, peer: NodeId, handshake: &Handshake) -> Result<(), Conflict> {
        match self.watermarks.check_own(self.cluster.me(), handshake) {
            Err(conflict @ Conflict::Rollback(_)) => die_damaged(&Damage(format!(
                "node {peer} rejects this node: {conflict}"
            ))),
            checked => checked,
        }
    }

    /// Whether either link to a peer responds. Only peers of this node have a relay link.
    /// The checks need it to tell a restart from a duplicate: a new boot id is a second process
    /// only while the old one still responds.
    pub(crate) fn is_connected(&self, peer: NodeId) -> bool {
        let relay = self.cluster.relay(peer);
        relay.is_some_and(|relay| relay.is_responsive() || self.links.link(peer).is_responsive())
    }

    /// The packets that a link sends. On a Raft link each follows the watermark that covers it.
    pub(crate) fn outbound(
        &self,
        kind: LinkKind,
        mut out: OutStream,
    ) -> impl Stream<Item = Packet> + Send + use<> {
        let packet = |frames| Packet { frames };

        // Votes and acknowledgements of entries travel only on the Raft link, so the relay link
        // needs no watermarks.
        if kind == LinkKind::Relay {
            return out.map(packet).left_stream();
        }
        let (watermarks, mut sent) = (self.watermarks.clone(), 0);
        let mut ticks = grid::interval(IDLE_INTERVAL);
        // Yields `None` for a tick, and ends with the connection.
        let ticked = stream::poll_fn(move |cx| match out.poll_next_unpin(cx) {
            std::task::Poll::Pending => ticks.poll_tick(cx).map(|_| Some(None)),
            ready => ready.map(|frames| frames.map(Some)),
        });
        let packets = ticked.flat_map(move |frames| {
            // Read the watermark after the frames were taken, and send it before them. So the peer
            // never acts on a promise without knowing the watermark that covers it.
            let sequence = watermarks.own().sequence;
            let is_new = std::mem::replace(&mut sent, sequence) < sequence;
            let watermark = is_new.then(|| watermark_frame(sequence));
            stream::iter(watermark.into_iter().chain(frames))
        });
        packets.map(packet).right_stream()
    }

    /// The packets that a link receives from this process of a peer, without its watermarks.
    pub(crate) fn inbound(
        &self,
        peer: NodeId,
        boot_id: u64,
        packets: Streaming<Packet>,
    ) -> InboundStream {
        let watermarks = Arc::clone(&self.watermarks);
        Box::pin(packets.try_filter_map(move |Packet { frames }| {
            ready(match sequence_in(&frames) {
                None => Ok(Some(frames)),
                Some(sequence) if watermarks.advance(peer, Watermark { boot_id, sequence }) => {
                    Ok(None)
                }
                Some(_) => Err(Status::aborted(
                    "another process has connected as this node",
                )),
            })
        }))
    }
}

/// The size of a frame without a body: length (4), kind (1), shard (4) and correlation id (8).
const WATERMARK_BYTES: usize = 17;

/// A watermark is a packet of its own: one frame, with the number in place of the correlation id.
fn watermark_frame(sequence: u64) -> Bytes {
    let mut frame = BytesMut::with_capacity(WATERMARK_BYTES);
    put_frame(&mut frame, WATERMARK, META_SHARD, sequence, |_| {});
    frame.freeze()
}

/// The number in a packet from `watermark_frame`; `None` for any other packet.
fn sequence_in(packet: &Bytes) -> Option<u64> {
    let mut packet = (packet.len() == WATERMARK_BYTES).then(|| packet.clone())?;
    let frame = next_frame(&mut packet).ok()??;
    (frame.kind == WATERMARK).then_some(frame.correlation)
}
