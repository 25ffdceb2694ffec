//! The state of the meta group.

use carillon_control::map::{
    Actor, Canary, Claims, ClusterEvent, ClusterEventKind, ClusterSetting, ClusterSettings,
    ClusterVersion, DrainStart, JoinToken, LedgerStep, Manager, Merge, MergeReason, MergeStep,
    MetaState, Move, MoveId, MoveReason, MoveStep, NodeInfo, NodeState, Ownership, PassKind,
    PassProgress, PlacementRule, PlacementRules, Recovery, ReplacedCluster, RestoredFrom,
    RuleSubject, RunningPass, ShardDescriptor, ShardMap, SourceLedger, Split, SplitReason,
    StoreAddress, StoreKind,
};
use carillon_control::placement::Zone;
use carillon_control::streams::{NodeReport, Readiness};
use carillon_types::filters::FiltersRecord;
use carillon_types::ids::{
    ConversationId, Epoch, NodeId, Replica, ReplicaId, ShardId, Slot, SlotRange, TimestampMs,
    UserId,
};
use carillon_types::ledger::{LedgerChange, LedgerEntry};
use carillon_types::merge::MergeId;
use carillon_types::standby::RoleEpoch;
use carillon_types::tenants::Tenancy;

use crate::stored_forms::commands::POSITION;
use crate::stored_forms::fixture::Forms;
use crate::stored_forms::roles;

const NODE: NodeId = NodeId(5);
const SHARD: ShardId = ShardId(6);
const NEW_SHARD: ShardId = ShardId(7);

fn replica(replica_id: u64) -> Replica {
    Replica {
        replica_id: ReplicaId(replica_id),
        node_id: NODE,
    }
}

pub fn canary() -> Canary {
    Canary {
        node_id: NODE,
        users: vec!["ann".to_owned()],
        app_versions: vec!["app/2".to_owned()],
        percent: 10,
        is_managed: true,
        expires_at: TimestampMs(900),
    }
}

pub fn node() -> NodeInfo {
    NodeInfo {
        node_id: NODE,
        identity: "i-1".to_owned(),
        client_address: "a:7000".to_owned(),
        peer_address: "a:8000".to_owned(),
        zone: Zone("z".to_owned()),
        weight: 100,
        capacity_bytes: 300,
    }
}

pub fn shard() -> ShardDescriptor {
    ShardDescriptor {
        shard_id: SHARD,
        slots: SlotRange {
            first: Slot(300),
            last: Slot(4_095),
        },
        replicas: vec![replica(8)],
        preferred_leader: NODE,
    }
}

pub fn restored_from() -> RestoredFrom {
    RestoredFrom {
        store: "s3://backups".to_owned(),
        backup: "c0/monday".to_owned(),
        is_standby: false,
        configured_backup: Some("c0/sunday".to_owned()),
        target_time: Some(TimestampMs(406)),
        replaces: Some(Box::new(ReplacedCluster {
            cluster_id: "c2".to_owned(),
            store: "s3://archive".to_owned(),
            restored_through: TimestampMs(407),
        })),
        ledger: None,
        has_footprint_index: false,
    }
}

pub fn ledger_entry() -> LedgerEntry {
    LedgerEntry {
        user: UserId::copied("eve").expect("a valid id"),
        at: TimestampMs(408),
        change: LedgerChange::Erase,
    }
}

pub fn pass_progress() -> PassProgress {
    PassProgress {
        changed_at: TimestampMs(411),
        running: Some(RunningPass {
            started_at: TimestampMs(412),
            position: vec![7, 200],
            percent: 41,
            goal: 415,
        }),
        finished_at: Some(TimestampMs(413)),
        due_at: Some(TimestampMs(414)),
        reached: 416,
    }
}

fn add_passes(forms: &mut Forms) {
    forms.add_variants(&[
        PassKind::Scrub,
        PassKind::CompareReplicas,
        PassKind::ListSegments,
        PassKind::ScrubSegments,
        PassKind::CompactSegments,
        PassKind::CollectSegments,
        PassKind::BaseBackup,
        PassKind::IndexMessages,
        PassKind::IndexFootprints,
        PassKind::PruneFootprints,
        PassKind::FinishErasures,
        PassKind::RewriteFiles,
    ]);
}

fn add_ledger(forms: &mut Forms) {
    use LedgerStep::{Applying, Done, Listing, Omitted, Rewriting};
    forms.add_variants(&[Listing, Applying, Rewriting, Done, Omitted]);
    let ledger = Some(Box::new(SourceLedger {
        id: "c0".to_owned(),
        stores: vec!["s3://archive".to_owned()],
        last_object: Some("7-5c1d".to_owned()),
        is_missing: true,
        step: Applying,
    }));
    forms.add(&RestoredFrom {
        ledger,
        has_footprint_index: true,
        ..restored_from()
    });
}

