//! All keys of the state: `slot (u16, big-endian) ‖ kind (u8) ‖ id ‖ 0x00 ‖ …`.
//!
//! Ids contain no zero byte, so the zero ends them, and the keys of one id form one contiguous
//! range. Numbers are big-endian, so keys sort in numeric order. The numbers of the
//! kinds are on disk and never change.

mod conversations;
mod dead_letters;
mod parsers;
mod slots;
mod users;

use std::fmt;
use std::ops::Deref;

pub use self::conversations::{ConversationKeys, EntryClass};
pub use self::dead_letters::{dead_letter, dead_letters_of_slot, parse_dead_letter};
pub(crate) use self::parsers::{conversation, parse_consent_record};
pub use self::parsers::{
    parse_awaiting_reader, parse_block, parse_blocker, parse_contact, parse_device, parse_draft,
    parse_head, parse_inbox, parse_invitation, parse_join_request, parse_large, parse_member,
    parse_message, parse_message_position, parse_outbox, parse_pin, parse_queued, parse_revision,
    parse_row, parse_scheduled, parse_timeline_only, parse_timer, parse_user, parse_webhook,
};
pub(crate) use self::slots::consent_records_of_slot;
pub use self::slots::{
    heads_of_slot, offloaded_of_slot, outbox_of_slot, timers_of_slot, users_of_slot,
    webhooks_of_slot,
};
pub use self::users::{BlockKind, UserKeys};
use crate::annotations::REACTION_BYTES_MAX;
use crate::ids::{CONVERSATION_ID_BYTES_MAX, Slot, TimestampMs, USER_ID_BYTES_MAX};

/// The info of a conversation: [`crate::records::ConversationInfo`].
pub const CONVERSATION_INFO: u8 = 1;
/// The head of a conversation: [`crate::records::ConversationHead`].
pub const CONVERSATION_HEAD: u8 = 2;
/// `conversation ‖ 0 ‖ user`: [`crate::records::MemberRecord`].
pub const MEMBER: u8 = 3;
/// `conversation ‖ 0 ‖ seq`: [`crate::records::MessageRecord`].
pub const MESSAGE: u8 = 4;
/// `conversation ‖ 0 ‖ sender ‖ 0 ‖ client_message_id`: [`crate::records::DedupRecord`].
pub const DEDUP: u8 = 5;
/// Exists while entries wait for delivery: [`crate::records::OutboxRecord`].
pub const OUTBOX: u8 = 6;
/// `conversation ‖ 0 ‖ seq ‖ edit (u32)`: [`crate::records::EditRecord`].
pub const EDIT_RECORD: u8 = 7;
/// `conversation ‖ 0 ‖ user`: [`crate::records::ReaderRecord`].
pub const READER: u8 = 8;
/// `conversation ‖ 0 ‖ user ‖ 0 ‖ block`: the messages that a reader has hidden,
/// [`crate::records::SeqBlock`].
pub const HIDDEN: u8 = 9;
/// `conversation ‖ 0 ‖ seq ‖ reaction ‖ 0 ‖ user`: [`crate::records::AnnotationRecord`]. With an
/// empty reaction: [`crate::records::OwnReactions`].
pub const REACTION: u8 = 10;
/// `conversation ‖ 0 ‖ seq`: [`crate::records::AnnotationRecord`].
pub const PIN: u8 = 11;
/// `conversation ‖ 0 ‖ block`: the messages that are in no inbox, because the group was large when
/// they were sent, [`crate::records::SeqBlock`].
pub const TIMELINE_ONLY: u8 = 12;
/// `conversation ‖ 0 ‖ user ‖ 0 ‖ block`: the [`TIMELINE_ONLY`] messages that the user sent.
pub const TIMELINE_ONLY_SENT: u8 = 13;
/// `conversation ‖ 0 ‖ user ‖ 0 ‖ block`: the [`TIMELINE_ONLY`] messages that mention the user, or
/// all members if the user is empty.
pub const TIMELINE_ONLY_MENTIONS: u8 = 14;
/// The relation between the users of a direct conversation: [`crate::records::Relation`].
pub const RELATION: u8 = 15;
/// The end of a user's inbox. Only cached ([`crate::View::cache_value`]), never stored.
pub const INBOX_HEAD: u8 = 16;
/// `user ‖ 0 ‖ inbox_seq`: [`crate::records::InboxEntry`].
pub const INBOX: u8 = 17;
/// `user ‖ 0 ‖ conversation`: [`crate::records::ConversationRow`].
pub const CONVERSATION_ROW: u8 = 18;
/// `user ‖ 0 ‖ device`: [`crate::records::CursorRecord`].
pub const CURSOR: u8 = 19;
/// `user ‖ 0 ‖ conversation ‖ 0 ‖ block`: the messages that were deleted or hidden after they had
/// been counted as unread, [`crate::records::SeqBlock`].
pub const DISCOUNTED: u8 = 20;
/// `user ‖ 0 ‖ conversation ‖ 0 ‖ block`: the unread messages that mention the user,
/// [`crate::records::SeqBlock`].
pub const MENTIONED: u8 = 21;
/// `user ‖ 0 ‖ conversation`: [`crate::records::DraftRecord`].
pub const DRAFT: u8 = 22;
/// `user ‖ 0 ‖ conversation`, without a value: the conversation has messages that are in the
/// timeline only.
pub const LARGE: u8 = 23;
/// `user ‖ 0 ‖ other user`: [`crate::records::ContactRecord`].
pub const CONTACT: u8 = 24;
/// `user ‖ 0 ‖ device`: [`crate::records::DeviceRecord`].
pub const DEVICE: u8 = 25;
/// Exists while a conversation has unsent webhook events: [`crate::records::WebhookRecord`].
pub const WEBHOOK: u8 = 26;
/// The same for events of a user's inbox.
pub const WEBHOOK_INBOX: u8 = 27;
/// The profile and account of a user: [`crate::records::UserRecord`].
pub const USER: u8 = 28;
/// `conversation ‖ 0 ‖ user`: [`crate::records::JoinRecord`].
pub const JOIN_REQUEST: u8 = 29;
/// `conversation ‖ 0 ‖ seq`, without a value: the expiry of the message starts when it is read.
pub const AWAITING_READER: u8 = 30;
/// `user ‖ 0 ‖ client_message_id`: [`crate::records::ScheduledRecord`].
pub const SCHEDULED: u8 = 31;
/// `time (u64, milliseconds) ‖ kind of timer (u8) ‖ its id`, mostly without a value:
/// [`crate::timers::Timer`].
pub const TIMER: u8 = 32;

