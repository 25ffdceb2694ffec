//! Firebase Cloud Messaging, with the access tokens of a service account.
//!
//! The node signs an *assertion* with the account's key, exchanges it for an OAuth access token,
//! and caches that. [`Fcm::send`] makes one attempt for one device; the caller limits and retries.
//! A *clear* shows nothing: it tells the app to remove an earlier notification. A `fid` is a
//! Firebase installation id.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use carillon_clock as clock;
use carillon_config::push::FcmConfig;
use carillon_proto::v1::push_result::Outcome::{Rejected, Unavailable, Unregistered};
use http::{Request, header};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::client::HttpClient;
use crate::keys::{KeyFile, jwt};
use crate::outcome::{Cause, Response, SendError, SendResult, usual_meaning};
use crate::payload::{Payload, alert};

const PROVIDER: &str = "FCM";
const OAUTH_PROVIDER: &str = "Google's OAuth server";
const SCOPE: &str = "https://www.googleapis.com/auth/firebase.messaging";
/// `urn:ietf:params:oauth:grant-type:jwt-bearer` in a form.
const GRANT_TYPE: &str = "urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Ajwt-bearer";
/// Lifetime of an assertion, and maximum lifetime of an access token, in seconds.
const LIFETIME_S: u16 = 3_600;
/// Time for which a failure to get an access token answers all attempts. Otherwise each waiting
/// notification would ask the OAuth server again, one after the other.
const FAILURE_TTL: Duration = Duration::from_secs(5);
/// Age from which an access token that FCM rejects is replaced. A younger one has not expired, so
/// its rejection is about the account, and a new one would not help.
const REPLACE_AFTER: Duration = Duration::from_secs(60);

/// The content of a service account's key file.
pub struct ServiceAccount {
    project_id: String,
    client_email: String,
    private_key_id: String,
    token_uri: String,
    key: RsaKeyPair,
}

impl ServiceAccount {
    /// The error has nothing of the content.
    fn parse(content: &[u8]) -> anyhow::Result<Self> {
        const ADVICE: &str = "download the JSON key of a service account from the Firebase console";
        let json: Option<Value> = serde_json::from_slice(content).ok();
        let json = json.with_context(|| format!("it is not JSON; {ADVICE}"))?;
        let field = |name: &str| {
            let value = json[name].as_str().map(str::to_owned);
            value.with_context(|| format!("it has no {name}; {ADVICE}"))
        };
        let der = PrivateKeyDer::from_pem_slice(field("private_key")?.as_bytes()).ok();
        let key = der.and_then(|der| RsaKeyPair::from_pkcs8(der.secret_der()).ok());
        Ok(Self {
            project_id: field("project_id")?,
            client_email: field("client_email")?,
            private_key_id: field("private_key_id")?,
            token_uri: field("token_uri")?,
            key: key.with_context(|| format!("its private_key is no RSA key; {ADVICE}"))?,
        })
    }

    /// Asks for an access token. Returns it with the time for which to use it.
    async fn request_token(&self, client: &HttpClient) -> Result<(String, Duration), SendError> {
        let now_s = clock::now().0 / 1_000;
        let jwt_header = json!({"alg": "RS256", "typ": "JWT", "kid": self.private_key_id});
        let claims = json!({
            "iss": self.client_email,
            "scope": SCOPE,
            "aud": self.token_uri,
            "iat": now_s,
            "exp": now_s + i64::from(LIFETIME_S),
        });
        let assertion = jwt(&jwt_header, &claims, |signed| {
            let (key, random) = (&self.key, SystemRandom::new());
            let mut signature = vec![0; key.public_modulus_len()];
            key.sign(&RSA_PKCS1_SHA256, &random, signed, &mut signature)?;
            Ok(signature)
        })?;
        let request = Request::post(self.token_uri.as_str())
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        let form = format!("grant_type={GRANT_TYPE}&assertion={assertion}");
        let response = client.send(OAUTH_PROVIDER, request, form.into()).await?;
        if response.is_success()
            && let Some(token) = response.body["access_token"].as_str()
        {
            let lifetime_s = response.body["expires_in"].as_u64().unwrap_or(u64::MAX);
            let lifetime = Duration::from_secs(lifetime_s.min(LIFETIME_S.into()));

            // The token is replaced early, so that it does not expire during a request.
            return Ok((token.to_owned(), lifetime * 3 / 4));
        }
        let meaning = match response.status {
            400 | 401 | 403 | 404 => (
                Rejected,
                Cause::Key,
                "the service account's key is wrong or revoked, or the cluster's time is wrong; \
                 check service_account_file in [push.apps.fcm], and the clocks of the nodes",
            ),
            // Any other answer counts as an outage, so the notification is retried.
            _ => usual_meaning(503),
        };
        let code = response.body["error"].as_str().unwrap_or_default();
        Err(response.error(OAUTH_PROVIDER, code, meaning))
    }
}

