//! Finishes erasures before their deadline, as a pass of the meta group's leader (decision 0155).
//!
//! An erasure only *hides* a user's data: files keep the deleted bytes. When the oldest hidden erasure has
//! used half of `store.erasure_deadline`, one pass removes the bytes of all. It rewrites the *segments* of the
//! cold tier, and then asks all nodes to rewrite their files. It waits for them, and until the old segments
//! are deleted. So a node that is down only delays it.
//!
//! Owner of the state: when the oldest unfinished erasure was requested, for the metric and the problem.
//! Invariant: an erasure is finished only after each node with a disk has reported its rewrite.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{bail, ensure};
use carillon_admin::nodes_with_disks;
use carillon_clock as clock;
use carillon_codec::{Decode, Encode, Record};
use carillon_cold::worker::{CompactSegments, LISTING_TIMEOUT, SegmentPosition, referred_to};
use carillon_control::map::PassKind;
use carillon_core::command::{ChangeErasure, ErasureChange};
use carillon_core::ids::NodeId;
use carillon_core::read::UnfinishedErasures;
use carillon_core::records::ERASURE_SLOT;
use carillon_core::{MessageId, TimestampMs};
use carillon_proto::admin::{Problem, ProblemKind, Severity};
use carillon_routing::query;
use carillon_worker::{Pass, Step};
use tokio::time::Instant;

use crate::node::Node;

/// Timeout for one query or command.
const SHARD_TIMEOUT: Duration = Duration::from_secs(30);
/// Limits of the interval between two checks for due erasures.
const CHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(10 * 60);
/// Minimum number of these checks within the deadline.
const CHECKS_PER_DEADLINE: u32 = 100;
/// A request up to this far in the future comes from a clock that is only a little ahead.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60 * 60);
/// The share of the segments in the progress. The nodes have the rest.
const SEGMENTS_PERCENT: u8 = 50;

/// Where the pass continues.
#[derive(Default, Decode, Encode)]
struct Position {
    segments: SegmentPosition,
    /// Since when no shard refers to a segment with erased data.
    rewritten_at: Option<TimestampMs>,
    /// Whether the store then had segments that wait for their deletion.
    has_old_segments: bool,
    /// For each leader: a time at which its collector had seen all these segments unreferenced.
    seen_at: BTreeMap<NodeId, TimestampMs>,
}

impl Record for Position {
    const NAME: &'static str = "position of the pass that finishes erasures";
}

/// The pass that finishes erasures. Its goal is the number of the last one.
struct FinishErasures<'a> {
    node: &'a Node,
    /// `None` without a cold tier.
    segments: Option<CompactSegments>,
}

impl Pass for FinishErasures<'_> {
    const KIND: PassKind = PassKind::FinishErasures;
    const IS_ON_DEMAND: bool = true;
    const STEP_TIMEOUT: Duration = LISTING_TIMEOUT;
    type Position = Position;

    fn interval(&self) -> Duration {
        self.node.erasure_check_interval()
    }

    async fn goal(&mut self) -> anyhow::Result<u64> {
        let erasures = self.node.unfinished_erasures().await?;
        // A request that a wrong clock has dated in the future is due, too.
        let half = self.node.config.store.erasure_deadline / 2;
        let recent = clock::ago(half)..clock::after(CLOCK_SKEW_MAX);
        let is_due = (erasures.oldest_hidden_at).is_some_and(|at| !recent.contains(&at));
        Ok(erasures
            .last_hidden
            .filter(|_| is_due)
            .map_or(0, |last| last.0))
    }

    async fn step(&mut self, position: &mut Position, bytes_max: u64) -> anyhow::Result<Step> {
        let running = self.node.passes.status(Self::KIND).progress.running;
        let through = MessageId(running.map_or(0, |pass| pass.goal));
        let erasures = self.node.unfinished_erasures().await?;

        if position.rewritten_at.is_none() {
            if let Some(step) = self.compact_next(position, bytes_max).await? {
                return Ok(step);
            }
            if position.segments.has_skipped {
                // The nodes need not wait for the repair. But it may fill their caches with old blocks. So
                // they get a number below the goal, and rewrite their files again for the goal itself.
                let preliminary = MessageId(through.0.saturating_sub(1));
                self.request_rewrite(preliminary, &erasures).await?;
                position.segments = SegmentPosition::default();
                bail!("a segment of the cold tier is lost or damaged; repair or abandon it");
            }
            position.has_old_segments = self.has_unreferenced_segments().await?;
            position.rewritten_at = Some(clock::now());
        }

        self.request_rewrite(through, &erasures).await?;
        if let Some(waiting) = self.wait_for_old_files(position, through).await? {
            return Ok(waiting);
        }

        // One command finishes a limited number of erasures.
        if (erasures.first_hidden).is_some_and(|first| first <= through) {
            self.change(ErasureChange::Finish(through)).await?;
            return Ok(Step::advanced(1, 1, 0));
        }
        Ok(Step::Finished)
    }
}

