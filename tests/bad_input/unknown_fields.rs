//! Fields that a newer client may send. A node rejects those of a content, which it would otherwise
//! store unchecked or lose, and ignores all others. No stream ends because of them.

use std::time::Duration;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use carillon_proto::v1::{self, server_frame::Frame};
use carillon_tests::rpc;
use tokio::time::timeout;
use tokio_stream::{StreamExt as _, iter, pending};
use tonic::Code;

use crate::probe::{cluster, user};
use crate::raw::{field, stream, unary};

const SEND: &str = "/carillon.v1.Chat/SendMessage";
const EDIT: &str = "/carillon.v1.Chat/EditMessage";
const SCHEDULE: &str = "/carillon.v1.Chat/ScheduleMessage";
/// Time limit for a frame.
const LIMIT: Duration = Duration::from_secs(10);

/// Encodes a field that no message of these tests has.
fn unknown() -> Vec<u8> {
    field(200, b"?")
}

/// Encodes a field with a number below 128.
fn number(tag: u8, value: u8) -> Vec<u8> {
    vec![tag << 3, value]
}

/// Encodes valid contents with `extra` in the content, a style, an attachment, and a file.
fn contents(extra: &[u8]) -> [Vec<u8>; 4] {
    let with = |fields: Vec<u8>| [&fields, extra].concat();
    let bold = [number(2, 1), number(3, 1)].concat();
    let media = field(1, b"https://example.com/1");
    let file = |media: &[u8]| field(3, &field(1, media));
    let parts = [
        extra.to_vec(),
        field(2, &with(bold)),
        field(3, &with(file(&media))),
        field(3, &file(&with(media))),
    ];
    parts.map(|part| [field(1, b"x"), part].concat())
}

/// Encodes a `SendMessageRequest` or a `ScheduleMessageRequest` for the caller's notes.
fn note(user: &str, id: &str, content: &[u8]) -> Vec<u8> {
    let notes = rpc::direct_id(user, user);
    [
        field(1, notes.as_bytes()),
        field(2, id.as_bytes()),
        field(3, content),
    ]
    .concat()
}

#[tokio::test]
async fn calls_reject_unknown_fields_of_content_only() -> Result<()> {
    let (cluster, _alone) = cluster().await?;
    let address = &cluster.node(1).addresses().client;
    let alice = user("alice");
    for (seq, content) in (1..).zip(contents(&[])) {
        let request = [note(&alice, &format!("m{seq}"), &content), unknown()].concat();
        let sent = unary::<v1::SendMessageResponse>(address, SEND, &alice, request);
        assert_eq!(sent.await??.seq, seq);
    }
    let notes = rpc::direct_id(&alice, &alice);
    for content in contents(&unknown()) {
        let send = note(&alice, "new", &content);
        let edit = [field(1, notes.as_bytes()), number(2, 1), field(3, &content)].concat();
        for (method, request) in [(SEND, send.clone()), (SCHEDULE, send), (EDIT, edit)] {
            let outcome = unary::<()>(address, method, &alice, request).await?;
            assert!(outcome.is_err(), "{method} accepted {content:?}");
            rpc::assert_rejected(outcome, Code::InvalidArgument, "INVALID_CONTENT");
        }
    }
    Ok(())
}

#[tokio::test]
async fn stream_rejects_unknown_fields_of_content_only() -> Result<()> {
    let (cluster, _alone) = cluster().await?;
    let address = &cluster.node(2).addresses().client;
    let alice = user("alice");
    let hello = [field(1, alice.as_bytes()), field(2, b"phone"), unknown()].concat();
    let mut frames = vec![field(2, &hello)];
    let invalid_then_valid = contents(&unknown()).into_iter().chain(contents(&[]));
    for (request_id, content) in (1..).zip(invalid_then_valid) {
        let send = [note(&alice, &format!("m{request_id}"), &content), unknown()].concat();
        frames.push([number(1, request_id), field(3, &send)].concat());
    }
    frames.push([number(1, 9), field(5, &unknown())].concat());
    let frames = iter(frames.into_iter().map(Bytes::from)).chain(pending());
    let stream = stream::<v1::ServerFrame>(address, "/carillon.v1.Chat/Connect", frames);
    let mut stream = stream.await??;
    let mut answers = Vec::new();
    while answers.len() < 9 {
        let frame = timeout(LIMIT, stream.message()).await??;
        match frame.context("the stream ended")?.frame {
            Some(Frame::Error(error)) => answers.push((error.request_id, error.reason)),
            Some(Frame::SendAck(ack)) => answers.push((ack.request_id, String::new())),
            Some(Frame::WatchAck(ack)) => answers.push((ack.request_id, String::new())),
            _ => {}
        }
    }
    answers.sort();
    let reasons: Vec<&str> = answers.iter().map(|(_, reason)| reason.as_str()).collect();
    assert_eq!(reasons[..4], ["INVALID_CONTENT"; 4]);
    assert_eq!(reasons[4..], [""; 5]);
    Ok(())
}
