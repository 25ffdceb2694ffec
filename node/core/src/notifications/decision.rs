//! Decides what each device of a user gets for a pending push notification.
//!
//! A *target* is a device with a push token. The leader decides on one step for each target that is due:
//! it sends a notification or clears an old one (`Attempt`), waits (`Wait`), or finds that nothing is
//! needed (`Settle`). This module only computes. A command stores the decision before the leader sends.
//!
//! The *candidate* is the newest entry that should notify. A target is *settled* on an entry when
//! it has got that entry, or does not need it. A device is *active* while its app is in front and
//! in use. *News* is an entry that the target may not have got yet. An attempt names the target's
//! `registration`, so that a late step cannot change a target that the device has replaced.

use crate::ids::{DeviceId, NodeId, Seq, TimestampMs, UserId};
use crate::notifications::push::PushResult;
use crate::notifications::{
    AttemptId, Candidate, CustomContent, NotificationKind, NotificationStep, PushReport,
    RETENTION_MS, SourceQuery, Subject, TargetStep,
};
use crate::records::{NotificationRecord, PushTargetRecord, TargetProgress};
use crate::users::settings::UserSettings;

/// The interval of checks while an active device has sent no frame since a message, in
/// milliseconds.
const ACTIVE_CHECK_MS: i64 = 5_000;

/// How long a notification waits for the user to read its message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delays {
    /// The delay, in milliseconds.
    pub delay_ms: u32,
    /// The delay while another device is active, in milliseconds.
    pub while_active_ms: u32,
}

/// A pending notification, with all that the user's shard knows about it.
#[derive(Clone, Debug)]
pub struct Pending {
    /// The user.
    pub user: UserId,
    /// The subject.
    pub subject: Subject,
    /// The query for the conversation's shard; none: no answer is needed.
    pub source_query: Option<SourceQuery>,
    /// The user's devices that may be connected, with their nodes.
    pub connected: Vec<(DeviceId, NodeId)>,
    /// The user's settings, which have the quiet hours.
    pub settings: UserSettings,
    pub(crate) record: NotificationRecord,
    /// The confirmed targets: those that are the only owner of their token.
    pub(crate) targets: Vec<(DeviceId, PushTargetRecord)>,
    /// The user is banned.
    pub(crate) is_paused: bool,
    /// When the state was read.
    pub(crate) at: TimestampMs,
}

/// What follows from a pending notification.
#[derive(Clone, Debug)]
pub struct Decision {
    /// The step to store.
    pub step: NotificationStep,
    /// The sends, one for each attempt of the step, in their order. The leader makes a send only if
    /// the command that stores the step accepts its attempt.
    pub outgoing: Vec<Outgoing>,
}

/// Why a decision sends a target nothing about its news.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Skip {
    /// The device no longer has a confirmed target.
    NoTarget,
    /// The messages are read or deleted, or the user's settings or blocks exclude them.
    NotWanted,
    /// The user is banned or deleted.
    Restricted,
    /// The notification is too old.
    Expired,
    /// The user was active on the device when the news came.
    Active,
}

/// One send to one target.
#[derive(Clone, Debug)]
pub struct Outgoing {
    /// The user.
    pub user: UserId,
    /// The device.
    pub device: DeviceId,
    /// The device's target.
    pub target: PushTargetRecord,
    subject: Subject,
    attempt: AttemptId,
}

impl Pending {
    /// The content, if the subject is a custom notification.
    pub fn custom(&self) -> Option<&CustomContent> {
        self.record.custom.as_ref().map(|(_, content)| content)
    }

    /// When it expires, if it is urgent.
    pub fn urgent_until(&self) -> Option<TimestampMs> {
        self.record.urgent_until()
    }

    /// The time of its last news, or of the last change of what is unread.
    pub fn changed_at(&self) -> TimestampMs {
        self.record.changed_at
    }

    /// The number of targets that are due. A decision has at most as many sends.
    pub fn due_targets(&self) -> usize {
        let checks = self
            .record
            .targets
            .iter()
            .filter_map(TargetProgress::next_check);
        checks.filter(|at| *at <= self.at).count()
    }

    /// Decides for the targets that were due when the state was read.
    ///
    /// `found` is the answer to [`Pending::source_query`]. `active` has the user's active devices,
    /// each with the time of its last frame.
    pub fn decide(
        &self,
        found: Option<Candidate>,
        active: &[(DeviceId, TimestampMs)],
        delays: Delays,
    ) -> Decision {
        let custom = self.record.custom.as_ref().map(|(seq, _)| Candidate {
            kind: NotificationKind::Custom,
            seq: *seq,
            sender: None,
        });
        // A custom notification has its content in the record, so no conversation was asked.
        let candidate = custom.or(found);
        let wanted = candidate.as_ref().map(|candidate| candidate.seq);
        let step = self.step(candidate, |progress| {
            self.target_step(progress, wanted, active, delays)
        });

        let outgoing = step.targets.iter().filter_map(|(device, target_step)| {
            let TargetStep::Attempt(_) = *target_step else {
                return None;
            };
            Some(Outgoing {
                user: self.user.clone(),
                device: device.clone(),
                target: self.target(device)?.clone(),
                subject: self.subject.clone(),
                attempt: step.attempt_id(),
            })
        });
        let outgoing = outgoing.collect();
        Decision { step, outgoing }
    }

