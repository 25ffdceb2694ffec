//! The state of a cluster for `carillon admin status`, and its health.

use anyhow::Context;
use carillon_client::AdminClient;
use carillon_client::admin_proto as proto;

/// The responses of the cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct ClusterResponses {
    pub(super) cluster: proto::GetClusterResponse,
    pub(super) nodes: Vec<proto::NodeStatus>,
    /// All shards except the meta group.
    pub(super) shards: Vec<proto::ShardStatus>,
    pub(super) moves: proto::ListMovesResponse,
    pub(super) settings: proto::ClusterSettings,
    /// Drains in progress, with their node IDs.
    pub(super) drains: Vec<(u64, proto::GetDrainResponse)>,
    /// Whether a join token is valid.
    pub(super) join_open: bool,
}

/// The health of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Health {
    /// All nodes and replicas are available.
    Healthy,
    /// All shards are available, but nodes or replicas are missing, or a clock is skewed.
    Degraded,
    /// A shard or the meta group has no leader.
    Unavailable,
}

impl Health {
    pub(super) fn name(self) -> &'static str {
        match self {
            Health::Healthy => "healthy",
            Health::Degraded => "degraded",
            Health::Unavailable => "unavailable",
        }
    }
}

/// Number of shards by problem. A shard may count more than once.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Shards {
    pub(super) with_leader: usize,
    pub(super) leaderless: Vec<u32>,
    pub(super) few: Vec<u32>,
    pub(super) moving: usize,
}

impl ClusterResponses {
    pub(super) async fn ask(admin: &AdminClient) -> anyhow::Result<Self> {
        let cluster = admin.get_cluster().await;
        let cluster = cluster.context("cannot get the cluster's status")?;
        let nodes = admin.list_nodes().await.context("cannot list the nodes")?;
        let shards = admin.list_shards(None).await;
        let mut shards = shards.context("cannot list the shards")?;
        shards.retain(|shard| shard.shard_id != 0);
        let moves = admin.list_moves().await.context("cannot list the moves")?;
        let settings = admin
            .get_cluster_settings()
            .await
            .context("cannot read the cluster settings")?;
        let token = admin.get_join_token().await;
        let join_open = !token.context("cannot get the join token")?.is_empty();
        let mut drains = Vec::new();
        for node in nodes.iter().filter(|node| is_draining(node)) {
            // Without a leader of the meta group there is no response. The cluster's health already
            // reports it.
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
            settings,
            drains,
            join_open,
        })
    }

    pub(super) fn by_state(&self) -> Shards {
        let mut found = Shards::default();
        for shard in &self.shards {
            match shard.leader_node_id {
                0 => found.leaderless.push(shard.shard_id),
                _ => found.with_leader += 1,
            }
            let runs = |one: &&proto::ReplicaStatus| {
                !matches!(
                    one.role(),
                    proto::replica_status::Role::Unknown | proto::replica_status::Role::Learner
                )
            };
            let running = shard.replicas.iter().filter(runs).count();
            if running < self.cluster.replication_factor as usize {
                found.few.push(shard.shard_id);
            }
        }
        found.moving = self.moves.moves.len();
        found
    }

    pub(super) fn health(&self) -> Health {
        let shards = self.by_state();
        let away = self.nodes.iter().any(|node| !node.up);
        if !shards.leaderless.is_empty() || self.cluster.meta_leader_node_id == 0 {
            Health::Unavailable
        } else if away || !shards.few.is_empty() || self.skewed_clocks() > 0 {
            Health::Degraded
        } else {
            Health::Healthy
        }
    }

    /// The number of nodes whose clock is skewed.
    pub(super) fn skewed_clocks(&self) -> usize {
        let states = self.nodes.iter().map(proto::NodeStatus::clock_state);
        states
            .filter(|state| *state == proto::ClockState::Skewed)
            .count()
    }

    /// Explains the health in some words.
    pub(super) fn why(&self) -> String {
        let shards = self.by_state();
        let mut parts = Vec::new();
        if self.cluster.meta_leader_node_id == 0 {
            parts.push("the meta group has no leader".to_owned());
        }
        if !shards.leaderless.is_empty() {
            let count = shards.leaderless.len();
            parts.push(format!("{} without a leader", counted(count, "shard")));
        }
        let away = self.nodes.iter().filter(|node| !node.up).count();
        if away > 0 {
            parts.push(format!("{} unreachable", counted(away, "node")));
        }
        if !shards.few.is_empty() {
            let count = shards.few.len();
            parts.push(format!("{} under-replicated", counted(count, "shard")));
        }
        if self.skewed_clocks() > 0 {
            parts.push(format!("{} skewed", counted(self.skewed_clocks(), "clock")));
        }
        match parts.is_empty() {
            true => format!(
                "{} and {}",
                counted(self.nodes.len(), "node"),
                counted(self.shards.len(), "shard")
            ),
            false => parts.join(", "),
        }
    }
}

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
            settings: proto::ClusterSettings {
                lost_after_s: 600,
                lost_nodes_max: 1,
                rebalance: true,
                ..proto::ClusterSettings::default()
            },
            ..ClusterResponses::default()
        }
    }

    #[test]
    fn health_depends_on_available_shards() {
        let mut seen = cluster();
        seen.nodes[1].up = false;
        assert_eq!(seen.health(), Health::Degraded);
        seen.shards[0].leader_node_id = 0;
        assert_eq!(seen.health(), Health::Unavailable);
        assert_eq!(seen.why(), "1 shard without a leader, 1 node unreachable");
        let mut seen = cluster();
        seen.nodes[0].clock_state = proto::ClockState::Skewed.into();
        assert_eq!(seen.health(), Health::Degraded);
        assert_eq!(seen.why(), "1 clock skewed");
    }
}
