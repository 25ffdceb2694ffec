//! Compares a conversation's timeline with the file, to find where an import continues.
//!
//! Positions alone do not tell: system messages may lie between imported messages, and the cluster
//! may have rejected some.
//!
//! The file numbers its messages by *index*, and the cluster numbers its entries by *seq*. An
//! imported message has the file's id as its `client_message_id`, so both can be matched. An entry
//! is *unreadable* if the owner does not get it, or gets it without that id. It may be a message of
//! the file, so the import must not guess after it. The *owner* is the user as whom the import
//! reads the timeline.

use std::collections::HashSet;
use std::io;

use anyhow::bail;
use carillon_client::proto as v1;
use carillon_client::proto::message::Body;
use carillon_client::proto::system_message::Change;
use carillon_client::{Api, Range};
use carillon_import_export::{Format, Omission, Timeline};
use carillon_proto::limits::PAGE_ENTRIES_MAX;

use super::context::Import;

/// What the cluster has of a conversation.
pub(super) struct Progress<'a> {
    import: &'a Import<'a>,
    /// The id of the conversation or the thread.
    pub id: &'a str,
    /// The messages that the file has for it.
    pub timeline: Timeline<'a>,
    /// The last entry of the timeline that is accounted for.
    pub last_seq: u64,
    /// The index of the next message of the file.
    pub next_index: u64,
    /// The seqs of the imported messages, in ascending order.
    runs: Vec<Run>,
    /// The users who left or were removed. The import must not add them again.
    pub removed: HashSet<String>,
    /// The users whose role or mute was set, by the import or later.
    pub has_role: HashSet<String>,
    pub has_mute: HashSet<String>,
    /// The time of the newest message that is not from the file, in milliseconds.
    pub foreign_at_ms: Option<i64>,
    /// The number of entries that the owner cannot read: all, and those after the last message from
    /// the file.
    pub unreadable: u64,
    unreadable_at_end: u64,
}

/// Consecutive messages of the file that have consecutive seqs.
struct Run {
    index: u64,
    seq: u64,
    length: u64,
}

impl<'a> Progress<'a> {
    pub fn new(import: &'a Import<'a>, id: &'a str, timeline: Timeline<'a>) -> Self {
        Self {
            import,
            id,
            timeline,
            last_seq: 0,
            next_index: 0,
            runs: Vec::new(),
            removed: HashSet::new(),
            has_role: HashSet::new(),
            has_mute: HashSet::new(),
            foreign_at_ms: None,
            unreadable: 0,
            unreadable_at_end: 0,
        }
    }

    /// Returns the seq of a message of the file, if the cluster has it.
    pub fn seq_of(&self, index: u64) -> Option<u64> {
        let after = self.runs.partition_point(|run| run.index <= index);
        let run = &self.runs[after.checked_sub(1)?];
        (index - run.index < run.length).then(|| run.seq + (index - run.index))
    }

    /// Records that a message of the file is the next entry of the timeline. `index` must be at
    /// least `next_index`, so that `runs` stays sorted.
    pub fn record(&mut self, index: u64) {
        self.last_seq += 1;
        let seq = self.last_seq;
        match self.runs.last_mut() {
            Some(run) if (run.index + run.length, run.seq + run.length) == (index, seq) => {
                run.length += 1;
            }
            _ => self.runs.push(Run {
                index,
                seq,
                length: 1,
            }),
        }
        // The bar also counts the skipped messages before this one.
        self.import.bar.inc(index + 1 - self.next_index);
        (self.next_index, self.unreadable_at_end) = (index + 1, 0);
    }

    /// Reads the timeline through an entry.
    pub async fn catch_up(&mut self, owner: &Api, through: u64) -> anyhow::Result<()> {
        while self.last_seq < through {
            let end = through.min(self.last_seq + u64::from(PAGE_ENTRIES_MAX));
            // Asks by seqs, because other kinds of ranges omit that users have left a large group.
            let range = Range::seqs(self.last_seq + 1..=end);
            let page = owner.list_messages(self.id, range);
            let entries = page.await?.messages;
            if entries.is_empty() {
                self.skip_unreadable(end);
            }
            for entry in entries {
                self.skip_unreadable(entry.seq - 1);
                self.compare(entry)?;
            }
        }
        Ok(())
    }

