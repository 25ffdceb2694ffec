//! Shards as a whole: splits, merges, and the roles that make a cluster a standby.
//!
//! Shard 1 has the slots 0 to 2047, and splits at slot 1024. Each key begins with its slot, so the
//! command only names the new ranges, and rewrites no record. A later merge has two steps: the
//! right shard stops its writes, and then the left one takes over its slots.
//!
//! A shard's *role* says whether it accepts writes. A shard of a standby replays the log entries of
//! its source instead, with their ids, clocks and times. So it gets the same bytes.
//!
//! # Invariants
//! - A command for a slot that has moved changes nothing, and gets
//!   [`Reply::Moved`](crate::Reply::Moved).
//! - A standby applies each entry of its source once, in the order of that log.
//!
//! # Files
//! - `records.rs`: a shard's role, and what a standby knows about its source.
//! - `commands.rs`: splits, merges, checksums, and the steps of roles.
//! - `apply/`: `resharding` splits and merges, and `shard_roles` changes roles and replays.
//! - `read.rs`: finds the slots that have keys, for scans of a whole shard.

pub(crate) mod apply;
pub(crate) mod commands;
pub(crate) mod read;
pub(crate) mod records;
