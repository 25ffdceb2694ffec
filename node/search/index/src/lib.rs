//! The full-text index of a node's messages.
//!
//! The index is derived data: if it is lost, the node reads the timelines again. It stores the
//! positions of words and the values of attributes, but no texts. Callers read the messages of the hits
//! and omit those that no longer exist.
//!
//! [`open`] returns the only [`Writer`], and an [`Index`] for any number of searches. Invariant: a
//! commit stores the messages and the caller's watermark atomically.
//!
//! The *watermark* is bytes in which the caller records how far it has indexed. After a crash it
//! continues from there. A *timeline* is the list of a conversation's messages, numbered by *seq*.
//! A *slot* is the hash value of a conversation's id that selects its shard.

mod attributes;
mod calendar;
mod cursor;
mod definition;
mod directory;
mod doc_ranges;
mod fields;
mod filter;
mod highlight;
mod letters;
mod open;
mod parse;
mod parse_attribute;
mod plan;
mod query;
mod scope;
mod search;
mod segment;
mod stems;
mod tokenizer;
mod top;
mod values;
mod word_segmenter;
mod words;
mod writer;

use std::ops::RangeInclusive;

pub use self::attributes::{Attribute, AttributeType, Attributes, KEYWORD_BYTES_MAX};
pub use self::calendar::Calendar;
pub use self::definition::{Definition, Part};
pub use self::filter::{Comparison, Filter};
pub use self::highlight::Snippet;
pub use self::open::{OpenIndex, Options, open};
pub use self::parse::QueryInput;
pub use self::query::{
    ContentKind, FILTER_DEPTH_MAX, FILTER_PARTS_MAX, PREFIX_CHARACTERS_MIN, QUERY_CHARACTERS_MAX,
    QUERY_DEPTH_MAX, QUERY_WORDS_MAX, Query, QueryError, QueryLimitError,
};
pub use self::scope::{Scope, Visible};
pub use self::search::{
    HITS_MAX, Hit, Index, Order, PREFIX_WORDS_MAX, Page, SearchResults, TOP_CONVERSATIONS_MAX,
};
pub use self::stems::Language;
pub use self::words::{WORD_BYTES_MAX, Word, words};
pub use self::writer::{Compaction, Writer};

/// A range of consecutive slots.
pub type SlotRange = RangeInclusive<u16>;

/// The searchable parts of a message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Document {
    /// The slot of its conversation.
    pub slot: u16,
    /// The id of the conversation.
    pub conversation: String,
    /// The message's seq in the conversation.
    pub seq: u64,
    /// The id of the sender.
    pub sender: String,
    /// The time at which the message was sent, in milliseconds since 1970.
    pub sent_at_ms: i64,
    /// All readable text of the message: its text, a caption, a forwarded text.
    pub text: String,
    /// The names of the attached files.
    pub file_names: Vec<String>,
    /// The kinds of content other than text.
    pub has: Vec<ContentKind>,
    /// Names and values, searched with `attr:name=value`. Those that the [`Definition`] declares
    /// are also indexed by their type.
    pub attributes: Vec<(String, String)>,
    /// Of all users only its sender may find it, because the recipient has blocked them unnoticed.
    /// See [`Scope::for_reader`].
    pub is_withheld: bool,
}

/// Why an operation on the index failed.
#[derive(Debug, thiserror::Error)]
pub enum SearchError {
    /// This process or another one has the index open.
    #[error("the search index is already open")]
    Busy,
    /// The disk failed. After a failed write, drop the [`Writer`] and open the index again.
    #[error("the search index failed: {0}")]
    Failed(#[from] tantivy::TantivyError),
    /// The directory cannot be created or emptied.
    #[error("cannot prepare the directory of the search index: {0}")]
    Directory(#[from] std::io::Error),
    /// [`Page::after`] is no value of [`SearchResults::next`], or belongs to another query.
    #[error("the page token belongs to another search; start again without it")]
    Cursor,
}
