//! Per-user conversation state, in the core and in the model.

use carillon_core::command::{
    ChangeUserSettings, HideMessages, NotifyHidden, UpdateConversationState,
};
use carillon_core::inbox::conversation_state::{
    ConversationState, ConversationStateChange, HideHistory, ReadMarker,
};
use carillon_core::read;
use carillon_core::records::Draft;
use carillon_core::reply::MessagesHidden;
use carillon_core::text::Text;
use carillon_core::users::settings::{NotificationLevel, NotificationSetting, UserSettingsChange};
use carillon_core::{
    CommandError, ConversationId, InboxSeq, Reply, Seq, SideEffect, TimestampMs, UserId,
};

use crate::model::driver::Driver;
use crate::model::oracle::{Conversation, ExpectedEntry, Preferences};

/// A choice of notifications: a level, and its duration in milliseconds if it ends.
pub type Choice = Option<(NotificationLevel, Option<i64>)>;

#[derive(Clone, Debug)]
pub enum PreferenceChange {
    Pinned(bool),
    Archived(bool),
    MarkedUnread(bool),
    Notifications(Choice),
    Draft(Option<u8>),
}

pub fn as_preferences(state: &ConversationState) -> Preferences {
    let preferences = &state.row.preferences;
    let draft = state.draft.as_ref();
    assert_eq!(preferences.has_draft, draft.is_some());
    Preferences {
        pinned: preferences.pinned,
        archived: preferences.archived,
        marked_unread: preferences.marked_unread,
        hidden: preferences.hidden,
        notifications: preferences.notifications,
        hidden_through: preferences.hidden_through,
        draft: draft
            .map(|preferences| preferences.draft.clone())
            .unwrap_or_default(),
    }
}

impl Driver {
    /// Returns the last delivered entry of a conversation, unless the user has left it.
    fn last_in_list(&self, of: &UserId, to: &ConversationId) -> Option<Seq> {
        let last = self.chat.delivered(of, to).last().copied();
        last.filter(|_| !self.chat.inbox(of).left.contains(to))
    }

    pub fn mark_read(&mut self, of: UserId, to: ConversationId, seq: Seq, verified: bool) {
        let timeline = self.chat.conversations.get(&to);
        let end = timeline.map_or(Seq(0), Conversation::end);
        let verified_end = verified.then_some(end);
        let read = self.chat.read_seq(&of, &to);
        let error = match self.last_in_list(&of, &to) {
            None => Some(CommandError::ConversationNotFound),
            Some(last) if seq > read && seq > last && !(verified && seq <= end) => {
                Some(CommandError::SeqBeyondEnd { end: last })
            }
            Some(_) => None,
        };
        let change = ConversationStateChange {
            read: Some(ReadMarker { seq, verified_end }),
            ..ConversationStateChange::default()
        };
        self.change_row(&of, &to, change, error, |inbox| {
            inbox.read.insert(to.clone(), read.max(seq));
            inbox.clear_timeline_only();
            let preferences = inbox.preferences.entry(to.clone()).or_default();
            preferences.marked_unread = false;
        });
    }

    /// Changes the state of a conversation in the core, and in the model if no error is expected.
    fn change_row(
        &mut self,
        of: &UserId,
        to: &ConversationId,
        change: ConversationStateChange,
        error: Option<CommandError>,
        expected: impl FnOnce(&mut crate::model::oracle::Inbox),
    ) {
        let effects = self.apply(UpdateConversationState {
            user: of.clone(),
            conversation: to.clone(),
            change,
        });
        if let Some(error) = error {
            assert_eq!(effects.reply, Reply::Rejected(error));
            return;
        }
        let state = |driver: &Driver| {
            let inbox = driver.chat.inbox(of);
            let preferences = inbox.preferences.get(to).cloned().unwrap_or_default();
            let (unread, mentions) = driver.chat.unread(of, to);
            (driver.chat.read_seq(of, to), unread, mentions, preferences)
        };
        let before = state(self);
        expected(
            self.chat
                .inboxes
                .get_mut(of)
                .expect("the user has an inbox"),
        );
        let after = state(self);
        let Reply::ConversationState(answered) = &effects.reply else {
            panic!("unexpected reply to a change of a conversation's state: {effects:?}");
        };
        let row = &answered.row;
        let actual = (
            row.read_seq,
            row.unread,
            row.mentions,
            as_preferences(answered),
        );
        assert_eq!(actual, after);
        if before == after {
            assert_eq!(
                effects.side_effect, None,
                "an unchanged state has no side effect"
            );
            return;
        }
        let inbox = self
            .chat
            .inboxes
            .get_mut(of)
            .expect("the user has an inbox");
        inbox
            .entries
            .push(ExpectedEntry::ConversationRow(to.clone()));
        let event = SideEffect::ConversationStateChanged {
            user: of.clone(),
            conversation: to.clone(),
            inbox_seq: InboxSeq(inbox.entries.len() as u64),
            state: answered.clone(),
        };
        assert_eq!(effects.side_effect, Some(event));
    }

