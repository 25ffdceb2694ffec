//! All sessions of this node, and whether it accepts new ones.
//!
//! A *session* is the state of one client stream. A *waiting call* is a `Sync` that waits for
//! entries. Both hold a permit, and count against `sessions_max`. A *drain* moves the clients to
//! other nodes. It spreads them over some time, so that they do not all reconnect at once.
//!
//! Owner of the state: [`SessionTable`]. Each session owns its own state.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use carillon_api::error::Failure;
use carillon_auth::caller::Caller;
use carillon_core::NodeId;
use carillon_proto::v1::NodeAddress;
use carillon_telemetry::trace::Tracer;
use parking_lot::Mutex;
use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::admission::limits::Limits;
use crate::metrics::GatewayMetrics;
use crate::session::Session;
use crate::session::permits::{SessionPermit, SessionPermits};

/// Whether new streams are accepted and existing ones may stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Open,
    /// The node is draining: clients reconnect to other nodes, spread over this time.
    Draining {
        spread: Duration,
    },
    /// Like `Draining`, because the node stops. It accepts no stream again.
    Stopping {
        spread: Duration,
    },
    /// The stopping node has asked all clients to go.
    Closed,
}

/// The shortest time between two clients of a stopping node. It matters only for waiting calls, and if
/// no other node takes streams.
const STOP_TIME_PER_CLIENT: Duration = Duration::from_micros(250);

/// The sessions of this node. It admits new ones, and ends all of them when the node drains.
pub struct SessionTable {
    node: NodeId,
    limits: Arc<Limits>,
    metrics: Arc<GatewayMetrics>,
    tracer: Option<Arc<Tracer>>,
    permits: Arc<SessionPermits>,
    sessions: Mutex<HashMap<u64, Weak<Session>>>,
    session_counter: AtomicU64,
    /// Random, so that session ids differ between two runs of a node.
    boot_id: u32,
    phase: watch::Sender<Phase>,
    /// The public addresses of the nodes that take the clients of a drain.
    next_nodes: Mutex<Vec<NodeAddress>>,
}

impl SessionTable {
    pub(crate) fn new(
        node: NodeId,
        limits: Arc<Limits>,
        metrics: Arc<GatewayMetrics>,
        tracer: Option<Arc<Tracer>>,
    ) -> Self {
        Self {
            node,
            limits,
            metrics,
            tracer,
            permits: Arc::default(),
            sessions: Mutex::default(),
            session_counter: AtomicU64::new(0),
            boot_id: rand::rng().random(),
            phase: watch::Sender::new(Phase::Open),
            next_nodes: Mutex::default(),
        }
    }

    /// The sessions that are open now.
    pub(crate) fn all(&self) -> Vec<Weak<Session>> {
        self.sessions.lock().values().cloned().collect()
    }

    /// The session with this number, if it is open.
    pub(crate) fn get(&self, number: u64) -> Option<Arc<Session>> {
        self.sessions.lock().get(&number)?.upgrade()
    }

    /// Sets the nodes to which a drain sends clients.
    pub(crate) fn set_next_nodes(&self, nodes: Vec<NodeAddress>) {
        *self.next_nodes.lock() = nodes;
    }

    /// One of the nodes to which a drain sends clients.
    pub(crate) fn next_node(&self) -> Option<NodeAddress> {
        self.next_nodes.lock().choose(&mut rand::rng()).cloned()
    }

    /// Whether a further stream would exceed `sessions_max`.
    pub fn is_full(&self) -> bool {
        self.count() >= self.limits.sessions_max
    }

