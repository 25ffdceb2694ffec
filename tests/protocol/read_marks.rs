//! The frame `mark_read`.

use anyhow::{Result, anyhow};
use carillon_proto::v1::{self, client_frame, ephemeral_event::Kind, server_frame::Frame};
use carillon_tests::rpc;
use carillon_tests::session::Session;

use crate::fixtures::Cast;
use crate::frames::Watcher;

/// Sends a frame. Returns the read position and the unread count, or the reason of the error.
async fn mark(session: &mut Session, of: &str, seq: u64) -> Result<Result<(u64, u32), String>> {
    let frame = client_frame::Frame::MarkRead(rpc::mark_read_request(of, seq));
    let id = session.request(frame).await?;
    let answer = session.expect("the answer to a mark_read", |frame| match frame {
        Frame::MarkReadAck(ack) if ack.request_id == id => Some(Ok((ack.read_seq, ack.unread))),
        Frame::Error(error) if error.request_id == id => Some(Err(error.reason.clone())),
        _ => None,
    });
    answer.await
}

#[tokio::test]
async fn frame_stores_position_and_receipt_with_the_errors_of_the_call() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let mut alices = Watcher::open(&cast, 2, &alice, &direct).await?;
    let (mut bobs, welcome) = cast.open(1, &bob, "phone").await?;
    assert!(
        welcome
            .features
            .iter()
            .any(|name| name == "mark_read_frame")
    );
    // The first message has usually not reached the inbox when it is marked.
    cast.say(&alice, &direct, "m1", "one").await?;
    assert_eq!(mark(&mut bobs, &format!("@{alice}"), 1).await?, Ok((1, 0)));
    while alices.event().await? != (bob.clone(), Kind::ReadSeq(1)) {}
    assert_eq!(cast.receipt(&alice, &direct).await?.0, 1);

    cast.say(&alice, &direct, "m2", "two").await?;
    cast.delivered(&bob, &direct, 2).await?;
    assert_eq!(mark(&mut bobs, &direct, 0).await?, Ok((1, 1)));
    let foreign = cast.group("foreign", &alice, &[]).await?;
    for (of, seq, reason) in [
        (direct.as_str(), 3, "SEQ_BEYOND_END"),
        (foreign.as_str(), 1, "CONVERSATION_NOT_FOUND"),
        (foreign.as_str(), 9, "CONVERSATION_NOT_FOUND"),
        ("a b", 1, "INVALID_ID"),
    ] {
        let answer = mark(&mut bobs, of, seq).await?;
        assert_eq!(answer, Err(reason.to_owned()), "{of} at {seq}");
    }
    Ok(())
}

#[tokio::test]
async fn expiry_has_started_when_the_frame_is_answered() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let (mut bobs, _) = cast.open(1, &bob, "phone").await?;
    let send = v1::SendMessageRequest {
        expiry: Some(v1::Expiry {
            after_seconds: 3_600,
            starts_on_read: true,
        }),
        ..rpc::send_request(&direct, "m1", rpc::text("secret"))
    };
    cast.chat(2)?
        .send_message(rpc::as_user(&alice, send))
        .await?;
    let marked = mark(&mut bobs, &direct, 1).await?;
    marked.map_err(|reason| anyhow!("the mark failed: {reason}"))?;
    assert!(cast.message(&alice, &direct, 1).await?.expires_at_ms > 0);
    Ok(())
}
