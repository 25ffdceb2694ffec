//! Chunks are read exactly as written or not at all, and most of them stay the same after a change.

use std::collections::{BTreeMap, BTreeSet};

use carillon_backup_format::{
    Chunk, ChunkError, ChunkLocation, ChunkName, Content, Cutter, Delta, Manifest, Part, STRIPES,
    StateCutter,
};
use carillon_core::{Slot, SlotRange};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

type State = BTreeMap<Vec<u8>, Vec<u8>>;

fn random() -> StdRng {
    let seed = std::env::var("CARILLON_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("CARILLON_TEST_SEED={seed}");
    StdRng::seed_from_u64(seed)
}

fn put(state: &mut State, random: &mut StdRng, slot: u16) {
    let mut key = slot.to_be_bytes().to_vec();
    key.extend((0..random.random_range(4..40)).map(|_| random.random::<u8>()));
    let size = random.random_range(0..2_000);
    let mut value = vec![b'a'; size];
    // The rest can be compressed.
    random.fill(&mut value[..size / 4]);
    state.insert(key, value);
}

fn cut(state: &State) -> Vec<Chunk> {
    let mut cutter = Cutter::default();
    let mut chunks: Vec<Chunk> = Vec::new();
    for (key, value) in state {
        chunks.extend(cutter.push(key, value));
    }
    chunks.extend(cutter.end());
    assert!(cutter.end().is_none());
    chunks
}

fn read(chunks: &[Chunk], slots: SlotRange) -> State {
    let mut state = State::new();
    for chunk in chunks {
        let content = Content::read(&chunk.name, &chunk.stored()).expect("a valid chunk");
        let visit = &mut |key: &[u8], value: &[u8]| {
            let last = state.last_key_value();
            assert!(last.is_none_or(|(last, _)| last[..] < *key), "in order");
            state.insert(key.to_vec(), value.to_vec());
            Ok::<_, ChunkError>(())
        };
        content.each(slots, visit).expect("a valid chunk");
    }
    state
}

#[test]
fn small_change_keeps_most_chunks() {
    let mut random = random();
    let mut state = State::new();
    for _ in 0..60_000 {
        let slot = random.random_range(0..4_096);
        put(&mut state, &mut random, slot);
    }
    let before = cut(&state);
    assert!(before.len() > 8, "{} chunks of 60 MB", before.len());
    assert_eq!(read(&before, SlotRange::ALL), state);
    let keys: u64 = before.iter().map(|chunk| chunk.keys).sum();
    assert_eq!(keys, state.len() as u64);
    let some = SlotRange {
        first: Slot(100),
        last: Slot(1_000),
    };
    let of_some = state.iter().filter(|(key, _)| {
        let slot = u16::from_be_bytes([key[0], key[1]]);
        some.contains(Slot(slot))
    });
    let of_some: State = of_some.map(|(k, v)| (k.clone(), v.clone())).collect();
    assert_eq!(read(&before, some), of_some);

    for _ in 0..100 {
        put(&mut state, &mut random, 2_000);
    }
    let names: BTreeSet<ChunkName> = before.iter().map(|chunk| chunk.name).collect();
    let after = cut(&state);
    let new = after.iter().filter(|chunk| !names.contains(&chunk.name));
    // New chunks: the one with the changed slot, and its neighbours if the boundaries have moved.
    let new = new.count();
    assert!((1..=4).contains(&new), "{new} of {}", after.len());
}

#[test]
fn damaged_chunk_is_rejected() {
    let mut random = random();
    let mut state = State::new();
    for slot in 0..200 {
        put(&mut state, &mut random, slot);
    }
    let chunks = cut(&state);
    let [chunk] = chunks.as_slice() else {
        panic!("{} chunks of little", chunks.len());
    };
    let stored = chunk.stored();
    for _ in 0..200 {
        let mut changed = stored.to_vec();
        let at = random.random_range(0..changed.len());
        changed[at] ^= 1 << random.random_range(0..8);
        // Some bits of a compressed frame have no effect on the content.
        if let Ok(content) = Content::read(&chunk.name, &changed) {
            let mut read = State::new();
            let keep = &mut |key: &[u8], value: &[u8]| {
                read.insert(key.to_vec(), value.to_vec());
                Ok::<_, ChunkError>(())
            };
            content
                .each(SlotRange::ALL, keep)
                .expect("the same content");
            assert!(read == state, "another state was read");
        }
        let cut_off = random.random_range(0..stored.len());
        assert!(Content::read(&chunk.name, &stored[..cut_off]).is_err());
    }
    let text = chunk.name.to_string();
    assert_eq!(ChunkName::parse(&text), Some(chunk.name));
    for bad in ["", "3f", &text[1..], &format!("{}é", &text[2..])] {
        assert_eq!(ChunkName::parse(bad), None, "{bad}");
    }
}

#[test]
fn backup_is_complete_when_each_slot_occurs_once() {
    let whole = |parts: &[(u16, u16)]| {
        let part = |&(first_slot, last_slot): &(u16, u16)| Part {
            first_slot,
            last_slot,
            ..Part::default()
        };
        let parts: Vec<Part> = parts.iter().map(part).collect();
        let mut manifest = Manifest::default();
        manifest.summarize("now", &parts);
        manifest.is_complete()
    };
    assert!(whole(&[(0, 4_095)]));
    assert!(whole(&[(1_024, 4_095), (0, 1_023)]));
    for parts in [
        &[][..],
        &[(0, 4_094)],
        &[(1, 4_095)],
        &[(0, 100), (102, 4_095)],
        &[(0, 100), (100, 4_095)],
        &[(0, 4_095), (0, 4_095)],
    ] {
        assert!(!whole(parts), "{parts:?}");
    }
}

const DAY_MS: i64 = 24 * 60 * 60 * 1_000;

fn content(chunk: &Chunk) -> Content {
    Content::read(&chunk.name, &chunk.stored()).expect("a valid chunk")
}

/// Each day 1 % of the keys are new, some values grow or change, and some keys are deleted.
#[test]
fn deltas_stay_small_and_few_over_many_days() {
    let (mut random, mut state) = (random(), State::new());
    let (mut manifest, mut chunks) = (Manifest::default(), Vec::<ChunkLocation>::new());
    let mut files: BTreeMap<String, Content> = BTreeMap::new();
    let restore = |files: &BTreeMap<String, Content>, chunk: &ChunkLocation| {
        let deltas = Vec::from_iter(chunk.deltas.iter().map(|delta| files[&delta.name].clone()));
        files[&chunk.name]
            .clone()
            .with_deltas(&deltas)
            .expect("its own deltas")
    };
    for day in 0..70 {
        for _ in 0..(state.len() / 100).max(2_000_usize.saturating_sub(state.len())) {
            let slot = random.random_range(0..4_096);
            put(&mut state, &mut random, slot);
        }
        state.retain(|_, value| {
            match random.random_range(0..200) {
                0 => return false,
                1 => value.reverse(),
                2..10 => value.extend(random.random::<[u8; 12]>()),
                _ => {}
            }
            true
        });
        chunks.retain(|chunk| manifest.allows_delta(chunk, day * DAY_MS));
        (manifest.turn, manifest.at_ms) = (manifest.turn_at(day * DAY_MS), day * DAY_MS);
        // Two shards, whose border moves now and then.
        let border = (1_000 + day as u16 / 9 * 50).to_be_bytes().to_vec();
        let mut pieces = Vec::new();
        for shard in [state.range(..border.clone()), state.range(border..)] {
            let mut cutter = StateCutter::new(&chunks);
            pieces.extend(shard.flat_map(|(key, value)| cutter.push(key, value)));
            pieces.extend(cutter.end());
        }
        chunks.clear();
        let (mut uploaded, mut whole, mut keys) = (0, 0, 0);
        for (chunk, previous) in pieces {
            let extended = previous.and_then(|mut previous| {
                let delta = chunk.delta_from(&restore(&files, &previous))?;
                let (name, backup) = (delta.name.to_string(), String::new());
                previous.deltas.push(Delta {
                    name,
                    backup,
                    bytes: 0,
                });
                Some((delta, previous))
            });
            let alone = ChunkLocation {
                name: chunk.name.to_string(),
                ..ChunkLocation::default()
            };
            let (file, mut location) = extended.unwrap_or((chunk.clone(), alone));
            (location.first_slot, location.first_key) = (chunk.slots.first.0, chunk.first_key());
            files.insert(file.name.to_string(), content(&file));
            assert!(restore(&files, &location).as_ref() == chunk.content());
            assert!(location.deltas.len() < usize::from(STRIPES));
            uploaded += file.content().len();
            whole += chunk.content().len();
            keys += chunk.keys;
            chunks.push(location);
        }
        assert_eq!(keys, state.len() as u64);
        assert!(
            day == 0 || uploaded < whole / 10,
            "day {day}: {uploaded} of {whole} bytes"
        );
    }
    // Rare backups keep deleted data no longer than daily ones.
    let late_ms = manifest.at_ms + i64::from(STRIPES) * DAY_MS;
    assert!(
        !chunks
            .iter()
            .any(|chunk| manifest.allows_delta(chunk, late_ms))
    );
}

#[test]
fn missing_or_misplaced_delta_is_rejected() {
    let (mut random, mut state) = (random(), State::new());
    let [first, second, third] = [100, 1, 1].map(|keys| {
        (0..keys).for_each(|_| put(&mut state, &mut random, 7));
        cut(&state).remove(0)
    });
    let delta = |old, new: &Chunk| content(&new.delta_from(&content(old)).expect("a small change"));
    let mut deltas = [delta(&first, &second), delta(&second, &third)];
    let apply = |deltas: &[Content]| content(&first).with_deltas(deltas).err();
    assert_eq!(apply(&deltas), None);
    assert_eq!(apply(&deltas[1..]), Some(ChunkError::Delta));
    deltas.reverse();
    assert_eq!(apply(&deltas), Some(ChunkError::Delta));
}
