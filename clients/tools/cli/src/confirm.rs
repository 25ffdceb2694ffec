//! Asks for a confirmation before a command that cannot be undone.
//!
//! The user must type a given text, such as the name of what is affected, so that a habitual "y" is
//! not enough. Scripts pass that text with `--confirm`. Piped input never counts as an answer.

use std::io::{self, IsTerminal as _, Write as _};

use crate::failure::advised;

/// Shows the result of `question`, and returns the answer from the terminal; the caller compares
/// it. `question` may print details, so it runs only if there is a terminal.
///
/// # Errors
/// Without a terminal. The error begins with `outcome`, and advises `--confirm` with `argument`.
pub fn ask(
    outcome: &str,
    argument: &str,
    question: impl FnOnce() -> anyhow::Result<String>,
) -> anyhow::Result<String> {
    if !io::stdin().is_terminal() {
        let what = format!("{outcome}: there is no terminal for the confirmation");
        return Err(advised(what, format!("add --confirm {argument}")));
    }
    let question = question()?;
    let mut out = io::stdout().lock();
    write!(out, "{question}")?;
    out.flush()?;
    let mut typed = String::new();
    io::stdin().read_line(&mut typed)?;
    Ok(typed.trim().to_owned())
}

/// Succeeds if `given`, the value of `--confirm`, is `expected`. Without it, shows `warning` and
/// asks.
///
/// # Errors
/// If the confirmation is another text, or there is no terminal.
pub fn require(expected: &str, given: Option<&str>, warning: &str) -> anyhow::Result<()> {
    let question = || Ok(format!("{warning}\nType {expected} to continue: "));
    let typed = match given {
        Some(given) => given.to_owned(),
        None => ask(
            &format!("{warning} Nothing was changed"),
            expected,
            question,
        )?,
    };
    if typed == expected {
        Ok(())
    } else {
        Err(advised(
            "nothing was changed: the confirmation does not match",
            format!("confirm with {expected}"),
        ))
    }
}
