//! `carillon user`: manages users as the application backend.
//!
//! The application backend is the trusted caller that has an API key. So these
//! commands name the user whom they change, and need no `--as`.

mod deletion;

use std::time::Duration;

use anyhow::{Context as _, bail};
use carillon_client::proto as v1;
use carillon_client::{BackendClient, ClientError};
use carillon_proto::json::to_value;
use clap::{Args, Subcommand};

use crate::arguments::{Cluster, Output, attribute, length};
use crate::commands::inspect::{self, account_state};
use crate::format::{format_time, now_ms, printable};
use crate::output;

/// Subcommands of `carillon user`.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Show users and their account state
    Show(ShowArguments),
    /// Show a user's devices, cursors and the badge's rows
    Inspect(UserArguments),
    /// Set a user's profile and tags
    Set(Box<SetArguments>),
    /// Ban a user and close their streams
    Ban(BanArguments),
    /// Lift a ban or restore a deleted user
    Reactivate(UserArguments),
    /// Revoke all tokens that a user has now
    RevokeTokens(UserArguments),
    /// Delete all messages and reactions of a user
    ///
    /// Ban the user first: messages that arrive during the deletion stay. If the command fails or
    /// is interrupted, it says how to continue. Its API key needs the scope `moderation`.
    DeleteMessages(deletion::SenderArguments),
}

#[derive(Debug, Args)]
pub struct ShowArguments {
    /// User IDs, at most 100
    #[arg(required = true, value_name = "USER")]
    users: Vec<String>,
}

#[derive(Debug, Args)]
pub struct UserArguments {
    /// User ID
    user: String,
}

#[derive(Debug, Args)]
pub struct SetArguments {
    /// User ID
    user: String,
    #[command(flatten)]
    update: UpdateArguments,
    /// Tag; can be repeated, and replaces the earlier tags
    ///
    /// A message to the conversation `broadcast:TAG` reaches all users with the tag. `--tag ""`
    /// removes all tags.
    #[arg(long = "tag", value_name = "TAG")]
    tags: Vec<String>,
    /// Field that the user cannot change; can be repeated
    ///
    /// One of name, avatar_url, status, attributes and attributes.NAME. The fields replace the
    /// earlier ones. `--lock ""` unlocks all.
    #[arg(long = "lock", value_name = "FIELD")]
    locks: Vec<String>,
}

/// The parts of a profile that the application backend sets.
#[derive(Debug, Args)]
struct UpdateArguments {
    /// Display name
    #[arg(long)]
    name: Option<String>,
    /// URL of the picture
    #[arg(long, value_name = "URL")]
    avatar_url: Option<String>,
    /// Status text; an empty text removes it
    #[arg(long, value_name = "TEXT")]
    status: Option<String>,
    /// Remove the status after this time, such as 45m
    #[arg(long, value_name = "TIME", value_parser = length, requires = "status")]
    status_for: Option<Duration>,
    /// Attribute for your application; `NAME=` removes it
    ///
    /// Repeat the option for several attributes.
    #[arg(long = "attribute", value_name = "NAME=VALUE", value_parser = attribute)]
    attributes: Vec<(String, String)>,
}

impl UpdateArguments {
    /// Converts the options to the protocol's form.
    fn into_proto(self) -> v1::ProfileUpdate {
        // 0 means that the status does not expire.
        let until_ms = self.status_for.map_or(0, |length| {
            let length_ms = i64::try_from(length.as_millis()).unwrap_or(i64::MAX);
            now_ms().saturating_add(length_ms)
        });
        v1::ProfileUpdate {
            name: self.name,
            avatar_url: self.avatar_url,
            status: self.status.map(|text| v1::UserStatus { text, until_ms }),
            attributes: self.attributes.into_iter().collect(),
        }
    }
}

#[derive(Debug, Args)]
pub struct BanArguments {
    /// User ID
    user: String,
    /// Duration, such as 7d (default: until reactivated)
    #[arg(long = "for", value_name = "TIME", value_parser = length)]
    duration: Option<Duration>,
    /// Reason, which the user sees and the audit log records
    #[arg(long, default_value = "", hide_default_value = true)]
    reason: String,
}

