//! Finds all messages, reactions and texts of a user by reading every message, without an index.

use std::ops::ControlFlow;

use super::erasure::has_texts;
use super::offloading::conversations;
use super::{annotations, own_reactions};
use crate::annotations::Revision;
use crate::ids::{ConversationId, Seq, Slot, SlotRange, UserId};
use crate::keys::ConversationKeys;
use crate::records::MessageRecord;
use crate::system_message::without_texts;
use crate::view::ReadView;

/// The maximum number of conversations that one page reads.
const CONVERSATIONS_MAX: usize = 256;
/// The maximum number of entries that one page reads, so that other work does not wait long.
const ENTRIES_MAX: u64 = 1_024;
/// The maximum size of these entries, in bytes, which limits the reads from the cold tier.
const BYTES_MAX: usize = 512 << 10;

/// A page of a sender's messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessagesBySenderPage {
    /// The sender's messages that have content.
    pub messages: Vec<(ConversationId, Seq, MessageRecord)>,
    /// The other messages to which the sender has reacted.
    pub reacted: Vec<(ConversationId, Seq)>,
    /// The system messages with a text of the sender, and without a seq the conversations whose info
    /// or rating has one.
    pub texts: Vec<(ConversationId, Option<Seq>)>,
    /// The number of entries that were read.
    pub entries: u64,
    /// The start of the next page; none at the end.
    pub next: Option<(ConversationId, Seq)>,
}

/// Finds the messages of `sender` in the conversations of a slot, starting at `from`.
pub fn messages_by_sender(
    view: &impl ReadView,
    slot: Slot,
    sender: &UserId,
    from: Option<&(ConversationId, Seq)>,
) -> MessagesBySenderPage {
    let slots = SlotRange {
        first: slot,
        last: slot,
    };
    let resumed = from.map(|(conversation, _)| conversation);
    let others = conversations(view, slots, resumed, CONVERSATIONS_MAX);
    let is_all = others.len() < CONVERSATIONS_MAX;
    let mut page = MessagesBySenderPage::default();
    let (mut bytes, mut last) = (0, None);
    for conversation in resumed.cloned().into_iter().chain(others) {
        let mut next = match from {
            Some((resumed, seq)) if *resumed == conversation => *seq,
            _ => Seq(1),
        };
        let pair = conversation.direct_pair();
        let may_have = pair.is_none_or(|(one, other)| one == *sender || other == *sender);
        let keys = ConversationKeys::new(&conversation);
        let head = keys.head().get(view).unwrap_or_default();
        if may_have && next == Seq(1) && has_texts(view, &conversation, sender) {
            page.texts.push((conversation.clone(), None));
        }
        if may_have && next <= head.last_seq {
            let range = keys.messages().between(next, head.last_seq);
            let mut is_full = false;
            range.scan(view, |entry| {
                is_full = page.entries >= ENTRIES_MAX || bytes >= BYTES_MAX;
                let seq = entry.id();
                if is_full {
                    next = seq;
                    return ControlFlow::Break(());
                }
                page.entries += 1;
                bytes += entry.value.len();
                next = seq.next();
                if entry.record_without_contents().sender == *sender {
                    let message = entry.record();
                    if message.countable && message.changes().deleted.is_none() {
                        page.messages.push((conversation.clone(), seq, message));
                    } else if !message.countable && without_texts(&message.content).is_some() {
                        page.texts.push((conversation.clone(), Some(seq)));
                    }
                } else if head.revision > Revision(0)
                    && annotations(view, &conversation, seq).is_some()
                    && !own_reactions(view, &conversation, seq, sender).is_empty()
                {
                    page.reacted.push((conversation.clone(), seq));
                }
                ControlFlow::Continue(())
            });
            if is_full {
                page.next = Some((conversation, next));
                return page;
            }
        }
        last = Some((conversation, next));
    }
    page.next = last.filter(|_| !is_all);
    page
}
