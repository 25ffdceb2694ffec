//! Flushing the machine, purging the flushed part of the log, and installing snapshots.
//!
//! The *machine* is the shard's state. Its writes become durable only with a *flush*, so until then
//! the log must keep their entries for a replay. A *purge* deletes the start of the log. A follower
//! that needs purged entries gets a snapshot of the whole state instead.
//!
//! openraft does not purge automatically here. openraft treats a flush as building a snapshot, and
//! learns from it up to which entry the state is durable. Invariant: purged ≤ flushed.

use std::time::Duration;

use bytes::Bytes;
use carillon_types::ids::{LogPosition, ShardId};
use openraft::type_config::alias::SnapshotOf;

use super::{Group, GroupError, stopped};
use crate::applied::AppliedRecord;
use crate::codec::{self, CodecError};
use crate::machine::{SnapshotContent, SnapshotData};
use crate::types::{LogId, TypeConfig, position_of};

/// Time after which the caller of a flush receives an error. The flush continues.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(300);
/// Time to wait for a flush to start before it is requested again.
const TRIGGER_AGAIN_AFTER: Duration = Duration::from_millis(100);
/// A leader keeps no extra entries for a follower that has been silent for longer than this.
const FOLLOWER_SILENCE_MAX: Duration = Duration::from_secs(2);
/// The same for a follower that needs a snapshot. The installation may delay its answers.
const RECEIVER_SILENCE_MAX: Duration = Duration::from_secs(60);

/// The part of a log that a purge keeps: as many of the last flushed entries as both limits allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// Maximum number of entries.
    pub entries: u64,
    /// Maximum number of bytes on disk.
    pub bytes: u64,
    /// Beyond both limits, a leader keeps the entries that its live followers lack, up to this
    /// number of bytes. Otherwise each slow snapshot would need another one.
    pub catch_up_bytes: u64,
    /// The purge keeps all entries after this index, regardless of the limits. The node keeps the
    /// entries that the log archive still needs this way. `u64::MAX` keeps none.
    pub after: u64,
}

impl Retention {
    /// Keep no entries.
    pub const NONE: Self = Self::entries(0);

    /// Keep up to this number of entries, regardless of their size.
    pub const fn entries(entries: u64) -> Self {
        Self {
            entries,
            bytes: u64::MAX,
            catch_up_bytes: 0,
            after: u64::MAX,
        }
    }
}

/// Why a flush or purge failed.
#[derive(Debug, thiserror::Error)]
pub enum MaintenanceError {
    /// The group has stopped, possibly because the flush failed.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// The flush exceeds its timeout.
    #[error("the flush of shard {shard} takes longer than {FLUSH_TIMEOUT:?}", shard = shard.0)]
    Timeout {
        /// The shard.
        shard: ShardId,
    },
}

/// Why a snapshot was not installed.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    /// The vote or the applied record does not decode.
    #[error("malformed snapshot for shard {shard}: {source}", shard = shard.0)]
    Malformed {
        /// The shard.
        shard: ShardId,
        /// The decoding error.
        source: CodecError,
    },
    /// The snapshot cannot be from the leader that sent it.
    #[error(
        "the snapshot for shard {shard} is newer than the vote of the leader that sent it",
        shard = shard.0
    )]
    Contradiction {
        /// The shard.
        shard: ShardId,
    },
    /// The group has stopped, possibly because the installation failed.
    #[error(transparent)]
    Group(#[from] GroupError),
}

impl Group {
    /// Makes the machine's state durable and purges the durable part of the log, except for what
    /// `retention` keeps. Returns the durable position, or `None` before the first entry.
    /// Concurrent calls run one after another. A follower that still needs purged entries gets a
    /// snapshot.
    ///
    /// # Errors
    /// If the group stops or the flush takes too long.
    pub async fn flush_and_purge(
        &self,
        retention: Retention,
    ) -> Result<Option<LogPosition>, MaintenanceError> {
        let inner = &self.inner;
        let one_at_a_time = inner.flushing.lock().await;
        if inner.progress.applied.borrow().is_none() {
            return Ok(None);
        }

        let flush = tokio::time::timeout(FLUSH_TIMEOUT, self.flush());
        let last = tokio::select! {
            flushed = flush => flushed.map_err(|_| MaintenanceError::Timeout { shard: inner.shard })??,
            reason = self.stopped() => return Err(self.stopped_error(&reason).into()),
        };
        let Some(last) = last else { return Ok(None) };

        // The Raft core learns of the flush shortly after it ends. A purge before that would do
        // nothing.
        let mut known = inner.raft.watch_snapshot_progress();
        match tokio::time::timeout(FLUSH_TIMEOUT, known.wait_until_ge(&Some(last))).await {
            Ok(Ok(_)) => {}
            Ok(Err(_)) => return Err(self.stopped_error("the Raft core has stopped").into()),
            Err(_) => return Err(MaintenanceError::Timeout { shard: inner.shard }),
        }

        // Purge what exceeds either limit, but only flushed entries that no archive or follower needs.
        // `by_entries` and `by_bytes` are the last index that each limit would purge, if any.
        let first_in_bytes = inner.log.first_of_last(retention.bytes);
        let by_entries = last.index.checked_sub(retention.entries);
        let by_bytes = first_in_bytes.checked_sub(1);
        if let Some(through) = by_entries.max(by_bytes.map(|through| through.min(last.index))) {
            let through = through
                .min(retention.after)
                .min(self.followers_need_after(retention.catch_up_bytes));
            inner
                .raft
                .trigger()
                .purge_log(through)
                .await
                .map_err(|fatal| stopped(inner.shard, &fatal))?;
        }

        drop(one_at_a_time);
        Ok(Some(position_of(&last)))
    }

