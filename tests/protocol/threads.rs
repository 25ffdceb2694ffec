//! Threads and comments: who gets a reply, who may read it, and that each count can return to 0.

use std::fmt::Debug;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::{BackendClient, Credentials};
use carillon_proto::v1::list_conversations_request::Which;
use carillon_proto::v1::{self, ConversationFilter, NotificationLevel, server_frame::Frame};
use carillon_tests::eventually;
use carillon_tests::rpc::{self, thread_id};
use carillon_tests::session::Session;
use tonic::Status;

use crate::feeds::posts;
use crate::fixtures::{Cast, body, mentioning, newest, row_ids, state};
use crate::frames::{Watcher, queued, watch};

/// Time limit for a delivery, and for the timer that removes a user from threads.
const SETTLE_LIMIT: Duration = Duration::from_secs(30);
/// The first message of a group.
const ROOT: u64 = 2;

/// A group of Ann, Bob and Carol, who have all read its one message, which is Ann's.
struct Team {
    cast: Cast,
    ann: String,
    bob: String,
    carol: String,
    group: String,
    /// The thread of that message.
    thread: String,
}

impl Team {
    async fn new() -> Result<Self> {
        let cast = Cast::new().await?;
        let [ann, bob, carol] = ["ann", "bob", "carol"].map(|name| cast.id(name));
        let group = cast.group("team", &ann, &[&bob, &carol]).await?;
        assert_eq!(cast.say(&ann, &group, "root", "root").await?.seq, ROOT);
        for user in [&ann, &bob, &carol] {
            cast.delivered(user, &group, ROOT).await?;
            cast.read(user, &group, ROOT, false).await?;
        }
        Ok(Self {
            thread: thread_id(&group, ROOT),
            cast,
            ann,
            bob,
            carol,
            group,
        })
    }

    /// Replies with a word, and returns its `seq`.
    async fn reply(&self, user: &str, word: &str) -> Result<u64> {
        Ok(self.cast.say(user, &self.thread, word, word).await?.seq)
    }

    /// Bob replies with a word. Returns its `seq` once Ann has it.
    async fn reply_to_ann(&self, word: &str) -> Result<u64> {
        let seq = self.reply(&self.bob, word).await?;
        self.cast.delivered(&self.ann, &self.thread, seq).await?;
        Ok(seq)
    }

    /// Ann replies, and mentions Bob. Returns the `seq` once he has it.
    async fn mention_bob(&self, id: &str) -> Result<u64> {
        let (cast, content) = (&self.cast, mentioning(&self.bob));
        let seq = cast.post(&self.ann, &self.thread, id, content).await?;
        cast.delivered(&self.bob, &self.thread, seq).await?;
        Ok(seq)
    }

    /// Opens a stream that watches the thread.
    async fn watcher(&self, user: &str) -> Result<Session> {
        let (mut session, _) = self.cast.open(2, user, "phone").await?;
        let ack = watch(&mut session, &[&self.thread], &[]).await?;
        let root = ack
            .conversations
            .first()
            .and_then(|one| one.root.as_deref());
        ensure!(root.map(body) == Some("root"), "{ack:?}");
        Ok(session)
    }

    /// Ann replies twice. The first reply may come as a head, if the subscription is younger. The
    /// second one must come live. Returns the `seq` of the first.
    async fn check_live(&self, session: &mut Session, word: &str) -> Result<u64> {
        let first = self.reply(&self.ann, &format!("{word}-1")).await?;
        let announced = session.expect("a reply or a head", |frame| match frame {
            Frame::TimelineMessage(message) if message.seq == first => Some(()),
            Frame::TimelineHead(head) if head.last_seq >= first => Some(()),
            _ => None,
        });
        announced.await?;
        let word = format!("{word}-2");
        let seq = self.reply(&self.ann, &word).await?;
        let live = session.expect("a reply", |frame| match frame {
            Frame::TimelineMessage(message) if message.seq == seq => Some(message.clone()),
            _ => None,
        });
        let live = live.await?;
        assert_eq!((&live.conversation_id, body(&live)), (&self.thread, &*word));
        Ok(first)
    }
}

/// The reason of a call that must be rejected.
#[track_caller]
fn reason<T: Debug>(outcome: Result<T, Status>) -> String {
    rpc::error_summary(&outcome.expect_err("the call must be rejected")).reason
}

/// The reason for which a reply is rejected.
async fn rejection(cast: &Cast, user: &str, thread: &str) -> String {
    reason(cast.post(user, thread, "rejected", rpc::text("x")).await)
}

