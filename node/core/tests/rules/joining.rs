//! Users who join groups or send join requests, and channels.

use carillon_core::command::{ChangeGroup, CreateGroup, JoinGroup, RejectJoinRequests};
use carillon_core::groups::joining::{JOIN_INTERVAL_MS, JOIN_REQUEST_TTL_MS, REJOIN_AFTER_MS};
use carillon_core::groups::settings::{GroupChange, GroupPermission, JoinRule, SettingsChange};
use carillon_core::read;
use carillon_core::records::ConversationKind;
use carillon_core::reply::{GroupChanged, GroupCreated};
use carillon_core::text::Text;
use carillon_core::*;

use crate::rules::chat::{Chat, conversation, rejected, user, users};

impl Chat {
    fn join(&mut self, who: &str) -> Reply {
        self.apply(JoinGroup {
            conversation: conversation("team"),
            user: user(who),
            message: Text::parse("it is me").expect("a valid text"),
            invite_code: Default::default(),
        })
        .reply
    }

    fn reject(&mut self, actor: &str, who: &[&str]) -> Reply {
        self.apply(RejectJoinRequests {
            conversation: conversation("team"),
            actor: user(actor),
            users: users(who),
        })
        .reply
    }

    fn let_join(&mut self, join_rule: JoinRule) {
        let change = GroupChange::Settings(SettingsChange {
            join_rule: Some(join_rule),
            add_members_permission: Some(GroupPermission::Admins),
            ..SettingsChange::default()
        });
        let changed = self.apply(ChangeGroup {
            conversation: conversation("team"),
            actor: user("al"),
            change,
        });
        assert!(matches!(changed.reply, Reply::GroupChanged(_)));
    }

    fn has(&self, who: &str) -> bool {
        let membership = crate::reader(&self.view, &conversation("team"), &user(who)).access();
        membership.is_ok()
    }

    /// Returns the users with pending join requests, and the number that the group stores.
    fn waiting(&self) -> (Vec<UserId>, u32) {
        let of = conversation("team");
        let Page {
            items: requests,
            next,
        } = read::join_requests(&self.view, &of, None, 10);
        assert_eq!(next, None);
        let group = read::conversation(&self.view, &of).expect("the conversation exists");
        let users = requests.into_iter().map(|(user, _)| user);
        (users.collect(), group.join_requests)
    }
}

fn team(join_rule: JoinRule) -> Chat {
    let mut chat = Chat::new();
    chat.create("team", "al", &["bo"]);
    chat.let_join(join_rule);
    chat
}

#[test]
fn rejects_joining_an_invite_only_group() {
    let mut chat = Chat::new();
    assert_eq!(
        chat.join("cy"),
        rejected(CommandError::ConversationNotFound)
    );
    chat.create("team", "al", &["bo"]);
    assert_eq!(chat.join("cy"), rejected(CommandError::NotAMember));
    assert!(
        matches!(chat.join("bo"), Reply::GroupChanged(_)),
        "a member may join again"
    );
}

#[test]
fn anyone_can_join_public_group() {
    let mut chat = team(JoinRule::Public);
    let Reply::GroupChanged(GroupChanged {
        changed, summary, ..
    }) = chat.join("cy")
    else {
        panic!("cy did not join the public group");
    };
    assert_eq!((changed, summary.member_count), (users(&["cy"]), 3));
    assert!(chat.has("cy"));
    let delete = ChangeGroup {
        conversation: conversation("team"),
        actor: user("al"),
        change: GroupChange::Delete,
    };
    chat.apply(delete);
    assert_eq!(
        chat.join("di"),
        rejected(CommandError::NotAMember),
        "the group is deleted"
    );
}

