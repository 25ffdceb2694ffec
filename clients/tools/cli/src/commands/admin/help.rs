//! The help of `carillon admin`, with its commands in groups. clap has headings only for options.
//!
//! So this file builds the list of commands as text. A new command must be added to `GROUPS`; the
//! test below fails otherwise.

use clap::{Command, Subcommand as _};

use super::AdminCommand;

/// The headings, each with the names of its commands.
const GROUPS: [(&str, &str); 6] = [
    (
        "Monitoring",
        "status check nodes shards moves passes events audit top metrics load",
    ),
    (
        "Nodes",
        "drain cordon uncordon decommission mark-lost remove-node join-token",
    ),
    (
        "Shards and placement",
        "settings rules transfer-leader move split merge checksum flush",
    ),
    ("Upgrades", "rolling-restart canary finalize-upgrade"),
    ("Data", "backup tiers offload erase-user"),
    (
        "Disaster recovery",
        "promote demote recover-shard recover-cluster skip-entry abandon-segment take-stores",
    ),
];
/// The length of the longest name of a command.
const NAME_CHARS: usize = 16;

/// Returns clap's template for the help.
pub fn template() -> String {
    let admin = AdminCommand::augment_subcommands(Command::new("admin"));
    let style = admin.get_styles().get_header();
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        // `{style}` starts the style of a heading, and `{style:#}` ends it.
        text += &format!("\n{style}{heading}:{style:#}\n");
        for name in names.split(' ') {
            if let Some(about) = admin.find_subcommand(name).and_then(Command::get_about) {
                text += &format!("  {name:NAME_CHARS$}  {about}\n");
            }
        }
    }
    format!("{text}\n{style}Options:{style:#}\n{{options}}")
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::arguments::Arguments;

    #[test]
    fn help_has_each_command_once_and_the_global_options() {
        let help =
            Arguments::<crate::commands::Command>::try_parse_from(["carillon", "admin", "-h"])
                .expect_err("the help")
                .to_string();
        let admin = AdminCommand::augment_subcommands(Command::new("admin"));
        for name in admin.get_subcommands().map(Command::get_name) {
            assert_eq!(help.matches(&format!("\n  {name} ")).count(), 1, "{name}");
        }
        assert!(
            help.contains("Upgrades:") && help.contains("--endpoint"),
            "{help}"
        );
    }
}
