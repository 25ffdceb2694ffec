//! Decides which client streams a node redirects, and to which nodes.
//!
//! A **stream** is a client's connection, which lasts for days, so a new node would get few of
//! them. A **redirect** ends one and names a better node. Behind a load balancer, the client may
//! return to the same node. The **canary** is a node with a change, which only chosen clients
//! should use. The gateway calls [`Scheduler::plan`] once a second.
//!
//! Each node has a [`Scheduler`], which knows its own streams and the reports of the other nodes.
//! No node decides for another one. Each stream has a **group**: the nodes that are equally good for
//! its client. A stream outside of its group is redirected into it, and a crowded node redirects
//! streams within their groups.
//!
//! A maximum age of connections would need no reports, but would reconnect all clients all the
//! time. One coordinator would stop without a quorum.
//!
//! Code map:
//! - `group`: the group of a client, and this node's excess in it.
//! - `pace`: slows the balancing down while it has no effect.
//!
//! Invariants:
//! - A plan has at most `redirects_per_s` redirects.
//! - A target has recently reported that it is ready.
//! - A node redirects a device that always returns at most [`ATTEMPTS_MAX`] times, until a node
//!   starts or the canary changes.
//! - What a client says about itself selects only its own group.

mod group;
mod pace;

use std::collections::BTreeMap;

use carillon_codec::{Decode, Encode, Record};
use carillon_types::ids::{NodeId, UserId};

use self::group::Group;
pub use self::group::Proximity;
use self::pace::Pace;
use crate::map::Canary;
use crate::placement::Zone;

/// The number of times that a node redirects a device which returns to it.
pub const ATTEMPTS_MAX: usize = 8;
/// How long a stream stays before each attempt, in seconds. The first attempts are for a load
/// balancer that picks any node, the later ones for one that does not know a new node yet.
const REST_S: [u64; ATTEMPTS_MAX] = [2, 2, 2, 2, 30, 30, 60, 120];
/// The number of attempts in which a canary rejects the hello of another client. Then it accepts the
/// client, which may reach no other node.
const REJECTIONS_MAX: usize = 2;
/// A device that connects later than this after its redirect has not returned, in seconds.
const RETURN_S_MAX: u64 = 600;
/// The maximum number of redirected devices that a node remembers. Beyond it, the node starts over.
const DEVICES_MAX: usize = 131_072;
/// A node whose last report is older is no target, and does not count, in seconds.
const REPORT_AGE_S_MAX: u64 = 3;
/// A node is a target only after it has served for this time, in seconds. Load balancers need it to
/// notice the node.
const WARM_UP_S: u64 = 5;

/// Whether a node takes streams.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub enum Readiness {
    /// The node starts, drains, stops or has no quorum.
    #[default]
    Unavailable = 1,
    /// The node serves its streams, and takes no further ones.
    Overloaded = 2,
    /// The node takes streams.
    Ready = 3,
    /// The node has just begun to serve. Clients may reach it, but it is no target yet.
    WarmingUp = 4,
}

/// What a node tells all others once a second.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct NodeReport {
    /// The node's zone.
    pub zone: Zone,
    /// Its public address for gRPC; empty if it has none.
    pub client_address: String,
    /// Its public address for browsers; empty if it has none.
    pub web_address: String,
    /// Whether it takes streams.
    pub readiness: Readiness,
    /// The number of its streams.
    pub streams: u32,
    /// The number of these streams that cannot go to every other node. A node that has more of them
    /// than the mean cannot shed them, so the others leave it out of their mean.
    pub bound_streams: u32,
}

impl Record for NodeReport {
    const NAME: &'static str = "report of a node's streams";
}

/// The client of a stream.
#[derive(Clone, Debug)]
pub struct Client {
    /// Its user.
    pub user: UserId,
    /// A hash of the user and the device.
    pub device_hash: u64,
    /// Its app and its SDK, with their versions.
    pub app: Box<str>,
    /// The zones that are near it.
    pub proximity: Proximity,
    /// The client wants to stay on the node that it has chosen.
    pub is_pinned: bool,
}

