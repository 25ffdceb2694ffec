//! Faults in live messages.

use super::correct_cluster::{BOB_PHONE, CAROL_PHONE, GROUP, good};
use super::expect;
use crate::checker::{Violation, check};
use crate::history::{Entry, Event, History, Record, Seq};

/// Gives a device a live copy of a message of the direct conversation, after a change.
fn add_live(history: &mut History, device: usize, change: impl FnOnce(&mut Entry)) {
    let mut entries = history.last.scans.iter().flat_map(|scan| &scan.entries);
    let found = entries.find(|entry| {
        entry.conversation.as_str() != GROUP && entry.is_countable() && !entry.deleted
    });
    let mut entry = found.expect("a direct message").clone();
    change(&mut entry);
    let records = &mut history.devices[device].records;
    let at = records.last().expect("a record").at;
    let event = Event::Live { entry };
    records.push(Record { at, event });
}

#[test]
fn detects_live_violations() {
    let mut history = good();
    add_live(&mut history, BOB_PHONE, |_| ());
    let report = check(&history);
    assert!(report.is_clean() && report.live == 1, "{report}");
    expect(
        "a live message for a stranger",
        |history| add_live(history, CAROL_PHONE, |_| ()),
        |violation| matches!(violation, Violation::LiveForeign { .. }),
    );
    expect(
        "a live message with another content",
        |history| add_live(history, BOB_PHONE, |entry| entry.content.0 ^= 1),
        |violation| matches!(violation, Violation::LiveDiffers { .. }),
    );
    expect(
        "a live message that was not committed",
        |history| add_live(history, BOB_PHONE, |entry| entry.seq = Seq(1_000_000)),
        |violation| matches!(violation, Violation::LiveDiffers { .. }),
    );
}
