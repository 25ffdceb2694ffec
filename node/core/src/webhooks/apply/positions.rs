//! Progress of the webhook: the position through which each timeline's events were sent.
//!
//! A *timeline* is a conversation, a user's inbox, or a report. The first unsent event creates its
//! record. The leader sends the events, and then moves the record with `AdvanceWebhooks`, or
//! deletes it at the end. So a new leader finds all unsent events by these records.
//!
//! Invariant: while a timeline has unsent events, it has a [`WebhookRecord`] with a position before
//! them.

use crate::apply::{Apply, ApplyContext};
use crate::command::AdvanceWebhooks;
use crate::error::CommandError;
use crate::inbox::pages as inbox;
use crate::keys::{ConversationKeys, Key, SlotKeys, UserKeys};
use crate::records::WebhookRecord;
use crate::view::View;
use crate::webhooks::{REPORT_CREATED_SEQ, TimelineId, WebhookPosition};

/// Records that entries after `sent_through` must be sent. An existing record has an earlier
/// position, and stays.
pub(crate) fn mark_pending(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    key: &Key<WebhookRecord>,
    sent_through: u64,
) {
    if view.get(key).is_none() {
        cx.save(view, key, &WebhookRecord { sent_through });
    }
}

impl Apply for AdvanceWebhooks {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        for WebhookPosition { timeline, through } in &self.positions {
            if !cx.slots.contains(timeline.slot()) {
                // Since a split, another shard owns this timeline and sends its events.
                continue;
            }
            let (key, end) = match timeline {
                TimelineId::Conversation(conversation) => {
                    let keys = ConversationKeys::new(conversation);
                    let head = keys.head().get(view).unwrap_or_default();
                    (keys.webhook(), head.last_seq.0)
                }
                TimelineId::Inbox(user) => {
                    let keys = UserKeys::new(user);
                    (keys.webhook(), inbox::head(view, &keys).last.0)
                }
                TimelineId::Report(report) => {
                    // A report has only one event, so its end is constant.
                    let markers = SlotKeys(report.slot).report_webhooks();
                    (markers.key(report.number), REPORT_CREATED_SEQ)
                }
            };
            // Without a record, everything was sent. This is a late command of an old leader.
            let Some(known) = key.get(view) else {
                continue;
            };
            // `end` is read now, so an event that arrived during the send keeps the record.
            // A late or repeated command never moves the position back.
            if *through >= end {
                view.delete(&key);
            } else if *through > known.sent_through {
                let sent_through = *through;
                cx.save(view, &key, &WebhookRecord { sent_through });
            }
        }
        Ok(())
    }
}
