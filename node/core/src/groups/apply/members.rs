//! Adding and removing members of groups.
//!
//! Every change of members is a timeline entry (a system message). Its seq begins or ends a
//! membership period. The record of a member who left stays until this system message is delivered.
//! The next change of members then deletes it. No function here scans all members of a large group.
//!
//! Deliveries run later, and find their recipients in these records. So a user who joins again
//! keeps the earlier periods that are not delivered. The *head* is the group's summary record, and
//! a *departure record* its history with a user who is no member.
//!
//! A *large* group delivers no messages to inboxes. A *room* admits all users as *visitors*; its
//! members are its moderators, and a *ban* is a member record that keeps a visitor out. A room
//! with members is always large, so `remove_departed` does not run on its bans.
//!
//! A rejected command is not rolled back, so each function checks before its first write.
//!
//! Invariants: `head.member_count` is the number of records without `left_seq`, at most
//! `MEMBERS_MAX`, or 0 when a large group was deleted; a group with members has exactly one owner;
//! `head.bans` is the number of records that are bans.

use super::grants;
use super::invitations::{self, Invitees};
use super::open_group::{OpenGroup, changed, save_role};
use crate::apply::{Apply, ApplyContext, BANS_MAX, EARLIER_PERIODS_MAX, MEMBERS_MAX, count};
use crate::command::{AddMembers, RemoveMembers};
use crate::contacts::RequestMessage;
use crate::error::CommandError;
use crate::groups::joining::{JOIN_INTERVAL_MS, REJOIN_AFTER_MS};
use crate::groups::permissions::Action;
use crate::groups::settings::{GroupRules, GroupSize, JoinRule, Role};
use crate::ids::{ConversationId, Seq, TimestampMs, UserId};
use crate::keys::ConversationKeys;
use crate::notifications::apply::jobs;
use crate::read::{self, members_all};
use crate::records::{
    ConversationHead, DepartureRecord, JoinRecord, MemberRecord, MembershipPeriod,
};
use crate::reply::{ConversationSummary, GroupChanged};
use crate::threads::apply::replies::Thread;
use crate::threads::apply::triggers as thread_triggers;
use crate::timeline::apply::entries::{append, current_member};
use crate::timeline::apply::writer::Writer;
use crate::timeline::system_message;
use crate::version::ClusterVersion;
use crate::view::View;

/// The users in byte order, without duplicates.
pub(crate) fn distinct(mut users: Vec<UserId>) -> Vec<UserId> {
    users.sort_unstable();
    users.dedup();
    users
}

pub(crate) fn within_limit(actual: u32, max: u32) -> Result<(), CommandError> {
    if actual > max {
        Err(CommandError::MembersLimit { max, actual })
    } else {
        Ok(())
    }
}

/// Deletes the records of members who left and got the system message about it. Callers skip large
/// groups, which usually delete the record at once: see [`OpenGroup::remove_member`].
pub(crate) fn remove_departed(
    view: &mut impl View,
    keys: &ConversationKeys<'_>,
    delivered_through: Seq,
    members: &[(UserId, MemberRecord)],
) {
    for (user, member) in members {
        if member
            .left_seq
            .is_some_and(|left| left <= delivered_through)
        {
            view.delete(&keys.members().key(user));
        }
    }
}

/// The membership periods with undelivered entries of a user who joins again, oldest first.
pub(crate) fn undelivered_periods(
    member: &MemberRecord,
    delivered_through: Seq,
) -> Vec<MembershipPeriod> {
    let last = member.left_seq.map(|left| MembershipPeriod {
        joined: member.joined_seq,
        left,
    });
    let periods = member.earlier.iter().copied().chain(last);
    periods
        .filter(|period| period.left > delivered_through)
        .collect()
}

