//! The wire format of `Connect` frames: decodes client frames and encodes server frames.
//!
//! Client frames are decoded into mirrors of the generated types, in which ids and content are
//! slices of the receive buffer. The character set of ids implies UTF-8, and the intake checks the
//! content. Server frames are written with their gRPC prefix into the session's buffer.
//!
//! Both avoid work for each message. The mirrors must keep the field numbers of chat.proto. A
//! pushed message is already encoded, so its frame is written by hand around these bytes, instead
//! of decoding and encoding it for each stream. The tests compare both with the generated code.

use bytes::{BufMut, Bytes, BytesMut};
use carillon_proto::codec::GRPC_PREFIX_BYTES;
use carillon_proto::v1;
use prost::Message;
use prost::encoding::{encode_varint, encoded_len_varint};

use carillon_routing::pushes::EntryKind;

/// Protobuf keys: the field number, shifted by 3, and the wire type, which is 2 for a length and 0
/// for a varint. All numbers are below 16, so each key is one byte: the `1` in the sums below.
const FRAME_INBOX_ENTRY: u8 = 3 << 3 | 2;
const FRAME_EPHEMERAL_EVENT: u8 = 8 << 3 | 2;
const FRAME_TIMELINE_MESSAGE: u8 = 9 << 3 | 2;
const FRAME_LIVE_MESSAGE: u8 = 15 << 3 | 2;
const ENTRY_INBOX_SEQ: u8 = 1 << 3;
const ENTRY_MESSAGE: u8 = 2 << 3 | 2;
const ENTRY_UNREAD: u8 = 3 << 3;
const ENTRY_MENTIONS: u8 = 4 << 3;
const ENTRY_STATE: u8 = 5 << 3 | 2;
const ENTRY_CONTACT: u8 = 6 << 3 | 2;

/// Mirror of `v1::ClientFrame`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ClientFrame {
    #[prost(uint64, tag = "1")]
    pub request_id: u64,
    #[prost(oneof = "Frame", tags = "2, 3, 5, 6, 7, 8, 9, 10, 11")]
    pub frame: Option<Frame>,
}

/// Mirror of `v1::client_frame::Frame`.
#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum Frame {
    /// Boxed, so that the other frames stay small.
    #[prost(message, tag = "2")]
    Hello(Box<Hello>),
    #[prost(message, tag = "3")]
    Send(Send),
    #[prost(message, tag = "5")]
    Watch(v1::Watch),
    #[prost(message, tag = "6")]
    Activity(v1::Activity),
    #[prost(message, tag = "7")]
    EphemeralEvent(v1::EphemeralEvent),
    #[prost(message, tag = "8")]
    CursorAck(v1::CursorAck),
    #[prost(message, tag = "9")]
    Heartbeat(v1::Heartbeat),
    #[prost(message, tag = "10")]
    RoundTrips(v1::RoundTrips),
    #[prost(message, tag = "11")]
    MarkRead(v1::MarkReadRequest),
}

/// Mirror of `v1::Hello`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Hello {
    #[prost(bytes = "bytes", tag = "1")]
    pub user_id: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub device_id: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub platform: Bytes,
    #[prost(uint64, optional, tag = "4")]
    pub inbox_cursor: Option<u64>,
    #[prost(bytes = "bytes", tag = "5")]
    pub client: Bytes,
    #[prost(bytes = "bytes", tag = "6")]
    pub history_generation: Bytes,
    #[prost(bytes = "bytes", tag = "7")]
    pub zone: Bytes,
    #[prost(bool, tag = "8")]
    pub handover: bool,
    #[prost(bool, tag = "9")]
    pub pinned: bool,
}

/// Mirror of `v1::SendMessageRequest`; `content` is the encoded `Content`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Send {
    #[prost(bytes = "bytes", tag = "1")]
    pub conversation_id: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub client_message_id: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub content: Bytes,
    #[prost(message, optional, tag = "4")]
    pub expiry: Option<v1::Expiry>,
    #[prost(int64, tag = "5")]
    pub first_attempt_ms: i64,
}

/// Appends a server frame.
pub(crate) fn put_frame(out: &mut BytesMut, frame: v1::server_frame::Frame) {
    let frame = v1::ServerFrame { frame: Some(frame) };
    let length = frame.encoded_len();
    put_prefix(out, length);
    frame.encode_raw(out);
}

/// Appends `ServerFrame { ephemeral_event: .. }` around an encoded `v1::EphemeralEvent`.
pub(crate) fn put_ephemeral_event(out: &mut BytesMut, event: &[u8]) {
    put_encoded(out, FRAME_EPHEMERAL_EVENT, event);
}

