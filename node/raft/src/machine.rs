//! The state machine of a group: the trait that its owner implements, and the adapter for openraft.
//!
//! The *applied record* has the last applied entry and the membership. The machine stores it with
//! its state. That state becomes durable only with a *flush*, which openraft sees as building a
//! snapshot.
//!
//! openraft's worker task owns the machine and makes one call at a time. Entries arrive in batches
//! that are limited in number and bytes. Invariants: the record passed to [`Machine::apply`]
//! describes the last entry of its batch. applied ≤ committed. The position that [`Machine::flush`]
//! returns is ≤ applied.
//!
//! After a [`FailedEntry`] the adapter drops all entries, and openraft takes them as applied. So the
//! replica still votes and stores the log, and nothing waits for it. Its log is purged only through
//! what the machine has applied, so the next start continues at that entry.

use std::any::Any;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use carillon_log::may_block;
use futures_util::future::BoxFuture;
use futures_util::{Stream, TryStreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::type_config::alias::SnapshotOf;
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::applied::AppliedRecord;
use crate::codec::CodecError;
use crate::log::ShardLog;
use crate::options::SkippedEntries;
use crate::output::Output;
use crate::types::{Entry, LogId, SnapshotMeta, StoredMembership, TypeConfig};

/// Maximum number of entries in one call of [`Machine::apply`].
pub const APPLY_ENTRIES_MAX: usize = 256;
/// Payload bytes after which no further entry is added to a call of [`Machine::apply`].
pub const APPLY_BYTES_MAX: usize = 256 << 10;

/// The content of a snapshot. Only the server knows the type.
pub type SnapshotContent = Arc<dyn Any + Send + Sync>;

/// A job that makes a state durable, and returns the applied record of a durable state. It may
/// block, and it runs concurrently with further applying. An error stops the group. Created only
/// after the machine has applied an entry.
pub type FlushJob = Box<dyn FnOnce() -> io::Result<Bytes> + Send>;

/// An entry that a majority has stored.
#[derive(Debug, Clone)]
pub struct CommittedEntry {
    /// The entry's index in the log.
    pub index: u64,
    /// The term of the leader that wrote it.
    pub term: u64,
    /// The proposed payload. `None` for Raft's own entries: blank ones and memberships.
    pub payload: Option<Bytes>,
    /// Whether this replica proposed the entry and a caller waits for its effects.
    pub proposed_here: bool,
}

/// A committed entry that a machine cannot apply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedEntry {
    /// The entry's index in the log.
    pub index: u64,
    /// The term of the leader that wrote it.
    pub term: u64,
    /// See [`CommittedEntry::proposed_here`]. If so, this is no replay of an acknowledged entry.
    pub proposed_here: bool,
    /// A hash of the command at which the machine has failed.
    pub command_hash: u64,
    /// The cause, human-readable.
    pub reason: String,
}

/// The state machine of a shard: applies committed entries.
///
/// Calls never overlap, except for the job that [`Machine::flush`] returns. An implementation that
/// cannot write its state must end the process, because a failed write is never retried.
pub trait Machine: Send + Sync + 'static {
    /// The applied record that is stored with the state. `None` for a new replica.
    fn applied(&self) -> Option<Bytes>;

    /// Applies the entries in order, in one atomic write together with `applied`, which describes
    /// the state after the last entry. Returns an output for each entry. It is used
    /// only if `proposed_here` is true. Entries are consecutive and never repeated within a
    /// process. After a restart they continue after [`Machine::applied`].
    ///
    /// # Errors
    /// [`FailedEntry`]: none of the entries has changed the state. The machine gets no further
    /// entries until a snapshot replaces its state.
    fn apply(
        &mut self,
        entries: &[CommittedEntry],
        applied: Bytes,
    ) -> Result<Vec<Output>, FailedEntry>;

    /// Whether a batch must end with the entry that has this payload, so that the machine sees its
    /// state directly after this entry.
    fn ends_batch(&self, _payload: &Bytes) -> bool {
        false
    }

    /// Returns what the group must await before it passes these entries to [`Machine::apply`], which
    /// would otherwise wait for the disk: the end of a write stall, and their reads.
    fn prepare<'a>(&'a mut self, _entries: &'a [CommittedEntry]) -> Option<BoxFuture<'a, ()>> {
        None
    }

    /// Returns a job that makes the current state durable. It may run after later entries were
    /// applied. It may then return a later record, or share one flush with other shards.
    fn flush(&self) -> FlushJob;

    /// Returns a view of the current state that later entries do not change, with its applied
    /// record. The group holds it until the snapshot is sent.
    ///
    /// # Errors
    /// Any error stops the group.
    fn snapshot(&self) -> io::Result<(Bytes, SnapshotContent)>;

    /// Replaces the whole state by a snapshot. The state and `applied` must be atomically durable
    /// when this returns, because the group then purges the log up to the snapshot.
    ///
    /// # Errors
    /// Any error stops the group.
    fn install(&mut self, applied: Bytes, content: SnapshotContent) -> io::Result<()>;
}