/// The unread messages of a user in all conversations, and the badge.
async fn counts(cast: &Cast, user: &str) -> Result<(u64, u64)> {
    let list = cast.rows(user).await?;
    Ok((list.unread_total, list.badge))
}

/// Waits until a user has nothing unread, and no row of a thread.
async fn wait_left(cast: &Cast, user: &str, thread: &str) -> Result<()> {
    eventually(SETTLE_LIMIT, async || {
        let list = cast.rows(user).await?;
        let mut rows = list.conversations.iter();
        let has_row = rows.any(|row| row.conversation_id == thread);
        ensure!(!has_row && list.unread_total + list.badge == 0, "{list:?}");
        Ok(())
    })
    .await
}

pub async fn conversation(cast: &Cast, user: &str, id: &str) -> Result<v1::Conversation> {
    let conversation_id = id.to_owned();
    let request = rpc::as_user(
        user,
        v1::GetConversationRequest {
            conversation_id,
            preview: false,
        },
    );
    let answer = cast.client(3).get_conversation(request).await?;
    answer.into_inner().conversation.context("no conversation")
}

#[tokio::test]
async fn reply_reaches_the_sender_of_the_root_and_watchers_of_the_parent() -> Result<()> {
    let team = Team::new().await?;
    let (cast, ann, carol) = (&team.cast, &team.ann, &team.carol);
    let (_, welcome) = cast.open(1, ann, "phone").await?;
    assert!(welcome.features.iter().any(|name| name == "threads"));
    assert!(cast.history(carol, &team.thread).await?.is_empty());
    let mut screen = Watcher::open(cast, 3, carol, &team.group).await?;
    assert_eq!(team.reply_to_ann("yes").await?, 1);

    let row = cast.row(ann, &team.thread).await?;
    let shown = (row.kind(), row.name.as_str(), state(&row).unread);
    assert_eq!(shown, (v1::ConversationKind::Thread, "team", 1));
    assert_eq!(row.root.as_deref().map(body), Some("root"));
    assert_eq!(row.last_message.as_ref().map(body), Some("yes"));

    let next = screen.revision + 1;
    let changed = screen.changes(next).await?;
    let root = changed.first().context("no root")?;
    let summary = root.annotations.as_ref().and_then(|of| of.thread.as_ref());
    let summary = summary.context("no summary")?;
    assert_eq!((root.seq, summary.reply_count), (ROOT, 1));
    assert_eq!(summary.replier_ids, [team.bob.as_str()]);
    // The parent has no new entry, and its other members have no row.
    assert_eq!(conversation(cast, carol, &team.group).await?.last_seq, ROOT);
    wait_left(cast, carol, &team.thread).await
}

#[tokio::test]
async fn all_counts_are_zero_after_the_only_reply_is_deleted() -> Result<()> {
    let team = Team::new().await?;
    let (cast, bob, thread) = (&team.cast, &team.bob, &team.thread);
    let seq = team.mention_bob("only").await?;
    let row = cast.row(bob, thread).await?;
    assert_eq!((state(&row).unread, state(&row).mentions), (1, 1));
    cast.react(&team.carol, thread, seq, "👍").await?;
    cast.delete(&team.ann, thread, seq).await?;
    let root = cast.message(bob, &team.group, ROOT).await?;
    assert_eq!(rpc::reply_count(&root), Some(0));
    eventually(SETTLE_LIMIT, async || {
        let list = cast.rows(bob).await?;
        let mut rows = list.conversations.iter();
        let has_mention = rows.any(|row| state(row).mentions > 0);
        ensure!(
            !has_mention && list.unread_total + list.badge == 0,
            "{list:?}"
        );
        Ok(())
    })
    .await
}

#[tokio::test]
async fn thread_is_read_after_its_root_is_deleted() -> Result<()> {
    let team = Team::new().await?;
    let (cast, bob, thread) = (&team.cast, &team.bob, &team.thread);
    let seq = team.mention_bob("before").await?;
    cast.delete(&team.ann, &team.group, ROOT).await?;
    let row = cast.row(bob, thread).await?;
    assert_eq!(state(&row).unread, 1);
    for root in [row.root, conversation(cast, bob, thread).await?.root] {
        let root = root.context("no root")?;
        assert!(root.deletion().is_some(), "{root:?}");
        assert_eq!(rpc::reply_count(&root), Some(1));
    }
    assert_eq!(cast.history(bob, thread).await?.len(), 1);
    cast.read(bob, thread, seq, false).await?;
    assert_eq!(counts(cast, bob).await?, (0, 0));
    team.reply_to_ann("after").await.map(drop)
}

