//! The footprint index finds exactly what the scan of all slots finds. Other tests call these checks on
//! their states, so each kind of command is covered.

use std::collections::BTreeSet;

use carillon_core::command::{Command, SlotFootprints, UpdateFootprints};
use carillon_core::erasure::footprints::Footprint;
use carillon_core::memory::MemoryView;
use carillon_core::read::{self, FootprintCursor, MessagesBySenderPage, unrestricted};
use carillon_core::records::ShardClock;
use carillon_core::*;

use crate::baseline;

/// Larger states are not checked, because that would take most of the tests' time.
pub const KEYS_MAX: usize = 1_500;
/// The maximum number of users that one check compares.
const USERS_MAX: usize = 16;

fn used_slots(view: &MemoryView) -> BTreeSet<Slot> {
    view.iter()
        .filter_map(|(key, _)| keys::slot_of(key))
        .collect()
}

/// The results of a pass over all slots, from this cursor on.
fn stale(view: &MemoryView, start: &FootprintCursor) -> Vec<SlotFootprints> {
    let mut all = Vec::new();
    for slot in used_slots(view) {
        let mut next = Some(start.clone());
        while let Some(from) = next {
            let page = unrestricted::stale_footprints(view, slot, &from);
            let items = page.footprints;
            all.extend((!items.is_empty()).then_some(SlotFootprints { slot, items }));
            next = page.next;
        }
    }
    all
}

/// The footprints that the index lacks.
pub fn missing(view: &MemoryView) -> Vec<SlotFootprints> {
    stale(view, &FootprintCursor::Records(Vec::new()))
}

/// Adds the missing footprints and deletes the needless ones, as the two passes do.
pub fn run_passes(view: &mut MemoryView) {
    run_passes_with(view, |view, command| {
        let shard = baseline::Shard::whole(ShardId(1), ShardClock::default());
        let batch = (crate::newest_batch(), TimestampMs(0));
        baseline::record(view, shard, batch, command);
    });
}

/// `observe` gets each command before it is applied.
fn run_passes_with(view: &mut MemoryView, observe: impl Fn(&MemoryView, &Command)) {
    let mut clock = ShardClock::default();
    let cx = ApplyContext::new(ShardId(1), SlotRange::ALL, TimestampMs(0), &mut clock);
    let mut cx = cx.with_batch_context(crate::newest_batch());
    for start in [FootprintCursor::Records, FootprintCursor::Index].map(|kind| kind(Vec::new())) {
        for footprints in stale(view, &start) {
            let command = Command::from(UpdateFootprints { footprints });
            observe(view, &command);
            apply(view, &mut cx, command);
        }
        assert_eq!(stale(view, &start), []);
    }
}

/// Adds each find of a page, as text.
fn add(finds: &mut BTreeSet<String>, page: &MessagesBySenderPage) {
    finds.extend(page.messages.iter().map(|of| format!("message {of:?}")));
    finds.extend(page.reacted.iter().map(|of| format!("reaction {of:?}")));
    finds.extend(page.texts.iter().map(|of| format!("text {of:?}")));
    finds.extend(
        page.record_owners
            .iter()
            .map(|of| format!("consent {of:?}")),
    );
    finds.extend(page.reports.iter().map(|of| format!("report {of:?}")));
}

fn found_by_scan(view: &MemoryView, user: &UserId) -> BTreeSet<String> {
    let (users, mut finds) = (std::slice::from_ref(user), BTreeSet::new());
    for slot in used_slots(view) {
        let mut page = unrestricted::messages_by_sender(view, slot, users, None);
        page.record_owners = read::record_owners(view, slot, users, usize::MAX);
        let reports = read::reports_with(view, slot, user, usize::MAX).into_iter();
        page.reports = reports.map(|report| (user.clone(), report)).collect();
        add(&mut finds, &page);
        while let Some(from) = &page.next {
            page = unrestricted::messages_by_sender(view, slot, users, Some(from));
            add(&mut finds, &page);
        }
    }
    finds
}

fn found_by_index(view: &MemoryView, user: &UserId) -> BTreeSet<String> {
    let (mut footprints, mut after) = (vec![Footprint::of_followers(user)], None);
    loop {
        let page = read::footprints(view, SlotRange::ALL, user, after);
        footprints.extend(page.items);
        after = page.next;
        if after.is_none() {
            break;
        }
    }

    let mut finds = BTreeSet::new();
    for footprint in &footprints {
        let mut page = unrestricted::left_at(view, user, footprint, None);
        add(&mut finds, &page);
        while let Some((_, from)) = page.next {
            page = unrestricted::left_at(view, user, footprint, Some(from));
            add(&mut finds, &page);
        }
    }
    finds
}

/// Compares the finds of both ways, after the passes. The users are the ids at the ends of keys.
pub fn compare_with_scan(view: &MemoryView) {
    let mut view = view.clone();
    let last_parts = view
        .iter()
        .filter(|(key, _)| keys::kind_of(key) != Some(keys::FOOTPRINT));
    let last_parts = last_parts.filter_map(|(key, _)| {
        key[3..]
            .rsplit(|byte| *byte == 0)
            .find(|part| !part.is_empty())
    });
    let ids = last_parts.filter_map(|part| UserId::copied(str::from_utf8(part).ok()?).ok());
    let users: BTreeSet<UserId> = ids.filter(|id| id.as_bytes().len() > 1).collect();

    // This state is a copy, so its commands belong to no baseline log.
    run_passes_with(&mut view, |_, _| {});
    for user in users.iter().take(USERS_MAX) {
        assert_eq!(
            found_by_index(&view, user),
            found_by_scan(&view, user),
            "of {user}"
        );
    }
}