/// The last answer of the OAuth server.
struct Grant {
    /// A reloaded key file gives a new `Arc`, so comparing the pointers discards the old token.
    account: Arc<ServiceAccount>,
    token: Result<String, SendError>,
    received_at: Instant,
    ttl: Duration,
}

/// FCM for one app.
pub struct Fcm {
    url: String,
    pub key: KeyFile<ServiceAccount>,
    /// Locked during a refresh, so that there is one at a time.
    grant: Mutex<Option<Grant>>,
}

impl Fcm {
    pub fn load(app_id: &str, config: &FcmConfig) -> Self {
        let name = format!("the FCM service account of {app_id}");
        Self {
            url: config.url.trim_end_matches('/').to_owned(),
            key: KeyFile::load(name, &config.service_account_file, ServiceAccount::parse),
            grant: Mutex::default(),
        }
    }

    /// Returns the access token and its age.
    async fn access_token(
        &self,
        client: &HttpClient,
        account: &Arc<ServiceAccount>,
    ) -> Result<(String, Duration), SendError> {
        let mut grant = self.grant.lock().await;
        if let Some(grant) = &*grant
            && Arc::ptr_eq(&grant.account, account)
            && grant.received_at.elapsed() < grant.ttl
        {
            return Ok((grant.token.clone()?, grant.received_at.elapsed()));
        }
        let (token, ttl) = match account.request_token(client).await {
            Ok((token, ttl)) => (Ok(token), ttl),
            Err(error) => (Err(error), FAILURE_TTL),
        };
        *grant = Some(Grant {
            account: account.clone(),
            token: token.clone(),
            received_at: Instant::now(),
            ttl,
        });
        Ok((token?, Duration::ZERO))
    }

    /// Makes one attempt. `field` is the field of FCM's message for the address: `fid` or `token`.
    pub async fn send(
        &self,
        client: &HttpClient,
        account: &Arc<ServiceAccount>,
        (field, address): (&str, &str),
        payload: &Payload,
    ) -> SendResult {
        let (token, age) = self.access_token(client, account).await?;

        // Android lowers the priority of an app whose urgent messages show nothing.
        let priority = if payload.is_clear { "NORMAL" } else { "HIGH" };
        let (data_field, data) = payload.data();
        // No collapse key: FCM keeps only four for a device, and would drop other conversations.
        let mut message = json!({
            "data": {data_field: data},
            "android": {"priority": priority, "ttl": format!("{}s", payload.time_to_live_s())},
        });
        message[field] = address.into();

        // Without encryption, the system can show the notification without the app.
        if let Some(readable) = payload.readable() {
            if !payload.is_clear {
                message["notification"] = alert(readable);
                message["android"]["notification"] = json!({
                    "tag": payload.collapse_id,
                    "default_sound": !payload.is_quiet,
                    "notification_count": readable.badge.unwrap_or(0),
                });
            }
            // Apps on React Native and Flutter often reach iOS through FCM, too.
            let expiration = (clock::now().0 / 1_000 + payload.time_to_live_s()).to_string();
            message["apns"] = json!({
                "headers": {"apns-collapse-id": payload.collapse_id, "apns-expiration": expiration},
                "payload": {"aps": payload.aps()},
            });
        }

        let url = format!(
            "{}/v1/projects/{}/messages:send",
            self.url, account.project_id
        );
        let request = Request::post(url)
            .header(header::AUTHORIZATION, format!("Bearer {token}"))
            .header(header::CONTENT_TYPE, "application/json");
        let body = json!({"message": message}).to_string();
        let response = client.send(PROVIDER, request, body.into()).await?;
        let sent = classify(&response);

        // FCM may reject an access token before its announced expiry. Drop it, unless another attempt has
        // replaced it already.
        let is_token_rejected =
            matches!(&sent, Err(error) if error.status == 401 && error.cause == Cause::Key);
        if is_token_rejected && age >= REPLACE_AFTER {
            let mut grant = self.grant.lock().await;
            grant.take_if(|grant| grant.token.as_ref().is_ok_and(|known| *known == token));

            // `Cause::Target` makes this a retry that blames neither the key nor FCM as a whole.
            let advice = "the access token has expired; the node retries with a new one";
            return Err(response.error(PROVIDER, "", (Unavailable, Cause::Target, advice)));
        }
        sent
    }
}

