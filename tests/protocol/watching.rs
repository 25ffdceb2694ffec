//! `Watch`: changes of messages, typing and receipts reach the streams that watch a conversation.

use anyhow::Result;
use carillon_proto::v1::{self, deletion::Reason, ephemeral_event::Kind, server_frame::Frame};
use carillon_tests::session::Session;
use tonic::Code;

use crate::fixtures::{Cast, body, deleted_as, newest, reactions, seqs};
use crate::frames::{TYPING, Watcher, emit, next_update, queued, try_watch, watch};

/// Asserts that the node has queued no changed message and no ephemeral event for a stream. Call it
/// after another stream of the same node has got the frame in question.
async fn assert_not_watching(session: &mut Session) -> Result<()> {
    for frame in queued(session).await? {
        match &frame {
            Frame::MessagesUpdated(update) => assert_eq!(update.messages, []),
            Frame::EphemeralEvent(event) => panic!("the stream got {event:?}"),
            _ => {}
        }
    }
    Ok(())
}

#[tokio::test]
async fn watchers_on_all_nodes_get_the_changes_that_a_page_has() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    let small = cast.group("team", &alice, &[&bob, &carol]).await?;
    let large = cast.large_group(&alice, &[&bob, &carol]).await?;
    for group in [small, large] {
        let mut sent = Vec::new();
        for id in ["m1", "m2", "m3", "m4"] {
            sent.push(cast.say(&alice, &group, id, id).await?.seq);
        }
        cast.react(&bob, &group, sent[3], "👀").await?;
        let mut watchers = Vec::new();
        for node in 1..=3 {
            watchers.push(Watcher::open(&cast, node, &carol, &group).await?);
        }
        cast.react(&bob, &group, sent[0], "👍").await?;
        cast.edit(&alice, &group, sent[0], "edited").await?;
        cast.delete(&alice, &group, sent[1]).await?;
        let last = cast.pin(&alice, &group, sent[2]).await?;

        let mut expected = cast.history(&carol, &group).await?;
        expected.retain(|message| sent[..3].contains(&message.seq));
        assert_eq!(body(&expected[0]), "edited");
        assert_eq!(deleted_as(&expected[1]), Some(Reason::Sender));
        // Live frames do not tell the own reactions of a user who has not reacted.
        let annotations = expected
            .iter_mut()
            .filter_map(|message| message.annotations.as_mut());
        for reaction in annotations.flat_map(|all| &mut all.reactions) {
            reaction.own = None;
        }
        for watcher in &mut watchers {
            assert_eq!(watcher.revision, 1);
            assert_eq!(watcher.changes(last).await?, expected);
        }
    }
    Ok(())
}

#[tokio::test]
async fn own_flag_is_set_only_for_user_who_has_just_reacted() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    cast.say(&alice, &direct, "m1", "we won").await?;
    let mut alices = Watcher::open(&cast, 2, &alice, &direct).await?;
    let mut bobs = Watcher::open(&cast, 2, &bob, &direct).await?;
    for (user, adds, count, own) in [
        (&alice, true, 1, [Some(true), None]),
        (&bob, true, 2, [None, Some(true)]),
        (&alice, false, 1, [Some(false), None]),
    ] {
        let revision = if adds {
            cast.react(user, &direct, 1, "👍").await?
        } else {
            cast.unreact(user, &direct, 1, "👍").await?
        };
        for (watcher, own) in [&mut alices, &mut bobs].into_iter().zip(own) {
            let changed = watcher.changes(revision).await?;
            assert_eq!(reactions(&changed[0]), [("👍", count, own)]);
        }
    }
    Ok(())
}

#[tokio::test]
async fn watcher_gets_nothing_of_messages_from_before_join() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, _) = cast.pair();
    let group = cast.group("team", &alice, &[]).await?;
    cast.say(&alice, &group, "m1", "early").await?;
    cast.add(&alice, &group, &bob).await?;
    cast.say(&alice, &group, "m2", "welcome").await?;
    let mut alices = Watcher::open(&cast, 2, &alice, &group).await?;
    let mut bobs = Watcher::open(&cast, 2, &bob, &group).await?;
    cast.edit(&alice, &group, 2, "secret").await?;
    cast.react(&alice, &group, 2, "👍").await?;
    let last = cast.react(&alice, &group, 4, "👍").await?;
    assert_eq!(seqs(&alices.changes(last).await?), [2, 4]);
    assert_eq!(seqs(&bobs.changes(last).await?), [4]);
    Ok(())
}

