//! The name index: it follows the names, and a search reads only its matches.

use std::collections::BTreeSet;

use carillon_core::command::{
    ChangeAccount, ChangeGroup, ChangeProfile, ChangeRelation, RewindInbox, UpdateContact,
};
use carillon_core::contacts::{BlockMode, ContactChange, RelationChange};
use carillon_core::groups::settings::{GroupChange, JoinRule, SettingsChange};
use carillon_core::keys::{GROUP_TERM, USER_TERM, kind_of};
use carillon_core::names::{NameQuery, UserList, user_terms};
use carillon_core::read::{self, NameSearch, Searcher};
use carillon_core::tenants::{Tenancy, Tenant};
use carillon_core::text::Text;
use carillon_core::users::settings::UserSettingsChange;
use carillon_core::users::{AccountChange, ProfileChange};
use carillon_core::{ConversationName, Reply, Seq, SlotRange, UserId};
use proptest::prelude::*;

use crate::rules::chat::{Chat, conversation, user};
use crate::rules::counting::CountingView;

fn rename(chat: &mut Chat, of: &str, name: &str) {
    let change = Box::new(ProfileChange {
        name: Some(Text::cut(name)),
        ..ProfileChange::default()
    });
    let user = user(of);
    chat.apply(ChangeProfile { user, change });
}

fn change_account(chat: &mut Chat, of: &str, change: AccountChange) {
    let user = user(of);
    chat.apply(ChangeAccount { user, change });
}

fn set_threshold(chat: &mut Chat, threshold: u32) {
    let change = SettingsChange {
        large_group_threshold: Some(threshold),
        ..SettingsChange::default()
    };
    chat.change_settings("team", change);
}

/// Returns the users whom al finds on all pages, and the number of keys that were read.
fn find(
    chat: &mut Chat,
    typed: &str,
    lists: &[UserList<'_>],
    limit: usize,
) -> (Vec<UserId>, usize) {
    let (query, al, now) = (NameQuery::new(typed), user("al"), chat.now);
    let searcher = (lists != [UserList::Accounts]).then_some(Searcher {
        user: &al,
        tenant: Tenant::default(),
        now,
    });
    let view = CountingView::new(&mut chat.view);
    let (mut found, mut after) = (Vec::new(), Some(Vec::new()));
    while let Some(key) = after {
        let search = NameSearch {
            query: &query,
            slots: SlotRange::ALL,
            after: &key,
            limit,
        };
        let page = read::search_users(&view, &search, lists, searcher);
        found.extend(page.found.into_iter().map(|(_, (id, _))| id));
        after = page.stopped_at;
    }
    found.sort();
    (found, view.cost().reads)
}

fn keys_of(chat: &Chat, kind: u8) -> Vec<&[u8]> {
    let keys = chat.view.iter().map(|(key, _)| key);
    keys.filter(|key| kind_of(key) == Some(kind)).collect()
}

#[test]
fn member_search_reads_no_other_member_and_no_stranger() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["jose"]);
    rename(&mut chat, "jose", "José Díaz");
    let team = conversation("team");
    for round in 0..4 {
        let ids = Vec::from_iter((0..500).map(|number| format!("m{round}-{number}")));
        for id in &ids {
            rename(&mut chat, id, "Maria Díaz");
            rename(&mut chat, &format!("stranger-{id}"), "Joan Jones");
        }
        chat.add("team", "al", ids.iter().map(|id| user(id)).collect());
        chat.deliver_all("team");
        // The entry, the profile, and whether José blocks al.
        let expected = (vec![user("jose")], 3);
        let found = find(&mut chat, "@jo", &[UserList::Members(&team)], 20);
        assert_eq!(found, expected, "round {round}");
    }
    let (all, _) = find(&mut chat, "diaz", &[UserList::Members(&team)], 500);
    assert_eq!(all.len(), 2_001);
    // Users who are not searchable cost nothing either.
    let searchable = find(
        &mut chat,
        "jo",
        &[UserList::Searchable(Tenant::default())],
        20,
    );
    assert_eq!(searchable, (Vec::new(), 0));
    let by_backend = find(&mut chat, "jose", &[UserList::Accounts], 20);
    assert_eq!(by_backend, (vec![user("jose")], 2));
}

