//! Nodes that get another id or another address, and copies of nodes and clusters.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};

use super::{Cluster, ClusterOptions, Node, addresses, simulation};

/// Copies a file or a directory, without sockets.
pub fn copy_files(from: &Path, to: &Path) -> Result<()> {
    if from.is_dir() {
        fs::create_dir_all(to)?;
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            copy_files(&from.join(&name), &to.join(name))?;
        }
    } else if from.is_file() {
        fs::write(to, fs::read(from)?)?;
    }
    Ok(())
}

fn without_notifications(config: &str) -> String {
    let mut is_kept = true;
    let kept = config.split_inclusive('\n').filter(|line| {
        if line.starts_with('[') {
            let section = line.trim_start_matches('[');
            is_kept = !section.starts_with("push") && !section.starts_with("webhooks");
        }
        is_kept
    });
    kept.collect()
}

impl Node {
    /// The addresses and the directory, as the configuration has them.
    fn places(&self) -> [String; 5] {
        let (at, data) = (self.addresses.clone(), self.data_dir.display().to_string());
        [at.client, at.peer, at.http, at.web, data]
    }
}

impl Cluster {
    /// Returns the new id of a node's process, once it has rebuilt its data.
    pub async fn rebuilt_id(&self, id: u64) -> Result<u64> {
        self.wait_ready(id, std::time::Duration::ZERO).await?;
        let new = self.overview(id).await?.answering_node_id;
        ensure!(new != id, "node {id} has kept its id");
        Ok(new)
    }

    /// Continues with a node under its new id.
    pub fn renumber(&mut self, old: u64, new: u64) {
        self.node_mut(old).id = new;
        self.nodes.sort_by_key(|node| node.id);
    }

    /// Gives these nodes new peer addresses from their next start on. Only their own configurations
    /// change.
    pub fn change_peer_addresses(&mut self, ids: &[u64]) -> Result<()> {
        for id in ids {
            let new = addresses::for_nodes(*id..=*id, None)?.remove(0).peer;
            let old = std::mem::replace(&mut self.node_mut(*id).addresses.peer, new.clone());
            for config in ids.iter().map(|id| &self.node(*id).config) {
                fs::write(config, fs::read_to_string(config)?.replace(&old, &new))?;
            }
        }
        Ok(())
    }

    /// Takes a snapshot of all disks, and prepares a cluster on it that cannot reach this one. It has the
    /// same configuration, without the sections for webhooks and notifications. Needs the simulation.
    pub fn snapshot(&mut self) -> Result<Cluster> {
        let mut copy = Cluster::unstarted(ClusterOptions {
            nodes: 0,
            env: self.options.env.clone(),
            extra_config: self.options.extra_config.clone(),
            ..ClusterOptions::default()
        })?;
        copy.is_copy = true;
        let mut renamed = Vec::new();
        for old in &self.nodes {
            let new = copy.new_node(old.id, addresses::for_nodes(1..=1, None)?.remove(0))?;
            renamed.extend(old.places().into_iter().zip(new.places()));
            copy.nodes.push(new);
        }

        let running = self.up_ids();
        running.iter().try_for_each(|id| self.pause(*id))?;
        for (old, new) in self.nodes.iter().zip(&copy.nodes) {
            copy_files(&old.data_dir, &new.data_dir)?;
            let config = without_notifications(&fs::read_to_string(&old.config)?);
            let config = renamed
                .iter()
                .fold(config, |text, (old, new)| text.replace(old, new));
            fs::write(&new.config, config)?;
            for other in &self.nodes {
                let (from, to) = (copy.host(new.id), self.host(other.id));
                simulation::inject(format!("cut {from} {to} true"))?;
            }
        }
        running.iter().try_for_each(|id| self.resume(*id))?;
        Ok(copy)
    }

    /// Copies a node's data and configuration to other addresses. The harness calls the copy `name`.
    pub fn copy_node(&mut self, id: u64, name: u64) -> Result<()> {
        let copy = self.new_node(name, addresses::for_nodes(name..=name, None)?.remove(0))?;
        let [old, new] = [self.node(id), &copy].map(Node::places);
        let config = fs::read_to_string(&self.node(id).config)?;
        let pairs = old.iter().zip(&new);
        let config = pairs.fold(config, |text, (old, new)| text.replace(old, new));
        fs::write(&copy.config, config)?;
        copy_files(&self.node(id).data_dir, &copy.data_dir)?;
        self.nodes.push(copy);
        Ok(())
    }
}
