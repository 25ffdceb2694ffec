//! The model: a simple chat in memory. It is slow, since it calculates all counts and searches from
//! the whole history each time.

mod pages;
mod rows;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use carillon_core::contacts::ContactState;
use carillon_core::groups::settings::{GroupPermission, Retention};
use carillon_core::records::{Draft, Expires, SupportRecord};
use carillon_core::timeline::annotations::Reaction;
use carillon_core::timeline::delivery::Mentions;
use carillon_core::users::settings::{NotificationLevel, NotificationSetting};
use carillon_core::{
    ClientMessageId, CommandError, ConversationId, MessageId, RequestId, Seq, TimestampMs, UserId,
};

pub use self::pages::{PageOptions, Shown, Start};
pub use self::rows::ListRow;
use crate::model::contacts::{ContactUpdates, Pair};

pub const DAY_MS: i64 = 24 * 3_600_000;
pub const WEEK_MS: i64 = 7 * DAY_MS;

/// Returns how long a conversation remembers messages that may be sent again.
pub fn dedup_window_ms(retention: Retention) -> i64 {
    match (retention.days, retention.entries) {
        (0, 0) => WEEK_MS,
        (days, 0) => WEEK_MS.min(i64::from(days) * DAY_MS),
        _ => DAY_MS,
    }
}

/// An entry of a timeline. Its seq is its position in the list, starting at 1.
#[derive(Clone, Debug)]
pub struct Entry {
    pub sender: UserId,
    /// None for system messages.
    pub client_message_id: Option<ClientMessageId>,
    pub at: TimestampMs,
    pub message_id: u64,
    /// The current content. None if the message is deleted.
    pub content: Option<Bytes>,
    pub former: Vec<Bytes>,
    /// The message that this system message reports as deleted.
    pub deletes: Option<Seq>,
    /// Recipients count everything through this entry as read, since it was trimmed.
    pub reads: Option<Seq>,
    pub expires: Option<Expires>,
    /// Whether pages leave out the entry.
    pub is_unlisted: bool,
    /// Only members whose membership includes this earlier message get the entry.
    pub needs: Option<Seq>,
    /// The revision of the last change; 0 if there was none.
    pub revision: u64,
    /// The reactions in the order of their first use, each with its users.
    pub reactions: Vec<(Reaction, BTreeSet<UserId>)>,
    pub is_pinned: bool,
    /// The users who get the entry in their inbox. None if all members at this time get it.
    pub to: Option<BTreeSet<UserId>>,
    /// Tells the recipients whether the group is large from this entry on.
    pub size: Option<bool>,
    /// The users that the message mentioned when it was sent.
    pub names: Mentions,
    /// Whether the sender was shadow-blocked. Such an entry is delivered to its sender only.
    pub is_withheld: bool,
    /// Set for contact requests: false for a new request, true for an accepted one.
    pub contact_link: Option<bool>,
}

impl Entry {
    /// Returns whether this is a message that is delivered to no inbox.
    pub fn is_timeline_only(&self) -> bool {
        self.to.is_some() && self.client_message_id.is_some() && !self.is_withheld
    }

    /// Adds or deletes the reaction of a user. Returns false if there was nothing to change.
    pub fn react(&mut self, user: &UserId, reaction: &Reaction, is_set: bool) -> bool {
        let known = self.reactions.iter().position(|(one, _)| one == reaction);
        let index = known.unwrap_or(self.reactions.len());
        if known.is_none() {
            self.reactions.push((reaction.clone(), BTreeSet::new()));
        }
        let users = &mut self.reactions[index].1;
        let is_changed = if is_set {
            users.insert(user.clone())
        } else {
            users.remove(user)
        };
        self.reactions.retain(|(_, users)| !users.is_empty());
        is_changed
    }

    /// Deletes the message with everything that belongs to it.
    pub fn delete(&mut self) {
        self.content = None;
        self.former.clear();
        self.reactions.clear();
        self.is_pinned = false;
    }

