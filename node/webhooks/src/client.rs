//! HTTP client for the application backend. It signs requests as the Standard Webhooks
//! specification requires (<https://www.standardwebhooks.com>), so that backends can verify them
//! with existing libraries.
//!
//! The workers of events use [`WebhookClient::post`], which classifies the response. Reviews and
//! notifications use `ask` and `post_body`, and tests and manual retries use `post_once`. No method
//! retries: that is up to the caller.
//!
//! A *review* asks the backend for a decision, so it needs the body of the response.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use carillon_api::recent_errors::{self, RecentError};
use carillon_auth::reload;
use carillon_clock::now;
use carillon_config::WebhooksConfig;
use carillon_http::{HttpClient, RootCertStore, trusted_cas};
use carillon_proto::v1::{self, recent_error::Kind, webhook_result::Outcome};
use http::{Request, StatusCode, Uri, header};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::diagnosis::{self, Failures, shown_address};
use crate::events;

/// The prefix of secrets in that specification; the rest is base64.
const SECRET_PREFIX: &str = "whsec_";
/// Minimum length of a secret, in bytes. Shorter ones can be guessed.
const SECRET_BYTES_MIN: usize = 16;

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
    client: HttpClient,
    url: Uri,
    /// The URL without secrets.
    address: String,
    secret_file: PathBuf,
    timeout: Duration,
    /// The recent failures of [`Self::post`], from which [`Self::outage`] is derived.
    failures: Mutex<Failures>,
}

/// The status of a response, and its body unless it is too long or incomplete.
type Answer = anyhow::Result<(StatusCode, Option<Bytes>)>;

impl WebhookClient {
    /// Creates the client for `webhooks.url`, like [`Self::new`].
    pub fn for_events(config: &WebhooksConfig) -> anyhow::Result<Self> {
        let ca_file = config.ca_file.as_deref();
        Self::new(&config.url, &config.secret_file, ca_file, config.timeout)
    }

