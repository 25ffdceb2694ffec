//! The records of a user: inbox entries, conversation rows, drafts and device cursors.
//!
//! The *inbox* is the ordered list of all that a user's devices must learn. It holds references to
//! timeline entries, not their contents. The entries of one conversation link backward, and each
//! has a running count. So the unread count after a read is a difference, and needs no scan.
//!
//! A *large* group writes its messages to no inbox. They are *timeline only*, and its own shard
//! counts them.

use bytes::{BufMut, BytesMut};
use carillon_codec::{Decode, DecodeError, Encode, Reader, put_bytes};

use crate::ids::{ConversationId, InboxSeq, Seq, TimestampMs, UserId};
use crate::text::Text;
use crate::users::settings::{NotificationLevel, NotificationSetting, UserSettings};

/// A reference to a message in a user's inbox.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct InboxRecord {
    /// The conversation.
    pub conversation: ConversationId,
    /// The position in the conversation.
    pub seq: Seq,
    /// True when the owner of the inbox sent the message.
    pub sender_is_self: bool,
    /// True when the message counts as unread for users other than its sender.
    pub countable: bool,
    /// The previous entry of the same conversation in this inbox; 0: none.
    pub previous: InboxSeq,
    /// The number of countable entries from other users in this conversation and inbox, including
    /// this one.
    pub counted: u64,
    /// For each level of [`SKIP_STRIDES`] that this entry is on: the previous entry on that level.
    /// Otherwise 0.
    #[codec(default)]
    pub skips: Skips,
}

/// The strides of the skip links between the entries of one conversation in an inbox. They find a
/// position among many unread entries in a few steps.
///
/// An entry is *on a level* if its number among the conversation's entries in this inbox is a
/// multiple of that stride. [`ConversationRow::delivered`] counts these numbers.
pub const SKIP_STRIDES: [u64; 2] = [64, 4096];

/// The links on each level of [`SKIP_STRIDES`]; 0: none.
pub type Skips = [InboxSeq; SKIP_STRIDES.len()];

impl InboxRecord {
    /// Whether the entry counted as unread when it arrived.
    pub fn counts(&self) -> bool {
        self.countable && !self.sender_is_self
    }
}

/// An inbox entry of any kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InboxEntry {
    /// A new entry of a conversation.
    Message(InboxRecord),
    /// The user's own state of this conversation has changed.
    ConversationState(ConversationId),
    /// The user has hidden a message.
    Hidden(ConversationId, Seq),
    /// The user's contact record of this user has changed.
    Contact(UserId),
}

/// The first byte of all entries but messages. That of a message contains the flags of its
/// [`InboxRecord`], which are smaller.
///
/// That record has three flags: its two `bool` fields, and one for `skips`. So the byte is at most
/// 7. A fourth `bool`, `Option` or `#[codec(default)]` field would collide with these tags.
mod tag {
    pub const CONVERSATION_STATE: u8 = 8;
    pub const HIDDEN: u8 = 9;
    pub const CONTACT: u8 = 10;
}

impl Encode for InboxEntry {
    fn write(&self, out: &mut BytesMut) {
        match self {
            InboxEntry::Message(record) => record.write(out),
            InboxEntry::ConversationState(conversation) => {
                out.put_u8(tag::CONVERSATION_STATE);
                conversation.write(out);
            }
            InboxEntry::Hidden(conversation, seq) => {
                out.put_u8(tag::HIDDEN);
                conversation.write(out);
                seq.write(out);
            }
            InboxEntry::Contact(contact) => {
                out.put_u8(tag::CONTACT);
                contact.write(out);
            }
        }
    }
}

impl Decode for InboxEntry {
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let first = reader.peek().unwrap_or_default();
        if first < tag::CONVERSATION_STATE {
            return reader.read().map(InboxEntry::Message);
        }
        Ok(match reader.u8()? {
            tag::CONVERSATION_STATE => InboxEntry::ConversationState(reader.read()?),
            tag::HIDDEN => InboxEntry::Hidden(reader.read()?, reader.read()?),
            tag::CONTACT => InboxEntry::Contact(reader.read()?),
            _ => return Err(reader.corrupt("unknown kind of inbox entry")),
        })
    }
}

