//! Queries on each reader's hidden messages and read position.
//!
//! To *hide* a message is to delete it for oneself. A reader hides the whole history through
//! `hidden_through`, or single messages. These are in bitmaps of consecutive entries, called
//! *blocks*. `reader.hides` says whether there is any block, which saves most readers the lookup.

use crate::ids::{ConversationId, Seq, UserId};
use crate::keys::ConversationKeys;
use crate::records::{ReaderRecord, SeqBlock};
use crate::view::ReadView;

/// The messages that a reader has hidden.
pub(crate) struct HiddenMessages<'a, V> {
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
        let key = ConversationKeys::new(conversation).readers().key(user);
        HiddenMessages {
            view,
            conversation: conversation.clone(),
            user: user.clone(),
            reader: key.get(view).unwrap_or_default(),
            block: None,
        }
    }

    /// The first entry after the hidden history.
    pub fn begins(&self) -> Seq {
        self.reader.hidden_through.next()
    }

    /// The individually hidden entries of a block.
    pub(crate) fn block(&self, number: u64) -> Option<SeqBlock> {
        let blocks = ConversationKeys::new(&self.conversation).hidden(&self.user);
        self.reader.hides.then(|| blocks.get(self.view, number))?
    }

    /// The entries in the newest `blocks_max` blocks of individually hidden ones, in order.
    pub(crate) fn newest(&self, blocks_max: usize) -> Vec<Seq> {
        if !self.reader.hides {
            return Vec::new();
        }
        let blocks = ConversationKeys::new(&self.conversation).hidden(&self.user);
        let blocks = blocks.all().reversed(true).records(self.view, blocks_max);
        let blocks = blocks.into_iter().rev();
        blocks
            .flat_map(|(number, block)| block.seqs(number))
            .collect()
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
                let blocks = ConversationKeys::new(&self.conversation).hidden(&self.user);
                let block = blocks.get(self.view, number).unwrap_or_default();
                &mut other.insert((number, block)).1
            }
        };
        block.contains(seq)
    }
}

/// The read position of a member that the other members see.
/// It is 0 if the member has no record.
pub fn receipt(view: &impl ReadView, conversation: &ConversationId, user: &UserId) -> Seq {
    let key = ConversationKeys::new(conversation).readers().key(user);
    key.get(view).map_or(Seq(0), |reader| reader.read_seq)
}
