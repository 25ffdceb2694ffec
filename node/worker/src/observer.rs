//! Tells the worker for webhooks of new entries and leaderships.

use carillon_core::moderation::reports::ReportId;
use carillon_core::webhooks::{EventId, WebhookPolicy};
use carillon_core::{ConversationId, ShardId, UserId};

/// A worker that is told of changes in the shards that this node leads. No method may block.
pub trait ShardObserver: Send + Sync {
    /// Which webhook markers a leader must write with its batches.
    fn webhook_policy(&self) -> WebhookPolicy;

    /// Called when this node starts or stops leading a shard, after all earlier committed entries
    /// have been applied. Called again with true when the worker must read the state again.
    fn on_leadership_change(&self, shard: ShardId, is_leader: bool);

    /// Called for new entries in conversations.
    fn stored(&self, shard: ShardId, conversations: &mut dyn Iterator<Item = &ConversationId>);

    /// Called for new messages in inboxes.
    fn delivered(&self, shard: ShardId, users: &mut dyn Iterator<Item = &UserId>);

    /// Called for a new report whose webhook event waits.
    fn reported(&self, shard: ShardId, report: ReportId);

    /// Called for dead letters that were deleted to make space for newer ones.
    fn on_dead_letters_dropped(&self, events: &[EventId]);
}
