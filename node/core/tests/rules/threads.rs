//! Replies, the members of threads, and what a thread takes from its parent.

use bytes::Bytes;
use carillon_core::command::{
    BeginThread, ChangeGroup, CreateGroup, HideMessages, ImportAnnotation, ImportMessage,
    JoinGroup, RunTimer, SendMessage,
};
use carillon_core::contacts::{BlockMode, RelationChange};
use carillon_core::groups::settings::{
    GroupChange, GroupPermission, HistoryVisibility, SettingsChange,
};
use carillon_core::read::Reader;
use carillon_core::records::{ConversationKind, ThreadSummary};
use carillon_core::threads::THREAD_MEMBERS_MAX;
use carillon_core::users::settings::NotificationLevel;
use carillon_core::version::ClusterVersion;
use carillon_core::*;

use crate::due::all_due_timers;
use crate::rules::chat::{Chat, START, conversation, hello, rejected, user, users};
use crate::rules::revisions::changes;

/// The thread of the only message of [`team`].
pub const THREAD: &str = "thread:2,team";
pub const DAY_MS: i64 = 24 * 3_600_000;

/// A group of four, with a message from its owner `al` that all have read.
pub fn team() -> Chat {
    let mut chat = Chat::new();
    chat.create("team", "al", &["bo", "cy", "di"]);
    chat.sent("team", "al", "root");
    chat.deliver_all("team");
    for member in ["bo", "cy", "di"] {
        chat.read("team", member, 2, None).expect("a member");
    }
    chat
}

/// Runs deliveries and timers until none is left.
pub fn settle(chat: &mut Chat) {
    loop {
        for (of, _) in read::outbox_markers(&chat.view, SlotRange::ALL, None, usize::MAX) {
            chat.deliver_all(of.as_str());
        }
        let due = all_due_timers(&chat.view, chat.now, 1_000).timers;
        if due.is_empty() {
            return;
        }
        for (at, timer) in due {
            chat.apply(RunTimer { at, timer });
        }
    }
}

/// Sends a message that mentions these users, and returns its seq.
pub fn mention(chat: &mut Chat, to: &str, sender: &str, mentioned: &[&str]) -> u64 {
    let field = |id: &&str| [&[0x2a, id.len() as u8], id.as_bytes()].concat();
    let id = format!("m{}", read::timeline_end(&chat.view, &conversation(to)));
    let effects = chat.apply(SendMessage {
        content: Bytes::from_iter(mentioned.iter().flat_map(field)),
        ..hello(to, sender, &id)
    });
    match effects.reply {
        Reply::Sent(sent) => sent.seq.0,
        other => panic!("the message was not sent: {other:?}"),
    }
}

pub fn join(chat: &mut Chat, thread: &str, who: &str) -> Reply {
    let command = JoinGroup {
        conversation: conversation(thread),
        user: user(who),
        message: Default::default(),
        invite_code: Default::default(),
    };
    chat.apply(command).reply
}

/// A user's numbers of unread messages and mentions; none unless the list shows the thread.
pub fn counts(chat: &Chat, thread: &str, of: &str) -> Option<(u32, u32)> {
    let mut rows = chat.list(of, None, 1_000).rows.into_iter();
    let (_, state) = rows.find(|(id, _)| id.as_str() == thread)?;
    Some((state.row.unread, state.row.mentions))
}

pub fn badge(chat: &Chat, of: &str) -> u64 {
    chat.list(of, None, 1).badge
}

pub fn summary(chat: &Chat, thread: &str) -> Option<ThreadSummary> {
    let (parent, root) = conversation(thread).root().expect("a thread");
    read::annotations(&chat.view, &parent, root)?.thread
}

pub fn reply_count(chat: &Chat, thread: &str) -> Option<u32> {
    summary(chat, thread).map(|summary| summary.reply_count)
}

pub fn members(chat: &Chat, thread: &str) -> Vec<UserId> {
    let page = read::members_page(&chat.view, &conversation(thread), None, 1_000);
    page.items.into_iter().map(|(user, _)| user).collect()
}

pub fn may_read(chat: &Chat, thread: &str, who: &str) -> bool {
    let (thread, who) = (conversation(thread), user(who));
    let reader = Reader::new(&chat.view, &thread, &who, chat.now);
    reader.access().is_ok()
}

fn show_history(chat: &mut Chat, history: HistoryVisibility) {
    let change = SettingsChange {
        history_visibility: Some(history),
        ..SettingsChange::default()
    };
    chat.change_settings("team", change);
}

