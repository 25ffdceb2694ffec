//! Creates a backup: pauses all shards, takes a snapshot of each, and lets each node copy the
//! shards that it leads.
//!
//! Nothing changes in the cluster between the time when the last shard is paused and the time when
//! the first one continues. The backup has the state of that time. So inboxes and conversations
//! match, and clocks need not agree.
//!
//! This node coordinates. It has a stream to each node, itself included, and sends three commands:
//! pause, take snapshots, copy. The shards continue after the second one. Each shard writes a
//! *part*, the list of its files, and this node ends with the *manifest*, the list of the parts.
//!
//! Owner of the state: the running backup. It ends with the call. Copied files stay, and a backup
//! with the same name uses them.

use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use carillon_backup_format::{FORMAT, Manifest, Part, hash_of};
use carillon_clock::now;
use carillon_control::map::{ClusterVersion, NodeState};
use carillon_core::TimestampMs;
use carillon_core::ids::NodeId;
use carillon_log::failpoint;
use carillon_proto::internal::backup_command::Command;
use carillon_proto::internal::backup_event::Event;
use carillon_proto::internal::{
    BackupCommand, BackupCopy, BackupEvent, BackupProgress, PauseProposals, TakeSnapshot,
};
use futures_util::future::{join_all, try_join_all};
use object_store::{ObjectStoreExt as _, PutMode};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, interval, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use crate::{BackupStore, HEARTBEAT_INTERVAL, IN_PROGRESS, MANIFEST, NodeContext, self_hash};

/// Timeout for reaching a node. Other nodes lead the shards of an unreachable one, or will soon.
const REACH_MAX: Duration = Duration::from_secs(2);
/// Timeout of the steps during which shards are paused.
/// Each node has its own, shorter limit (`PAUSE_MAX`), after which its shards continue. So a
/// coordinator that fails cannot keep them paused. A node that reaches its limit ends its stream
/// with an error, so the attempt fails and all shards are paused again.
pub(super) const STEP_MAX: Duration = Duration::from_secs(1);
/// Maximum number of attempts to find all shards with a leader at the same time.
const SNAPSHOT_ATTEMPTS_MAX: u32 = 20;
/// Delay between these attempts.
const SNAPSHOT_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Interval between progress reports.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for the next event of a node.
pub(super) const REPORT_TIMEOUT: Duration = Duration::from_secs(60);

/// The parameters of a backup.
#[derive(Debug, Clone)]
pub struct BackupRequest {
    /// The object store, as a URL.
    pub store: String,
    /// The cluster's directory in that store.
    pub directory: String,
    /// The name of the backup.
    pub name: String,
    /// Maximum average transfer rate of each node, in bytes per second.
    pub bytes_per_s: u64,
    /// Whether the log archive creates the backup, and deletes it when it has expired.
    pub is_automatic: bool,
}

/// The progress of a backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BackupCreation {
    /// Number of copied slots.
    pub slots: u32,
    /// Size of the backup's files so far, in bytes.
    pub bytes: u64,
    /// Size of the files that had to be copied, in bytes.
    pub new_bytes: u64,
}

/// A node that takes part in a backup. Dropping this ends its part.
pub(super) struct Participant {
    node: NodeId,
    commands: mpsc::Sender<BackupCommand>,
    events: Streaming<BackupEvent>,
}

impl Participant {
    async fn open(context: &NodeContext, id: NodeId) -> anyhow::Result<Self> {
        let mut client = context.calls.client(id)?.streams();
        let (commands, receiver) = mpsc::channel(1);
        let events = client.backup(ReceiverStream::new(receiver));
        let events = timeout(REACH_MAX, events).await??.into_inner();
        Ok(Self {
            node: id,
            commands,
            events,
        })
    }

    async fn send(&self, command: Command) -> anyhow::Result<()> {
        let command = BackupCommand {
            command: Some(command),
        };
        let sent = self.commands.send(command).await;
        sent.with_context(|| format!("node {} has disconnected", self.node))
    }

