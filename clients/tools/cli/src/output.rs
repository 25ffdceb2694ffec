//! Output to stdout: tables for users, and JSON for programs.
//!
//! If the reader closes the pipe, the command ends without an error message
//! (`failure::is_closed_pipe`). So nothing here uses `println!`, which would panic.

use std::io::{self, IsTerminal, Write};
use std::thread;
use std::time::Duration;

use comfy_table::{ContentArrangement, Table};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::Value;

use crate::arguments::Output;

/// Interval between two lines of progress, if stderr is no terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Writes a line to stdout. It escapes nothing, so pass texts of users through
/// `format::printable` first.
pub fn line(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.write_all(b"\n")?;
    out.flush()
}

/// Writes a line to stderr: an explanation that is not part of the result.
pub fn note(text: &str) -> io::Result<()> {
    writeln!(io::stderr(), "{text}")
}

/// Writes one JSON value with indentation to stdout.
pub fn json(value: &Value) -> io::Result<()> {
    line(&escaped(&format!("{value:#}")))
}

/// Writes one JSON value on one line, for commands that keep running.
pub fn json_line(value: &Value) -> io::Result<()> {
    line(&escaped(&value.to_string()))
}

/// Escapes the characters that JSON allows in strings, but that a terminal would interpret. JSON
/// has escaped the newlines in strings already, so a raw one is only layout.
fn escaped(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    for character in json.chars() {
        if character != '\n' && crate::format::is_control(character) {
            text += &format!("\\u{:04x}", u32::from(character));
        } else {
            text.push(character);
        }
    }
    text
}

/// Writes the result of a command: `text` for users, or `value` for programs.
pub fn result(output: Output, text: &str, value: &Value) -> anyhow::Result<()> {
    match output {
        Output::Table => line(text)?,
        Output::Json => json(value)?,
    }
    Ok(())
}

/// Creates a progress bar, which is hidden if the output is JSON. Without a terminal, a line on
/// stderr replaces it every 10 seconds, so that a script's log says what a command waits for.
pub fn progress_bar(output: Output, length: u64, template: &str) -> ProgressBar {
    let bar = match output {
        Output::Table => ProgressBar::new(length),
        Output::Json => ProgressBar::hidden(),
    };
    if output == Output::Table && bar.is_hidden() {
        // The work does not depend on a reader of its progress.
        report_progress(&bar, PROGRESS_INTERVAL, |text| drop(note(text)));
    }
    let style = ProgressStyle::with_template(template);
    bar.with_style(style.expect("valid template"))
}

/// Reports the state of a bar after each interval, until the bar is finished or dropped.
fn report_progress(bar: &ProgressBar, interval: Duration, report: impl Fn(&str) + Send + 'static) {
    let bar = bar.downgrade();
    thread::spawn(move || {
        loop {
            thread::sleep(interval);
            let Some(bar) = bar.upgrade().filter(|bar| !bar.is_finished()) else {
                return;
            };
            let length = bar.length().filter(|length| *length > 0);
            let share = length.map(|length| format!("{} %", bar.position() * 100 / length));
            let text = format!("{}  {}", share.unwrap_or_default(), bar.message());
            if !text.trim().is_empty() {
                report(text.trim());
            }
        }
    });
}

/// Creates a table with these columns that fits the terminal.
pub fn table(columns: &[&str]) -> Table {
    let mut table = Table::new();
    // A new style has no lines. Padding separates the columns.
    table
        .load_style(comfy_table::TableStyle::new())
        .set_content_arrangement(ContentArrangement::Dynamic)
        .set_header(columns.iter().map(|column| column.to_uppercase()));
    table
}

pub fn show(table: &Table) -> io::Result<()> {
    line(&table_text(table))
}

/// Formats a table without trailing spaces, or says that it has no rows.
pub fn table_text(table: &Table) -> String {
    if table.is_empty() {
        return "no results".to_owned();
    }
    let lines: Vec<String> = table
        .lines()
        .map(|line| line.trim_end().to_owned())
        .collect();
    lines.join("\n")
}

/// Colours for a terminal. They are off if stdout is not a terminal, or if `NO_COLOR` is set.
#[derive(Debug, Clone, Copy)]
pub struct Paint {
    on: bool,
}

impl Paint {
    /// Colours if stdout supports them.
    pub fn for_stdout() -> Self {
        Self {
            on: io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none(),
        }
    }

    pub fn off() -> Self {
        Self { on: false }
    }

    pub fn bold(self, text: &str) -> String {
        self.code("1", text)
    }

    pub fn dim(self, text: &str) -> String {
        self.code("2", text)
    }

    pub fn good(self, text: &str) -> String {
        self.code("32", text)
    }

    pub fn warn(self, text: &str) -> String {
        self.code("33", text)
    }

    pub fn bad(self, text: &str) -> String {
        self.code("31", text)
    }

    /// Colours a name. The same name always gets the same colour.
    pub fn name(self, name: &str) -> String {
        const COLOURS: [&str; 6] = ["36", "35", "34", "32", "33", "91"];
        let sum: usize = name.bytes().map(usize::from).sum();
        self.code(COLOURS[sum % COLOURS.len()], name)
    }

    /// Wraps a text in an ANSI style (SGR), if colours are on.
    fn code(self, code: &str, text: &str) -> String {
        if self.on {
            format!("\x1b[{code}m{text}\x1b[0m")
        } else {
            text.to_owned()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_reported_in_lines_until_the_work_ends() {
        for (length, expected) in [(4, "25 %  blocked"), (0, "blocked")] {
            let bar = ProgressBar::hidden().with_message("blocked");
            bar.set_length(length);
            bar.set_position(1);
            let (sender, lines) = std::sync::mpsc::channel();
            report_progress(&bar, Duration::from_millis(1), move |line| {
                sender.send(line.to_owned()).expect("a reader");
            });
            assert_eq!(lines.recv().as_deref(), Ok(expected));

            bar.abandon();
            // The lines end only if the reporter has stopped.
            assert!(lines.iter().all(|line| line == expected));
        }
    }

    #[test]
    fn table_without_rows_is_a_sentence() {
        let mut messages = table(&["seq", "message"]);
        assert_eq!(table_text(&messages), "no results");
        messages.add_row(["1", "hi"]);
        assert_eq!(table_text(&messages).lines().count(), 2);
    }
}
