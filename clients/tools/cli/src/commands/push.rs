//! `carillon push`: lists and tests push targets, and sends notifications.

use anyhow::Context as _;
use carillon_client::BackendClient;
use carillon_client::proto::{self as v1, push_result::Outcome};
use carillon_proto::json::to_value;
use carillon_proto::limits::NOTIFIED_USERS_MAX;
use clap::{Args, Subcommand};
use serde_json::json;

use crate::arguments::{Cluster, Output};
use crate::commands::api;
use crate::failure::advised;
use crate::format::{format_time, printable};
use crate::output;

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
    /// Notification ID (default: random)
    ///
    /// The notification replaces an earlier one with this ID.
    #[arg(long)]
    id: Option<String>,
}

pub async fn run(command: PushCommand, cluster: &Cluster, output: Output) -> anyhow::Result<()> {
    match command {
        PushCommand::List(UserArguments { user }) => {
            let client = api(cluster, &user)?;
            let listed = client.call(v1::ListDevicesRequest {}).await;
            let listed = listed.with_context(|| format!("cannot list the devices of {user}"))?;
            output::result(output, &table(&listed.devices), &to_value(&listed))
        }
        PushCommand::Test(UserArguments { user }) => test(&user, cluster, output).await,
        PushCommand::Send(arguments) => send(arguments, cluster, output).await,
    }
}

async fn test(user: &str, cluster: &Cluster, output: Output) -> anyhow::Result<()> {
    let server = BackendClient::new(&cluster.endpoints, cluster.credentials()?)?;
    let devices = server.test_push_targets(user).await;
    let devices = devices.with_context(|| format!("cannot test the push targets of {user}"))?;
    let count = devices.len();
    if count == 0 {
        return Err(advised(
            format!("{user} has no push target"),
            "allow notifications in the web chat, or call setPushTarget in your app; \
             see docs/start/notifications.md",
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
    for users in arguments.users.chunks(NOTIFIED_USERS_MAX) {
        let request = v1::SendNotificationRequest {
            user_ids: users.to_vec(),
            notification_id: id.clone(),
            title: arguments.title.clone(),
            text: arguments.text.clone().unwrap_or_default(),
            data: arguments.data.clone().unwrap_or_default(),
        };
        let stored = server.call(request).await;
        stored.with_context(|| format!("cannot send the notification {id}"))?;
    }
    let text = format!("stored the notification {id}; it goes to inactive devices with a target");
    output::result(output, &text, &json!({ "notification_id": id }))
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

fn describe(result: &v1::PushResult) -> String {
    let outcome = result.outcome().as_str_name().to_lowercase();
    match result.message.as_str() {
        "" => format!("{outcome} ({})", result.status),
        message => format!("{outcome}: {}", printable(message)),
    }
}
