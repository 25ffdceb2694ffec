//! Triggers a leader's heartbeats on the timer grid, so that all groups of a node wake together.
//!
//! The *timer grid* is the multiples of an interval on the wall clock, so timers that are rounded
//! to it end together. openraft's own timer would wake each group at another time.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

use super::leadership::Leadership;
use crate::grid;
use crate::machine::Raft;
use crate::types::RaftReplica;

/// The task runs until the Raft core stops.
pub(super) fn spawn(
    me: RaftReplica,
    raft: Raft,
    mut leadership: watch::Receiver<Leadership>,
    heartbeat: Duration,
) -> AbortHandle {
    let task = tokio::spawn(async move {
        // A new leader needs heartbeats before it is ready, so this does not wait for `me_leading`.
        while leadership
            .wait_for(|now| now.leader == Some(me))
            .await
            .is_ok()
            && raft.trigger().heartbeat().await.is_ok()
        {
            sleep_until(grid::round_down(Instant::now() + heartbeat, heartbeat)).await;
        }
    });
    task.abort_handle()
}
