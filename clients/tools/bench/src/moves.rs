//! Measures replica moves. The benchmark fills the cluster, moves all replicas off a node and back,
//! and measures the effect on clients.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use carillon_client::{AdminClient, Client, ConversationId, admin_proto as proto, text};
use clap::Args;
use indicatif::ProgressBar;
use rand::{Rng as _, rngs::StdRng};
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::steady::{SteadyArguments, SteadyLoad, SteadyReport, seconds};
use super::{Targets, say};
use crate::load::meter::Nanos;
use carillon_cli::duration::parse_duration;
use carillon_cli::output;

/// Interval between two queries of the moves.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Number of consecutive queries without moves after which a node counts as done.
const QUIET_POLLS: u32 = 20;
const FILLER_BYTES: usize = 50_000;
/// Characters of filler messages.
const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
/// Number of filled conversations, so that all shards get data.
const FILLED: usize = 256;
const FILLERS_IN_FLIGHT: usize = 32;

#[derive(Debug, Args)]
pub struct MovesArguments {
    #[command(flatten)]
    load: SteadyArguments,
    /// Data to store before the measurement, GiB
    #[arg(long, default_value_t = 1.0)]
    gib: f64,
    /// Node ID of the node to empty and to fill again
    ///
    /// The cluster needs more nodes than replicas.
    #[arg(long, default_value_t = 4)]
    node: u64,
    /// Maximum time for each of the two
    #[arg(long, default_value = "10m", value_parser = parse_duration)]
    timeout: Duration,
}

#[derive(Debug, Serialize)]
pub struct MovesReport {
    stored_bytes: u64,
    emptied: Phase,
    filled: Phase,
}

/// One direction: off the node, or back.
#[derive(Debug, Serialize)]
struct Phase {
    replicas: u32,
    /// Size of the moved data on the node.
    bytes: u64,
    took_s: f64,
    bytes_per_s: f64,
    #[serde(flatten)]
    seen: SteadyReport,
}

/// Fills the cluster, moves replicas, and measures.
pub async fn run(arguments: &MovesArguments, targets: &Targets) -> anyhow::Result<MovesReport> {
    let admin = AdminClient::new(&targets.endpoints)?;
    let before = node(&admin, arguments.node).await?;
    if before.replicas_placed == 0 {
        bail!("node {} has no replicas", arguments.node);
    }

    let bytes = (arguments.gib * f64::from(1 << 30)) as u64;
    let stored_bytes = fill(bytes, targets).await?;
    settle(&admin, arguments).await?;

    let before_emptying = node(&admin, arguments.node).await?;
    let emptied = phase(
        arguments,
        targets,
        &admin,
        proto::NodeState::Decommissioning,
    )
    .await?;
    let filled = phase(arguments, targets, &admin, proto::NodeState::Active).await?;
    Ok(MovesReport {
        stored_bytes,
        emptied: emptied.of(&before_emptying),
        filled: filled.of(&node(&admin, arguments.node).await?),
    })
}

async fn node(admin: &AdminClient, id: u64) -> anyhow::Result<proto::NodeStatus> {
    let nodes = admin.list_nodes().await;
    let nodes = nodes.context("cannot list the nodes")?;
    let node = nodes.into_iter().find(|node| node.node_id == id);
    node.with_context(|| {
        format!("node {id} does not exist; start the cluster with `carillon dev --nodes 4`")
    })
}

