//! Admin calls of tests to their cluster.

mod leaders;
mod moves;
mod problems;
mod replicas;
mod splits_and_merges;

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use carillon_proto::ACTOR_METADATA_KEY;
use carillon_proto::admin::{
    ClusterSettings, Event, FinalizeUpgradeRequest, FlushShardRequest, GetClusterRequest,
    GetClusterResponse, GetClusterSettingsRequest, GetJoinTokenRequest, ListEventsRequest,
    ListMovesRequest, ListMovesResponse, ListNodesRequest, ListShardsRequest, NodeState,
    NodeStatus, PlanShardRecoveryRequest, PlanShardRecoveryResponse, RecoverShardRequest,
    RestartNodeRequest, SetNodeStateRequest, ShardStatus, UpdateClusterSettingsRequest,
};
use tonic::Request;
use tonic::metadata::MetadataValue;
use tonic::transport::Endpoint;

use super::Cluster;
use crate::eventually;
use crate::rpc::{self, Admin};

/// The actor that admin calls name.
const ACTOR: &str = "the tests";
/// Time limit for one admin call.
const ADMIN_CALL_LIMIT: Duration = Duration::from_secs(10);

/// The outcome of a merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeEnd {
    /// The shards are merged into one.
    Merged,
    /// The merge rolled back, and both shards exist.
    Cancelled,
}

/// Returns a request with the usual time limit.
fn call<T>(message: T) -> Request<T> {
    rpc::within(message, ADMIN_CALL_LIMIT)
}

/// Repeats an idempotent call while a leader changes.
async fn across_elections<T, F: Future<Output = Result<T>>>(attempt: impl Fn() -> F) -> Result<T> {
    let is_election = |status: &tonic::Status| {
        status.code() == tonic::Code::Unavailable || status.message().contains("wait for a leader")
    };
    eventually(ADMIN_CALL_LIMIT, async || match attempt().await {
        Err(error) if error.downcast_ref().is_some_and(is_election) => Err(error),
        result => Ok(result),
    })
    .await?
}

impl Cluster {
    /// Returns an admin client of one node.
    pub fn admin_of(&self, id: u64) -> Result<Admin> {
        let address = &self.node(id).addresses().client;
        match &self.options.secured {
            None => rpc::admin(address),
            Some(secured) => {
                let endpoint = Endpoint::from_shared(format!("https://{address}"))?
                    .tls_config(secured.tls())?
                    .connect_timeout(rpc::CONNECT_LIMIT);
                Ok(Admin::new(endpoint.connect_lazy()))
            }
        }
    }

    /// Returns a running node. It avoids those with failpoints, which may crash before they answer.
    fn admin_node(&self) -> Result<u64> {
        let up = self.up_ids().into_iter();
        let safest = up.min_by_key(|id| self.node(*id).is_armed());
        safest.context("no node is up")
    }

    /// Returns an admin client of any running node.
    pub fn admin(&self) -> Result<Admin> {
        self.admin_of(self.admin_node()?)
    }

    /// Returns the state of the cluster as one node sees it.
    pub async fn overview(&self, id: u64) -> Result<GetClusterResponse> {
        let mut admin = self.admin_of(id)?;
        let answer = admin.get_cluster(call(GetClusterRequest {}));
        Ok(answer.await?.into_inner())
    }

    /// Returns all shards, including the meta group.
    pub async fn shards(&self) -> Result<Vec<ShardStatus>> {
        self.shards_seen_by(self.admin_node()?).await
    }

    /// Returns all shards except the meta group, in the order of their slots.
    pub async fn data_shards(&self) -> Result<Vec<ShardStatus>> {
        let mut shards = self.shards().await?;
        shards.retain(|shard| shard.shard_id != 0);
        shards.sort_by_key(|shard| shard.slot_first);
        Ok(shards)
    }

    /// Returns all shards as one node sees them.
    pub async fn shards_seen_by(&self, id: u64) -> Result<Vec<ShardStatus>> {
        let mut admin = self.admin_of(id)?;
        let request = call(ListShardsRequest { shard_id: None });
        Ok(admin.list_shards(request).await?.into_inner().shards)
    }

    /// Returns the join token, which a new node needs.
    pub async fn join_token(&self) -> Result<String> {
        let mut admin = self.admin()?;
        let answer = admin.get_join_token(call(GetJoinTokenRequest {}));
        Ok(answer.await?.into_inner().join_token)
    }

    /// Returns the recovery plan of a shard that lost its quorum.
    pub async fn recovery(&self, shard_id: u32) -> Result<PlanShardRecoveryResponse> {
        let mut admin = self.admin()?;
        let request = call(PlanShardRecoveryRequest { shard_id });
        Ok(admin.plan_shard_recovery(request).await?.into_inner())
    }

