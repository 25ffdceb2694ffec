//! Hibernation, and deletion of a cluster with and without its data.

use std::env;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use carillon_crds::ImCluster;
use carillon_e2e::chat::{ChatCluster, NAME, READY_LIMIT, is, message, reason, spec};
use carillon_e2e::{Cluster, Order, turn, until, until_gone};
use carillon_proto::v1;
use carillon_proto::v1::list_messages_request::Start;
use carillon_tests::harness::skip;
use carillon_tests::rpc;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt as _;
use kube::api::{DeleteParams, Patch, PatchParams};
use serde_json::json;
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use crate::command::command;
use crate::problems::{has_problem, reports_problem};
use crate::standby::{backups, client, credentials};

const GONE_LIMIT: Duration = Duration::from_secs(150);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const SOME_MESSAGES: u64 = 60;
const PROGRESS_LIMIT: Duration = Duration::from_secs(60);
const RELEASE: &str = env!("CARGO_PKG_VERSION");
/// A conversation with messages from September 2020.
const OLD_POSTS: &str = "posts:al";
const OLD_MESSAGES: i64 = 200;
const FIRST_SENT_AT_MS: i64 = 1_600_000_000_000;
const CLAIM: &str = "data-chat-0";
/// The Secret with the key of APNs.
const PUSH_SECRET: &str = "chat-push";
/// The script of docs/kubernetes/reattach.md, from this package's directory, where cargo runs the
/// tests.
const REATTACH: &str = "../../docs/examples/kubernetes/volumes/reattach.sh";

