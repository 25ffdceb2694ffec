//! Searches for messages.
//!
//! The [`Planner`] turns the query and its scope into a query of tantivy. [`Search`] then visits the matches
//! in each segment of the index, counts them, and keeps those of the requested page.
//!
//! The *scope* is the messages that the user may search. A *segment* is an immutable part of the
//! index, sorted by conversation. A *number* is the position of a conversation in one segment. Hits
//! are ordered by their *rank*: a value (the score, an attribute's value, or 0), then time, seq and
//! conversation. A *cursor* is the last rank of a page, so each page searches again and keeps the
//! ranks after it.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tantivy::query::{Bm25StatisticsProvider, EnableScoring, Weight};
use tantivy::schema::Field;
use tantivy::{IndexReader, SegmentReader, TERMINATED, Term};
use xxhash_rust::xxh3::xxh3_64;

use crate::SearchError;
use crate::attributes::Attribute;
use crate::cursor::Cursor;
use crate::fields::Fields;
pub use crate::plan::PREFIX_WORDS_MAX;
use crate::plan::Planner;
use crate::query::Query;
use crate::scope::{Exclusions, Scope};
use crate::segment::{Segment, Segments};
use crate::top::Top;
use crate::values::Values;

/// Maximum number of hits on a page.
pub const HITS_MAX: usize = 200;
/// Maximum length of [`SearchResults::conversations`].
pub const TOP_CONVERSATIONS_MAX: usize = 100;
/// Number of visited matches, including those that are no hits, between checks of the time limit.
const HITS_BETWEEN: u64 = 1_024;

/// A searchable snapshot of the index at the last commit. Cheap to clone.
#[derive(Clone)]
pub struct Index {
    pub(crate) reader: IndexReader,
    pub(crate) segments: Arc<Segments>,
    pub(crate) fields: Fields,
}

/// The order of hits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    /// The newest message first.
    #[default]
    Newest,
    /// The most relevant message first: messages with more of the query's words, and short ones. In
    /// scripts without spaces, messages that have the search text as a whole word come before the
    /// others.
    Relevant,
    /// The lowest value of the query's attribute first, and of equal values the oldest message.
    Ascending,
    /// The reverse of [`Order::Ascending`]. Each of the two accepts the other's [`Hit::after`].
    Descending,
}

/// The requested page of hits.
#[derive(Clone, Debug)]
pub struct Page {
    /// The order of hits. It must be the same for all pages.
    pub order: Order,
    /// Maximum number of hits, at most [`HITS_MAX`].
    pub limit: usize,
    /// [`SearchResults::next`] of the previous page.
    pub after: Option<String>,
    /// Maximum length of [`SearchResults::conversations`], at most [`TOP_CONVERSATIONS_MAX`].
    pub conversations: usize,
    /// Approximate time limit of the search.
    pub time_max: Duration,
}

impl Default for Page {
    fn default() -> Self {
        Self {
            order: Order::Newest,
            limit: 20,
            after: None,
            conversations: 0,
            time_max: Duration::from_secs(2),
        }
    }
}

/// A message that matches the query.
#[derive(Clone, Debug, PartialEq)]
pub struct Hit {
    /// The id of the conversation.
    pub conversation: String,
    /// The message's seq in the conversation.
    pub seq: u64,
    /// The time at which the message was sent, in milliseconds since 1970.
    pub sent_at_ms: i64,
    /// The relevance of the message, or 0 if hits are not sorted by it.
    pub score: f32,
    /// The number that sorts the hits before their time does: see [`Query::is_in_order`].
    pub value: i128,
    /// Higher for an earlier hit. It is the same in every node's index.
    pub key: Vec<u8>,
    /// [`Page::after`] for a page that starts after this hit. It is valid in every node's index.
    pub after: String,
}

/// A page of hits.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SearchResults {
    /// The hits in the requested order.
    pub hits: Vec<Hit>,
    /// [`Page::after`] of the next page, or `None` after the last page.
    pub next: Option<String>,
    /// The total number of hits on all pages.
    pub total: u64,
    /// The conversations with the most hits, and the number of hits in each.
    pub conversations: Vec<(String, u64)>,
    /// Whether the search finished within its time limit. If not, `total` is a lower bound, and
    /// hits may be missing on the page. Later pages do not return missed hits before the cursor.
    pub is_complete: bool,
}

impl Index {
    /// Returns the number of messages in the index.
    pub fn messages(&self) -> u64 {
        self.reader.searcher().num_docs()
    }

