//! Pages of lists: their sizes, and the tokens with which callers continue a list.
//!
//! A token is lower-case hexadecimal of the version, the list's kind, the binary form of the last key
//! of a page, and a four-byte hash of these. The hash detects tokens of other calls and truncated
//! ones.

use std::marker::PhantomData;

use bytes::{BufMut as _, BytesMut};
use carillon_codec::{Decode, Encode, Reader};
use carillon_core::UserId;
use xxhash_rust::xxh3::xxh3_64;

use crate::error::{Failure, Reason};
use crate::limits::{PAGE_ENTRIES_DEFAULT, PAGE_ENTRIES_MAX};

const VERSION: u8 = 1;
const HASH_BYTES: usize = 4;
/// Maximum length of a token, in characters. The longest one is the token for changes of the
/// conversation list, of a user with 2,500 large groups.
const TOKEN_CHARACTERS_MAX: usize = 25_600;

/// The tokens of `ListReceipts`, which the gateway checks and the shard creates.
pub const RECEIPTS: PageToken<UserId> = PageToken::new(5);
/// The tokens of `InspectConversation`, which the gateway checks and the shard creates.
pub const INSPECTED_MEMBERS: PageToken<UserId> = PageToken::new(119);

/// The maximum number of entries on a page: `default` for 0, and never more than
/// [`PAGE_ENTRIES_MAX`].
pub fn page_entries(requested: u32, default: u32) -> u32 {
    match requested {
        0 => default,
        requested => requested.min(PAGE_ENTRIES_MAX),
    }
}

/// The error for a token that the call has not returned.
pub fn invalid_page_token() -> Failure {
    let message = "the page token is not from this call; start again without a page token";
    Failure::new(Reason::InvalidPageToken, message)
}

/// The page that a caller requests.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct PageRequest<K> {
    /// The last key of the previous page; `None` for the first page.
    pub after: Option<K>,
    /// Maximum number of entries.
    pub limit: usize,
}

/// The page token of one list, which is sorted by keys of type `K`.
pub struct PageToken<K> {
    kind: u8,
    key: PhantomData<K>,
}

impl<K: Decode + Encode> PageToken<K> {
    /// Creates the token of a list. Each list has its own `kind`. Kinds from 100 belong to the
    /// reads of one shard, and are their tags in the macro `queries!` of `carillon_routing`.
    /// Most lower kinds are in `unary/page_token.rs` of the gateway. Two lists with the same kind
    /// would accept each other's tokens.
    pub const fn new(kind: u8) -> Self {
        Self {
            kind,
            key: PhantomData,
        }
    }

    /// The token of the page after `last`. Without a key it is empty, which ends the list.
    pub fn after(&self, last: Option<&K>) -> String {
        last.map_or_else(String::new, |last| {
            let mut key = BytesMut::new();
            last.write(&mut key);
            encode(self.kind, &key)
        })
    }

    /// The key in a token; `None` for the first page.
    ///
    /// # Errors
    /// INVALID_PAGE_TOKEN when the token is damaged or belongs to another list.
    pub fn parse(&self, token: &str) -> Result<Option<K>, Failure> {
        if token.is_empty() {
            return Ok(None);
        }
        let key = decode(self.kind, token).ok_or_else(invalid_page_token)?;
        // The hash has no secret, so a caller may have forged the key. Its ids must be checked.
        let reader = Reader::borrowed("page token", &key).checking_ids();
        reader
            .read_all()
            .map(Some)
            .map_err(|_| invalid_page_token())
    }

    /// The page for a request's `page_size` and `page_token`.
    ///
    /// # Errors
    /// The same as [`PageToken::parse`].
    pub fn page(&self, page_size: u32, token: &str) -> Result<PageRequest<K>, Failure> {
        Ok(PageRequest {
            after: self.parse(token)?,
            limit: page_entries(page_size, PAGE_ENTRIES_DEFAULT) as usize,
        })
    }
}

fn hash(bytes: &[u8]) -> [u8; HASH_BYTES] {
    (xxh3_64(bytes) as u32).to_be_bytes()
}

