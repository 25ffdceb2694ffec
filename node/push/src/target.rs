//! The validation of push targets, and their upstreams.
//!
//! A *push target* is where the notifications of one device go: an address at a provider, and
//! usually the device's keys for their encryption. `SetPushTarget` stores only what [`parse`]
//! returns.

use std::fmt;

use aws_lc_rs::agreement::{ECDH_P256, ParsedPublicKey, UnparsedPublicKey};
use bytes::Bytes;
use carillon_config::push::AllowedHosts;
use carillon_core::notifications::push::{Address, Destination, TargetKeys, Token};
use carillon_core::text::Text;
use carillon_proto::v1::{self, set_push_target_request::Transport};

use crate::address;

/// Length of an uncompressed P-256 point, and its first byte.
const PUBLIC_KEY_BYTES: usize = 65;
const UNCOMPRESSED: u8 = 4;
/// RFC 8291, the encryption of Web Push, fixes the form of both keys.
const AUTH_SECRET_BYTES: usize = 16;
/// Apple promises no length of its tokens, so this is only a generous bound.
const APNS_TOKEN_DIGITS_MAX: usize = 400;

/// What fails or slows down as a whole. Each has its own connections, limit and back-off.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Upstream {
    /// One environment of APNs for one app.
    Apns {
        /// The app.
        app_id: String,
        /// Whether it is the sandbox.
        sandbox: bool,
    },
    /// FCM for the app with this id.
    Fcm(String),
    /// The host of Web Push with this origin.
    WebPush(String),
    /// The application backend.
    Webhook,
}

/// Why a request has no usable target.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TargetError {
    /// A field is invalid: the reason `INVALID_PUSH_TARGET`.
    #[error("{field} {problem}")]
    Invalid {
        /// The field of the request.
        field: &'static str,
        /// What is wrong with it.
        problem: &'static str,
    },
    /// The cluster has no key for the transport and the app: the reason `PUSH_NOT_CONFIGURED`.
    #[error("{0}")]
    NotConfigured(String),
}

fn invalid(field: &'static str, problem: &'static str) -> TargetError {
    TargetError::Invalid { field, problem }
}

impl fmt::Display for Upstream {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Apns { app_id, sandbox } => {
                let environment = if *sandbox { " (sandbox)" } else { "" };
                write!(formatter, "APNs{environment} for {app_id}")
            }
            Self::Fcm(app_id) => write!(formatter, "FCM for {app_id}"),
            Self::WebPush(origin) => write!(formatter, "Web Push at {origin}"),
            Self::Webhook => formatter.write_str("the application backend"),
        }
    }
}

impl Upstream {
    /// The upstream of a target's notifications.
    pub(crate) fn of(destination: &Destination) -> Self {
        let app_id = || destination.app_id.as_str().to_owned();
        match &destination.address {
            Address::Apns { is_sandbox, .. } => Self::Apns {
                app_id: app_id(),
                sandbox: *is_sandbox,
            },
            Address::FcmFid(_) | Address::FcmToken(_) => Self::Fcm(app_id()),
            Address::WebPush(url) => {
                // `parse` has validated the URL, so the empty origin is only a fallback.
                let uri = url.as_str().parse::<http::Uri>();
                Self::WebPush(uri.map(|uri| address::origin(&uri)).unwrap_or_default())
            }
            Address::Webhook(_) => Self::Webhook,
        }
    }
}

/// Validates all fields but `device_id`. Returns `None` if the request deletes the target.
pub fn parse(
    request: &v1::SetPushTargetRequest,
    allowed: &AllowedHosts,
) -> Result<Option<Destination>, TargetError> {
    let Some(transport) = &request.transport else {
        return Ok(None);
    };
    let has_control = request.app_id.contains(char::is_control);
    let app_id = Text::parse(request.app_id.clone()).ok();
    let Some(app_id) = app_id.filter(|_| !has_control) else {
        let problem = "must have at most 255 bytes, and no control character";
        return Err(invalid("app_id", problem));
    };
    let address = parse_address(transport, allowed)?;

    // The protocol of Web Push has only encrypted payloads. Elsewhere a device may opt out.
    let keys = if !request.unencrypted {
        Some(parse_keys(request)?)
    } else if matches!(address, Address::WebPush(_)) {
        return Err(invalid("unencrypted", "must be false for Web Push"));
    } else if !request.public_key.is_empty() || !request.auth_secret.is_empty() {
        return Err(invalid(
            "unencrypted",
            "takes no keys; omit public_key and auth_secret",
        ));
    } else {
        None
    };
    Ok(Some(Destination {
        app_id,
        address,
        keys,
    }))
}

fn parse_keys(request: &v1::SetPushTargetRequest) -> Result<TargetKeys, TargetError> {
    let key: &[u8] = &request.public_key;
    let is_point = key.len() == PUBLIC_KEY_BYTES
        && key[0] == UNCOMPRESSED
        && ParsedPublicKey::try_from(UnparsedPublicKey::new(&ECDH_P256, key)).is_ok();
    if !is_point {
        let problem = "must be an uncompressed P-256 point of 65 bytes";
        return Err(invalid("public_key", problem));
    }
    if request.auth_secret.len() != AUTH_SECRET_BYTES {
        return Err(invalid("auth_secret", "must have 16 bytes"));
    }
    Ok(TargetKeys {
        // Copies, so that the target does not keep the buffer of the request.
        public_key: Bytes::copy_from_slice(key),
        auth_secret: Bytes::copy_from_slice(&request.auth_secret),
    })
}

fn parse_address(transport: &Transport, allowed: &AllowedHosts) -> Result<Address, TargetError> {
    // `Token::parse` checks the upper limit that the message names.
    let checked = |field: &'static str, token: &str| {
        let token = Token::parse(token.to_owned()).ok();
        let token = token.filter(|token| !token.is_empty());
        token.ok_or_else(|| invalid(field, "must have 1 to 2048 bytes"))
    };
    match transport {
        Transport::Apns(v1::Apns { token, sandbox }) => {
            let is_valid = (2..=APNS_TOKEN_DIGITS_MAX).contains(&token.len())
                && token.bytes().all(|byte| byte.is_ascii_hexdigit());
            if !is_valid {
                let problem = "must have 2 to 400 hexadecimal digits";
                return Err(invalid("apns.token", problem));
            }
            Ok(Address::Apns {
                // One spelling, because the cluster compares tokens to give each only one owner.
                token: checked("apns.token", &token.to_ascii_lowercase())?,
                is_sandbox: *sandbox,
            })
        }
        Transport::Fcm(fcm) => match &fcm.address {
            Some(v1::fcm::Address::Fid(fid)) => checked("fcm.fid", fid).map(Address::FcmFid),
            Some(v1::fcm::Address::Token(token)) => {
                checked("fcm.token", token).map(Address::FcmToken)
            }
            None => Err(invalid("fcm", "must have a fid or a token")),
        },
        Transport::WebPushUrl(url) => match address::parse_url(url, allowed) {
            Ok(uri) => checked("web_push_url", &uri.to_string()).map(Address::WebPush),
            Err(problem) => Err(invalid("web_push_url", problem)),
        },
        Transport::WebhookToken(token) => checked("webhook_token", token).map(Address::Webhook),
    }
}
