//! The process of a node: its threads, its disk and its exit.
//!
//! - [`background`]: threads with a low priority
//! - [`task`]: spawns tasks
//! - `shareable`: declares `Send` and `Sync` once
//! - [`disk`]: disk space
//! - [`damage`]: data that a node must not use
//! - [`stderr`]: the output of log lines
//! - [`exit`]: ends the process after a fatal error

pub mod background;
pub mod damage;
pub mod disk;
pub mod exit;
mod shareable;
pub mod stderr;
pub mod task;
