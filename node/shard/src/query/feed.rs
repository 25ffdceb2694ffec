//! Queries for the newest posts, and messages of channels and other large groups.

use std::collections::HashMap;

use carillon_clock::now;
use carillon_core::Page;
use carillon_core::read::{self, FeedQuery};
use carillon_core::view::ReadView;
use carillon_routing::query::{self, FeedMessage};

use crate::query::large::LARGE_GROUPS_MAX;
use crate::query::viewer::Viewer;
use crate::query::{Answerable, QueryError};

/// Size of the message contents with which an answer ends, in bytes.
const FEED_BYTES_MAX: usize = 1 << 20;

impl Answerable for query::FeedSources {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let mut sources = read::feed_sources(reader, &self.user, self.before, self.limit as usize);
        let all = &mut sources.conversations;
        if self.all_groups {
            let rows = read::large_rows(reader, &self.user, LARGE_GROUPS_MAX);
            all.extend(rows.into_iter().map(|(group, _)| group));
        } else {
            all.extend(read::channels(reader, &self.user));
        }
        Ok(sources)
    }
}

impl Answerable for query::Feed {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let options = FeedQuery {
            user: &self.user,
            before: self.before,
            limit: self.limit as usize,
            bytes_max: FEED_BYTES_MAX,
            channels_only: !self.all_groups,
            floor: self.floor,
            now: now(),
        };
        let page = read::feed(reader, &self.conversations, &options);
        let mut viewers = HashMap::new();
        let messages = page.messages.into_iter().map(|(channel, seq, record)| {
            let viewer = viewers
                .entry(channel)
                .or_insert_with_key(|channel| Viewer::new(reader, channel, &self.user));
            FeedMessage {
                message_id: record.message_id.0,
                message: viewer.message(seq, record),
            }
        });
        Ok(Page {
            items: messages.collect(),
            next: page.rest_before.map(|id| id.0),
        })
    }
}
