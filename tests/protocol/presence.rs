//! Streams that watch users get their presence changes.

use anyhow::Result;
use carillon_proto::v1::{self, server_frame::Frame};
use carillon_tests::rpc;

use crate::fixtures::Cast;
use crate::frames::{next_presence, watch};

#[tokio::test]
async fn presence_changes_reach_watching_streams() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    let (mut session, _) = cast.open(1, &alice, "phone").await?;
    watch(&mut session, &[], &[&bob, &carol]).await?;
    assert!(!next_presence(&mut session, &bob).await?.online);
    assert!(!next_presence(&mut session, &carol).await?.online);
    let (bobs, _) = cast.open(2, &bob, "phone").await?;
    let there = next_presence(&mut session, &bob).await?;
    assert!(there.online && there.last_seen_ms > 0);
    let update = v1::ProfileUpdate {
        status: Some(v1::UserStatus {
            text: "on a train".to_owned(),
            until_ms: 0,
        }),
        ..Default::default()
    };
    let request = v1::UpdateProfileRequest {
        update: Some(update),
    };
    let mut chat = cast.chat(3)?;
    chat.update_profile(rpc::as_user(&bob, request)).await?;
    assert_eq!(
        next_presence(&mut session, &bob).await?.status,
        "on a train"
    );
    drop(bobs);
    assert!(!next_presence(&mut session, &bob).await?.online);
    // A user who blocks the watcher appears offline.
    let request = v1::BlockUserRequest {
        user_id: alice.clone(),
        block_mode: v1::BlockMode::Shadow.into(),
    };
    chat.block_user(rpc::as_user(&carol, request)).await?;
    let (_carols, _) = cast.open(3, &carol, "phone").await?;
    let (_bobs, _) = cast.open(3, &bob, "phone").await?;
    let next = session.expect("a presence", |frame| match frame {
        Frame::Presence(presence) => Some(presence.user_id.clone()),
        _ => None,
    });
    assert_eq!(next.await?, bob);
    // The new list replaces the old one: bob is no longer watched.
    watch(&mut session, &[], &[&alice]).await?;
    let next = session.expect("a presence", |frame| match frame {
        Frame::Presence(presence) => Some((presence.user_id.clone(), presence.online)),
        _ => None,
    });
    assert_eq!(next.await?, (alice, true));
    Ok(())
}
