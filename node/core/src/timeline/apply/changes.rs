//! Edits and deletions of messages.
//!
//! A changed message keeps its position. Its former contents are stored beside it until it is
//! deleted. Each change gets a revision, and appends an unlisted system message, which updates
//! previews and unread counts. A change that has no effect does neither.
//!
//! A *revision* is the number of a change in its conversation. An *unlisted* entry is left out of
//! pages. A user with a *shadow block* must not notice it, so their messages are *withheld*: only
//! they see them. *Large* groups and *open* conversations (rooms and broadcasts) deliver messages
//! to no inbox. `countable` is true for a user's message, and false for a system message.
//!
//! Invariants: a message has as many former contents as edits, and none once it is deleted; a
//! deleted message has no reactions and no pin; system messages only lose their texts.

use bytes::Bytes;

use super::annotations;
use super::entries::{
    NewEntry, append, classify, current_member, remove_from_feeds, role_of, visible_message,
};
use super::revisions::{annotations_of, next_revision, revise_record};
use super::writer::{Writer, may_write};
use crate::apply::{Apply, ApplyContext};
use crate::command::{ChangeMessage, EraseMessage, ModerateMessage};
use crate::erasure::apply::text_authors;
use crate::error::CommandError;
use crate::files::apply::uses as file_uses;
use crate::groups::apply::large_groups;
use crate::groups::apply::message_rules::has_forbidden_mention;
use crate::groups::permissions::{Action, allows};
use crate::groups::settings::{HistoryVisibility, Role};
use crate::ids::{ConversationId, Seq, TimestampMs, UserId};
use crate::keys::{ConversationKeys, EntryClass};
use crate::kinds;
use crate::notifications::apply::jobs;
use crate::read::Reader;
use crate::records::{
    ChangedMessage, ConversationHead, Deletion, EDITS_MAX, EditRecord, Expires, MemberRecord,
    MessageAnnotations, MessageRecord,
};
use crate::reply::MessageChanged;
use crate::support::apply as support;
use crate::threads::apply::replies::Thread;
use crate::threads::apply::triggers as thread_triggers;
use crate::threads::read::inherited as threads;
use crate::tiers::apply as offloading;
use crate::timeline::system_message;
use crate::view::View;

/// A message that a member wants to change.
struct ChangeTarget {
    head: ConversationHead,
    member: MemberRecord,
    message: MessageRecord,
    /// Whether the sender may still change it.
    is_within_window: bool,
}

impl ChangeTarget {
    fn find(
        view: &impl View,
        now: TimestampMs,
        change: &ChangeMessage,
    ) -> Result<ChangeTarget, CommandError> {
        let keys = ConversationKeys::new(&change.conversation);
        let head = threads::head(view, &change.conversation);
        let head = head.ok_or(CommandError::ConversationNotFound)?;
        if let Some(message) = own_comment(view, &head, change)? {
            return Ok(ChangeTarget {
                head,
                // The sender may have lost access, so an ordinary member's record stands in.
                member: MemberRecord::joined(Role::Member, Seq(0)),
                message,
                is_within_window: true,
            });
        }
        let member = current_member(view, &keys, &head, &change.actor)?;
        // A member may still be barred, for example by a block on posts.
        Reader::new(view, &change.conversation, &change.actor, now).access()?;
        let reader = (&change.actor, &member);
        let message = visible_message(view, &keys, reader, head.rules, change.seq)?;
        let age_ms = now.0.saturating_sub(message.at.0);
        // The age is negative if the leader's clock is behind the message's time.
        let is_within_window = u64::try_from(age_ms).unwrap_or(0) <= change.window_ms;
        Ok(ChangeTarget {
            head,
            member,
            message,
            is_within_window,
        })
    }
}

