//! Imports: edits, expiry, reactions and pins, and changes of a group while messages arrive.

use bytes::Bytes;
use carillon_core::command::{
    ChangeRelation, EraseMessage, ImportAnnotation, ImportMessage, ImportedEdits,
    UpdateConversationState,
};
use carillon_core::contacts::{BlockMode, RelationChange};
use carillon_core::inbox::conversation_state::ConversationStateChange;
use carillon_core::jobs::timers::Expiry;
use carillon_core::keys::{ConversationKeys, UserKeys};
use carillon_core::records::{EditRecord, Expires};
use carillon_core::timeline::annotations::{Annotation, Reaction};
use carillon_core::*;

use crate::rules::chat::{Chat, START, changed, conversation, rejected, unchanged, user, users};

fn team() -> Chat {
    let mut chat = Chat::new();
    chat.create("team", "al", &["bo"]);
    chat
}

fn old(seq: u64) -> ImportMessage {
    ImportMessage {
        conversation: conversation("team"),
        seq: Seq(seq),
        sender: user("al"),
        client_message_id: ClientMessageId::copied(&format!("old{seq}")).expect("a valid id"),
        sent_at: START,
        content: Bytes::from_static(b"hello"),
        edits: None,
        expiry: None,
        is_continuation: false,
        is_withheld: false,
    }
}

#[test]
fn imported_annotations_keep_user_and_time_and_need_an_imported_message() {
    let (mut chat, team) = (team(), conversation("team"));
    chat.apply(old(2));
    chat.sent("team", "bo", "new");
    let thumb = Reaction::parse("👍").expect("a reaction");
    let liked = Annotation::Reaction(thumb.clone());
    let mut annotate = |seq, annotation: &Annotation| {
        let command = ImportAnnotation {
            conversation: team.clone(),
            seq: Seq(seq),
            user: user("former"),
            annotation: annotation.clone(),
            at: TimestampMs(7),
        };
        chat.apply(command).reply
    };
    assert_eq!(annotate(2, &liked), changed(1));
    assert_eq!(annotate(2, &liked), unchanged(1));
    assert_eq!(annotate(2, &Annotation::Pin), changed(2));
    for seq in [0, 1, 3, 4] {
        let not_found = rejected(CommandError::MessageNotFound);
        assert_eq!(annotate(seq, &liked), not_found, "{seq}");
    }
    let reactors = read::reactions_page(&chat.view, &team, Seq(2), &thumb, None, 10).items;
    let pins = read::pins(&chat.view, &team);
    for record in [&reactors[0], &pins[0].1] {
        assert_eq!((&record.by, record.at), (&user("former"), TimestampMs(7)));
    }
}

#[test]
fn imported_message_keeps_its_edits_and_expiry_until_it_is_erased() {
    let (mut chat, team) = (team(), conversation("team"));
    let at = TimestampMs(START.0 + 5);
    let former = EditRecord {
        until: at,
        content: Bytes::from_static(b"helo"),
    };
    chat.apply(ImportMessage {
        edits: Some(Box::new(ImportedEdits {
            at,
            former: vec![former.clone()],
        })),
        expiry: Some(Expiry {
            after_s: 60,
            starts_on_read: false,
        }),
        ..old(2)
    });
    let message = read::unrestricted::message(&chat.view, &team, Seq(2)).expect("the message");
    let changes = message.changes();
    assert_eq!((changes.edits, changes.edited_at), (1, at));
    let end = TimestampMs(START.0 + 60_000);
    assert_eq!(message.expires, Some(Expires::At(end)));
    let keys = ConversationKeys::new(&team);
    let stored = |chat: &Chat| keys.edit_records().get(&chat.view, (Seq(2), 0));
    assert_eq!(stored(&chat), Some(former));
    chat.apply(EraseMessage {
        conversation: team.clone(),
        sender: user("al"),
        seq: Seq(2),
    });
    assert_eq!(stored(&chat), None);
}

#[test]
fn import_leaves_no_gap_when_a_user_joins_between_two_messages() {
    let mut chat = team();
    let next = |seq| ImportMessage {
        is_continuation: true,
        ..old(seq)
    };
    chat.apply(old(2));
    assert!(matches!(chat.apply(next(3)).reply, Reply::Sent(_)));
    chat.add("team", "al", users(&["cy"]));
    for seq in [4, 5] {
        let out_of_order = CommandError::ImportOutOfOrder { next: Seq(5) };
        assert_eq!(chat.apply(next(seq)).reply, rejected(out_of_order));
    }
    assert!(matches!(chat.apply(old(5)).reply, Reply::Sent(_)));
}

#[test]
fn conversation_stays_archived_when_imported_messages_arrive() {
    let (mut chat, bo) = (team(), user("bo"));
    chat.deliver_all("team");
    chat.apply(UpdateConversationState {
        user: bo.clone(),
        conversation: conversation("team"),
        change: ConversationStateChange {
            archived: Some(true),
            ..ConversationStateChange::default()
        },
    });
    chat.apply(old(2));
    chat.deliver_all("team");
    let row = UserKeys::new(&bo)
        .rows()
        .get(&chat.view, conversation("team"));
    assert!(row.expect("a row").preferences.archived);
}

#[test]
fn posts_need_no_creation_and_have_only_their_author_as_sender() {
    let (mut chat, posts) = (Chat::new(), ConversationId::posts(&user("al")));
    let post = |sender| ImportMessage {
        conversation: posts.clone(),
        sender: user(sender),
        ..old(1)
    };
    let rejected = rejected(CommandError::InsufficientRole);
    assert_eq!(chat.apply(post("bo")).reply, rejected);
    assert!(matches!(chat.apply(post("al")).reply, Reply::Sent(_)));
    let keys = ConversationKeys::new(&posts);
    assert!(keys.members().get(&chat.view, user("al")).is_some());
}

#[test]
fn block_that_is_older_than_an_imported_conversation_holds() {
    let (mut chat, both) = (Chat::new(), conversation("direct:al,bo"));
    chat.apply(ChangeRelation {
        conversation: both.clone(),
        actor: user("bo"),
        change: RelationChange::Block(Some(BlockMode::Reject)),
    });
    let first = ImportMessage {
        conversation: both.clone(),
        ..old(1)
    };
    assert!(matches!(chat.apply(first).reply, Reply::Sent(_)));
    let blocked = rejected(CommandError::BlockedByRecipient);
    assert_eq!(chat.send(both.as_str(), "al", "new"), blocked);
}
