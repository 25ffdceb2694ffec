//! One stream of a device in a crowd. clients/typescript/src/connection/stream.ts is the model.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use carillon_proto::v1::{self, list_conversations_request::Which};
use futures_util::future::{Fuse, FusedFuture as _, FutureExt as _, LocalBoxFuture};
use prost::Message;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::Status;

use super::device::{Crowd, Device, Slot};
use super::nodes::{ATTEMPT_LIMIT, USER_PREFIX, backoff, conversation, message, name};
use crate::load::frames::{
    ClientFrameKind, CursorAck, Disconnect, Heartbeat, Hello, ListConversationsResponse, Presence,
    RequestError, ServerFrameKind, SyncResponse, Watch, Welcome, prefixed,
};
use crate::load::link::Link;

/// While a send is unanswered, a heartbeat tests the node after this time.
const HEARTBEAT_AFTER: Duration = Duration::from_secs(1);
const CURSOR_ACK_AFTER: Duration = Duration::from_secs(1);
const WATCH_REQUEST_ID: u64 = 1;
const NO_RESPONSE: &str = "the node does not respond";

/// Why a stream or an attempt has ended.
pub enum End {
    /// The node is draining, and asks for this pause.
    SentAway(Duration),
    /// The node has answered the `Hello` with an error.
    Rejected(RequestError),
    Broken(String),
}

impl From<Disconnect> for End {
    fn from(disconnect: Disconnect) -> Self {
        if disconnect.reason == i32::from(v1::disconnect::Reason::Draining) {
            Self::SentAway(Duration::from_millis(disconnect.reconnect_after_ms.into()))
        } else {
            Self::Broken(disconnect.message)
        }
    }
}

/// A frame that the device sends after a pause.
#[derive(Clone, Copy, PartialEq)]
enum Delayed {
    Watch,
    Probe,
    CursorAck,
}

enum Response {
    List(ListConversationsResponse),
    Sync(SyncResponse),
}

struct Stream<'a> {
    device: &'a mut Device,
    crowd: &'a Crowd,
    slot: &'a Slot,
    node: usize,
    link: Link,
    heartbeat_interval: Duration,
    sent_at: Instant,
    /// The time of the next heartbeat, or with `awaits_heartbeat` the end of the wait for it.
    due: Instant,
    awaits_heartbeat: bool,
    /// The request id of the send that the node has not answered yet.
    in_flight: Option<u64>,
    delayed: Vec<(Instant, Delayed)>,
    /// Number of transient errors since the last accepted frame.
    tried: usize,
    inbox_head: u64,
    has_watch: bool,
    has_list: bool,
    call: Fuse<LocalBoxFuture<'a, Response>>,
}

/// Opens a stream at a node, and runs it until it ends.
pub async fn run(device: &mut Device, node: usize) -> End {
    let crowd = device.crowd.clone();
    // The box keeps the large state of a handshake out of each idle device.
    let opening = Box::pin(timeout(ATTEMPT_LIMIT, open(&crowd, device, node)));
    let (link, welcome) = match opening.await {
        Ok(Ok(opened)) => opened,
        Ok(Err(end)) => return end,
        Err(_) => return End::Broken(NO_RESPONSE.to_owned()),
    };

    let slot = crowd.slot(device.user);
    slot.node.set(Some(node));
    slot.handover_until.set(None);
    let heartbeat_interval = Duration::from_millis(welcome.heartbeat_interval_ms.into());
    let mut stream = Stream {
        device,
        crowd: &crowd,
        slot,
        node,
        link,
        heartbeat_interval,
        sent_at: Instant::now(),
        due: Instant::now() + heartbeat_interval,
        awaits_heartbeat: false,
        in_flight: None,
        delayed: Vec::new(),
        tried: 0,
        inbox_head: welcome.inbox_head,
        has_watch: false,
        has_list: false,
        call: Fuse::terminated(),
    };
    stream.send_watch();
    stream.send_probe();
    stream.run().await
}

