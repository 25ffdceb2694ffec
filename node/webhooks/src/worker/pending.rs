//! The timelines of a shard that may have new events, as far as its leader knows. A *timeline* is a
//! conversation, an inbox or a report. Its *webhook marker* in the shard says which events are done.
//!
//! Owner of the state: the shard's worker, under a mutex. The list only contains hints; the webhook
//! markers in the shard's state are the source of truth. The worker reads them again when there
//! were too many hints to store.
//!
//! An inbox causes an event only for a message that its user has missed. So it is checked
//! [`MISSED_AFTER`] after its hint, when the devices have had time to acknowledge.

use std::collections::VecDeque;
use std::time::Duration;

use carillon_core::UserId;
use carillon_core::webhooks::TimelineId;
use hashbrown::HashSet;
use tokio::time::Instant;

/// Maximum number of listed conversations and reports, and of listed users. Beyond it, the markers
/// are read again later.
const LISTED_MAX: usize = 100_000;
/// A message is missed if no device has acknowledged it after this time. Devices acknowledge once a
/// second.
pub const MISSED_AFTER: Duration = Duration::from_secs(3);

/// The timelines of a shard that have events to deliver, as far as the leader knows.
pub struct PendingTimelines {
    /// Conversations and reports, whose events are due at once.
    due: VecDeque<TimelineId>,
    /// The content of `due`, so that each timeline is listed once.
    listed: HashSet<TimelineId>,
    /// Sorted by the time at which the inbox must be checked, because all have the same delay.
    inboxes: VecDeque<(Instant, UserId)>,
    /// The users in `inboxes`. A further hint for one of them keeps the earlier time.
    listed_users: HashSet<UserId>,
    /// The shard may have markers that are not listed here.
    is_incomplete: bool,
}

impl Default for PendingTimelines {
    fn default() -> Self {
        Self {
            due: VecDeque::new(),
            listed: HashSet::new(),
            inboxes: VecDeque::new(),
            listed_users: HashSet::new(),
            // The previous leader may have left markers.
            is_incomplete: true,
        }
    }
}

impl PendingTimelines {
    /// Adds a timeline that may have new events.
    pub fn add(&mut self, timeline: TimelineId) {
        match timeline {
            TimelineId::Conversation(_) | TimelineId::Report(_) => {
                if self.listed.len() >= LISTED_MAX {
                    self.is_incomplete = true;
                } else if self.listed.insert(timeline.clone()) {
                    self.due.push_back(timeline);
                }
            }
            TimelineId::Inbox(user) => {
                if self.listed_users.len() >= LISTED_MAX {
                    self.is_incomplete = true;
                } else if self.listed_users.insert(user.clone()) {
                    let at = Instant::now() + MISSED_AFTER;
                    self.inboxes.push_back((at, user));
                }
            }
        }
    }

    /// Removes the next timeline that can be checked now.
    pub fn next(&mut self) -> Option<TimelineId> {
        if let Some(timeline) = self.due.pop_front() {
            self.listed.remove(&timeline);
            return Some(timeline);
        }
        let (at, _) = self.inboxes.front()?;
        if *at > Instant::now() {
            return None;
        }
        let (_, user) = self.inboxes.pop_front()?;
        self.listed_users.remove(&user);
        Some(TimelineId::Inbox(user))
    }

    /// When the next timeline can be checked without a new hint.
    pub fn next_at(&self) -> Option<Instant> {
        let is_now = !self.due.is_empty() || (self.is_incomplete && self.has_space());
        if is_now {
            Some(Instant::now())
        } else {
            self.inboxes.front().map(|(at, _)| *at)
        }
    }

    /// Requests that the markers are read again, because listed timelines may be lost.
    pub fn set_incomplete(&mut self) {
        self.is_incomplete = true;
    }

    /// Whether the markers must be read now, because some are not listed and there is space for
    /// them. The caller must then read them.
    pub fn take_incomplete(&mut self) -> bool {
        self.has_space() && std::mem::take(&mut self.is_incomplete)
    }

    /// Whether a read of all markers is worthwhile. With full lists it would overflow them at once,
    /// and repeat without progress. `inboxes` need not be empty: its entries wait, so under load it
    /// never is.
    fn has_space(&self) -> bool {
        self.listed.is_empty() && self.listed_users.len() < LISTED_MAX / 2
    }
}

#[cfg(test)]
mod tests {
    use carillon_core::ConversationId;

    use super::*;

    fn conversation(id: u64) -> TimelineId {
        let id = ConversationId::copied(&format!("group-{id}"));
        TimelineId::Conversation(id.expect("a valid id"))
    }

    fn inbox(id: &str) -> TimelineId {
        TimelineId::Inbox(UserId::copied(id).expect("a valid id"))
    }

    #[tokio::test(start_paused = true)]
    async fn conversations_are_due_at_once_and_inboxes_after_delay() {
        let mut pending = PendingTimelines::default();
        assert_eq!(
            pending.next_at(),
            Some(Instant::now()),
            "the markers must be read"
        );
        pending.take_incomplete();
        for timeline in [inbox("ann"), conversation(1), inbox("ann"), conversation(1)] {
            pending.add(timeline);
        }
        assert_eq!(pending.next(), Some(conversation(1)));
        assert_eq!(pending.next(), None);
        assert_eq!(pending.next_at(), Some(Instant::now() + MISSED_AFTER));
        tokio::time::advance(MISSED_AFTER).await;
        assert_eq!(pending.next(), Some(inbox("ann")));
        assert_eq!((pending.next(), pending.next_at()), (None, None));
    }

    #[test]
    fn markers_are_read_again_when_list_was_full() {
        let mut pending = PendingTimelines::default();
        assert!(pending.take_incomplete(), "markers of the previous leader");
        assert!(!pending.take_incomplete());
        (0..=LISTED_MAX as u64).for_each(|id| pending.add(conversation(id)));
        assert!(!pending.take_incomplete(), "the list is full");
        while pending.next().is_some() {}
        assert!(pending.take_incomplete());
    }
}
