//! Answers subscriptions with the state of their topics. Everything after it is pushed: the shard's
//! leader registers the node before it reads the state.

use carillon_core::read::{self, Membership};
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, UserId};
use carillon_proto::internal::{
    SubscribeAnswer, SubscribeQuery, TopicKind, TopicRequest, TopicState,
};

use crate::query::large::LARGE_GROUPS_MAX;
use crate::query::{Answerable, QueryError};
use carillon_base::clock::now;
use carillon_base::convert;

impl Answerable for SubscribeQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let kind = self.kind();
        let topics = self.topics.iter().map(|topic| match kind {
            TopicKind::Inbox => inbox(reader, topic),
            TopicKind::Timeline => timeline(reader, topic),
            TopicKind::Presence | TopicKind::Feed | TopicKind::FeedSource => {
                Ok(TopicState::default())
            }
            TopicKind::Watchers => Ok(TopicState {
                last_entry: read::revision(reader, &ConversationId::copied(&topic.id)?).0,
                ..TopicState::default()
            }),
            TopicKind::LargeGroups => large_groups(reader, topic),
            TopicKind::Unspecified => Err(QueryError::Malformed),
        });
        Ok(SubscribeAnswer {
            topics: topics.collect::<Result<_, _>>()?,
        })
    }
}

fn inbox(reader: &impl ReadView, topic: &TopicRequest) -> Result<TopicState, QueryError> {
    let user = UserId::copied(&topic.id)?;
    let (record, now) = (read::user(reader, &user), now());
    let is_restricted =
        record.account.check(now).is_err() || record.tokens_revoked_before.is_some();
    Ok(TopicState {
        last_entry: read::inbox_head(reader, &user).0,
        has_large_groups: !read::large_rows(reader, &user, 1).is_empty(),
        restricted_user: is_restricted.then(|| Box::new(convert::user(&user, &record, now))),
        ..TopicState::default()
    })
}

fn timeline(reader: &impl ReadView, topic: &TopicRequest) -> Result<TopicState, QueryError> {
    let group = ConversationId::copied(&topic.id)?;
    let users = (0..).zip(&topic.user_ids);
    let mut state = TopicState::default();
    if group.is_broadcast() {
        // This also works before the first entry of the broadcast.
        let summary = read::conversation(reader, &group);
        state.last_entry = summary.map_or(0, |summary| summary.last_seq.0);
        state.members = users.map(|(index, _)| index).collect();
        state.visible_from = vec![1; state.members.len()];
        return Ok(state);
    }
    if group.is_posts() {
        // A push would bypass the checks of blocks and bans.
        return Ok(state);
    }
    // A later removal is an entry after `last_entry`, so the subscriber gets it.
    let Some(summary) = read::conversation(reader, &group).filter(|summary| summary.is_large)
    else {
        return Ok(state);
    };
    state.last_entry = summary.last_seq.0;
    for (index, id) in users {
        let membership = read::membership(reader, &group, &UserId::copied(id)?);
        if let Membership::Member(member) = membership {
            state.members.push(index);
            state.visible_from.push(member.sees_from(summary.rules).0);
        }
    }
    Ok(state)
}

fn large_groups(reader: &impl ReadView, topic: &TopicRequest) -> Result<TopicState, QueryError> {
    let user = UserId::copied(&topic.id)?;
    let rows = read::large_rows(reader, &user, LARGE_GROUPS_MAX).into_iter();
    let large = rows.filter(|(_, row)| row.is_large());
    Ok(TopicState {
        large_group_ids: large.map(|(group, _)| group.as_str().to_owned()).collect(),
        ..TopicState::default()
    })
}
