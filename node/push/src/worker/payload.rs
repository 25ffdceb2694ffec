//! Builds the `Notification` that a target gets.
//!
//! A *target* is one device. The *subject* is a conversation, or a custom notification of the
//! application backend. The *source* is the message to announce, as the conversation's shard has
//! described it. Without one there is nothing left to show, and `CLEAR` removes the earlier
//! notification from the device.
//!
//! Has no state.

use std::collections::BTreeMap;

use carillon_api::quiet_hours::is_quiet;
use carillon_core::notifications::{CustomContent, Subject};
use carillon_core::users::settings::UserSettings;
use carillon_core::{TimestampMs, UserId};
use carillon_proto::v1::{self, notification::Kind};

/// The names of users, by their ids.
pub type Names = BTreeMap<String, String>;

/// What there is to say about a subject. A conversation without a `source` gets `CLEAR`.
pub fn content(
    subject: &Subject,
    source: Option<v1::Notification>,
    custom: Option<&CustomContent>,
    names: &Names,
) -> v1::Notification {
    match (subject, source) {
        (Subject::Custom(id), _) => {
            let custom = custom.cloned().unwrap_or_default();
            v1::Notification {
                kind: Kind::Custom.into(),
                notification_id: id.as_str().to_owned(),
                // The contract has no field for a title, so this one carries it.
                conversation_name: custom.title.as_str().to_owned(),
                text: custom.text.as_str().to_owned(),
                data: custom.data.as_str().to_owned(),
                ..Default::default()
            }
        }
        (Subject::Conversation(_), Some(mut source)) => {
            let name = names.get(&source.sender_id).filter(|name| !name.is_empty());
            source.sender_name = name.unwrap_or(&source.sender_id).clone();
            source
        }
        (Subject::Conversation(conversation), None) => v1::Notification {
            kind: Kind::Clear.into(),
            conversation_id: conversation.as_str().to_owned(),
            ..Default::default()
        },
    }
}

/// Adds what depends on the recipient, whose state was read `at` a time.
/// `badge` is `None` if a shard has not answered, because the count could then be too low. In the
/// user's quiet hours, the notification is still built, and has `quiet` set.
pub fn addressed(
    content: v1::Notification,
    user: &UserId,
    settings: &UserSettings,
    badge: Option<u64>,
    at: TimestampMs,
) -> v1::Notification {
    v1::Notification {
        user_id: user.as_str().to_owned(),
        badge,
        quiet: is_quiet(settings, at),
        created_at_ms: at.0,
        ..content
    }
}

#[cfg(test)]
mod tests {
    use carillon_core::text::Text;
    use carillon_core::{ConversationId, NotificationId};

    use super::*;

    fn conversation() -> Subject {
        let [ann, bob] = ["ann", "bob"].map(|id| UserId::copied(id).expect("valid"));
        Subject::Conversation(ConversationId::direct(&ann, &bob))
    }

    #[test]
    fn sender_without_a_known_name_is_shown_by_id() {
        let names = [("ann", "Ann"), ("bob", "")];
        let names = Names::from(names.map(|(id, name)| (id.to_owned(), name.to_owned())));
        for (id, shown) in [("ann", "Ann"), ("bob", "bob"), ("carol", "carol")] {
            let source = v1::Notification {
                sender_id: id.to_owned(),
                ..Default::default()
            };
            let notification = content(&conversation(), Some(source), None, &names);
            assert_eq!(notification.sender_name, shown);
        }
    }

    #[test]
    fn conversation_without_a_source_is_cleared_with_the_badge() {
        let (user, settings) = (
            UserId::copied("bob").expect("valid"),
            UserSettings::default(),
        );
        let clear = content(&conversation(), None, None, &Names::new());
        let clear = addressed(clear, &user, &settings, Some(0), TimestampMs(7));
        assert_eq!((clear.kind(), clear.badge), (Kind::Clear, Some(0)));
        assert_eq!((clear.user_id.as_str(), clear.created_at_ms), ("bob", 7));
        assert!(!clear.conversation_id.is_empty());
    }

    #[test]
    fn custom_notification_has_its_title_as_the_name() {
        let subject = Subject::Custom(NotificationId::copied("sale").expect("valid"));
        let custom = CustomContent {
            title: Text::cut("Title"),
            text: Text::cut("Text"),
            data: Text::cut("/sale"),
            is_urgent: false,
        };
        let expected = v1::Notification {
            kind: Kind::Custom.into(),
            notification_id: "sale".to_owned(),
            conversation_name: "Title".to_owned(),
            text: "Text".to_owned(),
            data: "/sale".to_owned(),
            ..Default::default()
        };
        assert_eq!(
            content(&subject, None, Some(&custom), &Names::new()),
            expected
        );
    }
}
