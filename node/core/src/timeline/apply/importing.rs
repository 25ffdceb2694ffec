//! Imports of messages that were sent in another system.
//!
//! The importer names the position of each message, which must be the next one of the conversation.
//! So a retry stores nothing twice, and needs no dedup record. Once a member has sent a message, the
//! conversation accepts no further imports.
//!
//! `head.imported_through` is the last imported entry. The *cold tier* has old, *offloaded*
//! messages outside the state. A *withheld* message is visible only to its sender, because of a
//! shadow block.

use super::entries::{NewEntry, append, create_direct};
use super::sending::{check_awaiting_readers, effective_expiry};
use super::writer::Writer;
use crate::apply::{Apply, ApplyContext};
use crate::command::{ImportMessage, ImportedEdits};
use crate::error::CommandError;
use crate::feeds::apply::followers;
use crate::files::apply::uses as file_uses;
use crate::ids::{ClientMessageId, Seq};
use crate::keys::ConversationKeys;
use crate::records::{ConversationHead, EDITS_MAX, MessageRecord};
use crate::reply::MessageSent;
use crate::threads::apply::replies::Thread;
use crate::tiers::apply as offloading;
use crate::view::View;

impl Apply for ImportMessage {
    /// The message counts as read for all members. Retries are recognised by its position.
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<MessageSent, CommandError> {
        let (conversation, seq) = (self.conversation, self.seq);
        let keys = ConversationKeys::new(&conversation);
        // Only the posts of a user have an author, and no other user writes there.
        let author = conversation.author();
        if author.as_ref().is_some_and(|author| *author != self.sender) {
            return Err(CommandError::InsufficientRole);
        }

        let thread = Thread::of(&conversation);
        let stored = match &thread {
            Some(thread) => Some(thread.head(view)?),
            None => keys.head().get(view),
        };
        let (mut head, is_new) = match stored {
            Some(head) => (head, false),
            None if conversation.is_direct() => (ConversationHead::direct(&conversation), true),
            None if author.is_some() => (ConversationHead::posts(), true),
            None => return Err(CommandError::ConversationNotFound),
        };

        let next = head.last_seq.next();
        if seq < next {
            return imported_before(view, &keys, seq, &self.client_message_id, next);
        }
        // A continuation must directly follow an imported message. Otherwise a system message has
        // taken the position of its predecessor, and that message would be missing.
        if seq > next || (self.is_continuation && head.imported_through < head.last_seq) {
            return Err(CommandError::ImportOutOfOrder { next });
        }
        if has_messages(view, &keys, &head) {
            return Err(CommandError::ConversationNotEmpty);
        }
        let former = self.edits.as_ref().map_or(0, |edits| edits.former.len());
        if former > EDITS_MAX as usize {
            return Err(CommandError::EditsLimit { max: EDITS_MAX });
        }
        let expiry = effective_expiry(&conversation, self.expiry);
        check_awaiting_readers(&head, expiry)?;

        // `reads` makes the message count as read.
        let writer = Writer::importing(&self.sender, self.is_withheld);
        let entry = NewEntry {
            client_message_id: Some(self.client_message_id),
            reads: Some(seq),
            sent_at: Some(self.sent_at),
            expiry,
            ..NewEntry::new(writer, self.content)
        };
        let mut message = match &thread {
            Some(thread) => {
                let record = thread.record(view)?;
                thread.reply(view, cx, (&mut head, record), entry)
            }
            None => append(view, cx, &keys, &mut head, entry),
        };
        if let Some(edits) = self.edits {
            store_edits(view, cx, &keys, (seq, &mut message), &edits);
        }

        match &author {
            Some(author) if is_new => followers::create(view, cx, &keys, author, message.at),
            None if is_new => create_direct(view, cx, &keys, &conversation, message.at),
            _ => {}
        }
        // One of the two users may have blocked the other before the conversation began.
        if is_new && let Some(mut relation) = keys.relation().get(view) {
            // The relation is *open* once a message has reached its recipient. Until then, and
            // during a block, `is_guarded` makes each send check the relation.
            relation.is_open |= !message.is_withheld;
            head.is_guarded = relation.guards();
            cx.save(view, &keys.relation(), &relation);
        }

        head.imported_through = seq;
        cx.save(view, &keys.head(), &head);
        let sent = MessageSent {
            seq,
            message_id: message.message_id,
            at: message.at,
            duplicate: false,
        };
        cx.report_stored(conversation, seq, message);
        Ok(sent)
    }
}

/// The reply to an import at a position that is taken. It is a retry if that message has the same id.
fn imported_before(
    view: &impl View,
    keys: &ConversationKeys<'_>,
    seq: Seq,
    id: &ClientMessageId,
    next: Seq,
) -> Result<MessageSent, CommandError> {
    // An offloaded message has no id to compare here. The error asks for its range to be brought
    // back from the cold tier first.
    offloading::check_not_offloaded(view, keys, seq)?;
    match keys.messages().get(view, seq) {
        Some(message) if message.client_message_id.as_ref() == Some(id) => Ok(MessageSent {
            seq,
            message_id: message.message_id,
            at: message.at,
            duplicate: true,
        }),
        _ => Err(CommandError::ImportOutOfOrder { next }),
    }
}

/// Stores the edits of a new message. They get no revision, because no device has an older copy.
fn store_edits(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    (seq, message): (Seq, &mut MessageRecord),
    edits: &ImportedEdits,
) {
    let changes = message.changes_mut();
    changes.edited_at = edits.at;
    for former in &edits.former {
        // `true` records that the message uses the files of this former content.
        file_uses::set_content(view, cx, keys, (seq, &former.content[..]), true);
        cx.save(view, &keys.edit_records().key((seq, changes.edits)), former);
        changes.edits += 1;
    }
    cx.save(view, &keys.messages().key(seq), &*message);
}

/// Whether members have written since the last imported message.
fn has_messages(view: &impl View, keys: &ConversationKeys<'_>, head: &ConversationHead) -> bool {
    if head.imported_through >= head.last_seq {
        return false;
    }

    // The entries since the import may all be system messages. Offloaded ones cannot be read here,
    // so they count as messages.
    let first = head.imported_through.next();
    let offloaded = keys.offloaded().starting_at(first);
    if !offloaded.ids(view, 1).is_empty() {
        return true;
    }
    let range = keys.messages().between(first, head.last_seq).reversed(true);
    let message = range.find(view, |entry| {
        entry.record_without_contents().countable.then_some(())
    });
    message.is_some()
}
