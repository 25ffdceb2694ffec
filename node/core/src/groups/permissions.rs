//! Permissions in groups. `apply` asks the single function [`allows`]. The table in
//! docs/chat/groups.md documents it, and `tests/rules/permissions.rs` compares the two.

use crate::groups::settings::{GroupPermission, GroupRules, Role};

/// An action that a member may want to perform in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Read, mark as read, or leave.
    Participate,
    /// Send a message.
    Send,
    /// Send a message that mentions all members.
    MentionAll,
    /// Send messages without the pauses of slow mode.
    SkipSlowMode,
    /// See who the members are.
    ListMembers,
    /// Add members.
    Add,
    /// Add a user who was removed.
    AddRemoved,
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
    // The owner has all rights of an admin.
    let is_admin = role != Role::Member;
    let is_permitted = |group_permission| match group_permission {
        GroupPermission::Everyone => true,
        GroupPermission::Admins => is_admin,
        GroupPermission::Nobody => false,
    };
    match action {
        Action::Participate => true,
        Action::Send => is_permitted(rules.send_permission),
        Action::MentionAll => is_permitted(rules.mention_all_permission),
        Action::ListMembers => is_permitted(rules.list_members_permission),
        // The reply to an addition tells who is a member already, so it needs both permissions.
        Action::Add => {
            is_permitted(rules.add_members_permission)
                && is_permitted(rules.list_members_permission)
        }
        // A member may act only on a lower role.
        Action::Remove(of) | Action::Mute(of) | Action::DeleteMessage(of) => match of {
            Role::Member => is_admin,
            Role::Admin => role == Role::Owner,
            Role::Owner => false,
        },
        Action::SkipSlowMode | Action::AddRemoved | Action::Pin | Action::ChangeSettings => {
            is_admin
        }
        Action::ChangeRoles | Action::DeleteGroup => role == Role::Owner,
    }
}
