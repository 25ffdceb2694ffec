//! The lane of a shard: the commands, queries and deliveries that this node sends to the shard's
//! leader, in order. This file has the lane's state; the router decides when and where to send.
//!
//! An operation first *waits*. Once it is sent, it is *in flight*, and has a sequence number that the
//! leader's answer repeats. The answer *settles* it: the operation is completed, or it has *failed*
//! and must be sent again. Its *route* is the leader's node and *epoch*, a period in which that
//! leader hands back no command. To *retract* an operation is to stop waiting for its answer.
//!
//! For example, the leader answers 1, rejects 2 because it has lost its leadership, and never answers
//! 3. Meanwhile 4 arrives. The lane drops its route, and sends nothing until 3 has settled or is
//! retracted. Then it sends 2, 3 and 4 to the next leader, in this order.
//!
//! Resending is safe because the router *numbers* commands, and a slot skips numbers up to the
//! last one that it has applied. For the same reason, commands must keep their order.
//!
//! Owner of the state: the lane's mutex. Invariant: an operation is in exactly one of these states:
//! waiting, in flight, failed, completed.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use carillon_core::command::{Command, SendMessage, TypedCommand as _};
use carillon_core::ids::{ShardId, Slot, UserId};
use carillon_core::reply::Reply;
use carillon_core::retries::idempotency::Step;
use carillon_core::retries::numbering::CommandId;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::leader_epoch::LeaderEpoch;
use crate::operation::{
    AttemptError, AttemptResult, CommandSink, DeliverSink, OperationError, Payload, RequestContext,
    Response, Route,
};
use crate::router::breaker::{Breaker, LaneShare};
use crate::versioned::VersionedRequest;

/// Delay before a lane without a known leader asks the next replica.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(25);

/// The recipient of an operation's result.
pub(super) enum Sink {
    /// A submitted command, for which no task waits.
    Command {
        sink: Arc<dyn CommandSink>,
        context: RequestContext,
    },
    /// A task that waits for the result.
    Call(oneshot::Sender<Result<Response, OperationError>>),
    /// The fan-out, which has sent a delivery batch.
    Deliver(Arc<dyn DeliverSink>),
}

/// A request in a lane, through all of its attempts.
pub(super) struct Operation {
    pub(super) payload: Payload,
    /// `None` for a delivery batch, which never expires and is not rejected for overload.
    pub(super) deadline: Option<Instant>,
    pub(super) sink: Sink,
    pub(super) scope: OperationScope,
    /// Its share of the lane's limits, if it counts against them.
    pub(super) lane_share: Option<LaneShare>,
    /// The channels that [`Router::settled`](crate::router::Router::settled) closes with the end of
    /// the operation.
    pub(super) waiters: Vec<mpsc::Sender<Infallible>>,
    /// The id of a numbered command, from its first attempt on. The shard skips an id that it has
    /// seen.
    pub(super) id: Option<CommandId>,
    /// Identifies the command among those of a call with an idempotency key. Boxed, because sends
    /// are most operations, and have none.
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

    /// Completes the operation with `error`, after an attempt that the leader has not executed. If an
    /// earlier attempt of a command may have been applied, the error is `OutcomeUnknown` instead.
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

