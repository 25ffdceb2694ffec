//! Updates the search index from the shards' state, about a second after messages are stored.
//!
//! The indexer works in *cycles*. Each cycle reads what has changed, and commits it together with the
//! *watermark*: for each slot, the time through which the index is complete. How it reads a shard depends on
//! what it knows:
//!
//! - Usually the shard is *caught up*: the code that applies entries has recorded each changed conversation.
//!   The indexer reads these conversations forward from their first new entry.
//! - After a start, or when too many changes were recorded, the shard's activity index names the changed
//!   conversations. The indexer reads each backward from its end to the watermark. That *catch-up* goes slot by
//!   slot, and may take many cycles. Each finished slot gets a new watermark, so a restart continues.
//! - A new shard is caught up at once. Its old messages, the *history*, follow in later cycles.
//!
//! The indexer skips lost segments, which leaves a *gap* in their slots. It reads their history again once
//! the segments are repaired or abandoned. After a change of the index's definition it also reads old
//! messages again. [`old_messages`] does all this reading.
//!
//! A *slot* is a hash value of conversation ids, and a shard has a range of them. The *activity
//! index* lists a slot's conversations by the time of their last change. The *cold tier* is the
//! object store with old, *offloaded* messages: ranges of them in files called *segments*. A cycle
//! *defers* the messages of a sender who exceeds a fair share. Indexing a message again replaces
//! it, so reading too much is always safe.
//!
//! An *entry* is an item of a conversation's timeline: a message, or a system message, which is not
//! `countable`. An edit or a deletion is an entry, too, and names the message that it changes.
//!
//! Owner of the state: the index's writer and its watermark, which change together.

mod old_messages;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use carillon_cold::ColdTier;
use carillon_control::map::META_SHARD;
use carillon_core::keys::ConversationKeys;
use carillon_core::read::{self, Direction, MessagesQuery};
use carillon_core::records::{MessageRecord, Record as _};
use carillon_core::tiers::OffloadedRange;
use carillon_core::timeline::system_message::is_trimming;
use carillon_core::{ConversationId, Seq, ShardId, Slot, SlotRange, TimestampMs};
use carillon_log::failpoint;
use carillon_search_index::{
    Compaction, Document, Index, Options, Part, SearchError, Writer, open,
};
use carillon_store::{ShardReader, ShardSnapshot, Store, contain};
use carillon_worker::LocalReplicas;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::backlog::{Backlog, DeferredMessage};
use crate::changes::{ChangeSet, Conversations, SenderErasure};
use crate::document::{Entry, entry};
use crate::watermark::IndexWatermark;
use crate::{Changes, Metrics, Progress};

/// Minimum time between two commits, unless work is left.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which an idle indexer checks for added and removed shards.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Delay after an error of the disk or the cold tier.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// How far the watermark stays behind a shard's last entry. A replica records a change only after
/// it has stored the entry, so a snapshot may have entries that the cycle has not taken. The margin
/// must exceed that delay. A larger one only reads more entries again after a start.
const REREAD_MS: i64 = 10_000;
/// Time after which a cycle leaves the other slots of a catch-up to the next one.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);
/// Number of messages that are written to the index at a time.
const DOCUMENTS_TOGETHER: usize = 1_000;
/// Limits of one read of a timeline, in entries and in bytes.
const PAGE_ENTRIES: usize = 500;
const PAGE_BYTES: usize = 1 << 20;
/// Number of conversations that are read from the activity index at a time.
const CONVERSATIONS_TOGETHER: usize = 1_000;
/// Number of cold-tier ranges that are read at a time.
const RANGES_TOGETHER: usize = 8;

/// The sources of the indexed messages.
pub(super) struct Sources {
    pub store: Store,
    pub shards: Arc<dyn LocalReplicas>,
    pub cold: Option<Arc<ColdTier>>,
    pub changes: Arc<Changes>,
    /// What the committed index lacks.
    pub progress: Arc<Mutex<Progress>>,
    pub metrics: Arc<Metrics>,
}

/// The state of a shard when a cycle read it.
#[derive(Debug, Clone, Copy)]
struct ShardPosition {
    slots: SlotRange,
    /// The time of its last entry.
    at: TimestampMs,
    /// The first slot that its catch-up has not read; `None` after the catch-up.
    unread_from: Option<Slot>,
}

