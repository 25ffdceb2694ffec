//! Invitations to groups, and invite codes.
//!
//! An invitation is a record beside the group and a system message, which the invited user gets,
//! too. If the user blocks the inviter, the members see the same, but the user gets nothing.
//!
//! Such an invitation is *withheld*. Several members may invite the same user; the *offer* is the
//! one invitation that the user has got and can accept. The *departure record* is the group's
//! history with a user who is no member. It outlasts an invitation, and lists the week's inviters
//! for the limits.
//!
//! `Consent` says for each user whether the member may add them, may only invite them, or is
//! blocked. An invitation or a code stores the *credential* of its call. A node uses the record
//! only while it still trusts that credential's key.
//!
//! Invariants: a group has at most [`INVITATIONS_MAX`] invitations, and none without members; no
//! member has an invitation or a departure record; an invitation reaches its user once, and a
//! member invites a user who does not join at most once a week.

use super::open_group::OpenGroup;
use crate::apply::{Apply, ApplyContext, count};
use crate::command::{DeclineInvitation, SetInviteCode};
use crate::contacts::consent::{
    Admission, Consent, INVITATION_TTL_MS, INVITATIONS_MAX, InvitationChange, RECENT_INVITERS_MAX,
    is_recent, repeat_period_end,
};
use crate::error::CommandError;
use crate::groups::permissions::Action;
use crate::ids::{ConversationId, Seq, TimestampMs, UserId};
use crate::keys::ConversationKeys;
use crate::read;
use crate::records::{
    ConversationHead, DepartureRecord, InvitationRecord, InviteCodeRecord, Offer, RecentInviter,
};
use crate::reply::ConversationSummary;
use crate::timeline::apply::entries::append;
use crate::timeline::apply::writer::Writer;
use crate::timeline::system_message;
use crate::users::credential::Credential;
use crate::version::ClusterVersion;
use crate::view::View;

/// The users whom a member may only invite.
#[derive(Default)]
pub(crate) struct Invitees {
    /// All of them, in byte order.
    all: Vec<UserId>,
    /// Those whom this member has not invited yet.
    new: Vec<NewInvitation>,
    /// The invitations that this member repeats with another credential.
    renewed: Vec<(UserId, InvitationRecord)>,
}

/// A member's invitation of one user, before it is stored.
struct NewInvitation {
    user: UserId,
    /// The invitation that is pending already.
    known: Option<InvitationRecord>,
    inviter: RecentInviter,
    /// Whether the user gets the system message.
    is_offered: bool,
    /// The user's record with this inviter in it.
    departure: DepartureRecord,
}

impl NewInvitation {
    /// Checks an invitation; none if it changes nothing. The errors are the same whether or not the
    /// user blocks the inviter.
    fn plan(
        view: &impl View,
        keys: &ConversationKeys<'_>,
        (actor, user): (&UserId, &UserId),
        is_withheld: bool,
        credential: Credential,
        now: TimestampMs,
    ) -> Result<Option<NewInvitation>, CommandError> {
        let too_often = |max, at| CommandError::InvitedTooOften {
            user: user.clone(),
            max,
            until: repeat_period_end(at),
        };
        let known = keys.invitations().get(view, user);
        let mut departure = departure(view, keys, user);
        let inviters = &mut departure.inviters;
        inviters.retain(|inviter| is_recent(inviter.at, now));
        // `own` is this member's invitation of this week. `inviters` keeps those of the others.
        let own = inviters.iter().position(|inviter| inviter.user == *actor);
        let own = own.map(|index| inviters.remove(index));

        // The user gets the invitation unless they block the member, have an offer, or got this
        // member's one this week. So a user who has unblocked the inviter since gets it now.
        let is_offered = !is_withheld
            && known.as_ref().is_none_or(|known| known.offer.is_none())
            && own.as_ref().is_none_or(|own| own.was_withheld);
        match (&known, own) {
            // The member's invitation of this week has ended, and the user has not joined.
            (None, Some(own)) => return Err(too_often(1, own.at)),
            // A repetition: the member has invited this week or is the last inviter, and the user
            // would get nothing new.
            (Some(known), own) if !is_offered && (own.is_some() || known.last().user == *actor) => {
                return Ok(None);
            }
            _ => {}
        }
        if count(inviters.len()) >= RECENT_INVITERS_MAX {
            // The list is oldest first, so its first inviter tells when a place becomes free.
            return Err(too_often(RECENT_INVITERS_MAX, inviters[0].at));
        }

        let inviter = RecentInviter {
            user: actor.clone(),
            at: now,
            was_withheld: is_withheld,
            credential,
        };
        inviters.push(inviter.clone());
        Ok(Some(NewInvitation {
            user: user.clone(),
            known,
            inviter,
            is_offered,
            departure,
        }))
    }

