//! An upgrade from the baseline commit to the present build. Only `make test-upgrade` runs it:
//! `upgrade/run.sh` installs the baseline's operator, and describes both builds in the environment.

mod erasures;
mod old_app;
mod threads;

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use carillon_crds::backup::BackupPhase;
use carillon_crds::{ImBackup, ImCluster};
use carillon_e2e::chat::{ChatCluster, Kind, NAME, READY_LIMIT, Test, Trial, is_ready, reason};
use carillon_e2e::{is_running, until};
use carillon_tests::rpc;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};
use tokio::process::Command;

use self::old_app::OldApp;
use crate::backups::reaches;
use crate::command::printed;
use crate::rolling_update::pod_uids;
use crate::standby::{ANN, backups, client, credentials, reads, said};

const MEMBERS: usize = 3;
const NODE: &str = "carillon-node";
const OPERATOR: &str = "carillon-operator";
const OPERATOR_NAMESPACE: &str = "carillon-system";
/// Interval between two looks at the operators' processes, for which no watch exists.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

fn variable(name: &str) -> Result<String> {
    env::var(name).with_context(|| format!("{name} is not set; run `make test-upgrade`"))
}

/// One of the two builds.
struct Build {
    /// `baseline` or `present`: the tag of its images.
    name: &'static str,
    /// The value of `spec.version`.
    release: String,
    /// The directory of its programs.
    programs: PathBuf,
}

impl Build {
    fn named(name: &'static str) -> Result<Self> {
        let prefix = format!("CARILLON_{}", name.to_uppercase());
        Ok(Self {
            name,
            release: variable(&format!("{prefix}_RELEASE"))?,
            programs: variable(&format!("{prefix}_PROGRAMS"))?.into(),
        })
    }

    /// Returns `spec` with the fields that select this build.
    fn spec(&self, mut spec: Value) -> Value {
        spec["version"] = json!(self.release);
        spec["image"] = json!(self.image());
        spec
    }

    fn image(&self) -> String {
        format!("carillon.test/node:{}", self.name)
    }

    /// Returns the Pods in which a process runs this build's program, byte for byte. The name of an
    /// image would not prove that.
    async fn runs_in(&self, program: &str, pods: &[Pod]) -> Result<Vec<Pod>> {
        let (expected, mut found) = (self.programs.join(program), Vec::new());
        for pod in pods {
            let Some(id) = container_id(pod) else {
                continue;
            };
            for executable in executables(id.trim_start_matches("containerd://"))? {
                if is_same_file(&executable, &expected).await? {
                    found.push(pod.clone());
                    break;
                }
            }
        }
        Ok(found)
    }

    async fn check_members(&self, chat: &ChatCluster) -> Result<()> {
        let pods = chat.pods().await?;
        let (found, all) = (self.runs_in(NODE, &pods).await?.len(), pods.len());
        let summary = format!("{found} of {all} members run the {} build", self.name);
        ensure!(found > 0 && found == all, "{summary}");
        println!("{}: {summary}", chat.namespace.name);
        Ok(())
    }

