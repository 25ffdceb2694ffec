//! Finds the message or request that a push notification shows, in the conversation's shard.
//!
//! The user's shard sends a [`SourceQuery`] with the unread range, the open request and the blocked users.
//! The answer is the newest entry that may notify the user: the *candidate*.
//!
//! A *request* is an entry that waits for the user's answer, such as an invitation. A *large group*
//! delivers to no inbox, so it indexes mentions itself, in bitmaps called *blocks*.
//! `timeline_only_mentions(None)` has those of all members.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use crate::groups::permissions::{Action, allows};
use crate::groups::settings::Role;
use crate::ids::{Seq, TimestampMs, UserId};
use crate::keys::{ConversationKeys, Table};
use crate::notifications::{Candidate, NotificationKind, RequestKind, SourceQuery};
use crate::read::{Reader, Visibility, offer, support};
use crate::records::{ConversationHead, ConversationInfo, MessageRecord, SeqBlock};
use crate::support::SupportState;
use crate::threads::read::inherited as threads;
use crate::view::ReadView;

/// The maximum number of messages, and of mentions of each kind, that one query checks. Only own
/// messages and those of blocked users make it check more than one. An older message behind more of
/// them does not notify.
const CHECKED_MAX: usize = 256;

/// The answer to a [`SourceQuery`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotificationSource {
    /// The entry that notifies.
    pub candidate: Candidate,
    /// Its record; none if the user must not see its content.
    pub message: Option<MessageRecord>,
    /// The conversation.
    pub info: ConversationInfo,
}

/// A candidate with its record.
type Found = (Candidate, Option<MessageRecord>);

/// The newest unread message or open request that notifies a user; none if there is none.
pub fn notification_source(
    view: &impl ReadView,
    query: &SourceQuery,
    now: TimestampMs,
) -> Option<NotificationSource> {
    let mut reader = Reader::new(view, &query.conversation, &query.user, now);
    let both = [
        newest_message(&reader, query),
        open_request(&mut reader, query),
    ];
    let found = both.into_iter().flatten();
    let (candidate, message) = found.max_by_key(|(candidate, _)| candidate.seq)?;
    let info = threads::info(view, &query.conversation)?;
    Some(NotificationSource {
        candidate,
        message,
        info,
    })
}

/// The newest unread message that notifies the user.
fn newest_message(reader: &Reader<'_, impl ReadView>, query: &SourceQuery) -> Option<Found> {
    let view = reader.view();
    let (first, last) = query.unread?;
    let (user, conversation) = (&query.user, &query.conversation);
    let keys = ConversationKeys::new(conversation);
    let access = reader.access().ok()?;
    // Messages from before the user joined may be readable, but do not notify.
    let range = (first.max(access.member.joined_seq), last);
    let mut timeline = reader.timeline_with(access);

    // The user's shard knows the mentions in the inbox, and this shard those of a large group.
    let seqs = if query.only_mentions {
        let mut seqs = BTreeSet::from_iter(query.mentioned.iter().copied());
        for named in [Some(user), None] {
            let blocks = keys.timeline_only_mentions(named);
            seqs.extend(newest_in_blocks(view, blocks, range));
        }
        seqs.retain(|seq| timeline.is_visible(*seq));
        seqs.into_iter().rev().collect()
    } else {
        timeline.newest_messages(range, CHECKED_MAX)
    };

    seqs.into_iter().find_map(|seq| {
        let message = timeline.entry(seq)?;
        let sender = &message.sender;
        if sender == user || message.changes().deleted.is_some() || query.blocked.contains(sender) {
            return None;
        }

        let names = |named: Option<&UserId>| {
            let blocks = keys.timeline_only_mentions(named);
            let block = blocks.get(view, SeqBlock::of(seq));
            block.is_some_and(|block| block.contains(seq))
        };
        let is_mention = query.mentioned.contains(&seq)
            || names(Some(user))
            || (names(None) && may_mention_all(view, &keys, sender));
        let candidate = Candidate {
            kind: if is_mention {
                NotificationKind::Mention
            } else {
                NotificationKind::Message
            },
            seq,
            sender: Some(sender.clone()),
        };
        // A mention of all by an ordinary member is in `seqs`, but counts as a plain message.
        (is_mention || !query.only_mentions).then_some((candidate, Some(message)))
    })
}

