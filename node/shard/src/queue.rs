//! The queue of commands that wait to be proposed in a shard, with the recipients of their replies.
//!
//! A *leader epoch* is a period in which one replica leads and no log entry of it is rejected.
//! `LeaderEpoch::ANY` is for the node's own commands, which need no order. It is below all other
//! epochs, and `NEVER` is above them. A *delivery* adds a stored message to inboxes. A *deferrable*
//! command, such as a read mark, may wait for another entry.
//!
//! Owner of the state: the replica, behind a mutex. A command is accepted only for the
//! [`LeaderEpoch`] in which its sender believes this replica to lead, and is proposed only in that
//! epoch. So a later command never overtakes a rejected one, unless that is a bulk command. Bulk
//! commands, such as those of push notifications, would delay sends. So they wait until the node gives
//! the shard a turn for them, or until the queue is crowded.
//!
//! While the shard is prepared for a merge, only commands that are allowed then leave the queue;
//! the others keep their order. While the queue is paused, no command leaves it.
//!
//! The queue also has the delivery buffer, which joins deliveries into *runs*. It is cleared when the
//! epoch ends.
//!
//! Invariants: the newest known leader epoch never decreases; an epoch that has ended never becomes
//! current again; each command is answered exactly once.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use carillon_core::command::{
    allowed_during_merge, is_bulk, is_deferrable, is_exclusive, pushed_bytes,
};
use carillon_core::ids::UserId;
use carillon_routing::leader_epoch::LeaderEpoch;
use carillon_routing::local::RequestSource;
use carillon_routing::operation::RunNumber;
use tokio::time::Instant;

use crate::delivery_buffer::{DeliveryBuffer, ReleasedRun};
use crate::fanout::DeliverBatch;

/// Number of waiting commands from which all are urgent, so that deferred ones never fill a queue.
/// In a small queue, it is half of the capacity.
const DEFERRED_COMMANDS_MAX: usize = 512;

/// How soon a command must start a log entry. Any entry takes all waiting commands along, except
/// bulk commands before their turn.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// Not while the delivery buffer has an open run, whose entry will take the command along.
    WithRun,
    /// Within `raft.deferral_interval`.
    #[default]
    Deferrable,
    /// Within the same time, but in a turn of its own, while no other shard starts such an entry.
    Bulk,
    /// A delivery. Its node has deferred it already, so it waits only for those of the other nodes.
    Delivery,
    /// At once.
    Urgent,
}

/// The recipient of a command's reply.
pub enum Origin {
    /// The router that sent the operation, on this node or another one.
    Request(RequestSource),
    /// A delivery of a batch.
    Deliver {
        /// The batch. It is answered when all of its deliveries are applied.
        batch: Arc<DeliverBatch>,
        /// The encoded `v1.Message`, for pushes to online users.
        message: Bytes,
    },
    /// The delivery buffer.
    Run {
        /// The run.
        number: RunNumber,
        /// Its messages, as in a delivery.
        messages: Vec<Bytes>,
    },
    /// No recipient: a command of this node itself.
    Nobody,
}

/// A waiting command.
pub struct Proposal {
    /// The encoded core command.
    pub command: Bytes,
    /// The recipient of the reply.
    pub origin: Origin,
    /// The epoch in which the command may be proposed.
    pub epoch: LeaderEpoch,
}

impl Proposal {
    fn urgency(&self, has_open_runs: bool) -> Urgency {
        match self.origin {
            Origin::Deliver { .. } => Urgency::Delivery,
            _ if is_bulk(&self.command) => Urgency::Bulk,
            Origin::Nobody if is_deferrable(&self.command) && has_open_runs => Urgency::WithRun,
            // The fan-out proposes its outbox markers when the deliveries of all nodes come.
            Origin::Nobody if is_deferrable(&self.command) => Urgency::Delivery,
            _ if is_deferrable(&self.command) => Urgency::Deferrable,
            _ => Urgency::Urgent,
        }
    }
}

/// Why the queue rejected a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EnqueueError {
    /// This replica does not lead in the requested epoch.
    NotLeader,
    /// The maximum number of waiting commands is reached.
    Full,
}

