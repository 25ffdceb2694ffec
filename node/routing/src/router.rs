//! Routes operations to the leaders of shards, and retries them until the caller's deadline.
//!
//! Every shard has a **lane**. Operations enter a lane in order, and the router sends them to the
//! shard's leader in that order, together with the known
//! [`LeaderEpoch`](crate::leader_epoch::LeaderEpoch). The leader accepts them only in that
//! epoch. When an operation fails (not the leader, connection lost, new leader
//! elected), the lane stops and waits until all others in flight have settled. Then it puts the
//! failed operations back in front, in their order, and continues with the next leader. Only bulk
//! commands, such as those of push notifications, may be applied after later ones.
//!
//! The router also resends operations with an unknown outcome. A command has a number for that
//! (`numbering`), so its shard applies it once, and answers with the first reply.
//! A client that repeats its call makes a new command. The shard recognizes that one by the call's
//! idempotency key, which the router adds as a *step* (`idempotency`).
//!
//! When a split or merge moves slots to another shard, their operations change lanes (`handover`):
//! the old lane stops until nothing is in flight, and the new lane waits for it. So the operations
//! of a slot keep their order.
//!
//! A *slot* is the hash of an id, and the *routing* maps each slot to its shard. A *route* is the
//! leader's node and epoch. A *sink* receives the result of an operation, which has *settled* once
//! its attempt has an answer. Only batches of deliveries to inboxes have no deadline. They must not
//! be lost, so no limit rejects them, and the router retries them instead.
//!
//! The *breaker* of a lane limits what enters it, and a *share* is an operation's part of those
//! limits. To *retract* is to mark all operations in flight as failed, with unknown outcomes.
//!
//! Owner of the state: the lane's mutex. Callers' sinks are called without holding it. Code that
//! locks two lanes locks the one that hands over first.

mod breaker;
mod handover;
mod idempotency;
mod lane;
mod numbering;
mod send_limit;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use carillon_control::map::{ClusterVersion, META_SHARD, MetaCommand, TypedMetaCommand};
use carillon_core::command::{RoutedCommand, TypedCommand};
use carillon_core::error::CommandError;
use carillon_core::ids::{ConversationId, NodeId, Seq, ShardId, Slot, UserId};
use carillon_core::records::Record as _;
use carillon_core::reply::Reply;
use carillon_core::retries::idempotency::Step;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::frames::send_attempt_result;
use crate::local::RequestSource;
use crate::operation::{
    AttemptError, AttemptResult, CommandResult, CommandSink, DeliverSink, MetaCommandResult,
    OperationError, Payload, RequestContext, Response, typed_meta_reply, typed_reply,
};
use crate::query::{self, QueryResult, QueryWork, Subject, TypedQuery, decode_answer};
pub use crate::router::idempotency::with_key;
use crate::router::idempotency::{begin_step, end_step};
use crate::router::lane::{
    CompletedOperations, Lane, LaneState, Operation, OperationScope, RETRY_INTERVAL, Sink,
    acquire_share, expire_all, finish, retract, settle_one,
};
use crate::router::numbering::Numbering;
pub use crate::router::send_limit::{SEND_LIMIT, SendPriority};
use crate::throttles::{DELIVERY_LAG_LIMIT, Throttles};
use crate::versioned::VersionedRequest;

/// Maximum number of operations in a lane, both waiting and in flight.
/// Completed ones behind an earlier one in flight count, too, because they still take memory.
pub const LANE_OPERATIONS_MAX: usize = 100_000;

/// Interval between checks of deadlines, while operations are outstanding.
const DEADLINE_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Time limit for the question whether the sender is in a throttled conversation. Later frames of
/// the sender's stream wait for the answer.
const MEMBER_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// Routes operations of this node to the leaders of the shards.
pub struct Router {
    cluster: Arc<Cluster>,
    send_latency_target: Duration,
    /// The conversations for which [`Router::admit_send`] rejects sends.
    pub throttles: Throttles,
    /// Indexed by shard id.
    lanes: parking_lot::RwLock<Vec<Arc<Lane>>>,
    numbering: Numbering,
    /// Notified when a lane waits for its next attempt.
    wake: Notify,
    /// Notified after an operation has entered a lane.
    entered: Notify,
    closed: std::sync::atomic::AtomicBool,
    /// Only one change of the routing at a time.
    rerouting: Mutex<()>,
}

