//! Online state of users, for calls that query it and for streams that watch it.
//!
//! Level-triggered: a watched user whose presence may have changed is **marked**. The stream's task
//! queries the marked users and sends the changes. Each query checks what the watcher may see, so a
//! user who blocks the watcher always appears offline. All watched users are queried again
//! periodically. This repairs lost updates, and finds what changes with time, such as an expired
//! status.
//!
//! [`crate::live::subscriptions`] subscribes this node to the presence of all watched users.
//!
//! Owner of the state: for each stream its [`Watch`], under a mutex; [`Watches`] finds them by
//! user.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use carillon_api::error::Failure;
use carillon_api::limits::PRESENCE_USERS_MAX;
use carillon_clock::now;
use carillon_core::{ShardId, Slot, UserId};
use carillon_process::task;
use carillon_proto::v1;
use carillon_proto::v1::server_frame::Frame;
use carillon_routing::query::{self, UserDevices};
use carillon_routing::scatter_gather::in_order;
use hashbrown::HashMap;
use parking_lot::Mutex;
use rand::Rng as _;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::live::Live;
use crate::session::Session;

/// Minimum time between two presence reports to a stream.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Time for several shards to accept the subscriptions to newly watched users. So the first report
/// has all of these users.
const SUBSCRIBE_TIME: Duration = Duration::from_millis(50);
/// Approximate interval at which all watched users are queried again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(150);
/// Time after which a new leader knows reliably which users are offline.
const LEADER_SETTLE_TIME: Duration = Duration::from_secs(6);

/// The users that a stream watches.
pub(crate) struct Watch {
    reader: UserId,
    state: Mutex<WatchState>,
    /// Notified when a user is marked or the stream ends.
    pending: Notify,
    has_ended: AtomicBool,
}

#[derive(Default)]
struct WatchState {
    /// For each user, the presence that the stream last got.
    reported: BTreeMap<UserId, Option<v1::Presence>>,
    pending: BTreeSet<UserId>,
}

/// The watching streams of this node, by watched user.
#[derive(Default)]
pub(crate) struct Watches(Mutex<HashMap<UserId, Vec<Weak<Watch>>>>);

impl Watches {
    /// Adds a stream that watches a user. Returns true if it is the first one.
    fn add(&self, user: &UserId, watch: &Arc<Watch>) -> bool {
        let mut watches = self.0.lock();
        let watchers = watches.entry(user.clone()).or_default();
        watchers.push(Arc::downgrade(watch));
        watchers.len() == 1
    }

    /// Removes a stream that watches a user. Returns true if it was the last one.
    fn remove(&self, user: &UserId, watch: &Arc<Watch>) -> bool {
        let mut watches = self.0.lock();
        let Some(watchers) = watches.get_mut(user) else {
            return false;
        };
        watchers.retain(|other| other.as_ptr() != Arc::as_ptr(watch));
        let last = watchers.is_empty();
        if last {
            watches.remove(user);
        }
        last
    }

    /// Whether a stream watches the user.
    pub fn contains(&self, user: &UserId) -> bool {
        self.0.lock().contains_key(user)
    }

    /// Marks a user whose presence may have changed. Returns false if no stream watches the user.
    pub fn enqueue(&self, user: &UserId) -> bool {
        let watchers = self.0.lock().get(user).cloned();
        for watch in watchers.iter().flatten().filter_map(Weak::upgrade) {
            watch.enqueue([user.clone()]);
        }
        watchers.is_some()
    }

    /// The watched users whose slot is selected.
    pub fn users_of(&self, slots: impl Fn(Slot) -> bool) -> Vec<UserId> {
        let watches = self.0.lock();
        let users = watches.keys().filter(|user| slots(user.slot()));
        users.cloned().collect()
    }
}

impl Watch {
    fn enqueue(&self, users: impl IntoIterator<Item = UserId>) {
        self.state.lock().pending.extend(users);
        self.pending.notify_one();
    }

    /// Ends the watch, because the stream has ended.
    pub fn end(&self) {
        self.has_ended.store(true, Ordering::Release);
        self.pending.notify_one();
    }

