//! Posts, followers, reposts, the search of posts and replies, and streams that watch their feed.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::{BackendClient, Credentials};
use carillon_proto::limits::PAGE_BYTES_MAX;
use carillon_proto::v1::attachment::Kind;
use carillon_proto::v1::client_frame::Frame as FromClient;
use carillon_proto::v1::system_message::Change;
use carillon_proto::v1::{self, server_frame::Frame};
use carillon_tests::session::Session;
use carillon_tests::{eventually, rpc};
use tonic::{Code, Status};

use crate::fixtures::{Cast, body, change, deleted_as, mentioning, newest, reactions, state};
use crate::threads::conversation;

/// Posts of different authors are ordered by the cluster times of their leaders, which differ by less.
const CLOCKS_APART_MAX: Duration = Duration::from_millis(20);
/// Maximum number of frames until a feed has the expected texts.
const FRAMES_MAX: usize = 10;
/// Time limit until the search index or a timer has followed a change.
const SHOWN_LIMIT: Duration = Duration::from_secs(20);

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

/// A post that has only a repost, or also a text.
pub fn repost(text: &str, conversation_id: &str, seq: u64) -> v1::Content {
    let repost = v1::Repost {
        conversation_id: conversation_id.to_owned(),
        seq,
        original: None,
    };
    v1::Content {
        attachments: vec![v1::Attachment {
            fallback: "Repost".to_owned(),
            kind: Some(Kind::Repost(repost)),
        }],
        ..rpc::text(text)
    }
}

pub fn original(message: &v1::Message) -> Option<&v1::Message> {
    match &message.content()?.attachments.first()?.kind {
        Some(Kind::Repost(repost)) => repost.original.as_deref(),
        _ => None,
    }
}

fn of_posts(query: &str) -> v1::SearchRequest {
    v1::SearchRequest {
        query: query.to_owned(),
        posts: true,
        ..Default::default()
    }
}

impl Cast {
    /// Posts a content with a new id, and returns its `seq`.
    async fn share(&self, author: &str, content: v1::Content) -> Result<u64, Status> {
        let id = self.another().id("post");
        self.post(author, &posts(author), &id, content).await
    }

    async fn feed_page(&self, user: &str, page_token: String) -> Result<v1::ListFeedResponse> {
        let request = v1::ListFeedRequest {
            page_token,
            ..Default::default()
        };
        let request = rpc::as_user(user, request);
        Ok(self.client(2).list_feed(request).await?.into_inner())
    }

    /// Searches until the hits have these texts, in any order, and the counts have no others.
    async fn finds(
        &self,
        user: &str,
        request: &v1::SearchRequest,
        texts: &[&str],
    ) -> Result<v1::SearchResponse> {
        let mut expected = texts.to_vec();
        expected.sort_unstable();
        eventually(SHOWN_LIMIT, async || {
            let request = rpc::as_user(user, request.clone());
            let page = self.client(3).search(request).await?.into_inner();
            let mut found = Vec::from_iter(page.hits.iter().map(|hit| hit.snippet.as_str()));
            found.sort_unstable();
            let counted: u64 = page.conversations.iter().map(|one| one.hits).sum();
            let is_exact = page.total == counted && counted == texts.len() as u64;
            ensure!(found == expected && is_exact, "{user} finds {page:?}");
            Ok(page)
        })
        .await
    }
}

