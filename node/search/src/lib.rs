//! Full-text search: an index of the messages of all replicas on this node.
//!
//! The index is derived from the shards' state. A separate thread ([`indexer`]) reads new
//! messages shortly after they are applied. A shard's leader searches the index for a caller and
//! then reads each message that it found. So a search never returns messages that were deleted,
//! hidden or never visible to the caller, even if the index is old.
//!
//! A *slot* is a hash value of conversation ids, and a shard has a range of them. The index's
//! *definition* consists of *parts*: each declared attribute, and the word forms of each language.
//! After a new part, the indexer *reindexes* old messages, and until then their slots *lack* it. A
//! slot has a *gap* if a file of the cold tier with its old messages is lost. The old messages of a
//! new replica are its *history*, which the indexer reads in the background.
//!
//! Owner of the state: the directory `search/` of the data directory. If it is lost, the node
//! rebuilds it.

mod attributes;
mod backlog;
mod changes;
mod coverage;
mod document;
mod fair_queue;
mod history;
mod indexer;
mod names;
mod query;
mod watermark;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use carillon_core::Slot;
use carillon_metrics::{ComputedGauge, Counter, Gauge, Registry, metrics};
pub use carillon_search_index::Attributes;
use carillon_search_index::{
    Definition, Index, Language, Options, Page, Part, Query, Scope, SearchError, SearchResults,
};
use carillon_store::Store;
use carillon_worker::LocalReplicas;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

pub use crate::attributes::{check_attributes, declared_attributes};
pub use crate::changes::Changes;
use crate::changes::SenderErasure;
use crate::coverage::Coverage;
pub use crate::document::text_of;
use crate::fair_queue::Places;
pub use crate::fair_queue::{SearchPlace, SearchQueueFull};
use crate::history::History;
pub use crate::names::check_name_query;
pub use crate::query::{parse_query, search_query};
use carillon_cold::ColdTier;
use carillon_config::SearchConfig;

const DIRECTORY: &str = "search";
/// Maximum number of concurrent searches; others wait. Each occupies a thread for up to
/// `SEARCH_MAX`, so more would shorten the wait but take processor time from chat.
const SEARCHES_CONCURRENT_MAX: usize = 2;
/// Time limit of a search. A search that reaches it reports an incomplete result.
const SEARCH_MAX: Duration = Duration::from_millis(1_500);
/// The lag of the index above which searches report an incomplete result.
const LAG_MAX: Duration = Duration::from_secs(10);
/// Time limit for closing the index. If it is exceeded, the next start checks the index.
const CLOSE_MAX: Duration = Duration::from_secs(5);

metrics! {
    struct Metrics {
        indexed: Counter = ("search_messages_indexed",
            "Messages added to the search index or updated in it");
        searches: Counter = ("searches", "Searches in the index of this node");
        reindex_slots: Gauge = ("search_reindex_remaining_slots",
            "Slots whose old messages the search index must still read for a changed definition");
        reindex_entries: Counter = ("search_reindex_entries_read",
            "Timeline entries that the search index has read again for a changed definition");
    }
}

/// Deletes the index that a node without search may have from earlier. Blocks the thread.
///
/// # Errors
/// If the disk fails.
pub fn delete_index(data_dir: &Path) -> std::io::Result<()> {
    match std::fs::remove_dir_all(data_dir.join(DIRECTORY)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        deleted => deleted,
    }
}

/// What the committed index lacks.
#[derive(Debug, Default)]
struct Progress {
    /// The slots that lack messages.
    gaps: BTreeSet<Slot>,
    coverage: Coverage,
    /// The slots in the index.
    slots: BTreeSet<Slot>,
    history: History,
    /// Why reading old messages has failed.
    error: Option<String>,
}

impl Progress {
    /// The share of the slots that are reindexed, from 0 to 99; none without a reindexing.
    fn reindexed_percent(&self) -> Option<u8> {
        let (remaining, slots) = (self.coverage.lacking_slots().len(), self.slots.len());
        (remaining > 0).then(|| (100 * slots.saturating_sub(remaining) / slots.max(1)) as u8)
    }
}

/// The progress of reading old messages: for a new replica, or for a changed definition.
#[derive(Debug, Clone)]
pub struct OldMessages {
    /// How much is done, from 0 to 99; none if nothing is left.
    pub percent: Option<u8>,
    /// Why the last attempt has failed.
    pub error: Option<String>,
}

