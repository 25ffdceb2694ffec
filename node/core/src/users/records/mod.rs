//! The records of users.

pub(crate) mod accounts;
pub(crate) mod budget;
pub(crate) mod devices;
pub(crate) mod ledger;
