//! Conversations as files: reads the exports of other chats, and reads and writes Carillon's own
//! format.
//!
//! [`read`] passes on the items of a file one after another, so files may have any size.
//! [`ExportSorter`] makes them fit Carillon's limits, and sorts the messages on disk by
//! conversation and time. This library never connects to a cluster.
//!
//! Invariants: no entry of a file makes a reader fail; each entry that a reader leaves out is an
//! [`Omission`]; memory grows with users and memberships, but not with messages.
//!
//! This file has the model that all formats share: a reader turns a file into `Item`s, and gives
//! them to an `ItemSink`. The program behind `carillon import` and `carillon export` does the
//! calls.

mod blocks;
mod channels;
mod content;
mod emoji;
mod entries;
mod external_sort;
mod ids;
mod jsonl;
mod markup;
mod mattermost;
mod omissions;
mod repair;
mod slack;
mod sorted_export;
mod sorter;
mod table;
mod telegram;
mod threads;
mod times;
mod user_map;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, Seek};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use carillon_core::timeline::annotations::REACTIONS_MAX;
use carillon_proto::v1;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::content::{FileReference, fit, visit_files};
pub use self::ids::{is_upload, posts_id};
pub use self::jsonl::write;
pub use self::omissions::{Omission, Omissions, Tally};
pub use self::sorted_export::{ExportedConversation, FileRange, SortedExport, Timeline};
pub use self::sorter::ExportSorter;
pub use self::table::Table;
pub use self::user_map::UserMap;

/// The program that wrote a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// `carillon export`: one item on each line.
    Jsonl,
    /// Telegram Desktop: `result.json`.
    Telegram,
    /// Slack: the zip file of a workspace's export.
    Slack,
    /// Mattermost: `import.jsonl` from the zip file of `mmctl export create`.
    Mattermost,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct User {
    pub id: String,
    /// The user's name. May be empty.
    pub name: String,
    /// The rest of the profile, without the name.
    pub profile: Option<Box<v1::ProfileUpdate>>,
    /// The user's settings, such as the level of notifications.
    pub settings: Option<Box<v1::UserSettings>>,
    /// The users whom this user blocks.
    pub blocks: Vec<v1::BlockUserRequest>,
    /// Whether the user can no longer sign in.
    pub is_deactivated: bool,
}

impl User {
    fn named(id: String, name: String) -> Self {
        Self {
            id,
            name,
            ..Self::default()
        }
    }

    /// Sets the attributes of the profile that have a value, and returns the profile.
    fn describe<const N: usize>(
        &mut self,
        attributes: [(&str, &Value); N],
    ) -> &mut v1::ProfileUpdate {
        let profile = self.profile.get_or_insert_default();
        for (name, value) in attributes {
            let attribute = entries::text(value).map(|value| (name.to_owned(), value));
            profile.attributes.extend(attribute);
        }
        profile
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// Between two users, or a user's notes to themselves.
    Direct,
    /// All members can send messages.
    #[default]
    Group,
    /// Only the owner and admins can send messages.
    Channel,
    /// Users enter and leave without becoming members.
    Room,
    /// A group whose members answer customers.
    SupportTeam,
    /// The posts of a user. The other members are the followers.
    Posts,
    /// Between a customer and a support team. It cannot be imported.
    Support,
    /// From the application backend to all users. It cannot be imported.
    Broadcast,
}

/// A conversation without its messages.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Conversation {
    /// The id in Carillon.
    pub id: String,
    pub kind: Kind,
    /// The name. Empty for a direct conversation.
    pub name: String,
    /// The ids of the members. The first one is the owner.
    pub members: Vec<String>,
    /// Whether all senders are members, too, because the format has no lists of members.
    pub senders_are_members: bool,
    /// The ids of the members who are admins.
    pub admins: Vec<String>,
    /// The muted members, with the ends of their mutes in milliseconds since 1970.
    pub muted_until_ms: BTreeMap<String, i64>,
    /// The removed users, with the ends of their bans in milliseconds since 1970.
    pub banned_until_ms: BTreeMap<String, i64>,
    /// The members who must not read the messages through a time, in milliseconds since 1970.
    pub joined_after_ms: BTreeMap<String, i64>,
    /// A group's profile and rules, without the name.
    pub settings: Option<Box<v1::ConversationUpdate>>,
    /// Whether it is archived in the lists of all members.
    pub is_archived: bool,
}

