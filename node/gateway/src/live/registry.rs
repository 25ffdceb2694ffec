//! The streams and waiting calls on this node, by the user to whose inbox they listen.
//!
//! An inbox is a user's numbered list of everything new, and its *head* is its last number. A
//! shard's leader pushes each entry to this node once, and the registry passes it to all listeners
//! of the user. A device has at most one stream here. The table is divided by slot into *stripes*,
//! so that pushes to different users rarely share a lock.
//!
//! Pushes collect wakers instead of waking, so that a stream writes a burst of frames at once.
//! Large groups and rooms have their messages in no inbox; a stream gets those of a room while it
//! has entered it.
//!
//! Owner of the state: striped locks, each held during one push. A push calls the sessions under
//! that lock, so those methods of `Session` must not block or call the registry.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Waker;

use bytes::Bytes;
use carillon_api::error::Failure;
use carillon_core::{ConversationId, DeviceId, Seq, Slot, SlotRange, UserId};
use hashbrown::HashMap;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::live::stripes::{STRIPES, stripe_of, stripes_of};
use crate::session::Session;
use crate::session::frames::Entry;

/// A stream or a call that listens to an inbox.
#[derive(Clone)]
pub(crate) enum Listener {
    /// A device's stream, which gets the entries.
    Session {
        /// The device.
        device: DeviceId,
        /// Its stream.
        session: Arc<Session>,
    },
    /// A waiting `Sync` call, which only learns that new entries exist.
    InboxWaiter(Arc<InboxWaiter>),
}

impl Listener {
    fn is(&self, other: &Listener) -> bool {
        match (self, other) {
            (Listener::Session { session: a, .. }, Listener::Session { session: b, .. }) => {
                Arc::ptr_eq(a, b)
            }
            (Listener::InboxWaiter(a), Listener::InboxWaiter(b)) => Arc::ptr_eq(a, b),
            _ => false,
        }
    }

    fn on_inbox_head(&self, head: u64) {
        match self {
            Listener::Session { session, .. } => session.on_inbox_head(head),
            Listener::InboxWaiter(waiter) => waiter.advance(head),
        }
    }
}

/// Tracks the end of an inbox and wakes the call that waits for it.
#[derive(Debug, Default)]
pub(crate) struct InboxWaiter {
    head: AtomicU64,
    news: Notify,
}

impl InboxWaiter {
    /// Records that the inbox has grown to `head`.
    pub fn advance(&self, head: u64) {
        // Only one call waits, and `Notify` keeps the wake-up if it does not wait yet.
        if self.head.fetch_max(head, Ordering::AcqRel) < head {
            self.news.notify_one();
        }
    }

    /// Waits until the inbox ends beyond `cursor`. Cancel-safe.
    pub async fn wait_beyond(&self, cursor: u64) {
        while self.head.load(Ordering::Acquire) <= cursor {
            self.news.notified().await;
        }
    }
}

type Stripe = HashMap<Bytes, Vec<Listener>>;

/// What happened to an inbox entry that was pushed to a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PushResult {
    /// The user has no listener on this node.
    NoListener,
    /// The listeners are waiting calls, which read the entry themselves, or streams that dropped
    /// it.
    NotQueued,
    /// A stream will send the entry.
    Queued,
}

/// The streams and waiting calls of this node, by user.
pub(crate) struct Registry {
    stripes: Box<[Mutex<Stripe>]>,
}

impl Registry {
    pub fn new() -> Self {
        Self {
            stripes: (0..STRIPES)
                .map(|_| Mutex::new(Stripe::default()))
                .collect(),
        }
    }

    fn stripe(&self, user: &[u8]) -> &Mutex<Stripe> {
        &self.stripes[stripe_of(Slot::of(user))]
    }

    /// Adds a listener. Returns the stream of the same device that it replaces.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED when the user already has `listeners_max` others.
    pub fn add(
        &self,
        user: &UserId,
        listener: Listener,
        listeners_max: usize,
    ) -> Result<Option<Arc<Session>>, Failure> {
        let mut stripe = self.stripe(user.as_bytes()).lock();
        let listeners = stripe.entry(user.to_bytes()).or_default();
        let replaced = match &listener {
            Listener::InboxWaiter(_) => None,
            Listener::Session { device, .. } => listeners.iter().position(
                |other| matches!(other, Listener::Session { device: same, .. } if same == device),
            ),
        };

        // The replaced stream does not count, so a device can reconnect while its user is at the
        // limit.
        let others = listeners.len() - usize::from(replaced.is_some());
        if others >= listeners_max {
            let (max, actual) = (listeners_max as u64, others as u64 + 1);
            return Err(Failure::rate_limited("streams_per_user_max", max, actual));
        }

        let replaced = replaced.map(|index| listeners.swap_remove(index));
        listeners.push(listener);
        match replaced {
            Some(Listener::Session { session, .. }) => Ok(Some(session)),
            _ => Ok(None),
        }
    }

