//! The steps of a standby, on the leader of its meta group: loads a base backup of the *source* (the primary
//! cluster), follows its log archive in rounds, and promotes the cluster.
//!
//! The *position* is the source's checkpoint that the standby has reached or is reaching. A round first
//! *stages* the entries of some checkpoints: it stores them in the shards without applying them. It also
//! copies their segments. Then the meta group commits the last checkpoint as the position, and the shards
//! replay through it. So all shards can reach the position without the archive, and none passes it.
//!
//! A *checkpoint* is the log position of every shard of the source at one time. A *switchover*
//! promotes the standby at the *final* checkpoint of a source that has stopped its writes, and
//! loses nothing. The standby first *claims* that checkpoint with a file in the store, so that the
//! source cannot resume. A *failover* promotes it at the last checkpoint that it can get.
//!
//! The usual steps are `AwaitingBackup`, `Clearing`, `Loading`, and then `Replaying` and `Staging` in turn.
//! A switchover ends with `Claiming` and `Promoting`, and a failover only with `Promoting`.
//!
//! Has no state except the [`FailoverTimer`]. Invariant: the cold tier has all segments of the
//! position that the archive had.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use carillon_backup_format::{Checkpoint, CheckpointLink, Delta, Manifest, Part, Segment};
use carillon_clock::now;
use carillon_control::map::{
    MetaState, PromotionMode, PublishFilters, SourceCheckpoint, SourceLink, Standby, StandbyStep,
    UpdateStandby,
};
use carillon_core::command::RoleStep;
use carillon_core::keys::SlotKeys;
use carillon_core::records::{FILTERS_SLOT, Record as _, RoleEpoch, SourcePosition, SourceShard};
use carillon_core::tiers::SegmentId;
use carillon_core::{ShardId, Slot, SlotRange, TimestampMs};
use carillon_log::failpoint;
use carillon_proto::internal::{CopySourceFileRequest, SourceDelta, SourceFileKind};
use carillon_routing::query;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::chain::{Cause, ChainBreak, CheckpointId, Position};
use crate::restore_source::check;
use crate::role_steps::{COMMAND_TIMEOUT, NeedsBackup, Subject, propose, run_in_all, run_in_shard};
use crate::source_files::copy_on_next_node;
use crate::{BackupStore, NodeContext, primary_fence, time_of};

/// Maximum number of checkpoints in a round.
const ROUND_CHECKPOINTS_MAX: usize = 64;
/// The stored size at which a round gets no further checkpoints, in bytes.
const ROUND_BYTES_MAX: u64 = 64 << 20;
/// Maximum number of files that are copied at the same time, for each reachable node.
const COPIES_PER_NODE_MAX: usize = 2;
/// A failover stops waiting for the archive after this time without progress.
const FAILOVER_STALL_MAX: Duration = Duration::from_secs(10);
/// Maximum time for which a failover waits for a merge that the next checkpoint needs, in
/// milliseconds.
const FAILOVER_MERGE_MS_MAX: i64 = 60_000;
/// Interval between checks of the failover's progress.
const FAILOVER_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// What this node knows of a requested failover.
#[derive(Default)]
pub(super) struct FailoverTimer {
    /// When it first saw the request, and the last progress since.
    times: Mutex<Option<(TimestampMs, Instant)>>,
    /// The last checkpoint of the archive after the request.
    target: Mutex<Option<CheckpointId>>,
}

impl FailoverTimer {
    /// Starts the timer unless it runs, or stops it. Returns its values.
    fn update(&self, is_requested: bool) -> Option<(TimestampMs, Instant)> {
        if !is_requested {
            *self.target.lock() = None;
        }
        let mut times = self.times.lock();
        *times = is_requested.then(|| times.unwrap_or_else(|| (now(), Instant::now())));
        *times
    }

    fn record_progress(&self) {
        if let Some((_, progress_at)) = &mut *self.times.lock() {
            *progress_at = Instant::now();
        }
    }
}

