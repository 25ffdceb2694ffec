//! Large groups, whose messages are in no inbox: the switch between the two sizes, and the index
//! from which each member's unread count is computed.
//!
//! A *block* is a bitmap of 1,024 positions of a timeline ([`SeqBlock`]).
//!
//! A message that is in no inbox is recorded in the blocks of [`crate::keys::TIMELINE_ONLY`] until
//! it is deleted, and in the blocks of its sender and of the users whom it mentions.
//! [`crate::read::large_group_summary`] counts them. Messages in inboxes are counted there. The two
//! counts add up, however often a group has changed its size.
//!
//! The *outbox* is the part of the timeline that is not delivered yet. *Trimming* deletes the
//! oldest entries for the retention. An entry that is not `countable` is a system message.
//!
//! Invariants: a group changes its size with one system message, which all members get, and only
//! after the previous such message was delivered. So an outbox contains at most two ways of
//! delivery.

use crate::apply::ApplyContext;
use crate::groups::settings::GroupSize;
use crate::ids::{Seq, UserId};
use crate::keys::{ConversationKeys, Key, Table};
use crate::notifications::apply::jobs;
use crate::records::{ConversationHead, MessageRecord, SeqBlock};
use crate::timeline::delivery::Mentions;
use crate::view::View;

/// The hysteresis between the sizes: a large group becomes small again when it is this fraction
/// (1/10) below the threshold. So it does not switch with every member who joins or leaves.
const SMALL_AGAIN_PART: u32 = 10;
/// The maximum number of old blocks that a new block deletes. It bounds the work of one send, and
/// later blocks delete the rest.
const TRIMMED_BLOCKS_MAX: usize = 16;

/// The group's new size, if it changes with the next entry. Stores that size in `head`, so the
/// caller must append this entry. While the last change is after `delivered_through`, the size
/// stays, and a later call changes it.
pub(crate) fn resize(head: &mut ConversationHead, delivered_through: Seq) -> Option<GroupSize> {
    // A room with members is always large.
    let threshold = if head.is_room {
        0
    } else {
        head.rules.large_group_threshold
    };
    let threshold = if head.is_large {
        threshold - threshold / SMALL_AGAIN_PART
    } else {
        threshold
    };
    let is_large = head.member_count > threshold;
    if is_large == head.is_large || delivered_through < head.resized_seq {
        return None;
    }
    head.is_large = is_large;
    head.resized_seq = head.last_seq.next();

    Some(head.size())
}

/// Indexes the new last entry of a large group.
pub(crate) fn index(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    head: &ConversationHead,
    message: &MessageRecord,
) {
    let seq = head.last_seq;

    if !message.countable {
        return;
    }
    let block = SeqBlock::of(seq);
    add(view, cx, &keys.timeline_only().key(block), seq);
    let sent = keys.timeline_only_sent(&message.sender).key(block);
    add(view, cx, &sent, seq);
    let mentions = Mentions::of_message(message);
    // Push notifications usually begin with the delivery to an inbox. This message has none, so a
    // job must tell the members.
    jobs::announce_message(view, cx, keys, head, (message, &mentions));

    // `None` is the key for mentions of all members.
    let mut name = |user: Option<&UserId>| {
        let key = keys.timeline_only_mentions(user).key(block);
        delete_trimmed_blocks(view, head, keys.timeline_only_mentions(user), &key);
        add(view, cx, &key, seq);
    };
    match mentions {
        Mentions::Nobody => {}
        Mentions::Users(users) => users.iter().for_each(|user| name(Some(user))),
        Mentions::Everyone => name(None),
    }
}

/// Deletes a user's blocks of trimmed entries, if `next` begins a new block. Trimming cannot do that,
/// because it would have to scan the blocks of all users.
pub(crate) fn delete_trimmed_blocks(
    view: &mut impl View,
    head: &ConversationHead,
    blocks: Table<u64, SeqBlock>,
    next: &Key<SeqBlock>,
) {
    let first_kept = SeqBlock::of(head.trimmed_through.next());
    // `next` is missing only before the first entry of its block, so this scan is rare.
    if first_kept > 0 && view.get(next).is_none() {
        blocks.range(0, first_kept).delete(view, TRIMMED_BLOCKS_MAX);
    }
}

/// Adds an entry to the block under `key`.
pub(crate) fn add(view: &mut impl View, cx: &mut ApplyContext<'_>, key: &Key<SeqBlock>, seq: Seq) {
    let mut block = key.get(view).unwrap_or_default();
    block.add(seq);
    cx.save(view, key, &block);
}

/// Stops counting a message as unread. False when it is in inboxes, which must then be updated.
/// The blocks of its sender and its mentions stay, because counts use only their positions that
/// are also in [`crate::keys::TIMELINE_ONLY`].
pub(crate) fn unindex(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    seq: Seq,
) -> bool {
    remove(view, cx, &keys.timeline_only().key(SeqBlock::of(seq)), seq)
}

/// Removes a message from a block; false when it is not there.
fn remove(view: &mut impl View, cx: &mut ApplyContext<'_>, key: &Key<SeqBlock>, seq: Seq) -> bool {
    let block = key.get(view);
    let Some(mut block) = block.filter(|block| block.contains(seq)) else {
        return false;
    };
    block.remove(seq);
    if block == SeqBlock::default() {
        view.delete(key)
    } else {
        cx.save(view, key, &block)
    }
    true
}

/// Removes the index records of a trimmed message. Mentions from before an edit or a deletion stay
/// until [`delete_trimmed_blocks`].
pub(crate) fn trim(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    seq: Seq,
    message: &MessageRecord,
) {
    let block = SeqBlock::of(seq);
    let sent = keys.timeline_only_sent(&message.sender).key(block);
    // The sender's block still has a deleted message, so it tells whether this one was ever
    // indexed.
    if !remove(view, cx, &sent, seq) {
        return;
    }
    unindex(view, cx, keys, seq);
    let mut unname = |user: Option<&UserId>| {
        remove(view, cx, &keys.timeline_only_mentions(user).key(block), seq);
    };
    match Mentions::of_message(message) {
        Mentions::Nobody => {}
        Mentions::Users(users) => users.iter().for_each(|user| unname(Some(user))),
        Mentions::Everyone => unname(None),
    }
}
