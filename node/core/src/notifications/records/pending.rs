//! The records of pending notifications, and of the news that large groups tell their members.
//!
//! A *target* is a device with a push token. *News* are unread messages, a request, or a custom
//! notification. [`crate::notifications`] has the steps of a send.
//!
//! A *subject* is a conversation or a custom notification's id. A device shows one notification for
//! each subject. `clear` is the push that removes it.
//!
//! A *job* is a key that tells the shard's leader when to decide on a record. A *large group*
//! delivers to no inbox, so its leader tells the members of news in *passes* over the member list.

use carillon_codec::{Decode, Encode};

use crate::ids::{DeviceId, MessageId, Seq, TimestampMs, UserId};
use crate::jobs::{Due, Priority};
use crate::notifications::{
    Announcement, AttemptId, CustomContent, EXPIRY_MS, MessageSpan, RETENTION_MS, Request,
    URGENT_EXPIRY_MS,
};

/// The number of failures after which a target waits behind all other work.
const BULK_FAILURES: u8 = 3;

/// The notification of a user about one subject. It exists while a target needs a decision, or may
/// show the notification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct NotificationRecord {
    /// Each change sets a new one, which is unique in the cluster. The leader's decision names the
    /// version that it has read. So a replica can tell whether the record has changed since.
    pub version: MessageId,
    /// The place of its job; none only before it is stored.
    pub due: Option<Due>,
    /// The priority of its news.
    pub priority: Priority,
    /// The time of its last news, or of the last change of what is unread.
    pub changed_at: TimestampMs,
    /// The messages that may notify.
    pub messages: Option<MessageSpan>,
    /// The request that may notify.
    pub request: Option<Request>,
    /// The content of a custom notification, with a number that grows with each content.
    pub custom: Option<(Seq, CustomContent)>,
    /// The progress of each target. One that fails neither repeats nor delays the others.
    pub targets: Vec<TargetProgress>,
}

/// How far a notification has come for one target.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct TargetProgress {
    /// The target's device.
    pub device: DeviceId,
    /// The entry that the target got last, or did not need; none: nothing, or not known.
    pub settled: Option<Seq>,
    /// The device may show a notification that `clear` removes.
    pub is_shown: bool,
    /// The start of the delay: the oldest news since the last attempt, or a later read.
    pub waits_since: Option<TimestampMs>,
    /// When the leader must decide; none: nothing has changed since it did.
    pub check_at: Option<TimestampMs>,
    /// No attempt begins before this time.
    #[codec(default)]
    pub retry_at: TimestampMs,
    /// The number of consecutive failures.
    #[codec(default)]
    pub failures: u8,
    /// The attempt whose result is missing.
    pub attempt: Option<Attempt>,
}

/// An attempt in flight, with the values of [`TargetProgress`] that return if it fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Attempt {
    /// Its id.
    pub id: AttemptId,
    /// `settled` before it.
    pub settled: Option<Seq>,
    /// `is_shown` before it.
    pub was_shown: bool,
}

impl NotificationRecord {
    /// Whether it has not changed for this time.
    pub(crate) fn is_older_than(&self, age_ms: i64, now: TimestampMs) -> bool {
        self.changed_at.later(age_ms) <= now
    }

    /// When it expires, if it is urgent.
    pub(crate) fn urgent_until(&self) -> Option<TimestampMs> {
        let (_, content) = self.custom.as_ref()?;
        content
            .is_urgent
            .then(|| self.changed_at.later(URGENT_EXPIRY_MS))
    }

    /// Whether it is too old for an attempt.
    pub(crate) fn is_expired(&self, now: TimestampMs) -> bool {
        self.urgent_until()
            .unwrap_or(self.changed_at.later(EXPIRY_MS))
            <= now
    }

    /// When the leader must decide next. If no target needs a decision, that is the end of the
    /// record's retention. Targets that fail often get the lowest priority, so that they delay no
    /// others.
    pub(crate) fn next_due(&self) -> Due {
        let is_healthy = |target: &TargetProgress| {
            target.next_check().is_some() && target.failures < BULK_FAILURES
        };
        let checks = self.targets.iter().filter_map(TargetProgress::next_check);
        Due {
            priority: if self.targets.iter().any(is_healthy) {
                self.priority
            } else {
                Priority::Bulk
            },
            at: checks.min().unwrap_or(self.changed_at.later(RETENTION_MS)),
        }
    }
}

impl TargetProgress {
    /// The progress of a target that has got nothing and needs nothing.
    pub(crate) fn new(device: DeviceId) -> TargetProgress {
        TargetProgress {
            device,
            settled: None,
            is_shown: false,
            waits_since: None,
            check_at: None,
            retry_at: TimestampMs(0),
            failures: 0,
            attempt: None,
        }
    }

    /// When the leader must decide for this target; none: only after a change.
    pub(crate) fn next_check(&self) -> Option<TimestampMs> {
        match self.attempt {
            // During an attempt, `retry_at` is the time at which its result counts as lost.
            Some(_) => Some(self.retry_at),
            None => self.check_at.map(|at| at.max(self.retry_at)),
        }
    }
}

/// The marker behind which a leader pages through the members of a large group or support team. It
/// stays for a minute after the last page, to delay the next pass.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct MembersMarker {
    /// The place of its job.
    pub due: Due,
    /// The news of this pass.
    pub current: Announcement,
    /// The pass has begun, so its news no longer change.
    pub has_begun: bool,
    /// The last member who was told.
    pub after: Option<UserId>,
    /// The news of the next pass.
    pub next: Announcement,
}