impl FinishErasures<'_> {
    /// Compacts the next segments. `None` if none is left.
    async fn compact_next(
        &mut self,
        position: &mut Position,
        bytes_max: u64,
    ) -> anyhow::Result<Option<Step>> {
        let Some(segments) = &mut self.segments else {
            return Ok(None);
        };
        let step = segments.step(&mut position.segments, bytes_max).await?;
        let Step::Advanced { percent, bytes } = step else {
            return Ok(None);
        };
        let percent = (u16::from(percent) * u16::from(SEGMENTS_PERCENT) / 100) as u8;
        Ok(Some(Step::Advanced { percent, bytes }))
    }

    /// `None` once all nodes have rewritten their files, and the old segments are deleted.
    async fn wait_for_old_files(
        &self,
        position: &mut Position,
        through: MessageId,
    ) -> anyhow::Result<Option<Step>> {
        // This comes first, so that it notes the collector's time while the nodes work.
        let are_segments_deleted = self.are_old_segments_deleted(position);
        let (done, nodes) = self.nodes_done(through).await?;
        let waits_for = if done < nodes {
            "rewrite-files on all nodes"
        } else if !are_segments_deleted {
            "collect-segments, which keeps old segments for up to twice cold.orphan_ttl"
        } else {
            return Ok(None);
        };
        let percent = SEGMENTS_PERCENT + (usize::from(99 - SEGMENTS_PERCENT) * done / nodes) as u8;
        Ok(Some(Step::Waiting { percent, waits_for }))
    }

    async fn change(&self, change: ErasureChange) -> anyhow::Result<()> {
        let (command, deadline) = (ChangeErasure { change }, Instant::now() + SHARD_TIMEOUT);
        Ok(self.node.gateway.execute(&command, deadline).await?)
    }

    async fn request_rewrite(
        &self,
        through: MessageId,
        erasures: &UnfinishedErasures,
    ) -> anyhow::Result<()> {
        if erasures.rewrite_through < through {
            self.change(ErasureChange::RewriteFiles(through)).await?;
        }
        Ok(())
    }

    async fn has_unreferenced_segments(&self) -> anyhow::Result<bool> {
        let Some(cold) = &self.node.services.cold else {
            return Ok(false);
        };
        let stored = cold.segments_before(i64::MAX).await?;
        let needed =
            referred_to(&self.node.services.router, Instant::now() + SHARD_TIMEOUT).await?;
        Ok(stored.iter().any(|segment| !needed.contains(segment)))
    }

    /// Whether the collector has deleted all segments that were unreferenced after the rewrite. It need
    /// not have deleted later ones, of which there may always be some.
    fn are_old_segments_deleted(&self, position: &mut Position) -> bool {
        if !position.has_old_segments {
            return true;
        }
        let unreferenced = self.node.problems.unreferenced_segments.lock();
        if Some(unreferenced.listed_before) < position.rewritten_at {
            return false;
        }
        let meta = self.node.cluster().meta();
        position
            .seen_at
            .retain(|node, _| meta.node_state(*node).is_some());
        let seen_at = position.seen_at.entry(self.node.config.node());
        let seen_at = *seen_at.or_insert_with(clock::now);
        unreferenced.since.values().all(|since| *since > seen_at)
    }

    /// The number of nodes that have rewritten their files, and of all nodes.
    async fn nodes_done(&self, through: MessageId) -> anyhow::Result<(usize, usize)> {
        let mut statuses = self.node.calls.statuses().await;
        statuses.insert(self.node.config.node(), Some(self.node.status()));
        let (nodes, mut done) = (nodes_with_disks(&self.node.cluster().meta()), 0);
        for node in &nodes {
            let status = statuses.remove(node).flatten();
            ensure!(
                status.is_some(),
                "node {node} does not answer; start or remove it"
            );
            done += usize::from(status.is_some_and(|of| of.files_rewritten_through >= through.0));
        }
        Ok((done, nodes.len().max(1)))
    }
}

impl Node {
    /// Finishes erasures while this node leads the meta group.
    pub(super) async fn finish_erasures(self: Arc<Self>) {
        let segments = self.services.cold.clone().map(|cold| {
            let (router, meta) = (self.services.router.clone(), self.cluster().watch_meta());
            CompactSegments::new(cold, router, meta).for_erasures()
        });
        let node = &*self;
        self.run_pass(FinishErasures { node, segments }).await;
    }

    /// The interval at which a node checks whether erasures need a pass.
    pub(super) fn erasure_check_interval(&self) -> Duration {
        let interval = self.config.store.erasure_deadline / CHECKS_PER_DEADLINE;
        interval.clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX)
    }

    /// Asks the shard with all erasures, and remembers the oldest request.
    pub(super) async fn unfinished_erasures(&self) -> anyhow::Result<UnfinishedErasures> {
        let query = query::UnfinishedErasures { slot: ERASURE_SLOT };
        let erasures = self
            .gateway
            .query(query, Instant::now() + SHARD_TIMEOUT)
            .await?;
        let oldest = [erasures.oldest_running_at, erasures.oldest_hidden_at];
        *self.problems.oldest_erasure_at.lock() = oldest.into_iter().flatten().min();
        Ok(erasures)
    }

    /// The age of the oldest unfinished erasure. Only the meta group's leader reports it.
    pub(super) fn oldest_erasure_age(&self) -> Duration {
        let oldest = *self.problems.oldest_erasure_at.lock();
        let oldest = oldest.filter(|_| self.has_pass(PassKind::FinishErasures));
        let age_ms = oldest.map_or(0, |at| clock::now().0 - at.0);
        Duration::from_millis(u64::try_from(age_ms).unwrap_or(0))
    }

    /// The problem of an erasure that has missed its deadline.
    pub(super) fn overdue_erasure(&self) -> Option<Problem> {
        let (age, deadline) = (
            self.oldest_erasure_age(),
            self.config.store.erasure_deadline,
        );
        (age > deadline).then(|| {
            let [age, deadline] = [age, deadline]
                .map(|time| humantime::format_duration(Duration::from_secs(time.as_secs())));
            let message = format!(
                "files may still have the data of a user whose erasure was requested {age} ago; \
                 store.erasure_deadline is {deadline}"
            );
            let action = "run carillon admin passes, and look at finish-erasures and rewrite-files";
            Problem::new(
                ProblemKind::ErasureOverdue,
                Severity::Warning,
                message,
                action,
            )
        })
    }
}
