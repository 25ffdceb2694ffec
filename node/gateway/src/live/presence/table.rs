//! Which streams watch which users, what is known of these users, and what each stream still needs.
//! Without I/O.
//!
//! Invariants: a user is listed while a stream watches them. A stream is in `due` at most once, and
//! a user in `expiries` at most once.
//!
//! A read of a user *marks* the watches of that user, and makes their streams *due*. The parent
//! module then takes a *report* for each due stream: the presences that differ from what it was
//! sent last. So any changes combine into at most one report a second, except for newly watched
//! users.
//!
//! A *shared* presence is one read from which each reader's view can be derived. Without one, the
//! parent module reads the user for each stream, and passes the result to `finish_read`.

use std::collections::BTreeSet;
use std::time::Duration;

use carillon_core::{SlotRange, UserId};
use carillon_proto::v1;
use carillon_routing::query::DeviceLocation;
use hashbrown::{HashMap, HashSet};
use prost::Message as _;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use crate::live::stripes::{STRIPES, stripe_of, stripes_of};

/// Minimum time between two reports of changes to a stream.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Time for several shards to answer for newly watched users, so that they share the first report.
const FIRST_REPORT_DELAY: Duration = Duration::from_millis(50);

/// The presence of a user, with the rules for who sees it.
pub(super) struct SharedPresence {
    /// As the user sees it.
    unfiltered: v1::Presence,
    hides_presence: bool,
    /// The hashes of the blocked users' ids. A collision could only hide the user from a reader.
    blocked: Box<[u64]>,
}

impl SharedPresence {
    pub fn new(unfiltered: v1::Presence, hides_presence: bool, blocked: &[UserId]) -> Self {
        let blocked = blocked.iter().map(|user| xxh3_64(user.as_bytes()));
        Self {
            unfiltered,
            hides_presence,
            blocked: blocked.collect(),
        }
    }

    /// What a reader sees. This is the rule of the query `Devices`.
    fn seen_by(&self, reader: &UserId) -> v1::Presence {
        let offline = |status: &str| v1::Presence {
            user_id: self.unfiltered.user_id.clone(),
            status: status.to_owned(),
            ..Default::default()
        };

        // A blocked reader sees nothing. A user who hides their presence still shows the status
        // text.
        if self.blocked.contains(&xxh3_64(reader.as_bytes())) {
            offline("")
        } else if self.hides_presence && reader.as_str() != self.unfiltered.user_id {
            offline(&self.unfiltered.status)
        } else {
            self.unfiltered.clone()
        }
    }

    /// Whether each reader sees the same in both.
    fn looks_like(&self, other: &Self) -> bool {
        (self.hides_presence, &self.blocked) == (other.hides_presence, &other.blocked)
            && Digest::of(&self.unfiltered) == Digest::of(&other.unfiltered)
    }
}

/// The result of the last read of a user.
pub(super) struct KnownPresence {
    /// `None`: each watcher needs a read of its own, as when the user has blocked too many to list.
    pub shared: Option<SharedPresence>,
    /// The devices whose records name a node.
    pub locations: Vec<DeviceLocation>,
    /// When the user must be read again, although nothing was pushed.
    pub expires_at: Option<Instant>,
}

/// The hash of a presence. It tells whether a stream has got that presence already.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Digest(u64);

impl Digest {
    /// While a user stays online, a new last-seen time is no change.
    fn of(presence: &v1::Presence) -> Self {
        let mut compared = presence.clone();
        if compared.online {
            compared.last_seen_ms = 0;
        }
        Self(xxh3_64(&compared.encode_to_vec()))
    }
}

#[derive(Default)]
struct WatchedUser {
    streams: HashSet<u64>,
    /// `None` until the first read.
    known: Option<KnownPresence>,
}

/// A user as one stream watches them.
struct Watch {
    user: UserId,
    /// What the stream has got last; `None` if it needs the presence in any case.
    sent: Option<Digest>,
    /// The next report must look at the user.
    is_marked: bool,
}

