//! Grants: the invitations and the invite code with which a member lets users in later. They end
//! with the member's right to make them. Scheduled messages and the assignments of support agents
//! are checked when they are used.
//!
//! The *grantor* is the member who has made a grant. An invitation may have several inviters, and
//! its *offer* names the one whom the invited user sees. An inviter was *withheld* if that user
//! blocked them.
//!
//! Invariant: each inviter is a member who may add the invited user, and the creator of the invite
//! code is the owner or an admin. The group does not know of bans: see [`EndGrants`].
//!
//! The functions return the users whose invitations must end, in byte order. The caller passes them
//! to [`invitations::end`].

use super::invitations;
use super::open_group::OpenGroup;
use crate::apply::{Apply, ApplyContext};
use crate::command::EndGrants;
use crate::contacts::consent::INVITATIONS_MAX;
use crate::error::CommandError;
use crate::groups::permissions::{Action, allows};
use crate::ids::UserId;
use crate::keys::ConversationKeys;
use crate::records::{ConversationHead, InvitationRecord};
use crate::timeline::apply::entries::current_member;
use crate::timeline::apply::writer::Writer;
use crate::view::View;

/// Whether a moderator has removed a user from the group, or banned them from the room. Neither the
/// invite code nor an ordinary member can let such a user in.
pub(crate) fn is_removed(view: &impl View, keys: &ConversationKeys<'_>, user: &UserId) -> bool {
    let member = keys.members().get(view, user);
    member.is_some_and(|member| member.is_ban())
        || invitations::departure(view, keys, user).was_removed
}

/// Ends all grants of these users, who are in byte order.
pub(crate) fn end_of_users(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    users: &[UserId],
) -> Vec<UserId> {
    end_where(view, cx, keys, |_, grantor, _| {
        users.binary_search(grantor).is_ok()
    })
}

/// Ends the grants that the stored roles and the rules in `head` no longer allow.
pub(crate) fn end_without_right<V: View>(
    view: &mut V,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    head: &ConversationHead,
) -> Vec<UserId> {
    end_where(view, cx, keys, |view: &V, grantor, invitee| {
        let action = match invitee {
            // The invite code needs the same right as its creation.
            None => Action::ChangeSettings,
            Some(invitee) if is_removed(view, keys, invitee) => Action::AddRemoved,
            Some(_) => Action::Add,
        };
        let member = current_member(view, keys, head, grantor);
        !member.is_ok_and(|member| allows(member.role, action, head.rules))
    })
}

/// Ends the grants for which `has_ended` returns true. It gets the grantor, and the invited user or
/// none for the invite code.
fn end_where<V: View>(
    view: &mut V,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    has_ended: impl Fn(&V, &UserId, Option<&UserId>) -> bool,
) -> Vec<UserId> {
    let code = keys.invite_code().get(view);
    if code.is_some_and(|code| has_ended(view, &code.creator, None)) {
        view.delete(&keys.invite_code());
    }

    // A group has at most `INVITATIONS_MAX` invitations, so this one read has them all.
    let pending = keys.invitations().all();
    let mut ended = Vec::new();
    for (invitee, invitation) in pending.records(view, INVITATIONS_MAX as usize) {
        let inviters = invitation.inviters.iter().map(|inviter| &inviter.user);
        let former: Vec<UserId> = inviters
            .filter(|inviter| has_ended(view, inviter, Some(&invitee)))
            .cloned()
            .collect();
        if !former.is_empty() && !keep_without(view, cx, keys, (&invitee, invitation), &former) {
            ended.push(invitee);
        }
    }
    ended
}

/// Takes inviters out of an invitation. Returns false, and stores nothing, if the invitation cannot
/// stay without them.
pub(crate) fn keep_without(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    (invitee, mut invitation): (&UserId, InvitationRecord),
    former: &[UserId],
) -> bool {
    let InvitationRecord { inviters, offer } = &mut invitation;
    inviters.retain(|inviter| !former.contains(&inviter.user));
    if inviters.is_empty() {
        return false;
    }
    if let Some(offer) = offer
        && former.contains(&offer.inviter)
    {
        // The user must not see an inviter whom they block. If only those remain, the offer ends.
        let Some(next) = inviters.iter().find(|inviter| !inviter.was_withheld) else {
            return false;
        };
        offer.inviter = next.user.clone();
    }
    cx.save(view, &keys.invitations().key(invitee), &invitation);
    true
}

impl Apply for EndGrants {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let keys = ConversationKeys::new(&self.conversation);
        let mut head = OpenGroup::find(view, &self.conversation)?.head;
        let only = self.invitee.as_ref();
        let ended = end_where(view, cx, &keys, |_, grantor, invitee| {
            *grantor == self.grantor && (only.is_none() || invitee == only)
        });

        // The departure record lists the user's recent inviters. With it, a member can invite a
        // user who does not join only once a week.
        if let Some(invitee) = only
            && let Some(mut departure) = keys.departures().get(view, invitee)
        {
            // Only the credential of this invitation has ended, and the member is not banned. So
            // the weekly limit must not stop them from inviting the user again.
            departure.inviters.retain(|one| one.user != self.grantor);
            cx.save(view, &keys.departures().key(invitee), &departure);
        }
        // The grantor did not act, so the system message shows no actor.
        let writer = Writer::cluster(&self.grantor);
        invitations::end(view, cx, &keys, &mut head, &writer, &ended);
        Ok(())
    }
}