/// Whether a message may wait in the [`Backlog`].
#[derive(Debug, Clone, Copy)]
enum Deferral {
    /// For old messages, and for those that were deferred before.
    Never,
    /// For a message that an entry of this time has just stored or changed.
    BeyondShare(TimestampMs),
}

/// Updates the search index from the shards' state.
pub(super) struct Indexer {
    sources: Sources,
    writer: Writer,
    watermark: IndexWatermark,
    /// The parts of the index's definition.
    parts: Vec<Part>,
    /// When and why reading old messages has failed, until it is retried.
    old_messages_failure: Option<(Instant, String)>,
    /// The last cycle had no time for the rest of the old messages.
    has_more_old_messages: bool,
    /// The shards whose changes have all been recorded since the last cycle. Other shards may have
    /// unrecorded changes, for example from before the start.
    positions: BTreeMap<ShardId, ShardPosition>,
    /// Too many changes have interrupted a catch-up. If this cycle left a rest again, that could repeat
    /// for as long as the load lasts, and the last slots would never be read.
    must_finish_catch_up: bool,
    backlog: Backlog,
    /// The compaction that erasures wait for.
    compaction: Option<(Compaction, Vec<SenderErasure>)>,
    /// Documents that are not written yet.
    documents: Vec<Document>,
    /// Some changes are not committed.
    is_dirty: bool,
    /// The writer may have lost changes, so the watermark here is ahead of the index.
    has_write_failed: bool,
}

/// Opens the index, stores it in `opened`, and updates it until the changes end. All of this runs
/// in a separate thread. After a crash, opening first checks the whole index.
pub(super) fn start(
    directory: PathBuf,
    options: Options,
    sources: Sources,
    opened: Arc<OnceLock<Index>>,
    closes: watch::Sender<bool>,
) -> std::io::Result<()> {
    let runtime = Handle::current();
    let run = move || {
        match Indexer::open(&directory, &options, sources) {
            Ok((indexer, index)) => {
                opened.get_or_init(|| index);
                indexer.run(&runtime);
            }
            Err(error) => {
                let error = format!("{error:#}");
                tracing::error!(
                    error,
                    "cannot open search index; search is unavailable on this node until it restarts"
                );
            }
        }
        closes.send_replace(true);
    };
    std::thread::Builder::new()
        .name("search".to_owned())
        .spawn(run)
        .map(drop)
}

/// The watermark of the last commit. A missing or unreadable one is empty, so all shards are read
/// again.
fn committed_watermark(writer: &Writer) -> Result<IndexWatermark, SearchError> {
    let watermark = writer
        .watermark()?
        .and_then(|bytes| IndexWatermark::decode(&bytes));
    Ok(watermark.unwrap_or_default())
}

/// Tells the callers that their erasures are done.
fn confirm(erasures: Vec<SenderErasure>) {
    for erasure in erasures {
        // The caller may have left.
        _ = erasure.done.send(());
    }
}

impl Indexer {
    fn open(
        directory: &Path,
        options: &Options,
        sources: Sources,
    ) -> anyhow::Result<(Self, Index)> {
        let opened = open(directory, options)?;
        if let Some(why) = opened.rebuild_reason {
            tracing::warn!(reason = why, "rebuilding search index");
        }
        let mut indexer = Self {
            sources,
            watermark: committed_watermark(&opened.writer)?,
            writer: opened.writer,
            parts: options.definition.parts(),
            old_messages_failure: None,
            has_more_old_messages: false,
            must_finish_catch_up: false,
            positions: BTreeMap::new(),
            backlog: Backlog::default(),
            compaction: None,
            documents: Vec::new(),
            is_dirty: false,
            has_write_failed: false,
        };
        indexer.apply_definition();
        indexer.publish_progress();
        Ok((indexer, opened.index))
    }

    /// Records the definition in a watermark that was read from the index.
    fn apply_definition(&mut self) {
        let indexed = self.watermark.slots();
        self.is_dirty |= self.watermark.coverage.define(&self.parts, &indexed);
    }

    /// Tells searches what the index lacks. All changes of the index must be committed.
    fn publish_progress(&self) {
        let coverage = self.watermark.coverage.clone();
        let remaining = coverage.lacking_slots().len();
        self.sources.metrics.reindex_slots.set(remaining as i64);
        *self.sources.progress.lock() = Progress {
            gaps: self.watermark.gaps.keys().copied().collect(),
            coverage,
            slots: self.watermark.slots(),
            history: self.watermark.history.clone(),
            error: self.old_messages_failure.clone().map(|(_, error)| error),
        };
    }

