//! The rules that change threads.

pub(crate) mod members;
pub(crate) mod replies;
pub(crate) mod rows;
pub(crate) mod timers;
pub(crate) mod triggers;
