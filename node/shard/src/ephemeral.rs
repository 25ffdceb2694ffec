//! Finds the watchers of a conversation who get its ephemeral events, such as typing.

use carillon_clock::now;
use carillon_core::keys::ConversationKeys;
use carillon_core::permissions::{Action, allows};
use carillon_core::read::{self, Membership};
use carillon_core::records::Side;
use carillon_core::{ConversationId, NodeId, UserId};

use crate::Replica;

impl Replica {
    /// The other members who watch a conversation, by node. Empty if this replica does not lead, if
    /// `sender` is no member or `is_writing` without the permission, or if the conversation has no
    /// ephemeral events now.
    pub fn event_recipients(
        &self,
        conversation: &ConversationId,
        sender: &UserId,
        is_writing: bool,
    ) -> Vec<(NodeId, Vec<UserId>)> {
        let mut nodes = self.subscribers.uncrowded_watchers(conversation);
        if nodes.is_empty() || !self.is_leader() {
            return Vec::new();
        }
        let reader = self.reader();
        let is_member = |user: &UserId| {
            matches!(
                read::membership(reader, conversation, user),
                Membership::Member(_)
            )
        };
        let is_unwanted = Side::of(conversation, sender).is_some_and(|side| {
            let relation = read::relation(reader, conversation);
            relation.is_some_and(|relation| !relation.passes_events_of(side))
        });
        let is_allowed = match (read::membership(reader, conversation, sender), is_writing) {
            (Membership::Member(_), false) => true,
            (Membership::Member(member), true) => {
                let rules = ConversationKeys::new(conversation)
                    .head()
                    .get(reader)
                    .map(|head| head.rules);
                member.muted_at(now()).is_none()
                    && rules.is_some_and(|rules| allows(member.role, Action::Send, rules))
            }
            _ => false,
        };
        // Every user counts as a member of a broadcast.
        if is_unwanted || conversation.is_broadcast() || conversation.is_posts() || !is_allowed {
            return Vec::new();
        }
        // Receipts would show the members who only read.
        let is_concealed = !is_writing && read::hides_members(reader, conversation);
        let may_see =
            |user: &UserId| !is_concealed || !read::hides_members_from(reader, conversation, user);
        nodes.retain_mut(|(_, users)| {
            users.retain(|user| user != sender && is_member(user) && may_see(user));
            !users.is_empty()
        });
        nodes
    }
}
