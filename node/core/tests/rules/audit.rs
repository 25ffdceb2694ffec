//! The audit log: versions, retention, filters and pages.

use carillon_core::command::{RunTimer, StoreAuditRecord};
use carillon_core::moderation::audit::{AuditId, AuditTarget, AuditedCall};
use carillon_core::read::{self, AUDIT_SCANNED_MAX, AuditQuery};
use carillon_core::records::AuditRecord;
use carillon_core::text::Text;
use carillon_core::{Reply, SlotRange, TimestampMs};

use crate::due::due_timers;
use crate::rules::chat::{Chat, START};

const RETENTION_S: u32 = 100;

/// The command for a record with one call, this number of milliseconds after the start.
fn store(number: u32, actor: &str, target: &str) -> StoreAuditRecord {
    let at = START.later(number.into());
    StoreAuditRecord {
        id: (at, number.into()),
        record: Box::new(AuditRecord {
            call: AuditedCall {
                actor: Text::cut(actor),
                on_behalf_of: Text::default(),
                method: Text::cut("Backend.GetUsers"),
                target: AuditTarget::parse(target).expect("a target"),
                arguments: Text::default(),
                reason: Text::default(),
                address: Text::default(),
            },
            last_at: at,
            calls: 1,
            results: Vec::new(),
        }),
        retention_s: RETENTION_S,
    }
}

fn everything() -> AuditQuery<'static> {
    AuditQuery {
        target: None,
        actor: None,
        since: TimestampMs(0),
        before: (TimestampMs(i64::MAX), 0),
        limit: 7,
    }
}

/// The numbers of the records on all pages, and the number of pages.
fn listed(chat: &Chat, mut query: AuditQuery<'_>) -> (Vec<u64>, usize) {
    let (mut ids, mut pages) = (Vec::<AuditId>::new(), 0);
    loop {
        let page = read::audit_records(&chat.view, SlotRange::ALL, &query);
        ids.extend(page.items.iter().map(|(id, _)| *id));
        pages += 1;
        match page.next {
            Some(through) => query.before = through,
            None => return (ids.iter().map(|id| id.1).collect(), pages),
        }
    }
}

#[test]
fn audit_targets_have_one_text() {
    for text in [
        "cluster",
        "many",
        "user/auth0|5f7",
        "conversation/direct:al,bo",
        "node/3",
        "shard/2",
    ] {
        let target = AuditTarget::parse(text).expect(text);
        assert_eq!(target.to_string(), text);
    }
    for text in ["", "al", "user/", "user/a b", "node/x", "cluster/1"] {
        assert_eq!(AuditTarget::parse(text), None, "{text}");
    }
}

#[test]
fn late_command_does_not_undo_an_audit_record() {
    let mut chat = Chat::new();
    let begun = store(1, "api-key/bot", "user/al");
    let mut ended = begun.clone();
    ended.record.results.push((Text::cut("OK"), 1));
    for command in [&begun, &ended, &begun] {
        assert_eq!(chat.apply(command.clone()).reply, Reply::Done);
    }
    let page = read::audit_records(&chat.view, SlotRange::ALL, &everything());
    assert_eq!(page.items, [(ended.id, *ended.record)]);
}

#[test]
fn audit_record_stays_for_the_retention_of_its_first_version() {
    let mut chat = Chat::new();
    let mut command = store(1, "api-key/bot", "user/al");
    chat.apply(command.clone());
    command.record.calls = 2;
    command.retention_s = 1;
    chat.apply(command);
    let end = START.later(i64::from(RETENTION_S) * 1_000);
    let due = due_timers(&chat.view, end, 9).timers;
    let [(at, timer)] = <[_; 1]>::try_from(due).expect("one timer");
    assert_eq!(at, end);
    // Neither an early command nor one with another time deletes the record.
    for at in [end, START] {
        let timer = timer.clone();
        chat.apply(RunTimer { at, timer });
        assert_eq!(listed(&chat, everything()).0, [1]);
    }
    chat.now = end;
    chat.apply(RunTimer { at, timer });
    assert!(chat.view.is_empty(), "{:?}", chat.view);
}

#[test]
fn audit_pages_have_each_matching_record_once_newest_first() {
    let mut chat = Chat::new();
    for number in 0..60 {
        let actor = format!("api-key/k{}", number % 3);
        let mut command = store(number, &actor, &format!("user/u{}", number % 10));
        if number == 5 {
            command.record.last_at = START.later(55);
        }
        chat.apply(command);
    }
    let check = |query: AuditQuery<'_>, matches: fn(u64) -> bool| {
        let expected: Vec<u64> = (0..60).rev().filter(|number| matches(*number)).collect();
        assert_eq!(listed(&chat, query).0, expected);
    };
    check(everything(), |_| true);
    for actor in [Some("k1"), Some("api-key/k1")] {
        let mut query = everything();
        query.actor = actor;
        check(query, |number| number % 3 == 1);
    }
    let mut query = everything();
    query.target = AuditTarget::parse("user/u4");
    check(query, |number| number % 10 == 4);
    let mut query = everything();
    (query.since, query.before) = (START.later(50), (START.later(58), 0));
    check(query, |number| number == 5 || (50..58).contains(&number));
}

#[test]
fn audit_page_compares_a_limited_number_of_records() {
    let mut chat = Chat::new();
    chat.apply(store(0, "admin/olga", "cluster"));
    for number in 1..=AUDIT_SCANNED_MAX as u32 {
        chat.apply(store(number, "api-key/bot", "cluster"));
    }
    let mut query = everything();
    query.actor = Some("olga");
    assert_eq!(listed(&chat, query), (vec![0], 2));
}
