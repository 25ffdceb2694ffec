//! A cluster with slow disks and a slow store, in which a node restarts each night. Its passes need
//! several days each, and still finish. After the deadline of an erasure, no file has its texts.
//!
//! Each *period* has a split, a merge, a move, and the erasure of all guests.
//!
//! A day lasts about 10 s, so an erasure has only minutes for its files and segments. Their number grows
//! with each period. So later periods have faster disks and longer nights.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_proto::admin::{Pass, PassKind};
use carillon_proto::v1::ErasureState;
use carillon_tests::harness::{MergeEnd, RESTART_LIMIT, START_LIMIT};
use tokio::time::sleep;

use super::stored::State;
use super::work::Month;
use super::{DAY_MS, Year};
use crate::backup::files_in;
use crate::erasure::markers::{MARKER, is_table, marked_files};
use crate::erasure::{deadline, has};

pub const PERIOD_DAYS: u64 = 70;
/// The days of a period. On the day of the erasure, the texts of the first guests are cold.
const MOVE_DAY: u64 = 20;
const ERASURE_DAY: u64 = 40;
const SPLIT_DAY: u64 = ERASURE_DAY + 15;
const MERGE_DAY: u64 = SPLIT_DAY + 2;
/// By the default of `store.erasure_deadline`.
const DEADLINE_DAY: u64 = ERASURE_DAY + 28;

/// The delay of each read of a file in the first period, and of each answer of the object store.
const READ_DELAY: Duration = Duration::from_millis(20);
pub const STORE_DELAY: Duration = Duration::from_millis(300);
/// Each earlier period makes a night this much longer.
const NIGHT_PER_PERIOD: Duration = Duration::from_secs(5);
/// A part of the state, so that the passes feel the disk. It holds a few blocks of each table file:
/// with less, each seek of a call reads all files again, and the call times out.
pub const BLOCK_CACHE_BYTES: usize = 320 << 10;
/// Time limit of a split or a merge.
const CHANGE_LIMIT: Duration = Duration::from_secs(120);

/// In the first period, one pass of each of these kinds must outlast several restarts, and finish.
const LONG_PASSES: [PassKind; 6] = [
    PassKind::Scrub,
    PassKind::CompareReplicas,
    PassKind::ScrubSegments,
    PassKind::PruneFootprints,
    PassKind::FinishErasures,
    PassKind::RewriteFiles,
];
const LONG_PASS_DAYS: i64 = 2;
/// This cluster has no log archive, and no data from before the footprint index. Only the node with a
/// moved replica has old messages to index, and the searches check that.
const RARE_PASSES: [PassKind; 3] = [
    PassKind::BaseBackup,
    PassKind::IndexFootprints,
    PassKind::IndexMessages,
];

/// A kind of pass with its node, or with 0 if it covers the cluster.
type PassId = (PassKind, u64);

/// What the statuses have shown of the passes in one period.
#[derive(Default)]
struct SeenPasses {
    last: BTreeMap<PassId, Pass>,
    /// The longest time that a finished pass has taken.
    longest_days: BTreeMap<PassId, i64>,
}

impl SeenPasses {
    fn add(&mut self, id: PassId, now: Pass) {
        let before = self.last.get(&id).unwrap_or(&now);
        if now.finished_at_ms > before.finished_at_ms {
            let began_ms = Some(before.started_at_ms).filter(|at_ms| *at_ms > 0);
            let days = began_ms.map_or(0, |at_ms| (now.finished_at_ms - at_ms) / DAY_MS);
            let longest = self.longest_days.entry(id).or_default();
            *longest = days.max(*longest);
        }
        self.last.insert(id, now);
    }

    fn check_finished(&self) -> Result<()> {
        println!("days of the longest passes: {:?}", self.longest_days);
        for (id @ (kind, _), pass) in &self.last {
            let has_finished = self.longest_days.contains_key(id);
            ensure!(
                has_finished || RARE_PASSES.contains(kind),
                "{id:?} has not finished: {pass:?}"
            );
        }
        Ok(())
    }

    fn check_long(&self) -> Result<()> {
        for long in LONG_PASSES {
            let mut all = self.longest_days.iter();
            let is_long = all.any(|((kind, _), days)| *kind == long && *days >= LONG_PASS_DAYS);
            ensure!(is_long, "each {long:?} was short; make the reads slower");
        }
        Ok(())
    }
}

/// Erased users, and the table files that had their texts. Compression can hide a text there.
#[derive(Default)]
struct Erased {
    users: Vec<String>,
    tables: Vec<PathBuf>,
}

