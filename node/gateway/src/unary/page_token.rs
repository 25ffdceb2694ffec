//! Page tokens: the position where the next page starts, as opaque text for callers.
//!
//! A token is lower-case hexadecimal of the version, the kind, the position and a four-byte hash of
//! these. The hash detects tokens of other calls and truncated ones.

pub(crate) mod fuzzing;

use std::collections::BTreeSet;

use bytes::{Buf, BufMut};
use carillon_core::webhooks::EventId;
use carillon_core::{ClientMessageId, ConversationId, Seq, UserId};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use carillon_base::error::{Failure, Reason};

const VERSION: u8 = 1;
const KIND_CONVERSATIONS: u8 = 1;
/// The same as [`KIND_CONVERSATIONS`], but the last row is pinned.
const KIND_PINNED: u8 = 3;
const HASH_BYTES: usize = 4;
/// Maximum length of a token, in characters. The longest one is a [`ChangeToken`] with 1,000 large
/// groups, with two digits per byte.
const TOKEN_CHARACTERS_MAX: usize = 12_288;

/// The row after which `ListConversations` continues.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ConversationsPageToken {
    /// Whether the last row is pinned.
    pub pinned: bool,
    /// The last row's time.
    pub last_at_ms: i64,
    /// The last row.
    pub conversation: ConversationId,
}

impl ConversationsPageToken {
    pub fn token(&self) -> String {
        let mut position = Vec::new();
        position.put_i64(self.last_at_ms);
        position.put_slice(self.conversation.as_bytes());
        let kind = match self.pinned {
            true => KIND_PINNED,
            false => KIND_CONVERSATIONS,
        };
        encode(kind, &position)
    }

    /// Returns `None` for the first page.
    pub fn parse(token: &str) -> Result<Option<Self>, Failure> {
        if token.is_empty() {
            return Ok(None);
        }
        let pinned = decode(KIND_PINNED, token);
        let (pinned, position) = match pinned {
            Some(position) => (true, position),
            None => (
                false,
                decode(KIND_CONVERSATIONS, token).ok_or_else(invalid)?,
            ),
        };
        let mut rest = &*position;
        let last_at_ms = rest.try_get_i64().map_err(|_| invalid())?;
        let conversation = ConversationId::parse(rest.to_vec()).map_err(|_| invalid())?;
        Ok(Some(Self {
            pinned,
            last_at_ms,
            conversation,
        }))
    }
}

/// Lists that are sorted by user id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UserList {
    /// `ListMembers`.
    Members = 2,
    /// `ListReactions`.
    ReactionUsers = 4,
    /// `ListReceipts`.
    Receipts = 5,
    /// `ListContacts`.
    Contacts = 6,
    /// `ListJoinRequests`.
    JoinRequests = 7,
    /// `ListInvitations`.
    Invitations = 14,
}

/// The user after whom such a list continues.
pub(super) struct UserPageToken(pub UserId);

impl UserPageToken {
    pub fn token(&self, list: UserList) -> String {
        encode(list as u8, self.0.as_bytes())
    }

    /// Returns `None` for the first page.
    pub fn parse(list: UserList, token: &str) -> Result<Option<Self>, Failure> {
        if token.is_empty() {
            return Ok(None);
        }
        let position = decode(list as u8, token).ok_or_else(invalid)?;
        Ok(Some(Self(UserId::parse(position).map_err(|_| invalid())?)))
    }
}

const KIND_SCHEDULED: u8 = 8;
const KIND_FEED: u8 = 9;
const KIND_SUPPORT: u8 = 10;

/// The message after which `ListScheduledMessages` continues.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ScheduledMessagesPageToken(pub ClientMessageId);

impl ScheduledMessagesPageToken {
    pub fn token(&self) -> String {
        encode(KIND_SCHEDULED, self.0.as_bytes())
    }

    /// Returns `None` for the first page.
    pub fn parse(token: &str) -> Result<Option<Self>, Failure> {
        if token.is_empty() {
            return Ok(None);
        }
        let position = decode(KIND_SCHEDULED, token).ok_or_else(invalid)?;
        Ok(Some(Self(
            ClientMessageId::parse(position).map_err(|_| invalid())?,
        )))
    }
}

