//! `carillon moderation reports`: the moderators' queue.

use anyhow::{Context as _, bail};
use carillon_client::BackendClient;
use carillon_client::proto as v1;
use carillon_proto::json::to_value;
use carillon_proto::limits::PAGE_ENTRIES_MAX;
use clap::{Subcommand, ValueEnum};

use super::{counted, label, messages};
use crate::arguments::Output;
use crate::commands::{report, user};
use crate::format::{self, format_time, printable};
use crate::output;

#[derive(Debug, Subcommand)]
pub enum ReportsCommand {
    /// List open reports, oldest first
    List {
        /// List the resolved reports instead
        #[arg(long)]
        resolved: bool,
        /// List only reports with this reason, such as spam
        #[arg(long, value_name = "REASON")]
        reported_for: Option<String>,
        /// List only reports of this conversation
        #[arg(short, long, value_name = "ID")]
        conversation: Option<String>,
        /// List only reports of this user
        #[arg(long, value_name = "USER")]
        about: Option<String>,
        /// Maximum number of results
        #[arg(short = 'n', long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
    },
    /// Show a report with its statements and copies
    Show {
        /// Report ID
        report: String,
    },
    /// Record the decision on a report
    ///
    /// The first decision stays. It deletes no message and bans no user.
    Resolve {
        /// Report ID
        report: String,
        /// Whether the report is justified
        #[arg(value_enum)]
        decision: Decision,
        /// Name of the person who decides
        #[arg(long, value_name = "NAME", env = "USER")]
        moderator: Option<String>,
        /// Explanation for other moderators
        #[arg(long, value_name = "TEXT")]
        comment: Option<String>,
    },
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Decision {
    Upheld,
    Dismissed,
}

pub async fn run(
    command: ReportsCommand,
    server: &BackendClient,
    output: Output,
) -> anyhow::Result<()> {
    match command {
        ReportsCommand::List {
            resolved,
            reported_for,
            conversation,
            about,
            limit,
        } => {
            let wanted = reported_for.map(|typed| {
                let advice = "see carillon report --help, or use filter";
                report::reason(&typed).with_context(|| format!("{typed:?} is no reason; {advice}"))
            });
            let filters = v1::ListReportsRequest {
                resolved,
                reason: wanted.transpose()?.unwrap_or_default().into(),
                conversation_id: conversation.unwrap_or_default(),
                user_id: about.unwrap_or_default(),
                ..Default::default()
            };
            list(server, filters, limit, output).await
        }
        ReportsCommand::Show { report } => {
            let request = v1::ListReportsRequest {
                report_id: report.clone(),
                ..Default::default()
            };
            let doing = || format!("cannot read the report {report}");
            let mut found = server.call(request).await.with_context(doing)?;
            let found = found.reports.pop().with_context(doing)?;
            output::result(output, &details(&found), &to_value(&found))
        }
        ReportsCommand::Resolve {
            report,
            decision,
            moderator,
            comment,
        } => {
            let decision = match decision {
                Decision::Upheld => v1::ReportDecision::Upheld,
                Decision::Dismissed => v1::ReportDecision::Dismissed,
            };
            let request = v1::ResolveReportRequest {
                report_id: report.clone(),
                decision: decision.into(),
                moderator: moderator.unwrap_or_default(),
                comment: comment.unwrap_or_default(),
            };
            let resolved = server.call(request).await;
            let resolved = resolved.with_context(|| format!("cannot resolve {report}"))?;
            let state = state(resolved.resolution.as_ref());
            if resolved.already_resolved {
                bail!("cannot resolve {report}: the first decision stays, and it is {state}");
            }
            output::result(output, &format!("{report}: {state}"), &to_value(&resolved))
        }
    }
}

async fn list(
    server: &BackendClient,
    filters: v1::ListReportsRequest,
    limit: u32,
    output: Output,
) -> anyhow::Result<()> {
    let mut all = v1::ListReportsResponse::default();
    let mut left = limit;
    loop {
        let request = v1::ListReportsRequest {
            page_size: left.min(PAGE_ENTRIES_MAX),
            page_token: all.next_page_token.clone(),
            ..filters.clone()
        };
        let page = server.call(request).await;
        let page = page.context("cannot list the reports")?;
        left = left.saturating_sub(page.reports.len() as u32);
        all.reports.extend(page.reports);
        all.next_page_token = page.next_page_token;
        if all.next_page_token.is_empty() || left == 0 {
            break;
        }
    }
    output::result(output, &summaries(&all.reports), &to_value(&all))?;
    if output == Output::Table && !all.next_page_token.is_empty() {
        output::note("there are newer reports; raise --limit")?;
    }
    Ok(())
}

fn summaries(reports: &[v1::Report]) -> String {
    let mut table = output::table(&[
        "report",
        "created",
        "reason",
        "user",
        "conversation",
        "messages",
        "reporters",
        "state",
    ]);
    for report in reports {
        table.add_row([
            printable(&report.report_id),
            format_time(report.created_at_ms),
            reason(report.reason()),
            printable(&report.user_id),
            printable(&report.conversation_id),
            report.messages.len().to_string(),
            report.reporter_count.to_string(),
            state(report.resolution.as_ref()),
        ]);
    }
    output::table_text(&table)
}

/// Formats a whole report. Texts of users stay in their cells, so that a line break in one cannot
/// imitate another part of the report.
fn details(report: &v1::Report) -> String {
    let mut parts = vec![summaries(std::slice::from_ref(report))];
    if let Some(profile) = &report.profile {
        let mut table = output::table(&["user", "name", "status", "attributes", "picture"]);
        let cells = user::row(profile).into_iter();
        table.add_row(cells.chain([printable(&profile.avatar_url)]));
        parts.push(output::table_text(&table));
    }

    let mut copies = output::table(&messages::COLUMNS);
    for copy in &report.messages {
        let Some(message) = &copy.message else {
            continue;
        };
        let mut add_edit = |time: String, text: String| {
            copies.add_row([message.seq.to_string(), time, String::new(), text]);
        };
        for edit in &copy.edits {
            let text = edit.content.as_ref().map(format::words).unwrap_or_default();
            add_edit(format!("until {}", format_time(edit.replaced_at_ms)), text);
        }
        if copy.omitted_edits > 0 {
            let omitted = counted(copy.omitted_edits, "edit");
            add_edit(String::new(), format!("[{omitted} not copied]"));
        }
        copies.add_row(messages::row(message));
    }

    let mut statements = output::table(&["reporter", "time", "reason", "comment"]);
    let mut unverified = output::table(&["reporter", "seq", "unverified text"]);
    for statement in &report.statements {
        let reporter = match statement.reporter_id.as_str() {
            "" => "(a filter)".to_owned(),
            id => printable(id),
        };
        for one in &statement.unverified_texts {
            unverified.add_row([reporter.clone(), one.seq.to_string(), printable(&one.text)]);
        }
        statements.add_row([
            reporter,
            format_time(statement.created_at_ms),
            reason(statement.reason()),
            printable(&statement.comment),
        ]);
    }
    for table in [copies, statements, unverified] {
        if !table.is_empty() {
            parts.push(output::table_text(&table));
        }
    }
    parts.join("\n\n")
}

fn reason(reason: v1::ReportReason) -> String {
    label(reason.as_str_name(), "REPORT_REASON_")
}

/// `open`, or the decision with its moderator and comment.
fn state(resolution: Option<&v1::ReportResolution>) -> String {
    let Some(resolution) = resolution else {
        return "open".to_owned();
    };
    let mut text = label(resolution.decision().as_str_name(), "REPORT_DECISION_");
    if !resolution.moderator.is_empty() {
        text.push_str(&format!(" by {}", resolution.moderator));
    }
    if !resolution.comment.is_empty() {
        text.push_str(&format!(": {}", resolution.comment));
    }
    printable(&text)
}
