//! A command with the number that its router has given it: see [`crate::retries::numbering`].
//!
//! A *router* sends a node's commands to the leaders of their shards, and resends one whose reply
//! is lost. So the log may have a command twice. The shard stores the last number of each router,
//! and skips a command whose number it has passed.

use bytes::{BufMut as _, Bytes, BytesMut};
use carillon_codec::{Decode, Encode, Reader};

use super::Command;
use crate::retries::numbering::CommandAttempt;

/// The maximum length of the tag and the attempt, in bytes.
const PREFIX_BYTES_MAX: usize = 60;

/// A command that takes effect at most once, however often it is in the log.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Numbered {
    /// The router's attempt that has put this copy into the log, with the command's number.
    pub attempt: CommandAttempt,
    /// The command.
    pub command: Box<Command>,
}

impl Numbered {
    /// The first byte of its encoding. No command of the meta group has this tag either.
    pub const TAG: u8 = 255;

    /// Puts the tag and an attempt before an encoded command of a shard or of the meta group.
    pub fn wrap(attempt: CommandAttempt, command: &[u8]) -> Bytes {
        let mut out = BytesMut::with_capacity(PREFIX_BYTES_MAX + command.len());
        out.put_u8(Self::TAG);
        attempt.write(&mut out);
        out.put_slice(command);
        out.freeze()
    }

    /// Undoes [`Numbered::wrap`]. Returns other bytes as they are, without an attempt. That
    /// includes a damaged attempt, which the decoding of the command reports later.
    #[inline]
    pub fn split(bytes: &[u8]) -> (Option<CommandAttempt>, &[u8]) {
        if let Some(rest) = bytes.strip_prefix(&[Self::TAG]) {
            let mut reader = Reader::borrowed("attempt", rest);
            if let Ok(attempt) = reader.read::<CommandAttempt>() {
                return (Some(attempt), &rest[rest.len() - reader.remaining()..]);
            }
        }
        (None, bytes)
    }
}
