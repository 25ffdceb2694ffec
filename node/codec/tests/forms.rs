//! Derived forms: they decode to the same value, are compact, and reject all other bytes.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use carillon_codec::{
    Decode, DecodeError, Encode, Reader, Record, check_tags, put_bytes, put_varint, varint_length,
};
use proptest::prelude::*;

#[derive(Clone, Copy, Debug, PartialEq, Decode, Encode)]
enum Size {
    Small = 1,
    Large = 7,
}

#[derive(Clone, Debug, PartialEq, Decode, Encode)]
#[codec(check = Period::check)]
struct Period(u16, u16);

impl Period {
    fn check(&self) -> Result<(), &'static str> {
        if self.0 <= self.1 {
            Ok(())
        } else {
            Err("the period is reversed")
        }
    }
}

#[derive(Clone, Debug, PartialEq, Decode, Encode)]
struct Note {
    is_new: bool,
    size: Size,
    title: Option<String>,
    #[codec(default)]
    counts: BTreeMap<u32, i64>,
    content: Bytes,
    pair: [u64; 2],
}

impl Record for Note {
    const NAME: &'static str = "note";
}

#[derive(Clone, Debug, PartialEq, Decode, Encode)]
enum Change {
    #[codec(tag = 1)]
    Remove,
    #[codec(tag = 2)]
    Write { note: Note, expires: Option<i16> },
    #[codec(tag = 3)]
    All(Vec<Change>),
    #[codec(tag = 4)]
    Undo(Box<Change>),
}

/// The fields of [`Change::Write`], borrowed.
#[derive(Encode)]
struct Write<'a> {
    note: &'a Note,
    expires: Option<i16>,
}

fn encoded(value: &impl Encode) -> Bytes {
    let mut out = BytesMut::new();
    value.write(&mut out);
    out.freeze()
}

fn decoded<T: Decode>(bytes: &[u8]) -> Result<T, DecodeError> {
    Reader::borrowed("test", bytes).read_all()
}

fn any_note() -> impl Strategy<Value = Note> {
    let size = prop_oneof![Just(Size::Small), Just(Size::Large)];
    let counts = prop::collection::btree_map(any::<u32>(), any::<i64>(), 0..4);
    let content = prop::collection::vec(any::<u8>(), 0..300);
    let more = any::<(bool, Option<String>, [u64; 2])>();
    (size, counts, content, more).prop_map(|(size, counts, content, (is_new, title, pair))| Note {
        is_new,
        size,
        title,
        counts,
        content: content.into(),
        pair,
    })
}

fn any_change() -> impl Strategy<Value = Change> {
    let write = (any_note(), any::<Option<i16>>())
        .prop_map(|(note, expires)| Change::Write { note, expires });
    prop_oneof![Just(Change::Remove), write].prop_recursive(3, 16, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Change::All),
            inner.prop_map(|change| Change::Undo(Box::new(change))),
        ]
    })
}

proptest! {
    #[test]
    fn values_round_trip(change in any_change()) {
        let bytes = encoded(&change);
        prop_assert_eq!(decoded(&bytes), Ok(change));
        for end in 0..bytes.len() {
            prop_assert!(decoded::<Change>(&bytes[..end]).is_err(), "truncated at {}", end);
        }
    }

    #[test]
    fn struct_is_encoded_like_variant_without_tag(note in any_note(), expires: Option<i16>) {
        let borrowed = encoded(&Write { note: &note, expires });
        prop_assert_eq!(borrowed, encoded(&Change::Write { note, expires }).slice(1..));
    }

    #[test]
    fn records_round_trip(note in any_note()) {
        let bytes = note.encoded();
        prop_assert_eq!(Note::decode(&bytes), Ok(note.clone()));
        prop_assert_eq!(Note::decode_slice(&bytes), Ok(note.clone()));
        let without_content = Note { content: Bytes::new(), ..note };
        prop_assert_eq!(Note::decode_without_contents(&bytes), Ok(without_content));
    }

    /// Small bytes are frequent, since many of them are valid tags and lengths.
    #[test]
    fn decoders_do_not_panic_on_arbitrary_bytes(
        bytes in prop::collection::vec(prop_oneof![0u8..8, any::<u8>()], 0..80),
    ) {
        let _ = decoded::<Change>(&bytes);
    }

    #[test]
    fn varints_round_trip(unsigned: u64, signed: i64, small in 0u64..300) {
        let mut out = BytesMut::new();
        put_varint(&mut out, unsigned);
        prop_assert_eq!(out.len(), varint_length(unsigned));
        signed.write(&mut out);
        put_varint(&mut out, small);
        let mut reader = Reader::borrowed("numbers", &out);
        prop_assert_eq!(reader.varint(), Ok(unsigned));
        prop_assert_eq!(reader.read::<i64>(), Ok(signed));
        prop_assert_eq!(reader.varint(), Ok(small));
        prop_assert!(reader.finish().is_ok());
    }
}

