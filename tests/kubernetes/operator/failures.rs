//! Failures of Pods, volumes and Kubernetes nodes, and how the operator recovers from them.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use carillon_crds::ImCluster;
use carillon_e2e::chat::{
    ChatCluster, Kind, NAME, READY_LIMIT, Test, Trial, is, is_ready, message,
};
use carillon_e2e::{
    Bed, Cluster, Fault, Order, is_running, turn, until, until_any, until_gone,
    while_operators_are_killed,
};
use carillon_tests::harness::skip;
use carillon_tests::rpc;
use futures_util::future::try_join_all;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use kube::Api;
use kube::api::{DeleteParams, EvictParams, ListParams, Patch, PatchParams};
use serde_json::json;

use crate::command::command;
use crate::disks::empty_volume;
use crate::standby::{ANN, client, reads, said};

/// Time limit until a member has restarted, caught up and serves clients.
const HEAL_LIMIT: Duration = Duration::from_secs(120);
/// Time limit for a replacement: 30 s, the detection of a dead Kubernetes node, and the copy of the
/// data.
const REPLACE_LIMIT: Duration = Duration::from_secs(240);
/// Minimum time until a fault is detected and repaired.
const FAULT_SHORTEST: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn cluster_recovers_from_killed_pod_and_kubelet() -> anyhow::Result<()> {
    let test = "a killed Pod and a killed kubelet";
    Test::new(test, json!({}), Kind::Failure)
        .disrupts_nodes()
        .run(async |trial| {
            let killing = async {
                let pods = trial.chat.namespace.api::<Pod>();
                let killed = pods.get("chat-1").await?;
                let at_once = DeleteParams::default().grace_period(0);
                pods.delete("chat-1", &at_once).await?;
                // The status may still be Ready from before the kill, so wait for the Pod itself.
                let new = |seen: &Pod| seen.metadata.uid != killed.metadata.uid && is_running(seen);
                until(&pods, "chat-1", "to be recreated", HEAL_LIMIT, new).await?;
                trial.chat.ready().await
            };
            while_operators_are_killed("a Pod is killed", Duration::from_millis(500), killing)
                .await?;
            trial.check_progress().await?;

            let Some(bed) = &trial.bed else {
                skip("a killed kubelet: this needs the Kubernetes nodes of the test bed");
                return Ok(());
            };
            let killing = async {
                bed.node(3, Fault::KubeletOff).await?;
                let noticed = async {
                    let nodes = Api::<Node>::all(trial.cluster.client.clone());
                    let away = |node: &Node| !is_up(node);
                    until(&nodes, "node3", "to be NotReady", HEAL_LIMIT, away).await?;
                    let is_named = |seen: &_| message(seen, "Ready").contains("node3 is not ready");
                    if hosts(trial).await?.iter().any(|(_, host)| host == "node3") {
                        trial
                            .chat
                            .until("to name node3", HEAL_LIMIT, is_named)
                            .await?;
                    }
                    trial.check_progress().await
                };
                let noticed = noticed.await;
                bed.node(3, Fault::KubeletOn).await?;
                noticed?;
                wait_recovered(trial).await
            };
            while_operators_are_killed("a kubelet is killed", FAULT_SHORTEST, killing).await
        })
        .await
}

async fn wait_recovered(trial: &Trial) -> anyhow::Result<()> {
    let nodes = Api::<Node>::all(trial.cluster.client.clone());
    for number in 1..=3 {
        let name = format!("node{number}");
        until(&nodes, &name, "to be Ready", HEAL_LIMIT, is_up).await?;
    }
    trial
        .chat
        .until("to be Ready", HEAL_LIMIT, is_ready)
        .await?;
    Ok(())
}

