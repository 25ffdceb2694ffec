//! Contacts and blocks: the relation between the two users of a direct conversation, and each user's
//! contact record of the other. [`Writer`] applies the relation to their messages.
//!
//! A contact request and its acceptance are system messages in the direct conversation, so both
//! users get them in order with the messages. All other changes are sent only to the devices of the
//! user who made them. So is a request that repeats an unaccepted one within a week: an error would
//! tell its sender that the first one was rejected.
//!
//! With a *shadow block*, the blocked user's messages seem to be sent, but are *withheld* from the
//! recipient. In a *guarded* conversation, each send reads the relation. The others save that read.
//!
//! The relation is in the shard of the conversation, and decides. The contact records are copies in
//! the shards of the users. The *head* is the conversation's record that each send reads anyway. A
//! relation is *open* once a message has reached its recipient; until then each message is a *first
//! message*, which needs the recipient's consent.
//!
//! Invariants: a conversation is guarded exactly when [`Relation::guards`] returns true; withheld
//! messages are in no inbox of the recipient, and the recipient cannot see them.

use crate::apply::{Apply, ApplyContext, SideEffect};
use crate::command::{ChangeRelation, UpdateBlocker, UpdateContact};
use crate::contacts::consent::is_recent;
use crate::contacts::{ContactChange, ContactState, ContactStatus, RelationChange, TAGS_MAX};
use crate::error::CommandError;
use crate::feeds::apply::following;
use crate::ids::{ConversationId, TimestampMs, UserId};
use crate::inbox::apply::entries::append_state_entry;
use crate::keys::{ConversationKeys, UserKeys};
use crate::notifications::apply::pending::{self as notifications, Change};
use crate::records::{ContactRecord, ConversationHead, InboxEntry, Relation, Side};
use crate::reply::RelationChanged;
use crate::threads::apply::triggers as thread_triggers;
use crate::timeline::apply::entries::{append, create_direct};
use crate::timeline::apply::writer::Writer;
use crate::timeline::delivery::ContactLink;
use crate::timeline::system_message;
use crate::view::View;

impl Apply for ChangeRelation {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<RelationChanged, CommandError> {
        let ChangeRelation {
            conversation,
            actor,
            change,
        } = self;
        let side = Side::of(&conversation, &actor).ok_or(CommandError::NotAMember)?;
        if conversation.is_notes() {
            // Users cannot be their own contact, or block themselves.
            return Err(CommandError::UserNotAContact);
        }

        let keys = ConversationKeys::new(&conversation);
        let head = keys.head().get(view);
        let before = keys.relation().get(view);
        let before = before.unwrap_or_else(|| Relation {
            // A conversation without a relation began with a message.
            is_open: head.is_some(),
            ..Relation::default()
        });

        let mut relation = before.clone();
        let mut request_message = None;
        match change {
            RelationChange::Request(message) => {
                let writer = Writer::speaking(view, cx.at, &conversation, &actor)?;
                if request(&mut relation, side, cx.at) {
                    request_message = Some((message, writer));
                }
            }
            RelationChange::Delete => relation.requested = [false; 2],
            RelationChange::Block(block_mode) => relation.blocks[side as usize] = block_mode,
        }
        if relation == before {
            return Ok(RelationChanged {
                status: before.status_for(side),
                system_message_seq: None,
            });
        }

        // The new version orders this change among the others when it reaches the contact records.
        let mut system_message_seq = None;
        if let Some((request_message, writer)) = request_message {
            let is_new = head.is_none();
            let mut head = head.unwrap_or_else(|| ConversationHead::direct(&conversation));
            let entry = writer.entry(|actor| match relation.requested {
                [true, true] => system_message::contact_accepted(actor),
                _ => system_message::contact_requested(actor, &request_message),
            });
            let message = append(view, cx, &keys, &mut head, entry);
            if is_new {
                create_direct(view, cx, &keys, &conversation, message.at);
            }
            relation.version = message.message_id;
            head.is_guarded = relation.guards();
            cx.save(view, &keys.head(), &head);
            system_message_seq = Some(head.last_seq);
            cx.report_stored(conversation.clone(), head.last_seq, message);
        } else {
            relation.version = cx.clock.stamp(cx.shard, cx.at).1;
            if let Some(mut head) = head
                && head.is_guarded != relation.guards()
            {
                head.is_guarded = relation.guards();
                cx.save(view, &keys.head(), &head);
            }
        }

        cx.save(view, &keys.relation(), &relation);
        Ok(RelationChanged {
            status: relation.status_for(side),
            system_message_seq,
        })
    }
}