/// Why a stream is redirected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RedirectReason {
    /// This node has more streams than others.
    Balance,
    /// Another node is nearer to the client.
    Proximity,
    /// The client belongs to the canary, or must leave it.
    Canary,
}

/// A stream that must end, so that its client connects to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Redirect {
    /// The stream's number on this node.
    pub stream: u64,
    /// The node that the client should connect to. It may reach another one.
    pub target: NodeId,
    /// The reason.
    pub reason: RedirectReason,
}

#[derive(Debug)]
struct Stream {
    client: Client,
    is_for_canary: bool,
    opened_at_s: u64,
    /// The earlier redirects of the device from this node.
    attempts: usize,
}

/// A device that this node has recently sent away.
#[derive(Clone, Copy, Debug)]
struct Departure {
    attempts: usize,
    at_s: u64,
}

/// The streams of one node, and what it knows about the other nodes. All times are seconds of one
/// monotonic clock.
#[derive(Debug)]
pub struct Scheduler {
    me: NodeId,
    own: NodeReport,
    redirects_per_s: u32,
    /// Since when this node serves streams; none while it is unavailable.
    serving_since_s: Option<u64>,
    /// The last report of each other node, with its time.
    reports: BTreeMap<NodeId, (NodeReport, u64)>,
    canary: Option<Canary>,
    /// By number, so the oldest stream is first. A client that reconnects all the time is last, and
    /// cannot use up the rate.
    streams: BTreeMap<u64, Stream>,
    /// By the hash of the device.
    departures: BTreeMap<u64, Departure>,
    pace: Pace,
}

impl Scheduler {
    /// Creates the scheduler of a node with this zone and these addresses. With a rate of 0 it
    /// redirects and rejects nothing.
    pub fn new(me: NodeId, own: NodeReport, redirects_per_s: u32) -> Self {
        Self {
            me,
            own,
            redirects_per_s,
            serving_since_s: None,
            reports: BTreeMap::new(),
            canary: None,
            streams: BTreeMap::new(),
            departures: BTreeMap::new(),
            pace: Pace::default(),
        }
    }

    /// This node's report for the others. It has the streams before the last plan, so that redirected
    /// ones are not missing from the mean.
    pub fn report(&self, now_s: u64) -> NodeReport {
        let since_s = self.serving_since_s;
        let is_warming_up = since_s.is_some_and(|since_s| now_s < since_s + WARM_UP_S);
        NodeReport {
            readiness: if is_warming_up {
                Readiness::WarmingUp
            } else {
                self.own.readiness
            },
            ..self.own.clone()
        }
    }

    /// Records the report of another node.
    pub fn record(&mut self, node: NodeId, report: NodeReport, now_s: u64) {
        let is_warm = |report: &NodeReport| {
            matches!(report.readiness, Readiness::Ready | Readiness::Overloaded)
        };
        let is_warm_now = is_warm(&report);
        let before = self.reports.insert(node, (report, now_s));
        // A node has started or returned, so there is a new target.
        if is_warm_now && !before.is_some_and(|(before, _)| is_warm(&before)) {
            self.start_over();
        }
    }

    /// Sets the canary, or clears it.
    pub fn set_canary(&mut self, canary: Option<&Canary>) {
        if self.canary.as_ref() == canary {
            return;
        }
        self.canary = canary.cloned();
        for stream in self.streams.values_mut() {
            stream.is_for_canary = is_for(canary, &stream.client);
        }
        self.start_over();
    }

    /// Drops what was learned about futile redirects, because they may work now.
    fn start_over(&mut self) {
        self.pace = Pace::default();
        self.departures.clear();
        for stream in self.streams.values_mut() {
            stream.attempts = 0;
        }
    }

    /// The other nodes that have recently reported.
    pub fn others(&self) -> impl Iterator<Item = (NodeId, &NodeReport)> {
        let reports = self.reports.iter();
        reports.map(|(node, (report, _))| (*node, report))
    }