/// A user's row of a conversation: the data that the conversation list shows.
///
/// `unread` is the number of entries of this conversation in the inbox with `seq > read_seq` that
/// are countable, that other users sent, and that were neither deleted nor hidden. `mentions` is
/// the number of these entries that mention the user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct ConversationRow {
    /// The last entry of the conversation that was delivered to the user.
    pub last_delivered: Seq,
    /// The latest date of all delivered entries. An entry with a known position but a later date is
    /// no repetition: the conversation has lost entries in a recovery, and uses their positions
    /// again.
    pub newest_at: TimestampMs,
    /// The position of the entry `last_delivered` in the inbox.
    pub last_inbox_seq: InboxSeq,
    /// The exact number of unread messages.
    pub unread: u32,
    /// Messages through this one are read.
    pub read_seq: Seq,
    /// When the entry `active_seq` was accepted. Conversation lists are sorted by it.
    pub last_at: TimestampMs,
    /// True once the user got the system message of their departure.
    pub left: bool,
    /// The number of entries of this conversation in the inbox.
    pub delivered: u64,
    /// The number of these entries that are countable and that other users sent.
    pub counted: u64,
    /// For each level of [`SKIP_STRIDES`]: the last entry on that level; 0: none.
    #[codec(default)]
    pub skips: Skips,
    /// The last entry that moved the row up: a message, a contact request, or the user's joining.
    pub active_seq: Seq,
    /// The number of unread messages that mention the user.
    #[codec(default)]
    pub mentions: u32,
    /// The inbox entry of the last change of the user's own state; 0: none.
    #[codec(default)]
    pub changed: InboxSeq,
    /// Messages through this one may be in the timeline only, and are then not counted in this row.
    /// That is so while the group is large ([`ALL_TIMELINE_ONLY`]), or for the time when it was. A
    /// [`crate::keys::LARGE`] key exists exactly when this is not 0.
    #[codec(default)]
    pub timeline_only_through: Seq,
    /// The user's settings for the conversation.
    #[codec(default)]
    pub preferences: ConversationPreferences,
    /// The user has a pending invitation. `left` is then true, because the user is no member.
    pub is_invited: bool,
    /// When the timer of a thread's row runs; 0: none is set.
    #[codec(default)]
    pub expires_at: TimestampMs,
}

/// The value of [`ConversationRow::timeline_only_through`] while the group is large.
pub const ALL_TIMELINE_ONLY: Seq = Seq(u64::MAX);

/// A user's settings for a conversation, the same on all their devices.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct ConversationPreferences {
    /// The conversation is pinned to the top of the list.
    pub pinned: bool,
    /// The conversation is archived until a new message arrives.
    pub archived: bool,
    /// The conversation is marked as unread until it is read.
    pub marked_unread: bool,
    /// The conversation is hidden from the list until a new message arrives.
    pub hidden: bool,
    /// A [`DraftRecord`] exists.
    pub has_draft: bool,
    /// The choice of notifications.
    pub notifications: Option<NotificationSetting>,
    /// Entries through this one are hidden from the user.
    #[codec(default)]
    pub hidden_through: Seq,
    /// The conversation is the thread of a post that mentions the user. It ends with `marked_unread`.
    pub is_root_mentioned: bool,
}

impl ConversationPreferences {
    /// The level that the user has chosen for the conversation, if that applies now.
    pub fn level(&self, now: TimestampMs) -> Option<NotificationLevel> {
        self.notifications?.at(now)
    }
}

impl ConversationRow {
    /// Whether the user is in the conversation, according to the delivered entries.
    #[inline]
    pub fn is_member(&self) -> bool {
        self.last_delivered != Seq(0) && !self.left
    }

