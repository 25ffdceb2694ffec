//! The part of the index that a search covers.
//!
//! One index has the messages of all users, so the scope is what enforces a reader's access. It
//! applies before hits are counted or ranked, so that totals reveal no other messages. A *selector*
//! cheaply picks conversations or slots, which are ranges in the index. [`Exclusions`] then tests
//! each match. A *seq* is the position of a message in its conversation.
//!
//! Conversations are compared only by a 64-bit hash of their id. Its seed is random in each
//! process, so a client cannot choose an id that collides with another user's conversation.

use std::cell::RefCell;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use tantivy::DocId;

use crate::SlotRange;
use crate::doc_ranges::DocSelector;
use crate::segment::{Segment, hash};

/// The part of a conversation that a reader may see.
#[derive(Clone, Debug, Default)]
pub struct Visible {
    /// Only the messages after this seq.
    pub after: u64,
    /// Without these seqs, which are ascending.
    pub hidden: Vec<u64>,
}

type CheckFn = dyn Fn(&str) -> Option<Visible> + Send + Sync;

/// See [`Scope::checked_by`].
#[derive(Clone)]
struct Check(Arc<CheckFn>);

impl fmt::Debug for Check {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Check").finish_non_exhaustive()
    }
}

/// The messages that a search may return. Keep it for the next page, because it is expensive to
/// create.
#[derive(Clone, Debug)]
pub struct Scope {
    /// The messages; none: all.
    pub(crate) selector: Option<Arc<DocSelector>>,
    /// The user who searches; none: the scope includes all withheld messages.
    pub(crate) reader: Option<String>,
    /// The seqs of the messages that it leaves out, in order, by the hash of their conversation.
    hidden: HashMap<u64, Vec<u64>>,
    check: Option<Check>,
}

impl Scope {
    fn of(selector: Option<DocSelector>) -> Self {
        Self {
            selector: selector.map(Arc::new),
            reader: None,
            hidden: HashMap::new(),
            check: None,
        }
    }

    /// Leaves out the withheld messages that this user has not sent. A message is *withheld* if its
    /// recipient has blocked the sender unnoticed.
    #[must_use]
    pub fn for_reader(mut self, user: &str) -> Self {
        self.reader = Some(user.to_owned());
        self
    }

    /// Leaves out messages of a conversation. `seqs` must be ascending, and replace those of an
    /// earlier call. It has no effect where the check of [`Self::checked_by`] decides.
    pub fn hide(&mut self, conversation: &str, seqs: Vec<u64>) {
        self.hidden.insert(hash(conversation.as_bytes()), seqs);
    }

    /// Lets `check` decide what is visible of each conversation that [`Self::conversations`] has not
    /// named; `None` hides all of it. A search asks once for each one that has a matching word,
    /// until its time limit.
    #[must_use]
    pub fn checked_by(
        mut self,
        check: impl Fn(&str) -> Option<Visible> + Send + Sync + 'static,
    ) -> Self {
        self.check = Some(Check(Arc::new(check)));
        self
    }

    /// All messages.
    pub fn everything() -> Self {
        Self::of(None)
    }

    /// All messages of a slot range.
    pub fn slots(slots: SlotRange) -> Self {
        Self::of(Some(DocSelector::Slots(slots)))
    }

    /// The posts of a slot range, without the comments on them.
    pub fn posts(slots: SlotRange) -> Self {
        Self::of(Some(DocSelector::Posts(slots)))
    }

    /// The messages of these conversations, and of their threads. In each conversation, only
    /// messages after the given seq are visible; 0 makes all visible.
    /// That seq does not limit a conversation's threads: use [`Self::checked_by`] for them.
    pub fn conversations<'a>(conversations: impl IntoIterator<Item = (&'a str, u64)>) -> Self {
        let hashed = conversations.into_iter();
        let hashed = hashed.map(|(id, visible_after)| (hash(id.as_bytes()), visible_after));
        let mut hashed: Vec<_> = hashed.collect();
        hashed.sort_unstable();
        // If a conversation occurs twice, the stricter limit applies: reversed, the highest seq is
        // first, and `dedup` keeps it. The selector needs the ascending order again.
        hashed.reverse();
        hashed.dedup_by_key(|(hash, _)| *hash);
        hashed.reverse();
        Self::of(Some(DocSelector::Conversations(hashed)))
    }
}

/// The selected messages that one search leaves out, before it counts or ranks them.
pub(crate) struct Exclusions<'a> {
    pub scope: &'a Scope,
    /// The time limit of the search.
    pub until: Option<Instant>,
    /// Set when the time limit has prevented a check.
    pub is_cut_off: Arc<AtomicBool>,
    /// The results of the scope's check, by the hash of their conversation.
    pub checked: RefCell<HashMap<u64, Option<Visible>>>,
}

impl Exclusions<'_> {
    /// Whether [`Scope::hide`] has named a message, or the scope's check hides it.
    pub fn has(&self, segment: &Segment, message: DocId) -> tantivy::Result<bool> {
        let scope = self.scope;
        if scope.hidden.is_empty() && scope.check.is_none() {
            return Ok(false);
        }
        let number = segment.number_of(message);
        let (hash, seq) = (segment.hash_of(number), segment.seqs.get_val(message));
        let is_in = |seqs: &[u64]| seqs.binary_search(&seq).is_ok();
        // The caller has already checked the conversations that it has named. The check is for the
        // others, such as their threads.
        let is_named = scope.selector.as_ref().is_some_and(|all| all.names(hash));
        let Some(Check(check)) = scope.check.as_ref().filter(|_| !is_named) else {
            return Ok(scope.hidden.get(&hash).is_some_and(|seqs| is_in(seqs)));
        };
        let mut checked = self.checked.borrow_mut();
        let visible = match checked.entry(hash) {
            Entry::Occupied(known) => known.into_mut(),
            // No time remains for a check. Hiding is the safe answer, and the search reports itself
            // incomplete.
            Entry::Vacant(_) if self.until.is_some_and(|until| Instant::now() > until) => {
                self.is_cut_off.store(true, Ordering::Relaxed);
                return Ok(true);
            }
            Entry::Vacant(new) => new.insert(check(&segment.conversation(number)?)),
        };
        let is_hidden = |visible: &Visible| seq <= visible.after || is_in(&visible.hidden);
        Ok(visible.as_ref().is_none_or(is_hidden))
    }
}
