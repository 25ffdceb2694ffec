//! Queries for the newest posts, and messages of channels and other large groups.

use std::collections::HashMap;

use carillon_base::clock::now;
use carillon_core::read::{self, FeedQuery};
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, MessageId, UserId};
use carillon_proto::internal;

use crate::query::large::LARGE_GROUPS_MAX;
use crate::query::viewer::Viewer;
use crate::query::{Answerable, QueryError};

/// Size of the message contents with which an answer ends, in bytes.
const FEED_BYTES_MAX: usize = 1 << 20;

impl Answerable for internal::FeedSourcesQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let user = UserId::copied(&self.user_id)?;
        let before = (self.before_message_id > 0).then_some(MessageId(self.before_message_id));
        let sources = read::feed_sources(reader, &user, before, self.limit as usize);
        let mut all = sources.conversations;
        if self.all_groups {
            let rows = read::large_rows(reader, &user, LARGE_GROUPS_MAX);
            all.extend(rows.into_iter().map(|(group, _)| group));
        } else {
            all.extend(read::channels(reader, &user));
        }
        Ok(internal::FeedSourcesAnswer {
            conversation_ids: all.iter().map(|id| id.as_str().to_owned()).collect(),
            floor_message_id: sources.floor.0,
        })
    }
}

impl Answerable for internal::FeedQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let user = UserId::copied(&self.user_id)?;
        let ids = self.conversation_ids.iter();
        let channels: Result<Vec<_>, _> = ids.map(|id| ConversationId::copied(id)).collect();
        let options = FeedQuery {
            user: &user,
            before: (self.before_message_id > 0).then_some(MessageId(self.before_message_id)),
            limit: self.limit as usize,
            bytes_max: FEED_BYTES_MAX,
            channels_only: !self.all_groups,
            floor: MessageId(self.floor_message_id),
            now: now(),
        };
        let page = read::feed(reader, &channels?, &options);
        let mut viewers = HashMap::new();
        let messages = page.messages.into_iter().map(|(channel, seq, record)| {
            let viewer = viewers
                .entry(channel)
                .or_insert_with_key(|channel| Viewer::new(reader, channel, &user));
            internal::FeedMessage {
                message_id: record.message_id.0,
                message: Some(viewer.message(seq, record)),
            }
        });
        Ok(internal::FeedAnswer {
            messages: messages.collect(),
            rest_before: page.rest_before.unwrap_or_default().0,
        })
    }
}
