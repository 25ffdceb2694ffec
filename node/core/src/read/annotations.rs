//! Queries on the data beside a conversation's messages: hidden messages, read positions, reactions
//! and pins.

use std::ops::ControlFlow;

use crate::annotations::Reaction;
use crate::ids::{ConversationId, Seq, UserId};
use crate::keys::{ConversationKeys, parse_pin};
use crate::records::{
    AnnotationRecord, MessageAnnotations, OwnReactions, ReaderRecord, Record as _, SeqBlock,
};
use crate::view::{ReadView, intact, load};

/// The messages that a reader has hidden.
pub struct HiddenMessages<'a, V> {
    view: &'a V,
    conversation: ConversationId,
    user: UserId,
    reader: ReaderRecord,
    /// The last block that was read. Pages ask for positions that are close together.
    block: Option<(u64, SeqBlock)>,
}

impl<'a, V: ReadView> HiddenMessages<'a, V> {
    /// The hidden messages of a user, who may have left the conversation.
    pub fn of(view: &'a V, conversation: &ConversationId, user: &UserId) -> Self {
        let key = ConversationKeys::new(conversation).reader(user);
        HiddenMessages {
            view,
            conversation: conversation.clone(),
            user: user.clone(),
            reader: load(view, &key).unwrap_or_default(),
            block: None,
        }
    }

    /// The first entry after the hidden history.
    pub fn begins(&self) -> Seq {
        self.reader.hidden_through.next()
    }

    /// The individually hidden entries of a block.
    pub(super) fn block(&self, number: u64) -> Option<SeqBlock> {
        let key = ConversationKeys::new(&self.conversation).hidden(&self.user, number);
        self.reader.hides.then(|| load(self.view, &key)).flatten()
    }

    /// Whether the entry is hidden.
    pub fn contains(&mut self, seq: Seq) -> bool {
        if seq <= self.reader.hidden_through {
            return true;
        }
        if !self.reader.hides {
            return false;
        }
        let number = SeqBlock::of(seq);
        let block = match &mut self.block {
            Some((cached_number, block)) if *cached_number == number => block,
            other => {
                let key = ConversationKeys::new(&self.conversation).hidden(&self.user, number);
                let block = load(self.view, &key).unwrap_or_default();
                &mut other.insert((number, block)).1
            }
        };
        block.contains(seq)
    }
}

/// The read position of a member that the other members see.
pub fn receipt(view: &impl ReadView, conversation: &ConversationId, user: &UserId) -> Seq {
    let key = ConversationKeys::new(conversation).reader(user);
    load::<ReaderRecord>(view, &key).map_or(Seq(0), |reader| reader.read_seq)
}

/// The annotations of a message; none if it has never changed, or is deleted.
pub fn annotations(
    view: &impl ReadView,
    conversation: &ConversationId,
    seq: Seq,
) -> Option<MessageAnnotations> {
    load(view, &ConversationKeys::new(conversation).annotations(seq))
}

/// The reactions of a user to a message. Those to a deleted message may remain for a while.
pub fn own_reactions(
    view: &impl ReadView,
    conversation: &ConversationId,
    seq: Seq,
    user: &UserId,
) -> Vec<Reaction> {
    let key = ConversationKeys::new(conversation).own_reactions(seq, user);
    load::<OwnReactions>(view, &key)
        .unwrap_or_default()
        .reactions
}

/// Reads at most `limit` members with this reaction to a message, by user id, after `after`. The
/// flag says whether there are more.
pub fn reactions_page(
    view: &impl ReadView,
    conversation: &ConversationId,
    seq: Seq,
    reaction: &Reaction,
    after: Option<&UserId>,
    limit: usize,
) -> (Vec<AnnotationRecord>, bool) {
    let range = ConversationKeys::new(conversation).reactions(seq, reaction, after);
    let (mut records, mut more) = (Vec::new(), false);
    view.scan(&range.from, &range.to, false, &mut |key, value| {
        more = records.len() >= limit;
        if more {
            return ControlFlow::Break(());
        }
        records.push(intact(key, AnnotationRecord::decode_slice(value)));
        ControlFlow::Continue(())
    });
    (records, more)
}

/// The pinned messages of a conversation, newest message first.
pub fn pins(view: &impl ReadView, conversation: &ConversationId) -> Vec<(Seq, AnnotationRecord)> {
    let range = ConversationKeys::new(conversation).pins(Seq(u64::MAX));
    let mut pins = Vec::new();
    view.scan(&range.from, &range.to, true, &mut |key, value| {
        let seq = intact(key, parse_pin(key));
        pins.push((seq, intact(key, AnnotationRecord::decode_slice(value))));
        ControlFlow::Continue(())
    });
    pins
}
