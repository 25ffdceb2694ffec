//! Sorts the replies of an export into their threads, on disk.
//!
//! Each thread gets a root. If the file lacks it, a placeholder with the root's id takes its place,
//! so that the replies stay together and never appear in the parent.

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

    /// Finds the root of each thread in `by_id`, and counts the missing ones.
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
                if previous.replace(root) != Some(root) {
                    count += 1;
                    // A reply cannot be a root.
                    if let Some((_, [.., root_start, root_time, 0])) = by_id.find(&root)? {
                        roots.push([number, high, low, root_start, root_time])?;
                    } else {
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
    // Only the author can post.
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
