//! Checks the files of a backup. Backups share files, and a store may lose some, for example to an
//! expiry rule. So nothing relies on a file only because an earlier backup has named it.
//!
//! There are two depths. `check_files` only compares listings and sizes, so it is cheap. `verify`
//! reads every byte. A damaged file gets a *mark*, an empty file in the directory `damaged`, so
//! that later cheap checks know of it.
//!
//! A backup's *parts* list its files: *chunks* of keys and values, their *deltas*, and *segments*
//! with old messages. A file's *owner* is the backup whose directory has it.
//!
//! The *log archive* continues a *base* backup with a chain of *checkpoints*, each with the log
//! entries since the previous one. A restore replays them to reach a later time.
//!
//! Has no state: the results of verifications are files in the store.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use carillon_backup_format::{
    Checkpoint, ChunkError, ChunkLocation, ChunkName, Content, Manifest, Part, Segment, hash_of,
};
use carillon_clock::now;
use carillon_core::SlotRange;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::ObjectStoreExt as _;
use object_store::path::Path;

use crate::chain::{Cause, CheckpointId};
use crate::target_time::advice_to_accept;
use crate::{ARCHIVE_GAP, BackupStore, DAMAGED, SEGMENTS, STATE, VERIFIED, Verification, time_of};

/// Maximum number of chunks or segments that are read at the same time.
const READS_CONCURRENT_MAX: usize = 4;
/// Maximum number of files that an error names.
const NAMED_MAX: usize = 5;

/// A file that a backup refers to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BackupFile {
    /// The backup that has the file, or the log archive.
    pub owner: String,
    /// [`STATE`] or [`SEGMENTS`].
    pub kind: &'static str,
    pub name: String,
    pub bytes: u64,
    /// See [`Segment::hash`]. Empty for the state, whose names are hashes. Also empty for a segment
    /// whose hash is unknown; then only its format and size are checked.
    pub hash: String,
}

impl From<&Segment> for BackupFile {
    fn from(segment: &Segment) -> Self {
        Self {
            owner: segment.backup.clone(),
            kind: SEGMENTS,
            name: segment.name.clone(),
            bytes: segment.bytes,
            hash: segment.hash.clone(),
        }
    }
}

