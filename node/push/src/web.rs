//! Web Push (RFC 8030) with VAPID (RFC 8292). UnifiedPush is the same protocol.
//!
//! Posts one encrypted notification to the URL that a device has registered, and classifies the
//! answer. The caller has checked that URL, and limits and retries the attempts. VAPID proves the
//! sender with a JWT that the cluster's key signs. A subscription is bound to that key.

use std::sync::Arc;

use aws_lc_rs::signature::{EcdsaKeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use carillon_clock as clock;
use carillon_config::push::WebPushConfig;
use carillon_proto::v1::push_result::Outcome::{Rejected, Unavailable, Unregistered};
use http::{Request, Uri, header};
use serde_json::json;

use crate::address;
use crate::client::HttpClient;
use crate::keys::{JwtCache, KeyFile, parse_p256};
use crate::outcome::{Cause, Response, SendResult, usual_meaning};
use crate::payload::Payload;

const PROVIDER: &str = "the Web Push provider";
/// Lifetime of a JWT, in seconds. RFC 8292 allows 24 hours; half of it lets clocks differ.
const JWT_LIFETIME_S: i64 = 12 * 60 * 60;

/// The cluster's identity for all hosts of Web Push.
pub struct WebPush {
    subject: String,
    pub key: KeyFile<EcdsaKeyPair>,
}

impl WebPush {
    pub fn load(config: &WebPushConfig) -> Self {
        Self {
            subject: config.subject.clone(),
            key: KeyFile::load("the Web Push key".to_owned(), &config.key_file, parse_p256),
        }
    }

    /// The public key as an uncompressed point, unless the file was never readable.
    pub fn public_key(&self) -> Option<Bytes> {
        let key = self.key.current().ok()?;
        Some(Bytes::copy_from_slice(key.public_key().as_ref()))
    }

    /// Makes one attempt.
    /// `jwt` must be the cache of this URL's origin, because the JWT names that origin.
    pub async fn send(
        &self,
        (client, jwt): (&HttpClient, &JwtCache),
        key: &Arc<EcdsaKeyPair>,
        uri: Uri,
        payload: &Payload,
    ) -> SendResult {
        let now_s = clock::now().0 / 1_000;
        let jwt = jwt.get(key, now_s, || {
            let (origin, expires_at_s) = (address::origin(&uri), now_s + JWT_LIFETIME_S);
            let claims = json!({"aud": origin, "exp": expires_at_s, "sub": self.subject});
            (json!({"typ": "JWT", "alg": "ES256"}), claims)
        })?;
        let public_key = URL_SAFE_NO_PAD.encode(key.public_key());
        let request = Request::post(uri)
            .header(
                header::AUTHORIZATION,
                format!("vapid t={jwt}, k={public_key}"),
            )
            .header(header::CONTENT_ENCODING, "aes128gcm")
            .header(header::CONTENT_TYPE, "application/octet-stream")
            .header("ttl", payload.time_to_live_s())
            .header("urgency", if payload.is_quiet { "normal" } else { "high" })
            // The provider replaces an undelivered notification that has the same topic.
            .header("topic", &payload.collapse_id);
        classify(&client.send(PROVIDER, request, payload.encrypted()).await?)
    }
}

/// Turns a response into a result: the outcome, whose fault a failure is, and advice. `KeyOrTarget`
/// counts against the cluster's key only when several users get it.
fn classify(response: &Response) -> SendResult {
    let meaning = match response.status {
        200..300 => return Ok(response.status),
        404 | 410 => (
            Unregistered,
            Cause::Target,
            "the subscription has ended; the app must subscribe again",
        ),
        401 | 403 => (
            Rejected,
            Cause::KeyOrTarget,
            "the subscription is for another key, or the subject is invalid; restore the key in \
             [push.web] or let the app subscribe again, and check push.web.subject",
        ),
        // ntfy, a server of UnifiedPush, answers this about one device. So unlike other 5xx, it
        // must not count as an outage of the host.
        507 => (
            Unavailable,
            Cause::Target,
            "the device is not connected to its provider; the node retries for 24 hours",
        ),
        status => usual_meaning(status),
    };
    let reason = response.body["reason"].as_str().unwrap_or_default();
    Err(response.error(PROVIDER, reason, meaning))
}
