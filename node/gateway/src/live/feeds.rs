//! The streams that watch their feed.
//!
//! A push only says that a topic has changed, and marks the streams that need it. The task of a
//! marked stream then sends one `FeedChanged`, and its client reads the feed. So each read checks
//! what the user may see, and a slow stream needs no queue.
//!
//! A stream needs the topic of its user, and one for each channel and popular author. Ordinary authors
//! cost nothing here. [`crate::live::subscriptions`] marks each topic when its leader has accepted the
//! subscription, so no change is lost before that, or with a leader.
//!
//! A feed has the posts of the authors whom a user follows, and the messages of the user's
//! channels. A topic is what this node subscribes to at a shard's leader. Posts of ordinary authors
//! are delivered to each follower, and so change the user's own topic. Those of channels and
//! popular authors are not, so each such *source* is a topic.
//!
//! Owner of the state: the task of each stream has its topics; [`FeedWatches`] finds streams by topic.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use carillon_api::error::Failure;
use carillon_core::{Slot, UserId};
use carillon_process::task;
use carillon_proto::v1;
use carillon_proto::v1::server_frame::Frame;
use carillon_routing::pushes::FeedTopic;
use carillon_routing::query;
use hashbrown::HashMap;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::live::Live;
use crate::session::Session;

/// Minimum time between two frames to a stream. Each frame makes the client read its feed, so this
/// limits those reads, and delays a new post by at most as long.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The number of the next watch.
static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);

/// A stream that watches its feed or has watched it, or one that watches a support team.
pub(crate) struct FeedWatch {
    pub(super) user: UserId,
    /// Unique on this node.
    number: u64,
    /// The stream's latest `Watch` frame asks for the feed.
    is_on: AtomicBool,
    has_ended: AtomicBool,
    /// The user's channels and popular authors may have changed.
    has_stale_topics: AtomicBool,
    /// The mark. Any number of marks wake the task once.
    pending: Notify,
}

impl FeedWatch {
    pub(super) fn new(user: &UserId) -> Arc<Self> {
        Arc::new(Self {
            user: user.clone(),
            number: NEXT_NUMBER.fetch_add(1, Ordering::Relaxed),
            is_on: AtomicBool::new(false),
            has_ended: AtomicBool::new(false),
            has_stale_topics: AtomicBool::new(false),
            pending: Notify::new(),
        })
    }

    /// Waits for a mark. Returns false if the watch has ended.
    pub(super) async fn wait_for_mark(&self) -> bool {
        self.pending.notified().await;
        !self.has_ended()
    }

    pub(super) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }

    /// Makes the stream's task send a frame.
    pub(super) fn mark(&self) {
        self.pending.notify_one();
    }

    /// Makes the task read which topics the stream needs, and then send a frame.
    fn mark_topics_stale(&self) {
        self.has_stale_topics.fetch_or(true, Ordering::AcqRel);
        self.mark();
    }

    /// Ends the watch, because the stream has ended.
    pub fn end(&self) {
        self.has_ended.store(true, Ordering::Release);
        self.pending.notify_one();
    }
}

/// The watching streams of this node, by topic and number.
#[derive(Default)]
pub(crate) struct FeedWatches(Mutex<HashMap<FeedTopic, HashMap<u64, Arc<FeedWatch>>>>);

impl FeedWatches {
    /// Adds a stream that needs a topic. Returns true if it is the first one.
    fn add(&self, topic: &FeedTopic, watch: &Arc<FeedWatch>) -> bool {
        let mut all = self.0.lock();
        let watches = all.entry(topic.clone()).or_default();
        watches.insert(watch.number, watch.clone());
        watches.len() == 1
    }

    /// Removes a stream that needed a topic. Returns true if it was the last one.
    fn remove(&self, topic: &FeedTopic, watch: &FeedWatch) -> bool {
        let mut all = self.0.lock();
        let is_last = all.get_mut(topic).is_some_and(|watches| {
            watches.remove(&watch.number);
            watches.is_empty()
        });
        if is_last {
            all.remove(topic);
        }
        is_last
    }

    /// Whether a stream needs the topic.
    pub fn contains(&self, topic: &FeedTopic) -> bool {
        self.0.lock().contains_key(topic)
    }

