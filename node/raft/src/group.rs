//! A Raft group's replica of one shard on this node.
//!
//! [`Group`] is a cheap handle. openraft's tasks, the shard's log and the machine own the state.
//! This file starts a group and proposes entries. `read` has linearizable reads, `leadership` the
//! current leader, `control` changes of leader and members. `maintenance` flushes, purges and
//! installs snapshots, `entries` reads the log, `status` reports the state. `step_down` ends a
//! leadership whose followers answer too late. `divergence` stops a replica whose leader has lost
//! committed entries. `pacing` triggers heartbeats.
//!
//! The *machine* is the shard's state, to which committed entries are applied. A *flush* makes it
//! durable, and a *purge* then deletes the start of the log. A leader's *lease* is the time after a
//! majority's answer in which those replicas vote for no other one.
//!
//! Invariants:
//! - purged ≤ flushed ≤ applied ≤ committed ≤ stored.
//! - A replica id is never reused.
//! - Linearizable reads never rely on a lease, because a forced election ignores it.

mod control;
mod divergence;
mod entries;
mod leadership;
mod maintenance;
mod pacing;
mod read;
mod status;
mod step_down;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use carillon_log::GroupLog;
use carillon_types::ids::{NodeId, ShardId};
use futures_util::future::BoxFuture;
use openraft::errors::{
    ClientWriteError, Fatal, ForwardReason, ForwardToLeader, InitializeError, RaftError,
};
use openraft::impls::leader_id_adv::LeaderId;
use openraft::raft::ClientWriteResult;
use tokio::sync::{Mutex, watch};
use tokio::task::AbortHandle;

pub use control::{MembershipChange, MembershipError, TransferError};
pub use entries::Entries;
pub use leadership::Leadership;
pub use maintenance::{InstallError, MaintenanceError, Retention};
pub use read::ReadError;
pub use status::{FollowerStatus, GroupStatus, Role};

use crate::append::AppendTiming;
use crate::codec::CodecError;
use crate::election_deferral::ElectionDeferral;
use crate::link::Links;
use crate::log::{LogRecord, ShardLog};
use crate::machine::{Machine, Progress, Raft, StateMachine};
use crate::network::{ForcedElection, Network, SnapshotSender};
use crate::options::{GroupOptions, GroupOptionsError};
use crate::output::Output;
use crate::types::{Callback, Payload, RaftReplica, ReplicaNode, TypeConfig};

/// Maximum payload of one entry, in bytes.
pub const ENTRY_BYTES_MAX: usize = 8 << 20;

/// Why a group cannot be started or initialized, or cannot answer.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    /// The options contradict each other.
    #[error(transparent)]
    Options(#[from] GroupOptionsError),
    /// openraft rejects the options.
    #[error("invalid Raft configuration: {0}")]
    Config(String),
    /// The machine's applied record does not decode.
    #[error(
        "the applied record of shard {shard} is corrupt: {source}; replace this replica",
        shard = shard.0
    )]
    Record {
        /// The shard.
        shard: ShardId,
        /// The decoding error.
        source: CodecError,
    },
    /// The log was purged beyond the machine's state, so the state was lost or is an old copy.
    #[error(
        "the log of shard {shard} starts after entry {purged}, but its state ends at {applied:?}: \
         the state was lost or replaced by an older copy",
        shard = shard.0
    )]
    StateBehindLog {
        /// The shard.
        shard: ShardId,
        /// The last applied index of the state. `None` if the state is empty.
        applied: Option<u64>,
        /// The last purged index of the log.
        purged: u64,
    },
    /// The group has stopped, because it was shut down or its storage failed.
    #[error("the Raft group of shard {shard} has stopped: {reason}", shard = shard.0)]
    Stopped {
        /// The shard.
        shard: ShardId,
        /// openraft's reason.
        reason: String,
    },
    /// These replicas cannot form a group with this one.
    #[error("cannot initialize shard {shard} with these replicas: {reason}", shard = shard.0)]
    Members {
        /// The shard.
        shard: ShardId,
        /// Why the replicas are invalid.
        reason: String,
    },
}

/// The outcome of a proposal.
#[derive(Debug)]
pub enum ProposalOutcome {
    /// Committed and applied on this replica. Contains what the machine has returned.
    Applied(Output),
    /// Not proposed: another replica is the leader.
    NotLeader {
        /// The leader's node, if known.
        leader: Option<NodeId>,
    },
    /// Not proposed: this replica is the leader, but no majority has answered it recently, for
    /// example just after an election. Try the same node again.
    NotReady,
    /// Not proposed: the payload exceeds its limit.
    TooLarge {
        /// [`ENTRY_BYTES_MAX`].
        bytes_max: usize,
    },
    /// The proposal may or may not be committed, now or later. A second proposal may be applied,
    /// too.
    Unknown,
}

