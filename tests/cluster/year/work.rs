//! Counts the work of a cluster, and compares it with the changes that have caused it.

use anyhow::Result;
use carillon_core::SLOTS;
use carillon_tests::bucket::Bucket;
use tokio::time::sleep;

use super::stored::State;
use super::{NIGHT, Year};

/// The reads of a night on one replica, for each message of the day.
const NIGHT_READS_PER_SEND: u64 = 100;
/// The seeks of a night. Each of these seeks in every used slot: two cycles of the offloader, the
/// three passes that list the segments, and a compaction twice. The last share is for finding the
/// used slots, and for the weekly pass over the footprints.
const NIGHT_SEEKS: u64 = (2 + 3 + 2 + 1) * SLOTS as u64;
/// The requests of a night to the object store: for a segment of each shard, and for the collector.
const NIGHT_REQUESTS: u64 = 30;
/// The uploads of a night for each message of the day, with later merges of segments.
const NIGHT_BYTES_PER_SEND: u64 = 1_000;
/// The requests of a backup, and of the deletion of another one. It reads the deltas of each stripe.
const BACKUP_REQUESTS: u64 = 1_000;
/// The reads of all nodes in a night in which nothing is due. It is far below the number of
/// conversations.
const IDLE_READS: u64 = 200;
/// The idle nights of a month. The quietest counts, because segments may be merged in another.
const IDLE_NIGHTS: usize = 3;
/// From this month on, each day offloads and deletes as much as it adds.
const FIRST_AGED_MONTH: usize = 3;
const QUARTER_MONTHS: usize = 3;

/// Counters of all nodes together.
#[derive(Clone, Copy, Default)]
pub struct Work {
    /// Gets and steps of RocksDB.
    reads: u64,
    seeks: u64,
    writes: u64,
    /// Requests to the object store.
    requests: u64,
    uploaded_bytes: u64,
}

impl Work {
    pub fn of_bucket(bucket: &Bucket) -> Self {
        let traffic = bucket.traffic();
        Self {
            requests: traffic.requests,
            uploaded_bytes: traffic.uploaded_bytes,
            ..Self::default()
        }
    }

    /// Adds the work between two readings.
    pub fn add(&mut self, from: Self, to: Self) {
        self.reads += to.reads.saturating_sub(from.reads);
        self.seeks += to.seeks.saturating_sub(from.seeks);
        self.writes += to.writes.saturating_sub(from.writes);
        self.requests += to.requests - from.requests;
        self.uploaded_bytes += to.uploaded_bytes - from.uploaded_bytes;
    }
}

/// The sums of a month, and the state at its end.
#[derive(Default)]
pub struct Month {
    pub days: u64,
    pub sends: u64,
    pub by_day: Work,
    pub by_night: Work,
    pub last_backup: Work,
    last_day: u64,
    keys: u64,
    idle_reads: u64,
    changed_bytes: u64,
    backup_bytes: u64,
}

