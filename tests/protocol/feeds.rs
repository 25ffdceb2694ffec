//! Posts, followers, and streams that watch their feed.

use std::time::Duration;

use anyhow::{Context as _, Result};
use carillon_client::{BackendClient, Credentials};
use carillon_proto::v1::client_frame::Frame as FromClient;
use carillon_proto::v1::{self, server_frame::Frame};
use carillon_tests::rpc;
use carillon_tests::session::Session;
use tonic::{Code, Status};

use crate::fixtures::{Cast, body, newest};

/// Posts of different authors are ordered by the cluster times of their leaders, which differ by less.
const CLOCKS_APART_MAX: Duration = Duration::from_millis(20);
/// Maximum number of frames until a feed has the expected texts.
const FRAMES_MAX: usize = 10;

pub fn posts(author: &str) -> String {
    format!("posts:{author}")
}

fn threshold(members: u32) -> v1::ConversationUpdate {
    v1::ConversationUpdate {
        large_group_threshold: Some(members),
        ..Default::default()
    }
}

pub fn join_rule(rule: v1::JoinRule) -> v1::ConversationUpdate {
    v1::ConversationUpdate {
        join_rule: rule.into(),
        ..Default::default()
    }
}

impl Cast {
    pub async fn follow(&self, user: &str, author: &str) -> Result<v1::Author, Status> {
        let user_id = author.to_owned();
        let request = rpc::as_user(user, v1::FollowRequest { user_id });
        let answer = self.client(2).follow(request).await?;
        Ok(answer.into_inner().author.unwrap_or_default())
    }

    /// Posts a word, and returns its `seq`.
    async fn publish(&self, author: &str, word: &str) -> Result<u64> {
        Ok(self.say(author, &posts(author), word, word).await?.seq)
    }

    async fn watch_feed(&self, user: &str) -> Result<Session> {
        let (mut session, _) = self.open(1, user, "phone").await?;
        let watch = v1::Watch {
            feed: true,
            ..Default::default()
        };
        session.request(FromClient::Watch(watch)).await?;
        Ok(session)
    }

    /// Reads the feed after each frame, as a live view does, until it has these texts.
    async fn shows(&self, (session, user): (&mut Session, &str), texts: &[&str]) -> Result<()> {
        let mut shown = Vec::new();
        for _ in 0..FRAMES_MAX {
            let is_change = |frame: &Frame| matches!(frame, Frame::FeedChanged(_)).then_some(());
            let frame = session.expect("a FeedChanged", is_change).await;
            frame.with_context(|| format!("the feed has {shown:?} instead of {texts:?}"))?;
            shown = self.feed(user, 2, false).await?;
            if shown == texts {
                return Ok(());
            }
        }
        anyhow::bail!("the feed has {shown:?} instead of {texts:?}")
    }
}

#[tokio::test]
async fn follows_and_blocks_show_at_once() -> Result<()> {
    let cast = Cast::new().await?;
    let [ann, star, reader] = ["ann", "star", "reader"].map(|name| cast.id(name));
    cast.update(&star, &posts(&star), threshold(0)).await?;
    for (author, word) in [(&ann, "a1"), (&star, "s1"), (&reader, "r1"), (&ann, "a2")] {
        cast.publish(author, word).await?;
        tokio::time::sleep(CLOCKS_APART_MAX).await;
    }
    assert_eq!(cast.feed(&reader, 50, false).await?, ["r1"]);
    let page = cast.page(&reader, newest(&posts(&ann))).await?;
    assert_eq!(page.messages.len(), 2, "open posts need no follow");
    for author in [&ann, &star] {
        let followed = cast.follow(&reader, author).await?;
        assert_eq!(followed.state(), v1::FollowState::Following);
        assert_eq!(followed.follower_count, 1);
    }
    for (page_size, with_inbox) in [(50, false), (1, false), (1, true)] {
        let feed = cast.feed(&reader, page_size, with_inbox).await?;
        assert_eq!(feed, ["a2", "r1", "s1", "a1"], "in pages of {page_size}");
    }
    let history = cast.history(&reader, &posts(&ann)).await?;
    assert_eq!(history.iter().map(body).collect::<Vec<_>>(), ["a1", "a2"]);
    cast.react(&reader, &posts(&ann), 1, "👍").await?;
    let written = cast.post(&reader, &posts(&ann), "m", rpc::text("x")).await;
    rpc::assert_rejected(written, Code::PermissionDenied, "INSUFFICIENT_ROLE");
    let added = cast.add(&ann, &posts(&ann), &star).await;
    rpc::assert_rejected(added, Code::FailedPrecondition, "NOT_A_GROUP");
    let list = cast.rows(&reader).await?;
    assert_eq!((list.conversations.len(), list.badge), (0, 0));

    cast.shadow_block(&star, &reader).await?;
    assert_eq!(cast.feed(&reader, 50, false).await?, ["a2", "r1", "a1"]);
    let hidden = cast.page(&reader, newest(&posts(&star))).await;
    rpc::assert_rejected(hidden, Code::NotFound, "CONVERSATION_NOT_FOUND");
    let user_id = ann.clone();
    let request = rpc::as_user(&reader, v1::UnfollowRequest { user_id });
    cast.client(1).unfollow(request).await?;
    assert_eq!(cast.feed(&reader, 50, false).await?, ["r1"]);
    let request = rpc::as_user(&reader, v1::ListFollowingRequest::default());
    let following = cast.client(3).list_following(request).await?;
    assert_eq!(following.into_inner().user_ids, [star.as_str()]);
    Ok(())
}

