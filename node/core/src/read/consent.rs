//! Queries on consent, invitations and the users who block a user.

use std::ops::ControlFlow;

use super::{contact, user_settings};
use crate::consent::{Admission, InviteCode, RecordOwner, Who};
use crate::contacts::ContactState;
use crate::ids::{ConversationId, Slot, UserId};
use crate::keys::{self, ConversationKeys, UserKeys, parse_blocker, parse_invitation};
use crate::records::{
    BlockerRecord, DepartureRecord, InvitationRecord, JoinRecord, MemberRecord, Offer, Record as _,
};
use crate::view::{ReadView, intact, load};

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
    let member = load::<MemberRecord>(view, &keys.member(user));
    let request = || load::<JoinRecord>(view, &keys.join_request(user));
    !member.is_some_and(|member| member.is_current())
        && request().is_none_or(|request| request.rejected_until.is_some())
}

/// The invitation to a group that a user can accept.
pub fn offer(view: &impl ReadView, group: &ConversationId, user: &UserId) -> Option<Offer> {
    load::<InvitationRecord>(view, &ConversationKeys::new(group).invitation(user))?.offer
}

/// Reads at most `limit` pending invitations of a group by user id, after `after`. The flag says
/// whether there are more.
pub fn invitations(
    view: &impl ReadView,
    group: &ConversationId,
    after: Option<&UserId>,
    limit: usize,
) -> (Vec<(UserId, InvitationRecord)>, bool) {
    let range = ConversationKeys::new(group).invitations(after);
    let (mut page, mut more) = (Vec::new(), false);
    view.scan(&range.from, &range.to, false, &mut |key, value| {
        more = page.len() >= limit;
        if more {
            return ControlFlow::Break(());
        }
        let record = intact(key, InvitationRecord::decode_slice(value));
        page.push((intact(key, parse_invitation(key)), record));
        ControlFlow::Continue(())
    });
    (page, more)
}

/// The invite code of a group, if it has one.
pub fn invite_code(view: &impl ReadView, group: &ConversationId) -> Option<InviteCode> {
    InviteCode::parse(view.get(&ConversationKeys::new(group).invite_code())?).ok()
}

/// The users who block a user, in byte order; none if there are more than `limit`.
pub fn blockers(view: &impl ReadView, user: &UserId, limit: usize) -> Option<Vec<UserId>> {
    let range = UserKeys::new(user).blockers();
    let mut blockers = Vec::new();
    view.scan(&range.from, &range.to, false, &mut |key, value| {
        if intact(key, BlockerRecord::decode_slice(value)).is_blocking {
            blockers.push(intact(key, parse_blocker(key)));
        }
        match blockers.len() > limit {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    });
    (blockers.len() <= limit).then_some(blockers)
}

/// Finds the owners of at most `limit` consent records in a slot that name `user`. There is no
/// index, so it reads all such records of the slot.
pub fn record_owners(
    view: &impl ReadView,
    slot: Slot,
    user: &UserId,
    limit: usize,
) -> Vec<RecordOwner> {
    let mut owners = Vec::new();
    for range in keys::consent_records_of_slot(slot) {
        view.scan(&range.from, &range.to, false, &mut |key, value| {
            if owners.len() >= limit {
                return ControlFlow::Break(());
            }
            let (owner, named) = intact(key, keys::parse_consent_record(key));
            let is_inviter = match keys::kind_of(key) {
                Some(keys::INVITATION) => {
                    intact(key, InvitationRecord::decode_slice(value)).names(user)
                }
                Some(keys::DEPARTURE) => {
                    let inviters = intact(key, DepartureRecord::decode_slice(value)).inviters;
                    inviters.iter().any(|inviter| inviter.user == *user)
                }
                _ => false,
            };
            if is_inviter || named == *user {
                owners.push(owner);
            }
            ControlFlow::Continue(())
        });
    }
    owners
}
