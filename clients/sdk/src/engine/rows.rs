//! Keeps the stored rows of the conversation list equal to the cluster's.
//!
//! A row is one conversation in the user's list: its unread counts, its last message as a preview,
//! and the user's settings for it. Rows change in two ways:
//!
//! - The stream brings inbox entries, and the messages of large groups. The engine applies a new
//!   message or a new state to its row at once.
//! - For other entries, only the cluster knows the result. If Ann deletes her last message, for
//!   example, the device cannot tell the new preview or unread count. The engine then starts a
//!   listing: it calls `ListConversations`, page by page, and replaces the rows that it receives.
//!
//! Both ways run at the same time. Each row therefore stores the last inbox entry that it includes.
//! An older entry or listed row does not change it.
//!
//! The inbox is the user's numbered list of all that is new. Its head is its last entry, and the
//! cursor is the last entry that this device has applied. The messages of a large group are in no
//! inbox. A hidden row is one that the user has left, or has hidden until the next message. A live
//! message is a copy that the stream brings before its inbox entry.

use carillon_proto::backoff::Backoff;
use carillon_proto::v1;
use carillon_proto::v1::list_conversations_request::Which;
use carillon_proto::v1::system_message::Change;

use super::io::{Request, Response};
use super::link::Link;
use super::time::Retry;
use super::{Engine, PAGE_SIZE, Purpose, ids, unexpected};
use crate::error::{Error, Result};
use crate::model::Status;
use crate::store::StoredRow;

/// The largest page of the protocol. Each page costs the cluster a scan of all conversations.
const LIST_PAGE_SIZE: u32 = carillon_proto::limits::PAGE_ENTRIES_MAX;
/// Minimum time between two listings of changes. It doubles whenever the list changes again before
/// the response arrives. Otherwise a busy account would poll without a pause.
const CHANGES_BACKOFF: Backoff = Backoff::from_millis(200, 3_200);
/// Time without a response at the first login after which the chat counts as offline.
const LOGIN_TIMEOUT_MS: u64 = 3_000;

/// A kind of call to `ListConversations`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Listing {
    /// The rows of the first screen, once after each start. It refreshes their profiles, because the
    /// cluster does not report a changed profile as a changed row.
    FirstPage,
    /// All rows, once after the first login.
    All,
    /// The rows that have changed since `Account::change_token`.
    Changes,
}

/// The progress of a listing with several pages.
#[derive(Debug, Default)]
struct Pages {
    retry: Retry,
    /// The token of the next page; empty before the first.
    page_token: String,
    /// The change token and the inbox head of the first page. They count for the whole listing.
    change_token: String,
    inbox_head: u64,
}

/// Which listings are needed, and how far they have come.
#[derive(Debug, Default)]
pub(super) struct ListSync {
    changes: Pages,
    /// Shared by `Listing::FirstPage` and `Listing::All`, which follows it.
    all: Pages,
    has_first_page: bool,
    login_deadline_ms: u64,
    /// Whether rows may have changed since the last call for changes began.
    is_stale: bool,
    /// The last inbox entry whose effect on the rows is not known.
    required_inbox_seq: u64,
    /// The inbox head of the last complete listing of changes.
    listed_inbox_seq: u64,
    /// How many consecutive listings of changes were stale when they ended.
    outdated_listings: u32,
}

impl ListSync {
    /// Records a new connection. Rows may have changed while there was none.
    pub(super) fn connected(&mut self) {
        self.is_stale = true;
        self.changes = Pages::default();
        self.all.retry = Retry::default();
    }

    /// Asks for listings of changes until one includes this inbox entry.
    pub(super) fn require(&mut self, inbox_seq: u64) {
        self.required_inbox_seq = self.required_inbox_seq.max(inbox_seq);
    }

    /// Asks for one more listing of changes.
    pub(super) fn mark_stale(&mut self) {
        self.is_stale = true;
    }

