//! Starts, watches and stops the node processes.
//!
//! This module owns the child processes. An exited node is reported once, and restarted only if it
//! requested that. Signals go only to own processes that have not been waited for, so they never
//! reach a reused process ID.
//!
//! `carillon dev` uses it as the supervisor of its local nodes.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};

use anyhow::Context;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::process::{Child, Command};

use crate::commands::dev::layout::NodePlan;
use crate::failure::{advised, because};
use crate::format::printable;

/// Exit code of a node that an operator has told to restart.
const EXIT_RESTART: i32 = 75;
const BINARY: &str = "carillon-node";
const BINARY_VARIABLE: &str = "CARILLON_NODE_BIN";
/// Beginnings of the lines with which a node reports why it exits.
const ERROR_PREFIXES: [&str; 2] = ["Error: ", "carillon-node: "];
/// Maximum number of bytes to search for such a line, from the end of the log.
const LOG_END_BYTES: u64 = 64 * 1024;

#[derive(Debug)]
pub struct ExitedNode {
    pub node_id: u64,
    pub pid: u32,
    /// Human-readable: `exited with code 1`, `was killed by signal 9`.
    pub how: String,
    /// Whether the node has requested a restart.
    pub restarts: bool,
    /// The error in the node's log, if the node has reported one.
    pub error: Option<String>,
}

impl ExitedNode {
    /// Returns the error of a command whose node has exited too early.
    pub fn into_error(self, message: String, advice: String) -> anyhow::Error {
        match self.error {
            Some(error) => because(anyhow::Error::msg(error), message, advice),
            None => advised(message, advice),
        }
    }
}

#[derive(Debug)]
pub struct Processes {
    children: BTreeMap<u64, RunningNode>,
}

#[derive(Debug)]
struct RunningNode {
    pid: u32,
    child: Child,
    log: PathBuf,
    /// Size of the log when the process started. Errors before it belong to earlier runs.
    log_start: u64,
}

/// Finds the node's executable: from the environment variable, or beside this program.
pub fn find_node_binary() -> anyhow::Result<PathBuf> {
    if let Some(path) = std::env::var_os(BINARY_VARIABLE) {
        let path = PathBuf::from(path);
        if path.is_file() {
            return Ok(path);
        }
        return Err(advised(
            format!(
                "{BINARY_VARIABLE} is set to {}, which does not exist",
                path.display()
            ),
            format!("set it to the {BINARY} executable, or unset it"),
        ));
    }
    let own = std::env::current_exe().context("cannot find the path of this program")?;
    let beside = own.with_file_name(BINARY);
    if beside.is_file() {
        return Ok(beside);
    }
    Err(advised(
        format!("cannot find {BINARY} at {}", beside.display()),
        format!("build it with `make build`, or set {BINARY_VARIABLE} to its path"),
    ))
}

impl Processes {
    /// Starts a node for each plan, and appends its output to its log.
    pub fn start(binary: &Path, plans: &[NodePlan]) -> anyhow::Result<Self> {
        let mut children = BTreeMap::new();
        for plan in plans {
            let running = spawn(binary, plan)
                .with_context(|| format!("cannot start node {}", plan.node_id))?;
            children.insert(plan.node_id, running);
        }
        Ok(Self { children })
    }

    /// Starts an exited node.
    pub fn start_again(&mut self, binary: &Path, plan: &NodePlan) -> anyhow::Result<()> {
        let running =
            spawn(binary, plan).with_context(|| format!("cannot restart node {}", plan.node_id))?;
        self.children.insert(plan.node_id, running);
        Ok(())
    }

    /// Replaces the number that a joining node has in its plan by the ID that the cluster gave it.
    /// That ID is known only after the process has started.
    pub fn renumber(&mut self, number: u64, node_id: u64) {
        if let Some(running) = self.children.remove(&number) {
            self.children.insert(node_id, running);
        }
    }

    pub fn running(&self) -> usize {
        self.children.len()
    }

    pub fn pid(&self, node_id: u64) -> Option<u32> {
        self.children.get(&node_id).map(|running| running.pid)
    }

    /// Waits until a node exits. Never returns if no node runs. Cancel-safe.
    pub async fn first_ended(&mut self) -> ExitedNode {
        let mut waits: FuturesUnordered<_> = self
            .children
            .iter_mut()
            .map(|(id, running)| async move { (*id, running.child.wait().await) })
            .collect();
        let Some((node_id, status)) = waits.next().await else {
            return std::future::pending().await;
        };
        // No `await` follows, so a cancelled call cannot lose an exit.
        drop(waits);
        let ended = self.children.remove(&node_id);
        let pid = ended.as_ref().map_or(0, |ended| ended.pid);
        let error = ended.and_then(|ended| last_error(&ended.log, ended.log_start));
        let code = status.as_ref().ok().and_then(|status| status.code());
        let restarts = code == Some(EXIT_RESTART);
        let how = match status {
            Ok(status) => describe(status),
            Err(error) => format!("cannot be watched: {error}"),
        };
        ExitedNode {
            node_id,
            pid,
            how,
            restarts,
            error,
        }
    }

    /// Waits until all nodes have exited. Cancel-safe.
    pub async fn all_ended(&mut self) {
        while self.running() > 0 {
            self.first_ended().await;
        }
    }