    pub fn counts_for(&self, user: &UserId) -> bool {
        self.client_message_id.is_some() && self.sender != *user
    }
}

#[derive(Clone, Debug, Default)]
pub struct Conversation {
    /// Whether users cannot add or remove members: direct and support conversations.
    pub direct: bool,
    pub request: Option<(UserId, RequestId)>,
    pub entries: Vec<Entry>,
    /// The membership periods of each user: the first entry, and the last one if the period ended.
    pub periods: BTreeMap<UserId, Vec<(Seq, Option<Seq>)>>,
    pub owner: Option<UserId>,
    pub admins: BTreeSet<UserId>,
    /// The end of each user's mute, which outlasts the membership.
    pub muted: BTreeMap<UserId, TimestampMs>,
    /// The users whom only the owner and admins may add.
    pub removed: BTreeSet<UserId>,
    pub send_permission: GroupPermission,
    pub add_members_permission: GroupPermission,
    pub large_group_threshold: u32,
    pub is_large: bool,
    /// The system message that last changed `is_large`.
    pub resized: Seq,
    pub retention: Retention,
    /// Whether the group ever had a retention.
    pub had_retention: bool,
    /// The last entry that retention has trimmed.
    pub trimmed: Seq,
    /// The number of changes of messages.
    pub revision: u64,
    /// Whether members of a group see the entries from before they joined.
    pub history_from_start: bool,
    /// The last message that each user has read, by the user's receipts.
    pub receipts: BTreeMap<UserId, Seq>,
    /// The same, including private reads.
    pub reads: BTreeMap<UserId, Seq>,
    /// The messages that each user has hidden.
    pub hidden: BTreeMap<UserId, BTreeSet<Seq>>,
}

impl Conversation {
    pub fn end(&self) -> Seq {
        Seq(self.entries.len() as u64)
    }

    pub fn last_mut(&mut self) -> &mut Entry {
        let entry = self.entries.last_mut();
        entry.expect("the conversation has an entry")
    }

    pub fn is_member(&self, user: &UserId) -> bool {
        let periods = self.periods.get(user);
        periods.is_some_and(|periods| periods.iter().any(|(_, left)| left.is_none()))
    }

    pub fn members(&self) -> Vec<UserId> {
        let users = self.periods.keys().filter(|user| self.is_member(user));
        users.cloned().collect()
    }

    /// Returns whether the user is the owner or an admin.
    pub fn is_admin(&self, user: &UserId) -> bool {
        self.owner.as_ref() == Some(user) || self.admins.contains(user)
    }

    /// Returns whether this user deleted the group. Then the last members, one of them this user,
    /// left with an entry of this user.
    pub fn was_deleted_by(&self, user: &UserId) -> bool {
        let is_empty = !self.entries.is_empty() && self.members().is_empty();
        let periods = self.periods.get(user).into_iter().flatten();
        let left = periods.last().and_then(|(_, left)| *left);
        let is_known = self.trimmed < self.end();
        is_empty && is_known && left == Some(self.end()) && self.entry(self.end()).sender == *user
    }

    pub fn is_muted(&self, user: &UserId, now: TimestampMs) -> bool {
        self.muted.get(user).is_some_and(|until| now < *until)
    }

    /// The error for whatever a muted user adds to the group.
    pub fn mute_error(&self, user: &UserId, now: TimestampMs) -> Option<CommandError> {
        let until = *self.muted.get(user)?;
        (now < until).then_some(CommandError::Muted { until })
    }

    /// Removes these members with the entry `seq`. If the owner leaves, another member becomes the
    /// owner.
    pub fn leave(&mut self, members: &[UserId], seq: Seq) {
        for user in members {
            let periods = self.periods.get_mut(user).expect("a member has a period");
            periods.last_mut().expect("a member has a period").1 = Some(seq);
            self.admins.remove(user);
        }
        let owner = self.owner.as_ref();
        if owner.is_some_and(|owner| members.contains(owner)) {
            let left = self.members().into_iter();
            self.owner = left.min_by_key(|user| {
                let is_admin = self.admins.contains(user);
                (!is_admin, self.joined_seq(user), user.clone())
            });
            if let Some(owner) = &self.owner {
                self.admins.remove(owner);
                self.muted.remove(owner);
            }
        }
    }

