//! Many idle devices whose gRPC streams share connections. Each watches users and conversations,
//! keeps the frames that it gets, and reconnects as an SDK does.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Result, bail};
use carillon_proto::v1::chat_client::ChatClient;
use carillon_proto::v1::{self, client_frame, disconnect, server_frame::Frame};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval_at, sleep, timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Status;
use tonic::transport::Channel;

use crate::session::hello;
use crate::{eventually, rpc};

/// Number of users on a device's screen, as in a contact list.
pub const WATCHED_USERS: usize = 20;
/// A node allows 128 calls on one connection.
const STREAMS_PER_CONNECTION: usize = 100;
/// The default of `clients.heartbeat`.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
/// A device closes a stream that is silent for this time.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// Maximum pause after a failure that names no `spread_ms`, in milliseconds.
const PAUSE_MS_MAX: u64 = 2_000;

/// The user of a device, and what it watches.
#[derive(Debug, Clone, Default)]
pub struct Screen {
    /// The device's user.
    pub user: String,
    /// The watched users.
    pub users: Vec<String>,
    /// The watched conversations.
    pub conversations: Vec<String>,
}

impl Screen {
    /// Returns the screens of the users `PREFIX0`, `PREFIX1` and so on. Each user watches the next
    /// [`WATCHED_USERS`], and the last ones watch the first.
    pub fn ring(prefix: &str, size: usize) -> Vec<Self> {
        let user = |number: usize| format!("{prefix}{}", number % size);
        let screen = |own| Self {
            user: user(own),
            users: (own + 1..=own + WATCHED_USERS).map(user).collect(),
            conversations: Vec::new(),
        };
        (0..size).map(screen).collect()
    }
}

/// What a device has seen.
#[derive(Debug, Default)]
pub struct Observations {
    /// The device has a stream, whose `Watch` the node has accepted.
    pub is_watching: bool,
    /// The newest presence of each user on the present stream.
    pub presences: BTreeMap<String, v1::Presence>,
    /// The frames of all streams, without the responses to the device's own frames.
    pub frames: Vec<Frame>,
    /// Why streams have ended, or have not begun.
    pub failures: Vec<Status>,
}

/// Devices that stay connected until the crowd is dropped.
#[derive(Debug)]
pub struct Crowd {
    devices: Vec<(Screen, Arc<Mutex<Observations>>)>,
    _tasks: JoinSet<()>,
}

impl Crowd {
    /// Starts all devices at once, spread over the addresses. After a failure a device tries the next
    /// address.
    pub fn arrive(addresses: &[String], screens: Vec<Screen>, seed: u64) -> Result<Self> {
        let mut rng = StdRng::seed_from_u64(seed);
        let (mut devices, mut tasks) = (Vec::new(), JoinSet::new());
        let connect = |address: &String| Ok(rpc::endpoint(address)?.connect_lazy());

        for sharing in screens.chunks(STREAMS_PER_CONNECTION) {
            let channels: Vec<Channel> = addresses.iter().map(connect).collect::<Result<_>>()?;
            for screen in sharing {
                let mut device = Device {
                    screen: screen.clone(),
                    channels: channels.clone(),
                    seen: Arc::default(),
                };
                device.channels.rotate_left(devices.len() % addresses.len());
                devices.push((screen.clone(), device.seen.clone()));
                tasks.spawn(device.run(StdRng::seed_from_u64(rng.random())));
            }
        }
        Ok(Self {
            devices,
            _tasks: tasks,
        })
    }

    /// Returns each device's screen, and what it has seen.
    pub fn devices(&self) -> impl Iterator<Item = (&Screen, MutexGuard<'_, Observations>)> {
        let devices = self.devices.iter();
        devices.map(|(screen, seen)| (screen, lock(seen)))
    }

    /// Removes the frames and the failures so far.
    pub fn forget_frames(&self) {
        for (_, mut seen) in self.devices() {
            seen.frames.clear();
            seen.failures.clear();
        }
    }

    /// Waits until each device has a stream, and a presence of each user that it watches.
    pub async fn wait_connected(&self, limit: Duration) -> Result<()> {
        self.wait_presences(limit, |_| true).await
    }

