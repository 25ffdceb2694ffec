//! Finds the consent records that name an erased user.

use crate::consent::RecordOwner;
use crate::ids::{ConversationId, Slot, UserId};
use crate::keys::{ConversationKeys, UserKeys};
use crate::view::ReadView;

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
