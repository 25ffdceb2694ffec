//! The operator: clients chat on a cluster in three zones while it is created, scaled, upgraded,
//! disrupted and repaired. Each test has its own namespace and cluster. A test that disrupts shared
//! Kubernetes nodes runs alone; `carillon_e2e::turn` has the order.

#![expect(clippy::too_many_lines, reason = "a scenario reads from top to bottom")]

mod backups;
mod baseline;
mod command;
mod connections;
mod create;
mod disks;
mod failures;
mod harmless;
mod invalid;
mod maintenance;
mod many_members;
mod memory;
mod moves;
mod neighbours;
mod problems;
mod progress;
mod retain;
mod rolling_update;
mod routes;
mod scale;
mod standby;
