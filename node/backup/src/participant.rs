//! A node's part in a backup or a checkpoint of the log archive: pauses the shards that it leads,
//! and copies them when the other nodes have paused theirs, too.
//!
//! The node that makes the backup sends three commands, and this node answers each with an event:
//! `PauseProposals`, then `TakeSnapshot` or `TakeCheckpoint`, then `Copy`. The pause ends with the second
//! command, so clients do not wait for the copy.
//!
//! While all shards are paused, nothing changes in the cluster, so their snapshots or log positions
//! are of one point in time. A pause ends when its `ProposalPause` is dropped. So any error or
//! timeout here lets the shards continue.
//!
//! Owner of the state: the pauses and the snapshots of the shards. Until a snapshot is copied, the
//! store keeps data that was deleted since. Everything ends with the call.

use std::time::Duration;

use anyhow::{Context as _, bail};
use carillon_backup_format::ShardLogPosition;
use carillon_control::map::META_SHARD;
use carillon_core::SlotRange;
use carillon_proto::internal::backup_command::Command;
use carillon_proto::internal::backup_event::Event;
use carillon_proto::internal::{
    BackupCommand, BackupCopied, BackupCopy, BackupEvent, BackupSlots, CheckpointShard,
    CheckpointTaken, ProposalsPaused, SnapshotTaken,
};
use carillon_raft::AppliedRecord;
use carillon_shard::{ProposalPause, ReplicaCheckpoint};
use carillon_store::ShardSnapshot;
use futures_util::future::join_all;
use tokio::sync::mpsc;
use tokio::time::{interval, timeout};
use tonic::{Status, Streaming};

use crate::BackupStore;
use crate::NodeContext;
use crate::archive::archive_logs;
use crate::copier::{Copier, SegmentSource, Source, last_erasure};
use crate::ownership::requested_directory;

/// Time limit of each step during which shards are paused: the pause itself, the wait for the
/// second command, and the snapshots or positions. Clients that send wait meanwhile.
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// Timeout for the next command.
const NEXT_COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between progress reports.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// Sends events to the node that makes the backup.
pub type EventSender = mpsc::Sender<Result<BackupEvent, Status>>;

/// Executes the commands of the node that makes the backup, until it is done or the call ends.
///
/// # Errors
/// The reason, for the node that makes the backup.
pub async fn take_part(
    context: NodeContext,
    mut commands: Streaming<BackupCommand>,
    events: EventSender,
) -> anyhow::Result<()> {
    let Command::PauseProposals(_) = next_command(&mut commands, NEXT_COMMAND_TIMEOUT).await?
    else {
        bail!("the first command must be PauseProposals");
    };
    let pauses = pause_proposals(&context).await?;
    send_event(&events, Event::ProposalsPaused(ProposalsPaused {})).await?;

    // The shards are paused, so the wait for this command is short.
    match next_command(&mut commands, PAUSE_MAX).await? {
        Command::TakeSnapshot(_) => {}
        Command::TakeCheckpoint(request) => {
            let checkpoints = take_checkpoint(pauses, &events).await?;
            // The log archiver sends `Copy` only if the reported shards cover all slots.
            let Command::Copy(_) = next_command(&mut commands, NEXT_COMMAND_TIMEOUT).await? else {
                bail!("the command after a checkpoint must be Copy");
            };
            let archived = archive_logs(&context, checkpoints, request).await?;
            return send_event(&events, Event::Archived(archived)).await;
        }
        _ => bail!("the command after a pause must be TakeSnapshot or TakeCheckpoint"),
    }

    let snapshots = take_snapshots(pauses, &events).await?;
    let Command::Copy(command) = next_command(&mut commands, NEXT_COMMAND_TIMEOUT).await? else {
        bail!("the command after a snapshot must be Copy");
    };
    copy_snapshots(&context, command, snapshots, &events).await
}

/// Takes snapshots of the paused shards, ends the pauses, and reports the slots of the snapshots.
async fn take_snapshots(
    pauses: Vec<ProposalPause>,
    events: &EventSender,
) -> anyhow::Result<Vec<ShardSnapshot>> {
    let results = timeout(
        PAUSE_MAX,
        join_all(pauses.into_iter().map(ProposalPause::snapshot)),
    );
    let results = results.await.context("a shard has no quorum")?;
    // Shards with a new leader are missing here. The node that makes the backup detects that.
    let snapshots: Vec<ShardSnapshot> = results.into_iter().flatten().collect();

    let slots = snapshots.iter().map(|snapshot| {
        let SlotRange { first, last } = snapshot.slots();
        BackupSlots {
            first: first.0.into(),
            last: last.0.into(),
        }
    });
    let slots = slots.collect();

    // After an erasure of users, the backup must not build on old files with their data.
    let (erased_ms, snapshots) = last_erasure(snapshots).await?;
    let taken = SnapshotTaken { slots, erased_ms };
    send_event(events, Event::SnapshotTaken(taken)).await?;
    Ok(snapshots)
}