#[tokio::test]
async fn repost_shows_its_original_as_the_reader_sees_it_now() -> Result<()> {
    let cast = Cast::new().await?;
    let [ann, bob, cy] = ["ann", "bob", "cy"].map(|name| cast.id(name));
    let seq = cast.publish(&ann, "first").await?;
    let plain = cast.share(&bob, repost("", &posts(&ann), seq)).await?;
    let quote = repost("quote", &posts(&bob), plain);
    let quoted = cast.share(&bob, quote).await?;
    cast.share(&bob, repost("", &posts(&ann), seq)).await?;
    cast.follow(&cy, &bob).await?;
    let before = cast.feed_page(&cy, String::new()).await?;

    cast.edit(&ann, &posts(&ann), seq, "edited").await?;
    let after = cast.feed_page(&cy, String::new()).await?;
    assert_ne!(after.digests, before.digests);
    let page = cast.page(&cy, newest(&posts(&bob))).await?;
    assert_eq!((after.messages.len(), page.messages.len()), (3, 3));
    for message in after.messages.iter().chain(&page.messages) {
        let shown = original(message).context("no original")?;
        assert_eq!((&shown.sender_id, body(shown)), (&ann, "edited"));
    }
    assert!(page.profiles.iter().any(|profile| profile.user_id == ann));
    let found = of_posts(&format!("quote from:{bob}"));
    let found = cast.finds(&cy, &found, &["quote\nRepost"]).await?;
    let hit = found.hits[0].message.as_ref();
    assert_eq!(hit.and_then(original).map(body), Some("edited"));

    cast.shadow_block(&ann, &cy).await?;
    assert_eq!(cast.feed(&cy, 1, false).await?, ["quote"]);
    assert_eq!(cast.feed(&bob, 1, false).await?, ["", "quote", ""]);
    let hidden = cast.feed_page(&cy, String::new()).await?;
    let shown = original(&hidden.messages[0]).context("no original")?;
    assert_eq!(deleted_as(shown), Some(v1::deletion::Reason::Hidden));
    cast.delete(&ann, &posts(&ann), seq).await?;
    assert_eq!(cast.feed(&bob, 2, false).await?, ["quote"]);

    // The author can still edit the quote, with the content that they have read.
    let request = v1::EditMessageRequest {
        conversation_id: posts(&bob),
        seq: quoted,
        content: page.messages[1].content().cloned(),
    };
    let request = rpc::as_user(&bob, request);
    cast.client(1).edit_message(request).await?;
    let request = v1::ReadMessagesRequest {
        conversation_id: posts(&bob),
        reason: "a test".to_owned(),
        ..Default::default()
    };
    let backend = BackendClient::new(&[cast.address(3).to_owned()], Credentials::default())?;
    let stored = backend.call(request).await?.messages;
    assert!(stored.iter().all(|message| original(message).is_none()));
    Ok(())
}

#[tokio::test]
async fn repost_needs_a_post_that_its_sender_can_read() -> Result<()> {
    let cast = Cast::new().await?;
    let (ann, bob, direct) = cast.pair();
    let seq = cast.publish(&ann, "first").await?;
    cast.say(&ann, &direct, "m1", "private").await?;
    let valid = repost("", &posts(&ann), seq);
    let mut twice = valid.clone();
    twice.attachments.extend(valid.attachments.clone());
    let mut forward = valid.clone();
    forward.attachments[0].kind = Some(Kind::Forwarded(v1::Forwarded {
        messages: vec![v1::ForwardedMessage {
            sender_id: ann.clone(),
            content: Some(valid.clone()),
            ..Default::default()
        }],
        ..Default::default()
    }));
    for content in [twice, forward, repost("", &direct, 1)] {
        let sent = cast.share(&bob, content).await;
        rpc::assert_rejected(sent, Code::InvalidArgument, "INVALID_CONTENT");
    }
    let in_chat = cast.post(&bob, &direct, "m2", valid.clone()).await;
    rpc::assert_rejected(in_chat, Code::InvalidArgument, "INVALID_CONTENT");
    let closed = join_rule(v1::JoinRule::OnRequest);
    cast.update(&ann, &posts(&ann), closed).await?;
    for content in [valid, repost("", &posts(&bob), 99)] {
        let sent = cast.share(&bob, content).await;
        rpc::assert_rejected(sent, Code::NotFound, "MESSAGE_NOT_FOUND");
    }
    Ok(())
}

