//! The background jobs of a node over its shards:
//!
//! - [`offload`] moves old messages to the cold tier, and compacts and deletes segments.
//! - [`backup`] creates and restores backups, writes the log archive, and runs standbys and
//!   demotions.
//! - [`webhooks`] sends events to the application backend.
//! - [`notifications`] sends notifications to the providers of devices.
//!
//! The node's program starts the jobs. `carillon-peer` and `carillon-admin` call some of them for
//! other nodes and for operators. Each module says which state it owns. All share [`JobContext`].

pub mod backup;
pub mod notifications;
pub mod offload;
pub mod webhooks;

use std::sync::Arc;

use carillon_routing::calls::PeerCalls;
use carillon_routing::cluster::Cluster;
use carillon_routing::identity::Identity;
use carillon_routing::router::Router;
use carillon_services::cold::ColdTier;
use carillon_shard::replicas::Replicas;

use crate::backup::Archive;

/// What the background jobs of a node work with.
#[derive(Clone)]
pub struct JobContext {
    /// The cluster as this node knows it.
    pub cluster: Arc<Cluster>,
    /// The router for operations of this node.
    pub router: Arc<Router>,
    /// The replicas of this node.
    pub replicas: Arc<Replicas>,
    /// The clients for calls to other nodes.
    pub calls: Arc<PeerCalls>,
    /// The identity of this node.
    pub identity: Arc<Identity>,
    /// The cold tier, if one is configured.
    pub cold: Option<Arc<ColdTier>>,
    /// Whether clients can upload files.
    pub has_uploads: bool,
    /// The log archive's progress for the shards of this node.
    pub archive: Arc<Archive>,
}
