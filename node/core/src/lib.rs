//! The deterministic core of Carillon: computes how each command changes a shard's state.
//!
//! This crate reads no clock, random number, file or socket, and its manifest lists no crate that
//! could. The same commands in the same order produce the same state bytes on every replica,
//! wherever the batches begin and end.
//!
//! Code map:
//! - [`ids`]: newtypes for ids, sequence numbers and epochs.
//! - [`slots`]: hash slots of ids, and slot ranges.
//! - [`tenants`]: the prefixes of ids that keep the customers of an app apart.
//! - [`text`]: texts with a maximum length.
//! - [`keys`]: all keys of the state, `slot ‖ kind ‖ id ‖ 0 ‖ …`.
//! - [`records`]: all values of the state.
//! - [`command`]: the commands, and the batch of them in a Raft log entry.
//! - [`numbering`]: the numbers with which a resent command takes effect once.
//! - [`idempotency`]: the keys with which a call that its client repeats takes effect once.
//! - [`steps`]: which commands of such a call a slot stores.
//! - [`mod@apply`]: `apply(view, context, command) -> Effects`.
//! - [`reply`]: replies to commands, in a form that other nodes can read.
//! - [`version`]: the cluster version, which defines the commands that nodes may write.
//! - [`error`]: why commands are rejected.
//! - [`read`]: queries that do not change the state.
//! - [`page`]: the pages of lists.
//! - [`conversation_state`]: a user's own state of a conversation, and changes to it.
//! - [`contacts`]: contact requests, contacts, blocks, nicknames and tags.
//! - [`consent`]: who may write to a user or add them, and invitations.
//! - [`budget`]: the daily budgets of new contacts, uploads and reports.
//! - [`devices`]: device events, and how many devices of a user may be connected.
//! - [`users`]: profiles and accounts.
//! - [`names`]: the search for users and groups by name.
//! - [`user_settings`]: privacy, notifications and quiet hours.
//! - [`batch_context`]: settings of the leader that apply to a whole batch.
//! - [`webhooks`]: webhook events, webhook positions and dead letters.
//! - [`audit`]: the calls that the audit log records, and their targets.
//! - [`ledger`]: the changes of accounts that a restore must not undo.
//! - [`credential`]: the credential that has set up a record which acts later.
//! - [`push`]: push targets, and the claims of their tokens.
//! - [`notifications`]: pending notifications, and the steps that send them.
//! - [`decision`]: what each push target gets for a pending notification.
//! - [`explanation`]: how far a message has come towards a user. [`explain`] finds out, with
//!   the rules of [`apply()`].
//! - [`annotations`]: reactions, pins and revisions.
//! - [`delivery`]: mentions and other properties of entries that matter for their delivery.
//! - [`system_message`]: the contents of system messages.
//! - [`settings`]: a group's profile and rules, and changes to them.
//! - [`joining`]: limits of join requests.
//! - [`feeds`]: posts, followers and feeds.
//! - [`threads`]: the replies to a message.
//! - [`support`]: support conversations between customers and a team.
//! - [`reports`]: what users report to moderators.
//! - [`files`]: uploaded files, and what keeps them.
//! - [`offloading`]: messages in the cold tier.
//! - [`inbox`]: the pages in which an inbox is stored.
//! - [`jobs`]: the index of due work.
//! - [`timers`]: expiry, retention and scheduled messages.
//! - [`permissions`]: what each role may do in a group.
//! - [`merge`]: a shard's merge state.
//! - [`memory`]: an in-memory state for tests and the simulator.
//!
//! Invariants of the state, for each conversation `c` and user `u`:
//! - `delivered_through(c) ≤ last_seq(c)`, and an outbox marker exists iff it is `<`.
//! - `dedup_pruned_seq(c) ≤ last_seq(c)`.
//! - A timeline has a webhook marker iff some of its entries were not yet sent to the webhook.
//!   These entries are after the marker.
//! - The entries `trimmed_through(c) + 1 ..= last_seq(c)` and `expired_through(u) + 1 ..=
//!   inbox_head(u)` exist without gaps. Each entry of `c` is either in the state or in an offloaded
//!   range, never in both.
//! - `row(u, c).unread` is the number of countable entries that other users sent, that were
//!   delivered to `u` in `c` after `read_seq`, and that were not deleted since.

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