/// What follows a step.
enum Next {
    /// The step continues later.
    Wait,
    Step(StandbyStep),
    /// A step that brings the shards to another position.
    StepTo(StandbyStep, SourceCheckpoint),
    Promoted,
}

const FAILOVER: Next = Next::Step(StandbyStep::Promoting { is_lossless: false });
const STAGING: Next = Next::Step(StandbyStep::Staging { merged: Vec::new() });

/// Executes one step of a standby.
pub(super) struct Follower<'a> {
    context: &'a NodeContext,
    meta: &'a MetaState,
    standby: &'a Standby,
    source: &'a str,
    timer: &'a FailoverTimer,
    /// Counts the copied files, so that the nodes copy them in turn.
    turns: AtomicUsize,
}

impl<'a> Follower<'a> {
    pub fn new(
        context: &'a NodeContext,
        meta: &'a MetaState,
        standby: &'a Standby,
        timer: &'a FailoverTimer,
    ) -> Self {
        Self {
            context,
            meta,
            standby,
            source: &standby.source_cluster_id,
            timer,
            // A random start, so that rounds with one file do not all use the same node.
            turns: AtomicUsize::new(rand::random::<u16>().into()),
        }
    }

    /// Executes the current step, and advances the standby if the step is done.
    pub async fn advance(&self) -> anyhow::Result<()> {
        let next = tokio::select! {
            // A stalled failover comes first, because the step may fail at once at each attempt.
            biased;
            () = self.until_failover_stalls() => {
                tracing::warn!("failover gets no further checkpoint; promoting at the last one");
                FAILOVER
            }
            next = self.run_step() => next?,
        };
        let (step, position) = match next {
            Next::Wait => return Ok(()),
            Next::Step(step) => (Some(step), None),
            Next::StepTo(step, position) => (Some(step), Some(position)),
            Next::Promoted => (None, None),
        };

        // These two steps alternate all the time, so they would flood the log.
        if matches!(
            step,
            Some(StandbyStep::Replaying | StandbyStep::Staging { .. })
        ) {
            tracing::debug!(next = ?step, "step of the standby done");
        } else {
            tracing::info!(next = ?step, "step of the standby done");
        }
        self.update(step, position).await
    }

    /// Records the next step in the meta group. No step means that the promotion is complete.
    async fn update(
        &self,
        step: Option<StandbyStep>,
        position: Option<SourceCheckpoint>,
    ) -> anyhow::Result<()> {
        self.timer.record_progress();
        let command = UpdateStandby {
            epoch: self.meta.role_epoch,
            step,
            position,
            at: now(),
        };
        propose(&self.context.router, command).await
    }

    /// Returns when a failover is requested, the step waits for the archive, and that makes no
    /// progress.
    async fn until_failover_stalls(&self) {
        use StandbyStep::{AwaitingBackup, Claiming, Staging};

        // In these steps all shards are at the position, so the standby could be promoted now. In
        // the others it must first finish its replay or its load.
        let is_at_position = self.standby.replayed_through.is_some()
            && matches!(
                self.standby.step,
                AwaitingBackup { .. } | Staging { .. } | Claiming
            );
        let cluster = &self.context.cluster;
        let has_leader = |shard: ShardId| {
            let leader = cluster.leader(shard);
            leader.is_some_and(|leader| cluster.is_up(leader.node))
        };
        loop {
            let meta = cluster.meta();
            if let Some((requested_at, progress_at)) = self.timer.update(is_failover(&meta)) {
                let needs_merge = !meta.merges.is_empty() || meta.source_merge().is_some();
                let is_merging = needs_merge && now().0 - requested_at.0 < FAILOVER_MERGE_MS_MAX;
                // Without all shards, the promotion would not be done earlier.
                let is_whole = meta
                    .map
                    .shards
                    .iter()
                    .all(|shard| has_leader(shard.shard_id));

                // The time counts as a stall only while the archive is the sole obstacle.
                if !is_at_position || is_merging || !is_whole {
                    self.timer.record_progress();
                } else if progress_at.elapsed() >= FAILOVER_STALL_MAX {
                    return;
                }
            }
            sleep(FAILOVER_CHECK_INTERVAL).await;
        }
    }

