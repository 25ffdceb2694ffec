//! The path of a command through a shard: accepts it, proposes it in a batch, and answers its
//! sender.
//!
//! An operation is a command, a query, or a batch of *deliveries*, which add stored messages to
//! inboxes. Deliveries may wait in a buffer, joined into *runs*. Its sender is the *router* of some
//! node.
//!
//! A replica is *armed* while it is registered with the node's batcher, which decides when the waiting
//! commands become a log entry. A *leader epoch* is a period in which the leader has rejected no
//! entry. A command is valid only in the epoch that its sender names, so it cannot overtake a rejected one.
//!
//! Owner of the state: the replica's queue, behind its mutex. No other module is called while it is
//! held.

use std::sync::Arc;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use carillon_api::convert::Envelope;
use carillon_clock as clock;
use carillon_control::map::META_SHARD;
use carillon_core::apply::{Effects, SideEffect};
use carillon_core::batch_context::BatchContext;
use carillon_core::command::{
    BATCH_HEADER_BYTES_MAX, allowed_during_merge, encode_batch_header, may_use_reserve,
    push_command, pushed_bytes, version_with,
};
use carillon_core::reply::{MessageSent, Reply};
use carillon_core::{Seq, TimestampMs};
use carillon_process::disk;
use carillon_raft::ProposalOutcome;
use carillon_routing::leader_epoch::LeaderEpoch;
use carillon_routing::local::RequestSource;
use carillon_routing::operation::{AttemptError, Payload, Response, Route};
use carillon_telemetry::trace::Tracer;

use crate::Replica;
use crate::failures::command_hash;
use crate::fanout::batch::{BATCH_ITEMS_MAX, DeliveryOutcome, read_batch};
use crate::queue::{EnqueueError, Origin, Proposal, Urgency};

/// Number of deliveries that may wait in addition to the limit for client commands. Stored messages
/// must be delivered even if clients send too much. A few full batches.
const DELIVERIES_WAITING_EXTRA: usize = 3 * BATCH_ITEMS_MAX as usize;
/// Number of merge steps that may wait in addition to all other commands.
const STEPS_WAITING_EXTRA: usize = 64;

impl Replica {
    /// Whether the disk has space for a command. Always true for the meta group, whose commands are
    /// few and small. The disk's reserve is for commands that free space or stop an attacker.
    fn has_disk_space(&self, command: &[u8]) -> bool {
        let disk = &self.services.disk_monitor;
        disk.accepts_commands()
            || self.shard == META_SHARD
            || (disk.takes_entries() && may_use_reserve(command))
    }

    /// The rejection of a command for which the disk has no space.
    pub(super) fn disk_full(&self) -> AttemptError {
        AttemptError::Overloaded {
            limit: disk::RESERVE_LIMIT,
            max: self.services.disk_monitor.reserve_bytes(),
        }
    }

    /// Whether an operator has skipped an entry because of this command.
    pub(super) fn has_failed_before(&self, command: &Bytes) -> bool {
        let failed = &self.shared.failed_commands;
        !failed.is_empty() && failed.contains(&command_hash(command))
    }

