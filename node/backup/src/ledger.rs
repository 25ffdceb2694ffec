//! The ledger in an object store: the changes of accounts that a restore must not undo
//! (decision 0144).
//!
//! A restore would otherwise bring back erased users, and lift later bans. Nodes append *objects*,
//! each with some entries. An object is named by a number and its hash, and lists the objects with
//! the previous number. Writers take no lock, so several objects may share a number.
//!
//! A backup names the last object at its start. A restore reads all objects with larger numbers,
//! and applies their entries again.
//!
//! Has no state. Invariants: no object is changed or deleted; a damaged object is an error, and so is
//! a missing one that a later object names.

use std::collections::BTreeSet;

use anyhow::{Context as _, anyhow, bail, ensure};
use carillon_backup_format::{LedgerLink, LedgerObject, LedgerObjectName, Manifest, hash_of};
use carillon_config::RestoreConfig;
use carillon_control::map::{ClusterEventKind, LedgerStep, SourceLedger};
use carillon_core::ledger::LedgerEntry;
use carillon_core::records::Record as _;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::PutMode;
use object_store::path::Path;

use crate::primary_fence::in_time;
use crate::{BackupStore, NodeContext, time_of};

/// The directory with the ledgers. No cluster has this id.
const LEDGER: &str = "_ledger";
/// The end of the name of a file that accepts the loss of an object.
const LOST: &str = ".lost";
/// Number of objects in one directory, so that a writer lists few of them.
const GROUP_OBJECTS: u64 = 1_000;
/// Maximum number of objects that are read at the same time.
const READS_CONCURRENT_MAX: usize = 32;

/// The directory of an object. The padding lets callers sort and compare directories as texts.
fn group_of(number: u64) -> String {
    format!("{:09}", number / GROUP_OBJECTS)
}

/// What a restore has read of the ledger.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LedgerContent {
    /// The entries that the backup may lack.
    pub entries: Vec<LedgerEntry>,
    /// Whether the store has the object that the backup names, or any object if it names none. Of
    /// several stores only the first counts: the others may have an outdated copy.
    pub has_start: bool,
    /// Whether an operator has accepted the loss of an object that the backup may lack.
    pub has_gap: bool,
}

/// One ledger in one store.
pub(super) struct Ledger {
    store: BackupStore,
    id: String,
}

impl Ledger {
    pub fn open(store: &str, id: &str) -> anyhow::Result<Self> {
        let (store, id) = (BackupStore::open(store)?, id.to_owned());
        Ok(Self { store, id })
    }

    fn path(&self, name: &LedgerObjectName) -> Path {
        let (group, name) = (group_of(name.number), name.to_string());
        self.store.path(&[LEDGER, &self.id, &group, &name])
    }

    async fn groups(&self) -> anyhow::Result<Vec<String>> {
        self.store.directories(&[LEDGER, &self.id]).await
    }

    /// The names of all files of a group.
    async fn files(&self, group: &str) -> anyhow::Result<BTreeSet<String>> {
        let files = self.store.files(&[LEDGER, &self.id, group]).await?;
        let names = files.iter().filter_map(|file| file.location.filename());
        Ok(names.map(str::to_owned).collect())
    }

    /// The objects with the largest number; none if the store lacks the ledger.
    pub async fn last_objects(&self) -> anyhow::Result<Vec<LedgerObjectName>> {
        // On a disk, a directory outlives its files.
        for group in self.groups().await?.iter().rev() {
            let mut names = objects_among(&self.files(group).await?);
            if let Some(last) = names.last().map(|last| last.number) {
                names.retain(|name| name.number == last);
                return Ok(names);
            }
        }
        Ok(Vec::new())
    }

    /// Fails while a copy of the cluster's disks *contests* the stores: it runs as a second
    /// cluster, and writes to them, too. An entry is final, and a restore of the original must not
    /// erase the users whom the copy has erased.
    pub async fn check_uncontested(&self, context: &NodeContext) -> anyhow::Result<()> {
        let listed = self.store.markers();
        let (markers, meta) = listed.read(context.cluster.watch_meta()).await?;
        ensure!(
            meta.ownership.contest.is_none() && meta.ownership.sign_of_copy(&markers).is_none(),
            "the entries wait until an admin has chosen between this cluster and its copy"
        );
        Ok(())
    }

