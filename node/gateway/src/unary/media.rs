//! `CreateUpload` and `GetMediaUrls`. Clients transfer the files directly to and from the store.
//!
//! This node only signs URLs. A file also has a *record* in a shard, which says who may download it
//! and when it is deleted.

use carillon_api::error::Failure;
use carillon_core::command::SpendBudget;
use carillon_core::files::MediaId;
use carillon_core::records::FileRecord;
use carillon_core::users::budget::Expense;
use carillon_proto::v1;
use tokio::time::Instant;

use crate::Gateway;
use crate::intake::Actor;
use crate::intake::file_access::Uploaders;
use crate::intake::media::parse_urls;
use crate::unary::Call;

impl Call {
    pub(super) async fn create_upload(
        self,
        request: v1::CreateUploadRequest,
    ) -> Result<v1::CreateUploadResponse, Failure> {
        let media = self.gateway.intake.media()?;
        let upload = media.create(&request.mime_type, request.size_bytes).await?;
        // The URL is signed, but the client gets it only after the daily budget is charged and the
        // record is stored. A small file has a minimum price, which limits the number of files.
        let tenants = &self.gateway.accounts.tenants;
        tenants.check_bytes(&self.caller, &self.user, request.size_bytes)?;
        if let Some(budget) = media.config().budget(&self.caller) {
            let spend = SpendBudget {
                user: self.user.clone(),
                expense: Expense::Upload {
                    id: upload.id.0,
                    size_bytes: budget.price_bytes(request.size_bytes),
                },
                per_day: budget.bytes_per_day,
            };
            self.gateway.execute(&spend, self.deadline).await?;
        }
        tenants.count_bytes(&self.user, request.size_bytes);
        let files = self.gateway.files();
        files
            .create(media, &upload, &self.user, self.deadline)
            .await?;
        Ok(v1::CreateUploadResponse {
            url: upload.id.to_string(),
            upload_url: upload.url.into(),
            method: "PUT".to_owned(),
            headers: upload.headers.into_iter().collect(),
            expires_at_ms: upload.expires_at_ms,
        })
    }

    pub(super) async fn get_media_urls(
        self,
        request: v1::GetMediaUrlsRequest,
    ) -> Result<v1::GetMediaUrlsResponse, Failure> {
        let (urls, expires_at_ms) = self
            .gateway
            .download_urls(Some(self.actor()), &request.urls, self.deadline)
            .await?;
        Ok(v1::GetMediaUrlsResponse {
            urls,
            expires_at_ms,
        })
    }
}

impl Gateway {
    /// Reads the records of the files that a user may download. A moderator is no `actor`, and gets all.
    /// The result is in the order of `files`, with `None` for each other file.
    pub(crate) async fn downloadable(
        &self,
        actor: Option<Actor<'_>>,
        files: &[MediaId],
        deadline: Instant,
    ) -> Result<Vec<Option<FileRecord>>, Failure> {
        let Some(actor) = actor else {
            return self.files().records(files, deadline).await;
        };
        // Only this user's uploads count as the caller's own, not those of other users of an API
        // key.
        let mut access = self.intake.file_access(actor, Uploaders::User);
        access.deadline = deadline;
        access.records(files).await
    }

    /// Signs a URL for each address of a file. Also returns when they expire.
    pub(crate) async fn download_urls(
        &self,
        actor: Option<Actor<'_>>,
        addresses: &[String],
        deadline: Instant,
    ) -> Result<(Vec<String>, i64), Failure> {
        let ids = parse_urls(addresses)?;
        let media = self.intake.media()?;
        let records = self.downloadable(actor, &ids, deadline).await?;
        let (mut urls, expires_at_ms) = (Vec::new(), media.expires_at_ms());
        for (id, record) in ids.into_iter().zip(records) {
            // A missing, deleted or forbidden file gets a URL that returns 404. So one such file
            // does not fail the call, and the caller cannot tell these cases apart.
            let info = record.as_ref().and_then(FileRecord::readable);
            urls.push(String::from(media.download_url(id, info).await?));
        }
        Ok((urls, expires_at_ms))
    }
}
