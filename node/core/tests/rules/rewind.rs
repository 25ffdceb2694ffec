//! An inbox that got entries which their conversation has lost.

use carillon_core::command::{Deliver, NotifyHidden, RewindInbox};
use carillon_core::records::InboxEntry;
use carillon_core::timeline::delivery::{DeliveryInfo, Mentions};
use carillon_core::*;

use crate::rules::chat::{Chat, conversation, user};

const TEAM: &str = "team";
const KEPT: u64 = 100;
/// Beyond a skip link, a block and the entries that expire together.
const LOST: u64 = 1_100;
const TTL_S: u32 = 60;

/// Every third entry mentions `al`, and every tenth deletes an earlier one.
fn deliver(chat: &mut Chat, seqs: impl IntoIterator<Item = u64>) {
    for seq in seqs {
        let mentions = seq.is_multiple_of(3).then_some(Mentions::Everyone);
        let deletes = seq.is_multiple_of(10).then(|| Seq(seq - 4));
        chat.apply(Deliver {
            conversation: conversation(TEAM),
            seq: Seq(seq),
            at: chat.now,
            sender: user("bo"),
            countable: deletes.is_none(),
            delivery_info: DeliveryInfo {
                mentions: mentions.unwrap_or_default(),
                deletes,
                ..Default::default()
            },
            users: vec![user("al")],
            leaving: Vec::new(),
        });
    }
}

fn rewind(chat: &mut Chat, end: u64, inbox_head: InboxSeq) {
    chat.apply(RewindInbox {
        user: user("al"),
        conversation: conversation(TEAM),
        end: Seq(end),
        inbox_head,
    });
}

fn inbox_head(chat: &Chat) -> InboxSeq {
    read::inbox_head(&chat.view, &user("al"))
}

/// Returns the last entry, the read position, and the numbers of unread messages and mentions.
fn counts(chat: &Chat) -> (u64, u64, u32, u32) {
    let row = read::row(&chat.view, &user("al"), &conversation(TEAM)).expect("the row exists");
    let (last, read) = (row.last_delivered.0, row.read_seq.0);
    (last, read, row.unread, row.mentions)
}

#[test]
fn rewound_inbox_counts_like_one_that_never_had_the_lost_entries() {
    for case in 0..8 {
        let [has_read_lost, has_expired, is_noticed_by_a_read] =
            [1, 2, 4].map(|bit| case & bit != 0);
        let (mut rewound, mut intact) = (Chat::new(), Chat::new());
        rewound.inbox_ttl_s = TTL_S;
        deliver(&mut rewound, 1..=LOST);
        deliver(&mut intact, 1..=KEPT);
        let read = if has_read_lost { KEPT + 50 } else { 7 };
        rewound.read(TEAM, "al", read, None).expect("it exists");
        let read = read.min(KEPT);
        intact.read(TEAM, "al", read, None).expect("it exists");
        rewound.expire(1 + i64::from(has_expired) * i64::from(TTL_S) * 1_000);
        if is_noticed_by_a_read {
            let inbox_head = inbox_head(&rewound);
            rewind(&mut rewound, KEPT, inbox_head);
            assert_eq!(counts(&rewound), counts(&intact), "case {case}");
        }
        for chat in [&mut rewound, &mut intact] {
            deliver(chat, KEPT + 1..=KEPT + 300);
            // The fan-out repeats deliveries.
            deliver(chat, KEPT + 1..=KEPT + 300);
        }
        assert_eq!(counts(&rewound), counts(&intact), "case {case}");
        if !has_expired {
            assert_eq!(rewound.delivered(TEAM, "al"), intact.delivered(TEAM, "al"));
        }
        for read in (KEPT..KEPT + 300).step_by(37) {
            let after = [&mut rewound, &mut intact].map(|chat| {
                chat.read(TEAM, "al", read, None).expect("it exists");
                counts(chat)
            });
            assert_eq!(after[0], after[1], "case {case}");
            rewound.expire(i64::from(TTL_S) * 300);
        }
    }
}

#[test]
fn late_rewind_keeps_entries_that_arrived_since() {
    let mut chat = Chat::new();
    deliver(&mut chat, 1..=5);
    let before = inbox_head(&chat);
    chat.now.0 += 1;
    deliver(&mut chat, [3]);
    rewind(&mut chat, 2, before);
    assert_eq!(chat.delivered(TEAM, "al"), [1, 2, 3]);
}

#[test]
fn lost_conversation_leaves_the_list_until_it_has_entries_again() {
    let mut chat = Chat::new();
    deliver(&mut chat, 1..=5);
    chat.apply(NotifyHidden {
        user: user("al"),
        conversation: conversation(TEAM),
        seqs: vec![Seq(2)],
    });
    let inbox_head = inbox_head(&chat);
    rewind(&mut chat, 0, inbox_head);
    for (_, entry) in read::inbox_page(&chat.view, &user("al"), InboxSeq(0), 100).entries {
        assert_eq!(entry, InboxEntry::ConversationState(conversation(TEAM)));
    }
    assert!(chat.list("al", None, 10).rows.is_empty());
    deliver(&mut chat, [1]);
    assert_eq!(chat.list("al", None, 10).unread_total, 1);
}
