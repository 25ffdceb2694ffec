//! A local port that forwards to a port of any ready member, through the API server. The admin
//! port and the console's port also lead to members that are not ready, if there is no other.
//!
//! A *member* is a Pod of the cluster. `kubectl port-forward` stays with one Pod, and ends with it.
//! This one chooses a Pod for each connection, so it survives a rolling restart.
//!
//! A task owns the listener and one task for each connection. All of them end when the [`Forward`]
//! is dropped. Each connection goes to one Pod and closes with it. The next connection prefers the
//! same Pod while that works. There are at most [`CONNECTIONS_MAX`] connections. Further ones wait
//! to be accepted.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::{ListParams, Portforwarder};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};

use super::connect::Connection;
use super::pods::{Choice, name, no_ready_member, reachable, selector};
use carillon_cli::failure::{advised, because};

/// Maximum number of concurrent connections.
const CONNECTIONS_MAX: usize = 64;
/// Time for the API server to reach a Pod before the next one is tried.
const REACH_LIMIT: Duration = Duration::from_secs(3);
/// Pause after a connection could not be accepted, so that open files can be closed.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The target of the last connection, and its problem.
#[derive(Debug, Clone, Default)]
pub(super) struct State {
    /// The Pod of the last connection.
    pub(super) through: Option<String>,
    /// Why a connection could not be forwarded, since the last successful one.
    pub(super) trouble: Option<String>,
}

/// A local port that forwards to a cluster until it is dropped.
pub(super) struct Forward {
    address: SocketAddr,
    state: watch::Receiver<State>,
    route: Arc<PodRoute>,
    task: JoinHandle<()>,
}

impl Forward {
    /// Opens a port-forward. With `local_port` 0 it uses any free port.
    pub(super) async fn open(
        connection: &Connection,
        cluster: &str,
        port: u16,
        local_port: u16,
    ) -> anyhow::Result<Self> {
        Self::open_at(connection, cluster, None, port, local_port).await
    }

    /// Like [`Forward::open`], but with a `member` all connections go to that one.
    pub(super) async fn open_at(
        connection: &Connection,
        cluster: &str,
        member: Option<&str>,
        port: u16,
        local_port: u16,
    ) -> anyhow::Result<Self> {
        let route = PodRoute::new(connection, cluster, member, port);

        // Report an unusable cluster at once, with the cause.
        let mut pods = connection.member_pods(cluster).await?;
        pods.retain(|pod| member.is_none_or(|member| name(pod) == member));
        let serving = reachable(&pods, port);
        if serving.is_empty() {
            return Err(no_ready_member(cluster, &pods));
        }
        if let Err(error) = route.reach(&serving).await {
            return Err(match error {
                PortForwardError::Kube(error) => {
                    connection.resource_error("get and create", "pods/portforward", error)
                }
                PortForwardError::Timeout(pod) => advised(
                    format!("the API server cannot reach {pod} within {REACH_LIMIT:?}"),
                    "check that `kubectl port-forward` to this Pod works",
                ),
            });
        }

        Self::listen(route, local_port).await
    }

    /// Opens a local port for one member. It calls the API server only when a client connects, so a
    /// command can have one for each member.
    pub(super) async fn on_demand(
        connection: &Connection,
        cluster: &str,
        member: &str,
        port: u16,
    ) -> anyhow::Result<Self> {
        Self::listen(PodRoute::new(connection, cluster, Some(member), port), 0).await
    }

    async fn listen(route: Arc<PodRoute>, local_port: u16) -> anyhow::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, local_port)).await;
        let listener = listener.map_err(|error| {
            let what = format!("cannot listen on 127.0.0.1:{local_port}");
            because(error, what, "choose another --local-port, or omit it")
        })?;
        Ok(Self {
            address: listener.local_addr()?,
            state: route.state.subscribe(),
            route: route.clone(),
            task: tokio::spawn(serve(listener, route)),
        })
    }

    /// Returns the local address with a host name that is in the members' certificates.
    pub(super) fn endpoint(&self) -> String {
        format!("localhost:{}", self.address.port())
    }

    /// Returns the member to which a connection goes now. Later ones stay there while it works.
    pub(super) async fn member(&self) -> anyhow::Result<String> {
        let (member, forwarder) = self.route.connect().await.ok_or_else(|| {
            let trouble = self.trouble().unwrap_or_default();
            advised(
                format!("cannot reach a member: {trouble}"),
                "check the cluster with: kubectl carillon status NAME",
            )
        })?;
        // The connection was needed only to choose the member.
        forwarder.abort();
        Ok(member)
    }

    /// Sends the next connections to this member, while it works.
    pub(super) fn prefer(&self, member: &str) {
        self.route.choice().worked(member);
    }

    pub(super) fn state(&self) -> watch::Receiver<State> {
        self.state.clone()
    }

    /// Returns why the last connection could not be forwarded, if it failed.
    pub(super) fn trouble(&self) -> Option<String> {
        self.state.borrow().trouble.clone()
    }
}