    /// Whether a listing of changes must start or continue.
    fn has_changes(&self) -> bool {
        self.is_stale
            || self.required_inbox_seq > self.listed_inbox_seq
            || !self.changes.page_token.is_empty()
    }

    fn pages(&mut self, listing: Listing) -> &mut Pages {
        match listing {
            Listing::Changes => &mut self.changes,
            Listing::FirstPage | Listing::All => &mut self.all,
        }
    }
}

impl Engine {
    fn is_listing(&self, listing: Listing) -> bool {
        self.is_waiting_for(|purpose| matches!(purpose, Purpose::List(other) if *other == listing))
    }

    /// Whether the store has each row that the cluster is known to have.
    pub(super) fn is_list_current(&self) -> bool {
        self.account.is_list_complete
            && !self.list_sync.has_changes()
            && !self.is_listing(Listing::Changes)
    }

    /// Logs a new device in: reads the first page of the list. That page's inbox head becomes the
    /// inbox cursor, from which the first session starts.
    pub(super) fn advance_login(&mut self) {
        if !self.is_listing(Listing::FirstPage) {
            self.list_sync.login_deadline_ms = self.clock.after(LOGIN_TIMEOUT_MS);
            self.request_rows(Listing::FirstPage);
        }

        // The call keeps retrying and reports no failure meanwhile, so the status needs a timer.
        if self.status == Status::Connecting
            && self.clock.has_reached(self.list_sync.login_deadline_ms)
        {
            let message = "no node responds in time; check the endpoints and the network";
            let error = Error::new(Error::UNAVAILABLE, message);
            self.status = Status::Offline { error };
            self.touch_timelines();
        }
    }

    /// Requests the next page of each listing that is due.
    pub(super) fn advance_list(&mut self) {
        if !self.is_connected() {
            return;
        }

        let sync = &self.list_sync;
        if sync.has_changes()
            && !self.is_listing(Listing::Changes)
            && sync.changes.retry.is_due(&self.clock)
        {
            self.request_rows(Listing::Changes);
        }

        let listing = match (self.list_sync.has_first_page, self.account.is_list_complete) {
            (false, _) => Listing::FirstPage,
            (true, false) => Listing::All,
            (true, true) => return,
        };
        if !self.is_listing(listing) && self.list_sync.all.retry.is_due(&self.clock) {
            self.request_rows(listing);
        }
    }

    fn request_rows(&mut self, listing: Listing) {
        let page_token = self.list_sync.pages(listing).page_token.clone();
        let (page_size, which) = match listing {
            Listing::FirstPage => (PAGE_SIZE as u32, None),
            Listing::All => (
                LIST_PAGE_SIZE,
                Some(Which::Filter(v1::ConversationFilter::All.into())),
            ),
            Listing::Changes => {
                // A new listing covers all changes so far. A later page does not.
                if page_token.is_empty() {
                    self.list_sync.is_stale = false;
                }
                (
                    LIST_PAGE_SIZE,
                    Some(Which::ChangedAfter(self.account.change_token.clone())),
                )
            }
        };
        let request = v1::ListConversationsRequest {
            page_size,
            page_token,
            which,
        };
        self.request(Purpose::List(listing), Request::Conversations(request));
    }

