//! The recent errors of this node: rejections, failed webhook requests, and decisions about
//! notifications. `ListRecentErrors` shows them.
//!
//! Owner of the state: two logs of the process, so that notifications displace no rejections.
//! Invariant: an entry has only valid ids, and texts that quote no request. The message of a
//! [`Failure`](crate::error::Failure) may quote one, so [`rejection`] describes only its reason.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher as _};

use carillon_clock::now;
use carillon_core::ids::parent_of;
use carillon_proto::errors::Reason;
pub use carillon_proto::v1::RecentError;
use carillon_proto::v1::recent_error::Kind;
use carillon_proto::v1::{ListRecentErrorsRequest, ListRecentErrorsResponse};
use parking_lot::Mutex;

use crate::limits::PAGE_ENTRIES_DEFAULT;
use crate::pages::page_entries;

/// Maximum number of entries in each log.
const ENTRIES_MAX: usize = 10_000;
/// Maximum number of entries of one user and kind. All entries without a user count as one user's.
const USER_ENTRIES_MAX: usize = 100;

static NOTIFICATIONS: Mutex<Log> = Mutex::new(Log::new());
static OTHERS: Mutex<Log> = Mutex::new(Log::new());

/// Records an entry with the present time.
/// The caller must keep the invariant of this module: nothing here checks ids or texts.
pub fn record(mut entry: RecentError) {
    entry.occurred_at_ms = now().0;
    match entry.kind() {
        Kind::Push => NOTIFICATIONS.lock().add(entry),
        _ => OTHERS.lock().add(entry),
    }
}

/// The entry for a rejected operation, without ids. `limit` is the name of the exceeded limit.
pub fn rejection(kind: Kind, operation: &str, reason: Reason, limit: Option<&str>) -> RecentError {
    let mut message = without_markdown(reason.when());
    if let Some(limit) = limit {
        message.push_str("; the limit is ");
        message.push_str(limit);
    }
    RecentError {
        kind: kind.into(),
        operation: operation.to_owned(),
        reason: reason.name().to_owned(),
        message,
        ..Default::default()
    }
}

/// The newest entries of this node that match a request, without their node.
pub fn list(request: &ListRecentErrorsRequest) -> ListRecentErrorsResponse {
    // One more shows that there are more.
    let limit = page_size(request) + 1;
    let mut errors = OTHERS.lock().newest(request, limit);
    errors.extend(NOTIFICATIONS.lock().newest(request, limit));
    let mut page = ListRecentErrorsResponse {
        errors,
        ..Default::default()
    };
    keep_newest(&mut page, request);
    page
}

/// Sorts the entries of a response, and cuts them to the size that the request asks for. It also
/// serves to merge the responses of several nodes.
pub fn keep_newest(page: &mut ListRecentErrorsResponse, request: &ListRecentErrorsRequest) {
    page.errors
        .sort_by_key(|entry| Reverse(entry.occurred_at_ms));
    page.has_more |= page.errors.len() > page_size(request);
    page.errors.truncate(page_size(request));
}

/// Removes the entries that name a user, also in the id of their conversation.
pub fn erase_user(user: &str) {
    for log in [&NOTIFICATIONS, &OTHERS] {
        log.lock().erase_user(user);
    }
}

fn page_size(request: &ListRecentErrorsRequest) -> usize {
    page_entries(request.page_size, PAGE_ENTRIES_DEFAULT) as usize
}

/// Removes the marks of links and of code. The descriptions of reasons are Markdown, because they
/// are also the reference page.
fn without_markdown(text: &str) -> String {
    let mut parts = text.split("](");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        plain.push_str(part.split_once(')').map_or(part, |(_, rest)| rest));
    }
    plain.retain(|character| !matches!(character, '[' | '`'));
    plain
}

/// A user id and a [`Kind`]. Each has its own limit of entries, so one user cannot fill the log.
type Owner = (String, i32);

/// A bounded list of entries.
struct Log {
    /// The entries by their numbers, which grow.
    entries: BTreeMap<u64, RecentError>,
    /// The numbers of each owner's entries, oldest first, each with the hash of its [`subject`].
    /// The hash keeps the lock short while a client causes many errors. No list is empty.
    owners: BTreeMap<Owner, VecDeque<(u64, u64)>>,
    last_number: u64,
}

impl Log {
    const fn new() -> Self {
        Self {
            entries: BTreeMap::new(),
            owners: BTreeMap::new(),
            last_number: 0,
        }
    }

    /// Adds an entry. It replaces and counts an equal one, so a client that retries fills nothing.
    fn add(&mut self, mut entry: RecentError) {
        let owner = (entry.user_id.clone(), entry.kind);
        let numbers = self.owners.entry(owner).or_default();
        let entries = &mut self.entries;

        let mut hasher = DefaultHasher::new();
        subject(&entry).hash(&mut hasher);
        let hash = hasher.finish();
        let is_same = |(number, of_old): &(u64, u64)| {
            *of_old == hash && entries.get(number).map(subject) == Some(subject(&entry))
        };

        // The entry replaces an equal one, or else the oldest one of an owner at its limit.
        let same = numbers.iter().rposition(is_same);
        let replaced = same.or((numbers.len() >= USER_ENTRIES_MAX).then_some(0));
        let replaced = replaced.and_then(|index| entries.remove(&numbers.remove(index)?.0));
        let before = replaced.filter(|_| same.is_some());
        entry.count = before.map_or(1, |old| old.count.saturating_add(1));

        self.last_number += 1;
        numbers.push_back((self.last_number, hash));
        entries.insert(self.last_number, entry);

        // The oldest entry of the log is also the oldest one of its owner.
        if self.entries.len() > ENTRIES_MAX
            && let Some((_, oldest)) = self.entries.pop_first()
        {
            let owner = (oldest.user_id, oldest.kind);
            if let Some(numbers) = self.owners.get_mut(&owner) {
                numbers.pop_front();
                if numbers.is_empty() {
                    self.owners.remove(&owner);
                }
            }
        }
    }

