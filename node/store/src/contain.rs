//! Lets a bad block or a panic fail one piece of work instead of the process.
//!
//! A *bad block* is a part of a RocksDB file that fails its checksum, or that the disk cannot read.
//! The node's panic hook ends the process unless [`is_contained`] is true.
//!
//! The core's views return no errors, so a read of a bad block unwinds to the nearest [`contain`].
//! Without one it ends the process: no code continues with a value that it could not read.

use std::any::Any;
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};

thread_local! {
    static IS_CONTAINED: Cell<bool> = const { Cell::new(false) };
}

/// Why contained work has ended early.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Interruption {
    /// It needs a block that does not match its checksum. Has the engine's error.
    #[error("cannot read a block of the state: {0}")]
    BadBlock(String),
    /// It has met a bug, or a record that does not decode. Has the panic's message.
    #[error("panic: {0}")]
    Panic(String),
}

/// Runs work that leaves nothing half done if it ends at any point. An open [`crate::ShardBatch`]
/// undoes its changes.
///
/// # Errors
/// [`Interruption`].
pub fn contain<T>(work: impl FnOnce() -> T) -> Result<T, Interruption> {
    // Calls may be nested, so the flag returns to its earlier value.
    let outer = IS_CONTAINED.replace(true);
    let result = catch_unwind(AssertUnwindSafe(work));
    IS_CONTAINED.set(outer);
    result.map_err(|payload| interruption(&*payload))
}

/// Runs reads whose caller can continue without them. Returns `None` if they need a bad block, which
/// the node reports as a problem. A panic passes through, because nothing would report that.
pub fn unless_bad_block<T>(read: impl FnOnce() -> T) -> Option<T> {
    match contain(read) {
        Ok(value) => Some(value),
        Err(Interruption::BadBlock(_)) => None,
        Err(Interruption::Panic(message)) => panic!("{message}"),
    }
}

/// Whether this thread is in [`contain`]. A panic hook must let such a panic unwind.
#[must_use]
pub fn is_contained() -> bool {
    IS_CONTAINED.get()
}

/// The store unwinds with an [`Interruption`] for a bad block. Any other payload is a panic.
fn interruption(payload: &(dyn Any + Send)) -> Interruption {
    if let Some(bad_block) = payload.downcast_ref::<Interruption>() {
        return bad_block.clone();
    }
    let formatted = payload.downcast_ref::<String>().map(String::as_str);
    let message = formatted.or_else(|| payload.downcast_ref::<&str>().copied());
    Interruption::Panic(message.unwrap_or_default().to_owned())
}
