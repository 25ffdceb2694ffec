//! Faults and mistakes that must not spread: a member without its peers, a revision that cannot
//! start, and an expired certificate. `rolling_update` has the failed canary.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use carillon_crds::ImCluster;
use carillon_crds::cluster::MemberState;
use carillon_e2e::chat::{ChatCluster, Kind, NAME, Test, Trial, is, is_ready, message, reason};
use carillon_e2e::{Bed, Cluster, Order, is_running, turn, until, until_gone};
use carillon_tests::eventually;
use carillon_tests::harness::{CertificateAuthority, IssuedCertificate, skip};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret};
use kube::ResourceExt as _;
use kube::api::{ListParams, Patch, PatchParams};
use rcgen::{CertificateParams, Issuer, KeyPair, date_time_ymd};
use serde_json::{Value, json};
use tokio::time::{sleep, sleep_until};

use crate::command::{carillon, printed};
use crate::progress::{
    container, fresh_status, narrated, revision, say, status_of, while_status_holds,
};
use crate::rolling_update::pod_uids;

/// Time limit for one step, while operators are killed on a busy machine.
const STEP_LIMIT: Duration = Duration::from_secs(150);
/// Time in which nothing may get worse. The operator reconciles several times in it.
const QUIET: Duration = Duration::from_secs(12);
/// Parts of advice that loses messages.
const DESTRUCTIVE: [&str; 4] = [
    "recover-cluster",
    "recover-shard",
    "carillon restore",
    "restore a backup",
];

/// The operator asks `chat-0` first, and may prefer `chat-1` afterwards.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn harmless_cut_of_one_member_is_no_outage() -> anyhow::Result<()> {
    let test = "a member without its peers";
    Test::new(test, json!({}), Kind::Failure)
        .long(3)
        .run(async |trial| {
            let Some(bed) = &trial.bed else {
                skip(format!("{test}: this needs the test bed"));
                return Ok(());
            };
            for member in ["chat-0", "chat-1"] {
                let cut = narrated(&trial.chat, cut_and_mend(trial, bed, member)).await;
                cut.with_context(|| format!("{member} is cut from its peers"))?;
            }
            Ok(())
        })
        .await
}

async fn cut_and_mend(trial: &Trial, bed: &Bed, cut: &str) -> anyhow::Result<()> {
    let chat = &trial.chat;
    let members = chat.ready().await?.status.context("no status")?.members;
    let others = members.iter().filter(|member| member.name != cut);
    let healthy: Vec<u64> = others.filter_map(|member| member.node_id).collect();
    ensure!(healthy.len() == 2, "{members:?}");

    say(chat, format!("cutting {cut} from its peers"));
    let (host, id) = container(chat, cut).await?;
    bed.cut_from_peers(&host, &id).await?;
    trial.check_progress().await?;
    // The Pod may still be ready, and then the plugin may ask it first.
    let early = carillon(trial, &["admin", NAME, "status"]).await?;
    let early = String::from_utf8([early.stdout, early.stderr].concat())?;
    say(chat, format!("admin status says:\n{early}"));
    check_advice("admin status", &early)?;

    // Shards have no quorum during their elections. These have ended when the probes have failed.
    let is_unready = |pod: &Pod| !is_running(pod);
    let pods = chat.namespace.api::<Pod>();
    until(&pods, cut, "to notice the cut", STEP_LIMIT, is_unready).await?;
    say(chat, "the status must show no outage from now on");
    let check = |seen: &ImCluster| check_no_outage(seen, &healthy);
    check(&fresh_status(chat, STEP_LIMIT).await?)?;
    let observing = async {
        let is_exact = |seen: &ImCluster| {
            let mut members = seen.status.iter().flat_map(|status| &status.members);
            is(seen, "Available", "True")
                && members.all(|one| (one.state == MemberState::Ready) == (one.name != cut))
        };
        let what = "to be Available with the two other members";
        chat.until(what, STEP_LIMIT, is_exact).await?;
        let screen = printed(trial, &["admin", NAME, "status"]).await?;
        check_advice("admin status", &screen)?;
        ensure!(
            screen.contains("2 of 3 up") && !screen.contains("no quorum"),
            "admin status must show two nodes with a quorum: {screen}"
        );
        check_advice("status", &printed(trial, &["status", NAME]).await?)?;
        sleep(QUIET).await;
        trial.check_progress().await
    };
    while_status_holds(chat, check, observing).await?;

    say(chat, format!("connecting {cut} again"));
    let (host, id) = container(chat, cut).await?;
    bed.mend_peers(&host, &id).await?;
    let has_healed = |seen: &ImCluster| is_ready(seen) && is(seen, "ShardsHealthy", "True");
    chat.until("to heal", STEP_LIMIT, has_healed).await?;
    Ok(())
}

