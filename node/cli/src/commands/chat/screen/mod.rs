//! The full-screen chat.
//!
//! `model` decides and `draw` draws. This loop connects them to the terminal, the session and the
//! clock. It draws only after an event.

mod areas;
mod calls;
mod conversations;
mod draw;
mod event;
mod incoming;
mod message;
mod model;
mod overlay;
mod rows;
mod terminal;
mod text;

use std::time::Duration;

use anyhow::Context;
use carillon_client::proto as v1;
use carillon_client::{Client, ClientMessageId, ConversationId, Events};
use futures_util::stream::{FuturesUnordered, StreamExt};
use futures_util::{FutureExt, future::OptionFuture};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::sleep;

use crate::commands::chat::read_marker::ReadMarker;
use crate::commands::chat::session_end;
use crate::format::now_ms;
use crate::output;
use calls::{Call, call};
use event::{Effect, Event, Reply, SessionEvent};
use model::Model;
use terminal::Terminal;

/// Maximum number of events to process before the screen is drawn again.
const EVENTS_PER_FRAME_MAX: usize = 100;
/// Maximum time to wait for the server to store the read positions when the chat ends.
const MARK_READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs the chat until the user leaves.
pub async fn run(
    client: &Client,
    reads: ReadMarker,
    start: Option<ConversationId>,
) -> anyhow::Result<()> {
    let events = client.events().context("the events were already taken")?;
    let conversations = calls::conversations(client).await?;
    let terminal = Terminal::open()?;
    let model = Model::new(client.user(), terminal.size()?, conversations);
    let mut chat = Chat {
        client: client.clone(),
        model,
        terminal,
        events: Some(events),
        opening: None,
        calls: FuturesUnordered::new(),
        reads,
        terminate: signal(SignalKind::terminate())?,
        hang_up: signal(SignalKind::hangup())?,
    };
    let outcome = chat.run(start).await;
    let Chat {
        terminal,
        reads,
        model,
        ..
    } = chat;
    drop(terminal);
    reads.finish(MARK_READ_TIMEOUT).await;
    outcome?;
    match model.outgoing_count() {
        0 => Ok(()),
        1 => Ok(output::line("1 message may not be stored.")?),
        count => Ok(output::line(&format!(
            "{count} messages may not be stored."
        ))?),
    }
}

struct Chat {
    client: Client,
    model: Model,
    terminal: Terminal,
    /// `None` after the session has ended.
    events: Option<Events>,
    /// The conversation that is being loaded. Opening another one replaces it.
    opening: Option<Call>,
    /// Running calls. The model limits outgoing messages and running commands.
    calls: FuturesUnordered<Call>,
    reads: ReadMarker,
    terminate: Signal,
    hang_up: Signal,
}

impl Chat {
    async fn run(&mut self, start: Option<ConversationId>) -> anyhow::Result<()> {
        let start = start.map(|id| id.as_str().to_owned());
        let mut effects = self.model.start(now_ms(), start);
        loop {
            for effect in effects {
                if effect == Effect::Leave {
                    return Ok(());
                }
                self.carry_out(effect).await;
            }
            self.terminal.draw(&self.model)?;
            effects = Vec::new();
            let mut next = Some(self.next().await);
            for count in 0.. {
                let Some(event) = next else {
                    break;
                };
                effects.extend(self.model.update(now_ms(), event));
                next = match count < EVENTS_PER_FRAME_MAX {
                    true => self.next().now_or_never(),
                    false => None,
                };
            }
        }
    }

    /// Returns the next event. Cancel-safe, because all of its branches are.
    async fn next(&mut self) -> Event {
        loop {
            let timer = self.model.next_timer_ms().map(|at_ms| {
                let wait_ms = u64::try_from(at_ms - now_ms()).unwrap_or(0);
                sleep(Duration::from_millis(wait_ms))
            });
            let session = self.events.as_mut().map(Events::next);
            let opening = self.opening.as_mut();
            return tokio::select! {
                event = self.terminal.next() => match event {
                    Some(event) => Event::Terminal(event),
                    None => Event::Terminated,
                },
                Some(event) = OptionFuture::from(session) => match event {
                    Some(carillon_client::Event::Disconnected { error, reconnecting: false }) => {
                        let client = self.client.clone();
                        let ended = async move {
                            let reason = session_end::reason(&client, &error).await;
                            Reply::Ended { reason }
                        };
                        self.calls.push(ended.boxed());
                        continue;
                    }
                    Some(event) => match incoming::session_event(event) {
                        Some(event) => {
                            if matches!(event, SessionEvent::HistoryChanged) {
                                self.reads.forget();
                            }
                            Event::Session(event)
                        }
                        None => continue,
                    },
                    None => {
                        self.events = None;
                        continue;
                    }
                },
                Some(reply) = OptionFuture::from(opening) => {
                    self.opening = None;
                    Event::Reply(reply)
                }
                Some(reply) = self.calls.next() => Event::Reply(reply),
                Some(()) = OptionFuture::from(timer) => Event::Timer,
                _ = self.terminate.recv() => Event::Terminated,
                _ = self.hang_up.recv() => Event::Terminated,
            };
        }
    }

    async fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Send {
                conversation,
                client_message_id,
                text,
            } => self.send(conversation, client_message_id, text).await,
            Effect::MarkRead { conversation, seq } => self.reads.mark_read(&conversation, seq),
            Effect::SendTyping { conversation } => {
                let typing = v1::ephemeral_event::Kind::Typing(v1::Typing { stopped: false });
                self.client.send_ephemeral_event(conversation, typing).await;
            }
            Effect::Open { .. } => self.opening = call(&self.client, effect),
            other => self.calls.extend(call(&self.client, other)),
        }
    }

    /// Sends a message. Messages are sent in the order of these calls.
    async fn send(&mut self, conversation: String, client_message_id: String, text: String) {
        let id = ClientMessageId::from(client_message_id.clone());
        let content = carillon_client::text(text);
        let sending = self.client.start_send(conversation, id, content).await;
        let answer = async move {
            let outcome = match sending {
                Ok(sending) => sending.await,
                Err(error) => Err(error),
            };
            Reply::Sent {
                client_message_id,
                outcome: outcome
                    .map(|sent| (sent.seq, sent.sent_at_ms))
                    .map_err(|error| error.to_string()),
            }
        };
        self.calls.push(answer.boxed());
    }
}
