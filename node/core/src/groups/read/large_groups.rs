//! The recipients of timeline entries, and the summary of a large group for one member. Messages of
//! large groups are in no inbox.
//!
//! The fan-out, which copies entries to inboxes, asks [`recipients`] for each entry. A member's
//! *row*, their summary of a conversation, counts only the messages in their inbox. So a
//! conversation list adds a [`LargeGroupSummary`] from the group's shard to it. That counts in
//! *blocks*, bitmaps of 1,024 positions. An entry that is not `countable` is a system message.

use std::collections::BTreeMap;

use carillon_codec::{Decode, Encode};

use crate::contacts::consent::InvitationChange;
use crate::error::CommandError;
use crate::feeds::read::followers;
use crate::ids::{ConversationId, Seq, UserId};
use crate::keys::{ConversationKeys, Table, UserKeys};
use crate::kinds;
use crate::read::{message, offer, row};
use crate::records::{ConversationRow, LastMessage, MemberRecord, MessageRecord, SeqBlock};
use crate::threads::read::recipients as thread_recipients;
use crate::timeline::delivery::{DeliveryInfo, Mentions};
use crate::timeline::system_message::{self, AffectedUsers};
use crate::view::ReadView;

/// The maximum number of large groups, or of channels, that a read takes: ten times the default of
/// `clients.groups_max`, which API keys may exceed.
pub(crate) const LARGE_GROUPS_MAX: u32 = 20_000;

/// The users who get the entry `seq` in their inboxes, each with whether the entry removes them
/// from the conversation.
///
/// For a small group, these are all users with a membership period that includes the entry, and
/// the message whose edit or deletion it reports, unless the history is visible. For a
/// large group, these are only the users whom the entry affects. Only its deletion and entries that
/// remove counted messages need a list of all members.
///
/// Invited users get the entries about their invitations. They count as removed, because they are
/// no members afterwards.
pub fn recipients(
    view: &impl ReadView,
    conversation: &ConversationId,
    seq: Seq,
) -> Vec<(UserId, bool)> {
    let entry = message(view, conversation, seq);
    if conversation.is_posts() {
        let of = |entry: MessageRecord| followers::recipients(view, conversation, seq, &entry);
        return entry.map(of).unwrap_or_default();
    }
    if conversation.is_thread() {
        let of =
            |entry: MessageRecord| thread_recipients::recipients(view, conversation, seq, &entry);
        return entry.map(of).unwrap_or_default();
    }
    let system_message = entry.as_ref().filter(|entry| !entry.countable);
    let invitations = system_message.and_then(|entry| system_message::invitations(&entry.content));
    let mut recipients = receiving_members(view, conversation, seq, entry);
    if let Some((change, mut users)) = invitations {
        // Only users whose offer is this entry get a new invitation; the others block the inviter
        // or have an earlier offer. An end goes to all, and the shard of a user who never got the
        // invitation ignores it.
        if change == InvitationChange::Begin {
            users.retain(|user| {
                offer(view, conversation, user).is_some_and(|offer| offer.seq == seq)
            });
        }
        recipients.extend(users.into_iter().map(|user| (user, true)));
    }
    recipients
}

/// All properties of an entry that matter for its delivery. It reads the state only for posts and
/// system messages.
pub fn delivery_info(
    view: &impl ReadView,
    conversation: &ConversationId,
    entry: &MessageRecord,
) -> DeliveryInfo {
    let mut info = DeliveryInfo::of(entry);
    info.feed = followers::feed_delivery(view, conversation, entry);
    // Of all system messages of a thread, only a join and the mention in a post give their users a
    // row. Their shards recognize these by this mention.
    if !entry.countable && conversation.is_thread() {
        if system_message::is_users_mentioned(&entry.content) {
            info.mentions = Mentions::from(entry.reached_users().to_vec());
        } else if let AffectedUsers::Users(users) = system_message::affected_users(&entry.content) {
            info.mentions = Mentions::Users(users);
        }
    }
    info
}