impl Year {
    pub(super) async fn run_with_restarts(&mut self) -> Result<()> {
        for earlier_periods in 0..(self.scale.days / PERIOD_DAYS) as u32 {
            self.cluster
                .delay_reads(READ_DELAY / (earlier_periods + 1))?;
            let (mut seen, mut erased) = (SeenPasses::default(), Erased::default());
            self.users.marks_guests = true;
            for day in 1..=PERIOD_DAYS {
                self.pass_day(&mut Month::default()).await?;
                sleep(NIGHT_PER_PERIOD * earlier_periods).await;
                self.look_at_passes(&mut seen).await?;
                match day {
                    MOVE_DAY => self.move_replica().await?,
                    ERASURE_DAY => erased = self.erase_guests().await?,
                    SPLIT_DAY => self.split().await?,
                    MERGE_DAY => self.merge().await?,
                    DEADLINE_DAY => {
                        let checked = self.check_erased(&erased).await;
                        checked.with_context(|| format!("the passes are {:#?}", seen.last))?;
                    }
                    _ => {}
                }
                self.restart_a_node().await?;
            }
            self.note("passes", seen.check_finished());
            if earlier_periods == 0 {
                self.note("passes", seen.check_long());
            }
            self.export(|_| true).await?;
            self.search().await?;
        }
        self.note("leaders", self.check_no_leader_lost_its_lease());
        self.cluster.check_checksums(START_LIMIT).await
    }

    /// The reads of a pass must not delay the writes of the Raft log.
    fn check_no_leader_lost_its_lease(&self) -> Result<()> {
        for id in self.cluster.node_ids() {
            let log = self.cluster.node(id).log_text();
            let line = log.lines().find(|line| line.contains("stepping down"));
            ensure!(line.is_none(), "node {id}: {line:?}");
        }
        Ok(())
    }

    /// The nodes take turns. Every third restart is a crash.
    async fn restart_a_node(&mut self) -> Result<()> {
        let ids = self.cluster.node_ids();
        let id = ids[self.today() as usize % ids.len()];
        if self.today().is_multiple_of(3) {
            self.cluster.kill9(id).await?;
        } else {
            self.cluster.stop_gracefully(id).await?;
        }
        self.cluster.restart(id).await?;
        self.cluster.wait_all_leaders(RESTART_LIMIT).await
    }

    async fn look_at_passes(&self, seen: &mut SeenPasses) -> Result<()> {
        for node in self.admin.list_nodes().await? {
            for pass in node.passes {
                let place = if pass.cluster_wide { 0 } else { node.node_id };
                seen.add((pass.kind(), place), pass);
            }
        }
        Ok(())
    }

    async fn split(&self) -> Result<()> {
        let shards = self.cluster.wait_idle(CHANGE_LIMIT).await?.len();
        self.cluster.split(1).await?;
        self.cluster.wait_split(shards + 1, CHANGE_LIMIT).await
    }

    async fn merge(&self) -> Result<()> {
        self.cluster.wait_idle(CHANGE_LIMIT).await?;
        let absorbed = self.cluster.merge(1).await?;
        let end = self.cluster.wait_merge(1, absorbed, CHANGE_LIMIT).await?;
        ensure!(end == MergeEnd::Merged, "{end:?}");
        Ok(())
    }

    /// The directories with the files of all nodes.
    fn node_directories(&self) -> Vec<PathBuf> {
        let ids = self.cluster.node_ids().into_iter();
        let own = ids.map(|id| self.cluster.node(id).data_dir().to_owned());
        own.chain([self.directory.path().to_owned()]).collect()
    }

    /// The objects below a prefix that have the marker.
    fn marked_objects(&self, prefix: &str) -> Result<Vec<String>> {
        let mut marked = Vec::new();
        for (name, bytes) in self.bucket.objects(prefix) {
            if has(Path::new(&name), &bytes, MARKER)? {
                marked.push(name);
            }
        }
        Ok(marked)
    }

    /// Erases all guests, as an app does.
    async fn erase_guests(&mut self) -> Result<Erased> {
        ensure!(
            !self.marked_objects("cold/")?.is_empty(),
            "no text of a guest is cold"
        );
        let mut erased = Erased {
            users: std::mem::take(&mut self.users.guests),
            tables: Vec::new(),
        };
        for directory in self.node_directories() {
            erased.tables.extend(
                files_in(&directory)?
                    .into_iter()
                    .filter(|file| is_table(file)),
            );
        }

        self.users.marks_guests = false;
        for user in &erased.users {
            deadline::request(&self.cluster, user).await?;
            deadline::wait_for(&self.cluster, user, ErasureState::Hidden).await?;
            self.users.ledger.erased(user);
        }
        self.export(|id| !id.contains("resident")).await?;
        Ok(erased)
    }

    async fn check_erased(&mut self, erased: &Erased) -> Result<()> {
        for user in &erased.users {
            let erasure = deadline::erasure(&self.cluster, user).await?;
            let is_in_time = (1..=erasure.deadline_ms).contains(&erasure.finished_at_ms);
            ensure!(is_in_time, "{erasure:?}");
        }

        let mut left = erased.tables.clone();
        left.retain(|file| file.exists());
        for directory in self.node_directories() {
            left.extend(marked_files(&directory)?);
        }
        ensure!(left.is_empty(), "these files may have the marker: {left:?}");
        let left = self.marked_objects("cold/")?;
        ensure!(left.is_empty(), "these segments have the marker: {left:?}");

        // The new table files have only what a backup has.
        self.back_up(&mut Month::default()).await?;
        let backup = self.backups.last().context("no backup")?;
        let left = self.marked_objects("backups/")?;
        ensure!(
            left.is_empty(),
            "these files of backups have the marker: {left:?}"
        );
        self.check_keys(&State::read(&self.bucket, backup)?);
        Ok(())
    }
}