    fn run(mut self, runtime: &Handle) {
        let mut erasures = Vec::new();
        loop {
            // Take them first, so that the cycle reads a state in which the senders are erased.
            erasures.extend(self.sources.changes.take_erasures());
            // A panic or a failed read ends only this cycle. It may leave the writer half changed,
            // so the next cycle rolls back.
            let result = contain(|| self.run_cycle(runtime)).unwrap_or_else(|interruption| {
                self.has_write_failed = true;
                Err(interruption.into())
            });
            // A compaction waits for a catch-up, which may find deletions. After a failure the erasures are
            // dropped, which gives their callers an error.
            let is_catching_up = result.is_ok() && self.is_catching_up();
            erasures.retain(|erasure| !(erasure.compacts && erasure.done.is_closed()));
            let due = erasures.extract_if(.., |erasure| !(erasure.compacts && is_catching_up));
            let due = Vec::from_iter(due);
            let idle = match result.and_then(|()| self.erase(due)) {
                Ok(()) if is_catching_up => Duration::ZERO,
                Ok(()) if self.has_more_old_messages || self.compaction.is_some() => Duration::ZERO,
                Ok(()) if self.backlog.waits_since().is_some() => Duration::ZERO,
                Ok(()) => CHECK_INTERVAL,
                Err(error) => {
                    self.has_write_failed |= error.is::<SearchError>();
                    let error = format!("{error:#}");
                    tracing::warn!(error, "cannot update search index; will retry");
                    // The cycle has taken the recorded changes and lost them. So all shards are read
                    // from their watermarks.
                    self.positions.clear();
                    self.compaction = None;
                    RETRY_DELAY
                }
            };
            // Waits at least the first duration, and then for a change, until `idle` has passed.
            if !self.sources.changes.wait(COMMIT_INTERVAL.min(idle), idle) {
                break;
            }
        }
        if let Err(error) = self.writer.close() {
            tracing::warn!(%error, "cannot close search index");
        }
    }

    /// Removes senders, and continues the compaction. That includes messages whose removal the indexer
    /// has missed.
    /// Call it only after a complete cycle, and for a compaction only after all catch-ups.
    fn erase(&mut self, erasures: Vec<SenderErasure>) -> anyhow::Result<()> {
        if !erasures.is_empty() {
            for sender in erasures.iter().flat_map(|erasure| &erasure.senders) {
                self.writer.remove_sender(sender);
            }
            self.writer.commit(&self.watermark.encode())?;
        }
        let (compacting, done): (Vec<_>, _) = erasures.into_iter().partition(|one| one.compacts);
        confirm(done);

        if !compacting.is_empty() {
            // One compaction serves all callers, so it begins again.
            let mut waiting = self
                .compaction
                .take()
                .map(|(_, waiting)| waiting)
                .unwrap_or_default();
            waiting.retain(|erasure| !erasure.done.is_closed());
            waiting.extend(compacting);
            self.compaction = Some((self.writer.begin_compaction()?, waiting));
        }
        if let Some((mut compaction, waiting)) = self.compaction.take() {
            if self.writer.compact(&mut compaction, COMMIT_INTERVAL)? {
                confirm(waiting);
            } else {
                self.compaction = Some((compaction, waiting));
            }
        }
        Ok(())
    }

    /// Returns to the last commit. The cycle then reads the messages since then again.
    fn roll_back(&mut self) -> Result<(), SearchError> {
        self.writer.roll_back()?;
        self.watermark = committed_watermark(&self.writer)?;
        self.documents.clear();
        (self.is_dirty, self.has_write_failed) = (false, false);
        self.apply_definition();
        Ok(())
    }

