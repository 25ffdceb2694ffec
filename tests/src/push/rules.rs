//! What each provider demands of a request, and the form of its answers.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail, ensure};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey, VerificationAlgorithm,
};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{APP_ID, Answer, CLIENT_EMAIL, KEY_ID, PROJECT_ID, Provider, Received, State, TEAM_ID};

/// The limit of all providers.
const PAYLOAD_BYTES_MAX: usize = 4_096;
const HOUR_S: i64 = 3_600;
/// Allowed difference between the clocks of a sender and a provider.
const SKEW_S: i64 = 300;

/// The JWTs with a right signature, each with its key. To verify each request would take the CPU
/// time of the nodes in a benchmark.
static VERIFIED: Mutex<BTreeSet<(String, Vec<u8>)>> = Mutex::new(BTreeSet::new());

type Request = http::Request<Bytes>;

/// A response.
pub(super) struct Reply {
    pub status: u16,
    pub body: String,
}

/// The result of checking a well-formed request.
enum Checked {
    /// It is for the device with this token, and has this payload.
    Notification(String, Bytes),
    /// It gets this reply, whatever the test has chosen.
    Replied(Reply),
}

fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    i64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
}

/// Checks and records a request. Returns the test's answer for it, and the reply.
pub(super) fn handle(state: &mut State, provider: Provider, request: &Request) -> (Answer, Reply) {
    let checked = match provider {
        _ if request.method() != Method::POST => Err(anyhow::anyhow!("the method is not POST")),
        Provider::Apns | Provider::ApnsSandbox => apns(state, request),
        Provider::Fcm if request.uri().path() == "/token" => oauth(state, request),
        Provider::Fcm => fcm(state, request),
        Provider::WebPush | Provider::OtherWebPush => web_push(state, provider, request),
    };
    let (token, payload) = match checked {
        Ok(Checked::Notification(token, payload)) => (token, payload),
        Ok(Checked::Replied(reply)) => return (Answer::Accept, reply),
        Err(violation) => {
            state
                .violations
                .push(format!("{provider:?}: {violation:#}"));
            return (Answer::Accept, error(provider, 400, "BadRequest"));
        }
    };
    let device = state.devices.get_mut(&token);
    let Some(device) = device.filter(|device| device.provider == provider) else {
        let reply = match provider {
            Provider::Apns | Provider::ApnsSandbox => error(provider, 400, "BadDeviceToken"),
            Provider::Fcm => error(provider, 400, "INVALID_ARGUMENT"),
            Provider::WebPush | Provider::OtherWebPush => error(provider, 404, ""),
        };
        return (Answer::Accept, reply);
    };
    let answer = match state.answers.get(&provider) {
        None | Some(Answer::Accept) => device.answer,
        Some(answer) => *answer,
    };
    let is_accepted = matches!(answer, Answer::Accept | Answer::Delay(_));
    state.accepted += usize::from(is_accepted);
    device.received.push(Received {
        at: Instant::now(),
        is_accepted,
        headers: request.headers().clone(),
        body: request.body().clone(),
        payload,
    });
    let reply = match answer {
        Answer::Accept | Answer::Delay(_) | Answer::Hang => success(provider),
        Answer::Error(status, code) => error(provider, status, code),
        Answer::RetryAfter(status, _) => error(provider, status, ""),
        Answer::Unregistered => unregistered(provider, now_ms()),
        Answer::UnregisteredAt(at_ms) => unregistered(provider, at_ms),
    };
    (answer, reply)
}

fn reply(status: u16, body: &Value) -> Reply {
    let body = body.to_string();
    Reply { status, body }
}

fn success(provider: Provider) -> Reply {
    let body = String::new();
    match provider {
        Provider::Apns | Provider::ApnsSandbox => Reply { status: 200, body },
        Provider::Fcm => reply(
            200,
            &json!({"name": format!("projects/{PROJECT_ID}/messages/1")}),
        ),
        Provider::WebPush | Provider::OtherWebPush => Reply { status: 201, body },
    }
}

fn error(provider: Provider, status: u16, code: &str) -> Reply {
    if provider != Provider::Fcm {
        return reply(status, &json!({"reason": code}));
    }
    let kind = "type.googleapis.com/google.firebase.fcm.v1.FcmError";
    let details = json!([{"@type": kind, "errorCode": code}]);
    reply(
        status,
        &json!({"error": {"code": status, "details": details}}),
    )
}

fn unregistered(provider: Provider, at_ms: i64) -> Reply {
    match provider {
        Provider::Fcm => error(provider, 404, "UNREGISTERED"),
        _ => reply(410, &json!({"reason": "Unregistered", "timestamp": at_ms})),
    }
}