/// A handle to a running Raft group. Clones share the group.
#[derive(Clone)]
pub struct Group {
    inner: Arc<Inner>,
}

struct Inner {
    shard: ShardId,
    me: RaftReplica,
    options: GroupOptions,
    raft: Raft,
    links: Arc<Links>,
    /// The election in which voters ignore the lease of a dead leader.
    forced: Arc<ForcedElection>,
    /// Whether this replica leaves elections to the others.
    deferral: Arc<ElectionDeferral>,
    progress: Progress,
    log: GroupLog<LogRecord>,
    reads: Arc<read::Reads>,
    leadership: watch::Receiver<Leadership>,
    /// The replica accepts the log only after a snapshot, not from the first entry.
    requires_snapshot: AtomicBool,
    /// How a leader has contradicted this replica's committed entries, if one has.
    divergence: watch::Sender<Option<String>>,
    /// A flush holds this lock, so that only one runs at a time.
    flushing: Mutex<()>,
    /// A leadership transfer holds this lock, so that only one runs at a time.
    transferring: Mutex<()>,
    /// Apart from `tasks`, because a shutdown stops it before the Raft core.
    pacing: AbortHandle,
    tasks: Vec<AbortHandle>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.pacing.abort();
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

impl std::fmt::Debug for Group {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Group")
            .field("shard", &self.inner.shard)
            .field("me", &self.inner.me)
            .finish_non_exhaustive()
    }
}

