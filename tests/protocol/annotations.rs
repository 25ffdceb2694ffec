//! Reactions and pins: they change a message's revision, and no timeline or inbox.

use anyhow::Result;
use carillon_proto::v1;
use carillon_tests::rpc;
use tonic::Code;

use crate::fixtures::{Cast, body, newest, reactions, seqs};

#[tokio::test]
async fn reactions_are_counted_and_do_not_change_conversation_list() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    let group = cast.group("team", &alice, &[&bob, &carol]).await?;
    cast.say(&alice, &group, "m1", "we won").await?;
    for (user, reaction, revision) in [
        (&bob, "🎉", 1),
        (&bob, "🎉", 1),
        (&carol, "🎉", 2),
        (&carol, "acme.wave", 3),
    ] {
        let done = cast.react(user, &group, 2, reaction).await?;
        assert_eq!(done, revision, "{user} {reaction}");
    }
    for _ in 0..2 {
        assert_eq!(cast.unreact(&carol, &group, 2, "acme.wave").await?, 4);
    }
    for (user, own) in [(&bob, true), (&alice, false)] {
        let history = cast.history(user, &group).await?;
        assert_eq!(reactions(&history[1]), [("🎉", 2, Some(own))]);
    }

    let mut chat = cast.chat(2)?;
    let request = v1::ListReactionsRequest {
        conversation_id: group.clone(),
        seq: 2,
        reaction: "🎉".to_owned(),
        page_size: 1,
        page_token: String::new(),
    };
    let first = chat.list_reactions(rpc::as_user(&alice, request.clone()));
    let first = first.await?.into_inner();
    assert_eq!(first.users[0].user_id, bob);
    let request = v1::ListReactionsRequest {
        page_token: first.next_page_token,
        ..request
    };
    let last = chat.list_reactions(rpc::as_user(&alice, request));
    let last = last.await?.into_inner();
    assert_eq!(last.users[0].user_id, carol);
    assert!(last.next_page_token.is_empty());

    cast.inbox(&alice, 2).await?;
    let row = cast.row(&alice, &group).await?;
    assert_eq!(row.last_message.as_ref().map(body), Some("we won"));
    let outcome = cast.react(&bob, &group, 2, "");
    rpc::assert_rejected(outcome.await, Code::InvalidArgument, "INVALID_REACTION");
    Ok(())
}

#[tokio::test]
async fn emoji_with_and_without_selector_is_one_reaction() -> Result<()> {
    const HEART: &str = "\u{2764}";
    const QUALIFIED_HEART: &str = "\u{2764}\u{FE0F}";
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    cast.say(&alice, &direct, "m1", "we won").await?;
    cast.react(&alice, &direct, 1, HEART).await?;
    cast.react(&bob, &direct, 1, QUALIFIED_HEART).await?;
    cast.unreact(&alice, &direct, 1, QUALIFIED_HEART).await?;
    let history = cast.history(&alice, &direct).await?;
    assert_eq!(reactions(&history[0]), [(QUALIFIED_HEART, 1, Some(false))]);
    let mut chat = cast.chat(1)?;
    let request = v1::ListReactionsRequest {
        conversation_id: direct,
        seq: 1,
        reaction: HEART.to_owned(),
        ..v1::ListReactionsRequest::default()
    };
    let listed = chat.list_reactions(rpc::as_user(&alice, request)).await?;
    let users = listed.into_inner().users;
    assert_eq!(users.len(), 1);
    assert_eq!(users[0].user_id, bob);
    Ok(())
}