    /// Searches for messages.
    ///
    /// # Errors
    /// [`SearchError::Cursor`] and [`SearchError::Failed`].
    pub fn search(
        &self,
        query: &Query,
        scope: &Scope,
        page: &Page,
    ) -> Result<SearchResults, SearchError> {
        let searcher = self.reader.searcher();
        let after = page.after.as_deref().map(Cursor::decode).transpose()?;
        let is_scored = page.order == Order::Relevant;
        let is_ascending = page.order == Order::Ascending;
        let is_by_attribute = is_ascending || page.order == Order::Descending;
        // `query.0` is the condition, and `query.1` the attribute that the query sorts by.
        let sorted_by = query.1.clone().filter(|_| is_by_attribute);

        // A cursor is valid only for the same order: 0 by time, 1 by relevance, or a hash of the attribute.
        // Setting a bit keeps that hash from being 0 or 1.
        let order = match &sorted_by {
            Some(attribute) => xxh3_64(&attribute.keys().start) as u32 | 2,
            None => u32::from(is_scored),
        };
        if after.as_ref().is_some_and(|after| after.order != order) {
            return Err(SearchError::Cursor);
        }

        let exclusions = Exclusions {
            scope,
            until: Instant::now().checked_add(page.time_max),
            is_cut_off: Arc::default(),
            checked: RefCell::default(),
        };
        let planner = Planner {
            fields: self.fields,
            segments: &self.segments,
            searcher: &searcher,
            is_scored,
            scope,
            exclusions: &exclusions,
            until: exclusions.until,
            // The planner clears this if it runs out of time while it reads the words of a prefix.
            is_complete: Cell::new(true),
            // Set if the time limit ends a test of messages. Unlike above, later matches may then
            // be wrong, so the visits stop.
            is_cut_off: exclusions.is_cut_off.clone(),
        };
        let weight = planner.plan_in_scope(&query.0)?.weight(if is_scored {
            EnableScoring::enabled_from_statistics_provider(&FixedStatistics, &searcher)
        } else {
            EnableScoring::disabled_from_searcher(&searcher)
        })?;

        // One hit beyond the limit shows whether there is a next page.
        let limit = page.limit.clamp(1, HITS_MAX);
        let mut search = Search {
            exclusions: &exclusions,
            is_scored,
            is_ascending,
            sorted_by,
            order,
            until: planner.until,
            is_cut_off: planner.is_cut_off.clone(),
            top: Top::new(limit + 1, after.map(|after| after.last), is_ascending),
            visited: 0,
            total: 0,
            counts: (page.conversations > 0).then(HashMap::new),
            is_complete: planner.is_complete.get(),
        };

        let mut segments = Vec::new();
        for reader in searcher.segment_readers() {
            segments.push(self.segments.get(reader)?);
            search.visit_in_order(&*weight, reader, &segments)?;
        }
        let conversations = page.conversations.min(TOP_CONVERSATIONS_MAX);
        search.end(limit, conversations, &segments)
    }
}

/// The state of a search.
struct Search<'a> {
    exclusions: &'a Exclusions<'a>,
    is_scored: bool,
    is_ascending: bool,
    sorted_by: Option<Attribute>,
    /// See [`Cursor::order`].
    order: u32,
    until: Option<Instant>,
    /// Whether the time limit has ended a condition on values, or the checks of the scope.
    is_cut_off: Arc<AtomicBool>,
    top: Top,
    /// The number of matching messages, with those that are left out.
    visited: u64,
    total: u64,
    /// For each conversation, by its hash: the number of hits, a segment with the conversation, and
    /// its number there. A number differs among segments, and the hash saves reading each id.
    counts: Option<HashMap<u64, (u64, usize, u32)>>,
    is_complete: bool,
}

/// Resolution of scores: a rank has its score as a whole number of these parts. Smaller differences
/// are rounding errors.
const SCORE_PARTS: f32 = 256.0;