    /// Whether it is a command that this user may have caused: see [`Command::may_come_from`].
    ///
    /// Only a restriction of an account asks this, which is rare. So it decodes the command, and
    /// sends do not pay for a list of users.
    pub(super) fn may_come_from(&self, user: &UserId) -> bool {
        match (&self.payload, self.scope) {
            // The meta group has other commands, and users cause none of them.
            (_, OperationScope::Meta) | (Payload::Query(_) | Payload::Deliver(_), _) => false,
            (Payload::Command(command), _) => {
                Command::decode(command).is_ok_and(|command| command.may_come_from(user))
            }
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

/// The operations of a lane, and what it knows about the shard's leader.
pub(super) struct LaneState {
    /// The route for new operations; `None` after a failure, until the router has chosen the next one.
    pub(super) route: Option<Route>,
    /// The route of the operations in flight.
    pub(super) sent_to: Option<Route>,
    /// The most likely next route.
    pub(super) hint: Option<Route>,
    /// The last route whose node answered that it does not lead.
    pub(super) not_leader: Option<Route>,
    /// Sequence number of `in_flight[0]`.
    pub(super) first_sequence: u64,
    /// The sent operations, by sequence number. A settled one leaves `None`, so that later ones keep
    /// their positions.
    pub(super) in_flight: VecDeque<Option<Operation>>,
    /// Number of operations in flight that have not settled.
    pub(super) unsettled: usize,
    /// Failed operations with their sequence numbers, to be sent again.
    pub(super) failed: Vec<(u64, Operation)>,
    /// The operations that will be sent next, in order.
    pub(super) waiting: VecDeque<Operation>,
    /// Number of replicas tried since the last route. Selects the next one.
    pub(super) attempts: usize,
    /// The lane chooses no new route before this time.
    pub(super) retry_at: Option<Instant>,
    /// Lanes that get operations from this one once nothing is in flight.
    /// That happens when a split or a merge moves slots; the wait keeps their operations in order.
    pub(super) handover_targets: Vec<ShardId>,
    /// Number of lanes that still have to hand over operations to this one. Until then it sends
    /// none.
    pub(super) awaited_handovers: usize,
    /// Rejects new operations while the shard is overloaded or does not answer.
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
            // The shift leaves space for the numbers to grow.
            first_sequence: rand::random::<u64>() >> 1,
            in_flight: VecDeque::new(),
            unsettled: 0,
            failed: Vec::new(),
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
        self.unsettled + self.failed.len() + self.waiting.len()
    }

    /// The operations that have not completed.
    pub(super) fn operations(&mut self) -> impl Iterator<Item = &mut Operation> {
        let in_flight = self.in_flight.iter_mut().flatten();
        let failed = self.failed.iter_mut().map(|(_, operation)| operation);
        in_flight.chain(failed).chain(&mut self.waiting)
    }

    /// Number of operations in memory: those of [`Self::len`], and completed ones behind an earlier
    /// one in flight.
    pub(super) fn retained(&self) -> usize {
        self.in_flight.len() + self.failed.len() + self.waiting.len()
    }

    /// Once nothing is in flight, puts the failed operations in front of the waiting ones, in
    /// order.
    pub(super) fn requeue_failed(&mut self) {
        debug_assert!(
            self.unsettled == 0 && self.in_flight.iter().all(Option::is_none),
            "failed operations are resent only when all others have settled"
        );
        self.first_sequence += self.in_flight.len() as u64;
        self.in_flight.clear();

        // Answers arrive in any order.
        self.failed.sort_by_key(|(sequence, _)| *sequence);
        while let Some((_, operation)) = self.failed.pop() {
            self.waiting.push_front(operation);
        }
    }

    /// Removes completed operations up to the first one that is still in flight.
    pub(super) fn advance(&mut self) {
        while self.in_flight.front().is_some_and(Option::is_none) {
            self.in_flight.pop_front();
            self.first_sequence += 1;
        }
        debug_assert!(
            self.unsettled <= self.in_flight.len()
                && (self.unsettled == 0) == self.in_flight.is_empty(),
            "`unsettled` counts the operations in flight"
        );
    }

    /// Drops the route, because its node has not accepted an operation or does not know the outcome.
    /// `hint` is the leader that the node has named.
    fn drop_route(&mut self, hint: Option<Route>) {
        // A hint to the same route contains no new information.
        let hint = hint.filter(|hint| Some(*hint) != self.sent_to);
        match self.sent_to {
            // The epoch `ANY` says that the node was only asked whether it leads. It has not denied
            // that, and may still be the hint.
            Some(route) if route.epoch == LeaderEpoch::ANY => {
                self.not_leader = self
                    .not_leader
                    .filter(|not_leader| Some(*not_leader) != hint);
            }
            route => self.not_leader = route,
        }

        // Only the first failure on a route sets the delay. With a hint, the lane retries at once.
        if self.route.take().is_some() {
            self.retry_at = hint.is_none().then(|| Instant::now() + RETRY_INTERVAL);
        }
        if hint.is_some() {
            self.hint = hint;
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
    let is_send = matches!(
        &operation.payload,
        Payload::Command(command) if command.starts_with(&[SendMessage::TAG])
    );
    // The breaker measures the latency of sends only, against `send_latency_target`.
    if is_send {
        breaker.begin_send(&mut lane_share, now);
    }
    Ok(Some(lane_share))
}

/// Handles the result of the attempt with this sequence number: adds its operation to `completed`, or
/// keeps it for another attempt.
pub(super) fn settle_one(
    shard: ShardId,
    state: &mut LaneState,
    sequence: u64,
    settled: AttemptResult,
    completed: &mut CompletedOperations,
) {
    // Ignore the answer to an attempt that was already abandoned.
    let Some(index) = sequence.checked_sub(state.first_sequence) else {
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
        // The cluster is a standby or demoted. It answers queries, except while it loads a base
        // backup.
        Ok(Response::Reply(Reply::ReadOnly)) => {
            let error = match operation.payload {
                Payload::Query(_) => OperationError::Loading,
                Payload::Command(_) | Payload::Deliver(_) => OperationError::ReadOnly,
            };
            completed.push(operation.not_executed(shard, error));
        }
        // The shard has seen the command's number before, and no longer has the first reply.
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
        // Only a delivery has no deadline. It must not fail, so it is retried below.
        Err(AttemptError::Overloaded { limit, max }) if operation.deadline.is_some() => {
            let error = OperationError::Overloaded { limit, max };
            completed.push(operation.not_executed(shard, error));
        }
        Err(AttemptError::Failed(problem)) => {
            completed.push((operation.sink, Err(OperationError::Internal(problem))))
        }
        // Its slots may be in several shards now, so only the caller can divide the operation.
        Err(AttemptError::Moved) if matches!(operation.scope, OperationScope::Slots { .. }) => {
            completed.push((operation.sink, Err(OperationError::Moved)));
        }
        // Retry after a delay: this node does not know the new shard yet, or the leader is
        // overloaded.
        Err(AttemptError::Moved | AttemptError::Overloaded { .. }) => {
            state.failed.push((sequence, operation));
            state.route = None;
            state.retry_at = Some(Instant::now() + RETRY_INTERVAL);
        }
        Err(AttemptError::Retry(hint)) => {
            state.failed.push((sequence, operation));
            state.drop_route(hint);
        }
        Err(AttemptError::Unknown) => {
            state.failed.push((sequence, operation));
            state.drop_route(None);
        }
    }

    state.advance();
}

/// Marks all operations in flight as failed, so that they are sent again. Their outcomes are
/// unknown.
pub(super) fn retract(state: &mut LaneState) {
    debug_assert_eq!(
        state.in_flight.iter().flatten().count(),
        state.unsettled,
        "`unsettled` counts the operations in flight"
    );

    // The sequence numbers are not used again, so late answers match no operation.
    let first = state.first_sequence;
    state.first_sequence += state.in_flight.len() as u64;
    for (index, slot) in state.in_flight.drain(..).enumerate() {
        if let Some(mut operation) = slot {
            operation.may_be_applied = true;
            state.failed.push((first + index as u64, operation));
        }
    }
    state.unsettled = 0;
    state.route = None;
}

/// Completes all operations whose deadline has passed.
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
        .failed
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

/// Passes results to their sinks. The caller must not hold a lane's lock, because a sink may submit
/// the next operation.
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
