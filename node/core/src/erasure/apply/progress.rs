//! Records how far erasures are: requested, hidden from all answers, or finished on all disks.
//!
//! A requested erasure has a job. A hidden one is in a queue, by a *number* that only grows. One rewrite of
//! the files then finishes all erasures through a number.
//!
//! Invariant: an erasure that is not finished has a job, or a key in that queue.

use crate::apply::{Apply, ApplyContext};
use crate::command::{ChangeErasure, ErasureChange};
use crate::error::CommandError;
use crate::ids::{MessageId, TimestampMs, UserId};
use crate::jobs::{Due, Job, Priority};
use crate::keys::{Key, SlotKeys};
use crate::records::{ERASURE_SLOT, ErasureProgress, ErasureRecord, FileRewrite};
use crate::view::View;

/// The maximum number of erasures that one command finishes.
const FINISHED_MAX: usize = 256;

const KEYS: SlotKeys = SlotKeys(ERASURE_SLOT);

fn job_key(user: &UserId, at: TimestampMs) -> Key<()> {
    let priority = Priority::Erasure;
    KEYS.job(Due { priority, at }, &Job::Erase(user.clone()))
}

/// The erasure of a user whose data is still being hidden.
fn running(view: &impl View, user: &UserId) -> Option<ErasureProgress> {
    let latest = KEYS.erasures().get(view, user);
    latest.filter(|erasure| erasure.hidden.is_none())
}

impl Apply for ChangeErasure {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let new = ErasureProgress {
            requested_at: cx.at,
            ..ErasureProgress::default()
        };
        match self.change {
            ErasureChange::Request(user) if running(view, &user).is_some() => {}
            ErasureChange::Request(user) => {
                cx.set_job(view, &job_key(&user, new.requested_at));
                cx.save(view, &KEYS.erasures().key(user), &new);
            }
            ErasureChange::Hide(user) => {
                // The erasure of an operator has no request.
                let mut erasure = running(view, &user).unwrap_or(new);
                let (number, requested_at) = (cx.version(), erasure.requested_at);
                erasure.hidden = Some(number);
                view.delete(&job_key(&user, requested_at));
                cx.save(view, &KEYS.erasures().key(&user), &erasure);
                let queued = KEYS.hidden_erasures().key((number, (requested_at, user)));
                view.put(&queued, b"");
            }
            ErasureChange::RewriteFiles(through) => {
                if KEYS.file_rewrite().get(view).unwrap_or_default().through < through {
                    cx.save(view, &KEYS.file_rewrite(), &FileRewrite { through });
                    cx.save(view, &KEYS.last_erasure(), &ErasureRecord { at: cx.at });
                }
            }
            ErasureChange::Finish(through) => finish(view, cx, through),
        }
        Ok(())
    }
}

fn finish(view: &mut impl View, cx: &mut ApplyContext<'_>, through: MessageId) {
    let first = KEYS.hidden_erasures().all().ids(view, FINISHED_MAX);
    for queued in first.iter().take_while(|(number, _)| *number <= through) {
        view.delete(&KEYS.hidden_erasures().key(queued));
        let (number, (_, user)) = queued;
        let key = KEYS.erasures().key(user);
        // The user may have a later erasure.
        if let Some(mut erasure) = key.get(view).filter(|of| of.hidden == Some(*number)) {
            erasure.finished_at = Some(cx.at);
            cx.save(view, &key, &erasure);
        }
    }
}