#[tokio::test]
async fn return_to_the_parent_revives_no_thread() -> Result<()> {
    let team = Team::new().await?;
    let (cast, ann, bob, group) = (&team.cast, &team.ann, &team.bob, &team.group);
    let update = v1::ConversationUpdate {
        history_visibility: v1::HistoryVisibility::FromStart.into(),
        ..Default::default()
    };
    cast.update(ann, group, update).await?;
    team.mention_bob("before").await?;
    assert_eq!(counts(cast, bob).await?, (1, 1));
    cast.remove(ann, group, bob).await?;
    cast.add(ann, group, bob).await?;
    team.reply(ann, "between").await?;
    wait_left(cast, bob, &team.thread).await?;

    let seq = team.mention_bob("again").await?;
    assert_eq!(counts(cast, bob).await?, (1, 1), "only the last one counts");
    cast.read(bob, &team.thread, seq, false).await?;
    assert_eq!(counts(cast, bob).await?, (0, 0));
    Ok(())
}

#[tokio::test]
async fn thread_is_read_apart_from_its_parent() -> Result<()> {
    let team = Team::new().await?;
    let (cast, ann, thread) = (&team.cast, &team.ann, &team.thread);
    let first = team.reply_to_ann("first").await?;
    let later = cast.say(&team.bob, &team.group, "m", "later").await?.seq;
    cast.delivered(ann, &team.group, later).await?;
    cast.read(ann, &team.group, later, false).await?;
    assert_eq!(counts(cast, ann).await?, (1, 1));
    cast.read(ann, thread, first, false).await?;
    assert_eq!(counts(cast, ann).await?, (0, 0));
    // The edit is delivered before the next reply.
    cast.edit(&team.bob, thread, first, "edited").await?;
    team.reply_to_ann("second").await?;
    assert_eq!(counts(cast, ann).await?, (1, 1));
    Ok(())
}

#[tokio::test]
async fn watcher_gets_replies_without_counts_until_removed_from_the_parent() -> Result<()> {
    let team = Team::new().await?;
    let (cast, carol, thread) = (&team.cast, &team.carol, &team.thread);
    let mut of_carol = team.watcher(carol).await?;
    let seq = team.check_live(&mut of_carol, "seen").await?;
    wait_left(cast, carol, thread).await?;
    cast.read(carol, thread, seq, false).await?;

    let mut of_bob = team.watcher(&team.bob).await?;
    cast.remove(&team.ann, &team.group, carol).await?;
    // Bob's stream is on the same node, so Carol's would have these replies by now.
    team.check_live(&mut of_bob, "secret").await?;
    let frames = format!("{:?}", queued(&mut of_carol).await?);
    assert!(!frames.contains("secret"), "{frames}");
    let read = cast.page(carol, newest(thread)).await;
    assert_eq!(reason(read), "CONVERSATION_NOT_FOUND");
    Ok(())
}

#[tokio::test]
async fn member_who_leaves_the_thread_goes_on_as_a_watcher() -> Result<()> {
    let team = Team::new().await?;
    let (cast, carol, thread) = (&team.cast, &team.carol, &team.thread);
    cast.join(carol, thread).await?;
    let mut phone = team.watcher(carol).await?;
    let seq = team.reply(&team.ann, "followed").await?;
    cast.delivered(carol, thread, seq).await?;
    assert_eq!(counts(cast, carol).await?, (1, 1));
    cast.remove(carol, thread, carol).await?;
    wait_left(cast, carol, thread).await?;
    team.check_live(&mut phone, "watched").await?;
    assert_eq!(counts(cast, carol).await?, (0, 0));
    Ok(())
}