/// Appends `ServerFrame { timeline_message: .. }` around an encoded `v1::Message`.
pub(crate) fn put_timeline_message(out: &mut BytesMut, message: &[u8]) {
    put_encoded(out, FRAME_TIMELINE_MESSAGE, message);
}

/// Appends `ServerFrame { live_message: .. }` around an encoded `v1::Message`.
pub(crate) fn put_live_message(out: &mut BytesMut, message: &[u8]) {
    put_encoded(out, FRAME_LIVE_MESSAGE, message);
}

fn put_encoded(out: &mut BytesMut, key: u8, encoded: &[u8]) {
    let length = encoded.len();
    put_prefix(out, 1 + encoded_len_varint(length as u64) + length);
    out.put_u8(key);
    encode_varint(length as u64, out);
    out.put_slice(encoded);
}

/// A pushed inbox entry: a `v1::InboxEntry` with an encoded subject.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Entry<'a> {
    pub inbox_seq: u64,
    pub unread: u32,
    pub mentions: u32,
    pub kind: EntryKind,
    /// The encoded subject; `kind` is its type.
    pub subject: &'a [u8],
}

/// The number of bytes that [`put_inbox_entry`] appends.
pub(crate) fn inbox_entry_len(entry: &Entry<'_>) -> usize {
    let entry = entry_len(entry);
    GRPC_PREFIX_BYTES + 1 + encoded_len_varint(entry as u64) + entry
}

/// Appends `ServerFrame { inbox_entry: InboxEntry { .. } }`.
pub(crate) fn put_inbox_entry(out: &mut BytesMut, entry: &Entry<'_>) {
    let length = entry_len(entry);
    put_prefix(out, 1 + encoded_len_varint(length as u64) + length);
    out.put_u8(FRAME_INBOX_ENTRY);
    encode_varint(length as u64, out);
    put_number(out, ENTRY_INBOX_SEQ, entry.inbox_seq);
    let put_subject = |key, out: &mut BytesMut| {
        out.put_u8(key);
        encode_varint(entry.subject.len() as u64, out);
        out.put_slice(entry.subject);
    };
    // In field order, as prost writes them.
    if entry.kind == EntryKind::Message {
        put_subject(ENTRY_MESSAGE, out);
    }
    put_number(out, ENTRY_UNREAD, entry.unread.into());
    put_number(out, ENTRY_MENTIONS, entry.mentions.into());
    match entry.kind {
        // A message is written above. The other four kinds must not get here: `entry_len` has
        // counted a subject, so the frame would be shorter than its prefix says.
        EntryKind::Message
        | EntryKind::Enlarging
        | EntryKind::DeviceEnded
        | EntryKind::UserDisconnected
        | EntryKind::TokensRevoked => {}
        EntryKind::State => put_subject(ENTRY_STATE, out),
        EntryKind::Contact => put_subject(ENTRY_CONTACT, out),
    }
}

/// Appends a varint field; omits it if it is 0.
fn put_number(out: &mut BytesMut, key: u8, number: u64) {
    if number != 0 {
        out.put_u8(key);
        encode_varint(number, out);
    }
}

/// The size of the encoded `InboxEntry`. It counts a subject, so the kind must be `Message`,
/// `State` or `Contact`; callers convert or handle the others.
fn entry_len(entry: &Entry<'_>) -> usize {
    let number_len = |number| match number {
        0 => 0,
        number => 1 + encoded_len_varint(number),
    };
    let subject = entry.subject.len();
    number_len(entry.inbox_seq)
        + 1
        + encoded_len_varint(subject as u64)
        + subject
        + number_len(entry.unread.into())
        + number_len(entry.mentions.into())
}

