//! The command line as its users call it: `kubectl carillon`, or `carillon kubernetes`.

use std::env;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use carillon_crds::ImCluster;
use carillon_e2e::chat::{Kind, NAME, READY_LIMIT, Test, Trial};
use carillon_e2e::until;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::DeleteParams;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

/// The users who chat through the command line.
const ANN: &str = "plugin-ann";
const BEN: &str = "plugin-ben";
/// Time limit for a line of output from a running command.
const SAYS_LIMIT: Duration = Duration::from_secs(120);
/// Time limit for a chat command.
const CHAT_LIMIT: Duration = Duration::from_secs(60);

/// Returns the command `carillon`.
pub fn command() -> anyhow::Result<Command> {
    let command = env::var_os("CARILLON_COMMAND");
    let command = command.context("CARILLON_COMMAND is not set; run `make e2e`")?;
    let mut command = Command::new(command);
    command.kill_on_drop(true);
    Ok(command)
}

/// Returns the command `carillon kubernetes …` in the trial's namespace.
fn plugin(trial: &Trial, arguments: &[&str]) -> anyhow::Result<Command> {
    let mut command = command()?;
    command.args(["kubernetes", "--namespace", &trial.chat.namespace.name]);
    command.args(arguments);
    Ok(command)
}

/// Runs `carillon kubernetes …`, and waits until it has exited.
pub async fn carillon(trial: &Trial, arguments: &[&str]) -> anyhow::Result<Output> {
    Ok(plugin(trial, arguments)?.output().await?)
}

/// Runs a command whose output may be long, and returns its output without printing it.
async fn quiet(trial: &Trial, arguments: &[&str]) -> anyhow::Result<String> {
    let Output {
        status,
        stdout,
        stderr,
    } = carillon(trial, arguments).await?;
    let stderr = String::from_utf8_lossy(&stderr);
    ensure!(
        status.success(),
        "{arguments:?} exited with {status}: {stderr}"
    );
    Ok(String::from_utf8(stdout)?)
}

pub async fn printed(trial: &Trial, arguments: &[&str]) -> anyhow::Result<String> {
    let Output {
        status,
        stdout,
        stderr,
    } = carillon(trial, arguments).await?;
    let (stdout, stderr) = (String::from_utf8(stdout)?, String::from_utf8(stderr)?);
    println!(
        "$ carillon kubernetes {}\n{stdout}{stderr}",
        arguments.join(" ")
    );
    ensure!(status.success(), "{arguments:?} exited with {status}");
    Ok(stdout)
}