#[test]
fn search_reads_no_entry_of_another_tenant() {
    let mut chat = Chat::new();
    chat.tenancy = Tenancy::with_separator('.').expect("a separator");
    for number in 0..2_000 {
        rename(&mut chat, &format!("t{number}.jo"), "Jo");
    }
    let lists = [UserList::Undecided(chat.tenancy.index_of("t1.al"))];
    assert_eq!(find(&mut chat, "jo", &lists, 5), (vec![user("t1.jo")], 3));
    rename(&mut chat, "t1.jo", "Max");
    assert_eq!(find(&mut chat, "jo", &lists, 5), (Vec::new(), 0));

    // A search without words lists each user once, however many words their name has.
    rename(&mut chat, "t1.eve", "Eve Mary Zhang");
    for limit in [1, 5] {
        let (all, _) = find(&mut chat, "", &lists, limit);
        assert_eq!(all, [user("t1.eve"), user("t1.jo")]);
    }
}

#[test]
fn member_whose_joining_is_lost_leaves_the_index() {
    let (mut chat, team) = (Chat::new(), conversation("team"));
    chat.create("team", "al", &["jose"]);
    rename(&mut chat, "jose", "José");
    set_threshold(&mut chat, 0);
    chat.deliver_all("team");
    let lists = [UserList::Members(&team)];
    assert_eq!(find(&mut chat, "jo", &lists, 5).0, [user("jose")]);
    let inbox_head = read::inbox_head(&chat.view, &user("jose"));
    chat.apply(RewindInbox {
        user: user("jose"),
        conversation: team.clone(),
        end: Seq(0),
        inbox_head,
    });
    assert_eq!(find(&mut chat, "jo", &lists, 5), (Vec::new(), 0));
}

#[test]
fn member_who_leaves_one_large_group_stays_in_the_index_of_another() {
    let mut chat = Chat::new();
    rename(&mut chat, "jose", "José");
    for group in ["team", "club"] {
        chat.create(group, "al", &["jose"]);
        let large = SettingsChange {
            large_group_threshold: Some(0),
            ..SettingsChange::default()
        };
        chat.change_settings(group, large);
        chat.deliver_all(group);
    }
    chat.remove("team", "al", &["jose"]);
    chat.deliver_all("team");
    let found = ["team", "club"]
        .map(conversation)
        .map(|group| find(&mut chat, "jo", &[UserList::Members(&group)], 5).0);
    assert_eq!(found, [Vec::new(), vec![user("jose")]]);
}

#[test]
fn search_leaves_out_users_who_block_the_caller() {
    let mut chat = Chat::new();
    rename(&mut chat, "bo", "Bo Jones");
    assert_eq!(
        find(
            &mut chat,
            "jo",
            &[UserList::Undecided(Tenant::default())],
            5
        )
        .0
        .len(),
        1
    );
    let block = ChangeRelation {
        conversation: conversation("direct:al,bo"),
        actor: user("bo"),
        change: RelationChange::Block(Some(BlockMode::Shadow)),
    };
    let Reply::RelationChanged(changed) = chat.apply(block).reply else {
        panic!("bo cannot block al");
    };
    chat.apply(UpdateContact {
        user: user("bo"),
        contact: user("al"),
        change: ContactChange::Status(changed.status),
    });
    assert!(
        find(
            &mut chat,
            "jo",
            &[UserList::Undecided(Tenant::default())],
            5
        )
        .0
        .is_empty()
    );
}

