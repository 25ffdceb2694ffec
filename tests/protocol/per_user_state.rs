//! Per-user conversation state, hidden messages and receipts. All devices of a user get the same
//! state, online or later.

use anyhow::{Context as _, Result};
use carillon_proto::v1::{self, list_conversations_request::Which};
use carillon_tests::rpc;
use tonic::Code;

use crate::fixtures::{Cast, body, deleted_as};

async fn list(
    cast: &Cast,
    user: &str,
    which: Option<Which>,
) -> Result<v1::ListConversationsResponse> {
    let request = v1::ListConversationsRequest {
        which,
        ..Default::default()
    };
    let mut chat = cast.chat(2)?;
    let answer = chat.list_conversations(rpc::as_user(user, request)).await?;
    Ok(answer.into_inner())
}

async fn keep(
    cast: &Cast,
    user: &str,
    request: v1::UpdateConversationStateRequest,
) -> Result<v1::ConversationState> {
    let mut chat = cast.chat(1)?;
    let answer = chat.update_conversation_state(rpc::as_user(user, request));
    let state = answer.await?.into_inner().state;
    state.context("no state")
}

async fn mention(cast: &Cast, from: &str, to: &str, id: &str, named: &[&str]) -> Result<()> {
    let content = v1::Content {
        mentioned_user_ids: named.iter().map(|user| (*user).to_owned()).collect(),
        mentions_all: named.is_empty(),
        ..rpc::text("look")
    };
    let request = rpc::send_request(to, id, content);
    cast.chat(3)?
        .send_message(rpc::as_user(from, request))
        .await?;
    Ok(())
}

#[tokio::test]
async fn conversation_state_syncs_to_all_devices() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    cast.say_many(&bob, &direct, 3).await?;
    cast.inbox(&alice, 3).await?;
    let (mut laptop, _) = cast.open(3, &alice, "laptop").await?;

    let request = rpc::mark_read_request(&direct, 2);
    let mut chat = cast.chat(1)?;
    chat.mark_read(rpc::as_user(&alice, request.clone()))
        .await?;
    let entry = laptop.delivery().await?;
    assert_eq!((entry.inbox_seq, entry.unread), (4, 1));
    let state = entry.state.context("no state")?;
    assert_eq!((state.read_seq, state.unread), (2, 1));
    // A repeated request creates no second entry.
    chat.mark_read(rpc::as_user(&alice, request)).await?;

    let muted = v1::NotificationSetting {
        level: v1::NotificationLevel::Mentions.into(),
        until_ms: 4_000_000_000_000,
    };
    let update = v1::UpdateConversationStateRequest {
        conversation_id: direct.clone(),
        pinned: Some(true),
        notifications: Some(muted),
        draft: Some(v1::Draft {
            text: "dear bob".to_owned(),
            reply_to_seq: 2,
            updated_at_ms: 0,
        }),
        ..Default::default()
    };
    let kept = keep(&cast, &alice, update.clone()).await?;
    assert!(kept.pinned && !kept.archived);
    assert_eq!(kept.notifications, Some(muted));
    let draft = kept.draft.clone().context("no draft")?;
    assert_eq!((draft.text.as_str(), draft.reply_to_seq), ("dear bob", 2));
    let told = laptop.delivery().await?.state;
    assert_eq!(told.as_deref(), Some(&kept));

    // A device that was offline gets the current state, once for each change.
    let inbox = cast.entries(&alice, 5).await?;
    assert_eq!(inbox.len(), 5);
    let mut told = inbox[3..].iter().map(|entry| entry.state.as_deref());
    assert!(told.all(|state| state == Some(&kept)));
    let row = &list(&cast, &alice, None).await?.conversations[0];
    assert_eq!(row.state.as_ref(), Some(&kept));

    let too_long = v1::UpdateConversationStateRequest {
        draft: Some(v1::Draft {
            text: "x".repeat(4_097),
            ..Default::default()
        }),
        ..update
    };
    let outcome = chat.update_conversation_state(rpc::as_user(&alice, too_long));
    rpc::assert_rejected(outcome.await, Code::InvalidArgument, "TOO_LARGE");
    let unknown = v1::UpdateConversationStateRequest {
        conversation_id: cast.id("unknown"),
        ..Default::default()
    };
    let outcome = chat.update_conversation_state(rpc::as_user(&alice, unknown));
    rpc::assert_rejected(outcome.await, Code::NotFound, "CONVERSATION_NOT_FOUND");
    Ok(())
}

