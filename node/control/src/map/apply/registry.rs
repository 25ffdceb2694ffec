//! Applies the commands that add, update and remove nodes, and that change their states.
//!
//! A node's **identity** is a random text on its disk, so a node with a new disk joins under a new
//! id. The cluster rebuilds the replicas of a **lost** node elsewhere. A **decommissioning** node
//! hands its replicas over before its removal. A **draining** node hands over only its clients and
//! leaders, before a restart. Each change of a node raises the map's epoch, so that plans for the
//! older map are rejected.

use carillon_types::ids::{NodeId, TimestampMs};

use crate::map::NodeInfo;
use crate::map::command::{JoinNode, RecordReachability, RemoveNode, SetNodeState, UpdateNode};
use crate::map::error::MetaCommandError;
use crate::map::events::ClusterEventKind;
use crate::map::initial::MapError;
use crate::map::registry::{DrainStart, NODE_TEXT_BYTES_MAX, NodeState};
use crate::map::reply::{MetaStateUpdated, NodeJoined};
use crate::map::state::MetaState;
use crate::placement::{NODES_MAX, WEIGHT_MAX};

impl MetaState {
    /// Whether a node is reachable according to the stored events.
    /// Old events are dropped, so a long outage may be recorded a second time.
    pub(crate) fn was_reachable(&self, node: NodeId) -> bool {
        let last = self.events.iter().rev().find_map(|event| match event.kind {
            ClusterEventKind::NodeUnreachable { node_id } if node_id == node => Some(false),
            ClusterEventKind::NodeReachable { node_id } if node_id == node => Some(true),
            _ => None,
        });
        last.unwrap_or(true)
    }

    /// Sets the state of a node without any check. `forced` only goes into the event.
    pub(super) fn put_node_state(
        &mut self,
        node_id: NodeId,
        to: NodeState,
        forced: bool,
        at: TimestampMs,
    ) {
        let from = self.node_states.insert(node_id, to).unwrap_or_default();
        // `left_out` has lost nodes that keep their data after a recovery. A new state ends that.
        self.left_out.retain(|node| *node != node_id);
        match to {
            NodeState::Draining | NodeState::Decommissioning => {
                let replicas = self.replicas_on(node_id) as u32;
                self.drains.insert(node_id, DrainStart { at, replicas });
            }
            _ => {
                self.drains.remove(&node_id);
            }
        }
        self.record(
            at,
            ClusterEventKind::NodeStateChanged {
                node_id,
                from,
                to,
                forced,
            },
        );
        self.next_epoch();
    }
}

/// Validates the data that a node reports about itself.
pub(super) fn check_node(node: &NodeInfo) -> Result<(), MetaCommandError> {
    if node.identity.is_empty() {
        return Err(MetaCommandError::EmptyIdentity);
    }
    for text in [
        &node.identity,
        &node.client_address,
        &node.peer_address,
        &node.zone.0,
    ] {
        check_text(text, NODE_TEXT_BYTES_MAX)?;
    }
    if !(1..=WEIGHT_MAX).contains(&node.weight) {
        return Err(MetaCommandError::WeightOutOfRange {
            max: WEIGHT_MAX,
            actual: node.weight,
        });
    }
    Ok(())
}

pub(super) fn check_text(text: &str, max: usize) -> Result<(), MetaCommandError> {
    let actual = text.len();
    if actual > max {
        return Err(MetaCommandError::TextTooLong { max, actual });
    }
    Ok(())
}

pub(super) fn update(
    state: &mut MetaState,
    UpdateNode { node }: UpdateNode,
) -> Result<MetaStateUpdated, MetaCommandError> {
    check_node(&node)?;
    let node_id = node.node_id;
    let nodes = &mut state.map.nodes;
    let Some(known) = nodes.iter_mut().find(|known| known.node_id == node_id) else {
        return Err(MetaCommandError::UnknownNode { node_id });
    };
    if known.identity != node.identity {
        return Err(MetaCommandError::IdentityMismatch { node_id });
    }
    let changed = *known != node;
    if changed {
        *known = node;
        state.next_epoch();
    }
    Ok(state.updated(changed))
}