/// Returns a header, or an empty text.
fn header<'a>(request: &'a Request, name: &str) -> &'a str {
    let value = request.headers().get(name);
    value.and_then(|value| value.to_str().ok()).unwrap_or("")
}

/// A JWT whose signature may be wrong.
struct Jwt {
    header: Value,
    claims: Value,
    is_signed: bool,
}

impl Jwt {
    fn parse(text: &str, algorithm: &str, key: &[u8]) -> Result<Self> {
        let (signed, signature) = text.rsplit_once('.').context("the JWT has no signature")?;
        let (header, claims) = signed.split_once('.').context("the JWT has no claims")?;
        let header: Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(header)?)?;
        ensure!(header["alg"] == algorithm, "the JWT's header is {header}");
        let verification: &'static dyn VerificationAlgorithm = match algorithm {
            "ES256" => &ECDSA_P256_SHA256_FIXED,
            _ => &RSA_PKCS1_2048_8192_SHA256,
        };
        let signature = URL_SAFE_NO_PAD.decode(signature)?;
        let pair = (text.to_owned(), key.to_vec());
        let key = UnparsedPublicKey::new(verification, key);
        let mut verified = VERIFIED.lock().unwrap_or_else(PoisonError::into_inner);
        let is_signed =
            verified.contains(&pair) || key.verify(signed.as_bytes(), &signature).is_ok();
        if is_signed {
            verified.insert(pair);
        }
        Ok(Self {
            header,
            claims: serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims)?)?,
            is_signed,
        })
    }

    /// Returns the seconds from now until the time in a claim.
    fn seconds_until(&self, claim: &str) -> Result<i64> {
        let at_s = self.claims[claim].as_i64();
        Ok(at_s.with_context(|| format!("the JWT has no {claim}"))? - now_ms() / 1_000)
    }
}

/// Decodes the payload in a JSON body, if there is one.
fn payload(value: &Value) -> Result<Bytes> {
    Ok(STANDARD.decode(value.as_str().unwrap_or_default())?.into())
}

fn apns(state: &State, request: &Request) -> Result<Checked> {
    let rejected = |status, reason| Ok(Checked::Replied(error(Provider::Apns, status, reason)));
    let token = request.uri().path().strip_prefix("/3/device/");
    let token = token.context("the path is wrong")?;
    let jwt = header(request, "authorization").strip_prefix("bearer ");
    let jwt = jwt.context("the request has no bearer")?;
    let jwt = Jwt::parse(jwt, "ES256", state.apns_key.public_key_raw())?;
    if !jwt.is_signed || jwt.header["kid"] != KEY_ID || jwt.claims["iss"] != TEAM_ID {
        return rejected(403, "InvalidProviderToken");
    }
    if !(-HOUR_S..SKEW_S).contains(&jwt.seconds_until("iat")?) {
        return rejected(403, "ExpiredProviderToken");
    }
    if header(request, "apns-topic") != APP_ID {
        return rejected(400, "TopicDisallowed");
    }
    let bytes = request.body().len();
    ensure!(bytes <= PAYLOAD_BYTES_MAX, "the body has {bytes} bytes");
    ensure!(
        header(request, "apns-collapse-id").len() <= 64,
        "apns-collapse-id is too long"
    );
    let expiration = header(request, "apns-expiration");
    ensure!(
        expiration.is_empty() || expiration.parse::<u32>().is_ok(),
        "apns-expiration is {expiration}"
    );
    let body: Value = serde_json::from_slice(request.body())?;
    let aps = &body["aps"];
    match (
        header(request, "apns-push-type"),
        header(request, "apns-priority"),
    ) {
        ("alert", "" | "5" | "10") => {
            let shows = !aps["alert"].is_null() || aps["badge"].is_u64();
            ensure!(shows, "the alert is missing: {aps}");
            let can_decrypt = body["carillon"].is_null() || aps["mutable-content"] == 1;
            ensure!(can_decrypt, "the app cannot change the alert: {aps}");
        }
        ("background", "5") => {
            ensure!(
                *aps == json!({"content-available": 1}),
                "a background push has {aps}"
            );
        }
        other => bail!("the push type and the priority are {other:?}"),
    }
    Ok(Checked::Notification(
        token.to_owned(),
        payload(&body["carillon"])?,
    ))
}

fn access_token(state: &State) -> String {
    format!("access-{}", state.fcm_key_id)
}

