//! `Moderation.ReadMedia` and `Moderation.DeleteMedia`: moderators download or delete any uploaded
//! file.

use carillon_api::error::Failure;
use carillon_proto::v1;

use crate::backend::Call;
use crate::intake::media::parse_urls;

impl Call {
    pub(super) async fn read_media(
        &self,
        request: v1::ReadMediaRequest,
    ) -> Result<v1::ReadMediaResponse, Failure> {
        // `None` names no user, so no user's access to the files is checked.
        let (urls, expires_at_ms) = self
            .gateway
            .download_urls(None, &request.urls, self.deadline)
            .await?;
        Ok(v1::ReadMediaResponse {
            urls,
            expires_at_ms,
        })
    }

    pub(super) async fn delete_media(
        &self,
        request: v1::DeleteMediaRequest,
    ) -> Result<v1::DeleteMediaResponse, Failure> {
        let mut ids = parse_urls(&request.urls)?;

        // This only fails the call if uploads are not configured.
        self.gateway.intake.media()?;
        ids.sort_unstable();
        ids.dedup();
        let files = self.gateway.files();

        // The records are read before the deletion, to count the files that still existed.
        let before = files.records(&ids, self.deadline).await?;
        files.delete(&ids).await?.ensure_done()?;
        let existed = before.iter().flatten().filter(|file| file.is_stored());
        Ok(v1::DeleteMediaResponse {
            deleted_count: existed.count() as u32,
        })
    }
}
