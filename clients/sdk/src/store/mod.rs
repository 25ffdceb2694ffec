//! The SQLite database of a chat. One thread uses it, and a file lock keeps other chats out.
//!
//! The database has a copy of what came from the cluster, and the outbox: the user's writes that
//! the cluster has not confirmed. The engine wraps each batch of work in `begin` and `commit`. A
//! suspended chat releases the store, because iOS ends a background app that holds a shared lock.

mod conversations;
mod incoming;
mod messages;
mod outbox;
mod schema;

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use rusqlite::{Connection, OptionalExtension, Params, Row, params};

pub(crate) use self::conversations::StoredRow;
pub(crate) use self::incoming::IncomingCursor;
pub(crate) use self::messages::{Order, Span, Stored};
pub(crate) use self::outbox::{Action, OutboxEntry, Outgoing, Preview};
use crate::error::{Error, Result};
use crate::lock::{IfLocked, lock_file};

/// Prepared statements that a connection keeps: more than the store has.
const STATEMENTS_MAX: usize = 64;

/// What the store knows about the user's device as a whole.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Account {
    pub(crate) device: String,
    /// The last inbox entry that is applied or skipped. `None` before the first login.
    pub(crate) inbox_cursor: Option<u64>,
    /// The stored conversation list has all changes through this token.
    pub(crate) change_token: String,
    /// Whether all pages of the list were read once.
    pub(crate) is_list_complete: bool,
    /// How often the device has missed inbox entries. Only the inbox reports a hidden message. So
    /// a timeline that has stored another number reads its messages again.
    pub(crate) inbox_skips: u64,
    /// How far the cluster's clock was ahead of the device's at the last connection.
    pub(crate) clock_offset_ms: i64,
    /// The history generation of all that came from the cluster; empty if it is not known.
    /// It changes when the cluster's data is rewound, as by a restore.
    pub(crate) history_generation: String,
}

/// The database, which is open or released.
pub(crate) struct Store {
    directory: PathBuf,
    user: String,
    /// The connection is dropped before the lock.
    open: Option<(Connection, File)>,
}

