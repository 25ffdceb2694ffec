//! Keeps leaderships away from this node while its clock is skewed. The preferred leaders stay the
//! same, so the leaderships return when the clock is right (`preferred_leaders`).
//!
//! Has no state. Invariant: a shard that no other node can lead stays here. Its log entries get the
//! cluster time, and its timers wait.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use carillon_clock::{self as clock, ClockState, grid};
use carillon_control::map::NodeState;
use carillon_core::ids::NodeId;
use carillon_proto::internal::StatusResponse;
use carillon_proto::{admin, twin};

use crate::node::Node;

/// Interval between checks of the clock's state.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

impl Node {
    /// Defers elections and transfers this node's leaderships away whenever its clock is skewed,
    /// until the node stops.
    pub(super) async fn transfer_leaders_on_clock_skew(self: Arc<Self>) {
        while !self.stopping.load(Ordering::Acquire) {
            let is_skewed = clock::is_skewed();
            for replica in self.replicas().all() {
                replica.group().defer_elections(is_skewed);
            }
            if is_skewed {
                // The controller would take the leaderships away from a draining node again.
                let meta = self.cluster().meta();
                let may_lead = |status: &StatusResponse| {
                    let node = status.node.as_ref().map(|node| NodeId(node.node_id));
                    let state = node.and_then(|node| meta.node_state(node));
                    state.is_some_and(NodeState::may_lead)
                };
                self.transfer_leaders_away("skewed clock", may_lead).await;
            }
            grid::sleep(CHECK_INTERVAL).await;
        }
    }
}

/// The state of this node's clock, for its status.
pub(super) fn clock_state() -> admin::ClockState {
    twin!(clock::state(), ClockState => admin::ClockState {
        Synchronized, Drifting, Disputed, Skewed;
        Unknown => admin::ClockState::Unspecified,
    })
}
