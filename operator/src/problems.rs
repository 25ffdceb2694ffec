//! Turns the cluster's diagnosis, `ListProblems`, into parts of the status (decision 0067). Pure.
//!
//! The reconciler calls [`parse`] on each answer, and [`for_status`] when it writes the status.
//! Lists and texts are cut on purpose, because the status is stored in etcd. Mismatches come from
//! the uncut list.
//!
//! A *mismatch* is a problem in which a node's configuration contradicts its data, such as another object
//! store. Only a mismatch changes the plan and the condition Ready, because the spec has caused it.

use std::collections::BTreeMap;

use carillon_crds::ImClusterStatus;
use carillon_crds::cluster::{ProblemSeverity, ProblemStatus};
use carillon_operator_plan::{Mismatch, NodeId};
use carillon_proto::{admin as proto, twin};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// Maximum number of problems in a status.
const PROBLEMS_MAX: usize = 16;
/// Maximum number of nodes, and of shards, of a problem.
const IDS_MAX: usize = 16;
/// Maximum length of each text of a problem, in characters.
const TEXT_MAX: usize = 500;
/// Seconds for which the texts of the same problems stay. They contain durations, so each poll
/// would cause a write, and that another poll.
const TEXT_AGE_S_MAX: i64 = 300;

/// What a member says about its cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct Diagnosis {
    /// Each shard, and the meta group, has recently shown a quorum.
    pub is_available: bool,
    /// Outages first, and then the most severe.
    pub problems: Vec<ProblemStatus>,
    /// The most important mismatch of each node that has one.
    pub mismatches: BTreeMap<NodeId, Mismatch>,
}

fn mismatches(problems: &[proto::Problem]) -> BTreeMap<NodeId, Mismatch> {
    use proto::ProblemKind::{OriginMismatch, StoreMismatch};
    let mut all = BTreeMap::<NodeId, Mismatch>::new();
    for problem in problems {
        let text = format!("{}; {}", problem.message, problem.action);
        let mismatch = match (problem.kind(), problem.severity()) {
            // Omit the problem's action: it does not apply to Kubernetes.
            (OriginMismatch, _) => Mismatch::Origin(short(&problem.message)),
            (StoreMismatch, proto::Severity::Critical) => Mismatch::Store(format!(
                "{} (see {})",
                short(&text),
                short(&problem.runbook)
            )),
            // The node has another store, but does not write to it yet.
            (StoreMismatch, _) => Mismatch::Pending(short(&text)),
            _ => continue,
        };
        for node in problem.node_ids.iter().copied().map(NodeId) {
            // `None` is less than any mismatch, and a more important mismatch is greater.
            if all.get(&node) < Some(&mismatch) {
                all.insert(node, mismatch.clone());
            }
        }
    }
    all
}

fn short(text: &str) -> String {
    text.chars().take(TEXT_MAX).collect()
}

/// Converts the answer of the admin API, and limits its size.
pub fn parse(mut answer: proto::ListProblemsResponse) -> Diagnosis {
    use proto::ProblemKind::{ClusterNotStarted, MetaGroupUnavailable, ShardUnavailable};
    // Outages first. The sort is stable, so the cluster's order by severity stays otherwise.
    answer.problems.sort_by_key(|problem| {
        !matches!(
            problem.kind(),
            ClusterNotStarted | ShardUnavailable | MetaGroupUnavailable
        )
    });
    let problems = answer.problems.iter().take(PROBLEMS_MAX);
    let problems = problems.map(|problem| ProblemStatus {
        kind: problem.kind().name(),
        severity: twin!(problem.severity(), proto::Severity => ProblemSeverity {
            Info, Warning, Critical;
            Unspecified => ProblemSeverity::Warning,
        }),
        node_ids: problem.node_ids.iter().copied().take(IDS_MAX).collect(),
        shard_ids: problem.shard_ids.iter().copied().take(IDS_MAX).collect(),
        message: short(&problem.message),
        action: short(&problem.action),
        runbook: short(&problem.runbook),
    });
    Diagnosis {
        is_available: matches!(
            answer.health(),
            proto::Health::Healthy | proto::Health::Degraded
        ),
        problems: problems.collect(),
        mismatches: mismatches(&answer.problems),
    }
}

/// Returns the problems for the status, and the time of their texts.
pub fn for_status(
    diagnosis: Option<&Diagnosis>,
    before: &ImClusterStatus,
    now: &Time,
) -> (Vec<ProblemStatus>, Option<Time>) {
    let Some(diagnosis) = diagnosis.filter(|diagnosis| !diagnosis.problems.is_empty()) else {
        return (Vec::new(), None);
    };
    let without_texts = |problem: &ProblemStatus| ProblemStatus {
        message: String::new(),
        action: String::new(),
        ..problem.clone()
    };
    let (new, old) = (diagnosis.problems.iter(), before.problems.iter());
    let are_same = new.map(without_texts).eq(old.map(without_texts));
    let is_recent = |time: &Time| now.0.as_second() - time.0.as_second() < TEXT_AGE_S_MAX;
    if are_same && before.problems_time.as_ref().is_some_and(is_recent) {
        (before.problems.clone(), before.problems_time.clone())
    } else {
        (diagnosis.problems.clone(), Some(now.clone()))
    }
}

/// A problem with its runbook, for the message of a condition.
pub fn describe(problem: &ProblemStatus) -> String {
    format!("{} (see {})", problem.message, problem.runbook)
}

#[cfg(test)]
mod tests {
    use carillon_proto::admin::{Health, Problem, ProblemKind, Severity};
    use k8s_openapi::jiff::Timestamp;

    use super::*;

    fn diagnosis(health: Health, problems: Vec<Problem>) -> Diagnosis {
        parse(proto::ListProblemsResponse {
            health: health.into(),
            problems,
        })
    }

    #[test]
    fn outage_comes_first_and_unknown_health_is_unavailable() {
        let problem = |kind| Problem::new(kind, Severity::Critical, "a".repeat(1_000), "");
        let mut all = vec![problem(ProblemKind::DiskFillingUp); 100];
        all.push(problem(ProblemKind::ShardUnavailable));
        let found = diagnosis(Health::Unavailable, all);
        assert!(!found.is_available);
        assert_eq!(found.problems.len(), PROBLEMS_MAX);
        assert_eq!(found.problems[0].kind, "ShardUnavailable");
        assert_eq!(found.problems[0].message.len(), TEXT_MAX);
        assert!(!diagnosis(Health::Unspecified, Vec::new()).is_available);
        assert!(diagnosis(Health::Degraded, Vec::new()).is_available);
    }

    #[test]
    fn status_changes_with_the_problems_and_not_with_their_durations() {
        let mut status = ImClusterStatus::default();
        let mut poll = |node: u64, now_s: i64| {
            let message = format!("for {now_s}s");
            let problem = Problem {
                node_ids: vec![node],
                ..Problem::new(ProblemKind::DiskStalled, Severity::Critical, message, "")
            };
            let found = diagnosis(Health::Degraded, vec![problem]);
            let now = Time(Timestamp::from_second(now_s).expect("a time"));
            (status.problems, status.problems_time) = for_status(Some(&found), &status, &now);
            status.problems[0].message.clone()
        };
        assert_eq!(poll(1, 10), "for 10s");
        assert_eq!(poll(1, 40), "for 10s");
        assert_eq!(poll(2, 70), "for 70s");
        assert_eq!(poll(2, 370), "for 370s");
        let unknown = for_status(None, &status, &Time(Timestamp::UNIX_EPOCH));
        assert_eq!(unknown, (Vec::new(), None));
    }
}
