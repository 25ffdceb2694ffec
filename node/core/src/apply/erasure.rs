//! Removes an erased user from the consent records of groups and of other users.
//!
//! Invariant: afterwards [`crate::read::record_owners`] no longer finds these records, so that the
//! erasure ends.

use super::members::remove_request;
use super::open_group::OpenGroup;
use super::{Apply, ApplyContext, invitations};
use crate::command::EraseConsentRecords;
use crate::consent::RecordOwner;
use crate::error::CommandError;
use crate::ids::{ConversationId, UserId};
use crate::keys::{ConversationKeys, UserKeys};
use crate::view::View;

impl Apply for EraseConsentRecords {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        match &self.owner {
            RecordOwner::User(owner) => {
                let keys = UserKeys::new(owner);
                view.delete(&keys.contacted().key(&self.user));
                view.delete(&keys.blockers().key(&self.user));
                Ok(())
            }
            RecordOwner::Group { group, outsider } => {
                erase_in_group(view, cx, group, outsider, &self.user)
            }
        }
    }
}

/// Removes `erased` from a group's records of `outsider`, who may be the same user.
fn erase_in_group(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    group: &ConversationId,
    outsider: &UserId,
    erased: &UserId,
) -> Result<(), CommandError> {
    let keys = ConversationKeys::new(group);
    let mut head = OpenGroup::find(view, group)?.head;
    let invitation = keys.invitations().get(view, outsider);
    if let Some(mut invitation) =
        invitation.filter(|invitation| outsider == erased || invitation.names(erased))
    {
        match &invitation.offer {
            // The invitation that the user sees is another member's, so it stays.
            Some(offer) if outsider != erased && offer.inviter != *erased => {
                invitation.inviter = offer.inviter.clone();
                cx.save(view, &keys.invitations().key(outsider), &invitation);
            }
            _ => {
                let users = std::slice::from_ref(outsider);
                invitations::end(view, cx, &keys, &mut head, erased, users);
            }
        }
    }
    let key = keys.departures().key(outsider);
    if outsider == erased {
        view.delete(&key);
        remove_request(view, &keys, &mut head, erased);
        cx.save(view, &keys.head(), &head);
    } else if let Some(mut departure) = key.get(view) {
        departure.inviters.retain(|inviter| inviter.user != *erased);
        cx.save(view, &key, &departure);
    }
    Ok(())
}
