//! The filters of the cluster: changes them, and keeps this node's compiled copy current.
//!
//! A change is first stored in a shard, so that backups and standbys have it. Then it is published
//! in the meta group, from which each node compiles its [`Matcher`]. So no send depends on that
//! shard. A restored cluster publishes the filters that it finds in the shard. So does each node
//! after a rewind, because a recovery of the meta group can lose its latest filters.
//!
//! - [`list`]: checks and changes the list. [`matcher`]: finds matches. [`fold`]: normalizes texts.
//!
//! A filter is a word or a domain that moderators reject, mask or report. The meta group is the
//! Raft group whose state every node has in memory. A *rewind* is a recovery that may have lost
//! data. While a node does not know the filters, it accepts no text that needs them.
//!
//! Owner of the state: [`Filters::run`] writes the compiled copy.

mod fold;
mod list;
mod matcher;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use carillon_api::error::{Failure, Reason};
use carillon_api::limits::CONTENT_BYTES_MAX;
use carillon_clock::now;
use carillon_control::map::PublishFilters;
use carillon_core::TimestampMs;
use carillon_core::command::SaveFilters;
use carillon_core::records::{FILTERS_SLOT, FiltersRecord};
use carillon_process::task;
use carillon_proto::v1;
use carillon_routing::cluster::Cluster;
use carillon_routing::query;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use self::list::FilterList;
pub(crate) use self::matcher::Matcher;
use crate::shards::Shards;

/// For [`Filters::matcher`]: the version that each known list has at least.
pub(crate) const ANY_VERSION: u64 = 0;
/// Maximum number of attempts of a change that other changes overtake.
const UPDATE_ATTEMPTS_MAX: u64 = 16;
/// Time limit of an attempt to publish stored filters, and the pause after a failed one.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(5);
const PUBLISH_RETRY_DELAY: Duration = Duration::from_millis(250);

/// The filters of the cluster.
pub(crate) struct Filters {
    cluster: Arc<Cluster>,
    shards: Shards,
    /// The version and its matcher; `None` while this node does not know the filters.
    compiled: watch::Sender<Option<(u64, Arc<Matcher>)>>,
}

impl Filters {
    pub fn new(cluster: Arc<Cluster>, shards: Shards) -> Self {
        Self {
            cluster,
            shards,
            compiled: watch::Sender::new(None),
        }
    }

    /// Whether the filters are known, and there are none or `passes` is true for them. It is a fast
    /// path that never waits. False is no rejection: the caller must then run the whole check.
    pub fn allow(&self, passes: impl FnOnce(&Matcher) -> bool) -> bool {
        let compiled = self.compiled.borrow();
        let matcher = compiled.as_ref().map(|(_, matcher)| &**matcher);
        matcher.is_some_and(|matcher| matcher.is_empty() || passes(matcher))
    }

    /// Waits until this node applies at least this version of the filters, and returns their
    /// matcher.
    ///
    /// # Errors
    /// FILTERS_UNAVAILABLE at the deadline.
    pub async fn matcher(&self, version: u64, deadline: Instant) -> Result<Arc<Matcher>, Failure> {
        let mut compiled = self.compiled.subscribe();
        loop {
            let known = compiled.borrow_and_update().clone();
            if let Some((_, matcher)) = known.filter(|(known, _)| *known >= version) {
                return Ok(matcher);
            }
            if !matches!(timeout_at(deadline, compiled.changed()).await, Ok(Ok(()))) {
                let message = "this node has not yet loaded the filters; try again later";
                return Err(Failure::new(Reason::FiltersUnavailable, message));
            }
        }
    }

    /// Keeps the filters of this node and of the meta group current, until the node stops.
    pub async fn run(&self) {
        tokio::join!(self.follow(), self.republish());
    }

