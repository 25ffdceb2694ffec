//! Advances a restore through its steps with the ledger, and records each step as cluster events.
//!
//! `Listing` finds the entries that the backup lacks, and `Applying` applies them. Then the cluster
//! serves clients, while `Rewriting` removes the erased data from the nodes' files.
//!
//! The ledger holds the changes of accounts, such as erasures and bans, that a restore must not undo.

use crate::map::error::MetaCommandError;
use crate::map::events::ClusterEventKind;
use crate::map::ledger::{FinishLedgerStep, LISTED_ENTRIES_MAX, LedgerStep};
use crate::map::reply::MetaStateUpdated;
use crate::map::state::MetaState;

/// Ends the step that the command names. A late or repeated command names another step than the
/// current one, and changes nothing.
pub(super) fn finish_step(
    state: &mut MetaState,
    command: FinishLedgerStep,
) -> Result<MetaStateUpdated, MetaCommandError> {
    let ledger = state.source_ledger.as_mut();
    let Some(ledger) = ledger.filter(|ledger| ledger.step == command.step) else {
        return Ok(state.updated(false));
    };
    ledger.step = match command.step {
        LedgerStep::Listing if command.count == 0 => LedgerStep::Done,
        LedgerStep::Listing => LedgerStep::Applying,
        LedgerStep::Applying => LedgerStep::Rewriting,
        LedgerStep::Rewriting => LedgerStep::Done,
        LedgerStep::Done | LedgerStep::Omitted => {
            return Ok(state.updated(false));
        }
    };

    let FinishLedgerStep { count, at, .. } = command;
    // The list of events is short, so only the first entries become events. `count` has them all.
    for entry in command.entries.into_iter().take(LISTED_ENTRIES_MAX) {
        state.record(at, ClusterEventKind::LedgerEntryListed { entry });
    }
    let event = match command.step {
        LedgerStep::Listing => ClusterEventKind::LedgerListed { count },
        LedgerStep::Applying => ClusterEventKind::LedgerApplied,
        // Only `Rewriting` remains: the other steps have returned above.
        _ => ClusterEventKind::LedgerFilesRewritten,
    };
    state.record(at, event);
    state.next_epoch();
    Ok(state.updated(true))
}
