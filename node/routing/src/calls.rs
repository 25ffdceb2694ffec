//! Clients for calls to other nodes. A client is created when it is first needed, and again when
//! the node's address changes.
//!
//! Owner of the state: the map of clients, behind its mutex.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use carillon_core::ids::NodeId;
use carillon_proto::internal::peer_client::PeerClient;
use carillon_proto::internal::{StatusRequest, StatusResponse};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::cluster::Cluster;
use crate::identity::Identity;
use crate::rounds::{ANSWER_TIMEOUT, Answers, Rounds, SharedRound};

/// Why a node cannot be called.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The map has no such node.
    #[error("node {} does not exist", .0.0)]
    NoSuchNode(NodeId),
    /// Another node uses its address now.
    #[error("node {} is lost, and another node has its address", .0.0)]
    Superseded(NodeId),
    /// The address in the map is invalid.
    #[error("the address of node {} is invalid", node.0)]
    Address {
        /// The node.
        node: NodeId,
        /// The error in the address.
        source: tonic::transport::Error,
    },
}

/// Clients for the services of other nodes.
pub struct PeerCalls {
    pub(crate) cluster: Arc<Cluster>,
    identity: Arc<Identity>,
    clients: Mutex<HashMap<NodeId, (String, Client)>>,
    rounds: Rounds,
    status_round: SharedRound<StatusResponse>,
}

impl PeerCalls {
    /// Creates the clients of a node.
    pub fn new(cluster: Arc<Cluster>, identity: Arc<Identity>) -> Self {
        Self {
            cluster,
            identity,
            clients: Mutex::default(),
            rounds: Rounds::default(),
            status_round: SharedRound::default(),
        }
    }

    /// A client for a node's internal service. It connects on first use.
    ///
    /// # Errors
    /// [`CallError`].
    pub fn client(&self, node: NodeId) -> Result<Client, CallError> {
        let meta = self.cluster.meta();
        let known = meta.map.node(node).ok_or(CallError::NoSuchNode(node))?;
        if meta.is_superseded(node) {
            return Err(CallError::Superseded(node));
        }
        let mut clients = self.clients.lock();
        if let Some((address, client)) = clients.get(&node)
            && *address == known.peer_address
        {
            return Ok(client.clone());
        }
        let channel = self.identity.dialer().connect_lazy(&known.peer_address);
        let channel = channel.map_err(|source| CallError::Address { node, source })?;
        let client = peer_client(channel, &self.identity);
        clients.insert(node, (known.peer_address.clone(), client.clone()));
        Ok(client)
    }

    /// The status of another node; `None` if it does not answer in time.
    pub async fn status_of(&self, node: NodeId) -> Option<StatusResponse> {
        let mut client = self.client(node).ok()?;
        let response = tokio::time::timeout(ANSWER_TIMEOUT, client.status(StatusRequest {}));
        Some(response.await.ok()?.ok()?.into_inner())
    }

    /// The status of all other nodes in the map. They are asked concurrently.
    pub async fn statuses(&self) -> BTreeMap<NodeId, Option<StatusResponse>> {
        let others = self.others();
        let statuses = join_all(others.iter().map(|node| self.status_of(*node))).await;
        others.into_iter().zip(statuses).collect()
    }

    /// Like [`Self::statuses`], for showing them. Concurrent callers share their requests, and an
    /// unreachable node gets little time. Do not decide that a node is lost with it.
    pub async fn shared_statuses(&self) -> Answers<StatusResponse> {
        let status = |mut client: Client| async move { client.status(StatusRequest {}).await };
        // The nodes are read when the round begins.
        let round = async { self.ask(self.others(), status).await };
        self.status_round.join(round).await
    }

    /// All other nodes in the map.
    pub fn others(&self) -> Vec<NodeId> {
        let meta = self.cluster.meta();
        let nodes = meta.map.nodes.iter().map(|node| node.node_id);
        nodes.filter(|node| *node != self.cluster.me()).collect()
    }

    /// Calls these nodes concurrently. Waits only briefly for those whose last call has timed out.
    pub async fn ask<T, F>(&self, nodes: Vec<NodeId>, call: impl Fn(Client) -> F) -> Answers<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<Response<T>, Status>> + Send + 'static,
    {
        let mut requests = Vec::new();
        for node in nodes {
            let response = self.client(node).ok().map(&call);
            requests.push((node, async move {
                response?.await.ok().map(Response::into_inner)
            }));
        }
        self.rounds.run(requests).await
    }
}

/// Adds the identity of this node to each call.
#[derive(Clone)]
pub struct Introduction(Arc<Identity>);

impl Interceptor for Introduction {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        self.0.introduce(request.metadata_mut())?;
        Ok(request)
    }
}

/// A client of a peer's internal service.
pub type Client = PeerClient<InterceptedService<Channel, Introduction>>;

/// Creates a client of a peer's internal service that identifies this node and allows messages of a
/// link's packet size.
pub fn peer_client(channel: Channel, identity: &Arc<Identity>) -> Client {
    PeerClient::with_interceptor(channel, Introduction(identity.clone()))
        .max_decoding_message_size(carillon_raft::PACKET_BYTES_MAX + 1024)
        .max_encoding_message_size(carillon_raft::PACKET_BYTES_MAX + 1024)
}
