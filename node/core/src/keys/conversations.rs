//! The keys of a conversation.

use bytes::Bytes;

use super::{
    ANNOTATIONS, AWAITING_READER, CONVERSATION_HEAD, CONVERSATION_INFO, DEDUP, DEPARTURE,
    EDIT_RECORD, ENTRY_CLASS, HIDDEN, INVITATION, INVITE_CODE, JOIN_REQUEST, Key, KeyRange, MEMBER,
    MESSAGE, OFFLOADED, OUTBOX, PIN, QUEUED, REACTION, READER, RELATION, REVISION, SUPPORT,
    TIMELINE_ONLY, TIMELINE_ONLY_MENTIONS, TIMELINE_ONLY_SENT, WEBHOOK, timer,
};
use crate::annotations::{Reaction, Revision};
use crate::ids::{ClientMessageId, ConversationId, Seq, Slot, TimestampMs, UserId};
use crate::support::SupportState;
use crate::timers::Timer;

/// The entries that are not ordinary messages. Each class has a bitmap, so readers skip its entries
/// without reading them, also in the cold tier. An entry is in one class at most.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryClass {
    /// System messages that pages leave out.
    Unlisted = 1,
    /// All other system messages.
    System = 2,
    /// Deleted messages.
    Deleted = 3,
}

impl EntryClass {
    /// All classes.
    pub const ALL: [EntryClass; 3] = [
        EntryClass::Unlisted,
        EntryClass::System,
        EntryClass::Deleted,
    ];
}

/// The keys of one conversation. Hashes its id only once.
pub struct ConversationKeys<'a> {
    slot: Slot,
    id: &'a [u8],
}

impl<'a> ConversationKeys<'a> {
    /// The keys of `conversation`.
    #[inline]
    pub fn new(conversation: &'a ConversationId) -> Self {
        ConversationKeys {
            slot: conversation.slot(),
            id: conversation.as_bytes(),
        }
    }

    /// The conversation.
    pub fn conversation(&self) -> ConversationId {
        ConversationId::from_stored(Bytes::copy_from_slice(self.id))
            .expect("the id came from a conversation")
    }

    /// The key of the info.
    pub fn info(&self) -> Key {
        Key::new(self.slot, CONVERSATION_INFO, self.id)
    }

    /// The key of the head.
    #[inline]
    pub fn head(&self) -> Key {
        Key::new(self.slot, CONVERSATION_HEAD, self.id)
    }

    /// The key of a member.
    #[inline]
    pub fn member(&self, user: &UserId) -> Key {
        Key::new(self.slot, MEMBER, self.id).with(user.as_bytes())
    }

    /// The keys of all members, or of those after `after`.
    pub fn members(&self, after: Option<&UserId>) -> KeyRange {
        let prefix = Key::new(self.slot, MEMBER, self.id);
        KeyRange {
            from: match after {
                Some(user) => prefix.clone().with(user.as_bytes()).successor(),
                None => prefix.clone(),
            },
            to: prefix.after_prefix(),
        }
    }

    /// The key of a timeline entry.
    #[inline]
    pub fn message(&self, seq: Seq) -> Key {
        Key::new(self.slot, MESSAGE, self.id).with(&seq.0.to_be_bytes())
    }

    /// The keys of the entries from `first` to `last`, both inclusive.
    pub fn messages(&self, first: Seq, last: Seq) -> KeyRange {
        let prefix = Key::new(self.slot, MESSAGE, self.id);
        KeyRange {
            from: self.message(first),
            to: match last.0.checked_add(1) {
                Some(end) => prefix.with(&end.to_be_bytes()),
                None => prefix.after_prefix(),
            },
        }
    }

    /// The key of the offloaded range that ends with this message.
    pub fn offloaded(&self, last: Seq) -> Key {
        Key::new(self.slot, OFFLOADED, self.id).with(&last.0.to_be_bytes())
    }

    /// The keys of all offloaded ranges that end with `first` or later.
    pub fn offloaded_from(&self, first: Seq) -> KeyRange {
        KeyRange {
            from: self.offloaded(first),
            to: Key::new(self.slot, OFFLOADED, self.id).after_prefix(),
        }
    }

    /// The key of a former content of a message. Edits are numbered from 0.
    pub fn edit_record(&self, seq: Seq, edit: u32) -> Key {
        Key::new(self.slot, EDIT_RECORD, self.id)
            .with(&seq.0.to_be_bytes())
            .with(&edit.to_be_bytes())
    }

    /// The key of a reader's state.
    #[inline]
    pub fn reader(&self, user: &UserId) -> Key {
        Key::new(self.slot, READER, self.id).with(user.as_bytes())
    }

