//! `carillon kubernetes logs`: the logs of all members. Each line begins with the member's name.
//!
//! Without `--follow`, the lines are merged by their timestamps. With it, lines appear as they
//! arrive, and Pods are watched, so the logs of restarted containers and recreated Pods are
//! included.
//!
//! One task per log reads into a queue of [`QUEUE_LINES_MAX`] lines. A slow reader slows down all
//! of them, and no line is dropped.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use futures_util::{AsyncReadExt as _, StreamExt as _};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::LogParams;
use kube::runtime::{WatchStreamExt as _, watcher};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::connect::{Connection, is_forbidden};
use super::lines::{Line, Splitter, earliest};
use super::pods::{CONTAINER, MEMBER_LABEL, container, name, selector};
use carillon_cli::arguments::Output;
use carillon_cli::duration::parse_duration;
use carillon_cli::failure::advised;
use carillon_cli::format::printable;
use carillon_cli::output::{self, Paint};

/// Maximum number of queued lines of one log.
const QUEUE_LINES_MAX: usize = 256;
/// Maximum number of bytes in one read.
const READ_BYTES: usize = 16 << 10;
/// Pause before an interrupted log is resumed.
const AGAIN_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub struct LogsArguments {
    /// Name of the ImCluster
    #[arg(value_name = "NAME")]
    name: String,
    /// Show only this member, such as chat-1
    #[arg(value_name = "MEMBER")]
    member: Option<String>,
    /// Keep running and show new lines
    ///
    /// This includes the lines of Pods that are created later.
    #[arg(short, long)]
    follow: bool,
    /// Show only lines younger than this, such as 10m
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    since: Option<Duration>,
    /// Show the logs from before the last restart of the containers
    #[arg(short, long, conflicts_with = "follow")]
    previous: bool,
}

/// The start position in a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Begin {
    Start,
    Ago(Duration),
    /// Only lines later than this.
    After(Timestamp),
}

/// A line with the name of its member.
type MemberLine = (String, Line);

/// Runs `carillon kubernetes logs`.
pub(super) async fn run(
    connection: &Connection,
    arguments: &LogsArguments,
    output: Output,
) -> anyhow::Result<()> {
    let LogsArguments { name, .. } = arguments;
    let all = connection.member_pods(name).await?;
    if all.is_empty() {
        // Fails if the ImCluster does not exist. Otherwise it has no Pods yet.
        connection.cluster(name).await?;
    }
    let members: Vec<String> = all
        .iter()
        .map(|pod| super::pods::name(pod).to_owned())
        .collect();
    let wanted: Vec<&String> = members
        .iter()
        .filter(|member| arguments.member.as_ref().is_none_or(|name| name == *member))
        .collect();
    if wanted.is_empty() && !arguments.follow {
        let what = match &arguments.member {
            Some(member) => format!("{member} has no Pod"),
            None => format!("{name} has no Pods"),
        };
        let advice = if members.is_empty() {
            format!("check the current operation with: kubectl carillon status {name}")
        } else {
            format!("use one of: {}", members.join(", "))
        };
        return Err(advised(what, advice));
    }

    let screen = Screen::new(&members, output);
    if arguments.follow {
        follow(connection, arguments, &screen).await
    } else {
        show(connection, arguments, &wanted, &screen).await
    }
}

/// Formats lines.
struct Screen {
    output: Output,
    paint: Paint,
    width: usize,
}

impl Screen {
    fn new(members: &[String], output: Output) -> Self {
        Self {
            output,
            paint: Paint::for_stdout(),
            width: members.iter().map(String::len).max().unwrap_or(0),
        }
    }

    fn line(&self, member: &str, line: &Line) -> std::io::Result<()> {
        match self.output {
            Output::Table => {
                let padded = format!("{member:<width$}", width = self.width);
                let text = printable(&line.text);
                output::line(&format!("{} {text}", self.paint.name(&padded)))
            }
            Output::Json => output::json_line(&json!({
                "member": member,
                "at": line.at.to_string(),
                "line": line.text,
            })),
        }
    }
}

