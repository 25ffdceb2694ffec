//! Decodes the client frames of a stream, and charges that work to its user.

use bytes::Buf;
use prost::Message as _;
use tonic::Status;
use tonic::codec::{BufferSettings, DecodeBuf, Decoder};

use crate::admission::pacer::Pacer;
use crate::session::frames::{ClientFrame, Frame};

/// Initial size of a stream's receive buffer, in bytes. It grows when needed.
const RECEIVE_BUFFER_BYTES: usize = 64;
/// Only the encoder of tonic's codec uses this value.
const YIELD_THRESHOLD_BYTES: usize = 32 << 10;
/// Number of bytes outside of a content that count as one more frame for the [`Pacer`]. They may
/// be 64 fields, each of which is decoded before any limit is checked.
const FIELD_BYTES_PER_FRAME: usize = 128;

/// Decodes [`ClientFrame`]s.
pub(crate) struct FrameDecoder {
    /// Charges the decoding to the stream's user.
    pub pacer: Option<Pacer>,
}

impl FrameDecoder {
    fn decode_frame(&mut self, encoded: impl Buf) -> Result<ClientFrame, Status> {
        let bytes = encoded.remaining();
        let frame = ClientFrame::decode(encoded);
        let content_bytes = match frame.as_ref().map(|frame| &frame.frame) {
            Ok(Some(Frame::Send(send))) => send.content.len(),
            _ => 0,
        };
        if let Some(pacer) = &mut self.pacer {
            // The guard pauses the stream when it next sees the user's debt.
            pacer.charge((bytes - content_bytes) / FIELD_BYTES_PER_FRAME, 0);
        }
        frame.map_err(|error| {
            Status::invalid_argument(format!("frame is not a valid protobuf message: {error}"))
        })
    }
}

impl Decoder for FrameDecoder {
    type Item = ClientFrame;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<ClientFrame>, Status> {
        self.decode_frame(buffer).map(Some)
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(RECEIVE_BUFFER_BYTES, YIELD_THRESHOLD_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use carillon_proto::v1;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn many_fields_slow_a_stream_but_a_large_content_does_not() {
        let is_slowed_by = |frame| {
            let pacer = Some(Pacer::with_burst(500));
            let mut decoder = FrameDecoder { pacer };
            let frame = v1::ClientFrame {
                request_id: 1,
                frame: Some(frame),
            };
            let decoded = decoder.decode_frame(&*frame.encode_to_vec());
            assert!(decoded.is_ok());
            decoder.pacer.and_then(|mut pacer| pacer.begin()).is_some()
        };
        let watch = |id: &str, count| {
            v1::client_frame::Frame::Watch(v1::Watch {
                user_ids: vec![id.to_owned(); count],
                ..Default::default()
            })
        };
        assert!(is_slowed_by(watch("", 65_000)));
        assert!(!is_slowed_by(watch(&"u".repeat(128), 200)));
        let send = v1::SendMessageRequest {
            content: Some(v1::Content::plain("x".repeat(65_000))),
            ..Default::default()
        };
        assert!(!is_slowed_by(v1::client_frame::Frame::Send(send)));
    }
}
