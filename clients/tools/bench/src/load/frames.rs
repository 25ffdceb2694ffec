//! Frames of `Chat.Connect` for the load generator: lean mirrors of the generated types, with ids
//! and contents as slices, and gRPC's length prefix.
//!
//! A mirror has only the fields that the load generator uses. prost skips the others.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;

/// gRPC's message prefix: a compression flag and a length.
const PREFIX_BYTES: usize = 5;
/// Maximum size of a message from a server, in bytes. The limits of the servers are far below.
const MESSAGE_BYTES_MAX: usize = 4 << 20;
/// The required fallback of a custom attachment. It has no word that search would index.
const FALLBACK: &[u8] = b"-";

/// Mirror of `v1::ClientFrame`.
#[derive(Clone, PartialEq, Message)]
pub struct ClientFrame {
    #[prost(uint64, tag = "1")]
    pub request_id: u64,
    #[prost(oneof = "ClientFrameKind", tags = "2, 3, 5, 7, 8, 9, 11")]
    pub frame: Option<ClientFrameKind>,
}

/// Mirror of `v1::client_frame::Frame`.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum ClientFrameKind {
    #[prost(message, tag = "2")]
    Hello(Hello),
    #[prost(message, tag = "3")]
    Send(Send),
    #[prost(message, tag = "5")]
    Watch(Watch),
    #[prost(message, tag = "7")]
    EphemeralEvent(EphemeralEvent),
    #[prost(message, tag = "8")]
    CursorAck(CursorAck),
    #[prost(message, tag = "9")]
    Heartbeat(Heartbeat),
    #[prost(message, tag = "11")]
    MarkRead(MarkRead),
}

#[derive(Clone, PartialEq, Message)]
pub struct Hello {
    #[prost(string, tag = "1")]
    pub user_id: String,
    #[prost(string, tag = "2")]
    pub device_id: String,
    #[prost(string, tag = "3")]
    pub platform: String,
    #[prost(uint64, optional, tag = "4")]
    pub inbox_cursor: Option<u64>,
    #[prost(bool, tag = "8")]
    pub handover: bool,
    #[prost(bool, tag = "9")]
    pub pinned: bool,
}

