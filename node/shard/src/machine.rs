//! The state machine of a shard: applies committed log entries with `carillon_core::apply`.
//!
//! A shard has a range of *slots*, the hash values of ids. A *split* gives the upper part to a new
//! shard, and a *merge* absorbs the right neighbour. Only an *active* replica, the leader of a
//! cluster that accepts writes, passes new messages to the fan-out. That delivers them to the
//! members' inboxes, and finds missed ones in the state's *outbox*.
//!
//! Raft passes several entries at once, and each entry has many commands. Such a batch takes three
//! steps. The commands change an open store batch. One write commits that batch. Then the machine
//! tells the other modules of the node what has changed.
//!
//! Owner of the state: the shard's part of the state store, through [`ShardStore`], and the clock
//! of message ids. Invariant: state, clock and applied record (the log position) change in one write.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use carillon_clock as clock;
use carillon_core::apply::{ApplyContext, Effects, SideEffect, apply};
use carillon_core::command::BatchReader;
use carillon_core::ids::{ConversationId, NodeId, Seq, ShardId, Slot, SlotRange};
use carillon_core::jobs::Wakeup;
use carillon_core::merge::MergeState;
use carillon_core::records::{MessageRecord, ShardClock};
use carillon_core::version::ClusterVersion;
use carillon_log::failpoint;
use carillon_raft::{
    AppliedRecord, CommittedEntry, FailedEntry, FlushJob, Machine, Output, RaftReplica,
    SnapshotContent,
};
use carillon_routing::convert::raft_replica;
use carillon_routing::pushes::{LiveMessage, PushPosition};
use carillon_store::{MergedShard, ShardBatch, ShardStore, SplitOff, StoreError, slow_reads};
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

use crate::Shared;
use crate::failures::{apply_contained, decoded, exit_if_unsupported};
use crate::fanout::Fanout;
use crate::fanout::batch::LiveRecipients;
use crate::flush::Flusher;
use crate::prefetch::Prefetcher;
use crate::recent_changes::Bucket;
use crate::snapshot::{Content, ReceivedSnapshot, clock_of};

/// The state machine of one replica.
pub struct ShardMachine {
    shard: ShardId,
    flusher: Arc<Flusher>,
    state: ShardStore,
    prefetcher: Prefetcher,
    clock: ShardClock,
    shared: Shared,
    fanout: Arc<Fanout>,
    new_messages: NewMessages,
    /// The owners of the keys that the open batch has written. `note_changes` records them, so that
    /// a subscribed node learns what it has missed during a change of the leader.
    changed: Vec<Bucket>,
    /// Dropped with the machine, after the store's shard. This resolves [`MachineEnded`].
    _lives: oneshot::Sender<Infallible>,
}

/// The timeline entries that the open batch has stored. Empty between batches, which reuse the memory.
#[derive(Default)]
struct NewMessages {
    /// The entries for the fan-out. Only an active replica collects them.
    stored: Vec<(ConversationId, Seq, MessageRecord)>,
    /// Pushes of these entries to users who watch their conversations, each with its node.
    live: Vec<(NodeId, LiveMessage)>,
    /// For each element of `stored`: the users who get such a push.
    live_recipients: Vec<LiveRecipients>,
    /// The messages for the search index, if search is enabled.
    searched: Vec<(ConversationId, Seq)>,
}

/// The values at the start of a batch. Later steps compare them to find out what has changed.
#[derive(Clone, Copy)]
struct BatchStart {
    is_active: bool,
    slots: SlotRange,
    merges: MergeState,
    cluster_version: ClusterVersion,
    /// This thread's count of reads that waited for the disk. Its growth turns the prefetcher on.
    slow_reads: u64,
}

/// What the commands of a batch ask of the machine, besides their changes of records.
#[derive(Default)]
struct BatchEvents {
    /// The shard's merge state after the last applied entry.
    merges: MergeState,
    /// The nonce of a requested checksum, and the log index of the request.
    checksum: Option<(u64, u64)>,
    split: Option<NewShard>,
    /// The right neighbour, if this shard absorbs it.
    merged: Option<MergedShard>,
    /// A standby has replaced the state with a base backup.
    is_replaced: bool,
    /// The slots that may have new jobs.
    wakeups: Vec<Wakeup>,
}

