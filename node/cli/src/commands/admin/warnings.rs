//! Warnings of `carillon admin status`. Each one names the problem, its duration, what the cluster
//! does automatically, and what you can do. Pure.

use std::collections::BTreeMap;

use carillon_client::admin_proto as proto;
use proto::{ClockState, NodeState};

use super::observation::{ClusterResponses, counted};
use crate::format;

/// Percentage of a node's capacity from which there is a warning.
const FULL_PERCENT: u64 = 80;
/// Percentage of a disk from which there is a warning. Other programs may use the disk, too.
const DISK_FULL_PERCENT: u64 = 90;
/// Percentage of a disk from which the warning is urgent.
const DISK_URGENT_PERCENT: u64 = 97;
/// Maximum number of shards to name.
const NAMED_MAX: usize = 8;

/// A problem that operators should know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Warning {
    /// Something does not work, or will fail soon.
    pub(super) urgent: bool,
    pub(super) node: Option<u64>,
    pub(super) shard: Option<u32>,
    pub(super) what: String,
    /// Advice, often a command.
    pub(super) todo: String,
}

/// Returns the warnings, urgent ones first.
pub(super) fn warnings(seen: &ClusterResponses) -> Vec<Warning> {
    let mut all = Vec::new();
    if seen.cluster.meta_leader_node_id == 0 {
        all.push(Warning {
            urgent: true,
            node: None,
            shard: Some(0),
            what: "the meta group has no leader: the cluster cannot move replicas, replace nodes \
                   or change settings"
                .to_owned(),
            todo: "restart nodes until a majority of its voters is reachable".to_owned(),
        });
    }
    all.extend(clock_jump(seen));
    leaderless(seen, &mut all);
    for node in &seen.nodes {
        away(seen, node, &mut all);
        full(node, &mut all);
        all.extend(clock(node));
    }
    few(seen, &mut all);
    versions(seen, &mut all);
    if !seen.settings.rebalance {
        all.push(plain(
            "rebalancing is off".to_owned(),
            "carillon admin settings --rebalance true".to_owned(),
        ));
    }
    all.sort_by_key(|warning| !warning.urgent);
    all
}

fn plain(what: String, todo: String) -> Warning {
    Warning {
        urgent: false,
        node: None,
        shard: None,
        what,
        todo,
    }
}

