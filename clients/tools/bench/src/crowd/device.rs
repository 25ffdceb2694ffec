//! The devices of one worker process: their probe sends, and how they choose a node and a time for
//! each attempt. clients/typescript/src/connection/connection.ts is the model.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::{SliceRandom as _, index};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_local;
use tokio::time::{Instant, interval, sleep};

use super::CrowdArguments;
use super::counts::{Counts, FinishedSend, unix_ms};
use super::nodes::{Nodes, SEND_LIMIT, backoff};
use super::stream::{self, End};

/// Number of devices of all workers that connect and catch up at once, for the first time.
const FIRST_CONNECTS_MAX: usize = 96;
/// Number of random devices that a probe tries in order to find a connected one.
const PICKS_MAX: usize = 64;
/// After a stream of this length, the backoff starts again.
const STABLE_TIME: Duration = Duration::from_secs(5);
const HANDOVER_TIME: Duration = Duration::from_secs(5);
/// The longest pause before the next node of a round.
const NEXT_NODE_PAUSE_MAX: Duration = Duration::from_millis(50);

pub struct Crowd {
    pub nodes: Nodes,
    pub counts: RefCell<Counts>,
    /// Whether the impatient devices obey delays, too.
    pub obeys: Cell<bool>,
    impatient_share: f64,
    users: Range<usize>,
    slots: Vec<Slot>,
    all_users: usize,
    watches: usize,
    workers: usize,
    rate: u32,
}

/// The part of a device that other tasks see.
#[derive(Default)]
pub struct Slot {
    /// The node that has welcomed the current stream.
    pub node: Cell<Option<usize>>,
    pub is_catching_up: Cell<bool>,
    pub handover_until: Cell<Option<Instant>>,
    /// The unanswered send. Each new stream repeats it.
    pub probe: Cell<Option<Probe>>,
    pub has_new_probe: Notify,
}

#[derive(Clone, Copy)]
pub struct Probe {
    began: Instant,
    /// Since the Unix epoch. It is also the id of the request and of the message.
    pub began_ms: u64,
    node: usize,
}

impl Slot {
    pub fn is_in_handover(&self) -> bool {
        let until = self.handover_until.get();
        until.is_some_and(|until| Instant::now() < until)
    }
}

impl Crowd {
    pub fn new(arguments: &CrowdArguments, nodes: Nodes, worker: usize) -> Rc<Self> {
        let (all_users, workers) = (arguments.devices as usize, arguments.workers());
        let users = all_users * worker / workers..all_users * (worker + 1) / workers;
        Rc::new(Self {
            counts: RefCell::new(Counts::new(nodes.count())),
            nodes,
            obeys: Cell::new(arguments.impatient_after_signal),
            impatient_share: arguments.impatient_share,
            slots: users.clone().map(|_| Slot::default()).collect(),
            users,
            all_users,
            watches: all_users.min(arguments.watches as usize),
            workers,
            rate: arguments.rate,
        })
    }

    pub fn len(&self) -> usize {
        self.slots.len()
    }

    pub fn slot(&self, user: usize) -> &Slot {
        &self.slots[user - self.users.start]
    }

    /// Starts the devices as fast as the cluster serves them.
    pub async fn connect(self: Rc<Self>) {
        let turns = Arc::new(Semaphore::new(FIRST_CONNECTS_MAX.div_ceil(self.workers)));
        for user in self.users.clone() {
            let turn = turns.clone().acquire_owned().await.ok();
            spawn_local(Device::new(self.clone(), user, turn).run());
        }
    }

    /// Lets random connected devices send, at this worker's share of the rate.
    pub async fn send_probes(self: Rc<Self>) {
        let mut ticks = interval(Duration::from_secs(self.workers as u64) / self.rate);
        loop {
            let began = ticks.tick().await;
            let sender = (0..PICKS_MAX).find_map(|_| {
                let slot = &self.slots[rand::random_range(0..self.len())];
                let node = slot.node.get().filter(|_| slot.probe.get().is_none())?;
                Some((slot, node))
            });
            if let Some((slot, node)) = sender {
                slot.probe.set(Some(Probe {
                    began,
                    began_ms: unix_ms(SystemTime::now() - began.elapsed()),
                    node,
                }));
                slot.has_new_probe.notify_one();
            }
        }
    }

