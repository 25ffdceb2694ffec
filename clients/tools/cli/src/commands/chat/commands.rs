//! Runs the commands that call the cluster. Both modes show their outcomes.
//!
//! These are slash commands of `carillon chat`, such as `/edit`. The two modes are the full screen
//! and plain lines. A *view* is a list or a timeline that the SDK keeps current. The *outbox* holds
//! the writes that the cluster has not confirmed. A message gets its position, `seq`, only when the
//! cluster stores it.

use std::time::Duration;

use anyhow::{Context, ensure};
use carillon_client::{Api, ClientMessageId, ConversationId};
use carillon_sdk::{Chat, ItemKind, Status, Timeline, TimelineItem, proto as v1};

use crate::commands::chat::slash::Call;
use crate::commands::group::all_members;
use crate::commands::search;
use crate::format;

pub const NO_CONVERSATION: &str = "no conversation is open; open one with /with USER or /switch N";
/// Number of results that `/search` shows.
const SEARCH_RESULTS_MAX: u32 = 30;
/// Groups up to this size show the names of their members, larger ones only the number.
const NAMED_MEMBERS_MAX: u32 = 6;
/// How long a command waits until the messages before it are stored.
pub const STORE_LIMIT: Duration = Duration::from_secs(5);

/// What a command has to show.
#[derive(Debug)]
pub enum Outcome {
    /// The views show the effect.
    Done,
    Note(&'static str),
    /// The ID of a new group or of a thread, to open it.
    Open(String),
    Members(Vec<v1::Member>),
    Found {
        query: String,
        /// The newest results, oldest first.
        hits: Vec<v1::SearchHit>,
        /// A note about the results that are left out, if there are any.
        older: Option<String>,
    },
}

/// What the views do not tell about a group or a room.
#[derive(Debug, Clone, Default)]
pub struct Details {
    pub name: String,
    /// The names of the members, the number of members or participants, or the root of a thread.
    pub members: String,
}

/// Runs a command for one conversation, or for none.
pub struct Commands {
    pub chat: Chat,
    pub api: Api,
    pub timeline: Option<Timeline>,
}

impl Commands {
    pub async fn run(self, call: Call) -> anyhow::Result<Outcome> {
        match call {
            Call::New { name, members } => return self.create(name, members).await,
            Call::Add(members) => return self.add(members).await,
            Call::Search(query) => return self.search(query).await,
            Call::Thread(seq) => return self.thread(seq),
            Call::Members => {
                let members = all_members(&self.api, self.timeline()?.id()).await;
                let members = members.context("cannot list the members")?;
                return Ok(Outcome::Members(members));
            }
            Call::Edit(text) => {
                let seq = self.last_own_seq().await?;
                let edited = self.timeline()?.edit(seq, &text).await;
                edited.context("cannot edit the message")?;
            }
            Call::Delete => {
                let seq = self.last_own_seq().await?;
                let deleted = self.timeline()?.delete(seq).await;
                deleted.context("cannot delete the message")?;
            }
            Call::React(reaction) => {
                let timeline = self.timeline()?;
                let seq =
                    last_seq(timeline, |_| true).context("there is no recent message here")?;
                let reacted = timeline.react(seq, &reaction).await;
                reacted.context("cannot react")?;
            }
        }
        Ok(Outcome::Done)
    }

    /// Reads the name and the members of the conversation, which must not be a direct one.
    pub async fn details(self) -> anyhow::Result<Details> {
        let conversation_id = self.timeline()?.id().to_owned();
        let request = v1::GetConversationRequest {
            conversation_id: conversation_id.clone(),
            preview: false,
        };
        let response = self.chat.call(request).await?;
        let group = response.conversation.unwrap_or_default();
        if let Some(root) = group.root.as_deref() {
            let parent = format::title(&conversation_id, &group.name, self.chat.user());
            let said = format::content(root).replace('\n', " ");
            return Ok(Details {
                name: format::thread_title(parent, Some(root)),
                members: format!("{}: {said}", root.sender_id),
            });
        }

        let members = match (group.kind(), group.member_count) {
            (v1::ConversationKind::Room | v1::ConversationKind::Broadcast, _) => {
                format!("{} participants", group.participant_count)
            }
            (_, 1..=NAMED_MEMBERS_MAX) => {
                let members = all_members(&self.api, &conversation_id).await;
                // The names only decorate the title, so a failure leaves them out.
                let members = members.unwrap_or_default().into_iter();
                let names: Vec<String> = members.map(|member| member.user_id).collect();
                names.join(", ")
            }
            (_, count) => format!("{count} members"),
        };
        let name = group.name;
        Ok(Details { name, members })
    }

