//! `carillon moderation group`: moderates a group without being its member.

use std::time::Duration;

use anyhow::Context as _;
use carillon_client::BackendClient;
use carillon_client::proto::{self as v1, moderate_group_request::Action};
use carillon_proto::json::to_value;
use clap::{Args, Subcommand};

use crate::arguments::{Output, length};
use crate::confirm;
use crate::output;

#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// Remove a user, even the owner
    Remove {
        #[command(flatten)]
        member: MemberArguments,
        /// Time until the user may join again (at least a day)
        #[arg(long, value_name = "TIME", value_parser = length)]
        ban_for: Option<Duration>,
    },
    /// Mute a user, even the owner
    Mute {
        #[command(flatten)]
        member: MemberArguments,
        /// Duration, such as 1h
        #[arg(long = "for", value_name = "TIME", value_parser = length)]
        duration: Duration,
    },
    /// End the mute of a user
    Unmute(MemberArguments),
    /// Set the pause between two messages of a member
    SlowMode {
        /// Group ID
        group: String,
        /// Pause in seconds; 0 ends slow mode
        seconds: u32,
    },
    /// Make a member the owner, and the owner an admin
    SetOwner(MemberArguments),
    /// Delete a group with its messages
    Delete {
        /// Group ID
        group: String,
        /// Confirm with the group's ID instead of being asked
        #[arg(long, value_name = "GROUP")]
        confirm: Option<String>,
    },
}

#[derive(Debug, Args)]
pub struct MemberArguments {
    /// Group ID
    group: String,
    /// User ID
    user: String,
}

pub async fn run(
    command: GroupCommand,
    server: &BackendClient,
    output: Output,
) -> anyhow::Result<()> {
    let mute = |member_id, mute_seconds| {
        Action::Mute(v1::MemberMute {
            member_id,
            mute_seconds,
        })
    };
    let (group, done, action) = match command {
        GroupCommand::Remove { member, ban_for } => {
            let done = format!("removed {}", member.user);
            let removal = v1::MemberRemoval {
                member_id: member.user,
                ban_seconds: ban_for.map_or(0, seconds),
            };
            (member.group, done, Action::Remove(removal))
        }
        GroupCommand::Mute { member, duration } => {
            let done = format!("muted {}", member.user);
            (member.group, done, mute(member.user, seconds(duration)))
        }
        GroupCommand::Unmute(MemberArguments { group, user }) => {
            (group, format!("unmuted {user}"), mute(user, 0))
        }
        GroupCommand::SlowMode { group, seconds } => {
            let done = format!("the pause of slow mode is {seconds} s");
            (group, done, Action::SlowModeS(seconds))
        }
        GroupCommand::SetOwner(MemberArguments { group, user }) => {
            let done = format!("{user} is the owner");
            (group, done, Action::NewOwnerId(user))
        }
        GroupCommand::Delete { group, confirm } => {
            let warning = format!("This permanently deletes {group} with its messages.");
            confirm::require(&group, confirm.as_deref(), &warning)?;
            (group, "deleted".to_owned(), Action::DeleteGroup(true))
        }
    };
    let request = v1::ModerateGroupRequest {
        conversation_id: group.clone(),
        action: Some(action),
    };
    let changed = server.call(request).await;
    let changed = changed.with_context(|| format!("cannot moderate {group}"))?;
    output::result(output, &format!("{group}: {done}"), &to_value(&changed))
}

/// At least 1, because 0 would lift a mute. The cluster rejects a time that is too long.
fn seconds(duration: Duration) -> u32 {
    u32::try_from(duration.as_secs().max(1)).unwrap_or(u32::MAX)
}
