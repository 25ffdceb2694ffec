//! Reports the problems that only this node can see, such as a hanging disk or an expiring certificate.
//! The node adds them to its status, where the diagnosis of the cluster finds them. One node also exports
//! that diagnosis as metrics.
//!
//! A `FailureStreak` has the last error of an activity that has failed since its last success. A
//! *standby* is a read-only cluster that replays the log archive of a primary, its *source*. When
//! it takes over, it writes a *claim* into the archive's store, which tells the source to stop
//! writing.
//!
//! Owner of the state: [`ProblemState`]. Other components, such as the log archive, keep their own errors.
//!
//! The *scrub* is a slow pass over a node's data that looks for damage. The thresholds below only
//! decide when a problem is reported: lower ones warn earlier, but also of states that end without
//! help.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use carillon_clock as clock;
use carillon_clock::grid;
use carillon_cold::worker::Unreferenced;
use carillon_control::map::StoreKind;
use carillon_core::TimestampMs;
use carillon_core::ids::ShardId;
use carillon_metrics::{Family, Gauge, Registry, metrics};
use carillon_process::damage::Damage;
use carillon_proto::admin::Severity::{Critical, Info, Warning};
use carillon_proto::admin::{Problem, ProblemKind as Kind, ReplicaChecksum};
use carillon_telemetry::failure_streak::FailureStreak;
use carillon_webhooks::diagnosis::shown_address;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::node::Node;

/// Interval between two diagnoses for the metrics.
const DIAGNOSIS_INTERVAL: Duration = Duration::from_secs(5);
/// Interval at which the node checks that its leaders commit.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// A disk hangs if a write of the log takes longer.
const WRITE_TIME_MAX: Duration = Duration::from_secs(5);
/// Maximum lag of the log archive and of the search index.
const LAG_MAX: Duration = Duration::from_secs(60);
/// Maximum age of an event that the application backend has not accepted.
const WEBHOOK_LAG_MAX: Duration = Duration::from_secs(300);
/// Maximum time that a due notification waits for this node.
const NOTIFICATION_LAG_MAX: Duration = Duration::from_secs(300);
/// Minimum remaining lifetime of a certificate, in seconds.
const CERTIFICATE_LIFETIME_S_MIN: i64 = 7 * 24 * 60 * 60;
/// Minimum remaining lifetime of an API key.
const API_KEY_LIFETIME_MIN: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// Maximum number of expiring API keys that a problem names.
const API_KEYS_NAMED_MAX: usize = 8;
/// Maximum number of lost segments that a problem names.
const SEGMENTS_NAMED_MAX: usize = 8;

metrics! {
    struct Metrics {
        problems: Family<Gauge, 2> = ("problems",
            "Problems of the cluster by kind and severity, on the node that diagnoses it",
            ["kind", "severity"]);
        diagnosis_nodes: Gauge = ("diagnosis_nodes",
            "Nodes that answered the last diagnosis of this node; 0 if another node diagnoses");
    }
}

/// What the tasks of a node have found.
#[derive(Default)]
pub(super) struct ProblemState {
    /// The damage that the scrub has found.
    pub damage: Mutex<Option<Damage>>,
    /// The size of the damaged data that this node keeps from before its rebuild, if it has some.
    pub replaced_bytes: Mutex<Option<u64>>,
    /// The checksums of the shards whose replicas differ.
    pub checksums: Mutex<BTreeMap<ShardId, Vec<ReplicaChecksum>>>,
    /// The segments of the cold tier that wait for their deletion.
    pub unreferenced_segments: Arc<Mutex<Unreferenced>>,
    /// When the oldest erasure was requested that is not finished.
    pub oldest_erasure_at: Mutex<Option<TimestampMs>>,
    /// The fetching of the backup that the cluster starts from.
    pub restore: FailureStreak,
    /// The uploads to the ledger: the erasures and bans that a restore must apply again.
    pub ledger_uploads: FailureStreak,
    /// The steps of a restore with the ledger.
    pub ledger_steps: FailureStreak,
    /// The stores of this node that are not those of the cluster.
    pub stores: Mutex<BTreeMap<StoreKind, Problem>>,
    /// What the tests of the object stores with marker objects have found, while this node leads
    /// the meta group.
    pub store_tests: Mutex<super::markers::StoreTests>,
    /// Fails while the state store stops all writes.
    state_writes: FailureStreak,
    /// Fails while the node rejects new connections because it is overloaded.
    admissions: FailureStreak,
    /// Fails while the node has its maximum number of streams.
    streams: FailureStreak,
    /// Fails while shards cannot keep up with sends. The error lists these shards.
    sends: FailureStreak,
    /// Fails while this node throttles conversations. The error is their number.
    throttles: FailureStreak,
    /// The leaders with entries to apply: their applied index, and since when they have had it.
    pending_applies: Mutex<BTreeMap<ShardId, (Option<u64>, Instant)>>,
    metrics: Metrics,
}

