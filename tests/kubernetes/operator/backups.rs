//! A schedule backs a cluster up, another namespace restores it, and the retention purges it. A
//! restore in place replaces the cluster's data, but only when the new cluster serves.

use std::env;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use carillon_crds::backup::{BackupPhase, ImBackupStatus};
use carillon_crds::{ImBackup, ImBackupSchedule, ImCluster};
use carillon_e2e::chat::{ChatCluster, NAME, READY_LIMIT, message, reason};
use carillon_e2e::{Bed, Cluster, Order, turn, until, until_gone};
use carillon_proto::v1::user::Restriction;
use carillon_proto::v1::{BanUserRequest, GetUsersRequest, User};
use carillon_tests::harness::skip;
use carillon_tests::{eventually, rpc};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use serde_json::{Value, json};

use crate::command::command;
use crate::disks::empty_volume;
use crate::standby::{ANN, backups, client, credentials, reads, said};

const SCHEDULE: &str = "minutely";
const SPAMMER: &str = "backups-spammer";
/// Time limit for a backup: a minute until it is due, and operators that are killed meanwhile.
const BACKUP_LIMIT: Duration = Duration::from_secs(180);

fn one_node(endpoint: &str) -> Value {
    json!({"nodes": 1, "replicationFactor": 1, "shards": 2, "backups": backups(endpoint)})
}

/// Returns the listing of all objects with this prefix in the bucket.
async fn listing(endpoint: &str, prefix: &str) -> anyhow::Result<String> {
    let answer = reqwest::get(format!("{endpoint}/chat?list-type=2&prefix={prefix}")).await?;
    Ok(answer.error_for_status()?.text().await?)
}

/// Deletes the objects with this prefix whose key contains `part`, as an expiry rule would.
async fn expire(endpoint: &str, prefix: &str, part: &str) -> anyhow::Result<()> {
    // The store checks no signature, but rejects anonymous writes.
    const AUTHORIZATION: &str = "AWS4-HMAC-SHA256 Credential=test/20270101/us-east-1/s3/aws4_request, \
                                 SignedHeaders=host, Signature=0";
    let objects = listing(endpoint, prefix).await?;
    let keys = objects.split("<Key>").skip(1);
    let keys = keys.filter_map(|rest| Some(rest.split_once("</Key>")?.0));
    let keys: Vec<&str> = keys.filter(|key| key.contains(part)).collect();
    ensure!(!keys.is_empty(), "no key has {part}: {objects}");
    let client = reqwest::Client::new();
    for key in keys {
        let request = client.delete(format!("{endpoint}/chat/{key}"));
        let answer = request
            .header("authorization", AUTHORIZATION)
            .send()
            .await?;
        answer.error_for_status()?;
    }
    Ok(())
}

/// Waits until a backup is in this phase.
pub async fn reaches(
    chat: &ChatCluster,
    name: &str,
    phase: BackupPhase,
) -> anyhow::Result<ImBackupStatus> {
    let (all, what) = (chat.namespace.api::<ImBackup>(), format!("to be {phase:?}"));
    let is_in_phase = |seen: &ImBackup| seen.status.iter().any(|status| status.phase == phase);
    let seen = until(&all, name, &what, BACKUP_LIMIT, is_in_phase).await?;
    seen.status.context("no status")
}

async fn remove_status(chat: &ChatCluster, name: &str) -> anyhow::Result<()> {
    let (all, patch) = (
        chat.namespace.api::<ImBackup>(),
        Patch::Merge(json!({"status": null})),
    );
    all.patch_status(name, &PatchParams::default(), &patch)
        .await?;
    Ok(())
}

