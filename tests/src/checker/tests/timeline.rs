//! Faults in timelines, and in the answers to sends and deletions.

use super::correct_cluster::{ALICE_PHONE, GROUP, good};
use super::{change_event, change_everywhere, expect};
use crate::checker::{Violation, check};
use crate::history::{At, Event, Fingerprint, History, Record, Seq};

#[test]
fn detects_timeline_violations() {
    expect(
        "a conversation without a scan",
        |history| {
            let last = &mut history.last;
            last.scans
                .retain(|scan| scan.conversation.as_str() != GROUP);
        },
        |v| matches!(v, Violation::NotScanned { .. }),
    );
    expect(
        "a gap in the timeline",
        |history| drop(history.last.scans[0].entries.remove(3)),
        |v| {
            matches!(
                v,
                Violation::SeqNotDense {
                    expected: Seq(4),
                    found: Seq(5),
                    ..
                }
            )
        },
    );
    expect(
        "a duplicate seq",
        |history| {
            let entry = history.last.scans[0].entries[3].clone();
            history.last.scans[0].entries.insert(3, entry);
        },
        |v| {
            matches!(
                v,
                Violation::SeqNotDense {
                    expected: Seq(5),
                    found: Seq(4),
                    ..
                }
            )
        },
    );
    expect(
        "a wrong last_seq",
        |history| history.last.scans[0].last_seq = Seq(99),
        |v| matches!(v, Violation::LastSeqWrong { said: Seq(99), .. }),
    );
    expect(
        "a duplicate message",
        |history| {
            for scan in &mut history.last.scans {
                scan.entries[4].client_message_id = scan.entries[2].client_message_id.clone();
                scan.entries[4].sender = scan.entries[2].sender.clone();
            }
        },
        |v| {
            matches!(
                v,
                Violation::Duplicate {
                    first: Seq(3),
                    second: Seq(5),
                    ..
                }
            )
        },
    );
    expect(
        "descending times",
        |history| {
            change_everywhere(history, |entry| {
                if entry.seq == Seq(4) {
                    entry.sent_at_ms = 1;
                }
            });
        },
        |v| matches!(v, Violation::OrderReversed { seq: Seq(4), .. }),
    );
    expect(
        "a message that is unlisted",
        |history| change_everywhere(history, |entry| entry.unlisted |= entry.seq == Seq(4)),
        |v| matches!(v, Violation::ListingWrong { seq: Seq(4), .. }),
    );
    expect(
        "a different order on another node",
        |history| {
            let entries = &mut history.last.scans[1].entries;
            let (earlier, later) = (entries[2].clone(), entries[3].clone());
            (entries[2], entries[3]) = (later, earlier);
            (entries[2].seq, entries[3].seq) = (Seq(3), Seq(4));
        },
        |v| matches!(v, Violation::OrderDiffers { seq: Seq(3), .. }),
    );
    expect(
        "a node with fewer entries",
        |history| {
            let scan = &mut history.last.scans[1];
            scan.entries.pop();
            scan.last_seq = Seq(scan.last_seq.0 - 1);
        },
        |v| matches!(v, Violation::OrderDiffers { .. }),
    );
}

#[test]
fn detects_send_violations() {
    expect(
        "a lost message that was acknowledged",
        |history| {
            for scan in &mut history.last.scans {
                scan.entries.pop();
                scan.last_seq = Seq(scan.last_seq.0 - 1);
            }
        },
        |v| matches!(v, Violation::AcknowledgedLost { .. }),
    );
    expect(
        "another message at the seq of an acknowledged one",
        |history| {
            change_everywhere(history, |entry| {
                if entry.seq == Seq(5) {
                    entry.client_message_id = Some("other".into());
                }
            });
        },
        |v| matches!(v, Violation::AcknowledgedLost { seq: Seq(5), .. }),
    );
    expect(
        "a message that no client sent",
        |history| {
            change_everywhere(history, |entry| {
                if entry.seq == Seq(5) {
                    entry.client_message_id = Some("other".into());
                }
            });
        },
        |v| matches!(v, Violation::Invented { seq: Seq(5), .. }),
    );
    expect(
        "a message with changed content",
        |history| {
            change_everywhere(history, |entry| {
                if entry.seq == Seq(5) {
                    entry.content = Fingerprint(8);
                }
            });
        },
        |v| matches!(v, Violation::Altered { seq: Seq(5), .. }),
    );
    expect(
        "a retry with another answer",
        |history| {
            let records = &mut history.devices[ALICE_PHONE].records;
            let mut again = records
                .iter()
                .find(|record| matches!(record.event, Event::SendAcked { .. }))
                .cloned()
                .expect("the history has such an event");
            if let Event::SendAcked { seq, .. } = &mut again.event {
                *seq = seq.next();
            }
            again.at = At(u64::MAX);
            records.push(again);
        },
        |v| matches!(v, Violation::AnswerChanged { .. }),
    );
    expect(
        "a valid message that was rejected",
        |history| {
            change_event(history, ALICE_PHONE, |event| {
                let Event::SendAcked {
                    conversation,
                    client_message_id,
                    ..
                } = event
                else {
                    return false;
                };
                *event = Event::SendRejected {
                    conversation: conversation.clone(),
                    client_message_id: client_message_id.clone(),
                    reason: "CONVERSATION_NOT_FOUND".to_owned(),
                };
                true
            });
        },
        |v| matches!(v, Violation::ValidSendRejected { .. }),
    );
    expect(
        "messages of one stream in the wrong order",
        swap_two_sends,
        |v| matches!(v, Violation::SenderOrder { .. }),
    );
    expect(
        "an answer before the send",
        |history| {
            let records = &mut history.devices[ALICE_PHONE].records;
            let acked = |record: &Record| matches!(record.event, Event::SendAcked { .. });
            let index = records
                .iter()
                .position(acked)
                .expect("the history has such an event");
            let ack = records.remove(index);
            records.insert(0, ack);
        },
        |v| matches!(v, Violation::AnsweredBeforeSend { .. }),
    );
}

/// Swaps Alice's first two sends to the group.
fn swap_two_sends(history: &mut History) {
    let records = &mut history.devices[ALICE_PHONE].records;
    let starts: Vec<usize> = (0..records.len())
        .filter(|index| matches!(records[*index].event, Event::SendStarted { .. }))
        .collect();
    let second = records.remove(starts[1]);
    records.insert(starts[0], second);
}

#[test]
fn retried_messages_may_change_order() {
    let mut history = good();
    swap_two_sends(&mut history);
    let records = &mut history.devices[ALICE_PHONE].records;
    for record in records.clone() {
        if matches!(record.event, Event::SendStarted { .. }) {
            records.push(record);
        }
    }
    let report = check(&history);
    assert!(report.is_clean(), "{report}");
}

#[test]
fn detects_deletion_violations() {
    expect(
        "a lost deletion",
        |history| {
            change_everywhere(history, |entry| {
                if entry.deleted {
                    entry.deleted = false;
                    entry.content = Fingerprint(7);
                }
            });
        },
        |violation| matches!(violation, Violation::DeletionLost { .. }),
    );
    expect(
        "a deletion without an entry",
        |history| change_everywhere(history, |entry| entry.changed_seq = None),
        |violation| matches!(violation, Violation::DeletionEntriesWrong { found: 0, .. }),
    );
    expect(
        "a deletion that no client requested",
        |history| {
            change_everywhere(history, |entry| {
                entry.deleted |= entry.seq == Seq(4);
            });
        },
        |violation| matches!(violation, Violation::UnrequestedDeletion { .. }),
    );
}
