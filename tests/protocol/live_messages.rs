//! Live messages reach the streams that ask for them, if the same messages reach their inboxes.

use anyhow::{Result, bail};
use carillon_proto::v1::client_frame::Frame as FromClient;
use carillon_proto::v1::{self, server_frame::Frame};
use carillon_tests::rpc;
use carillon_tests::session::Session;
use tonic::Code;

use crate::fixtures::{Cast, state};
use crate::frames::{Watcher, next_update, queued, watch};

/// Asks for the live messages of a conversation, and waits until they start.
async fn ask(session: &mut Session, conversation: &str) -> Result<()> {
    let watch = v1::Watch {
        conversation_ids: vec![conversation.to_owned()],
        live_messages: true,
        ..Default::default()
    };
    session.request(FromClient::Watch(watch)).await?;
    let ack = session.expect("a WatchAck", |frame| match frame {
        Frame::WatchAck(ack) => Some(ack.clone()),
        _ => None,
    });
    if ack.await?.not_found_ids.is_empty() {
        next_update(session, conversation).await?;
    }
    Ok(())
}

/// Opens a stream that asks for the live messages of a conversation.
async fn open(cast: &Cast, node: u64, user: &str, conversation: &str) -> Result<Session> {
    let (mut session, _) = cast.open(node, user, &format!("live-{node}")).await?;
    ask(&mut session, conversation).await?;
    Ok(session)
}

async fn next_live(session: &mut Session) -> Result<v1::Message> {
    let live = session.expect("a live message", |frame| match frame {
        Frame::LiveMessage(message) => Some(message.clone()),
        _ => None,
    });
    live.await
}

/// Call it after another stream of the same node has got the message in question.
async fn assert_no_live(session: &mut Session) -> Result<()> {
    for frame in queued(session).await? {
        assert!(!matches!(frame, Frame::LiveMessage(_)), "{frame:?}");
    }
    Ok(())
}

#[tokio::test]
async fn only_members_who_ask_get_live_messages() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol, dave] = ["alice", "bob", "carol", "dave"].map(|name| cast.id(name));
    let group = cast.group("team", &alice, &[&bob, &carol]).await?;
    let mut members = Vec::new();
    for node in 1..=3 {
        members.push(open(&cast, node, &alice, &group).await?);
    }
    let mut bobs = open(&cast, 2, &bob, &group).await?;
    let mut bobs_other = Watcher::open(&cast, 2, &bob, &group).await?.session;
    let mut carols = Watcher::open(&cast, 2, &carol, &group).await?.session;
    let mut stranger = open(&cast, 2, &dave, &group).await?;

    let seq = cast.say(&alice, &group, "m1", "hello").await?.seq;
    let delivered = cast.delivered(&bob, &group, seq).await?;
    for session in members.iter_mut().chain([&mut bobs]) {
        assert_eq!(next_live(session).await?, delivered);
    }
    for session in [&mut bobs_other, &mut carols, &mut stranger] {
        assert_no_live(session).await?;
    }

    // The system message about the removal is not live.
    ask(&mut carols, &group).await?;
    cast.remove(&alice, &group, &bob).await?;
    let seq = cast.say(&alice, &group, "m2", "without bob").await?.seq;
    assert_eq!(next_live(&mut carols).await?.seq, seq);
    assert_eq!(next_live(&mut members[1]).await?.seq, seq);
    assert_no_live(&mut bobs).await?;

    watch(&mut carols, &[&group], &[]).await?;
    let seq = cast.say(&alice, &group, "m3", "only alice").await?.seq;
    assert_eq!(next_live(&mut members[1]).await?.seq, seq);
    assert_no_live(&mut carols).await
}

#[tokio::test]
async fn first_message_is_live_and_can_be_read_but_withheld_one_is_not() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let mut alices = open(&cast, 2, &alice, &direct).await?;
    let mut bobs = open(&cast, 2, &bob, &direct).await?;
    let read_at_once = async {
        let seq = next_live(&mut bobs).await?.seq;
        cast.read(&bob, &direct, seq, false).await?;
        anyhow::Ok(())
    };
    let (sent, read) = tokio::join!(cast.say(&alice, &direct, "m1", "hello"), read_at_once);
    read?;
    assert_eq!(next_live(&mut alices).await?.seq, sent?.seq);
    let row = cast.row(&bob, &direct).await?;
    assert_eq!((state(&row).read_seq, state(&row).unread), (1, 0));

    cast.shadow_block(&bob, &alice).await?;
    let seq = cast.say(&alice, &direct, "m2", "secret").await?.seq;
    assert_eq!(next_live(&mut alices).await?.seq, seq);
    assert_no_live(&mut bobs).await
}

#[tokio::test]
async fn call_does_not_wait_forever_for_row_of_withheld_message() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    cast.shadow_block(&bob, &alice).await?;
    let seq = cast.say(&alice, &direct, "m1", "secret").await?.seq;
    cast.delivered(&alice, &direct, seq).await?;
    let request = v1::UpdateConversationStateRequest {
        conversation_id: direct,
        pinned: Some(true),
        ..Default::default()
    };
    // The first attempts may come before the leader has noted the delivery.
    let mut failures = Vec::new();
    for _ in 0..5 {
        let request = rpc::as_user(&bob, request.clone());
        let answer = cast.client(2).update_conversation_state(request).await;
        match answer {
            Err(status) if status.code() != Code::NotFound => failures.push(status),
            _ => return Ok(()),
        }
    }
    bail!("no final answer: {failures:?}")
}
