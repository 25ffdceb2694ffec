//! Reactions, comments and notifications of posts, and what cluster version 1 does instead.

use bytes::Bytes;
use carillon_core::command::{
    AnnotateMessage, ChangeFollowers, ChangePushTarget, ImportMessage, SetPushTarget,
    UpdateContact, required_version,
};
use carillon_core::contacts::{BlockMode, ContactChange, ContactState, ContactStatus};
use carillon_core::feeds::FollowersChange;
use carillon_core::groups::settings::{GroupPermission, JoinRule};
use carillon_core::jobs::Priority;
use carillon_core::notifications::push::{Address, Destination, PushTargetChange};
use carillon_core::notifications::{NotificationKind, Subject};
use carillon_core::read::FeedQuery;
use carillon_core::text::Text;
use carillon_core::users::credential::Credential;
use carillon_core::version::ClusterVersion;
use carillon_core::*;

use crate::rules::annotations::reaction;
use crate::rules::chat::{Chat, changed, conversation, rejected, user, users};
use crate::rules::threads::{
    DAY_MS, badge, counts, may_read, members, mention, reply_count, settle,
};

pub const POSTS: &str = "posts:al";
/// The thread of the first post.
pub const COMMENTS: &str = "thread:1,posts:al";
const V1: ClusterVersion = ClusterVersion::V1;
const MAX: ClusterVersion = ClusterVersion::MAX;

/// A public post of `al`, whom `bo` and `cy` follow. Four users have push targets.
pub fn posted(cluster_version: ClusterVersion) -> Chat {
    let mut chat = Chat {
        cluster_version,
        push_delay_ms: Some(0),
        ..Chat::new()
    };
    for id in ["al", "bo", "cy", "di"] {
        register(&mut chat, id);
    }
    chat.sent(POSTS, "al", "post");
    change(&mut chat, FollowersChange::Add(users(&["bo", "cy"])));
    settle(&mut chat);
    chat
}

fn register(chat: &mut Chat, id: &'static str) {
    let device = DeviceId::copied("phone").expect("a valid id");
    let effects = chat.apply(SetPushTarget {
        user: user(id),
        device: device.clone(),
        destination: Destination {
            app_id: Text::default(),
            address: Address::WebPush(Text::parse(id).expect("a valid text")),
            keys: None,
        },
        credential: Credential::Anonymous,
    });
    let Reply::PushTargetSet(set) = effects.reply else {
        panic!("the target was not set: {effects:?}");
    };
    chat.apply(ChangePushTarget {
        user: user(id),
        device,
        change: PushTargetChange::Confirm(set.registration),
    });
}

pub fn change(chat: &mut Chat, change: FollowersChange) {
    let author = user("al");
    let reply = chat.apply(ChangeFollowers { author, change }).reply;
    assert!(matches!(reply, Reply::GroupChanged(_)), "{reply:?}");
}

fn rules(join_rule: JoinRule, reply_permission: Option<GroupPermission>) -> FollowersChange {
    FollowersChange::Rules {
        join_rule: Some(join_rule),
        large_group_threshold: None,
        reply_permission,
    }
}

pub fn allow_comments() -> FollowersChange {
    rules(JoinRule::Public, Some(GroupPermission::Everyone))
}

pub fn block(chat: &mut Chat, blocker: &str, who: &str) {
    chat.apply(UpdateContact {
        user: user(blocker),
        contact: user(who),
        change: ContactChange::Status(ContactStatus {
            version: MessageId(1),
            state: ContactState::Stranger,
            block_mode: Some(BlockMode::Reject),
        }),
    });
}

/// What a user's push targets would show of a conversation, and from whom.
pub fn shown(chat: &Chat, of: &str, to: &str) -> Option<(NotificationKind, UserId)> {
    let subject = Subject::Conversation(conversation(of));
    let pending = read::pending_notification(&chat.view, &user(to), &subject, chat.now)?;
    let source = read::notification_source(&chat.view, &pending.source_query?, chat.now)?;
    Some((source.candidate.kind, source.candidate.sender?))
}

#[test]
fn every_reader_reacts_from_version_2_on() {
    let outsider = rejected(CommandError::NotAMember);
    for (version, expected) in [(V1, outsider.clone()), (MAX, changed(1))] {
        let mut chat = posted(version);
        assert_eq!(chat.react(POSTS, "di", 1, "+"), expected);
        block(&mut chat, "al", "bo");
        assert_eq!(chat.react(POSTS, "bo", 1, "+"), outsider);
        change(&mut chat, rules(JoinRule::OnRequest, None));
        assert_eq!(chat.react(POSTS, "di", 1, "-"), outsider);
    }
}

