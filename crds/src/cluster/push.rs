//! `spec.push` of an `ImCluster`: push notifications, and the keys for their providers. The doc
//! comments become the schema. A push target is the address at which one device gets notifications.
//!
//! The *providers* deliver them: APNs for Apple, FCM for Android, and each browser's Web Push
//! service.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::schema::DURATION_PATTERN;
use super::security::SecretKey;
use crate::duration::Duration;

/// The IDs of Apple's keys and teams.
const APPLE_ID_PATTERN: &str = "^[A-Z0-9]{10}$";
/// A host name, an address or a CIDR, without scheme and port.
const HOST_PATTERN: &str =
    "^([A-Za-z0-9._-]+|([0-9.]+|[0-9A-Fa-f:.]*:[0-9A-Fa-f]*:[0-9A-Fa-f:.]*)(/[0-9]{1,3})?)$";

/// Notifies devices whose app is closed. The nodes use changed keys in the Secrets without a
/// restart. A change of these fields restarts the nodes one by one.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Push {
    /// Web Push for browsers, and UnifiedPush. If unset, clients cannot use them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub web: Option<WebPush>,
    /// Apps that use APNs or FCM.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["id"]))]
    pub apps: Vec<PushApp>,
    /// How long a message must stay unread before it notifies, at most 1h. If unset: the node's
    /// default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = DURATION_PATTERN), length(max = 24))]
    pub delay: Option<Duration>,
    /// The delay while another device of the user is active, at most 1h. If unset: the node's
    /// default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = DURATION_PATTERN), length(max = 24))]
    pub delay_while_active: Option<Duration>,
    /// Maximum number of notifications that each node sends in a second. If unset: the node's
    /// default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub sends_per_second: Option<u32>,
    /// Host names and networks, such as ntfy.chat.svc or 10.1.0.0/16, that push targets may use
    /// although their addresses are private. A listed host may also use http://.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(regex(pattern = HOST_PATTERN), length(max = 253)))]
    pub allowed_private_hosts: Vec<String>,
    /// Certificates of private CAs (PEM) that the nodes trust for providers, besides the public ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<SecretKey>,
}

impl Push {
    /// Whether the operator provides the VAPID key, with which the nodes sign Web Push requests.
    pub fn generates_vapid_key(&self) -> bool {
        self.web.as_ref().is_some_and(|web| web.key.is_none())
    }
}

/// The identity of the cluster for Web Push (VAPID).
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct WebPush {
    /// Where providers can reach you: a mailto: or https:// URL at a public domain.
    #[schemars(
        regex(pattern = r"^(mailto:[^\s@]+@|https://)[^\s./:]+\.[^\s]+$"),
        length(max = 255)
    )]
    pub subject: String,
    /// Private key of the curve P-256 (PEM). If unset, the operator creates one in the Secret
    /// NAME-vapid, which stays as long as the volumes. After a change of the key, each browser must
    /// subscribe again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<SecretKey>,
}

/// An app with its keys.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[x_kube(
    validation = Rule::new("has(self.apns) || has(self.fcm)").message("spec.push.apps: an app needs apns, fcm, or both")
)]
#[serde(rename_all = "camelCase")]
pub struct PushApp {
    /// Bundle ID or package name, such as com.example.chat. Clients name it in their push targets.
    #[schemars(regex(pattern = r"^[A-Za-z0-9][A-Za-z0-9._-]*$"), length(max = 255))]
    pub id: String,
    /// Access to the Apple Push Notification service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub apns: Option<Apns>,
    /// Access to Firebase Cloud Messaging.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fcm: Option<Fcm>,
}

/// Access to the Apple Push Notification service.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Apns {
    /// The signing key from Apple: the content of its .p8 file.
    pub key: SecretKey,
    /// ID of that key: ten upper-case letters and digits.
    #[schemars(regex(pattern = APPLE_ID_PATTERN), length(max = 10))]
    pub key_id: String,
    /// ID of your team at Apple: ten upper-case letters and digits.
    #[schemars(regex(pattern = APPLE_ID_PATTERN), length(max = 10))]
    pub team_id: String,
}

/// Access to Firebase Cloud Messaging.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Fcm {
    /// The key of a service account of the Firebase project: the content of its JSON file.
    pub service_account: SecretKey,
}
