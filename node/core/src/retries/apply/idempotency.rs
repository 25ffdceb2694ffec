//! Stores and expires the steps of calls with [idempotency keys](crate::retries::idempotency).
//!
//! A call may need several commands, its *steps*. The slot stores the reply to each step under the
//! call's key. So a retry of the call does not apply a step twice.
//!
//! The steps are in the slot, so they follow its data through splits, merges, snapshots and backups.
//!
//! A key is *closed* when a node has rejected its call without a command, for example because of a
//! ban. The slot then stores that rejection under `Step::CLOSED`, so that a late attempt cannot
//! succeed after the ban.
//!
//! Invariant: each step has a timer that is due soon after its key expires.

use crate::apply::{Apply, ApplyContext, Effects, apply};
use crate::command::{CloseIdempotencyKey, Command};
use crate::error::CommandError;
use crate::ids::{Slot, TimestampMs};
use crate::jobs::timers::Timer;
use crate::keys::SlotKeys;
use crate::records::ExpiredSteps;
use crate::reply::{MessageChanged, Reply, StepRecord};
use crate::retries::idempotency::{IdempotencyKey, KEY_LIFETIME_MS, Step};
use crate::retries::numbering::CommandId;
use crate::retries::steps::{is_temporary, waits_for_row};
use crate::view::View;

/// The keys of this period share a timer in each slot, in milliseconds.
const TIMER_PERIOD_MS: i64 = 60_000;
/// The maximum number of steps that one command deletes, so that it delays other commands little.
const STEPS_EXPIRED_MAX: usize = 256;

/// Applies the command of a step, unless the slot has answered that step before.
pub(crate) fn apply_step(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    (slot, id): (Slot, CommandId),
    step: Step,
    command: Command,
) -> Effects {
    if let Err(expired) = check(view, cx, slot, step.key) {
        return Effects::reply(Reply::Rejected(expired));
    }
    let stored = |id| SlotKeys(slot).step(Step { id, ..step }).get(view);
    // The step's own reply goes first. A closed key rejects only steps that have none.
    if let Some(earlier) = stored(step.id).or_else(|| stored(Step::CLOSED)) {
        return Effects::reply(earlier.reply);
    }

    // A temporary rejection has a cause that the caller removes before it repeats the command. An
    // example is a conversation whose row has not reached the user's shard. If that reply were
    // stored, the repetition would get it again.
    let waits_for_row = waits_for_row(&command);
    let effects = apply(view, cx, command);
    if !is_temporary(&effects.reply, waits_for_row) {
        store(view, cx, slot, step, later_reply(&effects.reply, id));
    }
    effects
}

/// The reply to the later attempts of a step. `first` is the command that has applied it.
fn later_reply(reply: &Reply, first: CommandId) -> Reply {
    match reply {
        // Otherwise each attempt would send a webhook event.
        Reply::MessageChanged(changed) => Reply::MessageChanged(MessageChanged {
            is_changed: false,
            ..*changed
        }),
        Reply::Done
        | Reply::Rejected(_)
        | Reply::JoinRequested
        | Reply::ItemsAccepted(_)
        | Reply::MessagesHidden(_)
        | Reply::PushTargetSet(_)
        | Reply::TokenClaimed(_)
        | Reply::RelationChanged(_)
        | Reply::Scheduled(None) => reply.clone(),
        // The others may have texts of users, so the replicas keep them only in memory.
        _ => Reply::Rejected(CommandError::AlreadyApplied { first: Some(first) }),
    }
}

impl Apply for CloseIdempotencyKey {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let CloseIdempotencyKey { slot, key } = self;
        check(view, cx, slot, key)?;
        // A call that has taken effect must not be reported as rejected. A stored `AlreadyApplied`
        // stands for a success: see `later_reply`.
        let applied = SlotKeys(slot)
            .steps_of(key)
            .find(view, |entry| match entry.record().reply {
                Reply::Rejected(CommandError::AlreadyApplied { .. }) => Some(()),
                Reply::Rejected(_) => None,
                _ => Some(()),
            });
        if applied.is_some() {
            return Err(CommandError::AlreadyApplied { first: None });
        }
        let (id, reply) = (Step::CLOSED, Reply::Rejected(CommandError::AlreadyRejected));
        store(view, cx, slot, Step { key, id }, reply);
        Ok(())
    }
}

/// Rejects an expired key. It stays expired once its steps may be deleted, also if the leader's
/// clock goes back.
fn check(
    view: &impl View,
    cx: &ApplyContext<'_>,
    slot: Slot,
    key: IdempotencyKey,
) -> Result<(), CommandError> {
    let expired = SlotKeys(slot).expired_steps().get(view);
    // `expired.through` is the time of the last key whose steps were deleted. If it is at or after
    // this key's time, this key's steps may be gone. A value beyond all valid keys is from a clock
    // that was far ahead. It is ignored, or the slot would reject all keys until then.
    let valid = key.at..=cx.at.later(KEY_LIFETIME_MS);
    if !key.is_valid_at(cx.at) || expired.is_some_and(|expired| valid.contains(&expired.through)) {
        return Err(CommandError::IdempotencyKeyExpired { now: cx.at });
    }
    Ok(())
}

/// Stores a step, and sets the timer at the end of the period in which its key expires.
fn store(view: &mut impl View, cx: &mut ApplyContext<'_>, slot: Slot, step: Step, reply: Reply) {
    cx.save(view, &SlotKeys(slot).step(step), &StepRecord { reply });
    let period = step.key.at.later(KEY_LIFETIME_MS).0 / TIMER_PERIOD_MS;
    let at = TimestampMs(period * TIMER_PERIOD_MS).later(TIMER_PERIOD_MS);
    cx.set_job(view, &Timer::ExpireSteps(slot).key(at));
}

/// Deletes the steps whose keys had expired at the timer's time `at`.
pub(crate) fn expire(view: &mut impl View, cx: &mut ApplyContext<'_>, slot: Slot, at: TimestampMs) {
    let keys = SlotKeys(slot);
    let (first, end) = (TimestampMs(0), at.later(-KEY_LIFETIME_MS));
    // Steps are ordered by the key's time, its hash and the step's id. The range excludes `end`.
    let expired = keys.steps().range((first, (0, 0)), (end, (0, 0)));
    let expired = expired.ids(view, STEPS_EXPIRED_MAX);
    for id in &expired {
        view.delete(&keys.steps().key(id));
    }
    if let Some(&(through, _)) = expired.last() {
        cx.save(view, &keys.expired_steps(), &ExpiredSteps { through });
    }
    view.delete(&Timer::ExpireSteps(slot).key(at));
    // More steps may have expired, so continue at once.
    if expired.len() == STEPS_EXPIRED_MAX {
        cx.set_job(view, &Timer::ExpireSteps(slot).key(cx.at));
    }
}