    pub fn finish_probe(&self, slot: &Slot, is_acked: bool) {
        if let Some(probe) = slot.probe.take() {
            self.counts.borrow_mut().sends.push(FinishedSend {
                began_ms: probe.began_ms,
                node: probe.node,
                ack_us: is_acked.then(|| probe.began.elapsed().as_micros() as u64),
            });
        }
    }

    /// Fails the sends that are too old, and returns the counts since the last call.
    pub fn take_counts(&self) -> Counts {
        for slot in &self.slots {
            match slot.probe.get() {
                Some(probe) if probe.began.elapsed() < SEND_LIMIT => {
                    self.counts.borrow_mut().note_unanswered(probe.began_ms);
                }
                Some(_) => self.finish_probe(slot, false),
                None => {}
            }
        }

        let mut counts = self.counts.replace(Counts::new(self.nodes.count()));
        for slot in &self.slots {
            if let Some(node) = slot.node.get() {
                counts.nodes[node].connected += 1;
                counts.catching_up += u64::from(slot.is_catching_up.get());
            } else {
                counts.moving += u64::from(slot.is_in_handover());
            }
        }
        counts
    }
}

/// What a device keeps from one stream to the next.
pub struct Device {
    pub crowd: Rc<Crowd>,
    pub user: usize,
    /// The watched users in ascending order, and whether each was online when last seen.
    pub watched: Vec<(usize, bool)>,
    pub cursor: u64,
    /// The token of the conversation list, once the device has read it.
    pub change_token: Option<String>,
    /// Lets the next device start when this one has caught up for the first time.
    pub first_turn: Option<OwnedSemaphorePermit>,
}

impl Device {
    fn new(crowd: Rc<Crowd>, user: usize, first_turn: Option<OwnedSemaphorePermit>) -> Self {
        // Each run has the same contacts.
        let mut random = StdRng::seed_from_u64(user as u64);
        let watched = index::sample(&mut random, crowd.all_users, crowd.watches);
        let mut watched: Vec<_> = watched.iter().map(|other| (other, false)).collect();
        watched.sort_unstable();
        Self {
            crowd,
            user,
            watched,
            cursor: 0,
            change_token: None,
            first_turn,
        }
    }

    async fn run(mut self) {
        // Each device has its own order of nodes, as behind a load balancer.
        let count = self.crowd.nodes.count();
        let mut order: Vec<usize> = (0..count).map(|step| (self.user + step) % count).collect();
        order[1..].shuffle(&mut rand::rng());

        let mut failed = 0;
        for node in order.into_iter().cycle() {
            let began = Instant::now();
            self.crowd.counts.borrow_mut().attempts += 1;
            let end = stream::run(&mut self, node).await;

            let starts_again = matches!(end, End::SentAway(_)) || began.elapsed() > STABLE_TIME;
            failed = if starts_again { 0 } else { failed + 1 };
            let pause = self.pause(&end, failed);
            self.count(end, node);
            sleep(pause).await;
        }
    }

    /// Returns the pause after a stream or an attempt. `failed` counts the attempts in a row.
    fn pause(&self, end: &End, failed: usize) -> Duration {
        let crowd = &self.crowd;
        let is_impatient = ((self.user % 100) as f64) < crowd.impatient_share * 100.0;
        let (asked, retry_delay_ms) = match end {
            _ if is_impatient && !crowd.obeys.get() => (Duration::ZERO, None),
            End::SentAway(pause) => (*pause, None),
            End::Rejected(error) => match error.spread() {
                Some(spread) => (spread.mul_f64(rand::random()), None),
                None => (Duration::ZERO, error.retry_delay_ms),
            },
            End::Broken(_) => (Duration::ZERO, None),
        };

        let is_round_over = failed > 0 && failed.is_multiple_of(crowd.nodes.count());
        asked.max(if is_round_over {
            backoff(failed / crowd.nodes.count(), retry_delay_ms)
        } else {
            NEXT_NODE_PAUSE_MAX.mul_f64(rand::random())
        })
    }

