//! Asks members for their view of the cluster, and keeps the connection of the one to believe.
//!
//! [`Search`] decides whom to ask and whom to believe. This module adds the calls and their timing.
//! A *member* is a Pod with one node.

use std::collections::BTreeMap;
use std::time::Duration;

use carillon_operator_plan::views::{Search, View};
use carillon_proto::admin as proto;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, timeout, timeout_at};

use super::{CALL_TIMEOUT, CONNECT_TIMEOUT, GrpcAdmin, dial};
use crate::cluster::{AdminError, Candidates, Credentials, Endpoint};

/// Interval at which one more member is asked. A hung member costs this much.
const TURN: Duration = Duration::from_millis(300);
/// Maximum number of members that are asked at a time.
const ASKING_MAX: usize = 24;
/// How long the search waits for a better view, once a member has shown a quorum.
const BETTER_VIEW_WAIT: Duration = Duration::from_secs(1);
/// Maximum duration of a search. It suffices to try 100 silent members.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(20);

/// A member's connection, its view, and the hosts that it reaches.
type Answer<A> = (A, View, Vec<String>);

/// Connects to the member with the most credible view.
pub(super) async fn connect(
    candidates: &Candidates,
    credentials: &Credentials,
    call_timeout: Duration,
) -> Result<GrpcAdmin, AdminError> {
    let ask = |endpoint: Endpoint| async move {
        let asked = async {
            let admin = dial(&endpoint, credentials, call_timeout).await?;
            let answer = view(admin, candidates.cluster_id.as_deref()).await;
            answer.map_err(|status| status.message().to_owned())
        };
        // `call_timeout` may be that of a backup.
        let limit = CONNECT_TIMEOUT + CALL_TIMEOUT;
        let asked = timeout(limit, asked).await;
        asked.unwrap_or_else(|_| Err(format!("no answer within {limit:?}")))
    };
    let chosen = choose(candidates, ask).await;
    chosen.map_err(AdminError::Unreachable)
}

async fn view(
    mut admin: GrpcAdmin,
    cluster_id: Option<&str>,
) -> Result<Answer<GrpcAdmin>, tonic::Status> {
    let cluster = admin.call(proto::GetClusterRequest {}).await?;
    // This node has just joined, or is creating the cluster. Its answer would look like a cluster
    // without nodes.
    if cluster.nodes == 0 {
        let reason = "the node does not know its cluster yet";
        return Err(tonic::Status::unavailable(reason));
    }
    let view = View {
        is_foreign: cluster_id.is_some_and(|id| id != cluster.cluster_id),
        nodes: cluster.nodes,
        nodes_up: cluster.nodes_up,
        replication_factor: cluster.replication_factor,
        has_meta_leader: cluster.meta_leader_node_id != 0,
        leaderless: cluster.shards.saturating_sub(cluster.shards_with_leader),
    };
    admin.showed_quorum = view.shows_quorum();
    if admin.showed_quorum {
        return Ok((admin, view, Vec::new()));
    }

    let nodes = admin.call(proto::ListNodesRequest {}).await?.nodes;
    let up = nodes.iter().filter(|node| node.up);
    let hosts = up.filter_map(|node| Some(node.peer_address.rsplit_once(':')?.0.to_owned()));
    Ok((admin, view, hosts.collect()))
}

