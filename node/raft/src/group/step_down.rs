//! Makes a leader step down when a majority hears it, but answers too late.
//!
//! The *lease* is the time for which a majority's answer confirms a leader. In this state the group
//! would keep a leader that accepts nothing, so the leader hands over to another voter.
//!
//! Without an answer within its lease, a leader rejects all proposals. The followers still get its
//! heartbeats, so they elect no other leader. openraft's `quorum_loss_probe_interval` would end
//! this, too, but it turns each pause of a little more than the lease into an election.

use std::sync::Arc;
use std::time::Duration;

use carillon_types::ids::ShardId;
use openraft::async_runtime::WatchReceiver as _;
use openraft::{Instant as _, ServerState};
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::Leadership;
use crate::grid;
use crate::link::Links;
use crate::machine::Raft;
use crate::types::{RaftReplica, voters};

/// A leader checks its lease once in each lease time. It steps down when the checks without a lease
/// outnumber those with one by this many. A good check does not reset the count, so a leader that
/// has its lease only now and then steps down, too.
const CHECKS_WITHOUT_LEASE_MAX: u32 = 3;

pub(super) fn spawn(
    shard: ShardId,
    me: RaftReplica,
    raft: Raft,
    links: Arc<Links>,
    mut leadership: watch::Receiver<Leadership>,
    lease: Duration,
    heartbeat: Duration,
) -> AbortHandle {
    let task = tokio::spawn(async move {
        let (mut term, mut checks) = (0, 0_u32);
        let leads = |now: &Leadership| now.leader == Some(me);
        while let Ok(now) = leadership.wait_for(leads).await.map(|now| *now) {
            if now.term != term {
                (term, checks) = (now.term, 0);
            }

            // Shares the wake-up of a heartbeat.
            let check_at = grid::round_down(tokio::time::Instant::now() + lease, heartbeat);
            tokio::time::sleep_until(check_at).await;
            // A check also counts as good if the others could elect no leader, as in a group of two
            // voters. Stepping down would not help then.
            let Some(successor) = successor_without_lease(me, &raft, &links, lease) else {
                checks = checks.saturating_sub(1);
                continue;
            };

            checks += 1;
            if checks == CHECKS_WITHOUT_LEASE_MAX {
                tracing::warn!(
                    shard = shard.0,
                    %me,
                    %successor,
                    "the majority answers too late; stepping down. If the round trip between nodes \
                     is longer than raft.heartbeat_interval, raise that setting"
                );
                // This also ends the heartbeats, so an election follows even if the successor fails.
                // The call fails only if the Raft core has stopped.
                let _ = raft.trigger().transfer_leader(successor.replica.0).await;
                checks = 0;
            }
        }
    });
    task.abort_handle()
}

/// Returns the connected voter with the longest log, if this leader has no lease although a majority
/// of other voters is connected.
fn successor_without_lease(
    me: RaftReplica,
    raft: &Raft,
    links: &Links,
    lease: Duration,
) -> Option<RaftReplica> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let has_lease = metrics
        .last_quorum_acked
        .is_some_and(|at| at.elapsed() < lease);
    if has_lease || metrics.state != ServerState::Leader {
        return None;
    }

    let membership = metrics.membership_config.membership();
    let mut others = voters(membership);
    others.retain(|voter| *voter != me && links.link(voter.node).is_up());

    // The others must be able to elect a leader without this one. While the voters change, that
    // needs a majority of each set.
    let can_elect = membership.get_joint_config().iter().all(|set| {
        let connected = others.iter().filter(|voter| set.contains(&voter.replica.0));
        connected.count() > set.len() / 2
    });

    let replication = metrics.replication.as_ref()?;
    let matched = |voter: &RaftReplica| replication.get(&voter.replica.0).copied().flatten();
    let successor = others.iter().copied().max_by_key(matched);
    successor.filter(|_| can_elect)
}
