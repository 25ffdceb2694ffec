//! Permissions in groups. `apply` asks the single function [`allows`]. The table in
//! docs/chat/groups.md documents it, and `tests/rules/permissions.rs` compares the two.

use crate::settings::{GroupPermission, GroupRules, Role};

/// An action that a member may want to perform in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Read, mark as read, or leave.
    Participate,
    /// Send a message.
    Send,
    /// Add members.
    Add,
    /// Remove another member who has this role.
    Remove(Role),
    /// Mute or unmute a member who has this role.
    Mute(Role),
    /// Delete a message from a member who has this role.
    DeleteMessage(Role),
    /// Pin and unpin messages.
    Pin,
    /// Change the group's profile and rules.
    ChangeSettings,
    /// Change the roles of others, and transfer the ownership.
    ChangeRoles,
    /// Delete the group.
    DeleteGroup,
}

/// Whether a member with this role may perform the action.
pub fn allows(role: Role, action: Action, rules: GroupRules) -> bool {
    let is_admin = role != Role::Member;
    let is_permitted = |group_permission| is_admin || group_permission == GroupPermission::Everyone;
    match action {
        Action::Participate => true,
        Action::Send => is_permitted(rules.send_permission),
        Action::Add => is_permitted(rules.add_members_permission),
        Action::Remove(of) | Action::Mute(of) | Action::DeleteMessage(of) => match of {
            Role::Member => is_admin,
            Role::Admin => role == Role::Owner,
            Role::Owner => false,
        },
        Action::Pin | Action::ChangeSettings => is_admin,
        Action::ChangeRoles | Action::DeleteGroup => role == Role::Owner,
    }
}
