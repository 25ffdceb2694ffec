//! The recipients of a write: mentions of strangers, guests of threads, mutes and shadow blocks.

use bytes::Bytes;
use carillon_core::command::{
    ChangeFollowers, ChangeGroup, CountMentions, ModerateGroup, SendMessage, UpdateContact,
};
use carillon_core::contacts::consent::RECENT_MENTIONS_MAX;
use carillon_core::contacts::{BlockMode, ContactChange, ContactState, ContactStatus};
use carillon_core::feeds::FollowersChange;
use carillon_core::groups::settings::{GroupChange, GroupModeration, JoinRule, SettingsChange};
use carillon_core::records::FollowState;
use carillon_core::text::Text;
use carillon_core::version::ClusterVersion;
use carillon_core::*;

use crate::rules::chat::{Chat, conversation, hello, rejected, user, users};
use crate::rules::posts::{COMMENTS, POSTS, allow_comments, block, change, posted};
use crate::rules::thread_ends::pass_days;
use crate::rules::threads::{DAY_MS, THREAD, badge, counts, members, mention, settle, team};

fn commented() -> Chat {
    let mut chat = posted(ClusterVersion::MAX);
    change(&mut chat, allow_comments());
    chat
}

fn keys_of(chat: &Chat, kind: u8) -> usize {
    let all = chat.view.iter();
    all.filter(|(key, _)| keys::kind_of(key) == Some(kind))
        .count()
}

#[test]
fn mention_of_a_user_needs_an_answer_only_in_posts_and_their_comments() {
    let mut chat = commented();
    chat.create("team", "al", &["cy", "di"]);
    chat.sent("team", "al", "root");
    let mut send = |to, consenting: Option<&[&str]>| {
        let command = SendMessage {
            content: Bytes::from_static(b"\x2a\x02cy\x2a\x02di"),
            can_message: None,
            consenting: consenting.map(users),
            ..hello(to, "al", "mention")
        };
        chat.apply(command).reply
    };
    for to in [POSTS, COMMENTS] {
        assert_eq!(send(to, None), rejected(CommandError::MentionsUnchecked));
    }
    for (to, consenting) in [
        ("team", None),
        (THREAD, None),
        (COMMENTS, Some(&["di"][..])),
    ] {
        assert!(matches!(send(to, consenting), Reply::Sent(_)), "{to}");
    }
    settle(&mut chat);
    let rows = |to| ["cy", "di"].map(|of| counts(&chat, to, of));
    assert_eq!(rows(THREAD), [Some((1, 1)), Some((1, 1))]);
    assert_eq!(rows(COMMENTS), [None, Some((1, 1))]);
}

#[test]
fn guest_gets_only_their_mentions_and_takes_no_place() {
    let mut chat = commented();
    let first = mention(&mut chat, COMMENTS, "bo", &["di"]);
    chat.sent(COMMENTS, "cy", "other");
    mention(&mut chat, COMMENTS, "cy", &["di"]);
    settle(&mut chat);
    assert_eq!(members(&chat, COMMENTS), users(&["al", "bo", "cy"]));
    assert_eq!(counts(&chat, COMMENTS, "di"), Some((2, 2)));
    chat.delete(COMMENTS, "bo", first);
    settle(&mut chat);
    assert_eq!(counts(&chat, COMMENTS, "di"), Some((1, 1)));
    block(&mut chat, "al", "di");
    settle(&mut chat);
    assert_eq!(
        (counts(&chat, COMMENTS, "di"), badge(&chat, "di")),
        (None, 0)
    );
}

#[test]
fn any_number_of_guests_ends_with_the_access_or_with_their_time() {
    for is_private in [true, false] {
        let mut chat = commented();
        let names = Vec::from_iter((0..300).map(|number| format!("guest{number}")));
        for some in names.chunks(100) {
            mention(
                &mut chat,
                COMMENTS,
                "bo",
                &Vec::from_iter(some.iter().map(|one| &**one)),
            );
        }
        settle(&mut chat);
        assert_eq!(keys_of(&chat, keys::GUEST), 300);
        if is_private {
            let rules = FollowersChange::Rules {
                join_rule: Some(JoinRule::OnRequest),
                large_group_threshold: None,
                reply_permission: None,
            };
            change(&mut chat, rules);
            settle(&mut chat);
        } else {
            pass_days(&mut chat, 29);
            assert_eq!(badge(&chat, "guest299"), 1);
            pass_days(&mut chat, 3);
        }
        assert_eq!(keys_of(&chat, keys::GUEST), 0);
        assert!(names.iter().all(|name| badge(&chat, name) == 0));
        pass_days(&mut chat, 31);
        assert_eq!(
            read::row(&chat.view, &user("guest0"), &conversation(COMMENTS)),
            None
        );
    }
}

