//! The deterministic control of a Carillon cluster: which nodes hold which shards, and what has to
//! change.
//!
//! Like `carillon-core`, this crate reads no clock, random number, file or socket, and its manifest
//! lists no crate that could. It depends on the ids and the codec of `carillon-core`, which
//! does not know this crate.
//!
//! Code map:
//! - [`map`]: the shard map, and the meta group's state machine.
//! - [`placement`]: `solve(problem, previous) -> Solution`, which places replicas and leaders.
//! - [`controller`]: `plan(state, observed) -> Plan`, the next steps of the meta group's leader.
//! - [`streams`]: `Scheduler::plan`, the client streams that a node redirects.

pub mod controller;
pub mod map;
pub mod placement;
pub mod streams;
