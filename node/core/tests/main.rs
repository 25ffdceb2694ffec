//! The tests of this crate. They are one program, so that they share their generic code and one link step.

#![expect(clippy::too_many_lines, reason = "a scenario reads from top to bottom")]

mod baseline;
mod codecs;
mod due;
mod footprints;
mod model;
mod rules;
mod stored_forms;

use carillon_core::batch_context::BatchContext;
use carillon_core::read::Reader;
use carillon_core::version::ClusterVersion;
use carillon_core::{ConversationId, ReadView, TimestampMs, UserId};

/// The settings of a batch in a cluster whose upgrade to this release is finalized.
fn newest_batch() -> BatchContext {
    BatchContext {
        cluster_version: ClusterVersion::MAX,
        ..BatchContext::default()
    }
}

/// A reader of a conversation in which no ban matters.
fn reader<'a, V: ReadView>(view: &'a V, of: &'a ConversationId, user: &'a UserId) -> Reader<'a, V> {
    Reader::new(view, of, user, TimestampMs(0))
}
