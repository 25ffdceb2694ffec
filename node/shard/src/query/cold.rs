//! The query for a shard's data in the cold tier.

use std::collections::BTreeSet;

use carillon_core::read;
use carillon_core::view::ReadView;
use carillon_routing::query::{self, ColdRange, ColdTierAnswer};

use crate::query::{Answerable, QueryError};

impl Answerable for query::ColdTier {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let mut answer = ColdTierAnswer::default();
        let mut segments = BTreeSet::new();
        read::each_offloaded(reader, self.slots, &mut |range, messages| {
            answer.messages += u64::from(messages);
            answer.bytes += range.location.bytes();
            segments.insert(range.location.segment);
            if self.segment == Some(range.location.segment) {
                answer.ranges.push(ColdRange {
                    conversation: range.conversation,
                    first: range.first,
                    last: range.last,
                });
            }
        });
        answer.segments.extend(segments);
        Ok(answer)
    }
}
