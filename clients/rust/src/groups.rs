//! The timelines of large groups, whose messages are in no inbox. Each entry is delivered once and
//! in order, starting at the end of the timeline at the first `TimelineHead`. Entries that a stream
//! skipped are read as pages, which leave out unlisted entries and hidden messages.
//!
//! The session's task owns the state. Invariant: for each group, all entries through `delivered`
//! were delivered, are ready, were left out of a page, or precede a `TimelineHead`.
//!
//! A `TimelineHead` is a frame with the last `seq` (position) of a group. This module has no I/O:
//! the session feeds it with `head` and `add`, fetches each `missing` gap, and passes the page to
//! `read`. An *unlisted* entry is a system message that pages leave out, as that of an edit.

use std::collections::{BTreeMap, VecDeque};

use carillon_proto::errors::Reason;
use carillon_proto::v1;

use crate::error::ClientError;
use crate::events::Event;
use crate::ids::ConversationId;
use crate::range::Range;

/// Maximum number of entries that wait for the event queue. Further ones are read later.
const READY_MAX: usize = 256;

#[derive(Debug, Clone, Copy)]
struct Group {
    /// The last entry that was passed on or skipped.
    delivered: u64,
    /// The last entry that is known to exist.
    last_seq: u64,
}

/// Entries of a large group that are missing.
#[derive(Debug)]
pub(crate) struct Gap {
    pub(crate) group: String,
    after: u64,
    /// The known end when the read began. `last_seq` may grow meanwhile, and the page says nothing
    /// about those entries.
    through: u64,
    /// The free capacity for messages.
    limit: u32,
}

impl Gap {
    /// Returns the first page of the missing entries.
    pub(crate) fn range(&self) -> Range {
        Range::after(self.after).limit(self.limit)
    }
}

/// The positions of a session in the timelines of large groups. Each entry is delivered once, in
/// order.
#[derive(Debug, Default)]
pub(crate) struct Groups {
    groups: BTreeMap<String, Group>,
    ready: VecDeque<Event>,
    /// The group whose read has failed last. The groups after it go first.
    failed: String,
}

impl Groups {
    /// Processes a `TimelineHead`, the end of a group's timeline. Only the first one of a group
    /// becomes an event. A later one opens a gap, which `missing` reports.
    pub(crate) fn head(&mut self, head: v1::TimelineHead) {
        if let Some(group) = self.groups.get_mut(&head.conversation_id) {
            group.last_seq = group.last_seq.max(head.last_seq);
            return;
        }
        let group = Group {
            delivered: head.last_seq,
            last_seq: head.last_seq,
        };
        self.groups.insert(head.conversation_id.clone(), group);
        self.ready.push_back(Event::TimelineHead(head));
    }

    /// Queues a message if it is the next one of its group. Otherwise a later page brings it.
    pub(crate) fn add(&mut self, message: v1::Message) {
        let id = ConversationId::from(&message.conversation_id);
        if id.is_broadcast() {
            // A broadcast, which goes to all users, has no `TimelineHead` before its first message.
            let before = message.seq.saturating_sub(1);
            self.groups.entry(id.into()).or_insert(Group {
                delivered: before,
                last_seq: before,
            });
        }
        let Some(group) = self.groups.get_mut(&message.conversation_id) else {
            tracing::warn!(
                conversation = message.conversation_id,
                "ignored group message received before the timeline head"
            );
            return;
        };
        group.last_seq = group.last_seq.max(message.seq);
        if message.seq == group.delivered + 1 && self.ready.len() < READY_MAX {
            group.delivered = message.seq;
            self.ready.push_back(Event::TimelineMessage(message));
        }
    }

    pub(crate) fn has_next(&self) -> bool {
        !self.ready.is_empty()
    }

    pub(crate) fn next(&mut self) -> Option<Event> {
        self.ready.pop_front()
    }

    /// Returns missing entries to read, if there is capacity for them.
    pub(crate) fn missing(&self) -> Option<Gap> {
        let capacity = READY_MAX
            .checked_sub(self.ready.len())
            .filter(|capacity| *capacity > 0)?;
        let groups = self.groups.iter();
        let behind = groups.filter(|(_, group)| group.delivered < group.last_seq);
        // `false` sorts first, so this takes the first group after `failed`, or else the first of
        // all. A group that keeps failing thus blocks no other.
        let (id, group) = behind.min_by_key(|(id, _)| **id <= self.failed)?;
        Some(Gap {
            group: id.clone(),
            after: group.delivered,
            through: group.last_seq,
            limit: u32::try_from(capacity).unwrap_or(u32::MAX),
        })
    }

