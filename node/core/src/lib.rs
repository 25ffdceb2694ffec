//! The deterministic core of Carillon: computes how each command changes a shard's state.
//!
//! This crate reads no clock, random number, file or socket, and its manifest lists no crate that
//! could. The same commands in the same order produce the same state bytes on every replica,
//! wherever the batches begin and end.
//!
//! A *shard* is a Raft group that owns a range of *slots*, the hash values of ids. Its state is a
//! sorted map of bytes, which only commands from its log change.
//!
//! # Subjects
//! Each subject is a folder, whose `mod.rs` explains it and lists its invariants. Begin with the
//! first three.
//! - [`timeline`]: the messages of a conversation.
//! - [`inbox`]: what a user's devices must learn, and unread counts.
//! - [`groups`]: members, roles and invitations.
//! - [`threads`], [`feeds`], [`support`]: the other kinds of conversations.
//! - [`users`], [`contacts`], [`names`]: accounts, their relations, and the search for them.
//! - [`files`], [`schedule`]: uploads, and messages that are sent later.
//! - [`notifications`], [`webhooks`]: what phones and the application backend are told.
//! - [`moderation`], [`erasure`], [`explanation`]: the work of moderators and administrators.
//! - [`tenancy`]: the budgets, the retention and the erasure of tenants.
//! - [`jobs`], [`retries`], [`tiers`], [`shards`]: due work, repeated commands, the cold tier, and
//!   splits.
//!
//! The files of a subject are named by role: `records` are stored, `commands` ask for changes,
//! `read` has the queries, and `apply` the rules that write. A role may use the earlier ones of
//! every subject, but no later one. `scripts/check/layers.py` checks that there is no cycle.
//!
//! # Machinery
//! - [`mod@apply`]: `apply(view, context, command) -> Effects`.
//! - [`command`]: the table of all commands, and their batch in a Raft log entry.
//! - [`batch_context`]: settings of the leader that apply to a whole batch.
//! - [`reply`], [`error`]: what a command returns.
//! - [`keys`]: the tables of all keys, `slot ‖ kind ‖ id ‖ 0 ‖ …`.
//! - [`records`], [`read`]: the indexes of all records and all queries.
//! - `kinds`: the table of what each kind of conversation allows.
//! - [`page`]: the pages of lists.
//! - [`view`], [`memory`]: the interface of the store, and a state in memory for tests.

pub mod apply;
pub mod batch_context;
pub mod command;
pub mod contacts;
pub mod erasure;
pub mod error;
pub mod explanation;
pub mod feeds;
pub mod files;
pub mod groups;
pub mod inbox;
pub mod jobs;
pub mod keys;
mod kinds;
pub mod memory;
pub mod moderation;
pub mod names;
pub mod notifications;
pub mod page;
pub mod read;
pub mod records;
pub mod reply;
pub mod retries;
pub mod schedule;
pub mod shards;
pub mod support;
pub mod tenancy;
pub mod threads;
pub mod tiers;
pub mod timeline;
pub mod users;
pub mod view;
pub mod webhooks;

pub use apply::{ApplyContext, Effects, SideEffect, apply};
pub use carillon_codec::DecodeError;
pub use carillon_types::{ids, ledger, merge, slots, tenants, text, version};
pub use command::{BatchReader, Command};
pub use error::CommandError;
pub use ids::*;
pub use page::Page;
pub use reply::Reply;
pub use view::{ReadView, View};
