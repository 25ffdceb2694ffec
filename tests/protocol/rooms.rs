//! Rooms and broadcasts: users enter and leave freely, and only those in the room get its messages.

use anyhow::{Context as _, Result};
use carillon_client::{BackendClient, Credentials};
use carillon_proto::v1::{self, server_frame::Frame};
use carillon_tests::rpc;
use carillon_tests::session::Session;
use tonic::Code;

use crate::fixtures::{Cast, body, change};
use crate::frames::watch;

impl Cast {
    async fn room(&self, name: &str, owner: &str) -> Result<String> {
        let room = self.create(name, owner, v1::ConversationKind::Room).await?;
        assert_eq!(room.kind(), v1::ConversationKind::Room);
        assert!(room.large && room.retention_entries > 0 && room.retention_days > 0);
        Ok(room.conversation_id)
    }

    async fn visitors(&self, user: &str, room: &str) -> Result<u32> {
        let request = v1::GetConversationRequest {
            conversation_id: room.to_owned(),
            preview: false,
        };
        let mut chat = self.chat(1)?;
        let answer = chat.get_conversation(rpc::as_user(user, request)).await;
        let room = answer?.into_inner().conversation;
        Ok(room.context("no room")?.participant_count)
    }

    /// Waits until the room has this many visitors.
    async fn until_visitors(&self, user: &str, room: &str, count: u32) -> Result<()> {
        for _ in 0..500 {
            if self.visitors(user, room).await? == count {
                return Ok(());
            }
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        anyhow::bail!("the room never had {count} visitors")
    }
}

/// Enters a room, and returns the last `seq` of its timeline.
async fn enter(session: &mut Session, room: &str) -> Result<u64> {
    let entered = watch(session, &[room], &[]).await?;
    anyhow::ensure!(entered.conversations.len() == 1, "{entered:?}");
    let head = session.expect("the head of the timeline", |frame| match frame {
        Frame::TimelineHead(head) if head.conversation_id == room => Some(head.last_seq),
        _ => None,
    });
    head.await
}

/// Returns the next frame of a room in short form.
async fn next(session: &mut Session, room: &str) -> Result<String> {
    let shown = session.expect("a frame of the room", |frame| match frame {
        Frame::TimelineMessage(message) if message.conversation_id == room => {
            Some(match change(message) {
                Some(v1::system_message::Change::Deleted(_)) => "ended".to_owned(),
                Some(_) => "system message".to_owned(),
                None => body(message).to_owned(),
            })
        }
        _ => None,
    });
    shown.await
}

#[tokio::test]
async fn room_messages_reach_visitors_only() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    let room = cast.room("live", &alice).await?;
    let (mut phone, _) = cast.open(1, &bob, "phone").await?;
    let (mut laptop, _) = cast.open(1, &bob, "laptop").await?;
    let (mut other, _) = cast.open(3, &carol, "phone").await?;
    enter(&mut phone, &room).await?;
    enter(&mut other, &room).await?;
    cast.until_visitors(&carol, &room, 2).await?;
    phone.say(&room, "m1", "hello").await?;
    for session in [&mut phone, &mut other] {
        assert_eq!(next(session, &room).await?, "hello");
    }
    // The owner has the room in their list, and gets its messages without entering.
    let (mut owner, _) = cast.open(2, &alice, "phone").await?;
    let head = owner.expect("the head of the timeline", |frame| match frame {
        Frame::TimelineHead(head) if head.conversation_id == room => Some(head.last_seq),
        _ => None,
    });
    assert_eq!(head.await?, 2);
    other.say(&room, "m2", "hi").await?;
    assert_eq!(next(&mut owner, &room).await?, "hi");
    assert_eq!(next(&mut phone, &room).await?, "hi");
    // Visits create no system messages. Bob's laptop has not entered, and gets nothing.
    assert_eq!(cast.history(&carol, &room).await?.len(), 3);
    enter(&mut laptop, &room).await?;
    cast.say(&alice, &room, "m3", "all here?").await?;
    assert_eq!(
        next(&mut laptop, &room).await?,
        "all here?",
        "the laptop got an earlier message"
    );
    // A user who leaves gets no further messages.
    watch(&mut other, &[], &[]).await?;
    cast.until_visitors(&alice, &room, 1).await?;
    drop((phone, laptop));
    cast.until_visitors(&alice, &room, 0).await
}

