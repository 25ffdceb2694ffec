//! The erasure of the texts that a user has written outside of messages.

use carillon_core::command::{ChangeGroup, ChangeRelation, ChangeSupport, CreateGroup, EraseTexts};
use carillon_core::contacts::RelationChange;
use carillon_core::groups::settings::{GroupChange, Role, SettingsChange};
use carillon_core::records::ConversationKind;
use carillon_core::support::{Rating, SupportChange};
use carillon_core::text::Text;
use carillon_core::*;

use crate::rules::chat::{Chat, conversation, user, users};

const CONVERSATIONS: [&str; 4] = [
    "desk",
    "support:desk,cy",
    "support:desk,eve",
    "direct:al,eve",
];

fn has(chat: &Chat, text: &str) -> bool {
    let has_text = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains(text);
    let mut all = chat.view.iter();
    all.any(|(key, value)| has_text(key) || has_text(value))
}

/// Runs one pass of an erasure, and returns the number of its commands.
fn erase(chat: &mut Chat, id: &str) -> usize {
    let mut commands = 0;
    for of in CONVERSATIONS {
        let page = read::unrestricted::messages_by_sender(
            &chat.view,
            conversation(of).slot(),
            &[user(id)],
            None,
        );
        for (user, (conversation, seq)) in page.texts {
            let command = EraseTexts {
                conversation,
                user,
                seq,
            };
            assert_eq!(chat.apply(command).reply, Reply::Done);
            commands += 1;
        }
    }
    commands
}

/// Al has created a support team. Eve, an admin, has changed its texts, and is a customer, too.
fn written() -> Chat {
    let mut chat = Chat::new();
    let name = |name: &'static str| ConversationName::parse(name).expect("a valid name");
    let settings = SettingsChange {
        avatar_url: Some(Text::cut("avatar by al")),
        ..SettingsChange::default()
    };
    chat.apply(CreateGroup {
        conversation: conversation("desk"),
        name: name("name by al"),
        creator: user("al"),
        members: users(&["eve"]),
        request_id: RequestId::copied("r").expect("a valid id"),
        kind: ConversationKind::SupportTeam,
        settings: Box::new(settings),
        consent: None,
    });
    let promotion = GroupChange::Role {
        member: user("eve"),
        role: Role::Admin,
    };
    let texts = GroupChange::Settings(SettingsChange {
        name: Some(name("name by eve")),
        announcement: Some(Text::cut("replaced by eve")),
        attributes: [(Text::cut("key by eve"), Text::cut("value by eve"))].into(),
        ..SettingsChange::default()
    });
    let announcement = GroupChange::Settings(SettingsChange {
        announcement: Some(Text::cut("news by al")),
        ..SettingsChange::default()
    });
    for (actor, change) in [("al", promotion), ("eve", texts), ("al", announcement)] {
        chat.apply(ChangeGroup {
            conversation: conversation("desk"),
            actor: user(actor),
            change,
        });
    }
    chat.sent("support:desk,cy", "cy", "m");
    chat.sent("support:desk,eve", "eve", "m");
    let rating = Rating {
        stars: 1,
        comment: Text::cut("comment by eve"),
    };
    for change in [SupportChange::Close, SupportChange::Rate(rating)] {
        chat.apply(ChangeSupport {
            conversation: conversation("support:desk,eve"),
            actor: user("eve"),
            change,
        });
    }
    chat.apply(ChangeRelation {
        conversation: conversation("direct:al,eve"),
        actor: user("eve"),
        change: RelationChange::Request(Text::cut("request by eve")),
    });
    chat
}

#[test]
fn erasure_clears_the_texts_of_their_author_and_no_others() {
    let of_al = ["name", "avatar", "news"];
    let of_eve = ["name", "replaced", "key", "value", "comment", "request"];
    for (erased, other, kept) in [("eve", "al", &of_al[..]), ("al", "eve", &of_eve[..])] {
        let mut chat = written();
        assert!(erase(&mut chat, erased) > 0);
        assert_eq!(erase(&mut chat, erased), 0, "the erasure of {erased} ends");
        assert!(!has(&chat, &format!("by {erased}")), "{erased} is left");
        for text in kept {
            assert!(
                has(&chat, &format!("{text} by {other}")),
                "{text} of {other} is gone"
            );
        }
    }
}

#[test]
fn erasure_reads_only_the_timelines_in_which_its_users_wrote() {
    let mut chat = Chat::new();
    for (group, sender) in [("one", "bo"), ("two", "cy"), ("three", "al")] {
        chat.create(group, "al", &["bo", "cy"]);
        chat.sent(group, sender, "m");
    }
    let found = ["one", "two", "three"].map(|group| {
        let (slot, users) = (conversation(group).slot(), [user("bo"), user("cy")]);
        let page = read::unrestricted::messages_by_sender(&chat.view, slot, &users, None);
        (
            page.entries,
            Vec::from_iter(page.messages.into_iter().map(|(sender, _)| sender)),
        )
    });
    assert_eq!(
        found,
        [(2, vec![user("bo")]), (2, vec![user("cy")]), (0, vec![])]
    );
}

#[test]
fn cluster_keeps_only_the_last_erasure() {
    let mut chat = Chat::new();
    let key = keys::SlotKeys(records::ERASURE_SLOT).last_erasure();
    for at in [chat.now, chat.now.later(1)] {
        let erasure = records::ErasureRecord { at };
        chat.apply(command::RecordErasure { erasure });
        assert_eq!(key.get(&chat.view), Some(erasure));
    }
    assert_eq!(chat.view.len(), 1);
}
