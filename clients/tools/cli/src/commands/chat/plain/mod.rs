//! The line-based chat, for scripts and tests. It prints what changes in the views.
//!
//! A *view* is a list or a timeline that the SDK keeps current; a timeline holds a *window* of
//! consecutive messages. After each change, `Transcript` compares a snapshot of the views with what
//! it has printed. Sent messages wait in the SDK's *outbox* until the cluster stores them. The chat
//! stops reading at `UNSENT_MAX` of them, so that a script cannot outrun the cluster.

mod lines;
mod transcript;
mod view;

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use carillon_client::ConversationId;
use carillon_sdk::Delivery;
use tokio::time::{sleep, timeout};

use crate::commands::chat::commands::{Details, Outcome, STORE_LIMIT, wait_for_outbox};
use crate::commands::chat::slash::{self, Line};
use crate::commands::chat::snapshot::Connection;
use crate::commands::chat::views::{ConversationViews, Views};
use crate::commands::conversation::conversation_table;
use crate::failure::is_closed_pipe;
use crate::format;
use crate::output::{self, Paint};
use transcript::Transcript;
use view::View;

/// Number of unsent messages at which the chat stops reading its input.
const UNSENT_MAX: usize = 20;
/// Pause before printing while several messages are unsent, because each print compares the whole window.
const BUSY_PRINT_INTERVAL: Duration = Duration::from_millis(50);
/// Interval of the check for slow messages.
const SLOW_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum time to wait for messages from the cluster.
const LOAD_LIMIT: Duration = Duration::from_secs(15);

/// The line-based chat: reads commands from stdin and writes changes to stdout.
struct PlainChat<'a> {
    views: &'a mut Views,
    transcript: Transcript,
    paint: Paint,
    /// The IDs in the order of the last printed list, for `/switch N`.
    listed: Vec<String>,
}

/// Runs the chat until the input or the session ends.
pub async fn run(views: &mut Views, start: Option<String>) -> anyhow::Result<()> {
    let paint = Paint::for_stdout();
    let view = View::new(views.chat.user(), paint);
    let mut chat = PlainChat {
        transcript: Transcript::new(view, views.snapshot().await),
        views,
        paint,
        listed: Vec::new(),
    };
    chat.begin(start).await?;
    chat.follow().await
}

fn show(text: &str) -> anyhow::Result<()> {
    Ok(output::line(text)?)
}

