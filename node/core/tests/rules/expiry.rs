//! Expiry of old inbox entries, which changes nothing else.

use carillon_core::apply::EXPIRED_TOGETHER;
use carillon_core::command::{AdvanceWebhooks, Deliver, DeliverRun, RunTimer};
use carillon_core::read::inbox_page;
use carillon_core::timeline::delivery::{DeliveryInfo, Mentions};
use carillon_core::webhooks::{TimelineId, WebhookPolicy, WebhookPosition};
use carillon_core::*;

use crate::due::all_due_timers;
use crate::rules::chat::{ChangingView, Chat, conversation, user};

const TTL_S: u32 = 3_600;
const DIRECT: &str = "direct:al,bo";
const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;

impl Chat {
    /// Sends this number of messages from `al` to `bo`, and delivers them.
    fn talk(&mut self, messages: u64) {
        for number in 0..messages {
            self.sent(DIRECT, "al", &format!("m{number}.{}", self.now.0));
        }
        self.deliver_all(DIRECT);
    }

    /// Returns the inbox entries of `bo` that have not expired.
    fn left(&self) -> Vec<u64> {
        let page = inbox_page(&self.view, &user("bo"), InboxSeq(0), usize::MAX);
        assert_eq!(
            page.entries.len() as u64,
            page.head.0 - page.expired_through.0
        );
        page.entries.iter().map(|(seq, _)| seq.0).collect()
    }

    /// Advances the clock, and runs the due timers.
    pub fn expire(&mut self, later_ms: i64) {
        self.now.0 += later_ms;
        loop {
            let due = all_due_timers(&self.view, self.now, 100).timers;
            if due.is_empty() {
                return;
            }
            for (at, timer) in due {
                self.apply(RunTimer { at, timer });
            }
        }
    }
}

fn chat() -> Chat {
    Chat {
        inbox_ttl_s: TTL_S,
        ..Chat::new()
    }
}

#[test]
fn inbox_expiry_keeps_unread_counts_exact() {
    let mut chat = chat();
    let end = 2 * EXPIRED_TOGETHER + 10;
    chat.talk(end);
    chat.expire(HOUR_MS - 1);
    assert_eq!(chat.left(), Vec::from_iter(1..=end));
    chat.expire(1);
    assert_eq!(chat.left(), Vec::from_iter(2 * EXPIRED_TOGETHER + 1..=end));
    let unread = |chat: &Chat| chat.list("bo", None, 10).unread_total;
    assert_eq!(unread(&chat), end);
    // Read positions before, at and after the first remaining entry.
    let reads = [
        5,
        300,
        2 * EXPIRED_TOGETHER,
        2 * EXPIRED_TOGETHER + 1,
        end - 1,
    ];
    for read in reads {
        let read_through = chat.read(DIRECT, "bo", read, None);
        assert_eq!(read_through, Ok((read, (end - read) as u32)));
        assert_eq!(unread(&chat), end - read, "unread messages after {read}");
    }
    // Each read position added an entry, too.
    let more = EXPIRED_TOGETHER - 10 - reads.len() as u64;
    chat.talk(more);
    chat.expire(2 * HOUR_MS);
    assert_eq!(chat.left(), [0; 0]);
    assert_eq!(unread(&chat), more + 1);
    chat.talk(1);
    assert_eq!(chat.left().last(), Some(&(3 * EXPIRED_TOGETHER + 1)));
}

#[test]
fn inbox_entries_never_expire_without_ttl() {
    let mut chat = Chat::new();
    chat.talk(EXPIRED_TOGETHER + 1);
    chat.expire(1_000_000 * HOUR_MS);
    assert_eq!(chat.left().len() as u64, EXPIRED_TOGETHER + 1);
}

#[test]
fn inbox_entries_with_pending_webhooks_do_not_expire() {
    let mut chat = chat();
    chat.webhooks = WebhookPolicy {
        entries: false,
        missed: true,
    };
    chat.talk(EXPIRED_TOGETHER + 1);
    let advance_webhooks = |chat: &mut Chat, through| {
        let timeline = TimelineId::Inbox(user("bo"));
        let positions = vec![WebhookPosition { timeline, through }];
        chat.apply(AdvanceWebhooks { positions });
    };
    advance_webhooks(&mut chat, 100);
    chat.expire(HOUR_MS);
    assert_eq!(chat.left()[0], 101);
    advance_webhooks(&mut chat, EXPIRED_TOGETHER + 1);
    chat.expire(HOUR_MS);
    assert_eq!(chat.left(), [0; 0]);
}

