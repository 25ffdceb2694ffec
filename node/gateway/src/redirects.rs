//! Sends streams to other nodes for balance, proximity or a canary. The [`Scheduler`] decides; this
//! module gives it the streams and the reports of the other nodes, and executes its plans.
//!
//! Owner of the state: the mutex around the scheduler. No session is locked while it is held.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use carillon_api::error::{Failure, Reason};
use carillon_clock::{grid, now};
use carillon_control::map::{META_SHARD, NodeState};
use carillon_control::streams::{
    Client, NodeReport, Proximity, Readiness, RedirectReason, Scheduler,
};
use carillon_core::NodeId;
use carillon_core::records::Record as _;
use carillon_ports::overload::OverloadMonitor;
use carillon_proto::v1;
use carillon_routing::cluster::Cluster;
use carillon_routing::frames::STREAMS;
use parking_lot::Mutex;
use rand::seq::SliceRandom as _;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::metrics::GatewayMetrics;
use crate::session::SessionTable;

/// Interval of plans and reports. The scheduler counts in this unit.
const PLAN_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of nodes in a `Welcome`, and of the round trips that a client reports.
const NODES_LISTED_MAX: usize = 8;

/// The scheduler of this node's streams, with its inputs.
pub(crate) struct Redirects {
    scheduler: Mutex<Scheduler>,
    started: Instant,
    cluster: Arc<Cluster>,
    sessions: Arc<SessionTable>,
    metrics: Arc<GatewayMetrics>,
}

impl Redirects {
    pub fn new(
        scheduler: Scheduler,
        cluster: Arc<Cluster>,
        sessions: Arc<SessionTable>,
        metrics: Arc<GatewayMetrics>,
    ) -> Self {
        Self {
            scheduler: Mutex::new(scheduler),
            started: Instant::now(),
            cluster,
            sessions,
            metrics,
        }
    }

    fn now_s(&self) -> u64 {
        self.started.elapsed().as_secs()
    }

    /// Checks that this node takes a client's stream.
    ///
    /// # Errors
    /// UNAVAILABLE when this node is the canary of other clients.
    pub fn admit(&self, client: &Client) -> Result<(), Failure> {
        if self.scheduler.lock().admit(client, self.now_s()) {
            return Ok(());
        }
        self.metrics.redirect(RedirectReason::Canary);
        let message = "this node is the canary of other clients; connect to another node";
        Err(Failure::new(Reason::Draining, message))
    }

    /// Adds a live stream.
    pub fn open(&self, number: u64, client: Client) {
        self.scheduler.lock().open(number, client, self.now_s());
    }

    /// Removes a stream that is ending.
    pub fn close(&self, number: u64) {
        self.scheduler.lock().close(number);
    }

    /// Records what the client of a stream has measured.
    pub fn set_round_trips(&self, number: u64, round_trips: &v1::RoundTrips) {
        let zones = round_trips.zones.iter().take(NODES_LISTED_MAX);
        let zones: Vec<_> = zones.map(|one| (&*one.zone, one.duration_ms)).collect();
        let proximity = Proximity::measured(&zones);
        self.scheduler.lock().set_measured(number, proximity);
    }

    /// The nodes for a client's `Welcome`. It measures one of each zone, unless that has no use.
    pub fn nodes(&self, client: &Client) -> Vec<v1::NodeAddress> {
        let mut nodes: Vec<_> = {
            let scheduler = self.scheduler.lock();
            scheduler.nodes_for(client).filter_map(address).collect()
        };
        nodes.shuffle(&mut rand::rng());
        let (mut listed, mut rest) = (Vec::<v1::NodeAddress>::new(), Vec::new());
        for node in nodes {
            if listed.len() < NODES_LISTED_MAX && listed.iter().all(|one| one.zone != node.zone) {
                listed.push(node);
            } else {
                rest.push(node);
            }
        }
        if listed.len() > 1 && !client.is_pinned && client.proximity == Proximity::ANY {
            listed.iter_mut().for_each(|node| node.measure = true);
        }
        listed.append(&mut rest);
        listed.truncate(NODES_LISTED_MAX);
        listed
    }

    /// Whether a client of this node may find another one.
    pub fn has_serving_peer(&self) -> bool {
        let scheduler = self.scheduler.lock();
        let mut serving = scheduler.serving();
        serving.any(|node| self.cluster.is_up(node))
    }

    /// Records the report of another node.
    pub fn record(&self, node: NodeId, body: &Bytes) {
        let Ok(mut report) = NodeReport::decode(body) else {
            return tracing::debug!(peer = node.0, "ignored malformed report of streams");
        };
        // A node that has just started may not know its state yet.
        let state = self.cluster.meta().node_state(node);
        if state.is_none_or(|state| state.is_draining() || state == NodeState::Lost) {
            report.readiness = Readiness::Unavailable;
        }
        self.scheduler.lock().record(node, report, self.now_s());
    }

    /// Redirects streams and reports to the other nodes, until the node stops.
    pub async fn run(&self, ready: &watch::Receiver<bool>, overload: &OverloadMonitor) {
        let mut ticks = grid::interval(PLAN_INTERVAL);
        loop {
            ticks.tick().await;
            let is_ready = *ready.borrow();
            self.plan(if !is_ready || self.sessions.is_draining() {
                Readiness::Unavailable
            } else if overload.is_shedding() || self.sessions.is_full() {
                Readiness::Overloaded
            } else {
                Readiness::Ready
            });
        }
    }

    fn plan(&self, readiness: Readiness) {
        let (meta, now_s) = (self.cluster.meta(), self.now_s());
        let mut scheduler = self.scheduler.lock();
        scheduler.set_canary(meta.canary_at(now()));
        let mut planned = Vec::new();
        for redirect in scheduler.plan(readiness, now_s, &mut rand::random::<f64>) {
            let target = scheduler.others().find(|(id, _)| *id == redirect.target);
            planned.push((redirect, target.and_then(|(_, report)| address(report))));
        }
        let next_nodes = scheduler.targets().filter_map(|(_, one)| address(one));
        let next_nodes = next_nodes.collect();
        let report = scheduler.report(now_s);
        drop(scheduler);

        self.sessions.set_next_nodes(next_nodes);
        for (redirect, next_node) in planned {
            let message = match redirect.reason {
                RedirectReason::Balance => "this node has more streams than others; reconnect",
                RedirectReason::Proximity => "another node is nearer; reconnect",
                RedirectReason::Canary => "a canary release assigns another node; reconnect",
            };
            let session = self.sessions.get(redirect.stream);
            if session.is_some_and(|session| session.send_away(message, 0, next_node)) {
                self.metrics.redirect(redirect.reason);
            }
        }
        let peers = self.cluster.linked_peers().into_iter();
        for link in peers.filter_map(|peer| self.cluster.relay(peer)) {
            // The next report replaces one that the link rejects.
            let _ = link.send(STREAMS, META_SHARD, 0, |body| report.encode(body));
        }
    }
}

/// The public addresses of a node, if it has any.
fn address(report: &NodeReport) -> Option<v1::NodeAddress> {
    let is_public = !report.client_address.is_empty() || !report.web_address.is_empty();
    is_public.then(|| v1::NodeAddress {
        client_address: report.client_address.clone(),
        web_address: report.web_address.clone(),
        zone: report.zone.0.clone(),
        measure: false,
    })
}