// SAFETY: the macro below compiles only if each field is `Send` and `Sync`.
#[expect(unsafe_code, reason = "the compiler's own proof is slow")]
unsafe impl Send for Router {}
// SAFETY: as above.
#[expect(unsafe_code, reason = "the compiler's own proof is slow")]
unsafe impl Sync for Router {}

carillon_process::assert_shareable_fields! {
    Router {
        cluster,
        send_latency_target,
        throttles,
        lanes,
        numbering,
        wake,
        entered,
        closed,
        rerouting,
    }
}

impl Router {
    /// Creates a router. [`Router::run`] must run for retries and deadlines.
    ///
    /// [`Router::admit_send`] keeps the sends to an overloaded shard near `send_latency_target`.
    /// With zero, it admits all sends.
    pub fn new(cluster: Arc<Cluster>, send_latency_target: Duration) -> Arc<Self> {
        Arc::new(Self {
            cluster,
            send_latency_target,
            throttles: Throttles::default(),
            lanes: parking_lot::RwLock::new(Vec::new()),
            numbering: Numbering::new(),
            wake: Notify::new(),
            entered: Notify::new(),
            closed: std::sync::atomic::AtomicBool::new(false),
            rerouting: Mutex::new(()),
        })
    }

    /// The shard that owns a slot.
    pub fn shard_of(&self, slot: Slot) -> ShardId {
        self.cluster.shard_of(slot)
    }

    /// The argument of [`Router::new`].
    pub fn send_latency_target(&self) -> Duration {
        self.send_latency_target
    }

    /// Decides whether a client may send a message to a conversation now. Ask before the
    /// message costs anything. A send that is submitted without asking is never rejected.
    ///
    /// # Errors
    /// [`OperationError::Overloaded`] with [`SEND_LIMIT`] while the shard cannot keep up, or with
    /// [`DELIVERY_LAG_LIMIT`] while the conversation is throttled.
    pub async fn admit_send(
        &self,
        conversation: &ConversationId,
        sender: &UserId,
        priority: SendPriority,
    ) -> Result<(), OperationError> {
        let lane = self.lane(self.shard_of(conversation.slot()));
        let admitted = lane
            .state
            .lock()
            .breaker
            .admit_send(priority, Instant::now());
        admitted.map_err(|max| OperationError::Overloaded {
            limit: SEND_LIMIT,
            max: max as u64,
        })?;
        // A rejection must not tell a stranger that the conversation exists. Boxed: otherwise each
        // send would take the memory of a query.
        if self.throttles.contains(conversation)
            && Box::pin(self.is_member(conversation, sender)).await
        {
            return Err(OperationError::Overloaded {
                limit: DELIVERY_LAG_LIMIT,
                max: self.send_latency_target.as_millis() as u64,
            });
        }
        Ok(())
    }

    /// Whether a user is a member of a conversation; false if its shard does not answer.
    async fn is_member(&self, conversation: &ConversationId, user: &UserId) -> bool {
        let query = query::ReadCheck::without_quorum(user.clone(), conversation.clone());
        let answer = self
            .query(query, Instant::now() + MEMBER_CHECK_TIMEOUT)
            .await;
        matches!(answer, Ok(Ok(_)))
    }

    /// The shards for which [`Router::admit_send`] has just rejected a send.
    pub fn overloaded_shards(&self) -> Vec<ShardId> {
        let (lanes, now) = (self.lanes.read().clone(), Instant::now());
        let is_overloaded = |lane: &&Arc<Lane>| lane.state.lock().breaker.is_rejecting_sends(now);
        let overloaded = lanes.iter().filter(is_overloaded);
        overloaded.map(|lane| lane.shard).collect()
    }

