//! The batches of this node for one inbox shard, from their first item until all are applied.
//!
//! The fan-out adds *items* to the collected batch, each of which delivers one entry to some users'
//! inboxes. It sends the batches of all shards together in *rounds*, and only one at a time to each
//! shard, which keeps their order. A *reroute* follows a split or a merge: the fan-out then groups
//! all undelivered entries again.
//!
//! The shard may answer while deliveries are still in its delivery buffer, which is only in its
//! leader's memory. There they are in numbered *runs*. This node keeps such batches, and
//! each later batch names the buffer. A leader without that buffer rejects the batch, and gets all
//! kept ones again before it. So no entry passes a lost one.

use std::collections::VecDeque;

use bytes::Bytes;
use carillon_routing::operation::{BufferId, Route, RunNumber};

use super::ItemRef;
use super::overload::Overload;
use crate::fanout::batch::{BATCH_ITEMS_MAX, BatchHeader, BatchWriter};

/// Maximum size of the batches that are kept for one shard. Their items fit into one batch.
const KEPT_BYTES_MAX: usize = 1 << 20;
/// Number of checks without a batch after which an empty one asks for the kept ones.
/// A check is a call of `check_kept`, about four times a second. So this is about one second.
const IDLE_CHECKS_MAX: u32 = 4;

/// What the fan-out keeps of a batch.
#[derive(Default)]
pub(super) struct Batch {
    pub items: Vec<ItemRef>,
    /// This many of the first items were accepted before, into a buffer that is lost.
    pub repeated: usize,
    /// Empty until it is sent.
    encoded: Bytes,
    /// The number of deliveries that count against the window, the limit for large or busy groups.
    pub heavy_deliveries: usize,
    /// It is in flight to an unavailable shard.
    pub is_stuck: bool,
    /// It was in flight during a reroute, so its entries are sent again in any case.
    is_outdated: bool,
}

/// An accepted batch with deliveries in runs.
struct KeptBatch {
    batch: Batch,
    buffer: BufferId,
    last_run: RunNumber,
}

/// The batch that is being collected for a shard, the one in flight, and the kept ones.
#[derive(Default)]
pub(super) struct Destination {
    /// The encoding of `collected`.
    pub writer: BatchWriter,
    pub collected: Batch,
    pub in_flight: Option<Batch>,
    /// When the last batch was sent, in the ticks of `Overload`.
    pub sent_at_tick: u64,
    /// The collected batch goes out as soon as none is in flight: a round has come since its first
    /// item, or it follows a full batch.
    pub is_overdue: bool,
    /// The batch in flight was rejected because users have moved. Its entries are sent again after
    /// the next reroute.
    moved: bool,
    /// In the order of sending, and all in the same buffer.
    kept: VecDeque<KeptBatch>,
    /// The number of checks since the last batch, and the shard's leader at the last of them.
    idle_checks: u32,
    leader: Option<Route>,
}

impl Destination {
    /// Whether the shard is expected to answer the batch in flight, if there is one.
    pub fn is_available(&self) -> bool {
        self.in_flight.as_ref().is_none_or(|batch| !batch.is_stuck)
    }

    /// The next batch, if it waits neither for a round nor for an answer.
    pub fn send_overdue(&mut self, overload: &Overload) -> Option<Bytes> {
        if self.in_flight.is_some() {
            return None;
        }
        // After enough idle checks even an empty batch goes out: its answer settles the kept ones.
        let is_overdue = std::mem::take(&mut self.is_overdue) && self.writer.items() > 0;
        if !is_overdue && self.idle_checks < IDLE_CHECKS_MAX {
            return None;
        }

        // Otherwise a backlog would drain by only one batch in each round.
        self.is_overdue = self.writer.is_full();
        (self.sent_at_tick, self.idle_checks) = (overload.now, 0);
        let mut batch = std::mem::take(&mut self.collected);
        batch.encoded = self.writer.finish(self.header(&self.writer, overload));
        Some(self.in_flight.insert(batch).encoded.clone())
    }