/// The leadership of a shard, as far as a replica knows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LeadershipState {
    /// The newest known leader epoch, of this replica or another one.
    pub epoch: LeaderEpoch,
    /// Whether this replica leads in it.
    pub is_leader: bool,
    /// Whether this replica also has applied everything committed before.
    pub ready: bool,
}

/// The queue of one replica.
#[derive(Default)]
pub struct Queue {
    waiting: VecDeque<Proposal>,
    /// The bulk commands that wait for the shard's turn. They join `waiting` then.
    bulk: Vec<Proposal>,
    /// The highest urgency of a command since the queue was last empty.
    urgency: Urgency,
    leadership: LeadershipState,
    /// Whether the shard is prepared for a merge.
    merge_prepared: bool,
    /// Whether proposals are paused, so that a backup gets all shards at the same point in time.
    paused: bool,
    /// Number of waiting commands that are allowed during a merge.
    merge_steps: usize,
    /// Number of entries that are proposed and not applied.
    pub entries_in_flight: usize,
    /// The deliveries for which no device waits.
    pub buffer: DeliveryBuffer,
}

impl Queue {
    /// Adds a proposal, or returns it with the reason.
    pub fn push(
        &mut self,
        proposal: Proposal,
        waiting_max: usize,
    ) -> Result<(), (Proposal, EnqueueError)> {
        if let Err(problem) = self.admits(proposal.epoch, 1, waiting_max) {
            return Err((proposal, problem));
        }
        self.push_admitted(proposal, waiting_max);
        Ok(())
    }

    /// Adds a proposal that the queue [admits](Self::admits).
    /// The caller must hold the mutex from that check on. `waiting_max` only decides here whether
    /// the queue is crowded.
    pub fn push_admitted(&mut self, proposal: Proposal, waiting_max: usize) {
        let is_crowded = self.len() >= DEFERRED_COMMANDS_MAX.min(waiting_max / 2).max(1);
        match proposal.urgency(self.buffer.has_open_runs()) {
            _ if is_crowded => {
                self.release_bulk();
                self.append(proposal, Urgency::Urgent);
            }
            Urgency::Bulk => self.bulk.push(proposal),
            urgency => self.append(proposal, urgency),
        }
    }

    /// Adds released runs. The buffer limits their number.
    pub fn push_runs(&mut self, runs: impl IntoIterator<Item = ReleasedRun>, urgency: Urgency) {
        for run in runs {
            let proposal = Proposal {
                command: run.command,
                origin: Origin::Run {
                    number: run.number,
                    messages: run.messages,
                },
                epoch: self.leadership.epoch,
            };
            self.append(proposal, urgency);
        }
    }

    /// Releases the runs that are old enough to join an entry.
    pub fn release_ready_runs(&mut self) {
        let now = Instant::now();
        while let Some(run) = self.buffer.release_ready(now) {
            self.push_runs([run], Urgency::Delivery);
        }
    }

