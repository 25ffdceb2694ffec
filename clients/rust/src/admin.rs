//! The calls of `carillon.admin.v1`. Any node answers for the whole cluster.
//!
//! The CLI and the Kubernetes operator use this client. `Caller` retries each call on the endpoints
//! in turn. The admin API takes no idempotency keys, so a call whose response is lost may run
//! twice.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use carillon_proto::client::{AdminRequest, StreamingAdminRequest};
use carillon_proto::{ACTOR_METADATA_KEY, admin};
use tonic::Streaming;

use crate::caller::{Caller, decode};
use crate::credentials::Credentials;
use crate::endpoints::Endpoints;
use crate::error::ClientError;

/// Time limit for all attempts of one call together.
const CALL_TIMEOUT: Duration = Duration::from_secs(6);
/// Shorter than [`CALL_TIMEOUT`], so that a node that hangs leaves time for another one.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);

/// Monitors and administers a cluster. Cheap to clone.
///
/// [`AdminClient::call`] and [`AdminClient::start`] make any call. The other methods are shortcuts for
/// frequent calls.
#[derive(Debug, Clone)]
pub struct AdminClient {
    caller: Caller,
}

/// The progress of a long call with the request `R`. Dropping it cancels the call.
#[derive(Debug)]
pub struct Progress<R>(Streaming<Bytes>, PhantomData<R>);

impl<R: StreamingAdminRequest> Progress<R> {
    /// Returns the next progress report, or `None` when the call is complete.
    pub async fn next(&mut self) -> Result<Option<R::Response>, ClientError> {
        let next = self.0.message().await;
        next.map_err(|status| ClientError::from_status(&status))?
            .map(decode::<R>)
            .transpose()
    }
}

impl AdminClient {
    /// Creates a client that uses the client ports of these nodes, `host:port`, in turn. Must be
    /// called within a tokio runtime. Connects at the first call.
    pub fn new(endpoints: &[String]) -> Result<Self, ClientError> {
        Self::with_identity(endpoints, None, Credentials::default())
    }

    /// Like [`AdminClient::new`], with a certificate that determines the caller's permissions. The
    /// cluster records `name` with each change. It has at most 128 ASCII characters.
    pub fn with_credentials(
        endpoints: &[String],
        name: &str,
        credentials: Credentials,
    ) -> Result<Self, ClientError> {
        Self::with_identity(endpoints, Some((ACTOR_METADATA_KEY, name)), credentials)
    }

    fn with_identity(
        endpoints: &[String],
        identity: Option<(&'static str, &str)>,
        credentials: Credentials,
    ) -> Result<Self, ClientError> {
        let endpoints = Arc::new(Endpoints::new(endpoints, credentials)?);
        Ok(Self {
            caller: Caller::new(endpoints, identity, CALL_TIMEOUT, ATTEMPT_TIMEOUT)?,
        })
    }

    /// Makes any unary call with its request, such as an [`admin::SplitShardRequest`]. Slow methods
    /// get longer time limits.
    pub async fn call<R: AdminRequest>(&self, request: R) -> Result<R::Response, ClientError> {
        self.caller.call(request).await
    }

    /// Starts a call that reports its progress, such as an [`admin::CreateBackupRequest`].
    pub async fn start<R: StreamingAdminRequest>(
        &self,
        request: R,
    ) -> Result<Progress<R>, ClientError> {
        let responses = self
            .caller
            .server_streaming(R::PATH, request.encoded())
            .await?;
        Ok(Progress(responses, PhantomData))
    }

    /// Returns an overview of the cluster.
    pub async fn get_cluster(&self) -> Result<admin::GetClusterResponse, ClientError> {
        let request = admin::GetClusterRequest {};
        self.call(request).await
    }

    /// Returns the status of all nodes.
    pub async fn list_nodes(&self) -> Result<Vec<admin::NodeStatus>, ClientError> {
        let request = admin::ListNodesRequest {};
        let answer = self.call(request).await?;
        Ok(answer.nodes)
    }

    /// Returns the status of one shard with its replicas, or of all shards and the meta group (0).
    pub async fn list_shards(
        &self,
        shard: Option<u32>,
    ) -> Result<Vec<admin::ShardStatus>, ClientError> {
        let request = admin::ListShardsRequest { shard_id: shard };
        let answer = self.call(request).await?;
        Ok(answer.shards)
    }

    /// Returns the cluster settings, with the placement rules and their manager.
    pub async fn get_cluster_settings(&self) -> Result<admin::ClusterSettings, ClientError> {
        let request = admin::GetClusterSettingsRequest {};
        let answer = self.call(request);
        Ok(answer.await?.settings.unwrap_or_default())
    }

    /// Sets the state of a node. Returns false if the node already had this state. `force` sets the
    /// state even if this violates a safety check.
    pub async fn set_node_state(
        &self,
        node: u64,
        state: admin::NodeState,
        force: bool,
    ) -> Result<bool, ClientError> {
        let request = admin::SetNodeStateRequest {
            node_id: node,
            state: state.into(),
            force,
        };
        let answer = self.call(request);
        Ok(answer.await?.changed)
    }

    /// Returns the progress of a node's drain, and the safety checks that `target_state` would
    /// violate.
    pub async fn get_drain(
        &self,
        node: u64,
        target_state: admin::NodeState,
    ) -> Result<admin::GetDrainResponse, ClientError> {
        let request = admin::GetDrainRequest {
            node_id: node,
            target_state: target_state.into(),
        };
        self.call(request).await
    }
}
