//! Roles, mutes, settings and deletion of groups, in the core and in the model.

use carillon_core::command::ChangeGroup;
use carillon_core::groups::settings::{
    GroupChange, GroupPermission, HistoryVisibility, Role, SettingsChange,
};
use carillon_core::reply::GroupChanged;
use carillon_core::{CommandError, ConversationId, Effects, Reply, TimestampMs, UserId};

use crate::model::driver::Driver;

impl Driver {
    /// Applies a change, and checks that the reply is `error` if there is one. `is_so` says that
    /// the group already has the new value. Returns true if the group changed. The system message
    /// is in the model then.
    pub fn change(
        &mut self,
        actor: &UserId,
        to: &ConversationId,
        change: GroupChange,
        error: Option<CommandError>,
        is_so: bool,
    ) -> bool {
        let is_stopped_by_mute = !is_so && !matches!(change, GroupChange::Delete);
        let effects: Effects = self.apply(ChangeGroup {
            conversation: to.clone(),
            actor: actor.clone(),
            change,
        });
        let muted = self.chat.conversation(to).mute_error(actor, self.now);
        let error = error.or(muted.filter(|_| is_stopped_by_mute));
        if let Some(error) = self.expected_change_error(actor, to).or(error) {
            assert_eq!(effects.reply, Reply::Rejected(error));
            return false;
        }
        let Reply::GroupChanged(GroupChanged { summary, .. }) = &effects.reply else {
            panic!("unexpected reply to a change of a group: {effects:?}");
        };
        if is_so {
            assert_eq!(
                effects.side_effect, None,
                "an unchanged group has no side effect"
            );
        } else {
            assert_eq!(summary.last_seq, self.stored(to, &effects));
        }
        !is_so
    }

    pub fn change_role(&mut self, actor: UserId, to: ConversationId, member: UserId, role: Role) {
        let group = self.chat.conversation(&to);
        let is_owner = |user: &UserId| group.owner.as_ref() == Some(user);
        let now = match (is_owner(&member), group.admins.contains(&member)) {
            (true, _) => Role::Owner,
            (_, true) => Role::Admin,
            _ => Role::Member,
        };
        let error = if !group.is_member(&member) {
            Some(CommandError::UserNotAMember)
        } else if now == role {
            None
        } else if !is_owner(&actor) {
            Some(CommandError::InsufficientRole)
        } else {
            (member == actor).then_some(CommandError::OwnerRequired)
        };
        let change = GroupChange::Role {
            member: member.clone(),
            role,
        };
        if !self.change(&actor, &to, change, error, now == role) {
            return;
        }
        self.add_affected_member(&to, &member);
        let group = self.chat.conversation_mut(&to);
        group.admins.remove(&member);
        match role {
            Role::Member => {}
            Role::Admin => {
                group.admins.insert(member);
            }
            Role::Owner => {
                group.admins.insert(actor);
                group.muted.remove(&member);
                group.owner = Some(member);
            }
        }
    }

    pub fn mute(&mut self, actor: UserId, to: ConversationId, member: UserId, for_ms: u64) {
        let group = self.chat.conversation(&to);
        let error = if !group.is_admin(&actor) {
            Some(CommandError::InsufficientRole)
        } else if !group.is_member(&member) {
            Some(CommandError::UserNotAMember)
        } else {
            // The owner may mute all others. Admins may mute members who are no admins.
            let may = if group.owner.as_ref() == Some(&actor) {
                actor != member
            } else {
                !group.is_admin(&member)
            };
            (!may).then_some(CommandError::InsufficientRole)
        };
        let until = TimestampMs(self.now.0 + for_ms as i64);
        let is_so = if group.is_muted(&member, self.now) {
            group.muted[&member] == until
        } else {
            for_ms == 0
        };
        let change = GroupChange::Mute {
            member: member.clone(),
            until: Some(until),
        };
        if self.change(&actor, &to, change, error, is_so) {
            self.add_affected_member(&to, &member);
            let group = self.chat.conversation_mut(&to);
            // An unmuted member may write even if the clock goes back.
            match for_ms {
                0 => drop(group.muted.remove(&member)),
                _ => drop(group.muted.insert(member, until)),
            }
        }
    }

    /// Adds the member to the recipients of the last entry, if the group is large.
    fn add_affected_member(&mut self, to: &ConversationId, member: &UserId) {
        let group = self.chat.conversation_mut(to);
        let entry = group.last_mut();
        if let Some(to) = &mut entry.to {
            to.insert(member.clone());
        }
    }

    pub fn change_size(&mut self, actor: UserId, to: ConversationId, large_group_threshold: u32) {
        let group = self.chat.conversation(&to);
        let error = (!group.is_admin(&actor)).then_some(CommandError::InsufficientRole);
        let change = GroupChange::Settings(SettingsChange {
            large_group_threshold: Some(large_group_threshold),
            ..SettingsChange::default()
        });
        let is_so = group.large_group_threshold == large_group_threshold;
        if self.change(&actor, &to, change, error, is_so) {
            let group = self.chat.conversation_mut(&to);
            group.large_group_threshold = large_group_threshold;
            self.set_affected_members(&to, &[]);
        }
    }

    pub fn change_rules(
        &mut self,
        actor: UserId,
        to: ConversationId,
        send_permission: GroupPermission,
        add_members_permission: GroupPermission,
    ) {
        let group = self.chat.conversation(&to);
        let error = (!group.is_admin(&actor)).then_some(CommandError::InsufficientRole);
        let is_so = (group.send_permission, group.add_members_permission)
            == (send_permission, add_members_permission);
        let change = GroupChange::Settings(SettingsChange {
            send_permission: Some(send_permission),
            add_members_permission: Some(add_members_permission),
            ..SettingsChange::default()
        });
        if self.change(&actor, &to, change, error, is_so) {
            let group = self.chat.conversation_mut(&to);
            (group.send_permission, group.add_members_permission) =
                (send_permission, add_members_permission);
            self.set_affected_members(&to, &[]);
        }
    }

    pub fn change_history(&mut self, actor: UserId, to: ConversationId, from_start: bool) {
        let group = self.chat.conversation(&to);
        let error = (!group.is_admin(&actor)).then_some(CommandError::InsufficientRole);
        let change = GroupChange::Settings(SettingsChange {
            history_visibility: Some(if from_start {
                HistoryVisibility::FromStart
            } else {
                HistoryVisibility::FromJoin
            }),
            ..SettingsChange::default()
        });
        let is_so = group.history_from_start == from_start;
        if self.change(&actor, &to, change, error, is_so) {
            self.chat.conversation_mut(&to).history_from_start = from_start;
            self.set_affected_members(&to, &[]);
        }
    }

    pub fn delete_group(&mut self, actor: UserId, to: ConversationId) {
        let group = self.chat.conversation(&to);
        if group.was_deleted_by(&actor) {
            let effects = self.apply(ChangeGroup {
                conversation: to,
                actor,
                change: GroupChange::Delete,
            });
            assert!(matches!(effects.reply, Reply::GroupChanged(_)));
            assert_eq!(
                effects.side_effect, None,
                "a repeated deletion has no side effect"
            );
            return;
        }
        let error =
            (group.owner.as_ref() != Some(&actor)).then_some(CommandError::InsufficientRole);
        if self.change(&actor, &to, GroupChange::Delete, error, false) {
            let group = self.chat.conversation_mut(&to);
            let (members, end) = (group.members(), group.end());
            group.last_mut().to = None;
            group.leave(&members, end);
            assert_eq!(group.owner, None);
        }
    }
}