/// The shard that a split creates.
struct NewShard {
    id: ShardId,
    first_slot: Slot,
    voters: Vec<RaftReplica>,
}

/// Resolves when a state machine was dropped, and no longer uses the shard's part of the store.
pub type MachineEnded = oneshot::Receiver<Infallible>;

impl ShardMachine {
    /// Creates the state machine of a shard's part of the store.
    pub fn new(
        flusher: Arc<Flusher>,
        state: ShardStore,
        shared: Shared,
        fanout: Arc<Fanout>,
    ) -> (Self, MachineEnded) {
        let (shard, clock) = (state.id(), state.clock());
        let merges = state.merges();
        shared.merges.send_replace(merges);
        if let Some(merge_id) = merges.prepared_by {
            // The state was read from disk, so it is durable.
            shared.set_persisted_merge(merge_id);
        }

        let (lives, ended) = oneshot::channel();
        let machine = Self {
            shard,
            flusher,
            state,
            prefetcher: Prefetcher::new(),
            clock,
            shared,
            fanout,
            new_messages: NewMessages::default(),
            changed: Vec::new(),
            _lives: lives,
        };
        (machine, ended)
    }
}

impl ShardMachine {
    /// Invalidates what is derived from the state, after a snapshot or a standby's base backup.
    fn on_state_replaced(&self) {
        self.shared.lists.invalidate();
        self.reset_recent_changes();
        if let Some(changes) = &self.shared.searched {
            changes.note_missed();
        }
    }

