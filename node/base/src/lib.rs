//! What all parts of a node's server share, apart from its configuration.
//!
//! Only `carillon-config` is below this crate; all other layers of the server may use it. Nothing
//! here knows of shards, sessions or other nodes.
//!
//! Code map:
//! - [`clock`]: the cluster time. [`leader_epoch`]: the order of a shard's leaders.
//!   [`grid`]: timers for periodic work. [`background`]: threads with a low priority.
//! - [`error`]: errors for clients. [`limits`]: the limits of the client contract.
//!   [`pages`]: page sizes and page tokens. [`overload`]: load shedding.
//!   [`recent_errors`]: the log behind `ListRecentErrors`.
//! - [`convert`]: core records as messages of the API.
//!   [`reports`]: reports as messages of the API.
//!   [`concealment`]: system messages for readers who may not see the members.
//! - [`http`](crate::http): binds ports. [`listen`]: accepts connections. [`connections`]: limits
//!   their number. `credit`: limits floods on them. [`cork`]: batches their writes.
//! - [`rpc`]: the handlers of gRPC methods. [`task`]: starts tasks.
//! - [`security`]: certificates, tokens and API keys.
//! - [`disk`]: disk space. [`files`]: the limit of open files. [`memory`]: the memory limit.
//!   [`objects`]: access to object stores. [`damage`]: data that a node must not use.
//! - [`metrics`], their [`history`], [`cpu`], [`trace`], [`stderr`], [`exit`], [`shareable!`].

pub mod background;
pub mod cgroup;
pub mod clock;
pub mod concealment;
pub mod connections;
pub mod console_links;
pub mod convert;
pub mod cork;
pub mod cpu;
mod credit;
pub mod damage;
pub mod disk;
pub mod error;
pub mod exit;
pub mod failing;
pub mod files;
pub mod history;
pub mod http;
pub mod leader_epoch;
pub mod limits;
pub mod listen;
pub mod memory;
pub mod metrics;
pub mod objects;
pub mod overload;
pub mod pages;
pub mod recent_errors;
pub mod reports;
pub mod rpc;
pub mod security;
mod shareable;
pub mod stderr;
pub mod task;
pub mod time_zones;
pub mod trace;

pub use carillon_raft::grid;