    /// Marks the streams that need a topic. Returns false if there are none.
    pub fn mark(&self, topic: &FeedTopic) -> bool {
        let all = self.0.lock();
        let Some(watches) = all.get(topic) else {
            return false;
        };
        for watch in watches.values() {
            match topic {
                // The user may also have followed or left a source.
                FeedTopic::User(_) => watch.mark_topics_stale(),
                FeedTopic::Source(_) => watch.mark(),
            }
        }
        true
    }

    /// The needed topics whose slot is selected.
    pub fn topics_of(&self, slots: impl Fn(Slot) -> bool) -> Vec<FeedTopic> {
        let all = self.0.lock();
        let topics = all.keys();
        let selected = topics.filter(|topic| slots(Slot::of(topic.id().as_bytes())));
        selected.cloned().collect()
    }
}

impl Live {
    /// Sets whether a stream watches its feed. One task serves the stream until it ends, so that
    /// switching on and off causes no more work than [`REPORT_INTERVAL`] allows.
    pub(crate) fn watch_feed(
        self: &Arc<Self>,
        session: &Arc<Session>,
        watch: &mut Option<Arc<FeedWatch>>,
        user: &UserId,
        is_on: bool,
    ) {
        if watch.is_none() && !is_on {
            return;
        }
        let watch = watch.get_or_insert_with(|| {
            let started = FeedWatch::new(user);
            let session = Arc::downgrade(session);
            task::spawn(self.clone().report_feed(session, started.clone()));
            started
        });
        if watch.is_on.swap(is_on, Ordering::AcqRel) != is_on {
            watch.mark_topics_stale();
        }
    }

    /// Tells a stream of the changes of its feed, until it ends.
    async fn report_feed(self: Arc<Self>, session: Weak<Session>, watch: Arc<FeedWatch>) {
        let mut topics = BTreeSet::new();
        while watch.wait_for_mark().await {
            if watch.is_on.load(Ordering::Acquire) {
                // The flag is cleared before the query, so a change during it causes another one.
                if watch.has_stale_topics.swap(false, Ordering::AcqRel)
                    && let Err(failure) = self.renew_feed_topics(&watch, &mut topics).await
                {
                    tracing::debug!(error = %failure, "cannot query a feed's sources; will retry");
                    watch.mark_topics_stale();
                }
                let Some(session) = session.upgrade() else {
                    break;
                };

                // A slow stream gets the frame in the next round.
                if !session.try_push(Frame::FeedChanged(v1::FeedChanged {})) {
                    watch.mark();
                }
            } else {
                self.set_feed_topics(&watch, &mut topics, BTreeSet::new());
            }
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
        self.set_feed_topics(&watch, &mut topics, BTreeSet::new());
    }

    /// Reads the user's sources, and subscribes to them.
    async fn renew_feed_topics(
        &self,
        watch: &Arc<FeedWatch>,
        topics: &mut BTreeSet<FeedTopic>,
    ) -> Result<(), Failure> {
        let mut needed = BTreeSet::from([FeedTopic::User(watch.user.clone())]);
        if topics.is_empty() {
            // The user's own topic is added before the query, so that a change of the sources after
            // it marks the stream.
            self.set_feed_topics(watch, topics, needed.clone());
        }
        let query = query::FeedSources {
            user: watch.user.clone(),
            before: None,
            // With 0, the shard returns only the sources whose posts are not delivered.
            limit: 0,
            all_groups: false,
        };
        let deadline = Instant::now() + self.limits.op_timeout;
        let sources = self.shards.query(query, deadline).await?;
        needed.extend(sources.conversations.into_iter().map(FeedTopic::Source));
        self.set_feed_topics(watch, topics, needed);
        Ok(())
    }

    /// Replaces the topics of a watch with `needed`, and subscribes or unsubscribes this node.
    pub(super) fn set_feed_topics(
        &self,
        watch: &Arc<FeedWatch>,
        topics: &mut BTreeSet<FeedTopic>,
        needed: BTreeSet<FeedTopic>,
    ) {
        let subscriptions = &self.subscriptions;
        for topic in topics.difference(&needed) {
            if subscriptions.feeds.remove(topic, watch) {
                subscriptions.feed_watchers_changed(topic.clone());
            }
        }
        for topic in needed.difference(topics) {
            if subscriptions.feeds.add(topic, watch) {
                subscriptions.feed_watchers_changed(topic.clone());
            }
        }
        *topics = needed;
    }
}
