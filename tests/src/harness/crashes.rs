//! Crashes at failpoints that a test arms while the nodes run. Each node has a directory, in which it
//! removes the entry of a failpoint when it reaches it.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::{Cluster, Node, RESTART_LIMIT};
use crate::eventually;

impl Node {
    pub(super) fn failpoints_dir(&self) -> PathBuf {
        self.log.with_file_name("failpoints")
    }

    pub(super) fn is_armed(&self) -> bool {
        fs::read_dir(self.failpoints_dir()).is_ok_and(|mut points| points.next().is_some())
    }
}

impl Cluster {
    /// Lets each of these nodes crash once, when it next reaches a failpoint. They need not run.
    pub fn arm(&self, ids: &[u64], point: &str) -> Result<()> {
        let arm = |id: &u64| fs::create_dir_all(self.node(*id).failpoints_dir().join(point));
        Ok(ids.iter().try_for_each(arm)?)
    }

    /// Returns the nodes that are about to crash at a failpoint, or have done so.
    pub fn crashed_ids(&self) -> Vec<u64> {
        let has_crashed = |node: &&Node| node.failpoints_dir().exists() && !node.is_armed();
        self.nodes
            .iter()
            .filter(has_crashed)
            .map(Node::id)
            .collect()
    }

    /// Waits until a node has reached its failpoint.
    pub async fn wait_crash(&self, limit: Duration) -> Result<()> {
        eventually(limit, async || {
            ensure!(!self.crashed_ids().is_empty(), "no node has crashed");
            Ok(())
        })
        .await
    }

    /// Disarms all failpoints. Returns the nodes that have reached one.
    pub fn disarm(&self) -> Result<Vec<u64>> {
        let mut crashed = Vec::new();
        for node in &self.nodes {
            let directory = node.failpoints_dir();
            let Ok(points) = fs::read_dir(&directory) else {
                continue;
            };
            // Either the node removes an entry, or this does.
            let removed = points
                .flatten()
                .filter(|point| fs::remove_dir(point.path()).is_ok());
            crashed.extend((removed.count() == 0).then_some(node.id));
            fs::remove_dir(directory)?;
        }
        Ok(crashed)
    }

    /// Disarms all failpoints, and starts the crashed nodes. Those with a volume first lose their
    /// power. Waits until all nodes are ready.
    pub async fn restart_crashed(&mut self) -> Result<()> {
        let crashed = self.disarm()?;
        self.kill(&crashed).await?;
        if self.options.has_volumes {
            self.cut_power(&crashed, &[]).await?;
        }
        crashed.iter().try_for_each(|id| self.spawn(*id))?;
        self.wait_all_ready(RESTART_LIMIT).await
    }
}
