//! The rules that change users.

pub(crate) mod accounts;
pub(crate) mod budget;
pub(crate) mod devices;
pub(crate) mod ledger;
pub(crate) mod ledger_restore;