/// The data that openraft handles as a snapshot.
#[derive(Clone)]
pub(crate) enum SnapshotData {
    /// A state to send, or a received one.
    Content(SnapshotContent),
    /// Only marks that the state is durable up to this position. openraft never sends this value:
    /// it requests the current snapshot to send one.
    Flush,
}

impl std::fmt::Debug for SnapshotData {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            SnapshotData::Content(_) => "content",
            SnapshotData::Flush => "flushed",
        })
    }
}

type Snapshot = SnapshotOf<TypeConfig, SnapshotData>;

/// The progress of flushes since the machine started, and the last entry that is durable in its
/// state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct FlushProgress {
    /// The numbers of flushes. openraft may ignore a request for a flush, so its caller repeats it
    /// until `begun` grows, and then waits for `ended`.
    pub(crate) begun: u64,
    pub(crate) ended: u64,
    pub(crate) last: Option<LogId>,
}

/// The progress of a state machine, for watchers.
#[derive(Clone)]
pub(crate) struct Progress {
    pub(crate) applied: watch::Sender<Option<LogId>>,
    pub(crate) flushed: watch::Sender<FlushProgress>,
    pub(crate) failed: watch::Sender<Option<FailedEntry>>,
}

/// openraft with the state machine of a shard.
pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;

pub(crate) struct StateMachine {
    machine: Box<dyn Machine>,
    /// Has the large payloads, which openraft does not get.
    log: ShardLog,
    record: AppliedRecord,
    progress: Progress,
    skipped: SkippedEntries,
}