    pub fn joined_seq(&self, user: &UserId) -> Option<Seq> {
        let mut periods = self.periods.get(user)?.iter();
        periods
            .find(|(_, left)| left.is_none())
            .map(|(joined, _)| *joined)
    }

    /// Returns whether a member sees this entry. Members of direct and support conversations see
    /// all entries.
    pub fn shows(&self, user: &UserId, seq: Seq) -> bool {
        let first = if self.direct || self.history_from_start {
            Some(Seq(1))
        } else {
            self.joined_seq(user)
        };
        self.trimmed < seq && seq <= self.end() && Some(seq) >= first
    }

    /// Returns the entries that the user's inbox must get: those of all membership periods.
    pub fn entries_for(&self, user: &UserId) -> Vec<Seq> {
        let seqs = (1..=self.end().0).map(Seq);
        let periods = self.periods.get(user).cloned().unwrap_or_default();
        seqs.filter(|seq| {
            let entry = self.entry(*seq);
            let first = entry.needs.unwrap_or(*seq);
            entry.to.as_ref().is_none_or(|to| to.contains(user))
                && periods
                    .iter()
                    .any(|(joined, left)| *joined <= first && left.is_none_or(|left| *seq <= left))
        })
        .collect()
    }

    /// Returns the messages after `read` that the member has not read and that are in no inbox,
    /// each with whether it mentions the member.
    pub fn unread_timeline_only(&self, user: &UserId, read: Seq) -> Vec<(Seq, bool)> {
        let Some(joined) = self.joined_seq(user) else {
            return Vec::new();
        };
        let hidden = self.hidden.get(user).cloned().unwrap_or_default();
        let seqs = (1..=self.end().0).map(Seq);
        let gone = self.trimmed;
        seqs.filter(|seq| *seq > read.max(joined).max(gone) && !hidden.contains(seq))
            .map(|seq| (seq, self.entry(seq)))
            .filter(|(_, entry)| {
                entry.is_timeline_only() && entry.counts_for(user) && entry.content.is_some()
            })
            .map(|(seq, entry)| (seq, entry.names.include(user)))
            .collect()
    }

    pub fn removed_at(&self, user: &UserId, seq: Seq) -> bool {
        let periods = self.periods.get(user);
        periods.is_some_and(|periods| periods.iter().any(|(_, left)| *left == Some(seq)))
    }

    pub fn entry(&self, seq: Seq) -> &Entry {
        &self.entries[seq.0 as usize - 1]
    }

    pub fn entry_mut(&mut self, seq: Seq) -> &mut Entry {
        &mut self.entries[seq.0 as usize - 1]
    }
}

/// An entry of an inbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExpectedEntry {
    Message {
        conversation: ConversationId,
        seq: Seq,
        /// Whether the message mentioned the user when it was delivered.
        mentions: bool,
    },
    ConversationRow(ConversationId),
    Hidden(ConversationId, Seq),
    Contact(UserId),
}

impl ExpectedEntry {
    pub fn conversation(&self) -> Option<&ConversationId> {
        match self {
            ExpectedEntry::Message { conversation, .. }
            | ExpectedEntry::ConversationRow(conversation)
            | ExpectedEntry::Hidden(conversation, _) => Some(conversation),
            ExpectedEntry::Contact(_) => None,
        }
    }
}

/// The preferences of a user for a conversation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Preferences {
    pub pinned: bool,
    pub archived: bool,
    pub marked_unread: bool,
    pub hidden: bool,
    pub notifications: Option<NotificationSetting>,
    pub hidden_through: Seq,
    pub draft: Draft,
}