impl Group {
    /// Starts the replica `me` of `shard` from its log and its machine. A voter takes part in
    /// elections at once. A new replica waits for [`Group::initialize`], or until a leader adds it.
    /// Must be called on a tokio runtime. Stop the replica with [`Group::shutdown`]. Dropping the
    /// last handle aborts its background tasks, but does not wait for Raft to stop.
    ///
    /// # Errors
    /// If the options are invalid or the stored state cannot be read.
    pub fn start(
        shard: ShardId,
        me: RaftReplica,
        options: GroupOptions,
        log: GroupLog<LogRecord>,
        machine: Box<dyn Machine>,
        links: Arc<Links>,
        snapshots: Arc<dyn SnapshotSender>,
    ) -> BoxFuture<'static, Result<Group, GroupError>> {
        // Boxed to reduce compile times. An `async fn` is compiled in the crate that awaits it.
        // Because of the box, openraft is compiled with this crate, which is optimised in every
        // profile, and not again with each change of the node.
        Box::pin(Self::started(
            shard, me, options, log, machine, links, snapshots,
        ))
    }

    async fn started(
        shard: ShardId,
        me: RaftReplica,
        options: GroupOptions,
        log: GroupLog<LogRecord>,
        machine: Box<dyn Machine>,
        links: Arc<Links>,
        snapshots: Arc<dyn SnapshotSender>,
    ) -> Result<Group, GroupError> {
        options.validate()?;
        let config = Arc::new(
            options
                .config()
                .map_err(|error| GroupError::Config(error.to_string()))?,
        );

        let shard_log = ShardLog::new(log.clone());
        let (machine, progress) =
            StateMachine::new(machine, shard_log.clone(), options.skipped.clone())
                .map_err(|source| GroupError::Record { shard, source })?;
        check_log_continues_state(shard, &log, &progress)?;

        let forced = Arc::new(ForcedElection::default());
        let deferral = Arc::new(ElectionDeferral::new(options.election_timeout_max));
        let network = Network {
            shard,
            links: Arc::clone(&links),
            snapshots,
            forced: Arc::clone(&forced),
            deferral: Arc::clone(&deferral),
            timing: AppendTiming::of(&options),
        };
        let raft = Raft::new(me.replica.0, config, network, shard_log, machine)
            .await
            .map_err(|error| match error {
                RaftError::APIError(error) => GroupError::Config(error.to_string()),
                RaftError::Fatal(fatal) => stopped(shard, &fatal),
            })?;

        // Start the background tasks. They are aborted when the last handle is dropped.
        let (leadership, watching) = leadership::spawn_watcher(me, &raft, &progress);
        let reads = Arc::new(read::Reads::default());
        let reading = read::run(
            me,
            raft.clone(),
            Arc::clone(&reads),
            progress.applied.subscribe(),
            options.read_timeout,
        );
        let stepping_down = step_down::spawn(
            shard,
            me,
            raft.clone(),
            Arc::clone(&links),
            leadership.clone(),
            options.election_timeout_max,
            options.heartbeat,
        );
        let pacing = pacing::spawn(me, raft.clone(), leadership.clone(), options.heartbeat);

        let inner = Inner {
            shard,
            me,
            options,
            raft,
            links,
            forced,
            deferral,
            progress,
            log,
            reads,
            leadership,
            requires_snapshot: AtomicBool::new(false),
            divergence: watch::Sender::new(None),
            flushing: Mutex::new(()),
            transferring: Mutex::new(()),
            pacing,
            tasks: vec![watching, reading, stepping_down],
        };
        Ok(Group {
            inner: Arc::new(inner),
        })
    }

    /// The shard of this replica.
    pub fn shard(&self) -> ShardId {
        self.inner.shard
    }

    /// This replica.
    pub fn me(&self) -> RaftReplica {
        self.inner.me
    }

    /// Makes this replica reject the log's first entries as long as it has no state. The leader
    /// must then send a snapshot, which it does once it has purged its first entry. Use this for a
    /// replica that joins a group with an existing state: the machine starts with today's data, and
    /// the first entries may be about different data. Must be called before peers can reach the
    /// group.
    pub fn require_snapshot(&self) {
        self.inner.requires_snapshot.store(true, Ordering::Release);
    }

    /// Whether [`Group::require_snapshot`] still applies, because the replica has no state yet.
    pub(crate) fn needs_snapshot(&self) -> bool {
        let inner = &self.inner;
        inner.requires_snapshot.load(Ordering::Acquire) && inner.progress.applied.borrow().is_none()
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.inner.raft
    }

    /// Initializes a new group with these voters, which must include this replica, and starts an
    /// election. Call this on one replica, or on several with the same members. Does nothing if the
    /// group is already initialized.
    ///
    /// # Errors
    /// If the members are invalid or the group has stopped.
    pub async fn initialize(&self, members: &[RaftReplica]) -> Result<(), GroupError> {
        let shard = self.inner.shard;
        let nodes: BTreeMap<u64, ReplicaNode> = members
            .iter()
            .map(|member| {
                (
                    member.replica.0,
                    ReplicaNode {
                        node: member.node.0,
                    },
                )
            })
            .collect();
        if nodes.len() != members.len() {
            return Err(GroupError::Members {
                shard,
                reason: "a replica id occurs twice".to_owned(),
            });
        }
        match self.inner.raft.initialize(nodes).await {
            // `NotAllowed`: the replica already has a log or a vote.
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(RaftError::APIError(error)) => Err(GroupError::Members {
                shard,
                reason: error.to_string(),
            }),
            Err(RaftError::Fatal(fatal)) => Err(stopped(shard, &fatal)),
        }
    }

    /// Proposes one entry. Returns when the entry is in the group's queue, and waits while the
    /// queue is full. The group calls `done` exactly once with the outcome, on one of its own
    /// tasks, so `done` must not block.
    ///
    /// The group handles the proposals of one caller in order. But a rejected proposal does not
    /// prevent the next one from being accepted: a leader without a majority rejects proposals, and
    /// accepts them again once a majority answers. See [`Group::decided`].
    pub async fn propose(
        &self,
        payload: Bytes,
        done: impl FnOnce(ProposalOutcome) + Send + 'static,
    ) {
        self.write(None, payload, done).await;
    }

    /// Like [`Group::propose`], but the proposal is rejected unless this replica is the leader in
    /// `term`.
    pub async fn propose_in(
        &self,
        term: u64,
        payload: Bytes,
        done: impl FnOnce(ProposalOutcome) + Send + 'static,
    ) {
        self.write(Some(term), payload, done).await;
    }

    /// Proposes an entry. With `term`, only the leader of that term accepts it.
    async fn write(
        &self,
        term: Option<u64>,
        payload: Bytes,
        done: impl FnOnce(ProposalOutcome) + Send + 'static,
    ) {
        if payload.len() > ENTRY_BYTES_MAX {
            return done(ProposalOutcome::TooLarge {
                bytes_max: ENTRY_BYTES_MAX,
            });
        }
        let me = self.inner.me;
        let callback = Callback::new(move |result| done(outcome(me, result)));
        // A stopped group drops the callback, which reports `Unknown`.
        let mut request = self.inner.raft.write(Payload(payload)).responder(callback);
        if let Some(term) = term {
            request = request.with_leader(LeaderId {
                term,
                node_id: me.replica.0,
            });
        }
        if let Err(fatal) = request.await {
            tracing::debug!(shard = self.inner.shard.0, error = %fatal, "proposal to a stopped Raft group");
        }
    }

    /// Returns when each earlier proposal is either in the log, or rejected with its `done` called.
    /// A caller whose proposals must keep their order calls this before the next one.
    pub async fn decided(&self) {
        // The group handles this request after all earlier ones.
        if let Err(fatal) = self.inner.raft.with_raft_state(|_| ()).await {
            tracing::debug!(shard = self.inner.shard.0, error = %fatal, "Raft group has stopped");
        }
    }

    /// Waits until the group stops, and returns the reason. A group stops when it is shut down, when
    /// its storage fails, or when its leader lacks committed entries. In the latter cases the
    /// process must end.
    pub async fn stopped(&self) -> String {
        use openraft::async_runtime::WatchReceiver;
        // This channel closes with the Raft core. openraft's metrics would wake the task for each entry.
        let mut leadership = self.leadership();
        let core_stopped = async {
            while leadership.changed().await.is_ok() {}
            let metrics = self.inner.raft.metrics();
            let state = metrics.borrow_watched().running_state.clone();
            match state {
                Err(fatal) => fatal.to_string(),
                Ok(()) => "the Raft core has stopped".to_owned(),
            }
        };
        let mut divergence = self.inner.divergence.subscribe();
        tokio::select! {
            reason = core_stopped => reason,
            Ok(reason) = divergence.wait_for(Option::is_some) => reason.clone().unwrap_or_default(),
        }
    }

    /// Stops the replica and waits until it has stopped. After this returns, the group no longer
    /// uses its log and machine.
    pub async fn shutdown(&self) {
        // First, because openraft logs an error for each request to a stopped core.
        self.inner.pacing.abort();
        if let Err(error) = self.inner.raft.shutdown().await {
            tracing::warn!(shard = self.inner.shard.0, %error, "Raft group did not stop cleanly");
        }
        self.inner.tasks.iter().for_each(AbortHandle::abort);
        self.inner.reads.reject_all();
    }
}