/// The [`recipients`] among the members of a group or a direct conversation.
fn receiving_members(
    view: &impl ReadView,
    conversation: &ConversationId,
    seq: Seq,
    entry: Option<MessageRecord>,
) -> Vec<(UserId, bool)> {
    let keys = ConversationKeys::new(conversation);
    let head = keys.head().get(view).unwrap_or_default();
    // The recipient has a shadow block on the sender, who must not notice it.
    if let Some(entry) = entry.as_ref().filter(|entry| entry.is_withheld) {
        return vec![(entry.sender.clone(), false)];
    }

    // The group was small at `seq`, or this entry changes its size.
    if head.is_for_all_inboxes(seq) {
        // `changed` is the message that an edit or a deletion is about. A member who may not see
        // that message must not get its change.
        let changed = entry.and_then(|entry| entry.changed);
        let earlier = changed
            .filter(|changed| !changed.is_history_visible)
            .map_or(seq, |changed| changed.seq);
        return select_members(view, conversation, |member| {
            member
                .receives_both(earlier, seq)
                .then(|| member.leaves_at(seq))
        });
    }

    // The group is large, so only some system messages go to inboxes.
    let Some(system_message) = entry.filter(|entry| !entry.countable) else {
        return Vec::new();
    };
    // `reads` marks trimmed or imported messages as read, and `deletes` names a deleted one.
    // Members who got these in their inboxes, while the group was small, may count them as unread.
    // Members who joined after this system message do not.
    let counted = |member: &MemberRecord| member.is_current() && member.receives(seq);
    if system_message.reads.is_some() {
        return select_members(view, conversation, |member| {
            counted(member).then_some(false)
        });
    }
    if let Some(deleted) = system_message.deletes {
        return select_members(view, conversation, |member| {
            (counted(member) && member.receives(deleted)).then_some(false)
        });
    }

    let all = |users: Vec<UserId>, leaves| users.into_iter().map(|user| (user, leaves)).collect();
    match system_message::affected_users(&system_message.content) {
        AffectedUsers::Nobody => Vec::new(),
        AffectedUsers::Users(users) if head.is_room => {
            // Skip visitors: a room is in the conversation lists of its members only.
            let is_member = |user: &UserId| {
                let member = keys.members().get(view, user);
                member.is_some_and(|member| member.is_current())
            };
            all(users.into_iter().filter(is_member).collect(), false)
        }
        AffectedUsers::Users(users) => all(users, false),
        AffectedUsers::Leaving(users) => all(users, true),
        AffectedUsers::EveryoneLeaves => select_members(view, conversation, |member| {
            member.is_current().then_some(true)
        }),
    }
}

/// The members for whom `chosen` returns a value, which says whether they leave with the entry.
fn select_members(
    view: &impl ReadView,
    conversation: &ConversationId,
    chosen: impl Fn(&MemberRecord) -> Option<bool>,
) -> Vec<(UserId, bool)> {
    let members = ConversationKeys::new(conversation).members().all();
    members.select(view, usize::MAX, |entry| {
        chosen(&entry.record()).map(|leaves| (entry.id(), leaves))
    })
}

/// The state of a large group for one of its members, which the member's own shard does not know.
/// Also for groups that were large before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct LargeGroupSummary {
    /// The group is large now.
    pub is_large: bool,
    /// Its last entry.
    pub last_seq: Seq,
    /// Its last message.
    pub last_message: LastMessage,
    /// It is a channel or a broadcast, whose messages all notify by default.
    pub notifies_all: bool,
    /// It has new entries since the list that [`crate::read::RowFilter::ChangedAfter`] refers to. The
    /// caller sets this.
    pub has_news: bool,
    /// Unread messages from other users that are in no inbox.
    pub unread: u32,
    /// The number of these messages that mention the member.
    pub mentions: u32,
    /// The first of these messages that mentions the member; 0: none.
    pub next_mention: Seq,
}