/// The comment on a post that its sender wants to delete. Neither a block nor its age prevents that.
fn own_comment(
    view: &impl View,
    head: &ConversationHead,
    change: &ChangeMessage,
) -> Result<Option<MessageRecord>, CommandError> {
    // A comment is a reply in the thread of a post. A change without content is a deletion.
    let root = change.conversation.root();
    let is_comment = root.is_some_and(|(parent, _)| parent.is_posts());

    // `may_have_writer` is false only for a user who has never written here.
    if !is_comment || change.content.is_some() || !head.may_have_writer(&change.actor) {
        return Ok(None);
    }
    let keys = ConversationKeys::new(&change.conversation);
    offloading::check_not_offloaded(view, &keys, change.seq)?;
    let message = keys.messages().get(view, change.seq);
    Ok(message.filter(|message| message.countable && message.sender == change.actor))
}

impl Apply for ChangeMessage {
    fn apply(
        mut self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<MessageChanged, CommandError> {
        let mut target = ChangeTarget::find(view, cx.at, &self)?;
        let is_deletion = self.content.is_none();
        let writer = match self.content.take() {
            None => delete(view, cx, &self, &mut target)?,
            Some(content) => edit(view, cx, &self, &mut target, content)?,
        };
        let Some(writer) = writer else {
            let keys = ConversationKeys::new(&self.conversation);
            // A deleted message has its revision in its own record, and a reaction only in the
            // annotations. The larger one is the last change.
            let annotated = annotations_of(view, &keys, self.seq).revision;
            let revision = annotated.max(target.message.changes().revision);
            return Ok(MessageChanged {
                revision,
                is_changed: false,
            });
        };

        let seq = self.seq;
        let system_message = writer.about(&target.message).entry(|actor| {
            if is_deletion {
                system_message::message_deleted(Some(actor), seq)
            } else {
                system_message::edited(actor, seq)
            }
        });
        let (head, message) = (&mut target.head, &target.message);
        let changed = (seq, message, is_deletion);
        append_change_message(view, cx, self.conversation, head, changed, system_message);
        Ok(MessageChanged {
            revision: head.revision,
            is_changed: true,
        })
    }
}

/// Stores a changed message, and appends the system message about the change.
fn append_change_message(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: ConversationId,
    head: &mut ConversationHead,
    (seq, message, is_deleted): (Seq, &MessageRecord, bool),
    system_message: NewEntry,
) {
    let keys = ConversationKeys::new(&conversation);
    cx.save(view, &keys.messages().key(seq), message);
    if let Some(thread) = Thread::of(&conversation).filter(|_| is_deleted && !message.is_withheld) {
        // The root's summary stops counting the deleted reply.
        thread.discount(view, cx, 1, &[&message.sender]);
    }

    // In a support conversation, an agent who has left the team must not get the new entry.
    support::remove_departed_agent(view, cx, &conversation, head);

    // Inboxes must stop counting a deleted message as unread. A message that a large group has
    // indexed is in no inbox, so a job updates the members' notifications of it instead.
    let is_in_inboxes =
        is_deleted && !large_groups::unindex(view, cx, &keys, seq) && kinds::has_member_list(head);
    if is_deleted && !is_in_inboxes && kinds::has_member_list(head) {
        jobs::announce_removal(view, cx, &conversation, (seq, seq));
    }

    let entry = NewEntry {
        deletes: is_in_inboxes.then_some(seq),
        changed: Some(ChangedMessage {
            seq,
            revision: head.revision,
            is_history_visible: head.rules.history_visibility == HistoryVisibility::FromStart,
        }),
        ..system_message
    };
    let message = append(view, cx, &keys, head, entry);
    cx.save(view, &keys.head(), head);
    cx.report_stored(conversation, head.last_seq, message);
}

/// Deletes a message if it has expired. `at` is the time of its timer.
pub(crate) fn expire(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: ConversationId,
    seq: Seq,
    at: TimestampMs,
) {
    view.delete(&ConversationKeys::new(&conversation).expiring(at, seq));
    let now = cx.at;
    let has_expired =
        |message: &MessageRecord| matches!(message.expires, Some(Expires::At(at)) if at <= now);
    remove_content(view, cx, conversation, seq, &has_expired, false);
}

impl Apply for EraseMessage {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let EraseMessage {
            conversation,
            sender,
            seq,
        } = self;
        offloading::check_not_offloaded(view, &ConversationKeys::new(&conversation), seq)?;
        annotations::erase_reactions(view, cx, &conversation, seq, &sender);
        let is_theirs = |message: &MessageRecord| message.countable && message.sender == sender;
        remove_content(view, cx, conversation, seq, &is_theirs, false);
        Ok(())
    }
}

