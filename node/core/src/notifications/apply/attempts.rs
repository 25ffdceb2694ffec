//! The leader's decisions about pending notifications, and the results of its sends.
//!
//! An *attempt* is one request to a push provider for one device (a *target*). The leader stores it with
//! [`BeginNotifications`] before it sends, and stores the result with [`CompleteNotifications`].
//!
//! A decision may be old: news came meanwhile, or a former leader made it. It then ends nothing, and
//! the leader decides again. Its attempts begin if the rules still allow them, so that a busy
//! conversation is not starved.
//!
//! A *subject* is a conversation or a custom notification, and has one record for each user. An
//! attempt sends an entry (`id.seq`), or without one a `clear`, which removes a shown notification.
//! A target's `settled` is the last entry that it got or did not need. `check_at` is when the
//! leader decides next, and no attempt begins before `retry_at`.
//!
//! Invariants: a target has at most one attempt in flight for a subject; a device that may show a
//! notification is recorded before the notification is sent.

use super::pending::save;
use super::push;
use crate::apply::{Apply, ApplyContext};
use crate::command::{BeginNotifications, CompleteNotifications};
use crate::error::CommandError;
use crate::ids::TimestampMs;
use crate::keys::UserKeys;
use crate::notifications::push::Outcome;
use crate::notifications::{ATTEMPT_MS, NotificationStep, PushReport, TargetStep};
use crate::records::{Attempt, NotificationRecord, TargetProgress};
use crate::reply::ItemsAccepted;
use crate::view::View;

/// The first and the longest delay before a retry, in milliseconds.
const RETRY_MS_MIN: i64 = 1_000;
const RETRY_MS_MAX: i64 = 5 * 60 * 1_000;
/// The longest delay that a provider can ask for, in milliseconds.
const RETRY_AFTER_MS_MAX: i64 = 60 * 60 * 1_000;

impl Apply for BeginNotifications {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<ItemsAccepted, CommandError> {
        let mut accepted = Vec::new();
        for step in &self.steps {
            let end = accepted.len() + step.attempts();
            // Since a split, another shard may have the user.
            let is_here = cx.slots.contains(step.user.slot());
            let key = UserKeys::new(&step.user).notifications().key(&step.subject);
            if is_here && let Some(before) = key.get(view) {
                let record = record_after(view, cx, step, &before, &mut accepted);
                if record != before {
                    save(view, cx, &step.user, &step.subject, record);
                }
            }
            // The reply needs an item for each attempt, also for those of a step that was skipped.
            accepted.resize(end, false);
        }
        Ok(ItemsAccepted { accepted })
    }
}

/// The record after a decision. Appends to `accepted` whether each attempt may be sent.
fn record_after(
    view: &impl View,
    cx: &ApplyContext<'_>,
    step: &NotificationStep,
    before: &NotificationRecord,
    accepted: &mut Vec<bool>,
) -> NotificationRecord {
    let keys = UserKeys::new(&step.user);
    // An attempt needs a decision that is recent, and that the user's present state still allows.
    // The user may have read the conversation or blocked the sender since the leader decided.
    let holds = step.attempts() > 0
        && cx.at < step.at.later(ATTEMPT_MS)
        && crate::notifications::read::pending::holds(view, step, before, cx.at);
    let mut record = before.clone();
    for (device, target_step) in &step.targets {
        let target = match target_step {
            TargetStep::Attempt(registration) if holds => {
                let target = keys.push_targets().get(view, device);
                target.filter(|target| target.registration == *registration)
            }
            _ => None,
        };
        let context = StepContext {
            step,
            is_current: step.version == before.version,
            can_clear: target.map(|target| target.destination.address.can_clear()),
        };
        let mut all = record.targets.iter_mut();
        let progress = all.find(|progress| progress.device == *device);
        let may_send = progress.is_some_and(|progress| context.run(cx, *target_step, progress));
        if matches!(target_step, TargetStep::Attempt(_)) {
            accepted.push(may_send);
        }
    }
    record
}

/// What the state says about a decision for one target.
struct StepContext<'a> {
    step: &'a NotificationStep,
    /// The record has not changed since the leader read it.
    is_current: bool,
    /// Whether the target's transport carries `clear`; none if the rules forbid an attempt.
    can_clear: Option<bool>,
}

