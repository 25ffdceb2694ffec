//! The frames that one stream still has to send: the session's state machine, without I/O.
//!
//! An *inbox* is a user's list of everything new, numbered by `inbox_seq`. Its *head* is its last
//! number. The messages of a *large group* are in no inbox, so a `TimelineHead` tells the client
//! the group's last `seq`. A *room* has no members: a stream enters it to get its messages. The
//! *budget* limits the bytes that all calls and streams of one user hold on this node.
//!
//! A slow client cannot make the queue grow. Instead, inbox entries are dropped, and a `Resync`
//! frame tells the client which range to read with `Sync`. For a large group, a `TimelineHead` does
//! the same.
//!
//! The phases are registering → live → finishing → closed. Frames are queued in encoded form; the
//! stream's body takes all of them at once.
//!
//! Owner of the state: the session, behind its mutex.
//!
//! Invariants:
//! - A stream covers every inbox entry after Welcome's `inbox_head` once and in order, by delivery
//!   or by a Resync.
//! - A stream gets every entry of a large group after a `TimelineHead` once and in order, or
//!   another `TimelineHead`.
//! - Deliveries fill the queue up to `bytes_max`, as far as the user's budget allows. Answers may
//!   exceed both; they are bounded because frames are read only while the queue is shorter.
//! - `sends_in_flight ≤ SENDS_IN_FLIGHT_MAX`, and `read_marks_in_flight ≤ READ_MARKS_IN_FLIGHT_MAX`.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use carillon_api::limits::{READ_MARKS_IN_FLIGHT_MAX, SENDS_IN_FLIGHT_MAX};
use carillon_core::{ConversationId, Seq};
use carillon_proto::v1::server_frame::Frame;
use carillon_proto::v1::{Disconnect, Resync, TimelineHead, resync};
use tonic::{Code, Status};

use crate::admission::budget::{Charge, UNCHARGED_BYTES};
use crate::session::frames::{Entry, inbox_entry_len, put_frame, put_inbox_entry};
use crate::session::rooms::Rooms;

/// Frames that may be dropped or sent later can fill only the queue's size divided by this. The
/// rest stays free for deliveries.
const EPHEMERAL_QUEUE_PARTS: usize = 4;

/// How a stream ends.
#[derive(Debug)]
pub(crate) struct End {
    /// The last frame, if the server ends the stream.
    pub disconnect: Option<Disconnect>,
    /// The status that follows it.
    pub status: Status,
}

impl End {
    /// The client has ended the stream.
    pub fn orderly() -> Self {
        Self {
            disconnect: None,
            status: Status::new(Code::Ok, ""),
        }
    }
}

/// What happens to the queued frames of a stream that is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unsent {
    Send,
    Discard,
}

#[derive(Debug)]
enum Phase {
    /// Waits for the inbox's end. Remembers the largest entry that was pushed meanwhile.
    Registering { dropped_max: u64 },
    /// Deliveries are queued.
    Live,
    /// Accepts nothing new. Ends when the last send and the last read mark are answered.
    Finishing(End),
    /// Ends with this status once the queue is sent; `None` if the status has been sent.
    Closed(Option<Status>),
}

/// The outcome of pushing an entry.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PushOutcome {
    /// Queued.
    Delivered,
    /// Queued after a Resync for the missing entries before it.
    DeliveredAfterGap,
    /// Dropped because the queue is full. This is the first entry since the queue was full.
    Overflowed,
    /// Queued; an older message of the room was dropped for it.
    DeliveredForOlder,
    /// Dropped: already sent, or the stream cannot accept it now.
    Dropped,
}

/// What the response body sends next.
#[derive(Debug)]
pub(crate) enum NextFrame {
    /// Complete frames.
    Frames(Bytes),
    /// The final status.
    End(Status),
    /// Nothing to send now.
    Nothing,
    /// Nothing to send; the stream has ended.
    Gone,
}

/// Whether the reader of a stream's frames may continue.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ReadGate {
    /// Read the next frame.
    Open,
    /// Wait until the queue is shorter.
    Full,
    /// Stop: the stream is ending.
    Closed,
}

