//! `carillon push`: lists and tests push targets, and sends notifications.
//!
//! A *push target* is the address at which a provider, such as APNs or FCM, reaches one device.
//! Listing devices is a call of the user. Testing and sending are calls of the application backend.

use anyhow::Context as _;
use carillon_client::proto::{self as v1, push_result::Outcome, user::Restriction};
use carillon_client::{Api, BackendClient, ClientError};
use carillon_proto::errors::Reason;
use carillon_proto::json::to_value;
use carillon_proto::limits::NOTIFIED_USERS_MAX;
use clap::{Args, Subcommand};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::json;

use crate::arguments::{Cluster, Output};
use crate::commands::api;
use crate::failure::{advised, because};
use crate::format::{format_time, printable};
use crate::output;

/// The causes of a missing target, and what to do.
const NO_TARGET_ADVICE: &str = "allow notifications in the web chat, or call setPushTarget in your \
    app; see docs/start/notifications.md. An earlier target is deleted if its provider reports it \
    as unregistered, if another user registers the same address, or if the user signs out";

/// Number of users whose devices are listed at the same time.
const LISTS_CONCURRENT_MAX: usize = 16;

/// Subcommands of `carillon push`.
#[derive(Debug, Subcommand)]
pub enum PushCommand {
    /// List a user's devices, targets and last results
    List(UserArguments),
    /// Notify a user's devices, and show the providers' answers
    ///
    /// Also active devices get the test notification. The exit status is 0 only if the user has a
    /// push target, and all providers accept the notification.
    Test(UserArguments),
    /// Send a custom notification to users
    ///
    /// Warns of each user who cannot get it. For that, the API key also needs the scope chat.read.
    Send(SendArguments),
}

#[derive(Debug, Args)]
pub struct UserArguments {
    /// User ID
    #[arg(long)]
    user: String,
}

#[derive(Debug, Args)]
pub struct SendArguments {
    /// User to notify; can be repeated
    #[arg(long = "user", value_name = "USER", required = true)]
    users: Vec<String>,
    /// Title of the notification
    title: String,
    /// Text of the notification
    text: Option<String>,
    /// Text for your app, such as the URL to open
    #[arg(long, value_name = "TEXT")]
    data: Option<String>,
    /// Notify at once, and drop the notification after 60 s
    #[arg(long)]
    urgent: bool,
    /// Notification ID (default: random)
    ///
    /// The notification replaces an earlier one with this ID.
    #[arg(long)]
    id: Option<String>,
}

pub async fn run(command: PushCommand, cluster: &Cluster, output: Output) -> anyhow::Result<()> {
    match command {
        PushCommand::List(UserArguments { user }) => list(&user, cluster, output).await,
        PushCommand::Test(UserArguments { user }) => test(&user, cluster, output).await,
        PushCommand::Send(arguments) => send(arguments, cluster, output).await,
    }
}

async fn list(user: &str, cluster: &Cluster, output: Output) -> anyhow::Result<()> {
    let client = api(cluster, user)?;
    let listed = client.call(v1::ListDevicesRequest {}).await;
    let listed = listed.map_err(|error| list_failure(user, error))?;
    output::result(output, &table(&listed.devices), &to_value(&listed))?;
    let has_target = listed.devices.iter().any(|one| one.push_target.is_some());
    if !has_target && matches!(output, Output::Table) {
        output::note(&format!("{user} has no push target: {NO_TARGET_ADVICE}"))?;
    }
    Ok(())
}

fn list_failure(user: &str, error: ClientError) -> anyhow::Error {
    let (message, advice) = match error.reason() {
        Some(reason) if reason == Reason::Banned.name() => banned(user),
        Some(reason) if reason == Reason::UserDeleted.name() => deleted(user),
        _ => {
            return anyhow::Error::new(error).context(format!("cannot list the devices of {user}"));
        }
    };
    because(error, message, advice)
}

/// The message and the advice for a banned user.
fn banned(user: &str) -> (String, String) {
    (
        format!("{user} is banned, so their notifications are paused"),
        format!("wait until the ban ends, or run: carillon user reactivate {user}"),
    )
}

/// The message and the advice for a deleted user.
fn deleted(user: &str) -> (String, String) {
    (
        format!("{user} is deleted, so their notifications are paused and their targets are gone"),
        format!("run `carillon user reactivate {user}`; then the app must set its target again"),
    )
}

/// Fails for a user who gets no notifications, whatever the providers answer.
async fn require_unrestricted(server: &BackendClient, user: &str) -> anyhow::Result<()> {
    let user_ids = vec![user.to_owned()];
    let found = server.call(v1::GetUsersRequest { user_ids }).await;
    let found = found.with_context(|| format!("cannot test the push targets of {user}"))?;
    let (message, advice) = match found.users.into_iter().find_map(|one| one.restriction) {
        Some(Restriction::Ban(_)) => banned(user),
        Some(Restriction::DeletedAtMs(_)) => deleted(user),
        None => return Ok(()),
    };
    Err(advised(message, advice))
}

