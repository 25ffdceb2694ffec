//! Keeps the cluster's push target equal to the one in the chat's files.
//!
//! One task makes all calls, so they cannot overtake each other. It needs no store, so it also
//! works while the chat is suspended: a provider may change a token at any time.
//!
//! A push target tells the cluster where this device's notifications go. The files have the request
//! that sets or deletes it, so the wish survives a restart. Changes are numbered. A caller waits
//! until an attempt has ended that began after its change.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::watch;

use super::Cluster;
use crate::error::{Error, Result};
use crate::model::{Progress, PushStatus, Status};
use crate::push::PushFiles;

/// Wait after a transient failure, unless the chat gets a new stream earlier.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Age from which a new stream repeats the registration: the cluster may have deleted the target.
const REGISTRATION_AGE_MAX: Duration = Duration::from_secs(24 * 3_600);

/// The result of an attempt, and what the chat knew before it.
#[derive(Debug)]
struct Attempt {
    status: PushStatus,
    before: Progress,
    /// The time of day, because the uptime stands still while the device sleeps.
    at: SystemTime,
}

impl Attempt {
    /// Whether the chat has a new stream, on which the registration must be made again.
    fn must_repeat(&self, progress: &Progress, now: SystemTime) -> bool {
        let is_new_stream =
            progress.status == Status::Online && progress.connections != self.before.connections;
        // If the clock was set back, the age is not known, and the registration is repeated.
        let age = now.duration_since(self.at).unwrap_or(Duration::MAX);
        is_new_stream
            && match self.status {
                PushStatus::Absent => false,
                PushStatus::Pending | PushStatus::Rejected { .. } => true,
                // A new history generation means a restore of the cluster, which may have lost the
                // target.
                PushStatus::Registered => {
                    progress.history_generation != self.before.history_generation
                        || age > REGISTRATION_AGE_MAX
                }
            }
    }
}

#[derive(Debug)]
pub(crate) struct Registration {
    files: PushFiles,
    /// The number of changes of the files.
    changes: watch::Sender<u64>,
    /// The status, and the last change for which an attempt has ended.
    outcome: watch::Sender<(PushStatus, u64)>,
}

impl Registration {
    pub(crate) fn new(files: PushFiles) -> Self {
        let status = if files.has_request() {
            PushStatus::Pending
        } else {
            PushStatus::Absent
        };
        Self {
            files,
            changes: watch::Sender::new(0),
            outcome: watch::Sender::new((status, 0)),
        }
    }

    pub(crate) fn status(&self) -> PushStatus {
        let (status, change) = self.outcome.borrow().clone();
        if change < *self.changes.borrow() {
            PushStatus::Pending
        } else {
            status
        }
    }

    /// Changes the files, and starts an attempt. Blocks. Returns the number of the change.
    pub(crate) fn change(&self, write: impl FnOnce(&PushFiles) -> Result<()>) -> Result<u64> {
        write(&self.files)?;
        self.changes.send_modify(|changes| *changes += 1);
        // A concurrent change may have raised the number again. Its attempt also covers this one.
        Ok(*self.changes.borrow())
    }

    /// Waits for the first attempt after a change, and returns its result.
    pub(crate) async fn attempted(&self, change: u64) -> PushStatus {
        let mut outcome = self.outcome.subscribe();
        // The sender is part of `self`, so the wait cannot fail.
        let _ = outcome.wait_for(|(_, done)| *done >= change).await.is_ok();
        self.status()
    }

    /// Runs until it is dropped. The first stream after each start repeats the registration,
    /// because a stored request starts as `Pending`.
    pub(crate) async fn run(
        self: Arc<Self>,
        cluster: Arc<Cluster>,
        mut progress: watch::Receiver<Progress>,
    ) {
        let mut changes = self.changes.subscribe();
        let mut last = Attempt {
            status: self.outcome.borrow().0.clone(),
            before: Progress {
                // The first stream then counts as new, even if it has opened already.
                connections: 0,
                ..progress.borrow().clone()
            },
            at: SystemTime::now(),
        };
        let mut last_change = 0;
        loop {
            // Waits for a change of the files, a new stream, or the time of a retry.
            let is_pending = last.status == PushStatus::Pending;
            let mut online = progress.clone();
            let repeats = |now: &Progress| last.must_repeat(now, SystemTime::now());
            let is_open = tokio::select! {
                is_open = async { changes.wait_for(|count| *count > last_change).await.is_ok() } => is_open,
                is_open = async { progress.wait_for(repeats).await.is_ok() } => is_open,
                is_open = retry_time(&mut online), if is_pending => is_open,
            };
            if !is_open {
                return;
            }

            // Both are read before the attempt, so that a change or a stream during it causes
            // another one.
            last_change = *changes.borrow();
            let before = progress.borrow().clone();
            let status = match self.attempt(&cluster).await {
                Ok(status) => status,
                Err(error) if error.is_transient || error.needs_token() => PushStatus::Pending,
                Err(error) => {
                    tracing::warn!(%error, "cannot register the push target");
                    PushStatus::Rejected { error }
                }
            };
            self.outcome.send_replace((status.clone(), last_change));
            let at = SystemTime::now();
            last = Attempt { status, before, at };
        }
    }

    /// Sends the stored request. One without a transport deletes the target.
    async fn attempt(&self, cluster: &Cluster) -> Result<PushStatus> {
        let Some(request) = self.with_files(PushFiles::request).await? else {
            return Ok(PushStatus::Absent);
        };
        let is_deletion = request.transport.is_none();
        match cluster.call(request).await {
            Ok(_) if !is_deletion => return Ok(PushStatus::Registered),
            // A cluster without the feature has no target to delete.
            Err(error) if !is_deletion || error.reason != "PUSH_NOT_CONFIGURED" => {
                return Err(error);
            }
            _ => {}
        }
        // The app may have stored a new target during the call. `confirm_deletion` then keeps it,
        // and its change causes another attempt.
        self.with_files(PushFiles::confirm_deletion).await?;
        Ok(PushStatus::Absent)
    }

    async fn with_files<T: Send + 'static>(&self, work: fn(&PushFiles) -> Result<T>) -> Result<T> {
        let files = self.files.clone();
        let done = tokio::task::spawn_blocking(move || work(&files));
        done.await.map_err(|_| Error::closed("chat"))?
    }
}

/// Waits until a failed attempt may be repeated. Returns false if the chat has closed.
async fn retry_time(progress: &mut watch::Receiver<Progress>) -> bool {
    tokio::time::sleep(RETRY_INTERVAL).await;
    let online = progress.wait_for(|progress| progress.status == Status::Online);
    online.await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registration_is_repeated_only_if_the_cluster_may_lack_it() {
        let stream = |connections, generation: &str| Progress {
            status: Status::Online,
            connections,
            history_generation: generation.to_owned(),
            unsent: Default::default(),
            incoming_position: 0,
        };
        let at = SystemTime::UNIX_EPOCH;
        let later = at + 2 * REGISTRATION_AGE_MAX;
        for (status, progress, now, expected) in [
            (PushStatus::Registered, stream(2, "a"), at, false),
            (PushStatus::Registered, stream(2, "b"), at, true),
            (PushStatus::Registered, stream(2, "a"), later, true),
            (PushStatus::Pending, stream(1, "a"), at, false),
            (PushStatus::Pending, stream(2, "a"), at, true),
            (PushStatus::Absent, stream(2, "b"), later, false),
        ] {
            let before = stream(1, "a");
            let last = Attempt { status, before, at };
            let repeats = last.must_repeat(&progress, now);
            assert_eq!(repeats, expected, "{last:?} {progress:?}");
        }
    }
}
