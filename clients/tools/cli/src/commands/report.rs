//! `carillon report`: reports messages, a user or a conversation to the moderators.

use anyhow::Context as _;
use carillon_client::proto as v1;
use carillon_client::{ClientMessageId, ConversationId};
use carillon_proto::json::to_value;
use clap::Args;

use crate::arguments::{Actor, Cluster, Output};
use crate::commands::api;
use crate::output;

/// The values of `ReportReason` that users may choose.
const REASONS: [&str; 7] = [
    "spam",
    "harassment",
    "hate",
    "sexual-content",
    "violence",
    "child-safety",
    "other",
];

#[derive(Debug, Args)]
pub struct ReportArguments {
    #[command(flatten)]
    actor: Actor,
    /// User to report
    #[arg(long, value_name = "USER", required_unless_present = "conversation")]
    about: Option<String>,
    /// Conversation ID (default: the direct one, with SEQ)
    #[arg(short, long, value_name = "ID")]
    conversation: Option<String>,
    /// Numbers of the user's messages, at most 20
    #[arg(value_name = "SEQ", requires = "about")]
    seqs: Vec<u64>,
    /// Reason of the report
    // It replaces the global option, so it must be a `String`, too.
    #[arg(long, value_parser = REASONS)]
    reason: String,
    /// Explanation for the moderators
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,
}

pub async fn run(
    arguments: ReportArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let reporter = arguments.actor.user.as_str();
    let user_id = arguments.about.unwrap_or_default();
    let conversation_id = match arguments.conversation {
        Some(id) => id,
        None if arguments.seqs.is_empty() => String::new(),
        None => ConversationId::direct(reporter, &user_id).to_string(),
    };
    let request = v1::CreateReportRequest {
        request_id: ClientMessageId::random().to_string(),
        conversation_id,
        seqs: arguments.seqs,
        user_id,
        reason: reason(&arguments.reason).unwrap_or_default().into(),
        comment: arguments.comment.unwrap_or_default(),
        unverified_texts: Vec::new(),
    };
    let value = to_value(&request);
    let created = api(cluster, reporter)?.call(request).await;
    created.context("cannot create the report")?;
    output::result(output, "reported to the moderators", &value)
}

pub(super) fn reason(typed: &str) -> Option<v1::ReportReason> {
    let name = typed.to_uppercase().replace('-', "_");
    v1::ReportReason::from_str_name(&format!("REPORT_REASON_{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_is_in_the_contract() {
        for typed in REASONS {
            assert!(reason(typed).is_some(), "{typed}");
        }
    }
}