fn oauth(state: &State, request: &Request) -> Result<Checked> {
    let content_type = header(request, "content-type");
    ensure!(
        content_type == "application/x-www-form-urlencoded",
        "the body is {content_type}"
    );
    let form = std::str::from_utf8(request.body())?.replace("%3A", ":");
    let field = |name: &str| {
        let mut fields = form.split('&').filter_map(|field| field.split_once('='));
        let found = fields
            .find(|(key, _)| *key == name)
            .map(|(_, value)| value.to_owned());
        found.with_context(|| format!("the form has no {name}"))
    };
    ensure!(field("grant_type")? == "urn:ietf:params:oauth:grant-type:jwt-bearer");
    let jwt = Jwt::parse(&field("assertion")?, "RS256", &state.fcm_public_key)?;
    let audience = format!("{}/token", state.urls[&Provider::Fcm]);
    ensure!(jwt.claims["aud"] == audience.as_str());
    ensure!(jwt.claims["scope"] == "https://www.googleapis.com/auth/firebase.messaging");
    let is_valid = jwt.is_signed
        && jwt.header["kid"] == state.fcm_key_id.to_string().as_str()
        && jwt.claims["iss"] == CLIENT_EMAIL
        && jwt.seconds_until("iat")? < SKEW_S
        && (0..HOUR_S + SKEW_S).contains(&jwt.seconds_until("exp")?);
    Ok(Checked::Replied(if is_valid {
        let token = access_token(state);
        reply(
            200,
            &json!({"access_token": token, "expires_in": 3_599, "token_type": "Bearer"}),
        )
    } else {
        reply(400, &json!({"error": "invalid_grant"}))
    }))
}

fn fcm(state: &State, request: &Request) -> Result<Checked> {
    let path = request.uri().path();
    ensure!(
        path == format!("/v1/projects/{PROJECT_ID}/messages:send"),
        "the path is {path}"
    );
    if header(request, "authorization") != format!("Bearer {}", access_token(state)) {
        let body = json!({"error": {"code": 401, "status": "UNAUTHENTICATED"}});
        return Ok(Checked::Replied(reply(401, &body)));
    }
    ensure!(header(request, "content-type").starts_with("application/json"));
    let body: Value = serde_json::from_slice(request.body())?;
    let message = &body["message"];
    let token = match (message["fid"].as_str(), message["token"].as_str()) {
        (Some(token), None) | (None, Some(token)) => token,
        _ => bail!("the message needs either a fid or a token"),
    };
    let bytes = message["data"].to_string().len();
    ensure!(bytes <= PAYLOAD_BYTES_MAX, "the data has {bytes} bytes");
    let android = &message["android"];
    let has_collapse_key = !android["collapseKey"].is_null() || !android["collapse_key"].is_null();
    ensure!(!has_collapse_key, "FCM keeps only four collapse keys");
    ensure!(
        matches!(android["priority"].as_str(), Some("NORMAL" | "HIGH")),
        "{android}"
    );
    Ok(Checked::Notification(
        token.to_owned(),
        payload(&message["data"]["carillon"])?,
    ))
}

fn web_push(state: &State, provider: Provider, request: &Request) -> Result<Checked> {
    let token = request.uri().path().strip_prefix("/push/");
    let token = token.context("the path is wrong")?;
    let vapid = header(request, "authorization").strip_prefix("vapid t=");
    let vapid = vapid.and_then(|vapid| vapid.split_once(", k="));
    let (jwt, key) = vapid.context("the request has no VAPID")?;
    let key = URL_SAFE_NO_PAD.decode(key)?;
    let jwt = Jwt::parse(jwt, "ES256", &key)?;
    ensure!(jwt.is_signed, "the JWT is not signed with the key k");
    ensure!(jwt.claims["aud"] == state.urls[&provider].as_str());
    let subject = jwt.claims["sub"].as_str().unwrap_or_default();
    ensure!(subject.starts_with("mailto:") || subject.starts_with("https://"));
    if key != state.web_public_key || !(0..=24 * HOUR_S).contains(&jwt.seconds_until("exp")?) {
        return Ok(Checked::Replied(error(provider, 403, "BadJwtToken")));
    }
    ensure!(header(request, "content-encoding") == "aes128gcm");
    header(request, "ttl")
        .parse::<u32>()
        .context("TTL is no number")?;
    let urgency = header(request, "urgency");
    ensure!(
        matches!(urgency, "" | "very-low" | "low" | "normal" | "high"),
        "Urgency is {urgency}"
    );
    let topic = header(request, "topic");
    ensure!(
        topic.len() <= 32 && URL_SAFE_NO_PAD.decode(topic).is_ok(),
        "Topic is {topic}"
    );
    let bytes = request.body().len();
    ensure!(bytes <= PAYLOAD_BYTES_MAX, "the body has {bytes} bytes");
    Ok(Checked::Notification(
        token.to_owned(),
        request.body().clone(),
    ))
}