    /// Stores the rows of a page, and records the progress of its listing.
    pub(super) fn rows_fetched(
        &mut self,
        listing: Listing,
        result: Result<Response>,
    ) -> Result<()> {
        let page = match result {
            Ok(Response::Conversations(page)) => page,
            other => return self.listing_failed(listing, other.err().unwrap_or_else(unexpected)),
        };

        // Rows can change while later pages are read, so only the first page's positions are safe.
        let pages = self.list_sync.pages(listing);
        if pages.page_token.is_empty() {
            (pages.change_token, pages.inbox_head) = (page.change_token, page.inbox_head);
        }
        let (change_token, inbox_head) = (pages.change_token.clone(), pages.inbox_head);
        let is_done = page.next_page_token.is_empty() || listing == Listing::FirstPage;
        pages.page_token = if is_done {
            String::new()
        } else {
            page.next_page_token
        };
        pages.retry = Retry::default();

        for summary in page.conversations {
            let is_applied = self.replace_row(StoredRow::new(summary, inbox_head))?;
            // The stored row is newer than this page. The next listing of changes brings it again.
            self.list_sync.is_stale |= !is_applied;
        }

        // Without a cursor, this page completes the login.
        let Some(cursor) = self.account.inbox_cursor else {
            self.account.inbox_cursor = Some(inbox_head);
            self.account.change_token = change_token;
            self.account.history_generation = page.history_generation;
            self.list_sync.has_first_page = true;
            return Ok(());
        };

        match listing {
            Listing::FirstPage => self.list_sync.has_first_page = true,
            Listing::All if is_done => {
                self.account.is_list_complete = true;
                // Rows may have changed while the pages were read.
                self.list_sync.is_stale = true;
                self.lists
                    .values_mut()
                    .for_each(|list| list.is_dirty = true);
            }
            Listing::Changes if is_done => self.changes_listed(change_token, inbox_head),
            Listing::All | Listing::Changes => {}
        }

        // The device is too far behind to read its inbox entry by entry. The listed rows include those
        // entries, so a new session starts after them.
        if inbox_head.saturating_sub(cursor) > self.limits.sync_entries_max.into() {
            self.skip_inbox(inbox_head);
            self.stop_session(Link::Idle);
        }
        Ok(())
    }

    /// Records a complete listing of changes, and sets the pause before the next one.
    fn changes_listed(&mut self, change_token: String, inbox_head: u64) {
        self.account.change_token = change_token;
        let sync = &mut self.list_sync;
        sync.listed_inbox_seq = inbox_head;

        let wait_ms = CHANGES_BACKOFF.wait(sync.outdated_listings).as_millis() as u64;
        sync.changes.retry = Retry::not_before(self.clock.after(wait_ms));
        sync.outdated_listings = if sync.is_stale {
            sync.outdated_listings.saturating_add(1)
        } else {
            0
        };
    }

    fn listing_failed(&mut self, listing: Listing, error: Error) -> Result<()> {
        // A failed login counts as a failed connection.
        if self.account.inbox_cursor.is_none() {
            return self.link_failed(error);
        }

        tracing::debug!(%error, ?listing, "cannot list conversations; will retry");
        self.list_sync.is_stale |= listing == Listing::Changes;
        let pages = self.list_sync.pages(listing);
        match error.reason.as_str() {
            // The listing starts again from its first page.
            "INVALID_PAGE_TOKEN" if !pages.page_token.is_empty() => pages.page_token.clear(),
            // The cluster rejects the stored change token, so the store is not of this cluster.
            "INVALID_PAGE_TOKEN" | "CURSOR_BEYOND_HEAD" => return self.start_over(),
            _ => {}
        }
        pages.retry.fail(&self.clock, &mut self.random);
        Ok(())
    }

    /// Stores a row from the cluster. Returns false if the stored one is newer.
    fn replace_row(&mut self, row: StoredRow) -> Result<bool> {
        let id = &row.summary.conversation_id;
        if let Some(stored) = self.store.row(id)? {
            // The messages of a large group bypass the inbox, so its `last_seq` counts as well.
            // A hidden row is exempt, so that leaving the group always takes effect.
            let is_large = stored.state.large && row.state.large && !row.state.hidden;
            if row.inbox_seq < stored.inbox_seq
                || is_large && row.state.last_seq < stored.state.last_seq
            {
                return Ok(false);
            }
        }

        // An unconfirmed state in the outbox, such as a draft, must not overwrite this row later.
        self.state_replaced(id);
        self.save_row(row)?;
        Ok(true)
    }

