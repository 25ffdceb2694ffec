//! A `Connect` stream for protocol tests, which control every frame.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use carillon_proto::v1::chat_client::ChatClient;
use carillon_proto::v1::{self, client_frame, server_frame};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Endpoint;
use tonic::{Status, Streaming};

use crate::rpc;

/// Time limit for an expected frame.
pub const FRAME_LIMIT: Duration = Duration::from_secs(10);
/// Maximum number of frames that wait to be sent.
const OUTBOUND_FRAMES_MAX: usize = 2_000;

/// How a stream ended.
#[derive(Debug)]
pub enum End {
    /// The stream ended with OK.
    Closed,
    /// The stream ended with an error.
    Failed(Status),
}

/// A stream, before or after its hello.
#[derive(Debug)]
pub struct Session {
    outbound: mpsc::Sender<v1::ClientFrame>,
    inbound: Streaming<v1::ServerFrame>,
    /// Frames that arrived while the test waited for others.
    backlog: VecDeque<server_frame::Frame>,
    requests: u64,
}

impl Session {
    /// Opens a stream and sends no frame.
    pub async fn connect(endpoint: &Endpoint) -> Result<Self> {
        let channel = endpoint.connect().await?;
        let (outbound, frames) = mpsc::channel(OUTBOUND_FRAMES_MAX);
        let mut chat = ChatClient::new(channel);
        let answer = chat.connect(ReceiverStream::new(frames));
        let answer = timeout(FRAME_LIMIT, answer)
            .await
            .context("no response headers")??;
        Ok(Self {
            outbound,
            inbound: answer.into_inner(),
            backlog: VecDeque::new(),
            requests: 0,
        })
    }

    /// Opens a stream, sends the hello, and waits for the `Welcome`.
    pub async fn open(
        address: &str,
        user: &str,
        device: &str,
        cursor: Option<u64>,
    ) -> Result<(Self, v1::Welcome)> {
        Self::open_on(&rpc::endpoint(address)?, user, device, cursor).await
    }

    /// Like [`Session::open`], with an endpoint that the caller has configured.
    pub async fn open_on(
        endpoint: &Endpoint,
        user: &str,
        device: &str,
        cursor: Option<u64>,
    ) -> Result<(Self, v1::Welcome)> {
        let mut session = Self::connect(endpoint).await?;
        session
            .push(client_frame::Frame::Hello(hello(user, device, cursor)))
            .await?;
        let welcome = session
            .expect("Welcome", |frame| match frame {
                server_frame::Frame::Welcome(welcome) => Some(welcome.clone()),
                _ => None,
            })
            .await?;
        Ok((session, welcome))
    }

    /// Sends a frame that has no answer.
    pub async fn push(&self, frame: client_frame::Frame) -> Result<()> {
        self.push_frame(0, frame).await
    }

    /// Sends a frame, and returns the id of the request.
    pub async fn request(&mut self, frame: client_frame::Frame) -> Result<u64> {
        self.requests += 1;
        let request_id = self.requests;
        self.push_frame(request_id, frame).await?;
        Ok(request_id)
    }

    async fn push_frame(&self, request_id: u64, frame: client_frame::Frame) -> Result<()> {
        let frame = v1::ClientFrame {
            request_id,
            frame: Some(frame),
        };
        let pushed = timeout(FRAME_LIMIT, self.outbound.send(frame)).await;
        pushed
            .context("the stream accepts no frames")?
            .context("the stream is closed")
    }

    /// Sends a message, and returns the id of the request.
    pub async fn send(
        &mut self,
        conversation: &str,
        client_message_id: &str,
        content: v1::Content,
    ) -> Result<u64> {
        let send = rpc::send_request(conversation, client_message_id, content);
        self.request(client_frame::Frame::Send(send)).await
    }

    /// Sends a text message, and waits until it is stored.
    pub async fn say(&mut self, conversation: &str, id: &str, body: &str) -> Result<v1::SendAck> {
        let request = self.send(conversation, id, rpc::text(body)).await?;
        self.sent(request).await
    }

    /// Closes the client's side of the stream.
    pub fn close_outbound(self) -> Streaming<v1::ServerFrame> {
        self.inbound
    }

    /// Returns the next frame, from the backlog first. Returns an error if the stream has ended.
    pub async fn next(&mut self) -> Result<server_frame::Frame> {
        if let Some(frame) = self.backlog.pop_front() {
            return Ok(frame);
        }
        self.read(Instant::now() + FRAME_LIMIT).await
    }

    async fn read(&mut self, deadline: Instant) -> Result<server_frame::Frame> {
        let frame = timeout_at(deadline, self.inbound.message()).await;
        let frame = frame.context("no frame arrived in time")??;
        frame
            .context("the stream ended")?
            .frame
            .context("the frame is empty")
    }

