//! Keeps the footprint index exact, with two passes of the meta group's leader (decision 0155).
//!
//! The *footprint index* lists the places in which each user has left something, for their erasure. Commands
//! write it from cluster version 2 on. `index-footprints` adds older data: after an upgrade, a promotion, the
//! restore of a backup without the index, or a *rewind*, a recovery that may have lost data.
//! `prune-footprints` deletes the footprints of data that is gone.
//!
//! Owner of the state: the list of the used slots, which only saves work.

use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use carillon_codec::{Decode, Encode, Record};
use carillon_control::map::PassKind;
use carillon_core::command::{SlotFootprints, UpdateFootprints};
use carillon_core::read::FootprintCursor;
use carillon_core::{SLOTS, Slot, SlotRange};
use carillon_routing::query;
use carillon_worker::{Pass, Step};
use futures_util::future::try_join_all;
use tokio::time::Instant;

use crate::node::Node;

/// Timeout for one query or command, including reads from the cold tier.
const SHARD_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between two checks whether the index lacks older data.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Time between two passes that prune the index.
const PRUNE_INTERVAL: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// Maximum number of slots that a pass reads at the same time. Their cursors must fit into its position.
const LANES_MAX: usize = 8;

/// The place of a slot in a pass. A shard has consecutive slots, so slots of consecutive ranks are in
/// different shards.
fn rank(slot: Slot) -> u16 {
    slot.0.reverse_bits() >> (u16::BITS - SLOTS.ilog2())
}

/// Where a pass continues.
#[derive(Default, Decode, Encode)]
struct Position {
    /// The slots with a lower [`rank`] are done, or in `lanes`.
    begun: u16,
    /// The slots that the pass is reading, each with its next page.
    lanes: Vec<(Slot, FootprintCursor)>,
}

impl Record for Position {
    const NAME: &'static str = "position of a pass over the footprint index";
}

/// The pass that deletes needless footprints, or else the one that adds missing ones.
struct FootprintPass<'a, const PRUNES: bool> {
    node: &'a Node,
    /// The slots that had data when this node joined the pass, by [`rank`].
    used: Vec<Slot>,
}

impl<const PRUNES: bool> Pass for FootprintPass<'_, PRUNES> {
    const KIND: PassKind = if PRUNES {
        PassKind::PruneFootprints
    } else {
        PassKind::IndexFootprints
    };
    const IS_ON_DEMAND: bool = !PRUNES;
    type Position = Position;

    fn interval(&self) -> Duration {
        if PRUNES {
            PRUNE_INTERVAL
        } else {
            CHECK_INTERVAL
        }
    }

    async fn goal(&mut self) -> anyhow::Result<u64> {
        Ok(self.node.cluster().meta().footprint_index_goal())
    }

    async fn step(&mut self, position: &mut Position, _: u64) -> anyhow::Result<Step> {
        if position.begun == 0 || self.used.is_empty() {
            self.used = self.list_slots().await?;
            self.used.sort_unstable_by_key(|slot| rank(*slot));
        }

        // Fill the lanes: one for each node, so that the rate grows with the cluster.
        let lanes = (self.node.cluster().meta().map.nodes.len()).clamp(1, LANES_MAX);
        let waiting = &self.used[self
            .used
            .partition_point(|slot| rank(*slot) < position.begun)..];
        for slot in waiting
            .iter()
            .take(lanes.saturating_sub(position.lanes.len()))
        {
            let start = if PRUNES {
                FootprintCursor::Index(Vec::new())
            } else {
                FootprintCursor::Records(Vec::new())
            };
            position.lanes.push((*slot, start));
            position.begun = rank(*slot) + 1;
        }
        if position.lanes.is_empty() {
            self.used.clear();
            return Ok(Step::Finished);
        }

        let pages = (position.lanes.iter()).map(|(slot, from)| self.mend_page(*slot, from.clone()));
        let pages = try_join_all(pages).await?;
        let bytes = pages.iter().map(|(_, bytes)| bytes).sum::<u64>() / pages.len() as u64;
        let next = (position.lanes.iter().zip(pages))
            .filter_map(|((slot, _), (next, _))| Some((*slot, next?)));
        position.lanes = next.collect();
        let done = usize::from(position.begun) - position.lanes.len();
        Ok(Step::advanced(done, SLOTS.into(), bytes))
    }
}

impl<const PRUNES: bool> FootprintPass<'_, PRUNES> {
    /// Corrects the footprints of one page. Returns where the next page begins, and the bytes read.
    async fn mend_page(
        &self,
        slot: Slot,
        from: FootprintCursor,
    ) -> anyhow::Result<(Option<FootprintCursor>, u64)> {
        let (gateway, deadline) = (&self.node.gateway, Instant::now() + SHARD_TIMEOUT);
        let page = gateway
            .query(query::StaleFootprints { slot, from }, deadline)
            .await?;
        ensure!(
            page.ranges_lost == 0,
            "it cannot read lost segments of the cold tier; repair or abandon them"
        );
        if !page.footprints.is_empty() {
            let footprints = SlotFootprints {
                slot,
                items: page.footprints,
            };
            gateway
                .execute(&UpdateFootprints { footprints }, deadline)
                .await?;
        }
        Ok((page.next, page.bytes))
    }

    async fn list_slots(&self) -> anyhow::Result<Vec<Slot>> {
        let (gateway, deadline) = (&self.node.gateway, Instant::now() + SHARD_TIMEOUT);
        let ask = |slots: SlotRange| async move {
            if !PRUNES {
                // The leader may not know of cluster version 2 yet. After a command of that version, the
                // shard writes the footprints of new data itself.
                let (slot, items) = (slots.first, Vec::new());
                let footprints = SlotFootprints { slot, items };
                gateway
                    .execute(&UpdateFootprints { footprints }, deadline)
                    .await?;
            }
            gateway.query(query::UsedSlots { slots }, deadline).await
        };
        let router = &self.node.services.router;
        Ok(router
            .ask_range(SlotRange::ALL, deadline, ask)
            .await?
            .concat())
    }
}

impl Node {
    /// Runs both passes while this node leads the meta group.
    pub(super) async fn maintain_footprint_index(self: Arc<Self>) {
        let node = &*self;
        tokio::join!(
            self.run_pass(FootprintPass::<false> {
                node,
                used: Vec::new()
            }),
            self.run_pass(FootprintPass::<true> {
                node,
                used: Vec::new()
            }),
        );
    }
}
