//! The state of the chat, and its reactions to events.
//!
//! Pure: `update` takes an event with its time, and returns effects. `keys` handles keys, and
//! `session` the events and replies of the cluster.

pub mod input;
mod keys;
mod session;
pub mod timeline;

use carillon_client::ConversationId;
use ratatui::layout::Size;

use crate::commands::chat::revisions::Revisions;
use crate::commands::chat::screen::areas::Areas;
use crate::commands::chat::screen::conversations::{Conversation, Conversations};
use crate::commands::chat::screen::event::{Effect, Event};
use crate::commands::chat::screen::overlay::Overlay;
use crate::commands::chat::screen::text::safe;
use input::Input;
use timeline::{Timeline, Viewport};

/// Number of messages to load when a conversation is opened, and with each further page.
const PAGE_MESSAGES: u32 = 60;
/// Maximum number of messages to load when a conversation with more unread ones is opened.
const FIRST_PAGE_MESSAGES_MAX: u32 = 300;
/// Maximum number of messages that are not stored yet. Then the user must wait before sending more.
/// It is lower than the SDK's limit of messages in flight, so that a send never blocks the screen.
const OUTGOING_MAX: usize = 100;
/// Maximum number of concurrent commands.
const COMMANDS_MAX: usize = 8;
/// Maximum time to wait for outgoing messages when the chat ends.
const LEAVE_TIMEOUT_MS: i64 = 10_000;
/// How long a typing user is shown after the last notice.
const TYPING_SHOWN_MS: i64 = 6_000;
/// Interval between two typing notices of this user.
const TYPING_INTERVAL_MS: i64 = 3_000;

/// The connection to the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Connection {
    Connecting,
    Connected {
        endpoint: String,
    },
    Reconnecting,
    /// The session has ended permanently.
    Ended {
        reason: String,
    },
}

/// A sentence above the input box about the last command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    pub text: String,
    pub is_error: bool,
}

/// A message that is not stored yet.
#[derive(Debug)]
struct OutgoingMessage {
    conversation: String,
    client_message_id: String,
    text: String,
    sent_at_ms: i64,
}

/// The state of a load operation. After a failure, the next attempt waits for the user or for a new
/// connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LoadState {
    Idle,
    Running,
    Failed,
}

/// The open conversation.
#[derive(Debug)]
pub struct OpenConversation {
    pub id: String,
    pub title: String,
    /// The other user of a direct conversation.
    pub peer: Option<String>,
    pub is_peer_online: Option<bool>,
    /// A short description of a group's members or participants.
    pub details: String,
    details_loading: LoadState,
    /// The members may have changed since `details` were read.
    has_old_details: bool,
    /// The conversation that was open before.
    previous: Option<String>,
    pub timeline: Timeline,
    /// Typing users, with the time at which their notice expires.
    typing: Vec<(String, i64)>,
    newest: LoadState,
    older: LoadState,
    revisions: Revisions,
    changes: LoadState,
    /// The server has stored that the user has read everything through this number.
    marked_read_seq: u64,
}

impl OpenConversation {
    pub fn is_loading(&self) -> bool {
        self.newest == LoadState::Running
    }

    /// Whether the conversation could not be opened.
    pub fn has_failed(&self) -> bool {
        self.newest == LoadState::Failed
    }

    pub fn typing(&self) -> impl Iterator<Item = &str> {
        self.typing.iter().map(|(user, _)| user.as_str())
    }
}

/// The state of the chat screen. `update` returns the effects of an event.
#[derive(Debug)]
pub struct Model {
    pub user: String,
    pub size: Size,
    pub now_ms: i64,
    pub conversations: Conversations,
    pub open: Option<OpenConversation>,
    pub input: Input,
    pub note: Option<Note>,
    pub overlay: Option<Overlay>,
    pub connection: Connection,
    outgoing: Vec<OutgoingMessage>,
    running_commands: usize,
    is_listing: bool,
    /// The list may have changed since the running call has read it.
    has_old_list: bool,
    /// The chat is ending, and waits for outgoing messages until this time.
    leave_by_ms: Option<i64>,
    typing_sent_ms: i64,
    effects: Vec<Effect>,
}