    /// The content of the node's next event. `select` returns it, or an event of another kind as the
    /// error.
    pub async fn event<T>(
        &mut self,
        within: Duration,
        select: impl FnOnce(Event) -> Result<T, Event>,
    ) -> anyhow::Result<T> {
        let event = timeout(within, self.events.message()).await;
        let event = event.with_context(|| format!("node {} does not answer", self.node))?;
        let event =
            event.map_err(|status| anyhow!("node {} failed: {}", self.node, status.message()))?;
        let event = event.and_then(|event| event.event);
        let event = event.with_context(|| format!("node {} closed the stream", self.node))?;
        select(event)
            .map_err(|other| anyhow!("unexpected event from node {}: {other:?}", self.node))
    }
}

/// Creates a backup, and reports the progress to `reporter`.
///
/// # Errors
/// The cause. Another call with the same name continues from there.
pub async fn make(
    context: &NodeContext,
    request: &BackupRequest,
    reporter: &mpsc::Sender<BackupCreation>,
) -> anyhow::Result<Manifest> {
    let (backup_store, meta) = (BackupStore::open(&request.store)?, context.cluster.meta());
    // A restored cluster first repeats the erasures and bans of the *ledger*. A backup before that
    // would have users who must be erased.
    ensure!(
        !meta.awaits_ledger(),
        "the restored cluster still applies the ledger; wait until its nodes are ready"
    );
    let (cluster, name) = (request.directory.as_str(), request.name.as_str());

    // Write the marker before reading the existing files: from now on none of them is deleted.
    let marker = InProgressMarker {
        store: &backup_store,
        path: backup_store.path(&[cluster, name, IN_PROGRESS]),
        record: serde_json::json!({"since_ms": now().0}),
    };
    marker.refresh().await?;

    // The newest backup is the *base*: the nodes reuse its files, and store only what has changed.
    let (base, previous) = backup_store.completed_backups(cluster).await?.pop().unzip();
    // Before cluster version 2 a backup has no number. A node of release 0.4 might make the next
    // backup, and would give it the number 0, which sorts first.
    let (mut number, mut checkpoint, mut ledger) = (0, None, None);
    if meta.cluster_version >= ClusterVersion::V2 {
        number = previous.as_ref().map_or(0, |previous| previous.number) + 1;
        // A restore continues the log archive after this checkpoint, and the ledger of erasures and
        // bans after this link. Read both before the snapshot, so that the backup has all their
        // changes.
        let last = backup_store.last_checkpoint(cluster).await?;
        checkpoint = last.and_then(|last| last.link());
        ledger = Some(crate::ledger::link(context, &request.store).await);
    }

    let ClusterSnapshot {
        mut parts,
        slots,
        at,
        erased_ms,
        pause,
    } = snapshot_all(context).await?;
    tracing::info!(name, nodes = parts.len(), ?base, paused = ?pause, "backup started");

    let copy = BackupCopy {
        store: request.store.clone(),
        name: request.name.clone(),
        base: base.unwrap_or_default(),
        bytes_per_s: request.bytes_per_s,
        taken_at_ms: at.0,
        erased_ms,
        directory: request.directory.clone(),
    };
    send_all(&parts, &Command::Copy(copy)).await?;
    wait_for_copies(&mut parts, &marker, reporter).await?;
    failpoint::hit("backup.copied");

    // The manifest comes last: without it the backup does not exist.
    let manifest = Manifest {
        format: FORMAT,
        cluster_id: request.directory.clone(),
        cluster_name: meta.cluster_name.clone(),
        tenant_separator: meta.tenancy.separator(),
        cluster_version: meta.cluster_version.0,
        release: env!("CARGO_PKG_VERSION").to_owned(),
        at_ms: at.0,
        done_ms: now().0,
        // The parts have log positions, so the log archive can be replayed after them.
        is_archive_base: true,
        is_automatic: request.is_automatic,
        // No backup has uploaded files, so it omits them whenever the cluster has any.
        omits_uploads: context.has_uploads,
        // A *delta* stores only the changes to an earlier backup's data. Backups take turns to
        // store one range of slots in full, and this tells the next backup which range is due.
        turn: previous.map_or(0, |previous| previous.turn_at(at.0)),
        erased_ms,
        // Before the snapshots, and after them: a recovery in between may have lost a part.
        has_footprint_index: meta.has_footprint_index()
            && context.cluster.meta().rewound_at == meta.rewound_at,
        number,
        checkpoint,
        ledger,
        ..Manifest::default()
    };
    let manifest = backup_store.complete(manifest, name, &slots).await?;

    // The manifest protects the files from now on. Then record which earlier backups lack files.
    backup_store.store.delete(&marker.path).await?;
    backup_store
        .record_damaged_backups(&manifest.cluster_id)
        .await;
    tracing::info!(
        name,
        bytes = manifest.state_bytes + manifest.segment_bytes,
        new_bytes = manifest.new_bytes,
        "backup completed"
    );
    Ok(manifest)
}

