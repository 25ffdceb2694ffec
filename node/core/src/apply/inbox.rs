//! The end of a user's inbox: new entries, their expiry timers, and the cursors of devices.
//!
//! Invariant: `inbox_seq` is dense.

use super::{Apply, ApplyContext};
use crate::command::AckCursor;
use crate::error::CommandError;
use crate::ids::{InboxSeq, UserId};
use crate::keys::{Key, UserKeys};
use crate::read;
use crate::records::{CursorRecord, InboxEntry};
use crate::view::View;

/// The maximum number of entries that one command expires.
pub const EXPIRED_TOGETHER: u64 = 256;

/// The bit of [`CachedInbox::lacks_push_targets`] in the cached value.
const LACKS_PUSH_TARGETS: u64 = 1 << 63;

/// What each delivery must know of a user. It is one cached value, so it costs one look-up.
pub(super) struct CachedInbox {
    /// The last entry of the inbox.
    pub head: InboxSeq,
    /// The user is known to have no push target. Replicas differ in this, so it may only save reads:
    /// code that skips a write because of it must also skip that write after reading the state.
    pub lacks_push_targets: bool,
}

impl CachedInbox {
    /// Reads it from the cache, or else from the state.
    #[inline]
    pub fn read(view: &impl View, key: &Key<InboxSeq>, user: &UserId) -> CachedInbox {
        let value = view.cached_value(key);
        let value = value.unwrap_or_else(|| read::inbox_head(view, user).0);
        CachedInbox {
            head: InboxSeq(value & !LACKS_PUSH_TARGETS),
            lacks_push_targets: value & LACKS_PUSH_TARGETS != 0,
        }
    }

    /// Stores it in the cache.
    #[inline]
    pub fn cache(&self, view: &mut impl View, key: &Key<InboxSeq>) {
        let bit = u64::from(self.lacks_push_targets) * LACKS_PUSH_TARGETS;
        view.cache_value(key, self.head.0 | bit);
    }

    /// Whether the cache knows that a user has no push target.
    pub fn lacks_push_targets(view: &impl View, keys: &UserKeys<'_>) -> bool {
        let value = view.cached_value(&keys.inbox_head());
        value.is_some_and(|value| value & LACKS_PUSH_TARGETS != 0)
    }

    /// Keeps the cache current when a user gets a push target.
    pub fn add_push_target(view: &mut impl View, keys: &UserKeys<'_>) {
        let key = keys.inbox_head();
        if let Some(value) = view.cached_value(&key) {
            view.cache_value(&key, value & !LACKS_PUSH_TARGETS);
        }
    }
}

/// The last entry of the inbox, from the cache or else from the state.
pub(super) fn inbox_head(view: &impl View, keys: &UserKeys<'_>, user: &UserId) -> InboxSeq {
    CachedInbox::read(view, &keys.inbox_head(), user).head
}

/// Appends an inbox entry about a change of the user's own state.
pub(super) fn append_state_entry(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &UserKeys<'_>,
    user: &UserId,
    entry: &InboxEntry,
) -> InboxSeq {
    let head_key = keys.inbox_head();
    let mut inbox = CachedInbox::read(view, &head_key, user);
    let inbox_seq = inbox.head.next();
    inbox.head = inbox_seq;
    cx.save(view, &keys.inbox().key(inbox_seq), entry);
    inbox.cache(view, &head_key);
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
        cx.set_job(view, &keys.expiring(at, new));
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
