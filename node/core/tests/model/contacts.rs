//! Contacts and blocks, in the core and in the model.

use std::collections::{BTreeMap, BTreeSet};

use carillon_core::command::{ChangeRelation, UpdateContact};
use carillon_core::contacts::consent::REPEAT_PERIOD_MS;
use carillon_core::contacts::{
    BlockMode, ContactChange, ContactState, ContactStatus, RelationChange,
};
use carillon_core::read::{self, ContactFilter};
use carillon_core::reply::RelationChanged;
use carillon_core::text::Text;
use carillon_core::{
    CommandError, ConversationId, InboxSeq, MessageId, Page, Reply, SideEffect, TimestampMs, UserId,
};

use crate::model::driver::Driver;
use crate::model::oracle::{Conversation, ExpectedEntry};

#[derive(Clone, Debug)]
pub enum Relate {
    Request,
    Delete,
    Block(Option<BlockMode>),
}

/// The contact requests and the blocks between two users.
#[derive(Clone, Debug, Default)]
pub struct Pair {
    pub wants: BTreeSet<UserId>,
    pub blocks: BTreeMap<UserId, BlockMode>,
    /// The time of each user's last system message about a request that was not accepted since.
    pub announced: BTreeMap<UserId, TimestampMs>,
}

impl Pair {
    /// Adds a request or its acceptance. Returns whether it has a system message.
    fn request(&mut self, actor: &UserId, now: TimestampMs) -> bool {
        if !self.wants.insert(actor.clone()) {
            return false;
        }
        let last = self.announced.get(actor);
        if self.wants.len() == 2 {
            self.announced.clear();
        } else if last.is_some_and(|last| now.0 - last.0 < REPEAT_PERIOD_MS) {
            return false;
        } else {
            self.announced.insert(actor.clone(), now);
        }
        true
    }
}

/// The updates about another user that a user's contact list received. They may arrive in any
/// order, and the newest one counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContactUpdates {
    pub states: BTreeMap<MessageId, ContactState>,
    pub blocks: BTreeMap<MessageId, Option<BlockMode>>,
}

impl ContactUpdates {
    pub fn now(&self) -> (ContactState, Option<BlockMode>) {
        let state = self.states.last_key_value();
        let block = self.blocks.last_key_value();
        (
            state.map(|(_, state)| *state).unwrap_or_default(),
            block.and_then(|(_, block)| *block),
        )
    }
}

fn other_of(conversation: &ConversationId, user: &UserId) -> Option<UserId> {
    let (first, second) = conversation.direct_pair()?;
    match user {
        user if *user == first => Some(second),
        user if *user == second => Some(first),
        _ => None,
    }
}

impl Driver {
    fn pair(&self, of: &ConversationId) -> Pair {
        self.chat.pairs.get(of).cloned().unwrap_or_default()
    }

    /// Returns whether the user's messages are withheld from the other user, or the error that
    /// the user gets. Groups have no blocks.
    pub fn shadow_blocked(&self, of: &ConversationId, user: &UserId) -> Result<bool, CommandError> {
        let Some(other) = other_of(of, user) else {
            return Ok(false);
        };
        let pair = self.pair(of);
        if pair.blocks.contains_key(user) {
            return Err(CommandError::RecipientBlocked);
        }
        match pair.blocks.get(&other) {
            Some(BlockMode::Reject) => Err(CommandError::BlockedByRecipient),
            block => Ok(block.is_some()),
        }
    }

    /// Returns whether no message of either user was delivered to the other one yet.
    pub fn is_unopened(&self, of: &ConversationId) -> bool {
        let timeline = self.chat.conversations.get(of);
        let mut entries = timeline.iter().flat_map(|timeline| &timeline.entries);
        !entries.any(|entry| entry.client_message_id.is_some() && !entry.is_withheld)
    }

    /// Returns whether the other user sent the user a contact request, or accepted one.
    pub fn is_requested_by_other(&self, of: &ConversationId, user: &UserId) -> bool {
        let other = other_of(of, user);
        other.is_some_and(|other| self.pair(of).wants.contains(&other))
    }

