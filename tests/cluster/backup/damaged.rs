//! A backup that a restore has found damaged no longer counts as usable.

use anyhow::{Context as _, Result, ensure};
use carillon_client::admin_proto::ListBackupsRequest;
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, ClusterOptions};

use super::{START_FAILURE_LIMIT, address, create_groups, files_in, one_restored_node, try_backup};
use crate::tiers::admin;

#[tokio::test(flavor = "multi_thread")]
async fn restore_records_the_damage_that_it_finds() -> Result<()> {
    let mut options = ClusterOptions::default();
    (options.nodes, options.replication_factor, options.shards) = (1, 1, 1);
    let source = Cluster::start(options).await?;
    create_groups(&source).await?;
    let admin = admin(&source)?;
    // A restore misses a file before it begins, and finds a wrong bit only when it reads it.
    for is_missing in [true, false] {
        let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
        let backup = try_backup(&admin, &address(&store), "one").await?;
        let state = store.path().join(&backup.cluster_id).join("one/state");
        let file = files_in(&state)?.pop().context("the backup has no state")?;
        if is_missing {
            std::fs::remove_file(&file)?;
        } else {
            let mut bytes = std::fs::read(&file)?;
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;
            std::fs::write(&file, bytes)?;
        }
        let mut restored = Cluster::unstarted(one_restored_node(&store, &cold))?;
        restored.spawn(1)?;
        eventually(START_FAILURE_LIMIT, async || {
            let request = ListBackupsRequest {
                store: address(&store),
            };
            let list = admin.call(request).await?.backups;
            ensure!(list.iter().any(|one| one.damaged), "{list:?}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}