    /// Marks a user again whose presence did not fit into the stream's queue.
    fn requeue(&self, presence: &v1::Presence) {
        if let Ok(user) = UserId::copied(&presence.user_id) {
            if let Some(reported) = self.state.lock().reported.get_mut(&user) {
                *reported = None;
            }
            self.enqueue([user]);
        }
    }

    /// Whether this node still subscribes to the presence of some users. They will be marked.
    fn is_subscribing(&self) -> bool {
        let state = self.state.lock();
        let mut users = state.reported.iter();
        users.any(|(user, reported)| reported.is_none() && !state.pending.contains(user))
    }

    /// Removes marked users for the next query; skips those that are no longer watched.
    fn next(&self) -> Vec<UserId> {
        let mut state = self.state.lock();
        let mut next = Vec::new();
        while next.len() < PRESENCE_USERS_MAX
            && let Some(user) = state.pending.pop_first()
        {
            if state.reported.contains_key(&user) {
                next.push(user);
            }
        }
        next
    }

    /// Keeps only the presences that differ from what the stream last got.
    fn news(&self, presences: Vec<v1::Presence>) -> Vec<v1::Presence> {
        let mut state = self.state.lock();
        let mut news = presences;
        news.retain(|presence| {
            let user = UserId::copied(&presence.user_id).ok();
            let reported = user.and_then(|user| state.reported.get_mut(&user));
            match reported {
                Some(reported) if !is_same(reported.as_ref(), presence) => {
                    *reported = Some(presence.clone());
                    true
                }
                _ => false,
            }
        });
        news
    }
}

/// Compares two presences. While a user stays online, a new last-seen time is no change.
fn is_same(reported: Option<&v1::Presence>, now: &v1::Presence) -> bool {
    reported.is_some_and(|reported| {
        let (is_there, at) = (reported.online && now.online, now.last_seen_ms);
        let last_seen_ms = if is_there { at } else { reported.last_seen_ms };
        v1::Presence {
            last_seen_ms,
            ..reported.clone()
        } == *now
    })
}

impl Live {
    /// Sets the users that the stream of `reader` watches. Replaces the previous ones.
    pub(crate) fn watch_presence(
        self: &Arc<Self>,
        session: &Arc<Session>,
        watch: &mut Option<Arc<Watch>>,
        reader: &UserId,
        users: BTreeSet<UserId>,
    ) {
        let watch = match watch {
            Some(watch) => watch,
            None if users.is_empty() => return,
            new => {
                let started = Arc::new(Watch {
                    reader: reader.clone(),
                    state: Mutex::default(),
                    pending: Notify::new(),
                    has_ended: AtomicBool::new(false),
                });
                let session = Arc::downgrade(session);
                task::spawn(self.clone().report_presence(session, started.clone()));
                new.insert(started)
            }
        };
        let (mut new, mut gone) = (Vec::new(), Vec::new());
        {
            let mut state = watch.state.lock();
            state.reported.retain(|user, _| {
                let keeps = users.contains(user);
                gone.extend((!keeps).then(|| user.clone()));
                keeps
            });
            for user in users {
                if !state.reported.contains_key(&user) {
                    state.reported.insert(user.clone(), None);
                    new.push(user);
                }
            }
        }
        self.unwatch(gone, watch);
        let mut subscribed = Vec::new();
        for user in new {
            if self.watches.add(&user, watch) {
                // The user is marked when the leader has accepted the subscription.
                self.subscriptions.presence_watchers_changed(user)
            } else {
                subscribed.push(user)
            }
        }
        watch.enqueue(subscribed);
    }

    fn unwatch(&self, users: impl IntoIterator<Item = UserId>, watch: &Arc<Watch>) {
        for user in users {
            if self.watches.remove(&user, watch) {
                self.subscriptions.presence_watchers_changed(user);
            }
        }
    }

