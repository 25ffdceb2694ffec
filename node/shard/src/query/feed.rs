//! Queries for the newest posts, and messages of channels and other large groups.
//!
//! A *feed* shows the posts of the authors whom a user follows and the messages of the user's
//! channels, newest first. The gateway first asks the user's shard for `FeedSources`, the
//! conversations that a page must read. It then sends `Feed` to their shards, and merges the
//! answers by message id, which grows with time.

use std::collections::HashMap;

use carillon_api::convert::hidden_message;
use carillon_clock::now;
use carillon_core::Page;
use carillon_core::read::{self, FeedQuery, Reader};
use carillon_core::view::ReadView;
use carillon_routing::query::{self, FeedMessage, MessageRef};

use crate::query::{Answerable, QueryError, shown};

/// Size of the message contents with which an answer ends, in bytes.
const FEED_BYTES_MAX: usize = 1 << 20;

impl Answerable for query::FeedSources {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let mut sources = read::feed_sources(view, &self.user, self.before, self.limit as usize);
        let all = &mut sources.conversations;
        // Channels are large groups, so the first list includes them.
        if self.all_groups {
            let rows = read::large_rows(view, &self.user)?;
            all.extend(rows.into_iter().map(|(group, _)| group));
        } else {
            all.extend(read::channels(view, &self.user)?);
        }
        Ok(sources)
    }
}

/// The posts that reposts refer to, in the order of the query. A missing or forbidden post and a
/// system message, which is not `countable`, all give the same placeholder.
impl Answerable for query::Originals {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let original = |(id, seq): &MessageRef| {
            let mut reader = Reader::new(view, id, &self.user, now());
            let timeline = reader.timeline().ok();
            match timeline.and_then(|timeline| timeline.entry(*seq)) {
                Some(entry) if entry.countable => shown::message(&mut reader, *seq, entry),
                _ => hidden_message(id, *seq),
            }
        };
        Ok(self.refs.iter().map(original).collect())
    }
}

impl Answerable for query::Feed {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let options = FeedQuery {
            user: &self.user,
            before: self.before,
            limit: self.limit as usize,
            bytes_max: FEED_BYTES_MAX,
            channels_only: !self.all_groups,
            // The page has no message with a lower id. Only from this id on do the sources have all
            // posts that were delivered to the user.
            floor: self.floor,
            now: now(),
        };
        let page = read::feed(view, &self.conversations, &options);
        // One reader for each conversation, so that its access is read only once.
        let mut readers = HashMap::new();
        let messages = page.messages.iter().map(|(id, seq, record)| {
            let reader = readers
                .entry(id)
                .or_insert_with(|| Reader::new(view, id, &self.user, options.now));
            FeedMessage {
                message_id: record.message_id.0,
                message: shown::message(reader, *seq, record.clone()),
            }
        });
        Ok(Page {
            items: messages.collect(),
            next: page.rest_before.map(|id| id.0),
        })
    }
}
