//! The full-screen chat.
//!
//! `model` decides and `draw` draws. This loop connects them to the terminal and to the views of
//! the SDK. It draws only after an event.
//!
//! The model turns each event into *effects*, such as a send, and does no I/O itself. The loop
//! carries them out in order. An effect that needs the cluster runs in `calls`, and its result
//! returns as an event, so an outage never blocks the keyboard.

mod areas;
mod draw;
mod model;
mod overlay;
mod rows;
mod terminal;
mod text;

use std::collections::VecDeque;

use anyhow::Context;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::commands::chat::commands::Outcome;
use crate::commands::chat::views::{ConversationViews, Views};
use crate::format::now_ms;
use model::{Effect, Event, Model};
use terminal::Terminal;

/// Maximum number of terminal events to process before the screen is drawn again.
const EVENTS_PER_FRAME_MAX: usize = 100;
/// Maximum number of concurrent calls. Then the user must wait with the next command. The screen's
/// own loads count, too, but are never rejected.
const CALLS_MAX: usize = 16;

/// Runs the chat until the user leaves. Without `start`, it opens the first conversation.
pub async fn run(views: &mut Views, start: Option<String>) -> anyhow::Result<()> {
    // The screen has no control that loads more of the list, so it starts with a further page.
    views.list.load_more().await?;
    let snapshot = views.snapshot().await;
    let first = snapshot.conversations.first();
    let start = start.or(first.map(|summary| summary.conversation_id.clone()));
    let terminal = Terminal::open()?;
    let mut screen = Screen {
        model: Model::new(snapshot, terminal.size()?),
        views,
        terminal,
        effects: start.map(Effect::Open).into_iter().collect(),
        calls: FuturesUnordered::new(),
    };
    screen.run().await
}

struct Screen<'a> {
    views: &'a mut Views,
    model: Model,
    terminal: Terminal,
    effects: VecDeque<Effect>,
    /// The calls that wait for the cluster.
    calls: FuturesUnordered<BoxFuture<'static, Event>>,
}

impl Screen<'_> {
    async fn run(&mut self) -> anyhow::Result<()> {
        for count in 1.. {
            while let Some(effect) = self.effects.pop_front() {
                if effect == Effect::Leave {
                    return Ok(());
                }
                if let Err(error) = self.carry_out(effect).await {
                    self.update(Event::Failed(error));
                }
            }

            // Keys that already wait share one frame. The count forces a frame during a long burst.
            if count % EVENTS_PER_FRAME_MAX != 0
                && let Some(Some(event)) = self.terminal.next().now_or_never()
            {
                self.update(Event::Terminal(event));
                continue;
            }

            self.terminal.draw(&self.model)?;
            let event = tokio::select! {
                event = self.terminal.next() => match event {
                    Some(event) => Event::Terminal(event),
                    None => break,
                },
                () = self.views.changed() => Event::Changed(Box::new(self.views.snapshot().await)),
                Some(event) = self.calls.next() => event,
            };
            self.update(event);
        }
        Ok(())
    }

    fn update(&mut self, event: Event) {
        self.effects.extend(self.model.update(now_ms(), event));
    }

    /// Waits only for the store of the SDK, never for the cluster.
    async fn carry_out(&mut self, effect: Effect) -> anyhow::Result<()> {
        let commands = self.views.commands();
        match effect {
            Effect::Open(id) => {
                let opened = ConversationViews::open(&self.views.chat, &id).await;
                self.views.open = Some(opened.context("cannot open this conversation")?);
                // The model must switch now: a key that already waits belongs to the new
                // conversation.
                let snapshot = self.views.snapshot().await;
                self.update(Event::Changed(Box::new(snapshot)));
            }
            Effect::Send(text) => {
                let timeline = commands.timeline()?;
                timeline.send(text).await.context("not sent")?;
                timeline.set_typing(false).await?;
            }
            Effect::Typing => commands.timeline()?.set_typing(true).await?,
            Effect::MarkRead => commands.timeline()?.mark_read().await?,
            Effect::LoadOlder => self.start(async move {
                let loaded = commands.timeline()?.load_older().await;
                loaded.context("cannot load older messages")?;
                Ok(Outcome::Done)
            }),
            Effect::JumpToNewest => self.start(async move {
                commands.timeline()?.jump_to_newest().await?;
                Ok(Outcome::Done)
            }),
            Effect::LoadDetails => {
                let id = commands.timeline()?.id().to_owned();
                let loading = commands.details().map(|details| Event::Details {
                    id,
                    details: details.ok(),
                });
                self.calls.push(loading.boxed());
            }
            Effect::Call(call) => {
                anyhow::ensure!(
                    self.calls.len() < CALLS_MAX,
                    "earlier commands are still running; try again later"
                );
                self.start(commands.run(call));
            }
            // `run` handles it before this function.
            Effect::Leave => {}
        }
        Ok(())
    }

    /// Runs a call in the background. Its result becomes an event.
    fn start(&self, call: impl Future<Output = anyhow::Result<Outcome>> + Send + 'static) {
        let event = call.map(|result| result.map_or_else(Event::Failed, Event::Outcome));
        self.calls.push(event.boxed());
    }
}