    /// Removes a listener. Returns the number of the user's others; `None` if it was removed before.
    pub fn remove(&self, user: &UserId, listener: &Listener) -> Option<usize> {
        let mut stripe = self.stripe(user.as_bytes()).lock();
        let listeners = stripe.get_mut(user.as_bytes())?;
        let index = listeners.iter().position(|other| other.is(listener))?;
        listeners.swap_remove(index);
        let others = listeners.len();
        if others == 0 {
            stripe.remove(user.as_bytes());
        }
        Some(others)
    }

    /// Whether a listener is neither removed nor replaced.
    pub fn has_listener(&self, user: &UserId, listener: &Listener) -> bool {
        let stripe = self.stripe(user.as_bytes()).lock();
        let mut listeners = stripe.get(user.as_bytes()).into_iter().flatten();
        listeners.any(|other| other.is(listener))
    }

    /// Whether a device of the user has a stream on this node.
    pub fn has_device(&self, user: &UserId, device: &DeviceId) -> bool {
        let stripe = self.stripe(user.as_bytes()).lock();
        let mut listeners = stripe.get(user.as_bytes()).into_iter().flatten();
        listeners.any(
            |listener| matches!(listener, Listener::Session { device: same, .. } if same == device),
        )
    }

    /// The stream of a device, if it has one on this node.
    pub fn session(&self, user: &[u8], device: &[u8]) -> Option<Arc<Session>> {
        let stripe = self.stripe(user).lock();
        let mut listeners = stripe.get(user).into_iter().flatten();
        listeners.find_map(|listener| match listener {
            Listener::Session {
                device: same,
                session,
            } if same.as_bytes() == device => Some(session.clone()),
            _ => None,
        })
    }

    /// Ends the stream of a device, if it has one on this node.
    pub fn end_device(&self, user: &[u8], device: &[u8]) {
        if let Some(session) = self.session(user, device) {
            session.remove("the device was removed, or replaced by another device");
        }
    }

    /// The number of listeners of the user's inbox.
    pub fn count(&self, user: &UserId) -> usize {
        let stripe = self.stripe(user.as_bytes()).lock();
        stripe.get(user.as_bytes()).map_or(0, Vec::len)
    }

    /// Whether the user's inbox has listeners.
    pub fn contains(&self, user: &UserId) -> bool {
        self.count(user) > 0
    }

    /// Pushes an entry to all listeners of the user. Adds the wakers that must be woken to send it.
    pub fn push(&self, user: &[u8], entry: &Entry<'_>, wakers: &mut Vec<Waker>) -> PushResult {
        let stripe = self.stripe(user).lock();
        let Some(listeners) = stripe.get(user) else {
            return PushResult::NoListener;
        };
        let mut is_queued = false;
        for listener in listeners {
            match listener {
                Listener::Session { session, .. } => is_queued |= session.push(entry, wakers),
                Listener::InboxWaiter(waiter) => waiter.advance(entry.inbox_seq),
            }
        }
        if is_queued {
            PushResult::Queued
        } else {
            PushResult::NotQueued
        }
    }

    /// Pushes a message of a large group, as a complete frame, to the streams of a user. Those of a
    /// non-member get it only if they have entered the room. Adds the wakers that must be woken to
    /// send it. Returns whether the user has any listener here, even if no stream has taken the
    /// frame.
    pub fn push_timeline(
        &self,
        user: &UserId,
        group: &ConversationId,
        seq: Seq,
        frame: &Bytes,
        is_member: bool,
        wakers: &mut Vec<Waker>,
    ) -> bool {
        let stripe = self.stripe(user.as_bytes()).lock();
        let Some(listeners) = stripe.get(user.as_bytes()) else {
            return false;
        };
        for listener in listeners {
            if let Listener::Session { session, .. } = listener {
                wakers.extend(session.push_timeline(group, seq, frame, is_member));
            }
        }
        true
    }

