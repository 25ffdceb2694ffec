//! The leader of the group, as a value that can be watched.
//!
//! A task owns the value. It watches openraft's leader and role. While this replica is the leader
//! in a new term, the task also watches the applied position. Invariant: if `me_leading` is true,
//! this replica is the leader in `term` as far as it knows, and has applied everything that was
//! committed before its term.
//!
//! A *failed entry* is a committed entry that the state machine cannot apply. The replica applies
//! nothing after it, so it must not serve as the leader.

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::Group;
use crate::machine::{Progress, Raft};
use crate::types::{RaftReplica, member};

/// The leader of a group, as this replica knows it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The leader, or `None` during an election.
    pub leader: Option<RaftReplica>,
    /// The highest term in which this replica has voted, or of which it has heard.
    pub term: u64,
    /// This replica is the leader and has applied the first entry of its own term. So its state
    /// includes everything that was committed before. False after a failed entry.
    pub me_leading: bool,
    /// There is a leader, and if it is this replica, `me_leading` is true. While `ready` is false,
    /// delay requests instead of sending them to a node.
    pub ready: bool,
}

impl Group {
    /// Watches the leader.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }
}

/// Starts the task that derives the [`Leadership`] from openraft's metrics and the machine's progress.
pub(super) fn spawn_watcher(
    me: RaftReplica,
    raft: &Raft,
    progress: &Progress,
) -> (watch::Receiver<Leadership>, AbortHandle) {
    let (mut applied, mut failed) = (progress.applied.subscribe(), progress.failed.subscribe());
    let mut server = raft.server_metrics();
    let (sender, receiver) = watch::channel(Leadership::default());
    let task = tokio::spawn(async move {
        loop {
            let (leading, leadership) = {
                let server = server.borrow_watched();
                let leading = server.state == ServerState::Leader
                    && server.current_leader == Some(me.replica.0);

                // A new leader begins its term with a blank entry. Once it has applied an entry of
                // its own, it has also applied all that earlier leaders have committed.
                // `own` is the term and the node of this replica's vote, which may be for another
                // node. openraft's node ids are replica ids here.
                let own = &server.vote.leader_id;
                let applied_own = applied
                    .borrow_and_update()
                    .is_some_and(|applied| applied.leader_id == *own);
                let applies = failed.borrow_and_update().is_none();
                let me_leading = leading && own.node_id == me.replica.0 && applied_own && applies;

                let leader = server.current_leader.and_then(|id| {
                    let node = server.membership_config.get_node(&id);
                    node.map(|node| member(id, node))
                });

                // openraft may name this replica as the leader before it leads, which counts as no
                // leader.
                let ready = if leading {
                    me_leading
                } else {
                    leader.is_some_and(|leader| leader != me)
                };
                (
                    leading,
                    Leadership {
                        leader,
                        term: own.term,
                        me_leading,
                        ready,
                    },
                )
            };

            sender.send_if_modified(|current| {
                let changed = *current != leadership;
                *current = leadership;
                changed
            });

            // All branches are cancel-safe: they only signal that there is a newer value. The applied
            // position changes with each entry, so only a leader that is not ready yet watches it.
            let alive = tokio::select! {
                changed = server.changed() => changed.is_ok(),
                changed = failed.changed() => changed.is_ok(),
                changed = applied.changed(), if leading && !leadership.me_leading => changed.is_ok(),
            };
            if !alive {
                // The Raft core has stopped, so this replica can no longer be the leader.
                sender.send_replace(Leadership {
                    term: leadership.term,
                    ..Leadership::default()
                });
                return;
            }
        }
    });
    (receiver, task.abort_handle())
}
