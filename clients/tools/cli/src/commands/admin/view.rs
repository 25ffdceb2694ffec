//! Chooses the node whose view of the cluster a command uses.
//!
//! A node reports only the quorums that it can see. One that is cut off from its peers sees none,
//! and looks exactly like the survivor of an outage. So if the first node misses a quorum and a
//! node, this module asks other nodes directly, and believes the one that shows the most quorums.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context;
use carillon_client::admin_proto::{GetClusterResponse, NodeState, NodeStatus};
use carillon_client::{AdminClient, Credentials, ENDPOINTS_MAX};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::timeout;

use super::AdminActor;
use crate::arguments::{Cluster, Output};
use crate::output;

/// Time in which a node must answer a probe. It may itself wait 2 s for a node that hangs.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
/// The actor name of probes. They only read, so the cluster records no event under it.
const PROBE_ACTOR: &str = "probe";
/// Maximum number of probed nodes of each group: those that the first node reaches, those that it
/// does not, and the given endpoints. Each probe makes its node call all others.
const SAMPLE_MAX: usize = 8;

/// A client, and the node that it calls first.
pub struct View {
    pub client: AdminClient,
    pub node_id: u64,
}

impl AdminActor {
    /// Returns a client for the node that shows the most quorums. If that may surprise the user,
    /// a note says why. Fails if no endpoint answers.
    pub async fn best_view(&self, cluster: &Cluster, output: Output) -> anyhow::Result<View> {
        let client = self.client(cluster)?;
        let first = client.get_cluster().await;
        let first = first.context("cannot get the cluster's status")?;
        let node_id = first.answering_node_id;
        if is_conclusive(&first) {
            return Ok(View { client, node_id });
        }

        // Without the list, the given endpoints remain.
        let nodes = client.list_nodes().await.unwrap_or_default();
        let candidates = candidates(cluster, &nodes);
        let better = better_view(&first, candidates, &cluster.credentials()?).await;
        if output == Output::Table && first.nodes > 0 {
            output::note(&note(&first, better.as_ref().map(|(_, seen)| seen)))?;
        }
        let Some((address, seen)) = better else {
            return Ok(View { client, node_id });
        };

        // The given endpoints stay, because a long command may outlast the chosen node.
        let mut chosen = cluster.clone();
        chosen.endpoints.insert(0, address);
        chosen.endpoints.truncate(ENDPOINTS_MAX);
        Ok(View {
            client: self.client(&chosen)?,
            node_id: seen.answering_node_id,
        })
    }

    /// Like [`Self::best_view`], but leaves it to the caller's own call to report that no endpoint
    /// answers: that error says what has failed.
    pub async fn connect(&self, cluster: &Cluster, output: Output) -> anyhow::Result<AdminClient> {
        match self.best_view(cluster, output).await {
            Ok(view) => Ok(view.client),
            Err(_) => self.client(cluster),
        }
    }
}

/// The number of Raft groups with a quorum, the meta group included.
fn quorums(seen: &GetClusterResponse) -> u32 {
    seen.shards_with_leader + u32::from(seen.meta_leader_node_id != 0)
}

/// Whether no other node can show more: this one sees all quorums, or all nodes.
fn is_conclusive(seen: &GetClusterResponse) -> bool {
    quorums(seen) > seen.shards || (seen.nodes > 0 && seen.nodes_up == seen.nodes)
}

/// The addresses to probe. Nodes that the first one does not reach may be the healthy side of a
/// partition. Those that it reaches may see both sides.
fn candidates(cluster: &Cluster, nodes: &[NodeStatus]) -> BTreeSet<String> {
    let nodes = nodes.iter().filter(|node| node.state() != NodeState::Lost);
    let (up, silent): (Vec<_>, Vec<_>) = nodes.partition(|node| node.up);
    let nodes = sample(&silent).chain(sample(&up));
    let mut addresses = BTreeSet::from_iter(nodes.flat_map(|node| addresses_of(cluster, node)));
    addresses.extend(sample(&cluster.endpoints).cloned());
    // A node that has no shard map yet lists no nodes.
    if up.is_empty() {
        let forwarded = Vec::from_iter(cluster.forwarded.values());
        addresses.extend(sample(&forwarded).map(|address| (*address).clone()));
    }
    addresses
}

/// Takes items from the whole list, because neighbours often fail together.
fn sample<T>(all: &[T]) -> impl Iterator<Item = &T> {
    all.iter().step_by(all.len().div_ceil(SAMPLE_MAX).max(1))
}