    fn newest(&self, request: &ListRecentErrorsRequest, limit: usize) -> Vec<RecentError> {
        let fits = |wanted: &str, actual: &str| wanted.is_empty() || wanted == actual;
        let found = self.entries.values().rev().filter(|entry| {
            (request.kind() == Kind::Unspecified || request.kind == entry.kind)
                && fits(&request.user_id, &entry.user_id)
                && fits(&request.conversation_id, &entry.conversation_id)
        });
        found.take(limit).cloned().collect()
    }

    fn erase_user(&mut self, user: &str) {
        self.entries.retain(|_, entry| {
            // Ids such as `direct:ann,bob` and `posts:ann` list users after the colon. The id of
            // a thread contains that of its parent.
            let parent = parent_of(&entry.conversation_id);
            let (_, named) = parent.split_once(':').unwrap_or_default();
            entry.user_id != user && named.split(',').all(|id| id != user)
        });
        self.owners.retain(|_, numbers| {
            numbers.retain(|(number, _)| self.entries.contains_key(number));
            !numbers.is_empty()
        });
    }
}

/// What tells the entries of one owner apart, besides their times and counts.
fn subject(entry: &RecentError) -> (u64, [&String; 6]) {
    let texts = [
        &entry.client_message_id,
        &entry.conversation_id,
        &entry.device_id,
        &entry.reason,
        &entry.operation,
        &entry.message,
    ];
    (entry.seq, texts)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(user: &str, conversation: &str, seq: usize) -> RecentError {
        RecentError {
            user_id: user.to_owned(),
            conversation_id: conversation.to_owned(),
            seq: seq as u64,
            ..rejection(Kind::Send, "Send", Reason::Muted, None)
        }
    }

    /// The `seq` and the count of each entry that matches.
    fn found(log: &Log, user: &str, conversation: &str, kind: Kind) -> Vec<(u64, u32)> {
        let request = ListRecentErrorsRequest {
            user_id: user.to_owned(),
            conversation_id: conversation.to_owned(),
            kind: kind.into(),
            page_size: 0,
        };
        let entries = log.newest(&request, usize::MAX).into_iter();
        entries.map(|entry| (entry.seq, entry.count)).collect()
    }

    #[test]
    fn one_user_displaces_only_their_own_entries() {
        let mut log = Log::new();
        log.add(entry("ann", "team", 1));
        for seq in 0..=ENTRIES_MAX {
            log.add(entry("eve", "team", seq));
        }
        assert_eq!(found(&log, "ann", "", Kind::Unspecified), [(1, 1)]);
        let of_eve = found(&log, "eve", "", Kind::Unspecified);
        assert_eq!(of_eve.len(), USER_ENTRIES_MAX);
        assert_eq!(of_eve[0], (ENTRIES_MAX as u64, 1));
    }

    #[test]
    fn full_log_drops_its_oldest_entry_with_its_user() {
        let mut log = Log::new();
        for number in 0..=ENTRIES_MAX {
            log.add(entry(&number.to_string(), "team", number));
        }
        let sizes = (log.entries.len(), log.owners.len());
        assert_eq!(sizes, (ENTRIES_MAX, ENTRIES_MAX));
        assert!(found(&log, "0", "", Kind::Unspecified).is_empty());
    }

    #[test]
    fn repeated_entry_is_counted_and_becomes_the_newest() {
        let mut log = Log::new();
        for (conversation, seq) in [("team", 1), ("other", 2), ("team", 1)] {
            log.add(entry("ann", conversation, seq));
        }
        assert_eq!(found(&log, "", "", Kind::Send), [(1, 2), (2, 1)]);
        assert_eq!(found(&log, "", "other", Kind::Send), [(2, 1)]);
        assert!(found(&log, "", "", Kind::Call).is_empty());
    }

    #[test]
    fn erasure_removes_all_entries_that_name_the_user() {
        let mut log = Log::new();
        log.add(entry("ann", "team", 1));
        log.add(entry("bob", "direct:ann,bob", 2));
        log.add(entry("cy", "posts:ann", 3));
        log.add(entry("bob", "direct:anna,bob", 4));
        log.add(entry("bob", "thread:5,direct:ann,bob", 5));
        log.add(entry("cy", "thread:5,posts:ann", 6));
        log.erase_user("ann");
        assert_eq!(found(&log, "", "", Kind::Unspecified), [(4, 1)]);
        assert_eq!(log.owners.len(), 1);
    }

    #[test]
    fn reasons_are_described_without_markdown() {
        let plain = without_markdown("exceeds a [limit](limits.md) (`max`)");
        assert_eq!(plain, "exceeds a limit (max)");
    }
}
