//! Apple Push Notification service.
//!
//! Builds the request for one notification to one device, and classifies the answer. The caller
//! limits and retries the attempts. A *target* is the stored address and keys of a device. The
//! payload is *readable* if the target has no keys, and encrypted otherwise. A *clear* shows
//! nothing: it tells the app to remove an earlier notification.

use std::sync::Arc;

use aws_lc_rs::signature::EcdsaKeyPair;
use carillon_clock as clock;
use carillon_config::push::ApnsConfig;
use carillon_core::TimestampMs;
use carillon_core::records::PushTargetRecord;
use carillon_proto::v1::push_result::Outcome::{Rejected, Unavailable, Unregistered};
use http::{Request, header};
use serde_json::json;

use crate::client::HttpClient;
use crate::keys::{JwtCache, KeyFile, parse_p256};
use crate::outcome::{Cause, Response, SendResult, usual_meaning};
use crate::payload::{Payload, alert};

const PROVIDER: &str = "APNs";
/// The key of the alert that iOS shows unless the app decrypts the payload. If the app has no text
/// for a key, iOS shows the key.
const ALERT_KEY: &str = "New message";

/// APNs for one app.
pub struct Apns {
    config: ApnsConfig,
    pub key: KeyFile<EcdsaKeyPair>,
}

impl Apns {
    pub fn load(app_id: &str, config: &ApnsConfig) -> Self {
        let name = format!("the APNs key of {app_id}");
        Self {
            config: config.clone(),
            key: KeyFile::load(name, &config.key_file, parse_p256),
        }
    }

    /// Makes one attempt for a device token, which may be of the sandbox. That is Apple's separate
    /// service for development builds. `jwt` caches the token that `key` signs for the cluster.
    pub async fn send(
        &self,
        (client, jwt): (&HttpClient, &JwtCache),
        key: &Arc<EcdsaKeyPair>,
        target: &PushTargetRecord,
        (token, sandbox): (&str, bool),
        payload: &Payload,
    ) -> SendResult {
        let (config, now_s) = (&self.config, clock::now().0 / 1_000);
        let jwt = jwt.get(key, now_s, || {
            let header = json!({"alg": "ES256", "kid": config.key_id});
            (header, json!({"iss": config.team_id, "iat": now_s}))
        })?;

        // Priority 10 delivers at once, and 5 lets the device save power.
        let (mut push_type, mut priority, mut aps) = ("alert", "10", payload.aps());
        match (payload.readable(), payload.is_clear) {
            (Some(readable), false) => aps["alert"] = alert(readable),
            (None, false) => {
                // The payload is encrypted. `mutable-content` lets the app decrypt it and replace the alert.
                aps["alert"] = json!({"loc-key": ALERT_KEY});
                aps["mutable-content"] = 1.into();
            }
            // The system sets the badge itself, but not from a background push.
            (Some(readable), true) if readable.badge.is_some() => priority = "5",
            (_, true) => {
                (push_type, priority) = ("background", "5");
                aps["content-available"] = 1.into();
            }
        }

        let (data_field, data) = payload.data();
        let mut body = json!({"aps": aps});
        body[data_field] = match payload.readable() {
            // As a string, its escapes would double and pass the size limit.
            Some(_) => serde_json::from_str(&data).unwrap_or_default(),
            None => data.into(),
        };

        let url = if sandbox {
            &config.sandbox_url
        } else {
            &config.url
        };
        let request = Request::post(format!("{}/3/device/{token}", url.trim_end_matches('/')))
            .header(header::AUTHORIZATION, format!("bearer {jwt}"))
            .header("apns-topic", target.destination.app_id.as_str())
            .header("apns-push-type", push_type)
            .header("apns-priority", priority)
            .header("apns-expiration", now_s + payload.time_to_live_s())
            .header("apns-collapse-id", &payload.collapse_id);
        let response = client
            .send(PROVIDER, request, body.to_string().into())
            .await?;
        classify(&response, sandbox, target.registered_at.0)
    }
}