#[tokio::test]
async fn comment_reaches_only_the_author_and_ends_with_a_block() -> Result<()> {
    let cast = Cast::new().await?;
    let [ann, bob, fan] = ["ann", "bob", "fan"].map(|name| cast.id(name));
    let posts = posts(&ann);
    let thread = thread_id(&posts, cast.say(&ann, &posts, "p", "post").await?.seq);
    cast.follow(&fan, &ann).await?;
    assert_eq!(rejection(&cast, &bob, &thread).await, "INSUFFICIENT_ROLE");
    cast.update(&ann, &posts, rpc::open_replies()).await?;
    let seq = cast.say(&bob, &thread, "c", "comment").await?.seq;
    cast.delivered(&ann, &thread, seq).await?;
    assert_eq!(counts(&cast, &ann).await?, (1, 1));

    let seq = cast.say(&ann, &thread, "a", "answer").await?.seq;
    cast.delivered(&bob, &thread, seq).await?;
    let row = cast.row(&bob, &thread).await?;
    assert_eq!(state(&row).unread, 1);
    assert_eq!(row.other_user.context("no author")?.user_id, ann);
    wait_left(&cast, &fan, &thread).await?;
    assert_eq!(cast.feed(&fan, 50, false).await?, ["post"]);

    cast.shadow_block(&ann, &bob).await?;
    let read = cast.page(&bob, newest(&thread)).await;
    assert_eq!(reason(read), "CONVERSATION_NOT_FOUND");
    assert_eq!(
        rejection(&cast, &bob, &thread).await,
        "CONVERSATION_NOT_FOUND"
    );
    wait_left(&cast, &bob, &thread).await
}

#[tokio::test]
async fn members_of_a_channel_comment_once_they_may() -> Result<()> {
    let cast = Cast::new().await?;
    let (ann, bob, _) = cast.pair();
    let channel = cast.channel("news", &ann).await?;
    cast.join(&bob, &channel).await?;
    let thread = thread_id(&channel, cast.say(&ann, &channel, "m", "news").await?.seq);
    assert_eq!(rejection(&cast, &bob, &thread).await, "INSUFFICIENT_ROLE");
    let updated = cast.update(&ann, &channel, rpc::open_replies()).await?;
    assert_eq!(updated.reply_permission(), v1::GroupPermission::Everyone);
    let seq = cast.say(&bob, &thread, "c", "comment").await?.seq;
    assert_eq!(body(&cast.delivered(&ann, &thread, seq).await?), "comment");
    assert_eq!(rejection(&cast, &bob, &channel).await, "INSUFFICIENT_ROLE");
    Ok(())
}

#[tokio::test]
async fn thread_has_the_level_of_its_parent_unless_it_has_its_own() -> Result<()> {
    let team = Team::new().await?;
    let (cast, ann) = (&team.cast, &team.ann);
    team.reply_to_ann("yes").await?;
    for (of, level, badge) in [
        (&team.group, NotificationLevel::None, 0),
        (&team.thread, NotificationLevel::All, 1),
        (&team.thread, NotificationLevel::Unspecified, 0),
        (&team.group, NotificationLevel::Unspecified, 1),
    ] {
        let setting = v1::NotificationSetting {
            level: level.into(),
            until_ms: 0,
        };
        cast.choose(ann, of, setting).await?;
        assert_eq!(counts(cast, ann).await?, (1, badge), "{level:?} in {of}");
    }
    Ok(())
}

#[tokio::test]
async fn file_of_a_reply_is_read_by_the_members_of_the_parent() -> Result<()> {
    let team = Team::new().await?;
    let (cast, bob, carol) = (&team.cast, &team.bob, &team.carol);
    let url = cast.upload(bob).await?;
    cast.send_file(bob, &team.thread, "look", &url).await?;
    assert!(cast.downloads(carol, &url).await?);
    assert!(!cast.downloads(&cast.id("eve"), &url).await?);
    cast.remove(&team.ann, &team.group, carol).await?;
    assert!(!cast.downloads(carol, &url).await?);
    Ok(())
}

#[tokio::test]
async fn scheduled_reply_is_sent_and_can_be_reported() -> Result<()> {
    let team = Team::new().await?;
    let (cast, bob, thread) = (&team.cast, &team.bob, &team.thread);
    let due = v1::ScheduleMessageRequest {
        conversation_id: thread.clone(),
        client_message_id: "later".to_owned(),
        content: Some(rpc::text("insult")),
        ..Default::default()
    };
    let due = rpc::as_user(bob, due);
    cast.client(1).schedule_message(due).await?;
    assert_eq!(body(&cast.delivered(&team.ann, thread, 1).await?), "insult");

    let report = v1::CreateReportRequest {
        request_id: "r".to_owned(),
        conversation_id: thread.clone(),
        seqs: vec![1],
        user_id: bob.clone(),
        reason: v1::ReportReason::Harassment.into(),
        ..Default::default()
    };
    let report = rpc::as_user(&team.carol, report);
    cast.client(2).create_report(report).await?;
    let backend = BackendClient::new(&[cast.address(3).to_owned()], Credentials::default())?;
    let request = v1::ListReportsRequest {
        conversation_id: team.group.clone(),
        ..Default::default()
    };
    let reports = backend.call(request).await?.reports;
    assert!(reports.iter().map(|one| &one.conversation_id).eq([thread]));
    assert!(format!("{reports:?}").contains("insult"), "{reports:?}");
    Ok(())
}

