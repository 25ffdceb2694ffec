//! Prints what happens during a long scenario, and the state of its cluster after a failure. Also
//! has the steps that several of these scenarios share.

use std::convert::Infallible;
use std::fmt::Display;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use carillon_crds::ImCluster;
use carillon_e2e::chat::{ChatCluster, NAME, message, reason};
use carillon_e2e::is_running;
use k8s_openapi::api::core::v1::{Event, PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use kube::api::{EvictParams, ListParams, LogParams};
use serde_json::{Value, json};
use tokio::time::sleep;

/// Interval between two looks at the status. Only changes are printed.
const PRINT_INTERVAL: Duration = Duration::from_secs(3);
/// Number of events that a failure prints.
const EVENTS_PRINTED: usize = 40;
/// Number of log lines that a failure prints for a member that is not ready.
const LOG_LINES_PRINTED: i64 = 10;
/// Longer than any scenario.
const WATCH_LIMIT: Duration = Duration::from_secs(24 * 3_600);
/// Delay before a rejected eviction is repeated.
const EVICT_INTERVAL: Duration = Duration::from_secs(1);

static BEGAN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Prints a line with the time and the cluster's namespace.
pub fn say(chat: &ChatCluster, text: impl Display) {
    let seconds = BEGAN.elapsed().as_secs_f64();
    println!("[{seconds:6.1} s {}] {text}", chat.namespace.name);
}

/// Runs a scenario, and prints the changes of the status. After a failure it prints the objects.
pub async fn narrated<T>(
    chat: &ChatCluster,
    scenario: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let outcome = tokio::select! {
        outcome = Box::pin(scenario) => outcome,
        never = print_changes(chat) => match never {},
    };
    if let Err(error) = &outcome {
        say(chat, format!("FAILED: {error:#}"));
        if let Err(error) = print_objects(chat).await {
            say(chat, format!("could not print the objects: {error:#}"));
        }
    }
    outcome
}

async fn print_changes(chat: &ChatCluster) -> Infallible {
    let mut last = String::new();
    loop {
        let line = match chat.namespace.api::<ImCluster>().get(NAME).await {
            Ok(seen) => summary(&seen),
            Err(error) => format!("no status: {error}"),
        };
        if line != last {
            say(chat, format!("  {line}"));
            last = line;
        }
        sleep(PRINT_INTERVAL).await;
    }
}

fn summary(seen: &ImCluster) -> String {
    let status = status_of(seen);
    format!(
        "{} of {} ready, {} updated, {} shards, {} moving, verdict {}; {}: {}",
        status["readyNodes"],
        status["nodes"],
        status["updatedNodes"],
        status["shards"]["total"],
        status["shards"]["moving"],
        status["rollout"]["verdict"],
        reason(seen),
        message(seen, "Ready"),
    )
}

async fn print_objects(chat: &ChatCluster) -> anyhow::Result<()> {
    let all = ListParams::default();
    let mut status = status_of(&chat.namespace.api::<ImCluster>().get(NAME).await?);
    if let Some(fields) = status.as_object_mut() {
        fields.retain(|field, _| !field.ends_with("Spec"));
    }
    println!("status: {status}");
    if let Ok(load) = std::fs::read_to_string("/proc/loadavg") {
        println!("load of this machine: {}", load.trim());
    }

    let pods = chat.namespace.api::<Pod>();
    for pod in pods.list(&all).await? {
        let (name, whole) = (pod.name_any(), json!(pod));
        println!(
            "Pod {name}: {} on {}, ready: {}, revision {}, image {}",
            whole["status"]["phase"],
            whole["spec"]["nodeName"],
            is_running(&pod),
            revision(&pod),
            whole["spec"]["containers"][0]["image"],
        );
        if !is_running(&pod) {
            let end = LogParams {
                tail_lines: Some(LOG_LINES_PRINTED),
                ..LogParams::default()
            };
            // A container that has not started has no log.
            println!("{}", pods.logs(&name, &end).await.unwrap_or_default());
        }
    }
    let claims = chat.namespace.api::<PersistentVolumeClaim>();
    for claim in claims.list(&all).await? {
        let whole = json!(claim);
        let (phase, class) = (
            &whole["status"]["phase"],
            &whole["spec"]["storageClassName"],
        );
        println!("claim {}: {phase}, class {class}", claim.name_any());
    }

    let of_cluster = all.fields("involvedObject.kind=ImCluster");
    let mut events = chat.namespace.api::<Event>().list(&of_cluster).await?.items;
    events.sort_by_key(|event| event.creation_timestamp());
    for event in &events[events.len().saturating_sub(EVENTS_PRINTED)..] {
        let whole = json!(event);
        let time = &whole["metadata"]["creationTimestamp"];
        println!("event {time} {}: {}", whole["reason"], whole["message"]);
    }
    Ok(())
}

/// Returns the status as JSON, as `kubectl` shows it.
pub fn status_of(seen: &ImCluster) -> Value {
    json!(seen.status)
}

/// Returns the revision that a Pod runs.
pub fn revision(pod: &Pod) -> &str {
    let found = pod.annotations().get("carillon.dev/revision");
    found.map(String::as_str).unwrap_or_default()
}

/// Runs `doing`, and fails as soon as `check` rejects a status.
pub async fn while_status_holds<T>(
    chat: &ChatCluster,
    check: impl Fn(&ImCluster) -> anyhow::Result<()>,
    doing: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let violated = chat.until("any violation", WATCH_LIMIT, |seen| check(seen).is_err());
    tokio::select! {
        outcome = Box::pin(doing) => outcome,
        seen = violated => {
            check(&seen?)?;
            bail!("the check has rejected a status, and then accepted it")
        }
    }
}

/// Returns a status that the operator has written after this call began. The change that causes it
/// concerns no Pod.
pub async fn fresh_status(chat: &ChatCluster, limit: Duration) -> anyhow::Result<ImCluster> {
    let annotations = json!({"changed": rand::random::<u64>().to_string()});
    chat.change(json!({"service": {"annotations": annotations}}))
        .await?;
    let is_fresh = |seen: &ImCluster| !reason(seen).is_empty();
    chat.until("to have a new status", limit, is_fresh).await
}

/// Requests an eviction once. Returns false if the disruption budget rejects it.
pub async fn try_evict(chat: &ChatCluster, member: &str) -> anyhow::Result<bool> {
    let pods = chat.namespace.api::<Pod>();
    match pods.evict(member, &EvictParams::default()).await {
        Ok(_) => Ok(true),
        Err(kube::Error::Api(rejected)) if rejected.code == 429 => Ok(false),
        Err(error) => Err(error).with_context(|| format!("could not evict {member}")),
    }
}

/// Repeats an eviction until the disruption budget allows it, as `kubectl drain` does.
pub async fn evict(chat: &ChatCluster, member: &str, limit: Duration) -> anyhow::Result<()> {
    let deadline = Instant::now() + limit;
    while !try_evict(chat, member).await? {
        if Instant::now() >= deadline {
            bail!("the disruption budget has rejected the eviction of {member} for {limit:?}");
        }
        sleep(EVICT_INTERVAL).await;
    }
    say(chat, format!("evicted {member}"));
    Ok(())
}

/// Returns the Kubernetes node of a member, and the ID of its container.
pub async fn container(chat: &ChatCluster, member: &str) -> anyhow::Result<(String, String)> {
    let pod = chat.namespace.api::<Pod>().get(member).await?;
    let host = pod.spec.and_then(|spec| spec.node_name);
    let containers = pod.status.and_then(|status| status.container_statuses);
    let id = containers.and_then(|mut all| all.pop()?.container_id);
    host.zip(id)
        .with_context(|| format!("the container of {member} does not run"))
}
