//! Broadcasts: all users may read them, and users who do not read them have no records.

use carillon_core::command::{ChangeMessage, UpdateConversationState};
use carillon_core::inbox::conversation_state::{ConversationStateChange, ReadMarker};
use carillon_core::read;
use carillon_core::records::ConversationKind;
use carillon_core::*;

use crate::rules::chat::{Chat, conversation, rejected, user, users};

const ALL: &str = "broadcast:everyone";

impl Chat {
    fn change_row_of(&mut self, who: &str, read: Option<u64>) -> Reply {
        let end = read::conversation(&self.view, &conversation(ALL)).map(|all| all.last_seq);
        self.apply(UpdateConversationState {
            user: user(who),
            conversation: conversation(ALL),
            change: ConversationStateChange {
                read: read.map(|seq| ReadMarker {
                    seq: Seq(seq),
                    verified_end: end,
                }),
                pinned: read.is_none().then_some(true),
                ..ConversationStateChange::default()
            },
        })
        .reply
    }

    fn unread_of_all(&self, who: &str) -> u32 {
        self.large_group_summaries(&user(who))[&conversation(ALL)].unread
    }
}

#[test]
fn broadcast_readers_have_no_membership_records() {
    let mut chat = Chat::new();
    chat.sent(ALL, "acme", "1");
    let keys = chat.view.len();
    chat.deliver_all(ALL);
    assert!(
        chat.view.len() < keys,
        "the delivery only deletes the outbox marker"
    );
    let summary =
        read::conversation(&chat.view, &conversation(ALL)).expect("the conversation exists");
    assert_eq!(summary.kind, ConversationKind::Broadcast);
    let al = crate::reader(&chat.view, &conversation(ALL), &user("al")).access();
    assert!(al.is_ok());
    assert_eq!(chat.sent(ALL, "acme", "1"), (1, true));
    assert_eq!(
        chat.add(ALL, "al", users(&["bo"])),
        rejected(CommandError::NotAGroup)
    );
}

#[test]
fn broadcast_is_listed_with_unread_count_after_first_read() {
    let mut chat = Chat::new();
    for number in 0..3 {
        chat.sent(ALL, "acme", &number.to_string());
    }
    chat.deliver_all(ALL);
    assert!(chat.list("al", None, 10).rows.is_empty());
    assert!(matches!(
        chat.change_row_of("al", Some(1)),
        Reply::ConversationState(_)
    ));
    assert_eq!(chat.unread_of_all("al"), 2);
    chat.sent(ALL, "acme", "3");
    assert_eq!(chat.unread_of_all("al"), 3);
    let list = chat.list("al", None, 10);
    assert_eq!((list.rows.len(), list.unread_total), (1, 3));
    chat.change_row_of("al", Some(4));
    assert_eq!(chat.unread_of_all("al"), 0);
    // A user who pins the broadcast without reading it has only unread messages.
    chat.change_row_of("bo", None);
    assert_eq!(chat.unread_of_all("bo"), 4);
    let beyond = chat.change_row_of("bo", Some(9));
    assert!(matches!(
        beyond,
        Reply::Rejected(CommandError::SeqBeyondEnd { .. })
    ));
}

#[test]
fn deleted_broadcast_message_is_not_unread() {
    let mut chat = Chat::new();
    chat.sent(ALL, "acme", "1");
    chat.sent(ALL, "acme", "2");
    chat.change_row_of("al", None);
    assert_eq!(chat.unread_of_all("al"), 2);
    let deleted = chat.apply(ChangeMessage {
        conversation: conversation(ALL),
        actor: user("acme"),
        seq: Seq(2),
        content: None,
        window_ms: 60_000,
    });
    assert!(matches!(deleted.reply, Reply::MessageChanged(_)));
    assert_eq!(chat.unread_of_all("al"), 1);
}
