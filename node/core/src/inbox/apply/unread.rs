//! Unread counts and read positions in a user's conversation rows.
//!
//! Each inbox entry stores how many messages of its conversation have counted so far. So the unread count
//! after a read is a difference of two such numbers, and needs no scan. The exceptions are in *blocks*,
//! bitmaps of positions ([`BlockKind`]): unread messages that were deleted or hidden (*discounted*),
//! that mention the user, or whose inbox entries have expired.
//!
//! A *row* is the user's summary of one conversation, and a message *counts* if another user sent
//! it. For example, 10 messages have counted, and the user reads through the 7th. One of the last
//! three was deleted, so 10 - 7 - 1 = 2 are unread.
//!
//! A large group puts its messages into no inbox. They are *timeline only*, and not counted here.
//!
//! Invariant: `row.unread` and `row.mentions` are exact (see [`ConversationRow`]).

use std::ops::Range;

use crate::apply::ApplyContext;
use crate::error::CommandError;
use crate::ids::{ConversationId, InboxSeq, Seq, UserId};
use crate::inbox::pages::InboxReader;
use crate::keys::{BlockKind, UserKeys};
use crate::read;
use crate::records::{
    ConversationPreferences, ConversationRow, InboxRecord, SKIP_STRIDES, SeqBlock,
};
use crate::view::{ReadView, View};

/// The maximum number of consecutive blocks that are looked up. A scan finds more of them.
const BLOCK_LOOKUPS_MAX: u64 = 8;

/// Records that all unread messages of the conversation are in the inbox. `timeline_only_through`
/// bounds the messages that are not, and is 0 without any.
fn clear_timeline_only(
    view: &mut impl View,
    keys: &UserKeys<'_>,
    conversation: &ConversationId,
    row: &mut ConversationRow,
) {
    if row.timeline_only_through != Seq(0) {
        row.timeline_only_through = Seq(0);
        view.delete(&keys.large().key(conversation));
    }
}

/// Calls [`clear_timeline_only`] if the user has read all messages that a large group has put into no
/// inbox.
pub(crate) fn clear_read_timeline_only(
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
/// but their hidden history stays hidden. A thread also stays muted, because a mention brings it back.
pub(crate) fn leave(
    view: &mut impl View,
    keys: &UserKeys<'_>,
    conversation: &ConversationId,
    row: &mut ConversationRow,
) {
    // Earlier blocks were deleted when the read position passed them.
    let all = SeqBlock::of(row.read_seq.next())..SeqBlock::of(row.last_delivered) + 1;
    delete_blocks(view, keys, conversation, row, all);
    row.read_seq = row.read_seq.max(row.last_delivered);
    row.unread = 0;
    row.mentions = 0;
    if row.preferences.has_draft {
        view.delete(&keys.drafts().key(conversation));
    }
    clear_timeline_only(view, keys, conversation, row);
    row.preferences = ConversationPreferences {
        hidden_through: row.preferences.hidden_through,
        notifications: row
            .preferences
            .notifications
            .filter(|_| conversation.is_thread()),
        ..ConversationPreferences::default()
    };
}

/// Stops counting a delivered message as unread, if it was counted.
pub(crate) fn discount(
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
        Position::At(_, entry) => entry.seq == seq && entry.counts(),
        Position::BeforeAll { .. } => {
            let block = keys
                .expired_unread(conversation)
                .get(view, SeqBlock::of(seq));
            block.is_some_and(|block| block.contains(seq))
        }
    };
    if !counted {
        return;
    }

    // Discount a message only once: the reader may hide it, and the sender may delete it later.
    if !add(view, cx, keys, BlockKind::Discounted, conversation, &[seq]) {
        return;
    }
    row.unread -= 1;
    if row.mentions == 0 {
        return;
    }
    let key = keys.mentioned(conversation).key(SeqBlock::of(seq));
    let block = key.get(view);
    if let Some(mut block) = block
        && block.remove(seq)
    {
        cx.save(view, &key, &block);
        row.mentions -= 1;
    }
}

/// Adds ascending unread messages to the blocks of a kind; false when all are already there.
pub(crate) fn add(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &UserKeys<'_>,
    kind: BlockKind,
    conversation: &ConversationId,
    seqs: &[Seq],
) -> bool {
    let mut has_new = false;
    for seqs in seqs.chunk_by(|a, b| SeqBlock::of(*a) == SeqBlock::of(*b)) {
        let key = keys.blocks(kind, conversation).key(SeqBlock::of(seqs[0]));
        let mut block = key.get(view).unwrap_or_default();
        seqs.iter().for_each(|seq| has_new |= block.add(*seq));
        cx.save(view, &key, &block);
    }
    has_new
}

/// The stored blocks of a kind with these numbers.
fn blocks(
    view: &impl View,
    keys: &UserKeys<'_>,
    kind: BlockKind,
    conversation: &ConversationId,
    numbers: Range<u64>,
) -> Vec<(u64, SeqBlock)> {
    let table = || keys.blocks(kind, conversation);
    if numbers.end > numbers.start + BLOCK_LOOKUPS_MAX {
        let range = table().range(numbers.start, numbers.end);
        return range.records(view, usize::MAX);
    }
    Vec::from_iter(numbers.filter_map(|number| Some((number, table().get(view, number)?))))
}

/// Deletes the blocks of all kinds with these numbers.
fn delete_blocks(
    view: &mut impl View,
    keys: &UserKeys<'_>,
    conversation: &ConversationId,
    row: &ConversationRow,
    numbers: Range<u64>,
) {
    // Only counted messages are in blocks.
    for kind in BlockKind::ALL.into_iter().filter(|_| row.counted > 0) {
        for (number, _) in blocks(view, keys, kind, conversation, numbers.clone()) {
            view.delete(&keys.blocks(kind, conversation).key(number));
        }
    }
}