/// The frames that one stream has to send: the state machine of a session, without I/O.
#[derive(Debug)]
pub(crate) struct SessionQueue {
    /// Complete frames. Each reserves its exact length, so a single frame needs one allocation of
    /// that size, and an idle stream has none.
    buffer: BytesMut,
    bytes_max: usize,
    /// The buffer in its user's budget, once the user is known.
    charge: Option<Charge>,
    phase: Phase,
    /// The last inbox entry that was queued, covered by a Resync, or dropped.
    last_inbox_seq: u64,
    /// Entries after this one, up to `last_inbox_seq`, were dropped; their Resync is not queued yet.
    overflowed_after: Option<u64>,
    /// Large groups whose `TimelineHead` must be sent. Their messages are dropped until then.
    pending_heads: BTreeMap<ConversationId, Seq>,
    /// The rooms that the stream has entered, and their waiting messages.
    rooms: Rooms,
    sends_in_flight: u32,
    read_marks_in_flight: u32,
}

impl SessionQueue {
    /// Creates the queue of a stream that has not sent hello yet.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            buffer: BytesMut::new(),
            bytes_max,
            charge: None,
            phase: Phase::Registering { dropped_max: 0 },
            last_inbox_seq: 0,
            overflowed_after: None,
            pending_heads: BTreeMap::new(),
            rooms: Rooms::default(),
            sends_in_flight: 0,
            read_marks_in_flight: 0,
        }
    }

    /// Counts the queue in its user's budget from now on.
    pub fn set_charge(&mut self, charge: Charge) {
        self.charge = Some(charge);
    }

    /// Whether the buffer may grow by these bytes. If so, they are charged.
    fn reserve(&mut self, bytes: usize) -> bool {
        let bytes = self.buffer.len() + bytes;
        // A short queue is free of charge, so that one message fits even if the budget is used up.
        let charge = self.charge.as_mut().filter(|_| bytes > UNCHARGED_BYTES);
        bytes <= self.bytes_max && charge.is_none_or(|charge| charge.try_resize(bytes).is_ok())
    }

    /// Starts deliveries. `head` is the inbox's end; returns the end after which deliveries start.
    /// The caller must queue Welcome before it releases the queue. Returns `None` if the stream is
    /// ending.
    pub fn go_live(&mut self, head: u64) -> Option<u64> {
        let Phase::Registering { dropped_max } = self.phase else {
            return None;
        };
        // Entries that were dropped while registering may be newer than `head`. Welcome announces
        // an end that includes them, so the client reads them with `Sync`.
        self.last_inbox_seq = head.max(dropped_max);
        self.phase = Phase::Live;
        Some(self.last_inbox_seq)
    }

    /// Queues a committed inbox entry.
    pub fn push(&mut self, entry: &Entry<'_>) -> PushOutcome {
        let inbox_seq = entry.inbox_seq;
        match &mut self.phase {
            Phase::Live => {}
            Phase::Registering { dropped_max } => {
                *dropped_max = (*dropped_max).max(inbox_seq);
                return PushOutcome::Dropped;
            }
            Phase::Finishing(_) | Phase::Closed(_) => return PushOutcome::Dropped,
        }

        if inbox_seq <= self.last_inbox_seq {
            return PushOutcome::Dropped;
        }
        // The position also advances for a dropped entry. After an overflow, all entries are
        // dropped until the queue is empty, and then one Resync covers them.
        let after = self.last_inbox_seq;
        self.last_inbox_seq = inbox_seq;
        if self.overflowed_after.is_some() {
            return PushOutcome::Dropped;
        }
        if !self.reserve(inbox_entry_len(entry)) {
            self.overflowed_after = Some(after);
            return PushOutcome::Overflowed;
        }

        let gap = inbox_seq > after + 1;
        if gap {
            self.queue_resync(after, inbox_seq - 1, resync::Reason::Gap);
        }
        put_inbox_entry(&mut self.buffer, entry);
        if gap {
            PushOutcome::DeliveredAfterGap
        } else {
            PushOutcome::Delivered
        }
    }

    /// Queues a message of a large group or a room, as a complete frame. Messages of a room go only
    /// to the streams that have entered it. `is_member` says whether the stream's user is a member
    /// of the large group.
    pub fn push_timeline(
        &mut self,
        group: &ConversationId,
        seq: Seq,
        frame: &Bytes,
        is_member: bool,
    ) -> PushOutcome {
        if self.is_ending() {
            return PushOutcome::Dropped;
        }
        // `None`: the stream has entered no such room. `Some(true)`: an older message was dropped.
        match self.rooms.push_timeline(group, frame) {
            Some(true) => return PushOutcome::DeliveredForOlder,
            Some(false) => return PushOutcome::Delivered,
            None if !is_member => return PushOutcome::Dropped,
            None => {}
        }

        // This message must not precede the pending head, so the head moves to cover it.
        if let Some(last) = self.pending_heads.get_mut(group) {
            *last = seq;
            return PushOutcome::Dropped;
        }
        if !self.reserve(frame.len()) {
            self.pending_heads.insert(group.clone(), seq);
            return PushOutcome::Overflowed;
        }
        self.buffer.extend_from_slice(frame);
        PushOutcome::Delivered
    }

    /// Queues the last `seq` of a large group or a room. The messages after it follow.
    pub fn timeline_head(&mut self, group: &ConversationId, last: Seq, is_member: bool) {
        // `Rooms::head` queues the frame for an entered room. Otherwise only a member gets it.
        if !self.is_ending() && !self.rooms.head(group, last) && is_member {
            self.pending_heads.insert(group.clone(), last);
        }
    }

    /// The stream's rooms; `None` unless the stream is live.
    pub fn rooms(&mut self) -> Option<&mut Rooms> {
        let is_live = matches!(self.phase, Phase::Live);
        is_live.then_some(&mut self.rooms)
    }

    /// Leaves all rooms.
    pub fn leave_rooms(&mut self) -> Vec<ConversationId> {
        self.rooms.leave_all()
    }

    /// Whether the stream is live and reads fast enough for frames that are no deliveries.
    pub fn has_space(&self) -> bool {
        self.buffer.len() <= self.bytes_max / EPHEMERAL_QUEUE_PARTS
            && matches!(self.phase, Phase::Live)
    }

    /// Queues a complete frame that may be dropped or sent later. Returns false if the stream is
    /// slow or ending.
    pub fn try_push_encoded(&mut self, frame: &[u8]) -> bool {
        let accepts = self.has_space();
        if accepts {
            self.buffer.extend_from_slice(frame);
        }
        accepts
    }

    /// Queues a frame that can also be sent later. Returns false if the stream is slow or ending.
    pub fn try_push(&mut self, frame: Frame) -> bool {
        let accepts = self.has_space();
        if accepts {
            self.answer(frame);
        }
        accepts
    }

    /// Handles the inbox's end as reported by a new leader. Entries that did not arrive become a
    /// Resync. Returns true if there are any.
    pub fn on_inbox_head(&mut self, head: u64) -> bool {
        if !matches!(self.phase, Phase::Live) || head <= self.last_inbox_seq {
            return false;
        }
        let after = std::mem::replace(&mut self.last_inbox_seq, head);
        // Entries that were dropped before are covered by the same Resync.
        if self.overflowed_after.is_none() {
            self.queue_resync(after, head, resync::Reason::Gap);
        }
        true
    }

    /// Counts a new send. Returns false when too many are unanswered.
    pub fn begin_send(&mut self) -> bool {
        let fits = self.sends_in_flight < SENDS_IN_FLIGHT_MAX;
        self.sends_in_flight += u32::from(fits);
        fits
    }

    /// Under overload, the router prefers the send of a stream that waits for no other one.
    pub fn has_sends_in_flight(&self) -> bool {
        self.sends_in_flight > 0
    }

    /// Queues the answer to a send that was counted.
    pub fn finish_send(&mut self, answer: Frame) {
        self.sends_in_flight = self
            .sends_in_flight
            .checked_sub(1)
            .expect("every answered send was counted");
        self.answer(answer);
        self.end_if_finished();
    }

    /// Counts a new read mark. Returns false when too many are unanswered.
    pub fn begin_read_mark(&mut self) -> bool {
        let fits = self.read_marks_in_flight < READ_MARKS_IN_FLIGHT_MAX;
        self.read_marks_in_flight += u32::from(fits);
        fits
    }

    /// Queues the answer to a read mark that was counted.
    pub fn finish_read_mark(&mut self, answer: Frame) {
        self.read_marks_in_flight -= 1;
        self.answer(answer);
        self.end_if_finished();
    }

    /// Queues a frame that is not a delivery.
    pub fn answer(&mut self, frame: Frame) {
        if !matches!(self.phase, Phase::Closed(_)) {
            put_frame(&mut self.buffer, frame);
        }
    }

    /// The last inbox entry that was delivered or covered by a Resync.
    pub fn delivered_through(&self) -> u64 {
        self.overflowed_after.unwrap_or(self.last_inbox_seq)
    }

    /// Ends the stream once every send and read mark is answered. Returns false if it is already ending.
    pub fn finish(&mut self, end: End) -> bool {
        if self.is_ending() {
            return false;
        }
        self.phase = Phase::Finishing(end);
        self.end_if_finished();
        true
    }

    /// Ends the stream now. Returns false if it is already closed.
    pub fn close(&mut self, end: End, unsent: Unsent) -> bool {
        if matches!(self.phase, Phase::Closed(_)) {
            return false;
        }
        if unsent == Unsent::Discard {
            // The queue holds only complete frames, so the stream stays valid without them.
            self.buffer = BytesMut::new();
        }
        if let Some(disconnect) = end.disconnect {
            self.answer(Frame::Disconnect(disconnect));
        }
        self.phase = Phase::Closed(Some(end.status));
        true
    }

    /// The client has disconnected: nothing can be sent.
    pub fn abandon(&mut self) {
        self.buffer = BytesMut::new();
        self.phase = Phase::Closed(None);
    }

    /// Removes the next frames to send.
    pub fn next_frame(&mut self) -> NextFrame {
        if self.buffer.is_empty() {
            self.queue_missed();
        }
        if matches!(self.phase, Phase::Live) {
            self.rooms.fill(&mut self.buffer, self.bytes_max);
        }
        if !self.buffer.is_empty() {
            let bytes = std::mem::take(&mut self.buffer).freeze();
            // The guard, the layer in front of the port, charges these bytes as a part of the
            // response.
            if let Some(charge) = &mut self.charge {
                charge.resize(0);
            }
            // The buffer is empty again. Queue the Resync now, so that deliveries resume after it.
            self.queue_missed();
            return NextFrame::Frames(bytes);
        }
        match &mut self.phase {
            Phase::Closed(status) => status.take().map_or(NextFrame::Gone, NextFrame::End),
            _ => NextFrame::Nothing,
        }
    }

    /// Whether more frames may be read from the client.
    /// Each frame may cause an answer, which is never dropped. So reading pauses unless the queue
    /// has space for one more byte.
    pub fn gate(&mut self) -> ReadGate {
        if self.is_ending() {
            ReadGate::Closed
        } else if !self.reserve(1) {
            ReadGate::Full
        } else {
            ReadGate::Open
        }
    }

    /// True when no more frames are read from the client.
    pub fn is_ending(&self) -> bool {
        matches!(self.phase, Phase::Finishing(_) | Phase::Closed(_))
    }

    /// True when only the queued frames are still sent.
    pub fn is_closed(&self) -> bool {
        matches!(self.phase, Phase::Closed(_))
    }

    /// The queue is empty: queues the Resync and the timeline heads for dropped entries.
    fn queue_missed(&mut self) {
        if !matches!(self.phase, Phase::Live) {
            return;
        }
        if let Some(after) = self.overflowed_after.take() {
            self.queue_resync(after, self.last_inbox_seq, resync::Reason::SlowConsumer);
        }
        for (group, last) in std::mem::take(&mut self.pending_heads) {
            self.answer(Frame::TimelineHead(TimelineHead {
                conversation_id: group.as_str().to_owned(),
                last_seq: last.0,
            }));
        }
    }

    fn queue_resync(&mut self, after: u64, to: u64, reason: resync::Reason) {
        let resync = Resync {
            after_inbox_seq: after,
            to_inbox_seq: to,
            reason: reason.into(),
        };
        put_frame(&mut self.buffer, Frame::Resync(resync));
    }

    /// Closes a finishing stream after its last answer. Disconnect is then the last frame.
    fn end_if_finished(&mut self) {
        let is_answering = self.sends_in_flight > 0 || self.read_marks_in_flight > 0;
        if is_answering || !matches!(self.phase, Phase::Finishing(_)) {
            return;
        }
        let Phase::Finishing(end) = std::mem::replace(&mut self.phase, Phase::Closed(None)) else {
            return;
        };
        if let Some(disconnect) = end.disconnect {
            put_frame(&mut self.buffer, Frame::Disconnect(disconnect));
        }
        self.phase = Phase::Closed(Some(end.status));
    }
}

#[cfg(test)]
mod tests;
