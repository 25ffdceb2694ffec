//! Creates the database, and migrates that of an earlier SDK. `user_version` has its version.

use rusqlite::Connection;

use crate::error::{Error, Result};

/// The version of `schema.sql`. Only builds before SDK 0.4.0 wrote lower ones.
const BASELINE_VERSION: usize = 4;
/// Each script leads to the next version, also in a new database. Only append to the list.
///
/// A new kind of outbox entry needs a script too, which may be empty: an older SDK must reject the
/// store.
pub(super) const MIGRATIONS: &[&str] = &[];

/// Brings a database to the version after `migrations`. After an error it is unchanged.
pub(super) fn prepare(database: &mut Connection, user: &str, migrations: &[&str]) -> Result<()> {
    let newest = BASELINE_VERSION + migrations.len();
    let version: usize = database.pragma_query_value(None, "user_version", |row| row.get(0))?;
    if version == newest {
        return Ok(());
    }
    if version > newest {
        let message = format!(
            "the store has version {version}, but this SDK reads at most {newest}; update the app"
        );
        return Err(Error::new(Error::STORE_TOO_NEW, message));
    }
    if (1..BASELINE_VERSION).contains(&version) {
        let message = "a build before SDK 0.4.0 wrote the store; delete its directory";
        return Err(Error::new(Error::STORE_FAILED, message));
    }

    let change = database.transaction()?;
    // SQLite gives a new database the version 0. It gets the baseline, and then all migrations.
    if version == 0 {
        change.execute_batch(include_str!("schema.sql"))?;
        let device = format!("{:032x}", rand::random::<u128>());
        let insert = "INSERT INTO account (user, device) VALUES (?, ?)";
        change.execute(insert, [user, device.as_str()])?;
    }
    for script in &migrations[version.saturating_sub(BASELINE_VERSION)..] {
        change.execute_batch(script)?;
    }
    change.pragma_update(None, "user_version", newest)?;
    Ok(change.commit()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn migrations_run_once_and_all_or_none() {
        let add = "ALTER TABLE account ADD COLUMN runs INTEGER NOT NULL DEFAULT 0";
        let count = "UPDATE account SET runs = runs + 1";
        // The last version at which the app ran, if it did.
        for earlier in [None, Some(0), Some(1)] {
            let mut database = Connection::open_in_memory().expect("opened");
            if let Some(known) = earlier {
                prepare(&mut database, "ann", &[add][..known]).expect("created");
            }
            prepare(&mut database, "ann", &[add, count, "no SQL"]).expect_err("failed");
            for _ in 0..2 {
                prepare(&mut database, "ann", &[add, count]).expect("migrated");
            }
            let runs = database.query_row("SELECT runs FROM account", [], |row| row.get(0));
            assert_eq!(runs.ok(), Some(1_u32), "{earlier:?}");
        }
    }
}
