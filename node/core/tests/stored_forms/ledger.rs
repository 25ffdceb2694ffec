//! The entries of the ledger, with their commands and their record.

use carillon_core::command::{ApplyLedgerEntry, Command, FinishLedgerEntry};
use carillon_core::ids::TimestampMs;
use carillon_core::ledger::{LedgerChange, LedgerEntry};
use carillon_core::records::LedgerPosition;

use crate::stored_forms::fixture::Forms;
use crate::stored_forms::id;

const AT: TimestampMs = TimestampMs(400);

pub fn entry() -> Box<LedgerEntry> {
    Box::new(LedgerEntry {
        user: id("ann"),
        at: AT,
        change: LedgerChange::Erase,
    })
}

pub fn commands() -> Vec<Command> {
    vec![
        Command::from(ApplyLedgerEntry { entry: entry() }),
        Command::from(FinishLedgerEntry { entry: entry() }),
    ]
}

pub fn add(forms: &mut Forms) {
    forms.add(&LedgerPosition { at: AT });
    forms.add_variants(&[
        LedgerChange::Reactivate,
        LedgerChange::Ban { until: Some(AT) },
        LedgerChange::Delete,
        LedgerChange::SignOut,
        LedgerChange::Erase,
        LedgerChange::RevokeTokens { issued_before: AT },
    ]);
}