    /// Stores a row, and tells the views and the conversation's messages.
    pub(super) fn save_row(&mut self, row: StoredRow) -> Result<()> {
        let id = row.summary.conversation_id.clone();
        self.hide_through(&id, row.state.hidden_through_seq)?;
        if !row.state.hidden {
            self.entry_exists(&id, row.state.last_seq);
        }
        // This feeds the queue of incoming messages. Once the list is complete, a row that appears
        // counts as a new conversation.
        self.follow_row(&row, self.account.is_list_complete)?;

        // The unread total includes the user's unsent read position. The stored row does not.
        let unread = self.with_outbox(row.clone()).state.unread;
        self.store.save_row(row, unread)?;

        self.lists.values_mut().for_each(|list| list.touch(&id));
        self.touch(&id);
        Ok(())
    }

    /// Applies an inbox entry to its row. Asks for a listing if the result may not be exact.
    pub(super) fn apply_entry_to_row(&mut self, entry: &v1::InboxEntry) -> Result<()> {
        let id = match (&entry.message, &entry.state) {
            (Some(message), _) => &message.conversation_id,
            (None, Some(state)) => &state.conversation_id,
            (None, None) => return Ok(()),
        };
        let Some(mut row) = self.store.row(id)? else {
            self.list_sync.require(entry.inbox_seq);
            return Ok(());
        };

        // A listing has already brought the effect of this entry.
        if entry.inbox_seq <= row.inbox_seq {
            return Ok(());
        }

        let is_exact = match (&entry.message, &entry.state) {
            (Some(message), _) if is_ordinary(&row) && has_known_effect(message) => {
                let is_new = message.seq > row.state.last_seq;
                // The user can read a live message before its entry arrives.
                let is_read = message.seq <= row.state.read_seq;
                // The stream's entries have the row's new counts. One that the session has read
                // later, with `Sync`, has 0 instead.
                if is_new && !is_read && entry.unread > 0 {
                    (row.state.unread, row.state.mentions) = (entry.unread, entry.mentions);
                }
                self.add_to_row(&mut row, message)?;
                // The counts are exact if the entry has brought them, or if the message leaves them
                // alone.
                is_read || entry.unread > 0 || !self.counts_as_unread(message)
            }
            (None, Some(state)) => {
                self.state_replaced(id);
                let old = std::mem::replace(&mut row.state, (**state).clone());
                if state.large {
                    (row.state.unread, row.state.mentions) = (old.unread, old.mentions);
                    // The entry may name a `last_seq` that the cluster has lost since. That value
                    // would stay, because `replace_row` rejects a lower one.
                    row.state.last_seq = old.last_seq;
                }

                // Only the cluster knows the counts of a large group, and the preview after hiding.
                !state.large
                    && (old.hidden, old.hidden_through_seq)
                        == (state.hidden, state.hidden_through_seq)
            }
            _ => false,
        };

        if !is_exact {
            self.list_sync.require(entry.inbox_seq);
        }
        row.inbox_seq = entry.inbox_seq;
        self.save_row(row)
    }

    /// Asks for a listing if a row may lack entries. `last_seq` is the last entry of its timeline.
    pub(super) fn apply_head_to_row(&mut self, id: &str, last_seq: u64) -> Result<()> {
        // Only the inbox changes a thread's row. Its timeline frames are for watchers without a row.
        if ids::is_thread(id) {
            return Ok(());
        }
        self.list_sync.is_stale |= match self.store.row(id)? {
            Some(row) => row.state.last_seq < last_seq,
            // A page in flight may bring the row as it was before this entry.
            None => {
                self.is_listing(Listing::Changes)
                    && !self.conversations.get(id).is_some_and(|open| open.is_room)
            }
        };
        Ok(())
    }

