//! Commands about standbys, promotions and demotions.
//!
//! A **standby** is a read-only cluster that replays the log archive of its **source**. A
//! **checkpoint** in that archive has a log position for each shard. The standby loads a backup
//! (`Clearing`, `Loading`). Then it alternates between `Staging`, which fetches entries, and
//! `Replaying`, which applies them through its `position`.
//!
//! A **promotion** makes a standby accept writes. For a switchover, a **demotion** first stops the
//! source's writes, and archives a **final checkpoint**. Only one cluster can **claim** that
//! checkpoint, with a file in the archive's store, and continue after it. A failover does not wait
//! for this, and may lose writes.
//!
//! The leader of the meta group does the work of each step, and then proposes the next one. The
//! **role epoch** identifies the current step, so that late commands are rejected. It differs from
//! the map's epoch (`next_epoch`), which rises when nodes must act on the change.

use carillon_types::ids::{Slot, TimestampMs};
use carillon_types::standby::RoleEpoch;

use crate::map::cluster_role::{
    Demotion, DemotionStep, Promotion, PromotionMode, RoleError, SourceCheckpoint, Standby,
    StandbyStep,
};
use crate::map::command::{
    CancelDemotion, Demote, FoundClaim, Promote, RecordClaim, RestoredFrom, UpdateDemotion,
    UpdateStandby,
};
use crate::map::error::MetaCommandError;
use crate::map::events::ClusterEventKind;
use crate::map::ledger::{LedgerStep, SourceLedger};
use crate::map::reply::MetaStateUpdated;
use crate::map::state::MetaState;
use crate::map::versions::ClusterVersion;

type Updated = Result<MetaStateUpdated, MetaCommandError>;

/// The role of a cluster that starts from a backup; `None` if it is a primary at once.
pub(super) fn new_standby(from: &RestoredFrom) -> Option<Standby> {
    // The name of a backup is `CLUSTER/NAME`.
    let source = from.backup.split('/').next().unwrap_or_default();
    let standby = Standby {
        store: from.store.clone(),
        source_cluster_id: source.to_owned(),
        step: StandbyStep::AwaitingBackup {
            after: TimestampMs(0),
        },
        position: SourceCheckpoint::default(),
        replayed_through: None,
        rewound_at: TimestampMs(0),
        promotion: None,
    };
    let Some(replaced) = from.replaces.clone() else {
        return from.is_standby.then_some(standby);
    };
    // A restore that replaces a cluster must not accept writes before it has claimed that cluster's
    // role. So it begins as a standby that replays nothing.
    Some(Standby {
        store: replaced.store,
        source_cluster_id: replaced.cluster_id,
        step: StandbyStep::Restored,
        replayed_through: Some(replaced.restored_through),
        ..standby
    })
}

/// Begins a new role epoch, which makes commands for earlier steps invalid. It follows the time, so that it
/// also grows if the meta group is recovered from an older state.
fn next_role_epoch(state: &mut MetaState, at: TimestampMs) -> RoleEpoch {
    let next = state.role_epoch.0.saturating_add(1);
    state.role_epoch = RoleEpoch(next.max(u64::try_from(at.0).unwrap_or(0)));
    state.role_epoch
}

/// What happens to the boundary between two shards.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Boundary {
    /// A split adds it.
    Added,
    /// A merge removes it.
    Removed,
}

/// Returns an error unless the cluster's role allows this change of the boundary before `slot`. A primary
/// may make any change, and a standby only one that brings its shards closer to those of its source.
pub(super) fn check_boundary_change(
    state: &MetaState,
    slot: Slot,
    change: Boundary,
) -> Result<(), RoleError> {
    let begins = change == Boundary::Added;
    // The slots at which the source's shards begin. A demoted cluster has none, so it may change
    // nothing.
    let wanted = state.standby.as_ref().and_then(Standby::first_slots);
    if !state.is_read_only() || wanted.is_some_and(|wanted| wanted.contains(&slot) == begins) {
        return Ok(());
    }
    Err(RoleError::ShardsFixed)
}