fn is_up(node: &Node) -> bool {
    let conditions = node.status.iter().flat_map(|status| &status.conditions);
    let mut ready = conditions
        .flatten()
        .filter(|condition| condition.type_ == "Ready");
    let tainted = node.spec.iter().any(|spec| spec.taints.is_some());
    ready.any(|condition| condition.status == "True") && !tainted
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn member_with_deleted_volume_is_replaced() -> anyhow::Result<()> {
    let test = "a deleted volume";
    let spec = json!({
        "failureReplacement": {"after": "30s"},
        "storage": {"warm": {"size": "1Gi"}},
    });
    Test::new(test, spec, Kind::Failure)
        .run(async |trial| {
            // The second volume has a part of the data. The first one is useless without it.
            for (volume, member) in [("data-chat-2", "chat-2"), ("warm-chat-1", "chat-1")] {
                let before = trial.chat.ready().await?;
                let replacing = async {
                    let claims = trial.chat.namespace.api::<PersistentVolumeClaim>();
                    let pods = trial.chat.namespace.api::<Pod>();
                    claims.delete(volume, &DeleteParams::default()).await?;
                    pods.delete(member, &DeleteParams::default()).await?;
                    let other = |seen: &ImCluster| is_ready(seen) && ids(seen) != ids(&before);
                    let what = "to be Ready with another node";
                    trial.chat.until(what, REPLACE_LIMIT, other).await
                };
                let seen =
                    while_operators_are_killed("a volume is deleted", FAULT_SHORTEST, replacing)
                        .await?;
                ensure!(is(&seen, "Spread", "True"), "{}", message(&seen, "Spread"));
            }
            Ok(())
        })
        .await
}

/// A GitOps tool prunes all claims again and again, also the new ones.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn members_are_bounded_while_claims_are_pruned() -> anyhow::Result<()> {
    const ROUNDS: u32 = 5;
    const ROUND_TIME: Duration = Duration::from_secs(6);
    let spec = json!({"topology": {"spread": "Preferred"}});
    Test::new("pruned claims", spec, Kind::Failure)
        .long(6)
        .run(async |trial| {
            let before = ids(&trial.chat.ready().await?);
            let claims = trial.chat.namespace.api::<PersistentVolumeClaim>();
            for _ in 0..ROUNDS {
                let (delete, all) = (DeleteParams::default(), ListParams::default());
                claims.delete_collection(&delete, &all).await?;
                tokio::time::sleep(ROUND_TIME).await;
                let pods = trial.chat.pods().await?.len();
                ensure!(pods <= 2 * before.len(), "the cluster has {pods} Pods");
            }
            let has_moved = |seen: &ImCluster| {
                is_ready(seen) && ids(seen).iter().all(|id| !before.contains(id))
            };
            let what = "to be Ready on new volumes";
            trial
                .chat
                .until(what, READY_LIMIT, has_moved)
                .await
                .map(drop)
        })
        .await
}

fn ids(seen: &ImCluster) -> Vec<Option<u64>> {
    let members = seen.status.iter().flat_map(|status| &status.members);
    members.map(|member| member.node_id).collect()
}

