//! A user's own state of a conversation (read position, pin, mute, draft …), and changes to it.
//!
//! These are pure values with their binary forms. [`crate::apply`] changes them and stores the
//! result in the user's [`ConversationRow`] of the conversation.

use carillon_codec::{Decode, Encode};

use crate::ids::{Seq, TimestampMs};
use crate::records::{ConversationRow, Draft, DraftRecord};
use crate::users::settings::NotificationSetting;

/// A new read position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ReadMarker {
    /// Messages through this one are read.
    pub seq: Seq,
    /// The end of the timeline, as reported by the conversation's shard. Needed only when `seq` is
    /// beyond the last entry delivered to the user.
    /// The user's shard rejects a position that it cannot verify, because that would mark future
    /// messages as read.
    pub verified_end: Option<Seq>,
}

/// Hides the history of a conversation from one user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct HideHistory {
    /// The last entry to hide.
    pub through: Seq,
    /// Also hides the conversation from the user's list until a new message arrives.
    pub hides_conversation: bool,
}

/// New values for a user's conversation state. Fields that are none stay unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct ConversationStateChange {
    /// The new read position. It only moves forward, and also removes the "marked unread" flag.
    pub read: Option<ReadMarker>,
    /// Whether the conversation is pinned to the top of the list.
    pub pinned: Option<bool>,
    /// Whether the conversation is archived.
    pub archived: Option<bool>,
    /// Whether the conversation is marked as unread.
    pub marked_unread: Option<bool>,
    /// The choice of notifications; an inner none removes it.
    pub notifications: Option<Option<NotificationSetting>>,
    /// The new draft; an empty one deletes it.
    pub draft: Option<Draft>,
    /// The history to hide.
    pub hidden: Option<HideHistory>,
    /// The time of the only stored draft that `draft` may replace; none: any.
    pub replaces_draft_at: Option<TimestampMs>,
}

/// A conversation row, its draft and its next mention: all that a user's conversation list shows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct ConversationState {
    /// The row.
    pub row: ConversationRow,
    /// The unsent message.
    pub draft: Option<DraftRecord>,
    /// The first unread message that mentions the user; 0: none.
    pub next_mention: Seq,
}
