//! The state of a cluster as JSON, for a support bundle.
//!
//! It contains no secrets, so the join token is omitted.
//!
//! `kubectl carillon` collects the bundle, and asks for each `Part` separately.

use anyhow::Context;
use carillon_client::AdminClient;
use carillon_client::admin_proto as proto;
use carillon_proto::json::to_value;
use serde_json::Value;

use super::status;

/// A command whose output is in the bundle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Status,
    Nodes,
    Shards,
    Moves,
    Events,
    Settings,
}

impl Part {
    /// The parts that a bundle has. The compiler does not check that a new variant is listed.
    pub const ALL: [Self; 6] = [
        Self::Status,
        Self::Nodes,
        Self::Shards,
        Self::Moves,
        Self::Events,
        Self::Settings,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Status => "status",
            Self::Nodes => "nodes",
            Self::Shards => "shards",
            Self::Moves => "moves",
            Self::Events => "events",
            Self::Settings => "settings",
        }
    }

    /// Queries the cluster. Returns the same JSON as the command.
    pub async fn ask(self, admin: &AdminClient) -> anyhow::Result<Value> {
        let failed = || format!("cannot read the {} of the cluster", self.name());
        Ok(match self {
            Self::Status => status::value(admin).await?,
            Self::Nodes => {
                let nodes = admin.list_nodes().await.with_context(failed)?;
                to_value(&proto::ListNodesResponse { nodes })
            }
            Self::Shards => {
                // `None` asks for all shards and the meta group.
                let shards = admin.list_shards(None).await.with_context(failed)?;
                to_value(&proto::ListShardsResponse { shards })
            }
            Self::Moves => to_value(
                &admin
                    .call(proto::ListMovesRequest {})
                    .await
                    .with_context(failed)?,
            ),
            Self::Events => {
                let events = admin
                    .call(proto::ListEventsRequest {})
                    .await
                    .with_context(failed)?;
                to_value(&events)
            }
            Self::Settings => to_value(&admin.get_cluster_settings().await.with_context(failed)?),
        })
    }
}