#[tokio::test]
async fn pages_of_reposts_count_the_bytes_of_their_originals() -> Result<()> {
    const REPOSTS: usize = 20;
    let cast = Cast::new().await?;
    let (ann, bob, _) = cast.pair();
    let seq = cast.share(&ann, rpc::text("x".repeat(60_000))).await?;
    for _ in 0..REPOSTS {
        cast.share(&bob, repost("", &posts(&ann), seq)).await?;
    }
    let pages = cast.pages(&bob, newest(&posts(&bob))).await?;
    let listed = Vec::from_iter(pages.iter().map(|page| page.messages.len()));
    let first = cast.feed_page(&bob, String::new()).await?;
    let second = cast.feed_page(&bob, first.next_page_token).await?;
    for sizes in [listed, vec![first.messages.len(), second.messages.len()]] {
        assert!(sizes[0] * 60_000 <= PAGE_BYTES_MAX as usize, "{sizes:?}");
        assert_eq!(sizes.iter().sum::<usize>(), REPOSTS);
    }
    Ok(())
}

#[tokio::test]
async fn search_of_posts_counts_only_those_that_the_caller_may_read() -> Result<()> {
    let cast = Cast::new().await?;
    let [ann, bob, eve, cy] = ["ann", "bob", "eve", "cy"].map(|name| cast.id(name));
    let word = cast.id("été").replace('.', "x");
    let [public, private, blocked] = ["a", "b", "e"].map(|start| format!("{start} #{word}"));
    let closed = join_rule(v1::JoinRule::OnRequest);
    cast.update(&bob, &posts(&bob), closed).await?;
    for (author, text) in [(&ann, &public), (&bob, &private), (&eve, &blocked)] {
        cast.share(author, rpc::text(text)).await?;
    }
    cast.share(&ann, rpc::text(&word)).await?;
    let chat = rpc::direct_id(&ann, &cy);
    cast.say(&ann, &chat, "m1", &public).await?;
    cast.shadow_block(&eve, &cy).await?;

    let tag = of_posts(&format!("#{}", word.to_uppercase()));
    let all = [public.as_str(), &private, &blocked];
    cast.finds(&bob, &tag, &all).await?;
    let page = cast.finds(&cy, &tag, &[&public]).await?;
    assert_eq!(page.next_page_token, "");
    cast.finds(&cy, &of_posts(&word), &[&public, &word]).await?;
    let both = v1::SearchRequest {
        conversation_id: posts(&ann),
        ..tag
    };
    let answer = cast.client(1).search(rpc::as_user(&cy, both)).await;
    rpc::assert_rejected(answer, Code::InvalidArgument, "INVALID_FILTER");
    Ok(())
}

