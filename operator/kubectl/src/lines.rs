//! Log lines: splits a stream into lines with the kubelet's timestamps, and merges the lines of
//! several members. Pure.
//!
//! Invariant: no line is longer than [`LINE_BYTES_MAX`]. Longer ones are split.
//!
//! The command `logs` requests lines of the form `2026-11-28T10:00:00.5Z text`. A *member* is a Pod
//! of the cluster. The bytes arrive in pieces that may end within a line.

use k8s_openapi::jiff::Timestamp;

/// Maximum length of a line in bytes.
const LINE_BYTES_MAX: usize = 64 << 10;

/// A line of a member's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Line {
    /// When the container wrote the line.
    pub(super) at: Timestamp,
    pub(super) text: String,
}

/// Splits a log into lines.
#[derive(Debug, Default)]
pub(super) struct Splitter {
    partial: Vec<u8>,
    /// Timestamp of the last line, for further parts of a long line: they have no timestamp.
    at: Timestamp,
    /// Lines up to this time were already read.
    known: Option<Timestamp>,
}

impl Splitter {
    /// Creates a splitter that omits lines up to `known`. Kubernetes resumes a log only at a whole
    /// second, so it repeats some lines that were already shown.
    pub(super) fn after(known: Timestamp) -> Self {
        Self {
            at: known,
            known: Some(known),
            ..Self::default()
        }
    }

    /// Returns the lines that are complete with these bytes.
    pub(super) fn push(&mut self, mut arrived: &[u8]) -> Vec<Line> {
        let mut lines = Vec::new();
        while !arrived.is_empty() {
            let room = LINE_BYTES_MAX - self.partial.len();
            let (now, later) = arrived.split_at(arrived.len().min(room));
            match now.iter().position(|byte| *byte == b'\n') {
                Some(end) => {
                    self.partial.extend_from_slice(&now[..end]);
                    arrived = &arrived[end + 1..];
                    lines.extend(self.line());
                }
                None => {
                    self.partial.extend_from_slice(now);
                    arrived = later;
                    if self.partial.len() == LINE_BYTES_MAX {
                        lines.extend(self.line());
                    }
                }
            }
        }
        lines
    }

    /// Returns the incomplete last line.
    pub(super) fn rest(&mut self) -> Option<Line> {
        if self.partial.is_empty() {
            return None;
        }
        self.line()
    }

    /// Timestamp of the last line.
    pub(super) fn at(&self) -> Timestamp {
        self.at
    }

    /// Takes the collected bytes as a line. `None` if it was already read before the log was
    /// resumed.
    fn line(&mut self) -> Option<Line> {
        let bytes = std::mem::take(&mut self.partial);
        let text = String::from_utf8_lossy(&bytes);
        let (time, said) = text.split_once(' ').unwrap_or((&text, ""));
        let line = match time.parse() {
            Ok(at) => Line {
                at,
                text: said.to_owned(),
            },
            Err(_) => Line {
                at: self.at,
                text: text.into_owned(),
            },
        };

        // Only the time tells a repeated line. So an unread line with exactly the time `known` is
        // omitted, too.
        self.at = line.at;
        self.known
            .is_none_or(|known| line.at > known)
            .then_some(line)
    }
}

/// Returns the index of the earliest next line of several logs. Of equal ones, the first wins.
pub(super) fn earliest(next: &[Option<Line>]) -> Option<usize> {
    let there = next.iter().enumerate();
    let there = there.filter_map(|(index, line)| Some((line.as_ref()?.at, index)));
    there.min().map(|(_, index)| index)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(at: &str, text: &str) -> Line {
        Line {
            at: at.parse().expect("valid timestamp"),
            text: text.to_owned(),
        }
    }

    #[test]
    fn lines_are_complete_for_any_chunk_size() {
        let log = "2026-11-28T10:00:00.000000001Z one two\n2026-11-28T10:00:01Z \n\
                   2026-11-28T10:00:02Z three";
        let whole = [
            line("2026-11-28T10:00:00.000000001Z", "one two"),
            line("2026-11-28T10:00:01Z", ""),
            line("2026-11-28T10:00:02Z", "three"),
        ];
        for piece in 1..log.len() {
            let mut splitter = Splitter::default();
            let mut lines = Vec::new();
            for arrived in log.as_bytes().chunks(piece) {
                lines.extend(splitter.push(arrived));
            }
            lines.extend(splitter.rest());
            assert_eq!(lines, whole, "in pieces of {piece}");
            assert_eq!(splitter.rest(), None);
        }
    }

    #[test]
    fn endless_line_is_split() {
        let mut splitter = Splitter::default();
        let first = splitter.push(b"2026-11-28T10:00:00Z begins\n");
        let long = splitter.push(&vec![b'x'; 3 * LINE_BYTES_MAX]);
        assert_eq!(long.len(), 3);
        assert!(long.iter().all(|piece| piece.text.len() == LINE_BYTES_MAX));
        assert!(long.iter().all(|piece| piece.at == first[0].at));
    }

    #[test]
    fn resumed_log_has_no_duplicate_lines() {
        let known = "2026-11-28T10:00:00.5Z".parse().expect("valid timestamp");
        let mut splitter = Splitter::after(known);
        let lines = splitter.push(
            b"2026-11-28T10:00:00.2Z a\n2026-11-28T10:00:00.5Z b\n2026-11-28T10:00:00.7Z c\n",
        );
        assert_eq!(lines, [line("2026-11-28T10:00:00.7Z", "c")]);
    }

    #[test]
    fn logs_are_merged_by_timestamp() {
        let late = Some(line("2026-11-28T10:00:01Z", "b"));
        let early = Some(line("2026-11-28T10:00:00Z", "a"));
        assert_eq!(earliest(&[late.clone(), early.clone(), None]), Some(1));
        assert_eq!(earliest(&[None, early.clone(), early]), Some(1));
        assert_eq!(earliest(&[None, late]), Some(1));
        assert_eq!(earliest(&[None]), None);
    }
}