    /// Compiles each version that the meta group gets.
    async fn follow(&self) {
        let mut changes = self.cluster.watch_meta();
        loop {
            let meta = changes.borrow_and_update().clone();

            // An absent record means "no filters" only in a known cluster that is not waiting for
            // the filters of a restore.
            if !meta.lacks_filters() && meta.exists() {
                self.load(meta.filters.clone().unwrap_or_default()).await;
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Publishes the filters of the shard after a restore, and after each rewind.
    async fn republish(&self) {
        let mut changes = self.cluster.watch_meta();

        // The last rewind after which this node has compared the shard with the meta group. 0 means
        // that there was none.
        let mut compared_after = TimestampMs(0);
        loop {
            let meta = changes.borrow_and_update().clone();
            let may_differ = meta.lacks_filters() || meta.rewound_at != compared_after;

            // A read-only cluster, such as a standby, publishes nothing until it becomes the
            // primary.
            if may_differ && !meta.is_read_only() {
                if let Err(error) = self.current(Instant::now() + PUBLISH_TIMEOUT).await {
                    tracing::debug!(%error, "cannot publish the stored filters; will retry");
                    sleep(PUBLISH_RETRY_DELAY).await;
                    continue;
                }
                compared_after = meta.rewound_at;
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Compiles a version, unless this node has it. After an error the previous filters stay in
    /// use.
    async fn load(&self, FiltersRecord { version, list }: FiltersRecord) {
        let known = self.compiled.borrow().as_ref().map(|(known, _)| *known);
        if known == Some(version) {
            return;
        }
        let matcher = if list.is_empty() {
            compile(list)
        } else {
            blocking(move || compile(list)).await
        };
        match matcher {
            Ok(matcher) => drop(self.compiled.send_replace(Some((version, matcher.into())))),
            Err(error) => tracing::error!(%error, version, "cannot load the filters"),
        }
    }

    /// Answers `GetFilters`.
    pub async fn get(&self, deadline: Instant) -> Result<Vec<v1::Filter>, Failure> {
        list::decode(self.current(deadline).await?.list)
    }

    /// Answers `UpdateFilters`. Returns the number of filters.
    pub async fn update(
        &self,
        change: v1::UpdateFiltersRequest,
        deadline: Instant,
    ) -> Result<usize, Failure> {
        let change = Arc::new(change);
        for _ in 0..UPDATE_ATTEMPTS_MAX {
            let (replaces, filters) = self.read(deadline).await?;
            let (known, change) = (filters.list.clone(), change.clone());
            let (list, count) =
                blocking(move || FilterList::decode(known)?.changed(&change)).await?;

            let mut version = filters.version;

            // The shard needs a new version if the list changes, or if it is behind the meta group.
            if list != filters.list || replaces != version {
                // With the time, no version repeats after a recovery has lost changes.
                version = (version + 1).max(now().0.unsigned_abs());
            }

            // The shard saves the list only if it still has the version `replaces`. The reply has
            // one item: whether the shard has exactly this record now.
            // The command runs even if nothing changes, so that the shard records the call's
            // idempotency key. A late attempt of this call then cannot undo a later change.
            let filters = FiltersRecord { version, list };
            let command = SaveFilters { replaces, filters };
            if self.shards.execute(&command, deadline).await?.accepted != [true] {
                continue;
            }

            // The filters are read again, because a repeated call may not have stored this list.
            // The call returns when this node applies them.
            let stored = self.current(deadline).await?;
            self.matcher(stored.version, deadline).await?;
            return Ok(count);
        }
        let (limit, max) = ("filter_update_attempts_max", UPDATE_ATTEMPTS_MAX);
        Err(Failure::rate_limited(limit, max, max + 1))
    }

    /// Answers `TestFilters`.
    pub async fn test(
        &self,
        v1::TestFiltersRequest { text, filters }: v1::TestFiltersRequest,
        deadline: Instant,
    ) -> Result<v1::TestFiltersResponse, Failure> {
        if text.len() > CONTENT_BYTES_MAX {
            let (max, actual) = (CONTENT_BYTES_MAX as u64, text.len() as u64);
            return Err(Failure::argument_limit("content_bytes_max", max, actual));
        }
        let matcher = if filters.is_empty() {
            self.matcher(ANY_VERSION, deadline).await?
        } else {
            let change = v1::UpdateFiltersRequest {
                filters,
                ..Default::default()
            };
            Arc::new(blocking(move || compile_change(&change)).await?)
        };
        blocking(move || Ok(matcher.test(text))).await
    }

    /// Reads the filters, and publishes them if a restore or a failed change has not.
    async fn current(&self, deadline: Instant) -> Result<FiltersRecord, Failure> {
        // The role is read before the filters. A standby may replay another change after the read
        // and then be promoted, and must not publish the older filters.
        let is_read_only = self.cluster.meta().is_read_only();
        let (_, filters) = self.read(deadline).await?;
        if !is_read_only {
            self.publish(&filters, deadline).await?;
        }
        Ok(filters)
    }

    /// Returns the version in the shard, and the latest filters. Those of the meta group are later
    /// only if a recovery of the shard has lost changes.
    async fn read(&self, deadline: Instant) -> Result<(u64, FiltersRecord), Failure> {
        let published = self.cluster.meta().filters.clone();
        let query = query::Filters { slot: FILTERS_SLOT };
        let stored = self.shards.query(query, deadline).await?;
        let later = published.filter(|published| published.version > stored.version);
        Ok((stored.version, later.unwrap_or(stored)))
    }

    /// Gives the meta group these filters, unless it has them or later ones.
    async fn publish(&self, filters: &FiltersRecord, deadline: Instant) -> Result<(), Failure> {
        let meta = self.cluster.meta();
        let published = meta.filters.as_ref().map_or(0, |known| known.version);

        // After a restore even version 0, the empty list, is published: `follow` waits for a
        // record.
        if published < filters.version || meta.lacks_filters() {
            let filters = filters.clone();
            let reply = self
                .shards
                .router
                .meta(PublishFilters { filters }, deadline);
            let reply = reply.await?;
            reply.map_err(|error| Failure::internal(error.to_string()))?;
        }
        Ok(())
    }
}

fn compile(list: Bytes) -> Result<Matcher, Failure> {
    Matcher::new(FilterList::decode(list)?)
}

/// Compiles the filters that a change would give a cluster without any.
fn compile_change(change: &v1::UpdateFiltersRequest) -> Result<Matcher, Failure> {
    compile(FilterList::default().changed(change)?.0)
}

/// Does work on a whole list where it delays no client.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let done = task::run_blocking(work).await;

    // The work fails to run only when the node stops.
    done.map_err(|_| Failure::draining())?
}

#[cfg(test)]
mod tests;