#[test]
fn reply_reaches_its_sender_mentioned_users_and_the_sender_of_the_root() {
    let mut chat = team();
    assert_eq!(summary(&chat, THREAD), None);
    assert_eq!(mention(&mut chat, THREAD, "bo", &["cy", "outsider"]), 1);
    settle(&mut chat);
    assert_eq!(members(&chat, THREAD), users(&["al", "bo", "cy"]));
    assert_eq!(
        ["al", "bo", "cy", "di", "outsider"].map(|of| counts(&chat, THREAD, of)),
        [Some((1, 0)), Some((0, 0)), Some((1, 1)), None, None]
    );
    let expected = ThreadSummary {
        reply_count: 1,
        last_reply_at: START,
        repliers: users(&["bo"]),
    };
    assert_eq!(summary(&chat, THREAD), Some(expected));
    assert_eq!(changes(&chat.view, "team", 0), Some(vec![2]));
    assert_eq!(read::timeline_end(&chat.view, &conversation("team")).0, 2);
}

#[test]
fn deletion_of_the_only_reply_leaves_no_count() {
    let mut chat = team();
    mention(&mut chat, THREAD, "al", &["bo"]);
    chat.react(THREAD, "cy", 1, "+");
    settle(&mut chat);
    assert_eq!(badge(&chat, "bo"), 1);
    chat.delete(THREAD, "al", 1);
    settle(&mut chat);
    assert_eq!(counts(&chat, THREAD, "bo"), Some((0, 0)));
    assert_eq!(badge(&chat, "bo"), 0);
    assert_eq!(summary(&chat, THREAD), Some(ThreadSummary::default()));
    assert_eq!(chat.keys_of(keys::REACTION), 0);
}

#[test]
fn thread_of_a_deleted_root_can_be_listed_read_and_answered() {
    let mut chat = team();
    mention(&mut chat, THREAD, "cy", &["bo"]);
    chat.delete("team", "al", 2);
    settle(&mut chat);
    assert_eq!(counts(&chat, THREAD, "bo"), Some((1, 1)));
    assert!(may_read(&chat, THREAD, "bo"));
    assert_eq!(chat.read(THREAD, "bo", 1, None), Ok((1, 0)));
    chat.sent(THREAD, "bo", "late");
    assert_eq!(reply_count(&chat, THREAD), Some(2));
    assert_eq!(changes(&chat.view, "team", 0), Some(vec![2]));
}

#[test]
fn return_to_the_parent_revives_no_thread_in_any_order_of_deliveries() {
    let steps: [fn(&mut Chat); 3] = [
        |chat| chat.deliver_all("team"),
        |chat| chat.deliver_all(THREAD),
        |chat| while chat.run_timers() > 0 {},
    ];
    for order in [
        [0, 1, 2],
        [0, 2, 1],
        [1, 0, 2],
        [1, 2, 0],
        [2, 0, 1],
        [2, 1, 0],
    ] {
        let mut chat = team();
        show_history(&mut chat, HistoryVisibility::FromStart);
        mention(&mut chat, THREAD, "al", &["bo"]);
        settle(&mut chat);
        chat.sent(THREAD, "al", "before");
        chat.remove("team", "bo", &["bo"]);
        assert!(!may_read(&chat, THREAD, "bo"));
        chat.add("team", "al", users(&["bo"]));
        assert!(may_read(&chat, THREAD, "bo"));
        chat.sent(THREAD, "al", "after");
        order.into_iter().for_each(|step| steps[step](&mut chat));
        settle(&mut chat);
        assert_eq!((counts(&chat, THREAD, "bo"), badge(&chat, "bo")), (None, 0));
        // The mention, and the departure.
        assert_eq!(chat.delivered(THREAD, "bo"), [1, 4]);
    }
}

#[test]
fn thread_stays_unread_when_the_parent_is_read_and_read_after_an_edit() {
    let mut chat = team();
    chat.sent(THREAD, "bo", "reply");
    chat.sent("team", "bo", "message");
    settle(&mut chat);
    assert_eq!(chat.read("team", "al", 3, None), Ok((3, 0)));
    assert_eq!(counts(&chat, THREAD, "al"), Some((1, 0)));
    assert_eq!(chat.read(THREAD, "al", 1, None), Ok((1, 0)));
    chat.edit(THREAD, "bo", 1, "better");
    settle(&mut chat);
    assert_eq!(chat.delivered(THREAD, "al"), [1, 2]);
    assert_eq!(
        (badge(&chat, "al"), reply_count(&chat, THREAD)),
        (0, Some(1))
    );
}

