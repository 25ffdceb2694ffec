//! What the controller would do after a change of the settings, the rules or the nodes. Owns no
//! state, and changes nothing.
//!
//! The admin API calls [`dry_run`] to show an operator the work before it starts. It applies the
//! change to a copy of the state, and simulates the controller on that copy.
//!
//! The commands of the meta group check the change, so a dry run rejects what they would reject.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use carillon_types::ids::{NodeId, ShardId};
use thiserror::Error;

use super::moves::NewMoves;
use super::simulation::Simulation;
use super::{ClusterObservation, Forecast, NodeObservation, Planner};
use crate::map::{
    ClusterSettingsChange, MapError, MetaCommand, MetaCommandError, MetaReply, MetaState,
    MoveReason, NodeInfo, NodeState, SetNodeState, UpdateClusterSettings, apply_meta,
};
use crate::placement::{NODES_MAX, Zone};

/// A change of a cluster. Its parts take effect in the order of the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlacementChange {
    /// The number of nodes that join. They are like the newest node, and have enough disk space.
    pub added_nodes: u32,
    /// The zones of the first of these nodes. Each other one joins the zone with the fewest nodes.
    pub added_zones: Vec<Zone>,
    /// The change of the settings and the rules.
    pub settings: ClusterSettingsChange,
    /// The nodes that are decommissioned.
    pub removed_nodes: Vec<NodeId>,
    /// The number of further nodes that are decommissioned. Each is the newest one in the zones
    /// with the most nodes.
    pub more_removed_nodes: u32,
    /// A move that an operator requests.
    pub requested_move: Option<RequestedMove>,
}

/// A move of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestedMove {
    /// The shard.
    pub shard_id: ShardId,
    /// The node that loses its replica.
    pub from: NodeId,
    /// The node that gets a replica.
    pub to: NodeId,
}

/// The result of a dry run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DryRun {
    /// All work after the change, including the work that remains without it.
    pub forecast: Forecast,
    /// The estimated duration of the work with the new settings, in seconds.
    pub duration_s: u64,
    /// The ids that the added nodes would get.
    pub added_nodes: Vec<NodeId>,
    /// All nodes that are decommissioned.
    pub removed_nodes: Vec<NodeId>,
    /// Why the controller would undo the requested move, and what to do; none if it would not.
    pub undone: Option<String>,
}

/// Why a change is not possible.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DryRunError {
    /// The meta group would reject it.
    #[error(transparent)]
    Rejected(#[from] MetaCommandError),
    /// The nodes cannot hold the replicas that the change needs.
    #[error("{0}")]
    NoPlacement(String),
}

/// Computes the work that a cluster would have after a change.
///
/// # Errors
/// [`DryRunError`] when the change is not possible.
pub fn dry_run(
    before: &MetaState,
    observed: &ClusterObservation,
    change: &PlacementChange,
) -> Result<DryRun, DryRunError> {
    let (mut state, mut observed) = (before.clone(), observed.clone());
    let at = observed.now;
    for node_state in state.node_states.values_mut() {
        // The node returns after its restart.
        if *node_state == NodeState::Draining {
            *node_state = NodeState::Active;
        }
    }

    let added_nodes = add_nodes(&mut state, &mut observed, change)?;
    let settings = UpdateClusterSettings {
        change: change.settings.clone(),
        at,
    };
    apply(&mut state, settings)?;
    let removed_nodes = remove_nodes(&mut state, &observed, change)?;
    if let Some(requested) = change.requested_move {
        start_move(&mut state, &observed, requested)?;
    }

    let settings = state.settings.clone();
    let forecast = Simulation::run(state, observed);

    // Missing replicas reject only a change that needs space: a higher factor, or fewer nodes.
    let needs_more = settings.replication_factor > before.settings.replication_factor
        || !removed_nodes.is_empty();
    let mut unmet = forecast.unmet.iter();
    // A goal with a shard and without a rule is a shard that lacks replicas.
    let shortfall = unmet.find(|goal| goal.rule.is_none() && goal.shard_id.is_some());
    if let Some(shortfall) = shortfall.filter(|_| needs_more) {
        return Err(DryRunError::NoPlacement(shortfall.reason.clone()));
    }
    Ok(DryRun {
        duration_s: forecast.duration_s(&settings),
        undone: change.requested_move.and_then(|one| undone(&forecast, one)),
        forecast,
        added_nodes,
        removed_nodes,
    })
}

fn apply(state: &mut MetaState, command: impl Into<MetaCommand>) -> Result<(), MetaCommandError> {
    match apply_meta(state, command.into()) {
        MetaReply::Rejected(error) => Err(error),
        _ => Ok(()),
    }
}

/// The nodes that are not leaving, oldest first.
fn staying(state: &MetaState) -> impl Iterator<Item = &NodeInfo> {
    let nodes = state.map.nodes.iter();
    nodes.filter(move |node| {
        let node_state = state.node_state(node.node_id);
        node_state.is_some_and(|now| !now.is_leaving())
    })
}