    /// Submits a command. The reply goes to `sink`, together with `context`. The commands of one
    /// caller to one shard are proposed in the order of their submission. Never blocks.
    pub fn submit(
        &self,
        slot: Slot,
        command: Bytes,
        deadline: Instant,
        sink: Arc<dyn CommandSink>,
        context: RequestContext,
    ) {
        let (sink, scope) = (Sink::Command { sink, context }, OperationScope::Slot(slot));
        let operation = Operation::new(Payload::Command(command), Some(deadline), sink, scope);
        self.enter(self.shard_of(slot), operation);
    }

    /// Submits a delivery batch to a shard. The router retries it until the node stops, or the
    /// shard no longer has all of its users.
    pub fn deliver(&self, to: ShardId, batch: Bytes, sink: Arc<dyn DeliverSink>) {
        let (sink, scope) = (Sink::Deliver(sink), self.several_slots());
        let operation = Operation::new(Payload::Deliver(batch), None, sink, scope);
        self.enter(to, operation);
    }

    /// The scope of an operation about several slots, which are in one shard at the current
    /// routing.
    fn several_slots(&self) -> OperationScope {
        let version = self.routing_version();
        OperationScope::Slots { version }
    }

    /// The version of the routing. It grows when a slot moves to another shard.
    pub fn routing_version(&self) -> u64 {
        *self.cluster.watch_routing().borrow()
    }

    /// Waits for newer routing after [`OperationError::Moved`] of an operation that was built with
    /// this version. Returns soon in any case, since this node may not know the newer routing yet.
    pub async fn rerouted(&self, version: u64) {
        let mut routing = self.cluster.watch_routing();
        let newer = routing.wait_for(|now| *now > version);
        // The caller retries in both cases.
        let _ = tokio::time::timeout(RETRY_INTERVAL, newer).await;
    }

    /// Executes a command in the shard that owns its data. If it needs messages from the cold tier,
    /// loads them first.
    pub async fn command<C: RoutedCommand>(
        &self,
        command: &C,
        deadline: Instant,
    ) -> Result<CommandResult<C>, OperationError> {
        self.command_at(command.slot(), command, deadline).await
    }

    /// The same for a command that does not determine its shard: the shard that owns `slot`
    /// executes it.
    pub async fn command_at<C: TypedCommand>(
        &self,
        slot: Slot,
        command: &C,
        deadline: Instant,
    ) -> Result<CommandResult<C>, OperationError> {
        let reply = self.execute(slot, command.encoded(), deadline).await?;
        typed_reply::<C>(reply)
    }

    /// Executes an encoded command. Repeats it after loading each offloaded range that it needs.
    async fn execute(
        &self,
        slot: Slot,
        command: Bytes,
        deadline: Instant,
    ) -> Result<Reply, OperationError> {
        // The step stays the same in each repetition, because all of them are one command of the
        // call.
        let step = begin_step(slot, &command).map(Box::new);
        loop {
            let (shard, scope) = (self.shard_of(slot), OperationScope::Slot(slot));
            let done = self.command_to(shard, scope, command.clone(), step.clone(), deadline);
            let reply = done.await?;
            let Reply::Rejected(CommandError::Offloaded { conversation, last }) = &reply else {
                if step.is_some() {
                    end_step(slot, &command, &reply);
                }
                return Ok(reply);
            };
            if let Err(rejection) = self.rehydrate(conversation, *last, deadline).await? {
                return Ok(Reply::Rejected(rejection));
            }
        }
    }

    /// Loads the range that ends with `last` back from the cold tier. The inner error says why it
    /// cannot be read.
    pub async fn rehydrate(
        &self,
        conversation: &ConversationId,
        last: Seq,
        deadline: Instant,
    ) -> Result<Result<(), CommandError>, OperationError> {
        let query = query::Rehydrate {
            conversation: conversation.clone(),
            last,
            abandon_if_lost: false,
            dry_run: false,
        };
        let answer = self.query(query, deadline).await?;
        Ok(answer.map(drop))
    }

