//! The state machine of a shard: applies committed log entries with `carillon_core::apply`.
//!
//! Owner of the state: the shard's part of the state store, through [`ShardStore`], and the clock
//! of message ids. Invariant: state, clock and applied record change in one write.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use carillon_clock as clock;
use carillon_core::apply::{ApplyContext, Effects, SideEffect, apply};
use carillon_core::command::BatchReader;
use carillon_core::ids::{ConversationId, NodeId, Seq, ShardId};
use carillon_core::merge::MergeState;
use carillon_core::records::{MessageRecord, ShardClock};
use carillon_log::failpoint;
use carillon_raft::{
    AppliedRecord, CommittedEntry, FailedEntry, FlushJob, Machine, RaftReplica, SnapshotContent,
};
use carillon_routing::convert::raft_replica;
use carillon_routing::pushes::{LiveMessage, PushPosition};
use carillon_store::{MergedShard, ShardStore, SplitOff, slow_reads};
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
    stored: Vec<(ConversationId, Seq, MessageRecord)>,
    /// The live messages among them, each with its node.
    live: Vec<(NodeId, LiveMessage)>,
    /// The users who get these, for each stored entry.
    live_recipients: Vec<LiveRecipients>,
    /// Stored messages for the search index, if search is enabled.
    searched: Vec<(ConversationId, Seq)>,
    /// The owners of the keys that the open batch has written.
    changed: Vec<Bucket>,
    /// Dropped with the machine, after the store's shard. This resolves [`MachineEnded`].
    _lives: oneshot::Sender<Infallible>,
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
            stored: Vec::new(),
            live: Vec::new(),
            live_recipients: Vec::new(),
            searched: Vec::new(),
            changed: Vec::new(),
            _lives: lives,
        };
        (machine, ended)
    }
}

