//! Records what has become of notifications, for `ListRecentErrors`.
//!
//! Each node keeps these entries in memory, so that an operator can find out why a device got no
//! notification. Successes are recorded, too. A *step* is the decision about one user and one
//! subject, and its *candidate* is the message that it announces.

use carillon_api::recent_errors::{self, RecentError};
use carillon_core::DeviceId;
use carillon_core::notifications::decision::{Pending, Skip};
use carillon_core::notifications::push::{Address, PushResult};
use carillon_core::notifications::{NotificationStep, Subject};
use carillon_proto::v1::recent_error::Kind;

use super::metrics::{outcome_name, transport_name};

/// The entry about one target of a step, without a reason.
pub(super) fn entry(step: &NotificationStep, device: &DeviceId) -> RecentError {
    let mut entry = RecentError {
        kind: Kind::Push.into(),
        user_id: step.user.as_str().to_owned(),
        device_id: device.as_str().to_owned(),
        ..Default::default()
    };
    if let Subject::Conversation(conversation) = &step.subject {
        conversation.as_str().clone_into(&mut entry.conversation_id);
        entry.seq = step.candidate.as_ref().map_or(0, |found| found.seq.0);
    }
    entry
}

/// Records an entry. The reason is in lower case, as in the metrics.
pub(super) fn record(entry: RecentError, reason: &str, message: &str) {
    recent_errors::record(RecentError {
        reason: reason.to_ascii_uppercase(),
        message: message.to_owned(),
        ..entry
    });
}

/// Records the answer of a provider.
pub(super) fn record_result(mut entry: RecentError, address: &Address, result: &PushResult) {
    transport_name(address).clone_into(&mut entry.operation);
    record(entry, outcome_name(result.outcome), result.message.as_str());
}

/// Records the targets that get nothing.
pub(super) fn record_skipped(pending: &Pending, step: &NotificationStep) {
    for (device, skip) in pending.skipped(step) {
        let (reason, message) = match skip {
            Skip::NoTarget => ("no_target", "the device no longer has a push target"),
            Skip::NotWanted => (
                "not_wanted",
                "the messages are read or deleted, or the user's level or a block excludes them",
            ),
            Skip::Restricted => ("user_restricted", "the user is banned or deleted"),
            Skip::Expired => ("expired", "the notification has waited for too long"),
            Skip::Active => ("device_active", "the user was active on this device"),
        };
        record(entry(step, device), reason, message);
    }
}