    /// Changes the relation of two users. Unless the node crashes, it then updates the contact
    /// list of the actor.
    pub fn relate(&mut self, actor: UserId, of: ConversationId, what: &Relate, crash: bool) {
        let change = match what {
            Relate::Request => RelationChange::Request(Text::parse("hello").expect("a valid text")),
            Relate::Delete => RelationChange::Delete,
            Relate::Block(block) => RelationChange::Block(*block),
        };
        let effects = self.apply(ChangeRelation {
            conversation: of.clone(),
            actor: actor.clone(),
            change,
        });
        let Some(other) = other_of(&of, &actor) else {
            assert_eq!(effects.reply, Reply::Rejected(CommandError::NotAMember));
            return;
        };
        if of.is_notes() {
            let expected = Reply::Rejected(CommandError::UserNotAContact);
            assert_eq!(effects.reply, expected);
            return;
        }
        let is_shadow_blocked = match (what, self.shadow_blocked(&of, &actor)) {
            (Relate::Request, Err(error)) => {
                assert_eq!(effects.reply, Reply::Rejected(error));
                return;
            }
            (Relate::Request, Ok(is_shadow_blocked)) => is_shadow_blocked,
            _ => false,
        };
        let Reply::RelationChanged(RelationChanged {
            status,
            system_message_seq,
        }) = effects.reply
        else {
            panic!("unexpected reply to a change of a relation: {effects:?}");
        };
        let pair = self.chat.pairs.entry(of.clone()).or_default();
        let is_new = match what {
            Relate::Request => pair.request(&actor, self.now),
            _ => false,
        };
        match what {
            Relate::Request => {}
            Relate::Delete => pair.wants.clear(),
            Relate::Block(None) => drop(pair.blocks.remove(&actor)),
            Relate::Block(Some(block)) => drop(pair.blocks.insert(actor.clone(), *block)),
        }
        let pair = pair.clone();
        assert_eq!(
            system_message_seq.is_some(),
            is_new,
            "only a new request has a system message"
        );
        let state = match (pair.wants.contains(&actor), pair.wants.contains(&other)) {
            (true, true) => ContactState::Contact,
            (true, false) => ContactState::RequestSent,
            (false, true) if !pair.blocks.contains_key(&actor) => ContactState::RequestReceived,
            _ => ContactState::Stranger,
        };
        let expected = (state, pair.blocks.get(&actor).copied());
        assert_eq!((status.state, status.block_mode), expected);
        if is_new {
            let seq = self.stored(&of, &effects);
            assert_eq!(system_message_seq, Some(seq));
            let timeline = self.chat.conversation_mut(&of);
            timeline.begin_direct(&of);
            let entry = timeline.last_mut();
            assert_eq!(entry.is_withheld, is_shadow_blocked);
            assert_eq!(status.version, MessageId(entry.message_id));
            entry.contact_link = Some(pair.wants.len() == 2);
        }
        if !crash {
            self.update_contact(&actor, &other, status);
        }
    }

    /// Updates the user's contact list, maybe late.
    pub fn update_contact(&mut self, of: &UserId, other: &UserId, status: ContactStatus) {
        let effects = self.apply(UpdateContact {
            user: of.clone(),
            contact: other.clone(),
            change: ContactChange::Status(status),
        });
        let inbox = self.chat.inboxes.entry(of.clone()).or_default();
        let known = inbox.contacts.entry(other.clone()).or_default();
        let before = known.now();
        known.states.insert(status.version, status.state);
        known.blocks.insert(status.version, status.block_mode);
        let now = known.now();
        let Reply::Contact(record) = &effects.reply else {
            panic!("unexpected reply to an update of a contact: {effects:?}");
        };
        assert_eq!((record.state, record.block_mode), now);
        if before == now {
            assert_eq!(
                effects.side_effect, None,
                "an unchanged contact has no side effect"
            );
        } else {
            inbox.entries.push(ExpectedEntry::Contact(other.clone()));
            let event = SideEffect::ContactChanged {
                user: of.clone(),
                contact: other.clone(),
                inbox_seq: InboxSeq(inbox.entries.len() as u64),
                record: record.clone(),
            };
            assert_eq!(effects.side_effect, Some(event));
        }
        self.statuses.push((of.clone(), other.clone(), status));
    }

    /// Repeats an earlier update of a contact list.
    pub fn update_contact_again(&mut self, which: usize) {
        if !self.statuses.is_empty() {
            let (of, other, status) = self.statuses[which % self.statuses.len()].clone();
            self.update_contact(&of, &other, status);
        }
    }

    /// Checks that the user's contact list has the newest state of each other user.
    pub fn check_contacts(&self, of: &UserId) {
        let known = self.chat.inbox(of).contacts;
        let expected: Vec<_> = known
            .iter()
            .map(|(other, known)| (other.clone(), known.now()))
            .filter(|(_, now)| *now != (ContactState::Stranger, None))
            .collect();
        let pages = |filter| {
            let (mut all, mut after) = (Vec::new(), None);
            loop {
                let Page { items, next } =
                    read::contacts_page(&self.view, of, filter, after.as_ref(), 1);
                let page = items.into_iter();
                all.extend(page.map(|(other, record)| (other, (record.state, record.block_mode))));
                after = next;
                if after.is_none() {
                    return all;
                }
            }
        };
        assert_eq!(pages(ContactFilter::All), expected);
        let mut blocked = expected.clone();
        blocked.retain(|(_, (_, block))| block.is_some());
        assert_eq!(pages(ContactFilter::Blocked), blocked);
        let mut contacts = expected;
        contacts.retain(|(_, now)| *now == (ContactState::Contact, None));
        assert_eq!(pages(ContactFilter::State(ContactState::Contact)), contacts);
    }
}

impl Conversation {
    /// Makes both users members of a direct conversation from its first entry on.
    pub fn begin_direct(&mut self, of: &ConversationId) {
        if self.periods.is_empty()
            && let Some((a, b)) = of.direct_pair()
        {
            self.direct = true;
            let stay = (carillon_core::Seq(1), None);
            self.periods = [a, b].map(|user| (user, vec![stay])).into();
        }
    }
}