impl Watch {
    /// Records that the stream gets a presence. Returns false if it has that already.
    fn is_news(&mut self, presence: &v1::Presence) -> bool {
        let digest = Some(Digest::of(presence));
        std::mem::replace(&mut self.sent, digest) != digest
    }
}

/// A stream that watches users.
#[derive(Clone)]
pub(super) struct Watcher<S> {
    /// Its number on this node.
    pub stream: u64,
    pub reader: UserId,
    pub session: S,
}

struct WatchingStream<S> {
    watcher: Watcher<S>,
    /// A read for this stream alone is running. A second one could overtake it.
    is_reading: bool,
    /// Sorted by user.
    watches: Vec<Watch>,
    /// The time of its entry in `due`.
    due_at: Option<Instant>,
    /// The earliest time for the next report of changes.
    quiet_until: Instant,
}

impl<S> WatchingStream<S> {
    fn watch_of(&mut self, user: &UserId) -> Option<&mut Watch> {
        let index = self.watches.binary_search_by(|watch| watch.user.cmp(user));
        self.watches.get_mut(index.ok()?)
    }
}

/// What a stream must get now.
pub(super) struct Report<S> {
    pub watcher: Watcher<S>,
    pub news: Vec<(UserId, v1::Presence)>,
    /// The users who must be read for this reader. [`PresenceTable::finish_read`] takes the result.
    pub unshared: Vec<UserId>,
}

/// The watches of a node. `S` is the handle of a stream's session.
pub(super) struct PresenceTable<S> {
    /// By stripe, a range of slots. So the users of one shard are found without a scan of all.
    users: Vec<HashMap<UserId, WatchedUser>>,
    streams: HashMap<u64, WatchingStream<S>>,
    /// The streams with marked users.
    due: BTreeSet<(Instant, u64)>,
    /// The users who must be read again at a time.
    expiries: BTreeSet<(Instant, UserId)>,
}

impl<S> Default for PresenceTable<S> {
    fn default() -> Self {
        Self {
            users: (0..STRIPES).map(|_| HashMap::new()).collect(),
            streams: HashMap::new(),
            due: BTreeSet::new(),
            expiries: BTreeSet::new(),
        }
    }
}

impl<S: Clone> PresenceTable<S> {
    fn known(&self, user: &UserId) -> Option<&KnownPresence> {
        self.users[stripe_of(user.slot())].get(user)?.known.as_ref()
    }

    pub fn contains(&self, user: &UserId) -> bool {
        self.users[stripe_of(user.slot())].contains_key(user)
    }

    pub fn users_in(&self, slots: SlotRange) -> Vec<UserId> {
        let users = self.users[stripes_of(slots)].iter().flat_map(HashMap::keys);
        let users = users.filter(|user| slots.contains(user.slot()));
        users.cloned().collect()
    }

    pub fn locations_of(&self, user: &UserId) -> Vec<DeviceLocation> {
        let locations = self.known(user).map(|known| known.locations.clone());
        locations.unwrap_or_default()
    }