/// Returns a token with the right hash for any bytes. Lists use [`PageToken::after`].
pub fn encode(kind: u8, key: &[u8]) -> String {
    let mut bytes = vec![VERSION, kind];
    bytes.put_slice(key);
    bytes.put_slice(&hash(&bytes));
    bytes
        .iter()
        .fold(String::with_capacity(bytes.len() * 2), |mut text, byte| {
            for digit in [byte >> 4, byte & 0xf] {
                text.push(char::from(b"0123456789abcdef"[usize::from(digit)]));
            }
            text
        })
}

fn decode(kind: u8, token: &str) -> Option<Vec<u8>> {
    if token.len() > TOKEN_CHARACTERS_MAX || !token.len().is_multiple_of(2) {
        return None;
    }
    let digit = |byte: u8| match byte {
        b'0'..=b'9' => Some(byte - b'0'),
        b'a'..=b'f' => Some(byte - b'a' + 10),
        _ => None,
    };
    let (pairs, _) = token.as_bytes().as_chunks();
    let bytes: Vec<u8> = pairs
        .iter()
        .map(|&[high, low]| Some(digit(high)? << 4 | digit(low)?))
        .collect::<Option<_>>()?;
    let (rest, end) = bytes.split_last_chunk::<HASH_BYTES>()?;
    if *end != hash(rest) {
        return None;
    }
    let key = rest.strip_prefix(&[VERSION, kind])?;
    Some(key.to_vec())
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use carillon_core::webhooks::EventId;
    use carillon_core::{ClientMessageId, TimestampMs};
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn alice() -> UserId {
        UserId::copied("alice").expect("an id")
    }

    fn assert_round_trip<K: Decode + Encode + Debug + PartialEq>(key: K) {
        let list = PageToken::new(1);
        assert_eq!(list.parse(&list.after(Some(&key))), Ok(Some(key)));
        assert_eq!(list.parse(&list.after(None)), Ok(None));
    }

    #[test]
    fn larger_page_sizes_are_cut() {
        assert_eq!(page_entries(0, 50), 50);
        assert_eq!(page_entries(500, 50), 500);
        assert_eq!(page_entries(501, 50), 500);
    }

    #[test]
    fn page_tokens_round_trip() {
        assert_round_trip(alice());
        assert_round_trip(ClientMessageId::copied("m1").expect("an id"));
        assert_round_trip(u64::MAX);
        assert_round_trip((TimestampMs(-1), alice()));
        let longest = format!("direct:{},{}", "a".repeat(128), "b".repeat(128));
        let event = EventId::parse(&format!("message_created/{longest}/{}", u64::MAX));
        assert_round_trip((TimestampMs(i64::MAX), event.expect("an event")));
    }

    #[test]
    fn rejects_damaged_tokens_and_tokens_of_other_calls() {
        let token = RECEIPTS.after(Some(&alice()));
        let (start, last_digit) = token.split_at(token.len() - 1);
        let changed = format!("{start}{}", if last_digit == "0" { 1 } else { 0 });
        for bad in [
            &token[..token.len() - 2],
            &PageToken::new(RECEIPTS.kind + 1).after(Some(&alice())),
            &encode(RECEIPTS.kind, b"\x05no id"),
            &changed,
            &token.to_uppercase(),
            "x",
            "zz",
            "00",
            &"0".repeat(10_000),
        ] {
            let failure = RECEIPTS.parse(bad).expect_err(bad);
            assert_eq!(failure.reason, Reason::InvalidPageToken);
        }
    }

    #[test]
    fn rejects_random_tokens() {
        let seed = std::env::var("CARILLON_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
        println!("seed {seed}");
        let mut rng = rand::rngs::StdRng::seed_from_u64(seed);
        for _ in 0..2_000 {
            let length = rng.random_range(1..64);
            let hex: String = (0..length)
                .map(|_| char::from(b"0123456789abcdef"[rng.random_range(0..16)]))
                .collect();
            let any: String = (0..length).map(|_| rng.random::<char>()).collect();
            for text in [hex, any] {
                assert!(RECEIPTS.parse(&text).is_err(), "{text}");
            }
        }
    }
}
