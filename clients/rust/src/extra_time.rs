//! The methods that take longer than the usual time limits.
//!
//! `Caller` allows a few seconds for an attempt, and then tries the next node. Without more time,
//! it would cancel a slow method on each node in turn. `path` is the method's gRPC path.

use std::time::Duration;

use bytes::Bytes;
use carillon_proto::client::Rpc as _;
use carillon_proto::{admin, v1};
use prost::Message as _;

/// Returns the time by which a request extends the limits of its call and of each attempt.
pub(crate) fn extra_time(path: &str, request: &Bytes) -> Duration {
    let seconds = match path {
        // A long poll: the node waits `wait_ms` for new entries. It rejects a malformed request at
        // once, so that needs no extra time.
        v1::SyncRequest::PATH => {
            let sync = v1::SyncRequest::decode(request.clone()).unwrap_or_default();
            return Duration::from_millis(sync.wait_ms.into());
        }
        // A node waits up to 12 s for a push provider. With the 5 s of an attempt, 10 s cover that.
        v1::TestPushTargetsRequest::PATH => 10,
        // A leadership transfer waits for the new leader, and the audit log asks all shards.
        admin::TransferLeaderRequest::PATH | admin::ListAuditRecordsRequest::PATH => 10,
        // A forced cancellation first waits for the claim: the file in the object store that
        // decides whether this cluster or its standby continues.
        admin::CancelDemotionRequest::PATH => 25,
        // These ask all nodes, and call the placement solver.
        admin::UpdateClusterSettingsRequest::PATH
        | admin::PlanPlacementRequest::PATH
        | admin::MoveReplicaRequest::PATH => 30,
        // These flush the state of a shard.
        admin::FlushShardRequest::PATH | admin::RecoverShardRequest::PATH => 60,
        // This reads a whole shard. The node limits the time of each step, so this limit is only a day.
        admin::ChecksumShardRequest::PATH => 24 * 60 * 60,
        // These read an object store.
        admin::GetBackupStatusRequest::PATH
        | admin::CreateBackupRequest::PATH
        | admin::ListBackupsRequest::PATH
        | admin::VerifyBackupRequest::PATH
        | admin::RepairSegmentsRequest::PATH => 60,
        // The node copies the conversation, and verifies the copy.
        admin::OffloadConversationRequest::PATH => 120,
        // These delete many files or messages.
        admin::DeleteBackupsRequest::PATH | admin::AbandonSegmentRequest::PATH => 600,
        _ => 0,
    };
    Duration::from_secs(seconds)
}