    async fn run_step(&self) -> anyhow::Result<Next> {
        let (router, meta, standby) = (&self.context.router, self.meta, self.standby);
        let awaiting = |after| Next::Step(StandbyStep::AwaitingBackup { after });
        let next = match &standby.step {
            StandbyStep::Promoting { .. } => return self.promote().await,
            // The shards hold a restored backup. They replay nothing, and wait for the promotion.
            StandbyStep::Restored => return Ok(Next::Wait),
            StandbyStep::AwaitingBackup { after } => {
                return self
                    .next_base(*after, "the standby cannot replay", None)
                    .await;
            }
            // Shards of the standby were recovered after the loss of their quorum, and may lack
            // entries. The standby must load a backup again, and any one will do.
            _ if standby.rewound_at != meta.rewound_at => return Ok(awaiting(TimestampMs(0))),
            StandbyStep::Staging { merged } => {
                return match self.stage(merged).await {
                    Err(error) if error.is::<NeedsBackup>() => {
                        // Stay in this step until a later backup exists: the position is still
                        // valid for a failover, and a missing file may return.
                        let why = error.to_string();
                        let cause = error
                            .downcast_ref::<ChainBreak>()
                            .map(|broken| broken.cause);
                        self.next_base(standby.position.at, &why, cause).await
                    }
                    next => next,
                };
            }
            // Each shard must contain whole shards of the backup. The controller merges them first.
            StandbyStep::Clearing { .. } if !meta.fits_source() => Ok(Next::Wait),
            StandbyStep::Clearing { backup } => {
                run_in_all(router, meta, |_| RoleStep::Clear { from: Bytes::new() }).await?;
                let backup = backup.clone();
                Ok(Next::Step(StandbyStep::Loading { backup, parts: 0 }))
            }
            StandbyStep::Loading { backup, parts } => self.load(backup, *parts).await,
            StandbyStep::Replaying => self.replay().await,
            StandbyStep::Claiming => self.claim().await,
        };
        match next {
            Err(error) if error.is::<NeedsBackup>() => {
                tracing::error!(%error, "standby cannot continue; it needs a later base backup");
                Ok(awaiting(standby.position.at))
            }
            next => next,
        }
    }

    fn backup_store(&self) -> anyhow::Result<BackupStore> {
        self.context.archive.backup_store(&self.standby.store)
    }

    /// Whether a base backup is after the standby's position, whose time is `after`. Any one is after
    /// the time 0. `cause` has stopped the standby, if that was a break of the *chain*: the
    /// archive's numbered checkpoints, which are linked by their hashes.
    fn is_after(&self, base: &Manifest, after: TimestampMs, cause: Option<Cause>) -> bool {
        // Usually the place in the chain decides, because a clock may be wrong. But after the
        // source has lost or replaced checkpoints, it uses their numbers again. Then only the times
        // tell.
        if after.0 == 0 || matches!(cause, Some(Cause::Truncated | Cause::Foreign)) {
            return base.at_ms > after.0;
        }
        let position = chain_position(&self.standby.position).id();
        (CheckpointId::before(base), base.at_ms) > (position, after.0)
    }

