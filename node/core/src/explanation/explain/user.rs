//! The steps of an [`Explanation`] that the user's shard knows.
//!
//! An administrator asks why a user did not get a message. The conversation's shard has found the
//! message and its [`Way`] to the user. This file follows it further, and stops at the first stage
//! that it has not passed.
//!
//! The *row* is the user's summary of the conversation. A *cursor* is the last inbox entry that a
//! device has acknowledged, and a *target* is a device's push address. A step with `.today()`
//! follows from the present settings, and is no stored fact.
//!
//! The ways follow from today's members. With `Inbox` the message goes to the user's inbox, and
//! with `Timeline` a member reads it from the conversation. With `Visit` the user reads without
//! notifications, in a room or as no member. With `Outside` the user does not get it.

use crate::apply::{InboxPlace, inbox_place};
use crate::explanation::{Cause, Explanation, Outcome, Question, Stage, Step, StoredMessage, Way};
use crate::ids::{ConversationId, DeviceId, Seq};
use crate::keys::UserKeys;
use crate::notifications::{Subject, push};
use crate::read::{self, Recipient, is_blocked, push_targets};
use crate::records::{ConversationRow, PushTargetRecord, TargetProgress};
use crate::users::settings::NotificationLevel;
use crate::view::ReadView;

/// Adds the inbox, the devices, the notification and the read position to an explanation. `online`
/// has the user's devices that have a stream.
pub fn explain_for_user(
    view: &impl ReadView,
    question: &Question,
    online: &[DeviceId],
    mut explanation: Explanation,
) -> Explanation {
    // Without a message, this shard has nothing to add.
    let Some(message) = explanation.message.take() else {
        return explanation;
    };
    let (conversation, user, seq) = (&question.conversation, &question.user, explanation.seq);
    let steps = &mut explanation.steps;

    // The user's tags decide which broadcasts are for them. Only this shard knows the tags.
    let account = read::user(view, user);
    // `None` stands for the broadcast to all users.
    let mut tags = account.tags.iter().map(Some).chain([None]);
    if conversation.is_broadcast()
        && !tags.any(|tag| ConversationId::broadcast(tag) == *conversation)
    {
        let text = format!("The message is not for {user}, who lacks the tag of {conversation}.");
        steps.retain(|step| step.stage != Stage::Recipient);
        steps.push(Step::no(Stage::Recipient, Cause::NotAMember, text).today());
        return explanation;
    }

    let row = read::row(view, user, conversation).unwrap_or_default();
    let delivery = Delivery {
        question,
        seq,
        place: inbox_place(view, user, &row, seq),
        is_restricted: account.account.check(question.now).is_err(),
        message,
        row,
    };
    if delivery.message.way == Way::Outside {
        // The user is no recipient by today's members. An expired inbox leaves open whether they
        // were.
        let InboxPlace::At(_) = delivery.place else {
            steps.extend((delivery.place == InboxPlace::Expired).then(|| delivery.inbox()));
            return explanation;
        };
        // The conversation keeps no former memberships, but the inbox proves them.
        let outside = steps.iter_mut().find(|step| step.stage == Stage::Recipient);
        if let Some(step) = outside {
            *step = Step::yes(Stage::Recipient, format!("The recipients included {user}."));
        }
    }

    let inbox = delivery.inbox();
    let has_stopped = matches!(inbox.outcome, Outcome::No | Outcome::Pending);
    let is_timeline_only = inbox.outcome == Outcome::Skipped;
    steps.push(inbox);
    if !has_stopped {
        let mut causes = steps.iter().filter_map(|step| step.cause);
        let is_gone = causes.any(|cause| matches!(cause, Cause::Deleted | Cause::Hidden));
        steps.extend(delivery.devices(view, online));
        // A deleted or hidden message no longer notifies, and is not unread.
        if !is_gone {
            steps.extend(delivery.notifications(view, is_timeline_only));
            steps.push(delivery.read_position());
        }
    }
    explanation
}

/// A stored message and its recipient.
struct Delivery<'a> {
    question: &'a Question,
    seq: Seq,
    message: StoredMessage,
    row: ConversationRow,
    place: InboxPlace,
    /// The user is banned or deleted.
    is_restricted: bool,
}

