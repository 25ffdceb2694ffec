//! Receives snapshots of shards: checks the announced header, then writes the chunks to files. The
//! sender is in `carillon_shard::snapshot`.
//!
//! A *snapshot* is the whole state of a shard. A leader sends it to a replica that cannot catch up
//! from the log.
//!
//! Owner of the state: [`SnapshotInbox`] knows how many announced bytes are still missing, so that
//! two snapshots cannot reserve the same disk space.
//!
//! Invariants: nothing is written before the whole header is valid; a reservation succeeds only if
//! all reservations fit into the free space minus the disk's reserve; the received files have
//! exactly the announced sizes. The shard does not change before all files have arrived and the
//! store has verified their CRCs.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use carillon_api::error::Failure;
use carillon_control::controller::DISK_RESERVE_BYTES;
use carillon_core::ids::{NodeId, SLOTS, ShardId, Slot, SlotRange};
use carillon_process::disk::Disk;
use carillon_proto::internal::snapshot_chunk::Part;
use carillon_proto::internal::{SnapshotChunk, SnapshotFile as FileHeader, SnapshotHeader};
use carillon_shard::snapshot::{
    FILE_BYTES_TARGET, ReceivedSnapshot, merge_state_from_proto, new_directory,
};
use carillon_store::SnapshotFile;
use futures_util::{Stream, StreamExt};
use tokio::io::AsyncWriteExt;
use tonic::Status;

/// Maximum number of files in a snapshot.
const FILES_MAX: u64 = 100_000;
/// Maximum size of a file. The sender ends a file some time after it has reached its target size.
const FILE_BYTES_MAX: u64 = 2 * FILE_BYTES_TARGET;
/// Maximum size of all files in a snapshot.
const SNAPSHOT_BYTES_MAX: u64 = 1 << 40;
/// Maximum size of the header's field `clock`. It has the clock of a shard's message ids, or the
/// whole state of the meta group.
const RECORD_BYTES_MAX: u64 = 16 << 20;
/// Timeout for the next chunk.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);

/// The chunks of a snapshot from the network.
pub trait Chunks: Stream<Item = Result<SnapshotChunk, Status>> + Unpin {}

impl<S: Stream<Item = Result<SnapshotChunk, Status>> + Unpin> Chunks for S {}

/// Reads and checks the header of a snapshot from node `from`.
pub async fn read_header(chunks: &mut impl Chunks, from: NodeId) -> Result<SnapshotHeader, Status> {
    let Some(SnapshotChunk {
        part: Some(Part::Header(header)),
    }) = next_chunk(chunks).await?
    else {
        return Err(Status::invalid_argument(
            "a snapshot must begin with its header",
        ));
    };
    if header.sender_node_id != from.0 {
        return Err(Status::invalid_argument(format!(
            "node {} sends a snapshot with the sender node {}",
            from.0, header.sender_node_id
        )));
    }
    check_limit("snapshot_files_max", FILES_MAX, header.files.len() as u64)?;
    check_limit(
        "snapshot_record_bytes_max",
        RECORD_BYTES_MAX,
        header.clock.len() as u64,
    )?;
    for file in &header.files {
        if file.size_bytes == 0 {
            return Err(Status::invalid_argument("the snapshot has an empty file"));
        }
        check_limit("snapshot_file_bytes_max", FILE_BYTES_MAX, file.size_bytes)?;
    }
    check_limit("snapshot_bytes_max", SNAPSHOT_BYTES_MAX, bytes_of(&header))?;
    Ok(header)
}

fn check_limit(limit: &'static str, max: u64, actual: u64) -> Result<(), Status> {
    if actual > max {
        return Err(Failure::quota_reached(limit, max, actual).into_status());
    }
    Ok(())
}

/// The slots (hash ranges of ids) that the shard had at the snapshot. `None` for the meta group,
/// which has none.
fn slots(header: &SnapshotHeader) -> Result<Option<SlotRange>, Status> {
    let (Some(first), Some(last)) = (header.first_slot, header.last_slot) else {
        return Ok(None);
    };
    if first > last || last >= u32::from(SLOTS) {
        return Err(Status::invalid_argument("the snapshot has invalid slots"));
    }
    Ok(Some(SlotRange {
        first: Slot(first as u16),
        last: Slot(last as u16),
    }))
}

/// The sum cannot overflow: the number and the size of the files are limited.
fn bytes_of(header: &SnapshotHeader) -> u64 {
    header.files.iter().map(|file| file.size_bytes).sum()
}

async fn next_chunk(chunks: &mut impl Chunks) -> Result<Option<SnapshotChunk>, Status> {
    tokio::time::timeout(CHUNK_TIMEOUT, chunks.next())
        .await
        .map_err(|_| {
            Status::deadline_exceeded("timed out waiting for the next chunk of the snapshot")
        })?
        .transpose()
}

