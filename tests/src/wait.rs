//! Waiting for a state that has no event.

use std::time::Duration;

use anyhow::Result;
use tokio::time::{Instant, sleep};

/// The pause after the first attempt. It doubles, because each attempt costs processor time.
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Repeats a check until it succeeds. Returns its last error if it still fails after `limit`.
///
/// Each error means "not yet". To fail the test at once, panic in the check.
pub async fn eventually<T>(
    limit: Duration,
    mut check: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let deadline = Instant::now() + limit;
    let mut pause = PAUSE_MIN;
    loop {
        match check().await {
            Err(_) if Instant::now() < deadline => sleep(pause).await,
            Err(error) => return Err(error.context(format!("still after {limit:?}"))),
            done => return done,
        }
        pause = PAUSE_MAX.min(2 * pause);
    }
}
