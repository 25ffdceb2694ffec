//! Timelines of conversations: new entries, their delivery, and the start of direct conversations.
//!
//! A timeline is the list of a conversation's messages and system messages. Its *outbox marker* says
//! through which entry they are in the members' inboxes. The leader delivers the rest, and then moves
//! or deletes the marker with [`AdvanceOutbox`].
//!
//! The *head* is the record with a conversation's last entry and its rules. An entry is *countable*
//! if it is a user's message, and *unlisted* if pages leave it out. A *withheld* message is from a
//! sender with a shadow block, and only that sender sees it. A *large* group delivers its messages
//! to no inbox, and indexes them instead.
//!
//! Invariants: `seq` has no gaps; the marker exists exactly if `delivered_through < last_seq`.

use bytes::Bytes;

use super::trim_timers;
use super::writer::Writer;
use crate::apply::{Apply, ApplyContext};
use crate::command::AdvanceOutbox;
use crate::erasure::read::record_footprints::has_footprint;
use crate::error::CommandError;
use crate::feeds::imported_feed_id;
use crate::files::apply::uses as file_uses;
use crate::groups::apply::large_groups;
use crate::groups::settings::{GroupRules, Retention, Role};
use crate::ids::{ClientMessageId, ConversationId, MessageId, Seq, TimestampMs, UserId};
use crate::jobs::timers::Expiry;
use crate::keys::{ConversationKeys, EntryClass, SlotKeys};
use crate::kinds;
use crate::read::Reader;
use crate::records::{
    ChangedMessage, ConversationHead, ConversationInfo, ConversationKind, Expires, LastMessage,
    MemberRecord, MessageRecord, OutboxRecord, SeqBlock,
};
use crate::tiers::apply as offloading;
use crate::timeline::system_message;
use crate::version::ClusterVersion;
use crate::view::{ReadView, View};
use crate::webhooks::apply::positions as webhooks;

/// A new timeline entry.
pub(crate) struct NewEntry {
    pub writer: Writer,
    /// None for system messages, which do not count as unread.
    pub client_message_id: Option<ClientMessageId>,
    pub content: Bytes,
    /// For system messages about a deletion: the deleted message.
    pub deletes: Option<Seq>,
    /// For system messages about an edit or a deletion: the change.
    pub changed: Option<ChangedMessage>,
    /// Recipients have read everything through this entry.
    pub reads: Option<Seq>,
    /// For imported messages: when they were sent.
    pub sent_at: Option<TimestampMs>,
    /// When the message expires.
    pub expiry: Option<Expiry>,
}

impl NewEntry {
    /// An entry with only a content. It is a system message until it gets a `client_message_id`.
    pub fn new(writer: Writer, content: Bytes) -> NewEntry {
        NewEntry {
            writer,
            content,
            client_message_id: None,
            deletes: None,
            changed: None,
            reads: None,
            sent_at: None,
            expiry: None,
        }
    }
}

impl Writer {
    /// A system message. `content` gets the actor.
    pub fn entry(&self, content: impl FnOnce(&UserId) -> Bytes) -> NewEntry {
        let mut content = content(self.user());
        if !self.is_actor() {
            content = system_message::without_actor(&content);
        }
        NewEntry::new(self.clone(), content)
    }
}