impl Apply for AddMembers {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<GroupChanged, CommandError> {
        let group = OpenGroup::open(view, &self.conversation, &self.actor)?;
        group.allows(Action::Add)?;
        let (mut members, by) = (self.members, (&self.conversation, &self.actor));
        let writer = group.manager(view, cx, by)?;
        // Bringing back a removed user needs a further right, so that not every member can undo a
        // removal.
        if group.allows(Action::AddRemoved).is_err() {
            let keys = ConversationKeys::new(&self.conversation);
            let mut users = members.iter();
            if let Some(user) = users.find(|user| grants::is_removed(view, &keys, user)) {
                return Err(CommandError::UserRemoved { user: user.clone() });
            }
        }
        // Users whose consent is missing leave `members`, and get an invitation afterwards.
        let invitees = Invitees::take_from(&mut members, view, by, self.consent.as_ref(), cx.at)?;
        let mut reply = add_users(view, cx, self.conversation, group, &writer, members)?;
        reply.invited = invitees.invite(view, cx, &writer, &mut reply.summary);
        Ok(reply)
    }
}

/// Adds members. The caller has checked the permission.
pub(crate) fn add_users(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: ConversationId,
    mut group: OpenGroup,
    writer: &Writer,
    members: Vec<UserId>,
) -> Result<GroupChanged, CommandError> {
    let keys = ConversationKeys::new(&conversation);
    // The seq that the system message below will get.
    let joined_seq = group.head.last_seq.next();

    let (mut added, mut records) = (Vec::new(), Vec::new());
    for user in distinct(members) {
        let mut record = MemberRecord::joined(Role::Member, joined_seq);
        let before = keys.members().get(view, &user);
        // A mute continues after leaving and returning. Only a moderator ends it early.
        record.muted_until = if group.head.is_room {
            before.as_ref().and_then(|before| before.muted_until)
        } else {
            invitations::departure(view, &keys, &user).muted_until
        };
        match before {
            Some(member) if member.is_current() => continue,
            Some(before) if before.is_ban() => group.head.lift_ban(),
            Some(before) => record.earlier = undelivered_periods(&before, group.delivered_through),
            None => {}
        }
        added.push(user);
        records.push(record);
    }
    if added.is_empty() {
        return Ok(group.unchanged(&conversation));
    }

    let member_count = group.head.member_count.saturating_add(count(added.len()));
    within_limit(member_count, MEMBERS_MAX)?;
    // A user who leaves and joins faster than the deliveries must not grow the record without
    // limit.
    let too_often = |record: &MemberRecord| record.earlier.len() > EARLIER_PERIODS_MAX;
    if records.iter().any(too_often) {
        return Err(CommandError::NotDeliveredYet);
    }

    // All checks have passed. The writes begin here.
    if !group.head.is_large {
        let members = members_all(view, &conversation);
        remove_departed(view, &keys, group.delivered_through, &members);
    }
    group.head.member_count = member_count;
    // New members of a large group are told its size. When a group becomes large, all members are.
    let size = group.resize();
    let size = size.or(group.head.is_large.then_some(GroupSize::Large));
    let entry = writer.entry(|actor| {
        system_message::with_size(&system_message::members_added(actor, &added), size)
    });
    let message = append(view, cx, &keys, &mut group.head, entry);

    for (user, record) in added.iter().zip(&records) {
        cx.save(view, &keys.members().key(user), record);
        remove_request(view, cx, &keys, &mut group.head, user);
        invitations::clear(view, &keys, user);
    }
    Ok(changed(view, cx, conversation, group, added, message))
}

impl Apply for RemoveMembers {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<GroupChanged, CommandError> {
        let RemoveMembers {
            conversation,
            actor,
            members,
            banned_until,
        } = self;
        let members = distinct(members);
        if let Some(thread) = Thread::of(&conversation) {
            return thread.leave(view, cx, &actor, members);
        }
        // An invited user who removes themselves declines the invitation.
        if members == std::slice::from_ref(&actor)
            && read::offer(view, &conversation, &actor).is_some()
        {
            let group = invitations::decline(view, cx, &conversation, &actor)?;
            return Ok(GroupChanged {
                changed: members,
                invited: Vec::new(),
                summary: ConversationSummary::for_outsider(&conversation, group.info),
            });
        }
        let group = OpenGroup::open(view, &conversation, &actor)?;
        remove_users(
            view,
            cx,
            conversation,
            group,
            &actor,
            (members, banned_until),
        )
    }
}