/// The inbox of a user, and the state that results from it.
#[derive(Clone, Debug, Default)]
pub struct Inbox {
    /// In order of arrival. The inbox seq is the position in the list, starting at 1.
    pub entries: Vec<ExpectedEntry>,
    /// The number of expired entries. They are the first ones in `entries`.
    pub expired: usize,
    pub read: BTreeMap<ConversationId, Seq>,
    /// Conversations whose last delivered entry removed the user.
    pub left: BTreeSet<ConversationId>,
    pub preferences: BTreeMap<ConversationId, Preferences>,
    /// The last message of each group that may be in no inbox, as far as the user's inbox says.
    pub timeline_only: BTreeMap<ConversationId, Seq>,
    pub contacts: BTreeMap<UserId, ContactUpdates>,
    /// The user's limit for conversations without a choice of their own.
    pub notifications: Option<NotificationSetting>,
}

impl Inbox {
    /// Removes the groups whose timeline-only messages the user has all read.
    pub fn clear_timeline_only(&mut self) {
        let read = &self.read;
        self.timeline_only
            .retain(|group, through| read.get(group).is_none_or(|read| read < through));
    }
}

#[derive(Debug, Default)]
pub struct Chat {
    pub conversations: BTreeMap<ConversationId, Conversation>,
    pub inboxes: BTreeMap<UserId, Inbox>,
    /// The seq and the time of the first reply to each send.
    pub sent: BTreeMap<(ConversationId, UserId, ClientMessageId), (Seq, TimestampMs)>,
    /// When each message was first sent, for the senders who know it.
    pub first_attempts: BTreeMap<(ConversationId, UserId, ClientMessageId), TimestampMs>,
    /// The relations of two users, by their direct conversation.
    pub pairs: BTreeMap<ConversationId, Pair>,
    /// The support records of a team's customers, by the customers' conversations.
    pub customers: BTreeMap<ConversationId, SupportRecord>,
}

impl Chat {
    /// Returns a copy of a conversation; the default one if it does not exist.
    pub fn conversation(&self, id: &ConversationId) -> Conversation {
        self.conversations.get(id).cloned().unwrap_or_default()
    }

    /// Returns a conversation that exists.
    pub fn conversation_mut(&mut self, id: &ConversationId) -> &mut Conversation {
        let conversation = self.conversations.get_mut(id);
        conversation.expect("the conversation exists")
    }

    /// Returns the last position of a conversation; 0 if it does not exist.
    pub fn end(&self, id: &ConversationId) -> Seq {
        let conversation = self.conversations.get(id);
        conversation.map_or(Seq(0), Conversation::end)
    }

    /// Returns whether the user may read a conversation. Its members may. A support conversation is
    /// readable by the customer and all members of the team.
    pub fn reads(&self, of: &ConversationId, who: &UserId) -> bool {
        let is_in = |of| {
            let group = self.conversations.get(of);
            group.is_some_and(|group| group.is_member(who))
        };
        match of.support_pair() {
            Some((team, customer)) => customer == *who || is_in(&team),
            None => is_in(of),
        }
    }

    pub fn inbox(&self, user: &UserId) -> Inbox {
        self.inboxes.get(user).cloned().unwrap_or_default()
    }

    /// Returns the messages in the user's inbox, each with whether it mentions the user.
    fn messages(&self, user: &UserId, of: &ConversationId) -> Vec<(Seq, bool)> {
        let inbox = self.inbox(user);
        let entries = inbox
            .entries
            .iter()
            .filter_map(|expected_entry| match expected_entry {
                ExpectedEntry::Message {
                    conversation,
                    seq,
                    mentions,
                } if conversation == of => Some((*seq, *mentions)),
                _ => None,
            });
        entries.collect()
    }

    pub fn delivered(&self, user: &UserId, conversation: &ConversationId) -> Vec<Seq> {
        let messages = self.messages(user, conversation).into_iter();
        messages.map(|(seq, _)| seq).collect()
    }

