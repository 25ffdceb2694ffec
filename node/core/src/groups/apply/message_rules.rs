//! The rules of a group for its members' messages: slow mode, and mentions of all members.
//!
//! Slow mode keeps its time in the reader's record, which stays when a member leaves and returns. A
//! group and its threads share one pause.
//!
//! In *slow mode*, an ordinary member must pause between two messages. The *reader's record* is a
//! user's state in the conversation, apart from their membership. So leaving does not end a pause.

use crate::apply::ApplyContext;
use crate::error::CommandError;
use crate::groups::permissions::{Action, allows};
use crate::groups::settings::{GroupPermission, GroupRules, Role};
use crate::ids::{TimestampMs, UserId};
use crate::keys::{ConversationKeys, Key};
use crate::records::{ConversationHead, ReaderRecord};
use crate::timeline::apply::entries::current_member;
use crate::timeline::delivery::Mentions;
use crate::view::{ReadView, View};

const MS_PER_SECOND: i64 = 1_000;

/// Whether the content mentions all members, although the role does not allow that.
pub(crate) fn has_forbidden_mention(role: Role, rules: GroupRules, content: &[u8]) -> bool {
    !allows(role, Action::MentionAll, rules) && Mentions::of(content) == Mentions::Everyone
}

/// Checks a new message against the rules. Returns the sender's record if slow mode applies, for
/// [`begin_pause`]. Reads nothing in a conversation without such rules.
#[inline]
pub(crate) fn check_message(
    view: &impl ReadView,
    now: TimestampMs,
    keys: &ConversationKeys<'_>,
    head: &ConversationHead,
    sender: &UserId,
    content: &[u8],
) -> Result<Option<ReaderRecord>, CommandError> {
    let rules = head.rules;
    if rules.slow_mode_s == 0 && rules.mention_all_permission == GroupPermission::Everyone {
        return Ok(None);
    }
    let role = current_member(view, keys, head, sender)?.role;
    if has_forbidden_mention(role, rules, content) {
        return Err(CommandError::InsufficientRole);
    }
    check_slow_mode(view, keys, rules, (sender, role), now)
}

/// Begins the pause after a message, if [`check_message`] has returned the sender's record.
#[inline]
pub(crate) fn begin_pause(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    sender: &UserId,
    reader: Option<ReaderRecord>,
) {
    if let Some(mut reader) = reader {
        reader.last_sent_at = Some(cx.at);
        cx.save(view, &pause_key(keys, sender), &reader);
    }
}

/// The record with the sender's pause. For a thread it is that of the parent. Both are in the same
/// slot, and so on one shard, which lets a command of the thread write it.
fn pause_key(keys: &ConversationKeys<'_>, sender: &UserId) -> Key<ReaderRecord> {
    let group = keys.conversation().parent_or_self();
    ConversationKeys::new(&group).readers().key(sender)
}

/// Rejects a sender whose pause has not ended. Returns the sender's record if slow mode applies.
/// It begins no pause, so a caller can use it to test a send in advance.
pub(crate) fn check_slow_mode(
    view: &impl ReadView,
    keys: &ConversationKeys<'_>,
    rules: GroupRules,
    (sender, role): (&UserId, Role),
    now: TimestampMs,
) -> Result<Option<ReaderRecord>, CommandError> {
    if rules.slow_mode_s == 0 || allows(role, Action::SkipSlowMode, rules) {
        return Ok(None);
    }
    let reader = pause_key(keys, sender).get(view).unwrap_or_default();
    let pause_ms = i64::from(rules.slow_mode_s) * MS_PER_SECOND;
    let pause_end = |sent_at: TimestampMs| TimestampMs(sent_at.0.saturating_add(pause_ms));
    let until = reader.last_sent_at.map(pause_end);
    if let Some(until) = until.filter(|until| now < *until) {
        return Err(CommandError::SlowMode { until });
    }
    Ok(Some(reader))
}
