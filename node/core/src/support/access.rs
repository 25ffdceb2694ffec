//! Who may write in a support conversation. Its team is in the same slot, so these checks read it.

use crate::error::CommandError;
use crate::groups::settings::{GroupRules, HistoryVisibility, Role};
use crate::ids::{ConversationId, UserId};
use crate::keys::ConversationKeys;
use crate::records::{ConversationHead, ConversationKind};
use crate::view::ReadView;

/// A user's role in the team; none: not a member.
pub(super) fn role(view: &impl ReadView, team: &ConversationId, user: &UserId) -> Option<Role> {
    let keys = ConversationKeys::new(team);
    let head = keys.head().get(view)?;
    let member = head.find_member(keys.members().get(view, user))?;
    Some(member.role)
}

/// Whether a member of the conversation may still act in it: the customer, or an agent who is still
/// in the team. Always succeeds for other conversations.
fn may_act(
    view: &impl ReadView,
    conversation: &ConversationId,
    user: &UserId,
) -> Result<(), CommandError> {
    match conversation.support_pair() {
        Some((team, customer)) if customer != *user && role(view, &team, user).is_none() => {
            Err(CommandError::NotAMember)
        }
        _ => Ok(()),
    }
}

/// Like [`may_act`], but the support team must also exist. Only for support conversations: any
/// other one fails.
pub(crate) fn may_write(
    view: &impl ReadView,
    conversation: &ConversationId,
    sender: &UserId,
) -> Result<(), CommandError> {
    customer(view, conversation)?;
    may_act(view, conversation, sender)
}

/// The customer of the conversation. An error when its support team does not exist.
fn customer(view: &impl ReadView, conversation: &ConversationId) -> Result<UserId, CommandError> {
    let pair = conversation.support_pair();
    let (team, customer) = pair.ok_or(CommandError::ConversationNotFound)?;
    let keys = ConversationKeys::new(&team);
    let info = keys.info().get(view);
    let head = keys.head().get(view);
    // A deleted group keeps its head, with no members.
    let is_there = head.is_some_and(|head| head.member_count > 0);
    if !is_there || info.is_none_or(|info| info.kind != ConversationKind::SupportTeam) {
        return Err(CommandError::ConversationNotFound);
    }
    Ok(customer)
}

/// The head of a new support conversation. Only its customer can begin it.
pub(crate) fn begin(
    view: &impl ReadView,
    conversation: &ConversationId,
    sender: &UserId,
) -> Result<ConversationHead, CommandError> {
    if customer(view, conversation)? != *sender {
        return Err(CommandError::NotAMember);
    }
    Ok(ConversationHead {
        member_count: 1,
        // Agents who join later must see the earlier messages.
        rules: GroupRules {
            history_visibility: HistoryVisibility::FromStart,
            ..GroupRules::default()
        },
        ..ConversationHead::default()
    })
}
