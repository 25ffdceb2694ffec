//! Contacts and blocks: which changes each user sees, and what happens to messages.

use anyhow::{Context as _, Result};
use carillon_proto::v1::{self, BlockMode, ContactFilter, ContactState, system_message::Change};
use carillon_tests::rpc;
use tonic::Code;

use crate::fixtures::{Cast, body, change, deleted_as, exactly, seqs};

async fn add(cast: &Cast, user: &str, other: &str) -> Result<v1::AddContactResponse> {
    let request = v1::AddContactRequest {
        user_id: other.to_owned(),
        message: "hi".to_owned(),
    };
    let answer = cast.chat(1)?.add_contact(rpc::as_user(user, request)).await;
    Ok(answer?.into_inner())
}

pub async fn block(cast: &Cast, user: &str, other: &str, block: BlockMode) -> Result<v1::Contact> {
    let request = v1::BlockUserRequest {
        user_id: other.to_owned(),
        block_mode: block.into(),
    };
    let mut chat = cast.chat(2)?;
    let answer = chat.block_user(rpc::as_user(user, request)).await?;
    answer.into_inner().contact.context("no contact")
}

async fn list(cast: &Cast, user: &str, filter: ContactFilter) -> Result<Vec<v1::Contact>> {
    let (mut contacts, mut page_token) = (Vec::new(), String::new());
    loop {
        let request = v1::ListContactsRequest {
            filter: filter.into(),
            page_size: 1,
            page_token,
        };
        let mut chat = cast.chat(3)?;
        let page = chat.list_contacts(rpc::as_user(user, request)).await?;
        let page = page.into_inner();
        contacts.extend(page.contacts);
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Ok(contacts);
        }
    }
}

#[tokio::test]
async fn contact_request_and_acceptance_reach_both_users() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let (mut phone, _) = cast.open(3, &bob, "phone").await?;
    let asked = add(&cast, &alice, &bob).await?;
    assert_eq!(asked.system_message_seq, 1);
    let contact = asked.contact.context("no contact")?;
    assert_eq!(contact.state(), ContactState::RequestSent);
    let again = add(&cast, &alice, &bob).await?;
    assert_eq!(again.system_message_seq, 0, "the request was repeated");

    let told = phone.delivery().await?;
    assert_eq!(told.unread, 0);
    let message = told.message.context("no message")?;
    let Some(Change::ContactRequested(request)) = change(&message) else {
        panic!("{message:?} is no contact request");
    };
    assert_eq!((&*request.actor_id, &*request.message), (&*alice, "hi"));
    let requests = list(&cast, &bob, ContactFilter::RequestsReceived).await?;
    assert_eq!(requests.len(), 1);
    assert_eq!(requests[0].user_id, alice);

    let accepted = add(&cast, &bob, &alice).await?;
    assert_eq!(accepted.system_message_seq, 2);
    cast.inbox(&alice, 2).await?;
    for (user, other) in [(&alice, &bob), (&bob, &alice)] {
        let contacts = list(&cast, user, ContactFilter::Unspecified).await?;
        assert_eq!(contacts.len(), 1);
        assert_eq!(&contacts[0].user_id, other);
    }
    // The users can chat, and the message comes after the two system messages.
    cast.say(&alice, &direct, "m1", "hello").await?;
    let inbox = cast.inbox(&bob, 3).await?;
    let last = inbox.last().and_then(|entry| entry.message.as_ref());
    assert_eq!(last.map(body), Some("hello"));
    Ok(())
}

#[tokio::test]
async fn contact_nickname_and_tags_sync_to_all_devices() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, _) = cast.pair();
    let note = v1::UpdateContactRequest {
        user_id: bob.clone(),
        nickname: Some("Bobby".to_owned()),
        tags: Some(v1::Tags {
            tags: vec!["work".to_owned()],
        }),
    };
    let mut chat = cast.chat(1)?;
    let outcome = chat.update_contact(rpc::as_user(&alice, note.clone()));
    rpc::assert_rejected(outcome.await, Code::NotFound, "USER_NOT_A_CONTACT");

    block(&cast, &alice, &bob, BlockMode::Reject).await?;
    let (mut laptop, _) = cast.open(3, &alice, "laptop").await?;
    let noted = chat
        .update_contact(rpc::as_user(&alice, note.clone()))
        .await?;
    let noted = noted.into_inner().contact.context("no contact")?;
    assert_eq!(
        (&*noted.nickname, noted.block_mode()),
        ("Bobby", BlockMode::Reject)
    );
    let told = laptop.delivery().await?;
    assert_eq!(told.contact.as_deref(), Some(&noted));
    // A device that was offline gets the current contact, once for each change.
    let inbox = cast.entries(&alice, 2).await?;
    let mut told = inbox.iter().map(|entry| entry.contact.as_deref());
    assert!(told.all(|contact| contact == Some(&noted)));

    let tags = v1::Tags {
        tags: vec!["t".to_owned(); 21],
    };
    let too_many = v1::UpdateContactRequest {
        tags: Some(tags),
        ..note
    };
    let outcome = chat.update_contact(rpc::as_user(&alice, too_many));
    rpc::assert_rejected(outcome.await, Code::InvalidArgument, "TOO_LARGE");
    let oneself = v1::AddContactRequest {
        user_id: alice.clone(),
        message: String::new(),
    };
    let outcome = chat.add_contact(rpc::as_user(&alice, oneself));
    rpc::assert_rejected(outcome.await, Code::InvalidArgument, "INVALID_ID");
    Ok(())
}

#[tokio::test]
async fn blocked_sender_gets_error_and_shadow_blocked_sender_does_not() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    cast.say(&alice, &direct, "m1", "one").await?;
    let send = |id: &str| rpc::send_request(&direct, id, rpc::text("psst"));
    let mut chat = cast.chat(2)?;
    block(&cast, &bob, &alice, BlockMode::Reject).await?;
    let outcome = chat.send_message(rpc::as_user(&alice, send("m2"))).await;
    rpc::assert_rejected(outcome, Code::PermissionDenied, "BLOCKED_BY_RECIPIENT");
    let outcome = chat.send_message(rpc::as_user(&bob, send("m2"))).await;
    rpc::assert_rejected(outcome, Code::FailedPrecondition, "RECIPIENT_BLOCKED");

    block(&cast, &bob, &alice, BlockMode::Shadow).await?;
    cast.say(&alice, &direct, "m2", "unheard").await?;
    let request = v1::UnblockUserRequest {
        user_id: alice.clone(),
    };
    chat.unblock_user(rpc::as_user(&bob, request)).await?;
    cast.say(&alice, &direct, "m3", "three").await?;
    let heard = cast.inbox(&bob, 2).await?;
    let heard: Vec<_> = heard
        .iter()
        .filter_map(|entry| entry.message.as_ref())
        .collect();
    assert_eq!(
        heard.iter().map(|message| message.seq).collect::<Vec<_>>(),
        [1, 3]
    );

    // The message keeps its `seq`, but only its sender can read it.
    for (user, said) in [(&alice, "unheard"), (&bob, "")] {
        let page = cast.page(user, exactly(&direct, &[2])).await?;
        assert_eq!(page.messages.len(), 1);
        let message = &page.messages[0];
        let is_hidden = deleted_as(message) == Some(v1::deletion::Reason::Hidden);
        assert_eq!((body(message), is_hidden), (said, said.is_empty()));
    }
    assert_eq!(seqs(&cast.history(&bob, &direct).await?), [1, 3]);
    Ok(())
}