#[tokio::test]
async fn at_sign_names_a_thread_of_the_direct_conversation() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let root = cast.say(&alice, &direct, "m", "root").await?.seq;
    let [of_alice, of_bob] = [&bob, &alice].map(|other| thread_id(&format!("@{other}"), root));
    let (mut phone, _) = cast.open(2, &bob, "phone").await?;
    assert_eq!(phone.say(&of_bob, "r", "reply").await?.seq, 1);
    let reply = cast.delivered(&alice, &thread_id(&direct, root), 1).await?;
    let history = cast.history(&alice, &of_alice).await?;
    let ids = history.iter().map(|message| &message.conversation_id);
    assert!(ids.eq([&reply.conversation_id]), "{history:?}");
    Ok(())
}

#[tokio::test]
async fn reply_needs_a_valid_id_and_an_ordinary_root() -> Result<()> {
    let team = Team::new().await?;
    let (cast, ann, group) = (&team.cast, &team.ann, &team.group);
    let deleted = cast.say(ann, group, "m", "wrong").await?.seq;
    cast.delete(ann, group, deleted).await?;
    let room = cast.create("room", ann, v1::ConversationKind::Room).await?;
    let in_room = cast.say(ann, &room.conversation_id, "m", "hi").await?.seq;
    let roots = ["", "0", "02", "+2", "x", "18446744073709551616"];
    let roots = roots.map(|root| format!("thread:{root},{group}"));
    let support = format!("support:{group},{ann}");
    let parents = ["", "a b", &team.thread, &support, "broadcast:all"];
    let parents = parents.map(|parent| thread_id(parent, ROOT));
    for id in roots.iter().chain(&parents) {
        assert_eq!(rejection(cast, ann, id).await, "INVALID_ID", "{id}");
    }
    for (id, expected) in [
        ("thread:2".to_owned(), "INVALID_ID"),
        (thread_id(&room.conversation_id, in_room), "NOT_A_GROUP"),
        (thread_id(&cast.id("missing"), 1), "CONVERSATION_NOT_FOUND"),
    ] {
        assert_eq!(rejection(cast, ann, &id).await, expected, "{id}");
    }
    // A system message, a missing message and a deleted one.
    for id in [1, 1_000, deleted].map(|root| thread_id(group, root)) {
        let read = reason(cast.page(ann, newest(&id)).await);
        let reasons = [rejection(cast, ann, &id).await, read];
        assert_eq!(reasons, ["CONVERSATION_NOT_FOUND"; 2], "{id}");
    }
    Ok(())
}

/// Posts as an author who allows comments, and returns the thread of that post.
async fn open_post(cast: &Cast, author: &str) -> Result<String> {
    let posts = posts(author);
    cast.update(author, &posts, rpc::open_replies()).await?;
    let root = cast.say(author, &posts, "p", "post").await?.seq;
    Ok(thread_id(&posts, root))
}

/// The positions of the replies of a thread in a user's inbox, once that has the reply `last`.
async fn received(cast: &Cast, user: &str, thread: &str, last: u64) -> Result<Vec<u64>> {
    cast.delivered(user, thread, last).await?;
    let inbox = cast.inbox(user, 1).await?.into_iter();
    let messages = inbox.filter_map(|entry| entry.message);
    let replies = messages.filter(|one| one.conversation_id == thread && one.content().is_some());
    Ok(replies.map(|reply| reply.seq).collect())
}

/// The ids of a thread's members, as a user lists them.
async fn members(cast: &Cast, user: &str, thread: &str) -> Result<Vec<String>> {
    let request = v1::ListMembersRequest {
        conversation_id: thread.to_owned(),
        ..Default::default()
    };
    let request = rpc::as_user(user, request);
    let page = cast.client(1).list_members(request).await?.into_inner();
    Ok(Vec::from_iter(
        page.members.into_iter().map(|one| one.user_id),
    ))
}

#[tokio::test]
async fn only_the_author_mentions_all_commenters() -> Result<()> {
    let cast = Cast::new().await?;
    let [ann, eve, vic] = ["ann", "eve", "vic"].map(|name| cast.id(name));
    let thread = open_post(&cast, &ann).await?;
    cast.say(&vic, &thread, "c", "comment").await?;
    for (sender, mentions) in [(&eve, 0), (&ann, 1)] {
        let content = v1::Content {
            mentions_all: true,
            ..rpc::text("look")
        };
        let seq = cast.post(sender, &thread, "m", content).await?;
        cast.delivered(&vic, &thread, seq).await?;
        assert_eq!(state(&cast.row(&vic, &thread).await?).mentions, mentions);
    }
    Ok(())
}