    /// The invitation with this inviter. `seq` is the system message about it.
    fn record(&self, seq: Seq) -> InvitationRecord {
        let known = self.known.clone();
        let (mut inviters, mut offer) =
            known.map_or((Vec::new(), None), |known| (known.inviters, known.offer));
        let actor = &self.inviter.user;
        if self.is_offered {
            let inviter = actor.clone();
            offer = Some(Offer { seq, inviter });
        }
        inviters.retain(|inviter| inviter.user != *actor);
        if count(inviters.len()) >= RECENT_INVITERS_MAX {
            // Drop the oldest inviter, or the second oldest if the offer names the oldest.
            let oldest = &inviters[0].user;
            let is_seen = offer.as_ref().is_some_and(|offer| offer.inviter == *oldest);
            inviters.remove(usize::from(is_seen));
        }
        inviters.push(self.inviter.clone());
        InvitationRecord { inviters, offer }
    }
}

impl Invitees {
    /// Takes the users whom `actor` may only invite out of `users`. Changes no state.
    pub fn take_from(
        users: &mut Vec<UserId>,
        view: &impl View,
        (conversation, actor): (&ConversationId, &UserId),
        consent: Option<&Consent>,
        now: TimestampMs,
    ) -> Result<Invitees, CommandError> {
        let mut invitees = Invitees::default();
        // Only the application backend sends no `Consent`, and it may add all users.
        let Some(consent) = consent else {
            return Ok(invitees);
        };

        let keys = ConversationKeys::new(conversation);
        users.sort_unstable();
        users.dedup();
        for user in std::mem::take(users) {
            // A user who has left the group, or has declined, comes back only by an invitation.
            let admission = match consent.admission(&user) {
                Admission::Add if departure(view, &keys, &user).has_left => Admission::Invite,
                admission => admission,
            };
            if admission == Admission::Add
                || user == *actor
                // Members, and users who have asked to join, need no invitation.
                || !read::needs_consent(view, conversation, &user)
            {
                users.push(user);
                continue;
            }
            let is_withheld = admission == Admission::Withhold;
            let (both, credential) = ((actor, &user), consent.credential);
            match NewInvitation::plan(view, &keys, both, is_withheld, credential, now)? {
                Some(new) => invitees.new.push(new),
                None => invitees
                    .renewed
                    .extend(renew(view, &keys, both, credential)),
            }
            invitees.all.push(user);
        }

        let new_records = invitees
            .new
            .iter()
            .filter(|new| new.known.is_none())
            .count();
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
        writer: &Writer,
        summary: &mut ConversationSummary,
    ) -> Vec<UserId> {
        let keys = ConversationKeys::new(&summary.conversation);
        for (user, record) in &self.renewed {
            cx.save(view, &keys.invitations().key(user), record);
        }
        if self.new.is_empty() {
            return self.all;
        }

        // The caller has saved the head with its own entry, so this system message follows that.
        let mut head = keys.head().get(view).unwrap_or_default();
        let users: Vec<UserId> = self.new.iter().map(|new| new.user.clone()).collect();
        announce(
            view,
            cx,
            &keys,
            &mut head,
            writer,
            (InvitationChange::Begin, &users),
        );
        for new in self.new {
            let record = new.record(head.last_seq);
            cx.save(view, &keys.invitations().key(&new.user), &record);
            cx.save(view, &keys.departures().key(&new.user), &new.departure);
            if cx.cluster_version() >= ClusterVersion::V2 {
                let ends_at = new.inviter.at.later(INVITATION_TTL_MS);
                cx.set_job(view, &keys.expiring_join(ends_at, &new.user));
            }
        }
        summary.last_seq = head.last_seq;
        self.all
    }
}

/// A repeated invitation with its new credential, because the former one may have ended.
fn renew(
    view: &impl View,
    keys: &ConversationKeys<'_>,
    (actor, user): (&UserId, &UserId),
    credential: Credential,
) -> Option<(UserId, InvitationRecord)> {
    let mut record = keys.invitations().get(view, user)?;
    let mut inviters = record.inviters.iter_mut();
    let own = inviters.find(|one| one.user == *actor && one.credential != credential)?;
    own.credential = credential;
    Some((user.clone(), record))
}