async fn rejected(trial: &Trial, arguments: &[&str], said: &str) -> anyhow::Result<()> {
    let Output { status, stderr, .. } = carillon(trial, arguments).await?;
    let stderr = String::from_utf8(stderr)?;
    ensure!(!status.success(), "{arguments:?} was accepted");
    ensure!(stderr.contains(said), "{arguments:?}: {stderr}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn cli_shows_and_changes_cluster() -> anyhow::Result<()> {
    let test = "the command";
    Test::new(test, json!({}), Kind::Planned)
        .run(async |trial| {
            let screen = printed(trial, &["status", NAME]).await?;
            for said in ["matches its spec", "nodes 3/3", "chat-2", "clients chat-"] {
                ensure!(screen.contains(said), "the output does not contain {said}");
            }
            printed(trial, &["pause", NAME]).await?;
            printed(trial, &["restart", NAME]).await?;
            let waits = carillon(trial, &["wait", NAME, "--timeout", "5"]).await?;
            ensure!(
                waits.status.code() == Some(3),
                "`wait` did not time out on a paused rollout: {waits:?}"
            );
            let said = String::from_utf8(waits.stdout)?;
            ensure!(
                said.contains("not done within 5s"),
                "unexpected output: {said}"
            );
            printed(trial, &["resume", NAME]).await?;
            let steps = printed(trial, &["wait", NAME]).await?;
            for said in ["chat-0", "chat-1", "chat-2", "matches its spec"] {
                ensure!(steps.contains(said), "the steps do not contain {said}");
            }
            rejected(trial, &["console", NAME], "the console of chat is off").await?;
            rejected(trial, &["status", "other"], "imcluster other in namespace").await?;
            rejected(
                trial,
                &["scale", NAME, "2"],
                "at least spec.replicationFactor",
            )
            .await?;
            let unknown = ["scale", NAME, "4", "--remove", "chat-9"];
            rejected(trial, &unknown, "member chat-9 does not exist").await
        })
        .await
}

/// A command that runs until it is dropped, and its output: one JSON value per line.
struct RunningCommand {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl RunningCommand {
    fn start(trial: &Trial, arguments: &[&str]) -> anyhow::Result<Self> {
        let mut command = plugin(trial, arguments)?;
        let mut child = command.stdout(Stdio::piped()).spawn()?;
        let stdout = child
            .stdout
            .take()
            .context("the process has no standard output")?;
        let lines = BufReader::new(stdout).lines();
        Ok(Self { child, lines })
    }

    /// Returns the next value that `wanted` accepts.
    async fn says(&mut self, what: &str, wanted: impl Fn(&Value) -> bool) -> anyhow::Result<Value> {
        let reading = async {
            while let Some(line) = self.lines.next_line().await? {
                let said: Value = serde_json::from_str(&line).context(line)?;
                if wanted(&said) {
                    return Ok(said);
                }
            }
            bail!("the command exited before it printed {what}")
        };
        let said = timeout(SAYS_LIMIT, reading).await;
        said.with_context(|| format!("the command did not print {what} within {SAYS_LIMIT:?}"))?
    }

    async fn end(mut self) -> anyhow::Result<()> {
        Ok(self.child.kill().await?)
    }
}

/// Signs in with the link of `console` as a browser that trusts `ca`, and lists the problems.
pub async fn sign_in_to_console(trial: &Trial, ca: &str) -> anyhow::Result<()> {
    let mut console = RunningCommand::start(trial, &["console", NAME, "--no-browser"])?;
    let link = timeout(SAYS_LIMIT, console.lines.next_line()).await??;
    let link = link.context("the command exited before it printed a link")?;
    let (url, token) = link.split_once("/#/login/").context("not a link")?;
    let client = reqwest::Client::builder()
        .tls_certs_only([reqwest::Certificate::from_pem(ca.as_bytes())?])
        .no_proxy()
        .timeout(CHAT_LIMIT)
        .build()?;
    let post = |path: &str, body: Value| {
        let request = client.post(format!("{url}/{path}")).header("origin", url);
        let request = request.header("content-type", "application/json");
        request.body(body.to_string())
    };
    let list_problems = || post("carillon.admin.v1.Admin/ListProblems", json!({}));
    let anonymous = list_problems().send().await?.status();
    ensure!(anonymous == 401, "without a session: {anonymous}");
    let session = post("session", json!({"link": token})).send().await?;
    let session = session.error_for_status()?;
    let cookie = session.headers().get("set-cookie").context("no cookie")?;
    let (cookie, _) = cookie.to_str()?.split_once(';').context("no attributes")?;
    let answer = list_problems().header("cookie", cookie).send().await?;
    let (status, text) = (answer.status(), answer.text().await?);
    let is_object = serde_json::from_str::<Value>(&text).is_ok_and(|body| body.is_object());
    ensure!(status == 200 && is_object, "ListProblems: {status} {text}");
    console.end().await
}

/// Checks that `chat` reaches the cluster with the CA that the command finds itself.
pub async fn chat_connects(trial: &Trial) -> anyhow::Result<()> {
    let folder = Folder::create(trial)?;
    let token = token_file(trial, &folder)?;
    typed_chat(trial, &token).await.map(drop)
}

/// A directory with files of a test. It is deleted with this value.
struct Folder(PathBuf);

impl Folder {
    fn create(trial: &Trial) -> anyhow::Result<Self> {
        let path = env::temp_dir().join(&trial.chat.namespace.name);
        fs::create_dir(&path)?;
        Ok(Self(path))
    }

    fn file(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // Best effort: remaining files are in the temporary directory.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Creates a file with the API key that only its owner can read.
fn token_file(trial: &Trial, folder: &Folder) -> anyhow::Result<String> {
    let path = folder.file("secret");
    let mut options = OpenOptions::new();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path)?;
    file.write_all(trial.chat.secret().as_bytes())?;
    Ok(path)
}

fn node_of(cluster: &ImCluster, member: &str) -> anyhow::Result<u64> {
    let mut members = cluster.status.iter().flat_map(|status| &status.members);
    let found = members.find(|other| other.name == member);
    let id = found.and_then(|member| member.node_id);
    id.with_context(|| format!("{member} has no node id"))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn cli_reaches_admin_api() -> anyhow::Result<()> {
    let test = "the command and the admin API";
    Test::new(test, json!({}), Kind::Planned)
        .run(async |trial| {
            let status = printed(trial, &["admin", NAME, "status"]).await?;
            ensure!(
                status.contains("3 of 3 up"),
                "not all nodes are up: {status}"
            );
            let nodes = printed(trial, &["admin", NAME, "nodes", "-o", "json"]).await?;
            let nodes: Value = serde_json::from_str(&nodes)?;
            let count = nodes["nodes"].as_array().map(Vec::len);
            ensure!(count == Some(3), "expected three nodes: {nodes}");
            cordon(trial).await?;
            transfer_leader(trial).await?;
            drain(trial).await
        })
        .await
}

async fn cordon(trial: &Trial) -> anyhow::Result<()> {
    rejected(
        trial,
        &["cordon", NAME, "chat-9"],
        "member chat-9 does not exist",
    )
    .await?;
    let node = node_of(&trial.chat.ready().await?, "chat-1")?;
    let said = printed(trial, &["cordon", NAME, "chat-1"]).await?;
    let cordoned = format!("chat-1 (node {node}) is cordoned");
    ensure!(said.contains(&cordoned), "unexpected output: {said}");
    let said = printed(trial, &["uncordon", NAME, "chat-1"]).await?;
    let active = format!("chat-1 (node {node}) is active");
    ensure!(said.contains(&active), "unexpected output: {said}");
    Ok(())
}

/// Each member has a replica of each shard, so any other member can become leader.
async fn transfer_leader(trial: &Trial) -> anyhow::Result<()> {
    let shards = printed(trial, &["admin", NAME, "shards", "1", "-o", "json"]).await?;
    let shards: Value = serde_json::from_str(&shards)?;
    let leader = shards["shards"][0]["leader_node_id"].as_u64();
    let leader = leader.context("shard 1 has no leader")?;
    let cluster = trial.chat.ready().await?;
    let mut other = None;
    for member in ["chat-0", "chat-1", "chat-2"] {
        let node = node_of(&cluster, member)?;
        if node != leader {
            other = Some((member, node));
        }
    }
    let (member, node) = other.context("there is no other member")?;
    let said = printed(trial, &["transfer-leader", NAME, "1", member]).await?;
    let led = format!("the leader of shard 1 is {member} (node {node})");
    ensure!(said.contains(&led), "unexpected output: {said}");
    Ok(())
}

/// The operator ends drains that it did not start, so the test pauses it first.
async fn drain(trial: &Trial) -> anyhow::Result<()> {
    let wanted = ["drain", NAME, "chat-0", "--wait"];
    rejected(trial, &wanted, "would end the drain of chat-0").await?;
    trial.chat.change(json!({"paused": true})).await?;
    let seen = |seen: &ImCluster| {
        let observed = seen
            .status
            .as_ref()
            .and_then(|status| status.observed_generation);
        observed == seen.metadata.generation
    };
    let still = trial.chat.until("to be paused", READY_LIMIT, seen).await?;
    let node = node_of(&still, "chat-0")?;
    let said = printed(trial, &wanted).await?;
    let drained = format!("chat-0 (node {node}) is draining");
    ensure!(said.contains(&drained), "unexpected output: {said}");
    ensure!(
        said.contains(" 0 leaders"),
        "chat-0 still leads shards: {said}"
    );
    let said = printed(trial, &["drain", NAME, "chat-0", "--status", "-o", "json"]).await?;
    let said: Value = serde_json::from_str(&said)?;
    ensure!(
        said["done"] == true && said["member"] == "chat-0",
        "unexpected output: {said}"
    );
    let said = printed(trial, &["drain", NAME, "chat-0", "--cancel"]).await?;
    let active = format!("chat-0 (node {node}) is active");
    ensure!(said.contains(&active), "unexpected output: {said}");
    trial.chat.becomes(json!({"paused": false})).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn cli_forwards_ports_and_follows_logs() -> anyhow::Result<()> {
    let test = "the command's port-forward, chat and logs";
    Test::new(test, json!({}), Kind::Planned)
        .run(async |trial| {
            let folder = Folder::create(trial)?;
            let token = token_file(trial, &folder)?;
            let ca = folder.file("ca.crt");
            let arguments = ["port-forward", NAME, "--ca-file", &ca, "-o", "json"];
            let mut forward = RunningCommand::start(trial, &arguments)?;
            let said = forward.says("the endpoint", |said| said["endpoint"].is_string());
            let said = said.await?;
            let endpoint = said["endpoint"].as_str().unwrap_or_default();
            let through = ForwardedCluster {
                endpoint,
                ca: &ca,
                token: &token,
            };
            through.send("before a Pod was recreated").await?;
            let led = forward.says("the member behind the port", |said| {
                said["through"].is_string()
            });
            let member = led.await?["through"].clone();
            let member = member.as_str().unwrap_or_default();

            logs(trial, member).await?;
            // The Pod behind the forwarded port was recreated.
            through.send("after a Pod was recreated").await?;
            chat(trial, &token).await?;
            bench(trial, &token).await?;
            let history = ["history", "--as", BEN, "--with", ANN];
            let history = through.carillon(&history).await?;
            for text in ["before a Pod", "after a Pod", "typed into a chat"] {
                ensure!(history.contains(text), "{text} is not in {history}");
            }
            forward.end().await
        })
        .await
}

async fn bench(trial: &Trial, token: &str) -> anyhow::Result<()> {
    let load = ["--rate", "5", "--seconds", "3", "--groups", "2"];
    let bench = [
        &["bench", NAME, "--token-file", token, "-o", "json"][..],
        &load,
    ]
    .concat();
    rejected(trial, &bench, "compete with those of your users").await?;
    let report = printed(trial, &[&bench[..], &["--confirm", "bench"]].concat()).await?;
    let report: Value = serde_json::from_str(&report)?;
    ensure!(report["stored"] == 15 && report["failed"] == 0, "{report}");
    Ok(())
}

/// A cluster behind a forwarded port.
struct ForwardedCluster<'a> {
    endpoint: &'a str,
    ca: &'a str,
    token: &'a str,
}

impl ForwardedCluster<'_> {
    async fn carillon(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let Self {
            endpoint,
            ca,
            token,
        } = self;
        let mut command = command()?;
        command.args(["--endpoint", endpoint, "--ca", ca, "--token-file", token]);
        let ran = command.args(arguments).output().await?;
        let errors = String::from_utf8_lossy(&ran.stderr);
        ensure!(ran.status.success(), "{arguments:?} failed: {errors}");
        Ok(String::from_utf8(ran.stdout)?)
    }

    async fn send(&self, text: &str) -> anyhow::Result<()> {
        let send = ["send", "--as", ANN, "--to", BEN, text];
        self.carillon(&send).await.map(drop)
    }
}

/// The log continues with the recreated Pod.
async fn logs(trial: &Trial, member: &str) -> anyhow::Result<()> {
    let all = quiet(trial, &["logs", NAME]).await?;
    for name in ["chat-0", "chat-1", "chat-2"] {
        let said = all.lines().any(|line| line.starts_with(name));
        ensure!(said, "{name} has no log lines");
    }
    let one = quiet(trial, &["logs", NAME, member, "--since", "1h"]).await?;
    ensure!(!one.is_empty(), "{member} has no log lines");
    let only = one.lines().all(|line| line.starts_with(member));
    ensure!(only, "the log of {member} has lines of other members");
    rejected(trial, &["logs", NAME, "chat-9"], "chat-9 has no Pod").await?;

    let mut log = RunningCommand::start(trial, &["logs", NAME, "--follow", "-o", "json"])?;
    log.says("a log line", |said| said["member"] == member)
        .await?;
    let pods = trial.chat.namespace.api::<Pod>();
    let before = pods.get(member).await?;
    pods.delete(member, &DeleteParams::default()).await?;
    let new = |seen: &Pod| seen.metadata.uid != before.metadata.uid;
    let made = until(&pods, member, "to be recreated", READY_LIMIT, new).await?;
    let made = made
        .metadata
        .creation_timestamp
        .context("the Pod has no creation time")?;
    let made = made.0.as_millisecond();
    let later = |said: &Value| {
        let at = said["at"].as_str().and_then(|at| at.parse().ok());
        let at = at.map(|at: k8s_openapi::jiff::Timestamp| at.as_millisecond());
        said["member"] == member && at.is_some_and(|at| at > made)
    };
    log.says("a log line of the new Pod", later).await?;
    log.end().await?;
    trial.chat.ready().await.map(drop)
}

async fn chat(trial: &Trial, token: &str) -> anyhow::Result<()> {
    rejected(trial, &["chat", NAME, "--user", ANN], "requires a token").await?;
    let stdout = typed_chat(trial, token).await?;
    let earlier = stdout.contains("after a Pod was recreated");
    ensure!(earlier, "the chat does not show the conversation: {stdout}");
    Ok(())
}

/// Types a message into `chat`, and returns its output.
async fn typed_chat(trial: &Trial, token: &str) -> anyhow::Result<String> {
    let arguments = [
        "chat",
        NAME,
        "--user",
        ANN,
        "--with",
        BEN,
        "--token-file",
        token,
    ];
    let mut command = plugin(trial, &arguments)?;
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn()?;
    let mut typed = child
        .stdin
        .take()
        .context("the process has no standard input")?;
    typed.write_all(b"typed into a chat\n").await?;
    // The end of the input ends the chat.
    drop(typed);
    let ended = timeout(CHAT_LIMIT, child.wait_with_output()).await;
    let Output {
        status,
        stdout,
        stderr,
    } = ended.context("the chat did not end")??;
    let (stdout, stderr) = (String::from_utf8(stdout)?, String::from_utf8(stderr)?);
    ensure!(status.success(), "the chat exited with {status}: {stderr}");
    Ok(stdout)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn support_bundle_is_complete_and_has_no_secrets() -> anyhow::Result<()> {
    Test::new("a support bundle", json!({}), Kind::Planned)
        .run(async |trial| {
            let folder = Folder::create(trial)?;
            let file = folder.file("bundle.tar.gz");
            let said = printed(
                trial,
                &["support-bundle", NAME, "--to", &file, "-o", "json"],
            )
            .await?;
            let said: Value = serde_json::from_str(&said)?;
            let missing = said["missing"]
                .as_array()
                .context("the output has no list of missing files")?;
            for one in missing {
                // The test harness kills operators at the same time.
                let name = one["file"].as_str().unwrap_or_default();
                ensure!(name.starts_with("operator/"), "{one} is missing");
            }
            rejected(
                trial,
                &["support-bundle", NAME, "--to", &file],
                "already exists",
            )
            .await?;
            let names = tar("-tzf", Path::new(&file)).await?;
            for name in [
                "imcluster.json",
                "events.json",
                "pods.json",
                "persistentvolumeclaims.json",
                "services.json",
                "poddisruptionbudgets.json",
                "configmaps.json",
                "networkpolicies.json",
                "imshards.json",
                "nodes.json",
                "logs/chat-0.node.log",
                "operator/pods.json",
                "admin/status.json",
                "admin/settings.json",
                "bundle.json",
            ] {
                let there = names.lines().any(|line| line.ends_with(name));
                ensure!(there, "{name} is not in the support bundle: {names}");
            }
            let all = tar("-xzOf", Path::new(&file)).await?;
            ensure!(all.contains("chat-2") && all.contains("topology.kubernetes.io/zone"));
            ensure!(
                !all.contains("PRIVATE KEY"),
                "a private key is in the support bundle"
            );
            for (whose, secret) in secrets(trial).await? {
                ensure!(
                    !all.contains(&secret),
                    "the support bundle contains {whose}"
                );
            }
            Ok(())
        })
        .await
}

async fn tar(how: &str, file: &Path) -> anyhow::Result<String> {
    let ran = Command::new("tar").arg(how).arg(file).output().await?;
    ensure!(
        ran.status.success(),
        "{}",
        String::from_utf8_lossy(&ran.stderr)
    );
    Ok(String::from_utf8_lossy(&ran.stdout).into_owned())
}

/// Returns every secret line in the namespace, with the name of its source.
async fn secrets(trial: &Trial) -> anyhow::Result<Vec<(String, String)>> {
    /// Shorter lines could occur anywhere.
    const SECRET_BYTES_MIN: usize = 16;
    let mut all = vec![("the API key".to_owned(), trial.chat.secret().to_owned())];
    let objects = trial.chat.namespace.api::<Secret>();
    for secret in objects.list(&Default::default()).await?.items {
        let name = secret.metadata.name.unwrap_or_default();
        for (key, ByteString(bytes)) in secret.data.unwrap_or_default() {
            // Certificates are not secret.
            if key.ends_with(".crt") {
                continue;
            }
            let text = String::from_utf8_lossy(&bytes).into_owned();
            let lines = text.lines().filter(|line| line.len() >= SECRET_BYTES_MIN);
            all.extend(lines.map(|line| (format!("{key} of {name}"), line.to_owned())));
        }
    }
    let keys = all
        .iter()
        .filter(|(whose, _)| whose.starts_with("tls.key of"));
    ensure!(
        keys.count() > 3,
        "the private keys of the members were not found"
    );
    Ok(all)
}