/// The position at which `ListFeed` continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FeedPageToken {
    /// Continue before this message in the large groups; 0 starts at the newest.
    pub message_id: u64,
    /// Continue before this entry in the inbox; 0 if none is left or the feed has no inbox.
    pub inbox_seq: u64,
}

impl FeedPageToken {
    pub fn token(self) -> String {
        let mut position = Vec::new();
        position.put_u64(self.message_id);
        position.put_u64(self.inbox_seq);
        encode(KIND_FEED, &position)
    }

    /// Returns `None` for the first page.
    pub fn parse(token: &str) -> Result<Option<Self>, Failure> {
        if token.is_empty() {
            return Ok(None);
        }
        let position = decode(KIND_FEED, token).ok_or_else(invalid)?;
        let position: [u8; 16] = position.try_into().map_err(|_| invalid())?;
        let mut position = position.as_slice();
        Ok(Some(Self {
            message_id: position.get_u64(),
            inbox_seq: position.get_u64(),
        }))
    }
}

/// The customer after whom `ListSupportConversations` continues.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SupportPageToken {
    /// When the conversation got its current state, in milliseconds.
    pub since_ms: i64,
    /// The customer.
    pub customer: UserId,
}

impl SupportPageToken {
    pub fn token(&self) -> String {
        let mut position = Vec::new();
        position.put_i64(self.since_ms);
        position.put_slice(self.customer.as_bytes());
        encode(KIND_SUPPORT, &position)
    }

    /// Returns `None` for the first page.
    pub fn parse(token: &str) -> Result<Option<Self>, Failure> {
        if token.is_empty() {
            return Ok(None);
        }
        let position = decode(KIND_SUPPORT, token).ok_or_else(invalid)?;
        let mut rest = &*position;
        let since_ms = rest.try_get_i64().map_err(|_| invalid())?;
        let customer = UserId::parse(rest.to_vec()).map_err(|_| invalid())?;
        Ok(Some(Self { since_ms, customer }))
    }
}

const KIND_PINS: u8 = 11;

/// The message after which `ListPins` continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PinsPageToken(pub Seq);

impl PinsPageToken {
    pub fn token(self) -> String {
        encode(KIND_PINS, &self.0.0.to_be_bytes())
    }

    /// Returns `None` for the first page.
    pub fn parse(token: &str) -> Result<Option<Self>, Failure> {
        if token.is_empty() {
            return Ok(None);
        }
        let position = decode(KIND_PINS, token).ok_or_else(invalid)?;
        let position: [u8; 8] = position.try_into().map_err(|_| invalid())?;
        Ok(Some(Self(Seq(u64::from_be_bytes(position)))))
    }
}

const KIND_CONVERSATION_MATCHES: u8 = 12;

/// The match after which `SearchConversations` continues. Matches are sorted by these fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ConversationMatchesPageToken {
    /// The name to show, in lower case.
    pub name: String,
    /// The conversation.
    pub conversation_id: String,
}

impl ConversationMatchesPageToken {
    pub fn token(&self) -> String {
        let mut position = Vec::new();
        // Ids have no line breaks.
        position.put_slice(self.conversation_id.as_bytes());
        position.put_u8(b'\n');
        position.put_slice(self.name.as_bytes());
        encode(KIND_CONVERSATION_MATCHES, &position)
    }

    /// Returns `None` for the first page.
    pub fn parse(token: &str) -> Result<Option<Self>, Failure> {
        if token.is_empty() {
            return Ok(None);
        }
        let position = decode(KIND_CONVERSATION_MATCHES, token).ok_or_else(invalid)?;
        let position = String::from_utf8(position).map_err(|_| invalid())?;
        let (conversation_id, name) = position.split_once('\n').ok_or_else(invalid)?;
        Ok(Some(Self {
            name: name.to_owned(),
            conversation_id: conversation_id.to_owned(),
        }))
    }
}

const KIND_DEAD_LETTERS: u8 = 13;

