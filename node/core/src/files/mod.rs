//! Uploaded files, and what keeps them.
//!
//! A file has a record in the slot of its id, with one *reference* for each *holder*: a
//! conversation or a user. The holder's slot lists its *uses* of the file, such as messages.
//!
//! 1. A node adds the reference ([`FileChange::Refer`]) before it stores the use. So a crash leaves
//!    only a reference too many, which its first check finds.
//! 2. The command that stores a holder's first use, or removes its last, sets a timer. That timer
//!    asks for a check of the reference ([`FileChange::Recheck`]).
//! 3. The file's leader asks the holder's shard, and stores the answer ([`FileChange::Checked`]). A
//!    reference without a use is *released*. A second check, after a delay, removes it.
//! 4. Clients can read the file while some reference is not released. It is deleted with its last
//!    reference.
//!
//! Steps 2 and 3 carry no state between the shards, so they may repeat in any order. Each step that
//! precedes a use voids the running check of its reference. Otherwise an answer from before the use
//! could release a reference that is needed.
//!
//! A *rewind*, a recovery of a shard with data loss, can lose references or uses. Each of them then
//! gets a [`FileChange::Recheck`]. Until that is complete, the leaders postpone the deletion of
//! files without a reference.
//!
//! For example, Ann sends one photo to two groups, so it has two references. She deletes both
//! messages. The checks then find no use, and the photo is deleted.
//!
//! # Files
//! - `records.rs`: a file and its references.
//! - `commands.rs`: the command that carries each [`FileChange`].
//! - `apply/`: `lifecycle` runs in the file's shard, and `uses` in the holder's.
//! - `read.rs`: who may download a file, and what keeps it.
//! - `contents.rs`: finds the files that a message names.

pub(crate) mod apply;
pub(crate) mod commands;
mod contents;
pub(crate) mod read;
pub(crate) mod records;

use std::fmt;

use carillon_codec::{Decode, Encode};

pub use self::contents::{NamedFile, may_name_files, named_files};
use crate::ids::{ClientMessageId, ConversationId, MessageId, Seq, Slot, TimestampMs, UserId};
use crate::text::Text;

/// The prefix of a file's address.
const SCHEME: &str = "media:";
const ID_DIGITS: usize = 32;
/// The number of these digits that a log shows. The others are 88 random bits.
const LOGGED_ID_DIGITS: usize = 10;

/// The maximum number of files that one content holds. Gateways reject a content with more.
pub const CONTENT_FILES_MAX: usize = 100;
/// The time from a new reference to its first check, in milliseconds. It exceeds the longest call,
/// so the call that has added the reference has stored its use by then, or has failed.
pub const FIRST_CHECK_MS: u64 = 2 * 60 * 1000;
/// How long the record of a deleted file stays, in milliseconds. Its object is then deleted again,
/// because a copy that was running may have written it.
pub const SECOND_PURGE_MS: u64 = 60 * 60 * 1000;

/// The name under which a file is downloaded; empty if no message has named it.
pub type FileName = Text<256>;

/// The id of an uploaded file: 128 random bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Encode)]
pub struct MediaId(pub u128);

impl MediaId {
    /// Parses the address of a file. Returns `None` for any other URL.
    pub fn parse(url: &str) -> Option<Self> {
        let digits = url.strip_prefix(SCHEME)?;
        // Only this spelling is valid, so each file has one address. `from_str_radix` accepts more.
        let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        let is_id = digits.len() == ID_DIGITS && digits.bytes().all(is_digit);
        let id = is_id.then(|| u128::from_str_radix(digits, 16));
        id?.ok().map(Self)
    }

    /// Shortens the ids in the addresses and object paths of a text, for a log. With a whole id, the
    /// log's readers could ask for the file.
    pub fn redact(text: &str) -> String {
        let mut redacted = String::with_capacity(text.len());
        for part in text.split_inclusive([':', '/']) {
            let is_id = part.bytes().take_while(u8::is_ascii_hexdigit).count() == ID_DIGITS;
            if is_id && (redacted.ends_with(SCHEME) || redacted.ends_with('/')) {
                redacted.extend([&part[..LOGGED_ID_DIGITS], "…", &part[ID_DIGITS..]]);
            } else {
                redacted.push_str(part);
            }
        }
        redacted
    }

    /// The slot of the file's record, which is that of its address.
    pub fn slot(&self) -> Slot {
        Slot::of(self.to_string().as_bytes())
    }
}

/// Formats the address of the file.
impl fmt::Display for MediaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{:032x}", self.0)
    }
}

/// The owner of records that refer to files.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Decode, Encode)]
pub enum Holder {
    /// A conversation, with its messages, their copies in reports, and its avatar.
    #[codec(tag = Holder::CONVERSATION)]
    Conversation(ConversationId),
    /// A user, with their scheduled messages and their avatar.
    #[codec(tag = Holder::USER)]
    User(UserId),
}

impl Holder {
    pub(crate) const CONVERSATION: u8 = 1;
    pub(crate) const USER: u8 = 2;

    /// The slot of the holder's uses.
    pub fn slot(&self) -> Slot {
        match self {
            Holder::Conversation(conversation) => conversation.slot(),
            Holder::User(user) => user.slot(),
        }
    }
}

