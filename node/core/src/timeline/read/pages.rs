//! Pages of the messages that a member sees, and of the messages that have changed.
//!
//! Bitmaps say which entries a page leaves out. So a page reads only its own messages, and a few
//! records for each 1,024 entries that it covers.
//!
//! A *block* is one such bitmap. *Hidden* entries are those that the user has deleted for
//! themselves. *Unlisted* ones are system messages such as that about an edit, and *trimmed* ones
//! were deleted by the retention. A *revision* is the number of a change in its conversation. An
//! index has each changed message under its last revision, and evicts the oldest.
//!
//! The *hidden history* is the start of a timeline, which the user has hidden as a whole. The
//! *head* is the conversation's record with its last entry and revision. The *cold tier* is an
//! object store with old messages. Reads see no fixed snapshot: commands may be applied between two
//! of them.

use std::ops::ControlFlow;

use carillon_codec::{Decode, Encode};

use super::entries::MESSAGE_OVERHEAD_BYTES;
use super::readers::HiddenMessages;
use crate::ids::{ConversationId, Seq, UserId};
use crate::keys::{ConversationKeys, EntryClass};
use crate::read::{Direction, message};
use crate::records::{ConversationHead, MessageRecord, Record, SEQ_BLOCK, SeqBlock};
use crate::reply::ConversationSummary;
use crate::threads::read::inherited as threads;
use crate::timeline::annotations::Revision;
use crate::view::{ReadView, intact};

/// The minimum number of consecutive entries for which a scan is cheaper than single reads.
const SCAN_ENTRIES_MIN: usize = 8;

/// Where a page starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum PageStart {
    /// Before this position, newest first.
    #[codec(tag = 1)]
    Before(Seq),
    /// After this position, oldest first.
    #[codec(tag = 2)]
    After(Seq),
    /// On both sides of this position, newest first. Up to half of the messages are after it.
    #[codec(tag = 3)]
    Around(Seq),
}

impl PageStart {
    /// The position, without the direction.
    pub fn seq(self) -> Seq {
        let (Self::Before(seq) | Self::After(seq) | Self::Around(seq)) = self;
        seq
    }
}

/// The maximum size of a page. It has at least one message, even if that is larger.
#[derive(Clone, Copy, Debug)]
pub struct PageLimit {
    /// The number of messages.
    pub messages: usize,
    /// Their approximate size when they are encoded, without annotations, in bytes.
    pub bytes: usize,
}

/// A query for one page of messages.
#[derive(Clone, Copy, Debug)]
pub struct PageQuery {
    /// Where it starts.
    pub start: PageStart,
    /// Its maximum size.
    pub limit: PageLimit,
    /// Leave out the entries before this one.
    pub min_seq: Seq,
    /// Leave out deleted messages.
    pub without_deleted: bool,
}

/// A page of messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TimelinePage {
    /// The messages, in the order of the query.
    pub messages: Vec<(Seq, MessageRecord)>,
    /// The first and the last position of the range from which the page has all messages.
    pub covered: Option<(Seq, Seq)>,
    /// The start of the next page; none at the end.
    pub next: Option<PageStart>,
}

/// A page of changed messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// The messages, once each, in the order of their last change.
    pub messages: Vec<(Seq, MessageRecord)>,
    /// The page has all changes through this revision.
    pub revision: Revision,
    /// There are later changes.
    pub more: bool,
}

/// The part of a timeline that one user sees: [`crate::read::Reader::timeline`].
pub struct VisibleTimeline<'a, V> {
    view: &'a V,
    conversation: &'a ConversationId,
    /// It is read before all messages, so they have all changes through its revision.
    head: ConversationHead,
    hidden: HiddenMessages<'a, V>,
    /// The first entry that the user may fetch.
    first_allowed: Seq,
    /// The first entry that pages show: it also follows the hidden history and the trimmed entries.
    first: Seq,
}

impl<'a, V: ReadView> VisibleTimeline<'a, V> {
    pub(crate) fn new(
        view: &'a V,
        conversation: &'a ConversationId,
        head: ConversationHead,
        user: &UserId,
        first_allowed: Seq,
    ) -> Self {
        let hidden = HiddenMessages::of(view, conversation, user);
        let first = first_allowed.max(hidden.begins());
        let first = first.max(head.trimmed_through.next());
        VisibleTimeline {
            view,
            conversation,
            head,
            hidden,
            first_allowed,
            first,
        }
    }

    /// The summary of the conversation, as of [`Self::last_seq`].
    pub fn summary(&self) -> Option<ConversationSummary> {
        threads::summary(self.view, self.conversation, &self.head)
    }

    /// The individually hidden entries, in order, from the newest `blocks_max` blocks that have some.
    pub fn hidden_seqs(&self, blocks_max: usize) -> Vec<Seq> {
        self.hidden.newest(blocks_max)
    }

    /// The first entry that the member sees.
    pub fn first_seq(&self) -> Seq {
        self.first
    }

    /// The last entry of the conversation.
    pub fn last_seq(&self) -> Seq {
        self.head.last_seq
    }

