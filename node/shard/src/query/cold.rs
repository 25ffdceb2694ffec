//! The query for a shard's data in the cold tier.
//!
//! The cold tier is an object store. Its files, the *segments*, have *ranges* of old messages. The
//! answer sums up the segments that some slots still use. If the query names a segment, the answer
//! also lists that segment's ranges.

use carillon_core::read;
use carillon_core::view::ReadView;
use carillon_routing::query::{self, ColdRange, ColdTierAnswer};

use crate::query::{Answerable, QueryError};

impl Answerable for query::ColdTier {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let mut answer = ColdTierAnswer::default();
        let uses = read::segment_uses(view, self.slots);
        for (segment, sums) in &uses {
            answer.messages += sums.messages;
            answer.bytes += sums.bytes;
            answer.segments.push((*segment, sums.messages));
        }
        // The scan below reads all ranges, so it runs only for a segment that these slots use.
        if self
            .segment
            .is_none_or(|segment| !uses.contains_key(&segment))
        {
            return Ok(answer);
        }
        // The segment may be lost, so its index cannot name the ranges.
        read::each_offloaded(view, self.slots, &mut |range, _| {
            if self.segment == Some(range.location.segment) {
                answer.ranges.push(ColdRange {
                    conversation: range.conversation,
                    first: range.first,
                    last: range.last,
                });
            }
        });
        Ok(answer)
    }
}