/// Records a contact request or its acceptance. Returns whether it gets a system message: an
/// acceptance always does, a pending request never, and a new one at most once a week.
fn request(relation: &mut Relation, side: Side, now: TimestampMs) -> bool {
    // Each array has one item for each user, indexed by `Side`.
    if std::mem::replace(&mut relation.requested[side as usize], true) {
        return false;
    }
    if relation.requested[side.other() as usize] {
        // The users are contacts now, so a request after a later deletion is announced again.
        relation.announced_at = [None; 2];
        return true;
    }
    let announced_at = &mut relation.announced_at[side as usize];
    if announced_at.is_some_and(|at| is_recent(at, now)) {
        return false;
    }
    *announced_at = Some(now);
    true
}

/// Updates the contact record of one of the two users when the system message of a request or its
/// acceptance is delivered.
pub(crate) fn on_system_message(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &UserKeys<'_>,
    conversation: &ConversationId,
    (user, sender): (&UserId, &UserId),
    (contact_link, at): (ContactLink, TimestampMs),
) {
    let Some((first, second)) = conversation.direct_pair() else {
        return;
    };
    let other = if *user == first { second } else { first };
    let key = keys.contacts().key(&other);
    let mut record = key.get(view).unwrap_or_default();
    let state = match (contact_link.is_mutual, user == sender) {
        (true, _) => ContactState::Contact,
        (false, true) => ContactState::RequestSent,
        (false, false) => ContactState::RequestReceived,
    };
    record.set_state(state, contact_link.version, at);
    cx.save(view, &key, &record);
}

impl Apply for UpdateContact {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<Box<ContactRecord>, CommandError> {
        let UpdateContact {
            user,
            contact,
            change,
        } = self;
        let keys = UserKeys::new(&user);
        let key = keys.contacts().key(&contact);
        let before = key.get(view).unwrap_or_default();

        let mut record = before.clone();
        match change {
            ContactChange::Status(ContactStatus {
                version,
                state,
                block_mode,
            }) => {
                // Changes may arrive out of order, so both setters ignore an older version.
                record.set_state(state, version, cx.at);
                record.set_block(block_mode, version, cx.at);
                if !record.is_listed() {
                    // The notes end when the other user leaves the contact list.
                    record.nickname = Default::default();
                    record.tags = Vec::new();
                }
            }
            ContactChange::Notes { nickname, tags } => {
                if !before.is_listed() {
                    return Err(CommandError::UserNotAContact);
                }
                record.nickname = nickname.unwrap_or(record.nickname);
                record.tags = tags.unwrap_or(record.tags);
                record.tags.truncate(TAGS_MAX);
            }
        }
        if record == before {
            return Ok(Box::new(record));
        }
        cx.save(view, &key, &record);

        // A second record summarizes all blocks, so that receipts need no scan of the contacts.
        if record.block_mode.is_some() != before.block_mode.is_some() {
            let mut blocked = keys.blocked().get(view).unwrap_or_default();
            match record.block_mode {
                Some(_) => blocked.add(&contact),
                None => blocked.remove(&contact),
            }
            cx.save(view, &keys.blocked(), &blocked);
            if record.block_mode.is_some() {
                // The blocked user may lose the threads of this user's posts.
                thread_triggers::blocked(view, cx, &user, &contact);
            }
        }

        // An answer to a contact request ends its notification.
        let has_answered = record.state != before.state || record.block_mode.is_some();
        if before.state == ContactState::RequestReceived && has_answered {
            let direct = ConversationId::direct(&user, &contact);
            let row = keys.rows().get(view, &direct).unwrap_or_default();
            notifications::changed(view, cx, &user, (&direct, &row), Change::Other);
        }

        // The user's devices are told only of a change that they can see.
        if record.shown() == before.shown() {
            return Ok(Box::new(record));
        }
        let inbox_seq = append_state_entry(view, cx, &keys, &InboxEntry::Contact(contact.clone()));
        let record = Box::new(record);
        // The side effect lets the node push the change to the user's connected devices.
        if cx.with_deliveries {
            cx.side_effect = Some(SideEffect::ContactChanged {
                user,
                contact,
                inbox_seq,
                record: record.clone(),
            });
        }
        Ok(record)
    }
}

impl Apply for UpdateBlocker {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let keys = UserKeys::new(&self.user);
        let key = keys.blockers().key(&self.blocker);
        let stored = key.get(view);
        // The commands of a block and of its end may arrive in either order.
        if stored.is_none_or(|stored| stored.version < self.record.version) {
            cx.save(view, &key, &self.record);
            if self.record.is_blocking {
                thread_triggers::blocked(view, cx, &self.user, &self.blocker);
            }
            // The block hides or shows the blocker's posts, so the user's feed has changed.
            if keys.follows().get(view, &self.blocker).is_some() {
                following::report(cx, vec![self.user.clone()]);
            }
        }
        Ok(())
    }
}
