//! An open `Connect` stream of the load, on its own connection.

use std::time::Duration;

use carillon_proto::v1::{self, client_frame, server_frame};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::calls::is_transient;
use crate::access::Target;

/// Maximum number of frames that wait to be sent.
const OUTBOUND_FRAMES_MAX: usize = 512;
/// Time limit from the start of a connection to the `Welcome`.
const WELCOME_LIMIT: Duration = Duration::from_secs(3);

/// Why a stream could not be opened.
#[derive(Debug)]
pub(super) enum OpenError {
    /// The node is down or not ready. The device tries another one.
    Transient(String),
    /// The node's answer violates the protocol.
    Protocol(String),
}

/// A stream after its `Welcome`.
pub(super) struct OpenStream {
    outbound: mpsc::Sender<v1::ClientFrame>,
    pub inbound: Streaming<v1::ServerFrame>,
}

impl OpenStream {
    /// Connects, and sends the hello.
    pub async fn connect(
        target: &Target,
        hello: v1::Hello,
    ) -> Result<(Self, v1::Welcome), OpenError> {
        match tokio::time::timeout(WELCOME_LIMIT, Self::try_connect(target, hello)).await {
            Ok(outcome) => outcome,
            Err(_) => Err(OpenError::Transient(format!(
                "no Welcome within {WELCOME_LIMIT:?}"
            ))),
        }
    }

    async fn try_connect(
        target: &Target,
        hello: v1::Hello,
    ) -> Result<(Self, v1::Welcome), OpenError> {
        let mut chat = target
            .connect()
            .await
            .map_err(|error| OpenError::Transient(error.to_string()))?;
        let (outbound, frames) = mpsc::channel(OUTBOUND_FRAMES_MAX);
        let hello = v1::ClientFrame {
            request_id: 0,
            frame: Some(client_frame::Frame::Hello(hello)),
        };
        outbound
            .try_send(hello)
            .map_err(|error| OpenError::Protocol(error.to_string()))?;
        let answer = chat.connect(ReceiverStream::new(frames)).await;
        let mut inbound = answer.map_err(failed)?.into_inner();
        let first = inbound.message().await.map_err(failed)?;
        match first.and_then(|frame| frame.frame) {
            Some(server_frame::Frame::Welcome(welcome)) => {
                Ok((Self { outbound, inbound }, welcome))
            }
            Some(server_frame::Frame::Disconnect(disconnect)) if asks_to_reconnect(&disconnect) => {
                Err(OpenError::Transient(disconnect.message))
            }
            None => Err(OpenError::Transient("the stream ended at once".to_owned())),
            Some(other) => Err(OpenError::Protocol(format!(
                "expected a `Welcome`, got {other:?}"
            ))),
        }
    }

    /// Queues a frame. `request_id` is 0 for a frame without an answer. Returns false if the queue
    /// is full or the connection is closed.
    pub fn push(&self, request_id: u64, frame: client_frame::Frame) -> bool {
        let frame = v1::ClientFrame {
            request_id,
            frame: Some(frame),
        };
        self.outbound.try_send(frame).is_ok()
    }
}

fn failed(status: tonic::Status) -> OpenError {
    if is_transient(status.code()) {
        OpenError::Transient(status.to_string())
    } else {
        OpenError::Protocol(status.to_string())
    }
}

/// Whether a correct cluster sends this. Devices keep their data after a change of the history
/// generation, so the checker still notices each message that a recovery loses.
pub(super) fn asks_to_reconnect(disconnect: &v1::Disconnect) -> bool {
    use v1::disconnect::Reason::{Draining, HistoryChanged};
    matches!(disconnect.reason(), Draining | HistoryChanged)
}
