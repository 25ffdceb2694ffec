//! The handle of a feed.
//!
//! The state is in the engine, on the chat's thread (`engine/feeds.rs`). The handle reads the last
//! published snapshot, and sends commands. A write goes straight to the cluster, and then reads the
//! window again, so that the caller sees its effect.

use std::sync::Arc;

use carillon_client::{ConversationId, attaching};
use carillon_proto::v1;

use crate::engine::{FeedMove, feed_item_id};
use crate::error::Result;
use crate::model::{FeedState, NewMessage, TimelineItem};
use crate::updates::Updates;
use crate::worker::{View, Worker};

/// A live window of the user's posts, those of followed users, and the messages of the user's
/// channels, newest item first. It is not stored. Cheap to clone. It closes when the last clone is
/// dropped.
///
/// Calls that write need a network, and fail like [`Chat::call`](crate::Chat::call). Each call
/// returns when the window shows its effect, or [`FeedState::error`] says why it cannot. Without a
/// connection the window changes later.
#[derive(Debug, Clone)]
pub struct Feed(Arc<View<TimelineItem, FeedState>>);

impl Feed {
    pub(crate) async fn open(worker: &Worker) -> Result<Self> {
        let view = worker.open(|engine, id| Ok(engine.open_feed(id)));
        Ok(Self(view.await?))
    }

    /// Returns the present items. All are sent, and have a content.
    pub fn items(&self) -> Vec<Arc<TimelineItem>> {
        self.0.snapshot().values.clone()
    }

    /// Returns the present state besides the items.
    pub fn state(&self) -> FeedState {
        self.0.snapshot().state.clone()
    }

    /// Returns the present content and its changes.
    pub fn updates(&self) -> Updates<TimelineItem, FeedState> {
        self.0.updates()
    }

    /// Adds 50 older items. At `window_items_max` the window drops its newest ones.
    pub async fn load_older(&self) -> Result<()> {
        self.read(FeedMove::Older).await
    }

    /// Moves the window to the newest 50 items.
    pub async fn jump_to_newest(&self) -> Result<()> {
        self.read(FeedMove::Newest).await
    }

    /// Reads the window again, for the changes that the cluster does not report, such as reactions.
    pub async fn reload(&self) -> Result<()> {
        self.read(FeedMove::Stay).await
    }

    /// Posts a message, and returns the id of its item. A window with `has_newer` moves to it.
    pub async fn post(&self, message: impl Into<NewMessage>) -> Result<String> {
        let (worker, message): (_, NewMessage) = (self.0.worker(), message.into());
        let conversation = String::from(ConversationId::posts(worker.user()));
        let request = v1::SendMessageRequest {
            conversation_id: conversation.clone(),
            client_message_id: format!("{:032x}", rand::random::<u128>()),
            content: Some(message.content),
            expiry: message.expiry,
            // 0 turns off the cluster's check for old retries. No outbox stores a post, so only
            // this call repeats it.
            first_attempt_ms: 0,
        };
        let sent = worker.call(request).await?;
        let has_newer = self.state().has_newer;
        self.show(if has_newer {
            FeedMove::Newest
        } else {
            FeedMove::Stay
        })
        .await;
        Ok(feed_item_id(&conversation, sent.seq))
    }

    /// Like [`Feed::post`], with a reference to the post `seq` of `conversation`, such as
    /// `posts:bob`. The text may be empty.
    ///
    /// # Errors
    /// `MESSAGE_NOT_FOUND` if the user may not read that post.
    pub async fn repost(&self, conversation: &str, seq: u64, text: &str) -> Result<String> {
        let repost = v1::attachment::Kind::Repost(v1::Repost {
            conversation_id: conversation.to_owned(),
            seq,
            // Only the cluster sets this, when it returns the repost to a reader.
            original: None,
        });
        // Apps that know no reposts show the fallback.
        let content = attaching(v1::Content::plain(text), repost, "Repost");
        self.post(content).await
    }

    /// Follows a user. Returns false if the user must approve the request first.
    pub async fn follow(&self, user: &str) -> Result<bool> {
        let user_id = user.to_owned();
        let response = self.0.worker().call(v1::FollowRequest { user_id }).await?;
        self.show(FeedMove::Stay).await;
        Ok(response.author.unwrap_or_default().state() == v1::FollowState::Following)
    }

    /// Stops following a user, or withdraws the request.
    pub async fn unfollow(&self, user: &str) -> Result<()> {
        let user_id = user.to_owned();
        let request = v1::UnfollowRequest { user_id };
        self.0.worker().call(request).await?;
        self.show(FeedMove::Stay).await;
        Ok(())
    }

    /// Closes the feed for all clones, which ends its updates.
    pub fn close(&self) {
        self.0.close();
    }

    async fn read(&self, to: FeedMove) -> Result<()> {
        let read = self.0.run(move |engine, id| engine.move_feed(id, to));
        // The engine drops the sender after the read, or when the feed closes.
        let _ = read.await?.await;
        Ok(())
    }

    /// Shows a change that the cluster has stored. So the call succeeds, also if the feed has closed.
    async fn show(&self, to: FeedMove) {
        let _ = self.read(to).await;
    }
}
