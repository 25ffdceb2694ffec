//! Changes of a group that do not add or remove members: profile, rules, roles, mutes and deletion.
//!
//! Each change appends one system message to the timeline, after another one if it ends invitations.
//! A change that has no effect appends none. Invariant: a group with members has exactly one owner.
//!
//! This file also creates groups. The *info* has a group's name and profile, and the *head* its
//! rules and counters. A *large* group has more members than its threshold, and its messages go to
//! no inbox. A *room* admits all users as *visitors*, who have a record only while muted or banned.
//!
//! A rejected command is not rolled back, so each function checks before its first write.

use super::invitations::{self, Invitees};
use super::members::{distinct, remove_departed, within_limit};
use super::open_group::{OpenGroup, changed, save_role};
use super::{grants, large_groups};
use crate::apply::{Apply, ApplyContext, MEMBERS_CHANGED_MAX, count};
use crate::command::{ChangeGroup, CreateGroup};
use crate::contacts::consent::Who;
use crate::erasure::apply::text_authors;
use crate::error::CommandError;
use crate::files::Holder;
use crate::files::apply::uses as file_uses;
use crate::groups::permissions::{Action, allows};
use crate::groups::settings::{
    ATTRIBUTES_BYTES_MAX, AvatarUrl, GroupChange, GroupPermission, HistoryVisibility, Profile,
    Role, SettingsChange, attributes_bytes,
};
use crate::ids::{ConversationId, Seq, TimestampMs, UserId};
use crate::keys::ConversationKeys;
use crate::kinds;
use crate::names::{Terms, apply as names, public_group_terms};
use crate::read::{self, members_all};
use crate::records::{
    ConversationHead, ConversationInfo, ConversationKind, MemberRecord, OwnerRecord,
};
use crate::reply::{ConversationSummary, GroupChanged, GroupCreated};
use crate::threads::apply::triggers as thread_triggers;
use crate::timeline::apply::entries::{append, current_member};
use crate::timeline::apply::trim_timers;
use crate::timeline::apply::writer::Writer;
use crate::timeline::system_message;
use crate::view::View;

impl Apply for CreateGroup {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<GroupCreated, CommandError> {
        let CreateGroup {
            conversation,
            name,
            creator,
            mut members,
            request_id,
            kind,
            settings,
            consent,
        } = self;
        if !conversation.is_group() || !kinds::manages_roles(kind) {
            return Err(CommandError::NotAGroup);
        }

        let keys = ConversationKeys::new(&conversation);
        if let Some(info) = keys.info().get(view) {
            let is_retry = info.request_id.as_ref() == Some(&request_id)
                && info.creator.as_ref() == Some(&creator);
            if !is_retry {
                return Err(CommandError::ConversationExists);
            }
            return Ok(created_before(view, &conversation, info, &creator, members));
        }

        let writer = Writer::managing(view, cx, &conversation, &creator)?;
        members.push(creator.clone());
        let mut members = distinct(members);
        within_limit(count(members.len()), MEMBERS_CHANGED_MAX)?;
        let by = (&conversation, &creator);
        // Users whose consent is missing leave `members`, and get an invitation at the end.
        let invitees = Invitees::take_from(&mut members, view, by, consent.as_ref(), cx.at)?;

        let mut head = ConversationHead {
            member_count: count(members.len()),
            is_room: kind == ConversationKind::Room,
            is_channel: kind == ConversationKind::Channel,
            ..ConversationHead::default()
        };
        let mut info = ConversationInfo {
            kind,
            name,
            creator: Some(creator.clone()),
            created_at: cx.at,
            request_id: Some(request_id),
            profile: Profile::default(),
        };
        apply_settings(&settings, &mut info, &mut head)?;

        // All checks have passed. The writes begin here.
        // `size` is set if the group begins as a large one. `Seq(0)`: no entry is delivered yet.
        let size = large_groups::resize(&mut head, Seq(0));
        let entry = writer.entry(|creator| {
            system_message::with_size(
                &system_message::created(creator, &info.name, members.iter()),
                size,
            )
        });
        let message = append(view, cx, &keys, &mut head, entry);
        save_first_members(view, cx, &keys, &creator, &members, head.last_seq);

