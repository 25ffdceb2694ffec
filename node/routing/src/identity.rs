//! The identity of this node, and the creation of a cluster.
//!
//! A data directory has a random identity, created with it. A cluster has an id, created at its
//! first start. Both are durable before anything depends on them.
//!
//! The initial peer with the smallest id creates the cluster on request, once all initial peers answer
//! and belong to no cluster. The other peers adopt the cluster if it knows their identity. So a node
//! that returns with an empty disk cannot use its old id: it has lost its vote and its log, so its
//! answers are unsafe. Nor does it create a second cluster: the request was on that disk.
//!
//! The *map* is the cluster's replicated list of nodes and shards, and its nodes are the
//! *registry*. A node has none until the meta group has started, so it then relies on its
//! configuration. Nodes learn about each other with the call `Identify`. A *watermark* is the last
//! durable batch of a node's log that a peer has seen; it exposes an old copy of a data directory.
//! The *initial peers* are the nodes that the configuration names for the creation. Their entries,
//! as the creator stores them, are the *bootstrap nodes*. *Contacts* are stored peer addresses.
//!
//! Owner of the state: the node's meta records in the state store.

mod error;
pub mod files;
mod records;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use carillon_control::map::{ClusterVersion, MetaState, NodeInfo, SupportedVersions};
use carillon_control::placement::Zone;
use carillon_core::ids::NodeId;
use carillon_log::may_block;
use carillon_proto::internal::peer_client::PeerClient;
use carillon_proto::internal::{IdentifyRequest, IdentifyResponse};
use carillon_store::Store;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::RwLock;
use tokio::time::{Instant, timeout_at};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Response, Status};

pub use self::error::IdentityError;
pub(crate) use self::records::store_replacement;
use self::records::{
    BOOTSTRAP_NODES_RECORD, CLUSTER_RECORD, CONTACTS_RECORD, INITIAL_VERSION_RECORD, NODE_RECORD,
    encode_nodes, nodes, text,
};
pub use self::records::{
    contact, data_identity, data_node, random_id, store_join_result, successor,
};
use crate::dial::Dialer;
use crate::moved_nodes::{self, MovedNodes};
use crate::watermarks::{Conflict, Handshake, Watermarks};
use carillon_config::Config;

/// The metadata key of a calling node: its id.
const NODE_KEY: &str = "carillon-node";
/// The metadata key of a calling node: its data directory's identity.
const IDENTITY_KEY: &str = "carillon-identity";
/// The metadata key of a calling node: its cluster.
const CLUSTER_KEY: &str = "carillon-cluster";

/// Why a node without a cluster is not ready.
pub const NO_CLUSTER: &str = "waiting for the initial peers to create the cluster; to create a new \
    one, run `carillon-node init` once for the peer with the smallest id";

/// How long a caller counts as running. A node without all its links calls every few seconds.
const CALLER_RUNS_FOR: Duration = Duration::from_secs(15);
/// Interval between rounds of asking the initial peers.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout of each call.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a node that starts waits for further answers after the first one. A peer that hangs must
/// not delay the start of the others.
const LATE_ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a node that starts waits for the links of its previous process to end. After a power cut
/// the peers need their keep-alive timeout to notice that.
const DUPLICATE_WAIT_MAX: Duration = Duration::from_secs(15);
/// Interval between log lines about missing peers.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// How long a node listens before it follows `carillon-node init`. The nodes of an existing cluster
/// call a missing node every 2 s, so this shows a mistaken request.
const LISTEN_BEFORE_CREATION: Duration = Duration::from_secs(5);

/// The identity of this node and of its cluster.
pub struct Identity {
    /// The registry entry of this node, from its configuration.
    own: NodeInfo,
    supported: SupportedVersions,
    cluster_name: String,
    /// The addresses that are known without a map: stored ones, and those of the initial peers.
    peers: BTreeMap<NodeId, String>,
    /// The addresses in `[join]`.
    join_peers: Vec<String>,
    has_joined: bool,
    /// The addresses of nodes that have restarted elsewhere and not yet registered that.
    moved: MovedNodes,
    /// While this node belongs to no cluster: the address of the last caller from a cluster of its
    /// name.
    caller_address: RwLock<Option<String>>,
    /// The last caller that has joined the cluster after the map here, and when it called.
    newer_caller: RwLock<Option<(NodeId, Instant)>>,
    dialer: Dialer,
    store: Store,
    cluster_id: RwLock<Option<String>>,
    bootstrap_nodes: RwLock<Vec<NodeInfo>>,
    initial_version: RwLock<ClusterVersion>,
}

