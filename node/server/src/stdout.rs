//! Prints the progress and the results of the node's commands.

use std::fmt::Display;
use std::io::Write as _;

/// Prints a line, and ignores a failure. The exit code has the result of a command, and a drain
/// must continue when the reader of its output has left. `println!` would panic then.
pub fn print(line: impl Display) {
    let _ = writeln!(std::io::stdout(), "{line}");
}
