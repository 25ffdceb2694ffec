//! Unread counts and read positions in a user's conversation rows.
//!
//! Invariant: `row.unread` and `row.mentions` are exact (see [`ConversationRow`]).

use std::ops::ControlFlow;

use super::ApplyContext;
use crate::error::CommandError;
use crate::ids::{ConversationId, InboxSeq, Seq};
use crate::keys::{BlockKind, UserKeys, parse_block};
use crate::records::{
    ConversationPreferences, ConversationRow, InboxRecord, Record as _, SKIP_STRIDES, SeqBlock,
};
use crate::view::{View, intact, load, load_plain};

/// Records that all unread messages of the conversation are in the inbox.
fn clear_timeline_only(
    view: &mut impl View,
    keys: &UserKeys<'_>,
    conversation: &ConversationId,
    row: &mut ConversationRow,
) {
    if row.timeline_only_through != Seq(0) {
        row.timeline_only_through = Seq(0);
        view.delete(&keys.large(conversation));
    }
}

/// The same, if the user has read all messages that are in the timeline only.
pub(super) fn clear_read_timeline_only(
    view: &mut impl View,
    keys: &UserKeys<'_>,
    conversation: &ConversationId,
    row: &mut ConversationRow,
) {
    if row.timeline_only_through <= row.read_seq {
        clear_timeline_only(view, keys, conversation, row);
    }
}

/// Resets a user's state of a conversation that they leave. If they come back, they start afresh,
/// but their hidden history stays hidden.
pub(super) fn leave(
    view: &mut impl View,
    keys: &UserKeys<'_>,
    conversation: &ConversationId,
    row: &mut ConversationRow,
) {
    row.read_seq = row.read_seq.max(row.last_delivered);
    row.unread = 0;
    row.mentions = 0;
    if row.preferences.has_draft {
        view.delete(&keys.draft(conversation));
    }
    clear_timeline_only(view, keys, conversation, row);
    row.preferences = ConversationPreferences {
        hidden_through: row.preferences.hidden_through,
        ..ConversationPreferences::default()
    };
}

/// Stops counting a delivered message as unread, if it was counted.
pub(super) fn discount(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &UserKeys<'_>,
    conversation: &ConversationId,
    row: &mut ConversationRow,
    seq: Seq,
) {
    if seq <= row.read_seq || row.unread == 0 {
        return;
    }
    // Messages from before the user joined were never counted.
    let counted = match last_through(view, keys, row, seq) {
        Position::At(entry) => entry.seq == seq && entry.counts(),
        Position::BeforeAll { .. } => {
            let kind = BlockKind::ExpiredUnread;
            let key = keys.block(kind, conversation, SeqBlock::of(seq));
            let block = load_plain::<SeqBlock>(view, &key);
            block.is_some_and(|block| block.contains(seq))
        }
    };
    if !counted {
        return;
    }
    // Discount a message only once: the reader may hide it, and the sender may delete it later.
    if !add(
        view,
        cx,
        keys,
        BlockKind::Discounted,
        conversation,
        row,
        seq,
    ) {
        return;
    }
    row.unread -= 1;
    if row.mentions == 0 {
        return;
    }
    let key = keys.block(BlockKind::Mentioned, conversation, SeqBlock::of(seq));
    let block = load_plain::<SeqBlock>(view, &key);
    if let Some(mut block) = block
        && block.remove(seq)
    {
        cx.save(view, &key, &block);
        row.mentions -= 1;
    }
}

/// Adds an unread message to the blocks of a kind; false when it is already there. Also deletes
/// blocks whose messages are all read.
pub(super) fn add(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &UserKeys<'_>,
    kind: BlockKind,
    conversation: &ConversationId,
    row: &ConversationRow,
    seq: Seq,
) -> bool {
    let mut read = Vec::new();
    let range = keys.blocks(kind, conversation, 0);
    let first_unread = SeqBlock::of(row.read_seq.next());
    view.scan(&range.from, &range.to, false, &mut |key, _| {
        let block = intact(key, parse_block(key, kind));
        if block >= first_unread {
            return ControlFlow::Break(());
        }
        read.push(block);
        ControlFlow::Continue(())
    });
    for block in read {
        view.delete(&keys.block(kind, conversation, block));
    }
    let key = keys.block(kind, conversation, SeqBlock::of(seq));
    let mut block = load_plain::<SeqBlock>(view, &key).unwrap_or_default();
    let is_new = block.add(seq);
    if is_new {
        cx.save(view, &key, &block);
    }
    is_new
}

