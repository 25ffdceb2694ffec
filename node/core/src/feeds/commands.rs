//! The commands about followers.

use carillon_codec::{Decode, Encode};

use crate::feeds::FollowersChange;
use crate::ids::UserId;
use crate::records::FollowRecord;

/// Changes the followers of an author, whose shard executes it.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ChangeFollowers {
    /// The author.
    pub author: UserId,
    /// The change.
    pub change: FollowersChange,
}

/// Stores in a user's shard what a delivery would store later, so that the user's next read has it.
/// If the user has ever followed the author, it also tells the user's streams to read the feed again.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct UpdateFollow {
    /// The follower.
    pub user: UserId,
    /// The author.
    pub author: UserId,
    /// The result of [`crate::read::follow_of`]. It changes nothing if a newer version is stored.
    pub record: FollowRecord,
}
