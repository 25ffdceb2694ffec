//! Sends streams to other nodes: to even out the load, to bring a client nearer, or for a canary (a
//! node that tries a new release). The [`Scheduler`] decides. This module gives it the streams and
//! the reports of the other nodes, and executes its plans.
//!
//! Each second, a node makes a *plan*, a list of streams with their targets, and sends the other
//! nodes a *report* of its load and readiness. A redirect ends a stream and names the node to
//! connect to. A *pinned* client is never redirected.
//!
//! Owner of the state: the mutex around the scheduler. No session is locked while it is held.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use carillon_api::error::{Failure, Reason};
use carillon_clock::{grid, now};
use carillon_control::map::{META_SHARD, NodeState};
use carillon_control::streams::{
    Client, NodeReport, Proximity, Readiness, Redirect, RedirectReason, Scheduler,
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
use crate::session::{Session, SessionTable};

/// Interval of plans and reports. The scheduler counts in this unit.
const PLAN_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of redirected devices that have no new stream yet. So the targets set the pace.
const WINDOW: usize = 64;
/// Interval at which planned redirects look for space in that window.
const BATCH_INTERVAL: Duration = Duration::from_millis(20);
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

    /// The scheduler's clock: the seconds since the start of this node.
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

    /// Adds a live stream. `number` is that of its session, by which a plan names it.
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

    /// The nodes for a client's `Welcome`. The client must measure the round trip to one node of
    /// each zone, unless it is pinned, has a preference, or there is only one zone.
    pub fn nodes(&self, client: &Client) -> Vec<v1::NodeAddress> {
        let mut nodes: Vec<_> = {
            let scheduler = self.scheduler.lock();
            scheduler.nodes_for(client).filter_map(address).collect()
        };
        nodes.shuffle(&mut rand::rng());

        // One node of each zone comes first.
        let (mut listed, mut rest) = (Vec::<v1::NodeAddress>::new(), Vec::new());
        for node in nodes {
            if listed.len() < NODES_LISTED_MAX && listed.iter().all(|one| one.zone != node.zone) {
                listed.push(node);
            } else {
                rest.push(node);
            }
        }
        // `Proximity::ANY` means that the client has no preference among the zones.
        if listed.len() > 1 && !client.is_pinned && client.proximity == Proximity::ANY {
            listed.iter_mut().for_each(|node| node.measure = true);
        }

        listed.append(&mut rest);
        listed.truncate(NODES_LISTED_MAX);
        listed
    }

    /// The number of other nodes that a client of this node may find.
    pub fn serving_peers(&self) -> usize {
        let scheduler = self.scheduler.lock();
        let serving = scheduler.serving();
        serving.filter(|node| self.cluster.is_up(*node)).count()
    }

    /// Records the report of another node.
    pub fn record(&self, node: NodeId, body: &Bytes) {
        let Ok(mut report) = NodeReport::decode(body) else {
            return tracing::debug!(peer = node.0, "ignored malformed report of streams");
        };
        // A node that has just started may not know yet that it is draining or lost. So the
        // cluster's record overrides its report.
        let state = self.cluster.meta().node_state(node);
        if state.is_none_or(|state| state.is_draining() || state == NodeState::Lost) {
            report.readiness = Readiness::Unavailable;
        }
        self.scheduler.lock().record(node, report, self.now_s());
    }

    /// Redirects streams and reports to the other nodes, until the node stops. `has_crowd` tells
    /// whether streams that this node has turned away have yet to return.
    pub async fn run(
        &self,
        ready: &watch::Receiver<bool>,
        overload: &OverloadMonitor,
        has_crowd: impl Fn() -> bool,
    ) {
        let mut ticks = grid::interval(PLAN_INTERVAL);
        let (mut planned, mut in_transit, mut reported) = (VecDeque::new(), Vec::new(), None);
        loop {
            // Both branches are cancel-safe.
            tokio::select! {
                _ = ticks.tick() => {
                    let is_overloaded = overload.is_shedding() || has_crowd();
                    let readiness = self.readiness(*ready.borrow(), is_overloaded);
                    // A new plan waits until the last one is done. But only `plan` passes the
                    // readiness to the scheduler for its report, so a change of it forces one.
                    if reported.replace(readiness) != Some(readiness) || planned.is_empty() {
                        planned.extend(self.plan(readiness));
                    }
                    self.send_report();
                }
                () = tokio::time::sleep(BATCH_INTERVAL), if !planned.is_empty() => {}
            }
            if has_crowd() {
                // The crowd, the many clients that were turned away, is at the other nodes, too. A
                // redirected device would join it, so the planned redirects wait.
                continue;
            }
            // A redirected stream exists until its device has a new one.
            in_transit.retain(|session: &Weak<Session>| session.strong_count() > 0);
            while in_transit.len() < WINDOW
                && let Some((redirect, next_node)) = planned.pop_front()
            {
                in_transit.extend(self.execute(redirect, next_node));
            }
        }
    }

    fn readiness(&self, is_ready: bool, is_overloaded: bool) -> Readiness {
        if !is_ready || self.sessions.is_draining() {
            Readiness::Unavailable
        } else if is_overloaded || self.sessions.is_full() {
            Readiness::Overloaded
        } else {
            Readiness::Ready
        }
    }

    /// Returns the redirects of this second, each with the address of its target.
    fn plan(&self, readiness: Readiness) -> Vec<(Redirect, Option<v1::NodeAddress>)> {
        let (meta, now_s) = (self.cluster.meta(), self.now_s());
        let mut scheduler = self.scheduler.lock();
        scheduler.set_canary(meta.canary_at(now()));
        let mut planned = Vec::new();
        for redirect in scheduler.plan(readiness, now_s, &mut rand::random::<f64>) {
            let target = scheduler.others().find(|(id, _)| *id == redirect.target);
            planned.push((redirect, target.and_then(|(_, report)| address(report))));
        }

        // If this node is drained, its sessions name these nodes to their clients.
        let next_nodes = scheduler.targets().filter_map(|(_, one)| address(one));
        let next_nodes = next_nodes.collect();
        drop(scheduler);
        self.sessions.set_next_nodes(next_nodes);
        planned
    }

    /// Sends a stream away. Returns it, unless it has ended meanwhile.
    fn execute(
        &self,
        redirect: Redirect,
        next_node: Option<v1::NodeAddress>,
    ) -> Option<Weak<Session>> {
        let message = match redirect.reason {
            RedirectReason::Balance => "this node has more streams than others; reconnect",
            RedirectReason::Proximity => "another node is nearer; reconnect",
            RedirectReason::Canary => "a canary release assigns another node; reconnect",
        };
        let session = self.sessions.get(redirect.stream)?;
        // 0 is the delay in milliseconds: the client reconnects at once, and `WINDOW` sets the
        // pace.
        session.send_away(message, 0, next_node).then(|| {
            self.metrics.redirect(redirect.reason);
            Arc::downgrade(&session)
        })
    }

    fn send_report(&self) {
        let report = self.scheduler.lock().report(self.now_s());
        let peers = self.cluster.linked_peers().into_iter();
        for link in peers.filter_map(|peer| self.cluster.relay(peer)) {
            // The next report replaces one that the link rejects. The frame is about no shard and
            // gets no answer, so `META_SHARD` and the correlation id 0 are placeholders.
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
