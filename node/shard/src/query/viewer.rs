//! Messages as one reader sees them: without the content of messages that the reader has hidden,
//! without members whom the reader may not see, and with the reader's own reactions marked.

use carillon_api::concealment::ConcealedEntry;
use carillon_api::convert;
use carillon_core::read::{self, HiddenMessages};
use carillon_core::records::MessageRecord;
use carillon_core::system_message::names_members;
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, Seq, UserId};
use carillon_proto::v1;

use crate::invitees;

/// A reader of one conversation.
pub(super) struct Viewer<'a, R> {
    reader: &'a R,
    conversation: ConversationId,
    user: UserId,
    hidden: HiddenMessages<'a, R>,
}

impl<'a, R: ReadView> Viewer<'a, R> {
    pub fn new(reader: &'a R, conversation: &ConversationId, user: &UserId) -> Self {
        Viewer {
            reader,
            conversation: conversation.clone(),
            user: user.clone(),
            hidden: HiddenMessages::of(reader, conversation, user),
        }
    }

    /// The first entry after the history that the reader has hidden.
    pub fn begins(&self) -> Seq {
        self.hidden.begins()
    }

    /// Converts a message of the conversation for the reader.
    pub fn message(&mut self, seq: Seq, record: MessageRecord) -> v1::Message {
        if self.hidden.contains(seq) || !record.is_seen_by(&self.user) {
            let hidden = convert::hidden_message(&self.conversation, seq);
            return v1::Message {
                unlisted: record.is_unlisted,
                ..hidden
            };
        }
        let is_concealed = !record.countable
            && names_members(&record.content)
            && read::hides_members_from(self.reader, &self.conversation, &self.user);
        let mut message = convert::annotated_message(self.reader, &self.conversation, seq, record);
        if is_concealed {
            return ConcealedEntry::of(message).for_reader(&self.user);
        }
        let own = own_reactions(self.reader, &self.conversation, &self.user, &message);
        let reactions = message
            .annotations
            .iter_mut()
            .flat_map(|all| &mut all.reactions);
        reactions
            .zip(own)
            .for_each(|(reaction, is_own)| reaction.own = Some(is_own));
        message
    }

    /// Converts an entry of the reader's inbox. The reader may have left since, and then gets no
    /// content, reaction or pin that may be newer than the delivery.
    pub fn delivered_message(
        &mut self,
        seq: Seq,
        record: MessageRecord,
        may_see: impl Fn(Seq) -> bool,
    ) -> v1::Message {
        let (changes, change) = (record.changes(), record.changed);
        if changes.edits > 0 && changes.deleted.is_none() && !may_see(seq) {
            return convert::hidden_message(&self.conversation, seq);
        }
        let mut message = self.message(seq, record);
        invitees::hide_others(&mut message, &self.user);
        message
            .annotations
            .take_if(|all| (all.pinned || !all.reactions.is_empty()) && !may_see(seq));
        if let Some(change) = change
            && let Some(changed) = read::message(self.reader, &self.conversation, change.seq)
            && (changed.changes().deleted.is_some() || may_see(change.seq))
        {
            convert::embed(&mut message, self.message(change.seq, changed));
        }
        message
    }
}

/// For each reaction to a message, whether the user has it.
pub(super) fn own_reactions(
    reader: &impl ReadView,
    conversation: &ConversationId,
    user: &UserId,
    message: &v1::Message,
) -> Vec<bool> {
    if message.reactions().is_empty() {
        return Vec::new();
    }
    let own = read::own_reactions(reader, conversation, Seq(message.seq), user);
    let has = |shown: &v1::Reaction| own.iter().any(|own| own.as_str() == shown.reaction);
    message.reactions().iter().map(has).collect()
}
