//! Pending push notifications of users.
//!
//! A user has one record for each *subject*: a conversation, or a custom notification. *News*, such as
//! an unread message, create the record and a job. The shard's leader runs the job, and decides for each
//! *target* (a device with a push token) what to send or to clear. A [`Change`], such as a read, makes
//! it decide again. [`super::attempts`] stores its decisions.
//!
//! The record is no queue: it has a range of messages, and what each target got last (`settled`). A
//! *row* is the user's summary of a conversation. Without `push_delay_ms`, the cluster sends no
//! notifications. An *announcement* brings news that reach no inbox, such as the messages of a
//! large group.
//!
//! Invariant: a user without push targets causes no write, and a delivery to that user no read.

use crate::apply::{Apply, ApplyContext};
use crate::command::{NotifyMembers, SendNotification};
use crate::error::CommandError;
use crate::ids::{ConversationId, Seq, TimestampMs, UserId};
use crate::jobs::{Job, Priority};
use crate::keys::UserKeys;
use crate::notifications::read::pending::{Recipient, is_blocked};
use crate::notifications::{
    CUSTOM_NOTIFICATIONS_MAX, CustomContent, EXPIRY_MS, JOIN_REQUEST_PAUSE_MS, MessageSpan,
    Request, RequestKind, Subject,
};
use crate::records::{
    ConversationRow, InboxRecord, NotificationRecord, PushDevices, TargetProgress,
};
use crate::reply::ItemsAccepted;
use crate::timeline::delivery::DeliveryInfo;
use crate::users::settings::NotificationLevel;
use crate::view::View;

/// What begins a notification.
enum News {
    Messages(MessageSpan),
    Request(Request),
    Custom(CustomContent),
}

/// Why a notification may no longer hold.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    /// The user has read further.
    Read,
    /// The entries in this range were deleted or hidden.
    Removed(Seq, Seq),
    /// The conversation has lost the entries after this one. New ones get their positions.
    Rewound(Seq),
    /// The user's membership, invitation or contact has changed.
    Other,
}

/// Stores a changed record and moves its job, or deletes both if no target needs the record.
pub(crate) fn save(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    user: &UserId,
    subject: &Subject,
    mut record: NotificationRecord,
) {
    // A target stays while it needs a decision, or has got something that may be cleared or
    // replaced. Nothing clears or replaces a custom notification that was sent.
    let may_change = record.custom.is_none();
    record.targets.retain(|target| {
        let has_got = target.settled.is_some() || target.is_shown;
        target.next_check().is_some() || (has_got && may_change)
    });

    let key = UserKeys::new(user).notifications().key(subject);
    let before = record.due;
    record.due = (!record.targets.is_empty()).then(|| record.next_due());
    let job = Job::Notify(user.clone(), subject.clone());
    cx.move_job(view, user.slot(), job, before, record.due);
    if record.due.is_some() {
        record.version = cx.version();
        cx.save(view, &key, &record);
    } else {
        view.delete(&key);
    }
}

/// Adds news for all targets of a user. A target that waits already keeps its time, so a busy
/// conversation notifies, too.
fn add(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    (user, listed): (&UserId, &PushDevices),
    subject: &Subject,
    news: News,
    (priority, at): (Priority, TimestampMs),
) {
    let stored = UserKeys::new(user).notifications().get(view, subject);
    let mut record = stored.unwrap_or_default();
    let is_waiting = |target: &TargetProgress| target.next_check().is_some();
    // The smaller priority is the more urgent one. It lasts only while its news wait.
    record.priority = if record.targets.iter().any(is_waiting) {
        record.priority.min(priority)
    } else {
        priority
    };
    record.changed_at = record.changed_at.max(at);

    match news {
        News::Messages(new) => {
            let known = record.messages.unwrap_or(new);
            record.messages = Some(MessageSpan {
                first: known.first.min(new.first),
                last: known.last.max(new.last),
                ..new
            });
        }
        News::Request(request) => record.request = Some(request),
        // A custom notification has no position, so a growing number stands in for one.
        News::Custom(content) => record.custom = Some((Seq(cx.version().0), content)),
    }

    // The targets become those that the user has now. Each keeps its progress.
    let mut known = std::mem::take(&mut record.targets);
    for device in &listed.devices {
        let mut target = match known.iter().position(|target| target.device == *device) {
            Some(index) => known.swap_remove(index),
            None => TargetProgress::new(device.clone()),
        };
        target.waits_since.get_or_insert(at);
        target.check_at.get_or_insert(cx.batch.push_due(at));
        if record.urgent_until().is_some() {
            // It does not inherit the back-off of an earlier notification with its id.
            (target.check_at, target.failures) = (Some(at), 0);
            if target.attempt.is_none() {
                target.retry_at = TimestampMs(0);
            }
        }
        record.targets.push(target);
    }
    save(view, cx, user, subject, record);
}

