//! A command with the number that its router has given it: see [`crate::retries::numbering`].

use bytes::{BufMut as _, Bytes, BytesMut};
use carillon_codec::{Decode, Encode, Reader};

use super::Command;
use crate::retries::numbering::CommandAttempt;

/// The maximum length of the tag and the attempt, in bytes.
const PREFIX_BYTES_MAX: usize = 60;

/// A command that takes effect at most once, however often it is in the log.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Numbered {
    /// The attempt that has put it there.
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

    /// Undoes [`Numbered::wrap`]. Returns other bytes as they are, without an attempt.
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