/// Whether a standby may go from its current step to `step`, and to a new position if one is given.
fn may_advance(
    state: &MetaState,
    standby: &Standby,
    step: &StandbyStep,
    position: Option<&SourceCheckpoint>,
) -> bool {
    use StandbyStep::{AwaitingBackup, Claiming, Clearing, Loading, Promoting, Replaying, Staging};
    let is_failover = standby.promotion == Some(PromotionMode::Failover);
    match (&standby.step, step, position) {
        // Only `finish_promotion` and `promote` end these steps.
        (Promoting { .. } | StandbyStep::Restored, ..) => false,
        // Any other step may find that it cannot continue without a new backup.
        (_, AwaitingBackup { .. }, None) => true,
        // The position is that of the backup which the standby will load.
        (AwaitingBackup { .. } | Staging { .. }, Clearing { .. }, Some(_)) => true,
        // Each shard of the backup must fit into one shard of the standby, so merges come first.
        (Clearing { .. }, Loading { .. }, None) => state.fits_source(),
        (Loading { parts, .. }, Loading { parts: now, .. }, None) => parts <= now,
        (Loading { .. }, Replaying, None) => true,
        (Replaying | Staging { .. } | Claiming, Staging { .. }, None) => true,
        (Staging { .. }, Replaying, Some(next)) => {
            // The standby must first merge the shards that its source has merged.
            let merged = standby.position.merged_at(next);
            !state.first_slots().any(|slot| merged.contains(&slot))
        }
        // A promotion is requested, and the standby has reached a final checkpoint.
        (Staging { .. }, Claiming, None) => {
            standby.promotion.is_some() && standby.position.demotion.is_some()
        }
        // A switchover needs a successful claim. A failover continues without it.
        (Claiming, Promoting { is_lossless }, None) => *is_lossless || is_failover,
        // A failover needs only that all shards are at the same checkpoint.
        (AwaitingBackup { .. } | Staging { .. }, Promoting { is_lossless }, None) => {
            is_failover && !is_lossless && standby.replayed_through.is_some()
        }
        _ => false,
    }
}

/// Moves a standby to its next step. A command without a step completes its promotion.
pub(super) fn update_standby(state: &mut MetaState, command: UpdateStandby) -> Updated {
    use StandbyStep::{AwaitingBackup, Claiming, Clearing, Loading, Replaying, Staging};
    let is_current = command.epoch == state.role_epoch;
    let standby = state.standby.clone().filter(|_| is_current);
    let mut standby = standby.ok_or(RoleError::OtherStep)?;
    let Some(step) = command.step else {
        return finish_promotion(state, standby, command.at);
    };
    if !may_advance(state, &standby, &step, command.position.as_ref()) {
        return Err(RoleError::OtherStep.into());
    }

    // `replayed_through` is set while the shards have a consistent state that clients may read.
    let was_readable = standby.replayed_through.is_some();
    match (&standby.step, &step) {
        (_, Clearing { .. }) => {
            standby.replayed_through = None;
            standby.rewound_at = state.rewound_at;
        }
        (Replaying, Staging { .. }) => standby.replayed_through = Some(standby.position.at),
        // Some shards have replayed more than others, so no checkpoint describes them.
        (Replaying, AwaitingBackup { .. }) => standby.replayed_through = None,
        // Another cluster has claimed the checkpoint.
        (Claiming, Staging { .. }) => standby.position.demotion = None,
        _ => {}
    }

    // Progress within `Loading` keeps the epoch, because other parts are being loaded with it.
    if !matches!((&standby.step, &step), (Loading { .. }, Loading { .. })) {
        next_role_epoch(state, command.at);
    }
    // A node must not serve reads from a state that is cleared or mixed, also after a restart.
    if matches!(step, Clearing { .. }) || (was_readable && standby.replayed_through.is_none()) {
        state.next_epoch();
    }

    standby.step = step;
    if let Some(position) = command.position {
        standby.position = position;
    }
    state.standby = Some(standby);
    Ok(state.updated(true))
}