    /// Selects the newest base backup after a time. `why` says why the standby needs one.
    async fn next_base(
        &self,
        after: TimestampMs,
        why: &str,
        cause: Option<Cause>,
    ) -> anyhow::Result<Next> {
        let (backup_store, source) = (self.backup_store()?, self.source);
        let newest = backup_store.newest_base(source).await?;
        let Some((name, manifest)) = newest.filter(|(_, base)| self.is_after(base, after, cause))
        else {
            let meanwhile = match self.standby.replayed_through {
                Some(at) => format!(
                    "Until then a failover has the data through {}",
                    time_of(at.0)
                ),
                None => "Until then it cannot be promoted".to_owned(),
            };
            bail!(
                "{why}. It loads the next base backup of cluster {source}; to create one now, run \
                 `carillon admin backup create` there, with the archive's store. {meanwhile}"
            );
        };

        let has_cold_tier = self.context.cold.is_some();
        let (version, tenancy) = (self.meta.cluster_version, self.meta.tenancy);
        check(&name, &manifest, version, tenancy, has_cold_tier)?;
        backup_store.check_files(&manifest, &name).await?;
        // The next step deletes the current state, which a failover could still use. So first read
        // the whole backup, to be sure that it can replace that state.
        if self.standby.replayed_through.is_some() {
            backup_store.ensure_intact(&manifest, &name).await?;
        }

        let mut shards = Vec::new();
        for &slots in &manifest.parts {
            let part = backup_store.part(&manifest, &name, slots).await?;
            shards.push(source_shard(&part)?.position);
            self.timer.record_progress();
        }
        let position = SourceCheckpoint {
            at: TimestampMs(manifest.at_ms),
            shards,
            link: manifest.checkpoint.clone().map(source_link),
            ..SourceCheckpoint::default()
        };
        Ok(Next::StepTo(
            StandbyStep::Clearing { backup: name },
            position,
        ))
    }

    /// Loads the parts of a base backup after the first `loaded` ones.
    async fn load(&self, name: &str, loaded: u32) -> anyhow::Result<Next> {
        let manifest = self.backup_store()?.manifest(self.source, name).await?;
        let manifest = manifest.ok_or_else(|| NeedsBackup(format!("backup {name} was deleted")))?;
        let mut loads = Vec::new();
        for &slots in manifest.parts.iter().skip(loaded as usize) {
            loads.push(self.load_part(&manifest, name, slots));
        }

        // `buffered` returns the parts in order, so a count is enough for a new leader to continue.
        let mut loads = stream::iter(loads).buffered(self.context.cluster.nodes_up());
        let mut parts = loaded;
        while loads.try_next().await?.is_some() {
            failpoint::hit("standby.loaded");
            parts += 1;
            let backup = name.to_owned();
            let step = StandbyStep::Loading { backup, parts };
            self.update(Some(step), None).await?;
        }
        Ok(Next::Step(StandbyStep::Replaying))
    }

    async fn load_part(
        &self,
        manifest: &Manifest,
        name: &str,
        slots: (u16, u16),
    ) -> anyhow::Result<()> {
        let part = self.backup_store()?.part(manifest, name, slots).await?;
        let shard = source_shard(&part)?;
        self.copy_segments(part.segments, COPIES_PER_NODE_MAX)
            .await?;

        let file = |Delta { backup, name, .. }| SourceDelta { backup, name };
        let chunks = part.chunks.into_iter().map(|chunk| CopySourceFileRequest {
            backup: chunk.backup,
            deltas: chunk.deltas.into_iter().map(file).collect(),
            ..self.request(SourceFileKind::State, chunk.name)
        });
        let chunks = Vec::from_iter(chunks);
        self.copy_chunks(chunks, COPIES_PER_NODE_MAX).await?;

        // Last, store the log position and the clock of the source's shard, where its replay
        // begins.
        let slots = shard.position.slots;
        let key = Bytes::copy_from_slice(&SlotKeys(slots.first).source_shard());
        let pairs = vec![(key, shard.encoded())];
        let (router, epoch) = (&self.context.router, self.meta.role_epoch);
        run_in_shard(router, slots, epoch, RoleStep::Put { pairs }).await?;
        Ok(())
    }

