//! The views of the user's feed. They are not stored.
//!
//! The cluster tells only that the feed has changed, so each read replaces the whole window. The
//! request has a digest of each message that the view already has, and the response leaves those
//! messages out. A view has one read in flight, and a change during a read causes one more.
//!
//! A feed has the posts of the user and of followed users, newest first. The window is the part
//! that a view shows. One read may need several pages. Only page tokens can address a position. So
//! a full window moves to older items in two steps: it reads the items that it drops, only to get
//! the token after them, and then reads its new content.

use std::collections::HashMap;
use std::sync::Arc;

use carillon_proto::limits::{FEED_DIGEST_BYTES, PAGE_ENTRIES_MAX};
use carillon_proto::v1;
use tokio::sync::oneshot;

use super::io::{Request, Response};
use super::render::{self, Expiry};
use super::time::Retry;
use super::timelines::Users;
use super::{Engine, PAGE_SIZE, Purpose, ViewId, unexpected};
use crate::error::{Error, Result};
use crate::model::{Delivery, FeedState, Status, TimelineItem};
use crate::updates::{Publisher, Reader};

/// Maximum number of calls of one read. A read needs more than two only if pages are empty, or cut
/// by the node's limits on their entries or bytes.
const PAGES_MAX: usize = 50;

/// What the app asks of the window before it is read again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FeedMove {
    Older,
    Newest,
    Stay,
}

/// The window has `size` items. They follow the first `skipped` ones from the page token `start`.
#[derive(Debug, Clone, Default)]
struct Position {
    start: String,
    skipped: usize,
    size: usize,
}

#[derive(Debug)]
struct Post {
    message: v1::Message,
    /// The cluster's fingerprint of the message, which the SDK only sends back. Empty if the
    /// cluster has no digests.
    digest: Vec<u8>,
}

/// Returns all messages of a page: the received ones, and between them the runs of `known` messages
/// that the response has left out.
fn complete(page: v1::ListFeedResponse, known: &[Arc<Post>]) -> Vec<Arc<Post>> {
    let mut digests = page.digests.chunks(FEED_DIGEST_BYTES);
    let mut received = page.messages.into_iter().map(|message| {
        let digest = digests.next().unwrap_or_default().to_vec();
        Arc::new(Post { message, digest })
    });
    let mut posts: Vec<Arc<Post>> = Vec::new();
    for run in &page.known_runs {
        let before = (run.page_index as usize).saturating_sub(posts.len());
        posts.extend(received.by_ref().take(before));
        let from_first = known.iter().skip(run.known_index as usize);
        posts.extend(from_first.take(run.count as usize).cloned());
    }
    posts.extend(received);
    posts
}

/// A read in flight.
#[derive(Debug)]
pub(super) struct FeedRead {
    view: ViewId,
    position: Position,
    /// The messages whose digests its requests have.
    known: Vec<Arc<Post>>,
    messages: Vec<Arc<Post>>,
    pages: usize,
}

pub(super) struct FeedView {
    publisher: Publisher<TimelineItem, FeedState>,
    position: Position,
    /// The result of the last read.
    messages: Vec<Arc<Post>>,
    has_older: bool,
    has_newer: bool,
    /// Whether `messages` are not yet those of `position`: before the first read, and after a move.
    is_moving: bool,
    /// Whether the feed may have changed since the last read began.
    is_stale: bool,
    retry: Retry,
    error: Option<Error>,
    /// The calls that wait for the end of a read.
    waiting: Vec<oneshot::Sender<()>>,
    /// Whether a read has ended since the last refresh.
    has_read_ended: bool,
    /// When the first item expires, since the Unix epoch.
    expires_at_ms: Option<i64>,
    pub(super) is_dirty: bool,
}

impl FeedView {
    fn move_to(&mut self, position: Position) {
        (self.position, self.is_moving) = (position, true);
    }
}

/// Returns the id of an item. A feed has several conversations, so `seq` is not enough.
pub(crate) fn feed_item_id(conversation: &str, seq: u64) -> String {
    format!("{conversation}#{seq}")
}

fn is_read_of(view: ViewId) -> impl Fn(&Purpose) -> bool {
    move |purpose| matches!(purpose, Purpose::Feed(read) if read.view == view)
}

