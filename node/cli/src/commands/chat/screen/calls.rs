//! Runs the model's effects with the SDK. Errors are returned as sentences for the user.

use anyhow::Context;
use carillon_client::proto as v1;
use carillon_client::{Client, ClientError, Range};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use ratatui::style::Stylize;
use ratatui::text::{Line, Span};

use crate::commands::changes::edit_text;
use crate::commands::chat::screen::conversations::{CONVERSATIONS_MAX, Conversation};
use crate::commands::chat::screen::event::{Effect, OpenedConversation, Page, Reply};
use crate::commands::chat::screen::incoming::{changes, conversation, page};
use crate::commands::chat::screen::rows::name_style;
use crate::commands::chat::screen::text::safe;
use crate::commands::chat::watching;
use crate::commands::group::{all_members, role};
use crate::commands::search;
use crate::format;

/// Number of results that `/search` shows.
const SEARCH_RESULTS_MAX: u32 = 30;
/// Groups up to this size show the names of their members, larger ones only the number.
const NAMED_MEMBERS_MAX: u32 = 6;

/// A call whose result goes to the model.
pub type Call = BoxFuture<'static, Reply>;

/// Starts the call for an effect. Returns `None` for effects without a reply.
pub fn call(client: &Client, effect: Effect) -> Option<Call> {
    let client = client.clone();
    Some(match effect {
        Effect::Open {
            conversation,
            peer,
            message_count,
        } => async move {
            let opened = open(&client, &conversation, peer.as_deref(), message_count).await;
            let outcome = sentence(opened.context("Cannot open this conversation"));
            Reply::Opened {
                conversation,
                outcome,
            }
        }
        .boxed(),
        Effect::LoadOlder {
            conversation,
            before_seq,
            message_count,
        } => async move {
            let page = older(&client, &conversation, before_seq, message_count).await;
            let outcome = sentence(page.context("Cannot load older messages"));
            Reply::Older {
                conversation,
                before_seq,
                outcome,
            }
        }
        .boxed(),
        Effect::LoadChanges {
            conversation,
            after_revision,
        } => async move {
            let found = watching::changes(&client, &conversation, after_revision).await;
            let outcome = sentence(found.map(|found| found.as_ref().map(changes)));
            Reply::Changes {
                conversation,
                outcome,
            }
        }
        .boxed(),
        Effect::LoadReceipt { conversation, peer } => async move {
            let read_seq = read_seq(&client, &conversation, &peer).await;
            Reply::Receipt {
                conversation,
                read_seq,
            }
        }
        .boxed(),
        Effect::LoadDetails { conversation } => async move {
            let details = match client.get_conversation(conversation.as_str()).await {
                Ok(known) => Some(details(&client, &known).await),
                Err(_) => None,
            };
            Reply::Details {
                conversation,
                details,
            }
        }
        .boxed(),
        Effect::ListConversations => async move {
            let list = conversations(&client).await;
            Reply::Conversations(sentence(list))
        }
        .boxed(),
        Effect::CreateGroup { name, members } => async move {
            let members: Vec<&str> = members.iter().map(String::as_str).collect();
            let group = client.create_group(None, &name, &members).await;
            let group = group.map(|group| Conversation {
                title: safe(&group.name),
                id: group.conversation_id,
                ..Default::default()
            });
            Reply::Created(sentence(group.context("Cannot create the group")))
        }
        .boxed(),
        Effect::AddMembers {
            conversation,
            members,
        } => async move {
            let members: Vec<&str> = members.iter().map(String::as_str).collect();
            let added = client.add_members(conversation.as_str(), &members).await;
            let note = added.map(|added| {
                let is_nobody = added.added_ids.is_empty() && added.invited_ids.is_empty();
                is_nobody.then(|| "All of them are already members.".to_owned())
            });
            Reply::Done(sentence(note.context("Cannot add the members")))
        }
        .boxed(),
        Effect::ListMembers { conversation } => async move {
            match members(&client, &conversation).await {
                Ok(lines) => Reply::Listing {
                    title: "Members".to_owned(),
                    lines,
                },
                Err(error) => Reply::Done(sentence(Err(error))),
            }
        }
        .boxed(),
        Effect::Search {
            conversation,
            query,
        } => async move {
            match find(&client, conversation, &query).await {
                Ok(lines) if lines.is_empty() => {
                    Reply::Done(Ok(Some("No messages found.".to_owned())))
                }
                Ok(lines) => Reply::Listing {
                    title: format!("Search: {}", safe(&query)),
                    lines,
                },
                Err(error) => Reply::Done(sentence(Err(error))),
            }
        }
        .boxed(),
        Effect::Edit {
            conversation,
            seq,
            text: body,
        } => async move {
            let edited = edit_text(client.api(), &conversation, seq, body).await;
            Reply::Done(sentence(edited.context("Cannot edit your last message")).map(|_| None))
        }
        .boxed(),
        Effect::Delete { conversation, seq } => async move {
            let deleted = client.delete_message(conversation, seq).await;
            let deleted = deleted.context("Cannot delete your last message");
            Reply::Done(sentence(deleted).map(|_| None))
        }
        .boxed(),
        Effect::React {
            conversation,
            seq,
            reaction,
        } => async move {
            let api = client.api();
            let reacted = api.add_reaction(conversation, seq, &reaction).await;
            Reply::Done(sentence(reacted.context("Cannot react")).map(|_| None))
        }
        .boxed(),
        Effect::Send { .. }
        | Effect::MarkRead { .. }
        | Effect::SendTyping { .. }
        | Effect::Leave => return None,
    })
}

