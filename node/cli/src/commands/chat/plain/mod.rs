//! The line-based chat, for scripts and tests.
//!
//! One loop handles lines from the stdin thread, events from the session, and the results of sends
//! in flight.

mod changes;
mod commands;
mod lines;
mod rooms;
mod view;

use std::collections::HashMap;
use std::collections::HashSet;
use std::time::Duration;

use anyhow::Context;
use carillon_client::proto as v1;
use carillon_client::{
    Client, ClientError, ClientMessageId, ConversationId, Event, PendingSend, SentMessage, text,
};
use futures_util::stream::{FuturesUnordered, StreamExt};
use futures_util::{FutureExt, future::BoxFuture};
use tokio::time::{Instant, sleep_until};

use crate::commands::chat::read_marker::ReadMarker;
use crate::commands::chat::session_end;
use crate::commands::chat::slash::{self, Line};
use crate::format;
use crate::output::{self, Paint};
use lines::{Input, Lines};
use rooms::{Arrival, Rooms};
use view::View;

/// Number of conversations that `/list` shows.
const LIST_CONVERSATIONS: u32 = 50;
/// Time after which an unacknowledged message is reported.
const SLOW_SEND: Duration = Duration::from_secs(2);
/// Minimum time between two notices about the same other conversation.
const ELSEWHERE_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum time between two typing notices.
const TYPING_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum time to wait for outgoing messages when the chat ends.
const LEAVE_LIMIT: Duration = Duration::from_secs(10);

/// A message in flight, with its client message ID.
type SendFuture = BoxFuture<'static, (ClientMessageId, Result<SentMessage, ClientError>)>;

/// The line-based chat: reads commands from stdin and writes events to stdout.
struct PlainChat {
    client: Client,
    view: View,
    rooms: Rooms,
    sends: FuturesUnordered<SendFuture>,
    /// Messages that were typed here, until their copies arrive through the inbox.
    said_here: HashSet<String>,
    /// Messages in flight: the time of sending, and whether a delay was reported.
    waiting: HashMap<ClientMessageId, (Instant, bool)>,
    told_elsewhere: HashMap<String, Instant>,
    told_typing: Option<Instant>,
    /// The last read receipt that was reported in the open conversation.
    told_read_seq: u64,
    reads: ReadMarker,
    connected: bool,
    /// False until the first synchronization is complete. Until then, new messages are not reported
    /// one by one.
    live: bool,
}

enum NextStep {
    Continue,
    Leave,
}

/// Runs the chat until the input or the session ends.
pub async fn run(
    client: Client,
    reads: ReadMarker,
    start: Option<ConversationId>,
) -> anyhow::Result<()> {
    PlainChat::new(client, reads).run(start).await
}

fn show(text: &str) -> anyhow::Result<()> {
    Ok(output::line(text)?)
}

impl PlainChat {
    fn new(client: Client, reads: ReadMarker) -> Self {
        Self {
            reads,
            view: View::new(client.user(), Paint::for_stdout()),
            rooms: Rooms::new(client.user()),
            client,
            sends: FuturesUnordered::new(),
            said_here: HashSet::new(),
            waiting: HashMap::new(),
            told_elsewhere: HashMap::new(),
            told_typing: None,
            told_read_seq: 0,
            connected: false,
            live: false,
        }
    }

    async fn run(mut self, start: Option<ConversationId>) -> anyhow::Result<()> {
        let mut lines = Lines::open()?;
        let mut events = self
            .client
            .events()
            .context("the events were already taken")?;
        self.begin(start).await?;
        lines.ready().await;
        loop {
            let slow = self.next_slow();
            // Cancel-safe: all arms are queues and a timer.
            let step = tokio::select! {
                typed = lines.next() => {
                    let step = self.typed(typed).await?;
                    if matches!(step, NextStep::Continue) {
                        lines.ready().await;
                    }
                    step
                }
                event = events.next() => match event {
                    Some(Event::Disconnected { error, reconnecting: false }) => {
                        let reason = session_end::reason(&self.client, &error).await;
                        let text = format::printable(&format!("✗ session ended: {reason}"));
                        show(&self.view.bad(&text))?;
                        NextStep::Continue
                    }
                    Some(Event::MessagesUpdated(updated)) => {
                        self.updated(updated).await?;
                        NextStep::Continue
                    }
                    Some(event) => self.event(event)?,
                    None => NextStep::Leave,
                },
                Some((id, outcome)) = self.sends.next() => {
                    self.answered(&id, outcome)?;
                    NextStep::Continue
                }
                () = sleep_until(slow.unwrap_or_else(Instant::now)), if slow.is_some() => {
                    self.mention_slow()?;
                    NextStep::Continue
                }
            };
            if matches!(step, NextStep::Leave) {
                return self.leave().await;
            }
        }
    }