/// A record of a holder that refers to a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileUse {
    /// The avatar.
    Avatar,
    /// A message, or one of its former contents.
    Message(Seq),
    /// A scheduled message.
    Scheduled(ClientMessageId),
    /// The copy of a message in the report with this number; with seq 0, that of the profile.
    Report(MessageId, Seq),
    /// A scheduled message that was rejected. It keeps the file for a retry, but gives no access.
    Rejected(ClientMessageId),
}

impl FileUse {
    /// The use whose key sorts first.
    pub(crate) const FIRST: FileUse = FileUse::Avatar;
    pub(crate) const AVATAR: u8 = 1;
    pub(crate) const MESSAGE: u8 = 2;
    pub(crate) const SCHEDULED: u8 = 3;
    pub(crate) const REPORT: u8 = 4;
    pub(crate) const REJECTED: u8 = 5;
}

/// Who may see the uses of a holder. It only decides which holders a download asks first.
/// The variants go from the widest audience to the narrowest, and an index sorts by this order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub enum Audience {
    /// Nearly all users: a room, a broadcast, or the avatar of a user.
    #[codec(tag = 1)]
    Everyone,
    /// Also users whose lists lack the holder: posts, support, or the avatar of a group.
    #[codec(tag = 2)]
    Outsiders,
    /// No check has found a use yet. The send may have been rejected.
    #[default]
    #[codec(tag = 3)]
    Unknown,
    /// At most the holder's members.
    #[codec(tag = 4)]
    Members,
}

/// The description of a file.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct FileInfo {
    /// The user who has created the upload.
    pub uploader: UserId,
    /// The name.
    pub name: FileName,
    /// The MIME type with which the file is served.
    pub mime_type: String,
}

/// A planned check of a reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ReferenceCheck {
    /// The time of its timer.
    pub at: TimestampMs,
    /// Its id. An answer counts only for the check that has asked for it. It names no message: the
    /// clock of message ids only provides a number that is unique in the cluster.
    pub id: MessageId,
}

/// A timer about files.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Decode, Encode)]
pub enum FileTimer {
    /// Tells a file that a holder has got its first use, or lost its last. The id keeps two such
    /// changes apart.
    #[codec(tag = FileTimer::REPORT_USE)]
    ReportUse(MessageId, MediaId, Holder),
    /// Removes further uses of a deleted group.
    #[codec(tag = FileTimer::RELEASE_ALL)]
    ReleaseAll(ConversationId),
    /// Runs the [`ReferenceCheck`] with this id.
    #[codec(tag = FileTimer::CHECK_REFERENCE)]
    CheckReference(MessageId, MediaId, Holder),
    /// Deletes a file that has no reference, and the object of a deleted file.
    #[codec(tag = FileTimer::DELETE)]
    Delete(MediaId),
}

impl FileTimer {
    pub(crate) const REPORT_USE: u8 = 1;
    pub(crate) const RELEASE_ALL: u8 = 2;
    pub(crate) const CHECK_REFERENCE: u8 = 3;
    pub(crate) const DELETE: u8 = 4;

    /// The slot of the timer.
    pub fn slot(&self) -> Slot {
        match self {
            FileTimer::ReportUse(_, _, holder) => holder.slot(),
            FileTimer::ReleaseAll(conversation) => conversation.slot(),
            FileTimer::CheckReference(_, file, _) | FileTimer::Delete(file) => file.slot(),
        }
    }
}

/// A change of a file's record. Each can be repeated, and only [`FileChange::Refer`] is ever
/// rejected.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum FileChange {
    /// Creates the record, before the client gets the URL for the upload.
    #[codec(tag = 1)]
    Create {
        /// The description.
        info: Box<FileInfo>,
        /// The id of this cluster.
        cluster_id: String,
        /// How long the file waits for its first reference, in milliseconds.
        unused_ms: u64,
    },
    /// Adds a reference, before the holder stores its use. Only the uploader can refer to a file
    /// whose references were all released after a use.
    #[codec(tag = 2)]
    Refer {
        /// The holder.
        holder: Holder,
        /// The user who sends or sets the file.
        by: UserId,
        /// The name in the message. It becomes the file's, unless the file was used before.
        name: FileName,
    },
    /// Checks a reference at once, because the holder's uses have changed. Adds it if it is missing.
    #[codec(tag = 3)]
    Recheck(Holder),
    /// Stores the answer of a holder's shard.
    #[codec(tag = 4)]
    Checked {
        /// The holder.
        holder: Holder,
        /// The id of the check, which was stored before the holder was asked.
        check: MessageId,
        /// Who sees the holder's uses; none if it has no use.
        audience: Option<Audience>,
        /// The time from the release of the reference to its second check, in milliseconds.
        delay_ms: u64,
    },
    /// Deletes the file, whatever refers to it.
    #[codec(tag = 5)]
    Delete,
    /// The object of a deleted file is gone.
    #[codec(tag = 6)]
    Purged,
    /// The object was deleted for the second time. Removes the record, if that is due.
    #[codec(tag = 7)]
    Remove,
    /// The file or its object cannot be deleted now. Moves its timer, if it has one.
    #[codec(tag = 8)]
    Postpone {
        /// The time until the next attempt, in milliseconds.
        delay_ms: u64,
    },
}
