//! Erasure: finds and removes what a user has left outside of their own records.
//!
//! Ann's account is erased. Her own records follow the `erase` rule of their row in
//! [`crate::keys`]. But she has also sent messages, written a group's announcement, and invited
//! Bob. The [footprint index](footprints) lists these places, and a command removes each find. While the index
//! lacks older data, a scan of all slots finds the same.
//!
//! Invariant: a read no longer finds a text that was erased, so an erasure ends.
//!
//! # Files
//! - [`footprints`]: the kinds of places in the index.
//! - `records.rs`: the progress of erasures, also for backups.
//! - `commands.rs`: erases messages, texts and consent records. The rule for a message is with its
//!   other changes, in the [timeline](crate::timeline).
//! - `apply/`: `text_authors` records who wrote a text outside of a message, and clears it.
//!   `consent_records` removes the user from invitations, requests and blocks. `progress` records the
//!   steps of erasures, and `footprint_index` mends the index.
//! - `read/`: `sent` finds messages, reactions and texts, and `outside_timelines` the rest.
//!   `record_footprints` derives the keys of the index, `footprint_index` reads it, and `progress` reads
//!   the steps.

pub(crate) mod apply;
pub(crate) mod commands;
pub mod footprints;
pub(crate) mod read;
pub(crate) mod records;
