//! `carillon send|history|sync`: sends and reads messages.
//!
//! `history` reads one conversation, whose messages are numbered by `seq`. `sync` reads a user's
//! *inbox*: the news of all their conversations, numbered by `inbox_seq`. A *cursor* is the last
//! inbox entry that the reader has.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use carillon_client::proto as v1;
use carillon_client::{Api, ClientMessageId, ConversationId, Range, text};
use carillon_proto::json::to_value;
use carillon_proto::limits::PAGE_ENTRIES_MAX;
use clap::Args;
use futures_util::StreamExt;

use crate::arguments::{Actor, Cluster, Output, Target, length};
use crate::commands::{api, media};
use crate::format;
use crate::output;

#[derive(Debug, Args)]
pub struct SendArguments {
    #[command(flatten)]
    actor: Actor,
    #[command(flatten)]
    pub target: Target,
    /// Message ID (default: random)
    ///
    /// A message that is sent again with the same ID is not stored twice.
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Number of the message to reply to
    #[arg(long, value_name = "SEQ")]
    reply_to: Option<u64>,
    /// User to mention; can be repeated
    #[arg(long = "mention", value_name = "USER")]
    mentions: Vec<String>,
    /// Delete the message after this time, such as 90s or 7d
    #[arg(long, value_name = "TIME", value_parser = length, conflicts_with = "delay")]
    expires_in: Option<Duration>,
    /// Start that time when a recipient reads the message
    #[arg(long, requires = "expires_in")]
    expire_after_read: bool,
    /// Send the message after this delay, such as 2h
    ///
    /// `carillon call` lists scheduled messages with ListScheduledMessages, and cancels one with
    /// CancelScheduledMessage.
    #[arg(long, value_name = "TIME", value_parser = length)]
    delay: Option<Duration>,
    /// File to upload and attach; can be repeated
    #[arg(long = "file", value_name = "PATH")]
    files: Vec<PathBuf>,
    /// Text of the message, or caption of its files
    #[arg(required_unless_present = "files")]
    text: Vec<String>,
}

/// Asks the cluster to send the message after `wait`, by the clock of this machine.
async fn schedule(
    api: &Api,
    conversation: &ConversationId,
    id: ClientMessageId,
    content: v1::Content,
    wait: Duration,
    output: Output,
) -> anyhow::Result<()> {
    let wait_ms = i64::try_from(wait.as_millis()).unwrap_or(i64::MAX);
    let at_ms = format::now_ms().saturating_add(wait_ms);
    // For the JSON output: the message as `ListScheduledMessages` returns it.
    let scheduled = v1::ScheduledMessage {
        conversation_id: conversation.as_str().to_owned(),
        client_message_id: id.as_str().to_owned(),
        content: Some(content.clone()),
        send_at_ms: at_ms,
        ..v1::ScheduledMessage::default()
    };
    let request = v1::ScheduleMessageRequest {
        conversation_id: conversation.to_string(),
        client_message_id: id.to_string(),
        content: Some(content),

        // The arguments reject `--expires-in` together with `--delay`.
        expiry: None,
        send_at_ms: at_ms,
    };
    api.call(request)
        .await
        .with_context(|| format!("cannot schedule a message to {conversation}"))?;
    let text = format!(
        "scheduled message {id} to {conversation} for {}",
        format::format_time(at_ms)
    );
    output::result(output, &text, &to_value(&scheduled))
}

pub async fn send(
    arguments: SendArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let conversation = arguments.target.id(&arguments.actor.user);
    let id = match arguments.id {
        Some(id) => id.into(),
        None => ClientMessageId::random(),
    };
    let api = api(cluster, &arguments.actor.user)?;

    let mut content = text(arguments.text.join(" "));
    for path in &arguments.files {
        content
            .attachments
            .push(media::attachment(&api, path).await?);
    }
    content.reply_to_seq = arguments.reply_to.unwrap_or(0);
    content.mentioned_user_ids = arguments.mentions;

    if let Some(delay) = arguments.delay {
        return schedule(&api, &conversation, id, content, delay, output).await;
    }

    let expiry = arguments.expires_in.map(|after| v1::Expiry {
        // The protocol has whole seconds, so a shorter time becomes 1 s.
        after_seconds: u32::try_from(after.as_secs().max(1)).unwrap_or(u32::MAX),
        starts_on_read: arguments.expire_after_read,
    });
    let request = v1::SendMessageRequest {
        conversation_id: conversation.to_string(),
        client_message_id: id.to_string(),
        content: Some(content),
        expiry,
        // 0 means unknown: with `--id`, an earlier command may have made the first attempt.
        first_attempt_ms: 0,
    };
    let sent = api.call(request).await;
    let sent = sent.with_context(|| format!("cannot send to {conversation}"))?;

    let before = if sent.duplicate {
        "; it was already stored"
    } else {
        ""
    };
    let (seq, clock) = (sent.seq, format::clock(sent.sent_at_ms));
    let line = format!("stored in {conversation} as message {seq} at {clock}{before}");

    let mut value = to_value(&sent);
    // The command may have chosen these IDs.
    value["conversation_id"] = conversation.as_str().into();
    value["client_message_id"] = id.as_str().into();
    output::result(output, &line, &value)
}

