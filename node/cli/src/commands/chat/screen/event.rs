//! Events for the model, and effects that it requests. Both are independent of the SDK.

use ratatui::crossterm::event::Event as TerminalEvent;
use ratatui::text::Line;

use crate::commands::chat::screen::conversations::Conversation;
use crate::commands::chat::screen::message::Entry;

/// An event.
#[derive(Debug)]
pub enum Event {
    /// A key, a paste, a mouse action, or a new size.
    Terminal(TerminalEvent),
    Session(SessionEvent),
    Reply(Reply),
    /// The time of `Model::next_timer_ms` has come.
    Timer,
    /// The process received a signal to terminate.
    Terminated,
}

/// An event from the cluster that is not a reply.
#[derive(Debug)]
pub enum SessionEvent {
    /// The next entry of a conversation.
    Entry {
        conversation: String,
        entry: Entry,
        /// The unread count after this entry; 0 if the server sent none.
        unread: u32,
        /// The new name of the group, if this entry changes it.
        new_name: Option<String>,
    },
    /// Messages of a watched conversation have changed.
    Updated {
        conversation: String,
        changes: Changes,
    },
    /// The user's settings for a conversation have changed, perhaps on another device.
    ConversationState {
        conversation: String,
        unread: u32,
        /// The user has read everything through this number.
        read_seq: u64,
        is_pinned: bool,
        is_muted: bool,
        /// False if the conversation left the list, because it was archived or removed.
        is_listed: bool,
    },
    Typing {
        conversation: String,
        user: String,
        has_stopped: bool,
    },
    /// Another user has read everything through `seq`.
    Read {
        conversation: String,
        user: String,
        seq: u64,
    },
    Presence {
        user: String,
        is_online: bool,
    },
    Connected {
        endpoint: String,
    },
    /// The session is disconnected and reconnects automatically.
    Disconnected,
    /// Entries are missing. Load the conversation again, or all of them if it is `None`.
    Missed {
        conversation: Option<String>,
        /// The last entry, if it is known.
        through_seq: u64,
    },
    /// The cluster may have lost messages. Load everything again.
    HistoryChanged,
    /// The session was too slow for a live room, and messages were skipped.
    Skipped {
        conversation: String,
        message_count: u32,
    },
    /// This chat has left the live room.
    RoomLeft {
        reason: String,
    },
}

/// An effect that the model requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    Send {
        conversation: String,
        client_message_id: String,
        text: String,
    },
    /// Watch a conversation, and load its name, members and newest messages.
    Open {
        conversation: String,
        /// The other user of a direct conversation.
        peer: Option<String>,
        message_count: u32,
    },
    LoadOlder {
        conversation: String,
        before_seq: u64,
        message_count: u32,
    },
    /// Read the messages that changed after this revision.
    LoadChanges {
        conversation: String,
        after_revision: u64,
    },
    /// Read how far the other user of a direct conversation has read.
    LoadReceipt {
        conversation: String,
        peer: String,
    },
    /// Read the description of the members again.
    LoadDetails {
        conversation: String,
    },
    MarkRead {
        conversation: String,
        seq: u64,
    },
    SendTyping {
        conversation: String,
    },
    ListConversations,
    CreateGroup {
        name: String,
        members: Vec<String>,
    },
    AddMembers {
        conversation: String,
        members: Vec<String>,
    },
    ListMembers {
        conversation: String,
    },
    /// Search in this conversation, or in all if it is `None`.
    Search {
        conversation: Option<String>,
        query: String,
    },
    Edit {
        conversation: String,
        seq: u64,
        text: String,
    },
    Delete {
        conversation: String,
        seq: u64,
    },
    React {
        conversation: String,
        seq: u64,
        reaction: String,
    },
    /// End the chat.
    Leave,
}

impl Effect {
    /// Whether only a typed command causes this effect.
    pub fn is_command(&self) -> bool {
        matches!(
            self,
            Self::CreateGroup { .. }
                | Self::AddMembers { .. }
                | Self::ListMembers { .. }
                | Self::Search { .. }
                | Self::Edit { .. }
                | Self::Delete { .. }
                | Self::React { .. }
        )
    }
}

/// The result of an effect. Errors are sentences for the user.
#[derive(Debug)]
pub enum Reply {
    Sent {
        client_message_id: String,
        /// The message's number and time.
        outcome: Result<(u64, i64), String>,
    },
    Opened {
        conversation: String,
        outcome: Result<OpenedConversation, String>,
    },
    Older {
        conversation: String,
        /// The page ends before this message.
        before_seq: u64,
        outcome: Result<Page, String>,
    },
    Changes {
        conversation: String,
        /// `None` if the server no longer knows the changes.
        outcome: Result<Option<Changes>, String>,
    },
    Receipt {
        conversation: String,
        read_seq: u64,
    },
    Details {
        conversation: String,
        /// `None` if they cannot be read.
        details: Option<String>,
    },
    Conversations(Result<Vec<Conversation>, String>),
    Created(Result<Conversation, String>),
    /// A command is complete, optionally with a sentence for the user.
    Done(Result<Option<String>, String>),
    /// A command's result with several lines.
    Listing {
        title: String,
        lines: Vec<Line<'static>>,
    },
    /// The session has ended permanently.
    Ended {
        reason: String,
    },
}

/// Entries of a conversation, oldest first.
#[derive(Debug, Default)]
pub struct Page {
    pub entries: Vec<Entry>,
    /// Whether there are no older entries.
    pub is_complete: bool,
    /// The first and the last position that the page covers, including entries that are not shown.
    pub covered: Option<(u64, u64)>,
    /// The entries have all changes through this revision.
    pub revision: u64,
}

/// The messages that changed between two revisions, as they are now.
#[derive(Debug, Default)]
pub struct Changes {
    pub after_revision: u64,
    pub revision: u64,
    pub entries: Vec<Entry>,
}

#[derive(Debug, Default)]
pub struct OpenedConversation {
    /// The name of the group or of the other user; empty if it is not known.
    pub name: String,
    /// A short description of the members or participants.
    pub details: String,
    pub page: Page,
    /// In a direct conversation: the other user has read everything through this number.
    pub peer_read_seq: u64,
}