#[tokio::test]
async fn conversation_list_returns_only_changed_rows() -> Result<()> {
    let cast = Cast::new().await?;
    let alice = cast.id("alice");
    let mut ids = Vec::new();
    for name in ["bob", "carol", "dave"] {
        let friend = cast.id(name);
        let direct = rpc::direct_id(&alice, &friend);
        cast.say(&friend, &direct, "m", "hi").await?;
        cast.inbox(&alice, ids.len() as u64 + 1).await?;
        ids.push(direct);
    }
    let ids_of = |page: &v1::ListConversationsResponse| -> Vec<String> {
        let rows = page.conversations.iter();
        rows.map(|row| row.conversation_id.clone()).collect()
    };
    let whole = list(&cast, &alice, None).await?;
    assert_eq!(
        (whole.inbox_head, whole.badge, whole.unread_total),
        (3, 3, 3)
    );
    let after = |token: &str| Some(Which::ChangedAfter(token.to_owned()));
    let same = list(&cast, &alice, after(&whole.change_token)).await?;
    assert_eq!(same.conversations, []);
    assert_eq!((same.badge, same.unread_total), (3, 3));

    let request = |id: &str| v1::UpdateConversationStateRequest {
        conversation_id: id.to_owned(),
        ..Default::default()
    };
    let pinned = v1::UpdateConversationStateRequest {
        pinned: Some(true),
        ..request(&ids[0])
    };
    keep(&cast, &alice, pinned).await?;
    let archived = v1::UpdateConversationStateRequest {
        archived: Some(true),
        ..request(&ids[2])
    };
    keep(&cast, &alice, archived).await?;
    let now = list(&cast, &alice, None).await?;
    assert_eq!(ids_of(&now), [ids[0].clone(), ids[1].clone()]);
    assert_eq!((now.badge, now.unread_total), (2, 3));
    let filter = |filter: v1::ConversationFilter| Some(Which::Filter(filter.into()));
    let hidden = list(&cast, &alice, filter(v1::ConversationFilter::Archived)).await?;
    assert_eq!(ids_of(&hidden), [ids[2].clone()]);
    let changed = list(&cast, &alice, after(&whole.change_token)).await?;
    assert_eq!(ids_of(&changed), [ids[0].clone(), ids[2].clone()]);

    // A new message unarchives the conversation.
    cast.say(&cast.id("dave"), &ids[2], "m2", "there?").await?;
    cast.entries(&alice, now.inbox_head + 1).await?;
    let back = list(&cast, &alice, None).await?;
    assert_eq!(
        ids_of(&back),
        [ids[0].clone(), ids[2].clone(), ids[1].clone()]
    );

    let mut chat = cast.chat(3)?;
    // Another user's token is beyond the end of an empty inbox.
    for (token, code, reason) in [
        (&*back.change_token, Code::OutOfRange, "CURSOR_BEYOND_HEAD"),
        ("nonsense", Code::InvalidArgument, "INVALID_PAGE_TOKEN"),
    ] {
        let request = v1::ListConversationsRequest {
            which: after(token),
            ..Default::default()
        };
        let request = rpc::as_user(&cast.id("erin"), request);
        rpc::assert_rejected(chat.list_conversations(request).await, code, reason);
    }
    Ok(())
}

#[tokio::test]
async fn mentions_are_counted_and_located() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    let group = cast.group("team", &alice, &[&bob, &carol]).await?;
    let (mut phone, _) = cast.open(2, &bob, "phone").await?;
    cast.say(&alice, &group, "m0", "hello").await?;
    mention(&cast, &alice, &group, "m1", &[&bob]).await?;
    mention(&cast, &alice, &group, "m2", &[&carol]).await?;
    mention(&cast, &alice, &group, "m3", &[]).await?;
    let mut pushed = Vec::new();
    while pushed.len() < 4 {
        let entry = phone.delivery().await?;
        if entry
            .message
            .as_ref()
            .is_some_and(|message| message.seq > 1)
        {
            pushed.push((entry.unread, entry.mentions));
        }
    }
    assert_eq!(pushed, [(1, 0), (2, 1), (3, 1), (4, 2)]);
    let state = |page: v1::ListConversationsResponse| {
        let row = page.conversations.into_iter().next();
        row.and_then(|row| row.state).context("no state")
    };
    let bobs = state(list(&cast, &bob, None).await?)?;
    assert_eq!(
        (bobs.unread, bobs.mentions, bobs.next_mention_seq),
        (4, 2, 3)
    );

    // A deleted message no longer mentions its users.
    let delete = v1::DeleteMessageRequest {
        conversation_id: group.clone(),
        seq: 3,
    };
    cast.chat(1)?
        .delete_message(rpc::as_user(&alice, delete))
        .await?;
    assert_eq!(phone.delivery().await?.mentions, 1);
    let bobs = state(list(&cast, &bob, None).await?)?;
    assert_eq!(
        (bobs.unread, bobs.mentions, bobs.next_mention_seq),
        (3, 1, 5)
    );
    Ok(())
}