    /// Whether this node shuts down.
    pub(crate) fn is_stopping(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Stopping { .. } | Phase::Closed)
    }

    /// The number of streams and of waiting `Sync` calls.
    pub fn count(&self) -> usize {
        self.permits.in_use()
    }

    /// Rejects new streams for good, because the node stops. Returns the shortest time over which its
    /// clients go.
    pub fn begin_stop(&self) -> Duration {
        let clients = u32::try_from(self.count()).unwrap_or(u32::MAX);
        let spread = STOP_TIME_PER_CLIENT * clients;
        self.set_phase(Phase::Stopping { spread });
        spread
    }

    /// Waits up to `max_wait` until all streams are closed and handed over, and all waiting calls
    /// have ended.
    pub async fn close(&self, max_wait: Duration) {
        self.phase.send_replace(Phase::Closed);
        if tokio::time::timeout(max_wait, self.permits.empty())
            .await
            .is_err()
        {
            tracing::warn!(
                sessions = self.count(),
                "clients did not disconnect in time"
            );
        }
    }

    /// Accepts streams again, unless the node is shutting down.
    pub fn open(&self) {
        self.set_phase(Phase::Open);
    }

    /// Stops accepting streams, because the node is drained. Waiting calls end over `spread`.
    /// Open streams stay: the caller moves them with `Gateway::move_clients`.
    pub fn begin_drain(&self, spread: Duration) {
        self.set_phase(Phase::Draining { spread });
    }

    /// Asks the connected clients to reconnect at once, one after the other over `spread`, because
    /// their address now leads to another cluster. Cancel-safe.
    pub(crate) async fn disconnect_all(&self, spread: Duration) {
        let mut sessions = self.all();
        sessions.shuffle(&mut rand::rng());
        let pause = spread / u32::try_from(sessions.len().max(1)).unwrap_or(u32::MAX);
        let began = Instant::now();
        for (number, session) in (0..).zip(sessions) {
            tokio::time::sleep_until(began + pause * number).await;
            if let Some(session) = session.upgrade() {
                // No delay and no other node: the client reconnects to the address that it knows.
                session.drain(0, None);
            }
        }
    }

    /// Changes the phase, unless the node stops: the end of a drain must not open it again.
    fn set_phase(&self, phase: Phase) {
        self.phase.send_if_modified(|now| {
            let is_final = matches!(now, Phase::Stopping { .. } | Phase::Closed);
            let changes = !is_final && *now != phase;
            if changes {
                *now = phase;
            }
            changes
        });
    }

    /// Whether this node rejects new streams, because it is drained or stops.
    pub fn is_draining(&self) -> bool {
        *self.phase.borrow() != Phase::Open
    }

    /// Waits until [`SessionTable::is_draining`] returns this value. Cancel-safe.
    pub async fn wait_for_draining(&self, is_draining: bool) {
        let mut phase = self.phase.subscribe();
        let reached = phase.wait_for(|now| (*now != Phase::Open) == is_draining);
        // This fails only without a sender, and `self` has it.
        let _ = reached.await;
    }

    /// Waits until a waiting call must end: after a random part of the spread of a drain or a stop.
    pub(crate) async fn wait_for_disconnect_turn(&self) {
        let mut phase = self.phase.subscribe();
        loop {
            let now = phase
                .wait_for(|phase| *phase != Phase::Open)
                .await
                .map(|now| *now);
            // In the phase `Closed`, the call must end at once.
            let Ok(Phase::Draining { spread } | Phase::Stopping { spread }) = now else {
                return;
            };
            let delay = rand::rng().random_range(Duration::ZERO..=spread);
            tokio::select! {
                () = tokio::time::sleep(delay) => return,
                // The drain has ended, or the new phase has another spread: decide again.
                _ = phase.changed() => {}
            }
        }
    }

    /// Acquires a permit for a stream or a waiting call.
    pub(crate) fn admit(&self) -> Result<SessionPermit, Failure> {
        if self.is_draining() {
            return Err(Failure::draining());
        }
        self.permits.acquire(self.limits.sessions_max)
    }

    /// Opens a session; returns it with its number on this node.
    pub(crate) fn open_session(&self, caller: Caller) -> Result<(u64, Arc<Session>), Failure> {
        let permit = self.admit()?;
        let session = Session::new(
            self.limits.session_queue_bytes_max,
            self.metrics.clone(),
            self.tracer.clone(),
            caller,
            permit,
        );
        let number = self.session_counter.fetch_add(1, Ordering::Relaxed);
        self.sessions
            .lock()
            .insert(number, Arc::downgrade(&session));
        if self.is_draining() {
            // The drain may have begun after `admit`, and listed the sessions before this one was
            // inserted. The client reconnects without a delay (0).
            session.drain(0, self.next_node());
        }
        Ok((number, session))
    }

    pub(crate) fn close_session(&self, number: u64) {
        self.sessions.lock().remove(&number);
    }

    /// The session's id, unique in the cluster.
    pub(crate) fn session_id(&self, number: u64) -> String {
        format!("{}-{:08x}-{number}", self.node, self.boot_id)
    }
}
