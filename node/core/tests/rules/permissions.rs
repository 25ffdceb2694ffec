//! Compares the table of group permissions in docs/chat/groups.md with the code.

use carillon_core::permissions::{Action, allows};
use carillon_core::settings::{GroupPermission, GroupRules, Role};

const PAGE: &str = include_str!("../../../../docs/chat/groups.md");

/// Returns the text of a table cell: always, never, or the rule that decides.
fn cell(role: Role, actions: &[Action]) -> &'static str {
    let rules = |send_permission, add_members_permission| GroupRules {
        send_permission,
        add_members_permission,
        ..GroupRules::default()
    };
    let (everyone, admins) = (GroupPermission::Everyone, GroupPermission::Admins);
    let says = |rules| {
        let mut all = actions.iter().map(|action| allows(role, *action, rules));
        let first = all.next().expect("a row has at least one action");
        assert!(all.all(|other| other == first), "{role:?}, {actions:?}");
        first
    };
    match (
        says(rules(everyone, everyone)),
        says(rules(admins, everyone)),
        says(rules(everyone, admins)),
    ) {
        (true, true, true) => "yes",
        (false, false, false) => "–",
        (true, false, true) => "if `send_permission` allows",
        (true, true, false) => "if `add_members_permission` allows",
        other => panic!("{role:?}, {actions:?}: {other:?}"),
    }
}

#[test]
fn permissions_match_the_protocol_table() {
    let rows: [(&str, &[Action]); 9] = [
        ("read, leave", &[Action::Participate]),
        ("write", &[Action::Send]),
        ("add members", &[Action::Add]),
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