/// The event after which `ListDeadLetters` continues.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DeadLettersPageToken {
    /// When the backend rejected the event, in milliseconds.
    pub at_ms: i64,
    /// The event.
    pub event: EventId,
}

impl DeadLettersPageToken {
    pub fn token(&self) -> String {
        let mut position = Vec::new();
        position.put_i64(self.at_ms);
        position.put_slice(self.event.to_string().as_bytes());
        encode(KIND_DEAD_LETTERS, &position)
    }

    /// Returns `None` for the first page.
    pub fn parse(token: &str) -> Result<Option<Self>, Failure> {
        if token.is_empty() {
            return Ok(None);
        }
        let position = decode(KIND_DEAD_LETTERS, token).ok_or_else(invalid)?;
        let mut rest = &*position;
        let at_ms = rest.try_get_i64().map_err(|_| invalid())?;
        let event = std::str::from_utf8(rest).ok().and_then(EventId::parse);
        let event = event.ok_or_else(invalid)?;
        Ok(Some(Self { at_ms, event }))
    }
}

pub(crate) fn invalid() -> Failure {
    let message = "the page token is not from this call; start again without a page token";
    Failure::new(Reason::InvalidPageToken, message)
}

fn hash(bytes: &[u8]) -> [u8; HASH_BYTES] {
    (xxh3_64(bytes) as u32).to_be_bytes()
}

/// The orders of `ListMessages`. Each has its own kind of token, with a seq or a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MessageOrder {
    NewestFirst = 20,
    OldestFirst = 21,
    Changes = 22,
    Seqs = 23,
}

impl MessageOrder {
    pub fn token(self, position: u64) -> String {
        encode(self as u8, &position.to_be_bytes())
    }

    /// Returns `None` for the first page.
    pub fn parse(self, token: &str) -> Result<Option<u64>, Failure> {
        if token.is_empty() {
            return Ok(None);
        }
        let position = decode(self as u8, token).and_then(|bytes| bytes.try_into().ok());
        Ok(Some(u64::from_be_bytes(position.ok_or_else(invalid)?)))
    }
}

const KIND_CHANGES: u8 = 24;
/// With 1,000 large groups, a change is missed with a probability of 10^-9.
const FINGERPRINT_BYTES: usize = 5;

/// The state of a conversation list, after which `changed_after` returns the changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ChangeToken {
    /// The end of the inbox.
    pub inbox_head: u64,
    /// The ends of the large groups, whose entries are in no inbox.
    ends: BTreeSet<[u8; FINGERPRINT_BYTES]>,
}

impl ChangeToken {
    /// The token of an inbox, and of large groups with their last entries.
    pub fn new<'a>(inbox_head: u64, groups: impl Iterator<Item = (&'a str, u64)>) -> Self {
        Self {
            inbox_head,
            ends: groups
                .map(|(group, last_seq)| fingerprint(group, last_seq))
                .collect(),
        }
    }

    /// Whether a large group ended with this entry.
    pub fn contains(&self, group: &str, last_seq: u64) -> bool {
        self.ends.contains(&fingerprint(group, last_seq))
    }

    pub fn token(&self) -> String {
        let mut position = self.inbox_head.to_be_bytes().to_vec();
        position.extend(self.ends.iter().flatten());
        encode(KIND_CHANGES, &position)
    }

    pub fn parse(token: &str) -> Result<Self, Failure> {
        let position = decode(KIND_CHANGES, token).ok_or_else(invalid)?;
        let (head, ends) = position.split_first_chunk().ok_or_else(invalid)?;
        Ok(Self {
            inbox_head: u64::from_be_bytes(*head),
            ends: ends.as_chunks().0.iter().copied().collect(),
        })
    }
}

fn fingerprint(group: &str, last_seq: u64) -> [u8; FINGERPRINT_BYTES] {
    let hash = xxh3_64_with_seed(group.as_bytes(), last_seq).to_le_bytes();
    std::array::from_fn(|index| hash[index])
}