/// The file that marks a backup as running. It blocks the deletion of files until it is older than
/// `HEARTBEAT_TIMEOUT`, one hour.
struct InProgressMarker<'a> {
    store: &'a BackupStore,
    path: object_store::path::Path,
    record: serde_json::Value,
}

impl InProgressMarker<'_> {
    /// Writes the file, which renews its modification time.
    async fn refresh(&self) -> anyhow::Result<()> {
        self.store.write_json(&self.path, &self.record).await
    }
}

/// Waits until all nodes have copied their shards. Meanwhile reports the progress, and refreshes the marker.
async fn wait_for_copies(
    parts: &mut [Participant],
    marker: &InProgressMarker<'_>,
    reporter: &mpsc::Sender<BackupCreation>,
) -> anyhow::Result<()> {
    let progress = Mutex::new(vec![BackupProgress::default(); parts.len()]);
    let copies = parts.iter_mut().enumerate().map(async |(index, part)| {
        loop {
            let copied = part.event(REPORT_TIMEOUT, |event| match event {
                Event::Progress(now) => Ok(Some(now)),
                Event::Copied(_) => Ok(None),
                other => Err(other),
            });
            match copied.await? {
                Some(now) => progress.lock()[index] = now,
                None => return anyhow::Ok(()),
            }
        }
    });

    let mut copies = std::pin::pin!(try_join_all(copies));
    let (mut refreshed_at, mut tick) = (Instant::now(), interval(REPORT_INTERVAL));
    loop {
        tokio::select! {
            copied = &mut copies => {
                copied?;
                break;
            }
            _ = tick.tick() => {
                // If the caller is slow, drop this progress report.
                let _ = reporter.try_send(sum(&progress.lock()));
                if refreshed_at.elapsed() >= HEARTBEAT_INTERVAL {
                    refreshed_at = Instant::now();
                    marker.refresh().await?;
                }
            }
        }
    }

    let _ = reporter.try_send(sum(&progress.lock()));
    Ok(())
}

fn sum(progress: &[BackupProgress]) -> BackupCreation {
    progress
        .iter()
        .fold(BackupCreation::default(), |sum, one| BackupCreation {
            slots: sum.slots + one.slots,
            bytes: sum.bytes + one.bytes,
            new_bytes: sum.new_bytes + one.new_bytes,
        })
}

/// Snapshots of all shards at the same point in time.
struct ClusterSnapshot {
    /// The participating nodes; not the parts of the manifest.
    parts: Vec<Participant>,
    /// The first and the last slot of each shard. A *slot* is a hash value of ids.
    slots: Vec<(u16, u16)>,
    at: TimestampMs,
    /// When the last erasure of users ended. If the base has another time, the copies make no
    /// deltas, which would keep files with data of erased users in use.
    erased_ms: i64,
    /// Maximum pause of the shards.
    pause: Duration,
}

/// Takes snapshots of all shards at the same point in time.
async fn snapshot_all(context: &NodeContext) -> anyhow::Result<ClusterSnapshot> {
    let mut tries = 0;
    loop {
        tries += 1;
        match try_snapshot_all(context).await {
            Ok(snapshots) => return Ok(snapshots),
            // For example during a split, or after a shard has lost its leader.
            Err(error) if tries < SNAPSHOT_ATTEMPTS_MAX => {
                tracing::debug!(error = %format!("{error:#}"), "cannot take a snapshot of all shards; will retry");
                sleep(SNAPSHOT_RETRY_DELAY).await;
            }
            Err(error) => return Err(error),
        }
    }
}

pub(super) async fn send_all(parts: &[Participant], command: &Command) -> anyhow::Result<()> {
    let sent = parts.iter().map(|part| part.send(command.clone()));
    try_join_all(sent).await.map(drop)
}

