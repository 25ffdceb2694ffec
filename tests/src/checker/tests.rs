//! Tests of the checker: it accepts a correct history, and finds each fault in a corrupted one.

#![expect(clippy::too_many_lines, reason = "a scenario reads from top to bottom")]

mod correct_cluster;
mod inbox;
mod live;
mod reads;
mod timeline;
mod unread;

use self::correct_cluster::{ROUNDS, good};
use super::{Violation, check};
use crate::history::{Entry, Event, History};

/// Changes the first event of a device for which `change` returns true.
fn change_event(history: &mut History, device: usize, mut change: impl FnMut(&mut Event) -> bool) {
    let records = &mut history.devices[device].records;
    let changed = records.iter_mut().any(|record| change(&mut record.event));
    assert!(changed, "the good history has no such event");
}

/// Changes the last event of a device for which `change` returns true.
fn change_last_event(
    history: &mut History,
    device: usize,
    mut change: impl FnMut(&mut Event) -> bool,
) {
    let records = &mut history.devices[device].records;
    let changed = records.iter_mut().rev().any(|r| change(&mut r.event));
    assert!(changed, "the good history has no such event");
}

/// Changes all copies of every entry: in the final scans, in the inboxes, and in what devices saw.
fn change_everywhere(history: &mut History, change: impl Fn(&mut Entry)) {
    let last = &mut history.last;
    last.scans
        .iter_mut()
        .flat_map(|scan| &mut scan.entries)
        .for_each(&change);
    last.inboxes
        .iter_mut()
        .flat_map(|scan| &mut scan.entries)
        .for_each(|(_, entry)| change(entry));
    for record in history.devices.iter_mut().flat_map(|d| &mut d.records) {
        match &mut record.event {
            Event::Pushed { entry, .. } => change(entry),
            Event::Synced { entries, .. } => entries.iter_mut().for_each(|(_, e)| change(e)),
            Event::Read { entries, .. } => entries.iter_mut().for_each(&change),
            _ => {}
        }
    }
}

fn expect(name: &str, spoil: impl FnOnce(&mut History), is_it: impl Fn(&Violation) -> bool) {
    let mut history = good();
    spoil(&mut history);
    let report = check(&history);
    assert!(
        report.violations().iter().any(is_it),
        "{name}: not found; the report is: {report}"
    );
}

#[test]
fn correct_history_has_no_violations() {
    let report = check(&good());
    assert!(report.is_clean(), "{report}");
    assert_eq!(report.acknowledged, 4 * ROUNDS as usize);
    assert_eq!(report.entries, 4 * ROUNDS as usize + 2);
    assert_eq!(report.reads, 2 * ROUNDS as usize + 1);
    assert!(report.pushed > 0);
}
