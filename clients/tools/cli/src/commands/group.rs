//! `carillon group`: creates groups and adds members.
//!
//! A user's settings may forbid others to add them. The cluster then *invites* that user, who
//! becomes a member only by accepting.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Context;
use carillon_client::proto as v1;
use carillon_proto::json::to_value;
use carillon_proto::limits::PAGE_ENTRIES_MAX;
use clap::{Args, Subcommand};
use serde_json::json;

use crate::arguments::{Actor, Cluster, Output};
use crate::commands::api;
use crate::format;
use crate::output;

#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// Create a group
    ///
    /// You become its owner.
    Create(CreateArguments),
    /// Add members
    ///
    /// This also accepts join requests. Every member may do it, unless the group's settings say otherwise.
    /// Users who do not allow it are invited instead.
    Add(AddArguments),
}

#[derive(Debug, Args)]
pub struct CreateArguments {
    #[command(flatten)]
    actor: Actor,
    /// Name of the group
    #[arg(long, default_value = "")]
    name: String,
    /// Group ID (default: generated)
    #[arg(long)]
    id: Option<String>,
    /// Create a channel: everyone may read, only admins may send
    #[arg(long)]
    channel: bool,
    /// Create a room: users enter and leave without membership
    #[arg(long, conflicts_with_all = ["channel", "members"])]
    room: bool,
    /// Create a support team, whose members answer customers
    #[arg(long, conflicts_with_all = ["channel", "room"])]
    team: bool,
    /// User IDs of the other members
    members: Vec<String>,
}

#[derive(Debug, Args)]
pub struct AddArguments {
    #[command(flatten)]
    actor: Actor,
    /// May precede GROUP, as in other commands
    #[arg(short, long)]
    pub conversation: bool,
    /// Group ID
    group: String,
    /// User IDs
    #[arg(required_unless_present = "from")]
    members: Vec<String>,
    /// File with more user IDs, one on each line; `-` for stdin
    ///
    /// After an error, run the command again: it skips users who are members already.
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
}

pub async fn run(command: GroupCommand, cluster: &Cluster, output: Output) -> anyhow::Result<()> {
    match command {
        GroupCommand::Create(arguments) => create(arguments, cluster, output).await,
        GroupCommand::Add(arguments) => add(arguments, cluster, output).await,
    }
}

async fn create(
    arguments: CreateArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let members: Vec<&str> = arguments.members.iter().map(String::as_str).collect();
    let api = api(cluster, &arguments.actor.user)?;
    let (id, name) = (arguments.id.as_ref().map(Into::into), &arguments.name);
    let kind = if arguments.channel {
        v1::ConversationKind::Channel
    } else if arguments.room {
        v1::ConversationKind::Room
    } else if arguments.team {
        v1::ConversationKind::SupportTeam
    } else {
        v1::ConversationKind::Group
    };
    let group = api.create_conversation(kind, id, name, &members).await;
    let group = group.context("cannot create the group")?;
    // The response does not list the invited users. Each named user who is no member is one.
    // `member_count` includes the creator, who may also be among the named users.
    let named: BTreeSet<&str> = members
        .into_iter()
        .chain([&*arguments.actor.user])
        .collect();
    let invited = if named.len() > group.member_count as usize {
        "; the others are invited"
    } else {
        ""
    };
    let text = format!(
        "{} {} with {} members{invited}",
        format::kind(group.kind()),
        format::printable(&group.conversation_id),
        group.member_count
    );
    output::result(output, &text, &to_value(&group))
}

async fn add(arguments: AddArguments, cluster: &Cluster, output: Output) -> anyhow::Result<()> {
    // `conversation` is ignored. The flag exists only so that `-c GROUP` parses, as in other
    // commands.
    let AddArguments {
        actor,
        group,
        members,
        from,
        ..
    } = arguments;
    if let Some(from) = from {
        let members = members.into_iter().chain(listed(&from)?).collect();
        return add_many(&actor, &group, members, cluster, output).await;
    }
    let members: Vec<&str> = members.iter().map(String::as_str).collect();
    let answer = api(cluster, &actor.user)?
        .add_members(&group, &members)
        .await
        .with_context(|| format!("cannot add members to {group}"))?;
    match output {
        Output::Table => {
            let added = match answer.added_ids.as_slice() {
                [] => "no users".to_owned(),
                ids => format::printable(&ids.join(", ")),
            };
            let count = answer.conversation.map_or(0, |group| group.member_count);
            output::line(&format!("added {added}; the group has {count} members"))?;
            if !answer.invited_ids.is_empty() {
                let invited = format::printable(&answer.invited_ids.join(", "));
                output::line(&format!("invited {invited}"))?;
            }
        }
        Output::Json => output::json(&to_value(&answer))?,
    }
    Ok(())
}

/// Reads user IDs from a file, one per line.
fn listed(file: &Path) -> anyhow::Result<Vec<String>> {
    let text = match file.to_str() {
        Some("-") => std::io::read_to_string(std::io::stdin()),
        _ => std::fs::read_to_string(file),
    };
    let text = text.with_context(|| format!("cannot read {}", file.display()))?;
    let lines = text.lines().map(str::trim);
    Ok(lines
        .filter(|line| !line.is_empty())
        .map(str::to_owned)
        .collect())
}

/// Adds any number of users, in several calls. It reports numbers instead of names.
async fn add_many(
    actor: &Actor,
    group: &str,
    members: Vec<String>,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let api = api(cluster, &actor.user)?;
    let bar = output::progress_bar(output, members.len() as u64, "{bar:30} {pos}/{len} members");
    let (asked_for, mut added) = (members.len(), 0);
    let adding = api.add_many_members(group, members, |now| {
        added += now;
        bar.inc(now as u64);
    });
    let done = adding.await;
    bar.finish_and_clear();
    done.with_context(|| {
        format!("cannot add all members to {group}; run the same command again to continue")
    })?;
    let now = api.get_conversation(group).await?;
    let text = format!(
        "added {added} of {asked_for} users, the others are members already or invited; the \
         group has {} members",
        now.member_count
    );
    let value = json!({ "added": added, "conversation": to_value(&now) });
    output::result(output, &text, &value)
}

/// Returns all members of a conversation, sorted by ID.
pub async fn all_members(
    api: &carillon_client::Api,
    conversation: &str,
) -> Result<Vec<v1::Member>, carillon_client::ClientError> {
    let mut list = Vec::new();
    let mut token = String::new();
    loop {
        let request = v1::ListMembersRequest {
            conversation_id: conversation.to_owned(),
            page_size: PAGE_ENTRIES_MAX,
            page_token: token,
            query: String::new(),
        };
        let page = api.call(request).await?;
        list.extend(page.members);
        token = page.next_page_token;
        if token.is_empty() {
            return Ok(list);
        }
    }
}

pub fn role(role: v1::MemberRole) -> &'static str {
    match role {
        v1::MemberRole::Owner => "owner",
        v1::MemberRole::Admin => "admin",
        v1::MemberRole::Member => "member",
        v1::MemberRole::Unspecified => "unknown",
    }
}
