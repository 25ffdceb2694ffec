//! Timers: disappearing messages, scheduled messages and retention.

use bytes::Bytes;
use carillon_core::apply::DEDUP_PRUNE_ENTRIES_MAX;
use carillon_core::command::{ChangeGroup, ChangeSchedule, RunTimer, SendMessage, UpdateReceipt};
use carillon_core::groups::settings::{GroupChange, SettingsChange};
use carillon_core::jobs::timers::{AWAITING_READERS_MAX, Expiry, Timer};
use carillon_core::keys::UserKeys;
use carillon_core::read;
use carillon_core::records::{Expires, ScheduledRecord};
use carillon_core::schedule::{SCHEDULED_MAX, ScheduleChange, ScheduledMessage};
use carillon_core::users::credential::Credential;
use carillon_core::*;

use crate::due::{DueTimers, due_timers};
use crate::rules::chat::{Chat, conversation, hello, rejected, user};

const DAY_MS: i64 = 24 * 3_600_000;
const DIRECT: &str = "direct:al,bo";

fn id(id: &str) -> ClientMessageId {
    ClientMessageId::copied(id).expect("a valid id")
}

impl Chat {
    pub fn send_for(&mut self, to: &str, message: &str, expiry: Expiry) -> Reply {
        self.apply(SendMessage {
            expiry: Some(expiry),
            ..hello(to, "al", message)
        })
        .reply
    }

    fn receipt(&mut self, to: &str, of: &str, seq: u64) {
        let kept = self.apply(UpdateReceipt {
            conversation: conversation(to),
            user: user(of),
            seq: Seq(seq),
            is_private: false,
        });
        assert_eq!(kept.reply, Reply::Done);
    }

    fn due(&self) -> DueTimers {
        due_timers(&self.view, self.now, 100)
    }

    /// Runs all due timers. Returns their number.
    pub fn run_timers(&mut self) -> usize {
        let due = self.due().timers;
        for (at, timer) in &due {
            let timer = timer.clone();
            self.apply(RunTimer { at: *at, timer });
        }
        due.len()
    }

    fn message(&self, of: &str, seq: u64) -> Option<records::MessageRecord> {
        read::unrestricted::message(&self.view, &conversation(of), Seq(seq))
    }

    fn schedule(&mut self, message: &str, at: TimestampMs) -> Reply {
        let scheduled = ScheduledMessage {
            credential: Credential::Anonymous,
            conversation: conversation(DIRECT),
            at,
            content: Bytes::from_static(b"later"),
            expiry: None,
            needs_consent: true,
        };
        self.change_schedule(message, ScheduleChange::Set(Box::new(scheduled)))
    }

    fn change_schedule(&mut self, message: &str, change: ScheduleChange) -> Reply {
        let command = ChangeSchedule {
            user: user("al"),
            id: id(message),
            change,
        };
        self.apply(command).reply
    }

    fn begin(&mut self, message: &str, at: TimestampMs) -> Option<Box<ScheduledRecord>> {
        let timer = Timer::Send(user("al"), id(message));
        match self.apply(RunTimer { at, timer }).reply {
            Reply::Scheduled(record) => record,
            other => panic!("unexpected reply to a timer: {other:?}"),
        }
    }
}

#[test]
fn expired_message_is_deleted() {
    let mut chat = Chat::new();
    let minute = Expiry {
        after_s: 60,
        starts_on_read: false,
    };
    chat.send_for(DIRECT, "m1", minute);
    chat.deliver_all(DIRECT);
    assert_eq!(chat.list("bo", None, 10).unread_total, 1);
    assert_eq!(chat.run_timers(), 0);
    assert_eq!(chat.due().next, Some(TimestampMs(chat.now.0 + 60_000)));
    // A leader whose clock is ahead cannot delete the message too early.
    let (at, timer) = (
        chat.due().next.expect("a timer is set"),
        Timer::Expire(conversation(DIRECT), Seq(1)),
    );
    chat.apply(RunTimer { at, timer });
    assert_eq!(
        chat.message(DIRECT, 1)
            .expect("the message is stored")
            .content,
        "hello"
    );
    chat.now = at;
    assert_eq!(chat.run_timers(), 1);
    let gone = chat.message(DIRECT, 1).expect("the message is stored");
    let deleted = gone
        .changes()
        .deleted
        .clone()
        .expect("the message is deleted");
    assert_eq!((gone.content.len(), deleted.by), (0, None));
    chat.deliver_all(DIRECT);
    assert_eq!(chat.list("bo", None, 10).unread_total, 0);
    assert_eq!((chat.run_timers(), chat.due().next), (0, None));
}

