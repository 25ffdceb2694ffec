//! `carillon moderation messages`: reads and deletes messages of any conversation.

use std::pin::pin;

use anyhow::anyhow;
use carillon_client::proto::{self as v1, read_messages_request::Start};
use carillon_client::{BackendClient, ClientError};
use carillon_proto::json::to_value;
use carillon_proto::limits::PAGE_ENTRIES_MAX;
use clap::{Args, Subcommand};

use super::counted;
use crate::arguments::{Output, time_ms};
use crate::confirm;
use crate::failure::{advised, because};
use crate::format::{self, format_time, printable};
use crate::output;

/// The columns of [`row`].
pub const COLUMNS: [&str; 4] = ["seq", "time", "from", "message"];
/// The value of `since_ms` that means all times.
const ALL_TIMES_MS: i64 = 1;

#[derive(Debug, Subcommand)]
pub enum MessagesCommand {
    /// Show a conversation's messages; needs --reason
    Read(ReadArguments),
    /// Delete messages of one conversation for all users
    Delete {
        /// Conversation ID, such as team or direct:bob,eve
        #[arg(short, long, value_name = "ID")]
        conversation: String,
        /// Message numbers, at most 500
        #[arg(required = true, value_name = "SEQ")]
        seqs: Vec<u64>,
    },
    /// Delete all messages and reactions of a user
    ///
    /// Ban the user first: messages that arrive during the deletion stay. If the command fails or
    /// is interrupted, it says how to continue.
    DeleteFrom(SenderArguments),
}

#[derive(Debug, Args)]
pub struct ReadArguments {
    /// Conversation ID, such as team or direct:bob,eve
    #[arg(short, long, value_name = "ID")]
    conversation: String,
    /// First message to show (default: the newest messages)
    #[arg(long, value_name = "SEQ", group = "start")]
    from: Option<u64>,
    /// Show the messages on both sides of this one
    #[arg(long, value_name = "SEQ", group = "start")]
    around: Option<u64>,
    /// Show the messages before this one
    #[arg(long, value_name = "SEQ", group = "start")]
    before: Option<u64>,
    /// Maximum number of results
    #[arg(short = 'n', long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=PAGE_ENTRIES_MAX as i64))]
    limit: u32,
}

#[derive(Debug, Args)]
pub struct SenderArguments {
    /// User ID
    sender: String,
    /// Start of the period: 2h, 2027-01-31T08:00:00Z or all
    #[arg(long, value_name = "TIME", value_parser = since_ms)]
    since: i64,
    /// Only in this conversation
    #[arg(short, long, value_name = "ID")]
    conversation: Option<String>,
    /// Continue an interrupted deletion
    #[arg(long, value_name = "TOKEN")]
    page_token: Option<String>,
    /// Confirm with the user's ID instead of being asked
    #[arg(long, value_name = "USER")]
    confirm: Option<String>,
}

fn since_ms(typed: &str) -> Result<i64, String> {
    match typed {
        "all" => Ok(ALL_TIMES_MS),
        typed => Ok(time_ms(typed)?.max(ALL_TIMES_MS)),
    }
}

pub async fn run(
    command: MessagesCommand,
    server: &BackendClient,
    reason: Option<&str>,
    output: Output,
) -> anyhow::Result<()> {
    match command {
        MessagesCommand::Read(arguments) => read(arguments, server, reason, output).await,
        MessagesCommand::Delete { conversation, seqs } => {
            let request = v1::DeleteMessagesRequest {
                conversation_id: conversation.clone(),
                seqs,
                ..Default::default()
            };
            let deleted = server.call(request).await;
            let deleted = deleted
                .map_err(|cause| failed(cause, format!("cannot delete in {conversation}")))?;
            let text = format!("deleted {}", counted(deleted.deleted_messages, "message"));
            output::result(output, &text, &to_value(&deleted))?;
            match deleted.not_found_seqs.as_slice() {
                [] => Ok(()),
                seqs => Err(advised(
                    format!("{conversation} has no messages of users at {seqs:?}"),
                    "check the numbers with `carillon moderation messages read`",
                )),
            }
        }
        MessagesCommand::DeleteFrom(arguments) => delete_from(arguments, server, output).await,
    }
}

/// Explains a failed call. The usual advice to become a member does not apply to moderators.
fn failed(cause: ClientError, what: String) -> anyhow::Error {
    if matches!(cause, ClientError::ConversationNotFound(_)) {
        because(cause, what, "check the conversation's ID")
    } else {
        anyhow::Error::new(cause).context(what)
    }
}

