//! The creation of groups, and changes of their members.

use carillon_core::command::{AddMembers, CreateGroup, RemoveMembers};
use carillon_core::groups::settings::{GroupPermission, LARGE_GROUP_THRESHOLD};
use carillon_core::reply::{GroupChanged, GroupCreated};
use carillon_core::{
    CommandError, ConversationId, ConversationName, Effects, Reply, RequestId, Seq, UserId, read,
};

use super::Driver;
use crate::model::support;

impl Driver {
    pub(super) fn create(
        &mut self,
        creator: UserId,
        to: ConversationId,
        mut members: Vec<UserId>,
        request: u8,
    ) {
        let request = RequestId::copied(&format!("request{request}")).expect("a valid id");
        let effects = self.apply(CreateGroup {
            conversation: to.clone(),
            name: ConversationName::parse("a group").expect("a valid name"),
            creator: creator.clone(),
            members: members.clone(),
            request_id: request.clone(),
            kind: support::kind(&to),
            settings: Box::default(),
            consent: None,
        });
        let request = Some((creator.clone(), request));
        if let Some(timeline) = self.chat.conversations.get(&to) {
            if timeline.request == request {
                let Reply::GroupCreated(GroupCreated {
                    summary,
                    existed: true,
                    ..
                }) = effects.reply
                else {
                    panic!("unexpected reply to a retried creation: {effects:?}");
                };
                // A creator who has left learns nothing new.
                let end = timeline.is_member(&creator).then(|| timeline.end());
                assert_eq!(summary.last_seq, end.unwrap_or_default());
            } else {
                assert_eq!(
                    effects.reply,
                    Reply::Rejected(CommandError::ConversationExists)
                );
            }
            return;
        }
        let seq = self.stored(&to, &effects);
        assert_eq!(seq, Seq(1));
        members.push(creator.clone());
        let timeline = self.chat.conversation_mut(&to);
        timeline.request = request;
        timeline.owner = Some(creator);
        timeline.large_group_threshold = LARGE_GROUP_THRESHOLD;
        for member in members {
            timeline.periods.insert(member, vec![(seq, None)]);
        }
        let Reply::GroupCreated(GroupCreated {
            summary,
            existed: false,
            ..
        }) = effects.reply
        else {
            panic!("unexpected reply to a creation: {effects:?}");
        };
        assert_eq!(summary.member_count as usize, timeline.members().len());
    }

    /// Checks the reply to a change of members. Returns the seq of its system message, if any.
    fn members_changed(
        &mut self,
        to: &ConversationId,
        effects: &Effects,
        expected: &[UserId],
    ) -> Option<Seq> {
        let Reply::GroupChanged(GroupChanged {
            changed, summary, ..
        }) = &effects.reply
        else {
            panic!("unexpected reply to a change of members: {effects:?}");
        };
        assert_eq!(changed, expected);
        if expected.is_empty() {
            assert_eq!(effects.side_effect, None);
            return None;
        }
        let seq = self.stored(to, effects);
        assert_eq!(summary.last_seq, seq);
        Some(seq)
    }

    pub(super) fn add(&mut self, actor: UserId, to: ConversationId, members: Vec<UserId>) {
        let effects = self.apply(AddMembers {
            conversation: to.clone(),
            actor: actor.clone(),
            members: members.clone(),
            consent: None,
        });
        if let Some(error) = self.expected_change_error(&actor, &to) {
            assert_eq!(effects.reply, Reply::Rejected(error));
            return;
        }
        let timeline = &self.chat.conversations[&to];
        if timeline.add_members_permission == GroupPermission::Admins && !timeline.is_admin(&actor)
        {
            assert_eq!(
                effects.reply,
                Reply::Rejected(CommandError::InsufficientRole)
            );
            return;
        }
        if let Some(error) = timeline.mute_error(&actor, self.now) {
            assert_eq!(effects.reply, Reply::Rejected(error));
            return;
        }
        let removed = members.iter().find(|user| timeline.removed.contains(*user));
        if let Some(user) = removed.filter(|_| !timeline.is_admin(&actor)) {
            let error = CommandError::UserRemoved { user: user.clone() };
            assert_eq!(effects.reply, Reply::Rejected(error));
            return;
        }
        let mut added = members;
        added.retain(|user| !timeline.is_member(user));
        if effects.reply == Reply::Rejected(CommandError::NotDeliveredYet) {
            let delivered =
                read::outbox_marker(&self.view, &to).expect("some entries are undelivered");
            let waiting = |user: &UserId| {
                let periods = timeline.periods.get(user).cloned().unwrap_or_default();
                let ends = periods
                    .into_iter()
                    .filter(|(_, left)| *left > Some(delivered));
                ends.count() > carillon_core::apply::EARLIER_PERIODS_MAX
            };
            assert!(added.iter().any(waiting));
            return;
        }
        if let Some(seq) = self.members_changed(&to, &effects, &added) {
            let timeline = self.chat.conversation_mut(&to);
            for user in &added {
                let periods = timeline.periods.entry(user.clone()).or_default();
                periods.push((seq, None));
                timeline.removed.remove(user);
            }
            self.set_affected_members(&to, &added);
            let timeline = self.chat.conversation_mut(&to);
            let is_large = timeline.is_large;
            let entry = timeline.last_mut();
            entry.size = entry.size.or(is_large.then_some(true));
        }
    }

    pub(super) fn remove(&mut self, actor: UserId, to: ConversationId, members: Vec<UserId>) {
        let effects = self.apply(RemoveMembers {
            conversation: to.clone(),
            actor: actor.clone(),
            members: members.clone(),
            banned_until: None,
        });
        let mut error = self.expected_change_error(&actor, &to);
        if error.is_none() {
            let timeline = &self.chat.conversations[&to];
            let is_owner = timeline.owner.as_ref() == Some(&actor);
            let may = |user: &UserId| {
                is_owner
                    || *user == actor
                    || (timeline.is_admin(&actor) && !timeline.is_admin(user))
            };
            if !members.iter().all(may) {
                error = Some(CommandError::InsufficientRole);
            }
        }
        let mut removed = members.clone();
        if error.is_none() {
            let timeline = &self.chat.conversations[&to];
            removed.retain(|user| timeline.is_member(user));
            let owner = timeline.owner.as_ref();
            let owner_leaves = owner.is_some_and(|owner| removed.contains(owner));
            if timeline.is_large && owner_leaves && removed != timeline.members() {
                error = Some(CommandError::OwnerRequired);
            }
        }
        if let Some(error) = error {
            assert_eq!(effects.reply, Reply::Rejected(error));
            return;
        }
        let timeline = self.chat.conversation_mut(&to);
        for user in members {
            if user != actor && timeline.periods.contains_key(&user) {
                timeline.removed.insert(user);
            }
        }
        let Some(seq) = self.members_changed(&to, &effects, &removed) else {
            return;
        };
        let timeline = self.chat.conversation_mut(&to);
        timeline.leave(&removed, seq);
        self.set_affected_members(&to, &removed);
    }
}
