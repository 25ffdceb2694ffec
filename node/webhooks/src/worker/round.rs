//! Reads the next events of a shard from its state. The events of one read are a *round*.
//!
//! A *timeline* is a conversation, an inbox or a report. A round has the new events of some timelines,
//! and the position to store for each timeline once the application backend has accepted its events.
//!
//! The stored position is the timeline's *marker*, which exists only while it has unsent events. A
//! timeline is *set aside* while another task retries it. A *bad block* is a part of the state that
//! the local disk cannot read.
//!
//! Has no state.

use carillon_api::reports;
use carillon_clock::now;
use carillon_core::moderation::reports::ReportId;
use carillon_core::read::{self, LargeGroupSummaries, MissedMessagesPage};
use carillon_core::webhooks::{EventId, REPORT_CREATED_SEQ, TimelineId, WebhookPosition};
use carillon_core::{ConversationId, UserId};
use carillon_proto::v1;
use carillon_store::{ShardReader, unless_bad_block};
use carillon_worker::LocalReplica;
use parking_lot::Mutex;
use prost::Message as _;

use crate::events;
use crate::worker::pending::PendingTimelines;

/// Maximum number of events in a request.
const EVENTS_MAX: usize = 256;
/// Approximate maximum size of the messages in a request, in bytes. A single message may be larger.
const EVENT_BYTES_MAX: usize = 1 << 20;
/// Maximum number of inbox entries that are read at a time.
const INBOX_ENTRIES_MAX: usize = 256;
/// Maximum number of timelines that are read for one request. Most have no new events.
const TIMELINES_MAX: usize = 1_024;
/// Number of markers that are read at a time.
const MARKERS_PAGE: usize = 1_000;

/// Where an event comes from.
#[derive(Debug, Clone)]
pub struct Origin {
    /// Its timeline and position.
    pub id: EventId,
    /// The user who has caused it; may be empty.
    pub sender: String,
    /// When it occurred, in milliseconds.
    pub at_ms: i64,
}

/// The events that one pass has collected.
#[derive(Default)]
pub struct Round {
    /// The events to send.
    pub events: Vec<v1::WebhookEvent>,
    /// The origin of each event.
    pub origins: Vec<Origin>,
    event_bytes: usize,
    /// The positions of the timelines after these events.
    pub positions: Vec<WebhookPosition>,
    /// References to the missed messages of users, with the badge (unread count) of each user. The
    /// caller reads the messages, and turns them into events.
    pub missed: Vec<(UserId, MissedMessagesPage, u64)>,
    /// Timelines with more events.
    pub remaining: Vec<TimelineId>,
}

impl Round {
    fn is_full(&self) -> bool {
        let missed = self
            .missed
            .iter()
            .map(|(_, missed, _)| missed.messages.len());
        self.events.len() + missed.sum::<usize>() >= EVENTS_MAX
            || self.event_bytes >= EVENT_BYTES_MAX
    }

    /// Adds an event.
    pub fn add(&mut self, event: v1::WebhookEvent, origin: Origin) {
        self.event_bytes += event.encoded_len();
        self.events.push(event);
        self.origins.push(origin);
    }

    /// Removes and returns the events for which `is_held` is true. The position of each such
    /// timeline moves before its first removed event, so that a later round reads it again.
    /// `is_held` gets the index of each event. It must also be true for all later events of the
    /// same timeline.
    pub fn hold_back(&mut self, is_held: impl Fn(usize, &Origin) -> bool) -> Vec<Origin> {
        let events = std::mem::take(&mut self.events);
        let origins = std::mem::take(&mut self.origins);
        let mut held = Vec::new();
        for (index, (event, origin)) in events.into_iter().zip(origins).enumerate() {
            if is_held(index, &origin) {
                for position in &mut self.positions {
                    if position.timeline == origin.id.timeline {
                        position.through = position.through.min(origin.id.seq.saturating_sub(1));
                    }
                }
                held.push(origin);
            } else {
                self.events.push(event);
                self.origins.push(origin);
            }
        }
        held
    }
}

/// Collects the next events. Missed messages are only references, since they are in other shards.
/// Reads the store, so it may block.
pub fn collect(
    pending: &Mutex<PendingTimelines>,
    is_set_aside: impl Fn(&TimelineId) -> bool,
    replica: &dyn LocalReplica,
) -> Round {
    let reader = replica.reader();
    // `pending` is a bounded list in memory of the timelines with markers. If it lacks some and has
    // space for them, it is filled from the state.
    if pending.lock().take_incomplete() {
        // A bad block ends the scan, and that is accepted. The timelines behind it are listed again
        // with their next event, or by the next leader on another disk.
        unless_bad_block(|| read_markers(pending, reader));
    }
    let mut round = Round::default();
    for _ in 0..TIMELINES_MAX {
        if round.is_full() {
            break;
        }
        let Some(timeline) = pending.lock().next() else {
            break;
        };
        // A timeline that is set aside returns to the list afterwards.
        if !is_set_aside(&timeline) {
            read_timeline(replica, timeline, &mut round);
        }
    }
    round
}