    /// Makes all streams of a user leave a room.
    /// Those that were in it get `last_frame`, unless they are slow.
    pub fn leave_room(
        &self,
        user: &UserId,
        room: &ConversationId,
        last_frame: &[u8],
        wakers: &mut Vec<Waker>,
    ) {
        let stripe = self.stripe(user.as_bytes()).lock();
        for listener in stripe.get(user.as_bytes()).into_iter().flatten() {
            if let Listener::Session { session, .. } = listener
                && session.leave_room(room)
            {
                session.try_push_encoded(last_frame, wakers);
            }
        }
    }

    /// Sends the last `seq` of a large group or a room to the streams that get its messages.
    pub fn timeline_head(&self, user: &UserId, group: &ConversationId, last: Seq, is_member: bool) {
        let stripe = self.stripe(user.as_bytes()).lock();
        for listener in stripe.get(user.as_bytes()).into_iter().flatten() {
            if let Listener::Session { session, .. } = listener {
                session.timeline_head(group, last, is_member);
            }
        }
    }

    /// Reports the end of a user's inbox to all listeners.
    pub fn on_inbox_head(&self, user: &UserId, head: u64) {
        let stripe = self.stripe(user.as_bytes()).lock();
        for listener in stripe.get(user.as_bytes()).into_iter().flatten() {
            listener.on_inbox_head(head);
        }
    }

    /// The users with listeners in these slots.
    pub fn users_in(&self, slots: SlotRange) -> Vec<UserId> {
        let mut users = Vec::new();
        for stripe in &self.stripes[stripes_of(slots)] {
            let ids = stripe.lock();
            let wanted = ids.keys().filter(|id| slots.contains(Slot::of(id)));
            users.extend(wanted.map(|id| {
                UserId::parse(id.clone()).expect("the key was a user's id when it was added")
            }));
        }
        users
    }
}

#[cfg(test)]
mod tests {
    use carillon_api::error::Reason;
    use carillon_routing::pushes::EntryKind;

    use super::*;

    /// Maximum number of listeners of a user in these tests.
    const LISTENERS_MAX: usize = 2;

    fn waiter() -> Listener {
        Listener::InboxWaiter(Arc::default())
    }

    fn add(registry: &Registry, user: &UserId, listener: &Listener) {
        let added = registry.add(user, listener.clone(), LISTENERS_MAX);
        assert!(added.is_ok_and(|replaced| replaced.is_none()));
    }

    #[test]
    fn remove_reports_last_listener_of_user() {
        let registry = Registry::new();
        let alice = UserId::copied("alice").expect("an id");
        let (one, two) = (waiter(), waiter());
        let entry = Entry {
            inbox_seq: 1,
            unread: 0,
            mentions: 0,
            kind: EntryKind::Message,
            subject: b"",
        };
        let push = || registry.push(b"alice", &entry, &mut Vec::new());
        assert_eq!(push(), PushResult::NoListener);
        add(&registry, &alice, &one);
        add(&registry, &alice, &two);
        let third = registry.add(&alice, waiter(), LISTENERS_MAX);
        let failure = third.err().expect("the user has too many listeners");
        assert_eq!(failure.reason, Reason::RateLimited);
        assert_eq!(push(), PushResult::NotQueued);
        assert_eq!(registry.remove(&alice, &one), Some(1));
        assert_eq!(registry.remove(&alice, &one), None, "only once");
        assert!(registry.contains(&alice));
        assert_eq!(registry.remove(&alice, &two), Some(0));
        assert!(!registry.contains(&alice));
        assert_eq!(registry.remove(&alice, &two), None);
    }

    #[test]
    fn users_are_selected_by_slot() {
        let registry = Registry::new();
        let users: Vec<UserId> = (0..100)
            .map(|n| UserId::copied(&format!("user-{n}")).expect("an id"))
            .collect();
        for user in &users {
            add(&registry, user, &waiter());
        }
        assert_eq!(registry.users_in(SlotRange::ALL).len(), users.len());
        let slot = users[7].slot();
        let found = registry.users_in(slot.into());
        assert!(found.contains(&users[7]) && found.iter().all(|user| user.slot() == slot));
    }

    #[tokio::test]
    async fn inbox_waiter_wakes_when_inbox_grows() {
        let waiter = InboxWaiter::default();
        waiter.advance(4);
        waiter.wait_beyond(3).await;
        let (woken, ()) = tokio::join!(waiter.wait_beyond(4), async { waiter.advance(5) });
        let () = woken;
        waiter.advance(2);
        waiter.wait_beyond(4).await;
    }
}
