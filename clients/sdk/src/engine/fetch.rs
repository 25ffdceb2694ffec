//! Reads the messages that open conversations need, one call at a time for each conversation.
//!
//! On each connection, the engine first checks the stored messages: it reads their changes since the
//! stored revision. If it cannot rely on those, it replaces the messages with a new page. After the
//! check, it reads the pages that the timelines' windows wait for.
//!
//! A conversation is open while the app has a timeline on it, and a window is the part that a
//! timeline shows. A revision numbers the changes of a conversation's messages, such as edits.
//! `revision_head` is the highest one that is known to exist. If it passes the stored revision,
//! changes are missing, and the check runs again. A span is a range of `seq` that the store has
//! completely.
//!
//! A *view* is the engine's side of one timeline: its window, and the page that it needs.

use carillon_proto::v1;
use carillon_proto::v1::list_messages_request::Start;

use super::io::{Request, Response};
use super::messages::Source;
use super::time::Retry;
use super::window::Page;
use super::{Engine, PAGE_SIZE, Purpose, unexpected};
use crate::error::{Error, Result};
use crate::store::{Order, Span};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fetch {
    /// Adds a page.
    Page(Page),
    /// Replaces all stored messages with a page, and takes its revision.
    Replace(Page),
    /// Reads the changes after `revision` of the messages from `min_seq`, the oldest stored one.
    Changes { revision: u64, min_seq: u64 },
}

#[derive(Debug)]
pub(super) struct PageCall {
    fetch: Fetch,
    /// The last entry that was known when the call began.
    last_seq: u64,
}

impl Engine {
    pub(super) fn advance_fetches(&mut self) -> Result<()> {
        if !self.is_connected() {
            return Ok(());
        }
        for id in self.conversations.keys().cloned().collect::<Vec<_>>() {
            if let Some(fetch) = self.next_fetch(&id)? {
                self.fetch(id, fetch);
            }
        }
        Ok(())
    }

    /// Returns the call that a conversation needs now, if any.
    fn next_fetch(&self, id: &str) -> Result<Option<Fetch>> {
        let open = &self.conversations[id];
        let is_busy = self
            .is_waiting_for(|purpose| matches!(purpose, Purpose::Page(other, _) if other == id));
        // `needs_settling` says that the views have not computed `needed` since the last response.
        // Until they have, a window may still ask for the page that has just arrived.
        if is_busy || open.is_blocked || open.needs_settling || !open.retry.is_due(&self.clock) {
            return Ok(None);
        }

        let record = self.store.timeline(id)?;
        if open.is_checked && open.revision_head <= record.revision {
            return Ok(open
                .views
                .values()
                .find_map(|view| view.needed)
                .map(Fetch::Page));
        }

        // Only the user's inbox reports that the user has hidden a message. `inbox_skips` counts
        // how often the device has skipped inbox entries. If it has grown since the last `Replace`,
        // changes are not enough. An empty store needs a `Replace`, too, with the page of the
        // newest view.
        let oldest = self
            .store
            .seqs(id, Span::new(0, Span::SEQ_MAX), Order::OldestFirst, 1)?;
        Ok(match oldest.first() {
            Some(&min_seq) if record.inbox_skips == Some(self.account.inbox_skips) => {
                Some(Fetch::Changes {
                    revision: record.revision,
                    min_seq,
                })
            }
            _ => (open.views.values().next_back())
                .map(|view| Fetch::Replace(view.window.first_page())),
        })
    }

    fn fetch(&mut self, id: String, fetch: Fetch) {
        let Some(open) = self.conversations.get_mut(&id) else {
            return;
        };
        let mut request = v1::ListMessagesRequest {
            conversation_id: id.clone(),
            ..Default::default()
        };
        match fetch {
            Fetch::Changes { revision, min_seq } => {
                (request.start, request.min_seq) =
                    (Some(Start::ChangedAfterRevision(revision)), min_seq);
            }
            Fetch::Page(page) | Fetch::Replace(page) => {
                request.page_size = PAGE_SIZE as u32;
                request.start = match page {
                    Page::Newest => None,
                    Page::Around(seq) => Some(Start::AroundSeq(seq)),
                    Page::Before(seq) => Some(Start::BeforeSeq(seq)),
                    Page::After(seq) => Some(Start::AfterSeq(seq)),
                };
            }
        }

        if !matches!(fetch, Fetch::Page(_)) {
            // The response has all earlier revisions. Only frames from now on can show later ones.
            (open.is_checked, open.revision_head) = (false, 0);
        }
        let call = PageCall {
            fetch,
            last_seq: open.last_seq,
        };
        self.request(Purpose::Page(id, call), Request::Messages(request));
    }