#[tokio::test]
async fn removed_visitor_cannot_return_and_deleted_room_ends_for_all() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    let room = cast.room("live", &alice).await?;
    let (mut one, _) = cast.open(1, &bob, "phone").await?;
    let (mut two, _) = cast.open(3, &carol, "phone").await?;
    enter(&mut one, &room).await?;
    enter(&mut two, &room).await?;
    let request = v1::RemoveMembersRequest {
        conversation_id: room.clone(),
        member_ids: vec![bob.clone()],
        ban_seconds: 0,
    };
    let mut chat = cast.chat(2)?;
    chat.remove_members(rpc::as_user(&alice, request)).await?;
    assert_eq!(next(&mut two, &room).await?, "system message");
    assert_eq!(next(&mut one, &room).await?, "system message");
    let rejected = cast.say(&bob, &room, "m1", "let me in").await;
    assert!(rejected.is_err());
    let again = watch(&mut one, &[&room], &[]).await?;
    assert_eq!(again.not_found_ids, [room.as_str()]);
    let request = v1::DeleteConversationRequest {
        conversation_id: room.clone(),
    };
    chat.delete_conversation(rpc::as_user(&alice, request))
        .await?;
    assert_eq!(next(&mut two, &room).await?, "ended");
    Ok(())
}

#[tokio::test]
async fn visitor_cannot_add_members() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    let room = cast.room("closed", &bob).await?;
    let added = cast.add(&alice, &room, &carol).await;
    assert_eq!(added.expect_err("rejected").code(), Code::PermissionDenied);
    Ok(())
}

/// Returns the next frame of a broadcast on a stream in short form.
async fn told(session: &mut Session, of: &str) -> Result<String> {
    let shown = session.expect("a frame of the broadcast", |frame| match frame {
        Frame::TimelineHead(head) if head.conversation_id == of => {
            Some(format!("head{}", head.last_seq))
        }
        Frame::TimelineMessage(message) if message.conversation_id == of => {
            Some(body(message).to_owned())
        }
        _ => None,
    });
    shown.await
}

#[tokio::test]
async fn tag_broadcast_reaches_all_users_with_tag() -> Result<()> {
    let cast = Cast::new().await?;
    let [acme, alice, bob] = ["acme", "alice", "bob"].map(|name| cast.id(name));
    let tag = cast.id("vip");
    let of = format!("broadcast:{tag}");
    let call = |user: &String| v1::UserUpdate {
        user_id: user.clone(),
        tags: Some(v1::UserTags {
            tags: vec![tag.clone()],
        }),
        ..Default::default()
    };
    let endpoints = [cast.address(1).to_owned()];
    let server = BackendClient::new(&endpoints, Credentials::default())?;
    let users = server.update_users(vec![call(&alice), call(&bob)]).await?;
    assert_eq!(users[0].tags, std::slice::from_ref(&tag));
    let (mut there, _) = cast.open(1, &alice, "phone").await?;
    // A stream subscribes a moment after it has opened. Earlier messages only show in the head.
    cast.say(&acme, &of, "m1", "first").await?;
    let first = told(&mut there, &of).await?;
    assert!(["head1", "first"].contains(&first.as_str()), "{first}");
    cast.say(&acme, &of, "m2", "second").await?;
    assert_eq!(told(&mut there, &of).await?, "second");
    // A stream that opens later gets the head of the timeline, and no inbox has the messages.
    let (mut later, _) = cast.open(2, &bob, "phone").await?;
    assert_eq!(told(&mut later, &of).await?, "head2");
    assert_eq!(cast.history(&bob, &of).await?.len(), 2);
    assert_eq!(cast.inbox(&bob, 0).await?.len(), 0);
    // Once a user has marked a message as read, the broadcast is in their list with its unread
    // count.
    let request = rpc::mark_read_request(&of, 1);
    let read = cast.chat(2)?.mark_read(rpc::as_user(&bob, request)).await?;
    assert_eq!(read.into_inner().unread, 1);
    let request = v1::ListConversationsRequest::default();
    let mut chat = cast.chat(1)?;
    let list = chat.list_conversations(rpc::as_user(&bob, request)).await?;
    let list = list.into_inner();
    assert_eq!((list.conversations.len(), list.unread_total), (1, 1));
    assert_eq!(list.conversations[0].conversation_id, of);
    Ok(())
}