    async fn begin(&mut self, start: Option<ConversationId>) -> anyhow::Result<()> {
        let list = self
            .client
            .list_conversations(LIST_CONVERSATIONS, "")
            .await
            .context("cannot list your conversations")?;
        self.rooms.listed(&list.conversations);
        match start {
            Some(id) => self.enter(id.as_str()).await,
            None if list.conversations.is_empty() => {
                show("You have no conversations yet. Start one with /with USER, or see /help.")
            }
            None => {
                self.show_list(&list.conversations)?;
                show(&self.view.notice("open one with /switch N, or see /help"))
            }
        }
    }

    async fn typed(&mut self, typed: Input) -> anyhow::Result<NextStep> {
        let line = match typed {
            Input::Line(line) => line,
            Input::End => return Ok(NextStep::Leave),
            Input::Failed(why) => {
                show(&self.view.bad(&why))?;
                return Ok(NextStep::Continue);
            }
        };
        let outcome = match slash::parse(&line) {
            Line::Blank => Ok(()),
            Line::Quit => return Ok(NextStep::Leave),
            Line::Say(said) => self.say(said).await,
            other => self.command(other).await,
        };
        if let Err(error) = outcome {
            if crate::failure::is_closed_pipe(&error) {
                return Err(error);
            }
            let text = format!("{error:#}");
            show(&self.view.bad(&format::printable(&text)))?;
        }
        Ok(NextStep::Continue)
    }

    async fn say(&mut self, said: String) -> anyhow::Result<()> {
        let here = self.here()?;
        let id = ClientMessageId::random();
        let sending: PendingSend = self
            .client
            .start_send(&here, id.clone(), text(said.clone()))
            .await
            .context("not sent")?;
        let echo = v1::Message {
            conversation_id: here,
            sender_id: self.client.user().to_owned(),
            sent_at_ms: format::now_ms(),
            body: Some(v1::message::Body::Content(text(said))),
            ..Default::default()
        };
        show(&self.view.message(&echo))?;
        self.said_here.insert(id.as_str().to_owned());
        self.waiting.insert(id.clone(), (Instant::now(), false));
        self.sends
            .push(sending.map(move |outcome| (id, outcome)).boxed());
        Ok(())
    }

    fn answered(
        &mut self,
        id: &ClientMessageId,
        outcome: Result<SentMessage, ClientError>,
    ) -> anyhow::Result<()> {
        let mentioned = self.waiting.remove(id).is_some_and(|(_, told)| told);
        match outcome {
            Ok(sent) if mentioned => {
                let text = format!("✓ stored as message {}", sent.seq);
                show(&self.view.good(&text))
            }
            Ok(_) => Ok(()),
            Err(error) => {
                self.said_here.remove(id.as_str());
                let text = format::printable(&format!("not sent: {error}"));
                show(&self.view.bad(&text))
            }
        }
    }

    fn next_slow(&self) -> Option<Instant> {
        let unmentioned = self.waiting.values().filter(|(_, told)| !told);
        unmentioned.map(|(since, _)| *since + SLOW_SEND).min()
    }

    fn mention_slow(&mut self) -> anyhow::Result<()> {
        let now = Instant::now();
        let mut slow = 0;
        for (since, told) in self.waiting.values_mut() {
            if !*told && *since + SLOW_SEND <= now {
                *told = true;
                slow += 1;
            }
        }
        if slow == 0 {
            return Ok(());
        }
        let what = if slow == 1 { "message" } else { "messages" };
        let text = format!("… {slow} {what} not stored yet; retrying");
        show(&self.view.warning(&text))
    }

