//! Reads old messages: the *history* of a new replica, and all again after the definition of the index
//! has got a new part.
//!
//! The *definition* says what the index stores beyond words. A *part* of it is one declared attribute, or the
//! word forms of one language.
//!
//! Each cycle of the indexer does a little, so new messages do not wait for all of it. The old
//! documents stay searchable until their replacements are committed.
//!
//! The work goes through the *slots*, which are hash values of conversation ids, then through their
//! conversations, then page by page. `history` and `coverage` record the slots that are left, and the
//! position in the current one. Each commit stores them, so a restart continues there. Old entries
//! may be *offloaded*: in ranges in the *cold tier*, an object store.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use carillon_core::keys::ConversationKeys;
use carillon_core::read::{self, Direction, MessagesQuery};
use carillon_core::records::MessageRecord;
use carillon_core::{ConversationId, Seq, Slot, SlotRange, TimestampMs};
use carillon_log::failpoint;
use carillon_search_index::SearchError;
use carillon_store::{ShardReader, ShardSnapshot};
use tokio::runtime::Handle;

use super::{Deferral, Indexer, PAGE_BYTES, PAGE_ENTRIES, RANGES_TOGETHER, RETRY_DELAY};
use crate::document::has_attribute;
use crate::history::Round;

/// Time after which a cycle leaves the rest of the old messages to the next one.
const CYCLE_MAX: Duration = Duration::from_millis(500);

/// Why a slot is read.
#[derive(Clone, Copy, Debug)]
enum Purpose {
    /// The index lacks the messages of this round.
    History(Round),
    /// The indexed messages lack a part of the definition.
    Reindexing,
}

impl Indexer {
    /// Continues to read old messages. Returns whether the next cycle should begin at once. If the cold
    /// tier fails, new messages do not wait.
    pub(super) fn index_old_messages(
        &mut self,
        readers: &[ShardReader],
        runtime: &Handle,
    ) -> anyhow::Result<bool> {
        let failure = self.old_messages_failure.as_ref();
        if failure.is_some_and(|(at, _)| at.elapsed() < RETRY_DELAY) {
            return Ok(false);
        }
        self.old_messages_failure = None;
        let mut reindexed = BTreeSet::new();
        let result = self.read_slots(readers, &mut reindexed, runtime);
        // Keep the progress also after an error. The documents go to the writer first, so that no
        // commit has a finished slot without them.
        self.write_documents()?;
        if !reindexed.is_empty() {
            let coverage = &mut self.watermark.coverage;
            coverage.finish(|slot| reindexed.contains(&slot));
        }
        match result {
            // A `SearchError` is a failed write of the index, which must fail the cycle and roll it
            // back. Other errors are failed reads.
            Err(error) if !error.is::<SearchError>() => {
                let error = format!("{error:#}");
                tracing::warn!(error, "cannot index old messages; will retry");
                self.old_messages_failure = Some((Instant::now(), error));
                Ok(false)
            }
            result => result,
        }
    }

