//! The commands of the line-based chat.

use std::time::Duration;

use anyhow::{Context, bail};
use carillon_client::proto as v1;
use carillon_client::{ConversationId, Range};

use super::{LIST_CONVERSATIONS, PlainChat, show};
use crate::commands::changes::edit_text;
use crate::commands::chat::slash::{self, Line};
use crate::commands::chat::watching;
use crate::commands::conversation::conversation_table;
use crate::commands::group::{all_members, role};
use crate::commands::search;
use crate::format;
use crate::output;

/// Number of messages to show when a conversation is opened.
const HISTORY_MESSAGES: u32 = 20;
/// Number of recent entries to search for the user's last message.
const OWN_MESSAGE_WITHIN: u32 = 200;
/// Number of results that `/search` shows.
const FOUND_MESSAGES: u32 = 10;
/// How long a change of the last message waits until that message is stored.
const SETTLE_LIMIT: Duration = Duration::from_secs(5);

impl PlainChat {
    pub(super) async fn command(&mut self, command: Line) -> anyhow::Result<()> {
        match command {
            Line::List => {
                let list = self
                    .client
                    .list_conversations(LIST_CONVERSATIONS, "")
                    .await
                    .context("cannot list your conversations")?;
                self.rooms.listed(&list.conversations);
                self.show_list(&list.conversations)
            }
            Line::Switch(wanted) => match self.rooms.find(&wanted) {
                Some(id) => self.enter(&id).await,
                // The list may not contain the ID.
                None => {
                    let id = ConversationId::named(self.client.user(), &wanted);
                    self.enter(id.as_str()).await
                }
            },
            Line::With(user) => {
                let id = ConversationId::direct(self.client.user(), &user);
                self.enter(id.as_str()).await
            }
            Line::New { name, members } => {
                let members: Vec<&str> = members.iter().map(String::as_str).collect();
                let group = self
                    .client
                    .create_group(None, &name, &members)
                    .await
                    .context("cannot create the group")?;
                self.rooms.enter(&group.conversation_id, &group.name);
                self.enter(&group.conversation_id).await
            }
            Line::Add(members) => {
                let id = self.here()?;
                let members: Vec<&str> = members.iter().map(String::as_str).collect();
                let added = self
                    .client
                    .add_members(&id, &members)
                    .await
                    .context("cannot add the members")?;
                if added.added_ids.is_empty() && added.invited_ids.is_empty() {
                    show(&self.view.notice("all of them are already members"))?;
                }
                Ok(())
            }
            Line::Members => self.members().await,
            Line::Search(words) => self.search(words).await,
            Line::History(count) => self.earlier(count).await,
            Line::Read => {
                let id = self.here()?;
                let read = self
                    .reads
                    .mark_read_now(&id, self.rooms.get(&id).map_or(0, |room| room.shown_seq))
                    .await
                    .context("cannot mark the conversation as read")?;
                self.rooms.read(&id);
                let text = format!(
                    "read through message {}, {} unread",
                    read.read_seq, read.unread
                );
                show(&self.view.notice(&text))
            }
            Line::Edit(said) => {
                let (id, seq) = self.said_last().await?;
                let edited = edit_text(self.client.api(), &id, seq, said).await;
                edited.map(drop).context("cannot edit the message")
            }
            Line::Delete => {
                let (id, seq) = self.said_last().await?;
                let deleted = self.client.delete_message(&id, seq).await;
                deleted.map(drop).context("cannot delete the message")
            }
            Line::React(reaction) => {
                let id = self.here()?;
                let seq = self.heard_last(&id).await?;
                let api = self.client.api();
                let reacted = api.add_reaction(&id, seq, &reaction).await;
                reacted.map(drop).context("cannot react")
            }
            Line::Help => {
                let line = |(what, meaning): &(&str, &str)| format!("{what:<19}{meaning}");
                let lines: Vec<String> = slash::COMMANDS.iter().map(line).collect();
                show(&lines.join("\n"))
            }
            Line::Wrong(why) => show(&self.view.warning(&why)),
            Line::Blank | Line::Say(_) | Line::Quit => Ok(()),
        }
    }

    pub(super) fn here(&self) -> anyhow::Result<String> {
        self.rooms
            .current()
            .map(str::to_owned)
            .context("no conversation is open; open one with /with USER or /switch N")
    }

    /// Returns this conversation, and the number of the user's last message in it that is not
    /// deleted.
    async fn said_last(&mut self) -> anyhow::Result<(String, u64)> {
        let id = self.here()?;
        if !self.all_stored(SETTLE_LIMIT).await? {
            bail!("your last message is not stored yet; try again later");
        }
        let newest = Range::newest(OWN_MESSAGE_WITHIN);
        let page = self.client.list_messages(&id, newest).await;
        let page = page.context("cannot find your last message")?;
        let is_own = |it: &&v1::Message| it.sender_id == self.client.user();
        let own = page
            .messages
            .iter()
            .filter(is_own)
            .find(|it| it.content().is_some());
        let own = own.context("you have no recent message here")?;
        Ok((id, own.seq))
    }

