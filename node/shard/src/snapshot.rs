//! Sends snapshots of shards to other nodes: the SST files of a consistent view, in chunks with
//! checksums, at the rate in the cluster settings. The receiver is in carillon-peer.
//!
//! Raft asks for one when a replica is new, or lacks entries that the leader's log no longer has.
//! The *clock* is a shard's record for its next message ids. The meta group, which has the shard
//! map, has no files: its whole state takes the place of the clock. A *merge* lets a shard absorb
//! the data of its neighbour on the same disk.
//!
//! Owner of the state: the directory `snapshots/` in the data directory, which is emptied at start.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use bytes::{Bytes, BytesMut};
use carillon_core::ids::{ShardId, SlotRange};
use carillon_core::merge::{MergeId, MergeState};
use carillon_core::records::{Record as _, ShardClock};
use carillon_log::may_block;
use carillon_proto::internal::snapshot_chunk::Part;
use carillon_proto::internal::{
    ShardMergeState, SnapshotChunk, SnapshotFile as FileHeader, SnapshotHeader,
};
use carillon_raft::{AppliedRecord, OutgoingSnapshot, RaftReplica, SnapshotSender};
use carillon_store::{ShardSnapshot, SnapshotFile};
use futures_util::future::BoxFuture;
use tokio::io::AsyncReadExt as _;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::replicas::Replicas;
use crate::snapshot_sends::{SnapshotSend, SnapshotSends, chunk_bytes};
use carillon_routing::calls::peer_client;
use carillon_routing::cluster::Cluster;
use carillon_routing::identity::Identity;

/// Target size of a snapshot file.
pub const FILE_BYTES_TARGET: u64 = 64 << 20;
/// Maximum number of chunks that are read ahead of the network.
const CHUNKS_AHEAD: usize = 4;

/// The content of an outgoing snapshot.
#[derive(Clone)]
pub enum Content {
    /// A consistent view of a shard's state.
    Shard(Arc<ShardSnapshot>),
    /// The encoded record with the whole state of the meta group.
    Meta(Bytes),
}

/// A snapshot that was received completely.
pub struct ReceivedSnapshot {
    /// The files, in key order.
    pub files: Vec<SnapshotFile>,
    /// The record of the snapshot: the shard's clock, or the state of the meta group.
    pub clock: Bytes,
    /// The slots of the files; `None` for the meta group.
    pub slots: Option<SlotRange>,
    /// The shard's part in merges at the time of the snapshot.
    pub merges: MergeState,
    /// The directory of the files. Deleted with this value. Installing moves the files out first.
    pub directory: PathBuf,
}

impl ReceivedSnapshot {
    /// The files, in key order.
    pub fn files(&self) -> &[SnapshotFile] {
        &self.files
    }

    /// The slots of the files; `None` for the meta group.
    pub fn slots(&self) -> Option<SlotRange> {
        self.slots
    }

    /// The shard's part in merges at the time of the snapshot.
    pub fn merges(&self) -> MergeState {
        self.merges
    }

    /// A snapshot that has only a record.
    #[cfg(test)]
    pub fn of_record(clock: Bytes, directory: PathBuf) -> Self {
        Self {
            files: Vec::new(),
            clock,
            slots: None,
            merges: MergeState::default(),
            directory,
        }
    }

    /// The record of the snapshot.
    pub fn record(&self) -> &Bytes {
        &self.clock
    }
}

impl Drop for ReceivedSnapshot {
    fn drop(&mut self) {
        if let Err(error) = may_block(|| std::fs::remove_dir_all(&self.directory)) {
            tracing::warn!(directory = %self.directory.display(), %error, "cannot delete received snapshot files");
        }
    }
}

/// Creates the directory for snapshots, and empties it.
pub fn prepare_directory(data_dir: &Path) -> std::io::Result<PathBuf> {
    let directory = data_dir.join("snapshots");
    if directory.exists() {
        std::fs::remove_dir_all(&directory)?;
    }
    std::fs::create_dir_all(&directory)?;
    Ok(directory)
}

/// Numbers the directories, because several snapshots of a shard may exist at once.
static DIRECTORIES: AtomicU64 = AtomicU64::new(0);

/// Creates a directory for one snapshot of a shard.
pub fn new_directory(parent: &Path, shard: ShardId) -> std::io::Result<PathBuf> {
    let number = DIRECTORIES.fetch_add(1, Ordering::Relaxed);
    let directory = parent.join(format!("{}-{number}", shard.0));
    std::fs::create_dir_all(&directory)?;
    Ok(directory)
}

