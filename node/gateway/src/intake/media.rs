//! Stores the files that a message names, and the avatars of users and groups, before the message
//! or profile is accepted.
//!
//! Only messages that may name uploads are decoded; this check costs almost nothing.

use std::collections::BTreeSet;

use bytes::Bytes;
use carillon_core::text::Text;
use carillon_proto::v1;
use prost::Message as _;

use crate::intake::{Intake, content};
use carillon_base::error::{Failure, Reason};
use carillon_base::limits::MEDIA_MAX;
use carillon_base::uploads::{MediaId, SCHEME, sizes};
use carillon_services::media::{Media, ReferencedFile};

impl Intake {
    /// The store of uploaded files.
    pub(crate) fn media(&self) -> Result<&Media, Failure> {
        self.media.as_deref().ok_or_else(|| {
            let message = "uploads are not configured: set the section [media] on the nodes";
            Failure::new(Reason::MediaNotConfigured, message)
        })
    }

    /// Whether a checked content may name uploads that must be stored.
    pub(super) fn names_media(&self, encoded: &[u8]) -> bool {
        // Nearly all messages contain only a text.
        self.media.is_some()
            && !content::is_plain(encoded)
            && encoded
                .windows(SCHEME.len())
                .any(|part| part == SCHEME.as_bytes())
    }

    /// Stores the files that a checked content names.
    pub(super) async fn store_media(&self, encoded: &Bytes) -> Result<(), Failure> {
        let Some(media) = self.media.as_ref().filter(|_| self.names_media(encoded)) else {
            return Ok(());
        };
        let content = v1::Content::decode(encoded.clone());
        let content = content.map_err(|error| Failure::internal(error.to_string()))?;
        let named = sizes(&content);
        if named.len() > MEDIA_MAX {
            let (max, actual) = (MEDIA_MAX as u64, named.len() as u64);
            return Err(Failure::argument_limit("media_max", max, actual));
        }
        let named = named
            .into_iter()
            .map(|(id, size_bytes)| ReferencedFile { id, size_bytes });
        Ok(media.retain(named.collect()).await?)
    }

    /// Deletes files, even if messages still name them. Returns the number of deleted files.
    pub async fn delete_uploads(&self, uploads: &BTreeSet<MediaId>) -> Result<u64, Failure> {
        match &self.media {
            Some(media) => Ok(media.delete(uploads).await?),
            None => Ok(0),
        }
    }

    /// Stores the new avatar of a user or a group, if it is an upload.
    pub(crate) async fn store_picture<const BYTES_MAX: usize>(
        &self,
        url: Option<&Text<BYTES_MAX>>,
    ) -> Result<(), Failure> {
        let id = url.and_then(|url| MediaId::parse(url.as_str()));
        if let (Some(media), Some(id)) = (&self.media, id) {
            let size_bytes = 0;
            media
                .retain(vec![ReferencedFile { id, size_bytes }])
                .await?;
        }
        Ok(())
    }
}
