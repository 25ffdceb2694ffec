//! How the devices choose a node and a time for each attempt.
//! clients/typescript/src/connection/connection.ts is the model.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rand::seq::SliceRandom as _;
use tokio::sync::Semaphore;
use tokio::task::{spawn_local, yield_now};
use tokio::time::{Instant, sleep};

use super::device::{Crowd, Device};
use super::nodes::backoff;
use super::stream::{self, End};

/// Number of devices of all workers that connect and catch up at once, for the first time.
const FIRST_CONNECTS_MAX: usize = 96;
/// After a stream of this length, the backoff starts again.
const STABLE_TIME: Duration = Duration::from_secs(5);
/// How long a device that a node has sent away counts as moving, and sets `handover` in its `Hello`.
const HANDOVER_TIME: Duration = Duration::from_secs(5);
/// The longest pause before the next node of a round.
const NEXT_NODE_PAUSE_MAX: Duration = Duration::from_millis(50);

impl Crowd {
    /// Starts the devices as fast as the cluster serves them.
    pub async fn connect(self: Rc<Self>) {
        let turns = Arc::new(Semaphore::new(FIRST_CONNECTS_MAX.div_ceil(self.workers)));
        for user in self.users.clone() {
            let turn = turns.clone().acquire_owned().await.ok();
            spawn_local(Device::new(self.clone(), user, turn).run());
        }
    }

    /// Waits until this worker has time for another attempt. The wait counts as its lag.
    ///
    /// Real devices have a processor each, but these share a thread. If thousands began their TLS
    /// handshakes together, each would exceed its time limit before the thread returns to it, and the
    /// crowd would never connect again. A slow node does not extend this wait.
    async fn wait_for_batch(&self) {
        let began = Instant::now();
        let _place = self.batch.acquire().await;
        yield_now().await;
        self.counts.borrow_mut().note_generator_lag(began.elapsed());
    }
}

impl Device {
    /// Opens one stream after the other, for the life of the process.
    async fn run(mut self) {
        // Each device has its own order of nodes, as behind a load balancer.
        let count = self.crowd.nodes.count();
        let mut order: Vec<usize> = (0..count).map(|step| (self.user + step) % count).collect();
        order[1..].shuffle(&mut rand::rng());

        let (mut index, mut failed, mut stays) = (0, 0, false);
        loop {
            self.crowd.wait_for_batch().await;
            let node = order[index % count];
            let began = Instant::now();
            self.crowd.counts.borrow_mut().attempts += 1;
            let end = stream::run(&mut self, node).await;

            // A spread is the time over which a node asks rejected devices to return. Such a node is alive
            // and the next one may not be, so the device asks it once more.
            let has_spread =
                self.obeys() && matches!(&end, End::Rejected(error) if error.spread().is_some());
            stays = has_spread && !stays;
            index += usize::from(!stays);

            let is_sent_away = matches!(end, End::SentAway(_));
            let starts_again = is_sent_away || has_spread || began.elapsed() > STABLE_TIME;
            failed = if starts_again { 0 } else { failed + 1 };
            let pause = self.pause(&end, failed);
            self.count(end, node);
            sleep(pause).await;
        }
    }

    /// Whether the device obeys the delays that nodes ask for.
    fn obeys(&self) -> bool {
        let is_impatient = ((self.user % 100) as f64) < self.crowd.impatient_share * 100.0;
        !is_impatient || self.crowd.obeys.get()
    }

    /// Returns the pause after a stream or an attempt. `failed` counts the attempts in a row.
    fn pause(&self, end: &End, failed: usize) -> Duration {
        let crowd = &self.crowd;
        let (asked, retry_delay_ms) = match end {
            _ if !self.obeys() => (Duration::ZERO, None),
            End::SentAway(pause) => (*pause, None),
            End::Rejected(error) => match error.spread() {
                Some(spread) => (spread.mul_f64(rand::random()), None),
                None => (Duration::ZERO, error.retry_delay_ms),
            },
            End::Broken(_) => (Duration::ZERO, None),
        };

        let has_tried_all_nodes = failed > 0 && failed.is_multiple_of(crowd.nodes.count());
        asked.max(if has_tried_all_nodes {
            backoff(failed / crowd.nodes.count(), retry_delay_ms)
        } else {
            NEXT_NODE_PAUSE_MAX.mul_f64(rand::random())
        })
    }

    /// Marks the device as disconnected, and counts why its stream or attempt has ended.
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
    use std::net::SocketAddr;

    use carillon_cli::arguments::Arguments;
    use carillon_proto::v1::{self, client_frame, server_frame::Frame};
    use clap::Parser as _;
    use prost::Message as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::task::LocalSet;

    use super::*;
    use crate::crowd::device::ATTEMPTS_PER_BATCH_MAX;
    use crate::crowd::nodes::Nodes;
    use crate::{BenchCommand, Command};

    fn crowd_at(web: SocketAddr) -> Rc<Crowd> {
        let line =
            format!("carillon bench crowd --devices 2 --endpoint 127.0.0.1:1 --web-endpoint {web}");
        let parsed = Arguments::<Command>::parse_from(line.split(' '));
        let Command::Bench(bench) = parsed.command;
        let Some(BenchCommand::Crowd(arguments)) = bench.command else {
            panic!("not the crowd");
        };
        let nodes = Nodes::new(&arguments, &parsed.cluster).expect("valid addresses");
        Crowd::new(&arguments, nodes, 0)
    }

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

    #[tokio::test(start_paused = true)]
    async fn other_tasks_run_between_the_attempts_of_a_crowd() {
        const DEVICES: usize = 10 * ATTEMPTS_PER_BATCH_MAX;
        // This node never answers, and must not keep the further devices from their attempts.
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let crowd = crowd_at(listener.local_addr().expect("an address"));
        let tasks = LocalSet::new();
        for _ in 0..DEVICES {
            tasks.spawn_local(Device::new(crowd.clone(), 0, None).run());
        }

        let other_task = tasks.spawn_local(async move {
            let mut attempts = 0;
            for _ in 0..DEVICES {
                let in_batch = crowd.take_counts().attempts as usize;
                assert!(in_batch <= 2 * ATTEMPTS_PER_BATCH_MAX, "{in_batch}");
                attempts += in_batch;
                yield_now().await;
            }
            assert_eq!(attempts, DEVICES);
        });
        tasks.run_until(other_task).await.expect("no panic");
    }

    #[tokio::test(start_paused = true)]
    async fn time_that_an_attempt_waits_for_its_batch_counts_as_lag() {
        const BUSY_MS: u64 = 700;
        let crowd = crowd_at(([127, 0, 0, 1], 1).into());
        let busy_thread = tokio::time::advance(Duration::from_millis(BUSY_MS));

        tokio::join!(biased; crowd.wait_for_batch(), busy_thread);
        assert_eq!(crowd.take_counts().generator_lag_ms, BUSY_MS);
    }

    #[tokio::test]
    async fn device_hands_over_and_counts_what_it_sees_when_a_node_sends_it_away() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let web = listener.local_addr().expect("an address");
        let crowd = crowd_at(web);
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
