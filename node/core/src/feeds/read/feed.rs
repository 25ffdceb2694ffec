//! The newest messages of many conversations, ordered by message id and therefore by time.
//!
//! The reader's shard names the conversations ([`feed_sources`]), and their shards have the messages
//! ([`feed`]). Posts and the messages of channels have an index by id, so a page reads only those
//! that it shows, also in the cold tier. Other large groups have a bitmap block for each part of
//! their timeline that has messages, and each reads one message more than it shows.
//!
//! The gateway merges the pages of these shards. A *popular* author has many followers. Their posts
//! are not delivered, so the reader's index does not know their newest post. The *floor* is the id
//! below which the named conversations may not have all posts of the feed.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::ControlFlow;

use carillon_codec::{Decode, Encode};

use crate::error::CommandError;
use crate::groups::read::large_groups::all_groups;
use crate::ids::{ConversationId, MessageId, Seq, TimestampMs, UserId};
use crate::keys::{ConversationKeys, UserKeys};
use crate::kinds;
use crate::read::{Reader, VisibleTimeline, message};
use crate::records::{ConversationHead, MessageRecord, SeqBlock};
use crate::view::ReadView;

/// The conversations with posts that a page of a feed must read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct FeedSources {
    /// The conversations, each once.
    pub conversations: Vec<ConversationId>,
    /// From this id on, all posts that were delivered to the user are in these conversations. With 0,
    /// that holds for all posts.
    pub floor: MessageId,
}

/// The conversations that may have the `limit` newest posts before `before` of a user's feed. With
/// the limit 0, only those whose posts are not delivered: the user's own, and those of popular authors.
pub fn feed_sources(
    view: &impl ReadView,
    user: &UserId,
    before: Option<MessageId>,
    limit: usize,
) -> FeedSources {
    let keys = UserKeys::new(user);
    // The popular authors are read first: one who becomes ordinary meanwhile is in the index by then.
    let mut authors = keys.popular().all().ids(view, usize::MAX);
    authors.push(user.clone());
    let (mut floor, mut left) = (MessageId(0), limit);
    if limit > 0 {
        // The index has each author once, under their newest post. An author with a post on an
        // earlier page may have older ones on this page, so they are included without counting.
        // Each other author adds at least one post, so `limit` of them fill the page.
        let newest_first = keys.newest_posts().all().reversed(true);
        newest_first.scan(view, |entry| {
            let (post, author) = entry.id();
            if left == 0 {
                // This author is left out, so the sources are complete only above this post.
                floor = MessageId(post.0 + 1);
                return ControlFlow::Break(());
            }
            left -= usize::from(before.is_none_or(|before| post < before));
            authors.push(author);
            ControlFlow::Continue(())
        });
    }
    authors.sort_unstable();
    authors.dedup();
    FeedSources {
        conversations: authors.iter().map(ConversationId::posts).collect(),
        floor,
    }
}

/// The channels that a user is in, of any size.
///
/// # Errors
/// [`CommandError::LargeGroupsLimit`].
pub fn channels(view: &impl ReadView, user: &UserId) -> Result<Vec<ConversationId>, CommandError> {
    all_groups(view, UserKeys::new(user).channels())
}

/// A query for one page of a feed.
#[derive(Clone, Copy, Debug)]
pub struct FeedQuery<'a> {
    /// The reader.
    pub user: &'a UserId,
    /// Return only messages before this one; none: start with the newest.
    pub before: Option<MessageId>,
    /// Return only messages from this id on.
    pub floor: MessageId,
    /// The maximum number of messages.
    pub limit: usize,
    /// The size of the contents with which the page ends, in bytes.
    pub bytes_max: usize,
    /// Besides posts, include only channels; otherwise all messages that are in no inbox.
    pub channels_only: bool,
    /// The present time, which tells whether the ban of an author has ended.
    pub now: TimestampMs,
}

