//! Volumes grow while they are in use, even when they are full.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use carillon_crds::ImCluster;
use carillon_e2e::chat::{ChatCluster, Kind, Test, Trial, is, is_ready};
use carillon_e2e::{Bed, until_gone, while_operators_are_killed};
use carillon_tests::harness::fill_disk_except;
use carillon_tests::harness::skip;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use kube::Api;
use kube::api::{DeleteParams, ListParams};
use serde_json::json;

use crate::progress::container;

/// Size of messages that fill the test's volumes within a minute.
const LARGE_TEXT_BYTES: usize = 60 << 10;
const GROW_LIMIT: Duration = Duration::from_secs(300);
/// Each step takes a second or two, and operators must be killed during the change.
const SIZES: [&str; 4] = ["2Gi", "3Gi", "4Gi", "5Gi"];
/// Size of the volumes of a new cluster. A fifth of it stays free for a while.
const SMALL: &str = "300Mi";
/// Free space that messages fill up, so that the test does not depend on how fast the machine is.
/// The volumes grow below about 48 MiB.
const MESSAGES_BYTES: u64 = 58 << 20;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn volumes_grow_without_interrupting_clients() -> anyhow::Result<()> {
    let test = "volumes grow";
    // Each member has a second volume.
    let spec = json!({"storage": {"warm": {"size": "1Gi"}}});
    Test::new(test, spec, Kind::Planned)
        .run(async |trial| {
            let growing = async {
                for size in SIZES {
                    trial
                        .chat
                        .becomes(json!({"storage": {"size": size, "warm": {"size": size}}}))
                        .await?;
                }
                Ok(())
            };
            while_operators_are_killed("volumes grow", Duration::from_secs(2), growing).await?;
            let claims = trial.chat.namespace.api::<PersistentVolumeClaim>();
            let claims = claims.list(&ListParams::default()).await?;
            ensure!(
                claims.items.len() == 6,
                "expected 6 volumes, found {}",
                claims.items.len()
            );
            for claim in claims {
                let status = claim.status.context("no status")?;
                let has = status.capacity.and_then(|all| all.get("storage").cloned());
                ensure!(
                    has.is_some_and(|has| Some(&has.0.as_str()) == SIZES.last()),
                    "{:?}",
                    claim.metadata.name
                );
            }
            Ok(())
        })
        .await
}

fn volumes(seen: &ImCluster) -> Vec<Option<&str>> {
    let members = seen.status.iter().flat_map(|status| &status.members);
    members.map(|member| member.volume.as_deref()).collect()
}

/// Returns the directory of a member's first data volume on the test bed.
async fn volume_directory(chat: &ChatCluster, member: &str) -> anyhow::Result<PathBuf> {
    let claims = chat.namespace.api::<PersistentVolumeClaim>();
    let claim = claims.get(&format!("data-{member}")).await?.spec;
    let name = claim.and_then(|spec| spec.volume_name);
    let all = Api::<PersistentVolume>::all(claims.into_client());
    let volume = all.get(&name.context("the claim is not bound")?).await?;
    let local = volume.spec.and_then(|spec| spec.local);
    Ok(local.context("the volume is not local")?.path.into())
}

/// Fills a member's volume on the test bed with a file, until `left_bytes` are free.
async fn fill_volume(trial: &Trial, member: &str, left_bytes: u64) -> anyhow::Result<()> {
    let directory = volume_directory(&trial.chat, member).await?;
    fill_disk_except(&directory.join("ballast"), left_bytes)
}

/// Deletes all files of a member, and kills its container. Its Pod and its claim stay.
pub async fn empty_volume(bed: &Bed, chat: &ChatCluster, member: &str) -> anyhow::Result<()> {
    let directory = volume_directory(chat, member).await?;
    let (host, id) = container(chat, member).await?;
    // A running node would write new files.
    bed.signal_container(&host, &id, "STOP").await?;
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            fs::remove_dir_all(path)?
        } else {
            fs::remove_file(path)?
        }
    }
    bed.kill_container(&host, &id).await
}

/// Volumes that messages and logs nearly fill grow automatically, up to `maxSize`.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn full_volumes_grow_automatically() -> anyhow::Result<()> {
    let test = "full disks";
    let spec = json!({
        "storage": {"size": SMALL, "className": "sized", "autoGrow": {"maxSize": "1Gi"}},
    });
    Test::new(test, spec, Kind::Failure)
        .with_load(|load| load.text_bytes = LARGE_TEXT_BYTES)
        .run(async |trial| {
            let Some(_) = &trial.bed else {
                skip(format!("{test}: only the test bed has this storage class"));
                return Ok(());
            };
            let before = trial.chat.ready().await?;
            let small = volumes(&before).iter().all(|size| *size == Some(SMALL));
            ensure!(
                small,
                "the volumes have already grown: {:?}",
                volumes(&before)
            );
            let grown = |seen: &ImCluster| {
                is_ready(seen) && volumes(seen).iter().all(|size| *size != Some(SMALL))
            };
            let growing = async {
                for member in ["chat-0", "chat-1", "chat-2"] {
                    fill_volume(trial, member, MESSAGES_BYTES).await?;
                }
                trial
                    .chat
                    .until("its volumes to grow", GROW_LIMIT, grown)
                    .await?;
                trial.check_progress().await
            };
            while_operators_are_killed("disks fill", Duration::from_secs(1), growing).await
        })
        .await
}

/// A node that cannot start does not answer the operator's calls.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn volume_grows_when_node_cannot_start_on_it() -> anyhow::Result<()> {
    let test = "a disk without a free byte";
    let spec = json!({
        "storage": {"size": SMALL, "className": "sized", "autoGrow": {"maxSize": "4Gi"}},
    });
    Test::new(test, spec, Kind::Failure)
        .run(async |trial| {
            let Some(_) = &trial.bed else {
                skip(format!("{test}: only the test bed has this storage class"));
                return Ok(());
            };
            let chat = &trial.chat;
            chat.change(json!({"paused": true})).await?;
            chat.until("to be paused", GROW_LIMIT, |seen| {
                is(seen, "Paused", "True")
            })
            .await?;
            let pods = chat.namespace.api::<Pod>();
            pods.delete("chat-1", &DeleteParams::default()).await?;
            until_gone(&pods, "chat-1", GROW_LIMIT).await?;
            fill_volume(trial, "chat-1", 0).await?;

            chat.change(json!({"paused": false})).await?;
            let grown = |seen: &ImCluster| {
                is_ready(seen) && volumes(seen) == [SMALL, "1Gi", SMALL].map(Some)
            };
            chat.until("the full volume to grow by one step", GROW_LIMIT, grown)
                .await?;
            Ok(())
        })
        .await
}
