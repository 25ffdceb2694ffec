//! A user's devices, and whether the user is online.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_proto::v1::{self, BlockMode, disconnect, server_frame};
use carillon_tests::{eventually, rpc};
use tonic::Code;

use crate::fixtures::Cast;

/// Time limit until a node has reported a device to the user's shard.
const TOLD_LIMIT: Duration = Duration::from_secs(20);

async fn presence(cast: &Cast, reader: &str, user: &str) -> Result<v1::Presence> {
    let request = v1::GetPresenceRequest {
        user_ids: vec![user.to_owned()],
    };
    let answer = cast
        .chat(2)?
        .get_presence(rpc::as_user(reader, request))
        .await?;
    answer.into_inner().presences.pop().context("no presence")
}

async fn devices(cast: &Cast, user: &str) -> Result<Vec<v1::Device>> {
    let request = rpc::as_user(user, v1::ListDevicesRequest {});
    let answer = cast.chat(3)?.list_devices(request).await?;
    Ok(answer.into_inner().devices)
}

/// Polls, because there is no event when a node has reported a device.
async fn until_online(cast: &Cast, user: &str, online: bool) -> Result<v1::Presence> {
    eventually(TOLD_LIMIT, async || {
        let seen = presence(cast, "somebody", user).await?;
        ensure!(seen.online == online && seen.last_seen_ms > 0, "{seen:?}");
        Ok(seen)
    })
    .await
}

#[tokio::test]
async fn presence_shows_online_users_and_last_seen_time() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, _) = cast.pair();
    let unknown = presence(&cast, &bob, &alice).await?;
    assert_eq!((unknown.online, unknown.last_seen_ms), (false, 0));
    let (phone, _) = cast.open(1, &alice, "phone").await?;
    until_online(&cast, &alice, true).await?;
    let known = devices(&cast, &alice).await?;
    assert_eq!(known.len(), 1);
    assert!(known[0].online && known[0].device_id == "phone");
    assert_eq!(known[0].client, "carillon-tests");

    // A user who blocks another one always appears offline to them.
    let request = v1::BlockUserRequest {
        user_id: bob.clone(),
        block_mode: BlockMode::Shadow.into(),
    };
    cast.chat(1)?
        .block_user(rpc::as_user(&alice, request))
        .await?;
    let hidden = presence(&cast, &bob, &alice).await?;
    assert_eq!((hidden.online, hidden.last_seen_ms), (false, 0));

    drop(phone);
    let gone = until_online(&cast, &alice, false).await?;
    assert!(gone.platforms.is_empty());

    let too_many = v1::GetPresenceRequest {
        user_ids: vec![alice; 101],
    };
    let outcome = cast
        .chat(1)?
        .get_presence(rpc::as_user(&bob, too_many))
        .await;
    rpc::assert_rejected(outcome, Code::InvalidArgument, "TOO_LARGE");
    Ok(())
}

#[tokio::test]
async fn deleted_device_is_disconnected_on_any_node() -> Result<()> {
    let cast = Cast::new().await?;
    let alice = cast.id("alice");
    let (mut phone, _) = cast.open(1, &alice, "phone").await?;
    let (_laptop, _) = cast.open(2, &alice, "laptop").await?;
    let request = v1::DeleteDeviceRequest {
        device_id: "phone".to_owned(),
    };
    let mut chat = cast.chat(3)?;
    chat.delete_device(rpc::as_user(&alice, request)).await?;
    let reason = phone.expect("a disconnect", |frame| match frame {
        server_frame::Frame::Disconnect(disconnected) => Some(disconnected.reason()),
        _ => None,
    });
    assert_eq!(reason.await?, disconnect::Reason::DeviceRemoved);
    Ok(())
}