    pub fn timeline(&self) -> anyhow::Result<&Timeline> {
        self.timeline.as_ref().context(NO_CONVERSATION)
    }

    fn thread(&self, seq: Option<u64>) -> anyhow::Result<Outcome> {
        let timeline = self.timeline()?;
        ensure!(
            ConversationId::from(timeline.id()).thread_root().is_none(),
            "a reply cannot have a thread; go back with /switch"
        );
        let seq = seq.or_else(|| last_seq(timeline, |_| true));
        let seq = seq.context("there is no recent message here")?;
        let id = ConversationId::thread(timeline.id(), seq);
        Ok(Outcome::Open(id.into()))
    }

    /// Returns the position of the user's newest message. It first waits for the outbox: an unsent
    /// message has no position, so `/edit` or `/delete` would hit the message before it.
    async fn last_own_seq(&self) -> anyhow::Result<u64> {
        ensure!(
            wait_for_outbox(&self.chat, STORE_LIMIT).await,
            "your last message is not stored yet; try again later"
        );
        last_seq(self.timeline()?, |item| item.is_own).context("you have no recent message here")
    }

    async fn create(&self, name: String, member_ids: Vec<String>) -> anyhow::Result<Outcome> {
        let request = v1::CreateConversationRequest {
            kind: v1::ConversationKind::Group.into(),
            name,
            member_ids,
            // With this id, a retry of the call creates no second group.
            request_id: ClientMessageId::random().as_str().to_owned(),
            ..Default::default()
        };
        let response = self.chat.call(request).await;
        let group = response.context("cannot create the group")?.conversation;
        Ok(Outcome::Open(group.unwrap_or_default().conversation_id))
    }

    async fn add(&self, member_ids: Vec<String>) -> anyhow::Result<Outcome> {
        let request = v1::AddMembersRequest {
            conversation_id: self.timeline()?.id().to_owned(),
            member_ids,
        };
        let response = self.chat.call(request).await;
        let response = response.context("cannot add the members")?;
        if response.added_ids.is_empty() && response.invited_ids.is_empty() {
            return Ok(Outcome::Note("all of them are already members"));
        }
        Ok(Outcome::Done)
    }

    async fn search(&self, query: String) -> anyhow::Result<Outcome> {
        let request = v1::SearchRequest {
            query: query.clone(),
            conversation_id: self.timeline.as_ref().map_or("", Timeline::id).to_owned(),
            page_size: SEARCH_RESULTS_MAX,
            time_zone: format::time_zone(),
            ..Default::default()
        };
        let found = search::all(&self.api, request, SEARCH_RESULTS_MAX as usize).await;
        let found = found.context("cannot search")?;
        if found.hits.is_empty() {
            return Ok(Outcome::Note("no messages found"));
        }
        let more = found.total.saturating_sub(found.hits.len() as u64);
        Ok(Outcome::Found {
            query,
            hits: found.hits.into_iter().rev().collect(),
            older: (more > 0)
                .then(|| format!("{more} older results; see them with: carillon search")),
        })
    }
}

/// Waits until the cluster has stored or rejected the user's messages, changes and read positions,
/// or until the session has ended. Returns false after `limit`.
pub async fn wait_for_outbox(chat: &Chat, limit: Duration) -> bool {
    chat.flush(limit).await.is_ok() || matches!(chat.status(), Status::Closed { .. })
}

/// Returns the position of the newest stored message with content that matches.
/// It searches only the messages that the timeline has loaded.
fn last_seq(timeline: &Timeline, matches: impl Fn(&TimelineItem) -> bool) -> Option<u64> {
    let items = timeline.items().into_iter().rev();
    let mut items = items.filter(|item| item.kind == ItemKind::Content && matches(item));
    items.find_map(|item| item.seq)
}
