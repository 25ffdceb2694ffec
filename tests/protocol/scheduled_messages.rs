//! Disappearing messages and scheduled messages.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_proto::v1;
use carillon_tests::rpc;
use tokio::time::{Instant, sleep};

use crate::fixtures::{Cast, body};

/// Far longer than a node needs to execute a due message.
const DONE_LIMIT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

fn now_ms() -> Result<i64> {
    Ok(std::time::UNIX_EPOCH.elapsed()?.as_millis().try_into()?)
}

impl Cast {
    async fn say_for(&self, user: &str, to: &str, id: &str, expiry: v1::Expiry) -> Result<u64> {
        let request = v1::SendMessageRequest {
            conversation_id: to.to_owned(),
            client_message_id: id.to_owned(),
            content: Some(rpc::text(id)),
            expiry: Some(expiry),
            first_attempt_ms: 0,
        };
        let sent = self
            .chat(1)?
            .send_message(rpc::as_user(user, request))
            .await?;
        Ok(sent.into_inner().seq)
    }

    pub async fn message(&self, user: &str, of: &str, seq: u64) -> Result<v1::Message> {
        let mut messages = self.history(user, of).await?.into_iter();
        messages
            .find(|message| message.seq == seq)
            .context("no message")
    }

    /// Waits until a message is deleted.
    async fn gone(&self, user: &str, of: &str, seq: u64) -> Result<v1::Message> {
        let deadline = Instant::now() + DONE_LIMIT;
        loop {
            let message = self.message(user, of, seq).await?;
            if message.deletion().is_some() {
                return Ok(message);
            }
            ensure!(
                Instant::now() < deadline,
                "the message is still there: {message:?}"
            );
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn schedule(&self, user: &str, to: &str, id: &str, in_ms: i64) -> Result<()> {
        self.schedule_at(user, to, id, now_ms()? + in_ms).await
    }

    async fn schedule_at(&self, user: &str, to: &str, id: &str, send_at_ms: i64) -> Result<()> {
        let request = v1::ScheduleMessageRequest {
            conversation_id: to.to_owned(),
            client_message_id: id.to_owned(),
            content: Some(rpc::text(id)),
            expiry: None,
            send_at_ms,
        };
        let mut chat = self.chat(2)?;
        chat.schedule_message(rpc::as_user(user, request)).await?;
        Ok(())
    }

    async fn scheduled(&self, user: &str) -> Result<Vec<v1::ScheduledMessage>> {
        let request = v1::ListScheduledMessagesRequest::default();
        let mut chat = self.chat(3)?;
        let page = chat.list_scheduled_messages(rpc::as_user(user, request));
        Ok(page.await?.into_inner().messages)
    }
}

#[tokio::test]
async fn expired_message_is_deleted() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let second = |starts_on_read| v1::Expiry {
        after_seconds: 1,
        starts_on_read,
    };
    let seq = cast.say_for(&alice, &direct, "m1", second(false)).await?;
    assert!(cast.message(&bob, &direct, seq).await?.expires_at_ms > 0);
    let gone = cast.gone(&bob, &direct, seq).await?;
    let deletion = gone.deletion().context("the message is not deleted")?;
    assert_eq!(deletion.reason(), v1::deletion::Reason::Expired);
    assert_eq!((deletion.actor_id.as_str(), gone.revision()), ("", 1));
    assert!(deletion.deleted_at_ms >= gone.expires_at_ms);

    let seq = cast.say_for(&alice, &direct, "m2", second(true)).await?;
    sleep(Duration::from_millis(1_500)).await;
    let waiting = cast.message(&bob, &direct, seq).await?;
    assert_eq!((body(&waiting), waiting.expires_after_read_s), ("m2", 1));
    cast.inbox(&bob, 3).await?;
    let read = rpc::mark_read_request(&direct, seq);
    cast.chat(2)?.mark_read(rpc::as_user(&bob, read)).await?;
    // The start of the time is a change, and so is the expiry.
    assert_eq!(cast.gone(&alice, &direct, seq).await?.revision(), 3);
    let endless = v1::Expiry {
        after_seconds: 0,
        starts_on_read: false,
    };
    let rejected = cast.say_for(&alice, &direct, "m3", endless).await;
    let rejected = rejected.expect_err("no time").downcast::<tonic::Status>()?;
    assert_eq!(rpc::error_summary(&rejected).reason, "TOO_LARGE");
    Ok(())
}

#[tokio::test]
async fn scheduled_message_is_sent_unless_cancelled() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    const HOUR_MS: i64 = 3_600_000;
    cast.schedule(&alice, &direct, "soon", HOUR_MS).await?;
    cast.schedule(&alice, &direct, "never", HOUR_MS).await?;
    let waiting = cast.scheduled(&alice).await?;
    let ids: Vec<&str> = waiting
        .iter()
        .map(|message| message.client_message_id.as_str())
        .collect();
    assert_eq!(ids, ["never", "soon"]);
    assert!(cast.scheduled(&bob).await?.is_empty());
    // Schedule again with another time.
    cast.schedule(&alice, &direct, "soon", 300).await?;
    let cancel = |id: &str| v1::CancelScheduledMessageRequest {
        client_message_id: id.to_owned(),
    };
    let mut chat = cast.chat(1)?;
    chat.cancel_scheduled_message(rpc::as_user(&alice, cancel("never")))
        .await?;
    let inbox = cast.inbox(&bob, 1).await?;
    let message = inbox[0].message.as_ref().context("a message")?;
    assert_eq!(
        (body(message), message.sender_id.as_str()),
        ("soon", alice.as_str())
    );
    let again = chat.cancel_scheduled_message(rpc::as_user(&alice, cancel("never")));
    let again = again.await.expect_err("the message was cancelled before");
    assert_eq!(rpc::error_summary(&again).reason, "NOT_SCHEDULED");

    // A message that the conversation rejects stays in the list, with the reason.
    let group = cast.group("team", &bob, &[]).await?;
    cast.schedule(&alice, &group, "hello", 0).await?;
    let deadline = Instant::now() + DONE_LIMIT;
    loop {
        let waiting = cast.scheduled(&alice).await?;
        if let [rejected] = &waiting[..]
            && !rejected.failure_reason.is_empty()
        {
            assert_eq!(rejected.failure_reason, "CONVERSATION_NOT_FOUND");
            return Ok(());
        }
        ensure!(
            Instant::now() < deadline,
            "the message was not rejected: {waiting:?}"
        );
        sleep(POLL_INTERVAL).await;
    }
}

#[tokio::test]
async fn messages_that_are_due_together_keep_the_order_of_their_times() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    // The order of the ids is not that of the times.
    let ids: Vec<String> = (10..40).rev().map(|number| format!("m{number}")).collect();
    for (at_ms, id) in (now_ms()? + 2_000..).zip(&ids) {
        cast.schedule_at(&alice, &direct, id, at_ms).await?;
    }
    let deadline = Instant::now() + DONE_LIMIT;
    while !cast.scheduled(&alice).await?.is_empty() {
        ensure!(Instant::now() < deadline, "the messages were not sent");
        sleep(POLL_INTERVAL).await;
    }
    let mut history = cast.history(&bob, &direct).await?;
    history.sort_by_key(|message| message.seq);
    assert_eq!(Vec::from_iter(history.iter().map(body)), ids);
    Ok(())
}
