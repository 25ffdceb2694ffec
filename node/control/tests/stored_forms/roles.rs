//! Standbys, promotions and demotions.

use carillon_control::map::{
    Demotion, DemotionStep, FoundClaim, Promotion, PromotionMode, RoleError, SourceCheckpoint,
    SourceLink, Standby, StandbyStep,
};
use carillon_types::ids::{ShardId, Slot, SlotRange, TimestampMs};
use carillon_types::standby::{RoleEpoch, SourcePosition};

use crate::stored_forms::fixture::Forms;

pub fn source_checkpoint() -> SourceCheckpoint {
    let shard = SourcePosition {
        shard: ShardId(5),
        slots: SlotRange::ALL,
        index: 301,
    };
    SourceCheckpoint {
        at: TimestampMs(401),
        shards: vec![shard],
        history_generation: "c2-0".to_owned(),
        demotion: Some(RoleEpoch(302)),
        link: None,
    }
}

pub fn standby() -> Standby {
    Standby {
        store: "s3://archive".to_owned(),
        source_cluster_id: "c2".to_owned(),
        step: StandbyStep::Replaying,
        position: source_checkpoint(),
        replayed_through: Some(TimestampMs(402)),
        rewound_at: TimestampMs(403),
        promotion: Some(PromotionMode::Switchover),
    }
}

pub fn promotion() -> Promotion {
    Promotion {
        store: "s3://source".to_owned(),
        source_cluster_id: "c3".to_owned(),
        replayed_through: TimestampMs(404),
        history_generation: Some("c3-0".to_owned()),
        rewound_at: TimestampMs(405),
    }
}

pub fn demotion() -> Demotion {
    Demotion {
        id: RoleEpoch(303),
        step: DemotionStep::Demoted,
    }
}

pub fn add(forms: &mut Forms) {
    let (backup, cluster_id) = (|| "monday".to_owned(), || "c2".to_owned());
    forms.add_variants(&[
        StandbyStep::AwaitingBackup {
            after: TimestampMs(400),
        },
        StandbyStep::Clearing { backup: backup() },
        StandbyStep::Loading {
            backup: backup(),
            parts: 300,
        },
        StandbyStep::Replaying,
        StandbyStep::Staging {
            merged: vec![Slot(300)],
        },
        StandbyStep::Claiming,
        StandbyStep::Promoting { is_lossless: true },
        StandbyStep::Restored,
    ]);
    forms.add_variants(&[PromotionMode::Switchover, PromotionMode::Failover]);
    forms.add_variants(&[
        DemotionStep::Stopping,
        DemotionStep::Archiving,
        DemotionStep::Demoted,
        DemotionStep::Replaced {
            cluster_id: cluster_id(),
        },
        DemotionStep::Cancelling,
        DemotionStep::Resuming,
        DemotionStep::Fencing {
            cluster_id: cluster_id(),
        },
    ]);
    forms.add_variants(&[
        FoundClaim::Standby,
        FoundClaim::OfSource,
        FoundClaim::Successor {
            cluster_id: cluster_id(),
        },
    ]);
    forms.add_variants(&[
        RoleError::NotStandby,
        RoleError::IsStandby,
        RoleError::AlreadyPromoting,
        RoleError::Resuming,
        RoleError::Replaced {
            cluster_id: cluster_id(),
        },
        RoleError::ShardsFixed,
        RoleError::OtherStep,
    ]);
    let link = SourceLink {
        number: 304,
        hash: "77b2".to_owned(),
    };
    forms.add(&SourceCheckpoint {
        link: Some(link),
        ..source_checkpoint()
    });
}