    /// The other nodes at which a client may get a stream, although they may be no targets.
    pub fn serving(&self) -> impl Iterator<Item = NodeId> {
        self.others()
            .filter(|(_, report)| report.readiness != Readiness::Unavailable)
            .map(|(node, _)| node)
    }

    /// The other nodes that take streams.
    fn ready(&self) -> impl Iterator<Item = (NodeId, &NodeReport)> {
        self.others()
            .filter(|(_, report)| report.readiness == Readiness::Ready)
    }

    /// The other nodes that take the streams of any client.
    pub fn targets(&self) -> impl Iterator<Item = (NodeId, &NodeReport)> {
        let canary = self.canary.as_ref().map(|canary| canary.node_id);
        self.ready().filter(move |(node, _)| Some(*node) != canary)
    }

    /// The nodes that a client may know, this one included.
    pub fn nodes_for(&self, client: &Client) -> impl Iterator<Item = &NodeReport> {
        let canary = self.canary.as_ref();
        let hidden = canary.filter(|_| !is_for(canary, client));
        let hidden = hidden.map(|canary| canary.node_id);
        let all = self.others().chain([(self.me, &self.own)]);
        all.filter(move |(node, _)| Some(*node) != hidden)
            .map(|(_, report)| report)
    }

    /// Whether this node accepts a client's hello. A canary rejects the clients of others.
    /// It does so only a few times, and only while another node can take them.
    pub fn admit(&mut self, client: &Client, now_s: u64) -> bool {
        let canary = self.canary.as_ref();
        let attempts = self.attempts_of(client);
        let is_rejected = canary.is_some_and(|canary| canary.node_id == self.me)
            && self.redirects_per_s > 0
            && attempts < REJECTIONS_MAX
            && !client.is_pinned
            && !is_for(canary, client)
            && self.targets().next().is_some();
        if is_rejected {
            self.record_departure(client, attempts, now_s);
        }
        !is_rejected
    }

    /// Adds a stream. Later streams must have larger numbers.
    pub fn open(&mut self, number: u64, client: Client, now_s: u64) {
        let stream = Stream {
            is_for_canary: is_for(self.canary.as_ref(), &client),
            opened_at_s: now_s,
            attempts: self.attempts_of(&client),
            client,
        };
        self.streams.insert(number, stream);
    }

    /// Removes a stream. Does nothing if a plan has redirected it.
    pub fn close(&mut self, number: u64) {
        self.streams.remove(&number);
    }

    /// Records what a stream's client has measured. A zone that it has named stays.
    pub fn set_measured(&mut self, number: u64, proximity: Proximity) {
        if let Some(stream) = self.streams.get_mut(&number)
            && !matches!(stream.client.proximity, Proximity::Zone(_))
        {
            stream.client.proximity = proximity;
        }
    }

    fn attempts_of(&self, client: &Client) -> usize {
        let departure = self.departures.get(&client.device_hash);
        departure.map_or(0, |departure| departure.attempts)
    }

    fn record_departure(&mut self, client: &Client, earlier_attempts: usize, at_s: u64) {
        if self.departures.len() >= DEVICES_MAX {
            self.departures.clear();
        }
        let attempts = earlier_attempts + 1;
        let departure = Departure { attempts, at_s };
        self.departures.insert(client.device_hash, departure);
    }

    /// Returns the redirects of this second, and removes their streams. `random` returns numbers
    /// from 0 to below 1.
    pub fn plan(
        &mut self,
        readiness: Readiness,
        now_s: u64,
        random: &mut dyn FnMut() -> f64,
    ) -> Vec<Redirect> {
        self.own.readiness = readiness;
        self.own.streams = self.streams.len() as u32;
        self.serving_since_s =
            (readiness != Readiness::Unavailable).then_some(self.serving_since_s.unwrap_or(now_s));
        self.reports
            .retain(|_, (_, at_s)| now_s <= *at_s + REPORT_AGE_S_MAX);
        self.departures
            .retain(|_, departure| now_s <= departure.at_s + RETURN_S_MAX);
        if self.redirects_per_s == 0 || readiness == Readiness::Unavailable {
            return Vec::new();
        }

        let mut found = self.find_candidates(now_s, random);
        self.own.bound_streams = found.bound_streams;
        // The pace limits only the redirects for balance. The rate limits all, oldest stream first.
        let allowed = self.pace.allowance(self.own.streams, found.lightest, now_s);
        found.crowded.truncate(allowed);
        let mut redirects = found.misplaced;
        redirects.append(&mut found.crowded);
        redirects.sort_unstable_by_key(|redirect| redirect.stream);
        redirects.truncate(self.redirects_per_s as usize);

        for redirect in &redirects {
            if redirect.reason == RedirectReason::Balance {
                self.pace.count_redirect();
            }
            if let Some(stream) = self.streams.remove(&redirect.stream) {
                self.record_departure(&stream.client, stream.attempts, now_s);
            }
        }
        redirects
    }

