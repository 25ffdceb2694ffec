//! The counters of notifications.

use carillon_core::notifications::push::{Address, Outcome};
use carillon_metrics::{Counter, Family, metrics};

metrics! {
    /// The metrics of notifications.
    pub struct NotificationMetrics {
        sent: Family<Counter, 2> = ("notifications_sent",
            "Attempts to send a notification, by transport and outcome", ["transport", "outcome"]);
        postponed: Family<Counter> = ("notifications_postponed",
            "Notifications that were postponed without an attempt, by reason", ["reason"]);
    }
}

impl NotificationMetrics {
    pub(super) fn count_sent(&self, address: &Address, outcome: Outcome) {
        let labels = [transport_name(address), outcome_name(outcome)];
        self.sent.with(labels).inc();
    }

    pub(super) fn count_postponed(&self, reason: &'static str) {
        self.postponed.with([reason]).inc();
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
        // `Untrusted`: the node has not sent, because the key that set the target is no longer
        // valid.
        Outcome::Rejected | Outcome::Untrusted => "rejected",
        Outcome::Unregistered { .. } => "unregistered",
    }
}