#[tokio::test]
async fn watcher_gets_no_content_of_hidden_messages() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    cast.say(&alice, &direct, "first", "hidden with the conversation")
        .await?;
    cast.delivered(&bob, &direct, 1).await?;
    cast.hide_conversation(&bob, &direct).await?;
    cast.say_many(&alice, &direct, 3).await?;
    cast.delivered(&bob, &direct, 4).await?;
    // Bob hides one message before he watches, and one while he watches.
    cast.hide(&bob, &direct, &[2]).await?;
    let mut bobs = Watcher::open(&cast, 2, &bob, &direct).await?;
    cast.hide(&bob, &direct, &[3]).await?;
    assert_eq!(
        bobs.session
            .delivery()
            .await?
            .message
            .map(|message| message.seq),
        Some(3)
    );
    for seq in 1..=4 {
        cast.react(&alice, &direct, seq, "👍").await?;
    }
    let mut changed = bobs.changes(4).await?;
    changed.retain(|message| deleted_as(message) != Some(Reason::Hidden));
    assert_eq!(seqs(&changed), [4]);
    Ok(())
}

#[tokio::test]
async fn removed_member_stops_watching() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol, dave] = ["alice", "bob", "carol", "dave"].map(|name| cast.id(name));
    let small = cast.group("team", &alice, &[&bob, &carol]).await?;
    let large = cast.large_group(&alice, &[&bob, &carol, &dave]).await?;
    let (alices, _) = cast.open(1, &alice, "phone").await?;
    for group in [small, large] {
        let seq = cast.say(&alice, &group, "m1", "hello").await?.seq;
        let mut bobs = Watcher::open(&cast, 2, &bob, &group).await?;
        let mut carols = Watcher::open(&cast, 2, &carol, &group).await?;
        cast.remove(&alice, &group, &bob).await?;
        let revision = cast.edit(&alice, &group, seq, "without bob").await?;
        assert_eq!(seqs(&carols.changes(revision).await?), [seq]);
        emit(&alices, &group, TYPING).await?;
        assert_eq!(carols.event().await?, (alice.clone(), TYPING));
        assert_not_watching(&mut bobs.session).await?;
    }
    Ok(())
}

#[tokio::test]
async fn watcher_gets_nothing_from_shadow_blocked_user() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    cast.say(&bob, &direct, "m1", "go away").await?;
    cast.delivered(&alice, &direct, 1).await?;
    cast.shadow_block(&bob, &alice).await?;
    let mut alices = Watcher::open(&cast, 2, &alice, &direct).await?;
    let mut bobs = Watcher::open(&cast, 2, &bob, &direct).await?;
    cast.say(&alice, &direct, "m2", "secret").await?;
    emit(&alices.session, &direct, TYPING).await?;
    cast.edit(&alice, &direct, 2, "another secret").await?;
    let revision = cast.react(&alice, &direct, 2, "👍").await?;
    assert_eq!(body(&alices.changes(revision).await?[0]), "another secret");

    let last = cast.delete(&bob, &direct, 1).await?;
    let mut changed = bobs.changes(last).await?;
    changed.retain(|message| deleted_as(message) != Some(Reason::Hidden));
    assert_eq!(seqs(&changed), [1]);
    let frames = queued(&mut bobs.session).await?;
    let page = cast.page(&bob, newest(&direct)).await?;
    let seen = format!("{frames:?} {page:?}");
    assert!(
        !seen.contains("secret") && !seen.contains("Typing"),
        "{seen}"
    );
    Ok(())
}

#[tokio::test]
async fn typing_and_receipts_reach_only_other_users_who_watch() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol, dave] = ["alice", "bob", "carol", "dave"].map(|name| cast.id(name));
    let group = cast.group("team", &alice, &[&bob, &carol]).await?;
    cast.inbox(&alice, 1).await?;
    let (phone, _) = cast.open(1, &alice, "phone").await?;
    let mut own = Watcher::open(&cast, 2, &alice, &group).await?;
    let mut bobs = Watcher::open(&cast, 2, &bob, &group).await?;
    let (mut idle, _) = cast.open(2, &bob, "laptop").await?;
    let (mut carols, _) = cast.open(2, &carol, "phone").await?;
    let (mut stranger, _) = cast.open(2, &dave, "phone").await?;
    watch(&mut stranger, &[&group], &[]).await?;

    // The server drops events of non-members, and events that only the server may send.
    emit(&stranger, &group, TYPING).await?;
    emit(&phone, &group, Kind::ReadSeq(9)).await?;
    emit(&phone, &group, Kind::DeliveredSeq(9)).await?;
    let custom = Kind::Custom(v1::Custom {
        r#type: "acme.wave".to_owned(),
        data: vec![1].into(),
    });
    for kind in [TYPING, custom] {
        emit(&phone, &group, kind.clone()).await?;
        assert_eq!(bobs.event().await?, (alice.clone(), kind));
    }
    cast.read(&alice, &group, 1, false).await?;
    assert_eq!(bobs.event().await?, (alice.clone(), Kind::ReadSeq(1)));
    for session in [&mut own.session, &mut idle, &mut carols, &mut stranger] {
        assert_not_watching(session).await?;
    }
    Ok(())
}

