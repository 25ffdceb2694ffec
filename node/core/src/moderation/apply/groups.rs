//! Changes of a group by the application's moderators. They take the same paths as those of members,
//! without the checks of a role.
//!
//! A moderator is no user, but each system message needs a sender. So the shared functions get the
//! affected member, or else the owner, as their actor. `is_moderation` hides that actor from
//! clients.

use crate::apply::{Apply, ApplyContext};
use crate::command::ModerateGroup;
use crate::error::CommandError;
use crate::groups::apply::changes::{delete_group, mute, settings};
use crate::groups::apply::members::remove_users;
use crate::groups::apply::open_group::{OpenGroup, changed, save_role};
use crate::groups::settings::{GroupModeration, Role, SettingsChange};
use crate::ids::{ConversationId, UserId};
use crate::keys::ConversationKeys;
use crate::reply::GroupChanged;
use crate::timeline::apply::entries::append;
use crate::timeline::apply::writer::Writer;
use crate::timeline::system_message;
use crate::view::View;

impl Apply for ModerateGroup {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<GroupChanged, CommandError> {
        let ModerateGroup {
            conversation,
            action,
        } = self;
        let mut group = OpenGroup::find(view, &conversation)?;
        // All kinds of groups have an owner, and no other conversation has one.
        let owner = ConversationKeys::new(&conversation).owner().get(view);
        let owner = owner.ok_or(CommandError::NotAGroup)?.user;
        group.is_moderation = true;

        // A deleted group keeps its head and its last owner, and has no members.
        let is_deleted = group.head.member_count == 0;
        match action {
            // The call may be a retry, also after the removal of the last member.
            GroupModeration::Delete | GroupModeration::Remove { .. } if is_deleted => {
                Ok(group.unchanged(&conversation))
            }
            _ if is_deleted => Err(CommandError::ConversationNotFound),
            GroupModeration::Remove {
                member,
                banned_until,
            } => {
                // If the member is the owner, a small group gets a successor. A large group with
                // other members rejects the removal with `OwnerRequired`.
                let removed = (vec![member.clone()], banned_until);
                remove_users(view, cx, conversation, group, &member, removed)
            }
            GroupModeration::Mute { member, until } => {
                // The member is both the hidden actor and the target.
                mute(view, cx, conversation, group, member.clone(), member, until)
            }
            GroupModeration::NewOwner(user) => {
                replace_owner(view, cx, conversation, group, owner, user)
            }
            GroupModeration::Delete => delete_group(view, cx, conversation, group, owner),
            GroupModeration::SlowMode(seconds) => {
                let change = SettingsChange {
                    slow_mode_s: Some(seconds),
                    ..SettingsChange::default()
                };
                settings(view, cx, conversation, group, owner, change)
            }
        }
    }
}

/// Makes `user` the owner, and the former owner an admin. In a transfer by the owner, one system
/// message implies both, because its actor becomes the admin. A moderator's message shows no actor,
/// so each new role needs its own.
fn replace_owner(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: ConversationId,
    mut group: OpenGroup,
    owner: UserId,
    user: UserId,
) -> Result<GroupChanged, CommandError> {
    if user == owner {
        return Ok(group.unchanged(&conversation));
    }
    let keys = ConversationKeys::new(&conversation);
    let member = group.member(view, &keys, &user)?;
    let former = group.member(view, &keys, &owner)?;
    save_role(view, cx, &keys, (&owner, former), Role::Admin);
    save_role(view, cx, &keys, (&user, member), Role::Owner);
    let entry = |user: &UserId, role: Role| {
        Writer::cluster(user).entry(|user| system_message::role_changed(user, user, role))
    };
    let (first, second) = (entry(&owner, Role::Admin), entry(&user, Role::Owner));
    let message = append(view, cx, &keys, &mut group.head, first);
    // `changed` reports only the second entry, and saves the head after both.
    cx.report_stored(conversation.clone(), group.head.last_seq, message);
    let message = append(view, cx, &keys, &mut group.head, second);
    Ok(changed(view, cx, conversation, group, vec![user], message))
}
