//! The load generator of `carillon bench`: many users on few connections, messages at scheduled
//! times, and their latencies.

pub mod fleet;
mod frames;
pub mod meter;
pub mod pacer;
mod wire;