/// Delay before a failed snapshot is sent again. Causes such as a full disk usually last longer
/// than an attempt.
const AFTER_FAILURE: Duration = Duration::from_secs(1);

/// Sends snapshots to other nodes.
pub struct Sender {
    /// The cluster as this node knows it.
    pub cluster: Arc<Cluster>,
    /// All replicas on this node.
    pub replicas: Arc<Replicas>,
    /// The identity of this node, and the addresses of the others.
    pub identity: Arc<Identity>,
    /// The directory for files that are sent.
    pub directory: PathBuf,
    /// All snapshots that this node sends.
    pub snapshot_sends: Arc<SnapshotSends>,
}

impl SnapshotSender for Sender {
    fn send(&self, snapshot: OutgoingSnapshot) -> BoxFuture<'static, Result<Bytes, String>> {
        let address = self
            .identity
            .peer_address(snapshot.to.node, &self.cluster.meta());
        // The future outlives `self`, so it gets a copy.
        let sender = Sender {
            cluster: self.cluster.clone(),
            replicas: self.replicas.clone(),
            identity: self.identity.clone(),
            directory: self.directory.clone(),
            snapshot_sends: self.snapshot_sends.clone(),
        };
        Box::pin(async move {
            let address = address
                .ok_or_else(|| format!("the address of node {} is unknown", snapshot.to.node.0))?;
            let (shard, to) = (snapshot.shard, snapshot.to.node);
            let sent = send(&sender, address, snapshot).await;
            if let Err(error) = &sent {
                tracing::warn!(shard = shard.0, peer = to.0, %error, "snapshot transfer failed; will retry");
                // Raft retries as soon as it gets the error, so the delay is here.
                tokio::time::sleep(AFTER_FAILURE).await;
            }
            sent.map_err(|error| format!("{error:#}"))
        })
    }
}

/// Writes the files of a snapshot, and streams them to the node at `address`. Returns that replica's
/// encoded vote after the install.
async fn send(
    sender: &Sender,
    address: String,
    snapshot: OutgoingSnapshot,
) -> anyhow::Result<Bytes> {
    let (shard, to) = (snapshot.shard, snapshot.to.node);
    let content = snapshot
        .content
        .downcast::<Content>()
        .map_err(|_| anyhow::anyhow!("unknown kind of snapshot"))?;
    tracing::info!(shard = shard.0, peer = to.0, "sending snapshot");

    let directory = Cleanup(new_directory(&sender.directory, shard)?);
    let path = directory.0.clone();
    let (slots, merge_state) = match &*content {
        Content::Shard(snapshot) => (
            Some(snapshot.slots()),
            merge_state_to_proto(snapshot.merges()),
        ),
        Content::Meta(_) => (None, None),
    };
    // Only the meta group has no slots, and it never merges.
    if slots.is_some() {
        check_includes_merges(&sender.replicas, shard, snapshot.to, &snapshot.applied)?;
    }
    let (files, clock) =
        tokio::task::spawn_blocking(move || write_files(&content, &path)).await??;

    let header = SnapshotHeader {
        shard_id: shard.0,
        sender_node_id: sender.cluster.me().0,
        vote: snapshot.vote,
        meta: snapshot.applied,
        files: files
            .iter()
            .map(|file| FileHeader {
                size_bytes: file.size_bytes,
                crc32: file.crc32,
                first_key: file.first_key.clone(),
                last_key: file.last_key.clone(),
            })
            .collect(),
        clock,
        first_slot: slots.map(|slots| u32::from(slots.first.0)),
        last_slot: slots.map(|slots| u32::from(slots.last.0)),
        merge_state,
    };

    let (chunks, receiver) = mpsc::channel(CHUNKS_AHEAD);
    let total = files.iter().map(|file| file.size_bytes).sum();
    let paths: Vec<PathBuf> = files.into_iter().map(|file| file.path).collect();
    let sending = sender.snapshot_sends.begin(shard, to, total);
    let channel = sender.identity.dialer().connect(&address).await?;
    let mut client = peer_client(channel, &sender.identity);

    // Both futures run together: one fills the channel, and the call drains it. The end of the
    // reading drops the sender, which ends the stream.
    let reading = read_chunks(header, &paths, &sender.cluster, &sending, chunks);
    let installing = client.install_snapshot(ReceiverStream::new(receiver));
    let mut installing = std::pin::pin!(installing);
    let response = tokio::select! {
        // The receiver may answer early with an error, and then reads no further chunks.
        response = &mut installing => response?,
        read = reading => {
            read?;
            installing.await?
        }
    };

    tracing::info!(shard = shard.0, peer = to.0, "snapshot installed on peer");
    Ok(response.into_inner().vote)
}

