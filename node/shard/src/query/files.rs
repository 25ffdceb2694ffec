//! The queries about uploaded files.

use carillon_core::files::{Holder, MediaId};
use carillon_core::records::Record as _;
use carillon_core::view::ReadView;
use carillon_core::{UserId, read};
use carillon_proto::internal;
use carillon_routing::query::slot;

use crate::query::moderation::slot_range;
use crate::query::{Answerable, QueryError};

/// Maximum number of a user's uploads in an answer.
const UPLOADS_MAX: usize = 256;
/// Maximum number of uses or references that one page reads.
const HOLDERS_MAX: usize = 256;

fn media_id(url: &str) -> Result<MediaId, QueryError> {
    MediaId::parse(url).ok_or(QueryError::Malformed)
}

impl Answerable for internal::FilesQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let mut answer = internal::FilesAnswer::default();
        for url in &self.urls {
            let record = read::file(reader, media_id(url)?);
            let encoded = record.map(|record| record.encoded());
            answer.records.push(encoded.unwrap_or_default());
        }
        Ok(answer)
    }
}

impl Answerable for internal::FileUseQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let holder = Holder::decode(&self.holder).map_err(|_| QueryError::Malformed)?;
        // Another shard's "no" would delete the file.
        if slot(self.slot) != Some(holder.slot()) {
            return Err(QueryError::Malformed);
        }
        let is_used = read::uses_file(reader, &holder, media_id(&self.url)?);
        Ok(internal::FileUseAnswer { is_used })
    }
}

impl Answerable for internal::FileHoldersQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let slots = slot_range(self.first_slot, self.last_slot)?;
        let page = if self.of_references {
            read::referenced_files(reader, slots, &self.after_key, HOLDERS_MAX)
        } else {
            read::used_files(reader, slots, &self.after_key, HOLDERS_MAX)
        };
        let holders = page.holders.iter();
        let holders = holders.map(|(file, holder)| internal::FileHolder {
            url: file.to_string(),
            holder: holder.encoded(),
        });
        Ok(internal::FileHoldersAnswer {
            holders: holders.collect(),
            next_after_key: page.next_after_key.into(),
        })
    }
}

impl Answerable for internal::UploadsQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let uploader = UserId::copied(&self.user_id)?;
        let slots = slot_range(self.first_slot, self.last_slot)?;
        let mut answer = internal::UploadsAnswer::default();
        if self.is_count {
            answer.count = read::upload_count(reader, slots, &uploader) as u64;
        } else {
            let uploads = read::uploads(reader, slots, &uploader, UPLOADS_MAX);
            answer.urls = uploads.iter().map(ToString::to_string).collect();
        }
        Ok(answer)
    }
}