    /// Adds an object. The entries must be committed in their shards already. A restore skips all
    /// objects up to the number that its backup names, so the state of that backup must have their
    /// changes.
    pub async fn append(&self, entries: Vec<LedgerEntry>) -> anyhow::Result<()> {
        let previous = self.last_objects().await?;
        // If the ledger is lost and begins again, the nonce gives its objects other names. A
        // restore then notices that its start is missing.
        let nonce = rand::random();
        let (name, bytes) = LedgerObject {
            previous,
            entries,
            nonce,
        }
        .stored();
        let (path, once) = (self.path(&name), PutMode::Create.into());
        match self.store.store.put_opts(&path, bytes.into(), once).await {
            // An object with this name has the same bytes.
            Ok(_) | Err(object_store::Error::AlreadyExists { .. }) => Ok(()),
            Err(error) => Err(error).with_context(|| format!("cannot write {path}")),
        }
    }

    /// Reads the entries after an object, or all entries if the store lacks that object.
    async fn read(&self, named: Option<&LedgerObjectName>) -> anyhow::Result<LedgerContent> {
        let after = match named {
            Some(name) => self.store.read(&self.path(name)).await?.map(|_| name),
            None => None,
        };
        // Other objects with the named number are skipped, even if they were written later. Their
        // writers listed the ledger before the named object existed, and had committed their
        // entries by then. So the backup has those changes.
        let first = after.map_or(0, |after| after.number + 1);
        let mut files = BTreeSet::new();
        for group in self.groups().await? {
            if group >= group_of(first) {
                files.extend(self.files(&group).await?);
            }
        }
        let mut names = objects_among(&files);

        // Without its start, the store has another ledger or only the rest of this one.
        let has_start = after.is_some() || (named.is_none() && !names.is_empty());

        // An operator accepts the loss of an object with an empty file `NAME.lost`. The object is
        // then skipped, and reported as a gap.
        let is_needed = |name: &LedgerObjectName| {
            name.number >= first && !files.contains(&format!("{name}{LOST}"))
        };
        names.retain(is_needed);
        let lost = files.iter().filter_map(|file| file.strip_suffix(LOST));
        let mut lost = lost.filter_map(LedgerObjectName::parse);
        let has_gap = lost.any(|name| name.number >= first);

        let objects = stream::iter(names).map(|name| self.read_object(name));
        let objects: Vec<_> = objects.buffered(READS_CONCURRENT_MAX).try_collect().await?;
        let mut entries = Vec::new();
        for object in objects {
            entries.extend(object.entries);
            for previous in object.previous {
                // The listing lacks an object that a later one names. It was written during the
                // listing, or it is lost. `read_object` fails in the second case.
                if is_needed(&previous) && !files.contains(&previous.to_string()) {
                    entries.extend(self.read_object(previous).await?.entries);
                }
            }
        }
        Ok(LedgerContent {
            entries,
            has_start,
            has_gap,
        })
    }

    async fn read_object(&self, name: LedgerObjectName) -> anyhow::Result<LedgerObject> {
        let path = self.path(&name);
        let fault = match self.store.read(&path).await? {
            Some(bytes) if hash_of(&bytes) == name.hash => {
                return LedgerObject::decode(&bytes).with_context(|| format!("cannot use {path}"));
            }
            Some(_) => "damaged",
            None => "missing",
        };
        bail!(
            "{path} is {fault}: put it back, or accept the loss of its entries with an empty object \
             {path}{LOST}"
        )
    }
}

/// The objects among some files, in the order of their numbers.
/// Names begin with the number, padded with zeros, so the order of the texts is that order.
fn objects_among(files: &BTreeSet<String>) -> Vec<LedgerObjectName> {
    let names = files.iter().map(|file| LedgerObjectName::parse(file));
    names.flatten().collect()
}

/// The link for a backup in `backup_store` that begins now. An outage of the ledger's store stops no
/// backup: its restore then reads the whole ledger.
pub(super) async fn link(context: &NodeContext, backup_store: &str) -> LedgerLink {
    let id = context.cluster.meta().ledger_id().to_owned();
    let Some(store) = context.ledger_store.as_deref() else {
        tracing::warn!(
            "the cluster keeps no ledger, so a restore of this backup undoes later erasures and bans; set ledger.store"
        );
        return LedgerLink {
            id,
            ..LedgerLink::default()
        };
    };
    let last = in_time(async { Ledger::open(store, &id)?.last_objects().await }).await;
    LedgerLink {
        id,
        store: (!is_same_store(store, backup_store)).then(|| store.to_owned()),
        // A restore continues after the number, so any object with that number serves.
        last_object: last.unwrap_or_default().first().map(ToString::to_string),
    }
}