/// The state of a support conversation: [`crate::records::SupportRecord`].
pub const SUPPORT: u8 = 33;
/// `team ‖ 0 ‖ state (u8) ‖ since (u64, milliseconds) ‖ customer`, without a value: an entry of the
/// team's queue.
pub const QUEUED: u8 = 34;

/// The position through which a user's inbox has expired: [`crate::records::ExpiredRecord`].
pub const EXPIRED: u8 = 35;
/// `user ‖ 0 ‖ conversation ‖ 0 ‖ block`: the messages that were unread when their inbox entries
/// expired, [`crate::records::SeqBlock`].
pub const EXPIRED_UNREAD: u8 = 36;
/// `time (u64, milliseconds) ‖ kind of timeline (u8) ‖ its id ‖ 0 ‖ seq`: a dead letter,
/// [`crate::records::DeadLetterRecord`].
pub const DEAD_LETTER: u8 = 37;

/// `conversation ‖ 0 ‖ last seq`: a range of messages in the cold tier,
/// [`crate::records::OffloadedRangeRecord`].
pub const OFFLOADED: u8 = 38;
/// `conversation ‖ 0 ‖ seq`: [`crate::records::MessageAnnotations`].
pub const ANNOTATIONS: u8 = 39;
/// `conversation ‖ 0 ‖ revision`: [`crate::records::RevisionRecord`].
pub const REVISION: u8 = 40;
/// `conversation ‖ 0 ‖ class (u8) ‖ block`: the entries of an [`EntryClass`],
/// [`crate::records::SeqBlock`].
pub const ENTRY_CLASS: u8 = 41;
/// The settings of a user: [`crate::user_settings::UserSettings`].
pub const USER_SETTINGS: u8 = 42;
/// `conversation ‖ 0 ‖ user`: [`crate::records::InvitationRecord`].
pub const INVITATION: u8 = 43;
/// `conversation ‖ 0 ‖ user`: [`crate::records::DepartureRecord`].
pub const DEPARTURE: u8 = 44;
/// The invite code of a group, as text.
pub const INVITE_CODE: u8 = 45;
/// A user's budget of new contacts: [`crate::records::BudgetRecord`].
pub const BUDGET: u8 = 46;
/// `user ‖ 0 ‖ other user`: [`crate::records::ContactedRecord`].
pub const CONTACTED: u8 = 47;
/// `user ‖ 0 ‖ other user`: [`crate::records::BlockerRecord`].
pub const BLOCKER: u8 = 48;
/// The users whom a user blocks: [`crate::records::BlockedUsers`].
pub const BLOCKED: u8 = 49;
/// A user's budget of uploads: [`crate::records::UploadBudgetRecord`].
pub const UPLOAD_BUDGET: u8 = 50;