    /// Notes what a committed batch has changed, for the nodes that resume at a later leader.
    fn note_changes(&mut self, entries: &[CommittedEntry]) {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
            return;
        };
        let (term, index) = (last.term, last.index);
        let mut changes = self.shared.recent_changes.lock();
        changes.note(first.index, PushPosition { term, index }, &self.changed);
        self.changed.clear();
        if last.proposed_here {
            self.shared.applied_while_leading.notify_one();
        }
    }

    /// Makes all nodes read their subscribed topics again when they resume at a new leader. The
    /// state has changed without a write of its keys, so the list of recent changes is incomplete.
    fn reset_recent_changes(&self) {
        self.shared.recent_changes.lock().start_over();
        self.shared.subscribers.end_positions();
    }

    /// Drops what is derived from a batch that was undone.
    fn discard_batch(&mut self) {
        self.clock = self.state.clock();
        self.new_messages.stored.clear();
        self.new_messages.live.clear();
        self.new_messages.live_recipients.clear();
        self.new_messages.searched.clear();
        // The kept replies and a requested checksum may be of commands that were undone.
        self.shared.outcomes.clear();
        self.shared.checksums.skip_waiting();
    }

    /// Handles the merge of the right neighbour into this shard.
    fn on_merge_committed(&self, right: ShardId) {
        self.shared.lists.invalidate();
        self.reset_recent_changes();
        // Use the current flag: a replica that becomes leader after this reads the outbox later
        // anyway.
        let is_active = self.shared.is_active.load(Ordering::Acquire);
        self.fanout.on_absorbed(self.shard, right, is_active);
        // The jobs of the absorbed shard are new here.
        self.shared.jobs.restart();
        self.shared.slots_changed.notify_one();
    }

    /// Handles a committed change of the shard's merge state.
    fn on_merge_state_change(&self, before: MergeState, now: MergeState) {
        if now.absorbed != before.absorbed {
            failpoint::hit("shard.merge_committed");
        } else if now.prepared_by.is_some() {
            tracing::info!(
                shard = self.shard.0,
                merge = now.seen.0,
                "shard prepared for merge"
            );
            failpoint::hit("shard.prepared");
        } else {
            tracing::info!(
                shard = self.shard.0,
                merge = now.seen.0,
                "merge rolled back"
            );
            failpoint::hit("shard.rolled_back");
        }
        self.shared.merges.send_replace(now);
    }

    /// Passes a committed batch to the watchers of conversations, the search index and the job workers.
    fn publish_changes(&mut self, events: &BatchEvents) {
        let new = &mut self.new_messages;
        if !new.live.is_empty() {
            self.fanout.push_live_messages(self.shard, &new.live);
            new.live.clear();
        }

        if let Some(changes) = &self.shared.searched
            && !new.searched.is_empty()
        {
            changes.note(new.searched.drain(..));
        }

        if events.is_replaced {
            self.on_state_replaced();
        }

        // Use the current flag: a replica that becomes active after this write reads all slots.
        if !events.wakeups.is_empty() && self.shared.is_active.load(Ordering::Acquire) {
            self.shared.jobs.note(&events.wakeups, clock::now());
        }
    }

    /// Handles what a committed batch has changed about the shard itself: its slots, its cluster
    /// version, or its part in a merge.
    fn on_shard_changes(&self, start: &BatchStart, events: &BatchEvents) {
        if let Some(new) = &events.split {
            failpoint::hit("shard.split_applied");
            tracing::info!(
                shard = self.shard.0,
                new_shard = new.id.0,
                slot = new.first_slot.0,
                "shard split"
            );
            self.shared.slots_changed.notify_one();
        }

        if self.clock.cluster_version != start.cluster_version {
            tracing::info!(
                shard = self.shard.0,
                cluster_version = self.clock.cluster_version.0,
                "shard follows a new cluster version"
            );
        }

        if let Some(right) = events.merged {
            tracing::info!(shard = self.shard.0, absorbed = right.id.0, "shards merged");
            self.on_merge_committed(right.id);
        }
        if events.merges != start.merges {
            self.on_merge_state_change(start.merges, events.merges);
        }
    }

    /// Passes the stored entries of a committed batch to the fan-out, which delivers them to inboxes.
    fn start_fanout(&mut self, start: &BatchStart) {
        if !start.is_active && self.shared.is_active.load(Ordering::Acquire) {
            // The replica became leader meanwhile, and may have read the outbox before this write.
            self.fanout.on_leadership_change(self.shard, true);
        }

        let new = &mut self.new_messages;
        if self.state.slots() != start.slots {
            // After a split, the new shard has the outbox of the conversations that it got.
            let slots = self.state.slots();
            new.stored
                .retain(|(conversation, ..)| slots.contains(conversation.slot()));
            // The positions no longer match. An empty list is safe: these deliveries are then not
            // delayed for online users.
            new.live_recipients = vec![LiveRecipients::default(); new.stored.len()];
        }

        debug_assert_eq!(
            new.stored.len(),
            new.live_recipients.len(),
            "each stored entry has its live recipients"
        );
        if !new.stored.is_empty() {
            self.fanout
                .stored(self.shard, &new.stored, &new.live_recipients);
            new.stored.clear();
            new.live_recipients.clear();
        }
    }
}

/// Runs the commands of one batch, and collects what must happen after its commit.
struct Applier<'a> {
    shard: ShardId,
    start: BatchStart,
    shared: &'a Shared,
    new_messages: &'a mut NewMessages,
    events: BatchEvents,
}

