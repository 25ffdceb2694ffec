//! The map from the user ids of a file to those of the cluster: rows `OLD,NEW`, as spreadsheets
//! save them.
//!
//! The user passes the file to `carillon import --users`, and the sorter applies it to each user
//! id. Several old ids may have one new id, which merges their accounts. Invalid and unused rows do
//! not stop the import: they become omissions, which its report names.

use std::collections::HashMap;

use carillon_core::UserId;

use crate::entries::BYTE_ORDER_MARK;
use crate::ids::user_id;
use crate::{Omission, Omissions};

/// Maps user ids. Users without a row keep their ids.
#[derive(Debug, Default)]
pub struct UserMap {
    /// The rows by the valid form of their old ids.
    rows: HashMap<String, Row>,
}

#[derive(Debug)]
struct Row {
    /// Its line in the file, from 1, for reports.
    number: u64,
    new: String,
    is_used: bool,
}

impl UserMap {
    /// Parses a file in UTF-8 or UTF-16, with commas, semicolons or tabs. Counts invalid rows.
    pub fn parse(file: &[u8], omissions: &Omissions) -> Self {
        let text = decoded(file).replace("\r\n", "\n");
        let mut rows: HashMap<String, Row> = HashMap::new();
        for (number, line) in (1..).zip(text.split(['\n', '\r'])) {
            let invalid = |why: &str| {
                omissions.add(Omission::InvalidRow, &format!("row {number}: {why}"));
            };
            let cells = cells(line);
            // A line such as `sep=;` tells Excel the separator.
            if cells.iter().all(String::is_empty) || line.starts_with("sep=") {
                continue;
            }
            // Further columns are ignored. A heading is a row like any other, and is reported as
            // invalid or unused.
            let [old, new, ..] = &cells[..] else {
                invalid("expected OLD,NEW");
                continue;
            };
            if let Err(error) = UserId::copied(new) {
                invalid(&error.to_string());
                continue;
            }
            // The first row of an old id wins. A later one is invalid only if it differs.
            let row = rows.entry(user_id(old)).or_insert_with(|| Row {
                number,
                new: new.clone(),
                is_used: false,
            });
            if row.new != *new {
                invalid(&format!("row {} maps {old} to {}", row.number, row.new));
            }
        }
        Self { rows }
    }

    /// Replaces an id of the file by a valid id of the cluster.
    pub(crate) fn apply(&mut self, user: &mut String) {
        // `user_id` keeps a valid id, and derives one from any other text. The keys of `rows` have
        // this form, too.
        *user = user_id(user);
        if let Some(row) = self.rows.get_mut(user) {
            row.is_used = true;
            user.clone_from(&row.new);
        }
    }

    /// Counts the rows that were never applied.
    pub(crate) fn count_unused(&self, omissions: &Omissions) {
        let mut unused: Vec<_> = self.rows.iter().filter(|(_, row)| !row.is_used).collect();
        unused.sort_by_key(|(_, row)| row.number);
        for (old, row) in unused {
            omissions.add(Omission::UnusedRow, &format!("row {}: {old}", row.number));
        }
    }
}

/// Decodes a text in the encoding that its byte order mark names.
fn decoded(file: &[u8]) -> String {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes.as_chunks().0.iter().copied().map(unit).collect();
        String::from_utf16_lossy(&units)
    };
    match file {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => String::from_utf8_lossy(file.strip_prefix(BYTE_ORDER_MARK).unwrap_or(file)).into(),
    }
}

/// Splits a row at one kind of separator outside of quotes: tabs if it has any, else commas, else
/// semicolons. Each row decides for itself.
fn cells(line: &str) -> Vec<String> {
    let mut rows = ['\t', ',', ';'].into_iter().map(|separator| {
        let mut is_quoted = false;
        let cells = line.split(move |letter: char| {
            is_quoted ^= letter == '"';
            letter == separator && !is_quoted
        });
        cells.map(unquoted).collect::<Vec<_>>()
    });
    let cells = rows.find(|cells| cells.len() > 1);
    cells.unwrap_or_else(|| vec![unquoted(line)])
}

fn unquoted(cell: &str) -> String {
    let cell = cell.trim();
    let inner = cell
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    inner.map_or_else(
        || cell.to_owned(),
        |inner| inner.trim().replace("\"\"", "\""),
    )
}
