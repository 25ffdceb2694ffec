//! The controller: decides what the leader of the meta group does next.
//!
//! [`plan`] gets the replicated state and an observation of the nodes and Raft groups, and returns
//! the steps to take. It owns no state and reads no clock. The caller observes, plans and executes
//! in a loop. Every step is safe to repeat, to drop or to execute late, even by a node that wrongly
//! believes to be the leader:
//! - A proposal is checked when it is applied, against the id of the move or the epoch of the map.
//! - A change of a group's members names the configuration for which it was planned. A group with
//!   another configuration rejects it.
//!
//! The order of a plan:
//! 1. `versions`: the next cluster version.
//! 2. `members`: the members of the meta group.
//! 3. `node_states`: lost and returned nodes.
//! 4. `recoveries`: shards that lost quorum.
//! 5. `moves`: running moves.
//! 6. `splits` and `merges`; on a standby `source_shards`.
//! 7. `leaders`: preferred leaders and leadership transfers.
//! 8. `new_moves`: new moves, where `disk_space` allows them.
//!
//! `desired` calls the placement solver once per plan. `drain` reports the progress of a drain, and
//! what the drain would break.
//!
//! Invariants: a plan changes the members of each group at most once; it starts at most one split,
//! and as many moves as the cluster settings allow; it marks at most one node lost; it has no steps
//! when the cluster is healthy.

mod desired;
mod disk_space;
mod drain;
mod leaders;
mod loads;
mod members;
mod merges;
mod moves;
mod new_moves;
mod node_states;
mod observation;
mod recoveries;
mod source_shards;
mod splits;
mod step;
mod versions;

use std::collections::BTreeSet;

use carillon_core::ids::{NodeId, ShardId};

pub use self::desired::{LOAD_STEP_PER_SECOND, SIZE_STEP_BYTES};
pub use self::disk_space::DISK_RESERVE_BYTES;
pub use self::drain::{DrainStatus, DrainStep, DrainViolation, drain_status, drain_violations};
pub use self::leaders::{LEADER_TRANSFERS_PER_NODE_MAX, PREFERRED_LEADERS_MAX};
pub use self::loads::Loads;
pub use self::merges::{MERGE_PAUSE_MS, MERGE_PREPARE_MS_MAX, SMALL_PART};
pub use self::observation::{
    ClusterObservation, FollowerObservation, LAG_ENTRIES_MAX, MetaGroupObservation,
    NodeObservation, ShardObservation,
};
pub use self::splits::SPLIT_PAUSE_MS;
pub use self::step::{Blocker, Plan, Step};
use crate::map::{MetaCommand, MetaState, NodeState};

/// The maximum number of blockers in a plan.
pub const BLOCKERS_MAX: usize = 64;

/// Plans the next steps. An empty plan means that the cluster is healthy, or that it waits for a
/// blocker.
///
/// The caller must read `state` before it collects `observed`. So if a cancelled move has no
/// learner in the observation, the learner was really removed.
pub fn plan(state: &MetaState, observed: &ClusterObservation) -> Plan {
    if !state.exists() {
        return Plan::default();
    }
    let mut planner = Planner::new(state, observed);
    planner.plan_version();
    planner.plan_members();
    planner.plan_node_states();
    planner.plan_recoveries();
    planner.plan_running_moves();
    planner.plan_orphan_learners();
    planner.plan_running_splits();
    planner.plan_running_merges();
    if state.is_read_only() {
        planner.plan_source_shards();
    } else {
        planner.plan_new_split();
        planner.plan_new_merge();
    }
    let desired = planner.desired_placement();
    planner.plan_leaders(&desired);
    planner.plan_transfers();
    planner.plan_new_moves(&desired);
    planner.plan_even_leaders();
    planner.plan
}

/// A plan under construction.
struct Planner<'a> {
    state: &'a MetaState,
    observed: &'a ClusterObservation,
    plan: Plan,
    /// The shards whose members this plan changes.
    changing: BTreeSet<ShardId>,
    /// A step of this plan changes the map's epoch, so the plan must not start moves.
    epoch_changes: bool,
}

impl<'a> Planner<'a> {
    fn new(state: &'a MetaState, observed: &'a ClusterObservation) -> Self {
        Planner {
            state,
            observed,
            plan: Plan::default(),
            changing: BTreeSet::new(),
            epoch_changes: false,
        }
    }

    fn node_state(&self, node: NodeId) -> Option<NodeState> {
        self.state.node_state(node)
    }

    /// The node has been unreachable for so long that it is not expected back soon.
    fn is_unavailable(&self, node: NodeId) -> bool {
        self.observed.unreachable_ms(node) > self.state.settings.unavailable_after_ms()
    }

    fn propose(&mut self, command: MetaCommand) {
        self.plan.steps.push(Step::Propose(command));
    }

    /// Proposes a command that changes the map's epoch.
    fn propose_change(&mut self, command: MetaCommand) {
        self.epoch_changes = true;
        self.propose(command);
    }

    fn add_blocker(&mut self, node_id: Option<NodeId>, shard_id: Option<ShardId>, text: String) {
        if self.plan.blockers.len() < BLOCKERS_MAX {
            self.plan.blockers.push(Blocker {
                node_id,
                shard_id,
                text,
            });
        }
    }

    fn add_node_blocker(&mut self, node: NodeId, text: String) {
        self.add_blocker(Some(node), None, text);
    }

    fn add_shard_blocker(&mut self, shard: ShardId, text: String) {
        self.add_blocker(None, Some(shard), text);
    }
}
