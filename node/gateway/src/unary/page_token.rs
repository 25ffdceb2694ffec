//! The page tokens of the lists that the gateway puts together. The lists of one shard have theirs
//! in `queries!`.
//!
//! A token has the number of its list, and the encoded position after which the list continues. A
//! list rejects the tokens of all others. So each number must be unique, also among those in
//! `queries!`, and must not change while clients hold tokens.

pub(crate) mod fuzzing;

use std::collections::BTreeSet;

use bytes::{BufMut as _, BytesMut};
use carillon_api::pages::PageToken;
use carillon_codec::{Decode, DecodeError, Encode, Reader};
use carillon_core::read::RowCursor;
use carillon_core::records::TenantPosition;
use carillon_core::tenants::TenantId;
use carillon_core::webhooks::EventId;
use carillon_core::{ConversationId, SLOTS, TimestampMs};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::name_index::{MemberPosition, NamePosition, RankedPosition};

pub(super) const CONVERSATIONS: PageToken<RowCursor> = PageToken::new(1);
pub(super) const FEED: PageToken<FeedPosition> = PageToken::new(9);
pub(super) const CONVERSATION_MATCHES: PageToken<MatchPosition> = PageToken::new(12);
/// The key is the time at which the backend rejected an event, and the event.
pub(crate) const DEAD_LETTERS: PageToken<(TimestampMs, EventId)> = PageToken::new(13);
pub(super) const CHANGES: PageToken<ChangeToken> = PageToken::new(24);

/// The searches in the name index. `MEMBERS_BY_NAME` is that among the members of a large group.
pub(super) const PROFILES: PageToken<RankedPosition> = PageToken::new(94);
pub(super) const MEMBERS_BY_NAME: PageToken<RankedPosition> = PageToken::new(95);
pub(super) const PUBLIC_GROUPS: PageToken<RankedPosition> = PageToken::new(96);
pub(crate) const ACCOUNTS: PageToken<NamePosition> = PageToken::new(97);
/// The search among the members of a small group, which continues after the rank of its last match.
pub(super) const MEMBERS_BY_RANK: PageToken<MemberPosition> = PageToken::new(98);

/// The lists of tenants, of a tenant's users, and of its conversations.
pub(crate) const TENANTS: PageToken<TenantId> = PageToken::new(83);
pub(crate) const TENANT_USERS: PageToken<TenantPosition> = PageToken::new(84);
pub(crate) const TENANT_CONVERSATIONS: PageToken<TenantPosition> = PageToken::new(85);

/// The key is the number of a report.
pub(crate) const REPORTS: PageToken<u64> = PageToken::new(72);
/// The two directions of `ReadMessages`. The key is a seq.
pub(crate) const READ_BACKWARD: PageToken<u64> = PageToken::new(73);
pub(crate) const READ_FORWARD: PageToken<u64> = PageToken::new(74);
pub(crate) const DELETION: PageToken<DeletionPosition> = PageToken::new(75);

/// The position at which the deletion of a sender's messages continues. The deletion visits the
/// conversations of each slot (hash range of ids), and then the *rows*, the sender's own list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Decode, Encode)]
#[codec(check = DeletionPosition::check)]
pub(crate) struct DeletionPosition {
    /// The slot from which conversations are listed, or [`Self::ROWS`].
    pub list: u16,
    /// The last conversation of that list that was begun.
    pub conversation: Option<ConversationId>,
    /// Its scan for messages continues before this seq; 0: it has ended.
    pub messages_before: u64,
    /// The same for reactions.
    pub reactions_before: u64,
}

impl DeletionPosition {
    /// The list of the sender's rows, which follows the last slot.
    pub const ROWS: u16 = SLOTS;
    /// In the deletion in one conversation: the list of its threads, which follows it.
    /// Such a deletion has no list of rows, so the two can share a number.
    pub const THREADS: u16 = SLOTS;

