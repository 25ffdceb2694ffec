//! Linearizable reads with ReadIndex, and cheaper reads with the leader's lease for callers that
//! can detect missing data, or accept slightly old data.
//!
//! The *lease* is the time after a majority's answer in which those replicas vote for no other
//! leader.
//!
//! A task runs the rounds, and callers wait in a list. A round asks a majority whether this replica
//! is still the leader, then waits until everything committed before is applied. Callers that
//! arrive during a round share the next one. Invariant: every successful read was requested before
//! the round that confirmed it.

use std::sync::Arc;
use std::time::Duration;

use carillon_types::ids::NodeId;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::{LinearizerOption, ReadPolicy};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::AbortHandle;

use super::{Group, redirect};
use crate::machine::Raft;
use crate::types::{LogId, RaftReplica};

/// Maximum number of reads that wait for the next round.
const PENDING_READS_MAX: usize = 65_536;

/// Why this replica cannot serve a read now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// Another replica is the leader.
    #[error("this replica is not the leader")]
    NotLeader {
        /// The leader's node, if known.
        leader: Option<NodeId>,
    },
    /// This replica is the leader but cannot serve reads yet. Try again.
    #[error("the leader is not ready yet; try again")]
    NotReady,
    /// No majority answered in time, or applying took too long.
    #[error("no majority confirmed this leader in time")]
    Timeout,
    /// Too many reads are waiting.
    #[error("more than {PENDING_READS_MAX} reads are waiting")]
    TooMany,
    /// The group has stopped.
    #[error("the Raft group has stopped")]
    Stopped,
}

type Answer = Result<(), ReadError>;

#[derive(Default)]
pub(super) struct Reads {
    waiting: Mutex<PendingReads>,
    wake: Notify,
}

#[derive(Default)]
struct PendingReads {
    readers: Vec<oneshot::Sender<Answer>>,
    /// There will be no further round.
    closed: bool,
}

impl Reads {
    fn answer(readers: Vec<oneshot::Sender<Answer>>, answer: Answer) {
        for reader in readers {
            // The reader may have stopped waiting.
            reader.send(answer).ok();
        }
    }

    /// Fails the waiting reads, and all later ones, with [`ReadError::Stopped`].
    pub(super) fn reject_all(&self) {
        let readers = {
            let mut waiting = self.waiting.lock();
            waiting.closed = true;
            std::mem::take(&mut waiting.readers)
        };
        Self::answer(readers, Err(ReadError::Stopped));
    }
}

impl Group {
    /// Returns when this replica has applied the entry `index`. It keeps waiting after the group
    /// has stopped, so the caller needs a timeout.
    pub async fn applied(&self, index: u64) {
        let mut applied = self.inner.progress.applied.subscribe();
        let includes = applied.wait_for(|last| last.is_some_and(|last| last.index >= index));
        // This cannot fail: `self` owns the sender.
        let _ = includes.await;
    }

    /// Returns when this replica's state includes every write that was acknowledged before the
    /// call.
    ///
    /// # Errors
    /// [`ReadError`], after at most about twice [`crate::GroupOptions::read_timeout`].
    pub async fn read_index(&self) -> Result<(), ReadError> {
        let (sender, receiver) = oneshot::channel();
        {
            let mut waiting = self.inner.reads.waiting.lock();
            if waiting.closed {
                return Err(ReadError::Stopped);
            }
            if waiting.readers.len() >= PENDING_READS_MAX {
                return Err(ReadError::TooMany);
            }
            waiting.readers.push(sender);
        }
        self.inner.reads.wake.notify_one();

        // The caller may wait for the end of the running round, and then for its own.
        let limit = self.inner.options.read_timeout * 2;
        match tokio::time::timeout(limit, receiver).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(ReadError::Stopped),
            Err(_) => Err(ReadError::Timeout),
        }
    }

    /// Returns when this replica's state includes every write that was acknowledged before the
    /// call, with one exception: writes of another leader within the last lease
    /// ([`crate::GroupOptions`], `election_timeout_max`). Followers may have elected another leader
    /// if one of them has restarted or considers this leader dead. Contacts no other replica if a
    /// majority has answered within the lease.
    ///
    /// # Errors
    /// [`ReadError`], after at most [`crate::GroupOptions::read_timeout`].
    pub async fn read_by_lease(&self) -> Result<(), ReadError> {
        let inner = &self.inner;
        let mut applied = inner.progress.applied.subscribe();

        // `None` accepts an answer within the whole lease. `true` sends heartbeats at once if the
        // last answer is older.
        let option = LinearizerOption::new(None, true);
        let round = round(inner.me, &inner.raft, &mut applied, option);
        let limit = inner.options.read_timeout;
        let ended = tokio::time::timeout(limit, round).await;
        ended.unwrap_or(Err(ReadError::Timeout))
    }
}

/// Starts the task that runs the rounds of [`Group::read_index`].
pub(super) fn run(
    me: RaftReplica,
    raft: Raft,
    reads: Arc<Reads>,
    mut applied: watch::Receiver<Option<LogId>>,
    timeout: Duration,
) -> AbortHandle {
    let task = tokio::spawn(async move {
        loop {
            reads.wake.notified().await;
            // The reads that arrived in the same packet share this round.
            tokio::task::yield_now().await;
            let readers = std::mem::take(&mut reads.waiting.lock().readers);
            if readers.is_empty() {
                continue;
            }
            let round = round(me, &raft, &mut applied, ReadPolicy::ReadIndex.into());
            let answer = tokio::time::timeout(timeout, round).await;
            Reads::answer(readers, answer.unwrap_or(Err(ReadError::Timeout)));
        }
    });
    task.abort_handle()
}

/// Confirms the leadership as `option` says, and waits until the commit index of that time is
/// applied.
async fn round(
    me: RaftReplica,
    raft: &Raft,
    applied: &mut watch::Receiver<Option<LogId>>,
    option: LinearizerOption,
) -> Answer {
    let read = match raft.get_read_log_id(option).await {
        Ok((read, _)) => read.index(),
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
            return Err(match redirect(me, &forward) {
                Some(leader) => ReadError::NotLeader { leader },
                // This replica is still the leader, but its lease has expired.
                None => ReadError::NotReady,
            });
        }
        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
            return Err(ReadError::Timeout);
        }
        Err(RaftError::Fatal(_)) => return Err(ReadError::Stopped),
    };
    match applied
        .wait_for(|applied| applied.is_some_and(|applied| applied.index >= read))
        .await
    {
        Ok(_) => Ok(()),
        Err(_) => Err(ReadError::Stopped),
    }
}