    /// Creates a client and checks that the file contains a secret.
    ///
    /// # Errors
    /// If a file is missing or invalid, or if an HTTPS client would trust no CA.
    pub fn new(
        url: &str,
        secret_file: &Path,
        ca_file: Option<&Path>,
        timeout: Duration,
    ) -> anyhow::Result<Self> {
        // This only makes a bad file fail early. Each request reads the secret again.
        read_secret(secret_file)?;
        let address = shown_address(url);
        let url: Uri = url.parse().with_context(|| format!("the URL {url}"))?;
        // Plain HTTP needs no CA certificates.
        let mut cas = RootCertStore::empty();
        if url.scheme_str() == Some("https") {
            cas = trusted_cas("webhooks", ca_file)?;
            ensure!(
                !cas.is_empty(),
                "the system has no CA certificates: install them, or set webhooks.ca_file"
            );
        }
        Ok(Self {
            client: HttpClient::new(cas),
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
        // Only a request that must be retried counts towards an outage. A rejection shows that the
        // backend answers. The other methods record nothing, so a failed test is no outage.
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
        // Whole milliseconds, because the text of a timeout shows the limit.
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

    /// The address and the cause, while the requests of [`Self::post`] have been failing for some
    /// seconds. It ends when the event that has failed last is done.
    pub fn outage(&self) -> Option<String> {
        let outage = self.failures.lock().outage(Instant::now())?;
        Some(format!("the webhook {} {outage}", self.address))
    }

    /// Sends a request with a time limit, and records how it has ended.
    /// Returns the response for the code, and its description for people.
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
            .header("webhook-id", id)
            .header("webhook-timestamp", at_s)
            .header("webhook-signature", sign(&secret, id, at_s, body));
        self.client.send(request, body.clone()).await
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

/// Reads the signing key. While the file is unusable, the last usable key stays.
fn read_secret(file: &Path) -> anyhow::Result<hmac::Key> {
    let text = reload::read("the webhook secret", file, |text| {
        parse_secret(text).map(drop)
    });
    text.and_then(|text| parse_secret(&text))
        .map_err(anyhow::Error::msg)
}

/// Parses the signing key: base64 after `whsec_`, or else the text itself.
fn parse_secret(text: &[u8]) -> Result<hmac::Key, String> {
    let text = str::from_utf8(text).map_err(|_| "it is not text")?.trim();
    let bytes = match text.strip_prefix(SECRET_PREFIX) {
        Some(encoded) => STANDARD
            .decode(encoded)
            .map_err(|_| format!("it is not base64 after {SECRET_PREFIX}"))?,
        None => text.as_bytes().to_vec(),
    };
    if bytes.len() < SECRET_BYTES_MIN {
        let length = bytes.len();
        return Err(format!(
            "it has {length} bytes; the minimum is {SECRET_BYTES_MIN}"
        ));
    }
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
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;
    use std::sync::Arc;

    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
    use rustls::pki_types::PrivateKeyDer;
    use rustls::{ServerConfig, ServerConnection, StreamOwned};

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

    /// Otherwise a review fails when the backend closes the connection at the same time.
    #[tokio::test]
    async fn node_closes_an_idle_connection_itself() -> anyhow::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let url = format!("http://{}", listener.local_addr()?);
        let limit = Duration::from_secs(30);
        let closed = tokio::task::spawn_blocking(move || {
            let (mut connection, _) = listener.accept()?;
            connection.set_read_timeout(Some(limit))?;
            connection.read_exact(&mut [0])?;
            connection.write_all(b"HTTP/1.1 204 No Content\r\n\r\n")?;
            connection.read_to_end(&mut Vec::new())
        });
        let client = WebhookClient::new(&url, Path::new("Cargo.toml"), None, limit)?;
        client.request("id", &Bytes::new()).await?;
        closed.await??;
        Ok(())
    }

    #[tokio::test]
    async fn events_without_json_form_are_rejected() {
        // Any file with enough bytes can be the secret.
        let secret = Path::new("Cargo.toml");
        let client = WebhookClient::new("http://127.0.0.1:1", secret, None, Duration::from_secs(1));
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
        let client =
            WebhookClient::new(url, Path::new("Cargo.toml"), None, limit).expect("a client");
        let result = client.post_once(events::test(), Instant::now() + limit);
        let result = result.await;
        assert_eq!(result.outcome(), Outcome::ConnectionRefused, "{result:?}");
        assert_eq!(result.address, "http://127.0.0.1:1/events");
    }

    /// Starts a backend with TLS that accepts all events. Returns its port, and its private CA in PEM.
    fn tls_backend() -> anyhow::Result<(u16, String)> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
            .distinguished_name
            .push(rcgen::DnType::CommonName, "private CA");
        let ca = CertifiedIssuer::self_signed(
            params,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
        )?;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let certificate = CertificateParams::new(["127.0.0.1".to_owned()])?.signed_by(&key, &ca)?;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let tls = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(
                vec![certificate.der().clone()],
                PrivateKeyDer::Pkcs8(key.serialize_der().into()),
            )?;
        let tls = Arc::new(tls);
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let port = listener.local_addr()?.port();
        let answer = move |socket| -> anyhow::Result<()> {
            let mut stream = StreamOwned::new(ServerConnection::new(tls.clone())?, socket);
            stream.read_exact(&mut [0])?;
            stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n")?;
            stream.flush()?;
            // A socket that is closed with unread bytes resets the connection.
            stream.read_to_end(&mut Vec::new())?;
            Ok(())
        };
        std::thread::spawn(move || {
            for socket in listener.incoming().map_while(Result::ok) {
                let _ = answer(socket);
            }
        });
        Ok((port, ca.pem()))
    }

    #[tokio::test]
    async fn private_ca_is_trusted_only_when_ca_file_has_it() -> anyhow::Result<()> {
        let (port, ca) = tls_backend()?;
        let (other_port, _) = tls_backend()?;
        let file = tempfile::NamedTempFile::new()?;
        let client = |port: u16| {
            let section = format!(
                "url = 'https://127.0.0.1:{port}'\nsecret_file = 'Cargo.toml'\nca_file = '{}'",
                file.path().display()
            );
            WebhookClient::for_events(&toml::from_str(&section)?)
        };
        let error = client(port).err().context("an empty file is accepted")?;
        assert!(error.to_string().contains("webhooks.ca_file"), "{error}");
        std::fs::write(file.path(), ca)?;
        for (port, outcome) in [(port, Outcome::Accepted), (other_port, Outcome::TlsFailed)] {
            let deadline = Instant::now() + Duration::from_secs(60);
            let result = client(port)?.post_once(events::test(), deadline).await;
            assert_eq!(result.outcome(), outcome, "{result:?}");
        }
        Ok(())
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