/// Ends the standby, so that the cluster accepts writes.
fn finish_promotion(state: &mut MetaState, standby: Standby, at: TimestampMs) -> Updated {
    let (StandbyStep::Promoting { is_lossless }, Some(replayed_through)) =
        (standby.step, standby.replayed_through)
    else {
        return Err(RoleError::OtherStep.into());
    };
    // `rewound_at` changes with each recovery that may lose data, here since the backup was loaded.
    let is_lossless = is_lossless && standby.rewound_at == state.rewound_at;
    state.standby = None;

    // The ledger of erasures and bans is shared with the source. A standby from before cluster
    // version 2 has not read its id. Its source then uses its own cluster id for the ledger.
    if state.cluster_version >= ClusterVersion::V2 && state.source_ledger.is_none() {
        state.source_ledger = Some(Box::new(SourceLedger {
            id: standby.source_cluster_id.clone(),
            stores: Vec::new(),
            last_object: None,
            is_missing: false,
            step: LedgerStep::Done,
        }));
    }
    state.promotion = Some(Promotion {
        store: standby.store,
        source_cluster_id: standby.source_cluster_id,
        replayed_through,
        // Clients read everything again if the generation changes, so a lossless one keeps it.
        history_generation: is_lossless.then_some(standby.position.history_generation),
        rewound_at: state.rewound_at,
    });
    state.record(at, ClusterEventKind::Promoted { is_lossless });
    next_role_epoch(state, at);
    state.next_epoch();
    Ok(state.updated(true))
}

/// Requests a promotion, or cancels the request if there is no mode.
pub(super) fn promote(state: &mut MetaState, Promote { mode, at }: Promote) -> Updated {
    let Some(standby) = &mut state.standby else {
        // The promotion has finished, so this is a repeated command.
        if mode.is_some() && state.promotion.is_some() {
            return Ok(state.updated(false));
        }
        return Err(RoleError::NotStandby.into());
    };
    let is_promoting = matches!(standby.step, StandbyStep::Promoting { .. });
    // After a claim the source cannot resume, so the promotion must complete.
    if mode.is_none() && (is_promoting || standby.step == StandbyStep::Claiming) {
        return Err(RoleError::AlreadyPromoting.into());
    }
    if is_promoting || standby.promotion == mode {
        return Ok(state.updated(false));
    }

    standby.promotion = mode;
    // A restored cluster has nothing to replay and no final checkpoint, so it is never lossless.
    if standby.step == StandbyStep::Restored {
        standby.step = StandbyStep::Promoting { is_lossless: false };
        next_role_epoch(state, at);
    }
    state.record(at, ClusterEventKind::PromotionRequested { mode });
    state.next_epoch();
    Ok(state.updated(true))
}

pub(super) fn demote(state: &mut MetaState, Demote { at }: Demote) -> Updated {
    if state.is_standby() {
        return Err(RoleError::IsStandby.into());
    }
    match state.demotion.as_ref().map(|demotion| &demotion.step) {
        Some(DemotionStep::Cancelling | DemotionStep::Resuming) => {
            return Err(RoleError::Resuming.into());
        }
        Some(_) => return Ok(state.updated(false)),
        None => {}
    }
    let (id, step) = (next_role_epoch(state, at), DemotionStep::Stopping);
    state.demotion = Some(Demotion { id, step });
    state.record(at, ClusterEventKind::DemotionStarted);
    state.next_epoch();
    Ok(state.updated(true))
}