    /// The revision through which all messages that are read from now on have their changes.
    pub fn revision(&self) -> Revision {
        self.head.revision
    }

    /// Whether the member may see an entry, and has not hidden it.
    pub fn is_visible(&mut self, seq: Seq) -> bool {
        seq >= self.first && !self.hidden.contains(seq)
    }

    /// Reads a page, without unlisted and hidden entries.
    pub fn page(&self, query: &PageQuery) -> TimelinePage {
        let (first, last) = (self.first.max(query.min_seq), self.head.last_seq);
        let skipped: &[EntryClass] = if query.without_deleted {
            &[EntryClass::Unlisted, EntryClass::Deleted]
        } else {
            &[EntryClass::Unlisted]
        };
        let through = |seq: Seq, limit| {
            self.walk((first, seq.min(last)), Direction::Backward, skipped, limit)
        };
        let after = |seq: Seq, limit| {
            let from = seq.min(last).next().max(first);
            self.walk((from, last), Direction::Forward, skipped, limit)
        };

        match query.start {
            PageStart::Before(seq) => through(Seq(seq.0.saturating_sub(1)), query.limit),
            PageStart::After(seq) => after(seq, query.limit),
            PageStart::Around(seq) => {
                let half = PageLimit {
                    messages: query.limit.messages / 2,
                    bytes: query.limit.bytes / 2,
                };
                // A limit of 1 leaves the only place to the message at the position, or before it.
                let newer = match half.messages {
                    0 => TimelinePage::default(),
                    _ => after(seq, half),
                };
                let messages = query.limit.messages - newer.messages.len();
                let older = through(seq, PageLimit { messages, ..half });
                let ranges = older.covered.into_iter().chain(newer.covered);
                TimelinePage {
                    messages: newer
                        .messages
                        .into_iter()
                        .rev()
                        .chain(older.messages)
                        .collect(),
                    covered: ranges.reduce(|(first, _), (_, last)| (first, last)),
                    next: older.next,
                }
            }
        }
    }

    /// Reads the entries at distinct positions until the page is full, including hidden ones. Drops the
    /// positions that the user may not fetch, and returns the number of the others that it has passed.
    pub fn select(
        &self,
        seqs: &mut Vec<Seq>,
        limit: PageLimit,
    ) -> (Vec<(Seq, MessageRecord)>, usize) {
        seqs.retain(|seq| (self.first_allowed.max(Seq(1))..=self.head.last_seq).contains(seq));
        entries(self.view, self.conversation, seqs, limit)
    }

    /// Reads one entry after the hidden history.
    pub fn entry(&self, seq: Seq) -> Option<MessageRecord> {
        (seq >= self.first).then(|| message(self.view, self.conversation, seq))?
    }

    /// Reads the messages from `min_seq` on that changed after a revision. None if the revision is
    /// too old, or beyond the last one.
    pub fn changes(&mut self, after: Revision, min_seq: Seq, limit: PageLimit) -> Option<Changes> {
        changes(self.view, self.conversation, after, limit, |seq| {
            seq >= min_seq && self.is_visible(seq)
        })
    }

    /// The newest visible entry through `through` that is no system message. It may be deleted.
    pub fn preview(&mut self, through: Seq) -> Option<(Seq, MessageRecord)> {
        // `last_message` is the newest entry that is no system message. Usually it is the answer,
        // and no bitmap of classes is read.
        let last = self.head.last_message.seq;
        let seq = if last <= through && self.is_visible(last) {
            last
        } else {
            let range = (self.first, last.min(through));
            let skipped = [EntryClass::Unlisted, EntryClass::System];
            self.seqs(range, Direction::Backward, &skipped, 1).pop()?
        };
        Some((seq, message(self.view, self.conversation, seq)?))
    }

    /// The last `limit` messages of users in a range, without hidden and deleted ones, newest first.
    pub(crate) fn newest_messages(&self, (first, last): (Seq, Seq), limit: usize) -> Vec<Seq> {
        let range = (first.max(self.first), last.min(self.head.last_seq));
        self.seqs(range, Direction::Backward, &EntryClass::ALL, limit)
    }

    /// Reads a page from one end of a range.
    fn walk(
        &self,
        (first, last): (Seq, Seq),
        direction: Direction,
        skipped: &[EntryClass],
        limit: PageLimit,
    ) -> TimelinePage {
        // One position more than the limit tells whether a next page exists, and where it starts.
        let seqs = self.seqs((first, last), direction, skipped, limit.messages + 1);
        let (messages, read) = entries(self.view, self.conversation, &seqs, limit);
        let (covered, next) = match (seqs.get(read), direction) {
            (None, _) => ((first, last), None),
            (Some(next), Direction::Forward) => (
                (first, next.previous()),
                Some(PageStart::After(next.previous())),
            ),
            (Some(next), Direction::Backward) => {
                ((next.next(), last), Some(PageStart::Before(next.next())))
            }
        };
        TimelinePage {
            messages,
            covered: (first <= last).then_some(covered),
            next,
        }
    }