#[test]
fn group_is_found_only_while_it_is_public() {
    let found = |chat: &Chat, typed: &str| {
        let query = NameQuery::new(typed);
        let search = NameSearch {
            query: &query,
            slots: SlotRange::ALL,
            after: &[],
            limit: 5,
        };
        read::search_public_groups(&chat.view, &search, Tenant::default())
            .found
            .len()
    };
    let set = |chat: &mut Chat, name: &str, rule: JoinRule| {
        let change = SettingsChange {
            name: Some(ConversationName::parse(name.to_owned()).expect("a name")),
            join_rule: Some(rule),
            ..SettingsChange::default()
        };
        chat.change_settings("team", change);
    };
    let delete = |chat: &mut Chat| {
        chat.apply(ChangeGroup {
            conversation: conversation("team"),
            actor: user("al"),
            change: GroupChange::Delete,
        });
    };
    let leave = |chat: &mut Chat| _ = chat.remove("team", "al", &["al"]);
    let close = |chat: &mut Chat| set(chat, "Chess", JoinRule::Invite);
    let ends: [&dyn Fn(&mut Chat); 3] = [&delete, &leave, &close];
    for end in ends {
        let mut chat = Chat::new();
        chat.create("team", "al", &[]);
        assert_eq!(found(&chat, ""), 0);
        set(&mut chat, "Café club", JoinRule::Public);
        let counts = ["", "c", "club cafe", "chess"].map(|typed| found(&chat, typed));
        assert_eq!(counts, [1, 1, 1, 0]);
        set(&mut chat, "Chess", JoinRule::Public);
        assert_eq!(["cafe", "chess"].map(|typed| found(&chat, typed)), [0, 1]);
        end(&mut chat);
        assert!(keys_of(&chat, GROUP_TERM).is_empty());
    }
}

const USERS: [&str; 4] = ["u0", "u1", "u2", "u3"];
const NAMES: [&str; 5] = ["", "José", "John Jones", "Mary JOY", "王小明"];

fn step(chat: &mut Chat, kind: u8, of: &str, number: usize) {
    match kind {
        0..=3 => rename(chat, of, NAMES[number]),
        4 | 5 => _ = chat.add("team", "al", vec![user(of)]),
        6 => _ = chat.remove("team", "al", &[of]),
        7 => set_threshold(chat, [0, 500][number % 2]),
        8 => {
            let change = UserSettingsChange {
                searchable: Some(number > 1),
                ..UserSettingsChange::default()
            };
            chat.change_user_settings(of, change);
        }
        9 => change_account(chat, of, AccountChange::Delete),
        10 => change_account(chat, of, AccountChange::Erase),
        11 => {
            let (until, reason) = (None, Text::default());
            change_account(chat, of, AccountChange::Ban { until, reason });
        }
        _ => change_account(chat, of, AccountChange::Reactivate),
    }
    chat.deliver_all("team");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn name_index_matches_a_scan(
        steps in prop::collection::vec((0..14_u8, 0..USERS.len(), 0..NAMES.len()), 1..60),
    ) {
        let (mut chat, team) = (Chat::new(), conversation("team"));
        chat.create("team", "al", &["u0"]);
        set_threshold(&mut chat, 0);
        chat.deliver_all("team");
        for (kind, of, number) in steps {
            step(&mut chat, kind, USERS[of], number);
        }
        let is_large = read::conversation(&chat.view, &team).is_some_and(|team| team.is_large);
        let lists = [
            UserList::Accounts,
            UserList::Searchable(Tenant::default()),
            UserList::Undecided(Tenant::default()),
            UserList::Members(&team),
        ];
        let mut entries = 0;
        for list in lists {
            let is_listed = |id: &UserId| match list {
                UserList::Accounts => true,
                UserList::Members(group) => {
                    is_large && read::listed_member(&chat.view, group, id).is_some()
                }
                list => UserList::of(Tenant::default(), &read::user_settings(&chat.view, id)) == Some(list),
            };
            let listed = USERS.map(user).into_iter().filter(is_listed);
            let listed = Vec::from_iter(listed.map(|id| (read::user(&chat.view, &id), id)));
            for (record, id) in &listed {
                entries += list.terms(id, record).len();
            }
            for typed in ["jo", "jo mary", "小明"] {
                let (query, now) = (NameQuery::new(typed), chat.now);
                let expected = listed.iter().filter(|(record, _)| match list {
                    UserList::Accounts => query.is_in([record.name.as_str()]),
                    _ => record.account.check(now).is_ok() && query.matches(&user_terms(record)),
                });
                let expected = BTreeSet::from_iter(expected.map(|(_, id)| id.clone()));
                let (found, _) = find(&mut chat, typed, &[list], 1);
                prop_assert_eq!(found, Vec::from_iter(expected), "{} in {:?}", typed, list);
            }
        }
        // No word of an old or erased name is left.
        prop_assert_eq!(keys_of(&chat, USER_TERM).len(), entries);
    }
}
