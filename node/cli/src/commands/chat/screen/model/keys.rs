//! Handles keys, the mouse, and typed commands.

use carillon_client::{ClientMessageId, ConversationId};
use ratatui::crossterm::event::{
    Event as TerminalEvent, KeyCode, KeyEvent, KeyEventKind, KeyModifiers, MouseButton, MouseEvent,
    MouseEventKind,
};
use ratatui::layout::{Position, Size};

use super::{
    COMMANDS_MAX, Connection, LoadState, Model, OUTGOING_MAX, OutgoingMessage, TYPING_INTERVAL_MS,
};
use crate::commands::chat::screen::event::Effect;
use crate::commands::chat::screen::overlay::{Overlay, help, page_rows, text_rows};
use crate::commands::chat::slash::{self, Line};

/// Number of rows that one step of the mouse wheel scrolls.
const WHEEL_ROWS: isize = 3;
/// Number of rows that remain visible when a page is scrolled.
const PAGE_OVERLAP_ROWS: usize = 2;

impl Model {
    pub(super) fn terminal_event(&mut self, event: TerminalEvent) {
        match event {
            TerminalEvent::Key(key) if key.kind != KeyEventKind::Release => self.key(key),
            TerminalEvent::Paste(text) => self.paste(&text),
            TerminalEvent::Mouse(mouse) => self.mouse(mouse),
            TerminalEvent::Resize(width, height) => self.size = Size { width, height },
            _ => {}
        }
    }

    fn key(&mut self, key: KeyEvent) {
        match (key.code, key.modifiers) {
            (KeyCode::Char('c'), KeyModifiers::CONTROL) => self.leave(),
            (KeyCode::Char('d'), KeyModifiers::CONTROL) if self.input.is_empty() => self.leave(),
            (KeyCode::F(1), _) => match self.overlay.take() {
                Some(_) => {}
                None => self.overlay = Some(help()),
            },
            (KeyCode::Char('n'), KeyModifiers::CONTROL) => self.step(1),
            (KeyCode::Char('p'), KeyModifiers::CONTROL) => self.step(-1),
            (KeyCode::Down, KeyModifiers::ALT) => self.step(1),
            (KeyCode::Up, KeyModifiers::ALT) => self.step(-1),
            _ if self.overlay.is_some() => self.overlay_key(key),
            (KeyCode::PageUp, _) => self.scroll(-self.page()),
            (KeyCode::PageDown, _) => self.scroll(self.page()),
            (KeyCode::Esc, _) => {
                self.note = None;
                self.show_latest();
            }
            (KeyCode::Enter, KeyModifiers::NONE) => self.submit(),
            _ => {
                self.input.key(key);
                self.tell_typing();
            }
        }
    }

    fn page(&self) -> isize {
        let rows = self.viewport().height.saturating_sub(PAGE_OVERLAP_ROWS);
        isize::try_from(rows.max(1)).unwrap_or(1)
    }

    fn scroll(&mut self, rows: isize) {
        let view = self.viewport();
        if let Some(open) = &mut self.open {
            open.timeline.scroll(rows, view);
            if open.older == LoadState::Failed {
                open.older = LoadState::Idle;
            }
        }
    }

    fn show_latest(&mut self) {
        if let Some(open) = &mut self.open {
            open.timeline.show_latest();
        }
    }

    fn paste(&mut self, text: &str) {
        self.overlay = None;
        if !self.input.paste(text) {
            self.complain("This text is too long: a message has at most 64 KiB.");
        }
        self.tell_typing();
    }

    fn mouse(&mut self, mouse: MouseEvent) {
        let rows = match mouse.kind {
            MouseEventKind::ScrollUp => -WHEEL_ROWS,
            MouseEventKind::ScrollDown => WHEEL_ROWS,
            MouseEventKind::Down(MouseButton::Left) if self.overlay.is_some() => return,
            MouseEventKind::Down(MouseButton::Left) => {
                let position = Position::new(mouse.column, mouse.row);
                if let Some(index) = self.areas().conversation_at(position)
                    && let Some(conversation) = self.conversations.list().get(index)
                {
                    let id = conversation.id.clone();
                    self.open(&id);
                }
                return;
            }
            _ => return,
        };
        match self.overlay {
            Some(_) => self.scroll_overlay(rows),
            None => self.scroll(rows),
        }
    }

