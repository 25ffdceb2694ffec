//! Faults in the pages that clients read.

use super::correct_cluster::{BOB_PHONE, CAROL_PHONE, GROUP};
use super::{change_last_event, expect};
use crate::checker::Violation;
use crate::history::{At, Event, Seq};

#[test]
fn detects_read_violations() {
    let shorten = |event: &mut Event, by: u64| {
        if let Event::Read {
            entries,
            covered,
            last_seq,
            ..
        } = event
        {
            *last_seq = Seq(last_seq.0 - by);
            *covered = Seq(1)..=*last_seq;
            entries.truncate(usize::try_from(last_seq.0).expect("small"));
            return true;
        }
        false
    };
    expect(
        "a page with a gap",
        |history| {
            change_last_event(history, CAROL_PHONE, |event| {
                let Event::Read { entries, .. } = event else {
                    return false;
                };
                entries.remove(2);
                true
            });
        },
        |v| {
            matches!(
                v,
                Violation::PageWrong {
                    expected: Some(Seq(3)),
                    found: Some(Seq(4)),
                    ..
                }
            )
        },
    );
    expect(
        "a page without the last message that it covers",
        |history| {
            change_last_event(history, CAROL_PHONE, |event| {
                let Event::Read { entries, .. } = event else {
                    return false;
                };
                entries.pop().is_some()
            });
        },
        |v| matches!(v, Violation::PageWrong { found: None, .. }),
    );
    expect(
        "a page with an unlisted entry",
        |history| {
            let mut scans = history.last.scans.iter();
            let group = scans.find(|scan| scan.conversation.as_str() == GROUP);
            let unlisted = group.and_then(|scan| scan.entries.last()).cloned();
            change_last_event(history, CAROL_PHONE, |event| {
                let Event::Read { entries, .. } = event else {
                    return false;
                };
                entries.extend(unlisted.clone());
                true
            });
        },
        |v| matches!(v, Violation::PageWrong { expected: None, .. }),
    );
    expect(
        "a page with a different entry",
        |history| {
            change_last_event(history, CAROL_PHONE, |event| {
                let Event::Read { entries, .. } = event else {
                    return false;
                };
                entries[2].sent_at_ms += 1;
                true
            });
        },
        |v| matches!(v, Violation::OrderDiffers { seq: Seq(3), .. }),
    );
    expect(
        "a read that is older than the one before",
        |history| {
            // No other device may know more: carol reads once more after everything.
            let records = &mut history.devices[CAROL_PHONE].records;
            let ahead = records
                .iter()
                .rev()
                .find(|record| matches!(record.event, Event::Read { .. }))
                .cloned()
                .expect("the history has such an event");
            for (offset, last) in [(100, Seq(1000)), (200, Seq(999))] {
                let mut again = ahead.clone();
                again.at = At(ahead.at.0 + offset + 5);
                if let Event::Read {
                    started, last_seq, ..
                } = &mut again.event
                {
                    (*started, *last_seq) = (At(ahead.at.0 + offset), last);
                }
                records.push(again);
            }
        },
        |v| {
            matches!(
                v,
                Violation::ReadWentBack {
                    known: Seq(1000),
                    last_seq: Seq(999),
                    ..
                }
            )
        },
    );
    expect(
        "a read without the device's own write",
        |history| {
            // Deliveries would show the message to all devices. Here only the acknowledgement is
            // known.
            for device in &mut history.devices {
                device.records.retain(|record| {
                    !matches!(record.event, Event::Pushed { .. } | Event::Synced { .. })
                });
            }
            change_last_event(history, BOB_PHONE, |event| shorten(event, 1));
        },
        |v| matches!(v, Violation::OwnWriteMissing { .. }),
    );
    expect(
        "a read that is older than what another device knew",
        |history| change_last_event(history, CAROL_PHONE, |event| shorten(event, 2)),
        |v| matches!(v, Violation::StaleRead { .. }),
    );
}
