//! `SendNotification` and `TestPushTargets`: notifications from the application backend.
//!
//! A push target is where the notifications of one device go, at a provider such as APNs or FCM.
//! `SendNotification` only stores a notification in each user's shard, which sends it later.
//! `TestPushTargets` calls the providers from this node, so that it can return their answers.

use std::time::Duration;

use carillon_api::convert;
use carillon_api::error::{Failure, Reason};
use carillon_api::limits::{NOTIFIED_USERS_MAX, text};
use carillon_clock::now;
use carillon_core::command::{CompleteNotifications, SendNotification};
use carillon_core::notifications::push::{Outcome, PushResult};
use carillon_core::notifications::{CustomContent, NOTIFICATION_BYTES_MAX, PushReport};
use carillon_core::text::Text;
use carillon_core::{NotificationId, UserId};
use carillon_proto::v1::{self, notification::Kind};
use carillon_push::Permit;
use futures_util::future::{join_all, try_join_all};
use tokio::time::{Instant, timeout};

use crate::PUSH_TESTS_CONCURRENT_MAX;
use crate::backend::Call;

/// The time before the deadline of a test that is reserved for storing its results. It is at most
/// half of the time that remains.
const STORE_TIME_MAX: Duration = Duration::from_secs(1);
/// The name of the limit [`NOTIFICATION_BYTES_MAX`].
const BYTES_LIMIT: &str = "notification_bytes_max";

impl Call {
    pub(super) async fn send_notification(
        &self,
        request: v1::SendNotificationRequest,
    ) -> Result<v1::SendNotificationResponse, Failure> {
        // This only fails the call if notifications are not configured.
        self.gateway.providers()?;
        let commands = commands(request)?;

        // Each user has a command of their own, so a failed call may have notified some users.
        let mut stored = Vec::new();
        for command in &commands {
            stored.push(self.gateway.execute(command, self.deadline));
        }
        try_join_all(stored).await?;
        Ok(v1::SendNotificationResponse {})
    }

    /// Returns the user's devices that have a target, each with the result of this test.
    pub(super) async fn test_push_targets(
        &self,
        request: v1::TestPushTargetsRequest,
    ) -> Result<v1::TestPushTargetsResponse, Failure> {
        let (gateway, deadline) = (&self.gateway, self.deadline);
        let providers = gateway.providers()?;
        let user = UserId::parse(request.user_id)?;

        // A test ignores the providers' limits and back-offs, so this is its only bound.
        let Ok(_turn) = gateway.push_tests.try_acquire() else {
            let (limit, max) = (
                "push_tests_concurrent_max",
                PUSH_TESTS_CONCURRENT_MAX as u64,
            );
            return Err(Failure::rate_limited(limit, max, max + 1));
        };

        let targets = gateway.router.push_targets(&user, deadline).await?;
        if targets.is_empty() {
            return Ok(Default::default());
        }

        // The user's devices only complete the response, for example with their platforms.
        let users = std::slice::from_ref(&user);
        let known = gateway.live.devices(&user, users, deadline).await?;
        let known = known.into_iter().flat_map(|user| user.devices);
        let known: Vec<v1::Device> = known.map(|(device, _)| device).collect();

        // The history generation changes with a restore. It goes into the event for a target whose
        // transport is the webhook.
        let (notification, generation) = (test_notification(&user), gateway.history_generation());
        let left = deadline.saturating_duration_since(Instant::now());
        let time_max = left - STORE_TIME_MAX.min(left / 2);
        let mut sends = Vec::new();
        for (device, target) in &targets {
            let permit = providers.reserve_for_test(&user, device, target);
            sends.push(send_within(time_max, permit, &notification, &generation));
        }
        let results = join_all(sends).await;

        let (mut devices, mut reports) = (Vec::new(), Vec::new());
        for ((device, mut target), result) in targets.into_iter().zip(results) {
            target.last_result = Some(result.clone());
            let listed = known.iter().find(|one| one.device_id == device.as_str());
            devices.push(v1::Device {
                device_id: device.as_str().to_owned(),
                push_target: Some(convert::push_target(&target)),
                ..listed.cloned().unwrap_or_default()
            });
            reports.push(PushReport {
                user: user.clone(),
                device,
                registration: target.registration,
                attempt: None,
                result,
            });
        }

        // The shard gets the results like those of ordinary notifications. They have no `attempt`,
        // because no stored notification has caused them.
        let (router, command) = (&gateway.router, CompleteNotifications { reports });
        router.command_at(user.slot(), &command, deadline).await??;
        Ok(v1::TestPushTargetsResponse { devices })
    }
}

/// Checks a whole request, and returns one command for each of its users.
fn commands(request: v1::SendNotificationRequest) -> Result<Vec<SendNotification>, Failure> {
    let count = request.user_ids.len();
    Failure::check_list("user_ids", count, "notified_users_max", NOTIFIED_USERS_MAX)?;
    let id = NotificationId::parse(request.notification_id)?;
    if request.title.is_empty() {
        let message = "title is empty; give the notification a title";
        return Err(Failure::new(Reason::InvalidRequest, message));
    }

    // Providers limit the size of a JSON payload, so escaped characters count with their escapes.
    let bytes = json_bytes(&request.title) + json_bytes(&request.text) + json_bytes(&request.data);
    if bytes > NOTIFICATION_BYTES_MAX {
        let (max, actual) = (NOTIFICATION_BYTES_MAX as u64, bytes as u64);
        return Err(Failure::argument_limit(BYTES_LIMIT, max, actual));
    }
    let content = CustomContent {
        title: text("notification_title_bytes_max", request.title)?,
        text: text(BYTES_LIMIT, request.text)?,
        data: text(BYTES_LIMIT, request.data)?,
        is_urgent: request.urgent,
    };
    let mut commands: Vec<SendNotification> = Vec::new();
    for user_id in request.user_ids {
        let user = UserId::parse(user_id)?;
        if commands.iter().all(|command| command.user != user) {
            let (id, content) = (id.clone(), content.clone());
            commands.push(SendNotification { user, id, content });
        }
    }
    Ok(commands)
}

/// The size of a text in JSON, without its quotes.
fn json_bytes(text: &str) -> usize {
    serde_json::Value::from(text).to_string().len() - 2
}

fn test_notification(user: &UserId) -> v1::Notification {
    v1::Notification {
        kind: Kind::Custom.into(),
        user_id: user.as_str().to_owned(),
        notification_id: "carillon-test".to_owned(),
        conversation_name: "Test notification".to_owned(),
        text: "Notifications reach this device.".to_owned(),
        created_at_ms: now().0,
        ..Default::default()
    }
}

/// Makes one attempt. It ends in time, so that a provider that hangs hides no other result.
async fn send_within(
    time_max: Duration,
    permit: Permit,
    notification: &v1::Notification,
    generation: &str,
) -> PushResult {
    let at = now();
    let sent = timeout(time_max, permit.send(notification, generation)).await;
    sent.unwrap_or_else(|_| PushResult {
        outcome: Outcome::Unavailable { retry_after_ms: 0 },
        status: 0,
        message: Text::cut(&format!(
            "the provider did not respond within {:.1} s; check that the nodes can reach it, or \
             give the call a later deadline",
            time_max.as_secs_f64()
        )),
        at,
    })
}
