//! `ExplainDelivery`, `InspectUser` and `InspectConversation`. tests/cluster/overload.rs has the
//! shard without a leader.

use anyhow::{Context as _, Result, ensure};
use carillon_client::{BackendClient, Credentials};
use carillon_proto::v1::{self, DeliveryCause};
use carillon_tests::{eventually, rpc};

use crate::feeds::posts;
use crate::fixtures::Cast;

const SECRET: &str = "a secret text";

fn backend(cast: &Cast) -> Result<BackendClient> {
    let endpoints = [cast.address(3).to_owned()];
    Ok(BackendClient::new(&endpoints, Credentials::default())?)
}

#[tokio::test]
async fn muting_blocking_offline_and_late_users_get_different_explanations() -> Result<()> {
    let cast = Cast::new().await?;
    let backend = backend(&cast)?;
    let [alice, muting, blocking, offline, late] =
        ["alice", "muting", "blocking", "offline", "late"].map(|name| cast.id(name));
    let members = [&muting, &blocking, &offline].map(String::as_str);
    let team = cast.group("team", &alice, &members).await?;
    drop(cast.open(1, &offline, "phone").await?);
    let seq = cast.say(&alice, &team, "m", SECRET).await?.seq;
    for user in [&muting, &blocking, &offline] {
        cast.delivered(user, &team, seq).await?;
    }
    let mut chat = cast.chat(1)?;
    let mute = v1::UpdateConversationStateRequest {
        conversation_id: team.clone(),
        notifications: Some(v1::NotificationSetting {
            level: v1::NotificationLevel::None.into(),
            until_ms: 0,
        }),
        ..Default::default()
    };
    let mute = rpc::as_user(&muting, mute);
    chat.update_conversation_state(mute).await?;
    cast.shadow_block(&blocking, &alice).await?;
    let add = v1::AddMembersRequest {
        conversation_id: team.clone(),
        member_ids: vec![late.clone()],
    };
    chat.add_members(rpc::as_user(&alice, add)).await?;

    for (user, cause) in [
        (&muting, DeliveryCause::Muted),
        (&blocking, DeliveryCause::Blocked),
        (&offline, DeliveryCause::Offline),
        (&late, DeliveryCause::JoinedLater),
    ] {
        let request = v1::ExplainDeliveryRequest {
            conversation_id: team.clone(),
            user_id: user.clone(),
            sender_id: alice.clone(),
            client_message_id: "m".to_owned(),
            seq: 0,
        };
        // The end of the stream reaches the user's shard a moment later.
        let explained = eventually(rpc::CALL_LIMIT, async || {
            let explained = backend.call(request.clone()).await?;
            ensure!(explained.cause() == cause, "{explained:?}");
            Ok(explained)
        });
        let explained = explained.await?;
        assert_eq!(explained.seq, seq);
        assert!(explained.summary.contains(user.as_str()), "{explained:?}");
        assert!(!format!("{explained:?}").contains(SECRET));
    }

    // The explanations have left the message unread, and the user offline.
    for (user_id, badge) in [(offline, 1), (muting, 0)] {
        let seen = backend.call(v1::InspectUserRequest { user_id }).await?;
        assert_eq!((seen.badge, seen.unread_total), (badge, 1), "{seen:?}");
        assert_eq!(seen.badge_rows[0].conversation_id, team);
        assert!(!seen.presence.context("no presence")?.online);
    }

    let mut request = v1::InspectConversationRequest {
        conversation_id: team,
        page_size: 3,
        page_token: String::new(),
    };
    let first = backend.call(request.clone()).await?;
    request.page_token.clone_from(&first.next_page_token);
    let second = backend.call(request).await?;
    assert_eq!((first.members.len(), second.members.len()), (3, 2));
    assert_eq!(second.next_page_token, "");
    assert!(!format!("{first:?}").contains(SECRET));
    Ok(())
}

#[tokio::test]
async fn explanation_of_a_post_names_the_ban_of_the_follower() -> Result<()> {
    let cast = Cast::new().await?;
    let backend = backend(&cast)?;
    let [author, follower] = ["author", "follower"].map(|name| cast.id(name));
    cast.follow(&follower, &author).await?;
    let seq = cast.say(&author, &posts(&author), "m", SECRET).await?.seq;
    let request = v1::ExplainDeliveryRequest {
        conversation_id: posts(&author),
        user_id: follower.clone(),
        seq,
        ..Default::default()
    };
    let before = backend.call(request.clone()).await?;
    assert_eq!(before.cause(), DeliveryCause::TimelineOnly, "{before:?}");
    backend.ban_user(&follower, None, "spam").await?;
    let after = backend.call(request).await?;
    assert_eq!(after.cause(), DeliveryCause::Restricted, "{after:?}");
    Ok(())
}

#[tokio::test]
async fn explanation_needs_exactly_one_message() -> Result<()> {
    let cast = Cast::new().await?;
    let (backend, (alice, bob, direct)) = (backend(&cast)?, cast.pair());
    for (seq, id) in [(0, ""), (1, "m")] {
        let request = v1::ExplainDeliveryRequest {
            conversation_id: direct.clone(),
            user_id: bob.clone(),
            seq,
            sender_id: alice.clone(),
            client_message_id: id.to_owned(),
        };
        let error = backend.call(request).await.err().context("no error")?;
        assert_eq!(error.reason(), Some("INVALID_REQUEST"));
    }
    Ok(())
}

#[tokio::test]
async fn explanation_without_a_message_is_about_the_newest_send_also_if_rejected() -> Result<()> {
    let cast = Cast::new().await?;
    let (backend, (alice, bob, direct)) = (backend(&cast)?, cast.pair());
    let seq = cast.say(&alice, &direct, "stored", SECRET).await?.seq;
    let request = v1::ExplainDeliveryRequest {
        conversation_id: direct.clone(),
        user_id: bob.clone(),
        ..Default::default()
    };
    assert_eq!(backend.call(request.clone()).await?.seq, seq);

    let block = v1::BlockUserRequest {
        user_id: alice.clone(),
        ..Default::default()
    };
    cast.chat(1)?.block_user(rpc::as_user(&bob, block)).await?;
    ensure!(cast.say(&alice, &direct, "unwanted", SECRET).await.is_err());
    eventually(rpc::CALL_LIMIT, async || {
        let explained = backend.call(request.clone()).await?;
        ensure!(explained.seq == 0, "{explained:?}");
        ensure!(explained.cause() == DeliveryCause::Blocked, "{explained:?}");
        Ok(())
    })
    .await
}
