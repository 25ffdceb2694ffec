//! A user's own state of a conversation: read position, list settings, draft and hidden messages.
//!
//! Each change appends an entry to the user's inbox. So all devices of the user converge, including
//! those that were offline. A change that has no effect appends none.
//!
//! The *row* is the user's summary of one conversation. A *broadcast* has no members and reaches no
//! inbox, so no delivery creates its row. Like a large group it is *timeline only*: its messages
//! are counted in its own shard, and the user's `large` keys list such conversations.
//!
//! Invariant: a draft exists exactly when the row says so.

use super::entries::append_state_entry;
use super::unread::{check_position, clear_read_timeline_only, discount, read_through};
use crate::apply::{Apply, ApplyContext, SideEffect};
use crate::command::{MarkRead, NotifyHidden, UpdateConversationState};
use crate::error::CommandError;
use crate::ids::{BROADCAST_PREFIX, ConversationId};
use crate::inbox::conversation_state::{ConversationState, ConversationStateChange};
use crate::keys::UserKeys;
use crate::notifications::apply::pending::{self as notifications, Change};
use crate::read;
use crate::records::{ALL_TIMELINE_ONLY, ConversationRow, Draft, DraftRecord, InboxEntry};
use crate::reply::ReadMarked;
use crate::threads::apply::rows::plan_row;
use crate::version::ClusterVersion;
use crate::view::View;

/// The maximum number of broadcasts that have a row of one user. Each conversation list reads them.
const BROADCASTS_MAX: u32 = 500;

/// The user's row of a conversation that the user has not left. A conversation that was removed
/// from the list still has one. A broadcast gets one with the first change.
fn row_of(
    view: &impl View,
    keys: &UserKeys<'_>,
    conversation: &ConversationId,
) -> Result<ConversationRow, CommandError> {
    let row = keys.rows().get(view, conversation);
    if row.is_none() && conversation.is_broadcast() {
        let others = keys
            .rows()
            .with_prefix_after(BROADCAST_PREFIX.as_bytes(), b"");
        if others.is_some_and(|rows| rows.count(view) >= BROADCASTS_MAX as usize) {
            let max = BROADCASTS_MAX;
            return Err(CommandError::BroadcastsLimit { max });
        }
        return Ok(ConversationRow {
            timeline_only_through: ALL_TIMELINE_ONLY,
            ..ConversationRow::default()
        });
    }
    row.filter(|row| !row.left)
        .ok_or(CommandError::ConversationNotFound)
}

impl Apply for UpdateConversationState {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<Box<ConversationState>, CommandError> {
        let UpdateConversationState {
            user,
            conversation,
            change,
        } = self;
        let keys = UserKeys::new(&user);
        let before = row_of(view, &keys, &conversation)?;
        if let Some(read) = change.read {
            // A position beyond the timeline would mark future messages as read. `verified_end` is
            // the end according to the conversation's shard, for a position not yet delivered here.
            check_position(&before, read.seq, read.verified_end)?;
        }

        let mut row = before.clone();
        change_row(view, &keys, &conversation, &mut row, &change);

        let draft_key = keys.drafts().key(&conversation);
        let stored_draft = before
            .preferences
            .has_draft
            .then(|| draft_key.get(view))
            .flatten();

        let new_draft = new_draft(change, stored_draft.as_ref());

        // A change without an effect appends no inbox entry.
        if row == before && new_draft.is_none() {
            return Ok(Box::new(ConversationState {
                next_mention: read::next_mention(view, &user, &conversation, &row),
                row,
                draft: stored_draft,
            }));
        }

        let draft = match new_draft {
            None => stored_draft,
            Some(draft) if draft == Draft::default() => {
                view.delete(&draft_key);
                None
            }
            Some(draft) => {
                // The time is also the draft's version, so two changes in one millisecond must differ.
                let before = stored_draft.filter(|_| cx.cluster_version() >= ClusterVersion::V2);
                let at = before.map_or(cx.at, |before| cx.at.max(before.at.later(1)));
                let record = DraftRecord { at, draft };
                cx.save(view, &draft_key, &record);
                Some(record)
            }
        };
        row.preferences.has_draft = draft.is_some();

        // This value marks a broadcast, or a group while it is large.
        if row.timeline_only_through == ALL_TIMELINE_ONLY {
            // The row of a broadcast may be new, and then lacks this key.
            view.put(&keys.large().key(&conversation), b"");
        }

        let entry = InboxEntry::ConversationState(conversation.clone());
        let inbox_seq = append_state_entry(view, cx, &keys, &entry);
        row.changed = inbox_seq;
        // The row of a thread expires when it is quiet, so it needs a timer.
        plan_row(view, cx, &user, &conversation, &mut row);
        cx.save(view, &keys.rows().key(&conversation), &row);
        if row.read_seq > before.read_seq {
            notifications::changed(view, cx, &user, (&conversation, &row), Change::Read);
        }

