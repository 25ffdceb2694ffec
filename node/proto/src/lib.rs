//! The gRPC contract of Carillon, generated from `proto/`.
//!
//! * [`v1`]: the API for clients and application backends (`carillon.v1`).
//! * [`admin`]: the API for operators (`carillon.admin.v1`).
//! * [`internal`]: the protocol between nodes (`carillon.internal.v1`).
//! * [`client`]: calls over bytes, and the method of each request.
//! * [`json`]: the JSON encoding of their messages.
//! * [`limits`]: the limits of requests and responses.
//! * [`capacity`]: how many streams a node holds, and how long they take to leave it.
//! * [`methods`]: the methods and their properties.
//! * [`policy`]: how each method is audited and limited, and who may call it.
//! * [`requests`]: what the requests of clients have in common.
//! * [`errors`]: the reasons of errors.
//! * [`audit`]: the reason that a caller gives for a call.
//! * [`backoff`]: the wait before a retry.
//! * [`twin!`]: converts between enums whose variants have the same names.

pub mod audit;
pub mod backoff;
pub mod capacity;
pub mod client;
pub mod codec;
mod embedded;
pub mod errors;
pub mod json;
pub mod limits;
mod markdown;
mod message;
pub mod methods;
mod names;
pub mod policy;
pub mod requests;
mod twin;

// The modules mirror the packages, because the generated code contains references between them.
mod carillon {
    pub mod v1 {
        tonic::include_proto!("carillon.v1");
    }
    pub mod admin {
        pub mod v1 {
            tonic::include_proto!("carillon.admin.v1");
        }
    }
    pub mod internal {
        pub mod v1 {
            tonic::include_proto!("carillon.internal.v1");
        }
    }
}

pub use carillon::admin::v1 as admin;
pub use carillon::internal::v1 as internal;
pub use carillon::v1;

/// The file descriptor set of all packages, for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/carillon.bin"));

/// The end of `GetServerInfoResponse.version` in a build without optimization, such as that of the
/// demo. It is build metadata of Semantic Versioning.
pub const UNOPTIMIZED_SUFFIX: &str = "+unoptimized";

/// The file that a node's data directory has once it belongs to a cluster. Supervisors look for it.
pub const PEERS_FILE: &str = "peers";

/// The `ErrorInfo.domain` of every error.
pub const ERROR_DOMAIN: &str = "carillon";

/// The message with which the web port answers a gRPC call.
pub const GRPC_AT_WEB_PORT: &str =
    "this is a web port; use the node's client port, which serves gRPC";

/// The metadata key of each response with the id under which the node logs the call.
pub const REQUEST_ID_METADATA_KEY: &str = "x-request-id";

/// The metadata key that names the calling user of a unary call.
pub const USER_METADATA_KEY: &str = "carillon-user";

/// The metadata key with the history generation to which the positions in a call belong. A cluster
/// with another one rejects the call.
pub const HISTORY_GENERATION_METADATA_KEY: &str = "carillon-history-generation";

/// The metadata key with which all attempts of a change take effect once.
pub const IDEMPOTENCY_KEY_METADATA_KEY: &str = "idempotency-key";
/// The feature of a cluster that accepts [`IDEMPOTENCY_KEY_METADATA_KEY`].
pub const IDEMPOTENCY_KEYS_FEATURE: &str = "idempotency_keys";

/// The metadata key with the name of the person who makes a call. It is used only for records.
pub const ACTOR_METADATA_KEY: &str = "carillon-actor";
/// The Kubernetes operator manages the cluster settings under this name, followed by
/// `NAMESPACE/NAME`.
pub const KUBERNETES_MANAGER_PREFIX: &str = "ImCluster ";
