//! Nodes with real schedulers, and simulated clients that reach them in different ways. One tick is a
//! second. A report arrives one tick late.

use carillon_control::map::Canary;
use carillon_control::placement::Zone;
use carillon_control::streams::{Client, NodeReport, Proximity, Readiness, Scheduler};
use carillon_types::ids::{NodeId, UserId};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

/// The default of `clients.redirects_per_s`.
pub const REDIRECTS_PER_S: u32 = 500;
/// The time in which the nodes must be even.
pub const PROMISED_S: u64 = 120;
/// A run ends early after this time without a redirect.
const QUIET_S: u64 = 5;
/// Nodes need this time until they know each other as targets.
const START_S: u64 = 7;

/// How a client reaches its next node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// It connects to the node that it is told.
    Direct,
    /// It has all endpoints and takes the next one, as a client that ignores `next_node`.
    EndpointList,
    RoundRobin,
    Random,
    /// The load balancer always picks the client's first node.
    Sticky,
}

pub struct Device {
    pub client: Client,
    pub node: usize,
    pub redirects: usize,
}

pub struct World {
    /// `None` while a node is down.
    nodes: Vec<Option<Scheduler>>,
    zones: Vec<&'static str>,
    pub devices: Vec<Device>,
    pub canary: Option<Canary>,
    /// A node that the others reach, but no client.
    pub unreachable: Option<usize>,
    pub redirects: usize,
    route: Route,
    rng: SmallRng,
    now_s: u64,
    /// The number of connections so far.
    connections: usize,
}

pub fn client(index: usize) -> Client {
    Client {
        user: UserId::parse(format!("user-{index}")).expect("a valid id"),
        device_hash: index as u64,
        app: "app/1.0 sdk/3".into(),
        proximity: Proximity::ANY,
        is_pinned: false,
    }
}

impl World {
    /// Starts a node in each of the zones, and spreads the clients evenly.
    pub fn new(
        zones: &[&'static str],
        route: Route,
        clients: impl Iterator<Item = Client>,
    ) -> Self {
        let seed = std::env::var("CARILLON_TEST_SEED");
        let seed = seed.map_or(1, |seed| seed.parse().expect("the seed is a number"));
        let mut world = World {
            nodes: Vec::new(),
            zones: Vec::new(),
            devices: Vec::new(),
            canary: None,
            unreachable: None,
            redirects: 0,
            route,
            rng: SmallRng::seed_from_u64(seed),
            now_s: 0,
            connections: 0,
        };
        for zone in zones {
            world.add_node(zone);
        }
        world.run(START_S);
        let devices = clients.enumerate().map(|(index, client)| Device {
            client,
            node: index % zones.len(),
            redirects: 0,
        });
        world.devices = devices.collect();
        for index in 0..world.devices.len() {
            assert!(world.open(index, index % zones.len()));
        }
        let clients = world.devices.len();
        println!("seed {seed}: {clients} clients, {route:?}, zones {zones:?}");
        world
    }

    pub fn add_node(&mut self, zone: &'static str) {
        self.zones.push(zone);
        self.nodes.push(None);
        self.start(self.nodes.len() - 1);
    }

    pub fn start(&mut self, node: usize) {
        let own = NodeReport {
            zone: Zone(self.zones[node].to_owned()),
            ..NodeReport::default()
        };
        self.nodes[node] = Some(Scheduler::new(NodeId(node as u64), own, REDIRECTS_PER_S));
    }

    pub fn stop(&mut self, node: usize) {
        self.nodes[node] = None;
        for index in 0..self.devices.len() {
            if self.devices[index].node == node {
                self.reconnect(index, None);
            }
        }
    }

    /// Returns false if the client does not reach the node, or is rejected.
    fn open(&mut self, index: usize, node: usize) -> bool {
        self.connections += 1;
        let number = (self.connections * self.devices.len() + index) as u64;
        let device = &mut self.devices[index];
        let Some(scheduler) = &mut self.nodes[node] else {
            return false;
        };
        if self.unreachable == Some(node) || !scheduler.admit(&device.client, self.now_s) {
            return false;
        }
        scheduler.open(number, device.client.clone(), self.now_s);
        device.node = node;
        true
    }

    fn reconnect(&mut self, index: usize, target: Option<usize>) {
        let target = target.filter(|_| self.route == Route::Direct);
        if target.is_some_and(|target| self.open(index, target)) {
            return;
        }
        let (last, count) = (self.devices[index].node, self.nodes.len());
        for tried in 0.. {
            let node = match self.route {
                Route::Direct | Route::EndpointList => last + 1 + tried,
                Route::RoundRobin => self.connections,
                Route::Random => self.rng.random_range(0..count),
                Route::Sticky => last + tried,
            };
            if self.open(index, node % count) {
                return;
            }
        }
    }

    fn tick(&mut self) {
        self.now_s += 1;
        let (mut redirects, mut reports) = (Vec::new(), Vec::new());
        for (node, scheduler) in self.nodes.iter_mut().enumerate() {
            let Some(scheduler) = scheduler else { continue };
            scheduler.set_canary(self.canary.as_ref());
            let mut random = || self.rng.random::<f64>();
            let planned = scheduler.plan(Readiness::Ready, self.now_s, &mut random);
            assert!(planned.len() <= REDIRECTS_PER_S as usize);
            redirects.extend(planned);
            reports.push((node, scheduler.report(self.now_s)));
        }
        for (node, scheduler) in self.nodes.iter_mut().enumerate() {
            let Some(scheduler) = scheduler else { continue };
            for (sender, report) in reports.iter().filter(|(sender, _)| *sender != node) {
                scheduler.record(NodeId(*sender as u64), report.clone(), self.now_s);
            }
        }
        self.redirects += redirects.len();
        for redirect in redirects {
            let index = redirect.stream as usize % self.devices.len();
            self.devices[index].redirects += 1;
            self.reconnect(index, Some(redirect.target.0 as usize));
        }
    }

    pub fn run(&mut self, seconds: u64) {
        (0..seconds).for_each(|_| self.tick());
    }

    /// The number of streams of each node.
    pub fn streams(&self) -> Vec<usize> {
        let mut streams = vec![0; self.nodes.len()];
        for device in &self.devices {
            streams[device.node] += 1;
        }
        streams
    }

    /// Checks that all nodes are even after the promised time at the latest. Returns the largest
    /// number of streams that the last node has had.
    pub fn check_even_in_time(&mut self) -> usize {
        let (mut history, mut quiet_s) = (Vec::new(), 0);
        for _ in 0..PROMISED_S {
            let before = self.redirects;
            self.tick();
            quiet_s = if self.redirects == before {
                quiet_s + 1
            } else {
                0
            };
            let streams = self.streams();
            let is_done = quiet_s >= QUIET_S && is_even(&streams);
            history.push(streams);
            if is_done {
                break;
            }
        }
        assert!(is_even(&self.streams()), "each second: {history:?}");
        println!("{} s, {} redirects", history.len(), self.redirects);
        let of_last = history.iter().filter_map(|streams| streams.last());
        of_last.copied().max().unwrap_or(0)
    }
}

/// Whether each number is within 20 % of the mean.
pub fn is_even(streams: &[usize]) -> bool {
    let total: usize = streams.iter().sum();
    let is_near = |count: &usize| (count * streams.len()).abs_diff(total) * 5 <= total;
    streams.iter().all(is_near)
}
