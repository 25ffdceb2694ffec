//! Offloading to the cold tier. It changes nothing that users see, so the model ignores it.

use carillon_core::command::{Offload, Rehydrate};
use carillon_core::memory::MemoryView;
use carillon_core::read::{self, OffloadCriteria, RehydratedRanges, TieredView};
use carillon_core::tiers::{
    BlockSize, MessageRangeValue, OffloadedRange, SegmentId, SegmentLocation,
};
use carillon_core::{ConversationId, Reply, Seq, TimestampMs};

use crate::model::driver::Driver;

/// The simulated cold tier.
#[derive(Default)]
pub struct ColdTier {
    pub rehydrated: RehydratedRanges,
    message_ranges: Vec<(OffloadedRange, Vec<MessageRangeValue>)>,
}

impl Driver {
    /// Offloads all messages that are older than `age_ms` and may be offloaded.
    pub fn offload(&mut self, of: &ConversationId, age_ms: i64) {
        let which = OffloadCriteria {
            before: TimestampMs(self.now.0 - age_ms),
            hot_entries_min: 1,
            range_entries_min: 1,
            webhooks_enabled: false,
        };
        let mut after = Seq(0);
        while let Some(message_range) = read::next_offloadable(&self.view, of, after, &which) {
            assert!(
                message_range.first > after,
                "the next range follows the last one"
            );
            after = message_range.last;
            let location = SegmentLocation {
                segment: SegmentId(self.cold.message_ranges.len() as u128),
                at: 8,
                blocks: vec![BlockSize {
                    bytes: 1,
                    content_bytes: 2,
                    checksum: 3,
                }],
            };
            let offloaded = OffloadedRange {
                conversation: of.clone(),
                first: message_range.first,
                last: message_range.last,
                location: location.clone(),
            };
            let checksum = message_range.checksum();
            self.cold
                .message_ranges
                .push((offloaded.clone(), message_range.values.clone()));
            self.cold.rehydrated.add(offloaded, message_range.values);
            let effects = self.apply(Offload {
                conversation: of.clone(),
                first: message_range.first,
                last: message_range.last,
                checksum,
                location,
            });
            assert_eq!((effects.reply, effects.side_effect), (Reply::Done, None));
        }
    }

    /// Rehydrates one range.
    pub fn rehydrated(&mut self, of: &ConversationId, last: Seq) {
        let message_range =
            read::offloaded_range_at(&self.view, of, last).expect("the range is offloaded");
        let mut message_ranges = self.cold.message_ranges.iter();
        let found = message_ranges.find(|(one, _)| *one == message_range);
        let values = found.expect("the cold tier has the range").1.clone();
        let effects = self.apply(Rehydrate {
            conversation: of.clone(),
            last,
            values,
            location: message_range.location,
        });
        assert_eq!((effects.reply, effects.side_effect), (Reply::Done, None));
        assert_eq!(read::offloaded_range_at(&self.view, of, last), None);
    }

    /// Rehydrates all ranges of a conversation.
    pub fn read_all_back(&mut self, of: &ConversationId) {
        let end = self.chat.conversations[of].end();
        for seq in (1..=end.0).map(Seq) {
            if let Some(message_range) = read::offloaded_range_at(&self.view, of, seq) {
                self.rehydrated(of, message_range.last);
            }
        }
    }

    /// Returns a view of the state that includes offloaded messages.
    pub fn tiered(&self) -> TieredView<'_, MemoryView> {
        TieredView::new(&self.view, &self.cold.rehydrated)
    }
}
