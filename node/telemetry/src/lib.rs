//! What a node reports about itself.
//!
//! - [`metrics`]: the metrics of replication, storage and ports
//! - [`history`]: their recent values, for the console
//! - [`trace`]: the traces of sends
//! - [`failure_streak`]: background work that keeps failing

pub mod failure_streak;
pub mod history;
pub mod metrics;
pub mod trace;
