//! A single node on an unfriendly machine: it serves, or it does not start and says what to do.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

const PROGRAM: &str = env!("CARGO_BIN_EXE_carillon-node");
/// Time limit for anything that a test waits for.
const LIMIT: Duration = Duration::from_secs(60);

/// The directory and the configuration of a cluster with one node.
struct Machine {
    directory: tempfile::TempDir,
    http: String,
}

/// A node that is killed when it is dropped.
struct Process(Child);

impl Process {
    /// Returns the log of the node once it has failed.
    fn failure(&mut self) -> String {
        until("the node exits", || self.0.try_wait().unwrap().is_some());
        assert!(!self.0.wait().unwrap().success());
        let (stderr, mut log) = (self.0.stderr.as_mut().unwrap(), String::new());
        stderr.read_to_string(&mut log).unwrap();
        log
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Machine {
    fn new() -> Self {
        // No other test listens on this address, so its ports stay free.
        let [_, b, c, d] = std::process::id().to_be_bytes();
        let ip = format!("127.{}.{c}.{d}", b | 0x80);
        let ports = [(); 3].map(|()| TcpListener::bind((ip.as_str(), 0)).unwrap());
        let [client, peer, http] = ports.map(|port| port.local_addr().unwrap().to_string());
        let directory = tempfile::tempdir().unwrap();
        let config = format!(
            "node_id = 1\ncluster_name = 'test'\ndata_dir = 'data'\n\
             [listen]\nclient = '{client}'\npeer = '{peer}'\nhttp = '{http}'\n\
             [[initial_peers]]\nnode_id = 1\npeer_address = '{peer}'\nclient_address = '{client}'\n\
             [cluster]\nshards = 1\nreplication_factor = 1\n[log]\nsegment_bytes = 2097152\n"
        );
        fs::write(directory.path().join("node.toml"), config).unwrap();
        Self { directory, http }
    }

    /// Starts the node after a shell command. No process reads its standard error.
    fn start(&self, before: &str) -> Process {
        let script =
            format!("{before} && exec \"$0\" --dev --config node.toml --existing-cluster=");
        let mut command = Command::new("bash");
        command.args(["-c", &script, PROGRAM]);
        command.current_dir(&self.directory).stderr(Stdio::piped());
        Process(command.spawn().unwrap())
    }

    /// Starts the node, and returns its log once it has failed.
    fn start_error(&self, before: &str) -> String {
        self.start(before).failure()
    }

    fn get(&self, path: &str) -> std::io::Result<String> {
        let (mut stream, mut response) = (TcpStream::connect(&self.http)?, String::new());
        stream.set_read_timeout(Some(LIMIT))?;
        let request = format!("GET {path} HTTP/1.1\r\nhost: node\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes())?;
        stream.read_to_string(&mut response).map(|_| response)
    }

    fn wait_ready(&self) {
        let is_ready = |response: String| response.starts_with("HTTP/1.1 200");
        until("it is ready", || self.get("/readyz").is_ok_and(is_ready));
    }
}

fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !holds() {
        assert!(Instant::now() < deadline, "waiting until {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn node_serves_and_counts_lines_when_standard_error_is_full_or_closed() {
    for is_closed in [false, true] {
        let machine = Machine::new();
        let mut node = machine.start("export CARILLON_NODE__LOGGING__FILTER=trace");
        if is_closed {
            node.0.stderr = None;
        }
        machine.wait_ready();
        until("lines are dropped", || {
            let metrics = machine.get("/metrics").unwrap();
            let count = metrics.split_once("\ncarillon_stderr_lines_dropped_total ");
            !count.unwrap().1.starts_with('0')
        });
        machine.wait_ready();
        kill_process(Pid::from_child(&node.0), Signal::TERM).unwrap();
        until("the node exits", || node.0.try_wait().unwrap().is_some());
        assert!(node.0.wait().unwrap().success());
    }
}

#[test]
fn commands_succeed_when_standard_output_is_closed() {
    let machine = Machine::new();
    let succeeds = |word: &str| {
        // The reading end is dropped at once.
        let (_, writer) = std::io::pipe().unwrap();
        let mut command = Command::new(PROGRAM);
        command.args(["--dev", "--config", "node.toml"]);
        command.args(word.split(' ')).stdout(writer);
        let output = command.current_dir(&machine.directory).output().unwrap();
        assert!(output.status.success(), "{word}: {output:?}");
    };
    succeeds("--check");
    succeeds("init");

    let _node = machine.start("true");
    machine.wait_ready();
    succeeds("probe ready");
    succeeds("drain");
}

#[test]
fn check_rejects_too_few_peers_only_for_a_new_cluster() {
    let machine = Machine::new();
    let check = || {
        let mut command = Command::new(PROGRAM);
        command.args(["--dev", "--config", "node.toml", "--check"]);
        command.env("CARILLON_NODE__CLUSTER__REPLICATION_FACTOR", "3");
        command.current_dir(&machine.directory).output().unwrap()
    };
    let new = check();
    let error = String::from_utf8_lossy(&new.stderr);
    assert!(error.contains("replication_factor: is 3"), "{new:?}");
    fs::create_dir_all(machine.directory.path().join("data/state")).unwrap();
    // An unusable push key is only a warning.
    let file = machine.directory.path().join("node.toml");
    let push = "\n[push.web]\nkey_file = 'missing.pem'\nsubject = 'mailto:ops@example.com'\n";
    fs::write(&file, fs::read_to_string(&file).unwrap() + push).unwrap();
    let existing = check();
    assert!(existing.status.success(), "{existing:?}");
    let said = String::from_utf8_lossy(&existing.stderr);
    assert!(said.contains("warning: the Web Push key"), "{existing:?}");
}

/// The operator reads these keys. It takes exit code 2 for a release without the option.
#[test]
fn release_is_written_without_a_configuration() {
    let machine = Machine::new();
    let file = machine.directory.path().join("release");
    let run = |option| Command::new(PROGRAM).arg(option).arg(&file).output();
    assert!(run("--write-release").unwrap().status.success());
    let (release, max) = (
        env!("CARGO_PKG_VERSION"),
        carillon_config::newest_version().0,
    );
    assert_eq!(
        fs::read_to_string(&file).unwrap(),
        format!(r#"{{"release":"{release}","clusterVersionMin":1,"clusterVersionMax":{max}}}"#)
    );
    assert_eq!(run("--unknown").unwrap().status.code(), Some(2));
}

#[test]
fn node_exits_when_its_files_are_deleted() {
    let machine = Machine::new();
    let mut node = machine.start("true");
    machine.wait_ready();
    fs::remove_dir_all(machine.directory.path().join("data/log")).unwrap();
    let log = node.failure();
    assert!(log.contains("was deleted while the node ran"), "{log}");
}

#[test]
fn node_that_waits_for_its_zone_handles_sigterm() {
    let machine = Machine::new();
    let mut node =
        machine.start("touch zones && export CARILLON_NODE__PLACEMENT__{ZONES_FILE=zones,HOST=a}");
    let status = format!("/proc/{}/status", node.0.id());
    until("the node handles signals", || {
        let status = fs::read_to_string(&status).unwrap();
        let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
        let caught = u64::from_str_radix(caught.unwrap().trim(), 16).unwrap();
        caught & 1 << (Signal::TERM.as_raw() - 1) != 0 && status.contains("carillon-node")
    });
    kill_process(Pid::from_child(&node.0), Signal::TERM).unwrap();
    let log = node.failure();
    assert!(log.contains("stopped by SIGTERM"), "{log}");
}

#[test]
fn node_raises_soft_limits_and_names_the_hard_ones_that_are_too_low() {
    let machine = Machine::new();
    for limit in ["n 64", "u 64", "t 600", "f 1024", "v 8000000", "d 8000000"] {
        let log = machine.start_error(&format!("ulimit -{limit}"));
        assert!(log.contains(&format!("`ulimit -{}`", &limit[..1])), "{log}");
    }
    let _node = machine.start("ulimit -n 512 && ulimit -S -n 64 -f 1 -t 1");
    machine.wait_ready();
}

#[test]
fn single_node_with_truncated_log_starts_only_if_the_loss_is_accepted() {
    let machine = Machine::new();
    let node = machine.start("true");
    machine.wait_ready();
    drop(node);
    let segment = machine.directory.path();
    let segment = segment.join("data/log/0000000000000001.segment");
    let mut bytes = fs::read(&segment).unwrap();
    let last = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    // The process may have been killed during its last write, which then counts as torn.
    bytes[last - 1024..].fill(0);
    fs::write(&segment, &bytes).unwrap();
    let log = machine.start_error("true");
    assert!(log.contains("Damaged data"), "{log}");
    assert!(fs::read(&segment).unwrap() == bytes);
    for before in ["export CARILLON_ACCEPT_DATA_LOSS=true", "true"] {
        let _node = machine.start(before);
        machine.wait_ready();
    }
}
