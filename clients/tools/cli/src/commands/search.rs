//! `carillon search`: full-text search in messages.
//!
//! The cluster parses the query and ranks the results. This command passes the words on, reads
//! enough pages, and highlights the matches. The chat uses `all` and `marked`, too.

use anyhow::Context as _;
use carillon_client::proto as v1;
use carillon_client::{Api, ConversationId};
use carillon_proto::json::{from_value, to_value};
use clap::{Args, ValueEnum};

use crate::arguments::{Actor, Cluster, Output};
use crate::commands::api;
use crate::format;
use crate::output::{self, Paint};

#[derive(Debug, Args)]
pub struct SearchArguments {
    #[command(flatten)]
    actor: Actor,
    /// User of a direct conversation
    #[arg(long = "with", value_name = "USER", conflicts_with = "conversation")]
    peer: Option<String>,
    /// Conversation ID
    #[arg(short, long, value_name = "ID")]
    conversation: Option<String>,
    /// Search all readable posts instead of conversations
    #[arg(long, conflicts_with_all = ["peer", "conversation"])]
    posts: bool,
    /// Maximum number of results
    #[arg(short = 'n', long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=100))]
    limit: u32,
    /// Order of the results
    #[arg(long, value_enum, default_value_t = Sort::Newest)]
    sort: Sort,
    /// Attribute for --sort ascending and descending
    #[arg(long, value_name = "ATTRIBUTE", required_if_eq_any = [("sort", "ascending"), ("sort", "descending")])]
    by: Option<String>,
    /// Structured filter, in JSON
    ///
    /// For example: {"attribute": {"name": "price", "range": {"lt": "50"}}}
    #[arg(long, value_name = "JSON")]
    filter: Option<String>,
    /// Words and filters, such as from:ann or has:image
    ///
    /// More filters: after:2026-03-01, -without, '"an exact phrase"', 'attr:price>=10'.
    #[arg(required_unless_present_any = ["by", "filter"], allow_hyphen_values = true, value_parser = parse_word)]
    query: Vec<String>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Sort {
    /// Newest first
    Newest,
    /// Best match first
    Relevance,
    /// Lowest value of --by first
    Ascending,
    /// Highest value of --by first
    Descending,
}

/// Rejects a search word that looks like an option. A word may start with a hyphen, so clap treats every
/// argument after the first word as a word.
fn parse_word(word: &str) -> Result<String, &'static str> {
    // Only these short options are rejected, because `-old` excludes the word "old".
    if word.starts_with("--") || matches!(word, "-c" | "-h" | "-n" | "-o") {
        return Err("this looks like an option; put options before the words");
    }
    Ok(word.to_owned())
}

fn parse_filter(json: &str) -> anyhow::Result<v1::SearchFilter> {
    let filter = serde_json::from_str(json).and_then(from_value);
    filter.context("--filter is no SearchFilter in JSON")
}

/// Whether the shell may have removed the quotes of `attr:city="New York"`.
fn has_lost_quotes(argument: &str) -> bool {
    argument.starts_with("attr:") && argument.contains(' ') && !argument.contains('"')
}

pub async fn run(
    arguments: SearchArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let user = arguments.actor.user.as_str();
    let conversation = match (&arguments.peer, arguments.conversation) {
        (Some(peer), _) => ConversationId::direct(user, peer).into(),
        (None, conversation) => conversation.unwrap_or_default(),
    };
    let request = v1::SearchRequest {
        query: arguments.query.join(" "),
        conversation_id: conversation,
        order: match arguments.sort {
            Sort::Relevance => v1::SearchOrder::Relevance.into(),
            Sort::Newest => v1::SearchOrder::Newest.into(),
            Sort::Ascending => v1::SearchOrder::AttributeAscending.into(),
            Sort::Descending => v1::SearchOrder::AttributeDescending.into(),
        },
        order_attribute: arguments.by.unwrap_or_default(),
        filter: arguments.filter.as_deref().map(parse_filter).transpose()?,
        page_size: arguments.limit,
        page_token: String::new(),
        // Dates in the query, as in `after:2026-03-01`, mean local days.
        time_zone: format::time_zone(),
        posts: arguments.posts,
    };
    let found = all(&api(cluster, user)?, request, arguments.limit as usize).await;
    let found = found.context("cannot search")?;

    if output == Output::Json {
        return Ok(output::json(&to_value(&found))?);
    }
    if found.incomplete {
        output::line(
            "Results may be missing: the search timed out, or its index lags or lacks lost \
             messages. Use more specific words or filters, or try again later.",
        )?;
    }
    if found.hits.is_empty() {
        output::line("no messages found")?;
        if arguments.query.iter().any(|part| has_lost_quotes(part)) {
            output::line("To keep a value with spaces together, write 'attr:NAME=\"TWO WORDS\"'.")?;
        }
        return Ok(());
    }

    let paint = Paint::for_stdout();
    let mut table = output::table(&["day", "time", "conversation", "seq", "from", "message"]);
    for hit in &found.hits {
        let message = hit.message.clone().unwrap_or_default();
        table.add_row([
            format::day(message.sent_at_ms),
            format::clock(message.sent_at_ms),
            format::printable(&message.conversation_id),
            message.seq.to_string(),
            format::printable(&message.sender_id),
            marked(hit, paint),
        ]);
    }
    output::show(&table)?;
    let (shown, total) = (found.hits.len() as u64, found.total);
    if total > shown {
        output::line(&format!(
            "{shown} of {total} results; use --limit to show more"
        ))?;
    }
    Ok(())
}

/// Reads pages until there are enough results. A page may be short or empty although more follow,
/// because the cluster filters the hits of its index. `total` is that of the first page.
/// `incomplete` is set if any page has it. Hits beyond `limit` are cut off, so the returned
/// `next_page_token` may skip some.
pub async fn all(
    api: &Api,
    mut request: v1::SearchRequest,
    limit: usize,
) -> anyhow::Result<v1::SearchResponse> {
    let mut all = api.call(request.clone()).await?;
    while all.hits.len() < limit && !all.next_page_token.is_empty() {
        request.page_token = std::mem::take(&mut all.next_page_token);
        let next = api.call(request.clone()).await?;
        all.hits.extend(next.hits);
        all.incomplete |= next.incomplete;
        all.next_page_token = next.next_page_token;
    }
    all.hits.truncate(limit);
    Ok(all)
}

/// Formats a search result, and highlights the words that match.
pub fn marked(hit: &v1::SearchHit, paint: Paint) -> String {
    let (mut text, mut at) = (String::new(), 0);
    for range in &hit.ranges {
        let (start, end) = (range.start as usize, range.end as usize);
        // Ranges are byte offsets in ascending order. An invalid one ends the highlighting, and the
        // rest is shown plain.
        let parts = hit.snippet.get(at..start).zip(hit.snippet.get(start..end));
        let Some((before, words)) = parts else {
            break;
        };
        text.push_str(&format::printable(before));
        text.push_str(&paint.bold(&format::printable(words)));
        at = end;
    }
    text.push_str(&format::printable(
        hit.snippet.get(at..).unwrap_or_default(),
    ));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_no_words() {
        assert!(parse_word("--limit").is_err());
        assert!(parse_word("-o").is_err());
        assert!(parse_word("-old").is_ok());
    }
}
