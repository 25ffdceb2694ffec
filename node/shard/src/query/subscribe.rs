//! Answers subscriptions with the state of their topics. Everything after it is pushed: the shard's
//! leader registers the node before it reads the state.
//!
//! A *topic* is something that a node's streams follow, such as a user's inbox or a group's
//! timeline. Nodes subscribe to timelines whose messages are not in all readers' inboxes: those of
//! large groups, rooms, threads, and broadcasts to all users. An empty `members` means that no user
//! gets pushes.

use carillon_api::convert;
use carillon_clock::now;
use carillon_core::read::{self, Reader};
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, UserId};
use carillon_routing::query::{self, Topic, TopicRequest, TopicState};

use crate::query::{Answerable, QueryError};

impl Answerable for query::Subscribe {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let state = |request: &TopicRequest| match &request.topic {
            Topic::Inbox(user) => inbox(view, user),
            Topic::Timeline(group) => timeline(view, group, &request.users),
            // Their pushes only say that something has changed, so they have no position.
            Topic::Presence(_) | Topic::Feed(_) => TopicState::default(),
            Topic::Watchers(id) => TopicState {
                last_entry: read::revision(view, id).0,
                ..TopicState::default()
            },
            Topic::LargeGroups(user) => large_groups(view, user),
        };

        // The other list, `ended`, only removes subscriptions, and gets no answer.
        Ok(self.topics.needed.iter().map(state).collect())
    }
}

/// `Resume` continues subscriptions at a new leader. The answer names the topics that may have
/// changed meanwhile. The leader fills it from its memory, so this one is empty.
impl Answerable for query::Resume {
    fn answer(&self, _view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(Self::Answer::default())
    }
}

fn inbox(view: &impl ReadView, user: &UserId) -> TopicState {
    let (record, now) = (read::user(view, user), now());
    // The node needs the account only if it may have to end the user's streams.
    let is_restricted =
        record.account.check(now).is_err() || record.tokens_revoked_before.is_some();
    TopicState {
        last_entry: read::inbox_head(view, user).0,
        has_large_groups: read::has_large_rows(view, user),
        restricted_user: is_restricted.then(|| Box::new(convert::user(user, &record, now))),
        ..TopicState::default()
    }
}

/// The end of a timeline, and which of `users` may get its pushes, by their positions in that list.
/// `visible_from` has the first seq that each of these members may see, where 1 means all.
fn timeline(view: &impl ReadView, group: &ConversationId, users: &[UserId]) -> TopicState {
    let users = (0..).zip(users);
    let mut state = TopicState::default();

    if group.is_broadcast() {
        // This also works before the first entry of the broadcast.
        let summary = read::conversation(view, group);
        state.last_entry = summary.map_or(0, |summary| summary.last_seq.0);
        state.members = users.map(|(index, _)| index).collect();
        state.visible_from = vec![1; state.members.len()];
        return state;
    }
    if group.is_posts() {
        // A push would bypass the checks of blocks and bans.
        return state;
    }

    if group.is_thread() {
        // The epoch is a number that changes whenever users may have lost access to the parent.
        // Read it before the members, so that each later loss changes it.
        state.access_epoch = read::access_epoch(view, group);
        state.last_entry = read::timeline_end(view, group).0;
        for (index, id) in users {
            // A visitor may read the thread without having joined it, and so gets no inbox entries.
            if let Ok(access) = Reader::new(view, group, id, now()).access() {
                state.members.push(index);
                state.visible_from.push(1);
                state
                    .joined
                    .extend((!access.member.is_visitor()).then_some(index));
            }
        }
        return state;
    }

    // A later removal is an entry after `last_entry`, so the subscriber gets it.
    let Some(summary) = read::conversation(view, group).filter(|summary| summary.is_large) else {
        return state;
    };
    state.last_entry = summary.last_seq.0;
    for (index, id) in users {
        if let Ok(access) = Reader::new(view, group, id, now()).access() {
            state.members.push(index);
            state.visible_from.push(access.history_start().0);
        }
    }
    state
}

fn large_groups(view: &impl ReadView, user: &UserId) -> TopicState {
    // An error must not fail the other users in this query. This user gets it from `Sync` and from
    // the conversation list.
    let rows = read::large_rows(view, user).unwrap_or_default().into_iter();
    // The rows also include groups that were large earlier.
    let large = rows.filter(|(_, row)| row.is_large());
    TopicState {
        large_groups: large.map(|(group, _)| group).collect(),
        ..TopicState::default()
    }
}
