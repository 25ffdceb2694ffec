//! Moves of replicas, drains, and the removal of nodes.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_proto::admin::{GetDrainRequest, GetDrainResponse, NodeState, RemoveNodeRequest};

use super::call;
use crate::eventually;
use crate::harness::Cluster;

impl Cluster {
    /// Removes a node from the cluster.
    pub async fn remove_node(&self, node_id: u64) -> Result<()> {
        let mut admin = self.admin()?;
        let request = RemoveNodeRequest { node_id };
        admin.remove_node(call(request)).await?;
        Ok(())
    }

    /// Decommissions a node, and removes it once its replicas have moved to other nodes.
    pub async fn decommission(&mut self, node_id: u64, limit: Duration) -> Result<()> {
        self.set_node_state(node_id, NodeState::Decommissioning)
            .await?;
        self.remove_when_empty(node_id, limit).await
    }

    /// Waits until a node has no replicas, and removes it.
    pub async fn remove_when_empty(&mut self, node_id: u64, limit: Duration) -> Result<()> {
        self.wait_placed(node_id, 0..=0, limit).await?;
        self.remove(node_id).await?;
        self.remove_node(node_id).await
    }

    /// Returns the progress of a node's drain, and what stopping the node would violate.
    async fn drain(&self, node_id: u64) -> Result<GetDrainResponse> {
        let request = GetDrainRequest {
            node_id,
            target_state: NodeState::Draining.into(),
        };
        let mut admin = self.admin()?;
        let answer = admin.get_drain(call(request));
        Ok(answer.await?.into_inner())
    }

    /// Waits until a draining node may stop.
    pub async fn wait_drained(&self, node_id: u64, limit: Duration) -> Result<()> {
        self.wait_drain(node_id, limit, |drain| drain.done).await
    }

    /// Waits until a drain has moved this many replicas of a node, or more.
    pub async fn wait_moved(&self, node_id: u64, moved: u32, limit: Duration) -> Result<()> {
        let before = super::across_elections(|| self.drain(node_id)).await?;
        let before = before.replicas_remaining;
        self.wait_drain(node_id, limit, |drain| {
            drain.replicas_remaining + moved <= before
        })
        .await
    }

    /// Waits until the cluster treats a node as unreachable: no other node may stop then.
    pub async fn wait_unreachable(&self, node_id: u64, limit: Duration) -> Result<()> {
        let other = self.up_ids().into_iter().find(|id| *id != node_id);
        let other = other.context("no other node is up")?;
        self.wait_drain(other, limit, |drain| !drain.violations.is_empty())
            .await
    }

    async fn wait_drain(
        &self,
        node_id: u64,
        limit: Duration,
        until: impl Fn(&GetDrainResponse) -> bool,
    ) -> Result<()> {
        eventually(limit, async || {
            let drain = self.drain(node_id).await?;
            ensure!(until(&drain), "the drain of node {node_id} is {drain:?}");
            Ok(())
        })
        .await
    }

    /// Whether no replica is being moved.
    pub async fn no_moves(&self) -> Result<bool> {
        Ok(self.moves().await?.moves.is_empty())
    }

    /// Waits until a replica is being moved to a node.
    pub async fn wait_move_to(&self, node_id: u64, limit: Duration) -> Result<()> {
        eventually(limit, async || {
            let moves = self.moves().await?.moves;
            let is_target = moves
                .iter()
                .any(|running| running.target_node_id == node_id);
            ensure!(is_target, "no replica moves to node {node_id}");
            Ok(())
        })
        .await
    }

    /// Waits until no replica is being moved, and a node has this many replicas, both on the shard
    /// map and on its disk.
    pub async fn wait_placed(
        &self,
        node_id: u64,
        expected: std::ops::RangeInclusive<u32>,
        limit: Duration,
    ) -> Result<()> {
        eventually(limit, async || {
            let moves = self.moves().await?.moves;
            let node = self.node_status(node_id).await?;
            let is_placed = expected.contains(&node.replicas_placed)
                && (!node.up || node.replicas == node.replicas_placed);
            ensure!(
                moves.is_empty() && is_placed,
                "node {node_id} has {} of {expected:?} replicas: {moves:?}",
                node.replicas_placed
            );
            Ok(())
        })
        .await
    }
}
