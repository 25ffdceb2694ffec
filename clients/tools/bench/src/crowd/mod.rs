//! A crowd of mostly idle devices that reconnect like the SDKs. The load injects no faults: it
//! reports what the devices see in each second, while an operator or a script stops nodes.
//!
//! A process has a limit of open files, so worker processes hold the devices. The first process
//! asks them for their counts with a line on stdin, and they end when their stdin closes.

mod attempts;
mod counts;
mod device;
mod nodes;
mod stream;

use std::os::fd::AsFd as _;
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context;
use carillon_cli::arguments::{Cluster, Output};
use carillon_cli::duration::parse_duration;
use carillon_cli::output;
use clap::Args;
use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::unix::pipe;
use tokio::process::{ChildStdin, ChildStdout, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::LocalSet;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use crate::devices::parse_share;
use crate::nodes::raise_open_files;
use crate::say;
use counts::{Counts, Second};
use device::Crowd;
use nodes::Nodes;

const DEVICES_PER_WORKER_MAX: usize = 15_000;
/// The files of a process besides the sockets of its WebSockets.
const OTHER_FILES: usize = 2_000;
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub struct CrowdArguments {
    /// Devices, each of another user
    #[arg(long, default_value_t = 4_000, value_parser = clap::value_parser!(u32).range(2..=1_000_000))]
    devices: u32,
    /// Users whose presence each device watches
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(0..=200))]
    watches: u32,
    /// Sends per second, of all connected devices
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    rate: u32,
    /// Duration of the load, including the first connect
    #[arg(long, default_value = "60s", value_parser = parse_duration)]
    duration: Duration,
    /// Use gRPC streams on shared connections, not WebSockets
    #[arg(long)]
    grpc: bool,
    /// Web ports of the nodes, in the order of the endpoints
    ///
    /// By default the endpoints with 400 added to each port, as in `carillon dev`.
    #[arg(long = "web-endpoint", value_name = "HOST:PORT", value_delimiter = ',')]
    web_endpoints: Vec<String>,
    /// Share of the devices that ignore the nodes' delays
    #[arg(long, value_name = "SHARE", default_value = "0", value_parser = parse_share)]
    impatient_share: f64,
    /// Apply --impatient-share only after the signal SIGUSR1
    #[arg(long)]
    impatient_after_signal: bool,
    /// Run as the worker process with this index
    #[arg(long, hide = true)]
    pub worker: Option<usize>,
}

impl CrowdArguments {
    fn workers(&self) -> usize {
        (self.devices as usize).div_ceil(DEVICES_PER_WORKER_MAX)
    }
}

/// Runs the load, and prints a line for each second. Returns all seconds.
pub async fn run(
    arguments: &CrowdArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<Vec<Second>> {
    let mut impatience = signal(SignalKind::user_defined1())?;
    let mut obeys = arguments.impatient_after_signal;

    say("storing a message in each conversation");
    let nodes = Nodes::new(arguments, cluster)?;
    nodes.create_conversations(arguments.devices).await?;
    drop(nodes);

    say(&format!("connecting {} devices", arguments.devices));
    let workers = (0..arguments.workers()).map(Worker::start);
    let mut workers = workers.collect::<anyhow::Result<Vec<_>>>()?;
    let began = Instant::now();
    let mut ticks = interval_at(began + REPORT_INTERVAL, REPORT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let mut seconds = Vec::new();
    while began.elapsed() < arguments.duration {
        ticks.tick().await;
        obeys &= impatience.recv().now_or_never().is_none();
        let counts = try_join_all(workers.iter_mut().map(|worker| worker.ask(obeys))).await?;
        let second = Second::new(began.elapsed(), counts);
        match output {
            Output::Table => output::line(&second.to_string())?,
            Output::Json => output::json_line(&serde_json::to_value(&second)?)?,
        }
        seconds.push(second);
    }
    anyhow::ensure!(
        seconds.iter().any(Second::has_connected_device),
        "no device has connected; check --endpoint and --web-endpoint"
    );
    if output == Output::Table {
        output::line(&counts::summary(&seconds))?;
    }
    Ok(seconds)
}

/// The pipes to a worker process.
struct Worker {
    questions: ChildStdin,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Worker {
    fn start(index: usize) -> anyhow::Result<Self> {
        let mut child = Command::new(std::env::current_exe()?)
            .args(std::env::args_os().skip(1))
            .arg(format!("--worker={index}"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot start a worker process")?;
        Ok(Self {
            questions: child.stdin.take().expect("stdin is a pipe"),
            answers: BufReader::new(child.stdout.take().expect("stdout is a pipe")).lines(),
        })
    }

    /// Tells the worker whether all devices obey delays, and returns its counts.
    async fn ask(&mut self, obeys: bool) -> anyhow::Result<Counts> {
        let ended = "a worker process has ended; see its error above";
        let question = format!("{obeys}\n");
        let asked = self.questions.write_all(question.as_bytes()).await;
        asked.context(ended)?;
        let answer = self.answers.next_line().await?.context(ended)?;
        serde_json::from_str(&answer).context(ended)
    }
}

/// Holds the devices of one worker process until its stdin closes.
pub async fn work(
    arguments: &CrowdArguments,
    cluster: &Cluster,
    index: usize,
) -> anyhow::Result<()> {
    let crowd = Crowd::new(arguments, Nodes::new(arguments, cluster)?, index);
    let files = OTHER_FILES + if arguments.grpc { 0 } else { crowd.len() };
    raise_open_files(files as u64)
        .with_context(|| format!("cannot open {files} files; raise `ulimit -n`, or add --grpc"))?;

    let stdin = std::io::stdin().as_fd().try_clone_to_owned()?;
    let mut questions = BufReader::new(pipe::Receiver::from_owned_fd(stdin)?).lines();
    let tasks = LocalSet::new();
    tasks.spawn_local(crowd.clone().connect());
    tasks.spawn_local(crowd.clone().send_probes());
    let answer = async {
        while let Some(obeys) = questions.next_line().await? {
            crowd.obeys.set(obeys.parse()?);
            output::line(&serde_json::to_string(&crowd.take_counts())?)?;
        }
        Ok(())
    };
    tasks.run_until(answer).await
}
