//! How a background worker reaches the shards of its node.
//!
//! A worker is in the crate of its subject: `cold`, `search`, `push` or `webhooks`. These crates do
//! not use `carillon-shard`. A worker reads a [`LocalReplica`], learns of changes as a
//! [`ShardObserver`] or from [`ShardJobs`], and sends its commands through the router. Work that
//! reads all stored data is a [`Pass`].

mod due;
mod observer;
mod passes;
mod replica;

pub use crate::due::{Claim, ShardJobs};
pub use crate::observer::ShardObserver;
pub use crate::passes::{Pass, PassStatus, Passes, Step};
pub use crate::replica::{LocalReplica, LocalReplicas, read_state};
