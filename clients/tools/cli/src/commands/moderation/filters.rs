//! `carillon moderation filters`: the words and domains that users may not show to others.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use carillon_client::BackendClient;
use carillon_client::proto::filter::{Action, Pattern};
use carillon_client::proto::{self as v1, Filter};
use carillon_proto::json::{from_value, to_value};
use clap::{Args, Subcommand};

use super::{counted, label};
use crate::arguments::Output;
use crate::format::printable;
use crate::output;

#[derive(Debug, Subcommand)]
pub enum FiltersCommand {
    /// List all filters
    List,
    /// Add filters, or change their action
    Add {
        /// What a match causes: reject, mask or report
        #[arg(value_parser = parse_action)]
        action: Action,
        #[command(flatten)]
        patterns: Patterns,
    },
    /// Delete filters
    Delete(Patterns),
    /// Replace all filters with those of a file
    ///
    /// Each line has an action, `word` or `domain`, and the pattern: `reject word buy now`. Lines
    /// that begin with # are comments. The file may also be the output of `list -o json`; `{}`
    /// deletes all filters.
    Replace {
        /// File with the filters
        file: PathBuf,
    },
    /// Show what the filters do with a text
    Test {
        /// Try the filters of this file instead
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Text of a message
        #[arg(required = true)]
        text: Vec<String>,
    },
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct Patterns {
    /// Word or phrase; can be repeated
    #[arg(long = "word", value_name = "WORD")]
    words: Vec<String>,
    /// Domain, with its subdomains; can be repeated
    #[arg(long = "domain", value_name = "DOMAIN")]
    domains: Vec<String>,
}

impl Patterns {
    fn filters(self, action: Action) -> Vec<Filter> {
        let words = self.words.into_iter().map(Pattern::Word);
        let domains = self.domains.into_iter().map(Pattern::Domain);
        let patterns = words.chain(domains);
        patterns.map(|pattern| filter(action, pattern)).collect()
    }
}

pub async fn run(
    command: FiltersCommand,
    server: &BackendClient,
    output: Output,
) -> anyhow::Result<()> {
    let mut request = v1::UpdateFiltersRequest::default();
    match command {
        FiltersCommand::List => {
            let found = server.call(v1::GetFiltersRequest {}).await;
            let found = found.context("cannot read the filters")?;
            return output::result(output, &table(&found.filters), &to_value(&found));
        }
        FiltersCommand::Test { file, text } => {
            return test(server, file.as_deref(), text.join(" "), output).await;
        }
        FiltersCommand::Add { action, patterns } => request.filters = patterns.filters(action),
        FiltersCommand::Delete(patterns) => {
            request.deleted_filters = patterns.filters(Action::Unspecified);
        }
        FiltersCommand::Replace { file } => {
            request.filters = read(&file)?;
            request.replace_all = true;
        }
    }
    for one in &request.filters {
        if let Some(Pattern::Word(word)) = &one.pattern
            && word.contains('*')
        {
            output::note(&format!(
                "warning: the * in {word:?} is no wildcard; add each form of the word"
            ))?;
        }
    }
    let changed = server.call(request).await;
    let changed = changed.context("cannot change the filters")?;
    let text = format!(
        "the cluster has {}",
        counted(changed.filter_count, "filter")
    );
    output::result(output, &text, &to_value(&changed))
}

async fn test(
    server: &BackendClient,
    file: Option<&Path>,
    text: String,
    output: Output,
) -> anyhow::Result<()> {
    let filters = file.map(read).transpose()?.unwrap_or_default();
    // A request without filters tries those of the cluster.
    ensure!(
        file.is_none() || !filters.is_empty(),
        "the file has no filters; add one, or leave out --file"
    );
    let tested = server.call(v1::TestFiltersRequest { text, filters }).await;
    let tested = tested.context("cannot test the filters")?;
    let mut lines = if tested.rejected {
        "rejected".to_owned()
    } else {
        format!("accepted: {}", printable(&tested.text))
    };
    if !tested.matches.is_empty() {
        let matched = tested.matches.iter().filter_map(|one| one.filter.as_ref());
        lines.push_str(&format!("\n\n{}", table(matched)));
    }
    output::result(output, &lines, &to_value(&tested))
}

fn table<'a>(filters: impl IntoIterator<Item = &'a Filter>) -> String {
    let mut table = output::table(&["action", "kind", "pattern"]);
    for filter in filters {
        let (kind, pattern) = match &filter.pattern {
            Some(Pattern::Word(word)) => ("word", word.as_str()),
            Some(Pattern::Domain(domain)) => ("domain", domain.as_str()),
            None => ("unknown", ""),
        };
        let action = label(filter.action().as_str_name(), "ACTION_");
        table.add_row([action, kind.to_owned(), printable(pattern)]);
    }
    output::table_text(&table)
}

