//! Sorts the replies of an export into their threads, on disk.
//!
//! Each thread gets a root. If the file lacks it, a placeholder with the root's id takes its place,
//! so that the replies stay together and never appear in the parent.
//!
//! A root is the message that a thread replies to, and the parent is the root's conversation.
//! `ExportSorter` fills a [`ThreadSorter`], and the import reads the resulting [`Threads`].
//!
//! The spool is a temporary file with the encoded messages. The indexes have only records of
//! numbers: a conversation's number, the key of an id (its hash, `high` and `low`), times in
//! microseconds, and positions in the spool.

use std::fs::File;
use std::io;

use carillon_proto::v1;

use crate::external_sort::{RecordWriter, Records, Sorter};
use crate::{Message, Omission, Omissions, ids};

/// The text of a placeholder.
const PLACEHOLDER_TEXT: &str = "[missing message]";

/// Collects the messages of the conversations that have threads.
pub(crate) struct ThreadSorter {
    /// The records of [`Threads::parents`].
    pub parents: Sorter<4>,
    /// For each reply: its conversation, the key of its root's id, its time, and its start and end in
    /// the spool.
    pub replies: Sorter<6>,
}

/// The indexes of the conversations that have threads.
pub(crate) struct Threads {
    /// For each message that is no reply: its conversation, its time, and its start and end in the
    /// spool. The record of a placeholder points to the first reply.
    pub parents: Records<4>,
    /// For each root: its conversation, the key of its id, its start in the spool, and its time. Its
    /// position is the number of its thread.
    pub roots: Records<5>,
    /// For each reply: the number of its thread, its time, and its start and end in the spool.
    pub replies: Records<4>,
}

impl ThreadSorter {
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            parents: Sorter::new()?,
            replies: Sorter::new()?,
        })
    }

    /// Finds the root of each thread in `by_id`, and counts the missing ones. A record of `by_id`
    /// has a message's conversation, key, start and time, and 1 if it is a reply. `by_id` must be
    /// sorted. The threads are numbered in the order of their roots' keys, so `roots` and `replies`
    /// come out sorted without a further sort.
    pub fn finish(
        self,
        spool: &File,
        by_id: &Records<6>,
        omissions: &Omissions,
    ) -> io::Result<Threads> {
        let (mut parents, mut roots) = (self.parents, RecordWriter::new()?);
        let (mut replies, mut previous, mut count) = (RecordWriter::new()?, None, 0_u64);
        self.replies
            .merge(|[number, high, low, time, start, end]| {
                let root = [number, high, low];
                // The replies are sorted by root and then by time. So a new root starts a thread,
                // and this is its first reply.
                if previous.replace(root) != Some(root) {
                    count += 1;
                    // The 0 excludes replies, which cannot be roots.
                    if let Some((_, [.., root_start, root_time, 0])) = by_id.find(&root)? {
                        roots.push([number, high, low, root_start, root_time])?;
                    } else {
                        // The placeholder gets the root's time if the reply names it, but always
                        // precedes the reply. Its records point to this reply, from which it is
                        // built.
                        let first = Message::read_at(spool, start..end)?;
                        let latest = time.saturating_sub(1);
                        let root_time = first.root_at_us.map_or(latest, |at| at.min(latest));
                        let location = placeholder(first, root_time).location();
                        omissions.add(Omission::MissingRoot, &location);
                        parents.push([number, root_time, start, end])?;
                        roots.push([number, high, low, start, root_time])?;
                    }
                }
                replies.push([count - 1, time, start, end])
            })?;
        Ok(Threads {
            parents: parents.finish()?,
            roots: roots.finish()?,
            replies: replies.finish()?,
        })
    }
}

/// Returns the message that replaces the missing root of a thread's first reply.
pub(crate) fn placeholder(first: Message, at_us: u64) -> Message {
    // In the conversation with a user's posts, only that author may send. Elsewhere the root's
    // sender is unknown, so the reply's sender stands in.
    let author = ids::author(&first.conversation).map(str::to_owned);
    Message {
        conversation: first.conversation,
        id: first.root.unwrap_or_default(),
        sender: author.unwrap_or(first.sender),
        sent_at_ms: (at_us / 1_000) as i64,
        content: v1::Content::plain(PLACEHOLDER_TEXT),
        is_placeholder: true,
        ..Message::default()
    }
}
