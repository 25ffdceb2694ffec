//! The rooms of one stream, and the room messages that wait to be sent. Part of [`super::queue`],
//! without I/O. Broadcasts are rooms that a stream joins automatically.
//!
//! A *room* is a conversation without a member list. A stream enters it by watching it.
//!
//! Rooms are live: late messages are useless to a slow stream. So new messages replace the oldest
//! ones, and the stream is told how many it missed. Each message is in memory once for all streams
//! that wait for it.
//!
//! Owner of the state: the session's queue. Invariants: a stream has entered at most [`ROOMS_MAX`]
//! rooms, not counting broadcasts. Each room has at most [`ROOM_WAITING_MAX`] waiting frames, which
//! are sent in order.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use carillon_api::limits::WATCHED_CONVERSATIONS_MAX;
use carillon_core::{ConversationId, Seq};
use carillon_proto::v1::server_frame::Frame;
use carillon_proto::v1::{RoomMessagesSkipped, TimelineHead};

use crate::session::frames::put_frame;

/// Maximum number of rooms that a stream may enter.
pub(crate) const ROOMS_MAX: usize = WATCHED_CONVERSATIONS_MAX;
/// Maximum number of waiting messages of a room, for each stream.
/// A higher one lets a stream survive longer bursts, but shows it older messages.
pub(crate) const ROOM_WAITING_MAX: usize = 256;

/// A waiting frame.
#[derive(Debug)]
enum WaitingFrame {
    /// A message, as a complete frame.
    Message(Bytes),
    /// The last `seq` of the room. All messages after it follow.
    Head(Seq),
}

#[derive(Debug)]
struct Room {
    id: ConversationId,
    waiting: VecDeque<WaitingFrame>,
    /// Messages that were dropped before the waiting ones.
    skipped: u32,
}

/// The rooms of one stream, and their messages that wait to be sent.
#[derive(Debug, Default)]
pub(crate) struct Rooms(Vec<Room>);

impl Rooms {
    /// Enters a room. Returns false if the stream is in the maximum number of rooms.
    pub fn enter(&mut self, id: &ConversationId) -> bool {
        if self.0.iter().any(|room| room.id == *id) {
            return true;
        }
        // The client does not choose its broadcasts, so they do not count against the limit.
        let entered = self.0.iter().filter(|room| !room.id.is_broadcast());
        let has_space = id.is_broadcast() || entered.count() < ROOMS_MAX;
        if has_space {
            self.0.push(Room {
                id: id.clone(),
                waiting: VecDeque::new(),
                skipped: 0,
            });
        }
        has_space
    }

    /// Whether the stream is in a room.
    pub fn contains(&self, id: &ConversationId) -> bool {
        self.0.iter().any(|room| room.id == *id)
    }

    /// Leaves a room. Returns false if the stream was not in it.
    pub fn leave(&mut self, id: &ConversationId) -> bool {
        let before = self.0.len();
        self.0.retain(|room| room.id != *id);
        self.0.len() < before
    }

    /// Leaves all rooms.
    pub fn leave_all(&mut self) -> Vec<ConversationId> {
        let rooms = std::mem::take(&mut self.0).into_iter();
        rooms.map(|room| room.id).collect()
    }

    /// Queues a message of a room. Returns `None` if the stream is not in the room, otherwise
    /// whether an older message was dropped.
    pub fn push_timeline(&mut self, id: &ConversationId, frame: &Bytes) -> Option<bool> {
        self.enqueue(id, WaitingFrame::Message(frame.clone()))
    }

    /// Queues the last `seq` of a room. Returns false if the stream is not in the room.
    pub fn head(&mut self, id: &ConversationId, last: Seq) -> bool {
        self.enqueue(id, WaitingFrame::Head(last)).is_some()
    }

    /// Queues a frame of a room. Returns `None` if the stream is not in the room, otherwise whether
    /// an older message was dropped.
    fn enqueue(&mut self, id: &ConversationId, new: WaitingFrame) -> Option<bool> {
        let room = self.0.iter_mut().find(|room| room.id == *id)?;
        let mut skips = false;
        if room.waiting.len() >= ROOM_WAITING_MAX {
            // A dropped head is no missed message, so it is not counted.
            skips = matches!(room.waiting.pop_front(), Some(WaitingFrame::Message(_)));
            room.skipped = room.skipped.saturating_add(u32::from(skips));
        }
        room.waiting.push_back(new);
        Some(skips)
    }

    /// Moves waiting frames to a buffer, until the buffer has `bytes_max`.
    /// The last frame may exceed that size. Rooms are emptied in the order of entering, and each
    /// call starts with the first. So on a slow stream, a busy room makes later ones skip messages.
    pub fn fill(&mut self, buffer: &mut BytesMut, bytes_max: usize) {
        for room in &mut self.0 {
            while buffer.len() < bytes_max
                && let Some(next) = room.waiting.pop_front()
            {
                let conversation_id = || room.id.as_str().to_owned();
                let skipped = std::mem::take(&mut room.skipped);
                if skipped > 0 {
                    let skipped = RoomMessagesSkipped {
                        conversation_id: conversation_id(),
                        skipped_count: skipped,
                    };
                    put_frame(buffer, Frame::RoomMessagesSkipped(skipped));
                }
                match next {
                    WaitingFrame::Message(frame) => buffer.extend_from_slice(&frame),
                    WaitingFrame::Head(last) => {
                        let head = TimelineHead {
                            conversation_id: conversation_id(),
                            last_seq: last.0,
                        };
                        put_frame(buffer, Frame::TimelineHead(head));
                    }
                }
            }
            // An idle stream keeps no buffer.
            if room.waiting.is_empty() {
                room.waiting = VecDeque::new();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn room(id: &str) -> ConversationId {
        ConversationId::copied(id).expect("an id")
    }

    #[test]
    fn slow_stream_gets_newest_room_messages() {
        let (mut rooms, id) = (Rooms::default(), room("live"));
        assert_eq!(rooms.push_timeline(&id, &Bytes::from_static(b"x")), None);
        assert!(rooms.enter(&id) && rooms.enter(&id));
        assert!(rooms.head(&id, Seq(9)));
        let posted = |number: usize| Bytes::from(vec![number as u8; 10]);
        let skipped: Vec<_> = (0..ROOM_WAITING_MAX + 4)
            .map(|number| {
                rooms
                    .push_timeline(&id, &posted(number))
                    .expect("the stream is in the room")
            })
            .collect();
        // The first dropped frame is the timeline head, not a message.
        assert_eq!(skipped.iter().filter(|skipped| **skipped).count(), 4);
        let mut buffer = BytesMut::new();
        rooms.fill(&mut buffer, 1);
        let said = buffer.len() - 10;
        assert_eq!(
            buffer[said..],
            posted(4),
            "the number of dropped messages comes first"
        );
        rooms.fill(&mut buffer, usize::MAX);
        assert_eq!(
            buffer.len(),
            said + ROOM_WAITING_MAX * 10,
            "all other messages"
        );
        assert!(rooms.leave(&id) && !rooms.leave(&id));
    }

    #[test]
    fn rooms_of_a_stream_are_limited() {
        let mut rooms = Rooms::default();
        let entered = (0..ROOMS_MAX + 1).map(|number| rooms.enter(&room(&number.to_string())));
        let entered: Vec<bool> = entered.collect();
        assert!(entered[..ROOMS_MAX].iter().all(|entered| *entered));
        assert!(!entered[ROOMS_MAX]);
        assert_eq!(rooms.leave_all().len(), ROOMS_MAX);
        assert!(rooms.enter(&room("another")));
    }
}
