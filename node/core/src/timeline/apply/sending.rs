//! Sends of messages, and their deduplication.
//!
//! A *dedup record* stores the reply to a send under the sender's client message id. A retry finds it,
//! and gets the same reply. The *outbox marker* says that the conversation has undelivered entries.
//!
//! The *head* is the record with a conversation's last entry and its rules. [`Writer`] decides who may
//! send, and whom the message reaches.
//!
//! Invariant: one command writes a message, its dedup record, the head and the outbox marker.

use super::dedup;
use super::entries::{NewEntry, append, create_direct, current_member};
use super::writer::{AllowedSend, Consenting, Writer};
use crate::apply::{Apply, ApplyContext};
use crate::command::SendMessage;
use crate::contacts::consent::Who;
use crate::error::CommandError;
use crate::feeds::apply::followers;
use crate::groups::apply::message_rules as group_rules;
use crate::ids::{ConversationId, Seq, TimestampMs, UserId};
use crate::jobs::timers::{AWAITING_READERS_MAX, Expiry};
use crate::keys::ConversationKeys;
use crate::records::{
    ConversationHead, ConversationInfo, ConversationKind, DedupRecord, MessageRecord,
};
use crate::reply::MessageSent;
use crate::support::apply as support;
use crate::threads::apply::replies::Thread;
use crate::threads::apply::triggers as thread_triggers;
use crate::version::ClusterVersion;
use crate::view::{ReadView, View};

impl Apply for SendMessage {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<MessageSent, CommandError> {
        let SendMessage {
            conversation,
            sender,
            client_message_id,
            content,
            can_message,
            expiry,
            first_attempt,
            consenting,
        } = self;

        let keys = ConversationKeys::new(&conversation);
        let dedup = keys.dedups(&sender).key(&client_message_id);
        if let Some(first) = dedup.get(view) {
            // Repeat the first reply, even if the sender has left since.
            return Ok(MessageSent {
                seq: first.seq,
                message_id: first.message_id,
                at: first.at,
                duplicate: true,
            });
        }

        let AllowedSend {
            mut writer,
            mut head,
            relation,
        } = Writer::sending(view, cx.at, (&conversation, &keys), &sender, can_message)?;
        // The dedup record of an old send may be pruned, so its retry could store a second copy.
        if first_attempt.is_some_and(|first| is_past_window(&head, first, cx.at)) {
            return Err(CommandError::RetryTooOld);
        }
        let expiry = effective_expiry(&conversation, expiry);
        check_awaiting_readers(&head, expiry)?;
        let thread = Thread::of(&conversation);
        // This fails for a new thread whose root is offloaded. The router then reads the root, so
        // that it stays in the cold tier.
        let record = thread.as_ref().map(|thread| thread.record(view));
        let record = record.transpose().map_err(|_| CommandError::NeedsLookup)?;
        let pause = group_rules::check_message(view, cx.at, &keys, &head, &sender, &content)?;
        // This check comes last, because the router then spends the sender's budget.
        if cx.cluster_version() >= ClusterVersion::V2 {
            // Outside of direct conversations, only the application backend sets `can_message`.
            let consenting = consenting.map(Consenting::Only);
            let consenting = consenting.or(can_message.map(|_| Consenting::All));
            writer.mention(view, cx.at, (&conversation, &head), &content, consenting)?;
        }

        // All checks have passed.
        let is_new = head.last_seq == Seq(0);
        group_rules::begin_pause(view, cx, &keys, &sender, pause);
        support::remove_departed_agent(view, cx, &conversation, &mut head);
        let entry = NewEntry {
            client_message_id: Some(client_message_id),
            expiry,
            ..NewEntry::new(writer, content)
        };
        let message = match thread.zip(record) {
            Some((thread, record)) => thread.reply(view, cx, (&mut head, record), entry),
            None => append(view, cx, &keys, &mut head, entry),
        };

        update_for_kind(view, cx, &keys, &conversation, &head, &message, is_new);
        // The head must be guarded while the users lack consent, or one blocks the other. Otherwise
        // later sends would skip the relation. A changed relation decides, so it comes second.
        if is_new && conversation.is_direct() {
            head.is_guarded = message.is_withheld;
        }
        if let Some(relation) = &relation {
            cx.save(view, &keys.relation(), relation);
            head.is_guarded = relation.guards();
        }