fn check_advice(source: &str, text: &str) -> anyhow::Result<()> {
    let found = DESTRUCTIVE.iter().find(|advice| text.contains(**advice));
    ensure!(found.is_none(), "{source} advises {found:?}: {text}");
    Ok(())
}

fn check_no_outage(seen: &ImCluster, healthy: &[u64]) -> anyhow::Result<()> {
    ensure!(
        !is(seen, "Available", "False"),
        "the status reports an outage: {}",
        message(seen, "Available")
    );
    for problem in seen.status.iter().flat_map(|status| &status.problems) {
        let blames = problem.node_ids.iter().any(|node| healthy.contains(node));
        let is_wrong = match problem.kind.as_str() {
            "ShardUnavailable" | "MetaGroupUnavailable" => true,
            "NodeDown" => blames,
            _ => false,
        };
        ensure!(!is_wrong, "the nodes {healthy:?} work, but: {problem:?}");
    }
    check_advice("the status", &status_of(seen).to_string())
}

/// Returns the UID of each claim, by name.
async fn claims(chat: &ChatCluster) -> anyhow::Result<BTreeMap<String, Option<String>>> {
    let all = chat.namespace.api::<PersistentVolumeClaim>();
    let all = all.list(&ListParams::default()).await?.into_iter();
    Ok(all.map(|claim| (claim.name_any(), claim.uid())).collect())
}