    /// Recovers a shard from its remaining replica.
    pub async fn recover(&self, shard_id: u32) -> Result<()> {
        let recovery = self.recovery(shard_id).await?;
        if !recovery.blockers.is_empty() {
            bail!("{}", recovery.blockers.join("; "));
        }
        let request = RecoverShardRequest {
            shard_id,
            survivor_replica_id: recovery.survivor_replica_id,
            confirmation: recovery.confirmation,
        };
        let mut request = call(request);
        let name = MetadataValue::from_static(ACTOR);
        request.metadata_mut().insert(ACTOR_METADATA_KEY, name);
        let mut admin = self.admin()?;
        admin.recover_shard(request).await?;
        Ok(())
    }

    /// Returns the cluster events, oldest first.
    pub async fn events(&self) -> Result<Vec<Event>> {
        let mut admin = self.admin()?;
        let request = call(ListEventsRequest {});
        Ok(admin.list_events(request).await?.into_inner().events)
    }

    /// Marks a node as lost, even when shards lose their quorum.
    pub async fn mark_lost(&self, node_id: u64) -> Result<()> {
        self.change_node_state(node_id, NodeState::Lost, true).await
    }

    /// Sets the state of a node.
    pub async fn set_node_state(&self, node_id: u64, state: NodeState) -> Result<()> {
        self.change_node_state(node_id, state, false).await
    }

    async fn change_node_state(&self, node_id: u64, state: NodeState, force: bool) -> Result<()> {
        let request = SetNodeStateRequest {
            node_id,
            state: state.into(),
            force,
        };
        let attempt = || async move { Ok(self.admin()?.set_node_state(call(request)).await?) };
        across_elections(attempt).await.map(drop)
    }

    /// Returns the running moves, splits and merges.
    pub async fn moves(&self) -> Result<ListMovesResponse> {
        let mut admin = self.admin()?;
        let answer = admin.list_moves(call(ListMovesRequest {}));
        Ok(answer.await?.into_inner())
    }

    /// Waits until no move, split or merge runs, and each shard has a leader. Returns the shards.
    pub async fn wait_idle(&self, limit: Duration) -> Result<Vec<ShardStatus>> {
        eventually(limit, async || {
            let running = self.moves().await?;
            let count = running.moves.len() + running.splits.len() + running.merges.len();
            ensure!(count == 0, "operations are running: {running:?}");
            let shards = self.data_shards().await?;
            let leaderless = shards.iter().find(|shard| shard.leader_node_id == 0);
            ensure!(leaderless.is_none(), "no leader: {leaderless:?}");
            Ok(shards)
        })
        .await
    }

    /// Returns the cluster settings as one node knows them.
    pub async fn settings_seen_by(&self, id: u64) -> Result<ClusterSettings> {
        let mut admin = self.admin_of(id)?;
        let answer = admin.get_cluster_settings(call(GetClusterSettingsRequest {}));
        answer.await?.into_inner().settings.context("no settings")
    }

    /// Changes the cluster settings.
    pub async fn update_cluster_settings(
        &self,
        change: UpdateClusterSettingsRequest,
    ) -> Result<()> {
        let mut admin = self.admin()?;
        admin.update_cluster_settings(call(change)).await?;
        Ok(())
    }

    /// Finalizes the upgrade to the next cluster version. Returns whether the version changed.
    pub async fn finalize_upgrade(&self, id: u64) -> Result<bool> {
        let mut admin = self.admin_of(id)?;
        let mut request = call(FinalizeUpgradeRequest {});
        let name = MetadataValue::from_static(ACTOR);
        request.metadata_mut().insert(ACTOR_METADATA_KEY, name);
        Ok(admin.finalize_upgrade(request).await?.into_inner().changed)
    }

    /// Lets a node propose the command that only the next cluster version has. A node that supports
    /// this version does so before each flush.
    pub async fn use_next_version(&self, id: u64) -> Result<()> {
        let request = FlushShardRequest {
            shard_id: 1,
            node_id: id,
        };
        let mut admin = self.admin_of(id)?;
        admin.flush_shard(call(request)).await?;
        Ok(())
    }

    /// Returns the status of a node.
    pub async fn node_status(&self, node_id: u64) -> Result<NodeStatus> {
        let mut admin = self.admin()?;
        let nodes = admin.list_nodes(call(ListNodesRequest {}));
        let nodes = nodes.await?.into_inner().nodes;
        let node = nodes.into_iter().find(|node| node.node_id == node_id);
        node.with_context(|| format!("there is no node {node_id}"))
    }

    /// Asks a node's process to stop gracefully and to be started again. The request has no effect
    /// on a process with another boot id.
    pub async fn request_restart(&self, node_id: u64, boot_id: u64) -> Result<()> {
        let mut admin = self.admin()?;
        let request = RestartNodeRequest { node_id, boot_id };
        admin.restart_node(call(request)).await?;
        Ok(())
    }
}
