//! `carillon settings show|set`: a user's settings for privacy and notifications.

use std::time::Duration;

use anyhow::{Context as _, bail};
use carillon_client::proto as v1;
use carillon_proto::json::to_value;
use clap::{Args, Subcommand, ValueEnum};

use crate::arguments::{Actor, Cluster, Output, length};
use crate::commands::api;
use crate::format::{self, now_ms, printable};
use crate::output;

/// Subcommands of `carillon settings`.
#[derive(Debug, Subcommand)]
pub enum SettingsCommand {
    /// Show your settings
    Show(Actor),
    /// Change your settings on all devices
    Set(SetArguments),
}

#[derive(Debug, Args)]
pub struct SetArguments {
    #[command(flatten)]
    actor: Actor,
    /// Who may send you a first message
    #[arg(long, value_name = "WHO")]
    can_message: Option<Who>,
    /// Who may add you to groups; others invite you
    #[arg(long, value_name = "WHO")]
    can_add: Option<Who>,
    /// Show other members how far you have read
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    read_receipts: Option<bool>,
    /// Show other users whether you are online
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    presence: Option<bool>,
    #[command(flatten)]
    notifications: NotificationArguments,
    /// Daily time without sounds, such as 22:00-07:00, or `none`
    #[arg(long, value_name = "HOURS", value_parser = quiet_hours)]
    quiet_hours: Option<v1::QuietHours>,
    /// Time zone of the quiet hours, such as Europe/Berlin
    ///
    /// An empty text means UTC, which is the default.
    #[arg(long, value_name = "NAME")]
    time_zone: Option<String>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Who {
    /// All users whom you do not block
    Everyone,
    /// Your contacts
    Contacts,
    /// No user
    Nobody,
}

fn who(typed: Option<Who>) -> v1::Who {
    match typed {
        None => v1::Who::Unspecified,
        Some(Who::Everyone) => v1::Who::Everyone,
        Some(Who::Contacts) => v1::Who::Contacts,
        Some(Who::Nobody) => v1::Who::Nobody,
    }
}

fn who_text(who: v1::Who) -> &'static str {
    match who {
        v1::Who::Everyone => "everyone",
        v1::Who::Contacts => "contacts",
        v1::Who::Nobody => "nobody",
        v1::Who::Unspecified => "unknown",
    }
}

/// A choice of notifications, for one conversation or for all.
#[derive(Debug, Args)]
pub struct NotificationArguments {
    /// Which messages notify you
    #[arg(long, value_name = "LEVEL")]
    notifications: Option<Level>,
    /// Duration of that choice, such as 8h (default: no end)
    #[arg(long = "for", value_name = "TIME", value_parser = length, requires = "notifications")]
    duration: Option<Duration>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Level {
    /// All messages
    All,
    /// Messages that mention you
    Mentions,
    /// No message
    None,
    /// Remove your choice
    Default,
}

impl NotificationArguments {
    /// Converts the options to the protocol's form; `None` if they change nothing.
    pub fn wire(&self) -> Option<v1::NotificationSetting> {
        let level = match self.notifications? {
            Level::All => v1::NotificationLevel::All,
            Level::Mentions => v1::NotificationLevel::Mentions,
            Level::None => v1::NotificationLevel::None,
            Level::Default => v1::NotificationLevel::Unspecified,
        };
        let until_ms = self.duration.map_or(0, |length| {
            let length_ms = i64::try_from(length.as_millis()).unwrap_or(i64::MAX);
            now_ms().saturating_add(length_ms)
        });
        Some(v1::NotificationSetting {
            level: level.into(),
            until_ms,
        })
    }
}

/// Parses `HH:MM-HH:MM` or `none`.
fn quiet_hours(typed: &str) -> Result<v1::QuietHours, String> {
    if typed == "none" {
        return Ok(v1::QuietHours::default());
    }
    let hours = typed.split_once('-').and_then(|(from, to)| {
        Some(v1::QuietHours {
            from_minute: minutes(from)?,
            to_minute: minutes(to)?,
        })
    });
    hours.ok_or_else(|| format!("{typed:?} does not have the form 22:00-07:00"))
}

/// Parses `HH:MM` into minutes.
fn minutes(clock: &str) -> Option<u32> {
    let (hours, minutes) = clock.split_once(':')?;
    let number = |digits: &str| match digits.len() {
        2 => digits.parse::<u32>().ok(),
        _ => None,
    };
    let (hours, minutes) = (number(hours)?, number(minutes)?);
    (hours < 24 && minutes < 60).then_some(hours * 60 + minutes)
}

fn quiet_hours_text(hours: v1::QuietHours) -> String {
    let clock = |minute: u32| format!("{:02}:{:02}", minute / 60, minute % 60);
    match hours.from_minute == hours.to_minute {
        true => "none".to_owned(),
        false => format!("{}-{}", clock(hours.from_minute), clock(hours.to_minute)),
    }
}

/// Runs `carillon settings …`.
pub async fn run(
    command: SettingsCommand,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let settings = match command {
        SettingsCommand::Show(Actor { user }) => {
            let settings = api(cluster, &user)?.get_settings().await;
            settings.with_context(|| format!("cannot read the settings of {user}"))?
        }
        SettingsCommand::Set(arguments) => {
            let user = arguments.actor.user;
            let update = v1::UserSettings {
                can_message: who(arguments.can_message).into(),
                can_add: who(arguments.can_add).into(),
                read_receipts: arguments.read_receipts,
                presence: arguments.presence,
                notifications: arguments.notifications.wire(),
                quiet_hours: arguments.quiet_hours,
                time_zone: arguments.time_zone,
            };
            if update == v1::UserSettings::default() {
                bail!("no setting is given; see carillon settings set --help");
            }
            let settings = api(cluster, &user)?.update_settings(update).await;
            settings.with_context(|| format!("cannot change the settings of {user}"))?
        }
    };
    match output {
        Output::Table => output::show(&table(&settings))?,
        Output::Json => output::json(&to_value(&settings))?,
    }
    Ok(())
}

fn table(settings: &v1::UserSettings) -> comfy_table::Table {
    let switch = |is_on: Option<bool>| if is_on.unwrap_or(true) { "on" } else { "off" };
    let notifications = format::notifications(settings.notifications.as_ref(), now_ms());
    let quiet_hours = quiet_hours_text(settings.quiet_hours.unwrap_or_default());
    let time_zone = match settings.time_zone() {
        "" => "UTC".to_owned(),
        name => printable(name),
    };
    let mut table = output::table(&["setting", "value"]);
    table.add_rows([
        ["can message", who_text(settings.can_message())],
        ["can add", who_text(settings.can_add())],
        ["read receipts", switch(settings.read_receipts)],
        ["presence", switch(settings.presence)],
        [
            "notifications",
            notifications.as_deref().unwrap_or("default"),
        ],
        ["quiet hours", &quiet_hours],
        ["time zone", &time_zone],
    ]);
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quiet_hours_are_parsed_and_formatted_consistently() {
        for typed in ["22:00-07:30", "00:05-23:59", "none"] {
            assert_eq!(quiet_hours(typed).map(quiet_hours_text), Ok(typed.into()));
        }
        for wrong in [
            "22-7",
            "22:00-07:60",
            "24:00-07:00",
            "22:00-07:00+01:00",
            "22:00-7:00",
            "",
        ] {
            quiet_hours(wrong).expect_err(wrong);
        }
    }
}
