//! `spec.webhooks` of an `ImCluster`: the events and review requests that the nodes post to the
//! application backend. The doc comments become the schema.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::schema::DURATION_PATTERN;
use super::security::SecretKey;
use crate::duration::Duration;

/// Posts events to your backend, for example new messages. A change restarts the nodes one by one.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Webhooks {
    /// URL that receives the events.
    #[schemars(regex(pattern = r"^https?://[^\s]+$"), length(max = 2048))]
    pub url: String,
    /// Secret that signs the requests, as in the Standard Webhooks specification: whsec_ and
    /// base64, or any 16 characters or more. The nodes use a changed secret without a restart.
    pub secret: SecretKey,
    /// Certificates of private CAs (PEM) that the nodes trust for events and reviews, besides the
    /// public ones. The nodes read them when they start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<SecretKey>,
    /// Events to send. MessageCreated: each entry of a conversation. MessageMissed: messages that
    /// no device of a user has received. MessageRead: read positions. PresenceChanged: devices that
    /// connect and disconnect. MessageAnnotated: reactions and pins. The last three are sent
    /// at most once. NotificationCreated: notifications that your backend passes to a provider; it
    /// needs spec.push. ReportCreated: new reports in the moderators' queue.
    #[serde(default = "usual")]
    // One item for each `WebhookEvent`, so a new event must raise the limit.
    #[schemars(length(max = 7))]
    pub events: Vec<WebhookEvent>,
    /// Timeout of a request. If unset: the node's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = DURATION_PATTERN), length(max = 24))]
    pub timeout: Option<Duration>,
    /// Review of users' messages before they are accepted. If unset, there is no review.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub review: Option<Review>,
}

/// Asks your backend whether to accept a message. The sender waits for the answer.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Review {
    /// URL that receives the review requests, signed with the same secret.
    #[schemars(regex(pattern = r"^https?://[^\s]+$"), length(max = 2048))]
    pub url: String,
    /// Timeout of a review. If unset: the node's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = DURATION_PATTERN), length(max = 24))]
    pub timeout: Option<Duration>,
    /// What happens to a message if the review fails. If unset, it is accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure_policy: Option<FailurePolicy>,
    /// Texts to review. Message: sent, scheduled and edited messages. Profile and Conversation:
    /// names, avatars, attributes, statuses and announcements. ContactRequest, JoinRequest and
    /// SupportRating: their texts. Reaction: reactions. If unset: Message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 8))]
    pub kinds: Option<Vec<ReviewKind>>,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReviewKind {
    Message,
    Profile,
    Conversation,
    ContactRequest,
    JoinRequest,
    Reaction,
    SupportRating,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailurePolicy {
    Accept,
    Reject,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum WebhookEvent {
    MessageCreated,
    MessageMissed,
    MessageRead,
    PresenceChanged,
    MessageAnnotated,
    NotificationCreated,
    ReportCreated,
}

/// The default of `events`.
fn usual() -> Vec<WebhookEvent> {
    vec![WebhookEvent::MessageCreated, WebhookEvent::MessageMissed]
}
