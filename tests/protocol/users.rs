//! Profiles, bans and deletions of users, and imported conversations.

use anyhow::{Context as _, Result, ensure};
use carillon_client::{BackendClient, Credentials};
use carillon_proto::v1::{self, disconnect, server_frame, user::Restriction};
use carillon_tests::rpc;
use tonic::{Code, Status};

use crate::fixtures::{Cast, body};

/// Returns a client of the backend API at a node.
fn server(cast: &Cast, node: u64) -> Result<BackendClient> {
    let endpoints = [cast.address(node).to_owned()];
    Ok(BackendClient::new(&endpoints, Credentials::default())?)
}

async fn profile(cast: &Cast, reader: &str, user: &str) -> Result<v1::Profile> {
    let request = v1::GetProfilesRequest {
        user_ids: vec![user.to_owned()],
    };
    let mut chat = cast.chat(3)?;
    let answer = chat.get_profiles(rpc::as_user(reader, request)).await?;
    let mut profiles = answer.into_inner().profiles;
    profiles.pop().context("no profile")
}

/// Returns the status text of a user, as another user sees it.
async fn status(cast: &Cast, reader: &str, user: &str) -> Result<String> {
    let request = v1::GetPresenceRequest {
        user_ids: vec![user.to_owned()],
    };
    let mut chat = cast.chat(2)?;
    let answer = chat.get_presence(rpc::as_user(reader, request)).await?;
    let presence = answer.into_inner().presences.pop();
    Ok(presence.context("no presence")?.status)
}

async fn update(cast: &Cast, user: &str, update: v1::ProfileUpdate) -> Result<(), Status> {
    let request = v1::UpdateProfileRequest {
        update: Some(update),
    };
    let mut chat = cast.chat(1).expect("an address");
    chat.update_profile(rpc::as_user(user, request)).await?;
    Ok(())
}

#[tokio::test]
async fn profile_is_visible_to_other_users() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, _) = cast.pair();
    let unknown = profile(&cast, &bob, &alice).await?;
    assert_eq!(
        (unknown.user_id.as_str(), unknown.changed_at_ms),
        (&*alice, 0)
    );
    let said = v1::ProfileUpdate {
        name: Some("Alice".to_owned()),
        status: Some(v1::UserStatus {
            text: "at lunch".to_owned(),
            until_ms: 0,
        }),
        attributes: [("team".to_owned(), "red".to_owned())].into(),
        ..Default::default()
    };
    update(&cast, &alice, said).await?;
    let seen = profile(&cast, &bob, &alice).await?;
    assert_eq!(
        (seen.name.as_str(), &*seen.attributes["team"]),
        ("Alice", "red")
    );

    let over = v1::ProfileUpdate {
        status: Some(v1::UserStatus {
            text: "asleep".to_owned(),
            until_ms: 1,
        }),
        ..Default::default()
    };
    update(&cast, &alice, over).await?;
    assert_eq!(profile(&cast, &bob, &alice).await?.status, None);

    let long = v1::ProfileUpdate {
        name: Some("x".repeat(257)),
        ..Default::default()
    };
    let rejected = update(&cast, &alice, long).await;
    rpc::assert_rejected(rejected, Code::InvalidArgument, "TOO_LARGE");
    Ok(())
}

#[tokio::test]
async fn banned_user_is_disconnected_and_rejected_until_reactivated() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, _, direct) = cast.pair();
    let server = server(&cast, 1)?;
    let (mut phone, _) = cast.open(2, &alice, "phone").await?;
    let banned = server.ban_user(&alice, None, "spam").await?;
    assert!(
        matches!(banned.restriction, Some(Restriction::Ban(_))),
        "{banned:?}"
    );
    let reason = phone.expect("a disconnect", |frame| match frame {
        server_frame::Frame::Disconnect(disconnected) => Some(disconnected.reason()),
        _ => None,
    });
    assert_eq!(reason.await?, disconnect::Reason::DeviceRemoved);
    ensure!(
        cast.open(1, &alice, "phone").await.is_err(),
        "a banned user connected"
    );
    let call = async |node| {
        let mut chat = cast.chat(node).expect("an address");
        let request = rpc::as_user(&alice, v1::ListDevicesRequest {});
        chat.list_devices(request).await
    };
    for node in [1, 2, 3] {
        let rejected = call(node).await;
        let status = rpc::assert_rejected(rejected, Code::PermissionDenied, "BANNED");
        assert!(status.message().contains("spam"), "{status:?}");
    }
    let user_id = alice.clone();
    let reactivated = server.call(v1::ReactivateUserRequest { user_id }).await?;
    assert_eq!(reactivated.user.context("no user")?.restriction, None);
    for node in [1, 2, 3] {
        call(node).await?;
    }
    cast.say(&alice, &direct, "m1", "I am back").await?;
    Ok(())
}

