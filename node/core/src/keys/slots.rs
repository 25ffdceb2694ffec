//! Ranges of all keys of one kind in a slot.

use super::conversations::ConversationKeys;
use super::users::UserKeys;
use super::{
    BLOCKER, CONTACTED, CONVERSATION_HEAD, DEPARTURE, INVITATION, JOIN_REQUEST, Key, KeyRange,
    OFFLOADED, OUTBOX, TIMER, USER, WEBHOOK, WEBHOOK_INBOX,
};
use crate::ids::{ConversationId, Slot, TimestampMs, UserId};
use crate::timers::Timer;
use crate::webhooks::TimelineId;

/// The timer keys of one slot, earliest first; only those after `last` if it is given.
pub fn timers_of_slot(slot: Slot, last: Option<&(TimestampMs, Timer)>) -> KeyRange {
    KeyRange {
        from: match last {
            None => Key::bare(slot, TIMER),
            Some((at, Timer::Expire(of, seq))) => {
                ConversationKeys::new(of).expiring(*at, *seq).successor()
            }
            Some((at, Timer::PurgeReactions(of, seq))) => {
                ConversationKeys::new(of).purging(*at, *seq).successor()
            }
            Some((at, Timer::Trim(of))) => ConversationKeys::new(of).trimming(*at).successor(),
            Some((at, Timer::Send(user, id))) => UserKeys::new(user).sending(*at, id).successor(),
            Some((at, Timer::ExpireInbox(user, before))) => {
                UserKeys::new(user).expiring(*at, *before).successor()
            }
        },
        to: Key::bare(slot, TIMER).after_prefix(),
    }
}

/// The keys of the webhook markers of one slot: conversations first, then inboxes. Only those after
/// `after` if it is given.
pub fn webhooks_of_slot(slot: Slot, after: Option<&TimelineId>) -> [KeyRange; 2] {
    let all = |kind| KeyRange {
        from: Key::bare(slot, kind),
        to: Key::bare(slot, kind).after_prefix(),
    };
    let [mut conversations, mut inboxes] = [all(WEBHOOK), all(WEBHOOK_INBOX)];
    match after {
        None => {}
        Some(TimelineId::Conversation(conversation)) => {
            let last = ConversationKeys::new(conversation).webhook();
            conversations.from = last.successor();
        }
        Some(TimelineId::Inbox(user)) => {
            conversations.from = conversations.to.clone();
            inboxes.from = UserKeys::new(user).webhook().successor();
        }
    }
    [conversations, inboxes]
}

/// The keys of the conversation heads of one slot; only those after `after` if it is given.
pub fn heads_of_slot(slot: Slot, after: Option<&ConversationId>) -> KeyRange {
    KeyRange {
        from: match after {
            Some(of) => Key::new(slot, CONVERSATION_HEAD, of.as_bytes()).successor(),
            None => Key::bare(slot, CONVERSATION_HEAD),
        },
        to: Key::bare(slot, CONVERSATION_HEAD).after_prefix(),
    }
}

/// The keys of the user records of one slot; only those after `after` if it is given.
pub fn users_of_slot(slot: Slot, after: Option<&UserId>) -> KeyRange {
    KeyRange {
        from: match after {
            Some(user) => UserKeys::new(user).user().successor(),
            None => Key::bare(slot, USER),
        },
        to: Key::bare(slot, USER).after_prefix(),
    }
}

/// The keys of all offloaded ranges of one slot.
pub fn offloaded_of_slot(slot: Slot) -> KeyRange {
    KeyRange {
        from: Key::bare(slot, OFFLOADED),
        to: Key::bare(slot, OFFLOADED).after_prefix(),
    }
}

/// The keys of the outbox markers of one slot; only those after `after` if it is given.
pub fn outbox_of_slot(slot: Slot, after: Option<&ConversationId>) -> KeyRange {
    KeyRange {
        from: match after {
            Some(conversation) => Key::new(slot, OUTBOX, conversation.as_bytes()).successor(),
            None => Key::bare(slot, OUTBOX),
        },
        to: Key::bare(slot, OUTBOX).after_prefix(),
    }
}

/// The keys of one slot that end with a user who does not own them, and serve consent.
pub(crate) fn consent_records_of_slot(slot: Slot) -> [KeyRange; 5] {
    [JOIN_REQUEST, INVITATION, DEPARTURE, CONTACTED, BLOCKER].map(|kind| KeyRange {
        from: Key::bare(slot, kind),
        to: Key::bare(slot, kind).after_prefix(),
    })
}
