//! The records of an uploaded file, and of the references that keep it.
//!
//! A *holder* is a conversation or a user that may use the file, and has one *reference* to it. A *check*
//! asks the holder's shard whether a use exists. If not, the reference is *released*.
//!
//! A released reference gives no access. A second check removes it after a delay, and the file is
//! deleted with its last reference. The *object* is the file's bytes in the object store.

use carillon_codec::{Decode, Encode};

use crate::files::{Audience, FileInfo, Holder, ReferenceCheck};
use crate::ids::{TimestampMs, UserId};

/// An uploaded file: see [`crate::files`].
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct FileRecord {
    /// The cluster to which it was uploaded. A restored cluster also has files of its source.
    pub cluster_id: String,
    /// Whether it exists.
    pub state: FileState,
    /// The time of the timer that takes the next step of its deletion; none while it is stored and
    /// has references.
    pub delete_at: Option<TimestampMs>,
    /// The number of its references.
    pub references: u64,
    /// The number of these that are released.
    pub released: u64,
    /// Some holder has reported a use.
    pub was_used: bool,
    /// Its first holder, and the next ones from its uploader, while they have a reference. Each
    /// download asks them, so the references of other users cannot displace them.
    pub first_holders: Vec<Holder>,
}

/// Whether a file exists. The states follow each other in this order.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum FileState {
    /// It may be uploaded, and referred to.
    #[codec(tag = 1)]
    Stored(Box<FileInfo>),
    /// It is deleted, but its object may still exist. The erasure of this uploader still finds it.
    #[codec(tag = 2)]
    Deleted(UserId),
    /// Its object was deleted.
    #[codec(tag = 3)]
    Purged,
}

impl FileRecord {
    /// The description, if clients may read the file.
    pub fn readable(&self) -> Option<&FileInfo> {
        match &self.state {
            FileState::Stored(info) if self.references > self.released => Some(info.as_ref()),
            _ => None,
        }
    }

    /// False once the file is deleted.
    pub fn is_stored(&self) -> bool {
        matches!(self.state, FileState::Stored(_))
    }
}

/// The reference of a holder to a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct ReferenceRecord {
    /// The last check has found no use.
    pub is_released: bool,
    /// If it is released: the end of the delay, before which it is not removed.
    #[codec(default)]
    pub removable_at: TimestampMs,
    /// The next check; none if the last one has found a use.
    pub check: Option<ReferenceCheck>,
    /// What the last check has found.
    pub audience: Audience,
}