fn is_same_store(one: &str, other: &str) -> bool {
    one.trim_end_matches('/') == other.trim_end_matches('/')
}

/// The ledger that continues a backup, with nothing to apply.
pub(super) fn of_backup(manifest: &Manifest) -> SourceLedger {
    let link = manifest.ledger.as_ref();
    SourceLedger {
        id: link.map_or(&manifest.cluster_id, |link| &link.id).clone(),
        stores: Vec::new(),
        last_object: link.and_then(|link| link.last_object.clone()),
        is_missing: false,
        step: LedgerStep::Done,
    }
}

/// Finds and checks the ledger for a restore. Returns it with the entries that the backup may lack.
/// `own_store` is the ledger's store in the new cluster, which an earlier restore may have used, too.
pub(super) async fn resolve(
    config: &RestoreConfig,
    own_store: Option<&str>,
    manifest: &Manifest,
) -> anyhow::Result<(SourceLedger, Vec<LedgerEntry>)> {
    let mut ledger = of_backup(manifest);
    if config.omit_ledger {
        ledger.step = LedgerStep::Omitted;
        return Ok((ledger, Vec::new()));
    }

    // Read each store that may have entries, once. The expected one comes first, because only the
    // first store decides `has_start`.
    let linked = manifest
        .ledger
        .as_ref()
        .and_then(|link| link.store.as_deref());
    let named = config.ledger_store.as_deref().or(linked);
    for store in [named, Some(config.store.as_str()), own_store]
        .into_iter()
        .flatten()
    {
        if !ledger
            .stores
            .iter()
            .any(|known| is_same_store(known, store))
        {
            ledger.stores.push(store.to_owned());
        }
    }
    let content = read_ledger(&ledger).await?;
    ledger.is_missing = !content.has_start || content.has_gap;
    if !content.entries.is_empty() {
        ledger.step = LedgerStep::Listing;
    }
    Ok((ledger, content.entries))
}

/// Reads the ledger in all its stores. The entries are in the order of their times.
///
/// # Errors
/// When a store does not answer, or an object is damaged or missing.
pub async fn read_ledger(ledger: &SourceLedger) -> anyhow::Result<LedgerContent> {
    let after = ledger.last_object.as_deref();
    let after = after.and_then(LedgerObjectName::parse);
    let mut all = LedgerContent::default();
    for (index, store) in ledger.stores.iter().enumerate() {
        let read = async { Ledger::open(store, &ledger.id)?.read(after.as_ref()).await };
        let content = read.await.map_err(|error| {
            anyhow!(
                "cannot read the ledger in {store}: {error:#}; if the ledger has moved, set \
                 restore.ledger_store; to undo all later erasures and bans, set restore.omit_ledger"
            )
        })?;
        all.entries.extend(content.entries);
        all.has_start |= content.has_start && index == 0;
        all.has_gap |= content.has_gap;
    }
    all.entries = without_repeats(all.entries);
    Ok(all)
}

/// Sorts entries by time. Of a change that a user got several times in a row, only the last remains:
/// uploads are repeated, and an erasure or a revocation makes two entries.
fn without_repeats(mut entries: Vec<LedgerEntry>) -> Vec<LedgerEntry> {
    // By user, and newest first, because `dedup_by` keeps the first of a run.
    entries.sort_by(|one, other| (&one.user, other.at).cmp(&(&other.user, one.at)));
    entries.dedup_by(|one, other| one.user == other.user && one.change == other.change);
    entries.sort_by_key(|entry| entry.at);
    entries
}

/// What a restore of the state at a time does with the ledger, as lines for the operator. Only the
/// restore has that state, so this selects the entries by their times.
pub(super) fn describe(ledger: &SourceLedger, entries: &[LedgerEntry], at_ms: i64) -> Vec<String> {
    let later = entries.iter().filter(|entry| entry.at.0 > at_ms);
    let line =
        |entry: &LedgerEntry| format!("the restore applies the {entry} of {}", time_of(entry.at.0));
    let mut lines: Vec<String> = later.map(line).collect();
    let count = lines.len() as u64;
    lines.push(ClusterEventKind::LedgerListed { count }.to_string());
    lines.extend(ledger.warning().map(|warning| warning.to_string()));
    lines
}

#[cfg(test)]
mod tests;