impl ShardMachine {
    /// Invalidates what is derived from the state, after a snapshot or a standby's base backup.
    fn on_state_replaced(&self) {
        self.shared.lists.end();
        self.forget_changes();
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

    /// Makes all nodes read their topics again at their next resumption.
    fn forget_changes(&self) {
        self.shared.recent_changes.lock().start_over();
        self.shared.subscribers.end_positions();
    }

    /// Drops what is derived from a batch that was undone.
    fn forget_batch(&mut self) {
        self.clock = self.state.clock();
        self.stored.clear();
        self.live.clear();
        self.live_recipients.clear();
        self.searched.clear();
        self.shared.outcomes.clear();
        self.shared.checksums.skip_waiting();
    }

    /// Handles the merge of the right neighbour into this shard.
    fn on_merge_committed(&self, right: ShardId) {
        self.shared.lists.end();
        self.forget_changes();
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
}

impl Machine for ShardMachine {
    fn applied(&self) -> Option<Bytes> {
        self.state.applied().cloned()
    }

    fn apply(
        &mut self,
        entries: &[CommittedEntry],
        applied: Bytes,
    ) -> Result<Vec<Vec<Effects>>, FailedEntry> {
        let is_active = self.shared.is_active.load(Ordering::Acquire);
        let mut all = Vec::with_capacity(entries.len());
        let mut checksum = None;
        let mut split = None;
        let mut merged = None;
        let mut is_replaced = false;
        let slots = self.state.slots();
        let before = self.state.merges();
        let mut merges = before;
        let mut wakeups = Vec::new();
        let version_before = self.clock.cluster_version;
        let slow_reads_before = slow_reads();
        let mut batch = self.state.begin();
        for entry in entries {
            let Some(payload) = &entry.payload else {
                all.push(Vec::new());
                continue;
            };
            exit_if_unsupported(payload, self.clock.cluster_version);
            let effects = apply_contained(self.shard, entry, payload, |finished| {
                let mut commands = decoded(BatchReader::new(payload.clone()));
                let (at, batch_context) = (commands.at(), commands.batch_context());
                self.shared.load.applied(commands.remaining() as u64);
                let mut effects = Vec::with_capacity(if entry.proposed_here {
                    commands.remaining()
                } else {
                    0
                });
                let mut context = ApplyContext::new(self.shard, slots, at, &mut self.clock)
                    .with_merge_state(merges)
                    .with_batch_context(batch_context);
                if !entry.proposed_here {
                    context = context.without_deliveries();
                }
                while let Some((command, bytes)) = commands.next_sized() {
                    let command = decoded(command);
                    if entry.proposed_here {
                        self.shared
                            .load
                            .counter
                            .lock()
                            .count(&command, bytes, slots);
                    }
                    let id = command.id();
                    let mut effect = apply(&mut batch, &mut context, command);
                    if let Some(id) = id {
                        self.shared.outcomes.keep_or_restore(id, &mut effect.reply);
                    }
                    if self.shared.searched.is_some() {
                        self.searched.extend(
                            effect
                                .side_effect
                                .as_ref()
                                .and_then(SideEffect::first_stored),
                        );
                    }
                    let stored_before = self.stored.len();
                    match effect.side_effect.take() {
                        Some(SideEffect::Stored {
                            conversation,
                            seq,
                            message,
                        }) if is_active => {
                            self.stored.push((conversation, seq, message));
                        }
                        Some(SideEffect::StoredAfterSystemMessage {
                            conversation,
                            seq,
                            system_message,
                            message,
                        }) if is_active => {
                            let before = (conversation.clone(), seq.previous(), *system_message);
                            self.stored.extend([before, (conversation, seq, message)]);
                        }
                        Some(SideEffect::Replayed { stored, is_loaded }) => {
                            is_replaced |= is_loaded;
                            if self.shared.searched.is_some() {
                                self.searched.extend(stored);
                            }
                        }
                        Some(SideEffect::ChecksumRequested { nonce }) => {
                            checksum = Some((nonce, entry.index))
                        }
                        Some(SideEffect::Split {
                            new_shard,
                            at,
                            replicas,
                        }) => split = Some((new_shard, at, replicas)),
                        Some(SideEffect::CommitMerge { shard, slots, .. }) => {
                            merged = Some(MergedShard { id: shard, slots })
                        }
                        Some(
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
                            | SideEffect::Hidden { .. }),
                        ) if entry.proposed_here => effect.side_effect = Some(event),
                        _ => {}
                    }
                    for stored in &self.stored[stored_before..] {
                        // Later commands of the batch may change the members.
                        let subscribers = &self.shared.subscribers;
                        let live_before = self.live.len();
                        subscribers.add_live_messages(&batch, stored, &mut self.live);
                        self.live_recipients
                            .push(LiveRecipients::of(&self.live[live_before..]));
                    }
                    if entry.proposed_here {
                        effects.push(effect);
                    }
                    *finished += 1;
                }
                merges = context.merge_state();
                wakeups.extend_from_slice(context.wakeups());
                effects
            });
            match effects {
                Ok(effects) => all.push(effects),
                Err(failed) => {
                    drop(batch);
                    self.forget_batch();
                    return Err(failed);
                }
            }
        }
        self.changed
            .extend(batch.written_keys().filter_map(Bucket::of_key));
        let committed = match (&split, &merged) {
            (None, None) => batch.commit_with_merge_state(&applied, self.clock, merges),
            (None, Some(right)) => {
                failpoint::hit("shard.merge_committing");
                let clock = batch.commit_merge(&applied, self.clock, merges, right);
                clock.map(|clock| self.clock = clock)
            }
            (Some((new_shard, at, replicas)), _) => {
                let voters: Vec<RaftReplica> = replicas.iter().map(raft_replica).collect();
                let new = SplitOff {
                    id: *new_shard,
                    at: *at,
                    applied: &AppliedRecord::beginning(&voters).encode(),
                };
                failpoint::hit("shard.split");
                batch.commit_split(&applied, self.clock, &new)
            }
        };
        if let Err(error) = committed {
            fatal(self.shard, "write of applied state", &error);
        }
        self.note_changes(entries);
        self.prefetcher
            .count_slow_reads(slow_reads() - slow_reads_before);
        if !self.live.is_empty() {
            self.fanout.push_live_messages(self.shard, &self.live);
            self.live.clear();
        }
        if let Some(changes) = &self.shared.searched
            && !self.searched.is_empty()
        {
            changes.note(self.searched.drain(..));
        }
        if is_replaced {
            self.on_state_replaced();
        }
        // Use the current flag: a replica that becomes active after this write reads all slots.
        if !wakeups.is_empty() && self.shared.is_active.load(Ordering::Acquire) {
            self.shared.jobs.note(&wakeups, clock::now());
        }
        if let Some((new_shard, at, _)) = split {
            failpoint::hit("shard.split_applied");
            tracing::info!(
                shard = self.shard.0,
                new_shard = new_shard.0,
                slot = at.0,
                "shard split"
            );
            self.shared.slots_changed.notify_one();
        }
        if self.clock.cluster_version != version_before {
            tracing::info!(
                shard = self.shard.0,
                cluster_version = self.clock.cluster_version.0,
                "shard follows a new cluster version"
            );
        }
        if let Some(right) = merged {
            tracing::info!(shard = self.shard.0, absorbed = right.id.0, "shards merged");
            self.on_merge_committed(right.id);
        }
        if merges != before {
            self.on_merge_state_change(before, merges);
        }
        if let Some((nonce, index)) = checksum
            && self.shared.checksums.is_first(nonce)
        {
            match self.state.snapshot() {
                Ok(snapshot) => self.shared.checksums.compute(nonce, index, snapshot),
                Err(error) => fatal(self.shard, "snapshot for a checksum", &error),
            }
        }
        if !is_active && self.shared.is_active.load(Ordering::Acquire) {
            // The replica became leader meanwhile, and may have read the outbox before this write.
            self.fanout.on_leadership_change(self.shard, true);
        }
        if self.state.slots() != slots {
            // The new shard has the outbox of the conversations that it got.
            let slots = self.state.slots();
            self.stored
                .retain(|(conversation, ..)| slots.contains(conversation.slot()));
            self.live_recipients = vec![LiveRecipients::default(); self.stored.len()];
        }
        if !self.stored.is_empty() {
            self.fanout
                .stored(self.shard, &self.stored, &self.live_recipients);
            self.stored.clear();
            self.live_recipients.clear();
        }
        Ok(all)
    }

    fn ends_batch(&self, payload: &Bytes) -> bool {
        // All replicas must compute a checksum directly after its entry, so it ends the batch. A
        // split or merge is stored in one write together with its entry.
        carillon_core::command::is_exclusive_batch(payload)
    }

    fn prepare<'a>(&'a mut self, entries: &'a [CommittedEntry]) -> Option<BoxFuture<'a, ()>> {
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

fn fatal(shard: ShardId, what: &str, error: &dyn std::error::Error) -> ! {
    tracing::error!(shard = shard.0, %error, "{what} failed; stopping the node, which recovers from durable state");
    std::process::abort()
}