    /// The index after which live followers need the log, within its last `bytes_max` bytes. A
    /// follower that receives a snapshot still has its old index, which is before the snapshot's.
    /// So the log keeps the entries after that snapshot, too. `u64::MAX`: no follower limits the
    /// purge.
    fn followers_need_after(&self, bytes_max: u64) -> u64 {
        let live = self.status().followers.into_iter().filter(|follower| {
            let silence_max = if follower.may_need_snapshot {
                RECEIVER_SILENCE_MAX
            } else {
                FOLLOWER_SILENCE_MAX
            };
            follower.answered_ago.is_some_and(|ago| ago <= silence_max)
        });
        match live.map(|follower| follower.matched.unwrap_or(0)).min() {
            Some(matched) if bytes_max > 0 => {
                matched.max(self.inner.log.first_of_last(bytes_max).saturating_sub(1))
            }
            _ => u64::MAX,
        }
    }

    /// Runs one flush that starts after this call, and returns the durable position. The caller
    /// holds `flushing`. `begun` and `ended` count the flushes of the machine.
    async fn flush(&self) -> Result<Option<LogId>, GroupError> {
        let inner = &self.inner;
        let mut flushed = inner.progress.flushed.subscribe();
        let before = *flushed.borrow_and_update();
        loop {
            inner
                .raft
                .trigger()
                .snapshot()
                .await
                .map_err(|fatal| stopped(inner.shard, &fatal))?;
            // The Raft core ignores the request if it has not yet processed the end of the previous
            // flush.
            let begun = flushed.wait_for(|flushed| flushed.begun > before.begun);
            match tokio::time::timeout(TRIGGER_AGAIN_AFTER, begun).await {
                Ok(Ok(_)) => break,
                Ok(Err(_)) => return Err(self.stopped_error("the state machine is gone")),
                Err(_) => {}
            }
        }
        match flushed
            .wait_for(|flushed| flushed.ended > before.ended)
            .await
        {
            Ok(flushed) => Ok(flushed.last),
            Err(_) => Err(self.stopped_error("the state machine is gone")),
        }
    }

    /// Installs a snapshot that a leader sent through [`crate::SnapshotSender`]. `vote` and
    /// `applied` are those of the [`crate::OutgoingSnapshot`]. `content` is what the server created
    /// from the received data for [`crate::Machine::install`]. Returns the response for the leader.
    /// A snapshot that is older than this replica's state is ignored.
    ///
    /// # Errors
    /// If the snapshot is malformed or the group has stopped.
    pub async fn install_snapshot(
        &self,
        vote: Bytes,
        applied: Bytes,
        content: SnapshotContent,
    ) -> Result<Bytes, InstallError> {
        let shard = self.inner.shard;
        let malformed = |source| InstallError::Malformed { shard, source };
        let vote = codec::whole_vote(vote).map_err(malformed)?;
        let record = AppliedRecord::decode(applied).map_err(malformed)?;

        // Only an elected leader sends a snapshot, and its state has no entry of a later leader.
        // openraft asserts this, so values from the network must be checked first.
        let possible = vote.committed
            && record
                .last
                .is_some_and(|last| last.leader_id <= vote.leader_id);
        if !possible {
            return Err(InstallError::Contradiction { shard });
        }

        // A snapshot that contradicts this replica's committed entries must not replace them.
        // `diverges` also marks the group as stopped.
        if self.diverges(&vote, record.last.into_iter()) {
            let reason = "its leader lacks committed entries";
            return Err(self.stopped_error(reason).into());
        }

        let snapshot: SnapshotOf<TypeConfig, SnapshotData> = SnapshotOf::<TypeConfig, SnapshotData> {
            meta: record.meta(),
            snapshot: SnapshotData::Content(content),
        };
        let response = self.inner.raft.install_full_snapshot(vote, snapshot).await;
        let response = response.map_err(|fatal| stopped(shard, &fatal))?;
        Ok(codec::encoded(|buffer| {
            codec::put_vote(buffer, &response.vote)
        }))
    }

    fn stopped_error(&self, reason: &str) -> GroupError {
        GroupError::Stopped {
            shard: self.inner.shard,
            reason: reason.to_owned(),
        }
    }
}
