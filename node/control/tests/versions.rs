//! Cluster versions: which releases support them, and how a cluster upgrades.

use carillon_codec::Record as _;
use carillon_control::map::{
    Actor, ClusterEventKind, ClusterVersion, CreateCluster, FinalizeUpgrade, JoinToken,
    MetaCommand, MetaCommandError, MetaReply, MetaState, MetaStateUpdated, NodeInfo, NodeState,
    SetNodeState, SupportedVersions, WithActor, initial_map, upgrade_blockers,
};
use carillon_control::placement::Zone;
use carillon_types::ids::{NodeId, TimestampMs};

use crate::baseline::apply_meta;

const AT: TimestampMs = TimestampMs(1_700_000_000_000);
/// The version after the newest version that this release supports.
const NEXT: ClusterVersion = ClusterVersion::MAX.next();

fn node(id: u64) -> NodeInfo {
    NodeInfo {
        node_id: NodeId(id),
        identity: format!("identity-{id}"),
        client_address: format!("127.0.0.1:{}", 7000 + id),
        peer_address: format!("127.0.0.1:{}", 8000 + id),
        zone: Zone::default(),
        weight: 100,
        capacity_bytes: 1 << 40,
    }
}

pub fn cluster() -> MetaState {
    let nodes = vec![node(1), node(2), node(3)];
    let mut state = MetaState::default();
    let command = MetaCommand::CreateCluster(CreateCluster {
        cluster_id: "c1".to_owned(),
        cluster_name: "demo".to_owned(),
        tenancy: Default::default(),
        join_token: JoinToken("secret".to_owned()),
        replication_factor: 3,
        shards: initial_map(&nodes, 4, 3).expect("a valid map").shards,
        nodes,
        version: ClusterVersion::MAX,
        restored_from: None,
        at: AT,
    });
    apply_meta(&mut state, command);
    assert_eq!(state.cluster_version, ClusterVersion::MAX);
    state
}

fn finalize(to: ClusterVersion) -> MetaCommand {
    MetaCommand::FinalizeUpgrade(FinalizeUpgrade { to, at: AT })
}

fn updated(state: &MetaState, changed: bool) -> MetaReply {
    MetaReply::Updated(MetaStateUpdated {
        changed,
        epoch: state.map.epoch,
    })
}

#[test]
fn cluster_version_rises_one_step_at_a_time() {
    let mut state = cluster();
    let before = state.clone();
    let (from, to) = (ClusterVersion::MAX, NEXT.next());
    let skipped = MetaCommandError::VersionSkipped { from, to };
    let reply = apply_meta(&mut state, finalize(to));
    assert_eq!(reply, MetaReply::Rejected(skipped));
    let reply = apply_meta(&mut state, finalize(from));
    assert_eq!(reply, updated(&before, false));
    assert_eq!(state, before);

    let by_ann = MetaCommand::WithActor(WithActor {
        actor: Actor("ann".to_owned()),
        command: Box::new(finalize(NEXT)),
    });
    let reply = apply_meta(&mut state, by_ann);
    assert_eq!(reply, updated(&state, true));
    assert_eq!(state.cluster_version, NEXT);
    assert_ne!(state.map.epoch, before.map.epoch);
    let event = state.events.back().expect("an event is recorded");
    assert_eq!(event.kind, ClusterEventKind::UpgradeFinalized { to: NEXT });
    assert_eq!(event.actor, Some(Actor("ann".to_owned())));
    let raised = state.clone();
    for late in [from, NEXT] {
        apply_meta(&mut state, finalize(late));
        assert_eq!(state, raised);
    }
    // A node that does not support the version can decode the state, so that it can report this.
    assert_eq!(MetaState::decode(&state.encoded()), Ok(state));
}

#[test]
fn upgrade_requires_support_by_all_nodes_not_lost() {
    let mut state = cluster();
    let (new, old) = (
        Some(SupportedVersions::through(NEXT)),
        Some(SupportedVersions::default()),
    );
    assert!(upgrade_blockers(&state, |_| new).is_empty());
    let third_is = |seen| move |node| if node == NodeId(3) { seen } else { new };
    let max = ClusterVersion::MAX;
    let why = format!("node 3 supports versions up to {max}; install a newer release on it");
    assert_eq!(upgrade_blockers(&state, third_is(old)), [why]);
    assert_eq!(
        upgrade_blockers(&state, third_is(None)),
        ["node 3 is unreachable; restart it, or remove it"]
    );
    let lost = MetaCommand::SetNodeState(SetNodeState {
        node_id: NodeId(3),
        node_state: NodeState::Lost,
        forced: true,
        at: AT,
    });
    apply_meta(&mut state, lost);
    assert!(upgrade_blockers(&state, third_is(None)).is_empty());
    assert!(upgrade_blockers(&state, third_is(old)).is_empty());
}

#[test]
fn unsupported_version_error_names_the_release() {
    let unsupported_reason = |min, max, version: ClusterVersion| {
        let why = SupportedVersions::new(min, max).unsupported_reason(version);
        why.expect("the version is unsupported")
    };
    assert_eq!(
        SupportedVersions::default().unsupported_reason(ClusterVersion::V1),
        None
    );
    let why = unsupported_reason(0, 0, ClusterVersion::V1);
    assert!(why.contains("install Carillon 0.4.0 or later"), "{why}");
    let why = unsupported_reason(1, 1, ClusterVersion::V2);
    assert!(why.contains("install Carillon 0.5.0 or later"), "{why}");
    let why = unsupported_reason(1, 1, ClusterVersion(9));
    assert!(why.contains("its other nodes run"), "{why}");
    let why = unsupported_reason(3, 4, ClusterVersion(2));
    assert!(why.contains("an older release"), "{why}");
}

#[test]
fn rejects_state_of_a_newer_release() {
    let mut bytes = cluster().encoded().to_vec();
    bytes[0] += 1;
    let why = MetaState::decode_slice(&bytes).expect_err("the version byte is unknown");
    assert!(why.to_string().contains("a newer release"), "{why}");
}