    /// Waits until all operators run this build. Operators are killed meanwhile.
    async fn wait_for_operators(&self, trial: &Trial) -> Result<()> {
        let all = Api::<Pod>::namespaced(trial.cluster.client.clone(), OPERATOR_NAMESPACE);
        let deadline = Instant::now() + READY_LIMIT;
        loop {
            let pods = all.list(&ListParams::default()).await?.items;
            let (found, all) = (self.runs_in(OPERATOR, &pods).await?.len(), pods.len());
            let summary = format!("{found} of {all} operators run the {} build", self.name);
            if found > 0 && found == all {
                println!("{summary}");
                return Ok(());
            }
            ensure!(Instant::now() < deadline, "{summary}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn container_id(pod: &Pod) -> Option<&str> {
    let containers = pod.status.as_ref()?.container_statuses.as_ref()?;
    containers.first()?.container_id.as_deref()
}

/// Returns the executables of a container's processes. The test bed runs them on this machine.
fn executables(container: &str) -> Result<Vec<PathBuf>> {
    let processes = fs::read_dir("/proc")?.flatten().map(|entry| entry.path());
    let is_inside = |process: &PathBuf| {
        fs::read_to_string(process.join("cgroup")).is_ok_and(|groups| groups.contains(container))
    };
    let inside = processes.filter(is_inside);
    Ok(inside.map(|process| process.join("exe")).collect())
}

async fn is_same_file(one: &Path, other: &Path) -> Result<bool> {
    let mut compare = Command::new("cmp");
    compare.arg("--silent").args([one, other]);
    Ok(compare.status().await.context("cannot run cmp")?.success())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes and a build of the baseline: make test-upgrade"]
async fn cluster_is_upgraded_rolled_back_and_finalized() -> Result<()> {
    let (old, new) = (Build::named("baseline")?, Build::named("present")?);
    for program in [NODE, OPERATOR] {
        let (one, other) = (old.programs.join(program), new.programs.join(program));
        let is_same = is_same_file(&one, &other).await?;
        ensure!(!is_same, "both builds have the same {program}");
    }
    let endpoint = variable("CARILLON_S3")?;
    let store = format!("s3://chat/{:08x}", rand::random::<u32>());
    let (archive, backup_store) = (format!("{store}/archive"), format!("{store}/backups"));
    let mut archived = backups(&endpoint);
    archived["logArchive"] = json!({"store": archive, "interval": "1s"});
    let cold = |name: &str| {
        let mut cold = backups(&endpoint);
        cold["store"] = json!(format!("{store}/cold-{name}"));
        cold
    };
    let one_new_node = |restore: Value, role: &str| {
        new.spec(json!({
            "nodes": 1,
            "replicationFactor": 1,
            "backups": backups(&endpoint),
            "cold": cold(role),
            "restore": restore,
            "role": role,
        }))
    };
    let spec = old.spec(json!({
        "backups": archived,
        "cold": cold("source"),
        "web": {"origins": ["https://chat.example.com"]},
    }));
    Test::new("an upgrade from the baseline", spec, Kind::Failure)
        .with_secret(credentials())
        .run(async |trial| {
            let (cluster, chat) = (&trial.cluster, &trial.chat);
            old.wait_for_operators(trial).await?;
            old.check_members(chat).await?;
            let version = cluster_version(&chat.ready().await?)?;
            threads::store_roots(trial).await?;
            erasures::store_user(trial).await?;
            let mut app = OldApp::start(chat).await?;
            send(chat, "before-the-backup").await?;
            let spec = json!({"cluster": NAME, "store": backup_store});
            let backup = json!({"metadata": {"name": "old"}, "spec": spec});
            chat.namespace.create::<ImBackup>(backup).await?;
            let backup = reaches(chat, "old", BackupPhase::Succeeded).await?.backup;

            upgrade_operator(trial, &new).await?;

            // A standby is upgraded before its source. It follows until the end of the test.
            let spec = one_new_node(json!({"store": archive}), "Standby");
            let standby = ChatCluster::create_with(cluster, "standby", &spec, vec![credentials()]);
            let standby = standby.await?;
            standby.ready().await?;
            new.check_members(&standby).await?;
            reads(&standby, "before-the-backup").await?;
            send(chat, "from-the-old-source").await?;
            reads(&standby, "from-the-old-source").await?;
            old.check_members(chat).await?;

            // The last two rollouts change only `spec.image`, so `spec.version` names the other build.
            let image = json!({"image": new.image()});
            for (from, to, change, reason) in [
                (&old, &new, new.spec(json!({})), "UPGRADE_NOT_FINALIZED"),
                (&new, &old, json!({"paused": false}), "INVALID_ID"),
                (&old, &new, image, "UPGRADE_NOT_FINALIZED"),
            ] {
                chat.becomes(from.spec(json!({}))).await?;
                if to.name == old.name {
                    request_paused_rollback(chat, &old, &new).await?;
                }
                let what = format!("the rollout to the {} build", to.name);
                let seen = roll(trial, from, to, change).await.context(what)?;
                ensure!(cluster_version(&seen)? == version, "{:?}", seen.status);
                threads::check_rejected(chat, reason).await?;
                app.check().await?;
            }
            finalize(trial, version + 1).await?;
            check_rollback_is_blocked(chat, &old, &new).await?;
            let before = threads::cold_messages(trial).await?;
            threads::reply(chat).await?;
            let after = threads::cold_messages(trial).await?;
            ensure!(after >= before, "a root has left the cold tier");
            erasures::erase_user(chat).await?;
            // This member then replays a log with batches of both versions.
            kill_member(trial, &new).await?;
            app.read_all(&threads::ids(), threads::REPLY).await?;
            compare_replicas(trial).await?;
            send(chat, "after-the-upgrade").await?;
            reads(&standby, "after-the-upgrade").await?;
            threads::check_replies(&standby).await?;
            erasures::check_user_is_erased(&standby).await?;
            standby.remove().await?;

            let spec = one_new_node(json!({"store": backup_store, "backup": backup}), "Primary");
            let restored =
                ChatCluster::create_with(cluster, "restored", &spec, vec![credentials()]);
            let restored = restored.await?;
            restored.ready().await?;
            new.check_members(&restored).await?;
            reads(&restored, "before-the-backup").await?;
            send(&restored, "after-the-upgrade").await?;
            threads::reply(&restored).await?;
            restored.remove().await?;

            upgrade_tenants(trial, &old, &new, version + 1).await
        })
        .await
}

/// Upgrades a cluster with tenants in one step, and erases one of them.
async fn upgrade_tenants(trial: &Trial, old: &Build, new: &Build, version: u32) -> Result<()> {
    let spec = old.spec(json!({"nodes": 1, "replicationFactor": 1, "tenantSeparator": "."}));
    let chat = ChatCluster::create_with(&trial.cluster, "tenants", &spec, Vec::new()).await?;
    chat.ready().await?;
    old.check_members(&chat).await?;
    erasures::store_tenants(&chat).await?;

    chat.change(new.spec(json!({"updateStrategy": {"finalizeAfter": "0s"}})))
        .await?;
    let is_finalized =
        |seen: &ImCluster| is_ready(seen) && cluster_version(seen).ok() == Some(version);
    chat.until("to be finalized", READY_LIMIT, is_finalized)
        .await?;
    erasures::erase_tenant(&chat).await?;
    chat.remove().await
}

/// Sends a message that the cluster must not have yet.
async fn send(chat: &ChatCluster, text: &str) -> Result<()> {
    let request = rpc::as_user(ANN, said(text));
    let sent = client(chat).await?.send_message(request).await?;
    ensure!(
        !sent.get_ref().duplicate,
        "the cluster already has {text:?}"
    );
    Ok(())
}

fn cluster_version(seen: &ImCluster) -> Result<u32> {
    let version = seen.status.as_ref().and_then(|seen| seen.cluster_version);
    version.context("the status has no cluster version")
}

/// Upgrades the chart with its CRDs as docs/kubernetes/upgrade-operator.md says. No member restarts.
async fn upgrade_operator(trial: &Trial, to: &Build) -> Result<()> {
    let before = pod_uids(&trial.chat).await?;
    let mut helm = Command::new("helm");
    helm.args(["upgrade", "carillon", &variable("CARILLON_PRESENT_CHART")?]);
    helm.args(["--namespace", OPERATOR_NAMESPACE]);
    helm.arg("--reset-then-reuse-values");
    helm.arg(format!("--set=image.tag={}", to.name));
    let upgraded = helm.output().await.context("cannot run helm")?;
    ensure!(upgraded.status.success(), "{upgraded:?}");
    to.wait_for_operators(trial).await?;
    // Only a change of the spec shows that a new operator has looked at the cluster.
    let change = json!({"updateStrategy": {"finalizeAfter": "48h"}});
    trial.chat.becomes(change).await?;
    ensure!(
        pod_uids(&trial.chat).await? == before,
        "the new operator has restarted members"
    );
    trial.check_progress().await
}

/// Rolls the members to another build. Halfway, it kills a member of each build, and compares the
/// replicas of both.
async fn roll(trial: &Trial, from: &Build, to: &Build, change: Value) -> Result<ImCluster> {
    let chat = &trial.chat;
    chat.change(change).await?;
    let has_begun = |seen: &ImCluster| seen.status.iter().any(|seen| seen.updated_nodes == 1);
    chat.until("one member to be updated", READY_LIMIT, has_begun)
        .await?;
    let paused = |paused: bool| json!({"updateStrategy": {"paused": paused}});
    chat.change(paused(true)).await?;
    let is_paused = |seen: &ImCluster| {
        let mut status = seen.status.iter();
        reason(seen) == "RolloutPaused" && status.any(|seen| seen.ready_nodes as usize == MEMBERS)
    };
    for build in [from, to] {
        chat.until("to be paused", READY_LIMIT, is_paused).await?;
        kill_member(trial, build).await?;
    }
    compare_replicas(trial).await?;
    let seen = chat.becomes(paused(false)).await?;
    to.check_members(chat).await?;
    let target = seen
        .status
        .as_ref()
        .and_then(|seen| seen.target_version.as_ref());
    ensure!(target == Some(&to.release), "the target is {target:?}");
    Ok(seen)
}

/// Whether an upgrade is pending, and if so, whether its finalization has a time.
fn is_scheduled(seen: &ImCluster) -> Option<bool> {
    let upgrade = seen.status.as_ref()?.upgrade.as_ref()?;
    (!upgrade.finalized).then_some(upgrade.finalize_time.is_some())
}

/// Asks for a rollback with only `spec.image`: in an invalid spec, and then with a paused operator.
/// Each must cancel the finalization. The operator stays paused.
async fn request_paused_rollback(chat: &ChatCluster, old: &Build, new: &Build) -> Result<()> {
    let window = |window: Value| json!({"updateStrategy": {"maintenanceWindow": window}});
    let misspelt = json!({"schedule": "@daily", "duration": "1h", "timeZone": "Europe/Berln"});
    for (mut change, expected) in [
        (window(misspelt), "InvalidSpec"),
        (json!({"paused": true}), "Paused"),
    ] {
        chat.change(new.spec(window(Value::Null))).await?;
        let is_announced = |seen: &ImCluster| is_ready(seen) && is_scheduled(seen) == Some(true);
        chat.until("to announce the finalization", READY_LIMIT, is_announced)
            .await?;
        change["image"] = json!(old.image());
        chat.change(change).await?;
        let is_cancelled =
            |seen: &ImCluster| reason(seen) == expected && is_scheduled(seen) == Some(false);
        chat.until("to cancel the finalization", READY_LIMIT, is_cancelled)
            .await?;
    }
    new.check_members(chat).await
}

/// Asks for a rollback of a finalized upgrade with only `spec.image`. No member may restart.
async fn check_rollback_is_blocked(chat: &ChatCluster, old: &Build, new: &Build) -> Result<()> {
    let before = pod_uids(chat).await?;
    chat.becomes(new.spec(json!({}))).await?;
    // No member has run the second name of the image, so only its preflight can tell its release.
    for image in [old.image(), format!("{}-again", old.image())] {
        chat.change(json!({"image": image})).await?;
        let is_blocked = |seen: &ImCluster| reason(seen) == "UnsupportedUpgrade";
        chat.until("to block the rollback", READY_LIMIT, is_blocked)
            .await?;
        chat.becomes(json!({"image": new.image()})).await?;
    }
    ensure!(pod_uids(chat).await? == before, "a member has restarted");
    Ok(())
}

/// Kills a member that runs this build, and waits until it is back and clients have chatted.
async fn kill_member(trial: &Trial, build: &Build) -> Result<()> {
    let pods = trial.chat.pods().await?;
    let Some(pod) = build.runs_in(NODE, &pods).await?.pop() else {
        bail!("no member runs the {} build", build.name);
    };
    let name = pod.name_any();
    let host = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref());
    let (host, id) = host.zip(container_id(&pod)).context("no container")?;
    println!("killing {name}, which runs the {} build", build.name);
    let bed = trial.bed.as_ref().context("this needs the test bed")?;
    bed.kill_container(host, id).await?;
    let is_back = |seen: &Pod| container_id(seen) != Some(id) && is_running(seen);
    let all = trial.chat.namespace.api::<Pod>();
    let back = until(&all, &name, "to run again", READY_LIMIT, is_back).await?;
    ensure!(
        !build.runs_in(NODE, &[back]).await?.is_empty(),
        "{name} has come back with another build"
    );
    trial.check_progress().await
}

/// Checks that all members have the same bytes in each shard.
async fn compare_replicas(trial: &Trial) -> Result<()> {
    let output = printed(trial, &["admin", NAME, "checksum", "--output", "json"]).await?;
    let sums: Value = serde_json::from_str(&output)?;
    let shards = sums["shards"].as_array().context("no shards")?;
    // The command leaves out a replica that does not answer.
    let is_complete = |shard: &Value| shard["replicas"].as_array().map(Vec::len) == Some(MEMBERS);
    ensure!(
        sums["consistent"] == true && !shards.is_empty() && shards.iter().all(is_complete),
        "replicas differ, or have no checksum: {output}"
    );
    Ok(())
}

/// Finalizes the upgrade through the spec.
async fn finalize(trial: &Trial, version: u32) -> Result<()> {
    let chat = &trial.chat;
    let upgrade = |seen: &ImCluster| seen.status.as_ref().and_then(|seen| seen.upgrade.clone());
    let is_announced = |seen: &ImCluster| is_scheduled(seen) == Some(true);
    chat.until("to announce the finalization", READY_LIMIT, is_announced)
        .await?;
    chat.change(json!({"updateStrategy": {"finalizeAfter": "0s"}}))
        .await?;
    let is_finalized = |seen: &ImCluster| {
        is_ready(seen)
            && cluster_version(seen).is_ok_and(|seen| seen == version)
            && upgrade(seen).is_some_and(|upgrade| upgrade.finalized)
    };
    chat.until("to be finalized", READY_LIMIT, is_finalized)
        .await?;
    println!("the cluster version is {version}");
    trial.check_progress().await
}