    /// Accepts an operation that is meant for `epoch`. On an error it was not accepted. Ordered
    /// operations need a specific epoch: without one, the error names the current leader.
    pub fn accept(
        &self,
        epoch: LeaderEpoch,
        payload: &Payload,
        source: RequestSource,
    ) -> Result<(), AttemptError> {
        let to_attempt_error = |problem| match problem {
            EnqueueError::NotLeader => {
                // An older leader than the one that the sender knows is no useful hint.
                AttemptError::Retry(self.leader().filter(|route| route.epoch >= epoch))
            }
            EnqueueError::Full => AttemptError::Overloaded {
                limit: "proposals_waiting_max",
                max: self.config.proposals_waiting_max as u64,
            },
        };
        let max = self.config.proposals_waiting_max;

        if self.reader.is_merged() {
            return Err(AttemptError::Moved);
        }
        if epoch == LeaderEpoch::ANY && !matches!(payload, Payload::Query(_)) {
            return Err(to_attempt_error(EnqueueError::NotLeader));
        }

        match payload {
            // A full disk rejects only commands. Deliveries of stored messages are few, and the reads
            // behind a rejected one would wait.
            Payload::Command(command) if !self.has_disk_space(command) => {
                return Err(self.disk_full());
            }
            Payload::Command(command) if self.has_failed_before(command) => {
                let text = "this command has stopped a shard before, so this release rejects it";
                return Err(AttemptError::Failed(text.to_owned()));
            }
            Payload::Command(command) => {
                // The command may depend on its user's inbox, so buffered deliveries go first.
                self.release_for_command(command);
                let proposal = Proposal {
                    command: command.clone(),
                    origin: Origin::Request(source),
                    epoch,
                };
                self.offer(proposal)
                    .map_err(|(_, problem)| to_attempt_error(problem))?;
            }
            Payload::Deliver(bytes) => {
                let Some(batch) = read_batch(bytes.clone()) else {
                    return Err(AttemptError::Failed(
                        "cannot decode the delivery batch".to_owned(),
                    ));
                };
                self.accept_batch(epoch, batch, source, max + DELIVERIES_WAITING_EXTRA)
                    .map_err(to_attempt_error)?;
            }
            Payload::Query(query) => {
                // A query for an ended epoch could overtake a command that was rejected in it.
                let leadership = self.queue.lock().leadership();
                if !leadership.is_leader || (epoch != LeaderEpoch::ANY && epoch < leadership.epoch)
                {
                    return Err(to_attempt_error(EnqueueError::NotLeader));
                }
                let Some(me) = self.me.upgrade() else {
                    return Err(AttemptError::Retry(None));
                };
                me.start_query(query.clone(), source)?;
            }
        }
        Ok(())
    }

    /// Accepts a command of this node itself, without an answer. It is dropped if this replica does
    /// not lead.
    pub fn propose_own(&self, command: Bytes) {
        if self.has_failed_before(&command) {
            return;
        }
        // If it is dropped, the next leader finds the work and repeats it.
        let _ = self.offer(Proposal {
            command,
            origin: Origin::Nobody,
            epoch: LeaderEpoch::ANY,
        });
    }

    /// Accepts a proposal, or returns it with the reason.
    pub fn offer(&self, proposal: Proposal) -> Result<(), (Proposal, EnqueueError)> {
        let waiting_max = match proposal.origin {
            // A shard that is prepared for a merge lets only these out of its queue. They must fit
            // even into a full one, or the merge could never end.
            _ if allowed_during_merge(&proposal.command) => {
                self.config.proposals_waiting_max + DELIVERIES_WAITING_EXTRA + STEPS_WAITING_EXTRA
            }
            Origin::Request(_) => self.config.proposals_waiting_max,
            // The node's own commands may exceed the limit, because they drain queues.
            Origin::Deliver { .. } | Origin::Run { .. } | Origin::Nobody => {
                self.config.proposals_waiting_max + DELIVERIES_WAITING_EXTRA
            }
        };

        let (urgency, needs_turn) = {
            let mut queue = self.queue.lock();
            let had_bulk = queue.has_bulk();
            queue.push(proposal, waiting_max)?;
            let urgency = queue.urgency(self.config.entries_in_flight_max);
            (urgency, queue.has_bulk() && !had_bulk)
        };

        // A *bulk* command is a step of long work that no person waits for, so others may overtake
        // it. Such commands wait apart for a turn from the batcher, which the first one requests.
        if needs_turn {
            self.services.batcher.arm(self.me.clone(), Urgency::Bulk);
        }
        self.register_with_batcher(urgency);
        self.services.batcher.queued(1);
        Ok(())
    }

    /// Registers this replica with the batcher if it has something to propose.
    pub(super) fn arm(&self) {
        let urgency = self.queue.lock().urgency(self.config.entries_in_flight_max);
        self.register_with_batcher(urgency);
    }

    /// Asks the batcher to call [`Self::propose`] with this urgency, unless it will already do so as
    /// soon. `None` means that the queue needs no entry now.
    fn register_with_batcher(&self, urgency: Option<Urgency>) {
        let mut armed = self.armed.lock();
        if let Some(urgency) = urgency
            && *armed < Some(urgency)
        {
            *armed = Some(urgency);
            drop(armed);
            self.services.batcher.arm(self.me.clone(), urgency);
        }
    }