        let stored = DedupRecord {
            seq: head.last_seq,
            message_id: message.message_id,
            at: message.at,
        };
        cx.save(view, &dedup, &stored);
        // This plans the pruning of dedup records. It may change the head, which is saved after it.
        dedup::plan(view, cx, &keys, &mut head);
        cx.save(view, &keys.head(), &head);
        cx.report_stored(conversation, stored.seq, message);
        Ok(MessageSent {
            seq: stored.seq,
            message_id: stored.message_id,
            at: stored.at,
            duplicate: false,
        })
    }
}

/// Does what a message needs in its kind of conversation. The first one (`is_new`) creates the
/// conversation, unless that is a group.
#[inline]
fn update_for_kind(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    conversation: &ConversationId,
    head: &ConversationHead,
    message: &MessageRecord,
    is_new: bool,
) {
    if conversation.is_posts() {
        thread_triggers::plan_mentions(view, cx, conversation, (head.last_seq, message));
    }

    if is_new && head.is_broadcast {
        let info = ConversationInfo::new(ConversationKind::Broadcast, message.at);
        cx.save(view, &keys.info(), &info);
    } else if is_new && conversation.is_posts() {
        followers::create(view, cx, keys, &message.sender, message.at);
    } else if conversation.is_support() {
        let sent = (&message.sender, head.last_seq, message.at);
        support::written(view, cx, conversation, sent, is_new);
    } else if is_new && conversation.is_direct() {
        create_direct(view, cx, keys, conversation, message.at);
    }
}

/// The expiry that a new message gets. No other user reads notes to oneself, and posts have no read
/// positions. So their lifetime starts at once, even if the sender wants it to start with a read.
#[inline]
pub(crate) fn effective_expiry(
    conversation: &ConversationId,
    requested: Option<Expiry>,
) -> Option<Expiry> {
    requested.map(|expiry| Expiry {
        starts_on_read: expiry.starts_on_read
            && !conversation.parent_or_self().is_notes()
            && !conversation.is_posts(),
        ..expiry
    })
}

/// Rejects a message whose lifetime starts with a read, if too many already wait for their reader.
#[inline]
pub(crate) fn check_awaiting_readers(
    head: &ConversationHead,
    expiry: Option<Expiry>,
) -> Result<(), CommandError> {
    let awaits_reader = expiry.is_some_and(|expiry| expiry.starts_on_read);
    if awaits_reader && head.awaiting_readers >= AWAITING_READERS_MAX {
        let max = AWAITING_READERS_MAX;
        return Err(CommandError::AwaitingReadersLimit { max });
    }
    Ok(())
}

/// Checks whether a send would pass the rules about its sender, and changes nothing.
pub(crate) fn check_sender(
    view: &impl ReadView,
    now: TimestampMs,
    conversation: &ConversationId,
    sender: &UserId,
    can_message: Option<Who>,
) -> Result<(), CommandError> {
    let keys = ConversationKeys::new(conversation);
    Writer::sending(view, now, (conversation, &keys), sender, can_message).map(|_| ())
}

/// Like [`check_sender`], and also checks slow mode. Returns whether a shadow block would
/// withhold the message.
pub(crate) fn check_send(
    view: &impl ReadView,
    now: TimestampMs,
    conversation: &ConversationId,
    sender: &UserId,
    can_message: Option<Who>,
) -> Result<bool, CommandError> {
    let keys = ConversationKeys::new(conversation);
    let AllowedSend { writer, head, .. } =
        Writer::sending(view, now, (conversation, &keys), sender, can_message)?;
    if head.rules.slow_mode_s > 0 {
        let role = current_member(view, &keys, &head, sender)?.role;
        group_rules::check_slow_mode(view, &keys, head.rules, (sender, role), now)?;
    }
    Ok(writer.is_withheld())
}

/// Whether the conversation may no longer recognise a message that was first sent at this time. The
/// window decides, so that the answer does not depend on when dedup records are pruned. After a
/// longer retention or an earlier clock, records from inside the window may already be deleted.
fn is_past_window(head: &ConversationHead, first_attempt: TimestampMs, now: TimestampMs) -> bool {
    let age_ms = now.0.saturating_sub(first_attempt.0);
    age_ms >= head.rules.effective_retention().dedup_window_ms()
        || first_attempt <= head.dedup_pruned_at
}
