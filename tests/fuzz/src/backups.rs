//! The files of backups and of the log archive.

use std::fmt::Debug;

use aws_lc_rs::digest::{SHA256, digest};
use carillon_backup_format::{
    Checkpoint, ChunkError, ChunkLocation, ChunkName, Content, Cutter, Manifest, Part, Segment,
    ShardCheckpoint, ShardLogPosition, cover_all_slots, entry_of,
};
use carillon_core::SlotRange;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::input::{compressed, named, split_name};

const MAGIC: &[u8] = b"CRLNBAK\x01";
/// The content of the chunks among the seeds: a key and a value, twice.
const CONTENT: &[u8] = b"\x03\x00\x07a\x02hi\x0e\x00\x07\0\0\0\x01\0\0\0\0\0\0\0\x09\x02ho";

type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

pub fn run(input: &[u8]) -> bool {
    match split_name(input) {
        ("Content", body) => content(body),
        ("Chunk", body) => damaged_chunk(body),
        ("Manifest", body) => json::<Manifest>(body).is_some_and(|manifest| manifest.is_complete()),
        ("Checkpoint", body) => {
            json::<Checkpoint>(body).is_some_and(|checkpoint| cover_all_slots(&checkpoint.shards))
        }
        ("Part", body) => json::<Part>(body).is_some_and(|part| {
            part.chunks
                .iter()
                .all(|chunk| ChunkName::parse(&chunk.name).is_some())
        }),
        _ => false,
    }
}

/// A file of the catalog survives a round trip.
fn json<T: DeserializeOwned + Serialize + PartialEq + Debug>(file: &[u8]) -> Option<T> {
    let value = serde_json::from_slice(file).ok()?;
    let written = serde_json::to_vec(&value).expect("a JSON form");
    assert_eq!(
        serde_json::from_slice::<T>(&written).expect("its own JSON"),
        value
    );
    Some(value)
}

fn name_of(content: &[u8]) -> ChunkName {
    let hash = digest(&SHA256, content);
    let digits = hash.as_ref().iter().map(|byte| format!("{byte:02x}"));
    ChunkName::parse(&digits.collect::<String>()).expect("a name")
}

fn stored(content: &[u8]) -> Vec<u8> {
    [
        MAGIC,
        &(content.len() as u32).to_le_bytes(),
        &compressed(content),
    ]
    .concat()
}

fn pairs_of(name: &ChunkName, stored: &[u8]) -> Result<Pairs, ChunkError> {
    let mut pairs = Vec::new();
    Content::read(name, stored)?.each::<ChunkError>(SlotRange::ALL, &mut |key, value| {
        entry_of(key);
        pairs.push((key.to_vec(), value.to_vec()));
        Ok(())
    })?;
    Ok(pairs)
}

/// A chunk's keys and values are read again as they are written. The input is the content.
fn content(content: &[u8]) -> bool {
    let Ok(pairs) = pairs_of(&name_of(content), &stored(content)) else {
        return false;
    };
    let read = |content| Content::read(&name_of(content), &stored(content)).expect("a chunk");
    // As a delta, the content must not cause a panic.
    _ = read(CONTENT).with_deltas(&[read(content)]);
    let mut cutter = Cutter::default();
    for (key, value) in &pairs {
        cutter.push(key, value);
    }
    if let Some(chunk) = cutter.end() {
        assert_eq!(pairs_of(&chunk.name, &chunk.stored()), Ok(pairs));
    }
    true
}

/// Damaged bytes cause an error, never another state.
fn damaged_chunk(damaged: &[u8]) -> bool {
    let name = name_of(CONTENT);
    let Ok(pairs) = pairs_of(&name, damaged) else {
        return false;
    };
    assert_eq!(pairs_of(&name, &stored(CONTENT)), Ok(pairs));
    true
}

pub fn seeds() -> Vec<Vec<u8>> {
    let last_slot = SlotRange::ALL.last.0;
    let manifest = Manifest {
        parts: vec![(0, 7), (8, last_slot)],
        ..Manifest::default()
    };
    let checkpoint = Checkpoint {
        shards: vec![ShardCheckpoint {
            last_slot,
            ..ShardCheckpoint::default()
        }],
        files: vec!["file".to_owned()],
        ..Checkpoint::default()
    };
    let part = Part {
        log: Some(ShardLogPosition::default()),
        chunks: vec![ChunkLocation {
            name: name_of(CONTENT).to_string(),
            backup: "monday".to_owned(),
            first_slot: 7,
            last_slot: 7,
            keys: 2,
            bytes: 50,
            ..ChunkLocation::default()
        }],
        segments: vec![Segment {
            name: "segment".to_owned(),
            backup: "monday".to_owned(),
            bytes: 50,
            hash: "3f0a".to_owned(),
        }],
        ..Part::default()
    };
    vec![
        named("Content", CONTENT),
        named("Chunk", stored(CONTENT)),
        named("Manifest", serde_json::to_vec(&manifest).expect("JSON")),
        named("Checkpoint", serde_json::to_vec(&checkpoint).expect("JSON")),
        named("Part", serde_json::to_vec(&part).expect("JSON")),
    ]
}
