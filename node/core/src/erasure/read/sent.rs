//! Finds all messages, reactions and texts of some users. Without the footprint index, it reads each
//! timeline whose head says that one of them may have written there.
//!
//! The erasure of users then calls this for each *slot*, the hash of a conversation's id, and removes
//! each find with a command. Erased entries are not found again, so the erasure ends. The *head* is
//! a conversation's summary record. An entry that is not `countable` is a system message.

use std::ops::ControlFlow;

use super::outside_timelines::authors_of_texts;
use crate::contacts::consent::RecordOwner;
use crate::ids::{ConversationId, Seq, Slot, SlotRange, UserId};
use crate::keys::ConversationKeys;
use crate::moderation::reports::ReportId;
use crate::read::{annotations, own_reactions};
use crate::records::{ConversationHead, MessageRecord};
use crate::tiers::read::conversations;
use crate::timeline::annotations::Revision;
use crate::timeline::system_message::without_texts;
use crate::view::ReadView;

/// The maximum number of conversations that one page reads.
const CONVERSATIONS_MAX: usize = 256;
/// The maximum number of entries that one page reads, so that other work does not wait long.
const ENTRIES_MAX: u64 = 1_024;
/// The maximum size of these entries, in bytes, which limits the reads from the cold tier.
const BYTES_MAX: usize = 512 << 10;
/// The number of reactions at which a page ends. Each needs a command.
const REACTED_MAX: usize = 1_024;

/// A page of the messages of some senders. Each item names its sender.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessagesBySenderPage {
    /// Their messages that have content.
    pub messages: Vec<(UserId, (ConversationId, Seq))>,
    /// The other messages to which a sender has reacted.
    pub reacted: Vec<(UserId, (ConversationId, Seq))>,
    /// The system messages with a text of a sender, and without a seq the conversations whose info
    /// or rating has one.
    pub texts: Vec<(UserId, (ConversationId, Option<Seq>))>,
    /// Some or all owners of consent records that name a sender.
    pub record_owners: Vec<(UserId, RecordOwner)>,
    /// Some or all reports that have data of a sender.
    pub reports: Vec<(UserId, ReportId)>,
    /// The number of entries that were read.
    pub entries: u64,
    /// Their size, in bytes.
    bytes: usize,
    /// The start of the next page; none at the end.
    pub next: Option<(ConversationId, Seq)>,
}

/// Finds the messages of `senders` in the conversations of a slot, starting at `from`.
pub fn messages_by_sender(
    view: &impl ReadView,
    slot: Slot,
    senders: &[UserId],
    from: Option<&(ConversationId, Seq)>,
) -> MessagesBySenderPage {
    let slots = SlotRange {
        first: slot,
        last: slot,
    };
    let resumed = from.map(|(conversation, _)| conversation);
    // `others` begins after the resumed conversation, so the loop puts that one first.
    let others = conversations(view, slots, resumed, CONVERSATIONS_MAX);
    let is_all = others.len() < CONVERSATIONS_MAX;

    let mut page = MessagesBySenderPage::default();
    let mut last = None;
    for conversation in resumed.cloned().into_iter().chain(others) {
        let next = match from {
            Some((resumed, seq)) if *resumed == conversation => *seq,
            _ => Seq(1),
        };
        let mut senders = possible_senders(&conversation, senders);
        let keys = ConversationKeys::new(&conversation);
        let head = keys.head().get(view).unwrap_or_default();

        // Only the first page of a conversation reports its info and rating.
        if next == Seq(1) && !senders.is_empty() {
            let authors = authors_of_texts(view, &conversation, &senders);
            page.texts
                .extend(authors.map(|user| (user.clone(), (conversation.clone(), None))));
        }

        // The head has a filter of all writers and reactors. It errs only by including too many.
        senders.retain(|user| head.may_have_writer(user));
        page.scan(view, &conversation, &head, (next, head.last_seq), &senders);
        if page.next.is_some() {
            return page;
        }
        last = Some((conversation, next.max(head.last_seq.next())));
    }

    // If more conversations may follow, the next page resumes behind the last entry that was read.
    page.next = last.filter(|_| !is_all);
    page
}

/// Those of `senders` who may have written in a conversation. A direct one names its two users.
fn possible_senders<'a>(conversation: &ConversationId, senders: &'a [UserId]) -> Vec<&'a UserId> {
    let pair = conversation.direct_pair();
    let may_write = |user: &&UserId| {
        pair.as_ref()
            .is_none_or(|(one, other)| one == *user || other == *user)
    };
    senders.iter().filter(may_write).collect()
}

impl MessagesBySenderPage {
    /// Adds what `senders` have left in a range of entries. Sets `next` if the page is full before its end.
    pub(super) fn scan(
        &mut self,
        view: &impl ReadView,
        conversation: &ConversationId,
        head: &ConversationHead,
        (first, last): (Seq, Seq),
        senders: &[&UserId],
    ) {
        let (first, last) = (first.max(Seq(1)), last.min(head.last_seq));
        if senders.is_empty() || first > last {
            return;
        }
        let entries = ConversationKeys::new(conversation).messages();
        entries.between(first, last).scan(view, |entry| {
            // An exhausted view has read enough from the cold tier. One entry ensures progress.
            let is_full = self.entries >= ENTRIES_MAX
                || self.bytes >= BYTES_MAX
                || self.reacted.len() >= REACTED_MAX
                || (self.entries > 0 && view.is_exhausted());
            let seq = entry.id();
            if is_full {
                self.next = Some((conversation.clone(), seq));
                return ControlFlow::Break(());
            }
            self.entries += 1;
            self.bytes += entry.value.len();

            let sender = entry.record_without_contents().sender;
            if senders.contains(&&sender) {
                self.add_entry(sender, (conversation.clone(), seq), &entry.record());
            } else if head.revision > Revision(0) {
                // A *revision* numbers each change of a message, such as a reaction.
                // Without a revision, the conversation has no reaction.
                self.add_reactions(view, conversation, seq, senders);
            }
            ControlFlow::Continue(())
        });
    }

    /// Adds an entry of a sender, unless it has nothing left to erase.
    fn add_entry(
        &mut self,
        sender: UserId,
        (conversation, seq): (ConversationId, Seq),
        message: &MessageRecord,
    ) {
        if message.countable && message.changes().deleted.is_none() {
            self.messages.push((sender, (conversation, seq)));
        } else if !message.countable && without_texts(&message.content).is_some() {
            self.texts.push((sender, (conversation, Some(seq))));
        }
    }

    /// Adds a message of another user for each of `senders` who has reacted to it.
    fn add_reactions(
        &mut self,
        view: &impl ReadView,
        conversation: &ConversationId,
        seq: Seq,
        senders: &[&UserId],
    ) {
        if annotations(view, conversation, seq).is_none() {
            return;
        }
        for &user in senders {
            if !own_reactions(view, conversation, seq, user).is_empty() {
                let message = (conversation.clone(), seq);
                self.reacted.push((user.clone(), message));
            }
        }
    }
}
