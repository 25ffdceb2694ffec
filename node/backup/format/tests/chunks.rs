//! Chunks are read exactly as written or not at all, and most of them stay the same after a change.

use std::collections::{BTreeMap, BTreeSet};

use carillon_backup_format::{Chunk, ChunkError, ChunkName, Content, Cutter, Manifest, Part};
use carillon_core::{Slot, SlotRange};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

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
