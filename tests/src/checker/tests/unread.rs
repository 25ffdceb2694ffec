//! Faults in read positions and unread counts.

use super::correct_cluster::CAROL_PHONE;
use super::{change_event, expect};
use crate::checker::Violation;
use crate::history::{At, Event, Seq};

#[test]
fn detects_unread_count_violations() {
    expect(
        "one unread too many",
        |history| history.last.summaries[0].unread += 1,
        |v| matches!(v, Violation::UnreadWrong { .. }),
    );
    expect(
        "a total that differs from the sum",
        |history| history.last.unread_totals[0].1 += 1,
        |v| matches!(v, Violation::UnreadTotalWrong { .. }),
    );
    expect(
        "a missing conversation row",
        |history| drop(history.last.summaries.remove(0)),
        |v| matches!(v, Violation::SummaryMissing { .. }),
    );
    expect(
        "an old preview",
        |history| history.last.summaries[0].preview = Some(Seq(1)),
        |v| matches!(v, Violation::PreviewWrong { .. }),
    );
    expect(
        "a lost read position",
        |history| {
            for summary in &mut history.last.summaries {
                summary.read_seq = Seq(0);
            }
        },
        |v| matches!(v, Violation::ReadPositionWrong { found: Seq(0), .. }),
    );
    expect(
        "a MarkRead answer with an older position",
        |history| {
            let records = &mut history.devices[CAROL_PHONE].records;
            let mut again = records
                .iter()
                .find(|record| matches!(record.event, Event::MarkedRead { .. }))
                .cloned()
                .expect("the history has such an event");
            again.at = At(u64::MAX);
            if let Event::MarkedRead {
                started, read_seq, ..
            } = &mut again.event
            {
                *started = At(u64::MAX - 1);
                *read_seq = Seq(read_seq.0 - 1);
            }
            records.push(again);
        },
        |v| matches!(v, Violation::ReadPositionWrong { .. }),
    );
    expect(
        "an impossible unread count in a push",
        |history| {
            change_event(history, CAROL_PHONE, |event| {
                let Event::Pushed { unread, .. } = event else {
                    return false;
                };
                *unread += 1;
                true
            });
        },
        |v| matches!(v, Violation::PushedUnreadWrong { .. }),
    );
}
