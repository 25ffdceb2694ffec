//! The state of the screen, and its reactions to events.
//!
//! Pure: `update` takes an event with its time, and returns effects. `keys` handles keys.
//!
//! The main loop of the full-screen chat carries out the effects. A *snapshot* is a copy of what
//! the SDK shows now. `Effect::Open` does not switch the screen: the model switches when a snapshot
//! arrives with another open conversation.

pub mod input;
mod keys;
pub mod pane;

use std::collections::HashMap;

use carillon_sdk::ItemKind;
use carillon_sdk::proto as v1;
use ratatui::crossterm::event::Event as TerminalEvent;
use ratatui::layout::Size;

use crate::commands::chat::commands::{Details, Outcome};
use crate::commands::chat::screen::areas::Areas;
use crate::commands::chat::screen::overlay::{self, Overlay};
use crate::commands::chat::screen::text::safe;
use crate::commands::chat::slash::Call;
use crate::commands::chat::snapshot::{Connection, OpenConversation, Snapshot, unread};
use input::Input;
use pane::{Pane, Viewport};

#[derive(Debug)]
pub enum Event {
    /// A key, a paste, a mouse action, or a new size.
    Terminal(TerminalEvent),
    Changed(Box<Snapshot>),
    /// The result of `Effect::LoadDetails`; `None` if it has failed.
    Details {
        id: String,
        details: Option<Details>,
    },
    Outcome(Outcome),
    Failed(anyhow::Error),
}

/// An effect that the model requests. Most are for the open conversation.
#[derive(Debug, PartialEq, Eq)]
pub enum Effect {
    Open(String),
    Send(String),
    Typing,
    MarkRead,
    LoadOlder,
    JumpToNewest,
    LoadDetails,
    Call(Call),
    Leave,
}

/// A sentence above the input box about the last command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    pub text: String,
    pub is_error: bool,
}

/// The state of the chat screen. `update` returns the effects of an event.
#[derive(Debug)]
pub struct Model {
    pub size: Size,
    pub now_ms: i64,
    /// The last snapshot. Its open conversation is in `pane`.
    pub snapshot: Snapshot,
    pub pane: Option<Pane>,
    /// The name and the members of the open group. Snapshots lack them, so a separate call reads
    /// them.
    pub details: Details,
    pub input: Input,
    /// The texts that the user has typed in other conversations.
    pub drafts: HashMap<String, String>,
    pub note: Option<Note>,
    pub overlay: Option<Overlay>,
    /// The conversation to return to if the open one does not exist.
    previous: Option<String>,
    /// The newest system message for which `details` were requested; `None` before the first call.
    details_seq: Option<u64>,
    /// A call runs, maybe for an earlier conversation. Its result then starts the next one.
    is_loading_details: bool,
    effects: Vec<Effect>,
}

impl Model {
    pub fn new(snapshot: Snapshot, size: Size) -> Self {
        let mut model = Self {
            size,
            now_ms: 0,
            snapshot,
            pane: None,
            details: Details::default(),
            input: Input::new(),
            drafts: HashMap::new(),
            note: None,
            overlay: None,
            previous: None,
            details_seq: None,
            is_loading_details: false,
            effects: Vec::new(),
        };
        model.input.set_width(model.areas().input_text.width);
        model
    }

    pub fn update(&mut self, now_ms: i64, event: Event) -> Vec<Effect> {
        self.now_ms = now_ms;
        match event {
            Event::Terminal(event) => self.terminal_event(event),
            Event::Changed(snapshot) => self.changed(*snapshot),
            Event::Details { id, details } => {
                self.is_loading_details = false;
                // The user may have switched meanwhile. After a failure the old details stay, until
                // the next system message.
                if let Some(details) = details.filter(|_| self.open_id() == Some(&id)) {
                    self.details = details;
                }
            }
            Event::Outcome(outcome) => self.show_outcome(outcome),
            Event::Failed(error) => self.complain(&format!("{error:#}")),
        }

        if let Some(title) = self.title() {
            self.input.set_placeholder(format!("Message {title}"));
        }
        self.input.set_width(self.areas().input_text.width);
        let view = self.viewport();
        if let Some(pane) = &mut self.pane {
            self.effects.extend(pane.settle(view));
        }
        self.load_details();

        // `Open` goes last, because the other effects are for the conversation that is open now.
        self.effects
            .sort_by_key(|effect| matches!(effect, Effect::Open(_)));
        std::mem::take(&mut self.effects)
    }

    pub fn open(&self) -> Option<&OpenConversation> {
        self.pane.as_ref().map(Pane::conversation)
    }

    pub fn open_id(&self) -> Option<&str> {
        self.open().map(|open| open.id.as_str())
    }

