//! Links between nodes, and the internal service that nodes call on each other.
//!
//! [`Peers`] keeps the links and handles the frames of relay links. [`PeerService`] serves the
//! calls; those that concern the whole node go through [`NodeControl`]. [`SnapshotInbox`] receives
//! snapshots. `carillon-node` composes them. The clients for these calls are in
//! `carillon_routing::calls`.
//!
//! Owner of the state: each link's task. Each pair of nodes has two links with separate
//! connections: one for Raft, and one for everything else. The node with the smaller id connects.
//!
//! The link for everything else is the *relay link*. A link outlives its connections, and a
//! `LinkEpoch` numbers them. A `LeaderEpoch` is unrelated: it names one period in which a replica
//! leads a shard. A leader *announces* it over the relay links, and so the other nodes learn where
//! to send operations.

mod clocks;
mod handshakes;
mod node_control;
mod receive;
mod replacement;
mod round_trips;
mod service;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use carillon_clock as clock;
use carillon_clock::grid;
use carillon_core::ids::NodeId;
use carillon_process::task;
use carillon_proto::backoff::Backoff;
use carillon_raft::{GroupRegistry, Link, LinkEpoch, Links, OutStream, next_frame, run_link};
use carillon_routing::calls::peer_client;
use carillon_routing::cluster::Cluster;
use carillon_routing::frames::{self, read_attempt_result, send_attempt_result};
use carillon_routing::identity::Identity;
use carillon_routing::leader_epoch::LeaderEpoch;
use carillon_routing::local::RequestSource;
use carillon_routing::operation::{Payload, Route};
use carillon_routing::pushes::ReceivedPush;
use carillon_routing::router::Router;
use carillon_routing::sessions::Sessions;
use carillon_routing::watermarks::{Handshake, Watermarks};
use carillon_shard::Replica;
use carillon_shard::replicas::Replicas;
use futures_util::{Stream, StreamExt};
use parking_lot::Mutex;
use tonic::{Request, Status};

pub use crate::node_control::{NodeControl, is_clock_skewed, is_same_entry, supported_by};
pub use crate::receive::{SnapshotInbox, read_header};
pub use crate::replacement::shard_that_needs;
pub use crate::service::PeerService;

const DIAL_BACKOFF: Backoff = Backoff::from_millis(50, 1_000);
/// Interval at which a node looks for the peers to which it has no link.
const FIND_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of connection attempts to the port of a lost peer. After them only an election
/// timeout detects its failure.
const CONNECT_ATTEMPTS_MAX: u32 = 20;
const CONNECT_RETRY_DELAY: Duration = Duration::from_millis(20);
/// Delay between the elections that the surviving nodes start for a shard of a dead node.
const ELECTION_TURN: Duration = Duration::from_millis(150);

type InboundStream = std::pin::Pin<Box<dyn Stream<Item = Result<Bytes, Status>> + Send>>;

/// One of the two links to a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LinkKind {
    /// Log entries, heartbeats and votes.
    Raft,
    /// Operations for leaders, deliveries, reads and pushes.
    Relay,
}

/// What the links of a node have access to.
pub struct Peers {
    /// The cluster as this node knows it.
    pub cluster: Arc<Cluster>,
    /// The router for operations of this node.
    pub router: Arc<Router>,
    /// The replicas of this node.
    pub replicas: Arc<Replicas>,
    /// The sessions of this node.
    pub sessions: Arc<dyn Sessions>,
    /// The Raft links.
    pub links: Arc<Links>,
    /// The Raft groups of this node.
    pub groups: Arc<dyn GroupRegistry>,
    /// The identity of this node.
    pub identity: Arc<Identity>,
    /// The last durable log batch of this node and of each peer. Handshakes compare them, and so
    /// detect a node that runs on an old copy of its data.
    pub watermarks: Arc<Watermarks>,
    /// A task holds this lock while it replaces or closes a relay link. Otherwise the end of an old
    /// connection could remove the announcements that its successor has brought.
    pub relay_changes: Mutex<()>,
}