fn nodes_by_zone(state: &MetaState) -> BTreeMap<&Zone, usize> {
    let mut counts = BTreeMap::new();
    for node in staying(state) {
        *counts.entry(&node.zone).or_default() += 1;
    }
    counts
}

fn add_nodes(
    state: &mut MetaState,
    observed: &mut ClusterObservation,
    change: &PlacementChange,
) -> Result<Vec<NodeId>, MetaCommandError> {
    let count = change.added_zones.len().max(change.added_nodes as usize);
    let actual = state.map.nodes.len() + count;
    if actual > NODES_MAX {
        let max = NODES_MAX;
        return Err(MapError::TooManyNodes { max, actual }.into());
    }

    // Nodes are sorted by id, so the last is the newest. The observations of the added nodes have
    // no free disk space, which the planner takes as unknown and so as sufficient.
    let newest = state.map.nodes.last().cloned();
    let newest = newest.ok_or(MetaCommandError::NoCluster)?;
    let mut added = Vec::new();
    for number in 0..count {
        let zone = change.added_zones.get(number).cloned().unwrap_or_else(|| {
            let zones = nodes_by_zone(state).into_iter();
            let emptiest = zones.min_by_key(|(_, nodes)| *nodes);
            emptiest.map(|(zone, _)| zone.clone()).unwrap_or_default()
        });
        let node_id = state.next_node_id;
        state.next_node_id = NodeId(node_id.0 + 1);
        state.map.nodes.push(NodeInfo {
            node_id,
            zone,
            ..newest.clone()
        });
        state.node_states.insert(node_id, NodeState::Active);
        let up = NodeObservation {
            up: true,
            ..NodeObservation::default()
        };
        observed.nodes.insert(node_id, up);
        added.push(node_id);
    }
    Ok(added)
}

fn remove_nodes(
    state: &mut MetaState,
    observed: &ClusterObservation,
    change: &PlacementChange,
) -> Result<Vec<NodeId>, MetaCommandError> {
    let decommission = |node_id| SetNodeState {
        node_id,
        node_state: NodeState::Decommissioning,
        forced: false,
        at: observed.now,
    };
    let mut removed = change.removed_nodes.clone();
    removed.sort_unstable();
    removed.dedup();
    for node in &removed {
        // The replicas of a lost node are replaced anyway.
        if state.node_state(*node) != Some(NodeState::Lost) {
            apply(state, decommission(*node))?;
        }
    }

    // A huge number cannot keep this loop running: the meta group rejects the removal of the last nodes.
    for _ in 0..change.more_removed_nodes {
        let counts = nodes_by_zone(state);

        // The minimum of the reversed key is the largest zone, and then the highest id.
        let order = |node: &&NodeInfo| Reverse((counts.get(&node.zone).copied(), node.node_id));
        let Some(node) = staying(state).min_by_key(order).map(|node| node.node_id) else {
            break;
        };
        apply(state, decommission(node))?;
        removed.push(node);
    }
    Ok(removed)
}

fn start_move(
    state: &mut MetaState,
    observed: &ClusterObservation,
    RequestedMove { shard_id, from, to }: RequestedMove,
) -> Result<(), DryRunError> {
    let is_running = state.moves.contains_key(&shard_id);
    let command = state.requested_move(shard_id, from, to, observed.now);
    apply(state, command)?;
    // The command accepts a moving shard only if it repeats that move, which needs no new check.
    if is_running {
        return Ok(());
    }

    // The command checks only the map. Whether the target is up and has free space shows only in
    // the observation. `NewMoves` is empty, because no other move starts with this one.
    let blocker = if observed.stays_up(to) {
        Planner::new(state, observed).space_blocker(to, shard_id, &NewMoves::default())
    } else {
        Some(format!("node {to} is unreachable or stopping"))
    };
    blocker.map_or(Ok(()), |why| Err(DryRunError::NoPlacement(why)))
}

/// Why the controller would undo a requested move; none if it would not.
fn undone(forecast: &Forecast, requested: RequestedMove) -> Option<String> {
    let RequestedMove { shard_id, from, to } = requested;
    let undoing = forecast.moves.iter().find(|planned| {
        // A later move undoes it if it takes the replica off `to`, or moves another one back to
        // `from`.
        let returns = planned.to == Some(from) && planned.from.is_some();
        planned.shard_id == shard_id && (planned.from == Some(to) || returns)
    })?;
    let (cause, action) = match undoing.reason {
        MoveReason::Rule => ("a placement rule", "change the rule"),
        MoveReason::LeaderZone => ("the preferred leader zone", "change the zones"),
        MoveReason::Rebalance => (
            "rebalancing",
            "set a placement rule, or turn rebalancing off",
        ),
        _ => ("other planned work", "wait until that is done"),
    };
    Some(format!(
        "{cause} would undo the move of shard {shard_id} from node {from} to node {to}; {action}"
    ))
}
