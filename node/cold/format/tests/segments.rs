//! Segments are read as they were written, in ranges of any size, and damage is detected.

use bytes::{Bytes, BytesMut};
use carillon_cold_format::{
    AppendError, BLOCK_BYTES, Block, Entry, Index, Part, SegmentError, Trailer, VALUE_BYTES_MAX,
    Writer,
};
use carillon_core::records::{EditRecord, MessageChanges, MessageRecord, Record as _};
use carillon_core::timeline::annotations::Revision;
use carillon_core::{ClientMessageId, ConversationId, MessageId, Seq, TimestampMs, UserId};
use proptest::prelude::*;

type Value = (ConversationId, Entry);

fn conversation(number: u8) -> ConversationId {
    ConversationId::copied(&format!("group-{number}")).expect("an id")
}

fn segment(values: &[Value]) -> Bytes {
    let (mut writer, mut bytes) = (Writer::default(), BytesMut::new());
    for (conversation, entry) in values {
        let pushed = writer.push(conversation, entry.seq, entry.part, &entry.value);
        pushed.expect("the entry is in order");
        bytes.extend(writer.take());
    }
    assert_eq!(writer.bytes(), (bytes.len() as u64).max(8));
    let (rest, index) = writer.end();
    bytes.extend(rest);
    let bytes = bytes.freeze();
    assert_eq!(open(&bytes).expect("a good segment"), index);
    bytes
}

fn open(segment: &[u8]) -> Result<Index, SegmentError> {
    let length = segment.len() as u64;
    let tail = &segment[segment.len().saturating_sub(100)..];
    let trailer = Trailer::read(tail, length)?;
    let end = segment.len() - Trailer::BYTES;
    Index::read(&segment[trailer.index_at as usize..end], &trailer)
}

/// Reads entries like a page of history: only the blocks that the index returns.
fn read(
    segment: &[u8],
    conversation: &ConversationId,
    from: Seq,
    to: Seq,
) -> Result<Vec<Entry>, SegmentError> {
    let index = open(segment)?;
    let mut entries = Vec::new();
    for place in &index.blocks()[index.blocks_of(conversation, from, to)] {
        let at = place.at as usize;
        let stored = &segment[at..at + place.size.bytes as usize];
        entries.extend(Block::read(stored, &place.size)?.entries(conversation, from, to)?);
    }
    Ok(entries)
}

fn any_values() -> impl Strategy<Value = Vec<Value>> {
    let place = (0_u8..4, 1_u64..200, 0_u32..3);
    // Some long values that do not compress, so that a block ends after a few of them.
    let length = prop_oneof![6 => 0_usize..200, 1 => 0_usize..2 * BLOCK_BYTES];
    let values = prop::collection::btree_map(place, (length, any::<u64>()), 0..120);
    values.prop_map(|values| {
        let value = |((number, seq, edit), (length, seed))| {
            let noise = (0..length as u64).map(|at| (at.wrapping_mul(seed | 1) >> 13) as u8);
            let entry = Entry {
                seq: Seq(seq),
                part: match edit {
                    0 => Part::Message,
                    edit => Part::Edit(edit),
                },
                value: noise.collect(),
            };
            (conversation(number), entry)
        };
        values.into_iter().map(value).collect()
    })
}

proptest! {
    #[test]
    fn segment_ranges_are_read_as_written(values in any_values(), from in 0_u64..200, length in 0_u64..200) {
        let segment = segment(&values);
        let to = Seq(from + length);
        let from = Seq(from);
        for number in 0..5 {
            let conversation = conversation(number);
            let is_wanted =
                |(of, entry): &&Value| *of == conversation && (from..=to).contains(&entry.seq);
            let expected = values.iter().filter(is_wanted).map(|(_, entry)| entry.clone());
            let found = read(&segment, &conversation, from, to).expect("a good segment");
            prop_assert_eq!(found, expected.collect::<Vec<_>>());
        }
    }

    #[test]
    fn damaged_segment_never_returns_wrong_messages(
        values in any_values(),
        at in any::<prop::sample::Index>(),
        bit in 0_u8..8,
        cut in any::<bool>(),
    ) {
        let whole = segment(&values);
        let at = at.index(whole.len());
        let mut damaged = whole.to_vec();
        if cut {
damaged.truncate(at)
        } else {
damaged[at] ^= 1 << bit
        }
        let all = |segment: &[u8], number| read(segment, &conversation(number), Seq(0), Seq(u64::MAX));
        for number in 0..4 {
            if let Ok(found) = all(&damaged, number) {
                prop_assert_eq!(found, all(&whole, number).expect("a good segment"));
            }
        }
    }

    #[test]
    fn segment_decoders_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..300), index_at in 0_u64..300) {
        let _ = Trailer::read(&bytes, bytes.len() as u64);
        let trailer = Trailer { index_at, index_checksum: crc(&bytes) };
        let _ = Index::read(&bytes, &trailer);
    }
}