    /// Counts the entries through the seq `through` as unreadable.
    fn skip_unreadable(&mut self, through: u64) {
        let count = through.saturating_sub(self.last_seq);
        self.unreadable += count;
        self.unreadable_at_end += count;
        self.last_seq += count;
    }

    /// Processes the next entry of the timeline: a system message, an unreadable entry, a message that is
    /// not from the file, or an imported one.
    fn compare(&mut self, entry: v1::Message) -> io::Result<()> {
        if let Some(Body::System(system)) = entry.body {
            match system.change {
                Some(Change::MembersRemoved(change)) => self.removed.extend(change.member_ids),
                Some(Change::RoleChanged(change)) => _ = self.has_role.insert(change.member_id),
                Some(Change::Muted(change)) => _ = self.has_mute.insert(change.member_id),
                _ => {}
            }
            self.last_seq = entry.seq;
            return Ok(());
        }

        if entry.client_message_id.is_empty() {
            self.skip_unreadable(entry.seq);
            return Ok(());
        }
        let Some(index) = self.index_of(&entry)? else {
            self.foreign_at_ms = self.foreign_at_ms.max(Some(entry.sent_at_ms));
            self.last_seq = entry.seq;
            return Ok(());
        };

        // The cluster lacks the messages between the last match and this one, and cannot insert
        // them now. Each unreadable entry may be one of them, so as many are not reported.
        for missing in self.next_index + self.unreadable_at_end..index {
            let missing = self.timeline.message(missing)?;
            self.import
                .omissions
                .add(Omission::Gap, &missing.location());
        }

        self.record(index);
        if let Some(Body::Content(content)) = entry.body {
            let id = entry.client_message_id;
            let location = || format!("{}, message {id}", self.id);
            self.import.files.count_missing(content, location);
        }
        Ok(())
    }

    /// Returns which of the remaining messages of the file an entry is.
    fn index_of(&self, entry: &v1::Message) -> io::Result<Option<u64>> {
        let is_at = |index: u64| -> io::Result<bool> {
            if !(self.next_index..self.timeline.messages).contains(&index) {
                return Ok(false);
            }
            let message = self.timeline.message(index)?;
            // A placeholder stands for a thread root that the file lacks, and its sender is a
            // guess. An earlier import may have stored the real root.
            let is_sender = message.is_placeholder || message.sender == entry.sender_id;
            Ok(message.id == entry.client_message_id && is_sender)
        };
        // The usual case needs no search by id.
        if is_at(self.next_index)? {
            return Ok(Some(self.next_index));
        }
        match self.timeline.index_of(&entry.client_message_id)? {
            Some(index) if is_at(index)? => Ok(Some(index)),
            None if self.is_next_edited(entry)? => Ok(Some(self.next_index)),
            _ => Ok(None),
        }
    }

    /// Whether the next message of the file is an entry after an edit. The ids of Mattermost's
    /// messages are derived from their texts, so an edit changes them.
    fn is_next_edited(&self, entry: &v1::Message) -> io::Result<bool> {
        if self.import.format != Format::Mattermost || self.next_index == self.timeline.messages {
            return Ok(false);
        }
        let next = self.timeline.message(self.next_index)?;
        Ok(next.sent_at_ms == entry.sent_at_ms && next.sender == entry.sender_id)
    }

    /// Fails if the remaining messages would be out of order, or might be imported twice.
    pub fn check_continuable(&self) -> anyhow::Result<()> {
        if self.next_index == self.timeline.messages {
            return Ok(());
        }
        let next = self.timeline.message(self.next_index)?;
        // An import can only append. `None` is less than each `Some`, so a timeline without foreign
        // messages passes.
        if self.foreign_at_ms >= Some(next.sent_at_ms) {
            bail!(
                "it already has other, newer messages; import it before users send messages to \
                 it, or change its ID in the file"
            );
        }
        if self.unreadable_at_end > 0 {
            bail!(
                "its owner cannot read its last entries, so the import cannot tell which messages \
                 it has; change its ID in the file"
            );
        }
        Ok(())
    }
}