impl Model {
    pub fn new(user: &str, size: Size, conversations: Vec<Conversation>) -> Self {
        let mut model = Self {
            user: user.to_owned(),
            size,
            now_ms: 0,
            conversations: Conversations::default(),
            open: None,
            input: Input::new(),
            note: None,
            overlay: None,
            connection: Connection::Connecting,
            outgoing: Vec::new(),
            running_commands: 0,
            is_listing: false,
            has_old_list: false,
            leave_by_ms: None,
            typing_sent_ms: 0,
            effects: Vec::new(),
        };
        model.conversations.replace(conversations);
        model
    }

    /// Opens the given conversation, or the most recent one.
    pub fn start(&mut self, now_ms: i64, conversation: Option<String>) -> Vec<Effect> {
        self.now_ms = now_ms;
        let recent = || self.conversations.neighbour(None, 1).map(str::to_owned);
        if let Some(id) = conversation.or_else(recent) {
            self.open(&id);
        }
        self.finish_update()
    }

    /// Processes an event.
    pub fn update(&mut self, now_ms: i64, event: Event) -> Vec<Effect> {
        self.now_ms = now_ms;
        match event {
            Event::Terminal(event) => self.terminal_event(event),
            Event::Session(event) => self.session_event(event),
            Event::Reply(reply) => self.reply(reply),
            Event::Timer => {}
            Event::Terminated => self.leave(),
        }
        self.finish_update()
    }

    /// Returns the time at which `Event::Timer` is due.
    pub fn next_timer_ms(&self) -> Option<i64> {
        let typing = self.open.iter().flat_map(|open| &open.typing);
        typing
            .map(|(_, until)| *until)
            .chain(self.leave_by_ms)
            .min()
    }

    /// Returns the number of messages that are not confirmed as stored.
    pub fn outgoing_count(&self) -> usize {
        self.outgoing.len()
    }

    pub fn is_leaving(&self) -> bool {
        self.leave_by_ms.is_some()
    }

    /// Returns the area of the messages on the screen.
    pub fn viewport(&self) -> Viewport {
        let messages = self.areas().messages;
        Viewport {
            width: messages.width.into(),
            height: messages.height.into(),
            now_ms: self.now_ms,
        }
    }

    pub fn areas(&self) -> Areas {
        let note = self.note.as_ref().map(|note| note.text.as_str());
        Areas::new(self.size, self.input.rows(), note)
    }

    fn say(&mut self, text: impl AsRef<str>) {
        self.note = Some(Note {
            text: safe(text.as_ref()),
            is_error: false,
        });
    }

    fn complain(&mut self, text: impl AsRef<str>) {
        self.note = Some(Note {
            text: safe(text.as_ref()),
            is_error: true,
        });
    }

    /// Opens a conversation, which may not be in the list yet.
    fn open(&mut self, id: &str) {
        let is_same = |open: &OpenConversation| open.id == id && open.newest != LoadState::Failed;
        if self.open.as_ref().is_some_and(is_same) {
            return;
        }
        self.keep_draft();
        self.note = None;
        let direct = ConversationId::from(id);
        let peer = direct.direct_peer(&self.user).map(str::to_owned);
        let known = self.conversations.get(id).cloned().unwrap_or_default();
        let title = match known.title.as_str() {
            "" => safe(peer.as_deref().unwrap_or(id)),
            title => title.to_owned(),
        };
        let mut timeline = Timeline::new(&self.user);
        for it in self.outgoing.iter().filter(|it| it.conversation == id) {
            timeline.send(&it.client_message_id, &it.text, it.sent_at_ms);
        }
        self.input.set_placeholder(format!("Message {title}"));
        self.input.set_text(&known.draft);
        let previous = self.open.as_ref().filter(|open| !open.has_failed());
        let previous = previous.map(|open| open.id.clone());
        self.open = Some(OpenConversation {
            id: id.to_owned(),
            title,
            peer,
            is_peer_online: None,
            details: String::new(),
            details_loading: LoadState::Idle,
            has_old_details: false,
            previous,
            timeline,
            typing: Vec::new(),
            newest: LoadState::Idle,
            older: LoadState::Idle,
            revisions: Revisions::default(),
            changes: LoadState::Idle,
            marked_read_seq: 0,
        });
        let unread = known.unread.saturating_add(PAGE_MESSAGES / 2);
        self.load_newest(unread.clamp(PAGE_MESSAGES, FIRST_PAGE_MESSAGES_MAX));
    }

