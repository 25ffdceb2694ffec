//! Faults in inboxes, and in their delivery to devices.

use super::correct_cluster::{BOB_PHONE, CAROL_PHONE, DIRECT};
use super::{change_event, change_everywhere, expect};
use crate::checker::Violation;
use crate::history::{At, Event, History, InboxSeq, Record};

#[test]
fn detects_inbox_violations() {
    let scan = |history: &History, user: &str, nth: usize| {
        history
            .last
            .inboxes
            .iter()
            .enumerate()
            .filter(|(_, scan)| scan.user.as_str() == user)
            .map(|(index, _)| index)
            .nth(nth)
            .expect("scanned twice")
    };
    expect(
        "an inbox without a scan",
        |history| {
            let last = &mut history.last;
            last.inboxes.retain(|scan| scan.user.as_str() != "bob");
        },
        |v| matches!(v, Violation::InboxNotScanned { .. }),
    );
    expect(
        "a gap in an inbox",
        |history| {
            let index = scan(history, "bob", 0);
            history.last.inboxes[index].entries.remove(4);
        },
        |v| {
            matches!(
                v,
                Violation::InboxNotDense {
                    expected: InboxSeq(5),
                    ..
                }
            )
        },
    );
    expect(
        "a head beyond the last entry",
        |history| {
            let index = scan(history, "bob", 0);
            history.last.inboxes[index].head = InboxSeq(99);
        },
        |v| {
            matches!(
                v,
                Violation::InboxNotDense {
                    found: InboxSeq(99),
                    ..
                }
            )
        },
    );
    expect(
        "an inbox of which only the end was scanned",
        |history| {
            let last = &mut history.last;
            last.inboxes.retain(|scan| scan.after != InboxSeq(0));
        },
        |v| matches!(v, Violation::InboxNotScanned { .. }),
    );
    expect(
        "a node that shows another end of an inbox",
        |history| {
            let index = scan(history, "bob", 2);
            let entries = &mut history.last.inboxes[index].entries;
            entries[1].1 = entries[2].1.clone();
        },
        |v| {
            matches!(
                v,
                Violation::InboxDiffers {
                    inbox_seq: InboxSeq(5),
                    ..
                }
            )
        },
    );
    expect(
        "two nodes that show different inboxes",
        |history| {
            let index = scan(history, "bob", 1);
            let entries = &mut history.last.inboxes[index].entries;
            let entry = entries[4].1.clone();
            entries[4].1 = entries[5].1.clone();
            entries[5].1 = entry;
        },
        |v| {
            matches!(
                v,
                Violation::InboxDiffers {
                    inbox_seq: InboxSeq(5),
                    ..
                }
            )
        },
    );
    expect(
        "an entry of a conversation without the user",
        |history| {
            let direct = history.last.scans[0].entries[0].clone();
            assert_eq!(direct.conversation.as_str(), DIRECT);
            let index = scan(history, "carol", 0);
            history.last.inboxes[index].entries[3].1 = direct;
        },
        |v| {
            matches!(
                v,
                Violation::InboxForeign {
                    inbox_seq: InboxSeq(4),
                    ..
                }
            )
        },
    );
    for (name, from, to) in [("delivered twice", 3, 4), ("left out", 4, 3)] {
        expect(
            name,
            |history| {
                let index = scan(history, "carol", 0);
                let entries = &mut history.last.inboxes[index].entries;
                entries[to].1 = entries[from].1.clone();
            },
            |v| matches!(v, Violation::InboxOrder { .. }),
        );
    }
    expect(
        "the last entry is missing in the inbox",
        |history| {
            for nth in [0, 1] {
                let index = scan(history, "carol", nth);
                let scan = &mut history.last.inboxes[index];
                scan.entries.pop();
                scan.head = InboxSeq(scan.head.0 - 1);
            }
        },
        |v| matches!(v, Violation::InboxMissing { .. }),
    );
    expect(
        "the entry of a deletion without the deleted message",
        |history| change_everywhere(history, |entry| entry.changed = None),
        |v| matches!(v, Violation::ChangedMessageWrong { .. }),
    );
}

#[test]
fn detects_delivery_violations() {
    let is_push = |event: &Event| {
        matches!(
            event,
            Event::Pushed {
                inbox_seq: InboxSeq(5),
                ..
            }
        )
    };
    expect(
        "a missing push without a Resync",
        |history| {
            let records = &mut history.devices[CAROL_PHONE].records;
            records.retain(|record| !is_push(&record.event));
        },
        |v| {
            matches!(
                v,
                Violation::PushNotDense {
                    expected: InboxSeq(5),
                    found: InboxSeq(6),
                    ..
                }
            )
        },
    );
    expect(
        "a duplicate push",
        |history| {
            let records = &mut history.devices[CAROL_PHONE].records;
            let index = records
                .iter()
                .position(|r| is_push(&r.event))
                .expect("there");
            records.insert(index, records[index].clone());
        },
        |v| {
            matches!(
                v,
                Violation::PushNotDense {
                    expected: InboxSeq(6),
                    found: InboxSeq(5),
                    ..
                }
            )
        },
    );
    expect(
        "the last push is missing",
        |history| {
            let records = &mut history.devices[CAROL_PHONE].records;
            let last = records
                .iter()
                .rposition(|record| matches!(record.event, Event::Pushed { .. }))
                .expect("the history has such an event");
            records.remove(last);
        },
        |v| matches!(v, Violation::NotDelivered { .. }),
    );
    expect(
        "a gap before a Resync",
        |history| {
            change_event(history, BOB_PHONE, |event| {
                let Event::ResyncReceived { after, .. } = event else {
                    return false;
                };
                *after = after.next();
                true
            });
        },
        |v| matches!(v, Violation::PushNotDense { .. }),
    );
    expect(
        "a push with a different entry",
        |history| {
            change_event(history, CAROL_PHONE, |event| {
                let Event::Pushed { entry, .. } = event else {
                    return false;
                };
                entry.sent_at_ms += 1;
                true
            });
        },
        |v| matches!(v, Violation::InboxDiffers { .. }),
    );
    expect(
        "an anomaly that the device reported",
        |history| {
            history.devices[0].records.push(Record {
                at: At(u64::MAX),
                event: Event::Anomaly {
                    what: "an answer without a request".to_owned(),
                },
            });
        },
        |v| matches!(v, Violation::Anomaly { .. }),
    );
}
