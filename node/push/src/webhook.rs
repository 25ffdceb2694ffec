//! The transport for all other providers: the webhook event `notification_created`.

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use carillon_proto::v1::{self, push_result::Outcome};
use carillon_webhooks::client::{PostOutcome, WebhookClient, outcome_of};
use carillon_webhooks::events;

use crate::client::unreachable;
use crate::outcome::{Cause, Response, SendResult};

const PROVIDER: &str = "the application backend";

/// Posts one event. The status means the same as for other events.
pub async fn send(client: &WebhookClient, event: v1::WebhookEvent) -> SendResult {
    // The id of an event may have characters that a header may not.
    let id = URL_SAFE_NO_PAD.encode(digest(&SHA256, event.id.as_bytes()));
    let body = events::to_json(&[event]);
    let status = match body {
        Ok(body) => client.post_body(&id, &body).await,
        Err(error) => Err(error),
    };
    let status = status.map_err(|error| unreachable(PROVIDER, &cause_for_users(&error)))?;
    let meaning = match outcome_of(status) {
        PostOutcome::Accepted => return Ok(status.as_u16()),
        PostOutcome::Rejected(_) => (
            Outcome::Rejected,
            Cause::Target,
            "it has rejected the event notification_created; see its log",
        ),
        PostOutcome::Retry(..) => (
            Outcome::Unavailable,
            Cause::Upstream,
            "the node retries for 24 hours; check webhooks.url, the secret, and the backend's log",
        ),
    };
    let response = Response {
        status: status.as_u16(),
        ..Default::default()
    };
    Err(response.error(PROVIDER, "", meaning))
}

/// Only errors of the network keep their causes. Those of the secret have the path of its file.
fn cause_for_users(error: &anyhow::Error) -> String {
    if error.is::<hyper_util::client::legacy::Error>() {
        format!("{error:#}")
    } else {
        error.to_string()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn result_has_no_path_of_the_secret() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let secret = format!("whsec_{}", "A".repeat(32));
        std::fs::write(file.path(), secret).expect("written");
        let client = WebhookClient::new("http://127.0.0.1:1", file.path(), Duration::from_secs(5));
        let client = client.expect("a client");
        drop(file);
        let sent = send(&client, v1::WebhookEvent::default()).await;
        let message = sent.expect_err("no secret").message;
        assert!(message.ends_with("webhooks.secret_file"), "{message}");
    }
}
