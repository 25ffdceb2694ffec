//! Timelines: retried sends, message times and ids, the outbox marker, and imports.

use bytes::Bytes;
use carillon_core::apply::DEDUP_WINDOW_MS;
use carillon_core::command::{AdvanceOutbox, ChangeGroup, Checksum, ImportMessage, SendMessage};
use carillon_core::groups::settings::{GroupChange, SettingsChange};
use carillon_core::reply::MessageSent;
use carillon_core::*;

use crate::due::all_due_timers;
use crate::rules::chat::{Chat, START, conversation, hello, rejected, user};

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

#[test]
fn duplicate_sends_are_recognised_for_a_week_after_leaving() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["bo"]);
    assert_eq!(chat.sent("team", "bo", "m"), (2, false));
    chat.remove("team", "bo", &["bo"]);
    chat.now.0 += DEDUP_WINDOW_MS;
    assert_eq!(chat.sent("team", "bo", "m"), (2, true));
    assert_eq!(
        chat.send("team", "bo", "other"),
        rejected(CommandError::NotAMember)
    );
}

#[test]
fn retry_after_the_window_is_rejected_unless_the_message_is_known() {
    let mut chat = Chat::new();
    let to = "direct:al,bo";
    chat.sent(to, "al", "m1");
    let again = |chat: &mut Chat, id| {
        chat.apply(SendMessage {
            first_attempt: Some(START),
            ..hello(to, "al", id)
        })
        .reply
    };
    chat.now.0 = START.0 + DEDUP_WINDOW_MS - 1;
    assert!(matches!(again(&mut chat, "m2"), Reply::Sent(_)));
    chat.now.0 += 1;
    let too_old = rejected(CommandError::RetryTooOld);
    assert_eq!(again(&mut chat, "m3"), too_old);
    let Reply::Sent(MessageSent { seq, duplicate, .. }) = again(&mut chat, "m1") else {
        panic!("the first reply is not repeated");
    };
    assert_eq!((seq, duplicate), (Seq(1), true));
}

#[test]
fn prunes_only_old_dedup_records() {
    let mut chat = Chat::new();
    let to = "direct:al,bo";
    let dedup_records = |chat: &Chat| {
        let kinds = chat.view.iter().map(|(key, _)| keys::kind_of(key));
        kinds.filter(|kind| *kind == Some(keys::DEDUP)).count() as u64
    };
    let old = 1_025;
    for index in 0..old {
        chat.sent(to, "al", &format!("old{index}"));
    }
    assert_eq!(
        dedup_records(&chat),
        old,
        "all records are within the window"
    );
    chat.expire(DEDUP_WINDOW_MS);
    assert_eq!(dedup_records(&chat), old);
    let young = 300;
    for index in 0..young {
        chat.sent(to, "bo", &format!("young{index}"));
    }
    chat.expire(DAY_MS);
    assert_eq!(dedup_records(&chat), young);
    assert_eq!(chat.sent(to, "bo", "young0"), (old + 1, true));
    let (seq, duplicate) = chat.sent(to, "al", "old0");
    assert_eq!(
        (seq, duplicate),
        (old + young + 1, false),
        "the window has ended"
    );
}

#[test]
fn dedup_records_end_without_further_sends() {
    for (days, daily) in [(1, 1), (40, 1), (10, 100), (1, 700)] {
        let mut chat = Chat::new();
        for day in 1..=days {
            for index in 0..daily {
                let send = hello("direct:al,bo", "al", &format!("m{day}.{index}"));
                assert_eq!(chat.apply_counted(send).1.scans, 0);
            }
            chat.expire(DAY_MS);
            let records = chat.keys_of(keys::DEDUP);
            assert!((day.min(7) * daily..=15 * daily).contains(&records));
            assert!(chat.keys_of(keys::JOB) <= 2 + records / 100);
        }
        chat.expire(DEDUP_WINDOW_MS);
        assert_eq!(chat.keys_of(keys::DEDUP), 0);
        assert_eq!(all_due_timers(&chat.view, chat.now, 1).next, None);
    }
}

