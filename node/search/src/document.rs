//! Extracts the searchable parts of a message.
//!
//! The indexer passes each entry of a conversation's timeline to [`entry`]. An entry is a message,
//! or a system message about a change, such as an edit or a deletion. System messages are never
//! indexed, but they tell the indexer which earlier message it must read again.

use carillon_core::records::MessageRecord;
use carillon_core::{ConversationId, Seq};
use carillon_proto::v1;
use carillon_proto::v1::attachment::Kind;
use carillon_proto::v1::text_style::Style;
use carillon_search_index::{ContentKind, Document};
use prost::Message as _;

/// What the indexer must do about a timeline entry.
pub(super) enum Entry {
    /// Store the document.
    Put(Document),
    /// Remove the entry: it has no searchable content, or no longer has any.
    Remove,
    /// Index this other entry again, which has changed.
    Changes(Seq),
}

/// Decides what to do about an entry.
pub(super) fn entry(conversation: &ConversationId, seq: Seq, record: &MessageRecord) -> Entry {
    // `countable` means that an entry can count as unread. It is false only for system messages.
    if !record.countable {
        return record
            .changed
            .map_or(Entry::Remove, |changed| Entry::Changes(changed.seq));
    }
    // A deleted message has an empty content. One that cannot be decoded counts as empty, too, so
    // it does not stop the indexer.
    let content = v1::Content::decode(record.content.clone()).unwrap_or_default();
    let mut read = Searchable::default();
    read.content(&content);
    let is_empty = read.texts.is_empty() && read.names.is_empty() && read.has.is_empty();
    if is_empty && content.attributes.is_empty() {
        return Entry::Remove;
    }

    Entry::Put(Document {
        slot: conversation.slot().0,
        conversation: conversation.as_str().to_owned(),
        seq: seq.0,
        sender: record.sender.as_str().to_owned(),
        sent_at_ms: record.at.0,
        text: read.texts.join("\n"),
        file_names: read.names,
        has: read.has,
        attributes: content.attributes.into_iter().collect(),
        // The recipient has shadow-blocked the sender, so only the sender may find it.
        is_withheld: record.is_withheld,
    })
}

/// Whether an entry is a message that has an attribute with one of these names.
pub(super) fn has_attribute(record: &MessageRecord, names: &[&str]) -> bool {
    let has_one = |content: v1::Content| {
        let mut names = names.iter();
        names.any(|name| content.attributes.contains_key(*name))
    };
    record.countable && v1::Content::decode(record.content.clone()).is_ok_and(has_one)
}

/// All readable text of a message. It gives the snippets of search hits, and the work that indexing
/// costs the sender's rate limit.
pub fn text_of(content: &v1::Content) -> String {
    let mut read = Searchable::default();
    read.content(content);
    read.texts.extend(read.names);
    read.texts.join("\n")
}

/// Maximum depth of nested forwarded messages that are read.
/// It equals the gateway's `FORWARDS_DEPTH_MAX`, so it cuts off no message that was accepted there.
const DEPTH_MAX: usize = 3;

/// The searchable parts of a content, collected from its attachments and forwarded messages, too.
#[derive(Default)]
struct Searchable {
    texts: Vec<String>,
    /// The names of attached files.
    names: Vec<String>,
    /// The kinds that filters such as `has:image` find.
    has: Vec<ContentKind>,
    /// The number of forwarded messages around the current content.
    depth: usize,
}

impl Searchable {
    fn text(&mut self, text: &str) {
        if !text.is_empty() {
            self.texts.push(text.to_owned());
        }
    }

    fn file(&mut self, has: ContentKind, media: &Option<v1::Media>) {
        self.has.push(has);
        let name = media.as_ref().map(|media| media.name.as_str());
        let name = name.filter(|name| !name.is_empty());
        self.names.extend(name.map(str::to_owned));
    }

    fn content(&mut self, content: &v1::Content) {
        let is_link = |style: &v1::TextStyle| matches!(style.style, Some(Style::LinkUrl(_)));
        if content.text.contains("://") || content.styles.iter().any(is_link) {
            self.has.push(ContentKind::Link);
        }
        self.text(&content.text);
        for attachment in &content.attachments {
            // The text that clients show if they do not know the kind of attachment.
            self.text(&attachment.fallback);
            attachment
                .kind
                .iter()
                .for_each(|kind| self.attachment(kind));
        }
    }

    fn attachment(&mut self, kind: &Kind) {
        match kind {
            Kind::Image(image) => self.file(ContentKind::Image, &image.media),
            Kind::Audio(audio) => self.file(ContentKind::Audio, &audio.media),
            Kind::Video(video) => self.file(ContentKind::Video, &video.media),
            Kind::File(file) => self.file(ContentKind::File, &file.media),
            Kind::Link(link) => {
                self.has.push(ContentKind::Link);
                self.text(&link.title);
            }
            Kind::Sticker(_) => self.has.push(ContentKind::Sticker),
            Kind::Location(location) => {
                self.has.push(ContentKind::Location);
                self.text(&location.name);
                self.text(&location.address);
            }
            Kind::Contact(contact) => {
                self.has.push(ContentKind::Contact);
                self.text(&contact.name);
            }
            Kind::Forwarded(forwarded) => {
                self.has.push(ContentKind::Forward);
                self.text(&forwarded.title);
                self.depth += 1;
                if self.depth <= DEPTH_MAX {
                    let messages = forwarded.messages.iter();
                    messages
                        .filter_map(|message| message.content.as_ref())
                        .for_each(|content| self.content(content));
                }
                self.depth -= 1;
            }
            // Each reader sees the original as it is now, so the index has only the reposter's words.
            Kind::Repost(_) => {}
            // The server does not read the data of these kinds.
            Kind::Custom(_) | Kind::Encrypted(_) => {}
        }
    }
}
