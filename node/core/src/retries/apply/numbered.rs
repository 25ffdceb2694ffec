//! Applies a numbered command, unless its slot has done that before.
//!
//! A router numbers its commands, and sends one again if its reply is lost. The slot stores the last
//! numbers of each router, and skips a command that it has seen.
//!
//! The numbers are in the slot, so they follow its data through splits, merges, snapshots and
//! backups. A rejected command counts, too: its resend must not succeed.

use super::idempotency::apply_step;
use crate::apply::{ApplyContext, Effects, apply};
use crate::command::Numbered;
use crate::keys::SlotKeys;
use crate::reply::Reply;
use crate::retries::numbering::CommandAttempt;
use crate::view::View;

impl Numbered {
    /// The effects of the command in it, or [`Reply::Skipped`].
    pub(crate) fn effects(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Effects {
        let key = SlotKeys(self.attempt.slot).last_commands();
        let mut last = key.get(view).unwrap_or_default();
        if !last.admit(self.attempt, cx.at) {
            return Effects::reply(Reply::Skipped);
        }
        cx.save(view, &key, &last);
        let CommandAttempt { id, slot, step, .. } = self.attempt;
        match step {
            Some(step) => apply_step(view, cx, (slot, id), step, *self.command),
            None => apply(view, cx, *self.command),
        }
    }
}