    /// Indexes the changes of all shards since the last cycle, and commits them.
    fn run_cycle(&mut self, runtime: &Handle) -> anyhow::Result<()> {
        // Take the changes before reading, so that all recorded entries are readable.
        let ChangeSet {
            conversations: changed,
            is_overfull,
        } = self.sources.changes.take();
        failpoint::hit_io("search.read")?;

        if self.has_write_failed {
            self.roll_back()?;
        }
        self.must_finish_catch_up = is_overfull && self.is_catching_up();
        if is_overfull {
            self.positions.clear();
        }

        // A due message that this cycle does not read is in a shard that is not caught up. That
        // shard is read from its watermark, which has not passed the message.
        // *Due* messages are the deferred ones that the backlog releases for this cycle.
        let due = self.backlog.begin_cycle();
        let replicas = self.sources.shards.all();
        let readers: Vec<_> = replicas
            .iter()
            .map(|replica| replica.reader().clone())
            .collect();
        let is_here = |shard: &ShardId| readers.iter().any(|reader| reader.id() == *shard);
        self.positions.retain(|shard, _| is_here(shard));

        let mut here = BTreeSet::new();
        for reader in readers.iter().filter(|reader| reader.id() != META_SHARD) {
            let slots = reader.slots();
            here.extend(slots.slots());
            // The changes of slots that were in another shard meanwhile may have been dropped.
            let has_same_slots = |last: &ShardPosition| slots == last.slots;
            let last = self
                .positions
                .get(&reader.id())
                .copied()
                .filter(has_same_slots);
            let is_new = last.is_none_or(|last| last.unread_from.is_some())
                || self.watermark.of(slots).is_none();
            let mut ids = changed
                .keys()
                .chain(due.iter().map(|due| &due.conversation));
            if !is_new && !ids.any(|id| slots.contains(id.slot())) {
                // Nothing has changed. Take no snapshot: it would make the replica write its buffered
                // changes.
                continue;
            }

            let snapshot = reader.snapshot()?;
            // A replica that has applied nothing has no state yet. A split or merge may also have
            // changed the slots since the check above.
            if snapshot.applied().is_some() {
                let last = last.filter(|_| snapshot.slots() == slots);
                let position = self.index_shard(&snapshot, &changed, &due, last, runtime)?;
                self.positions.insert(reader.id(), position);
            } else {
                self.positions.remove(&reader.id());
            }
        }

        self.reopen_repaired_gaps();
        self.has_more_old_messages = self.index_old_messages(&readers, runtime)?;
        self.remove_moved_slots(&here)?;

        if self.is_dirty {
            failpoint::hit_io("search.commit")?;
            self.writer.commit(&self.watermark.encode())?;
            self.is_dirty = false;
        }
        self.publish_progress();
        if !self.is_catching_up() {
            self.sources.changes.confirm(self.backlog.waits_since());
        }
        Ok(())
    }

    fn is_catching_up(&self) -> bool {
        self.positions
            .values()
            .any(|shard| shard.unread_from.is_some())
    }

    /// Has the history of slots read again whose lost segments were repaired or abandoned. That finds
    /// the segments that are still lost.
    fn reopen_repaired_gaps(&mut self) {
        // Without a cold tier there are no gaps. While its reads fail, the list may be outdated.
        let lost = match &self.sources.cold {
            Some(cold) if !cold.has_read_failed() => cold.lost_segments(),
            _ => return,
        };
        for slot in self.watermark.repaired_slots(&lost) {
            self.watermark.gaps.remove(&slot);
            self.watermark.history.add(slot);
            self.is_dirty = true;
        }
    }

    /// Indexes the new entries of a shard. `last` is its position at the last cycle, if all changes
    /// since then have been recorded. Returns the new position.
    fn index_shard(
        &mut self,
        snapshot: &ShardSnapshot,
        changed: &Conversations,
        due: &[DeferredMessage],
        last: Option<ShardPosition>,
        runtime: &Handle,
    ) -> anyhow::Result<ShardPosition> {
        let (slots, reader, at) = (
            snapshot.slots(),
            snapshot.reader(),
            snapshot.clock().last_ms,
        );
        // The arms are a new shard, one that is not caught up, and one that is.
        let (complete_at, unread_from) = match (self.watermark.of(slots), last) {
            (None, _) => {
                tracing::info!(shard = snapshot.id().0, "adding shard to search index");
                for slot in read::used_slots(reader, slots, slots.first) {
                    self.watermark.history.add(slot);
                }
                self.is_dirty = true;
                (at, None)
            }
            (Some(_), None) => (at, Some(slots.first)),
            (Some(_), Some(last)) => {
                let due = due.iter();
                for due in due.filter(|due| slots.contains(due.conversation.slot())) {
                    self.index_deferred(reader, due, runtime)?;
                }
                let changed = changed.iter();
                for (conversation, first) in changed.filter(|(id, _)| slots.contains(id.slot())) {
                    self.index_new_entries(reader, conversation, *first, runtime)?;
                }
                // The snapshot may be much newer than the changes: the cycle may be slow, or the
                // replica may be catching up. Only the next cycle reads those entries.
                (last.at, last.unread_from)
            }
        };
        let unread_from = match unread_from {
            Some(first) => self.catch_up(snapshot, first, runtime)?,
            None => None,
        };

        self.write_documents()?;

        // The watermark stays behind the entries that may be unrecorded, and behind deferred messages.
        let indexed = TimestampMs(complete_at.0.saturating_sub(REREAD_MS).max(0));
        let deferred = self.backlog.earliest_stored_at(slots);
        let through = deferred.map_or(indexed, |deferred| deferred.min(indexed));
        // A catch-up has read at least its first slot.
        let last = unread_from.map_or(slots.last, |next| Slot(next.0 - 1));
        self.watermark
            .set(SlotRange { last, ..slots }, Some(through));
        Ok(ShardPosition {
            slots,
            at,
            unread_from,
        })
    }

