//! Writes the cluster's markers to its stores, and looks there for those of a copy (decision 0143).
//!
//! A cluster that runs on a copy of the disks, as for staging, has the same id and the same object
//! stores. Each of the two would delete objects that only the other needs. So in each round, the
//! meta group records a *marker*: the next number, with a random token. Its leader writes that to
//! each store as an empty object, and lists the markers there. An unknown one starts a *contest*,
//! in which neither cluster deletes until an admin chooses one.
//!
//! Has no state besides its problems. Invariant: the meta group has a marker before any store, or
//! the cluster would take its own marker for that of a copy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use carillon_backup::{BackupStore, update_ownership};
use carillon_clock::grid;
use carillon_config::address;
use carillon_control::map::{ClusterVersion, META_SHARD, MetaState, OwnershipChange};
use carillon_objects::Markers;
use carillon_proto::admin::Severity::Warning;
use carillon_proto::admin::{Problem, ProblemKind};
use futures_util::future::join_all;
use tokio::time::{Instant, timeout};

use crate::node::Node;

/// The range of the interval between rounds. Within it, each `orphan_ttl` has this many rounds.
const ROUND_INTERVAL_MIN: Duration = Duration::from_secs(1);
const ROUND_INTERVAL_MAX: Duration = Duration::from_secs(30);
const ROUNDS_PER_ORPHAN_TTL: u32 = 8;
/// Interval at which a node looks whether a round is due.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for the requests of a round to one store.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for this node to apply its own command.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// The `orphan_ttl` of a cluster that has only backups.
const ORPHAN_TTL_DEFAULT: Duration = Duration::from_secs(24 * 60 * 60);

/// A store that gets markers. `Cold` has old messages, `Media` the users' files, and `Archive` the
/// log archive, which a standby replays.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MarkedStore {
    Cold,
    Media,
    /// With its URL.
    Archive(String),
    /// With its URL, if it is not that of the archive.
    Ledger(String),
    /// With its URL.
    Backups(String),
}

impl MarkedStore {
    /// What problems call the store. Viewers see them, and must not get the URL of backups.
    fn name(&self) -> &'static str {
        match self {
            Self::Cold => "cold.store",
            Self::Media => "media.store",
            Self::Archive(_) => "log_archive.store",
            Self::Ledger(_) => "ledger.store",
            Self::Backups(_) => "a store of backups",
        }
    }
}

/// What a round depends on. A change of it does not wait for the interval.
#[derive(PartialEq, Eq)]
struct Round {
    stores: Vec<MarkedStore>,
    is_contested: bool,
}

/// The problem of each store that has answered in this node's rounds, if it has one.
pub(super) type StoreTests = BTreeMap<MarkedStore, Option<Problem>>;

/// Whether the store is a directory that does not exist. A marker must not create it.
async fn is_missing(url: &str) -> bool {
    match address::directory(url) {
        Some(directory) => !tokio::fs::try_exists(directory).await.unwrap_or(false),
        None => false,
    }
}

impl Node {
    /// The ages from which unreferenced objects are deleted. Rounds must be much more frequent, so
    /// that a copy is found before its objects are that old.
    fn orphan_ttls(&self) -> impl Iterator<Item = Duration> {
        let cold = self.config.cold.iter().map(|cold| cold.orphan_ttl);
        cold.chain(self.config.media.iter().map(|media| media.orphan_ttl))
    }

    /// The time from the end of a contest to the first deletion.
    pub(super) fn orphan_ttl(&self) -> Duration {
        self.orphan_ttls().max().unwrap_or(ORPHAN_TTL_DEFAULT)
    }

    /// Runs rounds while this node leads the meta group, until the node stops.
    pub(super) async fn mark_stores(self: Arc<Self>) {
        let shortest = self.orphan_ttls().min().unwrap_or(ORPHAN_TTL_DEFAULT);
        let interval = shortest / ROUNDS_PER_ORPHAN_TTL;
        let interval = interval.clamp(ROUND_INTERVAL_MIN, ROUND_INTERVAL_MAX);
        let mut last: Option<(Instant, Round)> = None;
        loop {
            grid::sleep(POLL_INTERVAL).await;
            let meta = self.cluster().meta();
            let group = self.replicas().get(META_SHARD);
            // Markers need cluster version 2. Only the current leader reports the problems of
            // stores.
            if !group.is_some_and(|group| group.is_leader())
                || meta.cluster_version < ClusterVersion::V2
            {
                self.problems.store_tests.lock().clear();
                last = None;
                continue;
            }

            let round = Round {
                stores: self.marked_stores(&meta).await,
                is_contested: meta.ownership.contest.is_some(),
            };
            let is_recent =
                |(at, last): &(Instant, Round)| *last == round && at.elapsed() < interval;
            if round.stores.is_empty() || last.as_ref().is_some_and(is_recent) {
                continue;
            }
            let began = Instant::now();
            match self.run_marker_round(&round.stores).await {
                Ok(()) => last = Some((began, round)),
                Err(error) => tracing::debug!(%error, "cannot record a marker; will retry"),
            }
        }
    }

