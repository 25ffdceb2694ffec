//! The process of a node: its tasks, its disk and its exit.
//!
//! - [`task`]: spawns tasks
//! - `shareable`: checks an explicit `Send` and `Sync`
//! - [`disk`]: disk space
//! - [`damage`]: data that a node must not use
//! - [`stderr`]: the output of log lines
//! - [`exit`]: ends the process, after a stop or a fatal error

pub mod damage;
pub mod disk;
pub mod exit;
mod shareable;
pub mod stderr;
pub mod task;
