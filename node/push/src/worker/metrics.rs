//! The counters of notifications.

use carillon_core::push::{Address, Outcome};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct SentLabels {
    transport: &'static str,
    outcome: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PostponedLabels {
    reason: &'static str,
}

/// The metrics of notifications.
#[derive(Default)]
pub struct NotificationMetrics {
    sent: Family<SentLabels, Counter>,
    postponed: Family<PostponedLabels, Counter>,
}

impl NotificationMetrics {
    /// Registers the metrics.
    pub fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register(
            "notifications_sent",
            "Attempts to send a notification, by transport and outcome",
            metrics.sent.clone(),
        );
        registry.register(
            "notifications_postponed",
            "Notifications that were postponed without an attempt, by reason",
            metrics.postponed.clone(),
        );
        metrics
    }

    pub(super) fn count_sent(&self, address: &Address, outcome: Outcome) {
        let labels = SentLabels {
            transport: transport_name(address),
            outcome: outcome_name(outcome),
        };
        self.sent.get_or_create(&labels).inc();
    }

    pub(super) fn count_postponed(&self, reason: &'static str) {
        self.postponed
            .get_or_create(&PostponedLabels { reason })
            .inc();
    }
}

pub(super) fn transport_name(address: &Address) -> &'static str {
    match address {
        Address::Apns { .. } => "apns",
        Address::FcmFid(_) | Address::FcmToken(_) => "fcm",
        Address::WebPush(_) => "web_push",
        Address::Webhook(_) => "webhook",
    }
}

pub(super) fn outcome_name(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Accepted => "accepted",
        Outcome::Unavailable { .. } => "unavailable",
        Outcome::Rejected => "rejected",
        Outcome::Unregistered { .. } => "unregistered",
    }
}