#[test]
fn varints_support_boundary_values() {
    let boundaries = [1 << 49, (1 << 56) - 1, 1 << 56];
    for value in [0, 127, 128, 16_383, 16_384, u64::MAX]
        .into_iter()
        .chain(boundaries)
    {
        assert_eq!(decoded(&encoded(&value)), Ok(value));
    }
    let overflowing = [0xff; 9].into_iter().chain([0x02]).collect::<Vec<u8>>();
    assert!(decoded::<u64>(&overflowing).is_err());
    assert!(decoded::<u16>(&encoded(&65_536_u64)).is_err());
}

#[test]
fn forms_of_basic_values_are_unchanged() {
    assert_eq!(encoded(&300_u32)[..], [0xac, 0x02]);
    assert_eq!(encoded(&-2_i64)[..], [3]);
    assert_eq!(encoded(&0x0102_u128)[13..], [0, 1, 2]);
    assert_eq!(encoded(&"hi".to_owned())[..], *b"\x02hi");
    assert_eq!(encoded(&vec![Some(7_u8), None])[..], [2, 1, 7, 0]);
    assert_eq!(encoded(&BTreeMap::from([(7_u8, true)]))[..], [1, 7, 1]);
}

#[test]
fn decoded_strings_share_the_buffer() {
    let mut out = BytesMut::new();
    put_bytes(&mut out, b"hello");
    let buffer = out.freeze();
    let taken = Reader::shared("string", &buffer).bytes().expect("decodes");
    assert_eq!(taken.as_ptr(), buffer[1..].as_ptr());
}

#[test]
fn flags_replace_missing_values() {
    let note = Note {
        is_new: true,
        size: Size::Large,
        title: None,
        counts: BTreeMap::new(),
        content: Bytes::new(),
        pair: [2, 3],
    };
    assert_eq!(encoded(&note)[..], [0b001, 7, 0, 2, 3]);
    assert_eq!(note.encoded()[..], [1, 0b001, 7, 0, 2, 3], "with a version");
    let titled = Note {
        title: Some("a".to_owned()),
        ..note
    };
    assert_eq!(encoded(&titled)[..], [0b011, 7, 1, b'a', 0, 2, 3]);
}

#[test]
fn rejects_unknown_and_invalid_values() {
    let why = |error: Option<DecodeError>| error.expect("the bytes are invalid").why;
    assert_eq!(why(decoded::<Size>(&[2]).err()), "unknown variant of Size");
    assert_eq!(why(decoded::<Note>(&[0b1000]).err()), "unknown flag");
    assert_eq!(
        why(decoded::<Period>(&[2, 1]).err()),
        "the period is reversed"
    );
    assert_eq!(decoded(&[1, 1]), Ok(Period(1, 1)));
    // More items than bytes.
    assert!(decoded::<Vec<Size>>(&[0xff, 0xff, 0x7f, 1]).is_err());
}

#[test]
fn recursion_is_limited() {
    for tag_and_count in [&[4][..], &[3, 1]] {
        let deep = tag_and_count.repeat(1 << 20);
        assert!(decoded::<Change>(&deep).is_err());
    }
}

#[test]
#[should_panic(expected = "two variants have the same tag")]
fn duplicate_tags_are_rejected() {
    check_tags(&[1, 2, 1]);
}