    /// Finds the streams that are on the wrong node, and those that may leave because this node is crowded.
    fn find_candidates(&self, now_s: u64, random: &mut dyn FnMut() -> f64) -> Candidates {
        let mut nodes = vec![(self.me, &self.own)];
        nodes.extend(self.ready());
        // The canary counts only while it and another node are available. It is in no group.
        let canary = self.canary.as_ref().map(|canary| canary.node_id);
        let canary =
            canary.filter(|id| nodes.len() > 1 && nodes.iter().any(|(node, _)| node == id));
        nodes.retain(|(node, _)| Some(*node) != canary);
        // The reason for a stream whose group lacks this node.
        let reason = if canary == Some(self.me) {
            RedirectReason::Canary
        } else {
            RedirectReason::Proximity
        };

        let rate = self.redirects_per_s as usize;
        let mut groups: BTreeMap<&Proximity, Group> = BTreeMap::new();
        let mut found = Candidates::default();
        for (number, stream) in &self.streams {
            // A stream stays if its client is pinned, or has returned too often: after
            // `ATTEMPTS_MAX` attempts, `REST_S` has no entry.
            let rest_s = REST_S.get(stream.attempts);
            let Some(rest_s) = rest_s.filter(|_| !stream.client.is_pinned) else {
                found.bound_streams += 1;
                continue;
            };
            let has_rested = now_s >= stream.opened_at_s + rest_s;
            let redirect = |target, reason| Redirect {
                stream: *number,
                target,
                reason,
            };

            if let Some(canary) = canary.filter(|_| stream.is_for_canary) {
                if canary == self.me {
                    found.bound_streams += 1;
                } else if has_rested && found.misplaced.len() < rate {
                    let reason = RedirectReason::Canary;
                    found.misplaced.push(redirect(canary, reason));
                }
                continue;
            }

            let proximity = &stream.client.proximity;
            let group = groups
                .entry(proximity)
                .or_insert_with(|| Group::of(proximity, self.me, &nodes, random()));
            found.bound_streams += u32::from(group.is_bound);
            if !has_rested || group.targets.is_empty() {
                continue;
            }
            // The group has targets. Without an excess, that means that this node is not in it.
            match group.excess {
                None if found.misplaced.len() < rate => {
                    found.misplaced.push(redirect(group.pick(random()), reason));
                }
                None => {}
                Some(excess) => {
                    let lightest = found.lightest.unwrap_or(u32::MAX);
                    found.lightest = Some(lightest.min(excess.lightest));
                    if found.crowded.len() < excess.redirects.min(rate) {
                        let target = group.pick(random());
                        found
                            .crowded
                            .push(redirect(target, RedirectReason::Balance));
                    }
                }
            }
        }
        found
    }
}

/// The streams that a plan may redirect, oldest first.
#[derive(Default)]
struct Candidates {
    /// Streams whose group does not have this node.
    misplaced: Vec<Redirect>,
    /// Streams in whose group this node is crowded.
    crowded: Vec<Redirect>,
    /// The smallest number of streams of a node in these groups; `None` if there is no such group.
    lightest: Option<u32>,
    bound_streams: u32,
}

fn is_for(canary: Option<&Canary>, client: &Client) -> bool {
    canary.is_some_and(|canary| canary.includes(&client.user, &client.app))
}
