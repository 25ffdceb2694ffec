//! Searches the name index of all shards, in the order of its keys.
//!
//! Has no state.

use bytes::{BufMut as _, Bytes};
use carillon_base::error::Failure;
use carillon_base::limits::PAGE_BYTES_MAX;
use carillon_base::pages::PageKey;
use carillon_core::keys::{KEY_BYTES_MAX, slot_of};
use carillon_core::{SLOTS, Slot};
use carillon_proto::internal::{NameHit, NameIndexQuery, NameSearch};
use prost::Message as _;
use tokio::time::Instant;

use crate::Gateway;
use crate::admission::work::{self, SEEK_PRICE};

/// The numbers of slots that a search asks at a time. A frequent name fills its page in the first
/// round, and a rare one needs only three rounds.
const ROUND_SLOTS: [u16; 3] = [64, 512, SLOTS];

/// The key after which a search continues. It begins with a slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NamePosition(Bytes);

impl Default for NamePosition {
    fn default() -> Self {
        Self(Bytes::from_static(&[0, 0]))
    }
}

impl PageKey for NamePosition {
    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.put_slice(&self.0);
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let is_valid = slot_of(bytes)?.0 < SLOTS && bytes.len() <= KEY_BYTES_MAX;
        is_valid.then(|| Self(Bytes::copy_from_slice(bytes)))
    }
}

impl Gateway {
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
        for count in ROUND_SLOTS {
            let end = SLOTS.min(start + count);
            let slots: Vec<Slot> = (start..end).map(Slot).collect();
            work::add(work::price(SEEK_PRICE, slots.len()));
            // One more hit tells whether there is a next page.
            let (after, wanted) = (position.0.clone(), limit - hits.len() + 1);
            let ask = |first: Slot, slots: Vec<Slot>| {
                let query = NameIndexQuery {
                    search: Some(search.clone()),
                    first_slot: first.0.into(),
                    last_slot: slots.last().unwrap_or(&first).0.into(),
                    after: after.clone(),
                    limit: u32::try_from(wanted).unwrap_or(u32::MAX),
                };
                self.query(first, query, deadline)
            };
            let answers = self.router.ask_shards(&slots, |slot| *slot, deadline, ask);
            let mut answers = answers.await?;
            answers.sort_by_key(|(positions, _)| positions.first().copied());
            for (_, answer) in answers {
                for hit in answer.hits {
                    bytes += hit.encoded_len();
                    let is_too_large = bytes > PAGE_BYTES_MAX as usize && !hits.is_empty();
                    if hits.len() == limit || is_too_large {
                        return Ok((hits, Some(position)));
                    }
                    position = NamePosition(hit.key.clone());
                    hits.push(hit);
                }
                if !answer.stopped_at.is_empty() {
                    return Ok((hits, Some(NamePosition(answer.stopped_at))));
                }
            }
            start = end;
        }
        Ok((hits, None))
    }
}
