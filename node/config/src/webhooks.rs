//! `[webhooks]`: events and reviews for the application backend.
//!
//! An **event** tells the backend what has happened, afterwards. A **review** asks it before a text
//! is stored, while the sender waits, so its timeout is shorter.
//!
//! `failure_policy` applies only during an outage, which a fixed probe message confirms. So a
//! sender cannot bypass the review with a message on which the backend fails.

use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;

/// Webhooks for the application backend. Use the same values on all nodes, or the backend misses
/// events.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WebhooksConfig {
    /// The URL for events, `https://…` or `http://…`.
    pub url: String,
    /// A file with the secret that signs the requests, as in the Standard Webhooks specification:
    /// `whsec_` and base64, or any 16 characters or more. The node reads it for each request.
    pub secret_file: PathBuf,
    /// A PEM file with CAs that the node trusts for events and reviews, beside those of the system.
    /// The node reads it when it starts. Default: none.
    pub ca_file: Option<PathBuf>,
    /// The kinds of events. Default: `message_created` and `message_missed`.
    #[serde(default = "WebhookEventKind::usual")]
    pub events: Vec<WebhookEventKind>,
    /// Timeout of a request. Default: 10s.
    #[serde(default = "default_webhook_timeout", with = "humantime_serde")]
    pub timeout: Duration,
    /// A review of messages before they are stored. Default: none.
    pub review: Option<ReviewConfig>,
}

/// The webhook that reviews messages and other texts of users before they are stored.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReviewConfig {
    /// The URL for review requests, `https://…` or `http://…`.
    pub url: String,
    /// Timeout of a request; the sender waits for it. Default: 2s.
    #[serde(default = "default_review_timeout", with = "humantime_serde")]
    pub timeout: Duration,
    /// Whether a message is accepted while the application backend is down. Default: `accept`.
    #[serde(default)]
    pub failure_policy: FailurePolicy,
    /// The kinds of texts to review. Default: `message`.
    #[serde(default = "ReviewKind::usual")]
    pub kinds: Vec<ReviewKind>,
}

/// A kind of text that other users see.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReviewKind {
    /// Sent, scheduled and edited messages.
    Message,
    /// The name, avatar, status and attributes of a user.
    Profile,
    /// The id, name, avatar, announcement and attributes of a group.
    Conversation,
    /// The message of a contact request.
    ContactRequest,
    /// The message of a join request.
    JoinRequest,
    /// Reactions.
    Reaction,
    /// The comment of a support rating.
    SupportRating,
}

impl ReviewKind {
    fn usual() -> Vec<Self> {
        vec![Self::Message]
    }
}

/// The decision about a message while the review webhook is down.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailurePolicy {
    /// The message is accepted.
    #[default]
    Accept,
    /// The message is rejected. The sender may retry.
    Reject,
}

/// A kind of webhook event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WebhookEventKind {
    /// Every entry of a conversation's timeline.
    MessageCreated,
    /// Messages that no device of a user has received.
    MessageMissed,
    /// Read positions.
    MessageRead,
    /// Devices that connect and disconnect.
    PresenceChanged,
    /// Reactions and pins.
    MessageAnnotated,
    /// Notifications for push targets with a `webhook_token`. Needs `[push]`.
    NotificationCreated,
    /// New reports in the moderators' queue.
    ReportCreated,
}

impl WebhookEventKind {
    fn usual() -> Vec<Self> {
        vec![Self::MessageCreated, Self::MessageMissed]
    }
}

fn default_review_timeout() -> Duration {
    Duration::from_secs(2)
}

fn default_webhook_timeout() -> Duration {
    Duration::from_secs(10)
}
