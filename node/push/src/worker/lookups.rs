//! The questions of a batch to other shards and nodes. Each has a short deadline, and a default.
//!
//! The *source* of a notification is the message that it announces, which the conversation's shard knows. The
//! batch also asks which devices are active, for the names of senders, and for unread counts (*badges*).
//!
//! Has no state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use carillon_api::error::Failure;
use carillon_clock as clock;
use carillon_core::notifications::decision::Pending;
use carillon_core::notifications::{SourceQuery, SummaryQuery};
use carillon_core::read::{LargeGroupSummaries, LargeGroupSummary, UnreadRows};
use carillon_core::{DeviceId, NodeId, TimestampMs, UserId};
use carillon_proto::v1;
use carillon_routing::notifications::{Source, Unanswered};
use carillon_routing::operation::OperationError;
use carillon_routing::query;
use carillon_store::unless_bad_block;
use carillon_worker::LocalReplica;
use futures_util::future::join_all;
use tokio::time::Instant;

use super::Notifications;
use super::payload::Names;

/// Time limit for the sources. Without its source a notification is postponed.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for what a notification can do without: activity, names and badges.
const DETAIL_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of summaries of large groups that a batch asks for at once.
const SUMMARIES_MAX: usize = 512;

/// The active devices of a user, each with the time of its last frame.
pub(super) type Active = Vec<(DeviceId, TimestampMs)>;

impl Notifications {
    /// The source of each pending notification, if it has one.
    pub(super) async fn sources(&self, all: &[Pending]) -> Vec<Result<Option<Source>, Unanswered>> {
        let mut queries: Vec<SourceQuery> = Vec::new();
        for pending in all {
            queries.extend(pending.source_query.clone());
        }
        let (router, deadline) = (&self.context.router, Instant::now() + SOURCE_TIMEOUT);
        let answers = router.notification_sources(&queries, deadline).await;

        // There is one answer for each query, so notifications without a query take none.
        let mut answers = answers.into_iter();
        let source = |pending: &Pending| match pending.source_query {
            Some(_) => answers.next().unwrap_or(Err(Unanswered)),
            None => Ok(None),
        };
        all.iter().map(source).collect()
    }

    /// The user's active devices, for each pending notification. Asks each node once.
    /// A device is active while its app is in front and in use. A node that does not answer has
    /// none.
    pub(super) async fn active_devices(&self, all: &[Pending]) -> Vec<Active> {
        let mut by_node: BTreeMap<NodeId, Vec<(usize, DeviceId)>> = BTreeMap::new();
        for (position, pending) in all.iter().enumerate() {
            // Activity matters only if there is something to show. Any other pending notification
            // can only remove an earlier one (`CLEAR`), and active devices get that, too.
            if pending.source_query.is_some() || pending.custom().is_some() {
                for (device, node) in &pending.connected {
                    by_node
                        .entry(*node)
                        .or_default()
                        .push((position, device.clone()));
                }
            }
        }
        let (context, deadline) = (&self.context, Instant::now() + DETAIL_TIMEOUT);
        let mut calls = Vec::new();
        for (node, devices) in &by_node {
            let mut named = Vec::new();
            for (position, device) in devices {
                named.push((all[*position].user.clone(), device.clone()));
            }
            calls.push(
                context
                    .calls
                    .active_devices(&*context.sessions, *node, named, deadline),
            );
        }
        let answers = join_all(calls).await;

        // Each answer has the order of its `devices`, with `None` for a device that is not active.
        let mut active = vec![Active::new(); all.len()];
        for (devices, frames) in by_node.into_values().zip(answers) {
            for ((position, device), frame_at) in devices.into_iter().zip(frames) {
                active[position].extend(frame_at.map(|at| (device, at)));
            }
        }
        active
    }

    /// The names of users. Leaves out those whose shard does not answer.
    pub(super) async fn names(&self, users: BTreeSet<UserId>) -> Names {
        let (router, deadline) = (&self.context.router, Instant::now() + DETAIL_TIMEOUT);
        let ask = |users| {
            let query = query::Users {
                is_brief: true,
                ..query::Users::of(users)
            };
            async move {
                match router.query(query, deadline).await {
                    Ok(Ok(users)) => Ok(users),
                    // After a split or merge, `ask_shards` needs this error to ask the new shards.
                    // Any other error loses only the names of this shard.
                    Err(OperationError::Moved) => Err(Failure::from(OperationError::Moved)),
                    Ok(Err(_)) | Err(_) => Ok(Vec::<v1::User>::new()),
                }
            }
        };
        let users = Vec::from_iter(users);
        let answers = router.ask_shards(&users, UserId::slot, deadline, ask).await;
        let users = answers
            .unwrap_or_default()
            .into_iter()
            .flat_map(|(_, users)| users);
        let profiles = users.filter_map(|user| user.profile);
        profiles
            .map(|profile| (profile.user_id, profile.name))
            .collect()
    }

    /// Asks the shards of large groups for their parts of the badges. Each query gets an answer,
    /// also after the deadline, because [`Badges::counts`] pairs them by position.
    pub(super) async fn complete_badges(&self, badges: &mut Badges) {
        let (router, deadline) = (&self.context.router, Instant::now() + DETAIL_TIMEOUT);
        for queries in badges.queries.chunks(SUMMARIES_MAX) {
            badges.answers.extend(if Instant::now() < deadline {
                router.member_summaries(queries, deadline).await
            } else {
                vec![Err(Unanswered); queries.len()]
            });
        }
    }
}

/// The parts of the badges of some users of a shard.
/// A user's shard counts most unread messages itself. Those of *large groups* are in no inbox, so
/// the shard of each such group must add a *summary*.
pub(super) struct Badges {
    rows: BTreeMap<UserId, (UnreadRows, LargeGroupSummaries)>,
    queries: Vec<SummaryQuery>,
    /// One for each query, after [`Notifications::complete_badges`].
    answers: Vec<Result<Option<LargeGroupSummary>, Unanswered>>,
}

impl Badges {
    /// Reads what the users' shard knows, so it may block. If a block of the store is damaged, no
    /// user has a badge.
    pub fn read(replica: &dyn LocalReplica, users: &[&UserId]) -> Self {
        let all = unless_bad_block(|| replica.unread_rows_of_all(users)).unwrap_or_default();
        let (mut rows, mut queries) = (BTreeMap::new(), Vec::new());
        for (&user, of_user) in users.iter().zip(all) {
            queries.extend(of_user.summary_queries(user));
            rows.insert(user.clone(), (of_user, LargeGroupSummaries::new()));
        }
        Self {
            rows,
            queries,
            answers: Vec::new(),
        }
    }

    /// The badge of each user. Leaves out those for whom a shard has not answered, because their
    /// count could be too low.
    pub fn counts(mut self) -> BTreeMap<UserId, u64> {
        for (query, answer) in self.queries.into_iter().zip(self.answers) {
            match (answer, self.rows.get_mut(&query.user)) {
                (Ok(Some(summary)), Some((_, all))) => _ = all.insert(query.conversation, summary),
                (Ok(_), _) => {}
                (Err(Unanswered), _) => _ = self.rows.remove(&query.user),
            }
        }
        let (now, all) = (clock::now(), self.rows.into_iter());
        all.map(|(user, (rows, summaries))| (user, rows.badge(&summaries, now)))
            .collect()
    }
}