fn named(shards: &[u32]) -> String {
    let ids: Vec<String> = shards.iter().take(NAMED_MAX).map(u32::to_string).collect();
    let more = shards.len().saturating_sub(NAMED_MAX);
    let more = match more {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    let word = if shards.len() == 1 { "shard" } else { "shards" };
    format!("{word} {}{more}", ids.join(" "))
}

fn leaderless(seen: &ClusterResponses, all: &mut Vec<Warning>) {
    let shards = seen.by_state().leaderless;
    let Some(first) = shards.first() else {
        return;
    };
    let verb = if shards.len() == 1 { "has" } else { "have" };
    all.push(Warning {
        urgent: true,
        node: None,
        shard: Some(*first),
        what: format!(
            "{} {verb} no leader: sends and reads fail there",
            named(&shards)
        ),
        todo: format!(
            "an election takes a few seconds; after that, start the nodes that are down; if a \
             majority is permanently lost: carillon admin recover-shard {first}"
        ),
    });
}

fn away(seen: &ClusterResponses, node: &proto::NodeStatus, all: &mut Vec<Warning>) {
    let id = node.node_id;
    let of_node = |urgent, what, todo| Warning {
        urgent,
        node: Some(id),
        shard: None,
        what,
        todo,
    };
    if node.state() == NodeState::Lost {
        let (what, todo) = match node.replicas_placed {
            0 => (
                format!("node {id} is lost and has no replicas left"),
                format!("carillon admin remove-node {id}"),
            ),
            left => (
                format!(
                    "node {id} is lost: {} to be rebuilt on other nodes",
                    counted(left as usize, "replica")
                ),
                format!(
                    "wait, then run: carillon admin remove-node {id}. If the node restarts with \
                     its disk, it returns to service"
                ),
            ),
        };
        all.push(of_node(false, what, todo));
        return;
    }
    if node.up {
        return;
    }
    let silent_s = node.unreachable_ms / 1_000;
    let since = match silent_s {
        0 => String::new(),
        silent => format!(" for {}", format::duration(silent)),
    };
    let after = u64::from(seen.settings.lost_after_s);
    let others = seen
        .nodes
        .iter()
        .filter(|other| other.node_id != id && other.up && other.state() == NodeState::Active);
    let room = others.count() >= seen.cluster.replication_factor as usize;
    let then = match room {
        true => "its replicas are rebuilt on other nodes",
        false => "its replicas are rebuilt when you add a node",
    };
    let next = if seen.settings.lost_nodes_max == 0 {
        "only you can mark it as lost".to_owned()
    } else {
        match after.checked_sub(silent_s) {
            Some(left) if left > 0 => {
                format!(
                    "in {} it is marked as lost, and {then}",
                    format::duration(left)
                )
            }
            _ => "it is marked as lost as soon as that is safe; see carillon admin \
                  moves"
                .to_owned(),
        }
    };
    let todo = format!("restart it; if it is permanently lost, run: carillon admin mark-lost {id}");
    all.push(of_node(
        true,
        format!("node {id} is unreachable{since}; {next}"),
        todo,
    ));
}

fn full(node: &proto::NodeStatus, all: &mut Vec<Warning>) {
    let id = node.node_id;
    let of_node = |urgent, what, todo: &str| Warning {
        urgent,
        node: Some(id),
        shard: None,
        what,
        todo: todo.to_owned(),
    };
    if let Some(percent) = percent(node.state_bytes, node.capacity_bytes)
        && percent >= FULL_PERCENT
    {
        let what = format!(
            "node {id} uses {percent} % of its capacity: {} of {}",
            format::bytes(node.state_bytes),
            format::bytes(node.capacity_bytes)
        );
        all.push(of_node(
            percent >= 100,
            what,
            "add a node, or increase its placement.capacity_bytes; beyond it the node gets no \
                 new replicas",
        ));
    }
    let disks = [
        ("disk", node.disk_bytes, node.disk_free_bytes),
        (
            "second disk",
            node.warm_disk_bytes,
            node.warm_disk_free_bytes,
        ),
    ];
    let used_percent = |bytes: u64, free| percent(bytes.saturating_sub(free), bytes);
    // The fullest disk determines whether the node has disk pressure.
    let fullest = disks
        .into_iter()
        .max_by_key(|(_, bytes, free)| used_percent(*bytes, *free));
    if let Some((disk, bytes, free_bytes)) = fullest
        && let Some(percent) = used_percent(bytes, free_bytes)
        && (node.disk_pressure || percent >= DISK_FULL_PERCENT)
    {
        let what = format!(
            "the {disk} of node {id} is {percent} % full, {} free",
            format::bytes(free_bytes)
        );
        let todo = match node.disk_pressure {
            true => {
                "free disk space; until then the node rejects messages, and leads only shards \
                     that no other node can lead"
            }
            false => "free disk space or add a node; a node with a full disk rejects messages",
        };
        all.push(of_node(
            node.disk_pressure || percent >= DISK_URGENT_PERCENT,
            what,
            todo,
        ));
    }
}

fn clock_jump(seen: &ClusterResponses) -> Option<Warning> {
    let up = seen.nodes.iter().filter(|node| node.up).count();
    (2 * seen.skewed_clocks() > up).then(|| Warning {
        urgent: true,
        ..plain(
            "most clocks have jumped: the cluster follows them after clock.jump_delay (by default \
             5m), and then deletes the messages that expire before the new time"
                .to_owned(),
            "if the new time is wrong, correct the clocks at once, or stop all nodes until the \
             clocks are right"
                .to_owned(),
        )
    })
}

fn clock(node: &proto::NodeStatus) -> Option<Warning> {
    let (id, state) = (node.node_id, node.clock_state());
    let offset = match node.clock_offset_ms.unsigned_abs() {
        ms @ ..10_000 => format!("{ms}ms"),
        ms => format::duration((ms + 500) / 1_000),
    };
    let side = match node.clock_offset_ms {
        ..0 => "behind",
        _ => "ahead of",
    };
    let differs = format!("the clock of node {id} is {offset} {side} the cluster time");
    let what = match state {
        ClockState::Unspecified | ClockState::Synchronized => return None,
        ClockState::Drifting => differs,
        ClockState::Disputed => {
            format!("node {id} finds no majority of clocks that agree; a clock is wrong")
        }
        ClockState::Skewed => format!(
            "{differs}: the node is skewed, runs no timers, and leads only shards that no other \
             node can lead"
        ),
    };
    Some(Warning {
        urgent: state == ClockState::Skewed,
        node: Some(id),
        shard: None,
        what,
        todo: "check the time synchronization of the machines, for example with: timedatectl"
            .to_owned(),
    })
}

/// Returns the percentage, or `None` if the total is unknown or unlimited.
fn percent(part: u64, whole: u64) -> Option<u64> {
    part.saturating_mul(100).checked_div(whole)
}

fn few(seen: &ClusterResponses, all: &mut Vec<Warning>) {
    let shards = seen.by_state().few;
    let Some(first) = shards.first() else {
        return;
    };
    let verb = if shards.len() == 1 { "has" } else { "have" };
    all.push(Warning {
        urgent: false,
        node: None,
        shard: Some(*first),
        what: format!(
            "{} {verb} fewer than {} reachable replicas",
            named(&shards),
            seen.cluster.replication_factor
        ),
        todo:
            "start the nodes that are down, or follow their replacement with: carillon admin moves"
                .to_owned(),
    });
}

fn versions(seen: &ClusterResponses, all: &mut Vec<Warning>) {
    let mut versions: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for node in seen.nodes.iter().filter(|node| node.up) {
        let nodes = versions.entry(&node.version).or_default();
        nodes.push(node.node_id.to_string());
    }
    if versions.len() < 2 {
        return;
    }
    let versions: Vec<String> = versions
        .into_iter()
        .map(|(version, nodes)| format!("{version} on {}", nodes.join(" ")))
        .collect();
    all.push(plain(
        format!("the nodes run different versions: {}", versions.join(", ")),
        "install the same release on all nodes, then run: carillon admin rolling-restart"
            .to_owned(),
    ));
}

#[cfg(test)]
mod tests {
    use proto::replica_status::Role;

    use super::super::observation::tests::cluster;
    use super::*;

    #[test]
    fn healthy_cluster_has_no_warnings() {
        assert_eq!(warnings(&cluster()), []);
    }

    #[test]
    fn unreachable_node_warning_has_duration_and_next_action() {
        let mut seen = cluster();
        seen.nodes[1].up = false;
        seen.nodes[1].unreachable_ms = 192_000;
        let warned = warnings(&seen);
        assert_eq!(warned[0].node, Some(2));
        assert!(warned[0].urgent);
        assert_eq!(
            warned[0].what,
            "node 2 is unreachable for 3m 12s; in 6m 48s it is marked as lost, and its replicas \
             are rebuilt when you add a node"
        );
        seen.nodes.push(proto::NodeStatus {
            node_id: 4,
            ..seen.nodes[0].clone()
        });
        assert!(warnings(&seen)[0].what.ends_with("rebuilt on other nodes"));
        assert!(warned[0].todo.contains("mark-lost 2"));
        seen.nodes[1].unreachable_ms = 700_000;
        assert!(warnings(&seen)[0].what.contains("as soon as that is safe"));
        seen.settings.lost_nodes_max = 0;
        assert!(warnings(&seen)[0].what.contains("only you"));
    }

    #[test]
    fn clock_warning_has_offset_and_direction() {
        let mut seen = cluster();
        seen.nodes[0].clock_state = ClockState::Drifting.into();
        seen.nodes[0].clock_offset_ms = -700;
        seen.nodes[1].clock_state = ClockState::Skewed.into();
        seen.nodes[1].clock_offset_ms = 40 * 86_400_000 - 1;
        let warned = warnings(&seen);
        assert!(warned[0].urgent && !warned[1].urgent, "{warned:?}");
        let skewed = "the clock of node 2 is 40d 0h ahead of the cluster time: the node is skewed";
        assert!(warned[0].what.starts_with(skewed), "{warned:?}");
        let drifting = "the clock of node 1 is 700ms behind the cluster time";
        assert_eq!(warned[1].what, drifting);
        seen.nodes[0].clock_state = ClockState::Skewed.into();
        assert!(
            warnings(&seen)[0]
                .what
                .starts_with("most clocks have jumped")
        );
    }

    #[test]
    fn each_warning_has_advice() {
        let mut seen = cluster();
        seen.shards[1].leader_node_id = 0;
        seen.shards[1].replicas[2].role = Role::Unknown.into();
        seen.nodes[0].version = "1.1.0".to_owned();
        seen.nodes[0].capacity_bytes = 100 << 20;
        seen.nodes[0].state_bytes = 85 << 20;
        seen.nodes[1].disk_bytes = 100;
        seen.nodes[1].disk_free_bytes = 2;
        seen.nodes[2].state = NodeState::Lost.into();
        seen.nodes[2].replicas_placed = 0;
        seen.settings.rebalance = false;
        let warned = warnings(&seen);
        let todo: Vec<&str> = warned.iter().map(|one| one.todo.as_str()).collect();
        assert!(todo[0].contains("recover-shard 2"), "{todo:#?}");
        assert!(todo[1].contains("free disk space"), "{todo:#?}");
        for part in [
            "capacity_bytes",
            "remove-node 3",
            "admin moves",
            "admin rolling-restart",
            "--rebalance true",
        ] {
            assert!(
                todo.iter().any(|todo| todo.contains(part)),
                "{part}: {todo:#?}"
            );
        }
        assert_eq!(warned.len(), 7);
    }
}
