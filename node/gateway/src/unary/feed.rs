//! `ListFeed`: the newest posts and messages of channels for the caller, or the newest messages of all
//! conversations of the caller (home timeline).
//!
//! The caller's shard names the conversations to read. Each shard returns the newest messages of its
//! conversations; the results are merged. A home timeline also merges the inbox, read backward. A
//! message is either in the inbox or not, and the page token has a position for each. So no message is
//! repeated or left out.
//!
//! The *inbox* is the caller's list of delivered messages, numbered from 1 by `inbox_seq`. Posts,
//! channels and large groups are read from their conversations instead; the code calls all of them
//! `groups`. Message ids grow with time in all shards, so they give the order of the feed.
//!
//! A source that is read in part has a `rest_before`: it may have unread messages below that
//! position. A page must end there. For example, if one shard returns 9 and 7 with a rest before 6,
//! another shard's 3 must wait: a 5 may exist.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hasher as _};

use carillon_api::error::Failure;
use carillon_api::limits::{PAGE_BYTES_MAX, PAGE_ENTRIES_DEFAULT};
use carillon_api::pages::page_entries;
use carillon_core::{ConversationId, MessageId, Page};
use carillon_proto::limits::{FEED_DIGEST_BYTES, KNOWN_DIGESTS_BYTES_MAX};
use carillon_proto::v1;
use carillon_routing::query::{self, FeedMessage, InboxRef, MessageRef};
use carillon_routing::resolve::ResolvedMessages;
use prost::Message as _;

use crate::unary::Call;
use crate::unary::page_token::{FEED, FeedPosition};
use crate::unary::reposts::is_empty_repost;

/// Maximum number of inbox pages that are read for one feed page. Most entries may be system
/// messages.
const INBOX_PAGES_MAX: usize = 4;

/// Maximum number of rounds of queries for one page. One fills it, unless the newest posts are
/// deleted or hidden. After the last round the page stays short, and its token continues the feed.
const ROUNDS_MAX: usize = 4;

/// In place of a position: no older messages remain. Page tokens contain this value.
const ALL_READ: u64 = 0;
/// In place of a position in the inbox: its end, which is not known yet.
const INBOX_END: u64 = u64::MAX;

/// Messages that are read from their conversations.
struct ConversationMessages {
    /// Newest first.
    messages: Vec<FeedMessage>,
    /// The messages before this id have not been read; [`ALL_READ`] if there are none.
    rest_before: u64,
}

/// Messages of an inbox.
#[derive(Default)]
struct InboxMessages {
    /// Each with its `inbox_seq`, newest first.
    messages: Vec<(u64, FeedMessage)>,
    /// The entries before this one have not been read; [`ALL_READ`] if there are none.
    rest_before: u64,
}

impl Call {
    pub(super) async fn list_feed(
        self,
        request: v1::ListFeedRequest,
    ) -> Result<v1::ListFeedResponse, Failure> {
        let known = &request.known_digests[..];
        if known.len() > KNOWN_DIGESTS_BYTES_MAX {
            let (max, actual) = (KNOWN_DIGESTS_BYTES_MAX as u64, known.len() as u64);
            return Err(Failure::argument_limit(
                "known_digests_bytes_max",
                max,
                actual,
            ));
        }
        let limit = page_entries(request.page_size, PAGE_ENTRIES_DEFAULT);
        // The first page starts at the newest message, which is the `message_id` 0. A feed without
        // the inbox treats it as already read.
        let before = FEED.parse(&request.page_token)?.unwrap_or(FeedPosition {
            message_id: 0,
            inbox_seq: if request.with_inbox {
                INBOX_END
            } else {
                ALL_READ
            },
        });
        let (groups, inbox) = tokio::try_join!(
            self.groups_before(before.message_id, limit, request.with_inbox),
            self.inbox_before(before.inbox_seq, limit),
        )?;
        let (messages, next) = merge_page(before, groups, inbox, limit as usize);
        Ok(v1::ListFeedResponse {
            next_page_token: FEED.after(next.as_ref()),
            ..without_known(messages, known)
        })
    }

    /// Reads the newest posts, and messages of the caller's channels. `all_groups` adds all large
    /// groups, for a home timeline. A `before_message_id` of 0 starts at the newest message.
    async fn groups_before(
        &self,
        before_message_id: u64,
        limit: u32,
        all_groups: bool,
    ) -> Result<ConversationMessages, Failure> {
        let mut groups = self
            .read_round(before_message_id, limit, all_groups)
            .await?;
        for _ in 1..ROUNDS_MAX {
            let missing = limit.saturating_sub(groups.messages.len() as u32);
            if missing == 0 || groups.rest_before == ALL_READ {
                break;
            }
            let bytes: usize = groups.messages.iter().map(FeedMessage::bytes).sum();
            // Another round can read a whole page of bytes, most of which would no longer fit.
            if bytes > PAGE_BYTES_MAX as usize / 2 {
                break;
            }
            let older = self
                .read_round(groups.rest_before, missing, all_groups)
                .await?;
            groups.messages.extend(older.messages);
            groups.rest_before = older.rest_before;
        }
        Ok(groups)
    }