impl Apply for ModerateMessage {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let ModerateMessage {
            conversation,
            seq,
            reactor,
        } = self;
        let keys = ConversationKeys::new(&conversation);
        if keys.head().get(view).is_none() {
            return Err(CommandError::ConversationNotFound);
        }
        if let Some(reactor) = reactor {
            // Reactions stay in the state when their message is offloaded.
            annotations::erase_reactions(view, cx, &conversation, seq, &reactor);
            return Ok(());
        }
        offloading::check_not_offloaded(view, &keys, seq)?;
        let message = keys.messages().get(view, seq);
        let message = message.ok_or(CommandError::MessageNotFound)?;
        if !message.countable {
            // Of a system message, a moderator can remove only the text of a request.
            return text_authors::clear_request(view, cx, &keys, (seq, message));
        }
        remove_content(view, cx, conversation, seq, &|_| true, true);
        Ok(())
    }
}

/// Deletes the content of a message without a request by a member, if `is_meant` returns true.
/// `is_moderated` marks the deletion as a moderator's, unlike an expiry or a user's erasure.
fn remove_content(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: ConversationId,
    seq: Seq,
    is_meant: &dyn Fn(&MessageRecord) -> bool,
    is_moderated: bool,
) {
    let keys = ConversationKeys::new(&conversation);
    let head = keys.head().get(view);
    let message = keys.messages().get(view, seq);
    let message =
        message.filter(|message| is_meant(message) && message.changes().deleted.is_none());
    let (Some(mut head), Some(mut message)) = (head, message) else {
        return;
    };
    clear_content(view, cx, &keys, &mut head, (seq, &mut message), None);
    if let Some(deletion) = &mut message.changes_mut().deleted {
        deletion.is_moderated = is_moderated;
    }
    if head.member_count == 0 {
        // No member is left to notify, and no entry may follow a group's deletion.
        cx.save(view, &keys.messages().key(seq), &message);
        cx.save(view, &keys.head(), &head);
        return;
    }

    // Each entry needs a sender, so the message's own stands in. `None` names no actor.
    let writer = Writer::cluster(&message.sender).about(&message);
    let system_message = writer.entry(|_| system_message::message_deleted(None, seq));
    let changed = (seq, &message, true);
    append_change_message(view, cx, conversation, &mut head, changed, system_message);
}

/// Deletes the content, the former contents and the annotations of a message.
/// `by` is the member who deletes it, if any. The caller saves `message` and `head`.
fn clear_content(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    head: &mut ConversationHead,
    (seq, message): (Seq, &mut MessageRecord),
    by: Option<UserId>,
) {
    if matches!(message.expires, Some(Expires::AfterRead(_))) {
        view.delete(&keys.awaiting_readers().key(seq));
        head.awaiting_readers -= 1;
        message.expires = None;
    }
    file_uses::release_message(view, cx, keys, seq, message);
    for edit in 0..message.changes().edits {
        view.delete(&keys.edit_records().key((seq, edit)));
    }

    // The message may be the root of a thread, whose summary outlives it.
    let record = head.has_threads.then(|| keys.threads().get(view, seq));
    let record = record.flatten();
    // A thread without replies ends with its root, which the timer does.
    if record.as_ref().is_some_and(|record| !record.has_replies)
        && let Some(thread) = ConversationId::thread(&keys.conversation(), seq)
    {
        thread_triggers::plan_check(view, cx, &thread, None);
    }
    // Read the summary before `clear` deletes the annotations that have it.
    let thread = record.map(|_| annotations_of(view, keys, seq).thread);

    let before = annotations::clear(view, cx, keys, seq);
    classify(view, cx, keys, EntryClass::Deleted, seq);
    remove_from_feeds(view, keys, head, (seq, &*message));
    message.content = Bytes::new();
    let changes = message.changes_mut();
    changes.revision = next_revision(view, cx, keys, head, seq, before);
    if let Some(thread) = thread {
        // A later reply finds the root's revision here, also when the root is offloaded.
        let kept = MessageAnnotations {
            revision: changes.revision,
            record_revision: changes.revision,
            thread,
            ..MessageAnnotations::default()
        };
        cx.save(view, &keys.annotations().key(seq), &kept);
    }
    changes.deleted = Some(Deletion {
        by,
        at: cx.at,
        is_moderated: false,
    });
}