    /// Waits for the first frame for which `pick` returns a value, and keeps the others for later.
    pub async fn expect<T>(
        &mut self,
        what: &str,
        pick: impl Fn(&server_frame::Frame) -> Option<T>,
    ) -> Result<T> {
        let found = self.backlog.iter().enumerate();
        let mut found = found.filter_map(|(index, frame)| Some((index, pick(frame)?)));
        if let Some((index, picked)) = found.next() {
            self.backlog.remove(index);
            return Ok(picked);
        }
        let deadline = Instant::now() + FRAME_LIMIT;
        loop {
            let frame = self.read(deadline).await;
            let frame = frame.with_context(|| {
                format!(
                    "while waiting for {what}; earlier frames: {:?}",
                    self.backlog
                )
            })?;
            match pick(&frame) {
                Some(picked) => return Ok(picked),
                None => self.backlog.push_back(frame),
            }
        }
    }

    /// Returns the answer to a send that must succeed.
    pub async fn sent(&mut self, request: u64) -> Result<v1::SendAck> {
        let answer = self.answer(request).await?;
        answer.map_err(|error| anyhow::anyhow!("request {request} failed: {error:?}"))
    }

    /// Returns the answer to a send that must be rejected.
    pub async fn rejected(&mut self, request: u64) -> Result<v1::RequestError> {
        match self.answer(request).await? {
            Ok(sent) => bail!("request {request} must be rejected, but it succeeded: {sent:?}"),
            Err(error) => Ok(error),
        }
    }

    async fn answer(&mut self, request: u64) -> Result<Result<v1::SendAck, v1::RequestError>> {
        self.expect("an answer", |frame| match frame {
            server_frame::Frame::SendAck(sent) if sent.request_id == request => Some(Ok(*sent)),
            server_frame::Frame::Error(error) if error.request_id == request => {
                Some(Err(error.clone()))
            }
            _ => None,
        })
        .await
    }

    /// Waits for the next inbox entry.
    pub async fn delivery(&mut self) -> Result<v1::InboxEntry> {
        self.expect("an inbox entry", |frame| match frame {
            server_frame::Frame::InboxEntry(entry) => Some(entry.clone()),
            _ => None,
        })
        .await
    }

    /// Replaces the watched conversations and users, and waits for the `WatchAck`.
    pub async fn watch(&mut self, conversations: &[&str], users: &[&str]) -> Result<v1::WatchAck> {
        let owned = |ids: &[&str]| ids.iter().map(|id| (*id).to_owned()).collect();
        let watch = v1::Watch {
            conversation_ids: owned(conversations),
            user_ids: owned(users),
            live_messages: false,
            feed: false,
            support_team_ids: Vec::new(),
        };
        let request = self.request(client_frame::Frame::Watch(watch)).await?;
        let answer = self.expect("a WatchAck", |frame| match frame {
            server_frame::Frame::WatchAck(ack) if ack.request_id == request => {
                Some(Ok(ack.clone()))
            }
            server_frame::Frame::Error(error) if error.request_id == request => {
                Some(Err(anyhow::anyhow!("`Watch` failed: {error:?}")))
            }
            _ => None,
        });
        answer.await?
    }

    /// Waits for the next `MessagesUpdated`. The first one shows that the node has subscribed.
    pub async fn updated(&mut self) -> Result<v1::MessagesUpdated> {
        self.expect("a MessagesUpdated", |frame| match frame {
            server_frame::Frame::MessagesUpdated(updated) => Some(updated.clone()),
            _ => None,
        })
        .await
    }

    /// Sends a heartbeat, and waits for its answer.
    pub async fn heartbeat(&mut self, nonce: u64) -> Result<v1::HeartbeatAck> {
        self.push(client_frame::Frame::Heartbeat(v1::Heartbeat { nonce }))
            .await?;
        self.expect("a HeartbeatAck", |frame| match frame {
            server_frame::Frame::HeartbeatAck(ack) if ack.nonce == nonce => Some(*ack),
            _ => None,
        })
        .await
    }

    /// Waits for a `Disconnect`.
    pub async fn disconnect(&mut self) -> Result<v1::Disconnect> {
        self.expect("a Disconnect", |frame| match frame {
            server_frame::Frame::Disconnect(disconnect) => Some(disconnect.clone()),
            _ => None,
        })
        .await
    }

    /// Reads until the stream ends. Returns an error if it is still open after `limit`.
    pub async fn end(&mut self, limit: Duration) -> Result<End> {
        let deadline = Instant::now() + limit;
        loop {
            let frame = timeout_at(deadline, self.inbound.message()).await;
            match frame.with_context(|| format!("the stream is still open after {limit:?}"))? {
                Ok(Some(frame)) => self.backlog.extend(frame.frame),
                Ok(None) => return Ok(End::Closed),
                Err(status) => return Ok(End::Failed(status)),
            }
        }
    }
}

/// Returns a hello frame.
pub fn hello(user: &str, device: &str, cursor: Option<u64>) -> v1::Hello {
    v1::Hello {
        user_id: user.to_owned(),
        device_id: device.to_owned(),
        platform: "test".to_owned(),
        inbox_cursor: cursor,
        client: "carillon-tests".to_owned(),
        ..Default::default()
    }
}
