//! Settings of the leader that apply to all commands of a batch. They are part of the batch, so all
//! replicas apply it the same way.
//!
//! The configurations of nodes may differ, for example during a rolling restart. A replica that
//! read its own configuration in `apply` would write other bytes than the leader.

use crate::ids::TimestampMs;
use crate::tenants::Tenancy;
use crate::version::ClusterVersion;
use crate::webhooks::WebhookPolicy;

/// The leader's settings for one batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BatchContext {
    /// The cluster version, as far as the leader knows it.
    pub cluster_version: ClusterVersion,
    /// The events that are sent to the application backend.
    pub webhooks: WebhookPolicy,
    /// The retention of new inbox entries, in seconds; 0: unlimited.
    pub inbox_ttl_s: u32,
    /// The delay of notifications, in milliseconds; none: the cluster sends none.
    pub push_delay_ms: Option<u32>,
    /// Selects the lists of the name index. It is the same in all batches of a cluster.
    pub tenancy: Tenancy,
}

impl BatchContext {
    /// When the leader first decides whether to notify of news of this time, such as a message. The
    /// delay lets a user read the message first.
    pub(crate) fn push_due(self, at: TimestampMs) -> TimestampMs {
        at.later(self.push_delay_ms.unwrap_or(0).into())
    }

    /// The expiry time of an inbox entry created now; none: never.
    pub(crate) fn expires(self, now: TimestampMs) -> Option<TimestampMs> {
        let ttl_ms = i64::from(self.inbox_ttl_s) * 1_000;
        (ttl_ms > 0).then(|| TimestampMs(now.0.saturating_add(ttl_ms)))
    }
}

impl From<WebhookPolicy> for BatchContext {
    fn from(webhooks: WebhookPolicy) -> Self {
        BatchContext {
            webhooks,
            ..BatchContext::default()
        }
    }
}