/// Mirror of `v1::SendMessageRequest`.
#[derive(Clone, PartialEq, Message)]
pub struct Send {
    #[prost(bytes = "bytes", tag = "1")]
    pub conversation_id: Bytes,
    #[prost(string, tag = "2")]
    pub client_message_id: String,
    #[prost(message, optional, tag = "3")]
    pub content: Option<Content>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Watch {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub conversation_ids: Vec<Bytes>,
    #[prost(string, repeated, tag = "2")]
    pub user_ids: Vec<String>,
    #[prost(bool, tag = "3")]
    pub live_messages: bool,
}

/// Mirror of `v1::EphemeralEvent` with only the kind for typing.
#[derive(Clone, PartialEq, Message)]
pub struct EphemeralEvent {
    #[prost(bytes = "bytes", tag = "1")]
    pub conversation_id: Bytes,
    #[prost(message, optional, tag = "3")]
    pub typing: Option<Typing>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub struct Typing {}

/// Mirror of `v1::MarkReadRequest`.
#[derive(Clone, PartialEq, Message)]
pub struct MarkRead {
    #[prost(bytes = "bytes", tag = "1")]
    pub conversation_id: Bytes,
    #[prost(uint64, tag = "2")]
    pub read_seq: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct CursorAck {
    #[prost(uint64, tag = "1")]
    pub inbox_seq: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct Heartbeat {
    #[prost(uint64, tag = "1")]
    pub nonce: u64,
}

/// Mirror of `v1::Content` with one attachment.
#[derive(Clone, PartialEq, Message)]
pub struct Content {
    #[prost(bytes = "bytes", tag = "1")]
    pub text: Bytes,
    #[prost(message, optional, tag = "3")]
    pub attachment: Option<Attachment>,
}

impl Content {
    pub fn plain(text: Bytes) -> Self {
        Self {
            text,
            attachment: None,
        }
    }

    pub fn custom(custom: Custom) -> Self {
        Self {
            text: Bytes::new(),
            attachment: Some(Attachment {
                fallback: Bytes::from_static(FALLBACK),
                custom: Some(custom),
            }),
        }
    }

    pub fn into_custom(self) -> Option<Custom> {
        self.attachment?.custom
    }
}

/// Mirror of `v1::Attachment` with only the custom kind.
#[derive(Clone, PartialEq, Message)]
pub struct Attachment {
    #[prost(bytes = "bytes", tag = "1")]
    pub fallback: Bytes,
    #[prost(message, optional, tag = "8")]
    pub custom: Option<Custom>,
}

/// Mirror of `v1::Custom`.
#[derive(Clone, PartialEq, Message)]
pub struct Custom {
    #[prost(bytes = "bytes", tag = "1")]
    pub kind: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub data: Bytes,
}

/// Mirror of `v1::ServerFrame`.
#[derive(Clone, PartialEq, Message)]
pub struct ServerFrame {
    #[prost(oneof = "ServerFrameKind", tags = "1, 2, 3, 4, 5, 6, 7, 9, 11, 13, 15")]
    pub frame: Option<ServerFrameKind>,
}

/// Mirror of `v1::server_frame::Frame`.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum ServerFrameKind {
    #[prost(message, tag = "1")]
    Welcome(Welcome),
    #[prost(message, tag = "2")]
    SendAck(SendAck),
    #[prost(message, tag = "3")]
    InboxEntry(InboxEntry),
    #[prost(message, tag = "4")]
    HeartbeatAck(HeartbeatAck),
    #[prost(message, tag = "5")]
    Resync(Resync),
    #[prost(message, tag = "6")]
    Disconnect(Disconnect),
    #[prost(message, tag = "7")]
    Error(RequestError),
    #[prost(message, tag = "9")]
    TimelineMessage(ChatMessage),
    #[prost(message, tag = "11")]
    WatchAck(WatchAck),
    #[prost(message, tag = "13")]
    Presence(Presence),
    #[prost(message, tag = "15")]
    LiveMessage(ChatMessage),
}

#[derive(Clone, PartialEq, Message)]
pub struct Welcome {
    #[prost(uint32, tag = "3")]
    pub heartbeat_interval_ms: u32,
    #[prost(uint64, tag = "6")]
    pub inbox_head: u64,
    #[prost(string, repeated, tag = "7")]
    pub features: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub struct SendAck {
    #[prost(uint64, tag = "1")]
    pub request_id: u64,
}

/// Mirror of `v1::InboxEntry`.
#[derive(Clone, PartialEq, Message)]
pub struct InboxEntry {
    #[prost(uint64, tag = "1")]
    pub inbox_seq: u64,
    #[prost(message, optional, tag = "2")]
    pub message: Option<ChatMessage>,
}

#[derive(Clone, PartialEq, Message)]
pub struct SyncResponse {
    #[prost(message, repeated, tag = "1")]
    pub entries: Vec<InboxEntry>,
    #[prost(uint64, tag = "2")]
    pub inbox_cursor: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct ListConversationsResponse {
    #[prost(string, tag = "5")]
    pub change_token: String,
}

/// Mirror of `v1::Message`.
#[derive(Clone, PartialEq, Message)]
pub struct ChatMessage {
    #[prost(uint64, tag = "2")]
    pub seq: u64,
    #[prost(message, optional, tag = "6")]
    pub content: Option<Content>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub struct HeartbeatAck {
    #[prost(uint64, tag = "3")]
    pub inbox_head: u64,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub struct WatchAck {}

#[derive(Clone, PartialEq, Message)]
pub struct Presence {
    #[prost(string, tag = "1")]
    pub user_id: String,
    #[prost(bool, tag = "2")]
    pub online: bool,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub struct Resync {
    #[prost(uint64, tag = "1")]
    pub after_inbox_seq: u64,
    #[prost(uint64, tag = "2")]
    pub to_inbox_seq: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct Disconnect {
    #[prost(int32, tag = "1")]
    pub reason: i32,
    #[prost(string, tag = "2")]
    pub message: String,
    #[prost(uint32, tag = "3")]
    pub reconnect_after_ms: u32,
}

#[derive(Clone, PartialEq, Message)]
pub struct RequestError {
    #[prost(uint64, tag = "1")]
    pub request_id: u64,
    #[prost(string, tag = "3")]
    pub reason: String,
    #[prost(string, tag = "4")]
    pub message: String,
    #[prost(btree_map = "string, string", tag = "5")]
    pub metadata: BTreeMap<String, String>,
    #[prost(uint32, optional, tag = "6")]
    pub retry_delay_ms: Option<u32>,
}

impl RequestError {
    /// Returns the time that the server asks the client to wait, in nanoseconds.
    pub fn wait_ns(&self) -> Option<u64> {
        Some(u64::from(self.retry_delay_ms?) * 1_000_000)
    }

    /// Returns the time over which rejected devices must spread their next attempts.
    pub fn spread(&self) -> Option<Duration> {
        let spread_ms = self.metadata.get("spread_ms")?.parse().ok()?;
        Some(Duration::from_millis(spread_ms))
    }
}

/// Encodes a frame with its gRPC prefix. `request_id` is 0 for a frame without a response.
pub fn encode(request_id: u64, frame: ClientFrameKind) -> Bytes {
    prefixed(&ClientFrame {
        request_id,
        frame: Some(frame),
    })
}

/// Encodes a frame or a request with its gRPC prefix.
pub fn prefixed(frame: &impl Message) -> Bytes {
    let length = frame.encoded_len();
    let mut out = BytesMut::with_capacity(PREFIX_BYTES + length);
    out.put_u8(0);
    out.put_u32(u32::try_from(length).expect("client frames are short"));
    frame.encode_raw(&mut out);
    out.freeze()
}

/// Splits a stream of chunks into gRPC messages.
#[derive(Debug, Default)]
pub struct FrameReader {
    /// The received data that was not returned yet. A message inside one chunk is never copied.
    ready: Bytes,
    /// The start of an incomplete message.
    partial: BytesMut,
}

/// The data of a stream is no valid gRPC message.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error(
    "the server sent a message of {length} bytes with compression flag {flag}; expected an \
     uncompressed message of at most {MESSAGE_BYTES_MAX} bytes"
)]
pub struct FrameError {
    flag: u8,
    length: usize,
}

impl FrameReader {
    /// Adds the next chunk. Call this only after `next` has returned `None`.
    pub fn push(&mut self, chunk: Bytes) {
        debug_assert!(self.ready.is_empty(), "messages were left");
        if self.partial.is_empty() {
            self.ready = chunk;
        } else {
            self.partial.extend_from_slice(&chunk);
            self.ready = self.partial.split().freeze();
        }
    }

    /// Returns the next complete message, or `None` if more data is needed.
    pub fn next(&mut self) -> Result<Option<Bytes>, FrameError> {
        if let Some((prefix, rest)) = self.ready.split_first_chunk::<PREFIX_BYTES>() {
            let [flag, length @ ..] = *prefix;
            let length = u32::from_be_bytes(length) as usize;
            if flag != 0 || length > MESSAGE_BYTES_MAX {
                return Err(FrameError { flag, length });
            }
            if rest.len() >= length {
                let mut message = self.ready.split_to(PREFIX_BYTES + length);
                return Ok(Some(message.split_off(PREFIX_BYTES)));
            }
        }
        self.partial.extend_from_slice(&self.ready);
        self.ready = Bytes::new();
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use carillon_proto::v1;

    #[test]
    fn frame_mirrors_match_generated_types() {
        let custom = Custom {
            kind: Bytes::from_static(b"bench"),
            data: Bytes::from_static(b"\x01\x02"),
        };
        let send = ClientFrameKind::Send(Send {
            conversation_id: Bytes::from_static(b"direct:a,b"),
            client_message_id: "m".to_owned(),
            content: Some(Content::custom(custom.clone())),
        });
        let frame = encode(7, send).split_off(PREFIX_BYTES);
        let frame = v1::ClientFrame::decode(frame).expect("decoded");
        assert_eq!(frame.request_id, 7);
        let Some(v1::client_frame::Frame::Send(read)) = frame.frame else {
            panic!("not a send");
        };
        assert_eq!(read.conversation_id, "direct:a,b");
        let content = read.content;
        let entry = v1::InboxEntry {
            inbox_seq: 9,
            message: Some(v1::Message {
                seq: 3,
                sender_id: "a".to_owned(),
                body: content.map(v1::message::Body::Content),
                ..v1::Message::default()
            }),
            unread: 4,
            ..v1::InboxEntry::default()
        };
        let frame = v1::ServerFrame {
            frame: Some(v1::server_frame::Frame::InboxEntry(entry)),
        };
        let frame = ServerFrame::decode(frame.encode_to_vec().as_slice()).expect("decoded");
        let Some(ServerFrameKind::InboxEntry(delivery)) = frame.frame else {
            panic!("not an inbox entry");
        };
        assert_eq!(delivery.inbox_seq, 9);
        let got = delivery.message.and_then(|m| m.content?.into_custom());
        assert_eq!(got, Some(custom));

        let watch = Watch {
            conversation_ids: vec![Bytes::from_static(b"live")],
            live_messages: true,
            ..Watch::default()
        };
        let frame = encode(0, ClientFrameKind::Watch(watch));
        let frame = v1::ClientFrame::decode(frame.slice(PREFIX_BYTES..)).expect("decoded");
        let Some(v1::client_frame::Frame::Watch(watch)) = frame.frame else {
            panic!("not a watch");
        };
        assert_eq!(watch.conversation_ids, ["live"]);
        assert!(watch.live_messages);
    }

    #[test]
    fn frame_reader_accepts_any_chunk_size() {
        let messages: Vec<Bytes> = [0_usize, 1, 5, 300]
            .map(|n| Bytes::from(vec![n as u8; n]))
            .to_vec();
        let mut wire = BytesMut::new();
        for message in &messages {
            wire.put_u8(0);
            wire.put_u32(message.len() as u32);
            wire.extend_from_slice(message);
        }
        for size in 1..wire.len() {
            let mut frame_reader = FrameReader::default();
            let mut got = Vec::new();
            for chunk in wire.chunks(size) {
                frame_reader.push(Bytes::copy_from_slice(chunk));
                while let Some(message) = frame_reader.next().expect("well-formed") {
                    got.push(message);
                }
            }
            assert_eq!(got, messages, "chunks of {size}");
        }
    }

    #[test]
    fn compressed_or_oversized_message_is_rejected() {
        let mut frame_reader = FrameReader::default();
        frame_reader.push(Bytes::from_static(&[1, 0, 0, 0, 0]));
        assert!(frame_reader.next().is_err());
        let mut frame_reader = FrameReader::default();
        frame_reader.push(Bytes::from_static(&[0, 255, 0, 0, 0]));
        assert!(frame_reader.next().is_err());
    }
}