    pub fn read_seq(&self, user: &UserId, conversation: &ConversationId) -> Seq {
        let inbox = self.inbox(user);
        inbox.read.get(conversation).copied().unwrap_or_default()
    }

    /// Returns the unread messages in the user's inbox, each with whether it mentions the user.
    pub fn unread_messages(
        &self,
        user: &UserId,
        conversation: &ConversationId,
    ) -> Vec<(Seq, bool)> {
        let Some(timeline) = self.conversations.get(conversation) else {
            return Vec::new();
        };
        let read = self.read_seq(user, conversation);
        let messages = self.messages(user, conversation);
        // A deletion counts when its system message is in the user's inbox.
        let deleted = messages
            .iter()
            .filter_map(|(seq, _)| timeline.entry(*seq).deletes);
        let mut gone: BTreeSet<Seq> = deleted.collect();
        gone.extend(self.inbox(user).entries.iter().filter_map(
            |expected_entry| match expected_entry {
                ExpectedEntry::Hidden(of, seq) if of == conversation => Some(*seq),
                _ => None,
            },
        ));
        let unread = messages.into_iter().filter(|(seq, _)| {
            *seq > read && timeline.entry(*seq).counts_for(user) && !gone.contains(seq)
        });
        unread.collect()
    }

    /// Returns the number of unread messages, and the number of those that mention the user.
    pub fn unread(&self, user: &UserId, conversation: &ConversationId) -> (u32, u32) {
        let unread = self.unread_messages(user, conversation);
        let mentions = unread.iter().filter(|(_, mentions)| *mentions).count();
        (unread.len() as u32, mentions as u32)
    }

    /// Delivers the entry to the user's inbox. Returns false if the inbox already has it, or a
    /// later one.
    pub fn deliver(
        &mut self,
        user: &UserId,
        conversation: &ConversationId,
        seq: Seq,
        mentions: bool,
    ) -> bool {
        if self.delivered(user, conversation).last() >= Some(&seq) {
            return false;
        }
        let timeline = &self.conversations[conversation];
        let entry = timeline.entry(seq);
        let inbox = self.inboxes.entry(user.clone()).or_default();
        inbox.entries.push(ExpectedEntry::Message {
            conversation: conversation.clone(),
            seq,
            mentions,
        });
        if let Some(is_mutual) = entry.contact_link {
            let state = match (is_mutual, entry.sender == *user) {
                (true, _) => ContactState::Contact,
                (false, true) => ContactState::RequestSent,
                (false, false) => ContactState::RequestReceived,
            };
            let (first, second) = conversation.direct_pair().expect("a direct conversation");
            let other = if first == *user { second } else { first };
            let known = inbox.contacts.entry(other).or_default();
            known.states.insert(MessageId(entry.message_id), state);
        }
        if let Some(is_large) = entry.size {
            let through = if is_large { Seq(u64::MAX) } else { seq };
            inbox.timeline_only.insert(conversation.clone(), through);
            inbox.clear_timeline_only();
        }
        if let Some(through) = entry.reads {
            let read = inbox.read.entry(conversation.clone()).or_default();
            *read = through.max(*read);
            inbox.clear_timeline_only();
        }
        let preferences = inbox.preferences.entry(conversation.clone()).or_default();
        if timeline.removed_at(user, seq) {
            *preferences = Preferences {
                hidden_through: preferences.hidden_through,
                ..Preferences::default()
            };
            inbox.left.insert(conversation.clone());
            inbox.timeline_only.remove(conversation);
            let read = inbox.read.entry(conversation.clone()).or_default();
            *read = seq.max(*read);
            return true;
        }
        inbox.left.remove(conversation);
        let level = rows::chosen(preferences.notifications, entry.at);
        if entry.counts_for(user) && level.is_none_or(|level| level == NotificationLevel::All) {
            preferences.archived = false;
        }
        let moved = timeline.row_moved_by(user, seq);
        preferences.hidden &= moved <= preferences.hidden_through;
        true
    }
}