    /// Reads slots from their watermarks, at least `first`. Returns the first one that is left.
    fn catch_up(
        &mut self,
        snapshot: &ShardSnapshot,
        first: Slot,
        runtime: &Handle,
    ) -> anyhow::Result<Option<Slot>> {
        let (began, last) = (Instant::now(), snapshot.slots().last);
        for slot in read::used_slots(snapshot.reader(), SlotRange { first, last }, first) {
            failpoint::hit_io("search.catch_up")?;
            let only = SlotRange {
                first: slot,
                last: slot,
            };
            let since = self.watermark.of(only).unwrap_or_default();
            self.index_conversations(snapshot.reader(), only, since, runtime)?;
            if slot < last && !self.must_finish_catch_up && began.elapsed() > CATCH_UP_MAX {
                // The new watermarks need a commit, also without documents.
                self.is_dirty = true;
                return Ok(Some(Slot(slot.0 + 1)));
            }
        }
        Ok(None)
    }

    /// Reads the entries that are not older than `since`.
    fn index_conversations(
        &mut self,
        reader: &ShardReader,
        slots: SlotRange,
        since: TimestampMs,
        runtime: &Handle,
    ) -> anyhow::Result<()> {
        let mut after = None;
        loop {
            let limit = CONVERSATIONS_TOGETHER;
            let page = read::active_conversations(reader, slots, since, after.as_ref(), limit);
            for (conversation, head) in &page.items {
                if head.last_message_id.at() >= since {
                    self.index_conversation(reader, conversation, since, runtime)?;
                }
            }
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Reads a conversation backward, while its entries are not older than `since`.
    fn index_conversation(
        &mut self,
        reader: &ShardReader,
        conversation: &ConversationId,
        since: TimestampMs,
        runtime: &Handle,
    ) -> anyhow::Result<()> {
        let has_new = Cell::new(false);
        let is_new = |record: &MessageRecord| {
            let is_new = record.message_id.at() >= since;
            has_new.set(has_new.get() || is_new);
            is_new
        };
        // `Seq(0)` starts at the last entry. `known` is the newest entry that is older than
        // `since`.
        let known = self.index_while(
            reader,
            conversation,
            Seq(0),
            Direction::Backward,
            &is_new,
            runtime,
        )?;
        if has_new.get() {
            self.index_offloaded(reader, conversation, known.next(), runtime)?;
        }
        Ok(())
    }

    /// Reads a conversation from the entry `first` on.
    fn index_new_entries(
        &mut self,
        reader: &ShardReader,
        conversation: &ConversationId,
        first: Seq,
        runtime: &Handle,
    ) -> anyhow::Result<()> {
        self.index_offloaded(reader, conversation, first, runtime)?;
        self.index_while(
            reader,
            conversation,
            first,
            Direction::Forward,
            &|_| true,
            runtime,
        )?;
        Ok(())
    }

    /// Reads a deferred message as it is now: it may have been changed, deleted or offloaded.
    fn index_deferred(
        &mut self,
        reader: &ShardReader,
        message: &DeferredMessage,
        runtime: &Handle,
    ) -> anyhow::Result<()> {
        let seqs = BTreeMap::from([(message.seq, Deferral::Never)]);
        self.index_messages(reader, &message.conversation, seqs, runtime)
    }

    /// Reads messages from the state, or else from the cold tier.
    fn index_messages(
        &mut self,
        reader: &ShardReader,
        conversation: &ConversationId,
        seqs: BTreeMap<Seq, Deferral>,
        runtime: &Handle,
    ) -> anyhow::Result<()> {
        let mut ranges: Vec<OffloadedRange> = Vec::new();
        for (seq, deferral) in seqs {
            if let Some(record) = read::unrestricted::message(reader, conversation, seq) {
                self.index_entry(conversation, seq, &record, deferral)?;
            } else if ranges.last().is_none_or(|range| range.last < seq) {
                // The seqs ascend, so each range is added once, and then indexed whole.
                ranges.extend(read::offloaded_range_at(reader, conversation, seq));
            }
        }
        self.index_ranges(ranges, runtime)
    }

    /// Reads the offloaded messages of a conversation from an entry on. New entries can be
    /// offloaded soon if they are old, as after an import.
    fn index_offloaded(
        &mut self,
        reader: &ShardReader,
        conversation: &ConversationId,
        mut from: Seq,
        runtime: &Handle,
    ) -> anyhow::Result<()> {
        let (first, mut ranges) = (from, Vec::new());
        while let Some(range) = read::next_offloaded_range(reader, conversation, from) {
            from = range.last.next();
            ranges.push(range);
        }
        let mut changed = self.index_ranges_where(ranges, &|_| true, runtime)?;
        // These entries edit or delete other messages. Those from `first` on are read anyway.
        changed.retain(|seq, _| *seq < first);
        self.index_messages(reader, conversation, changed, runtime)
    }

    /// Indexes the entries of a conversation while `condition` holds. Returns the entry at which it
    /// stopped, or 0 at the end of the conversation. Only new entries are read forward, so only they may
    /// be deferred.
    fn index_while(
        &mut self,
        reader: &ShardReader,
        conversation: &ConversationId,
        mut from: Seq,
        direction: Direction,
        condition: &dyn Fn(&MessageRecord) -> bool,
        runtime: &Handle,
    ) -> anyhow::Result<Seq> {
        // `changed` collects the messages that these entries edit or delete.
        let (mut changed, mut end) = (BTreeMap::new(), Seq(0));
        let (mut is_trimmed, mut has_system_message) = (false, false);
        'pages: loop {
            let query = MessagesQuery {
                from,
                to: Seq(0),
                direction,
                limit: PAGE_ENTRIES,
                bytes_max: PAGE_BYTES,
                visible_from: Seq(1),
            };
            let page = read::unrestricted::messages_page(reader, conversation, &query);
            for (seq, record) in page.messages {
                if !condition(&record) {
                    end = seq;
                    break 'pages;
                }
                has_system_message |= !record.countable;
                // Trimming removes a conversation's oldest entries, and a system message announces
                // it.
                is_trimmed |= !record.countable && is_trimming(&record.content);
                let deferral = match direction {
                    Direction::Forward => Deferral::BeyondShare(record.message_id.at()),
                    Direction::Backward => Deferral::Never,
                };
                if let Some(other) = self.index_entry(conversation, seq, &record, deferral)? {
                    changed.insert(other, deferral);
                }
            }
            from = page.next_seq;
            if from == Seq(0) {
                break;
            }
        }

        // A changed message may have been offloaded again already.
        self.index_messages(reader, conversation, changed, runtime)?;

        // Remove what has left the conversation. Its *head* is the record with its counts. Without
        // members it is deleted: no entry announces its later trimming, so it leaves the index now,
        // with its threads. Pending documents are written first, because a removal affects only
        // earlier ones.
        if (has_system_message || conversation.is_thread())
            && let Some(head) = ConversationKeys::new(conversation).head().get(reader)
            && (is_trimmed || head.member_count == 0)
        {
            self.write_documents()?;
            let (id, through) = (conversation.as_str(), head.trimmed_through.0);
            match head.member_count {
                0 => self.writer.remove_with_threads(id)?,
                _ => self.writer.remove_conversation(id, through)?,
            }
        }
        Ok(end)
    }

    fn index_ranges(
        &mut self,
        ranges: Vec<OffloadedRange>,
        runtime: &Handle,
    ) -> anyhow::Result<()> {
        self.index_ranges_where(ranges, &|_| true, runtime)
            .map(drop)
    }

    /// Indexes the entries of offloaded ranges for which `condition` holds. Returns the other messages that
    /// these entries edit or delete.
    fn index_ranges_where(
        &mut self,
        mut ranges: Vec<OffloadedRange>,
        condition: &dyn Fn(&MessageRecord) -> bool,
        runtime: &Handle,
    ) -> anyhow::Result<BTreeMap<Seq, Deferral>> {
        let mut changed = BTreeMap::new();
        while !ranges.is_empty() {
            let cold = self.sources.cold.clone();
            let cold =
                cold.context("old messages are in the cold tier, but [cold] is not configured")?;
            let some = ranges.split_off(ranges.len().saturating_sub(RANGES_TOGETHER));
            for (range, values) in runtime.block_on(cold.read(some)) {
                let values = match values {
                    // No user could read these messages, and the others must not wait for them.
                    Err(error) if error.is_loss() => {
                        let slot = range.conversation.slot();
                        self.watermark.add_gap(slot, range.location.segment);
                        self.is_dirty = true;
                        continue;
                    }
                    values => values?,
                };
                // Part 0 is the message itself. The others are its contents before edits.
                for value in values.into_iter().filter(|value| value.part == 0) {
                    let record = MessageRecord::decode(&value.value)?;
                    if condition(&record) {
                        let other = self.index_entry(
                            &range.conversation,
                            value.seq,
                            &record,
                            Deferral::Never,
                        )?;
                        changed.extend(other.map(|seq| (seq, Deferral::Never)));
                    }
                }
            }
        }
        Ok(changed)
    }

    /// Indexes an entry. Returns the other entry that it changes, if any.
    fn index_entry(
        &mut self,
        conversation: &ConversationId,
        seq: Seq,
        record: &MessageRecord,
        deferral: Deferral,
    ) -> Result<Option<Seq>, SearchError> {
        let entry = entry(conversation, seq, record);
        if let (Entry::Put(document), Deferral::BeyondShare(stored_at)) = (&entry, deferral) {
            let names = document.file_names.iter().map(String::len);
            let values = document.attributes.iter().map(|(_, value)| value.len());
            let text_bytes = document.text.len() + names.chain(values).sum::<usize>();
            if !self.backlog.admit(&record.sender, text_bytes) {
                let message = DeferredMessage {
                    conversation: conversation.clone(),
                    seq,
                    text_bytes,
                    stored_at,
                    deferred_at: Instant::now(),
                };
                self.backlog.defer(&record.sender, message);
                return Ok(None);
            }
        }

        self.sources.metrics.indexed.inc();
        self.is_dirty = true;
        match entry {
            Entry::Put(document) => {
                self.documents.push(document);
                if self.documents.len() >= DOCUMENTS_TOGETHER {
                    self.write_documents()?;
                }
            }
            // Only a message that has changed can have lost searchable content. Others were never indexed.
            Entry::Remove if record.countable && record.changes.is_some() => {
                // Earlier documents must be written first.
                self.write_documents()?;
                self.writer.remove(conversation.as_str(), seq.0)?;
            }
            Entry::Remove => {}
            Entry::Changes(other) => return Ok(Some(other)),
        }
        Ok(None)
    }

    fn write_documents(&mut self) -> Result<(), SearchError> {
        if !self.documents.is_empty() {
            self.writer.put(&self.documents)?;
            self.documents.clear();
        }
        Ok(())
    }

    /// Removes the slots that are no longer on this node.
    fn remove_moved_slots(&mut self, here: &BTreeSet<Slot>) -> anyhow::Result<()> {
        let removed: Vec<Slot> = self.watermark.slots().difference(here).copied().collect();
        if removed.is_empty() {
            return Ok(());
        }
        // Slots of a replica that has not started yet are on this node, too.
        let stored = self.sources.store.shards()?;
        let is_stored = |slot: &Slot| stored.values().any(|(slots, _)| slots.contains(*slot));
        for slot in removed.into_iter().filter(|slot| !is_stored(slot)) {
            let only = SlotRange {
                first: slot,
                last: slot,
            };
            self.writer.remove_slots(slot.0..=slot.0)?;
            self.watermark.set(only, None);
            self.is_dirty = true;
        }
        let indexed = self.watermark.slots();
        let coverage = &mut self.watermark.coverage;
        // A slot that has left the index needs no reindexing.
        coverage.finish(|slot| !indexed.contains(&slot));
        Ok(())
    }
}
