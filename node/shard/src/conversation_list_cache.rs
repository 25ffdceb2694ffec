//! A cache of recently read conversation lists. A later read only applies what has changed. All
//! replicas of a node use the same memory, so that a long list fits however many replicas there are.
//!
//! A list has one *row* for each conversation of a user, with its unread count. The user's *inbox*
//! is an ordered log that names each changed row, so a refresh reads only those rows. The *badge*
//! is the unread count that notifications show on the app's icon. An *epoch* is only a tag: a new
//! one invalidates all lists of a replica without touching them.
//!
//! Owner of the state: the cache. A list is removed from it while in use; a concurrent reader reads
//! the list from the state instead. Invariant: a cached list is reused only if the user's inbox
//! contains all changes since. Other changes invalidate all lists: see
//! [`ConversationListCache::invalidate`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use carillon_core::UserId;
use carillon_core::read::{UnreadRows, UserRows, prefetch};
use carillon_core::view::ReadView;
use carillon_store::MemoizingView;
use quick_cache::sync::Cache;
use quick_cache::{OptionsBuilder, Weighter};

/// Memory of one conversation in a list.
const ROW_BYTES: usize = 300;
/// Size of a cache that no replica shares.
const BYTES_DEFAULT: usize = 20_000 * ROW_BYTES;
/// Shorter lists are not cached, since reading them is as fast.
const ROWS_MIN: usize = 20;
/// A badge caches only longer lists. Otherwise one post to a large channel would replace the lists
/// of all active users.
const BADGE_ROWS_UNCACHED_MAX: usize = 200;
/// Initial capacity, in lists.
const LISTS_EXPECTED: usize = 100;

#[derive(Clone)]
struct CachedList {
    /// The reader's epoch when the list was read.
    epoch: u64,
    rows: UserRows,
}

/// Weighs a list by the number of its rows.
#[derive(Clone)]
struct Rows;

impl Weighter<UserId, CachedList> for Rows {
    fn weight(&self, _: &UserId, cached: &CachedList) -> u64 {
        cached.rows.len() as u64
    }
}

struct Lists {
    cached: Cache<UserId, CachedList, Rows>,
    next_epoch: AtomicU64,
}

impl Lists {
    fn new_epoch(&self) -> u64 {
        self.next_epoch.fetch_add(1, Ordering::Relaxed)
    }
}

/// A cache of the conversation lists of a shard's users.
pub struct ConversationListCache {
    lists: Arc<Lists>,
    /// Only lists of this epoch are valid. No epoch is used twice, in any replica.
    epoch: AtomicU64,
}

impl Default for ConversationListCache {
    fn default() -> Self {
        Self::new(BYTES_DEFAULT)
    }
}