fn id(seen: ImCluster) -> Option<String> {
    seen.status?.cluster_id
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn scheduled_backup_is_restored_in_another_namespace_and_purged() -> anyhow::Result<()> {
    let test = "backups";
    let _turn = turn(2, Order::First).await?;
    let (Ok(endpoint), Some(cluster)) = (
        env::var("CARILLON_S3"),
        Cluster::with_operators(test).await?,
    ) else {
        skip(format!(
            "{test}: this needs CARILLON_S3 and Kubernetes nodes"
        ));
        return Ok(());
    };
    let prefix = format!("{:08x}", rand::random::<u32>());
    let (store, mut spec) = (format!("s3://chat/{prefix}"), one_node(&endpoint));
    spec["backups"]["ledger"] = json!({"store": store});
    let chat = ChatCluster::create_with(&cluster, "backups", &spec, vec![credentials()]).await?;
    chat.ready().await?;
    client(&chat)
        .await?
        .send_message(rpc::as_user(ANN, said("kept")))
        .await?;

    // A backup that is retried must not hold up the others.
    let misspelt = json!({
        "metadata": {"name": "misspelt"},
        "spec": {"cluster": NAME, "store": "s3://no-such-bucket"},
    });
    chat.namespace.create::<ImBackup>(misspelt).await?;

    // The retention counts a backup with the schedule's label, also one from a user.
    let all = chat.namespace.api::<ImBackup>();
    let labels = json!({"carillon.dev/schedule": SCHEDULE});
    let first = json!({
        "metadata": {"name": "first", "labels": labels},
        "spec": {"cluster": NAME, "store": store},
    });
    chat.namespace.create::<ImBackup>(first).await?;
    let is_complete = |seen: &ImBackup| {
        seen.status
            .iter()
            .any(|status| status.phase == BackupPhase::Succeeded)
    };
    let first = until(&all, "first", "to succeed", BACKUP_LIMIT, is_complete).await?;
    let is_explained = |seen: &ImBackup| {
        let mut conditions = seen.status.iter().flat_map(|status| &status.conditions);
        conditions.any(|condition| condition.message.contains("no-such-bucket"))
    };
    until(
        &all,
        "misspelt",
        "to name its store",
        BACKUP_LIMIT,
        is_explained,
    )
    .await?;
    let first = first
        .status
        .and_then(|status| status.backup)
        .context("no name")?;
    let (_, first) = first.split_once('/').context("no cluster")?;
    ensure!(
        listing(&endpoint, &prefix)
            .await?
            .contains(&format!("{first}/manifest.json")),
        "{first} is not in the store"
    );

    let schedule = json!({
        "metadata": {"name": SCHEDULE},
        "spec": {"cluster": NAME, "store": store, "schedule": "* * * * *", "verify": true, "retention": {"keepLast": 1}},
    });
    // Another tenant names the store in a restore that never ends, because its Secret is missing.
    let mut endless = spec.clone();
    endless["restore"] = json!({"store": store});
    let tenant = ChatCluster::create_with(&cluster, "tenant", &endless, Vec::new()).await?;
    chat.namespace.create::<ImBackupSchedule>(schedule).await?;
    until_gone(&all, "first", BACKUP_LIMIT).await?;
    // From here on no further backup displaces the one to restore.
    let schedules = chat.namespace.api::<ImBackupSchedule>();
    let suspend = Patch::Merge(json!({"spec": {"suspend": true}}));
    schedules
        .patch(SCHEDULE, &PatchParams::default(), &suspend)
        .await?;
    let is_suspended = |seen: &ImBackupSchedule| {
        seen.status
            .iter()
            .any(|status| status.observed_generation == seen.metadata.generation)
    };
    until(
        &schedules,
        SCHEDULE,
        "to be suspended",
        BACKUP_LIMIT,
        is_suspended,
    )
    .await?;
    let mut complete = all.list(&ListParams::default()).await?.items;
    complete.retain(|backup| is_complete(backup) && !backup.spec.purge);
    let last = complete.pop().context("no backup is left")?;
    let (last_name, last) = (last.name_any(), last.status.context("no status")?);
    ensure!(last.percent == 100 && last.size.is_some(), "{last:?}");
    ensure!(last.verified_time.is_some(), "{last:?}");
    let has_backup = |seen: &ImCluster| {
        let backups = seen
            .status
            .as_ref()
            .and_then(|status| status.backups.as_ref());
        backups
            .and_then(|backups| backups.last_success.as_ref())
            .is_some_and(|name| name.starts_with(SCHEDULE))
    };
    chat.until("to report its last backup", READY_LIMIT, has_backup)
        .await?;
    // Later backups may refer to files of the first one, but its manifest must be gone.
    let objects = listing(&endpoint, &prefix).await?;
    ensure!(
        !objects.contains(&format!("{first}/manifest.json")),
        "{objects}"
    );

    ban_spammer(&chat, &endpoint, &prefix).await?;
    spec["restore"] = json!({"store": store, "backup": last.backup});
    let restored =
        ChatCluster::create_with(&cluster, "restored", &spec, vec![credentials()]).await?;
    let elsewhere = async {
        restored.ready().await?;
        reads(&restored, "kept").await?;
        check_spammer_is_banned(&restored).await?;
        restore_after_data_loss(&restored).await
    };
    let in_place = async {
        let later = rpc::as_user(ANN, said("later"));
        client(&chat).await?.send_message(later).await?;
        restore_of_expired_backup_changes_nothing(&chat, &endpoint).await?;
        restore_that_cannot_start_is_withdrawn(&chat, &spec["restore"]).await?;
        restore_in_place(&chat, &last_name).await
    };
    tokio::try_join!(elsewhere, in_place)?;
    tenant.remove().await?;
    restored.remove().await?;
    chat.remove().await
}

/// Bans a user after the backups, and waits until the ledger has that.
async fn ban_spammer(chat: &ChatCluster, endpoint: &str, prefix: &str) -> anyhow::Result<()> {
    let ledger = format!("{prefix}/_ledger/");
    let objects = async || anyhow::Ok(listing(endpoint, &ledger).await?.matches("<Key>").count());
    let before = objects().await?;
    let ban = BanUserRequest {
        user_id: SPAMMER.to_owned(),
        ..BanUserRequest::default()
    };
    let target = chat.access().await?.target(&chat.address().await?)?;
    target.backend().ban_user(ban).await?;
    eventually(BACKUP_LIMIT, async || {
        ensure!(objects().await? > before, "the ledger lacks the ban");
        Ok(())
    })
    .await
}

async fn check_spammer_is_banned(chat: &ChatCluster) -> anyhow::Result<()> {
    let target = chat.access().await?.target(&chat.address().await?)?;
    let user_ids = vec![SPAMMER.to_owned()];
    let found = target
        .backend()
        .get_users(GetUsersRequest { user_ids })
        .await?;
    let users = found.into_inner().users;
    let is_banned = |user: &User| matches!(user.restriction, Some(Restriction::Ban(_)));
    ensure!(
        users.iter().any(is_banned),
        "the restore has undone the ban: {users:?}"
    );
    Ok(())
}

/// A restored cluster loses its only volume, and restores the same backup again.
async fn restore_after_data_loss(chat: &ChatCluster) -> anyhow::Result<()> {
    if let Some(bed) = Bed::find() {
        // The Pod has created the cluster, and must not create another one.
        let before = id(chat.ready().await?);
        empty_volume(&bed, chat, "chat-0").await?;
        chat.until("to report the loss", READY_LIMIT, is_lost)
            .await?;
        // The next Pod tries to join the cluster, and must report the empty volume, too.
        let pods = chat.namespace.api::<Pod>();
        let old = pods.get("chat-0").await?.uid();
        pods.delete("chat-0", &DeleteParams::default()).await?;
        let has_exited = |pod: &Pod| {
            let status = pod.status.iter();
            let mut containers =
                status.flat_map(|status| status.container_statuses.iter().flatten());
            pod.uid() != old && containers.any(|container| container.restart_count > 0)
        };
        until(&pods, "chat-0", "to exit", READY_LIMIT, has_exited).await?;
        restore_lost_cluster(chat, before).await?;
    }
    let before = id(chat.ready().await?);
    let (now, all) = (DeleteParams::default(), ListParams::default());
    let claims = chat.namespace.api::<PersistentVolumeClaim>();
    claims.delete_collection(&now, &all).await?;
    chat.namespace.api::<Pod>().delete("chat-0", &now).await?;
    restore_lost_cluster(chat, before).await
}

fn is_lost(seen: &ImCluster) -> bool {
    reason(seen) == "DataLost"
}

async fn restore_lost_cluster(chat: &ChatCluster, lost: Option<String>) -> anyhow::Result<()> {
    let seen = chat
        .until("to report the loss", READY_LIMIT, is_lost)
        .await?;
    ensure!(id(seen) == lost, "the status has another cluster");
    chat.becomes(json!({"restore": {"replacesCluster": lost}}))
        .await?;
    reads(chat, "kept").await
}

/// Also checks that a backup is not made again after the loss of its status and of its files.
async fn restore_of_expired_backup_changes_nothing(
    chat: &ChatCluster,
    endpoint: &str,
) -> anyhow::Result<()> {
    const BACKUP: &str = "expiring";
    let prefix = format!("{:08x}", rand::random::<u32>());
    let store = format!("s3://chat/{prefix}");
    let backup = json!({"metadata": {"name": BACKUP}, "spec": {"cluster": NAME, "store": store}});
    chat.namespace.create::<ImBackup>(backup).await?;
    let first = reaches(chat, BACKUP, BackupPhase::Succeeded).await?;
    remove_status(chat, BACKUP).await?;
    let again = reaches(chat, BACKUP, BackupPhase::Succeeded).await?;
    ensure!(again.point_in_time == first.point_in_time, "{again:?}");

    expire(endpoint, &prefix, "/state/").await?;
    let old_id = id(chat.ready().await?);
    let restore = json!({"store": store, "backup": first.backup, "replacesCluster": old_id});
    chat.change(json!({"restore": restore})).await?;
    let has_failed = |seen: &ImCluster| message(seen, "Stalled").contains("cannot be restored");
    chat.until("to find the damage", READY_LIMIT, has_failed)
        .await?;
    reads(chat, "later").await?;
    reaches(chat, BACKUP, BackupPhase::Failed).await?;

    expire(endpoint, &prefix, "/").await?;
    remove_status(chat, BACKUP).await?;
    reaches(chat, BACKUP, BackupPhase::Failed).await.map(drop)
}

async fn restore_that_cannot_start_is_withdrawn(
    chat: &ChatCluster,
    restore: &Value,
) -> anyhow::Result<()> {
    let old_id = id(chat.namespace.api::<ImCluster>().get(NAME).await?);
    let mut restore = restore.clone();
    restore["replacesCluster"] = json!(old_id);
    // The preflight Pod has its own requests, so only the new member finds no Kubernetes node.
    let cpu = |amount: &str| json!({"requests": {"cpu": amount}});
    chat.change(json!({"restore": restore, "resources": cpu("1000")}))
        .await?;
    let is_stuck = |seen: &ImCluster| reason(seen) == "PodNotStarting";
    chat.until("to say why it waits", READY_LIMIT, is_stuck)
        .await?;
    let seen = chat
        .becomes(json!({"restore": null, "resources": cpu("50m")}))
        .await?;
    ensure!(id(seen) == old_id, "the old cluster has not returned");
    reads(chat, "later").await
}

async fn restore_in_place(chat: &ChatCluster, backup: &str) -> anyhow::Result<()> {
    let old_id = id(chat.ready().await?);
    let restore = async |confirmation: &str| {
        let mut command = command()?;
        command.args([
            "kubernetes",
            "--namespace",
            &chat.namespace.name,
            "restore",
            NAME,
        ]);
        command.args([
            "--backup",
            backup,
            "--confirm",
            confirmation,
            "--wait",
            "--timeout",
            "300",
        ]);
        anyhow::Ok(command.output().await?)
    };
    ensure!(!restore("yes").await?.status.success());

    let restored = restore(NAME).await?;
    ensure!(restored.status.success(), "{restored:?}");
    ensure!(
        id(chat.ready().await?) != old_id,
        "the old cluster still runs"
    );
    let mut status = command()?;
    status.args(["kubernetes", "--namespace", &chat.namespace.name]);
    let status = status.args(["admin", NAME, "status"]).output().await?;
    let is_promoted =
        String::from_utf8_lossy(&status.stdout).contains("has taken over from cluster");
    ensure!(is_promoted, "{status:?}");
    reads(chat, "kept").await?;
    check_spammer_is_banned(chat).await?;
    let claims = chat.namespace.api::<PersistentVolumeClaim>();
    until_gone(&claims, "data-chat-0", READY_LIMIT).await?;
    let later = rpc::as_user(ANN, said("later"));
    let again = client(chat).await?.send_message(later).await?;
    ensure!(
        !again.get_ref().duplicate,
        "a message after the backup has survived"
    );
    Ok(())
}