#[test]
fn limits_of_mentions_leave_out_users_instead_of_failing() {
    let mut chat = Chat::new();
    let count = |chat: &mut Chat, mentioned: &[&str]| {
        let command = CountMentions {
            user: user("al"),
            mentioned: users(mentioned),
            new_contacts_per_day: 2,
        };
        match chat.apply(command).reply {
            Reply::ItemsAccepted(reply) => reply.accepted,
            other => panic!("the reply is {other:?}"),
        }
    };
    assert_eq!(count(&mut chat, &["bo", "cy", "di"]), [true, true, false]);
    for _ in 1..RECENT_MENTIONS_MAX {
        assert_eq!(count(&mut chat, &["di", "bo"]), [false, true]);
    }
    assert_eq!(count(&mut chat, &["bo", "cy"]), [false, true]);
    chat.now = TimestampMs(chat.now.0 + DAY_MS);
    assert_eq!(count(&mut chat, &["bo", "di"]), [true, true]);
}

#[test]
fn muted_owner_changes_nothing_from_version_2_on_but_can_remove() {
    for version in [ClusterVersion::V1, ClusterVersion::MAX] {
        let mut chat = Chat {
            cluster_version: version,
            ..Chat::new()
        };
        chat.create("team", "al", &["bo"]);
        let until = TimestampMs(chat.now.0 + DAY_MS);
        chat.apply(ModerateGroup {
            conversation: conversation("team"),
            action: GroupModeration::Mute {
                member: user("al"),
                until: Some(until),
            },
        });
        let announce = ChangeGroup {
            conversation: conversation("team"),
            actor: user("al"),
            change: GroupChange::Settings(SettingsChange {
                announcement: Some(Text::parse("hear me").expect("a text")),
                ..SettingsChange::default()
            }),
        };
        for reply in [
            chat.apply(announce).reply,
            chat.add("team", "al", users(&["cy"])),
        ] {
            let is_muted = reply == rejected(CommandError::Muted { until });
            assert_eq!(is_muted, version == ClusterVersion::MAX, "{reply:?}");
        }
        assert!(matches!(
            chat.remove("team", "al", &["bo"]),
            Reply::GroupChanged(_)
        ));
    }
}

#[test]
fn follower_with_a_shadow_block_writes_no_entry() {
    // With and without an earlier post.
    for mut chat in [posted(ClusterVersion::MAX), Chat::new()] {
        chat.apply(UpdateContact {
            user: user("al"),
            contact: user("eve"),
            change: ContactChange::Status(ContactStatus {
                version: MessageId(1),
                state: ContactState::Stranger,
                block_mode: Some(BlockMode::Shadow),
            }),
        });
        let (posts, eve) = (conversation(POSTS), user("eve"));
        let end = read::timeline_end(&chat.view, &posts);
        let mut version = MessageId(0);
        for (change, state) in [
            (FollowersChange::Follow(eve.clone()), FollowState::Following),
            (
                FollowersChange::Unfollow(eve.clone()),
                FollowState::NotFollowing,
            ),
        ] {
            let author = user("al");
            chat.apply(ChangeFollowers { author, change });
            let record = read::follow_of(&chat.view, &posts, &eve);
            assert!(
                record.state == state && record.version > version,
                "{record:?}"
            );
            version = record.version;
        }
        assert_eq!(read::timeline_end(&chat.view, &posts), end);
        assert_eq!(chat.sent(POSTS, "al", "next").0, end.0 + 1);
    }
}

#[test]
fn row_of_the_parent_counts_the_unread_replies_of_its_threads() {
    let mut chat = team();
    let (root, _) = chat.sent("team", "al", "second");
    chat.sent(THREAD, "bo", "one");
    chat.sent(&format!("thread:{root},team"), "cy", "two");
    settle(&mut chat);
    let replies = |chat: &Chat| Vec::from_iter(chat.list("al", None, 9).unread_replies);
    assert_eq!(replies(&chat), [(conversation("team"), 2)]);
    chat.read(THREAD, "al", 1, None).expect("a member");
    assert_eq!(replies(&chat), [(conversation("team"), 1)]);
}
