//! Standbys, promotions and demotions in the admin API. Has no state.
//!
//! A standby is a read-only cluster that replays the log archive of its source. A promotion makes
//! it the primary: without loss after the source's demotion has stopped all writes (a switchover),
//! or at once (a failover). A claim is a file in the archive's store that names the one cluster
//! that continues. The first claim wins, which keeps two clusters from accepting writes.

use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_clock::now;
use carillon_control::map::{
    Claims, Demotion, DemotionStep, FoundClaim, MetaState, Promotion, PromotionMode, RecordClaim,
    Standby, StandbyStep,
};
use carillon_proto::admin as proto;
use carillon_routing::cluster::Cluster;
use tokio::time::timeout;

/// Time for the archive's store to say whether a standby has taken over, before `force` applies.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(15);

/// The mode of a promotion. A failover may lose data, so it is never the default.
pub(super) fn mode_from_proto(mode: proto::PromotionMode) -> PromotionMode {
    match mode {
        proto::PromotionMode::Failover => PromotionMode::Failover,
        proto::PromotionMode::Switchover | proto::PromotionMode::Unspecified => {
            PromotionMode::Switchover
        }
    }
}

/// Rejects a call on a standby or a demoted cluster. Also on a restored one that has yet to apply
/// the ledger: the erasures and bans since its backup.
pub(super) fn check_primary(meta: &MetaState) -> Result<(), Failure> {
    let text = "this cluster is a standby or demoted; run this in the primary cluster";
    if meta.is_read_only() {
        return Err(Failure::new(Reason::PreconditionFailed, text));
    }
    if meta.awaits_ledger() {
        let text = "the restored cluster still applies the ledger; wait until its nodes are ready";
        return Err(Failure::new(Reason::PreconditionFailed, text));
    }
    Ok(())
}

/// The command with which a promoted cluster stops trying to claim the role of its deleted source.
pub(super) fn waive_claim(meta: &MetaState) -> Result<RecordClaim, Failure> {
    if meta.promotion.is_none() {
        let text =
            "this cluster has not taken over from a source; a standby needs a failover first";
        return Err(Failure::new(Reason::PreconditionFailed, text));
    }
    // Record the claim as made, without writing it: no source is left to read it.
    Ok(RecordClaim {
        epoch: meta.role_epoch,
        claim: FoundClaim::OfSource,
        at: now(),
    })
}

/// Waits until a cluster that cancels its demotion has claimed the role of the primary in the archive's
/// store. Returns false if a standby has claimed it first, or if the store does not answer in time.
/// With `force`, the caller first proposes the cancellation, and then calls this. After false
/// it tries to resume without the claim, which the meta group rejects if it knows of a standby's.
pub(super) async fn gets_claim(cluster: &Cluster) -> bool {
    let step = |meta: &MetaState| meta.demotion.clone().map(|demotion| demotion.step);
    let mut changes = cluster.watch_meta();
    let answered = changes.wait_for(|meta| step(meta) != Some(DemotionStep::Cancelling));
    // The step tells the result, also after a timeout.
    let _ = timeout(CLAIM_TIMEOUT, answered).await;
    // `Cancelling` still waits for the store. `Fencing` and `Replaced` follow a standby's claim.
    !matches!(
        step(&cluster.meta()),
        Some(
            DemotionStep::Cancelling | DemotionStep::Fencing { .. } | DemotionStep::Replaced { .. }
        )
    )
}

pub(super) fn standby_to_proto(standby: &Standby) -> proto::Standby {
    let phase = match standby.step {
        StandbyStep::Claiming | StandbyStep::Promoting { .. } => proto::StandbyPhase::Promoting,
        StandbyStep::Restored => proto::StandbyPhase::Restored,
        _ if standby.replayed_through.is_none() => proto::StandbyPhase::Loading,
        _ => proto::StandbyPhase::Replicating,
    };
    let mode = match standby.promotion {
        None => proto::PromotionMode::Unspecified,
        Some(PromotionMode::Switchover) => proto::PromotionMode::Switchover,
        Some(PromotionMode::Failover) => proto::PromotionMode::Failover,
    };
    // Progress is the loaded parts of the base backup per shard of the source. Avoid dividing by 0.
    let shards = standby.position.shards.len().max(1) as u32;
    proto::Standby {
        source_cluster_id: standby.source_cluster_id.clone(),
        replicated_through_ms: standby.replayed_through.map_or(0, |at| at.0),
        phase: phase.into(),
        promotion_mode: mode.into(),
        loaded_percent: match standby.step {
            StandbyStep::Loading { parts, .. } => parts * 100 / shards,
            _ => 0,
        },
    }
}

pub(super) fn promotion_to_proto(promotion: &Promotion, claims: Claims) -> proto::Promotion {
    proto::Promotion {
        source_cluster_id: promotion.source_cluster_id.clone(),
        replicated_through_ms: promotion.replayed_through.0,
        // Only a promotion without loss keeps the source's generation, so that clients keep their
        // data.
        lossless: promotion.history_generation.is_some(),
        claimed: claims.is_source_claimed,
    }
}

pub(super) fn demotion_to_proto(demotion: &Demotion) -> proto::Demotion {
    let (phase, successor) = match &demotion.step {
        DemotionStep::Stopping | DemotionStep::Archiving => (proto::DemotionPhase::Demoting, ""),
        DemotionStep::Demoted => (proto::DemotionPhase::Demoted, ""),
        DemotionStep::Fencing { cluster_id } | DemotionStep::Replaced { cluster_id } => {
            (proto::DemotionPhase::Replaced, cluster_id.as_str())
        }
        DemotionStep::Cancelling | DemotionStep::Resuming => (proto::DemotionPhase::Resuming, ""),
    };
    proto::Demotion {
        phase: phase.into(),
        replaced_by_cluster_id: successor.to_owned(),
    }
}
