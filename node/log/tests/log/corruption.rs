//! Torn writes, flipped bits and stale bytes: which data recovery must drop, and which it must
//! reject.

use std::path::Path;

use bytes::Bytes;
use carillon_log::{GroupId, LogEngine, LogError, LogOptions};

use crate::setup::{
    TestEntry, View, append, completion, open, scratch_dir, segment_paths, small_options, view,
    vote, wait,
};

const SECTOR: usize = 512;

/// The bytes of a log with one segment before and after its last batch, and the two groups' views
/// at both times.
struct LastBatch {
    before: Vec<u8>,
    after: Vec<u8>,
    /// Position of the batch in the file.
    range: std::ops::Range<usize>,
    view_before: [View; 2],
    view_after: [View; 2],
}

fn views(engine: &LogEngine<TestEntry>) -> [View; 2] {
    [view(engine, 1), view(engine, 2)]
}

/// Writes several batches. The last one has records of two groups and spans several sectors.
fn last_batch() -> LastBatch {
    let dir = scratch_dir();
    let engine = open(small_options(dir.path()));
    let (one, two) = (engine.group(GroupId(1)), engine.group(GroupId(2)));
    append(
        &one,
        (0..5).map(|index| TestEntry::new(index, 1, 50)).collect(),
    );
    append(
        &two,
        (0..3).map(|index| TestEntry::new(index, 1, 300)).collect(),
    );
    vote(&one, "first");
    let path = segment_paths(dir.path())[0].clone();
    let (before, view_before) = (std::fs::read(&path).unwrap(), views(&engine));
    // The append and the committed value are certainly in one batch, because a committed value
    // waits for the next write.
    two.save_committed(Bytes::from_static(b"committed"))
        .unwrap();
    append(
        &one,
        (5..9).map(|index| TestEntry::new(index, 2, 250)).collect(),
    );
    let (after, view_after) = (std::fs::read(&path).unwrap(), views(&engine));
    let changed = |at: &usize| before[*at] != after[*at];
    let start = (0..after.len()).find(changed).unwrap() / SECTOR * SECTOR;
    let last = (0..after.len()).rfind(changed).unwrap();
    LastBatch {
        range: start..last + 1,
        before,
        after,
        view_before,
        view_after,
    }
}

/// Opens a log that consists of the given bytes.
fn open_bytes(segment: &[u8]) -> (tempfile::TempDir, Result<LogEngine<TestEntry>, LogError>) {
    let dir = scratch_dir();
    write_segment(dir.path(), segment);
    let opened = LogEngine::open(small_options(dir.path()));
    (dir, opened)
}

fn write_segment(dir: &Path, segment: &[u8]) {
    std::fs::write(dir.join(format!("{:016x}.segment", 1)), segment).unwrap();
}

#[test]
fn write_torn_at_any_byte_is_dropped_completely() {
    let batch = last_batch();
    assert!(batch.range.len() > 2 * SECTOR);
    for cut in batch.range.clone().chain([batch.range.end]) {
        let torn = [&batch.after[..cut], &batch.before[cut..]].concat();
        // The write is complete if all missing bytes are zeros.
        let complete = torn == batch.after;
        let (dir, engine) = open_bytes(&torn);
        let engine = engine.unwrap_or_else(|error| panic!("cut at {cut}: {error}"));
        assert_eq!(
            views(&engine),
            if complete {
                batch.view_after.clone()
            } else {
                batch.view_before.clone()
            }
        );
        if cut % 97 == 0 {
            go_on_and_reopen(dir.path(), engine);
        }
    }
}

/// Checks that the log accepts entries after a recovery, and that dropped data never reappears.
fn go_on_and_reopen(dir: &Path, engine: LogEngine<TestEntry>) {
    let next = engine.group(GroupId(1)).last_index().unwrap() + 1;
    append(&engine.group(GroupId(1)), vec![TestEntry::new(next, 9, 10)]);
    let expected = views(&engine);
    let copy = crate::setup::copy_segments(dir);
    assert_eq!(views(&open(small_options(copy.path()))), expected);
    drop(engine);
    assert_eq!(views(&open(small_options(dir))), expected);
}