async fn open(crowd: &Crowd, device: &Device, node: usize) -> Result<(Link, Welcome), End> {
    let link = crowd.nodes.open(device.user, node).await;
    let mut link = link.map_err(End::Broken)?;
    let hello = Hello {
        user_id: name(device.user),
        device_id: "crowd".to_owned(),
        platform: "web".to_owned(),
        inbox_cursor: Some(device.cursor),
        handover: crowd.slot(device.user).is_in_handover(),
        pinned: false,
    };
    link.send(0, ClientFrameKind::Hello(hello), Waker::noop());

    let frame = poll_fn(|cx| link.poll_frame(cx)).await;
    match frame.map_err(End::Broken)? {
        ServerFrameKind::Welcome(welcome) => Ok((link, welcome)),
        ServerFrameKind::Error(error) => Err(End::Rejected(error)),
        ServerFrameKind::Disconnect(disconnect) => Err(disconnect.into()),
        _ => Err(End::Broken("the first frame is no welcome".to_owned())),
    }
}

impl<'a> Stream<'a> {
    async fn run(&mut self) -> End {
        let mut timer = pin!(sleep_until(self.due));
        loop {
            self.catch_up();
            let next = self.delayed.iter().fold(self.due, |at, one| at.min(one.0));
            timer.as_mut().reset(next);

            // Frames come first, so that a late load generator does not blame the node.
            tokio::select! {
                biased;
                frame = poll_fn(|cx| self.link.poll_frame(cx)) => match frame {
                    Ok(ServerFrameKind::Disconnect(disconnect)) => return disconnect.into(),
                    Ok(frame) => self.on_frame(frame),
                    Err(why) => return End::Broken(why),
                },
                response = &mut self.call => self.on_response(response),
                () = self.slot.has_new_probe.notified() => self.send_probe(),
                () = &mut timer => {
                    if next < self.due {
                        self.send_delayed();
                    } else if self.awaits_heartbeat {
                        return End::Broken(NO_RESPONSE.to_owned());
                    } else {
                        self.send_heartbeat();
                    }
                }
            }
        }
    }

    /// Starts the next call. The SDK reads the changes of its conversation list after each welcome,
    /// and calls `Sync` while it lacks inbox entries.
    fn catch_up(&mut self) {
        if !self.call.is_terminated() {
            return;
        }
        if !self.has_list {
            let all = Which::Filter(v1::ConversationFilter::All.into());
            let token = self.device.change_token.clone();
            let request = prefixed(&v1::ListConversationsRequest {
                which: Some(token.map_or(all, Which::ChangedAfter)),
                ..Default::default()
            });
            self.start_call("ListConversations", request, Response::List);
        } else if self.device.cursor < self.inbox_head {
            let request = prefixed(&v1::SyncRequest {
                inbox_cursor: self.device.cursor,
                ..Default::default()
            });
            self.start_call("Sync", request, Response::Sync);
        } else if self.has_watch {
            self.slot.is_catching_up.set(false);
            self.device.first_turn = None;
            return;
        }
        self.slot.is_catching_up.set(true);
    }