impl Identity {
    /// Reads the identity of the data directory, or creates it.
    pub fn open(store: Store, config: &Config, dialer: Dialer) -> Result<Self, IdentityError> {
        let identity = data_identity(&store)?;
        match text(&store, NODE_RECORD, "node")? {
            Some(found) if found != config.node_id.to_string() => {
                return Err(IdentityError::OtherNode {
                    directory: config.data_dir.display().to_string(),
                    found,
                    configured: config.node_id,
                });
            }
            Some(_) => {}
            None => store.meta_put(NODE_RECORD, config.node_id.to_string().as_bytes())?,
        }

        let bootstrap_nodes = nodes(&store, BOOTSTRAP_NODES_RECORD, "bootstrap nodes")?;
        let initial_version = match text(&store, INITIAL_VERSION_RECORD, "initial_version")? {
            None => ClusterVersion::default(),
            Some(number) => number
                .parse()
                .map(ClusterVersion)
                .map_err(|_| IdentityError::Damaged("initial_version"))?,
        };
        let cluster_id = text(&store, CLUSTER_RECORD, "cluster")?;

        let configured = config.initial_peers.iter();
        let configured = configured.map(|peer| (NodeId(peer.node_id), peer.peer_address.clone()));
        let contacts = nodes(&store, CONTACTS_RECORD, "contacts")?;
        let contacts = contacts.into_iter();
        let contacts = contacts.map(|node| (node.node_id, node.peer_address));

        let is_own = |peer: &carillon_config::InitialPeer| peer.node_id == config.node_id;
        Ok(Self {
            own: config.node_info(&identity),
            supported: config.supported(),
            cluster_name: config.cluster_name.clone(),
            // Configured addresses override stored ones.
            peers: contacts.chain(configured).collect(),
            join_peers: config
                .join
                .iter()
                .flat_map(|join| join.peers.clone())
                .collect(),
            // A node that is not among its initial peers did not take part in the creation.
            has_joined: !config.initial_peers.iter().any(is_own),
            moved: MovedNodes::default(),
            caller_address: RwLock::default(),
            newer_caller: RwLock::default(),
            dialer,
            store,
            cluster_id: RwLock::new(cluster_id),
            bootstrap_nodes: RwLock::new(bootstrap_nodes),
            initial_version: RwLock::new(initial_version),
        })
    }

    /// The dialer for connections to other nodes.
    pub fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    /// The id of the cluster that this node belongs to, if any.
    pub fn cluster_id(&self) -> Option<String> {
        self.cluster_id.read().clone()
    }

    /// Whether this node has joined a cluster that existed, as a new node or in place of a damaged one.
    pub fn has_joined(&self) -> bool {
        self.has_joined
    }

    /// The nodes that created the cluster with this one. Empty on all nodes but the one that
    /// created it.
    pub fn bootstrap_nodes(&self) -> Vec<NodeInfo> {
        self.bootstrap_nodes.read().clone()
    }

    /// The newest cluster version that all bootstrap nodes supported when they created the cluster.
    pub fn initial_version(&self) -> ClusterVersion {
        *self.initial_version.read()
    }

    /// The addresses of the nodes that are known before there is a map.
    pub fn peers(&self) -> &BTreeMap<NodeId, String> {
        &self.peers
    }

    /// The address of a peer: the one that it has announced or registered, or the configured one
    /// before there is a map.
    /// `None` if the peer is not in the cluster, or another node has replaced it.
    pub fn peer_address(&self, peer: NodeId, meta: &MetaState) -> Option<String> {
        match meta.map.nodes.as_slice() {
            [] => self.peers.get(&peer).cloned(),
            _ if meta.is_superseded(peer) => None,
            _ => Some(self.moved.address(meta.map.node(peer)?)),
        }
    }

    /// Exchanges addresses with these peers, to which this node has no link. Any of them, or this
    /// node, may have restarted on another address.
    pub async fn find_peers(&self, missing: &BTreeSet<NodeId>, meta: &MetaState) {
        let known = missing.iter().map(|peer| {
            [
                self.peer_address(*peer, meta),
                self.peers.get(peer).cloned(),
            ]
        });
        let mut addresses: BTreeSet<String> = known.flatten().flatten().collect();

        // With half of the nodes missing, all known addresses may be outdated. The addresses in
        // `[join]` may still lead to the cluster.
        if 2 * missing.len() >= meta.map.nodes.len() {
            addresses.extend(self.join_peers.iter().cloned());
        }

        let calls = addresses.iter().map(|address| self.call_identify(address));
        let mut calls: FuturesUnordered<_> = calls.collect();
        while let Some(response) = calls.next().await {
            let Some(response) = response else { continue };
            let (answer, metadata) = (response.get_ref(), response.metadata());
            let peer = NodeId(answer.node_id);
            if missing.contains(&peer) {
                self.moved.learn(peer, &answer.identity, metadata, meta);
            }
        }
    }