impl ConversationListCache {
    /// Creates a cache of this size.
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        // `quick_cache` divides its capacity among its own shards, and admits no list that exceeds
        // one part. With a single part, a long list fits.
        let options = OptionsBuilder::new()
            .shards(1)
            .estimated_items_capacity(LISTS_EXPECTED)
            .weight_capacity((bytes / ROW_BYTES) as u64)
            .build();
        let options = options.expect("the capacities are set");
        let lists = Arc::new(Lists {
            cached: Cache::with_options(options, Rows, Default::default(), Default::default()),
            next_epoch: AtomicU64::new(0),
        });
        let epoch = AtomicU64::new(lists.new_epoch());
        Self { lists, epoch }
    }

    /// Returns an empty cache for another replica, in the memory of this one.
    #[must_use]
    pub fn for_replica(&self) -> Self {
        Self {
            lists: Arc::clone(&self.lists),
            epoch: AtomicU64::new(self.lists.new_epoch()),
        }
    }

    /// Calls `read` with the current conversation list of a user.
    pub fn with_rows<T>(
        &self,
        view: &impl ReadView,
        user: &UserId,
        read: impl FnOnce(&UserRows) -> T,
    ) -> T {
        // Load this before reading, so that an invalidation during the read applies to this list,
        // too.
        let epoch = self.epoch.load(Ordering::Acquire);
        let cached = self.lists.cached.remove(user).map(|(_, cached)| cached);
        let rows = match cached.filter(|cached| cached.epoch == epoch) {
            Some(cached) => cached.rows.refreshed(view, user),
            None => UserRows::read(view, user),
        };
        let result = read(&rows);
        if rows.len() >= ROWS_MIN {
            let list = CachedList { epoch, rows };
            self.lists.cached.insert(user.clone(), list);
        }
        result
    }

    /// Like [`Self::unread_rows`] for many users, on a blocking thread.
    /// It reads the rows of all uncached users ahead. That copy does not follow later writes.
    pub fn unread_rows_of_all(&self, view: &impl ReadView, users: &[&UserId]) -> Vec<UnreadRows> {
        let is_cached = |user: &UserId| self.lists.cached.contains_key(user);
        let prefetched = MemoizingView::new(view);
        let uncached = users.iter().filter(|user| !is_cached(user));
        prefetched.prefetch_ranges(uncached.map(|user| prefetch::rows(user)));
        let rows = users
            .iter()
            .map(|user| self.unread_rows_from(&prefetched, view, user));
        rows.collect()
    }

    /// Returns the rows that may count in a user's badge.
    pub fn unread_rows(&self, view: &impl ReadView, user: &UserId) -> UnreadRows {
        self.unread_rows_from(view, view, user)
    }

    /// Reads a short list from `prefetched`. A cached list must not be older than its position in the
    /// inbox, so a long one is read from `view`.
    fn unread_rows_from(
        &self,
        prefetched: &impl ReadView,
        view: &impl ReadView,
        user: &UserId,
    ) -> UnreadRows {
        // `UnreadRows::read` returns `None` for a list with more rows than its limit.
        if !self.lists.cached.contains_key(user)
            && let Some(rows) = UnreadRows::read(prefetched, user, BADGE_ROWS_UNCACHED_MAX)
        {
            return rows;
        }
        self.with_rows(view, user, |all| UnreadRows::of(view, user, all))
    }

    /// Invalidates all lists, because rows have changed without an inbox entry.
    pub fn invalidate(&self) {
        self.epoch.store(self.lists.new_epoch(), Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use carillon_core::keys::UserKeys;
    use carillon_core::memory::MemoryView;
    use carillon_core::read::{RowFilter, RowsQuery, page_of};
    use carillon_core::records::{ConversationRow, InboxEntry, InboxHead, Record as _};
    use carillon_core::view::View as _;
    use carillon_core::{ConversationId, InboxSeq, TimestampMs};

    use super::*;

    #[test]
    fn badge_counts_all_rows_and_caches_only_a_long_list() {
        let user = UserId::copied("al").expect("an id");
        let (lists, mut view) = (ConversationListCache::default(), MemoryView::new());
        let row = ConversationRow {
            unread: 1,
            ..ConversationRow::default()
        };
        for count in 1..=BADGE_ROWS_UNCACHED_MAX + 2 {
            let group = ConversationId::copied(&format!("g{count}")).expect("an id");
            view.put(&UserKeys::new(&user).rows().key(group), &row.encoded());
            lists.invalidate();
            let rows = lists.unread_rows(&view, &user);
            assert_eq!(
                rows.badge(&Default::default(), TimestampMs(0)),
                count as u64
            );
            let is_cached = lists.lists.cached.contains_key(&user);
            assert_eq!(is_cached, count > BADGE_ROWS_UNCACHED_MAX);
        }
    }

    #[test]
    fn cached_conversation_list_is_up_to_date() {
        let user = UserId::copied("al").expect("an id");
        let keys = UserKeys::new(&user);
        let group = |number: usize| ConversationId::copied(&format!("g{number}")).expect("an id");
        let mut view = MemoryView::new();
        let unread = |count| ConversationRow {
            unread: count,
            ..ConversationRow::default()
        };
        for number in 0..10_000 {
            view.put(&keys.rows().key(group(number)), &unread(0).encoded());
        }
        let lists = ConversationListCache::default();
        let count_in = |lists: &ConversationListCache, view: &MemoryView| {
            let query = RowsQuery {
                filter: RowFilter::All,
                after: None,
                limit: 0,
                bytes_max: 0,
                now: TimestampMs(0),
                large_group_summaries: &Default::default(),
            };
            lists.with_rows(view, &user, |rows| {
                page_of(view, &user, rows, &query).unread_total
            })
        };
        let count = |view: &MemoryView| count_in(&lists, view);
        assert_eq!(count(&view), 0);
        view.put(&keys.rows().key(group(3)), &unread(1).encoded());
        let head = InboxHead {
            last: InboxSeq(1),
            ..InboxHead::default()
        };
        let mut page = bytes::BytesMut::new();
        let entry = InboxEntry::ConversationState(group(3));
        carillon_core::inbox::pages::encode(&mut page, head.last, &entry);
        view.put(&keys.inbox().key(0), &page);
        view.put(&keys.inbox_head(), &head.encoded());
        assert_eq!(count(&view), 1, "the inbox has the change");
        view.put(&keys.rows().key(group(4)), &unread(1).encoded());
        assert_eq!(count(&view), 1, "the inbox does not have the change");
        lists.invalidate();
        assert_eq!(count(&view), 2);
        view.put(&keys.rows().key(group(5)), &unread(1).encoded());
        let other = lists.for_replica();
        assert_eq!(count_in(&other, &view), 3, "the list of another replica");
    }
}