#[tokio::test]
async fn search_finds_each_reply_once_where_the_caller_sees_the_root() -> Result<()> {
    let cast = Cast::new().await?;
    let [ann, bob, cy] = ["ann", "bob", "cy"].map(|name| cast.id(name));
    let team = cast.group("team", &ann, &[&bob, &cy]).await?;
    let mut roots = Vec::new();
    for text in ["otter one", "otter two"] {
        let root = cast.say(&ann, &team, &text[6..], "root").await?.seq;
        let thread = rpc::thread_id(&team, root);
        let reply = cast.say(&bob, &thread, "m1", text).await?.seq;
        cast.delivered(&ann, &thread, reply).await?;
        cast.delivered(&cy, &team, root).await?;
        roots.push((root, thread, reply));
    }
    let request = |query: &str, conversation_id: &str| v1::SearchRequest {
        query: query.to_owned(),
        conversation_id: conversation_id.to_owned(),
        ..Default::default()
    };
    let (everywhere, both) = (request("otter", ""), ["otter one", "otter two"]);
    // Ann has rows of the threads, and Cy has none.
    for user in [&ann, &cy] {
        cast.finds(user, &everywhere, &both).await?;
        cast.finds(user, &request("otter", &team), &both).await?;
        let within = request(&format!("ott* in:{team}"), "");
        cast.finds(user, &within, &both).await?;
    }
    cast.hide(&cy, &team, &[roots[0].0]).await?;
    cast.finds(&cy, &everywhere, &["otter two"]).await?;
    cast.hide(&cy, &roots[1].1, &[roots[1].2]).await?;
    cast.finds(&cy, &everywhere, &[]).await?;

    // The application backend searches without a check of access, so it sees what the index has.
    let backend = BackendClient::new(&[cast.address(3).to_owned()], Credentials::default())?;
    assert_eq!(backend.call(request("otter", &team)).await?.total, 2);
    let conversation_id = team.clone();
    let deletion = rpc::as_user(&ann, v1::DeleteConversationRequest { conversation_id });
    cast.client(1).delete_conversation(deletion).await?;
    eventually(SHOWN_LIMIT, async || {
        let total = backend.call(request("otter", &team)).await?.total;
        ensure!(total == 0, "the index has {total} replies");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn reader_likes_without_following_and_takes_it_back_after_a_block() -> Result<()> {
    let cast = Cast::new().await?;
    let (ann, bob, _) = cast.pair();
    let seq = cast.publish(&ann, "first").await?;
    cast.react(&bob, &posts(&ann), seq, "👍").await?;
    let page = cast.page(&bob, newest(&posts(&ann))).await?;
    assert_eq!(reactions(&page.messages[0]), [("👍", 1, Some(true))]);
    cast.shadow_block(&ann, &bob).await?;
    let blocked = cast.react(&bob, &posts(&ann), seq, "🎉").await;
    rpc::assert_rejected(blocked, Code::NotFound, "CONVERSATION_NOT_FOUND");
    cast.unreact(&bob, &posts(&ann), seq, "👍").await?;
    let page = cast.page(&ann, newest(&posts(&ann))).await?;
    assert!(page.messages[0].reactions().is_empty());
    Ok(())
}

#[tokio::test]
async fn mention_in_a_post_gives_a_stranger_a_row_with_the_post() -> Result<()> {
    let cast = Cast::new().await?;
    let (ann, bob, _) = cast.pair();
    let seq = cast.share(&ann, mentioning(&bob)).await?;
    let thread = rpc::thread_id(&posts(&ann), seq);
    let row = eventually(SHOWN_LIMIT, async || cast.row(&bob, &thread).await).await?;
    assert_eq!(row.root.as_deref().map(body), Some("look"));
    Ok(())
}

#[tokio::test]
async fn imported_posts_take_the_places_of_their_times() -> Result<()> {
    let cast = Cast::new().await?;
    let (ann, bob, _) = cast.pair();
    cast.publish(&bob, "today").await?;
    let old = |(text, sent_at_ms): (&str, i64)| v1::ImportedMessage {
        sender_id: ann.clone(),
        client_message_id: text.to_owned(),
        content: Some(rpc::text(text)),
        sent_at_ms,
        ..Default::default()
    };
    let times = [("older", 1_600_000_000_000), ("old", 1_700_000_000_000)];
    let request = v1::ImportMessagesRequest {
        conversation_id: posts(&ann),
        first_seq: 1,
        messages: times.map(old).to_vec(),
    };
    let backend = BackendClient::new(&[cast.address(3).to_owned()], Credentials::default())?;
    backend.call(request).await?;
    cast.follow(&bob, &ann).await?;
    for page_size in [1, 50] {
        let feed = cast.feed(&bob, page_size, false).await?;
        assert_eq!(feed, ["today", "old", "older"], "in pages of {page_size}");
    }
    Ok(())
}

#[tokio::test]
async fn errors_about_posts_and_threads_say_what_to_do() -> Result<()> {
    let cast = Cast::new().await?;
    let (ann, bob, _) = cast.pair();
    let seq = cast.publish(&ann, "first").await?;
    cast.follow(&bob, &ann).await?;
    let thread = rpc::thread_id(&posts(&ann), seq);
    let mute = v1::UpdateMemberRequest {
        conversation_id: posts(&ann),
        member_id: ann.clone(),
        change: Some(v1::update_member_request::Change::MuteSeconds(60)),
    };
    let muted = cast.client(1).update_member(rpc::as_user(&bob, mute)).await;
    let comment = cast.post(&bob, &thread, "m1", rpc::text("x")).await;
    for (error, advice) in [
        (muted.err(), "Unfollow"),
        (comment.err(), "reply_permission"),
        (cast.add(&ann, &posts(&ann), &bob).await.err(), "Follow"),
        (cast.add(&ann, &thread, &bob).await.err(), "mention"),
    ] {
        let error = error.context(advice)?;
        let text = error.message();
        assert!(text.contains(advice) && !text.contains("group"), "{text}");
    }
    Ok(())
}

#[tokio::test]
async fn deletion_by_sender_reaches_comments_and_likes_of_a_stranger() -> Result<()> {
    let cast = Cast::new().await?;
    let [ann, bob, eve] = ["ann", "bob", "eve"].map(|name| cast.id(name));
    for author in [&ann, &bob] {
        let open = rpc::open_replies();
        cast.update(author, &posts(author), open).await?;
        let seq = cast.publish(author, "first").await?;
        cast.react(&eve, &posts(author), seq, "👍").await?;
        let thread = rpc::thread_id(&posts(author), seq);
        let comment = cast.say(&eve, &thread, "m1", "spam").await?;
        cast.delivered(&eve, &thread, comment.seq).await?;
    }
    let backend = BackendClient::new(&[cast.address(3).to_owned()], Credentials::default())?;
    // The second deletion finds only what the first one was not asked for.
    for conversation_id in [posts(&ann), String::new()] {
        let mut request = v1::DeleteMessagesRequest {
            conversation_id,
            sender_id: eve.clone(),
            since_ms: 1,
            ..Default::default()
        };
        let (mut messages, mut likes) = (0, 0);
        loop {
            let page = backend.call(request.clone()).await?;
            messages += page.deleted_messages;
            likes += page.deleted_reactions;
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                break;
            }
        }
        assert_eq!((messages, likes), (1, 1), "{request:?}");
    }
    Ok(())
}

#[tokio::test]
async fn mention_in_a_post_reaches_only_users_who_accept_a_direct_message() -> Result<()> {
    let cast = Cast::new().await?;
    let [eve, vic, ann] = ["eve", "vic", "ann"].map(|name| cast.id(name));
    cast.set(&vic, |all| all.can_message = v1::Who::Nobody.into())
        .await?;
    let mut content = mentioning(&vic);
    content.mentioned_user_ids.push(ann.clone());
    for _post in 0..3 {
        let seq = cast.share(&eve, content.clone()).await?;
        cast.delivered(&ann, &rpc::thread_id(&posts(&eve), seq), 1)
            .await?;
    }

    // Vic begins a conversation, so Eve's direct messages reach him from now on.
    cast.say(&vic, &rpc::direct_id(&vic, &eve), "m", "hello")
        .await?;
    let thread = rpc::thread_id(&posts(&eve), cast.share(&eve, content).await?);
    cast.delivered(&vic, &thread, 1).await?;
    let list = cast.rows(&vic).await?;
    let ids = list.conversations.iter().map(|row| &row.conversation_id);
    let threads = Vec::from_iter(ids.filter(|id| id.starts_with("thread:")));
    assert_eq!((threads, list.badge), (vec![&thread], 1));
    Ok(())
}

#[tokio::test]
async fn mention_in_a_post_counts_as_a_mention_until_it_is_read() -> Result<()> {
    let cast = Cast::new().await?;
    let (ann, bob, _) = cast.pair();
    let only_mentions = v1::NotificationSetting {
        level: v1::NotificationLevel::Mentions.into(),
        until_ms: 0,
    };
    cast.set(&bob, |all| all.notifications = Some(only_mentions))
        .await?;
    let thread = rpc::thread_id(&posts(&ann), cast.share(&ann, mentioning(&bob)).await?);
    let entry = cast.delivered(&bob, &thread, 1).await?;
    assert!(
        matches!(change(&entry), Some(Change::UsersMentioned(by)) if by.actor_id == ann),
        "{entry:?}"
    );
    assert_eq!(conversation(&cast, &ann, &thread).await?.member_count, 0);

    let shown = async || {
        let row = cast.row(&bob, &thread).await?;
        let badge = cast.rows(&bob).await?.badge;
        anyhow::Ok((state(&row).mentions, state(&row).marked_unread, badge))
    };
    assert_eq!(shown().await?, (1, true, 1));
    cast.read(&bob, &thread, entry.seq, false).await?;
    assert_eq!(shown().await?, (0, false, 0));
    Ok(())
}

#[tokio::test]
async fn sends_of_a_stream_keep_their_order_when_some_mention_users() -> Result<()> {
    const SENDS: usize = 30;
    let cast = Cast::new().await?;
    let (ann, bob, _) = cast.pair();
    let channel = cast.channel("news", &ann).await?;
    let root = cast.say(&ann, &channel, "root", "root").await?.seq;
    let (mut phone, _) = cast.open(2, &ann, "phone").await?;
    let texts = Vec::from_iter((0..SENDS).map(|number| number.to_string()));
    for id in [posts(&ann), rpc::thread_id(&channel, root), channel] {
        let mut requests = Vec::new();
        for (number, text) in texts.iter().enumerate() {
            // Some mentions follow each other, and some follow a plain message.
            let mut content = rpc::text(text);
            if number % 5 >= 3 {
                content.mentioned_user_ids.push(bob.clone());
            }
            requests.push(phone.send(&id, text, content).await?);
        }
        let mut seqs = Vec::new();
        for request in requests {
            seqs.push(phone.sent(request).await?.seq);
        }
        assert!(seqs.is_sorted(), "{seqs:?} in {id}");
    }
    Ok(())
}

#[tokio::test]
async fn follows_under_a_shadow_block_succeed_and_add_no_entry() -> Result<()> {
    let cast = Cast::new().await?;
    let [vic, eve] = ["vic", "eve"].map(|name| cast.id(name));
    let last_seq = cast.publish(&vic, "first").await?;
    cast.shadow_block(&vic, &eve).await?;
    let following = async || {
        let request = rpc::as_user(&eve, v1::ListFollowingRequest::default());
        let answer = cast.client(3).list_following(request).await?;
        anyhow::Ok(answer.into_inner().user_ids)
    };
    for _round in 0..3 {
        let followed = cast.follow(&eve, &vic).await?;
        assert_eq!(followed.state(), v1::FollowState::Following);
        assert_eq!(following().await?, [vic.as_str()]);
        let user_id = vic.clone();
        let request = rpc::as_user(&eve, v1::UnfollowRequest { user_id });
        cast.client(1).unfollow(request).await?;
        assert!(following().await?.is_empty());
    }
    let shown = conversation(&cast, &vic, &posts(&vic)).await?;
    assert_eq!(shown.last_seq, last_seq);
    Ok(())
}

#[tokio::test]
async fn feed_with_inbox_has_no_replies() -> Result<()> {
    let cast = Cast::new().await?;
    let (ann, bob, direct) = cast.pair();
    let root = cast.say(&ann, &direct, "m", "root").await?.seq;
    let thread = rpc::thread_id(&direct, root);
    let reply = cast.say(&bob, &thread, "m", "reply").await?.seq;
    cast.delivered(&ann, &direct, root).await?;
    cast.delivered(&ann, &thread, reply).await?;
    for page_size in [1, 50] {
        assert_eq!(cast.feed(&ann, page_size, true).await?, ["root"]);
    }
    Ok(())
}