impl ProblemState {
    pub fn register(registry: &mut Registry) -> Self {
        Self {
            metrics: Metrics::register(registry),
            ..Self::default()
        }
    }

    /// How long the leader of a shard has had entries to apply, and has applied none.
    pub fn stalled_for(&self, shard: ShardId) -> Duration {
        let waiting = self.pending_applies.lock();
        waiting
            .get(&shard)
            .map_or(Duration::ZERO, |(_, since)| since.elapsed())
    }
}

impl Node {
    /// Notices states that are problems only if they last. Runs until the node stops.
    pub(super) async fn watch_progress(self: Arc<Self>) {
        let state = &self.problems;
        loop {
            grid::sleep(PROGRESS_INTERVAL).await;

            // A leader keeps its start time as long as its applied index stays the same.
            let before = state.pending_applies.lock().clone();
            let leaders = self
                .replicas()
                .all()
                .into_iter()
                .filter(|replica| replica.is_leader());
            let waiting = leaders.filter_map(|replica| {
                let status = replica.group().status();
                let applied = status.applied.map(|position| position.index);
                let known = before
                    .get(&replica.shard())
                    .filter(|known| known.0 == applied);
                let since = known.copied().unwrap_or((applied, Instant::now()));
                // An idle leader has applied its whole log, and is not stalled.
                (status.last_log > applied).then_some((replica.shard(), since))
            });
            let waiting = waiting.collect();
            *state.pending_applies.lock() = waiting;

            for (streak, is_failing) in [
                (&state.state_writes, self.store.stats().write_stopped),
                (&state.admissions, self.gateway.overload().is_shedding()),
                (&state.streams, self.gateway.sessions().is_full()),
            ] {
                // The error has no text, because `node_problems` has a fixed message for each.
                streak.record(&if is_failing { Err("") } else { Ok(()) });
            }

            let overloaded = self.services.router.overloaded_shards();
            let shards: Vec<String> = overloaded.iter().map(|shard| shard.0.to_string()).collect();
            if shards.is_empty() {
                state.sends.end();
            } else {
                state.sends.failed(shards.join(", "));
            }

            match self
                .services
                .router
                .throttles
                .recent_count(self.config.node())
            {
                0 => state.throttles.end(),
                count => state.throttles.failed(count.to_string()),
            }
        }
    }

    /// Diagnoses the cluster for the metrics, while this node has the smallest id of those that it
    /// reaches. That needs no quorum, and each side of a partition has such a node.
    pub(super) async fn export_problems(self: Arc<Self>) {
        let (admin, state) = (self.admin_service(), &self.problems);
        let mut exported = BTreeMap::new();
        loop {
            grid::sleep(DIAGNOSIS_INTERVAL).await;
            let is_first = self.cluster().reachable_nodes().first() == Some(&self.config.node());
            // On other nodes the empty diagnosis removes the series from an earlier turn.
            let (diagnosis, nodes) = if is_first {
                admin.diagnose().await
            } else {
                Default::default()
            };

            let mut counts = BTreeMap::new();
            for problem in diagnosis.problems {
                *counts
                    .entry((problem.kind(), problem.severity()))
                    .or_insert(0) += 1;
            }

            // Remove only the series of solved problems. If all series were cleared and set again, a
            // scrape in between would end an alert.
            exported.extend(counts.clone());
            for (kind, severity) in exported.into_keys() {
                let labels = [kind.name(), severity.to_string()];
                match counts.get(&(kind, severity)) {
                    Some(count) => _ = state.metrics.problems.with(labels).set(*count),
                    None => state.metrics.problems.remove(labels),
                }
            }
            exported = counts;
            state.metrics.diagnosis_nodes.set(nodes as i64);
        }
    }