    /// Stores the response to a [`Fetch`].
    pub(super) fn messages_fetched(
        &mut self,
        id: &str,
        call: PageCall,
        result: Result<Response>,
    ) -> Result<()> {
        let mut response = match result {
            Ok(Response::Messages(response)) => response,
            other => {
                self.fetch_failed(id, other.err().unwrap_or_else(unexpected));
                return Ok(());
            }
        };
        let Some(open) = self.conversations.get_mut(id) else {
            return Ok(());
        };

        // The response replaces the end that was known before the call, but not one learned since.
        // So `last_seq` can go down, which it must if the cluster has lost the end of the
        // conversation.
        let learned = if open.last_seq > call.last_seq {
            open.last_seq
        } else {
            0
        };
        open.last_seq = response.last_seq.max(learned);
        open.retry = Retry::default();
        open.needs_settling = true;

        // A call of the app waits for this page, so the views refresh in this turn.
        if open.views.values().any(|view| !view.waiting.is_empty()) {
            self.refresh_at_ms = 0;
        }
        for profile in std::mem::take(&mut response.profiles) {
            self.save_profile(profile)?;
        }

        let mut record = self.store.timeline(id)?;
        let is_checked = match call.fetch {
            Fetch::Page(page) => return self.apply_page(id, page, response),
            Fetch::Replace(page) => {
                (record.revision, record.inbox_skips) =
                    (response.revision, Some(self.account.inbox_skips));
                self.store.save_timeline(id, record)?;
                // The earlier end is the higher one if the cluster has lost messages. Those are
                // deleted, too.
                self.store
                    .delete_through(id, response.last_seq.max(call.last_seq))?;
                self.apply_page(id, page, response)?;
                true
            }
            Fetch::Changes { .. } if response.reset => {
                // The cluster no longer knows the changes. This makes the next fetch a `Replace`.
                record.inbox_skips = None;
                self.store.save_timeline(id, record)?;
                self.touch(id);
                false
            }
            Fetch::Changes { .. } => {
                record.revision = record.revision.max(response.revision);
                self.store.save_timeline(id, record)?;
                for message in response.messages {
                    self.merge_message(id, message, Source::Change)?;
                }
                self.set_first_seq(id, response.first_seq)?;
                // With further pages, the next call starts at the new revision.
                response.next_page_token.is_empty()
            }
        };
        if let Some(open) = self.conversations.get_mut(id) {
            open.is_checked = is_checked;
        }
        Ok(())
    }

    /// Stores the messages of a page, and the span of positions that it covers. Tells the windows.
    fn apply_page(
        &mut self,
        id: &str,
        page: Page,
        response: v1::ListMessagesResponse,
    ) -> Result<()> {
        let covered = covered(page, &response);
        if let Some(covered) = covered {
            // A stored message that the page leaves out is hidden.
            for seq in self
                .store
                .seqs(id, covered, Order::OldestFirst, Span::SEQ_MAX as usize)?
            {
                if !response.messages.iter().any(|message| message.seq == seq) {
                    self.store.hide_message(id, seq)?;
                }
            }
            self.store.add_span(id, covered)?;
        }

        for message in response.messages {
            self.merge_message(id, message, Source::Page)?;
        }
        self.set_first_seq(id, response.first_seq)?;

        let span = covered.map_or(Ok(None), |covered| self.store.span_at(id, covered.to))?;
        if let Some(open) = self.conversations.get_mut(id) {
            open.views
                .values_mut()
                .for_each(|view| view.window.page_arrived(page, span));
        }
        Ok(())
    }

    fn fetch_failed(&mut self, id: &str, error: Error) {
        tracing::debug!(%error, conversation = id, "cannot list messages");
        let Some(open) = self.conversations.get_mut(id) else {
            return;
        };
        for waiting in open
            .views
            .values_mut()
            .flat_map(|view| view.waiting.drain(..))
        {
            // The caller may have stopped waiting.
            let _ = waiting.send(Err(error.clone()));
        }
        if error.is_transient || error.needs_token() {
            open.retry.fail(&self.clock, &mut self.random);
        } else {
            // A retry cannot help, for example if the user is no member. A new connection or a new
            // entry of the conversation lifts the block.
            open.is_blocked = true;
            self.show_error(id, Some(error));
        }
    }
}

/// Returns the range of which a response has all messages. The last page reaches to the end of the
/// conversation, also over entries that it leaves out.
/// Pages after a position run forward, so their last one reaches `last_seq`. All others run
/// backward, and reach `first_seq`. `covered_to` is 0 if the cluster names no range.
fn covered(page: Page, response: &v1::ListMessagesResponse) -> Option<Span> {
    let is_last = response.next_page_token.is_empty();
    let reported =
        (response.covered_to > 0).then_some(Span::new(response.covered_from, response.covered_to));
    let from = || {
        is_last
            .then_some(response.first_seq)
            .or(reported.map(|span| span.from))
    };
    let to = || {
        is_last
            .then_some(response.last_seq)
            .or(reported.map(|span| span.to))
    };
    Some(match page {
        Page::Newest => Span::new(from()?, response.last_seq),
        Page::Before(seq) => Span::new(from()?, seq - 1),
        Page::After(seq) => Span::new(seq + 1, to()?),
        Page::Around(_) => Span::new(from()?, reported?.to),
    })
}