/// Stores this amount of incompressible text for offline users.
pub(super) async fn fill(bytes: u64, targets: &Targets) -> anyhow::Result<u64> {
    let user = format!("bench-filler-{:x}", rand::random::<u32>());
    let client = Client::builder(targets.endpoints.iter().cloned())
        .user(user.clone())
        .device("bench")
        .connect()
        .await
        .context("cannot connect the senders")?;
    let client = Arc::new(client);
    let rooms = (0..FILLED).map(|n| ConversationId::direct(&user, &format!("{user}-away-{n}")));
    let rooms: Vec<ConversationId> = rooms.collect();
    let mut rng = rand::make_rng::<StdRng>();
    let mut filler = vec![0; FILLER_BYTES];

    say(&format!("storing {} MiB", bytes >> 20));
    let bar = ProgressBar::new(bytes);
    let (mut sends, mut sent) = (JoinSet::new(), 0);
    for room in rooms.iter().cycle() {
        if sent >= bytes {
            break;
        }
        rng.fill_bytes(&mut filler);
        let letters = filler
            .iter()
            .map(|byte| char::from(LETTERS[usize::from(byte % 64)]));
        let body: String = letters.collect();
        sent += body.len() as u64;
        let (client, room) = (client.clone(), room.clone());
        sends.spawn(async move { client.send(room, text(&body)).await.map(drop) });
        while sends.len() >= FILLERS_IN_FLIGHT
            && let Some(done) = sends.join_next().await
        {
            done.context("a sender stopped")?
                .context("cannot store the data")?;
        }
        bar.set_position(sent);
    }

    while let Some(done) = sends.join_next().await {
        done.context("a sender stopped")?
            .context("cannot store the data")?;
    }
    bar.finish_and_clear();
    Ok(sent)
}

/// Waits until the node has the desired replicas, and no move is running.
async fn settle(admin: &AdminClient, arguments: &MovesArguments) -> anyhow::Result<()> {
    let deadline = Instant::now() + arguments.timeout;
    let mut quiet = 0;
    while quiet < QUIET_POLLS {
        let moves = admin.call(proto::ListMovesRequest {}).await;
        let node = node(admin, arguments.node).await?;
        let settled = moves.is_ok_and(|moves| moves.moves.is_empty())
            && node.replicas == node.replicas_placed;
        quiet = if settled { quiet + 1 } else { 0 };
        if Instant::now() >= deadline {
            bail!(
                "the moves of node {} are not complete after {:?}",
                arguments.node,
                arguments.timeout
            );
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// A measured direction, without its size.
struct PhaseMeasurement {
    took_s: f64,
    seen: SteadyReport,
}

/// Sets the node's state under a steady client load, and measures the moves that follow.
async fn phase(
    arguments: &MovesArguments,
    targets: &Targets,
    admin: &AdminClient,
    state: proto::NodeState,
) -> anyhow::Result<PhaseMeasurement> {
    let load = SteadyLoad::start(&arguments.load, targets).await?;
    say(match state {
        proto::NodeState::Active => "filling the node",
        _ => "emptying the node",
    });
    let began: Nanos = load.now_ns();
    let set = admin.set_node_state(arguments.node, state, false).await;
    set.context("cannot set the state of the node")?;
    settle(admin, arguments).await?;

    // `settle` keeps polling after the last move. That time is not part of the moves.
    let quiet_time = POLL_INTERVAL * QUIET_POLLS;
    let took_s = seconds(load.now_ns() - began) - quiet_time.as_secs_f64();
    Ok(PhaseMeasurement {
        took_s,
        seen: load.end().await?,
    })
}

impl PhaseMeasurement {
    fn of(self, node: &proto::NodeStatus) -> Phase {
        let bytes = node.state_bytes;
        Phase {
            replicas: node.replicas,
            bytes,
            took_s: self.took_s,
            bytes_per_s: bytes as f64 / self.took_s.max(f64::MIN_POSITIVE),
            seen: self.seen,
        }
    }
}

impl MovesReport {
    pub fn show(&self) -> io::Result<()> {
        let mib = |bytes: f64| bytes / f64::from(1 << 20);
        output::line(&format!("{:.0} MiB stored", mib(self.stored_bytes as f64)))?;
        for (what, phase) in [("emptied", &self.emptied), ("filled", &self.filled)] {
            output::line(&format!(
                "a node with {} replicas, {:.0} MiB, {what} in {:.1} s, {:.1} MiB/s, under {}",
                phase.replicas,
                mib(phase.bytes as f64),
                phase.took_s,
                mib(phase.bytes_per_s),
                phase.seen.load(),
            ))?;
            phase.seen.show()?;
        }
        Ok(())
    }
}
