//! The state of a cluster for `carillon admin status`.
//!
//! It collects the responses of several admin calls, so that the status can be formatted without
//! I/O. The calls are not atomic, so their responses may disagree while the cluster changes. The
//! *meta group* is shard 0: it holds the list of nodes and the shard map, and no chat data.

use anyhow::Context;
use carillon_client::AdminClient;
use carillon_client::admin_proto as proto;

/// The responses of all calls that the status needs.
#[derive(Debug, Clone, Default)]
pub(super) struct ClusterResponses {
    pub(super) cluster: proto::GetClusterResponse,
    pub(super) nodes: Vec<proto::NodeStatus>,
    /// All shards except the meta group.
    pub(super) shards: Vec<proto::ShardStatus>,
    pub(super) moves: proto::ListMovesResponse,
    /// The cluster's own verdict: its health and its problems.
    pub(super) diagnosis: proto::ListProblemsResponse,
    /// Drains in progress, with their node IDs.
    pub(super) drains: Vec<(u64, proto::GetDrainResponse)>,
    /// Whether a join token is valid, so that new nodes can join. The secret token is not kept.
    pub(super) join_open: bool,
}

impl ClusterResponses {
    pub(super) async fn ask(admin: &AdminClient) -> anyhow::Result<Self> {
        let cluster = admin.get_cluster().await;
        let cluster = cluster.context("cannot get the cluster's status")?;
        let nodes = admin.list_nodes().await.context("cannot list the nodes")?;
        let shards = admin.list_shards(None).await;
        let mut shards = shards.context("cannot list the shards")?;
        shards.retain(|shard| shard.shard_id != 0);
        let moves = admin
            .call(proto::ListMovesRequest {})
            .await
            .context("cannot list the moves")?;
        let diagnosis = admin.call(proto::ListProblemsRequest {}).await;
        let diagnosis = diagnosis.context("cannot list the problems")?;
        let token = admin.call(proto::GetJoinTokenRequest {}).await;
        let join_open = !token
            .context("cannot get the join token")?
            .join_token
            .is_empty();

        let mut drains = Vec::new();
        for node in nodes.iter().filter(|node| is_draining(node)) {
            // Without a leader of the meta group there is no response. The cluster's health already
            // reports it.
            // `Unspecified` asks only for the progress, and not for what a new state would break.
            if let Ok(drain) = admin
                .get_drain(node.node_id, proto::NodeState::Unspecified)
                .await
            {
                drains.push((node.node_id, drain));
            }
        }
        Ok(Self {
            cluster,
            nodes,
            shards,
            moves,
            diagnosis,
            drains,
            join_open,
        })
    }

    /// The number of shards that have a problem of this kind.
    pub(super) fn shards_with(&self, kind: proto::ProblemKind) -> usize {
        let problems = self.diagnosis.problems.iter();
        let problems = problems.filter(|problem| problem.kind() == kind);
        problems.map(|problem| problem.shard_ids.len()).sum()
    }

    /// Explains the health in some words: the number of problems that are more than information, or
    /// else the size of the cluster.
    pub(super) fn why(&self) -> String {
        let problems = self.diagnosis.problems.iter();
        match problems
            .filter(|problem| problem.severity() > proto::Severity::Info)
            .count()
        {
            0 => format!(
                "{} and {}",
                counted(self.nodes.iter().filter(|node| node.up).count(), "node"),
                counted(self.shards.len(), "shard")
            ),
            count => counted(count, "problem"),
        }
    }
}

/// Whether the node hands over its work: clients and leaders for a restart, or also its replicas
/// for a removal. `GetDrain` reports the progress of both.
fn is_draining(node: &proto::NodeStatus) -> bool {
    matches!(
        node.state(),
        proto::NodeState::Decommissioning | proto::NodeState::Draining
    )
}

/// `1 node`, `2 nodes`.
pub(super) fn counted(count: usize, what: &str) -> String {
    match count {
        1 => format!("1 {what}"),
        count => format!("{count} {what}s"),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use proto::NodeState;
    use proto::replica_status::Role;

    use super::*;

    /// A healthy cluster with three nodes and two shards.
    pub(in super::super) fn cluster() -> ClusterResponses {
        let node = |node_id| proto::NodeStatus {
            node_id,
            up: true,
            version: "0.3.0".to_owned(),
            state: NodeState::Active.into(),
            replicas_placed: 2,
            ..proto::NodeStatus::default()
        };
        let replica = |node_id| proto::ReplicaStatus {
            node_id,
            role: Role::Follower.into(),
            ..proto::ReplicaStatus::default()
        };
        let shard = |shard_id| proto::ShardStatus {
            shard_id,
            leader_node_id: 1,
            replicas: (1..=3).map(replica).collect(),
            ..proto::ShardStatus::default()
        };
        ClusterResponses {
            cluster: proto::GetClusterResponse {
                cluster_name: "demo".to_owned(),
                nodes: 3,
                nodes_up: 3,
                replication_factor: 3,
                meta_leader_node_id: 1,
                cluster_version: 1,
                cluster_version_max: 1,
                ..proto::GetClusterResponse::default()
            },
            nodes: (1..=3).map(node).collect(),
            shards: vec![shard(1), shard(2)],
            diagnosis: proto::ListProblemsResponse {
                health: proto::Health::Healthy.into(),
                problems: Vec::new(),
            },
            ..ClusterResponses::default()
        }
    }
}
