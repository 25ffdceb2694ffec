//! Progress output on stderr: spinners in a terminal, plain lines elsewhere. Stdout is only for
//! results.
//!
//! `carillon dev` shows one row for each node that it starts. Without a terminal, only the final
//! state of a row is printed, so that logs stay short.

use std::io::{IsTerminal, Write};
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};

/// Interval in which spinners move.
const TICK: Duration = Duration::from_millis(100);

pub struct Progress {
    /// `None` if stderr is not a terminal.
    bars: Option<MultiProgress>,
}

pub struct Row {
    name: String,
    bar: Option<ProgressBar>,
}

impl Progress {
    pub fn new() -> Self {
        let terminal = std::io::stderr().is_terminal();
        Self {
            bars: terminal.then(MultiProgress::new),
        }
    }

    /// Adds a row. Its text can change.
    pub fn row(&self, name: &str, text: &str) -> Row {
        let row = Row {
            name: name.to_owned(),
            bar: self.bars.as_ref().map(|bars| {
                let style = ProgressStyle::with_template("{spinner:.cyan} {prefix} {msg}")
                    .expect("valid template")
                    // indicatif shows the last string when the row is done.
                    .tick_strings(&["⠋", "⠙", "⠹", "⠸", "⠼", "⠴", "⠦", "⠧", "⠇", "✓"]);
                let bar = bars.add(ProgressBar::new_spinner().with_style(style));
                bar.set_prefix(name.to_owned());
                bar.enable_steady_tick(TICK);
                bar
            }),
        };
        row.say(text);
        row
    }

    /// Keeps the rows on the screen.
    pub fn finish(&self) {
        if let Some(bars) = &self.bars {
            bars.set_move_cursor(false);
        }
    }
}

impl Row {
    /// Shows the current state. Without a terminal it is skipped.
    pub fn say(&self, text: &str) {
        if let Some(bar) = &self.bar {
            bar.set_message(text.to_owned());
        }
    }

    /// Shows the final state.
    pub fn done(&self, text: &str) {
        match &self.bar {
            Some(bar) => bar.finish_with_message(text.to_owned()),
            None => {
                // An error of the progress output must not stop the command.
                let _ = writeln!(std::io::stderr(), "{}: {text}", self.name);
            }
        }
    }
}
