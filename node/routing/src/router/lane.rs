//! The lane of a shard: the operations of this node for the shard, in order.
//!
//! Owner of the state: the lane's mutex. Invariant: an operation is in exactly one of these states:
//! waiting, in flight, failed (`undone`), completed.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use carillon_control::map::VersionedRequest;
use carillon_core::command::{SendMessage, TypedCommand as _};
use carillon_core::idempotency::Step;
use carillon_core::ids::{ShardId, Slot};
use carillon_core::numbering::CommandId;
use carillon_core::reply::Reply;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::leader_epoch::LeaderEpoch;
use crate::operation::{
    AttemptError, AttemptResult, CommandSink, DeliverSink, OperationError, Payload, RequestContext,
    Response, Route,
};
use crate::router::breaker::{Breaker, LaneShare};

/// Delay before a lane without a known leader asks the next replica.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(25);

/// The ids at the beginning of a command have at most this many bytes.
const COMMAND_IDS_BYTES_MAX: usize = 1_024;

pub(super) enum Sink {
    Command {
        sink: Arc<dyn CommandSink>,
        context: RequestContext,
    },
    Call(oneshot::Sender<Result<Response, OperationError>>),
    Deliver(Arc<dyn DeliverSink>),
}

pub(super) struct Operation {
    pub(super) payload: Payload,
    pub(super) deadline: Option<Instant>,
    pub(super) sink: Sink,
    pub(super) scope: OperationScope,
    /// Its share of the lane's limits, if it counts against them.
    pub(super) lane_share: Option<LaneShare>,
    /// The channels that [`Router::settled`](crate::router::Router::settled) closes with the end of
    /// the operation.
    pub(super) waiters: Vec<mpsc::Sender<Infallible>>,
    /// The id of a numbered command, from its first attempt on.
    pub(super) id: Option<CommandId>,
    /// The step of a command whose call has an idempotency key. Boxed, because no send has one.
    pub(super) step: Option<Box<Step>>,
    /// Whether an attempt has ended with an unknown outcome.
    pub(super) may_be_applied: bool,
}

impl Operation {
    pub(super) fn new(
        payload: Payload,
        deadline: Option<Instant>,
        sink: Sink,
        scope: OperationScope,
    ) -> Self {
        Self {
            payload,
            deadline,
            sink,
            scope,
            lane_share: None,
            waiters: Vec::new(),
            id: None,
            step: None,
            may_be_applied: false,
        }
    }

    /// Whether it is a query whose caller has gone. Commands go on: some callers do not wait.
    pub(super) fn is_abandoned(&self) -> bool {
        matches!(self.payload, Payload::Query(_))
            && matches!(&self.sink, Sink::Call(caller) if caller.is_closed())
    }

    /// Completes the operation after an attempt that the leader has not executed. That `error` would
    /// mislead the caller of a command whose earlier attempt may have been applied.
    pub(super) fn not_executed(self, shard: ShardId, error: OperationError) -> CompletedOperation {
        if self.may_be_applied && matches!(self.payload, Payload::Command(_)) {
            let unknown = OperationError::OutcomeUnknown { shard: shard.0 };
            return (self.sink, Err(unknown));
        }
        (self.sink, Err(error))
    }

    /// The part of the operation that must be supported by the cluster version. Commands of the
    /// meta group are checked before they are encoded, and every cluster version supports
    /// deliveries.
    pub(super) fn outgoing(&self) -> Option<VersionedRequest<'_>> {
        match (&self.payload, self.scope) {
            (_, OperationScope::Meta) | (Payload::Deliver(_), _) => None,
            (Payload::Command(command), _) => Some(VersionedRequest::Command(command)),
            (Payload::Query(query), _) => Some(VersionedRequest::Query(
                crate::query::required_version(query),
            )),
        }
    }

    /// Whether it is a command with this encoded user id among its first fields. All commands of
    /// the user have it there.
    pub(super) fn names(&self, encoded_id: &[u8]) -> bool {
        match &self.payload {
            Payload::Command(command) => {
                let first = &command[..command.len().min(COMMAND_IDS_BYTES_MAX)];
                let mut parts = first.windows(encoded_id.len());
                parts.any(|part| part == encoded_id)
            }
            Payload::Query(_) | Payload::Deliver(_) => false,
        }
    }
}

/// The slots that an operation is about. They determine its shard.
#[derive(Clone, Copy)]
pub(super) enum OperationScope {
    /// One slot. The operation follows the slot to another shard.
    Slot(Slot),
    /// Several slots, which were in one shard at this version of the routing.
    Slots { version: u64 },
    /// The meta group, which has no slots.
    Meta,
}