#[tokio::test]
async fn watch_replaces_previous_conversations() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let group = cast.group("team", &alice, &[&bob]).await?;
    cast.say(&alice, &group, "m1", "hello").await?;
    let mut alices = Watcher::open(&cast, 2, &alice, &group).await?;
    let mut session = Watcher::open(&cast, 2, &bob, &group).await?.session;

    // A direct conversation can be watched before its first message.
    let ack = watch(&mut session, &[&format!("@{alice}")], &[]).await?;
    let watched: Vec<_> = ack
        .conversations
        .iter()
        .map(|conversation| &conversation.conversation_id)
        .collect();
    assert_eq!((watched, ack.not_found_ids.len()), (vec![&direct], 0));
    assert_eq!(next_update(&mut session, &direct).await?.revision, 0);
    let revision = cast.react(&alice, &group, 2, "👍").await?;
    alices.changes(revision).await?;
    assert_not_watching(&mut session).await?;

    cast.say(&alice, &direct, "m1", "hello").await?;
    cast.react(&alice, &direct, 1, "👍").await?;
    let update = next_update(&mut session, &direct).await?;
    assert_eq!((update.after_revision, update.revision), (0, 1));
    assert_eq!(seqs(&update.messages), [1]);
    Ok(())
}

#[tokio::test]
async fn invalid_watch_keeps_stream_and_previous_lists() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    cast.say(&alice, &direct, "m1", "hello").await?;
    let mut bobs = Watcher::open(&cast, 2, &bob, &direct).await?;
    let many: Vec<String> = (0..201)
        .map(|number| cast.id(&format!("n{number}")))
        .collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    let cases: [(&[&str], &[&str], _, _); 4] = [
        (
            &many[..11],
            &[],
            "TOO_LARGE",
            Some("watched_conversations_max"),
        ),
        (&[], &many, "TOO_LARGE", Some("watched_users_max")),
        (&["a b"], &[], "INVALID_ID", None),
        (&[], &["a b"], "INVALID_ID", None),
    ];
    for (conversations, users, reason, limit) in cases {
        let answer = try_watch(&mut bobs.session, conversations, users).await?;
        let error = answer.expect_err("the Watch must be rejected");
        assert_eq!(Code::from_i32(error.code), Code::InvalidArgument);
        assert_eq!(
            (error.reason.as_str(), error.retry_delay_ms),
            (reason, None)
        );
        assert_eq!(error.metadata.get("limit").map(String::as_str), limit);
    }
    let revision = cast.react(&alice, &direct, 1, "👍").await?;
    assert_eq!(seqs(&bobs.changes(revision).await?), [1]);
    let ack = watch(&mut bobs.session, &many[..10], &many[..200]).await?;
    assert_eq!(ack.not_found_ids, many[..10]);
    Ok(())
}

#[tokio::test]
async fn crowd_of_watchers_gets_changes_but_no_typing_or_pieces() -> Result<()> {
    const WATCHERS: u64 = 101;
    let cast = Cast::new().await?;
    let owner = cast.id("owner");
    let members: Vec<String> = (0..WATCHERS)
        .map(|number| cast.id(&format!("m{number}")))
        .collect();
    let members: Vec<&str> = members.iter().map(String::as_str).collect();
    let group = cast.group("team", &owner, &members).await?;
    cast.say_many(&owner, &group, 2).await?;
    let mut watchers = Vec::new();
    for (node, member) in (1..=3).cycle().zip(&members) {
        watchers.push(Watcher::open(&cast, node, member, &group).await?);
    }
    let (mut owners, _) = cast.open(1, &owner, "phone").await?;
    emit(&owners, &group, TYPING).await?;
    owners.heartbeat(1).await?;
    cast.piece(&owner, &group, "answer", "One").await?;
    for member in &members[..20] {
        cast.react(member, &group, 2, "👍").await?;
    }
    let last = cast.edit(&owner, &group, 3, "edited").await?;
    for (number, watcher) in watchers.iter_mut().enumerate() {
        let changed = watcher.changes(last).await?;
        assert_eq!(seqs(&changed), [2, 3]);
        let reaction = &changed[0].reactions()[0];
        assert_eq!(reaction.count, 20);
        assert!(number < 20 || reaction.own.is_none(), "{reaction:?}");
        assert_not_watching(&mut watcher.session).await?;
    }
    Ok(())
}