/// The maximum length of a key, in bytes: that of a reaction.
pub const KEY_BYTES_MAX: usize =
    2 + 1 + CONVERSATION_ID_BYTES_MAX + 1 + 8 + REACTION_BYTES_MAX + 1 + USER_ID_BYTES_MAX;

/// The offset of the id in a key, in bytes.
const ID_AT: usize = 3;

/// The maximum length of a key that needs no allocation, in bytes: the dedup record of a direct
/// conversation needs it when all ids are UUIDs. Only keys with several longer ids are longer. Room
/// for the longest key would make each key slower, because the room is zeroed and copied.
const INLINE_BYTES_MAX: usize = 158;
const _: () = assert!(size_of::<Key>() == 160);

/// A key.
#[derive(Clone)]
pub struct Key(KeyBytes);

#[derive(Clone)]
enum KeyBytes {
    Inline {
        length: u8,
        bytes: [u8; INLINE_BYTES_MAX],
    },
    Allocated(Vec<u8>),
}

impl Key {
    #[inline]
    fn new(slot: Slot, kind: u8, id: &[u8]) -> Key {
        let mut key = Key::bare(slot, kind);
        key.push(id);
        key.push(&[0]);
        key
    }

    #[inline]
    fn bare(slot: Slot, kind: u8) -> Key {
        let mut bytes = [0; INLINE_BYTES_MAX];
        bytes[..2].copy_from_slice(&slot.0.to_be_bytes());
        bytes[2] = kind;
        Key(KeyBytes::Inline {
            length: ID_AT as u8,
            bytes,
        })
    }

    #[inline]
    fn push(&mut self, part: &[u8]) {
        match &mut self.0 {
            KeyBytes::Inline { length, bytes } => {
                let start = usize::from(*length);
                let end = start + part.len();
                if end <= INLINE_BYTES_MAX {
                    bytes[start..end].copy_from_slice(part);
                    *length = end as u8;
                } else {
                    self.0 = allocated(&bytes[..start], part);
                }
            }
            KeyBytes::Allocated(bytes) => bytes.extend_from_slice(part),
        }
    }

    #[inline]
    fn with(mut self, part: &[u8]) -> Key {
        self.push(part);
        self
    }

    /// The smallest key after all keys that begin with this one.
    fn after_prefix(mut self) -> Key {
        let bytes = match &mut self.0 {
            KeyBytes::Inline { length, bytes } => &mut bytes[..usize::from(*length)],
            KeyBytes::Allocated(bytes) => &mut bytes[..],
        };
        let last = bytes.len() - 1;
        bytes[last] += 1;
        self
    }

    /// The smallest key after this one.
    fn successor(self) -> Key {
        self.with(&[0])
    }
}

impl Deref for Key {
    type Target = [u8];
    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            KeyBytes::Inline { length, bytes } => &bytes[..usize::from(*length)],
            KeyBytes::Allocated(bytes) => bytes,
        }
    }
}

/// Joins the two parts of a key that is too long for [`KeyBytes::Inline`].
#[cold]
fn allocated(start: &[u8], rest: &[u8]) -> KeyBytes {
    let mut bytes = Vec::with_capacity(KEY_BYTES_MAX + 1);
    bytes.extend_from_slice(start);
    bytes.extend_from_slice(rest);
    KeyBytes::Allocated(bytes)
}

impl AsRef<[u8]> for Key {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.escape_ascii())
    }
}

/// The keys `[from, to)`.
pub struct KeyRange {
    /// The first key (inclusive).
    pub from: Key,
    /// The end (exclusive).
    pub to: Key,
}

fn timer(slot: Slot, at: TimestampMs, what: u8, id: &[u8]) -> Key {
    Key::bare(slot, TIMER)
        .with(&at.0.max(0).to_be_bytes())
        .with(&[what])
        .with(id)
        .with(&[0])
}

/// The kind of a key; none if the key is too short.
#[inline]
pub fn kind_of(key: &[u8]) -> Option<u8> {
    key.get(2).copied()
}

/// The slot of a key; none if the key is too short.
#[inline]
pub fn slot_of(key: &[u8]) -> Option<Slot> {
    let bytes = key.get(..2)?;
    Some(Slot(u16::from_be_bytes([bytes[0], bytes[1]])))
}

#[cfg(test)]
mod tests;
