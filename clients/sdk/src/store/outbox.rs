//! The stored outbox: the actions of the user that the cluster has not confirmed.
//!
//! All kinds of actions share the columns `seq`, `text` and `body`. For a message, `text` has one word for
//! each of its files, and one for each small version of a picture. For a draft, `seq` is one more than
//! the version that it replaces, or 0 if that is not known.
//!
//! The columns, by index: 0 `position`, 1 `conversation`, 2 `written_at_ms`, 3 `kind`, 4 `seq`, 5
//! `text`, 6 `body`, and 7 to 9 the reason, the message and `until_ms` of a rejection. The position
//! orders the entries, and is never reused. The entries outlive an update of the app, so this
//! format must stay readable.

use carillon_proto::v1;
use prost::Message as _;
use rusqlite::{Row, params};

use super::{Store, decode};
use crate::error::{Error, Result};

/// What the user wants the cluster to do.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Action {
    Send(Box<Outgoing>),
    Edit { seq: u64, content: v1::Content },
    Delete { seq: u64 },
    React { seq: u64, reaction: String },
    Unreact { seq: u64, reaction: String },
    MarkRead { seq: u64 },
    Draft { text: String },
}

/// A message in the outbox.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Outgoing {
    /// Its `first_attempt_ms` is 0 before the first attempt.
    pub(crate) request: v1::SendMessageRequest,
    /// If an attempt has stored the message, it is after this position.
    pub(crate) after_seq: u64,
    /// The names of the copies of the first attachments' files. An attachment has no address until
    /// its file is uploaded.
    pub(crate) files: Vec<String>,
    /// The small versions of the pictures among those files.
    pub(crate) previews: Vec<Preview>,
    /// Why the message has failed. It then stays until the user retries or discards it.
    pub(crate) rejection: Option<Error>,
}

/// The small version of a picture. It is no attachment: its address goes into the `preview_url` of
/// its picture.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Preview {
    /// The index of its picture among the attachments.
    pub(crate) index: usize,
    /// The name of its file.
    pub(crate) name: String,
    /// Its type, its size, and its address once it is uploaded.
    pub(crate) media: v1::Media,
}

impl Preview {
    /// Returns its word in the column `text`. The other words are names of files, without commas.
    ///
    /// Nothing is escaped. The SDK generates the names, as hexadecimal digits, and chooses the
    /// type. The address is last, so it may contain commas, but no field may contain whitespace.
    fn to_word(&self) -> String {
        let Self { index, name, media } = self;
        format!(
            "{index},{name},{},{},{}",
            media.mime_type, media.size_bytes, media.url
        )
    }