fn crc(bytes: &[u8]) -> u32 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

#[test]
fn unordered_or_oversized_segment_entries_are_rejected() {
    let mut writer = Writer::default();
    let mut push = |number, seq, part, length| {
        let value = vec![0; length];
        writer.push(&conversation(number), Seq(seq), part, &value)
    };
    push(1, 5, Part::Message, 3).expect("the first");
    assert_eq!(push(1, 5, Part::Message, 3), Err(AppendError::Order));
    assert_eq!(push(1, 4, Part::Edit(1), 3), Err(AppendError::Order));
    assert_eq!(push(0, 9, Part::Message, 3), Err(AppendError::Order));
    let long = VALUE_BYTES_MAX + 1;
    assert_eq!(
        push(1, 6, Part::Message, long),
        Err(AppendError::TooLong(long))
    );
    push(1, 5, Part::Edit(1), 3).expect("a part of it");
    push(1, 6, Part::Message, VALUE_BYTES_MAX).expect("the longest");
    push(2, 1, Part::Message, 3).expect("another conversation");
    let (bytes, index) = writer.end();
    assert_eq!(open(&bytes), Ok(index.clone()));
    let conversation_range = index
        .conversation_range(&conversation(1))
        .expect("it is there");
    assert_eq!(
        (
            conversation_range.first,
            conversation_range.last,
            conversation_range.messages
        ),
        (Seq(5), Seq(6), 2)
    );
    assert_eq!(index.conversation_range(&conversation(3)), None);
}

/// The test vector of `docs/internals/segment-format.md`. A newer zstd may compress it to different
/// bytes, but must decode the documented ones to these entries.
fn documented() -> Vec<Value> {
    let message = |id: u64, sender: &str, client_message_id: &str, body: &str| MessageRecord {
        message_id: MessageId(id),
        sender: UserId::copied(sender).expect("an id"),
        client_message_id: Some(ClientMessageId::copied(client_message_id).expect("an id")),
        at: TimestampMs(1_800_000_000_000),
        countable: true,
        content: text(body),
        changes: None,
        deletes: None,
        is_withheld: false,
        reached: None,
        expires: None,
        reads: None,
        is_unlisted: false,
        changed: None,
        last_message: None,
    };
    let entry = |number, seq, part, value| {
        let seq = Seq(seq);
        (conversation(number), Entry { seq, part, value })
    };
    let mut edited = message(1 << 22, "alice", "m1", "good morning");
    edited.changes = Some(Box::new(MessageChanges {
        edits: 1,
        edited_at: TimestampMs(1_800_000_060_000),
        deleted: None,
        revision: Revision(1),
    }));
    let former = EditRecord {
        until: TimestampMs(1_800_000_060_000),
        content: text("good evening"),
    };
    let answer = message(2 << 22, "bob", "m1", "hello");
    vec![
        entry(1, 7, Part::Message, edited.encoded()),
        entry(1, 7, Part::Edit(1), former.encoded()),
        entry(2, 1, Part::Message, answer.encoded()),
    ]
}

/// Returns an encoded `carillon.v1.Content` with a short text.
fn text(body: &str) -> Bytes {
    let length = body.len() as u8;
    let mut content = vec![0x0a, length];
    content.extend(body.as_bytes());
    content.into()
}

#[test]
fn documented_segment_is_readable() {
    let document = include_str!("../../../../docs/internals/segment-format.md");
    let lines = document
        .lines()
        .filter_map(|line| line.strip_prefix("    "));
    let digits: String = lines.flat_map(str::split_whitespace).collect();
    let byte = |at: usize| u8::from_str_radix(&digits[at..at + 2], 16).expect("two digits");
    let bytes: Vec<u8> = (0..digits.len()).step_by(2).map(byte).collect();
    let expected = documented();
    let written = segment(&expected);
    let hex: Vec<String> = written.iter().map(|byte| format!("{byte:02x}")).collect();
    let advice = format!("a good one is\n{}", hex.join(" "));
    let index = open(&bytes).unwrap_or_else(|damaged| panic!("{damaged}; {advice}"));
    let mut found = Vec::new();
    for place in index.blocks() {
        let stored = &bytes[place.at as usize..][..place.size.bytes as usize];
        let block = Block::read(stored, &place.size).expect("a good block");
        let each = block.each(&mut |id, entry| {
            found.push((ConversationId::parse(id.to_vec()).expect("an id"), entry));
        });
        each.expect("a good block");
    }
    assert_eq!(found, expected, "{advice}");
}