    /// Applies a message that bypasses the inbox to the row of its large group. The device counts it
    /// only if it directly follows the row's last entry. Otherwise a listing must bring the row.
    pub(super) fn apply_timeline_message_to_row(&mut self, message: &v1::Message) -> Result<()> {
        let id = &message.conversation_id;
        // An unlisted entry shows in no timeline. One about members changes neither counts nor
        // preview.
        let is_about_members = message.unlisted
            && matches!(
                change_of(message),
                Some(Change::MembersAdded(_) | Change::MembersRemoved(_))
            );
        let row = self.store.row(id)?.filter(|row| {
            let is_next =
                row.state.large && !row.state.hidden && message.seq == row.state.last_seq + 1;
            is_next && (is_about_members || has_known_effect(message))
        });
        let Some(mut row) = row else {
            return self.apply_head_to_row(id, message.seq);
        };

        let is_room = row.summary.kind() == v1::ConversationKind::Room;
        if !is_room && self.counts_as_unread(message) && message.seq > row.state.read_seq {
            row.state.unread += 1;
            let is_for_all = message.content().is_some_and(|one| one.mentions_all);
            if row.summary.kind() == v1::ConversationKind::Channel && !is_for_all {
                // Here a mention needs the user's consent, which only the cluster knows.
                self.list_sync.is_stale |= self.is_mentioned_in(message);
            } else {
                row.state.mentions += u32::from(self.is_mentioned_in(message));
            }
        }
        self.add_to_row(&mut row, message)?;
        self.save_row(row)
    }

    fn is_mentioned_in(&self, message: &v1::Message) -> bool {
        message.content().is_some_and(|content| {
            content.mentions_all || content.mentioned_user_ids.contains(&self.user)
        })
    }

    pub(super) fn counts_as_unread(&self, message: &v1::Message) -> bool {
        message.content().is_some() && message.sender_id != self.user
    }

    /// Updates the position, the time and the preview of a row.
    fn add_to_row(&self, row: &mut StoredRow, entry: &v1::Message) -> Result<()> {
        row.state.last_seq = row.state.last_seq.max(entry.seq);

        // The preview is replaced by its own edit, or by a newer message.
        let summary = &mut row.summary;
        let preview_seq = summary.last_message.as_ref().map_or(0, |last| last.seq);
        let preview = match entry.changed_message() {
            Some(changed) if changed.seq == preview_seq => changed,
            None if entry.content().is_some() && entry.seq > preview_seq => entry,
            _ => return Ok(()),
        };
        summary.active_at_ms = summary.active_at_ms.max(preview.sent_at_ms);
        summary.last_message = Some(v1::Message {
            annotations: None,
            ..preview.clone()
        });

        // The sender's profile comes from the row, or from the store. Otherwise it has only the id.
        let known = [&summary.last_sender, &summary.other_user]
            .into_iter()
            .flatten();
        let known = known
            .into_iter()
            .find(|user| user.user_id == preview.sender_id)
            .cloned();
        let stored = self
            .store
            .profile(&preview.sender_id)?
            .map(|(profile, _)| profile);
        summary.last_sender = known.or(stored).or_else(|| {
            let user_id = preview.sender_id.clone();
            Some(v1::Profile {
                user_id,
                ..Default::default()
            })
        });

        // A mention in the root of a thread counts, but has no position.
        if row.state.mentions > 0 && row.state.next_mention_seq == 0 && self.is_mentioned_in(entry)
        {
            row.state.next_mention_seq = entry.seq;
        }
        Ok(())
    }
}

/// Whether a new message changes only the counts, the time and the preview of a row.
fn is_ordinary(row: &StoredRow) -> bool {
    !(row.state.large || row.state.hidden || row.state.archived)
}

/// Whether the device can tell what an entry does to its row.
fn has_known_effect(entry: &v1::Message) -> bool {
    // `size` is set if the group turns large or small, or if a large one gets members. The row's
    // `large` may then change.
    let keeps_size = entry.system().is_none_or(|system| system.size == 0);
    match change_of(entry) {
        Some(Change::MessageEdited(edit)) => keeps_size && edit.message.is_some(),
        Some(Change::RoleChanged(_) | Change::Muted(_) | Change::JoinRequested(_)) => keeps_size,
        _ => entry.content().is_some(),
    }
}

fn change_of(entry: &v1::Message) -> Option<&Change> {
    entry.system()?.change.as_ref()
}
