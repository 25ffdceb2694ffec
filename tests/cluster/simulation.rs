//! The simulation itself. `make planted-bugs` shows that its faults have an effect.

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::{Result, ensure};
use carillon_tests::harness::skip;

const TEST: &str = "power::node_exits_when_a_sync_fails";
const SEEDS: [&str; 3] = ["101", "102", "103"];

/// Returns the line with the hash of the schedule, unless the runner has a note on this machine.
fn schedule(seed: &str) -> Result<Option<String>> {
    let output = Command::new("./run-test.sh")
        .arg("simulation")
        .arg(std::env::current_exe()?)
        .args(["--exact", TEST])
        .env("CARILLON_TEST_SEED", seed)
        .output()?;
    ensure!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stderr)?;
    let line = text.lines().find(|line| line.starts_with("simulated "));
    Ok(line.filter(|_| !text.contains("NOTE: ")).map(str::to_owned))
}

#[test]
fn seed_repeats_a_run() -> Result<()> {
    let mut schedules = BTreeSet::new();
    for seed in SEEDS {
        let Some(first) = schedule(seed)? else {
            skip("it needs the simulation with fixed addresses");
            return Ok(());
        };
        assert_eq!(schedule(seed)?.as_ref(), Some(&first), "seed {seed}");
        ensure!(schedules.insert(first), "two seeds have the same schedule");
    }
    Ok(())
}