    fn check(&self) -> Result<(), &'static str> {
        if self.list <= Self::ROWS {
            Ok(())
        } else {
            Err("the list does not exist")
        }
    }

    /// The position at the newest message of a conversation.
    pub fn begin(list: u16, conversation: ConversationId) -> Self {
        Self {
            list,
            conversation: Some(conversation),
            messages_before: u64::MAX,
            reactions_before: u64::MAX,
        }
    }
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
    pub fn token(self) -> PageToken<u64> {
        PageToken::new(self as u8)
    }
}

/// The position at which `ListFeed` continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Decode, Encode)]
pub(super) struct FeedPosition {
    /// Continue before this message in the large groups; 0 starts at the newest.
    pub message_id: u64,
    /// Continue before this entry in the inbox; 0 if none is left or the feed has no inbox.
    pub inbox_seq: u64,
}

/// The match after which `SearchConversations` continues. Matches are sorted by these fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Decode, Encode)]
pub(super) struct MatchPosition {
    /// The name to show, in lower case.
    pub name: String,
    /// The conversation.
    pub conversation_id: String,
}

/// Size of the hash of a large group and its last `seq`. With 1,000 large groups, a change is
/// missed with a probability of 10^-9.
const FINGERPRINT_BYTES: usize = 5;
/// Maximum number of large groups in a token. Further ones always count as changed.
/// `TOKEN_CHARACTERS_MAX` in `carillon_api::pages` is sized for this number, so raise both
/// together.
const FINGERPRINTS_MAX: usize = 2_500;

/// The state of a conversation list, after which `changed_after` returns the changes.
///
/// A *fingerprint* is a hash of a large group's id and last `seq`, which keeps the token short. A
/// group has changed if its current fingerprint is not in the token.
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
                .take(FINGERPRINTS_MAX)
                .map(|(group, last_seq)| fingerprint(group, last_seq))
                .collect(),
        }
    }

    /// Whether a large group ended with this entry.
    pub fn contains(&self, group: &str, last_seq: u64) -> bool {
        self.ends.contains(&fingerprint(group, last_seq))
    }
}

// A derived form would make each byte of a fingerprint a varint, and the token half as long again.
impl Encode for ChangeToken {
    fn write(&self, out: &mut BytesMut) {
        out.put_u64(self.inbox_head);
        out.extend(self.ends.iter().flatten());
    }
}

impl Decode for ChangeToken {
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let inbox_head = u64::from_be_bytes(reader.array()?);
        // An incomplete fingerprint is ignored. A missing one only makes its group count as
        // changed.
        let (ends, _) = reader.take(reader.remaining())?.as_chunks();
        Ok(Self {
            inbox_head,
            ends: ends.iter().copied().collect(),
        })
    }
}

fn fingerprint(group: &str, last_seq: u64) -> [u8; FINGERPRINT_BYTES] {
    let hash = xxh3_64_with_seed(group.as_bytes(), last_seq).to_le_bytes();
    std::array::from_fn(|index| hash[index])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_round_trip<K: Decode + Encode + std::fmt::Debug + PartialEq>(
        list: PageToken<K>,
        key: K,
    ) {
        assert_eq!(list.parse(&list.after(Some(&key))), Ok(Some(key)));
    }

    #[test]
    fn page_tokens_round_trip() {
        let longest = format!("direct:{},{}", "a".repeat(128), "b".repeat(128));
        for (last_at_ms, id) in [(0, "g"), (-1, "g1"), (i64::MAX, &longest)] {
            let position = RowCursor {
                pinned: last_at_ms % 2 != 0,
                last_at: TimestampMs(last_at_ms),
                conversation: ConversationId::copied(id).expect("an id"),
            };
            assert_round_trip(CONVERSATIONS, position);
        }
        let position = FeedPosition {
            message_id: u64::MAX,
            inbox_seq: 1,
        };
        assert_round_trip(FEED, position);
        let position = MatchPosition {
            name: "\u{2c65}".repeat(128),
            conversation_id: longest,
        };
        assert_round_trip(CONVERSATION_MATCHES, position);
        let groups = (0..5_000).map(|last_seq| ("g1", last_seq));
        assert_round_trip(CHANGES, ChangeToken::new(7, groups));
    }
}
