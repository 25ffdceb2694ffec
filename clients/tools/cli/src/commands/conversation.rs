//! `carillon conversation`: a user's conversations.
//!
//! `list` shows one page as that user sees it. A *page token* continues this list. A *change token*
//! asks a later list for only the conversations that have changed. The *badge* is the number on the
//! icon of the app.

use anyhow::Context as _;
use carillon_client::proto as v1;
use carillon_client::proto::list_conversations_request::Which;
use carillon_proto::json::to_value;
use carillon_proto::limits::PAGE_ENTRIES_MAX;
use clap::{Args, Subcommand};

use crate::arguments::{Actor, Cluster, Output};
use crate::commands::{api, inspect};
use crate::format;
use crate::output;

/// Maximum length of the last message in a list, in characters.
const PREVIEW_CHARS: usize = 50;

#[derive(Debug, Subcommand)]
pub enum ConversationCommand {
    /// List a user's conversations
    ///
    /// Pinned conversations come first, then the most recently active ones.
    List(ListArguments),
    /// Show the settings, shard and members of any conversation
    ///
    /// Outside of development mode this needs an API key with the scopes `users` and `chat.read`
    /// (--token-file).
    Inspect(inspect::ConversationArguments),
}

pub async fn run(
    command: ConversationCommand,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    match command {
        ConversationCommand::List(arguments) => list(arguments, cluster, output).await,
        ConversationCommand::Inspect(arguments) => {
            inspect::show_conversation(arguments, cluster, output).await
        }
    }
}

#[derive(Debug, Args)]
pub struct ListArguments {
    #[command(flatten)]
    actor: Actor,
    /// Maximum number of results
    #[arg(short = 'n', long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=PAGE_ENTRIES_MAX as i64))]
    limit: u32,
    /// Continue after an earlier page, which shows this token
    #[arg(long, default_value = "", value_name = "TOKEN")]
    page_token: String,
    #[command(flatten)]
    filter: ListFilter,
}

/// Filter for the conversations to list. The default is all that are not archived.
#[derive(Debug, Args)]
#[group(multiple = false)]
struct ListFilter {
    /// List only archived conversations
    #[arg(long)]
    archived: bool,
    /// List archived conversations, too
    #[arg(long)]
    all: bool,
    /// List only groups to which you are invited
    ///
    /// `carillon call JoinConversation` accepts an invitation. `RemoveMembers` with your own ID
    /// declines it.
    #[arg(long)]
    invitations: bool,
    /// List only changes since an earlier list
    ///
    /// Each list ends with its change token.
    #[arg(long, value_name = "TOKEN", allow_hyphen_values = true)]
    changed_after: Option<String>,
}

impl ListFilter {
    /// Returns the selection; `None` for the default. clap allows at most one of the options.
    fn request(&self) -> Option<Which> {
        let filter = match (&self.changed_after, self.archived, self.all) {
            (Some(token), _, _) => return Some(Which::ChangedAfter(token.clone())),
            _ if self.invitations => v1::ConversationFilter::Invitations,
            (None, true, _) => v1::ConversationFilter::Archived,
            (None, false, true) => v1::ConversationFilter::All,
            (None, false, false) => return None,
        };
        Some(Which::Filter(filter.into()))
    }
}

async fn list(arguments: ListArguments, cluster: &Cluster, output: Output) -> anyhow::Result<()> {
    let user = &arguments.actor.user;
    let request = v1::ListConversationsRequest {
        which: arguments.filter.request(),
        page_size: arguments.limit,
        page_token: arguments.page_token,
    };
    let page = api(cluster, user)?
        .call(request)
        .await
        .with_context(|| format!("cannot list the conversations of {user}"))?;
    match output {
        Output::Table => {
            if arguments.filter.changed_after.is_some() && page.conversations.is_empty() {
                output::line("no changes")?;
            } else {
                output::show(&conversation_table(&page.conversations, user))?;
            }
            output::line(&format!(
                "{} unread in total, {} in the badge; change token {}",
                page.unread_total, page.badge, page.change_token
            ))?;
            if !page.next_page_token.is_empty() {
                output::line(&format!(
                    "for more, add --page-token {}",
                    page.next_page_token
                ))?;
            }
        }
        Output::Json => output::json(&to_value(&page))?,
    }
    Ok(())
}

/// The table of `conversation list`, and of `/list` in a chat.
pub fn conversation_table(list: &[v1::ConversationSummary], user: &str) -> comfy_table::Table {
    let now_ms = format::now_ms();
    // The last column has no title, and describes the state of the conversation for this user.
    let mut table = output::table(&["#", "conversation", "id", "unread", "last", ""]);
    for (index, summary) in list.iter().enumerate() {
        let state = summary.state.clone().unwrap_or_default();
        table.add_row([
            (index + 1).to_string(),
            format::summary_title(summary, user),
            format::printable(&summary.conversation_id),
            match state.unread {
                0 => String::new(),
                unread => unread.to_string(),
            },
            preview(&format::preview_text(summary)),
            preview(&format::state(&state, now_ms)),
        ]);
    }
    table
}

/// Returns the beginning of a text on one line.
pub fn preview(text: &str) -> String {
    let line = text.replace('\n', " ");
    if line.chars().count() <= PREVIEW_CHARS {
        return line;
    }
    let mut short: String = line.chars().take(PREVIEW_CHARS - 1).collect();
    short.push('…');
    short
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn previews_are_short_and_have_one_line() {
        assert_eq!(preview("a\nb"), "a b");
        let long = "ä".repeat(200);
        assert_eq!(preview(&long).chars().count(), PREVIEW_CHARS);
    }
}
