//! `carillon-node drain`: drains the node on this machine before a restart, and waits until it may
//! stop. Containers run it as their pre-stop hook.
//!
//! To *drain* a node is to move its Raft leaderships and its clients' streams to other nodes. It
//! keeps its replicas. The cluster's controller does the work, so this command only requests the
//! drain and polls. A *blocker* is a reason why the drain cannot advance.
//!
//! Has no state. It calls the admin API over the socket in the data directory.

use std::future::Future;
use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use anyhow::{Context as _, bail};
use carillon_config::Config;
use carillon_proto::admin::{
    GetClusterRequest, GetDrainRequest, ListNodesRequest, NodeState, SetNodeStateRequest,
};
use carillon_proto::capacity::disconnect_time_max;
use carillon_proto::client::{self, AdminRequest};
use hyper_util::rt::TokioIo;
use tokio::net::UnixStream;
use tokio::time::Instant;
use tonic::Code;
use tonic::transport::{Channel, Endpoint, Uri};
use tower_service::Service;

use crate::socket::Socket;
use crate::stdout;

/// Interval between progress checks. The controller does not check more often.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout of each call.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which the hook waits for other nodes that are down. If the whole cluster is being
/// stopped, they do not return.
const ABSENCE_MAX: Duration = Duration::from_secs(15);

/// The result of one check of the drain.
enum Progress {
    Done,
    /// The drain runs, and the node still has this many streams.
    Running {
        state: String,
        streams: u32,
    },
    /// The drain waits for nodes that are up.
    Blocked(String),
    /// The drain cannot begin while other nodes are down, or the cluster does not answer.
    WithoutPeers(String),
}

/// Drains the node, and waits until it may stop.
///
/// The time limit is `timeout`, and grows with each stream that has left the node. So a drain that makes no
/// progress ends early, and the graceful stop still has time to move the streams.
///
/// # Errors
/// When the node may not stop in time (the error lists the blockers), or does not answer.
pub async fn drain(config: &Config, timeout: Duration) -> anyhow::Result<()> {
    let began = Instant::now();
    let admin = connect(config.data_dir.clone()).await?;
    let cluster = call(&admin, GetClusterRequest {}).await?;
    if cluster.nodes <= 1 {
        stdout::print("the cluster has a single node: nothing to drain");
        return Ok(());
    }

    let node_id = cluster.answering_node_id;
    let mut reported = String::new();
    let mut peers_seen = Instant::now();
    // The highest number of streams seen, and how many fewer the node has now.
    let (mut streams_most, mut streams_gone) = (0, 0);
    loop {
        // The node that must answer may be briefly unavailable: retry.
        let progress = advance_drain(&admin, node_id).await;
        let progress =
            progress.unwrap_or_else(|status| Progress::WithoutPeers(status.message().to_owned()));
        let blockers = match progress {
            Progress::Done => {
                stdout::print(format!("node {node_id} is drained"));
                return Ok(());
            }
            Progress::Running { state, streams } => {
                peers_seen = Instant::now();
                streams_most = streams.max(streams_most);
                streams_gone = streams_most - streams;
                state
            }
            Progress::Blocked(blockers) => {
                peers_seen = Instant::now();
                blockers
            }
            Progress::WithoutPeers(blockers) if peers_seen.elapsed() >= ABSENCE_MAX => {
                bail!(
                    "node {node_id} is not drained: other nodes were down for {ABSENCE_MAX:?}; last state: {blockers}"
                );
            }
            Progress::WithoutPeers(blockers) => blockers,
        };

        if blockers != reported {
            stdout::print(format!("node {node_id}: {blockers}"));
            reported = blockers;
        }

        let limit = timeout + disconnect_time_max(streams_gone);
        if began.elapsed() + POLL_INTERVAL >= limit {
            bail!("node {node_id} is not drained after {limit:?}; last state: {reported}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Requests the drain unless it was requested before, and reads its progress.
async fn advance_drain(admin: &Channel, node_id: u64) -> Result<Progress, tonic::Status> {
    let nodes = call(admin, ListNodesRequest {}).await?;
    let own = nodes.nodes.iter().find(|node| node.node_id == node_id);
    let state = own.map_or(NodeState::Unspecified, |own| own.state());
    // Do not replace a decommissioning or the mark as lost: such a node loses its leaderships and
    // clients anyway.
    let is_requested = matches!(
        state,
        NodeState::Draining | NodeState::Decommissioning | NodeState::Lost
    );

    if !is_requested {
        let request = SetNodeStateRequest {
            node_id,
            state: NodeState::Draining.into(),
            // With `force`, the cluster would accept that shards become unavailable.
            force: false,
        };
        match call(admin, request).await {
            Ok(_) => {}
            // The cluster cannot do without this node now.
            Err(status) if status.code() == Code::FailedPrecondition => {
                let why = status.message().to_owned();
                return Ok(if nodes.nodes.iter().all(|node| node.up) {
                    Progress::Blocked(why)
                } else {
                    Progress::WithoutPeers(why)
                });
            }
            Err(status) => return Err(status),
        }
    }

    // If all nodes are being stopped, waiting is useless: none can take the leaderships and the
    // clients. `is_requested` is from before the request above, so a new drain gets this test at
    // the next poll.
    let mut others = nodes.nodes.iter().filter(|node| node.node_id != node_id);
    // A cordoned node only gets no new replicas.
    let serves = |state| matches!(state, NodeState::Active | NodeState::Cordoned);
    if is_requested && !others.any(|node| node.up && serves(node.state())) {
        return Ok(Progress::Done);
    }

    let request = GetDrainRequest {
        node_id,
        target_state: NodeState::Draining.into(),
    };
    let drain = call(admin, request).await?;
    // A decommissioning node may also restart once it leads nothing and has no clients.
    let may_stop = drain.done || (drain.leaders_remaining == 0 && drain.sessions_remaining == 0);
    if may_stop {
        return Ok(Progress::Done);
    }

    let mut state = drain.phase().to_string();
    if !drain.blockers.is_empty() {
        state = format!("{state}: {}", drain.blockers.join("; "));
    }
    let streams = drain.sessions_remaining;
    Ok(Progress::Running { state, streams })
}

async fn call<R: AdminRequest>(admin: &Channel, request: R) -> Result<R::Response, tonic::Status> {
    let request = tonic::Request::new(request.encoded());
    client::decode::<R>(client::unary(admin.clone(), R::PATH, request).await?)
}

async fn connect(data_dir: PathBuf) -> anyhow::Result<Channel> {
    // The address is not used: the connector opens the socket.
    let endpoint = Endpoint::from_static("http://local").timeout(ANSWER_TIMEOUT);
    let shown = Socket::Admin.path(&data_dir).display().to_string();
    let channel = endpoint.connect_with_connector(Connector(data_dir)).await;
    channel
        .with_context(|| format!("no node answers at {shown}; is it running, with this data_dir?"))
}

/// A connector that opens the socket in a data directory for every address.
struct Connector(PathBuf);

impl Service<Uri> for Connector {
    type Response = TokioIo<UnixStream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<TokioIo<UnixStream>>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let data_dir = self.0.clone();
        Box::pin(async move {
            let stream = Socket::Admin.connect(&data_dir)?;
            stream.set_nonblocking(true)?;
            UnixStream::from_std(stream).map(TokioIo::new)
        })
    }
}
