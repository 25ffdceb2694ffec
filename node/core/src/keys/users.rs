//! The keys of a user.

use super::{
    BLOCKED, BLOCKER, BUDGET, CONTACT, CONTACTED, CONVERSATION_ROW, CURSOR, DEVICE, DISCOUNTED,
    DRAFT, EXPIRED, EXPIRED_UNREAD, INBOX, INBOX_HEAD, Key, KeyRange, LARGE, MENTIONED, SCHEDULED,
    UPLOAD_BUDGET, USER, USER_SETTINGS, WEBHOOK_INBOX, timer,
};
use crate::ids::{ClientMessageId, ConversationId, DeviceId, InboxSeq, Slot, TimestampMs, UserId};
use crate::timers::Timer;

/// The kinds of message blocks that belong to a user and a conversation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockKind {
    /// The messages of [`DISCOUNTED`].
    Discounted = DISCOUNTED as isize,
    /// The messages of [`MENTIONED`].
    Mentioned = MENTIONED as isize,
    /// The messages of [`EXPIRED_UNREAD`].
    ExpiredUnread = EXPIRED_UNREAD as isize,
}

/// The keys of one user. Hashes the id only once.
pub struct UserKeys<'a> {
    slot: Slot,
    id: &'a [u8],
}

impl<'a> UserKeys<'a> {
    /// The keys of `user`.
    #[inline]
    pub fn new(user: &'a UserId) -> Self {
        UserKeys {
            slot: user.slot(),
            id: user.as_bytes(),
        }
    }

    /// The cache key of the end of the inbox.
    #[inline]
    pub fn inbox_head(&self) -> Key {
        Key::new(self.slot, INBOX_HEAD, self.id)
    }

    /// The key of an inbox entry.
    #[inline]
    pub fn inbox(&self, seq: InboxSeq) -> Key {
        Key::new(self.slot, INBOX, self.id).with(&seq.0.to_be_bytes())
    }

    /// The keys of the inbox entries after `after`.
    pub fn inbox_after(&self, after: InboxSeq) -> KeyRange {
        KeyRange {
            from: self.inbox(after).successor(),
            to: Key::new(self.slot, INBOX, self.id).after_prefix(),
        }
    }

    /// The keys of the inbox entries from `first` to before `end`.
    pub fn inbox_between(&self, first: InboxSeq, end: InboxSeq) -> KeyRange {
        KeyRange {
            from: self.inbox(first),
            to: self.inbox(end.max(first)),
        }
    }

    /// The keys of all inbox entries.
    pub fn inbox_all(&self) -> KeyRange {
        let prefix = Key::new(self.slot, INBOX, self.id);
        KeyRange {
            from: prefix.clone(),
            to: prefix.after_prefix(),
        }
    }

    /// The key of the position through which the inbox has expired.
    pub fn expired(&self) -> Key {
        Key::new(self.slot, EXPIRED, self.id)
    }

    /// The timer key that expires the inbox entries before `before` at this time.
    pub fn expiring(&self, at: TimestampMs, before: InboxSeq) -> Key {
        timer(self.slot, at, Timer::EXPIRE_INBOX, self.id).with(&before.0.to_be_bytes())
    }

    /// The key of a conversation row.
    #[inline]
    pub fn row(&self, conversation: &ConversationId) -> Key {
        Key::new(self.slot, CONVERSATION_ROW, self.id).with(conversation.as_bytes())
    }

    /// The keys of all conversation rows.
    pub fn rows(&self) -> KeyRange {
        let prefix = Key::new(self.slot, CONVERSATION_ROW, self.id);
        KeyRange {
            from: prefix.clone(),
            to: prefix.after_prefix(),
        }
    }

    /// The key that marks a conversation with messages in the timeline only.
    pub fn large(&self, conversation: &ConversationId) -> Key {
        Key::new(self.slot, LARGE, self.id).with(conversation.as_bytes())
    }

    /// The keys of all such marks.
    pub fn large_all(&self) -> KeyRange {
        let prefix = Key::new(self.slot, LARGE, self.id);
        KeyRange {
            from: prefix.clone(),
            to: prefix.after_prefix(),
        }
    }

    /// The key of a draft.
    pub fn draft(&self, conversation: &ConversationId) -> Key {
        Key::new(self.slot, DRAFT, self.id).with(conversation.as_bytes())
    }

    /// The keys of all drafts.
    pub fn drafts(&self) -> KeyRange {
        let prefix = Key::new(self.slot, DRAFT, self.id);
        KeyRange {
            from: prefix.clone(),
            to: prefix.after_prefix(),
        }
    }

    /// The key of a message block of this kind.
    pub fn block(&self, kind: BlockKind, conversation: &ConversationId, block: u64) -> Key {
        self.blocks_of(kind, conversation)
            .with(&block.to_be_bytes())
    }