impl Applier<'_> {
    /// Applies the entries to the open batch. Returns the effects of the commands of each entry.
    fn apply_entries(
        mut self,
        batch: &mut ShardBatch<'_>,
        clock: &mut ShardClock,
        entries: &[CommittedEntry],
    ) -> Result<(Vec<Output>, BatchEvents), FailedEntry> {
        let shard = self.shard;
        let mut all = Vec::with_capacity(entries.len());
        for entry in entries {
            // Raft's own entries have no commands.
            let Some(payload) = &entry.payload else {
                all.push(Output::default());
                continue;
            };

            exit_if_unsupported(payload, clock.cluster_version);
            let effects = apply_contained(shard, entry, payload, |finished| {
                self.apply_commands(batch, clock, entry, payload, finished)
            })?;
            all.push(if entry.proposed_here {
                Output::new(effects)
            } else {
                Output::default()
            });
        }
        Ok((all, self.events))
    }

    /// Applies the commands of one entry, and counts them in `finished`. Returns their effects only
    /// if this replica has proposed the entry, because no caller waits on the other replicas.
    fn apply_commands(
        &mut self,
        batch: &mut ShardBatch<'_>,
        clock: &mut ShardClock,
        entry: &CommittedEntry,
        payload: &Bytes,
        finished: &mut usize,
    ) -> Vec<Effects> {
        let (shared, slots) = (self.shared, self.start.slots);
        let mut commands = decoded(BatchReader::new(payload.clone()));
        let (at, batch_context) = (commands.at(), commands.batch_context());
        shared.load.applied(commands.remaining() as u64);
        let mut effects = Vec::with_capacity(if entry.proposed_here {
            commands.remaining()
        } else {
            0
        });

        let mut context = ApplyContext::new(self.shard, slots, at, clock)
            .with_merge_state(self.events.merges)
            .with_batch_context(batch_context);
        if !entry.proposed_here {
            // Only the proposer pushes to online users, so the others need no list of them.
            context = context.without_deliveries();
        }

        while let Some((command, bytes)) = commands.next_sized() {
            let command = decoded(command);
            if entry.proposed_here {
                shared.load.counter.lock().count(&command, bytes, slots);
            }

            let id = command.id();
            let mut effect = apply(&mut *batch, &mut context, command);
            if let Some(id) = id {
                // A resent command has no second effect, and gets the reply of its first attempt.
                shared.outcomes.keep_or_restore(id, &mut effect.reply);
            }

            let stored_before = self.new_messages.stored.len();
            if let Some(side_effect) = effect.side_effect.take() {
                effect.side_effect = self.collect_side_effect(side_effect, entry);
            }
            // Find the recipients now: later commands of the batch may change the members.
            self.collect_live_messages(batch, stored_before);

            if entry.proposed_here {
                effects.push(effect);
            }
            *finished += 1;
        }

        self.events.merges = context.merge_state();
        self.events.wakeups.extend_from_slice(context.wakeups());
        effects
    }

    /// Keeps a side effect that the machine handles after the commit. Returns one that the proposer
    /// pushes to users or webhooks instead, in `Replica::notify`.
    fn collect_side_effect(
        &mut self,
        side_effect: SideEffect,
        entry: &CommittedEntry,
    ) -> Option<SideEffect> {
        let (new, events) = (&mut *self.new_messages, &mut self.events);
        let (is_active, has_search) = (self.start.is_active, self.shared.searched.is_some());
        if has_search {
            new.searched.extend(side_effect.first_stored());
        }

        match side_effect {
            SideEffect::Stored {
                conversation,
                seq,
                message,
            } if is_active => new.stored.push((conversation, seq, message)),
            SideEffect::StoredAfterSystemMessage {
                conversation,
                seq,
                system_message,
                message,
            } if is_active => {
                // The command has stored two entries, and the system message is the earlier one.
                let before = (conversation.clone(), seq.previous(), *system_message);
                new.stored.extend([before, (conversation, seq, message)]);
            }
            SideEffect::Replayed { stored, is_loaded } => {
                events.is_replaced |= is_loaded;
                if has_search {
                    new.searched.extend(stored);
                }
            }
            SideEffect::ChecksumRequested { nonce } => events.checksum = Some((nonce, entry.index)),
            SideEffect::Split {
                new_shard,
                at,
                replicas,
            } => {
                events.split = Some(NewShard {
                    id: new_shard,
                    first_slot: at,
                    voters: replicas.iter().map(raft_replica).collect(),
                });
            }
            SideEffect::CommitMerge { shard, slots, .. } => {
                events.merged = Some(MergedShard { id: shard, slots });
            }
            event @ (SideEffect::Delivered { .. }
            | SideEffect::RunDelivered { .. }
            | SideEffect::ConversationStateChanged { .. }
            | SideEffect::ContactChanged { .. }
            | SideEffect::FeedsChanged { .. }
            | SideEffect::Revised { .. }
            | SideEffect::PresenceChanged { .. }
            | SideEffect::DevicesDisconnected { .. }
            | SideEffect::UserDisconnected { .. }
            | SideEffect::Reported { .. }
            | SideEffect::TokensRevoked { .. }
            | SideEffect::DeadLettersEvicted { .. }
            | SideEffect::Hidden { .. })
                if entry.proposed_here =>
            {
                return Some(event);
            }
            // The guards above have failed: this replica is not active, or not the proposer.
            _ => {}
        }
        None
    }

    /// Prepares the pushes to watchers, for the stored entries from position `first` on.
    fn collect_live_messages(&mut self, batch: &ShardBatch<'_>, first: usize) {
        let (subscribers, new) = (&self.shared.subscribers, &mut *self.new_messages);
        for stored in &new.stored[first..] {
            let live_before = new.live.len();
            subscribers.add_live_messages(batch, stored, &mut new.live);
            new.live_recipients
                .push(LiveRecipients::of(&new.live[live_before..]));
        }
    }
}

