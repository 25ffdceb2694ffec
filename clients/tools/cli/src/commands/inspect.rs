//! `carillon explain`, `carillon user inspect` and `carillon conversation inspect`.
//!
//! They are diagnostic calls of the application backend: why a user did not get a message, and what
//! the cluster stores about a user or a conversation. This file only formats the answers.
//!
//! An *inbox* is a user's numbered list of news, and a device's *cursor* is the last entry that it
//! has processed. The *badge* is the number on the app's icon. A conversation's *outbox* has the
//! entries that have not reached all inboxes. The *cold tier* is the object store for old messages.

use anyhow::Context as _;
use carillon_client::BackendClient;
use carillon_client::proto::{
    self as v1, delivery_step::Outcome, delivery_step::Stage, user::Restriction,
};
use carillon_proto::json::to_value;
use carillon_proto::limits::PAGE_ENTRIES_MAX;
use clap::Args;

use crate::arguments::{Cluster, Output};
use crate::commands::push;
use crate::format::{self, format_time, printable};
use crate::output;

#[derive(Debug, Args)]
pub struct ExplainArguments {
    /// Conversation ID, such as team or direct:alice,bob
    conversation: String,
    /// Number of the message
    #[arg(required_unless_present = "client_message_id")]
    seq: Option<u64>,
    /// Recipient
    #[arg(long = "for", value_name = "USER")]
    recipient: String,
    /// Sender of the message with --client-message-id
    #[arg(long, value_name = "USER", requires = "client_message_id")]
    sender: Option<String>,
    /// ID that the sender gave the message, in place of SEQ
    #[arg(long, value_name = "ID", requires = "sender", conflicts_with = "seq")]
    client_message_id: Option<String>,
}