    async fn command_to(
        &self,
        shard: ShardId,
        scope: OperationScope,
        command: Bytes,
        step: Option<Box<Step>>,
        deadline: Instant,
    ) -> Result<Reply, OperationError> {
        let response = self.call(shard, scope, Payload::Command(command), step, deadline);
        response.await?.into_reply()
    }

    /// Rejects an operation that the cluster version does not support: other nodes may not know it.
    fn check_version(&self, outgoing: VersionedRequest<'_>) -> Result<(), OperationError> {
        let known = self.cluster.meta().cluster_version;
        match outgoing.version_with(known) {
            needs if needs > known => self.require(needs),
            _ => Ok(()),
        }
    }

    /// Checks that the cluster has at least this version.
    ///
    /// # Errors
    /// [`OperationError::UpgradeNotFinalized`], or [`OperationError::NoClusterState`] while this node
    /// cannot tell.
    pub fn require(&self, needs: ClusterVersion) -> Result<(), OperationError> {
        let meta = self.cluster.meta();
        let version = meta.cluster_version;
        if needs <= version {
            Ok(())
        } else if meta.exists() {
            Err(OperationError::UpgradeNotFinalized { needs, version })
        } else {
            Err(OperationError::NoClusterState)
        }
    }

    /// Executes a command in the meta group.
    pub async fn meta<C: TypedMetaCommand>(
        &self,
        command: C,
        deadline: Instant,
    ) -> Result<MetaCommandResult<C>, OperationError> {
        let command: MetaCommand = command.into();
        self.check_version(VersionedRequest::Meta(&command))?;
        let command = command.encoded();
        let reply = self.command_to(META_SHARD, OperationScope::Meta, command, None, deadline);
        typed_meta_reply::<C>(reply.await?)
    }

    /// Reads from the leader of the shard that has the query's subject. A query about several users or
    /// conversations fails with [`OperationError::Moved`] if they are no longer in one shard.
    pub fn query<Q: TypedQuery>(
        &self,
        query: Q,
        deadline: Instant,
    ) -> impl Future<Output = Result<QueryResult<Q>, OperationError>> {
        self.counted_query(query, deadline, |_| {})
    }

    /// Like [`Router::query`], and passes the work that the shard reports to `count`.
    pub async fn counted_query<Q: TypedQuery>(
        &self,
        query: Q,
        deadline: Instant,
        count: fn(QueryWork),
    ) -> Result<QueryResult<Q>, OperationError> {
        let answer = self
            .send_query(query.subject(), query.encoded(), deadline)
            .await?;
        decode_answer::<Q>(answer, count)
    }

