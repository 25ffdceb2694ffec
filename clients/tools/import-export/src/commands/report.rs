//! Reports what a command has left out.
//!
//! An *omission* is a part that an import or an export could not carry over, such as an unreadable
//! entry. `Omissions` keeps a count and a few examples of each kind, so its memory is bounded. Only
//! the file of `--left-out` has all of them.

use std::fs::File;
use std::io::BufWriter;
use std::path::PathBuf;

use anyhow::Context as _;
use carillon_cli::format::printable;
use carillon_import_export::Omissions;
use clap::Args;
use serde_json::Value;

/// The options for the report.
#[derive(Debug, Args)]
pub struct ReportArguments {
    /// List everything that is left out in this file
    ///
    /// Without it, the report names the first five of each kind.
    #[arg(long, value_name = "FILE")]
    left_out: Option<PathBuf>,
}

impl ReportArguments {
    /// Creates the counter of a command's omissions, and the file of `--left-out`.
    pub fn omissions(&self) -> anyhow::Result<Omissions> {
        let Some(path) = &self.left_out else {
            return Ok(Omissions::default());
        };
        let file =
            File::create(path).with_context(|| format!("cannot write {}", path.display()))?;
        Ok(Omissions::listed_in(Box::new(BufWriter::new(file))))
    }
}

/// Ends the file of `--left-out`.
pub fn finish(omissions: &Omissions) -> anyhow::Result<()> {
    let flushed = omissions.flush();
    flushed.context("cannot write the file of --left-out")
}

/// Returns the report as text: each kind with its count, and the locations of its examples.
pub fn lines(omissions: &Omissions) -> Vec<String> {
    let mut lines = Vec::new();
    for (what, tally) in omissions.tallies() {
        lines.push(format!("left out: {} × {}", tally.count, what.text()));
        let examples = tally.examples.iter();
        lines.extend(examples.map(|location| format!("    {}", printable(location))));
        let more = tally.count - tally.examples.len() as u64;
        lines.extend((more > 0).then(|| format!("    and {more} more; --left-out lists all")));
    }
    lines
}

/// Adds the fields `left_out` and `left_out_examples` to a JSON object.
pub fn with_omissions(mut report: Value, omissions: &Omissions) -> Value {
    let tallies = omissions.tallies();
    let counts = tallies
        .iter()
        .map(|(what, tally)| (what.text(), tally.count));
    report["left_out"] = counts.collect();
    let examples = tallies.into_iter();
    let examples = examples.map(|(what, tally)| (what.text(), tally.examples));
    report["left_out_examples"] = examples.collect();
    report
}
