//! `carillon profile set|show`: user profiles.

use std::time::Duration;

use anyhow::{Context as _, bail};
use carillon_client::proto as v1;
use carillon_proto::json::to_value;
use clap::{Args, Subcommand};

use crate::arguments::{Actor, Cluster, Output, attribute, length};
use crate::commands::api;
use crate::format::{format_time, now_ms, printable};
use crate::output;

/// Subcommands of `carillon profile`.
#[derive(Debug, Subcommand)]
pub enum ProfileCommand {
    /// Set your profile
    Set(Box<SetArguments>),
    /// Show user profiles
    Show(ShowArguments),
}

#[derive(Debug, Args)]
pub struct SetArguments {
    #[command(flatten)]
    actor: Actor,
    #[command(flatten)]
    update: UpdateArguments,
}

/// The parts of a profile that users and the application backend set.
#[derive(Debug, Args)]
pub struct UpdateArguments {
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
    pub fn wire(self) -> v1::ProfileUpdate {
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
pub struct ShowArguments {
    #[command(flatten)]
    actor: Actor,
    /// User IDs, at most 100 (default: yourself)
    #[arg(value_name = "USER")]
    users: Vec<String>,
}

/// Runs `carillon profile …`.
pub async fn run(command: ProfileCommand, cluster: &Cluster, output: Output) -> anyhow::Result<()> {
    match command {
        ProfileCommand::Set(arguments) => {
            let user = arguments.actor.user;
            let update = arguments.update.wire();
            if update == v1::ProfileUpdate::default() {
                bail!("no setting is given; see carillon profile set --help");
            }
            let profile = api(cluster, &user)?.update_profile(update).await;
            let profile =
                profile.with_context(|| format!("cannot change the profile of {user}"))?;
            show(output, vec![profile])
        }
        ProfileCommand::Show(ShowArguments { actor, users }) => {
            let mut users: Vec<&str> = users.iter().map(String::as_str).collect();
            if users.is_empty() {
                users.push(&actor.user);
            }
            let profiles = api(cluster, &actor.user)?.get_profiles(&users).await;
            show(output, profiles.context("cannot read the profiles")?)
        }
    }
}

fn show(output: Output, profiles: Vec<v1::Profile>) -> anyhow::Result<()> {
    let shown = match output {
        Output::Table => {
            let mut table = output::table(&["user", "name", "status", "attributes"]);
            for profile in &profiles {
                table.add_row(row(profile));
            }
            output::show(&table)
        }
        Output::Json => output::json(&to_value(&v1::GetProfilesResponse { profiles })),
    };
    Ok(shown?)
}

/// Returns a table row: user, name, status and attributes.
pub fn row(profile: &v1::Profile) -> [String; 4] {
    let name = match profile.deleted {
        true => "(deleted)".to_owned(),
        false => printable(&profile.name),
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
