//! Tells observers of new entries, jobs and leaderships. The workers for webhooks and for
//! notifications are the observers.

use std::sync::Arc;

use carillon_core::notifications::Wakeup;
use carillon_core::reports::ReportId;
use carillon_core::webhooks::{EventId, WebhookPolicy};
use carillon_core::{ConversationId, ShardId, UserId};

/// All observers of a node.
pub type Observers = Arc<[Arc<dyn ShardObserver>]>;

/// A worker that is told of changes in the shards that this node leads. No method may block.
pub trait ShardObserver: Send + Sync {
    /// Which webhook markers a leader must write with its batches; none: not this worker's concern.
    fn webhook_policy(&self) -> Option<WebhookPolicy> {
        None
    }

    /// The delay of notifications, in milliseconds. Leaders write pending notifications only if an
    /// observer has one.
    fn push_delay_ms(&self) -> Option<u32> {
        None
    }

    /// Called when this node starts or stops leading a shard, after all earlier committed entries
    /// have been applied. Called again with true when the worker must read the state again.
    fn on_leadership_change(&self, shard: ShardId, is_leader: bool);

    /// Called for new entries in conversations.
    fn stored(&self, _shard: ShardId, _conversations: &mut dyn Iterator<Item = &ConversationId>) {}

    /// Called for new messages in inboxes.
    fn delivered(&self, _shard: ShardId, _users: &mut dyn Iterator<Item = &UserId>) {}

    /// Called for a new report whose webhook event waits.
    fn reported(&self, _shard: ShardId, _report: ReportId) {}

    /// Called for jobs for notifications that were stored or moved.
    fn on_jobs_set(&self, _shard: ShardId, _wakeups: &[Wakeup]) {}

    /// Called for dead letters that were deleted to make space for newer ones.
    fn on_dead_letters_dropped(&self, _events: &[EventId]) {}
}
