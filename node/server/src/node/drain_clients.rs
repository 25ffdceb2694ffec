//! Disconnects clients while this node is drained or decommissioned. The controller moves
//! leaderships and replicas.
//!
//! An operator *drains* a node before a restart, and *decommissions* it before its removal. The
//! node first rejects new streams, then waits briefly for its leaderships to move, and then asks
//! its clients to leave. That is spread over `drain_time`, so that they do not all connect
//! elsewhere at once. If the drain is cancelled, this stops at any step.
//!
//! Has no state: the meta group has the node's state, and the gateway knows whether it accepts
//! streams.

use std::sync::Arc;
use std::time::Duration;

use carillon_control::map::{MetaState, NodeState};
use tokio::time::{Instant, timeout_at};

use crate::node::Node;

/// Maximum time for which the clients of a drained node wait for its leaderships to move.
const LEADERS_WAIT_MAX: Duration = Duration::from_secs(3);

impl Node {
    /// Disconnects clients whenever this node is drained, and accepts them again afterwards, until
    /// the node stops.
    pub(super) async fn drain_clients(self: Arc<Self>) {
        let me = self.config.node();
        let is_drained = |meta: &MetaState| meta.node_state(me).is_some_and(NodeState::is_draining);
        let sessions = self.gateway.sessions();
        let mut changes = self.cluster().watch_meta();
        loop {
            let drained = is_drained(&changes.borrow_and_update());
            let changed = changes.wait_for(|meta| is_drained(meta) != drained);
            if !drained {
                // Accept streams, at the start or after a drain.
                sessions.open();
                // An error means that the node is stopping.
                if changed.await.is_err() {
                    return;
                }
                continue;
            }

            let spread = self.config.clients.drain_time;
            tracing::info!(drain_time = ?spread, "draining: disconnecting clients");
            sessions.begin_drain(spread);
            // After disconnecting the clients, wait until the node's state changes.
            let disconnect = async {
                self.wait_until_leaders_have_moved().await;
                self.gateway.move_clients(spread).await;
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = disconnect => {}
                changed = changed => if changed.is_err() { return },
            }
        }
    }

    /// Waits briefly until this node leads nothing. The other nodes can then resume their subscriptions at
    /// the new leaders before they get more devices.
    async fn wait_until_leaders_have_moved(&self) {
        let deadline = Instant::now() + LEADERS_WAIT_MAX;
        for replica in self.replicas().all() {
            let mut leadership = replica.group().leadership();
            // A leadership that stays must not keep the clients here.
            let _ = timeout_at(deadline, leadership.wait_for(|now| !now.me_leading)).await;
        }
    }
}
