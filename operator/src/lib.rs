//! The Kubernetes operator of Carillon. It makes the objects of each `ImCluster` match its
//! spec.
//!
//! One reconciliation ([`reconcile`]) consists of these steps: observe ([`observe`], [`cluster`]) →
//! resolve ([`resolve`]) → plan ([`carillon_operator_plan`]) → build ([`build`]) → apply
//! ([`apply`]) → status ([`status`]). [`controller`] runs it when [`queue`] says that it is due,
//! while this operator holds the [`lease`]. [`backups`] runs the other two resources.
//!
//! Architecture invariants:
//! * The plan, [`rotation`], [`ca`], [`build`], [`observe`], [`ownership`], [`resolve`], [`status`],
//!   [`scaling`], [`object_versions`] and [`queue`] are pure: they use no client.
//! * The operator changes and uses only objects that belong to the ImCluster.
//! * No essential state is in memory only. After a restart, the operator continues from what it
//!   observes.
//! * Carillon serves clients and repairs its shards without the operator. The operator provides
//!   Pods and settings.

pub mod apply;
mod apply_cache;
pub mod backups;
pub mod build;
pub mod ca;
pub mod caches;
pub mod cluster;
mod cluster_role;
mod conditions;
pub mod controller;
pub mod discovery;
pub mod events;
mod http_server;
pub mod lease;
pub mod maintenance;
pub mod object_versions;
pub mod observe;
pub mod ownership;
pub mod placement;
pub mod preflight;
pub mod preview;
pub mod problems;
pub mod process;
pub mod queue;
pub mod reconcile;
pub mod references;
pub mod releases;
pub mod resolve;
pub mod revisions;
pub mod rotation;
pub mod scaling;
pub mod secrets;
pub mod shards;
mod size_limits;
pub mod specs;
pub mod status;
pub mod telemetry;
pub mod tls;
mod watches;
mod work_queue;
mod zones;
