//! The progress of passes (decision 0154).
//!
//! A **pass** is background work that reads all data of a node, or of the cluster, such as the
//! comparison of replicas. It can take days, so it stores its position. The meta group's leader runs
//! the passes of the cluster, and records their progress here for the next leader.
//!
//! Invariant: each change raises [`PassProgress::changed_at`], so the later of two copies is known.

use std::time::Duration;

use carillon_codec::{Decode, Encode};
use carillon_types::ids::TimestampMs;

/// Maximum size of the position of a pass in the meta group, in bytes.
pub const PASS_POSITION_BYTES_MAX: usize = 8 << 10;
/// A pass is overdue if it runs for longer. With the default rate, a node scrubs 9 TiB in this time.
const RUNNING_MAX: Duration = Duration::from_secs(14 * 24 * 60 * 60);
/// A pass is overdue if its steps fail for longer.
const FAILING_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// What a pass does. A *segment* is a file with old messages in the object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Decode, Encode)]
pub enum PassKind {
    /// Checks the checksums of a node's log and state.
    Scrub = 1,
    /// Compares the replicas of each shard.
    CompareReplicas = 2,
    /// Checks that the store lists each segment.
    ListSegments = 3,
    /// Reads each segment, and checks its checksums.
    ScrubSegments = 4,
    /// Rewrites the segments that have deleted messages, and merges small ones.
    CompactSegments = 5,
    /// Deletes the segments that no shard refers to.
    CollectSegments = 6,
    /// Makes a base backup for the log archive.
    BaseBackup = 7,
    /// Adds old messages to a node's search index.
    IndexMessages = 8,
    /// Adds the data from before the footprint index to it.
    IndexFootprints = 9,
    /// Deletes the footprints of data that is gone.
    PruneFootprints = 10,
    /// Removes the bytes of erased users from the cold tier, and waits for the nodes.
    FinishErasures = 11,
    /// Removes the bytes of erased users from the files of a node.
    RewriteFiles = 12,
}

impl PassKind {
    /// The name in metrics, logs and problems.
    pub fn name(self) -> &'static str {
        match self {
            Self::Scrub => "scrub",
            Self::CompareReplicas => "compare-replicas",
            Self::ListSegments => "list-segments",
            Self::ScrubSegments => "scrub-segments",
            Self::CompactSegments => "compact-segments",
            Self::CollectSegments => "collect-segments",
            Self::BaseBackup => "base-backup",
            Self::IndexMessages => "index-messages",
            Self::IndexFootprints => "index-footprints",
            Self::PruneFootprints => "prune-footprints",
            Self::FinishErasures => "finish-erasures",
            Self::RewriteFiles => "rewrite-files",
        }
    }

    /// Whether one pass covers the whole cluster. Otherwise each node has its own.
    pub fn is_cluster_wide(self) -> bool {
        !matches!(self, Self::Scrub | Self::IndexMessages | Self::RewriteFiles)
    }
}

/// The progress of one kind of pass.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct PassProgress {
    /// When a pass last began, advanced or finished; 0: never.
    pub changed_at: TimestampMs,
    /// The pass that has begun, and has not finished.
    pub running: Option<RunningPass>,
    /// When a pass last finished.
    pub finished_at: Option<TimestampMs>,
    /// When the next pass begins, or when the running one was due. None without a schedule.
    pub due_at: Option<TimestampMs>,
    /// The goal of the last pass that has finished.
    pub reached: u64,
}

/// A pass that has begun.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct RunningPass {
    /// When it began.
    pub started_at: TimestampMs,
    /// Where it continues, in a form that only its kind knows. Empty at its beginning.
    pub position: Vec<u8>,
    /// How much of it is done, 0 to 99.
    pub percent: u8,
    /// What it will have reached, as a number that only its kind knows. 0 for a pass with a schedule.
    pub goal: u64,
}

impl PassProgress {
    /// Begins a pass, unless one runs.
    pub fn begin(&mut self, goal: u64, now: TimestampMs) {
        if self.running.is_none() {
            self.running = Some(RunningPass {
                started_at: now,
                goal,
                ..RunningPass::default()
            });
            self.touch(now);
        }
    }

    /// Records that the pass has reached a position. Begins a pass if none runs.
    pub fn advance(&mut self, position: Vec<u8>, percent: u8, now: TimestampMs) {
        self.begin(0, now);
        if let Some(pass) = &mut self.running {
            (pass.position, pass.percent) = (position, percent.min(99));
        }
        self.touch(now);
    }

    /// Records the end of the pass, and when the next one begins.
    pub fn finish(&mut self, now: TimestampMs, next_due_at: Option<TimestampMs>) {
        self.reached = self.running.take().map_or(self.reached, |pass| pass.goal);
        (self.finished_at, self.due_at) = (Some(now), next_due_at);
        self.touch(now);
    }

    /// Whether the running pass should have finished long ago. `is_failing`: its last step has failed.
    ///
    /// A pass that is due and has not begun is not overdue: after a pause of the whole cluster, each
    /// pass would be.
    pub fn is_overdue(&self, now: TimestampMs, is_failing: bool) -> bool {
        let is_older = |at: TimestampMs, age_max: Duration| {
            i128::from(now.0) - i128::from(at.0) > age_max.as_millis() as i128
        };
        self.running.as_ref().is_some_and(|pass| {
            is_older(pass.started_at, RUNNING_MAX)
                || (is_failing && is_older(self.changed_at, FAILING_MAX))
        })
    }

    /// The clock may have gone back, or the leader may have changed.
    fn touch(&mut self, now: TimestampMs) {
        self.changed_at = now.max(TimestampMs(self.changed_at.0.saturating_add(1)));
    }
}

/// Records the progress of a pass of the cluster, unless a later one is recorded.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RecordPass {
    /// The kind of the pass.
    pub kind: PassKind,
    /// Its progress.
    pub progress: PassProgress,
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 24 * 60 * 60 * 1_000;

    fn day(number: i64) -> TimestampMs {
        TimestampMs(number * DAY_MS)
    }

    #[test]
    fn pass_is_overdue_after_two_weeks_or_a_day_of_failures() {
        let mut progress = PassProgress::default();
        assert!(!progress.is_overdue(day(100), true));

        progress.begin(0, day(100));
        assert!(!progress.is_overdue(day(101), true));
        assert!(progress.is_overdue(day(102), true));
        assert!(!progress.is_overdue(day(102), false));

        // Progress does not move the beginning.
        progress.advance(vec![1], 50, day(114));
        assert!(!progress.is_overdue(day(114), true));
        assert!(progress.is_overdue(day(115), false));

        progress.finish(day(115), Some(day(116)));
        assert!(!progress.is_overdue(day(200), true));
    }

    #[test]
    fn each_change_is_later_although_the_clock_goes_back() {
        let mut progress = PassProgress::default();
        progress.begin(0, day(5));
        progress.advance(vec![1], 100, day(3));
        let advanced = progress.clone();
        progress.finish(day(2), None);
        assert!(day(5) < advanced.changed_at && advanced.changed_at < progress.changed_at);
        assert_eq!(advanced.running.map(|pass| pass.percent), Some(99));
    }
}
