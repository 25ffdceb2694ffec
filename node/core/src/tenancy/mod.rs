//! What the cluster stores about tenants: their budgets, retention, suspension and usage (decision 0158).
//!
//! A [tenant](crate::tenants) is a prefix of ids, so its data is spread over all slots. Work on all of it,
//! such as its erasure, is a *walk*: it lists the tenant's users or conversations slot by slot. The
//! tenant's record has the position of its walk, so another leader continues there.
//!
//! # Files
//! - `records.rs`: the record of a tenant. All are in one slot.
//! - `commands.rs`, `apply.rs`: change these records, and the retention of a tenant's conversation.
//! - `read.rs`: finds tenants, and the users and conversations of one.

pub(crate) mod apply;
pub(crate) mod commands;
pub(crate) mod read;
pub(crate) mod records;
