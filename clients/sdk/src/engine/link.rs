//! The connection: when a session starts and ends, and what its events mean.
//!
//! A session is a `carillon_client` task that keeps a stream open, and reconnects until it ends. It
//! delivers the inbox, the user's numbered list of all that is new, after the stored cursor. A new
//! device has no cursor. It gets one by a login, which reads the first page of the conversation
//! list. The history generation changes when the cluster's data is rewound, as by a restore. All
//! stored positions are then invalid.

use carillon_client::Event;
use carillon_proto::errors::Reason;
use carillon_proto::v1;

use super::io::{CallId, Effect};
use super::time::Retry;
use super::{Engine, Purpose};
use crate::error::{Error, Result};
use crate::model::Status;
use crate::store::Account;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Link {
    /// No session: the chat is suspended, waits for a retry, or reads the first page of the list.
    Idle,
    /// The session tries to connect.
    Started(CallId),
    Connected(CallId),
    /// The cluster forbids reconnecting.
    Closed(Error),
}

impl Link {
    pub(super) fn has_session(&self, id: CallId) -> bool {
        matches!(self, Self::Started(session) | Self::Connected(session) if *session == id)
    }
}

impl Engine {
    pub(crate) fn is_suspended(&self) -> bool {
        self.is_suspended
    }

    pub(super) fn is_connected(&self) -> bool {
        matches!(self.link, Link::Connected(_))
    }

    /// Fails if the chat will never connect again.
    pub(super) fn check_not_closed(&self) -> Result<()> {
        match &self.link {
            Link::Closed(error) => Err(error.clone()),
            _ => Ok(()),
        }
    }

    pub(crate) fn suspend(&mut self) -> Result<()> {
        self.is_suspended = true;
        if self.check_not_closed().is_ok() {
            self.stop_session(Link::Idle);
            self.status = Status::Suspended;
        }
        Ok(())
    }

    pub(crate) fn resume(&mut self) -> Result<()> {
        self.check_not_closed()?;
        if std::mem::take(&mut self.is_suspended) {
            self.status = Status::Connecting;
        }
        // A new session would skip the wait that an overloaded node has asked for.
        let is_turned_away = match &self.status {
            Status::Offline { error } => error.reason == Reason::Overloaded.name(),
            _ => false,
        };
        // Ending the session also ends its backoff, so the next attempt starts in this turn.
        if !self.is_connected() && !is_turned_away {
            self.stop_session(Link::Idle);
            self.link_retry = Retry::default();
        }
        Ok(())
    }

    /// Starts a session if there is none and a retry is due. A new device logs in first.
    pub(super) fn advance_link(&mut self) {
        if self.is_suspended || self.link != Link::Idle || !self.link_retry.is_due(&self.clock) {
            return;
        }
        let Some(inbox_cursor) = self.account.inbox_cursor else {
            return self.advance_login();
        };
        let session = self.next_call();
        self.link = Link::Started(session);
        self.effects.push(Effect::Connect {
            session,
            inbox_cursor,
            history_generation: self.account.history_generation.clone(),
        });
    }

    /// Ends the session, cancels all requests, and enters the state `link`.
    pub(super) fn stop_session(&mut self, link: Link) {
        self.cancel(|_| true);
        self.effects.push(Effect::Disconnect);
        self.link = link;
        self.connection_lost();
    }

    /// Handles the end of a session, or a failure before its start.
    pub(super) fn link_failed(&mut self, error: Error) -> Result<()> {
        // The cursor is past the end of the inbox, so the store cannot be of this cluster's
        // history.
        if error.reason == "CURSOR_BEYOND_HEAD" {
            return self.start_over();
        }
        if error.needs_token() {
            self.effects.push(Effect::RenewToken);
        } else if !error.is_transient {
            self.stop_session(Link::Closed(error.clone()));
            self.status = Status::Closed { error: Some(error) };
            return Ok(());
        }
        self.stop_session(Link::Idle);
        self.link_retry.fail(&self.clock, &mut self.random);
        self.status = Status::Offline { error };
        Ok(())
    }

    /// Logs in again, because the store is of another cluster or history generation. The login
    /// stores the new generation with its first rows, so a killed app never mixes two of them.
    pub(super) fn start_over(&mut self) -> Result<()> {
        tracing::warn!("the store does not match the cluster; reading everything again");
        self.stop_session(Link::Idle);
        self.link_retry.fail(&self.clock, &mut self.random);
        self.status = Status::Connecting;

        // An outbox entry that names a `seq`, such as an edit, could now change another message.
        self.drop_entries_with_positions()?;
        self.store.clear()?;
        self.account = Account {
            device: std::mem::take(&mut self.account.device),
            ..Account::default()
        };
        self.reset_positions();
        Ok(())
    }

    /// Resets what the views know beyond the store.
    pub(super) fn reset_positions(&mut self) {
        self.list_sync = Default::default();
        self.broadcasts.publish(Vec::new(), ());
        self.clear_feeds();
        self.conversations
            .values_mut()
            .for_each(|open| open.start_over());
        self.touch_all();
        // A command on an old window would name an old position.
        self.refresh_at_ms = 0;
    }