impl Delivery<'_> {
    /// Whether the message is in the user's inbox, and why not.
    fn inbox(&self) -> Step {
        let (stage, user, message) = (Stage::Inbox, &self.question.user, &self.message);

        // The outbox holds a message until all inboxes have it. The row shows whether this one has.
        let is_awaited = message.is_in_outbox && self.row.last_delivered < self.seq;
        match (self.place, message.way) {
            (InboxPlace::At(at), _) => Step::yes(
                stage,
                format!("The message is entry {at} in the inbox of {user}."),
            ),
            (InboxPlace::Expired, Way::Inbox | Way::Outside) => {
                let text =
                    format!("The inbox of {user} has expired through the time of the message.");
                Step::unknown(stage, Cause::NoRecord, text)
            }
            (_, Way::Inbox) if is_awaited => {
                let text = format!("The message is in flight to the inbox of {user}.");
                Step::new(stage, Outcome::Pending, Some(Cause::InOutbox), text)
            }
            // If the group has changed its size since, it may have been large then. A large group
            // writes to no inbox, so the last arm applies.
            (_, Way::Inbox) if !message.was_resized => {
                let text = format!(
                    "The inbox of {user} lacks the message, as after an erasure or the recovery \
                     of its shard."
                );
                Step::no(stage, Cause::NoRecord, text)
            }
            _ => {
                let conversation = &self.question.conversation;
                let text = format!(
                    "The message does not go to the inbox of {user}: devices get it live, or \
                     read it from {conversation}."
                );
                Step::new(stage, Outcome::Skipped, Some(Cause::TimelineOnly), text)
            }
        }
    }

    /// A step for each device: whether its cursor has passed the message.
    fn devices(&self, view: &impl ReadView, online: &[DeviceId]) -> Vec<Step> {
        let (stage, user) = (Stage::Device, &self.question.user);
        let mut steps = Vec::new();
        if self.is_restricted {
            let text = format!("No device can connect, because {user} is banned or deleted.");
            steps.push(Step::no(stage, Cause::Restricted, text).today());
        }
        let InboxPlace::At(at) = self.place else {
            // Only inbox entries are acknowledged.
            return steps;
        };

        for (device, record) in read::devices(view, user) {
            let cursor = read::cursor(view, user, &device);
            let pending = |cause, state: &str| {
                let text = format!(
                    "The device {device} of {user} is {state}, and its cursor {cursor} is before \
                     inbox entry {at}."
                );
                Step::new(stage, Outcome::Pending, Some(cause), text)
            };
            let step = if cursor >= at {
                let text = format!("The device {device} of {user} has acknowledged the message.");
                Step::yes(stage, text)
            } else if online.contains(&device) {
                pending(Cause::NotAcknowledged, "online")
            } else {
                pending(Cause::Offline, "offline").with_time(record.seen_at)
            };
            steps.push(step.on(&device));
        }
        if steps.is_empty() {
            let text = format!("The message waits in the inbox: {user} has connected no device.");
            steps.push(Step::new(
                stage,
                Outcome::Pending,
                Some(Cause::Offline),
                text,
            ));
        }
        steps
    }

    /// Whether the settings allow a notification, and what each target has got.
    fn notifications(&self, view: &impl ReadView, is_timeline_only: bool) -> Vec<Step> {
        let (stage, user, message) = (Stage::Notified, &self.question.user, &self.message);
        let skipped = |text: &str| vec![Step::new(stage, Outcome::Skipped, None, text.to_owned())];
        if message.sender == *user {
            return skipped("A user's own messages never notify.");
        } else if !message.countable {
            return skipped("A system message notifies only as an open request or invitation.");
        } else if message.way == Way::Visit && is_timeline_only {
            return skipped(
                "Rooms and broadcasts notify no user, and other conversations only members.",
            );
        }

        let targets = push_targets(view, user);
        let obstacle = self.obstacle(view, is_timeline_only, !targets.is_empty());
        let is_allowed = obstacle.is_none();
        let allowed = || {
            Step::yes(
                stage,
                format!("The settings of {user} allow a notification."),
            )
        };
        let mut steps = vec![obstacle.unwrap_or_else(allowed).today()];

        let subject = Subject::Conversation(self.question.conversation.clone());
        let record = UserKeys::new(user).notifications().get(view, &subject);
        let record = record.filter(|record| {
            let span = record.messages;
            span.is_some_and(|span| (span.first..=span.last).contains(&self.seq))
        });
        let progress = record.map(|record| record.targets).unwrap_or_default();
        for (device, target) in &targets {
            let progress = progress.iter().find(|one| one.device == *device);
            // Stored progress is a fact, even if today's settings forbid the notification.
            if is_allowed || progress.is_some() {
                steps.push(self.target(device, target, progress).on(device));
            }
        }
        steps
    }

    /// The rule that forbids a notification now.
    fn obstacle(
        &self,
        view: &impl ReadView,
        is_timeline_only: bool,
        has_target: bool,
    ) -> Option<Step> {
        let (conversation, user) = (&self.question.conversation, &self.question.user);
        let (row, message, now) = (&self.row, &self.message, self.question.now);
        let recipient = Recipient {
            user,
            conversation,
            row,
        };
        let default = row.default_level(message.is_channel || !is_timeline_only);
        let (cause, why) = if is_blocked(view, user, &message.sender) {
            (Cause::Blocked, format!("who blocks {}", message.sender))
        } else if !recipient.wants(view, default, message.is_mention, now) {
            let settings = read::user_settings(view, user);
            let parent =
                crate::threads::read::inherited::inherited_setting(view, user, conversation);
            let why = match row.notification_level(parent, &settings, default, now) {
                NotificationLevel::None => format!("whose level for {conversation} is NONE"),
                NotificationLevel::Mentions => {
                    format!("whose level for {conversation} is MENTIONS")
                }
                // At this level, only the archive can make `wants` false.
                NotificationLevel::All => format!("who has archived {conversation}"),
            };
            (Cause::Muted, why)
        } else if self.is_restricted {
            (Cause::Restricted, "who is banned or deleted".to_owned())
        } else if !has_target {
            (Cause::NoPushTarget, "who has no push target".to_owned())
        } else {
            return None;
        };
        let text = format!("The message does not notify {user}, {why}.");
        Some(Step::no(Stage::Notified, cause, text))
    }

    /// What a target has got. Its last result may be that of another conversation.
    fn target(
        &self,
        device: &DeviceId,
        target: &PushTargetRecord,
        progress: Option<&TargetProgress>,
    ) -> Step {
        let stage = Stage::Notified;
        let result = target.last_result.as_ref();
        let result = result.filter(|result| result.at >= self.message.at);
        let failure = result.filter(|result| result.outcome != push::Outcome::Accepted);
        let Some(progress) = progress else {
            let text = format!(
                "No record says whether {device} was notified: it ends with the read, or after \
                 30 days."
            );
            return Step::unknown(stage, Cause::NoRecord, text);
        };
        // `settled` is the last entry that the target got or did not need.
        let is_settled = progress.settled >= Some(self.seq);

        // `is_shown` says that the device may show a notification, so one was really sent.
        if is_settled && progress.is_shown && failure.is_none() {
            let text = format!("A notification of this or a later message was sent to {device}.");
            return Step::yes(stage, text);
        }

        let is_pending = !is_settled && progress.next_check().is_some();
        let outcome = if is_pending {
            Outcome::Pending
        } else {
            Outcome::Unknown
        };
        if let Some(failure) = failure {
            let why = failure.message.as_str();
            let text = format!("The last notification to {device} has failed: {why}");
            return Step::new(stage, outcome, Some(Cause::PushFailed), text).with_time(failure.at);
        }
        let text = if is_pending {
            format!("The notification for {device} waits for its delay, or for the provider.")
        } else {
            format!("The device {device} was notified, or needed nothing because it was active.")
        };
        Step::new(stage, outcome, None, text)
    }

    fn read_position(&self) -> Step {
        let (stage, user, read_seq) = (Stage::Read, &self.question.user, self.row.read_seq);
        if self.message.sender == *user {
            let text = "A user's own messages are never unread.".to_owned();
            Step::new(stage, Outcome::Skipped, None, text)
        } else if self.row.left {
            let text = format!("No read position is known, because {user} is no member.");
            Step::unknown(stage, Cause::NoRecord, text)
        } else if read_seq >= self.seq {
            let text = format!("The message is read: the read position of {user} is {read_seq}.");
            Step::yes(stage, text)
        } else if !self.message.countable {
            let text = "A system message is never unread.".to_owned();
            Step::new(stage, Outcome::Skipped, None, text)
        } else if self.message.way == Way::Visit && !self.question.conversation.is_broadcast() {
            let text = format!("No record says whether {user}, as a visitor, has seen it.");
            Step::unknown(stage, Cause::NoRecord, text)
        } else {
            let text = format!("The message is unread: the read position of {user} is {read_seq}.");
            Step::new(stage, Outcome::Pending, None, text)
        }
    }
}
