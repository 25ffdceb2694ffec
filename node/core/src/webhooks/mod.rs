//! Webhook events: entries of timelines, inbox entries that offline users have missed, and reports.
//!
//! Ann's message becomes entry 42 of a group, and the group gets a
//! [`crate::records::WebhookRecord`] at position 41. The shard's leader sends the event to the
//! application backend, and then advances the record. So no event is lost with a leader, but a new
//! leader may send the last ones again. An event that the backend has rejected becomes a *dead
//! letter*.
//!
//! # Invariants
//! - While a timeline has unsent events, it has a record with a position before them.
//! - A dead letter is stored at most once, and a slot keeps up to [`DEAD_LETTERS_MAX`].
//!
//! # Files
//! - `records.rs`, `commands.rs`: positions and dead letters, and their changes.
//! - `apply/`: `positions` and `dead_letters` store them.
//! - `read/`: `events` finds the unsent events, and `dead_letters` lists the rejected ones.

pub(crate) mod apply;
pub(crate) mod commands;
pub(crate) mod read;
pub(crate) mod records;

use std::fmt;

use carillon_codec::{Decode, Encode};

use crate::ids::{ConversationId, Slot, TimestampMs, UserId};
use crate::moderation::reports::ReportId;

/// Which events the commands of a batch produce. It is part of the batch, so that all replicas
/// store the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WebhookPolicy {
    /// Events for entries of conversation timelines.
    pub entries: bool,
    /// Events for messages to offline users.
    pub missed: bool,
}

const ENTRIES: u8 = 1;
const MISSED: u8 = 2;

impl WebhookPolicy {
    /// No events.
    pub const NONE: WebhookPolicy = WebhookPolicy {
        entries: false,
        missed: false,
    };

    /// The policy as two bits.
    pub(crate) fn bits(self) -> u8 {
        let entries = if self.entries { ENTRIES } else { 0 };
        let missed = if self.missed { MISSED } else { 0 };
        entries | missed
    }

    /// The policy from its bits; none when an unknown bit is set.
    pub(crate) fn from_bits(bits: u8) -> Option<WebhookPolicy> {
        (bits & !(ENTRIES | MISSED) == 0).then_some(WebhookPolicy {
            entries: bits & ENTRIES != 0,
            missed: bits & MISSED != 0,
        })
    }
}

/// The timeline of an event.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Encode)]
pub enum TimelineId {
    /// The timeline of a conversation.
    #[codec(tag = OF_CONVERSATION)]
    Conversation(ConversationId),
    /// The inbox of a user.
    #[codec(tag = OF_INBOX)]
    Inbox(UserId),
    /// A report. Its only entry is its creation, at [`REPORT_CREATED_SEQ`].
    #[codec(tag = OF_REPORT)]
    Report(ReportId),
}

/// The position of the only event of a report.
pub const REPORT_CREATED_SEQ: u64 = 1;

pub(crate) const OF_CONVERSATION: u8 = 1;
pub(crate) const OF_INBOX: u8 = 2;
pub(crate) const OF_REPORT: u8 = 3;

impl TimelineId {
    /// The slot of the timeline.
    pub fn slot(&self) -> Slot {
        match self {
            TimelineId::Conversation(conversation) => conversation.slot(),
            TimelineId::Inbox(user) => user.slot(),
            TimelineId::Report(report) => report.slot,
        }
    }
}

/// The position through which a timeline's events were sent.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct WebhookPosition {
    /// The timeline.
    pub timeline: TimelineId,
    /// The seq or inbox seq of the last sent entry.
    pub through: u64,
}

/// The maximum number of dead letters per slot. A new one evicts the oldest of the timeline with
/// the most.
pub const DEAD_LETTERS_MAX: usize = 64;

/// The id of an event, which is an entry of a timeline. Its text form is
/// `message_created/CONVERSATION/SEQ`, `message_missed/USER/INBOX_SEQ` or `report_created/REPORT/1`.
/// The application backend sees it with the history generation at its end. That text changes when
/// the cluster's data is rewound, as by a restore, after which a seq may name another entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Decode, Encode)]
pub struct EventId {
    /// The timeline of the entry.
    pub timeline: TimelineId,
    /// The seq or inbox seq of the entry.
    pub seq: u64,
}

// The names of the events in `carillon.v1.WebhookEvent`.
const MESSAGE_CREATED: &str = "message_created";
const MESSAGE_MISSED: &str = "message_missed";
const REPORT_CREATED: &str = "report_created";

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, id) = match &self.timeline {
            TimelineId::Conversation(conversation) => (MESSAGE_CREATED, conversation.as_str()),
            TimelineId::Inbox(user) => (MESSAGE_MISSED, user.as_str()),
            TimelineId::Report(report) => {
                return write!(f, "{REPORT_CREATED}/{report}/{}", self.seq);
            }
        };
        write!(f, "{what}/{id}/{}", self.seq)
    }
}

impl EventId {
    /// The slot of the event's timeline.
    pub fn slot(&self) -> Slot {
        self.timeline.slot()
    }

    /// Parses the text form; none when it is not an event id.
    pub fn parse(text: &str) -> Option<Self> {
        // This relies on ids without `/`, and accepts no history generation at the end.
        let (what, rest) = text.split_once('/')?;
        let (id, seq) = rest.split_once('/')?;
        let timeline = match what {
            MESSAGE_CREATED => TimelineId::Conversation(ConversationId::copied(id).ok()?),
            MESSAGE_MISSED => TimelineId::Inbox(UserId::copied(id).ok()?),
            REPORT_CREATED => TimelineId::Report(ReportId::parse(id)?),
            _ => return None,
        };
        let seq = seq.parse().ok()?;
        let event = EventId { timeline, seq };
        // Each event has exactly one id: reject "07" and "+7".
        (event.to_string() == text).then_some(event)
    }
}

/// A dead letter: an event that the application backend has rejected.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DeadLetter {
    /// When the event was rejected.
    pub at: TimestampMs,
    /// The event.
    pub id: EventId,
    /// The HTTP status of the response.
    pub status: u16,
}

/// A change of the dead-letter list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum DeadLetterChange {
    /// Adds an event that was rejected with this HTTP status. Does nothing when the event is
    /// already on the list, or was sent since.
    #[codec(tag = 1)]
    Store {
        /// The status.
        status: u16,
    },
    /// Deletes the event from the list.
    #[codec(tag = 2)]
    Remove,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn webhook_event_ids_are_canonical() {
        for id in [
            "message_created/team/7",
            "message_created/direct:ann,bob/1",
            "message_created/direct:auth0|5f7,f:1f3:ann/1",
            "message_missed/bob/17",
            "report_created/4095-77/1",
        ] {
            let event = EventId::parse(id).expect(id);
            assert_eq!(event.to_string(), id);
        }
        for other in [
            "",
            "message_created/team",
            "message_created//7",
            "message_created/team/",
            "message_created/team/07",
            "message_created/team/+7",
            "message_created/team/7/8",
            "message_missed/direct:ann,bob/1",
            "message_read/bob/7",
            "report_created/4096-77/1",
            "report_created/07-77/1",
        ] {
            assert_eq!(EventId::parse(other), None, "{other}");
        }
    }
}