fn filter(action: Action, pattern: Pattern) -> Filter {
    Filter {
        pattern: Some(pattern),
        action: action.into(),
    }
}

fn parse_action(typed: &str) -> Result<Action, String> {
    match typed {
        "reject" => Ok(Action::Reject),
        "mask" => Ok(Action::Mask),
        "report" => Ok(Action::Report),
        _ => Err(format!(
            "{typed:?} is no action; use reject, mask or report"
        )),
    }
}

fn read(file: &Path) -> anyhow::Result<Vec<Filter>> {
    let doing = || format!("cannot read the filters of {}", file.display());
    let text = std::fs::read_to_string(file).with_context(doing)?;
    parse(&text).with_context(doing)
}

fn parse(text: &str) -> anyhow::Result<Vec<Filter>> {
    let text = text.trim_start_matches('\u{feff}');
    if text.trim_start().starts_with('{') {
        let listed: v1::GetFiltersResponse = from_value(serde_json::from_str(text)?)?;
        return Ok(listed.filters);
    }
    let mut filters = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let (number, words) = (index + 1, line.split_whitespace().collect::<Vec<_>>());
        let (action, pattern) = match words.as_slice() {
            [] => continue,
            [first, ..] if first.starts_with('#') => continue,
            [action, "word", rest @ ..] if !rest.is_empty() => {
                (*action, Pattern::Word(rest.join(" ")))
            }
            [action, "domain", domain] => (*action, Pattern::Domain((*domain).to_owned())),
            _ => bail!("line {number} is invalid; write ACTION word WORD, or ACTION domain DOMAIN"),
        };
        let action = parse_action(action).map_err(anyhow::Error::msg);
        let action = action.with_context(|| format!("line {number} is invalid"))?;
        filters.push(filter(action, pattern));
    }
    // A failed download must not switch the filters off.
    ensure!(
        !filters.is_empty(),
        "the file has no filters; to delete all, use a file with {{}}"
    );
    Ok(filters)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_has_lines_or_the_output_of_list() {
        let lines = "\u{feff}# spam\r\n\nreject word buy  now\r\nmask domain spam.example";
        let filters = vec![
            filter(Action::Reject, Pattern::Word("buy now".to_owned())),
            filter(Action::Mask, Pattern::Domain("spam.example".to_owned())),
        ];
        assert_eq!(parse(lines).expect("valid"), filters);
        let listed = v1::GetFiltersResponse { filters };
        let json = to_value(&listed).to_string();
        assert_eq!(parse(&json).expect("valid"), listed.filters);
        assert!(parse("{}").expect("valid").is_empty());
    }

    #[test]
    fn invalid_or_empty_file_is_rejected() {
        for (text, part) in [
            ("", "no filters"),
            ("# spam", "no filters"),
            ("mask word a\ndarn", "line 2"),
            ("ban word a", "line 1"),
            ("mask word", "line 1"),
            ("mask domain a b", "line 1"),
        ] {
            let error = parse(text).expect_err(text).to_string();
            assert!(error.contains(part), "{text:?}: {error}");
        }
    }
}