/// Checks that a new replica gets the state of all absorbed shards. It cannot replay a merge, so
/// its snapshot must be from after every committed one. That is certain once the leader has applied
/// an entry of its own term. Voters are exempt: they have the absorbed state, and the leader may
/// need them to commit anything.
fn check_includes_merges(
    replicas: &Replicas,
    shard: ShardId,
    to: RaftReplica,
    applied: &Bytes,
) -> anyhow::Result<()> {
    let replica = replicas.get(shard).context("the replica was deleted")?;
    let group = replica.group();
    // `applied` has the position of the snapshot's last entry, which must be of the current term.
    let term = group.leadership().borrow().term;
    let of = AppliedRecord::decode(applied.clone())?.position();
    anyhow::ensure!(
        group.status().voters.contains(&to) || of.is_some_and(|of| of.term == term),
        "the new leader has not yet applied all entries that were committed before its election"
    );
    Ok(())
}

/// A shard's part in merges, for another node; `None` when there were no merges.
pub fn merge_state_to_proto(state: MergeState) -> Option<ShardMergeState> {
    (state != MergeState::default()).then(|| ShardMergeState {
        prepared_merge_id: state.prepared_by.unwrap_or_default().0,
        last_prepared_merge_id: state.seen.0,
        committed_merge_id: state.absorbed.0,
    })
}

/// A shard's part in merges, from another node.
pub fn merge_state_from_proto(state: Option<ShardMergeState>) -> MergeState {
    state.map_or_else(MergeState::default, |state| MergeState {
        prepared_by: (state.prepared_merge_id != 0).then_some(MergeId(state.prepared_merge_id)),
        seen: MergeId(state.last_prepared_merge_id),
        absorbed: MergeId(state.committed_merge_id),
    })
}

/// Writes the files of a snapshot into `directory`. Also returns its record: the shard's clock, or
/// the state of the meta group.
fn write_files(content: &Content, directory: &Path) -> anyhow::Result<(Vec<SnapshotFile>, Bytes)> {
    match content {
        Content::Shard(snapshot) => {
            // The callback could stop the writing early, which a transfer never does.
            let files = snapshot.write_files(directory, FILE_BYTES_TARGET, &mut |_| {
                std::ops::ControlFlow::Continue(())
            })?;
            Ok((files, snapshot.clock().encoded()))
        }
        Content::Meta(record) => Ok((Vec::new(), record.clone())),
    }
}

/// Sends the chunks of a snapshot. Returns without an error if the receiver hangs up: its answer
/// has the reason.
async fn read_chunks(
    header: SnapshotHeader,
    paths: &[PathBuf],
    cluster: &Cluster,
    sending: &SnapshotSend,
    chunks: mpsc::Sender<SnapshotChunk>,
) -> std::io::Result<()> {
    let chunk = |part| SnapshotChunk { part: Some(part) };
    if chunks.send(chunk(Part::Header(header))).await.is_err() {
        return Ok(());
    }
    for path in paths {
        let mut file = tokio::fs::File::open(path).await?;
        loop {
            // Read the rate for each chunk, so that new settings apply at once.
            let rate = cluster.meta().settings.snapshot_bytes_per_s_max();
            let mut data = BytesMut::with_capacity(chunk_bytes(rate));
            let count = file.read_buf(&mut data).await? as u64;
            if count == 0 {
                break;
            }
            tokio::select! {
                () = sending.wait_for_rate_limit(count, rate) => {}
                () = chunks.closed() => return Ok(()),
            }
            if chunks.send(chunk(Part::Data(data.freeze()))).await.is_err() {
                return Ok(());
            }
            sending.record_sent(count);
        }
    }
    Ok(())
}

/// Deletes a directory when it is dropped.
struct Cleanup(PathBuf);

impl Drop for Cleanup {
    fn drop(&mut self) {
        if let Err(error) = may_block(|| std::fs::remove_dir_all(&self.0)) {
            tracing::warn!(directory = %self.0.display(), %error, "cannot delete sent snapshot files");
        }
    }
}

/// The clock record of a shard's snapshot.
pub fn clock_of(received: &ReceivedSnapshot) -> std::io::Result<ShardClock> {
    ShardClock::decode(received.record()).map_err(|error| {
        std::io::Error::other(format!("cannot decode the clock of the snapshot: {error}"))
    })
}