        let holder = Holder::Conversation(conversation.clone());
        let none = AvatarUrl::default();
        file_uses::replace_avatar(view, cx, &holder, &none, &info.profile.avatar_url);
        info.created_at = message.at;
        cx.save(view, &keys.info(), &info);
        cx.save(view, &keys.head(), &head);
        let terms = public_group_terms(&info, &head);
        names::group_changed(view, cx, &conversation, &Terms::new(), &terms);

        let mut summary = ConversationSummary::new(&conversation, info, &head);
        cx.report_stored(conversation, head.last_seq, message);
        Ok(GroupCreated {
            invited: invitees.invite(view, cx, &writer, &mut summary),
            summary,
            existed: false,
        })
    }
}

/// Stores the members of a new group. They include the creator, who becomes the owner.
fn save_first_members(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    creator: &UserId,
    members: &[UserId],
    joined_seq: Seq,
) {
    for member in members {
        let role = if member == creator {
            Role::Owner
        } else {
            Role::Member
        };
        let record = MemberRecord::joined(role, joined_seq);
        cx.save(view, &keys.members().key(member), &record);
    }
    let user = creator.clone();
    cx.save(view, &keys.owner(), &OwnerRecord { user });
}

/// The reply to a retry of a creation. A creator who is no longer a member learns nothing new.
fn created_before(
    view: &impl View,
    conversation: &ConversationId,
    info: ConversationInfo,
    creator: &UserId,
    members: Vec<UserId>,
) -> GroupCreated {
    let keys = ConversationKeys::new(conversation);
    let head = keys.head().get(view).unwrap_or_default();
    let is_member = current_member(view, &keys, &head, creator).is_ok();
    let mut invited = distinct(members);
    invited.retain(|user| is_member && view.get(&keys.invitations().key(user)).is_some());
    GroupCreated {
        summary: if is_member {
            ConversationSummary::new(conversation, info, &head)
        } else {
            ConversationSummary::for_outsider(conversation, info)
        },
        existed: true,
        invited,
    }
}

impl Apply for ChangeGroup {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<GroupChanged, CommandError> {
        let ChangeGroup {
            conversation,
            actor,
            change,
        } = self;
        let group = match OpenGroup::open(view, &conversation, &actor) {
            Err(CommandError::NotAGroup) if conversation.is_direct() => {
                return switch_threads(view, cx, conversation, actor, change);
            }
            Err(CommandError::NotAMember) if change == GroupChange::Delete => {
                return was_deleted_by(view, &conversation, &actor);
            }
            group => group?,
        };
        match change {
            GroupChange::Settings(change) => settings(view, cx, conversation, group, actor, change),
            GroupChange::Role { member, role } => {
                change_role(view, cx, conversation, group, actor, member, role)
            }
            GroupChange::Mute { member, until } => {
                mute(view, cx, conversation, group, actor, member, until)
            }
            GroupChange::Delete => delete_group(view, cx, conversation, group, actor),
        }
    }
}

/// Turns the threads of a direct conversation on or off. That is its only setting, and each of its users
/// may change it.
fn switch_threads(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    direct: ConversationId,
    actor: UserId,
    change: GroupChange,
) -> Result<GroupChanged, CommandError> {
    let switches = [GroupPermission::Everyone, GroupPermission::Nobody].map(|who| SettingsChange {
        reply_permission: Some(who),
        ..SettingsChange::default()
    });
    let change = match change {
        GroupChange::Settings(change) if switches.contains(&change) => change,
        _ => return Err(CommandError::NotAGroup),
    };
    let mut group = OpenGroup::find(view, &direct)?;
    // The entry reaches the other user like a message, but cannot be the first one.
    let keys = ConversationKeys::new(&direct);
    let send = Writer::sending(view, cx.at, (&direct, &keys), &actor, Some(Who::Nobody))?;
    if send.writer.is_withheld() {
        return Ok(group.unchanged(&direct));
    }
    group.actor_role = Role::Admin;
    settings(view, cx, direct, group, actor, change)
}

