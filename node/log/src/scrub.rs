//! Reads the durable batches again, beside the writer. A running node rarely reads its log, so it
//! would notice damage only at its next start.
//!
//! The log is a series of *segment* files with numbered *batches*. The caller runs a pass in small
//! steps, to limit its reads. Between the steps the writer may delete the oldest segments.

use crate::LogError;
use crate::format::{self, BATCH_HEADER_BYTES, BatchHeader, DATA_START, Position, SegmentNumber};
use crate::segment::{SegmentFile, SegmentSet};

/// A pass over the batches that were durable at its start.
#[derive(Debug, Clone, Copy)]
pub struct LogScrub {
    position: Position,
    /// The number of the last batch of the pass.
    through: u64,
}

impl LogScrub {
    pub(crate) fn new(through: u64) -> Option<Self> {
        let position = Position {
            // No segment has this number, so the first step moves to the oldest one.
            segment: SegmentNumber(0),
            offset: DATA_START,
        };
        (through > 0).then_some(Self { position, through })
    }

    /// Checks about `bytes_max` bytes. Returns the rest of the pass, or `None` at its end. A step
    /// that moves to another segment may check nothing.
    pub(crate) fn step(
        mut self,
        segments: &SegmentSet,
        bytes_max: u64,
    ) -> Result<Option<Self>, LogError> {
        let Some(file) = segments.first_from(self.position.segment) else {
            return Ok(None);
        };
        if file.number() != self.position.segment {
            // The writer has disposed of the segments before it.
            return Ok(Some(self.at_start_of(&file)));
        }

        let corrupt = |offset, detail: &str| LogError::Corrupt {
            path: file.path().to_owned(),
            offset,
            detail: detail.to_owned(),
        };
        // An open file stays readable after its deletion, so check its name. A segment leaves the
        // set before its file loses its name. So a segment without a name that is still in the set
        // was deleted from outside. The name must be checked first.
        let first_in_use = || {
            segments
                .first_from(file.number())
                .map(|segment| segment.number())
        };
        if !file.path().exists() && first_in_use() == Some(file.number()) {
            return Err(corrupt(0, "the segment is missing"));
        }

        let end = self.position.offset.saturating_add(bytes_max);
        while self.position.offset < end {
            let Some(header) = batch_at(&file, self.position.offset)? else {
                // This is the segment's end if the next segment says so, or has been disposed of.
                // Otherwise a batch is damaged.
                // The first batch of a segment records where the log ended before it.
                let next = segments.first_from(file.number().next());
                let next = next.filter(|next| {
                    let first = batch_at(next, DATA_START).ok().flatten();
                    next.number() != file.number().next()
                        || first.is_some_and(|first| first.durable == self.position)
                });
                let damaged = || corrupt(self.position.offset, "a durable batch is damaged");
                return Ok(Some(self.at_start_of(&*next.ok_or_else(damaged)?)));
            };
            // `batch_at` has checked this batch. Later ones may still be written, and look damaged.
            if header.sequence >= self.through {
                return Ok(None);
            }
            self.position.offset += header.batch_bytes();
        }
        Ok(Some(self))
    }

    fn at_start_of(mut self, file: &SegmentFile) -> Self {
        (self.position.segment, self.position.offset) = (file.number(), DATA_START);
        self
    }
}

/// The header of the batch at this offset, if the whole batch is intact.
/// The file's *epoch*, its number and a salt, is part of the checksums. So batches from an earlier
/// use of the file do not decode.
fn batch_at(file: &SegmentFile, offset: u64) -> Result<Option<BatchHeader>, LogError> {
    let start = file.read_at(offset, BATCH_HEADER_BYTES)?;
    let Some(header) = BatchHeader::decode(file.epoch(), &start) else {
        return Ok(None);
    };
    let batch = file.read_at(offset, BATCH_HEADER_BYTES + header.body_len as usize)?;
    Ok(format::decode_batch(file.epoch(), &header, &batch).map(|_| header))
}
