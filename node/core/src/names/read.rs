//! Searches in the name index.
//!
//! A search seeks at most once in each slot and list, and reads only the entries that start with
//! its longest word. It checks each against the state. Results are in the order of their keys.
//!
//! The index has a key for each *term*, a word of a name, in the *slot* of its user or group. A
//! slot is the hash of an id, so a search visits all slots of a shard. A *list* is a part of the
//! index, such as the searchable users. The gateway merges and ranks the results.

use std::ops::ControlFlow;

use crate::ids::{ConversationId, Slot, SlotRange, TimestampMs, UserId};
use crate::keys::{ConversationKeys, KeyRange, ParsePart, SlotKeys, Table};
use crate::names::{NameQuery, Term, UserList, public_group_terms, user_terms};
use crate::read::{contact, user, user_settings};
use crate::records::{MemberRecord, UserRecord};
use crate::reply::ConversationSummary;
use crate::tenants::Tenant;
use crate::view::ReadView;

/// The maximum number of entries that one search reads. The next page continues there.
pub const NAME_ENTRIES_READ_MAX: usize = 1_000;

/// A search in the name index of some slots.
pub struct NameSearch<'a> {
    /// The words.
    pub query: &'a NameQuery,
    /// The slots.
    pub slots: SlotRange,
    /// The search continues after this key; empty: it starts.
    pub after: &'a [u8],
    /// The maximum number of results.
    pub limit: usize,
}

/// The results of a [`NameSearch`].
#[derive(Debug)]
pub struct NameMatches<T> {
    /// The results, each with its key.
    pub found: Vec<(Vec<u8>, T)>,
    /// The last key that was read, if a limit ended the search.
    pub stopped_at: Option<Vec<u8>>,
}

/// A user who searches for other users.
#[derive(Clone, Copy)]
pub struct Searcher<'a> {
    /// The user.
    pub user: &'a UserId,
    /// The user's tenant.
    pub tenant: Tenant<'a>,
    /// The present time, at which bans are checked.
    pub now: TimestampMs,
}

impl Searcher<'_> {
    /// Whether the search may return a user: one who is not banned or deleted, and does not block
    /// the searcher.
    pub fn may_find(&self, view: &impl ReadView, other: &UserId, record: &UserRecord) -> bool {
        record.account.check(self.now).is_ok()
            && contact(view, other, self.user).block_mode.is_none()
    }

    /// The record of a member whom the query finds. `exact` is the query's text as a user id, and
    /// matches that member whatever their name is. A member without a name also matches by their
    /// id, which apps show instead.
    pub fn member(
        &self,
        view: &impl ReadView,
        member: &UserId,
        query: &NameQuery,
        exact: Option<&UserId>,
    ) -> Option<UserRecord> {
        let record = user(view, member);
        let is_match = exact == Some(member)
            || query.matches(&user_terms(&record))
            || (record.name.as_str().is_empty() && query.is_in([member.as_str()]));
        (is_match && self.may_find(view, member, &record)).then_some(record)
    }

    /// The record of a user who is in one of these lists, for a search by exact id. Any text is a
    /// possible id. So a user counts only with a stored record, or after choosing to be searchable.
    pub fn profile(
        &self,
        view: &impl ReadView,
        other: &UserId,
        lists: &[UserList<'_>],
    ) -> Option<UserRecord> {
        let (record, list) = (
            user(view, other),
            UserList::of(self.tenant, &user_settings(view, other))?,
        );
        let exists = matches!(list, UserList::Searchable(_)) || record != UserRecord::default();
        (exists && lists.contains(&list) && self.may_find(view, other, &record)).then_some(record)
    }
}

/// Searches users in these lists, which must be in the order of their keys. The application backend
/// has no `searcher`, and finds all users.
pub fn search_users(
    view: &impl ReadView,
    search: &NameSearch<'_>,
    lists: &[UserList<'_>],
    searcher: Option<Searcher<'_>>,
) -> NameMatches<(UserId, UserRecord)> {
    let tables = search.slots.slots().flat_map(|slot| {
        let table = move |list: &UserList<'_>| SlotKeys(slot).user_terms(*list);
        lists.iter().map(table)
    });
    // Only `Accounts` has other terms than the rest, so callers must not combine it with another
    // list. Without a list nothing is scanned, and the fallback has no effect.
    let list = lists.first().copied().unwrap_or(UserList::Accounts);
    // Users have no empty term, so a user's search without words reads all terms.
    let prefix = match searcher {
        Some(_) if search.query.is_empty() => Vec::new(),
        _ => search.query.key_prefix(),
    };
    scan(view, search, &prefix, tables, |term, id: UserId| {
        let record = user(view, &id);
        let terms = list.terms(&id, &record);
        // The key matches only one word of the query. This checks the others, and accepts a user
        // under only one of their terms.
        let is_found = search.query.is_found_at(record.name.as_str(), &terms, term)
            && searcher.is_none_or(|searcher| searcher.may_find(view, &id, &record));
        is_found.then_some((id, record))
    })
}

/// Searches the groups and channels that every user of a tenant can join.
pub fn search_public_groups(
    view: &impl ReadView,
    search: &NameSearch<'_>,
    tenant: Tenant<'_>,
) -> NameMatches<ConversationSummary> {
    let table = |slot: Slot| SlotKeys(slot).group_terms(tenant);
    let tables = search.slots.slots().map(table);
    let prefix = search.query.key_prefix();
    scan(view, search, &prefix, tables, |term, id: ConversationId| {
        let keys = ConversationKeys::new(&id);
        let (info, head) = (keys.info().get(view)?, keys.head().get(view)?);
        let terms = public_group_terms(&info, &head);
        let is_found = search.query.is_found_at(info.name.as_str(), &terms, term);
        is_found.then(|| ConversationSummary::new(&id, info, &head))
    })
}

/// The record of a user whom the list of a conversation's members has.
pub fn listed_member(
    view: &impl ReadView,
    conversation: &ConversationId,
    user: &UserId,
) -> Option<MemberRecord> {
    let member = ConversationKeys::new(conversation)
        .members()
        .get(view, user);
    member.filter(|member| member.is_current())
}

/// Passes the keys that start with `prefix` to `check`, until a limit is reached.
/// `tables` must be in the order of their keys.
fn scan<I: ParsePart, T>(
    view: &impl ReadView,
    search: &NameSearch<'_>,
    prefix: &[u8],
    tables: impl Iterator<Item = Table<(Term, I), ()>>,
    mut check: impl FnMut(&Term, I) -> Option<T>,
) -> NameMatches<T> {
    let (mut found, mut stopped_at, mut read) = (Vec::new(), None, 0);
    let ranges = tables.filter_map(|table| table.with_prefix_after(prefix, search.after));
    let ranges: Vec<KeyRange<(Term, I), ()>> = ranges.collect();
    KeyRange::scan_all(&ranges, view, |entry| {
        let (term, id) = entry.id();
        found.extend(check(&term, id).map(|result| (entry.key.to_vec(), result)));
        read += 1;
        if found.len() < search.limit && read < NAME_ENTRIES_READ_MAX {
            return ControlFlow::Continue(());
        }
        stopped_at = Some(entry.key.to_vec());
        ControlFlow::Break(())
    });
    NameMatches { found, stopped_at }
}
