//! Scheduled messages.
//!
//! They are stored beside their user's inbox, whatever their conversation. When one is due, the
//! leader marks it as being sent, sends it as its user would, and records the result. A new leader
//! continues from there. The conversation accepts the message only once, because of its id.
//!
//! Invariant: a scheduled message has exactly one timer, at its time, unless it was rejected.

use crate::apply::{Apply, ApplyContext};
use crate::command::ChangeSchedule;
use crate::error::CommandError;
use crate::files::apply::uses as file_uses;
use crate::ids::{ClientMessageId, TimestampMs, UserId};
use crate::keys::UserKeys;
use crate::records::ScheduledRecord;
use crate::schedule::{SCHEDULED_MAX, ScheduleChange};
use crate::view::View;

impl Apply for ChangeSchedule {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<Option<Box<ScheduledRecord>>, CommandError> {
        let ChangeSchedule { user, id, change } = self;
        let keys = UserKeys::new(&user);
        let key = keys.scheduled().key(&id);
        let known = key.get(view);
        let is_being_sent = known.as_ref().is_some_and(|known| known.is_being_sent);
        let old_timer = known
            .as_ref()
            .map(|known| keys.sending(known.scheduled.at, &id));

        // The user sets and cancels. The other changes are results of the leader's send.
        let is_of_user = matches!(change, ScheduleChange::Set(_) | ScheduleChange::Cancel);
        if is_of_user && is_being_sent {
            return Err(CommandError::AlreadySending);
        }
        // `begin` marks a message before its send, so an unmarked one expects no result. This is a
        // late one from an earlier leader, and belongs to a previous message with this id.
        if let Some(known) = known.as_ref().filter(|_| !is_of_user && !is_being_sent) {
            return Ok(Some(Box::new(known.clone())));
        }

        let old = known.clone();
        let new = match (change, known) {
            (ScheduleChange::Set(_), None)
                if keys.scheduled().all().count(view) >= SCHEDULED_MAX =>
            {
                return Err(CommandError::ScheduledLimit {
                    max: SCHEDULED_MAX as u32,
                });
            }
            (ScheduleChange::Set(scheduled), _) => Some(ScheduledRecord {
                scheduled: *scheduled,
                is_being_sent: false,
                rejected: None,
            }),
            (ScheduleChange::Cancel, None) => return Err(CommandError::NotScheduled),
            (ScheduleChange::Rejected(error), Some(known)) => Some(ScheduledRecord {
                is_being_sent: false,
                rejected: Some(error),
                ..known
            }),
            // A message that no longer exists was completed by an earlier leader.
            (ScheduleChange::Cancel | ScheduleChange::Sent | ScheduleChange::Rejected(_), _) => {
                None
            }
        };

        // Remove the old timer and the old uses of files first: the new record may set the same
        // keys. A *use* keeps an uploaded file from deletion; `false` removes it, `true` stores it.
        if let Some(timer) = old_timer {
            view.delete(&timer);
        }
        if let Some(old) = old {
            file_uses::set_scheduled(view, cx, (&user, &id), &old, false);
        }
        match &new {
            None => view.delete(&key),
            Some(record) => {
                cx.save(view, &key, record);
                file_uses::set_scheduled(view, cx, (&user, &id), record, true);
                if record.rejected.is_none() {
                    let at = record.scheduled.at;
                    cx.set_job(view, &keys.sending(at, &id));
                }
            }
        }
        Ok(new.map(Box::new))
    }
}

/// Runs the timer of the time `at`: marks the message as being sent, and returns it for the leader.
/// None if the message was cancelled, rejected or moved to another time. The timer stays until the
/// result is recorded, so a new leader sends again.
pub(crate) fn begin(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    user: &UserId,
    id: &ClientMessageId,
    at: TimestampMs,
) -> Option<Box<ScheduledRecord>> {
    let keys = UserKeys::new(user);
    let key = keys.scheduled().key(id);
    let record = key.get(view);
    let is_due = |record: &ScheduledRecord| record.rejected.is_none() && record.scheduled.at == at;
    let mut record = record.filter(is_due)?;
    if !record.is_being_sent {
        record.is_being_sent = true;
        cx.save(view, &key, &record);
    }
    Some(Box::new(record))
}
