//! Limits of the gateway that an operator may change. `carillon_api::limits` has those that are
//! part of the client contract.

use std::time::Duration;

use carillon_config::consent::ConsentRules;
use carillon_config::rate_limits::RateLimits;
use carillon_config::reports::ReportRules;
use carillon_core::records::TenantBudgets;
use carillon_core::tenants::Tenancy;
use carillon_core::users::ProfileField;
use carillon_core::users::devices::ConcurrentDevices;

/// Limits that an operator may change.
#[derive(Debug, Clone)]
pub struct Limits {
    /// The interval in which a stream must send something. `Welcome` announces it.
    pub heartbeat_interval: Duration,
    /// The time in which the first frame of a stream must arrive.
    pub hello_timeout: Duration,
    /// The longest pause in the body of a unary request.
    pub request_timeout: Duration,
    /// Maximum size of a user's requests, unread responses and queued frames, in bytes.
    pub user_bytes_max: usize,
    /// Maximum size of a stream's queue, in bytes. Entries beyond it become a Resync.
    pub session_queue_bytes_max: usize,
    /// Maximum number of streams and waiting `Sync` calls on this node.
    pub sessions_max: usize,
    /// Maximum number of these that one user has on this node.
    pub streams_per_user_max: usize,
    /// The time limit of sends on a stream, and of calls without a deadline.
    pub op_timeout: Duration,
    /// How long after sending a message its sender may edit or delete it.
    pub message_change_window: Duration,
    /// What users may do to strangers, and what they may create.
    pub consent: ConsentRules,
    /// The tenants. The node stops before it serves a cluster that was created with others.
    pub tenancy: Tenancy,
    /// The budgets of the tenants that have none of their own.
    pub tenant_budgets: TenantBudgets,
    /// How often users may report, and whether the application backend is told.
    pub reports: ReportRules,
    /// The fields of their profile that no user can change.
    pub locked_profile_fields: Vec<ProfileField>,
    /// How far the clock that signs tokens may be ahead.
    pub token_clock_skew: Duration,
    /// The time after its request by which an erasure is finished.
    pub erasure_deadline: Duration,
    /// The rate limits of each user.
    pub rate_limits: RateLimits,
    /// Which of a user's devices may be connected at the same time.
    pub concurrent_devices: ConcurrentDevices,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_secs(15),
            hello_timeout: Duration::from_secs(10),
            request_timeout: Duration::from_secs(10),
            user_bytes_max: 16 << 20,
            session_queue_bytes_max: 1 << 20,
            sessions_max: 65_536,
            streams_per_user_max: 20,
            op_timeout: Duration::from_secs(10),
            message_change_window: Duration::from_secs(24 * 60 * 60),
            consent: ConsentRules::default(),
            tenancy: Tenancy::default(),
            tenant_budgets: TenantBudgets::default(),
            reports: ReportRules::default(),
            locked_profile_fields: Vec::new(),
            token_clock_skew: Duration::ZERO,
            erasure_deadline: Duration::from_secs(28 * 24 * 60 * 60),
            rate_limits: RateLimits::default(),
            concurrent_devices: ConcurrentDevices::default(),
        }
    }
}
