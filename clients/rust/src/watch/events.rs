//! The events of watched conversations and users that wait for the event queue.
//!
//! Invariants:
//! - The messages of a room are in the order of `seq`. [`Event::RoomMessagesSkipped`] precedes each
//!   known gap. The session does not read the room messages that it missed.
//! - A watched thread counts as a room: a user who is no member gets its replies in the same way.
//! - The last revision of a conversation and the last presence of a user are never dropped.
//!
//! The session adds the frames of its stream here, and takes events when the application has
//! capacity. A slow application must not stop the stream, so each kind has a limit and its own way
//! to drop events. A room is a conversation without members, whose messages are in no inbox. A
//! revision is the number of a change of a message, such as an edit, in its conversation.

use std::collections::{BTreeMap, VecDeque};

use carillon_proto::v1;

use crate::error::ClientError;
use crate::events::Event;

/// Maximum number of waiting events of rooms. Above it, the oldest messages are dropped.
const READY_MAX: usize = 256;
/// Maximum number of waiting `MessagesUpdated` frames. Above it, only their revision is kept.
/// The queue may then grow by one frame for each watched conversation.
const UPDATES_MAX: usize = 64;
/// Maximum number of waiting live messages. Later ones are dropped: the inbox has them, too.
const LIVE_MESSAGES_MAX: usize = 64;

#[derive(Debug, Default)]
struct Room {
    /// The number of messages that were dropped before the next one that is ready.
    skipped: u32,
    /// The application has left the room, but the node does not know it yet.
    has_left: bool,
}

#[derive(Debug, Default)]
pub(crate) struct WatchEvents {
    rooms: BTreeMap<String, Room>,
    /// The events of rooms, each with the id of its room.
    ready: VecDeque<(String, Event)>,
    /// Early copies of new messages, which also arrive later as inbox entries.
    live: VecDeque<v1::Message>,
    updates: VecDeque<v1::MessagesUpdated>,
    /// The presences, the ends of rooms, and a change of the user's feed of posts. It needs no
    /// limit: a presence replaces that of the same user, and at most one change waits.
    others: VecDeque<Event>,
}

impl WatchEvents {
    /// Records the watched conversations, and drops the events of all others.
    pub(super) fn watch(&mut self, conversations: &[v1::Conversation]) {
        let is_watched = |id: &str| {
            conversations
                .iter()
                .any(|conversation| conversation.conversation_id == id)
        };
        self.rooms.retain(|id, _| is_watched(id));
        self.ready.retain(|(id, _)| is_watched(id));
        self.live
            .retain(|message| is_watched(&message.conversation_id));
        self.updates
            .retain(|update| is_watched(&update.conversation_id));
        for conversation in conversations {
            if matches!(
                conversation.kind(),
                v1::ConversationKind::Room | v1::ConversationKind::Thread
            ) {
                let room = self.rooms.entry(conversation.conversation_id.clone());
                room.or_default().has_left = false;
            }
        }
    }

    /// Drops the present and future events of a room.
    pub(super) fn leave(&mut self, id: &str) {
        if let Some(room) = self.rooms.get_mut(id) {
            *room = Room {
                skipped: 0,
                has_left: true,
            };
            self.ready.retain(|(room, _)| room != id);
        }
    }

    /// Records that the session may no longer be in a room. Returns false if `id` is none of its
    /// rooms.
    pub(super) fn room_lost(&mut self, id: &str, error: &ClientError) -> bool {
        let Some(room) = self.rooms.remove(id) else {
            return false;
        };

        // An application that has left the room expects no further event of it.
        if !room.has_left {
            self.others.push_back(Event::RoomLeft {
                conversation_id: id.to_owned(),
                error: error.clone(),
            });
        }
        true
    }

    /// Drops the waiting messages and their changes, which belong to an earlier history generation.
    pub(crate) fn drop_messages(&mut self) {
        self.ready.clear();
        self.live.clear();
        self.updates.clear();
    }

    pub(crate) fn is_room(&self, id: &str) -> bool {
        self.rooms.contains_key(id)
    }

    /// Adds an event of a room.
    /// At the limit, the oldest event of any room is dropped. Its messages count as skipped in that
    /// room, and `next_of_room` reports them.
    pub(crate) fn push(&mut self, id: String, event: Event) {
        if self.rooms.get(&id).is_none_or(|room| room.has_left) {
            return;
        }
        if self.ready.len() >= READY_MAX
            && let Some((room, gone)) = self.ready.pop_front()
            && let Some(room) = self.rooms.get_mut(&room)
        {
            room.skipped = room.skipped.saturating_add(match gone {
                Event::TimelineMessage(_) => 1,
                Event::RoomMessagesSkipped(skipped) => skipped.skipped_count,
                _ => 0,
            });
        }
        self.ready.push_back((id, event));
    }

