//! Two simulated nodes that act as leaders, and the outcomes of operations.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use carillon_control::map::{
    Merge, MergeReason, MergeStep, MetaState, ShardDescriptor, ShardMap, Split, SplitReason,
};
use carillon_core::command::Numbered;
use carillon_core::ids::{NodeId, Replica, ReplicaId, SLOTS, Seq, ShardId, Slot, SlotRange};
use carillon_core::merge::MergeId;
use carillon_core::retries::numbering::CommandAttempt;
use carillon_core::{CommandError, Reply, TimestampMs};
use carillon_raft::{LINK_BUFFER_BYTES_DEFAULT, Link, OutStream, next_frame};
use futures_util::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::leader_epoch::LeaderEpoch;
use crate::operation::{
    AttemptError, AttemptResult, BatchAnswer, CommandSink, DeliverSink, OperationError,
    RequestContext, Response, Route,
};
use crate::router::Router;

pub(super) const SHARD: ShardId = ShardId(1);
pub(super) const SLOT: Slot = Slot(0);
/// Timeout for expected events.
pub(super) const PATIENCE: Duration = Duration::from_secs(20);
/// A deadline that no test reaches.
pub(super) const LATE: Duration = Duration::from_secs(600);

/// An operation as it arrives at a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ArrivedOperation {
    pub(super) shard: ShardId,
    pub(super) sequence: u64,
    pub(super) epoch: LeaderEpoch,
    pub(super) request: u64,
    pub(super) attempt: Option<CommandAttempt>,
}

/// A simulated node that may lead the shard.
pub(super) struct Node {
    pub(super) id: NodeId,
    link: Arc<Link>,
    out: OutStream,
    packet: Bytes,
}

impl Node {
    /// Returns the operations that arrived since the last call.
    pub(super) fn arrived(&mut self) -> Vec<ArrivedOperation> {
        let mut all = Vec::new();
        loop {
            while let Some(frame) = next_frame(&mut self.packet).expect("whole frames") {
                let mut body = frame.body;
                let epoch = LeaderEpoch::read(&mut body).expect("a leader epoch");
                let (attempt, mut request) = Numbered::split(&body);
                all.push(ArrivedOperation {
                    shard: frame.shard,
                    sequence: frame.correlation,
                    epoch,
                    request: request.get_u64(),
                    attempt,
                });
            }
            match self.out.next().now_or_never() {
                Some(Some(packet)) => self.packet = packet,
                Some(None) | None => return all,
            }
        }
    }

