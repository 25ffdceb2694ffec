//! The entries of a timeline as they are stored.
//!
//! These reads check no access, and include *unlisted* entries, such as the system message about an
//! edit. They serve the cluster itself, the application backend and moderators. Reads for a user go
//! through `Reader`.
//!
//! Old messages may have moved to the cold tier, an object store. These functions find those only
//! if `view` is a `TieredView`.

use std::ops::ControlFlow;

use crate::ids::{ConversationId, Seq};
use crate::keys::ConversationKeys;
use crate::records::{EDITS_MAX, EditRecord, MessageRecord};
use crate::view::ReadView;

/// An upper bound for the protobuf overhead of a message, in bytes: three numbers, and the tags and
/// lengths of four texts, the content and the message itself.
pub(crate) const MESSAGE_OVERHEAD_BYTES: usize = 64;

/// The direction of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Oldest first.
    Forward,
    /// Newest first.
    Backward,
}

/// The messages that a page should contain.
#[derive(Clone, Copy, Debug)]
pub struct MessagesQuery {
    /// The first entry to return, inclusive; 0: the start of the timeline, or its end when reading
    /// backward.
    pub from: Seq,
    /// The last entry to return, inclusive; 0: no bound.
    pub to: Seq,
    /// The direction.
    pub direction: Direction,
    /// The maximum number of entries.
    pub limit: usize,
    /// The maximum size of the encoded messages, in bytes. A page has at least one message.
    pub bytes_max: usize,
    /// The first entry that the reader may see.
    pub visible_from: Seq,
}

/// A page of a timeline.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessagesPage {
    /// The messages, in the requested direction.
    pub messages: Vec<(Seq, MessageRecord)>,
    /// The last entry of the conversation.
    pub last_seq: Seq,
    /// The start of the next page; 0 at the end.
    pub next_seq: Seq,
}

/// Reads consecutive entries of a timeline, including unlisted ones. Empty for an unknown
/// conversation.
pub fn messages_page(
    view: &impl ReadView,
    conversation: &ConversationId,
    query: &MessagesQuery,
) -> MessagesPage {
    let keys = ConversationKeys::new(conversation);
    let head = keys.head().get(view).unwrap_or_default();
    let mut page = MessagesPage {
        last_seq: head.last_seq,
        ..MessagesPage::default()
    };
    let Some((first, last)) = bounds(query, head.last_seq) else {
        return page;
    };

    let range = keys.messages().between(first, last);
    let backward = query.direction == Direction::Backward;
    let mut bytes = 0;
    range.reversed(backward).scan(view, |entry| {
        let seq = entry.id();
        // The stored record lacks the conversation's id, which each encoded message repeats.
        let message_bytes =
            entry.value.len() + conversation.as_bytes().len() + MESSAGE_OVERHEAD_BYTES;
        let full = page.messages.len() >= query.limit || bytes + message_bytes > query.bytes_max;
        if full && !page.messages.is_empty() {
            page.next_seq = seq;
            return ControlFlow::Break(());
        }
        bytes += message_bytes;
        page.messages.push((seq, entry.record()));
        ControlFlow::Continue(())
    });
    page
}

/// The first and last entry that match a query; none if no entry does.
fn bounds(query: &MessagesQuery, last_seq: Seq) -> Option<(Seq, Seq)> {
    let visible = query.visible_from.max(Seq(1));
    let (first, last) = match query.direction {
        Direction::Forward => {
            let to = if query.to == Seq(0) {
                last_seq
            } else {
                query.to
            };
            (query.from, to)
        }
        Direction::Backward => {
            let from = if query.from == Seq(0) {
                last_seq
            } else {
                query.from
            };
            (query.to, from)
        }
    };
    let (first, last) = (first.max(visible), last.min(last_seq));
    (first <= last).then_some((first, last))
}

/// Reads one entry of a timeline.
pub fn message(
    view: &impl ReadView,
    conversation: &ConversationId,
    seq: Seq,
) -> Option<MessageRecord> {
    let keys = ConversationKeys::new(conversation);
    keys.messages().get(view, seq)
}

/// The former contents of an edited message, oldest first. Empty once it is deleted.
pub fn edit_records(
    view: &impl ReadView,
    conversation: &ConversationId,
    seq: Seq,
) -> Vec<EditRecord> {
    let keys = ConversationKeys::new(conversation);
    let former = |edit| keys.edit_records().get(view, (seq, edit));
    // Former contents are numbered from 0 without gaps, so the first missing one is the end.
    (0..EDITS_MAX).map_while(former).collect()
}
