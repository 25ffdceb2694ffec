//! `Connect`: hello, sends, deliveries, cursors, disconnects, limits, and slow consumers.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_proto::v1::{self, client_frame, disconnect, resync, server_frame};
use carillon_tests::rpc;
use carillon_tests::session::{End, Session, hello};
use tokio::time::{Instant, sleep};
use tonic::Code;

use crate::fixtures::{Cast, body};

/// Time limit for the end of a stream.
const END_LIMIT: Duration = Duration::from_secs(5);

async fn hello_is_rejected(cast: &Cast, hello: v1::Hello, code: Code, reason: &str) -> Result<()> {
    let mut session = Session::connect(&rpc::endpoint(cast.address(1))?).await?;
    session.push(client_frame::Frame::Hello(hello)).await?;
    match session.end(END_LIMIT).await? {
        End::Failed(status) => {
            rpc::assert_rejected(Err::<(), _>(status), code, reason);
        }
        End::Closed => anyhow::bail!("ended with OK instead of {reason}"),
    }
    Ok(())
}

async fn ends_with(
    session: &mut Session,
    reason: disconnect::Reason,
    rejection: Option<(Code, &str)>,
) -> Result<()> {
    let disconnect = session.disconnect().await?;
    ensure!(disconnect.reason() == reason, "{disconnect:?}");
    match (session.end(END_LIMIT).await?, rejection) {
        (End::Closed, None) => {}
        (End::Failed(status), Some((code, reason))) => {
            rpc::assert_rejected(Err::<(), _>(status), code, reason);
        }
        (end, _) => anyhow::bail!("the stream ended with {end:?}"),
    }
    Ok(())
}

#[tokio::test]
async fn message_reaches_recipient_and_senders_other_devices() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let (mut phone, welcome) = cast.open(1, &alice, "phone").await?;
    assert_eq!((welcome.inbox_cursor, welcome.inbox_head), (0, 0));
    assert!(!welcome.session_id.is_empty());
    assert!(welcome.heartbeat_interval_ms > 0);
    let limits = welcome.limits.context("no limits")?;
    assert_eq!(limits.sends_in_flight_max, 256);
    assert_eq!(limits.content_bytes_max, 65_536);
    assert_eq!(limits.page_entries_max, 500);
    assert_eq!(limits.page_bytes_max, 1 << 20);
    assert_eq!(limits.members_max, 100_000);
    assert_eq!(limits.members_changed_max, 500);
    assert_eq!((limits.attachments_max, limits.styles_max), (30, 500));
    let request = rpc::within(v1::GetServerInfoRequest {}, rpc::CALL_LIMIT);
    let server = cast.chat(2)?.get_server_info(request).await?.into_inner();
    assert!(!server.version.is_empty());
    assert_eq!(server.features, welcome.features);
    assert_eq!(server.limits, Some(limits));
    let (mut laptop, _) = cast.open(2, &alice, "laptop").await?;
    let (mut bobs, _) = cast.open(3, &bob, "phone").await?;

    let sent = phone.say(&direct, "m1", "hello bob").await?;
    assert_eq!((sent.seq, sent.duplicate), (1, false));
    for (session, unread) in [(&mut bobs, 1), (&mut phone, 0), (&mut laptop, 0)] {
        let entry = session.delivery().await?;
        assert_eq!((entry.inbox_seq, entry.unread), (1, unread));
        let message = entry.message.context("no message")?;
        assert_eq!(message.conversation_id, direct);
        assert_eq!(message.seq, 1);
        assert_eq!(message.sent_at_ms, sent.sent_at_ms);
        assert_eq!(
            (
                message.sender_id.as_str(),
                message.client_message_id.as_str()
            ),
            (alice.as_str(), "m1")
        );
        assert_eq!(body(&message), "hello bob");
        let ack = session.heartbeat(77).await?;
        assert_eq!(ack.inbox_head, 1);
    }

    let reply = bobs.say(&direct, "m1", "hello alice").await?;
    assert_eq!(
        (reply.seq, reply.duplicate),
        (2, false),
        "client message ids are per sender"
    );
    assert!(reply.sent_at_ms >= sent.sent_at_ms);
    assert_eq!(phone.delivery().await?.unread, 1);
    Ok(())
}

