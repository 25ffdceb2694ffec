//! The erasure of the texts that a user has written outside of messages, the footprint index, and the
//! progress of erasures.

use carillon_core::command::{
    ChangeErasure, ChangeGroup, ChangeRelation, ChangeSupport, CreateGroup, EraseTexts,
    ErasureChange,
};
use carillon_core::contacts::RelationChange;
use carillon_core::groups::settings::{GroupChange, Role, SettingsChange};
use carillon_core::records::ConversationKind;
use carillon_core::support::{Rating, SupportChange};
use carillon_core::text::Text;
use carillon_core::*;

use crate::footprints;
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

fn written() -> Chat {
    let mut chat = Chat::new();
    write_texts(&mut chat);
    chat
}

/// Al creates a support team. Eve, an admin, changes its texts, and is a customer, too.
fn write_texts(chat: &mut Chat) {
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

#[test]
fn erasure_reads_one_block_of_a_long_timeline_also_with_data_from_before_the_index() {
    for cluster_version in [version::ClusterVersion::V1, version::ClusterVersion::MAX] {
        let mut chat = Chat {
            cluster_version,
            ..Chat::new()
        };
        write_texts(&mut chat);
        for number in 0..2_000 {
            let sender = if number == 1_000 { "eve" } else { "al" };
            chat.sent("desk", sender, &number.to_string());
        }
        let is_old = cluster_version < version::ClusterVersion::V2;
        assert_eq!(!footprints::missing(&chat.view).is_empty(), is_old);
        footprints::run_passes(&mut chat.view);

        let eve = user("eve");
        let footprints = read::footprints(&chat.view, SlotRange::ALL, &eve, None).items;
        let left_at = |footprint| read::unrestricted::left_at(&chat.view, &eve, footprint, None);
        // The first block has her system message.
        let entries: u64 = footprints
            .iter()
            .map(|footprint| left_at(footprint).entries)
            .sum();
        assert!(
            entries < 2 * erasure::footprints::BLOCK_ENTRIES + 20,
            "{entries}"
        );
        footprints::compare_with_scan(&chat.view);
    }
}

#[test]
fn rewrite_finishes_only_the_erasures_that_were_hidden_before_it() {
    let mut chat = Chat::new();
    let change = |chat: &mut Chat, change| {
        chat.now = chat.now.later(1_000);
        assert_eq!(chat.apply(ChangeErasure { change }).reply, Reply::Done);
        read::unfinished_erasures(&chat.view)
    };
    let is_finished = |chat: &Chat, id| {
        read::erasure(&chat.view, &user(id)).is_some_and(|of| of.finished_at.is_some())
    };

    // A repeated request does not move the deadline.
    let requested = change(&mut chat, ErasureChange::Request(user("eve")));
    assert_eq!(requested.oldest_running_at, Some(chat.now));
    assert_eq!(
        change(&mut chat, ErasureChange::Request(user("eve"))),
        requested
    );
    // A later erasure that overtakes it does not, either.
    change(&mut chat, ErasureChange::Hide(user("cy")));
    let hidden = change(&mut chat, ErasureChange::Hide(user("eve")));
    assert_eq!(hidden.oldest_running_at, None);
    assert_eq!(hidden.oldest_hidden_at, requested.oldest_running_at);

    // Al returns, and is erased again while the files are rewritten.
    let through = change(&mut chat, ErasureChange::Hide(user("al")))
        .last_hidden
        .unwrap();
    assert_eq!(
        change(&mut chat, ErasureChange::RewriteFiles(through)).rewrite_through,
        through
    );
    let again = change(&mut chat, ErasureChange::Hide(user("al"))).last_hidden;
    let left = change(&mut chat, ErasureChange::Finish(through));
    assert_eq!(left.first_hidden, again);
    assert!(is_finished(&chat, "eve") && !is_finished(&chat, "al"));

    assert_eq!(
        change(&mut chat, ErasureChange::Finish(again.unwrap())).last_hidden,
        None
    );
    assert!(is_finished(&chat, "al"));
}
