//! Passes what happens in the cluster to the streams of this node.

pub(crate) mod ephemeral;
pub(crate) mod presence;
pub(crate) mod push_rounds;
pub(crate) mod registry;
pub(crate) mod subscriptions;
pub(crate) mod timelines;
pub(crate) mod watchers;
