//! Retries: a command takes effect once, although a router or a client repeats it.
//!
//! Ann renames a group, and the reply is lost between two nodes. The router sends the command again
//! with the same *number*, and the slot skips it. Or the reply never reaches Ann, and her
//! app repeats the call at another node. That makes a new command with a new number, but with the
//! same *idempotency key*. The slot returns the reply that it has stored under that key.
//!
//! Numbers and keys are stored in the slot, so they follow its data through splits, merges and
//! backups. A send needs neither: it has a dedup record in its [timeline](crate::timeline).
//!
//! # Invariants
//! - A resent command is applied only if no earlier attempt was, whatever the clocks show.
//! - A slot deletes the steps of a key only when it rejects that key as expired.
//!
//! # Files
//! - [`numbering`]: the numbers of commands.
//! - [`idempotency`]: the keys of calls.
//! - [`steps`]: which commands of a call a slot stores.
//! - `records.rs`: which keys a slot rejects as expired.
//! - `commands.rs`: the command that closes a key.
//! - `apply/`: `numbered` skips a resent command, and `idempotency` stores and expires steps.

pub(crate) mod apply;
pub(crate) mod commands;
pub mod idempotency;
pub mod numbering;
pub(crate) mod records;
pub mod steps;