#[tokio::test]
async fn retried_send_returns_first_answer() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let other = cast.group("team", &alice, &[&bob]).await?;
    let (mut phone, _) = cast.open(1, &alice, "phone").await?;
    let first = phone.say(&direct, "m1", "one").await?;
    phone.say(&direct, "m2", "two").await?;
    let (mut laptop, _) = cast.open(2, &alice, "laptop").await?;
    let again = laptop.say(&direct, "m1", "one").await?;
    assert!(again.duplicate);
    assert_eq!((again.seq, again.sent_at_ms), (first.seq, first.sent_at_ms));
    let unary = cast.say(&alice, &direct, "m1", "something else").await?;
    assert!(unary.duplicate);
    assert_eq!((unary.seq, unary.sent_at_ms), (first.seq, first.sent_at_ms));
    let elsewhere = cast.say(&alice, &other, "m1", "one").await?;
    assert!(
        !elsewhere.duplicate,
        "client message ids are per conversation"
    );
    let history = cast.history(&bob, &direct).await?;
    assert_eq!(history.iter().map(body).collect::<Vec<_>>(), ["one", "two"]);
    Ok(())
}

#[tokio::test]
async fn pipelined_sends_keep_their_order() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, _, direct) = cast.pair();
    let (mut phone, _) = cast.open(3, &alice, "phone").await?;
    let mut requests = Vec::new();
    for number in 0..200 {
        let id = format!("m{number}");
        requests.push(phone.send(&direct, &id, rpc::text(&id)).await?);
    }
    let mut last = 0;
    for request in requests {
        let sent = phone.sent(request).await?;
        assert_eq!(sent.seq, last + 1);
        last = sent.seq;
    }
    Ok(())
}

#[tokio::test]
async fn rejects_sends_above_in_flight_limit() -> Result<()> {
    const BURST: u64 = 1_500;
    const ROUNDS_MAX: u64 = 10;
    let cast = Cast::new().await?;
    let (alice, _, direct) = cast.pair();
    let (mut phone, _) = cast.open(1, &alice, "phone").await?;
    let (mut stored, mut rejected) = (0, 0);
    for round in 0..ROUNDS_MAX {
        let mut requests = Vec::new();
        for number in 0..BURST {
            let id = format!("m{round}-{number}");
            requests.push(phone.send(&direct, &id, rpc::text("x")).await?);
        }
        let mut waiting: BTreeSet<u64> = requests.into_iter().collect();
        while !waiting.is_empty() {
            let answered = match phone.next().await? {
                server_frame::Frame::SendAck(sent) => {
                    stored += 1;
                    sent.request_id
                }
                server_frame::Frame::Error(error) => {
                    rejected += 1;
                    assert_eq!(Code::from_i32(error.code), Code::ResourceExhausted);
                    assert_eq!(error.reason, "RATE_LIMITED");
                    assert!(error.retry_delay_ms.is_some(), "{error:?}");
                    assert_eq!(error.metadata["limit"], "sends_in_flight_max");
                    error.request_id
                }
                _ => continue,
            };
            assert!(
                waiting.remove(&answered),
                "request {answered} was answered twice"
            );
        }
        if rejected > 0 {
            break;
        }
    }
    assert!(
        rejected > 0,
        "{BURST} sends at once never reached the limit of 256"
    );
    let last = phone.say(&direct, "last", "x").await?;
    assert_eq!(last.seq, stored + 1, "a rejected message was stored");
    Ok(())
}

#[tokio::test]
async fn failed_send_names_its_request_and_keeps_stream_open() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let carol = cast.id("carol");
    let group = cast.group("team", &bob, &[]).await?;
    let text = rpc::text("x");
    let foreign = rpc::direct_id(&bob, &carol);
    let unknown = cast.id("unknown");
    let long = "x".repeat(65);
    let (mut phone, _) = cast.open(1, &alice, "phone").await?;
    let cases = [
        (
            unknown.as_str(),
            "m",
            &text,
            Code::NotFound,
            "CONVERSATION_NOT_FOUND",
        ),
        (
            group.as_str(),
            "m",
            &text,
            Code::NotFound,
            "CONVERSATION_NOT_FOUND",
        ),
        (
            foreign.as_str(),
            "m",
            &text,
            Code::NotFound,
            "CONVERSATION_NOT_FOUND",
        ),
        (
            "direct:a:b",
            "m",
            &text,
            Code::InvalidArgument,
            "INVALID_ID",
        ),
        ("", "m", &text, Code::InvalidArgument, "INVALID_ID"),
        ("a b", "m", &text, Code::InvalidArgument, "INVALID_ID"),
        (
            direct.as_str(),
            "",
            &text,
            Code::InvalidArgument,
            "INVALID_ID",
        ),
        (
            direct.as_str(),
            long.as_str(),
            &text,
            Code::InvalidArgument,
            "INVALID_ID",
        ),
    ];
    for (conversation, id, content, code, reason) in cases {
        let request = phone.send(conversation, id, content.clone()).await?;
        let error = phone.rejected(request).await?;
        assert_eq!(Code::from_i32(error.code), code, "{error:?}");
        assert_eq!(error.reason, reason, "{error:?}");
        assert_eq!(error.retry_delay_ms, None, "{error:?}");
        assert!(!error.message.is_empty());
    }
    let sent = phone.say(&direct, "m", "x").await?;
    assert_eq!(
        (sent.seq, sent.duplicate),
        (1, false),
        "a rejected message was stored"
    );
    Ok(())
}