/// Makes a change with which no Pod can start. One member must try it and return to the stable
/// revision, and no other may restart. Returns that member, and when it got the change.
async fn fails_and_returns(chat: &ChatCluster, change: Value) -> anyhow::Result<(String, Instant)> {
    let before = chat.pods().await?;
    let stable = revision(before.first().context("no Pod")?);
    say(chat, format!("changing {change}"));
    chat.change(change).await?;
    let member = eventually(STEP_LIMIT, async || {
        let pods = chat.pods().await?;
        let changed = pods.iter().find(|pod| revision(pod) != stable);
        Ok(changed.context("no member has got the change")?.name_any())
    })
    .await?;
    let stuck_at = Instant::now();

    say(chat, format!("{member} has the change, and must return"));
    let pods = chat.namespace.api::<Pod>();
    let has_returned = |pod: &Pod| revision(pod) == stable && is_running(pod);
    let what = "to run the stable revision again";
    until(&pods, &member, what, STEP_LIMIT, has_returned).await?;
    say(chat, format!("it ran after {:?}", stuck_at.elapsed()));
    let is_recorded = |seen: &ImCluster| {
        let status = status_of(seen);
        let mut members = status["members"].as_array().into_iter().flatten();
        reason(seen) == "CanaryFailed"
            && status["rollout"]["verdict"] == "Failed"
            && status["rollout"]["stableRevision"] == stable
            && status["readyNodes"] == before.len()
            && members.all(|member| member["revision"] == stable)
    };
    let what = "to record the failure, with all members ready on the stable revision";
    let seen = chat.until(what, STEP_LIMIT, is_recorded).await?;
    say(chat, &status_of(&seen)["rollout"]);

    for old in before.iter().filter(|pod| pod.name_any() != member) {
        let name = old.name_any();
        let is_same = pods.get(&name).await?.uid() == old.uid();
        ensure!(is_same, "{name} has restarted, although {member} failed");
    }
    Ok((member, stuck_at))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn harmless_misspelt_warm_class_can_be_removed_or_corrected() -> anyhow::Result<()> {
    let spec = json!({"updateStrategy": {"progressDeadline": "20s"}});
    Test::new("a misspelt second volume", spec, Kind::Planned)
        .long(3)
        .run(async |trial| narrated(&trial.chat, misspell_warm_class(&trial.chat)).await)
        .await
}

async fn misspell_warm_class(chat: &ChatCluster) -> anyhow::Result<()> {
    let warm = |class: &str| json!({"storage": {"warm": {"size": "1Gi", "className": class}}});
    let no_warm = json!({"storage": {"warm": null}});
    let all = chat.namespace.api::<PersistentVolumeClaim>();
    let before = claims(chat).await?;

    let (member, _) = fails_and_returns(chat, warm("netwrok")).await?;
    until_gone(&all, &format!("warm-{member}"), STEP_LIMIT).await?;
    say(chat, "removing storage.warm");
    let pods = pod_uids(chat).await?;
    chat.becomes(no_warm.clone()).await?;
    ensure!(pod_uids(chat).await? == pods, "the removal restarted a Pod");
    eventually(STEP_LIMIT, async || {
        let now = claims(chat).await?;
        ensure!(now == before, "the claims {before:?} became {now:?}");
        Ok(())
    })
    .await?;

    // A Pod does not name the class, so the correction has the revision that has just failed.
    fails_and_returns(chat, warm("netwokr")).await?;
    say(chat, "correcting the class");
    let class = Cluster::storage_class();
    let mut corrected = warm(&class);
    // On a busy machine, a good Pod may miss the short deadline.
    corrected["updateStrategy"] = json!({"progressDeadline": "5m"});
    chat.becomes(corrected).await?;
    for member in ["chat-0", "chat-1", "chat-2"] {
        let claim = json!(all.get(&format!("warm-{member}")).await?);
        ensure!(
            claim["spec"]["storageClassName"] == class && claim["status"]["phase"] == "Bound",
            "{member} has no second volume of the class {class}: {claim}"
        );
    }
    let now = claims(chat).await?;
    let are_kept = before.iter().all(|(name, uid)| now.get(name) == Some(uid));
    ensure!(are_kept, "the claims {before:?} became {now:?}");
    let removed = chat.change(no_warm).await;
    ensure!(
        removed.is_err(),
        "volumes in use were removed from the spec"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn harmless_huge_memory_request_costs_no_volume() -> anyhow::Result<()> {
    // The time for a replacement ends first.
    let spec = json!({
        "failureReplacement": {"after": "30s"},
        "updateStrategy": {"progressDeadline": "50s"},
    });
    Test::new("a huge memory request", spec, Kind::Planned)
        .long(3)
        .run(async |trial| narrated(&trial.chat, request_huge_memory(&trial.chat)).await)
        .await
}

async fn request_huge_memory(chat: &ChatCluster) -> anyhow::Result<()> {
    /// `failureReplacement.after`, and the time in which a replacement would begin.
    const REPLACED_AFTER: Duration = Duration::from_secs(45);
    let before = claims(chat).await?;
    let names: Vec<String> = chat
        .pods()
        .await?
        .iter()
        .map(|pod| pod.name_any())
        .collect();
    let keeps_members = |seen: &ImCluster| {
        let members = seen.status.iter().flat_map(|status| &status.members);
        for member in members {
            let leaves = [MemberState::Lost, MemberState::Decommissioning].contains(&member.state);
            let stays = names.contains(&member.name) && !leaves;
            ensure!(stays, "an intact volume is being replaced: {member:?}");
        }
        Ok(())
    };
    let requesting = async {
        // The namespace's default limit is below this request, so the preflight would reject it.
        let huge = json!({"memory": "900Gi"});
        let change = json!({"resources": {"requests": huge, "limits": huge}});
        let (_, stuck_at) = fails_and_returns(chat, change).await?;
        sleep_until((stuck_at + REPLACED_AFTER).into()).await;

        say(chat, "taking the request back");
        let pods = pod_uids(chat).await?;
        let small = json!({"requests": {"memory": "128Mi"}, "limits": {"memory": null}});
        chat.becomes(json!({"resources": small})).await?;
        ensure!(pod_uids(chat).await? == pods, "going back restarted a Pod");
        Ok(())
    };
    while_status_holds(chat, keeps_members, requesting).await?;
    let now = claims(chat).await?;
    ensure!(now == before, "the claims {before:?} became {now:?}");
    Ok(())
}

const PUBLIC_HOST: &str = "api.example.com";
const PUBLIC_SECRET: &str = "public";
const PAGE: &str = "https://chat.example.com";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn harmless_expired_serving_certificate_is_reported_and_not_used() -> anyhow::Result<()> {
    let _turn = turn(1, Order::Normal).await?;
    let Some(cluster) = Cluster::with_operators("an expired certificate").await? else {
        return Ok(());
    };
    let ca = CertificateAuthority::new()?;
    let mut secret = tls_files(&ca.issue_at(PUBLIC_HOST, "node", "public")?);
    secret["metadata"] = json!({"name": PUBLIC_SECRET});
    secret["type"] = json!("kubernetes.io/tls");
    let spec = json!({
        "nodes": 1,
        "replicationFactor": 1,
        "shards": 2,
        "tls": {"servingCertificate": {"secret": {"name": PUBLIC_SECRET}}},
        "web": {"origins": [PAGE]},
    });
    let chat = ChatCluster::create_with(&cluster, "expired", &spec, vec![secret]).await?;
    narrated(&chat, expire_and_repair(&chat, &ca)).await?;
    chat.remove().await
}

async fn expire_and_repair(chat: &ChatCluster, ca: &CertificateAuthority) -> anyhow::Result<()> {
    /// The condition follows within seconds, unless operators are killed meanwhile.
    const CONDITION_LIMIT: Duration = Duration::from_secs(45);
    /// The test bed's kubelets copy a Secret within 15 s, and a node reads its files every 2 s.
    const COPY_TIME: Duration = Duration::from_secs(30);
    const CALL_INTERVAL: Duration = Duration::from_secs(1);
    // Each call makes a new connection, and so checks the certificate.
    let call = async |ca: &CertificateAuthority| {
        let status = chat.answers_page_at(PUBLIC_HOST, ca.pem(), PAGE).await?;
        ensure!(status == 200, "the call has the HTTP status {status}");
        Ok(())
    };
    let replace = async |issued: IssuedCertificate, valid: &str| {
        let (began, patch) = (Instant::now(), Patch::Merge(tls_files(&issued)));
        let secrets = chat.namespace.api::<Secret>();
        secrets
            .patch(PUBLIC_SECRET, &PatchParams::default(), &patch)
            .await?;
        let what = format!("to have CertificatesValid={valid}");
        let follows = |seen: &ImCluster| is(seen, "CertificatesValid", valid);
        let seen = chat.until(&what, CONDITION_LIMIT, follows).await?;
        let (took, text) = (began.elapsed(), message(&seen, "CertificatesValid"));
        say(chat, format!("{valid} after {took:?}: {text}"));
        anyhow::Ok(text)
    };
    let is_valid = |seen: &ImCluster| is_ready(seen) && is(seen, "CertificatesValid", "True");
    chat.ready().await?;
    chat.until("to be valid", STEP_LIMIT, is_valid).await?;
    eventually(STEP_LIMIT, async || call(ca).await).await?;
    let before = pod_uids(chat).await?;

    say(chat, "replacing the certificate with an expired one");
    let calling = async {
        let end = Instant::now() + COPY_TIME;
        while Instant::now() < end {
            let called = call(ca).await;
            called.context("a client fails while the Secret has an expired certificate")?;
            sleep(CALL_INTERVAL).await;
        }
        anyhow::Ok(())
    };
    let (text, ()) = tokio::try_join!(replace(expired(ca)?, "False"), calling)?;
    ensure!(text.contains(PUBLIC_SECRET), "no Secret is named: {text}");

    // With another CA, a successful call proves that the node reads the Secret again.
    say(chat, "repairing the certificate");
    let next = CertificateAuthority::new()?;
    replace(next.issue_at(PUBLIC_HOST, "node", "public")?, "True").await?;
    let served = eventually(STEP_LIMIT, async || call(&next).await).await;
    served.context("the node does not use the repaired certificate")?;
    chat.ready().await?;
    ensure!(pod_uids(chat).await? == before, "the member has restarted");
    Ok(())
}

fn tls_files(issued: &IssuedCertificate) -> Value {
    json!({"stringData": {"tls.crt": issued.pem, "tls.key": issued.key_pem}})
}

/// Issues a certificate whose only fault is that it has expired.
fn expired(ca: &CertificateAuthority) -> anyhow::Result<IssuedCertificate> {
    let issuer = Issuer::from_ca_cert_pem(ca.pem(), KeyPair::from_pem(ca.key_pem())?)?;
    let mut params = CertificateParams::new(vec![PUBLIC_HOST.to_owned()])?;
    params.not_before = date_time_ymd(2020, 1, 1);
    params.not_after = date_time_ymd(2021, 1, 1);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    Ok(IssuedCertificate {
        pem: params.signed_by(&key, &issuer)?.pem(),
        key_pem: key.serialize_pem(),
    })
}
