//! How a node reaches the cluster: what it knows about the other nodes and the shards, and how
//! operations find the leaders of shards, on this node or others.
//!
//! A *shard* is a range of *slots*, the hash values of ids. One Raft group replicates it, and only
//! its leader answers *operations*: commands, queries and deliveries to inboxes.
//!
//! Code map:
//! - [`cluster`]: the cluster as this node knows it. [`operation`]: operations on shards, and their
//!   results. [`query`]: the queries with their types of answers. [`router`]: brings operations to
//!   the leaders of shards. [`failure`]: the errors that clients get for them.
//!   [`throttles`]: the conversations whose sends are rejected until their deliveries catch up.
//! - [`scatter_gather`]: sends one query to many shards. [`resolve`]: reads the messages that
//!   references point to.
//! - [`first_message`]: the send that begins a direct conversation, which needs up to three shards.
//! - `push`, [`notifications`]: the steps across shards of push targets and notifications.
//!   [`activity`]: asks nodes for their active devices.
//! - [`local`]: the shards of this node, and [`sessions`]: its clients. Upper layers implement
//!   these traits.
//! - [`frames`]: the frames of the links between nodes. [`pushes`]: those for subscribed nodes.
//!   [`convert`]: conversions for the internal protocol.
//! - [`identity`]: who this node is. [`join`]: joining a cluster. [`dial`]: connections to other
//!   nodes. [`calls`]: calls to them. [`watermarks`]: detects old copies of a node's data.
//!   `moved_nodes`: finds nodes at new addresses. `lookups`: their names in DNS. [`rounds`]: requests
//!   to all nodes.
//!
//! Services, shards, the gateway and all layers above them use this crate. It uses only the
//! configuration and the crates below.

pub mod activity;
pub mod calls;
pub mod cluster;
pub mod convert;
pub mod dial;
pub mod failure;
pub mod first_message;
pub mod frames;
pub mod identity;
pub mod join;
pub mod leader_epoch;
pub mod local;
mod lookups;
mod moved_nodes;
pub mod notifications;
pub mod operation;
mod push;
pub mod pushes;
pub mod query;
pub mod resolve;
pub mod rounds;
pub mod router;
pub mod scatter_gather;
pub mod sessions;
pub mod throttles;
mod versioned;
pub mod watermarks;