    /// Answers an `Identify` call of another node. Records the caller's address, unless its node
    /// `is_connected`.
    pub fn answer(
        &self,
        request: &Request<IdentifyRequest>,
        is_connected: bool,
        meta: &MetaState,
    ) -> Response<IdentifyResponse> {
        let (caller, metadata) = (request.get_ref(), request.metadata());
        if !is_connected {
            self.moved
                .learn(NodeId(caller.node_id), &caller.identity, metadata, meta);
        }

        // A cluster of this name exists and calls this empty node. `check_with_caller` then asks
        // whether it knows this node's id with another disk.
        let is_member = !caller.cluster_id.is_empty() && caller.cluster_name == self.cluster_name;
        if is_member && self.cluster_id().is_none() {
            *self.caller_address.write() = moved_nodes::announced(metadata).map(str::to_owned);
        }

        // The map here has not given out the caller's id yet, so the caller has a newer map.
        let node = NodeId(caller.node_id);
        if meta.exists() && caller.cluster_id == meta.cluster_id && node >= meta.next_node_id {
            *self.newer_caller.write() = Some((node, Instant::now()));
        }

        let mut response = Response::new(self.identify(caller, meta));
        moved_nodes::announce(&self.own, response.metadata_mut());
        response
    }

    /// A running node of this cluster that has joined after this map. It has newer data than this
    /// node, so a recovery of the meta group must not start from here.
    pub fn newer_node(&self, meta: &MetaState) -> Option<NodeId> {
        let (node, called_at) = (*self.newer_caller.read())?;
        (node >= meta.next_node_id && called_at.elapsed() < CALLER_RUNS_FOR).then_some(node)
    }

    /// Describes this node, and what it knows about the caller.
    fn identify(&self, request: &IdentifyRequest, meta: &MetaState) -> IdentifyResponse {
        let bootstrap_nodes = self.bootstrap_nodes.read();
        let caller = NodeId(request.node_id);
        let known = known(caller, meta, &bootstrap_nodes);
        // The cluster has given away all ids below the next one, and never reuses them.
        // So a lower id that the map lacks was removed. A caller without a cluster may have lost
        // its disk.
        let may_belong = request.cluster_id.is_empty() || request.cluster_id == meta.cluster_id;
        let was_registered = meta.exists() && may_belong && caller < meta.next_node_id;
        IdentifyResponse {
            node_id: self.own.node_id.0,
            identity: self.own.identity.clone(),
            cluster_id: self.cluster_id().unwrap_or_default(),
            cluster_name: self.cluster_name.clone(),
            known_identity: known.map(|node| node.identity.clone()).unwrap_or_default(),
            zone: self.own.zone.0.clone(),
            weight: self.own.weight,
            capacity_bytes: self.own.capacity_bytes,
            cluster_version_min: self.supported.min.0,
            cluster_version_max: self.supported.max.0,
            removed: was_registered && meta.map.node(caller).is_none(),
        }
    }

    /// Adds the identity of this node to the metadata of a call to another node.
    pub fn introduce(&self, metadata: &mut MetadataMap) -> Result<(), Status> {
        let cluster = self.cluster_id().unwrap_or_default();
        for (key, value) in [
            (NODE_KEY, &self.own.node_id.0.to_string()),
            (IDENTITY_KEY, &self.own.identity),
            (CLUSTER_KEY, &cluster),
        ] {
            let value = MetadataValue::try_from(value).map_err(|_| {
                Status::internal(format!("the value of {key} is no valid gRPC metadata"))
            })?;
            metadata.insert(key, value);
        }
        Ok(())
    }

    /// The node that makes a call, if it belongs to this cluster.
    pub fn caller(&self, metadata: &MetadataMap, meta: &MetaState) -> Result<NodeId, Status> {
        let text = |key| {
            metadata
                .get(key)
                .and_then(|value| value.to_str().ok())
                .unwrap_or_default()
        };
        let node: u64 = text(NODE_KEY).parse().map_err(|_| {
            Status::invalid_argument(format!("metadata {NODE_KEY} is not a node id"))
        })?;
        self.admit(NodeId(node), text(IDENTITY_KEY), text(CLUSTER_KEY), meta)
            .map_err(Status::failed_precondition)?;
        Ok(NodeId(node))
    }