    /// Releases the runs of users. Returns all their runs that are not applied.
    pub fn release_runs_of<'a>(
        &mut self,
        users: impl IntoIterator<Item = &'a UserId>,
        urgency: Urgency,
    ) -> Vec<RunNumber> {
        let runs = Vec::from_iter(users.into_iter().flat_map(|user| self.buffer.runs_of(user)));
        for number in &runs {
            let run = self.buffer.release(*number);
            self.push_runs(run, urgency);
            // It may have been released before, with a lower urgency.
            self.urgency = self.urgency.max(urgency);
        }
        runs
    }

    fn append(&mut self, proposal: Proposal, urgency: Urgency) {
        self.merge_steps += usize::from(allowed_during_merge(&proposal.command));
        if self.waiting.is_empty() || urgency > self.urgency {
            self.urgency = urgency;
        }
        self.waiting.push_back(proposal);
    }

    /// Whether bulk commands wait for the shard's turn.
    pub fn has_bulk(&self) -> bool {
        !self.bulk.is_empty()
    }

    /// Lets the next entries take the bulk commands.
    pub fn release_bulk(&mut self) {
        for proposal in std::mem::take(&mut self.bulk) {
            self.append(proposal, Urgency::Bulk);
        }
    }

    /// Checks whether `count` proposals for `epoch` would be accepted.
    pub fn admits(
        &self,
        epoch: LeaderEpoch,
        count: usize,
        waiting_max: usize,
    ) -> Result<(), EnqueueError> {
        let leadership = self.leadership;
        // Accept a newer epoch than the known one: this replica will learn of it soon.
        let fits = match epoch {
            LeaderEpoch::ANY => leadership.is_leader,
            _ => epoch > leadership.epoch || (epoch == leadership.epoch && leadership.is_leader),
        };
        if !fits {
            return Err(EnqueueError::NotLeader);
        }
        if self.len() + count > waiting_max {
            return Err(EnqueueError::Full);
        }
        Ok(())
    }

    /// Updates the leadership from Raft. `now` is the first epoch of the current leader. Returns
    /// the proposals that can no longer be proposed.
    pub fn set_leadership(
        &mut self,
        now: LeaderEpoch,
        is_leader: bool,
        ready: bool,
    ) -> Vec<Proposal> {
        let known = self.leadership;
        let epoch = match (known.is_leader, is_leader) {
            // The same leadership continues; keep its epoch, which may be later than the first one.
            (true, true) if now.has_same_leader(known.epoch) => known.epoch,
            // This replica leads again in the same term. Use a new epoch, so that nothing overtakes
            // the rejected proposals.
            (false, true) if now.has_same_leader(known.epoch) => known.epoch.next(),
            _ => now.max(known.epoch),
        };
        debug_assert!(
            epoch >= known.epoch,
            "the known leader epoch never decreases"
        );

        self.leadership = LeadershipState {
            epoch,
            is_leader,
            ready,
        };
        if epoch != known.epoch || is_leader != known.is_leader {
            self.buffer.clear();
        }
        self.remove_stale()
    }

    /// Ends an epoch because a proposal of it was rejected. Returns all waiting proposals of the
    /// epoch. Does nothing if the epoch is no longer current.
    /// A proposal with an unknown outcome ends the epoch, too: it may be lost, and later commands
    /// must not overtake it.
    pub fn end_epoch(&mut self, epoch: LeaderEpoch) -> Vec<Proposal> {
        if self.leadership.epoch != epoch || !self.leadership.is_leader {
            return Vec::new();
        }
        self.leadership.epoch = epoch.next();
        self.buffer.clear();
        self.remove_stale()
    }

    /// Removes and returns the proposals whose epoch has ended, or has another leader.
    fn remove_stale(&mut self) -> Vec<Proposal> {
        let leadership = self.leadership;
        // A leader keeps the proposals for `ANY`. Another replica keeps only those for a later
        // epoch, in which it may still lead.
        let stale = |proposal: &Proposal| {
            if leadership.is_leader {
                proposal.epoch != LeaderEpoch::ANY && proposal.epoch < leadership.epoch
            } else {
                proposal.epoch <= leadership.epoch
            }
        };
        if !self.waiting.iter().chain(&self.bulk).any(stale) {
            return Vec::new();
        }
        // Bulk commands may be stale, too. The others among them only lose their wait.
        self.release_bulk();
        let (stale_proposals, remaining) = self.waiting.drain(..).partition::<Vec<_>, _>(stale);
        self.waiting = remaining.into();
        self.recount_merge_steps();
        stale_proposals
    }

    /// The leadership as this replica knows it.
    pub fn leadership(&self) -> LeadershipState {
        self.leadership
    }

    /// Whether this replica leads and has applied everything committed before.
    pub fn is_ready(&self) -> bool {
        self.leadership.ready
    }

    /// Number of waiting commands.
    pub fn len(&self) -> usize {
        self.waiting.len() + self.bulk.len()
    }

    /// Sets whether the shard is prepared for a merge.
    pub fn set_merge_prepared(&mut self, merge_prepared: bool) {
        self.merge_prepared = merge_prepared;
    }

    /// Pauses the queue until [`Queue::resume`]. Returns false if it is already paused.
    pub fn pause(&mut self) -> bool {
        !std::mem::replace(&mut self.paused, true)
    }

    /// Whether the queue is paused.
    pub fn is_paused(&self) -> bool {
        self.paused
    }

    /// Ends the pause.
    pub fn resume(&mut self) {
        self.paused = false;
    }

    /// Whether an entry can be proposed now.
    pub fn proposable(&self, entries_in_flight_max: usize) -> bool {
        self.leadership.ready
            && !self.paused
            && self.entries_in_flight < entries_in_flight_max
            && self.next().is_some()
    }

    /// How soon the next entry is needed; `None` if none is needed or can be proposed now.
    pub fn urgency(&self, entries_in_flight_max: usize) -> Option<Urgency> {
        // Commands with the lowest urgency wait for the entry of an open run, while there is one.
        let is_needed = self.urgency > Urgency::WithRun || !self.buffer.has_open_runs();
        (is_needed && self.proposable(entries_in_flight_max)).then_some(self.urgency)
    }

    /// The index of the first command that can be proposed now.
    fn next(&self) -> Option<usize> {
        // A proposal for a later epoch waits, and so do all behind it, which keeps their order.
        let due = |proposal: &Proposal| proposal.epoch <= self.leadership.epoch;
        if !self.merge_prepared {
            return self.waiting.front().is_some_and(due).then_some(0);
        }
        if self.merge_steps == 0 {
            return None;
        }
        let mut waiting = self.waiting.iter();
        waiting.position(|proposal| due(proposal) && allowed_during_merge(&proposal.command))
    }

    /// Removes the commands of the next entry, up to a size. During a merge, that is one command
    /// that is allowed then.
    pub fn dequeue(&mut self, bytes_max: usize) -> Vec<Proposal> {
        if self.merge_prepared {
            let next = self.next().and_then(|index| self.waiting.remove(index));
            self.merge_steps -= usize::from(next.is_some());
            return next.into_iter().collect();
        }

        let (mut bytes, mut count) = (0, 0);
        for proposal in &self.waiting {
            bytes += pushed_bytes(proposal.command.len());
            // The node reads the state directly after an exclusive command, such as a checksum.
            let alone = is_exclusive(&proposal.command);
            // A command larger than the maximum size gets an entry of its own.
            if proposal.epoch > self.leadership.epoch || (count > 0 && (alone || bytes > bytes_max))
            {
                break;
            }
            count += 1;
            if alone {
                break;
            }
        }

        let dequeued: Vec<Proposal> = self.waiting.drain(..count).collect();
        debug_assert!(
            dequeued.len() <= 1 || !dequeued.iter().any(|one| is_exclusive(&one.command)),
            "an exclusive command has an entry of its own"
        );
        self.recount_merge_steps();
        dequeued
    }

    /// Updates the count after commands were removed.
    /// A removal cannot raise the count, so the usual case without a merge needs no scan.
    fn recount_merge_steps(&mut self) {
        if self.merge_steps > 0 {
            let waiting = self.waiting.iter();
            let passing = waiting.filter(|proposal| allowed_during_merge(&proposal.command));
            self.merge_steps = passing.count();
        }
    }

    /// Removes all waiting commands, because the replica stops.
    pub fn drain(&mut self) -> Vec<Proposal> {
        self.leadership = LeadershipState {
            // No later epoch exists, so the queue admits no further command.
            epoch: LeaderEpoch::NEVER,
            is_leader: false,
            ready: false,
        };
        self.merge_steps = 0;
        self.buffer.clear();
        self.waiting.drain(..).chain(self.bulk.drain(..)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use carillon_core::command::{
        AdvanceOutbox, Checksum, CompleteNotifications, RollbackMerge, TypedCommand as _,
    };
    use carillon_core::ids::ReplicaId;
    use carillon_core::merge::MergeId;

    const ME: ReplicaId = ReplicaId(7);

    /// The first epoch of this replica in a term; [`LeaderEpoch::ANY`] for term 0.
    fn epoch(term: u64) -> LeaderEpoch {
        match term {
            0 => LeaderEpoch::ANY,
            term => LeaderEpoch::first(term, Some(ME)),
        }
    }

    fn proposal(term: u64, bytes: usize) -> Proposal {
        Proposal {
            command: Bytes::from(vec![0; bytes]),
            origin: Origin::Nobody,
            epoch: epoch(term),
        }
    }

    /// A queue of the leader of term 3, in which one bulk command waits.
    fn queue_with_bulk() -> Queue {
        let reports = Vec::new();
        let bulk = Proposal {
            command: CompleteNotifications { reports }.encoded(),
            ..proposal(3, 0)
        };
        let mut queue = Queue::default();
        queue.set_leadership(epoch(3), true, true);
        assert!(queue.push(bulk, usize::MAX).is_ok());
        queue
    }

    #[test]
    fn entry_of_a_send_leaves_bulk_commands_for_their_turn() {
        let mut queue = queue_with_bulk();
        assert_eq!(queue.urgency(1), None);
        assert!(queue.push(proposal(3, 1), usize::MAX).is_ok());
        assert_eq!(queue.dequeue(usize::MAX).len(), 1);
        assert_eq!((queue.urgency(1), queue.has_bulk()), (None, true));
        queue.release_bulk();
        assert_eq!(queue.urgency(1), Some(Urgency::Bulk));
        assert_eq!(queue.dequeue(usize::MAX).len(), 1);
    }

    #[test]
    fn bulk_command_is_answered_if_its_turn_never_comes() {
        let deposed = queue_with_bulk().set_leadership(epoch(4), false, false);
        let rejected = queue_with_bulk().end_epoch(epoch(3));
        let stopped = queue_with_bulk().drain();
        assert_eq!([deposed, rejected, stopped].map(|all| all.len()), [1; 3]);
    }

    #[test]
    fn bulk_commands_count_against_the_limit_and_leave_a_crowded_queue() {
        let mut queue = queue_with_bulk();
        assert_eq!(queue.admits(epoch(3), 1, 1), Err(EnqueueError::Full));
        assert!(queue.push(proposal(3, 1), 2).is_ok());
        assert_eq!(queue.dequeue(usize::MAX).len(), 2);
    }

    #[test]
    fn most_urgent_command_takes_all_others_along() {
        let deferrable = || Proposal {
            command: AdvanceOutbox { items: Vec::new() }.encoded(),
            origin: Origin::Request(RequestSource::Lane { sequence: 0 }),
            ..proposal(3, 0)
        };
        let mut queue = Queue::default();
        queue.set_leadership(epoch(3), true, true);
        let mut urgency_after = |proposals: Vec<Proposal>| {
            let count = proposals.len();
            for proposal in proposals {
                assert!(queue.push(proposal, usize::MAX).is_ok());
            }
            let urgency = queue.urgency(1);
            assert_eq!(queue.dequeue(usize::MAX).len(), count);
            urgency
        };
        let mixed = vec![deferrable(), proposal(3, 1), deferrable()];
        assert_eq!(urgency_after(mixed), Some(Urgency::Urgent));
        assert_eq!(urgency_after(vec![deferrable()]), Some(Urgency::Deferrable));
        let many = (0..=DEFERRED_COMMANDS_MAX).map(|_| deferrable());
        assert_eq!(urgency_after(many.collect()), Some(Urgency::Urgent));
        assert_eq!(urgency_after(Vec::new()), None);
        assert!((0..3).all(|_| queue.push(deferrable(), 4).is_ok()));
        assert_eq!(queue.urgency(1), Some(Urgency::Urgent), "a small queue");
    }

    #[test]
    fn accepts_proposals_for_own_or_newer_term_only() {
        // (known term, is leader, requested term, accepted)
        for (known, is_leader, requested, dequeued) in [
            (3, true, 3, true),
            (3, true, 2, false),
            (3, true, 4, true),
            (3, true, 0, true),
            (3, false, 3, false),
            (3, false, 4, true),
            (3, false, 0, false),
        ] {
            let mut queue = Queue::default();
            queue.set_leadership(epoch(known), is_leader, is_leader);
            let result = queue.push(proposal(requested, 1), 10);
            assert_eq!(
                result.is_ok(),
                dequeued,
                "known {known} leader {is_leader} requested {requested}"
            );
        }
    }

    #[test]
    fn new_term_returns_stale_proposals() {
        let mut queue = Queue::default();
        queue.set_leadership(epoch(3), true, true);
        for term in [3, 0, 4] {
            assert!(queue.push(proposal(term, 1), 10).is_ok());
        }
        let stale_proposals = queue.set_leadership(epoch(4), true, true);
        assert_eq!(
            stale_proposals
                .iter()
                .map(|proposal| proposal.epoch.term())
                .collect::<Vec<_>>(),
            [3]
        );
        let stale_proposals = queue.set_leadership(epoch(5), false, false);
        assert_eq!(
            stale_proposals
                .iter()
                .map(|proposal| proposal.epoch.term())
                .collect::<Vec<_>>(),
            [0, 4]
        );
        assert_eq!(queue.len(), 0);
    }

    #[test]
    fn rejected_proposal_ends_leader_epoch_within_term() {
        let mut queue = Queue::default();
        queue.set_leadership(epoch(3), true, true);
        let first = queue.leadership().epoch;
        assert!(queue.push(proposal(3, 1), 10).is_ok());
        assert!(queue.push(proposal(3, 1), 10).is_ok());
        assert_eq!(queue.dequeue(1).len(), 1);
        // The entry is rejected, and so are the waiting proposals and those that arrive later for
        // the epoch.
        assert_eq!(queue.end_epoch(first).len(), 1);
        assert!(queue.push(proposal(3, 1), 10).is_err());
        assert!(
            queue.end_epoch(first).is_empty(),
            "the epoch has already ended"
        );
        let again = Proposal {
            epoch: queue.leadership().epoch,
            ..proposal(3, 1)
        };
        assert!(queue.push(again, 10).is_ok());
        assert!(queue.proposable(1));
        // Another notification about the same leadership has no effect.
        assert!(queue.set_leadership(epoch(3), true, true).is_empty());
        assert_eq!((queue.leadership().epoch, queue.len()), (first.next(), 1));
        // The replica stops leading, and leads again in the same term.
        assert_eq!(
            queue
                .set_leadership(LeaderEpoch::first(3, None), false, false)
                .len(),
            1
        );
        assert!(queue.set_leadership(epoch(3), true, true).is_empty());
        let ended = Proposal {
            epoch: first.next(),
            ..proposal(3, 1)
        };
        assert!(queue.push(ended, 10).is_err());
        queue.set_leadership(epoch(4), true, true);
        assert_eq!(queue.leadership().epoch, epoch(4));
    }

    #[test]
    fn proposals_for_future_epoch_wait() {
        let mut queue = Queue::default();
        // The replica is a candidate. Others know that it has won before it does.
        queue.set_leadership(LeaderEpoch::first(3, None), false, false);
        assert!(queue.push(proposal(3, 1), 10).is_ok());
        assert!(!queue.proposable(1));
        assert!(queue.set_leadership(epoch(3), true, true).is_empty());
        assert!(queue.proposable(1));
        // Another replica with a larger id may win the same term.
        let later = LeaderEpoch::first(3, Some(ReplicaId(8)));
        assert_eq!(queue.set_leadership(later, false, false).len(), 1);
        assert!(queue.push(proposal(3, 1), 10).is_err());
    }

    #[test]
    fn entries_have_maximum_size_but_are_never_empty() {
        let mut queue = Queue::default();
        queue.set_leadership(epoch(1), true, true);
        for bytes in [100, 10, 10, 10] {
            assert!(queue.push(proposal(1, bytes), 10).is_ok());
        }
        assert_eq!(queue.dequeue(30).len(), 1, "the large command alone");
        assert_eq!(queue.dequeue(30).len(), 2);
        assert_eq!(queue.dequeue(30).len(), 1);
    }

    #[test]
    fn checksum_has_its_own_entry() {
        let mut queue = Queue::default();
        queue.set_leadership(epoch(1), true, true);
        let checksum = || Proposal {
            command: Checksum { nonce: u64::MAX }.encoded(),
            origin: Origin::Nobody,
            epoch: epoch(1),
        };
        for proposal in [proposal(1, 1), checksum(), checksum(), proposal(1, 1)] {
            assert!(queue.push(proposal, 10).is_ok());
        }
        let mut sizes = Vec::new();
        while queue.len() > 0 {
            sizes.push(queue.dequeue(1_000).len());
        }
        assert_eq!(sizes, [1, 1, 1, 1]);
    }

    #[test]
    fn prepared_shard_proposes_only_merge_steps_and_keeps_order() {
        let mut queue = Queue::default();
        queue.set_leadership(epoch(1), true, true);
        let rollback = |term| Proposal {
            command: RollbackMerge {
                merge_id: MergeId(5),
            }
            .encoded(),
            ..proposal(term, 1)
        };
        queue.set_merge_prepared(true);
        for bytes in [10, 11] {
            assert!(queue.push(proposal(1, bytes), 10).is_ok());
        }
        assert!(!queue.proposable(1));
        assert!(queue.dequeue(1_000).is_empty());
        assert!(queue.push(rollback(1), 10).is_ok());
        assert!(queue.push(proposal(1, 12), 10).is_ok());
        assert!(queue.push(rollback(0), 10).is_ok());
        for _ in 0..2 {
            assert!(queue.proposable(1));
            let dequeued = queue.dequeue(1_000);
            assert_eq!(dequeued.len(), 1);
            assert!(allowed_during_merge(&dequeued[0].command));
        }
        assert!(!queue.proposable(1));
        // A command of an ended epoch is not proposed.
        assert!(queue.push(rollback(1), 10).is_ok());
        assert_eq!(queue.end_epoch(epoch(1)).len(), 4);
        assert!(!queue.proposable(1));
        let epoch = queue.leadership().epoch;
        for bytes in [10, 11, 12] {
            let again = Proposal {
                epoch,
                ..proposal(1, bytes)
            };
            assert!(queue.push(again, 3).is_ok(), "the limit is unchanged");
        }
        assert!(matches!(
            queue.push(proposal(0, 1), 3),
            Err((_, EnqueueError::Full))
        ));
        assert!(!queue.proposable(1));
        queue.set_merge_prepared(false);
        assert!(queue.proposable(1));
        let sizes: Vec<usize> = queue
            .dequeue(1_000)
            .iter()
            .map(|queued| queued.command.len())
            .collect();
        assert_eq!(sizes, [10, 11, 12]);
    }

    #[test]
    fn new_leader_of_prepared_shard_holds_proposals() {
        let mut queue = Queue::default();
        queue.set_merge_prepared(true);
        assert!(queue.push(proposal(3, 1), 10).is_ok());
        assert!(queue.set_leadership(epoch(3), true, true).is_empty());
        assert!(!queue.proposable(1));
        // The waiting proposals are rejected when another replica leads.
        assert_eq!(
            queue
                .set_leadership(LeaderEpoch::first(4, None), false, false)
                .len(),
            1
        );
        queue.set_leadership(epoch(5), true, true);
        assert!(queue.push(proposal(5, 1), 10).is_ok());
        queue.set_merge_prepared(false);
        assert!(queue.proposable(1));
    }

    #[test]
    fn paused_queue_keeps_all_proposals() {
        let mut queue = Queue::default();
        queue.set_leadership(epoch(1), true, true);
        assert!(queue.push(proposal(1, 10), 10).is_ok());
        assert!(queue.pause());
        assert!(!queue.pause(), "already paused");
        assert!(queue.push(proposal(1, 10), 10).is_ok());
        assert!(!queue.proposable(1));
        queue.resume();
        assert!(queue.proposable(1));
        assert_eq!(queue.dequeue(1_000).len(), 2);
    }

    #[test]
    fn full_queue_rejects_proposals() {
        let mut queue = Queue::default();
        queue.set_leadership(epoch(1), true, true);
        assert!(queue.push(proposal(1, 1), 1).is_ok());
        let (_, problem) = queue.push(proposal(1, 1), 1).expect_err("full");
        assert_eq!(problem, EnqueueError::Full);
    }
}
