//! A schedule backs a cluster up, another namespace restores it, and the retention purges it. A
//! restore in place replaces the cluster's data.

use std::env;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use carillon_crds::backup::BackupPhase;
use carillon_crds::{ImBackup, ImBackupSchedule, ImCluster};
use carillon_e2e::chat::{ChatCluster, NAME, READY_LIMIT, message, reason};
use carillon_e2e::{Cluster, Order, turn, until, until_gone};
use carillon_tests::harness::skip;
use carillon_tests::rpc;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use serde_json::{Value, json};

use crate::command::command;
use crate::standby::{ANN, backups, client, credentials, reads, said};

const SCHEDULE: &str = "minutely";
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
            .any(|one| one.phase == BackupPhase::Succeeded)
    };
    let first = until(&all, "first", "to succeed", BACKUP_LIMIT, is_complete).await?;
    let is_explained = |seen: &ImBackup| {
        let mut conditions = seen.status.iter().flat_map(|one| &one.conditions);
        conditions.any(|one| one.message.contains("no-such-bucket"))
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
        "spec": {"cluster": NAME, "store": store, "schedule": "* * * * *", "retention": {"keepLast": 1}},
    });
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
            .any(|one| one.observed_generation == seen.metadata.generation)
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
    complete.retain(|one| is_complete(one) && !one.spec.purge);
    let last = complete.pop().context("no backup is left")?;
    let (last_name, last) = (last.name_any(), last.status.context("no status")?);
    ensure!(last.percent == 100 && last.size.is_some(), "{last:?}");
    let has_backup = |seen: &ImCluster| {
        let backups = seen.status.as_ref().and_then(|one| one.backups.as_ref());
        backups
            .and_then(|one| one.last_success.as_ref())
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

    spec["restore"] = json!({"store": store, "backup": last.backup});
    let restored =
        ChatCluster::create_with(&cluster, "restored", &spec, vec![credentials()]).await?;
    restored.ready().await?;
    reads(&restored, "kept").await?;
    tokio::try_join!(
        restore_in_place(&chat, &store, &last_name),
        restore_after_data_loss(&restored),
    )?;
    restored.remove().await?;
    chat.remove().await
}

/// Deletes the only volume of a restored cluster, and restores the same backup again.
async fn restore_after_data_loss(chat: &ChatCluster) -> anyhow::Result<()> {
    let (claims, now) = (
        chat.namespace.api::<PersistentVolumeClaim>(),
        DeleteParams::default(),
    );
    claims.delete("data-chat-0", &now).await?;
    chat.namespace.api::<Pod>().delete("chat-0", &now).await?;
    let is_lost = |seen: &ImCluster| reason(seen) == "DataLost";
    let seen = chat
        .until("to report the loss", READY_LIMIT, is_lost)
        .await?;
    let id = seen.status.and_then(|status| status.cluster_id);
    chat.becomes(json!({"restore": {"replacesCluster": id}}))
        .await?;
    reads(chat, "kept").await
}

async fn restore_in_place(chat: &ChatCluster, store: &str, backup: &str) -> anyhow::Result<()> {
    let id = |seen: ImCluster| seen.status.and_then(|status| status.cluster_id);
    let old_id = id(chat.ready().await?);
    let later = || rpc::as_user(ANN, said("later"));
    client(chat).await?.send_message(later()).await?;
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

    // A backup that does not exist deletes nothing.
    let missing = json!({"store": store, "backup": "no/backup", "replacesCluster": old_id});
    chat.change(json!({"restore": missing})).await?;
    let has_failed = |seen: &ImCluster| message(seen, "Stalled").contains("has no backup");
    chat.until("to miss the backup", READY_LIMIT, has_failed)
        .await?;
    reads(chat, "later").await?;

    let restored = restore(NAME).await?;
    ensure!(restored.status.success(), "{restored:?}");
    ensure!(
        id(chat.ready().await?) != old_id,
        "the old cluster still runs"
    );
    reads(chat, "kept").await?;
    let again = client(chat).await?.send_message(later()).await?;
    ensure!(
        !again.get_ref().duplicate,
        "a message after the backup has survived"
    );
    Ok(())
}