    /// Reads slots until the time is up, and returns true then. Adds those to `reindexed` that no longer
    /// lack a part.
    fn read_slots(
        &mut self,
        readers: &[ShardReader],
        reindexed: &mut BTreeSet<Slot>,
        runtime: &Handle,
    ) -> anyhow::Result<bool> {
        let until = Instant::now() + CYCLE_MAX;
        let mut snapshots = Vec::new();

        // Each turn reads one round of each slot.
        let mut has_advanced = true;
        while std::mem::take(&mut has_advanced) {
            for (round, slot) in self.watermark.history.pending() {
                failpoint::hit_io("search.history")?;
                let Some(snapshot) = self.snapshot_with(slot, readers, &mut snapshots)? else {
                    continue;
                };
                if !self.read_slot(snapshot, slot, Purpose::History(round), until, runtime)? {
                    return Ok(true);
                }
                self.watermark.history.advance(slot);
                if Instant::now() > until {
                    return Ok(true);
                }
                has_advanced = true;
            }
        }

        let lacking = self.watermark.coverage.lacking_slots();
        if !lacking.is_empty() {
            failpoint::hit_io("search.reindex")?;
        }
        // The slot that is partly done comes first, or another one would take its position.
        let position = self.watermark.coverage.position.as_ref();
        let begun = position.map_or(Slot(0), |(id, _)| id.slot());
        for &slot in lacking.range(begun..).chain(lacking.range(..begun)) {
            let Some(snapshot) = self.snapshot_with(slot, readers, &mut snapshots)? else {
                continue;
            };
            if !self.read_slot(snapshot, slot, Purpose::Reindexing, until, runtime)? {
                return Ok(true);
            }
            reindexed.insert(slot);
            if Instant::now() > until {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// A snapshot of the shard with a slot, which `taken` keeps for its other slots. `None` if the slot
    /// must wait for a later cycle.
    fn snapshot_with<'a>(
        &self,
        slot: Slot,
        readers: &[ShardReader],
        taken: &'a mut Vec<ShardSnapshot>,
    ) -> anyhow::Result<Option<&'a ShardSnapshot>> {
        // Only a shard whose new entries this cycle has indexed has a position.
        let has_slot = |reader: &&ShardReader| {
            self.positions.contains_key(&reader.id()) && reader.slots().contains(slot)
        };
        let Some(reader) = readers.iter().find(has_slot) else {
            return Ok(None);
        };
        if !taken.iter().any(|snapshot| snapshot.id() == reader.id()) {
            taken.push(reader.snapshot()?);
        }
        // It may have no state yet, or other slots after a split.
        let snapshot = taken.iter().find(|snapshot| snapshot.id() == reader.id());
        Ok(snapshot.filter(|of| of.applied().is_some() && of.slots().contains(slot)))
    }

    /// Reads a slot from the stored position on, at least one page. Returns whether it is done.
    fn read_slot(
        &mut self,
        snapshot: &ShardSnapshot,
        slot: Slot,
        purpose: Purpose,
        until: Instant,
        runtime: &Handle,
    ) -> anyhow::Result<bool> {
        // Even a slot without documents changes the progress, which needs a commit.
        self.is_dirty = true;
        let (reader, now) = (snapshot.reader(), snapshot.clock().last_ms);
        let only = SlotRange {
            first: slot,
            last: slot,
        };
        let next_conversation = |after: Option<&ConversationId>| {
            let next = read::conversations(reader, only, after, 1).pop();
            next.map(|id| (id, Seq(1)))
        };
        let is_needed = self.needed_entries(slot, purpose);

        let stored = self.position(purpose).clone();
        let stored = stored.filter(|(id, _)| id.slot() == slot);
        let mut position = stored.or_else(|| next_conversation(None));
        while let Some((conversation, from)) = position {
            let seqs = seqs_to_read(reader, &conversation, purpose, now);
            let seqs = from.max(*seqs.start())..=*seqs.end();
            position = match self.read_page(reader, &conversation, seqs, &is_needed, runtime)? {
                Some(seq) => Some((conversation, seq)),
                None => next_conversation(Some(&conversation)),
            };
            self.position(purpose).clone_from(&position);
            if position.is_some() && Instant::now() > until {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn position(&mut self, purpose: Purpose) -> &mut Option<(ConversationId, Seq)> {
        match purpose {
            Purpose::History(_) => &mut self.watermark.history.position,
            Purpose::Reindexing => &mut self.watermark.coverage.position,
        }
    }

    /// Selects the entries of a slot that are indexed. A reindexing skips those to which the lacking
    /// parts add nothing.
    fn needed_entries(
        &self,
        slot: Slot,
        purpose: Purpose,
    ) -> impl Fn(&MessageRecord) -> bool + use<> {
        let coverage = &self.watermark.coverage;
        let mut parts = self.parts.clone();
        parts.retain(|part| coverage.lacks(part, |other| other == slot));
        let entries_read = self.sources.metrics.reindex_entries.clone();
        move |record| {
            if matches!(purpose, Purpose::History(_)) {
                return true;
            }
            entries_read.inc();
            // `None` if a part applies to all messages.
            let names = (parts.iter()).map(|part| Some(part.attribute()?.name.as_str()));
            let names: Option<Vec<&str>> = names.collect();
            names.is_none_or(|names| has_attribute(record, &names))
        }
    }

    /// Reads a limited number of the entries `seqs`, in both tiers, and indexes the needed ones.
    /// Returns the next entry, unless all are read.
    fn read_page(
        &mut self,
        reader: &ShardReader,
        conversation: &ConversationId,
        seqs: RangeInclusive<Seq>,
        is_needed: &dyn Fn(&MessageRecord) -> bool,
        runtime: &Handle,
    ) -> anyhow::Result<Option<Seq>> {
        let (from, last) = seqs.into_inner();
        if from > last {
            return Ok(None);
        }

        // The page ends after a limited number of offloaded ranges.
        let (mut ranges, mut to, mut rest) = (Vec::new(), last, from);
        while let Some(range) = read::next_offloaded_range(reader, conversation, rest)
            && range.first <= last
        {
            let range_last = range.last;
            ranges.push(range);
            rest = range_last.next();
            if ranges.len() == RANGES_TOGETHER {
                to = to.min(range_last);
                break;
            }
        }

        let query = MessagesQuery {
            from,
            to,
            direction: Direction::Forward,
            limit: PAGE_ENTRIES,
            bytes_max: PAGE_BYTES,
            visible_from: Seq(1),
        };
        let page = read::unrestricted::messages_page(reader, conversation, &query);
        // A `next_seq` of 0 means that the state has no further entry through `to`.
        let next = match page.next_seq {
            Seq(0) => to.next(),
            next => next,
        };
        // The state's page may have ended earlier. Later ranges then belong to the next page.
        ranges.retain(|range| range.first < next);

        self.index_ranges_where(ranges, is_needed, runtime)?;
        for (seq, record) in page.messages {
            if is_needed(&record) {
                // Only new messages may be deferred to the indexer's backlog.
                self.index_entry(conversation, seq, &record, Deferral::Never)?;
            }
        }
        Ok(Some(next).filter(|next| *next <= last))
    }
}

/// The entries of a conversation that a purpose needs, and perhaps some more.
fn seqs_to_read(
    reader: &ShardReader,
    conversation: &ConversationId,
    purpose: Purpose,
    now: TimestampMs,
) -> RangeInclusive<Seq> {
    let head = ConversationKeys::new(conversation).head().get(reader);
    let head = head.unwrap_or_default();
    // A group without members is deleted, and so are its threads. They have left the index.
    let is_deleted =
        head.member_count == 0 && (conversation.is_group() || conversation.is_thread());
    let last = if is_deleted { Seq(0) } else { head.last_seq };
    let Purpose::History(round) = purpose else {
        return Seq(1)..=last;
    };

    let boundary = |at| boundary_at(reader, conversation, last, at);
    let first = round.since(now).map_or(Seq(1), |at| *boundary(at).start());
    if first > last {
        return first..=last;
    }
    first..=round.until(now).map_or(last, |at| *boundary(at).end())
}

/// Finds the place of a time in a timeline, without reading the cold tier. All entries before the
/// result are older than `at`, and none after it is. Times never decrease along a timeline.
fn boundary_at(
    reader: &ShardReader,
    conversation: &ConversationId,
    last: Seq,
    at: TimestampMs,
) -> RangeInclusive<Seq> {
    // The first entry from `seq` on whose time the state knows. Of an offloaded range, that is the last.
    let keys = ConversationKeys::new(conversation);
    let known_from = |seq: Seq| {
        let message = keys.messages().between(seq, last).records(reader, 1).pop();
        let range = keys.offloaded().between(seq, last).records(reader, 1).pop();
        let message = message.map(|(seq, record)| (seq, record.at));
        let range = range.map(|(seq, record)| (seq, record.last_at));
        message.into_iter().chain(range).min()
    };

    // A binary search. It begins at the end, because most conversations are older than the round.
    let (mut low, mut high, mut end, mut probe) = (Seq(1), last.next(), last, last);
    while low < high {
        match known_from(probe) {
            Some((_, time)) if time < at => low = probe.next(),
            known => (high, end) = (probe, known.map_or(end, |(seq, _)| seq)),
        }
        probe = Seq(low.0.midpoint(high.0));
    }
    low..=end
}
