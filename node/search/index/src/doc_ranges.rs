//! Queries that select messages by conversation, seq or slot, without looking at their words. Searches use
//! them for their scope, and the writer uses them to remove messages.
//!
//! A segment of the index has its messages sorted by slot and conversation. So each selection is a list of
//! ranges of tantivy's document ids. A *number* is the position of a conversation within one segment.
//!
//! A *slot* is the hash value of a conversation's id that selects its shard, and a *seq* is a
//! message's position in its conversation. A *hash* is the 64-bit hash of the id, which is the same
//! in all segments. A *thread* is the conversation with the replies to one message. A message is
//! *alive* until it is removed from the index.

use std::collections::HashMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use tantivy::columnar::ColumnValues;
use tantivy::fastfield::AliveBitSet;
use tantivy::query::{ConstScorer, EnableScoring, Explanation, Query, Scorer, Weight};
use tantivy::{DocId, DocSet, Score, SegmentReader, TERMINATED, TantivyError};

use crate::SlotRange;
use crate::segment::{Segment, Segments};

/// A range of consecutive messages.
#[derive(Clone, Copy)]
struct DocRange {
    start: DocId,
    end: DocId,
    /// Only messages with a higher seq are visible. With 0, no seq has to be read.
    visible_after: u64,
}

impl DocRange {
    fn new(messages: Range<DocId>, visible_after: u64) -> Self {
        Self {
            start: messages.start,
            end: messages.end,
            visible_after,
        }
    }
}

/// Iterates over the visible messages of several ranges, in order. The ranges must not overlap,
/// because the searches need their ends sorted like their starts.
struct DocRanges {
    doc_ranges: Vec<DocRange>,
    /// The current range.
    at: usize,
    /// The current message; `TERMINATED` after the last one.
    message: DocId,
    /// The total number of messages in the ranges, with those that are not visible.
    length: u32,
    seqs: Arc<dyn ColumnValues<u64>>,
}

impl DocRanges {
    fn new(segment: &Segment, mut doc_ranges: Vec<DocRange>) -> Self {
        doc_ranges.sort_unstable_by_key(|doc_range| doc_range.start);
        let mut doc_ranges = Self {
            length: doc_ranges
                .iter()
                .map(|doc_range| doc_range.end - doc_range.start)
                .sum(),
            doc_ranges,
            at: 0,
            message: 0,
            seqs: segment.seqs.clone(),
        };
        doc_ranges.find(0);
        doc_ranges
    }

    /// Moves to the first visible message from `from` on.
    fn find(&mut self, from: DocId) {
        let ends_before = |doc_range: &DocRange| doc_range.end <= from;
        if self.doc_ranges.get(self.at).is_some_and(ends_before) {
            // The next range is probably close, so this searches with increasing steps.
            let rest = &self.doc_ranges[self.at..];
            let mut far = 1;
            while rest.get(far).is_some_and(ends_before) {
                far *= 2;
            }
            let (near, far) = (far / 2, far.min(rest.len()));
            self.at += near + rest[near..far].partition_point(ends_before);
        }
        while let Some(doc_range) = self.doc_ranges.get(self.at) {
            let mut messages = doc_range.start.max(from)..doc_range.end;
            let counts = |message: &DocId| {
                doc_range.visible_after == 0
                    || self.seqs.get_val(*message) > doc_range.visible_after
            };
            if let Some(message) = messages.find(counts) {
                self.message = message;
                return;
            }
            self.at += 1;
        }
        self.message = TERMINATED;
    }
}

impl DocSet for DocRanges {
    fn advance(&mut self) -> DocId {
        if self.message != TERMINATED {
            self.find(self.message + 1);
        }
        self.message
    }

    fn seek(&mut self, target: DocId) -> DocId {
        if self.message < target {
            self.find(target);
        }
        self.message
    }

    fn doc(&self) -> DocId {
        self.message
    }

    fn size_hint(&self) -> u32 {
        self.length
    }
}

/// The messages of one segment that a [`DocSelector`] selects.
pub(crate) struct Selection<'a> {
    ranges: DocRanges,
    alive: Option<&'a AliveBitSet>,
}

impl<'a> Selection<'a> {
    pub fn new(
        selector: &DocSelector,
        segment: &Segment,
        reader: &'a SegmentReader,
    ) -> tantivy::Result<Self> {
        Ok(Self {
            ranges: DocRanges::new(segment, selector.doc_ranges(segment)?),
            alive: reader.alive_bitset(),
        })
    }

    pub fn is_empty(&self) -> bool {
        self.ranges.length == 0
    }

    /// Returns how many of these messages are selected, and not excluded.
    pub fn count(
        &self,
        mut messages: impl DocSet,
        is_excluded: impl Fn(DocId) -> tantivy::Result<bool>,
    ) -> tantivy::Result<u64> {
        let (mut rest, mut count) = (self.ranges.doc_ranges.as_slice(), 0);
        loop {
            let message = messages.doc();
            rest = &rest[rest.partition_point(|doc_range| doc_range.end <= message)..];
            // `TERMINATED` is beyond all ranges, so the end of `messages` ends the loop here, too.
            let Some(doc_range) = rest.first() else {
                return Ok(count);
            };
            if message < doc_range.start {
                messages.seek(doc_range.start);
                continue;
            }
            let is_visible = doc_range.visible_after == 0
                || self.ranges.seqs.get_val(message) > doc_range.visible_after;
            let is_alive = self.alive.is_none_or(|it| it.is_alive(message));
            count += u64::from(is_visible && is_alive && !is_excluded(message)?);
            messages.advance();
        }
    }
}

