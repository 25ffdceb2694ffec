//! Queries on who may see the members of a group.

use super::head_and_member;
use crate::ids::{ConversationId, UserId};
use crate::keys::ConversationKeys;
use crate::permissions::{Action, allows};
use crate::settings::Role;
use crate::view::ReadView;

/// Whether a conversation hides its members from ordinary members.
pub fn hides_members(view: &impl ReadView, conversation: &ConversationId) -> bool {
    let head = ConversationKeys::new(conversation).head().get(view);
    head.is_some_and(|head| !allows(Role::Member, Action::ListMembers, head.rules))
}

/// Whether a conversation hides its members from a user. An outsider counts as an ordinary member.
pub fn hides_members_from(
    view: &impl ReadView,
    conversation: &ConversationId,
    user: &UserId,
) -> bool {
    hides_members(view, conversation)
        && head_and_member(view, conversation, user).is_some_and(|(head, member)| {
            let role = member.map_or(Role::Member, |member| member.role);
            !allows(role, Action::ListMembers, head.rules)
        })
}