pub fn store_address(url: &str) -> StoreAddress {
    StoreAddress {
        url: url.to_owned(),
        endpoint: "https://s3".to_owned(),
    }
}

pub fn rule() -> PlacementRule {
    PlacementRule {
        name: "vip".to_owned(),
        subject: RuleSubject::User(UserId::copied("ann").expect("a valid id")),
        nodes: vec![NODE],
        isolate: true,
        exclusive: false,
    }
}

pub fn add(forms: &mut Forms) {
    let map = ShardMap {
        epoch: Epoch(300),
        shards: vec![shard()],
        nodes: vec![node()],
    };
    forms.add(&map);
    forms.add(&state(map));
    forms.add_variants(&events());
    add_ledger(forms);
    add_passes(forms);
    forms.add(&NodeReport {
        zone: Zone("z".to_owned()),
        client_address: "a:1".to_owned(),
        web_address: "b:2".to_owned(),
        readiness: Readiness::Ready,
        streams: 300,
        bound_streams: 301,
    });
    forms.add_variants(&[
        Readiness::Unavailable,
        Readiness::Overloaded,
        Readiness::Ready,
        Readiness::WarmingUp,
    ]);
    forms.add_variants(&[
        MoveStep::CatchingUp,
        MoveStep::ChangingVoters { config: POSITION },
        MoveStep::Cancelling,
    ]);
    forms.add_variants(&[
        MoveReason::Repair,
        MoveReason::Drain,
        MoveReason::ReplicationFactor,
        MoveReason::Rule,
        MoveReason::LeaderZone,
        MoveReason::Rebalance,
        MoveReason::Requested,
        MoveReason::Merge,
    ]);
    forms.add_variants(&[
        SplitReason::Requested,
        SplitReason::Size,
        SplitReason::Load,
        SplitReason::ShardsMin,
        SplitReason::Rule,
        SplitReason::Source,
    ]);
    forms.add_variants(&[
        RuleSubject::Conversation(ConversationId::copied("team").expect("a valid id")),
        rule().subject,
    ]);
    forms.add_variants(&[
        MergeReason::Requested,
        MergeReason::Small,
        MergeReason::Source,
    ]);
    forms.add_variants(&[
        MergeStep::Colocating,
        MergeStep::Preparing,
        MergeStep::Committing,
        MergeStep::RollingBack,
    ]);
    forms.add_variants(&[
        NodeState::Active,
        NodeState::Cordoned,
        NodeState::Draining,
        NodeState::Decommissioning,
        NodeState::Lost,
    ]);
}

fn state(map: ShardMap) -> MetaState {
    let (shard_id, started_at) = (SHARD, TimestampMs(400));
    let started = Move {
        move_id: MoveId(300),
        shard_id,
        add: Some(replica(301)),
        remove: Some(replica(302)),
        preferred_leader: NodeId(9),
        step: MoveStep::Cancelling,
        reason: MoveReason::Requested,
        started_at,
    };
    let split = Split {
        shard_id,
        new_shard_id: NEW_SHARD,
        slot: Slot(300),
        replicas: vec![replica(301)],
        reason: SplitReason::Load,
        started_at,
    };
    let merge = Merge {
        merge_id: MergeId(300),
        shard_id,
        absorbed_shard_id: NEW_SHARD,
        step: MergeStep::RollingBack,
        reason: MergeReason::Small,
        started_at,
        step_since: TimestampMs(401),
    };
    let recovery = Recovery {
        shard_id,
        from: replica(300),
        to: replica(301),
        others: vec![replica(302)],
        started_at,
    };
    let event = ClusterEvent {
        at: TimestampMs(400),
        actor: Some(Actor("ann".to_owned())),
        kind: ClusterEventKind::ClusterCreated,
    };
    let mut rules = PlacementRules::default();
    rules.insert(rule());
    MetaState {
        ownership: Ownership::default(),
        passes: Default::default(),
        left_out: vec![NodeId(3)],
        rewound_at: TimestampMs(777),
        reference_rebuild: Some(Slot(778)),
        source_ledger: None,
        cluster_version: ClusterVersion(2),
        cluster_id: "c1".to_owned(),
        cluster_name: "demo".to_owned(),
        tenancy: Tenancy::with_separator('.').expect("a separator"),
        restored_from: Some(restored_from()),
        stores: [(StoreKind::Cold, store_address("s3://old"))].into(),
        standby: Some(roles::standby()),
        promotion: Some(roles::promotion()),
        demotion: Some(roles::demotion()),
        claims: Claims {
            has_had_standby: true,
            is_source_claimed: false,
        },
        role_epoch: RoleEpoch(778),
        join_token: JoinToken("secret".to_owned()),
        replicas_reached: 3,
        next_replica_id: ReplicaId(300),
        last_bootstrap_replica_id: ReplicaId(301),
        next_node_id: NodeId(302),
        next_move_id: MoveId(303),
        next_shard_id: ShardId(304),
        settings: ClusterSettings {
            unavailable_after_s: 300,
            lost_after_s: 301,
            concurrent_moves_max: 302,
            concurrent_moves_per_node_max: 303,
            lost_nodes_max: 304,
            snapshot_kib_per_s_max: 305,
            rebalance: true,
            split_size_gib: 306,
            split_load_commands_per_s: 307,
            shards_min: 308,
            preferred_leader_zones: vec![Zone("z".to_owned())],
            finalize_upgrade_after_s: 309,
            replication_factor: 310,
            shards_max: 311,
        },
        rules,
        manager: Some(Manager {
            name: "operator".to_owned(),
            settings: vec![ClusterSetting::ShardsMin],
            rules: vec!["vip".to_owned()],
        }),
        map,
        canary: Some(canary()),
        filters: Some(filters()),
        node_states: [(NODE, NodeState::Draining)].into(),
        drains: [(
            NODE,
            DrainStart {
                at: TimestampMs(400),
                replicas: 300,
            },
        )]
        .into(),
        moves: [(SHARD, started)].into(),
        splits: [(SHARD, split)].into(),
        next_merge_id: MergeId(305),
        merges: [(SHARD, merge)].into(),
        last_split_at: TimestampMs(402),
        overfull_split_at: TimestampMs(403),
        merge_cancelled_at: TimestampMs(404),
        recoveries: [(SHARD, recovery)].into(),
        events: [event].into(),
    }
}