/// The results of [`BackupStore::usable_files`], by owner and kind.
type Listings = HashMap<(String, &'static str), HashMap<String, u64>>;

/// The file of a chunk, and then its deltas.
fn files_of_chunk(chunk: &ChunkLocation) -> Vec<BackupFile> {
    let files = chunk.files().map(|(owner, name, bytes)| BackupFile {
        owner: owner.to_owned(),
        kind: STATE,
        name: name.to_owned(),
        bytes,
        hash: String::new(),
    });
    files.collect()
}

/// The files of some parts, each once.
pub(super) fn files_of(parts: &[Part]) -> BTreeSet<BackupFile> {
    let chunks = parts.iter().flat_map(|part| &part.chunks);
    let chunks = chunks.flat_map(files_of_chunk);
    let segments = parts.iter().flat_map(|part| &part.segments);
    chunks.chain(segments.map(BackupFile::from)).collect()
}

/// Fails if there are problems. The Kubernetes operator recognizes the beginning of this text.
fn ensure_restorable(name: &str, problems: &[String]) -> anyhow::Result<()> {
    if problems.is_empty() {
        return Ok(());
    }
    let named = problems[..problems.len().min(NAMED_MAX)].join("; ");
    bail!(
        "backup {name} cannot be restored, because {} of its files are missing or damaged: {named}",
        problems.len()
    )
}

impl BackupStore {
    pub(super) fn file_path(&self, cluster: &str, file: &BackupFile) -> Path {
        self.path(&[cluster, &file.owner, file.kind, &file.name])
    }

    /// The file that marks another one as damaged.
    pub(super) fn damage_path(&self, cluster: &str, file: &BackupFile) -> Path {
        self.path(&[cluster, &file.owner, DAMAGED, &file.name])
    }

    /// The sizes of the files of one kind in a backup's directory, by name. Leaves out those that
    /// are marked as damaged.
    pub(super) async fn usable_files(
        &self,
        cluster: &str,
        owner: &str,
        kind: &str,
    ) -> anyhow::Result<HashMap<String, u64>> {
        let mut usable = HashMap::new();
        for file in self.files(&[cluster, owner, kind]).await? {
            let name = file.location.filename().unwrap_or_default();
            usable.insert(name.to_owned(), file.size);
        }
        for marker in self.files(&[cluster, owner, DAMAGED]).await? {
            usable.remove(marker.location.filename().unwrap_or_default());
        }
        Ok(usable)
    }

    /// Those of these files that are missing, have another size, or are marked as damaged. Reads
    /// only lists.
    pub(super) async fn unusable(
        &self,
        cluster: &str,
        files: &BTreeSet<BackupFile>,
    ) -> anyhow::Result<BTreeSet<BackupFile>> {
        self.unusable_in(cluster, files, &mut Listings::new()).await
    }

    /// Like [`Self::unusable`], and lists only the directories that are not in `listings`.
    async fn unusable_in(
        &self,
        cluster: &str,
        files: &BTreeSet<BackupFile>,
        listings: &mut Listings,
    ) -> anyhow::Result<BTreeSet<BackupFile>> {
        let mut unusable = BTreeSet::new();
        for file in files {
            let usable = match listings.entry((file.owner.clone(), file.kind)) {
                Entry::Occupied(listed) => listed.into_mut(),
                Entry::Vacant(new) => {
                    new.insert(self.usable_files(cluster, &file.owner, file.kind).await?)
                }
            };
            if usable.get(&file.name) != Some(&file.bytes) {
                unusable.insert(file.clone());
            }
        }
        Ok(unusable)
    }

    /// Checks that the store has all files of a backup, and records a change of that. Does not read
    /// them.
    ///
    /// # Errors
    /// When it lacks some, or does not answer.
    pub(super) async fn check_files(&self, manifest: &Manifest, name: &str) -> anyhow::Result<()> {
        let cluster = manifest.cluster_id.as_str();
        let (parts, mut problems) = self.intact_parts(manifest, name).await?;
        for file in self.unusable(cluster, &files_of(&parts)).await? {
            let path = self.file_path(cluster, &file);

            // The listing may be slightly outdated, so ask for the file and for its mark again.
            let found = self.store.head(&path).await;
            let is_there = found.is_ok_and(|found| found.size == file.bytes);
            if !is_there
                || self
                    .store
                    .head(&self.damage_path(cluster, &file))
                    .await
                    .is_ok()
            {
                problems.push(path.to_string());
            }
        }

        let was_damaged = self.verification(cluster, name).await? == Verification::Damaged;
        let is_damaged = !problems.is_empty();
        // The stored result is outdated: damage has appeared, or has been repaired.
        if was_damaged != is_damaged {
            self.record_damaged_backups(cluster).await;
        }
        ensure_restorable(name, &problems)
    }

    /// The intact parts of a backup, and a problem for each other part.
    async fn intact_parts(
        &self,
        manifest: &Manifest,
        name: &str,
    ) -> anyhow::Result<(Vec<Part>, Vec<String>)> {
        let (mut parts, mut problems) = (Vec::new(), Vec::new());
        for &slots in &manifest.parts {
            let path = self.part_path(&manifest.cluster_id, name, manifest.at_ms, slots);
            match self.intact_part(manifest, name, slots).await? {
                Some(part) => parts.push(part),
                None => problems.push(format!("{path}: the file is missing or damaged")),
            }
        }
        Ok((parts, problems))
    }

    /// Records which backups of a cluster lack files. They share files, so one loss can damage many.
    pub(super) async fn record_damaged_backups(&self, cluster: &str) {
        let recorded = async {
            let mut listings = Listings::new();
            for (name, manifest) in self.completed_backups(cluster).await? {
                let (parts, problems) = self.intact_parts(&manifest, &name).await?;
                let files = files_of(&parts);
                let unusable = self.unusable_in(cluster, &files, &mut listings).await?;
                let is_damaged = !problems.is_empty() || !unusable.is_empty();
                let was_damaged = self.verification(cluster, &name).await? == Verification::Damaged;
                let changed = match (was_damaged, is_damaged) {
                    (false, true) => Verification::Damaged,
                    // The files are back, but this check has not read them.
                    (true, false) => Verification::Unverified,
                    _ => continue,
                };
                let path = self.path(&[cluster, &name, VERIFIED]);
                self.write_json(&path, &changed).await?;
            }
            Ok(())
        };
        self.warn_if_not_recorded(recorded.await);
    }

    /// Verifies a file of a backup that a restore or a standby could not use. If it is damaged,
    /// records that for the file, and for the backups that need it.
    pub(super) async fn record_if_damaged(&self, path: &Path, kind: &'static str, hash: &str) {
        let parts: Vec<String> = path.parts().map(|part| part.as_ref().to_owned()).collect();
        // The layout of `file_path`.
        let [.., cluster, owner, _, name] = parts.as_slice() else {
            return;
        };
        let marker = self.path(&[cluster.as_str(), owner, DAMAGED, name]);
        let recorded = async {
            // A standby meets the same file at each retry. Skip a marked one, because
            // `record_damaged_backups` lists the files of all backups.
            let is_recorded = self.store.head(&marker).await.is_ok();
            if !is_recorded && self.verify_file(path, kind, hash).await?.is_some() {
                self.write(&marker, Bytes::new()).await?;
                self.record_damaged_backups(cluster).await;
            }
            anyhow::Ok(())
        };
        self.warn_if_not_recorded(recorded.await);
    }

    /// Removes the marks of damage from these files, because they were put back.
    /// The caller must have read all of them and found them intact.
    async fn unmark(&self, cluster: &str, files: &BTreeSet<BackupFile>) -> anyhow::Result<()> {
        for file in self.unusable(cluster, files).await? {
            self.remove(&self.damage_path(cluster, &file)).await?;
        }
        Ok(())
    }

    /// Reads every file that a backup refers to, records the result in the store, and returns the
    /// number of files. Reports the number of files read, their total, and the problem of the last
    /// file, if any.
    ///
    /// # Errors
    /// When the store does not answer.
    pub async fn verify(
        &self,
        manifest: &Manifest,
        name: &str,
        report: &mut (dyn FnMut(u64, u64, Option<String>) + Send),
    ) -> anyhow::Result<u64> {
        let cluster = manifest.cluster_id.as_str();
        let (parts, problems) = self.intact_parts(manifest, name).await?;
        let files = files_of(&parts);
        let mut is_intact = problems.is_empty();
        for problem in problems {
            // A part is none of the counted files, so its problem comes without progress.
            report(0, 0, Some(problem));
        }

        let total = files.len() as u64;

        // A unit is a segment, or a chunk with its deltas: they must also fit together.
        let mut units: Vec<(Vec<BackupFile>, Option<ChunkLocation>)> = Vec::new();
        for chunk in parts.into_iter().flat_map(|part| part.chunks) {
            units.push((files_of_chunk(&chunk), Some(chunk)));
        }
        for file in files.iter().filter(|file| file.kind == SEGMENTS) {
            units.push((vec![file.clone()], None));
        }
        let read = stream::iter(units)
            .map(|(unit, chunk)| self.verify_unit(cluster, unit, chunk))
            .buffer_unordered(READS_CONCURRENT_MAX);
        let mut read = std::pin::pin!(read);

        // After a split, two chunks have files in common. The sets count and report each file once.
        let (mut done, mut damaged) = (BTreeSet::new(), BTreeSet::new());
        report(0, total, None);
        while let Some(results) = read.try_next().await? {
            for (file, problem) in results {
                // `insert` is false for a file that was reported before.
                let problem = problem.filter(|_| damaged.insert(file.clone()));
                if problem.is_some() {
                    is_intact = false;
                    let marker = self.damage_path(cluster, &file);
                    self.warn_if_not_recorded(self.write(&marker, Bytes::new()).await);
                }
                done.insert(file);
                report(done.len() as u64, total, problem);
            }
        }

        let (path, at_ms) = (self.path(&[cluster, name, VERIFIED]), now().0);
        if is_intact {
            self.warn_if_not_recorded(self.unmark(cluster, &files).await);
            let intact = Verification::Intact { at_ms };
            self.warn_if_not_recorded(self.write_json(&path, &intact).await);
        } else {
            self.warn_if_not_recorded(self.write_json(&path, &Verification::Damaged).await);
            self.record_damaged_backups(cluster).await;
        }
        Ok(total)
    }

    /// Logs that a result could not be stored. That is no error, because the credentials of a restore may
    /// only allow reading.
    fn warn_if_not_recorded(&self, written: anyhow::Result<()>) {
        if let Err(error) = written {
            let (store, error) = (&self.store, format!("{error:#}"));
            tracing::warn!(%store, error, "cannot record the result of a verification");
        }
    }

    /// Reads every file of a backup.
    ///
    /// # Errors
    /// When a file is missing or damaged, or the store does not answer.
    pub(super) async fn ensure_intact(
        &self,
        manifest: &Manifest,
        name: &str,
    ) -> anyhow::Result<()> {
        let mut problems = Vec::new();
        let report = &mut |_, _, problem: Option<String>| problems.extend(problem);
        self.verify(manifest, name, report).await?;
        ensure_restorable(name, &problems)?;
        // A restore also compares the sizes. That finds an exchanged segment without a hash.
        self.check_files(manifest, name).await
    }

    /// Reads the log archive from a backup to the next one, or to its end. Returns what the store has
    /// lost there, if anything, and records that. Reports the number of files read, and their total.
    ///
    /// # Errors
    /// When the store does not answer.
    pub async fn verify_archive(
        &self,
        manifest: &Manifest,
        name: &str,
        report: &mut (dyn FnMut(u64, u64) + Send),
    ) -> anyhow::Result<Option<String>> {
        let cluster = manifest.cluster_id.as_str();
        let (_, damaged_parts) = self.intact_parts(manifest, name).await?;

        // Without the log positions in its parts, nothing can be replayed after this backup.
        if !manifest.is_archive_base || !damaged_parts.is_empty() {
            return Ok(None);
        }
        // The list is oldest first, so `find` returns the nearest later base. A damaged backup is
        // no base: a restore must replay the archive past it.
        let mut later = self.undamaged(cluster).await?.into_iter();
        let next = later.find(|(_, next)| next.is_archive_base && next.order() > manifest.order());
        let end = next.map(|(_, next)| CheckpointId::before(&next));

        let mut checkpoints = Vec::new();
        let visit = &mut |next: Checkpoint| {
            if end.is_some_and(|end| CheckpointId::of(&next) > end) {
                return ControlFlow::Break(());
            }
            checkpoints.push(next);
            ControlFlow::Continue(())
        };
        let position = self.position_of(manifest, name).await?;
        // No limit on the number of checkpoints: `visit` stops at `end`.
        let broken = self.follow(cluster, position, usize::MAX, visit).await?;
        // A restart of the chain is no loss of the store: the source has recorded the gap itself, or the
        // archive began after this backup.
        let broken = broken.filter(|broken| broken.cause != Cause::Restarted);

        // A break after the next base backup concerns that backup.
        let broken = broken.filter(|broken| end.is_none_or(|end| broken.id <= end));
        let lost = self.first_lost_file(manifest, name, &checkpoints, report);
        let gap = lost.await?.or(broken.as_ref().map(ToString::to_string));

        let record = self.path(&[cluster, name, ARCHIVE_GAP]);
        self.warn_if_not_recorded(match gap {
            Some(_) => self.write(&record, Bytes::new()).await,
            None if self.has_gap_after(cluster, name).await? => self.remove(&record).await,
            None => Ok(()),
        });
        Ok(gap)
    }

    /// Whether the last verification of a backup has found a gap in the log archive after it.
    pub(super) async fn has_gap_after(&self, cluster: &str, name: &str) -> anyhow::Result<bool> {
        let record = self.read(&self.path(&[cluster, name, ARCHIVE_GAP])).await?;
        Ok(record.is_some())
    }

    /// Checks that a restore can replay these checkpoints after a backup. The replay alone would take a
    /// missing segment for one that the source has lost.
    ///
    /// # Errors
    /// When one of their files is missing or damaged, or the store does not answer.
    pub(super) async fn ensure_replayable(
        &self,
        manifest: &Manifest,
        name: &str,
        checkpoints: &[Checkpoint],
    ) -> anyhow::Result<()> {
        let report = &mut |_, _| {};
        let lost = self.first_lost_file(manifest, name, checkpoints, report);
        lost.await?.map_or(Ok(()), |lost| bail!(lost))
    }

    /// Reads the entries of these checkpoints in order, and the segments that they add to a backup.
    /// Describes the first file that is missing or damaged, with the last good time.
    async fn first_lost_file(
        &self,
        manifest: &Manifest,
        name: &str,
        checkpoints: &[Checkpoint],
        report: &mut (dyn FnMut(u64, u64) + Send),
    ) -> anyhow::Result<Option<String>> {
        let cluster = manifest.cluster_id.as_str();
        let (parts, _) = self.intact_parts(manifest, name).await?;
        let of_backup = parts.into_iter().flat_map(|part| part.segments);
        let mut known = BTreeSet::from_iter(of_backup.map(|segment| segment.name));

        // Each file has the time before its checkpoint, and that of the checkpoint.
        let (mut files, mut added, mut good_ms) = (Vec::new(), BTreeSet::new(), manifest.at_ms);
        for checkpoint in checkpoints {
            let (id, times) = (CheckpointId::of(checkpoint), (good_ms, checkpoint.at_ms));

            // Files of log entries have the format of chunks, so they are verified as `STATE`.
            for file in &checkpoint.files {
                let path = self.checkpoint_path(cluster, id, file);
                files.push((times, path, STATE, String::new()));
            }
            for segment in &checkpoint.segments {
                if known.insert(segment.name.clone()) {
                    let file = BackupFile::from(segment);
                    let path = self.file_path(cluster, &file);
                    files.push((times, path, SEGMENTS, file.hash.clone()));
                    added.insert(file);
                }
            }
            good_ms = checkpoint.at_ms;
        }

        let mut reads = Vec::new();
        for (_, path, kind, hash) in &files {
            reads.push(self.verify_file(path, kind, hash));
        }
        let mut reads = stream::iter(reads).buffered(READS_CONCURRENT_MAX);
        for (done, &((good_ms, lost_ms), ..)) in (1..).zip(&files) {
            let problem = reads.try_next().await?.flatten();
            if let Some(problem) = problem {
                let (after, advice) = (time_of(good_ms), advice_to_accept(good_ms, Some(lost_ms)));
                return Ok(Some(format!(
                    "the log archive has a gap after {after}: {problem}; {advice}"
                )));
            }
            report(done, files.len() as u64);
        }
        self.warn_if_not_recorded(self.unmark(cluster, &added).await);
        Ok(None)
    }

    /// Returns each file with its problem, if any. The files are a segment, or those of `chunk`.
    async fn verify_unit(
        &self,
        cluster: &str,
        files: Vec<BackupFile>,
        chunk: Option<ChunkLocation>,
    ) -> anyhow::Result<Vec<(BackupFile, Option<String>)>> {
        let paths = Vec::from_iter(files.iter().map(|file| self.file_path(cluster, file)));
        let mut problems: Vec<Option<String>> = vec![None; files.len()];
        let of_chunk = match &chunk {
            Some(chunk) => self.verify_chunk(paths.clone(), chunk).await?,
            None => None,
        };

        // A segment is read here for the first time. The files of a chunk are read again only if
        // the chunk is bad, to find out which of them is damaged.
        if chunk.is_none() || of_chunk.is_some() {
            for (index, path) in paths.iter().enumerate() {
                problems[index] = self
                    .verify_file(path, files[index].kind, &files[index].hash)
                    .await?;
            }
        }
        // If each file is intact but they do not fit together, blame the last one. Its mark keeps later
        // backups from using the chunk.
        if problems.iter().all(Option::is_none) {
            let last = files.len() - 1;
            problems[last] = of_chunk.map(|problem| format!("{}: {problem}", paths[last]));
        }
        Ok(files.into_iter().zip(problems).collect())
    }

    /// Assembles a chunk as a restore does, and returns what is wrong with it, if anything.
    async fn verify_chunk(
        &self,
        paths: Vec<Path>,
        chunk: &ChunkLocation,
    ) -> anyhow::Result<Option<String>> {
        let (keys, hash) = (chunk.keys, chunk.hash.clone());
        let content = self.read_chunk(paths).await?;
        let check = move || -> anyhow::Result<()> {
            let (content, mut found) = (content?, 0_u64);
            content.each::<ChunkError>(SlotRange::ALL, &mut |_, _| {
                found += 1;
                Ok(())
            })?;
            ensure!(found == keys, "the chunk has {found} keys, not {keys}");
            let is_listed = hash.is_empty() || content.name().to_string() == hash;
            ensure!(is_listed, "the chunk does not match its listed hash");
            Ok(())
        };
        let problem = tokio::task::spawn_blocking(check).await?.err();
        Ok(problem.map(|problem| format!("{problem:#}")))
    }

    /// What is wrong with a file, if anything.
    async fn verify_file(
        &self,
        path: &Path,
        kind: &'static str,
        hash: &str,
    ) -> anyhow::Result<Option<String>> {
        let Some(bytes) = self.read(path).await? else {
            return Ok(Some(format!("{path}: the file is missing")));
        };
        let name = path.filename().and_then(ChunkName::parse);
        let hash = hash.to_owned();
        let check = move || {
            if kind == SEGMENTS {
                carillon_cold_format::check(&bytes)?;
                let is_listed = hash.is_empty() || hash == hash_of(&bytes);
                ensure!(is_listed, "the segment does not match its listed hash");
                return Ok(());
            }
            let name = name.context("the file name is not that of a chunk")?;
            let content = Content::read(&name, &bytes)?;
            anyhow::Ok(content.each::<ChunkError>(SlotRange::ALL, &mut |_, _| Ok(()))?)
        };
        let problem = tokio::task::spawn_blocking(check).await?.err();
        Ok(problem.map(|problem| format!("{path}: {problem}")))
    }
}