#[test]
fn message_times_and_ids_increase() {
    let mut chat = Chat::new();
    let mut last = (TimestampMs(0), MessageId(0));
    for index in 0..5_000 {
        if index == 3_000 {
            chat.now.0 -= 500;
        }
        let Reply::Sent(MessageSent { at, message_id, .. }) =
            chat.send("direct:al,bo", "al", &format!("m{index}"))
        else {
            panic!("the message was not sent");
        };
        assert!(at >= last.0 && message_id > last.1);
        assert_eq!(
            message_id.at(),
            at,
            "the message id contains the message's time"
        );
        last = (at, message_id);
    }
    assert_eq!(
        last.0.0,
        START.0 + 4,
        "5,000 messages need 5 ms with 1,024 ids each"
    );
}

#[test]
fn late_outbox_advance_is_ignored() {
    let mut chat = Chat::new();
    let to = conversation("direct:al,bo");
    for index in 0..3 {
        chat.sent("direct:al,bo", "al", &format!("m{index}"));
    }
    let advance = |chat: &mut Chat, through| {
        let items = vec![(conversation("direct:al,bo"), Seq(through))];
        chat.apply(AdvanceOutbox { items });
        read::outbox_marker(&chat.view, &to)
    };
    assert_eq!(advance(&mut chat, 2), Some(Seq(2)));
    assert_eq!(advance(&mut chat, 1), Some(Seq(2)));
    assert_eq!(advance(&mut chat, 3), None);
    assert_eq!(advance(&mut chat, 2), None);
    chat.sent("direct:al,bo", "al", "m3");
    assert_eq!(read::outbox_marker(&chat.view, &to), Some(Seq(3)));
}

#[test]
fn checksum_command_changes_nothing() {
    let mut chat = Chat::new();
    let effects = chat.apply(Checksum { nonce: 7 });
    assert_eq!(
        effects.side_effect,
        Some(SideEffect::ChecksumRequested { nonce: 7 })
    );
    assert!(chat.view.is_empty());
}

#[test]
fn imported_messages_are_in_order_and_read() {
    let mut chat = Chat::new();
    let import = |chat: &mut Chat, to: &str, seq: u64| {
        let command = ImportMessage {
            conversation: conversation(to),
            seq: Seq(seq),
            sender: user("al"),
            client_message_id: ClientMessageId::copied(&format!("old{seq}")).expect("a valid id"),
            sent_at: TimestampMs(seq as i64),
            content: Bytes::from_static(b"hello"),
            edits: None,
            expiry: None,
            is_continuation: false,
            is_withheld: false,
        };
        chat.apply(command).reply
    };
    const DIRECT: &str = "direct:al,bo";
    let next = |next| rejected(CommandError::ImportOutOfOrder { next: Seq(next) });
    assert_eq!(
        import(&mut chat, "team", 1),
        rejected(CommandError::ConversationNotFound)
    );
    assert_eq!(import(&mut chat, DIRECT, 2), next(1));
    for seq in 1..=3 {
        assert!(matches!(
            import(&mut chat, DIRECT, seq),
            Reply::Sent(MessageSent {
                duplicate: false,
                ..
            })
        ));
    }
    let Reply::Sent(MessageSent { at, duplicate, .. }) = import(&mut chat, DIRECT, 2) else {
        panic!("the retried import was not recognised");
    };
    assert_eq!((at, duplicate), (TimestampMs(2), true));
    assert_eq!(chat.sent(DIRECT, "al", "new").0, 4);
    assert_eq!(
        import(&mut chat, DIRECT, 4),
        next(5),
        "entry 4 is another message"
    );
    assert_eq!(
        import(&mut chat, DIRECT, 5),
        rejected(CommandError::ConversationNotEmpty)
    );
    chat.edit(DIRECT, "al", 4, "hallo");
    assert_eq!(
        import(&mut chat, DIRECT, 6),
        rejected(CommandError::ConversationNotEmpty)
    );
    chat.deliver_all(DIRECT);
    assert_eq!(chat.delivered(DIRECT, "bo"), [1, 2, 3, 4, 5]);
    let list = chat.list("bo", None, 10);
    assert_eq!(list.unread_total, 1, "imported messages are not unread");
    // Imported messages are not unread in large groups either.
    chat.create("team", "al", &["bo"]);
    let change = SettingsChange {
        large_group_threshold: Some(1),
        ..SettingsChange::default()
    };
    chat.apply(ChangeGroup {
        conversation: conversation("team"),
        actor: user("al"),
        change: GroupChange::Settings(change),
    });
    import(&mut chat, "team", 3);
    chat.sent("team", "al", "new");
    chat.deliver_all("team");
    assert_eq!(chat.list("bo", None, 10).unread_total, 2);
}
