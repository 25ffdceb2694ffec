//! `carillon user delete-messages`: deletes all that a user has written, in as many calls as needed.
//!
//! Each call deletes a part, and returns a page token for the next call. The command stores
//! nothing. After an error or Ctrl-C, it prints the options that continue at the last token.

use std::pin::pin;

use anyhow::anyhow;
use carillon_client::BackendClient;
use carillon_client::proto as v1;
use carillon_proto::json::to_value;
use clap::Args;

use crate::arguments::{Output, time_ms};
use crate::confirm;
use crate::failure::because;
use crate::format::format_time;
use crate::output;

/// The value of `since_ms` that means all times.
const ALL_TIMES_MS: i64 = 1;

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

/// Parses `--since`. The request needs a positive time, because 0 means that the field is not set.
fn since_ms(typed: &str) -> Result<i64, String> {
    match typed {
        "all" => Ok(ALL_TIMES_MS),
        typed => Ok(time_ms(typed)?.max(ALL_TIMES_MS)),
    }
}

pub async fn run(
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
    // One listener serves all rounds, so that a Ctrl-C between two calls is not lost.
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

/// Describes the result so far. It is incomplete if files with old messages are missing from the
/// object store (the cold tier).
fn totals(total: &v1::DeleteMessagesResponse) -> String {
    let left_out = if total.incomplete {
        "; lost cold-tier segments may have more, so repeat the command after their repair"
    } else {
        ""
    };
    format!(
        "deleted {}, and the reactions to {}{left_out}",
        messages(total.deleted_messages),
        // This field counts the messages that lost reactions, and not the reactions.
        messages(total.deleted_reactions)
    )
}

fn messages(count: u32) -> String {
    match count {
        1 => "1 message".to_owned(),
        count => format!("{count} messages"),
    }
}

/// Says how to continue a deletion. It names a point in time, because `--since 2h` would begin later
/// in the next run.
fn continuation(request: &v1::DeleteMessagesRequest) -> String {
    let since = jiff::Timestamp::from_millisecond(request.since_ms).unwrap_or_default();
    match request.page_token.as_str() {
        "" => format!("repeat the command with --since {since}"),
        // A token may begin with `-`. Without the `=`, clap would take it for an option.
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