/// Sets the read position to `seq`, and recounts the unread messages. Their number must not grow.
/// Deletes the blocks that the position has passed.
pub(crate) fn read_through(
    view: &mut impl View,
    keys: &UserKeys<'_>,
    conversation: &ConversationId,
    row: &mut ConversationRow,
    seq: Seq,
) {
    let (first, end) = (
        SeqBlock::of(seq.next()),
        SeqBlock::of(row.last_delivered) + 1,
    );
    let passed = SeqBlock::of(row.read_seq.next())..first.min(end);
    delete_blocks(view, keys, conversation, row, passed);
    row.read_seq = seq;
    if seq >= row.last_delivered || row.unread == 0 {
        (row.unread, row.mentions) = (0, 0);
        return;
    }

    let count_after = |kind| -> u32 {
        // Only the first block is counted in part. `Seq(0)` stands for the start of any block.
        let from = |number| if number == first { seq.next() } else { Seq(0) };
        let unread = blocks(view, keys, kind, conversation, first..end).into_iter();
        unread.map(|(at, block)| block.count_from(from(at))).sum()
    };
    // All counted messages, minus those counted at the last entry through `seq`, minus those that
    // were discounted since.
    let counted_before = match last_through(view, keys, row, seq) {
        Position::At(_, entry) => entry.counted,
        Position::BeforeAll { counted } => {
            // `counted` includes all expired messages. Those after `seq` are still unread.
            let expired = count_after(BlockKind::ExpiredUnread);
            counted - u64::from(expired)
        }
    };
    let discounted = count_after(BlockKind::Discounted);
    let after = row.counted - counted_before - u64::from(discounted);
    row.unread = u32::try_from(after).unwrap_or(u32::MAX);
    if row.mentions > 0 {
        row.mentions = count_after(BlockKind::Mentioned);
    }
}

/// Returns an error unless the timeline has an entry at this read position. This shard knows only
/// the delivered entries, so the gateway supplies `verified_end` from the conversation's shard.
pub(crate) fn check_position(
    row: &ConversationRow,
    seq: Seq,
    verified_end: Option<Seq>,
) -> Result<(), CommandError> {
    let exists = seq <= row.last_delivered || verified_end.is_some_and(|end| seq <= end);
    if exists || seq <= row.read_seq {
        Ok(())
    } else {
        Err(CommandError::SeqBeyondEnd {
            end: row.last_delivered,
        })
    }
}

/// Those of `seqs` that are in a user's inbox; none if the user has no row of the conversation.
pub fn received(
    view: &impl ReadView,
    user: &UserId,
    conversation: &ConversationId,
    mut seqs: Vec<Seq>,
) -> Option<Vec<Seq>> {
    let keys = UserKeys::new(user);
    let row = keys.rows().get(view, conversation)?;
    seqs.retain(|seq| {
        matches!(last_through(view, &keys, &row, *seq), Position::At(_, entry) if entry.seq == *seq)
    });
    Some(seqs)
}

/// Where an entry of a conversation is in an inbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InboxPlace {
    /// At this position.
    At(InboxSeq),
    /// It was not delivered.
    Absent,
    /// It may have been among the entries that have expired.
    Expired,
}

/// Finds an entry of the row's conversation in a user's inbox.
pub(crate) fn inbox_place(
    view: &impl ReadView,
    user: &UserId,
    row: &ConversationRow,
    seq: Seq,
) -> InboxPlace {
    let keys = UserKeys::new(user);
    match last_through(view, &keys, row, seq) {
        Position::At(at, entry) if entry.seq == seq => InboxPlace::At(at),
        Position::BeforeAll { .. }
            if seq <= row.last_delivered && read::expired_through(view, user).0 > 0 =>
        {
            InboxPlace::Expired
        }
        _ => InboxPlace::Absent,
    }
}

/// A position among the entries of one conversation in an inbox.
enum Position {
    /// At this entry or after it, and before the next one.
    At(InboxSeq, InboxRecord),
    /// Before all remaining entries. `counted` countable messages came before them.
    BeforeAll { counted: u64 },
}

/// Finds the last entry through `seq`. Searches backward from the end: first along the links of the
/// longest stride, then along the shorter ones (each fewer than one stride of the level above),
/// then entry by entry (fewer than [`SKIP_STRIDES`]`[0]`). A link to an expired entry leads too far
/// back, so it is not followed.
///
/// Each entry links to the previous one of its conversation. Each 64th and each 4,096th entry also
/// links to the previous such entry; these distances are the *strides*.
fn last_through(
    view: &impl ReadView,
    keys: &UserKeys<'_>,
    row: &ConversationRow,
    seq: Seq,
) -> Position {
    let mut inbox = InboxReader::new(keys);
    let mut entry = |at| inbox.message(view, at);
    let Some(mut after) = entry(row.last_inbox_seq) else {
        let counted = row.counted;
        return Position::BeforeAll { counted };
    };
    if after.seq <= seq {
        return Position::At(row.last_inbox_seq, after);
    }

    // `after` is always the oldest known entry after `seq`.
    let mut skips = row.skips;
    for level in (0..SKIP_STRIDES.len()).rev() {
        while let Some(earlier) = entry(skips[level]).filter(|earlier| earlier.seq > seq) {
            skips = earlier.skips;
            after = earlier;
        }
    }
    while let Some(earlier) = entry(after.previous) {
        if earlier.seq <= seq {
            return Position::At(after.previous, earlier);
        }
        after = earlier;
    }
    Position::BeforeAll {
        // `after` is the oldest remaining entry, and its number includes the entry itself.
        counted: after.counted - u64::from(after.counts()),
    }
}
