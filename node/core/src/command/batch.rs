//! The batch of commands in one Raft log entry.
//!
//! Format: format and policies (u8), the cluster version (u32), the leader's time (i64), the number
//! of commands (u32), optional settings (u32 each), then each command with a length prefix (varint).
//! Numbers are big-endian. [`BatchReader`] decodes the commands. Their ids and contents are slices
//! of the log entry's memory.
//!
//! Batches stay in logs and archives, so later releases must still read this format.
//!
//! The time and the settings come from the leader, so that all replicas apply the commands alike.

use bytes::{BufMut, Bytes, BytesMut};
use carillon_codec::{DecodeError, Reader, put_bytes, varint_length};

use super::{Command, Numbered, Offload, TypedCommand as _, is_exclusive};
use crate::batch_context::BatchContext;
use crate::ids::TimestampMs;
use crate::tenants::Tenancy;
use crate::tiers::SegmentId;
use crate::version::ClusterVersion;
use crate::webhooks::WebhookPolicy;

/// The format of a batch, in the two lowest bits of its first byte. The others describe the
/// [`BatchContext`]: two bits each for the tenancy and webhooks, and one each if the header ends
/// with [`BatchContext::inbox_ttl_s`] and with [`BatchContext::push_delay_ms`].
const BATCH_FORMAT: u8 = 2;
const HAS_INBOX_TTL: u8 = 1 << 6;
const HAS_PUSH_DELAY: u8 = 1 << 7;
const HAS_SETTINGS: u8 = HAS_INBOX_TTL | HAS_PUSH_DELAY;
/// The length of the header without these settings, in bytes.
const BATCH_HEADER_BYTES: usize = 1 + 4 + 8 + 4;
const SETTING_BYTES: usize = 4;
/// The maximum length of the header, in bytes.
pub const BATCH_HEADER_BYTES_MAX: usize = BATCH_HEADER_BYTES + 2 * SETTING_BYTES;

/// Appends the header of a batch of `count` commands, with the leader's time.
pub fn encode_batch_header(
    out: &mut BytesMut,
    batch_context: BatchContext,
    at: TimestampMs,
    count: u32,
) {
    let has_ttl = if batch_context.inbox_ttl_s > 0 {
        HAS_INBOX_TTL
    } else {
        0
    };
    let has_delay = batch_context.push_delay_ms.map_or(0, |_| HAS_PUSH_DELAY);
    // From the lowest bit: format (2 bits), tenancy (2), webhooks (2), TTL (1), delay (1).
    let policies = batch_context.tenancy.bits() << 2 | batch_context.webhooks.bits() << 4;
    out.put_u8(BATCH_FORMAT | policies | has_ttl | has_delay);
    out.put_u32(batch_context.cluster_version.0);
    out.put_i64(at.0);
    out.put_u32(count);
    if has_ttl != 0 {
        out.put_u32(batch_context.inbox_ttl_s);
    }
    if let Some(delay_ms) = batch_context.push_delay_ms {
        out.put_u32(delay_ms);
    }
}

/// The cluster version of a batch; none if the bytes are too short. All future formats keep it in
/// this place, so that an older node can tell a newer batch from a damaged one.
pub fn cluster_version_of(batch: &[u8]) -> Option<ClusterVersion> {
    let bytes = batch.get(1..)?.first_chunk()?;
    Some(ClusterVersion(u32::from_be_bytes(*bytes)))
}

/// The length of the header that begins with this byte.
fn header_bytes(first: u8) -> usize {
    BATCH_HEADER_BYTES + SETTING_BYTES * (first & HAS_SETTINGS).count_ones() as usize
}

/// Appends an encoded command to a batch.
#[inline]
pub fn push_command(batch: &mut BytesMut, command: &[u8]) {
    put_bytes(batch, command);
}

/// The number of bytes that [`push_command`] adds for a command of `command_bytes`.
pub fn pushed_bytes(command_bytes: usize) -> usize {
    varint_length(command_bytes as u64) + command_bytes
}

/// Encodes a whole batch, with the leader's time.
///
/// # Panics
/// With more than `u32::MAX` commands.
pub fn encode_batch(batch_context: BatchContext, at: TimestampMs, commands: &[Bytes]) -> Bytes {
    let size = commands
        .iter()
        .map(|command| pushed_bytes(command.len()))
        .sum::<usize>();
    let mut batch = BytesMut::with_capacity(BATCH_HEADER_BYTES_MAX + size);
    let count = u32::try_from(commands.len()).expect("a batch has fewer than 2^32 commands");
    encode_batch_header(&mut batch, batch_context, at, count);
    for command in commands {
        push_command(&mut batch, command);
    }
    batch.freeze()
}

/// Whether the batch holds an exclusive command: one after which the node must read the state
/// before any other command changes it. It is alone in its batch, so only the first tag is read.
/// Returns false for a batch that is cut off; [`BatchReader`] reports that damage.
pub fn is_exclusive_batch(batch: &[u8]) -> bool {
    let header = batch.first().map_or(0, |first| header_bytes(*first));
    let Some(rest) = batch.get(header..) else {
        return false;
    };
    // Skip the length prefix: all its bytes but the last have the highest bit set.
    let last = rest.iter().position(|byte| byte & 0x80 == 0);
    last.is_some_and(|last| is_exclusive(&rest[last + 1..]))
}

