//! Online state of users, for calls that query it and for streams that watch it.
//!
//! This node reads a watched user once for all its streams, and applies the user's blocks and privacy
//! setting itself. [`crate::live::subscriptions`] subscribes to the user, and reads again whenever
//! the leader pushes that the presence may have changed. One task then sends the changes to the
//! streams. Both wait for all other work ([`Priority::Presence`]), and changes meanwhile combine.
//!
//! Some users are read for each watcher instead: those who block too many users to name them, and
//! all users before cluster version 2.
//!
//! A read for all streams is a *shared* presence; the other users are *unshared*. A *report* is one
//! batch of changes for one stream. A presence *expires* when it may change without a push, and is
//! then read again. The cluster version rises only when all nodes have a new release.
//!
//! Owner of the state: the mutex around the [`PresenceTable`]. No session is locked while it is held.

mod table;

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::BytesMut;
use carillon_api::error::Failure;
use carillon_clock::now;
use carillon_core::{NodeId, SlotRange, UserId};
use carillon_ports::overload::Priority;
use carillon_process::task;
use carillon_proto::v1;
use carillon_proto::v1::server_frame::Frame;
use carillon_routing::query::{self, DeviceLocation, UserDevices, UserPresence};
use carillon_routing::scatter_gather::in_order;
use parking_lot::Mutex;
use rand::RngExt as _;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout_at};

use crate::live::Live;
use crate::live::presence::table::{KnownPresence, PresenceTable, SharedPresence, Watcher};
use crate::session::Session;
use crate::session::frames::put_frame;

/// Maximum number of streams that get their changes in one turn. A *turn* is one pass of
/// `report_presence`. Its limits bound how long it holds the table and delays other work.
const STREAMS_PER_TURN_MAX: usize = 64;
/// Maximum number of users whose presence expires in one turn.
const EXPIRIES_PER_TURN_MAX: usize = 1_000;
/// Maximum number of reads for single watchers at a time, and the time limit of each.
const READS_MAX: usize = 256;
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// Approximate interval of reads before cluster version 2, whose leaders do not push every change.
const V1_READ_INTERVAL: Duration = Duration::from_secs(150);

/// The users whom the streams of this node watch.
#[derive(Default)]
pub(crate) struct PresenceWatches {
    table: Mutex<PresenceTable<Weak<Session>>>,
    /// Notified when a report or an expiry may be due earlier than before.
    changed: Notify,
}

impl PresenceWatches {
    /// Whether a stream watches the user.
    pub fn contains(&self, user: &UserId) -> bool {
        self.table.lock().contains(user)
    }

    /// The watched users in these slots.
    pub fn users_in(&self, slots: SlotRange) -> Vec<UserId> {
        self.table.lock().users_in(slots)
    }

    /// Where the devices of a watched user were at the last read.
    pub fn locations_of(&self, user: &UserId) -> Vec<DeviceLocation> {
        self.table.lock().locations_of(user)
    }

    /// Stores what the leader has answered for a user. `None` before cluster version 2, which has
    /// no answer for all watchers.
    pub fn store(&self, user: &UserId, read: Option<UserPresence>) {
        let at = Instant::now();
        let known = match read {
            Some(read) => known_presence(read, at),
            None => KnownPresence {
                shared: None,
                locations: Vec::new(),
                // The random factor spreads the reads of users who were first watched together.
                expires_at: Some(at + V1_READ_INTERVAL.mul_f64(rand::rng().random_range(0.7..1.0))),
            },
        };
        self.table.lock().store(user, known, at);
        self.changed.notify_one();
    }
}

/// Converts the leader's answer, which has arrived at `at`.
fn known_presence(read: UserPresence, at: Instant) -> KnownPresence {
    let devices = read.unfiltered.devices.iter();

    // The node 0 means that the device's record names none.
    let located = devices.filter(|(_, node)| *node != NodeId(0));
    let locations = located.map(|(device, node)| DeviceLocation {
        node: *node,
        is_online: device.online,
    });
    let locations = locations.collect();
    let valid_ms = read
        .valid_until
        .map(|until| until.0.saturating_sub(now().0));
    let valid_for = valid_ms.map(|ms| Duration::from_millis(ms.max(0).unsigned_abs()));
    let shared = |blocked: Vec<UserId>| {
        SharedPresence::new(presence(read.unfiltered), read.hides_presence, &blocked)
    };
    KnownPresence {
        // `blocked` is `None` if the user blocks too many users to name them.
        shared: read.blocked.map(shared),
        locations,
        expires_at: valid_for.and_then(|valid_for| at.checked_add(valid_for)),
    }
}

impl Live {
    /// Sets the users that a stream of `reader` watches. Replaces the previous ones.
    pub(crate) fn watch_presence(
        &self,
        (stream, session): (u64, &Arc<Session>),
        reader: &UserId,
        users: BTreeSet<UserId>,
    ) {
        let watcher = Watcher {
            stream,
            reader: reader.clone(),
            session: Arc::downgrade(session),
        };
        let mut table = self.watches.table.lock();
        let changed = table.watch(watcher, users, Instant::now());
        drop(table);
        self.watches.changed.notify_one();

        // These users have got their first watcher or lost their last, so their subscriptions
        // change.
        for user in changed {
            self.subscriptions.presence_changed(user);
        }
    }