/// Shows the existing lines of all logs, ordered by time.
async fn show(
    connection: &Connection,
    arguments: &LogsArguments,
    members: &[&String],
    screen: &Screen,
) -> anyhow::Result<()> {
    let from = arguments.since.map_or(Begin::Start, Begin::Ago);
    let mut parameters = parameters(from);
    parameters.previous = arguments.previous;

    let mut tasks = JoinSet::new();
    let mut logs = Vec::new();
    for member in members {
        // Each log has its own queue, because the merge needs the next line of each.
        let (sender, receiver) = mpsc::channel::<MemberLine>(QUEUE_LINES_MAX);
        logs.push(receiver);
        let (api, parameters) = (connection.all::<Pod>(), parameters.clone());
        let member = (*member).clone();
        tasks.spawn(async move {
            let read = read(
                &api,
                &member,
                &parameters,
                &sender,
                &mut Splitter::default(),
            )
            .await;
            (member, read)
        });
    }

    // Merge the logs: hold the next line of each, and always show the earliest.
    let mut next: Vec<Option<Line>> = Vec::new();
    for log in &mut logs {
        next.push(log.recv().await.map(|(_, line)| line));
    }
    while let Some(index) = earliest(&next) {
        if let Some(line) = next[index].take() {
            screen.line(members[index], &line)?;
        }
        next[index] = logs[index].recv().await.map(|(_, line)| line);
    }

    // Show the other logs if one of them cannot be read.
    // Only the last failure is reported. `shown` counts the logs that were read to their end.
    let (mut failed, mut shown) = (None, 0);
    while let Some(ended) = tasks.join_next().await {
        match ended? {
            (_, Ok(())) => shown += 1,
            (_, Err(error)) if is_forbidden(&error) => {
                return Err(connection.resource_error("get", "pods/log", error));
            }
            (member, Err(error)) => failed = Some((member, error)),
        }
    }

    match failed {
        // A container that has never restarted has no previous log.
        Some((member, kube::Error::Api(status))) if arguments.previous && shown > 0 => {
            tracing::debug!(%member, error = status.message, "cannot read the log of the previous container");
            Ok(())
        }
        Some((member, kube::Error::Api(status))) => Err(advised(
            format!("cannot read the log of {member}: {}", status.message),
            "check the state of its Pod with: kubectl carillon status NAME",
        )),
        Some((_, error)) => Err(connection.resource_error("get", "pods/log", error)),
        None => Ok(()),
    }
}

/// One run of a container: the UID of its Pod, and the number of restarts. A recreated Pod has the
/// same name, but another UID.
type Run = (String, i32);

/// Returns the current run of a container, if it has started.
fn run_of(pod: &Pod) -> Option<Run> {
    let container = container(pod)?;
    let state = container.state.as_ref()?;
    let begun = state.running.is_some() || state.terminated.is_some();
    let uid = pod.metadata.uid.clone()?;
    begun.then_some((uid, container.restart_count))
}

fn is_running(pod: &Pod) -> bool {
    let state = container(pod).and_then(|container| container.state.as_ref());
    state.is_some_and(|state| state.running.is_some())
}

/// Shows new lines until the output is closed.
async fn follow(
    connection: &Connection,
    arguments: &LogsArguments,
    screen: &Screen,
) -> anyhow::Result<()> {
    let api = connection.all::<Pod>();
    let mut members = selector(&arguments.name);
    if let Some(member) = &arguments.member {
        members = format!("{members},{MEMBER_LABEL}={member}");
    }
    let wanted = watcher::Config::default().labels(&members);
    let changes = watcher(api.clone(), wanted).default_backoff();
    let mut changes = std::pin::pin!(changes.applied_objects());
    let (sender, mut said) = mpsc::channel::<MemberLine>(QUEUE_LINES_MAX);
    // The run that is followed for each member. Most changes of a Pod start no new run.
    let mut followed: BTreeMap<String, Run> = BTreeMap::new();
    let mut tasks = JoinSet::new();
    loop {
        // Cancel-safe: each branch can be dropped while it waits, without a loss of data.
        tokio::select! {
            Some((member, line)) = said.recv() => screen.line(&member, &line)?,
            Some(ended) = tasks.join_next() => {
                if let (_, Err(error)) = ended? && is_forbidden(&error) {
                    return Err(connection.resource_error("get", "pods/log", error));
                }
            }
            change = changes.next() => match change {
                Some(Ok(pod)) => {
                    let member = name(&pod).to_owned();
                    let Some(run) = run_of(&pod) else { continue };
                    let from = match followed.insert(member.clone(), run.clone()) {
                        Some(before) if before == run => continue,
                        // Show a new run from its start.
                        Some(_) => Begin::Start,
                        None => arguments.since.map_or(Begin::Start, Begin::Ago),
                    };
                    let (api, sender) = (api.clone(), sender.clone());
                    tasks.spawn(async move {
                        let read = follow_run(&api, &member, &run, from, &sender).await;
                        (member, read)
                    });
                }
                Some(Err(error)) => fail_if_forbidden(connection, error)?,
                None => anyhow::bail!("the API server closed the watch of the Pods"),
            },
        }
    }
}

/// Returns an error if the permission is missing. After any other error, the watch continues
/// automatically.
fn fail_if_forbidden(connection: &Connection, error: watcher::Error) -> anyhow::Result<()> {
    match error {
        watcher::Error::InitialListFailed(error) | watcher::Error::WatchStartFailed(error)
            if is_forbidden(&error) =>
        {
            Err(connection.resource_error("list and watch", "pods", error))
        }
        error => {
            tracing::debug!(%error, "Pod watch failed; will retry");
            Ok(())
        }
    }
}