#[test]
fn write_with_missing_sectors_is_dropped_completely() {
    let batch = last_batch();
    let sectors: Vec<usize> = batch.range.clone().step_by(SECTOR).collect();
    for arrived in 0..1_usize << sectors.len() {
        let mut torn = batch.before.clone();
        for (_, sector) in sectors
            .iter()
            .enumerate()
            .filter(|(at, _)| arrived & (1 << at) != 0)
        {
            let range = *sector..sector + SECTOR;
            torn[range.clone()].copy_from_slice(&batch.after[range]);
        }
        let complete = torn == batch.after;
        let (_dir, engine) = open_bytes(&torn);
        let engine = engine.unwrap_or_else(|error| panic!("sectors {arrived:b}: {error}"));
        assert_eq!(
            views(&engine),
            if complete {
                batch.view_after.clone()
            } else {
                batch.view_before.clone()
            }
        );
    }
}

#[test]
fn flipped_bit_is_rejected_unless_in_last_batch() {
    let batch = last_batch();
    for at in 0..batch.range.end {
        let mut flipped = batch.after.clone();
        flipped[at] ^= 1 << (at % 8);
        let (dir, opened) = open_bytes(&flipped);
        match opened {
            Ok(engine) if batch.range.contains(&at) => {
                assert_eq!(views(&engine), batch.view_before, "byte {at}");
            }
            // Only padding contains no information.
            Ok(engine) => {
                assert_eq!(batch.after[at], 0, "byte {at} was flipped and not noticed");
                assert_eq!(views(&engine), batch.view_after, "byte {at}");
            }
            Err(LogError::Corrupt { path, offset, .. }) => {
                assert!(!batch.range.contains(&at), "byte {at} is in the last batch");
                assert_eq!(path, segment_paths(dir.path())[0]);
                assert!(offset <= at as u64, "byte {at}, reported at {offset}");
                assert_eq!(
                    std::fs::read(&path).unwrap(),
                    flipped,
                    "a rejected file must stay unchanged"
                );
            }
            Err(error) => panic!("byte {at}: {error}"),
        }
    }
}

#[test]
fn flipped_bit_in_last_batch_is_rejected_after_clean_shutdown() {
    let dir = scratch_dir();
    let engine = open(small_options(dir.path()));
    append(&engine.group(GroupId(1)), vec![TestEntry::new(0, 1, 50)]);
    engine.shutdown().unwrap();
    drop(engine);
    let path = segment_paths(dir.path())[0].clone();
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[SECTOR + 70] ^= 4;
    let (_dir, opened) = open_bytes(&bytes);
    let error = opened.unwrap_err();
    assert!(
        matches!(error, LogError::Corrupt { offset: 512, .. }),
        "{error}"
    );
}

#[test]
fn log_that_lost_its_end_is_rejected() {
    let dir = scratch_dir();
    let engine = open(small_options(dir.path()));
    vote(&engine.group(GroupId(1)), "first");
    let older = std::fs::read(&segment_paths(dir.path())[0]).unwrap();
    vote(&engine.group(GroupId(1)), "second");
    drop(engine);
    for segment in [&older[..SECTOR], &older[..2 * SECTOR + 9], &older] {
        write_segment(dir.path(), segment);
        assert!(open_error(dir.path()).to_string().contains("was durable"));
    }
    let accepting = LogOptions {
        accepts_lost_end: true,
        ..small_options(dir.path())
    };
    drop(open(accepting));
    let found = view(&open(small_options(dir.path())), 1).vote;
    assert_eq!(found.unwrap(), "first");
    for path in segment_paths(dir.path()) {
        std::fs::remove_file(path).unwrap();
    }
    open_error(dir.path());
}

/// A log of several segments that was not shut down.
fn several_segments() -> (tempfile::TempDir, View) {
    let dir = scratch_dir();
    let engine = open(small_options(dir.path()));
    let log = engine.group(GroupId(1));
    for index in 0..100 {
        append(&log, vec![TestEntry::new(index, 1, 2000)]);
    }
    assert!(engine.stats().segments >= 3);
    let copy = crate::setup::copy_segments(dir.path());
    let view = view(&engine, 1);
    assert_eq!(
        crate::setup::view(
            &open(small_options(
                crate::setup::copy_segments(copy.path()).path()
            )),
            1
        ),
        view
    );
    (copy, view)
}

fn open_error(dir: &Path) -> LogError {
    let error = LogEngine::<TestEntry>::open(small_options(dir)).unwrap_err();
    assert!(matches!(error, LogError::Corrupt { .. }), "{error}");
    error
}

#[test]
fn full_segment_without_its_end_is_rejected() {
    let (dir, _) = several_segments();
    let path = &segment_paths(dir.path())[0];
    let mut bytes = std::fs::read(path).unwrap();
    let last = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    bytes[last] ^= 1;
    std::fs::write(path, &bytes).unwrap();
    assert!(open_error(dir.path()).to_string().contains("durable up to"));
    std::fs::write(path, &bytes[..20 * SECTOR]).unwrap();
    open_error(dir.path());
    std::fs::write(path, &bytes[..20]).unwrap();
    open_error(dir.path());
    std::fs::write(path, b"").unwrap();
    open_error(dir.path());
}