    /// Sends one query to the caller's shard, and then one to each shard with conversations to read.
    async fn read_round(
        &self,
        before_message_id: u64,
        limit: u32,
        all_groups: bool,
    ) -> Result<ConversationMessages, Failure> {
        let before = (before_message_id > 0).then_some(MessageId(before_message_id));
        let query = query::FeedSources {
            user: self.user.clone(),
            before,
            limit,
            all_groups,
        };
        // The sources are complete only from the message id `floor` on, so this round ends there.
        let sources = self.query(query).await?;
        let ask = |conversations| {
            self.query(query::Feed {
                user: self.user.clone(),
                conversations,
                before,
                floor: sources.floor,
                limit,
                all_groups,
            })
        };
        let answers = self
            .gateway
            .router
            .ask_shards(
                &sources.conversations,
                ConversationId::slot,
                self.deadline,
                ask,
            )
            .await?;
        let parts = answers.into_iter().map(|(_, part)| part);
        let groups = merge_shards(
            parts.collect(),
            sources.floor.0,
            limit as usize,
            PAGE_BYTES_MAX as usize,
        );
        self.with_originals(groups).await
    }

    /// Fills in the originals of reposts, and drops the reposts that have nothing left to show.
    /// Originals add bytes, so the last messages may no longer fit the page.
    async fn with_originals(
        &self,
        mut groups: ConversationMessages,
    ) -> Result<ConversationMessages, Failure> {
        let messages = Vec::from_iter(groups.messages.iter_mut().map(|one| &mut one.message));
        let fitting = self.fill_originals(messages).await?;
        if let Some(next) = groups.messages.get(fitting) {
            // Positions are exclusive, so the next read starts with the first message that did not
            // fit.
            groups.rest_before = next.message_id + 1;
        }
        groups.messages.truncate(fitting);
        groups.messages.retain(|one| !is_empty_repost(&one.message));
        Ok(groups)
    }

    /// Reads the messages before an entry of the caller's inbox, without system messages and
    /// deleted ones.
    async fn inbox_before(&self, before: u64, limit: u32) -> Result<InboxMessages, Failure> {
        let mut inbox = InboxMessages {
            messages: Vec::new(),
            rest_before: before,
        };
        if before == INBOX_END {
            // The first page starts at the inbox's end, which must be read first.
            // A read after `INBOX_END` returns no entries, only the number of the last one.
            inbox.rest_before = self.inbox_entries(before, limit).await?.inbox_head + 1;
        }

        for _ in 0..INBOX_PAGES_MAX {
            if inbox.rest_before <= 1 || inbox.messages.len() >= limit as usize {
                break;
            }

            // An inbox can only be read forward, so read the page that ends at the position.
            let after = inbox.rest_before.saturating_sub(u64::from(limit) + 1);
            let page = self.inbox_entries(after, limit).await?;
            let is_wanted = |entry: &InboxRef| entry.inbox_seq < inbox.rest_before;
            let entries = page.entries.into_iter().filter(is_wanted).rev();
            let (positions, refs): (Vec<u64>, Vec<MessageRef>) = entries
                .filter_map(|entry| Some((entry.inbox_seq, entry.message?)))
                // A feed shows the summary of a thread, and not its replies.
                .filter(|(_, (conversation, _))| !conversation.is_thread())
                .unzip();
            let ResolvedMessages {
                messages,
                message_ids,
                ..
            } = self.resolver().resolve(&refs).await?;

            // The resolver stops when a page is full in bytes.
            let is_cut = messages.len() < refs.len();
            inbox.rest_before = match positions.get(messages.len()) {
                Some(next) => next + 1,
                // The earlier entries have expired, or there are none.
                None if after <= page.expired_through => ALL_READ,
                None => after + 1,
            };
            for ((position, message), message_id) in
                positions.into_iter().zip(messages).zip(message_ids)
            {
                if let Some(message) = message.filter(|message| message.content().is_some()) {
                    inbox.messages.push((
                        position,
                        FeedMessage {
                            message_id,
                            message,
                        },
                    ));
                }
            }
            if is_cut {
                break;
            }
        }

        // The first entry has the number 1.
        if inbox.rest_before == 1 {
            inbox.rest_before = ALL_READ;
        }
        Ok(inbox)
    }
}

