//! The transport for all other providers: the webhook event `notification_created`.
//!
//! The node posts the notification to the application backend, which passes it on. A user's token
//! or text can make that request fail. So after a failure the caller asks the [`Prober`], and
//! pauses the webhook for all users only if a fixed request fails, too.

use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use carillon_clock as clock;
use carillon_proto::v1::{self, push_result::Outcome};
use carillon_webhooks::client::{PostOutcome, WebhookClient, outcome_of};
use carillon_webhooks::events;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::client::unreachable;
use crate::outcome::{Cause, Response, SendResult};

const PROVIDER: &str = "the application backend";
/// The body of a probe. The encoder would omit the empty list, which backends expect.
const PROBE: &[u8] = br#"{"events":[]}"#;
/// Time for which the result of a probe is used.
/// A longer one saves requests while many sends fail, and notices a change of the backend later.
const PROBE_TTL: Duration = Duration::from_secs(1);

/// Finds out whether the backend is down, with a request that no user can influence.
pub struct Prober {
    /// It serves no other requests, because they could break its connections.
    client: WebhookClient,
    /// When the last probe has ended, and whether it has failed. A running probe holds the lock.
    last: Mutex<Option<(Instant, bool)>>,
}

impl Prober {
    pub fn new(client: WebhookClient) -> Self {
        Self {
            client,
            last: Mutex::new(None),
        }
    }

    /// Whether the backend fails a request without events. Concurrent callers share one probe.
    pub async fn is_down(&self) -> bool {
        let mut last = self.last.lock().await;
        if let Some((ended_at, is_down)) = *last
            && ended_at.elapsed() < PROBE_TTL
        {
            return is_down;
        }
        let (id, body) = (
            format!("probe-{}", clock::now().0),
            Bytes::from_static(PROBE),
        );
        let outcome = self.client.post_body(&id, &body).await.map(outcome_of);
        // A backend that rejects the probe has answered, and so is not down.
        let is_down = matches!(outcome, Err(_) | Ok(PostOutcome::Retry(..)));
        *last = Some((Instant::now(), is_down));
        is_down
    }
}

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

/// The text of an error for the result that users read. Only errors of the network keep their
/// causes, because those of the signing secret have the path of its file.
fn cause_for_users(error: &anyhow::Error) -> String {
    if error.is::<hyper_util::client::legacy::Error>() {
        format!("{error:#}")
    } else {
        error.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn request_is_signed_with_the_last_secret_when_its_file_is_gone() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let secret = format!("whsec_{}", "A".repeat(32));
        std::fs::write(file.path(), secret).expect("written");
        let client = WebhookClient::new(
            "http://127.0.0.1:1",
            file.path(),
            None,
            Duration::from_secs(5),
        );
        let client = client.expect("a client");
        drop(file);
        let sent = send(&client, v1::WebhookEvent::default()).await;
        let message = sent.expect_err("no backend").message;
        assert!(!message.contains("webhooks.secret_file"), "{message}");
    }
}
