//! Changes that restart all members one by one.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use carillon_crds::ImCluster;
use carillon_e2e::chat::{
    ChatCluster, Kind, NAME, Test, Trial, image, is, is_ready, message, reason,
};
use carillon_e2e::{
    Cluster, Order, is_running, restart_operators, turn, until, while_operators_are_killed,
};
use carillon_proto::{USER_METADATA_KEY, v1};
use carillon_tests::harness::{http, skip};
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{DeleteParams, Patch, PatchParams};
use serde_json::json;

use crate::connections::{
    CANARY_USER, check_canary, check_no_canary, check_public_services, per_member,
};
use crate::progress::{evict, fresh_status, narrated, say, status_of, while_status_holds};

/// Time limit until the first member has restarted.
const STEP_LIMIT: Duration = Duration::from_secs(150);
/// How long the operator observes the first changed member.
const SOAK_S: u64 = 8;
/// Minimum time for the restart of one member.
const RESTART_SHORTEST: Duration = Duration::from_secs(3);
/// Minimum time for the restart of all members.
const ROLLING_UPDATE_SHORTEST: Duration = Duration::from_secs(10);
/// Time limit until a deleted object is recreated.
const RESTORE_LIMIT: Duration = Duration::from_secs(90);
/// Twice the time that kubelets need to copy a Secret to its Pods, and a reserve.
const ROTATION_LIMIT: Duration = Duration::from_secs(420);
const SOME_MESSAGES: u64 = 60;
const PROGRESS_LIMIT: Duration = Duration::from_secs(60);
/// Time limit until a node uses a renewed certificate. A kubelet checks Secrets once a minute.
const RELOAD_LIMIT: Duration = Duration::from_secs(180);
/// Interval between two checks of the certificate.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for one check.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
/// Time in which no further change may happen.
const QUIET: Duration = Duration::from_secs(15);

fn updated(seen: &ImCluster) -> u32 {
    seen.status
        .as_ref()
        .map_or(0, |status| status.updated_nodes)
}

