//! The few verbs of NATS's text protocol that the comparison needs, as frames of Carillon.
//! <https://docs.nats.io/reference/reference-protocols/nats-protocol>
//!
//! A device publishes to `s<stream>.<conversation>`. `JetStream` stores the message, answers at
//! `ack.<user>.<request id>`, and republishes it to the subscribers of `out.<conversation>`.

use std::hash::{DefaultHasher, Hasher as _};

use bytes::{BufMut, Bytes, BytesMut};

use crate::load::frames::{
    ChatMessage, Content, RequestError, Send, SendAck, ServerFrameKind, Welcome,
};
use crate::load::json::{after, number, quoted, text};

pub const STREAMS: u64 = 6;
const REPLICAS: u32 = 3;
/// Maximum size of a line and of a message from the server, in bytes.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// Appends the greeting and the subscriptions. The answer to its `PING` counts as `Welcome`.
pub fn hello(out: &mut BytesMut, user: &str, conversation_ids: &[Bytes]) {
    out.put_slice(b"CONNECT {\"verbose\":false,\"headers\":true,\"no_responders\":true}\r\n");
    out.put_slice(format!("SUB ack.{user}.* 0\r\n").as_bytes());
    for (index, id) in conversation_ids.iter().enumerate() {
        out.put_slice(format!("SUB out.{} {}\r\n", text(id), index + 1).as_bytes());
    }
    out.put_slice(b"PING\r\n");
}

/// Appends the request for a stream. An existing stream stays as it is.
pub fn create_stream(out: &mut BytesMut, user: &str, stream: u64) {
    let config = format!(
        r#"{{"name":"S{stream}","subjects":["s{stream}.>"],"num_replicas":{REPLICAS},"republish":{{"src":"s{stream}.>","dest":"out.>"}}}}"#
    );
    let (subject, bytes) = (format!("$JS.API.STREAM.CREATE.S{stream}"), config.len());
    out.put_slice(format!("PUB {subject} ack.{user}.{stream} {bytes}\r\n{config}\r\n").as_bytes());
}

/// Appends a message with its id.
pub fn publish(out: &mut BytesMut, user: &str, request_id: u64, send: &Send) {
    let mut hasher = DefaultHasher::new();
    hasher.write(&send.conversation_id);
    let (stream, id) = (hasher.finish() % STREAMS, text(&send.conversation_id));
    let headers = format!(
        "NATS/1.0\r\nNats-Msg-Id: {}\r\n\r\n",
        send.client_message_id
    );
    let payload = send.content.as_ref().map(|content| &content.text[..]);
    let payload = payload.unwrap_or_default();
    let (header_bytes, bytes) = (headers.len(), headers.len() + payload.len());
    let line = format!("HPUB s{stream}.{id} ack.{user}.{request_id} {header_bytes} {bytes}\r\n");
    for part in [line.as_bytes(), headers.as_bytes(), payload, &b"\r\n"[..]] {
        out.put_slice(part);
    }
}

/// Takes the next frame, and appends the answers to pings. Returns `None` if more data is needed.
pub fn read(
    received: &mut BytesMut,
    out: &mut BytesMut,
) -> Result<Option<ServerFrameKind>, String> {
    loop {
        let Some(line_bytes) = after(received, b"\r\n") else {
            if received.len() > MESSAGE_BYTES_MAX {
                return Err("the server does not speak the protocol of NATS".to_owned());
            }
            return Ok(None);
        };
        if received.starts_with(b"MSG ") || received.starts_with(b"HMSG ") {
            return message(received, line_bytes);
        }
        let line = received.split_to(line_bytes);
        match line.trim_ascii_end() {
            b"PING" => out.put_slice(b"PONG\r\n"),
            b"PONG" => return Ok(Some(ServerFrameKind::Welcome(Welcome::default()))),
            line if line.starts_with(b"INFO ") => {}
            line => return Err(text(line).into_owned()),
        }
    }
}

/// Takes `MSG subject sid [reply] bytes` or `HMSG subject sid [reply] header_bytes bytes`.
fn message(received: &mut BytesMut, line_bytes: usize) -> Result<Option<ServerFrameKind>, String> {
    let line = text(&received[..line_bytes]).into_owned();
    let mut words = line.split_ascii_whitespace();
    let (verb, subject) = (words.next(), words.next().unwrap_or_default());
    let mut sizes = words.rev().map(|word| word.parse::<usize>().ok());
    let bytes = sizes.next().flatten();
    let header_bytes = if verb == Some("HMSG") {
        sizes.next().flatten()
    } else {
        Some(0)
    };

    let is_valid = |(header_bytes, bytes): &(usize, usize)| {
        header_bytes <= bytes && *bytes <= MESSAGE_BYTES_MAX
    };
    let Some((header_bytes, bytes)) = header_bytes.zip(bytes).filter(is_valid) else {
        return Err(format!("unreadable line: {}", line.trim_end()));
    };
    if received.len() < line_bytes + bytes + 2 {
        return Ok(None);
    }

    let whole = received.split_to(line_bytes + bytes + 2).freeze();
    let headers = &whole[line_bytes..line_bytes + header_bytes];
    let payload = whole.slice(line_bytes + header_bytes..line_bytes + bytes);
    if subject.starts_with("out.") {
        return Ok(Some(ServerFrameKind::TimelineMessage(ChatMessage {
            seq: number(headers, b"Nats-Sequence: "),
            content: Some(Content::plain(payload)),
        })));
    }

    // Any other subject is the response to a request. Without a payload, it has only a status.
    let request_id = subject.rsplit('.').next().and_then(|id| id.parse().ok());
    let request_id = request_id.unwrap_or(0);
    let reason = if payload.is_empty() {
        format!("status {}", number(headers, b"NATS/1.0 "))
    } else if after(&payload, br#""error":"#).is_some() {
        text(&quoted(&payload, br#""description":""#)).into_owned()
    } else {
        return Ok(Some(ServerFrameKind::SendAck(SendAck { request_id })));
    };
    Ok(Some(ServerFrameKind::Error(RequestError {
        request_id,
        reason,
        ..RequestError::default()
    })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_a_server_in_chunks_of_any_size() {
        let wire = b"INFO {\"proto\":1} \r\nPONG\r\nPING\r\n\
            HMSG out.g1 2 30 35\r\nNATS/1.0\r\nNats-Sequence: 4\r\n\r\nhello\r\n\
            MSG ack.a.77 1 23\r\n{\"stream\":\"S0\",\"seq\":4}\r\n\
            HMSG ack.a.78 1 16 16\r\nNATS/1.0 503\r\n\r\n\r\n";
        let expected = [
            ServerFrameKind::Welcome(Welcome::default()),
            ServerFrameKind::TimelineMessage(ChatMessage {
                seq: 4,
                content: Some(Content::plain(Bytes::from_static(b"hello"))),
            }),
            ServerFrameKind::SendAck(SendAck { request_id: 77 }),
            ServerFrameKind::Error(RequestError {
                request_id: 78,
                reason: "status 503".to_owned(),
                ..RequestError::default()
            }),
        ];
        for size in 1..=wire.len() {
            let (mut received, mut out) = (BytesMut::new(), BytesMut::new());
            let mut frames = Vec::new();
            for chunk in wire.chunks(size) {
                received.put_slice(chunk);
                while let Some(frame) = read(&mut received, &mut out).expect("readable") {
                    frames.push(frame);
                }
            }
            assert_eq!(frames, expected, "chunks of {size}");
            assert_eq!(&out[..], b"PONG\r\n");
        }
    }
}