/// All users with a pending invitation, in byte order.
pub(crate) fn pending(view: &impl View, conversation: &ConversationId) -> Vec<UserId> {
    let invitations = ConversationKeys::new(conversation).invitations();
    invitations.all().ids(view, INVITATIONS_MAX as usize)
}

/// Ends the invitations of users who stay outside the group.
pub(crate) fn end(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    head: &mut ConversationHead,
    writer: &Writer,
    users: &[UserId],
) {
    if users.is_empty() {
        return;
    }
    for user in users {
        view.delete(&keys.invitations().key(user));
    }
    announce(view, cx, keys, head, writer, (InvitationChange::End, users));
}

/// Ends a user's invitation if it has expired at `at`. A later inviter has set a later timer.
pub(super) fn expire(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    user: &UserId,
    at: TimestampMs,
) {
    if cx.cluster_version() >= ClusterVersion::V2
        && let Some(invitation) = keys.invitations().get(view, user)
        && invitation.last().at.later(INVITATION_TTL_MS) <= at
        && let Some(mut head) = keys.head().get(view)
    {
        let writer = Writer::cluster(&invitation.last().user);
        end(
            view,
            cx,
            keys,
            &mut head,
            &writer,
            std::slice::from_ref(user),
        );
    }
}

/// Declines an invitation. Afterwards members can only invite the user, as after leaving.
pub(crate) fn decline(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: &ConversationId,
    user: &UserId,
) -> Result<OpenGroup, CommandError> {
    let keys = ConversationKeys::new(conversation);
    let mut group = OpenGroup::find(view, conversation)?;
    let departure = DepartureRecord {
        has_left: true,
        ..departure(view, &keys, user)
    };
    cx.save(view, &keys.departures().key(user), &departure);
    end(
        view,
        cx,
        &keys,
        &mut group.head,
        &Writer::harmless(user),
        std::slice::from_ref(user),
    );
    Ok(group)
}

impl Apply for DeclineInvitation {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let offer = read::offer(view, &self.conversation, &self.user);
        // Otherwise the user has joined or declined meanwhile, or sees another inviter now.
        if offer.is_some_and(|offer| offer.inviter == self.inviter) {
            decline(view, cx, &self.conversation, &self.user)?;
        }
        Ok(())
    }
}

/// Appends the system message about a change of invitations, and saves the head.
fn announce(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    head: &mut ConversationHead,
    writer: &Writer,
    (change, users): (InvitationChange, &[UserId]),
) {
    let entry = writer.entry(|actor| system_message::invitations_changed(actor, change, users));
    let message = append(view, cx, keys, head, entry);
    cx.save(view, &keys.head(), head);
    cx.report_stored(keys.conversation(), head.last_seq, message);
}

/// The group's history with a user who is no member; the default if it has none.
pub(crate) fn departure(
    view: &impl View,
    keys: &ConversationKeys<'_>,
    user: &UserId,
) -> DepartureRecord {
    keys.departures().get(view, user).unwrap_or_default()
}

/// Deletes the invitation and the departure record of a user who is now a member.
pub(crate) fn clear(view: &mut impl View, keys: &ConversationKeys<'_>, user: &UserId) {
    let (invitation, departure) = (keys.invitations().key(user), keys.departures().key(user));
    for key in [&*invitation, &*departure] {
        if view.get(key).is_some() {
            view.delete(key);
        }
    }
}

impl Apply for SetInviteCode {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let group = OpenGroup::open(view, &self.conversation, &self.actor)?;
        group.allows(Action::ChangeSettings)?;
        if group.head.is_room {
            // Every user can enter a room. Its members are its moderators.
            return Err(CommandError::NotAGroup);
        }
        let key = ConversationKeys::new(&self.conversation).invite_code();
        if self.invite_code.is_empty() {
            view.delete(&key);
        } else {
            // A code lets users in, as an addition does.
            group.manager(view, cx, (&self.conversation, &self.actor))?;
            let record = InviteCodeRecord {
                code: self.invite_code,
                creator: self.actor,
                credential: self.credential,
            };
            cx.save(view, &key, &record);
        }
        Ok(())
    }
}
