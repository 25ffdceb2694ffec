//! What removed, muted and late members cannot see or do, and values that no user can store.

use anyhow::{Context as _, Result};
use carillon_proto::v1;
use carillon_proto::v1::ephemeral_event::Kind;
use carillon_tests::rpc;
use tonic::Code;

use crate::fixtures::{Cast, newest};
use crate::frames::{Watcher, emit};

#[tokio::test]
async fn removed_member_learns_nothing_that_happens_later() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob] = ["alice", "bob"].map(|name| cast.id(name));
    let group = cast.group("team", &alice, &[&bob]).await?;
    cast.post(&alice, &group, "m", rpc::text("hello")).await?;
    let before = cast.rows(&bob).await?;
    cast.remove(&alice, &group, &bob).await?;
    cast.delivered(&bob, &group, 3).await?;
    let renamed = v1::ConversationUpdate {
        name: Some("Secret".to_owned()),
        ..Default::default()
    };
    cast.update(&alice, &group, renamed).await?;
    cast.react(&alice, &group, 2, "secret").await?;
    cast.pin(&alice, &group, 2).await?;

    let message = cast.delivered(&bob, &group, 2).await?;
    assert_eq!(
        (message.content(), &message.annotations),
        (Some(&rpc::text("hello")), &None)
    );
    let rows = cast.rows_after(&bob, &before).await?.conversations;
    let names: Vec<_> = rows.iter().map(|row| row.name.as_str()).collect();
    assert_eq!(names, [""]);
    let search = rpc::as_user(&bob, v1::SearchConversationsRequest::default());
    let found = cast.chat(1)?.search_conversations(search).await?;
    assert_eq!(found.into_inner().conversations, []);
    Ok(())
}

#[tokio::test]
async fn late_member_starts_no_expiry_of_earlier_messages() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, late] = ["alice", "bob", "late"].map(|name| cast.id(name));
    let group = cast.group("team", &alice, &[&bob]).await?;
    let send = v1::SendMessageRequest {
        conversation_id: group.clone(),
        client_message_id: "m".to_owned(),
        content: Some(rpc::text("read me")),
        expiry: Some(v1::Expiry {
            after_seconds: 600,
            starts_on_read: true,
        }),
        ..Default::default()
    };
    cast.chat(1)?
        .send_message(rpc::as_user(&alice, send))
        .await?;
    cast.add(&alice, &group, &late).await?;
    cast.delivered(&late, &group, 3).await?;
    cast.read(&late, &group, 3, false).await?;
    let page = cast.page(&bob, newest(&group)).await?;
    let message = page
        .messages
        .iter()
        .find(|message| message.seq == 2)
        .context("no message")?;
    assert_eq!(
        (message.expires_after_read_s, message.expires_at_ms),
        (600, 0)
    );
    Ok(())
}

#[tokio::test]
async fn muted_member_sends_receipts_but_no_typing() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob] = ["alice", "bob"].map(|name| cast.id(name));
    let group = cast.group("team", &alice, &[&bob]).await?;
    let mute = v1::UpdateMemberRequest {
        conversation_id: group.clone(),
        member_id: bob.clone(),
        change: Some(v1::update_member_request::Change::MuteSeconds(600)),
    };
    cast.chat(1)?
        .update_member(rpc::as_user(&alice, mute))
        .await?;
    cast.delivered(&bob, &group, 2).await?;
    let mut watcher = Watcher::open(&cast, 1, &alice, &group).await?;
    let (phone, _) = cast.open(1, &bob, "phone").await?;
    emit(&phone, &group, Kind::Typing(v1::Typing::default())).await?;
    cast.read(&bob, &group, 2, false).await?;
    assert_eq!(watcher.event().await?, (bob, Kind::ReadSeq(2)));
    Ok(())
}

#[tokio::test]
async fn times_that_javascript_cannot_show_are_rejected() -> Result<()> {
    let cast = Cast::new().await?;
    for until_ms in [-1, i64::MAX] {
        let status = v1::UserStatus {
            text: "away".to_owned(),
            until_ms,
        };
        let update = v1::ProfileUpdate {
            status: Some(status),
            ..Default::default()
        };
        let request = v1::UpdateProfileRequest {
            update: Some(update),
        };
        let updated = cast
            .chat(1)?
            .update_profile(rpc::as_user(&cast.id("alice"), request))
            .await;
        assert_eq!(
            updated.map(drop).map_err(|status| status.code()),
            Err(Code::InvalidArgument)
        );
    }
    Ok(())
}