    /// Stages the next round, or begins the requested promotion.
    async fn stage(&self, merged: &[Slot]) -> anyhow::Result<Next> {
        let (backup_store, position) = (self.backup_store()?, &self.standby.position);
        let mut checkpoints = Vec::new();
        let visit = &mut |next: Checkpoint| {
            checkpoints.push(next);
            ControlFlow::Continue(())
        };
        let from = chain_position(position);
        let broken = backup_store
            .follow(self.source, from, ROUND_CHECKPOINTS_MAX, visit)
            .await?;

        // The position is the final checkpoint of a demoted source, so a promotion loses nothing.
        let is_final = position.demotion.is_some_and(|demotion| {
            let mut later = checkpoints.iter();
            later.all(|checkpoint| checkpoint.demotion == Some(demotion.0))
        });
        if is_final && self.standby.promotion.is_some() {
            return Ok(Next::Step(StandbyStep::Claiming));
        }

        // A failover first takes what the archive had at the request.
        let is_at_end = checkpoints.is_empty() && broken.is_none();
        if self.timer.update(is_failover(self.meta)).is_some()
            && (is_at_end || self.has_reached_failover_target(&backup_store).await?)
        {
            return Ok(FAILOVER);
        }

        // The checkpoints before a break are still used. The break counts only when it comes first.
        if let Some(broken) = broken.filter(|_| checkpoints.is_empty()) {
            let needs_backup = NeedsBackup(broken.to_string());
            return Err(anyhow::Error::new(broken).context(needs_backup));
        }

        let round = next_round(position, checkpoints, self.meta.cluster_version.0)?;
        let Some(target) = round.last().map(source_checkpoint) else {
            return Ok(Next::Wait);
        };

        // If the source has merged shards, the standby must merge its own before it replays the
        // round. `merged` asks the controller for that. If it has been asked already, wait.
        let absorbed = position.merged_at(&target);
        if self.meta.first_slots().any(|slot| absorbed.contains(&slot)) {
            if absorbed == merged {
                return Ok(Next::Wait);
            }
            return Ok(Next::Step(StandbyStep::Staging { merged: absorbed }));
        }

        self.copy_round(&backup_store, round).await?;
        Ok(Next::StepTo(StandbyStep::Replaying, target))
    }

    /// Whether the standby has all that the archive had at the request for a failover. The source may
    /// still run, so it does not wait for later checkpoints.
    async fn has_reached_failover_target(&self, store: &BackupStore) -> anyhow::Result<bool> {
        let known = *self.timer.target.lock();
        let target = match known {
            Some(target) => Some(target),
            None => store.last_id(self.source).await?,
        };
        *self.timer.target.lock() = target;
        // An archive without checkpoints has the target `None`, which each position has reached.
        Ok(Some(chain_position(&self.standby.position).id()) >= target)
    }

    /// Stages the entries of some checkpoints in the shards, and copies their segments.
    async fn copy_round(&self, store: &BackupStore, round: Vec<Checkpoint>) -> anyhow::Result<()> {
        let (mut files, mut segments) = (Vec::new(), BTreeMap::new());
        for checkpoint in round {
            for name in checkpoint.files {
                files.push(CopySourceFileRequest {
                    checkpoint_number: checkpoint.number,
                    checkpoint_ms: checkpoint.at_ms,
                    ..self.request(SourceFileKind::Entries, name)
                });
            }
            for segment in checkpoint.segments {
                segments.insert(segment.name.clone(), segment);
            }
        }

        // A checkpoint lists no segment that the source has lost, and those of release 0.4 list none.
        let concurrent = COPIES_PER_NODE_MAX * self.context.cluster.nodes_up();
        for name in self.copy_chunks(files, concurrent).await? {
            if segments.contains_key(&name) {
                continue;
            }
            let id = SegmentId::parse(&name).context("invalid segment name")?;
            match store.archived(self.source, id).await? {
                Some(segment) => _ = segments.insert(name, segment),
                // That stops no standby, as it stops no backup. The scrub of the cold tier reports it.
                None => tracing::error!(
                    segment = name,
                    "cold tier segment is missing in the archive"
                ),
            }
        }
        self.copy_segments(segments.into_values().collect(), concurrent)
            .await
    }

    fn request(&self, kind: SourceFileKind, name: String) -> CopySourceFileRequest {
        CopySourceFileRequest {
            role_epoch: self.meta.role_epoch.0,
            kind: kind.into(),
            name,
            ..CopySourceFileRequest::default()
        }
    }

