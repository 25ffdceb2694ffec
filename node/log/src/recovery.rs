//! Rebuilds the state of all groups from the segment files.
//!
//! Recovery replays the batches, starting with the oldest segment. If no batch follows the first
//! damaged one, a crash interrupted that write. Recovery then drops and zeroes the rest, because
//! the log never reported it as durable. If a later batch exists, the damaged position was durable
//! before that batch was written. Recovery then rejects the log as corrupt. It also rejects a log
//! that ends before its watermark, the separately stored number of the last durable batch.
//!
//! A *segment* is one file of the log, and a *batch* is one write with its sync. The writer starts
//! a batch only after the previous one is durable; all conclusions above rest on that. Each segment
//! after number 1 begins with a *checkpoint*, the state of all groups without their entries.

use std::collections::{BTreeMap, HashMap};
use std::fs::{File, TryLockError};
use std::path::Path;
use std::sync::Arc;

use crate::format::{
    self, BatchHeader, DATA_START, Epoch, Location, Position, RECORD_HEADER_BYTES, Record,
    SECTOR_BYTES, SegmentNumber,
};
use crate::index::{LiveBytes, WrittenState};
use crate::options::LogOptions;
use crate::segment::{self, SegmentFile};
use crate::watermark::{self, WatermarkFile};
use crate::{GroupId, LogError};

const LOCK_FILE: &str = "lock";

/// The durable state of the log.
pub(crate) struct RecoveredLog {
    pub(crate) groups: HashMap<GroupId, WrittenState>,
    pub(crate) files: RecoveredFiles,
}

/// The recovered files, with everything the writer needs to continue.
pub(crate) struct RecoveredFiles {
    /// Keeps other processes out of the directory until it is dropped.
    pub(crate) lock: DirLock,
    /// All segments, oldest first, each with the end of its batches. Empty in a new log.
    pub(crate) segments: Vec<(Arc<SegmentFile>, u64)>,
    pub(crate) live: LiveBytes,
    pub(crate) next_sequence: u64,
    pub(crate) watermark: WatermarkFile,
}

/// Opens the log's directory and replays the segments.
pub(crate) fn recover(options: &LogOptions) -> Result<RecoveredLog, LogError> {
    let dir = &options.dir;
    crate::directory::create(dir).map_err(LogError::io("create", dir))?;
    let lock = DirLock::acquire(dir)?;
    let files = open_segments(dir)?;

    let mut replay = Replay::default();
    let segments = replay_segments(&files, &mut replay)?;

    // Only the watermark tells a lost end from an interrupted write. Check it before changing a segment.
    let (found, durable) = (replay.sequence, watermark::read(dir)?);

    // The node sets `accepts_lost_end` only when it has been told to accept a loss of data.
    if found < durable && !options.accepts_lost_end {
        let last = segments.last();
        return Err(LogError::Corrupt {
            path: last
                .map_or(dir.as_path(), |(file, _)| file.path())
                .to_owned(),
            offset: last.map_or(0, |(_, end)| *end),
            detail: format!("the log ends with batch {found}, but batch {durable} was durable"),
        });
    }

    // Remove what an interrupted write has left after the end of the log.
    for file in &files[segments.len()..] {
        let first_unused = segments
            .last()
            .map_or(SegmentNumber(1), |(last, _)| last.number().next());
        remove_unused(file, file.number() == first_unused)?;
    }
    if let Some((file, end)) = segments.last() {
        replay.check_complete(file, *end)?;
        settle_tail(file, replay.last_batch, *end)?;
    }

    let watermark = WatermarkFile::create(dir, replay.sequence)?;
    segment::sync_dir(dir)?;

    let next_sequence = replay.sequence + 1;
    let files = RecoveredFiles {
        lock,
        segments,
        live: replay.live,
        next_sequence,
        watermark,
    };
    Ok(RecoveredLog {
        groups: replay.groups,
        files,
    })
}

/// Replays the segments up to the end of the log. Returns each with the end of its batches.
fn replay_segments(
    files: &[Arc<SegmentFile>],
    replay: &mut Replay,
) -> Result<Vec<(Arc<SegmentFile>, u64)>, LogError> {
    let mut segments: Vec<(Arc<SegmentFile>, u64)> = Vec::new();
    for (at, file) in files.iter().enumerate() {
        let data = file.read_at(0, usize::try_from(file.bytes()?).unwrap_or(usize::MAX))?;
        let oldest = at == 0;
        let end = replay.segment(file, &data, oldest)?;

        // An interrupted batch may have an intact header at `end`, so the search starts a sector
        // later.
        if let Some(later) = later_batch(file.epoch(), &data, end + SECTOR_BYTES) {
            return Err(damaged(
                file,
                end,
                format!("the batch at {later} was written after this position was durable"),
            ));
        }
        if end == DATA_START && file.number() != SegmentNumber(1) {
            // The first batch of this segment was interrupted, or the file was only prepared. So
            // the log ends in the previous segment. Segment 1 has no checkpoint, and may be empty.
            if oldest {
                return Err(damaged(
                    file,
                    end,
                    "the checkpoint at the start of the oldest segment is missing".into(),
                ));
            }
            break;
        }

        let data_end = Position {
            segment: file.number(),
            offset: end,
        };
        if let Some(next) = files.get(at + 1) {
            check_continuation(next, data_end)?;
        }
        segments.push((Arc::clone(file), end));
    }
    Ok(segments)
}