/// Removes users, who are in byte order, if the actor may remove them all.
pub(crate) fn remove_users(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: ConversationId,
    mut group: OpenGroup,
    actor: &UserId,
    (users, banned_until): (Vec<UserId>, Option<TimestampMs>),
) -> Result<GroupChanged, CommandError> {
    let keys = ConversationKeys::new(&conversation);
    let writer = group.remover(actor);
    // `is_moderation`: the application's moderators act, who are no members of the group.
    let acting_user = (!group.is_moderation).then_some(actor);
    let is_ban = banned_until.is_some();
    let Removal {
        removed,
        mut visitors,
        mut uninvited,
        departed,
    } = Removal::plan(view, &keys, &group, acting_user, users, is_ban)?;
    // A ban only lengthens the usual wait after a removal. `None` is less than any time.
    let banned_until = banned_until.max(removed_until(group.head.rules, cx.at));

    // No user leaves, so the timeline gets no system message about a removal.
    if removed.is_empty() && visitors.is_empty() {
        keep_out(view, cx, &keys, &mut group.head, departed, banned_until);
        invitations::end(view, cx, &keys, &mut group.head, &writer, &uninvited);
        return Ok(GroupChanged {
            changed: uninvited,
            ..group.unchanged(&conversation)
        });
    }

    let remaining = group.head.member_count - count(removed.len());
    let owner_leaves = removed.iter().any(|(_, member)| member.role == Role::Owner);
    // Finding the next owner of a large group would need a scan of all members.
    if group.head.is_large && owner_leaves && remaining > 0 {
        return Err(CommandError::OwnerRequired);
    }
    let mut new_owner = None;
    if !group.head.is_large {
        let members = members_all(view, &conversation);
        remove_departed(view, &keys, group.delivered_through, &members);
        if owner_leaves {
            new_owner = successor(members, &removed);
        }
    }
    keep_out(view, cx, &keys, &mut group.head, departed, banned_until);

    // The invitations that the leaving users have made end. With the last member, all of them end.
    let users = removed.iter().map(|(user, _)| user);
    let users = distinct(users.chain(&visitors).cloned().collect());
    let mut ended = grants::end_of_users(view, cx, &keys, &users);
    ended.extend(match remaining {
        0 => invitations::pending(view, &conversation),
        _ => uninvited.clone(),
    });
    invitations::end(view, cx, &keys, &mut group.head, &writer, &distinct(ended));

    group.head.member_count = remaining;
    let size = group.resize();
    let entry = writer.entry(|actor| {
        let owner = new_owner.as_ref().map(|(user, _)| user);
        system_message::with_size(&system_message::members_removed(actor, &users, owner), size)
    });
    let message = append(view, cx, &keys, &mut group.head, entry);

    for (user, member) in removed {
        let is_removed = acting_user != Some(&user);
        // The user may no longer read the roots of this group's threads, which must learn of that.
        thread_triggers::access_changed(view, cx, &conversation, &mut group.head, Some(&user));
        record_departure(view, cx, &keys, (&user, &member), is_removed, banned_until);
        if group.head.is_room && is_removed {
            // Without a ban, the user would be a visitor, who may write.
            visitors.push(user);
        } else {
            end_membership(view, cx, &keys, &group, &user, member);
        }
    }
    ban_visitors(view, cx, &keys, &mut group.head, &visitors);
    if let Some((user, member)) = new_owner {
        save_role(view, cx, &keys, (&user, member), Role::Owner);
    }

    uninvited.extend(users);
    let affected = distinct(uninvited);
    Ok(changed(view, cx, conversation, group, affected, message))
}

/// Ends a membership. A muted member who leaves a room stays muted as its visitor.
fn end_membership(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    group: &OpenGroup,
    user: &UserId,
    member: MemberRecord,
) {
    match member.muted_at(cx.at) {
        Some(until) if group.head.is_room => {
            let record = MemberRecord::visitor_restriction(Some(until));
            cx.save(view, &keys.members().key(user), &record);
        }
        _ => group.remove_member(view, cx, keys, user, member),
    }
}

