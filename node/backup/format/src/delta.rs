//! Deltas: the bytes in which a chunk differs from a chunk of the previous backup.
//!
//! A chunk has a few megabytes of sorted keys and values, and its *name* is the hash of these
//! bytes. A day changes a few values in almost every chunk. Without deltas, each backup would
//! upload the whole state.
//!
//! A delta is a list of *steps*. Each step skips some bytes of the old chunk, copies the following ones, and
//! then inserts new bytes. For example, (skip 0, copy 2, insert `X`) and (skip 1, copy 1, insert nothing)
//! turn `abcd` into `abXd`.
//!
//! A delta is stored like a chunk, as pairs of a key and a value. The key of a step has two varints: the
//! numbers of bytes to skip and to copy. Its value has the inserted bytes. The first pair has an empty key,
//! and the name of the resulting chunk as its value.

use bytes::{Bytes, BytesMut};
use carillon_codec::{Reader, put_bytes, put_varint};

use crate::chunk::{CONTENT_BYTES_MAX, Chunk, ChunkError, ChunkName, Content, WHAT, pairs};

/// Writes the steps of a delta.
#[derive(Default)]
struct Steps {
    written: BytesMut,
    /// The old bytes before this offset are skipped or copied.
    offset: usize,
    /// The current step, which is not written yet: its skipped, copied and inserted bytes.
    skipped: usize,
    copied: usize,
    inserted: Vec<u8>,
}

impl Steps {
    /// Writes the current step. The caller sets `skipped` and `copied` for the next one.
    fn end_step(&mut self) {
        let mut key = BytesMut::new();
        put_varint(&mut key, self.skipped as u64);
        put_varint(&mut key, self.copied as u64);
        put_bytes(&mut self.written, &key);
        put_bytes(&mut self.written, &self.inserted);
        self.inserted.clear();
    }

    /// Appends `new`, and copies the start that it shares with `old`, which is at `offset`.
    fn replace(&mut self, offset: usize, old: &[u8], new: &[u8]) {
        let shared = if old == new {
            new.len()
        } else {
            old.iter().zip(new).take_while(|(a, b)| a == b).count()
        };
        if shared > 0 {
            // A step is one skip, one copy and one insertion, in this order. So the copy can only
            // grow if it continues without a gap, and nothing was inserted since.
            if offset > self.offset || !self.inserted.is_empty() {
                self.end_step();
                (self.skipped, self.copied) = (offset - self.offset, 0);
            }
            self.copied += shared;
            self.offset = offset + shared;
        }
        self.inserted.extend_from_slice(&new[shared..]);
    }
}

impl Chunk {
    /// The delta that turns `old` into this chunk; `None` unless it saves half of the bytes.
    pub fn delta_from(&self, Content(old): &Content) -> Option<Chunk> {
        let (mut steps, new) = (Steps::default(), &self.content);
        put_bytes(&mut steps.written, b"");
        put_bytes(&mut steps.written, &self.name.0);
        // `pairs` gives each key with three offsets: of its pair, of its value, and of the next
        // pair.
        let mut former = pairs(old).peekable();
        for (key, [start, value, end]) in pairs(new) {
            // Both chunks are sorted, so smaller old keys were deleted. A new key gets empty old
            // ranges, so all its bytes are inserted.
            while former.next_if(|(other, _)| *other < key).is_some() {}
            let same = former.next_if(|(other, _)| *other == key);
            let (_, [old_start, old_value, old_end]) = same.unwrap_or_default();
            // Compare the key and the value separately. The value's length stands between them, and would
            // end the shared bytes whenever a value has grown.
            steps.replace(old_start, &old[old_start..old_value], &new[start..value]);
            steps.replace(old_value, &old[old_value..old_end], &new[value..end]);
        }
        steps.end_step();
        let content = steps.written.freeze();
        // Apply the delta once as a test. A wrong one would stay unnoticed until a verification or
        // a restore.
        let is_exact = apply(old, &content).is_ok_and(|(_, result)| result == *new);
        // The delta has its own name, but keeps the slots and the key count of the chunk that it
        // yields. The threshold trades upload size against a restore that must also read the old
        // chunk.
        (is_exact && content.len() < new.len() / 2).then(|| Chunk {
            name: ChunkName::of(&content),
            content,
            ..self.clone()
        })
    }
}

impl Content {
    /// Applies deltas, oldest first.
    ///
    /// # Errors
    /// [`ChunkError::Delta`] if they were not made for this content.
    pub fn with_deltas(mut self, deltas: &[Content]) -> Result<Self, ChunkError> {
        let mut name: &[u8] = &[];
        for delta in deltas {
            (name, self.0) = apply(&self.0, &delta.0)?;
        }

        // Only the last result is hashed. If it has the expected name, it is the right content.
        let is_intact = deltas.is_empty() || name == ChunkName::of(&self.0).0;
        is_intact.then_some(self).ok_or(ChunkError::Delta)
    }
}

/// Returns the name that the result must have, and the result.
fn apply<'a>(mut old: &[u8], delta: &'a [u8]) -> Result<(&'a [u8], Bytes), ChunkError> {
    let mut steps = Reader::borrowed(WHAT, delta);
    let (_, name) = (steps.slice()?, steps.slice()?);
    let mut new = Vec::with_capacity(old.len() + delta.len());
    while steps.remaining() > 0 {
        let mut key = Reader::borrowed(WHAT, steps.slice()?);
        let mut take = |bytes: u64| old.split_off(..bytes as usize).ok_or(ChunkError::Delta);

        // Skip, copy, insert.
        take(key.varint()?)?;
        new.extend_from_slice(take(key.varint()?)?);
        new.extend_from_slice(steps.slice()?);
    }
    // No valid chunk is larger, so a chain of damaged deltas cannot grow the content without limit.
    let fits = new.len() <= CONTENT_BYTES_MAX;
    fits.then(|| (name, new.into())).ok_or(ChunkError::Delta)
}
