//! Handles keys, the mouse, and typed commands.
//!
//! These methods of the full-screen chat do no I/O. They change the model, and queue *effects*,
//! such as a send, which the main loop carries out. An *overlay* is a box over the messages, such
//! as the help. The *pane* shows the open conversation. The *snapshot* has the user and the
//! conversation list, and the *note* is the last notice or error for the user.

use carillon_client::ConversationId;
use ratatui::crossterm::event::{
    Event as TerminalEvent, KeyCode, KeyEvent, KeyEventKind, KeyModifiers, MouseButton, MouseEvent,
    MouseEventKind,
};
use ratatui::layout::{Position, Size};

use super::{Effect, Model};
use crate::commands::chat::commands::NO_CONVERSATION;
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

    /// The order of the arms matters: keys before the overlay arm work everywhere, and an open
    /// overlay takes all others.
    fn key(&mut self, key: KeyEvent) {
        match (key.code, key.modifiers) {
            (KeyCode::Char('c'), KeyModifiers::CONTROL) => self.effects.push(Effect::Leave),
            (KeyCode::Char('d'), KeyModifiers::CONTROL) if self.input.is_empty() => {
                self.effects.push(Effect::Leave)
            }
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

    /// Returns the number of rows that PgUp and PgDn scroll.
    fn page(&self) -> isize {
        let rows = self.viewport().height.saturating_sub(PAGE_OVERLAP_ROWS);
        isize::try_from(rows.max(1)).unwrap_or(1)
    }

    fn scroll(&mut self, rows: isize) {
        let view = self.viewport();
        if let Some(pane) = &mut self.pane {
            pane.scroll(rows, view);
        }
    }

    fn show_latest(&mut self) {
        if let Some(pane) = &mut self.pane {
            pane.show_latest();
        }
    }

    fn paste(&mut self, text: &str) {
        self.overlay = None;
        if !self.input.paste(text) {
            self.complain("this text is too long: a message has at most 64 KiB");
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
                if let Some(index) = self.areas().conversation_at(position) {
                    self.open_at(index);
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
                    && let Some(index) = self.snapshot.position(&selected)
                {
                    self.open_at(index);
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
                let index = self.snapshot.position(selected).unwrap_or(0);
                // The selection moves by one, also for the wheel and the page keys.
                let index = index.saturating_add_signed(rows.signum());
                if let Some(summary) = self.snapshot.conversations.get(index) {
                    selected.clone_from(&summary.conversation_id);
                }
            }
            None => {}
        }
    }

    /// Opens the conversation that is this many steps further down the list, which wraps around.
    fn step(&mut self, steps: isize) {
        self.overlay = None;
        let count = self.snapshot.conversations.len();
        let present = self.open_id().and_then(|id| self.snapshot.position(id));
        // Adding `count` keeps a step back from the first row positive. `present` is `None` for an
        // empty list, so `count` is not 0.
        let next = present.map(|index| (index + count).saturating_add_signed(steps) % count);
        self.open_at(next.unwrap_or(0));
    }

    fn open_at(&mut self, index: usize) {
        if let Some(summary) = self.snapshot.conversations.get(index) {
            self.request_open(summary.conversation_id.clone());
        }
    }

    fn request_open(&mut self, id: String) {
        self.note = None;
        if self.open_id() != Some(&id) {
            self.effects.push(Effect::Open(id));
        }
    }

    /// Tells the other members that the user is typing, unless the text is a command.
    fn tell_typing(&mut self) {
        if self.pane.is_some() && !self.input.is_empty() && !self.input.text().starts_with('/') {
            self.effects.push(Effect::Typing);
        }
    }

    fn submit(&mut self) {
        let typed = self.input.submit();
        self.note = None;
        if let Err(reason) = self.run_line(slash::parse(&typed)) {
            // Keep the text, so that the user can correct it.
            self.input.set_text(&typed);
            self.complain(&reason);
        }
    }

    /// Sends a message or runs a command, or returns what is wrong with it.
    fn run_line(&mut self, line: Line) -> Result<(), String> {
        match line {
            Line::Blank => {}
            Line::Say(text) => {
                // The session has ended, so nothing can be sent. The note says why.
                if let Some(note) = self.end_note() {
                    return Err(note);
                }
                let pane = self.pane.as_mut().ok_or(NO_CONVERSATION)?;
                pane.show_latest();
                // A user who answers no longer needs the line above the unread messages.
                pane.remove_divider();
                self.effects.push(Effect::Send(text));
            }
            Line::List => {
                let first = self.snapshot.conversations.first();
                let first = first.map(|summary| summary.conversation_id.as_str());
                let selected = self.open_id().or(first).unwrap_or_default().to_owned();
                self.overlay = Some(Overlay::Conversations { selected });
            }
            Line::Switch(words) => self.request_open(self.snapshot.find(&words)),
            Line::With(user) => {
                self.request_open(ConversationId::direct(&self.snapshot.user, &user).into());
            }
            // The pane loads older messages when the user scrolls to them. So `/history` only
            // scrolls, by `count` rows of the screen, which may be fewer than `count` messages.
            Line::History(count) => {
                self.pane.as_ref().ok_or(NO_CONVERSATION)?;
                self.scroll(-isize::try_from(count).unwrap_or(0));
            }
            // The pane marks the conversation as read when it shows the newest message.
            Line::Read => self.show_latest(),
            Line::Call(call) => self.effects.push(Effect::Call(call)),
            Line::Help => self.overlay = Some(help()),
            Line::Quit => self.effects.push(Effect::Leave),
            Line::Wrong(reason) => return Err(reason),
        }
        Ok(())
    }
}