    fn count(&self, end: End, node: usize) {
        let slot = self.crowd.slot(self.user);
        let was_connected = slot.node.take().is_some();
        let mut counts = self.crowd.counts.borrow_mut();
        match end {
            End::SentAway(_) => {
                counts.nodes[node].sent_away += 1;
                let until = Instant::now() + HANDOVER_TIME;
                slot.handover_until.set(Some(until));
            }
            End::Rejected(error) => {
                counts.rejected += 1;
                counts.error(format!("attempt: {}", error.reason));
            }
            End::Broken(why) if was_connected => {
                counts.nodes[node].lost += 1;
                counts.error(format!("stream: {why}"));
            }
            End::Broken(why) => counts.error(format!("attempt: {why}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use carillon_cli::arguments::Arguments;
    use carillon_proto::v1::{self, client_frame, server_frame::Frame};
    use clap::Parser as _;
    use prost::Message as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::task::LocalSet;

    use super::*;
    use crate::{BenchCommand, Command};

    /// Reads a short frame with a mask of zero.
    async fn read(socket: &mut TcpStream) -> client_frame::Frame {
        let mut header = [0; 6];
        socket.read_exact(&mut header).await.expect("a header");
        let mut payload = vec![0; usize::from(header[1] & 0x7f)];
        socket.read_exact(&mut payload).await.expect("a payload");
        let frame = v1::ClientFrame::decode(payload.as_slice()).expect("a frame");
        frame.frame.expect("a known kind")
    }

    /// Accepts a WebSocket, answers its hello with these frames, and returns the hello.
    async fn serve(listener: &TcpListener, frames: Vec<Frame>) -> (v1::Hello, TcpStream) {
        let (mut socket, _) = listener.accept().await.expect("a connection");
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            request.push(socket.read_u8().await.expect("a request"));
        }
        let upgraded = socket.write_all(b"HTTP/1.1 101 \r\n\r\n").await;
        upgraded.expect("written");
        let client_frame::Frame::Hello(hello) = read(&mut socket).await else {
            panic!("the first frame is no hello");
        };

        for frame in frames {
            let payload = v1::ServerFrame { frame: Some(frame) }.encode_to_vec();
            let message = [&[0x82, payload.len() as u8], payload.as_slice()].concat();
            socket.write_all(&message).await.expect("written");
        }
        (hello, socket)
    }

    #[tokio::test]
    async fn device_hands_over_and_counts_what_it_sees_when_a_node_sends_it_away() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let web = listener.local_addr().expect("an address");
        let line =
            format!("carillon bench crowd --devices 2 --endpoint 127.0.0.1:1 --web-endpoint {web}");
        let parsed = Arguments::<Command>::parse_from(line.split(' '));
        let Command::Bench(bench) = parsed.command;
        let Some(BenchCommand::Crowd(arguments)) = bench.command else {
            panic!("not the crowd");
        };
        let nodes = Nodes::new(&arguments, &parsed.cluster).expect("valid addresses");
        let crowd = Crowd::new(&arguments, nodes, 0);
        let device = || Device::new(crowd.clone(), 0, None);

        let welcome = Frame::Welcome(v1::Welcome {
            heartbeat_interval_ms: 15_000,
            ..Default::default()
        });
        let presence = |online| {
            Frame::Presence(v1::Presence {
                user_id: "crowd-1".to_owned(),
                online,
                ..Default::default()
            })
        };
        let draining = Frame::Disconnect(v1::Disconnect {
            reason: v1::disconnect::Reason::Draining.into(),
            ..Default::default()
        });
        let overloaded = Frame::Error(v1::RequestError::default());
        let tasks = LocalSet::new();
        tasks.spawn_local(device().run());
        let node = async {
            let first = vec![welcome.clone(), presence(true), draining.clone()];
            let (hello, mut socket) = serve(&listener, first).await;
            assert!(!hello.handover);
            let client_frame::Frame::Watch(watch) = read(&mut socket).await else {
                panic!("the second frame is no watch");
            };
            assert_eq!(watch.user_ids, ["crowd-0", "crowd-1"]);
            assert_eq!(watch.conversation_ids, ["direct:crowd-0,crowd-1"]);

            assert!(serve(&listener, vec![overloaded]).await.0.handover);
            let third = serve(&listener, vec![welcome, presence(false), draining]).await;
            assert!(third.0.handover);
            listener.accept().await.expect("the fourth attempt");
        };
        tasks.run_until(node).await;

        let counts = crowd.take_counts();
        assert_eq!((counts.attempts, counts.rejected), (4, 1));
        assert_eq!((counts.nodes[0].sent_away, counts.nodes[0].lost), (2, 0));
        assert_eq!((counts.seen_offline, counts.moving), (1, 1));

        let end = End::Rejected(crate::load::frames::RequestError {
            metadata: [("spread_ms".to_owned(), "60000".to_owned())].into(),
            ..Default::default()
        });
        let longest = (0..100).map(|_| device().pause(&end, 0)).max();
        assert!((30..60).contains(&longest.expect("pauses").as_secs()));
    }
}