/// Checks that the log still has all entries that the machine has not applied.
fn check_log_continues_state(
    shard: ShardId,
    log: &GroupLog<LogRecord>,
    progress: &Progress,
) -> Result<(), GroupError> {
    let applied = progress.applied.borrow().map(|applied| applied.index);
    match log.purged() {
        // An empty state is `None`, which is less than each index.
        Some((purged, _)) if applied < Some(purged) => Err(GroupError::StateBehindLog {
            shard,
            applied,
            purged,
        }),
        _ => Ok(()),
    }
}

fn stopped(shard: ShardId, fatal: &Fatal<TypeConfig>) -> GroupError {
    GroupError::Stopped {
        shard,
        reason: fatal.to_string(),
    }
}

/// Returns where a rejected request should go. `None`: to this replica again, once a majority answers
/// it. `Some(leader)`: to another replica, whose node may be unknown.
fn redirect(me: RaftReplica, forward: &ForwardToLeader<TypeConfig>) -> Option<Option<NodeId>> {
    match forward.reason {
        ForwardReason::LeaseExpired => None,
        ForwardReason::NotLeader | ForwardReason::LeadershipTransfer => {
            // While this replica's own vote is not confirmed, openraft names this replica as the
            // leader.
            let leader = forward
                .leader_node
                .filter(|_| forward.leader_id != Some(me.replica.0));
            Some(leader.map(|node| NodeId(node.node)))
        }
    }
}

fn outcome(me: RaftReplica, result: Option<ClientWriteResult<TypeConfig>>) -> ProposalOutcome {
    match result {
        Some(Ok(response)) => ProposalOutcome::Applied(response.data),
        Some(Err(ClientWriteError::ForwardToLeader(forward))) => match redirect(me, &forward) {
            Some(leader) => ProposalOutcome::NotLeader { leader },
            None => ProposalOutcome::NotReady,
        },
        // Another replica may still have a discarded entry, and commit it. The next two errors do
        // not occur for a proposal of commands. `None`: openraft has dropped the callback.
        Some(Err(
            ClientWriteError::LogEntryDiscarded(_)
            | ClientWriteError::ChangeMembershipError(_)
            | ClientWriteError::PreconditionFailed(_),
        ))
        | None => ProposalOutcome::Unknown,
    }
}