#[test]
fn slow_inbox_keeps_entries_for_one_to_two_ttls_and_ends_when_quiet() {
    let mut chat = Chat {
        inbox_ttl_s: 30 * 24 * TTL_S,
        ..Chat::new()
    };
    for day in 1..=200 {
        chat.expire(DAY_MS);
        chat.talk(1);
        let left = chat.left().len();
        assert!((day.min(30)..=62).contains(&left), "{left} on day {day}");
    }
    chat.expire(30 * DAY_MS - 1);
    assert_eq!(chat.left().last(), Some(&200));
    chat.expire(DAY_MS);
    assert_eq!(chat.keys_of(keys::INBOX), 0);
    assert_eq!(all_due_timers(&chat.view, chat.now, 1).next, None);
    // The inbox continues in the middle of a page.
    chat.talk(100);
    assert_eq!(chat.left(), Vec::from_iter(201..=300));
    assert_eq!(chat.read(DIRECT, "bo", 150, None), Ok((150, 150)));
    chat.expire(31 * DAY_MS);
    assert_eq!(chat.keys_of(keys::INBOX), 0);
}

#[test]
fn deliveries_scan_nothing_and_their_expiry_works_on_whole_pages() {
    const ENTRIES: u64 = 9 * EXPIRED_TOGETHER;
    let (mut chat, mut writes) = (chat(), 0);
    for seq in 1..=ENTRIES {
        let (_, cost) = chat.apply_counted(Deliver {
            conversation: conversation("team"),
            seq: Seq(seq),
            at: chat.now,
            sender: user("al"),
            countable: true,
            delivery_info: DeliveryInfo {
                mentions: Mentions::Everyone,
                ..DeliveryInfo::default()
            },
            users: vec![user("bo")],
            leaving: Vec::new(),
        });
        assert_eq!(cost.scans, 0);
        writes += cost.writes as u64;
    }
    // The entry, the head, the row and the mention. The timers are rarely written.
    assert!(writes <= 4 * ENTRIES + ENTRIES / 32, "{writes} writes");
    chat.now.0 += HOUR_MS;
    for (at, timer) in all_due_timers(&chat.view, chat.now, 100).timers {
        let (_, cost) = chat.apply_counted(RunTimer { at, timer });
        // The timer, the head, four pages, and at most two bitmaps.
        assert!(
            cost.scans == 0 && cost.writes <= 8 && cost.reads <= 10,
            "{cost:?}"
        );
    }
    let kinds = [keys::INBOX, keys::EXPIRED_UNREAD, keys::MENTIONED];
    assert_eq!(kinds.map(|kind| chat.keys_of(kind)), [0, 3, 3]);
    assert_eq!(
        chat.read("team", "bo", ENTRIES - 1, None),
        Ok((ENTRIES - 1, 1))
    );
    assert_eq!(kinds.map(|kind| chat.keys_of(kind)), [1, 1, 1]);
}

#[test]
fn query_during_an_expiry_sees_the_end_and_no_gap() {
    let mut chat = chat();
    chat.talk(150);
    let before = chat.view.clone();
    chat.expire(DAY_MS);
    for reads in 0..6 {
        let view = ChangingView {
            before: &before,
            after: &chat.view,
            reads_left: reads.into(),
        };
        let page = inbox_page(&view, &user("bo"), InboxSeq(0), usize::MAX);
        assert_eq!(page.head, InboxSeq(150));
        assert_eq!(page.entries.is_empty(), page.expired_through == page.head);
        let mut entries = (page.expired_through.0 + 1..).zip(&page.entries);
        assert!(entries.all(|(expected, (at, _))| at.0 == expected));
    }
}

#[test]
fn run_writes_the_row_and_each_page_once_and_expires() {
    let mut chat = chat();
    for first in (1..600).step_by(50) {
        let (_, cost) = chat.apply_counted(DeliverRun {
            conversation: conversation(DIRECT),
            first: Seq(first),
            messages: vec![(chat.now, user("al")); 50],
            users: vec![user("bo")],
        });
        // At most two pages, the head for each, a timer and the row. The first run creates the row.
        assert!(first == 1 || cost.writes <= 6, "{cost:?}");
    }
    assert_eq!(chat.left(), Vec::from_iter(1..=600));
    assert_eq!(chat.read(DIRECT, "bo", 130, None), Ok((130, 470)));
    chat.expire(32 * DAY_MS);
    assert_eq!(chat.keys_of(keys::INBOX), 0);
}
