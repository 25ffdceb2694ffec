//! Levels of notifications: the badge, missed messages, and archived conversations.

use bytes::Bytes;
use carillon_core::command::{
    ChangeUserSettings, CreateGroup, SendMessage, UpdateConversationState,
};
use carillon_core::groups::settings::SettingsChange;
use carillon_core::inbox::conversation_state::ConversationStateChange;
use carillon_core::records::ConversationKind;
use carillon_core::text::Text;
use carillon_core::users::settings::{
    NotificationLevel, NotificationSetting, QuietHours, UserSettings, UserSettingsChange,
};
use carillon_core::*;

use crate::rules::chat::{Chat, conversation, hello, user, users};
use crate::rules::webhooks::chat_with_webhooks;

const ALL: Option<NotificationLevel> = Some(NotificationLevel::All);
const MENTIONS: Option<NotificationLevel> = Some(NotificationLevel::Mentions);
const NONE: Option<NotificationLevel> = Some(NotificationLevel::None);
/// The duration of the choices in these tests.
const CHOICE_MS: i64 = 60_000;

impl Chat {
    pub fn change_user_settings(&mut self, of: &str, change: UserSettingsChange) -> UserSettings {
        let user = user(of);
        match self.apply(ChangeUserSettings { user, change }).reply {
            Reply::UserSettings(settings) => settings,
            other => panic!("unexpected reply to a change of settings: {other:?}"),
        }
    }

    fn choice(&self, level: Option<NotificationLevel>) -> Option<NotificationSetting> {
        let until = Some(TimestampMs(self.now.0 + CHOICE_MS));
        level.map(|level| NotificationSetting { level, until })
    }

    fn change_state(&mut self, of: &str, who: &str, change: ConversationStateChange) {
        let effects = self.apply(UpdateConversationState {
            user: user(who),
            conversation: conversation(of),
            change,
        });
        assert!(
            matches!(effects.reply, Reply::ConversationState(_)),
            "{effects:?}"
        );
    }

    /// Chooses the level of one conversation, or removes the choice.
    pub fn choose_level(&mut self, of: &str, who: &str, level: Option<NotificationLevel>) {
        let change = ConversationStateChange {
            notifications: Some(self.choice(level)),
            ..ConversationStateChange::default()
        };
        self.change_state(of, who, change);
    }

    /// Sets the limit of `bo` for all conversations, and the choice for the group.
    fn set_levels(&mut self, limit: Option<NotificationLevel>, own: Option<NotificationLevel>) {
        let change = UserSettingsChange {
            notifications: Some(self.choice(limit)),
            ..UserSettingsChange::default()
        };
        self.change_user_settings("bo", change);
        self.choose_level("team", "bo", own);
    }

    fn badge(&self) -> u64 {
        self.list("bo", None, 10).badge
    }
}

/// Creates a group in which `bo` has three unread messages. The last one mentions `bo`.
pub fn team(kind: ConversationKind, large_group_threshold: u32) -> Chat {
    let mut chat = chat_with_webhooks();
    chat.apply(CreateGroup {
        consent: None,
        conversation: conversation("team"),
        name: ConversationName::default(),
        creator: user("al"),
        members: users(&["bo"]),
        request_id: RequestId::copied("request").expect("a valid id"),
        kind,
        settings: Box::new(SettingsChange {
            large_group_threshold: Some(large_group_threshold),
            ..SettingsChange::default()
        }),
    });
    chat.sent("team", "al", "m1");
    chat.sent("team", "al", "m2");
    // `Content { text: "hi", mentioned_user_ids: ["bo"] }`
    let content = Bytes::from_static(b"\x0a\x02hi\x2a\x02bo");
    chat.apply(SendMessage {
        content,
        ..hello("team", "al", "m3")
    });
    chat.deliver_all("team");
    chat
}

#[test]
fn badge_follows_own_choice_then_user_limit_then_default() {
    // The user's limit and the choice for the conversation; the badge with a small group, a large
    // group and a channel.
    let cases = [
        (None, None, [3, 1, 3]),
        (ALL, None, [3, 1, 3]),
        (MENTIONS, None, [1, 1, 1]),
        (NONE, None, [0, 0, 0]),
        (NONE, ALL, [3, 3, 3]),
        (NONE, MENTIONS, [1, 1, 1]),
        (ALL, NONE, [0, 0, 0]),
    ];
    let kinds = [
        (ConversationKind::Group, 10),
        (ConversationKind::Group, 0),
        (ConversationKind::Channel, 0),
    ];
    for (limit, own, expected) in cases {
        let mut chats = kinds.map(|(kind, threshold)| team(kind, threshold));
        for chat in &mut chats {
            chat.set_levels(limit, own);
            assert_eq!(chat.list("bo", None, 10).unread_total, 3);
        }
        assert_eq!(
            chats.each_ref().map(Chat::badge),
            expected,
            "{limit:?}, {own:?}"
        );
        chats.iter_mut().for_each(|chat| chat.now.0 += CHOICE_MS);
        assert_eq!(
            chats.each_ref().map(Chat::badge),
            [3, 1, 3],
            "the choices have ended"
        );
    }
}

#[test]
fn missed_messages_follow_the_level() {
    let all = [(2, false), (3, false), (4, true)];
    let cases = [
        (None, None, &all[..]),
        (MENTIONS, None, &all[2..]),
        (NONE, None, &[]),
        (NONE, ALL, &all[..]),
        (None, NONE, &[]),
    ];
    for (limit, own, expected) in cases {
        let mut chat = team(ConversationKind::Group, 10);
        chat.set_levels(limit, own);
        assert_eq!(chat.missed_seqs("bo"), expected, "{limit:?}, {own:?}");
    }
}

#[test]
fn new_message_ends_archiving_unless_the_level_is_below_all() {
    for (own, stays, badge) in [
        (None, false, 4),
        (ALL, false, 4),
        (MENTIONS, true, 1),
        (NONE, true, 0),
    ] {
        let mut chat = team(ConversationKind::Group, 10);
        let archive = ConversationStateChange {
            archived: Some(true),
            ..ConversationStateChange::default()
        };
        chat.change_state("team", "bo", archive);
        assert_eq!(
            chat.badge(),
            1,
            "an archived conversation counts its mentions"
        );
        chat.choose_level("team", "bo", own);
        chat.sent("team", "al", "m4");
        chat.deliver_all("team");
        let list = chat.list("bo", None, 10);
        let is_archived = list.rows[0].1.row.preferences.archived;
        assert_eq!((is_archived, list.badge), (stays, badge), "{own:?}");
    }
}

#[test]
fn settings_change_keeps_other_settings_and_reaches_missed_messages() {
    let mut chat = team(ConversationKind::Group, 10);
    let quiet_hours = QuietHours::new(22 * 60, 7 * 60);
    let time_zone = Text::parse("Europe/Berlin").expect("a valid text");
    chat.change_user_settings(
        "bo",
        UserSettingsChange {
            quiet_hours: Some(quiet_hours),
            ..UserSettingsChange::default()
        },
    );
    let settings = chat.change_user_settings(
        "bo",
        UserSettingsChange {
            time_zone: Some(time_zone.clone()),
            ..UserSettingsChange::default()
        },
    );
    assert_eq!(
        settings,
        UserSettings {
            quiet_hours,
            time_zone,
            ..UserSettings::default()
        }
    );
    let missed = read::missed(&chat.view, &user("bo"), chat.now, 10);
    assert_eq!(missed.expect("messages are missed").settings, settings);
}