    /// The number of unread mentions that clients get. That in the root of a thread counts, too.
    pub fn all_mentions(&self) -> u32 {
        self.mentions + u32::from(self.preferences.is_root_mentioned)
    }

    /// The inbox entry of the last change of the row.
    pub fn version(&self) -> InboxSeq {
        self.last_inbox_seq.max(self.changed)
    }

    /// Moves the row to its place for an entry, and back into the list unless the entry is hidden.
    pub(crate) fn activate(&mut self, seq: Seq, at: TimestampMs) {
        if seq > self.active_seq {
            (self.active_seq, self.last_at) = (seq, at);
            self.preferences.hidden &= seq <= self.preferences.hidden_through;
        }
    }

    /// Which messages notify the user now. `parent` is the user's choice for the parent of a thread,
    /// and `default` the level of this kind of conversation.
    /// A choice for the conversation or its parent wins. Otherwise the user's setting for all
    /// conversations can only lower the default.
    pub fn notification_level(
        &self,
        parent: Option<NotificationSetting>,
        settings: &UserSettings,
        default: NotificationLevel,
        now: TimestampMs,
    ) -> NotificationLevel {
        let limit = settings.notifications.and_then(|setting| setting.at(now));
        let inherited = limit.map_or(default, |limit| limit.min(default));
        let chosen = self.preferences.level(now).or_else(|| parent?.at(now));
        chosen.unwrap_or(inherited)
    }

    /// The level of this kind of conversation. In a channel, all messages notify at any size.
    pub(crate) fn default_level(&self, notifies_all: bool) -> NotificationLevel {
        if self.is_large() && !notifies_all {
            NotificationLevel::Mentions
        } else {
            NotificationLevel::All
        }
    }

    /// Whether the group is large.
    pub fn is_large(&self) -> bool {
        self.timeline_only_through == ALL_TIMELINE_ONLY
    }

    /// Whether the user's conversation list shows the row.
    pub fn is_listed(&self) -> bool {
        !self.left && !self.preferences.hidden
    }
}

/// The maximum length of a draft's text, in bytes.
pub const DRAFT_BYTES_MAX: usize = 4_096;

/// An unsent message; empty by default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct Draft {
    /// The text.
    pub text: Text<DRAFT_BYTES_MAX>,
    /// The message that the draft replies to; 0: none.
    pub reply_to: Seq,
}

/// A draft in a conversation.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct DraftRecord {
    /// When it was last changed.
    pub at: TimestampMs,
    /// The draft.
    pub draft: Draft,
}

/// The number of positions that one [`SeqBlock`] covers.
pub const SEQ_BLOCK: u64 = 1_024;
const SEQ_BLOCK_BYTES: usize = SEQ_BLOCK as usize / 8;

/// A bitmap of [`SEQ_BLOCK`] consecutive positions in a conversation, which stores a long list of
/// messages compactly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeqBlock([u8; SEQ_BLOCK_BYTES]);

impl Default for SeqBlock {
    fn default() -> Self {
        SeqBlock([0; SEQ_BLOCK_BYTES])
    }
}

impl SeqBlock {
    /// The number of the block that covers a position.
    pub fn of(seq: Seq) -> u64 {
        seq.0 / SEQ_BLOCK
    }

    fn bit_position(seq: Seq) -> (usize, u8) {
        let bit = (seq.0 % SEQ_BLOCK) as usize;
        (bit / 8, 1 << (bit % 8))
    }

    /// Whether the block contains the message.
    pub fn contains(&self, seq: Seq) -> bool {
        let (byte, bit) = SeqBlock::bit_position(seq);
        self.0[byte] & bit != 0
    }

    /// Whether the block contains all its positions.
    pub(crate) fn is_full(&self) -> bool {
        self.0 == [u8::MAX; SEQ_BLOCK_BYTES]
    }

