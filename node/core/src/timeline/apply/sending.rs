//! Sends of messages, and their deduplication.
//!
//! A *dedup record* stores the reply to a send under the sender's client message id. A retry finds it,
//! and gets the same reply. The *outbox marker* says that the conversation has undelivered entries.
//!
//! The *head* is the record with a conversation's last entry and its rules. The *relation* of a
//! direct conversation has the consent and the blocks of its two users. A send reads it only while
//! the head is *guarded*. Under a *shadow block* the send succeeds, but the message is *withheld*:
//! only its sender sees it.
//!
//! Invariant: one command writes a message, its dedup record, the head and the outbox marker.

use super::dedup;
use super::entries::{NewEntry, append, create_direct, current_member, may_write};
use crate::apply::{Apply, ApplyContext};
use crate::command::SendMessage;
use crate::contacts::apply::{self as contacts, RecipientPolicy, is_change_shadow_blocked};
use crate::contacts::consent::Who;
use crate::error::CommandError;
use crate::feeds::apply::followers;
use crate::groups::apply::message_rules as group_rules;
use crate::ids::{ConversationId, Seq, TimestampMs, UserId};
use crate::jobs::timers::{AWAITING_READERS_MAX, Expiry};
use crate::keys::ConversationKeys;
use crate::read::{Access, Reader};
use crate::records::{
    ConversationHead, ConversationInfo, ConversationKind, DedupRecord, MessageRecord, Side,
};
use crate::reply::MessageSent;
use crate::support::apply as support;
use crate::threads::apply::replies::Thread;
use crate::threads::apply::triggers as thread_triggers;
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

        let (mut head, recipient_policy) =
            writable(view, cx.at, &keys, &conversation, &sender, can_message)?;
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
        // This check comes last, because it stores the time for slow mode. A rejected command must
        // write nothing.
        group_rules::admit_message(view, cx, &keys, &head, &sender, &content)?;

        // All checks have passed.
        let is_new = head.last_seq == Seq(0);
        support::remove_departed_agent(view, cx, &conversation, &mut head);
        let entry = NewEntry {
            sender,
            client_message_id: Some(client_message_id),
            content,
            deletes: None,
            changed: None,
            reads: None,
            sent_at: None,
            is_withheld: recipient_policy.is_withheld,
            expiry,
        };
        let message = match thread.zip(record) {
            Some((thread, record)) => thread.reply(view, cx, (&mut head, record), entry),
            None => append(view, cx, &keys, &mut head, entry),
        };

        update_for_kind(view, cx, &keys, &conversation, &head, &message, is_new);
        // The head must be guarded while the users lack consent, or one blocks the other. Otherwise
        // later sends would skip the relation. A changed relation decides, so it comes second.
        if is_new && conversation.is_direct() {
            head.is_guarded = recipient_policy.is_withheld;
        }
        if let Some(relation) = &recipient_policy.relation {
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
        let post = (head.last_seq, &message.content[..]);
        thread_triggers::plan_mentions(view, cx, conversation, post);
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
    writable(view, now, &keys, conversation, sender, can_message).map(|_| ())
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
    let (head, recipient_policy) = writable(view, now, &keys, conversation, sender, can_message)?;
    if head.rules.slow_mode_s > 0 {
        let role = current_member(view, &keys, &head, sender)?.role;
        group_rules::check_slow_mode(view, &keys, head.rules, (sender, role), now)?;
    }
    Ok(recipient_policy.is_withheld)
}

/// Returns the head if `sender` may write to the conversation (before the first entry, a new head),
/// and how a message to the other user of a direct conversation is handled.
fn writable(
    view: &impl ReadView,
    now: TimestampMs,
    keys: &ConversationKeys<'_>,
    conversation: &ConversationId,
    sender: &UserId,
    can_message: Option<Who>,
) -> Result<(ConversationHead, RecipientPolicy), CommandError> {
    if conversation.is_thread() {
        let Access { head, member } =
            Reader::new(view, conversation, sender, now).access_to_root()?;
        may_write(&member, head.rules, now)?;
        let recipient_policy = RecipientPolicy {
            is_withheld: is_change_shadow_blocked(view, keys, &head, conversation, sender)?,
            relation: None,
        };
        return Ok((head, recipient_policy));
    }

    let head = match keys.head().get(view) {
        // The gateway has checked that the application backend sends it.
        Some(head) if head.is_broadcast => return Ok((head, RecipientPolicy::default())),
        Some(head) => {
            let member = current_member(view, keys, &head, sender)?;
            may_write(&member, head.rules, now)?;
            if conversation.is_support() {
                support::may_write(view, conversation, sender)?;
            }
            if !head.is_guarded {
                return Ok((head, RecipientPolicy::default()));
            }
            head
        }
        None if conversation.is_direct() => ConversationHead::direct(conversation),
        None if conversation.is_broadcast() => {
            return Ok((ConversationHead::broadcast(), RecipientPolicy::default()));
        }
        // `posts:<user>` begins with the first post of that user.
        None if conversation.author().as_ref() == Some(sender) => {
            return Ok((ConversationHead::posts(), RecipientPolicy::default()));
        }
        None if conversation.is_support() => {
            let head = support::begin(view, conversation, sender)?;
            return Ok((head, RecipientPolicy::default()));
        }
        None => return Err(CommandError::ConversationNotFound),
    };

    // Only a direct conversation gets here: a new one, or one whose relation may stop the message.
    let side = Side::of(conversation, sender).ok_or(CommandError::NotAMember)?;
    // `can_message` is the recipient's setting, and decides only on the first message. If it is
    // none for that one, `recipient_policy` fails, so that the caller reads the setting.
    let can_message = match can_message {
        _ if conversation.is_notes() => Some(Who::Everyone),
        // A withheld message counts as the first, too, so that its sender notices no difference.
        None if head.last_message.seq > Seq(0) => Some(Who::Everyone),
        can_message => can_message,
    };
    let recipient_policy = contacts::recipient_policy(view, keys, side, can_message)?;
    Ok((head, recipient_policy))
}

/// Whether the conversation may no longer recognise a message that was first sent at this time. The
/// window decides, so that the answer does not depend on when dedup records are pruned. After a
/// longer retention or an earlier clock, records from inside the window may already be deleted.
fn is_past_window(head: &ConversationHead, first_attempt: TimestampMs, now: TimestampMs) -> bool {
    let age_ms = now.0.saturating_sub(first_attempt.0);
    age_ms >= head.rules.retention.dedup_window_ms() || first_attempt <= head.dedup_pruned_at
}
