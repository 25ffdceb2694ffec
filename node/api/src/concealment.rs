//! System messages for readers who may not see the members of a group.
//!
//! For example, Ann adds Bob and Eve. Ann gets the whole message. Bob gets one that names only Ann
//! and him. All other readers get one without any user id.
//!
//! The stored entry is the same for all. Pages, inboxes and pushes pass it through
//! [`ConcealedEntry`], with the rule that the group has at that time.

use std::collections::HashSet;
use std::mem::replace;

use carillon_core::UserId;
use carillon_proto::v1::{self, message::Body, system_message::Change};

/// A system message about members, in the forms that different readers get.
pub struct ConcealedEntry {
    whole: v1::Message,
    anonymous: v1::Message,
    /// The users whom the change names, such as the added members.
    user_ids: HashSet<String>,
}

impl ConcealedEntry {
    /// Prepares a message for which `system_message::names_members` is true.
    pub fn of(whole: v1::Message) -> Self {
        let mut anonymous = v1::Message {
            sender_id: String::new(),
            // Pages leave out an unlisted entry: without its users it tells the reader nothing.
            unlisted: true,
            ..whole.clone()
        };
        let user_ids = replace_users(&mut anonymous, "", Vec::new());
        Self {
            whole,
            anonymous,
            user_ids: user_ids.into_iter().collect(),
        }
    }

    /// The form for readers who have nothing to do with the change.
    pub fn anonymous(&self) -> &v1::Message {
        &self.anonymous
    }

    /// The form for the user who made the change, or for one whom it names; `None` for all others.
    pub fn own(&self, reader: &UserId) -> Option<v1::Message> {
        let (reader, actor) = (reader.as_str(), &self.whole.sender_id);
        if actor == reader {
            return Some(self.whole.clone());
        }
        self.user_ids.contains(reader).then(|| {
            let mut own = v1::Message {
                sender_id: actor.clone(),
                unlisted: self.whole.unlisted,
                ..self.anonymous.clone()
            };
            replace_users(&mut own, actor, vec![reader.to_owned()]);
            own
        })
    }

    /// The form for a reader.
    pub fn for_reader(self, reader: &UserId) -> v1::Message {
        self.own(reader).unwrap_or(self.anonymous)
    }
}

/// Replaces the actor of a system message and the users whom it names. Returns the former users.
fn replace_users(message: &mut v1::Message, actor: &str, mut users: Vec<String>) -> Vec<String> {
    let Some(Body::System(system_message)) = &mut message.body else {
        return Vec::new();
    };
    let (actor_id, user_ids) = match &mut system_message.change {
        Some(Change::Created(change)) => (&mut change.actor_id, &mut change.member_ids),
        Some(Change::MembersAdded(change)) => (&mut change.actor_id, &mut change.member_ids),
        Some(Change::MembersRemoved(change)) => (&mut change.actor_id, &mut change.member_ids),
        Some(Change::MembersInvited(change)) => (&mut change.actor_id, &mut change.user_ids),
        Some(Change::InvitationsEnded(change)) => (&mut change.actor_id, &mut change.user_ids),
        // It names one user instead of a list. Callers pass at most one.
        Some(Change::Muted(change)) => {
            actor.clone_into(&mut change.actor_id);
            let member = users.pop().unwrap_or_default();
            return vec![replace(&mut change.member_id, member)];
        }
        // It names only its actor, who gets the whole message.
        Some(Change::JoinRequested(change)) => {
            *change = v1::JoinRequested::default();
            return Vec::new();
        }

        // The arms above must cover each kind of `names_members`, or its user ids would leak.
        // Changes of roles are not concealed: they are about the owner and the admins.
        _ => return Vec::new(),
    };
    actor.clone_into(actor_id);
    replace(user_ids, users)
}
