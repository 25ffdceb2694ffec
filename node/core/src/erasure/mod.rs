//! Erasure: finds and removes what a user has left outside of their own records.
//!
//! Ann's account is erased. Her own records follow the `erase` rule of their row in
//! [`crate::keys`]. But she has also sent messages, written a group's announcement, and invited
//! Bob. No index lists these, so the reads here scan for them, and a command removes each find.
//!
//! Invariant: the scan no longer finds a text that was erased, so an erasure ends.
//!
//! # Files
//! - `records.rs`: tells backups of the last erasure.
//! - `commands.rs`: erases messages, texts and consent records. The rule for a message is with its
//!   other changes, in the [timeline](crate::timeline).
//! - `apply/`: `text_authors` records who wrote a text outside of a message, and clears it.
//!   `consent_records` removes the user from invitations, requests and blocks.
//! - `read/`: `sent` finds messages, reactions and texts, and `traces` what is outside of
//!   timelines.

pub(crate) mod apply;
pub(crate) mod commands;
pub(crate) mod read;
pub(crate) mod records;
