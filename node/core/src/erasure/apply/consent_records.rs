//! Removes an erased user from the consent records of groups and of other users.
//!
//! *Consent records* are invitations, join requests, departures, follows, blocks, and the lists of
//! contacted users.
//!
//! The erasure scans each slot for them, and sends one [`EraseConsentRecords`] for each find. A
//! *departure* is a group's history with a user who is no member, the *outsider*. [`RecordErasure`]
//! marks the end of an erasure for the backups.
//!
//! Invariant: afterwards [`crate::read::record_owners`] no longer finds these records, so that the
//! erasure ends.

use crate::apply::{Apply, ApplyContext};
use crate::command::{EraseConsentRecords, RecordErasure};
use crate::contacts::consent::RecordOwner;
use crate::error::CommandError;
use crate::feeds::apply::followers;
use crate::groups::apply::members::remove_request;
use crate::groups::apply::open_group::OpenGroup;
use crate::groups::apply::{grants, invitations};
use crate::ids::{ConversationId, UserId};
use crate::keys::{ConversationKeys, SlotKeys, UserKeys};
use crate::timeline::apply::writer::Writer;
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

impl Apply for RecordErasure {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        // A backup reads this record, and names the time of the last erasure in its manifest.
        let key = SlotKeys(self.erasure.slot()).last_erasure();
        cx.save(view, &key, &self.erasure);
        Ok(())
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
    // Only the posts of a user have an author. Their members are the followers.
    if let Some(author) = group.author() {
        followers::erase(view, cx, &author, (erased, outsider));
        return Ok(());
    }

    let keys = ConversationKeys::new(group);
    let mut head = OpenGroup::find(view, group)?.head;
    let invitation = keys.invitations().get(view, outsider);
    // The invitation of the erased user ends. One that they have made ends only if it cannot stay
    // without them; otherwise `keep_without` has stored it without their name.
    let has_ended = invitation.is_some_and(|invitation| {
        let former = std::slice::from_ref(erased);
        outsider == erased
            || (invitation.names(erased)
                && !grants::keep_without(view, cx, &keys, (outsider, invitation), former))
    });
    if has_ended {
        let users = std::slice::from_ref(outsider);
        // This also saves `head`. So the code below saves it only after its own change.
        invitations::end(view, cx, &keys, &mut head, &Writer::harmless(erased), users);
    }

    // The erased user's own departure and request go. Other departures only lose them as an
    // inviter.
    let key = keys.departures().key(outsider);
    if outsider == erased {
        view.delete(&key);
        remove_request(view, cx, &keys, &mut head, erased);
        cx.save(view, &keys.head(), &head);
    } else if let Some(mut departure) = key.get(view) {
        departure.inviters.retain(|inviter| inviter.user != *erased);
        cx.save(view, &key, &departure);
    }
    Ok(())
}