    async fn copy(&self, request: CopySourceFileRequest) -> anyhow::Result<Vec<String>> {
        let segments = copy_on_next_node(self.context, &self.turns, request).await?;
        self.timer.record_progress();
        Ok(segments)
    }

    /// Returns the segments to which the entries of the chunks refer.
    async fn copy_chunks(
        &self,
        chunks: Vec<CopySourceFileRequest>,
        concurrent: usize,
    ) -> anyhow::Result<BTreeSet<String>> {
        let copies = stream::iter(chunks).map(|chunk| self.copy(chunk));
        let segments: Vec<Vec<String>> = copies.buffer_unordered(concurrent).try_collect().await?;
        Ok(segments.into_iter().flatten().collect())
    }

    async fn copy_segments(&self, segments: Vec<Segment>, concurrent: usize) -> anyhow::Result<()> {
        let copies = stream::iter(segments).map(|segment| self.copy_segment(segment));
        copies.buffer_unordered(concurrent).try_collect().await
    }

    async fn copy_segment(&self, segment: Segment) -> anyhow::Result<()> {
        let request = CopySourceFileRequest {
            backup: segment.backup,
            size_bytes: segment.bytes,
            hash: segment.hash,
            ..self.request(SourceFileKind::Segment, segment.name)
        };
        self.copy(request).await.map(drop)
    }

    async fn replay(&self) -> anyhow::Result<Next> {
        // A shard of the standby replays all shards of the source that begin within its slots.
        let shards = &self.standby.position.shards;
        let replay = |slots: SlotRange| {
            let mut targets = shards.clone();
            targets.retain(|target| slots.contains(target.slots.first));
            RoleStep::Replay { targets }
        };
        run_in_all(&self.context.router, self.meta, replay).await?;
        failpoint::hit("standby.replayed");
        Ok(STAGING)
    }

    async fn claim(&self) -> anyhow::Result<Next> {
        let demotion = self.standby.position.demotion;
        let demotion = demotion.context("the position is no final checkpoint")?;
        let me = self.meta.cluster_id.as_str();
        let claimant = self
            .backup_store()?
            .claim(self.source, Subject::Demotion(demotion), me)
            .await?;
        if claimant == me {
            failpoint::hit("standby.claimed");
            return Ok(Next::Step(StandbyStep::Promoting { is_lossless: true }));
        }
        tracing::warn!(
            claimant,
            "another cluster continues after the final checkpoint"
        );
        Ok(STAGING)
    }

    async fn promote(&self) -> anyhow::Result<Next> {
        let (router, meta) = (&self.context.router, self.meta);
        // This tells the source to stop serving, and fails if another standby has taken over.
        primary_fence::claim_before_promotion(self.context, meta, self.standby).await?;
        // `Discard` deletes the staged entries, and returns a clock after those of all shards. The
        // ids of the shards here may be those of other shards of the source. So all continue from
        // that clock, and no message id is used twice.
        let clock = run_in_all(router, meta, |_| RoleStep::Discard { from: Bytes::new() }).await?;
        failpoint::hit("standby.discarded");
        run_in_all(router, meta, |_| RoleStep::Activate { clock }).await?;
        failpoint::hit("standby.activated");
        // The word filters came with the replayed state. Publish them to the nodes before the first
        // send is accepted, so that no send has to wait for them.
        let query = query::Filters { slot: FILTERS_SLOT };
        let filters = router
            .query(query, Instant::now() + COMMAND_TIMEOUT)
            .await??;
        propose(router, PublishFilters { filters }).await?;
        Ok(Next::Promoted)
    }
}

fn is_failover(meta: &MetaState) -> bool {
    let standby = meta.standby.as_ref();
    standby.is_some_and(|standby| standby.promotion == Some(PromotionMode::Failover))
}

fn source_link(CheckpointLink { number, hash }: CheckpointLink) -> SourceLink {
    SourceLink { number, hash }
}

