//! Queries on consent: whether a member may add a user to a group or only invite them, and who blocks a
//! user.
//!
//! The gateway asks these before it sends a command to a group, because the group's shard does not
//! have the records of users. Only [`needs_consent`] reads the group's shard.

use crate::contacts::ContactState;
use crate::contacts::consent::{Admission, Who};
use crate::groups::read::large_groups::LARGE_GROUPS_MAX;
use crate::ids::{ConversationId, UserId};
use crate::keys::{ConversationKeys, UserKeys};
use crate::read::{contact, row, user_settings};
use crate::view::ReadView;

/// Contacts add a user who is in less than this fraction (1/2) of the maximum number of groups. Only
/// the user fills the rest.
const CONTACTS_PART: u32 = 2;
/// Strangers add a user who is in less than this fraction (1/4). So they cannot use up the part of
/// contacts.
const STRANGERS_PART: u32 = 4;

/// The answer of `user` when `actor` wants to add them to a group. `default` applies if the user
/// has not chosen `can_add`.
pub fn admission(view: &impl ReadView, user: &UserId, actor: &UserId, default: Who) -> Admission {
    let can_add = user_settings(view, user).can_add.unwrap_or(default);
    let record = contact(view, user, actor);
    match (
        record.block_mode,
        can_add.includes(is_contact(record.state)),
    ) {
        // The actor must not learn of the block, so it looks like an invitation. The user never
        // gets it.
        (Some(_), _) => Admission::Withhold,
        (None, true) => Admission::Add,
        (None, false) => Admission::Invite,
    }
}

fn is_contact(state: ContactState) -> bool {
    // A user who has sent a request has consented, too. The other user may have accepted it
    // already, because the acceptance reaches this record a little later.
    matches!(state, ContactState::Contact | ContactState::RequestSent)
}

/// The number of groups from which on `actor` can only invite `user`, and no longer add them. `max`
/// is the number of groups that a user may be in.
pub fn share_of_groups(view: &impl ReadView, user: &UserId, actor: &UserId, max: u32) -> u32 {
    // Reads of a user's large groups fail beyond this number. Other users must not cause that.
    let max = max.min(LARGE_GROUPS_MAX);
    if is_contact(contact(view, user, actor).state) {
        max / CONTACTS_PART
    } else {
        max / STRANGERS_PART
    }
}

fn groups(view: &impl ReadView, user: &UserId) -> u32 {
    let record = UserKeys::new(user).group_count().get(view);
    record.map_or(0, |record| record.count)
}

/// The number of groups that a user is in besides `group`.
pub fn other_groups(view: &impl ReadView, user: &UserId, group: &ConversationId) -> u32 {
    let is_member = row(view, user, group).is_some_and(|row| row.is_member());
    groups(view, user).saturating_sub(u32::from(is_member))
}

/// Whether adding a user to a group needs their consent: the user is no member, and has not asked
/// to join.
pub fn needs_consent(view: &impl ReadView, group: &ConversationId, user: &UserId) -> bool {
    let keys = ConversationKeys::new(group);
    let member = keys.members().get(view, user);
    let request = || keys.join_requests().get(view, user);
    // A record with `rejected_until` is no pending request, so it gives no consent.
    !member.is_some_and(|member| member.is_current())
        && request().is_none_or(|request| request.rejected_until.is_some())
}

/// The users who block a user, in byte order; none if there are more than `limit`. Their read
/// positions are hidden from that user.
pub fn blockers(view: &impl ReadView, user: &UserId, limit: usize) -> Option<Vec<UserId>> {
    let range = UserKeys::new(user).blockers().all();
    let blockers = range.select(view, limit.saturating_add(1), |entry| {
        // The record of a removed block stays, so that a late copy of the block cannot return.
        entry.record().is_blocking.then(|| entry.id())
    });
    (blockers.len() <= limit).then_some(blockers)
}
