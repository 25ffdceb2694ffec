//! Expiry of old inbox entries, which changes nothing else.

use carillon_core::apply::EXPIRED_TOGETHER;
use carillon_core::command::{AdvanceWebhooks, RunTimer};
use carillon_core::read::inbox_page;
use carillon_core::webhooks::{TimelineId, WebhookPolicy, WebhookPosition};
use carillon_core::*;

use crate::due::due_timers;
use crate::rules::chat::{Chat, user};

const TTL_S: u32 = 3_600;
const DIRECT: &str = "direct:al,bo";
const HOUR_MS: i64 = 3_600_000;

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
        assert_eq!(page.entries[0].0, page.expired_through.next());
        page.entries.iter().map(|(seq, _)| seq.0).collect()
    }

    /// Advances the clock, and runs the due timers.
    pub fn expire(&mut self, later_ms: i64) {
        self.now.0 += later_ms;
        loop {
            let due = due_timers(&self.view, self.now, 100).timers;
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
    assert_eq!(chat.left(), Vec::from_iter(2 * EXPIRED_TOGETHER..=end));
    let unread = |chat: &Chat| chat.list("bo", None, 10).unread_total;
    assert_eq!(unread(&chat), end);
    // Read positions before, at and after the first remaining entry.
    let reads = [
        5,
        300,
        2 * EXPIRED_TOGETHER - 1,
        2 * EXPIRED_TOGETHER,
        end - 1,
    ];
    for read in reads {
        let read_through = chat.read(DIRECT, "bo", read, None);
        assert_eq!(read_through, Ok((read, (end - read) as u32)));
        assert_eq!(unread(&chat), end - read, "unread messages after {read}");
    }
    // The last entry never expires, since it marks the end of the inbox. Each read position added
    // an entry, too.
    let more = EXPIRED_TOGETHER - 10 - reads.len() as u64;
    chat.talk(more);
    chat.expire(2 * HOUR_MS);
    assert_eq!(chat.left(), [3 * EXPIRED_TOGETHER]);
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
    assert_eq!(chat.left(), [EXPIRED_TOGETHER, EXPIRED_TOGETHER + 1]);
}
