//! The newest messages of many channels or other large groups, ordered by message id and therefore
//! by time.
//!
//! A large group has a bitmap block for each part of its timeline that has messages. So system
//! messages cost nothing, and each channel reads only one message more than it shows.

use std::collections::BinaryHeap;

use super::{HiddenMessages, Membership, membership, message, visible_from};
use crate::ids::{ConversationId, MessageId, Seq, UserId};
use crate::keys::ConversationKeys;
use crate::records::{ConversationKind, MessageRecord, SeqBlock};
use crate::view::ReadView;

/// A query for one page of a feed.
#[derive(Clone, Copy, Debug)]
pub struct FeedQuery<'a> {
    /// The reader.
    pub user: &'a UserId,
    /// Return only messages before this one; none: start with the newest.
    pub before: Option<MessageId>,
    /// The maximum number of messages.
    pub limit: usize,
    /// The maximum size of the contents, in bytes. A page has at least one message.
    pub bytes_max: usize,
    /// Include only channels; otherwise all large groups except rooms.
    pub channels_only: bool,
}

/// A page of a feed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeedPage {
    /// The messages, newest first.
    pub messages: Vec<(ConversationId, Seq, MessageRecord)>,
    /// True if there are older messages.
    pub more: bool,
}

/// Reads a page of messages from these channels, without hidden and deleted messages. Skips
/// conversations of other kinds, and those that the reader is not in.
pub fn feed(view: &impl ReadView, channels: &[ConversationId], query: &FeedQuery<'_>) -> FeedPage {
    let channels = channels.iter();
    let mut channels: Vec<_> = channels
        .filter_map(|channel| BackwardIterator::of(view, channel, query))
        .collect();
    // The id of the next message of each channel. The message itself is in
    // `BackwardIterator::next`.
    let mut newest = BinaryHeap::with_capacity(channels.len());
    for (index, channel) in channels.iter_mut().enumerate() {
        newest.extend(channel.advance().map(|id| (id, index)));
    }
    let mut page = FeedPage::default();
    let mut bytes = 0;
    while let Some((_, index)) = newest.pop() {
        let channel = &mut channels[index];
        let Some((seq, message)) = channel.next.take() else {
            continue;
        };
        bytes += message.content.len();
        let is_full = page.messages.len() >= query.limit || bytes > query.bytes_max;
        if is_full && !page.messages.is_empty() {
            page.more = true;
            break;
        }
        let id = channel.id.clone();
        page.messages.push((id, seq, message));
        newest.extend(channel.advance().map(|id| (id, index)));
    }
    page
}

/// Iterates over the messages of one channel that the reader can see, newest first.
struct BackwardIterator<'a, V> {
    view: &'a V,
    id: &'a ConversationId,
    hidden: HiddenMessages<'a, V>,
    /// The first entry that the reader can see.
    first: Seq,
    /// The last entry to return.
    last: Seq,
    /// Blocks from this one on were already read.
    blocks_from: u64,
    /// The remaining messages of the current block, in order.
    seqs: Vec<Seq>,
    next: Option<(Seq, MessageRecord)>,
}

impl<'a, V: ReadView> BackwardIterator<'a, V> {
    /// None if the conversation is of another kind, or the reader is not in it.
    fn of(view: &'a V, id: &'a ConversationId, query: &FeedQuery<'_>) -> Option<Self> {
        let keys = ConversationKeys::new(id);
        let info = keys.info().get(view)?;
        let head = keys.head().get(view)?;
        let Membership::Member(member) = membership(view, id, query.user) else {
            return None;
        };
        let is_included = if query.channels_only {
            info.kind == ConversationKind::Channel
        } else {
            !head.is_room
        };
        if !is_included {
            return None;
        }
        let hidden = HiddenMessages::of(view, id, query.user);
        let first = visible_from(view, id, &member).max(hidden.begins());
        let first = first.max(head.trimmed_through.next());
        let last = match query.before {
            None => head.last_seq,
            Some(before) => last_before(view, id, first, head.last_seq, before),
        };
        Some(BackwardIterator {
            view,
            id,
            hidden,
            first,
            last,
            blocks_from: SeqBlock::of(last) + 1,
            seqs: Vec::new(),
            next: None,
        })
    }

    /// Reads the next message and returns its id.
    fn advance(&mut self) -> Option<MessageId> {
        loop {
            let Some(seq) = self.seqs.pop() else {
                self.read_block()?;
                continue;
            };
            if seq > self.last || self.hidden.contains(seq) {
                continue;
            }
            if seq < self.first {
                return None;
            }
            if let Some(message) = message(self.view, self.id, seq) {
                let id = message.message_id;
                self.next = Some((seq, message));
                return Some(id);
            }
        }
    }

    /// Reads the previous block; none if there is no more.
    fn read_block(&mut self) -> Option<()> {
        let blocks = ConversationKeys::new(self.id).timeline_only();
        let earlier = blocks.range(0, self.blocks_from).reversed(true);
        let (number, block) = earlier.records(self.view, 1).pop()?;
        self.blocks_from = number;
        self.seqs = block.seqs(number);
        Some(())
    }
}

/// The last entry from `first` to `last` that is older than the message `before`, which may be in
/// another conversation. The position before `first` if there is none. Uses a binary search,
/// because message ids grow along a timeline.
fn last_before(
    view: &impl ReadView,
    id: &ConversationId,
    first: Seq,
    last: Seq,
    before: MessageId,
) -> Seq {
    let (mut low, mut high) = (first.0, last.0 + 1);
    while low < high {
        let middle = low + (high - low) / 2;
        // A missing message was trimmed, so it is older than all remaining ones.
        let is_before =
            message(view, id, Seq(middle)).is_none_or(|message| message.message_id < before);
        if is_before {
            low = middle + 1
        } else {
            high = middle
        }
    }
    Seq(low - 1)
}
