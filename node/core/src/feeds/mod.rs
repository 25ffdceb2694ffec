//! Posts, followers and feeds.
//!
//! The posts of a user are the conversation `posts:<user>`, in the user's slot. Its members are the
//! author and the followers. So one shard knows who may read a post: it has the followers, and the
//! author's account and blocks.
//!
//! A follower's shard only knows which authors to ask. Each post of an ordinary author moves that
//! author up in an index of each follower. A popular author, whose conversation is large, is asked
//! for each page.
//!
//! For example, Bob follows Ann. Her new post moves her up in his index, and is not copied. When
//! Bob opens his feed, his shard names Ann, and her shard returns the post.
//!
//! # Invariants
//! - `head.member_count` is the number of followers plus the author.
//! - No follower has a pending request.
//! - In a follower's record, a state applies only if its version is newer, and the newest post only
//!   grows.
//!
//! # Files
//! - `records.rs`: what a follower stores about each author.
//! - `commands.rs`: the changes of both sides.
//! - `apply/`: `followers` is the author's side, and `following` the follower's.
//! - `read/`: `feed` reads the pages of a feed, and `followers` who follows whom.

pub(crate) mod apply;
pub(crate) mod commands;
pub(crate) mod read;
pub(crate) mod records;

use carillon_codec::{Decode, Encode};

use crate::groups::settings::{GroupPermission, JoinRule};
use crate::ids::{MESSAGE_ID_EPOCH_MS, MessageId, Seq, ShardId, Slot, TimestampMs, UserId};
use crate::records::{FollowRecord, MessageRecord};

/// The maximum number of users whom a user follows or has asked. The application backend can add more.
pub const FOLLOWS_MAX: u32 = 10_000;
/// The maximum number of followers of a user.
pub const FOLLOWERS_MAX: u32 = 100_000_000;
/// The number of followers of an erased author that one command removes.
/// The command also removes as many requests to follow.
pub(crate) const ERASED_FOLLOWERS_MAX: usize = 250;

/// The id by which feeds order an imported post from cluster version 2 on: that of its original
/// time. `slot` and `seq` tell posts of the same time apart. None for a post that was not imported.
pub(crate) fn imported_feed_id(slot: Slot, seq: Seq, post: &MessageRecord) -> Option<MessageId> {
    // Message ids begin with 2025. So its first 20 days stand for all time until then, a
    // millisecond for each second. This is the time t with `epoch + t / 1000 = t`, so the
    // compressed times join the real ones without an overlap.
    const COMPRESSED_BEFORE_MS: i64 = MESSAGE_ID_EPOCH_MS + MESSAGE_ID_EPOCH_MS / 999;
    // Only an imported post has `reads`, which makes recipients count it as read.
    post.reads?;
    let at = match post.at.0 {
        old @ ..COMPRESSED_BEFORE_MS => MESSAGE_ID_EPOCH_MS + (old / 1_000).max(1),
        at => at,
    };
    // The slot and the position take the places of an id's shard and counter.
    let counter = (seq.0 % (u64::from(MessageId::COUNTER_MAX) + 1)) as u16;
    let id = MessageId::new(TimestampMs(at), ShardId(slot.0.into()), counter);
    // A post never sorts later than its import.
    Some(id.min(post.message_id))
}

/// A change of an author's followers, or of the rules for them.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum FollowersChange {
    /// The user follows, or asks to.
    #[codec(tag = 1)]
    Follow(UserId),
    /// The user stops following, or withdraws the request.
    #[codec(tag = 2)]
    Unfollow(UserId),
    /// The author approves the requests of these users.
    #[codec(tag = 3)]
    Approve(Vec<UserId>),
    /// The application backend adds these users.
    #[codec(tag = 4)]
    Add(Vec<UserId>),
    /// The author removes these users, or rejects their requests.
    #[codec(tag = 5)]
    Remove(Vec<UserId>),
    /// The author changes the rules. Those that are none stay.
    #[codec(tag = 6)]
    Rules {
        /// How users follow.
        join_rule: Option<JoinRule>,
        /// With more members than this, the author is popular.
        large_group_threshold: Option<u32>,
        /// Who may comment. Needs cluster version 2.
        reply_permission: Option<GroupPermission>,
    },
    /// The author's account has changed, which hides or shows all posts. The followers learn of it as
    /// of an edit.
    #[codec(tag = 7)]
    Account,
}

/// What the delivery of an entry changes in the feeds of its recipients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum FeedDelivery {
    /// The entry is a system message of a channel, which may add or remove recipients.
    #[codec(tag = 1)]
    Channel,
    /// The entry is the post with this id.
    #[codec(tag = 2)]
    Post(MessageId),
    /// The entry reports an edit or a deletion of a post, or a change of the author's account.
    #[codec(tag = 3)]
    PostChanged,
    /// The new record of each recipient whom the entry does not remove.
    #[codec(tag = 4)]
    Follow(FollowRecord),
}