/// Shows messages, oldest first.
async fn read(
    arguments: ReadArguments,
    server: &BackendClient,
    reason: Option<&str>,
    output: Output,
) -> anyhow::Result<()> {
    let doing = format!("cannot read {}", arguments.conversation);
    let Some(reason) = reason else {
        return Err(advised(
            format!("{doing}: the audit log needs a reason"),
            "add --reason, for example with the ID of a report",
        ));
    };
    let start = match (arguments.from, arguments.around, arguments.before) {
        (Some(seq), ..) => Some(Start::AfterSeq(seq.saturating_sub(1))),
        (_, Some(seq), _) => Some(Start::AroundSeq(seq)),
        (.., before) => before.map(Start::BeforeSeq),
    };
    let request = v1::ReadMessagesRequest {
        conversation_id: arguments.conversation,
        reason: reason.to_owned(),
        start,
        page_size: arguments.limit,
        page_token: String::new(),
    };
    let page = server.call(request).await;
    let mut page = page.map_err(|cause| failed(cause, doing))?;
    page.messages.sort_by_key(|message| message.seq);
    let mut table = output::table(&COLUMNS);
    for message in &page.messages {
        table.add_row(row(message));
    }
    output::result(output, &output::table_text(&table), &to_value(&page))
}

pub fn row(message: &v1::Message) -> [String; 4] {
    [
        message.seq.to_string(),
        format_time(message.sent_at_ms),
        printable(&message.sender_id),
        format::content(message),
    ]
}

async fn delete_from(
    arguments: SenderArguments,
    server: &BackendClient,
    output: Output,
) -> anyhow::Result<()> {
    let sender = arguments.sender;
    let warning = format!(
        "This permanently deletes the messages and reactions of {sender} since {} in {}.",
        format_time(arguments.since),
        arguments
            .conversation
            .as_deref()
            .unwrap_or("all conversations")
    );
    confirm::require(&sender, arguments.confirm.as_deref(), &warning)?;
    let mut request = v1::DeleteMessagesRequest {
        conversation_id: arguments.conversation.unwrap_or_default(),
        sender_id: sender.clone(),
        since_ms: arguments.since,
        page_token: arguments.page_token.unwrap_or_default(),
        ..Default::default()
    };
    let mut total = v1::DeleteMessagesResponse::default();
    let progress = output::progress_bar(output, 0, "{spinner} {elapsed} {msg}");
    let mut interrupt = pin!(tokio::signal::ctrl_c());
    loop {
        progress.set_message(totals(&total));
        let page = tokio::select! {
            page = server.call(request.clone()) => page.map_err(anyhow::Error::new),
            _ = &mut interrupt => Err(anyhow!("the command was interrupted")),
        };
        let page = page.map_err(|cause| {
            progress.finish_and_clear();
            let what = format!("cannot delete all messages of {sender}; {}", totals(&total));
            because(cause, what, continuation(&request))
        })?;
        total.deleted_messages += page.deleted_messages;
        total.deleted_reactions += page.deleted_reactions;
        total.incomplete |= page.incomplete;
        if page.next_page_token.is_empty() {
            progress.finish_and_clear();
            return output::result(output, &totals(&total), &to_value(&total));
        }
        request.page_token = page.next_page_token;
    }
}

fn totals(total: &v1::DeleteMessagesResponse) -> String {
    let left_out = if total.incomplete {
        "; lost cold-tier segments may have more, so repeat the command after their repair"
    } else {
        ""
    };
    format!(
        "deleted {}, and the reactions to {}{left_out}",
        counted(total.deleted_messages, "message"),
        counted(total.deleted_reactions, "message")
    )
}

/// Says how to continue a deletion. It names a point in time, because `--since 2h` would begin later
/// in the next run.
fn continuation(request: &v1::DeleteMessagesRequest) -> String {
    let since = jiff::Timestamp::from_millisecond(request.since_ms).unwrap_or_default();
    match request.page_token.as_str() {
        "" => format!("repeat the command with --since {since}"),
        token => format!("repeat the command with --since {since} --page-token={token}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn continuation_keeps_the_start_and_the_position() {
        let request = v1::DeleteMessagesRequest {
            since_ms: since_ms("2h").expect("a time"),
            page_token: "-t".to_owned(),
            ..Default::default()
        };
        let advice = continuation(&request);
        let words: Vec<&str> = advice.rsplit(' ').collect();
        assert_eq!(words[0], "--page-token=-t");
        assert_eq!(since_ms(words[1]), Ok(request.since_ms));
    }
}
