//! The indexed fields of a message. Messages are sorted by slot and conversation, so the messages
//! of a conversation are a range. The cost of a user's search therefore depends on the size of the
//! user's conversations, not on that of the node.
//!
//! This is the schema for tantivy, the search library. It stores no text. A *slot* is the hash
//! value of a conversation's id that selects its shard. A *tag* is a term that matches only
//! exactly. A *fast* field is a column that searches read for each message, to filter or sort. Any
//! change here needs a new `FORMAT` in `writer.rs`.

use tantivy::schema::{
    BytesOptions, Field, IndexRecordOption, NumericOptions, Schema, TextFieldIndexing, TextOptions,
};
use tantivy::tokenizer::TokenizerManager;
use tantivy::{IndexSettings, IndexSortByField, Order, TantivyDocument, Term};

use crate::attributes::AttributeType;
use crate::query::ContentKind;
use crate::stems::Stemmers;
use crate::tokenizer::MessageTokenizer;
use crate::words::words;
use crate::{Definition, Document, SlotRange};

pub(crate) const CONVERSATION_KEY: &str = "conversation";
pub(crate) const SEQ: &str = "seq";
pub(crate) const SENT: &str = "sent";
pub(crate) const VALUES: &str = "values";
const TOKENIZER: &str = "message";

/// Maximum length of a tag in bytes. The rest is cut off, in messages and in queries alike. So two
/// longer values with the same start find each other.
const TAG_BYTES_MAX: usize = 512;

#[derive(Clone, Copy)]
pub(crate) struct Fields {
    /// The words.
    text: Field,
    /// The sender, the kinds of content, the attributes and the stems, each with a letter as prefix.
    tag: Field,
    /// The slot and the conversation.
    conversation_key: Field,
    seq: Field,
    sent: Field,
    /// The keys of the values of declared attributes: those to which the [`Definition`] gives a
    /// type. Each key begins with the attribute's name, so all attributes share this field. The key
    /// of a text only shows that the message has the attribute; its words are tags.
    values: Field,
}

impl Fields {
    pub fn new() -> (Schema, Self) {
        let mut schema = Schema::builder();
        let words = TextFieldIndexing::default()
            .set_tokenizer(TOKENIZER)
            .set_index_option(IndexRecordOption::WithFreqsAndPositions);
        let number = NumericOptions::default().set_fast();
        let fields = Self {
            text: schema.add_text_field("text", TextOptions::default().set_indexing_options(words)),
            tag: schema.add_bytes_field("tag", BytesOptions::default().set_indexed()),
            conversation_key: schema
                .add_bytes_field(CONVERSATION_KEY, BytesOptions::default().set_fast()),
            seq: schema.add_u64_field(SEQ, number.clone()),
            sent: schema.add_i64_field(SENT, number),
            values: schema.add_bytes_field(VALUES, BytesOptions::default().set_fast()),
        };
        (schema.build(), fields)
    }

    pub fn settings() -> IndexSettings {
        IndexSettings {
            sort_by_field: Some(IndexSortByField {
                field: CONVERSATION_KEY.to_owned(),
                order: Order::Asc,
            }),
            // No field is stored, so there is nothing to compress.
            docstore_compress_dedicated_thread: false,
            ..IndexSettings::default()
        }
    }

    pub fn tokenizers() -> TokenizerManager {
        let tokenizers = TokenizerManager::default();
        tokenizers.register(TOKENIZER, MessageTokenizer);
        tokenizers
    }

