//! Rows of the conversation list: what they have, what moves them, and which ones have changed.

use anyhow::{Context as _, Result};
use carillon_proto::v1::{self, ConversationKind, deletion::Reason};
use carillon_tests::rpc;

use crate::fixtures::{Cast, body, deleted_as, mentioning, reactions, row_ids, state};

fn preview(row: &v1::ConversationSummary) -> Option<&str> {
    row.last_message.as_ref().map(body)
}

fn name(profile: Option<&v1::Profile>) -> Option<&str> {
    profile.map(|profile| profile.name.as_str())
}

fn renamed(name: &str) -> v1::ConversationUpdate {
    v1::ConversationUpdate {
        name: Some(name.to_owned()),
        avatar_url: Some("https://example.com/group.png".to_owned()),
        ..Default::default()
    }
}

#[tokio::test]
async fn rows_have_everything_that_a_list_shows() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let carol = cast.id("carol");
    for (user, name) in [(&alice, "Alice"), (&bob, "Bob"), (&carol, "Carol")] {
        cast.name(user, name).await?;
    }
    let small = cast.group("team", &alice, &[&bob, &carol]).await?;
    let large = cast.large_group(&alice, &[&bob, &carol]).await?;
    for group in [&small, &large] {
        cast.update(&alice, group, renamed("Choir")).await?;
        cast.post(&alice, group, "m1", mentioning(&bob)).await?;
        let last = cast.say(&carol, group, "m2", "la").await?;
        cast.react(&alice, group, last.seq, "👍").await?;
    }
    cast.say(&alice, &direct, "m1", "hello").await?;
    let reply = cast.say(&bob, &direct, "m2", "hi").await?;
    for (conversation, seq) in [(&small, 4), (&large, 2), (&direct, 2)] {
        cast.delivered(&bob, conversation, seq).await?;
    }

    let list = cast.rows(&bob).await?;
    assert_eq!(row_ids(&list), [&direct, &large, &small]);
    assert_eq!(list.unread_total, 5);
    let row = &list.conversations[0];
    assert_eq!(
        (row.kind(), row.name.as_str()),
        (ConversationKind::Direct, "")
    );
    let other = row.other_user.as_ref().context("no other user")?;
    assert_eq!((&other.user_id, other.name.as_str()), (&alice, "Alice"));
    assert!(other.attributes.is_empty() && !other.avatar_url.is_empty());
    assert_eq!(
        (preview(row), name(row.last_sender.as_ref())),
        (Some("hi"), Some("Bob"))
    );
    assert_eq!(row.active_at_ms, reply.sent_at_ms);
    assert_eq!((state(row).last_seq, state(row).unread), (2, 1));
    for (row, last_seq) in list.conversations[1..].iter().zip([5, 4]) {
        assert_eq!(
            (row.kind(), row.name.as_str()),
            (ConversationKind::Group, "Choir")
        );
        assert!(row.other_user.is_none() && !row.avatar_url.is_empty());
        assert_eq!(
            (preview(row), name(row.last_sender.as_ref())),
            (Some("la"), Some("Carol"))
        );
        let last = row.last_message.as_ref().context("no preview")?;
        assert_eq!(
            (row.active_at_ms, reactions(last)),
            (last.sent_at_ms, vec![])
        );
        let own = state(row);
        assert_eq!((own.last_seq, own.unread, own.mentions), (last_seq, 2, 1));
        assert_eq!(own.large, row.conversation_id == large);
    }
    Ok(())
}

#[tokio::test]
async fn only_messages_move_a_row_and_replace_its_preview() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let [carol, dave] = ["carol", "dave"].map(|name| cast.id(name));
    let small = cast.group("team", &alice, &[&bob]).await?;
    let large = cast.large_group(&alice, &[&bob, &carol]).await?;
    for (conversation, in_inbox) in [(&small, 2), (&large, 2), (&direct, 1)] {
        cast.say(&alice, conversation, "m1", "hello").await?;
        cast.delivered(&bob, conversation, in_inbox).await?;
    }
    let shown = |list: &v1::ListConversationsResponse| -> Vec<_> {
        let rows = list.conversations.iter();
        rows.map(|row| {
            (
                row.last_message.clone().map(|last| last.seq),
                row.active_at_ms,
                state(row).unread,
            )
        })
        .collect()
    };
    let before = cast.rows(&bob).await?;
    assert_eq!(row_ids(&before), [&direct, &large, &small]);

    for (group, seq) in [(&small, 2), (&large, 3)] {
        cast.add(&alice, group, &dave).await?;
        cast.react(&alice, group, seq, "👍").await?;
        cast.pin(&alice, group, seq).await?;
        cast.edit(&alice, group, seq, "edited").await?;
        cast.remove(&dave, group, &dave).await?;
        cast.update(&alice, group, renamed("Choir")).await?;
    }
    cast.delivered(&bob, &small, 6).await?;
    let after = cast.rows(&bob).await?;
    assert_eq!(row_ids(&after), row_ids(&before));
    assert_eq!(shown(&after), shown(&before));
    for (row, last_seq) in after.conversations[1..].iter().zip([7, 6]) {
        assert_eq!(
            (preview(row), state(row).last_seq),
            (Some("edited"), last_seq)
        );
    }

    let sent = cast.say(&alice, &small, "m2", "news").await?;
    cast.delivered(&bob, &small, sent.seq).await?;
    assert_eq!(row_ids(&cast.rows(&bob).await?), [&small, &direct, &large]);
    cast.say(&alice, &large, "m2", "news").await?;
    assert_eq!(row_ids(&cast.rows(&bob).await?), [&large, &small, &direct]);
    Ok(())
}