/// Adds the next events of one timeline. Reads the store, so it may block.
pub fn read_timeline(replica: &dyn LocalReplica, timeline: TimelineId, round: &mut Round) {
    let reader = replica.reader();
    // After a split, another shard sends the events of this timeline.
    if !reader.slots().contains(timeline.slot()) {
        return;
    }
    // A bad block interrupts these functions. Each reads before it changes the round, so the round
    // gets no partial result. The timeline keeps its marker, and loses no event.
    unless_bad_block(|| match timeline {
        TimelineId::Conversation(conversation) => read_entries(reader, conversation, round),
        TimelineId::Inbox(user) => read_inbox(replica, user, round),
        TimelineId::Report(id) => read_report(reader, id, round),
    });
}

/// Lists all timelines of the shard that have a marker.
fn read_markers(pending: &Mutex<PendingTimelines>, reader: &ShardReader) {
    let mut after = None;
    loop {
        let page =
            read::pending_webhook_timelines(reader, reader.slots(), after.as_ref(), MARKERS_PAGE);
        let is_last = page.len() < MARKERS_PAGE;
        after = page.last().cloned();
        let mut pending = pending.lock();
        page.into_iter().for_each(|timeline| pending.add(timeline));
        if is_last {
            return;
        }
    }
}

/// Adds the unsent entries of a conversation, as many as fit into the round.
fn read_entries(reader: &ShardReader, conversation: ConversationId, round: &mut Round) {
    // Read at least one entry, so that the timeline advances.
    let max = EVENTS_MAX.saturating_sub(round.events.len()).max(1);
    let mut bytes = EVENT_BYTES_MAX.saturating_sub(round.event_bytes);
    let Some(page) = read::pending_webhook_entries(reader, &conversation, max, bytes) else {
        return;
    };
    // An empty page moves the marker to the end: no unsent entry exists any longer.
    let (mut through, mut found) = (page.last_seq, Vec::new());
    for (seq, record) in page.messages {
        through = seq;
        // A withheld message is visible only to its sender, so it causes no event.
        if !record.is_withheld {
            let origin = Origin {
                id: EventId {
                    timeline: TimelineId::Conversation(conversation.clone()),
                    seq: seq.0,
                },
                sender: record.sender.as_str().to_owned(),
                at_ms: record.at.0,
            };
            let event = events::message_created(reader, &conversation, seq, record);
            // The event of an edit includes the edited message, which the page has not counted. So
            // the size is checked again here.
            bytes = bytes.saturating_sub(event.encoded_len());
            found.push((event, origin));
            if bytes == 0 {
                break;
            }
        }
    }
    for (event, origin) in found {
        round.add(event, origin);
    }
    let timeline = TimelineId::Conversation(conversation);
    round.positions.push(WebhookPosition {
        timeline: timeline.clone(),
        through: through.0,
    });
    if through < page.last_seq {
        round.remaining.push(timeline);
    }
}

fn read_report(reader: &ShardReader, id: ReportId, round: &mut Round) {
    if !read::has_pending_report_event(reader, id) {
        return;
    }
    let created = reports::created(reader, id);
    let origin = Origin {
        id: EventId {
            timeline: TimelineId::Report(id),
            seq: REPORT_CREATED_SEQ,
        },
        sender: String::new(),
        at_ms: created.created_at_ms,
    };
    round.add(events::report_created(id, created), origin);
    round.positions.push(WebhookPosition {
        timeline: TimelineId::Report(id),
        through: REPORT_CREATED_SEQ,
    });
}

/// Adds the messages that no device of a user has acknowledged, unless a device may be connected.
fn read_inbox(replica: &dyn LocalReplica, user: UserId, round: &mut Round) {
    let reader = replica.reader();
    let Some(missed) = read::missed(reader, &user, now(), INBOX_ENTRIES_MAX) else {
        return;
    };
    // Without a missed message there is no event, but the marker must still pass the read entries.
    if missed.messages.is_empty() {
        let timeline = TimelineId::Inbox(user);
        if !missed.is_end {
            round.remaining.push(timeline.clone());
        }
        let through = missed.through.0;
        round.positions.push(WebhookPosition { timeline, through });
    } else if replica.may_be_online(&user) {
        // A connected device may acknowledge the messages soon, or the node will soon notice that
        // it has disconnected.
        round.remaining.push(TimelineId::Inbox(user));
    } else {
        // Large groups are in other shards, and are not asked for their newest messages.
        let badge = replica
            .unread_rows(&user)
            .badge(&LargeGroupSummaries::default(), now());
        // No position yet: `resolve_missed` must read the messages first, and that may fail.
        round.missed.push((user, missed, badge));
    }
}