    pub fn document(&self, document: &Document, definition: &Definition) -> TantivyDocument {
        let mut fields = TantivyDocument::new();
        fields.add_text(self.text, &document.text);
        for name in &document.file_names {
            // Tantivy leaves one position free after each text. A phrase with punctuation skips one,
            // too, so the empty text keeps it from spanning two texts.
            fields.add_text(self.text, "");
            fields.add_text(self.text, name);
        }
        let mut tag = |tag: Tag<'_>| fields.add_bytes(self.tag, &tag.bytes());
        tag(Tag::Sender(&document.sender));
        if document.is_withheld {
            tag(Tag::Withheld);
        }
        document.has.iter().for_each(|has| tag(Tag::Has(*has)));
        // Each attribute can be searched for its exact value, also if it is not declared.
        for (name, value) in &document.attributes {
            tag(Tag::Attribute(name, value));
        }
        let stemmers = Stemmers::new(&definition.languages);
        for text in std::iter::once(&document.text).chain(&document.file_names) {
            stemmers.for_each(text, |stem| tag(Tag::Stem(stem)));
        }
        self.add_declared(&mut fields, document, definition, &stemmers);
        fields.add_bytes(
            self.conversation_key,
            &conversation_key(document.slot, &document.conversation),
        );
        fields.add_u64(self.seq, document.seq);
        fields.add_i64(self.sent, document.sent_at_ms);
        fields
    }

    /// Adds the values of declared attributes. A value of another type is left out.
    fn add_declared(
        &self,
        fields: &mut TantivyDocument,
        document: &Document,
        definition: &Definition,
        stemmers: &Stemmers,
    ) {
        for (name, value) in &document.attributes {
            let Some(attribute) = definition.attributes.get(name) else {
                continue;
            };
            if let Some(key) = attribute.key(value) {
                fields.add_bytes(self.values, &key);
            }
            if attribute.kind == AttributeType::Text {
                for word in words(value) {
                    fields.add_bytes(self.tag, &Tag::AttributeWord(name, &word.text).bytes());
                }
                stemmers.for_each(value, |stem| {
                    fields.add_bytes(self.tag, &Tag::AttributeStem(name, stem).bytes());
                });
            }
        }
    }

    pub fn word(&self, word: &str) -> Term {
        Term::from_field_text(self.text, word)
    }

    pub fn tag(&self, tag: Tag<'_>) -> Term {
        Term::from_field_bytes(self.tag, &tag.bytes())
    }

    pub fn text(&self) -> Field {
        self.text
    }
}

/// A value that is searched exactly.
pub(crate) enum Tag<'a> {
    Sender(&'a str),
    Has(ContentKind),
    Attribute(&'a str, &'a str),
    /// A word of an attribute that is declared as a text.
    AttributeWord(&'a str, &'a str),
    /// The stem of such a word, after its language.
    AttributeStem(&'a str, &'a str),
    /// The stem of a word, after its language.
    Stem(&'a str),
    /// Only the sender may find the message, because the recipient has blocked them unnoticed.
    Withheld,
}

impl Tag<'_> {
    fn bytes(&self) -> Vec<u8> {
        let mut bytes = match self {
            Tag::Sender(sender) => format!("s{sender}"),
            Tag::Has(has) => format!("h{}", has.name()),
            // Names and values may have any character, so only a length separates them.
            Tag::Attribute(name, value) => format!("a{}:{name}{value}", name.len()),
            Tag::AttributeWord(name, word) => format!("t{}:{name}{word}", name.len()),
            Tag::AttributeStem(name, stem) => format!("u{}:{name}{stem}", name.len()),
            Tag::Stem(stem) => format!("f{stem}"),
            Tag::Withheld => "w".to_owned(),
        }
        .into_bytes();
        bytes.truncate(TAG_BYTES_MAX);
        bytes
    }
}

/// Length of the slot in a conversation key, in bytes.
const SLOT_BYTES: usize = 2;

/// The key that sorts the messages. The slot is big-endian, so a range of slots is a range of keys.
fn conversation_key(slot: u16, conversation: &str) -> Vec<u8> {
    let mut conversation_key = slot.to_be_bytes().to_vec();
    conversation_key.extend_from_slice(conversation.as_bytes());
    conversation_key
}

/// Returns the conversation id in a key.
pub(crate) fn conversation_of(conversation_key: &[u8]) -> &[u8] {
    conversation_key.get(SLOT_BYTES..).unwrap_or_default()
}

/// Returns the first key of a slot range, and the first key after it. The latter is `None` if there
/// are no further slots.
pub(crate) fn key_range_of(slots: &SlotRange) -> (Vec<u8>, Option<Vec<u8>>) {
    let after = slots.end().checked_add(1);
    (
        conversation_key(*slots.start(), ""),
        after.map(|after| conversation_key(after, "")),
    )
}
