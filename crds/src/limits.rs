//! Bounds of the values in a spec.
//!
//! The CEL rules of the schema and `validate` share them. Their messages repeat the numbers as
//! text, so change those, too.

use std::time::Duration;

/// Maximum length of the name of an ImCluster in bytes. Names derived from it then stay below
/// the 63 bytes of a DNS label.
pub const NAME_BYTES_MAX: u32 = 40;
/// Maximum size of the spec of an ImCluster as JSON, in bytes. The operator keeps it in memory.
pub const SPEC_BYTES_MAX: usize = 64 << 10;
/// Maximum number of JSON values in that spec, objects and lists included.
pub const SPEC_VALUES_MAX: usize = 2_000;
/// Maximum number of nodes of a cluster.
pub const NODES_MAX: u32 = 100;
/// Maximum number of shards.
pub const SHARDS_MAX: u32 = 4_095;
/// Maximum of `spec.shardsPerNode`. With the most nodes, it leaves most shard IDs for other splits.
pub const SHARDS_PER_NODE_MAX: u32 = 16;
/// Maximum number of replicas of a shard.
pub const REPLICATION_FACTOR_MAX: u32 = 7;
/// Bounds of `failureReplacement.after`.
pub const REPLACEMENT_AFTER_MIN: Duration = Duration::from_secs(30);
pub const REPLACEMENT_AFTER_MAX: Duration = Duration::from_secs(168 * 3600);
/// Maximum number of entries in `status.images`.
pub const IMAGES_MAX: usize = 16;
/// Maximum of `updateStrategy.finalizeAfter`, as in the cluster settings.
pub const FINALIZE_AFTER_MAX: Duration = Duration::from_secs(28 * 24 * 3600);
/// Minimum of `updateStrategy.progressDeadline`. Even a small node needs some seconds to start.
pub const PROGRESS_DEADLINE_MIN: Duration = Duration::from_secs(10);
/// Maximum of `tls.rotation.overlap`.
pub const OVERLAP_MAX: Duration = Duration::from_secs(720 * 3600);
/// Bounds of `console.sessionTtl`.
pub const SESSION_TTL_MIN: Duration = Duration::from_secs(1);
pub const SESSION_TTL_MAX: Duration = Duration::from_secs(24 * 3600);
/// Maximum of `media.maxUploadSize`: the S3 limit for one upload request and one copy request.
pub const UPLOAD_BYTES_MAX: u64 = 5 << 30;
/// Bounds of `media.urlTtl`. S3 rejects URLs that are signed for longer.
pub const URL_TTL_MIN: Duration = Duration::from_secs(1);
pub const URL_TTL_MAX: Duration = Duration::from_secs(168 * 3600);

/// Minimum of `cold.offloadAfter`: clients may retry a send for this time.
pub const OFFLOAD_AFTER_MIN: Duration = Duration::from_secs(24 * 3600);
/// Minimum of `spec.backups.logArchive.interval`.
pub const ARCHIVE_INTERVAL_MIN: Duration = Duration::from_secs(1);