    /// Sends a stream the presence changes of the users that it watches, until it ends.
    async fn report_presence(self: Arc<Self>, session: Weak<Session>, watch: Arc<Watch>) {
        let refresh_after = || REFRESH_INTERVAL.mul_f64(rand::rng().random_range(0.7..1.0));
        let mut refresh_at = Instant::now() + refresh_after();
        while !watch.has_ended.load(Ordering::Acquire) {
            // Both branches are cancel-safe: a timer, and a notification that stays stored.
            tokio::select! {
                () = watch.pending.notified() => {}
                () = tokio::time::sleep_until(refresh_at) => {
                    refresh_at = Instant::now() + refresh_after();
                    let all: Vec<UserId> = watch.state.lock().reported.keys().cloned().collect();
                    watch.enqueue(all);
                }
            }
            if watch.is_subscribing() {
                tokio::time::sleep(SUBSCRIBE_TIME).await;
            }
            let next = watch.next();
            if next.is_empty() {
                continue;
            }
            let deadline = Instant::now() + self.limits.op_timeout;
            match self.devices(&watch.reader, &next, deadline).await {
                Ok(known) => {
                    let presences = known.into_iter().map(presence).collect();
                    let Some(session) = session.upgrade() else {
                        break;
                    };
                    for presence in watch.news(presences) {
                        if !session.try_push(Frame::Presence(presence.clone())) {
                            watch.requeue(&presence);
                        }
                    }
                }
                Err(failure) => {
                    tracing::debug!(error = %failure, "cannot query presence; will retry");
                    watch.enqueue(next);
                }
            }
            // Changes during the pause are reported together. More users may be marked than one
            // query covers.
            watch.pending.notify_one();
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
        let users = std::mem::take(&mut watch.state.lock().reported);
        self.unwatch(users.into_keys(), &watch);
    }

    /// Marks the watched users of a shard that has a new leader, once it knows which users are
    /// offline. They are also marked when this node has subscribed there.
    pub(super) fn refresh_watches(&self, shard: ShardId) {
        let (router, watches) = (self.shards.router.clone(), self.watches.clone());
        task::spawn(async move {
            tokio::time::sleep(LEADER_SETTLE_TIME).await;
            let is_there = |slot| router.shard_of(slot) == shard;
            for user in watches.users_of(is_there) {
                watches.enqueue(&user);
            }
        });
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

    fn user(id: &str) -> UserId {
        UserId::copied(id).expect("an id")
    }

    fn watch() -> Watch {
        Watch {
            reader: user("al"),
            state: Mutex::default(),
            pending: Notify::new(),
            has_ended: AtomicBool::new(false),
        }
    }

    #[test]
    fn first_and_last_watching_streams_are_reported() {
        let (watches, bo) = (Watches::default(), user("bo"));
        let streams = [Arc::new(watch()), Arc::new(watch())];
        assert!(!watches.enqueue(&bo), "the user is not watched");
        assert!(watches.add(&bo, &streams[0]));
        assert!(!watches.add(&bo, &streams[1]));
        assert!(watches.contains(&bo) && watches.enqueue(&bo));
        for stream in &streams {
            assert!(stream.state.lock().pending.contains(&bo));
        }
        assert_eq!(
            watches.users_of(|slot| slot == bo.slot()),
            std::slice::from_ref(&bo)
        );
        assert!(!watches.remove(&bo, &streams[0]));
        assert!(watches.remove(&bo, &streams[1]));
        assert!(!watches.remove(&bo, &streams[1]), "only once");
        assert!(!watches.contains(&bo));
    }

    #[test]
    fn only_changed_presence_is_reported() {
        let watch = watch();
        watch.state.lock().reported.insert(user("bo"), None);
        assert!(watch.is_subscribing());
        watch.enqueue([user("bo"), user("cy")]);
        assert!(!watch.is_subscribing());
        assert_eq!(watch.next(), [user("bo")], "cy is not watched");
        let seen = |online, last_seen_ms| v1::Presence {
            user_id: "bo".to_owned(),
            online,
            last_seen_ms,
            ..Default::default()
        };
        let news = |presence| watch.news(vec![presence]).len();
        assert_eq!(news(seen(false, 0)), 1, "the first report");
        assert_eq!(news(seen(false, 0)), 0);
        assert_eq!(news(seen(true, 5)), 1);
        assert_eq!(news(seen(true, 9)), 0, "the user is still online");
        assert_eq!(news(seen(false, 9)), 1);
    }
}
