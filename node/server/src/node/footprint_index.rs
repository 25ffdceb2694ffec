//! Keeps the footprint index exact, with two passes of the meta group's leader (decision 0155).
//!
//! The *footprint index* lists the places in which each user has left something, for their erasure. Commands
//! write it from cluster version 2 on. `index-footprints` adds older data: after an upgrade, a restore, or a
//! *rewind*, a recovery that may have lost data. `prune-footprints` deletes the footprints of data that is gone.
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
use tokio::time::Instant;

use crate::node::Node;

/// Timeout for one query or command, including reads from the cold tier.
const SHARD_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between two checks whether the index lacks older data.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Time between two passes that prune the index.
const PRUNE_INTERVAL: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// Where a pass continues.
#[derive(Default, Decode, Encode)]
struct Position {
    /// The number of slots that are done.
    slots: u16,
    /// `None` at the beginning of the next slot.
    within: Option<FootprintCursor>,
}

impl Record for Position {
    const NAME: &'static str = "position of a pass over the footprint index";
}

/// The pass that deletes needless footprints, or else the one that adds missing ones.
struct FootprintPass<'a, const PRUNES: bool> {
    node: &'a Node,
    /// The slots that had data when this node joined the pass, in order.
    used: Option<Vec<Slot>>,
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
        let is_first = position.slots == 0 && position.within.is_none();
        let used = match self.used.take().filter(|_| !is_first) {
            Some(used) => used,
            None => self.list_slots().await?,
        };
        let next = used.iter().find(|slot| slot.0 >= position.slots).copied();
        let Some(slot) = next else {
            return Ok(Step::Finished);
        };
        self.used = Some(used);

        let start = if PRUNES {
            FootprintCursor::Index
        } else {
            FootprintCursor::Records
        };
        let from = position.within.clone().unwrap_or_else(|| start(Vec::new()));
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
        position.slots = slot.0 + u16::from(page.next.is_none());
        position.within = page.next;
        Ok(Step::advanced(slot.0.into(), SLOTS.into(), page.bytes))
    }
}

impl<const PRUNES: bool> FootprintPass<'_, PRUNES> {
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
            self.run_pass(FootprintPass::<false> { node, used: None }),
            self.run_pass(FootprintPass::<true> { node, used: None }),
        );
    }
}
