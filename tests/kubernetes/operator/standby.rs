//! A standby cluster in another region: it serves reads of new messages, can be upgraded like any
//! cluster, and takes over in a switchover through the resources. A second one fails over.

use std::env;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use carillon_crds::ImCluster;
use carillon_crds::cluster::RoleStatus;
use carillon_e2e::chat::{ChatCluster, Kind, NAME, READY_LIMIT, Test, is_ready, message, reason};
use carillon_proto::v1;
use carillon_tests::access::Chat;
use carillon_tests::harness::skip;
use carillon_tests::rpc;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use tonic::Code;

use crate::command::command;
use crate::problems::reports_problem;
use crate::rolling_update::second_image;

pub const ANN: &str = "standby-ann";
const BEA: &str = "standby-bea";
/// Time limit until the standby has a new message.
const FOLLOW_LIMIT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const CREDENTIALS: &str = "object-store";

/// Returns the settings of the object store.
pub fn backups(endpoint: &str) -> Value {
    json!({"endpoint": endpoint, "region": "us-east-1", "secret": {"name": CREDENTIALS}})
}

pub fn credentials() -> Value {
    json!({
        "metadata": {"name": CREDENTIALS},
        "stringData": {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"},
    })
}

pub async fn client(chat: &ChatCluster) -> anyhow::Result<Chat> {
    let target = chat.access().await?.target(&chat.address().await?)?;
    Ok(target.chat())
}

pub fn said(text: &str) -> v1::SendMessageRequest {
    rpc::send_request(&rpc::direct_id(ANN, BEA), text, rpc::text(text))
}

/// Waits until a user can read a message on this cluster.
pub async fn reads(chat: &ChatCluster, text: &str) -> anyhow::Result<()> {
    let deadline = Instant::now() + FOLLOW_LIMIT;
    let mut client = client(chat).await?;
    loop {
        let wanted = v1::ListMessagesRequest {
            conversation_id: rpc::direct_id(ANN, BEA),
            page_size: 100,
            ..Default::default()
        };
        let read = client.list_messages(rpc::as_user(BEA, wanted)).await;
        let is_there = read.as_ref().is_ok_and(|page| {
            let mut all = page.get_ref().messages.iter();
            all.any(|message| message.client_message_id == text)
        });
        if is_there {
            return Ok(());
        }
        ensure!(
            Instant::now() < deadline,
            "{text} is not in the cluster: {read:?}"
        );
        sleep(POLL_INTERVAL).await;
    }
}

/// Changes the Secret so that the store fails. The store of the tests accepts any key, so this sets
/// another address.
async fn break_credentials(chat: &ChatCluster) -> anyhow::Result<()> {
    let (secrets, pods) = (chat.namespace.api::<Secret>(), chat.namespace.api::<Pod>());
    let parameters = PatchParams::default();
    let wrong = Patch::Merge(json!({"stringData": {"AWS_ENDPOINT": "http://127.0.0.1:1"}}));
    secrets.patch(CREDENTIALS, &parameters, &wrong).await?;
    // After a change of a Pod, the kubelet updates its files at once.
    let changed = Patch::Merge(json!({"metadata": {"annotations": {"changed": "true"}}}));
    pods.patch("chat-0", &parameters, &changed).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn standby_serves_reads_upgrades_and_can_be_promoted() -> anyhow::Result<()> {
    let test = "a standby";
    let Ok(endpoint) = env::var("CARILLON_S3") else {
        skip(format!("{test}: CARILLON_S3 is not set"));
        return Ok(());
    };
    let store = format!("s3://chat/{:08x}", rand::random::<u32>());
    let mut archived = backups(&endpoint);
    archived["logArchive"] = json!({"store": store, "interval": "1s"});
    let spec = json!({"nodes": 1, "replicationFactor": 1, "backups": archived});
    Test::new(test, spec, Kind::Failure)
        .long(4)
        .with_secret(credentials())
        .run(async |trial| {
            let spec = json!({
                "backups": backups(&endpoint),
                "restore": {"store": store},
                "role": "Standby",
            });
            let standby =
                ChatCluster::create_with(&trial.cluster, "standby", &spec, vec![credentials()]);
            let standby = standby.await?;
            let seen = standby.ready().await?;
            ensure!(reason(&seen) == "Standby", "{}", message(&seen, "Ready"));
            let mut here = client(&trial.chat).await?;
            here.send_message(rpc::as_user(ANN, said("here"))).await?;
            reads(&standby, "here").await?;
            let is_recoverable =
                |seen: &ImCluster| seen.status.iter().any(|status| status.backups.is_some());
            trial
                .chat
                .until("to report its log archive", FOLLOW_LIMIT, is_recoverable)
                .await?;
            let mut there = client(&standby).await?;
            let rejected = there.send_message(rpc::as_user(ANN, said("there"))).await;
            rpc::assert_rejected(rejected, Code::Unavailable, "STANDBY");

            standby.becomes(json!({"image": second_image()?})).await?;
            here.send_message(rpc::as_user(ANN, said("later"))).await?;
            reads(&standby, "later").await?;

            let seen = standby.ready().await?;
            let progress = seen.status.and_then(|status| status.standby);
            let lag_s = progress.context("no status.standby")?.lag_seconds;
            ensure!(lag_s.is_some(), "the status has no lag");

            let mut promote = command()?;
            promote.args(["kubernetes", "--namespace", &standby.namespace.name]);
            let promoted = promote.args(["promote", NAME]).output().await?;
            ensure!(promoted.status.success(), "{promoted:?}");
            let waits = |seen: &_| reason(seen) == "ChangingRole";
            standby
                .until("to wait for its source", READY_LIMIT, waits)
                .await?;
            here.send_message(rpc::as_user(ANN, said("last"))).await?;
            trial.chat.change(json!({"role": "Standby"})).await?;
            let is_cluster = |seen: &_| is_ready(seen) && reason(seen) == "AsExpected";
            standby
                .until("to be promoted", READY_LIMIT, is_cluster)
                .await?;
            reads(&standby, "last").await?;
            let sent = there.send_message(rpc::as_user(ANN, said("there"))).await;
            sent.context("the promoted cluster rejected a message")?;
            let is_replaced = |seen: &ImCluster| {
                let role = seen.status.as_ref().and_then(|status| status.role);
                role == Some(RoleStatus::Replaced)
            };
            trial
                .chat
                .until("to be replaced", READY_LIMIT, is_replaced)
                .await?;
            standby.remove().await?;

            // The trial ends with a check of the source, so that must accept writes again.
            trial.chat.change(json!({"role": "Primary"})).await?;
            let is_stalled = |seen: &_| reason(seen) == "WrongRole";
            trial
                .chat
                .until("to stay demoted", READY_LIMIT, is_stalled)
                .await?;
            let mut resume = command()?;
            resume.args(["kubernetes", "--namespace", &trial.chat.namespace.name]);
            resume.args(["admin", NAME, "demote", "--cancel", "--force"]);
            let rejected = resume.output().await?;
            let error = String::from_utf8_lossy(&rejected.stderr);
            ensure!(
                !rejected.status.success() && error.contains("has replaced this one"),
                "{rejected:?}"
            );
            let resumed = resume.arg("--standby-deleted").output().await?;
            ensure!(resumed.status.success(), "{resumed:?}");

            // A failover does not wait for the source, which stops when it reads the claim.
            trial.chat.ready().await?;
            let mut small = spec.clone();
            (small["nodes"], small["replicationFactor"]) = (json!(1), json!(1));
            let second =
                ChatCluster::create_with(&trial.cluster, "failover", &small, vec![credentials()]);
            let second = second.await?;
            second.ready().await?;
            reads(&second, "last").await?;
            let seen = second.becomes(json!({"role": "PrimaryByFailover"})).await?;
            ensure!(reason(&seen) == "AsExpected", "{}", message(&seen, "Ready"));
            let mut there = client(&second).await?;
            let sent = there.send_message(rpc::as_user(ANN, said("failed"))).await;
            sent.context("the cluster rejected a message after its failover")?;
            trial
                .chat
                .until("to be replaced again", READY_LIMIT, is_replaced)
                .await?;
            second.remove().await?;
            let resumed = resume.output().await?;
            ensure!(resumed.status.success(), "{resumed:?}");

            // The node reads the changed Secret without a restart, and keeps the working settings.
            break_credentials(&trial.chat).await?;
            reports_problem(&trial.chat, "CredentialReloadFailed").await?;
            trial.chat.ready().await.map(drop)
        })
        .await
}