/// Turns a response of FCM into a result: the outcome, whose fault a failure is, and advice.
fn classify(response: &Response) -> SendResult {
    if response.is_success() {
        return Ok(response.status);
    }

    // FCM's own error code is more exact than the general status of Google's APIs.
    let error = &response.body["error"];
    let mut details = error["details"].as_array().into_iter().flatten();
    let code = details.find_map(|detail| detail["errorCode"].as_str());
    let code = code.or(error["status"].as_str()).unwrap_or_default();

    let meaning = match (response.status, code) {
        (_, "UNREGISTERED") => (
            Unregistered,
            Cause::Target,
            "the app was removed, or its address has expired; the app must set a new target",
        ),
        (_, "SENDER_ID_MISMATCH") => (
            Rejected,
            Cause::KeyOrTarget,
            "the device belongs to another Firebase project; the app's google-services.json and \
             service_account_file in [push.apps.fcm] must be of the same project",
        ),
        (_, "THIRD_PARTY_AUTH_ERROR") => (
            Rejected,
            Cause::Target,
            "the address is not of an Android app; use APNs or Web Push for this device",
        ),
        // One device has a quota, too, and its user can exceed it.
        (429, "QUOTA_EXCEEDED") => (
            Unavailable,
            Cause::Target,
            "this device or the project gets too many notifications; the node retries for 24 hours",
        ),
        (400, _) => (
            Rejected,
            Cause::Target,
            "the fid or token is probably malformed; set it exactly as Firebase returns it",
        ),
        (401 | 403, _) => (
            Rejected,
            Cause::Key,
            "the service account may not send; enable the Firebase Cloud Messaging API, and give \
             the account the permission cloudmessaging.messages.create",
        ),
        (404, _) => (
            Rejected,
            Cause::KeyOrTarget,
            "FCM does not know the project; check service_account_file and url in [push.apps.fcm]",
        ),
        (status, _) => usual_meaning(status),
    };
    Err(response.error(PROVIDER, code, meaning))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_code_unregistered_deletes_a_target() {
        for (status, code, outcome, cause) in [
            (404, Some("UNREGISTERED"), Unregistered, Cause::Target),
            (404, None, Rejected, Cause::KeyOrTarget),
            (
                403,
                Some("SENDER_ID_MISMATCH"),
                Rejected,
                Cause::KeyOrTarget,
            ),
            (401, Some("THIRD_PARTY_AUTH_ERROR"), Rejected, Cause::Target),
            (401, None, Rejected, Cause::Key),
            (400, Some("INVALID_ARGUMENT"), Rejected, Cause::Target),
            (429, Some("QUOTA_EXCEEDED"), Unavailable, Cause::Target),
        ] {
            let response = Response {
                status,
                retry_after: None,
                body: json!({"error": {"status": "OTHER", "details": [{}, {"errorCode": code}]}}),
            };
            let error = classify(&response).expect_err("no success");
            assert_eq!((error.outcome, error.cause), (outcome, cause), "{error:?}");
            assert!(error.message.contains(code.unwrap_or("OTHER")), "{error:?}");
        }
    }
}
