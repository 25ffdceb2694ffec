//! Gathers the cursors that the streams of this node acknowledge, and stores them in rounds. A
//! cursor is the position up to which a device has read its user's inbox.
//!
//! A round takes [`CURSOR_INTERVAL`], in which each range of slots has one turn. So the cursors of a
//! shard share a write to its link and a log entry, and a stream needs no timer for its cursor.
//!
//! Owner of the state: a mutex for each range. Invariant: a stream has at most one waiting cursor.

use std::collections::HashMap;
use std::sync::Arc;

use carillon_api::limits::CURSOR_INTERVAL;
use carillon_core::command::AckCursor;
use carillon_core::{DeviceId, InboxSeq, SLOTS, UserId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::connect::Streams;
use crate::connect::device::DiscardReplies;

/// Number of ranges of slots. More turns delay other work for a shorter time each.
const TURNS: usize = 16;

/// The cursors that are not stored yet, by the number of their stream.
#[derive(Default)]
pub(crate) struct Cursors {
    ranges: [Mutex<HashMap<u64, AckCursor>>; TURNS],
    wake: Notify,
}

impl Cursors {
    /// The range that has the user's slot. A shard has consecutive slots, so its users are in few
    /// ranges.
    fn range_of(&self, user: &UserId) -> &Mutex<HashMap<u64, AckCursor>> {
        &self.ranges[usize::from(user.slot().0) * TURNS / usize::from(SLOTS)]
    }

    /// Notes the position that a stream has acknowledged. The shard limits it to the inbox's end.
    pub(super) fn acknowledge(
        &self,
        stream: u64,
        user: &UserId,
        device: &DeviceId,
        inbox_seq: u64,
    ) {
        // Inbox entries are numbered from 1, so 0 acknowledges nothing.
        if inbox_seq == 0 {
            return;
        }
        let mut range = self.range_of(user).lock();

        // `run` sleeps only while all ranges are empty, so only a first cursor must wake it.
        if range.is_empty() {
            self.wake.notify_one();
        }
        let cursor = range.entry(stream).or_insert_with(|| AckCursor {
            user: user.clone(),
            device: device.clone(),
            inbox_seq: InboxSeq(0),
        });
        cursor.inbox_seq = cursor.inbox_seq.max(InboxSeq(inbox_seq));
    }

    /// Removes the waiting cursor of a stream. A stream calls this at its end, to store the cursor
    /// at once or to drop it.
    /// It drops it if the user may be erased next, or if the cluster's data was rewound. After a
    /// rewind, the old cursor would skip entries that the device has not seen.
    pub(super) fn take(&self, stream: u64, user: &UserId) -> Option<AckCursor> {
        self.range_of(user).lock().remove(&stream)
    }

    /// Passes each cursor to `store` in its next turn. Sleeps while none waits.
    async fn run(&self, store: impl Fn(&AckCursor)) {
        for range in self.ranges.iter().cycle() {
            // `notify_one` leaves a permit, so a cursor that arrives between the check and the wait
            // is seen.
            while self.ranges.iter().all(|range| range.lock().is_empty()) {
                self.wake.notified().await;
            }
            tokio::time::sleep(CURSOR_INTERVAL / TURNS as u32).await;
            let cursors = std::mem::take(&mut *range.lock());
            for cursor in cursors.into_values() {
                store(&cursor);
                // There may be many streams, and other tasks need this thread.
                tokio::task::coop::consume_budget().await;
            }
        }
    }
}

impl Streams {
    /// Stores acknowledged cursors, until the node stops. If one is lost, its device only reads
    /// some entries again at its next start.
    pub async fn store_cursors(&self) {
        let discard = Arc::new(DiscardReplies);
        let store = |cursor: &AckCursor| self.submit(cursor, discard.clone());
        self.cursors.run(store).await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn highest_cursor_is_stored_at_most_once_a_second() {
        let cursors = Arc::new(Cursors::default());
        let stored = Arc::new(Mutex::new(Vec::new()));
        let (running, log) = (cursors.clone(), stored.clone());
        tokio::spawn(async move {
            let store = |cursor: &AckCursor| log.lock().push((Instant::now(), cursor.inbox_seq.0));
            running.run(store).await;
        });
        let user = UserId::copied("al").expect("an id");
        let device = DeviceId::copied("phone").expect("an id");
        for inbox_seq in 2..=100 {
            cursors.acknowledge(1, &user, &device, inbox_seq);
            cursors.acknowledge(1, &user, &device, 1);
            sleep(Duration::from_millis(30)).await;
        }
        cursors.acknowledge(2, &user, &device, 500);
        assert!(cursors.take(2, &user).is_some());
        sleep(CURSOR_INTERVAL * 11 / 10).await;
        let stored = stored.lock();
        assert_eq!(stored.last().map(|last| last.1), Some(100), "{stored:?}");
        let is_apart = |pair: &[(Instant, u64)]| pair[0].0 + CURSOR_INTERVAL <= pair[1].0;
        assert!(stored.windows(2).all(is_apart), "{stored:?}");
    }
}
