//! `CreateUpload` and `GetMediaUrls`. Clients transfer the files directly to and from the store.

use carillon_core::command::SpendUploadBudget;
use carillon_proto::v1;

use crate::unary::Call;
use carillon_base::error::{Failure, Reason};
use carillon_base::limits::MEDIA_MAX;
use carillon_base::uploads::MediaId;

impl Call {
    pub(super) async fn create_upload(
        self,
        request: v1::CreateUploadRequest,
    ) -> Result<v1::CreateUploadResponse, Failure> {
        let media = self.gateway.intake.media()?;
        let upload = media.create(&request.mime_type, request.size_bytes).await?;
        if let Some(budget) = media.config().budget(&self.caller) {
            let spend = SpendUploadBudget {
                user: self.user.clone(),
                upload: upload.id.0,
                size_bytes: budget.price_bytes(request.size_bytes),
                upload_bytes_per_day: budget.bytes_per_day,
            };
            self.gateway.execute(&spend, self.deadline).await?;
        }
        // The URL is also signed for `content-length`. HTTP clients set it themselves, and browsers
        // do not let a page set it.
        let headers = [("content-type".to_owned(), request.mime_type)];
        Ok(v1::CreateUploadResponse {
            url: upload.id.to_string(),
            upload_url: upload.url.into(),
            method: "PUT".to_owned(),
            headers: headers.into(),
            expires_at_ms: upload.expires_at_ms,
        })
    }

    pub(super) async fn get_media_urls(
        self,
        request: v1::GetMediaUrlsRequest,
    ) -> Result<v1::GetMediaUrlsResponse, Failure> {
        let count = request.urls.len();
        Failure::check_list("urls", count, "media_max", MEDIA_MAX)?;
        let parse = |url: &String| {
            MediaId::parse(url).ok_or_else(|| {
                let message =
                    format!("{url:?} is not a media url; use one that CreateUpload returned");
                Failure::new(Reason::InvalidId, message).with("field", "media url")
            })
        };
        let ids = request.urls.iter().map(parse);
        let ids = ids.collect::<Result<Vec<_>, _>>()?;
        let (urls, expires_at_ms) = self.gateway.intake.media()?.urls(&ids).await?;
        Ok(v1::GetMediaUrlsResponse {
            urls: urls.into_iter().map(String::from).collect(),
            expires_at_ms,
        })
    }
}
