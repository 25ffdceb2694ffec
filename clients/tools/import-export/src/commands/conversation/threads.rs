//! Imports the threads of a conversation, after its own timeline: the id of a thread has the seq
//! that its root got in the cluster.
//!
//! A *thread* is a separate conversation with the replies to one message, its *root*. The root's
//! conversation is the *parent*, and `seq` is a position in it. A *flat* conversation has its
//! replies in the parent instead.

use anyhow::Context as _;
use carillon_client::{Api, ClientError, Range};
use carillon_import_export::{ExportedConversation, Omission, Timeline};
use carillon_proto::errors::Reason;
use carillon_proto::limits::PAGE_ENTRIES_MAX;
use futures_util::stream::{self, StreamExt as _};

use super::ConversationImport;
use crate::commands::context::Import;
use crate::commands::progress::Progress;
use crate::commands::{annotations, has_reason, thread_id};

/// Number of threads of one conversation that are imported concurrently.
const THREADS_MAX: usize = 8;
/// The reasons for which the cluster rejects a reply whose root was deleted or trimmed there.
const NO_ROOT: [Reason; 3] = [
    Reason::ConversationNotFound,
    Reason::MessageNotFound,
    Reason::MessageDeleted,
];

/// Whether the conversation's timeline in the cluster has a reply of the file. Release 0.4.0 imported
/// replies there. Threads would repeat them, so such a conversation stays flat.
pub(super) async fn is_flat(
    import: &Import<'_>,
    exported: &ExportedConversation,
    owner: &Api,
) -> anyhow::Result<bool> {
    if exported.threads.is_empty() {
        return Ok(false);
    }
    let (all, parent) = (import.export.flat(exported), import.export.parent(exported));
    let id = exported.conversation.id.as_str();
    let mut next = Some(Range::after(0).limit(PAGE_ENTRIES_MAX));
    while let Some(range) = next {
        let page = match owner.list_messages(id, range.clone()).await {
            // No earlier run has created the conversation, so it has no replies.
            Err(ClientError::ConversationNotFound(_)) => break,
            page => page.context("cannot read its messages")?,
        };
        next = range.next(&page);
        for entry in page.messages {
            let message_id = &entry.client_message_id;
            // The file has this message, but not in the parent, so it is a reply. The sender rules
            // out a foreign message with the same id.
            if parent.index_of(message_id)?.is_none()
                && let Some(index) = all.index_of(message_id)?
                && all.message(index)?.sender == entry.sender_id
            {
                let location = format!("{id}, {} threads", exported.thread_count());
                import.omissions.add(Omission::FlatConversation, &location);
                return Ok(true);
            }
        }
    }
    Ok(false)
}

impl ConversationImport<'_> {
    /// Returns the number of new replies. A thread that fails does not stop the others, unless the
    /// cluster is unavailable.
    pub(super) async fn import_threads(&self) -> anyhow::Result<u64> {
        let numbers = stream::iter(self.exported.threads.clone());
        let imports = numbers.map(|number| self.import_thread(number));
        let mut outcomes = imports.buffer_unordered(THREADS_MAX);
        let (mut new_replies, mut first_error, mut failed) = (0, None, 0_u64);
        while let Some(outcome) = outcomes.next().await {
            match outcome {
                Ok(new) => new_replies += new,
                Err(error) if error.downcast_ref().is_some_and(ClientError::is_transient) => {
                    return Err(error);
                }
                Err(error) => (first_error, failed) = (first_error.or(Some(error)), failed + 1),
            }
        }
        match first_error {
            Some(error) => Err(error.context(format!("cannot import {failed} of its threads"))),
            None => Ok(new_replies),
        }
    }

    async fn import_thread(&self, number: u64) -> anyhow::Result<u64> {
        let (root, replies) = self.import.export.thread(self.exported, number)?;
        // The cluster lacks the root, for example because it has rejected it.
        let Some(seq) = self.progress.seq_of(root) else {
            self.omit_replies(replies, 0)?;
            return Ok(0);
        };
        let id = thread_id(self.id, seq);
        let mut thread = ConversationImport {
            import: self.import,
            exported: self.exported,
            conversation: self.conversation,
            id: &id,
            owner: self.owner.clone(),
            progress: Progress::new(self.import, &id, replies),
            new_messages: 0,
        };
        let has_no_root = |error: &ClientError| has_reason(error, &NO_ROOT);
        match thread.import_replies().await {
            Err(error) if error.downcast_ref().is_some_and(has_no_root) => {
                self.omit_replies(replies, thread.progress.next_index)?;
            }
            imported => imported.with_context(|| id.clone())?,
        }
        Ok(thread.new_messages)
    }

    async fn import_replies(&mut self) -> anyhow::Result<()> {
        // The replies that an earlier run has stored are found first, so a repeated import
        // continues after them. `i64::MAX` is a time, so all other replies follow.
        self.catch_up().await?;
        self.import_through(i64::MAX).await?;
        let annotated = annotations::import(self.import, self.exported, &self.progress).await;
        annotated.context("cannot set its reactions and pins")
    }

    /// Reports the replies from the index `first` on as left out, because their root is missing.
    fn omit_replies(&self, replies: Timeline<'_>, first: u64) -> anyhow::Result<()> {
        for index in first..replies.messages {
            let location = replies.message(index)?.location();
            self.import.omissions.add(Omission::NoRoot, &location);
        }
        Ok(())
    }
}