    /// Moves the cursor over entries that the device will not read.
    /// Their effects must come from elsewhere, so the list and the open conversations are read
    /// again.
    pub(super) fn skip_inbox(&mut self, through: u64) {
        self.account.inbox_cursor = self.account.inbox_cursor.max(Some(through));

        // Only the inbox reports hidden messages. A new count makes each timeline replace its
        // stored messages, instead of reading only their changes.
        self.account.inbox_skips += 1;
        self.list_sync.require(through);
        self.cancel(|purpose| matches!(purpose, Purpose::Page(..)));
        self.conversations
            .values_mut()
            .for_each(|open| open.check_again());
    }

    /// Cancels the requests of a lost stream, so that they start again without waiting for their
    /// timeouts. Messages continue: the session repeats sends, and uploads do not depend on it.
    fn cancel_stream_requests(&mut self) {
        let messages = self.message_positions();
        self.cancel(|purpose| !matches!(purpose, Purpose::Outbox(at) if messages.contains(at)));
    }

    fn connection_lost(&mut self) {
        for open in self.conversations.values_mut() {
            open.typing.clear();
            open.is_dirty = true;
        }
    }

    /// Applies an event of the current session.
    pub(super) fn apply_event(&mut self, event: Event) -> Result<()> {
        let (Link::Started(session) | Link::Connected(session)) = self.link else {
            return Ok(());
        };

        match event {
            // The state of the connection.
            Event::HistoryChanged { .. } => self.start_over()?,
            Event::Connected {
                clock_offset_ms,
                history_generation,
                features,
                ..
            } => {
                self.has_draft_versions = features.iter().any(|name| name == "draft_versions");
                self.session_connected(session, clock_offset_ms, history_generation);
            }
            Event::Disconnected { error, .. } => {
                self.link = Link::Started(session);
                self.status = Status::Offline {
                    error: error.into(),
                };
                self.cancel_stream_requests();
                self.connection_lost();
            }

            // The inbox.
            Event::Message(entry)
            | Event::ConversationState(entry)
            | Event::Contact(entry)
            | Event::UnknownEntry(entry) => {
                self.apply_entry_to_row(&entry)?;
                self.account.inbox_cursor = self.account.inbox_cursor.max(Some(entry.inbox_seq));
                if let Some(message) = entry.message {
                    // This plans a read of the sender's profile. `false`: the message is not of a
                    // large group.
                    self.people.message_arrived(&message, false);
                    // This feeds the queue of `Chat::incoming`, if the app uses that.
                    self.follow_entry(&message)?;
                    // `true`: the store takes each message of the inbox, also for a closed
                    // conversation.
                    self.apply_entry(message, true)?;
                }
            }
            Event::LiveMessage(message) => self.apply_live_message(message)?,
            Event::InboxExpired { through, .. } => self.skip_inbox(through),

            // A head names the last entry of a conversation whose messages bypass the inbox.
            Event::TimelineHead(head) => {
                self.apply_head_to_broadcasts(&head.conversation_id, head.last_seq);
                self.apply_head_to_row(&head.conversation_id, head.last_seq)?;
                self.entry_exists(&head.conversation_id, head.last_seq);
            }
            Event::TimelineMessage(message) => self.apply_timeline_message(message)?,
            Event::MessagesUpdated(update) => self.apply_update(update)?,
            Event::RoomLeft {
                conversation_id,
                error,
            } => {
                self.show_error(&conversation_id, Some(error.into()));
            }

            Event::FeedChanged => self.feeds_changed(),
            Event::Presence(presence) => self.people.update_presence(presence),
            Event::Ephemeral(event) => self.apply_ephemeral_event(event),

            // Other events need no action. If a room has skipped messages, the position of its next
            // one shows the gap.
            _ => {}
        }
        Ok(())
    }

    /// Goes online, and checks again all that may have changed without a stream.
    fn session_connected(
        &mut self,
        session: CallId,
        clock_offset_ms: i64,
        history_generation: String,
    ) {
        // A node has sent the session to another one. The chat has stayed online.
        if self.is_connected() {
            self.cancel_stream_requests();
        }

        // Only an unknown generation is set here. Another one arrives as `HistoryChanged`.
        if self.account.history_generation.is_empty() {
            self.account.history_generation = history_generation;
        }
        (self.account.clock_offset_ms, self.clock.offset_ms) = (clock_offset_ms, clock_offset_ms);
        // Messages expire by the cluster's clock, whose offset may have changed.
        self.invalidate_items(|_| true);
        self.touch_all();

        self.link = Link::Connected(session);
        self.link_retry = Retry::default();
        self.status = Status::Online;
        self.connections += 1;

        self.list_sync.connected();
        self.people.connected();
        self.feeds_changed();
        self.outbox
            .values_mut()
            .for_each(|pending| pending.connected());
        self.conversations
            .values_mut()
            .for_each(|open| open.check_again());
    }

    /// Applies a message that bypasses the inbox: one of a large group, a room or a watched thread.
    fn apply_timeline_message(&mut self, message: v1::Message) -> Result<()> {
        self.apply_head_to_broadcasts(&message.conversation_id, message.seq);
        self.apply_timeline_message_to_row(&message)?;
        self.follow_entry(&message)?;

        // A large group costs no space until the user opens it. After that, the store also takes
        // messages in or directly after a span, a range of positions that it has completely.
        let id = &message.conversation_id;
        let is_open = self.conversations.contains_key(id);
        if is_open {
            self.people.message_arrived(&message, true);
        }
        let is_wanted = is_open
            || self
                .store
                .span_at(id, message.seq.saturating_sub(1))?
                .is_some()
            || self.store.span_at(id, message.seq)?.is_some();
        self.apply_entry(message, is_wanted)
    }
}