    /// Sends the changes of presence to the watching streams, until the node stops.
    pub(crate) async fn report_presence(self: &Arc<Self>) {
        let reads = Arc::new(Semaphore::new(READS_MAX));
        loop {
            self.wait_until_presence_is_due().await;
            self.overload.turn(Priority::Presence).await;
            let (expired, reports) = {
                let (mut table, now) = (self.watches.table.lock(), Instant::now());
                let expired = table.take_expired(now, EXPIRIES_PER_TURN_MAX);
                (expired, table.take_reports(now, STREAMS_PER_TURN_MAX))
            };
            for user in expired {
                self.subscriptions.presence_changed(user);
            }
            for mut report in reports {
                self.send_presences(&report.watcher, std::mem::take(&mut report.news));
                if !report.unshared.is_empty() {
                    // In a task, because a shard without a leader must not delay the other streams.
                    // The loop waits only if `READS_MAX` reads run, each at most `READ_TIMEOUT`.
                    let (permit, live) = (reads.clone().acquire_owned().await, self.clone());
                    task::spawn(async move {
                        live.read_for_watcher(report.watcher, report.unshared).await;
                        drop(permit);
                    });
                }
            }
        }
    }

    async fn wait_until_presence_is_due(&self) {
        loop {
            let changed = self.watches.changed.notified();
            let due_at = self.watches.table.lock().due_at();
            match due_at {
                Some(at) if at <= Instant::now() => return,
                Some(at) => drop(timeout_at(at, changed).await),
                None => changed.await,
            }
        }
    }

    /// Reads users who have no shared presence, and sends the stream what has changed.
    async fn read_for_watcher(&self, watcher: Watcher<Weak<Session>>, users: Vec<UserId>) {
        let deadline = Instant::now() + READ_TIMEOUT;
        let read = self.devices(&watcher.reader, &users, deadline).await;
        let read =
            read.inspect_err(|error| tracing::debug!(%error, "cannot query presence; will retry"));
        let read = read
            .ok()
            .map(|read| read.into_iter().map(presence).collect());
        let news = {
            let mut table = self.watches.table.lock();
            table.finish_read(watcher.stream, users, read, Instant::now())
        };
        self.send_presences(&watcher, news);
        self.watches.changed.notify_one();
    }

    /// Sends presences to a stream in one write. A slow stream gets them later.
    fn send_presences(&self, watcher: &Watcher<Weak<Session>>, news: Vec<(UserId, v1::Presence)>) {
        let Some(session) = watcher.session.upgrade().filter(|_| !news.is_empty()) else {
            return;
        };
        let (users, presences): (Vec<_>, Vec<_>) = news.into_iter().unzip();
        let (mut frames, mut wakers) = (BytesMut::new(), Vec::new());
        for presence in presences {
            put_frame(&mut frames, Frame::Presence(presence));
        }
        if !session.try_push_encoded(&frames, &mut wakers) {
            let mut table = self.watches.table.lock();
            table.repeat(watcher.stream, &users, Instant::now());
        }
        // The stream wakes with the next round, so frames that are queued together share a write.
        self.push_rounds.add(wakers);
    }

    /// Reads the devices of users, in the order of `users`, as far as `reader` may see them.
    pub(crate) async fn devices(
        &self,
        reader: &UserId,
        users: &[UserId],
        deadline: Instant,
    ) -> Result<Vec<UserDevices>, Failure> {
        let ask = |users| {
            let query = query::Devices {
                users,
                reader: reader.clone(),
                now: now(),
            };
            self.shards.query(query, deadline)
        };
        let answers = self
            .shards
            .router
            .ask_shards(users, UserId::slot, deadline, ask);
        let all = in_order(users.len(), answers.await?);
        all.ok_or_else(|| Failure::internal("the answer to a device query lacks some users"))
    }
}

/// Derives a user's presence from the user's devices.
pub(crate) fn presence(known: UserDevices) -> v1::Presence {
    let mut presence = v1::Presence {
        user_id: known.user_id,
        status: known.status,
        ..Default::default()
    };
    for (device, _) in known.devices {
        presence.last_seen_ms = presence.last_seen_ms.max(device.last_seen_ms);
        if device.online {
            presence.online = true;
            if !presence.platforms.contains(&device.platform) {
                presence.platforms.push(device.platform);
            }
        }
    }
    presence
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_is_online_when_one_device_is_online() {
        let device = |platform: &str, last_seen_ms, online| v1::Device {
            platform: platform.to_owned(),
            last_seen_ms,
            online,
            ..Default::default()
        };
        let devices = [
            device("web", 5, true),
            device("ios", 9, false),
            device("web", 7, true),
        ];
        let of = |user_id: &str, devices: &[v1::Device]| UserDevices {
            user_id: user_id.to_owned(),
            devices: devices
                .iter()
                .map(|device| (device.clone(), Default::default()))
                .collect(),
            ..Default::default()
        };
        let seen = presence(of("alice", &devices));
        assert!(seen.online);
        assert_eq!(
            (seen.platforms, seen.last_seen_ms),
            (vec!["web".to_owned()], 9)
        );
        let gone = presence(of("bob", &devices[1..2]));
        assert!(!gone.online && gone.platforms.is_empty());
    }
}
