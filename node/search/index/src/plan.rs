//! Converts the conditions of a query to queries of the index.
//!
//! The index is tantivy, whose queries are trees, too. The *scope* is the messages that the user
//! may search. A *tag* is a term that matches only exactly, such as the sender. The *forms* of a
//! word have its stem, as `invoices` for `invoice`. In scripts without spaces each character is a
//! word, and *whole words* are those that a dictionary finds.
//!
//! Only words have a score. Filters and prefixes have 0, so they do not change the order of hits.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use tantivy::query::doc_predicate_query::{DocPredicateQuery, FunctionPredicate};
use tantivy::query::{
    AllQuery, BooleanQuery, ConstScoreQuery, EmptyQuery, Occur, PhraseQuery, Query, TermQuery,
};
use tantivy::schema::IndexRecordOption;
use tantivy::{DocId, Searcher, SegmentReader, Term};

use crate::doc_ranges::{DocRangeQuery, DocSelector, Selection};
use crate::fields::{Fields, SENT, Tag};
use crate::query::{Condition, Phrase};
use crate::scope::{Exclusions, Scope};
use crate::segment::{Segments, hash};
use crate::stems::Forms;
use crate::values::ValuesQuery;
use crate::words::Word;

/// Maximum number of words that a prefix such as `wor*` matches: the most frequent ones in the
/// scope. Words outside of it must not displace any, or the hits would reveal them.
pub const PREFIX_WORDS_MAX: usize = 128;
/// Number of words with a prefix after which the search checks its time limit.
const WORDS_BETWEEN: u64 = 256;

/// Score of a matching whole word. It outweighs short texts and repeated characters.
const WHOLE_SCORE: f32 = 100.0;
/// Score of a word as it was typed, beyond that of the message's length. It outweighs the other
/// forms of all words of a query.
const EXACT_SCORE: f32 = 100.0;
/// Score of any form of a word.
const FORM_SCORE: f32 = 1.0;

/// The context of one search.
pub(crate) struct Planner<'a> {
    pub fields: Fields,
    pub segments: &'a Arc<Segments>,
    pub searcher: &'a Searcher,
    /// Whether hits are sorted by relevance.
    pub is_scored: bool,
    pub scope: &'a Scope,
    /// The hidden messages of the scope. Their words do not count for a prefix.
    pub exclusions: &'a Exclusions<'a>,
    /// The time limit of the search.
    pub until: Option<Instant>,
    /// False once the time limit has cut off the words of a prefix.
    pub is_complete: Cell<bool>,
    /// Like `is_complete`, for the parts that reach the time limit while the query runs. See
    /// [`ValuesQuery::is_cut_off`].
    pub is_cut_off: Arc<AtomicBool>,
}

type PlanResult = tantivy::Result<Box<dyn Query>>;