/// Appends an entry to the timeline, and ensures that it will be delivered. The caller saves
/// `head`.
pub(crate) fn append(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    head: &mut ConversationHead,
    entry: NewEntry,
) -> MessageRecord {
    let (now, message_id) = cx.clock.stamp(cx.shard, cx.at);
    let message = new_record(keys, head, entry, (now, message_id));
    let (seq, at, countable) = (head.last_seq.next(), message.at, message.countable);

    match message.expires {
        None => {}
        Some(Expires::At(at)) => cx.set_job(view, &keys.expiring(at, seq)),
        Some(Expires::AfterRead(_)) => {
            view.put(&keys.awaiting_readers().key(seq), b"");
            head.awaiting_readers += 1;
        }
    }
    cx.save(view, &keys.messages().key(seq), &message);
    if cx.cluster_version() >= ClusterVersion::V2 && has_footprint(&message) {
        // Most sends write a key that exists. That costs less than a read.
        view.put(&keys.entry_footprint(&message.sender, seq), b"");
    }
    match (countable, message.is_unlisted) {
        (true, _) => head.last_message = LastMessage { seq, at },
        (false, true) => classify(view, cx, keys, EntryClass::Unlisted, seq),
        (false, false) => classify(view, cx, keys, EntryClass::System, seq),
    }
    if countable {
        // `true` records that this message uses its files.
        file_uses::set_content(view, cx, keys, (seq, &message.content[..]), true);
    }
    if message.is_withheld {
        head.has_withheld = true;
        withhold(view, cx, keys, &message.sender, seq);
    }

    // A new marker, of the outbox or of the webhooks, names the entry before this one. So
    // `head.last_seq` moves only after both.
    let outbox = keys.outbox();
    if view.get(&outbox).is_none() {
        let marker = OutboxRecord {
            delivered_through: head.last_seq,
        };
        cx.save(view, &outbox, &marker);
    }
    if cx.batch.webhooks.entries {
        webhooks::mark_pending(view, cx, &keys.webhook(), head.last_seq.0);
    }

    head.last_seq = seq;
    // An imported message has its original time, which may be older than the last entry.
    head.last_at = head.last_at.max(at);
    head.last_message_id = message_id;
    head.add_writer(&message.sender);
    mark_active(view, keys, head, now.max(at));
    offloading::note_entry(view, keys, head, at);

    if countable && kinds::is_in_feeds(keys.apparent_kind(), head) {
        // Feeds sort by id. An imported post gets one from its original time, or it would seem new.
        let imported = imported_post_id(keys, seq, &message);
        let imported = imported.filter(|_| cx.cluster_version() >= ClusterVersion::V2);
        let id = imported.unwrap_or(message_id);
        view.put(&keys.feed_messages().key((id, seq)), b"");
    }
    if head.is_large && kinds::allows_catch_up(keys.apparent_kind(), head) {
        large_groups::index(view, cx, keys, head, &message);
    }
    if head.rules.effective_retention() != Retention::default() {
        trim_timers::plan(view, cx, keys, head, &message);
    }
    message
}

/// The record of the entry that follows `head.last_seq`.
#[inline]
fn new_record(
    keys: &ConversationKeys<'_>,
    head: &ConversationHead,
    entry: NewEntry,
    (now, message_id): (TimestampMs, MessageId),
) -> MessageRecord {
    let at = entry.sent_at.unwrap_or(now);
    let seq = head.last_seq.next();
    let countable = entry.client_message_id.is_some();
    // The entry makes the group large or small. The caller has set `resized_seq` for it.
    let is_resizing = head.resized_seq == seq;
    let (sender, is_withheld, reached) = entry.writer.into_parts();
    MessageRecord {
        is_unlisted: !countable
            && (keys.is_posts()
                || keys.is_thread()
                || (!is_resizing && system_message::is_unlisted(&entry.content, head.size()))),
        changed: entry.changed,
        // When a group becomes small, this tells the members' lists of its last message.
        last_message: (is_resizing && !head.is_large).then_some(head.last_message),
        message_id,
        sender,
        countable,
        client_message_id: entry.client_message_id,
        at,
        content: entry.content,
        changes: None,
        deletes: entry.deletes,
        reads: entry.reads,
        is_withheld,
        reached,
        expires: entry.expiry.map(|expiry| {
            if expiry.starts_on_read {
                Expires::AfterRead(expiry.after_s)
            } else {
                Expires::At(expiry.ends(at))
            }
        }),
    }
}

/// Moves a conversation in the activity index, which lists conversations by the week of their last
/// change. So it writes at most once a week. The caller saves `head`.
pub(crate) fn mark_active(
    view: &mut impl View,
    keys: &ConversationKeys<'_>,
    head: &mut ConversationHead,
    now: TimestampMs,
) {
    let this_week = ConversationHead::week_of(now);
    if this_week > head.active_week {
        let id = keys.conversation();
        let key = |week| SlotKeys(id.slot()).active().key((week, id.clone()));
        // Weeks count from 1, so 0 means that the index does not have the conversation yet.
        if head.active_week > 0 {
            view.delete(&key(head.active_week));
        }
        view.put(&key(this_week), b"");
        head.active_week = this_week;
    }
}

/// The id by which feeds sort an imported post; none for all other messages.
fn imported_post_id(
    keys: &ConversationKeys<'_>,
    seq: Seq,
    message: &MessageRecord,
) -> Option<MessageId> {
    // Among the messages of users, only imported ones have `reads`.
    let is_imported = keys.is_posts() && message.reads.is_some();
    is_imported.then(|| imported_feed_id(keys.conversation().slot(), seq, message))?
}

/// Removes a deleted or trimmed message from all feeds.
pub(crate) fn remove_from_feeds(
    view: &mut impl View,
    keys: &ConversationKeys<'_>,
    head: &ConversationHead,
    (seq, message): (Seq, &MessageRecord),
) {
    if kinds::is_in_feeds(keys.apparent_kind(), head) {
        // An imported post is under either id, depending on the cluster version at its import.
        view.delete(&keys.feed_messages().key((message.message_id, seq)));
        if let Some(id) = imported_post_id(keys, seq, message) {
            view.delete(&keys.feed_messages().key((id, seq)));
        }
    }
}