pub(super) fn join(
    state: &mut MetaState,
    JoinNode {
        mut node,
        token,
        damage,
        at,
    }: JoinNode,
) -> Result<NodeJoined, MetaCommandError> {
    // An empty token means that no node may join, so two empty ones must not match.
    if token.0.is_empty() || token != state.join_token {
        return Err(MetaCommandError::WrongToken);
    }
    check_node(&node)?;
    check_text(&damage, NODE_TEXT_BYTES_MAX)?;

    // A node that repeats its request gets the same id.
    let mut nodes = state.map.nodes.iter();
    if let Some(known) = nodes.find(|known| known.identity == node.identity) {
        return Ok(NodeJoined {
            node_id: known.node_id,
            existed: true,
            epoch: state.map.epoch,
        });
    }
    if state.map.nodes.len() >= NODES_MAX {
        return Err(MetaCommandError::Map(MapError::TooManyNodes {
            max: NODES_MAX,
            actual: state.map.nodes.len() + 1,
        }));
    }

    // The node that was registered at this address had another disk, which is lost. `damage` says
    // what was wrong with it, if that is known. The change is forced: the disk is gone whatever
    // `lost_nodes_max` allows.
    let replaced = state.map.nodes.iter();
    let replaced = replaced.filter(|old| old.peer_address == node.peer_address);
    let replaced: Vec<NodeId> = replaced.map(|old| old.node_id).collect();
    for old in replaced {
        if state.node_state(old) != Some(NodeState::Lost) {
            if !damage.is_empty() {
                let (node_id, damage) = (old, damage.clone());
                state.record(at, ClusterEventKind::NodeDamaged { node_id, damage });
            }
            state.put_node_state(old, NodeState::Lost, true, at);
        }
    }

    let node_id = state.next_node_id;
    state.next_node_id = NodeId(node_id.0 + 1);
    node.node_id = node_id;
    // The new id is the largest, so the list stays sorted.
    state.map.nodes.push(node);
    state.node_states.insert(node_id, NodeState::Active);
    state.record(at, ClusterEventKind::NodeJoined { node_id });
    Ok(NodeJoined {
        node_id,
        existed: false,
        epoch: state.next_epoch(),
    })
}

pub(super) fn set_node_state(
    state: &mut MetaState,
    command: SetNodeState,
) -> Result<MetaStateUpdated, MetaCommandError> {
    let SetNodeState {
        node_id,
        node_state,
        forced,
        at,
    } = command;
    let Some(now) = state.node_state(node_id) else {
        return Err(MetaCommandError::UnknownNode { node_id });
    };
    if now == node_state {
        return Ok(state.updated(false));
    }

    let node = state.map.node(node_id).expect("a state has a node");
    // A node cannot return once a newer one has joined at its address.
    if now == NodeState::Lost
        && let Some(successor) = state.successor_of(node)
    {
        return Err(MetaCommandError::Superseded { node_id, successor });
    }
    if !forced && node_state == NodeState::Decommissioning {
        let node_states = state.node_states.iter();
        let others =
            node_states.filter(|(id, other)| **id != node_id && **other == NodeState::Active);
        let active = others.count() as u32;
        if active < state.settings.replication_factor {
            return Err(MetaCommandError::TooFewNodes {
                node_id,
                active,
                replication_factor: state.settings.replication_factor,
            });
        }
    }
    // Each lost node with replicas causes a rebuild, and the settings limit how many run at once.
    if !forced && node_state == NodeState::Lost && state.replicas_on(node_id) > 0 {
        let lost = state.lost_nodes_with_replicas() as u32;
        let max = state.settings.lost_nodes_max;
        if lost >= max {
            return Err(MetaCommandError::TooManyLost { node_id, lost, max });
        }
    }

    state.put_node_state(node_id, node_state, forced, at);
    Ok(state.updated(true))
}

pub(super) fn remove(
    state: &mut MetaState,
    RemoveNode { node_id, at }: RemoveNode,
) -> Result<MetaStateUpdated, MetaCommandError> {
    let Some(node_state) = state.node_state(node_id) else {
        // An id that was assigned belongs to a removed node, so this is a repeated command.
        if node_id != NodeId(0) && node_id < state.next_node_id {
            return Ok(state.updated(false));
        }
        return Err(MetaCommandError::UnknownNode { node_id });
    };
    if !node_state.is_leaving() {
        return Err(MetaCommandError::NodeInUse {
            node_id,
            node_state,
        });
    }
    let replicas = state.replicas_on(node_id) as u32;
    if replicas > 0 {
        return Err(MetaCommandError::NodeHoldsReplicas { node_id, replicas });
    }
    let mut moves = state.moves.values();
    if let Some(running) = moves.find(|running| running.names(node_id)) {
        return Err(MetaCommandError::NodeIsMoving {
            node_id,
            shard_id: running.shard_id,
        });
    }

    state.map.nodes.retain(|node| node.node_id != node_id);
    state.node_states.remove(&node_id);
    state.drains.remove(&node_id);
    state.left_out.retain(|node| *node != node_id);
    state.record(at, ClusterEventKind::NodeRemoved { node_id });
    state.next_epoch();
    Ok(state.updated(true))
}

/// Only adds an event for operators. It keeps the epoch, because no plan depends on it.
pub(super) fn record_reachability(
    state: &mut MetaState,
    command: RecordReachability,
) -> Result<MetaStateUpdated, MetaCommandError> {
    let node_id = command.node_id;
    let changed = state.was_reachable(node_id) != command.is_reachable;
    if changed && command.is_reachable {
        state.record(command.at, ClusterEventKind::NodeReachable { node_id });
    } else if changed {
        state.record(command.at, ClusterEventKind::NodeUnreachable { node_id });
    }
    Ok(state.updated(changed))
}
