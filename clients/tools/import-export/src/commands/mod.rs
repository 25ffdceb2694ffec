//! The two commands, and what they share.
//!
//! The commands are `carillon import` and `carillon export`. A *thread* is a conversation with the
//! replies to one message, its *root*.

mod accounts;
mod annotations;
mod context;
mod conversation;
pub mod export;
mod files;
pub mod import;
mod progress;
mod report;
mod restrictions;

use std::time::Duration;

use anyhow::Context as _;
use carillon_cli::arguments::Cluster;
use carillon_client::proto as v1;
use carillon_client::{Api, Client, ClientError};
use carillon_proto::errors::Reason;

/// Time limit of a call with its retries. An election must not end a command that runs for hours.
const CALL_LIMIT: Duration = Duration::from_secs(30);
/// Time limit of one attempt of a call.
const ATTEMPT_LIMIT: Duration = Duration::from_secs(10);

/// Returns the API for a user. Fails quickly if the cluster is unreachable.
async fn connect(cluster: &Cluster, user: &str) -> anyhow::Result<Api> {
    // This client has the short timeout of interactive commands, unlike the one that is returned.
    let probe = carillon_cli::commands::api(cluster, user)?;
    let reached = probe.call(v1::GetServerInfoRequest {}).await;
    reached.context("cannot reach the cluster")?;
    let builder = Client::builder(&cluster.endpoints).credentials(cluster.credentials()?);
    let builder = builder
        .call_timeout(CALL_LIMIT)
        .attempt_timeout(ATTEMPT_LIMIT);
    Ok(builder.user(user).api()?)
}

/// Whether the cluster has the feature `threads`. An older or not fully upgraded cluster lacks it.
async fn has_threads(api: &Api) -> anyhow::Result<bool> {
    let info = api.call(v1::GetServerInfoRequest {}).await;
    let features = info.context("cannot read the cluster's features")?.features;
    Ok(features.iter().any(|feature| feature == "threads"))
}

fn thread_id(parent: &str, root_seq: u64) -> String {
    format!("thread:{root_seq},{parent}")
}

/// Whether a message is the root of replies that are not deleted.
fn has_replies(entry: &v1::Message) -> bool {
    let annotations = entry.annotations.as_ref();
    let thread = annotations.and_then(|all| all.thread.as_ref());
    thread.is_some_and(|thread| thread.reply_count > 0)
}

/// Whether the cluster rejected a call for one of these reasons.
fn has_reason(error: &ClientError, reasons: &[Reason]) -> bool {
    let is_it = |reason: &Reason| error.reason() == Some(reason.name());
    reasons.iter().any(is_it)
}