    /// Proposes waiting commands within the limit of entries in flight. Returns the number of new
    /// entries. The batcher calls this.
    pub async fn propose(self: Arc<Self>) -> u32 {
        // The replica stays armed meanwhile, so few calls wait here.
        let _in_order = self.proposing.lock().await;
        *self.armed.lock() = None;
        let mut entries = 0;
        loop {
            let Some(at) = self.entry_time() else {
                self.arm_when_time_is_trusted();
                return entries;
            };

            let (epoch, runs);
            let proposals = {
                let mut queue = self.queue.lock();
                if !queue.proposable(self.config.entries_in_flight_max) {
                    return entries;
                }
                queue.entries_in_flight += 1;
                epoch = queue.leadership().epoch;
                // Old runs join this entry, which saves them one of their own.
                let before = queue.len();
                queue.release_ready_runs();
                runs = queue.len() - before;
                queue.dequeue(self.config.entry_bytes_max)
            };
            debug_assert!(!proposals.is_empty(), "an entry has at least one command");
            debug_assert!(
                proposals
                    .iter()
                    .all(|one| one.epoch == epoch || one.epoch == LeaderEpoch::ANY),
                "a command is proposed only in the epoch for which it was accepted"
            );
            // `true` also counts an entry in flight. The released runs have entered the queue only
            // now, so the batcher has not counted them yet.
            self.services.batcher.dequeued(proposals.len(), true);
            self.services.batcher.queued(runs);

            let (payload, origins) = encode_entry(proposals, self.batch_context(), at);
            self.services.metrics.entry_proposed(origins.len());
            let (me, proposed) = (self.clone(), Instant::now());
            self.group
                .propose_in(epoch.term(), payload, move |outcome| {
                    me.on_proposal_outcome(epoch, origins, proposed, outcome)
                })
                .await;

            // Wait for the decision first: a rejected entry ends the leader epoch.
            self.group.decided().await;
            entries += 1;
        }
    }

    /// The time for the next log entry; `None` until the clocks are compared. The meta group does
    /// not wait: it ignores this time, and nodes learn from it whose clocks count.
    fn entry_time(&self) -> Option<TimestampMs> {
        match self.shard {
            META_SHARD => Some(clock::now()),
            _ => clock::trusted_now(),
        }
    }

    /// Keeps the waiting commands in the queue until the clocks are compared. The replica counts as
    /// armed meanwhile, so few tasks wait.
    fn arm_when_time_is_trusted(&self) {
        // `propose` has just disarmed the replica. If it is urgent again, another call follows.
        if self.armed.lock().replace(Urgency::Urgent) == Some(Urgency::Urgent) {
            return;
        }
        let me = self.me.clone();
        tokio::spawn(async move {
            clock::until_trusted().await;
            if let Some(me) = me.upgrade() {
                *me.armed.lock() = None;
                me.arm();
            }
        });
    }

    /// The settings that apply to all commands proposed now.
    pub(super) fn batch_context(&self) -> BatchContext {
        // The meta group has no users or messages, so only the version matters there.
        if self.shard == META_SHARD {
            return BatchContext {
                cluster_version: self.services.cluster.meta().cluster_version,
                ..BatchContext::default()
            };
        }
        self.services.batch_context()
    }