    /// The problems that other nodes cannot derive from this node's status.
    pub(super) fn own_problems(&self) -> Vec<Problem> {
        let node = self.config.node_id;
        let of_node = self.node_problems().into_iter().chain(self.job_problems());
        let mut problems: Vec<Problem> = of_node.flatten().collect();
        problems.extend(self.reindexing());
        problems.extend(self.overdue_passes());
        problems.extend(self.overdue_erasure());
        problems.extend(self.ledger_problems());
        problems.extend(self.push_problems());
        problems.extend(self.mismatches());
        problems.extend(self.problems.store_tests.lock().values().flatten().cloned());
        problems.extend(self.key_fetchers.problems());
        problems
            .iter_mut()
            .for_each(|problem| problem.node_ids = vec![node]);

        // These problems are not about this node, so they do not get its id.
        problems.extend(self.lost_segments());
        let checksums = self.problems.checksums.lock();
        problems.extend(
            checksums
                .iter()
                .map(|(shard, all)| replicas_differ(*shard, all)),
        );
        problems
    }

    /// The problems of this node's disk, load and credentials. `None` is a check that passed.
    fn node_problems(&self) -> Vec<Option<Problem>> {
        let (node, state) = (self.config.node_id, &self.problems);
        let stalled = |what: String| {
            let message = format!("the disk of node {node} hangs: {what}");
            let action = "check the disk, for example with dmesg; if it stays so, stop the node";
            Problem::new(Kind::DiskStalled, Critical, message, action)
        };
        let pending = self.log.stats().write_pending_for;
        let disk_stalled = if pending > WRITE_TIME_MAX {
            let seconds = pending.as_secs();
            Some(stalled(format!("a write of the log has taken {seconds}s")))
        } else {
            let write_stop = state.state_writes.error();
            write_stop.map(|_| stalled("the state waits for flushes or compactions".to_owned()))
        };

        let expiry_s = self.security.certificate_expiry_s();
        let lifetime_s = expiry_s.map(|expiry_s| expiry_s - clock::now().0 / 1_000);

        vec![
            disk_stalled,
            self.damaged_data(),
            self.replaced_data(),
            state.admissions.error().map(|_| Problem::new(
                Kind::NodeOverloaded,
                Warning,
                format!("node {node} is overloaded, and rejects new connections"),
                "give it more CPU, or add nodes",
            )),
            state.streams.error().map(|_| Problem::new(
                Kind::NodeOverloaded,
                Warning,
                format!("node {node} has as many streams as clients.sessions_max allows, and rejects new ones"),
                "start the nodes that are down, add a node, or give the nodes more memory",
            )),
            state.sends.error().map(|shards| Problem::new(
                Kind::NodeOverloaded,
                Warning,
                format!("node {node} rejects some messages, because these shards cannot keep up: {shards}"),
                "find the load with carillon admin top; give the shards' nodes more CPU or faster disks, or add nodes",
            )),
            state.throttles.error().map(|count| Problem::new(
                Kind::NodeOverloaded,
                Warning,
                format!("node {node} throttles {count} of its conversations, because the members' inboxes cannot keep up"),
                "find them on the page Load of the console; set slow mode in them, give the nodes more CPU, or add nodes",
            )),
            lifetime_s.filter(|left_s| *left_s < CERTIFICATE_LIFETIME_S_MIN).map(|left_s| Problem::new(
                Kind::CertificateExpiring,
                if left_s < 0 { Critical } else { Warning },
                match left_s {
                    ..0 => format!("a certificate of node {node} has expired, so new connections fail"),
                    _ => format!("a certificate of node {node} expires in {}h", left_s / 3_600),
                },
                "renew it; the node reloads its files",
            )),
            self.expiring_api_keys(),
            self.security.reload_error().map(|error| Problem::new(
                Kind::CredentialReloadFailed,
                Warning,
                format!("the changed certificates or keys cannot be used, so the old ones stay: {error}"),
                "correct the files before the node restarts",
            )),
        ]
    }

