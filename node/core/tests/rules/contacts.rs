//! Contacts and blocks.

use bytes::Bytes;
use carillon_core::command::{
    AnnotateMessage, ChangeMessage, ChangeRelation, SendMessage, UpdateContact,
};
use carillon_core::contacts::consent::{REPEAT_PERIOD_MS, Who};
use carillon_core::contacts::{BlockMode, ContactChange, ContactState, RelationChange, TAGS_MAX};
use carillon_core::reply::{MessageChanged, RelationChanged};
use carillon_core::text::Text;
use carillon_core::timeline::annotations::{Annotation, Reaction};
use carillon_core::{read, *};

use crate::rules::chat::{Chat, conversation, hello, rejected, user};

const BOTH: &str = "direct:al,bo";

impl Chat {
    /// Changes the relation of both users, then the contact list of the actor, as a node does.
    pub fn relate(&mut self, actor: &str, change: RelationChange) -> Reply {
        let reply = self
            .apply(ChangeRelation {
                conversation: conversation(BOTH),
                actor: user(actor),
                change,
            })
            .reply;
        if let Reply::RelationChanged(RelationChanged { status, .. }) = reply {
            let other = if actor == "al" { "bo" } else { "al" };
            self.note(actor, other, ContactChange::Status(status));
        }
        reply
    }

    fn note(&mut self, of: &str, other: &str, change: ContactChange) -> Reply {
        let command = UpdateContact {
            user: user(of),
            contact: user(other),
            change,
        };
        self.apply(command).reply
    }

    fn ask(&mut self, actor: &str) -> Reply {
        let request_message = Text::parse("hello").expect("a valid text");
        self.relate(actor, RelationChange::Request(request_message))
    }

    fn first(&mut self, sender: &str, id: &str) -> Reply {
        let command = SendMessage {
            can_message: Some(Who::Contacts),
            ..hello(BOTH, sender, id)
        };
        self.apply(command).reply
    }

    fn states(&self) -> [ContactState; 2] {
        let state = |of, other| read::contact(&self.view, &user(of), &user(other)).state;
        [state("al", "bo"), state("bo", "al")]
    }
}

#[test]
fn contact_request_and_acceptance_reach_both_users() {
    let mut chat = Chat::new();
    chat.ask("al");
    use ContactState::*;
    assert_eq!(chat.states(), [RequestSent, Stranger]);
    chat.deliver_all(BOTH);
    assert_eq!(chat.states(), [RequestSent, RequestReceived]);
    chat.ask("bo");
    chat.deliver_all(BOTH);
    assert_eq!(chat.states(), [Contact, Contact]);
    // The two system messages do not count as unread, but each moves the row.
    let list = chat.list("bo", None, 9);
    assert_eq!((list.rows.len(), list.unread_total), (1, 0));
    assert_eq!(list.rows[0].1.row.active_seq, Seq(2));
}

#[test]
fn withdrawn_contact_request_is_not_restored_by_its_system_message() {
    let mut chat = Chat::new();
    chat.ask("al");
    chat.relate("al", RelationChange::Delete);
    chat.deliver_all(BOTH);
    use ContactState::*;
    assert_eq!(
        chat.states(),
        [Stranger, RequestReceived],
        "bo got the request"
    );
    // When bo accepts the withdrawn request, al gets a new request.
    chat.ask("bo");
    chat.deliver_all(BOTH);
    assert_eq!(chat.states(), [RequestReceived, RequestSent]);
}

#[test]
fn rejected_or_removed_contact_is_not_notified() {
    let mut chat = Chat::new();
    chat.ask("al");
    chat.deliver_all(BOTH);
    chat.relate("bo", RelationChange::Delete);
    use ContactState::*;
    assert_eq!(chat.states(), [RequestSent, Stranger]);
    assert_eq!(
        chat.delivered(BOTH, "al"),
        [1],
        "al is not notified of the rejection"
    );
    // A week later the rejected user may send another request.
    chat.now.0 += REPEAT_PERIOD_MS;
    let Reply::RelationChanged(RelationChanged {
        system_message_seq, ..
    }) = chat.ask("al")
    else {
        panic!("the second request was not sent");
    };
    assert_eq!(system_message_seq, Some(Seq(2)));
}

#[test]
fn blocked_user_gets_an_error_and_may_only_delete_messages() {
    let mut chat = Chat::new();
    chat.sent(BOTH, "al", "m1");
    chat.relate("bo", RelationChange::Block(Some(BlockMode::Reject)));
    assert_eq!(
        chat.send(BOTH, "al", "m2"),
        rejected(CommandError::BlockedByRecipient)
    );
    assert_eq!(
        chat.send(BOTH, "bo", "m2"),
        rejected(CommandError::RecipientBlocked)
    );
    assert_eq!(chat.ask("al"), rejected(CommandError::BlockedByRecipient));
    let change = |content| ChangeMessage {
        conversation: conversation(BOTH),
        actor: user("al"),
        seq: Seq(1),
        content,
        window_ms: 1_000,
    };
    let edit = change(Some(Bytes::from_static(b"rude")));
    assert_eq!(
        chat.apply(edit).reply,
        rejected(CommandError::BlockedByRecipient)
    );
    let deleted = chat.apply(change(None)).reply;
    assert!(matches!(
        deleted,
        Reply::MessageChanged(MessageChanged {
            is_changed: true,
            ..
        })
    ));
    chat.relate("bo", RelationChange::Block(None));
    assert_eq!(chat.sent(BOTH, "al", "m2"), (3, false));
}

