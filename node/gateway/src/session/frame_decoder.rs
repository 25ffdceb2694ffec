//! Decodes the client frames of a stream, and charges that work to its user.
//!
//! tonic's decoder keeps a buffer as large as the stream's largest frame. This one has none between
//! two frames.
//!
//! Each frame is a gRPC message: a byte for the compression flag, four bytes of length, and the
//! protobuf encoding. A node has many idle streams, so their buffers would add up.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use carillon_api::limits::FRAME_BYTES_MAX;
use carillon_proto::codec::GRPC_PREFIX_BYTES;
use http_body::Body as _;
use parking_lot::Mutex;
use prost::Message as _;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::admission::pacer::Pacer;
use crate::session::frames::{ClientFrame, Frame};

/// Number of bytes outside of a content that count as one more frame for the [`Pacer`]. An empty
/// field takes 2 bytes, so they may be 64 fields. Each is decoded before any limit is checked.
const FIELD_BYTES_PER_FRAME: usize = 128;

/// Reads [`ClientFrame`]s from the body of a request.
pub(crate) struct FrameDecoder {
    /// The mutex is never locked, because `get_mut` needs no lock. It makes the decoder `Sync`.
    body: Mutex<Body>,
    received: BytesMut,
    /// Charges the decoding to the stream's user, whose streams pause once they cost too much.
    /// `None` if the caller has no limit.
    pacer: Option<Pacer>,
}

impl FrameDecoder {
    pub fn new(body: Body, pacer: Option<Pacer>) -> Self {
        Self {
            body: Mutex::new(body),
            received: BytesMut::new(),
            pacer,
        }
    }

    /// Returns the next frame, or `None` when the client has ended or cancelled the stream.
    ///
    /// # Errors
    /// OUT_OF_RANGE for a frame that is too large, INVALID_ARGUMENT for an invalid one, or the error
    /// of the body.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<ClientFrame, Status>>> {
        loop {
            if let Some(encoded) = self.take_frame().transpose() {
                return Poll::Ready(Some(encoded.and_then(|frame| self.decode_frame(frame))));
            }
            let error = match ready!(Pin::new(self.body.get_mut()).poll_frame(cx)) {
                Some(Ok(part)) => match part.data_ref() {
                    // A copy: decoded fields are slices of these bytes. The ids of a hello last as
                    // long as the stream, and would hold the read buffer of the connection.
                    Some(data) => {
                        self.received.extend_from_slice(data);
                        continue;
                    }
                    // Trailers: the client has ended the stream.
                    None => None,
                },
                Some(Err(status)) => (status.code() != Code::Cancelled).then_some(status),
                None if self.received.is_empty() => None,
                None => Some(Status::invalid_argument("the stream ends within a frame")),
            };
            return Poll::Ready(error.map(Err));
        }
    }

    /// Removes the first frame from the received bytes, if it is complete.
    fn take_frame(&mut self) -> Result<Option<Bytes>, Status> {
        let Some(&[flag, length @ ..]) = self.received.first_chunk::<GRPC_PREFIX_BYTES>() else {
            return Ok(None);
        };
        if flag != 0 {
            let message =
                format!("the frame has the compression flag {flag}; send it uncompressed");
            return Err(Status::invalid_argument(message));
        }
        let length = u32::from_be_bytes(length) as usize;
        if length > FRAME_BYTES_MAX {
            return Err(Status::out_of_range("the frame is too large"));
        }
        if self.received.len() < GRPC_PREFIX_BYTES + length {
            return Ok(None);
        }
        self.received.advance(GRPC_PREFIX_BYTES);

        // The last frame takes the whole buffer with it, so that an idle stream keeps none.
        let frame = if self.received.len() == length {
            std::mem::take(&mut self.received)
        } else {
            self.received.split_to(length)
        };
        Ok(Some(frame.freeze()))
    }

    fn decode_frame(&mut self, encoded: impl Buf) -> Result<ClientFrame, Status> {
        let bytes = encoded.remaining();
        let frame = ClientFrame::decode(encoded);

        // A content is only sliced here, not decoded, so its bytes cost nothing. An invalid frame
        // is charged, too.
        let content_bytes = match frame.as_ref().map(|frame| &frame.frame) {
            Ok(Some(Frame::Send(send))) => send.content.len(),
            _ => 0,
        };
        if let Some(pacer) = &mut self.pacer {
            // The guard, the layer that reads the body, has charged the bytes, so they are 0 here.
            // The returned pause is ignored: the guard pauses the stream when it next sees the
            // debt.
            pacer.charge((bytes - content_bytes) / FIELD_BYTES_PER_FRAME, 0);
        }
        frame.map_err(|error| {
            Status::invalid_argument(format!("frame is not a valid protobuf message: {error}"))
        })
    }
}

#[cfg(test)]
mod tests {
    use carillon_proto::v1;

    use super::*;

    /// The request ids of the frames in these bytes, and the code of the error after them.
    async fn read(bytes: &[u8], part_bytes: usize) -> (Vec<u64>, Option<Code>) {
        let part = |part| Ok::<_, Status>(http_body::Frame::data(Bytes::copy_from_slice(part)));
        let parts: Vec<_> = bytes.chunks(part_bytes).map(part).collect();
        let body = http_body_util::StreamBody::new(futures_util::stream::iter(parts));
        let (mut decoder, mut ids) = (FrameDecoder::new(Body::new(body), None), Vec::new());
        while let Some(frame) = std::future::poll_fn(|cx| decoder.poll_next(cx)).await {
            match frame {
                Ok(frame) => ids.push(frame.request_id),
                Err(status) => return (ids, Some(status.code())),
            }
        }
        assert_eq!(
            decoder.received.capacity(),
            0,
            "an idle stream has no buffer"
        );
        (ids, None)
    }

    #[tokio::test]
    async fn frames_are_read_in_parts_of_any_size() {
        let valid: &[u8] = &[0, 0, 0, 0, 2, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2, 8, 9];
        let ends: [(&[u8], _); 4] = [
            (&[], None),
            (&[0, 0, 0, 0, 2, 8], Some(Code::InvalidArgument)),
            (&[1, 0, 0, 0, 0], Some(Code::InvalidArgument)),
            (&[0, 1, 0, 0, 0], Some(Code::OutOfRange)),
        ];
        for (end, code) in ends {
            let bytes = [valid, end].concat();
            for size in 1..=bytes.len() {
                let expected = (vec![7, 0, 9], code);
                assert_eq!(read(&bytes, size).await, expected, "{end:?}, {size}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn many_fields_slow_a_stream_but_a_large_content_does_not() {
        let is_slowed_by = |frame| {
            let pacer = Some(Pacer::with_burst(500));
            let mut decoder = FrameDecoder::new(Body::empty(), pacer);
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
