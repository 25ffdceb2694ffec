//! The tests of this crate. They are one program, so that they share their generic code and one link step.

#![expect(clippy::too_many_lines, reason = "a scenario reads from top to bottom")]

mod baseline;
mod codecs;
mod controller;
mod events;
mod ownership;
mod placement;
mod progress;
mod stored_forms;
mod streams;
mod versions;