async fn test(user: &str, cluster: &Cluster, output: Output) -> anyhow::Result<()> {
    let server = BackendClient::new(&cluster.endpoints, cluster.credentials()?)?;
    require_unrestricted(&server, user).await?;
    let devices = server.test_push_targets(user).await;
    let devices = devices.with_context(|| format!("cannot test the push targets of {user}"))?;
    let count = devices.len();
    if count == 0 {
        return Err(advised(
            format!("{user} has no push target"),
            NO_TARGET_ADVICE,
        ));
    }
    let failed = devices.iter().filter(|one| !is_accepted(one)).count();
    let text = table(&devices);
    let response = v1::TestPushTargetsResponse { devices };
    output::result(output, &text, &to_value(&response))?;
    if failed > 0 {
        return Err(advised(
            format!("the test has failed for {failed} of {count} push targets"),
            "follow the message of each result; docs/operate/push.md explains the answers",
        ));
    }
    Ok(())
}

async fn send(arguments: SendArguments, cluster: &Cluster, output: Output) -> anyhow::Result<()> {
    let server = BackendClient::new(&cluster.endpoints, cluster.credentials()?)?;
    let random: u64 = rand::random();
    let id = arguments.id.unwrap_or_else(|| format!("{random:016x}"));
    // All calls share the ID. After a failure, earlier chunks stay stored, and a repetition with
    // the same `--id` replaces their notifications.
    for users in arguments.users.chunks(NOTIFIED_USERS_MAX) {
        let request = v1::SendNotificationRequest {
            user_ids: users.to_vec(),
            notification_id: id.clone(),
            title: arguments.title.clone(),
            text: arguments.text.clone().unwrap_or_default(),
            data: arguments.data.clone().unwrap_or_default(),
            urgent: arguments.urgent,
        };
        let stored = server.call(request).await;
        stored.with_context(|| format!("cannot send the notification {id}"))?;
    }
    let mut result = json!({ "notification_id": id });
    // The cluster accepts a notification for any user ID, and delivers it later. Without this
    // check, a mistyped ID would look like a success.
    match unreachable_users(&arguments.users, cluster).await {
        Ok(users) => {
            for (user, cause) in &users {
                output::note(&format!("warning: {user} gets nothing: {cause}"))?;
            }
            result["unreachable_user_ids"] = users.into_iter().map(|(user, _)| user).collect();
        }
        // The notification is stored. A failure of the command would only make the user send it
        // again.
        Err(error) => output::note(&format!(
            "warning: cannot check that the users have push targets: {error:#}"
        ))?,
    }
    let text = format!("stored the notification {id}; it goes to inactive devices with a target");
    output::result(output, &text, &result)
}

/// Returns the users who get no notifications, each with the cause.
async fn unreachable_users(
    users: &[String],
    cluster: &Cluster,
) -> anyhow::Result<Vec<(String, &'static str)>> {
    let mut checks = Vec::new();
    let client = api(cluster, users.first().context("no user is named")?)?;
    for user in users {
        checks.push(why_unreachable(client.as_user(user)?));
    }
    let causes: Vec<Option<&'static str>> = stream::iter(checks)
        .buffered(LISTS_CONCURRENT_MAX)
        .try_collect()
        .await?;
    let all = users.iter().zip(causes);
    Ok(all
        .filter_map(|(user, cause)| Some((user.clone(), cause?)))
        .collect())
}

/// Users need no creation, so an unknown user is one without a device.
async fn why_unreachable(user: Api) -> Result<Option<&'static str>, ClientError> {
    let devices = match user.call(v1::ListDevicesRequest {}).await {
        Ok(listed) => listed.devices,
        Err(error) if error.reason() == Some(Reason::Banned.name()) => {
            return Ok(Some("the user is banned"));
        }
        Err(error) if error.reason() == Some(Reason::UserDeleted.name()) => {
            return Ok(Some("the user is deleted"));
        }
        Err(error) => return Err(error),
    };
    if devices.is_empty() {
        return Ok(Some("the user has no device; check the ID"));
    }
    let has_target = devices.iter().any(|one| one.push_target.is_some());
    Ok((!has_target).then_some("no device has a push target; see docs/start/notifications.md"))
}

fn is_accepted(device: &v1::Device) -> bool {
    let target = device.push_target.as_ref();
    let result = target.and_then(|target| target.last_result.as_ref());
    result.is_some_and(|result| result.outcome() == Outcome::Accepted)
}

fn table(devices: &[v1::Device]) -> String {
    let columns = ["device", "platform", "transport", "app", "time", "result"];
    let mut table = output::table(&columns);
    for device in devices {
        let target = device.push_target.clone().unwrap_or_default();
        let transport = match target.transport() {
            _ if device.push_target.is_none() => "no target",
            v1::PushTransport::Apns => "APNs",
            v1::PushTransport::Fcm => "FCM",
            v1::PushTransport::WebPush => "Web Push",
            v1::PushTransport::Webhook => "webhook",
            v1::PushTransport::Unspecified => "unknown",
        };
        let result = target.last_result.as_ref();
        table.add_row([
            printable(&device.device_id),
            printable(&device.platform),
            transport.to_owned(),
            printable(&target.app_id),
            result.map_or_else(String::new, |result| format_time(result.attempted_at_ms)),
            result.map_or_else(String::new, describe),
        ]);
    }
    output::table_text(&table)
}

/// Formats a provider's last answer: its message, or else its status code.
pub(super) fn describe(result: &v1::PushResult) -> String {
    let outcome = result.outcome().as_str_name().to_lowercase();
    match result.message.as_str() {
        "" => format!("{outcome} ({})", result.status),
        message => format!("{outcome}: {}", printable(message)),
    }
}
