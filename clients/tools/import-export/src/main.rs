//! `carillon-import-export`, the program behind `carillon import` and `carillon export`.
//!
//! `carillon` replaces itself with this program, and passes its whole command line. So the global
//! options and the subcommands must parse here as they do there.

mod commands;

use std::process::ExitCode;

use carillon_cli::arguments::Arguments;
use carillon_cli::program;
use clap::{Parser as _, Subcommand};

use crate::commands::export::{ExportArguments, export};
use crate::commands::import::{ImportArguments, import};

fn main() -> ExitCode {
    let arguments = Arguments::<Command>::parse();
    let (mut cluster, output) = (arguments.cluster, arguments.output);
    // The calls carry this reason, unless the user gave one. Otherwise the audit log could not tell
    // an export from other reads.
    let reason = match arguments.command {
        Command::Import(_) => "carillon import",
        Command::Export(_) => "carillon export",
    };
    cluster.reason.get_or_insert_with(|| reason.to_owned());
    program::run(output, async move {
        match arguments.command {
            Command::Import(arguments) => import(arguments, &cluster, output).await,
            Command::Export(arguments) => export(arguments, &cluster, output).await,
        }
    })
}

/// The subcommands.
#[derive(Debug, Subcommand)]
enum Command {
    /// Import conversations from another chat
    ///
    /// Import conversations before users send messages to them. After an interruption, run the same
    /// command again. Outside of development mode this needs an API key with the scopes `users` and
    /// `chat.write` (--token-file). The exit code is 3 if parts of the file are unreadable.
    Import(ImportArguments),
    /// Export conversations to a file
    ///
    /// The exit code is 3 if the file lacks messages that the cold tier has lost.
    Export(ExportArguments),
}

#[cfg(test)]
mod tests {
    use super::*;
    use carillon_cli::arguments::faulty_help;
    use clap::CommandFactory as _;

    #[test]
    fn cli_definition_is_valid() {
        let command = Arguments::<Command>::command();
        assert_eq!(faulty_help(&command), Vec::<String>::new());
        command.debug_assert();
    }
}