/// `kubectl drain` of two Kubernetes nodes at the same time.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn concurrent_node_drains_respect_disruption_budget() -> anyhow::Result<()> {
    let test = "two concurrent node drains";
    // Use volumes that can move with their Pods.
    let spec = json!({
        "topology": {"spread": "Preferred"},
        "storage": {"className": carillon_e2e::Cluster::storage_class()},
    });
    Test::new(test, spec, Kind::Planned)
        .disrupts_nodes()
        .run(async |trial| {
            let hosts = hosts(trial).await?;
            // Two members may be on one Kubernetes node if another one was down when they were
            // created.
            let chosen: BTreeSet<_> = hosts.iter().map(|(_, host)| host).collect();
            let chosen: BTreeSet<_> = chosen.into_iter().take(2).collect();
            let victims: Vec<_> = hosts
                .iter()
                .filter(|(_, host)| chosen.contains(host))
                .collect();
            let nodes = Api::<Node>::all(trial.cluster.client.clone());
            for host in &chosen {
                nodes.cordon(host).await?;
            }
            let draining = async {
                let outcome = evicted(trial, &victims).await;
                for host in &chosen {
                    nodes.uncordon(host).await?;
                }
                outcome?;
                trial.chat.ready().await
            };
            while_operators_are_killed("two nodes are drained", FAULT_SHORTEST, draining).await?;
            Ok(())
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn last_member_is_not_evicted_recovers_its_cluster_and_does_not_delay_its_namespace()
-> anyhow::Result<()> {
    let _turn = turn(3, Order::First).await?;
    let Some(cluster) = Cluster::with_operators("the last member").await? else {
        return Ok(());
    };
    // A drain that waited for other members would take most of this time.
    let spec = json!({"podTemplate": {"terminationGracePeriodSeconds": 600}});
    let chat = ChatCluster::create(&cluster, "last", &spec).await?;
    let before = ids(&chat.ready().await?);
    let kept = rpc::as_user(ANN, said("kept"));
    client(&chat).await?.send_message(kept).await?;
    if let Some(bed) = Bed::find() {
        // The node rebuilds its data under a new ID. Ready needs the removal of the old one.
        empty_volume(&bed, &chat, "chat-1").await?;
        let is_rebuilt = |seen: &ImCluster| is_ready(seen) && ids(seen) != before;
        let seen = chat
            .until("to rebuild chat-1", REPLACE_LIMIT, is_rebuilt)
            .await?;
        ensure!(ids(&seen) == [1, 4, 3].map(Some), "{:?}", seen.status);
    }

    leave_one_member(&chat).await?;
    let pods = chat.namespace.api::<Pod>();
    let evicted = pods.evict("chat-2", &EvictParams::default()).await;
    ensure!(
        matches!(&evicted, Err(kube::Error::Api(rejected)) if rejected.code == 429),
        "{evicted:?}"
    );
    recover_from_last_member(&chat).await?;

    leave_one_member(&chat).await?;
    chat.namespace.remove().await?;
    until_gone(&pods, "chat-2", HEAL_LIMIT).await
}

/// Pauses the operator, and kills the Pods of all members but `chat-2`.
async fn leave_one_member(chat: &ChatCluster) -> anyhow::Result<()> {
    chat.change(json!({"paused": true})).await?;
    chat.until("to be paused", HEAL_LIMIT, |seen| {
        is(seen, "Paused", "True")
    })
    .await?;
    let (pods, at_once) = (
        chat.namespace.api::<Pod>(),
        DeleteParams::default().grace_period(0),
    );
    for member in ["chat-0", "chat-1"] {
        pods.delete(member, &at_once).await?;
    }
    let is_unready = |pod: &Pod| !is_running(pod);
    let waited = until(
        &pods,
        "chat-2",
        "to lose its quorum",
        HEAL_LIMIT,
        is_unready,
    );
    waited.await.map(drop)
}

/// Deletes the volumes of the killed members, and follows the advice in the status.
async fn recover_from_last_member(chat: &ChatCluster) -> anyhow::Result<()> {
    let claims = chat.namespace.api::<PersistentVolumeClaim>();
    for claim in ["data-chat-0", "data-chat-1"] {
        claims.delete(claim, &DeleteParams::default()).await?;
        until_gone(&claims, claim, HEAL_LIMIT).await?;
    }
    chat.change(json!({"paused": false})).await?;
    let advises =
        |seen: &ImCluster| message(seen, "Stalled").contains("admin chat recover-cluster");
    chat.until("to advise a recovery", HEAL_LIMIT, advises)
        .await?;
    // The plugin must find the survivor among Pods that run, and that cannot answer.
    let pods = chat.namespace.api::<Pod>();
    let runs = |pod: &Pod| {
        pod.status
            .iter()
            .any(|status| status.phase.as_deref() == Some("Running"))
    };
    until(&pods, "chat-0", "to run", HEAL_LIMIT, runs).await?;
    let namespace = chat.namespace.name.as_str();
    let mut recover = command()?;
    recover.args(["kubernetes", "--namespace", namespace, "admin", NAME]);
    recover.args(["recover-cluster", "--unsafe", "--confirm"]);
    let recovered = recover.arg(format!("{namespace}.{NAME}")).output().await?;
    ensure!(recovered.status.success(), "{recovered:?}");
    let has_recovered = |seen: &ImCluster| is_ready(seen) && is(seen, "ShardsHealthy", "True");
    let seen = chat
        .until("to have all replicas", REPLACE_LIMIT, has_recovered)
        .await?;
    ensure!(ids(&seen).len() == 3, "{:?}", seen.status);
    reads(chat, "kept").await
}

/// Returns the Kubernetes node of each member.
async fn hosts(trial: &Trial) -> anyhow::Result<Vec<(String, String)>> {
    let pods = trial.chat.pods().await?.into_iter().map(|pod| {
        let host = pod.spec.and_then(|spec| spec.node_name);
        let host = host.context("the Pod has no Kubernetes node")?;
        Ok((pod.metadata.name.unwrap_or_default(), host))
    });
    pods.collect()
}

/// Requests all evictions at the same time, and repeats them until all Pods are evicted, like two
/// `kubectl drain`. The disruption budget must reject one of them while the other Pod is down.
async fn evicted(trial: &Trial, victims: &[&(String, String)]) -> anyhow::Result<()> {
    const EVICT_LIMIT: Duration = Duration::from_secs(240);
    let all = victims.iter().map(|(pod, host)| evict(trial, pod, host));
    let rejections = tokio::time::timeout(EVICT_LIMIT, try_join_all(all))
        .await
        .context("the drains did not finish")??;
    ensure!(
        rejections.iter().any(|rejections| *rejections > 0),
        "the budget allowed all evictions at the same time"
    );
    Ok(())
}

/// Evicts a Pod from a Kubernetes node, and waits until it is gone from there. Returns how often
/// the budget rejected the eviction.
async fn evict(trial: &Trial, pod: &str, host: &str) -> anyhow::Result<u32> {
    const BETWEEN: Duration = Duration::from_secs(1);
    let pods = trial.chat.namespace.api::<Pod>();
    let mut rejections = 0;
    loop {
        match pods.evict(pod, &EvictParams::default()).await {
            Ok(_) => break,
            Err(kube::Error::Api(rejected)) if rejected.code == 429 => {
                rejections += 1;
                tokio::time::sleep(BETWEEN).await;
            }
            Err(kube::Error::Api(rejected)) if rejected.code == 404 => break,
            Err(error) => return Err(error.into()),
        }
    }
    let away = |seen: Option<&Pod>| {
        let spec = seen.and_then(|pod| pod.spec.as_ref());
        spec.is_none_or(|spec| spec.node_name.as_deref() != Some(host))
    };
    until_any(&pods, pod, "to be on another node", REPLACE_LIMIT, away).await?;
    Ok(rejections)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn member_on_lost_node_is_replaced() -> anyhow::Result<()> {
    let test = "a permanently lost Kubernetes node";
    let spec = json!({"topology": {"spread": "Preferred"}});
    Test::new(test, spec, Kind::Failure)
        .disrupts_nodes()
        .run(async |trial| {
            let Some(bed) = &trial.bed else {
                skip(format!(
                    "{test}: this needs the Kubernetes nodes of the test bed"
                ));
                return Ok(());
            };
            // Only now, so that the faults of other tests have replaced no member.
            let soon =
                json!({"failureReplacement": {"after": "30s"}, "topology": {"repair": true}});
            let before = trial.chat.becomes(soon).await?;
            let replacing = async {
                bed.node(3, Fault::PowerOff).await?;
                let other = |seen: &ImCluster| is_ready(seen) && ids(seen) != ids(&before);
                let what = "to be Ready with another node";
                let replaced = trial.chat.until(what, REPLACE_LIMIT, other).await;
                bed.node(3, Fault::PowerOn).await?;
                replaced?;
                wait_recovered(trial).await?;
                // The new member shares a zone, until the third one is back.
                let is_spread = |seen: &ImCluster| is_ready(seen) && is(seen, "Spread", "True");
                trial
                    .chat
                    .until("to be spread again", REPLACE_LIMIT, is_spread)
                    .await
                    .map(drop)
            };
            while_operators_are_killed("a Kubernetes node is lost", FAULT_SHORTEST, replacing).await
        })
        .await
}

/// The operator and the API server are down for a minute, and a Kubernetes node fails meanwhile.
/// The other members elect leaders and serve clients without them.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn clients_can_chat_when_api_server_is_down() -> anyhow::Result<()> {
    const AWAY: Duration = Duration::from_secs(60);
    let test = "the API server is away";
    Test::new(test, json!({}), Kind::Failure)
        .disrupts_api_server()
        .run(async |trial| {
            let Some(bed) = &trial.bed else {
                skip(format!(
                    "{test}: this needs the Kubernetes nodes of the test bed"
                ));
                return Ok(());
            };
            bed.api_server(false).await?;
            let powered_off = bed.node(3, Fault::PowerOff).await;
            let check_progress = tokio::time::timeout(AWAY, async {
                loop {
                    trial.check_progress().await?;
                }
            });
            let outcome: Result<anyhow::Result<()>, _> = check_progress.await;
            bed.node(3, Fault::PowerOn).await?;
            bed.api_server(true).await?;
            powered_off?;
            ensure!(outcome.is_err(), "clients could not chat: {outcome:?}");
            wait_recovered(trial).await?;
            // The operator works again.
            let larger = json!({"storage": {"size": "2Gi"}});
            trial.chat.becomes(larger).await?;
            Ok(())
        })
        .await
}

/// A whole zone is closed. No data is lost, and its member returns when the zone is opened.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn member_returns_when_closed_zone_opens() -> anyhow::Result<()> {
    let test = "a zone is closed";
    Test::new(test, json!({}), Kind::Failure)
        .disrupts_nodes()
        .run(async |trial| {
            let hosts = hosts(trial).await?;
            let (member, host) = hosts
                .iter()
                .find(|(_, host)| host != "node1")
                .context("no member is on another node than node1")?;
            let nodes = Api::<Node>::all(trial.cluster.client.clone());
            let taint =
                json!({"key": "carillon.test/closed", "value": "yes", "effect": "NoExecute"});
            let taints = |taints| Patch::Merge(json!({"spec": {"taints": taints}}));
            let parameters = PatchParams::default();
            nodes
                .patch(host, &parameters, &taints(json!([taint])))
                .await?;
            let pods = trial.chat.namespace.api::<Pod>();
            let waits = |seen: &Pod| {
                let phase = seen
                    .status
                    .as_ref()
                    .and_then(|status| status.phase.as_deref());
                seen.metadata.deletion_timestamp.is_none() && phase == Some("Pending")
            };
            let closing = async {
                let waiting = until(&pods, member, "to wait for its zone", HEAL_LIMIT, waits).await;
                let gone_on = trial.check_progress().await;
                nodes.patch(host, &parameters, &taints(json!(null))).await?;
                waiting?;
                gone_on?;
                wait_recovered(trial).await
            };
            while_operators_are_killed("a zone is closed and opened", FAULT_SHORTEST, closing).await
        })
        .await
}
