//! The formats of the files in object stores: backups, and the segments of the cold tier.
//!
//! This crate does no I/O.

pub mod backup;
pub mod segment;
