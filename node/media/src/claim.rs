//! Moves an upload to `kept/`, so that all nodes that move it write the same bytes.
//!
//! A client uploads a file to `new/ID`. When the first message refers to it, a node moves it to
//! `kept/ID`, which recipients download. The sender must not be able to change it afterwards.
//!
//! The uploader can replace `new/ID` until the upload URL expires, and several nodes may move the
//! file at the same time. So each node first makes a copy that no client can write, and then
//! creates `claims/ID` with the name of that copy, unless the claim exists. Every node copies only
//! the file that the claim names.
//!
//! Invariant: `kept/ID` never changes. A claim outlives every upload of its id, so a deleted file
//! cannot be replaced either. The *collector*, which deletes old files regularly, ensures that: it
//! keeps a claim for the lifetime of an upload URL plus that of an unused upload.

use object_store::path::Path;
use object_store::{Error, ObjectStoreExt as _, PutMode};

use super::{FileState, Media, MediaError};
use carillon_core::files::MediaId;

/// The number of a copy of an upload: 64 random bits, as the content of a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct CopyId([u8; 8]);

impl Media {
    /// Moves a file from `new/` to `kept/`. Returns its size in bytes.
    pub(super) async fn move_new(&self, id: MediaId) -> Result<u64, MediaError> {
        if let Some(claimed) = self.claim(id).await? {
            let copy = self.copy_path(id, claimed);
            let referenced = self.path(FileState::Referenced, id);
            // The copy is missing if another node has finished the move. `found` turns a missing
            // file into `None`, so that is no error.
            self.found(self.files.copy(&copy, &referenced).await)?;
            let new = self.path(FileState::New, id);
            tokio::join!(self.discard(&copy), self.discard(&new));
        }
        // Without an upload, another node may have finished the move. So `kept/` decides in each
        // case.
        let moved = self.size(FileState::Referenced, id).await?;
        moved.ok_or(MediaError::NotFound(id))
    }

    /// Claims an upload, unless another node was first. Returns the copy that the claim names;
    /// `None` if there is no upload.
    async fn claim(&self, id: MediaId) -> Result<Option<CopyId>, MediaError> {
        // Do not copy a file that is too large.
        let Some(uploaded_bytes) = self.size(FileState::New, id).await? else {
            return Ok(None);
        };
        self.check_size(uploaded_bytes)?;

        // The uploader may have replaced the file since, so check the size of the copy, too.
        let own = CopyId(rand::random());
        let (new, copy) = (self.path(FileState::New, id), self.copy_path(id, own));
        if self.found(self.files.copy(&new, &copy).await)?.is_none() {
            return Ok(None);
        }
        let copied = self.files.head(&copy).await;
        let copied = copied.map_err(|error| self.failed(&error))?;
        if let Err(error) = self.check_size(copied.size) {
            self.discard(&copy).await;
            return Err(error);
        }

        let claim = self.path(FileState::Claimed, id);
        let (content, once) = (own.0.to_vec().into(), PutMode::Create.into());
        let first = match self.files.put_opts(&claim, content, once).await {
            Ok(_) => own,
            // It may be the own claim, if the first attempt of the request got no answer.
            Err(Error::AlreadyExists { .. }) => self.read_claim(&claim).await?,
            Err(error) => return Err(self.failed(&error)),
        };
        if first != own {
            self.discard(&copy).await;
        }
        Ok(Some(first))
    }

    async fn read_claim(&self, claim: &Path) -> Result<CopyId, MediaError> {
        let content = async { self.files.get(claim).await?.bytes().await };
        let content = content.await.map_err(|error| self.failed(&error))?;
        let id = content[..].try_into().map(CopyId);
        id.map_err(|_| self.failed(&format_args!("{claim} is damaged")))
    }

    /// The path of a copy. It is in `new/`, so the collector deletes it if this node does not.
    fn copy_path(&self, id: MediaId, copy: CopyId) -> Path {
        let name = format!("{:032x}-{:016x}", id.0, u64::from_be_bytes(copy.0));
        self.folder(FileState::New).join(name)
    }

    /// Deletes a file in `new/`. The collector deletes what remains.
    async fn discard(&self, path: &Path) {
        if let Err(error) = self.files.delete(path).await {
            let error = MediaId::redact(&error.to_string());
            tracing::debug!(%error, "cannot delete the temporary copy of an upload");
        }
    }
}
