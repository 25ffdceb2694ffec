//! HTTP client for the application backend. It signs requests as the Standard Webhooks
//! specification requires (<https://www.standardwebhooks.com>), so that backends can verify them
//! with existing libraries.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use aws_lc_rs::hmac;
use axum::body::{Body, to_bytes};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use carillon_base::recent_errors::{self, RecentError};
use carillon_proto::v1::{self, recent_error::Kind, webhook_result::Outcome};
use http::{Request, StatusCode, Uri, header};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use parking_lot::Mutex;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{ClientConfig, RootCertStore};
use tokio::time::Instant;

use crate::diagnosis::{self, Failures, shown_address};
use crate::events;
use carillon_base::clock::now;

/// The prefix of secrets in that specification; the rest is base64.
const SECRET_PREFIX: &str = "whsec_";
/// Minimum length of a secret, in bytes. Shorter ones can be guessed.
const SECRET_BYTES_MIN: usize = 16;
/// Maximum size of a response body, in bytes: a content in JSON, with some reserve.
const ANSWER_BYTES_MAX: usize = 256 << 10;

/// The outcome of a request.
#[derive(Debug)]
pub enum PostOutcome {
    /// The backend accepted the events.
    Accepted,
    /// A retry cannot succeed: the backend rejected the events with this status, or they have no
    /// JSON form.
    Rejected(Option<StatusCode>),
    /// A retry may succeed. It has the status, if there was a response, and says why the request
    /// failed.
    Retry(Option<StatusCode>, String),
}

/// The connection to the application backend.
pub struct WebhookClient {
    client: Client<HttpsConnector<HttpConnector>, Body>,
    url: Uri,
    /// The URL without secrets.
    address: String,
    secret_file: PathBuf,
    timeout: Duration,
    failures: Mutex<Failures>,
}

/// The status of a response, and its body unless it is too long or incomplete.
type Answer = anyhow::Result<(StatusCode, Option<Bytes>)>;

impl WebhookClient {
    /// Creates a client and checks that the file contains a secret.
    ///
    /// # Errors
    /// If the secret is missing or invalid, or if the system has no CA certificates.
    pub fn new(url: &str, secret_file: &Path, timeout: Duration) -> anyhow::Result<Self> {
        read_secret(secret_file)?;
        let address = shown_address(url);
        let url: Uri = url.parse().with_context(|| format!("the URL {url}"))?;
        let builder = HttpsConnectorBuilder::new();
        let builder = match url.scheme_str() {
            Some("https") => builder
                .with_provider_and_native_roots(default_provider())
                .context("the system has no CA certificates")?,
            // Plain HTTP needs no CA certificates.
            _ => builder.with_tls_config(
                ClientConfig::builder_with_provider(Arc::new(default_provider()))
                    .with_safe_default_protocol_versions()?
                    .with_root_certificates(RootCertStore::empty())
                    .with_no_client_auth(),
            ),
        };
        let connector = builder.https_or_http().enable_http1().build();
        Ok(Self {
            client: Client::builder(TokioExecutor::new()).build(connector),
            url,
            address,
            secret_file: secret_file.to_owned(),
            timeout,
            failures: Mutex::default(),
        })
    }

    /// Posts events. All tries of the same events must use the same `id`.
    pub async fn post(&self, id: &str, events: &[v1::WebhookEvent]) -> PostOutcome {
        let body = match events::to_json(events) {
            Ok(body) => body,
            Err(error) => {
                let first = events.first().map(|event| &event.id);
                tracing::error!(%error, ?first, "cannot encode webhook events as JSON");
                return PostOutcome::Rejected(None);
            }
        };
        let (answer, result) = self.attempt(id, &body, self.timeout).await;
        let outcome = match answer {
            Ok((status, _)) => outcome_of(status),
            Err(error) => PostOutcome::Retry(None, format!("{error:#}")),
        };
        // Only events that wait make an outage: a rejection is an answer, and tests do not count.
        let cause = matches!(outcome, PostOutcome::Retry(..)).then_some(result.message);
        self.failures.lock().record(events, cause, Instant::now());
        outcome
    }

    /// Posts a body once, and returns the status.
    ///
    /// # Errors
    /// If there is no response in time.
    pub async fn post_body(&self, id: &str, body: &Bytes) -> anyhow::Result<StatusCode> {
        Ok(self.ask(id, body).await?.0)
    }

