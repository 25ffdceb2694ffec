//! Records of relations between users.
//!
//! The [`Relation`] is stored with the direct conversation, and decides which messages pass. Each
//! user's shard has a [`ContactRecord`], a copy of what that user may know. Changes reach the copy
//! by different paths and in any order, so each carries the relation's version.

use carillon_codec::{Decode, Encode};

use crate::contacts::{BlockMode, ContactState, ContactStatus, Nickname, Tag};
use crate::ids::{ConversationId, MessageId, TimestampMs, UserId};

/// One of the two users of a direct conversation, by their position in its id. The user of notes to
/// oneself is the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The user with the smaller id.
    First = 0,
    /// The other user.
    Second = 1,
}

impl Side {
    /// The side of a user; none for other users and for groups.
    pub fn of(conversation: &ConversationId, user: &UserId) -> Option<Side> {
        let (first, second) = conversation.direct_pair()?;
        match user {
            user if *user == first => Some(Side::First),
            user if *user == second => Some(Side::Second),
            _ => None,
        }
    }

    /// The opposite side.
    #[must_use]
    pub fn other(self) -> Side {
        match self {
            Side::First => Side::Second,
            Side::Second => Side::First,
        }
    }
}

/// The relation between the two users of a direct conversation. Arrays have one value for each
/// [`Side`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct Relation {
    /// The version of the last change. It is an id from the clock of the conversation's shard,
    /// whose ids only grow. A change without a message takes an id, too.
    pub version: MessageId,
    /// Whether the user has sent or accepted a contact request. If both have, they are contacts.
    #[codec(default)]
    pub requested: [bool; 2],
    /// How the user blocks the other one.
    #[codec(default)]
    pub blocks: [Option<BlockMode>; 2],
    /// A message has reached its recipient. Until then each message is a *first message*, which the
    /// recipient's setting must allow. A message that a shadow block has hidden does not count:
    /// such a block accepts messages, but shows them only to their sender.
    pub is_open: bool,
    /// When the user last sent a contact request with a system message; none since an acceptance.
    /// A request soon after it gets no system message, so that repeated requests cause no spam.
    #[codec(default)]
    pub announced_at: [Option<TimestampMs>; 2],
}

impl Relation {
    /// Whether each message must be checked against the relation.
    /// The conversation's head keeps a copy of the result, as `is_guarded`.
    pub fn guards(&self) -> bool {
        !self.is_open || self.blocks.iter().any(Option::is_some)
    }

    /// Whether the ephemeral events of one side reach the other: neither blocks the other, and they
    /// have talked or the recipient has asked for the contact.
    pub fn passes_events_of(&self, side: Side) -> bool {
        self.blocks == [None; 2] && (self.is_open || self.requested[side.other() as usize])
    }

    /// The contact status that one side sees. Hides a request from a user whom that side has
    /// blocked.
    pub fn status_for(&self, side: Side) -> ContactStatus {
        let block_mode = self.blocks[side as usize];
        let state = match (
            self.requested[side as usize],
            self.requested[side.other() as usize],
        ) {
            (true, true) => ContactState::Contact,
            (true, false) => ContactState::RequestSent,
            (false, true) if block_mode.is_none() => ContactState::RequestReceived,
            (false, _) => ContactState::Stranger,
        };
        ContactStatus {
            version: self.version,
            state,
            block_mode,
        }
    }
}

/// A user's record of another user. It stays when the two are no longer contacts, so that late
/// changes can be told from new ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct ContactRecord {
    /// The contact state that the user knows of.
    pub state: ContactState,
    /// The version of the state.
    pub state_version: MessageId,
    /// How the user blocks the other one; none: not blocked.
    pub block_mode: Option<BlockMode>,
    /// The version of the block. It is separate because the delivery of a request sets only the
    /// state.
    pub block_version: MessageId,
    /// When the state or the block last changed.
    pub since: TimestampMs,
    /// The name that the user gives to the contact.
    pub nickname: Nickname,
    /// The tags by which the user groups contacts.
    pub tags: Vec<Tag>,
}

impl ContactRecord {
    /// Whether the contact list shows the record.
    pub fn is_listed(&self) -> bool {
        self.state != ContactState::Stranger || self.block_mode.is_some()
    }

    /// The fields that the user's devices show.
    pub(crate) fn shown(&self) -> (ContactState, Option<BlockMode>, &Nickname, &[Tag]) {
        (self.state, self.block_mode, &self.nickname, &self.tags)
    }

    /// Sets the state, unless a newer version is stored.
    pub(crate) fn set_state(&mut self, state: ContactState, version: MessageId, at: TimestampMs) {
        if version < self.state_version {
            return;
        }
        self.state_version = version;
        if state != self.state {
            (self.state, self.since) = (state, at);
        }
    }

    /// Sets or removes the block, unless a newer version is stored.
    pub(crate) fn set_block(
        &mut self,
        block_mode: Option<BlockMode>,
        version: MessageId,
        at: TimestampMs,
    ) {
        if version < self.block_version {
            return;
        }
        self.block_version = version;
        if block_mode != self.block_mode {
            (self.block_mode, self.since) = (block_mode, at);
        }
    }
}
