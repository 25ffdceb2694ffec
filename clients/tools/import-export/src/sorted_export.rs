//! The content of an export file, sorted by conversation and time.
//!
//! Users and conversations are in memory. Messages and files are in temporary files, with indexes
//! that are files, too. Such a file of appended data is a spool. An index has sorted records of
//! numbers, which point into a spool.
//!
//! The import reads it in this order, because a cluster numbers messages as they arrive. An export
//! may not fit into memory, so each message is read from disk when it is needed.
//!
//! A record is an array of `u64` words, and `find` is a binary search for its first words. The
//! order is by time, then by the start in the spool, so `(time, start)` identifies a message in all
//! indexes. Times are in microseconds.
//!
//! A thread has the replies to one message, its root. The root's conversation is its parent. If the
//! file lacks a root, a placeholder replaces it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use carillon_proto::v1;
use xxhash_rust::xxh3::xxh3_128;

use crate::external_sort::Records;
use crate::threads::{Threads, placeholder};
use crate::{Conversation, Kind, Message, Pin, User};

#[derive(Debug)]
pub struct ExportedConversation {
    /// The description. It lists all members, each of them once, and at least one.
    pub conversation: Conversation,
    /// The number of its messages, including the replies in threads.
    pub messages: u64,
    /// The numbers of its threads, for [`SortedExport::thread`].
    pub threads: Range<u64>,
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
    /// The positions of its messages in [`Threads::parents`].
    pub(crate) in_parents: Range<u64>,
}

impl ExportedConversation {
    /// Returns the number of its threads.
    pub fn thread_count(&self) -> u64 {
        self.threads.end - self.threads.start
    }
}

/// The messages for one timeline in the cluster. Indexes count them by time, from 0. Messages with the
/// same time have the order of the file.
#[derive(Clone, Copy)]
pub struct Timeline<'a> {
    /// The number of messages.
    pub messages: u64,
    export: &'a SortedExport,
    conversation: u64,
    /// Its records start with the word `group`, and follow each other from the position `first`.
    records: &'a Records<4>,
    /// The number of the conversation, or for replies the number of the thread.
    group: u64,
    first: u64,
    /// Whether it is the parent of threads, where a record that points to a reply is a placeholder.
    is_parent: bool,
}

impl Timeline<'_> {
    /// Returns a message.
    ///
    /// # Errors
    /// The errors of the disk.
    ///
    /// # Panics
    /// If the timeline has no such message.
    pub fn message(&self, index: u64) -> io::Result<Message> {
        assert!(index < self.messages, "there is no message {index}");
        let [_, time, start, end] = self.records.get(self.first + index)?;
        let message = Message::read_at(&self.export.spool, start..end)?;
        if self.is_parent && message.root.is_some() {
            return Ok(placeholder(message, time));
        }
        Ok(message)
    }

    /// Returns the index of the message with this id.
    ///
    /// # Errors
    /// The errors of the disk.
    pub fn index_of(&self, id: &str) -> io::Result<Option<u64>> {
        let [high, low] = key(id);
        let id = [self.conversation, high, low];
        // Only `roots` knows placeholders, so a parent looks there first.
        let (start, time) = if self.is_parent
            && let Some((_, [.., start, time])) = self.export.threads.roots.find(&id)?
        {
            (start, time)
        } else if let Some((_, [.., start, time, _])) = self.export.by_id.find(&id)? {
            (start, time)
        } else {
            return Ok(None);
        };
        // `by_id` covers the conversation with all its threads. This finds only the messages of
        // this timeline.
        let found = self.records.find(&[self.group, time, start])?;
        Ok(found.map(|(position, _)| position - self.first))
    }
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
    /// For each message: its conversation, the key of its id, its start in the spool, its time, and 1
    /// if it is in a thread. The sorter has dropped repeated ids, so a key occurs once in a
    /// conversation.
    pub(crate) by_id: Records<6>,
    /// For each message: its conversation, its time, and its start and end in the spool.
    pub(crate) by_time: Records<4>,
    pub(crate) threads: Threads,
    /// The bytes of files.
    pub(crate) file_spool: Arc<File>,
    /// For each file: the key of its address, and its start and end in `file_spool`.
    pub(crate) files: Records<4>,
}

/// Hashes a message's id or a file's address to two words, because index records have a fixed size.
pub(crate) fn key(text: &str) -> [u64; 2] {
    let hash = xxh3_128(text.as_bytes());
    [(hash >> u64::BITS) as u64, hash as u64]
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

    /// Makes the public groups and channels invite-only. Rooms and posts stay public.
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

    /// Returns all messages of a conversation as one timeline, including the replies in threads.
    /// The import uses it where replies stay in their conversation.
    pub fn flat(&self, of: &ExportedConversation) -> Timeline<'_> {
        Timeline {
            messages: of.messages,
            export: self,
            conversation: of.number,
            records: &self.by_time,
            group: of.number,
            first: of.first,
            is_parent: false,
        }
    }

    /// Returns the messages of a conversation that are in no thread, with a root for each thread.
    pub fn parent(&self, of: &ExportedConversation) -> Timeline<'_> {
        // `threads.parents` has records only for conversations with threads.
        if of.threads.is_empty() {
            return self.flat(of);
        }
        Timeline {
            messages: of.in_parents.end - of.in_parents.start,
            records: &self.threads.parents,
            first: of.in_parents.start,
            is_parent: true,
            ..self.flat(of)
        }
    }

    /// Returns the index of a thread's root in [`Self::parent`], and its replies.
    ///
    /// # Errors
    /// The errors of the disk, or if the conversation has no thread with this number.
    pub fn thread(
        &self,
        of: &ExportedConversation,
        number: u64,
    ) -> io::Result<(u64, Timeline<'_>)> {
        let [.., start, time] = self.threads.roots.get(number)?;
        let root = self.threads.parents.find(&[of.number, time, start])?;
        let (root, _) = root.ok_or_else(|| io::Error::other("the thread has no root"))?;
        let positions = self.threads.replies.range(number)?;
        let replies = Timeline {
            messages: positions.end - positions.start,
            records: &self.threads.replies,
            group: number,
            first: positions.start,
            ..self.flat(of)
        };
        Ok((root - of.in_parents.start, replies))
    }

    /// Returns a message of [`Self::flat`].
    ///
    /// # Errors
    /// The errors of the disk.
    ///
    /// # Panics
    /// If the conversation has no such message.
    pub fn message(&self, conversation: &ExportedConversation, index: u64) -> io::Result<Message> {
        self.flat(conversation).message(index)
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
