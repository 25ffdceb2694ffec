//! The state of a running import.

use carillon_client::{Api, BackendClient};
use carillon_import_export::{Format, Omissions, SortedExport};
use indicatif::ProgressBar;

use super::files::Files;

/// What the imports of all conversations share.
pub(super) struct Import<'a> {
    pub export: &'a SortedExport,
    pub format: Format,
    pub omissions: &'a Omissions,
    pub files: Files<'a>,
    pub backend: BackendClient,
    /// The connections for calls as users: see [`Api::as_user`].
    pub chat: Api,
    pub bar: ProgressBar,
}