/// Appends the prefix of gRPC: 0 for "not compressed", and the length.
fn put_prefix(out: &mut BytesMut, length: usize) {
    out.reserve(GRPC_PREFIX_BYTES + length);
    out.put_u8(0);
    out.put_u32(u32::try_from(length).expect("a server frame is far below 4 GiB"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirrors_decode_generated_frames() {
        let content = v1::Content::plain("hi");
        let send = v1::ClientFrame {
            request_id: 7,
            frame: Some(v1::client_frame::Frame::Send(v1::SendMessageRequest {
                conversation_id: "g1".into(),
                client_message_id: "m1".into(),
                content: Some(content.clone()),
                first_attempt_ms: 9,
                ..Default::default()
            })),
        };
        let frame = ClientFrame::decode(&*send.encode_to_vec()).expect("decodes");
        assert_eq!(frame.request_id, 7);
        let Some(Frame::Send(mirror)) = frame.frame else {
            panic!("not a send");
        };
        assert_eq!(
            (
                mirror.first_attempt_ms,
                &*mirror.conversation_id,
                &*mirror.client_message_id
            ),
            (9, &b"g1"[..], &b"m1"[..])
        );
        assert_eq!(mirror.content, content.encode_to_vec());

        for cursor in [None, Some(0), Some(9)] {
            let hello = v1::Hello {
                user_id: "alice".into(),
                device_id: "phone".into(),
                platform: "ios".into(),
                inbox_cursor: cursor,
                client: "acme/2".into(),
                history_generation: "a-1".into(),
                zone: "west".into(),
                handover: true,
                pinned: false,
            };
            let frame = v1::ClientFrame {
                frame: Some(v1::client_frame::Frame::Hello(hello)),
                ..Default::default()
            };
            let Some(Frame::Hello(mirror)) = ClientFrame::decode(&*frame.encode_to_vec())
                .expect("decodes")
                .frame
            else {
                panic!("not a hello");
            };
            assert_eq!(
                (mirror.inbox_cursor, &*mirror.client),
                (cursor, &b"acme/2"[..])
            );
            assert_eq!(&*mirror.history_generation, &b"a-1"[..]);
            assert_eq!(
                (&*mirror.zone, mirror.handover, mirror.pinned),
                (&b"west"[..], true, false)
            );
            assert_eq!(
                (&*mirror.user_id, &*mirror.device_id, &*mirror.platform),
                (&b"alice"[..], &b"phone"[..], &b"ios"[..])
            );
        }
    }

    #[test]
    fn inbox_entries_are_encoded_like_generated_frames() {
        let message = v1::Message {
            conversation_id: "g1".into(),
            seq: 300,
            sender_id: "bob".into(),
            ..Default::default()
        };
        let state = v1::ConversationState {
            conversation_id: "g1".into(),
            read_seq: 7,
            ..Default::default()
        };
        let contact = v1::Contact {
            user_id: "bob".into(),
            ..Default::default()
        };
        let numbers = [
            (1, 0, 0),
            (127, 1, 1),
            (128, 300, 0),
            (u64::MAX, u32::MAX, 128),
        ];
        for (inbox_seq, unread, mentions) in numbers {
            let mut entry = v1::InboxEntry {
                inbox_seq,
                unread,
                mentions,
                ..Default::default()
            };
            for kind in [EntryKind::Message, EntryKind::State, EntryKind::Contact] {
                let is = |other| kind == other;
                entry.message = is(EntryKind::Message).then(|| message.clone());
                entry.state = is(EntryKind::State).then(|| Box::new(state.clone()));
                entry.contact = is(EntryKind::Contact).then(|| Box::new(contact.clone()));
                let subject = match kind {
                    EntryKind::State => state.encode_to_vec(),
                    EntryKind::Contact => contact.encode_to_vec(),
                    _ => message.encode_to_vec(),
                };
                let pushed = Entry {
                    inbox_seq,
                    unread,
                    mentions,
                    kind,
                    subject: &subject,
                };
                let (mut by_hand, mut by_prost) = (BytesMut::new(), BytesMut::new());
                put_inbox_entry(&mut by_hand, &pushed);
                assert_eq!(by_hand.len(), inbox_entry_len(&pushed));
                let frame = v1::server_frame::Frame::InboxEntry(entry.clone());
                put_frame(&mut by_prost, frame);
                assert_eq!(by_hand, by_prost);
            }
        }
    }
    #[test]
    fn events_and_timeline_messages_are_encoded_like_generated_frames() {
        let event = v1::EphemeralEvent {
            conversation_id: "g1".into(),
            sender_id: "bob".into(),
            kind: Some(v1::ephemeral_event::Kind::ReadSeq(7)),
        };
        let (mut by_hand, mut by_prost) = (BytesMut::new(), BytesMut::new());
        put_ephemeral_event(&mut by_hand, &event.encode_to_vec());
        put_frame(
            &mut by_prost,
            v1::server_frame::Frame::EphemeralEvent(event),
        );
        assert_eq!(by_hand, by_prost);
        let message = v1::Message {
            conversation_id: "g1".into(),
            client_message_id: "m".repeat(200),
            ..Default::default()
        };
        let (mut by_hand, mut by_prost) = (BytesMut::new(), BytesMut::new());
        put_live_message(&mut by_hand, &message.encode_to_vec());
        let live = v1::server_frame::Frame::LiveMessage(message.clone());
        put_frame(&mut by_prost, live);
        put_timeline_message(&mut by_hand, &message.encode_to_vec());
        put_frame(
            &mut by_prost,
            v1::server_frame::Frame::TimelineMessage(message),
        );
        assert_eq!(by_hand, by_prost);
    }
}
