//! Replication of shards: openraft groups and the links between nodes, behind a small interface.
//!
//! This is the only crate that uses openraft, and it exposes none of openraft's types. For each
//! replica, the server provides a [`Machine`] (which applies committed entries), a group of the
//! node's log, and the node's [`Links`]. It gets a [`Group`]: propose, read, transfer leadership,
//! change members, flush.
//!
//! The server also transports the packets. It opens and accepts the connections, sends the packets
//! of [`Link::open`], and passes received packets to [`run_link`]. Snapshots use a separate path, a
//! [`SnapshotSender`]. Other traffic between nodes can use a [`Link`], too.
//!
//! Code map: `group` and its submodules are the handle. `machine`, `log` and `network` with
//! `append` implement openraft's three interfaces, and `receive` is the remote end of `network`.
//! `link` and `frame` transport bytes, `codec` and `applied` define their format. `recovery`
//! recreates a group from one replica after a loss of quorum. `types` and `options` have the
//! configuration. `election_deferral` lets a replica leave elections to the others. [`grid`] lets
//! the periodic work of a node share its wake-ups.
//!
//! This crate adds safeguards that openraft does not have. Each is explained in its module:
//! - Requests name the replica that they are for (`network`).
//! - Responses stay within their connection (`link`).
//! - The process must end when a group stops (`Group::stopped`) and when any task panics, because a
//!   panic in a replication task would go unnoticed.
//! - A leadership transfer needs a target that can become leader (`group::control`).
//! - A leader without a majority returns `NotReady`, and a discarded entry returns `Unknown`
//!   (`group`).
//! - A replica stops if its leader contradicts a committed entry (`group::divergence`).
//! - Committed entries wait for the machine without their large payloads (`log`).
//! - Votes and transfers have a time limit (`network`).
//! - Received payloads are copied out of their packets (`codec`).
//! - Reads ask a majority. Reads by lease document what they may miss (`group::read`).

mod append;
mod applied;
mod codec;
mod election_deferral;
mod frame;
pub mod fuzzing;
pub mod grid;
mod group;
mod link;
mod log;
mod machine;
mod network;
mod options;
mod output;
mod receive;
mod recovery;
mod types;

#[cfg(test)]
mod suite_tests;

pub use applied::AppliedRecord;
pub use codec::CodecError;
pub use frame::{
    FRAME_BYTES_MAX, Frame, FrameError, FrameKind, PACKET_BYTES_MAX, PACKET_BYTES_TARGET,
    next_frame, put_frame,
};
pub use group::{
    ENTRY_BYTES_MAX, Entries, FollowerStatus, Group, GroupError, GroupStatus, InstallError,
    Leadership, MaintenanceError, MembershipChange, MembershipError, ProposalOutcome, ReadError,
    Retention, Role, TransferError,
};
pub use link::{
    LINK_BUFFER_BYTES_DEFAULT, Link, LinkEpoch, LinkLostError, LinkState, LinkStats, Links,
    OutStream,
};
pub use log::LogRecord;
pub use machine::{
    APPLY_BYTES_MAX, APPLY_ENTRIES_MAX, CommittedEntry, FailedEntry, FlushJob, Machine,
    SnapshotContent,
};
pub use network::{OutgoingSnapshot, SnapshotSender};
pub use options::{GroupOptions, GroupOptionsError, SkippedEntries};
pub use output::Output;
pub use receive::{GroupRegistry, LinkCloseReason, run_link};
pub use recovery::{LogEnd, RecoveryError, log_end, recover_from_survivor, visit_unapplied};
pub use types::RaftReplica;
