//! Queries on invitations and invite codes.
//!
//! An invitation lists all members who have invited a user. Its *offer* is what the user has got,
//! and is missing if the user blocks them all. A *grant* is an invitation or an invite code.

use crate::ids::{ConversationId, UserId};
use crate::keys::ConversationKeys;
use crate::page::Page;
use crate::records::{InvitationRecord, InviteCodeRecord, Offer};
use crate::users::credential::Credential;
use crate::view::ReadView;

/// The invitation to a group that a user can accept.
pub fn offer(view: &impl ReadView, group: &ConversationId, user: &UserId) -> Option<Offer> {
    let keys = ConversationKeys::new(group);
    keys.invitations().get(view, user)?.offer
}

/// Reads at most `limit` pending invitations of a group by user id, after `after`.
pub fn invitations(
    view: &impl ReadView,
    group: &ConversationId,
    after: Option<&UserId>,
    limit: usize,
) -> Page<(UserId, InvitationRecord), UserId> {
    let range = ConversationKeys::new(group).invitations().after(after);
    range.page(view, limit, |entry| Some((entry.id(), entry.record())))
}

/// The invite code of a group, if it has one.
pub fn invite_code(view: &impl ReadView, group: &ConversationId) -> Option<InviteCodeRecord> {
    ConversationKeys::new(group).invite_code().get(view)
}

/// The members on whose right a user with this code would join a group, in byte order: the user's
/// inviters, and the creator of the code. Each comes with the credential of the grant.
/// The group's shard does not know of bans or revoked credentials. So the gateway checks these
/// members before a join, and ends their invalid grants.
pub fn grantors(
    view: &impl ReadView,
    group: &ConversationId,
    user: &UserId,
    code: &str,
) -> Vec<(UserId, Credential)> {
    let invitation = ConversationKeys::new(group).invitations().get(view, user);
    let inviters = invitation.into_iter().flat_map(|known| known.inviters);
    let mut grantors: Vec<_> = inviters.map(|one| (one.user, one.credential)).collect();
    let known = invite_code(view, group).filter(|known| known.code.as_str() == code);
    grantors.extend(known.map(|known| (known.creator, known.credential)));
    grantors.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    grantors
}