#[tokio::test]
async fn cursor_is_stored_per_device() -> Result<()> {
    const STORED_LIMIT: Duration = Duration::from_secs(10);
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    cast.say_many(&bob, &direct, 5).await?;
    cast.inbox(&alice, 5).await?;
    let (mut phone, welcome) = cast.open(1, &alice, "phone").await?;
    assert_eq!((welcome.inbox_cursor, welcome.inbox_head), (0, 5));
    for inbox_seq in [3, 2] {
        phone
            .push(client_frame::Frame::CursorAck(v1::CursorAck { inbox_seq }))
            .await?;
    }
    // The heartbeat's answer shows that the node has read the acknowledgements before it.
    phone.heartbeat(1).await?;
    drop(phone);
    let deadline = Instant::now() + STORED_LIMIT;
    loop {
        let (_session, welcome) = cast.open(2, &alice, "phone").await?;
        if welcome.inbox_cursor == 3 {
            break;
        }
        assert_eq!(welcome.inbox_cursor, 0);
        ensure!(Instant::now() < deadline, "the cursor was not stored");
        sleep(Duration::from_millis(100)).await;
    }
    let (_tablet, welcome) = cast.open(3, &alice, "tablet").await?;
    assert_eq!(welcome.inbox_cursor, 0, "a new device starts at 0");
    let (_given, welcome) = Session::open(cast.address(1), &alice, "phone", Some(4)).await?;
    assert_eq!((welcome.inbox_cursor, welcome.inbox_head), (4, 5));
    let beyond = hello(&alice, "phone", Some(6));
    hello_is_rejected(&cast, beyond, Code::OutOfRange, "CURSOR_BEYOND_HEAD").await
}

#[tokio::test]
async fn new_stream_replaces_older_stream_of_same_device() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let (mut first, _) = cast.open(1, &alice, "phone").await?;
    let (mut other, _) = cast.open(1, &alice, "laptop").await?;
    let (mut second, _) = cast.open(1, &alice, "phone").await?;
    ends_with(&mut first, disconnect::Reason::Replaced, None).await?;
    cast.say(&bob, &direct, "m", "x").await?;
    assert_eq!(second.delivery().await?.inbox_seq, 1);
    assert_eq!(other.delivery().await?.inbox_seq, 1);
    Ok(())
}

#[tokio::test]
async fn streams_of_a_user_are_limited_on_each_node() -> Result<()> {
    /// The default of `clients.streams_per_user_max`.
    const STREAMS_MAX: usize = 20;
    let cast = Cast::new().await?;
    let alice = cast.id("alice");
    let mut streams = Vec::new();
    for number in 0..STREAMS_MAX {
        let device = format!("device-{number}");
        streams.push(cast.open(1, &alice, &device).await?);
    }
    let another = hello(&alice, "another", None);
    hello_is_rejected(&cast, another, Code::ResourceExhausted, "RATE_LIMITED").await?;
    // A device that connects again replaces its stream.
    streams.push(cast.open(1, &alice, "device-0").await?);
    streams.push(cast.open(2, &alice, "another").await?);
    Ok(())
}