    /// The problem of a node with damaged data. It names what delays the rebuild: the disk must
    /// hold a second copy, because the damaged one stays until the end.
    fn damaged_data(&self) -> Option<Problem> {
        let (node, damage) = (self.config.node_id, self.damage()?);
        // The new copy is assumed to be as large as the store's present tables.
        let (when, action) = match self.missing_bytes_for_copy(self.store.stats().table_bytes) {
            0 => (
                "as soon as other nodes have a majority and an intact replica of each of its shards".to_owned(),
                "start the nodes that are down, and check this node's disk; restore a backup only if you have checked that no node has intact data",
            ),
            bytes => (
                format!("once its disk has {} MiB more for the new copy", bytes.div_ceil(1 << 20)),
                "enlarge the disk; or check that the other nodes are intact, stop this one, and empty its data directory",
            ),
        };
        let message = format!("node {node} has damaged data, and is rebuilt {when}: {damage}");
        Some(Problem::new(Kind::DataDamaged, Critical, message, action))
    }

    /// The problem of a rebuilt node whose old data takes the space that its replicas need.
    fn replaced_data(&self) -> Option<Problem> {
        let bytes = (*self.problems.replaced_bytes.lock())?;
        // The new copy will be about as large as the old one, and the store has a part of it.
        let remaining_bytes = bytes.saturating_sub(self.store.stats().table_bytes);
        let message = format!(
            "node {} keeps {} MiB of damaged data until its replicas are rebuilt, and may lack the space for them",
            self.config.node_id,
            bytes >> 20
        );
        let action = "enlarge the disk; or check that the other nodes are intact, delete log/replaced and state/replaced in its directories, and restart the node";
        (self.missing_bytes_for_copy(remaining_bytes) > 0)
            .then(|| Problem::new(Kind::DiskFillingUp, Warning, message, action))
    }

    fn expiring_api_keys(&self) -> Option<Problem> {
        let expiring = self.security.expiring_api_keys(API_KEY_LIFETIME_MIN);
        if expiring.is_empty() {
            return None;
        }
        let named = expiring
            .iter()
            .take(API_KEYS_NAMED_MAX)
            .map(|(name, left)| {
                if left.is_zero() {
                    format!("{name} has expired")
                } else {
                    format!("{name} expires in {}h", left.as_secs() / 3_600)
                }
            });
        let message = format!(
            "API keys expire: {} ({} in all)",
            Vec::from_iter(named).join(", "),
            expiring.len()
        );
        let action =
            "give the backend a new key from carillon api-key create; then retire the old one";
        Some(Problem::new(Kind::ApiKeyExpiring, Warning, message, action))
    }