    /// Checks that a node belongs to this cluster and has its registered data directory. Before the
    /// first map, the node that created the cluster knows the bootstrap nodes. All other nodes know
    /// no identities yet, and check only the cluster.
    fn admit(
        &self,
        node: NodeId,
        identity: &str,
        cluster: &str,
        meta: &MetaState,
    ) -> Result<(), String> {
        let mine = self
            .cluster_id()
            .ok_or("this node belongs to no cluster yet")?;
        if cluster != mine {
            return Err(format!(
                "this node belongs to cluster {mine}, not {cluster}"
            ));
        }
        let bootstrap_nodes = self.bootstrap_nodes.read();
        match known(node, meta, &bootstrap_nodes) {
            Some(known) if known.identity != identity => Err(format!(
                "node {} is known with another data directory; a node that lost its disk needs a new id",
                node.0
            )),
            Some(_) => Ok(()),
            None if registry(meta, &bootstrap_nodes).is_empty() => Ok(()),
            None => Err(format!("the cluster has no node {}", node.0)),
        }
    }

    /// Waits until this node belongs to a cluster: the one in its data directory, or the one that
    /// the initial peers create together. They create one after [`files::request_creation`], or if
    /// a supervisor knows that it `is_new`.
    ///
    /// # Errors
    /// When this node cannot be in the cluster, for example because it has lost its disk.
    pub async fn wait_for_cluster(
        &self,
        config: &Config,
        is_new: bool,
    ) -> Result<(), IdentityError> {
        if self.cluster_id().is_some() {
            return Ok(());
        }

        let began = Instant::now();
        let mut reported = began;
        loop {
            self.check_with_caller(config).await?;

            // Ask each initial peer. It is `fresh` if it has no cluster yet.
            let mut fresh = vec![self.own.clone()];
            let mut version = self.supported.max;
            let mut missing = Vec::new();
            for peer in config
                .initial_peers
                .iter()
                .filter(|peer| peer.node_id != self.own.node_id.0)
            {
                let Some(answer) = self.identify_peer(&peer.peer_address).await else {
                    missing.push(peer.node_id);
                    continue;
                };
                self.check_initial_peer(peer.node_id, &peer.peer_address, &answer)?;

                // A peer with a cluster knows this node with this disk, with another disk, or not
                // yet. In the last case, the next round asks again.
                if answer.cluster_id.is_empty() {
                    let (min, max) = (answer.cluster_version_min, answer.cluster_version_max);
                    // The cluster starts with the newest version that all peers support.
                    version = version.min(SupportedVersions::new(min, max).max);
                    fresh.push(NodeInfo {
                        node_id: NodeId(peer.node_id),
                        identity: answer.identity,
                        client_address: peer.client_address.clone(),
                        peer_address: peer.peer_address.clone(),
                        zone: Zone(answer.zone),
                        weight: answer.weight,
                        capacity_bytes: answer.capacity_bytes,
                    });
                } else if answer.known_identity == self.own.identity {
                    tracing::info!(
                        cluster = answer.cluster_id,
                        "joining the cluster that the initial peers created"
                    );
                    self.store_contacts(config)?;
                    return self.adopt(answer.cluster_id, &[], version);
                } else if !answer.known_identity.is_empty() {
                    return Err(IdentityError::LostDisk {
                        node: self.own.node_id.0,
                        cluster: answer.cluster_id,
                    });
                }
            }

            // Only the peer with the smallest id creates the cluster, and only if all peers are fresh.
            // Otherwise two clusters could come into being.
            let creator = self.peers.keys().next() == Some(&self.own.node_id);
            let is_requested = is_new
                || (began.elapsed() >= LISTEN_BEFORE_CREATION
                    && files::is_creation_requested(&config.data_dir));
            if creator && is_requested && fresh.len() == config.initial_peers.len() {
                let cluster = random_id();
                tracing::info!(cluster, nodes = fresh.len(), "creating a new cluster");
                fresh.sort_by_key(|node| node.node_id);
                self.store_contacts(config)?;
                return self.adopt(cluster, &fresh, version);
            }

            if reported.elapsed() >= REPORT_INTERVAL {
                reported = Instant::now();
                tracing::info!(?missing, "{NO_CLUSTER}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Asks the last caller whether its cluster knows this node with another data directory. The
    /// configuration names no other node if the cluster has grown from this one.
    async fn check_with_caller(&self, config: &Config) -> Result<(), IdentityError> {
        let Some(address) = self.caller_address.write().take() else {
            return Ok(());
        };
        let Some(answer) = self.identify_peer(&address).await else {
            return Ok(());
        };
        let checked = self.check_id_is_unused(&answer);

        // Stores the caller's address, so that the next start can find this cluster, and
        // `carillon-node init` cannot create a second one.
        if checked.is_err() {
            files::write_peers(&config.data_dir, &[address]).map_err(IdentityError::Peers)?;
        }
        checked
    }

    /// Checks that the cluster of a peer has had no other data directory under this node's id.
    fn check_id_is_unused(&self, answer: &IdentifyResponse) -> Result<(), IdentityError> {
        let known = &answer.known_identity;
        let was_used = answer.removed || !known.is_empty() && *known != self.own.identity;
        if was_used && answer.cluster_name == self.cluster_name {
            let (node, cluster) = (self.own.node_id.0, answer.cluster_id.clone());
            return Err(IdentityError::LostDisk { node, cluster });
        }
        Ok(())
    }

    /// Asks the known peers whether this process may take part as its node. Without an answer it
    /// may, because the whole cluster may be starting. Each link checks again.
    ///
    /// # Errors
    /// When the node was removed, runs already, or has lost data.
    pub async fn check_with_peers(
        &self,
        config: &Config,
        watermarks: &Watermarks,
    ) -> Result<(), IdentityError> {
        let deadline = Instant::now() + DUPLICATE_WAIT_MAX;
        loop {
            match self.ask_peers(config, watermarks).await {
                Err(IdentityError::Duplicate { .. }) if Instant::now() < deadline => {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                checked => return checked,
            }
        }
    }

    /// One round of [`Self::check_with_peers`].
    async fn ask_peers(&self, config: &Config, marks: &Watermarks) -> Result<(), IdentityError> {
        let others = self.peers.iter();
        let others = others.filter(|(peer, _)| **peer != self.own.node_id);
        // The nodes that have joined later may be the only ones that know of a recovery.
        let saved = may_block(|| files::read_peers(&config.data_dir)).unwrap_or_default();
        let saved = saved
            .iter()
            .filter(|address| **address != self.own.peer_address);
        let addresses = BTreeSet::from_iter(others.map(|(_, address)| address).chain(saved));
        let calls = addresses
            .into_iter()
            .map(|address| self.call_identify(address));
        let mut calls: FuturesUnordered<_> = calls.collect();

        let mut deadline = Instant::now() + IDENTIFY_TIMEOUT;
        let mut checked = Ok(());
        while let Ok(Some(answer)) = timeout_at(deadline, calls.next()).await {
            let Some(answer) = answer else { continue };
            match self.check_answer(config, marks, &answer) {
                // Damage makes the node replace itself. A copy of a running node looks damaged,
                // too, but must not do that. So another peer's error, such as `Duplicate`, wins.
                Err(error) if error.is_damage() => checked = Err(error),
                other => other?,
            }
            deadline = deadline.min(Instant::now() + LATE_ANSWER_TIMEOUT);
        }
        checked
    }

    /// Checks whether a peer knows that this node was removed, replaced, started twice or rolled back.
    fn check_answer(
        &self,
        config: &Config,
        watermarks: &Watermarks,
        response: &Response<IdentifyResponse>,
    ) -> Result<(), IdentityError> {
        let answer = response.get_ref();
        let (node, peer) = (self.own.node_id.0, answer.node_id);
        let Some(cluster) = self.cluster_id() else {
            return self.check_id_is_unused(answer);
        };

        if answer.removed {
            let directory = config.data_dir.display().to_string();
            return Err(IdentityError::Removed { node, directory });
        }
        let known = &answer.known_identity;

        // The same cluster has another identity for this id: it was recovered without this node.
        if answer.cluster_id == cluster && !known.is_empty() && *known != self.own.identity {
            if let Err(error) = may_block(|| files::set_revoked(&config.data_dir, true)) {
                tracing::error!(%error, "cannot record the revocation in the data directory");
            }
            return Err(IdentityError::Revoked { node });
        }

        let handshake = Handshake::of(response.metadata()).filter(|_| answer.cluster_id == cluster);
        match handshake.map_or(Ok(()), |handshake| {
            watermarks.check_own(self.own.node_id, &handshake)
        }) {
            // The peer expects another node at this address, which says nothing about this node's
            // data.
            Ok(()) | Err(Conflict::OtherNode(_)) => Ok(()),
            Err(Conflict::Duplicate) => Err(IdentityError::Duplicate { node, peer }),
            Err(conflict) => Err(IdentityError::Rollback { peer, conflict }),
        }
    }

    /// The registry entry of this node, if the registry has an outdated one.
    pub fn outdated(&self, meta: &MetaState) -> Option<NodeInfo> {
        let known = meta.map.node(self.own.node_id)?;
        (*known != self.own).then(|| self.own.clone())
    }

    /// The registry entry of this node, if the registry has one.
    pub fn registered(&self, meta: &MetaState) -> Option<NodeInfo> {
        let known = meta.map.node(self.own.node_id);
        known.map(|_| self.own.clone())
    }

    /// Stores the addresses of the initial peers.
    fn store_contacts(&self, config: &Config) -> Result<(), IdentityError> {
        let contacts = config.initial_peers.iter().map(|peer| {
            let (client, from_peers) = (&peer.client_address, &peer.peer_address);
            contact(NodeId(peer.node_id), client.clone(), from_peers.clone())
        });
        let record = encode_nodes(contacts.collect());
        Ok(self.store.meta_put(CONTACTS_RECORD, &record)?)
    }

    /// Makes this node a member of a cluster, durably. Only its creator has `bootstrap_nodes`. The
    /// cluster's id is stored last, so that it never exists without the other records.
    fn adopt(
        &self,
        cluster: String,
        bootstrap_nodes: &[NodeInfo],
        version: ClusterVersion,
    ) -> Result<(), IdentityError> {
        if !bootstrap_nodes.is_empty() {
            let number = version.to_string();
            self.store
                .meta_put(INITIAL_VERSION_RECORD, number.as_bytes())?;
            *self.initial_version.write() = version;
            let record = encode_nodes(bootstrap_nodes.to_vec());
            self.store.meta_put(BOOTSTRAP_NODES_RECORD, &record)?;
            *self.bootstrap_nodes.write() = bootstrap_nodes.to_vec();
        }
        self.store.meta_put(CLUSTER_RECORD, cluster.as_bytes())?;
        *self.cluster_id.write() = Some(cluster);
        Ok(())
    }

    /// Checks that the node at `address` is the configured peer, in a cluster of this name.
    fn check_initial_peer(
        &self,
        peer: u64,
        address: &str,
        answer: &IdentifyResponse,
    ) -> Result<(), IdentityError> {
        if answer.cluster_name != self.cluster_name {
            return Err(IdentityError::OtherCluster {
                peer,
                address: address.to_owned(),
                found: answer.cluster_name.clone(),
                expected: self.cluster_name.clone(),
            });
        }
        if answer.node_id != peer {
            return Err(IdentityError::OtherPeer {
                address: address.to_owned(),
                found: answer.node_id,
                expected: peer,
            });
        }
        Ok(())
    }

    async fn identify_peer(&self, address: &str) -> Option<IdentifyResponse> {
        self.call_identify(address).await.map(Response::into_inner)
    }

    async fn call_identify(&self, address: &str) -> Option<Response<IdentifyResponse>> {
        let mut request = Request::new(IdentifyRequest {
            node_id: self.own.node_id.0,
            identity: self.own.identity.clone(),
            cluster_id: self.cluster_id().unwrap_or_default(),
            cluster_name: self.cluster_name.clone(),
        });
        moved_nodes::announce(&self.own, request.metadata_mut());
        let response = async {
            let channel = self.dialer.connect(address).await.ok()?;
            PeerClient::new(channel).identify(request).await.ok()
        };
        tokio::time::timeout(IDENTIFY_TIMEOUT, response)
            .await
            .ok()
            .flatten()
    }
}

/// The registered nodes: those of the map, or the bootstrap nodes before there is a map.
fn registry<'a>(meta: &'a MetaState, bootstrap_nodes: &'a [NodeInfo]) -> &'a [NodeInfo] {
    match meta.map.nodes.as_slice() {
        [] => bootstrap_nodes,
        nodes => nodes,
    }
}

fn known<'a>(
    node: NodeId,
    meta: &'a MetaState,
    bootstrap_nodes: &'a [NodeInfo],
) -> Option<&'a NodeInfo> {
    registry(meta, bootstrap_nodes)
        .iter()
        .find(|known| known.node_id == node)
}

#[cfg(test)]
mod tests;