    /// Asks all nodes to stop.
    pub fn terminate(&self) {
        for running in self.children.values() {
            // `id` returns nothing after the child has been waited for.
            if let Some(pid) = running.child.id() {
                terminate(pid);
            }
        }
    }

    pub fn kill(&mut self) {
        for (node_id, running) in &mut self.children {
            if let Err(error) = running.child.start_kill() {
                tracing::warn!(node = node_id, %error, "cannot kill node process");
            }
        }
    }
}

fn spawn(binary: &Path, plan: &NodePlan) -> anyhow::Result<RunningNode> {
    let path = plan.log_path();
    let log = OpenOptions::new()
        .create(true)
        .append(true)
        .open(&path)
        .with_context(|| format!("cannot open {}", path.display()))?;
    let log_start = log.metadata().map_or(0, |log| log.len());
    let errors = log
        .try_clone()
        .with_context(|| format!("cannot open {}", path.display()))?;
    let mut command = std::process::Command::new(binary);
    command
        .arg("--config")
        .arg(plan.config_path())
        .arg("--dev")
        .stdin(Stdio::null())
        .stdout(log)
        .stderr(errors)
        // Ctrl-C in the terminal must only reach this process, which then stops the nodes.
        .process_group(0);
    // An empty ID tells the node that no cluster exists yet, so it may found one without
    // `carillon-node init`. If any node has data, an empty node must not found a second cluster.
    if !plan.has_cluster() {
        command.env("CARILLON_EXISTING_CLUSTER", "");
    }
    stop_with_parent(&mut command);
    let child = Command::from(command)
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("cannot run {}", binary.display()))?;
    let pid = child.id().context("the process exited at once")?;
    Ok(RunningNode {
        pid,
        child,
        log: path,
        log_start,
    })
}

/// Returns the last error that a node has written to its log after `start`, with its causes.
fn last_error(log: &Path, start: u64) -> Option<String> {
    let mut log = File::open(log).ok()?;
    let size = log.metadata().ok()?.len();
    let from = start.max(size.saturating_sub(LOG_END_BYTES));
    log.seek(SeekFrom::Start(from)).ok()?;
    let mut end = Vec::new();
    log.take(LOG_END_BYTES).read_to_end(&mut end).ok()?;
    let end = String::from_utf8_lossy(&end);
    let lines: Vec<&str> = end.lines().collect();
    let (index, error) = lines.iter().enumerate().rev().find_map(|(index, line)| {
        let error = ERROR_PREFIXES
            .iter()
            .find_map(|prefix| line.strip_prefix(*prefix))?;
        Some((index, error))
    })?;
    // anyhow indents the causes, and numbers them if there are several.
    let causes = lines[index + 1..]
        .iter()
        .skip_while(|line| matches!(**line, "" | "Caused by:"))
        .map_while(|line| line.strip_prefix("    "))
        .map(|line| match line.split_once(": ") {
            Some((number, cause)) if number.parse::<u8>().is_ok() => cause,
            _ => line.trim(),
        });
    let parts: Vec<&str> = std::iter::once(error).chain(causes).collect();
    Some(printable(&parts.join(": ")))
}

/// Makes the kernel stop the node when this process dies, also by SIGKILL. Only Linux can do that.
fn stop_with_parent(command: &mut std::process::Command) {
    #[cfg(target_os = "linux")]
    #[expect(
        unsafe_code,
        reason = "std has no function for the parent-death signal"
    )]
    // SAFETY: between fork and exec only prctl is called, which is async-signal-safe.
    unsafe {
        command.pre_exec(|| {
            if libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGTERM) == 0 {
                Ok(())
            } else {
                Err(std::io::Error::last_os_error())
            }
        });
    }
    #[cfg(not(target_os = "linux"))]
    let _ = command;
}

fn terminate(pid: u32) {
    let Ok(pid) = libc::pid_t::try_from(pid) else {
        return;
    };
    #[expect(unsafe_code, reason = "std has no function to send SIGTERM")]
    // SAFETY: kill does not access memory. The process ID belongs to a child that has not been
    // waited for.
    unsafe {
        libc::kill(pid, libc::SIGTERM);
    }
}

fn describe(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(0), _) => "stopped".to_owned(),
        (Some(code), _) => format!("exited with code {code}"),
        (None, Some(signal)) => format!("was killed by signal {signal}"),
        (None, None) => "ended".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_of_an_exit_is_found_in_the_log() {
        let random: u64 = rand::random();
        let path = std::env::temp_dir().join(format!("carillon-log-{random:x}"));
        let earlier = "Error: from an earlier run\n";
        let causes = "Caused by:\n    0: no state\n    1: no disk: sdb";
        let text = format!("{earlier}INFO starting\nError: cannot start\n\n{causes}\nINFO end\n");
        std::fs::write(&path, text).expect("written");
        let error = last_error(&path, earlier.len() as u64);
        assert_eq!(
            error.as_deref(),
            Some("cannot start: no state: no disk: sdb")
        );
        std::fs::write(&path, earlier).expect("written");
        assert_eq!(last_error(&path, earlier.len() as u64), None);
        std::fs::remove_file(&path).expect("removed");
    }

    #[test]
    fn exit_status_is_described_in_words() {
        assert_eq!(describe(ExitStatus::from_raw(0)), "stopped");
        assert_eq!(describe(ExitStatus::from_raw(3 << 8)), "exited with code 3");
        assert_eq!(describe(ExitStatus::from_raw(9)), "was killed by signal 9");
    }
}