/// Returns a page without the messages whose digests the client has. If another release computes other
/// digests, the client only gets its messages again.
///
/// A *digest* is a short hash of a message as the client got it. A *run* tells the client where its
/// own copies belong: `count` messages from `known_index` in its list go to `page_index` in the
/// page.
fn without_known(messages: Vec<FeedMessage>, known: &[u8]) -> v1::ListFeedResponse {
    let known: HashMap<&[u8], u32> = known.chunks(FEED_DIGEST_BYTES).zip(0..).collect();
    let mut page = v1::ListFeedResponse::default();
    let mut digests: Vec<u8> = Vec::new();
    for (entry, page_index) in messages.into_iter().zip(0_u32..) {
        let mut hasher = DefaultHasher::new();
        hasher.write(&entry.message.encode_to_vec());
        let hash = hasher.finish().to_le_bytes();
        let digest = &hash[..FEED_DIGEST_BYTES];
        let Some(&known_index) = known.get(digest) else {
            digests.extend_from_slice(digest);
            page.messages.push(entry.message);
            continue;
        };
        if let Some(run) = page.known_runs.last_mut()
            && run.page_index + run.count == page_index
            && run.known_index + run.count == known_index
        {
            run.count += 1;
        } else {
            page.known_runs.push(v1::KnownRun {
                page_index,
                known_index,
                count: 1,
            });
        }
    }
    page.digests = digests.into();
    page
}

/// Merges the newest messages of both sources. Returns the position of the next page, or `None` at
/// the end.
fn merge_page(
    mut before: FeedPosition,
    groups: ConversationMessages,
    inbox: InboxMessages,
    limit: usize,
) -> (Vec<FeedMessage>, Option<FeedPosition>) {
    let (mut messages, mut bytes) = (Vec::new(), 0);
    let mut in_groups = groups.messages.into_iter().peekable();
    let mut in_inbox = inbox.messages.into_iter().peekable();
    while messages.len() < limit {
        let is_next_in_inbox = match (in_groups.peek(), in_inbox.peek()) {
            (Some(one), Some((_, other))) => other.message_id > one.message_id,
            // Stop when a source has unread messages: they may be newer than the other source's
            // next one.
            (None, Some(_)) if groups.rest_before == ALL_READ => true,
            (Some(_), None) if inbox.rest_before == ALL_READ => false,
            _ => break,
        };

        let next = if is_next_in_inbox {
            in_inbox.peek().map(|(_, message)| message)
        } else {
            in_groups.peek()
        };
        bytes += next.map_or(0, FeedMessage::bytes);
        if bytes > PAGE_BYTES_MAX as usize && !messages.is_empty() {
            break;
        }

        let next = if is_next_in_inbox {
            in_inbox.next().map(|(_, message)| message)
        } else {
            in_groups.next()
        };
        // All remaining messages of groups are older than each returned one, also than one from the
        // inbox. So the oldest returned id is their next position. 0 is the start, not an id.
        messages.extend(next.inspect(|message| {
            before.message_id = match before.message_id {
                0 => message.message_id,
                id => id.min(message.message_id),
            };
        }));
    }

    if in_groups.peek().is_none() && groups.rest_before > 0 {
        // Also after a page without messages, the next one must start further on.
        before.message_id = groups.rest_before;
    }
    before.inbox_seq = match in_inbox.peek() {
        Some((inbox_seq, _)) => inbox_seq + 1,
        None => inbox.rest_before,
    };
    // In these comparisons 0 is `ALL_READ`.
    let more = groups.rest_before > 0 || in_groups.peek().is_some() || before.inbox_seq > 0;
    (messages, more.then_some(before))
}

