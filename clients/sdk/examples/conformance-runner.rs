//! The runner `rust` of `clients/conformance`: one chat, with commands on stdin and views on stdout.

use std::collections::HashMap;
use std::sync::Arc;

use carillon_sdk::proto::attachment::Kind;
use carillon_sdk::{
    Chat, ConversationList, ConversationRow, Delivery, Error, Feed, ItemKind, Keyed, NewFile,
    Options, Status, Timeline, TimelineItem, TokenSource, Updates, proto,
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

#[derive(Default)]
struct Runner {
    open: Option<(Chat, ConversationList)>,
    feed: Option<Feed>,
    token: Arc<Mutex<String>>,
    /// The open timelines, each with the task that prints it.
    timelines: HashMap<String, (Timeline, JoinHandle<()>)>,
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?;
    let mut runner = Runner::default();
    for line in std::io::stdin().lines() {
        let answer = match runtime.block_on(runner.run(&serde_json::from_str(&line?)?)) {
            Ok(result) => json!({"ok": result}),
            Err(error) => json!({"error": {"reason": error.reason, "message": error.message}}),
        };
        println!("{answer}");
    }
    if let Some((chat, _)) = runner.open {
        runtime.block_on(chat.close());
    }
    Ok(())
}

impl Runner {
    async fn run(&mut self, command: &Value) -> Result<Value, Error> {
        let op = text(command, "op");
        match (op, &self.open) {
            ("start", _) => self.start(command).await?,
            ("set_token", _) => text(command, "token").clone_into(&mut self.token.lock()),
            (_, None) => return Err(invalid("the chat is not started")),
            ("suspend", Some((chat, _))) => chat.suspend().await?,
            ("resume", Some((chat, _))) => chat.resume().await?,
            ("load_more", Some((_, list))) => list.load_more().await?,
            ("open_feed", Some((chat, _))) => {
                let feed = chat.feed().await?;
                print_view(feed.updates(), |items, state| {
                    let items: Vec<_> = items.iter().map(item_json).collect();
                    json!({"view": "feed", "items": items, "has_older": state.has_older, "has_newer": state.has_newer})
                });
                self.feed = Some(feed);
            }
            _ if command["conversation"].is_null() => match &self.feed {
                Some(feed) => return run_on_feed(feed, command).await,
                None => return Err(invalid("the feed is not open")),
            },
            ("open" | "close", Some((chat, _))) => {
                let id = text(command, "conversation");
                if let Some((timeline, printing)) = self.timelines.remove(id) {
                    timeline.close();
                    printing.await.expect("the updates end");
                }
                if op == "open" {
                    let timeline = match command["around"].as_u64() {
                        Some(seq) => chat.timeline_around(id, seq).await?,
                        None => chat.timeline(id).await?,
                    };
                    let printing = print_timeline(&timeline);
                    self.timelines.insert(id.to_owned(), (timeline, printing));
                }
            }
            _ => match self.timelines.get(text(command, "conversation")) {
                Some((timeline, _)) => return run_on_timeline(timeline, command).await,
                None => return Err(invalid("the timeline is not open")),
            },
        }
        Ok(json!({}))
    }

    async fn start(&mut self, command: &Value) -> Result<(), Error> {
        let endpoints = command["endpoints"].as_array().into_iter().flatten();
        let endpoints = endpoints.filter_map(Value::as_str);
        let mut options =
            Options::new(endpoints, text(command, "user"), text(command, "directory"));
        options.ca_pem = command["ca_pem"].as_str().map(str::to_owned);
        if let Some(first) = command["token"].as_str() {
            first.clone_into(&mut self.token.lock());
            let token = self.token.clone();
            options.token = Some(TokenSource::new(move || {
                std::future::ready(Ok(token.lock().clone()))
            }));
        }
        for (name, limit) in [
            ("sync_entries_max", &mut options.limits.sync_entries_max),
            ("outbox_entries_max", &mut options.limits.outbox_entries_max),
            ("window_items_max", &mut options.limits.window_items_max),
        ] {
            *limit = command["limits"][name]
                .as_u64()
                .map_or(*limit, |given| given as u32);
        }
        let chat = Chat::open(options).await?;
        let list = chat.conversations().await?;
        let mut statuses = chat.status_updates();
        tokio::spawn(async move {
            while let Some(status) = statuses.next().await {
                println!("{}", status_json(status));
            }
        });
        print_view(list.updates(), |rows, state| {
            let rows: Vec<_> = rows.iter().map(row_json).collect();
            json!({"view": "list", "rows": rows, "unread_total": state.unread_total, "has_more": state.has_more})
        });
        self.open = Some((chat, list));
        Ok(())
    }
}

async fn run_on_feed(feed: &Feed, command: &Value) -> Result<Value, Error> {
    match text(command, "op") {
        "post" => return Ok(json!({"id": feed.post(text(command, "text")).await?})),
        "follow" => {
            let follows = feed.follow(text(command, "user")).await?;
            let state = if follows { "following" } else { "requested" };
            return Ok(json!({"state": state}));
        }
        "unfollow" => feed.unfollow(text(command, "user")).await?,
        "load_older_posts" => feed.load_older().await?,
        "jump_to_newest_posts" => feed.jump_to_newest().await?,
        "reload_feed" => feed.reload().await?,
        other => return Err(invalid(&format!("unknown command {other:?}"))),
    }
    Ok(json!({}))
}

async fn run_on_timeline(timeline: &Timeline, command: &Value) -> Result<Value, Error> {
    let (words, seq) = (text(command, "text"), command["seq"].as_u64().unwrap_or(0));
    match text(command, "op") {
        "send" => {
            let mut content = proto::Content::plain(words);
            content.reply_to_seq = command["reply_to"].as_u64().unwrap_or(0);
            return Ok(json!({"id": timeline.send(content).await?}));
        }
        "send_file" => {
            let file = NewFile::new(text(command, "path"), text(command, "mime_type"));
            let id = if file.mime_type.starts_with("image/") {
                timeline.send_image(file, words).await?
            } else {
                timeline.send_file(file, words).await?
            };
            return Ok(json!({"id": id}));
        }
        "load_older" => timeline.load_older().await?,
        "load_newer" => timeline.load_newer().await?,
        "edit" => timeline.edit(seq, words).await?,
        "delete" => timeline.delete(seq).await?,
        "react" => timeline.react(seq, text(command, "reaction")).await?,
        "unreact" => timeline.unreact(seq, text(command, "reaction")).await?,
        "mark_read" => timeline.mark_read().await?,
        "set_draft" => timeline.set_draft(words).await?,
        "set_typing" => timeline.set_typing(true).await?,
        "retry" => timeline.retry(text(command, "id")).await?,
        "discard" => timeline.discard(text(command, "id")).await?,
        other => return Err(invalid(&format!("unknown command {other:?}"))),
    }
    Ok(json!({}))
}

/// Prints a view after each batch, folded from its diffs.
fn print_view<T, S>(
    mut updates: Updates<T, S>,
    to_json: impl Fn(&[T], S) -> Value + Send + 'static,
) -> JoinHandle<()>
where
    T: Keyed + Send + Sync + 'static,
    S: Clone + PartialEq + Send + Sync + 'static,
{
    tokio::spawn(async move {
        let mut values = Vec::new();
        while let Some(update) = updates.next().await {
            update
                .diffs
                .into_iter()
                .for_each(|diff| diff.apply(&mut values));
            let line = to_json(&values, update.state).to_string();
            println!("{line}");
        }
    })
}

fn print_timeline(timeline: &Timeline) -> JoinHandle<()> {
    let id = timeline.id().to_owned();
    print_view(timeline.updates(), move |items, state| {
        json!({
            "view": "timeline",
            "conversation": id,
            "has_older": state.has_older,
            "has_newer": state.has_newer,
            "typing": state.typing.iter().map(|user| &user.id).collect::<Vec<_>>(),
            "items": items.iter().map(item_json).collect::<Vec<_>>(),
        })
    })
}

fn status_json(status: Status) -> Value {
    let (state, error) = match status {
        Status::Connecting => ("connecting", None),
        Status::Online => ("online", None),
        Status::Offline { error } => ("offline", Some(error)),
        Status::Suspended => ("suspended", None),
        Status::Closed { error } => ("closed", error),
    };
    json!({"view": "status", "state": state, "reason": error.map(|error| error.reason).unwrap_or_default()})
}

fn row_json(row: &ConversationRow) -> Value {
    json!({
        "id": row.id,
        "title": row.title,
        "preview": row.preview,
        "unread": row.unread,
        "mentions": row.mentions,
        "pinned": row.pinned,
        "draft": row.draft,
    })
}

fn item_json(item: &TimelineItem) -> Value {
    let (delivery, reason) = match &item.delivery {
        Delivery::Preparing { .. } => ("preparing", ""),
        Delivery::Queued => ("queued", ""),
        Delivery::Sending => ("sending", ""),
        Delivery::Sent => ("sent", ""),
        Delivery::Rejected { error } => ("rejected", error.reason.as_str()),
    };
    let attachments = item
        .message
        .content()
        .into_iter()
        .flat_map(|content| &content.attachments);
    let reactions = (item.reactions.iter())
        .map(|count| json!({"reaction": count.reaction, "count": count.count, "own": count.own}));
    json!({
        "id": item.id,
        "seq": item.seq,
        "sender": item.sender.id,
        "kind": match item.kind {
            ItemKind::Content => "content",
            ItemKind::System => "system",
            ItemKind::Deleted => "deleted",
        },
        "text": item.text,
        "edited": item.edited,
        "attachments": attachments.map(kind_of).collect::<Vec<_>>(),
        "reactions": reactions.collect::<Vec<_>>(),
        "reply_count": item.thread().map_or(0, |thread| thread.reply_count),
        "delivery": delivery,
        "reason": reason,
    })
}

fn kind_of(attachment: &proto::Attachment) -> &'static str {
    match attachment.kind {
        Some(Kind::Image(_)) => "image",
        Some(Kind::File(_)) => "file",
        Some(Kind::Link(_)) => "link",
        Some(Kind::Encrypted(_)) => "encrypted",
        Some(Kind::Custom(_)) => "custom",
        Some(Kind::Audio(_)) => "audio",
        Some(Kind::Video(_)) => "video",
        Some(Kind::Sticker(_)) => "sticker",
        Some(Kind::Location(_)) => "location",
        Some(Kind::Contact(_)) => "contact",
        Some(Kind::Forwarded(_)) => "forwarded",
        Some(Kind::Repost(_)) => "repost",
        None => "",
    }
}

fn text<'a>(command: &'a Value, field: &str) -> &'a str {
    command[field].as_str().unwrap_or_default()
}

fn invalid(message: &str) -> Error {
    Error {
        reason: Error::INVALID_ARGUMENT.to_owned(),
        message: message.to_owned(),
        is_transient: false,
        until_ms: None,
        request_id: None,
    }
}