#[tokio::test]
async fn invalid_frames_close_the_stream() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, _, direct) = cast.pair();
    let precondition = |reason| Some((Code::FailedPrecondition, reason));

    let (mut twice, _) = cast.open(1, &alice, "phone").await?;
    twice
        .push(client_frame::Frame::Hello(hello(&alice, "phone", None)))
        .await?;
    ends_with(
        &mut twice,
        disconnect::Reason::ProtocolError,
        precondition("HELLO_REPEATED"),
    )
    .await?;

    let mut none = Session::connect(&rpc::endpoint(cast.address(2))?).await?;
    none.send(&direct, "m", rpc::text("x")).await?;
    ends_with(
        &mut none,
        disconnect::Reason::ProtocolError,
        precondition("HELLO_EXPECTED"),
    )
    .await?;

    let (mut large, _) = cast.open(3, &alice, "phone").await?;
    large
        .send(&direct, "m", rpc::text("x".repeat(200 << 10)))
        .await?;
    let rejection = Some((Code::InvalidArgument, "TOO_LARGE"));
    ends_with(&mut large, disconnect::Reason::ProtocolError, rejection).await
}

#[tokio::test]
async fn rejects_invalid_hello() -> Result<()> {
    let cast = Cast::new().await?;
    let alice = cast.id("alice");
    let [long, longer] = [65, 129].map(|length| "x".repeat(length));
    for (user, device) in [
        ("", "d"),
        ("a b", "d"),
        ("direct:a,b", "d"),
        (&longer, "d"),
        (&alice, ""),
        (&alice, &long),
    ] {
        let hello = hello(user, device, None);
        hello_is_rejected(&cast, hello, Code::InvalidArgument, "INVALID_ID").await?;
    }
    let platform = v1::Hello {
        platform: long.clone(),
        ..hello(&alice, "d", None)
    };
    hello_is_rejected(&cast, platform, Code::InvalidArgument, "TOO_LARGE").await
}

#[tokio::test]
async fn half_closed_stream_still_gets_its_answers() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, _, direct) = cast.pair();
    let (mut phone, _) = cast.open(1, &alice, "phone").await?;
    for number in 0..10 {
        phone
            .send(&direct, &format!("m{number}"), rpc::text("x"))
            .await?;
    }
    let mut inbound = phone.close_outbound();
    let mut answers = 0;
    while let Some(frame) = inbound.message().await? {
        answers += u32::from(matches!(frame.frame, Some(server_frame::Frame::SendAck(_))));
    }
    assert_eq!(answers, 10);
    Ok(())
}

/// A device that does not read gets a `Resync` with the range that it missed, and then live
/// messages. It reads the range with `Sync`.
#[tokio::test]
async fn slow_consumer_gets_resync() -> Result<()> {
    const MESSAGES: u64 = 400;
    const BODY_BYTES: usize = 12 << 10;
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let narrow = rpc::endpoint(cast.address(1))?
        .initial_stream_window_size(65_535)
        .initial_connection_window_size(65_535);
    let (mut slow, welcome) = Session::open_on(&narrow, &alice, "phone", None).await?;
    assert_eq!(welcome.inbox_head, 0);
    let (mut bobs, _) = cast.open(2, &bob, "phone").await?;
    let large = "x".repeat(BODY_BYTES);
    for first in (0..MESSAGES).step_by(50) {
        let mut requests = Vec::new();
        for number in first..first + 50 {
            requests.push(
                bobs.send(&direct, &format!("m{number}"), rpc::text(&large))
                    .await?,
            );
        }
        for request in requests {
            bobs.sent(request).await?;
        }
    }
    cast.inbox(&alice, MESSAGES).await?;

    let (mut next, mut resyncs) = (1, 0);
    while next <= MESSAGES {
        match slow.next().await? {
            server_frame::Frame::InboxEntry(entry) => {
                assert_eq!(entry.inbox_seq, next);
                next += 1;
            }
            server_frame::Frame::Resync(told) => {
                assert_eq!(told.reason(), resync::Reason::SlowConsumer, "{told:?}");
                assert_eq!(told.after_inbox_seq + 1, next, "{told:?}");
                assert!(told.to_inbox_seq > told.after_inbox_seq, "{told:?}");
                next = told.to_inbox_seq + 1;
                resyncs += 1;
            }
            other => anyhow::bail!("{other:?}"),
        }
    }
    assert!(
        resyncs > 0,
        "{MESSAGES} messages of {BODY_BYTES} bytes were all queued"
    );
    assert_eq!(slow.heartbeat(1).await?.inbox_head, MESSAGES);
    cast.say(&bob, &direct, "after", "live again").await?;
    assert_eq!(slow.delivery().await?.inbox_seq, MESSAGES + 1);
    Ok(())
}