/// Lets a demoted cluster accept writes again. Usually it first claims its own final checkpoint
/// (`Cancelling`), so that no standby can. `forced` ends that attempt without its result.
/// `standby_deleted` skips it, because the operator says that no standby exists.
pub(super) fn cancel_demotion(state: &mut MetaState, command: CancelDemotion) -> Updated {
    let CancelDemotion {
        forced,
        standby_deleted,
        at,
    } = command;
    let forced = forced || standby_deleted;
    let step = match state.demotion.as_ref().map(|demotion| &demotion.step) {
        // No demotion runs. But after its start, a node of a cluster that has had a standby waits
        // until it has read the claim. The new role epoch ends that wait if the store is
        // unreadable.
        None if forced && !state.is_standby() => {
            state.claims.has_had_standby &= !standby_deleted;
            state.record(at, ClusterEventKind::DemotionCancelled { forced });
            return Ok(set_demotion_step(state, None, at));
        }
        None | Some(DemotionStep::Resuming) => return Ok(state.updated(false)),
        // There is no final checkpoint yet that a standby could claim.
        Some(DemotionStep::Stopping) => DemotionStep::Resuming,
        Some(_) if standby_deleted => DemotionStep::Resuming,
        Some(DemotionStep::Cancelling) if forced => DemotionStep::Resuming,
        Some(DemotionStep::Archiving | DemotionStep::Demoted) => DemotionStep::Cancelling,
        Some(DemotionStep::Cancelling) => return Ok(state.updated(false)),
        Some(DemotionStep::Replaced { cluster_id } | DemotionStep::Fencing { cluster_id }) => {
            let cluster_id = cluster_id.clone();
            return Err(RoleError::Replaced { cluster_id }.into());
        }
    };
    state.claims.has_had_standby &= !standby_deleted;
    state.record(at, ClusterEventKind::DemotionCancelled { forced });
    Ok(set_demotion_step(state, Some(step), at))
}

/// Moves a demotion to its next step. It runs `Stopping`, `Archiving`, `Demoted`, and ends with
/// `Replaced` once a standby has claimed the checkpoint. A cancelled one ends after `Resuming`. A
/// cancellation also ends with `Replaced` if a standby's claim came first.
pub(super) fn update_demotion(state: &mut MetaState, command: UpdateDemotion) -> Updated {
    use DemotionStep::{Archiving, Cancelling, Demoted, Fencing, Replaced, Resuming, Stopping};
    let current = state.demotion.as_ref().map(|demotion| &demotion.step);
    let is_allowed = matches!(
        (current, &command.step),
        (Some(Stopping), Some(Archiving))
            | (Some(Archiving), Some(Demoted))
            | (
                Some(Demoted | Cancelling | Fencing { .. }),
                Some(Replaced { .. })
            )
            | (Some(Cancelling), Some(Resuming))
            | (Some(Resuming), None)
    );
    if !is_allowed || command.epoch != state.role_epoch {
        return Err(RoleError::OtherStep.into());
    }
    Ok(set_demotion_step(state, command.step, command.at))
}

/// Records a file that the leader has found in an archive's store. If it names a successor, that
/// cluster accepts writes already, so this one stops its own (`Fencing`).
pub(super) fn record_claim(state: &mut MetaState, command: RecordClaim) -> Updated {
    let RecordClaim { epoch, claim, at } = command;
    if epoch != state.role_epoch {
        return Err(RoleError::OtherStep.into());
    }
    let known = match claim {
        FoundClaim::Standby => &mut state.claims.has_had_standby,
        FoundClaim::OfSource => &mut state.claims.is_source_claimed,
        FoundClaim::Successor { .. } if state.is_standby() => {
            return Err(RoleError::IsStandby.into());
        }
        FoundClaim::Successor { .. } if state.replaced_by().is_some() => {
            return Ok(state.updated(false));
        }
        FoundClaim::Successor { cluster_id } => {
            let step = DemotionStep::Fencing {
                cluster_id: cluster_id.clone(),
            };
            let id = next_role_epoch(state, at);
            state.demotion = Some(Demotion { id, step });
            state.claims.has_had_standby = true;
            state.record(at, ClusterEventKind::Replaced { cluster_id });
            state.next_epoch();
            return Ok(state.updated(true));
        }
    };
    let is_new = !std::mem::replace(known, true);
    if is_new {
        state.next_epoch();
    }
    Ok(state.updated(is_new))
}

/// Advances the demotion, or ends it.
fn set_demotion_step(
    state: &mut MetaState,
    step: Option<DemotionStep>,
    at: TimestampMs,
) -> MetaStateUpdated {
    let next = state.demotion.take().zip(step);
    state.demotion = next.map(|(Demotion { id, .. }, step)| Demotion { id, step });
    next_role_epoch(state, at);
    state.next_epoch();
    state.updated(true)
}
