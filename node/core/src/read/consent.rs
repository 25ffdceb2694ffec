//! Queries on consent, invitations and the users who block a user.

use super::{contact, user_settings};
use crate::consent::{Admission, InviteCode, RecordOwner, Who};
use crate::contacts::ContactState;
use crate::ids::{ConversationId, Slot, UserId};
use crate::keys::{ConversationKeys, UserKeys};
use crate::records::{InvitationRecord, Offer};
use crate::view::ReadView;

/// The answer of `user` when `actor` wants to add them to a group. `default` applies if the user
/// has not chosen `can_add`.
pub fn admission(view: &impl ReadView, user: &UserId, actor: &UserId, default: Who) -> Admission {
    let can_add = user_settings(view, user).can_add.unwrap_or(default);
    let record = contact(view, user, actor);
    // The acceptance of a request reaches the record of its sender a moment later.
    let is_contact = matches!(
        record.state,
        ContactState::Contact | ContactState::RequestSent
    );
    match (record.block_mode, can_add.includes(is_contact)) {
        (Some(_), _) => Admission::Withhold,
        (None, true) => Admission::Add,
        (None, false) => Admission::Invite,
    }
}

/// Whether adding a user to a group needs their consent: the user is no member, and has not asked
/// to join.
pub fn needs_consent(view: &impl ReadView, group: &ConversationId, user: &UserId) -> bool {
    let keys = ConversationKeys::new(group);
    let member = keys.members().get(view, user);
    let request = || keys.join_requests().get(view, user);
    !member.is_some_and(|member| member.is_current())
        && request().is_none_or(|request| request.rejected_until.is_some())
}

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

/// The users who block a user, in byte order; none if there are more than `limit`.
pub fn blockers(view: &impl ReadView, user: &UserId, limit: usize) -> Option<Vec<UserId>> {
    let range = UserKeys::new(user).blockers().all();
    let (blockers, more) = range.page(view, limit, |entry| {
        entry.record().is_blocking.then(|| entry.id())
    });
    (!more).then_some(blockers)
}

/// Finds the owners of at most `limit` consent records in a slot that name `user`. There is no
/// index, so it reads all such records of the slot.
pub fn record_owners(
    view: &impl ReadView,
    slot: Slot,
    user: &UserId,
    limit: usize,
) -> Vec<RecordOwner> {
    let in_group = |(group, outsider): (ConversationId, UserId), is_inviter: bool| {
        (is_inviter || outsider == *user).then_some(RecordOwner::Group { group, outsider })
    };
    let of_user =
        |(owner, other): (UserId, UserId)| (other == *user).then_some(RecordOwner::User(owner));

    let requests = ConversationKeys::in_slot(slot, ConversationKeys::join_requests).all();
    let mut owners = requests.select(view, limit, |entry| in_group(entry.id(), false));
    let invitations = ConversationKeys::in_slot(slot, ConversationKeys::invitations).all();
    owners.extend(invitations.select(view, limit - owners.len(), |entry| {
        in_group(entry.id(), entry.record().names(user))
    }));
    let departures = ConversationKeys::in_slot(slot, ConversationKeys::departures).all();
    owners.extend(departures.select(view, limit - owners.len(), |entry| {
        let inviters = entry.record().inviters;
        let is_inviter = inviters.iter().any(|inviter| inviter.user == *user);
        in_group(entry.id(), is_inviter)
    }));
    let contacted = UserKeys::in_slot(slot, UserKeys::contacted).all();
    owners.extend(contacted.select(view, limit - owners.len(), |entry| of_user(entry.id())));
    let blockers = UserKeys::in_slot(slot, UserKeys::blockers).all();
    owners.extend(blockers.select(view, limit - owners.len(), |entry| of_user(entry.id())));
    owners
}
