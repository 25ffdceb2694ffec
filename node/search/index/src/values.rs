//! Reads the values of declared attributes: selects messages by them, and sorts hits.
//!
//! A *segment* is a part of the Tantivy index, and the *scope* is the messages that a search may
//! read. A segment has one sorted dictionary with the keys of all values, and for each message the
//! numbers of its keys. A condition tests the messages of the scope. So its cost does not depend on
//! the values of other conversations.
//!
//! A *declared attribute* is a named value of messages whose type the configuration gives. Its
//! *key* is bytes that sort by name and then by value. A key's *number* is its position in the
//! dictionary. So a range of keys is a range of numbers, and a test compares only integers. A
//! *place* is twice the number plus 1. The even places are for values between two keys, such as the
//! end of a page from another segment.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use tantivy::columnar::{BytesColumn, TermOrdHit};
use tantivy::query::{
    AllScorer, ConstScorer, EmptyScorer, EnableScoring, Explanation, Query, Scorer, Weight,
};
use tantivy::{DocId, DocSet, Score, SegmentReader, TERMINATED, TantivyError};

use crate::attributes::Attribute;
use crate::doc_ranges::DocRangeQuery;
use crate::fields::VALUES;

/// Number of tested messages after which a condition checks the time limit.
const TESTS_BETWEEN: u32 = 1_024;

/// The messages of a segment that have a key in a range.
pub(crate) struct Values {
    column: BytesColumn,
    numbers: Range<u64>,
}

impl Values {
    /// Returns `None` if the segment has no key in the range.
    pub fn open(reader: &SegmentReader, keys: &Range<Vec<u8>>) -> tantivy::Result<Option<Self>> {
        let Some(column) = reader.fast_fields().bytes(VALUES)? else {
            return Ok(None);
        };
        let numbers = locate(&column, &keys.start)?.0..locate(&column, &keys.end)?.0;
        Ok((!numbers.is_empty()).then_some(Self { column, numbers }))
    }

    /// Returns the number of the message's key in the range.
    fn number_of(&self, message: DocId) -> Option<u64> {
        let mut numbers = self.column.term_ords(message);
        numbers.find(|number| self.numbers.contains(number))
    }

    /// Returns the place of the message's value among those of the segment. Places have the order
    /// of the values, and are much cheaper to read.
    pub fn place_of(&self, message: DocId) -> i128 {
        // A query that sorts by an attribute matches only messages that have it, so the default is
        // unused.
        let number = self.number_of(message).unwrap_or(self.numbers.start);
        2 * i128::from(number) + 1
    }

    /// Returns the place of any value. It is even if the value is between those of the segment.
    /// `value` is an *ordinal*: an integer with the order of a number or a time.
    pub fn place_of_value(&self, attribute: &Attribute, value: i128) -> tantivy::Result<i128> {
        let (number, is_there) = locate(&self.column, &attribute.key_of_ordinal(value))?;
        Ok(2 * i128::from(number) + i128::from(is_there))
    }

    /// The inverse of [`Values::place_of`]: the ordinal at an odd place.
    pub fn value_at(&self, place: i128) -> tantivy::Result<i128> {
        let mut key = Vec::new();
        self.column.ord_to_bytes((place / 2) as u64, &mut key)?;
        let missing = || TantivyError::InternalError("an attribute has no value".to_owned());
        Attribute::ordinal_of_key(&key).ok_or_else(missing)
    }
}

/// Returns the number of smaller keys, and whether the dictionary has this one.
fn locate(column: &BytesColumn, key: &[u8]) -> tantivy::Result<(u64, bool)> {
    Ok(match column.dictionary().term_ord_or_next(key)? {
        TermOrdHit::Exact(number) => (number, true),
        // After the last key, the dictionary may return any higher number.
        TermOrdHit::Next(number) => (number.min(column.num_terms() as u64), false),
    })
}

/// The query for the messages with a key in a range.
#[derive(Clone)]
pub(crate) struct ValuesQuery {
    pub keys: Range<Vec<u8>>,
    /// The messages to test; none: all.
    pub scope: Option<DocRangeQuery>,
    /// The time limit of the search.
    pub until: Option<Instant>,
    /// Set when the time limit ends the tests. Later hits may be wrong: a negation would match all
    /// messages that were not tested.
    pub is_cut_off: Arc<AtomicBool>,
}

impl fmt::Debug for ValuesQuery {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("ValuesQuery")
            .finish_non_exhaustive()
    }
}

impl Query for ValuesQuery {
    fn weight(&self, _: EnableScoring<'_>) -> tantivy::Result<Box<dyn Weight>> {
        Ok(Box::new(self.clone()))
    }
}

impl Weight for ValuesQuery {
    fn scorer(&self, reader: &SegmentReader, _: Score) -> tantivy::Result<Box<dyn Scorer>> {
        let Some(values) = Values::open(reader, &self.keys)? else {
            return Ok(Box::new(EmptyScorer));
        };
        let candidates: Box<dyn Scorer> = match &self.scope {
            Some(scope) => scope.scorer(reader, 1.0)?,
            None => Box::new(AllScorer::new(reader.max_doc())),
        };
        let mut matches = Matches {
            message: candidates.doc(),
            candidates,
            values,
            tests: 0,
            until: self.until,
            is_cut_off: self.is_cut_off.clone(),
        };
        matches.find();
        Ok(Box::new(ConstScorer::new(matches, 0.0)))
    }

    fn explain(&self, _: &SegmentReader, _: DocId) -> tantivy::Result<Explanation> {
        let why = "values have no score".to_owned();
        Err(TantivyError::InvalidArgument(why))
    }
}

/// Iterates over the candidates that have one of the values.
struct Matches {
    candidates: Box<dyn Scorer>,
    values: Values,
    /// The current match; `TERMINATED` after the last one, or after the time limit.
    message: DocId,
    tests: u32,
    until: Option<Instant>,
    is_cut_off: Arc<AtomicBool>,
}

impl Matches {
    /// Moves to the first match from the current message on.
    fn find(&mut self) {
        while self.message != TERMINATED {
            self.tests += 1;
            let is_late = |until: Instant| Instant::now() > until;
            if self.tests.is_multiple_of(TESTS_BETWEEN) && self.until.is_some_and(is_late) {
                self.is_cut_off.store(true, Ordering::Relaxed);
                self.message = TERMINATED;
            } else if self.values.number_of(self.message).is_some() {
                return;
            } else {
                self.message = self.candidates.advance();
            }
        }
    }
}

impl DocSet for Matches {
    fn advance(&mut self) -> DocId {
        if self.message != TERMINATED {
            self.message = self.candidates.advance();
            self.find();
        }
        self.message
    }

    fn seek(&mut self, target: DocId) -> DocId {
        if self.message < target {
            self.message = self.candidates.seek(target);
            self.find();
        }
        self.message
    }

    fn doc(&self) -> DocId {
        self.message
    }

    fn size_hint(&self) -> u32 {
        self.candidates.size_hint()
    }
}