/// Pauses all shards. They continue when they are told to, or when the result is dropped.
pub(super) async fn pause_all(context: &NodeContext) -> anyhow::Result<Vec<Participant>> {
    let meta = context.cluster.meta();
    let present = meta.map.nodes.iter().map(|node| node.node_id);
    let present = present.filter(|node| meta.node_state(*node) != Some(NodeState::Lost));
    let opened = join_all(present.map(|id| Participant::open(context, id))).await;
    // If an unreachable node still leads shards, the check for missing shards fails later.
    let mut parts: Vec<Participant> = opened.into_iter().filter_map(Result::ok).collect();
    send_all(&parts, &Command::PauseProposals(PauseProposals {})).await?;
    let paused = parts.iter_mut().map(|part| {
        part.event(STEP_MAX, |event| match event {
            Event::ProposalsPaused(_) => Ok(()),
            other => Err(other),
        })
    });
    try_join_all(paused).await?;
    Ok(parts)
}

async fn try_snapshot_all(context: &NodeContext) -> anyhow::Result<ClusterSnapshot> {
    let began = Instant::now();
    let mut parts = pause_all(context).await?;
    // All shards are paused now.
    let at = now();
    send_all(&parts, &Command::TakeSnapshot(TakeSnapshot {})).await?;
    let snapshots = parts.iter_mut().map(|part| {
        part.event(STEP_MAX, |event| match event {
            Event::SnapshotTaken(snapshots) => Ok(snapshots),
            other => Err(other),
        })
    });
    let taken = try_join_all(snapshots).await?;
    let pause = began.elapsed();

    // Only one shard stores the time of the last erasure. The other nodes report 0.
    let erased_ms = taken.iter().map(|node| node.erased_ms).fold(0, i64::max);

    // A manifest without files serves only to check that the snapshots have each slot exactly once.
    let slots = taken.iter().flat_map(|node| &node.slots);
    let slots = slots.map(|slots| Part {
        first_slot: slots.first as u16,
        last_slot: slots.last as u16,
        ..Part::default()
    });
    let mut all = Manifest::default();
    all.summarize("", &slots.collect::<Vec<_>>());
    ensure!(
        all.is_complete(),
        "some shards have no leader: only slots {:?} have one; run `carillon admin shards`",
        all.parts
    );
    Ok(ClusterSnapshot {
        parts,
        slots: all.parts,
        at,
        erased_ms,
        pause,
    })
}

impl BackupStore {
    /// Completes a backup: checks that all its files exist, and writes the manifest. `slots` has the range of
    /// each part, in order.
    pub(super) async fn complete(
        &self,
        mut manifest: Manifest,
        name: &str,
        slots: &[(u16, u16)],
    ) -> anyhow::Result<Manifest> {
        let cluster = manifest.cluster_id.clone();
        let mut parts = Vec::new();
        manifest.part_hashes.clear();
        for slots in slots {
            let path = self.part_path(&cluster, name, manifest.at_ms, *slots);
            let bytes = self.read(&path).await?;
            let bytes = bytes.with_context(|| format!("{path} is missing"))?;
            let part = serde_json::from_slice::<Part>(&bytes);
            parts.push(part.with_context(|| format!("{path} is damaged"))?);
            manifest.part_hashes.push(hash_of(&bytes));
        }

        manifest.summarize(name, &parts);
        manifest.hash = self_hash::hash_of_fields(&manifest)?;
        ensure!(manifest.is_complete(), "some slots were not copied");
        self.check_files(&manifest, name).await?;

        let path = self.path(&[&cluster, name, MANIFEST]);
        let bytes = serde_json::to_vec_pretty(&manifest)?;
        // Of two concurrent backups with one name, only the first gets it.
        let once = PutMode::Create.into();
        match self.store.put_opts(&path, bytes.into(), once).await {
            Ok(_) => Ok(manifest),
            // A retry of the write finds the file, too.
            Err(object_store::Error::AlreadyExists { .. }) => {
                let first = self.manifest(&cluster, name).await?;

                // The time of the snapshots identifies this attempt.
                let first = first.filter(|first| first.at_ms == manifest.at_ms);
                first.with_context(|| format!("another backup has got the name {name} meanwhile"))
            }
            Err(error) => Err(error).with_context(|| format!("cannot write {path}")),
        }
    }
}