#[test]
fn expiry_after_read_starts_with_the_first_reader() {
    let mut chat = Chat::new();
    let starts_on_read = Expiry {
        after_s: 5,
        starts_on_read: true,
    };
    chat.send_for(DIRECT, "m1", starts_on_read);
    chat.receipt(DIRECT, "al", 1);
    chat.now.0 += DAY_MS;
    assert_eq!((chat.run_timers(), chat.due().next), (0, None));
    chat.receipt(DIRECT, "bo", 1);
    let at = TimestampMs(chat.now.0 + 5_000);
    let message = chat.message(DIRECT, 1).expect("the message is stored");
    assert_eq!(message.expires, Some(Expires::At(at)));
    chat.now = at;
    assert_eq!(chat.run_timers(), 1);
    assert_eq!(
        chat.message(DIRECT, 1)
            .expect("the message is stored")
            .content,
        ""
    );
    // The number of messages that wait for their first reader is limited.
    for number in 0..AWAITING_READERS_MAX {
        let sent = chat.send_for(DIRECT, &format!("n{number}"), starts_on_read);
        assert!(matches!(sent, Reply::Sent(_)));
    }
    let max = AWAITING_READERS_MAX;
    let limit = rejected(CommandError::AwaitingReadersLimit { max });
    assert_eq!(chat.send_for(DIRECT, "n", starts_on_read), limit);
    let end = read::conversation(&chat.view, &conversation(DIRECT));
    chat.receipt(
        DIRECT,
        "bo",
        end.expect("the conversation exists").last_seq.0,
    );
    assert!(matches!(
        chat.send_for(DIRECT, "n", starts_on_read),
        Reply::Sent(_)
    ));
}

#[test]
fn scheduled_message_is_sent_once() {
    let mut chat = Chat::new();
    let at = TimestampMs(chat.now.0 + 1_000);
    chat.schedule("m1", TimestampMs(at.0 + 1_000));
    assert!(matches!(chat.schedule("m1", at), Reply::Scheduled(Some(_))));
    assert_eq!(
        chat.due().next,
        Some(at),
        "only the latest schedule is valid"
    );
    chat.now = at;
    let timer = Timer::Send(user("al"), id("m1"));
    assert_eq!(chat.due().timers, [(at, timer.clone())]);
    let record = chat.begin("m1", at).expect("the scheduled message is due");
    assert_eq!(record.scheduled.content, "later");
    assert_eq!(
        chat.change_schedule("m1", ScheduleChange::Cancel),
        rejected(CommandError::AlreadySending)
    );
    // The leader crashes here. The next leader finds the message.
    assert_eq!(chat.due().timers, [(at, timer)]);
    assert!(chat.begin("m1", at).is_some());
    assert_eq!(
        chat.change_schedule("m1", ScheduleChange::Sent),
        Reply::Scheduled(None)
    );
    assert_eq!(
        (chat.due(), chat.begin("m1", at)),
        (DueTimers::default(), None)
    );
    // A late command of the previous leader changes nothing.
    chat.change_schedule(
        "m1",
        ScheduleChange::Rejected(CommandError::BlockedByRecipient),
    );
    assert!(scheduled_page(&chat.view, None, 1, 1).0.is_empty());
}