    fn setting(&self, choice: Choice) -> Option<NotificationSetting> {
        choice.map(|(level, for_ms)| NotificationSetting {
            level,
            until: for_ms.map(|ms| TimestampMs(self.now.0 + ms)),
        })
    }

    pub fn limit_notifications(&mut self, of: UserId, choice: Choice) {
        let notifications = self.setting(choice);
        self.apply(ChangeUserSettings {
            user: of.clone(),
            change: UserSettingsChange {
                notifications: Some(notifications),
                ..UserSettingsChange::default()
            },
        });
        self.chat.inboxes.entry(of).or_default().notifications = notifications;
    }

    pub fn set_preference(&mut self, of: UserId, to: ConversationId, what: &PreferenceChange) {
        let mut change = ConversationStateChange::default();
        let (mut notifications, mut draft) = (None, Draft::default());
        match what {
            PreferenceChange::Pinned(new) => change.pinned = Some(*new),
            PreferenceChange::Archived(new) => change.archived = Some(*new),
            PreferenceChange::MarkedUnread(new) => change.marked_unread = Some(*new),
            PreferenceChange::Notifications(choice) => {
                notifications = self.setting(*choice);
                change.notifications = Some(notifications);
            }
            PreferenceChange::Draft(number) => {
                if let Some(number) = number {
                    draft.text = Text::parse(format!("draft {number}")).expect("a valid text");
                    draft.reply_to = Seq(u64::from(*number));
                }
                change.draft = Some(draft.clone());
            }
        }
        let error = match self.last_in_list(&of, &to) {
            None => Some(CommandError::ConversationNotFound),
            Some(_) => None,
        };
        self.change_row(&of, &to, change, error, |inbox| {
            let preferences = inbox.preferences.entry(to.clone()).or_default();
            match what {
                PreferenceChange::Pinned(new) => preferences.pinned = *new,
                PreferenceChange::Archived(new) => preferences.archived = *new,
                PreferenceChange::MarkedUnread(new) => preferences.marked_unread = *new,
                PreferenceChange::Notifications(_) => preferences.notifications = notifications,
                PreferenceChange::Draft(_) => preferences.draft = draft,
            }
        });
    }

    /// Hides all messages through one from a user; without one, all messages and the conversation.
    pub fn hide_through(
        &mut self,
        of: UserId,
        to: ConversationId,
        through: Option<Seq>,
        crash: bool,
    ) {
        let (all, hides_conversation) = (Seq(u64::MAX), through.is_none());
        let effects = self.apply(HideMessages {
            conversation: to.clone(),
            user: of.clone(),
            seqs: Vec::new(),
            through: through.unwrap_or(all),
        });
        if let Some(error) = self.expected_hide_error(&of, &to) {
            assert_eq!(effects.reply, Reply::Rejected(error));
            return;
        }
        let through = through.unwrap_or(all).min(self.chat.end(&to));
        assert_eq!(
            effects.reply,
            Reply::MessagesHidden(MessagesHidden { through })
        );
        let timeline = self.chat.conversation_mut(&to);
        let known = timeline.hidden.entry(of.clone()).or_default();
        known.extend((1..=through.0).map(Seq));
        let is_listed = self.last_in_list(&of, &to).is_some();
        if crash || !is_listed {
            self.failed_hides.insert((of.clone(), to.clone()));
        }
        if crash {
            return;
        }
        let change = ConversationStateChange {
            hidden: Some(HideHistory {
                through,
                hides_conversation,
            }),
            ..ConversationStateChange::default()
        };
        let error = (!is_listed).then_some(CommandError::ConversationNotFound);
        self.change_row(&of, &to, change, error, |inbox| {
            let read = inbox.read.entry(to.clone()).or_default();
            *read = through.max(*read);
            inbox.clear_timeline_only();
            let preferences = inbox.preferences.entry(to.clone()).or_default();
            preferences.hidden_through = through.max(preferences.hidden_through);
            preferences.hidden |= hides_conversation;
        });
    }