/// Turns a response of APNs into a result: the outcome, whose fault a failure is, and advice.
/// `registered_at_ms` is when the device set the target. `KeyOrTarget` means that a wrong key and
/// a wrong token get the same answer, so one such answer does not count against the key.
fn classify(response: &Response, sandbox: bool, registered_at_ms: i64) -> SendResult {
    if response.is_success() {
        return Ok(response.status);
    }

    let reason = response.body["reason"].as_str().unwrap_or_default();
    // With status 410, APNs says since when the token is invalid.
    let invalid_since_ms = response.body["timestamp"].as_i64();
    let meaning = match (response.status, reason) {
        // The device token.
        // `Unregistered` deletes the target, so it must not apply to one that was set later.
        (410, _) if invalid_since_ms.is_some_and(|since_ms| since_ms < registered_at_ms) => (
            Rejected,
            Cause::Target,
            "the token was invalid before the device set it again, so the target stays; if this \
             recurs, let the app ask for a new token",
        ),
        (410, _) => (
            Unregistered,
            Cause::Target,
            "the app was removed, or its token has expired; the app must set a new target",
        ),
        (_, "BadDeviceToken") if sandbox => (
            Rejected,
            Cause::KeyOrTarget,
            "the sandbox does not know the token; if it is from a production build (App Store, \
             TestFlight), set the target with sandbox = false",
        ),
        (_, "BadDeviceToken") => (
            Rejected,
            Cause::KeyOrTarget,
            "production does not know the token; if it is from a development build, set the \
             target with sandbox = true",
        ),
        (_, "DeviceTokenNotForTopic") => (
            Rejected,
            Cause::KeyOrTarget,
            "the token is from another app; app_id must be the app's bundle id",
        ),

        // The cluster's key.
        (_, "BadEnvironmentKeyInToken" | "BadEnvironmentKeyIdInToken") => (
            Rejected,
            Cause::KeyOrTarget,
            "the key is limited to the other environment; use a key for sandbox and production",
        ),
        (_, "TopicDisallowed" | "BadTopic") => (
            Rejected,
            Cause::Key,
            "the key may not send to this app; push.apps.id must be a bundle id of the key's team",
        ),
        (403, "ExpiredProviderToken") => (
            Rejected,
            Cause::Key,
            "the cluster's time differs from Apple's; check the clocks of the nodes",
        ),
        (403, _) => (
            Rejected,
            Cause::Key,
            "the key is wrong or revoked; check key_file, key_id and team_id in [push.apps.apns]",
        ),

        // Rate limits, and all other answers.
        // This one is about the cluster's JWT, so it counts against the whole upstream. Any other
        // 429 is about one device.
        (429, "TooManyProviderTokenUpdates") => usual_meaning(429),
        (429, _) => (
            Unavailable,
            Cause::Target,
            "this device gets too many notifications; the node retries for 24 hours",
        ),
        (status, _) => usual_meaning(status),
    };

    let mut error = response.error(PROVIDER, reason, meaning);
    error.unregistered_since = invalid_since_ms.map(TimestampMs);
    Err(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_have_their_outcome_and_remedy() {
        for (status, reason, timestamp, outcome, cause, says) in [
            (
                410,
                "Unregistered",
                6,
                Unregistered,
                Cause::Target,
                "new target",
            ),
            (
                410,
                "Unregistered",
                4,
                Rejected,
                Cause::Target,
                "target stays",
            ),
            (
                400,
                "BadDeviceToken",
                0,
                Rejected,
                Cause::KeyOrTarget,
                "sandbox = true",
            ),
            (
                403,
                "InvalidProviderToken",
                0,
                Rejected,
                Cause::Key,
                "key_id",
            ),
            (
                429,
                "TooManyRequests",
                0,
                Unavailable,
                Cause::Target,
                "retries",
            ),
            (503, "Shutdown", 0, Unavailable, Cause::Upstream, "retries"),
        ] {
            let response = Response {
                status,
                retry_after: None,
                body: json!({"reason": reason, "timestamp": timestamp}),
            };
            let error = classify(&response, false, 5).expect_err(reason);
            assert_eq!((error.outcome, error.cause), (outcome, cause), "{error:?}");
            assert!(
                error.message.contains(reason) && error.message.contains(says),
                "{error:?}"
            );
        }
    }
}
