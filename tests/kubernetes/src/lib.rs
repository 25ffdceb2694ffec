//! Helpers for tests on a real Kubernetes: the cluster, a namespace for each test, waiting for the
//! state of objects, and faults.
//!
//! [`chat`] has a chat cluster that the operator manages, with clients that chat on it.
//!
//! The tests use the cluster of `KUBECONFIG`. `make e2e` starts one on this machine (`cluster/`),
//! whose nodes these tests may disrupt. On any other cluster, tests that disrupt nodes are skipped.

mod bed;
pub mod chat;
mod client;
mod cluster;
mod measurement;
mod operators;
mod schedule;
mod wait;

pub use bed::{Bed, Fault};
pub use cluster::{Cluster, Namespace};
pub use operators::{restart_operators, while_operators_are_killed};
pub use schedule::{Order, Turn, turn};
pub use wait::{WatchableObject, is_running, until, until_any, until_gone};