fn encode(kind: u8, position: &[u8]) -> String {
    let mut bytes = vec![VERSION, kind];
    bytes.put_slice(position);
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
    let bytes: Vec<u8> = token
        .as_bytes()
        .chunks_exact(2)
        .map(|pair| Some(digit(pair[0])? << 4 | digit(pair[1])?))
        .collect::<Option<_>>()?;
    let (rest, end) = bytes.split_last_chunk::<HASH_BYTES>()?;
    if *end != hash(rest) {
        return None;
    }
    let position = rest.strip_prefix(&[VERSION, kind])?;
    Some(position.to_vec())
}

#[cfg(test)]
mod tests {
    use rand::{Rng, SeedableRng};

    use super::*;

    fn conversations(last_at_ms: i64, id: &str) -> ConversationsPageToken {
        ConversationsPageToken {
            pinned: last_at_ms % 2 != 0,
            last_at_ms,
            conversation: ConversationId::copied(id).expect("an id"),
        }
    }

    #[test]
    fn page_tokens_round_trip() {
        let longest = format!("direct:{},{}", "a".repeat(128), "b".repeat(128));
        for after in [
            conversations(0, "g"),
            conversations(-1, "g1"),
            conversations(i64::MAX, &longest),
        ] {
            assert_eq!(
                ConversationsPageToken::parse(&after.token()),
                Ok(Some(after))
            );
        }
        let alice = UserId::copied("alice").expect("an id");
        let token = UserPageToken(alice.clone()).token(UserList::Members);
        let parsed = UserPageToken::parse(UserList::Members, &token).expect("valid");
        assert!(UserPageToken::parse(UserList::Receipts, &token).is_err());
        assert_eq!(parsed.expect("not the first page").0, alice);
        assert_eq!(ConversationsPageToken::parse(""), Ok(None));
        let after = ScheduledMessagesPageToken(ClientMessageId::copied("m1").expect("an id"));
        assert_eq!(
            ScheduledMessagesPageToken::parse(&after.token()),
            Ok(Some(after))
        );
        let longest = EventId::parse(&format!("message_created/{longest}/{}", u64::MAX));
        let after = DeadLettersPageToken {
            at_ms: i64::MAX,
            event: longest.expect("an event"),
        };
        assert_eq!(DeadLettersPageToken::parse(&after.token()), Ok(Some(after)));
        let before = FeedPageToken {
            message_id: u64::MAX,
            inbox_seq: 1,
        };
        assert_eq!(FeedPageToken::parse(&before.token()), Ok(Some(before)));
        assert!(ScheduledMessagesPageToken::parse(&before.token()).is_err());
        let after = PinsPageToken(Seq(u64::MAX));
        assert_eq!(PinsPageToken::parse(&after.token()), Ok(Some(after)));
        let after = ConversationMatchesPageToken {
            name: "\u{2c65}".repeat(128),
            conversation_id: format!("direct:{},{}", "a".repeat(128), "b".repeat(128)),
        };
        assert_eq!(
            ConversationMatchesPageToken::parse(&after.token()),
            Ok(Some(after))
        );
    }

    #[test]
    fn rejects_damaged_tokens_and_tokens_of_other_calls() {
        let token = conversations(5, "g1").token();
        let member =
            UserPageToken(UserId::copied("alice").expect("an id")).token(UserList::Members);
        let cut = &token[..token.len() - 2];
        let upper = token.to_uppercase();
        let changed = format!("{}0", &token[..token.len() - 1]);
        let changed = if changed == token {
            format!("{}1", &token[..token.len() - 1])
        } else {
            changed
        };
        for bad in [
            cut,
            &member,
            &changed,
            &upper,
            "x",
            "zz",
            "00",
            &"0".repeat(10_000),
        ] {
            let failure = ConversationsPageToken::parse(bad).expect_err(bad);
            assert_eq!(failure.reason, Reason::InvalidPageToken);
        }
        assert!(UserPageToken::parse(UserList::Members, &token).is_err());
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
                assert!(ConversationsPageToken::parse(&text).is_err(), "{text}");
                assert!(
                    UserPageToken::parse(UserList::Members, &text).is_err(),
                    "{text}"
                );
            }
        }
    }
}
