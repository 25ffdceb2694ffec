//! The load generator of `carillon bench`: many users on few connections, messages at scheduled
//! times, and their latencies.
//!
//! The generator shares a machine with the nodes that it measures. So it is as lean and as
//! optimised as they are, unlike the code for the command line.

pub mod fleet;
mod frames;
pub mod meter;
pub mod pacer;
mod wire;
