//! Queries on webhook events that were not sent yet.
//!
//! The shard's leader sends them to the application backend. A *timeline* is a conversation, a
//! user's inbox, or a report. While it has unsent events, it has a *marker* with the last sent
//! position. A *row* is a user's record of one conversation, with the read position.

use std::collections::HashMap;

use crate::ids::{ConversationId, InboxSeq, Seq, SlotRange, TimestampMs, UserId};
use crate::keys::{BlockKind, ConversationKeys, SlotKeys, UserKeys};
use crate::moderation::reports::ReportId;
use crate::read::{
    Direction, MessagesPage, MessagesQuery, devices_have, inbox_page, messages_page, used_slots,
    user_settings,
};
use crate::records::{ConversationRow, InboxEntry, SeqBlock};
use crate::users::settings::{NotificationLevel, UserSettings};
use crate::view::ReadView;
use crate::webhooks::TimelineId;

/// At most `limit` timelines of a slot range with unsent events, after `after`. Ordered by slot,
/// then conversations, inboxes and reports. New leaders use it.
pub fn pending_webhook_timelines(
    view: &impl ReadView,
    slots: SlotRange,
    after: Option<&TimelineId>,
    limit: usize,
) -> Vec<TimelineId> {
    let mut found = Vec::new();
    let first = after.map_or(slots.first, TimelineId::slot);
    for slot in used_slots(view, slots, first) {
        let after = after.filter(|_| slot == first);
        // `in_slot` identifies a record by its owner and its id in the table. A marker has no such
        // id, which leaves `()`.
        let (after_conversation, after_user, after_report) = match after {
            None => (None, None, None),
            Some(TimelineId::Conversation(id)) => (Some((id.clone(), ())), None, None),
            Some(TimelineId::Inbox(id)) => (None, Some((id.clone(), ())), None),
            Some(TimelineId::Report(id)) => (None, None, Some(id.number)),
        };
        // Skip the kinds that come before the kind of `after`: earlier pages had them.
        if after_user.is_none() && after_report.is_none() {
            let markers = ConversationKeys::in_slot(slot, ConversationKeys::webhook);
            let range = markers.after(after_conversation.as_ref());
            let ids = range.ids(view, limit - found.len());
            found.extend(ids.into_iter().map(|(id, ())| TimelineId::Conversation(id)));
        }
        if after_report.is_none() {
            let markers = UserKeys::in_slot(slot, UserKeys::webhook);
            let range = markers.after(after_user.as_ref());
            let ids = range.ids(view, limit - found.len());
            found.extend(ids.into_iter().map(|(id, ())| TimelineId::Inbox(id)));
        }
        let range = SlotKeys(slot)
            .report_webhooks()
            .after(after_report.as_ref());
        let numbers = range.ids(view, limit - found.len()).into_iter();
        found.extend(numbers.map(|number| TimelineId::Report(ReportId { number, slot })));
        if found.len() >= limit {
            break;
        }
    }
    found
}

/// The next entries of a conversation to send to the webhook; none if all were sent.
pub fn pending_webhook_entries(
    view: &impl ReadView,
    conversation: &ConversationId,
    limit: usize,
    bytes_max: usize,
) -> Option<MessagesPage> {
    let key = ConversationKeys::new(conversation).webhook();
    let record = key.get(view)?;
    let query = MessagesQuery {
        from: Seq(record.sent_through).next(),
        // 0 means no upper bound.
        to: Seq(0),
        direction: Direction::Forward,
        limit,
        bytes_max,
        // The backend is no member, so no entry is hidden from it.
        visible_from: Seq(1),
    };
    Some(messages_page(view, conversation, &query))
}

/// Unsent events for messages that no device of the user has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MissedMessagesPage {
    /// The messages, in inbox order.
    pub messages: Vec<MissedMessage>,
    /// The last inbox entry that was checked.
    pub through: InboxSeq,
    /// No inbox entry follows it.
    pub is_end: bool,
    /// The user's settings, which have the quiet hours.
    pub settings: UserSettings,
}

/// A message that no device of the user has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissedMessage {
    /// The position in the inbox.
    pub inbox_seq: InboxSeq,
    /// The conversation.
    pub conversation: ConversationId,
    /// The position in the conversation.
    pub seq: Seq,
    /// The message mentions the user.
    pub mentions_user: bool,
}

/// The next messages that the user has missed, after checking at most `entries_max` inbox entries;
/// none if all events were sent. Leaves out the user's own messages, messages that were read,
/// hidden or deleted, and messages below the user's level of notifications. A banned or deleted user
/// misses nothing.
pub fn missed(
    view: &impl ReadView,
    user: &UserId,
    now: TimestampMs,
    entries_max: usize,
) -> Option<MissedMessagesPage> {
    let keys = UserKeys::new(user);
    let record = keys.webhook().get(view)?;
    // An entry that a device has acknowledged is not missed.
    let after = devices_have(view, user).max(InboxSeq(record.sent_through));
    let page = inbox_page(view, user, after, entries_max);

    // `through` also passes entries that cause no event or have expired, so the marker moves on.
    let mut missed = MissedMessagesPage {
        messages: Vec::new(),
        through: page
            .entries
            .last()
            .map_or(after.max(page.expired_through), |(seq, _)| *seq),
        is_end: false,
        settings: user_settings(view, user),
    };
    missed.is_end = missed.through >= page.head;
    if crate::read::user(view, user).account.check(now).is_err() {
        return Some(missed);
    }

    let mut rows: HashMap<ConversationId, ConversationRow> = HashMap::new();
    for (inbox_seq, entry) in page.entries {
        let InboxEntry::Message(entry) = entry else {
            continue;
        };
        // System messages are not countable.
        if !entry.countable || entry.sender_is_self {
            continue;
        }

        let (conversation, seq) = (entry.conversation, entry.seq);
        let read_row = || keys.rows().get(view, &conversation).unwrap_or_default();
        let row = rows.entry(conversation.clone()).or_insert_with(read_row);
        let is_among = |kind| {
            let blocks = keys.blocks(kind, &conversation);
            let block = blocks.get(view, SeqBlock::of(seq));
            block.is_some_and(|block| block.contains(seq))
        };
        // A discounted message was deleted or hidden after its delivery.
        let is_unread = !row.left && seq > row.read_seq && !is_among(BlockKind::Discounted);
        if !is_unread {
            continue;
        }

        let mentions_user = row.mentions > 0 && is_among(BlockKind::Mentioned);
        let needed = if mentions_user {
            NotificationLevel::Mentions
        } else {
            NotificationLevel::All
        };
        let parent = crate::threads::read::inherited::inherited_setting(view, user, &conversation);
        // A higher level allows more notifications. `parent` is the setting that a thread inherits,
        // and `All` is the default level.
        if row.notification_level(parent, &missed.settings, NotificationLevel::All, now) < needed {
            continue;
        }

        missed.messages.push(MissedMessage {
            inbox_seq,
            conversation,
            seq,
            mentions_user,
        });
    }
    Some(missed)
}