/// Deletes the message. Returns the writer of the entry about that; none if it was already deleted.
fn delete(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    change: &ChangeMessage,
    target: &mut ChangeTarget,
) -> Result<Option<Writer>, CommandError> {
    let message = &mut target.message;
    if message.changes().deleted.is_some() {
        return Ok(None);
    }
    let keys = ConversationKeys::new(&change.conversation);
    let is_own = message.sender == change.actor;
    // The right to delete depends on the sender's role. For an own message, ask whether the actor
    // could delete an ordinary member's: a moderator has no time limit.
    let role = if is_own {
        Role::Member
    } else {
        role_of(view, &keys, &target.head, &message.sender)
    };
    let is_moderator = allows(
        target.member.role,
        Action::DeleteMessage(role),
        target.head.rules,
    );
    match (is_moderator, is_own, target.is_within_window) {
        (true, _, _) | (false, true, true) => {}
        (false, true, false) => return Err(CommandError::ChangeWindowExpired),
        (false, false, _) => return Err(CommandError::InsufficientRole),
    }
    let by = Some(change.actor.clone());
    let message = (change.seq, message);
    clear_content(view, cx, &keys, &mut target.head, message, by);
    Ok(Some(Writer::harmless(&change.actor)))
}

/// Sets the new content. Returns the writer of the entry about that; none if nothing had to change.
fn edit(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    change: &ChangeMessage,
    target: &mut ChangeTarget,
    content: Bytes,
) -> Result<Option<Writer>, CommandError> {
    let message = &mut target.message;
    if message.sender != change.actor {
        return Err(CommandError::NotSender);
    }
    if message.changes().deleted.is_some() {
        return Err(CommandError::MessageDeleted);
    }

    let keys = ConversationKeys::new(&change.conversation);
    let writer = match Writer::speaking(view, cx.at, &change.conversation, &change.actor) {
        // The retry of an edit from before the mute.
        Err(CommandError::Muted { .. }) if message.content == content => return Ok(None),
        writer => writer?,
    };

    // An edit under a shadow block must not reach the recipient, and must not fail either.
    if message.content == content || (writer.is_withheld() && !message.is_withheld) {
        return Ok(None);
    }

    may_write(&target.member, target.head.rules, cx.at)?;
    let (role, rules) = (target.member.role, target.head.rules);
    // An edit may keep a mention that the rules no longer allow, but must not add one.
    if has_forbidden_mention(role, rules, &content)
        && !has_forbidden_mention(role, rules, &message.content)
    {
        return Err(CommandError::InsufficientRole);
    }
    if !target.is_within_window {
        return Err(CommandError::ChangeWindowExpired);
    }
    let edits = message.changes().edits;
    if edits >= EDITS_MAX {
        return Err(CommandError::EditsLimit { max: EDITS_MAX });
    }

    // `true` records that the new content uses its files. Those of the former content stay in use,
    // because that content is kept.
    file_uses::set_content(view, cx, &keys, (change.seq, &content[..]), true);
    let former = EditRecord {
        until: cx.at,
        content: std::mem::replace(&mut message.content, content),
    };
    let changes = message.changes_mut();
    changes.edits += 1;
    changes.edited_at = cx.at;
    changes.revision = revise_record(view, cx, &keys, &mut target.head, change.seq);
    cx.save(view, &keys.edit_records().key((change.seq, edits)), &former);
    Ok(Some(writer))
}