    /// The key of the messages in a block that a reader has hidden.
    pub fn hidden(&self, user: &UserId, block: u64) -> Key {
        self.block_of(HIDDEN, user.as_bytes(), block)
    }

    /// The key of the messages in a block that are in no inbox.
    pub fn timeline_only(&self, block: u64) -> Key {
        Key::new(self.slot, TIMELINE_ONLY, self.id).with(&block.to_be_bytes())
    }

    /// The keys of such messages from this block on.
    pub fn timeline_only_from(&self, block: u64) -> KeyRange {
        KeyRange {
            from: self.timeline_only(block),
            to: Key::new(self.slot, TIMELINE_ONLY, self.id).after_prefix(),
        }
    }

    /// The keys of such messages before this block.
    pub fn timeline_only_before(&self, block: u64) -> KeyRange {
        KeyRange {
            from: Key::new(self.slot, TIMELINE_ONLY, self.id),
            to: self.timeline_only(block),
        }
    }

    /// The key of such messages that a user sent.
    pub fn timeline_only_sent(&self, user: &UserId, block: u64) -> Key {
        self.block_of(TIMELINE_ONLY_SENT, user.as_bytes(), block)
    }

    /// The key of such messages that mention a user, or with none, all members.
    pub fn timeline_only_mentions(&self, user: Option<&UserId>, block: u64) -> Key {
        let user = user.map_or(&b""[..], |user| user.as_bytes());
        self.block_of(TIMELINE_ONLY_MENTIONS, user, block)
    }

    fn block_of(&self, kind: u8, user: &[u8], block: u64) -> Key {
        Key::new(self.slot, kind, self.id)
            .with(user)
            .with(&[0])
            .with(&block.to_be_bytes())
    }

    /// The key of a member's reaction to a message.
    pub fn reaction(&self, seq: Seq, reaction: &Reaction, user: &UserId) -> Key {
        self.reactions_of(seq, reaction).with(user.as_bytes())
    }

    /// The key of all reactions of a member to a message. It is within [`Self::reactions_to`].
    pub fn own_reactions(&self, seq: Seq, user: &UserId) -> Key {
        Key::new(self.slot, REACTION, self.id)
            .with(&seq.0.to_be_bytes())
            .with(&[0])
            .with(user.as_bytes())
    }

    /// The keys of one reaction to a message by all members, or by those after `after`.
    pub fn reactions(&self, seq: Seq, reaction: &Reaction, after: Option<&UserId>) -> KeyRange {
        KeyRange {
            from: match after {
                Some(user) => self.reaction(seq, reaction, user).successor(),
                None => self.reactions_of(seq, reaction),
            },
            to: self.reactions_of(seq, reaction).after_prefix(),
        }
    }

    fn reactions_of(&self, seq: Seq, reaction: &Reaction) -> Key {
        Key::new(self.slot, REACTION, self.id)
            .with(&seq.0.to_be_bytes())
            .with(reaction.as_str().as_bytes())
            .with(&[0])
    }

    /// The key of a message's annotations.
    pub fn annotations(&self, seq: Seq) -> Key {
        Key::new(self.slot, ANNOTATIONS, self.id).with(&seq.0.to_be_bytes())
    }

    /// The key of a revision.
    pub fn revision(&self, revision: Revision) -> Key {
        Key::new(self.slot, REVISION, self.id).with(&revision.0.to_be_bytes())
    }

    /// The keys of the revisions after `after`.
    pub fn revisions_after(&self, after: Revision) -> KeyRange {
        KeyRange {
            from: self.revision(after).successor(),
            to: Key::new(self.slot, REVISION, self.id).after_prefix(),
        }
    }

    /// The key of the entries of a class in a block.
    pub fn entry_class(&self, class: EntryClass, block: u64) -> Key {
        Key::new(self.slot, ENTRY_CLASS, self.id)
            .with(&[class as u8])
            .with(&block.to_be_bytes())
    }

    /// The timer key that deletes the reaction records of a message at this time.
    pub fn purging(&self, at: TimestampMs, seq: Seq) -> Key {
        timer(self.slot, at, Timer::PURGE_REACTIONS, self.id).with(&seq.0.to_be_bytes())
    }

    /// The key of a pin.
    pub fn pin(&self, seq: Seq) -> Key {
        Key::new(self.slot, PIN, self.id).with(&seq.0.to_be_bytes())
    }

    /// The keys of all pins on messages before `before`.
    pub fn pins(&self, before: Seq) -> KeyRange {
        KeyRange {
            from: Key::new(self.slot, PIN, self.id),
            to: self.pin(before),
        }
    }

