//! The state of a running import.
//!
//! `carillon import` creates one `Import`. Its concurrent conversations share it by reference.
//! Other modules add its methods.

use std::collections::{BTreeSet, HashSet};

use carillon_client::{Api, BackendClient};
use carillon_import_export::{Format, Omissions, SortedExport};
use indicatif::ProgressBar;

use super::files::Files;

/// Number of times that the import repeats a failed call of the [`BackendClient`]. That client waits only
/// a third as long for an election as the calls of users do.
pub(super) const RETRIES_MAX: u32 = 2;

/// What the imports of all conversations share.
pub(super) struct Import<'a> {
    /// The content of the file, sorted by conversation and time.
    pub export: &'a SortedExport,
    pub format: Format,
    /// Counts what the import leaves out, for the report.
    pub omissions: &'a Omissions,
    pub files: Files<'a>,
    pub accounts: Accounts,
    /// The connections for calls as the application backend, such as storing old messages.
    pub backend: BackendClient,
    /// The connections for calls as users: see [`Api::as_user`].
    pub chat: Api,
    pub bar: ProgressBar,
}

/// What the cluster says about the users of the file.
#[derive(Default)]
pub(super) struct Accounts {
    pub deleted: HashSet<String>,
    pub banned: HashSet<String>,
    /// The deactivated users whom the import must still ban.
    pub pending: BTreeSet<String>,
}

impl Accounts {
    /// Whether the cluster rejects calls as this user.
    pub fn is_restricted(&self, user: &str) -> bool {
        self.deleted.contains(user) || self.banned.contains(user)
    }
}