#[test]
fn reader_gets_replies_in_the_inbox_only_between_joining_and_leaving() {
    let mut chat = team();
    assert!(may_read(&chat, THREAD, "cy"), "a thread without replies");
    chat.sent(THREAD, "bo", "m1");
    chat.react(THREAD, "cy", 1, "+");
    settle(&mut chat);
    assert_eq!(
        read::row(&chat.view, &user("cy"), &conversation(THREAD)),
        None
    );
    join(&mut chat, THREAD, "cy");
    chat.sent(THREAD, "bo", "m3");
    settle(&mut chat);
    assert_eq!(counts(&chat, THREAD, "cy"), Some((1, 0)));
    chat.remove(THREAD, "cy", &["cy"]);
    chat.sent(THREAD, "bo", "m5");
    settle(&mut chat);
    assert_eq!((counts(&chat, THREAD, "cy"), badge(&chat, "cy")), (None, 0));
    assert_eq!(chat.delivered(THREAD, "cy"), [2, 3, 4]);
    assert_eq!(chat.delivered(THREAD, "al"), [1, 3, 5]);
    let not_allowed = rejected(CommandError::InsufficientRole);
    assert_eq!(chat.remove(THREAD, "cy", &["bo"]), not_allowed);
    chat.remove(THREAD, "al", &["bo"]);
    assert_eq!(members(&chat, THREAD), users(&["al"]));
}

#[test]
fn sender_of_the_root_can_leave_before_the_first_reply() {
    let mut chat = team();
    chat.remove(THREAD, "al", &["al"]);
    chat.sent(THREAD, "bo", "reply");
    settle(&mut chat);
    assert_eq!(members(&chat, THREAD), users(&["bo"]));
    assert_eq!(badge(&chat, "al"), 0);
}

#[test]
fn reply_needs_an_ordinary_root_that_its_sender_can_see() {
    let mut chat = team();
    chat.sent("team", "al", "deleted");
    chat.delete("team", "al", 3);
    chat.add("team", "al", users(&["late"]));
    chat.apply(HideMessages {
        conversation: conversation("team"),
        user: user("cy"),
        seqs: vec![Seq(2)],
        through: Seq(0),
    });
    chat.apply(CreateGroup {
        conversation: conversation("room"),
        name: ConversationName::default(),
        creator: user("al"),
        members: Vec::new(),
        request_id: RequestId::copied("request").expect("a valid id"),
        kind: ConversationKind::Room,
        settings: Box::default(),
        consent: None,
    });
    chat.sent("room", "al", "root");
    let before = chat.view.clone();
    for (thread, sender, error) in [
        ("thread:1,team", "bo", CommandError::NotAMember),
        ("thread:3,team", "bo", CommandError::NotAMember),
        ("thread:4,team", "bo", CommandError::NotAMember),
        ("thread:6,team", "bo", CommandError::NotAMember),
        (THREAD, "late", CommandError::NotAMember),
        (THREAD, "cy", CommandError::NotAMember),
        (THREAD, "outsider", CommandError::NotAMember),
        ("thread:6,team", "outsider", CommandError::NotAMember),
        ("thread:2,other", "bo", CommandError::NotAMember),
        ("thread:2,room", "al", CommandError::NoThreads),
    ] {
        let expected = rejected(error);
        assert_eq!(chat.send(thread, sender, "reply"), expected, "{thread}");
        assert_eq!(join(&mut chat, thread, sender), expected, "{thread}");
        assert!(!may_read(&chat, thread, sender), "{thread}");
    }
    assert_eq!(chat.view, before);
}

#[test]
fn thread_has_no_settings_and_no_additions_of_its_own() {
    let mut chat = team();
    chat.sent(THREAD, "al", "reply");
    let not_a_group = rejected(CommandError::NotAGroup);
    assert_eq!(chat.add(THREAD, "al", users(&["bo"])), not_a_group);
    let delete = ChangeGroup {
        conversation: conversation(THREAD),
        actor: user("al"),
        change: GroupChange::Delete,
    };
    assert_eq!(chat.apply(delete).reply, not_a_group);
    assert_eq!(chat.create("thread:3,team", "al", &[]), not_a_group);
    let shown = read::conversation(&chat.view, &conversation(THREAD)).expect("a thread");
    assert_eq!(
        (shown.kind, shown.name.as_str(), shown.member_count),
        (ConversationKind::Thread, "a group", 1)
    );
}