    /// At most `limit` positions from one end of a range, without hidden and skipped ones.
    fn seqs(
        &self,
        (first, last): (Seq, Seq),
        direction: Direction,
        skipped: &[EntryClass],
        limit: usize,
    ) -> Vec<Seq> {
        let keys = ConversationKeys::new(self.conversation);
        let in_block = |number: u64| {
            let mut left_out = self.hidden.block(number).unwrap_or_default();
            for class in skipped {
                if let Some(block) = keys.entry_class(*class).get(self.view, number) {
                    left_out.unite(&block);
                }
            }
            let begin = first.0.max(number * SEQ_BLOCK);
            // A block that is left out entirely gives an empty range, which saves the test of each
            // bit.
            let end = if left_out.is_full() {
                begin
            } else {
                last.next().0.min((number + 1) * SEQ_BLOCK)
            };
            (begin..end)
                .map(Seq)
                .filter(move |seq| !left_out.contains(*seq))
        };
        let all = (SeqBlock::of(first)..=SeqBlock::of(last)).flat_map(in_block);
        match direction {
            Direction::Forward => all.take(limit).collect(),
            Direction::Backward => all.rev().take(limit).collect(),
        }
    }
}

fn head(view: &impl ReadView, conversation: &ConversationId) -> ConversationHead {
    let keys = ConversationKeys::new(conversation);
    keys.head().get(view).unwrap_or_default()
}

/// The last revision of a conversation.
pub fn revision(view: &impl ReadView, conversation: &ConversationId) -> Revision {
    head(view, conversation).revision
}

/// Reads the entries at distinct positions, in their order, until the page is full. Leaves out
/// missing ones. Also returns the number of positions that it has passed.
fn entries(
    view: &impl ReadView,
    conversation: &ConversationId,
    seqs: &[Seq],
    limit: PageLimit,
) -> (Vec<(Seq, MessageRecord)>, usize) {
    let keys = ConversationKeys::new(conversation);
    let seqs = &seqs[..seqs.len().min(limit.messages)];
    let (mut messages, mut bytes, mut next) = (Vec::with_capacity(seqs.len()), 0, None);
    for run in seqs.chunk_by(|a, b| a.0.abs_diff(b.0) == 1) {
        let mut add = |seq: Seq, key: &[u8], value: &[u8]| {
            bytes += value.len() + conversation.as_bytes().len() + MESSAGE_OVERHEAD_BYTES;
            // A view is exhausted when the page has needed too much of the cold tier.
            if (bytes > limit.bytes || view.is_exhausted()) && !messages.is_empty() {
                next = Some(seq);
                return ControlFlow::Break(());
            }
            messages.push((seq, intact(key, MessageRecord::decode_slice(value))));
            ControlFlow::Continue(())
        };

        // A run of consecutive positions may ascend or descend.
        let (one, other) = (run[0], run[run.len() - 1]);
        if run.len() >= SCAN_ENTRIES_MIN {
            let range = keys.messages().between(one.min(other), one.max(other));
            let range = range.reversed(one > other);
            range.scan(view, |entry| add(entry.id(), entry.key, entry.value));
        } else {
            _ = run.iter().try_for_each(|seq| {
                let key = keys.messages().key(*seq);
                view.get(&key)
                    .map_or(ControlFlow::Continue(()), |value| add(*seq, &key, &value))
            });
        }
        if next.is_some() {
            break;
        }
    }

    let passed = seqs.iter().take_while(|seq| Some(**seq) != next).count();
    (messages, passed)
}

/// Reads the messages that changed after a revision and that `is_included` accepts. None if the
/// revision is too old, or beyond the last one.
pub fn changes(
    view: &impl ReadView,
    conversation: &ConversationId,
    after: Revision,
    limit: PageLimit,
    mut is_included: impl FnMut(Seq) -> bool,
) -> Option<Changes> {
    let before = head(view, conversation);
    let mut last = before.revision;
    if !(before.evicted_revision..=last).contains(&after) {
        return None;
    }

    // One scan sees one state of the index. It does not end at `last`, because a message that
    // changes meanwhile moves beyond it.
    let (mut seqs, mut revisions) = (Vec::new(), Vec::new());
    if after < last {
        let index = ConversationKeys::new(conversation).revisions();
        index.after(Some(&after)).scan(view, |entry| {
            let (revision, seq) = (entry.id(), entry.record().seq);
            last = last.max(revision);
            if is_included(seq) {
                seqs.push(seq);
                revisions.push(revision);
            }
            if seqs.len() > limit.messages {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        });
    }

    // Read the head again: the index may have evicted changes after `after` before the scan.
    if after < head(view, conversation).evicted_revision {
        return None;
    }
    let (messages, read) = entries(view, conversation, &seqs, limit);
    let next = revisions.get(read);
    Some(Changes {
        messages,
        // The page is complete up to the revision before the first change that it leaves out.
        revision: next.map_or(last, |next| Revision(next.0 - 1)),
        more: next.is_some(),
    })
}
