//! The commands that change tenants.

use carillon_codec::{Decode, Encode};

use crate::ids::{ConversationId, NodeId, Slot};
use crate::records::{TENANTS_SLOT, TenantBudgets, TenantWalk, TenantWrites};
use crate::tenants::TenantId;

/// Changes the records of tenants.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ChangeTenant {
    /// The change.
    pub change: TenantChange,
}

/// A change of the records of tenants.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum TenantChange {
    /// Sets the given settings. Does nothing while the tenant's erasure runs.
    #[codec(tag = 1)]
    Update {
        /// The tenant.
        tenant: TenantId,
        /// Its own budgets.
        budgets: Option<TenantBudgets>,
        /// Its retention.
        retention_days: Option<u32>,
        /// Whether it is suspended.
        is_suspended: Option<bool>,
    },
    /// Suspends a tenant and begins its erasure, unless one runs.
    #[codec(tag = 2)]
    Erase(TenantId),
    /// Records a step of a walk. Does nothing if the walk is no longer at `from`.
    #[codec(tag = 3)]
    Advance {
        /// The tenant.
        tenant: TenantId,
        /// The step that was made.
        from: TenantWalk,
        /// The next step; none: the list has ended.
        to: Option<TenantWalk>,
    },
    /// Adds what tenants have used on a node.
    #[codec(tag = 4)]
    Count(NodeId, Vec<TenantReport>),
}

impl TenantChange {
    /// The slot of all tenants.
    pub fn slot(&self) -> Slot {
        TENANTS_SLOT
    }
}

/// What a tenant has used on one node.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct TenantReport {
    /// The tenant.
    pub tenant: TenantId,
    /// What it has written since the last report.
    pub writes: TenantWrites,
    /// Its streams now.
    pub streams: u32,
}

/// Gives a conversation and its threads the retention of their tenant. Checks no permissions.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct LimitRetention {
    /// The conversation.
    pub conversation: ConversationId,
    /// The maximum age of entries, in days; 0: unlimited.
    pub days: u32,
}
