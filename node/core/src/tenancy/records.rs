//! The record of a tenant. A tenant without one has the default of each field.

use carillon_codec::{Decode, Encode};

use crate::erasure::records::ERASURE_SLOT;
use crate::ids::{MessageId, NodeId, Slot, TimestampMs};

/// The slot of all tenants. It is that of all erasures, so that one leader numbers those of users and of
/// tenants.
pub const TENANTS_SLOT: Slot = ERASURE_SLOT;
/// How long a node's number of streams counts, in milliseconds. The node renews it before.
pub const TENANT_STREAMS_TTL_MS: i64 = 3 * 60 * 1_000;
const DAY_MS: i64 = 24 * 60 * 60 * 1_000;

/// The settings, the usage and the pending work of a tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct TenantRecord {
    /// Its own budgets.
    pub budgets: TenantBudgets,
    /// The maximum age of the entries of its conversations, in days; 0: unlimited.
    pub retention_days: u32,
    /// Its users and tenant keys cannot connect or call.
    pub is_suspended: bool,
    /// Its erasure, until its suspension ends.
    pub erasure: Option<TenantErasure>,
    /// Its next step of long work.
    pub walk: Option<TenantWalk>,
    /// What it has written on all days.
    pub total: TenantWrites,
    /// What it has written on the day that ends at `day_ends_at`.
    pub of_day: TenantWrites,
    /// The end of the last UTC day on which a node has reported.
    pub day_ends_at: TimestampMs,
    /// Its streams on each node that has some.
    pub streams: Vec<NodeStreams>,
}

impl TenantRecord {
    /// The end of the UTC day of a time.
    pub fn end_of_day(at: TimestampMs) -> TimestampMs {
        TimestampMs((at.0.div_euclid(DAY_MS) + 1) * DAY_MS)
    }

    /// What the tenant has written on the UTC day of `now`.
    pub fn today(&self, now: TimestampMs) -> TenantWrites {
        if now < self.day_ends_at {
            self.of_day
        } else {
            TenantWrites::default()
        }
    }

    /// The retention that its conversations must get. After an erasure it is the shortest, which removes
    /// the entries that are left, such as system messages.
    pub fn conversation_days(&self) -> u32 {
        self.erasure.map_or(self.retention_days, |_| 1)
    }

    /// Whether an erasure still deletes the tenant's data.
    pub fn is_erasing(&self) -> bool {
        self.erasure.is_some_and(|erasure| erasure.hidden.is_none())
    }
}

/// The limits of all users of a tenant together. `None` leaves the choice to a default, and 0 means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct TenantBudgets {
    /// Streams on each node.
    pub streams_max: Option<u32>,
    /// Messages in a second on each node.
    pub sends_per_s: Option<u32>,
    /// Bytes in a UTC day, in the whole cluster.
    pub stored_bytes_per_day: Option<u64>,
}

impl TenantBudgets {
    /// These budgets, with a default in place of each missing one.
    #[must_use]
    pub fn or(self, defaults: TenantBudgets) -> TenantBudgets {
        TenantBudgets {
            streams_max: self.streams_max.or(defaults.streams_max),
            sends_per_s: self.sends_per_s.or(defaults.sends_per_s),
            stored_bytes_per_day: self.stored_bytes_per_day.or(defaults.stored_bytes_per_day),
        }
    }
}

/// An amount that a tenant has written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct TenantWrites {
    /// The messages.
    pub messages: u64,
    /// The bytes of writes and uploads.
    pub bytes: u64,
}

impl TenantWrites {
    /// Adds another amount.
    pub fn add(&mut self, other: TenantWrites) {
        self.messages = self.messages.saturating_add(other.messages);
        self.bytes = self.bytes.saturating_add(other.bytes);
    }
}

/// The streams of a tenant on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct NodeStreams {
    /// The node.
    pub node: NodeId,
    /// Their number.
    pub count: u32,
    /// When the number stops counting, because the node may be gone.
    pub expires_at: TimestampMs,
}

/// How far the erasure of a tenant is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct TenantErasure {
    /// When it was requested.
    pub requested_at: TimestampMs,
    /// Set once no answer has the data: a number after those of the erasures of its users, with that time.
    pub hidden: Option<MessageId>,
}

/// The next step of a walk through a tenant's data.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct TenantWalk {
    /// When the step is due.
    pub at: TimestampMs,
    /// The walk erases users, and gives conversations the tenant's retention.
    pub list: TenantList,
    /// The last id that is done; none: the walk begins.
    pub after: Option<TenantPosition>,
}

/// A list of a tenant's ids, sorted by slot and then by id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum TenantList {
    /// The users who have records of their own.
    Users = 1,
    /// These users, and each user again in each slot in which they have left something.
    Traces = 2,
    /// The conversations, without threads.
    Conversations = 3,
}

/// A place in a [`TenantList`].
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct TenantPosition {
    /// The slot.
    pub slot: Slot,
    /// The id of a user or a conversation. The empty one is before all ids of the slot.
    pub id: String,
}