/// Adds an entry to the bitmap of a class, by which pages skip entries without reading them.
pub(crate) fn classify(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    class: EntryClass,
    seq: Seq,
) {
    let key = keys.entry_class(class).key(SeqBlock::of(seq));
    large_groups::add(view, cx, &key, seq);
}

/// Hides an entry of a direct conversation, or of one of its threads, from its recipient. Pages
/// then skip it.
fn withhold(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    sender: &UserId,
    seq: Seq,
) {
    let Some((first, second)) = keys.conversation().parent_or_self().direct_pair() else {
        return;
    };
    let recipient = if first == *sender { second } else { first };
    let key = keys.hidden(&recipient).key(SeqBlock::of(seq));
    large_groups::add(view, cx, &key, seq);
    let key = keys.readers().key(&recipient);
    let mut reader = key.get(view).unwrap_or_default();
    if !reader.hides {
        reader.hides = true;
        cx.save(view, &key, &reader);
    }
}

/// The record of a user who is a member now. In a thread, that is each reader of the root.
#[inline]
pub(crate) fn current_member(
    view: &impl ReadView,
    keys: &ConversationKeys<'_>,
    head: &ConversationHead,
    user: &UserId,
) -> Result<MemberRecord, CommandError> {
    if keys.is_thread() {
        let thread = keys.conversation();
        let reader = Reader::new(view, &thread, user, head.last_at);
        return Ok(reader.access()?.member);
    }
    let stored = keys.members().get(view, user);
    head.find_member(stored).ok_or(CommandError::NotAMember)
}

/// The role of a user, which for a thread is that in its parent. A user who has left counts as an
/// ordinary member.
pub(crate) fn role_of(
    view: &impl ReadView,
    keys: &ConversationKeys<'_>,
    head: &ConversationHead,
    user: &UserId,
) -> Role {
    let id = keys.conversation().parent_or_self();
    let member = head.find_member(ConversationKeys::new(&id).members().get(view, user));
    member.map_or(Role::Member, |member| member.role)
}

/// A message that the member can see. An error for system messages.
pub(crate) fn visible_message(
    view: &impl View,
    keys: &ConversationKeys<'_>,
    (user, member): (&UserId, &MemberRecord),
    rules: GroupRules,
    seq: Seq,
) -> Result<MessageRecord, CommandError> {
    let message = keys.messages().get(view, seq);
    // Only a message that the member may see is worth fetching from the cold tier.
    if message.is_none() && seq >= member.sees_from(rules) {
        offloading::check_not_offloaded(view, keys, seq)?;
    }
    message
        .filter(|message| seq >= member.sees_from(rules) && message.is_seen_by(user))
        // System messages belong to no user.
        .filter(|message| message.countable)
        .ok_or(CommandError::MessageNotFound)
}

/// Writes the info and the members of a direct conversation. They see it from the beginning.
pub(crate) fn create_direct(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    conversation: &ConversationId,
    created_at: TimestampMs,
) {
    let info = ConversationInfo::new(ConversationKind::Direct, created_at);
    cx.save(view, &keys.info(), &info);
    let record = MemberRecord::joined(Role::Member, Seq(1));
    let Some((first, second)) = conversation.direct_pair() else {
        return;
    };
    cx.save(view, &keys.members().key(&first), &record);
    if second != first {
        cx.save(view, &keys.members().key(&second), &record);
    }
}

impl Apply for AdvanceOutbox {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        for (conversation, through) in &self.items {
            if !cx.slots.contains(conversation.slot()) {
                // Since a split, another shard owns and delivers this conversation.
                continue;
            }
            let keys = ConversationKeys::new(conversation);
            let key = keys.outbox();
            // Without a marker, everything is delivered. This is a late command of an old worker.
            let Some(marker) = key.get(view) else {
                continue;
            };
            let head = keys.head().get(view).unwrap_or_default();
            if *through >= head.last_seq {
                view.delete(&key);
            } else if *through > marker.delivered_through {
                let moved = OutboxRecord {
                    delivered_through: *through,
                };
                cx.save(view, &key, &moved);
            }
        }
        Ok(())
    }
}

/// The last entry through which all entries are in the inboxes.
pub(crate) fn delivered_through(
    view: &impl View,
    keys: &ConversationKeys<'_>,
    head: &ConversationHead,
) -> Seq {
    match keys.outbox().get(view) {
        Some(marker) => marker.delivered_through,
        None => head.last_seq,
    }
}