/// Commits a batch with its applied record, and with its split or merge. A merge also advances
/// `clock` past that of the absorbed shard.
fn commit(
    batch: ShardBatch<'_>,
    applied: &[u8],
    clock: &mut ShardClock,
    events: &BatchEvents,
) -> Result<(), StoreError> {
    // A split and a merge each end their batch (`ends_batch`), so a batch never has both.
    match (&events.split, &events.merged) {
        (None, None) => batch.commit_with_merge_state(applied, *clock, events.merges),
        (None, Some(right)) => {
            failpoint::hit("shard.merge_committing");
            *clock = batch.commit_merge(applied, *clock, events.merges, right)?;
            Ok(())
        }
        (Some(new), _) => {
            let new = SplitOff {
                id: new.id,
                at: new.first_slot,
                applied: &AppliedRecord::beginning(&new.voters).encode(),
            };
            failpoint::hit("shard.split");
            batch.commit_split(applied, *clock, &new)
        }
    }
}

impl Machine for ShardMachine {
    fn applied(&self) -> Option<Bytes> {
        self.state.applied().cloned()
    }

    fn apply(
        &mut self,
        entries: &[CommittedEntry],
        applied: Bytes,
    ) -> Result<Vec<Output>, FailedEntry> {
        debug_assert!(
            entries.is_sorted_by(|one, next| one.index + 1 == next.index),
            "the entries of a batch are consecutive"
        );
        debug_assert!(
            self.new_messages.stored.is_empty() && self.new_messages.live.is_empty(),
            "the previous batch has published or discarded its messages"
        );
        let start = BatchStart {
            is_active: self.shared.is_active.load(Ordering::Acquire),
            slots: self.state.slots(),
            merges: self.state.merges(),
            cluster_version: self.clock.cluster_version,
            slow_reads: slow_reads(),
        };

        let mut batch = self.state.begin();
        let applier = Applier {
            shard: self.shard,
            start,
            shared: &self.shared,
            new_messages: &mut self.new_messages,
            events: BatchEvents {
                merges: start.merges,
                ..BatchEvents::default()
            },
        };
        let (effects, events) = match applier.apply_entries(&mut batch, &mut self.clock, entries) {
            Ok(done) => done,
            Err(failed) => {
                // This undoes the changes of all entries, also of those before the failed one.
                drop(batch);
                self.discard_batch();
                return Err(failed);
            }
        };
        self.changed
            .extend(batch.written_keys().filter_map(Bucket::of_key));

        // One write, so that a crash cannot separate the state from its log position.
        if let Err(error) = commit(batch, &applied, &mut self.clock, &events) {
            fatal(self.shard, "write of applied state", &error);
        }
        debug_assert!(
            self.state.clock() == self.clock && self.state.merges() == events.merges,
            "the clock and the merge state are stored with their batch"
        );

        // Other modules may learn only of what is committed.
        self.note_changes(entries);
        self.prefetcher
            .count_slow_reads(slow_reads() - start.slow_reads);
        self.publish_changes(&events);
        self.on_shard_changes(&start, &events);

        // The request has ended the batch, so all replicas hash the state at the same log index. A
        // request that was proposed twice has the same nonce, and only its first entry counts.
        if let Some((nonce, index)) = events.checksum
            && self.shared.checksums.is_first(nonce)
        {
            match self.state.snapshot() {
                Ok(snapshot) => self.shared.checksums.pin(nonce, index, snapshot),
                Err(error) => fatal(self.shard, "snapshot for a checksum", &error),
            }
        }

        self.start_fanout(&start);
        Ok(effects)
    }

