//! A Carillon node: composes the crates of the node into one program.
//!
//! - [`node`] creates the components, starts and stops them, starts and deletes replicas, and serves
//!   clients, operators, metrics and probes.
//! - [`drain`] and [`probe`] are commands for the node that runs on the same machine.
//!   [`stdout`] prints their output.
//! - [`permissions`] keeps the data from other accounts. `socket` has the local sockets.
//! - [`os_limits`] raises and checks the limits of the operating system. `cgroup`, `cpu`, `files` and
//!   `memory` read them, and what the process uses.
//!
//! Only the program `carillon-node` uses this crate. No other crate of the node may depend on it.

mod cgroup;
mod cpu;
pub mod drain;
mod files;
mod memory;
pub mod node;
pub mod os_limits;
pub mod permissions;
pub mod probe;
mod socket;
pub mod stdout;
