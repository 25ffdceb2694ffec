//! Gives the known inputs to the fuzz targets, without the fuzzer.

use std::panic::catch_unwind;

use carillon_fuzz::{TARGETS, Target};

/// Asserts that no input panics, or has a result for which `is_expected` is false.
fn replay(inputs: fn(&Target) -> Vec<Vec<u8>>, is_expected: fn(bool) -> bool) {
    let mut failed = Vec::new();
    for target in TARGETS {
        for input in inputs(target) {
            if !catch_unwind(|| (target.run)(&input)).is_ok_and(is_expected) {
                failed.push(format!("{}: {}", target.name, input.escape_ascii()));
            }
        }
    }
    assert!(failed.is_empty(), "failed inputs:\n{}", failed.join("\n"));
}

/// From a rejected seed the fuzzer would explore only the first checks of a parser.
#[test]
fn seeds_are_accepted() {
    assert!(TARGETS.iter().all(|target| !(target.seeds)().is_empty()));
    replay(|target| (target.seeds)(), |is_accepted| is_accepted);
}

#[test]
fn corpus_breaks_no_promise() {
    replay(Target::corpus, |_| true);
}

#[test]
fn earlier_findings_break_no_promise() {
    replay(Target::regressions, |_| true);
}
