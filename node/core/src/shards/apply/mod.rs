//! The rules that change shards.

pub(crate) mod resharding;
pub(crate) mod shard_roles;
