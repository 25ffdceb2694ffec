//! The controller: decides what the leader of the meta group does next.
//!
//! The **meta group** is the Raft group that stores the shard map. The map's **epoch** is its
//! version: a command that names an older one is rejected. A **blocker** is a text that tells
//! operators what the plan waits for. A **move** adds, removes or replaces one replica of a shard.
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
//! 2. `meta_members`: the members of the meta group.
//! 3. `node_states`: lost and returned nodes.
//! 4. `recoveries`: shards that lost quorum.
//! 5. `moves`: running moves.
//! 6. `splits`, `merges` and `new_merges`; on a standby `source_shards`.
//! 7. `leaders`: preferred leaders and leadership transfers.
//! 8. `new_moves`: new moves, where `disk_space` allows them.
//!
//! `desired` calls the placement solver once per plan. `drain` reports the progress of a drain, and
//! what the drain would break. `remaining_work` and `simulation` tell the work that remains, and
//! `dry_run` the work that a change would cause. `forecast` has the types that describe this work.
//!
//! Invariants: a plan changes the members of each group at most once; it starts at most one split,
//! and as many moves as the cluster settings allow; it marks at most one node lost; it has no steps
//! when the cluster is healthy.

mod desired;
mod disk_space;
mod drain;
mod dry_run;
mod forecast;
mod leaders;
mod loads;
mod merges;
mod meta_members;
mod moves;
mod new_merges;
mod new_moves;
mod node_states;
mod observation;
mod recoveries;
mod remaining_work;
mod simulation;
mod source_shards;
mod splits;
mod step;
mod versions;

use std::collections::BTreeSet;

use carillon_types::ids::{NodeId, ShardId, TimestampMs};

pub use self::desired::{LOAD_STEP_PER_SECOND, SIZE_STEP_BYTES};
pub use self::disk_space::DISK_RESERVE_BYTES;
pub use self::drain::{DrainStatus, DrainStep, DrainViolation, drain_status, drain_violations};
pub use self::dry_run::{DryRun, DryRunError, PlacementChange, RequestedMove, dry_run};
pub use self::forecast::{
    Forecast, PlannedLeader, PlannedMerge, PlannedMove, PlannedSplit, UnmetGoal,
};
pub use self::leaders::{LEADER_TRANSFERS_PER_NODE_MAX, PREFERRED_LEADERS_MAX};
pub use self::loads::Loads;
pub use self::merges::MERGE_PREPARE_MS_MAX;
pub use self::new_merges::{MERGE_PAUSE_MS, MERGE_RETRY_MS, SMALL_PART};
pub use self::node_states::reachability_step;
pub use self::observation::{
    ClusterObservation, FollowerObservation, LAG_ENTRIES_MAX, MetaGroupObservation,
    NodeObservation, ShardObservation,
};
pub use self::step::{Blocker, Plan, Step};
use crate::map::{MetaCommand, MetaState, NodeState};
use crate::placement::Constraints;

/// The maximum number of blockers in a plan.
pub const BLOCKERS_MAX: usize = 64;
/// The time after the last split in which no split for size or load starts, in milliseconds. Loads
/// are averages over about a minute, so they are too high just after a split.
pub const SPLIT_PAUSE_MS: i64 = 180_000;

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

    // A standby copies the splits and merges of its source. A demoted cluster makes none.
    if state.is_read_only() {
        planner.plan_source_shards();
    } else {
        planner.plan_new_split();
        planner.plan_new_merge();
    }

    // New moves come after the steps above, which set `reshaping`, `changing` and `epoch_changes`.
    // Leaders are balanced last, because that waits if the plan starts a move.
    let desired = planner.desired_placement();
    planner.plan_leaders(&desired);
    planner.plan_transfers();
    planner.plan_new_moves(&desired);
    planner.plan_even_leaders();
    planner.plan.remaining = planner.remaining_work(&desired);
    planner.plan
}

/// A plan under construction.
struct Planner<'a> {
    state: &'a MetaState,
    observed: &'a ClusterObservation,
    /// The settings and the rules, for the solver.
    constraints: Constraints,
    plan: Plan,
    /// Set while splits or merges are due, with the text for the blocker. Moves that no shard's
    /// safety needs then wait, because they might delay these changes or be undone by them.
    reshaping: Option<&'static str>,
    /// The shards whose members this plan changes.
    changing: BTreeSet<ShardId>,
    /// A step of this plan changes the map's epoch, so the plan must not start moves.
    /// A move, a split or a merge names the epoch for which it was planned, and would be rejected.
    epoch_changes: bool,
}

impl<'a> Planner<'a> {
    fn new(state: &'a MetaState, observed: &'a ClusterObservation) -> Self {
        Planner {
            state,
            observed,
            constraints: desired::constraints(state, observed),
            plan: Plan::default(),
            reshaping: None,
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

    /// The rest of a pause that began at `since`, in seconds; none if it has ended or never began.
    fn pause_left_s(&self, since: TimestampMs, pause_ms: i64) -> Option<i64> {
        let left_ms = since.0.saturating_add(pause_ms) - self.observed.now.0;
        (since.0 > 0 && left_ms > 0).then_some(left_ms / 1_000)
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
