//! Invitations to groups, and invite codes.
//!
//! An invitation is a record beside the group and a system message, which the invited user gets,
//! too. If the user blocks the inviter, the members see the same, but the user gets nothing.
//!
//! Invariants: a group has at most [`INVITATIONS_MAX`] invitations, and none without members; no
//! member has an invitation or a departure record.

use super::open_group::OpenGroup;
use super::timeline::{NewEntry, append};
use super::{Apply, ApplyContext};
use crate::command::SetInviteCode;
use crate::consent::{Admission, Consent, INVITATIONS_MAX, InvitationChange};
use crate::error::CommandError;
use crate::ids::{ConversationId, UserId};
use crate::keys::ConversationKeys;
use crate::permissions::Action;
use crate::read;
use crate::records::{ConversationHead, DepartureRecord, InvitationRecord, Offer};
use crate::reply::ConversationSummary;
use crate::system_message;
use crate::view::{View, load, load_plain};

/// The users whom a member may only invite.
#[derive(Default)]
pub(super) struct Invitees {
    /// All of them, in byte order.
    all: Vec<UserId>,
    /// Those whom this member has not invited yet, each with whether the user gets the invitation.
    new: Vec<(UserId, bool)>,
}

impl Invitees {
    /// Takes the users whom `actor` may only invite out of `users`. Changes no state.
    pub fn take_from(
        users: &mut Vec<UserId>,
        view: &impl View,
        (conversation, actor): (&ConversationId, &UserId),
        consent: Option<&Consent>,
    ) -> Result<Invitees, CommandError> {
        let mut invitees = Invitees::default();
        let Some(consent) = consent else {
            return Ok(invitees);
        };
        let keys = ConversationKeys::new(conversation);
        let mut new_records = 0;
        users.sort_unstable();
        users.dedup();
        for user in std::mem::take(users) {
            let admission = match consent.admission(&user) {
                Admission::Add if departure(view, &keys, &user).has_left => Admission::Invite,
                admission => admission,
            };
            if admission == Admission::Add
                || user == *actor
                || !read::needs_consent(view, conversation, &user)
            {
                users.push(user);
                continue;
            }
            let is_offered = admission == Admission::Invite;
            let known = load::<InvitationRecord>(view, &keys.invitation(&user));
            new_records += usize::from(known.is_none());
            // A user who has unblocked the inviter since gets the invitation now.
            let is_repeated = known.is_some_and(|known| {
                known.inviter == *actor && (known.offer.is_some() || !is_offered)
            });
            if !is_repeated {
                invitees.new.push((user.clone(), is_offered));
            }
            invitees.all.push(user);
        }
        if new_records > 0
            && pending(view, conversation).len() + new_records > INVITATIONS_MAX as usize
        {
            let max = INVITATIONS_MAX;
            return Err(CommandError::InvitationsLimit { max });
        }
        Ok(invitees)
    }

    /// Stores the invitations, after all other changes of the command, and updates the group's
    /// summary. Returns all invited users.
    pub fn invite(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        actor: &UserId,
        summary: &mut ConversationSummary,
    ) -> Vec<UserId> {
        if self.new.is_empty() {
            return self.all;
        }
        let keys = ConversationKeys::new(&summary.conversation);
        let mut head = load::<ConversationHead>(view, &keys.head()).unwrap_or_default();
        let users: Vec<UserId> = self.new.iter().map(|(user, _)| user.clone()).collect();
        announce(
            view,
            cx,
            &keys,
            &mut head,
            actor,
            (InvitationChange::Begin, &users),
        );
        for (user, is_offered) in self.new {
            let offer = match is_offered {
                true => Some(Offer {
                    seq: head.last_seq,
                    inviter: actor.clone(),
                }),
                false => read::offer(view, &summary.conversation, &user),
            };
            let record = InvitationRecord {
                inviter: actor.clone(),
                at: cx.at,
                offer,
            };
            cx.save(view, &keys.invitation(&user), &record);
        }
        summary.last_seq = head.last_seq;
        self.all
    }
}

/// All users with a pending invitation, in byte order.
pub(super) fn pending(view: &impl View, conversation: &ConversationId) -> Vec<UserId> {
    let (invitations, _) = read::invitations(view, conversation, None, INVITATIONS_MAX as usize);
    invitations.into_iter().map(|(user, _)| user).collect()
}

/// Ends the invitations of users who stay outside the group.
pub(super) fn end(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    head: &mut ConversationHead,
    actor: &UserId,
    users: &[UserId],
) {
    if users.is_empty() {
        return;
    }
    for user in users {
        view.delete(&keys.invitation(user));
    }
    announce(view, cx, keys, head, actor, (InvitationChange::End, users));
}

/// Appends the system message about a change of invitations, and saves the head.
fn announce(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    head: &mut ConversationHead,
    actor: &UserId,
    (change, users): (InvitationChange, &[UserId]),
) {
    let entry = NewEntry::system_message(actor.clone(), |actor| {
        system_message::invitations_changed(actor, change, users)
    });
    let message = append(view, cx, keys, head, entry);
    cx.save(view, &keys.head(), head);
    cx.report_stored(keys.conversation(), head.last_seq, message);
}

/// Why a user is no longer in the group; the default for users who never were.
pub(super) fn departure(
    view: &impl View,
    keys: &ConversationKeys<'_>,
    user: &UserId,
) -> DepartureRecord {
    load_plain(view, &keys.departure(user)).unwrap_or_default()
}

/// Deletes the invitation and the departure record of a user who is now a member.
pub(super) fn clear(view: &mut impl View, keys: &ConversationKeys<'_>, user: &UserId) {
    for key in [keys.invitation(user), keys.departure(user)] {
        if view.get(&key).is_some() {
            view.delete(&key);
        }
    }
}

impl Apply for SetInviteCode {
    fn apply(self, view: &mut impl View, _: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let group = OpenGroup::open(view, &self.conversation, &self.actor)?;
        group.allows(Action::ChangeSettings)?;
        if group.head.is_room {
            // Every user can enter a room. Its members are its moderators.
            return Err(CommandError::NotAGroup);
        }
        let key = ConversationKeys::new(&self.conversation).invite_code();
        match self.invite_code.as_str() {
            "" => view.delete(&key),
            code => view.put(&key, code.as_bytes()),
        }
        Ok(())
    }
}