    /// Processes the result of reading missing entries. Returns false if the read must be repeated
    /// later.
    pub(crate) fn read(
        &mut self,
        gap: &Gap,
        page: Result<v1::ListMessagesResponse, ClientError>,
    ) -> bool {
        let id = gap.group.as_str();
        let Some(group) = self.groups.get_mut(id) else {
            return true;
        };

        match page {
            Ok(page) => {
                // Skip the messages that the application already has.
                for message in page.messages {
                    if message.seq > group.delivered {
                        group.delivered = message.seq;
                        self.ready.push_back(Event::TimelineMessage(message));
                    }
                }

                // The page is complete through `covered_to`, so its holes are no gaps.
                group.delivered = group.delivered.max(page.covered_to);
                if page.next_page_token.is_empty() {
                    // The user may not see the entries that the last page does not cover.
                    group.delivered = group.delivered.max(gap.through);
                }

                // A page without progress counts as a failure, so that the next read waits.
                group.delivered > gap.after
            }

            // The user is no longer a member. An inbox entry reports this.
            Err(ClientError::ConversationNotFound(_)) => {
                self.groups.remove(id);
                true
            }

            // The object store has lost these old messages, so no retry helps. A new `TimelineHead`
            // tells the application of the jump. It gets this error when it lists the earlier
            // messages.
            Err(error) if error.reason() == Some(Reason::SegmentLost.name()) => {
                tracing::warn!(%error, conversation = id, "skipped lost messages of a group");
                group.delivered = group.delivered.max(gap.through);
                self.ready.push_back(Event::TimelineHead(v1::TimelineHead {
                    conversation_id: id.to_owned(),
                    last_seq: group.delivered,
                }));
                true
            }

            Err(error) => {
                tracing::debug!(%error, conversation = id, "cannot read group timeline; will retry");
                self.failed.clone_from(&gap.group);
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(seq: u64) -> v1::Message {
        v1::Message {
            conversation_id: "team".into(),
            seq,
            ..Default::default()
        }
    }

    fn head(last_seq: u64) -> v1::TimelineHead {
        v1::TimelineHead {
            conversation_id: "team".into(),
            last_seq,
        }
    }

    /// Returns a page that is not the last one.
    fn page(seqs: &[u64], covered_to: u64) -> v1::ListMessagesResponse {
        v1::ListMessagesResponse {
            messages: seqs.iter().copied().map(message).collect(),
            next_page_token: "more".to_owned(),
            covered_to,
            ..Default::default()
        }
    }

    fn delivered(groups: &mut Groups) -> Vec<u64> {
        let events = std::iter::from_fn(|| groups.next());
        let seqs = events.filter_map(|event| match event {
            Event::TimelineMessage(message) => Some(message.seq),
            _ => None,
        });
        seqs.collect()
    }

    #[test]
    fn missing_group_messages_are_read_and_delivered_in_order() {
        let mut groups = Groups::default();
        groups.head(head(4));
        assert!(matches!(groups.next(), Some(Event::TimelineHead(head)) if head.last_seq == 4));
        groups.add(message(5));
        groups.add(message(5));
        assert_eq!(delivered(&mut groups), [5]);
        assert!(groups.missing().is_none());
        // The stream skipped 6 and 7, so 8 must wait for them.
        groups.head(head(7));
        groups.add(message(8));
        assert!(delivered(&mut groups).is_empty());
        let gap = groups.missing().expect("some are");
        assert_eq!((gap.after, gap.through), (5, 8));
        assert!(groups.read(&gap, Ok(page(&[6, 7], 7))));
        assert_eq!(delivered(&mut groups), [6, 7]);
        let gap = groups.missing().expect("the last one is");
        let hidden = v1::ListMessagesResponse::default();
        assert!(groups.read(&gap, Ok(hidden)));
        assert!(groups.missing().is_none());
        groups.add(message(9));
        assert_eq!(delivered(&mut groups), [9]);
    }

    #[test]
    fn gap_repair_continues_after_covered_part_when_page_has_holes() {
        let mut groups = Groups::default();
        groups.head(head(0));
        groups.head(head(900));
        for (seqs, covered_to) in [(&[3, 40][..], 70), (&[], 500), (&[501], 900)] {
            let gap = groups.missing().expect("some are");
            assert!(groups.read(&gap, Ok(page(seqs, covered_to))));
            assert_eq!(delivered(&mut groups), seqs);
            let rest = groups.missing().map(|gap| gap.after);
            assert_eq!(rest, (covered_to < 900).then_some(covered_to));
        }
        groups.add(message(901));
        assert_eq!(delivered(&mut groups), [901]);
    }

    #[test]
    fn failed_read_blocks_no_other_group_and_lost_messages_are_skipped() {
        let mut groups = Groups::default();
        for last_seq in [0, 9] {
            groups.head(head(last_seq));
            groups.head(v1::TimelineHead {
                conversation_id: "zoo".into(),
                last_seq,
            });
        }
        assert!(delivered(&mut groups).is_empty());
        for expected in ["team", "zoo"] {
            let gap = groups.missing().expect("both have a gap");
            assert_eq!(gap.group, expected);
            assert!(!groups.read(&gap, Err(ClientError::Closed)));
        }
        let lost = ClientError::from_api_error(crate::ApiError {
            code: Reason::SegmentLost.code(),
            reason: Reason::SegmentLost.name().to_owned(),
            message: String::new(),
            metadata: BTreeMap::new(),
            retry_delay: None,
            request_id: None,
        });
        let gap = groups.missing().expect("both have a gap");
        assert!(groups.read(&gap, Err(lost)));
        assert!(matches!(groups.next(), Some(Event::TimelineHead(head)) if head.last_seq == 9));
        groups.add(message(10));
        assert_eq!(delivered(&mut groups), [10]);
    }

    #[test]
    fn first_broadcast_needs_no_timeline_head() {
        let mut groups = Groups::default();
        groups.add(message(1));
        assert!(delivered(&mut groups).is_empty(), "a group has a head");
        for seq in [1, 2] {
            groups.add(v1::Message {
                conversation_id: "broadcast:everyone".into(),
                ..message(seq)
            });
        }
        assert_eq!(delivered(&mut groups), [1, 2]);
    }

    #[test]
    fn group_messages_beyond_queue_limit_are_read_later() {
        let mut groups = Groups::default();
        groups.head(head(0));
        groups.next();
        let all = READY_MAX as u64 + 10;
        (1..=all).for_each(|seq| groups.add(message(seq)));
        assert!(groups.missing().is_none(), "the queue is still full");
        assert_eq!(delivered(&mut groups).len(), READY_MAX);
        let gap = groups.missing().expect("the rest");
        assert_eq!((gap.after, gap.through), (READY_MAX as u64, all));
    }
}