    /// Returns the number of the last message in a conversation.
    async fn heard_last(&self, id: &str) -> anyhow::Result<u64> {
        let newest = Range::newest(OWN_MESSAGE_WITHIN);
        let page = self.client.list_messages(id, newest).await;
        let page = page.context("cannot find the last message")?;
        let said = page.messages.iter().find(|it| it.content().is_some());
        Ok(said.context("there is no recent message here")?.seq)
    }

    pub(super) fn show_list(&self, list: &[v1::ConversationSummary]) -> anyhow::Result<()> {
        let table = conversation_table(list, self.client.user());
        show(&output::table_text(&table))
    }

    /// Opens a conversation, and shows its newest messages.
    pub(super) async fn enter(&mut self, id: &str) -> anyhow::Result<()> {
        let watched = match watching::open(&self.client, id, HISTORY_MESSAGES).await {
            Ok(watched) => watched,
            Err(error) => {
                if let Some(here) = self.rooms.current() {
                    let again = self.client.watch(&[here]).await;
                    again.with_context(|| format!("cannot return to {here}"))?;
                }
                return Err(error).with_context(|| format!("cannot open {id}"));
            }
        };
        let page = watched.page;
        self.rooms.enter(id, &watched.name);
        self.told_read_seq = 0;
        let title = self.rooms.title(id);
        show(&self.view.heading(&title, id))?;
        if let Some(room) = watched
            .group
            .filter(|it| it.kind() == v1::ConversationKind::Room)
        {
            let there = format!("{} participants", room.participant_count);
            show(&self.view.notice(&there))?;
        }
        if page.messages.is_empty() {
            show(&self.view.notice("no messages yet"))?;
        }
        for message in page.messages.iter().rev() {
            show(&self.view.message(message))?;
        }
        self.page_shown(id, &page)?;
        self.read_up_to_shown();
        if let Some(room) = self.rooms.get_mut(id) {
            room.revisions.reopened(page.revision);
        }
        // Messages that were shown during an earlier visit may have changed.
        self.load_changes().await
    }

    /// Records that the messages of a page were shown.
    fn page_shown(&mut self, id: &str, page: &v1::ListMessagesResponse) -> anyhow::Result<()> {
        if page.covered_to > 0 {
            self.rooms.shown(id, page.covered_from);
            self.rooms.shown(id, page.covered_to);
        }
        for message in &page.messages {
            self.show_change(id, |room| room.keep(message))?;
        }
        Ok(())
    }

    /// Shows older messages.
    async fn earlier(&mut self, count: u32) -> anyhow::Result<()> {
        let id = self.here()?;
        let first = self.rooms.get(&id).map_or(0, |room| room.first_seq);
        if first == 1 {
            return show(
                &self
                    .view
                    .notice("this is the beginning of the conversation"),
            );
        }
        let range = match first {
            0 => Range::newest(count),
            first => Range::before(first).limit(count),
        };
        let mut page = self
            .client
            .list_messages(&id, range)
            .await
            .with_context(|| format!("cannot read {id}"))?;
        page.messages.reverse();
        if page.messages.is_empty() {
            return show(&self.view.notice("there are no older messages"));
        }
        show(&self.view.earlier(&page.messages))?;
        self.page_shown(&id, &page)
    }

    /// Searches messages, and shows the newest results.
    async fn search(&mut self, query: String) -> anyhow::Result<()> {
        let here = self.rooms.current().map(str::to_owned);
        let request = v1::SearchRequest {
            query,
            conversation_id: here.clone().unwrap_or_default(),
            page_size: FOUND_MESSAGES,
            time_zone: format::time_zone(),
            ..v1::SearchRequest::default()
        };
        let found = search::all(self.client.api(), request, FOUND_MESSAGES as usize).await;
        let mut found = found.context("cannot search")?;
        found.hits.reverse();
        for hit in &found.hits {
            let message = hit.message.as_ref();
            let title = message.map(|message| self.rooms.title(&message.conversation_id));
            let title = title.filter(|_| here.is_none());
            show(&self.view.found(hit, title.as_deref()))?;
        }
        let shown = found.hits.len() as u64;
        let text = match (shown, found.total.saturating_sub(shown)) {
            (0, _) => "no messages found".to_owned(),
            (_, 0) => return Ok(()),
            (_, more) => format!("{more} older results; see them with: carillon search"),
        };
        show(&self.view.notice(&text))
    }

    async fn members(&mut self) -> anyhow::Result<()> {
        let id = self.here()?;
        let list = all_members(self.client.api(), &id)
            .await
            .context("cannot list the members")?;
        let names: Vec<String> = list
            .iter()
            .map(|member| {
                let name = self.view.paint.name(&format::printable(&member.user_id));
                match member.role() {
                    v1::MemberRole::Member => name,
                    other => format!("{name} ({})", role(other)),
                }
            })
            .collect();
        show(&names.join(", "))
    }
}
