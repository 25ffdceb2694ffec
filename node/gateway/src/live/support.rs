//! The streams that watch the queues of support teams.
//!
//! A team is a topic as in [`crate::live::feeds`]: its leader pushes only that one of its
//! conversations has a new entry. Before each frame the task checks that the user is still a member.
//!
//! A team is a group of agents, and its queue has their conversations with customers. A push
//! *marks* the watch, which wakes its task. The frame `SupportQueueChanged` only names the team,
//! and the client then reads the queue. So changes combine into at most one frame in each
//! [`REPORT_INTERVAL`].
//!
//! Owner of the state: a task for each stream and team.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use carillon_api::error::Reason;
use carillon_core::{ConversationId, UserId};
use carillon_process::task;
use carillon_proto::v1::{self, server_frame::Frame};
use carillon_routing::pushes::FeedTopic;
use carillon_routing::query::ClientRead;
use tokio::time::{Instant, sleep};

use crate::live::Live;
use crate::live::feeds::{FeedWatch, REPORT_INTERVAL};
use crate::session::Session;

/// The teams that one stream watches. Dropping it ends the watches.
#[derive(Default)]
pub(crate) struct TeamWatches(BTreeMap<ConversationId, Arc<FeedWatch>>);

impl Drop for TeamWatches {
    fn drop(&mut self) {
        for watch in self.0.values() {
            watch.end();
        }
    }
}

impl Live {
    /// Replaces the teams that a stream watches. Those that remain keep their tasks.
    pub(crate) fn watch_teams(
        self: &Arc<Self>,
        session: &Arc<Session>,
        watches: &mut Option<Box<TeamWatches>>,
        user: &UserId,
        teams: BTreeSet<ConversationId>,
    ) {
        // The teams that are still in `before` at the end are dropped, which ends their tasks.
        let mut before = watches.take();
        for team in teams {
            let kept = before.as_mut().and_then(|before| before.0.remove(&team));

            // A watch has ended if its user was no member. It starts again, since the user may be
            // one now.
            let watch = kept.filter(|watch| !watch.has_ended()).unwrap_or_else(|| {
                let (session, watch) = (Arc::downgrade(session), FeedWatch::new(user));
                task::spawn(
                    self.clone()
                        .report_queue(session, watch.clone(), team.clone()),
                );
                watch
            });
            watches.get_or_insert_default().0.insert(team, watch);
        }
    }

    /// Tells a stream of the changes of a team, until the watch or the user's membership ends.
    async fn report_queue(
        self: Arc<Self>,
        session: Weak<Session>,
        watch: Arc<FeedWatch>,
        team: ConversationId,
    ) {
        let mut topics = BTreeSet::new();
        let needed = BTreeSet::from([FeedTopic::Source(team.clone())]);
        self.set_feed_topics(&watch, &mut topics, needed);
        // The first frame needs no push: the queue may have changed before the subscription.
        watch.mark();

        while watch.wait_for_mark().await {
            // The page is not used. The read fails if the user is no longer a member.
            let read = ClientRead {
                user: watch.user.clone(),
                request: v1::ListSupportConversationsRequest {
                    team_id: team.as_str().to_owned(),
                    page_size: 1,
                    ..Default::default()
                },
            };
            let deadline = Instant::now() + self.limits.op_timeout;
            let is_member = match self.shards.query(read, deadline).await {
                Ok(_) => true,
                Err(failure) if failure.reason == Reason::ConversationNotFound => break,
                Err(failure) => {
                    tracing::debug!(error = %failure, "cannot query a support team; will retry");
                    false
                }
            };

            let frame = Frame::SupportQueueChanged(v1::SupportQueueChanged {
                team_id: team.as_str().to_owned(),
            });
            let is_sent = is_member && session.upgrade().is_some_and(|open| open.try_push(frame));

            // After a failed read, or for a slow stream, the next round tries again.
            if !is_sent {
                watch.mark();
            }
            sleep(REPORT_INTERVAL).await;
        }

        watch.end();
        self.set_feed_topics(&watch, &mut topics, BTreeSet::new());
    }
}
