//! `carillon group join|join-requests|reject|invitations|invite-code`: the ways into a group.

use anyhow::Context;
use carillon_client::proto as v1;
use carillon_proto::json::to_value;
use clap::Args;

use super::{ChangeArguments, GroupId, MembersArguments};
use crate::arguments::{Actor, Cluster, Output};
use crate::commands::api;
use crate::format;
use crate::output;

#[derive(Debug, Args)]
pub struct JoinArguments {
    #[command(flatten)]
    actor: Actor,
    /// Message for the join request
    #[arg(long, default_value = "")]
    message: String,
    /// Invite code of the group
    #[arg(long, value_name = "CODE", conflicts_with = "message")]
    invite_code: Option<String>,
    #[command(flatten)]
    group: GroupId,
}

#[derive(Debug, Args)]
pub struct InviteCodeArguments {
    #[command(flatten)]
    actor: Actor,
    /// Delete the code instead
    #[arg(long)]
    delete: bool,
    #[command(flatten)]
    group: GroupId,
}

pub async fn join(
    arguments: JoinArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let group = &arguments.group.group;
    let api = api(cluster, &arguments.actor.user)?;
    let joined = match &arguments.invite_code {
        Some(code) => api.join_with_code(group, code).await,
        None => api.join_conversation(group, &arguments.message).await,
    };
    let joined = joined.with_context(|| format!("cannot join {group}"))?;
    match (output, joined) {
        (Output::Json, conversation) => {
            output::json(&to_value(&v1::JoinConversationResponse { conversation }))?;
        }
        (Output::Table, Some(_)) => {
            output::line(&format!("joined {}", format::printable(group)))?;
        }
        (Output::Table, None) => output::line(
            "sent a join request; a member of the group must \
                                               accept it",
        )?,
    }
    Ok(())
}

pub async fn join_requests(
    arguments: MembersArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let MembersArguments {
        actor,
        group: GroupId { group, .. },
    } = arguments;
    let api = api(cluster, &actor.user)?;
    let (mut all, mut token) = (Vec::new(), String::new());
    loop {
        let page = api.list_join_requests(&group, &token).await;
        let page = page.with_context(|| format!("cannot list the join requests of {group}"))?;
        all.extend(page.requests);
        token = page.next_page_token;
        if token.is_empty() {
            break;
        }
    }
    match output {
        Output::Table => {
            let mut table = output::table(&["user", "requested at", "message"]);
            for one in &all {
                table.add_row([
                    format::printable(&one.user_id),
                    format::format_time(one.requested_at_ms),
                    format::printable(&one.message),
                ]);
            }
            output::show(&table)?;
        }
        Output::Json => output::json(&to_value(&v1::ListJoinRequestsResponse {
            requests: all,
            ..Default::default()
        }))?,
    }
    Ok(())
}

pub async fn reject(
    arguments: ChangeArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let ChangeArguments {
        actor,
        group: GroupId { group, .. },
        members,
    } = arguments;
    let users: Vec<&str> = members.iter().map(String::as_str).collect();
    let rejected = api(cluster, &actor.user)?
        .reject_join_requests(&group, &users)
        .await
        .with_context(|| format!("cannot reject join requests of {group}"))?;
    match output {
        Output::Table => output::line(&match rejected.rejected_ids.is_empty() {
            true => "none of these users has requested to join".to_owned(),
            false => format!(
                "rejected {}",
                format::printable(&rejected.rejected_ids.join(", "))
            ),
        })?,
        Output::Json => output::json(&to_value(&rejected))?,
    }
    Ok(())
}

pub async fn invitations(
    arguments: MembersArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let group = &arguments.group.group;
    let api = api(cluster, &arguments.actor.user)?;
    let mut all = v1::ListInvitationsResponse::default();
    loop {
        let page = api.list_invitations(group, &all.next_page_token).await;
        let page = page.with_context(|| format!("cannot list the invitations of {group}"))?;
        all.invitations.extend(page.invitations);
        all.next_page_token = page.next_page_token;
        if all.next_page_token.is_empty() {
            break;
        }
    }
    match output {
        Output::Table => {
            let mut table = output::table(&["user", "invited by", "invited at"]);
            for one in &all.invitations {
                table.add_row([
                    format::printable(&one.user_id),
                    format::printable(&one.inviter_id),
                    format::format_time(one.invited_at_ms),
                ]);
            }
            output::show(&table)?;
        }
        Output::Json => output::json(&to_value(&all))?,
    }
    Ok(())
}

pub async fn invite_code(
    arguments: InviteCodeArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let group = &arguments.group.group;
    let api = api(cluster, &arguments.actor.user)?;
    let code = match arguments.delete {
        true => api.delete_invite_code(group).await.map(|()| String::new()),
        false => api.create_invite_code(group).await,
    };
    let invite_code = code.with_context(|| format!("cannot change the invite code of {group}"))?;
    match output {
        Output::Table if arguments.delete => output::line("deleted the invite code")?,
        Output::Table => output::line(&invite_code)?,
        Output::Json => output::json(&to_value(&v1::CreateInviteCodeResponse { invite_code }))?,
    }
    Ok(())
}
