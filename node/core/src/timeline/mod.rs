//! Timelines: the messages and system messages of each conversation, in one order.
//!
//! Ann sends "hello" to a group whose last entry is 41. One command stores the message as entry 42,
//! with a *dedup record* and the *outbox marker*. If Ann's app repeats the send, the dedup record
//! gives it the same reply. The marker says that entry 42 is not delivered yet. The leader delivers
//! it to the [inboxes](crate::inbox) of the members, and then deletes the marker.
//!
//! An edit, a deletion, a reaction or a pin leaves a message at its position. Each such change gets
//! the conversation's next *revision*, by which devices fetch what they have missed.
//!
//! # Invariants
//! - The entries `trimmed_through + 1 ..= last_seq` exist without gaps, in the state or in the
//!   [cold tier](crate::tiers).
//! - `delivered_through ≤ last_seq`, and the outbox marker exists exactly if it is less.
//! - `dedup_pruned_seq ≤ last_seq`.
//! - An entry is trimmed only after it was delivered and sent to the webhook.
//!
//! # Files
//! - `records/`: a conversation's info, head, members and messages, and their annotations.
//! - `commands.rs`: sends, imports, changes of messages, and receipts.
//! - `apply/`: `sending` accepts a message, `entries` appends it, and `dedup` removes its id later.
//!   `changes`, `annotations` and `revisions` change it. `importing` takes messages from other
//!   systems, and `readers` stores receipts and hidden messages. `trim_timers` and `trimming`
//!   delete old entries.
//! - `read/`: `access` decides who sees what, and `pages` reads for one user. `entries` reads
//!   without that check, and `live` finds the users who may get a message before its delivery.
//! - [`annotations`]: reactions, pins and revisions.
//! - [`delivery`]: mentions, and the other properties of an entry that its delivery needs.
//! - [`partials`]: who may see a message while its sender still writes it.
//! - [`system_message`]: the contents of system messages.

pub mod annotations;
pub(crate) mod apply;
pub(crate) mod commands;
pub mod delivery;
pub mod partials;
pub(crate) mod read;
pub(crate) mod records;
pub mod system_message;