#[tokio::test]
async fn watching_stream_learns_of_each_change() -> Result<()> {
    let cast = Cast::new().await?;
    let [ann, reader] = ["ann", "reader"].map(|name| cast.id(name));
    let closed = join_rule(v1::JoinRule::OnRequest);
    cast.update(&ann, &posts(&ann), closed).await?;
    let first = cast.publish(&ann, "first").await?;
    let asked = cast.follow(&reader, &ann).await?;
    assert_eq!(asked.state(), v1::FollowState::Requested);
    let hidden = cast.page(&reader, newest(&posts(&ann))).await;
    rpc::assert_rejected(hidden, Code::NotFound, "CONVERSATION_NOT_FOUND");
    let mut phone = cast.watch_feed(&reader).await?;
    cast.shows((&mut phone, &reader), &[]).await?;

    let user_ids = vec![reader.clone()];
    let request = rpc::as_user(&ann, v1::AddFollowersRequest { user_ids });
    cast.client(1).add_followers(request).await?;
    assert_eq!(cast.feed(&reader, 50, false).await?, ["first"]);
    cast.shows((&mut phone, &reader), &["first"]).await?;
    cast.edit(&ann, &posts(&ann), first, "edited").await?;
    cast.shows((&mut phone, &reader), &["edited"]).await?;
    cast.update(&ann, &posts(&ann), threshold(0)).await?;
    cast.delete(&ann, &posts(&ann), first).await?;
    cast.shows((&mut phone, &reader), &[]).await?;
    // The second of these is certain to come after the frames about the new subscription.
    cast.publish(&ann, "one").await?;
    cast.shows((&mut phone, &reader), &["one"]).await?;
    cast.publish(&ann, "two").await?;
    cast.shows((&mut phone, &reader), &["two", "one"]).await?;

    let user_ids = vec![reader.clone()];
    let request = rpc::as_user(&ann, v1::RemoveFollowersRequest { user_ids });
    cast.client(1).remove_followers(request).await?;
    assert!(cast.feed(&reader, 50, false).await?.is_empty());
    let again = cast.follow(&reader, &ann).await;
    rpc::assert_rejected(again, Code::PermissionDenied, "JOIN_REQUEST_REJECTED");
    Ok(())
}

/// Hides and shows the posts of an author with this threshold, while a follower watches.
async fn moderate_watched_author(cast: &Cast, members: u32) -> Result<()> {
    let [ann, reader] = ["ann", "reader"].map(|name| cast.id(&format!("{name}{members}")));
    let backend = BackendClient::new(&[cast.address(3).to_owned()], Credentials::default())?;
    cast.update(&ann, &posts(&ann), threshold(members)).await?;
    cast.publish(&ann, "kept").await?;
    let spam = cast.publish(&ann, "spam").await?;
    cast.follow(&reader, &ann).await?;
    let mut phone = cast.watch_feed(&reader).await?;
    cast.shows((&mut phone, &reader), &["spam", "kept"]).await?;
    // A frame about the subscription can stand in for a missing one, but only in the first step.
    let request = v1::DeleteMessagesRequest {
        conversation_id: posts(&ann),
        seqs: vec![spam],
        ..Default::default()
    };
    backend.call(request).await?;
    cast.shows((&mut phone, &reader), &["kept"]).await?;
    backend.ban_user(&ann, None, "").await?;
    cast.shows((&mut phone, &reader), &[]).await?;
    let user_id = ann.clone();
    backend.call(v1::ReactivateUserRequest { user_id }).await?;
    cast.shows((&mut phone, &reader), &["kept"]).await?;
    let user_id = ann.clone();
    backend.call(v1::DeleteUserRequest { user_id }).await?;
    let next = cast.feed(&reader, 50, false).await?;
    assert!(next.is_empty(), "{ann} is deleted, but shows {next:?}");
    cast.shows((&mut phone, &reader), &[]).await?;
    let user_id = ann.clone();
    backend.call(v1::ReactivateUserRequest { user_id }).await?;
    cast.shows((&mut phone, &reader), &["kept"]).await?;
    cast.shadow_block(&reader, &ann).await?;
    cast.shows((&mut phone, &reader), &[]).await
}