/// Runs a search. It asks one more member after each result, and after each `TURN`.
async fn choose<A, F: Future<Output = Result<Answer<A>, String>>>(
    candidates: &Candidates,
    ask: impl Fn(Endpoint) -> F,
) -> Result<A, String> {
    let endpoints = &candidates.endpoints;
    let hosts: Vec<String> = endpoints.iter().map(|one| one.host.clone()).collect();
    let mut search = Search::new(hosts, candidates.first.as_ref());
    let (mut asking, mut answered) = (FuturesUnordered::new(), BTreeMap::new());
    let mut failures = BTreeMap::new();
    let mut deadline = Instant::now() + SEARCH_TIMEOUT;
    let mut turn = Instant::now() + TURN;

    while !search.is_done() && Instant::now() < deadline {
        if asking.len() < ASKING_MAX
            && let Some(host) = search.ask_next()
            && let Some(endpoint) = endpoints.iter().find(|one| one.host == host)
        {
            let asked = ask(endpoint.clone());
            asking.push(async move { (host, asked.await) });
        }
        match timeout_at(deadline.min(turn), asking.next()).await {
            Ok(Some((host, Ok((admin, view, reached))))) => {
                if view.shows_quorum() {
                    deadline = deadline.min(Instant::now() + BETTER_VIEW_WAIT);
                }
                search.answered(host.clone(), view, reached);
                answered.insert(host, admin);
            }
            Ok(Some((host, Err(reason)))) => {
                search.failed(&host);
                failures.insert(host, reason);
            }
            Ok(None) => break,
            Err(_) => turn = Instant::now() + TURN,
        }
    }

    let believed = search.believed();
    let believed = believed.and_then(|(host, _)| answered.remove(host));
    // The reason goes into the status, so it must not depend on which member has failed last.
    believed.ok_or_else(|| match failures.first_key_value() {
        Some((host, reason)) => format!("{host}: {reason}"),
        None if endpoints.is_empty() => "no member has a running Pod".to_owned(),
        None => format!("too few members have answered within {SEARCH_TIMEOUT:?}"),
    })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Searches among `nodes` members. `member` returns the milliseconds until the answer, the
    /// number of nodes that it reaches, and whether it shows a quorum; `None` if it hangs.
    /// Returns the believed member, the number of connections, and the duration.
    async fn run(
        nodes: u32,
        member: impl Fn(u32) -> Option<(u64, u32, bool)>,
    ) -> (Option<u32>, u32, Duration) {
        let endpoint = |index: u32| Endpoint {
            address: [127, 0, 0, 1].into(),
            host: index.to_string(),
        };
        let candidates = Candidates {
            endpoints: (0..nodes).map(endpoint).collect(),
            ..Candidates::default()
        };
        let (connections, began) = (Cell::new(0), Instant::now());
        let ask = |endpoint: Endpoint| {
            connections.set(connections.get() + 1);
            let index: u32 = endpoint.host.parse().expect("a number");
            let answer = member(index);
            async move {
                let Some((after_ms, nodes_up, has_quorum)) = answer else {
                    tokio::time::sleep(CONNECT_TIMEOUT).await;
                    return Err("no answer".to_owned());
                };
                tokio::time::sleep(Duration::from_millis(after_ms)).await;
                let view = View {
                    is_foreign: false,
                    nodes,
                    nodes_up,
                    replication_factor: 3,
                    has_meta_leader: has_quorum,
                    leaderless: 0,
                };
                let reached = (0..nodes_up).map(|peer| peer.to_string());
                Ok((index, view, reached.collect()))
            }
        };
        let believed = choose(&candidates, ask).await.ok();
        (believed, connections.get(), began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn healthy_cluster_costs_one_connection() {
        let (believed, connections, _) = run(100, |_| Some((20, 100, true))).await;
        assert_eq!((believed, connections), (Some(0), 1));
    }

    #[tokio::test(start_paused = true)]
    async fn cut_off_member_is_not_believed_although_it_answers_first() {
        let member = |index| match index {
            0 => Some((1, 1, false)),
            _ => Some((2_000, 2, true)),
        };
        assert_eq!(run(3, member).await.0, Some(1));
    }

    #[tokio::test(start_paused = true)]
    async fn hung_first_member_costs_little_time() {
        for nodes in [3, 100] {
            let member = |index| (index > 0).then_some((250, nodes - 1, true));
            let (believed, connections, took) = run(nodes, member).await;
            assert_eq!(believed, Some(1));
            assert!(connections <= 6 && took < Duration::from_secs(2));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn outage_of_100_members_costs_few_connections() {
        let (believed, connections, took) = run(100, |_| Some((1_000, 100, false))).await;
        assert_eq!(believed, Some(0));
        assert!(connections <= 20 && took < Duration::from_secs(5));
    }

    #[tokio::test(start_paused = true)]
    async fn last_of_100_members_is_found_when_all_others_are_silent() {
        let only_last = |index| (index == 99).then_some((20, 100, true));
        assert_eq!(run(100, only_last).await.0, Some(99));
        let (believed, _, took) = run(100, |_| None).await;
        assert!(believed.is_none() && took <= SEARCH_TIMEOUT);
    }
}
