//! Segments of the cold tier, behind their checksums.

use carillon_cold_format::{Block, Entry, Index, Part, Trailer, Writer, check};
use carillon_core::tiers::BlockSize;
use carillon_core::{ConversationId, Seq};

use crate::input::{compressed, named, split_name};

/// Offsets in the trailer.
const INDEX_CHECKSUM_AT: usize = 8;
const TRAILER_CHECKSUM_AT: usize = 12;

type Entries = Vec<(Vec<u8>, Entry)>;

pub fn run(input: &[u8]) -> bool {
    match split_name(input) {
        ("Segment", body) => segment(body.to_vec()),
        ("Block", body) => block(body),
        _ => false,
    }
}

fn checksum(bytes: &[u8]) -> u32 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

/// Corrects the checksums in the trailer, and returns the index.
fn repaired_index(segment: &mut [u8]) -> Option<Index> {
    let (rest, trailer) = segment.split_last_chunk_mut::<{ Trailer::BYTES }>()?;
    let index_at = u64::from_le_bytes(*trailer.first_chunk()?);
    let index = rest.get(index_at as usize..).unwrap_or_default();
    trailer[INDEX_CHECKSUM_AT..][..4].copy_from_slice(&checksum(index).to_le_bytes());
    let sum = checksum(&trailer[..TRAILER_CHECKSUM_AT]);
    trailer[TRAILER_CHECKSUM_AT..][..4].copy_from_slice(&sum.to_le_bytes());
    let trailer = Trailer::read(trailer, (rest.len() + Trailer::BYTES) as u64).ok()?;
    Index::read(index, &trailer).ok()
}

/// An accepted index survives a round trip, and refers only to blocks within the segment.
fn segment(mut segment: Vec<u8>) -> bool {
    let index = repaired_index(&mut segment);
    let is_intact = check(&segment).is_ok();
    let Some(index) = index else {
        return false;
    };
    let encoded = index.encoded();
    let trailer = Trailer {
        index_checksum: checksum(&encoded),
        ..Trailer::read(&segment, segment.len() as u64).expect("a trailer")
    };
    assert_eq!(Index::read(&encoded, &trailer).as_ref(), Ok(&index));
    for range in index.conversation_ranges() {
        let blocks = index.blocks_of(&range.conversation, range.first, range.last);
        assert!(
            index.blocks().get(blocks.clone()).is_some(),
            "{blocks:?} of {index:?}"
        );
    }
    for block in index.blocks() {
        let stored = &segment[block.at as usize..][..block.size.bytes as usize];
        entries_of(stored, block.size.content_bytes);
    }
    is_intact
}

fn entries_of(stored: &[u8], content_bytes: u32) -> Option<Entries> {
    let size = BlockSize {
        bytes: stored.len() as u32,
        content_bytes,
        checksum: checksum(stored),
    };
    let (block, mut entries) = (Block::read(stored, &size).ok()?, Vec::new());
    block
        .each(&mut |id, entry| entries.push((id.to_vec(), entry)))
        .ok()?;
    Some(entries)
}

/// A block's entries are read again as they are written. The input is the uncompressed content.
fn block(content: &[u8]) -> bool {
    let Some(entries) = entries_of(&compressed(content), content.len() as u32) else {
        return false;
    };
    let Some(segment) = written(&entries) else {
        return false;
    };
    let index = check(&segment).expect("a valid segment");
    let read = index.blocks().iter().flat_map(|block| {
        let stored = &segment[block.at as usize..][..block.size.bytes as usize];
        entries_of(stored, block.size.content_bytes).expect("a valid block")
    });
    assert_eq!(read.collect::<Vec<_>>(), entries);
    true
}

/// Returns a segment with a block for each conversation, or `None` if the writer rejects an entry.
fn written(entries: &Entries) -> Option<Vec<u8>> {
    let mut writer = Writer::default();
    for run in entries.chunk_by(|left, right| left.0 == right.0) {
        let conversation = ConversationId::parse(run[0].0.clone()).ok()?;
        for (_, entry) in run {
            writer
                .push(&conversation, entry.seq, entry.part, &entry.value)
                .ok()?;
        }
        writer.end_block();
    }
    Some(writer.end().0.into())
}

pub fn seeds() -> Vec<Vec<u8>> {
    let entry = |id: &str, seq, part| {
        let (seq, value) = (Seq(seq), "hello hello hello hello hello".into());
        (id.into(), Entry { seq, part, value })
    };
    let entries = vec![
        entry("a", 1, Part::Message),
        entry("a", 1, Part::Edit(1)),
        entry("b", 300, Part::Message),
        entry("c", 2, Part::Message),
    ];
    vec![
        named("Segment", written(&entries).expect("entries in order")),
        named(
            "Block",
            b"\x01a\x02\x01\x00\x02hi\x00\x01\x02ho\x01b\x01\x07\x00\x00",
        ),
    ]
}