/// The progress of reading old messages again for a changed definition of the index.
#[derive(Debug, Clone)]
pub struct Reindexing {
    /// What the old messages lack, such as `attribute price as number`.
    pub parts: Vec<String>,
    /// The share of the node's slots that is done, from 0 to 99.
    pub percent: u8,
    /// The number of timeline entries that were read since the node's start.
    pub entries: u64,
    /// Why the last attempt has failed.
    pub error: Option<String>,
}

/// Full-text search over the messages of this node's replicas.
pub struct Search {
    /// Empty until the index is open.
    index: Arc<OnceLock<Index>>,
    changes: Arc<Changes>,
    /// The parts of the index's definition.
    parts: Vec<Part>,
    languages: Vec<Language>,
    progress: Arc<Mutex<Progress>>,
    places: Arc<Places>,
    metrics: Arc<Metrics>,
    /// True once the indexer's thread has ended.
    closed: watch::Receiver<bool>,
}

impl Search {
    /// Opens the index of a data directory and starts the indexer.
    ///
    /// # Errors
    /// If the system cannot create a thread.
    pub fn start(
        config: &SearchConfig,
        data_dir: &Path,
        store: &Store,
        shards: Arc<dyn LocalReplicas>,
        cold: Option<Arc<ColdTier>>,
        registry: &mut Registry,
    ) -> anyhow::Result<Arc<Self>> {
        let metrics = Arc::new(Metrics::register(registry));

        // The set drops a language that is named twice, such as `en` and `english`.
        let names = config.languages.iter();
        let languages: BTreeSet<_> = names.filter_map(|name| Language::named(name)).collect();
        let languages = Vec::from_iter(languages);
        let definition = Definition {
            attributes: declared_attributes(Some(config)),
            languages: languages.clone(),
        };
        let parts = definition.parts();
        let options = Options {
            memory_bytes: config.memory_bytes,
            definition,
            ..Options::default()
        };

        let changes = Arc::<Changes>::default();
        // The lag also grows while the indexer gets no processor time, so each scrape computes it.
        let waiting = changes.clone();
        carillon_metrics::register(
            registry,
            (
                "search_index_lag_seconds",
                "Time for which the oldest change has waited for the search index, in seconds",
            ),
            ComputedGauge::new(move || waiting.lag().as_secs_f64()),
        );
        let index = Arc::<OnceLock<Index>>::default();
        let opened = index.clone();
        carillon_metrics::register(
            registry,
            ("search_index_messages", "Messages in the search index"),
            ComputedGauge::new(move || opened.get().map_or(0, Index::messages) as f64),
        );

        let progress = Arc::<Mutex<Progress>>::default();
        let sources = indexer::Sources {
            store: store.clone(),
            shards,
            cold,
            changes: changes.clone(),
            progress: progress.clone(),
            metrics: metrics.clone(),
        };
        let (closes, closed) = watch::channel(false);
        let directory = data_dir.join(DIRECTORY);
        indexer::start(directory, options, sources, index.clone(), closes)?;

        Ok(Arc::new(Self {
            index,
            changes,
            parts,
            languages,
            progress,
            places: Places::new(SEARCHES_CONCURRENT_MAX),
            metrics,
            closed,
        }))
    }

    /// The list in which replicas record their stored entries for the indexer.
    pub fn changes(&self) -> &Arc<Changes> {
        &self.changes
    }

    /// The languages whose word forms the index has.
    pub fn languages(&self) -> &[Language] {
        &self.languages
    }

    /// How far the index is behind the state.
    pub fn lag(&self) -> Duration {
        self.changes.lag()
    }

    /// The slots in which the index lacks messages, because their segments were lost.
    pub fn slots_with_gaps(&self) -> BTreeSet<Slot> {
        self.progress.lock().gaps.clone()
    }

    /// Whether the index has read all these slots. After a restore or a move, that takes a while.
    pub fn has_indexed(&self, slots: &BTreeSet<Slot>) -> bool {
        let progress = self.progress.lock();
        let lacks_history = slots.iter().any(|slot| progress.history.lacks(*slot));
        slots.is_subset(&progress.slots) && !lacks_history
    }