    fn overlay_key(&mut self, key: KeyEvent) {
        let page = isize::try_from(page_rows(self.size)).unwrap_or(1);
        match key.code {
            KeyCode::Up => self.scroll_overlay(-1),
            KeyCode::Down => self.scroll_overlay(1),
            KeyCode::PageUp => self.scroll_overlay(-page),
            KeyCode::PageDown => self.scroll_overlay(page),
            KeyCode::Enter => {
                if let Some(Overlay::Conversations { selected }) = self.overlay.take()
                    && self.conversations.get(&selected).is_some()
                {
                    self.open(&selected);
                }
            }
            KeyCode::Esc | KeyCode::Char('q') => self.overlay = None,
            // Typing closes the overlay.
            KeyCode::Char(_) => {
                self.overlay = None;
                self.input.key(key);
            }
            _ => {}
        }
    }

    fn scroll_overlay(&mut self, rows: isize) {
        let size = self.size;
        match &mut self.overlay {
            Some(Overlay::Text { lines, top, .. }) => {
                let last_top = text_rows(lines, size).len().saturating_sub(page_rows(size));
                *top = top.saturating_add_signed(rows).min(last_top);
            }
            Some(Overlay::Conversations { selected }) => {
                let list = self.conversations.list();
                let index = list.iter().position(|it| it.id == *selected);
                let index = index.unwrap_or(0).saturating_add_signed(rows.signum());
                if let Some(conversation) = list.get(index) {
                    selected.clone_from(&conversation.id);
                }
            }
            None => {}
        }
    }

    /// Opens the conversation that is this many steps further down the list.
    fn step(&mut self, steps: isize) {
        self.overlay = None;
        let present = self.open.as_ref().map(|open| open.id.as_str());
        let next = self.conversations.neighbour(present, steps);
        if let Some(id) = next.map(str::to_owned) {
            self.open(&id);
        }
    }

    /// Sends typing notices with a limited rate.
    fn tell_typing(&mut self) {
        let is_message = !self.input.is_empty() && !self.input.text().starts_with('/');
        let is_due = self.now_ms >= self.typing_sent_ms + TYPING_INTERVAL_MS;
        if let Some(open) = &self.open
            && is_message
            && is_due
            && matches!(self.connection, Connection::Connected { .. })
        {
            self.typing_sent_ms = self.now_ms;
            self.effects.push(Effect::SendTyping {
                conversation: open.id.clone(),
            });
        }
    }

    fn submit(&mut self) {
        let typed = self.input.text();
        let command = slash::parse(&typed);
        if let Line::Say(text) = command {
            self.send(text);
            return;
        }
        self.input.submit();
        self.note = None;
        if let Err(reason) = self.command(command) {
            // Keep the text, so that the user can correct it.
            self.input.set_text(&typed);
            self.complain(reason);
        }
    }

    fn send(&mut self, text: String) {
        if let Connection::Ended { reason } = &self.connection {
            let reason = format!("This session has ended: {reason}. Press Ctrl-C to leave.");
            self.complain(reason);
            return;
        }
        if self.outgoing.len() >= OUTGOING_MAX {
            self.complain("Too many messages are not stored yet. Try again later.");
            return;
        }
        let Some(open) = &mut self.open else {
            self.complain(NO_CONVERSATION);
            return;
        };
        let client_message_id = ClientMessageId::random().as_str().to_owned();
        open.timeline.send(&client_message_id, &text, self.now_ms);
        open.timeline.show_latest();
        self.outgoing.push(OutgoingMessage {
            conversation: open.id.clone(),
            client_message_id: client_message_id.clone(),
            text: text.clone(),
            sent_at_ms: self.now_ms,
        });
        self.effects.push(Effect::Send {
            conversation: open.id.clone(),
            client_message_id,
            text,
        });
        // Send a typing notice for the first key of the next message at once.
        self.typing_sent_ms = 0;
        self.note = None;
        self.input.submit();
    }