impl Search<'_> {
    /// Searches the last of `segments`. To sort by an attribute, it first ranks the segment's hits by their
    /// *places*: numbers with the order of the values, which are cheaper to read. It then reads the values of
    /// only the first hits.
    fn visit_in_order(
        &mut self,
        weight: &dyn Weight,
        reader: &SegmentReader,
        segments: &[Arc<Segment>],
    ) -> tantivy::Result<()> {
        let Some(attribute) = &self.sorted_by else {
            return self.visit(weight, reader, segments, None);
        };
        let Some(values) = Values::open(reader, &attribute.keys())? else {
            // The query demands the attribute, so a segment without it has no hits.
            return Ok(());
        };
        // Places are valid only in this segment. So collect its hits separately, with the cursor as
        // a place, and then add them to the page by their values.
        // The cursor's value may be missing in this segment. It then gets a place between those of
        // its neighbours, which no hit has.
        let place_of = |value| values.place_of_value(attribute, value);
        let by_place = self.top.converted(place_of)?;
        let by_value = std::mem::replace(&mut self.top, by_place);
        self.visit(weight, reader, segments, Some(&values))?;
        for rank in std::mem::replace(&mut self.top, by_value).end() {
            let numbers = (values.value_at(rank.value)?, rank.sent_at_ms, rank.seq);
            self.top
                .push(numbers, || tantivy::Result::Ok(rank.conversation))?;
        }
        Ok(())
    }

    /// Collects the hits of the last of `segments`; with `values`, by their places.
    fn visit(
        &mut self,
        weight: &dyn Weight,
        reader: &SegmentReader,
        segments: &[Arc<Segment>],
        values: Option<&Values>,
    ) -> tantivy::Result<()> {
        let at = segments.len() - 1;
        let segment = &segments[at];
        let alive = reader.alive_bitset();
        let mut matches = weight.scorer(reader, 1.0)?;
        // The conversation of the last hit, its messages, and its number of hits. The hits of a
        // conversation are consecutive.
        let (mut number, mut messages, mut count) = (0, 0..0, 0);
        let mut message = matches.doc();
        // After a cut-off, further matches may be wrong: a negation would match the untested
        // messages. A message that is not alive was removed from the index.
        while message != TERMINATED && !self.is_cut_off.load(Ordering::Relaxed) {
            if alive.is_none_or(|alive| alive.is_alive(message))
                && !self.exclusions.has(segment, message)?
            {
                if !messages.contains(&message) {
                    self.count(at, segment, number, count);
                    number = segment.number_of(message);
                    (messages, count) = (segment.messages(number), 0);
                }
                count += 1;
                self.total += 1;
                let value = match values {
                    Some(values) => values.place_of(message),
                    None if self.is_scored => i128::from((matches.score() * SCORE_PARTS) as u32),
                    None => 0,
                };
                let sent_at_ms = segment.sent.get_val(message);
                let rank = (value, sent_at_ms, segment.seqs.get_val(message));
                self.top.push(rank, || segment.conversation(number))?;
            }
            self.visited += 1;
            // This ends only the segment. Each further one still gets up to `HITS_BETWEEN` visits.
            if self.visited.is_multiple_of(HITS_BETWEEN) && self.is_timed_out() {
                break;
            }
            message = matches.advance();
        }
        self.count(at, segment, number, count);
        Ok(())
    }

    /// Adds `more` hits to the conversation with this `number` in the segment at index `at`.
    fn count(&mut self, at: usize, segment: &Segment, number: u32, more: u64) {
        let Some(counts) = self.counts.as_mut().filter(|_| more > 0) else {
            return;
        };
        match counts.entry(segment.hash_of(number)) {
            Entry::Occupied(mut entry) => entry.get_mut().0 += more,
            Entry::Vacant(entry) => _ = entry.insert((more, at, number)),
        }
    }

    fn is_timed_out(&mut self) -> bool {
        let is_timed_out = self.until.is_some_and(|until| Instant::now() > until);
        self.is_complete &= !is_timed_out;
        is_timed_out
    }

    /// Builds the page. `segments` must have the order of the visits, because `counts` has indexes
    /// into it.
    fn end(
        self,
        limit: usize,
        conversations: usize,
        segments: &[Arc<Segment>],
    ) -> Result<SearchResults, SearchError> {
        let mut ranks = self.top.end();
        let has_more = ranks.len() > limit;
        ranks.truncate(limit);
        let last = ranks.last().filter(|_| has_more).cloned();
        let (is_scored, is_ascending, order) = (self.is_scored, self.is_ascending, self.order);
        let cursor = |last| Cursor { last, order };
        let next = last.map(|last| cursor(last).encode());

        let mut counts: Vec<_> = self.counts.unwrap_or_default().into_values().collect();
        counts.sort_unstable_by(|one, other| other.cmp(one));
        counts.truncate(conversations);
        let named = |(count, at, number): (u64, usize, u32)| {
            let id = segments[at].conversation(number)?;
            Ok((id, count))
        };
        let conversations = counts
            .into_iter()
            .map(named)
            .collect::<tantivy::Result<_>>()?;

        Ok(SearchResults {
            hits: ranks
                .into_iter()
                .map(|rank| Hit {
                    after: cursor(rank.clone()).encode(),
                    key: rank.key(is_ascending),
                    conversation: rank.conversation,
                    seq: rank.seq,
                    sent_at_ms: rank.sent_at_ms,
                    score: if is_scored {
                        rank.value as f32 / SCORE_PARTS
                    } else {
                        0.0
                    },
                    value: rank.value,
                })
                .collect(),
            next,
            total: self.total,
            conversations,
            is_complete: self.is_complete && !self.is_cut_off.load(Ordering::Relaxed),
        })
    }
}

/// The statistics for scores: the same for each word. True frequencies would tell a user, through
/// the order of hits, which words other users have written. They would also differ among nodes, and
/// change between two pages.
struct FixedStatistics;

/// Assumed number of words in a message.
const WORDS_USUAL: u64 = 10;
/// Assumed number of messages, of which one has the word.
const MESSAGES_ASSUMED: u64 = 100;

impl Bm25StatisticsProvider for FixedStatistics {
    fn total_num_tokens(&self, _: Field) -> tantivy::Result<u64> {
        Ok(MESSAGES_ASSUMED * WORDS_USUAL)
    }

    fn total_num_docs(&self) -> tantivy::Result<u64> {
        Ok(MESSAGES_ASSUMED)
    }

    fn doc_freq(&self, _: &Term) -> tantivy::Result<u64> {
        Ok(1)
    }
}