    /// Like [`Crowd::wait_connected`], until all these presences are as expected.
    pub async fn wait_presences(
        &self,
        limit: Duration,
        is_expected: impl Fn(&v1::Presence) -> bool,
    ) -> Result<()> {
        eventually(limit, async || {
            for (screen, seen) in self.devices() {
                let user = &screen.user;
                if !seen.is_watching {
                    bail!("{user} has no stream: {:?}", seen.failures.last());
                }
                for watched in &screen.users {
                    let presence = seen.presences.get(watched);
                    if !presence.is_some_and(&is_expected) {
                        bail!("{user} sees {watched} as {presence:?}");
                    }
                }
            }
            Ok(())
        })
        .await
    }
}

/// Returns the time over which an overloaded node wants its rejected devices to return.
pub fn spread_ms(status: &Status) -> Option<u64> {
    rpc::error_metadata(status, "spread_ms").parse().ok()
}

fn lock(seen: &Mutex<Observations>) -> MutexGuard<'_, Observations> {
    seen.lock().expect("a check has panicked")
}

struct Device {
    screen: Screen,
    /// One for each node.
    channels: Vec<Channel>,
    seen: Arc<Mutex<Observations>>,
}

impl Device {
    async fn run(self, mut rng: StdRng) {
        for channel in self.channels.iter().cycle() {
            let Err(status) = self.stream(channel.clone()).await;
            let Some(pause_ms_max) = self.end_stream(status) else {
                return;
            };
            sleep(Duration::from_millis(rng.random_range(0..=pause_ms_max))).await;
        }
    }

    /// Records the end of a stream. Returns the maximum pause in milliseconds, or `None` if the device
    /// must not return.
    fn end_stream(&self, status: Status) -> Option<u64> {
        let mut seen = lock(&self.seen);
        let was_watching = std::mem::take(&mut seen.is_watching);
        let reason = match seen.frames.last() {
            Some(Frame::Disconnect(disconnect)) if was_watching => Some(disconnect.reason()),
            _ => None,
        };
        let pause_ms_max = match reason {
            Some(disconnect::Reason::DeviceRemoved) => None,
            Some(disconnect::Reason::Draining) => Some(0),
            _ => Some(spread_ms(&status).unwrap_or(PAUSE_MS_MAX)),
        };
        seen.presences.clear();
        seen.failures.push(status);
        pause_ms_max
    }

    /// Opens a stream, and reads it until it ends.
    async fn stream(&self, channel: Channel) -> Result<Infallible, Status> {
        let (outbound, frames) = mpsc::unbounded_channel();
        let send = |frame| {
            // The inbound half reports the end of the stream.
            let _ = outbound.send(v1::ClientFrame {
                request_id: 1,
                frame: Some(frame),
            });
        };
        let silent = |_| Status::deadline_exceeded("the node does not respond");

        let hello = hello(&self.screen.user, "phone", None);
        send(client_frame::Frame::Hello(hello));
        let mut chat = ChatClient::new(channel);
        let opened = chat.connect(UnboundedReceiverStream::new(frames));
        let opened = timeout(SILENCE_MAX, opened).await.map_err(silent)?;
        let mut inbound = opened?.into_inner();

        let heartbeats = async {
            let mut ticks = interval_at(Instant::now() + HEARTBEAT_INTERVAL, HEARTBEAT_INTERVAL);
            loop {
                ticks.tick().await;
                send(client_frame::Frame::Heartbeat(v1::Heartbeat::default()));
            }
        };
        let reading = async {
            loop {
                let frame = timeout(SILENCE_MAX, inbound.message()).await;
                let frame = frame.map_err(silent)??.and_then(|frame| frame.frame);
                match frame.ok_or_else(|| Status::unavailable("the stream has ended"))? {
                    Frame::Welcome(_) => send(self.watch()),
                    Frame::Error(error) => return Err(Status::unavailable(format!("{error:?}"))),
                    frame => self.record(frame),
                }
            }
        };
        tokio::select! {
            ended = reading => ended,
            never = heartbeats => never,
        }
    }

    fn watch(&self) -> client_frame::Frame {
        client_frame::Frame::Watch(v1::Watch {
            conversation_ids: self.screen.conversations.clone(),
            user_ids: self.screen.users.clone(),
            ..Default::default()
        })
    }

    fn record(&self, frame: Frame) {
        let mut seen = lock(&self.seen);
        if let Frame::Presence(presence) = &frame {
            let user = presence.user_id.clone();
            seen.presences.insert(user, presence.clone());
        }
        match frame {
            Frame::WatchAck(_) => seen.is_watching = true,
            Frame::HeartbeatAck(_) => {}
            frame => seen.frames.push(frame),
        }
    }
}