    /// Posts a body once. Returns the status, and the response body unless it is too long or
    /// incomplete.
    ///
    /// # Errors
    /// If there is no response in time.
    pub async fn ask(&self, id: &str, body: &Bytes) -> Answer {
        self.attempt(id, body, self.timeout).await.0
    }

    /// Posts one event once, waits at most until `deadline`, and describes the result.
    pub async fn post_once(&self, event: v1::WebhookEvent, deadline: Instant) -> v1::WebhookResult {
        let left = deadline.saturating_duration_since(Instant::now());
        let limit = Duration::from_millis(millis(left).into()).min(self.timeout);
        let id = format!("{:032x}", rand::random::<u128>());
        match events::to_json(&[event]) {
            Ok(body) => self.attempt(&id, &body, limit).await.1,
            Err(_) => v1::WebhookResult {
                outcome: Outcome::Failed.into(),
                address: self.address.clone(),
                message: "the event has no JSON form; delete it".to_owned(),
                ..Default::default()
            },
        }
    }

    /// The address and the cause, once all events of [`Self::post`] must be retried, and while the
    /// last of them keeps failing.
    pub fn outage(&self) -> Option<String> {
        let outage = self.failures.lock().outage(Instant::now())?;
        Some(format!("the webhook {} {outage}", self.address))
    }

    /// Sends a request with a time limit, and records how it has ended.
    async fn attempt(
        &self,
        id: &str,
        body: &Bytes,
        limit: Duration,
    ) -> (Answer, v1::WebhookResult) {
        let began = Instant::now();
        let answer = tokio::time::timeout(limit, self.request(id, body)).await;
        let is_timeout = answer.is_err();
        let answer = answer.unwrap_or_else(|_| Err(anyhow!("no answer within {limit:?}")));
        let (status, (outcome, message)) = match &answer {
            Ok((status, _)) => (status.as_u16(), diagnosis::of_status(*status)),
            Err(error) => (0, diagnosis::of_error(error, is_timeout)),
        };
        if outcome != Outcome::Accepted {
            recent_errors::record(RecentError {
                kind: Kind::Webhook.into(),
                operation: self.address.clone(),
                reason: outcome.as_str_name().to_owned(),
                message: message.clone(),
                ..Default::default()
            });
        }
        let result = v1::WebhookResult {
            outcome: outcome.into(),
            address: self.address.clone(),
            status: status.into(),
            duration_ms: millis(began.elapsed()),
            message,
        };
        (answer, result)
    }

    /// Whether a request that took this time counts as slow. Events that wait for it are posted in
    /// other requests from then on.
    pub fn is_slow(&self, took: Duration) -> bool {
        took >= self.timeout / 2
    }

    /// Sends a request. Returns the status, and the body if it could be read.
    async fn request(&self, id: &str, body: &Bytes) -> Answer {
        // Read the secret for each request, since it may have been rotated.
        let secret = read_secret(&self.secret_file);
        let secret = secret.context("the node cannot use webhooks.secret_file")?;
        let at_s = now().0 / 1000;
        let request = Request::post(&self.url)
            .header(header::CONTENT_TYPE, "application/json")
            .header(
                header::USER_AGENT,
                concat!("carillon/", env!("CARGO_PKG_VERSION")),
            )
            .header("webhook-id", id)
            .header("webhook-timestamp", at_s)
            .header("webhook-signature", sign(&secret, id, at_s, body))
            .body(Body::from(body.clone()))?;
        let answer = self.client.request(request).await?;
        let status = answer.status();
        // Read the whole body, so that the connection can be reused.
        let body = to_bytes(Body::new(answer.into_body()), ANSWER_BYTES_MAX).await;
        Ok((status, body.ok()))
    }
}

/// Whether a status means that the events were accepted, rejected, or may succeed later. Most codes
/// from 400 to 499 are rejections.
pub fn outcome_of(status: StatusCode) -> PostOutcome {
    let retryable = [
        StatusCode::REQUEST_TIMEOUT,
        StatusCode::TOO_EARLY,
        StatusCode::TOO_MANY_REQUESTS,
        // These codes indicate a wrong route or secret, which operators can fix. Events must not be
        // lost because of them.
        StatusCode::UNAUTHORIZED,
        StatusCode::FORBIDDEN,
        StatusCode::NOT_FOUND,
        StatusCode::METHOD_NOT_ALLOWED,
    ];
    if status.is_success() {
        PostOutcome::Accepted
    } else if status.is_client_error() && !retryable.contains(&status) {
        PostOutcome::Rejected(Some(status))
    } else {
        PostOutcome::Retry(
            Some(status),
            format!("the application backend returned {status}"),
        )
    }
}

