//! Triggers a leader's heartbeats on the timer grid, so that all groups of a node wake together. Also
//! switches off (*parks*) openraft's ticks while they can have no effect, which saves an idle node's CPU.
//!
//! The *timer grid* is the multiples of an interval on the wall clock, so timers that are rounded
//! to it end together.
//!
//! openraft ticks five times in each heartbeat interval, at other times for each group. A tick
//! sends a leader's heartbeats, and starts the election of another replica. That election begins no
//! earlier than `election_timeout_min` after the replica's vote was last renewed. Each request of
//! the leader renews it.
//!
//! Invariant: a replica that does not lead has its ticks from that time on. The task reads the time
//! from the Raft core, so the reason for a leader's silence does not matter.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::{Instant as _, ServerState};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

use crate::grid;
use crate::machine::Raft;
use crate::options::GroupOptions;
use crate::types::RaftReplica;

pub(super) fn spawn(me: RaftReplica, raft: Raft, options: &GroupOptions) -> AbortHandle {
    let (heartbeat, election_timeout_min) = (options.heartbeat, options.election_timeout_min);
    tokio::spawn(run(me, raft, heartbeat, election_timeout_min)).abort_handle()
}

/// Runs until the Raft core stops.
async fn run(me: RaftReplica, raft: Raft, heartbeat: Duration, election_timeout_min: Duration) {
    let mut server = raft.server_metrics();
    loop {
        let (leads, is_only_voter) = {
            let server = server.borrow_and_update();
            let voters = server.membership_config.membership().voter_ids();
            (
                server.state == ServerState::Leader,
                voters.eq([me.replica.0]),
            )
        };

        // The next point of the grid: after now, and at most one interval away.
        let next_round = || grid::round_down(Instant::now() + heartbeat, heartbeat);

        // `None`: the ticks must run. A leader needs none, because this task sends its heartbeats.
        // Another replica needs them only once an election may be due.
        let parked_until = if leads {
            if raft.trigger().heartbeat().await.is_err() {
                return;
            }
            Some(next_round())
        } else if is_only_voter {
            // It elects itself at the next tick, without a timeout.
            None
        } else {
            let Some(election) = earliest_election(&raft, election_timeout_min).await else {
                return;
            };
            // Rounding down wakes the task early, never late. If the leader has renewed the vote by
            // then, the next pass parks the ticks again.
            Some(grid::round_down(election, heartbeat)).filter(|until| *until > Instant::now())
        };

        raft.runtime_config().tick(parked_until.is_none());
        // Both branches are cancel-safe.
        tokio::select! {
            () = sleep_until(parked_until.unwrap_or_else(next_round)) => {}
            changed = server.changed() => if changed.is_err() { return },
        }
    }
}

/// Returns the time before which no tick starts an election, or `None` if the Raft core has stopped.
async fn earliest_election(raft: &Raft, election_timeout_min: Duration) -> Option<Instant> {
    let (sender, receiver) = oneshot::channel();
    // `with_raft_state` would log an error if this task ends while it waits.
    let asked = raft.external_request(move |state| {
        let now = Instant::now();
        let renewed = state.vote_last_modified();

        // A vote that was never renewed delays no election.
        let age = renewed.map_or(Duration::MAX, |at| at.elapsed());
        let _ = sender.send(now + election_timeout_min.saturating_sub(age));
    });
    asked.await.ok()?;
    receiver.await.ok()
}