impl Engine {
    pub(crate) fn open_feed(&mut self, view: ViewId) -> Reader<TimelineItem, FeedState> {
        let (publisher, reader) = Publisher::new();
        let feed = FeedView {
            publisher,
            position: self.newest_of_feed(),
            messages: Vec::new(),
            has_older: false,
            has_newer: false,
            is_moving: true,
            is_stale: true,
            retry: Retry::default(),
            error: None,
            waiting: Vec::new(),
            has_read_ended: false,
            expires_at_ms: None,
            is_dirty: true,
        };
        self.feeds.insert(view, feed);
        reader
    }

    pub(super) fn close_feed(&mut self, view: ViewId) {
        self.feeds.remove(&view);
        self.cancel(is_read_of(view));
    }

    fn newest_of_feed(&self) -> Position {
        Position {
            size: PAGE_SIZE.min(self.limits.window_items_max as usize),
            ..Position::default()
        }
    }

    /// Moves a window, and reads it. The result comes when the read has ended, or cannot begin now.
    pub(crate) fn move_feed(
        &mut self,
        view: ViewId,
        to: FeedMove,
    ) -> Result<oneshot::Receiver<()>> {
        let (newest, size_max) = (self.newest_of_feed(), self.limits.window_items_max as usize);
        let feed = (self.feeds.get_mut(&view)).ok_or_else(|| Error::closed("feed"))?;
        let (read, result) = oneshot::channel();
        // There is nothing older. Returning drops `read`, which ends the caller's wait at once.
        if to == FeedMove::Older && !feed.has_older && !feed.is_moving {
            return Ok(result);
        }

        feed.waiting.retain(|waiting| !waiting.is_closed());
        feed.waiting.push(read);
        match to {
            // An app may ask again for each frame that it draws. The running move answers all calls.
            FeedMove::Older if feed.is_moving && feed.error.is_none() => return Ok(result),
            // The last move has failed. The read repeats it, and does not move further.
            FeedMove::Older if feed.is_moving => {}
            FeedMove::Older => {
                let wanted = feed.position.size + newest.size;
                feed.move_to(Position {
                    start: feed.position.start.clone(),
                    skipped: wanted.saturating_sub(size_max),
                    size: wanted.min(size_max),
                });
            }
            FeedMove::Newest => feed.move_to(newest),
            FeedMove::Stay => {}
        }

        (feed.is_stale, feed.has_read_ended, feed.retry) = (true, false, Retry::default());
        // A read in flight began before the command, so its result may be outdated.
        self.cancel(is_read_of(view));
        Ok(result)
    }

    /// Makes all feeds read again.
    pub(super) fn feeds_changed(&mut self) {
        (self.feeds.values_mut()).for_each(|feed| feed.is_stale = true);
    }

    /// Makes the feeds with messages of a conversation read again.
    pub(super) fn feed_source_changed(&mut self, id: &str) {
        for feed in self.feeds.values_mut() {
            feed.is_stale |= (feed.messages.iter()).any(|post| post.message.conversation_id == id);
        }
    }

    /// Drops the messages and page tokens of an earlier history generation. The generation changes
    /// when the cluster may have lost data, as in a restore.
    ///
    /// This cancels no read. `start_over` has cancelled all requests before, in `stop_session`.
    pub(super) fn clear_feeds(&mut self) {
        let newest = self.newest_of_feed();
        for feed in self.feeds.values_mut() {
            feed.move_to(newest.clone());
            feed.messages.clear();
            (feed.has_older, feed.has_newer) = (false, false);
            (feed.is_stale, feed.is_dirty) = (true, true);
        }
    }

    /// Updates the views, and starts the reads that are due.
    pub(super) fn advance_feeds(&mut self) -> Result<()> {
        // The views leave `self` for the loop, whose methods borrow the whole engine.
        let mut feeds = std::mem::take(&mut self.feeds);
        let mut users = HashMap::new();
        let result = feeds.iter_mut().try_for_each(|(view, feed)| {
            self.start_feed_read(*view, feed);
            self.refresh_feed(feed, &mut users)
        });
        self.feeds = feeds;
        self.want_outdated_profiles(users);
        result
    }

    fn start_feed_read(&mut self, view: ViewId, feed: &mut FeedView) {
        if feed.is_stale
            && self.is_connected()
            && !self.is_waiting_for(is_read_of(view))
            && feed.retry.is_due(&self.clock)
        {
            feed.is_stale = false;
            // A request may name at most one page of digests. Further messages come in full.
            let known = feed.messages.iter().filter(|post| !post.digest.is_empty());
            let read = FeedRead {
                known: known.take(PAGE_ENTRIES_MAX as usize).cloned().collect(),
                view,
                position: feed.position.clone(),
                messages: Vec::new(),
                pages: 0,
            };
            self.read_feed_page(feed.position.start.clone(), read);
        }
    }