fn damaged(file: &SegmentFile, offset: u64, detail: String) -> LogError {
    LogError::Corrupt {
        path: file.path().to_owned(),
        offset,
        detail,
    }
}

/// An exclusive lock on the log's directory, held until it is dropped.
pub(crate) struct DirLock {
    file: File,
}

impl DirLock {
    fn acquire(dir: &Path) -> Result<Self, LogError> {
        let path = dir.join(LOCK_FILE);
        let file = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&path);
        let file = file.map_err(LogError::io("create", &path))?;
        match file.try_lock() {
            Ok(()) => Ok(DirLock { file }),
            Err(TryLockError::WouldBlock) => Err(LogError::Locked {
                dir: dir.to_owned(),
            }),
            Err(TryLockError::Error(error)) => Err(LogError::io("lock", &path)(error)),
        }
    }
}

impl Drop for DirLock {
    /// Unlocks explicitly. Closing the file is not enough, because a child process that is just
    /// being started may still have it open.
    fn drop(&mut self) {
        if let Err(error) = self.file.unlock() {
            tracing::warn!(%error, "cannot unlock the Raft log directory");
        }
    }
}

/// Opens all segments in order. Deletes files that were in preparation or waited for reuse.
fn open_segments(dir: &Path) -> Result<Vec<Arc<SegmentFile>>, LogError> {
    let mut paths = BTreeMap::new();
    for entry in std::fs::read_dir(dir).map_err(LogError::io("list", dir))? {
        let path = entry.map_err(LogError::io("list", dir))?.path();
        let number = path
            .file_stem()
            .and_then(|stem| stem.to_str())
            .and_then(|stem| u64::from_str_radix(stem, 16).ok());
        let suffix = path.extension().and_then(|suffix| suffix.to_str());
        match (number, suffix) {
            (Some(number), Some(segment::SEGMENT_SUFFIX)) => {
                _ = paths.insert(SegmentNumber(number), path)
            }
            (Some(_), Some(segment::PREPARING_SUFFIX | segment::SPARE_SUFFIX)) => {
                std::fs::remove_file(&path).map_err(LogError::io("delete", &path))?;
            }
            _ => {}
        }
    }
    let mut files: Vec<Arc<SegmentFile>> = Vec::with_capacity(paths.len());
    for (number, path) in paths {
        if let Some(missing) = files.last().map(|last| last.number().next())
            && missing != number
        {
            let path = segment::path(dir, missing, segment::SEGMENT_SUFFIX);
            return Err(LogError::Corrupt {
                path,
                offset: 0,
                detail: "the segment is missing".to_owned(),
            });
        }
        files.push(Arc::new(SegmentFile::open(path, number)?));
    }
    Ok(files)
}

/// Returns the offset of the first batch header at or after `from`.
/// Batches begin at sector boundaries, so `from` must be one. A header is valid only with this
/// file's epoch, so old batches in a reused file do not match.
fn later_batch(epoch: Epoch, data: &[u8], from: u64) -> Option<u64> {
    let end = data.len() as u64;
    (from..end)
        .step_by(SECTOR_BYTES as usize)
        .find(|at| BatchHeader::decode(epoch, &data[*at as usize..]).is_some())
}

/// Checks that the first batch of `next`, if there is one, says that the log was durable exactly up
/// to `end`.
/// Otherwise the end of the previous segment is damaged, which that segment alone cannot show.
fn check_continuation(next: &SegmentFile, end: Position) -> Result<(), LogError> {
    let start = next.read_at(DATA_START, format::BATCH_HEADER_BYTES)?;
    match BatchHeader::decode(next.epoch(), &start) {
        Some(header) if header.durable != end => {
            let path = next.path().with_file_name(format!(
                "{:016x}.{}",
                end.segment.0,
                segment::SEGMENT_SUFFIX
            ));
            let detail = format!(
                "the segment was durable up to byte {}, but is intact only up to here",
                header.durable.offset
            );
            Err(LogError::Corrupt {
                path,
                offset: end.offset,
                detail,
            })
        }
        _ => Ok(()),
    }
}

