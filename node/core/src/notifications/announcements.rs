//! News that reach no inbox, and the steps of the jobs that tell members of them.
//!
//! For example, the messages of a large group go to no inbox, so no delivery starts their push
//! notifications. A job sends an [`Announcement`] to the members' shards instead, page by page.

use carillon_codec::{Decode, Encode};

use crate::ids::{Seq, TimestampMs, UserId};

/// How a job that tells members or releases a token has advanced.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum JobStep {
    /// It must wait until the group's entries are delivered, so that the members' shards know of
    /// their membership.
    #[codec(tag = 1)]
    Postpone,
    /// It is complete.
    #[codec(tag = 2)]
    Finish,
    /// A page of members was told.
    /// `announcement` and `after` repeat what the leader has read, so that the shard can ignore a
    /// late or repeated step.
    #[codec(tag = 3)]
    Page {
        /// What they were told.
        announcement: Box<Announcement>,
        /// The member before the page.
        after: Option<UserId>,
        /// The last member of the page; none at the end.
        next: Option<UserId>,
    },
}

/// Messages of a large group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct NewMessages {
    /// The first one.
    pub first: Seq,
    /// The last one.
    pub last: Seq,
    /// When the last one was sent.
    pub at: TimestampMs,
    /// One of them mentions the users who are told.
    pub has_mention: bool,
    /// The group is a channel.
    pub is_channel: bool,
}

/// News of a conversation that reaches no inbox.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct Announcement {
    /// New messages.
    pub messages: Option<NewMessages>,
    /// Entries within this range no longer notify.
    pub removed: Option<(Seq, Seq)>,
    /// The entry with which a customer began to wait or a user asked to join, and its time.
    pub waiting: Option<(Seq, TimestampMs)>,
}

impl Announcement {
    /// Whether it has no news.
    pub fn is_empty(&self) -> bool {
        *self == Announcement::default()
    }

    /// Adds later news. Ranges grow to cover both, so they may include entries in between. Of two
    /// waiting entries the later one stays, because a device shows one notification for a
    /// conversation.
    pub(crate) fn merge(&mut self, later: Announcement) {
        let messages = self.messages.into_iter().chain(later.messages);
        self.messages = messages.reduce(|earlier, later| NewMessages {
            first: earlier.first,
            has_mention: earlier.has_mention || later.has_mention,
            ..later
        });
        let removed = self.removed.into_iter().chain(later.removed);
        self.removed = removed.reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)));
        self.waiting = later.waiting.or(self.waiting);
    }
}