/// The number of messages after `seq` in the blocks of a kind.
fn count_after(
    view: &impl View,
    keys: &UserKeys<'_>,
    kind: BlockKind,
    conversation: &ConversationId,
    seq: Seq,
) -> u32 {
    let first = seq.next();
    let range = keys.blocks(kind, conversation, SeqBlock::of(first));
    let mut count = 0;
    view.scan(&range.from, &range.to, false, &mut |key, value| {
        let block = intact(key, SeqBlock::decode_slice(value));
        let is_first = intact(key, parse_block(key, kind)) == SeqBlock::of(first);
        count += block.count_from(if is_first { first } else { Seq(0) });
        ControlFlow::Continue(())
    });
    count
}

/// Sets the read position to `seq`, and recounts the unread messages. Their number must not grow.
pub(super) fn read_through(
    view: &impl View,
    keys: &UserKeys<'_>,
    conversation: &ConversationId,
    row: &mut ConversationRow,
    seq: Seq,
) {
    row.read_seq = seq;
    if seq >= row.last_delivered || row.unread == 0 {
        (row.unread, row.mentions) = (0, 0);
        return;
    }
    // All counted messages, minus those counted at the last entry through `seq`, minus those that
    // were discounted since.
    let counted_before = match last_through(view, keys, row, seq) {
        Position::At(entry) => entry.counted,
        Position::BeforeAll { counted } => {
            let expired = count_after(view, keys, BlockKind::ExpiredUnread, conversation, seq);
            counted - u64::from(expired)
        }
    };
    let discounted = count_after(view, keys, BlockKind::Discounted, conversation, seq);
    let after = row.counted - counted_before - u64::from(discounted);
    row.unread = u32::try_from(after).unwrap_or(u32::MAX);
    if row.mentions > 0 {
        row.mentions = count_after(view, keys, BlockKind::Mentioned, conversation, seq);
    }
}

/// Returns an error unless the timeline has an entry at this read position.
pub(super) fn check_position(
    row: &ConversationRow,
    seq: Seq,
    verified_end: Option<Seq>,
) -> Result<(), CommandError> {
    let exists = seq <= row.last_delivered || verified_end.is_some_and(|end| seq <= end);
    match exists || seq <= row.read_seq {
        true => Ok(()),
        false => Err(CommandError::SeqBeyondEnd {
            end: row.last_delivered,
        }),
    }
}

/// A position among the entries of one conversation in an inbox.
enum Position {
    /// At this entry or after it, and before the next one.
    At(InboxRecord),
    /// Before all remaining entries. `counted` countable messages came before them.
    BeforeAll { counted: u64 },
}

/// Finds the last entry through `seq`. Searches backward from the end: first along the links of the
/// longest stride, then along the shorter ones (each fewer than one stride of the level above),
/// then entry by entry (fewer than [`SKIP_STRIDES`]`[0]`). A link to an expired entry leads too far
/// back, so it is not followed.
fn last_through(
    view: &impl View,
    keys: &UserKeys<'_>,
    row: &ConversationRow,
    seq: Seq,
) -> Position {
    let entry = |at: InboxSeq| match at {
        InboxSeq(0) => None,
        at => load::<InboxRecord>(view, &keys.inbox(at)),
    };
    let Some(mut after) = entry(row.last_inbox_seq) else {
        let counted = row.counted;
        return Position::BeforeAll { counted };
    };
    if after.seq <= seq {
        return Position::At(after);
    }
    let mut skips = row.skips;
    for level in (0..SKIP_STRIDES.len()).rev() {
        while let Some(earlier) = entry(skips[level]).filter(|earlier| earlier.seq > seq) {
            skips = earlier.skips;
            after = earlier;
        }
    }
    while let Some(earlier) = entry(after.previous) {
        if earlier.seq <= seq {
            return Position::At(earlier);
        }
        after = earlier;
    }
    Position::BeforeAll {
        counted: after.counted - u64::from(after.counts()),
    }
}