#[test]
fn join_request_waits_for_an_admin() {
    let mut chat = team(JoinRule::OnRequest);
    let end = |chat: &Chat| {
        let group = read::conversation(&chat.view, &conversation("team"));
        group.expect("the conversation exists").last_seq
    };
    assert_eq!(chat.join("cy"), Reply::JoinRequested);
    let asked = end(&chat);
    assert_eq!(chat.join("cy"), Reply::JoinRequested);
    assert_eq!(
        end(&chat),
        asked,
        "a repeated request has no system message"
    );
    assert_eq!(chat.join("di"), Reply::JoinRequested);
    assert_eq!(chat.waiting(), (users(&["cy", "di"]), 2));
    assert!(!chat.has("cy"));

    assert_eq!(
        chat.reject("bo", &["di"]),
        rejected(CommandError::InsufficientRole)
    );
    let Reply::GroupChanged(GroupChanged { changed, .. }) = chat.reject("al", &["di", "nobody"])
    else {
        panic!("the rejection failed");
    };
    assert_eq!(changed, users(&["di"]));
    let until = TimestampMs(chat.now.0 + REJOIN_AFTER_MS);
    assert_eq!(
        chat.join("di"),
        rejected(CommandError::JoinRequestRejected { until })
    );

    chat.add("team", "al", users(&["cy"]));
    assert!(chat.has("cy"));
    assert_eq!(chat.waiting(), (vec![], 0));
    chat.now = until;
    assert_eq!(
        chat.join("di"),
        Reply::JoinRequested,
        "the rejection has expired"
    );
    // A user who was rejected, then added, and then left may send another request at once.
    chat.reject("al", &["di"]);
    chat.add("team", "al", users(&["di"]));
    chat.remove("team", "di", &["di"]);
    assert_eq!(chat.join("di"), Reply::JoinRequested);
}

#[test]
fn channel_is_large_from_its_first_entry() {
    let mut chat = Chat::new();
    let create = |large_group_threshold| CreateGroup {
        consent: None,
        conversation: conversation("news"),
        name: ConversationName::parse("News").expect("a valid name"),
        creator: user("al"),
        members: users(&["bo"]),
        request_id: RequestId::copied("request").expect("a valid id"),
        kind: ConversationKind::Channel,
        settings: Box::new(SettingsChange {
            send_permission: Some(GroupPermission::Admins),
            large_group_threshold: Some(large_group_threshold),
            ..SettingsChange::default()
        }),
    };
    let Reply::GroupCreated(GroupCreated { summary, .. }) = chat.apply(create(0)).reply else {
        panic!("the channel was not created");
    };
    assert_eq!(
        (summary.kind, summary.is_large),
        (ConversationKind::Channel, true)
    );
    assert_eq!(
        chat.send("news", "bo", "m1"),
        rejected(CommandError::InsufficientRole)
    );
    assert_eq!(chat.sent("news", "al", "m2"), (2, false));
    chat.deliver_all("news");
    assert_eq!(
        chat.delivered("news", "bo"),
        [1],
        "the entry that made it large"
    );
    let list = chat.list("bo", None, 10);
    assert_eq!(list.rows[0].1.row.unread, 1);
}

#[test]
fn removed_or_muted_member_cannot_rejoin_at_once() {
    let mut chat = team(JoinRule::Public);
    let day = |chat: &Chat| TimestampMs(chat.now.0 + REJOIN_AFTER_MS);
    chat.remove("team", "al", &["bo"]);
    let until = day(&chat);
    assert_eq!(
        chat.join("bo"),
        rejected(CommandError::JoinRequestRejected { until })
    );
    chat.add("team", "al", users(&["bo"]));
    chat.remove("team", "bo", &["bo"]);
    assert!(
        matches!(chat.join("bo"), Reply::GroupChanged(_)),
        "a member who left may join again at once"
    );
    let until = TimestampMs(chat.now.0 + 2 * JOIN_INTERVAL_MS);
    let mute = GroupChange::Mute {
        member: user("bo"),
        until: Some(until),
    };
    chat.apply(ChangeGroup {
        conversation: conversation("team"),
        actor: user("al"),
        change: mute,
    });
    chat.remove("team", "bo", &["bo"]);
    assert_eq!(
        chat.join("bo"),
        rejected(CommandError::JoinRequestRejected { until })
    );
    chat.now = until;
    assert!(matches!(chat.join("bo"), Reply::GroupChanged(_)));
}

#[test]
fn user_joins_at_most_once_a_minute() {
    let mut chat = team(JoinRule::Public);
    chat.join("cy");
    let until = TimestampMs(chat.now.0 + JOIN_INTERVAL_MS);
    chat.now.0 += 1_000;
    chat.remove("team", "cy", &["cy"]);
    assert_eq!(
        chat.join("cy"),
        rejected(CommandError::JoinRequestRejected { until })
    );
    chat.now = until;
    chat.join("cy");
    assert!(chat.has("cy"));
}