impl Planner<'_> {
    /// Returns a query for the messages of the scope that match. It still matches hidden messages:
    /// the caller must check each hit against `exclusions`.
    pub fn plan_in_scope(&self, condition: &Condition) -> PlanResult {
        let mut clauses = vec![(Occur::Must, self.plan(condition)?)];
        if let Some(selector) = &self.scope.selector {
            clauses.push((Occur::Must, self.within(selector.clone())));
        }
        // A withheld message is from a sender whom the recipient has blocked unnoticed. Only that
        // sender may find it.
        if let Some(reader) = &self.scope.reader {
            let withheld = BooleanQuery::new(vec![
                (Occur::Must, self.tag(Tag::Withheld)),
                (Occur::MustNot, self.tag(Tag::Sender(reader))),
            ]);
            clauses.push((Occur::MustNot, Box::new(withheld)));
        }
        Ok(Box::new(BooleanQuery::new(clauses)))
    }

    fn plan(&self, condition: &Condition) -> PlanResult {
        Ok(match condition {
            Condition::All(all) => return self.all(all),
            Condition::Not(_) => return self.all(std::slice::from_ref(condition)),
            Condition::Any(any) => {
                let any = any.iter().map(|condition| self.plan(condition));
                Box::new(BooleanQuery::union(any.collect::<tantivy::Result<_>>()?))
            }
            Condition::Words(phrase) => self.phrase(phrase),
            Condition::Prefix(words) => self.prefix(words)?,
            Condition::From(sender) => self.tag(Tag::Sender(sender)),
            Condition::Has(has) => self.tag(Tag::Has(*has)),
            Condition::Attribute(name, value) => self.tag(Tag::Attribute(name, value)),
            Condition::AttributeWord(attribute, word, forms) => {
                let stems = forms.iter().flat_map(|forms| &forms.stems);
                let stems = stems.map(|stem| Tag::AttributeStem(&attribute.name, stem));
                let any = stems.chain([Tag::AttributeWord(&attribute.name, word)]);
                Box::new(BooleanQuery::union(any.map(|tag| self.tag(tag)).collect()))
            }
            Condition::Values(_, keys) => Box::new(ValuesQuery {
                keys: keys.clone(),
                scope: self.scope.selector.clone().map(|selector| DocRangeQuery {
                    segments: self.segments.clone(),
                    selector,
                }),
                until: self.until,
                is_cut_off: self.is_cut_off.clone(),
            }),
            Condition::In(conversation) => {
                // 0 is the seq after which messages are visible. The scope applies the user's own
                // limit.
                let conversation = (hash(conversation.as_bytes()), 0);
                self.within(Arc::new(DocSelector::Conversations(vec![conversation])))
            }
            Condition::Sent(time) => {
                let time = time.clone();
                let is_then = FunctionPredicate::from(move |reader: &SegmentReader| {
                    let sent = reader.fast_fields().i64(SENT)?.first_or_default_col(0);
                    let time = time.clone();
                    Ok(move |message: DocId| time.contains(&sent.get_val(message)))
                });
                Box::new(DocPredicateQuery::from(is_then))
            }
        })
    }

    /// Returns a query for the selected messages.
    fn within(&self, selector: Arc<DocSelector>) -> Box<dyn Query> {
        Box::new(DocRangeQuery {
            segments: self.segments.clone(),
            selector,
        })
    }

    fn all(&self, all: &[Condition]) -> PlanResult {
        let mut clauses = Vec::with_capacity(all.len() + 1);
        for condition in all {
            clauses.push(match condition {
                Condition::Not(not) => (Occur::MustNot, self.plan(not)?),
                condition => (Occur::Must, self.plan(condition)?),
            });
        }
        // In tantivy, a query with only exclusions matches nothing.
        if !clauses.iter().any(|(occur, _)| *occur == Occur::Must) {
            clauses.push((Occur::Must, Box::new(AllQuery)));
        }
        Ok(Box::new(BooleanQuery::new(clauses)))
    }

    fn phrase(&self, phrase: &Phrase) -> Box<dyn Query> {
        let words: Box<dyn Query> = match phrase.words.as_slice() {
            [word] => self.word_forms(word, phrase.forms.as_ref()),
            words => Box::new(PhraseQuery::new_with_offset(self.terms(words))),
        };
        if !self.is_scored || phrase.whole.is_empty() {
            return words;
        }
        let whole = phrase.whole.iter().map(|word| {
            let found = ConstScoreQuery::new(self.word(word), WHOLE_SCORE);
            (Occur::Should, Box::new(found) as Box<dyn Query>)
        });
        let all = std::iter::once((Occur::Must, words)).chain(whole);
        Box::new(BooleanQuery::new(all.collect()))
    }

    /// Returns a query for a word and its other forms.
    fn word_forms(&self, word: &Word, forms: Option<&Forms>) -> Box<dyn Query> {
        let Some(forms) = forms.filter(|forms| !forms.stems.is_empty()) else {
            return self.word(word);
        };
        let stems = forms.stems.iter().map(|stem| self.tag(Tag::Stem(stem)));
        let stems: Box<dyn Query> = Box::new(BooleanQuery::union(stems.collect()));
        // The word also matches without a stem: with other accents, and before a reindexing.
        let mut any = vec![self.word(word)];
        any.push(Box::new(ConstScoreQuery::new(stems, FORM_SCORE)));
        if self.is_scored {
            // A union adds the scores of its matching parts. So the word is in it twice: with the
            // score of the index, and with this bonus.
            any.push(Box::new(ConstScoreQuery::new(self.word(word), EXACT_SCORE)));
        }
        Box::new(BooleanQuery::union(any))
    }

    fn word(&self, word: &Word) -> Box<dyn Query> {
        let term = self.fields.word(&word.text);
        Box::new(TermQuery::new(term, IndexRecordOption::WithFreqs))
    }

    fn terms(&self, words: &[Word]) -> Vec<(usize, Term)> {
        let term = |word: &Word| (word.position, self.fields.word(&word.text));
        words.iter().map(term).collect()
    }

    fn tag(&self, tag: Tag<'_>) -> Box<dyn Query> {
        let term = TermQuery::new(self.fields.tag(tag), IndexRecordOption::Basic);
        unscored(Box::new(term))
    }

    fn prefix(&self, words: &[Word]) -> PlanResult {
        let Some((last, before)) = words.split_last() else {
            return Ok(Box::new(EmptyQuery));
        };
        let any = self.words_with(&last.text)?;
        if before.is_empty() {
            return Ok(unscored(Box::new(BooleanQuery::new_multiterms_query(any))));
        }
        // A phrase that ends with a prefix: one phrase for each word that completes it.
        let phrases = any.into_iter().map(|word| {
            let mut terms = self.terms(before);
            terms.push((last.position, word));
            Box::new(PhraseQuery::new_with_offset(terms)) as Box<dyn Query>
        });
        Ok(unscored(Box::new(BooleanQuery::union(phrases.collect()))))
    }

    /// Returns the most frequent words with this prefix. It adds up only the most frequent ones of
    /// each segment, so it is approximate beyond [`PREFIX_WORDS_MAX`] words.
    fn words_with(&self, prefix: &str) -> tantivy::Result<Vec<Term>> {
        let mut words: BTreeMap<Vec<u8>, u64> = BTreeMap::new();
        for reader in self.searcher.segment_readers() {
            for (frequency, word) in self.segment_words_with(reader, prefix)? {
                *words.entry(word).or_default() += frequency;
            }
        }
        let mut most = TopWords::default();
        for (word, frequency) in words {
            most.push(frequency, &word);
        }
        let term = |(_, word): (u64, Vec<u8>)| self.fields.word(&String::from_utf8_lossy(&word));
        Ok(most.end().into_iter().map(term).collect())
    }

    /// Returns the most frequent words of one segment with this prefix, and the number of messages
    /// in the scope that have each of them.
    fn segment_words_with(
        &self,
        reader: &SegmentReader,
        prefix: &str,
    ) -> tantivy::Result<Vec<(u64, Vec<u8>)>> {
        let segment = self.segments.get(reader)?;
        let selector = self.scope.selector.as_deref();
        let selection = selector.map(|selector| Selection::new(selector, &segment, reader));
        let selection = selection.transpose()?;
        if selection.as_ref().is_some_and(Selection::is_empty) {
            return Ok(Vec::new());
        }
        let words = reader.inverted_index(self.fields.text())?;
        let from_there = words.terms().range().ge(prefix.as_bytes());
        let mut stream = from_there.into_stream()?;
        let (mut most, mut read) = (TopWords::default(), 0_u64);
        while stream.advance() && stream.key().starts_with(prefix.as_bytes()) {
            let frequency = match &selection {
                None => stream.value().doc_freq.into(),
                Some(selection) => selection.count(
                    words.read_postings_from_terminfo(stream.value(), IndexRecordOption::Basic)?,
                    |message| self.exclusions.has(&segment, message),
                )?,
            };
            if frequency > 0 {
                most.push(frequency, stream.key());
            }
            read += 1;
            if read.is_multiple_of(WORDS_BETWEEN)
                && self.until.is_some_and(|until| Instant::now() > until)
            {
                self.is_complete.set(false);
                break;
            }
        }
        Ok(most.end())
    }
}

/// The [`PREFIX_WORDS_MAX`] most frequent words. The rarest one is first.
#[derive(Default)]
struct TopWords(BinaryHeap<Reverse<(u64, Vec<u8>)>>);

impl TopWords {
    fn push(&mut self, frequency: u64, word: &[u8]) {
        let rarest = self.0.peek().filter(|_| self.0.len() == PREFIX_WORDS_MAX);
        if rarest.is_some_and(|Reverse((rarest, _))| frequency <= *rarest) {
            return;
        }
        if self.0.len() == PREFIX_WORDS_MAX {
            self.0.pop();
        }
        self.0.push(Reverse((frequency, word.to_vec())));
    }

    fn end(self) -> Vec<(u64, Vec<u8>)> {
        let words = self.0.into_iter();
        words.map(|Reverse(word)| word).collect()
    }
}

fn unscored(query: Box<dyn Query>) -> Box<dyn Query> {
    Box::new(ConstScoreQuery::new(query, 0.0))
}