pub(super) struct LaneState {
    /// The route for new operations; `None` while the lane recovers.
    pub(super) route: Option<Route>,
    /// The route of the operations in flight.
    pub(super) sent_to: Option<Route>,
    /// The most likely next route.
    pub(super) hint: Option<Route>,
    /// The last route whose node answered that it does not lead.
    pub(super) not_leader: Option<Route>,
    /// Sequence number of `in_flight[0]`.
    pub(super) first: u64,
    pub(super) in_flight: VecDeque<Option<Operation>>,
    /// Number of operations in flight that have not settled.
    pub(super) unsettled: usize,
    /// Failed operations with their sequence numbers, to be sent again.
    pub(super) undone: Vec<(u64, Operation)>,
    pub(super) waiting: VecDeque<Operation>,
    /// Number of replicas tried since the last route. Selects the next one.
    pub(super) attempts: usize,
    pub(super) retry_at: Option<Instant>,
    /// Lanes that get operations from this one once nothing is in flight.
    pub(super) handover_targets: Vec<ShardId>,
    /// Number of lanes that still have to hand over operations to this one. Until then it sends
    /// none.
    pub(super) awaited_handovers: usize,
    pub(super) breaker: Breaker,
}

impl LaneState {
    /// The sequence numbers start at a random value. After a restart of this node, a leader may
    /// still answer operations of the previous process, and these answers must not match new
    /// operations.
    pub(super) fn new(send_latency_target: Duration) -> Self {
        Self {
            route: None,
            sent_to: None,
            hint: None,
            not_leader: None,
            first: rand::random::<u64>() >> 1,
            in_flight: VecDeque::new(),
            unsettled: 0,
            undone: Vec::new(),
            waiting: VecDeque::new(),
            attempts: 0,
            retry_at: None,
            handover_targets: Vec::new(),
            awaited_handovers: 0,
            breaker: Breaker::new(send_latency_target),
        }
    }

    /// Number of operations that have not completed.
    pub(super) fn len(&self) -> usize {
        self.unsettled + self.undone.len() + self.waiting.len()
    }

    /// The operations that have not completed.
    pub(super) fn operations(&mut self) -> impl Iterator<Item = &mut Operation> {
        let in_flight = self.in_flight.iter_mut().flatten();
        let undone = self.undone.iter_mut().map(|(_, operation)| operation);
        in_flight.chain(undone).chain(&mut self.waiting)
    }

    /// Number of operations in memory: those of [`Self::len`], and completed ones behind an earlier
    /// one in flight.
    pub(super) fn retained(&self) -> usize {
        self.in_flight.len() + self.undone.len() + self.waiting.len()
    }

    /// Once nothing is in flight, puts the failed operations in front of the waiting ones, in
    /// order.
    pub(super) fn line_up(&mut self) {
        self.first += self.in_flight.len() as u64;
        self.in_flight.clear();
        self.undone.sort_by_key(|(sequence, _)| *sequence);
        while let Some((_, operation)) = self.undone.pop() {
            self.waiting.push_front(operation);
        }
    }

    /// Removes completed operations up to the first one that is still in flight.
    pub(super) fn advance(&mut self) {
        while self.in_flight.front().is_some_and(Option::is_none) {
            self.in_flight.pop_front();
            self.first += 1;
        }
    }
}

pub(super) struct Lane {
    pub(super) shard: ShardId,
    pub(super) state: Mutex<LaneState>,
}

/// The sink of a completed operation, with its result.
pub(super) type CompletedOperation = (Sink, Result<Response, OperationError>);
pub(super) type CompletedOperations = Vec<CompletedOperation>;

/// Counts an operation against the limits of its lane, or returns why it is rejected. Deliveries
/// have their own limits. The meta group has none: it gets few operations, and repairs must not be
/// rejected.
pub(super) fn acquire_share(
    breaker: &mut Breaker,
    shard: ShardId,
    operation: &Operation,
) -> Result<Option<LaneShare>, OperationError> {
    if operation.deadline.is_none() || matches!(operation.scope, OperationScope::Meta) {
        return Ok(None);
    }
    let now = Instant::now();
    let mut lane_share = breaker.acquire(shard, operation.payload.size(), now)?;
    if matches!(&operation.payload, Payload::Command(command) if command.starts_with(&[SendMessage::TAG]))
    {
        breaker.begin_send(&mut lane_share, now);
    }
    Ok(Some(lane_share))
}