fn disk_error(error: io::Error) -> Status {
    Status::internal(format!("cannot write the snapshot: {error}"))
}

/// Receives snapshots into a directory.
pub struct SnapshotInbox {
    directory: PathBuf,
    reserved_bytes: Arc<AtomicU64>,
}

/// Disk space that is reserved for announced bytes. It is released as they arrive.
struct SpaceReservation {
    bytes: u64,
    all: Arc<AtomicU64>,
}

impl SpaceReservation {
    fn arrived(&mut self, bytes: u64) {
        self.bytes -= bytes;
        self.all.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for SpaceReservation {
    fn drop(&mut self) {
        self.all.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The space that snapshots may take on a disk.
fn space_bytes(disk: Disk) -> u64 {
    /// On a small disk, one part in this many stays free. With the usual reserve, a lagging replica
    /// there could never catch up.
    const RESERVE_PARTS: u64 = 16;
    let reserve_bytes = DISK_RESERVE_BYTES.min(disk.bytes / RESERVE_PARTS);
    disk.free_bytes.saturating_sub(reserve_bytes)
}

impl SnapshotInbox {
    /// Uses a directory, which must exist.
    pub fn new(directory: PathBuf) -> Self {
        Self {
            directory,
            reserved_bytes: Arc::default(),
        }
    }

    fn reserve(&self, bytes: u64) -> Result<SpaceReservation, Status> {
        // Reserve first, then check: so two concurrent calls see each other's reservation.
        let reserved = self.reserved_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let reservation = SpaceReservation {
            bytes,
            all: Arc::clone(&self.reserved_bytes),
        };
        // A snapshot without files needs no space, so it is accepted also on a full disk.
        if bytes > 0 {
            let space = space_bytes(Disk::of(&self.directory).map_err(disk_error)?);
            check_limit("snapshot_disk_bytes_max", space, reserved)?;
        }
        Ok(reservation)
    }

    /// Receives the files announced by a header from `read_header`.
    pub async fn receive(
        &self,
        header: &SnapshotHeader,
        mut chunks: impl Chunks,
    ) -> Result<ReceivedSnapshot, Status> {
        let mut reservation = self.reserve(bytes_of(header))?;
        let shard = ShardId(header.shard_id);

        // Dropping `received` deletes its directory, so an error or a cancellation leaves no files.
        let mut received = ReceivedSnapshot {
            files: Vec::with_capacity(header.files.len()),
            clock: header.clock.clone(),
            slots: slots(header)?,
            merges: merge_state_from_proto(header.merge_state),
            directory: new_directory(&self.directory, shard).map_err(disk_error)?,
        };
        // A chunk may span two files.
        let mut rest = Bytes::new();
        for (index, announced) in header.files.iter().enumerate() {
            let path = received.directory.join(format!("{index:06}.sst"));
            let file =
                receive_file(&path, announced, &mut chunks, &mut rest, &mut reservation).await?;
            received.files.push(file);
        }
        if !rest.is_empty() || next_chunk(&mut chunks).await?.is_some() {
            return Err(Status::data_loss(
                "the snapshot has more data than announced",
            ));
        }
        Ok(received)
    }
}

/// Writes one file. `rest` has received data that is not written yet.
async fn receive_file(
    path: &Path,
    announced: &FileHeader,
    chunks: &mut impl Chunks,
    rest: &mut Bytes,
    reservation: &mut SpaceReservation,
) -> Result<SnapshotFile, Status> {
    let mut file = tokio::fs::File::create(path).await.map_err(disk_error)?;
    let mut remaining = announced.size_bytes;
    while remaining > 0 {
        if rest.is_empty() {
            *rest = match next_chunk(chunks).await?.and_then(|chunk| chunk.part) {
                Some(Part::Data(data)) if !data.is_empty() => data,
                Some(_) => {
                    return Err(Status::invalid_argument(
                        "the snapshot has a chunk without data",
                    ));
                }
                None => {
                    return Err(Status::data_loss(
                        "the snapshot ended in the middle of a file",
                    ));
                }
            };
        }
        let length = rest
            .len()
            .min(usize::try_from(remaining).unwrap_or(usize::MAX));
        file.write_all(&rest.split_to(length))
            .await
            .map_err(disk_error)?;
        reservation.arrived(length as u64);
        remaining -= length as u64;
    }
    file.sync_all().await.map_err(disk_error)?;
    Ok(SnapshotFile {
        path: path.to_owned(),
        size_bytes: announced.size_bytes,
        crc32: announced.crc32,
        first_key: announced.first_key.clone(),
        last_key: announced.last_key.clone(),
    })
}

#[cfg(test)]
#[path = "receive_tests.rs"]
mod tests;
