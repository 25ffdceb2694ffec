//! The command about uploaded files.

use carillon_codec::{Decode, Encode};

use crate::files::{FileChange, MediaId};

/// Changes the record of an uploaded file: see [`crate::files`].
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ChangeFile {
    /// The file.
    pub file: MediaId,
    /// The change.
    pub change: FileChange,
}
