//! Stripes: the slots are divided into [`STRIPES`] fixed ranges. A backup usually stores a changed chunk as a
//! delta, but it stores the chunks of one stripe in full. The next backup takes the next stripe, and so on.
//! The stripe whose chunks get no deltas has its *turn*.
//!
//! That limits the number of deltas that a restore reads for a chunk. It also limits how long deleted data
//! stays in the files below the deltas.
//!
//! [`StateCutter`] cuts the state at the same keys as the previous backup did, so that each chunk
//! has an earlier one to compare with.

use std::collections::VecDeque;

use carillon_core::SLOTS;

use crate::chunk::{parse_hex, slot_of};
use crate::{Chunk, ChunkLocation, Cutter, Manifest};

/// The number of stripes. No chunk of a state has keys of two stripes. With daily backups, each
/// chunk is stored in full every 32 days. More stripes make backups smaller, and restores read more
/// deltas. It must divide `SLOTS`.
pub const STRIPES: u16 = 32;
/// Each backup advances the turn by one stripe for each such interval since the last backup, and by at least
/// one.
const TURN_INTERVAL_MS: u64 = 24 * 60 * 60 * 1_000;

fn stripe_of(slot: u16) -> u16 {
    slot / (SLOTS / STRIPES)
}

impl Manifest {
    /// The [`Self::turn`] of a backup at this time that builds on this one. That counter only
    /// grows. Modulo [`STRIPES`], it is the last stripe that a backup has stored in full.
    pub fn turn_at(&self, at_ms: i64) -> u64 {
        // Rounds, because a schedule is not exact.
        let elapsed_ms = at_ms.abs_diff(self.at_ms) + TURN_INTERVAL_MS / 2;
        self.turn + (elapsed_ms / TURN_INTERVAL_MS).max(1)
    }

    /// Whether a backup at this time may add a delta to a chunk of this one. It may not if the
    /// chunk's stripe is among those that have their turn since this backup.
    pub fn allows_delta(&self, chunk: &ChunkLocation, at_ms: i64) -> bool {
        let mut turns = self.turn + 1..=self.turn_at(at_ms);
        !turns.any(|turn| turn % u64::from(STRIPES) == u64::from(stripe_of(chunk.first_slot)))
    }
}

/// Divides a state into chunks that begin where those of the previous backup began. Returns each
/// chunk with the previous one of its keys, if there is one.
#[derive(Default)]
pub struct StateCutter {
    cutter: Cutter,
    /// The stripe of the last key.
    stripe: Option<u16>,
    /// The chunk of the previous backup that covers the current keys, if there is one.
    previous: Option<ChunkLocation>,
    /// The previous chunks after that one, with their first keys.
    ahead: VecDeque<(Vec<u8>, ChunkLocation)>,
}

impl StateCutter {
    /// `previous` must be in key order. In stripes without such chunks, the keys decide the ends.
    pub fn new(previous: &[ChunkLocation]) -> Self {
        // `first_key` is in hexadecimal. A chunk with an invalid one is left out, and gets no
        // delta.
        let keyed = |chunk: &ChunkLocation| Some((parse_hex(&chunk.first_key)?, chunk.clone()));
        Self {
            ahead: previous.iter().filter_map(keyed).collect(),
            ..Self::default()
        }
    }

    /// Adds a key, which must be greater than all previous keys. Returns the completed chunks.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Vec<(Chunk, Option<ChunkLocation>)> {
        let (mut done, stripe) = (Vec::new(), stripe_of(slot_of(key).0));
        if self.stripe.replace(stripe) != Some(stripe) {
            done.extend(self.end());
            self.previous = None;
        }
        // End the chunk when the key reaches the first key of the next previous chunk. The first
        // previous chunk of a stripe also covers the new keys before it, so it is taken at once.
        // Chunks of earlier stripes, whose keys are all gone, are dropped.
        let is_here = |chunk: &ChunkLocation| stripe_of(chunk.first_slot) == stripe;
        while let Some((first, next)) = self.ahead.front()
            && (first[..] <= *key || (self.previous.is_none() && is_here(next)))
        {
            done.extend(self.end());
            self.previous = self.ahead.pop_front().map(|(_, next)| next).filter(is_here);
        }
        // With a previous chunk, the loop above ends the chunk, and the cutter does so only if it
        // grows too long. Without one, the cutter chooses the ends by the content.
        self.cutter.has_given_ends = self.previous.is_some();
        let full = self.cutter.push(key, value);
        done.extend(full.map(|chunk| (chunk, self.previous.clone())));
        done
    }

    /// Returns the last chunk, unless it is empty.
    pub fn end(&mut self) -> Option<(Chunk, Option<ChunkLocation>)> {
        Some((self.cutter.end()?, self.previous.clone()))
    }
}