    /// An attribute of the query that the index cannot answer for in the searched slots: this node
    /// does not declare it so, or has not read their old messages yet. The index must be open.
    pub fn unindexed_attribute(
        &self,
        query: &Query,
        is_searched: impl Fn(Slot) -> bool,
    ) -> Option<String> {
        let progress = self.progress.lock();
        let unindexed = query.attributes().into_iter().find(|attribute| {
            let part = Part::Attribute((*attribute).clone());
            // All slots lack a part that the definition does not have.
            progress.coverage.lacks(&part, &is_searched)
        });
        unindexed.map(|attribute| attribute.name.clone())
    }

    /// Whether old messages in the searched slots still lack a part that applies to all messages:
    /// the word forms of a language. Any search may miss some of them.
    pub fn lacks_general_part(&self, is_searched: impl Fn(Slot) -> bool) -> bool {
        let progress = self.progress.lock();
        let mut general = self.parts.iter().filter(|part| part.attribute().is_none());
        general.any(|part| progress.coverage.lacks(part, &is_searched))
    }

    /// The progress of the reindexing, while there is one.
    pub fn reindexing(&self) -> Option<Reindexing> {
        let progress = self.progress.lock();
        Some(Reindexing {
            percent: progress.reindexed_percent()?,
            parts: progress.coverage.lacking_parts(),
            entries: self.metrics.reindex_entries.get(),
            error: progress.error.clone(),
        })
    }

    /// The progress of reading old messages. The history of new replicas comes before a reindexing.
    pub fn old_messages(&self) -> OldMessages {
        let progress = self.progress.lock();
        OldMessages {
            percent: (progress.history.percent()).or_else(|| progress.reindexed_percent()),
            error: progress.error.clone(),
        }
    }

    /// Whether the index is open. After a crash, opening it may take a while.
    pub fn is_open(&self) -> bool {
        self.index.get().is_some()
    }

    /// Waits for a *place*: the right to run one search, which [`Self::search`] takes. Application
    /// backends search without a user id.
    ///
    /// # Errors
    /// If too many searches of the user wait.
    pub async fn place(&self, user_id: &str) -> Result<SearchPlace, SearchQueueFull> {
        self.places.acquire(user_id).await
    }

    /// Searches the index. The result is not complete if the time runs out, or the index lags.
    ///
    /// # Errors
    /// If the page position is invalid, the disk fails, or the index is not open.
    pub async fn search(
        &self,
        place: SearchPlace,
        query: Query,
        scope: Scope,
        page: Page,
    ) -> Result<SearchResults, SearchError> {
        self.metrics.searches.inc();
        let index = self.index.get().cloned();
        let index =
            index.ok_or_else(|| std::io::Error::other("the search index is not open yet"))?;
        let page = Page {
            time_max: SEARCH_MAX,
            ..page
        };
        let is_current = self.changes.lag() <= LAG_MAX;
        let search = move || {
            // The search runs on if its caller is cancelled, so it keeps its place until it ends.
            let _place = place;
            let mut results = index.search(&query, &scope, &page)?;
            results.is_complete &= is_current;
            Ok(results)
        };
        let result = tokio::task::spawn_blocking(search).await;
        result.unwrap_or_else(|error| Err(std::io::Error::other(error).into()))
    }

    /// Removes all messages of erased users from the index, and with `compacts` the words of all
    /// removed messages from its files.
    ///
    /// # Errors
    /// If the index cannot be updated.
    pub async fn erase_senders(&self, senders: Vec<String>, compacts: bool) -> anyhow::Result<()> {
        let (done, result) = oneshot::channel();
        self.changes.request_erasure(SenderErasure {
            senders,
            compacts,
            done,
        });
        let mut closed = self.closed.clone();
        let closes = async move {
            let _ = closed.wait_for(|closed| *closed).await;
        };
        // An ended indexer never takes the request. One whose cycle fails drops it.
        let result = tokio::select! {
            result = result => result.ok(),
            () = closes => None,
        };
        result.ok_or_else(|| anyhow::anyhow!("the indexer has failed; see the node's log"))
    }

    /// Closes the index cleanly, so that the next start need not check it.
    pub async fn close(&self) {
        self.changes.end();
        let mut closed = self.closed.clone();
        let closed = closed.wait_for(|closed| *closed);
        if tokio::time::timeout(CLOSE_MAX, closed).await.is_err() {
            tracing::warn!("search index not closed in time; the next start checks it");
        }
    }
}
