//! Reads old messages again after the definition of the index has got a new part.
//!
//! The *definition* says what the index stores beyond words. A *part* of it is one declared attribute, or the
//! word forms of one language.
//!
//! Each pass of the indexer does a little, so new messages do not wait for all of it. The old
//! documents stay searchable until their replacements are committed.
//!
//! The work goes through the *slots*, which are hash values of conversation ids, then through their
//! conversations, then page by page. `coverage` records the slots that lack a part, and the
//! position in the current one. Each commit stores it, so a restart continues there. Old entries
//! may be *offloaded*: in ranges in the *cold tier*, an object store.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use carillon_core::read::{self, Direction, MessagesQuery};
use carillon_core::records::MessageRecord;
use carillon_core::{ConversationId, Seq, Slot, SlotRange};
use carillon_log::failpoint;
use carillon_search_index::{Part, SearchError};
use carillon_store::ShardReader;
use tokio::runtime::Handle;

use super::{Deferral, Indexer, PAGE_BYTES, PAGE_ENTRIES, RANGES_TOGETHER, RETRY_DELAY};
use crate::document::has_attribute;

/// Time after which a pass leaves the rest of the reindexing to the next one.
const PASS_MAX: Duration = Duration::from_millis(500);

impl Indexer {
    /// Continues the reindexing. Returns whether the next pass should begin at once. If the cold
    /// tier fails, only the reindexing waits.
    pub(super) fn reindex(
        &mut self,
        readers: &[ShardReader],
        runtime: &Handle,
    ) -> anyhow::Result<bool> {
        let failure = self.reindex_failure.as_ref();
        if failure.is_some_and(|(at, _)| at.elapsed() < RETRY_DELAY) {
            return Ok(false);
        }
        self.reindex_failure = None;
        let mut done = BTreeSet::new();
        let result = self.reindex_slots(readers, &mut done, runtime);
        // Keep the progress also after an error. The documents go to the writer first, so that no
        // commit has a finished slot without them.
        self.write_documents()?;
        if !done.is_empty() {
            self.watermark.coverage.finish(|slot| done.contains(&slot));
        }
        match result {
            // A `SearchError` is a failed write of the index, which must fail the pass and roll it
            // back. Other errors are failed reads.
            Err(error) if !error.is::<SearchError>() => {
                let error = format!("{error:#}");
                tracing::warn!(error, "cannot reindex old messages; will retry");
                self.reindex_failure = Some((Instant::now(), error));
                Ok(false)
            }
            result => result,
        }
    }

    /// Reads slots until the time is up, and adds those that it finishes to `done`. Returns true if
    /// the time was up.
    fn reindex_slots(
        &mut self,
        readers: &[ShardReader],
        done: &mut BTreeSet<Slot>,
        runtime: &Handle,
    ) -> anyhow::Result<bool> {
        let lacking = self.watermark.coverage.lacking_slots();
        if lacking.is_empty() {
            return Ok(false);
        }
        failpoint::hit_io("search.reindex")?;
        let until = Instant::now() + PASS_MAX;
        // The slot that is partly done comes first, or another one would take its position.
        let position = self.watermark.coverage.position.as_ref();
        let begun = position.map_or(Slot(0), |(id, _)| id.slot());
        let mut slots = lacking
            .range(begun..)
            .chain(lacking.range(..begun))
            .peekable();
        while let Some(first) = slots.next() {
            // Only a shard whose new entries this pass has indexed is caught up. The slots of
            // others wait for a later pass.
            let has_slot = |reader: &&ShardReader| {
                self.caught_up.contains_key(&reader.id()) && reader.slots().contains(*first)
            };
            let Some(reader) = readers.iter().find(has_slot) else {
                continue;
            };
            // One snapshot serves all following slots of the shard. It may have no state yet, or
            // other slots after a split.
            let snapshot = reader.snapshot()?;
            let is_inside =
                |slot: &&Slot| snapshot.applied().is_some() && snapshot.slots().contains(**slot);
            let mut next = Some(first).filter(is_inside);
            while let Some(slot) = next {
                // Even a slot without documents changes `coverage`, which needs a commit.
                self.is_dirty = true;
                if !self.reindex_slot(snapshot.reader(), *slot, until, runtime)? {
                    return Ok(true);
                }
                done.insert(*slot);
                if Instant::now() > until {
                    return Ok(true);
                }
                next = slots.next_if(is_inside);
            }
        }
        Ok(false)
    }

    /// Reads a slot from the stored position on, at least one page. Returns whether it is done.
    fn reindex_slot(
        &mut self,
        reader: &ShardReader,
        slot: Slot,
        until: Instant,
        runtime: &Handle,
    ) -> anyhow::Result<bool> {
        let coverage = &self.watermark.coverage;
        let only = SlotRange {
            first: slot,
            last: slot,
        };
        let next_conversation = |after: Option<&ConversationId>| {
            let next = read::conversations(reader, only, after, 1).pop();
            next.map(|id| (id, Seq(1)))
        };
        let position = coverage.position.clone();
        let position = position.filter(|(id, _)| id.slot() == slot);
        let Some(mut position) = position.or_else(|| next_conversation(None)) else {
            return Ok(true);
        };
        let mut parts = self.parts.clone();
        parts.retain(|part| coverage.lacks(part, |other| other == slot));
        loop {
            let (conversation, from) = position;
            let next = match self.reindex_page(reader, &conversation, from, &parts, runtime)? {
                Some(seq) => Some((conversation, seq)),
                None => next_conversation(Some(&conversation)),
            };
            self.watermark.coverage.position.clone_from(&next);
            match next {
                None => return Ok(true),
                Some(_) if Instant::now() > until => return Ok(false),
                Some(next) => position = next,
            }
        }
    }

    /// Reads a limited number of entries from `from` on, in both tiers, and indexes those to which
    /// the parts add something. Returns the next entry, unless the conversation ends.
    fn reindex_page(
        &mut self,
        reader: &ShardReader,
        conversation: &ConversationId,
        from: Seq,
        parts: &[Part],
        runtime: &Handle,
    ) -> anyhow::Result<Option<Seq>> {
        // The page ends after a limited number of offloaded ranges. `to` stays 0, which means no end, if the
        // conversation has fewer.
        let (mut ranges, mut to, mut rest) = (Vec::new(), Seq(0), from);
        while let Some(range) = read::next_offloaded_range(reader, conversation, rest) {
            let last = range.last;
            ranges.push(range);
            rest = last.next();
            if ranges.len() == RANGES_TOGETHER {
                to = last;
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
        let next = match (page.next_seq, to) {
            (Seq(0), Seq(0)) => None,
            (Seq(0), to) => Some(to.next()),
            (next, _) => Some(next),
        };
        // The state's page may have ended earlier. Later ranges then belong to the next page.
        ranges.retain(|range| next.is_none_or(|next| range.first < next));

        // Only messages with one of these attributes are indexed again. `None` if a part applies to
        // all messages.
        let names = parts
            .iter()
            .map(|part| Some(part.attribute()?.name.as_str()));
        let names: Option<Vec<&str>> = names.collect();
        let entries_read = self.sources.metrics.reindex_entries.clone();
        let is_affected = |record: &MessageRecord| {
            entries_read.inc();
            let names = names.as_deref();
            names.is_none_or(|names| has_attribute(record, names))
        };

        self.index_ranges_where(ranges, &is_affected, runtime)?;
        for (seq, record) in page.messages {
            if is_affected(&record) {
                // Only new messages may be deferred to the indexer's backlog.
                self.index_entry(conversation, seq, &record, Deferral::Never)?;
            }
        }
        Ok(next)
    }
}