/// A page of a feed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeedPage {
    /// The messages, newest first.
    pub messages: Vec<(ConversationId, Seq, MessageRecord)>,
    /// The other messages from the floor on are before this id; none if there are none.
    pub rest_before: Option<MessageId>,
}

/// A message that a page may show: its id, the index of its conversation, and its position.
type Candidate = (MessageId, usize, Seq);

/// The newest candidates so far.
struct Newest {
    oldest_first: BinaryHeap<Reverse<Candidate>>,
    limit: usize,
    /// Candidates before this id are not needed.
    floor: MessageId,
}

impl Newest {
    /// Adds a candidate. Returns `Break` if it and all older ones are not needed.
    fn add(&mut self, candidate: Candidate) -> ControlFlow<()> {
        if candidate.0 < self.floor {
            return ControlFlow::Break(());
        }
        self.oldest_first.push(Reverse(candidate));
        if self.oldest_first.len() > self.limit
            && let Some(Reverse((dropped, ..))) = self.oldest_first.pop()
        {
            // Enough newer candidates exist, so later sources can stop here.
            self.floor = dropped;
        }
        ControlFlow::Continue(())
    }
}

/// Reads a page of messages from these conversations, without hidden and deleted messages. Skips
/// conversations of other kinds, and those that the reader is not in or may not see now.
pub fn feed(view: &impl ReadView, sources: &[ConversationId], query: &FeedQuery<'_>) -> FeedPage {
    let mut newest = Newest {
        oldest_first: BinaryHeap::new(),
        // One more tells where the next page starts.
        limit: query.limit + 1,
        floor: query.floor,
    };

    // Find the ids of the newest messages: in the indexes first, and then in the other large groups.
    let mut groups = Vec::new();
    for (index, id) in sources.iter().enumerate() {
        let keys = ConversationKeys::new(id);
        let head = keys.head().get(view);
        let Some(head) = head.filter(|head| head.last_message_id >= newest.floor) else {
            continue;
        };
        // Without `channels_only`, a channel counts like any group: only with the messages that are
        // in no inbox. Rooms have no bitmaps of these.
        let is_indexed = id.is_posts() || (query.channels_only && head.is_channel);
        if !is_indexed
            && (query.channels_only || !kinds::allows_catch_up(keys.apparent_kind(), &head))
        {
            continue;
        }
        match Source::of(view, id, head, query) {
            Some(source) if is_indexed => source.read_index(index, query.before, &mut newest),
            Some(source) => groups.push((index, BackwardIterator::of(source, query.before))),
            None => {}
        }
    }
    merge_groups(&mut groups, &mut newest);

    // Read these messages, newest first.
    let (mut page, mut bytes) = (FeedPage::default(), 0);
    // The ascending order of `Reverse` is the descending order of the ids.
    let candidates = newest.oldest_first.into_sorted_vec().into_iter();
    // An exhausted view has read enough from the cold tier for one page. If the merge has caused
    // that, the page continues, because a shorter one would not save those reads.
    let was_exhausted = view.is_exhausted();
    for (position, Reverse((message_id, index, seq))) in candidates.enumerate() {
        let is_exhausted = !was_exhausted && view.is_exhausted();
        if is_exhausted || position >= query.limit || bytes >= query.bytes_max {
            // The bound is exclusive, and the next page must begin with this message.
            page.rest_before = Some(MessageId(message_id.0 + 1));
            break;
        }
        // It may have been deleted since the index was read. A *placeholder*, for a message that
        // the cold tier cannot return, only looks deleted and is shown.
        let found = message(view, &sources[index], seq);
        let is_shown =
            |one: &MessageRecord| one.changes().deleted.is_none() || one.is_unavailable();
        if let Some(mut record) = found.filter(is_shown) {
            // The id of a placeholder is only an estimate, so use the one that has ordered the
            // page.
            record.message_id = message_id;
            bytes += record.content.len();
            page.messages.push((sources[index].clone(), seq, record));
        }
    }
    page
}

