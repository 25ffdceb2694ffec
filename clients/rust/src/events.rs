//! The events of a session, as a bounded stream.
//!
//! A user's inbox numbers everything new by `inbox_seq`, and the cursor is the last entry that the
//! application has processed. An event counts as processed only when the application asks for the
//! next one, so a crash repeats it instead of losing it.
//!
//! A conversation's timeline numbers its messages by `seq`. Large groups and rooms bypass the
//! inbox, and have their own events. Unlisted entries are system messages that pages leave out,
//! such as that about an edit.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use carillon_proto::v1::{
    EphemeralEvent, InboxEntry, Message, MessagesUpdated, Presence, RoomMessagesSkipped,
    TimelineHead,
};
use futures_util::Stream;
use tokio::sync::mpsc;

use crate::cursor::Cursor;
use crate::error::ClientError;

/// An event of a session.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Event {
    /// A new message, or a message that the user has hidden, which has a `deletion`. Do not show
    /// `unlisted` messages: [`Message::changed_message`] returns the edited or deleted message.
    /// This event, [`Event::ConversationState`], [`Event::Contact`] and [`Event::UnknownEntry`]
    /// arrive once each, in the order of `inbox_seq` and without gaps.
    Message(InboxEntry),
    /// The user's own state of a conversation changed, here or on another device. `state` is the
    /// new state.
    ConversationState(InboxEntry),
    /// The user's contact data changed, here or on another device. `contact` is the new state. A
    /// contact request and its acceptance arrive at both users as [`Event::Message`].
    Contact(InboxEntry),
    /// An inbox entry of a kind that is newer than this library. It only moves the cursor.
    UnknownEntry(InboxEntry),
    /// The current end of a large group's timeline. Messages of large groups are in no inbox; read
    /// earlier ones with [`crate::Api::list_messages`]. Arrives once for each group and session,
    /// again after [`Event::HistoryChanged`], and in place of missed entries if the cold tier has
    /// lost some of them.
    TimelineHead(TimelineHead),
    /// The next timeline entry of a large group. The entries arrive once each, in the order of
    /// `seq`, and do not move the cursor. After a reconnect, or if the application is slow,
    /// unlisted entries and hidden messages can be missing: [`Event::MessagesUpdated`] reports
    /// edits and deletions reliably. An entry that concerns the user also arrives as
    /// [`Event::Message`]. Any entry of a room can be missing. A watched thread is like a room
    /// while the user is no member of it.
    TimelineMessage(Message),
    /// An early copy of a new message in a watched conversation, if the session has
    /// [`crate::ClientBuilder::live_messages`]. The message also arrives as [`Event::Message`],
    /// before or after this event, so merge both by `seq`, and act only on that one. Any live
    /// message can be missing.
    LiveMessage(Message),
    /// Edits, deletions, reactions and pins in a watched conversation ([`crate::Client::watch`]).
    /// If `after_revision` is beyond the revision that the application has, list the changes with
    /// [`crate::Range::changed_after`].
    MessagesUpdated(MessagesUpdated),
    /// A number of messages of a room is missing before its next [`Event::TimelineMessage`],
    /// because the application was too slow.
    RoomMessagesSkipped(RoomMessagesSkipped),
    /// The session is no longer in a room that it had entered, or has lost a watched thread.
    RoomLeft {
        /// The room.
        conversation_id: String,
        /// The reason.
        error: ClientError,
    },
    /// The user's feed may have changed ([`crate::Client::watch_feed`]). Read the shown part again,
    /// with [`crate::proto::ListFeedRequest`].
    FeedChanged,
    /// The current presence of a watched user, or a change of it.
    Presence(Presence),
    /// An ephemeral event of another user in a watched conversation, for example typing or a read
    /// receipt. Some of them may be lost.
    Ephemeral(EphemeralEvent),
    /// The session is connected to a node. If a node has sent the session to another one, no
    /// [`Event::Disconnected`] comes before this event.
    Connected {
        /// The endpoint, as it was given to the builder, or the address that a node has named.
        endpoint: String,
        /// The id of the session in the server's logs.
        session_id: String,
        /// The features of the cluster, as in [`crate::proto::GetServerInfoResponse`].
        features: Vec<String>,
        /// How far the cluster's clock is ahead of this device's.
        clock_offset_ms: i64,
        /// The cluster's history generation; empty if the node does not know it.
        history_generation: String,
    },
    /// The cluster may have lost data, for example in a restore from a backup, and may use its
    /// positions again. Drop all messages, rows, revisions and tokens that you have read, and read
    /// them again. All earlier events belong to the old history, and all later ones to the new one.
    /// Unacknowledged sends are kept and sent again, without their `reply_to_seq`.
    ///
    /// Until this event is processed, changes at a `seq` fail with the reason `HISTORY_CHANGED`,
    /// and new replies become ordinary messages. Call [`Events::commit`] before you use a new `seq`.
    HistoryChanged {
        /// The new history generation. The cursor store gets it once this event is processed.
        history_generation: String,
        /// The events continue after this inbox entry: the device's cursor in the new history.
        inbox_cursor: u64,
    },
    /// The connection was lost. Unacknowledged sends are kept and sent again. The event also comes
    /// each time that a node turns the session away, with the reason `OVERLOADED`.
    Disconnected {
        /// The reason.
        error: ClientError,
        /// False if the session has ended. No further events follow.
        reconnecting: bool,
    },
    /// The device was offline for so long that inbox entries have expired. The following events
    /// continue after them. [`crate::proto::ListConversationsRequest`] returns the changed
    /// conversations, and [`crate::Api::list_messages`] returns their messages.
    InboxExpired {
        /// The last entry that was delivered before the expired ones.
        after: u64,
        /// The last expired entry.
        through: u64,
    },
    /// All entries that were in the inbox at the last `Connected` have been delivered. The
    /// following ones are live.
    CaughtUp,
}

