//! `carillon group show|set`: a group's settings.

use anyhow::{Context, bail};
use carillon_client::proto as v1;
use carillon_proto::json::to_value;
use clap::{Args, ValueEnum};

use super::{GroupArguments, GroupId};
use crate::arguments::{Cluster, Output, attribute};
use crate::commands::api;
use crate::format;
use crate::output;

#[derive(Debug, Args)]
pub struct SetArguments {
    #[command(flatten)]
    group: GroupArguments,
    /// Name of the group
    #[arg(long)]
    name: Option<String>,
    /// URL of the picture
    #[arg(long, value_name = "URL")]
    avatar_url: Option<String>,
    /// Announcement for the members
    #[arg(long, value_name = "TEXT")]
    announcement: Option<String>,
    /// Attribute for your application; `NAME=` removes it
    ///
    /// Repeat the option for several attributes.
    #[arg(long = "attribute", value_name = "NAME=VALUE", value_parser = attribute)]
    attributes: Vec<(String, String)>,
    /// Who may send messages
    #[arg(long, value_name = "PERMISSION")]
    send_permission: Option<GroupPermission>,
    /// Who may add members
    #[arg(long, value_name = "PERMISSION")]
    add_members_permission: Option<GroupPermission>,
    /// Who may mention all members
    #[arg(long, value_name = "PERMISSION")]
    mention_all_permission: Option<GroupPermission>,
    /// Who may see the members
    #[arg(long, value_name = "PERMISSION")]
    list_members_permission: Option<GroupPermission>,
    /// Pause between two messages of a member; 0 ends slow mode
    #[arg(long, value_name = "SECONDS")]
    slow_mode_seconds: Option<u32>,
    /// Which messages new members see
    #[arg(long, value_name = "RULE")]
    history_visibility: Option<HistoryVisibility>,
    /// Number of members above which the group is large
    ///
    /// Messages of large groups are not in the members' inboxes, only in the timeline.
    #[arg(long, value_name = "MEMBERS")]
    large_group_threshold: Option<u32>,
    /// How users can join on their own
    #[arg(long, value_name = "RULE")]
    join_rule: Option<JoinRule>,
    /// Delete messages after this many days; 0 keeps them
    #[arg(long, value_name = "DAYS")]
    retention_days: Option<u32>,
    /// Keep only this many of the newest messages; 0 keeps all
    ///
    /// Messages younger than a day are always kept.
    #[arg(long, value_name = "ENTRIES")]
    retention_entries: Option<u32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum JoinRule {
    /// Members add users
    Invite,
    /// Users request to join
    OnRequest,
    /// Everyone may join
    Public,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum GroupPermission {
    /// Every member
    Everyone,
    /// The owner and the admins
    Admins,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum HistoryVisibility {
    /// Members see messages since they joined
    FromJoin,
    /// Members see all messages
    FromStart,
}

impl GroupPermission {
    fn wire(self) -> v1::GroupPermission {
        match self {
            GroupPermission::Everyone => v1::GroupPermission::Everyone,
            GroupPermission::Admins => v1::GroupPermission::Admins,
        }
    }
}

pub async fn show(
    arguments: GroupArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let GroupArguments {
        actor,
        group: GroupId { group, .. },
    } = arguments;
    let found = api(cluster, &actor.user)?
        .get_conversation(&group)
        .await
        .with_context(|| format!("cannot read {group}"))?;
    shown(output, &found)
}

pub async fn set(arguments: SetArguments, cluster: &Cluster, output: Output) -> anyhow::Result<()> {
    let GroupArguments {
        actor,
        group: GroupId { group, .. },
    } = arguments.group;
    let update = v1::ConversationUpdate {
        name: arguments.name,
        avatar_url: arguments.avatar_url,
        announcement: arguments.announcement,
        attributes: arguments.attributes.into_iter().collect(),
        send_permission: arguments
            .send_permission
            .map_or(0, |group_permission| group_permission.wire().into()),
        add_members_permission: arguments
            .add_members_permission
            .map_or(0, |group_permission| group_permission.wire().into()),
        history_visibility: arguments
            .history_visibility
            .map_or(0, |history_visibility| {
                match history_visibility {
                    HistoryVisibility::FromJoin => v1::HistoryVisibility::FromJoin,
                    HistoryVisibility::FromStart => v1::HistoryVisibility::FromStart,
                }
                .into()
            }),
        large_group_threshold: arguments.large_group_threshold,
        join_rule: arguments.join_rule.map_or(0, |join_rule| {
            match join_rule {
                JoinRule::Invite => v1::JoinRule::Invite,
                JoinRule::OnRequest => v1::JoinRule::OnRequest,
                JoinRule::Public => v1::JoinRule::Public,
            }
            .into()
        }),
        retention_days: arguments.retention_days,
        retention_entries: arguments.retention_entries,
        slow_mode_s: arguments.slow_mode_seconds,
        mention_all_permission: arguments
            .mention_all_permission
            .map_or(0, |group_permission| group_permission.wire().into()),
        list_members_permission: arguments
            .list_members_permission
            .map_or(0, |group_permission| group_permission.wire().into()),
    };
    if update == v1::ConversationUpdate::default() {
        bail!("no setting is given; see carillon group set --help");
    }
    let request = v1::UpdateConversationRequest {
        conversation_id: group.clone(),
        update: Some(update),
    };
    let changed = api(cluster, &actor.user)?
        .call(request)
        .await
        .with_context(|| format!("cannot change {group}"))?;
    shown(output, &changed.conversation.unwrap_or_default())
}

fn shown(output: Output, group: &v1::Conversation) -> anyhow::Result<()> {
    if output == Output::Json {
        output::json(&to_value(group))?;
        return Ok(());
    }
    let mut table = output::table(&["setting", "value"]);
    let mut row = |name: &str, value: &str| {
        if !value.is_empty() {
            table.add_row([name.to_owned(), format::printable(value)]);
        }
    };
    row("id", &group.conversation_id);
    row("name", &group.name);
    row("members", &group.member_count.to_string());
    row("announcement", &group.announcement);
    row("avatar URL", &group.avatar_url);
    row(
        "send permission",
        format::group_permission(group.send_permission()),
    );
    row(
        "add-members permission",
        format::group_permission(group.add_members_permission()),
    );
    row(
        "mention-all permission",
        format::group_permission(group.mention_all_permission()),
    );
    row(
        "list-members permission",
        format::group_permission(group.list_members_permission()),
    );
    row(
        "history visibility",
        format::history_visibility(group.history_visibility()),
    );
    row("join rule", format::join_rule(group.join_rule()));
    let number = |number: u32| match number {
        0 => String::new(),
        number => number.to_string(),
    };
    row("join requests", &number(group.join_requests));
    row("slow mode, seconds", &number(group.slow_mode_s));
    row("retention, days", &number(group.retention_days));
    row("retention, messages", &number(group.retention_entries));
    let messages_are = if group.large {
        "only in the timeline (large group)"
    } else {
        "in the inbox of every member"
    };
    row("messages", messages_are);
    let members = format!("more than {} members", group.large_group_threshold);
    row("large group", &members);
    let mut attributes: Vec<_> = group.attributes.iter().collect();
    attributes.sort();
    for (name, value) in attributes {
        row(&format::printable(name), value);
    }
    output::show(&table)?;
    Ok(())
}