pub async fn run(command: UserCommand, cluster: &Cluster, output: Output) -> anyhow::Result<()> {
    let server = BackendClient::new(&cluster.endpoints, cluster.credentials()?)?;
    match command {
        UserCommand::Show(ShowArguments { users }) => {
            let found = server.call(v1::GetUsersRequest { user_ids: users }).await;
            show(output, found.context("cannot read the users")?.users)
        }
        UserCommand::Inspect(UserArguments { user }) => {
            inspect::show_user(&server, user, output).await
        }
        UserCommand::DeleteMessages(arguments) => deletion::run(arguments, &server, output).await,
        UserCommand::Set(arguments) => {
            let SetArguments {
                user,
                update,
                tags,
                locks,
            } = *arguments;
            let update = update.into_proto();
            if update == v1::ProfileUpdate::default() && tags.is_empty() && locks.is_empty() {
                bail!("no setting is given; see carillon user set --help");
            }

            // An option with an empty value sets an empty list. Without the option, the list stays.
            let tags = (!tags.is_empty()).then(|| v1::UserTags {
                tags: tags.into_iter().filter(|tag| !tag.is_empty()).collect(),
            });
            let locked_fields = (!locks.is_empty()).then(|| v1::LockedFields {
                fields: locks
                    .into_iter()
                    .filter(|field| !field.is_empty())
                    .collect(),
            });

            let update = v1::UserUpdate {
                user_id: user.clone(),
                update: Some(update),
                tags,
                locked_fields,
            };
            let changed = server.update_users(vec![update]).await;
            let changed = changed.with_context(|| format!("cannot change {user}"))?;
            show(output, changed)
        }
        UserCommand::Ban(BanArguments {
            user,
            duration,
            reason,
        }) => {
            let banned = server.ban_user(&user, duration, &reason).await;
            show_account_state(output, &user, "ban", banned)
        }
        UserCommand::RevokeTokens(UserArguments { user }) => {
            let revoked = server.revoke_tokens(&user).await;
            show_account_state(output, &user, "revoke the tokens of", revoked)
        }
        UserCommand::Reactivate(UserArguments { user }) => {
            let user_id = user.clone();
            let response = server.call(v1::ReactivateUserRequest { user_id }).await;
            let reactivated = response.map(|response| response.user.unwrap_or_default());
            show_account_state(output, &user, "reactivate", reactivated)
        }
    }
}

/// Prints the account's state after a change, or fails with "cannot `what` `user`".
fn show_account_state(
    output: Output,
    user: &str,
    what: &str,
    changed: Result<v1::User, ClientError>,
) -> anyhow::Result<()> {
    let changed = changed.with_context(|| format!("cannot {what} {user}"))?;
    let text = format!("{}: {}", printable(user), account_state(&changed));
    output::result(output, &text, &to_value(&changed))
}

fn show(output: Output, users: Vec<v1::User>) -> anyhow::Result<()> {
    let shown = match output {
        Output::Table => {
            let columns = ["user", "name", "status", "attributes", "tags", "account"];
            let mut table = output::table(&columns);
            for user in &users {
                let profile = user.profile.clone().unwrap_or_default();
                table.add_row(
                    row(&profile)
                        .into_iter()
                        .chain([printable(&user.tags.join(" ")), account_state(user)]),
                );
            }
            output::show(&table)
        }
        Output::Json => output::json(&to_value(&v1::GetUsersResponse { users })),
    };
    Ok(shown?)
}

/// Returns a table row: user, name, status and attributes.
/// Users write these texts, so `printable` replaces the characters that control a terminal.
fn row(profile: &v1::Profile) -> [String; 4] {
    let name = if profile.deleted {
        "(deleted)".to_owned()
    } else {
        printable(&profile.name)
    };
    let status = profile.status.as_ref().map_or_else(String::new, |status| {
        let text = printable(&status.text);
        match status.until_ms {
            0 => text,
            until_ms => format!("{text} (until {})", format_time(until_ms)),
        }
    });
    let mut attributes: Vec<_> = profile.attributes.iter().collect();
    attributes.sort();
    let attributes = attributes
        .iter()
        .map(|(name, value)| format!("{name}={value}"));
    let attributes = attributes.collect::<Vec<_>>().join(", ");
    [
        printable(&profile.user_id),
        name,
        status,
        printable(&attributes),
    ]
}