    pub(crate) fn add_live_message(&mut self, message: v1::Message) {
        if self.live.len() < LIVE_MESSAGES_MAX {
            self.live.push_back(message);
        }
    }

    /// Adds changes of messages. If too many wait, replaces those of the conversation with a frame
    /// without messages, as a node does after missed changes.
    /// The application then sees a revision without its changes, and reads them with a call.
    pub(crate) fn update_messages(&mut self, mut update: v1::MessagesUpdated) {
        if self.updates.len() >= UPDATES_MAX {
            self.updates
                .retain(|older| older.conversation_id != update.conversation_id);

            // A frame has the changes after `after_revision` through `revision`. This range is
            // empty, so it leaves a gap after the application's last revision.
            update.after_revision = update.revision;
            update.messages = Vec::new();
        }
        self.updates.push_back(update);
    }

    /// Adds the new presence of a watched user, and removes older ones.
    pub(crate) fn update_presence(&mut self, presence: v1::Presence) {
        self.others.retain(
            |event| !matches!(event, Event::Presence(older) if older.user_id == presence.user_id),
        );
        self.others.push_back(Event::Presence(presence));
    }

    /// Adds a change of the feed, unless one waits.
    pub(crate) fn add_feed_change(&mut self) {
        let is_change = |event: &Event| matches!(event, Event::FeedChanged);
        if !self.others.iter().any(is_change) {
            self.others.push_back(Event::FeedChanged);
        }
    }

    pub(crate) fn has_next(&self) -> bool {
        !(self.others.is_empty()
            && self.ready.is_empty()
            && self.live.is_empty()
            && self.updates.is_empty())
    }

    /// Returns the next event. Changes come after the messages that they may refer to.
    pub(crate) fn next(&mut self) -> Option<Event> {
        let event = self.others.pop_front().or_else(|| self.next_of_room());
        let event = event.or_else(|| self.live.pop_front().map(Event::LiveMessage));
        event.or_else(|| self.updates.pop_front().map(Event::MessagesUpdated))
    }

    /// Returns the oldest event of a room. If messages were dropped before it, reports those first.
    fn next_of_room(&mut self) -> Option<Event> {
        let (id, _) = self.ready.front()?;
        let skipped = match self.rooms.get_mut(id) {
            Some(room) => std::mem::take(&mut room.skipped),
            None => 0,
        };
        if skipped > 0 {
            return Some(Event::RoomMessagesSkipped(v1::RoomMessagesSkipped {
                conversation_id: id.clone(),
                skipped_count: skipped,
            }));
        }
        self.ready.pop_front().map(|(_, event)| event)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timeline_message(seq: u64) -> Event {
        Event::TimelineMessage(v1::Message {
            seq,
            ..Default::default()
        })
    }

    #[test]
    fn slow_reader_gets_newest_room_messages_and_skip_count() {
        let mut events = WatchEvents::default();
        events.watch(&[v1::Conversation {
            conversation_id: "live".into(),
            kind: v1::ConversationKind::Room.into(),
            ..Default::default()
        }]);
        for seq in 1..=READY_MAX as u64 + 3 {
            events.push("live".into(), timeline_message(seq));
        }
        let first = events.next();
        assert!(
            matches!(first, Some(Event::RoomMessagesSkipped(skipped)) if skipped.skipped_count == 3)
        );
        assert!(matches!(events.next(), Some(Event::TimelineMessage(message)) if message.seq == 4));
        events.leave("live");
        events.push("live".into(), timeline_message(999));
        assert!(!events.has_next());
    }

    #[test]
    fn first_reply_of_a_watched_thread_needs_no_head() {
        let mut events = WatchEvents::default();
        events.watch(&[v1::Conversation {
            conversation_id: "thread:7,team".into(),
            kind: v1::ConversationKind::Thread.into(),
            ..Default::default()
        }]);
        events.push("thread:7,team".into(), timeline_message(1));
        assert!(matches!(events.next(), Some(Event::TimelineMessage(message)) if message.seq == 1));
    }

    #[test]
    fn slow_reader_learns_last_revision_and_that_it_missed_changes() {
        let mut events = WatchEvents::default();
        let last = UPDATES_MAX as u64 + 1;
        for revision in 1..=last {
            events.update_messages(v1::MessagesUpdated {
                conversation_id: "team".into(),
                after_revision: revision - 1,
                revision,
                messages: vec![v1::Message::default()],
            });
        }
        let Some(Event::MessagesUpdated(update)) = events.next() else {
            panic!("no update");
        };
        assert_eq!((update.after_revision, update.revision), (last, last));
        assert!(update.messages.is_empty() && !events.has_next());
    }
}