    /// Handles the outcome of a proposed entry, and answers all of its commands.
    fn on_proposal_outcome(
        self: Arc<Self>,
        epoch: LeaderEpoch,
        mut origins: Vec<Origin>,
        proposed: Instant,
        outcome: ProposalOutcome,
    ) {
        {
            let mut queue = self.queue.lock();
            debug_assert!(
                queue.entries_in_flight > 0,
                "each proposed entry has one outcome"
            );
            queue.entries_in_flight -= 1;
            if queue.is_paused() && queue.entries_in_flight == 0 {
                self.idle.notify_waiters();
            }
        }
        self.services.batcher.entry_ended();

        match outcome {
            ProposalOutcome::Applied(output) => {
                let effects: Vec<Effects> = output.into_value();
                let took = proposed.elapsed();
                self.services.batcher.applied_after(took);
                self.services.metrics.entry_applied(took);

                // The shard was prepared for a merge before this entry, and so has not executed it.
                let merge_pending = effects
                    .iter()
                    .any(|effect| effect.reply == Reply::MergePending);
                let (origins, effects) = if merge_pending {
                    self.reject_prepared(epoch, origins, effects)
                } else {
                    (origins, effects)
                };
                self.answer(origins, effects, proposed);
            }
            ProposalOutcome::NotLeader { .. }
            | ProposalOutcome::NotReady
            | ProposalOutcome::Unknown
            | ProposalOutcome::TooLarge { .. } => {
                // End the epoch: the waiting commands must not overtake those of this entry.
                let me = self.services.cluster.me();
                let stale = self.queue.lock().end_epoch(epoch);
                self.services.batcher.dequeued(stale.len(), false);
                let stale = stale.into_iter().map(|proposal| proposal.origin);

                // Without a quorum or a leader, the router retries after a delay.
                let hint = match outcome {
                    ProposalOutcome::NotLeader { .. } => {
                        self.leader().filter(|route| route.node != me)
                    }
                    _ => None,
                };
                if matches!(outcome, ProposalOutcome::Unknown) {
                    // Deliveries and runs stay in `origins`: repeating them is harmless.
                    self.answer_unknown(&mut origins);
                }
                self.reject(origins.into_iter().chain(stale), hint);
            }
        }

        // The limit of entries in flight may have stopped the queue.
        self.arm();
    }

    /// Pushes the side effects of an applied entry's commands, and passes each reply to its origin.
    fn answer(&self, origins: Vec<Origin>, effects: Vec<Effects>, proposed: Instant) {
        debug_assert_eq!(origins.len(), effects.len(), "each command has one reply");
        let mut settled = Vec::new();
        let settle = |reply| match reply {
            Reply::Moved => Err(AttemptError::Moved),
            reply => Ok(Response::Reply(reply)),
        };

        for (origin, effect) in origins.into_iter().zip(effects) {
            if let Some(tracer) = &self.services.tracer {
                self.trace(tracer, &origin, &effect, proposed);
            }
            if let Some(event) = &effect.side_effect {
                self.notify(event, &origin);
            }
            match origin {
                // Settle those of this node's router together, under one lock.
                Origin::Request(RequestSource::Lane { sequence }) => {
                    settled.push((sequence, settle(effect.reply)));
                }
                Origin::Request(source) => {
                    let result = settle(effect.reply);
                    self.services.router.answer(self.shard, &source, result);
                }
                Origin::Deliver { batch, .. } => {
                    if effect.reply != Reply::Done {
                        // The sender repeats this delivery. Later ones in the buffer must not overtake it.
                        self.queue.lock().buffer.clear();
                    }
                    batch.item_ended(match effect.reply {
                        Reply::Moved => DeliveryOutcome::Moved,
                        Reply::ReadOnly => DeliveryOutcome::ReadOnly,
                        _ => DeliveryOutcome::Applied,
                    });
                }
                Origin::Run { number, .. } => {
                    self.on_run_ended(number, effect.reply == Reply::Done)
                }
                Origin::Nobody => {}
            }
        }

        if !settled.is_empty() {
            self.services
                .router
                .settle_all(self.shard, settled.into_iter());
        }
    }

    /// Records the trace span of a completed command.
    fn trace(&self, tracer: &Tracer, origin: &Origin, effect: &Effects, proposed: Instant) {
        let delivered = |message: &[u8], seq, users| {
            if let Some((envelope, _)) = Envelope::open(message) {
                tracer.delivered(self.shard, envelope.message_id, seq, proposed, users);
            }
        };
        match (origin, &effect.reply, &effect.side_effect) {
            (
                Origin::Request(_),
                Reply::Sent(MessageSent {
                    message_id,
                    duplicate: false,
                    ..
                }),
                _,
            ) => tracer.replicated(self.shard, *message_id, proposed),
            (
                Origin::Deliver { message, .. },
                _,
                Some(SideEffect::Delivered {
                    deliveries, seq, ..
                }),
            ) => delivered(message, *seq, deliveries.len()),
            (
                Origin::Run { messages, .. },
                _,
                Some(SideEffect::RunDelivered { first, deliveries }),
            ) => {
                for ((seq, message), users) in (first.0..).zip(messages).zip(deliveries) {
                    if !users.is_empty() {
                        delivered(message, Seq(seq), users.len());
                    }
                }
            }
            _ => {}
        }
    }

