//! Frames in JSON. Parsing each pushed frame would cost more than reading it from the socket, so
//! frequent frames are only searched for their few keys.

use std::borrow::Cow;

use bytes::Bytes;
use serde_json::Value;

use crate::load::frames::{
    ChatMessage, ClientFrameKind, Content, Disconnect, InboxEntry, RequestError, Resync, SendAck,
    ServerFrameKind, Welcome,
};

/// Encodes a frame. Its ids and its text must have no characters that need an escape.
///
/// It leaves out `handover` and `user_ids`: only the crowd sets them, and it uses protobuf.
pub fn encode(request_id: u64, frame: &ClientFrameKind) -> String {
    let body = match frame {
        ClientFrameKind::Hello(hello) => {
            let cursor = hello
                .inbox_cursor
                .map(|seq| format!(r#","inbox_cursor":{seq}"#));
            format!(
                r#""hello":{{"user_id":"{}","device_id":"{}","platform":"{}","pinned":{}{}}}"#,
                hello.user_id,
                hello.device_id,
                hello.platform,
                hello.pinned,
                cursor.unwrap_or_default()
            )
        }
        ClientFrameKind::Send(send) => {
            let content = send.content.as_ref().map(|content| text(&content.text));
            format!(
                r#""send":{{"conversation_id":"{}","client_message_id":"{}","content":{{"text":"{}"}}}}"#,
                text(&send.conversation_id),
                send.client_message_id,
                content.unwrap_or_default()
            )
        }
        ClientFrameKind::Watch(watch) => {
            let ids: Vec<_> = watch.conversation_ids.iter().map(|id| text(id)).collect();
            let live = if watch.live_messages {
                r#","live_messages":true"#
            } else {
                ""
            };
            format!(
                r#""watch":{{"conversation_ids":["{}"]{live}}}"#,
                ids.join(r#"",""#)
            )
        }
        ClientFrameKind::EphemeralEvent(event) => format!(
            r#""ephemeral_event":{{"conversation_id":"{}","typing":{{}}}}"#,
            text(&event.conversation_id)
        ),
        ClientFrameKind::CursorAck(ack) => {
            format!(r#""cursor_ack":{{"inbox_seq":{}}}"#, ack.inbox_seq)
        }
        ClientFrameKind::Heartbeat(_) => r#""heartbeat":{}"#.to_owned(),
        ClientFrameKind::MarkRead(mark) => format!(
            r#""mark_read":{{"conversation_id":"{}","read_seq":{}}}"#,
            text(&mark.conversation_id),
            mark.read_seq
        ),
    };

    match request_id {
        0 => format!("{{{body}}}"),
        _ => format!(r#"{{"request_id":{request_id},{body}}}"#),
    }
}

/// Decodes a frame. Returns `None` for the kinds that the load generator ignores.
pub fn decode(json: &Bytes) -> Result<Option<ServerFrameKind>, String> {
    let unreadable = || format!("unreadable frame: {}", text(json));
    let name = json.strip_prefix(b"{\"").ok_or_else(unreadable)?;
    let name = name.split(|byte| *byte == b'"').next().unwrap_or_default();
    let parsed = || {
        let mut frame: Value = serde_json::from_slice(json).map_err(|_| unreadable())?;
        let body = frame.get_mut(&*text(name)).map(Value::take);
        body.ok_or_else(unreadable)
    };
    let string = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    Ok(Some(match name {
        b"inbox_entry" => ServerFrameKind::InboxEntry(InboxEntry {
            inbox_seq: number(json, br#""inbox_seq":"#),
            message: after(json, br#""message":{"#).map(|at| message(&json.slice(at..))),
        }),
        b"live_message" => ServerFrameKind::LiveMessage(message(json)),
        b"send_ack" => ServerFrameKind::SendAck(SendAck {
            request_id: number(json, br#""request_id":"#),
        }),
        b"resync" => ServerFrameKind::Resync(Resync {
            after_inbox_seq: number(json, br#""after_inbox_seq":"#),
            to_inbox_seq: number(json, br#""to_inbox_seq":"#),
        }),
        // An overloaded cluster sends many of these.
        b"error" => ServerFrameKind::Error(RequestError {
            request_id: number(json, br#""request_id":"#),
            reason: text(&quoted(json, br#""reason":""#)).into_owned(),
            ..RequestError::default()
        }),
        b"welcome" => {
            let welcome = parsed()?;
            let features = welcome["features"].as_array().into_iter().flatten();
            ServerFrameKind::Welcome(Welcome {
                heartbeat_interval_ms: number(json, br#""heartbeat_interval_ms":"#) as u32,
                inbox_head: number(json, br#""inbox_head":"#),
                features: features.map(string).collect(),
            })
        }
        b"disconnect" => ServerFrameKind::Disconnect(Disconnect {
            message: string(&parsed()?["message"]),
            reconnect_after_ms: number(json, br#""reconnect_after_ms":"#) as u32,
            ..Disconnect::default()
        }),
        _ => return Ok(None),
    }))
}

fn message(json: &Bytes) -> ChatMessage {
    ChatMessage {
        seq: number(json, br#""seq":"#),
        content: Some(Content::plain(quoted(json, br#""text":""#))),
    }
}

pub fn text(bytes: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(bytes)
}

/// Returns the position after the first `key`.
pub fn after(data: &[u8], key: &[u8]) -> Option<usize> {
    let is_key = |window: &[u8]| window[0] == key[0] && window == key;
    Some(data.windows(key.len()).position(is_key)? + key.len())
}

/// Returns the number after the first `key`, or 0 if there is none.
pub fn number(data: &[u8], key: &[u8]) -> u64 {
    let rest = &data[after(data, key).unwrap_or(data.len())..];
    let digits = rest.iter().take_while(|byte| byte.is_ascii_digit());
    digits.fold(0_u64, |number, digit| {
        number
            .saturating_mul(10)
            .saturating_add(u64::from(digit - b'0'))
    })
}

/// Returns the bytes between the first `key` and the next quote. They are empty without the key.
pub fn quoted(data: &Bytes, key: &[u8]) -> Bytes {
    let start = after(data, key).unwrap_or(data.len());
    let length = data[start..]
        .iter()
        .take_while(|byte| **byte != b'"')
        .count();
    data.slice(start..start + length)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::frames::{
        self, CursorAck, EphemeralEvent, Heartbeat, Hello, MarkRead, ServerFrame, Typing, Watch,
    };
    use carillon_proto::v1::server_frame::Frame;
    use carillon_proto::{json, v1};
    use prost::Message as _;

    #[test]
    fn client_frames_mean_the_same_in_json_and_protobuf() {
        let id = Bytes::from_static(b"direct:a,b");
        let all = [
            ClientFrameKind::Hello(Hello {
                user_id: "a".to_owned(),
                inbox_cursor: Some(0),
                pinned: true,
                ..Hello::default()
            }),
            ClientFrameKind::Send(frames::Send {
                conversation_id: id.clone(),
                client_message_id: "m".to_owned(),
                content: Some(Content::plain(Bytes::from_static(b"hi"))),
            }),
            ClientFrameKind::Watch(Watch {
                conversation_ids: vec![id.clone(), id.clone()],
                live_messages: true,
                ..Watch::default()
            }),
            ClientFrameKind::EphemeralEvent(EphemeralEvent {
                conversation_id: id.clone(),
                typing: Some(Typing {}),
            }),
            ClientFrameKind::CursorAck(CursorAck { inbox_seq: 4 }),
            ClientFrameKind::Heartbeat(Heartbeat { nonce: 0 }),
            ClientFrameKind::MarkRead(MarkRead {
                conversation_id: id,
                read_seq: 5,
            }),
        ];
        for (request_id, frame) in (0_u64..).zip(all) {
            let value = serde_json::from_str(&encode(request_id, &frame)).expect("JSON");
            let read = json::from_value::<v1::ClientFrame>(value).expect("a frame");
            let binary = frames::encode(request_id, frame).slice(5..);
            assert_eq!(read, v1::ClientFrame::decode(binary).expect("a frame"));
        }
    }

    #[test]
    fn server_frames_mean_the_same_in_json_and_protobuf() {
        let message = v1::Message {
            seq: 3,
            body: Some(v1::message::Body::Content(v1::Content::plain(
                "hi".to_owned(),
            ))),
            ..v1::Message::default()
        };
        let entry = |message| {
            Frame::InboxEntry(v1::InboxEntry {
                inbox_seq: 9,
                message,
                ..v1::InboxEntry::default()
            })
        };
        let all = [
            entry(Some(message.clone())),
            entry(None),
            Frame::LiveMessage(message),
            Frame::Welcome(v1::Welcome {
                heartbeat_interval_ms: 7,
                inbox_head: 8,
                features: vec!["live_messages".to_owned()],
                ..v1::Welcome::default()
            }),
            Frame::Error(v1::RequestError {
                request_id: 6,
                reason: "OVERLOADED".to_owned(),
                ..v1::RequestError::default()
            }),
            Frame::MarkReadAck(v1::MarkReadAck::default()),
        ];
        for frame in all {
            let frame = v1::ServerFrame { frame: Some(frame) };
            let written = Bytes::from(json::to_value(&frame).to_string());
            let binary = ServerFrame::decode(frame.encode_to_vec().as_slice()).expect("a frame");
            assert_eq!(decode(&written), Ok(binary.frame), "{written:?}");
        }
    }
}