    /// Adds a message; false when it was already in the block.
    pub(crate) fn add(&mut self, seq: Seq) -> bool {
        let is_new = !self.contains(seq);
        let (byte, bit) = SeqBlock::bit_position(seq);
        self.0[byte] |= bit;
        is_new
    }

    /// Removes a message; false when it was not in the block.
    pub(crate) fn remove(&mut self, seq: Seq) -> bool {
        let was_there = self.contains(seq);
        let (byte, bit) = SeqBlock::bit_position(seq);
        self.0[byte] &= !bit;
        was_there
    }

    /// Adds all messages of another block with the same number.
    pub(crate) fn unite(&mut self, other: &SeqBlock) {
        self.0.iter_mut().zip(&other.0).for_each(|(a, b)| *a |= b);
    }

    /// Keeps only the messages that are also in another block with the same number.
    pub(crate) fn intersect(&mut self, other: &SeqBlock) {
        self.0.iter_mut().zip(&other.0).for_each(|(a, b)| *a &= b);
    }

    /// Removes all messages of another block with the same number.
    pub(crate) fn subtract(&mut self, other: &SeqBlock) {
        self.0.iter_mut().zip(&other.0).for_each(|(a, b)| *a &= !b);
    }

    /// The number of messages from `first` on. Only its place within a block counts, so `Seq(0)`
    /// counts all messages of any block.
    pub(crate) fn count_from(&self, first: Seq) -> u32 {
        let bit = (first.0 % SEQ_BLOCK) as usize;
        let later = &self.0[bit / 8 + 1..];
        let here = (self.0[bit / 8] >> (bit % 8)).count_ones();
        here + later.iter().map(|byte| byte.count_ones()).sum::<u32>()
    }

    /// All messages of the block, which has this number, in order.
    pub(crate) fn seqs(&self, number: u64) -> Vec<Seq> {
        let begin = number * SEQ_BLOCK;
        let seqs = (begin..begin + SEQ_BLOCK).map(Seq);
        seqs.filter(|seq| self.contains(*seq)).collect()
    }

    /// The first message from `from` on in the block, which has this number.
    pub(crate) fn first_from(&self, number: u64, from: Seq) -> Option<Seq> {
        let begin = number * SEQ_BLOCK;
        let seqs = begin.max(from.0)..begin + SEQ_BLOCK;
        seqs.map(Seq).find(|seq| self.contains(*seq))
    }
}

impl Encode for SeqBlock {
    fn write(&self, out: &mut BytesMut) {
        // Zeros at the end are not stored.
        let used = self.0.iter().rposition(|byte| *byte != 0);
        put_bytes(out, &self.0[..used.map_or(0, |last| last + 1)]);
    }
}

impl Decode for SeqBlock {
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let bytes = reader.slice()?;
        let mut block = SeqBlock::default();
        match block.0.get_mut(..bytes.len()) {
            Some(used) => used.copy_from_slice(bytes),
            None => return Err(reader.corrupt("the message block is too long")),
        }
        Ok(block)
    }
}

/// What each delivery must know of a user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct InboxHead {
    /// The last entry when this record was written. It equals `expired_through` exactly if the inbox
    /// is empty.
    pub last: InboxSeq,
    /// Entries through this one are deleted.
    pub expired_through: InboxSeq,
    /// Entries through this one have an expiry timer, or have expired.
    pub timed_through: InboxSeq,
    /// When all entries may expire; none: never.
    pub expires_at: Option<TimestampMs>,
    /// The user has [`crate::records::PushDevices`]. This saves the deliveries to other users a look-up.
    pub has_push_targets: bool,
    /// No entry follows `last`: from cluster version 2 on, each entry writes this record. Otherwise
    /// later entries may be in the same *page*, the value that stores consecutive entries.
    pub is_last_exact: bool,
}

/// The cursor of a device: its position in the user's inbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct CursorRecord {
    /// The last entry that the device has acknowledged.
    pub inbox_seq: InboxSeq,
}