impl Conversation {
    /// The member as whom an import creates it. A creator is a member from the first entry on, so
    /// this is the first one who may read all messages, or else the owner.
    /// `members` must not be empty, which the sorter ensures.
    pub fn creator(&self) -> &String {
        let reads_all = |user: &&String| !self.joined_after_ms.contains_key(*user);
        self.members
            .iter()
            .find(reads_all)
            .unwrap_or(&self.members[0])
    }

    /// Whether all users can join it. Without a join rule, the default of its kind applies.
    pub fn is_public(&self) -> bool {
        match self.settings.as_ref().map(|settings| settings.join_rule()) {
            None | Some(v1::JoinRule::Unspecified) => {
                matches!(self.kind, Kind::Channel | Kind::Room | Kind::Posts)
            }
            Some(rule) => rule == v1::JoinRule::Public,
        }
    }
}

/// A message. Its protobuf encoding is used only in temporary files.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Message {
    #[prost(string, tag = "1")]
    pub conversation: String,
    /// The message's id in its conversation. It is the same each time the file is read.
    #[prost(string, tag = "2")]
    pub id: String,
    #[prost(string, tag = "3")]
    pub sender: String,
    /// The time at which the message was sent, in milliseconds since 1970.
    #[prost(int64, tag = "4")]
    pub sent_at_ms: i64,
    /// The microseconds within that millisecond, if the file has them. They only decide the order.
    #[prost(uint32, tag = "5")]
    pub fraction_us: u32,
    /// The id of the message to which this one replies.
    #[prost(string, optional, tag = "6")]
    pub reply_to: Option<String>,
    /// The content, without the reference to that message.
    #[prost(message, required, tag = "7")]
    pub content: v1::Content,
    #[prost(bool, tag = "8")]
    pub is_pinned: bool,
    /// The reactions, in the order of their first use.
    #[prost(message, repeated, tag = "9")]
    pub reactions: Vec<Reaction>,
    /// The user who pinned it; empty if the file names none.
    #[prost(string, tag = "10")]
    pub pinned_by: String,
    /// The time of the pin, in milliseconds since 1970; 0 if the file has none.
    #[prost(int64, tag = "11")]
    pub pinned_at_ms: i64,
    /// The time of the last edit, in milliseconds since 1970; 0 if it was never edited.
    #[prost(int64, tag = "12")]
    pub edited_at_ms: i64,
    /// The earlier contents that the file has, oldest first.
    #[prost(message, repeated, tag = "13")]
    pub edits: Vec<v1::Edit>,
    /// When it expires, in milliseconds since 1970; 0 for never, or after it is read.
    #[prost(int64, tag = "14")]
    pub expires_at_ms: i64,
    /// The seconds after which it expires once another user has read it; 0 for never.
    #[prost(uint32, tag = "15")]
    pub expires_after_read_s: u32,
    /// Whether the other user of a direct conversation must not see it.
    #[prost(bool, tag = "16")]
    pub is_withheld: bool,
    /// The id of the message in whose thread this one is.
    #[prost(string, optional, tag = "17")]
    pub root: Option<String>,
    /// The time of that root in microseconds since 1970, for the case that the file lacks the root.
    #[prost(uint64, optional, tag = "18")]
    pub root_at_us: Option<u64>,
    /// Whether it is not from the file, but replaces the missing root of a thread.
    #[prost(bool, tag = "19")]
    pub is_placeholder: bool,
}

impl Message {
    /// Decodes a message from a spool, the temporary file to which the sorter appends messages.
    fn read_at(spool: &File, bytes: Range<u64>) -> io::Result<Message> {
        let mut encoded = vec![0; (bytes.end - bytes.start) as usize];
        spool.read_exact_at(&mut encoded, bytes.start)?;
        prost::Message::decode(&encoded[..]).map_err(io::Error::other)
    }

    /// Names the message in reports.
    pub fn location(&self) -> String {
        format!("{}, message {}", self.conversation, self.id)
    }

