//! The ids and small values that the chat rules share with Raft, the meta group and the
//! configuration.
//!
//! This crate has no rules, so a change of one compiles none of these again. Add a type here only if
//! a crate below `carillon-core` needs it. The core re-exports all of them, and the crates above it
//! import them from there. Like the core, this crate reads no clock, random number, file or socket.
//!
//! - [`ids`]: newtypes for ids, sequence numbers and epochs.
//! - [`slots`]: hash slots of ids, and slot ranges.
//! - [`tenants`]: the prefixes of ids that keep the customers of an app apart.
//! - [`text`]: texts with a maximum length.
//! - [`version`]: the cluster version, which defines the commands that nodes may write.
//! - [`merge`], [`standby`], [`ledger`], [`filters`]: values that both shards and the meta group store.
//! - [`configured`]: values and limits of the chat that the configuration names.

pub mod configured;
pub mod filters;
pub mod ids;
pub mod ledger;
pub mod merge;
pub mod slots;
pub mod standby;
pub mod tenants;
pub mod text;
pub mod version;

pub use ids::*;
