//! The state of background work that is repeated after a failure. `ListProblems` shows it.
//!
//! A worker records each attempt, and the diagnosis asks [`FailureStreak::error`]. That hides short
//! streaks, so that a failure which the next retry repairs is no problem for an operator.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Work counts as failing if its last attempt has failed, and none has succeeded for this time.
const FAILING_AFTER: Duration = Duration::from_secs(10);
/// Maximum length of a stored error, in bytes. Object stores may answer with whole pages.
const ERROR_BYTES_MAX: usize = 1_024;

/// The time of the first failure since the last success, and the error of the last failure.
#[derive(Debug, Default)]
pub struct FailureStreak(Mutex<Option<(Instant, String)>>);

impl FailureStreak {
    /// Records a failed attempt.
    pub fn failed(&self, error: impl std::fmt::Display) {
        let mut error = format!("{error:#}");
        error.truncate(error.floor_char_boundary(ERROR_BYTES_MAX));
        let mut streak = self.0.lock();
        let since = streak.take().map_or_else(Instant::now, |(since, _)| since);
        *streak = Some((since, error));
    }

    /// Records that the work has succeeded, or is no longer this node's.
    pub fn end(&self) {
        *self.0.lock() = None;
    }

    /// Records the result of an attempt.
    pub fn record<T, E: std::fmt::Display>(&self, result: &Result<T, E>) {
        match result {
            Ok(_) => self.end(),
            Err(error) => self.failed(error),
        }
    }

    /// Whether the last attempt has failed.
    pub fn has_begun(&self) -> bool {
        self.0.lock().is_some()
    }

    /// The last error, if the work has been failing for some seconds.
    pub fn error(&self) -> Option<String> {
        let streak = self.0.lock();
        let (since, error) = streak.as_ref()?;
        (since.elapsed() >= FAILING_AFTER).then(|| error.clone())
    }
}
