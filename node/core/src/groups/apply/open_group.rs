//! The steps that all changes of a group share: reading it, checking the actor's role, and saving it.
//!
//! A command begins with [`OpenGroup::open`], and ends with [`changed`] or [`OpenGroup::unchanged`].
//!
//! *Open* means read into memory, as for a file. The *info* has a group's name and profile, and the
//! *head* its rules and counters. A *large* group delivers no messages to inboxes.

use super::large_groups;
use crate::apply::ApplyContext;
use crate::error::CommandError;
use crate::groups::permissions::{Action, allows};
use crate::groups::settings::{GroupSize, JoinRule, Role};
use crate::ids::{ConversationId, Seq, UserId};
use crate::keys::ConversationKeys;
use crate::kinds;
use crate::names::{Terms, apply as names, group_terms};
use crate::records::{
    ConversationHead, ConversationInfo, MemberRecord, MessageRecord, OwnerRecord,
};
use crate::reply::{ConversationSummary, GroupChanged};
use crate::timeline::apply::entries::{current_member, delivered_through};
use crate::timeline::apply::writer::Writer;
use crate::view::View;

/// A group, and the role of the member who wants to change it.
pub(crate) struct OpenGroup {
    pub info: ConversationInfo,
    pub head: ConversationHead,
    pub actor_role: Role,
    /// The application's moderators make the change. They may do everything, and the actor is only
    /// a user whom it affects.
    pub is_moderation: bool,
    /// All entries through this one have reached the inboxes of their recipients.
    pub delivered_through: Seq,
}

impl OpenGroup {
    /// Reads a group of which `actor` is a member.
    pub fn open(
        view: &impl View,
        conversation: &ConversationId,
        actor: &UserId,
    ) -> Result<OpenGroup, CommandError> {
        if conversation.is_thread() {
            return Err(CommandError::NotAGroup);
        }
        let keys = ConversationKeys::new(conversation);
        let mut group = OpenGroup::find(view, conversation)?;
        group.actor_role = current_member(view, &keys, &group.head, actor)?.role;
        if !kinds::manages_roles(group.info.kind) {
            return Err(CommandError::NotAGroup);
        }
        Ok(group)
    }

    /// [`Self::open`] without a membership check. The conversation may not be a group.
    pub fn find(
        view: &impl View,
        conversation: &ConversationId,
    ) -> Result<OpenGroup, CommandError> {
        let keys = ConversationKeys::new(conversation);
        let (Some(info), Some(head)) = (keys.info().get(view), keys.head().get(view)) else {
            return Err(CommandError::ConversationNotFound);
        };
        Ok(OpenGroup {
            delivered_through: delivered_through(view, &keys, &head),
            info,
            head,
            // The weakest role, until `open` sets the real one.
            actor_role: Role::Member,
            is_moderation: false,
        })
    }

    /// The writer of a change that adds something: a text, a rule, a role, a member.
    ///
    /// # Errors
    /// [`CommandError::Muted`].
    pub fn manager(
        &self,
        view: &impl View,
        cx: &ApplyContext<'_>,
        (group, actor): (&ConversationId, &UserId),
    ) -> Result<Writer, CommandError> {
        if self.is_moderation {
            return Ok(Writer::cluster(actor));
        }
        Writer::managing(view, cx, group, actor)
    }

    /// The writer of a change that ends memberships, which a muted member may make, too.
    pub fn remover(&self, actor: &UserId) -> Writer {
        if self.is_moderation {
            Writer::cluster(actor)
        } else {
            Writer::harmless(actor)
        }
    }

    /// The membership of a user whom a change affects.
    pub fn member(
        &self,
        view: &impl View,
        keys: &ConversationKeys<'_>,
        user: &UserId,
    ) -> Result<MemberRecord, CommandError> {
        let member = keys.members().get(view, user);
        // A deleted large group keeps its member records, so the count decides, too.
        let member = member.filter(|member| member.is_current() && self.head.member_count > 0);
        member.ok_or(CommandError::UserNotAMember)
    }

    /// The reply to a change that had no effect.
    pub fn unchanged(self, conversation: &ConversationId) -> GroupChanged {
        GroupChanged {
            changed: Vec::new(),
            invited: Vec::new(),
            summary: ConversationSummary::new(conversation, self.info, &self.head),
        }
    }

    /// The group's new size, if it changes with the next entry.
    /// The size is small or large. It is stored in the head, so the caller must append that entry.
    pub fn resize(&mut self) -> Option<GroupSize> {
        large_groups::resize(&mut self.head, self.delivered_through)
    }

    /// Ends a membership with the last entry. The record stays while entries from the time when the
    /// group was small are undelivered. Otherwise it is deleted.
    /// The delivery of those entries finds its recipients in the member records.
    pub fn remove_member(
        &self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        keys: &ConversationKeys<'_>,
        user: &UserId,
        mut member: MemberRecord,
    ) {
        // `resized_seq` is the entry with which the group became large. Once that is delivered, no
        // later entry needs the record. A small group always keeps it.
        if self.head.is_large && self.head.resized_seq <= self.delivered_through {
            view.delete(&keys.members().key(user));
            return;
        }
        member.leave(self.head.last_seq);
        cx.save(view, &keys.members().key(user), &member);
    }

    /// Returns an error unless the actor's role allows the action.
    pub fn allows(&self, action: Action) -> Result<(), CommandError> {
        if self.is_moderation || allows(self.actor_role, action, self.head.rules) {
            Ok(())
        } else {
            Err(CommandError::InsufficientRole)
        }
    }
}

/// Saves the head after a change that appended `message`, and returns the reply.
pub(crate) fn changed(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: ConversationId,
    mut group: OpenGroup,
    changed: Vec<UserId>,
    message: MessageRecord,
) -> GroupChanged {
    let keys = ConversationKeys::new(&conversation);
    // A group ends with its last member.
    if group.head.member_count == 0 {
        // Its threads lose their members, a timer deletes its records later, and its files and its
        // name in the search go now.
        // `None` means that any user may have lost access, not only one.
        crate::threads::apply::triggers::access_changed(
            view,
            cx,
            &conversation,
            &mut group.head,
            None,
        );
        super::ended_groups::plan(view, cx, &conversation);
        crate::files::apply::uses::release_all(view, cx, &conversation);
        // Only public groups are in the index of names.
        if group.head.rules.join_rule == JoinRule::Public {
            let terms = group_terms(&group.info);
            names::group_changed(view, cx, &conversation, &terms, &Terms::new());
        }
    }
    cx.save(view, &keys.head(), &group.head);
    let summary = ConversationSummary::new(&conversation, group.info, &group.head);
    cx.report_stored(conversation, group.head.last_seq, message);
    GroupChanged {
        changed,
        invited: Vec::new(),
        summary,
    }
}

/// Gives a member a role.
pub(crate) fn save_role(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    (user, mut member): (&UserId, MemberRecord),
    role: Role,
) {
    member.role = role;
    if role == Role::Owner {
        // No member could unmute the owner.
        member.muted_until = None;
        cx.save(view, &keys.owner(), &OwnerRecord { user: user.clone() });
    }
    cx.save(view, &keys.members().key(user), &member);
}