/// The request of the query, if it still waits for the user's answer.
fn open_request(reader: &mut Reader<'_, impl ReadView>, query: &SourceQuery) -> Option<Found> {
    let view = reader.view();
    let request = query.request?;
    let (user, conversation, seq) = (&query.user, &query.conversation, request.seq);
    let (kind, sender, message) = match request.kind {
        RequestKind::Contact => {
            let found = reader.delivered(seq);
            let (message, visibility) = found.filter(|(entry, _)| !entry.is_unavailable())?;
            let sender = message.sender.clone();
            // A request that the user has hidden still notifies, but without its text.
            let shown = (visibility == Visibility::Whole).then_some(message);
            (NotificationKind::Request, sender, shown)
        }
        RequestKind::Invitation => {
            let offer = offer(view, conversation, user).filter(|offer| offer.seq == seq)?;
            (NotificationKind::Request, offer.inviter, None)
        }
        RequestKind::Support => {
            let (_, customer) = conversation.support_pair()?;
            let is_in_team = reader.access().is_ok();
            if !is_in_team || support(view, conversation)?.state != SupportState::Waiting {
                return None;
            }
            let message = reader.message(seq).ok();
            (NotificationKind::Support, customer, message)
        }
        RequestKind::Mention => {
            // The conversation is the thread of a post. The notification shows the post, its root.
            let (posts, root) = conversation.root()?;
            let post = reader.beside(&posts).message(root).ok();
            let post = post.filter(|post| post.changes().deleted.is_none())?;
            (NotificationKind::Mention, post.sender.clone(), Some(post))
        }
        RequestKind::Join => {
            let keys = ConversationKeys::new(conversation);
            let (head, role) = (keys.head().get(view)?, reader.access().ok()?.member.role);
            let (entry, _) = reader.delivered(seq)?;
            let asked = keys.join_requests().get(view, &entry.sender)?;
            // A rejected request keeps its record, with this time.
            if asked.rejected_until.is_some() || !is_told_of_join_requests(role, &head) {
                return None;
            }
            // A stranger puts no text on a lock screen.
            (NotificationKind::JoinRequest, entry.sender, None)
        }
    };

    if sender == *user || query.blocked.contains(&sender) {
        return None;
    }
    let sender = Some(sender);
    Some((Candidate { kind, seq, sender }, message))
}

/// Whether a join request notifies a member. A stranger must not reach all members of a large group.
pub(crate) fn is_told_of_join_requests(role: Role, head: &ConversationHead) -> bool {
    allows(role, Action::Add, head.rules) && (role != Role::Member || !head.is_large)
}

/// Whether `mentions_all` of a sender notifies the members of a large group.
pub(crate) fn may_mention_all(
    view: &impl ReadView,
    keys: &ConversationKeys<'_>,
    sender: &UserId,
) -> bool {
    let member = keys.members().get(view, sender);
    member.is_some_and(|member| member.role != Role::Member)
}

/// The last [`CHECKED_MAX`] messages of a range that are in these blocks, newest first.
pub(crate) fn newest_in_blocks(
    view: &impl ReadView,
    blocks: Table<u64, SeqBlock>,
    (first, last): (Seq, Seq),
) -> Vec<Seq> {
    let mut seqs = Vec::new();
    let range = blocks.range(SeqBlock::of(first), SeqBlock::of(last) + 1);
    range.reversed(true).scan(view, |entry| {
        let all = entry.record().seqs(entry.id()).into_iter().rev();
        seqs.extend(all.filter(|seq| (first..=last).contains(seq)));
        if seqs.len() < CHECKED_MAX {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    });
    seqs.truncate(CHECKED_MAX);
    seqs
}
