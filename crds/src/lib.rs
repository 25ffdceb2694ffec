//! The Kubernetes API of Carillon: the resources of `carillon.dev/v1alpha1`.
//!
//! The Rust types are the source. `cargo run -p carillon-crds --example write_yaml` generates
//! the definitions beside this crate and the references in `docs/` from them. Tests fail if
//! these files are outdated.
//!
//! Invariants:
//! * Every field changes what the operator does. There are no unused fields.
//! * Every rule for users is a CEL rule, so that the API server rejects a violation and says why.
//!   [`validate`] has the same rules in Rust, for objects stored before a rule existed.

pub mod backup;
pub mod cluster;
pub mod duration;
pub mod limits;
pub mod quantity;
pub mod reference;
pub mod schedule;
pub mod shard;
pub mod validate;

pub use backup::{ImBackup, ImBackupSchedule};
pub use cluster::{ImCluster, ImClusterSpec, ImClusterStatus};
pub use shard::ImShard;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::CustomResourceExt;

/// The definitions of all resources.
pub fn definitions() -> [CustomResourceDefinition; 4] {
    [
        ImCluster::crd(),
        ImBackup::crd(),
        ImBackupSchedule::crd(),
        shard::definition(),
    ]
}
