//! Large groups: their messages are in no inbox. Online members still get them at once, devices
//! that were offline learn the new end of the timeline, and unread counts are exact.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_proto::v1::{self, server_frame::Frame};
use carillon_tests::eventually;
use carillon_tests::rpc;
use carillon_tests::session::Session;
use futures_util::future::try_join_all;
use tokio::time::{sleep, timeout};
use tonic::Code;

use crate::fixtures::{Cast, body, change, mentioning, state};

/// A little longer than the interval at which nodes store the progress of deliveries.
const OUTBOX_ADVANCES: Duration = Duration::from_millis(400);

/// Returns the next frame of a group on a stream in short form: `head3`, `4 hello`, `5 system
/// message`.
async fn next(session: &mut Session, group: &str) -> Result<String> {
    let shown = session.expect("a frame of the group", |frame| match frame {
        Frame::TimelineHead(head) if head.conversation_id == group => {
            Some(format!("head{}", head.last_seq))
        }
        Frame::TimelineMessage(message) if message.conversation_id == group => {
            let said = match change(message) {
                Some(_) => "system message",
                None => body(message),
            };
            Some(format!("{} {said}", message.seq))
        }
        _ => None,
    });
    shown.await
}

#[tokio::test]
async fn online_members_get_large_group_messages_without_inbox_entries() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    // One stream is open when the group becomes large, and one opens later.
    let (mut phone, _) = cast.open(2, &bob, "phone").await?;
    let group = cast.large_group(&alice, &[&bob, &carol]).await?;
    assert_eq!(next(&mut phone, &group).await?, "head2");
    cast.say(&alice, &group, "m1", "hello").await?;
    assert_eq!(next(&mut phone, &group).await?, "3 hello");
    let (mut laptop, _) = cast.open(3, &bob, "laptop").await?;
    assert_eq!(next(&mut laptop, &group).await?, "head3");
    cast.say(&carol, &group, "m2", "hi").await?;
    cast.say(&bob, &group, "m3", "hey").await?;
    for said in ["4 hi", "5 hey"] {
        assert_eq!(next(&mut laptop, &group).await?, said);
    }
    // The phone may get the head of the timeline again, because of the other device.
    let mut seen = Vec::new();
    while !seen.iter().any(|shown| shown == "5 hey") {
        seen.push(next(&mut phone, &group).await?);
    }
    let inbox = cast.inbox(&bob, 2).await?;
    assert_eq!(
        inbox.len(),
        2,
        "the creation of the group, and its change to a large one"
    );
    Ok(())
}

#[tokio::test]
async fn large_group_unread_counts_and_sync_summaries_are_exact() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    let group = cast.large_group(&alice, &[&bob, &carol]).await?;
    cast.inbox(&bob, 2).await?;
    cast.say_many(&alice, &group, 3).await?;
    cast.post(&alice, &group, "named", mentioning(&bob)).await?;
    let row = cast.row(&bob, &group).await?;
    let bobs = state(&row);
    assert_eq!((bobs.unread, bobs.mentions), (4, 1));
    assert_eq!((bobs.next_mention_seq, bobs.last_seq), (6, 6));
    assert_eq!(row.last_message.map(|last| last.seq), Some(6));
    assert_eq!(
        state(&cast.row(&alice, &group).await?).unread,
        0,
        "own messages are not unread"
    );

    let request = rpc::mark_read_request(&group, 4);
    let read = cast.chat(3)?.mark_read(rpc::as_user(&bob, request)).await?;
    assert_eq!(read.into_inner().unread, 2);
    let request = v1::DeleteMessageRequest {
        conversation_id: group.clone(),
        seq: 6,
    };
    cast.chat(1)?
        .delete_message(rpc::as_user(&alice, request))
        .await?;
    let request = v1::SyncRequest {
        inbox_cursor: 2,
        large_groups: true,
        ..Default::default()
    };
    let page = cast.chat(2)?.sync(rpc::as_user(&bob, request)).await?;
    let groups = page.into_inner().large_groups;
    let [stands] = &groups[..] else {
        panic!("expected one group: {groups:?}");
    };
    assert_eq!((stands.last_seq, stands.read_seq), (7, 4));
    assert_eq!((stands.unread, stands.mentions), (1, 0));
    Ok(())
}

#[tokio::test]
async fn long_poll_returns_large_groups_when_an_entry_ends_its_wait() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    let group = cast.large_group(&alice, &[&bob, &carol]).await?;
    let request = v1::SyncRequest {
        inbox_cursor: cast.inbox(&bob, 2).await?.len() as u64,
        wait_ms: 30_000,
        large_groups: true,
        ..Default::default()
    };
    let mut chat = cast.chat(2)?;
    let mut poll = Box::pin(chat.sync(rpc::as_user(&bob, request)));
    let early = timeout(Duration::from_millis(300), &mut poll).await;
    assert!(early.is_err(), "the call has not waited");
    let sent = cast.say(&alice, &group, "m1", "hello").await?;
    cast.say(&alice, &rpc::direct_id(&alice, &bob), "m2", "hi")
        .await?;
    let groups = poll.await?.into_inner().large_groups;
    let last_seqs: Vec<u64> = groups.iter().map(|state| state.last_seq).collect();
    assert_eq!(last_seqs, [sent.seq]);
    Ok(())
}