    /// The shard may buffer the next batch only while all kept ones would still fit into one batch.
    /// `repeat` must send them as one. In an overload the window needs the latency of real commits,
    /// so nothing is buffered.
    fn header(&self, next: &BatchWriter, overload: &Overload) -> BatchHeader {
        let (mut bytes, mut items) = (next.bytes(), next.items() as usize);
        for kept in &self.kept {
            bytes += kept.batch.encoded.len();
            items += kept.batch.items.len();
        }
        BatchHeader {
            follows: self.kept.front().map(|kept| kept.buffer),
            may_buffer: !overload.is_lasting()
                && bytes <= KEPT_BYTES_MAX
                && items <= BATCH_ITEMS_MAX as usize,
        }
    }

    pub fn has_kept(&self) -> bool {
        !self.kept.is_empty()
    }

    /// Makes a batch overdue if the kept ones are probably applied or lost.
    pub fn check_kept(&mut self, leader: Option<Route>) {
        if self.has_kept() && self.in_flight.is_none() {
            // A new leader lacks the buffer, so it is asked at once.
            let is_same = std::mem::replace(&mut self.leader, leader) == leader;
            self.idle_checks += if is_same { 1 } else { IDLE_CHECKS_MAX };
        }
    }

    /// Handles the fields of an answer that accepts `batch`. Returns the batches that are applied.
    /// `last_run` is the last run with a delivery of `batch`; `None` if nothing was buffered. All
    /// runs before `first_pending` are applied.
    pub fn accepted(
        &mut self,
        batch: Batch,
        buffer: BufferId,
        last_run: Option<RunNumber>,
        first_pending: RunNumber,
    ) -> Vec<Batch> {
        let applied = self
            .kept
            .iter()
            .take_while(|kept| kept.last_run < first_pending);
        let applied = self.kept.drain(..applied.count());
        let mut applied = Vec::from_iter(applied.map(|kept| kept.batch));

        match last_run {
            None => applied.push(batch),
            // The reroute has dropped the batches before it, and it must not be repeated without
            // them. Its entries are sent again in any case.
            Some(_) if batch.is_outdated => {}
            Some(last_run) => self.kept.push_back(KeptBatch {
                batch,
                buffer,
                last_run,
            }),
        }
        applied
    }

    /// Puts the kept batches before the one in flight, whose buffer is lost. Returns what to send now.
    /// `None` after a reroute, which sends these entries again in any case.
    pub fn repeat(&mut self, overload: &Overload) -> Option<Bytes> {
        let mut batch = self.in_flight.take().filter(|batch| !batch.is_outdated)?;
        let (mut writer, mut items) = (BatchWriter::default(), Vec::new());
        for kept in self.kept.drain(..) {
            writer.add_batch(&kept.batch.encoded);
            items.extend(kept.batch.items);
        }
        writer.add_batch(&batch.encoded);
        batch.repeated += items.len();
        batch.items.splice(..0, items);
        batch.encoded = writer.finish(self.header(&writer, overload));
        Some(self.in_flight.insert(batch).encoded.clone())
    }

    /// Handles a batch that was rejected because some of its users are in another shard.
    pub fn moved(&mut self) {
        // If the reroute came first, the batch only has to go. Otherwise it stays in flight, so
        // that no later batch passes it before the reroute.
        self.moved = self.in_flight.take_if(|batch| batch.is_outdated).is_none();
    }

    /// Drops all that was grouped by an older routing.
    pub fn reroute(&mut self) {
        // A batch without an answer stays in flight, so that the next one waits for it.
        let in_flight = self.in_flight.take().filter(|_| !self.moved);
        *self = Self {
            in_flight: in_flight.map(|batch| Batch {
                is_outdated: true,
                ..batch
            }),
            sent_at_tick: self.sent_at_tick,
            ..Self::default()
        };
    }
}
