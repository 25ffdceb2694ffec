//! A further device of a user, which only watches conversations and records their live messages.
//! It has its own stream, so that it delays no send.
//!
//! It owns its records.

use std::time::Duration;

use carillon_proto::v1::{self, client_frame, server_frame};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tonic::Code;

use super::Phase;
use super::calls::is_transient;
use super::plan::Plan;
use super::stream::{OpenError, OpenStream};
use crate::access::Target;
use crate::history::{Clock, ConversationId, Entry, Event, Record, UserId};

/// Maximum number of the user's conversations that it watches.
const OWN_CONVERSATIONS_MAX: usize = 8;
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// A stream without any frame for this time is closed.
const STREAM_TIMEOUT: Duration = Duration::from_millis(2_500);
/// Delay before the next node is tried.
const RETRY_AFTER: Duration = Duration::from_millis(250);

pub(super) struct Watcher {
    user: UserId,
    conversations: Vec<ConversationId>,
    clock: Clock,
    records: Vec<Record>,
}

impl Watcher {
    /// Besides the user's conversations, it asks for a group of other users.
    pub fn new(plan: &Plan, user: &UserId, clock: Clock) -> Self {
        let mut conversations = plan.conversations_of(user);
        let mut groups = plan.groups.iter().map(|group| &group.id);
        let foreign = groups.find(|id| !conversations.contains(id)).cloned();
        conversations.truncate(OWN_CONVERSATIONS_MAX);
        conversations.extend(foreign);
        Self {
            user: user.clone(),
            conversations,
            clock,
            records: Vec::new(),
        }
    }

    /// Watches through the nodes in turn, from the one at `first`, until [`Phase::Done`].
    pub async fn run(
        mut self,
        targets: Vec<Target>,
        first: usize,
        mut phase: watch::Receiver<Phase>,
    ) -> Vec<Record> {
        let watching = async {
            for target in targets.iter().cycle().skip(first) {
                self.watch(target).await;
                sleep(RETRY_AFTER).await;
            }
        };
        let done = async { phase.wait_for(|phase| *phase == Phase::Done).await.is_ok() };
        tokio::select! {
            () = watching => {}
            _ = done => {}
        }
        self.records
    }

    fn record(&mut self, event: Event) {
        let at = self.clock.now();
        self.records.push(Record { at, event });
    }

    /// Watches on one stream, until it fails.
    async fn watch(&mut self, target: &Target) {
        let hello = v1::Hello {
            user_id: self.user.to_string(),
            device_id: "watcher".to_owned(),
            platform: "test".to_owned(),
            ..Default::default()
        };
        let mut open = match OpenStream::connect(target, hello).await {
            Ok((open, _)) => open,
            Err(OpenError::Transient(_)) => return,
            Err(OpenError::Protocol(what)) => return self.record(Event::Anomaly { what }),
        };
        let watch = v1::Watch {
            conversation_ids: self.conversations.iter().map(ToString::to_string).collect(),
            live_messages: true,
            ..Default::default()
        };
        let mut is_open = open.push(1, client_frame::Frame::Watch(watch));
        let mut heartbeat = interval(HEARTBEAT_INTERVAL);
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut heard_at = Instant::now();
        while is_open {
            is_open = tokio::select! {
                frame = open.inbound.message() => {
                    heard_at = Instant::now();
                    let frame = frame.ok().flatten().and_then(|frame| frame.frame);
                    frame.is_some_and(|frame| self.on_frame(frame))
                }
                _ = heartbeat.tick() => {
                    let frame = client_frame::Frame::Heartbeat(v1::Heartbeat::default());
                    heard_at.elapsed() < STREAM_TIMEOUT && open.push(0, frame)
                }
            };
        }
    }

    /// Returns whether to continue with the stream.
    fn on_frame(&mut self, frame: server_frame::Frame) -> bool {
        match frame {
            server_frame::Frame::LiveMessage(message) => {
                let entry = Entry::of(&message);
                self.record(Event::Live { entry });
                true
            }
            server_frame::Frame::Error(error) => {
                if !is_transient(Code::from_i32(error.code)) {
                    let what = format!("a watch was rejected: {error:?}");
                    self.record(Event::Anomaly { what });
                }
                false
            }
            server_frame::Frame::Disconnect(_) => false,
            _ => true,
        }
    }
}