fn corrupt(error: CodecError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

fn record_of(machine: &dyn Machine) -> Result<AppliedRecord, CodecError> {
    let record = machine.applied().map(AppliedRecord::decode).transpose()?;
    Ok(record.unwrap_or_default())
}

impl StateMachine {
    pub(crate) fn new(
        machine: Box<dyn Machine>,
        log: ShardLog,
        skipped: SkippedEntries,
    ) -> Result<(StateMachine, Progress), CodecError> {
        let record = record_of(&*machine)?;
        let progress = Progress {
            applied: watch::Sender::new(record.last),
            flushed: watch::Sender::new(FlushProgress {
                last: record.last,
                ..FlushProgress::default()
            }),
            failed: watch::Sender::new(None),
        };
        Ok((
            StateMachine {
                machine,
                log,
                record,
                progress: progress.clone(),
                skipped,
            },
            progress,
        ))
    }

    fn flusher(&self) -> Flusher {
        self.progress
            .flushed
            .send_modify(|flushed| flushed.begun += 1);
        Flusher {
            job: Mutex::new(Some(self.machine.flush())),
            progress: self.progress.clone(),
        }
    }

    /// Applies a batch, answers its proposers, and empties it. After a failed entry it drops the
    /// batch, so its proposers learn that the outcome is unknown.
    async fn apply_batch(&mut self, batch: &mut Batch) -> io::Result<()> {
        let Some(last) = batch.last else {
            return Ok(());
        };
        if self.progress.failed.borrow().is_some() {
            batch.clear();
            return Ok(());
        }
        if let Some(prepared) = self.machine.prepare(&batch.entries) {
            prepared.await;
        }

        self.record.last = Some(last);
        if let Some(membership) = batch.membership.take() {
            self.record.membership = membership;
        }
        let outputs = match self.machine.apply(&batch.entries, self.record.encode()) {
            Ok(outputs) => outputs,
            Err(failed) => {
                // The state has not changed, so the record, which was advanced above, must go back.
                self.record = record_of(&*self.machine).map_err(corrupt)?;
                self.progress.failed.send_replace(Some(failed));
                batch.clear();
                return Ok(());
            }
        };
        if outputs.len() != batch.entries.len() {
            let (got, expected) = (outputs.len(), batch.entries.len());
            return Err(io::Error::other(format!(
                "machine returned outputs of {got} entries instead of {expected}"
            )));
        }

        // Published before the proposers get their answers, so that their next reads include the
        // entry.
        self.progress.applied.send_replace(Some(last));
        for (responder, output) in batch.responders.drain(..).zip(outputs) {
            if let Some(responder) = responder {
                responder.send(output);
            }
        }
        batch.clear();
        Ok(())
    }
}

/// The entries for one call of [`Machine::apply`].
#[derive(Default)]
struct Batch {
    entries: Vec<CommittedEntry>,
    /// One for each entry; `None` unless a caller on this replica waits for it.
    responders: Vec<Option<ApplyResponder<TypeConfig>>>,
    /// The last membership among the entries.
    membership: Option<StoredMembership>,
    last: Option<LogId>,
    bytes: usize,
}

impl Batch {
    fn push(&mut self, entry: Entry, responder: Option<ApplyResponder<TypeConfig>>) {
        let payload = match entry.payload {
            EntryPayload::Blank => None,
            EntryPayload::Normal(payload) => Some(payload.0),
            EntryPayload::Membership(membership) => {
                self.membership = Some(StoredMembership::new(Some(entry.log_id), membership));
                None
            }
        };
        self.bytes += payload.as_ref().map_or(0, Bytes::len);
        self.entries.push(CommittedEntry {
            index: entry.log_id.index,
            term: entry.log_id.leader_id.term,
            payload,
            proposed_here: responder.is_some(),
        });
        self.responders.push(responder);
        self.last = Some(entry.log_id);
    }

    fn is_full(&self) -> bool {
        self.entries.len() >= APPLY_ENTRIES_MAX || self.bytes >= APPLY_BYTES_MAX
    }

    fn clear(&mut self) {
        self.entries.clear();
        self.responders.clear();
        self.membership = None;
        self.last = None;
        self.bytes = 0;
    }
}

/// Runs a flush and reports the durable position. openraft treats the result as a snapshot, and
/// purges the log only up to it.
pub(crate) struct Flusher {
    /// In a lock only because openraft requires builders to be `Sync`.
    job: Mutex<Option<FlushJob>>,
    progress: Progress,
}

impl RaftSnapshotBuilder<TypeConfig> for Flusher {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let job = self
            .job
            .get_mut()
            .take()
            .ok_or_else(|| io::Error::other("a flush job can run only once"))?;
        let flushed = tokio::task::spawn_blocking(job)
            .await
            .map_err(io::Error::other)??;
        let record = AppliedRecord::decode(flushed).map_err(corrupt)?;
        let meta = record.meta();
        self.progress.flushed.send_modify(|flushed| {
            flushed.ended += 1;
            flushed.last = flushed.last.max(record.last);
        });
        Ok(Snapshot {
            meta,
            snapshot: SnapshotData::Flush,
        })
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Flusher;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.record.last, self.record.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut batch = Batch::default();
        while let Some((mut entry, responder)) = entries.try_next().await? {
            // An operator has skipped such proposals, because no replica could apply them. They
            // become blank, so that the indexes stay consecutive.
            let is_proposal = matches!(entry.payload, EntryPayload::Normal(_));
            if is_proposal && self.skipped.contains(&entry.log_id) {
                entry.payload = EntryPayload::Blank;
            }
            batch.push(self.log.with_payload(entry)?, responder);
            let last = batch
                .entries
                .last()
                .and_then(|entry| entry.payload.as_ref());
            if batch.is_full() || last.is_some_and(|payload| self.machine.ends_batch(payload)) {
                self.apply_batch(&mut batch).await?;
                // Lets other tasks run, so that applying many entries does not delay heartbeats and
                // votes.
                tokio::task::yield_now().await;
            }
        }
        self.apply_batch(&mut batch).await
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Flusher> {
        Some(self.flusher())
    }

    async fn get_snapshot_builder(&mut self) -> Flusher {
        self.flusher()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        let SnapshotData::Content(content) = snapshot else {
            return Err(io::Error::other(
                "cannot install a flush marker as a snapshot",
            ));
        };
        let record = AppliedRecord::of_meta(meta);
        may_block(|| self.machine.install(record.encode(), content))?;
        self.progress.applied.send_replace(record.last);
        self.progress
            .flushed
            .send_modify(|flushed| flushed.last = flushed.last.max(record.last));
        self.record = record;
        // openraft installs only a snapshot that is beyond all committed entries. So it is beyond a
        // failed entry, too, and applying can continue.
        let failed = &self.progress.failed;
        failed.send_if_modified(|failed| failed.take().is_some());
        Ok(())
    }

    /// Always returns the current state, so a follower that needs purged entries gets everything
    /// that is applied now.
    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let (applied, content) = match self.record.last {
            Some(_) => self.machine.snapshot()?,
            None => return Ok(None),
        };
        let record = AppliedRecord::decode(applied).map_err(corrupt)?;
        if record.last != self.record.last {
            return Err(io::Error::other(
                "the machine's snapshot does not match its applied state",
            ));
        }
        Ok(Some(Snapshot {
            meta: record.meta(),
            snapshot: SnapshotData::Content(content),
        }))
    }
}
