//! Finds the watchers of a conversation who get its ephemeral events, such as typing.

use carillon_clock::now;
use carillon_core::groups::permissions::Action;
use carillon_core::read::{self, Reader};
use carillon_core::records::Side;
use carillon_core::{ConversationId, NodeId, UserId};
use tokio::time::Instant;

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

        let (view, now) = (self.reader(), now());
        let access = |user: &UserId| Reader::new(view, conversation, user, now).access();
        let direct = conversation.parent_or_self();
        let is_unwanted = Side::of(&direct, sender).is_some_and(|side| {
            let relation = read::relation(view, &direct);
            relation.is_some_and(|relation| !relation.passes_events_of(side))
        });

        let is_allowed = access(sender).is_ok_and(|access| {
            !is_writing || (access.member.muted_at(now).is_none() && access.allows(Action::Send))
        });
        // Every user counts as a member of a broadcast.
        if is_unwanted || conversation.is_broadcast() || conversation.is_posts() || !is_allowed {
            return Vec::new();
        }

        // Receipts would show the members who only read.
        let may_see = |user: &UserId| {
            access(user).is_ok_and(|access| is_writing || access.allows(Action::ListMembers))
        };
        nodes.retain_mut(|(_, users)| {
            users.retain(|user| user != sender && may_see(user));
            !users.is_empty()
        });
        nodes
    }

    /// Records the stop of a partial message, if the user may read its conversation.
    pub fn add_stop(&self, conversation: &ConversationId, user: &UserId, id: &str) {
        let reader = Reader::new(self.reader(), conversation, user, now());
        if self.is_leader() && reader.access().is_ok() {
            let mut stops = self.subscribers.stops.lock();
            stops.add(conversation, id, user, Instant::now());
        }
    }
}