    pub fn title(&self) -> Option<String> {
        let title = self.snapshot.title(self.open_id()?, &self.details.name);
        Some(safe(&title))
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

    fn say(&mut self, text: &str) {
        self.note = Some(Note {
            text: safe(text),
            is_error: false,
        });
    }

    fn complain(&mut self, text: &str) {
        self.note = Some(Note {
            text: safe(text),
            is_error: true,
        });
    }

    fn changed(&mut self, mut snapshot: Snapshot) {
        let open = snapshot.open.take();
        let old = std::mem::replace(&mut self.snapshot, snapshot);
        if let Some(open) = open {
            self.show_conversation(open);
        }
        if old.connection != self.snapshot.connection {
            if self.snapshot.connection == Connection::Restored {
                self.say("the cluster was restored or recovered; recent messages may be lost");
            } else if let Some(text) = self.end_note() {
                self.complain(&text);
            }
        }
    }

    /// Returns the note for a session that has ended; `None` while it lasts.
    fn end_note(&self) -> Option<String> {
        let Connection::Ended { reason } = &self.snapshot.connection else {
            return None;
        };
        let reason = reason.trim_end_matches('.');
        Some(format!(
            "this session has ended: {reason}; press Ctrl-C to leave"
        ))
    }

    fn show_conversation(&mut self, open: OpenConversation) {
        if self.open_id() != Some(&open.id) {
            self.switch_to(&open.id);
        }
        let Some(pane) = &mut self.pane else {
            return;
        };
        // An error stays in the snapshots, but is shown only once.
        let is_new = open.state.error != pane.conversation().state.error;
        let error = open.state.error.clone().filter(|_| is_new);
        let is_unknown = open.items.is_empty() && self.snapshot.get(&open.id).is_none();
        pane.show(open);
        if let Some(error) = error {
            self.complain(&error.message);
            // The conversation failed, has no messages and is in no list: probably a mistyped ID.
            if is_unknown {
                self.effects.extend(self.previous.take().map(Effect::Open));
            }
        }
    }

    /// Replaces the pane, the draft and the details with those of another conversation.
    fn switch_to(&mut self, id: &str) {
        self.previous = self.open_id().map(str::to_owned);
        // Text that was typed before the first conversation opened stays in the input box.
        if let Some(previous) = &self.previous {
            if !self.input.is_empty() {
                self.drafts.insert(previous.clone(), self.input.text());
            }
            self.input
                .set_text(&self.drafts.remove(id).unwrap_or_default());
        }
        let summary = self.snapshot.get(id).filter(|summary| unread(summary) > 0);
        let state = summary.and_then(|summary| summary.state.as_ref());
        let unread_after_seq = state.map(|state| state.read_seq);
        self.pane = Some(Pane::new(&self.snapshot.user, unread_after_seq));
        (self.details, self.details_seq) = (Details::default(), None);
    }

    /// Reads the details of a group again after a system message, with one call at a time.
    fn load_details(&mut self) {
        let is_loaded_group =
            |open: &&OpenConversation| open.peer.is_none() && !open.state.is_loading;
        let Some(open) = self.open().filter(is_loaded_group) else {
            return;
        };
        let newest = open
            .items
            .iter()
            .rfind(|item| item.kind == ItemKind::System);
        // Each change of the name or the members adds a system message. `Some(0)` is greater than
        // `None`, so the first call happens without one, too.
        let seq = Some(newest.map_or(0, |item| item.message.seq));
        if seq > self.details_seq && !self.is_loading_details {
            (self.details_seq, self.is_loading_details) = (seq, true);
            self.effects.push(Effect::LoadDetails);
        }
    }

    fn show_outcome(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Done => {}
            Outcome::Note(text) => self.say(text),
            Outcome::Open(id) => self.effects.push(Effect::Open(id)),
            Outcome::Members(members) => {
                self.overlay = Some(overlay::members(&members, &self.snapshot.user));
            }
            Outcome::Found { query, hits, older } => {
                self.overlay = Some(overlay::search_results(&query, &hits, older));
            }
        }
    }

    /// Whether the user has chosen fewer notifications than for all messages.
    pub fn is_muted(&self, summary: &v1::ConversationSummary) -> bool {
        let level_of = |summary: &v1::ConversationSummary| {
            let state = summary.state.as_ref();
            let setting = state.and_then(|state| state.notifications.as_ref());
            crate::format::notification_level(setting, self.now_ms)
        };
        // A thread without a level of its own has that of its parent.
        let root = summary.root.as_ref();
        let parent = root.and_then(|root| self.snapshot.get(&root.conversation_id));
        let level = match (level_of(summary), parent) {
            (v1::NotificationLevel::Unspecified, Some(parent)) => level_of(parent),
            (level, _) => level,
        };
        matches!(
            level,
            v1::NotificationLevel::Mentions | v1::NotificationLevel::None
        )
    }
}

#[cfg(test)]
pub mod tests;
