//! `carillon admin check`: shows the cluster's problems, and compares its replicas byte by byte.
//! Changes nothing. The exit code is 1 if a check fails.
//!
//! Data is hashed into a fixed number of slots, and each shard owns one range of them. Shard 0 is
//! the meta group, which has the cluster's own settings and no slots. A problem of the severity
//! `Info` does not fail the check.

use std::process::ExitCode;

use anyhow::Context;
use carillon_client::AdminClient;
use carillon_client::admin_proto as proto;
use carillon_types::slots::SLOTS;
use serde_json::json;

use crate::arguments::Output;
use crate::format;
use crate::output::{self, Paint};

/// A check with its problems; the list is empty if it succeeded.
#[derive(Debug, PartialEq, Eq)]
struct Finding {
    /// The headline if the check has succeeded, and its name in JSON.
    what: &'static str,
    /// The headline if the check has failed.
    failure: &'static str,
    problems: Vec<String>,
}

pub async fn run(admin: &AdminClient, output: Output) -> anyhow::Result<ExitCode> {
    let diagnosis = admin.call(proto::ListProblemsRequest {}).await;
    let problems = diagnosis.context("cannot list the problems")?.problems;
    let shards = admin.list_shards(None).await;
    let shards = shards.context("cannot list the shards")?;
    let problems = problems
        .iter()
        .filter(|problem| problem.severity() > proto::Severity::Info);
    let findings = [
        Finding {
            what: "the cluster reports no problem",
            failure: "the cluster reports problems",
            problems: problems
                .map(|problem| {
                    format::printable(&format!("{}; {}", problem.message, problem.action))
                })
                .collect(),
        },
        slots(&shards),
        compare(admin, &shards, output).await?,
    ];

    let healthy = findings.iter().all(|finding| finding.problems.is_empty());
    show(&findings, healthy, output)?;
    Ok(if healthy {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Checks that the slot ranges of the shards have no gap and no overlap.
fn slots(shards: &[proto::ShardStatus]) -> Finding {
    let mut next = 0;
    let mut gaps = Vec::new();
    let mut by_slot: Vec<&proto::ShardStatus> =
        shards.iter().filter(|shard| shard.shard_id != 0).collect();
    by_slot.sort_by_key(|shard| shard.slot_first);
    for shard in by_slot {
        if shard.slot_first != next {
            gaps.push(format!(
                "shard {} starts at slot {} instead of {next}",
                shard.shard_id, shard.slot_first
            ));
        }
        next = shard.slot_last + 1;
    }
    let slots = u32::from(SLOTS);
    if next != slots {
        gaps.push(format!(
            "the last shard ends before slot {next} instead of {slots}"
        ));
    }
    Finding {
        what: "each slot belongs to one shard",
        failure: "some slots do not belong to exactly one shard",
        problems: gaps,
    }
}

/// Compares the bytes of all replicas, shard by shard.
async fn compare(
    admin: &AdminClient,
    shards: &[proto::ShardStatus],
    output: Output,
) -> anyhow::Result<Finding> {
    let bar = output::progress_bar(
        output,
        // All but the meta group.
        shards.len().saturating_sub(1) as u64,
        "{bar:32} {pos}/{len} shards compared  {msg}",
    );
    let mut problems = Vec::new();
    // The meta group (0) has no state in the store to compare.
    for shard in shards.iter().filter(|shard| shard.shard_id != 0) {
        bar.set_message(format!("shard {}", shard.shard_id));
        if !shard.available {
            problems.push(format!(
                "shard {}: not compared, because it has no quorum",
                shard.shard_id
            ));
            bar.inc(1);
            continue;
        }
        let request = proto::ChecksumShardRequest {
            shard_id: shard.shard_id,
        };
        match admin.call(request).await {
            // `consistent` means that all replicas have answered with the same checksum, at the
            // same log index. So a missing answer must be told from a difference.
            Ok(answer) if answer.consistent => {}
            Ok(answer) if answer.replicas.len() < shard.replicas.len() => {
                let (said, all) = (answer.replicas.len(), shard.replicas.len());
                problems.push(format!(
                    "shard {}: only {said} of {all} replicas returned a checksum",
                    shard.shard_id
                ));
            }
            Ok(_) => problems.push(format!("shard {}: replicas differ", shard.shard_id)),
            Err(error) => problems.push(format!("shard {}: {error}", shard.shard_id)),
        }
        bar.inc(1);
    }
    bar.finish_and_clear();
    Ok(Finding {
        what: "the replicas of each shard are identical",
        failure: "the replicas of some shards differ, or cannot be compared",
        problems,
    })
}

fn show(findings: &[Finding], healthy: bool, output: Output) -> std::io::Result<()> {
    if output == Output::Json {
        let list = findings.iter();
        let list =
            list.map(|finding| json!({ "check": finding.what, "problems": finding.problems }));
        let list: Vec<_> = list.collect();
        return output::json(&json!({ "healthy": healthy, "checks": list }));
    }
    let paint = Paint::for_stdout();
    for finding in findings {
        if finding.problems.is_empty() {
            output::line(&format!("{} {}", paint.good("✓"), finding.what))?;
            continue;
        }
        output::line(&format!("{} {}", paint.bad("✗"), finding.failure))?;
        for problem in &finding.problems {
            output::line(&format!("    {problem}"))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_between_shards_are_named() {
        let shard = |shard_id, slot_first, slot_last| proto::ShardStatus {
            shard_id,
            slot_first,
            slot_last,
            ..proto::ShardStatus::default()
        };
        let whole = [shard(0, 0, 0), shard(1, 0, 9), shard(2, 10, 4_095)];
        assert!(slots(&whole).problems.is_empty());
        let gaps = [
            "shard 2 starts at slot 11 instead of 10",
            "the last shard ends before slot 4095 instead of 4096",
        ];
        assert_eq!(slots(&[shard(1, 0, 9), shard(2, 11, 4_094)]).problems, gaps);
    }
}