/// The addresses at which a node may serve the admin API. The node list lacks a separate admin
/// port, so the second one assumes that all nodes use the port of the given endpoint.
pub(super) fn addresses_of(cluster: &Cluster, node: &NodeStatus) -> Vec<String> {
    if let Some(forwarded) = cluster.forwarded.get(&node.node_id) {
        return vec![forwarded.clone()];
    }
    let given = cluster.endpoints.first();
    let port = given.and_then(|endpoint| endpoint.rsplit_once(':'));
    let admin = node.peer_address.rsplit_once(':').zip(port);
    let admin = admin.map(|((host, _), (_, port))| format!("{host}:{port}"));
    admin
        .into_iter()
        .chain([node.client_address.clone()])
        .collect()
}

/// Asks one address for its view. Any error counts as no answer, and so does another cluster than
/// that of `first`.
pub(super) async fn probe(
    first: &GetClusterResponse,
    address: String,
    credentials: &Credentials,
) -> Option<(String, GetClusterResponse)> {
    let endpoints = std::slice::from_ref(&address);
    let direct = AdminClient::with_credentials(endpoints, PROBE_ACTOR, credentials.clone()).ok()?;
    let seen = timeout(PROBE_TIMEOUT, direct.get_cluster())
        .await
        .ok()?
        .ok()?;
    let is_same_cluster = first.cluster_id.is_empty() || seen.cluster_id == first.cluster_id;
    is_same_cluster.then_some((address, seen))
}

/// Probes all addresses at once, and returns the best view that has more quorums than `first`. A
/// conclusive one ends the search, so nodes that hang cause no delay then.
async fn better_view(
    first: &GetClusterResponse,
    addresses: BTreeSet<String>,
    credentials: &Credentials,
) -> Option<(String, GetClusterResponse)> {
    let probes = addresses.into_iter();
    let probes = probes.map(|address| probe(first, address, credentials));
    let mut probes: FuturesUnordered<_> = probes.collect();
    let (mut best, mut most) = (None, quorums(first));
    while let Some(answer) = probes.next().await {
        let Some((address, seen)) = answer.filter(|(_, seen)| quorums(seen) > most) else {
            continue;
        };
        if is_conclusive(&seen) {
            return Some((address, seen));
        }
        most = quorums(&seen);
        best = Some((address, seen));
    }
    best
}

fn note(first: &GetClusterResponse, better: Option<&GetClusterResponse>) -> String {
    let (node, up, nodes) = (first.answering_node_id, first.nodes_up, first.nodes);
    let reach = format!("Node {node} reaches {up} of {nodes} nodes, and does not see all quorums.");
    match better.map(|seen| seen.answering_node_id) {
        Some(other) => format!("{reach} Node {other} sees more, so this command uses it."),
        None => format!(
            "{reach} No other node that this command has reached sees more. Nodes that it cannot reach may still work."
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn view_is_conclusive_only_with_all_quorums_or_all_nodes() {
        let view = |nodes_up, shards_with_leader, meta_leader_node_id| GetClusterResponse {
            nodes: 3,
            shards: 6,
            nodes_up,
            shards_with_leader,
            meta_leader_node_id,
            ..GetClusterResponse::default()
        };
        assert!(is_conclusive(&view(2, 6, 1)));
        assert!(is_conclusive(&view(3, 0, 0)));
        assert!(!is_conclusive(&view(1, 0, 0)));
        assert!(!is_conclusive(&view(2, 5, 1)));
        assert!(!is_conclusive(&view(2, 6, 0)));
        assert!(!is_conclusive(&GetClusterResponse::default()));
    }

    #[test]
    fn probes_are_few_and_spread_when_the_cluster_has_100_nodes() {
        let node = |node_id| NodeStatus {
            node_id,
            up: node_id == 1,
            client_address: format!("n{node_id}:7400"),
            peer_address: format!("n{node_id}:7500"),
            ..NodeStatus::default()
        };
        let nodes = Vec::from_iter((1..=100).map(node));
        let mut cluster = Cluster::found("n1:7700".to_owned(), Credentials::default());
        let direct = candidates(&cluster, &nodes);
        assert_eq!(direct.len(), 2 * (SAMPLE_MAX + 1));
        for address in ["n2:7400", "n2:7700", "n93:7700"] {
            assert!(direct.contains(address), "{direct:?}");
        }

        cluster.forwarded = (1..=100)
            .map(|id| (id, format!("localhost:{id}")))
            .collect();
        assert!(candidates(&cluster, &nodes).contains("localhost:93"));
        assert_eq!(candidates(&cluster, &[]).len(), SAMPLE_MAX + 1);
    }
}
