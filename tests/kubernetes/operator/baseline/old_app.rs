//! An app with the baseline's TypeScript SDK, which stays open during the whole upgrade.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_e2e::chat::ChatCluster;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

use super::variable;

/// The two users of the app.
pub const ANN: &str = "old-ann";
pub const BOB: &str = "old-bob";
/// Time limit for a command. The app has a shorter one, and then says what it has waited for.
const COMMAND_LIMIT: Duration = Duration::from_secs(300);

/// The process of `upgrade/old-app.mjs`, which describes the commands.
pub struct OldApp {
    process: Child,
    answers: Lines<BufReader<ChildStdout>>,
}

impl OldApp {
    /// Starts the app, and waits until its users are connected.
    pub async fn start(chat: &ChatCluster) -> Result<Self> {
        let mut node = Command::new("node");
        node.args(["upgrade/old-app.mjs", &variable("CARILLON_BASELINE_SDK")?]);
        node.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = node.kill_on_drop(true).spawn().context("cannot run node")?;
        let output = process.stdout.take().context("the app has no output")?;
        let answers = BufReader::new(output).lines();
        let mut app = Self { process, answers };
        let address = chat.address().await?;
        let (ip, _) = address.rsplit_once(':').context("no port")?;
        app.run(json!({
            "op": "start", "users": [ANN, BOB], "token": chat.secret(),
            "endpoint": chat.web_url(), "ip": ip, "ca": chat.authority().await?,
        }))
        .await?;
        Ok(app)
    }

    /// Checks that Bob's timeline shows all messages of Ann, once and in order.
    pub async fn check(&mut self) -> Result<()> {
        self.run(json!({"op": "check"})).await
    }

    /// Bob opens all rows of his list, and reads them until his badge is 0. Each of these threads
    /// must be among them, with this reply. Ann then sends no further messages.
    pub async fn read_all(&mut self, threads: &[String], reply: &str) -> Result<()> {
        let command = json!({"op": "read_all", "threads": threads, "reply": reply});
        self.run(command).await
    }

    async fn run(&mut self, command: Value) -> Result<()> {
        let input = self
            .process
            .stdin
            .as_mut()
            .context("the app has no input")?;
        input.write_all(format!("{command}\n").as_bytes()).await?;
        let failed = format!("the old app has failed at {}; see above", command["op"]);
        let answer = timeout(COMMAND_LIMIT, self.answers.next_line()).await;
        let answer = answer.context(failed.clone())??.unwrap_or_default();
        ensure!(answer.starts_with("ok"), "{failed}");
        println!("the old app: {answer}");
        Ok(())
    }
}