/// Bans users from a room. The caller saves `head`.
fn ban_visitors(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    head: &mut ConversationHead,
    users: &[UserId],
) {
    head.bans += count(users.len());
    for user in users {
        let record = MemberRecord::visitor_restriction(None);
        cx.save(view, &keys.members().key(user), &record);
    }
}

/// The users whom a removal affects, each list in byte order.
#[derive(Default)]
struct Removal {
    /// The members who leave or are removed.
    removed: Vec<(UserId, MemberRecord)>,
    /// The visitors of a room who are banned from it.
    visitors: Vec<UserId>,
    /// The users whose invitations are withdrawn.
    uninvited: Vec<UserId>,
    /// The users who are outside the group already, and are kept out.
    departed: Vec<(UserId, DepartureRecord)>,
}

impl Removal {
    /// Puts each user into their list, and checks that the actor may remove them all. `actor` is none
    /// for the application's moderators.
    ///
    /// A ban (`is_ban`) also keeps out users who were in the group or have asked to join it. A ban by
    /// the application's moderators keeps out any user.
    fn plan(
        view: &impl View,
        keys: &ConversationKeys<'_>,
        group: &OpenGroup,
        actor: Option<&UserId>,
        users: Vec<UserId>,
        is_ban: bool,
    ) -> Result<Removal, CommandError> {
        let mut removal = Removal::default();
        for user in users {
            let member = group.member(view, keys, &user);
            // Leaving needs no permission.
            if actor == Some(&user) {
                removal
                    .removed
                    .extend(member.ok().map(|member| (user, member)));
                continue;
            }

            if member.is_err()
                && let Some(invitation) = keys.invitations().get(view, &user)
            {
                removal.uninvited.push(user.clone());
                // A moderator also bans an invited visitor of a room, below.
                let is_moderator = group.allows(Action::Remove(Role::Member)).is_ok();
                // An ordinary member may withdraw an invitation of which they are the only inviter.
                // Any other one needs the permission that is checked below.
                let mut inviters = invitation.inviters.iter();
                if !is_moderator && inviters.all(|inviter| actor == Some(&inviter.user)) {
                    continue;
                }
            }

            // Treat a user who is not in the group as an ordinary member, so that the reply does
            // not reveal who is.
            let role = member.as_ref().map_or(Role::Member, |member| member.role);
            group.allows(Action::Remove(role))?;
            match member {
                Ok(member) => removal.removed.push((user, member)),
                // Unlike `group.member`, this also accepts the visitors of a room.
                Err(_) if current_member(view, keys, &group.head, &user).is_ok() => {
                    removal.visitors.push(user);
                }
                Err(_) => {
                    let stored = keys.departures().get(view, &user);
                    let is_banned = is_ban
                        && (actor.is_none()
                            || stored.is_some()
                            || keys.join_requests().get(view, &user).is_some());
                    let departure = stored.unwrap_or_default();
                    if departure.has_left || is_banned {
                        removal.departed.push((user, departure));
                    }
                }
            }
        }

        // The limit applies only to visitors. Members can always be removed, although that bans
        // them, too.
        let bans = count(removal.visitors.len());
        if bans > 0 && group.head.bans + bans > BANS_MAX {
            return Err(CommandError::BansLimit { max: BANS_MAX });
        }
        Ok(removal)
    }
}

/// The new owner when the old one leaves: the admin who joined first, otherwise the member who
/// joined first.
fn successor(
    members: Vec<(UserId, MemberRecord)>,
    leaving: &[(UserId, MemberRecord)],
) -> Option<(UserId, MemberRecord)> {
    let leaves = |user: &UserId| {
        leaving
            .binary_search_by(|(other, _)| other.cmp(user))
            .is_ok()
    };
    let rest = members
        .into_iter()
        .filter(|(user, member)| member.is_current() && !leaves(user));
    let rank = |member: &MemberRecord| (member.role != Role::Admin, member.joined_seq);
    rest.min_by(|(a, one), (b, other)| (rank(one), a).cmp(&(rank(other), b)))
}

