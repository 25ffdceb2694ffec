//! Edits and deletions of messages, and the settings of groups.

use anyhow::{Context as _, Result};
use carillon_proto::v1::system_message::Change;
use carillon_proto::v1::update_member_request::Change as MemberChange;
use carillon_proto::v1::{self, GroupPermission, MemberRole};
use carillon_tests::rpc;
use tonic::Code;

use crate::fixtures::{Cast, body, change, deleted_as};

fn edit(conversation: &str, seq: u64, body: &str) -> v1::EditMessageRequest {
    v1::EditMessageRequest {
        conversation_id: conversation.to_owned(),
        seq,
        content: Some(rpc::text(body)),
    }
}

fn delete(conversation: &str, seq: u64) -> v1::DeleteMessageRequest {
    v1::DeleteMessageRequest {
        conversation_id: conversation.to_owned(),
        seq,
    }
}

async fn unread(cast: &Cast, user: &str) -> Result<u64> {
    let request = rpc::as_user(user, v1::ListConversationsRequest::default());
    let list = cast.chat(3)?.list_conversations(request).await?;
    Ok(list.into_inner().unread_total)
}

#[tokio::test]
async fn edited_message_keeps_its_seq_and_is_updated_for_all_members() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    cast.say(&alice, &direct, "m", "helo").await?;
    let request = edit(&direct, 1, "hello");
    for node in [1, 2] {
        let again = rpc::as_user(&alice, request.clone());
        let edited = cast.chat(node)?.edit_message(again).await?.into_inner();
        assert_eq!(edited.revision, 1);
    }
    // The inbox returns delivered messages in their current version.
    let inbox = cast.inbox(&bob, 2).await?;
    let message = inbox[0].message.as_ref().context("no message")?;
    assert_eq!((message.seq, body(message)), (1, "hello"));
    assert_eq!(message.revision(), 1);
    assert!(message.edited_at_ms >= message.sent_at_ms);
    let system_message = inbox[1].message.as_ref().and_then(change);
    let expected = v1::MessageEdited {
        actor_id: alice.clone(),
        seq: 1,
        message: Some(Box::new(message.clone())),
    };
    assert_eq!(
        system_message,
        Some(&Change::MessageEdited(Box::new(expected)))
    );

    let request = v1::ListEditsRequest {
        conversation_id: direct.clone(),
        seq: 1,
    };
    let mut chat = cast.chat(3)?;
    let edits = chat.list_edits(rpc::as_user(&bob, request.clone()));
    let edits = edits.await?.into_inner().edits;
    assert_eq!(edits.len(), 1);
    assert_eq!(edits[0].content, Some(rpc::text("helo")));

    let mut chat = cast.chat(2)?;
    let outcome = chat.edit_message(rpc::as_user(&bob, edit(&direct, 1, "x")));
    rpc::assert_rejected(outcome.await, Code::PermissionDenied, "NOT_SENDER");
    let outcome = chat.edit_message(rpc::as_user(&alice, edit(&direct, 2, "x")));
    rpc::assert_rejected(outcome.await, Code::NotFound, "MESSAGE_NOT_FOUND");
    let stranger = cast.id("carol");
    let outcome = chat.list_edits(rpc::as_user(&stranger, request));
    rpc::assert_rejected(outcome.await, Code::NotFound, "CONVERSATION_NOT_FOUND");
    Ok(())
}

#[tokio::test]
async fn deleted_message_has_no_content_and_no_edit_history() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    cast.say_many(&alice, &direct, 3).await?;
    cast.inbox(&bob, 3).await?;
    assert_eq!(unread(&cast, &bob).await?, 3);
    let mut chat = cast.chat(1)?;
    chat.edit_message(rpc::as_user(&alice, edit(&direct, 2, "a secret")))
        .await?;
    for _ in 0..2 {
        let request = rpc::as_user(&alice, delete(&direct, 2));
        let deleted = chat.delete_message(request).await?.into_inner();
        assert_eq!(deleted.revision, 2);
    }
    let inbox = cast.inbox(&bob, 5).await?;
    assert_eq!(unread(&cast, &bob).await?, 2);
    for message in [
        inbox[1].message.clone().context("no message")?,
        cast.history(&bob, &direct).await?.swap_remove(1),
    ] {
        let reason = Some(v1::deletion::Reason::Sender);
        assert_eq!((message.seq, deleted_as(&message)), (2, reason));
        let deletion = message.deletion().context("the message is not deleted")?;
        assert_eq!(deletion.actor_id, alice);
        assert!(deletion.deleted_at_ms > 0);
    }
    let request = v1::ListEditsRequest {
        conversation_id: direct.clone(),
        seq: 2,
    };
    let edits = chat.list_edits(rpc::as_user(&bob, request)).await?;
    assert_eq!(edits.into_inner().edits, []);
    let outcome = chat.delete_message(rpc::as_user(&bob, delete(&direct, 1)));
    rpc::assert_rejected(outcome.await, Code::PermissionDenied, "INSUFFICIENT_ROLE");
    let outcome = chat.edit_message(rpc::as_user(&alice, edit(&direct, 2, "x")));
    rpc::assert_rejected(outcome.await, Code::FailedPrecondition, "MESSAGE_DELETED");
    Ok(())
}