/// Reads the log of one run to its end. Resumes after an interruption.
async fn follow_run(
    api: &Api<Pod>,
    member: &str,
    run: &Run,
    mut from: Begin,
    sender: &mpsc::Sender<MemberLine>,
) -> Result<(), kube::Error> {
    loop {
        let mut parameters = parameters(from);
        parameters.follow = true;
        // Kubernetes resumes a log only at a whole second, so the splitter omits the repeated
        // lines.
        let mut splitter = match from {
            Begin::After(last) => Splitter::after(last),
            Begin::Start | Begin::Ago(_) => Splitter::default(),
        };
        match read(api, member, &parameters, sender, &mut splitter).await {
            Err(error) if is_forbidden(&error) => return Err(error),
            _ if sender.is_closed() => return Ok(()),
            // After any other error or end, the state of the Pod below decides whether to resume.
            _ => {}
        }
        // The time is still the epoch if no line has arrived. The start then stays as it was.
        if splitter.at() > Timestamp::UNIX_EPOCH {
            from = Begin::After(splitter.at());
        }
        sleep(AGAIN_AFTER).await;
        match api.get_opt(member).await {
            // The connection was interrupted, and the container still runs.
            Ok(Some(pod)) if run_of(&pod).as_ref() == Some(run) && is_running(&pod) => {}
            // The API server is unreachable.
            Err(_) => {}
            // This run has ended. The watch starts another task for the next one.
            Ok(_) => return Ok(()),
        }
    }
}

fn parameters(from: Begin) -> LogParams {
    let mut parameters = LogParams {
        container: Some(CONTAINER.to_owned()),
        timestamps: true,
        ..LogParams::default()
    };
    match from {
        Begin::Start => {}
        Begin::Ago(ago) => {
            let seconds = ago.as_secs_f64().ceil() as i64;
            // The API accepts only whole, positive seconds.
            parameters.since_seconds = Some(seconds.max(1));
        }
        Begin::After(at) => parameters.since_time = Some(at),
    }
    parameters
}

/// Reads a log to its end, or until the receiver is closed.
/// Fails if the log cannot be opened, or if its stream breaks.
async fn read(
    api: &Api<Pod>,
    member: &str,
    parameters: &LogParams,
    sender: &mpsc::Sender<MemberLine>,
    splitter: &mut Splitter,
) -> Result<(), kube::Error> {
    let log = api.log_stream(member, parameters).await?;
    let mut log = std::pin::pin!(log);
    let mut bytes = vec![0; READ_BYTES];
    let ended = loop {
        let count = match log.read(&mut bytes).await {
            Ok(0) => break Ok(()),
            Err(error) => break Err(kube::Error::ReadEvents(error)),
            Ok(count) => count,
        };
        for line in splitter.push(&bytes[..count]) {
            if sender.send((member.to_owned(), line)).await.is_err() {
                return Ok(());
            }
        }
    };
    if let Some(line) = splitter.rest() {
        // An error means that the receiver is closed, which ends this task.
        let _ = sender.send((member.to_owned(), line)).await;
    }
    ended
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(uid: &str, restarts: i32, state: serde_json::Value) -> Pod {
        serde_json::from_value(json!({
            "metadata": {"name": "chat-0", "uid": uid},
            "status": {"containerStatuses": [{
                "name": "node", "image": "", "imageID": "", "ready": false,
                "restartCount": restarts, "state": state,
            }]},
        }))
        .expect("a Pod")
    }

    #[test]
    fn log_is_followed_after_its_container_has_started() {
        let running = json!({"running": {}});
        let first = pod("a", 0, running.clone());
        assert!(is_running(&first));
        assert_eq!(run_of(&first), Some(("a".to_owned(), 0)));
        assert_ne!(run_of(&first), run_of(&pod("a", 1, running.clone())));
        assert_ne!(run_of(&first), run_of(&pod("b", 0, running)));
        let waiting = pod("a", 1, json!({"waiting": {"reason": "CrashLoopBackOff"}}));
        assert_eq!(run_of(&waiting), None);
        let ended = pod("a", 1, json!({"terminated": {"exitCode": 1}}));
        assert_eq!(run_of(&ended), Some(("a".to_owned(), 1)));
        assert!(!is_running(&ended));
    }

    #[test]
    fn log_starts_at_the_requested_position() {
        assert_eq!(parameters(Begin::Start).since_seconds, None);
        let short = parameters(Begin::Ago(Duration::from_millis(1_200)));
        assert_eq!(short.since_seconds, Some(2));
        let at = "2026-11-28T10:00:00Z".parse().expect("valid timestamp");
        assert_eq!(parameters(Begin::After(at)).since_time, Some(at));
    }
}
