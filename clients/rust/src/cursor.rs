//! The stores for a device's inbox cursor.
//!
//! The cursor is the `inbox_seq` of the last message that the application has processed. It
//! advances when the application requests the next event. So if a crash interrupts the processing
//! of a message, the message is delivered again after the restart.
//!
//! The inbox numbers everything new for a user. The history generation is a text that changes when
//! the cluster may have lost data, as in a restore. The cluster may then use the same numbers
//! again. So a cursor belongs to one generation, and the stores keep both.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

/// The application's store for the cursor. If the application saves the cursor in the same
/// transaction as the effects of a message, each message takes effect exactly once, even after
/// crashes.
///
/// All methods run on the application's own task and should be fast.
pub trait CursorStore: Send + Sync + 'static {
    /// Returns the saved cursor. If there is none, returns `None`, and the client uses the cursor
    /// that the server has for the device.
    fn load(&self) -> io::Result<Option<u64>>;

    /// Saves `cursor`. Within a history generation it never moves backward.
    fn save(&self, cursor: u64) -> io::Result<()>;

    /// Returns the saved history generation, or an empty text if there is none.
    fn load_generation(&self) -> io::Result<String>;

    /// Saves a history generation and a cursor of it, both or neither. The client calls this after
    /// the first [`crate::Event::Connected`], and after each [`crate::Event::HistoryChanged`].
    fn save_generation(&self, generation: &str, cursor: u64) -> io::Result<()>;
}

/// Keeps the cursor in memory. After a restart, the client uses the server's cursor.
#[derive(Debug, Default)]
pub struct MemoryCursor {
    cursor: Mutex<Option<u64>>,
    generation: Mutex<String>,
}

impl MemoryCursor {
    /// Starts with `cursor`. [`Default`] starts without one.
    pub fn starting_at(cursor: u64) -> Self {
        Self::in_generation(String::new(), cursor)
    }

    /// Starts with a `cursor` of this history generation.
    pub fn in_generation(generation: String, cursor: u64) -> Self {
        Self {
            cursor: Mutex::new(Some(cursor)),
            generation: Mutex::new(generation),
        }
    }
}

impl CursorStore for MemoryCursor {
    fn load(&self) -> io::Result<Option<u64>> {
        Ok(*self.cursor.lock())
    }

    fn save(&self, cursor: u64) -> io::Result<()> {
        *self.cursor.lock() = Some(cursor);
        Ok(())
    }

    fn load_generation(&self) -> io::Result<String> {
        Ok(self.generation.lock().clone())
    }

    fn save_generation(&self, generation: &str, cursor: u64) -> io::Result<()> {
        *self.generation.lock() = generation.to_owned();
        self.save(cursor)
    }
}

/// Stores the cursor in a file as decimal text, and its history generation in a second line. The
/// file is replaced atomically.
///
/// The file is not synced to disk. After a power failure it may contain an older cursor, and
/// messages are delivered again. Recognise them by `(conversation_id, seq)`.
#[derive(Debug)]
pub struct FileCursor {
    path: PathBuf,
    /// Written first, and then renamed to `path`.
    temporary: PathBuf,
    /// Prevents concurrent saves, which would use the same temporary file.
    writing: Mutex<()>,
}

impl FileCursor {
    /// Uses the file `path`, whose directory must exist. Each device needs a file of its own.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        let mut temporary = path.clone().into_os_string();
        temporary.push(".new");
        Self {
            path,
            temporary: temporary.into(),
            writing: Mutex::new(()),
        }
    }

    /// Returns the path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns a line of the file, or an empty text if there is none.
    fn line(&self, index: usize) -> io::Result<String> {
        match fs::read_to_string(&self.path) {
            Ok(text) => Ok(text.lines().nth(index).unwrap_or("").trim().to_owned()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
            Err(error) => Err(error),
        }
    }
}

impl CursorStore for FileCursor {
    fn load(&self) -> io::Result<Option<u64>> {
        let text = self.line(0)?;
        // A power failure can leave an empty file.
        if text.is_empty() {
            return Ok(None);
        }
        text.parse().map(Some).map_err(|_| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!(
                    "{} does not contain a valid cursor; delete the file to use the server's cursor",
                    self.path.display()
                ),
            )
        })
    }

    fn save(&self, cursor: u64) -> io::Result<()> {
        self.save_generation(&self.load_generation()?, cursor)
    }

    fn load_generation(&self) -> io::Result<String> {
        self.line(1)
    }

    fn save_generation(&self, generation: &str, cursor: u64) -> io::Result<()> {
        let _guard = self.writing.lock();
        let mut file = fs::File::create(&self.temporary)?;
        file.write_all(format!("{cursor}\n{generation}\n").as_bytes())?;
        drop(file);
        fs::rename(&self.temporary, &self.path)
    }
}

/// The cursor, which the session and the event stream share.
///
/// Invariant: `processed` only increases within a generation. The store contains the position, or
/// an older one while saving fails.
pub(crate) struct Cursor {
    store: Box<dyn CursorStore>,
    position: Mutex<Position>,
}

/// How far the application has processed the inbox.
struct Position {
    /// The history generation of `processed`; empty if it is not known.
    generation: String,
    /// False while the store still has an earlier generation, or none.
    is_generation_saved: bool,
    processed: u64,
    /// The history generation of the last stream; empty before the first.
    stream_generation: String,
    /// Whether the application has taken the events.
    has_reader: bool,
}

