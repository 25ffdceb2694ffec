//! A node's process.
//!
//! A dedicated thread owns the child process: it starts it, waits for its exit and reaps it. The
//! kernel kills a child when the thread that started it ends, so a test takes its nodes with it,
//! however it ends. Signals are sent only under the lock that reaping takes, and only to a child
//! that is not reaped: another process may get its pid later.

use std::fs::OpenOptions;
use std::io::{self, PipeReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::sync::watch;

use super::network::Namespace;
use super::os::{self, Signal};

/// A pipe that takes no output.
#[derive(Debug, Clone, Copy)]
pub enum Pipe {
    /// Its reader has stopped reading.
    Full,
    /// Its reader has exited.
    Closed,
}

/// A child process.
#[derive(Debug)]
pub struct Process {
    pid: u32,
    /// Whether the child is reaped. Locked while signalling and reaping.
    reaped: Arc<Mutex<bool>>,
    exit: watch::Receiver<Option<ExitStatus>>,
    reaper: Option<JoinHandle<()>>,
    /// Keeps a full pipe open.
    _unread: Option<PipeReader>,
}

impl Process {
    /// Starts a program whose output is appended to a log file, in a network namespace or in that
    /// of the caller. A `pipe` takes the place of the file as standard error.
    pub fn start(
        program: &Path,
        args: &[&Path],
        env: &[(String, String)],
        log: &Path,
        pipe: Option<Pipe>,
        namespace: Option<Arc<Namespace>>,
    ) -> Result<Self> {
        let log_file = OpenOptions::new().create(true).append(true).open(log)?;
        let (stderr, unread) = match pipe {
            None => (Stdio::from(log_file.try_clone()?), None),
            Some(Pipe::Closed) => (io::pipe()?.1.into(), None),
            Some(Pipe::Full) => {
                let (reader, mut writer) = io::pipe()?;
                writer.write_all(&vec![0; os::pipe_capacity(&writer)?])?;
                (writer.into(), Some(reader))
            }
        };
        let mut command = Command::new(program);
        command
            .args(args)
            // The end of the log is shown when it ends with an error; a backtrace would hide the
            // error.
            .env("RUST_LIB_BACKTRACE", "0")
            .envs(env.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(log_file)
            .stderr(stderr);
        os::die_with_parent(&mut command);

        let reaped = Arc::new(Mutex::new(false));
        let (exit_sender, exit) = watch::channel(None);
        let (started_sender, started) = mpsc::sync_channel::<io::Result<u32>>(1);
        let reaper = {
            let reaped = Arc::clone(&reaped);
            std::thread::Builder::new()
                .name("node-process".to_owned())
                .spawn(move || {
                    let entered = namespace.map_or(Ok(()), |namespace| namespace.enter());
                    let child = entered.and_then(|()| command.spawn());
                    run(child, &started_sender, &reaped, &exit_sender);
                })?
        };
        let pid = started
            .recv()
            .context("the thread of the child process ended before the start")?
            .with_context(|| format!("could not start {}", program.display()))?;
        Ok(Self {
            pid,
            reaped,
            exit,
            reaper: Some(reaper),
            _unread: unread,
        })
    }

    /// Returns the process id.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Returns the exit status, or `None` while the process runs.
    pub fn exit_status(&self) -> Option<ExitStatus> {
        *self.exit.borrow()
    }

    /// Sends a signal. Returns an error if the process has exited.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let reaped = self.reaped.lock().unwrap_or_else(PoisonError::into_inner);
        if *reaped {
            bail!("process {} has already exited", self.pid);
        }
        os::signal(self.pid, signal)
            .with_context(|| format!("could not send {signal:?} to process {}", self.pid))
    }

    /// Waits until the process has exited, at most for `limit`.
    pub async fn wait(&mut self, limit: Duration) -> Result<ExitStatus> {
        let ended = self.exit.wait_for(Option::is_some);
        let status = tokio::time::timeout(limit, ended)
            .await
            .with_context(|| format!("process {} still runs after {limit:?}", self.pid))?
            .context("the thread of the child process ended without an exit status")?;
        (*status).context("the exited process has no exit status")
    }

    /// Kills the process and waits until it has exited. Blocks the thread.
    pub fn kill_blocking(&mut self) {
        if self.exit_status().is_none() {
            // The process may exit in between. Then there is nothing to do.
            let _ = self.signal(Signal::Kill);
        }
        if let Some(reaper) = self.reaper.take() {
            let _ = reaper.join();
        }
    }

    /// Returns the physical memory that the process uses now, in bytes.
    pub fn resident_bytes(&self) -> Result<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid))?;
        let kilobytes = status
            .lines()
            .find_map(|line| line.strip_prefix("VmRSS:"))
            .and_then(|rest| rest.trim().strip_suffix("kB"))
            .context("no VmRSS in /proc/<pid>/status")?;
        Ok(kilobytes.trim().parse::<u64>()? * 1024)
    }

    /// Returns the CPU time that the process has used, in seconds.
    pub fn cpu_s(&self) -> Result<f64> {
        /// The unit of `/proc` on Linux.
        const TICKS_PER_S: f64 = 100.0;
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.pid))?;
        let (_, fields) = stat.rsplit_once(')').context("no process name")?;
        let user_and_system = fields.split_whitespace().skip(11).take(2);
        let ticks: Result<f64, _> = user_and_system.map(str::parse::<f64>).sum();
        Ok(ticks? / TICKS_PER_S)
    }

    /// Returns the number of files and sockets that the process has open.
    pub fn open_files(&self) -> Result<usize> {
        Ok(std::fs::read_dir(format!("/proc/{}/fd", self.pid))?.count())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill_blocking();
    }
}

fn run(
    child: io::Result<Child>,
    started: &mpsc::SyncSender<io::Result<u32>>,
    reaped: &Mutex<bool>,
    exit: &watch::Sender<Option<ExitStatus>>,
) {
    let mut child = match child {
        Ok(child) => child,
        Err(error) => {
            // The receiver waits for this message.
            let _ = started.send(Err(error));
            return;
        }
    };
    let _ = started.send(Ok(child.id()));
    let waited = os::wait_without_reaping(child.id());
    let mut reaped = reaped.lock().unwrap_or_else(PoisonError::into_inner);
    match waited.and_then(|()| child.wait()) {
        Ok(status) => {
            *reaped = true;
            exit.send_replace(Some(status));
        }
        Err(error) => eprintln!("could not wait for process {}: {error}", child.id()),
    }
}