/// Deletes a segment after the end of the log. Only the first of these segments may contain the
/// start of a batch.
/// `may_be_begun` marks that segment, whose first header may belong to the interrupted write.
fn remove_unused(file: &SegmentFile, may_be_begun: bool) -> Result<(), LogError> {
    let data = file.read_at(0, usize::try_from(file.bytes()?).unwrap_or(usize::MAX))?;
    let from = if may_be_begun {
        DATA_START + SECTOR_BYTES
    } else {
        DATA_START
    };
    match later_batch(file.epoch(), &data, from) {
        Some(offset) => Err(damaged(
            file,
            offset,
            "there is a batch after the end of the log".to_owned(),
        )),
        None => std::fs::remove_file(file.path()).map_err(LogError::io("delete", file.path())),
    }
}

/// Makes the end of the log durable and clean. The last batch may never have been synced, or a
/// failed sync may have left it only in the page cache. So recovery writes the batch again, and the
/// following sync covers it.
///
/// The rest of the file is zeroed, so that no part of an interrupted batch can mix with later ones.
fn settle_tail(file: &SegmentFile, last_batch: u64, end: u64) -> Result<(), LogError> {
    if last_batch < end {
        let data = file.read_at(
            last_batch,
            usize::try_from(end - last_batch).unwrap_or(usize::MAX),
        )?;
        file.write_at(&data, last_batch)?;
    }
    file.zero_from(end)
}

/// The state during the replay of batches.
#[derive(Default)]
struct Replay {
    groups: HashMap<GroupId, WrittenState>,
    live: LiveBytes,
    /// Number of the last batch.
    sequence: u64,
    /// Offset of the last batch in its segment.
    last_batch: u64,
}

impl Replay {
    /// Replays the intact batches of a segment and returns the offset of their end.
    fn segment(&mut self, file: &SegmentFile, data: &[u8], oldest: bool) -> Result<u64, LogError> {
        let epoch = file.epoch();
        let mut offset = DATA_START;
        while let Some(batch) = data.get(offset as usize..) {
            let Some(header) = BatchHeader::decode(epoch, batch) else {
                break;
            };
            let Some(records) = format::decode_batch(epoch, &header, batch) else {
                break;
            };

            // The batches before the oldest segment are deleted, so its first batch may have any number.
            let first = offset == DATA_START;
            let unknown = oldest && first && file.number() != SegmentNumber(1);
            if !unknown && header.sequence != self.sequence + 1 {
                let detail = format!("batch {} follows batch {}", header.sequence, self.sequence);
                return Err(damaged(file, offset, detail));
            }

            for (at, len) in records {
                let payload = &batch[at + RECORD_HEADER_BYTES..at + RECORD_HEADER_BYTES + len];
                let at = offset + at as u64;
                let location = u32::try_from(at).ok().map(|offset| Location {
                    segment: file.number(),
                    offset,
                    len: len as u32,
                });
                let applied = location
                    .is_some_and(|location| self.record(payload, location, oldest && first));
                if !applied {
                    return Err(damaged(
                        file,
                        at,
                        "the record contradicts earlier records".to_owned(),
                    ));
                }
            }

            self.sequence = header.sequence;
            self.last_batch = offset;
            offset += header.batch_bytes();
        }
        Ok(offset)
    }

    /// Applies a record. Returns false if the record contradicts the state. `oldest` says that it
    /// is in the first batch of the oldest segment. A checkpoint there sets the state; any later
    /// one must equal it.
    fn record(&mut self, payload: &[u8], location: Location, oldest: bool) -> bool {
        let Some((id, record)) = Record::decode(payload) else {
            return false;
        };
        let live = &mut self.live;
        let group = self.groups.entry(id).or_default();
        match record {
            Record::Entry {
                index,
                moved: false,
            } => return group.append(index, location, live),
            Record::Entry { index, moved: true } => return group.relocate(index, location, live),
            Record::Vote(vote) => group.vote = Some(vote),
            Record::Committed(committed) => group.committed = Some(committed),
            Record::TruncateAfter(after) => group.truncate_after(after, live),
            Record::Purge { through, log_id } => group.purge(through, log_id, live),
            Record::Remove => {
                group.clear(live);
                self.groups.remove(&id);
            }
            Record::Checkpoint(checkpoint) if oldest => {
                match WrittenState::from_checkpoint(checkpoint) {
                    Some(written) => *group = written,
                    None => return false,
                }
            }
            Record::Checkpoint(checkpoint) => return group.checkpoint() == checkpoint,
        }
        true
    }

    /// Checks that every live entry was found.
    fn check_complete(&self, file: &SegmentFile, end: u64) -> Result<(), LogError> {
        for (id, group) in &self.groups {
            if let Some(index) = group.first_missing() {
                return Err(damaged(
                    file,
                    end,
                    format!("entry {index} of group {id} is in no segment"),
                ));
            }
        }
        Ok(())
    }
}
