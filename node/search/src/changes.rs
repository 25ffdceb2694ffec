//! Conversations with entries that the search index has not read yet.
//!
//! Replicas call [`Changes::note`] after they have stored entries. That must be cheap, so it keeps
//! only the first new seq of each conversation. The indexer's thread works in *cycles*: it calls
//! `take`, reads and commits the entries, calls `confirm`, and then `wait`. Requests to erase
//! senders and to stop use the same mutex, so they wake it, too.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use carillon_core::{ConversationId, Seq};
use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;

/// Maximum number of recorded conversations. Beyond it, the list is dropped. The indexer then finds
/// them in the shards' *activity index*, which lists conversations by the time of their last
/// change.
const PENDING_MAX: usize = 100_000;

/// Each conversation with its first new entry.
pub(super) type Conversations = HashMap<ConversationId, Seq>;

/// A request to remove all messages of some senders from the index.
#[derive(Debug)]
pub(super) struct SenderErasure {
    pub senders: Vec<String>,
    /// Their words must also leave the files.
    pub compacts: bool,
    pub done: oneshot::Sender<()>,
}

#[derive(Debug, Default)]
struct PendingChanges {
    erasures: Vec<SenderErasure>,
    conversations: Conversations,
    /// More conversations have changed than those recorded.
    is_overfull: bool,
    /// When the oldest of these changes was recorded.
    recorded_since: Option<Instant>,
    /// When the oldest change was recorded that the indexer has taken, but not committed.
    taken_since: Option<Instant>,
    /// The indexer must stop.
    is_stopping: bool,
}

/// The conversations with entries that the search index has not read yet.
#[derive(Debug, Default)]
pub struct Changes {
    pending: Mutex<PendingChanges>,
    changed: Condvar,
}

/// The recorded changes.
pub(super) struct ChangeSet {
    pub conversations: Conversations,
    /// More conversations have changed than those recorded.
    pub is_overfull: bool,
}

impl Changes {
    /// Records new entries that are readable.
    pub fn note(&self, entries: impl Iterator<Item = (ConversationId, Seq)>) {
        let mut pending = self.pending.lock();
        pending.recorded_since.get_or_insert_with(Instant::now);
        for (conversation, seq) in entries {
            let first = pending.conversations.entry(conversation).or_insert(seq);
            *first = seq.min(*first);
        }
        if pending.conversations.len() > PENDING_MAX {
            pending.conversations.clear();
            pending.is_overfull = true;
        }
        drop(pending);
        self.changed.notify_one();
    }

    /// Records that conversations changed which are not listed, as after a snapshot has replaced a
    /// shard's state.
    pub fn note_missed(&self) {
        let mut pending = self.pending.lock();
        pending.recorded_since.get_or_insert_with(Instant::now);
        pending.is_overfull = true;
        drop(pending);
        self.changed.notify_one();
    }

    pub(super) fn request_erasure(&self, erasure: SenderErasure) {
        let mut pending = self.pending.lock();
        // Drop requests whose callers have left, so that retries do not pile up while the indexer
        // is stuck.
        pending.erasures.retain(|other| !other.done.is_closed());
        pending.erasures.push(erasure);
        drop(pending);
        self.changed.notify_one();
    }

    pub(super) fn take_erasures(&self) -> Vec<SenderErasure> {
        std::mem::take(&mut self.pending.lock().erasures)
    }

    /// Begins a cycle of the indexer. A cycle without recorded changes counts as lag, too: it may
    /// read a whole shard.
    pub(super) fn take(&self) -> ChangeSet {
        let mut pending = self.pending.lock();
        let since = pending.recorded_since.take().unwrap_or_else(Instant::now);
        // An earlier time stays: the previous cycle has failed, or has deferred messages.
        pending.taken_since.get_or_insert(since);
        ChangeSet {
            conversations: std::mem::take(&mut pending.conversations),
            is_overfull: std::mem::take(&mut pending.is_overfull),
        }
    }

    /// Records that searches find everything that was taken, except messages that are deferred
    /// since the given time. A cycle *defers* the texts beyond a sender's share to later cycles, so
    /// that one user's burst does not delay all others.
    pub(super) fn confirm(&self, deferred_since: Option<Instant>) {
        self.pending.lock().taken_since = deferred_since;
    }

    /// For how long the oldest change that searches cannot find has waited.
    pub(super) fn lag(&self) -> Duration {
        let pending = self.pending.lock();
        // Taken changes are older than recorded ones.
        let since = pending.taken_since.or(pending.recorded_since);
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Waits at least `pace` and until something has changed, but at most `idle`. Returns false
    /// when the indexer must stop.
    /// `pace` lets one commit cover many changes, and must not exceed `idle`.
    pub(super) fn wait(&self, pace: Duration, idle: Duration) -> bool {
        let began = Instant::now();
        let mut pending = self.pending.lock();
        loop {
            let has_changed = !pending.conversations.is_empty()
                || pending.is_overfull
                || !pending.erasures.is_empty();
            let until = began + if has_changed { pace } else { idle };
            if pending.is_stopping || Instant::now() >= until {
                return !pending.is_stopping;
            }
            self.changed.wait_until(&mut pending, until);
        }
    }

    /// Tells the indexer to stop.
    pub(super) fn end(&self) {
        self.pending.lock().is_stopping = true;
        self.changed.notify_one();
    }
}