impl Peers {
    /// Keeps links to all other nodes of the cluster, as nodes join and leave.
    pub async fn watch_nodes(self: Arc<Self>) {
        let mut changes = self.cluster.watch_meta();
        loop {
            let meta = changes.borrow_and_update().clone();

            // Until this node has the cluster's map, it uses the peers that its identity lists.
            if meta.map.nodes.is_empty() {
                self.identity
                    .peers()
                    .keys()
                    .for_each(|peer| self.add(*peer));
            }

            // A node that lost its disk and returned at its old address has a new id. The old id
            // has no links.
            let is_current =
                |peer: NodeId| meta.map.node(peer).is_some() && !meta.is_superseded(peer);
            for node in &meta.map.nodes {
                if is_current(node.node_id) {
                    self.add(node.node_id);
                }
            }
            if !meta.map.nodes.is_empty() {
                let peers = self.cluster.linked_peers().into_iter();
                peers
                    .filter(|peer| !is_current(*peer))
                    .for_each(|peer| self.remove(peer));
                // An id from `next_node_id` on may be of a node whose join this node has not
                // applied yet.
                let is_removed = |peer| peer < meta.next_node_id && meta.map.node(peer).is_none();
                self.watermarks.remove_peers(is_removed);
            }

            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Looks for peers without a link at their other addresses, until the process ends.
    pub async fn find_moved_nodes(self: Arc<Self>) {
        loop {
            grid::sleep(FIND_INTERVAL).await;
            let peers = self.cluster.linked_peers().into_iter();
            let missing = peers.filter(|peer| !self.is_connected(*peer)).collect();
            self.identity
                .find_peers(&missing, &self.cluster.meta())
                .await;
        }
    }

    /// Creates the links to a peer, and connects them if that is this node's task.
    fn add(self: &Arc<Self>, peer: NodeId) {
        if peer == self.cluster.me() || self.cluster.relay(peer).is_some() {
            return;
        }
        let relay = Link::new(peer, carillon_raft::LINK_BUFFER_BYTES_DEFAULT);
        self.cluster.add_relay(peer, relay.clone());
        let raft = self.links.link(peer);
        if self.cluster.me() < peer {
            for (kind, link) in [(LinkKind::Raft, raft), (LinkKind::Relay, relay)] {
                task::spawn(self.clone().dial(kind, link));
            }
        }
    }

    /// Closes the links to a peer that left the cluster.
    fn remove(&self, peer: NodeId) {
        tracing::info!(peer = peer.0, "peer left the cluster");
        let relay = self.cluster.remove_relay(peer);
        for link in relay.into_iter().chain([self.links.link(peer)]) {
            let epoch = link.watch().borrow().epoch;
            link.close(epoch);
        }
    }

    /// Keeps a link to a peer connected, at its current address, until the peer leaves the cluster.
    async fn dial(self: Arc<Self>, kind: LinkKind, link: Arc<Link>) {
        let peer = link.peer();
        let mut attempts = 0;
        let mut reported = String::new();
        while let Some(address) = self.identity.peer_address(peer, &self.cluster.meta()) {
            match self.connect(kind, &link, &address).await {
                Ok((epoch, inbound)) => {
                    attempts = 0;
                    reported.clear();
                    self.clone().serve(kind, link.clone(), epoch, inbound).await;
                }
                Err(error) => {
                    // The first attempts fail at each restart of the peer. So warn only once the
                    // delay is at its maximum, and once for each error.
                    let error = error.root_cause().to_string();
                    if DIAL_BACKOFF.wait(attempts) == DIAL_BACKOFF.max() && error != reported {
                        let peer = peer.0;
                        tracing::warn!(peer, ?kind, address, error, "cannot connect to peer");
                        reported = error;
                    }
                }
            }
            tokio::time::sleep(DIAL_BACKOFF.wait(attempts)).await;
            attempts += 1;
        }
        tracing::info!(peer = peer.0, ?kind, "closed link: peer left the cluster");
        self.cluster.remove_relay(peer);
    }

    /// Opens one connection of a link, and exchanges handshakes. Returns its epoch and the peer's
    /// packets.
    async fn connect(
        &self,
        kind: LinkKind,
        link: &Arc<Link>,
        address: &str,
    ) -> anyhow::Result<(LinkEpoch, InboundStream)> {
        let channel = self.identity.dialer().connect(address).await?;
        let mut client = peer_client(channel, &self.identity);
        let out = link.open();
        let epoch = out.epoch();
        let (peer, mut request) = (link.peer(), Request::new(self.outbound(kind, out)));
        self.add_handshake(peer, request.metadata_mut());
        let response = match kind {
            LinkKind::Raft => client.raft(request).await,
            LinkKind::Relay => client.relay(request).await,
        };
        let inbound = response.and_then(|response| {
            let boot_id = self.admit(peer, response.metadata())?;
            Ok(self.inbound(peer, boot_id, response.into_inner()))
        });
        match inbound {
            Ok(inbound) => Ok((epoch, inbound)),
            Err(status) => {
                // The link has accepted frames during the handshake. Close it, so that their
                // operations are sent again.
                self.close(kind, link, epoch);
                // A rejection has the peer's handshake, too. It may show that this node's data is
                // an old copy, which ends the process.
                if let Some(handshake) = Handshake::of(status.metadata()) {
                    self.check_own(peer, &handshake)?;
                }
                Err(status.into())
            }
        }
    }

    /// Runs a link until its stream ends, then handles the disconnect.
    pub(crate) async fn serve(
        self: Arc<Self>,
        kind: LinkKind,
        link: Arc<Link>,
        epoch: LinkEpoch,
        inbound: impl Stream<Item = Result<Bytes, Status>> + Send + Unpin,
    ) {
        let peer = link.peer();
        link.record_activity(epoch);
        tracing::info!(peer = peer.0, ?kind, "peer link up");
        match kind {
            LinkKind::Raft => {
                let end = run_link(link.clone(), epoch, inbound, self.groups.clone()).await;
                tracing::debug!(peer = peer.0, reason = %end, "Raft link closed");
            }
            LinkKind::Relay => {
                self.announce_leaderships(&link);
                self.resubscribe(peer);
                self.relay(&link, epoch, inbound).await;
            }
        }
        self.close(kind, &link, epoch);
        if kind == LinkKind::Raft {
            task::spawn(self.clone().campaign_for_dead_peer(peer));
        }
        tracing::info!(peer = peer.0, ?kind, "peer link down");
    }

    /// Closes a connection of a link, whether or not it was ever established.
    fn close(&self, kind: LinkKind, link: &Link, epoch: LinkEpoch) {
        if kind == LinkKind::Raft {
            return link.close(epoch);
        }
        let _one = self.relay_changes.lock();
        // If a newer connection has replaced this one, keep the state of the peer: it comes from the
        // newer connection.
        if link.watch().borrow().epoch == epoch {
            link.close(epoch);
            self.on_relay_closed(link.peer());
        }
    }

    /// Opens the relay link for a connection that the peer has opened, and closes the previous one.
    /// Operations that did not arrive over the previous connection are resent before any later
    /// ones. The peer repeats its announcements.
    pub(crate) fn accept_relay(&self, link: &Arc<Link>) -> OutStream {
        let _one = self.relay_changes.lock();
        let before = link.watch().borrow().epoch;
        link.close(before);
        self.on_relay_closed(link.peer());
        link.open()
    }

    /// Removes the peer's announcements, and resends operations that may not have arrived.
    fn on_relay_closed(&self, peer: NodeId) {
        self.cluster.remove_announced(peer);
        for replica in self.replicas.all() {
            replica.on_peer_lost(peer);
        }
        self.router.on_peer_lost(peer);
    }

    /// Announces all shards that this node leads. Later ones are announced when this node becomes
    /// leader.
    fn announce_leaderships(&self, link: &Link) {
        for replica in self.replicas.all() {
            if let Some(epoch) = replica.leader_epoch() {
                frames::send_leadership(link, replica.shard(), epoch);
            }
        }
    }

    /// Subscribes again at the peer, which may have lost the subscriptions or missed updates while
    /// the link was down.
    fn resubscribe(&self, peer: NodeId) {
        // A shard without a known leader may be led by the peer, too.
        for shard in self.cluster.routed_shards() {
            let leader = self.cluster.leader(shard);
            if leader.is_none_or(|route| route.node == peer) {
                self.sessions.on_leader_changed(shard);
            }
        }
        for replica in self.replicas.all() {
            self.router.on_leader_changed(replica.shard());
        }
    }

    /// Handles the frames of one connection of a relay link, until it ends or is replaced.
    async fn relay(
        &self,
        link: &Arc<Link>,
        epoch: LinkEpoch,
        mut inbound: impl Stream<Item = Result<Bytes, Status>> + Unpin,
    ) {
        let state = link.watch();
        while let Some(Ok(mut packet)) = inbound.next().await {
            loop {
                // Ignore frames of a replaced connection: the operations were resent over the new
                // one. Executing them now would put them after later operations.
                if state.borrow().epoch != epoch {
                    return;
                }
                match next_frame(&mut packet) {
                    Ok(Some(frame)) => self.on_frame(link, frame),
                    Ok(None) => break,
                    Err(error) => {
                        tracing::error!(peer = link.peer().0, %error, "malformed frame on relay link; closing the link");
                        return;
                    }
                }
            }
        }
    }

    /// Handles one frame of a relay link.
    fn on_frame(&self, link: &Arc<Link>, frame: carillon_raft::Frame) {
        match frame.kind {
            frames::COMMAND => self.on_operation(link, frame, Payload::Command),
            frames::QUERY => self.on_operation(link, frame, Payload::Query),
            frames::DELIVER => self.on_operation(link, frame, Payload::Deliver),
            frames::ANSWER => match read_attempt_result(frame.body) {
                Some(result) => self.router.settle(frame.shard, frame.correlation, result),
                None => tracing::error!(
                    peer = link.peer().0,
                    "malformed response from peer; the operation will time out"
                ),
            },
            frames::LEADERSHIP => self.on_leadership(link, frame),

            frames::PUSH => {
                if let Some(push) = ReceivedPush::read(frame.body) {
                    self.sessions.on_push(push.as_push());
                }
            }
            frames::EPHEMERAL | frames::EPHEMERAL_STREAMS => {
                let sessions = &self.sessions;
                sessions.on_ephemeral_frame(frame.kind, frame.shard, frame.body);
            }
            frames::STREAMS => self.sessions.on_streams_frame(link.peer(), frame.body),
            frames::THROTTLES => self.router.throttles.record(link.peer(), frame.body),

            frames::CLOCK_REQUEST => clocks::on_request(link, frame.body),
            frames::CLOCK_ANSWER => clocks::on_answer(link, frame.body),
            frames::ECHO_REQUEST => round_trips::on_request(link, frame.body),
            frames::ECHO_ANSWER => round_trips::on_answer(link, frame.body),
            other => {
                tracing::debug!(
                    peer = link.peer().0,
                    kind = other.0,
                    "ignored frame of unknown kind"
                );
            }
        }
    }

    /// Passes an operation of a peer to the local replica of its shard. Answers at once if that fails.
    fn on_operation(
        &self,
        link: &Arc<Link>,
        frame: carillon_raft::Frame,
        payload_of: fn(Bytes) -> Payload,
    ) {
        let mut body = frame.body;
        let Some(epoch) = LeaderEpoch::read(&mut body) else {
            return;
        };
        let (shard, correlation) = (frame.shard, frame.correlation);
        let source = RequestSource::Relay {
            link: link.clone(),
            correlation,
        };
        let accepted = self.cluster.accept(shard, epoch, &payload_of(body), source);
        if let Err(error) = accepted {
            send_attempt_result(link, shard, correlation, &Err(error));
        }
    }

    /// Records a peer's announcement that it leads a shard.
    fn on_leadership(&self, link: &Link, frame: carillon_raft::Frame) {
        let mut body = frame.body;
        let Some(epoch) = LeaderEpoch::read(&mut body) else {
            return;
        };
        let node = link.peer();
        if self.cluster.announced(frame.shard, Route { node, epoch }) {
            self.router.on_leader_changed(frame.shard);
            self.sessions.on_leader_changed(frame.shard);
        }
    }

    /// Handles the loss of the connection to a peer. If the peer's port refuses connections, its
    /// process has exited. Then the surviving nodes start elections, one after the other, without
    /// waiting for an election timeout.
    async fn campaign_for_dead_peer(self: Arc<Self>, peer: NodeId) {
        let Some(address) = self.identity.peer_address(peer, &self.cluster.meta()) else {
            return;
        };

        let mut has_exited = false;
        for _ in 0..CONNECT_ATTEMPTS_MAX {
            match tokio::net::TcpStream::connect(&address).await {
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionRefused => {
                    has_exited = true;
                    break;
                }
                // The process runs: only the connection was lost.
                Ok(_) => return,
                // Other errors do not prove an exit. A forced election ignores the leader's lease,
                // so a leader that still runs could serve a stale read.
                Err(_) => tokio::time::sleep(CONNECT_RETRY_DELAY).await,
            }
        }
        if !has_exited {
            return;
        }

        tracing::warn!(peer = peer.0, "peer process exited");
        for replica in self.replicas.all() {
            let was_leader = replica.leader().is_some_and(|route| route.node == peer);
            if !was_leader {
                continue;
            }
            // Simultaneous candidates would split the votes. A later node acts only if there is
            // still no new leader at its turn.
            let turn = self.election_turn(&replica, peer);
            task::spawn(async move {
                tokio::time::sleep(ELECTION_TURN * turn).await;
                if replica.leader().is_some_and(|route| route.node == peer) {
                    match replica.group().force_election(peer).await {
                        Ok(campaigns) => tracing::info!(
                            shard = replica.shard().0,
                            campaigns = campaigns,
                            "started election: leader process exited"
                        ),
                        Err(error) => {
                            tracing::warn!(shard = replica.shard().0, %error, "cannot start election")
                        }
                    }
                }
            });
        }
    }

    /// The position of this node among the surviving voters of a shard. The order rotates with the
    /// shard, so that each survivor is first for about as many shards. A node with a skewed clock
    /// comes after all others.
    fn election_turn(&self, replica: &Replica, dead: NodeId) -> u32 {
        let mut survivors: Vec<NodeId> = replica
            .group()
            .status()
            .voters
            .iter()
            .map(|member| member.node)
            .filter(|node| *node != dead)
            .collect();
        survivors.sort_unstable();
        let count = survivors.len().max(1) as u32;
        let rank = survivors
            .iter()
            .position(|node| *node == self.cluster.me())
            .unwrap_or(0) as u32;
        (rank + replica.shard().0) % count + count * u32::from(clock::is_skewed())
    }
}