/// Copies snapshots to the backup store, one after the other, and reports the progress meanwhile.
async fn copy_snapshots(
    context: &NodeContext,
    command: BackupCopy,
    snapshots: Vec<ShardSnapshot>,
    events: &EventSender,
) -> anyhow::Result<()> {
    let from = Source {
        backup_store: BackupStore::open(&command.store)?,
        cluster: requested_directory(context, &command.directory),
        segments: SegmentSource::ColdTier(context.cold.clone()),
    };
    let copier = Copier::new(from, command, &snapshots).await?;
    let copying = async {
        for snapshot in snapshots {
            let log = log_position(&snapshot)?;
            copier.copy_shard(snapshot, Some(log)).await?;
        }
        anyhow::Ok(())
    };

    // The reports also show that this node is alive: the other node has a timeout for each event.
    let mut copying = std::pin::pin!(copying);
    let mut progress = interval(REPORT_INTERVAL);
    loop {
        tokio::select! {
            copied = &mut copying => {
                copied?;
                break;
            }
            _ = progress.tick() => send_event(events, Event::Progress(copier.progress())).await?,
        }
    }

    send_event(events, Event::Progress(copier.progress())).await?;
    send_event(events, Event::Copied(BackupCopied {})).await
}

async fn next_command(
    commands: &mut Streaming<BackupCommand>,
    within: Duration,
) -> anyhow::Result<Command> {
    let command = timeout(within, commands.message()).await;
    let command = command.with_context(|| format!("no command within {within:?}"))??;
    command
        .and_then(|command| command.command)
        .context("the command stream was closed")
}

async fn send_event(events: &EventSender, event: Event) -> anyhow::Result<()> {
    let event = BackupEvent { event: Some(event) };
    let sent = events.send(Ok(event)).await;
    sent.context("the node that makes the backup has disconnected")
}

/// Pauses the proposals of all shards that this node leads.
async fn pause_proposals(context: &NodeContext) -> anyhow::Result<Vec<ProposalPause>> {
    let replicas = context.replicas.all();

    // The meta group has no chat data, and is in no backup.
    let shards = replicas
        .iter()
        .filter(|replica| replica.shard() != META_SHARD);
    let pauses = timeout(PAUSE_MAX, join_all(shards.map(|replica| replica.pause())));
    let pauses = pauses
        .await
        .context("proposed entries were not applied in time")?;

    // A replica returns no pause if it does not lead, or is already paused.
    Ok(pauses.into_iter().flatten().collect())
}

/// Records the positions of the paused shards, and ends the pauses.
///
/// # Errors
/// The reason, for the node that runs the log archiver.
async fn take_checkpoint(
    pauses: Vec<ProposalPause>,
    events: &EventSender,
) -> anyhow::Result<Vec<ReplicaCheckpoint>> {
    let checkpoints = timeout(
        PAUSE_MAX,
        join_all(pauses.into_iter().map(ProposalPause::checkpoint)),
    );
    let checkpoints = checkpoints.await.context("a shard has no quorum")?;
    // Shards with a new leader are missing here. The log archiver detects that.
    let checkpoints: Vec<ReplicaCheckpoint> = checkpoints.into_iter().flatten().collect();
    let shards = checkpoints.iter().map(|shard| CheckpointShard {
        shard_id: shard.replica.shard().0,
        slots: Some(BackupSlots {
            first: shard.slots.first.0.into(),
            last: shard.slots.last.0.into(),
        }),
        index: shard.index,
        // A shard that is prepared for a merge has stopped, so the archive has all its entries. The
        // next checkpoint may then lack this shard without a gap.
        is_prepared: shard.is_prepared,
    });
    let shards = shards.collect();
    send_event(events, Event::CheckpointTaken(CheckpointTaken { shards })).await?;
    Ok(checkpoints)
}

/// The log position of a local shard.
fn log_position(snapshot: &ShardSnapshot) -> anyhow::Result<ShardLogPosition> {
    // A shard that has applied no entry is at index 0.
    let applied = snapshot.applied().cloned().unwrap_or_default();
    let applied = AppliedRecord::decode(applied)?.position();
    Ok(ShardLogPosition {
        shard: snapshot.id().0,
        index: applied.map_or(0, |applied| applied.index),
        merges: snapshot.merges().into(),
    })
}