#[test]
fn rejected_scheduled_message_is_returned_to_its_user() {
    let mut chat = Chat::new();
    let at = chat.now;
    chat.schedule("m1", at);
    chat.begin("m1", at);
    chat.change_schedule(
        "m1",
        ScheduleChange::Rejected(CommandError::BlockedByRecipient),
    );
    assert_eq!(chat.due(), DueTimers::default());
    let (page, next) = scheduled_page(&chat.view, None, 1, 1);
    assert_eq!((page.len(), next), (1, None));
    assert_eq!(page[0].rejected, Some(CommandError::BlockedByRecipient));
    chat.schedule("m1", at);
    assert_eq!(chat.due().timers.len(), 1, "the message is scheduled again");
    assert_eq!(
        chat.change_schedule("m1", ScheduleChange::Cancel),
        Reply::Scheduled(None)
    );
    assert_eq!(
        chat.change_schedule("m1", ScheduleChange::Cancel),
        rejected(CommandError::NotScheduled)
    );
    for number in 0..SCHEDULED_MAX {
        chat.schedule(&format!("n{number}"), at);
    }
    let max = SCHEDULED_MAX as u32;
    assert_eq!(
        chat.schedule("n", at),
        rejected(CommandError::ScheduledLimit { max })
    );
    assert!(
        matches!(chat.schedule("n1", at), Reply::Scheduled(Some(_))),
        "a scheduled message can be changed at the limit"
    );
    let (page, next) = scheduled_page(&chat.view, None, SCHEDULED_MAX, 1);
    assert_eq!(page.len(), 1);
    let (page, next) = scheduled_page(&chat.view, next.as_ref(), 9, usize::MAX);
    assert_eq!(page.len(), 9);
    let next = next.as_ref();
    let (rest, next) = scheduled_page(&chat.view, next, SCHEDULED_MAX, usize::MAX);
    assert_eq!((rest.len(), next), (SCHEDULED_MAX - 10, None));
}

#[test]
fn retention_trims_old_messages() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["bo"]);
    for number in 1..=300 {
        chat.sent("team", "al", &format!("m{number}"));
    }
    let keep = |days, entries| ChangeGroup {
        conversation: conversation("team"),
        actor: user("al"),
        change: GroupChange::Settings(SettingsChange {
            retention_days: Some(days),
            retention_entries: Some(entries),
            ..SettingsChange::default()
        }),
    };
    chat.apply(keep(0, 10));
    chat.run_timers();
    assert!(
        chat.message("team", 1).is_some(),
        "the sender may still retry this message"
    );
    chat.now.0 += DAY_MS;
    assert_eq!((chat.run_timers(), chat.run_timers()), (1, 0));
    assert!(
        chat.message("team", 1).is_some(),
        "the message is undelivered"
    );
    chat.deliver_all("team");
    chat.now.0 += DAY_MS;
    while chat.run_timers() > 0 {
        chat.deliver_all("team");
    }
    let group =
        read::conversation(&chat.view, &conversation("team")).expect("the conversation exists");
    let kept = group.last_seq.0 - group.trimmed_through.0;
    assert!((10..14).contains(&kept), "{kept} entries remain");
    assert!(chat.message("team", group.trimmed_through.0).is_none());
    let list = chat.list("bo", None, 10);
    let unread = 301 - group.trimmed_through.0;
    assert_eq!(list.unread_total, unread, "trimmed messages are not unread");
    assert!(
        list.rows[0].1.row.active_seq == Seq(301),
        "only messages move the row"
    );
    // The remaining entries stay, even if no messages are sent for a long time.
    let first = group.trimmed_through;
    for _ in 0..20 {
        chat.now.0 += DAY_MS;
        chat.run_timers();
        chat.deliver_all("team");
    }
    let group =
        read::conversation(&chat.view, &conversation("team")).expect("the conversation exists");
    assert_eq!(group.trimmed_through, first);
    // No timer is set when all entries are trimmed.
    chat.apply(keep(1, 0));
    for _ in 0..20 {
        chat.now.0 += DAY_MS;
        chat.run_timers();
        chat.deliver_all("team");
    }
    assert_eq!(chat.due(), DueTimers::default());
    assert_eq!(chat.list("bo", None, 10).unread_total, 0);
    chat.sent("team", "al", "m301");
    assert!(
        chat.due().next.is_some(),
        "a new message sets the timer again"
    );
}