async fn run(command: &mut Command) -> anyhow::Result<()> {
    let output = command.output().await;
    let output = output.with_context(|| format!("cannot run {command:?}"))?;
    let [stdout, stderr] =
        [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    ensure!(output.status.success(), "{command:?}: {stdout}{stderr}");
    Ok(())
}

/// Runs `carillon kubernetes VERB chat --wait`, and returns the cluster after it.
async fn carillon(chat: &ChatCluster, verb: &str) -> anyhow::Result<ImCluster> {
    let mut command = command()?;
    command.args(["kubernetes", "--namespace", &chat.namespace.name]);
    run(command.args([verb, NAME, "--wait", "--timeout", "300"])).await?;
    chat.ready().await
}

async fn set_reclaim_policy(volume: &str, policy: &str) -> anyhow::Result<()> {
    let patch = json!({"spec": {"persistentVolumeReclaimPolicy": policy}}).to_string();
    let arguments = ["patch", "persistentvolume", volume, "--patch", &patch];
    run(Command::new("kubectl").args(arguments)).await
}

/// Waits until the claim has this value of the label `team`.
async fn claim_has_team(chat: &ChatCluster, team: Option<&str>) -> anyhow::Result<()> {
    let has =
        |claim: &PersistentVolumeClaim| claim.labels().get("team").map(String::as_str) == team;
    let (claims, what) = (chat.namespace.api(), format!("to have the team {team:?}"));
    until(&claims, CLAIM, &what, PROGRESS_LIMIT, has)
        .await
        .map(drop)
}

async fn hibernates_and_wakes(chat: &ChatCluster) -> anyhow::Result<()> {
    let identities = |seen: &ImCluster| -> Vec<_> {
        let members = seen.status.iter().flat_map(|status| &status.members);
        members
            .map(|member| (member.name.clone(), member.node_id))
            .collect()
    };
    let before = identities(&chat.ready().await?);
    let asleep = carillon(chat, "hibernate").await?;
    ensure!(
        reason(&asleep) == "Hibernated"
            && is(&asleep, "Hibernated", "True")
            && is(&asleep, "Degraded", "False"),
        "{:?}",
        asleep.status
    );
    ensure!(chat.pods().await?.is_empty(), "a Pod remains");
    let budgets = chat.namespace.api::<PodDisruptionBudget>();
    until_gone(&budgets, NAME, PROGRESS_LIMIT).await?;

    // The operator still manages certificates and claims.
    let secrets = chat.namespace.api::<Secret>();
    secrets
        .delete("chat-1-tls", &DeleteParams::default())
        .await?;
    chat.change(json!({"storage": {"labels": {"team": "night"}}}))
        .await?;
    claim_has_team(chat, Some("night")).await?;

    let awake = carillon(chat, "wake").await?;
    ensure!(identities(&awake) == before, "{:?}", awake.status);
    ensure!(is(&awake, "Hibernated", "False"), "{:?}", awake.status);
    until(&budgets, NAME, "to exist again", PROGRESS_LIMIT, |_| true)
        .await
        .map(drop)
}

/// Creates a Service that is not the operator's, so it stays when the cluster is deleted.
async fn own_service(chat: &ChatCluster) -> anyhow::Result<String> {
    const SERVICE: &str = "own";
    let service = json!({
        "metadata": {"name": SERVICE},
        "spec": {
            "selector": {"carillon.dev/cluster": NAME},
            "ports": [{"name": "client", "port": 7400}],
        },
    });
    chat.namespace.create::<Service>(service).await?;
    chat.address_of(SERVICE).await
}

async fn deleted(chat: &ChatCluster) -> anyhow::Result<()> {
    let all = chat.namespace.api::<ImCluster>();
    let deadline = Instant::now() + GONE_LIMIT;
    while let Err(error) = all.delete(NAME, &DeleteParams::default()).await {
        let must_wait = error.to_string().contains("Retain is not in effect yet");
        ensure!(must_wait && Instant::now() < deadline, "{error}");
        sleep(POLL_INTERVAL).await;
    }
    until_gone(&all, NAME, GONE_LIMIT).await?;
    let pods = chat.namespace.api::<Pod>();
    for pod in chat.pods().await? {
        let name = pod.metadata.name.unwrap_or_default();
        until_gone(&pods, &name, GONE_LIMIT).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn recreated_cluster_reuses_retained_volumes() -> anyhow::Result<()> {
    let test = "a deleted cluster";
    let _turn = turn(3, Order::Normal).await?;
    let Some(cluster) = Cluster::with_operators(test).await? else {
        return Ok(());
    };
    let hosts = json!({"zoneKey": "kubernetes.io/hostname"});
    let retain = json!({"deletionPolicy": "Retain", "topology": hosts});
    let storage = json!({"labels": {"team": "day"}});
    let delete = json!({"deletionPolicy": "Delete", "topology": hosts, "storage": storage});
    let chat = ChatCluster::create(&cluster, "retain", &delete).await?;
    let before = chat.ready().await?.status.context("no status")?;
    let load = chat.load(own_service(&chat).await?).await?;
    claim_has_team(&chat, Some("day")).await?;
    hibernates_and_wakes(&chat).await?;
    // The deletion follows before the operator has seen the new policy.
    chat.change(retain.clone()).await?;
    deleted(&chat).await?;
    chat.apply(&spec(&retain)?).await?;
    let after = chat.ready().await?.status.context("no status")?;
    ensure!(
        after.cluster_id == before.cluster_id,
        "the new cluster has another id"
    );
    claim_has_team(&chat, None).await?;
    // The clients have tried to send all the time, and trust the new cluster.
    load.wait_acknowledged(SOME_MESSAGES, PROGRESS_LIMIT)
        .await?;
    let (report, sends) = chat.check(load).await?;
    println!("{test}: {report}; {sends}");
    chat.remove().await
}

/// Imports old messages, and moves them to the cold tier.
async fn offload_old_posts(chat: &ChatCluster) -> anyhow::Result<()> {
    let messages = (1..=OLD_MESSAGES).map(|number| v1::ImportedMessage {
        sender_id: "al".to_owned(),
        client_message_id: format!("old{number}"),
        content: Some(rpc::text("old")),
        sent_at_ms: FIRST_SENT_AT_MS + number,
        ..Default::default()
    });
    let request = v1::ImportMessagesRequest {
        conversation_id: OLD_POSTS.to_owned(),
        first_seq: 1,
        messages: messages.collect(),
    };
    let target = chat.access().await?.target(&chat.address().await?)?;
    target.backend().import_messages(request).await?;
    let mut offload = command()?;
    offload.args(["kubernetes", "--namespace", &chat.namespace.name]);
    offload.args(["admin", NAME, "offload", OLD_POSTS]);
    // Messages are offloaded only after their delivery.
    let deadline = Instant::now() + PROGRESS_LIMIT;
    loop {
        let output = offload.output().await?;
        if String::from_utf8_lossy(&output.stdout).contains("messages to the cold tier") {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "{output:?}");
        sleep(POLL_INTERVAL).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn spec_that_contradicts_retained_volumes_stalls_until_corrected() -> anyhow::Result<()> {
    let test = "a spec that contradicts the data";
    let Ok(endpoint) = env::var("CARILLON_S3") else {
        skip(format!("{test}: CARILLON_S3 is not set"));
        return Ok(());
    };
    let _turn = turn(1, Order::Normal).await?;
    let Some(cluster) = Cluster::with_operators(test).await? else {
        return Ok(());
    };
    let store = format!("s3://chat/{:08x}", rand::random::<u32>());
    let mut cold = backups(&endpoint);
    cold["store"] = json!(store);
    let small = json!({"nodes": 1, "replicationFactor": 1, "deletionPolicy": "Retain"});
    let (mut right, mut wrong) = (small.clone(), small);
    right["cold"] = cold.clone();
    wrong["restore"] = json!({"store": "s3://chat/backups"});
    let chat = ChatCluster::create_with(&cluster, "mismatch", &right, vec![credentials()]).await?;
    let before = chat.ready().await?.status.context("no status")?;
    offload_old_posts(&chat).await?;
    deleted(&chat).await?;

    let stalls = async |said: &str| {
        let is_stalled = |seen: &ImCluster| {
            reason(seen) == "DataMismatch"
                && is(seen, "Stalled", "True")
                && message(seen, "Stalled").contains(said)
        };
        chat.until(said, READY_LIMIT, is_stalled).await
    };
    chat.apply(&spec(&wrong)?).await?;
    stalls("spec.restore.replacesCluster").await?;
    chat.change(json!({"restore": null})).await?;
    stalls(&format!("set cold.store to {store}")).await?;
    let corrected = json!({"cold": cold, "deletionPolicy": "Delete"});
    let after = chat.becomes(corrected).await?.status.context("no status")?;
    ensure!(after.cluster_id == before.cluster_id, "{after:?}");
    let oldest = rpc::list_request(OLD_POSTS, Some(Start::AfterSeq(0)));
    let mut al = client(&chat).await?;
    let page = al.list_messages(rpc::as_user("al", oldest)).await?;
    let first = page.get_ref().messages.first();
    ensure!(first.is_some_and(|one| one.content().is_some()), "{page:?}");
    chat.remove().await
}

/// The wrong key of APNs is a problem, until the running member reloads it from its Secret.
async fn push_key_is_reported_and_reloaded(chat: &ChatCluster) -> anyhow::Result<()> {
    const KIND: &str = "PushKeyInvalid";
    let pods = chat.namespace.api::<Pod>();
    let containers = |pod: Pod| -> Vec<_> {
        let all = pod.status.and_then(|status| status.container_statuses);
        let all = all.into_iter().flatten();
        all.map(|container| container.container_id).collect()
    };
    reports_problem(chat, KIND).await?;
    let before = containers(pods.get("chat-0").await?);
    // APNs and VAPID have the same kind of key.
    let secrets = chat.namespace.api::<Secret>();
    let vapid = secrets.get("chat-vapid").await?.data.unwrap_or_default();
    let key = vapid.get("vapid.pem").context("no VAPID key")?;
    let patch = Patch::Merge(json!({"data": {"apns.p8": key}}));
    secrets
        .patch(PUSH_SECRET, &PatchParams::default(), &patch)
        .await?;
    let is_mended = |seen: &ImCluster| is(seen, "Available", "True") && !has_problem(seen, KIND);
    chat.until("to use the new key", READY_LIMIT, is_mended)
        .await?;
    let after = containers(pods.get("chat-0").await?);
    ensure!(after == before, "the member has restarted");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn orphaned_cluster_is_adopted_and_deleted_cluster_leaves_no_objects() -> anyhow::Result<()> {
    let test = "a cluster deleted with its data";
    let _turn = turn(1, Order::Normal).await?;
    let Some(cluster) = Cluster::with_operators(test).await? else {
        return Ok(());
    };
    // The image has another release.
    let (series, _) = RELEASE.rsplit_once('.').context("no patch number")?;
    let key = json!({"name": PUSH_SECRET, "key": "apns.p8"});
    let apns = json!({"key": key, "keyId": "ABCDE12345", "teamId": "FGHIJ67890"});
    let wanted = json!({
        "nodes": 1,
        "replicationFactor": 1,
        "shards": 2,
        "version": format!("{series}.9999"),
        "podTemplate": {"serviceAccountName": "default"},
        "push": {
            "web": {"subject": "mailto:ops@example.com"},
            "apps": [{"id": "com.example.chat", "apns": apns}],
        },
    });
    let wrong = json!({"metadata": {"name": PUSH_SECRET}, "stringData": {"apns.p8": "no key"}});
    let chat = ChatCluster::create_with(&cluster, "deleted", &wanted, vec![wrong]).await?;
    chat.ready().await?;
    push_key_is_reported_and_reloaded(&chat).await?;
    let pods = chat.namespace.api::<Pod>();
    let before = pods.get("chat-0").await?;
    let secrets = chat.namespace.api::<Secret>();
    let vapid_key = secrets.get("chat-vapid").await?.data;
    let all = chat.namespace.api::<ImCluster>();
    all.delete(NAME, &DeleteParams::orphan()).await?;
    until_gone(&all, NAME, GONE_LIMIT).await?;
    chat.apply(&spec(&wanted)?).await?;
    let owner = chat.ready().await?;
    let after = pods.get("chat-0").await?;
    ensure!(after.uid() == before.uid(), "the orphaned Pod was replaced");
    let owners = after.owner_references().iter();
    ensure!(
        owners.map(|owner| &owner.uid).eq(&owner.metadata.uid),
        "the Pod was not adopted"
    );
    let kept = secrets.get("chat-vapid").await?.data;
    ensure!(kept == vapid_key, "the VAPID key was replaced");
    let account = after.spec.and_then(|spec| spec.service_account_name);
    ensure!(account.as_deref() == Some("default"), "{account:?}");
    let status = owner.status.context("no status")?;
    let version = status.current_version.as_deref();
    ensure!(version == Some(RELEASE), "{status:?}");

    let claims = chat.namespace.api::<PersistentVolumeClaim>();
    let volume = claims.get(CLAIM).await?.spec;
    let volume = volume.and_then(|spec| spec.volume_name);
    let volume = volume.context("the claim has no volume")?;
    set_reclaim_policy(&volume, "Retain").await?;
    deleted(&chat).await?;
    until_gone(&claims, CLAIM, GONE_LIMIT).await?;
    until_gone(&secrets, "chat-ca", GONE_LIMIT).await?;
    until_gone(&secrets, "chat-vapid", GONE_LIMIT).await?;
    until_gone(&chat.namespace.api::<Service>(), "chat-client", GONE_LIMIT).await?;

    // Only the PersistentVolume is left.
    let released = [
        "--for",
        "jsonpath={.status.phase}=Released",
        "--timeout",
        "2m",
    ];
    run(Command::new("kubectl")
        .args(["wait", "persistentvolume", &volume])
        .args(released))
    .await?;
    run(Command::new(REATTACH).arg(&volume)).await?;
    chat.apply(&spec(&wanted)?).await?;
    let reattached = chat.ready().await?.status.context("no status")?;
    ensure!(reattached.cluster_id == status.cluster_id, "{reattached:?}");
    set_reclaim_policy(&volume, "Delete").await?;
    chat.remove().await
}