/// Makes the leader decide again on a user's notification of a conversation, if there is one.
pub(crate) fn changed(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    user: &UserId,
    (conversation, row): (&ConversationId, &ConversationRow),
    change: Change,
) {
    let keys = UserKeys::new(user);
    // The inbox head tells whether the user has targets, which saves a read for all other users.
    let head = cx
        .batch
        .push_delay_ms
        .and_then(|_| keys.inbox_head().get(view));
    if !head.is_some_and(|head| head.has_push_targets) {
        return;
    }
    let subject = Subject::Conversation(conversation.clone());
    let Some(mut record) = keys.notifications().get(view, &subject) else {
        return;
    };

    match change {
        Change::Removed(first, last) => {
            let overlaps = |span: MessageSpan| first <= span.last && span.first <= last;
            // A request is always decided again, because its answer arrives as a removal, too.
            if record.request.is_none() && !record.messages.is_some_and(overlaps) {
                return;
            }
        }
        Change::Rewound(end) => {
            record.messages.take_if(|span| span.first > end);
            record.request.take_if(|request| request.seq > end);
            if let Some(span) = &mut record.messages {
                span.last = span.last.min(end);
            }
            for target in &mut record.targets {
                // New entries reuse the lost positions, and must not count as sent.
                target.settled.take_if(|seq| *seq > end);
                target.attempt = None;
            }
        }
        Change::Read | Change::Other => {}
    }

    // Drop the news that the user has read or answered.
    let recipient = Recipient {
        user,
        conversation,
        row,
    };
    record
        .messages
        .take_if(|span| !recipient.is_unread(span.last));
    record
        .request
        .take_if(|request| !recipient.is_open(view, *request));
    let has_news = record.messages.is_some() || record.request.is_some();
    // Most messages are read before they notify. Their record ends here, without the leader.
    // A target with `is_shown` stays, because the leader must clear its device's notification.
    record.targets.retain(|target| has_news || target.is_shown);

    let soon = cx.batch.push_due(cx.at);
    for target in &mut record.targets {
        target.check_at = Some(target.check_at.map_or(soon, |at| at.min(soon)));
        if !has_news {
            target.waits_since = None;
        } else if change == Change::Read {
            // The user is reading, and gets the whole delay for the rest.
            target.waits_since = target.waits_since.map(|_| cx.at);
        }
    }
    record.changed_at = record.changed_at.max(cx.at);
    save(view, cx, user, &subject, record);
}

/// An entry that was just added to an inbox.
pub(crate) struct Delivered<'a> {
    pub entry: &'a InboxRecord,
    pub sender: &'a UserId,
    pub delivery_info: &'a DeliveryInfo,
    /// The user's row after the entry.
    pub row: &'a ConversationRow,
    /// The user was no member before it.
    pub was_outside: bool,
    /// The start of the delay of its notification.
    pub waits_since: TimestampMs,
}

/// Handles a delivery to a user.
#[inline(never)]
pub(crate) fn delivered(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    user: &UserId,
    delivered: &Delivered<'_>,
) {
    let Some(listed) = UserKeys::new(user).push_devices().get(view) else {
        return;
    };
    let (entry, info, row) = (delivered.entry, delivered.delivery_info, delivered.row);
    let (conversation, seq) = (&entry.conversation, entry.seq);

    // The entry may end what an earlier notification says. A join or a departure can answer an
    // invitation, and a `contact_link` a contact request. With `reads`, earlier messages count as
    // read, because they were trimmed or imported.
    if delivered.was_outside || row.left || info.reads.is_some() || info.contact_link.is_some() {
        changed(view, cx, user, (conversation, row), Change::Other);
    } else if let Some(deleted) = info.deletes {
        let change = Change::Removed(deleted, deleted);
        changed(view, cx, user, (conversation, row), change);
    }

    // News are *personal* if they are a request or a mention. These notify also a user who wants
    // only mentions. An entry that is not `countable` adds nothing to the unread count.
    let recipient = Recipient {
        user,
        conversation,
        row,
    };
    let request = |kind| (News::Request(Request { kind, seq }), true);
    let (news, is_personal) = if entry.sender_is_self {
        return;
    } else if row.is_invited {
        request(RequestKind::Invitation)
    } else if info.contact_link.is_some_and(|link| !link.is_mutual) {
        request(RequestKind::Contact)
    } else if !entry.countable && conversation.is_thread() && info.mentions.include(user) {
        request(RequestKind::Mention)
    } else if entry.countable && recipient.is_unread(seq) {
        let span = MessageSpan {
            first: seq,
            last: seq,
            default_level: NotificationLevel::All,
        };
        (News::Messages(span), info.mentions.include(user))
    } else {
        return;
    };

    if recipient.wants(view, NotificationLevel::All, is_personal, cx.at)
        && !is_blocked(view, user, delivered.sender)
    {
        let priority = if is_personal || !(conversation.is_group() || conversation.is_thread()) {
            Priority::Direct
        } else {
            Priority::Group
        };
        let (subject, when) = (
            Subject::Conversation(conversation.clone()),
            (priority, delivered.waits_since),
        );
        add(view, cx, (user, &listed), &subject, news, when);
    }
}

