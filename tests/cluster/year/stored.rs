//! Reads what a cluster stores from its backups, which have all keys of one instant.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result};
use carillon_backup_format::{ChunkError, ChunkLocation, ChunkName, Content, Part};
use carillon_core::{SlotRange, keys};
use carillon_proto::admin::Backup;
use carillon_tests::bucket::Bucket;

pub const BACKUP_STORE: &str = "s3://chat/backups";
pub const COLD_STORE: &str = "s3://chat/cold";

/// The state of all shards.
#[derive(Default)]
pub struct State {
    pub records: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The size of each segment that the records refer to.
    pub segments: BTreeMap<String, u64>,
}

fn parts(bucket: &Bucket, backup: &Backup) -> Result<Vec<Part>> {
    let prefix = format!("backups/{}/{}/slots/", backup.cluster_id, backup.name);
    let files = bucket.objects(&prefix).into_values();
    files
        .map(|file| Ok(serde_json::from_slice(&file)?))
        .collect()
}

/// The number of chunks and segments that these backups refer to.
pub fn needed_files(bucket: &Bucket, backups: &[Backup]) -> Result<u64> {
    let mut files = BTreeSet::new();
    for backup in backups {
        for part in parts(bucket, backup)? {
            let chunks = part.chunks.iter().flat_map(ChunkLocation::files);
            files.extend(chunks.map(|(owner, name, _)| (owner.to_owned(), name.to_owned())));
            files.extend(
                part.segments
                    .into_iter()
                    .map(|file| (file.backup, file.name)),
            );
        }
    }
    Ok(files.len() as u64)
}

impl State {
    pub fn read(bucket: &Bucket, backup: &Backup) -> Result<Self> {
        let (objects, mut state) = (bucket.objects("backups/"), Self::default());
        for part in parts(bucket, backup)? {
            for chunk in &part.chunks {
                let mut files = Vec::new();
                for (owner, name, _) in chunk.files() {
                    let path = format!("backups/{}/{owner}/state/{name}", backup.cluster_id);
                    let bytes = objects.get(&path).with_context(|| format!("no {path}"))?;
                    files.push(Content::read(
                        &ChunkName::parse(name).context(path)?,
                        bytes,
                    )?);
                }
                let content = files.remove(0).with_deltas(&files)?;
                content.each::<ChunkError>(SlotRange::ALL, &mut |key, value| {
                    state.records.insert(key.to_vec(), value.to_vec());
                    Ok(())
                })?;
            }
            let segments = part.segments.into_iter();
            state
                .segments
                .extend(segments.map(|file| (file.name, file.bytes)));
        }
        Ok(state)
    }

    /// The number of keys of each kind.
    pub fn counts(&self) -> BTreeMap<u8, u64> {
        let mut counts = BTreeMap::new();
        for kind in self.records.keys().filter_map(|key| keys::kind_of(key)) {
            *counts.entry(kind).or_default() += 1;
        }
        counts
    }

    /// The size of the records and segments that are new or changed, and of the deleted keys.
    pub fn changed_bytes(&self, before: &Self) -> u64 {
        let written = self.records.iter();
        let written = written.filter(|(key, value)| before.records.get(*key) != Some(value));
        let deleted = before
            .records
            .keys()
            .filter(|key| !self.records.contains_key(*key));
        let records = written.map(|(key, value)| key.len() + value.len());
        let segments = self
            .segments
            .iter()
            .filter(|(name, _)| !before.segments.contains_key(*name));
        records.chain(deleted.map(Vec::len)).sum::<usize>() as u64
            + segments.map(|(_, bytes)| bytes).sum::<u64>()
    }
}