/// Treats users who have left as removed, so that leaving does not evade a removal. Saves `head`.
fn keep_out(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    head: &mut ConversationHead,
    departed: Vec<(UserId, DepartureRecord)>,
    banned_until: Option<TimestampMs>,
) {
    if departed.is_empty() {
        return;
    }
    for (user, mut departure) in departed {
        departure.was_removed = true;
        cx.save(view, &keys.departures().key(&user), &departure);
        // One record holds either a request or a rejection, and `remove_request` deletes both.
        // So read the old rejection first: a new ban must not shorten it.
        let known = keys.join_requests().get(view, &user);
        let until = known.and_then(|known| known.rejected_until);
        remove_request(view, cx, keys, head, &user);
        reject_joins(view, cx, keys, &user, until.max(banned_until));
    }
    cx.save(view, &keys.head(), head);
}

/// When a user who is removed now may join again; none if the group admits no user on their own.
fn removed_until(rules: GroupRules, now: TimestampMs) -> Option<TimestampMs> {
    (rules.join_rule != JoinRule::Invite).then_some(TimestampMs(now.0 + REJOIN_AFTER_MS))
}

/// When a member who has just joined on their own may do so again; none for all other members.
/// The wait exists because each join and each departure is an entry in all members' inboxes.
fn next_join(
    view: &impl View,
    keys: &ConversationKeys<'_>,
    (user, member): (&UserId, &MemberRecord),
    now: TimestampMs,
) -> Option<TimestampMs> {
    let entry = keys.messages().get(view, member.joined_seq)?;
    // The sender of the first entry has created the group.
    let has_joined = entry.sender == *user && member.joined_seq > Seq(1);
    let until = TimestampMs(entry.at.0 + JOIN_INTERVAL_MS);
    (has_joined && now < until).then_some(until)
}

/// Records that a user leaves the group. A user who is removed, muted or has just joined cannot
/// join again on their own for a while.
fn record_departure(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    (user, member): (&UserId, &MemberRecord),
    is_removed: bool,
    banned_until: Option<TimestampMs>,
) {
    let departure = DepartureRecord {
        has_left: !is_removed,
        was_removed: is_removed,
        muted_until: member.muted_until,
        inviters: Vec::new(),
    };
    cx.save(view, &keys.departures().key(user), &departure);
    let until = banned_until.filter(|_| is_removed);
    let until = until.max(next_join(view, keys, (user, member), cx.at));
    reject_joins(view, cx, keys, user, until.max(member.muted_at(cx.at)));
}

/// Rejects a user's attempts to join until a time, if there is one.
pub(crate) fn reject_joins(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    user: &UserId,
    until: Option<TimestampMs>,
) {
    let Some(until) = until else {
        return;
    };
    let record = JoinRecord {
        at: cx.at,
        request_message: RequestMessage::default(),
        rejected_until: Some(until),
    };
    save_join_record(view, cx, keys, user, &record);
}

/// Stores a request or a rejection with its timer, in place of the user's earlier one.
pub(crate) fn save_join_record(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    user: &UserId,
    record: &JoinRecord,
) {
    delete_join_record(view, keys, user);
    cx.save(view, &keys.join_requests().key(user), record);
    cx.set_job(view, &keys.expiring_join(record.expires_at(), user));
}

/// Deletes a request or a rejection with its timer, and returns it.
pub(crate) fn delete_join_record(
    view: &mut impl View,
    keys: &ConversationKeys<'_>,
    user: &UserId,
) -> Option<JoinRecord> {
    let key = keys.join_requests().key(user);
    let record = key.get(view)?;
    view.delete(&keys.expiring_join(record.expires_at(), user));
    view.delete(&key);
    Some(record)
}

/// Deletes the join request of a user, and ends its notifications. The caller saves `head`.
pub(crate) fn remove_request(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    head: &mut ConversationHead,
    user: &UserId,
) {
    let record = delete_join_record(view, keys, user);
    // A record with `rejected_until` is a rejection, which the head does not count.
    if record.is_some_and(|record| record.rejected_until.is_none()) {
        head.join_requests -= 1;
        // Requests to follow an author notify only from cluster version 2 on.
        if !keys.is_posts() || cx.cluster_version() >= ClusterVersion::V2 {
            jobs::announce_answer(view, cx, &keys.conversation());
        }
    }
}
