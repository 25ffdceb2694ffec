//! Partial messages and their stops. `visibility.rs` has the watchers who must get no piece.

use std::time::Duration;

use anyhow::{Result, ensure};
use carillon_proto::json::from_value;
use carillon_proto::v1::{self, ephemeral_event::Kind};
use carillon_tests::{eventually, rpc};
use serde_json::json;
use tonic::{Code, Status};

use crate::fixtures::{Cast, body, state};
use crate::frames::{TYPING, Watcher, emit, queued};

/// Time limit until the leader has a stop.
const STOP_LIMIT: Duration = Duration::from_secs(30);

fn piece(id: &str, text: &str) -> v1::PartialMessage {
    v1::PartialMessage {
        client_message_id: id.to_owned(),
        text: text.to_owned(),
        ..Default::default()
    }
}

fn stop(id: &str) -> Kind {
    Kind::StopClientMessageId(id.to_owned())
}

impl Cast {
    /// Sends a text as a piece at offset 0. Returns the users who have stopped its message.
    pub async fn piece(
        &self,
        user: &str,
        to: &str,
        id: &str,
        text: &str,
    ) -> Result<Vec<String>, Status> {
        self.send_piece(user, to, piece(id, text)).await
    }

    async fn send_piece(
        &self,
        user: &str,
        to: &str,
        piece: v1::PartialMessage,
    ) -> Result<Vec<String>, Status> {
        let request = v1::SendPartialMessageRequest {
            conversation_id: to.to_owned(),
            partial: Some(piece),
        };
        let mut chat = self.chat(1).expect("a client");
        let answer = chat
            .send_partial_message(rpc::as_user(user, request))
            .await?;
        Ok(answer.into_inner().stopped_by_ids)
    }
}

#[tokio::test]
async fn watchers_get_pieces_and_the_list_gets_one_message() -> Result<()> {
    let cast = Cast::new().await?;
    let (bot, bob, direct) = cast.pair();
    cast.say(&bob, &direct, "q", "Lunch?").await?;
    let mut watchers = Vec::new();
    for (node, user) in [(1, &bob), (2, &bob), (3, &bot)] {
        watchers.push(Watcher::open(&cast, node, user, &direct).await?);
    }
    let first = v1::PartialMessage {
        offset: 3,
        status: "Searching".to_owned(),
        markdown: true,
        ..piece("a", "noon")
    };
    cast.send_piece(&bot, &format!("@{bob}"), first.clone())
        .await?;
    assert_eq!(cast.history(&bob, &direct).await?.len(), 1);
    let content = v1::Content {
        markdown: true,
        ..rpc::text("At noon")
    };
    assert_eq!(cast.post(&bot, &direct, "a", content.clone()).await?, 2);
    cast.piece(&bot, &direct, "a", "late").await?;
    cast.piece(&bot, &direct, "b", "next").await?;
    for watcher in &mut watchers {
        let mut pieces = Vec::new();
        while pieces.len() < 2 {
            if let (sender, Kind::Partial(piece)) = watcher.event().await? {
                assert_eq!(sender, bot);
                pieces.push(piece);
            }
        }
        assert_eq!(pieces, [first.clone(), piece("b", "next")]);
    }
    let delivered = cast.delivered(&bob, &direct, 2).await?;
    assert_eq!(delivered.content(), Some(&content));
    let rows = cast.rows(&bob).await?.conversations;
    assert_eq!(rows[0].last_message.as_ref().map(body), Some("At noon"));
    assert_eq!(state(&rows[0]).unread, 1);
    Ok(())
}

#[tokio::test]
async fn only_the_sender_gets_a_stop_and_only_from_a_reader() -> Result<()> {
    let cast = Cast::new().await?;
    let [bot, bob, cy, eve] = ["bot", "bob", "cy", "eve"].map(|name| cast.id(name));
    let team = cast.group("team", &bot, &[&bob, &cy]).await?;
    cast.piece(&bot, &team, "a", "One").await?;
    cast.piece(&bot, &team, "b", "Two").await?;
    let (mut stranger, _) = cast.open(2, &eve, "phone").await?;
    emit(&stranger, &team, stop("a")).await?;
    queued(&mut stranger).await?;
    let phone = Watcher::open(&cast, 2, &bob, &team).await?;
    let mut other = Watcher::open(&cast, 3, &cy, &team).await?;
    for kind in [stop("a"), Kind::Partial(piece("c", "forged")), TYPING] {
        emit(&phone.session, &team, kind).await?;
    }
    assert_eq!(other.event().await?, (bob.clone(), TYPING));
    eventually(STOP_LIMIT, async || {
        let stopped_by = cast.piece(&bot, &team, "a", "One").await?;
        ensure!(stopped_by == [bob.as_str()], "{stopped_by:?}");
        Ok(())
    })
    .await?;
    assert!(cast.piece(&bot, &team, "b", "Two").await?.is_empty());
    Ok(())
}

#[tokio::test]
async fn piece_is_rejected_like_its_message() -> Result<()> {
    let cast = Cast::new().await?;
    let (bot, bob, direct) = cast.pair();
    cast.piece(&bot, &direct, "a", "A first message").await?;
    let closed = from_value(json!({"update": {"can_message": "WHO_CONTACTS"}}))?;
    cast.chat(1)?
        .update_settings(rpc::as_user(&bob, closed))
        .await?;
    let slow = cast.group("slow", &bob, &[&bot]).await?;
    cast.update(&bob, &slow, from_value(json!({"slow_mode_s": 3_600}))?)
        .await?;
    // A piece does not begin the pause.
    cast.piece(&bot, &slow, "first", "One").await?;
    cast.say(&bot, &slow, "first", "One").await?;
    let muted = cast.group("muted", &bob, &[&bot]).await?;
    let mute = json!({"conversation_id": muted, "member_id": bot, "mute_seconds": 3_600});
    cast.chat(1)?
        .update_member(rpc::as_user(&bob, from_value(mute)?))
        .await?;
    let reason = |status: Status| rpc::error_summary(&status).reason;
    for to in [&direct, &slow, &muted] {
        let of_piece = cast.piece(&bot, to, "a", "x").await.expect_err(to);
        let of_send = cast
            .post(&bot, to, "a", rpc::text("x"))
            .await
            .expect_err(to);
        assert_eq!(reason(of_piece), reason(of_send));
    }
    for (offset, status_bytes) in [(65_536, 0), (u32::MAX, 0), (0, 257)] {
        let large = v1::PartialMessage {
            offset,
            status: "s".repeat(status_bytes),
            ..piece("a", "x")
        };
        let outcome = cast.send_piece(&bob, &slow, large).await;
        rpc::assert_rejected(outcome, Code::InvalidArgument, "TOO_LARGE");
    }
    Ok(())
}
