//! Queries for the newest messages of channels and other large groups.

use std::collections::HashMap;

use carillon_core::read::{self, FeedQuery};
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, MessageId, UserId};
use carillon_proto::internal;

use crate::query::viewer::Viewer;
use crate::query::{Answerable, QueryError};

/// Maximum size of the message contents in an answer, in bytes.
const FEED_BYTES_MAX: usize = 1 << 20;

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
            more: page.more,
        })
    }
}