type Column = (&'static str, fn(&Month) -> u64);

/// What a day costs the nodes' stores. It must not grow with the age.
const COSTS: [Column; 5] = [
    ("day reads", |of| of.by_day.reads / of.days),
    ("day writes", |of| of.by_day.writes / of.days),
    ("night reads", |of| of.by_night.reads / of.days),
    ("night seeks", |of| of.by_night.seeks / of.days),
    ("night writes", |of| of.by_night.writes / of.days),
];

/// Prints a row for each month. Work is the average of a day, on all nodes together. The
/// changed bytes and the backup are those of the last day.
pub fn print(months: &[Month]) {
    let sizes: [Column; 3] = [
        ("day", |of| of.last_day),
        ("all keys", |of| of.keys),
        ("sends", |of| of.sends / of.days),
    ];
    let others: [Column; 7] = [
        ("idle reads", |of| of.idle_reads),
        ("night requests", |of| of.by_night.requests / of.days),
        ("night bytes", |of| of.by_night.uploaded_bytes / of.days),
        ("changed bytes", |of| of.changed_bytes),
        ("backup requests", |of| of.last_backup.requests),
        ("backup bytes", |of| of.last_backup.uploaded_bytes),
        ("all bytes", |of| of.backup_bytes),
    ];
    let columns = [&sizes[..], &COSTS, &others].concat();
    let names: Vec<_> = columns.iter().map(|(name, _)| *name).collect();
    println!("| {} |", names.join(" | "));
    for month in months {
        let cell = |(name, value): &Column| format!("{:1$}", value(month), name.len());
        let cells: Vec<_> = columns.iter().map(cell).collect();
        println!("| {} |", cells.join(" | "));
    }
}

/// The sum of a metric over its labels.
pub fn sum(metrics: &str, name: &str) -> u64 {
    let lines = metrics.lines().filter(|line| line.starts_with(name));
    let values = lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
    values.sum::<f64>() as u64
}

impl Year {
    pub(super) async fn work(&self) -> Result<Work> {
        let mut work = Work::of_bucket(&self.bucket);
        for id in self.cluster.node_ids() {
            let metrics = self.cluster.metrics(id).await?;
            let seeks = sum(&metrics, "carillon_state_reads_total{kind=\"seek\"");
            work.seeks += seeks;
            work.reads += sum(&metrics, "carillon_state_reads_total") - seeks;
            work.writes += sum(&metrics, "carillon_state_writes_total");
        }
        Ok(work)
    }

    /// Checks the work of a month. `before` and `state` are the states of its last two days.
    pub(super) async fn check_work(
        &mut self,
        mut month: Month,
        before: &State,
        state: &State,
    ) -> Result<()> {
        month.idle_reads = u64::MAX;
        for _ in 0..IDLE_NIGHTS {
            let from = self.work().await?;
            sleep(NIGHT).await;
            month.idle_reads = month.idle_reads.min(self.work().await?.reads - from.reads);
        }
        let backup = &self.backups[self.backups.len() - 1];
        (month.last_day, month.keys) = (self.today(), state.records.len() as u64);
        (month.changed_bytes, month.backup_bytes) = (state.changed_bytes(before), backup.bytes);
        let new_bytes_max = (3 * month.changed_bytes).max(backup.bytes / 10);
        let (night, applied) = (month.by_night, month.sends * u64::from(self.scale.replicas));
        for (what, actual, max) in [
            ("reads of an idle night", month.idle_reads, IDLE_READS),
            ("night seeks", night.seeks / month.days, NIGHT_SEEKS),
            (
                "night reads per send",
                night.reads / applied,
                NIGHT_READS_PER_SEND,
            ),
            (
                "night requests",
                night.requests / month.days,
                NIGHT_REQUESTS,
            ),
            (
                "night bytes per send",
                night.uploaded_bytes / month.sends,
                NIGHT_BYTES_PER_SEND,
            ),
            (
                "backup requests",
                month.last_backup.requests,
                BACKUP_REQUESTS,
            ),
            (
                "new bytes of the last backup",
                backup.new_bytes,
                new_bytes_max,
            ),
        ] {
            self.at_most(what, actual, max);
        }
        if month.by_day.reads == 0 || month.by_day.writes == 0 {
            self.note(
                "metrics",
                Err(anyhow::anyhow!("the store counts no reads or no writes")),
            );
        }
        self.months.push(month);
        Ok(())
    }

    /// Compares the first aged quarter with the last one, which has over twice its messages.
    pub(super) fn check_trend(&mut self) {
        if self.months.len() < FIRST_AGED_MONTH + 2 * QUARTER_MONTHS {
            return;
        }
        for (name, cost) in COSTS {
            let aged = self.months[FIRST_AGED_MONTH..].iter().map(cost);
            let first: u64 = aged.clone().take(QUARTER_MONTHS).sum();
            let last = aged.rev().take(QUARTER_MONTHS).sum();
            self.at_most(&format!("{name} of the last quarter"), last, first * 3 / 2);
        }
    }
}
