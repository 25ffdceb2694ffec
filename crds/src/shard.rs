//! `ImShard`: the state of one shard. Only the operator writes it.
//!
//! A shard has a range of *slots*, the hash values of ids. A *member* is the Pod and the volumes of
//! one node. The doc comments of the types become the descriptions in the CRD.

#![expect(clippy::duplicated_attributes, reason = "columns have the same type")]

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::{CustomResource, CustomResourceExt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The shard that this object describes.
#[derive(CustomResource, JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "carillon.dev",
    version = "v1alpha1",
    kind = "ImShard",
    namespaced,
    status = "ImShardStatus",
    derive = "PartialEq",
    shortname = "ims",
    doc = "A shard of an ImCluster. It is read-only: the operator reverts each change. To place shards, use spec.placement of the ImCluster.",
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.cluster",
        description = "Name of the ImCluster."
    ),
    printcolumn(
        name = "Slots",
        type_ = "string",
        json_path = ".status.slots",
        description = "First and last slot."
    ),
    printcolumn(
        name = "Leader",
        type_ = "string",
        json_path = ".status.leader",
        description = "Member that leads the shard."
    ),
    printcolumn(
        name = "Replicas",
        type_ = "string",
        json_path = ".status.summary",
        description = "Members with a replica, and their zones."
    ),
    printcolumn(
        name = "Size",
        type_ = "string",
        json_path = ".status.size",
        description = "Size of one replica."
    ),
    printcolumn(
        name = "State",
        type_ = "string",
        json_path = ".status.state",
        description = "Healthy, or what happens to the shard."
    ),
    printcolumn(
        name = "Leader Zone",
        type_ = "string",
        json_path = ".status.leaderZone",
        priority = 1,
        description = "Zone of the leader."
    )
)]
#[serde(rename_all = "camelCase")]
pub struct ImShardSpec {
    /// Name of the ImCluster.
    pub cluster: String,
    /// ID of the shard, as in 'carillon admin shards'.
    pub shard_id: u32,
}

/// State of the shard, as the operator last observed it.
// No field is optional, so each write of the operator replaces all of them.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ImShardStatus {
    /// Unavailable: no leader with a quorum. UnderReplicated: a replica is missing, unreachable or
    /// behind. Unknown: the cluster does not answer, and the other fields may be outdated.
    pub state: ShardState,
    /// First and last slot, such as 0-1023.
    pub slots: String,
    /// Member that leads the shard; empty if none does.
    pub leader: String,
    /// Zone of that member; empty if it has none.
    pub leader_zone: String,
    /// Replicas, without those that are being added.
    pub replicas: Vec<ShardReplica>,
    /// The replicas on one line.
    pub summary: String,
    /// Size of one replica. It is renewed after a change of more than a tenth and 1Mi.
    pub size: String,
}

/// A replica of a shard.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ShardReplica {
    /// Name of the member.
    pub member: String,
    /// Zone of the member; empty if it has none.
    pub zone: String,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShardState {
    Healthy,
    Moving,
    Splitting,
    Merging,
    OverReplicated,
    UnderReplicated,
    Recovering,
    Unavailable,
    Unknown,
}

/// The definition, without a subresource for the status. So one request writes a whole object.
pub fn definition() -> CustomResourceDefinition {
    let mut crd = ImShard::crd();
    for version in &mut crd.spec.versions {
        version.subresources = None;
    }
    crd
}