#[tokio::test]
async fn mention_by_a_blocked_user_brings_no_comments_of_a_third_users_post() -> Result<()> {
    let cast = Cast::new().await?;
    let [ann, eve, vic] = ["ann", "eve", "vic"].map(|name| cast.id(name));
    let thread = open_post(&cast, &ann).await?;
    cast.shadow_block(&vic, &eve).await?;
    cast.post(&eve, &thread, "m", mentioning(&vic)).await?;
    cast.say(&ann, &thread, "c", "comment").await?;
    let last = cast.post(&ann, &thread, "m", mentioning(&vic)).await?;
    assert_eq!(received(&cast, &vic, &thread, last).await?, [last]);
    Ok(())
}

#[tokio::test]
async fn guest_gets_only_the_comments_that_mention_them_until_they_reply() -> Result<()> {
    let cast = Cast::new().await?;
    let (ann, bob, _) = cast.pair();
    let channel = cast.channel("news", &ann).await?;
    cast.update(&ann, &channel, rpc::open_replies()).await?;
    cast.join(&bob, &channel).await?;
    let root = cast.say(&ann, &channel, "m", "news").await?.seq;
    for thread in [open_post(&cast, &ann).await?, thread_id(&channel, root)] {
        let first = cast.post(&ann, &thread, "a", mentioning(&bob)).await?;
        cast.say(&ann, &thread, "b", "for the members").await?;
        let last = cast.post(&ann, &thread, "c", mentioning(&bob)).await?;
        assert_eq!(received(&cast, &bob, &thread, last).await?, [first, last]);
        let row = cast.row(&bob, &thread).await?;
        assert_eq!((state(&row).unread, state(&row).mentions), (2, 2));

        assert_eq!(members(&cast, &ann, &thread).await?, [ann.as_str()]);

        cast.read(&bob, &thread, last, false).await?;
        assert_eq!(state(&cast.row(&bob, &thread).await?).unread, 0);
        cast.say(&bob, &thread, "d", "here I am").await?;
        let seq = cast.say(&ann, &thread, "e", "welcome").await?.seq;
        cast.delivered(&bob, &thread, seq).await?;
    }
    Ok(())
}

#[tokio::test]
async fn mentions_of_made_up_users_take_no_place_of_a_commenter() -> Result<()> {
    let cast = Cast::new().await?;
    let [ann, eve, bob] = ["ann", "eve", "bob"].map(|name| cast.id(name));
    let thread = open_post(&cast, &ann).await?;
    // A thread has 500 places.
    for comment in 0..5 {
        let ids = (0..100).map(|number| cast.id(&format!("fake{comment}-{number}")));
        let content = v1::Content {
            mentioned_user_ids: ids.collect(),
            ..rpc::text("look")
        };
        cast.post(&eve, &thread, &format!("m{comment}"), content)
            .await?;
    }
    cast.say(&bob, &thread, "q", "question").await?;
    assert_eq!(members(&cast, &ann, &thread).await?.len(), 3);
    let seq = cast.say(&ann, &thread, "a", "answer").await?.seq;
    cast.delivered(&bob, &thread, seq).await.map(drop)
}

#[tokio::test]
async fn both_users_of_a_direct_conversation_join_with_the_first_reply() -> Result<()> {
    let cast = Cast::new().await?;
    let (ann, bob, direct) = cast.pair();
    let root = cast.say(&ann, &direct, "m", "Lunch at 1?").await?.seq;
    cast.delivered(&bob, &direct, root).await?;
    cast.read(&bob, &direct, root, false).await?;
    let thread = thread_id(&direct, root);
    let seq = cast.say(&ann, &thread, "r", "Sorry, at 2").await?.seq;
    assert_eq!(conversation(&cast, &ann, &thread).await?.member_count, 2);
    cast.delivered(&bob, &thread, seq).await?;
    assert_eq!(counts(&cast, &bob).await?, (1, 1));
    Ok(())
}