#[test]
fn root_from_before_the_upgrade_stays_cold() {
    let mut chat = Chat {
        cluster_version: ClusterVersion::V1,
        ..Chat::new()
    };
    chat.create("team", "al", &["bo"]);
    chat.write("team", 30);
    chat.now.0 += 8 * DAY_MS;
    let range = chat.next_offloadable("team", 0).expect("old messages");
    assert!(chat.offload("team", &range, 1));
    chat.cluster_version = ClusterVersion::MAX;
    assert!(may_read(&chat, THREAD, "bo"));
    let first = rejected(CommandError::NeedsLookup);
    assert_eq!(chat.send(THREAD, "bo", "m1"), first);
    let begin = BeginThread {
        conversation: conversation(THREAD),
        root_sender: user("al"),
    };
    assert_eq!(chat.apply(begin.clone()).reply, Reply::Done);
    chat.sent(THREAD, "bo", "m1");
    chat.sent(THREAD, "bo", "m2");
    chat.delete(THREAD, "bo", 1);
    settle(&mut chat);
    assert_eq!(counts(&chat, THREAD, "al"), Some((1, 0)));
    assert_eq!(reply_count(&chat, THREAD), Some(1));
    assert!(chat.is_cold("team", 2));
    let before = chat.view.clone();
    chat.apply(begin);
    assert_eq!(chat.view, before, "a late repetition changes nothing");
}

#[test]
fn users_reply_without_joining_when_the_thread_is_full() {
    let mut chat = team();
    let names = Vec::from_iter((1..THREAD_MEMBERS_MAX).map(|number| format!("u{number}")));
    chat.add("team", "al", names.iter().map(|name| user(name)).collect());
    let (root, _) = chat.sent("team", "al", "popular");
    let thread = format!("thread:{root},team");
    for name in &names {
        chat.sent(&thread, name, "reply");
    }
    let seq = Seq(mention(&mut chat, &thread, "bo", &["cy"]));
    let recipients = read::recipients(&chat.view, &conversation(&thread), seq);
    assert_eq!(recipients.len(), THREAD_MEMBERS_MAX as usize + 1);
    assert!(recipients.contains(&(user("cy"), false)), "as a guest");
    assert!(!recipients.contains(&(user("bo"), false)));
    let shown = summary(&chat, &thread).expect("replies");
    assert_eq!(shown.reply_count, THREAD_MEMBERS_MAX);
    assert_eq!(
        shown.repliers,
        users(&["bo", "u499", "u498", "u497", "u496"])
    );
    let (max, actual) = (THREAD_MEMBERS_MAX, THREAD_MEMBERS_MAX + 1);
    let full = rejected(CommandError::MembersLimit { max, actual });
    assert_eq!(join(&mut chat, &thread, "bo"), full);
    chat.remove(&thread, "u1", &["u1"]);
    join(&mut chat, &thread, "bo");
    assert!(members(&chat, &thread).contains(&user("bo")));
}

#[test]
fn reply_permission_follows_send_permission_until_it_is_set() {
    let (admins, everyone) = (GroupPermission::Admins, GroupPermission::Everyone);
    for (send_permission, reply_permission, is_allowed) in [
        (admins, None, false),
        (admins, Some(everyone), true),
        (everyone, Some(admins), false),
    ] {
        let mut chat = team();
        chat.sent(THREAD, "al", "first");
        let change = SettingsChange {
            send_permission: Some(send_permission),
            reply_permission,
            ..SettingsChange::default()
        };
        chat.change_settings("team", change);
        match chat.send(THREAD, "bo", "reply") {
            Reply::Sent(_) if is_allowed => {}
            Reply::Rejected(CommandError::InsufficientRole) if !is_allowed => {}
            other => panic!("{reply_permission:?}: {other:?}"),
        }
        chat.sent(THREAD, "al", "second");
    }
}

#[test]
fn mutes_slow_mode_and_roles_are_those_of_the_parent() {
    let mut chat = team();
    let change = SettingsChange {
        slow_mode_s: Some(60),
        mention_all_permission: Some(GroupPermission::Admins),
        ..SettingsChange::default()
    };
    chat.change_settings("team", change);
    let until = START.later(60_000);
    let (slow, muted) = (
        CommandError::SlowMode { until },
        CommandError::Muted { until },
    );
    chat.sent(THREAD, "bo", "reply");
    assert_eq!(chat.send("team", "bo", "next"), rejected(slow.clone()));
    chat.sent("team", "cy", "message");
    assert_eq!(chat.send(THREAD, "cy", "next"), rejected(slow));
    let to_all = SendMessage {
        content: Bytes::from_static(b"\x30\x01"),
        ..hello(THREAD, "di", "all")
    };
    let not_allowed = rejected(CommandError::InsufficientRole);
    assert_eq!(chat.apply(to_all).reply, not_allowed);
    assert_eq!(chat.delete(THREAD, "di", 1), not_allowed);
    chat.apply(ChangeGroup {
        conversation: conversation("team"),
        actor: user("al"),
        change: GroupChange::Mute {
            member: user("di"),
            until: Some(until),
        },
    });
    assert_eq!(chat.send(THREAD, "di", "reply"), rejected(muted.clone()));
    assert_eq!(chat.react(THREAD, "di", 1, "+"), rejected(muted));
    chat.delete(THREAD, "al", 1);
    assert_eq!(reply_count(&chat, THREAD), Some(0));
}