fn millis(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}

fn read_secret(file: &Path) -> anyhow::Result<hmac::Key> {
    let text = std::fs::read_to_string(file)
        .with_context(|| format!("cannot read the webhook secret {}", file.display()))?;
    let text = text.trim();
    let bytes = match text.strip_prefix(SECRET_PREFIX) {
        Some(encoded) => STANDARD.decode(encoded).with_context(|| {
            format!(
                "the webhook secret in {} is not base64 after {SECRET_PREFIX}",
                file.display()
            )
        })?,
        None => text.as_bytes().to_vec(),
    };
    ensure!(
        bytes.len() >= SECRET_BYTES_MIN,
        "the webhook secret in {} has {} bytes; the minimum is {SECRET_BYTES_MIN}",
        file.display(),
        bytes.len()
    );
    Ok(hmac::Key::new(hmac::HMAC_SHA256, &bytes))
}

fn sign(secret: &hmac::Key, id: &str, at_s: i64, body: &[u8]) -> String {
    let mut context = hmac::Context::with_key(secret);
    context.update(format!("{id}.{at_s}.").as_bytes());
    context.update(body);
    format!("v1,{}", STANDARD.encode(context.sign()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example from the specification.
    #[test]
    fn signature_matches_specification_example() {
        let secret = STANDARD.decode("MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw");
        let secret = hmac::Key::new(hmac::HMAC_SHA256, &secret.expect("base64"));
        let signed = sign(
            &secret,
            "msg_p5jXN8AQM9LWM0D4loKWxJek",
            1_614_265_330,
            br#"{"test": 2432232314}"#,
        );
        assert_eq!(signed, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
    }

    #[tokio::test]
    async fn events_without_json_form_are_rejected() {
        // Any file with enough bytes can be the secret.
        let secret = Path::new("Cargo.toml");
        let client = WebhookClient::new("http://127.0.0.1:1", secret, Duration::from_secs(1));
        let client = client.expect("a client");
        // More levels of forwarded messages than the encoder allows.
        let mut content = v1::Content::default();
        for _ in 0..50 {
            let message = v1::ForwardedMessage {
                content: Some(content),
                ..Default::default()
            };
            let forwarded = v1::Forwarded {
                messages: vec![message],
                ..Default::default()
            };
            content = v1::Content {
                attachments: vec![v1::Attachment {
                    kind: Some(v1::attachment::Kind::Forwarded(forwarded)),
                    ..Default::default()
                }],
                ..Default::default()
            };
        }
        let message = v1::Message {
            body: Some(v1::message::Body::Content(content)),
            ..Default::default()
        };
        let event = v1::WebhookEvent {
            id: "message_created/team/1".to_owned(),
            event: Some(v1::webhook_event::Event::MessageCreated(Box::new(message))),
            ..Default::default()
        };
        let outcome = client.post("id", &[event]).await;
        assert!(
            matches!(outcome, PostOutcome::Rejected(None)),
            "{outcome:?}"
        );
    }

    #[tokio::test]
    async fn result_names_the_address_and_the_cause() {
        let (url, limit) = ("http://127.0.0.1:1/events?key=a", Duration::from_secs(60));
        let client = WebhookClient::new(url, Path::new("Cargo.toml"), limit).expect("a client");
        let result = client.post_once(events::test(), Instant::now() + limit);
        let result = result.await;
        assert_eq!(result.outcome(), Outcome::ConnectionRefused, "{result:?}");
        assert_eq!(result.address, "http://127.0.0.1:1/events");
    }

    #[test]
    fn only_errors_of_the_events_are_rejections() {
        for (status, accepted, rejected) in [
            (StatusCode::NO_CONTENT, true, false),
            (StatusCode::BAD_REQUEST, false, true),
            (StatusCode::UNPROCESSABLE_ENTITY, false, true),
            (StatusCode::NOT_FOUND, false, false),
            (StatusCode::FOUND, false, false),
            (StatusCode::SERVICE_UNAVAILABLE, false, false),
        ] {
            let answer = outcome_of(status);
            assert_eq!(
                matches!(answer, PostOutcome::Accepted),
                accepted,
                "{status}"
            );
            assert_eq!(
                matches!(answer, PostOutcome::Rejected(_)),
                rejected,
                "{status}"
            );
        }
    }
}
