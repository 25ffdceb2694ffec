//! Drafts of messages.

use carillon_core::TimestampMs;
use carillon_core::command::UpdateConversationState;
use carillon_core::inbox::conversation_state::ConversationStateChange;
use carillon_core::keys::UserKeys;
use carillon_core::records::Draft;
use carillon_core::text::Text;

use crate::rules::chat::{Chat, conversation, user};

#[test]
fn empty_draft_deletes_the_stored_one() {
    let (mut chat, bo, team) = (Chat::new(), user("bo"), conversation("team"));
    chat.create("team", "al", &["bo"]);
    chat.deliver_all("team");
    for text in ["see you", ""] {
        let draft = Draft {
            text: Text::cut(text),
            ..Draft::default()
        };
        chat.apply(UpdateConversationState {
            user: bo.clone(),
            conversation: team.clone(),
            change: ConversationStateChange {
                draft: Some(draft),
                ..ConversationStateChange::default()
            },
        });
        let stored = UserKeys::new(&bo).drafts().get(&chat.view, &team);
        assert_eq!(stored.is_none(), text.is_empty());
    }
}

#[test]
fn write_replaces_only_the_draft_that_it_names() {
    let (mut chat, bo, team) = (Chat::new(), user("bo"), conversation("team"));
    chat.create("team", "al", &["bo"]);
    chat.deliver_all("team");
    // Returns the stored text and its time.
    let mut write = |text: &str, replaces: TimestampMs| {
        let draft = Draft {
            text: Text::cut(text),
            ..Draft::default()
        };
        chat.apply(UpdateConversationState {
            user: bo.clone(),
            conversation: team.clone(),
            change: ConversationStateChange {
                draft: Some(draft),
                replaces_draft_at: Some(replaces),
                ..ConversationStateChange::default()
            },
        });
        let stored = UserKeys::new(&bo).drafts().get(&chat.view, &team);
        stored.map(|stored| (stored.draft.text.as_str().to_owned(), stored.at))
    };

    let none = TimestampMs(0);
    let (_, first) = write("Hi", none).expect("a draft");
    let long = write("Hi, here is a long text", first);
    let (_, second) = long.clone().expect("a draft");
    assert!(second > first);
    for (text, outdated) in [("Hi!", first), ("Hi!", none), ("", first)] {
        assert_eq!(write(text, outdated), long, "{text:?}");
    }
    assert_eq!(write("", second), None);
    // No text is lost if no draft is stored.
    assert!(write("Hi!", first).is_some());
}
