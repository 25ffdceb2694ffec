//! Receipts: private reads, and the position through which devices have a conversation.

use carillon_core::command::{
    AckCursor, Command, MarkRead, UpdateDevice, UpdateReceipt, is_deferrable,
};
use carillon_core::inbox::conversation_state::ReadMarker;
use carillon_core::jobs::timers::Expiry;
use carillon_core::records::Expires;
use carillon_core::users::devices::{ConcurrentDevices, DeviceEvent};
use carillon_core::users::settings::UserSettingsChange;
use carillon_core::*;

use crate::rules::chat::{Chat, conversation, user};
use crate::rules::counting::CountingView;
use crate::rules::revisions::changes;

const DIRECT: &str = "direct:al,bo";

fn receipt(seq: u64, is_private: bool) -> UpdateReceipt {
    UpdateReceipt {
        conversation: conversation(DIRECT),
        user: user("bo"),
        seq: Seq(seq),
        is_private,
    }
}

impl Chat {
    fn seen_by_others(&self) -> u64 {
        read::receipt(&self.view, &conversation(DIRECT), &user("bo")).0
    }

    /// Acknowledges inbox entries of `bo`. Returns the delivered position after that.
    fn acknowledge(&mut self, device: &str, inbox_seq: u64) -> u64 {
        self.apply(AckCursor {
            user: user("bo"),
            device: DeviceId::copied(device).expect("a valid id"),
            inbox_seq: InboxSeq(inbox_seq),
        });
        read::delivered_through(&self.view, &user("bo"), &conversation(DIRECT)).0
    }
}

#[test]
fn private_read_starts_expiry_without_a_receipt() {
    let mut chat = Chat::new();
    chat.sent(DIRECT, "al", "m1");
    let (_, cost) = chat.apply_counted(receipt(1, true));
    assert_eq!(cost.writes, 0, "no message waits for a reader");
    let expiry = Expiry {
        after_s: 5,
        starts_on_read: true,
    };
    chat.send_for(DIRECT, "m2", expiry);
    chat.send_for(DIRECT, "m3", expiry);
    let expiries = |chat: &Chat| {
        [2, 3].map(|seq| {
            read::unrestricted::message(&chat.view, &conversation(DIRECT), Seq(seq))?.expires
        })
    };
    chat.apply(receipt(2, true));
    let first = Some(Expires::At(TimestampMs(chat.now.0 + 5_000)));
    assert_eq!(expiries(&chat), [first, Some(Expires::AfterRead(5))]);
    assert_eq!(changes(&chat.view, DIRECT, 0), Some(vec![2]));
    assert_eq!(chat.seen_by_others(), 0);
    // A receipt may follow a private read, and restarts no expiry.
    chat.now.0 += 1_000;
    chat.apply(receipt(2, false));
    assert_eq!(chat.seen_by_others(), 2);
    chat.apply(receipt(3, true));
    let second = Some(Expires::At(TimestampMs(chat.now.0 + 5_000)));
    assert_eq!(
        (expiries(&chat), chat.seen_by_others()),
        ([first, second], 2)
    );
}

#[test]
fn mark_read_reports_whether_the_user_hides_receipts() {
    let mut chat = Chat::new();
    chat.sent(DIRECT, "al", "m1");
    chat.sent(DIRECT, "al", "m2");
    chat.deliver_all(DIRECT);
    let mark = |chat: &mut Chat, seq| {
        let effects = chat.apply(MarkRead {
            user: user("bo"),
            conversation: conversation(DIRECT),
            marker: ReadMarker {
                seq: Seq(seq),
                verified_end: None,
            },
        });
        match effects.reply {
            Reply::ReadMarked(marked) => (marked.state.row.unread, marked.hides_receipts),
            other => panic!("unexpected reply to a read position: {other:?}"),
        }
    };
    assert_eq!(mark(&mut chat, 1), (1, false));
    chat.change_user_settings(
        "bo",
        UserSettingsChange {
            hides_receipts: Some(true),
            ..UserSettingsChange::default()
        },
    );
    assert_eq!(mark(&mut chat, 2), (0, true));
}

#[test]
fn delivered_position_follows_the_most_advanced_device() {
    /// The skip links over 4,096 and over 64 entries, and the single entries between two links.
    const READS_MAX: usize = 140;
    const MESSAGES: u64 = 9_000;
    let mut chat = Chat::new();
    // Message n is inbox entry 2n.
    for number in 0..MESSAGES {
        for of in ["direct:bo,cy", DIRECT] {
            chat.sent(of, "bo", &format!("m{number}"));
            chat.deliver_all(of);
        }
    }
    for seq in [0, 1, 63, 64, 65, 4_095, 4_096, 4_097, 8_192, MESSAGES - 1] {
        assert_eq!(chat.acknowledge("phone", 2 * seq), seq);
        assert_eq!(chat.acknowledge("phone", 2 * seq + 1), seq);
        let view = CountingView::new(&mut chat.view);
        read::delivered_through(&view, &user("bo"), &conversation(DIRECT));
        assert!(
            view.cost().reads <= READS_MAX,
            "{:?} for {seq}",
            view.cost()
        );
    }
    assert_eq!(chat.acknowledge("laptop", 2), MESSAGES - 1);
    assert_eq!(chat.acknowledge("laptop", 2 * MESSAGES), MESSAGES);
}

#[test]
fn receipts_and_device_reports_are_deferrable_unless_they_end_streams() {
    let report = |device_event| {
        let command = Command::from(UpdateDevice {
            user: user("bo"),
            device: DeviceId::copied("phone").expect("a valid id"),
            device_event,
        });
        is_deferrable(&command.encoded())
    };
    let node = NodeId(1);
    assert!(report(DeviceEvent::StillConnected { node }));
    let connected = |concurrent_devices| DeviceEvent::Connected {
        platform: Default::default(),
        node,
        concurrent_devices,
        client: Default::default(),
    };
    assert!(!report(connected(ConcurrentDevices::One)));
    assert!(report(connected(ConcurrentDevices::Unlimited)));
    assert!(is_deferrable(&Command::from(receipt(1, false)).encoded()));
    assert!(!is_deferrable(&[]));
}

#[test]
fn read_check_tells_members_whether_an_expiry_waits_for_them() {
    let mut chat = Chat::new();
    let check = |chat: &Chat, reader: &str| {
        let check = crate::reader(&chat.view, &conversation(DIRECT), &user(reader)).read_check();
        check.map(|check| (check.last_seq.0, check.awaits_readers))
    };
    assert_eq!(check(&chat, "bo"), Err(CommandError::ConversationNotFound));
    chat.sent(DIRECT, "al", "m1");
    assert_eq!(check(&chat, "bo"), Ok((1, false)));
    assert_eq!(check(&chat, "cy"), Err(CommandError::NotAMember));
    let expiry = Expiry {
        after_s: 5,
        starts_on_read: true,
    };
    chat.send_for(DIRECT, "m2", expiry);
    assert_eq!(check(&chat, "bo"), Ok((2, true)));
    chat.apply(receipt(2, true));
    assert_eq!(check(&chat, "bo"), Ok((2, false)));
}