    /// The problems of this node's background work. `None` is a check that passed.
    fn job_problems(&self) -> Vec<Option<Problem>> {
        let node = self.config.node_id;
        let check_store =
            "check the address and the keys of the object store: carillon-node --check-stores";

        let archive_lag = self.archive.lag().unwrap_or_default();
        let archive = self
            .archive
            .error()
            .or_else(|| (archive_lag > LAG_MAX).then(|| "no checkpoint ends".to_owned()));
        let archive = archive.map(|error| {
            format!(
                "the log archive fails, and is {}s behind: {error}",
                archive_lag.as_secs()
            )
        });

        let cold = self.services.cold.as_ref();
        let cold = cold.and_then(|cold| cold.store_error());

        let search = self.services.search.as_ref().map(|search| search.lag());
        let search = search.filter(|lag| *lag > LAG_MAX).map(|lag| {
            format!(
                "the search index of node {node} is {}s behind",
                lag.as_secs()
            )
        });

        let webhooks = self.webhooks.as_ref().map(|webhooks| webhooks.lag());
        let webhooks = webhooks.filter(|lag| *lag > WEBHOOK_LAG_MAX).map(|lag| {
            format!(
                "the application backend has not accepted an event for {}s",
                lag.as_secs()
            )
        });
        // An outage is the cause of a lag, so it is reported instead.
        let webhooks = self.gateway.webhook_outage().or(webhooks);

        let hooks = self.config.webhooks.as_ref();
        let review = hooks.and_then(|hooks| hooks.review.as_ref());
        let review = self.gateway.review_outage().zip(review);
        let review = review.map(|(outage, to)| format!("{outage} ({})", shown_address(&to.url)));

        vec![
            archive.map(warning(Kind::ArchiveLagging, check_store)),
            self.missing_archive(),
            cold.map(|error| format!("the cold tier fails: {error}"))
                .map(warning(Kind::ColdTierFailing, check_store)),
            self.role_problem(),
            search.map(warning(
                Kind::SearchIndexLagging,
                "read the node's log; a new index needs time and CPU",
            )),
            webhooks.map(warning(
                Kind::WebhookBacklog,
                "check that the backend answers at webhooks.url: carillon webhooks test",
            )),
            review.map(warning(
                Kind::ReviewUnavailable,
                "check that the backend answers at webhooks.review.url, also the node's probe",
            )),
            self.problems.restore.error().map(|error| {
                Problem::new(
                    Kind::ClusterNotStarted,
                    Critical,
                    format!("the backup cannot be fetched: {error}"),
                    check_store,
                )
            }),
        ]
    }

    /// The problem of a primary without a log archive. A promoted standby leaves its claim in the
    /// archive's store, so this cluster would not see it.
    fn missing_archive(&self) -> Option<Problem> {
        let meta = self.cluster().meta();
        let needs_claims = meta.claims.has_had_standby && !meta.is_read_only();
        (needs_claims && self.archive.store().is_none()).then(|| {
            Problem::new(
                Kind::ArchiveLagging,
                Warning,
                "the cluster has had a standby, and cannot learn of a failover without [log_archive]".to_owned(),
                "configure it again; or if all standbys are deleted: carillon admin demote --cancel --force --standby-deleted",
            )
        })
    }

    /// The most important problem with the cluster's role as a primary or a standby.
    fn role_problem(&self) -> Option<Problem> {
        let node = self.config.node_id;
        let role = self.archive.role_error().map(|error| {
            // Only a demotion and a standby have such errors.
            let (kind, what) = match self.cluster().meta().demotion {
                Some(_) => (Kind::ArchiveLagging, "the demotion cannot continue"),
                None => (Kind::StandbyLagging, "the standby cannot continue"),
            };
            let action = "follow the advice in the message; for an error of the object store, run: carillon-node --check-stores";
            warning(kind, action)(format!("{what}: {error}"))
        });

        let source = self.archive.source_error().map(|error| {
            Problem::new(
                Kind::ClusterNotStarted,
                Critical,
                format!("the standby cannot find its source: {error}"),
                "check restore.store and restore.backup, and that the source writes its [log_archive] there",
            )
        });

        let claim = self.archive.claim_error().map(|error| {
            Problem::new(
                Kind::ClusterNotStarted,
                Critical,
                format!("node {node} waits to read whether a standby has taken over: {error}"),
                "restore the access to the archive's store; or check that no standby was promoted, and run: carillon admin demote --cancel --force",
            )
        });

        let registration = self.archive.registration_error().and_then(|error| {
            // This cluster cannot write to its source's store. A standby registers there, and
            // writes its claim there at its promotion.
            let (what, action) = match &self.cluster().meta().promotion {
                None => (
                    "a failover could not stop the source",
                    "give the standby write access to the archive's store",
                ),
                // Only a switchover, which loses nothing, keeps the source's history generation.
                // Its source has demoted itself, and the claim of that demotion stops it.
                Some(promotion) if promotion.history_generation.is_some() => return None,
                Some(_) => (
                    "the former primary may accept writes too, because its store lacks the claim",
                    "keep that cluster off, and restore the access to its archive's store; if both are gone for good: carillon admin promote --source-deleted",
                ),
            };
            Some(warning(Kind::StandbyLagging, action)(format!("{what}: {error}")))
        });

        // The first two keep the cluster from starting, so they come first.
        source.or(claim).or(role).or(registration)
    }

