//! Annotations of messages (reactions and pins), and the revisions that order all changes of
//! messages.
//!
//! Annotations change a message without a timeline entry. So a device that was offline asks for all
//! messages that have changed after the last revision that it knows.

use std::fmt;

use bytes::Bytes;
use carillon_codec::{Decode, DecodeError, Encode, Reader};
use thiserror::Error;

/// The maximum length of a reaction, in bytes.
pub const REACTION_BYTES_MAX: usize = 64;
/// The maximum number of different reactions to one message.
pub const REACTIONS_MAX: usize = 20;
/// A user with this number of reactions to a message can only join those that the message already
/// has. So one user cannot take all [`REACTIONS_MAX`] places.
pub const OWN_REACTIONS_MAX: usize = 8;
/// The maximum number of pinned messages in a conversation.
pub const PINS_MAX: usize = 100;
/// The number of most recently changed messages of a conversation that can be listed. It bounds the
/// work of one such query.
pub const CHANGED_MESSAGES_MAX: u32 = 10_000;

/// The number of a change of any message in a conversation: 1, 2, 3 … without gaps; 0: none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Decode, Encode)]
pub struct Revision(pub u64);

/// Why a text is not a valid [`Reaction`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ParseReactionError {
    /// The text is empty or too long.
    #[error("a reaction has 1 to {REACTION_BYTES_MAX} bytes, but this one has {actual}")]
    Length {
        /// The length of the text, in bytes.
        actual: usize,
    },
    /// The text is not UTF-8, or contains control characters.
    #[error("a reaction must be UTF-8 without control characters")]
    Characters,
}

/// A reaction to a message: an emoji, or the application's name for one. 1 to
/// [`REACTION_BYTES_MAX`] bytes without control characters, so a zero byte can end it in keys.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Encode)]
pub struct Reaction(Bytes);

impl Reaction {
    /// Validates a reaction.
    ///
    /// # Errors
    /// [`ParseReactionError`] when the text is invalid.
    pub fn parse(text: impl Into<Bytes>) -> Result<Reaction, ParseReactionError> {
        let text = text.into();
        if text.is_empty() || text.len() > REACTION_BYTES_MAX {
            let actual = text.len();
            return Err(ParseReactionError::Length { actual });
        }
        match std::str::from_utf8(&text) {
            Ok(characters) if !characters.contains(char::is_control) => Ok(Reaction(text)),
            _ => Err(ParseReactionError::Characters),
        }
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).expect("reactions are checked to be UTF-8 when created")
    }
}

impl Decode for Reaction {
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let text = reader.bytes()?;
        Reaction::parse(text).map_err(|_| reader.corrupt("the reaction is invalid"))
    }
}

impl fmt::Debug for Reaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

/// An annotation that a member adds to a message or removes from it.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum Annotation {
    /// A member's own reaction.
    #[codec(tag = 1)]
    Reaction(Reaction),
    /// A pin, shared by all members of the conversation.
    #[codec(tag = 2)]
    Pin,
}
