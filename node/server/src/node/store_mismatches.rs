//! Compares the configuration of this node with what the cluster has recorded: the backup
//! that it began from, and the object stores of its cold tier and its media.
//!
//! The cold tier keeps old messages in *segments*, and the media store has uploaded files. The meta
//! group, the Raft group with the cluster's settings, records the address of both stores.
//!
//! For example, an operator changes `cold.store` without copying the segments. The node then reports a
//! problem, and treats the new store as **foreign**: it only reads there. It does not exit,
//! because a wrong bucket would then stop all chat.
//!
//! Has no state besides its problems. Invariants: a node changes nothing in a store with another URL
//! than the recorded one; a recorded store is replaced only by one that has its data, unless an
//! operator has abandoned that data.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use carillon_backup::other_origin;
use carillon_clock::grid;
use carillon_cold::worker::lacks_segments;
use carillon_control::map::{RecordStore, StoreAddress, StoreKind};
use carillon_objects::{COLD_VARIABLES, MEDIA_VARIABLES, endpoint};
use carillon_process::task;
use carillon_proto::admin::Severity::{Critical, Warning};
use carillon_proto::admin::{Problem, ProblemKind as Kind};
use tokio::time::Instant;

use crate::node::Node;

/// Pause after a check or a proposal that has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Pause after a check that has passed. Other nodes may still write to the recorded store.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// Maximum length of a store's error in a problem, in characters.
const ERROR_CHARS_MAX: usize = 200;

/// What a node knows of a store that is not the recorded one.
enum Finding {
    /// The check has no result yet, for this reason.
    Unchecked(String),
    /// The shards refer to data that the store does not have.
    LacksData,
    /// The store has the data, but the leader of the meta group has not recorded it.
    Unrecorded,
}

/// The address of a configured store. `variables` is the prefix of the environment variables that
/// may set its endpoint.
fn address(store: Option<&str>, variables: &str) -> anyhow::Result<Option<StoreAddress>> {
    let Some(store) = store else { return Ok(None) };
    Ok(Some(StoreAddress {
        url: store.trim_end_matches('/').to_owned(),
        endpoint: endpoint(store, &[variables])?,
    }))
}

impl Node {
    /// The problems of this node's configuration.
    pub(super) fn mismatches(&self) -> Vec<Problem> {
        let mut problems = Vec::from_iter(self.problems.stores.lock().values().cloned());
        if let Some(restore) = &self.config.restore
            && let Some(origin) = other_origin(restore, &self.cluster().meta())
        {
            let message = format!(
                "node {} does not restore or replicate {}: it has the data of a cluster that began {origin}",
                self.config.node_id, restore.store
            );
            let action = "to keep this data, remove [restore]; to replace it, create a new cluster with empty data directories";
            problems.push(Problem::new(Kind::OriginMismatch, Warning, message, action));
        }
        problems
    }

    /// Starts the comparison of the stores. Until it has a result, the node only reads them.
    pub(super) fn spawn_store_checks(self: &Arc<Self>) -> anyhow::Result<()> {
        let cold = self.config.cold.as_ref().map(|cold| cold.store.as_str());
        let media = self.config.media.as_ref().map(|media| media.store.as_str());
        for (kind, own) in [
            (StoreKind::Cold, address(cold, COLD_VARIABLES)?),
            (StoreKind::Media, address(media, MEDIA_VARIABLES)?),
        ] {
            self.set_foreign(kind, true);
            task::spawn(self.clone().watch_store(kind, own));
        }
        Ok(())
    }

    /// Compares this node's store with the recorded one, and starts again when the record changes.
    async fn watch_store(self: Arc<Self>, kind: StoreKind, own: Option<StoreAddress>) {
        let mut changes = self.cluster().watch_meta();
        // A wait fails only without a sender, and the cluster has it.
        // Until the cluster exists, a missing record would look like a cluster without a store.
        let _ = changes.wait_for(|meta| meta.exists()).await;
        loop {
            let recorded = changes.borrow_and_update().stores.get(&kind).cloned();
            let (own, recorded) = (own.as_ref(), recorded.as_ref());
            let until_changed = async {
                let changed = changes.wait_for(|meta| meta.stores.get(&kind) != recorded);
                let _ = changed.await;
            };
            let compare = async {
                match recorded {
                    Some(recorded) if Some(recorded) != own => {
                        self.check_other_store(kind, own, recorded).await;
                    }
                    _ => self.use_store(kind, own, recorded).await,
                }
            };
            tokio::select! {
                () = until_changed => {}
                () = compare => {}
            }
        }
    }