impl std::fmt::Debug for Cursor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cursor").finish_non_exhaustive()
    }
}

impl Cursor {
    /// Loads the cursor. The second value is the one from the store.
    pub(crate) fn load(store: Box<dyn CursorStore>) -> io::Result<(Self, Option<u64>)> {
        let stored = store.load()?;
        let position = Mutex::new(Position {
            generation: store.load_generation()?,
            is_generation_saved: true,
            processed: stored.unwrap_or(0),
            stream_generation: String::new(),
            has_reader: false,
        });
        Ok((Self { store, position }, stored))
    }

    /// Returns the cursor of the last processed message.
    pub(crate) fn processed(&self) -> u64 {
        self.position.lock().processed
    }

    /// Like [`Cursor::processed`]. Returns `None` while the application is in another generation.
    pub(crate) fn processed_in(&self, generation: &str) -> Option<u64> {
        let position = self.position.lock();
        (position.generation == generation).then_some(position.processed)
    }

    pub(crate) fn generation(&self) -> String {
        self.position.lock().generation.clone()
    }

    /// Returns the history generation of the positions that the application names. Usually that is the
    /// cursor's. If the application reads no events, its cursor never moves, so the stream's counts.
    pub(crate) fn seen_generation(&self) -> String {
        let position = self.position.lock();
        if position.has_reader || position.stream_generation.is_empty() {
            position.generation.clone()
        } else {
            position.stream_generation.clone()
        }
    }

    /// Records that the application has taken the events.
    pub(crate) fn add_reader(&self) {
        self.position.lock().has_reader = true;
    }

    /// Records the history generation of a new stream.
    pub(crate) fn set_stream_generation(&self, generation: String) {
        self.position.lock().stream_generation = generation;
    }

    /// Starts at the server's cursor, if the store had none.
    pub(crate) fn begin_at(&self, cursor: u64) {
        let mut position = self.position.lock();
        position.processed = position.processed.max(cursor);
    }

    /// Sets the first known generation. That is no change of the history, so the position stays.
    /// The next [`Cursor::advance`] saves it.
    pub(crate) fn adopt(&self, generation: String) {
        let mut position = self.position.lock();
        position.generation = generation;
        position.is_generation_saved = false;
    }

    /// Moves to the beginning of another generation. The next [`Cursor::advance`] saves it.
    pub(crate) fn restart(&self, generation: String) {
        let mut position = self.position.lock();
        position.generation = generation;
        position.is_generation_saved = false;
        position.processed = 0;
    }

    /// Records that the application has processed all entries through `cursor`.
    /// Only `Events::commit` calls this and [`Cursor::restart`], one call at a time. So the saves
    /// keep their order, although they run without the lock.
    pub(crate) fn advance(&self, cursor: u64) -> io::Result<()> {
        let mut position = self.position.lock();
        if position.is_generation_saved && cursor <= position.processed {
            return Ok(());
        }
        let processed = position.processed.max(cursor);
        position.processed = processed;
        // A new generation is saved together with the cursor, also if the cursor has not moved.
        // After a failure, the next call saves it again.
        let unsaved = (!position.is_generation_saved).then(|| position.generation.clone());
        // The session must not wait for the application's store.
        drop(position);
        let Some(generation) = unsaved else {
            return self.store.save(processed);
        };
        self.store.save_generation(&generation, processed)?;
        self.position.lock().is_generation_saved = true;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scratch(name: &str) -> PathBuf {
        let dir = std::env::temp_dir().join(format!(
            "carillon-cursor-{name}-{}",
            crate::ids::random_hex()
        ));
        fs::create_dir_all(&dir).expect("scratch directory");
        dir
    }

    #[test]
    fn file_cursor_stores_and_validates_cursor() {
        let dir = scratch("keeps");
        let store = FileCursor::new(dir.join("cursor"));
        assert_eq!(store.load().expect("no file yet"), None);
        store.save(7).expect("saved");
        store.save(41).expect("saved");
        assert_eq!(
            FileCursor::new(store.path()).load().expect("loaded"),
            Some(41)
        );
        assert_eq!(store.load_generation().expect("loaded"), "");
        store.save_generation("a-1", 3).expect("saved");
        store.save(4).expect("saved");
        assert_eq!(store.load().expect("loaded"), Some(4));
        assert_eq!(store.load_generation().expect("loaded"), "a-1");
        fs::write(store.path(), "").expect("emptied");
        assert_eq!(store.load().expect("empty is none"), None);
        fs::write(store.path(), "four").expect("spoiled");
        let error = store.load().expect_err("invalid text must be rejected");
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        fs::remove_dir_all(dir).expect("cleaned");
    }

    #[test]
    fn cursor_never_moves_backward() {
        let (cursor, stored) =
            Cursor::load(Box::new(MemoryCursor::starting_at(5))).expect("loaded");
        assert_eq!((cursor.processed(), stored), (5, Some(5)));
        cursor.advance(9).expect("saved");
        cursor.advance(3).expect("ignored");
        assert_eq!(cursor.processed(), 9);
        assert_eq!(cursor.store.load().expect("loaded"), Some(9));
    }
}