    fn start_call<R: Message + Default + 'a>(
        &mut self,
        method: &'static str,
        request: Bytes,
        wrap: fn(R) -> Response,
    ) {
        let Crowd { nodes, counts, .. } = self.crowd;
        let on_error = move |status: Status| {
            let why = format!("{method}: {:?}", status.code());
            counts.borrow_mut().error(why);
        };
        let call = nodes.call((self.device.user, self.node), method, request, on_error);
        self.call = call.map(wrap).boxed_local().fuse();
    }

    fn on_response(&mut self, response: Response) {
        match response {
            Response::List(list) => {
                self.has_list = true;
                self.device.change_token = Some(list.change_token);
            }
            Response::Sync(page) => self.advance_cursor(page.inbox_cursor),
        }
    }

    fn on_frame(&mut self, frame: ServerFrameKind) {
        match frame {
            ServerFrameKind::Presence(presence) => self.on_presence(&presence),
            ServerFrameKind::WatchAck(_) => (self.has_watch, self.tried) = (true, 0),
            ServerFrameKind::SendAck(ack) => self.finish_probe(ack.request_id, true),
            ServerFrameKind::Error(error) => self.on_error(&error),
            ServerFrameKind::InboxEntry(entry) if entry.inbox_seq == self.device.cursor + 1 => {
                self.advance_cursor(entry.inbox_seq);
            }
            ServerFrameKind::InboxEntry(entry) => self.note_entry(entry.inbox_seq),
            ServerFrameKind::Resync(resync) => self.note_entry(resync.to_inbox_seq),
            ServerFrameKind::HeartbeatAck(ack) => self.note_entry(ack.inbox_head),
            _ => {}
        }

        // Each frame shows that the node is alive. The node expects frames, too.
        let now = Instant::now();
        self.awaits_heartbeat = false;
        if now >= self.sent_at + self.heartbeat_interval {
            self.send_heartbeat();
        } else if self.in_flight.is_some() {
            self.due = now + HEARTBEAT_AFTER;
        } else {
            self.due = now + self.heartbeat_interval;
        }
    }

    fn on_presence(&mut self, presence: &Presence) {
        let number = presence.user_id.strip_prefix(USER_PREFIX);
        let user = number.and_then(|number| number.parse().ok());
        let watched = &mut self.device.watched;
        if let Some(user) = user
            && let Ok(index) = watched.binary_search_by_key(&user, |one| one.0)
        {
            let was_online = std::mem::replace(&mut watched[index].1, presence.online);
            if was_online && !presence.online {
                self.crowd.counts.borrow_mut().seen_offline += 1;
            }
        }
    }

    fn on_error(&mut self, error: &RequestError) {
        let why = format!("frame: {}", error.reason);
        self.crowd.counts.borrow_mut().error(why);
        if error.retry_delay_ms.is_none() {
            return self.finish_probe(error.request_id, false);
        }

        let frame = match error.request_id {
            WATCH_REQUEST_ID => Delayed::Watch,
            id if self.in_flight.take_if(|sent| *sent == id).is_some() => Delayed::Probe,
            _ => return,
        };
        self.delay(frame, backoff(self.tried, error.retry_delay_ms));
        self.tried += 1;
    }

    fn finish_probe(&mut self, request_id: u64, is_acked: bool) {
        self.in_flight.take_if(|sent| *sent == request_id);
        if self.slot.probe.get().map(|probe| probe.began_ms) == Some(request_id) {
            self.tried = 0;
            self.crowd.finish_probe(self.slot, is_acked);
        }
    }

    /// Notes that the inbox has this entry, so that `Sync` reads it if the device lacks it.
    fn note_entry(&mut self, inbox_seq: u64) {
        self.inbox_head = self.inbox_head.max(inbox_seq);
    }

    fn advance_cursor(&mut self, inbox_seq: u64) {
        self.device.cursor = self.device.cursor.max(inbox_seq);
        self.delay(Delayed::CursorAck, CURSOR_ACK_AFTER);
    }

    fn delay(&mut self, frame: Delayed, pause: Duration) {
        if self.delayed.iter().all(|one| one.1 != frame) {
            self.delayed.push((Instant::now() + pause, frame));
        }
    }

    fn send_delayed(&mut self) {
        let now = Instant::now();
        while let Some(index) = self.delayed.iter().position(|one| one.0 <= now) {
            match self.delayed.swap_remove(index).1 {
                Delayed::Watch => self.send_watch(),
                Delayed::Probe => self.send_probe(),
                Delayed::CursorAck => {
                    let inbox_seq = self.device.cursor;
                    self.send(0, ClientFrameKind::CursorAck(CursorAck { inbox_seq }));
                }
            }
        }
    }

    fn send_watch(&mut self) {
        let watch = Watch {
            conversation_ids: vec![conversation(self.device.user)],
            user_ids: self.device.watched.iter().map(|one| name(one.0)).collect(),
            live_messages: true,
        };
        self.send(WATCH_REQUEST_ID, ClientFrameKind::Watch(watch));
    }

    fn send_probe(&mut self) {
        let id = self.slot.probe.get().map(|probe| probe.began_ms);
        let Some(id) = id.filter(|id| self.in_flight != Some(*id)) else {
            return;
        };
        let send = message(self.device.user, id.to_string());
        self.send(id, ClientFrameKind::Send(send));
        self.in_flight = Some(id);
        if !self.awaits_heartbeat {
            self.due = self.sent_at + HEARTBEAT_AFTER;
        }
    }

    fn send_heartbeat(&mut self) {
        self.send(0, ClientFrameKind::Heartbeat(Heartbeat::default()));
        self.awaits_heartbeat = true;
        self.due = self.sent_at + ATTEMPT_LIMIT;
    }

    fn send(&mut self, request_id: u64, frame: ClientFrameKind) {
        self.sent_at = Instant::now();
        // The next read of the link writes the rest, and sees a failure.
        self.link.send(request_id, frame, Waker::noop());
    }
}