/// Selects messages for a [`DocRangeQuery`].
#[derive(Debug)]
pub(crate) enum DocSelector {
    /// The messages of conversations and of their threads: each conversation by its hash, with the
    /// seq after which its own messages are visible. The hashes must be ascending.
    Conversations(Vec<(u64, u64)>),
    /// Single messages by the hash of their conversation. The seqs must be sorted.
    Messages(HashMap<u64, Vec<u64>>),
    /// The messages of a conversation through a seq: its hash, and that seq.
    Through(u64, u64),
    /// All messages of a slot range.
    Slots(SlotRange),
    /// The posts of a slot range: the messages that users publish to their followers.
    Posts(SlotRange),
}

impl DocSelector {
    /// Whether it has the conversation with this hash in its list.
    pub fn names(&self, hash: u64) -> bool {
        match self {
            DocSelector::Conversations(all) => all.binary_search_by_key(&hash, |one| one.0).is_ok(),
            _ => false,
        }
    }

    fn doc_ranges(&self, segment: &Segment) -> tantivy::Result<Vec<DocRange>> {
        let mut doc_ranges = Vec::new();
        match self {
            DocSelector::Conversations(conversations) => {
                for (hash, visible_after) in conversations {
                    let numbers = segment.find(*hash);
                    // Skip a conversation whose highest seq in this segment is not visible.
                    let is_there =
                        |number: &u32| segment.reaches(*number, visible_after.saturating_add(1));
                    let messages = numbers.filter(is_there).map(|it| segment.messages(it));
                    doc_ranges
                        .extend(messages.map(|messages| DocRange::new(messages, *visible_after)));
                    for thread in segment.threads_of(*hash) {
                        // A thread has its own seqs, so its parent's limit does not apply. A listed
                        // thread gets its range and limit from its own item, and ranges must not
                        // overlap.
                        if !self.names(segment.hash_of(thread)) {
                            doc_ranges.push(DocRange::new(segment.messages(thread), 0));
                        }
                    }
                }
            }
            DocSelector::Messages(messages) => {
                for (hash, seqs) in messages {
                    // Most messages are new and have a higher seq than all messages in the segment.
                    let lowest = seqs.first().copied().unwrap_or_default();
                    let is_there = |number: &u32| segment.reaches(*number, lowest);
                    for number in segment.find(*hash).filter(is_there) {
                        let is_one = |seq| seqs.binary_search(&seq).is_ok();
                        doc_ranges.extend(messages_with(segment, number, is_one));
                    }
                }
            }
            DocSelector::Through(hash, last) => {
                for number in segment.find(*hash) {
                    doc_ranges.extend(messages_with(segment, number, |seq| seq <= *last));
                }
            }
            DocSelector::Slots(slots) => {
                doc_ranges.push(DocRange::new(segment.messages_in(slots)?, 0))
            }
            DocSelector::Posts(slots) => {
                let posts = segment.posts_in(segment.messages_in(slots)?);
                doc_ranges.extend(posts.map(|messages| DocRange::new(messages, 0)));
            }
        }
        Ok(doc_ranges)
    }
}

/// Returns the messages of a conversation whose seqs match `is_one`.
fn messages_with(
    segment: &Segment,
    number: u32,
    is_one: impl Fn(u64) -> bool,
) -> impl Iterator<Item = DocRange> {
    let messages = segment.messages(number);
    let messages = messages.filter(move |message| is_one(segment.seqs.get_val(*message)));
    messages.map(|message| DocRange::new(message..message + 1, 0))
}

/// The query for a [`DocSelector`].
#[derive(Clone)]
pub(crate) struct DocRangeQuery {
    pub segments: Arc<Segments>,
    pub selector: Arc<DocSelector>,
}

impl fmt::Debug for DocRangeQuery {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("DocRangeQuery")
            .finish_non_exhaustive()
    }
}

impl Query for DocRangeQuery {
    fn weight(&self, _: EnableScoring<'_>) -> tantivy::Result<Box<dyn Weight>> {
        Ok(Box::new(self.clone()))
    }
}

impl Weight for DocRangeQuery {
    fn scorer(&self, reader: &SegmentReader, _: Score) -> tantivy::Result<Box<dyn Scorer>> {
        let segment = self.segments.get(reader)?;
        let doc_ranges = DocRanges::new(&segment, self.selector.doc_ranges(&segment)?);
        // The score is 0, so a scope does not change the relevance.
        Ok(Box::new(ConstScorer::new(doc_ranges, 0.0)))
    }

    fn explain(&self, _: &SegmentReader, _: DocId) -> tantivy::Result<Explanation> {
        let why = "document ranges have no score".to_owned();
        Err(TantivyError::InvalidArgument(why))
    }
}
