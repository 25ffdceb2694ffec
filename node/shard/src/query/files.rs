//! The queries about uploaded files.
//!
//! A *holder* is a conversation or a user whose messages or avatar *use* a file. The holder's shard
//! records the use, and its *audience*: who may see it. The file's shard has one *reference* for
//! each holder. A download is allowed if the user sees a use, so the gateway asks for the holders,
//! and then sends `SeenFiles` to their shards.

use carillon_clock::now;
use carillon_core::read;
use carillon_core::view::ReadView;
use carillon_routing::query;

use crate::query::{Answerable, QueryError};

/// Maximum number of a user's uploads in an answer. An erasure deletes those that it gets, and asks
/// again until none is left, so the list needs no cursor.
const UPLOADS_MAX: usize = 256;
/// Maximum number of uses or references that one page reads.
const HOLDERS_MAX: usize = 256;
/// Maximum number of a user's own holders that a download asks, and that of other holders.
/// It bounds the work of one download. A use at a holder beyond both lists is not found.
const LIKELY_HOLDERS_MAX: usize = 500;

impl Answerable for query::Files {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(self
            .files
            .iter()
            .map(|file| read::file(view, *file))
            .collect())
    }
}

impl Answerable for query::FileReferences {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let find = |id| (read::file(view, id), read::holders(view, id, self.limit));
        Ok(self.files.iter().copied().map(find).collect())
    }
}

/// For a file with too many holders to ask: those in `own` that refer to it, and those with the
/// widest audiences. The gateway fills `own` with the user and their listed conversations.
impl Answerable for query::LikelyHolders {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let limit = LIKELY_HOLDERS_MAX;
        Ok(read::likely_holders(view, self.file, &self.own, limit))
    }
}

impl Answerable for query::SeenFiles {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let (uses, now) = (self.uses.iter(), now());
        let seen = uses.filter(|used| read::sees_file(view, &self.user, used, now));
        Ok(seen.map(|(file, _)| *file).collect())
    }
}

impl Answerable for query::FileUse {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(read::file_audience(view, &self.holder, self.file))
    }
}

/// A page of all references or of all uses in some slots, with their files.
impl Answerable for query::FileHolders {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(if self.of_references {
            read::referenced_files(view, self.slots, &self.after_key, HOLDERS_MAX)
        } else {
            read::used_files(view, self.slots, &self.after_key, HOLDERS_MAX)
        })
    }
}

/// Some or all files of a user whose objects may exist. The list has no further pages;
/// `UploadCount` has the full number.
impl Answerable for query::Uploads {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(read::uploads(view, self.slots, &self.user, UPLOADS_MAX))
    }
}

/// The same, without the files that are marked as deleted.
impl Answerable for query::StoredUploads {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(read::stored_uploads(
            view,
            self.slots,
            &self.user,
            UPLOADS_MAX,
        ))
    }
}

impl Answerable for query::UploadCount {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(read::upload_count(view, self.slots, &self.user) as u64)
    }
}