    fn read_feed_page(&mut self, page_token: String, read: FeedRead) {
        // A page has only skipped items or only shown ones, so its token is exactly between them.
        // The node caps a size above its limit, and further pages bring the rest.
        let page_size = match read.position.skipped {
            0 => read.position.size - read.messages.len(),
            skipped => skipped,
        };
        let request = v1::ListFeedRequest {
            page_token,
            page_size: page_size as u32,
            known_digests: read
                .known
                .iter()
                .flat_map(|post| &post.digest)
                .copied()
                .collect(),
            ..Default::default()
        };
        self.request(Purpose::Feed(read), Request::Feed(request));
    }

    /// Requests the next page until the window is full, and then replaces the view's messages.
    pub(super) fn feed_page_arrived(&mut self, mut read: FeedRead, result: Result<Response>) {
        let Some(feed) = self.feeds.get_mut(&read.view) else {
            return;
        };
        let page = match result {
            Ok(Response::Feed(page)) => page,
            other => {
                let error = other.err().unwrap_or_else(unexpected);
                // After any other error, only a command or a change of the feed starts a read.
                if error.is_transient || error.needs_token() {
                    feed.is_stale = true;
                    feed.retry.fail(&self.clock, &mut self.random);
                }
                (feed.error, feed.has_read_ended) = (Some(error), true);
                return;
            }
        };

        // Skipped items only move the start of the window. If the feed ends among them, it has
        // shrunk, and the window shows them instead of nothing.
        let (position, token) = (&mut read.position, page.next_page_token.clone());
        let posts = complete(page, &read.known);
        if position.skipped > 0 && !token.is_empty() {
            position.skipped = position.skipped.saturating_sub(posts.len());
            position.start.clone_from(&token);
        } else {
            read.messages.extend(posts);
        }

        read.pages += 1;
        if !token.is_empty() && read.messages.len() < position.size && read.pages < PAGES_MAX {
            return self.read_feed_page(token, read);
        }

        // At `PAGES_MAX` the read ends with what it has, and `has_older` lets the app continue.
        position.skipped = 0;
        (feed.has_older, feed.has_newer) = (!token.is_empty(), !position.start.is_empty());
        (feed.position, feed.messages) = (read.position, read.messages);
        (feed.retry, feed.error) = (Retry::default(), None);
        (feed.is_moving, feed.has_read_ended, feed.is_dirty) = (false, true, true);
    }

    /// Publishes the items and the state. The waiting calls end only after that, so they see both.
    fn refresh_feed(&self, feed: &mut FeedView, users: &mut Users) -> Result<()> {
        let has_expired = (feed.expires_at_ms).is_some_and(|at| self.clock.has_reached_unix(at));
        let items = if std::mem::take(&mut feed.is_dirty) || has_expired {
            self.feed_items(feed, users)?
        } else {
            feed.publisher.current().values.clone()
        };

        let can_load =
            feed.error.is_none() && matches!(self.status, Status::Connecting | Status::Online);
        let state = FeedState {
            has_older: feed.has_older,
            has_newer: feed.has_newer,
            is_loading: can_load && feed.is_moving,
            error: feed.error.clone(),
        };
        feed.publisher.publish(items, state);
        if std::mem::take(&mut feed.has_read_ended) || !self.is_connected() {
            // Dropping a sender ends the wait of its call.
            feed.waiting.clear();
        }
        Ok(())
    }

    fn feed_items(&self, feed: &mut FeedView, users: &mut Users) -> Result<Vec<Arc<TimelineItem>>> {
        let mut expiry = Expiry::new(&self.clock);
        // Deleted messages and system messages have no content.
        feed.messages
            .retain(|post| post.message.content().is_some() && !expiry.has_expired(&post.message));
        let mut items = Vec::with_capacity(feed.messages.len());
        for message in feed.messages.iter().map(|post| &post.message) {
            expiry.note(message);
            let id = feed_item_id(&message.conversation_id, message.seq);
            let sender = self.user_of(&message.sender_id, users)?;
            let item = render::item(id, message.clone(), sender, &self.user, Delivery::Sent);
            items.push(Arc::new(item));
        }
        feed.expires_at_ms = expiry.next_ms();
        Ok(items)
    }
}
