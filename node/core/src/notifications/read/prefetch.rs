//! The keys that the steps of a notification are likely to read.
//!
//! A leader fetches them for many users at once, on a blocking thread. Its commands then find them
//! in the cache, and delay no send. They are only hints: a missing key costs one more read.
//!
//! Each function mirrors the reads of the function that its comment names, and must follow its
//! changes. A *block* is a bitmap of consecutive entries. Only the newest block is fetched, because
//! a notification shows the newest entry.

use crate::ids::{ConversationId, UserId};
use crate::keys::{ConversationKeys, KeyRange, UserKeys};
use crate::notifications::{SourceQuery, Subject, SummaryQuery};
use crate::records::{NotificationRecord, SeqBlock};
use crate::view::ReadView;

/// The keys `[from, to)`.
pub type Bounds = (Vec<u8>, Vec<u8>);

/// For [`crate::command::NotifyMembers`], if the member has a target.
pub fn member(user: &UserId, conversation: &ConversationId) -> [Vec<u8>; 3] {
    let (keys, subject) = (
        UserKeys::new(user),
        Subject::Conversation(conversation.clone()),
    );
    [
        keys.rows().key(conversation).to_vec(),
        keys.settings().to_vec(),
        keys.notifications().key(subject).to_vec(),
    ]
}

/// For [`crate::read::pending_notification`], and for the commands of its attempts.
pub fn pending(user: &UserId, subject: &Subject, record: &NotificationRecord) -> Vec<Vec<u8>> {
    let keys = UserKeys::new(user);
    let mut all = vec![
        keys.push_devices().to_vec(),
        keys.settings().to_vec(),
        keys.user().to_vec(),
    ];
    for target in &record.targets {
        all.push(keys.push_targets().key(&target.device).to_vec());
    }
    if let Subject::Conversation(conversation) = subject {
        all.push(keys.rows().key(conversation).to_vec());
        all.push(keys.blocked().to_vec());
        // `discounted` has the messages that were deleted or hidden after they counted as unread.
        let block = record.messages.map(|span| SeqBlock::of(span.last));
        all.extend(block.map(|block| keys.discounted(conversation).key(block).to_vec()));
    }
    all
}

/// The scan of [`crate::read::pending_notification`].
pub fn devices(user: &UserId) -> Bounds {
    bounds(&UserKeys::new(user).devices().all())
}

/// The scan of [`crate::read::UnreadRows::read`].
/// A *row* is one conversation in the user's list.
pub fn rows(user: &UserId) -> Bounds {
    bounds(&UserKeys::new(user).rows().all())
}

/// For [`crate::read::notification_source`]: the keys that differ between members.
pub fn source(query: &SourceQuery) -> Vec<Vec<u8>> {
    let keys = ConversationKeys::new(&query.conversation);
    let block = query.unread.map(|(_, last)| SeqBlock::of(last));
    block.map_or_else(Vec::new, |block| reader(&keys, &query.user, block))
}

/// For [`crate::read::large_group_summary`]: the keys that differ between members. Reads the head.
pub fn summary(view: &impl ReadView, query: &SummaryQuery) -> Vec<Vec<u8>> {
    let (keys, user) = (ConversationKeys::new(&query.conversation), &query.user);
    let block = SeqBlock::of(keys.head().get(view).unwrap_or_default().last_seq);
    let mut all = reader(&keys, user, block);
    // *Timeline-only* messages are in no inbox, because the group was large when they were sent.
    // This block has those that the user sent.
    all.push(keys.timeline_only_sent(user).key(block).to_vec());
    all
}

/// The keys of one member in a conversation: membership, hidden messages, and mentions in `block`.
fn reader(keys: &ConversationKeys<'_>, user: &UserId, block: u64) -> Vec<Vec<u8>> {
    vec![
        keys.members().key(user).to_vec(),
        keys.readers().key(user).to_vec(),
        keys.timeline_only_mentions(Some(user)).key(block).to_vec(),
    ]
}

fn bounds<I, R>(range: &KeyRange<I, R>) -> Bounds {
    (range.from.to_vec(), range.to.to_vec())
}
