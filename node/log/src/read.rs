//! Reads entries: the newest from memory, older ones from the segment files.
//!
//! Locations and files are collected under the group's lock. The files are read without the lock.
//!
//! That is safe because each [`Run`] holds an `Arc` of its file, and the log never reuses a file
//! that has another owner. The records of all groups are mixed in a file. So one call reads several
//! nearby records, with the bytes of other groups between them.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::format::{self, Location};
use crate::group::Group;
use crate::segment::SegmentFile;
use crate::shared::Shared;
use crate::{GroupId, LogEntry, LogError, may_block};

/// Maximum gap between two records of a file that are read with one call. A larger gap saves
/// calls, but reads more bytes of other groups.
const READ_GAP_BYTES_MAX: u64 = 16 * 1024;
/// Maximum number of bytes of such a call. A single record may be larger.
const READ_RUN_BYTES_MAX: u64 = 1024 * 1024;

/// Records of one file that are read with one call.
struct Run {
    file: Arc<SegmentFile>,
    start: u64,
    end: u64,
    /// The log index and the location of each record.
    records: Vec<(u64, Location)>,
}

impl Run {
    /// Whether the record follows closely enough to be read with the same call.
    fn takes(&self, location: Location) -> bool {
        let offset = u64::from(location.offset);
        self.file.number() == location.segment
            && offset >= self.end
            && offset - self.end <= READ_GAP_BYTES_MAX
            && location.end() - self.start <= READ_RUN_BYTES_MAX
    }
}

/// Returns the existing entries of `range`, up to about `bytes_max` bytes but at least one.
pub(crate) fn entries<E: LogEntry>(
    shared: &Shared<E>,
    group: &Group<E>,
    range: Range<u64>,
    bytes_max: u64,
) -> Result<Vec<E>, LogError> {
    shared.poison.check()?;
    let state = group.state.lock();
    // The log has the entries `first..next()`. Those from `tail_first` on are in memory.
    let range = range.start.max(state.first)..range.end.min(state.next());

    // Plan the reads of the entries that are only on disk.
    let mut bytes = 0;
    let mut runs: Vec<Run> = Vec::new();
    for index in range.start..range.end.min(state.tail_first) {
        let location = state
            .written
            .location(index)
            .expect("entries leave memory after they are on disk");
        // The limit never excludes the first entry. The result must have no gap, so it ends here
        // without the entries in memory.
        if bytes > 0 && bytes + u64::from(location.len) > bytes_max {
            drop(state);
            return read_runs(group.id, &runs);
        }
        bytes += u64::from(location.len);
        match runs.last_mut() {
            Some(run) if run.takes(location) => {
                run.end = location.end();
                run.records.push((index, location));
            }
            _ => runs.push(Run {
                file: shared.segments.get(location.segment),
                start: u64::from(location.offset),
                end: location.end(),
                records: vec![(index, location)],
            }),
        }
    }

    // Take the rest from memory.
    let mut newest = Vec::new();
    for index in range.start.max(state.tail_first)..range.end {
        let entry = &state.tail[(index - state.tail_first) as usize];
        let entry_bytes = entry.weight_bytes() as u64;
        if bytes > 0 && bytes.saturating_add(entry_bytes) > bytes_max {
            break;
        }
        bytes += entry_bytes;
        newest.push(entry.clone());
    }

    // The writer needs the lock, so the disk is read without it.
    drop(state);
    if runs.is_empty() {
        return Ok(newest);
    }
    let mut entries = read_runs(group.id, &runs)?;
    entries.append(&mut newest);
    Ok(entries)
}

fn read_runs<E: LogEntry>(group: GroupId, runs: &[Run]) -> Result<Vec<E>, LogError> {
    let mut entries = Vec::with_capacity(runs.iter().map(|run| run.records.len()).sum());
    for run in runs {
        let len = usize::try_from(run.end - run.start).expect("runs fit into memory");
        let data = may_block(|| run.file.read_at(run.start, len))?;
        for (index, location) in &run.records {
            let payload = run.file.payload_in(&data, run.start, *location)?;
            entries.push(decode(group, *index, payload, run, *location)?);
        }
    }
    Ok(entries)
}

/// Decodes a record, and checks that it is the entry that the group expects at this location.
fn decode<E: LogEntry>(
    group: GroupId,
    index: u64,
    payload: &[u8],
    run: &Run,
    location: Location,
) -> Result<E, LogError> {
    let wrong_entry = || LogError::Corrupt {
        path: run.file.path().to_owned(),
        offset: u64::from(location.offset),
        detail: format!("expected entry {index} of group {group}"),
    };
    let encoded = match format::split_entry(payload) {
        Some((actual_group, actual_index, encoded))
            if (actual_group, actual_index) == (group, index) =>
        {
            encoded
        }
        _ => return Err(wrong_entry()),
    };
    // Copies the entry. A slice would keep the bytes of the whole run in memory as long as the
    // entry.
    let mut encoded = Bytes::copy_from_slice(encoded);
    let entry = E::decode(&mut encoded).map_err(|source| LogError::Decode {
        group,
        index,
        source,
    })?;
    if entry.index() == index {
        Ok(entry)
    } else {
        Err(wrong_entry())
    }
}