/// Adds the newest messages of large groups. Each group has the index of its conversation.
fn merge_groups<V: ReadView>(groups: &mut [(usize, BackwardIterator<'_, V>)], newest: &mut Newest) {
    // The heap has the newest remaining message of each group. Once its top is not needed, no other
    // message is.
    let mut next = BinaryHeap::with_capacity(groups.len());
    for (at, (_, group)) in groups.iter_mut().enumerate() {
        next.extend(group.advance().map(|(id, seq)| (id, at, seq)));
    }
    while let Some((id, at, seq)) = next.pop() {
        let (index, group) = &mut groups[at];
        if newest.add((id, *index, seq)).is_break() {
            break;
        }
        next.extend(group.advance().map(|(id, seq)| (id, at, seq)));
    }
}

/// The part of a conversation that the reader can see.
struct Source<'a, V> {
    view: &'a V,
    id: &'a ConversationId,
    timeline: VisibleTimeline<'a, V>,
    /// The last entry to return.
    last: Seq,
}

impl<'a, V: ReadView> Source<'a, V> {
    /// None if the reader is not in the conversation, or may not see it now.
    fn of(
        view: &'a V,
        id: &'a ConversationId,
        head: ConversationHead,
        query: &FeedQuery<'a>,
    ) -> Option<Self> {
        let timeline = Reader::new(view, id, query.user, query.now).followed_timeline(head)?;
        Some(Source {
            view,
            id,
            last: timeline.last_seq(),
            timeline,
        })
    }

    /// Adds the newest messages from the index of a conversation.
    fn read_index(mut self, index: usize, before: Option<MessageId>, newest: &mut Newest) {
        let (view, keys) = (self.view, ConversationKeys::new(self.id));
        let end = before.unwrap_or(MessageId(u64::MAX));
        if newest.floor >= end {
            return;
        }
        let range = keys
            .feed_messages()
            .range((newest.floor, Seq(0)), (end, Seq(0)));
        range.reversed(true).scan(view, |entry| {
            let (id, seq) = entry.id();
            // Ids grow along a timeline. So after an entry that precedes the visible part, all
            // further ones do, too.
            if seq < self.timeline.first_seq() {
                ControlFlow::Break(())
            } else if seq > self.last || !self.timeline.is_visible(seq) {
                ControlFlow::Continue(())
            } else {
                newest.add((id, index, seq))
            }
        });
    }
}

/// Iterates over the messages of a large group that are in no inbox, newest first.
struct BackwardIterator<'a, V> {
    source: Source<'a, V>,
    /// Blocks from this one on were already read.
    blocks_from: u64,
    /// The remaining messages of the current block, in order.
    seqs: Vec<Seq>,
}

impl<'a, V: ReadView> BackwardIterator<'a, V> {
    fn of(mut source: Source<'a, V>, before: Option<MessageId>) -> Self {
        if let Some(before) = before {
            source.last = last_before(
                source.view,
                source.id,
                source.timeline.first_seq(),
                source.last,
                before,
            );
        }
        BackwardIterator {
            blocks_from: SeqBlock::of(source.last) + 1,
            seqs: Vec::new(),
            source,
        }
    }

    /// Reads the next message, and returns its id and its position.
    fn advance(&mut self) -> Option<(MessageId, Seq)> {
        loop {
            let Some(seq) = self.seqs.pop() else {
                self.read_block()?;
                continue;
            };
            let source = &mut self.source;
            if seq < source.timeline.first_seq() {
                return None;
            }
            if seq > source.last || !source.timeline.is_visible(seq) {
                continue;
            }
            if let Some(message) = message(source.view, source.id, seq) {
                return Some((message.message_id, seq));
            }
        }
    }

    /// Reads the previous block; none if there is no more.
    fn read_block(&mut self) -> Option<()> {
        let blocks = ConversationKeys::new(self.source.id).timeline_only();
        let earlier = blocks.range(0, self.blocks_from).reversed(true);
        let (number, block) = earlier.records(self.source.view, 1).pop()?;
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
    // `low` is the first entry that is not older. Entries begin at 1, so this cannot underflow.
    Seq(low - 1)
}
