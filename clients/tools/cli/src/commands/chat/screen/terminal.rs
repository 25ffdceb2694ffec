//! The terminal in full-screen mode. This module owns its modes and the thread that reads it.
//!
//! The terminal is restored however the chat ends, including by a panic.

use std::io::{self, Stdout, Write};
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use anyhow::Context;
use ratatui::backend::CrosstermBackend;
use ratatui::crossterm::cursor::Show;
use ratatui::crossterm::event::{self, DisableBracketedPaste, EnableBracketedPaste};
use ratatui::crossterm::execute;
use ratatui::crossterm::terminal::{
    EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode,
};
use ratatui::layout::Size;
use tokio::sync::mpsc;

use crate::commands::chat::screen::draw::draw;
use crate::commands::chat::screen::model::Model;

/// Maximum number of queued events. The terminal buffers the others.
const EVENTS_MAX: usize = 64;
/// Reports mouse buttons and the wheel (mode 1000) in the SGR encoding (1006). The command of
/// crossterm would also report every movement.
const MOUSE_ON: &[u8] = b"\x1b[?1000h\x1b[?1006h";
const MOUSE_OFF: &[u8] = b"\x1b[?1006l\x1b[?1000l";
/// Exit code of a Rust program that panics.
const PANIC_EXIT_CODE: i32 = 101;

/// Whether the modes need restoring. It is global, because the panic hook cannot reach `Terminal`.
static IS_OPEN: AtomicBool = AtomicBool::new(false);
static PANIC_HOOK: Once = Once::new();

/// The terminal in full-screen mode. Its modes are restored when it is dropped.
pub struct Terminal {
    terminal: ratatui::Terminal<CrosstermBackend<Stdout>>,
    events: mpsc::Receiver<event::Event>,
}

impl Terminal {
    pub fn open() -> anyhow::Result<Self> {
        PANIC_HOOK.call_once(restore_on_panic);
        let could_not = "cannot set up the terminal";
        enable_raw_mode().context(could_not)?;
        // This precedes `enter`, so that a failure there leaves raw mode again.
        IS_OPEN.store(true, Ordering::SeqCst);
        let opened = Self::enter().context(could_not);
        if opened.is_err() {
            restore();
        }
        opened
    }

    fn enter() -> anyhow::Result<Self> {
        let mut out = io::stdout();
        execute!(out, EnterAlternateScreen, EnableBracketedPaste)?;
        out.write_all(MOUSE_ON)?;
        let terminal = ratatui::Terminal::new(CrosstermBackend::new(out))?;
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        // The thread ends with the process, or after the first event without a receiver.
        thread::Builder::new()
            .name("terminal".to_owned())
            .spawn(move || {
                while let Ok(event) = event::read() {
                    if sender.blocking_send(event).is_err() {
                        return;
                    }
                }
            })?;
        Ok(Self { terminal, events })
    }

    pub fn size(&self) -> anyhow::Result<Size> {
        Ok(self.terminal.size()?)
    }

    pub fn draw(&mut self, model: &Model) -> anyhow::Result<()> {
        let drawn = self.terminal.draw(|frame| draw(model, frame));
        drawn.map(drop).context("cannot write to the terminal")
    }

    /// Returns the next key, paste, click or size; `None` after the terminal has closed.
    /// Cancel-safe.
    pub async fn next(&mut self) -> Option<event::Event> {
        self.events.recv().await
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        restore();
    }
}

/// Reverts the changes of `open`, once. Errors are ignored, because a closed terminal needs no
/// restoration.
fn restore() {
    if IS_OPEN.swap(false, Ordering::SeqCst) {
        let mut out = io::stdout();
        let _ = out.write_all(MOUSE_OFF);
        let _ = execute!(out, DisableBracketedPaste, LeaveAlternateScreen, Show);
        let _ = disable_raw_mode();
    }
}

/// Ends the chat after a panic in any thread. It restores the terminal first, because a message on
/// the alternate screen would vanish. It exits, because other threads would keep drawing.
fn restore_on_panic() {
    let print_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let was_open = IS_OPEN.load(Ordering::SeqCst);
        restore();
        print_panic(panic);
        if was_open {
            std::process::exit(PANIC_EXIT_CODE);
        }
    }));
}
