//! Stores the entries of the [ledger](crate::ledger) with their changes, until they are uploaded.
//!
//! The ledger lists changes of accounts, such as bans and erasures, outside of the cluster's state. A
//! cluster that is restored from an older backup applies them again.
//!
//! A user's *position* is the time of their last entry. A restore skips the entries through it. The
//! entry waits in a *job*, a key that makes the shard's leader upload it.

use crate::apply::{Apply, ApplyContext};
use crate::command::FinishLedgerEntry;
use crate::error::CommandError;
use crate::ids::UserId;
use crate::keys::{SlotKeys, UserKeys};
use crate::ledger::{LedgerChange, LedgerEntry};
use crate::read::ledger_position;
use crate::records::LedgerPosition;
use crate::version::ClusterVersion;
use crate::view::View;

/// Stores the entry for a change that the command makes.
pub(crate) fn record(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    user: &UserId,
    change: LedgerChange,
) {
    // Replicas of an older release store no entry, and all replicas must store the same.
    if cx.cluster_version() >= ClusterVersion::V2 {
        // A user's entries need increasing times, also if the clock goes back.
        let at = cx.at.max(ledger_position(view, user).later(1));
        let user = user.clone();
        store(view, cx, &LedgerEntry { user, at, change });
    }
}

/// Moves the user's position to an entry, and sets the job that uploads it.
pub(crate) fn store(view: &mut impl View, cx: &mut ApplyContext<'_>, entry: &LedgerEntry) {
    let key = UserKeys::new(&entry.user).ledger_position();
    cx.save(view, &key, &LedgerPosition { at: entry.at });
    cx.set_job(view, &SlotKeys::ledger_job(entry));
}

impl Apply for FinishLedgerEntry {
    fn apply(self, view: &mut impl View, _: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        view.delete(&SlotKeys::ledger_job(&self.entry));
        Ok(())
    }
}