impl Apply for NotifyMembers {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<ItemsAccepted, CommandError> {
        let mut accepted = Vec::with_capacity(self.users.len());
        for user in &self.users {
            // Since a split, another shard may have the user. The reply tells the sender.
            let is_here = cx.slots.contains(user.slot());
            if is_here {
                notify_member(view, cx, &self, user);
            }
            accepted.push(is_here);
        }
        Ok(ItemsAccepted { accepted })
    }
}

/// Applies an announcement to one member. It tells of entries that did not notify through the inbox.
fn notify_member(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    command: &NotifyMembers,
    user: &UserId,
) {
    let keys = UserKeys::new(user);
    let Some(listed) = keys.push_devices().get(view) else {
        return;
    };
    let (conversation, announcement) = (&command.conversation, &command.announcement);
    let row = &keys.rows().get(view, conversation).unwrap_or_default();
    if let Some((first, last)) = announcement.removed {
        let change = Change::Removed(first, last);
        changed(view, cx, user, (conversation, row), change);
    }

    let recipient = Recipient {
        user,
        conversation,
        row,
    };
    let unread = announcement
        .messages
        .filter(|new| recipient.is_unread(new.last));
    let messages = unread.map(|new| {
        let span = MessageSpan {
            first: new.first,
            last: new.last,
            default_level: row.default_level(new.is_channel),
        };
        (
            News::Messages(span),
            new.at,
            span.default_level,
            new.has_mention,
        )
    });

    let subject = Subject::Conversation(conversation.clone());
    // A further join request does not notify while a device shows a recent one. But a removal may
    // be the answer to that one, so the new request then notifies.
    // `waiting` is the entry with which a user asked to join, or a customer began to wait.
    let is_told = announcement.waiting.is_some()
        && announcement.removed.is_none()
        && keys
            .notifications()
            .get(view, &subject)
            .is_some_and(|record| shows_recent_join_request(&record, cx.at));
    let request = announcement.waiting.filter(|_| !is_told).map(|(seq, at)| {
        let kind = if conversation.is_support() {
            RequestKind::Support
        } else {
            RequestKind::Join
        };
        (
            News::Request(Request { kind, seq }),
            at,
            NotificationLevel::All,
            true,
        )
    });

    // A pass over a large group may arrive late, and then drops the news that have expired.
    for (news, at, default_level, is_personal) in messages.into_iter().chain(request) {
        if recipient.wants(view, default_level, is_personal, cx.at) && cx.at < at.later(EXPIRY_MS) {
            let when = (command.priority, at);
            add(view, cx, (user, &listed), &subject, news, when);
        }
    }
}

/// Whether a device was told of a request to join so recently that another one does not notify.
fn shows_recent_join_request(record: &NotificationRecord, now: TimestampMs) -> bool {
    // Unread messages keep a record whose request is answered, or is of a blocked user.
    let shows = |seq: Seq| record.targets.iter().any(|one| one.settled == Some(seq));
    record
        .request
        .is_some_and(|told| told.kind == RequestKind::Join && shows(told.seq))
        && !record.is_older_than(JOIN_REQUEST_PAUSE_MS, now)
}

impl Apply for SendNotification {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let (user, subject) = (&self.user, Subject::Custom(self.id));
        let keys = UserKeys::new(user);
        let Some(listed) = keys.push_devices().get(view) else {
            return Ok(());
        };

        // At the limit, the oldest custom notification goes. Custom subjects sort last, so a
        // reverse scan finds them all without reading those of conversations.
        let last = keys.notifications().all().reversed(true);
        let mut others = last.records(view, CUSTOM_NOTIFICATIONS_MAX);
        others.retain(|(other, record)| *other != subject && record.custom.is_some());
        if others.len() == CUSTOM_NOTIFICATIONS_MAX {
            let number = |record: &NotificationRecord| record.custom.as_ref().map(|(seq, _)| *seq);
            let oldest = others.into_iter().min_by_key(|(_, record)| number(record));
            if let Some((oldest, record)) = oldest {
                delete(view, cx, user, &oldest, record);
            }
        }

        let priority = if self.content.is_urgent {
            Priority::Direct
        } else {
            Priority::Group
        };
        let (news, when) = (News::Custom(self.content), (priority, cx.at));
        add(view, cx, (user, &listed), &subject, news, when);
        Ok(())
    }
}

/// Deletes a record with its job: [`save`] does that for a record without targets.
fn delete(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    user: &UserId,
    subject: &Subject,
    mut record: NotificationRecord,
) {
    record.targets.clear();
    save(view, cx, user, subject, record);
}

/// Deletes all notifications of a user, with their jobs.
pub(crate) fn delete_all(view: &mut impl View, cx: &mut ApplyContext<'_>, user: &UserId) {
    let all = UserKeys::new(user).notifications().all();
    for (subject, record) in all.records(view, usize::MAX) {
        delete(view, cx, user, &subject, record);
    }
}