    /// The progress of indexing old messages after a change of the search configuration.
    fn reindexing(&self) -> Option<Problem> {
        let progress = self.services.search.as_ref()?.reindexing()?;
        let message = format!(
            "node {} indexes old messages for {}: {}% of its slots are done, {} entries read",
            self.config.node_id,
            progress.parts.join(", "),
            progress.percent,
            progress.entries
        );
        Some(match progress.error {
            None => {
                let action = "wait; to cancel, undo the change of [search]";
                Problem::new(Kind::SearchReindexing, Info, message, action)
            }
            Some(error) => {
                let message = format!("{message}; it cannot continue: {error}");
                let action = "read the node's log, and check the cold tier";
                Problem::new(Kind::SearchIndexLagging, Warning, message, action)
            }
        })
    }

    fn push_problems(&self) -> Vec<Problem> {
        let (Some(providers), Some(notifications)) = (&self.providers, &self.notifications) else {
            return Vec::new();
        };
        let mut problems = Vec::new();
        for key in providers.problems() {
            let action = "correct the key; then check it with carillon push test --user USER";
            problems.push(Problem::new(
                Kind::PushKeyInvalid,
                Warning,
                key.to_string(),
                action,
            ));
        }

        for upstream in providers.outages() {
            let message = format!("notifications wait, because {upstream} keeps failing");
            let action =
                "carillon push test --user USER shows the cause; check the network to the provider";
            problems.push(Problem::new(
                Kind::NotificationBacklog,
                Warning,
                message,
                action,
            ));
        }

        let (node, lag) = (self.config.node_id, notifications.lag());
        if lag > NOTIFICATION_LAG_MAX {
            let message = format!(
                "the notifications of node {node} are {}s behind",
                lag.as_secs()
            );
            let action = "raise push.sends_per_s, or add nodes";
            problems.push(Problem::new(
                Kind::NotificationBacklog,
                Warning,
                message,
                action,
            ));
        }
        problems
    }

    fn lost_segments(&self) -> Option<Problem> {
        let lost = self.services.cold.as_ref()?.lost_segments();
        let first = lost.first()?;
        let named = lost
            .iter()
            .take(SEGMENTS_NAMED_MAX)
            .map(ToString::to_string);
        let message = format!(
            "segments of the cold tier are missing or damaged, so their messages cannot be read: {} ({} in all)",
            Vec::from_iter(named).join(" "),
            lost.len()
        );
        let action = format!(
            "carillon admin backup repair --store URL; if no backup has them: carillon admin abandon-segment {first}"
        );
        Some(Problem::new(Kind::SegmentLost, Critical, message, &action))
    }
}

/// Returns a function that makes a warning from its message.
fn warning(kind: Kind, action: &'static str) -> impl Fn(String) -> Problem {
    move |message| Problem::new(kind, Warning, message, action)
}

/// The problem of a shard whose checksums differ. It names the nodes whose checksum has no majority.
fn replicas_differ(shard: ShardId, all: &[ReplicaChecksum]) -> Problem {
    let is_minority = |replica: &&ReplicaChecksum| {
        2 * all
            .iter()
            .filter(|other| other.checksum == replica.checksum)
            .count()
            <= all.len()
    };
    let each = all
        .iter()
        .map(|replica| format!("{:.8} on node {}", replica.checksum, replica.node_id));
    let message = format!(
        "the replicas of shard {shard} differ: {}",
        Vec::from_iter(each).join(", ")
    );
    let action = "keep a copy of the data directory of the node that differs from the others, empty it, and report this as a bug";
    Problem {
        shard_ids: vec![shard.0],
        node_ids: all
            .iter()
            .filter(is_minority)
            .map(|replica| replica.node_id)
            .collect(),
        ..Problem::new(Kind::ReplicasDiffer, Critical, message, action)
    }
}
