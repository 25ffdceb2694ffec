//! Common code of all command-line programs, and commands that are separate programs.
//!
//! Each program's `main` calls `run`. For a command such as `carillon import`, `carillon` replaces
//! itself with another program, which parses the whole command line again.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;

use crate::arguments::Output;
use crate::failure::{self, advised};

/// Name of all programs in their help texts, because users type `carillon`.
const NAME: &str = "carillon";

/// Runs a command, explains its error, and returns the exit code.
pub fn run(output: Output, command: impl Future<Output = anyhow::Result<ExitCode>>) -> ExitCode {
    init_logs();
    let runtime = match tokio::runtime::Runtime::new() {
        Ok(runtime) => runtime,
        Err(error) => {
            let error = anyhow::Error::new(error).context("cannot start the async runtime");
            failure::explain(&error, output);
            return ExitCode::FAILURE;
        }
    };

    let code = match runtime.block_on(command) {
        Ok(code) => code,
        // The reader has seen enough, as in `carillon history | head`.
        Err(error) if failure::is_closed_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            failure::explain(&error, output);
            ExitCode::FAILURE
        }
    };

    // Do not wait for a thread that may still read from the terminal.
    runtime.shutdown_background();
    code
}

/// Writes logs of the libraries to stderr if `CARILLON_LOG` is set.
fn init_logs() {
    if let Ok(filter) = tracing_subscriber::EnvFilter::try_from_env("CARILLON_LOG") {
        tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_writer(std::io::stderr)
            .init();
    }
}

/// Arguments for a separate program, which parses them.
#[derive(Debug, Args)]
#[command(
    disable_help_flag = true,
    after_help = "Run the command with --help to show its options."
)]
pub struct ForwardedArguments {
    // Never read: it only makes clap accept any arguments.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    arguments: Vec<OsString>,
}

/// Replaces this process with another command-line program, with the same arguments. Returns only
/// after a failure.
///
/// The program is searched beside this one, then in `PATH`.
pub fn become_program(program: &str) -> anyhow::Error {
    let own = std::env::current_exe().unwrap_or_default();
    let beside = own.with_file_name(program);
    let path = if beside.is_file() {
        beside
    } else {
        PathBuf::from(program)
    };

    // A link of that name to this program would start it in an endless loop.
    if path.canonicalize().is_ok_and(|path| path == own) {
        return advised(
            format!(
                "{} is a link to carillon, not the program {program}",
                path.display()
            ),
            format!("replace the link with the program {program}"),
        );
    }

    let error = std::process::Command::new(path)
        .arg0(NAME)
        .args(std::env::args_os().skip(1))
        .exec();
    if error.kind() == ErrorKind::NotFound {
        return advised(
            format!("cannot find the program {program}, which this command needs"),
            format!(
                "copy {program} from the release's archive to the directory of carillon; \
                 in a clone, run `make build`"
            ),
        );
    }
    anyhow::Error::new(error).context(format!("cannot run {program}"))
}
