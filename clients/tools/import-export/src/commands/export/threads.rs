//! Finds the threads of an export, and writes their replies.
//!
//! A *thread* is a conversation with the replies to one message, its *root*, in a *parent*
//! conversation. Its id is `thread:<seq of the root>,<parent>`.
//!
//! `carillon export` finds most threads by the reply counts of their roots, while it reads the
//! parent. That misses roots that retention has removed, and other users' posts, which it does not
//! read. The user's conversation list and a search add those threads.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use carillon_client::{ClientError, proto as v1};
use carillon_import_export::{Conversation, Omission};
use carillon_proto::limits::PAGE_ENTRIES_MAX;

use super::Export;
use super::source::Source;
use crate::commands::{has_threads, thread_id};

/// What an export has of a conversation.
#[derive(Default)]
pub(super) struct Selection {
    /// Whether it has all messages, with their threads.
    pub is_whole: bool,
    /// The roots of the threads that it has in any case.
    pub roots: BTreeSet<u64>,
}

/// Returns the parent and the root's seq in the id of a thread.
pub(super) fn root_of(id: &str) -> Option<(&str, u64)> {
    let (seq, parent) = id.strip_prefix("thread:")?.split_once(',')?;
    Some((parent, seq.parse().ok()?))
}

/// Groups the ids of threads by their parents.
pub(super) fn select(ids: &[String]) -> BTreeMap<String, Selection> {
    let mut selected: BTreeMap<String, Selection> = BTreeMap::new();
    for id in ids {
        let root = root_of(id);
        let parent = root.map_or(id.as_str(), |(parent, _)| parent);
        let selection = selected.entry(parent.to_owned()).or_default();
        selection.is_whole |= root.is_none();
        selection.roots.extend(root.map(|(_, seq)| seq));
    }
    selected
}

impl Export<'_> {
    /// Returns the threads in which the user has written. The user's list may lack them: the user
    /// has left them, their list entries have expired, or they were imported. Reports an incomplete
    /// search.
    pub(super) async fn own_threads(&self) -> anyhow::Result<BTreeSet<String>> {
        let mut ids = BTreeSet::new();
        if !has_threads(&self.user).await? {
            return Ok(ids);
        }
        let sender = v1::search_filter::Kind::SenderId(self.user_id.to_owned());
        let mut request = v1::SearchRequest {
            filter: Some(v1::SearchFilter { kind: Some(sender) }),
            page_size: PAGE_ENTRIES_MAX,
            ..Default::default()
        };
        let mut problem = None;
        loop {
            let page = match self.backend.call(request.clone()).await {
                // The cluster has no search, or the credentials may not use it. The export
                // continues, and reports that threads may be missing.
                Err(error) if !error.is_transient() => {
                    problem = Some(error.to_string());
                    break;
                }
                page => page.context("cannot search for the user's replies")?,
            };
            if page.incomplete {
                problem = Some("the search was incomplete; export again".to_owned());
            }
            let messages = page.hits.into_iter().filter_map(|hit| hit.message);
            let found = messages.map(|message| message.conversation_id);
            ids.extend(found.filter(|id| root_of(id).is_some()));
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                break;
            }
        }
        if let Some(problem) = problem {
            self.omissions.add(Omission::ThreadSearch, &problem);
        }
        Ok(ids)
    }

    /// Writes the replies of a thread. With the `source` of its parent, it also writes the root.
    pub(super) async fn thread(
        &mut self,
        parent: &Conversation,
        seq: u64,
        source: Option<&mut Source>,
    ) -> anyhow::Result<()> {
        let id = thread_id(&parent.id, seq);
        let thread = match self.user.get_conversation(id.as_str()).await {
            Err(ClientError::ConversationNotFound(_)) => {
                self.omissions.add(Omission::HiddenConversation, &id);
                return Ok(());
            }
            thread => thread.with_context(|| format!("cannot get {id}"))?,
        };
        if let (Some(source), Some(root)) = (source, thread.root) {
            self.entry(source, *root).await?;
        }

        // The replies need a reader of the thread's own timeline.
        let mut source = self.source(parent, id, thread.last_seq).await?;
        while let Some(page) = source.next_page(&self.user).await? {
            for entry in page {
                self.entry(&mut source, entry).await?;
            }
        }
        Ok(())
    }
}