#[tokio::test]
async fn hidden_messages_are_hidden_for_one_user_only() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    cast.say_many(&bob, &direct, 4).await?;
    cast.inbox(&alice, 4).await?;
    let (mut phone, _) = cast.open(2, &alice, "phone").await?;
    let hide = |seqs: &[u64]| v1::HideMessagesRequest {
        conversation_id: direct.clone(),
        seqs: seqs.to_vec(),
        through_seq: 0,
    };
    let mut chat = cast.chat(1)?;
    let hidden = chat.hide_messages(rpc::as_user(&alice, hide(&[2, 4])));
    let state = hidden.await?.into_inner().state.context("no state")?;
    assert_eq!((state.hidden_through_seq, state.unread), (0, 2));
    for (seq, inbox_seq) in [(2, 5), (4, 6)] {
        let entry = phone.delivery().await?;
        assert_eq!((entry.inbox_seq, entry.unread), (inbox_seq, 2));
        let message = entry.message.context("no message")?;
        let reason = Some(v1::deletion::Reason::Hidden);
        assert_eq!((message.seq, deleted_as(&message)), (seq, reason));
    }
    let words = async |user: &str| -> Result<Vec<(u64, String)>> {
        let history = cast.history(user, &direct).await?.into_iter();
        let words = history.map(|message| (message.seq, body(&message).to_owned()));
        Ok(words.collect())
    };
    let said = |list: &[(u64, &str)]| -> Vec<(u64, String)> {
        let list = list.iter();
        list.map(|(seq, text)| (*seq, (*text).to_owned())).collect()
    };
    assert_eq!(words(&alice).await?, said(&[(1, "0"), (3, "2")]));
    assert_eq!(
        words(&bob).await?,
        said(&[(1, "0"), (2, "1"), (3, "2"), (4, "3")])
    );
    // Entries that were delivered before have no content, either.
    let inbox = cast.entries(&alice, 6).await?;
    assert_eq!(inbox[1].message.as_ref().map(body), Some(""));

    let through = |through_seq| v1::HideMessagesRequest {
        through_seq,
        ..hide(&[])
    };
    let hidden = chat.hide_messages(rpc::as_user(&alice, through(2)));
    let state = hidden.await?.into_inner().state.context("no state")?;
    assert_eq!(
        (state.hidden_through_seq, state.unread, state.hidden),
        (2, 1, false)
    );
    assert_eq!(words(&alice).await?, said(&[(3, "2")]));
    let request = v1::HideConversationRequest {
        conversation_id: direct.clone(),
    };
    let hidden = chat.hide_conversation(rpc::as_user(&alice, request));
    let state = hidden.await?.into_inner().state.context("no state")?;
    assert_eq!(
        (state.hidden_through_seq, state.unread, state.hidden),
        (4, 0, true)
    );
    assert_eq!(words(&alice).await?, []);
    assert_eq!(list(&cast, &alice, None).await?.conversations.len(), 0);
    cast.say(&bob, &direct, "m", "are you there?").await?;
    cast.entries(&alice, 9).await?;
    assert_eq!(list(&cast, &alice, None).await?.conversations.len(), 1);
    assert_eq!(words(&alice).await?, said(&[(5, "are you there?")]));
    let hidden = chat.hide_messages(rpc::as_user(&alice, through(99)));
    let state = hidden.await?.into_inner().state.context("no state")?;
    assert_eq!((state.hidden_through_seq, state.hidden), (5, false));

    for (seqs, code, reason) in [
        (&[][..], Code::InvalidArgument, "SEQS_REQUIRED"),
        (&[9], Code::NotFound, "MESSAGE_NOT_FOUND"),
    ] {
        let outcome = chat.hide_messages(rpc::as_user(&alice, hide(seqs))).await;
        rpc::assert_rejected(outcome, code, reason);
    }
    let both = v1::HideMessagesRequest {
        through_seq: 1,
        ..hide(&[1])
    };
    let outcome = chat.hide_messages(rpc::as_user(&alice, both)).await;
    rpc::assert_rejected(outcome, Code::InvalidArgument, "INVALID_REQUEST");
    Ok(())
}

#[tokio::test]
async fn receipts_show_read_positions_of_members() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    let group = cast.group("team", &alice, &[&bob, &carol]).await?;
    cast.say_many(&alice, &group, 2).await?;
    for (user, read_seq) in [(&bob, 3), (&carol, 2)] {
        cast.inbox(user, 3).await?;
        let request = rpc::mark_read_request(&group, read_seq);
        cast.chat(1)?.mark_read(rpc::as_user(user, request)).await?;
    }
    let request = v1::ListReceiptsRequest {
        conversation_id: group.clone(),
        ..Default::default()
    };
    let mut chat = cast.chat(3)?;
    let answer = chat.list_receipts(rpc::as_user(&alice, request.clone()));
    let answer = answer.await?.into_inner();
    let receipt = |user: &str, read_seq| v1::Receipt {
        user_id: user.to_owned(),
        read_seq,
        delivered_seq: 0,
    };
    assert_eq!(answer.receipts, [receipt(&bob, 3), receipt(&carol, 2)]);
    assert_eq!((answer.read_count, answer.member_count), (1, 2));
    let request = v1::ListReceiptsRequest {
        seq: 2,
        page_size: 1,
        ..request
    };
    let first = chat.list_receipts(rpc::as_user(&alice, request.clone()));
    let first = first.await?.into_inner();
    assert_eq!(first.receipts, [receipt(&bob, 3)]);
    assert_eq!((first.read_count, first.member_count), (2, 2));
    let request = v1::ListReceiptsRequest {
        page_token: first.next_page_token,
        ..request
    };
    let last = chat.list_receipts(rpc::as_user(&alice, request));
    assert_eq!(last.await?.into_inner().receipts, [receipt(&carol, 2)]);
    Ok(())
}
