//! Reads the lines of stdin in a separate thread.
//!
//! A read of stdin blocks, and cannot be cancelled. The channel lets the chat wait for lines and
//! for other events at once. It is bounded, so a fast script waits for the chat.

use std::io::{self, BufRead};
use std::thread;

use anyhow::Context;
use tokio::sync::mpsc;

/// Maximum length of a line in bytes, equal to the maximum size of a message's content.
const LINE_BYTES_MAX: usize = carillon_proto::limits::CONTENT_BYTES_MAX;

/// Returns the lines of stdin, or for each why it cannot be read. The channel ends with the input.
pub fn read() -> anyhow::Result<mpsc::Receiver<Result<String, String>>> {
    let (sender, lines) = mpsc::channel(super::UNSENT_MAX);
    thread::Builder::new()
        .name("input".to_owned())
        .spawn(move || {
            while let Some(line) = next_line()
                && sender.blocking_send(line).is_ok()
            {}
        })
        .context("cannot start the thread that reads the input")?;
    Ok(lines)
}

fn next_line() -> Option<Result<String, String>> {
    let mut line = Vec::new();
    // One more byte than the limit reveals a line that is too long, without reading all of it.
    let mut input = io::Read::take(io::stdin().lock(), LINE_BYTES_MAX as u64 + 1);
    Some(match input.read_until(b'\n', &mut line) {
        Ok(0) => return None,
        Ok(_) if line.len() > LINE_BYTES_MAX => {
            if !line.ends_with(b"\n") {
                // The rest must not become a message. If skipping fails, the next read reports the
                // I/O error.
                let _ = input.into_inner().skip_until(b'\n');
            }
            Err(format!("the line is longer than {LINE_BYTES_MAX} bytes"))
        }
        Ok(_) => String::from_utf8(line).map_err(|_| "the line is not valid UTF-8".to_owned()),
        Err(error) => Err(error.to_string()),
    })
}