impl StepContext<'_> {
    /// Changes the progress of a target. Returns whether the leader may send.
    fn run(&self, cx: &ApplyContext<'_>, step: TargetStep, progress: &mut TargetProgress) -> bool {
        let (id, now) = (self.step.attempt_id(), cx.at);
        if now < progress.retry_at {
            // An attempt is in flight, or the target waits after a failure. But a router repeats a
            // command whose reply was lost, and the same attempt must then be allowed again.
            let is_repeated = progress.attempt.is_some_and(|attempt| attempt.id == id);
            return is_repeated && self.can_clear.is_some();
        }

        // An attempt that is still stored here has timed out without a result.
        if progress.attempt.take().is_some() {
            progress.check_at = Some(now);
        }

        // An old decision may send only an entry after the target's last one, and never a `clear`.
        let may_be_newest = self.is_current || progress.settled < id.seq;
        match (step, self.can_clear) {
            (TargetStep::Attempt(_), Some(can_clear)) if may_be_newest => {
                // Until the result arrives, it is unknown what the device shows. The attempt keeps
                // the former values for a failure.
                progress.attempt = Some(Attempt {
                    id,
                    settled: progress.settled.take(),
                    was_shown: progress.is_shown,
                });
                progress.is_shown |= can_clear && id.seq.is_some();

                // A send must end within this time. Afterwards the attempt counts as timed out.
                progress.retry_at = now.later(ATTEMPT_MS);
                // After an old decision, the news that it missed begin a new delay.
                progress.waits_since = (!self.is_current).then_some(now);
                progress.check_at = progress.waits_since.map(|at| cx.batch.push_due(at));
                return true;
            }
            _ if !self.is_current => {
                // Decide again, but not at once: a busy record would otherwise cause a tight loop.
                let soon = now.later(RETRY_MS_MIN);
                progress.check_at = progress
                    .check_at
                    .map(|at| if at <= now { soon } else { at });
            }
            // The rules forbid the attempt, or the device has another registration now.
            (TargetStep::Attempt(_), _) => back_off(progress, now, 0),
            (TargetStep::Wait(until), _) => progress.check_at = Some(until),
            (TargetStep::Settle(settled), _) => {
                *progress = TargetProgress {
                    settled,
                    is_shown: progress.is_shown && settled.is_some(),
                    ..TargetProgress::new(progress.device.clone())
                };
            }
        }
        false
    }
}

/// Plans the next attempt after a failure.
fn back_off(progress: &mut TargetProgress, now: TimestampMs, retry_after_ms: u32) {
    // The delay doubles with each failure. 16 only keeps the shift from overflowing.
    let delay_ms = (RETRY_MS_MIN << progress.failures.min(16)).min(RETRY_MS_MAX);
    let asked_ms = i64::from(retry_after_ms).min(RETRY_AFTER_MS_MAX);
    progress.failures = progress.failures.saturating_add(1);
    progress.retry_at = now.later(delay_ms.max(asked_ms));
    progress.check_at.get_or_insert(now);
}

impl Apply for CompleteNotifications {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        for report in &self.reports {
            // Since a split, another shard may have the user. It repeats the attempt.
            if cx.slots.contains(report.user.slot()) {
                // False if the device has another registration by now, or none.
                let is_same_target = push::store_result(view, cx, report);
                complete(view, cx, report, is_same_target);
            }
        }
        Ok(())
    }
}

/// Ends the attempt that a report names, if it is still the target's current one.
fn complete(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    report: &PushReport,
    is_same_target: bool,
) {
    let Some((subject, id)) = &report.attempt else {
        return;
    };
    let stored = UserKeys::new(&report.user)
        .notifications()
        .get(view, subject);
    let Some(mut record) = stored else {
        return;
    };
    let mut all = record.targets.iter_mut();
    let Some(progress) = all.find(|progress| progress.device == report.device) else {
        return;
    };
    let Some(attempt) = progress.attempt.take_if(|attempt| attempt.id == *id) else {
        return;
    };

    let result = &report.result;
    // Without a response (status 0), the provider may have accepted the notification. Only a
    // certain failure restores what the device showed before.
    let is_uncertain = matches!(result.outcome, Outcome::Unavailable { .. }) && result.status == 0;
    if result.outcome != Outcome::Accepted && !is_uncertain {
        (progress.settled, progress.is_shown) = (attempt.settled, attempt.was_shown);
    }

    match result.outcome {
        Outcome::Unavailable { retry_after_ms } => back_off(progress, cx.at, retry_after_ms),
        // The device's new token may work.
        Outcome::Rejected | Outcome::Untrusted | Outcome::Unregistered { .. }
            if !is_same_target =>
        {
            back_off(progress, cx.at, 0);
        }
        Outcome::Accepted
        | Outcome::Rejected
        | Outcome::Untrusted
        | Outcome::Unregistered { .. } => {
            // A final rejection settles the entry, too, because a retry would fail again.
            progress.settled = id.seq;
            progress.is_shown &= id.seq.is_some();
            (progress.retry_at, progress.failures) = (TimestampMs(0), 0);
        }
    }
    save(view, cx, &report.user, subject, record);
}
