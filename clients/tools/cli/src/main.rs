//! `carillon`: the command-line program for developers and operators.

use std::process::ExitCode;

use carillon_cli::arguments::Arguments;
use carillon_cli::commands::{self, Command};
use carillon_cli::program;
use clap::Parser as _;

fn main() -> ExitCode {
    let arguments = Arguments::<Command>::parse();
    program::run(arguments.output, commands::run(arguments))
}
