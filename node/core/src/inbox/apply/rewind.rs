//! Removes entries from an inbox that their conversation has lost.
//!
//! After an unsafe recovery, an inbox in another shard can be ahead of a timeline, and new entries
//! get the `seq` of lost ones. A read that notices this first sends [`RewindInbox`]. A delivery
//! notices it by its date. `end` is the last `seq` that the timeline has kept.
//!
//! An *unsafe recovery* restarts a shard from a replica that lacks the last committed entries. The
//! *row* is the user's summary of the conversation, and its *version* the inbox entry of its last
//! change. *Blocks* are bitmaps of positions, such as those of unread mentions.
//!
//! Invariant: the inbox stays dense, and the row's counts match its entries. The effects of lost
//! deletions and departures stay, because no entry records them.

use super::entries::{append_state_entry, rewrite_page};
use super::unread::{leave, read_through};
use crate::apply::{Apply, ApplyContext};
use crate::command::RewindInbox;
use crate::error::CommandError;
use crate::groups::apply::group_count::count_group;
use crate::ids::{ConversationId, InboxSeq, Seq, UserId};
use crate::inbox::pages::{InboxReader, page_of};
use crate::keys::{BlockKind, UserKeys};
use crate::names::apply as names;
use crate::notifications::apply::pending::{self as notifications, Change};
use crate::records::{ConversationRow, InboxEntry, SKIP_STRIDES, SeqBlock};
use crate::view::View;

impl Apply for RewindInbox {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let key = UserKeys::new(&self.user).rows().key(&self.conversation);
        // Rewind only a row that is beyond the timeline, and has not changed since `end` was read.
        // A changed row may have new entries that are not lost.
        let row = key.get(view).filter(|row| {
            row.version() <= self.inbox_head && row.last_delivered.max(row.read_seq) > self.end
        });
        if let Some(mut row) = row {
            rewind(view, cx, &self.user, &self.conversation, &mut row, self.end);
            cx.save(view, &key, &row);
        }
        Ok(())
    }
}

/// Undoes the deliveries and reads after `end`, and appends an entry about the new state. The
/// caller saves `row`.
pub(crate) fn rewind(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    user: &UserId,
    conversation: &ConversationId,
    row: &mut ConversationRow,
    end: Seq,
) {
    let keys = UserKeys::new(user);
    let was_member = row.is_member();
    let state_entry = InboxEntry::ConversationState(conversation.clone());
    let (mut first_lost, version) = (None, row.version());

    // Walk back along the conversation's entries, and undo what each lost one did to the row's links.
    // `delivered` is the number of the row's last entry. An entry whose number is a multiple of a
    // stride is on that level of a skip list, and links to the previous one there.
    let mut inbox = InboxReader::new(&keys);
    while let Some(lost) = inbox.message(view, row.last_inbox_seq)
        && lost.seq > end
    {
        for (level, stride) in SKIP_STRIDES.into_iter().enumerate() {
            if row.delivered.is_multiple_of(stride) {
                row.skips[level] = lost.skips[level];
            }
        }
        row.delivered -= 1;
        row.counted -= u64::from(lost.counts());
        first_lost = Some(std::mem::replace(&mut row.last_inbox_seq, lost.previous));
    }

    // An inbox has no gaps, so each lost entry becomes one about the conversation's state. None
    // follows the row's version, so later pages need no change.
    if let Some(first_lost) = first_lost {
        let replace = |_, entry| {
            let is_lost = match &entry {
                InboxEntry::Message(one) => one.conversation == *conversation && one.seq > end,
                InboxEntry::Hidden(of, seq) => of == conversation && *seq > end,
                _ => false,
            };
            Some(if is_lost { state_entry.clone() } else { entry })
        };
        for page in page_of(first_lost)..=page_of(version) {
            rewrite_page(view, cx, &keys, page, replace);
        }
    }

    // No position may stay beyond `end`.
    for kind in BlockKind::ALL {
        truncate_blocks(view, cx, &keys, kind, conversation, end);
    }
    row.last_delivered = row.last_delivered.min(end);
    row.active_seq = row.active_seq.min(end);
    row.preferences.hidden_through = row.preferences.hidden_through.min(end);
    // While a group is large, its messages reach no inbox. `timeline_only_through` is then the
    // marker `ALL_TIMELINE_ONLY`, which is no position and must stay.
    if !row.is_large() {
        // 0 would mean that the row has no key among the large groups, so it stays above that.
        row.timeline_only_through = row.timeline_only_through.min(end.max(Seq(1)));
    }
    // This recounts the unread messages, so it must follow the repair of the links and the blocks.
    read_through(view, &keys, conversation, row, row.read_seq.min(end));

    if first_lost.is_some() && row.last_inbox_seq == InboxSeq(0) {
        // No entry of the conversation remains, so the user's joining is lost, too.
        (row.left, row.is_invited) = (true, false);
        leave(view, &keys, conversation, row);
        names::remove_member(view, cx, conversation, user);
    }
    if was_member != row.is_member() {
        count_group(view, cx, &keys, conversation, row);
    }

    notifications::changed(view, cx, user, (conversation, &*row), Change::Rewound(end));
    row.changed = append_state_entry(view, cx, &keys, &state_entry);
}

/// Removes the messages after `end` from the blocks of a kind.
fn truncate_blocks(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &UserKeys<'_>,
    kind: BlockKind,
    conversation: &ConversationId,
    end: Seq,
) {
    let first = SeqBlock::of(end);
    let blocks = keys.blocks(kind, conversation).starting_at(first);
    for (number, mut block) in blocks.records(view, usize::MAX) {
        for seq in block.seqs(number).into_iter().filter(|seq| *seq > end) {
            block.remove(seq);
        }
        cx.save(view, &keys.blocks(kind, conversation).key(number), &block);
    }
}