#[test]
fn trimmed_message_is_not_stored_again_after_longer_retention() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["bo"]);
    let first_attempt = Some(chat.now);
    chat.sent("team", "al", "m1");
    chat.deliver_all("team");
    let keep = |days| ChangeGroup {
        conversation: conversation("team"),
        actor: user("al"),
        change: GroupChange::Settings(SettingsChange {
            retention_days: Some(days),
            ..SettingsChange::default()
        }),
    };
    chat.apply(keep(1));
    chat.deliver_all("team");
    chat.now.0 += DAY_MS;
    chat.run_timers();
    assert!(chat.message("team", 2).is_none(), "the message is trimmed");
    chat.apply(keep(0));
    let again = SendMessage {
        first_attempt,
        ..hello("team", "al", "m1")
    };
    assert_eq!(chat.apply(again).reply, rejected(CommandError::RetryTooOld));
}

#[test]
fn due_timers_are_paged() {
    let mut chat = Chat::new();
    let soon = Expiry {
        after_s: 1,
        starts_on_read: false,
    };
    for number in 0..4 {
        chat.send_for(DIRECT, &format!("m{number}"), soon);
        chat.send_for(&format!("direct:al,x{number}"), "m", soon);
    }
    chat.schedule("m1", TimestampMs(chat.now.0 + 1_000));
    chat.now.0 += 1_000;
    let all = chat.due().timers;
    assert_eq!(all.len(), 9);
    let mut pages = Vec::new();
    loop {
        let due = due_timers(&chat.view, chat.now, 2);
        assert!(due.timers.len() <= 2);
        if due.timers.is_empty() {
            break;
        }
        for (at, timer) in due.timers {
            chat.view.delete(&timer.clone().key(at));
            pages.push((at, timer));
        }
    }
    assert_eq!(pages, all);
}

#[test]
fn new_member_of_large_group_has_no_trimmed_unread_messages() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["bo", "cy"]);
    let change = |change| ChangeGroup {
        conversation: conversation("team"),
        actor: user("al"),
        change: GroupChange::Settings(change),
    };
    chat.apply(change(SettingsChange {
        large_group_threshold: Some(1),
        retention_entries: Some(1),
        ..SettingsChange::default()
    }));
    for number in 1..=9 {
        chat.sent("team", "al", &format!("m{number}"));
    }
    chat.deliver_all("team");
    let mut gone = Seq(0);
    while gone == Seq(0) {
        chat.now.0 += DAY_MS;
        chat.run_timers();
        let group =
            read::conversation(&chat.view, &conversation("team")).expect("the conversation exists");
        gone = Seq(if group.trimmed_through > Seq(0) {
            group.last_seq.0
        } else {
            0
        });
    }
    chat.add("team", "al", vec![user("di")]);
    chat.deliver_all("team");
    assert_eq!(chat.delivered("team", "bo").last(), Some(&gone.0));
    assert_eq!(
        chat.delivered("team", "di"),
        [gone.0 + 1],
        "the inbox starts with the join"
    );
}

/// Al's scheduled messages after an id, and the id after which the next page starts.
fn scheduled_page(
    view: &impl ReadView,
    after: Option<&ClientMessageId>,
    limit: usize,
    bytes_max: usize,
) -> (Vec<ScheduledRecord>, Option<ClientMessageId>) {
    let range = UserKeys::new(&user("al")).scheduled().after(after);
    let page = range.page_within(view, limit, bytes_max, |entry| Some(entry.record()));
    (page.items, page.next)
}

#[test]
fn dedup_record_is_pruned_after_more_system_messages_than_one_timer_reads() {
    let mut chat = Chat::new();
    chat.create("team", "al", &[]);
    for number in 0..DEDUP_PRUNE_ENTRIES_MAX {
        chat.add("team", "al", vec![user(&format!("u{number}"))]);
    }
    chat.sent("team", "al", "m1");
    assert_eq!(chat.keys_of(keys::DEDUP), 1);
    chat.expire(8 * DAY_MS);
    assert_eq!(chat.keys_of(keys::DEDUP), 0);
}