impl Store {
    /// Returns a store that is not open yet.
    pub(crate) fn new(directory: &Path, user: &str) -> Self {
        Self {
            directory: directory.to_owned(),
            user: user.to_owned(),
            open: None,
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Takes the lock, and opens, migrates or creates the database.
    pub(crate) fn open(&mut self) -> Result<()> {
        let lock = self.lock()?;
        let mut database = Connection::open(self.directory.join("chat.sqlite"))?;
        database.set_prepared_statement_cache_capacity(STATEMENTS_MAX);
        // `secure_delete` overwrites deleted messages, where that costs no further writes.
        database.execute_batch("PRAGMA journal_mode = WAL; PRAGMA secure_delete = FAST")?;
        schema::prepare(&mut database, &self.user, schema::MIGRATIONS)?;

        let owner: String = database.query_row("SELECT user FROM account", [], |row| row.get(0))?;
        if owner != self.user {
            return Err(Error::invalid(format!(
                "{} belongs to the user {owner}; give each user a directory",
                self.directory.display()
            )));
        }
        self.open = Some((database, lock));
        Ok(())
    }

    fn lock(&self) -> Result<File> {
        let path = self.directory.join("lock");
        let failed = |error| Error::file("lock", &path, error);
        fs::create_dir_all(&self.directory).map_err(failed)?;
        let lock = File::create(&path).map_err(failed)?;
        match lock_file(&lock, IfLocked::Fail) {
            Ok(()) => Ok(lock),
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(failed(error)),
            Err(_) => {
                let directory = self.directory.display();
                let message = format!("another chat has {directory} open; close or suspend it");
                Err(Error::new(Error::STORE_LOCKED, message))
            }
        }
    }

    /// Deletes the database and the files of a released store, and the directory if it is then
    /// empty. `others` names further files to delete under the lock.
    pub(crate) fn erase(&self, others: &[&str]) -> Result<()> {
        let _lock = self.lock()?;
        // The lock file goes last, so that no other chat opens a half-deleted store.
        let own = [
            "chat.sqlite",
            "chat.sqlite-wal",
            "chat.sqlite-shm",
            "outbox",
            "files",
            "lock",
        ];
        for name in others.iter().copied().chain(own) {
            let path = self.directory.join(name);
            let deleted = if path.is_dir() {
                fs::remove_dir_all(&path)
            } else {
                fs::remove_file(&path)
            };
            if let Err(error) = deleted
                && error.kind() != ErrorKind::NotFound
            {
                return Err(Error::file("delete", &path, error));
            }
        }
        // The app may have files of its own there.
        let _ = fs::remove_dir(&self.directory);
        Ok(())
    }

    /// Closes the database and releases all locks. An open transaction is rolled back.
    pub(crate) fn release(&mut self) {
        self.open = None;
    }

    /// Starts a transaction. All survive a killed process; a durable one also survives a power
    /// failure.
    pub(crate) fn begin(&self, is_durable: bool) -> Result<()> {
        Ok(self.database()?.execute_batch(if is_durable {
            "PRAGMA synchronous = FULL; BEGIN"
        } else {
            "PRAGMA synchronous = NORMAL; BEGIN"
        })?)
    }

    pub(crate) fn commit(&self) -> Result<()> {
        self.execute("COMMIT", [])
    }

    pub(crate) fn account(&self) -> Result<Account> {
        let select = "SELECT device, inbox_cursor, change_token, is_list_complete, inbox_skips,
            clock_offset_ms, history_generation FROM account";
        let account = self.first(select, [], |row| {
            Ok(Account {
                device: row.get(0)?,
                inbox_cursor: row.get(1)?,
                change_token: row.get(2)?,
                is_list_complete: row.get(3)?,
                inbox_skips: row.get(4)?,
                clock_offset_ms: row.get(5)?,
                history_generation: row.get(6)?,
            })
        })?;
        account.ok_or_else(|| Error::store("it has no account"))
    }

    /// Stores all fields except `device`.
    pub(crate) fn save_account(&self, account: &Account) -> Result<()> {
        self.execute(
            "UPDATE account SET inbox_cursor = ?, change_token = ?, is_list_complete = ?,
                inbox_skips = ?, clock_offset_ms = ?, history_generation = ?",
            params![
                account.inbox_cursor,
                account.change_token,
                account.is_list_complete,
                account.inbox_skips,
                account.clock_offset_ms,
                account.history_generation
            ],
        )
    }

    /// Deletes all that came from the cluster. The outbox and the incoming messages stay.
    /// Incoming messages are those that wait for the app's handler, as in a bot.
    /// The cursors of the incoming messages start again, but keep the time of their last message.
    /// So a bot does not get the same messages twice.
    pub(crate) fn clear(&self) -> Result<()> {
        Ok(self.database()?.execute_batch(
            "DELETE FROM conversation; DELETE FROM timeline; DELETE FROM message; DELETE FROM span;
            DELETE FROM profile; UPDATE account SET unread_total = 0;
            UPDATE incoming_cursor SET seq = NULL, last_seq = 0, unread = 0,
                skipped_through_ms = sent_at_ms",
        )?)
    }

    /// Returns the size of the pages in use.
    pub(crate) fn used_bytes(&self) -> Result<u64> {
        let select = "SELECT (page_count - freelist_count) * page_size
            FROM pragma_page_count, pragma_freelist_count, pragma_page_size";
        Ok(self.first(select, [], |row| row.get(0))?.unwrap_or(0))
    }

    fn database(&self) -> Result<&Connection> {
        let open = self.open.as_ref().map(|(database, _)| database);
        open.ok_or_else(|| Error::store("it is released"))
    }

    fn execute(&self, sql: &str, values: impl Params) -> Result<()> {
        self.database()?.prepare_cached(sql)?.execute(values)?;
        Ok(())
    }

    fn first<T>(
        &self,
        sql: &str,
        values: impl Params,
        read: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<Option<T>> {
        let mut statement = self.database()?.prepare_cached(sql)?;
        Ok(statement.query_row(values, read).optional()?)
    }

    fn all<T>(
        &self,
        sql: &str,
        values: impl Params,
        read: impl FnMut(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<Vec<T>> {
        let mut statement = self.database()?.prepare_cached(sql)?;
        let rows = statement.query_map(values, read)?;
        Ok(rows.collect::<rusqlite::Result<_>>()?)
    }
}

/// Decodes a column with a message of the contract.
fn decode<M: prost::Message + Default>(row: &Row<'_>, column: usize) -> rusqlite::Result<M> {
    let value = row.get_ref(column)?;
    M::decode(value.as_blob()?).map_err(|error| {
        rusqlite::Error::FromSqlConversionFailure(column, value.data_type(), error.into())
    })
}