    /// Runs a command, or returns what is wrong with it.
    fn command(&mut self, command: Line) -> Result<(), String> {
        let is_local = matches!(command, Line::Quit | Line::Help);
        if self.running_commands >= COMMANDS_MAX && !is_local {
            return Err("Earlier commands are still running. Try again later.".into());
        }
        let before = self.effects.len();
        self.begin_command(command)?;
        let begun = self.effects[before..].iter().filter(|it| it.is_command());
        self.running_commands += begun.count();
        Ok(())
    }

    fn begin_command(&mut self, command: Line) -> Result<(), String> {
        match command {
            Line::Blank | Line::Say(_) => {}
            Line::Quit => self.leave(),
            Line::Help => self.overlay = Some(help()),
            Line::Wrong(reason) => return Err(reason),
            Line::List => {
                let present = self.open.as_ref().map(|open| open.id.clone());
                let first = || self.conversations.list().first().map(|it| it.id.clone());
                self.overlay = Some(Overlay::Conversations {
                    selected: present.or_else(first).unwrap_or_default(),
                });
                self.list_conversations();
            }
            Line::Switch(words) => {
                // The list may not contain the ID.
                let direct = ConversationId::direct(&self.user, &words);
                let id = match self.conversations.find(&words) {
                    Some(id) => id.into(),
                    // The title of a direct conversation is the user's name, not the ID.
                    None if self.conversations.get(direct.as_str()).is_some() => direct,
                    None => ConversationId::named(&self.user, &words),
                };
                self.open(id.as_str());
            }
            Line::With(user) => {
                let id = ConversationId::direct(&self.user, &user);
                self.open(id.as_str());
            }
            Line::New { name, members } => {
                self.effects.push(Effect::CreateGroup { name, members });
            }
            Line::Search(query) => {
                let conversation = self.open.as_ref().map(|open| open.id.clone());
                self.effects.push(Effect::Search {
                    conversation,
                    query,
                });
            }
            other => self.command_here(other)?,
        }
        Ok(())
    }

    /// Runs a command for the open conversation.
    fn command_here(&mut self, command: Line) -> Result<(), String> {
        let open = self.open.as_ref().ok_or(NO_CONVERSATION)?;
        let conversation = open.id.clone();
        let seq_of_last = |is_own| {
            let message = open.timeline.last_message(is_own);
            message.map(|message| message.seq)
        };
        let (last_own_seq, last_seq) = (seq_of_last(true), seq_of_last(false));
        let has_all = open.timeline.has_all();
        match command {
            Line::Add(members) => self.effects.push(Effect::AddMembers {
                conversation,
                members,
            }),
            Line::Members => self.effects.push(Effect::ListMembers { conversation }),
            Line::History(count) => {
                if has_all {
                    self.say("This is the beginning of the conversation.");
                } else {
                    self.load_older(count);
                }
                self.scroll(-self.page());
            }
            Line::Read => self.show_latest(),
            Line::React(reaction) => {
                let seq = last_seq.ok_or("There is no message to react to.")?;
                self.effects.push(Effect::React {
                    conversation,
                    seq,
                    reaction,
                });
            }
            Line::Edit(_) | Line::Delete if self.is_sending(&conversation) => {
                return Err("Your last message is not stored yet. Try again later.".into());
            }
            Line::Edit(text) => {
                let seq = last_own_seq.ok_or(NO_OWN_MESSAGE)?;
                self.effects.push(Effect::Edit {
                    conversation,
                    seq,
                    text,
                });
            }
            Line::Delete => {
                let seq = last_own_seq.ok_or(NO_OWN_MESSAGE)?;
                self.effects.push(Effect::Delete { conversation, seq });
            }
            _ => {}
        }
        Ok(())
    }

    fn is_sending(&self, conversation: &str) -> bool {
        self.outgoing
            .iter()
            .any(|it| it.conversation == conversation)
    }
}

const NO_CONVERSATION: &str = "No conversation is open. Start one with /with USER.";
const NO_OWN_MESSAGE: &str = "You have no recent message here.";