#[test]
fn user_without_access_takes_back_a_reaction_from_version_2_on() {
    let outsider = rejected(CommandError::NotAMember);
    for (version, expected) in [(V1, outsider.clone()), (MAX, changed(2))] {
        let mut chat = posted(V1);
        assert_eq!(chat.react(POSTS, "bo", 1, "+"), changed(1));
        change(&mut chat, FollowersChange::Unfollow(user("bo")));
        block(&mut chat, "al", "bo");
        chat.cluster_version = version;
        let take_back = AnnotateMessage {
            is_set: false,
            ..reaction(POSTS, "bo", 1, "+")
        };
        assert_eq!(chat.apply(take_back.clone()).reply, expected);
        assert_eq!(chat.apply(take_back).reply, outsider);
    }
}

#[test]
fn readers_comment_when_the_author_allows_it() {
    let mut chat = posted(MAX);
    let not_allowed = rejected(CommandError::InsufficientRole);
    assert_eq!(chat.send(COMMENTS, "bo", "early"), not_allowed);
    let command = Command::from(ChangeFollowers {
        author: user("al"),
        change: allow_comments(),
    });
    assert_eq!(required_version(&command.encoded()), ClusterVersion::V2);
    chat.apply(command);
    chat.sent(COMMENTS, "bo", "follower");
    chat.sent(COMMENTS, "di", "stranger");
    assert_eq!(chat.send(POSTS, "bo", "post"), not_allowed);
    let thread = read::conversation(&chat.view, &conversation(COMMENTS));
    assert_eq!(thread.expect("a thread").member_count, 0);
    change(&mut chat, rules(JoinRule::OnRequest, None));
    settle(&mut chat);
    assert_eq!(members(&chat, COMMENTS), users(&["al", "bo"]));
}

#[test]
fn comment_notifies_the_author_and_a_block_leaves_only_its_deletion() {
    let mut chat = posted(MAX);
    change(&mut chat, allow_comments());
    chat.sent(COMMENTS, "bo", "comment");
    settle(&mut chat);
    let expected = Some((NotificationKind::Message, user("bo")));
    assert_eq!(shown(&chat, COMMENTS, "al"), expected);
    assert_eq!(
        (shown(&chat, COMMENTS, "cy"), badge(&chat, "cy")),
        (None, 0)
    );
    chat.sent(COMMENTS, "al", "answer");
    settle(&mut chat);
    assert_eq!(badge(&chat, "bo"), 1);
    block(&mut chat, "al", "bo");
    assert!(!may_read(&chat, COMMENTS, "bo"));
    assert_eq!(shown(&chat, COMMENTS, "bo"), None);
    let outsider = rejected(CommandError::NotAMember);
    assert_eq!(chat.send(COMMENTS, "bo", "again"), outsider);
    assert_eq!(chat.edit(COMMENTS, "bo", 1, "worse"), outsider);
    assert_eq!(chat.delete(COMMENTS, "bo", 2), outsider);
    settle(&mut chat);
    assert_eq!(badge(&chat, "bo"), 0);
    chat.now.0 += DAY_MS;
    assert_eq!(chat.delete(COMMENTS, "bo", 1), changed(1));
    settle(&mut chat);
    assert_eq!(
        (reply_count(&chat, COMMENTS), badge(&chat, "al")),
        (Some(1), 0)
    );
}

#[test]
fn comment_gives_no_row_to_a_deleted_user_or_one_who_blocks_its_sender() {
    let mut chat = posted(MAX);
    change(&mut chat, allow_comments());
    block(&mut chat, "cy", "bo");
    chat.apply(command::ChangeAccount {
        user: user("di"),
        change: carillon_core::users::AccountChange::Delete,
    });
    mention(&mut chat, COMMENTS, "bo", &["cy", "di"]);
    settle(&mut chat);
    let rows = |chat: &Chat| ["cy", "di"].map(|of| counts(chat, COMMENTS, of));
    assert_eq!(rows(&chat), [None, None]);
    chat.sent(COMMENTS, "al", "answer");
    settle(&mut chat);
    assert_eq!(rows(&chat), [None, None]);
}

