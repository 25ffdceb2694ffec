//! Push targets and notifications.
//!
//! An app registers a push target, and the cluster encrypts its notifications with a key of the
//! device. `decrypt_payload` needs only the chat's directory, so it works while the app has no open
//! chat.
//!
//! UniFFI generates the bindings for Kotlin, Swift and Python from this file. `uniffi::remote`
//! exports a type of the SDK, and must repeat its definition exactly. `twin!` maps variants to
//! those of the same name.

use carillon_proto::twin;
use carillon_sdk::proto::notification::Kind;
use carillon_sdk::{self as sdk, PushTarget, PushTransport, proto};

use crate::error::{ErrorInfo, Result};
use crate::model::long;

/// How notifications reach a device, and the kind of its address.
#[uniffi::remote(Enum)]
pub enum PushTransport {
    /// APNs, with the device token in hexadecimal digits.
    Apns,
    /// Apple's sandbox, with the device token of a development build.
    ApnsSandbox,
    /// FCM, with the Firebase installation id.
    Fcm,
    /// FCM, with the registration token.
    FcmToken,
    /// UnifiedPush or Web Push, with the URL of the endpoint.
    WebPush,
    /// The webhook event `notification_created`, with the token of any other provider.
    Webhook,
}

/// Where the notifications of a device go.
#[uniffi::remote(Record)]
pub struct PushTarget {
    pub transport: PushTransport,
    /// The token, id or URL that the provider has given to the app.
    pub address: String,
    /// The app in the cluster's configuration. APNs and FCM need it.
    #[uniffi(default = "")]
    pub app_id: String,
    /// The provider gets the text, and the system shows it without the app. Not for Web Push.
    #[uniffi(default = false)]
    pub unencrypted: bool,
}

/// The step that the registration of a push target has reached.
#[derive(uniffi::Enum)]
pub enum PushState {
    /// The chat has no target.
    Absent,
    /// The cluster has not confirmed the target, or its deletion. The chat retries.
    Pending,
    /// The cluster has the target.
    Registered,
    /// The cluster has rejected the target. The chat retries on each new connection.
    Rejected,
}

/// Whether the cluster has the push target of a chat.
#[derive(uniffi::Record)]
pub struct PushStatus {
    pub state: PushState,
    /// Why the target is rejected.
    pub error: Option<ErrorInfo>,
}

/// What a notification is about.
#[derive(uniffi::Enum)]
pub enum NotificationKind {
    Message,
    /// A message that mentions the user.
    Mention,
    /// A contact request, or an invitation to a group.
    Request,
    /// A customer waits for an agent of the user's support team.
    Support,
    /// From the application backend.
    Custom,
    /// Remove the conversation's notification, and set the badge.
    Clear,
    /// The sender asks to join a group, and the user can approve that.
    JoinRequest,
}

/// A decrypted notification. Android and Foundation each have a type named `Notification`.
#[derive(uniffi::Record)]
pub struct PushNotification {
    pub kind: NotificationKind,
    /// The recipient.
    pub user_id: String,
    /// The conversation to open; empty for a custom notification.
    pub conversation_id: String,
    /// Whether that is a direct conversation.
    pub is_direct: bool,
    /// The message to open.
    pub seq: i64,
    /// The name of the group, or the title of a custom notification; may be empty.
    pub conversation_name: String,
    pub sender_id: String,
    /// The sender's name, else the id.
    pub sender_name: String,
    /// The start of the text. Empty if the message has none, has a spoiler, or expires.
    pub text: String,
    /// The kind of the first attachment, such as `image`; may be empty.
    pub attachment_kind: String,
    /// The number for the app's badge. Without one, leave the badge unchanged.
    pub badge: Option<i64>,
    /// Whether to notify without a sound.
    pub quiet: bool,
    /// When the cluster created it, in milliseconds since the Unix epoch.
    pub created_at_ms: i64,
    /// The id of a custom notification.
    pub notification_id: String,
    /// The data of a custom notification.
    pub data: String,
    /// When to stop showing an urgent notification, in milliseconds since the Unix epoch; else 0.
    pub expires_at_ms: i64,
}

/// `carillon_sdk::decrypt_notification`. Each SDK has that name for its own function.
#[uniffi::export]
pub fn decrypt_payload(directory: String, payload: Vec<u8>) -> Result<Option<PushNotification>> {
    Ok(sdk::decrypt_notification(directory, &payload)?.and_then(notification))
}

/// Returns `None` for a kind of notification that this SDK does not know.
fn notification(all: proto::Notification) -> Option<PushNotification> {
    Some(PushNotification {
        kind: twin!(all.kind(), Kind => NotificationKind {
            Message, Mention, Request, Support, Custom, Clear, JoinRequest; Unspecified => return None
        }),
        is_direct: all.conversation_kind() == proto::ConversationKind::Direct,
        user_id: all.user_id,
        conversation_id: all.conversation_id,
        seq: long(all.seq),
        conversation_name: all.conversation_name,
        sender_id: all.sender_id,
        sender_name: all.sender_name,
        text: all.text,
        attachment_kind: all.attachment_kind,
        badge: all.badge.map(long),
        quiet: all.quiet,
        created_at_ms: all.created_at_ms,
        notification_id: all.notification_id,
        data: all.data,
        expires_at_ms: all.expires_at_ms,
    })
}

impl From<sdk::PushStatus> for PushStatus {
    fn from(status: sdk::PushStatus) -> Self {
        let (state, error) = match status {
            sdk::PushStatus::Absent => (PushState::Absent, None),
            sdk::PushStatus::Pending => (PushState::Pending, None),
            sdk::PushStatus::Registered => (PushState::Registered, None),
            sdk::PushStatus::Rejected { error } => (PushState::Rejected, Some(error.into())),
        };
        Self { state, error }
    }
}
