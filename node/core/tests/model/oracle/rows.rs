//! Conversation lists: what moves a row, its preview, and the badge.

use std::cmp::Reverse;

use bytes::Bytes;
use carillon_core::users::settings::{NotificationLevel, NotificationSetting};
use carillon_core::{ConversationId, Seq, TimestampMs, UserId};

use super::{Chat, Conversation, Inbox, Preferences};

/// A row of a conversation list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListRow {
    pub conversation: ConversationId,
    /// The time by which the list is sorted.
    pub active_at: TimestampMs,
    pub last: Seq,
    /// The newest message with its content, which is none if it is deleted.
    pub preview: Option<(Seq, Option<Bytes>)>,
    pub unread: u32,
    pub mentions: u32,
    pub next_mention: Seq,
    pub read: Seq,
    pub preferences: Preferences,
}

/// Returns the level of a choice, unless the choice has ended.
pub fn chosen(choice: Option<NotificationSetting>, now: TimestampMs) -> Option<NotificationLevel> {
    let choice = choice.filter(|choice| choice.until.is_none_or(|until| now < until));
    choice.map(|choice| choice.level)
}

impl Inbox {
    /// Returns whether the inbox says that the group is large.
    pub fn is_large(&self, group: &ConversationId) -> bool {
        self.timeline_only.get(group) == Some(&Seq(u64::MAX))
    }
}

impl Conversation {
    /// Returns the last message of a user through this entry; 0 if there is none.
    fn last_message(&self, through: Seq) -> Seq {
        let mut seqs = (1..=through.0).map(Seq);
        let last = seqs.rfind(|seq| self.entry(*seq).client_message_id.is_some());
        last.unwrap_or_default()
    }

    /// Returns the entry to which the delivery of `seq` moves the user's row; 0 if it does not
    /// move it. When a group becomes small, the row stays where its last message had moved it.
    pub fn row_moved_by(&self, user: &UserId, seq: Seq) -> Seq {
        let entry = self.entry(seq);
        let is_added = self.periods[user].iter().any(|(joined, _)| *joined == seq);
        if entry.client_message_id.is_some() || entry.contact_link.is_some() || is_added {
            return seq;
        }
        match entry.size {
            Some(false) => self.last_message(seq),
            _ => Seq(0),
        }
    }

    /// Returns the newest message of a user through this entry that a member sees.
    fn preview(&self, user: &UserId, through: Seq) -> Option<(Seq, Option<Bytes>)> {
        let mut listed = self.listed(user).into_iter();
        let is_message = |seq: Seq| self.entry(seq).client_message_id.is_some();
        let seq = listed.rfind(|seq| *seq <= through && is_message(*seq))?;
        Some((seq, self.entry(seq).content.clone()))
    }

    /// Counts the unread messages of a member from the timeline alone, without the inbox.
    pub fn count_unread(&self, user: &UserId, read: Seq) -> u32 {
        let joined = self.joined_seq(user).expect("the user is a member");
        let unread = self.listed(user).into_iter().filter(|seq| {
            let entry = self.entry(*seq);
            *seq > read && *seq >= joined && entry.counts_for(user) && entry.content.is_some()
        });
        unread.count() as u32
    }
}

impl Chat {
    /// Returns the user's conversation list: all conversations with delivered entries that the user
    /// has neither left nor hidden.
    pub fn list(&self, user: &UserId) -> Vec<ListRow> {
        let inbox = self.inbox(user);
        let rows = self.conversations.keys();
        let mut list: Vec<_> = rows.filter_map(|of| self.row(user, &inbox, of)).collect();
        list.sort_by_key(|row| (!row.preferences.pinned, Reverse(row.active_at)));
        list
    }

    fn row(&self, user: &UserId, inbox: &Inbox, of: &ConversationId) -> Option<ListRow> {
        let timeline = &self.conversations[of];
        let delivered = self.delivered(user, of);
        let mut last = *delivered.last()?;
        let moves = delivered
            .iter()
            .map(|seq| timeline.row_moved_by(user, *seq));
        let mut active = moves.max()?;
        let read = self.read_seq(user, of);
        let mut unread = self.unread_messages(user, of);
        if inbox.timeline_only.contains_key(of) && timeline.is_member(user) {
            unread.extend(timeline.unread_timeline_only(user, read));
            unread.sort_unstable();
            if inbox.is_large(of) {
                last = timeline.end();
                active = active.max(timeline.last_message(last));
            }
        }
        let mut preferences = inbox.preferences.get(of).cloned().unwrap_or_default();
        preferences.hidden &= active <= preferences.hidden_through;
        if inbox.left.contains(of) || preferences.hidden {
            return None;
        }
        let mut mentions = unread.iter().filter(|(_, mentions)| *mentions);
        let preview = timeline.preview(user, last);
        Some(ListRow {
            conversation: of.clone(),
            active_at: timeline.entry(active).at,
            last,
            preview: preview.filter(|_| self.reads(of, user)),
            unread: unread.len() as u32,
            mentions: mentions.clone().count() as u32,
            next_mention: mentions.next().map(|(seq, _)| *seq).unwrap_or_default(),
            read,
            preferences,
        })
    }

    /// Returns the badge of a user who has this list.
    pub fn badge(&self, user: &UserId, list: &[ListRow], now: TimestampMs) -> u64 {
        let inbox = self.inbox(user);
        let counts = list.iter().map(|row| {
            let inherited = match chosen(inbox.notifications, now) {
                Some(limit @ (NotificationLevel::None | NotificationLevel::Mentions)) => limit,
                _ if inbox.is_large(&row.conversation) => NotificationLevel::Mentions,
                _ => NotificationLevel::All,
            };
            match chosen(row.preferences.notifications, now).unwrap_or(inherited) {
                NotificationLevel::None => 0,
                NotificationLevel::Mentions => row.mentions,
                NotificationLevel::All if row.preferences.archived => row.mentions,
                NotificationLevel::All if row.unread == 0 => row.preferences.marked_unread.into(),
                NotificationLevel::All => row.unread,
            }
        });
        counts.map(u64::from).sum()
    }
}