#[tokio::test]
async fn row_of_the_parent_counts_the_unread_replies_of_its_threads() -> Result<()> {
    let team = Team::new().await?;
    let (cast, ann, group) = (&team.cast, &team.ann, &team.group);
    let root = cast.say(ann, group, "second", "root").await?.seq;
    cast.delivered(ann, group, root).await?;
    let mut known = cast.rows(ann).await?;
    // The parent has no new entry, and must be among the changes anyway.
    let mut check = async |expected: u32| {
        let changes = cast.rows_after(ann, &known).await?;
        known = cast.rows(ann).await?;
        for list in [&changes, &known] {
            let mut rows = list.conversations.iter();
            let row = rows.find(|row| row.conversation_id == *group);
            let shown = row.map(|row| (state(row).unread, state(row).unread_replies));
            ensure!(shown == Some((0, expected)), "not {expected}: {list:?}");
        }
        anyhow::Ok(())
    };

    team.reply_to_ann("one").await?;
    let last = team.reply_to_ann("two").await?;
    check(2).await?;
    let other = thread_id(group, root);
    let seq = cast.say(&team.bob, &other, "m", "three").await?.seq;
    cast.delivered(ann, &other, seq).await?;
    check(3).await?;
    cast.read(ann, &team.thread, last, false).await?;
    check(1).await?;
    cast.remove(ann, &other, ann).await?;
    cast.delivered(ann, &other, seq + 1).await?;
    check(0).await
}

#[tokio::test]
async fn filters_list_threads_and_mentions_apart_from_conversations() -> Result<()> {
    let team = Team::new().await?;
    let (cast, ann, bob) = (&team.cast, &team.ann, &team.bob);
    let (group, thread) = (team.group.as_str(), team.thread.as_str());
    let direct = rpc::direct_id(ann, bob);
    let seq = cast.post(ann, &direct, "m", mentioning(bob)).await?;
    cast.delivered(bob, &direct, seq).await?;
    let reply = team.mention_bob("m").await?;
    let check = async |filter: ConversationFilter, expected: &[&str]| {
        let request = v1::ListConversationsRequest {
            which: Some(Which::Filter(filter.into())),
            ..Default::default()
        };
        let request = rpc::as_user(bob, request);
        let list = cast.client(1).list_conversations(request).await?;
        let mut ids = row_ids(list.get_ref());
        ids.sort_unstable();
        ensure!(ids == expected, "{filter:?} has {ids:?}");
        anyhow::Ok(())
    };
    let direct = direct.as_str();
    check(ConversationFilter::Unspecified, &[direct, group, thread]).await?;
    check(ConversationFilter::Threads, &[thread]).await?;
    check(ConversationFilter::WithoutThreads, &[direct, group]).await?;
    check(ConversationFilter::Mentions, &[direct, thread]).await?;
    cast.read(bob, thread, reply, false).await?;
    check(ConversationFilter::Threads, &[thread]).await?;
    check(ConversationFilter::Mentions, &[direct]).await
}

#[tokio::test]
async fn reply_permission_nobody_turns_threads_off_and_keeps_their_replies() -> Result<()> {
    let cast = Cast::new().await?;
    let (ann, bob, direct) = cast.pair();
    let group = cast.group("team", &ann, &[&bob]).await?;
    let channel = cast.channel("news", &ann).await?;
    let nobody = i32::from(v1::GroupPermission::Nobody);
    let off = v1::ConversationUpdate {
        reply_permission: nobody,
        ..Default::default()
    };
    for (number, (parent, actor)) in [
        (&group, &ann),
        (&channel, &ann),
        (&posts(&ann), &ann),
        (&direct, &ann),
        (&direct, &bob),
    ]
    .into_iter()
    .enumerate()
    {
        let mut threads = Vec::new();
        for id in [format!("old{number}"), format!("new{number}")] {
            let root = cast.say(&ann, parent, &id, "root").await?.seq;
            threads.push(thread_id(parent, root));
        }
        cast.say(&ann, &threads[0], "m", "early").await?;
        let updated = cast.update(actor, parent, off.clone()).await?;
        assert_eq!(updated.reply_permission, nobody, "{parent}");
        for thread in &threads {
            assert_eq!(rejection(&cast, &ann, thread).await, "NOT_A_GROUP");
        }
        assert_eq!(cast.history(&ann, &threads[0]).await?.len(), 1);
        cast.update(actor, parent, rpc::open_replies()).await?;
        cast.say(&ann, &threads[1], "m", "late").await?;
    }

    let changes: [fn(&mut v1::ConversationUpdate) -> &mut i32; 4] = [
        |update| &mut update.send_permission,
        |update| &mut update.add_members_permission,
        |update| &mut update.mention_all_permission,
        |update| &mut update.list_members_permission,
    ];
    for field in changes {
        let mut update = v1::ConversationUpdate::default();
        *field(&mut update) = nobody;
        let updated = cast.update(&ann, &group, update).await;
        assert_eq!(reason(updated), "INVALID_REQUEST");
    }
    // A direct conversation has no other setting.
    let renamed = v1::ConversationUpdate {
        name: Some("Ours".to_owned()),
        ..off
    };
    let renamed = cast.update(&ann, &direct, renamed).await;
    assert_eq!(reason(renamed), "NOT_A_GROUP");
    Ok(())
}

