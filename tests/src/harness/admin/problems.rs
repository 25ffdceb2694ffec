//! Checks the diagnosis of a cluster: a fault has a problem that names it, and a cluster that has
//! recovered has none.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_proto::admin::{ListProblemsRequest, Problem, ProblemKind, Severity};
use futures_util::future::join_all;
use tokio::time::timeout;

use super::call;
use crate::eventually;
use crate::harness::Cluster;

/// Time limit for a problem to appear, and to disappear.
const DIAGNOSIS_LIMIT: Duration = Duration::from_secs(30);
/// Time limit for the diagnosis of one node.
const ANSWER_LIMIT: Duration = Duration::from_secs(6);

impl Cluster {
    /// Returns the problems that any running node reports, except those that are only information.
    pub async fn problems(&self) -> Result<Vec<Problem>> {
        let mut problems = self.problems_with_info().await?;
        problems.retain(|problem| problem.severity() > Severity::Info);
        Ok(problems)
    }

    /// The same, with those that only inform.
    pub async fn problems_with_info(&self) -> Result<Vec<Problem>> {
        let ask = async |id| {
            let mut admin = self.admin_of(id).ok()?;
            let answer = admin.list_problems(call(ListProblemsRequest {}));
            Some(
                timeout(ANSWER_LIMIT, answer)
                    .await
                    .ok()?
                    .ok()?
                    .into_inner()
                    .problems,
            )
        };
        let answers = join_all(self.up_ids().into_iter().map(ask)).await;
        ensure!(answers.iter().any(Option::is_some), "no node answers");
        let problems = answers.into_iter().flatten().flatten();
        // Other programs may fill the disk of this machine.
        let counts = |problem: &Problem| problem.kind() != ProblemKind::DiskFillingUp;
        Ok(problems.filter(counts).collect())
    }

    /// Waits for a problem of which `is_meant` holds, and returns it.
    pub async fn wait_problem(&self, is_meant: impl Fn(&Problem) -> bool) -> Result<Problem> {
        eventually(DIAGNOSIS_LIMIT, async || {
            let problems = self.problems().await?;
            let found = problems.iter().find(|problem| is_meant(problem)).cloned();
            found.with_context(|| format!("no problem names the cause: {problems:#?}"))
        })
        .await
    }

    /// Waits until no problem remains.
    pub async fn wait_no_problems(&self) -> Result<()> {
        eventually(DIAGNOSIS_LIMIT, async || {
            let problems = self.problems().await?;
            ensure!(problems.is_empty(), "problems remain: {problems:#?}");
            Ok(())
        })
        .await
    }
}
