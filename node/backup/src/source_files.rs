//! Copies files of a primary cluster, the *source*, from its log archive into its standby:
//! log entries and keys go into the standby's shards, and segments into its cold tier. All nodes share this
//! work, and none writes a file to its disk.
//!
//! The leader of the standby's meta group calls `copy_on_next_node` for each file. That sends a
//! request to some node, which runs [`copy_source_file`]. Log entries are only *staged* here:
//! stored under keys of their own, until a later step replays them.
//!
//! Has no state. Files may be copied in any order, and more than once.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use bytes::Bytes;
use carillon_backup_format::{Content, Segment, entry_of};
use carillon_core::command::{RoleStep, offloaded};
use carillon_core::keys::{ROLE, SlotKeys, kind_of, slot_of};
use carillon_core::records::RoleEpoch;
use carillon_core::tiers::SegmentId;
use carillon_core::{NodeId, SlotRange};
use carillon_proto::internal::{CopySourceFileRequest, CopySourceFileResponse, SourceFileKind};
use carillon_routing::cluster::Routing;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::sleep;

use crate::NodeContext;
use crate::STATE;
use crate::chain::CheckpointId;
use crate::role_steps::{NeedsBackup, run_in_shard};

/// The size at which a command gets no further keys, in bytes.
const COMMAND_BYTES_MAX: usize = 256 << 10;
/// Maximum number of commands of one file in flight.
const COMMANDS_CONCURRENT_MAX: usize = 8;
/// Maximum number of nodes that try to copy a file, one after the other.
const ATTEMPTS_MAX: usize = 3;
/// Interval between checks that the node which copies a file is still reachable.
const NODE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Lets the reachable nodes copy files in turn. `turns` counts the calls. Returns the segments to
/// which the file's entries refer.
///
/// # Errors
/// [`NeedsBackup`] if the file is missing or damaged, or else the error of the last attempt.
pub(super) async fn copy_on_next_node(
    context: &NodeContext,
    turns: &AtomicUsize,
    request: CopySourceFileRequest,
) -> anyhow::Result<Vec<String>> {
    let first = turns.fetch_add(1, Ordering::Relaxed);
    let mut attempts = 0;
    loop {
        // This node is always among them, so the list is not empty.
        let nodes = Vec::from_iter(context.cluster.reachable_nodes());
        let node = nodes[(first + attempts) % nodes.len()];
        attempts += 1;
        match copy_on(context, node, request.clone()).await {
            Ok(copied) if copied.loss.is_empty() => return Ok(copied.segments),
            Ok(copied) => return Err(NeedsBackup(copied.loss).into()),
            Err(error) if attempts == ATTEMPTS_MAX => return Err(error),
            Err(error) => tracing::debug!(%error, "cannot copy a file of the source; will retry"),
        }
    }
}

async fn copy_on(
    context: &NodeContext,
    node: NodeId,
    request: CopySourceFileRequest,
) -> anyhow::Result<CopySourceFileResponse> {
    let client = context.calls.client(node)?;

    // A copy may take long, so no timeout limits it here. The wait ends when the node is down.
    let unreachable = async {
        while context.cluster.is_up(node) {
            sleep(NODE_CHECK_INTERVAL).await;
        }
    };
    tokio::select! {
        answer = client.copy_source_file(request) => match answer {
            Ok(answer) => Ok(answer),
            Err(status) => Err(anyhow!("node {node}: {}", status.message())),
        },
        () = unreachable => Err(anyhow!("node {node} does not answer")),
    }
}