impl Drop for Forward {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Accepts connections. All of them close when this future is dropped.
async fn serve(listener: TcpListener, route: Arc<PodRoute>) {
    let seats = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let mut running = JoinSet::new();
    while let Ok(seat) = seats.clone().acquire_owned().await {
        // Remove finished tasks, so that the set does not grow.
        while running.try_join_next().is_some() {}
        let accepted = match listener.accept().await {
            Ok((accepted, _)) => accepted,
            Err(error) => {
                route.report_trouble(format!("cannot accept connections: {error}"));
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let route = route.clone();
        running.spawn(async move {
            route.forward(accepted).await;
            drop(seat);
        });
    }
}

/// Why a Pod could not be reached.
enum PortForwardError {
    Kube(kube::Error),
    Timeout(String),
}

impl PortForwardError {
    fn text(&self, pod: &str) -> String {
        match self {
            Self::Kube(error) => format!("{pod}: {error}"),
            Self::Timeout(pod) => format!("{pod}: not reachable within {REACH_LIMIT:?}"),
        }
    }
}

/// Selects a member for each connection.
struct PodRoute {
    pods: Api<Pod>,
    members: ListParams,
    port: u16,
    /// Orders the Pods: the last one that worked comes first, and those that failed last.
    choice: Mutex<Choice>,
    state: watch::Sender<State>,
}

impl PodRoute {
    fn new(connection: &Connection, cluster: &str, member: Option<&str>, port: u16) -> Arc<Self> {
        let mut members = ListParams::default().labels(&selector(cluster));
        members.field_selector = member.map(|member| format!("metadata.name={member}"));
        Arc::new(Self {
            pods: connection.all(),
            members,
            port,
            choice: Mutex::default(),
            state: watch::Sender::new(State::default()),
        })
    }

    /// Connects to a member. After a failure, the state has the reason.
    async fn connect(&self) -> Option<(String, Portforwarder)> {
        let trouble = match timeout(REACH_LIMIT, self.pods.list(&self.members)).await {
            Ok(Ok(pods)) => {
                let serving = reachable(&pods.items, self.port);
                if !serving.is_empty() {
                    return self.reach(&serving).await.ok();
                }
                "no ready member".to_owned()
            }
            Ok(Err(error)) => format!("cannot list the Pods: {error}"),
            Err(_) => "no answer from the API server".to_owned(),
        };
        self.report_trouble(trouble);
        None
    }

    /// Forwards one connection until one of its ends closes it.
    async fn forward(&self, mut local: TcpStream) {
        // Send small frames without delay, if the socket supports it.
        let _ = local.set_nodelay(true);
        let Some((pod, mut forwarder)) = self.connect().await else {
            return;
        };
        let Some(mut remote) = forwarder.take_stream(self.port) else {
            return;
        };
        // The kubelet reports on a separate channel if it cannot reach the port in the Pod.
        let remote_error = forwarder.take_error(self.port);
        let remote_error = async {
            match remote_error {
                Some(remote_error) => match remote_error.await {
                    Some(text) => text,
                    // The connection was forwarded. Copying detects its end.
                    None => std::future::pending().await,
                },
                None => std::future::pending().await,
            }
        };
        // Cancel-safe: the connection ends with either branch, so no data is lost.
        tokio::select! {
            _ = copy_bidirectional(&mut local, &mut remote) => {}
            text = remote_error => {
                self.choice().failed(&pod);
                self.report_trouble(format!("{pod}: {}", text.trim()));
            }
        }
        forwarder.abort();
    }

    /// Connects to the first reachable Pod. Returns the last error if there is none.
    async fn reach(&self, serving: &[String]) -> Result<(String, Portforwarder), PortForwardError> {
        let mut last = None;
        let order = self.choice().order(serving);
        for pod in order {
            let reached = timeout(REACH_LIMIT, self.pods.portforward(&pod, &[self.port])).await;
            let error = match reached {
                Ok(Ok(forwarder)) => {
                    self.choice().worked(&pod);
                    self.state.send_replace(State {
                        through: Some(pod.clone()),
                        trouble: None,
                    });
                    return Ok((pod, forwarder));
                }
                Ok(Err(error)) => PortForwardError::Kube(error),
                Err(_) => PortForwardError::Timeout(pod.clone()),
            };
            self.choice().failed(&pod);
            self.report_trouble(error.text(&pod));
            last = Some(error);
        }
        Err(last.unwrap_or_else(|| PortForwardError::Timeout("a member".to_owned())))
    }

    /// Locks the choice for a short time. A panic under the lock leaves no partial change.
    fn choice(&self) -> std::sync::MutexGuard<'_, Choice> {
        self.choice.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn report_trouble(&self, trouble: String) {
        self.state
            .send_modify(|state| state.trouble = Some(trouble));
    }
}