    fn event(&mut self, event: Event) -> anyhow::Result<NextStep> {
        match event {
            Event::Message(entry) => self.arrived(entry)?,
            Event::TimelineMessage(message) => self.arrived(v1::InboxEntry {
                message: Some(message),
                ..Default::default()
            })?,
            Event::ConversationState(entry) => {
                if let Some(state) = &entry.state {
                    self.rooms.kept(state);
                }
            }
            Event::Ephemeral(event) => self.ephemeral(&event)?,
            Event::RoomMessagesSkipped(skipped) => {
                let text = format!("… {} messages skipped", skipped.skipped_count);
                show(&self.view.notice(&text))?;
            }
            Event::RoomLeft {
                conversation_id,
                error,
            } => {
                let text = format!("left the room {conversation_id}: {error}");
                let text = format::printable(&text);
                show(&self.view.warning(&text))?;
            }
            Event::Connected { endpoint, .. } => {
                let text = if self.live {
                    self.view.good(&format!("✓ connected to {endpoint}"))
                } else {
                    self.view.notice(&format!("connected to {endpoint}"))
                };
                show(&text)?;
                self.connected = true;
            }
            Event::InboxExpired { .. } => {
                let text = "… older messages are not shown; load them with /history";
                show(&self.view.notice(text))?;
            }
            Event::HistoryChanged { .. } => {
                self.rooms.forget_messages();
                self.reads.forget();
                self.told_read_seq = 0;
                self.live = false;
                let text = "… the cluster was restored or recovered; messages above may be lost";
                show(&self.view.warning(text))?;
            }
            Event::CaughtUp => self.live = true,
            Event::Disconnected {
                error,
                reconnecting: true,
            } => {
                if self.connected {
                    let text = format::printable(&format!("✗ {error}; reconnecting"));
                    show(&self.view.warning(&text))?;
                }
                self.connected = false;
            }
            _ => {}
        }
        Ok(NextStep::Continue)
    }

    /// Shows read receipts, and typing notices with a limited rate.
    fn ephemeral(&mut self, event: &v1::EphemeralEvent) -> anyhow::Result<()> {
        use v1::ephemeral_event::Kind;
        if self.rooms.current() != Some(&event.conversation_id) {
            return Ok(());
        }
        match event.kind {
            Some(Kind::Typing(v1::Typing { stopped: false })) => {}
            Some(Kind::ReadSeq(seq)) => return self.peer_has_read(&event.conversation_id, seq),
            _ => return Ok(()),
        }
        let now = Instant::now();
        let was_told = self
            .told_typing
            .is_some_and(|at| now < at + TYPING_INTERVAL);
        if was_told {
            return Ok(());
        }
        self.told_typing = Some(now);
        let who = format::printable(&event.sender_id);
        show(&self.view.notice(&format!("{who} is typing …")))
    }

    fn arrived(&mut self, entry: v1::InboxEntry) -> anyhow::Result<()> {
        let message = entry.message.filter(|message| !format::is_hidden(message));
        let Some(message) = message else {
            return Ok(());
        };
        let from_here = message.sender_id == self.client.user()
            && self.said_here.remove(&message.client_message_id);
        match self.rooms.arrived(&message, entry.unread) {
            Arrival::Show => {
                let id = &message.conversation_id;
                if format::is_shown(&message) {
                    if !from_here {
                        show(&self.view.message(&message))?;
                    }
                    self.show_change(id, |room| room.keep(&message))?;
                }
                if let Some(changed) = message.changed_message() {
                    self.show_change(id, |room| room.change(changed.clone()))?;
                }
                self.read_up_to_shown();
                Ok(())
            }
            Arrival::Elsewhere(unread) if self.live => self.tell(&message, unread),
            Arrival::Elsewhere(_) | Arrival::Nothing => Ok(()),
        }
    }

    fn tell(&mut self, message: &v1::Message, unread: u32) -> anyhow::Result<()> {
        let now = Instant::now();
        let id = &message.conversation_id;
        let told = self.told_elsewhere.get(id);
        if told.is_some_and(|at| now < *at + ELSEWHERE_INTERVAL) {
            return Ok(());
        }
        self.told_elsewhere.insert(id.clone(), now);
        let title = self.rooms.title(id);
        show(&self.view.elsewhere(&title, unread, message))
    }

    fn read_up_to_shown(&mut self) {
        let Some(id) = self.rooms.current().map(str::to_owned) else {
            return;
        };
        let seq = self.rooms.get(&id).map_or(0, |room| room.shown_seq);
        self.rooms.read(&id);
        if seq > 0 {
            self.reads.mark_read(&id, seq);
        }
    }

    /// Waits until all outgoing messages are acknowledged. Returns false after `limit`.
    async fn all_stored(&mut self, limit: Duration) -> anyhow::Result<bool> {
        let deadline = Instant::now() + limit;
        while let Ok(Some((id, outcome))) =
            tokio::time::timeout_at(deadline, self.sends.next()).await
        {
            self.answered(&id, outcome)?;
        }
        Ok(self.sends.is_empty())
    }

    /// Waits for outgoing messages and for the read position, and ends the chat.
    async fn leave(mut self) -> anyhow::Result<()> {
        if !self.all_stored(LEAVE_LIMIT).await? {
            let text = format!("{} messages may not be stored", self.sends.len());
            show(&self.view.bad(&text))?;
        }
        self.reads.finish(LEAVE_LIMIT).await;
        Ok(())
    }
}