    /// Replaces the users that a stream watches. Returns those who got their first watcher or lost
    /// their last one.
    pub fn watch(
        &mut self,
        watcher: Watcher<S>,
        mut users: BTreeSet<UserId>,
        now: Instant,
    ) -> Vec<UserId> {
        let stream = watcher.stream;
        let mut watching = self.streams.remove(&stream).unwrap_or(WatchingStream {
            watcher,
            is_reading: false,
            watches: Vec::new(),
            due_at: None,
            quiet_until: now,
        });
        let mut changed = Vec::new();

        // What remains in `users` after this is new.
        watching.watches.retain(|watch| {
            let stays = users.remove(&watch.user);
            if !stays && self.remove_watcher(&watch.user, stream) {
                changed.push(watch.user.clone());
            }
            stays
        });
        watching.watches.reserve_exact(users.len());
        let mut has_known_users = false;
        for user in users {
            let stripe = &mut self.users[stripe_of(user.slot())];
            // All watches of a user share the memory of one id.
            let listed = stripe.get_key_value(&user).map(|(id, _)| id.clone());
            let user = listed.unwrap_or_else(|| {
                changed.push(user.clone());
                user
            });
            let watched = stripe.entry(user.clone()).or_default();
            watched.streams.insert(stream);
            has_known_users |= watched.known.is_some();
            watching.watches.push(Watch {
                user,
                sent: None,
                is_marked: watched.known.is_some(),
            });
        }
        watching.watches.sort_by(|a, b| a.user.cmp(&b.user));

        if watching.watches.is_empty() {
            if let Some(at) = watching.due_at {
                self.due.remove(&(at, stream));
            }
            return changed;
        }

        // Other streams already watch some of the new users, so no read will mark them.
        if has_known_users {
            schedule(
                &mut self.due,
                stream,
                &mut watching,
                now + FIRST_REPORT_DELAY,
            );
        }
        self.streams.insert(stream, watching);
        changed
    }

    /// Returns true if it was the last watcher of the user.
    fn remove_watcher(&mut self, user: &UserId, stream: u64) -> bool {
        let stripe = &mut self.users[stripe_of(user.slot())];
        let watched = stripe.get_mut(user).expect("a watched user is listed");
        watched.streams.remove(&stream);
        if !watched.streams.is_empty() {
            return false;
        }
        let known = stripe.remove(user).and_then(|watched| watched.known);
        if let Some(at) = known.and_then(|known| known.expires_at) {
            self.expiries.remove(&(at, user.clone()));
        }
        true
    }

    /// Stores a read of a user, and marks the user's watchers if they may see a change.
    pub fn store(&mut self, user: &UserId, known: KnownPresence, now: Instant) {
        let Some(watched) = self.users[stripe_of(user.slot())].get_mut(user) else {
            return;
        };
        let before = watched.known.take();
        if let Some(at) = before.as_ref().and_then(|before| before.expires_at) {
            self.expiries.remove(&(at, user.clone()));
        }
        let expiry = known.expires_at.map(|at| (at, user.clone()));
        self.expiries.extend(expiry);

        let shared_before = before.and_then(|before| before.shared);
        let both = shared_before.as_ref().zip(known.shared.as_ref());
        let is_same = both.is_some_and(|(before, now)| before.looks_like(now));
        watched.known = Some(known);
        if is_same {
            return;
        }
        for stream in &watched.streams {
            let watching = self.streams.get_mut(stream).expect("a watcher is listed");
            let quiet_until = watching.quiet_until;
            let watch = watching.watch_of(user).expect("a watcher has the user");
            watch.is_marked = true;

            // The first presence of a user does not wait for the interval between reports.
            let due_at = match watch.sent {
                Some(_) => quiet_until.max(now),
                None => now + FIRST_REPORT_DELAY,
            };
            schedule(&mut self.due, *stream, watching, due_at);
        }
    }

    /// Marks users again whom a stream did not get.
    pub fn repeat(&mut self, stream: u64, users: &[UserId], now: Instant) {
        let Some(watching) = self.streams.get_mut(&stream) else {
            return;
        };
        for user in users {
            if let Some(watch) = watching.watch_of(user) {
                (watch.sent, watch.is_marked) = (None, true);
            }
        }
        schedule(&mut self.due, stream, watching, now + REPORT_INTERVAL);
    }

    /// The time of the next report or expiry.
    pub fn due_at(&self) -> Option<Instant> {
        let report = self.due.first().map(|(at, _)| *at);
        let expiry = self.expiries.first().map(|(at, _)| *at);
        report.into_iter().chain(expiry).min()
    }

    /// Removes up to `max` users who must be read again now.
    pub fn take_expired(&mut self, now: Instant, max: usize) -> Vec<UserId> {
        let expired = std::iter::from_fn(|| pop_due(&mut self.expiries, now));
        expired.take(max).collect()
    }