#[tokio::test]
async fn group_permissions_are_enforced() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    let group = cast.group("choir", &alice, &[&bob, &carol]).await?;
    let mut chat = cast.chat(2)?;
    let update = v1::UpdateConversationRequest {
        conversation_id: group.clone(),
        update: Some(v1::ConversationUpdate {
            name: Some("Choir".to_owned()),
            announcement: Some("Rehearsal at 8".to_owned()),
            attributes: [("room".to_owned(), "2".to_owned())].into(),
            send_permission: GroupPermission::Admins.into(),
            ..Default::default()
        }),
    };
    let outcome = chat.update_conversation(rpc::as_user(&bob, update.clone()));
    rpc::assert_rejected(outcome.await, Code::PermissionDenied, "INSUFFICIENT_ROLE");
    let request = rpc::as_user(&alice, update.clone());
    let changed = chat.update_conversation(request).await?.into_inner();
    let changed = changed.conversation.context("no conversation")?;
    assert_eq!((changed.name.as_str(), changed.last_seq), ("Choir", 2));
    assert_eq!(changed.send_permission(), GroupPermission::Admins);
    let request = v1::GetConversationRequest {
        conversation_id: group.clone(),
        preview: false,
    };
    let mut elsewhere = cast.chat(3)?;
    let seen = elsewhere.get_conversation(rpc::as_user(&carol, request));
    assert_eq!(seen.await?.into_inner().conversation, Some(changed));
    let system_message = &cast.history(&carol, &group).await?[1];
    let expected = v1::ConversationUpdated {
        actor_id: alice.clone(),
        update: update.update,
    };
    assert_eq!(
        change(system_message),
        Some(&Change::Updated(Box::new(expected)))
    );

    let send = |id: &str| rpc::send_request(&group, id, rpc::text("la"));
    let outcome = chat.send_message(rpc::as_user(&bob, send("m1"))).await;
    rpc::assert_rejected(outcome, Code::PermissionDenied, "INSUFFICIENT_ROLE");
    let update = |member: &str, change| v1::UpdateMemberRequest {
        conversation_id: group.clone(),
        member_id: member.to_owned(),
        change,
    };
    let role = |role: MemberRole| Some(MemberChange::Role(role.into()));
    let mute = |seconds| Some(MemberChange::MuteSeconds(seconds));
    chat.update_member(rpc::as_user(&alice, update(&bob, role(MemberRole::Admin))))
        .await?;
    chat.send_message(rpc::as_user(&bob, send("m1"))).await?;
    for (change, reason) in [
        (role(MemberRole::Unspecified), "INVALID_ROLE"),
        (None, "INVALID_REQUEST"),
    ] {
        let outcome = chat.update_member(rpc::as_user(&alice, update(&bob, change)));
        rpc::assert_rejected(outcome.await, Code::InvalidArgument, reason);
    }

    let outcome = chat.update_member(rpc::as_user(&bob, update(&alice, mute(60))));
    rpc::assert_rejected(outcome.await, Code::PermissionDenied, "INSUFFICIENT_ROLE");
    chat.update_member(rpc::as_user(&alice, update(&bob, mute(60))))
        .await?;
    let outcome = chat.send_message(rpc::as_user(&bob, send("m2"))).await;
    rpc::assert_rejected(outcome, Code::PermissionDenied, "MUTED");
    chat.update_member(rpc::as_user(&alice, update(&bob, mute(0))))
        .await?;
    chat.send_message(rpc::as_user(&bob, send("m2"))).await?;

    let delete = || v1::DeleteConversationRequest {
        conversation_id: group.clone(),
    };
    let outcome = chat.delete_conversation(rpc::as_user(&bob, delete()));
    rpc::assert_rejected(outcome.await, Code::PermissionDenied, "INSUFFICIENT_ROLE");
    let ended = chat.delete_conversation(rpc::as_user(&alice, delete()));
    let last_seq = ended.await?.into_inner().last_seq;
    let inbox = cast.inbox(&carol, last_seq).await?;
    let last = inbox.last().and_then(|entry| entry.message.as_ref());
    let expected = v1::ConversationDeleted {
        actor_id: alice.clone(),
    };
    assert_eq!(last.and_then(change), Some(&Change::Deleted(expected)));
    let outcome = chat.send_message(rpc::as_user(&alice, send("m3"))).await;
    rpc::assert_rejected(outcome, Code::NotFound, "CONVERSATION_NOT_FOUND");
    Ok(())
}