#[test]
fn blocks_of_a_direct_conversation_reject_or_withhold_replies() {
    let (mut chat, thread) = (Chat::new(), "thread:1,direct:al,bo");
    chat.sent("direct:al,bo", "bo", "root");
    chat.relate("bo", RelationChange::Block(Some(BlockMode::Reject)));
    let blocked = rejected(CommandError::BlockedByRecipient);
    assert_eq!(chat.send(thread, "al", "rejected"), blocked);
    chat.relate("bo", RelationChange::Block(Some(BlockMode::Shadow)));
    mention(&mut chat, thread, "al", &["bo"]);
    settle(&mut chat);
    assert_eq!(
        (summary(&chat, thread), counts(&chat, thread, "bo")),
        (None, None)
    );
    chat.relate("bo", RelationChange::Block(None));
    chat.sent(thread, "al", "seen");
    let (id, bo) = (conversation(thread), user("bo"));
    let withheld = crate::reader(&chat.view, &id, &bo).message(Seq(1));
    assert_eq!(withheld, Err(CommandError::MessageNotFound));
    chat.delete(thread, "al", 1);
    settle(&mut chat);
    assert_eq!(chat.delivered(thread, "bo"), [2]);
    assert_eq!(reply_count(&chat, thread), Some(1));
}

#[test]
fn level_is_that_of_the_thread_and_then_that_of_the_parent() {
    let mut chat = team();
    mention(&mut chat, THREAD, "al", &["bo"]);
    chat.sent(THREAD, "al", "reply");
    settle(&mut chat);
    let (none, mentions) = (NotificationLevel::None, NotificationLevel::Mentions);
    for (of_parent, of_thread, expected) in [
        (None, None, 2),
        (Some(none), None, 0),
        (Some(mentions), None, 1),
        (Some(none), Some(NotificationLevel::All), 2),
        (None, Some(none), 0),
    ] {
        chat.choose_level("team", "bo", of_parent);
        chat.choose_level(THREAD, "bo", of_thread);
        assert_eq!(badge(&chat, "bo"), expected, "{of_parent:?}, {of_thread:?}");
        let rows = read::UnreadRows::read(&chat.view, &user("bo"), 10).expect("few rows");
        assert_eq!(rows.badge(&Default::default(), chat.now), expected);
    }
}

#[test]
fn import_makes_members_and_a_summary_but_no_rows() {
    let mut chat = team();
    let old = |seq: u64, sender| ImportMessage {
        conversation: conversation(THREAD),
        seq: Seq(seq),
        sender: user(sender),
        client_message_id: ClientMessageId::copied(&format!("old{seq}")).expect("a valid id"),
        sent_at: TimestampMs(seq as i64),
        content: Bytes::from_static(b"hello"),
        edits: None,
        expiry: None,
        is_continuation: seq > 1,
        is_withheld: false,
    };
    for reply in [old(1, "bo"), old(2, "former"), old(2, "former")] {
        assert!(matches!(chat.apply(reply).reply, Reply::Sent(_)));
    }
    let pin = ImportAnnotation {
        conversation: conversation(THREAD),
        seq: Seq(1),
        user: user("former"),
        annotation: timeline::annotations::Annotation::Pin,
        at: START,
    };
    assert!(matches!(chat.apply(pin).reply, Reply::MessageChanged(_)));
    settle(&mut chat);
    let expected = ThreadSummary {
        reply_count: 2,
        last_reply_at: TimestampMs(2),
        repliers: users(&["former", "bo"]),
    };
    assert_eq!(summary(&chat, THREAD), Some(expected));
    assert_eq!(members(&chat, THREAD), users(&["al", "bo"]));
    assert_eq!(counts(&chat, THREAD, "al"), None);
    chat.sent(THREAD, "cy", "new");
    settle(&mut chat);
    assert_eq!(counts(&chat, THREAD, "al"), Some((1, 0)));
}