pub(super) fn settle_one(
    shard: ShardId,
    state: &mut LaneState,
    sequence: u64,
    settled: AttemptResult,
    completed: &mut CompletedOperations,
) {
    // Ignore the answer to an attempt that was already abandoned.
    let Some(index) = sequence.checked_sub(state.first) else {
        return;
    };
    let Some(slot) = state.in_flight.get_mut(index as usize) else {
        return;
    };
    let Some(mut operation) = slot.take() else {
        return;
    };
    state.unsettled -= 1;
    operation.may_be_applied |= matches!(settled, Err(AttemptError::Unknown));
    match settled {
        Ok(Response::Reply(Reply::ReadOnly)) => {
            let error = match operation.payload {
                Payload::Query(_) => OperationError::Loading,
                Payload::Command(_) | Payload::Deliver(_) => OperationError::ReadOnly,
            };
            completed.push(operation.not_executed(shard, error));
        }
        Ok(Response::Reply(Reply::Skipped)) => {
            let error = OperationError::OutcomeUnknown { shard: shard.0 };
            completed.push((operation.sink, Err(error)));
        }
        Ok(response) => {
            if let Some(lane_share) = &operation.lane_share {
                state.breaker.end_send(lane_share);
            }
            completed.push((operation.sink, Ok(response)));
        }
        Err(AttemptError::Overloaded { limit, max }) if operation.deadline.is_some() => {
            let error = OperationError::Overloaded { limit, max };
            completed.push(operation.not_executed(shard, error));
        }
        Err(AttemptError::Failed(problem)) => {
            completed.push((operation.sink, Err(OperationError::Internal(problem))))
        }
        Err(AttemptError::Moved) if matches!(operation.scope, OperationScope::Slots { .. }) => {
            completed.push((operation.sink, Err(OperationError::Moved)));
        }
        // Retry after a delay: this node does not know the new shard yet, or the leader is
        // overloaded.
        Err(AttemptError::Moved | AttemptError::Overloaded { .. }) => {
            state.undone.push((sequence, operation));
            state.route = None;
            state.retry_at = Some(Instant::now() + RETRY_INTERVAL);
        }
        Err(error @ (AttemptError::Retry(_) | AttemptError::Unknown)) => {
            state.undone.push((sequence, operation));
            let hint = match error {
                // A hint to the same route contains no new information.
                AttemptError::Retry(hint) => hint.filter(|hint| Some(*hint) != state.sent_to),
                _ => None,
            };
            match state.sent_to {
                // A node that was only asked whether it leads has not denied it, and may still be
                // the hint.
                Some(route) if route.epoch == LeaderEpoch::ANY => {
                    state.not_leader = state
                        .not_leader
                        .filter(|not_leader| Some(*not_leader) != hint);
                }
                route => state.not_leader = route,
            }
            if state.route.take().is_some() {
                state.retry_at = hint.is_none().then(|| Instant::now() + RETRY_INTERVAL);
            }
            if hint.is_some() {
                state.hint = hint;
            }
        }
    }
    state.advance();
}

/// Marks all operations in flight as failed, so that they are sent again. Their outcomes are
/// unknown.
pub(super) fn retract(state: &mut LaneState) {
    let first = state.first;
    state.first += state.in_flight.len() as u64;
    for (index, slot) in state.in_flight.drain(..).enumerate() {
        if let Some(mut operation) = slot {
            operation.may_be_applied = true;
            state.undone.push((first + index as u64, operation));
        }
    }
    state.unsettled = 0;
    state.route = None;
}

pub(super) fn expire_all(
    shard: ShardId,
    state: &mut LaneState,
    completed: &mut CompletedOperations,
) {
    let now = Instant::now();
    let expired =
        |operation: &Operation| operation.deadline.is_some_and(|deadline| deadline <= now);
    let error = || Err(OperationError::DeadlineExceeded { shard: shard.0 });
    for slot in &mut state.in_flight {
        if slot.as_ref().is_some_and(expired)
            && let Some(operation) = slot.take()
        {
            state.unsettled -= 1;
            completed.push((operation.sink, error()));
        }
    }
    state.advance();
    for (_, operation) in state
        .undone
        .extract_if(.., |(_, operation)| expired(operation))
    {
        completed.push((operation.sink, error()));
    }
    let mut remaining = VecDeque::with_capacity(state.waiting.len());
    for operation in state.waiting.drain(..) {
        if expired(&operation) {
            completed.push((operation.sink, error()));
        } else {
            remaining.push_back(operation);
        }
    }
    state.waiting = remaining;
}

pub(super) fn finish(completed: CompletedOperations) {
    for (sink, result) in completed {
        match sink {
            Sink::Call(sender) => {
                // The caller may have dropped the call.
                let _ = sender.send(result);
            }
            Sink::Command { sink, context } => {
                sink.complete(context, result.and_then(Response::into_reply));
            }
            Sink::Deliver(sink) => sink.delivered(result.and_then(|response| match response {
                Response::Delivered(answer) => Ok(answer),
                other => Err(OperationError::unexpected_answer("a delivery", other)),
            })),
        }
    }
}
