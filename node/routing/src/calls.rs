//! Clients for calls to other nodes. A client is created when it is first needed, and again when
//! the node's address changes.
//!
//! The *map* is the replicated list of the cluster's nodes and shards. Each call carries this
//! node's identity, by which the peer checks that the caller belongs to its cluster.
//!
//! Owner of the state: the map of clients, behind its mutex.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use carillon_core::ids::NodeId;
use carillon_proto::codec::BytesCodec;
use carillon_proto::internal::peer_client::PeerClient;
use carillon_proto::internal::{StatusRequest, StatusResponse};
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use prost::Message;
use tonic::client::Grpc;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::cluster::Cluster;
use crate::identity::Identity;
use crate::rounds::{ANSWER_TIMEOUT, Answers, Rounds, SharedRound};

/// The path of a method of the internal service, without the method's name.
pub const PEER_PATH: &str = "/carillon.internal.v1.Peer/";
/// Maximum size of a message between nodes: a link's packet and its envelope.
pub const MESSAGE_BYTES_MAX: usize = carillon_raft::PACKET_BYTES_MAX + 1024;

/// Why a node cannot be called.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The map has no such node.
    #[error("node {} does not exist", .0.0)]
    NoSuchNode(NodeId),
    /// The node is lost and must not be contacted: another node uses its address now, or its
    /// identity is revoked.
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
    /// Each client with the address for which it was created.
    clients: Mutex<HashMap<NodeId, (String, Client)>>,
    /// Remembers the nodes whose last call in [`Self::ask`] has timed out.
    rounds: Rounds,
    /// The requests that concurrent callers of [`Self::shared_statuses`] share.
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
        let client = Client {
            channel,
            identity: self.identity.clone(),
        };
        clients.insert(node, (known.peer_address.clone(), client.clone()));
        Ok(client)
    }

    /// The status of another node; `None` if it does not answer in time.
    pub async fn status_of(&self, node: NodeId) -> Option<StatusResponse> {
        let client = self.client(node).ok()?;
        let response = tokio::time::timeout(ANSWER_TIMEOUT, client.status(StatusRequest {}));
        response.await.ok()?.ok()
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
        let status = |client: Client| async move { client.status(StatusRequest {}).await };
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
        F: Future<Output = Result<T, Status>> + Send + 'static,
    {
        let mut requests = Vec::new();
        for node in nodes {
            let response = self.client(node).ok().map(&call);
            requests.push((node, async move { response?.await.ok() }));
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

/// A client of a peer's internal service. All its calls share one copy of the transport.
#[derive(Clone)]
pub struct Client {
    channel: Channel,
    identity: Arc<Identity>,
}

/// Defines a method of [`Client`] for each unary call.
macro_rules! calls {
    (unary { $($method:literal $name:ident($request:ty) -> $response:ty;)* } server_streaming {}) => {
        $(#[doc = concat!("Calls `", $method, "`.")]
        pub async fn $name(&self, request: $request) -> Result<$response, Status> {
            let response = self.call($method, request.encode_to_vec()).await?;
            Message::decode(response).map_err(|error| Status::invalid_argument(error.to_string()))
        })*
    };
}

impl Client {
    carillon_proto::peer_methods!(calls);

    /// The client for the streams of the same node.
    pub fn streams(self) -> StreamClient {
        peer_client(self.channel, &self.identity)
    }

    /// The future is boxed, or each crate that awaits it would compile the transport.
    fn call(&self, method: &'static str, request: Vec<u8>) -> BoxFuture<'_, Result<Bytes, Status>> {
        Box::pin(async move {
            let mut grpc = Grpc::new(self.channel.clone())
                .max_encoding_message_size(MESSAGE_BYTES_MAX)
                .max_decoding_message_size(MESSAGE_BYTES_MAX);
            let ready = grpc.ready().await;
            ready.map_err(|error| {
                Status::unknown(format!("the connection is not ready: {error}"))
            })?;
            let mut request = Request::new(Bytes::from(request));
            self.identity.introduce(request.metadata_mut())?;
            let path = format!("{PEER_PATH}{method}")
                .parse()
                .expect("a valid path");
            Ok(grpc.unary(request, path, BytesCodec).await?.into_inner())
        })
    }
}

/// A client for the streams of a peer. It encodes their messages directly into the send buffer.
pub type StreamClient = PeerClient<InterceptedService<Channel, Introduction>>;

/// Creates a client for streams that identifies this node.
pub fn peer_client(channel: Channel, identity: &Arc<Identity>) -> StreamClient {
    PeerClient::with_interceptor(channel, Introduction(identity.clone()))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}