    /// The keys of the message blocks of this kind, starting with the block `from`.
    pub fn blocks(&self, kind: BlockKind, conversation: &ConversationId, from: u64) -> KeyRange {
        KeyRange {
            from: self.block(kind, conversation, from),
            to: self.blocks_of(kind, conversation).after_prefix(),
        }
    }

    fn blocks_of(&self, kind: BlockKind, conversation: &ConversationId) -> Key {
        Key::new(self.slot, kind as u8, self.id)
            .with(conversation.as_bytes())
            .with(&[0])
    }

    /// The key of a contact record.
    pub fn contact(&self, other: &UserId) -> Key {
        Key::new(self.slot, CONTACT, self.id).with(other.as_bytes())
    }

    /// The keys of all contact records, or of those after `after`.
    pub fn contacts(&self, after: Option<&UserId>) -> KeyRange {
        let prefix = Key::new(self.slot, CONTACT, self.id);
        KeyRange {
            from: match after {
                Some(other) => self.contact(other).successor(),
                None => prefix.clone(),
            },
            to: prefix.after_prefix(),
        }
    }

    /// The key of the budget of new contacts.
    pub fn budget(&self) -> Key {
        Key::new(self.slot, BUDGET, self.id)
    }

    /// The key of the budget of uploads.
    pub fn upload_budget(&self) -> Key {
        Key::new(self.slot, UPLOAD_BUDGET, self.id)
    }

    /// The key that marks another user on whom the user has spent budget.
    pub fn contacted(&self, other: &UserId) -> Key {
        Key::new(self.slot, CONTACTED, self.id).with(other.as_bytes())
    }

    /// The keys of all such marks.
    pub fn contacted_all(&self) -> KeyRange {
        let prefix = Key::new(self.slot, CONTACTED, self.id);
        KeyRange {
            from: prefix.clone(),
            to: prefix.after_prefix(),
        }
    }

    /// The key that says whether another user blocks the user.
    pub fn blocker(&self, other: &UserId) -> Key {
        Key::new(self.slot, BLOCKER, self.id).with(other.as_bytes())
    }

    /// All such keys.
    pub fn blockers(&self) -> KeyRange {
        let prefix = Key::new(self.slot, BLOCKER, self.id);
        KeyRange {
            from: prefix.clone(),
            to: prefix.after_prefix(),
        }
    }

    /// The key of the users whom the user blocks.
    pub fn blocked(&self) -> Key {
        Key::new(self.slot, BLOCKED, self.id)
    }

    /// The key of the user record.
    pub fn user(&self) -> Key {
        Key::new(self.slot, USER, self.id)
    }

    /// The key of the settings.
    pub fn settings(&self) -> Key {
        Key::new(self.slot, USER_SETTINGS, self.id)
    }

    /// The key of a scheduled message.
    pub fn scheduled(&self, id: &ClientMessageId) -> Key {
        Key::new(self.slot, SCHEDULED, self.id).with(id.as_bytes())
    }

    /// The keys of all scheduled messages, or of those after `after`.
    pub fn scheduled_all(&self, after: Option<&ClientMessageId>) -> KeyRange {
        let prefix = Key::new(self.slot, SCHEDULED, self.id);
        KeyRange {
            from: match after {
                Some(id) => self.scheduled(id).successor(),
                None => prefix.clone(),
            },
            to: prefix.after_prefix(),
        }
    }

    /// The timer key that sends a scheduled message at this time.
    pub fn sending(&self, at: TimestampMs, id: &ClientMessageId) -> Key {
        timer(self.slot, at, Timer::SEND, self.id).with(id.as_bytes())
    }

    /// The key of a device.
    pub fn device(&self, device: &DeviceId) -> Key {
        Key::new(self.slot, DEVICE, self.id).with(device.as_bytes())
    }

    /// The keys of all devices.
    pub fn devices(&self) -> KeyRange {
        let prefix = Key::new(self.slot, DEVICE, self.id);
        KeyRange {
            from: prefix.clone(),
            to: prefix.after_prefix(),
        }
    }

    /// The key of a device's cursor.
    pub fn cursor(&self, device: &DeviceId) -> Key {
        Key::new(self.slot, CURSOR, self.id).with(device.as_bytes())
    }

    /// The keys of all cursors.
    pub fn cursors(&self) -> KeyRange {
        let prefix = Key::new(self.slot, CURSOR, self.id);
        KeyRange {
            from: prefix.clone(),
            to: prefix.after_prefix(),
        }
    }

    /// The key of the inbox's webhook marker.
    pub fn webhook(&self) -> Key {
        Key::new(self.slot, WEBHOOK_INBOX, self.id)
    }
}
