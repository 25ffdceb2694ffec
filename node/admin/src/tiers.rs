//! Admin calls for tiers: show their sizes, offload a conversation, and abandon a lost segment.
//!
//! The hot tier is the state on the nodes' disks. To offload is to move old messages to the cold
//! tier, an object store. A segment is a file there, with ranges of messages of several
//! conversations. A shard is a range of slots, the hash values of ids.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_cold::{ColdTier, worker};
use carillon_core::ConversationId;
use carillon_core::tiers::SegmentId;
use carillon_proto::admin::{
    AbandonSegmentRequest, AbandonSegmentResponse, GetTiersRequest, GetTiersResponse, LostRange,
    OffloadConversationRequest, OffloadConversationResponse, ShardTiers,
};
use carillon_routing::query;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::Instant;
use tonic::Status;

use crate::AdminService;
use crate::cluster_role::check_primary;
use crate::errors::check_cluster_exists;

/// Timeout for the sizes of all shards. It also limits each query of `abandon_segment`.
pub(super) const COUNT_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for offloading one conversation.
const OFFLOAD_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum number of ranges of a lost segment that are handled at the same time.
const RANGES_CONCURRENT_MAX: usize = 16;
/// Maximum number of lost ranges in a response.
const RANGES_LISTED_MAX: usize = 1_000;

impl AdminService {
    /// The sizes of each shard in the hot and cold tier.
    pub(super) async fn get_tiers(&self, _: GetTiersRequest) -> Result<GetTiersResponse, Status> {
        let statuses = self.list_shards(Default::default()).await?.shards;
        // By first slot.
        let mut shards: BTreeMap<u32, ShardTiers> = BTreeMap::new();
        // Shard 0 is the meta group, which has no messages.
        for shard in statuses.iter().filter(|shard| shard.shard_id != 0) {
            let mut replicas = shard.replicas.iter();
            let leader = replicas.find(|replica| replica.node_id == shard.leader_node_id);
            let tiers = ShardTiers {
                shard_id: shard.shard_id,
                hot_bytes: leader.map_or(0, |leader| leader.state_bytes),
                ..ShardTiers::default()
            };
            shards.insert(shard.slot_first, tiers);
        }

        check_cluster_exists(&self.context.cluster.meta())?;
        let deadline = Instant::now() + COUNT_TIMEOUT;
        // `None` asks only for the sizes, without the ranges of a segment.
        for (first_slot, cold) in worker::shards(&self.context.router, None, deadline).await? {
            // A shard that was just split or merged counts for the shard that has its slots here.
            let shard = shards.range_mut(..=u32::from(first_slot.0)).next_back();
            if let Some((_, shard)) = shard {
                shard.cold_messages += cold.messages;
                shard.cold_bytes += cold.bytes;
                shard.segments += cold.segments.len() as u32;
            }
        }
        Ok(GetTiersResponse {
            configured: self.context.cold.is_some(),
            shards: shards.into_values().collect(),
        })
    }

    /// The cold tier, if there is one.
    pub(super) fn cold_tier(&self) -> Result<&Arc<ColdTier>, Failure> {
        let message = "no cold tier is configured: set cold.store on all nodes";
        let cold = self.context.cold.as_ref();
        cold.ok_or_else(|| Failure::new(Reason::ColdTierNotConfigured, message))
    }

    /// Offloads the old messages of a conversation. Returns their number.
    pub(super) async fn offload_conversation(
        &self,
        request: OffloadConversationRequest,
    ) -> Result<OffloadConversationResponse, Status> {
        let conversation_id = request.conversation_id;
        let conversation = ConversationId::copied(&conversation_id).map_err(Failure::from)?;
        self.cold_tier()?;
        check_cluster_exists(&self.context.cluster.meta())?;
        check_primary(&self.context.cluster.meta())?;

        let router = &self.context.router;
        let deadline = Instant::now() + OFFLOAD_TIMEOUT;
        let answer = router
            .query(query::Offload { conversation }, deadline)
            .await;
        // The outer error is that of the routing, and the inner one is the shard's rejection.
        let messages = answer.map_err(Failure::from)?.map_err(Failure::from)?;
        Ok(OffloadConversationResponse { messages })
    }

    /// Loads all ranges of a segment back into the state, and the lost ones as deleted messages.
    /// Then no shard refers to the segment.
    /// A dry run only reads the ranges, and counts the lost messages. After an error, the ranges
    /// that were already loaded stay so.
    pub(super) async fn abandon_segment(
        &self,
        request: AbandonSegmentRequest,
    ) -> Result<AbandonSegmentResponse, Status> {
        let segment = SegmentId::parse(&request.segment).ok_or_else(|| {
            let text =
                "the name of a segment has 32 hexadecimal digits; see `carillon admin status`";
            Failure::new(Reason::InvalidName, text)
        })?;
        self.cold_tier()?;
        check_cluster_exists(&self.context.cluster.meta())?;
        check_primary(&self.context.cluster.meta())?;

        let router = &self.context.router;
        let shards = worker::shards(router, Some(segment), Instant::now() + COUNT_TIMEOUT).await?;
        let ranges: Vec<_> = shards
            .into_iter()
            .flat_map(|(_, shard)| shard.ranges)
            .collect();
        let handled = stream::iter(ranges).map(async |range| {
            let query = query::Rehydrate {
                conversation: range.conversation.clone(),
                last: range.last,
                abandon_if_lost: true,
                dry_run: request.dry_run,
            };
            let lost = router
                .query(query, Instant::now() + COUNT_TIMEOUT)
                .await??;
            Ok::<_, Failure>((range, lost))
        });
        let mut handled = std::pin::pin!(handled.buffered(RANGES_CONCURRENT_MAX));

        let mut response = AbandonSegmentResponse::default();
        while let Some((range, messages)) = handled.try_next().await? {
            response.messages += messages;
            // `messages` counts the lost ones. The total is exact, also if the list is cut.
            if messages > 0 && response.ranges.len() < RANGES_LISTED_MAX {
                response.ranges.push(LostRange {
                    conversation_id: range.conversation.to_string(),
                    first_seq: range.first.0,
                    last_seq: range.last.0,
                });
            }
        }
        Ok(response)
    }
}
