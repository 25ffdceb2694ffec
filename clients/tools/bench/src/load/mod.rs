//! The load generator of `carillon bench`: connections and their frames, messages at scheduled
//! times, and their latencies.

pub mod dialer;
pub mod fleet;
pub mod frames;
mod json;
pub mod link;
pub mod meter;
mod nats;
pub mod pacer;
mod websocket;
pub mod wire;
