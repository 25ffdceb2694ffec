//! Decides which passes this node runs, and shows their progress (decision 0154).
//!
//! A *pass* is background work that reads all data of a node, or of the cluster. The meta group's leader
//! runs those of the cluster, and records their progress in that group for the next leader. Each node
//! shows its passes in its status and its metrics, and reports the overdue ones as problems.
//!
//! Has no state: [`carillon_worker::Passes`] has the progress, and `findings` saves it.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use carillon_clock::{self as clock, grid};
use carillon_control::map::{ClusterVersion, META_SHARD, PassKind, RecordPass};
use carillon_core::TimestampMs;
use carillon_metrics::{Family, Gauge, metrics};
use carillon_proto::admin::{self, Problem, ProblemKind, Severity};
use carillon_worker::{Pass, PassStatus};
use tokio::time::Instant;

use crate::node::Node;

/// Interval at which the metrics follow the progress.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum interval between two records of a pass in the meta group, whose state each node then writes. A
/// new leader repeats the steps of this time.
const RECORD_INTERVAL: Duration = Duration::from_secs(10);
const HOUR_MS: i64 = 60 * 60 * 1_000;

/// Each kind with its name in the admin API.
const KINDS: [(PassKind, admin::PassKind); 12] = [
    (PassKind::Scrub, admin::PassKind::Scrub),
    (PassKind::IndexMessages, admin::PassKind::IndexMessages),
    (PassKind::CompareReplicas, admin::PassKind::CompareReplicas),
    (PassKind::ListSegments, admin::PassKind::ListSegments),
    (PassKind::ScrubSegments, admin::PassKind::ScrubSegments),
    (PassKind::CompactSegments, admin::PassKind::CompactSegments),
    (PassKind::CollectSegments, admin::PassKind::CollectSegments),
    (PassKind::BaseBackup, admin::PassKind::BaseBackup),
    (PassKind::IndexFootprints, admin::PassKind::IndexFootprints),
    (PassKind::PruneFootprints, admin::PassKind::PruneFootprints),
    (PassKind::FinishErasures, admin::PassKind::FinishErasures),
    (PassKind::RewriteFiles, admin::PassKind::RewriteFiles),
];

metrics! {
    pub(super) struct PassMetrics {
        finished: Family<Gauge> = ("pass_finished_timestamp_seconds",
            "When a pass last finished; 0 before the first. The meta group's leader has those of the cluster",
            ["kind"]);
        progress: Family<Gauge> = ("pass_progress_percent",
            "How much of the running pass is done; 0 while none runs", ["kind"]);
        oldest_erasure: Gauge = ("erasure_oldest_age_seconds",
            "Time since the request of the oldest unfinished erasure, on the meta group's leader; else 0");
    }
}

fn is_overdue(status: &PassStatus) -> bool {
    let is_failing = status.error.is_some();
    status.progress.is_overdue(clock::now(), is_failing)
}

impl Node {
    /// Runs a pass at its interval, whenever it is this node's work.
    pub(super) async fn run_pass<P: Pass>(&self, pass: P) -> Infallible {
        let may_run = || async {
            // The meta group's leader confirms that its state and its time are current.
            self.has_pass(P::KIND)
                && (!P::KIND.is_cluster_wide() || self.meta_group_if_leader().await.is_some())
        };
        self.passes.run(pass, may_run).await
    }

    /// Whether this node has a kind of pass now, by its role and its configuration.
    pub(super) fn has_pass(&self, kind: PassKind) -> bool {
        let (meta, has_cold_tier) = (self.cluster().meta(), self.services.cold.is_some());
        let is_v2 = meta.cluster_version >= ClusterVersion::V2;
        let is_needed = match kind {
            PassKind::Scrub | PassKind::CompareReplicas => true,
            PassKind::IndexMessages => self.services.search.is_some(),
            PassKind::ListSegments | PassKind::ScrubSegments | PassKind::CollectSegments => {
                has_cold_tier
            }
            // A standby replays this work of its source.
            PassKind::CompactSegments => has_cold_tier && is_v2 && meta.runs_background_work(),
            PassKind::IndexFootprints | PassKind::PruneFootprints | PassKind::FinishErasures => {
                is_v2 && meta.runs_background_work()
            }
            PassKind::RewriteFiles => is_v2,
            PassKind::BaseBackup => self.archive.store().is_some() && !meta.is_read_only(),
        };
        let leads = || (self.replicas().get(META_SHARD)).is_some_and(|meta| meta.is_leader());
        is_needed && (!kind.is_cluster_wide() || leads())
    }