    /// The key of the dedup record of a client message id.
    #[inline]
    pub fn dedup(&self, sender: &UserId, client_message_id: &ClientMessageId) -> Key {
        Key::new(self.slot, DEDUP, self.id)
            .with(sender.as_bytes())
            .with(&[0])
            .with(client_message_id.as_bytes())
    }

    /// The key of a user's join request.
    pub fn join_request(&self, user: &UserId) -> Key {
        Key::new(self.slot, JOIN_REQUEST, self.id).with(user.as_bytes())
    }

    /// The keys of all join requests, or of those after `after`.
    pub fn join_requests(&self, after: Option<&UserId>) -> KeyRange {
        let prefix = Key::new(self.slot, JOIN_REQUEST, self.id);
        KeyRange {
            from: match after {
                Some(user) => self.join_request(user).successor(),
                None => prefix.clone(),
            },
            to: prefix.after_prefix(),
        }
    }

    /// The key of a user's invitation.
    pub fn invitation(&self, user: &UserId) -> Key {
        Key::new(self.slot, INVITATION, self.id).with(user.as_bytes())
    }

    /// The keys of all invitations, or of those after `after`.
    pub fn invitations(&self, after: Option<&UserId>) -> KeyRange {
        let prefix = Key::new(self.slot, INVITATION, self.id);
        KeyRange {
            from: match after {
                Some(user) => self.invitation(user).successor(),
                None => prefix.clone(),
            },
            to: prefix.after_prefix(),
        }
    }

    /// The key of a user's departure.
    pub fn departure(&self, user: &UserId) -> Key {
        Key::new(self.slot, DEPARTURE, self.id).with(user.as_bytes())
    }

    /// The key of the invite code.
    pub fn invite_code(&self) -> Key {
        Key::new(self.slot, INVITE_CODE, self.id)
    }

    /// The key that marks a message whose expiry starts when it is read.
    pub fn awaiting_reader(&self, seq: Seq) -> Key {
        Key::new(self.slot, AWAITING_READER, self.id).with(&seq.0.to_be_bytes())
    }

    /// The keys of such marks on messages from `first` to `last`.
    pub fn awaiting_readers(&self, first: Seq, last: Seq) -> KeyRange {
        KeyRange {
            from: self.awaiting_reader(first),
            to: self.awaiting_reader(last).successor(),
        }
    }

    /// The timer key that expires a message at this time.
    pub fn expiring(&self, at: TimestampMs, seq: Seq) -> Key {
        timer(self.slot, at, Timer::EXPIRE, self.id).with(&seq.0.to_be_bytes())
    }

    /// The timer key that trims the conversation at this time.
    pub fn trimming(&self, at: TimestampMs) -> Key {
        timer(self.slot, at, Timer::TRIM, self.id)
    }

    /// The key of the support state.
    pub fn support(&self) -> Key {
        Key::new(self.slot, SUPPORT, self.id)
    }

    /// The key of a customer in a team's queue.
    pub fn queued(&self, state: SupportState, since: TimestampMs, customer: &UserId) -> Key {
        Key::new(self.slot, QUEUED, self.id)
            .with(&[state as u8])
            .with(&since.0.max(0).to_be_bytes())
            .with(customer.as_bytes())
    }

    /// The keys of all customers in a state, longest waiting first, or of those after `after`.
    pub fn queue(&self, state: SupportState, after: Option<&(TimestampMs, UserId)>) -> KeyRange {
        let all = Key::new(self.slot, QUEUED, self.id).with(&[state as u8]);
        KeyRange {
            from: match after {
                Some((since, customer)) => self.queued(state, *since, customer).successor(),
                None => all.clone(),
            },
            to: all.after_prefix(),
        }
    }

    /// All reactions to a message.
    pub fn reactions_to(&self, seq: Seq) -> KeyRange {
        let prefix = Key::new(self.slot, REACTION, self.id).with(&seq.0.to_be_bytes());
        KeyRange {
            from: prefix.clone(),
            to: Key::new(self.slot, REACTION, self.id).with(&seq.next().0.to_be_bytes()),
        }
    }

    /// The key of the relation between the two users.
    pub fn relation(&self) -> Key {
        Key::new(self.slot, RELATION, self.id)
    }

    /// The key of the outbox marker.
    #[inline]
    pub fn outbox(&self) -> Key {
        Key::new(self.slot, OUTBOX, self.id)
    }

    /// The key of the webhook marker.
    pub fn webhook(&self) -> Key {
        Key::new(self.slot, WEBHOOK, self.id)
    }
}