/// The summary of a group for a member who has read through `read_seq`; none for users who are not
/// in the group.
pub fn large_group_summary(
    view: &impl ReadView,
    conversation: &ConversationId,
    user: &UserId,
    read_seq: Seq,
) -> Option<LargeGroupSummary> {
    let keys = ConversationKeys::new(conversation);
    let member = keys.members().get(view, user);
    let head = keys.head().get(view)?;
    let member = head.find_member(member)?;
    let mut large_group_summary = LargeGroupSummary {
        is_large: head.is_large,
        last_seq: head.last_seq,
        last_message: head.last_message,
        notifies_all: kinds::notifies_all(&head),
        ..LargeGroupSummary::default()
    };

    // Messages count only if they are unread, from after the joining, and not hidden, trimmed or
    // imported.
    let reader = keys.readers().get(view, user).unwrap_or_default();
    let read = read_seq.max(member.joined_seq).max(reader.hidden_through);
    let read = read.max(head.trimmed_through).max(head.imported_through);
    let first = read.next();
    // `timeline_only` has a bit for each message that is in no inbox. The user's own and hidden
    // ones are subtracted.
    let blocks = keys.timeline_only().starting_at(SeqBlock::of(first));
    blocks.for_each(view, |entry| {
        let (number, mut unread) = (entry.id(), entry.record());
        let own = keys.timeline_only_sent(user).get(view, number);
        let hidden = reader.hides.then(|| keys.hidden(user).get(view, number));
        for excluded in [own, hidden.flatten()].into_iter().flatten() {
            unread.subtract(&excluded);
        }
        // Only the first block is counted in part. `Seq(0)` stands for the start of any block.
        let from = if number == SeqBlock::of(first) {
            first
        } else {
            Seq(0)
        };
        large_group_summary.unread += unread.count_from(from);

        let mut named = SeqBlock::default();
        // `None` is the key for mentions of all members.
        for user in [Some(user), None] {
            if let Some(naming) = keys.timeline_only_mentions(user).get(view, number) {
                named.unite(&naming);
            }
        }
        named.intersect(&unread);
        large_group_summary.mentions += named.count_from(from);
        if large_group_summary.next_mention == Seq(0) {
            large_group_summary.next_mention = named.first_from(number, first).unwrap_or_default();
        }
    });
    Some(large_group_summary)
}

/// A user's group summaries, by conversation id.
pub type LargeGroupSummaries = BTreeMap<ConversationId, LargeGroupSummary>;

impl LargeGroupSummary {
    /// Adds the summary to the user's row.
    pub fn complete(&self, row: &mut ConversationRow) {
        row.unread += self.unread;
        row.mentions += self.mentions;
        if row.is_large() {
            row.last_delivered = row.last_delivered.max(self.last_seq);
            row.activate(self.last_message.seq, self.last_message.at);
        }
    }

    /// The first unread message that mentions the user, in the inbox or in the timeline only; 0:
    /// none.
    pub fn first_mention(&self, in_inbox: Seq) -> Seq {
        let both = [in_inbox, self.next_mention].into_iter();
        both.filter(|seq| *seq > Seq(0)).min().unwrap_or_default()
    }
}

/// Whether [`large_rows`] has any.
pub fn has_large_rows(view: &impl ReadView, user: &UserId) -> bool {
    !UserKeys::new(user).large().all().ids(view, 1).is_empty()
}

/// All conversations of the user with messages that may be in the timeline only, each with its row.
///
/// # Errors
/// [`CommandError::LargeGroupsLimit`].
pub fn large_rows(
    view: &impl ReadView,
    user: &UserId,
) -> Result<Vec<(ConversationId, ConversationRow)>, CommandError> {
    let groups = all_groups(view, UserKeys::new(user).large())?.into_iter();
    let rows = groups.filter_map(|group| row(view, user, &group).map(|row| (group, row)));
    Ok(rows.collect())
}

/// Reads all groups of a table, or fails: a group that was left out would show no new messages.
pub(crate) fn all_groups(
    view: &impl ReadView,
    table: Table<ConversationId, ()>,
) -> Result<Vec<ConversationId>, CommandError> {
    let max = LARGE_GROUPS_MAX;
    let groups = table.all().ids(view, max as usize + 1);
    if groups.len() > max as usize {
        return Err(CommandError::LargeGroupsLimit { max });
    }
    Ok(groups)
}
