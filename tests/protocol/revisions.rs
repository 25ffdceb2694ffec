//! How a device learns about changed messages: by revision, from its inbox, and from the timeline
//! of a large group.

use anyhow::{Context as _, Result};
use carillon_proto::v1::{
    self, deletion::Reason, list_messages_request::Start, server_frame::Frame,
};
use carillon_tests::session::Session;

use crate::fixtures::{Cast, body, deleted_as, newest, reactions, seqs, starting};

fn changed_after(conversation: &str, revision: u64) -> v1::ListMessagesRequest {
    starting(conversation, Start::ChangedAfterRevision(revision))
}

/// Waits for an entry of a conversation that is pushed from the inbox or from the timeline.
async fn pushed(session: &mut Session, seq: u64) -> Result<v1::Message> {
    let entry = session.expect("an entry", |frame| {
        let message = match frame {
            Frame::InboxEntry(entry) => entry.message.as_ref()?,
            Frame::TimelineMessage(message) => message,
            _ => return None,
        };
        (message.seq == seq).then(|| message.clone())
    });
    entry.await
}

#[tokio::test]
async fn changes_have_each_message_once_in_its_present_form() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    cast.say_many(&alice, &direct, 6).await?;
    cast.react(&bob, &direct, 6, "👀").await?;
    let opened = cast.page(&bob, newest(&direct)).await?;
    assert_eq!(opened.revision, 1);

    let revisions = [
        cast.react(&bob, &direct, 1, "👍").await?,
        cast.edit(&alice, &direct, 2, "a secret").await?,
        cast.pin(&bob, &direct, 3).await?,
        cast.edit(&alice, &direct, 1, "edited").await?,
        cast.delete(&alice, &direct, 2).await?,
        cast.react(&alice, &direct, 1, "👍").await?,
    ];
    assert_eq!(revisions, [2, 3, 4, 5, 6, 7]);
    let request = v1::ListMessagesRequest {
        without_deleted: true,
        ..changed_after(&direct, opened.revision)
    };
    let changes = cast.page(&bob, request).await?;
    assert_eq!(seqs(&changes.messages), [3, 2, 1]);
    assert_eq!((changes.revision, changes.reset), (7, false));
    assert_eq!((changes.covered_from, changes.covered_to), (0, 0));
    assert_eq!(changes.next_page_token, "");
    assert_eq!(deleted_as(&changes.messages[1]), Some(Reason::Sender));
    assert_eq!(body(&changes.messages[2]), "edited");
    assert_eq!(reactions(&changes.messages[2]), [("👍", 2, Some(true))]);

    // A device that applies the changes has the same as one that lists the messages again.
    let mut kept = opened.messages;
    for message in &mut kept {
        if let Some(changed) = changes
            .messages
            .iter()
            .find(|changed| changed.seq == message.seq)
        {
            message.clone_from(changed);
        }
    }
    assert_eq!(kept, cast.page(&bob, newest(&direct)).await?.messages);

    for (revision, min_seq, expected) in [
        (0, 0, &[6, 3, 2, 1][..]),
        (0, 3, &[6, 3]),
        (5, 0, &[2, 1]),
        (7, 0, &[]),
    ] {
        let request = v1::ListMessagesRequest {
            min_seq,
            ..changed_after(&direct, revision)
        };
        let page = cast.page(&bob, request).await?;
        assert_eq!(seqs(&page.messages), expected, "after {revision}");
        assert_eq!((page.revision, page.reset), (7, false));
    }
    Ok(())
}

#[tokio::test]
async fn changes_continue_from_token_or_revision_of_any_page() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    cast.say_many(&alice, &direct, 5).await?;
    for seq in [1, 2, 3, 4, 5] {
        cast.react(&bob, &direct, seq, "👍").await?;
    }
    cast.react(&alice, &direct, 2, "👍").await?;
    let order = [1, 3, 4, 5, 2];
    let request = v1::ListMessagesRequest {
        page_size: 2,
        ..changed_after(&direct, 0)
    };
    let pages = cast.pages(&bob, request).await?;
    assert_eq!(seqs(pages.iter().flat_map(|page| &page.messages)), order);
    let mut read = 0;
    for page in &pages {
        read += page.messages.len();
        let rest = cast
            .page(&bob, changed_after(&direct, page.revision))
            .await?;
        assert_eq!(seqs(&rest.messages), order[read..]);
    }
    Ok(())
}

