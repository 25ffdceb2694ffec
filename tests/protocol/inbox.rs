//! `Sync`, with and without long polling.

use std::time::Duration;

use anyhow::Result;
use carillon_proto::v1;
use carillon_tests::rpc;
use tokio::time::Instant;
use tonic::Code;

use crate::fixtures::{Cast, body};

fn request(inbox_cursor: u64, page_size: u32, wait_ms: u32) -> v1::SyncRequest {
    v1::SyncRequest {
        inbox_cursor,
        page_size,
        wait_ms,
        ..Default::default()
    }
}

#[tokio::test]
async fn sync_returns_pages_from_cursor() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let group = cast.group("team", &alice, &[&bob]).await?;
    cast.say_many(&bob, &direct, 10).await?;
    cast.say_many(&alice, &group, 10).await?;
    let whole = cast.inbox(&alice, 21).await?;
    assert_eq!(whole.len(), 21);
    let seqs: Vec<u64> = whole.iter().map(|entry| entry.inbox_seq).collect();
    assert_eq!(seqs, (1..=21).collect::<Vec<_>>());
    assert!(
        whole.iter().all(|entry| entry.unread == 0),
        "`Sync` returns no unread counts"
    );
    for conversation in [&direct, &group] {
        let messages = whole.iter().filter_map(|entry| entry.message.as_ref());
        let seqs: Vec<u64> = messages
            .filter(|message| message.conversation_id == **conversation)
            .map(|message| message.seq)
            .collect();
        assert_eq!(seqs, (1..=seqs.len() as u64).collect::<Vec<_>>());
    }
    for (cursor, page_size, first, count) in [
        (0, 5, 1, 5),
        (5, 0, 6, 16),
        (18, 501, 19, 3),
        (21, 10, 0, 0),
    ] {
        for node in 1..=3 {
            let mut chat = cast.chat(node)?;
            let page = chat
                .sync(rpc::as_user(&alice, request(cursor, page_size, 0)))
                .await?
                .into_inner();
            assert_eq!(page.entries.len(), count, "after {cursor}");
            assert_eq!(
                page.entries.first().map_or(0, |entry| entry.inbox_seq),
                first
            );
            assert_eq!(page.inbox_cursor, cursor + count as u64);
            assert_eq!(page.inbox_head, 21);
            let from = usize::try_from(cursor)?;
            assert_eq!(page.entries, whole[from..from + count]);
        }
    }
    Ok(())
}

#[tokio::test]
async fn rejects_invalid_sync_requests() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    cast.say(&bob, &direct, "m", "x").await?;
    cast.inbox(&alice, 1).await?;
    let mut chat = cast.chat(2)?;
    for (request, code, reason) in [
        (request(2, 0, 0), Code::OutOfRange, "CURSOR_BEYOND_HEAD"),
        (
            request(u64::MAX, 0, 100),
            Code::OutOfRange,
            "CURSOR_BEYOND_HEAD",
        ),
        (request(0, 0, 30_001), Code::InvalidArgument, "TOO_LARGE"),
    ] {
        let outcome = chat.sync(rpc::as_user(&alice, request)).await;
        rpc::assert_rejected(outcome, code, reason);
    }
    let stranger = cast.id("stranger");
    let page = chat
        .sync(rpc::as_user(&stranger, request(0, 0, 0)))
        .await?
        .into_inner();
    assert_eq!(
        (page.entries.len(), page.inbox_head),
        (0, 0),
        "every user has an inbox"
    );
    Ok(())
}

#[tokio::test]
async fn long_poll_returns_on_new_entry_or_timeout() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let started = Instant::now();
    let mut chat = cast.chat(2)?;
    let page = chat
        .sync(rpc::as_user(&alice, request(0, 0, 400)))
        .await?
        .into_inner();
    assert!(page.entries.is_empty());
    assert!(
        started.elapsed() >= Duration::from_millis(300),
        "{:?}",
        started.elapsed()
    );

    let waiting = {
        let alice = alice.clone();
        tokio::spawn(async move { chat.sync(rpc::as_user(&alice, request(0, 0, 8_000))).await })
    };
    let started = Instant::now();
    cast.say(&bob, &direct, "m", "news").await?;
    let page = waiting.await??.into_inner();
    assert!(
        started.elapsed() < Duration::from_secs(5),
        "{:?}",
        started.elapsed()
    );
    assert_eq!(page.entries.len(), 1);
    assert_eq!(page.entries[0].message.as_ref().map(body), Some("news"));
    Ok(())
}

#[tokio::test]
async fn long_polls_catch_up_and_continue_live() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    cast.say_many(&bob, &direct, 20).await?;
    cast.inbox(&alice, 20).await?;
    let mut chat = cast.chat(3)?;
    let follow = async {
        let mut cursor = 5;
        while cursor < 25 {
            let poll = rpc::as_user(&alice, request(cursor, 4, 8_000));
            let page = chat.sync(poll).await?.into_inner();
            assert!(!page.entries.is_empty() && page.entries.len() <= 4);
            for entry in &page.entries {
                cursor += 1;
                assert_eq!(entry.inbox_seq, cursor);
            }
            assert_eq!(page.inbox_cursor, cursor);
        }
        anyhow::Ok(())
    };
    let send = async {
        for number in 20..25 {
            cast.say(&bob, &direct, &format!("live-{number}"), "live")
                .await?;
        }
        anyhow::Ok(())
    };
    tokio::try_join!(follow, send)?;
    Ok(())
}
