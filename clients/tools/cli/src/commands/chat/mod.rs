//! `carillon chat`: a chat in the terminal.
//!
//! `carillon-sdk` has the conversations and the messages. This module has only keys, commands and
//! drawing: `screen` uses the full terminal, and `plain` reads and writes lines, for scripts and
//! tests. Both show the same views, and have the same commands.
//!
//! The SDK's *outbox* holds the writes that the cluster has not confirmed. Its store is temporary
//! here, so the chat waits for the outbox before it ends, and fails if messages remain.

mod commands;
mod plain;
mod screen;
mod slash;
mod snapshot;
mod views;

use std::io::IsTerminal;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use carillon_client::ConversationId;
use carillon_sdk::{Chat, Options, proto as v1};
use clap::Args;
use futures_util::future::select_all;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::arguments::{Actor, Cluster, Output};
use crate::commands::api;
use crate::failure::advised;
use crate::output;
use commands::wait_for_outbox;
use views::Views;

/// Maximum length of a device ID in the protocol, in characters.
const DEVICE_CHARS_MAX: usize = 64;
/// Maximum number of messages of a timeline: those of the longest `/history`, and two pages.
const WINDOW_ITEMS_MAX: u32 = slash::HISTORY_MAX + 100;
/// Maximum time to wait for the outbox when the chat ends.
const LEAVE_LIMIT: Duration = Duration::from_secs(10);
/// Time after which the chat says that it waits for the outbox.
const LEAVE_NOTICE_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub struct ChatArguments {
    #[command(flatten)]
    actor: Actor,
    /// User of a direct conversation
    #[arg(
        long,
        visible_alias = "to",
        value_name = "USER",
        conflicts_with = "conversation"
    )]
    with: Option<String>,
    /// Conversation ID
    #[arg(short, long, value_name = "ID")]
    conversation: Option<String>,
    /// Device ID (default: made from this machine and terminal)
    #[arg(long, value_name = "ID")]
    device: Option<String>,
    /// Send no read receipts from this chat
    #[arg(long)]
    private_reads: bool,
}

/// Runs the chat until the user leaves.
pub async fn run(
    arguments: ChatArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    if output == Output::Json {
        return Err(advised(
            "the chat has no JSON output",
            "in scripts use `carillon sync --follow -o json` and `carillon send -o json`",
        ));
    }
    let user = &arguments.actor.user;
    let could_not = || format!("cannot connect as {user}");
    // The SDK would retry without limit. This call explains a wrong endpoint or credential.
    let api = api(cluster, user)?;
    let probe = api.call(v1::ListConversationsRequest {
        page_size: 1,
        ..Default::default()
    });
    probe.await.with_context(could_not)?;

    // Before the store exists, so that no signal ends the process and leaves it on disk.
    let mut signals = Signals::listen().context("cannot listen for signals")?;
    // The store is temporary, so that a user can have several chats, and leaves no messages on disk.
    let directory = tempfile::Builder::new()
        .prefix("carillon-chat-")
        .permissions(std::fs::Permissions::from_mode(0o700))
        .tempdir()
        .context("cannot create a temporary directory; set TMPDIR to a writable one")?;
    let mut options = Options::new(&cluster.endpoints, user, directory.path());
    options.is_temporary = true;
    options.credentials = Some(cluster.credentials()?);
    options.device = Some(arguments.device.unwrap_or_else(device_id));
    options.private_reads = arguments.private_reads;
    options.platform = "terminal".to_owned();
    options.app = concat!("carillon/", env!("CARGO_PKG_VERSION")).to_owned();
    options.limits.window_items_max = WINDOW_ITEMS_MAX;
    let chat = Chat::open(options).await.with_context(could_not)?;

    let start = match arguments.with {
        Some(peer) => Some(ConversationId::direct(user, &peer).into()),
        None => arguments.conversation,
    };
    let chatting = async {
        let views = Views::open(chat.clone(), api).await;
        let mut views = views.with_context(could_not)?;
        if fills_terminal() {
            screen::run(&mut views, start).await
        } else {
            plain::run(&mut views, start).await
        }
    };
    let outcome = signals.interrupt(chatting).await;
    // A further signal ends this wait, too.
    let waited = signals.interrupt(leave(&chat)).await;
    let unsent = chat.close().await;
    // Lost messages matter more than the error that has ended the chat.
    // `messages` are still in the outbox, and the cluster has rejected the others.
    match unsent.messages + unsent.rejected {
        0 => outcome.and(waited),
        1 => bail!("1 message may not be stored"),
        count => bail!("{count} messages may not be stored"),
    }
}

/// The signals that end the chat. It handles them, so that it can delete its store.
struct Signals(Vec<Signal>);

impl Signals {
    fn listen() -> std::io::Result<Self> {
        let mut kinds = vec![
            SignalKind::interrupt(),
            SignalKind::terminate(),
            SignalKind::quit(),
        ];
        // A hangup ends the chat, too, unless the process has started with that signal ignored.
        // `libc::signal` returns the previous disposition, and tokio then sets its own handler.
        #[expect(
            unsafe_code,
            reason = "std cannot tell whether nohup has started the process"
        )]
        // SAFETY: ignoring a signal installs no handler.
        let before = unsafe { libc::signal(libc::SIGHUP, libc::SIG_IGN) };
        kinds.extend((before != libc::SIG_IGN).then(SignalKind::hangup));
        kinds
            .into_iter()
            .map(signal)
            .collect::<Result<_, _>>()
            .map(Self)
    }

    /// Runs a task until it ends, or until a signal arrives. A signal is an error if the input is no
    /// terminal, because a script then loses lines.
    async fn interrupt(
        &mut self,
        task: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        let arrivals = self.0.iter_mut().map(|signal| Box::pin(signal.recv()));
        tokio::select! {
            outcome = task => outcome,
            _ = select_all(arrivals) => {
                ensure!(std::io::stdin().is_terminal(), "a signal has ended the chat before its input");
                Ok(())
            }
        }
    }
}

/// Waits for the outbox, which is deleted with the store.
async fn leave(chat: &Chat) -> anyhow::Result<()> {
    if !wait_for_outbox(chat, LEAVE_NOTICE_DELAY).await {
        output::note("waiting until everything is stored; Ctrl-C leaves now")?;
        wait_for_outbox(chat, LEAVE_LIMIT).await;
    }
    Ok(())
}

/// Returns false for scripts, and if log lines would disturb the screen.
fn fills_terminal() -> bool {
    let has_log = std::env::var_os("CARILLON_LOG").is_some() && std::io::stderr().is_terminal();
    std::io::stdin().is_terminal() && std::io::stdout().is_terminal() && !has_log
}

/// Returns a device ID that depends on the machine and the terminal. Two windows of one user are
/// two devices.
fn device_id() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let terminal = std::fs::read_link("/proc/self/fd/0")
        .ok()
        .filter(|_| std::io::stdin().is_terminal())
        .map(|path| path.display().to_string().replace('/', "."));
    // Without a terminal or `/proc`, each run is a new device.
    let place = terminal.unwrap_or_else(|| {
        let random: u64 = rand::random();
        format!(".{random:016x}")
    });
    let text = format!("cli-{}{place}", host.trim());
    text.chars()
        .map(|c| {
            if c.is_ascii_alphanumeric() || c == '.' {
                c
            } else {
                '-'
            }
        })
        .take(DEVICE_CHARS_MAX)
        .collect()
}