/// Returns the name of the second image, which has the same program.
pub fn second_image() -> anyhow::Result<String> {
    let name = std::env::var("CARILLON_SECOND_NODE_IMAGE");
    name.context("CARILLON_SECOND_NODE_IMAGE is not set; run `make e2e`")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn upgrade_can_be_paused_resumed_and_rolled_back() -> anyhow::Result<()> {
    let test = "an upgrade";
    Test::new(test, json!({"service": per_member()}), Kind::Planned)
        // Twenty messages a second, so that some are in flight at each restart. That is more than
        // twice the usual load, so the three members take the room of six.
        .long(6)
        .with_load(|load| load.send_interval = Duration::from_millis(500))
        .run(async |trial| {
            let chat = &trial.chat;
            check_public_services(chat, &["chat-0", "chat-1", "chat-2"]).await?;
            let begins = async {
                let change = json!({"image": second_image()?, "service": {"perMember": null}});
                chat.change(change).await?;
                let one = |seen: &ImCluster| updated(seen) == 1;
                chat.until("one member to be updated", STEP_LIMIT, one)
                    .await
            };
            while_operators_are_killed("an upgrade begins", RESTART_SHORTEST, begins).await?;
            chat.change(json!({"updateStrategy": {"paused": true}}))
                .await?;
            chat.until("to be paused", STEP_LIMIT, |seen| {
                reason(seen) == "RolloutPaused"
            })
            .await?;
            trial.check_progress().await?;
            tokio::time::sleep(QUIET).await;
            let seen = chat.until("a status", STEP_LIMIT, |_| true).await?;
            ensure!(
                updated(&seen) <= 2,
                "the rollout continued while it was paused"
            );
            ensure!(
                !is(&seen, "Ready", "True"),
                "the cluster is Ready before all members are updated"
            );
            let resumed = chat.becomes(json!({"updateStrategy": {"paused": false}}));
            let seen =
                while_operators_are_killed("the upgrade continues", RESTART_SHORTEST, resumed)
                    .await?;
            ensure!(updated(&seen) == 3, "{:?}", seen.status);
            check_public_services(chat, &[]).await?;
            let back = chat.becomes(json!({"image": image()?}));
            while_operators_are_killed("the upgrade is rolled back", ROLLING_UPDATE_SHORTEST, back)
                .await?;
            Ok(())
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn preflight_stops_invalid_specs_and_canary_soaks_valid_one() -> anyhow::Result<()> {
    let test = "specs that nodes reject";
    let short_soak = json!({"canary": {"soak": SOAK_S.to_string() + "s"}});
    let spec = json!({"updateStrategy": short_soak, "service": per_member()});
    const SECRET: &str = "carillon_pasted-by-mistake";
    Test::new(test, spec, Kind::Planned)
        .long(3)
        .with_secret(json!({"metadata": {"name": "pasted"}, "stringData": {"jwks": format!("{{\"keys\": {SECRET:?}}}")}}))
        .run(async |trial| {
            let chat = &trial.chat;
            let before = pod_uids(chat).await?;
            let filter = |filter| json!({"config": {"logging": {"filter": filter}}});
            let sidecar = |image: &str| {
                let security = json!({"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}});
                let command = ["sh", "-c", "trap exit TERM; sleep 3600 & wait"];
                let log = json!({"name": "log", "image": image, "command": command, "securityContext": security});
                json!({"podTemplate": {"sidecars": [log]}})
            };
            for (wrong, said, right) in [
                (json!({"image": "carillon.test/nothing:1"}), "ImagePull", json!({"image": image()?})),
                (sidecar("carillon.test/nothing:1"), "of the container log", json!({"podTemplate": null})),
                (filter(json!("not=a=filter")), "logging.filter", filter(json!(null))),
                (
                    json!({"auth": {"jwks": {"name": "pasted", "key": "jwks"}}}),
                    "not a JSON Web Key Set",
                    json!({"auth": {"jwks": null}}),
                ),
            ] {
                chat.change(wrong).await?;
                let is_rejected = |seen: &ImCluster| {
                    reason(seen) == "PreflightFailed" && message(seen, "Ready").contains(said)
                };
                let seen = chat.until(said, STEP_LIMIT, is_rejected).await?;
                let message = message(&seen, "Ready");
                println!("{message}");
                ensure!(is(&seen, "Stalled", "True") && !message.contains(SECRET), "{message}");
                chat.becomes(right).await?;
            }
            ensure!(pod_uids(chat).await? == before, "a member has restarted");
            // A Pod that dies meanwhile does not get the rejected spec.
            chat.change(filter(json!("not=a=filter"))).await?;
            chat.until("to be Stalled", STEP_LIMIT, |seen| is(seen, "Stalled", "True")).await?;
            restart_pod(chat, "chat-1").await?;
            // With a valid setting, the operator observes the first member before it restarts the
            // others.
            let began = Instant::now();
            let mut valid = sidecar(&Cluster::tools_image());
            valid["config"] = filter(json!("info"))["config"].take();
            // This soak outlasts the test, so the canary ends only if the operator clears it.
            valid["updateStrategy"] = json!({"canary": {"soak": "1h", "users": [CANARY_USER]}});
            let changes = async {
                chat.change(valid).await?;
                check_canary(trial).await?;
                chat.becomes(json!({"updateStrategy": short_soak})).await
            };
            while_operators_are_killed("a canary soaks", ROLLING_UPDATE_SHORTEST, changes).await?;
            let took = began.elapsed();
            ensure!(
                took.as_secs() > SOAK_S,
                "the operator did not observe the canary: the rollout took {took:?}"
            );
            check_no_canary(trial).await
        })
        .await
}

/// The first changed member is ready, and answers some calls with errors.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn harmless_failing_image_stops_at_canary_and_reaches_no_other_member() -> anyhow::Result<()>
{
    let test = "an image that fails its clients";
    let Ok(faulty) = std::env::var("CARILLON_FAULTY_NODE_IMAGE") else {
        skip(format!("{test}: CARILLON_FAULTY_NODE_IMAGE is not set"));
        return Ok(());
    };
    let spec = json!({"updateStrategy": {"canary": {"soak": "60s"}}});
    Test::new(test, spec, Kind::Planned)
        .long(3)
        .run(async |trial| {
            let chat = &trial.chat;
            chat.change(json!({"image": faulty})).await?;
            let one = |seen: &ImCluster| updated(seen) == 1;
            let seen = chat
                .until("one member to be updated", STEP_LIMIT, one)
                .await?;
            let mut members = seen.status.into_iter().flat_map(|status| status.members);
            let canary = members.find(|member| member.updated);
            let canary = canary.context("no member is updated")?.name;
            let failed =
                |seen: &ImCluster| reason(seen) == "CanaryFailed" && is(seen, "Available", "True");
            let seen = tokio::select! {
                seen = chat.until("to report the failed canary", STEP_LIMIT, failed) => seen?,
                error = call_until_success(chat, &faulty) => return error,
            };
            println!("{}", message(&seen, "Ready"));
            ensure!(
                updated(&seen) <= 1,
                "the rollout continued after the failure: {:?}",
                seen.status
            );
            let keeps_verdict = |seen: &ImCluster| {
                let rollout = &status_of(seen)["rollout"];
                let is_open = rollout["verdict"] == "Pending" || rollout["verdict"] == "Passed";
                ensure!(!is_open, "the failure is no longer recorded: {rollout}");
                Ok(())
            };
            let disturbing = disturb_failed_rollout(trial, &canary);
            narrated(chat, while_status_holds(chat, keeps_verdict, disturbing)).await?;
            chat.becomes(json!({"image": image()?})).await?;
            Ok(())
        })
        .await
}

/// An eviction, a new operator and a new Pod of the canary must not continue a failed rollout.
async fn disturb_failed_rollout(trial: &Trial, canary: &str) -> anyhow::Result<()> {
    let (chat, stable) = (&trial.chat, image()?);
    let pods = chat.namespace.api::<Pod>();
    let mut others = vec!["chat-0", "chat-1", "chat-2"];
    others.retain(|member| *member != canary);
    let check = async |after: &str| {
        say(chat, format!("checking the members after {after}"));
        for member in &others {
            let pod = json!(pods.get(member).await?);
            let image = &pod["spec"]["containers"][0]["image"];
            ensure!(*image == stable, "{member} has {image} after {after}");
        }
        fresh_status(chat, STEP_LIMIT).await?;
        let is_failed = |seen: &ImCluster| {
            let status = status_of(seen);
            reason(seen) == "CanaryFailed"
                && status["rollout"]["verdict"] == "Failed"
                && status["readyNodes"] == 3
        };
        let what = format!("to have three ready members and the verdict Failed after {after}");
        chat.until(&what, STEP_LIMIT, is_failed).await.map(drop)
    };

    let old = pods.get(others[0]).await?.metadata.uid;
    evict(chat, others[0], STEP_LIMIT).await?;
    let is_new = |pod: &Pod| pod.metadata.uid != old && is_running(pod);
    until(&pods, others[0], "to run again", STEP_LIMIT, is_new).await?;
    check("an eviction").await?;

    restart_operators(&trial.cluster.client).await?;
    check("a restart of the operator").await?;

    // The new process has counted no failed request.
    restart_pod(chat, canary).await?;
    check("the deletion of the canary's Pod").await?;
    tokio::time::sleep(QUIET).await;
    check("a quiet time").await
}

/// Repeats a call that the member with this image always fails. Returns when the call succeeds.
async fn call_until_success(chat: &ChatCluster, image: &str) -> anyhow::Result<()> {
    const BETWEEN: Duration = Duration::from_millis(20);
    let of_it = |pod: &Pod| {
        let spec = pod.spec.as_ref();
        spec.is_some_and(|spec| spec.containers[0].image.as_deref() == Some(image))
    };
    let pod = chat.pods().await?.into_iter().find(of_it);
    let name = pod.and_then(|pod| pod.metadata.name);
    let name = name.context("no member has this image")?;
    let pods = chat.namespace.api::<Pod>();
    let pod = until(&pods, &name, "to be ready", STEP_LIMIT, is_running).await?;
    let ip = pod.status.and_then(|status| status.pod_ip);
    let ip = ip.context("the ready member has no address")?;
    let mut client = chat.access().await?.target(&format!("{ip}:7400"))?.chat();
    loop {
        let request = v1::ListEditsRequest {
            conversation_id: "unknown-group".to_owned(),
            ..v1::ListEditsRequest::default()
        };
        let mut request = tonic::Request::new(request);
        let user = "somebody".parse()?;
        request.metadata_mut().insert(USER_METADATA_KEY, user);
        match client.list_edits(request).await {
            Err(status) if status.code() == tonic::Code::Internal => {}
            other => bail!("unexpected answer: {other:?}"),
        }
        tokio::time::sleep(BETWEEN).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn settings_resources_and_certificates_can_change() -> anyhow::Result<()> {
    let test = "settings, resources and certificates";
    Test::new(test, json!({}), Kind::Planned)
        .long(3)
        .run(async |trial| {
            let chat = &trial.chat;
            let change = json!({
                "config": {"logging": {"filter": "info,openraft=warn"}},
                "resources": {"limits": {"memory": "1Gi"}},
            });
            let changes = chat.becomes(change);
            while_operators_are_killed("settings change", ROLLING_UPDATE_SHORTEST, changes).await?;
            trial.check_progress().await?;
            // A deleted certificate is issued again, and used without a restart.
            let before = pod_uids(chat).await?;
            let shown = certificate_ends_at(chat, "chat-0").await?;
            let secrets = chat.namespace.api::<Secret>();
            let old = secrets.get("chat-0-tls").await?;
            secrets
                .delete("chat-0-tls", &DeleteParams::default())
                .await?;
            let other = |seen: &Secret| seen.metadata.uid != old.metadata.uid;
            let what = "to be recreated";
            until(&secrets, "chat-0-tls", what, RESTORE_LIMIT, other).await?;
            let deadline = Instant::now() + RELOAD_LIMIT;
            while certificate_ends_at(chat, "chat-0").await? == shown {
                ensure!(
                    Instant::now() < deadline,
                    "chat-0 still uses the old certificate"
                );
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            trial.check_progress().await?;
            ensure!(pod_uids(chat).await? == before, "Pods were restarted");
            Ok(())
        })
        .await
}

/// Returns the CA bundle that clients and members must trust.
fn bundle(seen: &Secret) -> String {
    let data = seen.data.as_ref().and_then(|data| data.get("ca.crt"));
    let text = data.map(|data| String::from_utf8_lossy(&data.0).into_owned());
    text.unwrap_or_default()
}

fn count(seen: &Secret) -> usize {
    bundle(seen).matches("BEGIN CERTIFICATE").count()
}

/// Clients learn the new CA while both are published, and can chat until the old CA is removed.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn ca_rotation_does_not_interrupt_cluster() -> anyhow::Result<()> {
    let test = "a CA rotation";
    let _turn = turn(3, Order::Normal).await?;
    let Some(cluster) = Cluster::with_operators(test).await? else {
        return Ok(());
    };
    let chat = ChatCluster::create(&cluster, "rotation", &json!({})).await?;
    chat.ready().await?;
    let before = pod_uids(&chat).await?;
    let secrets = chat.namespace.api::<Secret>();
    let old = secrets.get("chat-ca").await?;
    ensure!(count(&old) == 1, "expected one CA, found {}", count(&old));
    let rotation = json!({"tls": {"rotation": {"revision": "2", "overlap": "20s"}}});
    let rotating = async {
        chat.change(rotation).await?;
        let both = |seen: &Secret| count(seen) == 2;
        until(&secrets, "chat-ca", "to have both CAs", STEP_LIMIT, both).await?;
        let load = chat.load(chat.address().await?).await?;
        chat.until("to be Ready", ROTATION_LIMIT, is_ready).await?;
        Ok(load)
    };
    let load =
        while_operators_are_killed("the CA is rotated", ROLLING_UPDATE_SHORTEST, rotating).await?;
    let new = secrets.get("chat-ca").await?;
    ensure!(count(&new) == 1, "expected one CA, found {}", count(&new));
    ensure!(bundle(&new) != bundle(&old), "the CA is still the old one");
    for leaf in ["chat-0-tls", "chat-1-tls", "chat-2-tls", "chat-admin-tls"] {
        let trusted = bundle(&secrets.get(leaf).await?);
        ensure!(trusted == bundle(&new), "{leaf} has another CA bundle");
    }
    ensure!(pod_uids(&chat).await? == before, "Pods were restarted");
    load.wait_acknowledged(SOME_MESSAGES, PROGRESS_LIMIT)
        .await?;
    let (report, sends) = chat.check(load).await?;
    println!("{test}: {report}; {sends}");
    let (tried, failures) = (sends.tried_more, sends.failures.join("\n"));
    ensure!(
        tried == 0,
        "{tried} messages needed more than two attempts:\n{failures}"
    );
    chat.remove().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn deleted_and_changed_objects_are_restored() -> anyhow::Result<()> {
    let test = "deleted and changed objects";
    Test::new(test, json!({}), Kind::Planned)
        .run(async |trial| {
            let chat = &trial.chat;
            let what = "to be recreated";
            let services = chat.namespace.api::<Service>();
            let admin = format!("{NAME}-admin");
            let old = services.get(&admin).await?;
            services.delete(&admin, &DeleteParams::default()).await?;
            let other = |seen: &Service| seen.metadata.uid != old.metadata.uid;
            until(&services, &admin, what, RESTORE_LIMIT, other).await?;

            let budgets = chat.namespace.api::<PodDisruptionBudget>();
            let old = budgets.get(NAME).await?;
            budgets.delete(NAME, &DeleteParams::default()).await?;
            let other = |seen: &PodDisruptionBudget| seen.metadata.uid != old.metadata.uid;
            until(&budgets, NAME, what, RESTORE_LIMIT, other).await?;

            let change = Patch::Merge(json!({"spec": {"minAvailable": 0}}));
            budgets
                .patch(NAME, &PatchParams::default(), &change)
                .await?;
            let restored = |seen: &PodDisruptionBudget| {
                let wanted = seen
                    .spec
                    .as_ref()
                    .and_then(|spec| spec.min_available.clone());
                serde_json::to_value(wanted).is_ok_and(|wanted| wanted == json!(2))
            };
            until(&budgets, NAME, "to be restored", RESTORE_LIMIT, restored).await?;
            trial.check_progress().await
        })
        .await
}

/// Returns the metric line with the expiry of a member's certificate.
async fn certificate_ends_at(chat: &ChatCluster, member: &str) -> anyhow::Result<String> {
    const METRIC: &str = "carillon_certificate_expiry_timestamp_seconds ";
    let pods = chat.namespace.api::<Pod>();
    let status = pods.get(member).await?.status;
    let ip = status.and_then(|status| status.pod_ip);
    let ip = ip.with_context(|| format!("{member} has no address"))?;
    let (_, page) = http::get(&format!("{ip}:7600"), "/metrics", ANSWER_LIMIT).await?;
    let line = page.lines().find(|line| line.starts_with(METRIC));
    line.map(str::to_owned)
        .context("the metric of the certificate is missing")
}

pub async fn pod_uids(chat: &ChatCluster) -> anyhow::Result<Vec<Option<String>>> {
    let pods = chat.pods().await?;
    Ok(pods.into_iter().map(|pod| pod.metadata.uid).collect())
}

/// Deletes a Pod, and waits until a new one is ready.
pub async fn restart_pod(chat: &ChatCluster, member: &str) -> anyhow::Result<()> {
    let pods = chat.namespace.api::<Pod>();
    let old = pods.get(member).await?.metadata.uid;
    pods.delete(member, &DeleteParams::default()).await?;
    let is_new = |pod: &Pod| pod.metadata.uid != old && is_running(pod);
    until(&pods, member, "to run again", STEP_LIMIT, is_new)
        .await
        .map(drop)
}