/// Copies a file of the source's log archive on this node.
///
/// # Errors
/// When a store or a shard does not answer, or the standby is at a later step.
pub async fn copy_source_file(
    context: &NodeContext,
    request: CopySourceFileRequest,
) -> anyhow::Result<CopySourceFileResponse> {
    let meta = context.cluster.meta();
    let standby = meta
        .standby
        .as_ref()
        .context("this cluster is no standby")?;
    let backup_store = context.archive.backup_store(&standby.store)?;
    let (source, kind) = (standby.source_cluster_id.as_str(), request.kind());

    // A missing or damaged file is an answer and no error: another node would not do better.
    let lost = |loss: String| CopySourceFileResponse {
        loss,
        segments: Vec::new(),
    };

    let path = match kind {
        SourceFileKind::Entries => {
            let id = CheckpointId::new(request.checkpoint_number, request.checkpoint_ms);
            backup_store.checkpoint_path(source, id, &request.name)
        }
        SourceFileKind::State => {
            backup_store.path(&[source, &request.backup, STATE, &request.name])
        }
        SourceFileKind::Segment => {
            let cold = context.cold.as_deref();
            let cold = cold.context("the source has a cold tier: configure [cold] on all nodes")?;
            let segment = Segment {
                name: request.name,
                backup: request.backup,
                bytes: request.size_bytes,
                hash: request.hash,
            };
            if backup_store.restore_segment(source, &segment, cold).await? {
                return Ok(CopySourceFileResponse::default());
            }
            return Ok(lost(format!(
                "segment {} is missing or damaged",
                segment.name
            )));
        }
        SourceFileKind::Unspecified => bail!("the request names no kind of file"),
    };

    // A *chunk* is a file of keys and values. A *delta* has the bytes in which it differs from that
    // of the previous backup. Only state has deltas, and the request lists the oldest first.
    let mut paths = vec![path.clone()];
    for delta in &request.deltas {
        paths.push(backup_store.path(&[source, &delta.backup, STATE, &delta.name]));
    }

    // `read_state` also marks a damaged file, so that the standby does not choose its backup again.
    // Log entries belong to no backup.
    let read = if kind == SourceFileKind::State {
        backup_store.read_state(paths).await?
    } else {
        backup_store.read_chunk(paths).await?
    };
    let content = match read {
        Ok(content) => content,
        Err(error) => return Ok(lost(format!("{error:#}"))),
    };

    let routing = context.cluster.routing();
    let read = move || convert_chunk(kind, &content, &routing);
    let ChunkContents { puts, segments } = match tokio::task::spawn_blocking(read).await? {
        Ok(contents) => contents,
        Err(error) => return Ok(lost(format!("{path} is damaged: {error:#}"))),
    };

    // The epoch identifies the standby's step. A shard rejects these commands if it is at a later
    // one.
    let (router, epoch) = (&*context.router, RoleEpoch(request.role_epoch));
    let mut commands = Vec::new();
    for Put { slots, pairs, .. } in puts {
        commands.push(run_in_shard(router, slots, epoch, RoleStep::Put { pairs }));
    }
    let done = stream::iter(commands).buffer_unordered(COMMANDS_CONCURRENT_MAX);
    done.try_collect::<Vec<_>>().await?;
    Ok(CopySourceFileResponse {
        loss: String::new(),
        segments: segments.iter().map(SegmentId::to_string).collect(),
    })
}

/// The keys for one command.
struct Put {
    slots: SlotRange,
    pairs: Vec<(Bytes, Bytes)>,
    bytes: usize,
}

#[derive(Default)]
struct ChunkContents {
    puts: Vec<Put>,
    segments: BTreeSet<SegmentId>,
}

/// Converts a chunk into the keys that the standby stores, grouped by its shards.
fn convert_chunk(
    kind: SourceFileKind,
    content: &Content,
    routing: &Routing,
) -> anyhow::Result<ChunkContents> {
    let mut contents = ChunkContents::default();
    content.each::<anyhow::Error>(SlotRange::ALL, &mut |key, value| {
        let slot = slot_of(key).context("invalid key")?;
        let value = Bytes::copy_from_slice(value);

        // Log entries wait under keys of their own until the shard replays them. The source's role must
        // not replace that of the standby, so it gets another key, too.
        let key = if kind == SourceFileKind::Entries {
            let (shard, index) = entry_of(key).context("invalid key")?;
            // An entry of a later release may not decode. The replay reports that.
            let segments = offloaded(value.clone()).unwrap_or_default();
            contents.segments.extend(segments);
            Bytes::copy_from_slice(&SlotKeys(slot).staged(shard.0).key(index))
        } else if kind_of(key) == Some(ROLE) {
            Bytes::copy_from_slice(&SlotKeys(slot).source_role())
        } else {
            Bytes::copy_from_slice(key)
        };

        // Extend the last command if the key fits, keeps its slots ascending, and belongs to the
        // same shard of the standby. The standby may have other shards than the source.
        let bytes = key.len() + value.len();
        // `routing` has the shard of each slot, with the slot as the index.
        let shard = routing.get(usize::from(slot.0));
        match contents.puts.last_mut() {
            Some(put)
                if put.bytes + bytes <= COMMAND_BYTES_MAX
                    && put.slots.last <= slot
                    && routing.get(usize::from(put.slots.first.0)) == shard =>
            {
                put.slots.last = slot;
                put.pairs.push((key, value));
                put.bytes += bytes;
            }
            _ => contents.puts.push(Put {
                slots: SlotRange {
                    first: slot,
                    last: slot,
                },
                pairs: vec![(key, value)],
                bytes,
            }),
        }
        Ok(())
    })?;
    Ok(contents)
}