#[tokio::test]
async fn watching_stream_learns_of_moderation() -> Result<()> {
    let cast = Cast::new().await?;
    tokio::try_join!(
        moderate_watched_author(&cast, 500),
        moderate_watched_author(&cast, 0),
    )?;
    Ok(())
}

#[tokio::test]
async fn opening_the_posts_approves_the_requests_of_all_but_blocked_users() -> Result<()> {
    let cast = Cast::new().await?;
    let [ann, bob, eve] = ["ann", "bob", "eve"].map(|name| cast.id(name));
    let counts = async || {
        let user_id = ann.clone();
        let request = rpc::as_user(&ann, v1::GetAuthorRequest { user_id });
        let own = cast.client(1).get_author(request).await?.into_inner();
        let own = own.author.unwrap_or_default();
        anyhow::Ok((own.follower_count, own.request_count))
    };
    let closed = join_rule(v1::JoinRule::OnRequest);
    cast.update(&ann, &posts(&ann), closed).await?;
    cast.publish(&ann, "first").await?;
    for user in [&bob, &eve] {
        cast.follow(user, &ann).await?;
    }
    cast.shadow_block(&ann, &eve).await?;
    assert_eq!(counts().await?, (0, 1));
    let open = join_rule(v1::JoinRule::Public);
    cast.update(&ann, &posts(&ann), open).await?;
    assert_eq!(cast.feed(&bob, 50, false).await?, ["first"]);
    assert_eq!(counts().await?, (1, 0));
    Ok(())
}

#[tokio::test]
async fn feed_has_small_channels_and_no_chats() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let request = v1::CreateConversationRequest {
        conversation_id: cast.id("news"),
        request_id: "create".to_owned(),
        kind: v1::ConversationKind::Channel.into(),
        update: Some(threshold(500)),
        ..Default::default()
    };
    let news = request.conversation_id.clone();
    let request = rpc::as_user(&alice, request);
    cast.client(1).create_conversation(request).await?;
    cast.say(&alice, &news, "m1", "before").await?;
    cast.join(&bob, &news).await?;
    cast.say(&alice, &direct, "m1", "private").await?;
    let last = cast.say(&alice, &news, "m2", "after").await?;
    cast.delivered(&bob, &news, last.seq).await?;
    assert_eq!(cast.feed(&bob, 1, false).await?, ["after", "before"]);
    Ok(())
}

#[tokio::test]
async fn feed_page_leaves_out_the_messages_that_the_client_has() -> Result<()> {
    let cast = Cast::new().await?;
    let ann = cast.id("ann");
    let request = |known: &[u8]| {
        let request = v1::ListFeedRequest {
            known_digests: known.to_vec().into(),
            ..Default::default()
        };
        rpc::as_user(&ann, request)
    };
    let mut seqs = Vec::new();
    for word in ["a", "b", "c", "d", "e"] {
        seqs.push(cast.publish(&ann, word).await?);
    }
    let first = cast.client(2).list_feed(request(&[])).await?.into_inner();
    assert_eq!((first.messages.len(), first.digests.len()), (5, 30));

    cast.delete(&ann, &posts(&ann), seqs[1]).await?;
    cast.edit(&ann, &posts(&ann), seqs[2], "edited").await?;
    let added = cast.publish(&ann, "f").await?;
    let next = cast
        .client(1)
        .list_feed(request(&first.digests[..]))
        .await?
        .into_inner();
    let sent: Vec<_> = next.messages.iter().map(|message| message.seq).collect();
    assert_eq!(sent, [added, seqs[2]]);
    let runs = (next.known_runs.iter()).map(|run| (run.page_index, run.known_index, run.count));
    assert_eq!(runs.collect::<Vec<_>>(), [(1, 0, 2), (4, 4, 1)]);

    let too_many = cast.client(2).list_feed(request(&[0; 3_006])).await;
    assert_eq!(
        too_many.expect_err("over the limit").code(),
        Code::InvalidArgument
    );
    Ok(())
}