    /// Uses the recorded store, or records the cluster's first one. Never returns.
    async fn use_store(
        &self,
        kind: StoreKind,
        own: Option<&StoreAddress>,
        recorded: Option<&StoreAddress>,
    ) {
        self.set_store_problem(kind, None);
        // Unless this node has a store and the cluster has none, nothing is left to record.
        let Some(own) = own.filter(|_| recorded.is_none()) else {
            return pending().await;
        };
        loop {
            // A success changes the record, so `watch_store` ends this loop.
            self.record_store(kind, own, None).await;
            grid::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Looks for the cluster's data in a store that is not the recorded one. Only the leader of the
    /// meta group records it, so that nodes with different stores do not take turns. Never returns.
    async fn check_other_store(
        &self,
        kind: StoreKind,
        own: Option<&StoreAddress>,
        recorded: &StoreAddress,
    ) {
        let report = |finding: Finding| {
            let problem = store_problem(self.config.node_id, kind, own, recorded, finding);
            self.set_store_problem(kind, Some(problem));
        };
        report(Finding::Unchecked("the check runs".to_owned()));
        let mut has_result = false;
        loop {
            let lacks_data = self.lacks_data(kind, recorded).await;
            match &lacks_data {
                // An earlier result stays in place while the store does not answer.
                Err(_) if has_result => {}
                Err(error) => {
                    let error = format!("{error:#}").chars().take(ERROR_CHARS_MAX).collect();
                    report(Finding::Unchecked(error));
                }
                Ok(true) => report(Finding::LacksData),
                Ok(false) if own.is_some_and(|own| own.url != recorded.url) => {
                    report(Finding::Unrecorded);
                }
                // Another endpoint of the same bucket, or no store for no data.
                Ok(false) => self.set_store_problem(kind, None),
            }
            has_result |= lacks_data.is_ok();

            // Also true if the cluster has no such data. An error proves nothing, and records no
            // store.
            let has_data = matches!(lacks_data, Ok(false));
            if has_data
                && let Some(own) = own
                && self.leads_meta_group().await
            {
                self.record_store(kind, own, Some(recorded)).await;
            }

            // After a passed check, wait longer, unless this node leads and can record its store.
            grid::sleep(RETRY_INTERVAL).await;
            let next = Instant::now() + RECHECK_INTERVAL;
            while has_data && Instant::now() < next {
                if own.is_some() && self.leads_meta_group().await {
                    break;
                }
                grid::sleep(RETRY_INTERVAL).await;
            }
        }
    }

    async fn leads_meta_group(&self) -> bool {
        self.meta_group_if_leader().await.is_some()
    }

    /// Whether the shards refer to data that this node's store does not have.
    async fn lacks_data(&self, kind: StoreKind, recorded: &StoreAddress) -> anyhow::Result<bool> {
        // The operator has accepted the loss of the recorded store's data.
        if self.config.abandoned_stores.contains(&recorded.to_string()) {
            return Ok(false);
        }
        let (cold, router) = (self.services.cold.as_deref(), &self.services.router);
        match kind {
            StoreKind::Cold => lacks_segments(cold, router).await,
            StoreKind::Media => self.gateway.files().lacks_files().await,
        }
    }

    async fn record_store(&self, kind: StoreKind, own: &StoreAddress, old: Option<&StoreAddress>) {
        let command = RecordStore {
            kind,
            address: own.clone(),
            replaces: old.cloned(),
        };
        self.propose_meta(command).await;
    }

    /// Sets or clears the problem of a store. The store is foreign exactly while it has one.
    fn set_store_problem(&self, kind: StoreKind, problem: Option<Problem>) {
        self.set_foreign(kind, problem.is_some());
        let mut problems = self.problems.stores.lock();
        match problem {
            Some(problem) => problems.insert(kind, problem),
            None => problems.remove(&kind),
        };
    }

    fn set_foreign(&self, kind: StoreKind, is_foreign: bool) {
        match (kind, &self.services.cold, &self.media) {
            (StoreKind::Cold, Some(cold), _) => cold.set_foreign(is_foreign),
            (StoreKind::Media, _, Some(media)) => media.set_foreign(is_foreign),
            _ => {}
        }
    }
}

fn store_problem(
    node: u64,
    kind: StoreKind,
    own: Option<&StoreAddress>,
    recorded: &StoreAddress,
    finding: Finding,
) -> Problem {
    let (field, data) = match kind {
        StoreKind::Cold => ("cold.store", "old messages"),
        StoreKind::Media => ("media.store", "uploaded files"),
    };
    let own = own.map_or_else(|| format!("no {field}"), |own| format!("the {field} {own}"));
    let facts = format!("the cluster keeps its {data} in {recorded}, but node {node} has {own}");
    let (severity, message, action) = match finding {
        Finding::Unchecked(why) => (
            Warning,
            format!("{facts}, and has not checked the data yet: {why}"),
            format!("wait; if the store does not answer, set {field} to {recorded}"),
        ),
        Finding::LacksData => (
            Critical,
            format!("{facts}, and cannot read them"),
            format!(
                "set {field} to {recorded}, or copy all its files to the new store; the runbook says how to abandon them"
            ),
        ),
        Finding::Unrecorded => (
            Warning,
            format!("{facts}, and only reads there until the leader of the meta group has it, too"),
            format!("give all nodes the same {field}"),
        ),
    };
    Problem::new(Kind::StoreMismatch, severity, message, &action)
}