#[tokio::test]
async fn pinned_messages_are_shared_by_all_members() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob] = ["alice", "bob"].map(|name| cast.id(name));
    let group = cast.group("team", &alice, &[&bob]).await?;
    cast.say_many(&bob, &group, 3).await?;
    let pin = |seq| v1::PinMessageRequest {
        conversation_id: group.clone(),
        seq,
    };
    let unpin = || v1::UnpinMessageRequest {
        conversation_id: group.clone(),
        seq: 3,
    };
    let mut chat = cast.chat(1)?;
    let outcome = chat.pin_message(rpc::as_user(&bob, pin(2))).await;
    rpc::assert_rejected(outcome, Code::PermissionDenied, "INSUFFICIENT_ROLE");
    for seq in [2, 4, 3] {
        chat.pin_message(rpc::as_user(&alice, pin(seq))).await?;
    }
    let outcome = chat.unpin_message(rpc::as_user(&bob, unpin())).await;
    rpc::assert_rejected(outcome, Code::PermissionDenied, "INSUFFICIENT_ROLE");
    chat.unpin_message(rpc::as_user(&alice, unpin())).await?;
    let delete = v1::DeleteMessageRequest {
        conversation_id: group.clone(),
        seq: 2,
    };
    let pins = async |page_size, page_token: &str| -> Result<(Vec<u64>, String)> {
        let request = v1::ListPinsRequest {
            conversation_id: group.clone(),
            page_size,
            page_token: page_token.to_owned(),
        };
        let page = cast.chat(2)?.list_pins(rpc::as_user(&bob, request)).await?;
        let page = page.into_inner();
        let pins = page.pins.into_iter();
        let seqs = pins.filter_map(|pin| Some(pin.message?.seq));
        Ok((seqs.collect(), page.next_page_token))
    };
    assert_eq!(pins(0, "").await?, (vec![4, 2], String::new()));
    let (first, page_token) = pins(1, "").await?;
    assert_eq!(first, [4]);
    assert_eq!(pins(1, &page_token).await?, (vec![2], String::new()));
    chat.delete_message(rpc::as_user(&bob, delete)).await?;
    let (left, _) = pins(0, "").await?;
    assert_eq!(left, [4], "a deleted message is still pinned");
    Ok(())
}

#[tokio::test]
async fn reactions_and_pins_write_no_timeline_or_inbox_entry() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob] = ["alice", "bob"].map(|name| cast.id(name));
    let group = cast.group("team", &alice, &[&bob]).await?;
    cast.say(&alice, &group, "m1", "we won").await?;
    assert_eq!(cast.react(&bob, &group, 2, "🎉").await?, 1);
    assert_eq!(cast.react(&alice, &group, 2, "👍").await?, 2);
    assert_eq!(cast.unreact(&alice, &group, 2, "👍").await?, 3);
    for _ in 0..2 {
        assert_eq!(cast.pin(&alice, &group, 2).await?, 4);
    }
    let page = cast.page(&bob, newest(&group)).await?;
    assert_eq!((page.last_seq, page.revision), (2, 4));
    let annotations = page.messages[0].annotations.as_ref();
    assert!(annotations.is_some_and(|all| all.pinned && all.revision == 4));

    // An inbox has the entries of a conversation in order, so this one shows that none is missing.
    assert_eq!(cast.say(&alice, &group, "m2", "again").await?.seq, 3);
    for user in [&alice, &bob] {
        let inbox = cast.inbox(user, 3).await?;
        assert_eq!(inbox.len(), 3);
        let messages = inbox.iter().filter_map(|entry| entry.message.as_ref());
        assert_eq!(seqs(messages), [1, 2, 3]);
    }
    Ok(())
}

#[tokio::test]
async fn deleted_message_loses_reactions_and_rejects_new_ones() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    cast.say(&alice, &direct, "m1", "we won").await?;
    cast.react(&bob, &direct, 1, "🎉").await?;
    cast.delete(&alice, &direct, 1).await?;
    assert_eq!(reactions(&cast.history(&bob, &direct).await?[0]), []);
    let outcome = cast.react(&bob, &direct, 1, "👍").await;
    rpc::assert_rejected(outcome, Code::FailedPrecondition, "MESSAGE_DELETED");
    for seq in [0, 2, 3] {
        let outcome = cast.react(&bob, &direct, seq, "👍").await;
        rpc::assert_rejected(outcome, Code::NotFound, "MESSAGE_NOT_FOUND");
    }
    Ok(())
}

#[tokio::test]
async fn owner_deletes_the_reaction_of_a_member() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    let group = cast.group("team", &alice, &[&bob, &carol]).await?;
    cast.say(&alice, &group, "m1", "news").await?;
    cast.react(&bob, &group, 2, "spam").await?;
    let request = v1::DeleteReactionRequest {
        conversation_id: group.clone(),
        seq: 2,
        reaction: "spam".to_owned(),
        user_id: bob.clone(),
    };
    let mut chat = cast.chat(2)?;
    let outcome = chat.delete_reaction(rpc::as_user(&carol, request.clone()));
    rpc::assert_rejected(outcome.await, Code::PermissionDenied, "INSUFFICIENT_ROLE");
    chat.delete_reaction(rpc::as_user(&alice, request)).await?;
    assert!(reactions(&cast.history(&bob, &group).await?[1]).is_empty());
    Ok(())
}
