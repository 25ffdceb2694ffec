//! A daily backup uploads little, although the day's messages are spread over the whole state.

use anyhow::{Context as _, Result, ensure};
use carillon_backup_format::{ChunkLocation, Manifest};
use carillon_client::proto as v1;
use carillon_client::{BackendClient, Credentials, text};
use carillon_tests::harness::{Cluster, ClusterOptions};
use futures_util::future::try_join_all;
use rand::SeedableRng as _;
use rand::distr::{Alphanumeric, SampleString as _};
use rand::rngs::StdRng;

use super::{
    address, delete, files_in, one_restored_node, part_with_deltas, timeline, try_backup, verify,
};
use crate::tiers::{admin, api};

/// The number of groups, and of users.
const GROUPS: usize = 200;
const MEMBERS: usize = 4;
const OLD_MESSAGES: usize = 25;
const TEXT_BYTES: usize = 300;
/// Each group gets one message in these days. So a day adds 1 % to all messages.
const DAYS: usize = 4;

fn group(number: usize) -> String {
    format!("group-{number}")
}

fn user(number: usize) -> String {
    format!("user-{}", number % GROUPS)
}

fn random_text(seed: usize) -> String {
    let random = &mut StdRng::seed_from_u64(seed as u64);
    Alphanumeric.sample_string(random, TEXT_BYTES)
}

async fn create_old_group(cluster: &Cluster, number: usize) -> Result<()> {
    let (id, owner) = (group(number), api(cluster, &user(number))?);
    let others = Vec::from_iter((1..MEMBERS).map(|next| user(number + next)));
    let others = Vec::from_iter(others.iter().map(String::as_str));
    owner
        .create_group(Some(id.as_str().into()), &id, &others)
        .await?;
    let messages = (1..=OLD_MESSAGES).map(|index| v1::ImportedMessage {
        sender_id: user(number + index % MEMBERS),
        client_message_id: index.to_string(),
        content: Some(text(random_text(index * GROUPS + number))),
        sent_at_ms: 1_500_000_000_000,
        ..Default::default()
    });
    let backend = BackendClient::new(&cluster.client_addresses(), Credentials::default())?;
    backend.import_messages(&id, 2, messages.collect()).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn daily_backup_uploads_less_than_a_tenth_and_restores_alone() -> Result<()> {
    let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let mut options = ClusterOptions::default();
    (options.nodes, options.replication_factor, options.shards) = (1, 1, 3);
    let cluster = Cluster::start(options).await?;
    for numbers in Vec::from_iter(0..GROUPS).chunks(20) {
        try_join_all(
            numbers
                .iter()
                .map(|number| create_old_group(&cluster, *number)),
        )
        .await?;
    }
    let admin = admin(&cluster)?;
    let mut last = try_backup(&admin, &address(&store), "first").await?;
    let whole = last.bytes;
    for day in 0..DAYS {
        for number in (day..GROUPS).step_by(DAYS) {
            let sender = api(&cluster, &user(number))?;
            sender
                .send(group(number), text(random_text(number)))
                .await?;
        }
        let backup = try_backup(&admin, &address(&store), &format!("day-{day}")).await?;
        let mut uploaded = 0;
        for file in files_in(&store.path().join(&backup.cluster_id).join(&backup.name))? {
            uploaded += file.metadata()?.len();
        }
        println!(
            "day {day}: {uploaded} of {whole} bytes, {} without the lists",
            backup.new_bytes
        );
        ensure!(backup.new_bytes < uploaded && uploaded < whole / 10);
        delete(&admin, &store, &last).await?;
        last = backup;
    }
    // Each file is intact, but the list does not give the state. A manifest of release 0.4 has no
    // hashes, which would show that first.
    let directory = store.path().join(&last.cluster_id).join(&last.name);
    let manifest_path = directory.join("manifest.json");
    let mut manifest: Manifest = serde_json::from_slice(&std::fs::read(&manifest_path)?)?;
    manifest.part_hashes.clear();
    let mut fields = serde_json::to_value(manifest)?;
    fields.as_object_mut().context("no fields")?.remove("hash");
    std::fs::write(manifest_path, fields.to_string())?;
    let (path, intact) = part_with_deltas(&store, &last)?;
    let damages: [fn(&mut ChunkLocation); 4] = [
        |chunk| chunk.keys += 1,
        |chunk| chunk.hash = "0".repeat(64),
        |chunk| drop(chunk.deltas.pop()),
        |chunk| {
            let delta = chunk.deltas[0].clone();
            (chunk.name, chunk.backup, chunk.bytes) = (delta.name, delta.backup, delta.bytes);
        },
    ];
    for damage in damages {
        let mut part = intact.clone();
        let chunk = part.chunks.iter_mut().find(|one| !one.deltas.is_empty());
        damage(chunk.context("no chunk has deltas")?);
        std::fs::write(&path, serde_json::to_vec(&part)?)?;
        let (problems, _) = verify(&admin, &address(&store), &last).await?;
        ensure!(problems.len() == 1, "{problems:?}");
    }
    std::fs::write(&path, serde_json::to_vec(&intact)?)?;
    let (problems, _) = verify(&admin, &address(&store), &last).await?;
    ensure!(problems.is_empty(), "{problems:?}");

    let restored = Cluster::start(one_restored_node(&store, &cold)).await?;
    for number in (0..GROUPS).step_by(7) {
        let (id, reader) = (group(number), user(number + 1));
        let original = timeline(&api(&cluster, &reader)?, &id).await?;
        ensure!(timeline(&api(&restored, &reader)?, &id).await? == original);
    }

    // The backup has the footprint index, so an erasure does not scan all groups.
    let found = crate::erasure::erase(&crate::tiers::admin(&restored)?, &user(0), true).await?;
    ensure!(
        found.messages > 0 && found.entries < (GROUPS * OLD_MESSAGES / 10) as u64,
        "{found:?}"
    );

    // No file of before an erasure may stay below a delta.
    crate::erasure::erase(&admin, &user(0), false).await?;
    try_backup(&admin, &address(&store), "erased").await?;
    let said = random_text(0);
    ensure!(crate::erasure::is_in(store.path(), &said)?);
    delete(&admin, &store, &last).await?;
    ensure!(!crate::erasure::is_in(store.path(), &said)?);
    Ok(())
}
