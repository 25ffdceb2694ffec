//! The commands with which background work records its progress: passes, a restore's steps with the
//! ledger, and the markers in object stores.

use carillon_control::map::{
    ClusterEventKind, FinishLedgerStep, LedgerStep, Marker, MetaCommand, MetaReply, MetaState,
    OwnershipChange, PASS_POSITION_BYTES_MAX, PassKind, PassProgress, RecordPass, SourceLedger,
    UpdateOwnership,
};
use carillon_types::ids::TimestampMs;

use crate::baseline::apply_meta;
use crate::versions::cluster;

const AT: TimestampMs = TimestampMs(1_700_000_000_000);

/// Applies a command that must be accepted, and returns whether it has changed the state.
fn changes(state: &mut MetaState, command: MetaCommand) -> bool {
    match apply_meta(state, command) {
        MetaReply::Updated(updated) => updated.changed,
        other => panic!("{other:?}"),
    }
}

fn last_event(state: &MetaState) -> Option<&ClusterEventKind> {
    state.events.back().map(|event| &event.kind)
}

#[test]
fn pass_keeps_its_progress_when_a_late_or_oversized_record_arrives() {
    let (mut state, kind) = (cluster(), PassKind::ScrubSegments);
    let mut progress = PassProgress::default();
    let [early, later, oversized] = [1, 2, PASS_POSITION_BYTES_MAX + 1].map(|bytes| {
        progress.advance(vec![7; bytes], 50, AT);
        progress.clone()
    });
    let record = |progress| MetaCommand::RecordPass(RecordPass { kind, progress });

    assert!(changes(&mut state, record(later.clone())));
    assert!(!changes(&mut state, record(early)));
    assert!(!changes(&mut state, record(oversized)));
    assert_eq!(state.passes[&kind], later);
}

#[test]
fn restore_ends_each_step_with_the_ledger_once() {
    use ClusterEventKind::{LedgerApplied, LedgerFilesRewritten, LedgerListed};
    use LedgerStep::{Applying, Done, Listing, Rewriting};

    let with_entries = [
        (Listing, LedgerListed { count: 3 }),
        (Applying, LedgerApplied),
        (Rewriting, LedgerFilesRewritten),
    ];
    let without_entries = [(Listing, LedgerListed { count: 0 })];
    for (count, steps) in [(3, &with_entries[..]), (0, &without_entries)] {
        let mut state = cluster();
        state.source_ledger = Some(Box::new(SourceLedger {
            id: "source".to_owned(),
            stores: vec!["s3://chat/ledger".to_owned()],
            last_object: None,
            is_missing: false,
            step: Listing,
        }));
        for (step, event) in steps {
            let finish = MetaCommand::FinishLedgerStep(FinishLedgerStep {
                step: *step,
                count,
                entries: Vec::new(),
                at: AT,
            });
            assert!(changes(&mut state, finish.clone()));
            assert!(!changes(&mut state, finish));
            assert_eq!(last_event(&state), Some(event));
        }
        assert_eq!(state.source_ledger.map(|ledger| ledger.step), Some(Done));
    }
}

#[test]
fn foreign_marker_stops_the_markers_until_the_stores_are_taken() {
    let mut state = cluster();
    let (token, at) = (7, AT);
    let update = |change| MetaCommand::UpdateOwnership(UpdateOwnership { change, token, at });
    let generation = state.ownership.generation;
    let report = |token| OwnershipChange::ReportMarker {
        store: "cold.store".to_owned(),
        marker: Marker::Numbered {
            generation,
            number: 1,
            token,
        },
        may_fork: true,
    };
    assert!(changes(&mut state, update(OwnershipChange::AddMarker)));
    assert!(!changes(&mut state, update(report(token))));

    assert!(changes(&mut state, update(report(token + 1))));
    assert_eq!(last_event(&state), Some(&ClusterEventKind::StoreContested));
    assert!(!changes(&mut state, update(OwnershipChange::AddMarker)));

    let take = OwnershipChange::TakeStores { deletes_from: AT };
    assert!(changes(&mut state, update(take)));
    assert_eq!(last_event(&state), Some(&ClusterEventKind::StoresTaken));
    assert!(changes(&mut state, update(OwnershipChange::AddMarker)));
}