    fn keep_draft(&mut self) {
        let text = self.input.text();
        if let Some(open) = &self.open
            && let Some(conversation) = self.conversations.get_mut(&open.id)
        {
            conversation.draft = text;
        }
    }

    fn load_newest(&mut self, message_count: u32) {
        if let Some(open) = &mut self.open {
            open.newest = LoadState::Running;
            self.effects.push(Effect::Open {
                conversation: open.id.clone(),
                peer: open.peer.clone(),
                message_count,
            });
        }
    }

    fn load_older(&mut self, message_count: u32) {
        if let Some(open) = &mut self.open {
            open.older = LoadState::Running;
            self.effects.push(Effect::LoadOlder {
                conversation: open.id.clone(),
                before_seq: open.timeline.oldest_seq(),
                message_count,
            });
        }
    }

    /// Loads the list of conversations again.
    fn list_conversations(&mut self) {
        self.has_old_list = std::mem::replace(&mut self.is_listing, true);
        if !self.has_old_list {
            self.effects.push(Effect::ListConversations);
        }
    }

    /// Reads the changes that the stream has not delivered, with one call at a time.
    fn load_changes(&mut self) {
        if let Some(open) = &mut self.open
            && (open.newest, open.changes) == (LoadState::Idle, LoadState::Idle)
            && let Some(after_revision) = open.revisions.missing_after()
        {
            open.changes = LoadState::Running;
            self.effects.push(Effect::LoadChanges {
                conversation: open.id.clone(),
                after_revision,
            });
        }
    }

    /// Reads the description of the members again after a change, one at a time.
    fn load_details(&mut self) {
        if let Some(open) = &mut self.open
            && open.has_old_details
            && open.details_loading != LoadState::Running
        {
            open.has_old_details = false;
            open.details_loading = LoadState::Running;
            self.effects.push(Effect::LoadDetails {
                conversation: open.id.clone(),
            });
        }
    }

    /// Ends the chat after all messages are stored. The second call ends it at once.
    fn leave(&mut self) {
        if self.leave_by_ms.is_some() || self.outgoing.is_empty() {
            self.effects.push(Effect::Leave);
        } else {
            self.leave_by_ms = Some(self.now_ms + LEAVE_TIMEOUT_MS);
        }
    }

    /// Runs the common steps after each event.
    fn finish_update(&mut self) -> Vec<Effect> {
        self.input.set_width(self.areas().input_text.width);
        let view = self.viewport();
        let now_ms = self.now_ms;
        if let Some(open) = &mut self.open {
            open.typing.retain(|(_, until)| *until > now_ms);
            open.timeline.settle(view);
            if open.timeline.wants_newest() && open.newest == LoadState::Idle {
                open.timeline.clear_stored();
                self.load_newest(PAGE_MESSAGES);
            } else if open.timeline.wants_older(view)
                && (open.newest, open.older) == (LoadState::Idle, LoadState::Idle)
            {
                self.load_older(PAGE_MESSAGES);
            }
        }
        self.load_changes();
        self.mark_read();
        let is_over = self
            .leave_by_ms
            .is_some_and(|by| by <= now_ms || self.outgoing.is_empty());
        if is_over && !self.effects.contains(&Effect::Leave) {
            self.effects.push(Effect::Leave);
        }
        std::mem::take(&mut self.effects)
    }

    /// Marks messages as read when the newest one is visible.
    fn mark_read(&mut self) {
        let Some(open) = self
            .open
            .as_mut()
            .filter(|open| open.newest == LoadState::Idle)
        else {
            return;
        };
        if let Some(seq) = open.timeline.seen_seq()
            && seq > open.marked_read_seq
        {
            open.marked_read_seq = seq;
            self.effects.push(Effect::MarkRead {
                conversation: open.id.clone(),
                seq,
            });
            if let Some(conversation) = self.conversations.get_mut(&open.id) {
                conversation.unread = 0;
                conversation.read_seq = seq;
            }
        }
    }
}

#[cfg(test)]
pub mod tests;
