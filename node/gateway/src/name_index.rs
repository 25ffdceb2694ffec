//! Searches the name index of all shards, in the order of its keys.
//!
//! The index has a key for each word of the name of a user or a public group. Each key begins with
//! a slot, one of the 4,096 hash values of ids. So matches are spread over all shards, and their
//! order says nothing about relevance. A search walks the slots in order until its page is full.
//! The calls that search users, members and groups use it.
//!
//! Has no state.

use bytes::Bytes;
use carillon_api::error::Failure;
use carillon_api::limits::PAGE_BYTES_MAX;
use carillon_codec::{Decode, Encode};
use carillon_core::keys::{KEY_BYTES_MAX, slot_of};
use carillon_core::names::{NameQuery, NameRank};
use carillon_core::{SLOTS, Slot, SlotRange};
use carillon_routing::query::{self, NameHit, NameIndex, NameSearch};
use tokio::time::Instant;

use crate::Gateway;
use crate::admission::work::{self, SEEK_PRICE};

/// The numbers of slots that a search asks at a time. A frequent name fills its page in the first
/// round, and a rare one needs only three rounds.
/// The last number must be `SLOTS`: after the last round, the search reports the end of the index.
const ROUND_SLOTS: [u16; 3] = [64, 512, SLOTS];

/// The key after which a search continues. It begins with a slot.
#[derive(Debug, Clone, PartialEq, Eq, Decode, Encode)]
#[codec(check = NamePosition::check)]
pub(crate) struct NamePosition(Bytes);

impl Default for NamePosition {
    fn default() -> Self {
        // The two bytes of slot 0, which precede all keys.
        Self(Bytes::from_static(&[0, 0]))
    }
}

impl NamePosition {
    /// A position comes from a client's page token, so decoding checks it.
    fn check(&self) -> Result<(), &'static str> {
        match slot_of(&self.0) {
            Some(slot) if slot.0 < SLOTS && self.0.len() <= KEY_BYTES_MAX => Ok(()),
            _ => Err("the position is no key"),
        }
    }
}

/// Where a search continues whose first page has the whole names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Decode, Encode)]
pub(crate) struct RankedPosition {
    /// The key after which the other hits continue.
    after: NamePosition,
    /// The first page had all whole names up to this key.
    whole_through: NamePosition,
}

/// Where a search continues that reads the members of a conversation.
#[derive(Debug, PartialEq, Eq, Decode, Encode)]
pub(crate) struct MemberPosition {
    /// The rank and the id of the last result.
    pub last: (u8, String),
    /// The token of the page of members that has it.
    pub members_token: String,
}

/// The name of the user or the group that a hit has found.
fn name_of(hit: &NameHit) -> &str {
    let profile = hit.user.as_ref().and_then(|user| user.profile.as_ref());
    match (profile, &hit.group) {
        (Some(profile), _) => &profile.name,
        (None, Some(group)) => &group.name,
        (None, None) => "",
    }
}

/// The position after the last hit; without hits, the start of the index.
fn position_after(hits: &[NameHit]) -> NamePosition {
    let after = |hit: &NameHit| NamePosition(hit.key.clone());
    hits.last().map_or_else(NamePosition::default, after)
}

impl Gateway {
    /// Like [`Gateway::search_name_index`], but the best hits of a page come first.
    ///
    /// The first page also has the hits of later slots whose whole name is the query. Otherwise a
    /// user named Jo would be hard to find: each query that matches Jo matches all Johns, too.
    pub(crate) async fn search_names_by_rank(
        &self,
        search: &NameSearch,
        position: Option<RankedPosition>,
        limit: usize,
        deadline: Instant,
    ) -> Result<(Vec<NameHit>, Option<RankedPosition>), Failure> {
        let query = NameQuery::new(&search.query);
        let is_whole = |hit: &NameHit| query.rank(name_of(hit)) == NameRank::WholeName;

        // Only the first page looks ahead. A query that is not specific, such as one letter, does
        // not.
        let seeks_whole_names = position.is_none() && limit > 0 && query.is_specific();
        let RankedPosition {
            after,
            mut whole_through,
        } = position.unwrap_or_default();

        let (mut hits, mut next) = self
            .search_name_index(search, after, limit, deadline)
            .await?;

        // The first page has already returned the whole names through `whole_through`.
        hits.retain(|hit| hit.key > whole_through.0 || !is_whole(hit));

        let mut later = Vec::new();
        if seeks_whole_names && let Some(rest) = next.clone() {
            let search = NameSearch {
                only_whole_names: true,
                ..search.clone()
            };
            later = self
                .search_name_index(&search, rest, limit, deadline)
                .await?
                .0;
        }

        // Whole names take the places of other hits, which move to the next page. So that page
        // starts after the last other hit that stays, or from the start if none does.
        // `whole_through` keeps it from repeating the whole names.
        if !later.is_empty() {
            let (mut whole, mut others): (Vec<_>, Vec<_>) = hits.into_iter().partition(is_whole);
            whole.append(&mut later);
            whole.truncate(limit);
            others.truncate(limit - whole.len());
            whole_through = position_after(&whole);
            next = Some(position_after(&others));
            whole.append(&mut others);
            hits = whole;
        }

        hits.sort_by_cached_key(|hit| query.rank(name_of(hit)));
        let next = next.map(|after| RankedPosition {
            after,
            whole_through,
        });
        Ok((hits, next))
    }

    /// Returns at most `limit` hits after a position, and the position of the next page.
    pub(crate) async fn search_name_index(
        &self,
        search: &NameSearch,
        mut position: NamePosition,
        limit: usize,
        deadline: Instant,
    ) -> Result<(Vec<NameHit>, Option<NamePosition>), Failure> {
        let (mut hits, mut bytes) = (Vec::new(), 0);
        let mut start = slot_of(&position.0).map_or(0, |slot| slot.0);

        // If users are searchable by default, each slot has two lists: those who have agreed, and
        // those who have not chosen. The caller pays for one seek in each list and slot.
        let has_two_lists = search.index == NameIndex::Profiles { by_default: true };
        let lists = 1 + usize::from(has_two_lists);

        for count in ROUND_SLOTS {
            let end = SLOTS.min(start + count);
            let slots = SlotRange {
                first: Slot(start),
                last: Slot(end - 1),
            };
            work::add(work::price(SEEK_PRICE, lists * usize::from(end - start)));

            // One more hit tells whether there is a next page.
            let (after, wanted) = (position.0.clone(), limit - hits.len() + 1);
            let ask = |slots| {
                let query = query::Names {
                    slots,
                    search: search.clone(),
                    after: after.clone(),
                    limit: wanted,
                };
                self.query(query, deadline)
            };

            // The shards are asked together, and their pages come in the order of the slots. So
            // `position` only grows.
            for page in self.router.ask_range(slots, deadline, ask).await? {
                for hit in page.items {
                    bytes += hit.bytes();
                    let is_too_large = bytes > PAGE_BYTES_MAX as usize && !hits.is_empty();
                    if hits.len() == limit || is_too_large {
                        return Ok((hits, Some(position)));
                    }
                    position = NamePosition(hit.key.clone());
                    hits.push(hit);
                }

                // This shard has stopped early. Hits of later shards would skip its rest, so the
                // page ends here, even if it is short.
                if let Some(key) = page.next {
                    return Ok((hits, Some(NamePosition(key))));
                }
            }

            if end == SLOTS {
                break;
            }
            start = end;
        }
        Ok((hits, None))
    }
}