/// Changes the group's name, profile or rules, and all that depends on them.
pub(crate) fn settings(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: ConversationId,
    mut group: OpenGroup,
    actor: UserId,
    change: SettingsChange,
) -> Result<GroupChanged, CommandError> {
    group.allows(Action::ChangeSettings)?;
    let change = change.differing(&group.info.name, &group.info.profile, group.head.rules);
    if change == SettingsChange::default() {
        return Ok(group.unchanged(&conversation));
    }
    let writer = group.manager(view, cx, (&conversation, &actor))?;

    let (info, head) = (&mut group.info, &mut group.head);
    let could_add = allows(Role::Member, Action::Add, head.rules);
    let old_avatar = info.profile.avatar_url.clone();
    let old_terms = public_group_terms(info, head);
    apply_settings(&change, info, head)?;

    let terms = public_group_terms(info, head);
    names::group_changed(view, cx, &conversation, &old_terms, &terms);
    let holder = Holder::Conversation(conversation.clone());
    file_uses::replace_avatar(view, cx, &holder, &old_avatar, &info.profile.avatar_url);
    let keys = ConversationKeys::new(&conversation);
    cx.save(view, &keys.info(), info);
    text_authors::record_author(view, cx, (&keys, &*info), &actor, &change);

    let changes_retention = change.retention_days.is_some() || change.retention_entries.is_some();
    if changes_retention {
        trim_timers::changed(view, cx, &keys, head);
    }
    // Members may lose sight of messages, and with them of their threads. `None` means all users.
    if changes_retention || change.history_visibility == Some(HistoryVisibility::FromJoin) {
        thread_triggers::access_changed(view, cx, &conversation, head, None);
    }

    // Ordinary members lose the right to add users, so the invitations that they have made end.
    if could_add && !allows(Role::Member, Action::Add, head.rules) {
        let ended = grants::end_without_right(view, cx, &keys, head);
        invitations::end(view, cx, &keys, head, &Writer::harmless(&actor), &ended);
    }

    // The threshold may have changed. The system message then also announces the new size.
    let size = group.resize();
    let entry = writer
        .entry(|actor| system_message::with_size(&system_message::updated(actor, &change), size));
    let message = append(view, cx, &keys, &mut group.head, entry);
    Ok(changed(view, cx, conversation, group, Vec::new(), message))
}

/// Applies the change, unless the attributes would be too large.
pub(crate) fn apply_settings(
    change: &SettingsChange,
    info: &mut ConversationInfo,
    head: &mut ConversationHead,
) -> Result<(), CommandError> {
    change.apply_to(&mut info.name, &mut info.profile, &mut head.rules);
    let bytes = attributes_bytes(&info.profile.attributes);
    if bytes > ATTRIBUTES_BYTES_MAX {
        Err(CommandError::AttributesLimit {
            max: ATTRIBUTES_BYTES_MAX as u32,
            actual: u32::try_from(bytes).unwrap_or(u32::MAX),
        })
    } else {
        Ok(())
    }
}

fn change_role(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: ConversationId,
    mut group: OpenGroup,
    actor: UserId,
    user: UserId,
    role: Role,
) -> Result<GroupChanged, CommandError> {
    // The following errors would reveal who is a member.
    group.allows(Action::ListMembers)?;
    let keys = ConversationKeys::new(&conversation);
    let member = group.member(view, &keys, &user)?;
    if member.role == role {
        // Check this before the permissions: an owner who has already transferred the ownership may
        // retry the call.
        return Ok(group.unchanged(&conversation));
    }
    group.allows(Action::ChangeRoles)?;
    // Only the owner gets here, and must not leave the group without one.
    if user == actor {
        return Err(CommandError::OwnerRequired);
    }
    let writer = group.manager(view, cx, (&conversation, &actor))?;

    // The group has exactly one owner, so the old one becomes an admin.
    if role == Role::Owner {
        let former = group.member(view, &keys, &actor)?;
        save_role(view, cx, &keys, (&actor, former), Role::Admin);
    }
    save_role(view, cx, &keys, (&user, member), role);
    if role == Role::Member {
        // A former admin may have invitations or an invite code that a member could not make.
        let ended = grants::end_without_right(view, cx, &keys, &group.head);
        invitations::end(view, cx, &keys, &mut group.head, &writer, &ended);
    }

    let entry = writer.entry(|actor| system_message::role_changed(actor, &user, role));
    let message = append(view, cx, &keys, &mut group.head, entry);
    Ok(changed(view, cx, conversation, group, vec![user], message))
}