    fn from_word(word: &str) -> Option<Self> {
        let mut parts = word.splitn(5, ',');
        Some(Self {
            index: parts.next()?.parse().ok()?,
            name: parts.next()?.to_owned(),
            media: v1::Media {
                mime_type: parts.next()?.to_owned(),
                size_bytes: parts.next()?.parse().ok()?,
                url: parts.next()?.to_owned(),
                ..Default::default()
            },
        })
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct OutboxEntry {
    pub(crate) conversation: String,
    pub(crate) written_at_ms: i64,
    /// For a draft: the `updated_at_ms` of the cluster's draft that it replaces, or 0 for none.
    /// Older releases have not stored it.
    pub(crate) replaces_draft_at_ms: Option<i64>,
    pub(crate) action: Action,
}

impl Store {
    /// Returns all entries with their positions, in the order in which they were written.
    pub(crate) fn outbox(&self) -> Result<Vec<(u64, OutboxEntry)>> {
        self.all("SELECT * FROM outbox ORDER BY position", [], |row| {
            let action = action(row)?;
            let entry = OutboxEntry {
                conversation: row.get(1)?,
                written_at_ms: row.get(2)?,
                replaces_draft_at_ms: match action {
                    Action::Draft { .. } => {
                        row.get::<_, u64>(4)?.checked_sub(1).map(u64::cast_signed)
                    }
                    _ => None,
                },
                action,
            };
            Ok((row.get(0)?, entry))
        })
    }

    /// Replaces the entry at a position, or adds it at the end. Returns its position.
    pub(crate) fn save_entry(&self, position: Option<u64>, entry: &OutboxEntry) -> Result<u64> {
        let mut rejection = None;
        let files;
        let (kind, seq, text, body) = match &entry.action {
            Action::Send(outgoing) => {
                rejection = outgoing.rejection.as_ref();
                let mut words = outgoing.files.clone();
                words.extend(outgoing.previews.iter().map(Preview::to_word));
                files = words.join(" ");
                (
                    "send",
                    outgoing.after_seq,
                    files.as_str(),
                    outgoing.request.encode_to_vec(),
                )
            }
            Action::Edit { seq, content } => ("edit", *seq, "", content.encode_to_vec()),
            Action::Delete { seq } => ("delete", *seq, "", Vec::new()),
            Action::React { seq, reaction } => ("react", *seq, reaction.as_str(), Vec::new()),
            Action::Unreact { seq, reaction } => ("unreact", *seq, reaction.as_str(), Vec::new()),
            Action::MarkRead { seq } => ("mark_read", *seq, "", Vec::new()),
            Action::Draft { text } => {
                let seq = (entry.replaces_draft_at_ms).map_or(0, |ms| ms.cast_unsigned() + 1);
                ("draft", seq, text.as_str(), Vec::new())
            }
        };

        self.execute(
            "REPLACE INTO outbox VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
            params![
                position,
                entry.conversation,
                entry.written_at_ms,
                kind,
                seq,
                text,
                body,
                rejection.map(|error| &error.reason),
                rejection.map(|error| &error.message),
                rejection.and_then(|error| error.until_ms)
            ],
        )?;
        Ok(self.database()?.last_insert_rowid().cast_unsigned())
    }

    /// Returns the largest position that an entry ever had.
    pub(crate) fn last_position(&self) -> Result<u64> {
        // SQLite keeps this counter for `AUTOINCREMENT`. Its `seq` is unrelated to the outbox's.
        let select = "SELECT seq FROM sqlite_sequence WHERE name = 'outbox'";
        Ok(self.first(select, [], |row| row.get(0))?.unwrap_or(0))
    }

    pub(crate) fn delete_entry(&self, position: u64) -> Result<()> {
        self.execute("DELETE FROM outbox WHERE position = ?", [position])
    }
}

fn action(row: &Row<'_>) -> rusqlite::Result<Action> {
    let (seq, text): (u64, String) = (row.get(4)?, row.get(5)?);
    Ok(match row.get_ref(3)?.as_str()? {
        "send" => {
            let rejection = row
                .get::<_, Option<String>>(7)?
                .zip(row.get::<_, Option<String>>(8)?);
            let until_ms = row.get(9)?;
            let names = text.split_whitespace().filter(|word| !word.contains(','));
            Action::Send(Box::new(Outgoing {
                request: decode(row, 6)?,
                after_seq: seq,
                files: names.map(str::to_owned).collect(),
                previews: text
                    .split_whitespace()
                    // The name of a file has no commas, so it yields no preview.
                    .filter_map(Preview::from_word)
                    .collect(),
                rejection: rejection.map(|(reason, message)| Error {
                    until_ms,
                    ..Error::new(&reason, message)
                }),
            }))
        }
        "edit" => Action::Edit {
            seq,
            content: decode(row, 6)?,
        },
        "delete" => Action::Delete { seq },
        "react" => Action::React {
            seq,
            reaction: text,
        },
        "unreact" => Action::Unreact {
            seq,
            reaction: text,
        },
        "mark_read" => Action::MarkRead { seq },
        "draft" => Action::Draft { text },
        _ => return Err(rusqlite::types::FromSqlError::InvalidType.into()),
    })
}
