//! The records of a user who follows others.
//!
//! They are copies in the follower's shard; the author's shard decides who follows. Posts are not
//! copied. A *delivery* only tells the follower's shard the id of a new post, so that a page of the
//! feed knows which authors to ask. Authors with many followers are *popular*, and skip that.

use carillon_codec::{Decode, Encode};

use crate::ids::MessageId;

/// Whether a user follows an author.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub enum FollowState {
    /// The user neither follows nor has asked.
    #[default]
    NotFollowing = 1,
    /// The user waits for the author's approval.
    Requested = 2,
    /// The user follows.
    Following = 3,
}

/// What a user's shard knows of an author. It stays after an unfollow, so that late changes can be
/// told from new ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct FollowRecord {
    /// Whether the user follows the author.
    pub state: FollowState,
    /// The record has all changes through this entry of the author's conversation.
    pub version: MessageId,
    /// The author's posts are not delivered, so each page of the feed must ask for them.
    pub is_popular: bool,
    /// No delivered post is newer than this one; 0: there is none.
    pub newest_post: MessageId,
}

/// The numbers of a user's [`FollowRecord`]s in each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct FollowCounts {
    /// The authors whom the user follows.
    pub following: u32,
    /// The authors whose approval the user waits for.
    pub requested: u32,
}