/// Mutes a member, or a visitor of a room. No time, or one in the past, ends the mute.
pub(crate) fn mute(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: ConversationId,
    mut group: OpenGroup,
    actor: UserId,
    user: UserId,
    until: Option<TimestampMs>,
) -> Result<GroupChanged, CommandError> {
    // Check this first, so that the reply does not reveal who is a member.
    group.allows(Action::Mute(Role::Member))?;
    let keys = ConversationKeys::new(&conversation);
    let until = until.filter(|until| cx.at < *until);
    let key = keys.members().key(&user);

    // `muted` is the user's present mute; none for a user who is banned from a room.
    // `record` replaces the user's member record; none deletes it.
    let (muted, record) = match group.member(view, &keys, &user) {
        Ok(member) => {
            group.allows(Action::Mute(member.role))?;
            let muted = member.muted_at(cx.at);
            let muted_until = until;
            let record = MemberRecord {
                muted_until,
                ..member
            };
            (Some(muted), Some(record))
        }
        Err(_) if group.head.is_room => {
            let visitor = group.head.find_member(key.get(view));
            // The user is banned from the room. A mute would replace the ban, and so lift it.
            if visitor.is_none() && until.is_some() {
                return Err(CommandError::UserNotAMember);
            }
            let muted = visitor.map(|visitor| visitor.muted_at(cx.at));
            // Unmuting a visitor also lifts a ban from the room.
            let stored = key.get(view);
            if stored.is_some_and(|stored| stored.is_ban()) {
                group.head.lift_ban();
            }
            (
                muted,
                until.map(|_| MemberRecord::visitor_restriction(until)),
            )
        }
        Err(error) => return Err(error),
    };

    // A ban has `muted == None`, so lifting it always counts as a change.
    if muted == Some(until) {
        return Ok(group.unchanged(&conversation));
    }
    let writer = group.manager(view, cx, (&conversation, &actor))?;

    match record {
        Some(record) => cx.save(view, &key, &record),
        None => view.delete(&key),
    }
    let entry = writer.entry(|actor| system_message::muted(actor, &user, until));
    let message = append(view, cx, &keys, &mut group.head, entry);
    Ok(changed(view, cx, conversation, group, vec![user], message))
}

/// The reply to a retry of a deletion that has already succeeded.
fn was_deleted_by(
    view: &impl View,
    conversation: &ConversationId,
    actor: &UserId,
) -> Result<GroupChanged, CommandError> {
    let keys = ConversationKeys::new(conversation);
    let member = keys.members().get(view, actor);
    let summary =
        read::conversation(view, conversation).ok_or(CommandError::ConversationNotFound)?;
    // No entry follows the system message of the deletion, with which all members left. Large
    // groups do not store that for each member.
    let left_last =
        member.is_some_and(|member| member.left_seq.is_none_or(|left| left == summary.last_seq));
    let last = read::message(view, conversation, summary.last_seq);
    let is_own_dissolution = last.is_some_and(|system_message| system_message.sender == *actor);
    if summary.member_count > 0 || !left_last || !is_own_dissolution {
        return Err(CommandError::NotAMember);
    }
    Ok(GroupChanged {
        changed: Vec::new(),
        invited: Vec::new(),
        summary,
    })
}

/// Ends all invitations and memberships. All members leave with the system message of the deletion.
pub(crate) fn delete_group(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: ConversationId,
    mut group: OpenGroup,
    actor: UserId,
) -> Result<GroupChanged, CommandError> {
    group.allows(Action::DeleteGroup)?;
    let keys = ConversationKeys::new(&conversation);
    // Keep the records of a large group: with a member count of 0, none of them counts as a member.
    let members = if group.head.is_large {
        Vec::new()
    } else {
        members_all(view, &conversation)
    };
    // Former members whose departure is delivered need no record. Current ones keep theirs, so that
    // the delivery of the deletion finds them.
    remove_departed(view, &keys, group.delivered_through, &members);

    let invited = invitations::pending(view, &conversation);
    let writer = group.remover(&actor);
    invitations::end(view, cx, &keys, &mut group.head, &writer, &invited);
    let entry = writer.entry(system_message::deleted);
    let message = append(view, cx, &keys, &mut group.head, entry);

    let left_seq = group.head.last_seq;
    let mut departed = Vec::new();
    for (user, mut member) in members {
        if member.is_current() {
            member.leave(left_seq);
            cx.save(view, &keys.members().key(&user), &member);
            departed.push(user);
        }
    }
    group.head.member_count = 0;
    Ok(changed(view, cx, conversation, group, departed, message))
}