    /// Returns the present content and the earlier ones.
    pub fn contents_mut(&mut self) -> impl Iterator<Item = &mut v1::Content> {
        let earlier = self
            .edits
            .iter_mut()
            .filter_map(|edit| edit.content.as_mut());
        std::iter::once(&mut self.content).chain(earlier)
    }

    /// Adds a user's reaction. `at_ms` is 0 if the file has no time.
    fn react(&mut self, reaction: &str, user: String, at_ms: i64) {
        // Only the last reactions are searched, so that a file with very many does not take
        // quadratic time. The cluster keeps at most `REACTIONS_MAX` different ones for a message
        // anyway.
        let mut recent = self.reactions.iter_mut().rev().take(REACTIONS_MAX);
        if let Some(known) = recent.find(|known| known.reaction == reaction) {
            known.user_ids.push(user);
            known.reacted_at_ms.push(at_ms);
            return;
        }
        self.reactions.push(Reaction {
            reaction: reaction.to_owned(),
            user_ids: vec![user],
            reacted_at_ms: vec![at_ms],
        });
    }
}

#[derive(Clone, PartialEq, Eq, prost::Message, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Reaction {
    /// An emoji, or a name that the application defines.
    #[prost(string, tag = "1")]
    pub reaction: String,
    #[prost(string, repeated, tag = "2")]
    pub user_ids: Vec<String>,
    /// When each of these users reacted, in milliseconds since 1970. May be shorter, or have zeros.
    #[prost(int64, repeated, tag = "3")]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reacted_at_ms: Vec<i64>,
}

/// A pin that a file lists apart from its message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pin {
    /// The id of the message.
    pub message: String,
    /// The user who pinned it; empty if the file names none.
    pub user: String,
    /// The time of the pin, in milliseconds since 1970; 0 if the file has none.
    pub at_ms: i64,
}

/// A piece of an uploaded file. The pieces of a file follow each other without other files between.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilePiece {
    /// The address by which messages and profiles refer to the file.
    pub url: String,
    /// The position of `data` in the file, in bytes.
    pub offset: u64,
    /// The bytes of this piece.
    pub data: Vec<u8>,
    /// Whether the file ends with this piece.
    pub is_last: bool,
}

/// One thing that a reader has found in a file.
#[derive(Clone, Debug, PartialEq)]
pub enum Item {
    User(User),
    Conversation(Conversation),
    /// A member of a conversation, in addition to those that it lists.
    Member {
        conversation: String,
        user: String,
        /// Whether the user is an admin there.
        is_admin: bool,
    },
    /// What a member has chosen for a conversation, such as to mute it.
    State {
        conversation: String,
        user: String,
        /// The choices, without the conversation's id.
        state: Box<v1::UpdateConversationStateRequest>,
    },
    /// When a member has last read a conversation.
    Read {
        conversation: String,
        user: String,
        /// The time in milliseconds since 1970; 0 for never.
        at_ms: i64,
    },
    Message(Box<Message>),
    Pin {
        conversation: String,
        pin: Pin,
    },
    File(FilePiece),
}

/// Receives what a reader finds, and what it leaves out.
pub trait ItemSink {
    /// Receives the next item. Messages may precede their conversation and may have any order.
    ///
    /// # Errors
    /// The errors of the disk.
    fn push(&mut self, item: Item) -> io::Result<()>;

    /// Counts something that is left out. `location` says where it is in the file.
    fn omit(&mut self, what: Omission, location: &str);
}

/// Why a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The disk failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// No part of the file has the format.
    #[error("it is not {expected}: {why}")]
    WrongFormat {
        /// The file that the format has.
        expected: &'static str,
        /// How this file differs.
        why: String,
    },
}

/// Reads a whole file. For bytes in memory, use an [`io::Cursor`].
///
/// # Errors
/// [`ReadError`]. `sink` may then have received some items.
pub fn read(
    input: impl BufRead + Seek,
    format: Format,
    sink: &mut dyn ItemSink,
) -> Result<(), ReadError> {
    match format {
        Format::Jsonl => jsonl::read(input, sink),
        Format::Telegram => telegram::read(input, sink),
        Format::Slack => slack::read(input, sink),
        Format::Mattermost => mattermost::read(input, sink),
    }
}