/// Converts an error with its causes to one sentence.
fn sentence<T, E: Into<anyhow::Error>>(outcome: Result<T, E>) -> Result<T, String> {
    outcome.map_err(|error| format!("{:#}", error.into()))
}

/// Returns the user's conversations in the server's order.
pub async fn conversations(client: &Client) -> anyhow::Result<Vec<Conversation>> {
    let count = u32::try_from(CONVERSATIONS_MAX).unwrap_or(u32::MAX);
    let list = client.list_conversations(count, "").await;
    let list = list
        .context("cannot list your conversations")?
        .conversations;
    let user = client.user();
    Ok(list
        .iter()
        .map(|summary| conversation(summary, user))
        .collect())
}

async fn open(
    client: &Client,
    id: &str,
    peer: Option<&str>,
    message_count: u32,
) -> Result<OpenedConversation, ClientError> {
    client.watch_presence(peer.as_slice()).await;
    let watched = watching::open(client, id, message_count).await?;
    let mut opened = OpenedConversation {
        name: watched.name,
        page: page(&watched.page),
        ..Default::default()
    };
    if let Some(group) = &watched.group {
        opened.details = details(client, group).await;
    }
    if let Some(peer) = peer {
        opened.peer_read_seq = read_seq(client, id, peer).await;
    }
    Ok(opened)
}

/// Returns how far the other user has read. After an error it returns 0: messages only look unread
/// for longer.
async fn read_seq(client: &Client, id: &str, peer: &str) -> u64 {
    let receipts = client.api().list_receipts(id, 0, "").await;
    let receipts = receipts.unwrap_or_default().receipts;
    let receipt = receipts.iter().find(|it| it.user_id == peer);
    receipt.map_or(0, |it| it.read_seq)
}

/// Returns the names of the members, or their number in larger groups.
async fn details(client: &Client, conversation: &v1::Conversation) -> String {
    match (conversation.kind(), conversation.member_count) {
        (v1::ConversationKind::Room | v1::ConversationKind::Broadcast, _) => {
            format!("{} participants", conversation.participant_count)
        }
        (_, count @ 1..=NAMED_MEMBERS_MAX) => {
            let id = conversation.conversation_id.as_str();
            let list = client.list_members(id, count, "").await;
            let members = list.map(|list| list.members).unwrap_or_default();
            let names: Vec<String> = members.into_iter().map(|it| it.user_id).collect();
            names.join(", ")
        }
        (_, count) => format!("{count} members"),
    }
}

async fn older(
    client: &Client,
    id: &str,
    before_seq: u64,
    message_count: u32,
) -> Result<Page, ClientError> {
    let range = Range::before(before_seq).limit(message_count);
    Ok(page(&client.list_messages(id, range).await?))
}

async fn members(client: &Client, id: &str) -> anyhow::Result<Vec<Line<'static>>> {
    let list = all_members(client.api(), id).await;
    let list = list.context("Cannot list the members")?;
    let line = |member: &v1::Member| {
        let name = safe(&member.user_id);
        let style = name_style(&name, client.user());
        let mut spans = vec![Span::styled(name, style)];
        if member.role() != v1::MemberRole::Member {
            spans.push(Span::raw(format!("  {}", role(member.role()))).dim());
        }
        Line::from(spans)
    };
    Ok(list.iter().map(line).collect())
}

/// Searches messages, and returns the newest results in chronological order.
async fn find(
    client: &Client,
    conversation: Option<String>,
    query: &str,
) -> anyhow::Result<Vec<Line<'static>>> {
    let request = v1::SearchRequest {
        query: query.to_owned(),
        conversation_id: conversation.unwrap_or_default(),
        page_size: SEARCH_RESULTS_MAX,
        time_zone: format::time_zone(),
        ..Default::default()
    };
    let found = search::all(client.api(), request, SEARCH_RESULTS_MAX as usize).await;
    let found = found.context("Cannot search")?;
    let mut lines: Vec<Line<'static>> = found.hits.iter().rev().map(result_line).collect();
    let more = found.total.saturating_sub(found.hits.len() as u64);
    if more > 0 {
        let text = format!("{more} older results; see them with: carillon search --limit 100");
        lines.insert(0, Line::from(text).dim());
    }
    Ok(lines)
}

/// Formats a search result with time and sender, and highlights the words that match.
fn result_line(hit: &v1::SearchHit) -> Line<'static> {
    let message = hit.message.clone().unwrap_or_default();
    let at_ms = message.sent_at_ms;
    let time = format!("{} {}  ", format::day(at_ms), format::clock(at_ms));
    let sender = safe(&message.sender_id);
    let style = name_style(&sender, "");
    let mut spans = vec![
        Span::raw(time).dim(),
        Span::styled(sender, style),
        "  ".into(),
    ];
    let mut at = 0;
    for range in &hit.ranges {
        let (start, end) = (range.start as usize, range.end as usize);
        let parts = hit.snippet.get(at..start).zip(hit.snippet.get(start..end));
        let Some((before, words)) = parts else {
            break;
        };
        spans.push(Span::raw(safe(before)));
        spans.push(Span::raw(safe(words)).bold().yellow());
        at = end;
    }
    spans.push(Span::raw(safe(hit.snippet.get(at..).unwrap_or_default())));
    Line::from(spans)
}