#[tokio::test]
async fn being_added_and_contact_request_move_a_row_without_preview() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let carol = cast.id("carol");
    let group = cast.group("team", &alice, &[]).await?;
    cast.say(&alice, &group, "m1", "before bob").await?;
    cast.say(&alice, &direct, "m1", "hello").await?;
    cast.inbox(&bob, 1).await?;
    cast.add(&alice, &group, &bob).await?;
    cast.inbox(&bob, 2).await?;
    let request = v1::AddContactRequest {
        user_id: bob.clone(),
        message: "hi".to_owned(),
    };
    cast.chat(1)?
        .add_contact(rpc::as_user(&carol, request))
        .await?;
    cast.inbox(&bob, 3).await?;
    let list = cast.rows(&bob).await?;
    assert_eq!(
        row_ids(&list),
        [&rpc::direct_id(&bob, &carol), &group, &direct]
    );
    let previews: Vec<_> = list.conversations.iter().map(preview).collect();
    assert_eq!(previews, [None, None, Some("hello")]);
    Ok(())
}

#[tokio::test]
async fn preview_shows_deletion_and_skips_hidden_messages() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    let small = cast.group("team", &alice, &[&bob]).await?;
    let large = cast.large_group(&alice, &[&bob, &carol]).await?;
    for (group, last, in_inbox) in [(&small, 4, 5), (&large, 5, 2)] {
        cast.say_many(&alice, group, 3).await?;
        cast.delete(&alice, group, last).await?;
        cast.delivered(&bob, group, in_inbox).await?;
        let row = cast.row(&bob, group).await?;
        assert_eq!(state(&row).unread, 2);
        let deleted = row.last_message.context("no preview")?;
        assert_eq!(
            (deleted.seq, deleted_as(&deleted)),
            (last, Some(Reason::Sender))
        );

        cast.hide(&bob, group, &[last - 1, last]).await?;
        let row = cast.row(&bob, group).await?;
        assert_eq!((preview(&row), state(&row).unread), (Some("0"), 1));
        cast.hide(&bob, group, &[last - 2]).await?;
        let row = cast.row(&bob, group).await?;
        assert_eq!((preview(&row), state(&row).unread), (None, 0));
    }
    Ok(())
}

#[tokio::test]
async fn hidden_conversation_returns_with_a_message_but_not_with_a_join() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol, dave] = ["alice", "bob", "carol", "dave"].map(|name| cast.id(name));
    let small = cast.group("team", &alice, &[&bob]).await?;
    let large = cast.large_group(&alice, &[&bob, &carol]).await?;
    for group in [&small, &large] {
        cast.say(&alice, group, "m1", "hello").await?;
        cast.delivered(&bob, group, 2).await?;
        cast.hide_conversation(&bob, group).await?;
        cast.add(&alice, group, &dave).await?;
    }
    cast.delivered(&bob, &small, 3).await?;
    assert_eq!(cast.rows(&bob).await?.conversations, []);
    cast.say(&alice, &small, "m2", "news").await?;
    cast.delivered(&bob, &small, 4).await?;
    cast.say(&alice, &large, "m2", "news").await?;
    assert_eq!(row_ids(&cast.rows(&bob).await?), [&large, &small]);
    Ok(())
}

#[tokio::test]
async fn changed_rows_are_exact_with_large_groups() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let mut channels = Vec::new();
    for name in ["news", "sports", "weather"] {
        let channel = cast.channel(name, &alice).await?;
        cast.join(&bob, &channel).await?;
        cast.say(&alice, &channel, "m1", "hello").await?;
        channels.push(channel);
    }
    let (news, sports, weather) = (&channels[0], &channels[1], &channels[2]);
    cast.say(&alice, &direct, "m1", "hello").await?;
    cast.inbox(&bob, 4).await?;
    let mut last = cast.rows(&bob).await?;
    // Each response continues from the previous one, so a change must come exactly once.
    let mut expect = async |changed: &[&str], unread_total: u64| {
        let list = cast.rows_after(&bob, &last).await?;
        assert_eq!(row_ids(&list), changed);
        assert_eq!(
            (list.unread_total, list.badge),
            (unread_total, unread_total)
        );
        last = cast.rows_after(&bob, &list).await?;
        assert_eq!(last.conversations, []);
        anyhow::Ok(list.conversations)
    };
    expect(&[], 4).await?;

    cast.react(&alice, news, 3, "👍").await?;
    cast.react(&alice, &direct, 1, "👍").await?;
    cast.name(&alice, "Alice").await?;
    expect(&[], 4).await?;

    cast.say(&alice, sports, "m2", "goal").await?;
    let rows = expect(&[sports], 5).await?;
    assert_eq!(
        (preview(&rows[0]), state(&rows[0]).unread),
        (Some("goal"), 2)
    );

    cast.edit(&alice, news, 3, "edited").await?;
    assert_eq!(preview(&expect(&[news], 5).await?[0]), Some("edited"));

    cast.say(&alice, &direct, "m2", "there?").await?;
    cast.delivered(&bob, &direct, 2).await?;
    cast.say(&alice, weather, "m2", "rain").await?;
    expect(&[weather, &direct], 7).await?;

    cast.read(&bob, sports, 4, false).await?;
    expect(&[sports], 5).await?;

    cast.remove(&bob, weather, &bob).await?;
    cast.delivered(&bob, weather, 5).await?;
    assert!(state(&expect(&[weather], 3).await?[0]).hidden);
    cast.say(&alice, weather, "m3", "snow").await?;
    expect(&[], 3).await?;
    Ok(())
}