/// Merges the newest messages of the shards, which have none before `floor`. The result ends where the
/// first incomplete part ends.
fn merge_shards(
    parts: Vec<Page<FeedMessage, u64>>,
    floor: u64,
    limit: usize,
    bytes_max: usize,
) -> ConversationMessages {
    // From `complete_from` on, no shard has an unread message.
    let rests = parts.iter().filter_map(|part| part.next);
    let complete_from = rests.fold(floor, u64::max);
    let mut messages: Vec<_> = parts.into_iter().flat_map(|part| part.items).collect();
    messages.sort_unstable_by_key(|message| std::cmp::Reverse(message.message_id));

    let mut bytes = 0;
    // The first message may exceed the size of a page. Otherwise the feed could not pass it.
    let mut fits = |(position, message): (usize, &FeedMessage)| {
        bytes += message.bytes();
        message.message_id >= complete_from
            && position < limit
            && (bytes <= bytes_max || position == 0)
    };
    let shown = messages
        .iter()
        .enumerate()
        .take_while(|entry| fits(*entry))
        .count();

    let after_next = messages.get(shown).map_or(0, |next| next.message_id + 1);
    messages.truncate(shown);
    ConversationMessages {
        messages,
        rest_before: after_next.max(complete_from),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(id: u64) -> FeedMessage {
        FeedMessage {
            message_id: id,
            message: v1::Message {
                seq: 1,
                ..Default::default()
            },
        }
    }

    fn part(ids: &[u64], rest_before: u64) -> Page<FeedMessage, u64> {
        Page {
            items: ids.iter().copied().map(message).collect(),
            next: (rest_before > 0).then_some(rest_before),
        }
    }

    fn ids(messages: &[FeedMessage]) -> Vec<u64> {
        messages.iter().map(|entry| entry.message_id).collect()
    }

    #[test]
    fn merged_feed_ends_with_first_incomplete_shard_page() {
        let merged = |parts, floor, limit| {
            let groups = merge_shards(parts, floor, limit, usize::MAX);
            (ids(&groups.messages), groups.rest_before)
        };
        let parts = || vec![part(&[9, 7], 6), part(&[8, 3], 0), part(&[], 0)];
        assert_eq!(merged(parts(), 0, 10), (vec![9, 8, 7], 6));
        assert_eq!(merged(parts(), 0, 2), (vec![9, 8], 8));
        let all = || vec![part(&[9, 7], 0), part(&[8, 3], 0)];
        assert_eq!(merged(all(), 0, 10), (vec![9, 8, 7, 3], 0));
        assert_eq!(merged(all(), 2, 10), (vec![9, 8, 7, 3], 2));
        assert_eq!(merged(Vec::new(), 0, 10), (vec![], 0));
        let groups = merge_shards(vec![part(&[9, 7], 0)], 0, 10, 1);
        assert_eq!(
            (groups.messages.len(), groups.rest_before),
            (1, 8),
            "at least one"
        );
    }

    #[test]
    fn page_without_messages_moves_the_position() {
        let at = |message_id| FeedPosition {
            message_id,
            inbox_seq: 0,
        };
        let groups = merge_shards(vec![part(&[], 0)], 5, 10, usize::MAX);
        let (messages, next) = merge_page(at(9), groups, InboxMessages::default(), 10);
        assert_eq!((messages.len(), next), (0, Some(at(5))));
    }

    /// Reads all pages of `limit` messages, from the given groups and inbox. Both are read in steps
    /// of `read` messages.
    fn pages(groups: &[u64], inbox: &[u64], limit: usize, read: usize) -> Vec<u64> {
        let (mut shown, mut pages) = (Vec::new(), 0);
        let mut before = FeedPosition {
            message_id: 0,
            inbox_seq: inbox.len() as u64 + 1,
        };
        loop {
            let is_left = |id: &&u64| before.message_id == 0 || **id < before.message_id;
            let left: Vec<u64> = groups.iter().filter(is_left).copied().collect();
            let now = left.len().min(read);
            let in_groups = ConversationMessages {
                messages: left[..now].iter().copied().map(message).collect(),
                rest_before: left.get(now).map_or(0, |next| next + 1),
            };
            let first = before.inbox_seq.saturating_sub(read as u64).max(1);
            let positions = (first..before.inbox_seq.max(1)).rev();
            let in_inbox = InboxMessages {
                messages: positions
                    .map(|position| (position, message(inbox[position as usize - 1])))
                    .collect(),
                rest_before: if first == 1 { 0 } else { first },
            };
            let (messages, next) = merge_page(before, in_groups, in_inbox, limit);
            assert!(messages.len() <= limit);
            shown.extend(ids(&messages));
            pages += 1;
            assert!(pages < 100, "the pages do not end");
            match next {
                Some(next) => before = next,
                None => return shown,
            }
        }
    }

    #[test]
    fn home_timeline_pages_contain_each_message_once() {
        let (groups, inbox) = ([20, 17, 16, 11, 2], [3, 5, 12, 13, 18, 19]);
        for limit in 1..13 {
            for read in limit..13 {
                let all = [20, 19, 18, 17, 16, 13, 12, 11, 5, 3, 2];
                assert_eq!(
                    pages(&groups, &inbox, limit, read),
                    all,
                    "{limit} of {read}"
                );
                assert_eq!(pages(&[], &inbox, limit, read).len(), inbox.len());
                assert_eq!(pages(&groups, &[], limit, read), groups);
                // The inbox is in delivery order.
                let mut shown = pages(&groups, &[3, 12, 5, 19, 13, 18], limit, read);
                shown.sort_unstable_by_key(|id| std::cmp::Reverse(*id));
                assert_eq!(shown, all, "{limit} of {read}");
            }
        }
    }
}
