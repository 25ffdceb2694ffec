//! Joining a cluster: a new node asks the cluster for its node id before it starts anything else.
//!
//! A request names the *identity* of the data directory, a random text. The cluster gives the same
//! answer each time for the same identity, so a retry registers no second node. The answer is
//! durable before the node takes part. Has no state of its own: the records belong to `identity`.
//!
//! A node with damaged data joins as the replacement of the node at its address. It needs no join
//! token for that, because it may have created the cluster and never had one.

use std::collections::BTreeMap;
use std::time::Duration;

use carillon_config::{Config, Join};
use carillon_control::map::NODE_TEXT_BYTES_MAX;
use carillon_core::ids::NodeId;
use carillon_process::damage::Damage;
use carillon_proto::internal::peer_client::PeerClient;
use carillon_proto::internal::{JoinRequest, JoinResponse};
use carillon_store::Store;
use rand::seq::SliceRandom as _;
use tonic::{Code, Status};

use crate::dial::Dialer;
use crate::identity::{
    IdentityError, contact, data_identity, data_node, files, random_id, store_join_result,
    store_replacement,
};

/// Interval between rounds of asking the configured peers.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout of each call, in which the meta group commits the new node.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(10);

/// Time after which a new node exits if no peer decides. It has no probes before it has joined, so
/// only its exit tells a supervisor that it has no data.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a node could not join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The cluster rejected the node.
    #[error("the cluster at {peer} rejected this node: {reason}")]
    Rejected {
        /// The address of the node that answered.
        peer: String,
        /// The reason in its answer.
        reason: String,
    },
    /// No peer has decided in time. The operator recognizes the beginning of the text.
    #[error(
        "the data directory is empty, and the cluster has not let this node join within \
         {JOIN_TIMEOUT:?}; mount its disk, or start the other nodes. The log has their answers"
    )]
    Undecided,
    /// The node is the only one of its cluster.
    #[error("neither the configuration nor the data directory names another node")]
    NoPeers,
    /// The data directory cannot store the answer.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

/// Returns the node id of this node: the stored one, or a new one.
///
/// # Errors
/// When the cluster rejects this node or does not decide, or the data directory cannot be used.
pub async fn join(
    store: &Store,
    config: &Config,
    join: &Join,
    dialer: &Dialer,
) -> Result<NodeId, JoinError> {
    if let Some(node) = data_node(store)? {
        return Ok(node);
    }
    let request = JoinRequest {
        join_token: join.token.clone(),
        ..join_request(config, &data_identity(store)?)
    };
    let answer = tokio::time::timeout(JOIN_TIMEOUT, ask_all(dialer, &join.peers, &request));
    let answer = answer.await.map_err(|_| JoinError::Undecided)??;
    Ok(store_answer(store, answer)?)
}

/// The cluster's consent that a new node replaces one with damaged data.
pub struct Admission {
    identity: String,
    answer: JoinResponse,
}

impl Admission {
    /// The id of the new node.
    pub fn node(&self) -> NodeId {
        NodeId(self.answer.node_id)
    }

    /// Makes an empty store that of the new node. `configured` is the id in the configuration.
    ///
    /// # Errors
    /// When the store fails.
    pub fn store(self, store: &Store, configured: NodeId) -> Result<(), IdentityError> {
        store_replacement(store, &self.identity, configured)?;
        store_answer(store, self.answer).map(drop)
    }
}