#[tokio::test]
async fn deleted_user_keeps_messages_and_loses_profile() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let server = server(&cast, 1)?;
    let named = |user: &str, name: &str| v1::UserUpdate {
        user_id: user.to_owned(),
        update: Some(v1::ProfileUpdate {
            name: Some(name.to_owned()),
            status: Some(v1::UserStatus {
                text: "at lunch".to_owned(),
                until_ms: 0,
            }),
            ..Default::default()
        }),
        ..Default::default()
    };
    let users = vec![named(&alice, "Alice"), named(&bob, "Bob")];
    let known = server.update_users(users).await?;
    let names = known
        .iter()
        .filter_map(|user| Some(&*user.profile.as_ref()?.name));
    assert_eq!(names.collect::<Vec<_>>(), ["Alice", "Bob"]);
    cast.say(&alice, &direct, "m1", "hello").await?;
    assert_eq!(status(&cast, &bob, &alice).await?, "at lunch");
    let user_id = alice.clone();
    server.call(v1::DeleteUserRequest { user_id }).await?;
    assert_eq!(status(&cast, &bob, &alice).await?, "");
    let gone = profile(&cast, &bob, &alice).await?;
    assert!(gone.deleted && gone.name.is_empty(), "{gone:?}");
    assert_eq!(cast.history(&bob, &direct).await?.len(), 1);
    let user_ids = vec![alice.clone()];
    let kept = server.call(v1::GetUsersRequest { user_ids }).await?.users;
    let kept = kept.first().and_then(|user| user.profile.as_ref());
    assert_eq!(kept.context("a profile")?.name, "Alice");
    Ok(())
}

#[tokio::test]
async fn backend_erases_a_user_and_follows_the_progress() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let (server, user_id) = (server(&cast, 1)?, || alice.clone());
    cast.say(&alice, &direct, "m1", "hello").await?;
    let never = server
        .call(v1::GetErasureRequest { user_id: user_id() })
        .await;
    assert_eq!(
        never.err().context("an erasure")?.reason(),
        Some("ERASURE_NOT_FOUND")
    );

    let requested = server
        .call(v1::EraseUserRequest { user_id: user_id() })
        .await?;
    let requested = requested.erasure.context("no erasure")?;
    assert_eq!(
        requested.deadline_ms - requested.requested_at_ms,
        28 * 24 * 3_600_000
    );
    assert!(profile(&cast, &bob, &alice).await?.deleted);
    carillon_tests::eventually(carillon_tests::rpc::CALL_LIMIT, async || {
        let now = server
            .call(v1::GetErasureRequest { user_id: user_id() })
            .await?;
        let now = now.erasure.context("no erasure")?;
        anyhow::ensure!(now.state() == v1::ErasureState::Hidden, "{now:?}");
        Ok(())
    })
    .await?;
    let history = cast.history(&bob, &direct).await?;
    assert!(
        history.iter().all(|message| message.content().is_none()),
        "{history:?}"
    );

    // The id can return, and what it writes then stays.
    server
        .call(v1::ReactivateUserRequest { user_id: user_id() })
        .await?;
    cast.say(&alice, &direct, "m2", "again").await?;
    Ok(())
}

#[tokio::test]
async fn imported_messages_keep_their_order_and_are_read() -> Result<()> {
    const MESSAGES: u64 = 300;
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let server = server(&cast, 2)?;
    let message = |number: u64| v1::ImportedMessage {
        sender_id: if number.is_multiple_of(2) {
            &alice
        } else {
            &bob
        }
        .clone(),
        client_message_id: format!("old-{number}"),
        content: Some(rpc::text(number.to_string())),
        sent_at_ms: 1_700_000_000_000 + number as i64,
        ..Default::default()
    };
    let all = || (1..=MESSAGES).map(message).collect::<Vec<_>>();
    assert_eq!(server.import_messages(&direct, 1, all()).await?, MESSAGES);
    assert_eq!(
        server.import_messages(&direct, 1, all()).await?,
        MESSAGES,
        "once"
    );
    let gap = server
        .import_messages(&direct, MESSAGES + 2, vec![message(0)])
        .await;
    let gap = gap.expect_err("the import leaves a gap").to_string();
    assert!(gap.contains(&(MESSAGES + 1).to_string()), "{gap}");
    let history = cast.history(&bob, &direct).await?;
    assert_eq!(history.len() as u64, MESSAGES);
    for (number, message) in (1..).zip(&history) {
        assert_eq!(
            (message.seq, body(message)),
            (number, number.to_string().as_str())
        );
        assert_eq!(message.sent_at_ms, 1_700_000_000_000 + number as i64);
    }
    cast.say(&alice, &direct, "m1", "new").await?;
    cast.inbox(&bob, MESSAGES + 1).await?;
    let request = v1::ListConversationsRequest::default();
    let mut chat = cast.chat(1)?;
    let list = chat.list_conversations(rpc::as_user(&bob, request)).await?;
    assert_eq!(list.into_inner().unread_total, 1);
    let late = server
        .import_messages(&direct, MESSAGES + 2, vec![message(0)])
        .await;
    late.expect_err("the conversation has new messages");
    Ok(())
}