#[test]
fn missing_segment_is_rejected() {
    let (dir, _) = several_segments();
    let paths = segment_paths(dir.path());
    std::fs::rename(&paths[1], dir.path().join("aside")).unwrap();
    assert!(open_error(dir.path()).to_string().contains("missing"));
    std::fs::rename(dir.path().join("aside"), &paths[1]).unwrap();
    std::fs::remove_file(&paths[0]).unwrap();
    assert!(
        open_error(dir.path())
            .to_string()
            .contains("is in no segment")
    );
}

#[test]
fn damaged_checkpoint_is_rejected() {
    let (dir, _) = several_segments();
    let paths = segment_paths(dir.path());
    for path in &paths[1..3] {
        let mut bytes = std::fs::read(path).unwrap();
        bytes[SECTOR + 60] ^= 16;
        std::fs::write(path, &bytes).unwrap();
        open_error(dir.path());
        bytes[SECTOR + 60] ^= 16;
        std::fs::write(path, &bytes).unwrap();
    }
    open(small_options(dir.path())).shutdown().unwrap();
}

#[test]
fn rotation_interrupted_in_checkpoint_is_rolled_back() {
    let (dir, view_before) = several_segments();
    let paths = segment_paths(dir.path());
    // The newest segment is only prepared. The segment before it was written last.
    let used = paths
        .iter()
        .rposition(|path| {
            std::fs::read(path).unwrap()[SECTOR..]
                .iter()
                .any(|b| *b != 0)
        })
        .unwrap();
    let mut bytes = std::fs::read(&paths[used]).unwrap();
    bytes[SECTOR + 60..].fill(0);
    std::fs::write(&paths[used], &bytes).unwrap();
    let engine = open(small_options(dir.path()));
    let kept = view(&engine, 1).entries;
    assert!(!kept.is_empty() && kept.len() < view_before.entries.len());
    assert_eq!(kept, view_before.entries[..kept.len()]);
    go_on_and_reopen(dir.path(), engine);
}

#[test]
fn damaged_log_entry_is_detected_on_read() {
    let dir = scratch_dir();
    let engine = open(small_options(dir.path()));
    let log = engine.group(GroupId(1));
    for index in 0..20 {
        append(&log, vec![TestEntry::new(index, 1, 1000)]);
    }
    let path = segment_paths(dir.path())[0].clone();
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[SECTOR + 200] ^= 1;
    std::fs::write(&path, &bytes).unwrap();
    assert!(matches!(log.entries(0..1), Err(LogError::Corrupt { .. })));
    assert_eq!(log.entries(1..20).unwrap().len(), 19);
    let (done, receiver) = completion();
    log.append(vec![TestEntry::new(20, 1, 10)], done).unwrap();
    wait(&receiver);
}

#[test]
fn scrub_finds_damage_in_each_segment_of_an_open_log() {
    let (dir, _) = several_segments();
    let engine = open(small_options(dir.path()));
    let scrub = || {
        let mut rest = engine.start_scrub();
        while let Some(scrub) = rest {
            rest = engine.scrub(scrub, 10_000)?;
        }
        Ok::<(), LogError>(())
    };
    for path in &segment_paths(dir.path())[..engine.stats().segments as usize] {
        scrub().unwrap();
        let bytes = std::fs::read(path).unwrap();
        let last = bytes.iter().rposition(|byte| *byte != 0).unwrap();
        std::fs::write(path, &bytes[..last]).unwrap();
        assert!(matches!(scrub(), Err(LogError::Corrupt { .. })), "{path:?}");
        std::fs::write(path, bytes).unwrap();
    }
    std::fs::remove_file(&segment_paths(dir.path())[1]).unwrap();
    assert!(scrub().unwrap_err().to_string().contains("missing"));
}

#[test]
fn unsupported_log_format_is_named_in_error() {
    let batch = last_batch();
    let mut bytes = batch.after;
    bytes[8..12].copy_from_slice(&1_u32.to_le_bytes());
    bytes[12..16].fill(0);
    let crc = crc32fast::hash(&bytes[..32]);
    bytes[12..16].copy_from_slice(&crc.to_le_bytes());
    let (_dir, opened) = open_bytes(&bytes);
    assert!(matches!(
        opened,
        Err(LogError::UnsupportedVersion {
            found: 1,
            supported: 2,
            ..
        })
    ));
}