/// Registers a new node in place of the one at this node's address. Waits until all shards of the
/// old one have a majority without it. The damaged data may be the last copy of something, so the
/// caller must keep it until this returns.
///
/// # Errors
/// When the cluster rejects this node, or has no other.
pub async fn join_as_replacement(
    config: &Config,
    dialer: &Dialer,
    damage: &Damage,
) -> Result<Admission, JoinError> {
    // Ask each known address: the configured nodes may be gone. The file of saved addresses may be
    // damaged like the other data, and then adds none.
    let initial = config.initial_peers.iter();
    let initial = initial.filter(|peer| peer.node_id != config.node_id);
    let mut peers: Vec<_> = initial.map(|peer| peer.peer_address.clone()).collect();
    peers.extend(config.join.iter().flat_map(|join| join.peers.clone()));
    peers.extend(files::read_peers(&config.data_dir).unwrap_or_default());
    peers.sort_unstable();
    peers.dedup();
    if peers.is_empty() {
        return Err(JoinError::NoPeers);
    }

    let identity = random_id();
    let request = JoinRequest {
        // An empty text marks an ordinary join, so a replacement always sends one.
        damage: match damage.0.floor_char_boundary(NODE_TEXT_BYTES_MAX) {
            0 => "unknown damage".to_owned(),
            end => damage.0[..end].to_owned(),
        },
        ..join_request(config, &identity)
    };
    // There is no time limit: the cluster answers only when it can do without the old node.
    let answer = ask_all(dialer, &peers, &request).await?;
    Ok(Admission { identity, answer })
}

/// A request without a token and without damage. The range of cluster versions says which formats
/// and commands this release understands.
fn join_request(config: &Config, identity: &str) -> JoinRequest {
    let (own, supported) = (config.node_info(identity), config.supported());
    JoinRequest {
        cluster_version_min: supported.min.0,
        cluster_version_max: supported.max.0,
        cluster_name: config.cluster_name.clone(),
        tenant_separator: String::from_iter(config.cluster.tenant_separator),
        join_token: String::new(),
        damage: String::new(),
        identity: own.identity,
        client_address: own.client_address,
        peer_address: own.peer_address,
        zone: own.zone.0,
        weight: own.weight,
        capacity_bytes: own.capacity_bytes,
    }
}

/// Stores the node id, the cluster id and the addresses of the nodes.
fn store_answer(store: &Store, answer: JoinResponse) -> Result<NodeId, IdentityError> {
    let node = NodeId(answer.node_id);
    let contacts = answer.nodes.into_iter();
    let contacts =
        contacts.map(|node| contact(NodeId(node.node_id), node.client_address, node.peer_address));
    store_join_result(store, node, &answer.cluster_id, contacts.collect())?;
    tracing::info!(node = node.0, cluster = answer.cluster_id, "joined cluster");
    Ok(node)
}

/// Asks the peers until one decides.
async fn ask_all(
    dialer: &Dialer,
    peers: &[String],
    request: &JoinRequest,
) -> Result<JoinResponse, JoinError> {
    // The last logged reason of each peer, so that a retry logs only a new one.
    let mut reported = BTreeMap::new();
    // Peers that hang must not use up the time of every start.
    let mut peers = Vec::from_iter(peers);
    peers.shuffle(&mut rand::rng());
    loop {
        for &peer in &peers {
            let status = match ask(dialer, peer, request).await {
                Ok(answer) => return Ok(answer),
                Err(status) => status,
            };
            let reason = status.message().to_owned();
            if is_final(status.code()) {
                let peer = peer.clone();
                return Err(JoinError::Rejected { peer, reason });
            }
            if reported.insert(peer, reason.clone()).as_ref() != Some(&reason) {
                tracing::warn!(peer, error = reason, "cannot join cluster yet; will retry");
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether a retry would get the same answer.
fn is_final(code: Code) -> bool {
    matches!(
        code,
        Code::PermissionDenied | Code::FailedPrecondition | Code::InvalidArgument
    )
}

async fn ask(dialer: &Dialer, peer: &str, request: &JoinRequest) -> Result<JoinResponse, Status> {
    let unreachable = |error: tonic::transport::Error| {
        Status::unavailable(format!("{peer} cannot be reached: {error}"))
    };
    let response = async {
        let channel = dialer.connect(peer).await.map_err(unreachable)?;
        let answer = PeerClient::new(channel).join(request.clone()).await?;
        Ok(answer.into_inner())
    };
    let answered = tokio::time::timeout(IDENTIFY_TIMEOUT, response).await;
    answered.unwrap_or_else(|_| {
        Err(Status::unavailable(format!(
            "{peer} did not answer in time"
        )))
    })
}
