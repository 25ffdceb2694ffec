//! Streams that watch users get their presence changes.

use std::time::Duration;

use anyhow::Result;
use carillon_proto::v1::{self, BlockMode, server_frame::Frame};
use carillon_tests::harness::since_epoch;
use carillon_tests::rpc;
use carillon_tests::session::Session;
use tokio::time::sleep;

use crate::contacts::block;
use crate::fixtures::Cast;
use crate::frames::{next_presence, queued, watch};

/// Longer than a node collects the presence changes for one stream.
const REPORT_TIME: Duration = Duration::from_millis(1_500);

async fn set_status(cast: &Cast, user: &str, text: &str, until_ms: i64) -> Result<()> {
    let text = text.to_owned();
    let update = v1::ProfileUpdate {
        status: Some(v1::UserStatus { text, until_ms }),
        ..Default::default()
    };
    let request = v1::UpdateProfileRequest {
        update: Some(update),
    };
    let mut chat = cast.chat(3)?;
    chat.update_profile(rpc::as_user(user, request)).await?;
    Ok(())
}

/// Opens a stream that watches one user. All such streams are on node 1, and so share its reads.
async fn watcher(cast: &Cast, reader: &str, watched: &str) -> Result<Session> {
    let (mut session, _) = cast.open(1, reader, "tablet").await?;
    watch(&mut session, &[], &[watched]).await?;
    Ok(session)
}

/// Asserts that the next presence of a user has this online state and this status.
async fn assert_next(session: &mut Session, user: &str, expected: (bool, &str)) -> Result<()> {
    let seen = next_presence(session, user).await?;
    assert_eq!((seen.online, seen.status.as_str()), expected);
    // Each user of these tests is online, so one who appears offline is hidden.
    assert_eq!(seen.last_seen_ms > 0, seen.online, "{seen:?}");
    Ok(())
}

async fn assert_no_presence(session: &mut Session) -> Result<()> {
    sleep(REPORT_TIME).await;
    for frame in queued(session).await? {
        assert!(!matches!(frame, Frame::Presence(_)), "{frame:?}");
    }
    Ok(())
}

/// Connects a user with the status "here", and returns a stream on which the user watches themselves.
async fn connect_with_status(cast: &Cast, user: &str) -> Result<Session> {
    set_status(cast, user, "here", 0).await?;
    let mut own = watcher(cast, user, user).await?;
    while !next_presence(&mut own, user).await?.online {}
    Ok(own)
}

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
    set_status(&cast, &bob, "on a train", 0).await?;
    assert_eq!(
        next_presence(&mut session, &bob).await?.status,
        "on a train"
    );
    drop(bobs);
    assert!(!next_presence(&mut session, &bob).await?.online);
    // A user who blocks the watcher appears offline.
    cast.shadow_block(&carol, &alice).await?;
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

#[tokio::test]
async fn block_changes_presence_only_for_the_blocked_watcher() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    let _alices = connect_with_status(&cast, &alice).await?;
    let mut bobs = watcher(&cast, &bob, &alice).await?;
    let mut carols = watcher(&cast, &carol, &alice).await?;
    for session in [&mut bobs, &mut carols] {
        assert_next(session, &alice, (true, "here")).await?;
    }

    for mode in [BlockMode::Reject, BlockMode::Shadow] {
        block(&cast, &alice, &bob, mode).await?;
        assert_next(&mut bobs, &alice, (false, "")).await?;
        assert_no_presence(&mut carols).await?;

        // The node knows the presence already, and must not show it to a new stream of Bob.
        bobs = watcher(&cast, &bob, &alice).await?;
        assert_next(&mut bobs, &alice, (false, "")).await?;
        let status = mode.as_str_name();
        set_status(&cast, &alice, status, 0).await?;
        assert_next(&mut carols, &alice, (true, status)).await?;
        assert_no_presence(&mut bobs).await?;

        let request = v1::UnblockUserRequest {
            user_id: bob.clone(),
        };
        let mut chat = cast.chat(2)?;
        chat.unblock_user(rpc::as_user(&alice, request)).await?;
        assert_next(&mut bobs, &alice, (true, status)).await?;
        assert_no_presence(&mut carols).await?;
    }

    // This block begins before its user watches.
    let dave = cast.id("dave");
    cast.shadow_block(&alice, &dave).await?;
    let mut daves = watcher(&cast, &dave, &alice).await?;
    assert_next(&mut daves, &alice, (false, "")).await
}

#[tokio::test]
async fn user_who_hides_presence_still_sees_their_own() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    let mut own = connect_with_status(&cast, &alice).await?;
    let mut bobs = watcher(&cast, &bob, &alice).await?;
    assert_next(&mut bobs, &alice, (true, "here")).await?;

    cast.set(&alice, |update| update.presence = Some(false))
        .await?;
    assert_next(&mut bobs, &alice, (false, "here")).await?;
    assert_no_presence(&mut own).await?;

    // The same holds for streams that begin to watch later.
    let mut carols = watcher(&cast, &carol, &alice).await?;
    assert_next(&mut carols, &alice, (false, "here")).await?;
    watch(&mut own, &[], &[]).await?;
    watch(&mut own, &[], &[&alice]).await?;
    assert_next(&mut own, &alice, (true, "here")).await
}

#[tokio::test]
async fn status_ends_at_its_time_for_early_and_late_watchers() -> Result<()> {
    const STATUS_TIME: Duration = Duration::from_secs(6);
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    let mut early = connect_with_status(&cast, &alice).await?;
    let until = since_epoch() + STATUS_TIME;
    set_status(&cast, &alice, "at lunch", until.as_millis().try_into()?).await?;
    assert_next(&mut early, &alice, (true, "at lunch")).await?;
    let mut late = watcher(&cast, &bob, &alice).await?;
    assert_next(&mut late, &alice, (true, "at lunch")).await?;

    for session in [&mut early, &mut late] {
        assert_next(session, &alice, (true, "")).await?;
    }
    let ended = since_epoch();
    assert!(ended.abs_diff(until) < 2 * REPORT_TIME, "{ended:?}");
    let mut afterwards = watcher(&cast, &carol, &alice).await?;
    assert_next(&mut afterwards, &alice, (true, "")).await
}