#[tokio::test]
async fn muted_thread_stays_muted_after_its_user_leaves_and_is_mentioned() -> Result<()> {
    let team = Team::new().await?;
    let (cast, bob, thread) = (&team.cast, &team.bob, &team.thread);
    team.mention_bob("first").await?;
    let muted = v1::NotificationSetting {
        level: NotificationLevel::None.into(),
        until_ms: 0,
    };
    cast.choose(bob, thread, muted).await?;
    cast.remove(bob, thread, bob).await?;
    wait_left(cast, bob, thread).await?;
    team.mention_bob("again").await?;
    assert_eq!(counts(cast, bob).await?, (1, 0));
    Ok(())
}

#[tokio::test]
async fn reply_reaches_a_user_who_has_hidden_the_direct_conversation() -> Result<()> {
    let cast = Cast::new().await?;
    let (ann, bob, direct) = cast.pair();
    let root = cast.say(&ann, &direct, "m", "Lunch at 1?").await?.seq;
    let thread = thread_id(&direct, root);
    let early = cast.say(&ann, &thread, "a", "At the station").await?.seq;
    cast.delivered(&bob, &thread, early).await?;
    cast.delivered(&bob, &direct, root).await?;
    let request = v1::HideConversationRequest {
        conversation_id: direct.clone(),
    };
    let request = rpc::as_user(&bob, request);
    cast.client(1).hide_conversation(request).await?;

    let seq = cast.say(&ann, &thread, "b", "Sorry, at 2").await?.seq;
    cast.delivered(&bob, &thread, seq).await?;
    let row = cast.row(&bob, &thread).await?;
    assert_eq!(state(&row).unread, 1);
    assert_eq!(row.root.as_ref().and_then(|root| root.content()), None);
    let request = v1::ListMessagesRequest {
        conversation_id: thread.clone(),
        ..Default::default()
    };
    let request = rpc::as_user(&bob, request);
    let page = cast.client(1).list_messages(request).await?.into_inner();
    let replies = page.messages.iter().filter(|one| one.content().is_some());
    assert!(replies.map(|reply| reply.seq).eq([seq]), "{page:?}");
    cast.say(&bob, &thread, "c", "Fine").await.map(drop)
}

#[tokio::test]
async fn blocked_user_reaches_a_guest_neither_by_an_edit_nor_in_the_preview() -> Result<()> {
    let cast = Cast::new().await?;
    let [ann, eve, vic] = ["ann", "eve", "vic"].map(|name| cast.id(name));
    let thread = open_post(&cast, &ann).await?;
    let first = cast.post(&eve, &thread, "a", mentioning(&vic)).await?;
    let second = cast.post(&eve, &thread, "b", mentioning(&vic)).await?;
    cast.delivered(&vic, &thread, second).await?;
    cast.shadow_block(&vic, &eve).await?;

    let rejected = cast.post(&eve, &thread, "c", mentioning(&vic)).await?;
    let edit = v1::EditMessageRequest {
        conversation_id: thread.clone(),
        seq: second,
        content: Some(rpc::text("abuse")),
    };
    cast.client(1)
        .edit_message(rpc::as_user(&eve, edit))
        .await?;
    let deletion = v1::DeleteMessageRequest {
        conversation_id: thread.clone(),
        seq: first,
    };
    let deletion = rpc::as_user(&eve, deletion);
    cast.client(1).delete_message(deletion).await?;

    // The edit and the deletion are the next two entries.
    cast.delivered(&vic, &thread, rejected + 2).await?;
    let inbox = cast.inbox(&vic, 1).await?.into_iter();
    let mut entries = inbox.filter_map(|entry| entry.message);
    assert!(entries.all(|one| one.conversation_id != thread || one.seq != rejected + 1));
    let preview = cast.row(&vic, &thread).await?.last_message;
    assert_eq!(preview.map(|message| message.seq), Some(second));
    Ok(())
}