#[tokio::test]
async fn large_group_removal_and_join_take_effect_at_once() -> Result<()> {
    let cast = Cast::new().await?;
    let names = ["alice", "bob", "carol", "dave", "erin"];
    let [alice, bob, carol, dave, erin] = names.map(|name| cast.id(name));
    let group = cast.large_group(&alice, &[&bob, &carol, &dave]).await?;
    cast.inbox(&bob, 2).await?;
    let (mut bobs, _) = cast.open(1, &bob, "phone").await?;
    let (mut erins, _) = cast.open(1, &erin, "phone").await?;
    assert_eq!(next(&mut bobs, &group).await?, "head2");
    cast.remove(&alice, &group, &bob).await?;
    cast.add(&alice, &group, &erin).await?;
    assert_eq!(next(&mut erins, &group).await?, "head4");
    cast.say(&alice, &group, "m1", "without bob").await?;
    assert_eq!(next(&mut erins, &group).await?, "5 without bob");
    // Everything for bob was sent before this message.
    cast.say(&alice, &rpc::direct_id(&alice, &bob), "m", "sorry")
        .await?;
    let of_group = bobs.expect("the direct message to bob", |frame| match frame {
        Frame::TimelineMessage(message) => Some(Err(message.seq)),
        Frame::InboxEntry(entry) => {
            let message = entry.message.as_ref()?;
            (body(message) == "sorry").then_some(Ok(()))
        }
        _ => None,
    });
    assert_eq!(
        of_group.await?,
        Ok(()),
        "bob got a message of the group after his removal"
    );
    assert_eq!(state(&cast.row(&erin, &group).await?).unread, 1);
    let gone = cast.row(&bob, &group).await;
    assert!(gone.is_err(), "the group is still in bob's list");

    let request = v1::RemoveMembersRequest {
        conversation_id: group.clone(),
        member_ids: vec![alice.clone()],
        ban_seconds: 0,
    };
    let mut chat = cast.chat(1)?;
    let outcome = chat.remove_members(rpc::as_user(&alice, request)).await;
    rpc::assert_rejected(outcome, Code::FailedPrecondition, "OWNER_REQUIRED");
    Ok(())
}

#[tokio::test]
async fn messages_return_to_inboxes_when_large_group_shrinks() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    let group = cast.large_group(&alice, &[&bob, &carol]).await?;
    cast.inbox(&bob, 2).await?;
    let (mut phone, _) = cast.open(2, &bob, "phone").await?;
    assert_eq!(next(&mut phone, &group).await?, "head2");
    cast.say(&alice, &group, "m1", "large").await?;
    assert_eq!(next(&mut phone, &group).await?, "3 large");
    // The group becomes small with the first change of its members after a node has stored that the
    // last system message is in all inboxes. No event reports this.
    let mut chat = cast.chat(1)?;
    loop {
        sleep(OUTBOX_ADVANCES).await;
        cast.remove(&alice, &group, &carol).await?;
        let request = v1::GetConversationRequest {
            conversation_id: group.clone(),
            preview: false,
        };
        let found = chat.get_conversation(rpc::as_user(&alice, request)).await?;
        let found = found.into_inner().conversation.context("no group")?;
        if !found.large {
            break;
        }
        cast.add(&alice, &group, &carol).await?;
    }
    let small = cast.say(&alice, &group, "m2", "small").await?;
    let inbox = cast.inbox(&bob, 4).await?;
    let said = inbox.iter().filter_map(|entry| entry.message.as_ref());
    let seqs: Vec<u64> = said.map(|message| message.seq).collect();
    let expected = [1, 2, small.seq - 1, small.seq];
    assert_eq!(
        seqs, expected,
        "all messages except those of the large group"
    );
    assert_eq!(
        state(&cast.row(&bob, &group).await?).unread,
        2,
        "messages of the large group count, too"
    );
    Ok(())
}

#[tokio::test]
async fn channel_stays_live_when_a_stranger_adds_its_member_to_a_thousand_others() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, eve] = ["alice", "bob", "eve"].map(|name| cast.id(name));
    let chat = cast.chat(1)?;
    let create = async |owner: &str, id: String| {
        let request = v1::CreateConversationRequest {
            conversation_id: id,
            kind: v1::ConversationKind::Channel.into(),
            member_ids: vec![bob.clone()],
            request_id: "create".to_owned(),
            ..Default::default()
        };
        let mut chat = chat.clone();
        chat.create_conversation(rpc::as_user(owner, request)).await
    };
    let news = cast.id("news");
    create(&alice, news.clone()).await?;
    for first in (0..1_000).step_by(25) {
        let ids = (first..first + 25).map(|number| cast.id(&format!("{number:04}")));
        try_join_all(ids.map(|id| create(&eve, id))).await?;
    }
    eventually(Duration::from_secs(30), async || {
        let request = v1::SyncRequest {
            large_groups: true,
            ..Default::default()
        };
        let page = cast.chat(2)?.sync(rpc::as_user(&bob, request)).await?;
        let groups = page.into_inner().large_groups.len();
        ensure!(groups == 1_001, "Sync has {groups} large groups");
        Ok(())
    })
    .await?;

    let (mut phone, _) = cast.open(2, &bob, "phone").await?;
    assert_eq!(next(&mut phone, &news).await?, "head1");
    cast.say(&alice, &news, "m1", "hello").await?;
    assert_eq!(next(&mut phone, &news).await?, "2 hello");
    assert_eq!(cast.rows(&bob).await?.badge, 1);
    Ok(())
}
