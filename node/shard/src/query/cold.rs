//! The query for a shard's data in the cold tier.

use std::collections::BTreeSet;

use bytes::Bytes;
use carillon_core::SlotRange;
use carillon_core::read;
use carillon_core::view::ReadView;
use carillon_proto::internal;

use crate::query::{Answerable, QueryError};
use carillon_routing::query::slot;

impl Answerable for internal::ColdTierQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let slots = SlotRange {
            first: slot(self.first_slot).ok_or(QueryError::Malformed)?,
            last: slot(self.last_slot).ok_or(QueryError::Malformed)?,
        };
        let mut answer = internal::ColdTierAnswer::default();
        let mut segments = BTreeSet::new();
        read::each_offloaded(reader, slots, &mut |range, messages| {
            answer.messages += u64::from(messages);
            answer.bytes += range.location.bytes();
            segments.insert(range.location.segment);
            if self.segment_id[..] == range.location.segment.0.to_be_bytes() {
                answer.ranges.push(internal::ColdRange {
                    conversation_id: range.conversation.as_str().to_owned(),
                    first_seq: range.first.0,
                    last_seq: range.last.0,
                });
            }
        });
        answer.segment_ids = segments
            .into_iter()
            .map(|segment| Bytes::copy_from_slice(&segment.0.to_be_bytes()))
            .collect();
        Ok(answer)
    }
}
