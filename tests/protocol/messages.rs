//! `SendMessage`: invalid requests, retries, and contents that come back unchanged.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Result;
use carillon_proto::v1;
use carillon_tests::rpc;
use tonic::Code;

use crate::fixtures::{Cast, body};

#[tokio::test]
async fn rejects_invalid_sends() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let unknown = cast.id("unknown");
    let foreign = rpc::direct_id(&bob, &cast.id("carol"));
    let reversed = {
        let (first, second) = if alice < bob {
            (&bob, &alice)
        } else {
            (&alice, &bob)
        };
        format!("direct:{first},{second}")
    };
    let cases = [
        (
            unknown.as_str(),
            "m",
            "x",
            Code::NotFound,
            "CONVERSATION_NOT_FOUND",
        ),
        (
            foreign.as_str(),
            "m",
            "x",
            Code::NotFound,
            "CONVERSATION_NOT_FOUND",
        ),
        (
            reversed.as_str(),
            "m",
            "x",
            Code::InvalidArgument,
            "INVALID_ID",
        ),
        ("direct:a", "m", "x", Code::InvalidArgument, "INVALID_ID"),
        (
            direct.as_str(),
            "a/b",
            "x",
            Code::InvalidArgument,
            "INVALID_ID",
        ),
    ];
    let mut chat = cast.chat(1)?;
    for (conversation, id, text, code, reason) in cases {
        let request = rpc::send_request(conversation, id, rpc::text(text));
        let outcome = chat.send_message(rpc::as_user(&alice, request)).await;
        rpc::assert_rejected(outcome, code, reason);
    }
    assert_eq!(cast.say(&alice, &direct, "m", "x").await?.seq, 1);
    Ok(())
}

/// Nodes recognise a retried message for a week.
#[tokio::test]
async fn rejects_retry_of_message_after_a_week() -> Result<()> {
    const DAY: Duration = Duration::from_secs(24 * 60 * 60);
    let cast = Cast::new().await?;
    let (alice, _, direct) = cast.pair();
    let first = cast.say(&alice, &direct, "m", "x").await?;
    let mut chat = cast.chat(2)?;
    let mut retry = async |id: &str, age: Duration| {
        let began = (SystemTime::now() - age).duration_since(UNIX_EPOCH)?;
        let request = v1::SendMessageRequest {
            first_attempt_ms: i64::try_from(began.as_millis())?,
            ..rpc::send_request(&direct, id, rpc::text("x"))
        };
        anyhow::Ok(chat.send_message(rpc::as_user(&alice, request)).await)
    };
    let again = retry("m", 8 * DAY).await??.into_inner();
    assert_eq!((again.seq, again.duplicate), (first.seq, true));
    let outcome = retry("unknown", 8 * DAY).await?;
    rpc::assert_rejected(outcome, Code::FailedPrecondition, "RETRY_TOO_OLD");
    let late = retry("late", 6 * DAY).await??.into_inner();
    assert_eq!((late.seq, late.duplicate), (2, false));
    Ok(())
}

#[tokio::test]
async fn message_content_is_returned_unchanged() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let largest = "x".repeat(65_536 - 8);
    let custom = v1::Custom {
        r#type: "acme.poll".to_owned(),
        data: vec![0, 255, 10].into(),
    };
    let contents = [
        rpc::text("grüße 日本 🎐\n\0"),
        rpc::text(largest),
        v1::Content {
            attachments: vec![v1::Attachment {
                fallback: "A poll".to_owned(),
                kind: Some(v1::attachment::Kind::Custom(custom)),
            }],
            ..Default::default()
        },
    ];
    let mut chat = cast.chat(1)?;
    for (number, content) in contents.iter().enumerate() {
        let request = rpc::send_request(&direct, &format!("m{number}"), content.clone());
        chat.send_message(rpc::as_user(&alice, request)).await?;
    }
    let history = cast.history(&bob, &direct).await?;
    for (message, content) in history.iter().zip(&contents) {
        assert_eq!(message.content(), Some(content));
    }
    assert_eq!(body(&history[0]), "grüße 日本 🎐\n\0");
    Ok(())
}