#[derive(Debug, Args)]
pub struct ConversationArguments {
    /// Conversation ID, such as team or direct:alice,bob
    conversation: String,
    /// Maximum number of members
    #[arg(short = 'n', long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

pub async fn explain(
    arguments: ExplainArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let server = BackendClient::new(&cluster.endpoints, cluster.credentials()?)?;
    let request = v1::ExplainDeliveryRequest {
        conversation_id: arguments.conversation,
        user_id: arguments.recipient,
        seq: arguments.seq.unwrap_or(0),
        sender_id: arguments.sender.unwrap_or_default(),
        client_message_id: arguments.client_message_id.unwrap_or_default(),
    };
    let response = server.call(request).await;
    let response = response.context("cannot explain the delivery")?;
    let mut table = output::table(&["step", "outcome", "from", "time", "explanation"]);
    for step in &response.steps {
        let name = match step.stage() {
            Stage::Device if !step.device_id.is_empty() => printable(&step.device_id),
            stage => stage.as_str_name().to_lowercase(),
        };
        // A step is a stored fact, or is inferred from today's settings, which may have changed
        // since the message. An unknown or skipped step has no source.
        let source = match step.outcome() {
            _ if step.from_current_settings => "settings",
            Outcome::Unknown | Outcome::Skipped => "",
            _ => "record",
        };
        table.add_row([
            name,
            step.outcome().as_str_name().to_lowercase(),
            source.to_owned(),
            time(step.at_ms),
            printable(&step.text),
        ]);
    }
    let (summary, table) = (printable(&response.summary), output::table_text(&table));
    let text = format!("{summary}\n\n{table}");
    output::result(output, &text, &to_value(&response))
}

pub async fn show_user(
    server: &BackendClient,
    user_id: String,
    output: Output,
) -> anyhow::Result<()> {
    let doing = format!("cannot inspect {user_id}");
    let response = server.call(v1::InspectUserRequest { user_id }).await;
    let response = response.context(doing)?;
    let mut parts = vec![printable(&response.summary)];
    // The account is absent if the user's shard has not answered. The numbers are then unknown,
    // too.
    if let Some(account) = &response.user {
        let (head, expired) = (response.inbox_head, response.inbox_expired_through);
        let (badge, unread) = (response.badge, response.unread_total);
        parts.push(facts(&[
            ("account", account_state(account)),
            ("shard", location(response.location.as_ref())),
            (
                "inbox",
                format!("ends at {head}, expired through {expired}"),
            ),
            ("badge", format!("{badge}, of {unread} unread messages")),
        ]));
    }
    if !response.devices.is_empty() {
        parts.push(devices(&response.devices));
    }
    if !response.badge_rows.is_empty() {
        parts.push(badge_rows(&response.badge_rows));
    }
    if response.omitted_badge_rows > 0 {
        let omitted = response.omitted_badge_rows;
        parts.push(format!("{omitted} further conversations are unread"));
    }
    output::result(output, &parts.join("\n\n"), &to_value(&response))
}

fn devices(devices: &[v1::InspectedDevice]) -> String {
    let mut table = output::table(&["device", "client", "state", "cursor", "push"]);
    for inspected in devices {
        let device = inspected.device.clone().unwrap_or_default();
        let state = if device.online {
            format!("online on node {}", inspected.node_id)
        } else if device.last_seen_ms == 0 {
            "never connected".to_owned()
        } else {
            format!("offline since {}", time(device.last_seen_ms))
        };
        let target = match device.push_target.map(|target| target.last_result) {
            None => "no target".to_owned(),
            Some(None) => "no attempt".to_owned(),
            Some(Some(result)) => push::describe(&result),
        };
        table.add_row([
            printable(&device.device_id),
            printable(&device.client),
            state,
            inspected.cursor.to_string(),
            target,
        ]);
    }
    output::table_text(&table)
}

fn badge_rows(rows: &[v1::BadgeRow]) -> String {
    let columns = ["conversation", "badge", "unread", "mentions", "level", ""];
    let mut table = output::table(&columns);
    for row in rows {
        let level = row.level().as_str_name();
        let marks = [(row.archived, "archived"), (row.marked_unread, "marked")];
        let marks = marks.iter().filter(|(is_set, _)| *is_set);
        let marks: Vec<&str> = marks.map(|(_, name)| *name).collect();
        table.add_row([
            printable(&row.conversation_id),
            row.badge.to_string(),
            row.unread.to_string(),
            row.mentions.to_string(),
            level.trim_start_matches("NOTIFICATION_LEVEL_").to_owned(),
            marks.join(", "),
        ]);
    }
    output::table_text(&table)
}

pub async fn show_conversation(
    arguments: ConversationArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let server = BackendClient::new(&cluster.endpoints, cluster.credentials()?)?;
    let (id, mut left) = (arguments.conversation, arguments.limit);
    let mut all = v1::InspectConversationResponse::default();
    loop {
        let request = v1::InspectConversationRequest {
            conversation_id: id.clone(),
            page_size: left.min(PAGE_ENTRIES_MAX),
            page_token: all.next_page_token.clone(),
        };
        let page = server.call(request).await;
        let mut page = page.with_context(|| format!("cannot inspect {id}"))?;
        left = left.saturating_sub(page.members.len() as u32);
        // Keep the facts and the token of the newest page, with the members of all pages.
        all.members.append(&mut page.members);
        page.members = all.members;
        all = page;
        if all.next_page_token.is_empty() || left == 0 {
            break;
        }
    }
    let text = format!("{}\n\n{}", conversation_facts(&all), members(&all.members));
    output::result(output, &text, &to_value(&all))?;
    if output == Output::Table && !all.next_page_token.is_empty() {
        output::note("there are more members; raise --limit")?;
    }
    Ok(())
}

fn conversation_facts(all: &v1::InspectConversationResponse) -> String {
    let one = all.conversation.clone().unwrap_or_default();
    let size = if one.large { ", large" } else { "" };
    let (first, last, last_at) = (one.first_seq, one.last_seq, time(all.last_entry_at_ms));
    let history = format::history_visibility(one.history_visibility());
    let senders = format::group_permission(one.send_permission());
    let cold = match all.offloaded_through_seq {
        0 => "no entry".to_owned(),
        through => format!("through entry {through}"),
    };
    facts(&[
        ("kind", format!("{}{size}", format::kind(one.kind()))),
        ("name", printable(&one.name)),
        ("shard", location(all.location.as_ref())),
        ("entries", format!("{first} to {last}, last {last_at}")),
        ("outbox", format!("{} entries wait", all.outbox_lag)),
        ("cold tier", cold),
        ("members", one.member_count.to_string()),
        ("joining", format::join_rule(one.join_rule()).to_owned()),
        ("history", history.to_owned()),
        ("senders", senders.to_owned()),
        ("slow mode", format!("{} s", one.slow_mode_s)),
    ])
}

fn members(members: &[v1::InspectedMember]) -> String {
    let columns = ["member", "role", "joined", "read", "hidden", "muted until"];
    let mut table = output::table(&columns);
    for inspected in members {
        let member = inspected.member.clone().unwrap_or_default();
        let role = member.role().as_str_name();
        table.add_row([
            printable(&member.user_id),
            role.trim_start_matches("MEMBER_ROLE_").to_lowercase(),
            member.joined_seq.to_string(),
            inspected.read_seq.to_string(),
            inspected.hidden_through_seq.to_string(),
            time(member.muted_until_ms),
        ]);
    }
    output::table_text(&table)
}

fn facts(facts: &[(&str, String)]) -> String {
    let lines = facts
        .iter()
        .map(|(name, text)| format!("{name:<10} {text}"));
    lines.collect::<Vec<_>>().join("\n")
}

fn location(location: Option<&v1::ShardLocation>) -> String {
    location.map_or_else(String::new, |at| match at.leader_node_id {
        0 => format!("{}, slot {}, no known leader", at.shard_id, at.slot),
        node => format!("{}, slot {}, led by node {node}", at.shard_id, at.slot),
    })
}

/// A time; empty for 0.
fn time(at_ms: i64) -> String {
    match at_ms {
        0 => String::new(),
        at_ms => format_time(at_ms),
    }
}

/// Describes the state of a user's account.
pub(super) fn account_state(user: &v1::User) -> String {
    let mut parts = vec![restriction(user)];
    if user.tokens_revoked_before_ms != 0 {
        let time = format_time(user.tokens_revoked_before_ms);
        parts.push(format!("tokens from before {time} revoked"));
    }
    if !user.locked_fields.is_empty() {
        parts.push(format!(
            "locked: {}",
            printable(&user.locked_fields.join(" "))
        ));
    }
    parts.join("; ")
}

fn restriction(user: &v1::User) -> String {
    match &user.restriction {
        None => "active".to_owned(),
        Some(Restriction::DeletedAtMs(at_ms)) => format!("deleted {}", format_time(*at_ms)),
        Some(Restriction::Ban(ban)) => {
            let until = match ban.until_ms {
                0 => "until reactivated".to_owned(),
                until_ms => format!("until {}", format_time(until_ms)),
            };
            match ban.reason.as_str() {
                "" => format!("banned {until}"),
                reason => format!("banned {until}: {}", printable(reason)),
            }
        }
    }
}
