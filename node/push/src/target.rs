//! Push targets and their validation.

use std::fmt;

use aws_lc_rs::agreement::{ECDH_P256, ParsedPublicKey, UnparsedPublicKey};
use bytes::Bytes;
use carillon_config::push::{APP_ID_BYTES_MAX, AllowedHosts};
use carillon_proto::v1::{self, set_push_target_request::Transport};

use crate::address;

/// Length of an uncompressed P-256 point, and its first byte.
const PUBLIC_KEY_BYTES: usize = 65;
const UNCOMPRESSED: u8 = 4;
const AUTH_SECRET_BYTES: usize = 16;
const APNS_TOKEN_DIGITS_MAX: usize = 400;
/// Maximum length of the other tokens, in bytes.
const TOKEN_BYTES_MAX: usize = 2_048;

/// Where the notifications of one device go.
#[derive(Clone, PartialEq, Eq)]
pub struct Target {
    /// The device.
    pub device_id: String,
    /// The app in the configuration. Web Push and the webhook need none.
    pub app_id: String,
    /// The transport, and the device's address there.
    pub address: Address,
    /// The device's key for RFC 8291.
    pub public_key: Bytes,
    /// The device's secret for RFC 8291.
    pub auth_secret: Bytes,
    /// When the device last set the target, in milliseconds since the Unix epoch.
    pub registered_at_ms: i64,
}

/// A transport, and the address of a device there.
#[derive(Clone, PartialEq, Eq)]
pub enum Address {
    /// APNs.
    Apns {
        /// The device token: hexadecimal digits in lower case.
        token: String,
        /// Whether the token is from a development build.
        sandbox: bool,
    },
    /// FCM, with a Firebase installation id.
    FcmFid(String),
    /// FCM, with a registration token.
    FcmToken(String),
    /// The URL of Web Push or UnifiedPush.
    WebPush(String),
    /// A token for the application backend.
    Webhook(String),
}

/// What fails or slows down as a whole. Each has its own connections, limit and back-off.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Destination {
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

impl Target {
    /// Validates all fields but `device_id`. Returns `None` if the request deletes the target.
    pub(crate) fn parse(
        request: &v1::SetPushTargetRequest,
        allowed: &AllowedHosts,
        now_ms: i64,
    ) -> Result<Option<Self>, TargetError> {
        let Some(transport) = &request.transport else {
            return Ok(None);
        };
        let app_id = &request.app_id;
        if app_id.len() > APP_ID_BYTES_MAX || app_id.contains(char::is_control) {
            let problem = "must have at most 255 bytes, and no control character";
            return Err(invalid("app_id", problem));
        }
        let address = Address::parse(transport, allowed)?;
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
        Ok(Some(Self {
            device_id: request.device_id.clone(),
            app_id: app_id.clone(),
            address,
            // Copies, so that the target does not keep the buffer of the request.
            public_key: Bytes::copy_from_slice(key),
            auth_secret: Bytes::copy_from_slice(&request.auth_secret),
            registered_at_ms: now_ms,
        }))
    }

    /// The transport of the target.
    pub fn transport(&self) -> v1::PushTransport {
        match self.address {
            Address::Apns { .. } => v1::PushTransport::Apns,
            Address::FcmFid(_) | Address::FcmToken(_) => v1::PushTransport::Fcm,
            Address::WebPush(_) => v1::PushTransport::WebPush,
            Address::Webhook(_) => v1::PushTransport::Webhook,
        }
    }

    /// Whether the target may get notifications of the kind `CLEAR`. Safari revokes a subscription
    /// after pushes that show nothing.
    pub fn accepts_clear(&self) -> bool {
        !matches!(self.address, Address::WebPush(_))
    }

    /// The destination of the target's notifications.
    pub fn destination(&self) -> Destination {
        match &self.address {
            Address::Apns { sandbox, .. } => Destination::Apns {
                app_id: self.app_id.clone(),
                sandbox: *sandbox,
            },
            Address::FcmFid(_) | Address::FcmToken(_) => Destination::Fcm(self.app_id.clone()),
            Address::WebPush(url) => {
                let origin = url.parse::<http::Uri>().map(|uri| address::origin(&uri));
                Destination::WebPush(origin.unwrap_or_default())
            }
            Address::Webhook(_) => Destination::Webhook,
        }
    }
}

/// Leaves out the address and the keys.
impl fmt::Debug for Target {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = formatter.debug_struct("Target");
        fields.field("device_id", &self.device_id);
        fields.field("transport", &self.transport());
        fields.finish_non_exhaustive()
    }
}

impl Address {
    fn parse(transport: &Transport, allowed: &AllowedHosts) -> Result<Self, TargetError> {
        let checked = |field: &'static str, token: &str| {
            if (1..=TOKEN_BYTES_MAX).contains(&token.len()) {
                Ok(token.to_owned())
            } else {
                Err(invalid(field, "must have 1 to 2048 bytes"))
            }
        };
        match transport {
            Transport::Apns(v1::Apns { token, sandbox }) => {
                let is_valid = (2..=APNS_TOKEN_DIGITS_MAX).contains(&token.len())
                    && token.bytes().all(|byte| byte.is_ascii_hexdigit());
                if !is_valid {
                    let problem = "must have 2 to 400 hexadecimal digits";
                    return Err(invalid("apns.token", problem));
                }
                Ok(Self::Apns {
                    // One spelling, since a token has one owner.
                    token: token.to_ascii_lowercase(),
                    sandbox: *sandbox,
                })
            }
            Transport::Fcm(fcm) => match &fcm.address {
                Some(v1::fcm::Address::Fid(fid)) => checked("fcm.fid", fid).map(Self::FcmFid),
                Some(v1::fcm::Address::Token(token)) => {
                    checked("fcm.token", token).map(Self::FcmToken)
                }
                None => Err(invalid("fcm", "must have a fid or a token")),
            },
            Transport::WebPushUrl(url) => match address::parse_url(url, allowed) {
                Ok(_) => Ok(Self::WebPush(url.clone())),
                Err(problem) => Err(invalid("web_push_url", problem)),
            },
            Transport::WebhookToken(token) => checked("webhook_token", token).map(Self::Webhook),
        }
    }
}
