//! Drafts of messages.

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