    /// Tells the routers among `origins` that their commands may still be committed, and removes them.
    fn answer_unknown(&self, origins: &mut Vec<Origin>) {
        for origin in std::mem::take(origins) {
            match origin {
                Origin::Request(source) => {
                    let result = Err(AttemptError::Unknown);
                    self.services.router.answer(self.shard, &source, result);
                }
                other => origins.push(other),
            }
        }
    }

    /// Rejects operations that were not executed. `hint` is the leader to use instead. Operations
    /// of a merged shard move to the absorbing one.
    pub(super) fn reject(&self, origins: impl Iterator<Item = Origin>, hint: Option<Route>) {
        let absorbed = self.reader.is_merged();
        let error = || {
            if absorbed {
                AttemptError::Moved
            } else {
                AttemptError::Retry(hint)
            }
        };
        for origin in origins {
            match origin {
                Origin::Request(source) => {
                    let result = Err(error());
                    self.services.router.answer(self.shard, &source, result);
                }
                Origin::Deliver { batch, .. } => batch.item_ended(if absorbed {
                    DeliveryOutcome::Moved
                } else {
                    DeliveryOutcome::NotApplied
                }),
                Origin::Run { number, .. } => self.on_run_ended(number, false),
                Origin::Nobody => {}
            }
        }
    }
}

/// Encodes the payload of a log entry. Also returns the origin of each command, in the same order.
fn encode_entry(
    proposals: Vec<Proposal>,
    mut batch_context: BatchContext,
    at: TimestampMs,
) -> (Bytes, Vec<Origin>) {
    // A router may learn of an upgrade before this leader does. Its command proves the version.
    let commands = proposals.iter().map(|one| &one.command[..]);
    batch_context.cluster_version = commands.fold(batch_context.cluster_version, version_with);

    let size: usize = proposals
        .iter()
        .map(|proposal| pushed_bytes(proposal.command.len()))
        .sum();
    let mut payload = BytesMut::with_capacity(BATCH_HEADER_BYTES_MAX + size);
    encode_batch_header(&mut payload, batch_context, at, proposals.len() as u32);
    let mut origins = Vec::with_capacity(proposals.len());
    for proposal in proposals {
        push_command(&mut payload, &proposal.command);
        origins.push(proposal.origin);
    }
    (payload.freeze(), origins)
}

#[cfg(test)]
mod tests {
    use carillon_core::command::{Checksum, NextVersion, TypedCommand as _, cluster_version_of};
    use carillon_core::version::ClusterVersion;

    use super::*;

    /// The version of the batch that a leader proposes, which knows the version `known`.
    fn batch_version(known: ClusterVersion, commands: &[&Bytes]) -> Option<ClusterVersion> {
        let proposals = commands.iter().map(|command| Proposal {
            command: Bytes::clone(command),
            origin: Origin::Nobody,
            epoch: LeaderEpoch::ANY,
        });
        let context = BatchContext {
            cluster_version: known,
            ..BatchContext::default()
        };
        cluster_version_of(&encode_entry(proposals.collect(), context, TimestampMs(1)).0)
    }

    #[test]
    fn newer_command_raises_the_version_of_its_batch() {
        let (old, new) = (Checksum { nonce: 7 }.encoded(), NextVersion.encoded());
        let next = ClusterVersion::MAX.next();
        for known in [ClusterVersion::MIN, ClusterVersion::MAX] {
            assert_eq!(batch_version(known, &[&old]), Some(known));
            assert_eq!(batch_version(known, &[&old, &new, &old]), Some(next));
        }
    }
}
