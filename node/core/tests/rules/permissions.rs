//! Compares the table of group permissions in docs/chat/groups.md with the code.

use carillon_core::groups::permissions::{Action, allows};
use carillon_core::groups::settings::{GroupPermission, GroupRules, Role};

const PAGE: &str = include_str!("../../../../docs/chat/groups.md");

/// Returns the text of a table cell: always, never, or the rules that decide.
fn cell(role: Role, actions: &[Action]) -> String {
    let says = |rules| {
        let mut all = actions.iter().map(|action| allows(role, *action, rules));
        let first = all.next().expect("a row has at least one action");
        assert!(all.all(|other| other == first), "{role:?}, {actions:?}");
        first
    };
    let mut strict = [GroupRules::default(); 4];
    strict[0].send_permission = GroupPermission::Admins;
    strict[1].mention_all_permission = GroupPermission::Admins;
    strict[2].add_members_permission = GroupPermission::Admins;
    strict[3].list_members_permission = GroupPermission::Admins;
    let names = ["send", "mention_all", "add_members", "list_members"];
    let deciding: Vec<String> = names
        .into_iter()
        .zip(strict)
        .filter(|(_, rules)| !says(*rules))
        .map(|(name, _)| format!("`{name}_permission`"))
        .collect();
    match (says(GroupRules::default()), deciding.len()) {
        (true, 0) => "yes".to_owned(),
        (true, 1) => format!("if {} allows", deciding[0]),
        (true, _) => format!("if {} allow", deciding.join(" and ")),
        (false, count) => {
            assert_eq!(count, names.len(), "{role:?}, {actions:?}");
            "–".to_owned()
        }
    }
}

#[test]
fn permissions_match_the_protocol_table() {
    let rows: [(&str, &[Action]); 13] = [
        ("read, leave", &[Action::Participate]),
        ("write", &[Action::Send]),
        ("mention all members", &[Action::MentionAll]),
        (
            "write without the pauses of slow mode",
            &[Action::SkipSlowMode],
        ),
        ("see the members", &[Action::ListMembers]),
        ("add members", &[Action::Add]),
        ("add users who were removed", &[Action::AddRemoved]),
        (
            "remove and mute members, delete their messages",
            &[
                Action::Remove(Role::Member),
                Action::Mute(Role::Member),
                Action::DeleteMessage(Role::Member),
            ],
        ),
        (
            "remove and mute admins, delete their messages",
            &[
                Action::Remove(Role::Admin),
                Action::Mute(Role::Admin),
                Action::DeleteMessage(Role::Admin),
            ],
        ),
        ("pin messages", &[Action::Pin]),
        (
            "change the group's profile and rules",
            &[Action::ChangeSettings],
        ),
        (
            "change roles, transfer the ownership",
            &[Action::ChangeRoles],
        ),
        ("delete the group", &[Action::DeleteGroup]),
    ];
    let mut table = String::from("| in a group | member | admin | owner |\n|---|---|---|---|\n");
    for (what, actions) in rows {
        let cells = [Role::Member, Role::Admin, Role::Owner].map(|role| cell(role, actions));
        table.push_str(&format!("| {what} | {} |\n", cells.join(" | ")));
    }
    assert!(
        PAGE.contains(&table),
        "docs/chat/groups.md must contain this table:\n{table}"
    );
    for role in [Role::Member, Role::Admin, Role::Owner] {
        let others = [Action::Remove(Role::Owner), Action::Mute(Role::Owner)];
        assert_eq!(cell(role, &others), "–", "the owner cannot be removed");
    }
}