    /// The stores that the cluster writes to.
    async fn marked_stores(&self, meta: &MetaState) -> Vec<MarkedStore> {
        // A URL that serves several purposes is marked once. A standby writes no ledger.
        let archive = self.archive.store().filter(|_| self.archive.is_on());
        let archive = archive.map(|url| url.trim_end_matches('/'));
        let mut stores = Vec::from_iter(archive.map(|url| MarkedStore::Archive(url.to_owned())));
        let ledger = self.config.ledger_store().filter(|_| !meta.is_standby());
        let ledger = ledger.map(|url| url.trim_end_matches('/'));
        let ledger = ledger.filter(|url| Some(*url) != archive);
        stores.extend(ledger.map(|url| MarkedStore::Ledger(url.to_owned())));
        let backups = meta.ownership.backup_stores.iter();
        let backups = backups.filter(|url| ![archive, ledger].contains(&Some(url.as_str())));
        stores.extend(backups.cloned().map(MarkedStore::Backups));
        for store in [MarkedStore::Cold, MarkedStore::Media] {
            if let Ok(Some(_)) = self.open_markers(&store).await {
                stores.push(store);
            }
        }
        stores
    }

    /// The markers of a store; none if this node may not write there now.
    async fn open_markers(&self, store: &MarkedStore) -> anyhow::Result<Option<Arc<Markers>>> {
        Ok(match (store, &self.services.cold, &self.media) {
            (MarkedStore::Cold, Some(cold), _) => cold.writable_markers().await,
            (MarkedStore::Media, _, Some(media)) => media.writable_markers(),
            (
                MarkedStore::Archive(url) | MarkedStore::Ledger(url) | MarkedStore::Backups(url),
                ..,
            ) if !is_missing(url).await => Some(BackupStore::open(url)?.markers()),
            _ => None,
        })
    }

    async fn run_marker_round(&self, stores: &[MarkedStore]) -> anyhow::Result<()> {
        // Wait until this node's state has the new marker, because the stores get the one in
        // `meta`. `update_ownership` returns false for an outdated change, which adds no marker.
        let before = self.cluster().meta().ownership.current_marker();
        if update_ownership(&self.services.router, OwnershipChange::AddMarker).await? {
            let mut changes = self.cluster().watch_meta();
            let applied = changes.wait_for(|meta| meta.ownership.current_marker() != before);
            drop(timeout(APPLY_TIMEOUT, applied).await?);
        }

        let meta = self.cluster().meta();
        let tests = &self.problems.store_tests;
        tests.lock().retain(|store, _| stores.contains(store));
        let mut marked = Vec::new();
        for store in stores {
            marked.push(timeout(STORE_TIMEOUT, self.mark_store(store, &meta)));
        }
        for (store, marked) in stores.iter().zip(join_all(marked).await) {
            // The work that needs the store reports its outage.
            if let Err(error) = marked.context("the store does not answer").flatten() {
                let (store, error) = (store.name(), format!("{error:#}"));
                tracing::debug!(store, error, "cannot write a marker; will retry");
            }
        }
        Ok(())
    }

    async fn mark_store(&self, store: &MarkedStore, meta: &MetaState) -> anyhow::Result<()> {
        let Some(markers) = self.open_markers(store).await? else {
            return Ok(());
        };
        let record = |problem: Option<Problem>| {
            self.problems
                .store_tests
                .lock()
                .insert(store.clone(), problem);
        };

        // Write the own marker, and get the marker of a copy if the store has one.
        let sign = markers.exchange(meta).await.inspect_err(|error| {
            // The user of another store of backups may have withdrawn the access on purpose.
            let is_configured = !matches!(store, MarkedStore::Backups(_));
            if is_configured && matches!(error, object_store::Error::PermissionDenied { .. }) {
                record(Some(denies_markers(store)));
            }
        });
        if let Some(marker) = sign? {
            let report = OwnershipChange::ReportMarker {
                store: store.name().to_owned(),
                marker,
                // To *fork* is to continue the backups in a directory of their own. The cluster
                // whose markers are behind does that, unless the checkpoints of its log archive
                // decide.
                may_fork: !self.archive.is_on()
                    || matches!(store, MarkedStore::Ledger(_) | MarkedStore::Backups(_)),
            };
            if update_ownership(&self.services.router, report).await? {
                tracing::warn!(
                    store = store.name(),
                    "a copy of this cluster uses the store"
                );
            }
        }

        // Test whether the store honours conditional writes, until it has passed once.
        // `Some(&None)` is a tested store without a problem.
        let has_passed = self.problems.store_tests.lock().get(store) == Some(&None);
        if !has_passed {
            let ignores = markers.ignores_conditions(meta).await?;
            record(ignores.then(|| ignores_conditions(store)));
        }
        Ok(())
    }
}

fn denies_markers(store: &MarkedStore) -> Problem {
    let message = format!(
        "{} denies access to the markers, so the cluster cannot find a copy of itself there",
        store.name()
    );
    let action = "allow the nodes to write, list and delete under _markers/ in that store";
    Problem::new(ProblemKind::StoreUnsafe, Warning, message, action)
}

fn ignores_conditions(store: &MarkedStore) -> Problem {
    let message = format!(
        "{} ignores conditional writes, so two writers can overwrite each other's objects",
        store.name()
    );
    let action = "upgrade the object store, or use one that supports If-None-Match";
    Problem::new(ProblemKind::StoreUnsafe, Warning, message, action)
}
