//! Drafts that two devices write. The model's other device is the laptop.

use super::Run;
use super::device::TIMELINE;
use crate::store::Action;

const LONG: &str = "A long draft from the laptop";

fn started(directory: &tempfile::TempDir) -> Run {
    let mut run = Run::new(0, directory.path());
    run.cluster.has_draft_versions = true;
    run.settle();
    run
}

fn write(run: &mut Run, text: &str) {
    let text = text.to_owned();
    let set = run
        .device()
        .turn(|engine| engine.change(TIMELINE, Action::Draft { text }));
    set.expect("accepted");
}

/// Asserts the drafts of the cluster and of the device, once nothing is in flight.
#[track_caller]
fn expect_drafts(run: &mut Run, of_cluster: &str, of_device: &str) {
    run.settle();
    assert_eq!(
        run.cluster.draft.clone().unwrap_or_default().text,
        of_cluster
    );
    assert_eq!(run.device().state.draft, of_device);
}

#[test]
fn both_drafts_stay_when_a_device_returns_with_an_older_one() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut run = started(&directory);
    run.device().cut();
    write(&mut run, "Hi");
    run.cluster.write_draft(LONG.to_owned(), None);
    expect_drafts(&mut run, LONG, "Hi");

    run.restart();
    expect_drafts(&mut run, LONG, "Hi");
    write(&mut run, "Hi there");
    expect_drafts(&mut run, LONG, "Hi there");

    // The user sends the text. Only then does the device show the laptop's draft, and may change it.
    write(&mut run, "");
    expect_drafts(&mut run, LONG, LONG);
    write(&mut run, "Shorter");
    expect_drafts(&mut run, "Shorter", "Shorter");
}

#[test]
fn deletion_spares_a_draft_that_the_device_has_not_seen() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut run = started(&directory);
    write(&mut run, "Hi");
    expect_drafts(&mut run, "Hi", "Hi");
    run.device().cut();
    run.cluster.write_draft(LONG.to_owned(), None);
    write(&mut run, "");
    expect_drafts(&mut run, LONG, LONG);
}

#[test]
fn draft_replaces_the_own_one_whose_response_was_lost() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut run = started(&directory);
    write(&mut run, "One");
    let device = run.device.as_mut().expect("running");
    assert!(device.advance_call(&mut run.cluster, false, &mut run.random));
    assert!(run.cluster.draft.is_some());

    run.restart();
    write(&mut run, "Two");
    expect_drafts(&mut run, "Two", "Two");
}
