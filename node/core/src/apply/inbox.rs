//! The end of a user's inbox: new entries, their expiry timers, and the cursors of devices.
//!
//! Invariant: `inbox_seq` is dense.

use super::{Apply, ApplyContext};
use crate::command::AckCursor;
use crate::error::CommandError;
use crate::ids::{InboxSeq, UserId};
use crate::keys::UserKeys;
use crate::read;
use crate::records::{CursorRecord, InboxEntry};
use crate::view::View;

/// The maximum number of entries that one command expires.
pub const EXPIRED_TOGETHER: u64 = 256;

/// The last entry of the inbox, from the cache or else from the state.
pub(super) fn inbox_head(view: &impl View, keys: &UserKeys<'_>, user: &UserId) -> InboxSeq {
    match view.cached_value(&keys.inbox_head()) {
        Some(head) => InboxSeq(head),
        None => read::inbox_head(view, user),
    }
}

/// Appends an inbox entry about a change of the user's own state.
pub(super) fn append_state_entry(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &UserKeys<'_>,
    user: &UserId,
    entry: &InboxEntry,
) -> InboxSeq {
    let inbox_seq = inbox_head(view, keys, user).next();
    cx.save(view, &keys.inbox().key(inbox_seq), entry);
    view.cache_value(&keys.inbox_head(), inbox_seq.0);
    plan_expiry(view, cx, keys, inbox_seq);
    inbox_seq
}

/// Sets a timer if the new entry completes a group of [`EXPIRED_TOGETHER`] entries.
#[inline]
pub(super) fn plan_expiry(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &UserKeys<'_>,
    new: InboxSeq,
) {
    if new.0.is_multiple_of(EXPIRED_TOGETHER)
        && let Some(at) = cx.batch.expires(cx.at)
    {
        cx.set_timer(view, at, &keys.expiring(at, new));
    }
}

impl Apply for AckCursor {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let keys = UserKeys::new(&self.user);
        let moved = CursorRecord {
            inbox_seq: self.inbox_seq.min(inbox_head(view, &keys, &self.user)),
        };
        let key = keys.cursors().key(&self.device);
        let stored = key.get(view);
        if stored.is_none_or(|stored| stored.inbox_seq < moved.inbox_seq) {
            cx.save(view, &key, &moved);
        }
        Ok(())
    }
}