    /// The targets whose news ends with a step of [`Pending::decide`] without a send, each with the
    /// reason.
    pub fn skipped<'a>(&self, step: &'a NotificationStep) -> Vec<(&'a DeviceId, Skip)> {
        let skipped = step.targets.iter().filter_map(|(device, target_step)| {
            let TargetStep::Settle(wanted) = *target_step else {
                return None;
            };
            let mut all = self.record.targets.iter();
            let progress = all.find(|progress| progress.device == *device)?;
            // Nothing is skipped if the target had no news, or is settled on this entry already.
            if progress.waits_since.is_none() || (wanted.is_some() && progress.settled == wanted) {
                return None;
            }
            // An active device is the only other reason for which `target_step` settles.
            let skip = if self.target(device).is_none() {
                Skip::NoTarget
            } else if self.is_paused {
                Skip::Restricted
            } else if self.record.is_expired(self.at) {
                Skip::Expired
            } else if wanted.is_none() {
                Skip::NotWanted
            } else {
                Skip::Active
            };
            Some((device, skip))
        });
        skipped.collect()
    }

    /// Decides nothing before `until`, because the conversation's shard has not answered.
    pub fn postponed(&self, until: TimestampMs) -> Decision {
        Decision {
            step: self.step(None, |_| TargetStep::Wait(until)),
            outgoing: Vec::new(),
        }
    }

    /// Builds a step in which `decide` has decided for each due target. Leaves out the others.
    fn step(
        &self,
        candidate: Option<Candidate>,
        decide: impl Fn(&TargetProgress) -> TargetStep,
    ) -> NotificationStep {
        let is_past_retention = self.record.is_older_than(RETENTION_MS, self.at);
        let targets = self.record.targets.iter().filter_map(|progress| {
            let step = match progress.next_check() {
                Some(at) if at <= self.at => decide(progress),
                // The target only waited for a read that clears it. That wait ends now.
                None if is_past_retention => TargetStep::Settle(None),
                _ => return None,
            };
            Some((progress.device.clone(), step))
        });
        NotificationStep {
            user: self.user.clone(),
            subject: self.subject.clone(),
            version: self.record.version,
            at: self.at,
            candidate,
            targets: targets.collect(),
        }
    }

    fn target(&self, device: &DeviceId) -> Option<&PushTargetRecord> {
        let found = self.targets.iter().find(|(other, _)| other == device);
        found.map(|(_, target)| target)
    }

    /// The step for one target. `wanted` is the entry that it should show; none if it should show nothing.
    fn target_step(
        &self,
        progress: &TargetProgress,
        wanted: Option<Seq>,
        active: &[(DeviceId, TimestampMs)],
        delays: Delays,
    ) -> TargetStep {
        let Some(target) = self.target(&progress.device) else {
            return TargetStep::Settle(None);
        };

        // A send is needed to show another entry, or to clear a notification that is now obsolete.
        let is_needed = match wanted {
            Some(_) => progress.settled != wanted,
            None => progress.is_shown && target.destination.address.can_clear(),
        };
        if !is_needed || self.is_paused || self.record.is_expired(self.at) {
            return TargetStep::Settle(wanted);
        }

        // A clear and an urgent notification have no delay.
        if wanted.is_none() || self.urgent_until().is_some() {
            return TargetStep::Attempt(target.registration);
        }

        // A device on which the user is active gets the message through its stream.
        if let Some((_, frame_at)) = active.iter().find(|(other, _)| *other == progress.device) {
            // Only a later frame proves that the stream was alive when the message came.
            return if *frame_at >= self.record.changed_at {
                TargetStep::Settle(wanted)
            } else {
                TargetStep::Wait(self.at.later(ACTIVE_CHECK_MS))
            };
        }

        // The delay gives the user time to read the message elsewhere, which cancels the send.
        let delay_ms = if active.is_empty() {
            delays.delay_ms
        } else {
            delays.while_active_ms
        };
        match progress.waits_since.map(|at| at.later(delay_ms.into())) {
            Some(until) if until > self.at => TargetStep::Wait(until),
            _ => TargetStep::Attempt(target.registration),
        }
    }
}

impl Decision {
    /// Replaces the sends for which `until` returns a time by a wait, for example because their
    /// provider has too many requests in flight.
    pub fn postpone(&mut self, mut until: impl FnMut(&Outgoing) -> Option<TimestampMs>) {
        let targets = &mut self.step.targets;
        self.outgoing.retain(|outgoing| {
            let Some(until) = until(outgoing) else {
                return true;
            };
            for (device, step) in targets.iter_mut() {
                if *device == outgoing.device {
                    *step = TargetStep::Wait(until);
                }
            }
            false
        });
    }
}

impl Outgoing {
    /// Whether it is a `clear`.
    pub fn is_clear(&self) -> bool {
        self.attempt.seq.is_none()
    }

    /// The report of the send, for [`crate::command::CompleteNotifications`].
    pub fn report(self, result: PushResult) -> PushReport {
        PushReport {
            user: self.user,
            device: self.device,
            registration: self.target.registration,
            attempt: Some((self.subject, self.attempt)),
            result,
        }
    }
}