    fn ends_batch(&self, payload: &Bytes) -> bool {
        // All replicas must compute a checksum directly after its entry, so it ends the batch. A
        // split or merge is stored in one write together with its entry.
        carillon_core::command::is_exclusive_batch(payload)
    }

    fn prepare<'a>(&'a mut self, entries: &'a [CommittedEntry]) -> Option<BoxFuture<'a, ()>> {
        // Raft awaits this before `apply`, which must not wait for the disk for long. So it reads
        // ahead while the disk is slow, and waits while the store stalls writes.
        if !self.prefetcher.is_needed() {
            return self.flusher.write_stall();
        }
        Some(Box::pin(async move {
            let subscribers = &self.shared.subscribers;
            self.prefetcher
                .fetch(&mut self.state, subscribers, entries)
                .await;
            if let Some(stall) = self.flusher.write_stall() {
                stall.await;
            }
        }))
    }

    fn flush(&self) -> FlushJob {
        let job = self.flusher.job(self.shard);
        let (reader, last) = (self.state.reader(), self.state.applied().cloned());
        Box::new(move || match job() {
            // The shard's state was absorbed, so nothing of its log is needed.
            Err(error) if reader.is_merged() => last.ok_or(error),
            flushed => flushed,
        })
    }

    fn snapshot(&self) -> io::Result<(Bytes, SnapshotContent)> {
        let snapshot = self.state.snapshot().map_err(io::Error::other)?;
        let applied = snapshot.applied().cloned().ok_or_else(|| {
            io::Error::other(format!(
                "shard {} has not applied any entry yet",
                self.shard.0
            ))
        })?;
        Ok((applied, Arc::new(Content::Shard(Arc::new(snapshot)))))
    }

    fn install(&mut self, applied: Bytes, data: SnapshotContent) -> io::Result<()> {
        let received = data
            .downcast::<ReceivedSnapshot>()
            .map_err(|_| io::Error::other("a shard received a snapshot that is not its own"))?;
        let clock = clock_of(&received)?;
        let had = self.state.slots();
        let slots = received
            .slots()
            .ok_or_else(|| io::Error::other("the snapshot of a shard does not name its slots"))?;

        let (before, merges) = (self.state.merges(), received.merges());
        let absorbed = self
            .state
            .install(received.files(), &applied, clock, slots, merges)
            .map_err(io::Error::other)?;
        self.clock = clock;

        // The snapshot replaces entries that may have requested a checksum.
        self.shared.checksums.skip_waiting();
        self.on_state_replaced();
        if let Some(absorbed) = absorbed {
            tracing::info!(
                shard = self.shard.0,
                absorbed = absorbed.0,
                "shards merged by a snapshot"
            );
            self.on_merge_committed(absorbed);
        }
        if merges != before {
            self.shared.merges.send_replace(merges);
        }
        if slots != had {
            self.shared.slots_changed.notify_one();
        }
        Ok(())
    }
}

/// Ends the process, because a failed write is never retried.
fn fatal(shard: ShardId, what: &str, error: &dyn std::error::Error) -> ! {
    tracing::error!(shard = shard.0, %error, "{what} failed; stopping the node, which recovers from durable state");
    std::process::abort()
}