#[test]
fn leaving_does_not_evade_a_removal() {
    for join_rule in [JoinRule::Public, JoinRule::OnRequest] {
        let mut chat = team(join_rule);
        chat.remove("team", "bo", &["bo"]);
        if join_rule == JoinRule::OnRequest {
            assert_eq!(chat.join("bo"), Reply::JoinRequested);
        }
        chat.remove("team", "al", &["bo"]);
        assert_eq!(chat.waiting(), (vec![], 0));
        let until = TimestampMs(chat.now.0 + REJOIN_AFTER_MS);
        assert_eq!(
            chat.join("bo"),
            rejected(CommandError::JoinRequestRejected { until })
        );
        let keys = chat.view.len();
        chat.remove("team", "al", &["stranger"]);
        assert_eq!(
            chat.view.len(),
            keys,
            "a group stores nothing about strangers"
        );
    }
}

#[test]
fn timer_deletes_a_rejection_but_not_the_next_request() {
    let mut chat = team(JoinRule::OnRequest);
    chat.join("xi");
    chat.join("yo");
    chat.reject("al", &["xi", "yo"]);
    chat.now.0 += REJOIN_AFTER_MS;
    chat.join("yo");
    chat.run_timers();
    assert_eq!(chat.keys_of(keys::JOIN_REQUEST), 1);
    assert_eq!(chat.waiting(), (users(&["yo"]), 1));
}

#[test]
fn unanswered_request_expires_and_leaves_no_timer() {
    let mut chat = team(JoinRule::OnRequest);
    let timers = chat.keys_of(keys::JOB);
    chat.join("xi");
    chat.join("yo");
    chat.add("team", "al", users(&["yo"]));
    assert_eq!(chat.keys_of(keys::JOB), timers + 1);
    chat.now.0 += JOIN_REQUEST_TTL_MS - 1;
    chat.run_timers();
    assert_eq!(chat.waiting(), (users(&["xi"]), 1));
    chat.now.0 += 1;
    chat.run_timers();
    assert_eq!(chat.waiting(), (Vec::new(), 0));
    assert_eq!(chat.keys_of(keys::JOIN_REQUEST), 0);
    assert!(chat.has("yo"));
    assert_eq!(chat.join("xi"), Reply::JoinRequested);
}

#[test]
fn unanswered_request_to_follow_expires_like_a_withdrawn_one() {
    let rules = feeds::FollowersChange::Rules {
        join_rule: Some(JoinRule::OnRequest),
        large_group_threshold: None,
        reply_permission: None,
    };
    let [mut expired, mut withdrawn] = [Chat::new(), Chat::new()];
    let change = |chat: &mut Chat, change| {
        let author = user("al");
        chat.apply(command::ChangeFollowers { author, change });
    };
    for chat in [&mut expired, &mut withdrawn] {
        change(chat, rules.clone());
        change(chat, feeds::FollowersChange::Follow(user("xi")));
        chat.now.0 += JOIN_REQUEST_TTL_MS;
    }
    change(&mut withdrawn, feeds::FollowersChange::Unfollow(user("xi")));
    expired.run_timers();
    withdrawn.run_timers();
    assert_eq!(expired.keys_of(keys::JOIN_REQUEST), 0);
    assert_eq!(expired.view, withdrawn.view);
}

#[test]
fn ban_applies_to_a_user_whose_rejection_has_ended() {
    let mut chat = team(JoinRule::OnRequest);
    chat.join("xi");
    chat.reject("al", &["xi"]);
    chat.now.0 += REJOIN_AFTER_MS;
    chat.run_timers();
    chat.apply(command::RemoveMembers {
        conversation: conversation("team"),
        actor: user("al"),
        members: users(&["xi"]),
        banned_until: Some(chat.now.later(2 * REJOIN_AFTER_MS)),
    });
    assert!(matches!(chat.join("xi"), Reply::Rejected(_)));
}

#[test]
fn requests_of_strangers_neither_prevent_nor_displace_another_request() {
    let mut chat = team(JoinRule::OnRequest);
    let follow = |chat: &mut Chat, change| {
        let author = user("al");
        chat.apply(command::ChangeFollowers { author, change });
    };
    let rules = feeds::FollowersChange::Rules {
        join_rule: Some(JoinRule::OnRequest),
        large_group_threshold: None,
        reply_permission: None,
    };
    follow(&mut chat, rules);
    for number in 0..1_002 {
        let who = format!("u{number}");
        chat.join(&who);
        follow(&mut chat, feeds::FollowersChange::Follow(user(&who)));
    }
    for of in [conversation("team"), ConversationId::posts(&user("al"))] {
        let requests = read::join_requests(&chat.view, &of, None, 2_000);
        assert_eq!(requests.items.len(), 1_002, "{of}");
    }
}