impl PlainChat<'_> {
    async fn begin(&mut self, start: Option<String>) -> anyhow::Result<()> {
        if let Some(id) = start {
            self.open(&id).await?;
        } else if self.transcript.snapshot.conversations.is_empty() {
            show("You have no conversations yet. Start one with /with USER, or see /help.")?;
        } else {
            self.list()?;
            show(&self.paint.dim("open one with /switch N, or see /help"))?;
        }
        let endpoint = self.views.chat.endpoint();
        show(&self.paint.dim(&format!("connected to {endpoint}")))
    }

    /// Runs the lines of the input and prints the changes, until the input or the session ends.
    async fn follow(&mut self) -> anyhow::Result<()> {
        let mut lines = lines::read()?;
        // The lines that were taken since the last print. `unsent_count` is as of that print, so
        // the limit must count these, too.
        let mut unprinted = 0;
        loop {
            // A burst of lines is printed together. Printing waits only while a line was just
            // taken, another one is ready, and the limit of unsent messages is not reached.
            let is_full = self.transcript.unsent_count() + unprinted >= UNSENT_MAX;
            if unprinted == 0 || lines.is_empty() || is_full {
                if self.transcript.unsent_count() + unprinted > 1 {
                    sleep(BUSY_PRINT_INTERVAL).await;
                }
                self.print_changes().await?;
                unprinted = 0;
            }
            if let Connection::Ended { .. } = self.transcript.snapshot.connection {
                return Ok(());
            }

            let unsent_count = self.transcript.unsent_count();
            let line = tokio::select! {
                line = lines.recv(), if unsent_count < UNSENT_MAX => line,
                () = self.views.changed() => continue,
                () = sleep(SLOW_CHECK_INTERVAL), if unsent_count > 0 => continue,
            };
            let line = match line {
                Some(Ok(line)) => slash::parse(&line),
                Some(Err(reason)) => Line::Wrong(reason),
                None => Line::Quit,
            };

            if matches!(line, Line::Say(_) | Line::Blank) {
                unprinted += 1;
            } else {
                if std::mem::take(&mut unprinted) > 0 {
                    self.print_changes().await?;
                }
                // The command may close the timeline, and only an open timeline reports rejected
                // messages. So their results are printed first. After the limit, the command runs
                // anyway.
                wait_for_outbox(&self.views.chat, STORE_LIMIT).await;
                self.print_changes().await?;
            }

            if line == Line::Quit {
                return Ok(());
            }
            match self.run_line(line).await {
                Ok(()) => {}
                // Without stdout the chat cannot continue. Other errors affect only their line.
                Err(error) if is_closed_pipe(&error) => return Err(error),
                Err(error) => show(&self.paint.bad(&format::printable(&format!("{error:#}"))))?,
            }
        }
    }

    /// Prints what is new, and marks it as read.
    async fn print_changes(&mut self) -> anyhow::Result<()> {
        let snapshot = self.views.snapshot().await;
        for line in self.transcript.update(snapshot, Instant::now()) {
            show(&line)?;
        }
        let snapshot = &self.transcript.snapshot;
        let (Some(timeline), Some(open)) = (self.views.timeline(), &snapshot.open) else {
            return Ok(());
        };

        // A rejected message is printed once, and then removed from the outbox.
        for item in &open.items {
            if let Delivery::Rejected { .. } = item.delivery {
                timeline.discard(&item.id).await?;
            }
        }

        // The user's own messages are never unread, so a burst of them needs no read positions.
        // Outside of such a burst, at most one message is unsent, and the position follows them.
        let received = open.items.iter().filter(|item| !item.is_own);
        let has_unread = received.filter_map(|item| item.seq).max() > Some(open.state.read_seq);
        if has_unread || self.transcript.unsent_count() <= 1 {
            // It fails after the end of the session, which the next snapshot reports.
            let _ = timeline.mark_read().await;
        }
        Ok(())
    }

    async fn run_line(&mut self, line: Line) -> anyhow::Result<()> {
        let commands = self.views.commands();
        match line {
            Line::Blank | Line::Quit => Ok(()),
            Line::Say(text) => {
                let sent = commands.timeline()?.send(text).await;
                sent.map(drop).context("not sent")
            }
            Line::List => self.list(),
            Line::Switch(words) => {
                // A number refers to the printed list, because the live list may have another order
                // now.
                let number = words.parse::<usize>().ok();
                let listed = number.and_then(|number| self.listed.get(number.checked_sub(1)?));
                let id = self.transcript.snapshot.find(listed.unwrap_or(&words));
                self.open(&id).await
            }
            Line::With(user) => {
                let id = ConversationId::direct(self.views.chat.user(), &user);
                self.open(id.as_str()).await
            }
            Line::History(count) => self.history(count as usize).await,
            Line::Read => {
                let timeline = commands.timeline()?;
                let marked = timeline.mark_read().await;
                marked.context("cannot mark the conversation as read")?;
                let text = format!("read through message {}", timeline.state().read_seq);
                show(&self.paint.dim(&text))
            }
            Line::Call(call) => {
                let outcome = commands.run(call).await?;
                self.show_outcome(outcome).await
            }
            Line::Help => {
                let lines = slash::COMMANDS.map(|(usage, meaning)| format!("{usage:<19}{meaning}"));
                show(&lines.join("\n"))
            }
            Line::Wrong(reason) => show(&self.paint.warn(&reason)),
        }
    }

    async fn show_outcome(&mut self, outcome: Outcome) -> anyhow::Result<()> {
        let Transcript { view, snapshot, .. } = &self.transcript;
        match outcome {
            Outcome::Done => Ok(()),
            Outcome::Note(text) => show(&self.paint.dim(text)),
            Outcome::Open(id) => self.open(&id).await,
            Outcome::Members(members) => show(&view.members(&members)),
            Outcome::Found { hits, older, .. } => {
                for hit in &hits {
                    let message = hit.message.as_ref().filter(|_| snapshot.open.is_none());
                    let title = message.map(|message| snapshot.title(&message.conversation_id, ""));
                    show(&view.found(hit, title.as_deref()))?;
                }
                older.map_or(Ok(()), |text| show(&self.paint.dim(&text)))
            }
        }
    }

    fn list(&mut self) -> anyhow::Result<()> {
        let snapshot = &self.transcript.snapshot;
        let list = &snapshot.conversations;
        let ids = list.iter().map(|summary| summary.conversation_id.clone());
        self.listed = ids.collect();
        show(&output::table_text(&conversation_table(
            list,
            &snapshot.user,
        )))
    }

    /// Opens a conversation, and prints its newest messages. After an error, the previous one stays
    /// open.
    async fn open(&mut self, id: &str) -> anyhow::Result<()> {
        let opened = self.load(id).await;
        let opened = opened.with_context(|| format!("cannot open {id}"))?;
        let content = self.views.open.insert(opened).content();
        // A direct conversation has no details. For a group they only decorate the heading, so a
        // failure leaves them out.
        let details = match content.peer {
            Some(_) => Details::default(),
            None => self.views.commands().details().await.unwrap_or_default(),
        };
        let title = self.transcript.snapshot.title(&content.id, &details.name);
        show(&self.transcript.view.heading(&title, &content.id))?;
        if !details.members.is_empty() {
            show(&self.paint.dim(&format::printable(&details.members)))?;
        }
        show(&self.transcript.opened(content).join("\n"))
    }

    /// Opens the views of a conversation, and waits for its messages.
    async fn load(&self, id: &str) -> anyhow::Result<ConversationViews> {
        let mut opened = ConversationViews::open(&self.views.chat, id).await?;
        let loading =
            async { while opened.timeline.state().is_loading && opened.changed().await {} };
        let loaded = timeout(LOAD_LIMIT, loading).await;
        loaded.context("the cluster does not respond")?;
        if let Some(error) = opened.timeline.state().error {
            bail!(error);
        }
        Ok(opened)
    }

    /// Prints up to `count` messages from before the oldest printed one.
    async fn history(&mut self, count: usize) -> anyhow::Result<()> {
        let timeline = self.views.commands().timeline()?.clone();
        let first_seq = self.transcript.first_seq();
        let older = loop {
            let mut items = timeline.items();
            let oldest = items.first().cloned();
            items.retain(|item| item.seq.is_some_and(|seq| seq < first_seq));
            if items.len() >= count || !timeline.state().has_older {
                break items;
            }
            let loaded = timeline.load_older().await;
            loaded.context("cannot load older messages")?;
            // Without a connection, the window does not move.
            if timeline.items().first() == oldest.as_ref() {
                break items;
            }
        };

        let older = &older[older.len().saturating_sub(count)..];
        show(&self.transcript.earlier(timeline.id(), older))?;
        // The window has a maximum size, so loading older messages may have dropped the newest
        // ones.
        if timeline.state().has_newer {
            timeline.jump_to_newest().await?;
        }
        Ok(())
    }
}
