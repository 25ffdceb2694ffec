//! Finds the watchers of a conversation who get its ephemeral events, such as typing.
//!
//! These events are not stored. The gateway asks the shard's leader for their recipients, because
//! only the leader knows both the members and the *watchers*: the users who have the conversation
//! on their screen. Any failed check drops the event without an error.

use carillon_clock::now;
use carillon_core::groups::permissions::Action;
use carillon_core::read::{self, Reader};
use carillon_core::records::Side;
use carillon_core::{ConversationId, NodeId, UserId};
use tokio::time::Instant;

use crate::Replica;

impl Replica {
    /// The other members who watch a conversation, by node. `is_writing` is true for events that
    /// need the permission to send, such as typing, and false for receipts. Empty if this replica
    /// does not lead, if `sender` lacks the right, or if the conversation has no ephemeral events
    /// now.
    pub fn event_recipients(
        &self,
        conversation: &ConversationId,
        sender: &UserId,
        is_writing: bool,
    ) -> Vec<(NodeId, Vec<UserId>)> {
        // A crowded conversation has no events, because some user is always typing.
        let mut nodes = self.subscribers.uncrowded_watchers(conversation);
        if nodes.is_empty() || !self.is_leader() {
            return Vec::new();
        }

        let (view, now) = (self.reader(), now());
        let access = |user: &UserId| Reader::new(view, conversation, user, now).access();
        // In a direct conversation and its threads, events pass only between users who do not block
        // each other. They must have talked, or the recipient must have asked for the contact.
        let direct = conversation.parent_or_self();
        let is_unwanted = Side::of(&direct, sender).is_some_and(|side| {
            let relation = read::relation(view, &direct);
            relation.is_some_and(|relation| !relation.passes_events_of(side))
        });

        let is_allowed = access(sender).is_ok_and(|access| {
            !is_writing || (access.member.muted_at(now).is_none() && access.allows(Action::Send))
        });
        // Every user counts as a member of a broadcast, and the followers of posts are strangers.
        if is_unwanted || conversation.is_broadcast() || conversation.is_posts() || !is_allowed {
            return Vec::new();
        }

        // Receipts would show the members who only read, so they need the right to list members.
        let may_see = |user: &UserId| {
            access(user).is_ok_and(|access| is_writing || access.allows(Action::ListMembers))
        };
        nodes.retain_mut(|(_, users)| {
            users.retain(|user| user != sender && may_see(user));
            !users.is_empty()
        });
        nodes
    }

    /// Records a user's request to stop the partial message `id`, which a bot is still writing.
    /// Does nothing unless this replica leads and the user may read the conversation.
    pub fn add_stop(&self, conversation: &ConversationId, user: &UserId, id: &str) {
        let reader = Reader::new(self.reader(), conversation, user, now());
        if self.is_leader() && reader.access().is_ok() {
            let mut stops = self.subscribers.stops.lock();
            stops.add(conversation, id, user, Instant::now());
        }
    }
}
