//! openraft's own storage tests, with the real log engine and a machine in memory.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use carillon_log::{GroupId, LogEngine, LogOptions};
use futures_util::TryStreamExt as _;
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{EntryPayload, RaftLogReader as _, StorageError};
use parking_lot::Mutex;

use crate::applied::AppliedRecord;
use crate::log::{LogRecord, ShardLog};
use crate::machine::{
    CommittedEntry, FailedEntry, FlushJob, Machine, SnapshotContent, StateMachine,
};
use crate::options::SkippedEntries;
use crate::output::Output;
use crate::types::{Entry, LogId, Payload, TypeConfig, Vote};

#[derive(Default)]
pub(crate) struct InMemoryMachine(Arc<Mutex<Option<Bytes>>>);

impl Machine for InMemoryMachine {
    fn applied(&self) -> Option<Bytes> {
        self.0.lock().clone()
    }
    fn apply(
        &mut self,
        entries: &[CommittedEntry],
        applied: Bytes,
    ) -> Result<Vec<Output>, FailedEntry> {
        *self.0.lock() = Some(applied);
        Ok(entries.iter().map(|_| Output::default()).collect())
    }
    fn flush(&self) -> FlushJob {
        // The test suite flushes machines that have applied nothing.
        let applied = self
            .0
            .lock()
            .clone()
            .unwrap_or_else(|| AppliedRecord::default().encode());
        Box::new(move || Ok(applied))
    }
    fn snapshot(&self) -> io::Result<(Bytes, SnapshotContent)> {
        let applied = self
            .0
            .lock()
            .clone()
            .ok_or_else(|| io::Error::other("nothing applied"))?;
        Ok((applied, Arc::new(())))
    }
    fn install(&mut self, applied: Bytes, _content: SnapshotContent) -> io::Result<()> {
        *self.0.lock() = Some(applied);
        Ok(())
    }
}

struct Builder;

/// Keeps the log engine and its directory until the test ends.
struct Guard {
    engine: LogEngine<LogRecord>,
    _dir: tempfile::TempDir,
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.engine.shutdown().unwrap();
    }
}

impl StoreBuilder<TypeConfig, ShardLog, StateMachine, Guard> for Builder {
    async fn build(&self) -> Result<(Guard, ShardLog, StateMachine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        let mut options = LogOptions::new(dir.path());
        options.segment_bytes = 256 * 1024;
        let engine = LogEngine::open(options).unwrap();
        let log = ShardLog::new(engine.group(GroupId(1)));
        let (machine, _) = StateMachine::new(
            Box::new(InMemoryMachine::default()),
            log.clone(),
            SkippedEntries::default(),
        )
        .unwrap();
        Ok((Guard { engine, _dir: dir }, log, machine))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn storage_passes_openraft_test_suite() {
    Suite::test_all(Builder).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn entries_wait_for_the_machine_without_their_large_payloads() {
    let (_guard, mut log, _) = Builder.build().await.unwrap();
    let entry = |index, bytes| Entry {
        log_id: LogId::new(Vote::new(1, 1).leader_id, index),
        payload: EntryPayload::Normal(Payload(vec![7; bytes].into())),
    };
    let stored = [entry(0, 100), entry(1, 100_000), entry(2, 0)];
    for entry in &stored {
        log.append_durably(entry.clone()).await.unwrap();
    }

    let waiting: Vec<Entry> = log.entries_stream(0..3).await.try_collect().await.unwrap();
    assert_eq!(waiting, [entry(0, 100), entry(1, 0), entry(2, 0)]);
    for (waiting, stored) in waiting.into_iter().zip(stored) {
        assert_eq!(log.with_payload(waiting).unwrap(), stored);
    }
}