fn events() -> Vec<ClusterEventKind> {
    let (node_id, shard_id, move_id) = (NODE, SHARD, MoveId(8));
    let (new_shard_id, absorbed_shard_id) = (NEW_SHARD, NEW_SHARD);
    let reason = MoveReason::Requested;
    vec![
        ClusterEventKind::ClusterCreated,
        ClusterEventKind::NodeJoined { node_id },
        ClusterEventKind::LedgerEntryListed {
            entry: ledger_entry(),
        },
        ClusterEventKind::LedgerListed { count: 300 },
        ClusterEventKind::LedgerApplied,
        ClusterEventKind::LedgerFilesRewritten,
        ClusterEventKind::LedgerMissing,
        ClusterEventKind::LedgerOmitted,
        ClusterEventKind::NodeDamaged {
            node_id,
            damage: "torn".to_owned(),
        },
        ClusterEventKind::HistoryRewound {
            node_id,
            lost: vec![NodeId(44)],
        },
        ClusterEventKind::NodeStateChanged {
            node_id,
            from: NodeState::Draining,
            to: NodeState::Active,
            forced: true,
        },
        ClusterEventKind::NodeRemoved { node_id },
        ClusterEventKind::MoveStarted {
            move_id,
            shard_id,
            to: Some(NodeId(9)),
            from: Some(NodeId(10)),
            reason,
        },
        ClusterEventKind::MoveFinished {
            move_id,
            shard_id,
            reason,
        },
        ClusterEventKind::MoveCancelled {
            move_id,
            shard_id,
            reason,
        },
        ClusterEventKind::SplitStarted {
            shard_id,
            new_shard_id,
            slot: Slot(300),
            reason: SplitReason::Load,
        },
        ClusterEventKind::SplitFinished {
            shard_id,
            new_shard_id,
        },
        ClusterEventKind::MergeStarted {
            shard_id,
            absorbed_shard_id,
            reason: MergeReason::Small,
        },
        ClusterEventKind::MergeFinished {
            shard_id,
            absorbed_shard_id,
        },
        ClusterEventKind::MergeCancelled {
            shard_id,
            absorbed_shard_id,
        },
        ClusterEventKind::UpgradeFinalized {
            to: ClusterVersion(2),
        },
        ClusterEventKind::PromotionRequested { mode: None },
        ClusterEventKind::Promoted { is_lossless: true },
        ClusterEventKind::DemotionStarted,
        ClusterEventKind::DemotionCancelled { forced: true },
        ClusterEventKind::Replaced {
            cluster_id: "c2".to_owned(),
        },
        ClusterEventKind::ClusterSettingsChanged,
        ClusterEventKind::JoinTokenRotated,
        ClusterEventKind::StoreContested,
        ClusterEventKind::StoresTaken,
        ClusterEventKind::NodeUnreachable { node_id: NodeId(7) },
        ClusterEventKind::NodeReachable { node_id: NodeId(7) },
        ClusterEventKind::CanaryChanged {
            node_id: Some(node_id),
        },
        ClusterEventKind::RecoveryStarted {
            shard_id,
            from: replica(300),
            to: ReplicaId(301),
            last: POSITION,
            lost: vec![NodeId(9)],
        },
        ClusterEventKind::RecoveryFinished {
            shard_id,
            replica_id: ReplicaId(300),
        },
    ]
}

pub fn filters() -> FiltersRecord {
    FiltersRecord {
        version: 303,
        list: "hi".into(),
    }
}