    /// Sends an encoded query. Not generic, so it is compiled once for all kinds of queries.
    async fn send_query(
        &self,
        subject: &dyn Subject,
        query: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, OperationError> {
        self.require(subject.required_version())?;
        let slot = subject.span().first;
        let shard = self.shard_of(slot);
        let scope = if subject.is_several() {
            self.several_slots()
        } else {
            OperationScope::Slot(slot)
        };
        let call = self.call(shard, scope, Payload::Query(query), None, deadline);
        match call.await {
            Err(OperationError::DeadlineExceeded { shard }) => {
                Err(OperationError::ReadTimeout { shard })
            }
            response => response?.into_answer(),
        }
    }

    async fn call(
        &self,
        shard: ShardId,
        scope: OperationScope,
        payload: Payload,
        step: Option<Box<Step>>,
        deadline: Instant,
    ) -> Result<Response, OperationError> {
        let (sender, receiver) = oneshot::channel();
        let mut operation = Operation::new(payload, Some(deadline), Sink::Call(sender), scope);
        operation.step = step;
        self.enter(shard, operation);
        receiver.await.unwrap_or(Err(OperationError::ShuttingDown))
    }

    /// The lane of a shard. Lanes are indexed by shard id, and created on first use.
    fn lane(&self, shard: ShardId) -> Arc<Lane> {
        let index = shard.0 as usize;
        if let Some(lane) = self.lanes.read().get(index) {
            return lane.clone();
        }
        let mut lanes = self.lanes.write();
        while lanes.len() <= index {
            let shard = ShardId(lanes.len() as u32);
            lanes.push(Arc::new(Lane {
                shard,
                state: Mutex::new(LaneState::new(self.send_latency_target)),
            }));
        }
        lanes[index].clone()
    }

    /// Adds an operation to the lane of its shard, or completes it at once with an error.
    fn enter(&self, mut shard: ShardId, mut operation: Operation) {
        let mut completed = CompletedOperations::new();
        loop {
            let lane = self.lane(shard);
            let mut state = lane.state.lock();
            // Look up the shard while holding the lock: a lane that hands over the slot must not
            // get this operation.
            if let OperationScope::Slot(slot) = operation.scope {
                let owner = self.shard_of(slot);
                if owner != shard {
                    shard = owner;
                    continue;
                }
            }

            // Read under the lock, so either `close` finds the operation, or the operation finds
            // the flag.
            if self.closed.load(std::sync::atomic::Ordering::Acquire) {
                completed.push((operation.sink, Err(OperationError::ShuttingDown)));
            } else if state.retained() >= LANE_OPERATIONS_MAX && operation.deadline.is_some() {
                let error = OperationError::Overloaded {
                    limit: "shard_operations_in_flight_max",
                    max: LANE_OPERATIONS_MAX as u64,
                };
                completed.push((operation.sink, Err(error)));
            } else if self.is_absorbed_for(shard, operation.scope) {
                completed.push((operation.sink, Err(OperationError::Moved)));
            } else if let Some(Err(error)) = operation
                .outgoing()
                .map(|outgoing| self.check_version(outgoing))
            {
                completed.push((operation.sink, Err(error)));
            } else {
                match acquire_share(&mut state.breaker, shard, &operation) {
                    Ok(lane_share) => {
                        operation.lane_share = lane_share;
                        state.waiting.push_back(operation);
                        self.entered.notify_one();
                        self.flow(&lane, &mut state, &mut completed);
                    }
                    Err(error) => completed.push((operation.sink, Err(error))),
                }
            }
            break;
        }

        finish(completed);
    }

    /// Sends waiting operations to the route, in order, until the leader accepts no more.
    fn flow(&self, lane: &Lane, state: &mut LaneState, completed: &mut CompletedOperations) {
        if state.route.is_none() {
            self.hand_over(lane, state, completed);
            self.recover(lane, state);
        }
        while let Some(route) = state.route {
            debug_assert!(
                state.failed.is_empty(),
                "no operation overtakes a failed one"
            );
            debug_assert!(
                state.awaited_handovers == 0 && state.handover_targets.is_empty(),
                "a lane sends nothing during a handover"
            );
            let Some(mut operation) = state.waiting.pop_front() else {
                return;
            };
            // Only a query is dropped without its caller. Some callers of commands do not wait.
            if operation.is_abandoned() {
                continue;
            }

            // The answer names this number, which gives the position in `in_flight`.
            let sequence = state.first_sequence + state.in_flight.len() as u64;
            let numbered = self.numbering.number(&mut operation);
            let payload = numbered.as_ref().unwrap_or(&operation.payload);
            let offered = self.cluster.offer(lane.shard, route, sequence, payload);
            match offered {
                Ok(()) => {
                    state.in_flight.push_back(Some(operation));
                    state.unsettled += 1;
                    state.sent_to = Some(route);
                }
                // Only an operation with a deadline may fail here. A delivery takes the last arm.
                Err(AttemptError::Overloaded { limit, max }) if operation.deadline.is_some() => {
                    let error = OperationError::Overloaded { limit, max };
                    completed.push(operation.not_executed(lane.shard, error));
                }
                Err(AttemptError::Failed(problem)) if operation.deadline.is_some() => {
                    completed.push((operation.sink, Err(OperationError::Internal(problem))));
                }
                // The node has not accepted the operation. It stays first, and the lane needs a new
                // route.
                Err(error) => {
                    state.waiting.push_front(operation);
                    state.route = None;
                    if let AttemptError::Retry(hint) = error {
                        state.hint = hint;
                    }
                    state.retry_at = Some(Instant::now() + RETRY_INTERVAL);
                    self.recover(lane, state);
                    return;
                }
            }
        }
    }

    /// Chooses a new route once nothing is in flight.
    /// Before that, an operation in flight could still fail, and a later one would overtake it.
    fn recover(&self, lane: &Lane, state: &mut LaneState) {
        if state.route.is_some() || state.unsettled > 0 {
            return;
        }
        state.requeue_failed();
        if state.awaited_handovers > 0 {
            return;
        }

        let now = Instant::now();
        if state.waiting.is_empty() || state.retry_at.is_some_and(|after| after > now) {
            if !state.waiting.is_empty() {
                self.wake.notify_one();
            }
            return;
        }

        // Prefer the newest known leader. Without one, ask the replicas in turn whether they lead.
        let not_leader = state.not_leader;
        let known = [self.cluster.leader(lane.shard), state.hint.take()];
        let known = known.into_iter().flatten().filter(|route| {
            // Skip the route that was just rejected if it came from another node's announcement,
            // which may be outdated. A replica on this node corrects its own information.
            self.cluster.has_replica(lane.shard) || Some(*route) != not_leader
        });
        // Epochs are totally ordered, so the highest one is the newest.
        let known = known.max_by_key(|route| route.epoch);
        state.route = known.or_else(|| {
            state.attempts += 1;
            self.cluster.candidate_route(lane.shard, state.attempts)
        });
        if state.route.is_none() {
            state.retry_at = Some(now + RETRY_INTERVAL);
            self.wake.notify_one();
        }
    }

    /// Passes the result of an operation to the router that sent it: this one, or that of another
    /// node.
    pub fn answer(&self, shard: ShardId, source: &RequestSource, result: AttemptResult) {
        match source {
            RequestSource::Lane { sequence } => self.settle(shard, *sequence, result),
            RequestSource::Relay { link, correlation } => {
                send_attempt_result(link, shard, *correlation, &result);
            }
        }
    }

    /// Handles the result of an operation in flight. The local replica and incoming frames call
    /// this.
    pub fn settle(&self, shard: ShardId, sequence: u64, settled: AttemptResult) {
        self.settle_all(shard, std::iter::once((sequence, settled)));
    }

    /// Handles the results of several operations of a shard under one lock.
    pub fn settle_all(&self, shard: ShardId, all: impl Iterator<Item = (u64, AttemptResult)>) {
        let lane = self.lane(shard);
        let mut completed = CompletedOperations::new();
        let (mut moved, mut answered) = (false, false);
        {
            let mut state = lane.state.lock();
            for (sequence, settled) in all {
                moved |= matches!(settled, Err(AttemptError::Moved));
                answered |= settled.is_ok();
                settle_one(shard, &mut state, sequence, settled, &mut completed);
            }
            if answered {
                state.breaker.answered(Instant::now());
            }
            if state.route.is_none() || !state.waiting.is_empty() {
                self.flow(&lane, &mut state, &mut completed);
            }
        }
        // The shard has rejected slots, so it has applied its split. The routing may change now.
        if moved {
            self.cluster.split_is_done(shard);
        }
        finish(completed);
    }

    /// Resends the operations in flight, if they were sent to an older leader than the known one.
    pub fn on_leader_changed(&self, shard: ShardId) {
        let Some(leader) = self.cluster.leader(shard) else {
            return;
        };
        let lane = self.lane(shard);
        let mut completed = CompletedOperations::new();
        {
            let mut state = lane.state.lock();
            // An older leader is no reason to resend operations that a newer one has.
            if state
                .sent_to
                .is_none_or(|sent_to| sent_to.epoch < leader.epoch)
            {
                retract(&mut state);
            }
            state.retry_at = None;
            self.flow(&lane, &mut state, &mut completed);
        }
        finish(completed);
    }

    /// Resends the operations in flight to a node whose connection is lost.
    pub fn on_peer_lost(&self, node: NodeId) {
        let lanes = self.lanes.read().clone();
        for lane in lanes {
            let mut completed = CompletedOperations::new();
            {
                let mut state = lane.state.lock();
                // A lane without a route may still have operations in flight on its last one.
                let to = state.route.or(state.sent_to);
                if to.is_some_and(|route| route.node == node) {
                    retract(&mut state);
                    state.retry_at = Some(Instant::now() + RETRY_INTERVAL);
                    self.flow(&lane, &mut state, &mut completed);
                }
            }
            finish(completed);
        }
    }

    /// Runs retries and deadlines until the node stops.
    pub async fn run(self: Arc<Self>) {
        let mut deadlines = tokio::time::interval(DEADLINE_CHECK_INTERVAL);
        loop {
            // An idle router needs no timer. `notify_one` stores a permit, so no new operation is
            // missed.
            if self.outstanding() == 0 {
                self.entered.notified().await;
                deadlines.reset();
            }

            // Both branches are cancel-safe.
            let expire = tokio::select! {
                _ = deadlines.tick() => true,
                // A lane waits for its `retry_at`, which is at most `RETRY_INTERVAL` away.
                () = self.wake.notified() => {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                    false
                }
            };

            let lanes = self.lanes.read().clone();
            for lane in lanes {
                let mut completed = CompletedOperations::new();
                {
                    let mut state = lane.state.lock();
                    if state.len() == 0 {
                        continue;
                    }
                    if expire {
                        expire_all(lane.shard, &mut state, &mut completed);
                    }
                    if state.route.is_none() {
                        self.flow(&lane, &mut state, &mut completed);
                    }
                }
                finish(completed);
            }
        }
    }

    /// Waits until the commands that this node has accepted from a user are answered, or have
    /// failed. It may also wait for commands that others have sent about the user.
    pub async fn settled(&self, user: &UserId) {
        loop {
            let (waiter, mut settled) = mpsc::channel::<Infallible>(1);
            let lanes = self.lanes.read().clone();
            let mut is_settled = true;
            for lane in lanes {
                let mut state = lane.state.lock();
                for operation in state
                    .operations()
                    .filter(|operation| operation.may_come_from(user))
                {
                    operation.waiters.push(waiter.clone());
                    is_settled = false;
                }
            }
            if is_settled {
                return;
            }

            drop(waiter);
            // The channel closes when the last of these operations is dropped. Look again after
            // that: an operation may have changed its lane meanwhile.
            settled.recv().await;
        }
    }

    /// Number of operations that have not completed.
    pub fn outstanding(&self) -> usize {
        let lanes = self.lanes.read().clone();
        lanes.iter().map(|lane| lane.state.lock().len()).sum()
    }

    /// Fails all operations, because the node stops.
    pub fn close(&self) {
        self.closed
            .store(true, std::sync::atomic::Ordering::Release);
        let lanes = self.lanes.read().clone();
        for lane in lanes {
            let mut completed = CompletedOperations::new();
            {
                let mut state = lane.state.lock();
                retract(&mut state);
                let failed = std::mem::take(&mut state.failed)
                    .into_iter()
                    .map(|(_, operation)| operation);
                let waiting = std::mem::take(&mut state.waiting);
                completed.extend(
                    failed
                        .chain(waiting)
                        .map(|operation| (operation.sink, Err(OperationError::ShuttingDown))),
                );
            }
            finish(completed);
        }
    }
}

#[cfg(test)]
mod tests;