/// The events of one session.
///
/// Requesting the next event confirms that the previous one was processed: the cursor advances and
/// is saved. After the last event, call [`Events::commit`].
///
/// The queue is bounded. If the application is slower than its inbox, the session drops the entries
/// that do not fit and reads them again later. So nothing is lost and memory use stays constant.
/// Sends continue in the meantime.
pub struct Events {
    queue: mpsc::Receiver<Event>,
    cursor: Arc<Cursor>,
    /// The last delivered entry that is not yet processed.
    delivered: Option<u64>,
    /// The generation of a delivered [`Event::HistoryChanged`] that is not yet processed.
    new_generation: Option<String>,
}

impl Events {
    pub(crate) fn new(queue: mpsc::Receiver<Event>, cursor: Arc<Cursor>) -> Self {
        Self {
            queue,
            cursor,
            delivered: None,
            new_generation: None,
        }
    }

    /// Returns the next event, or `None` if the session has ended. Cancel-safe: an event is either
    /// returned or stays in the queue.
    pub async fn next(&mut self) -> Option<Event> {
        self.commit();
        let event = self.queue.recv().await;
        self.note(event.as_ref());
        event
    }

    /// Confirms that the last event was processed, without requesting another one.
    pub fn commit(&mut self) {
        // First, because it resets the cursor to 0, and `advance` never moves backward.
        if let Some(generation) = self.new_generation.take() {
            self.cursor.restart(generation);
        }
        // A failed save only repeats events after a restart, and the next save makes up for it.
        if let Some(seq) = self.delivered.take()
            && let Err(error) = self.cursor.advance(seq)
        {
            tracing::warn!(cursor = seq, %error, "cannot save cursor");
        }
    }

    /// Returns the `inbox_seq` of the last processed message.
    pub fn cursor(&self) -> u64 {
        self.cursor.processed()
    }

    /// Records what the next [`Events::commit`] confirms.
    fn note(&mut self, event: Option<&Event>) {
        self.delivered = match event {
            Some(
                Event::Message(entry)
                | Event::ConversationState(entry)
                | Event::Contact(entry)
                | Event::UnknownEntry(entry),
            ) => Some(entry.inbox_seq),
            Some(Event::HistoryChanged {
                history_generation,
                inbox_cursor,
            }) => {
                self.new_generation = Some(history_generation.clone());
                Some(*inbox_cursor)
            }
            // The cursor stays, because 0 never advances it. But `advance` also saves the first
            // generation that the session has learned.
            Some(Event::Connected { .. }) => Some(0),
            _ => None,
        };
    }
}

impl Stream for Events {
    type Item = Event;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        self.commit();
        let event = std::task::ready!(self.queue.poll_recv(cx));
        self.note(event.as_ref());
        Poll::Ready(event)
    }
}

impl std::fmt::Debug for Events {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Events")
            .field("cursor", &self.cursor())
            .field("delivered", &self.delivered)
            .finish_non_exhaustive()
    }
}