    /// Removes the reports of up to `max` streams that are due. Their news count as sent.
    pub fn take_reports(&mut self, now: Instant, max: usize) -> Vec<Report<S>> {
        let mut reports = Vec::new();
        while reports.len() < max
            && let Some(stream) = pop_due(&mut self.due, now)
        {
            reports.push(self.report(stream, now));
        }
        reports
    }

    /// Builds the report of a stream that was just removed from `due`, and clears its marks.
    fn report(&mut self, stream: u64, now: Instant) -> Report<S> {
        let watching = self
            .streams
            .get_mut(&stream)
            .expect("a due stream is listed");
        (watching.due_at, watching.quiet_until) = (None, now + REPORT_INTERVAL);

        let (mut news, mut unshared) = (Vec::new(), Vec::new());
        for watch in &mut watching.watches {
            if !std::mem::take(&mut watch.is_marked) {
                continue;
            }
            let watched = self.users[stripe_of(watch.user.slot())].get(&watch.user);
            let known = watched.and_then(|watched| watched.known.as_ref());
            // A repeated user may have been removed and added again, and is marked after the read.
            let Some(shared) = known.map(|known| known.shared.as_ref()) else {
                continue;
            };
            match shared.map(|shared| shared.seen_by(&watching.watcher.reader)) {
                Some(seen) if watch.is_news(&seen) => news.push((watch.user.clone(), seen)),
                Some(_) => {}
                // The user stays marked, and `finish_read` makes the stream due again.
                None if watching.is_reading => watch.is_marked = true,
                None => unshared.push(watch.user.clone()),
            }
        }

        watching.is_reading |= !unshared.is_empty();
        Report {
            watcher: watching.watcher.clone(),
            news,
            unshared,
        }
    }

    /// Takes the result of a read for one stream; `None` if it has failed. Returns the presences that
    /// the stream does not have. They count as sent. `read` has one presence for each of `users`,
    /// in the same order.
    pub fn finish_read(
        &mut self,
        stream: u64,
        users: Vec<UserId>,
        read: Option<Vec<v1::Presence>>,
        now: Instant,
    ) -> Vec<(UserId, v1::Presence)> {
        let Some(watching) = self.streams.get_mut(&stream) else {
            return Vec::new();
        };
        watching.is_reading = false;
        let Some(read) = read else {
            self.repeat(stream, &users, now);
            return Vec::new();
        };
        if watching.watches.iter().any(|watch| watch.is_marked) {
            let due_at = watching.quiet_until;
            schedule(&mut self.due, stream, watching, due_at);
        }
        let is_news = |(user, presence): &(UserId, v1::Presence)| {
            // A shared presence that has arrived meanwhile is newer.
            let watched = self.users[stripe_of(user.slot())].get(user);
            let known = watched.and_then(|watched| watched.known.as_ref());
            known.is_some_and(|known| known.shared.is_none())
                && (watching.watch_of(user)).is_some_and(|watch| watch.is_news(presence))
        };
        users.into_iter().zip(read).filter(is_news).collect()
    }
}

/// Makes a stream due at a time, unless it is due earlier.
fn schedule<S>(
    due: &mut BTreeSet<(Instant, u64)>,
    stream: u64,
    watching: &mut WatchingStream<S>,
    at: Instant,
) {
    if watching.due_at.is_some_and(|before| before <= at) {
        return;
    }
    if let Some(before) = watching.due_at.replace(at) {
        due.remove(&(before, stream));
    }
    due.insert((at, stream));
}

/// Removes the earliest timer, if its time has come.
fn pop_due<T: Ord>(timers: &mut BTreeSet<(Instant, T)>, now: Instant) -> Option<T> {
    timers.first().filter(|(at, _)| *at <= now)?;
    timers.pop_first().map(|(_, due)| due)
}

#[cfg(test)]
mod tests;