    /// Updates the metrics, and records the passes of the cluster in the meta group. Runs until the node
    /// stops.
    pub(super) async fn publish_passes(self: Arc<Self>) {
        let mut recorded_at: BTreeMap<PassKind, Instant> = BTreeMap::new();
        loop {
            grid::sleep(PUBLISH_INTERVAL).await;
            self.follow_search_index();
            let erasure_age_s = self.oldest_erasure_age().as_secs();
            self.pass_metrics.oldest_erasure.set(erasure_age_s as i64);
            for (kind, _) in KINDS {
                let (metrics, label) = (&self.pass_metrics, || [kind.name().to_owned()]);
                if !self.has_pass(kind) {
                    metrics.finished.remove(label());
                    metrics.progress.remove(label());
                    continue;
                }
                let progress = self.passes.status(kind).progress;
                let finished_ms = progress.finished_at.unwrap_or_default().0;
                let percent = progress.running.as_ref().map_or(0, |pass| pass.percent);
                metrics.finished.with(label()).set(finished_ms / 1_000);
                metrics.progress.with(label()).set(percent.into());

                let meta = self.cluster().meta();
                let known = meta.passes.get(&kind).map(|known| known.changed_at);
                let is_new = progress.changed_at > known.unwrap_or_default();
                let is_due =
                    (recorded_at.get(&kind)).is_none_or(|at| at.elapsed() >= RECORD_INTERVAL);
                let is_stored =
                    kind.is_cluster_wide() && meta.cluster_version >= ClusterVersion::V2;
                if is_stored && is_new && is_due {
                    recorded_at.insert(kind, Instant::now());
                    self.propose_meta(RecordPass { kind, progress }).await;
                }
            }
        }
    }

    /// The search index stores its own position, in the same commit as the indexed messages.
    fn follow_search_index(&self) {
        let Some(search) = &self.services.search else {
            return;
        };
        let (old_messages, now) = (search.old_messages(), clock::now());
        self.passes.update(PassKind::IndexMessages, |status| {
            let before = status.progress.running.as_ref().map(|pass| pass.percent);
            match old_messages.percent {
                percent if percent == before => {}
                Some(percent) => status.progress.advance(Vec::new(), percent, now),
                None => status.progress.finish(now, None),
            }
            status.error = old_messages.error;
        });
    }

    /// The passes for this node's status.
    pub(super) fn listed_passes(&self) -> Vec<admin::Pass> {
        let kinds = KINDS.into_iter().filter(|(kind, _)| self.has_pass(*kind));
        let listed = |(kind, listed_kind): (PassKind, admin::PassKind)| {
            let status = self.passes.status(kind);
            let (progress, running) = (&status.progress, status.progress.running.as_ref());
            let millis = |at: Option<TimestampMs>| at.unwrap_or_default().0;
            admin::Pass {
                kind: listed_kind.into(),
                cluster_wide: kind.is_cluster_wide(),
                started_at_ms: millis(running.map(|pass| pass.started_at)),
                percent: running.map_or(0, |pass| pass.percent.into()),
                finished_at_ms: millis(progress.finished_at),
                due_at_ms: millis(progress.due_at.filter(|_| running.is_none())),
                overdue: is_overdue(&status),
                waits_for: status.waits_for.unwrap_or_default().to_owned(),
                error: status.error.unwrap_or_default(),
            }
        };
        kinds.map(listed).collect()
    }

    /// A problem for each overdue pass of this node.
    pub(super) fn overdue_passes(&self) -> Vec<Problem> {
        let problem = |(kind, _): (PassKind, admin::PassKind)| {
            let status = Some(self.passes.status(kind)).filter(is_overdue)?;
            let running = status.progress.running.filter(|_| self.has_pass(kind))?;
            let hours = (clock::now().0 - running.started_at.0) / HOUR_MS;
            let mut message = format!(
                "the pass {} on node {} has not finished for {}d {}h: {}% are done",
                kind.name(),
                self.config.node_id,
                hours / 24,
                hours % 24,
                running.percent
            );
            let action = match (status.error, status.waits_for) {
                (Some(error), _) => {
                    message += &format!("; its last step failed: {error}");
                    "remove the cause of the error; the pass then continues"
                }
                (None, Some(work)) => {
                    message += &format!("; it waits for {work}");
                    "run carillon admin passes, and look at that work"
                }
                (None, None) => {
                    "check the speed of the disks and of the object store, or raise store.scrub_bytes_per_s"
                }
            };
            Some(Problem::new(
                ProblemKind::PassOverdue,
                Severity::Warning,
                message,
                action,
            ))
        };
        KINDS.into_iter().filter_map(problem).collect()
    }
}
