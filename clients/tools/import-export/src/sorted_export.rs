//! The content of an export file, sorted by conversation and time.
//!
//! Users and conversations are in memory. Messages and files are in temporary files, with indexes
//! that are files, too.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use carillon_proto::v1;
use prost::Message as _;
use xxhash_rust::xxh3::xxh3_128;

use crate::external_sort::Records;
use crate::{Conversation, Kind, Message, Pin, User};

#[derive(Debug)]
pub struct ExportedConversation {
    /// The description. It lists all members, each of them once, and at least one.
    pub conversation: Conversation,
    pub messages: u64,
    /// Whether a message has reactions or a pin.
    pub has_annotations: bool,
    /// Further pins, newest first.
    pub pins: Vec<Pin>,
    /// What members have chosen for it, by their ids.
    pub states: BTreeMap<String, v1::UpdateConversationStateRequest>,
    /// Identifies the conversation in the indexes.
    pub(crate) number: u64,
    /// The position of its first message in [`SortedExport::by_time`].
    pub(crate) first: u64,
}

/// A part of an open file.
#[derive(Clone, Debug)]
pub struct FileRange {
    pub file: Arc<File>,
    pub bytes: Range<u64>,
}

/// The content of an export file, sorted by conversation and time. [`crate::ExportSorter`] creates
/// it.
pub struct SortedExport {
    pub(crate) users: BTreeMap<String, User>,
    pub(crate) conversations: Vec<ExportedConversation>,
    /// The encoded messages.
    pub(crate) spool: File,
    /// For each message: its conversation, the key of its id, its start in the spool, and its time.
    pub(crate) by_id: Records<5>,
    /// For each message: its conversation, its time, and its start and end in the spool.
    pub(crate) by_time: Records<4>,
    /// The bytes of files.
    pub(crate) file_spool: Arc<File>,
    /// For each file: the key of its address, and its start and end in `file_spool`.
    pub(crate) files: Records<4>,
}

pub(crate) fn key(text: &str) -> [u64; 2] {
    let hash = xxh3_128(text.as_bytes());
    [(hash >> u64::BITS) as u64, hash as u64]
}

pub(crate) fn stored_message(spool: &File, bytes: Range<u64>) -> io::Result<Message> {
    let mut encoded = vec![0; (bytes.end - bytes.start) as usize];
    spool.read_exact_at(&mut encoded, bytes.start)?;
    Message::decode(&encoded[..]).map_err(io::Error::other)
}

impl SortedExport {
    /// Returns all users in the file, sorted by id.
    pub fn users(&self) -> impl Iterator<Item = &User> {
        self.users.values()
    }

    /// Whether the file says that this user can no longer sign in.
    pub fn is_deactivated(&self, user: &str) -> bool {
        self.users.get(user).is_some_and(|user| user.is_deactivated)
    }

    /// Makes the public groups and channels invite-only.
    pub fn make_invite_only(&mut self) {
        for ExportedConversation { conversation, .. } in &mut self.conversations {
            if conversation.is_public() && !matches!(conversation.kind, Kind::Room | Kind::Posts) {
                let settings = conversation.settings.get_or_insert_default();
                settings.set_join_rule(v1::JoinRule::Invite);
            }
        }
    }

    /// Returns the conversations, sorted by id.
    pub fn conversations(&self) -> &[ExportedConversation] {
        &self.conversations
    }

    /// Returns a message of a conversation. `index` counts its messages by time, from 0. Messages
    /// with the same time have the order of the file.
    ///
    /// # Errors
    /// The errors of the disk.
    ///
    /// # Panics
    /// If the conversation has no such message.
    pub fn message(&self, conversation: &ExportedConversation, index: u64) -> io::Result<Message> {
        assert!(index < conversation.messages, "there is no message {index}");
        let [_, _, start, end] = self.by_time.get(conversation.first + index)?;
        stored_message(&self.spool, start..end)
    }

    /// Returns the index of the message with this id.
    ///
    /// # Errors
    /// The errors of the disk.
    pub fn index_of(&self, of: &ExportedConversation, id: &str) -> io::Result<Option<u64>> {
        let [high, low] = key(id);
        let Some((_, [.., start, time])) = self.by_id.find(&[of.number, high, low])? else {
            return Ok(None);
        };
        let found = self.by_time.find(&[of.number, time, start])?;
        Ok(found.map(|(position, _)| position - of.first))
    }

    /// Returns the bytes of an uploaded file, if the export has all of them.
    ///
    /// # Errors
    /// The errors of the disk.
    pub fn file(&self, url: &str) -> io::Result<Option<FileRange>> {
        let found = self.files.find(&key(url))?;
        Ok(found.map(|(_, [.., start, end])| FileRange {
            file: self.file_spool.clone(),
            bytes: start..end,
        }))
    }
}