    /// Waits until this many operations have arrived.
    pub(super) async fn wait_for(&mut self, count: usize) -> Vec<ArrivedOperation> {
        let mut all = Vec::new();
        let enough = async {
            while all.len() < count {
                all.extend(self.arrived());
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let waited = tokio::time::timeout(PATIENCE, enough).await;
        assert!(waited.is_ok(), "only {all:?} arrived at {:?}", self.id);
        all
    }

    /// Closes the link.
    pub(super) fn lose(&self) {
        self.link.close(self.out.epoch());
    }

    /// An answer that names this node as leader.
    pub(super) fn leader_hint(&self, term: u64) -> AttemptResult {
        Err(AttemptError::Retry(Some(Route {
            node: self.id,
            epoch: epoch(term),
        })))
    }
}

pub(super) fn epoch(term: u64) -> LeaderEpoch {
    LeaderEpoch::first(term, Some(ReplicaId(9)))
}

pub(super) fn requests(arrived: &[ArrivedOperation]) -> Vec<u64> {
    arrived.iter().map(|operation| operation.request).collect()
}

/// The outcomes by request number. Each request must have only one.
#[derive(Default)]
pub(super) struct Outcomes(Mutex<BTreeMap<u64, Result<Reply, OperationError>>>);

impl CommandSink for Outcomes {
    fn complete(&self, context: RequestContext, result: Result<Reply, OperationError>) {
        self.note(context.request, result);
    }
}

impl DeliverSink for Outcomes {
    fn delivered(&self, result: Result<BatchAnswer, OperationError>) {
        self.note(0, result.map(|_| Reply::Done));
    }
}

impl Outcomes {
    fn note(&self, request: u64, result: Result<Reply, OperationError>) {
        let before = self.0.lock().insert(request, result);
        assert!(before.is_none(), "operation {request} ended twice");
    }

    pub(super) fn of(&self, request: u64) -> Option<Result<Reply, OperationError>> {
        self.0.lock().get(&request).cloned()
    }

    pub(super) fn ended(&self) -> Vec<u64> {
        self.0.lock().keys().copied().collect()
    }

    pub(super) async fn wait_for(&self, request: u64) -> Result<Reply, OperationError> {
        let ended = async {
            loop {
                if let Some(result) = self.of(request) {
                    return result;
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let waited = tokio::time::timeout(PATIENCE, ended).await;
        waited.unwrap_or_else(|_| panic!("operation {request} does not complete"))
    }
}

pub(super) struct Fixture {
    pub(super) router: Arc<Router>,
    pub(super) outcomes: Arc<Outcomes>,
    pub(super) second: Node,
    pub(super) third: Node,
}

impl Fixture {
    /// Creates node 1, which has no replica of the shard. The replicas are on nodes 2 and 3.
    pub(super) fn new() -> Self {
        let cluster = Cluster::new(NodeId(1));
        let on = |node| Replica {
            replica_id: ReplicaId(node),
            node_id: NodeId(node),
        };
        let descriptor = ShardDescriptor {
            shard_id: SHARD,
            slots: SlotRange {
                first: SLOT,
                last: Slot(SLOTS - 1),
            },
            replicas: vec![on(2), on(3)],
            preferred_leader: NodeId(2),
        };
        cluster.set_meta(Arc::new(MetaState {
            map: ShardMap {
                shards: vec![descriptor],
                ..ShardMap::default()
            },
            ..MetaState::default()
        }));
        let node = |id| {
            let link = Link::new(id, LINK_BUFFER_BYTES_DEFAULT);
            cluster.add_relay(id, link.clone());
            let out = link.open();
            link.record_activity(out.epoch());
            Node {
                id,
                out,
                link,
                packet: Bytes::new(),
            }
        };
        let (second, third) = (node(NodeId(2)), node(NodeId(3)));
        Self {
            router: Router::new(cluster, Duration::ZERO),
            outcomes: Arc::default(),
            second,
            third,
        }
    }

    pub(super) fn submit(&self, request: u64) {
        self.submit_until(request, Instant::now() + LATE);
    }

    pub(super) fn submit_until(&self, request: u64, deadline: Instant) {
        self.submit_to(SLOT, request, deadline);
    }

    pub(super) fn submit_to(&self, slot: Slot, request: u64, deadline: Instant) {
        // The encoded number begins with 0, as no command does.
        let command = Bytes::copy_from_slice(&request.to_be_bytes());
        let sink = self.outcomes.clone();
        let context = RequestContext {
            request,
            at: Instant::now(),
        };
        self.router.submit(slot, command, deadline, sink, context);
    }

    /// Starts a split of the shard's second half.
    pub(super) fn split(&self) -> ShardId {
        let mut meta = MetaState::clone(&self.router.cluster.meta());
        let split = Split {
            shard_id: SHARD,
            new_shard_id: ShardId(2),
            slot: Slot(SLOTS / 2),
            replicas: meta.map.shards[0].replicas.clone(),
            reason: SplitReason::Requested,
            started_at: TimestampMs(0),
        };
        meta.splits.insert(SHARD, split);
        self.router.cluster.set_meta(Arc::new(meta));
        ShardId(2)
    }

    /// Splits off the shard's second half.
    pub(super) fn two_shards(&self) -> ShardId {
        let new = self.split();
        let mut meta = MetaState::clone(&self.router.cluster.meta());
        let split = meta.splits.remove(&SHARD).expect("it is being split");
        let whole = meta.map.shards[0].clone();
        let after = split.new_shard(&whole).expect("two parts");
        meta.map.shards[0].slots.last = Slot(SLOTS / 2 - 1);
        meta.map.shards.push(after);
        meta.next_shard_id = ShardId(new.0 + 1);
        self.router.cluster.set_meta(Arc::new(meta));
        assert_eq!(self.router.reroute(), [new]);
        new
    }

    /// Sets the step of a merge of both shards.
    pub(super) fn merge(&self, gone: ShardId, step: MergeStep) {
        let mut meta = MetaState::clone(&self.router.cluster.meta());
        let merge = Merge {
            merge_id: MergeId(1),
            shard_id: SHARD,
            absorbed_shard_id: gone,
            step,
            reason: MergeReason::Requested,
            started_at: TimestampMs(0),
            step_since: TimestampMs(0),
        };
        meta.merges.insert(SHARD, merge);
        self.router.cluster.set_meta(Arc::new(meta));
    }

    /// Completes the merge in the map.
    pub(super) fn merged(&self, gone: ShardId) {
        let mut meta = MetaState::clone(&self.router.cluster.meta());
        meta.merges.clear();
        meta.map.shards.retain(|shard| shard.shard_id != gone);
        meta.map.shards[0].slots.last = Slot(SLOTS - 1);
        self.router.cluster.set_meta(Arc::new(meta));
    }

    /// Submits a delivery batch. It has request number 0.
    pub(super) fn deliver(&self) {
        let batch = Bytes::copy_from_slice(&0u64.to_be_bytes());
        self.router.deliver(SHARD, batch, self.outcomes.clone());
    }

    pub(super) fn settle(&self, operation: ArrivedOperation, settled: AttemptResult) {
        self.router
            .settle(operation.shard, operation.sequence, settled);
    }

    /// Returns the operations that the first leader received. Makes `second` this leader.
    pub(super) fn first_received(mut self) -> (Self, Vec<ArrivedOperation>) {
        let mut arrived = self.second.arrived();
        if arrived.is_empty() {
            std::mem::swap(&mut self.second, &mut self.third);
            arrived = self.second.arrived();
        }
        assert!(!arrived.is_empty(), "no node received operations");
        assert!(
            self.third.arrived().is_empty(),
            "both nodes received operations"
        );
        (self, arrived)
    }

    pub(super) fn lane_keeps(&self) -> usize {
        self.router.lane(SHARD).state.lock().retained()
    }
}

/// A reply that the test can recognise.
pub(super) fn reply(number: u64) -> Reply {
    Reply::Rejected(CommandError::SeqBeyondEnd { end: Seq(number) })
}

pub(super) fn replied(number: u64) -> AttemptResult {
    Ok(Response::Reply(reply(number)))
}
