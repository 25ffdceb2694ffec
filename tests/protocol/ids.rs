//! Ids of identity providers, conversation ids of the form `@bob`, and notes to oneself.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use carillon_proto::v1;
use carillon_tests::rpc;
use tonic::Code;

use crate::fixtures::{Cast, body, state};

fn bodies(messages: &[v1::Message]) -> Vec<&str> {
    messages.iter().map(body).collect()
}

#[tokio::test]
async fn ids_of_identity_providers_work() -> Result<()> {
    let cast = Cast::new().await?;
    let auth0 = cast.id("auth0|5f7c8ec7c33c6c004bbafe82");
    let keycloak = cast.id("f:1f3c5e7a-0d2b-4b57-8c8e-2b1f4f0e9a11:ann");
    let entra = cast.id("ann_acme.com#EXT#@example.onmicrosoft.com");
    let users = [&auth0, &keycloak, &entra];
    let group = cast.group("team", &auth0, &[&keycloak, &entra]).await?;
    cast.say(&entra, &group, "m1", "hello all").await?;
    for (one, other) in [(&auth0, &keycloak), (&keycloak, &entra), (&entra, &auth0)] {
        let direct = rpc::direct_id(one, other);
        cast.say(one, &direct, "m1", "hello").await?;
        let history = cast.history(other, &direct).await?;
        assert_eq!(bodies(&history), ["hello"]);
        assert_eq!(history[0].sender_id, *one);
    }
    for user in users {
        let inbox = cast.inbox(user, 4).await?;
        let messages = inbox.iter().filter_map(|entry| entry.message.as_ref());
        let conversations: BTreeSet<&str> = messages
            .map(|message| message.conversation_id.as_str())
            .collect();
        assert_eq!(conversations.len(), 3, "{conversations:?}");
    }
    let mut chat = cast.chat(2)?;
    let (mut members, mut page_token) = (BTreeSet::new(), String::new());
    loop {
        let request = v1::ListMembersRequest {
            conversation_id: group.clone(),
            page_size: 1,
            page_token,
            query: String::new(),
        };
        let page = chat.list_members(rpc::as_user(&auth0, request)).await?;
        let page = page.into_inner();
        members.extend(page.members.into_iter().map(|member| member.user_id));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    let expected: BTreeSet<String> = users.into_iter().cloned().collect();
    assert_eq!(members, expected);
    Ok(())
}

#[tokio::test]
async fn at_sign_names_direct_conversation_of_caller() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let [to_alice, to_bob] = [&alice, &bob].map(|user| format!("@{user}"));
    cast.say(&alice, &to_bob, "m1", "one").await?;
    let (mut phone, _) = cast.open(2, &bob, "phone").await?;
    assert_eq!(phone.say(&to_alice, "m2", "two").await?.seq, 2);
    let again = phone.say(&direct, "m2", "two").await?;
    assert!(again.duplicate, "both ids name the same conversation");
    for (user, id) in [(&alice, &to_bob), (&bob, &to_alice), (&bob, &direct)] {
        let history = cast.history(user, id).await?;
        assert_eq!(bodies(&history), ["one", "two"]);
        assert!(
            history
                .iter()
                .all(|message| message.conversation_id == direct)
        );
    }
    let invalid = rpc::send_request("@a b", "m3", rpc::text("three"));
    let outcome = cast
        .chat(1)?
        .send_message(rpc::as_user(&alice, invalid))
        .await;
    rpc::assert_rejected(outcome, Code::InvalidArgument, "INVALID_ID");
    Ok(())
}

#[tokio::test]
async fn notes_to_oneself_have_one_member_and_are_never_unread() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, _) = cast.pair();
    let notes = rpc::direct_id(&alice, &alice);
    let (mut phone, _) = cast.open(1, &alice, "phone").await?;
    cast.say(&alice, &format!("@{alice}"), "m1", "milk").await?;
    let entry = phone.delivery().await?;
    assert_eq!((entry.inbox_seq, entry.unread), (1, 0));
    cast.say(&alice, &notes, "m2", "bread").await?;
    assert_eq!(cast.inbox(&alice, 2).await?.len(), 2, "each message once");

    let mut chat = cast.chat(3)?;
    let request = v1::ListConversationsRequest::default();
    let list = chat.list_conversations(rpc::as_user(&alice, request));
    let list = list.await?.into_inner();
    let [row] = &list.conversations[..] else {
        anyhow::bail!("not one conversation: {list:?}");
    };
    assert_eq!((&row.conversation_id, state(row).unread), (&notes, 0));
    assert_eq!(row.last_message.as_ref().map(body), Some("bread"));

    let request = v1::GetConversationRequest {
        conversation_id: notes.clone(),
        preview: false,
    };
    let conversation = chat.get_conversation(rpc::as_user(&alice, request));
    let conversation = conversation.await?.into_inner().conversation;
    assert_eq!(conversation.context("no conversation")?.member_count, 1);

    let request = rpc::mark_read_request(&notes, 2);
    let read = chat.mark_read(rpc::as_user(&alice, request)).await?;
    assert_eq!(read.into_inner().unread, 0);
    let request = v1::ListReceiptsRequest {
        conversation_id: notes.clone(),
        ..Default::default()
    };
    let receipts = chat.list_receipts(rpc::as_user(&alice, request)).await?;
    assert_eq!(receipts.into_inner().member_count, 0, "no other members");

    let request = rpc::send_request(&notes, "m3", rpc::text("psst"));
    let outcome = chat.send_message(rpc::as_user(&bob, request)).await;
    rpc::assert_rejected(outcome, Code::NotFound, "CONVERSATION_NOT_FOUND");
    Ok(())
}
