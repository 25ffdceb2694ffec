//! Tests of whole Carillon clusters: real node processes, real gRPC, real faults.
//!
//! * [`history`]: what clients saw. * [`checker`]: checks that the guarantees hold.
//! * [`harness`]: starts a cluster and injects faults. * [`rpc`]: the raw protocol.
//! * [`access`]: plaintext, or TLS and an API key. * [`load`]: concurrent clients that record.
//! * [`verify`]: the final scans and the check. * [`sends`]: latencies of acknowledgements.
//! * [`scenario`]: a test with a cluster, a load and a time limit.
//! * [`session`]: a `Connect` stream for protocol tests. * [`timeline`]: reads every entry.
//! * [`times`]: checks schedules, expiries and dates against the clock of the test.
//! * [`push`]: fake providers of notifications. * [`crowd`]: many idle devices that watch users.
//!
//! The load uses the generated protocol and not the SDK, so that tests check the protocol itself.

pub mod access;
pub mod bucket;
pub mod checker;
pub mod crowd;
pub mod harness;
pub mod history;
pub mod load;
pub mod push;
pub mod rpc;
pub mod scenario;
pub mod sends;
pub mod session;
pub mod timeline;
pub mod times;
pub mod verify;
mod wait;

pub use wait::eventually;