#[test]
fn shadow_blocked_messages_are_accepted_but_not_delivered() {
    let mut chat = Chat::new();
    chat.sent(BOTH, "bo", "m1");
    chat.relate("bo", RelationChange::Block(Some(BlockMode::Shadow)));
    assert_eq!(chat.sent(BOTH, "al", "m2"), (2, false));
    let heart = |seq| AnnotateMessage {
        conversation: conversation(BOTH),
        actor: user("al"),
        seq: Seq(seq),
        annotation: Annotation::Reaction(Reaction::parse("<3").expect("a valid reaction")),
        is_set: true,
        reactor: None,
    };
    let on_theirs = chat.apply(heart(1)).reply;
    assert!(matches!(
        on_theirs,
        Reply::MessageChanged(MessageChanged {
            is_changed: false,
            ..
        })
    ));
    let on_own = chat.apply(heart(2)).reply;
    assert!(matches!(
        on_own,
        Reply::MessageChanged(MessageChanged {
            is_changed: true,
            ..
        })
    ));
    chat.ask("al");
    chat.deliver_all(BOTH);
    assert_eq!(chat.delivered(BOTH, "al"), [1, 2, 3]);
    assert_eq!(chat.delivered(BOTH, "bo"), [1]);
    let record = read::contact(&chat.view, &user("bo"), &user("al"));
    assert_eq!(record.state, ContactState::Stranger);

    // After the block is removed, new messages are delivered. Withheld messages stay withheld.
    chat.relate("bo", RelationChange::Block(None));
    chat.sent(BOTH, "al", "m4");
    chat.deliver_all(BOTH);
    assert_eq!(chat.delivered(BOTH, "bo"), [1, 4]);
    assert_eq!(chat.list("bo", None, 1).unread_total, 1);
    let heart = AnnotateMessage {
        conversation: conversation(BOTH),
        actor: user("bo"),
        seq: Seq(2),
        annotation: Annotation::Pin,
        is_set: true,
        reactor: None,
    };
    assert_eq!(
        chat.apply(heart).reply,
        rejected(CommandError::MessageNotFound)
    );
}

#[test]
fn stranger_may_not_write_first_when_consent_is_required() {
    let mut chat = Chat::new();
    assert_eq!(chat.first("al", "m1"), rejected(CommandError::NotAContact));
    chat.ask("al");
    assert_eq!(chat.first("al", "m1"), rejected(CommandError::NotAContact));
    // The recipient of a contact request may reply with a message. After that, both may write.
    assert!(matches!(chat.first("bo", "m1"), Reply::Sent(_)));
    assert!(matches!(chat.first("al", "m1"), Reply::Sent(_)));
    chat.relate("al", RelationChange::Delete);
    assert!(matches!(chat.first("bo", "m2"), Reply::Sent(_)));
}

#[test]
fn contact_notes_require_a_listed_contact() {
    let mut chat = Chat::new();
    let notes = |nickname: &str, tags: usize| ContactChange::Notes {
        nickname: Some(Text::parse(nickname.to_owned()).expect("a valid nickname")),
        tags: Some(vec![Text::parse("work").expect("a valid tag"); tags]),
    };
    let unlisted = chat.note("al", "bo", notes("Bob", 1));
    assert_eq!(unlisted, rejected(CommandError::UserNotAContact));
    chat.ask("al");
    let Reply::Contact(record) = chat.note("al", "bo", notes("Bob", TAGS_MAX + 1)) else {
        panic!("the contact's notes were not stored");
    };
    assert_eq!(
        (record.nickname.as_str(), record.tags.len()),
        ("Bob", TAGS_MAX)
    );
    chat.relate("al", RelationChange::Delete);
    let record = read::contact(&chat.view, &user("al"), &user("bo"));
    assert!(record.nickname.is_empty() && record.tags.is_empty());
}

#[test]
fn shadow_blocked_message_cannot_be_pinned() {
    let mut chat = Chat::new();
    chat.sent(BOTH, "bo", "m1");
    chat.relate("bo", RelationChange::Block(Some(BlockMode::Shadow)));
    chat.sent(BOTH, "al", "m2");
    let pin = || AnnotateMessage {
        conversation: conversation(BOTH),
        actor: user("al"),
        seq: Seq(2),
        annotation: Annotation::Pin,
        is_set: true,
        reactor: None,
    };
    chat.apply(pin());
    chat.relate("bo", RelationChange::Block(None));
    chat.apply(pin());
    assert!(read::pins(&chat.view, &conversation(BOTH)).is_empty());
}
