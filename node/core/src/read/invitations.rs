//! Queries on invitations and invite codes.

use crate::consent::InviteCode;
use crate::ids::{ConversationId, UserId};
use crate::keys::ConversationKeys;
use crate::records::{InvitationRecord, Offer};
use crate::view::ReadView;

/// The invitation to a group that a user can accept.
pub fn offer(view: &impl ReadView, group: &ConversationId, user: &UserId) -> Option<Offer> {
    let keys = ConversationKeys::new(group);
    keys.invitations().get(view, user)?.offer
}

/// Reads at most `limit` pending invitations of a group by user id, after `after`. The flag says
/// whether there are more.
pub fn invitations(
    view: &impl ReadView,
    group: &ConversationId,
    after: Option<&UserId>,
    limit: usize,
) -> (Vec<(UserId, InvitationRecord)>, bool) {
    let range = ConversationKeys::new(group).invitations().after(after);
    range.page(view, limit, |entry| Some((entry.id(), entry.record())))
}

/// The invite code of a group, if it has one.
pub fn invite_code(view: &impl ReadView, group: &ConversationId) -> Option<InviteCode> {
    InviteCode::parse(view.get(&ConversationKeys::new(group).invite_code())?).ok()
}