#[derive(Debug, Args)]
pub struct HistoryArguments {
    #[command(flatten)]
    actor: Actor,
    #[command(flatten)]
    target: Target,
    /// First message to show (default: the newest messages)
    #[arg(long, value_name = "SEQ", group = "start")]
    from: Option<u64>,
    /// Show the messages on both sides of this one
    #[arg(long, value_name = "SEQ", group = "start")]
    around: Option<u64>,
    /// Show the messages that changed after this revision
    ///
    /// Edits, deletions, reactions and pins are changes. 0 shows all of them. The output ends with
    /// the revision for the next call.
    #[arg(long, value_name = "REVISION", group = "start")]
    changed_after: Option<u64>,
    /// Maximum number of results
    #[arg(short = 'n', long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=PAGE_ENTRIES_MAX as i64))]
    limit: u32,
}

/// Shows messages of a conversation, oldest first.
pub async fn history(
    arguments: HistoryArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let conversation = arguments.target.id(&arguments.actor.user);
    // The cluster returns some kinds of ranges newest first. These are reversed below.
    let (range, is_newest_first) = match (arguments.from, arguments.around, arguments.changed_after)
    {
        (Some(seq), ..) => (Range::forward_from(seq), false),
        (_, Some(seq), _) => (Range::around(seq), true),
        (.., Some(revision)) => (Range::changed_after(revision), false),
        _ => (Range::default(), true),
    };
    let mut page = api(cluster, &arguments.actor.user)?
        .list_messages(&conversation, range.limit(arguments.limit))
        .await
        .with_context(|| format!("cannot read {conversation}"))?;
    if is_newest_first {
        page.messages.reverse();
    }

    match output {
        Output::Table => {
            let mut table = output::table(&["seq", "day", "time", "from", "message"]);
            for message in &page.messages {
                // Hidden messages have no time.
                let (day, clock) = match message.sent_at_ms {
                    0 => Default::default(),
                    at_ms => (format::day(at_ms), format::clock(at_ms)),
                };
                table.add_row([
                    message.seq.to_string(),
                    day,
                    clock,
                    format::printable(&message.sender_id),
                    format::content(message),
                ]);
            }
            // The revision is too old, or beyond the last one, so the cluster cannot list the
            // changes.
            if page.reset {
                output::line("these changes are not known; run it without --changed-after")?;
            } else {
                output::show(&table)?;
            }
            if arguments.changed_after.is_some() {
                output::line(&format!("revision {}", page.revision))?;
            }
        }
        Output::Json => output::json(&to_value(&page))?,
    }
    Ok(())
}

#[derive(Debug, Args)]
pub struct SyncArguments {
    #[command(flatten)]
    actor: Actor,
    /// Show entries after this cursor
    #[arg(long, default_value_t = 0, value_name = "INBOX_SEQ")]
    cursor: u64,
    /// Maximum number of results
    ///
    /// 0 is the server's default, 100.
    #[arg(short = 'n', long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=PAGE_ENTRIES_MAX as i64))]
    limit: u32,
    /// Wait up to this many seconds for new entries
    #[arg(long, default_value_t = 0, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(0..=30))]
    wait: u64,
    /// Keep running and show new entries as they arrive
    #[arg(short, long, conflicts_with_all = ["limit", "wait"])]
    follow: bool,
}

/// Shows the entries of an inbox after a cursor.
pub async fn sync(
    arguments: SyncArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let user = &arguments.actor.user;
    let api = api(cluster, user)?;
    let doing = || format!("cannot read the inbox of {user}");
    if arguments.follow {
        let mut entries = Box::pin(api.follow(arguments.cursor));
        while let Some(entry) = entries.next().await {
            let entry = entry.with_context(doing)?;
            match output {
                Output::Json => output::json_line(&to_value(&entry))?,
                Output::Table => output::line(&entry_cells(&entry).join("  "))?,
            }
        }
        return Ok(());
    }
    let page = api
        .sync(
            arguments.cursor,
            arguments.limit,
            Duration::from_secs(arguments.wait),
        )
        .await
        .with_context(doing)?;
    match output {
        Output::Table => {
            let mut table =
                output::table(&["inbox", "time", "conversation", "seq", "from", "message"]);
            for entry in &page.entries {
                table.add_row(entry_cells(entry));
            }
            output::show(&table)?;
            output::line(&format!(
                "cursor {} of {}",
                page.inbox_cursor, page.inbox_head
            ))?;
        }
        Output::Json => output::json(&to_value(&page))?,
    }
    Ok(())
}

/// Formats an inbox entry: a change of the user's own state of a conversation, a change of a
/// contact, or a message. Any other entry shows as an unsupported message.
fn entry_cells(entry: &v1::InboxEntry) -> [String; 6] {
    if let Some(state) = &entry.state {
        let kept = format::state(state, format::now_ms());
        return [
            entry.inbox_seq.to_string(),
            String::new(),
            format::printable(&state.conversation_id),
            String::new(),
            String::new(),
            format!(
                "[read through {}, {} unread] {kept}",
                state.read_seq, state.unread
            ),
        ];
    }
    if let Some(contact) = &entry.contact {
        return [
            entry.inbox_seq.to_string(),
            String::new(),
            String::new(),
            String::new(),
            String::new(),
            format!("[contact {} changed]", format::printable(&contact.user_id)),
        ];
    }
    let nothing = v1::Message::default();
    let message = entry.message.as_ref().unwrap_or(&nothing);
    [
        entry.inbox_seq.to_string(),
        format::clock(message.sent_at_ms),
        format::printable(&message.conversation_id),
        message.seq.to_string(),
        format::printable(&message.sender_id),
        format::content(message),
    ]
}