/// The segments of the cold tier, the object store for old messages, to which the batch moves
/// messages. The log archive lists them with its entries. Reads only the tags of all other
/// commands.
///
/// # Errors
/// [`DecodeError`] when the bytes are not a batch.
pub fn offloaded(batch: Bytes) -> Result<Vec<SegmentId>, DecodeError> {
    let mut batch = BatchReader::new(batch)?;
    let mut segments = Vec::new();
    while batch.remaining_commands > 0 {
        let bytes = batch.read_bytes()?;
        // A command may be wrapped with a number, so that a resent copy takes effect once. Its own
        // tag follows that wrapper.
        let (_, command) = Numbered::split(&bytes);
        if command.first() == Some(&Offload::TAG)
            && let Command::Offload(offload) = Command::decode(&bytes.slice_ref(command))?
        {
            segments.push(offload.location.segment);
        }
    }
    Ok(segments)
}

/// Iterates over the commands of a batch. Ends after the first error.
pub struct BatchReader {
    batch_context: BatchContext,
    at: TimestampMs,
    remaining_commands: u32,
    rest: Bytes,
}

impl BatchReader {
    /// Reads the header of `batch`.
    ///
    /// # Errors
    /// [`DecodeError`] when the bytes are not a batch.
    pub fn new(batch: Bytes) -> Result<BatchReader, DecodeError> {
        let mut reader = Reader::borrowed("batch", &batch);
        let first = reader.u8()?;
        let webhooks = WebhookPolicy::from_bits((first & !HAS_SETTINGS) >> 4);
        let Some(webhooks) = webhooks.filter(|_| first & 0b11 == BATCH_FORMAT) else {
            return Err(reader.corrupt("unknown format"));
        };

        let cluster_version = ClusterVersion(u32::from_be_bytes(reader.array()?));
        let at = i64::from_be_bytes(reader.array()?);
        let remaining_commands = u32::from_be_bytes(reader.array()?);
        let inbox_ttl_s = match first & HAS_INBOX_TTL {
            0 => 0,
            _ => u32::from_be_bytes(reader.array()?),
        };
        let push_delay_ms = match first & HAS_PUSH_DELAY {
            0 => None,
            _ => Some(u32::from_be_bytes(reader.array()?)),
        };

        // Each command takes at least one byte.
        if remaining_commands as usize > reader.remaining() {
            return Err(reader.corrupt("the batch has fewer commands than its header says"));
        }
        if remaining_commands == 0 {
            reader.finish()?;
        }

        Ok(BatchReader {
            batch_context: BatchContext {
                cluster_version,
                webhooks,
                inbox_ttl_s,
                push_delay_ms,
                // `from_bits` ignores all but the lowest two bits.
                tenancy: Tenancy::from_bits(first >> 2),
            },
            at: TimestampMs(at),
            remaining_commands,
            rest: batch.slice(header_bytes(first)..),
        })
    }

    /// The leader's time when it created the batch.
    pub fn at(&self) -> TimestampMs {
        self.at
    }

    /// The leader's settings for the batch.
    pub fn batch_context(&self) -> BatchContext {
        self.batch_context
    }

    /// The number of remaining commands.
    pub fn remaining(&self) -> usize {
        self.remaining_commands as usize
    }

    /// Like [`Iterator::next`], with the bytes that the command has in the batch.
    #[inline]
    pub fn next_sized(&mut self) -> Option<(Result<Command, DecodeError>, usize)> {
        let before = self.rest.len();
        let command = self.next()?;
        Some((command, before - self.rest.len()))
    }

    /// The bytes of all remaining commands, for a Raft group with another kind of commands.
    ///
    /// # Errors
    /// [`DecodeError`] when their number differs from the header.
    pub fn into_bytes(mut self) -> Result<Vec<Bytes>, DecodeError> {
        let mut commands = Vec::with_capacity(self.remaining());
        while self.remaining_commands > 0 {
            commands.push(self.read_bytes()?);
        }
        Ok(commands)
    }

    fn read_next(&mut self) -> Result<Command, DecodeError> {
        Command::decode(&self.read_bytes()?)
    }

    /// Takes the bytes of the next command, which must exist. No bytes may follow the last one.
    fn read_bytes(&mut self) -> Result<Bytes, DecodeError> {
        let mut reader = Reader::shared("batch", &self.rest);
        let command = reader.bytes()?;
        self.remaining_commands -= 1;
        if self.remaining_commands == 0 {
            reader.finish()?;
        }
        let after = self.rest.len() - reader.remaining();
        self.rest = self.rest.slice(after..);
        Ok(command)
    }
}

impl Iterator for BatchReader {
    type Item = Result<Command, DecodeError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.remaining_commands == 0 {
            return None;
        }
        let command = self.read_next();
        if command.is_err() {
            self.remaining_commands = 0;
        }
        Some(command)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (0, Some(self.remaining_commands as usize))
    }
}