        let state = Box::new(ConversationState {
            next_mention: read::next_mention(view, &user, &conversation, &row),
            row,
            draft,
        });
        // The side effect only tells connected devices. The stored state does not depend on it.
        if cx.with_deliveries {
            cx.side_effect = Some(SideEffect::ConversationStateChanged {
                user,
                conversation,
                inbox_seq,
                state: state.clone(),
            });
        }
        Ok(state)
    }
}

/// The draft of a change, unless the stored one stays: it is equal, or the change does not know it.
fn new_draft(change: ConversationStateChange, stored: Option<&DraftRecord>) -> Option<Draft> {
    change.draft.filter(|new| match stored {
        Some(stored) => {
            stored.draft != *new && change.replaces_draft_at.is_none_or(|at| at == stored.at)
        }
        // An empty draft, the default, asks for a deletion. So it equals an absent one.
        None => *new != Draft::default(),
    })
}

/// Applies all parts of a change but the draft. The caller saves `row`.
fn change_row(
    view: &mut impl View,
    keys: &UserKeys<'_>,
    conversation: &ConversationId,
    row: &mut ConversationRow,
    change: &ConversationStateChange,
) {
    if let Some(read) = change.read {
        row.preferences.marked_unread = false;
        if read.seq > row.read_seq {
            read_through(view, keys, conversation, row, read.seq);
        }
    }

    if let Some(hidden) = change.hidden {
        row.preferences.hidden_through = row.preferences.hidden_through.max(hidden.through);
        // A message that has arrived after the hidden ones keeps the conversation in the list.
        // `active_seq` is the last entry that has moved the row up.
        row.preferences.hidden |= hidden.hides_conversation && hidden.through >= row.active_seq;
        if hidden.through > row.read_seq {
            read_through(view, keys, conversation, row, hidden.through);
        }
    }
    clear_read_timeline_only(view, keys, conversation, row);

    let set = |now: &mut bool, new: Option<bool>| *now = new.unwrap_or(*now);
    set(&mut row.preferences.pinned, change.pinned);
    set(&mut row.preferences.archived, change.archived);
    set(&mut row.preferences.marked_unread, change.marked_unread);
    row.preferences.is_root_mentioned &= row.preferences.marked_unread;
    if let Some(notifications) = change.notifications {
        row.preferences.notifications = notifications;
    }
}

impl Apply for MarkRead {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<ReadMarked, CommandError> {
        // The gateway needs these two to decide on the read receipt. The reply saves it a query.
        let hides_receipts = read::user_settings(view, &self.user).hides_receipts;
        let blocked = UserKeys::new(&self.user).blocked().get(view);
        let update = UpdateConversationState {
            user: self.user,
            conversation: self.conversation,
            change: ConversationStateChange {
                read: Some(self.marker),
                ..ConversationStateChange::default()
            },
        };
        let state = update.apply(view, cx)?;
        Ok(ReadMarked {
            state,
            hides_receipts,
            blocked: blocked.unwrap_or_default(),
        })
    }
}

impl Apply for NotifyHidden {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<Box<ConversationState>, CommandError> {
        let NotifyHidden {
            user,
            conversation,
            seqs,
        } = self;
        let keys = UserKeys::new(&user);
        let mut row = row_of(view, &keys, &conversation)?;
        // Messages that are in the timeline only never arrive here, so they need no wait.
        let last_known = row.last_delivered.max(row.timeline_only_through);
        if seqs.iter().any(|seq| *seq > last_known) {
            // The message would count as unread when it arrives.
            return Err(CommandError::NotDeliveredYet);
        }

        if let Some((first, last)) = seqs.iter().min().zip(seqs.iter().max()) {
            let change = Change::Removed(*first, *last);
            notifications::changed(view, cx, &user, (&conversation, &row), change);
        }

        let mut entries = Vec::with_capacity(seqs.len());
        for seq in seqs {
            discount(view, cx, &keys, &conversation, &mut row, seq);
            let entry = InboxEntry::Hidden(conversation.clone(), seq);
            let inbox_seq = append_state_entry(view, cx, &keys, &entry);
            row.changed = inbox_seq;
            entries.push((inbox_seq, seq));
        }
        plan_row(view, cx, &user, &conversation, &mut row);
        cx.save(view, &keys.rows().key(&conversation), &row);

        let draft = row.preferences.has_draft;
        let draft = draft.then(|| keys.drafts().get(view, &conversation));
        let state = Box::new(ConversationState {
            next_mention: read::next_mention(view, &user, &conversation, &row),
            row,
            draft: draft.flatten(),
        });
        if cx.with_deliveries {
            cx.side_effect = Some(SideEffect::Hidden {
                user,
                conversation,
                entries,
                unread: state.row.unread,
                mentions: state.row.all_mentions(),
            });
        }
        Ok(state)
    }
}