fn chain_position(position: &SourceCheckpoint) -> Position {
    let link = position.link.clone();
    let link = link.map(|SourceLink { number, hash }| CheckpointLink { number, hash });
    let indexes = position.shards.iter().map(|of| (of.shard.0, of.index));
    Position::new(position.at.0, link, indexes)
}

fn source_shard(part: &Part) -> anyhow::Result<SourceShard> {
    let log = part.log.context("the base backup has no log positions")?;
    Ok(SourceShard {
        position: source_position(log.shard, (part.first_slot, part.last_slot), log.index),
        clock: part.clock.into(),
        merges: log.merges.into(),
    })
}

fn source_position(shard: u32, (first, last): (u16, u16), index: u64) -> SourcePosition {
    let (first, last) = (Slot(first), Slot(last));
    SourcePosition {
        shard: ShardId(shard),
        slots: SlotRange { first, last },
        index,
    }
}

fn source_checkpoint(checkpoint: &Checkpoint) -> SourceCheckpoint {
    let shards = checkpoint.shards.iter().map(|shard| {
        source_position(
            shard.shard,
            (shard.first_slot, shard.last_slot),
            shard.index,
        )
    });
    SourceCheckpoint {
        at: TimestampMs(checkpoint.at_ms),
        shards: shards.collect(),
        history_generation: checkpoint.history_generation.clone(),
        demotion: checkpoint.demotion.map(RoleEpoch),
        link: checkpoint.link().map(source_link),
    }
}

/// The first of the checkpoints after a position that make a round. A merge begins a round, because
/// the absorbed shard must be complete before.
///
/// # Errors
/// When the first one needs a later cluster version.
fn next_round(
    position: &SourceCheckpoint,
    checkpoints: Vec<Checkpoint>,
    version: u32,
) -> anyhow::Result<Vec<Checkpoint>> {
    let (mut round, mut reached, mut bytes) = (Vec::new(), position.clone(), 0);
    for checkpoint in checkpoints {
        let next = source_checkpoint(&checkpoint);
        let needs = checkpoint.cluster_version;
        let has_merge = !reached.merged_at(&next).is_empty();
        if !round.is_empty() && (needs > version || has_merge || bytes >= ROUND_BYTES_MAX) {
            break;
        }
        ensure!(
            needs <= version,
            "the source has cluster version {needs}, and the standby {version}: upgrade the \
             standby, and run `carillon admin finalize-upgrade` there"
        );
        bytes += checkpoint.bytes;
        reached = next;
        round.push(checkpoint);
    }
    Ok(round)
}

#[cfg(test)]
mod tests {
    use carillon_backup_format::ShardCheckpoint;

    use super::*;

    /// A checkpoint with these shards.
    fn checkpoint(at_ms: i64, shards: &[u32]) -> Checkpoint {
        let shard = |&shard: &u32| ShardCheckpoint {
            shard,
            ..ShardCheckpoint::default()
        };
        Checkpoint {
            at_ms,
            cluster_version: 1,
            shards: shards.iter().map(shard).collect(),
            ..Checkpoint::default()
        }
    }

    fn round(checkpoints: Vec<Checkpoint>) -> anyhow::Result<Vec<i64>> {
        let position = source_checkpoint(&checkpoint(10, &[1, 2]));
        let round = next_round(&position, checkpoints, 1)?;
        Ok(round.iter().map(|checkpoint| checkpoint.at_ms).collect())
    }

    #[test]
    fn round_ends_before_a_merge() -> anyhow::Result<()> {
        let (split, merged) = (checkpoint(30, &[1, 3]), checkpoint(40, &[1]));
        assert_eq!(round(vec![checkpoint(20, &[1]), split, merged])?, [20, 30]);
        Ok(())
    }

    #[test]
    fn round_fails_at_a_later_version() {
        let upgraded = Checkpoint {
            cluster_version: 2,
            ..checkpoint(20, &[1, 2])
        };
        assert!(round(vec![upgraded]).is_err_and(|error| !error.is::<NeedsBackup>()));
    }
}