    /// The error if the user may not hide messages of the conversation.
    fn expected_hide_error(&self, of: &UserId, to: &ConversationId) -> Option<CommandError> {
        match self.chat.conversations.get(to) {
            None => Some(CommandError::ConversationNotFound),
            Some(timeline) => (!timeline.is_member(of)).then_some(CommandError::NotAMember),
        }
    }

    /// Hides messages from one user: first in the conversation, then in the user's inbox.
    pub fn hide(&mut self, of: UserId, to: ConversationId, seqs: Vec<Seq>, crash: bool) {
        let effects = self.apply(HideMessages {
            conversation: to.clone(),
            user: of.clone(),
            seqs: seqs.clone(),
            through: Seq(0),
        });
        let end = self.chat.end(&to);
        let all_exist = seqs.iter().all(|seq| (Seq(1)..=end).contains(seq));
        let error = self
            .expected_hide_error(&of, &to)
            .or((!all_exist).then_some(CommandError::MessageNotFound));
        if let Some(error) = error {
            assert_eq!(effects.reply, Reply::Rejected(error));
            return;
        }
        let through = seqs.iter().copied().max().unwrap_or_default();
        let timeline = &self.chat.conversations[&to];
        let delivered = read::outbox_marker(&self.view, &to).unwrap_or(end);
        let is_shrinking = !timeline.is_large && delivered < timeline.resized;
        if is_shrinking && through > timeline.resized {
            let error = CommandError::NotDeliveredYet;
            assert_eq!(effects.reply, Reply::Rejected(error));
            return;
        }
        assert_eq!(
            effects.reply,
            Reply::MessagesHidden(MessagesHidden { through })
        );
        let timeline = self.chat.conversation_mut(&to);
        let known = timeline.hidden.entry(of.clone()).or_default();
        known.extend(seqs.iter().copied());
        if crash {
            self.failed_hides.insert((of, to));
            return;
        }
        let last = self.last_in_list(&of, &to);
        let effects = self.apply(NotifyHidden {
            user: of.clone(),
            conversation: to.clone(),
            seqs: seqs.clone(),
        });
        let timeline_only = self.chat.inbox(&of).timeline_only.get(&to).copied();
        let error = match last {
            None => Some(CommandError::ConversationNotFound),
            Some(last) if through > last.max(timeline_only.unwrap_or_default()) => {
                Some(CommandError::NotDeliveredYet)
            }
            Some(_) => None,
        };
        if let Some(error) = error {
            assert_eq!(effects.reply, Reply::Rejected(error));
            self.failed_hides.insert((of, to));
            return;
        }
        let inbox = self
            .chat
            .inboxes
            .get_mut(&of)
            .expect("the user has an inbox");
        let first = inbox.entries.len() as u64 + 1;
        let expected_entry = seqs
            .iter()
            .map(|seq| ExpectedEntry::Hidden(to.clone(), *seq));
        inbox.entries.extend(expected_entry);
        let (unread, mentions) = self.chat.unread(&of, &to);
        let Reply::ConversationState(state) = &effects.reply else {
            panic!("unexpected reply to hidden messages: {effects:?}");
        };
        assert_eq!((state.row.unread, state.row.mentions), (unread, mentions));
        let event = SideEffect::Hidden {
            user: of,
            conversation: to,
            entries: (first..).map(InboxSeq).zip(seqs).collect(),
            unread,
            mentions,
        };
        assert_eq!(effects.side_effect, Some(event));
    }

    /// Checks that users do not see exactly the messages that they have hidden, and that receipts
    /// equal the model's.
    pub fn check_hidden(&self, id: &ConversationId, timeline: &Conversation) {
        for of in (0..crate::model::USERS).map(crate::model::driver::user) {
            let mut reader = crate::reader(&self.view, id, &of);
            for seq in (1..=timeline.end().0).map(Seq) {
                assert_eq!(reader.has_hidden(seq), timeline.hides(&of, seq));
            }
            let receipt = timeline.receipts.get(&of).copied().unwrap_or_default();
            assert_eq!(read::receipt(&self.view, id, &of), receipt);
        }
    }
}