#[test]
fn mention_in_a_post_notifies_its_readers_from_version_2_on() {
    for version in [V1, MAX] {
        let (mut chat, is_new) = (posted(version), version == MAX);
        block(&mut chat, "al", "bo");
        let seq = mention(&mut chat, POSTS, "al", &["al", "bo", "di"]);
        let thread = format!("thread:{seq},{POSTS}");
        settle(&mut chat);
        let expected = is_new.then(|| (NotificationKind::Mention, user("al")));
        assert_eq!(shown(&chat, &thread, "di"), expected);
        assert_eq!(counts(&chat, &thread, "di"), is_new.then_some((0, 0)));
        let badges = ["al", "bo", "cy", "di"].map(|of| badge(&chat, of));
        assert_eq!(badges, [0, 0, 0, is_new.into()]);
        assert_eq!(chat.read(&thread, "di", 1, None).is_ok(), is_new);
        assert_eq!((shown(&chat, &thread, "di"), badge(&chat, "di")), (None, 0));
    }
}

#[test]
fn deleted_post_takes_back_its_mentions_and_begins_no_thread() {
    let mut chat = posted(MAX);
    let seq = mention(&mut chat, POSTS, "al", &["di"]);
    let thread = format!("thread:{seq},{POSTS}");
    settle(&mut chat);
    assert_eq!(badge(&chat, "di"), 1);
    chat.delete(POSTS, "al", seq);
    let expected = rejected(CommandError::NotAMember);
    assert_eq!(chat.send(&thread, "al", "late"), expected);
    settle(&mut chat);
    assert_eq!((shown(&chat, &thread, "di"), badge(&chat, "di")), (None, 0));
}

#[test]
fn request_to_follow_notifies_the_author_from_version_2_on() {
    for version in [V1, MAX] {
        let mut chat = posted(version);
        change(&mut chat, rules(JoinRule::OnRequest, None));
        change(&mut chat, FollowersChange::Follow(user("di")));
        let place = (conversation(POSTS).slot(), Priority::Bulk);
        for job in read::due_jobs(&chat.view, place, chat.now, 10, |_| false).jobs {
            let plan = read::job_plan(&chat.view, &job).expect("a plan");
            let notify = plan.notify.expect("a user");
            assert_eq!(notify.users, users(&["al"]));
            chat.apply(notify);
            chat.apply(plan.advance);
        }
        let expected = (version == MAX).then(|| (NotificationKind::JoinRequest, user("di")));
        assert_eq!(shown(&chat, POSTS, "al"), expected);
        change(&mut chat, FollowersChange::Approve(users(&["di"])));
        assert_eq!(shown(&chat, POSTS, "al"), None);
    }
}

/// The conversations and positions in a user's feed, read one message at a time.
fn feed(chat: &Chat, of: &str) -> Vec<String> {
    let (reader, mut before, mut all) = (user(of), None, Vec::new());
    loop {
        let sources = read::feed_sources(&chat.view, &reader, before, 1);
        let query = FeedQuery {
            user: &reader,
            before,
            floor: sources.floor,
            limit: 1,
            bytes_max: usize::MAX,
            channels_only: true,
            now: chat.now,
        };
        let page = read::feed(&chat.view, &sources.conversations, &query);
        all.extend(
            page.messages
                .iter()
                .map(|(of, seq, _)| format!("{of} {seq}")),
        );
        before = Some(page.rest_before.unwrap_or(sources.floor));
        if before == Some(MessageId(0)) {
            return all;
        }
    }
}

#[test]
fn imported_posts_have_the_place_of_their_time_from_version_2_on() {
    for (version, expected) in [
        (V1, ["posts:old 3", "posts:old 2", "posts:al 3"]),
        (MAX, ["posts:al 3", "posts:old 3", "posts:old 2"]),
    ] {
        let mut chat = posted(version);
        chat.now.0 += 400 * DAY_MS;
        chat.sent(POSTS, "al", "today");
        chat.apply(command::EraseMessage {
            conversation: conversation(POSTS),
            sender: user("al"),
            seq: Seq(1),
        });
        chat.apply(ChangeFollowers {
            author: user("old"),
            change: FollowersChange::Follow(user("bo")),
        });
        // The first one is older than all message ids.
        for (seq, age_days) in [(2, 4_000), (3, 100)] {
            chat.apply(ImportMessage {
                conversation: conversation("posts:old"),
                seq: Seq(seq),
                sender: user("old"),
                client_message_id: ClientMessageId::copied("old").expect("a valid id"),
                sent_at: chat.now.later(-age_days * DAY_MS),
                content: Bytes::from_static(b"hello"),
                edits: None,
                expiry: None,
                is_continuation: false,
                is_withheld: false,
            });
        }
        settle(&mut chat);
        assert_eq!(feed(&chat, "bo"), expected);
        chat.cluster_version = MAX;
        for seq in [2, 3] {
            chat.apply(command::EraseMessage {
                conversation: conversation("posts:old"),
                sender: user("old"),
                seq: Seq(seq),
            });
        }
        assert_eq!(chat.keys_of(keys::FEED_MESSAGE), 1);
    }
}
