//! The limits of a user's conversations, which other users cannot use up.

use carillon_core::command::{ReserveMembership, UpdateConversationState};
use carillon_core::inbox::conversation_state::ConversationStateChange;
use carillon_core::keys::UserKeys;
use carillon_core::view::View as _;
use carillon_core::{CommandError, Reply, read};

use crate::rules::chat::{Chat, conversation, rejected, user};

#[test]
fn strangers_only_invite_when_their_part_of_the_groups_is_full() {
    let mut chat = Chat::new();
    let may_add = |chat: &mut Chat| {
        let command = ReserveMembership {
            user: user("bo"),
            actor: user("eve"),
            groups_max: 8,
        };
        let reply = chat.apply(command).reply;
        matches!(reply, Reply::ItemsAccepted(items) if items.accepted == [true])
    };
    for group in ["one", "two"] {
        assert!(may_add(&mut chat));
        chat.create(group, "eve", &["bo"]);
    }
    assert!(!may_add(&mut chat), "groups count before their delivery");
    chat.deliver_all("one");
    chat.deliver_all("two");
    chat.now.0 += 10 * 60 * 1000;
    assert!(!may_add(&mut chat));
    chat.remove("one", "bo", &["bo"]);
    chat.deliver_all("one");
    assert!(may_add(&mut chat));
}

#[test]
fn search_keeps_read_conversations_when_strangers_create_many() {
    let mut chat = Chat::new();
    for group in ["team", "0", "1", "2"] {
        chat.create(group, "al", &["bo"]);
        chat.deliver_all(group);
    }
    chat.read("team", "bo", 1, None).expect("a delivered entry");
    let searched = read::row_ids(&chat.view, &user("bo"), 2);
    assert_eq!(searched.len(), 2);
    assert!(searched.contains(&conversation("team")));
}

#[test]
fn user_has_a_state_in_a_limited_number_of_broadcasts() {
    let mut chat = Chat::new();
    let mut pin = |number: u32| {
        let command = UpdateConversationState {
            user: user("bo"),
            conversation: conversation(&format!("broadcast:t{number}")),
            change: ConversationStateChange {
                pinned: Some(true),
                ..ConversationStateChange::default()
            },
        };
        chat.apply(command).reply
    };
    let max = 500;
    for number in (0..max).chain([0]) {
        assert!(!matches!(pin(number), Reply::Rejected(_)));
    }
    assert_eq!(pin(max), rejected(CommandError::BroadcastsLimit { max }));
}

#[test]
fn read_of_too_many_groups_fails_instead_of_leaving_some_out() {
    let (mut view, bo, max) = (Chat::new().view, user("bo"), 20_000);
    let keys = UserKeys::new(&bo);
    for number in 0..=max {
        if number == max {
            assert_eq!(read::channels(&view, &bo).map(|all| all.len()), Ok(20_000));
        }
        let group = conversation(&format!("g{number}"));
        view.put(&keys.large().key(&group), b"");
        view.put(&keys.channels().key(&group), b"");
    }
    let error = Some(CommandError::LargeGroupsLimit { max });
    assert_eq!(read::channels(&view, &bo).err(), error);
    assert_eq!(read::large_rows(&view, &bo).err(), error);
}