#[tokio::test]
async fn changes_reset_when_revision_is_unknown() -> Result<()> {
    let cast = Cast::new().await?;
    let owner = cast.id("owner");
    let group = cast.group("team", &owner, &[]).await?;
    cast.say_many(&owner, &group, 2).await?;
    cast.pin(&owner, &group, 2).await?;
    cast.pin(&owner, &group, 3).await?;

    let last = 2;
    let page = cast.page(&owner, newest(&group)).await?;
    assert_eq!((seqs(&page.messages), page.revision), (vec![3, 2, 1], last));
    for (revision, reset, expected) in [
        (0, false, &[2, 3][..]),
        (1, false, &[3]),
        (last, false, &[]),
        (last + 1, true, &[]),
        (u64::MAX, true, &[]),
    ] {
        let page = cast.page(&owner, changed_after(&group, revision)).await?;
        assert_eq!(page.reset, reset, "after {revision}");
        assert_eq!(seqs(&page.messages), expected, "after {revision}");
    }
    Ok(())
}

#[tokio::test]
async fn changes_have_no_content_that_caller_may_not_see() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, _) = cast.pair();
    let group = cast.group("team", &alice, &[]).await?;
    cast.say(&alice, &group, "m1", "early").await?;
    cast.add(&alice, &group, &bob).await?;
    cast.say_many(&alice, &group, 2).await?;
    cast.delivered(&bob, &group, 5).await?;
    cast.hide(&bob, &group, &[4]).await?;
    for (seq, text) in [(2, "secret"), (4, "secret"), (5, "public")] {
        cast.edit(&alice, &group, seq, text).await?;
    }
    let page = cast.page(&bob, changed_after(&group, 0)).await?;
    assert_eq!(page.revision, 3);
    assert!(!seqs(&page.messages).contains(&2), "{page:?}");
    assert!(!format!("{page:?}").contains("secret"), "{page:?}");
    assert_eq!(page.messages.last().map(body), Some("public"));

    // The inbox has no entry about the message from before the join.
    cast.delivered(&bob, &group, 8).await?;
    let inbox = cast.inbox(&bob, 1).await?;
    let messages = inbox.iter().filter_map(|entry| entry.message.as_ref());
    assert!(!seqs(messages).contains(&6), "{inbox:?}");
    assert!(!format!("{inbox:?}").contains("secret"), "{inbox:?}");
    Ok(())
}

#[tokio::test]
async fn inbox_entries_of_edits_and_deletions_carry_the_message() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let (mut phone, _) = cast.open(3, &bob, "phone").await?;
    cast.say(&alice, &direct, "m1", "helo").await?;
    cast.react(&bob, &direct, 1, "👍").await?;
    let revision = cast.edit(&alice, &direct, 1, "a secret").await?;
    for (entry, own) in [
        (pushed(&mut phone, 2).await?, None),
        (cast.delivered(&bob, &direct, 2).await?, Some(true)),
    ] {
        assert!(entry.unlisted, "{entry:?}");
        let message = entry.changed_message().context("no edited message")?;
        assert_eq!((message.seq, body(message)), (1, "a secret"));
        assert_eq!((&message.sender_id, message.revision()), (&alice, revision));
        assert_eq!(reactions(message), [("👍", 1, own)]);
    }
    let revision = cast.delete(&alice, &direct, 1).await?;
    for entry in [
        pushed(&mut phone, 3).await?,
        cast.delivered(&bob, &direct, 3).await?,
    ] {
        assert!(entry.unlisted, "{entry:?}");
        let message = entry.changed_message().context("no deleted message")?;
        assert_eq!((message.seq, message.revision()), (1, revision));
        assert_eq!(deleted_as(message), Some(Reason::Sender));
    }
    let inbox = cast.inbox(&bob, 3).await?;
    assert!(!format!("{inbox:?}").contains("secret"), "{inbox:?}");
    Ok(())
}

#[tokio::test]
async fn timeline_of_large_group_carries_only_edits_that_member_may_see() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol, dave] = ["alice", "bob", "carol", "dave"].map(|name| cast.id(name));
    let group = cast.large_group(&alice, &[&bob, &carol]).await?;
    cast.say(&alice, &group, "m1", "early").await?;
    cast.add(&alice, &group, &dave).await?;
    let mut sessions = Vec::new();
    for (user, entries) in [(&bob, 2), (&dave, 1)] {
        cast.inbox(user, entries).await?;
        let (mut session, _) = cast.open(2, user, "phone").await?;
        let head = session.expect("the head of the timeline", |frame| match frame {
            Frame::TimelineHead(head) if head.conversation_id == group => Some(head.last_seq),
            _ => None,
        });
        assert_eq!(head.await?, 4);
        sessions.push(session);
    }
    cast.edit(&alice, &group, 3, "secret").await?;
    for (session, expected) in sessions.iter_mut().zip([Some("secret"), None]) {
        let entry = pushed(session, 5).await?;
        assert!(entry.unlisted, "{entry:?}");
        assert_eq!(entry.changed_message().map(body), expected);
    }
    Ok(())
}
